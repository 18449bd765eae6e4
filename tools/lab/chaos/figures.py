"""The figures of healing beside their aims: `atoll chaos --figures`. `outage` and `rebuild` measure them."""

import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tools.lab.chaos import outage, rebuild
from tools.lab.chaos.outage import WAYS, Outage
from tools.lab.chaos.rebuild import Rebuild

CLIENTS = 16
OBJECTS, OBJECT_BYTES = 20_000, 256 * 1024

Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Line:
    """One figure. `measured` is None if the event never happened. `aim` is the highest acceptable value, with `higher` the
    lowest."""

    what: str
    measured: float | None
    aim: float
    unit: str
    higher: bool = False

    @property
    def reached(self) -> bool:
        """Whether the measured value is at least as good as the aim. A value that was not measured is not."""
        if self.measured is None:
            return False
        return self.measured >= self.aim if self.higher else self.measured <= self.aim


def measure(directory: Path, objects: int, port: int, say: Say) -> tuple[list[Line], list[str]]:
    """Measure the outages ("drop" only with network namespaces) and the rebuilds. The rebuilds use a cluster with
    `objects` objects. Returns the figures and the problems found on the way. 20,000 objects take about eight minutes
    and 18 GB. Raises DevError if a peer does not start, and AtollError if creating the bucket to fill or removing a
    peer fails."""
    lines: list[Line] = []
    problems: list[str] = []
    with tempfile.TemporaryDirectory(dir=directory) as here:
        for one in outage.measure(Path(here), WAYS, CLIENTS, port, outage.MEANWHILE, say):
            lines += of_outage(one)
            problems += [f"{one.way}: {problem}" for problem in one.problems]
    for loaded in (False, True):
        with tempfile.TemporaryDirectory(dir=directory) as here:
            found = rebuild.measure(Path(here), objects, OBJECT_BYTES, CLIENTS, port, say, loaded=loaded)
            lines += of_rebuild(found)
            problems += found.problems
    return lines, problems


def of_outage(one: Outage) -> list[Line]:
    """The figures of one outage, with their aims."""
    return [
        Line(f"{one.way}: errors of clients, of {one.operations} requests", one.errors, 0, ""),
        Line(f"{one.way}: slowest request of the first 5 s", one.slowest_first_s, outage.GRACE_S, "s"),
        Line(f"{one.way}: slowest request after that", one.slowest_later_s, 2.0, "s"),
        Line(f"{one.way}: whole again, {one.meanwhile} objects written meanwhile", one.healed_s, 60.0, "s"),
    ]


def of_rebuild(found: Rebuild) -> list[Line]:
    """The figures of one rebuild, with their aims. An idle cluster is rated by the speed of the rebuild, a loaded one
    by the throughput that clients keep and by the longest stall."""
    lost = f"{found.heads} heads and {found.chunk_bytes / 1e9:.1f} GB lost"
    whole = found.whole_s is not None
    if not found.loaded:
        return [
            Line(f"{lost}: chunks rebuilt", found.chunk_mb_per_s if whole else None, 60.0, "MB/s", True),
            Line("heads rebuilt", found.heads_per_s if found.heads_s else None, 1000.0, "/s", True),
        ]
    return [
        Line(f"under load, {lost}: clients keep", 100 * found.kept, 60.0, "%", True),
        Line("longest time without progress", found.stalled_s if whole else None, rebuild.STALLED_S, "s"),
        Line("chunks rebuilt beside them", found.chunk_mb_per_s if whole else None, 0.0, "MB/s", True),
    ]
