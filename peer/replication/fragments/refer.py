"""Adds references to fragments that are stored already, with one message to each holder and one commit there."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from atoll.errors import AtollError, Refused, Unavailable
from peer.replication import messages
from peer.replication.chunks.shared import Shared, error_of
from peer.replication.chunks.timings import BEHIND_S, CALL_S
from peer.replication.env import Signal
from peer.replication.fragments.holder import MAX_REFERENCES
from peer.replication.fragments.seating import Seating
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call

Reference = tuple[bytes, bytes, bytes]
"""(chunk name, attempt, back pointer)"""


class Confirmed(NamedTuple):
    """The holders' answers under the epoch `tag`. For each reference, `indexes` has the seats that have fragment and
    reference durably, and `lacking` those without the fragment. `failures` has the holders that did not answer."""

    tag: int
    indexes: list[set[int]]
    lacking: list[set[int]]
    failures: dict[str, AtollError]

    @staticmethod
    def nothing(tag: int, references: int) -> Confirmed:
        return Confirmed(tag, [set() for _ in range(references)], [set() for _ in range(references)], {})


class Confirm:
    """Sends references to their holders, under the epoch that is in force at construction."""

    def __init__(self, shared: Shared, references: Sequence[Reference]) -> None:
        self._shared = shared
        self._references = references
        self._seatings = [Seating(shared, name) for name, _, _ in references]
        self.result = Confirmed.nothing(shared.ring.tag, len(references))
        self._pending: list[set[int]] = [set() for _ in references]
        self._asked: list[str] = []  # one entry for each open message
        self._acknowledged: set[int] = set()  # positions in `references`
        self._changed = Signal(shared.env)
        self._gave_up = False

    async def by_all(self) -> Confirmed:
        """Wait for every holder that is not believed dead."""
        self._ask([self._alive(seating) for seating in self._seatings])
        while self._asked:
            await self._changed.wait()
        return self.result

    async def by_enough(self) -> list[bool]:
        """Return for each reference whether enough holders have it (FRAG-2). If so, the others get a hint."""
        shared = self._shared
        alive = [self._alive(seating) for seating in self._seatings]
        avoided = set(filter(shared.avoided, sorted({peer for seats in alive for peer in seats.values()})))
        able = [{index: peer for index, peer in seats.items() if peer not in avoided} for seats in alive]
        self._ask([seats if s.enough(seats) else {} for s, seats in zip(self._seatings, able, strict=True)])
        behind, messages = None, len(self._asked)
        try:
            while not self._gave_up and not all(map(self._is_decided, range(len(able)))):
                if behind is None and 2 * len(self._asked) <= messages:
                    behind = shared.env.call_later(BEHIND_S, self._too_far_behind)
                await self._changed.wait()
        finally:
            if behind is not None:
                behind.cancel()
        enough = [s.enough(seats) for s, seats in zip(self._seatings, self.result.indexes, strict=True)]
        for i, seating in enumerate(self._seatings):
            if enough[i]:
                self._acknowledged.add(i)
                for index in sorted(seating.row.keys() - self.result.indexes[i] - self._pending[i]):
                    seating.hint(index, *self._references[i][1:])
        return enough

    def _alive(self, seating: Seating) -> dict[int, str]:
        alive = {index: m for index, m in seating.holders.items() if self._shared.ring.may_be_alive(m)}
        for index in sorted(seating.row.keys() - alive.keys()):
            self.result.failures[seating.row[index]] = Unavailable("it does not answer, or is being removed")
        return alive

    def _is_decided(self, i: int) -> bool:
        enough, confirmed = self._seatings[i].enough, self.result.indexes[i]
        return enough(confirmed) or not enough(confirmed | self._pending[i])

    def _too_far_behind(self) -> None:
        for member in self._asked:
            self._shared.unfit.late(member)
        self._gave_up = True
        self._changed.set()

    def _ask(self, seats: list[dict[int, str]]) -> None:
        by_member: dict[str, list[tuple[int, int]]] = {}
        for i, holders in enumerate(seats):
            self._pending[i].update(holders)
            for index, member in holders.items():
                by_member.setdefault(member, []).append((i, index))
        for member, asked in by_member.items():
            for start in range(0, len(asked), MAX_REFERENCES):
                page = asked[start : start + MAX_REFERENCES]
                # Name k and index, so that a fragment of an earlier seat does not count (FRAG-3).
                fields = [(self._seatings[i].k, index, *self._references[i]) for i, index in page]
                self._asked.append(member)
                message = messages.AddFragmentRefs(self.result.tag, fields)
                call(self._shared.send, member, message, CALL_S, partial(self._answered, member, page))

    def _answered(self, member: str, page: list[tuple[int, int]], reply: Answer[Items[bool]]) -> None:
        self._asked.remove(member)
        answers: Sequence[bool | None] = [None] * len(page)
        if isinstance(reply, Items) and len(reply.items) == len(page):
            answers = reply.items
        else:
            self.result.failures[member] = error_of(reply) or Refused("its answer is malformed")
        for (i, index), held in zip(page, answers, strict=True):
            self._pending[i].discard(index)
            if held is not None:
                (self.result.indexes if held else self.result.lacking)[i].add(index)
            if not held and i in self._acknowledged:
                self._seatings[i].hint(index, *self._references[i][1:])
        self._changed.set()
