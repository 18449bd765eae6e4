"""Goal: Atoll's own parsers refuse clearly or give the right result, and never block the loop."""

import importlib.util
import random
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.effort import few, seconds
from tests.support.fuzz.target import COSTS_S, mutated, stretched, targets

FOUND = ROOT / "tests/data/fuzz"
"""Inputs that once failed, as TARGET-WHAT."""
BLOCKED_S = 3.0
"""Of CPU time. It leaves room for slow machines."""
each_target = pytest.mark.parametrize("name", targets())


@each_target
def test_seeds_and_their_mutations_pass(name: str) -> None:
    (check, seeds, _), rng = targets()[name], random.Random(0)
    for data in (*seeds, *(mutated(rng.choice(seeds), seeds, rng) for _ in range(100))):
        check(data)


@pytest.mark.parametrize("path", sorted(FOUND.glob("*-*")), ids=lambda path: path.name)
def test_an_input_that_once_failed_passes(path: Path) -> None:
    targets()[path.name.partition("-")[0]].check(path.read_bytes())


@pytest.mark.soak
@pytest.mark.skipif(
    not importlib.util.find_spec("atheris"),
    reason="`make test-soak` installs atheris, on x86-64 up to Python 3.14",
)
@each_target
def test_fuzzing_finds_nothing(name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for_s = max(1, round(seconds(2, 120)))
    command = [sys.executable, "-m", "tests.support.fuzz", name, str(tmp_path), f"-max_total_time={for_s}"]
    ran = subprocess.run(
        command,
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        timeout=for_s + 900,
    )
    done = re.search(r"#(\d+)\s+DONE\s+cov: (\d+)", ran.stdout)
    assert ran.returncode == 0 and done, ran.stdout[-6000:]
    with capsys.disabled():
        print(f"\n{name}: {done[1]} inputs, {done[2]} edges")


@pytest.mark.soak
@each_target
def test_no_large_input_blocks_the_loop(name: str, tmp_path: Path) -> None:
    (check, seeds, max_bytes), rng = targets()[name], random.Random()
    for _ in range(few(10, 200)):
        data = stretched(rng.choice(seeds), max_bytes >> rng.choice((0, 0, 2, 4)), rng)
        (kept := tmp_path / f"{name}-large").write_bytes(data)
        COSTS_S.clear()
        check(data)
        assert max(COSTS_S, default=0) < BLOCKED_S, kept
