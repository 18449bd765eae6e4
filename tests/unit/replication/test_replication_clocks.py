"""The two times (CLOCK-1 to CLOCK-7): the rules by themselves, then between simulated peers."""

import asyncio
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.jobs import clocks
from peer.base.jobs.clocks import AGREE_S, DOUBT_S, Clocks
from peer.base.jobs.setbacks import MAX_SPANS, STEP_S
from peer.replication import messages
from peer.replication.timekeeper import ASKED_AT_REST, EVERY_S, FORGET_S, KEEP_EVERY_S, PATIENCE_S, Timekeeper
from tests.support.replication.world import Peer, SimPeers, simulate
from tests.support.waiting import until
from tools.lab.sim.machine.env import WALL_START_S

DAY_S = 86_400
FAR = st.integers(10, 20 * 365 * DAY_S).flatmap(lambda far: st.sampled_from([far, -far]))
NEAR = st.floats(-1, 1)


class Machine:
    """A process whose clock is `error_s` off. Results are in seconds off the true time."""

    def __init__(self, error_s=0.0, others=()):
        self.true_s, self.error_s, self.clocks = WALL_START_S, error_s, None
        self.start()
        self.clocks.compared([self.clocks.offset(int((self.true_s + one) * 1e6)) for one in others])

    def start(self, off_s=0, error_s=None):
        kept = self.clocks and self.clocks.trusted()
        setbacks = self.clocks and self.clocks.setbacks.kept()
        self.error_s = self.error_s if error_s is None else error_s
        self.true_s += off_s
        began_s = self.true_s
        self.clocks = Clocks(lambda: int((self.true_s + self.error_s) * 1e6), lambda: self.true_s - began_s)
        self.clocks.begin(kept, setbacks, rebooted=off_s > 0)
        self.clocks.known = True

    def run(self, for_s):
        self.clocks.cautious_us()
        self.true_s += for_s

    def stamp(self):
        """The date that an object gets now, and the true one."""
        return asyncio.run(self.clocks.stamp_us()), self.true_s

    def error_of(self, stamp):
        """By how much later than its true date an object begins to age."""
        self.clocks.cautious_us()
        return self.clocks.setbacks.corrected_us(stamp[0]) / 1e6 - stamp[1]

    @property
    def time(self):
        return pytest.approx(self.clocks.time_us() / 1e6 - self.true_s, abs=AGREE_S)

    @property
    def cautious(self):
        return self.clocks.cautious_us() / 1e6 - self.true_s


@given(FAR, st.lists(NEAR, min_size=2, max_size=5))
def test_one_machine_of_three_or_more_corrects_its_clock(error_s, others):
    machine = Machine(error_s, others)
    assert machine.time == 0 and abs(machine.cautious) <= AGREE_S


@given(FAR, st.lists(NEAR, min_size=1, max_size=5))
def test_a_wrong_machine_does_not_move_the_others(error_s, others):
    machine = Machine(0, [error_s, *others])
    assert machine.clocks.time_us() == machine.clocks.cautious_us() == machine.true_s * 1_000_000


@given(FAR)
def test_of_two_machines_each_keeps_its_time_and_the_earlier_clock_is_the_cautious_one(error_s):
    wrong, right = Machine(error_s, [0]), Machine(0, [error_s])
    assert (wrong.time, right.time) == (error_s, 0)
    assert [wrong.cautious, right.cautious] == pytest.approx([min(0, error_s)] * 2, abs=0.01)


def test_without_a_majority_the_earliest_clock_is_the_cautious_one():
    machine = Machine(900, [900, -60, 0])
    assert (machine.time, machine.cautious) == (900, pytest.approx(-60))


@given(FAR, FAR)
def test_a_clock_that_is_set_while_the_peer_runs_moves_neither_time(first_s, then_s):
    machine = Machine(first_s, [0, 0])
    machine.error_s = then_s
    assert machine.time == 0 and abs(machine.cautious) < 0.01


