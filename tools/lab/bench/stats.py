"""The measurements of a round, and medians over rounds. Pure.

MB are 10^6 bytes. Times are in seconds, and in milliseconds where the name ends in _ms.
"""

from array import array
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from statistics import median


@dataclass(slots=True)
class Round:
    """One round of one workload. `latencies_s` has only requests that succeeded; `units` counts listed or deleted keys;
    `cpu_s` is the peers' CPU time, None if unknown; `own_cpu_s` is the load generator's. `read_bytes` and
    `disk_bytes` are the peers', as `target.reads_of_pid` counts them; None if unknown."""

    latencies_s: array[float] = field(default_factory=lambda: array("d"))
    moved_bytes: int = 0
    units: int = 0
    elapsed_s: float = 0.0
    cpu_s: float | None = None
    own_cpu_s: float = 0.0
    errors: Counter[str] = field(default_factory=Counter)
    read_bytes: int | None = None
    disk_bytes: int | None = None

    @property
    def ops(self) -> int:
        """The number of requests that succeeded."""
        return len(self.latencies_s)

    def add(self, other: Round) -> None:
        """Add what another client measured in the same round. The elapsed time and the CPU times of this round stay as
        they are."""
        self.latencies_s.extend(other.latencies_s)
        self.moved_bytes += other.moved_bytes
        self.units += other.units
        self.errors.update(other.errors)


def percentile(values: Sequence[float], part: float) -> float | None:
    """The smallest value that is at least as large as the given part (0 to 1) of all values; None if there are no
    values."""
    if not values:
        return None
    ordered = sorted(values)
    rank = max(-(-len(ordered) * part // 1), 1)
    return ordered[int(rank) - 1]


@dataclass(frozen=True, slots=True)
class Result:
    """Medians over the rounds of one workload; None if not measured. `ops` and `errors` are totals. `ops_s`, `mb_s` and
    `units_s` are rates per second. The last three fields are what one operation costs all peers together."""

    name: str
    clients: int
    size_bytes: int
    rounds: int
    ops: int
    ops_s: float | None
    mb_s: float | None
    units_s: float | None
    p50_ms: float | None
    p99_ms: float | None
    ops_per_cpu_s: float | None
    mb_per_cpu_s: float | None
    units_per_cpu_s: float | None
    spread: float | None
    generator_cores: float | None
    errors: dict[str, int]
    cpu_ms: float | None = None
    read_bytes: float | None = None
    disk_bytes: float | None = None


def summarise(name: str, clients: int, size_bytes: int, rounds: Sequence[Round]) -> Result:
    """Compute the median of each rate and latency over the rounds, and the totals of `ops` and `errors`. `spread` is
    (highest - lowest) / median of ops/s."""
    errors: Counter[str] = Counter()
    for one in rounds:
        errors.update(one.errors)
    rates = [rate for one in rounds if (rate := _rate(one.ops, one.elapsed_s)) is not None]
    middle = median(rates) if rates else None
    return Result(
        name=name,
        clients=clients,
        size_bytes=size_bytes,
        rounds=len(rounds),
        ops=sum(one.ops for one in rounds),
        ops_s=middle,
        mb_s=_median(rounds, lambda one: _rate(one.moved_bytes / 1e6, one.elapsed_s)),
        units_s=_median(rounds, lambda one: _rate(one.units, one.elapsed_s)),
        p50_ms=_median(rounds, lambda one: _ms(percentile(one.latencies_s, 0.50))),
        p99_ms=_median(rounds, lambda one: _ms(percentile(one.latencies_s, 0.99))),
        ops_per_cpu_s=_median(rounds, lambda one: _rate(one.ops, one.cpu_s)),
        mb_per_cpu_s=_median(rounds, lambda one: _rate(one.moved_bytes / 1e6, one.cpu_s)),
        units_per_cpu_s=_median(rounds, lambda one: _rate(one.units, one.cpu_s)),
        spread=(max(rates) - min(rates)) / middle if middle else None,
        generator_cores=_median(rounds, lambda one: _rate(one.own_cpu_s, one.elapsed_s)),
        errors=dict(errors),
        cpu_ms=_median(rounds, lambda one: _rate(_ms(one.cpu_s), one.ops)),
        read_bytes=_median(rounds, lambda one: _rate(one.read_bytes, one.ops)),
        disk_bytes=_median(rounds, lambda one: _rate(one.disk_bytes, one.ops)),
    )


def _median(rounds: Sequence[Round], figure: Callable[[Round], float | None]) -> float | None:
    """The median of a figure over the rounds that have it; None if none has."""
    known = [value for one in rounds if (value := figure(one)) is not None]
    return median(known) if known else None


def _rate(amount: float | None, per: float | None) -> float | None:
    """`amount` divided by `per`; None if either is None, or `per` is 0."""
    return amount / per if per and amount is not None else None


def _ms(seconds: float | None) -> float | None:
    """Convert seconds to milliseconds; None stays None."""
    return None if seconds is None else seconds * 1000
