"""The samples of the used space, and the forecast that is made of them."""

import asyncio
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Full
from peer.health.status.timeline import growth
from peer.health.status.timeline.growth import DAY_S, DAYS, WEEK, daily, days_left, growth_a_day, merged
from tests.support.status.machines import SETTLED, Machines

NOW_S = 1_800_000_000
GB = 10**9
sizes = st.integers(0, 10**15)
rates = st.integers(0, 10**12)
lengths = st.integers(WEEK + 1, DAYS)
samples = st.lists(st.tuples(st.integers(NOW_S - 50 * DAY_S, NOW_S + 5 * DAY_S), sizes), max_size=80)


@given(st.lists(sizes, max_size=WEEK))
def test_less_than_a_week_shows_no_growth(days: list[int]) -> None:
    assert growth_a_day(days) == 0


@given(st.lists(sizes, max_size=DAYS), sizes)
def test_data_that_shrinks_or_has_rested_for_a_week_shows_no_growth(days: list[int], last: int) -> None:
    assert growth_a_day(sorted(days, reverse=True)) == 0
    assert growth_a_day(days + [last] * (WEEK + 1)) == 0


@given(lengths, rates, sizes, st.integers(0, DAYS))
def test_one_import_leaves_the_growth_as_it_is(length: int, rate: int, imported: int, on: int) -> None:
    assert growth_a_day([day * rate + imported * (day >= on) for day in range(length)]) == rate


@given(lengths, rates, sizes, st.integers(0, DAYS))
def test_one_deletion_hides_the_growth_for_a_week_at_most(length: int, rate: int, gone: int, on: int) -> None:
    found = growth_a_day([day * rate + gone * (day < on) for day in range(length)])
    assert found == rate or (found < rate and length - WEEK <= on < length)


