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


class Change(Enum):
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


class Takeover(Enum):
    """Whether a cluster may take over the target of another."""

    ALLOWED = auto()
    UNCERTAIN = auto()
    """Allowed, with a warning."""
    NOT_RESTORED = auto()
    OUTDATED = auto()


class Begin(Enum):
    """What the first step of a restore of everything does."""

    START = auto()
    RESUME = auto()
    REPEAT = auto()
    """The same restore has ended before, so accounts stay as they are."""
    REFUSE = auto()


class Repeat(Enum):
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


def change_between(noted: Snapshot, now: Snapshot) -> Change:
    """Both have the same `since_us`."""
    if now.access != noted.access:
        return Change.ACCESS
    if now.pruned_us > max(noted.since_us, noted.pruned_us):
        return Change.UNTRACEABLE
    if now.latest != noted.latest and now.base != noted.base and not changed_without_writer(noted, now):
        return Change.UNTRACEABLE
    if now.removals != noted.removals:
        return Change.REMOVED
    return Change.NONE if now.latest == noted.latest else Change.ADDED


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


def decide_takeover(state: RestoreState | None, change: Change) -> Takeover:
    """TAKEOVER-1"""
    if not is_restored(state):
        return Takeover.NOT_RESTORED
    if change in (Change.NOT_NOTED, Change.SAME_SERIAL):
        return Takeover.UNCERTAIN
    return Takeover.ALLOWED if change is Change.NONE else Takeover.OUTDATED


def decide_begin(state: RestoreState | None, at_us: int, *, is_empty: bool) -> Begin:
    if state is None or state.at_us != at_us:
        return Begin.START if is_empty else Begin.REFUSE
    if not state.is_ended:
        return Begin.RESUME
    return Begin.START if is_empty else Begin.REPEAT


def decide_repeat(state: RestoreState, change: Change) -> Repeat:
    """TAKEOVER-2"""
    if state.snapshot is None:
        return Repeat.WARN
    is_past = 0 < state.at_us <= state.snapshot.since_us  # so no change since has altered what is restored
    if change is Change.NONE:
        return Repeat.RENEW
    if change is Change.ADDED or (change is Change.REMOVED and is_past):
        return Repeat.RENEW_AND_WARN if state.at_us else Repeat.RENEW
    return Repeat.WARN if change is Change.REMOVED or is_past else Repeat.STOP
