"""Runs many seeds, and sums up which faults and safeguards occurred.

A fault that never happened or a safeguard that never acted was not tested. So in a batch that is large enough to expect each
of them, a zero is a failure of the batch.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from itertools import repeat
from multiprocessing import get_context

from tools.lab.sim.faults.nemesis import AWAY, FAULTS
from tools.lab.sim.machine.result import Result

ENOUGH_SEEDS = 50  # from here on, a zero is a failure

EXPECTED_FAULTS = (
    *(name for name in FAULTS if name != "crash beside a pause"),  # counted as a crash and as pauses
    *AWAY,
    "loss",
    "duplication",
    "reordering",
    "message cut off",
    "slow disk",
    "disk full",
    "queue full",
    "unsynced writes lost",
    "unacknowledged commit survived",
)

COMMON_SAFEGUARDS = {
    "conflict refused": "a request was refused because of a promise or a newer ballot",
    "identities": "owners disagreed, and a read had its answer chosen first",
    "answer waited for a commit": "a read waited for a pending commit",
    "abstained": "a peer without confirmed identity, or with a bad row, did not vote",
    "amnesia detected": "a peer on an old copy of its disk was refused",
    "change refused": "a change of the ring was not begun beside another, or left too few peers",
    "joint": "a request needed a majority of the old and of the new owners",
    "partitions or rows merged": "a new owner took a partition over",
    "partitions or rows discarded": "rows of a partition that is not owned any more were forgotten",
    "removed by itself": "a member that was dead for long was removed automatically",
    "removal held back": "a dead member stayed: too few would be left, or a majority is lost, or another change comes first",
    "came back removed": "a peer that had been removed while it was away found that out and stopped",
    "full disk refused": "a full disk refused a write without changing anything",
    "overload refused": "an owner with too many writes queued took no more",
    "stale epoch refused": "an older epoch's request was refused",
}
"""Those that runs of whole peers expect, too."""
EXPECTED_SAFEGUARDS = COMMON_SAFEGUARDS | {
    "bound extensions": "H was raised durably before a promise beyond it",
    "partitions or rows settled": "old owners differed on a row, and its value was accepted again",
    "dead counted anew": "a peer that was paused, or saw no majority, began again to count how long others are dead",
    "dead answered": "a member that was believed dead answered a call, and stayed",
    "by_index": "a listing went by the owners' indexes of keys",
    "doubtful_shards": "a listing asked a majority for rows because digests differed",
    "damaged rows met": "a row that fails its checksum took no part",
    "gate refused": "an owner refused a generation older than its gate's",
    "old generation refused": "a write under a configuration that is over did not happen",
    "hedges": "a slow owner was passed over",
    "unknown": "a write of unknown outcome was reported as such",
}


@dataclass
class Totals:
    """The sums over many runs, and the faults and safeguards that many runs must contain."""

    expected_faults: Iterable[str] = EXPECTED_FAULTS
    expected_safeguards: Mapping[str, str] = field(default_factory=lambda: EXPECTED_SAFEGUARDS)
    expected_limits: Iterable[str] = ()
    seeds: int = 0
    operations: int = 0
    virtual_s: float = 0.0
    faults: Counter[str] = field(default_factory=Counter)
    safeguards: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    reached: Counter[str] = field(default_factory=Counter)
    bad: list[Result] = field(default_factory=list)

    def add(self, result: Result) -> None:
        """Add one seed's counts to the totals, and keep its result in `bad` if it failed."""
        self.seeds += 1
        self.operations += result.operations
        self.virtual_s += result.virtual_s
        self.faults.update(result.faults)
        self.safeguards.update(result.safeguards)
        self.outcomes.update(result.outcomes)
        self.reached.update(result.reached)
        if not result.ok:
            self.bad.append(result)

    def missing(self) -> list[str]:
        """Expected faults that never happened, and expected safeguards that never acted."""
        absent = [f"fault: {name}" for name in self.expected_faults if not self.faults[name]]
        absent += [f"safeguard: {name}" for name in self.expected_safeguards if not self.safeguards[name]]
        return absent

    def never_reached(self) -> list[str]:
        """The limits whose loops never took a second turn, and whose queues or caches never overflowed."""
        return [name for name in self.expected_limits if not self.reached[name]]


def run_seeds[Options](
    seeds: Iterable[int], run: Callable[[int, Options], Result], options: Options, jobs: int = 1
) -> Iterator[Result]:
    """The results of `run(seed, options)` in the order of the seeds. With `jobs` above 1, that many processes compute
    them, so `run` and `options` must be picklable."""
    if jobs <= 1:
        yield from map(run, seeds, repeat(options))
        return
    # The default would start new interpreters, which import from the current directory first.
    with ProcessPoolExecutor(jobs, get_context("fork")) as pool:
        yield from pool.map(run, seeds, repeat(options))
