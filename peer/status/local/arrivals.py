"""The peers that are known to be on their way into the ring, so that status does not ask for more."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Final

ASKS_AGAIN_S: Final = 20.0
"""A peer that waits for its turn repeats its request within this time."""
STARTS_S: Final = 60.0
"""How long a peer that `atoll dev` starts is expected."""
KEPT_MOST: Final = 64


class Arrivals:
    """Peers by name, each with its zone ("" if unknown) and the time until which it is expected."""

    def __init__(self) -> None:
        self._expected: dict[str, tuple[str, float]] = {}

    def expect(self, peers: Iterable[tuple[str, str]], for_s: float) -> None:
        """`peers`: pairs of name and zone."""
        until_s = time.monotonic() + for_s
        kept = [(name, self._expected[name]) for name in self.expected()]
        self._expected = dict([*kept, *((name, (zone, until_s)) for name, zone in peers)][-KEPT_MOST:])

    def admitted(self, names: Iterable[str]) -> None:
        for name in names:
            self._expected.pop(name, None)

    def expected(self) -> dict[str, str]:
        """Name -> zone."""
        now = time.monotonic()
        return {name: zone for name, (zone, until_s) in self._expected.items() if now < until_s}


ARRIVALS: Final = Arrivals()
"""Those of this process."""
