"""Paces the bulk transfers to far machines. No I/O here.

Transfers that share a slow WAN link all end late, and hold their buffers at both ends until then. One after the other they
move the same bytes, and the first ends early.
"""

import math
from typing import Final

AHEAD_S: Final = 3.0
MIN_WINDOW_BYTES: Final = 1280 << 10
"""The next transfer begins before the last has ended, so that the link is never idle."""


class WanLink:
    """The measured rate at which one machine takes this peer's bytes."""

    __slots__ = ("_at_s", "_rate")

    def __init__(self) -> None:
        self._rate, self._at_s = 0.0, 0.0  # the bytes of about the last second

    def carried(self, size: int, now_s: float) -> None:
        self._rate, self._at_s = self.rate(now_s) + size, now_s

    def rate(self, now_s: float) -> float:
        return self._rate * math.exp(self._at_s - now_s)

    def has_room(self, in_flight_bytes: int, now_s: float) -> bool:
        """Whether another transfer may begin, while the running ones have so many bytes left."""
        return in_flight_bytes <= max(MIN_WINDOW_BYTES, AHEAD_S * self.rate(now_s))
