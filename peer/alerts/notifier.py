"""Decides when one receiver gets a message, and from which peer. Pure.

Each peer that names the receiver has a `Notifier`, and reports its `NotifierState` to the others.
They use no consensus, because
a lost majority must be told, too. Nothing is queued: a message is due while the present faults differ from those of the
last one, so a receiver that was down gets one message, with the state of that time.

ALERT-1  A fault is told once it has lasted `alert_after_s`.
ALERT-2  Its end is told once it has been absent for a time from `resolve_after_s`, which grows with each end that is told.
    Other messages end no fault. So faults that come and go cause few messages.
ALERT-3  Of peers that reach each other, one sends, and the others learn what it has sent. A message is repeated only if
    its sender dies before another peer has looked, or does not get the receiver's answer.
ALERT-4  After a failure the turn passes to the next peer, and the pause grows with the failures of all.
ALERT-7  A peer that has nothing to tell says so in its polls. Peers whose turn comes after it then do not look, as long as
    they had nothing to tell either, and know of no change of the ring or its members.
ALERT-8  Each look asks all peers, so a peer does not look while `max_pollers` living ones come before it. Unless one of
    them says that it has nothing to tell, it checks every `spare_poll_interval_s` whether they can still send.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from peer.base.backoff import Backoff


class AlertTimes(NamedTuple):
    poll_interval_s: float = 5.0
    """Between two looks; up to four times as long in a large cluster."""
    alert_after_s: float = 60.0
    resolve_after_s: Sequence[float] = (60.0, 300.0, 1500.0, 7200.0)
    flap_reset_s: float = 6 * 3600.0
    """After so long without a message, `resolve_after_s` begins anew."""
    max_poll_gap_s: float = 45.0
    """A peer that has not looked for so long was frozen, and knows no more than one that has just started."""
    retry: Backoff = Backoff(15.0, 900.0)
    max_pollers: int = 6
    spare_poll_interval_s: float = 300.0
    remind_after_s: float = 7 * 86_400.0


TIMES: Final = AlertTimes()
_REMINDER: Final = ""
"""A reminder waits like a fault of this name, so that peers which stand by look, and learn of it (ALERT-7)."""


class SentRecord(NamedTuple):
    """What the last message said. Of two records the greater is the later."""

    stamp_us: int = 0
    """When it was sent, but above the stamp before it, whatever the clock says."""
    faults: tuple[str, ...] = ()
    ends: int = 0
    """How many messages have ended a fault since the last quiet time."""


class NotifierState(NamedTuple):
    """What the others need to know of a peer."""

    last_sent: SentRecord = SentRecord()
    is_sending: bool = False
    is_warmed_up: bool = False
    """Whether it has looked for `alert_after_s`. A peer that keeps restarting never has, and so holds up no other."""
    failures: int = 0


class Notification(NamedTuple):
    """A message to send, and the record that follows if it arrives. In a reminder nothing has begun or is over."""

    begun: list[str]
    resolved: list[str]
    record: SentRecord


class Notifier:
    """After `look` has returned news, call `sent` or `failed` once."""

    def __init__(self, me: str, told: SentRecord, now_s: float, times: AlertTimes = TIMES) -> None:
        self.state = NotifierState(told)
        self._me, self._times = me, times
        self._awake_s = self._looked_s = self._told_s = now_s
        self._differs_s: dict[str, float] = {}  # fault -> since when it differs from the record
        self._failures, self._failed_s = 0, -math.inf
        self._was_first = False

    def adopt(self, told: SentRecord, now_s: float) -> None:
        """Take over another peer's record if it is later."""
        if told > self.state.last_sent:
            self.state = self.state._replace(last_sent=told, failures=0)
            self._told_s, self._differs_s = now_s, {}

    def evaluate(
        self,
        faults: Collection[str],
        others: Mapping[str, NotifierState],
        now_s: float,
        wall_us: int,
        *,
        remind: bool = False,
    ) -> Notification | None:
        """`others`: the living peers that name this receiver, just asked. `learn` their records first. With `remind`,
        a message is due even if nothing has changed."""
        if now_s - self._looked_s > self._times.max_poll_gap_s:
            self._awake_s, self._differs_s = now_s, {}
        self._looked_s = now_s
        self.state = self.state._replace(is_warmed_up=now_s - self._awake_s >= self._times.alert_after_s)
        differing = set(faults).symmetric_difference(self.state.last_sent.faults)
        if remind:
            differing.add(_REMINDER)
        self._differs_s = {fault: self._differs_s.get(fault, now_s) for fault in differing}
        if not differing:  # nothing is left to send
            self.state = self.state._replace(failures=0)
        if not self._has_turn(others, now_s) or (news := self._due(set(faults), now_s, wall_us)) is None:
            return None
        self.state = self.state._replace(is_sending=True)
        return news

    def is_reminder_due(self, now_s: float, wall_us: int) -> bool:
        """Whether the last message is `remind_after_s` old. The wall clock spans restarts; the other one a wrong stamp."""
        return (
            max(now_s - self._told_s, (wall_us - self.state.last_sent.stamp_us) / 1e6)
            >= self._times.remind_after_s
        )

    @property
    def is_idle(self) -> bool:
        """Whether it could send, but the last message still holds."""
        stance = self.state
        return stance.is_warmed_up and not (self._differs_s or stance.is_sending or stance.failures)

    def stand_by(self, now_s: float) -> None:
        """In place of a look, while another peer has nothing to tell (ALERT-7)."""
        self._looked_s = now_s

    def step_aside(self) -> None:
        """In place of a look, while enough others look (ALERT-8). This peer then holds up no other."""
        self.state, self._looked_s = self.state._replace(is_warmed_up=False), -math.inf

    def on_sent(self, news: Notification, now_s: float) -> None:
        self.state = self.state._replace(is_sending=False)
        self.adopt(news.record, now_s)

    def on_failed(self) -> None:
        self.state = self.state._replace(is_sending=False, failures=self.state.failures + 1)

    def _has_turn(self, others: Mapping[str, NotifierState], now_s: float) -> bool:
        """A peer must be first at two looks in a row. In between, one that was first before it has either seen that, or
        shows that it is sending (ALERT-3)."""
        stances = {**others, self._me: self.state}
        failures = sum(one.failures for one in stances.values())
        if failures > self._failures:
            self._failed_s = now_s
        self._failures = failures
        first = (
            min((not one.is_warmed_up, one.failures, name) for name, one in stances.items())[2] == self._me
        )
        was_first, self._was_first = self._was_first, first and self.state.is_warmed_up
        rested = not failures or now_s - self._failed_s >= self._times.retry.pause_s(failures - 1)
        return (
            was_first and self._was_first and rested and not any(one.is_sending for one in stances.values())
        )

    def _due(self, faults: set[str], now_s: float, wall_us: int) -> Notification | None:
        """A message has all faults that have begun, however young, so one event is one message."""
        last, times = self.state.last_sent, self._times
        begun, over = sorted(faults.difference(last.faults)), sorted(set(last.faults) - faults)
        ends = last.ends if now_s - self._told_s < times.flap_reset_s else 0
        resolve_after_s = times.resolve_after_s[min(ends, len(times.resolve_after_s) - 1)]
        stamp_us = max(wall_us, last.stamp_us + 1)
        if any(now_s - self._differs_s[fault] >= resolve_after_s for fault in over):
            return Notification(begun, over, SentRecord(stamp_us, tuple(sorted(faults)), ends + 1))
        if any(now_s - self._differs_s[fault] >= times.alert_after_s for fault in begun):
            return Notification(begun, [], SentRecord(stamp_us, tuple(sorted({*faults, *last.faults})), ends))
        if now_s - self._differs_s.get(_REMINDER, math.inf) >= times.alert_after_s:
            return Notification([], [], SentRecord(stamp_us, last.faults, ends))
        return None