@given(lengths, rates, sizes, st.data())
def test_a_first_import_of_several_days_does_not_count(length: int, rate: int, speed: int, data: Any) -> None:
    lasts = data.draw(st.integers(1, length // 3))
    assert growth_a_day([day * rate + speed * min(day, lasts) for day in range(length)]) == rate


@given(st.lists(rates, min_size=WEEK, max_size=WEEK), st.integers(3 * WEEK + 1, DAYS))
def test_any_weekly_rhythm_gives_its_mean(week: list[int], length: int) -> None:
    """Such as a backup on Sundays, or a cluster that is off at weekends."""
    days = [sum(week[one % WEEK] for one in range(day)) for day in range(length)]
    assert growth_a_day(days) == sum(week) // WEEK


@given(st.lists(sizes, min_size=WEEK, max_size=WEEK), lengths)
def test_what_is_pruned_every_week_is_no_growth(week: list[int], length: int) -> None:
    assert growth_a_day([week[day % WEEK] for day in range(length)]) == 0


@given(sizes, rates)
def test_the_days_are_near_the_truth_and_within_a_year(room: int, rate: int) -> None:
    days = days_left(room, rate)
    assert (days is None) == (not room or room > 365 * rate)
    assert days is None or (1 <= days <= 365 and abs(days - room / rate) <= max(1, days / 10))


@given(samples, samples)
def test_samples_are_bounded_and_merge_in_any_order(ours: list[Any], theirs: list[Any]) -> None:
    both = merged(ours + theirs, NOW_S)
    assert both == merged(merged(theirs, NOW_S) + merged(ours, NOW_S), NOW_S)
    assert len(both) <= DAYS + 2 and len(daily(both, NOW_S)) <= DAYS + 1
    assert all(at_s <= NOW_S + growth.AHEAD_S for at_s, _ in both)


def test_a_day_without_a_sample_has_the_size_of_the_day_before() -> None:
    told = [(NOW_S - ago * DAY_S, size) for ago, size in ((400, 1), (90, 2), (2, 3), (-9, 4))]
    assert daily(told, NOW_S) == [2] * 28 + [3] * 3
    assert daily(told[2:], NOW_S) == [3] * 3 and daily([], NOW_S) == []


class Growing(Machines):
    """It holds 120 GB of data, one more than yesterday. Each disk has 40 GB free. Only m2-1 has samples."""

    def __init__(self, *counts: int, code: str = "") -> None:
        super().__init__(*counts, code=code)
        self.kept = {"m2-1": [(NOW_S - ago * DAY_S, (120 - ago) * GB) for ago in range(20, 0, -1)]}
        self.data_bytes, self.small_bytes = 120 * GB, 0

    def _report(self, member: str) -> Any:
        report, ring, name = super()._report(member), self.epoch, self.member(member).name
        owned, fragments = ring.table.partitions_of(member) / ring.table.partitions, 0
        used = round(self.data_bytes * owned)
        if ring.seats is not None:
            held = ring.seats.seats_of(member) / ring.table.partitions / ring.seats.code.k
            fragments = round((self.data_bytes - self.small_bytes) * held)
            used = fragments + round(self.small_bytes * owned)
            report["healing"]["coding"] = SETTLED | {"held_bytes": fragments} | self.healing.get(name, {})
        storage = {"room_bytes": used + 40 * GB, "capacity_bytes": 10**12}
        return report | {"used_bytes": used, "storage": storage, "growth": self.kept.get(name, [])}


@pytest.mark.parametrize(
    ("counts", "code", "days"), [((1, 1, 1), "", 40), ((2, 2, 2), "", 80), ((1, 1, 1), "2+1", 80)]
)
@pytest.mark.parametrize("dead", [set(), {"m3-1"}], ids=["whole", "one dead"])
def test_disks_and_a_code_change_the_room_but_not_the_growth(
    counts: tuple[int, ...], code: str, days: int, dead: set[str]
) -> None:
    """Goal (GROW-1, GROW-3)."""
    cluster = Growing(*counts, code=code)
    cluster.dead = dead
    room = cluster.told()["room"]
    assert room["daily_bytes"] == pytest.approx([day * GB for day in range(100, 121)])
    if cluster.dead:  # the other disk of its machine takes its part, or new data is stored as copies
        days = 40
    assert (room["growth_bytes"], room["full_in_days"]) == (GB, days)
    assert room["message"].endswith(f" more; full in about {days} days")


def test_small_objects_fill_coded_disks_as_copies_do() -> None:
    cluster = Growing(1, 1, 1, code="2+1")
    cluster.small_bytes = cluster.data_bytes
    assert cluster.told()["room"]["full_in_days"] == 40


def test_there_is_no_sample_nor_forecast_while_data_moves_or_is_coded() -> None:
    moving, coding = Growing(1, 1, 1), Growing(1, 1, 1, code="2+1")
    moving.healing["m3-1"] = {"fetching": 9}
    coding.small_bytes = 60 * GB
    coding.healing = {one.name: {"copy_bytes": 60 * GB} for one in coding.epoch.members}
    for cluster in (moving, coding):
        room = cluster.told()["room"]
        assert "full_in_days" not in room and room["daily_bytes"][-1] == 119 * GB


class Disk:
    """The notes and clocks of the first peer of a cluster."""

    def __init__(self) -> None:
        self.cluster = Growing(1, 1, 1)
        self.stored, self.sequence, self.is_full = msgpack.packb([]), 0, False
        self.time_s, self.uptime_s = NOW_S, 0.0
        self.start()

    def start(self) -> None:
        clocks = SimpleNamespace(cautious_us=lambda: self.time_s * 10**6)
        env: Any = SimpleNamespace(now=lambda: self.uptime_s, clocks=clocks)
        self.sampler = growth.Sampler(env, self, lambda: self.sequence, self.cluster.view.poll_snapshot)

    def load(self, key: bytes, default: Any) -> Any:
        return msgpack.unpackb(self.stored)

    async def keep(self, key: bytes, value: Any) -> None:
        if self.is_full:
            raise Full("no room")
        self.stored = msgpack.packb(value)
        self.sequence += 1

    def writes(self, *, awake: bool) -> bool:
        self.sequence += awake
        before = self.sequence
        self.cluster.kept["m1-1"] = self.sampler.samples
        asyncio.run(self.sampler.check())
        return self.sequence != before


def test_a_sample_is_stored_only_beside_other_writes_and_outlives_its_source() -> None:
    """Goal (GROW-2, GROW-3)."""
    disk = Disk()
    assert disk.writes(awake=True)
    assert not disk.writes(awake=True), "nothing has changed"
    disk.cluster.data_bytes += GB
    assert disk.writes(awake=True) and len(disk.sampler.samples) == 21
    disk.cluster.data_bytes += GB
    disk.time_s += DAY_S
    assert not disk.writes(awake=False)

    del disk.cluster.kept["m2-1"]
    disk.start()
    assert disk.writes(awake=True)
    assert [size // GB for _, size in disk.sampler.samples] == [*range(100, 120), 121, 122]


def test_a_disk_that_refuses_the_sample_is_left_alone() -> None:
    disk = Disk()
    disk.is_full = True
    with pytest.raises(Full):
        disk.writes(awake=True)
    assert not disk.writes(awake=False)


def test_a_clock_that_starts_in_the_past_destroys_no_samples_at_once() -> None:
    disk = Disk()
    disk.writes(awake=True)
    for disk.time_s in (0, 60):
        assert not disk.writes(awake=True)
    disk.uptime_s = growth.PATIENCE_S
    assert disk.writes(awake=True) and disk.sampler.samples == [(60, 120 * GB)]
