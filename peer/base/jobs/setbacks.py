"""Keeps a clock that is behind from ageing what is stored meanwhile. Clocks are offsets, as in `clocks`.

CLOCK-6  The time cannot be earlier than the **floor**: the time that the last process trusted, plus what this one has run.
    While it is, new versions are dated by the floor. The floor may itself stem from a clock that was ahead, so it is given
    up after DOUBT_S of running, or if most machines agree on a time that no other one finds behind. Signatures and
    credentials never go by it.
CLOCK-7  The floor lacks the time for which the machine was off. So does a clock without a battery that goes on from where
    it stopped. So the dates given during a setback, or since a reboot, are **suspect**. The next step forward shows by how
    much they were wrong, and lifecycle rules count from the corrected date. That can only delay a rule.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

DOUBT_S: Final = 86_400.0
STEP_S: Final = 900
"""Smaller errors are ignored. It exceeds the time by which a stored date can be ahead of the stored state (CLOCK-5)."""
MAX_SPANS: Final = 128


class Misdated(NamedTuple):
    """The dates from `first_s` to `last_s` were `by_s` too early. All are rounded to STEP_S, so that peers agree."""

    first_s: int
    last_s: int
    by_s: int


class Setback(NamedTuple):
    """The time is `by_s` behind the floor, which is given up after `left_s` more of running."""

    by_s: float
    left_s: float


class Kept(NamedTuple):
    """What a peer keeps over a restart. Dates are in seconds since 1970."""

    floor_s: float | None = None
    """None without a setback."""
    behind_for_s: float = 0.0
    suspects: Sequence[tuple[float, float]] = ()
    """The first and the last date of each."""
    misdated: Sequence[Sequence[int]] = ()


class _Suspect(NamedTuple):
    first_s: float
    offset: float


class Setbacks:
    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._floor: float | None = None
        self._behind_since_s: float | None = None
        self._suspects: list[_Suspect] = []
        self._rebooted = False
        self._since_boot: _Suspect | None = None  # not kept: the time between two processes is no step
        self._followed_s = now()
        self.misdated: list[Misdated] = []
        self.changed = False
        """Whether `kept` has news that should be stored now."""

    def begin(self, trusted: float, kept: Kept, *, rebooted: bool) -> None:
        now_s = self._followed_s = self._now()
        self._floor, self._rebooted = trusted, rebooted
        if kept.floor_s is not None:
            self._floor, self._behind_since_s = kept.floor_s - now_s, now_s - kept.behind_for_s
        self._suspects = [_Suspect(first_s, last_s - now_s) for first_s, last_s in kept.suspects]
        self.learn(kept.misdated)

    def kept(self) -> Kept:
        now_s = self._now()
        suspects = [(first_s, now_s + offset) for first_s, offset in self._suspects]
        if self._floor is None or self._behind_since_s is None:
            return Kept(None, 0.0, suspects, self.misdated)
        return Kept(now_s + self._floor, now_s - self._behind_since_s, suspects, self.misdated)

    def behind_s(self, offset: float) -> float:
        """How far this clock is behind the floor; 0 if it is not."""
        by_s = 0.0 if self._floor is None else self._floor - offset
        return by_s if by_s > STEP_S else 0.0

    def setback(self, offset: float) -> Setback | None:
        if self._behind_since_s is None or not (by_s := self.behind_s(offset)):
            return None
        return Setback(by_s, self._behind_since_s + DOUBT_S - self._now())

    def overrule(self, agreed: float) -> None:
        if self.behind_s(agreed):
            self._floor = agreed

    def follow(self, trusted: float) -> None:
        """Take the clock that the peer trusts now."""
        if self._floor is None:
            self._floor = trusted
        if self._rebooted:
            self._rebooted, self._since_boot = False, _Suspect(self._followed_s + trusted, trusted)
        if self._since_boot is not None and self._correct(self._since_boot, trusted):
            self._since_boot = None
        self._suspects = [suspect for suspect in self._suspects if not self._correct(suspect, trusted)]
        if self.behind_s(trusted):
            self._suspect(self._floor)
            self._suspect(trusted)
            if self._behind_since_s is None:
                self._behind_since_s = self._now()
            elif self._now() - self._behind_since_s >= DOUBT_S:
                self._floor, self._behind_since_s, self.changed = trusted, None, True
        elif self._behind_since_s is not None:
            self._behind_since_s, self.changed = None, True
            self._suspects = [suspect for suspect in self._suspects if suspect.offset - trusted > STEP_S]
        self._followed_s = self._now()

    def _suspect(self, offset: float) -> None:
        if all(abs(suspect.offset - offset) > STEP_S for suspect in self._suspects):
            self._suspects = [*self._suspects[1 - MAX_SPANS :], _Suspect(self._followed_s + offset, offset)]
            self.changed = True

    def _correct(self, suspect: _Suspect, trusted: float) -> bool:
        """Note the suspect dates as misdated if the time has stepped ahead of their clock. Return whether it has."""
        by_s = trusted - suspect.offset
        if by_s <= STEP_S:
            return False
        last_s = self._now() + suspect.offset + STEP_S
        self.learn([(_round_up(suspect.first_s - STEP_S), _round_up(last_s), _round_up(by_s))])
        return True

    def learn(self, spans: Iterable[Sequence[int]]) -> None:
        """Add spans, also those of other peers. The latest MAX_SPANS are kept."""
        known = {*self.misdated, *(Misdated(*span[:3]) for span in spans)}
        latest = sorted(known, key=lambda span: (span.last_s + span.by_s, span))[-MAX_SPANS:]
        if latest != self.misdated:
            self.misdated, self.changed = latest, True

    def overshoots(self, now_us: int) -> bool:
        """Whether some dates are corrected into the future, because the step forward was itself wrong."""
        return any(last_s + by_s > now_us / 1e6 + DOUBT_S for _, last_s, by_s in self.misdated)

    def corrected_us(self, date_us: int) -> int:
        """The latest time at which this date may have been given (CLOCK-7)."""
        date_s = date_us // 1_000_000
        errors_s = [by_s for first_s, last_s, by_s in self.misdated if first_s <= date_s <= last_s]
        return date_us + max(errors_s, default=0) * 1_000_000


def _round_up(seconds: float) -> int:
    return math.ceil(seconds / STEP_S) * STEP_S
