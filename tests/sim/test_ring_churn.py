"""Members of a large cluster fail, join and leave on virtual time, with gossip, ring and removal together
(tools/lab/churn)."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from functools import partial

import pytest
from click.testing import CliRunner

from tests.support.effort import SEED, few, seconds
from tools.lab.churn.command import ring_churn, summary
from tools.lab.churn.faults import Pace
from tools.lab.churn.machine import HASTY
from tools.lab.churn.run import ChurnResult, ChurnRun, Options, run_seed

QUICK = Pace().faster(5.0)
"""Removal after three minutes, and a change of the ring every half minute."""


def sound(result: ChurnResult) -> None:
    assert result.ok, "\n".join([*result.problems, summary(result)])


def test_fast_churn_of_many_members_removes_no_living_one_and_ends_in_agreement() -> None:
    """Goal: with fast churn no living member is removed, and in the end all members agree."""
    result = run_seed(2, Options(members=few(30, 200), seconds=180.0, pace=QUICK))
    sound(result)
    assert result.epochs > 10 and result.outcomes["acknowledged"] > 300


@pytest.mark.soak
def test_an_hour_of_faults_among_40_members_removes_no_living_one_and_ends_in_agreement() -> None:
    """Goal: over an hour with 40 members, real periods and every kind of fault, no living member is removed, and in the end
    all members agree."""
    result = run_seed(
        SEED + 3,
        Options(members=few(16, 40), seconds=seconds(1200, 3600), pace=replace(Pace(), away_long_s=800.0)),
    )
    sound(result)
    if seconds(1200, 3600) >= 3600:
        assert result.missing() == []
        assert result.safeguards["removed because it was dead"] > 0


@pytest.mark.slow
def test_a_seed_repeats_a_run_exactly() -> None:
    """Goal: the same seed gives the same run, message for message, and another seed another one."""
    options = Options(members=few(8, 16), seconds=few(60, 240), pace=QUICK)
    first, again = run_seed(7, options), run_seed(7, options, story=True)
    assert first.digest == again.digest and first.datagrams == again.datagrams
    assert again.lines and run_seed(8, options).digest != first.digest


@pytest.mark.parametrize("second", ["down", "frozen"])
def test_overlapping_absences_count_as_one(second: str) -> None:
    """Goal: an absence lasts from the beginning of its first reason to the end of its last one."""
    fleet = ChurnRun(1, Options(members=3)).fleet
    machine = fleet.machines[0]
    steps = [(fleet.away, "frozen"), (fleet.away, second), (fleet.back, "frozen"), (fleet.back, second)]
    with closing(fleet.loop):
        for now, (step, reason) in zip((10.0, 20.0, 30.0, 30.0), steps, strict=True):
            fleet.loop.now = now
            step(machine, reason)
            assert fleet.away_s(machine, 60.0) == now - 10.0
    assert not fleet.is_away(machine)


@pytest.mark.slow
def test_gossip_traffic_is_counted_only_during_the_phase_of_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: traffic is counted over the same time as the members' seconds, however long the run goes on afterwards."""
    run = ChurnRun(
        1, Options(members=12, seconds=60.0, pace=replace(Pace(), away_long_s=10.0, evict_after_s=200.0))
    )
    air, readings = run.fleet.air, list[tuple[int, int, int]]()

    async def read_before(phase: Callable[[], Awaitable[None]]) -> None:
        readings.append((air.packets, air.bytes, air.tcp_bytes))
        await phase()

    monkeypatch.setattr(run.faults, "run", partial(read_before, run.faults.run))
    monkeypatch.setattr(run.faults, "calm", partial(read_before, run.faults.calm))
    result = run.run()
    sound(result)
    assert result.virtual_s > 240.0  # the run waited for a machine that was away for long
    assert 0 < result.member_seconds <= 12 * 60.0
    sent = [end - start for start, end in zip(*readings, strict=True)]
    assert [result.datagrams, result.udp_bytes, result.tcp_bytes] == sent


@pytest.mark.slow
def test_the_check_reports_members_that_are_removed_too_early() -> None:
    """Goal (negative control): if members are removed too early, the check reports false removals. With the normal wait the
    same run passes."""
    options = Options(members=few(10, 16), seconds=300.0)
    hasty = run_seed(1, replace(options, unsafe=frozenset({HASTY})))
    assert hasty.false_removals > 0 and not hasty.ok
    sound(run_seed(1, options))


def test_the_command_prints_the_events_and_the_verdict() -> None:
    """Goal: the command prints what happened and the verdict."""
    level = logging.getLogger("peer").level
    result = CliRunner().invoke(ring_churn, ["--members", "12", "--hours", "0.05", "--seed", "3", "--story"])
    assert logging.getLogger("peer").level == level
    assert result.exit_code == 0, result.output
    assert "everything is in order; faults begin" in result.output
    assert "no member was removed wrongly, and at the end all members agreed" in result.output


@pytest.mark.soak
def test_two_hours_of_churn_of_200_members_remove_no_living_one_and_end_in_agreement() -> None:
    """Goal: over two hours no living member is removed, every kind of fault occurs, and in the end all members agree."""
    options = Options(members=few(30, 200), seconds=seconds(300, 7200))
    result = run_seed(SEED + 1, options)
    sound(result)
    assert result.missing() == [] or options.seconds < 7200


@pytest.mark.soak
def test_a_day_of_churn_of_200_members_removes_no_living_one_and_ends_in_agreement() -> None:
    """Goal: over a virtual day with 200 members no living member is removed, and in the end all members agree."""
    sound(run_seed(SEED + 2, Options(members=few(20, 200), seconds=seconds(600, 86_400))))
