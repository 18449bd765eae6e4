"""The day on which each access key was last used. Every peer notes what it serves, and a listing asks all of them.

People revoke keys that seem unused. So a peer also knows up to when uses may be missing from the notes: its *gap*. A
crash, a start of a version without notes, a member that leaves with its notes, and a key that is dropped for room each
move the gap. Days are counted since 1970, in UTC.
"""

from collections import OrderedDict
from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.base.times import DAY_US, SECOND_US
from peer.identity.accounts.local_notes import LocalNotes
from peer.identity.accounts.records import AccessKey, Issuer
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from ring.epoch import Epoch

PREFIX: Final = b"key use/"
MAX_KEYS: Final = 10_000
STOP_SLOT: Final = 0
"""Holds the note of the last clean stop. The keys have the slots from 1 on."""
ASK_S: Final = 2.0


class LastUse(NamedTuple):
    day: int | None
    """The last day with a known use."""
    is_exact: bool
    """Whether a later use is ruled out. Without a `day`, the key was then never used."""
    unused_since: int | None = None
    """Unless it is exact: the first day from which a use is ruled out, if there is one."""


def last_use(day: int | None, created_us: int, gap_us: int | None, today: int) -> LastUse:
    """Judge a key's latest noted `day`. The notes are complete after `gap_us`; None: some member's are missing."""
    if day is not None and day >= today:
        return LastUse(today, is_exact=True)
    if gap_us is None:
        return LastUse(day, is_exact=False)
    gap_day = gap_us // DAY_US
    if created_us > gap_us or (day is not None and day >= gap_day):
        return LastUse(day, is_exact=True)
    return LastUse(day, is_exact=False, unused_since=gap_day + 1 if gap_day < today else None)


class _Noted(NamedTuple):
    day: int
    slot: int


class KeyUse:
    """One for each peer. Until `resume`, nothing is stored."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._env = replica.env
        self._notes: LocalNotes | None = None
        self._noted: OrderedDict[bytes, _Noted] = OrderedDict()
        """By the row key of the access key, the longest unused first."""
        self._last_slot = STOP_SLOT
        self._started_s = self._env.now()
        self._began_us: int | None = None
        """When the notes began; None: at this start."""
        self._gap_us = 0
        self._has_gap_at_start = False
        self._members = _members(replica.epochs.current)
        replica.serve(messages.KeyUse, self._on_key_use, votes=False)

    def resume(self, notes: LocalNotes) -> None:
        """Load the stored notes, and store all further ones."""
        self._notes = notes
        stored, boot = notes.load(), self._replica.identity.boot
        stopped_boot, self._began_us, self._gap_us = stored.pop(STOP_SLOT, None) or (0, None, 0)
        self._has_gap_at_start = stopped_boot != boot - 1
        if None in stored.values():
            self._has_gap_at_start = True
        uses = [(_Noted(use[1], slot), use[0]) for slot, use in stored.items() if use is not None]
        self._noted.update((row, noted) for noted, row in sorted(uses))
        self._last_slot = max((noted.slot for noted in self._noted.values()), default=STOP_SLOT)

    def stop(self) -> None:
        """Note that no use is missing up to this stop. Call it once the ports are closed, before the last commit."""
        if self._notes is not None:
            self._notes.keep(STOP_SLOT, (self._replica.identity.boot, *self._began_and_gap_us()))

    def note(self, issuer: Issuer) -> None:
        """Called for every request with an access key. Only a key's first one of a day costs more than a lookup."""
        row, today = issuer.user + issuer.key.number, self._env.wall_us() // DAY_US
        noted = self._noted.get(row)
        if noted is not None and noted.day >= today:
            return
        slot = self._free_slot() if noted is None else noted.slot
        self._noted[row] = _Noted(today, slot)
        self._noted.move_to_end(row)
        if self._notes is not None:
            self._notes.keep(slot, (row, today))

    def follow(self, epoch: Epoch) -> None:
        before, self._members = self._members, _members(epoch)
        if before - self._members:
            self._gap_us = max(self._gap_us, self._env.wall_us())

    async def of(self, keys: Sequence[AccessKey]) -> list[LastUse]:
        """Ask the living members about these keys. Those that do not answer within ASK_S make the results inexact."""
        if not keys:
            return []
        replica = self._replica
        members = _members(replica.epoch)
        question = messages.KeyUse(0, [key.user + key.number for key in keys])
        living = sorted(filter(replica.may_be_alive, members))
        poll = Poll(self._env, replica.preference.patient(replica.send), question, living, ASK_S)
        await poll.run()
        replies = [reply for _, reply in poll.oks]
        gap_us = None
        if len(replies) == len(members):
            # A member that joined later has missed nothing. Keys from before the first one come from a restore.
            gap_us = max(min(reply.began_us for reply in replies), *(reply.gap_us for reply in replies))
        today = self._env.wall_us() // DAY_US
        days = [max((reply.days[at] for reply in replies), default=0) for at in range(len(keys))]
        return [
            last_use(day or None, key.created_us, gap_us, today) for key, day in zip(keys, days, strict=True)
        ]

    def _free_slot(self) -> int:
        if self._last_slot < MAX_KEYS:
            self._last_slot += 1
            return self._last_slot
        _, dropped = self._noted.popitem(last=False)
        self._gap_us = max(self._gap_us, (dropped.day + 1) * DAY_US - 1)
        return dropped.slot

    def _began_and_gap_us(self) -> tuple[int, int]:
        # The start is dated only now, because a machine's clock is often wrong just after a power cut.
        started_us = self._env.wall_us() - round((self._env.now() - self._started_s) * SECOND_US)
        gap_us = max(self._gap_us, started_us) if self._has_gap_at_start else self._gap_us
        return self._began_us or started_us, gap_us

    def _on_key_use(self, message: messages.KeyUse, reply: Reply[messages.KeyUseOk]) -> None:
        days = [self._noted[row].day if row in self._noted else 0 for row in message.keys]
        reply(messages.KeyUseOk(days, *self._began_and_gap_us()))


def _members(epoch: Epoch | None) -> set[str]:
    return set() if epoch is None else {member.id for member in epoch.everybody}
