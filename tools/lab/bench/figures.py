"""The figures of a release: what each workload must reach at least, and what it should reach. Pure.

They hold for three peers with fsync on a machine with two cores, which also runs the load generator.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from tools.lab.bench.stats import Result

GROUP_COMMIT = "group commit, 64 rows of 4 KiB"
APPEND = "segment append, 4 MiB O_DIRECT + fdatasync"
HTTP_PUT = "bare aiohttp, put 4 KiB"
HTTP_GET = "bare aiohttp, get 4 KiB"

Results = Mapping[str, Result]


@dataclass(frozen=True, slots=True)
class Figure:
    """One row of the table. `higher`: whether higher values are better. `at_least` is the required value, a maximum if
    lower is better. `aim` is the goal. Each is None if it is not set.

    `floor` names the measurement of the bare machine (floor.py) that the figure is compared with, in the same unit.
    """

    label: str
    unit: str
    at_least: float | None
    aim: float | None
    measure: Callable[[Results], float | None]
    higher: bool = True
    floor: str = ""


def of(workload: str, figure: str) -> Callable[[Results], float | None]:
    """A function that returns the field `figure` of this workload's `Result`, or None if it was not measured."""

    def measure(results: Results) -> float | None:
        """Return the figure; None if the workload has no result, or the figure was not measured."""
        result = results.get(workload)
        return None if result is None else getattr(result, figure)

    return measure


def times_slower(faster: str, slower: str) -> Callable[[Results], float | None]:
    """A function that computes how many times more CPU an operation of `slower` uses than one of `faster`. It returns
    None unless both were measured."""

    def measure(results: Results) -> float | None:
        """Divide the operations per CPU-second of `faster` by those of `slower`; None if either is missing or 0."""
        a, b = of(faster, "ops_per_cpu_s")(results), of(slower, "ops_per_cpu_s")(results)
        return a / b if a and b else None

    return measure


def cpu_ms(label: str, workload: str, aim: float | None) -> Figure:
    """The figure of the CPU time that one operation costs."""
    return Figure(f"{label} by S3", "CPU ms", None, aim, of(workload, "cpu_ms"), higher=False)


FIGURES: tuple[Figure, ...] = (
    Figure("put 4 KiB", "ops/CPU-s", 1700, 2600, of("put-4k", "ops_per_cpu_s"), floor=HTTP_PUT),
    Figure("get 4 KiB", "ops/CPU-s", 4500, 8000, of("get-4k", "ops_per_cpu_s"), floor=HTTP_GET),
    Figure("head", "ops/CPU-s", 5500, 9000, of("head", "ops_per_cpu_s"), floor=HTTP_GET),
    Figure("put 128 KiB", "ops/CPU-s", 600, 1000, of("put-128k", "ops_per_cpu_s")),
    Figure("get 128 KiB", "ops/CPU-s", 2200, 4000, of("get-128k", "ops_per_cpu_s")),
    Figure("put 64 MiB", "MB/CPU-s", 150, 210, of("put-64m", "mb_per_cpu_s"), floor=APPEND),
    Figure("put 64 MiB", "MB/s", 220, None, of("put-64m", "mb_s"), floor=APPEND),
    Figure("get 64 MiB warm", "MB/CPU-s", 1000, 1500, of("get-64m", "mb_per_cpu_s")),
    Figure("get 64 MiB warm", "MB/s", 1200, None, of("get-64m", "mb_s")),
    Figure("get 64 MiB cold", "MB/CPU-s", None, None, of("get-64m-cold", "mb_per_cpu_s")),
    Figure("get 64 MiB cold", "MB/s", None, None, of("get-64m-cold", "mb_s")),
    Figure("put 4 KiB by S3", "ops/CPU-s", None, None, of("s3-put-4k", "ops_per_cpu_s"), floor=HTTP_PUT),
    Figure("get 4 KiB by S3", "ops/CPU-s", None, None, of("s3-get-4k", "ops_per_cpu_s"), floor=HTTP_GET),
    Figure("put 128 KiB by S3", "ops/CPU-s", None, None, of("s3-put-128k", "ops_per_cpu_s")),
    Figure("get 128 KiB by S3", "ops/CPU-s", None, None, of("s3-get-128k", "ops_per_cpu_s")),
    Figure("put 64 MiB by S3", "MB/CPU-s", None, None, of("s3-put-64m", "mb_per_cpu_s"), floor=APPEND),
    Figure("get 64 MiB by S3, warm", "MB/CPU-s", None, None, of("s3-get-64m", "mb_per_cpu_s")),
    Figure("list 1,000 a page", "keys/CPU-s", 80_000, 150_000, of("list", "units_per_cpu_s")),
    Figure("put 4 KiB, one client, p50", "ms", 2.5, 1.4, of("put-one", "p50_ms"), higher=False),
    Figure("put 4 KiB, p99", "ms", 60, 35, of("put-4k", "p99_ms"), higher=False),
    Figure(
        "put across inline_max",
        "times slower",
        2,
        None,
        times_slower("put-inline", "put-above"),
        higher=False,
    ),
    Figure(
        "get across inline_max",
        "times slower",
        2,
        None,
        times_slower("get-inline", "get-above"),
        higher=False,
    ),
    cpu_ms("list a folder of 3 keys", "s3-list-folder", 1.2),
    cpu_ms("probe a folder", "s3-probe", 1.2),
    cpu_ms("list the top, 3 folders", "s3-list-top", 2),
    cpu_ms("list 1,000 folders", "s3-list-folders", 25),
    cpu_ms("list 3,000 deleted keys", "s3-list-deleted", 10),
    cpu_ms("range of 4 KiB", "s3-range-4k", 1.2),
    Figure(
        "range of 4 KiB by S3", "bytes read", None, 128 << 10, of("s3-range-4k", "read_bytes"), higher=False
    ),
    cpu_ms("range of 128 KiB", "s3-range-128k", 1.7),
    cpu_ms("put 32 MiB in 4 parts", "s3-put-parts", 350),
    cpu_ms("delete 1,000 keys", "s3-delete-1000", None),
)


def judge(figure: Figure, value: float | None) -> str:
    """Rate a measured value: "aim" (it reaches `aim`), "enough" (it reaches `at_least`), "below" (it does not),
    "reported" (`at_least` is not set) or "missing" (`value` is None)."""
    if value is None:
        return "missing"

    def reaches(bound: float) -> bool:
        """Whether the value is at least as good as `bound`; for some figures lower is better."""
        return value >= bound if figure.higher else value <= bound

    if figure.aim is not None and reaches(figure.aim):
        return "aim"
    if figure.at_least is None:
        return "reported"
    return "enough" if reaches(figure.at_least) else "below"
