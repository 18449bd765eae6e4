"""Reads the clocks of other peers for `clocks`, and keeps the trusted time over restarts.

A reading is taken as of the arrival of its answer, so a slow answer only makes a clock seem early.

CLOCK-4  A starting peer knows the time once it may vote, and another machine has answered. If none does, it goes on
    without after PATIENCE_S, but never with a new disk, which has nothing to hold its clock against.
CLOCK-5  The trusted time is written at a start, at a stop, at a setback, and while the disk writes anyway (WORK-5). After
    a crash it is as old as the last write, so a machine that was idle for more than a week then doubts its clock.
"""

import asyncio
import logging
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError, Unavailable
from peer.base.jobs.clocks import AGREE_S, Trusted
from peer.base.jobs.setbacks import STEP_S, Kept
from peer.replication import messages, meta
from peer.replication.env import Done, Reply, RowStore, Signal
from peer.replication.messages import Answer, ClockOk
from peer.replication.quorum import Poll, call
from peer.replication.replica import Replica

log = logging.getLogger(__name__)

EVERY_S: Final = 10.0
STARTING_EVERY_S: Final = 0.5
ASK_S: Final = 1.0
LATE_S: Final = 3.0
"""A later answer, as after a pause of this process, is no reading. Full queues take less, and AGREE_S is more."""
PATIENCE_S: Final = 60.0
FORGET_S: Final = 3600.0
"""A reading counts for so long, so that the restart of a machine leaves no other alone."""
KEEP_EVERY_S: Final = 600.0
ASKED_MOST: Final = 16
ASKED_AT_REST: Final = 3
_KEY = b"clock"


class _Reading(NamedTuple):
    offset: float
    at_s: float
    is_set_back: bool


