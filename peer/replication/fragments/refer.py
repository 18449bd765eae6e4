"""Adds references to fragments that are stored already, with one message to each holder and one commit there."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from peer.errors import AtollError, Refused, Unavailable
from peer.replication import messages
from peer.replication.chunks.shared import Shared, error_of
from peer.replication.chunks.timings import BEHIND_S, CALL_S
from peer.replication.env import Signal
from peer.replication.fragments.holder import REFERENCES_MOST
from peer.replication.fragments.seating import Seating
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call

Reference = tuple[bytes, bytes, bytes]
"""(chunk name, attempt, back pointer)"""


class Confirmed(NamedTuple):
    """What the holders said under the epoch `tag`. For each reference: the `indexes` whose holders have their fragment
    and the reference durably, and those whose holders are `lacking` the fragment. `failures` has the holders
    that did not say."""

    tag: int
    indexes: list[set[int]]
    lacking: list[set[int]]
    failures: dict[str, AtollError]

    @staticmethod
    def nothing(tag: int, references: int) -> Confirmed:
        return Confirmed(tag, [set() for _ in range(references)], [set() for _ in range(references)], {})


class Confirm:
    """Sends references to their holders, under the epoch in force when it is made."""

    def __init__(self, shared: Shared, references: Sequence[Reference]) -> None:
        self._shared = shared
        self._references = references
        self._seatings = [Seating(shared, name) for name, _, _ in references]
        self.said = Confirmed.nothing(shared.ring.tag, len(references))
        self._pending: list[set[int]] = [set() for _ in references]
        self._asked: list[str] = []  # one entry for each open message
        self._acknowledged: set[int] = set()  # positions in `references`
        self._changed = Signal(shared.env)
        self._over = False

    async def by_all(self) -> Confirmed:
        """Wait for every holder that is not believed dead."""
        self._ask([self._alive(seating) for seating in self._seatings])
        while self._asked:
            await self._changed.wait()
        return self.said

    async def by_enough(self) -> list[bool]:
        """Return for each reference whether enough holders have it (FRAG-2). If so, the others get a hint."""
        shared = self._shared
        alive = [self._alive(seating) for seating in self._seatings]
        avoided = set(filter(shared.avoided, sorted({one for seats in alive for one in seats.values()})))
        able = [{index: one for index, one in seats.items() if one not in avoided} for seats in alive]
        self._ask([seats if it.enough(seats) else {} for it, seats in zip(self._seatings, able, strict=True)])
        behind, messages = None, len(self._asked)
        try:
            while not self._over and not all(map(self._is_decided, range(len(able)))):
                if behind is None and 2 * len(self._asked) <= messages:
                    behind = shared.env.call_later(BEHIND_S, self._too_far_behind)
                await self._changed.wait()
        finally:
            if behind is not None:
                behind.cancel()
        enough = [it.enough(seats) for it, seats in zip(self._seatings, self.said.indexes, strict=True)]
        for at, seating in enumerate(self._seatings):
            if enough[at]:
                self._acknowledged.add(at)
                for index in sorted(seating.row.keys() - self.said.indexes[at] - self._pending[at]):
                    seating.hint(index, *self._references[at][1:])
        return enough

    def _alive(self, seating: Seating) -> dict[int, str]:
        alive = {index: one for index, one in seating.holders.items() if self._shared.ring.may_be_alive(one)}
        for index in sorted(seating.row.keys() - alive.keys()):
            self.said.failures[seating.row[index]] = Unavailable("it does not answer, or is being removed")
        return alive

    def _is_decided(self, at: int) -> bool:
        enough, confirmed = self._seatings[at].enough, self.said.indexes[at]
        return enough(confirmed) or not enough(confirmed | self._pending[at])

    def _too_far_behind(self) -> None:
        for member in self._asked:
            self._shared.unfit.late(member)
        self._over = True
        self._changed.set()

    def _ask(self, seats: list[dict[int, str]]) -> None:
        wanted: dict[str, list[tuple[int, int]]] = {}
        for at, holders in enumerate(seats):
            self._pending[at].update(holders)
            for index, member in holders.items():
                wanted.setdefault(member, []).append((at, index))
        for member, asked in wanted.items():
            for start in range(0, len(asked), REFERENCES_MOST):
                page = asked[start : start + REFERENCES_MOST]
                fields = [
                    (self._seatings[at].k, index, *self._references[at]) for at, index in page
                ]  # FRAG-3
                self._asked.append(member)
                message = messages.AddFragmentRefs(self.said.tag, fields)
                call(self._shared.ring.send, member, message, CALL_S, partial(self._answered, member, page))

    def _answered(self, member: str, page: list[tuple[int, int]], reply: Answer[Items[bool]]) -> None:
        self._asked.remove(member)
        answers: Sequence[bool | None] = [None] * len(page)
        if isinstance(reply, Items) and len(reply.items) == len(page):
            answers = reply.items
        else:
            self.said.failures[member] = error_of(reply) or Refused("its answer is malformed")
        for (at, index), here in zip(page, answers, strict=True):
            self._pending[at].discard(index)
            if here is not None:
                (self.said.indexes if here else self.said.lacking)[at].add(index)
            if not here and at in self._acknowledged:
                self._seatings[at].hint(index, *self._references[at][1:])
        self._changed.set()
