"""Measures this peer's own links to other members. Gossip cannot tell: a member stays alive while anybody reaches it.

Each second one member has its turn, and is sent a numbered datagram. It is also probed now and then, and whenever none
of its own have come or another link fails. A probe opens a new TCP connection, because a firewall that blocks one direction
lets existing ones pass. A probe that fails is repeated at once.

LOSSY-1  Loss is counted by the receiver, as gaps in the numbers. No time is measured, so a busy machine loses nothing. An
    outage or an overflowing socket makes one gap, however long it is.
LOSSY-2  A receiver that sees gaps asks for a burst, and so learns soon how much is lost, and when that has ended.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Final, NoReturn

from gossip.roster import Rng
from peer.base.ticks import sleep_until_tick
from peer.jobs.loops import supervised

EVERY_S: Final = 1.0
PROBE_S: Final = 3.0
"""As long as a call waits for a connection."""
PROBE_TRIPS: Final = 6
"""The round trips of a probe, with two to spare for lost packets."""
PROBE_TURNS: Final = 5
"""A handshake in every turn would double the CPU time of an idle peer."""
MAX_PROBES: Final = 32
BURST: Final = 48
WINDOW: Final = 100
"""Loss is judged by so many received datagrams."""
LOSSY_GAPS: Final = 8


@dataclass(slots=True)
class _Link:
    boot: int
    turn: float
    turns_to_probe: int = 0
    heard: bool = False
    sent: int = 0
    received: deque[int] = field(default_factory=lambda: deque(maxlen=WINDOW))
    gaps_seen: int = 0  # at its last turn
    wants_burst: bool = False
    probing: bool = False
    failing_s: float = 0.0

    def gaps(self) -> int:
        if not self.received or max(self.received) - min(self.received) < len(set(self.received)):
            return 0  # the usual case, without a loop
        return sum(after - before > 1 for before, after in pairwise(sorted(self.received)))


class Links:
    """`probe(member, deadline_s)` returns whether the member answered. `send(member, number)` sends it one datagram; with
    None, one that asks for a burst. `queue_s(member)` is what queues may add to a round trip."""

    def __init__(
        self,
        probe: Callable[[str, float], Awaitable[bool]],
        send: Callable[[str, int | None], None],
        rng: Rng,
        queue_s: Callable[[str], float] = lambda member: 0.0,
    ) -> None:
        self._probe = probe
        self._send = send
        self._rng = rng
        self._queue_s = queue_s
        self._links: dict[str, _Link] = {}

    def unreached(self) -> dict[str, float]:
        """By member, for how many seconds all probes have failed."""
        return {member: round(link.failing_s, 1) for member, link in self._links.items() if link.failing_s}

    def lossy(self) -> dict[str, float]:
        """By member, about which part of its datagrams is lost on the way here, if that is much (LOSSY-1)."""
        losses = {}
        for member, link in self._links.items():
            if (gaps := link.gaps()) >= LOSSY_GAPS:
                losses[member] = round(gaps / len(link.received), 2)
        return losses

    def received(self, member: str, number: int | None) -> None:
        if (link := self._links.get(member)) is None:
            return
        link.heard = True
        if number is None:
            link.wants_burst = True
        else:
            link.received.append(number)

    def changed(self, member: str, boot: int, *, lives: bool) -> None:
        """Forget what was measured of a process that has ended."""
        if member in self._links and not (lives and self._links[member].boot == boot):
            del self._links[member]

    async def watch(self, boots: Callable[[], Mapping[str, int]]) -> NoReturn:
        """Measure until cancelled. `boots()` has the living members to measure."""
        async with asyncio.TaskGroup() as probes:
            while True:
                await sleep_until_tick(EVERY_S)
                if member := self._next(boots()):
                    link = self._links[member]
                    self._send_turn(member, link)
                    if self._takes_probe(link):
                        probes.create_task(
                            supervised(partial(self._probe_until_reached, member, link), "links")
                        )
        raise AssertionError("unreachable")

    def _next(self, boots: Mapping[str, int]) -> str:
        """Whose turn it is. The order is random, so that the peers of a machine try different links at one time."""
        first = min((link.turn for link in self._links.values()), default=0.0)
        self._links = {
            member: self._links.get(member)
            or _Link(boot, first + self._rng.random(), int(PROBE_TURNS * self._rng.random()))
            for member, boot in boots.items()
        }
        if member := min(self._links, key=lambda member: self._links[member].turn, default=""):
            self._links[member].turn += 1
        return member

    def _send_turn(self, member: str, link: _Link) -> None:
        first, link.sent = link.sent, link.sent + (BURST if link.wants_burst else 1)
        link.wants_burst = False
        for number in range(first, link.sent):
            self._send(member, number)
        before, link.gaps_seen = link.gaps_seen, link.gaps()
        if link.gaps_seen > min(before, 1):  # one old gap says nothing
            self._send(member, None)

    def _takes_probe(self, link: _Link) -> bool:
        is_due = not (link.heard and link.turns_to_probe) or bool(self.unreached())
        link.heard, link.turns_to_probe = False, (link.turns_to_probe - 1) % PROBE_TURNS
        return is_due and not link.probing and sum(one.probing for one in self._links.values()) < MAX_PROBES

    async def _probe_until_reached(self, member: str, link: _Link) -> None:
        now = asyncio.get_running_loop().time
        link.probing = True
        try:
            while self._links.get(member) is link:
                began_s, deadline_s = now(), PROBE_S + PROBE_TRIPS * self._queue_s(member)
                if await self._probe(member, deadline_s):
                    break
                took_s = min(now() - began_s, deadline_s)  # more was a pause of this process
                link.failing_s += max(took_s, EVERY_S)
                await asyncio.sleep(max(0.0, EVERY_S - took_s))
        finally:
            link.probing, link.failing_s = False, 0.0
