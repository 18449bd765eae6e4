"""Decides whether a restored cluster may take over its backup, and what a repeated restore may do. Does no I/O.

After a takeover, whatever the new cluster lacks counts as deleted. That is dangerous if the old cluster has kept writing:
say the restore was a rehearsal on Monday, and the takeover is on Friday. So the restore stores a **snapshot**, a few digests
of the target's file names, and later steps compare the target with it.

TAKEOVER-1  A full restore stores a snapshot of the target before it sends anything, even with `--at`. The cluster may take
    the target over only if the target has not changed since, and a run with that snapshot has finished.
TAKEOVER-2  A further run adds and overwrites objects, but removes nothing and leaves accounts and settings alone. If that
    gives the cluster the state that the operator asked for, the run **renews** the snapshot: it stores a current one. If
    access may have been revoked at the target, the run restores no newer files, as the revoked keys could read them.
TAKEOVER-3  A takeover that these rules allow can still lose files, for example those that users deleted in the new cluster.
    So the commands list the files that the cluster lacks before they ask for the takeover.
"""

from enum import Enum, auto

from msgspec import Struct

from peer.services.backup.target.snapshots import Snapshot


# How far a cluster's full restore has come. An example:
#
#                                               is_ended  is_behind  is_used
#   the first run starts                        no        no         no
#   it finishes                                 yes       no         no        a takeover is possible
#   a second run finds new files, and renews    yes       yes        no        the cluster lacks those files
#   it finishes                                 yes       no         no        a takeover is possible
#   the cluster takes the target over           yes       no         yes
#
# The docstrings of this class are published in the OpenAPI document. In them, "it" is the full restore.
class RestoreState(Struct, frozen=True):
    """The state of a full restore that the cluster has begun from one backup."""

    at_us: int
    """The point in time that is restored, in microseconds; 0 for the newest state."""
    is_ended: bool = False
    is_used: bool = False
    """Whether the cluster has taken over the backup's target since the restore ended."""
    snapshot: Snapshot | None = None  # versions before 0.25.0 recorded none
    """A fingerprint of the backup's files; null if none was recorded."""
    is_behind: bool = False
    """Whether a run of the restore has renewed `snapshot`, and has not ended yet."""


class TargetChange(Enum):
    """How a target differs from the snapshot of a restore."""

    NONE = auto()
    ADDED = auto()
    """There are only new buckets, new objects, and new contents of objects."""
    REMOVED = auto()
    """Objects were deleted, or their ACLs, locks or tags were changed."""
    ACCESS = auto()
    """Accounts, share links or bucket settings were changed or removed, so access may have been revoked."""
    UNTRACEABLE = auto()
    """The target no longer shows what was removed: it was pruned or rolled back, or a clock was wrong."""
    NOT_NOTED = auto()
    """There is no snapshot to compare with, because an older version of Atoll began the restore."""
    SAME_SERIAL = auto()
    """The target was too large to list in time. Its serial is the same, which does not rule out writes in the last
    minute."""
    OTHER_SERIAL = auto()
    """As above, but the serial has changed."""


class TakeoverDecision(Enum):
    ALLOWED = auto()
    UNCERTAIN = auto()
    """Allowed, with a warning."""
    NOT_RESTORED = auto()
    OUTDATED = auto()


class BeginAction(Enum):
    """How a run of a full restore begins."""

    START = auto()
    RESUME = auto()
    REPEAT = auto()
    """The same restore has finished before, so the accounts stay as they are."""
    REFUSE = auto()
    """This would be a new restore, but the cluster is not empty."""


class RepeatAction(Enum):
    """What a further run of a full restore does (TAKEOVER-2)."""

    RENEW = auto()
    """Restore, and renew the snapshot."""
    RENEW_AND_WARN = auto()
    """The same, but warn that `--at` leaves out what is new at the target."""
    WARN = auto()
    """Restore, but keep the earlier snapshot, and warn that the cluster may differ from the target."""
    STOP = auto()
    """Restore nothing."""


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
    if writer is None:
        return not has_written
    return writer != cluster


