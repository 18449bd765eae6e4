"""Decides whether a restored cluster may take over its backup, and what a repeated restore may do. Does no I/O.

Only one cluster writes to a backup's target (BACKUP-3). In a **takeover**, a cluster that was restored from the target
becomes its writer. From then on, whatever that cluster lacks counts as deleted, and whatever it has in addition counts as
new. That is dangerous if the old cluster has kept writing, as it does during a restore drill. So the restore stores a
**snapshot**, a few digests of the target's file names, and later steps compare the target with it.

A **full restore** restores the whole backup into an empty cluster: its newest state, or with `--at` that of an earlier time.
The operator may start the command several times, to resume the restore or to fetch newer files. Each start is a **run**.

TAKEOVER-1  A full restore stores a snapshot of the target before it sends anything, even with `--at`. The cluster may take
    the target over only if the target has not changed since, and a run with that snapshot has finished.
TAKEOVER-2  A further run adds and overwrites objects, but removes nothing and leaves accounts and settings alone. So it can
    catch up with additions at the target, and then stores a new snapshot ("renews" it), but it cannot catch up with
    removals. If access may have been revoked at the target, it restores no newer files, as it would expose them.
TAKEOVER-3  Before a takeover, the commands list the files that the cluster lacks, for example after a restore with `--at`
    or after deletions during a drill.
"""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct

from peer.backup.target.snapshots import Snapshot


# How far a full restore has come. `is_ended` stays set once any run has finished. `is_behind` means that the cluster lags
# behind the snapshot, because a later run has found the target changed and has not finished yet.
# The docstrings of this class appear in the OpenAPI document.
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
    """In these two cases the target was too large to list in time. Only its serial, a counter that the writer raises as
    it makes progress, was compared."""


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

    writer       the cluster that the target names as its writer; None if the target has lost that file
    target_id    the id of the backup at the target
    expected_id  the id of the backup that the operator is changing; "" if a backup is being added
    has_written  whether this cluster has written to the target before
    """
    if expected_id not in ("", target_id):
        return False  # the wrong disk is mounted, which the caller refuses with another error
    return not has_written if writer is None else writer != cluster


def change_between(old: Snapshot, new: Snapshot) -> TargetChange:
    """Classify how the target has changed between two snapshots.

    Files at the target are dated, so it holds past states, too. Both snapshots refer to the same `since_us`, the time up to
    which the backup was complete when the first was taken. `base` is the digest of the state at that time, and `latest`
    that of the newest state. `access` and `removals` are digests of the changes that are dated after that time."""
    if new.access != old.access:
        return TargetChange.ACCESS
    if new.pruned_us > max(old.since_us, old.pruned_us):
        return TargetChange.UNTRACEABLE  # pruning may have deleted the evidence of a removal
    # If a writer has altered the state at `since_us`, then `access` and `removals` do not show all that it did.
    was_past_rewritten = new.base != old.base and not is_damage_or_repair(old, new)
    if was_past_rewritten and new.latest != old.latest:
        return TargetChange.UNTRACEABLE
    if new.removals != old.removals:
        return TargetChange.REMOVED
    return TargetChange.NONE if new.latest == old.latest else TargetChange.ADDED


def is_damage_or_repair(old: Snapshot, new: Snapshot) -> bool:
    """Whether the target has lost files or got them back, while its serial shows that no cluster wrote to it.

    Then no user has deleted or revoked anything."""
    return new.base != old.base and new.serial == old.serial


def invalidates_progress(state: RestoreState, renewed: Snapshot) -> bool:
    """Whether a run that stores the snapshot `renewed` must go through all buckets again, even the completed ones."""
    if state.is_behind or state.snapshot is None:
        return True
    if renewed == state.snapshot:
        return False
    if state.is_ended:
        return True  # the restore must not count as finished with a snapshot that it has not seen
    # Users may already work in the completed buckets, and restoring those again would undo their deletions. So an
    # unfinished restore does that only if the old cluster has written.
    return not is_damage_or_repair(state.snapshot, renewed)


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
    """`at_us` is the time that this run wants to restore, and `is_empty` says whether the cluster is empty."""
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
    if change is TargetChange.REMOVED or is_before_snapshot:
        return RepeatAction.WARN
    return RepeatAction.STOP  # access may have been revoked, and this run would bring newer files