@given(st.integers(8, 9_000), st.booleans(), st.lists(st.integers(1, 20_000), min_size=1, max_size=4))
def test_a_lone_machine_believes_a_leap_after_a_day_of_running(days, while_off, runs_s):
    machine = Machine()
    machine.run(100)
    machine.error_s = days * DAY_S
    if while_off:
        machine.start()
    for run_s in runs_s:
        machine.run(run_s)
        machine.start()
    machine.run(DOUBT_S - sum(runs_s) - 1)
    assert abs(machine.cautious) < 0.01 and machine.time == days * DAY_S
    assert machine.clocks.leap() == pytest.approx((days * DAY_S, 1), abs=0.01)
    machine.run(2)
    assert machine.cautious == pytest.approx(days * DAY_S) and machine.clocks.leap() is None


def test_a_clock_that_is_set_right_ends_the_doubt_and_its_next_leap_is_doubted_anew():
    machine = Machine()
    machine.run(1)
    machine.error_s = 400 * DAY_S
    machine.run(DOUBT_S - 10)
    machine.error_s = 0
    assert machine.clocks.leap() is None
    machine.error_s = 400 * DAY_S
    machine.run(DOUBT_S - 10)
    assert abs(machine.cautious) < 0.01


def test_a_second_leap_does_not_ride_on_the_doubt_of_the_first():
    machine = Machine()
    machine.run(1)
    machine.error_s = 8 * DAY_S
    machine.run(DOUBT_S - 10)
    machine.error_s = 400 * DAY_S
    machine.run(20)
    assert machine.cautious == pytest.approx(8 * DAY_S)


def test_a_machine_that_runs_for_hours_each_month_follows_its_clock_some_months_late():
    machine = Machine()
    for _ in range(24):
        machine.run(8 * 3600)
        machine.start(off_s=30 * DAY_S)
    assert -200 * DAY_S < machine.cautious < 0


def test_a_lone_machine_follows_a_leap_of_less_than_a_week():
    machine = Machine()
    machine.run(1)
    machine.start(off_s=6 * DAY_S)
    assert machine.cautious == 0 and machine.clocks.leap() is None


@given(st.integers(0, 300), st.lists(st.tuples(st.integers(1, 2 * DAY_S), st.booleans()), max_size=4))
def test_what_is_stored_while_the_clock_is_far_behind_ages_from_its_true_date(off_days, runs):
    machine = Machine()
    before = machine.stamp()
    machine.run(DAY_S)
    machine.start(off_days * DAY_S, error_s=-9_000 * DAY_S)
    stamps = [machine.stamp()]
    assert stamps[0][0] > before[0] and machine.clocks.setback()
    for run_s, restarts in runs:
        machine.run(run_s)
        stamps.append(machine.stamp())
        if restarts:
            machine.start()
    machine.error_s = 0
    assert not machine.clocks.setback()
    machine.run(DOUBT_S + 1)
    assert all(-1 <= machine.error_of(stamp) <= STEP_S + 1 for stamp in stamps)
    assert machine.error_of(before) == 0


def test_a_clock_that_goes_on_from_where_it_stopped_ages_nothing_when_it_is_set():
    machine = Machine()
    for _ in range(MAX_SPANS + 1):
        machine.run(DAY_S)
        machine.start(3 * DAY_S, error_s=-3 * DAY_S)
        machine.run(60)
        stamp, machine.error_s = machine.stamp(), 0
        assert 0 <= machine.error_of(stamp) <= STEP_S
    assert len(machine.clocks.setbacks.misdated) == MAX_SPANS


def test_right_clocks_and_leaps_that_are_undone_delay_no_rule():
    machine = Machine()
    for error_s in (0, 400 * DAY_S, 0):
        machine.start(2 * DAY_S)
        machine.run(60)
        machine.error_s = error_s
        machine.run(60)
        machine.error_s = 0
        assert not machine.clocks.setback() and not machine.clocks.setbacks.misdated


