"""The whole failure detector on virtual time: detection, false alarms, stalls and partitions."""

import math
from dataclasses import astuple, replace

import pytest
from click.testing import CliRunner

from gossip.config import Config
from gossip.messages import ALIVE, DEAD
from tests.support.effort import few, only
from tools.lab.sim.gossip.experiments import (
    Report,
    cut_off,
    expected_failure,
    gossip_sim,
    measure,
    notice_s,
    stalls,
)
from tools.lab.sim.gossip.world import World

NO_TCP = replace(Config(), tcp_probe=False)


def test_the_formula_for_failed_probes_gives_known_values() -> None:
    """Goal: the expected share of failed probes, with which the simulation is compared, is right."""
    assert expected_failure(0.0) == 0.0
    assert expected_failure(0.3) == pytest.approx(0.51 * 0.7599**3)
    assert expected_failure(1.0) == 1.0


@pytest.mark.slow
@pytest.mark.parametrize(("loss", "size", "seconds"), [(0.3, 40, 60.0), (0.1, 60, 120.0), (0.2, 40, 60.0)])
def test_failed_probes_match_the_formula(loss: float, size: int, seconds: float) -> None:
    """Goal: without TCP the share of failed probes is (1-(1-p)^2)(1-(1-p)^4)^3, within 3.5 sigma."""
    world = World(size, loss, 11, NO_TCP)
    world.run(seconds)
    stats = world.stats()
    share = expected_failure(loss)
    sigma = math.sqrt(stats.probes * share * (1 - share))
    assert stats.probes > 1000
    assert abs(stats.probes_failed - stats.probes * share) < 3.5 * sigma + 1


def test_a_crash_is_noticed_by_all() -> None:
    """Goal: a crashed member is suspected within 10 s, and declared dead by all others within the time limits of a
    suspicion."""
    report = measure(50, 0.0, 5.0, 2)
    shortest, longest = Config().suspicion_s(50)
    assert report.first_suspicion_s is not None and report.first_suspicion_s < 10.0
    assert report.first_death_s is not None and report.last_death_s is not None
    assert shortest - 1e-6 <= report.first_death_s - report.first_suspicion_s <= longest
    assert report.last_death_s - report.first_death_s < 2.0
    assert (report.noticed, report.false_deaths) == (49, 0)
    # One ping and one ack for each member and second, and hardly any other datagram.
    assert 1.8 < report.packets_per_s < 2.2


def test_packet_loss_gets_no_healthy_member_declared_dead() -> None:
    """Goal: with 10 and 30 % loss a crashed member is declared dead, and no healthy one."""
    for loss in (0.1, 0.3):
        report = measure(40, loss, 40.0, 3)
        assert report.false_deaths == 0
        assert report.noticed == 39


def test_a_seed_repeats_a_run_exactly() -> None:
    """Goal: the same seed gives the same figures, with and without encryption. Another seed gives others."""

    def numbers(report: Report) -> tuple[object, ...]:
        return astuple(report)[:-1]

    first, again = measure(12, 0.2, 10.0, 5), measure(12, 0.2, 10.0, 5)
    assert numbers(first) == numbers(again)
    assert numbers(measure(12, 0.2, 10.0, 6)) != numbers(first)
    sealed = measure(12, 0.2, 10.0, 5, encrypted=True)
    assert numbers(sealed) == numbers(measure(12, 0.2, 10.0, 5, encrypted=True))
    assert sealed.noticed == 11


@pytest.mark.parametrize("length_s", only([0.6, 1.5, 15.0], [0.2, 0.95, 4.0, 60.0]))
def test_stalled_members_do_not_make_healthy_ones_look_dead(length_s: float) -> None:
    """Goal: if a third of the members stall repeatedly, each at the worst moment, they suspect none of the others."""
    report = stalls(24, 8, length_s, 1)
    assert (report.false_deaths, report.false_suspicions) == (0, 0)
    lossy = stalls(24, 8, length_s, 2, loss=0.1, rounds=3)
    assert lossy.false_deaths == 0


def test_without_the_safeguards_stalls_cause_false_suspicions() -> None:
    """Goal (negative control): without the safeguards, members that stall repeatedly do suspect healthy ones."""
    report = stalls(24, 8, 1.5, 1, replace(Config(), late_s=1e12), drain_first=False)
    assert report.false_suspicions > 0


