"""Asks the other peers for their state and for the time by their clocks (message INFO, `about`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from peer.errors import ProtocolError, Unavailable
from peer.replication.env import Done, Reply
from peer.replication.messages import Answer, Info, InfoOk, Refusal, refusal_in
from peer.replication.quorum import Poll, Send, ask, call
from peer.replication.replica import Replica
from peer.reports.report import Report
from peer.status import deltas
from peer.status.tolerance.reach import cut_from

EVERY_S = 0.25
DEADLINE_S = 1.0
"""A far member has longer (`Preference.patient`)."""
ROUND_TRIP_S = 1.0
"""The clock in an answer that took longer is ignored: its time may be off by half of the round trip."""


class ReportPoller:
    """Keeps the last answer of each member.

    `own()` returns what this peer reports about itself. `lives(member)` returns whether gossip believes a member alive
    or only suspects it. `answered` has the members that answered the last poll, if only through another one, and
    `silent` those that it asked in vain.
    A member that was not living when that poll began is in neither. `offsets` has the seconds by which a member's clock
    is ahead of this peer's, for members whose last answer had the time.
    """

    def __init__(self, replica: Replica, own: Callable[[], Report], lives: Callable[[str], bool]) -> None:
        self._replica = replica
        self._own = own
        self._lives = lives
        self._told: dict[str, Report] = {}
        self._bases: dict[str, bytes] = {}  # by member: its last report, packed
        self._encoder = deltas.Encoder()
        self.counters = own
        """Returns the part of `own` that counts requests."""
        self.is_watcher = False
        """Whether polls say that this peer's alerts have nothing to tell (ALERT-7)."""
        self.on_watcher: Callable[[str], None] = lambda member: None
        """Is called with a member whose poll says so."""
        self._asked_s = -1e9
        self._asking: asyncio.Future[None] | None = None
        self.answered: frozenset[str] = frozenset()
        self.silent: frozenset[str] = frozenset()
        self.offsets: dict[str, float] = {}

    @property
    def _ask(self) -> Send:
        return self._replica.preference.patient(self._replica.send)

    def last_report(self, member: str) -> Report:
        """The last answer of a member; {} if it never answered. For this peer itself, a new report; that raises
        Unavailable before it has a ring."""
        return self._own() if member == self._replica.me else self._told.get(member, {})

    def on_info(self, message: Info, reply: Reply[InfoOk]) -> None:
        """Answer with this peer's report, or fetch that of a member that the sender cannot reach."""

        def pass_on(answer: Answer[InfoOk]) -> None:
            if isinstance(answer, Refusal):  # it names the member, too
                answer = refusal_in((*answer[:2], message.about))
            reply(InfoOk(answer.report, message.about) if isinstance(answer, InfoOk) else answer)

        if message.watcher:
            self.on_watcher(message.watcher)
        if message.known:
            reply(InfoOk({}, delta=self._encoder.encode(self._own(), message.known)))
        elif not message.about:
            reply(InfoOk(self.counters() if message.counters else self._own()))
        elif self._lives(message.about):
            call(self._ask, message.about, Info(0), DEADLINE_S, pass_on)
        else:
            reply(Unavailable("that member is not alive"))

    async def asked(self, member: str) -> Report | None:
        """Ask this member now, and keep and return its answer; None if it refuses, or does not answer within twice
        DEADLINE_S. `answered`, `silent` and `offsets` are not updated."""
        if member == self._replica.me:
            return self._own()
        try:
            reply = await ask(self._replica.env, self._ask, member, Info(0), 2 * DEADLINE_S)
        except Unavailable:
            return None
        self._told[member] = reply.report
        return self._told[member]

    async def refresh(self, force: bool = False) -> None:
        """Poll the other living members, suspects included, and keep their answers. Each has DEADLINE_S to answer. One
        that does not is put into `silent`, so that its old answer is not taken for its present state. Raises
        Unavailable before this peer has a ring.

        A poll under way is awaited first. Unless `force`, that poll is enough, and so is one that asked all these
        members within the last EVERY_S seconds. If no other member is living, nothing changes.
        """
        replica = self._replica
        while self._asking is not None:
            await asyncio.shield(self._asking)
            if not force:
                return None
        now = replica.env.now()
        others = [m.id for m in replica.epoch.members if m.id != replica.me and self._lives(m.id)]
        recent = now - self._asked_s < EVERY_S and (self.answered | self.silent).issuperset(others)
        if not others or (recent and not force):
            return None
        asking = self._asking = replica.env.future()
        try:
            one = Poll(replica.env, self._send, Info(0), others, DEADLINE_S)
            await one.run()
            reports = {member: reply.report for member, reply in one.oks}
            if silent := set(others) - reports.keys():
                reports |= await self._relayed(silent & cut_from(self._own()), reports)
            self._asked_s = now
            self._forget()
            self._told |= reports
            self.answered = frozenset(reports)
            self.silent = frozenset(others) - self.answered
        finally:
            self._asking = None
            asking.set_result(None)
        return None

    async def counted(self) -> dict[str, Report]:
        """The counters of requests of this peer, and of the other living members that answer."""
        replica = self._replica
        others = [m.id for m in replica.epoch.members if m.id != replica.me and self._lives(m.id)]
        poll = Poll(replica.env, self._ask, Info(0, counters=True), others, DEADLINE_S)
        if others:
            await poll.run()
        return {replica.me: self.counters(), **{member: reply.report for member, reply in poll.oks}}

    async def _relayed(self, cut: set[str], reports: dict[str, Report]) -> dict[str, Report]:
        """The reports of members behind cut links, each fetched by a member that reaches it."""
        relays = {
            member: relay
            for relay, report in reports.items()
            if "unreached" in report
            for member in cut - report["unreached"].keys()
        }
        if not relays:
            return {}

        def send(member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
            self._ask(relays[member], Info(0, member), deadline_s, done)

        poll = Poll(self._replica.env, send, Info(0), list(relays), DEADLINE_S)
        await poll.run()
        return {member: reply.report for member, reply in poll.oks if reply.about == member}

    def _forget(self) -> None:
        """Drop the answers of former members. They would add up, because a peer may come back under a new id."""
        members = {member.id for member in self._replica.epoch.everybody}
        for known in (self._told, self._bases, self.offsets):
            for gone in known.keys() - members:
                del known[gone]

    def _send(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Ask a member for what has changed in its report. Before `done` is called, the member's entry in `offsets` is
        set from the answer, or removed if the answer has no usable time."""
        env = self._replica.env
        sent_s, sent_us, base = env.now(), env.own_us(), self._bases.get(member, b"")

        def got(reply: Answer[InfoOk]) -> None:
            """Set or remove the member's entry in `offsets`, then pass the reply or error to `done`."""
            self.offsets.pop(member, None)
            if isinstance(reply, InfoOk) and reply.delta:
                try:
                    report, self._bases[member] = deltas.decode(reply.delta, base)
                    reply = InfoOk(report)
                except ProtocolError as error:
                    reply = error
            if isinstance(reply, InfoOk) and "wall_us" in reply.report:
                # An older version corrects nothing.
                theirs_us = reply.report.get("own_us", reply.report["wall_us"])
                offset = offset_s(theirs_us, sent_us, env.now() - sent_s)
                if offset is not None:
                    self.offsets[member] = offset
            done(reply)

        watcher = self._replica.me if self.is_watcher else ""
        call(self._ask, member, Info(0, known=deltas.digest_of(base), watcher=watcher), deadline_s, got)


def offset_s(theirs_us: int, sent_us: int, round_trip_s: float) -> float | None:
    """The seconds by which another clock is ahead of this peer's; None if the round trip took longer than ROUND_TRIP_S.
    `theirs_us` is the time in the answer, `sent_us` this peer's time when it asked.

    The offset is the other clock's time minus this clock's time halfway between question and answer (Cristian, Probabilistic
    clock synchronization, 1989). It is off by half of the round trip at most.
    """
    if not 0.0 <= round_trip_s <= ROUND_TRIP_S:
        return None
    return (theirs_us - sent_us) / 1e6 - round_trip_s / 2
