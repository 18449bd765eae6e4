"""Decides who may write a target, and what a restore of everything may do to a cluster (BACKUP-3, CATALOG-1). Pure.

After a takeover, whatever the cluster lacks counts as deleted, and whatever it has in addition counts as new. So:

TAKEOVER-1  A restore of everything notes a snapshot of the target before it sends anything, whatever `--at` says. The
    cluster may take the target over only if the target has not changed since, and a run with that snapshot has ended.
TAKEOVER-2  A repeated restore adds and overwrites, but removes nothing and leaves accounts and settings alone. It renews
    the snapshot only if the cluster then equals a fresh restore, and brings no newer files if access may have been revoked.
TAKEOVER-3  The commands first name the files that the cluster lacks, as after `--at` or a drill's own deletions.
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
    """Objects were deleted, or changed in place."""
    ACCESS = auto()
    """Accounts, links or buckets were changed or removed."""
    UNTRACEABLE = auto()
    """It no longer shows what was removed: it was pruned or rolled back, or a clock was wrong."""
    NOT_NOTED = auto()
    """There is no snapshot."""
    SAME_SERIAL = auto()
    OTHER_SERIAL = auto()
    """These two: the target was too large to list in time, so only its serial was compared."""


class TakeoverDecision(Enum):
    """Whether a cluster may take over the target of another."""

    ALLOWED = auto()
    UNCERTAIN = auto()
    """Allowed, with a warning."""
    NOT_RESTORED = auto()
    OUTDATED = auto()


class BeginAction(Enum):
    """What the first step of a restore of everything does."""

    START = auto()
    RESUME = auto()
    REPEAT = auto()
    """The same restore has ended before, so accounts stay as they are."""
    REFUSE = auto()


class RepeatAction(Enum):
    """What a further run of a restore of everything does (TAKEOVER-2)."""

    RENEW = auto()
    RENEW_AND_WARN = auto()
    """Its `--at` leaves out what is new at the target."""
    WARN = auto()
    """It restores, and keeps the earlier snapshot."""
    STOP = auto()


def is_foreign(writer: str | None, cluster: str, found_id: str, added_id: str, *, has_written: bool) -> bool:
    """Whether writing the target would be a takeover. `found_id` is the backup there, and `added_id` the one that is being
    changed, or "" for a new one. `has_written` counts if the target has lost the name of its writer."""
    if added_id not in ("", found_id):  # the wrong disk is mounted
        return False
    return not has_written if writer is None else writer != cluster


def change_between(noted: Snapshot, now: Snapshot) -> TargetChange:
    """Both have the same `since_us`."""
    if now.access != noted.access:
        return TargetChange.ACCESS
    if now.pruned_us > max(noted.since_us, noted.pruned_us):
        return TargetChange.UNTRACEABLE
    if now.latest != noted.latest and now.base != noted.base and not changed_without_writer(noted, now):
        return TargetChange.UNTRACEABLE
    if now.removals != noted.removals:
        return TargetChange.REMOVED
    return TargetChange.NONE if now.latest == noted.latest else TargetChange.ADDED


def changed_without_writer(noted: Snapshot, now: Snapshot) -> bool:
    """Whether the target has lost files or got them back, while no cluster wrote it."""
    return now.base != noted.base and now.serial == noted.serial


def invalidates_progress(state: RestoreState, renewed: Snapshot) -> bool:
    """Whether a renewal undoes what earlier runs have achieved: their end, and the buckets that they have completed."""
    if state.is_behind or state.snapshot is None:
        return True
    return renewed != state.snapshot and (
        state.is_ended or not changed_without_writer(state.snapshot, renewed)
    )


def is_restored(state: RestoreState | None) -> bool:
    return state is not None and state.is_ended and not state.is_used and not state.is_behind


def decide_takeover(state: RestoreState | None, change: TargetChange) -> TakeoverDecision:
    """TAKEOVER-1"""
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
    """TAKEOVER-2"""
    if state.snapshot is None:
        return RepeatAction.WARN
    is_past = 0 < state.at_us <= state.snapshot.since_us  # so no change since has altered what is restored
    if change is TargetChange.NONE:
        return RepeatAction.RENEW
    if change is TargetChange.ADDED or (change is TargetChange.REMOVED and is_past):
        return RepeatAction.RENEW_AND_WARN if state.at_us else RepeatAction.RENEW
    return RepeatAction.WARN if change is TargetChange.REMOVED or is_past else RepeatAction.STOP
