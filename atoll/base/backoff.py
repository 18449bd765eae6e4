"""Pauses that grow while something keeps failing."""

import math
from collections.abc import Callable, Iterator
from typing import NamedTuple


class Backoff(NamedTuple):
    """The first pause is `first_s`, and each further one `factor` times the last, up to `most_s`.

    It has no state: a caller keeps the last pause (`after`), a count (`pause_s`) or an iterator (`pauses`).
    """

    first_s: float
    most_s: float = math.inf
    factor: float = 2.0
    jitter: tuple[float, float] = (1.0, 1.0)
    """The range of the random factor by which `spread` keeps callers from retrying together."""

    def after(self, last_s: float) -> float:
        """The pause that follows one of `last_s`; after 0 the first one."""
        return min(self.most_s, max(self.first_s, self.factor * last_s))

    def pause_s(self, earlier: int) -> float:
        """The pause that follows `earlier` others."""
        return min(self.most_s, self.first_s * self.factor ** min(earlier, 256))  # more could overflow

    def spread(self, pause_s: float, random: Callable[[], float]) -> float:
        """`pause_s` with jitter. It calls `random` once, for a number from 0 to 1."""
        least, most = self.jitter
        return pause_s * (least + (most - least) * random())

    def pauses(self, random: Callable[[], float] | None = None) -> Iterator[float]:
        """All pauses, without an end; with `random`, each is spread when it is taken."""
        pause_s = 0.0
        while True:
            pause_s = self.after(pause_s)
            yield pause_s if random is None else self.spread(pause_s, random)
