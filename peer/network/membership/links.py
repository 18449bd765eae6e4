"""Measures this peer's own links to other members. Gossip cannot tell: a member stays alive while anybody reaches it.

Each second one member has its turn, and is sent a numbered datagram. It is also probed now and then, and whenever none
of its own have come or another link fails. A probe opens a new TCP connection, because a firewall that blocks one direction
lets existing ones pass. A probe that fails is repeated at once.

A wrong MTU loses only large packets. A *check* is a probe that is padded to fill a packet of its connection. It uses TCP,
so it passes wherever data does, as through a VPN that lowers the MSS. It counts for all members on that host.

MTU-1  A link that has failed counts again only after a check in both directions.
MTU-2  Checks at rest keep within PADDING_BYTES_PER_S, so they are rare. Others are made when a member is new, or a request
    or a probe fails at either end.
MTU-3  Whoever asks what may be stopped causes a *strict* check of each host: several full packets both ways, in about the
    time that small ones take. The host is *in doubt* while that check is overdue, and if it fails. Only other probes can
    find a link cut.
LOSSY-1  Loss is counted by the receiver, as gaps in the numbers. No time is measured, so a busy machine loses nothing. An
    outage or an overflowing socket makes one gap, however long it is.
LOSSY-2  A receiver that sees gaps asks for a burst, and so learns soon how much is lost, and when that has ended.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Final, Literal, NamedTuple, NoReturn

from gossip.roster import Rng
from peer.base.jobs.loops import supervised
from peer.base.tasks import cancel_all
from peer.base.ticks import sleep_until_tick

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
PADDING_BYTES_PER_S: Final = 60
"""For comparison, an idle peer sends about 1,000 bytes a second."""
RECHECK_S: Final = 10.0
"""While requests or probes fail, each host is checked this often."""
FRESH_S: Final = 1.0
"""`check_now` relies on a check for this long."""
OVERDUE_S: Final = 1.0
"""Whoever asks for a strict check waits longer than this, and so sees either its result or a doubt."""
MIN_STRICT_S: Final = 1.5
"""The time for a strict check. A slow link gets twice the duration of a small probe, and a far one also time for queues."""
RESEND_S, SLOW_PASSES = 0.2, 5
"""A strict probe that takes so much longer than a small one may have resent packets. Then so many must pass in a row."""
DOUBT_S: Final = 30.0
"""A failed strict check is reported for this long, or until one passes. Whoever asked has polled by then."""
CHECK_PACKETS, CHECK_BYTES = 8, 64 * 1024
"""Limits for a check of several packets. A single packet would often get through a link that loses most large ones."""
STUCK_S: Final = 15.0
"""For so long after a repair, a connection may still wait to resend what was lost (`rpc.sockets.UNACKED_MS`)."""

Host = tuple[str, str]
"""The zone and address of a member."""
Padded = Literal["nothing", "request", "both", "strict"]
"""Which messages of a probe fill a packet; "both" and "strict" mean request and reply."""


class ProbeResult(NamedTuple):
    answered: bool
    padding: int = 0
    """The bytes that were added to the request; 0 if the connection did not open."""


def padding_bytes(padded: Padded, segment_bytes: int, *, is_far: bool) -> int:
    """`segment_bytes` fill one packet. On a far, congested link more can time out, which must not count as a cut."""
    if padded == "strict" or (padded == "both" and not is_far):
        return max(segment_bytes, min(CHECK_PACKETS * segment_bytes, CHECK_BYTES))
    return 0 if padded == "nothing" else segment_bytes


@dataclass(slots=True)
class _Link:
    boot: int
    host: Host
    turn: float
    turns_to_probe: int = 0
    heard: bool = False
    sent: int = 0
    received: deque[int] = field(default_factory=lambda: deque(maxlen=WINDOW))
    gaps_seen: int = 0  # at its last turn
    wants_burst: bool = False
    probe: asyncio.Task[None] | None = None
    took_s: float = 0.0  # the duration of the last small probe that was answered
    failing_s: float = 0.0
    wants_check: bool = True
    wants_timing: bool = False
    checked_s: float = -math.inf
    stalls: int = 0  # checks in a row that connected, and then timed out
    doubted_until_s: float = -math.inf

    def gaps(self) -> int:
        if not self.received or max(self.received) - min(self.received) < len(set(self.received)):
            return 0  # the usual case, without a loop
        return sum(after - before > 1 for before, after in pairwise(sorted(self.received)))


@dataclass(slots=True)
class _StrictCheck:
    began_s: float
    task: asyncio.Task[None] | None = None
    ended_s: float = math.inf
    has_failed: bool = False  # while it runs: whether the one before has

    def is_doubtful(self, now_s: float) -> bool:
        is_overdue = self.began_s + OVERDUE_S <= now_s < self.ended_s
        return is_overdue or (self.has_failed and now_s < self.ended_s + DOUBT_S)


class Links:
    """`probe(member, deadline_s, padded)` makes one probe. `send(member, number)` sends the member one datagram; with
    None, one that asks for a burst. `queue_s(member)` is what queues may add to a round trip."""

    def __init__(
        self,
        probe: Callable[[str, float, Padded], Awaitable[ProbeResult]],
        send: Callable[[str, int | None], None],
        rng: Rng,
        queue_s: Callable[[str], float],
    ) -> None:
        self._probe = probe
        self._send = send
        self._rng = rng
        self._queue_s = queue_s
        self._links: dict[str, _Link] = {}
        self._probes: set[asyncio.Task[None]] = set()
        self._strict: dict[Host, _StrictCheck] = {}
        self._members: Callable[[], Mapping[str, tuple[int, Host]]] = dict
        self._next_padding_s = -math.inf

    def unreached(self) -> dict[str, float]:
        """By member, for how many seconds all probes have failed. 0 if the link is only in doubt: a check of its host is
        overdue or has failed, or a link to that host was repaired just now."""
        now_s = time.monotonic()
        doubted = {link.host for link in self._links.values() if link.stalls or now_s < link.doubted_until_s}
        doubted |= {host for host, check in self._strict.items() if check.is_doubtful(now_s)}
        return {
            member: round(link.failing_s, 1)
            for member, link in self._links.items()
            if link.failing_s or link.host in doubted
        }

    def narrow(self) -> list[str]:
        """The unreached members with which small packets pass, and full ones do not."""
        return [member for member, link in self._links.items() if link.stalls > 1]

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

    def check_soon(self, member: str) -> None:
        if (link := self._links.get(member)) is not None:
            link.wants_check = True
            self._start_probe(member, link)

    async def check_now(self) -> None:
        """Check the link to each host strictly (MTU-3). Returns when `unreached` has the results."""
        self._update(self._members())
        best_last = sorted(self._links, key=lambda member: -self._links[member].failing_s)
        now_s, awaited = time.monotonic(), []
        for host, member in {self._links[member].host: member for member in best_last}.items():
            link, check = self._links[member], self._strict.get(host)
            if check is None or check.ended_s < now_s - FRESH_S:
                has_failed = bool(link.failing_s or (check and check.is_doubtful(now_s)))
                check = self._strict[host] = _StrictCheck(now_s, has_failed=has_failed)
                work = partial(self._check_strictly, member, link, check)
                check.task = asyncio.create_task(supervised(work, "links"))
            if check.task and not (link.failing_s and check.has_failed):
                awaited.append(check.task)
        if awaited:
            await asyncio.wait(awaited)

    async def _check_strictly(self, member: str, link: _Link, check: _StrictCheck) -> None:
        # After a failure it must pass twice, or whoever asks again and again would get a lucky result.
        has_passed = await self._carries_data(member, link) and (
            not check.has_failed or await self._carries_data(member, link)
        )
        check.has_failed, check.ended_s = not has_passed, time.monotonic()
        if not has_passed:
            link.wants_timing = True  # the link may have become slower
            self.check_soon(member)

    async def _carries_data(self, member: str, link: _Link) -> bool:
        usual_s = max(
            (other.took_s for other in self._links.values() if other.host == link.host), default=0.0
        )
        deadline_s = min(max(MIN_STRICT_S, 2 * usual_s) + self._queue_s(member), self._deadline_s(member))
        for _ in range(SLOW_PASSES):
            began_s = time.monotonic()
            if member not in self._links or not (await self._probe(member, deadline_s, "strict")).answered:
                return False
            if time.monotonic() - began_s < usual_s + RESEND_S:
                break
        return True

    async def watch(
        self, members: Callable[[], Mapping[str, tuple[int, Host]]], failures: Callable[[], int]
    ) -> NoReturn:
        """Measure until cancelled. `members()` has boot and host of the living members to measure. `failures()` grows
        when a request of this peer fails."""
        self._members, failure_count = members, failures()
        try:
            while True:
                await sleep_until_tick(EVERY_S)
                before, failure_count = failure_count, failures()
                if failure_count > before or self._any_fails():
                    for link in self._links.values():
                        link.wants_check |= link.checked_s < time.monotonic() - RECHECK_S
                if member := self._next(members()):
                    link = self._links[member]
                    self._send_turn(member, link)
                    if self._takes_probe(link):
                        self._start_probe(member, link)
        finally:
            self._links, self._members = {}, dict  # so that no further probe starts
            await cancel_all(*self._probes, *(check.task for check in self._strict.values() if check.task))

    def _update(self, members: Mapping[str, tuple[int, Host]]) -> None:
        first = min((link.turn for link in self._links.values()), default=0.0)
        self._links = {
            member: self._links.get(member)
            or _Link(boot, host, first + self._rng.random(), int(PROBE_TURNS * self._rng.random()))
            for member, (boot, host) in members.items()
        }
        for member, (_, host) in members.items():
            if (link := self._links[member]).host != host:  # another zone; the measurements stay valid
                link.host, link.wants_check = host, True
        for host in self._strict.keys() - {host for _, host in members.values()}:
            if task := self._strict.pop(host).task:
                task.cancel()

    def _next(self, members: Mapping[str, tuple[int, Host]]) -> str:
        """Whose turn it is. The order is random, so that the peers of a machine try different links at one time."""
        self._update(members)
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
        is_due = not (link.heard and link.turns_to_probe) or link.wants_check or self._any_fails()
        link.heard, link.turns_to_probe = False, (link.turns_to_probe - 1) % PROBE_TURNS
        return is_due

    def _any_fails(self) -> bool:
        return any(link.failing_s for link in self._links.values())

    def _start_probe(self, member: str, link: _Link) -> None:
        if link.probe is None and len(self._probes) < MAX_PROBES:
            link.probe = asyncio.create_task(
                supervised(partial(self._probe_until_reached, member, link), "links")
            )
            self._probes.add(link.probe)
            link.probe.add_done_callback(self._probes.discard)

    def _deadline_s(self, member: str) -> float:
        return PROBE_S + PROBE_TRIPS * self._queue_s(member)

    async def _probe_until_reached(self, member: str, link: _Link) -> None:
        try:
            while self._links.get(member) is link:
                began_s, deadline_s = time.monotonic(), self._deadline_s(member)
                padded = self._what_to_pad(link)
                answered, padding = await self._probe(member, deadline_s, padded)
                took_s = min(time.monotonic() - began_s, deadline_s)  # more was a pause of this process
                if answered:
                    if padded == "nothing":
                        link.took_s, link.wants_timing = took_s, False
                    self._note_success(link, padded, padding)
                    link.failing_s, link.stalls = 0.0, 0
                    if not (link.wants_check or link.wants_timing):  # asked for during this probe
                        break
                else:
                    # A congested link can lose one probe, which must not count as a cut however long it took.
                    link.failing_s += max(took_s if link.failing_s else min(took_s, PROBE_S), EVERY_S)
                    # A quick failure is a refusal, and no sign of lost packets.
                    link.stalls = link.stalls + 1 if padding and took_s > deadline_s / 2 else 0
                    link.wants_check = True
                    await asyncio.sleep(max(0.0, EVERY_S - took_s))
        finally:
            link.probe, link.failing_s, link.stalls = None, 0.0, 0

    def _what_to_pad(self, link: _Link) -> Padded:
        if link.wants_check:
            return "both"
        is_next = all(link.checked_s <= other.checked_s or other.failing_s for other in self._links.values())
        # At rest one direction is enough, because the member checks the other.
        return "request" if is_next and time.monotonic() >= self._next_padding_s else "nothing"

    def _note_success(self, link: _Link, padded: Padded, padding: int) -> None:
        now_s = time.monotonic()
        if link.failing_s > PROBE_S:
            link.doubted_until_s = now_s + STUCK_S
        if padded == "request":
            pause_s = padding / PADDING_BYTES_PER_S
            # The random part keeps peers that started together from checking together.
            self._next_padding_s = max(self._next_padding_s, now_s - pause_s * self._rng.random()) + pause_s
        for other in self._links.values():
            if other is link or (other.host == link.host and not other.failing_s):
                if padded != "nothing":
                    other.checked_s = now_s
                if padded == "both":
                    other.wants_check = False