def test_a_clock_that_was_ahead_serves_signatures_at_once_and_dates_after_a_day():
    machine = Machine(400 * DAY_S)
    machine.start(error_s=0)
    assert machine.time == machine.cautious == 0
    assert machine.clocks.setback() == pytest.approx((400 * DAY_S, DOUBT_S))
    machine.run(DOUBT_S)
    assert not machine.clocks.setback() and machine.error_of(machine.stamp()) == 0


# --- between peers


def keeping(peer: Peer, days: float = 0) -> Timekeeper:
    peer.env.skew_s = days * DAY_S
    keeper = Timekeeper(peer.replica, peer.rows)
    peer.env.spawn(keeper.run())
    return keeper


def days_off(world: SimPeers, time_us: int) -> float:
    return round((time_us / 1e6 - WALL_START_S - world.now) / DAY_S, 3)


def cautious(peer: Peer) -> float:
    return days_off(peer.world, peer.env.clocks.cautious_us())


async def in_zones(world: SimPeers, *zones: str) -> None:
    for peer, zone in zip(world.peers, zones, strict=True):
        peer.member = replace(peer.member, zone=zone)
    await world.found()


def test_a_machine_has_one_vote_however_many_peers_it_runs():
    async def scenario(world, *peers):
        await in_zones(world, "big", "big", "big", "b", "c")
        for peer, days in zip(peers, (400, 400, 400, 0, 0), strict=True):
            keeping(peer, days)
        await asyncio.sleep(2 * EVERY_S)
        assert [(days_off(world, peer.env.wall_us()), cautious(peer)) for peer in peers] == [(0, 0)] * 5

    simulate(scenario, peers=5, founded=False)


def test_a_starting_peer_has_no_cautious_time_until_another_machine_answers():
    async def scenario(world, a, b, c):
        await in_zones(world, "a", "b", "c")
        keeping(b), keeping(c)
        world.isolate(a)
        keeping(a, 3)
        await asyncio.sleep(3 * PATIENCE_S)
        assert a.env.clocks.cautious_us() == 0, "a new disk has nothing to hold its clock against"
        world.join_up()
        await until(lambda: a.env.clocks.known)
        assert cautious(a) == 0
        await asyncio.sleep(1)
        await a.restart()
        world.isolate(a)
        keeping(a, 400)
        await asyncio.sleep(PATIENCE_S - 5)
        assert a.env.clocks.cautious_us() == 0
        await until(lambda: a.env.clocks.known)
        assert cautious(a) == 0 and a.env.clocks.leap()

    simulate(scenario, founded=False)


def test_a_machine_whose_only_witness_goes_away_stays_cautious():
    async def scenario(world, a, b):
        world.loop.limit_s = 3 * FORGET_S
        await in_zones(world, "a", "b")
        keeping(a, 400), keeping(b)
        await until(lambda: a.env.clocks.known)
        b.crash()
        await asyncio.sleep(FORGET_S + 3 * EVERY_S)
        assert cautious(a) == 0 and a.env.clocks.leap()

    simulate(scenario, peers=2, founded=False)


@pytest.mark.parametrize("days", [3, 400])
def test_a_machine_that_is_cut_off_follows_no_leap_until_another_confirms_it(days, monkeypatch):
    """It has a majority again as soon as the others are back, which is before it has read their clocks."""
    monkeypatch.setattr(clocks, "DOUBT_S", PATIENCE_S)

    async def scenario(world, a, b, c):
        await in_zones(world, "a", "b", "c")
        keeping(a), keeping(b), keeping(c)
        await asyncio.sleep(2 * EVERY_S)
        await a.restart()
        world.isolate(a)
        keeping(a, days)
        await asyncio.sleep(3 * PATIENCE_S)
        assert cautious(a) == 0
        assert a.env.clocks.leap() == (None if days < 7 else (pytest.approx(days * DAY_S, abs=60), None))
        b.env.skew_s = c.env.skew_s = days * DAY_S
        world.join_up()
        await until(lambda: cautious(a) == days, 3 * EVERY_S)

    simulate(scenario, founded=False)


