"""Reads the journals of all peers, and puts the changed keys into the backlog. `ClaimTracker` judges each round."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final, NamedTuple

from peer.backup.journal import Cursor
from peer.backup.leader import events
from peer.backup.leader.changes import Change, ChangeResolver
from peer.backup.leader.claims import ClaimTracker
from peer.backup.leader.continuity import may_be_far_apart, unobserved_partitions
from peer.backup.options import Options
from peer.backup.records import Progress
from peer.base.roundtrips import MAX_GRACE_S
from peer.errors import AtollError
from peer.replication import messages
from peer.replication.messages import Answer, BackupPullOk, Stale
from peer.replication.quorum import answer_of
from peer.replication.record import Record
from peer.replication.replica import Replica

PULL_S: Final = 2.0
PAGES_MOST: Final = 200
"""Of one journal in one round."""


class LeaderHost(NamedTuple):
    """What a leader needs of its peer."""

    replica: Replica
    options: Options
    change_progress: Callable[[Callable[[Progress], Progress]], Awaitable[Progress]]
    paused: Callable[[], bool]
    older: Collection[str]
    """Members whose version has no journal."""
    answered: Callable[[str, Answer[Record]], None]
    """Is told each answer to a pull."""


class JournalReader:
    def __init__(
        self, host: LeaderHost, scope: str, claims: ClaimTracker, changes: ChangeResolver,
        tell: Callable[[events.Event], Awaitable[None]], order: Callable[[Change], bool],
    ) -> None:  # fmt: skip
        """`order(change)` returns False if the backlog has no room."""
        self._host = host
        self._replica, self._env = host.replica, host.replica.env
        self._scope = scope
        self._claims = claims
        self._changes = changes
        self._tell = tell
        self._order = order
        self.able = [host.replica.me]
        """The members that answered last, and so can sync keys."""

    async def read_round(self) -> events.RoundEnded | None:
        """None if the ring has changed meanwhile."""
        replica, env = self._replica, self._env
        await self._tell(events.RoundBegan())
        began_s, time_us, epoch = env.now(), env.wall_us(), replica.epoch
        members = [one.id for one in epoch.everybody if one.id not in self._host.older]
        members = list(filter(replica.may_be_alive, members))
        pulls = [env.spawn(self._pull(member, replica.tag), "backup pull") for member in members]
        try:
            answered = [member for member, pull in zip(members, pulls, strict=True) if await pull]
        finally:
            for pull in pulls:
                pull.cancel()
        self.able = answered or self.able
        if replica.epoch is not epoch:
            return None
        if may_be_far_apart([one.id for one in epoch.everybody], answered, replica.preference.round_trip_s):
            began_s -= MAX_GRACE_S  # their writes may be acknowledged that much later (JOURNAL-2)
        return events.RoundEnded(epoch, set(answered), began_s, time_us)

    async def _pull(self, member: str, tag: int) -> bool:
        """Read a member's journal up to where it ends now, and order its keys. Return whether that was done."""
        end = None
        for _ in range(PAGES_MOST):
            cursor = self._claims.journals.cursors.get(member, Cursor())
            message = messages.BackupPull(tag, *cursor, self._scope, self._claims.complete_us)
            reply = await answer_of(self._env, self._replica.send, member, message, PULL_S)
            self._host.answered(member, reply)
            try:
                if isinstance(reply, Stale):
                    await self._replica.catch_up(reply.tag)
                if not isinstance(reply, BackupPullOk):
                    return False
                cursor = Cursor(reply.journal, reply.number)
                if reply.entries is None:
                    await self._tell(events.JournalBroke(member, cursor, self._env.now()))
                    return True
                await self._order_all(reply.entries)
            except AtollError:
                return False
            await self._tell(events.JournalRead(member, cursor))
            end = reply.end if end is None else end
            if reply.number >= end:
                return True
        return False

    async def _order_all(self, entries: Sequence[bytes]) -> None:
        changes, missed = await self._changes.resolve(entries)
        if entries:
            self._claims.schedule.changed_round = self._claims.round
        if missed is not None:
            await self._tell(events.ChangesMissed(missed))
        for change in changes:
            if not self._order(change):
                await self._tell(events.ChangesMissed())


def lacking(ended: events.RoundEnded) -> str:
    """Which peers keep a round from counting, as a sentence; "" if enough have answered."""
    epoch = ended.epoch
    if not (partitions := unobserved_partitions(epoch, ended.answered)):
        return ""
    absent = {member for partition in partitions for member in epoch.table.owners(partition)} - ended.answered
    names = sorted(one.name for one in epoch.everybody if one.id in absent)
    return f"the backup waits for {', '.join(names[:10])}"
