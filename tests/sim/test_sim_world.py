"""Registers keep their guarantees under every simulated fault, and runs can be repeated exactly."""

import io
import os
from collections import Counter

import pytest
from click.testing import CliRunner
from rich.console import Console

from peer.replication.registers import seek
from tests.support.effort import few, only, seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.batch import Totals, run_seeds
from tools.lab.sim.command import sim, tell
from tools.lab.sim.control import Replaced
from tools.lab.sim.faults.zones import MACHINE_FAULTS
from tools.lab.sim.machine.result import Result
from tools.lab.sim.registers import ringschedules
from tools.lab.sim.registers.controls import REGISTER_CONTROLS
from tools.lab.sim.registers.workload import Habits
from tools.lab.sim.registers.world import LEAST_FAULTS, LEAST_OPERATIONS, Options, Schedule, run_seed

SEEDS = few(26, 200)
SCHEDULED = few(4, 20)
OTHER_SIZES = {1: few(2, 6), 2: few(2, 8), 5: few(2, 12), 7: few(1, 6)}
FIRST_SEED = Counter(no_identity_round=1)
"""Control -> where its search begins. If that seed stops failing, the search goes on from there."""


def explain(totals: Totals) -> str:
    return "\n".join(f"seed {bad.seed}: " + "\n".join(bad.problems) for bad in totals.bad[:3])


@pytest.mark.parametrize("count", only([8], [SEEDS]))
def test_promises_hold_under_faults(count: int) -> None:
    """Goal: P2 to P4 hold over many seeds with at least LEAST_OPERATIONS operations and LEAST_FAULTS kinds of faults each.
    In the larger batch every fault and safeguard occurred."""
    totals, digests = Totals(), set()
    for result in run_seeds(range(count), run_seed, Options()):
        totals.add(result)
        digests.add(result.digest)
        assert result.operations >= LEAST_OPERATIONS
        assert len(result.faults) >= LEAST_FAULTS
    assert not totals.bad, explain(totals)
    assert totals.seeds == len(digests) == count
    assert totals.missing() == [] or count < SEEDS


@pytest.mark.parametrize("peers", OTHER_SIZES)
def test_promises_hold_in_clusters_of_other_sizes(peers: int) -> None:
    """Goal: P2 to P4 hold with one and two owners, and with more peers than replicas."""
    totals = Totals()
    for result in run_seeds(range(OTHER_SIZES[peers]), run_seed, Options(peers=peers, habits=Habits(keys=8))):
        totals.add(result)
    assert not totals.bad, explain(totals)


