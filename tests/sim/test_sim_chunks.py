"""Chunks in segments survive crashes of a disk that reorders writes and loses what was not synced."""

from collections import Counter
from functools import cache

import pytest

from tests.support.effort import few
from tools.lab.sim.chunks.controls import CHUNK_CONTROLS
from tools.lab.sim.chunks.world import run_chunk_seed

SEEDS = few(10, 40)
run_once = cache(run_chunk_seed)


def test_chunks_survive_crashes() -> None:
    """Goal: P2 and P5 for chunks: after every crash each row has its bytes, and no read returns the bytes of another
    chunk."""
    counts: Counter[str] = Counter()
    for seed in range(SEEDS):
        result = run_once(seed)
        assert not result.problems, f"seed {seed}: {result.problems[:3]}"
        counts.update(result.outcomes)
    for name in ("stored", "deleted", "read", "read after a crash", "crash", "adopted", "fragments"):
        assert counts[name] > SEEDS, counts
    assert counts["strays"], counts


@pytest.mark.parametrize("name", CHUNK_CONTROLS)
def test_a_dropped_rule_on_the_order_of_disk_operations_is_caught(name: str) -> None:
    """Goal (negative controls): without one of the rules on the order of disk operations, a check fails within a few
    seeds. With the rule the same seed passes."""
    caught = CHUNK_CONTROLS[name].hunt()
    assert caught is not None, CHUNK_CONTROLS[name].breaks
    assert not run_once(caught[0]).problems


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run() -> None:
    """Goal: the same seed gives the same run."""
    assert run_chunk_seed(3) == run_chunk_seed(3)
