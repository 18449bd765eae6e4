"""Tracks the peers that are about to join the ring, so that status does not advise adding machines that are on their way."""

import time
from collections.abc import Iterable
from typing import Final

ASKS_AGAIN_S: Final = 20.0
"""A peer that waits to be admitted repeats its request within this time, so it is expected for this long."""
STARTS_S: Final = 60.0
"""How long a peer that `atoll dev` starts is expected."""
KEPT_MOST: Final = 64
"""At most this many peers are remembered; the oldest entries are dropped."""


class Arrivals:
    def __init__(self) -> None:
        self._expected: dict[str, tuple[str, float]] = {}  # name -> (zone or "", expected until)

    def expect(self, peers: Iterable[tuple[str, str]], for_s: float) -> None:
        """Expect these (name, zone) pairs for the next `for_s` seconds."""
        until_s = time.monotonic() + for_s
        kept = [(name, self._expected[name]) for name in self.expected()]
        self._expected = dict([*kept, *((name, (zone, until_s)) for name, zone in peers)][-KEPT_MOST:])

    def admitted(self, names: Iterable[str]) -> None:
        for name in names:
            self._expected.pop(name, None)

    def expected(self) -> dict[str, str]:
        """The zone of each peer that is still expected, by name."""
        now = time.monotonic()
        return {name: zone for name, (zone, until_s) in self._expected.items() if now < until_s}


ARRIVALS: Final = Arrivals()
"""Shared by the whole process: admission and `atoll dev` write it, and the status report reads it."""
