"""Polls the other peers for their reports about themselves (the message INFO), and answers their polls.

A poll also measures how far each peer's clock is from this one's. A peer behind a broken network link is asked through
another peer that still reaches it.

The request is `Info(0)`. Other messages have the version of the ring in place of the 0, but a report does not depend on it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from atoll.errors import ProtocolError, Unavailable
from peer.base.reports.report import Report
from peer.health.status import deltas
from peer.health.status.tolerance.reach import cut_from
from peer.network.membership.links import OVERDUE_S
from peer.replication.env import Done, Reply, answer_later
from peer.replication.messages import Answer, Info, InfoOk, Refusal, refusal_in
from peer.replication.quorum import Poll, Send, ask, call
from peer.replication.replica import Replica

REUSE_S = 0.25
DEADLINE_S = 1.0
"""How long a poll waits for an answer. A distant member gets more time (`_send_patiently`)."""
CHECK_S, FAR_CHECK_S = 2 * OVERDUE_S, 3 * OVERDUE_S
"""How long to wait for checks of links: on a LAN, and with far members."""
STOP_CHECK_S, FAR_STOP_CHECK_S = 5.0, 15.0
"""The same before a stop, which a slow but sound link should not hold back."""
MAX_ROUND_TRIP_S = 1.0
"""The clock in an answer that took longer is ignored: its time may be off by half of the round trip."""


class ReportPoller:
    """Keeps the last report of each member.

    `check_links()` checks this peer's links, and returns the "unreached" of its report.
    """

    def __init__(
        self,
        replica: Replica,
        own_report: Callable[[], Report],
        counters: Callable[[], Report],
        is_living: Callable[[str], bool],
        check_links: Callable[[], Awaitable[dict[str, float]]],
    ) -> None:
        self._replica = replica
        self._own_report = own_report
        self._is_living = is_living
        self._check_links = check_links
        self._reports: dict[str, Report] = {}
        # Each member's last report, packed. The member sends the next one as a delta against it.
        self._bases: dict[str, bytes] = {}
        self._encoder = deltas.Encoder()
        self.counters = counters
        """Builds this peer's request counters, which is cheaper than the full report."""
        self.is_watcher = False
        """True while this peer watches the cluster for faults and has no alert to send. Its polls carry this flag, so the
        other peers know that someone is watching and that all is quiet, and can save their own polls (ALERT-7)."""
        self.on_watcher: list[Callable[[str], None]] = []
        """Called with the id of a member whose poll carries that flag."""
        self._last_poll_s = -1e9
        self._running_poll: asyncio.Future[None] | None = None
        self.answered: frozenset[str] = frozenset()
        """The members that answered the last poll, directly or through another one."""
        self.silent: frozenset[str] = frozenset()
        """The members that were asked and did not answer. Dead members are not asked, so they are in neither set."""
        self.is_stopping = False
        self.stopping: frozenset[str] = frozenset()
        """The members that still answered the last `check_and_refresh`, but had begun to stop."""
        self.offsets: dict[str, float] = {}
        """Seconds by which each member's clock is ahead of this peer's, if its last answer had a usable time."""

    @property
    def _send_patiently(self) -> Send:
        return self._replica.preference.patient(self._replica.send)

    def last_report(self, member: str) -> Report:
        """{} if the member never answered. For this peer a new report is built, which raises Unavailable without a ring."""
        return self._own_report() if member == self._replica.me else self._reports.get(member, {})

    def on_info(self, message: Info, reply: Reply[InfoOk]) -> None:
        """Answer with this peer's report, or fetch that of a member that the sender cannot reach."""

        def pass_on(answer: Answer[InfoOk]) -> None:
            if isinstance(answer, Refusal):  # (status, code, member): name the member that was asked about
                status_and_code = answer[:2]
                answer = refusal_in((*status_and_code, message.about))
            reply(InfoOk(answer.report, message.about) if isinstance(answer, InfoOk) else answer)

        async def check(reply: Reply[InfoOk]) -> None:
            reply(InfoOk({"unreached": await self._check_links(), "stopping": self.is_stopping}))

        if message.watcher:
            for listener in self.on_watcher:
                listener(message.watcher)
        if message.check_links:
            answer_later(self._replica.env, check, reply, "check of links")
        elif message.known:  # the sender wants a delta; this is the digest of the report that it has, if any
            reply(InfoOk({}, delta=self._encoder.encode(self._own_report(), message.known)))
        elif not message.about:
            reply(InfoOk(self.counters() if message.counters else self._own_report()))
        elif self._is_living(message.about):
            call(self._send_patiently, message.about, Info(0), DEADLINE_S, pass_on)
        else:
            reply(Unavailable("that member is not alive"))

    async def ask_member(self, member: str) -> Report | None:
        """Ask one member now; None if it refuses or is late. `answered`, `silent` and `offsets` are not updated."""
        if member == self._replica.me:
            return self._own_report()
        try:
            reply = await ask(self._replica.env, self._send_patiently, member, Info(0), 2 * DEADLINE_S)
        except Unavailable:
            return None
        self._reports[member] = reply.report
        return self._reports[member]

    async def refresh(self, force: bool = False) -> None:
        """Poll the other living members, suspects included. Raises Unavailable before this peer has a ring.

        A poll under way is awaited first. Without `force`, its result is reused, and so is that of a recent poll of the
        same members. If no other member is living, nothing changes.
        """
        replica, called_s = self._replica, self._replica.env.now()
        while self._running_poll is not None:
            await asyncio.shield(self._running_poll)
            if not force or self._last_poll_s > called_s:  # callers that waited together share the next poll
                return None
        now = replica.env.now()
        others = [m.id for m in replica.epoch.members if m.id != replica.me and self._is_living(m.id)]
        is_recent = now - self._last_poll_s < REUSE_S and (self.answered | self.silent).issuperset(others)
        if not others or (is_recent and not force):
            return None
        running = self._running_poll = replica.env.future()
        try:
            # `Poll` requires a message, but `_request_delta` ignores it and builds one for each member.
            poll = Poll(replica.env, self._request_delta, Info(0), others, DEADLINE_S)
            await poll.run()
            reports = {member: reply.report for member, reply in poll.oks}
            if silent := set(others) - reports.keys():
                behind_cut_links = cut_from(self._own_report())
                reports |= await self._fetch_through_relays(silent & behind_cut_links, reports)
            self._last_poll_s = now
            self._forget_former_members()
            self._reports |= reports
            self.answered = frozenset(reports)
            self.silent = frozenset(others) - self.answered
        finally:
            self._running_poll = None
            running.set_result(None)
        return None

    async def check_and_refresh(self, *, before_stop: bool = False) -> None:
        """Have all members check their links, which by themselves they do rarely (MTU-2), and then `refresh`. Their
        reports show an unfinished check as a doubt (MTU-3)."""
        replica = self._replica
        others = [m.id for m in replica.epoch.members if m.id != replica.me and self._is_living(m.id)]
        request = Info(0, counters=True, check_links=True)
        # Silent members are asked, too, but not waited for. The others check the links to them in both directions.
        for member in self.silent.intersection(others):
            call(replica.send, member, request, DEADLINE_S, lambda answer: None)
        prompt = [member for member in others if member not in self.silent]
        wait_s = STOP_CHECK_S if before_stop else CHECK_S
        if any(map(replica.preference.is_far, others)):
            wait_s = FAR_STOP_CHECK_S if before_stop else FAR_CHECK_S
        poll = Poll(replica.env, replica.send, request, prompt, wait_s)
        has_passed, *_ = await asyncio.gather(self._own_links_pass(wait_s), *([poll.run()] if prompt else ()))
        stopping = [member for member, reply in poll.oks if reply.report.get("stopping")]
        self.stopping = frozenset([*stopping, replica.me] if self.is_stopping else stopping)
        passed = [
            member
            for member, reply in poll.oks
            if not reply.report.get("unreached") and not self.last_report(member).get("unreached")
        ]
        # A poll that began before the checks ended will do only if it had no doubt, and all have passed.
        await self.refresh(force=not has_passed or len(passed) < len(prompt))

    async def _own_links_pass(self, wait_s: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                return not await self._check_links()
        return False

    async def poll_counters(self) -> dict[str, Report]:
        """Return the request counters of this peer and of the living members that answer, by member id."""
        replica = self._replica
        others = [m.id for m in replica.epoch.members if m.id != replica.me and self._is_living(m.id)]
        poll = Poll(replica.env, self._send_patiently, Info(0, counters=True), others, DEADLINE_S)
        if others:
            await poll.run()
        return {replica.me: self.counters(), **{member: reply.report for member, reply in poll.oks}}

    async def _fetch_through_relays(
        self, unreachable: set[str], reports: dict[str, Report]
    ) -> dict[str, Report]:
        """Fetch the report of each member that this peer cannot reach through a member that can."""
        relays = {
            member: relay
            for relay, report in reports.items()
            if "unreached" in report
            for member in unreachable - report["unreached"].keys()
        }
        if not relays:
            return {}

        def send(member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
            """Ignore `message`, and ask the member's relay about it."""
            self._send_patiently(relays[member], Info(0, about=member), deadline_s, done)

        poll = Poll(self._replica.env, send, Info(0), list(relays), DEADLINE_S)
        await poll.run()
        return {member: reply.report for member, reply in poll.oks if reply.about == member}

    def _forget_former_members(self) -> None:
        """Their reports would pile up, because a peer may come back under a new id."""
        members = {member.id for member in self._replica.epoch.everybody}
        for by_member in (self._reports, self._bases, self.offsets):
            for former in by_member.keys() - members:
                del by_member[former]

    def _request_delta(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Ask a member for the delta of its report, decode that, and update its clock offset before calling `done`."""
        env = self._replica.env
        sent_s, sent_us, base = env.now(), env.own_us(), self._bases.get(member, b"")

        def on_reply(reply: Answer[InfoOk]) -> None:
            self.offsets.pop(member, None)
            if isinstance(reply, InfoOk) and reply.delta:
                try:
                    report, self._bases[member] = deltas.decode(reply.delta, base)
                    reply = InfoOk(report)
                except ProtocolError as error:
                    reply = error
            if isinstance(reply, InfoOk) and "own_us" in reply.report:
                theirs_us = reply.report["own_us"]  # the machine's clock; peers correct "wall_us"
                offset = offset_s(theirs_us, sent_us, env.now() - sent_s)
                if offset is not None:
                    self.offsets[member] = offset
            done(reply)

        watcher = self._replica.me if self.is_watcher else ""
        request = Info(0, known=deltas.digest_of(base), watcher=watcher)
        call(self._send_patiently, member, request, deadline_s, on_reply)


def offset_s(theirs_us: int, sent_us: int, round_trip_s: float) -> float | None:
    """Return the seconds by which another clock is ahead of this peer's; None if the round trip took too long.

    `theirs_us` is the time in the answer, `sent_us` this peer's time when it asked.
    The offset is the other clock's time minus this clock's time halfway between question and answer (Cristian, Probabilistic
    clock synchronization, 1989). It is off by half of the round trip at most.
    """
    if not 0.0 <= round_trip_s <= MAX_ROUND_TRIP_S:
        return None
    return (theirs_us - sent_us) / 1e6 - round_trip_s / 2
