"""Decides whether a restored cluster may take over its backup, and what a repeated restore may do. Does no I/O.

Only one cluster writes to a target (BACKUP-3). In a **takeover**, a cluster that was restored from the target becomes its
writer. From then on, whatever that cluster lacks counts as deleted, and whatever it has in addition counts as new. That is
dangerous if the old cluster has kept writing, as it does during a restore drill. So the restore stores a **snapshot**,
which is a set of digests of the target's file names, and later steps compare the target with it.

TAKEOVER-1  A full restore stores a snapshot of the target before it sends anything, even with `--at`. The cluster may take
    the target over only if the target has not changed since, and a run with that snapshot has finished.
TAKEOVER-2  A repeated restore adds and overwrites, but removes nothing and leaves accounts and settings alone. It renews
    the snapshot only if the cluster then equals a fresh restore. It restores no newer files if access may have been revoked.
TAKEOVER-3  Before a takeover, the commands list the files that the cluster lacks, for example after a restore with `--at`
    or after deletions during a drill.
"""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct

from peer.backup.target.snapshots import Snapshot


class RestoreState(Struct, frozen=True):
    """The restore of everything that a cluster has begun from one backup."""

    at_us: int
    """0 for the newest state."""
    is_ended: bool = False
    is_used: bool = False
    """Whether the target was taken over since it ended."""
    snapshot: Snapshot | None = None
    """Null if a version before 0.25.0 began it."""
    is_behind: bool = False
    """Whether a run has renewed the snapshot, and has not ended."""


class TargetChange(Enum):
    """How a target differs from the snapshot of a restore."""

    NONE = auto()
    ADDED = auto()
    """There are only new buckets, new objects, and new contents of objects."""
    REMOVED = auto()
    """Objects were deleted, or their ACLs, locks or tags were changed."""
    ACCESS = auto()
    """Accounts, links or buckets were changed or removed."""
    UNTRACEABLE = auto()
    """The target no longer shows what was removed: it was pruned or rolled back, or a clock was wrong."""
    NOT_NOTED = auto()
    """The restore stored no snapshot."""
    SAME_SERIAL = auto()
    OTHER_SERIAL = auto()
    """In these two cases the target was too large to list in time. Only its serial, a counter of writes, was compared."""


class TakeoverDecision(Enum):
    ALLOWED = auto()
    UNCERTAIN = auto()
    """Allowed, with a warning."""
    NOT_RESTORED = auto()
    OUTDATED = auto()


class BeginAction(Enum):
    """How a run of a full restore begins. A new restore needs an empty cluster (CATALOG-1)."""

    START = auto()
    RESUME = auto()
    REPEAT = auto()
    """The same restore has finished before, so the accounts stay as they are."""
    REFUSE = auto()


class RepeatAction(Enum):
    """What a further run of a full restore does (TAKEOVER-2)."""

    RENEW = auto()
    """Restore, and replace the snapshot."""
    RENEW_AND_WARN = auto()
    """The same, but warn that `--at` leaves out what is new at the target."""
    WARN = auto()
    """Restore, but keep the earlier snapshot."""
    STOP = auto()


def is_foreign(
    writer: str | None, cluster: str, target_id: str, expected_id: str, *, has_written: bool
) -> bool:
    """Whether writing to the target would be a takeover.

    `writer` is the cluster that the target names. If it has lost that name, `has_written` decides: whether this cluster
    has written there before. `target_id` is the backup at the target, and `expected_id` is the backup that is being
    changed, or "" if one is being added."""
    if expected_id not in ("", target_id):  # the wrong disk is mounted
        return False
    return not has_written if writer is None else writer != cluster


def change_between(old: Snapshot, new: Snapshot) -> TargetChange:
    """Compare two snapshots with the same `since_us`.

    `base` is the digest of the target's state at that time, and `latest` is the digest of its newest state. `access` and
    `removals` are digests of the changes since that time."""
    if new.access != old.access:
        return TargetChange.ACCESS
    if new.pruned_us > max(old.since_us, old.pruned_us):
        return TargetChange.UNTRACEABLE
    if new.latest != old.latest and new.base != old.base and not changed_without_writer(old, new):
        return TargetChange.UNTRACEABLE
    if new.removals != old.removals:
        return TargetChange.REMOVED
    return TargetChange.NONE if new.latest == old.latest else TargetChange.ADDED


def changed_without_writer(old: Snapshot, new: Snapshot) -> bool:
    """Whether the target has lost files or got them back, while no cluster wrote to it."""
    return new.base != old.base and new.serial == old.serial


def invalidates_progress(state: RestoreState, renewed: Snapshot) -> bool:
    """Whether, with the renewed snapshot, the restore and its completed buckets count as unfinished again."""
    if state.is_behind or state.snapshot is None:
        return True
    return renewed != state.snapshot and (
        state.is_ended or not changed_without_writer(state.snapshot, renewed)
    )


def is_restored(state: RestoreState | None) -> bool:
    """Whether a restore has finished with its current snapshot, and has not been used for a takeover yet."""
    return state is not None and state.is_ended and not state.is_used and not state.is_behind


def decide_takeover(state: RestoreState | None, change: TargetChange) -> TakeoverDecision:
    """Apply TAKEOVER-1."""
    if not is_restored(state):
        return TakeoverDecision.NOT_RESTORED
    if change in (TargetChange.NOT_NOTED, TargetChange.SAME_SERIAL):
        return TakeoverDecision.UNCERTAIN
    return TakeoverDecision.ALLOWED if change is TargetChange.NONE else TakeoverDecision.OUTDATED


def decide_begin(state: RestoreState | None, at_us: int, *, is_empty: bool) -> BeginAction:
    if state is None or state.at_us != at_us:
        return BeginAction.START if is_empty else BeginAction.REFUSE
    if not state.is_ended:
        return BeginAction.RESUME
    return BeginAction.START if is_empty else BeginAction.REPEAT


def decide_repeat(state: RestoreState, change: TargetChange) -> RepeatAction:
    """Apply TAKEOVER-2."""
    if state.snapshot is None:
        return RepeatAction.WARN
    # Later changes at the target cannot alter what a restore to a time before the snapshot brings back.
    is_before_snapshot = 0 < state.at_us <= state.snapshot.since_us
    if change is TargetChange.NONE:
        return RepeatAction.RENEW
    if change is TargetChange.ADDED or (change is TargetChange.REMOVED and is_before_snapshot):
        return RepeatAction.RENEW_AND_WARN if state.at_us else RepeatAction.RENEW
    return RepeatAction.WARN if change is TargetChange.REMOVED or is_before_snapshot else RepeatAction.STOP
