"""Estimates how long work still takes, but only once its rate is known. The first seconds mislead by a factor of 50."""

from collections import deque
from collections.abc import Iterable
from typing import Final

LEAST_S: Final = 8.0
LEAST_PART: Final = 0.05
LONG_S: Final = 600.0
STEADY: Final = 2.0
"""Two rates that differ by no more than this factor are taken for one."""
SAMPLES: Final = 60
STALLED_GAPS: Final = 3.0
"""Work has stalled when it has not shrunk for so many of its recent gaps between two steps, and for LEAST_S."""
FILE_BYTES: Final = 256 * 1024
"""A file is assumed to cost as much time as so many bytes, until files of different sizes show otherwise."""
STEP_S: Final = 1.0


def is_telling(part: float, took_s: float) -> bool:
    """Whether enough of some work is done, or it has run long enough, to infer the rest."""
    return took_s >= LONG_S or (part >= LEAST_PART and took_s >= LEAST_S)


def longest(times_s: Iterable[float | None]) -> float | None:
    """When the last of several works ends; None if there is none, or if one has no estimate."""
    times = list(times_s)
    return None if None in times else max((time or 0.0 for time in times), default=None)


class Pace:
    """Watches an amount of work shrink, in any unit. The rate is that of about the latter half of the time."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES)
        self._began_s = self._most = 0.0
        self._remaining = self._shrunk_s = self._gap_s = 0.0

    def left_s(self, now_s: float, remaining: float) -> float | None:
        """Note what remains, and return the seconds until nothing does. None until `is_telling`, while the older and
        the newer samples disagree, and while the work has stalled. A call with nothing remaining begins anew."""
        samples = self._samples
        if remaining <= 0:
            samples.clear()
            return None
        if not samples:
            self._began_s, self._most = now_s, 0.0
            self._shrunk_s, self._gap_s = now_s, 0.0
        elif remaining < self._remaining:
            self._shrunk_s, self._gap_s = now_s, max(now_s - self._shrunk_s, 0.95 * self._gap_s)
        self._remaining = remaining
        took_s, self._most = now_s - self._began_s, max(self._most, remaining)
        if not samples or now_s - samples[-1][0] >= max(0.5, took_s / (1.5 * SAMPLES)):
            samples.append((now_s, remaining))
        while len(samples) > 3 and samples[1][0] < self._began_s + took_s / 4:  # beginnings have other rates
            samples.popleft()
        if now_s - self._shrunk_s > max(LEAST_S, STALLED_GAPS * self._gap_s):
            return None
        (first_s, first), (middle_s, middle) = samples[0], samples[(len(samples) - 1) // 2]
        if not (first_s < middle_s < now_s and is_telling(1 - remaining / self._most, took_s)):
            return None
        rates = (first - middle) / (middle_s - first_s), (middle - remaining) / (now_s - middle_s)
        return remaining / rates[1] if 0 < max(rates) <= STEADY * min(rates) else None


class Forecast:
    """The time left for files of mixed sizes. A least-squares fit over all steps says what a file costs beside its
    bytes, and the recent steps give the speed. Until sizes have differed, the estimate can be off severalfold."""

    def __init__(self) -> None:
        self._last: tuple[float, int, int] | None = None
        self._products = [0.0] * 5
        self._recent = [0.0] * 3
        self._took_s = 0.0
        self._left_s: float | None = None

    def left_s(self, now_s: float, done: tuple[int, int], remaining: tuple[int, int]) -> float | None:
        """Both pairs are bytes and files. None for the first LEAST_S of transfers, and while nothing is transferred."""
        if self._last is None or not any(done):
            self._last = now_s, *done
        last_s, last_bytes, last_files = self._last
        if (step_s := now_s - last_s) < STEP_S:
            return self._left_s
        self._last, self._left_s = (now_s, *done), None
        size, files = max(0, done[0] - last_bytes) / FILE_BYTES, done[1] - last_files
        if size or files:
            self._add(size, files, step_s)
            weight, (size, recent_files, recent_s) = self._file_weight(), self._recent
            work = max(0.0, remaining[0] / FILE_BYTES + weight * remaining[1])
            if self._took_s >= LEAST_S:
                self._left_s = work * recent_s / (size + weight * recent_files)
        return self._left_s

    def _add(self, size: float, files: int, step_s: float) -> None:
        products = size * size, size * files, files * files, size * step_s, files * step_s
        self._products = [old + new / step_s for old, new in zip(self._products, products, strict=True)]
        self._took_s += step_s
        kept = (1 - step_s / self._took_s) ** 4  # the last quarter of the time makes up two thirds
        self._recent = [
            kept * old + new for old, new in zip(self._recent, (size, files, step_s), strict=True)
        ]

    def _file_weight(self) -> float:
        """In FILE_BYTES. A slight pull towards 1 decides while all files have been alike."""
        sizes, both, files, size_s, files_s = self._products
        pull = (sizes + files) / 1000
        for_size = size_s * (files + pull) - files_s * (both - pull)
        for_file = files_s * (sizes + pull) - size_s * (both - pull)
        return min(64, max(1 / 64, for_file / for_size)) if for_size > 0 else 1.0
