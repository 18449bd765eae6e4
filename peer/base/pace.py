"""Estimates how long work still takes, but only once its rate is known. The first seconds mislead by a factor of 50."""

from __future__ import annotations

from collections import deque
from typing import Final

LEAST_S: Final = 8.0
LEAST_PART: Final = 0.05
LONG_S: Final = 600.0
STEADY: Final = 2.0
"""Two rates that differ by no more than this factor are taken for one."""
SAMPLES: Final = 60


def is_telling(part: float, took_s: float) -> bool:
    """Whether enough of some work is done, or it has run long enough, to infer the rest."""
    return took_s >= LONG_S or (part >= LEAST_PART and took_s >= LEAST_S)


class Pace:
    """Watches an amount of work shrink, in any unit. The rate is that of about the latter half of the time."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES)
        self._began_s = self._most = 0.0

    def left_s(self, now_s: float, remaining: float) -> float | None:
        """Note what remains, and return the seconds until nothing does. None until `is_telling`, and while the older and
        the newer samples disagree. A call with nothing remaining begins anew."""
        samples = self._samples
        if remaining <= 0:
            samples.clear()
            return None
        if not samples:
            self._began_s, self._most = now_s, 0.0
        took_s, self._most = now_s - self._began_s, max(self._most, remaining)
        if not samples or now_s - samples[-1][0] >= max(0.5, took_s / (1.5 * SAMPLES)):
            samples.append((now_s, remaining))
        (first_s, first), (middle_s, middle) = samples[0], samples[(len(samples) - 1) // 2]
        if not (first_s < middle_s < now_s and is_telling(1 - remaining / self._most, took_s)):
            return None
        rates = (first - middle) / (middle_s - first_s), (middle - remaining) / (now_s - middle_s)
        return remaining / rates[1] if 0 < max(rates) <= STEADY * min(rates) else None
