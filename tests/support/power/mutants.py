"""`python -m tests.support.power.mutants SEED [NUMBER...]` draws mutants, and runs the tests that reach each.

It reads the results of `make coverage`. With numbers, it runs only those mutants.
"""

import ast
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import click

from tests import ROOT
from tests.support.power.coverage import RESULTS, Recorded, probes_of, tests_of
from tests.support.power.mutations import Mutation, mutations
from tests.support.power.probes import PACKAGES, Probe, sources, store

CRITICAL = (
    "peer/identity/access/",
    "peer/services/backup/",
    "peer/objects/lifecycle/",
    "peer/replication/garbage/",
    "peer/replication/registers/",
    "peer/storage/",
)
MUTANTS = 100
MUTANT_S = 60
HANG_S = 40
"""A test that takes longer only with the mutant has caught it."""
MAX_TESTS = 300
NEAR_LINES = 60


def covering(path: str, statement: int, probes: list[Probe], recorded: list[Recorded]) -> list[str]:
    """The tests that reach a statement. First come quick ones that also reach rarely tested code near it."""
    module = {number: probe for number, probe in enumerate(probes) if probe.path == path}
    own = next(number for number, probe in module.items() if statement in probe.statements)
    near = [number for number, probe in module.items() if abs(probe.line - statement) < NEAR_LINES]
    tests = [test for test in recorded if test.hits[own]]
    reached = {test.test: [number for number in near if test.hits[number]] for test in tests}
    counts = Counter(number for numbers in reached.values() for number in numbers)

    def cost(test: Recorded) -> float:
        weight = 10 if Path(path).stem in test.test.partition("::")[0] else 1
        rarity = 1 / len(tests) + sum(1 / counts[number] for number in reached[test.test])
        return (test.seconds + 0.2) / (weight * rarity)

    return [test.test for test in sorted(tests, key=cost)[:MAX_TESTS]]


def first_failure(tests: list[str], cache: Path) -> str | None:
    """Run tests until one fails or the time is over. Returns the one that failed."""
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        Path(folder, "log").open("w+") as log,
    ):
        command = [
            sys.executable,
            "-m",
            "pytest",
            "-vvx",
            f"--timeout={HANG_S}",
            f"--basetemp={folder}/tmp",
            *tests,
        ]
        environment = os.environ | {"PYTHONPYCACHEPREFIX": str(cache)}
        with subprocess.Popen(
            command, cwd=ROOT, env=environment, stdout=log, stderr=log, process_group=0
        ) as run:
            with suppress(subprocess.TimeoutExpired):
                run.wait(MUTANT_S)
            with suppress(ProcessLookupError):
                os.killpg(run.pid, signal.SIGKILL)
        log.seek(0)
        printed = log.read()
    failed = (test for test in tests if f"{test} FAILED" in printed or f"{test} ERROR" in printed)
    return next(failed, None if run.returncode in (0, -signal.SIGKILL) else tests[0])


def verdict(path: str, mutation: Mutation, tests: list[str], cache: Path) -> str:
    if not tests:
        return "not reached"
    bytecode = store(path, mutation.applied((ROOT / path).read_bytes()), cache)
    try:
        failed = first_failure(tests, cache)
    finally:
        bytecode.unlink()
    if failed is None:
        return "survived"
    return (
        f"fails without the mutant, too: {failed}" if first_failure([failed], cache) else f"caught: {failed}"
    )


@click.command()
@click.argument("seed", type=int)
@click.argument("numbers", type=click.IntRange(0, MUTANTS - 1), nargs=-1)
def main(seed: int, numbers: tuple[int, ...]) -> None:
    paths = [path for path in sources() if path.startswith(CRITICAL)]
    measured = RESULTS / "probes.json"
    if not measured.exists() or any(
        (ROOT / path).stat().st_mtime > measured.stat().st_mtime for path in paths
    ):
        sys.exit("The coverage of this source has not been measured. Run `make coverage` first.")
    possible = [
        (path, mutation) for path in paths for mutation in mutations(ast.parse((ROOT / path).read_bytes()))
    ]
    drawn = random.Random(seed).sample(possible, MUTANTS)
    print(f"{MUTANTS} of {len(possible):,} mutants. To repeat them: make mutants SEED={seed}", flush=True)
    probes, recorded = probes_of(RESULTS), list(tests_of(RESULTS))
    print(f"They meet only the {len(recorded):,} tests of the last `make coverage`.", flush=True)

    def judge(number: int) -> str:
        path, mutation = drawn[number]
        tests = covering(path, mutation.statement, probes, recorded)
        cache = Path(caches, threading.current_thread().name)
        if not cache.exists():  # compiling the libraries would use up the mutant's time
            shutil.copytree(RESULTS / "bytecode", cache)
            for package in PACKAGES:
                shutil.rmtree(f"{cache}{ROOT / package}")
        result = verdict(path, mutation, tests, cache)
        print(f"{number:2} {path}:{mutation}\n   {result}", flush=True)
        return result.partition(":")[0]

    with tempfile.TemporaryDirectory() as caches, ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        results = Counter(pool.map(judge, numbers or range(MUTANTS)))
    print(*(f"{count} {result}" for result, count in results.most_common()), sep="; ")


if __name__ == "__main__":
    main()
