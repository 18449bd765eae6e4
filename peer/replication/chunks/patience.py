"""Tells a holder that is busy, for which a put waits, from one that is slow, which it passes by.

Passing a holder by costs copies, a fallback or a hint, and so adds work. That must not happen because all disks have much.

BUSY-1  A holder is busy while the prompt holders of recent puts took a comparable time, or while it stores bytes at the
    rate of a sound hard disk. One that is believed dead, silent for QUIET_S, or degraded unlike most, is never busy.
BUSY-2  Among the peers of one machine, times and rates are not compared. The backlog gathers at whichever disk flushes, and
    rates fall when CPU is short. No link lies between them that could be slow, and a slow disk reports itself as degraded.
BUSY-3  A far holder is waited for while its bytes move, however slowly: a fallback or a second try would share the same
    line. But only a few acknowledged puts keep their buffers for that, so that the slowest line does not pace the others.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

from peer.replication.chunks.timings import EARLY_S, FADE_S, LOOK_S, MOVING_S, QUIET_S
from peer.replication.chunks.timings import MAX_BUSY_S as MAX_WAIT_S
from peer.replication.env import Env
from peer.replication.selection import LastHeard

COMPARABLE = 4
"""A busy holder takes up to this many times as long as the prompt ones."""
SOUND_BYTES_PER_S = 40e6
MAX_LINGERING = 4


class Load:
    """What the puts of one peer have seen of their holders."""

    def __init__(
        self,
        env: Env,
        heard: LastHeard,
        is_sound: Callable[[str], bool],
        senders: int,
        is_local: Callable[[str], bool] = lambda member: False,
        is_far: Callable[[str], bool] = lambda member: False,
        max_lingering: int = MAX_LINGERING,
    ) -> None:
        """`senders`: how many peers this machine has. They get like shares of the clients, and so of a holder's rate.
        `is_local`: whether BUSY-2 applies to a member."""
        self.env = env
        self._is_local, self._is_far = is_local, is_far
        self._max_lingering = max_lingering
        self._lingering: set[object] = set()
        self._heard, self._is_sound, self._senders = heard, is_sound, senders
        self._peak = 0.0, env.now()  # the time that prompt holders took, and when
        self._rates: dict[str, tuple[float, float]] = {}  # bytes in about the last second, and when

    def prompt_holders_took(self, took_s: float) -> None:
        """Note the time until a chunk's first copy, or its first k fragments, were stored."""
        if took_s > self._faded(*self._peak, FADE_S):
            self._peak = min(took_s, MAX_WAIT_S), self.env.now()

    def stored(self, member: str, size: int) -> None:
        self._rates[member] = self._rate(member) + size, self.env.now()

    def is_busy(self, member: str, since_s: float) -> bool:
        """Whether to go on waiting for an answer that is awaited since this time (BUSY-1)."""
        waited_s = self.env.now() - since_s
        if (
            waited_s >= MAX_WAIT_S
            or not self._is_sound(member)
            or self._heard.silent_s(member, since_s) >= QUIET_S
        ):
            return False
        if self._is_local(member):
            return True
        keeps_pace = self._rate(member) * self._senders >= SOUND_BYTES_PER_S
        return keeps_pace or waited_s < COMPARABLE * self._faded(*self._peak, FADE_S)

    def is_moving(self, member: str, within_s: float = MOVING_S) -> bool:
        """Whether the member is far and sound, and has made progress within this time."""
        return (
            self._is_far(member)
            and self._heard.silent_s(member, -math.inf) < within_s
            and self._is_sound(member)
        )

    def lingers(self, put: object, *, wants_to: bool) -> bool:
        """Whether an acknowledged put may go on waiting for far holders (BUSY-3). Its last call must return False."""
        self._lingering.discard(put)
        if wants_to and len(self._lingering) < self._max_lingering:
            self._lingering.add(put)
        return put in self._lingering

    def _rate(self, member: str) -> float:
        return self._faded(*self._rates[member], 1.0) if member in self._rates else 0.0

    def _faded(self, value: float, at_s: float, fade_s: float) -> float:
        return value * math.exp((at_s - self.env.now()) / fade_s)


class Patience:
    """A timer that calls `pass_by` after `least_s`, or later, once none of the `pending` members is busy or moving."""

    def __init__(
        self, load: Load, least_s: float, pending: Callable[[], Iterable[str]], pass_by: Callable[[], object]
    ) -> None:
        self._load, self._pending, self._pass_by = load, pending, pass_by
        self._since_s, self._silence_s = load.env.now(), least_s - EARLY_S
        self._timer = load.env.call_later(least_s, self._look)

    def _look(self) -> None:
        if self._waits_for_line() or any(
            self._load.is_busy(member, self._since_s) for member in self._pending()
        ):
            self._timer = self._load.env.call_later(LOOK_S, self._look)
        else:
            self._pass_by()

    def _waits_for_line(self) -> bool:
        return any(self._load.is_moving(member, self._silence_s) for member in self._pending())

    def cancel(self) -> None:
        self._timer.cancel()


class Lingering(Patience):
    """The patience of a put that has ended (BUSY-3). It is never cancelled."""

    def _waits_for_line(self) -> bool:
        return self._load.lingers(self, wants_to=super()._waits_for_line())