@pytest.mark.parametrize("count", only([2], [SEEDS]))
def test_promises_hold_if_owners_cache_every_listing(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (INDEX-6, SEEK-6): otherwise the few keys of a run leave too few tombstones for that."""
    monkeypatch.setattr(seek, "MIN_CACHED_BYTES", 0)
    totals = Totals()
    for seed in range(count):
        totals.add(run_seed(seed, Options(peers=3 + seed % 2)))
    assert not totals.bad, explain(totals)


def test_promises_hold_while_whole_machines_join_drain_and_die() -> None:
    totals = Totals()
    for seed in range(few(1, 150)):
        totals.add(run_seed(seed, Options(peers=4 - seed % 3, disks=2 + (seed % 5 == 4))))
    assert not totals.bad, explain(totals)
    assert sum(totals.faults[name] > 0 for name in MACHINE_FAULTS) >= few(1, len(MACHINE_FAULTS))


@pytest.mark.soak
def test_promises_hold_over_thousands_of_seeds() -> None:
    """Goal: P2 to P4 hold over thousands of seeds."""
    totals = Totals()
    for result in run_seeds(seeds(20, 3_000, first=10_000), run_seed, Options(), jobs=os.cpu_count() or 1):
        totals.add(result)
    assert not totals.bad, explain(totals)


def test_the_same_seed_gives_the_same_run() -> None:
    """Goal: a run does not depend on its process, on earlier runs there, or on whether its story is kept."""
    other, told = run_seed(3, Options(operations=100)), run_seed(4, story=True, details=True)
    assert digests_elsewhere("tools.lab.sim.registers.world", "run_seed", 4) == {told.digest}
    assert other.lines == [] and len(told.lines) > 1000


@pytest.mark.parametrize(
    "name", only([name for name in REGISTER_CONTROLS if name != "lying_disk"], ["lying_disk"])
)
def test_a_missing_safeguard_is_caught(name: str) -> None:
    """Goal (negative controls): without the safeguard a check fails within a few seeds. With it the same seed passes."""
    control = REGISTER_CONTROLS[name]
    caught = control.hunt(FIRST_SEED[name])
    assert caught is not None, f"nobody noticed within {control.seeds} seeds: {control.breaks}"
    healthy = control.run(caught.seed, unsafe=False)
    assert healthy.ok, healthy.problems


def test_a_control_fails_at_once_if_its_safeguard_was_renamed() -> None:
    with pytest.raises(AttributeError, match="seatbelt"):
        Replaced(Options, "seatbelt", None)


def ends_well(schedule: Schedule, seeds: int = SCHEDULED, evict_after_s: float | None = None) -> list[Result]:
    """Run the schedule with several seeds, check that none has a problem, and return the results."""
    options = Options(schedule=schedule, evict_after_s=evict_after_s)
    results = [run_seed(seed, options) for seed in range(seeds)]
    for result in results:
        assert result.ok, f"seed {result.seed}: {result.problems}"
    return results


def noticed(schedule: Schedule, unsafe: str, first: int = 0) -> bool:
    """Whether a check fails for one of twenty seeds without this safeguard."""
    with REGISTER_CONTROLS[unsafe].removed():
        return not all(run_seed(seed, Options(schedule=schedule)).ok for seed in range(first, first + 20))


def test_partitions_that_move_away_and_back_lose_no_row_and_leave_no_stray_copy() -> None:
    """Schedule 1: partitions move from one peer to another and back, and both hear late of the changes. No peer deletes the
    last copy of a row, reads are right, and in the end only the owners hold the rows. (For chunks see test_schedules.)"""
    results = ends_well(ringschedules.there_and_back, few(2, 5))
    assert sum(result.safeguards["stale epoch refused"] for result in results) > 0
    assert sum(result.safeguards["partitions or rows discarded"] for result in results) > 0
    assert noticed(ringschedules.there_and_back, "keep_former_rows")


def test_a_restart_with_one_peer_down_one_joining_and_one_behind_loses_nothing() -> None:
    """Schedule 3: all peers restart, except for one that stays down, while a new one joins and another is in an old epoch.
    Placement is right and nothing is lost, also if another peer dies later. (Without the merge, or if former owners keep
    rows, a check fails.)"""
    ends_well(ringschedules.restart_with_one_behind)
    for unsafe in ("final_before_merged", "keep_former_rows"):
        assert noticed(ringschedules.restart_with_one_behind, unsafe), unsafe


def test_reads_agree_after_one_of_two_owners_that_accepted_a_change_is_replaced() -> None:
    """Schedule 4: two owners accept a change. One of them, its coordinator, dies and is replaced. Later reads agree, as the
    new owner merges the rows of a majority."""
    results = ends_well(ringschedules.accepted_on_two)
    assert sum(result.safeguards["accepted on two"] for result in results) >= SCHEDULED / 2, (
        "or it was not tested"
    )
    assert noticed(ringschedules.accepted_on_two, "merge_one_source", first=4)


def test_a_ring_change_that_waits_for_a_dead_peer_ends_by_itself() -> None:
    """Goal: a fourth peer joins three, and one of the four dies for good. The change of the ring ends without it."""
    ends_well(ringschedules.dies_over_a_join, evict_after_s=2.0)


def test_a_full_disk_does_not_hold_up_a_join() -> None:
    ends_well(ringschedules.full_bystander)


def test_the_command_reports_a_batch() -> None:
    """Goal: `atoll sim` prints faults, safeguards and the verdict, and exits with 0."""
    result = CliRunner().invoke(sim, ["--seeds", "2", "--jobs", "1", "--operations", "40"])
    assert result.exit_code == 0, result.output
    assert "every promise held" in result.output
    assert "conflict refused" in result.output and "partition" in result.output


def test_the_story_option_prints_the_faults_operations_and_messages_of_a_seed() -> None:
    """Goal: `--story` prints the faults and operations of one seed, and with `--messages` also its messages."""
    result = CliRunner().invoke(sim, ["--seed", "3", "--story", "--messages", "--operations", "40"])
    assert result.exit_code == 0, result.output
    for words in ("!! ", "serves", "put-if-absent", "answers p", "digest"):
        assert words in result.output


def test_the_story_of_a_failed_seed_names_the_broken_promise_and_the_faults() -> None:
    """Goal: the story of a failed seed names the broken guarantee, the operations that contradict each other, and the faults
    around them."""
    control = REGISTER_CONTROLS["no_identity_round"]
    caught = control.hunt(FIRST_SEED[control.name])
    assert caught is not None
    result = control.run(caught.seed, unsafe=True, story=True)
    output = io.StringIO()
    tell(result, Console(file=output, width=200))
    text = output.getvalue()
    assert "P3 broken at k" in text and "none of these can come next" in text
    assert "!! " in text and " -> " in text
    assert len(text.splitlines()) < 120


def test_the_unsafe_option_names_the_seed_that_fails_without_the_safeguard() -> None:
    """Goal: `--unsafe` names the seed that failed without the safeguard. An unknown name is a usage error that lists the
    names."""
    result = CliRunner().invoke(sim, ["--unsafe", "h_not_durable", "--seeds", "4"])
    assert result.exit_code == 0, result.output
    assert "caught by seed" in result.output
    wrong = CliRunner().invoke(sim, ["--unsafe", "seatbelt"])
    assert wrong.exit_code == 2
    assert "h_not_durable" in wrong.output


def test_a_run_limited_to_few_operations_is_short_and_passes() -> None:
    """Goal: a run with `--operations 100` is short and passes."""
    result = run_seed(3, Options(operations=100))
    assert result.ok and 100 <= result.operations < 500, result.problems


@pytest.mark.parametrize(
    "command",
    [
        "registers --peers 5 --operations 40",
        "--peers 5",
        "objects",
        "objects --peers 4",
        "objects --disks 2",
        "objects --hours 0.5",
    ],
)
def test_the_replay_command_of_a_failed_seed_has_the_options_of_its_run(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the command that is printed for a bad seed has the options that shaped the run."""

    def bad(seed: int, options: object, story: bool = False) -> Result:
        return Result(seed, ["broken"], 0, 0.0, "", Counter(), Counter(), Counter(), [])

    monkeypatch.setattr("tools.lab.sim.command.run_seed", bad)
    monkeypatch.setattr("tools.lab.sim.command._run_with_progress", bad)
    result = CliRunner().invoke(sim, [*command.split(), "--seed", "7"])
    named = f"registers {command}" if command.startswith("--") else command
    assert f"(replay: atoll sim {named} --seed 7 --story)" in result.output
