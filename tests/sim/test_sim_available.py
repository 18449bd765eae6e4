"""Goal (P9): while faults strike only a minority, no request fails."""

import os
from dataclasses import replace

import pytest
from click.testing import CliRunner

from peer.replication.quorum import Round
from tests.support.effort import only, seeds
from tools.lab.sim.batch import Totals, run_seeds
from tools.lab.sim.command import sim
from tools.lab.sim.faults.minority import EXPECTED_FAULTS, EXPECTED_SAFEGUARDS
from tools.lab.sim.objects.world import MINORITY, run_object_seed
from tools.lab.sim.registers.world import Options, run_seed


def test_no_request_fails_while_a_majority_is_up():
    results = [run_seed(seed, Options(minority=True)) for seed in range(2)]
    assert [result.problems for result in results] == [[], []]
    assert sum(result.safeguards["served during an outage"] for result in results) > 100


def test_the_judge_notices_requests_that_wait_for_a_struck_peer(monkeypatch):
    start = Round.start
    monkeypatch.setattr(Round, "start", lambda self, targets, spares=(): start(self, targets))
    result = CliRunner().invoke(sim, ["registers", "--minority", "--seeds", "2", "--jobs", "1"])
    assert result.exit_code == 1 and "P9 broken" in result.output
    assert "replay: atoll sim registers --minority --seed" in result.output


@pytest.mark.parametrize("seed", only([1], range(2, 8)))
def test_no_request_for_an_object_fails(seed):
    result = run_object_seed(seed, replace(MINORITY, peers=4, faulty_s=15.0))
    assert result.problems == [] and result.operations > 100


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["7495506", "12406928"], ids=["part written twice", "join repeated"])
def test_seeds_that_once_failed(seed):
    result = CliRunner().invoke(sim, ["objects", "--minority", "--disks", "2", "--seed", seed, "--jobs", "1"])
    assert result.exit_code == 0, result.output


@pytest.mark.soak
@pytest.mark.parametrize(
    ("run", "options", "count"),
    [(run_seed, Options(minority=True), 1000), (run_object_seed, MINORITY, 200)],
    ids=["registers", "objects"],
)
def test_many_seeds(run, options, count):
    totals = Totals(EXPECTED_FAULTS, EXPECTED_SAFEGUARDS)
    for result in run_seeds(seeds(2, count), run, options, jobs=os.cpu_count() or 1):
        totals.add(result)
    assert not [(bad.seed, bad.problems[0]) for bad in totals.bad]
    assert totals.missing() == [] or totals.seeds < count
