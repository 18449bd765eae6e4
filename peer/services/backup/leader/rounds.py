"""Performs a round: reads every peer's journal, queues the changed keys, and tells `ClaimTracker` how far it has read."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from atoll.errors import AtollError
from peer.base.roundtrips import MAX_GRACE_S
from peer.replication import messages
from peer.replication.messages import BackupPullOk, Stale
from peer.replication.quorum import answer_of
from peer.replication.replica import Replica
from peer.services.backup.journal import Cursor
from peer.services.backup.leader import events
from peer.services.backup.leader.changes import ChangeResolver, KeyChange
from peer.services.backup.leader.claims import ClaimTracker
from peer.services.backup.leader.continuity import may_be_far_apart, unobserved_partitions
from peer.services.backup.options import Options
from peer.services.backup.records import Progress

PULL_TIMEOUT_S: Final = 2.0
MAX_PAGES_PER_ROUND: Final = 200
"""Applies to each journal."""


class LeaderHost(NamedTuple):
    """What a leader needs from the peer that it runs on."""

    replica: Replica
    options: Options
    change_progress: Callable[[Callable[[Progress], Progress]], Awaitable[Progress]]
    is_paused: Callable[[], bool]


class JournalReader:
    def __init__(
        self,
        host: LeaderHost,
        scope: str,
        claims: ClaimTracker,
        changes: ChangeResolver,
        dispatch: Callable[[events.Event], Awaitable[None]],
        enqueue: Callable[[KeyChange], bool],
    ) -> None:
        """`scope` identifies the backup and its set of buckets. `enqueue` returns False if the queue is full."""
        self._host = host
        self._replica, self._env = host.replica, host.replica.env
        self._scope = scope
        self._claims = claims
        self._changes = changes
        self._dispatch = dispatch
        self._enqueue = enqueue
        self.responsive_members = [host.replica.me]

    async def read_round(self) -> events.RoundEnded | None:
        """Read the journals of all live members in parallel. Return None if the ring changed during the round."""
        replica, env = self._replica, self._env
        await self._dispatch(events.RoundBegan())
        began_s, time_us, epoch = env.now(), env.wall_us(), replica.epoch
        members = [member.id for member in epoch.everybody if replica.may_be_alive(member.id)]
        pulls = [env.spawn(self._pull(member, replica.tag), "backup pull") for member in members]
        try:
            answered = [member for member, pull in zip(members, pulls, strict=True) if await pull]
        finally:
            for pull in pulls:
                pull.cancel()
        self.responsive_members = answered or self.responsive_members
        if replica.epoch is not epoch:
            return None
        if may_be_far_apart(
            [member.id for member in epoch.everybody], answered, replica.preference.round_trip_s
        ):
            # A crashed peer's journal is relied on only in rounds that begin long enough after the restart (JOURNAL-2).
            # Distant peers acknowledge writes more slowly, so they need longer. Backdating the round has that effect.
            began_s -= MAX_GRACE_S
        return events.RoundEnded(epoch, set(answered), began_s, time_us)

    async def _pull(self, member: str, epoch_tag: int) -> bool:
        """Read a member's journal up to its current end, and queue the keys. Return whether that succeeded."""
        end = None
        for _ in range(MAX_PAGES_PER_ROUND):
            cursor = self._claims.journals.cursors.get(member, Cursor())
            message = messages.BackupPull(epoch_tag, *cursor, self._scope, self._claims.complete_us)
            reply = await answer_of(self._env, self._replica.send, member, message, PULL_TIMEOUT_S)
            try:
                if isinstance(reply, Stale):  # the member knows a newer ring
                    await self._replica.catch_up(reply.tag)
                if not isinstance(reply, BackupPullOk):
                    return False
                cursor = Cursor(reply.journal, reply.number)
                if reply.entries is None:  # the journal no longer reaches back to our cursor
                    await self._dispatch(events.JournalBroke(member, cursor, self._env.now()))
                    return True
                await self._enqueue_entries(reply.entries)
            except AtollError:
                return False
            await self._dispatch(events.JournalRead(member, cursor))
            end = reply.end if end is None else end  # from the first reply, since the journal keeps growing
            if reply.number >= end:
                return True
        return False

    async def _enqueue_entries(self, entries: Sequence[bytes]) -> None:
        changes, missed_areas = await self._changes.resolve(entries)
        if entries:
            self._claims.schedule.record_change(self._claims.round)
        if missed_areas is not None:  # unknown keys have changed in these parts of the backup
            await self._dispatch(events.ChangesMissed(missed_areas))
        for change in changes:
            if not self._enqueue(change):
                await self._dispatch(events.ChangesMissed(events.EVERYTHING))


def describe_missing_peers(ended: events.RoundEnded) -> str:
    """Return a message that names the peers without which the round may have missed changes, or "" if there are none."""
    epoch = ended.epoch
    if not (partitions := unobserved_partitions(epoch, ended.answered)):
        return ""
    absent = {member for partition in partitions for member in epoch.table.owners(partition)} - ended.answered
    names = sorted(member.name for member in epoch.everybody if member.id in absent)
    return f"the backup waits for {', '.join(names[:10])}"