class Timekeeper:
    """From its construction on, the peer's cautious time is 0 until `run` has compared the clocks."""

    def __init__(self, replica: Replica, rows: RowStore, boot_id: str = "") -> None:
        self._replica = replica
        self._env = replica.env
        self._clocks = replica.env.clocks
        self._rows = rows
        self._notes = meta.Notes(self._env, rows)
        self._boot_id = boot_id
        stored = self._notes.load(_KEY, ())
        last_boot_id, setbacks = stored[3:5] or (boot_id, ())
        trusted = Trusted(*stored[:3]) if stored else None
        self._clocks.begin(trusted, Kept(*setbacks[:4]), rebooted=last_boot_id != boot_id)
        self._clocks.on_held_back.append(self._read_anew)
        self._reading = asyncio.Lock()
        self._rounds = 0  # of `_read_anew`
        self._own = self._clocks.offset(self._env.own_us())  # at the last comparison
        self._readings: dict[str, _Reading] = {}  # by member, the newest last
        self._wake = Signal(self._env)
        self._kept_s, self._sequence = -KEEP_EVERY_S + self._env.now(), -1
        self._has_news = False  # a clock is new or has moved
        self._said = ""
        replica.serve(messages.Clock, self._on_clock, votes=False)

    def _on_clock(self, message: messages.Clock, reply: Reply[ClockOk]) -> None:
        trusted = self._clocks.trusted()
        own_us, setbacks = self._env.own_us(), self._clocks.setbacks
        is_set_back = bool(setbacks.behind_s(self._clocks.offset(own_us)))
        reply(ClockOk(own_us, trusted and trusted.time_us, is_set_back, setbacks.misdated))
        if message.starting:  # it is a vote that was missing, or has changed
            self._has_news = True
            self._wake.set()

    async def run(self) -> None:
        """Compare the clocks until cancelled. Call it once the peer may vote."""
        patient_until_s = self._env.now() + PATIENCE_S
        while True:
            complete = await self._compare_enough()
            if not self._clocks.known:
                self._clocks.known = self._knows(complete, self._env.now() >= patient_until_s)
            if self._clocks.known:
                self._say()
                await self._keep_if_busy()
            pause_s = self._env.until_tick_s(EVERY_S) if self._clocks.known else STARTING_EVERY_S
            timer = self._env.call_later(pause_s, self._wake.set)
            await self._wake.wait()
            timer.cancel()

    async def _compare_enough(self) -> bool:
        """While no clock moves, a few readings confirm the others. Returns as `compare`."""
        if self._clocks.known and not self._has_news:
            complete = await self.compare(ASKED_AT_REST)
            if complete and not self._has_news:
                return True
        self._has_news = False
        return await self.compare()

    async def compare(self, most: int = ASKED_MOST) -> bool:
        """Ask up to `most` other peers for their clocks. Return whether all of them have answered."""
        zones = {member.id: member.zone for member in self._replica.epoch.everybody}
        own = zones.pop(self._replica.me, None)
        message = messages.Clock(0, self._note_step() or not (self._readings or self._clocks.known))
        asked = self._chosen(zones)[: ASKED_MOST if message.starting else most]
        siblings_asked = {member for member in asked if zones[member] == own}
        send = self._replica.preference.patient(partial(self._send, siblings_asked))
        complete = not asked or await Poll(self._env, send, message, asked, ASK_S).run()
        self._readings = {
            member: one
            for member, one in self._readings.items()
            if member in zones and self._env.now() - one.at_s < FORGET_S
        }
        others = {zones[member]: one.offset for member, one in self._readings.items()}
        others.pop(own or "", None)
        siblings = [one.offset for member, one in self._readings.items() if zones[member] == own]
        self._clocks.compared(list(others.values()), siblings, lone=set(zones.values()) <= {own})
        if not any(one.is_set_back for member, one in self._readings.items() if zones[member] != own):
            self._clocks.none_is_set_back()
        return complete

    def _note_step(self) -> bool:
        """Whether the own clock has been set since the last call."""
        before, self._own = self._own, self._clocks.offset(self._env.own_us())
        if self._own - before > STEP_S and not self._clocks.corrects:
            log.warning(
                "this machine's clock has jumped %.1f h ahead; if it was behind, and not asleep, objects stored"
                " meanwhile may look older than they are (docs/troubleshoot.md, A wrong clock)",
                (self._own - before) / 3600,
            )
        return abs(self._own - before) > AGREE_S

    async def _read_anew(self) -> None:
        """CLOCK-8. Requests that wait together share a comparison."""
        rounds, began_s = self._rounds, self._env.now()
        async with self._reading:
            if self._rounds == rounds:
                self._rounds += 1
                await self.compare()
        time = self._clocks.offset(self._clocks.time_us())
        fresh = [one.offset for one in self._readings.values() if one.at_s >= began_s]
        if self._clocks.is_held_back and all(abs(offset - time) > AGREE_S for offset in fresh):
            raise Unavailable(
                "this machine's clock is ahead of the others, and they do not tell the time now; try again"
            )

    def _chosen(self, zones: dict[str, str]) -> list[str]:
        """Living members, taken from the machines in turn."""
        turns: Counter[str] = Counter()
        order: list[tuple[int, int, str]] = []
        for member in sorted(filter(self._replica.may_be_alive, zones), key=lambda _: self._env.rng.random()):
            turns[zones[member]] += 1
            order.append((turns[zones[member]], len(order), member))
        return [member for _, _, member in sorted(order)]

    def _send(
        self, siblings: set[str], member: str, message: tuple[object, ...], deadline_s: float, done: Done
    ) -> None:
        sent_s = self._env.now()

        def got(reply: Answer[ClockOk]) -> None:
            if isinstance(reply, ClockOk) and self._env.now() - sent_s <= LATE_S:
                self._note(member, reply, is_sibling=member in siblings)
            return done(reply)

        call(self._replica.send, member, messages.Clock.of(message), deadline_s, got)

    def _note(self, member: str, reply: ClockOk, *, is_sibling: bool) -> None:
        self._clocks.setbacks.learn(reply.misdated)
        before = self._readings.pop(member, None)
        now = _Reading(self._clocks.offset(reply.own_us), self._env.now(), reply.is_set_back)
        self._readings[member] = now
        if before is None or before.is_set_back or abs(now.offset - before.offset) > LATE_S:
            self._has_news = True
        if is_sibling and reply.trusted_us is not None:
            self._clocks.vouched(reply.trusted_us)

    def _knows(self, complete: bool, overdue: bool) -> bool:
        """CLOCK-4."""
        everybody = self._replica.epoch.everybody
        own = {member.zone for member in everybody if member.id == self._replica.me}
        others = [member.id for member in everybody if member.zone not in own]
        if any(member in self._readings for member in others):
            return True
        is_new = self._clocks.trusted() is None
        return (overdue and not is_new) if others else (complete or overdue or not is_new)

    def _say(self) -> None:
        """Log when the own clock begins or ends to be distrusted."""
        said = ""
        if self._clocks.corrects:
            said = "this machine's clock is wrong; the time of most other machines is used instead"
        elif self._clocks.setback():
            said = "this machine's clock is behind a time that it has shown before; new objects get the later date"
        elif self._env.own_us() - self._clocks.cautious_us() > AGREE_S * 1e6:
            said = (
                "this machine's clock may be ahead; lifecycle rules, locks and pruning go by an earlier time"
            )
        elif self._clocks.setbacks.overshoots(self._clocks.time_us()):
            said = (
                "a clock was once far ahead, so lifecycle rules are late by as much for the objects that were stored"
                " between the last reboot before that and the leap; delete those by hand when they are due"
            )
        if said != self._said:
            log.warning("%s", said or "this machine's clock is trusted again")
            self._said = said

    async def _keep_if_busy(self) -> None:
        """CLOCK-5."""
        is_due = self._rows.sequence != self._sequence and self._env.now() >= self._kept_s + KEEP_EVERY_S
        if is_due or self._clocks.setbacks.changed:
            await self._keep()
        self._sequence = self._rows.sequence

    async def stop(self) -> None:
        has_news = self._clocks.leap() or self._clocks.setback() or self._clocks.setbacks.changed
        if has_news or self._env.now() >= self._kept_s + KEEP_EVERY_S:
            await self._keep()

    async def _keep(self) -> None:
        """A disk that takes no writes keeps an earlier time, which is only more cautious."""
        self._kept_s = self._env.now()
        if self._clocks.known and (trusted := self._clocks.trusted()) is not None:
            self._clocks.setbacks.changed = False
            with suppress(AtollError):
                await self._notes.keep(_KEY, (*trusted, self._boot_id, self._clocks.setbacks.kept()))
