"""The simulator's small limits take effect everywhere, end with the run, and are counted truthfully."""

from collections import Counter
from collections.abc import Callable

import pytest
from click.testing import CliRunner

from peer.replication.copying import reconcile
from peer.replication.healing import antientropy, override_merge, transition
from peer.replication.registers import scan
from tools.lab.sim.command import sim
from tools.lab.sim.limits import MERGED_PAGES, Limit, shrunk
from tools.lab.sim.machine.story import Story
from tools.lab.sim.registers.world import Options, World

STORY = Story(lambda: 0.0, False, False)


def test_a_limit_that_was_renamed_fails_at_once() -> None:
    with pytest.raises(AttributeError, match="SEATBELTS"):
        Limit(reconcile, "SEATBELTS")


def test_a_limit_is_tiny_also_where_it_was_imported_and_only_during_the_run() -> None:
    before = reconcile.PARTITIONS_MOST, override_merge.BATCH
    with shrunk({Limit(reconcile, "PARTITIONS_MOST"): 3, Limit(antientropy, "BATCH"): 2}, Counter(), STORY):
        assert (3, before[1]) == (transition.PARTITIONS_MOST, override_merge.BATCH)
    assert before == (transition.PARTITIONS_MOST, override_merge.BATCH)


@pytest.mark.parametrize(
    ("use", "first_reached"),
    [
        (lambda size, limit: size >= limit, 3),
        (lambda size, limit: size < limit, 3),
        (lambda size, limit: size == limit, 3),
        (lambda size, limit: size > limit, 4),
        (lambda size, limit: size <= limit, 4),
        (lambda size, limit: [start + limit for start in range(0, size, limit)], 4),
    ],
)
def test_a_limit_counts_as_reached_only_when_it_is(
    use: Callable[[int, int], object], first_reached: int
) -> None:
    reached: Counter[str] = Counter()
    with shrunk({Limit(reconcile, "LIST_MOST"): 3}, reached, STORY):
        for size in range(first_reached + 1):
            assert not reached
            assert use(size, reconcile.LIST_MOST) == use(size, 3)
    assert list(reached) == ["copying.reconcile.LIST_MOST"]


def test_a_tiny_limit_may_be_part_of_a_message_of_a_peer_to_itself() -> None:
    options = Options(minority=True, small=0.0, fixed_limits={Limit(scan, "MAX_ROWS"): 5})
    assert World(1, options).run().problems == []


def test_about_half_of_the_seeds_have_small_limits_and_half_of_those_are_crowded() -> None:
    worlds = [World(seed, Options()) for seed in range(100)]
    assert 35 < sum(bool(world.limits) for world in worlds) < 65
    assert 15 < sum(world.is_crowded for world in worlds) < 35


def test_a_run_in_which_no_request_may_fail_keeps_the_limits_that_could_starve_one() -> None:
    for minority in (False, True):
        worlds = [World(seed, Options(minority=minority, small=1.0)) for seed in range(10)]
        assert any(limit.can_starve for world in worlds for limit in world.limits) is not minority


@pytest.mark.parametrize("limits", ["small", "real"])
def test_the_report_names_the_limits_that_were_never_reached(limits: str) -> None:
    result = CliRunner().invoke(sim, f"--seeds 2 --jobs 1 --operations 40 --limits {limits}".split())
    assert result.exit_code == 0, result.output
    (never,) = (line for line in result.output.splitlines() if line.startswith("limits never reached"))
    assert ("digests.SLICE_ROWS" in never) == (limits == "real")
    assert MERGED_PAGES in never or limits == "small"
