"""Compares the HTTP API, the S3 port and a bare aiohttp server.

They take short turns in one run, so other work on the machine disturbs all three alike. The result is work per CPU-second
of the servers; CPU time of the load generator is not counted.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from statistics import median

from tools.lab.bench.bodies import Bodies
from tools.lab.bench.floor import bare_server
from tools.lab.bench.stats import Round
from tools.lab.bench.target import BenchError, Target
from tools.lab.bench.workloads import BY_NAME, Plan, Progress, Runner, Workload


@dataclass(frozen=True, slots=True)
class Beside:
    """The comparison of one operation. `api`, `s3` and `bare` are medians over the turns, in `unit` per CPU-second. Each
    ratio is the median of the turns' ratios."""

    name: str
    unit: str
    turns: int
    api: float
    s3: float
    bare: float
    s3_of_api: float
    api_of_bare: float
    s3_of_bare: float


async def measure(
    names: Sequence[str], target: Target, bucket: str, plan: Plan, progress: Progress
) -> list[Beside]:
    """Compare the workloads `names`, which must be among `workloads.COMPARED`, in `plan.rounds` turns each, after one
    turn to warm up. `plan.verify` does not apply to the bare server, which stores nothing. Raises BenchError."""
    found = []
    async with bare_server() as bare:
        runner = Runner(target, Bodies(bucket, target.chunk_bytes), plan, progress)
        floor = Runner(bare, Bodies("floor", target.chunk_bytes), replace(plan, verify=False), progress)
        for name in names:
            workload = BY_NAME[name]
            three = ((runner, workload), (runner, BY_NAME[f"s3-{name}"]), (floor, workload))
            turns: list[list[float]] = []
            for number in range(plan.rounds + 1):
                progress(f"{name}: turn {number} of {plan.rounds}")
                work = [0.0, 0.0, 0.0]
                # A round leaves work to the next one, such as checkpoints. So the API and S3 go first alternately.
                for column in (0, 1, 2) if number % 2 else (1, 0, 2):
                    at, one = three[column]
                    work[column] = work_of(one, await at.turn(one))
                turns.append(work)
            found.append(summarise(workload, turns[1:]))  # the first turn only warms up
    return found


def work_of(workload: Workload, one: Round) -> float:
    """The round's work per CPU-second of the servers: keys for listings, MB for large objects, otherwise requests.
    Raises BenchError if a request failed, none succeeded, or the CPU time is unknown or 0."""
    if one.errors or not one.ops or not one.cpu_s:
        raise BenchError(f"{workload.name}: {dict(one.errors) or 'no answer, or no CPU time'}")
    amount = one.units if workload.kind == "list" else one.moved_bytes / 1e6 if workload.large else one.ops
    return amount / one.cpu_s


def summarise(workload: Workload, turns: Sequence[Sequence[float]]) -> Beside:
    """Compute the medians over the turns. Each turn holds the work per CPU-second of the API, S3 and the bare server,
    in that order."""
    api, s3, bare = (median(column) for column in zip(*turns, strict=True))
    return Beside(
        name=workload.name,
        unit="keys" if workload.kind == "list" else "MB" if workload.large else "ops",
        turns=len(turns),
        api=api,
        s3=s3,
        bare=bare,
        s3_of_api=median(turn[1] / turn[0] for turn in turns),
        api_of_bare=median(turn[0] / turn[2] for turn in turns),
        s3_of_bare=median(turn[1] / turn[2] for turn in turns),
    )
