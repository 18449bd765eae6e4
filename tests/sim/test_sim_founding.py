"""Machines never found two clusters, whatever the order of starts, crashes and lost volumes, and need each rule for it."""

import pytest
from click.testing import CliRunner

from tests.support.effort import few, seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.batch import run_seeds
from tools.lab.sim.command import sim
from tools.lab.sim.founding.controls import FOUNDING_CONTROLS
from tools.lab.sim.founding.world import machine_totals, run_machine_seed

SECOND, DIFFERENT = "holds a second cluster", "different lists or options"
SHOWN_BY = {
    "majority_founds": (23, SECOND), "no_acceptance": (24, SECOND), "any_list": (3, DIFFERENT),
    "any_terms": (43, DIFFERENT), "accept_in_memory": (31, SECOND), "accept_another": (15, SECOND),
    "no_ticket": (329, "has agreed to found another cluster"), "forget_member": (38, SECOND),
}  # fmt: skip
"""Control -> the seed at which its search begins, and what goes wrong."""


def test_machines_found_one_cluster_under_faults_and_all_disks_enter_it() -> None:
    """Goal (FOUND-3 to FOUND-8): no second cluster, none of machines that differ, and no disk waits for ever."""
    totals = machine_totals()
    for result in run_seeds(range(few(45, 1_000)), run_machine_seed, None):
        totals.add(result)
    assert not totals.bad, f"seed {totals.bad[0].seed}: {totals.bad[0].problems}"
    assert totals.missing() == []
    assert totals.outcomes["founded"] > totals.seeds / 2


@pytest.mark.slow
@pytest.mark.parametrize("rule", FOUNDING_CONTROLS)
def test_a_missing_rule_of_the_founding_is_caught(rule: str) -> None:
    """Goal (negative controls): without the rule a seed fails for the expected reason. With it the same seed passes."""
    first, problem = SHOWN_BY[rule]
    caught = FOUNDING_CONTROLS[rule].hunt(first)
    assert caught is not None and problem in caught[1], FOUNDING_CONTROLS[rule].breaks
    assert run_machine_seed(caught[0]).problems == []


@pytest.mark.slow
def test_the_same_seed_gives_the_same_founding_in_every_process() -> None:
    digest = run_machine_seed(7).digest
    assert run_machine_seed(7, story=True).digest == digest
    assert digests_elsewhere("tools.lab.sim.founding.world", "run_machine_seed", 7) == {digest}


def test_the_command_reports_foundings_and_a_missing_rule() -> None:
    result = CliRunner().invoke(sim, ["founding", "--seeds", "2", "--jobs", "1"])
    assert result.exit_code == 0 and "every promise held" in result.output, result.output
    result = CliRunner().invoke(sim, ["founding", "--unsafe", "any_list"])
    assert result.exit_code == 0 and "any_list: caught by seed" in result.output, result.output


@pytest.mark.soak
def test_thousands_of_seeds_pass() -> None:
    for result in run_seeds(seeds(20, 5_000), run_machine_seed, None):
        assert not result.problems, f"seed {result.seed}: {result.problems}"
