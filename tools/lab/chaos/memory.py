"""Whether the peers' memory grows in a long run.

A restart would hide a leak, so one peer, the witness, is spared the faults that end a process. Medians over five minutes are
compared, because the memory rises and falls with each repair.
"""

import re
import time
from contextlib import suppress
from pathlib import Path
from statistics import median

from tools.lab.chaos.machines import Machines
from tools.lab.sim.background import Background

WITNESS = 1
"""Neither the founder nor the peer with the small disk."""
WARM_S = 600.0
"""Caches fill during this time. A run must last twice as long to be judged."""
SAMPLES = 150
"""In half of WARM_S."""
GROWTH = 1.15
_OWN = re.compile(r"^(?:RssAnon|RssShmem|VmSwap):\s*(\d+) kB", re.MULTILINE)
"""Without mapped files, whose pages the kernel drops when other programs need the room."""


class Memory(Background):
    """As a context manager, samples the memory of every peer."""

    def __init__(self, machines: Machines) -> None:
        super().__init__("chaos memory")
        self._machines = machines
        self._witness = machines.pid(WITNESS)
        self._samples: list[tuple[float, int, int]] = []  # seconds since the start, peer, bytes

    def _run(self) -> None:
        began_s = time.monotonic()
        while not self._stop.wait(WARM_S / 2 / SAMPLES):
            for peer in self._machines.peers:
                with suppress(OSError):  # it does not run
                    status = Path(f"/proc/{self._machines.pid(peer)}/status").read_text()
                    used = 1024 * sum(map(int, _OWN.findall(status)))
                    self._samples.append((time.monotonic() - began_s, peer, used))

    def medians(self) -> dict[str, tuple[int, int]]:
        """The bytes of each peer in the five minutes before WARM_S, and in the last five."""
        last_s = self._samples[-1][0]
        return {
            place.name: (self._median(peer, WARM_S), self._median(peer, last_s))
            for peer, place in enumerate(self._machines.places)
        }

    def _median(self, peer: int, until_s: float) -> int:
        used = [
            used for at_s, one, used in self._samples if one == peer and 0 <= until_s - at_s <= WARM_S / 2
        ]
        return int(median(used or [0]))

    def problems(self) -> list[str]:
        """Name the peers that have grown. A peer that was restarted early may not have been warm then, so all are compared
        with the largest."""
        medians = self.medians()
        warm = max(early for early, _ in medians.values())
        grown = [
            f"{name} uses {late >> 20} MiB in the end; after {WARM_S:g} s no peer used more than {warm >> 20}"
            for name, (_, late) in medians.items()
            if late > GROWTH * warm
        ]
        restarted = self._machines.pid(WITNESS) != self._witness
        return [
            *grown,
            *(["the peer that is spared has ended, so a leak would not show"] if restarted else []),
        ]