def test_a_new_disk_shares_the_doubt_of_its_machine():
    async def scenario(world, a, b, c):
        await in_zones(world, "nas", "nas", "nas")
        keeping(a)
        await asyncio.sleep(2 * PATIENCE_S)
        a.env.skew_s = 400 * DAY_S
        keeping(b, 400), keeping(c, 400)
        await asyncio.sleep(3 * EVERY_S)
        assert [cautious(peer) for peer in (a, b, c)] == [0, 0, 0]

    simulate(scenario, founded=False)


def test_at_rest_a_few_clocks_are_read_and_all_once_one_has_moved():
    """Goal: the others' clocks move together and without a word, as after a pause of this virtual machine."""

    async def scenario(world, a, *others):
        await in_zones(world, *"abcdefghij")
        keeping(a)
        for peer in others:
            Timekeeper(peer.replica, peer.rows)
        await asyncio.sleep(2.5 * EVERY_S)
        with world.when(int, messages.CLOCK) as asked:
            await asyncio.sleep(3 * EVERY_S)
        assert asked.hits == 3 * ASKED_AT_REST
        for peer in others:
            peer.env.skew_s = DAY_S
        await asyncio.sleep(EVERY_S)
        assert days_off(world, a.env.wall_us()) == 1

    simulate(scenario, peers=10, founded=False)


def test_answers_that_waited_for_a_paused_peer_are_no_readings():
    async def scenario(world, a, b, c):
        await in_zones(world, "a", "b", "c")
        keeping(b), keeping(c)
        comparing = a.env.spawn(Timekeeper(a.replica, a.rows).compare())
        await asyncio.sleep(0)
        a.env.pause()
        await asyncio.sleep(60)
        a.env.resume()
        await comparing
        assert a.env.wall_us() == a.env.own_us()

    simulate(scenario, founded=False)


@pytest.mark.parametrize("days", [0, 400])
def test_the_trusted_time_is_written_only_beside_other_writes_and_at_a_stop(days):
    async def scenario(world, a):
        world.loop.limit_s = 10 * KEEP_EVERY_S
        keeper = keeping(a)
        await asyncio.sleep(3 * EVERY_S)
        a.env.skew_s, sequence, first = days * DAY_S, a.rows.sequence, a.disk.kept(b"clock")
        await asyncio.sleep(3 * KEEP_EVERY_S)
        assert first and a.rows.sequence == sequence
        await a.put(b"busy")
        await until(lambda: a.disk.kept(b"clock") != first, 2 * EVERY_S)
        await asyncio.sleep(2 * KEEP_EVERY_S)
        await keeper.stop()
        await a.restart()
        keeping(a, days)
        await until(lambda: a.env.clocks.known)
        leap = a.env.clocks.leap()
        assert DOUBT_S - leap.left_s == pytest.approx(5 * KEEP_EVERY_S, abs=3 * EVERY_S) if days else not leap

    simulate(scenario, peers=1)


@pytest.mark.parametrize("more", [[], ["boot", [None, 0.0, [[0.0, 900.0]], [[9_000, 9_900, 1_800]]]]])
def test_the_stored_time_of_each_version_is_read(more):
    async def scenario(world, a):
        await a.replica.notes.keep(b"clock", [a.env.own_us(), 0, 0.0, *more])
        keeping(a, -400)
        await until(lambda: a.env.clocks.setback())
        assert days_off(world, await a.env.clocks.stamp_us()) == 0
        assert a.env.clocks.setbacks.corrected_us(9_000 * 10**6) == (10_800 if more else 9_000) * 10**6

    simulate(scenario, peers=1)


def test_a_wrong_leap_that_delays_rules_is_logged(caplog):
    async def scenario(world, a):
        keeping(a, 0)
        now_s = a.env.own_us() // 10**6
        a.env.clocks.setbacks.learn([(now_s - 9 * DAY_S, now_s - 8 * DAY_S, 8 * DAY_S)])
        await asyncio.sleep(3 * EVERY_S)
        assert "rules are late" not in caplog.text
        a.env.clocks.setbacks.learn([(now_s - DAY_S, now_s, 3650 * DAY_S)])
        await until(lambda: "rules are late" in caplog.text)

    simulate(scenario, peers=1)
