"""Decides when one receiver gets a message, and from which peer. Pure.

Each peer that names the receiver has a `Teller`, and reports its `Stance` to the others. They use no consensus, because
a lost majority must be told, too. Nothing is queued: a message is due while the present faults differ from those of the
last one, so a receiver that was down gets one message, with the state of that time.

ALERT-1  A fault is told once it has lasted `hold_s`.
ALERT-2  Its end is told once it has been absent for a time from `calm_s`, which grows with each end that is told. Other
    messages end no fault. So faults that come and go cause few messages.
ALERT-3  Of peers that reach each other, one sends, and the others learn what it has sent. A message is repeated only if
    its sender dies before another peer has looked, or does not get the receiver's answer.
ALERT-4  After a failure the turn passes to the next peer, and the pause grows with the failures of all.
ALERT-7  A peer that has nothing to tell says so in its polls. Peers whose turn comes after it then do not look, as long as
    they had nothing to tell either, and know of no change of the ring or its members.
ALERT-8  Each look asks all peers, so a peer does not look while `max_lookers` living ones come before it. Unless one of
    them says that it has nothing to tell, it checks every `spare_s` whether they can still send.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from peer.base.backoff import Backoff


class Times(NamedTuple):
    look_s: float = 5.0
    """Between two looks; up to four times as long in a large cluster."""
    hold_s: float = 60.0
    calm_s: Sequence[float] = (60.0, 300.0, 1500.0, 7200.0)
    quiet_s: float = 6 * 3600.0
    """After so long without a message, `calm_s` begins anew."""
    asleep_s: float = 45.0
    """A peer that has not looked for so long was frozen, and knows no more than one that has just started."""
    retry: Backoff = Backoff(15.0, 900.0)
    max_lookers: int = 6
    spare_s: float = 300.0
    remind_s: float = 7 * 86_400.0


TIMES: Final = Times()
_REMINDER: Final = ""
"""A reminder waits like a fault of this name, so that peers which stand by look, and learn of it (ALERT-7)."""


class Told(NamedTuple):
    """What the last message said. Of two records the greater is the later."""

    stamp_us: int = 0
    """When it was sent, but above the stamp before it, whatever the clock says."""
    faults: tuple[str, ...] = ()
    ends: int = 0
    """How many messages have ended a fault since the last quiet time."""


class Stance(NamedTuple):
    """What the others need to know of a peer."""

    told: Told = Told()
    sending: bool = False
    seasoned: bool = False
    """Whether it has looked for `hold_s`. A peer that keeps restarting never has, and so holds up no other."""
    failures: int = 0


class News(NamedTuple):
    """A message to send, and the record that follows if it arrives. In a reminder nothing has begun or is over."""

    begun: list[str]
    over: list[str]
    told: Told


class Teller:
    """After `look` has returned news, call `sent` or `failed` once."""

    def __init__(self, me: str, told: Told, now_s: float, times: Times = TIMES) -> None:
        self.stance = Stance(told)
        self._me, self._times = me, times
        self._awake_s = self._looked_s = self._told_s = now_s
        self._differs_s: dict[str, float] = {}  # fault -> since when it differs from the record
        self._failures, self._failed_s = 0, -math.inf
        self._was_first = False

    def learn(self, told: Told, now_s: float) -> None:
        """Take over another peer's record if it is later."""
        if told > self.stance.told:
            self.stance = self.stance._replace(told=told, failures=0)
            self._told_s, self._differs_s = now_s, {}

    def look(
        self,
        faults: Collection[str],
        others: Mapping[str, Stance],
        now_s: float,
        wall_us: int,
        *,
        remind: bool = False,
    ) -> News | None:
        """`others`: the living peers that name this receiver, just asked. `learn` their records first. With `remind`,
        a message is due even if nothing has changed."""
        if now_s - self._looked_s > self._times.asleep_s:
            self._awake_s, self._differs_s = now_s, {}
        self._looked_s = now_s
        self.stance = self.stance._replace(seasoned=now_s - self._awake_s >= self._times.hold_s)
        differing = set(faults).symmetric_difference(self.stance.told.faults)
        if remind:
            differing.add(_REMINDER)
        self._differs_s = {fault: self._differs_s.get(fault, now_s) for fault in differing}
        if not differing:  # nothing is left to send
            self.stance = self.stance._replace(failures=0)
        if not self._has_turn(others, now_s) or (news := self._due(set(faults), now_s, wall_us)) is None:
            return None
        self.stance = self.stance._replace(sending=True)
        return news

    def is_stale(self, now_s: float, wall_us: int) -> bool:
        """Whether the last message is `remind_s` old. The wall clock spans restarts; the other one a wrong stamp."""
        return max(now_s - self._told_s, (wall_us - self.stance.told.stamp_us) / 1e6) >= self._times.remind_s

    @property
    def is_quiet(self) -> bool:
        """Whether it could send, but the last message still holds."""
        stance = self.stance
        return stance.seasoned and not (self._differs_s or stance.sending or stance.failures)

    def stand_by(self, now_s: float) -> None:
        """In place of a look, while another peer has nothing to tell (ALERT-7)."""
        self._looked_s = now_s

    def step_aside(self) -> None:
        """In place of a look, while enough others look (ALERT-8). This peer then holds up no other."""
        self.stance, self._looked_s = self.stance._replace(seasoned=False), -math.inf

    def sent(self, news: News, now_s: float) -> None:
        self.stance = self.stance._replace(sending=False)
        self.learn(news.told, now_s)

    def failed(self) -> None:
        self.stance = self.stance._replace(sending=False, failures=self.stance.failures + 1)

    def _has_turn(self, others: Mapping[str, Stance], now_s: float) -> bool:
        """A peer must be first at two looks in a row. In between, one that was first before it has either seen that, or
        shows that it is sending (ALERT-3)."""
        stances = {**others, self._me: self.stance}
        failures = sum(one.failures for one in stances.values())
        if failures > self._failures:
            self._failed_s = now_s
        self._failures = failures
        first = min((not one.seasoned, one.failures, name) for name, one in stances.items())[2] == self._me
        was_first, self._was_first = self._was_first, first and self.stance.seasoned
        rested = not failures or now_s - self._failed_s >= self._times.retry.pause_s(failures - 1)
        return was_first and self._was_first and rested and not any(one.sending for one in stances.values())

    def _due(self, faults: set[str], now_s: float, wall_us: int) -> News | None:
        """A message has all faults that have begun, however young, so one event is one message."""
        last, times = self.stance.told, self._times
        begun, over = sorted(faults.difference(last.faults)), sorted(set(last.faults) - faults)
        ends = last.ends if now_s - self._told_s < times.quiet_s else 0
        calm_s = times.calm_s[min(ends, len(times.calm_s) - 1)]
        stamp_us = max(wall_us, last.stamp_us + 1)
        if any(now_s - self._differs_s[fault] >= calm_s for fault in over):
            return News(begun, over, Told(stamp_us, tuple(sorted(faults)), ends + 1))
        if any(now_s - self._differs_s[fault] >= times.hold_s for fault in begun):
            return News(begun, [], Told(stamp_us, tuple(sorted({*faults, *last.faults})), ends))
        if now_s - self._differs_s.get(_REMINDER, math.inf) >= times.hold_s:
            return News([], [], Told(stamp_us, last.faults, ends))
        return None