def change_between(old: Snapshot, new: Snapshot) -> TargetChange:
    """Classify how the target has changed between two snapshots.

    The target keeps a dated history, not only the newest state. Both snapshots divide that history at the same time,
    `since_us`, up to which the backup was complete at the first snapshot. A normal write is dated after that time."""
    # Two digests cover the changes after `since_us`: one for accounts and settings, one for deletions, ACLs, locks and tags.
    has_access_changed = new.access != old.access
    has_new_removals = new.removals != old.removals
    has_newest_state_changed = new.latest != old.latest
    # Pruning deletes the history before `pruned_us`. If it has advanced beyond `since_us`, an object may have been deleted
    # after the first snapshot, and every trace of that deletion pruned before the second.
    may_have_pruned_evidence = new.pruned_us > old.since_us and new.pruned_us > old.pruned_us
    # A writer with a wrong clock, say, has dated its changes before `since_us`. The first two digests miss such changes.
    has_past_changed = new.base != old.base  # the digest of the state at `since_us`
    was_past_rewritten = has_past_changed and not is_damage_or_repair(old, new)

    if has_access_changed:
        return TargetChange.ACCESS
    if may_have_pruned_evidence:
        return TargetChange.UNTRACEABLE
    # A rewritten past is harmless if the newest state is the same, because a takeover continues only from that state.
    if was_past_rewritten and has_newest_state_changed:
        return TargetChange.UNTRACEABLE
    if has_new_removals:
        return TargetChange.REMOVED
    return TargetChange.ADDED if has_newest_state_changed else TargetChange.NONE


def is_damage_or_repair(old: Snapshot, new: Snapshot) -> bool:
    """Whether the target has lost files or got them back, while its serial shows that no cluster wrote to it.

    Then no user has deleted or revoked anything."""
    return new.base != old.base and new.serial == old.serial  # `base` is the digest of the past state


def invalidates_progress(state: RestoreState, renewed: Snapshot) -> bool:
    """Return the new value of `is_behind`, for a run that is about to store the snapshot `renewed`.

    True has two effects. No takeover is allowed until the run finishes. And a run that resumes an unfinished restore goes
    through all buckets again, although it would normally skip those that are done."""
    if state.is_behind:
        return True  # an earlier run renewed the snapshot and was interrupted, so the cluster has yet to catch up
    if state.snapshot is None:
        return True  # nobody knows what the target held during the earlier runs
    if renewed == state.snapshot:
        return False
    if state.is_ended:
        # The run that finished had the old snapshot, so it must not permit a takeover with the new one (TAKEOVER-1). This
        # costs nothing: after a finished restore, each run goes through all buckets anyway.
        return True
    # The first run was interrupted, and users may already work in the buckets that are done. Restoring those again would
    # bring back what the users have deleted. That is worth it if the old cluster has written, but not for mere damage.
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
    if state is None or state.at_us != at_us:  # a restore to another time is a new restore
        return BeginAction.START if is_empty else BeginAction.REFUSE
    if not state.is_ended:
        return BeginAction.RESUME
    return BeginAction.START if is_empty else BeginAction.REPEAT


def decide_repeat(state: RestoreState, change: TargetChange) -> RepeatAction:
    """Apply TAKEOVER-2. A run lists the whole target, so `change` is never one of the two serial cases."""
    if state.snapshot is None:
        return RepeatAction.WARN
    has_at_option = state.at_us != 0
    # Say the snapshot is from Monday, and `--at` asks for the Sunday before. Then the run brings Sunday's files, whatever
    # has happened at the target since Monday.
    restores_fixed_past = 0 < state.at_us <= state.snapshot.since_us

    if change is TargetChange.NONE:
        return RepeatAction.RENEW
    if change is TargetChange.ADDED:
        return RepeatAction.RENEW_AND_WARN if has_at_option else RepeatAction.RENEW
    if change is TargetChange.REMOVED:
        if restores_fixed_past:
            # The operator wants Sunday's files, even those that were deleted later.
            return RepeatAction.RENEW_AND_WARN
        return RepeatAction.WARN  # the cluster should lose the deleted files, but a run removes nothing
    # Access may have been revoked, while this cluster still grants it. So the snapshot is not renewed, which rules out a
    # takeover. The run itself may go on only if it brings no newer files.
    return RepeatAction.WARN if restores_fixed_past else RepeatAction.STOP