def test_no_member_is_declared_dead_if_all_stall_together() -> None:
    """Goal: if all members stall together, as on a suspended machine, none is declared dead."""
    world = World(9, 0.0, 4)
    for index in range(9):
        world.stall(world.nodes[index], 3.0, 45.0)
    world.run(120.0)
    assert world.stats().deaths == 0
    assert all(m.state == ALIVE for node in world.nodes.values() for m in node.swim.members.known.values())


def test_a_member_declared_dead_during_a_stall_is_alive_again_within_seconds() -> None:
    """Goal: a member declared dead during a stall of a minute is alive for the others again within seconds."""
    world = World(10, 0.0, 8)
    world.stall(world.nodes[3], 2.0, 60.0)
    subject = world.nodes[3].swim.me.id
    others = [node.swim for node in world.nodes.values() if node.index != 3]
    world.run(60.0)
    assert all(swim.members.known[subject].state == DEAD for swim in others)
    world.run(70.0)
    assert all(swim.members.known[subject].state == ALIVE for swim in others)


@pytest.mark.parametrize("minutes", only([1], [30]))
def test_the_sides_of_a_network_partition_merge_when_it_ends(minutes: int) -> None:
    """Goal: the two sides of a partition declare each other dead, and merge by themselves when the network is repaired."""
    world = World(12, 0.0, 9)
    world.islands = [index % 3 == 0 for index in range(12)]
    world.run(60.0 * minutes)
    for node in world.nodes.values():
        for member in node.swim.members.known.values():
            across = (int(member.id, 16) % 3 == 0) != world.islands[node.index]
            assert (member.state == DEAD) == across
    world.islands = None
    world.run(60.0 * minutes + 90.0)
    assert all(m.state == ALIVE for node in world.nodes.values() for m in node.swim.members.known.values())


def test_a_host_that_was_cut_off_does_not_make_the_others_believe_each_other_dead(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: the disks of one host confirm each other's suspicions, but their verdicts do no harm when it returns. Without
    the hearing they do (negative control)."""
    seeds = range(few(8, 200))
    assert not any(cut_off(12, 4, 15.0, seed) for seed in seeds)
    monkeypatch.setattr(Config, "hearing_s", lambda self, members: 0.0)
    assert any(cut_off(12, 4, 15.0, seed) for seed in seeds)


@pytest.mark.parametrize(("size", "disks"), [(12, 4), (4, 4), (3, 3)])
def test_the_hearing_does_not_delay_a_real_death(
    size: int, disks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: all know of a dead disk as soon as without the hearing, also if there is only one host."""
    times_s = [notice_s(size, disks, 1, seed) for seed in range(3)]
    monkeypatch.setattr(Config, "hearing_s", lambda self, members: 0.0)
    assert times_s == [notice_s(size, disks, 1, seed) for seed in range(3)]
    assert max(times_s) < Config().suspicion_s(size)[1]


def test_the_command_prints_a_line_for_each_run() -> None:
    """Goal: `gossip_sim` runs each experiment and prints a line for each run."""
    runner = CliRunner()
    result = runner.invoke(gossip_sim, ["--members", "8", "--loss", "0", "--loss", "0.1", "--seconds", "3"])
    assert result.exit_code == 0, result.output
    assert len(result.output.splitlines()) == 3
    result = runner.invoke(gossip_sim, ["--members", "8", "--stall", "1"])
    assert result.exit_code == 0 and "false_deaths=0" in result.output
    result = runner.invoke(gossip_sim, ["--members", "2", "--host-disks", "2"])
    assert result.exit_code == 0 and "after 0 of 40 cuts" in result.output
    assert runner.invoke(gossip_sim, ["--members", "8", "--seconds", "0"]).exit_code == 2


@pytest.mark.soak
@pytest.mark.parametrize("loss", [0.0, 0.05, 0.1])
def test_a_crash_among_a_thousand_members_is_noticed_by_all_without_false_deaths(loss: float) -> None:
    """Goal: among a thousand members a crash is noticed by all, and no healthy member is declared dead."""
    members = few(100, 1000)
    report = measure(members, loss, 30.0, 1)
    _, longest = Config().suspicion_s(members)
    assert report.noticed == members - 1 and report.false_deaths == 0
    assert report.last_death_s is not None and report.last_death_s < longest + 10.0


@pytest.mark.soak
@pytest.mark.parametrize("length_s", [0.2, 2.0, 20.0, 60.0])
def test_stalls_among_two_hundred_members_cause_no_false_deaths(length_s: float) -> None:
    """Goal: repeated stalls among two hundred members, with 5 % loss, cause no false deaths."""
    report = stalls(few(40, 200), few(12, 60), length_s, 1, loss=0.05)
    assert report.false_deaths == 0
