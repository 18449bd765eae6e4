"""Doing what status advises for full disks gives room, in the ring that results."""

from dataclasses import replace
from itertools import takewhile
from typing import Any

import pytest

from peer.health.status.capacity import forecast, room
from ring.changes import Arrival, admitted, rebalanced, with_replicas
from ring.levels import READS
from ring.space import usable_bytes
from tests.support.status.machines import SETTLED, Machines


class Full(Machines):
    """It stores `data_bytes`, at first all that fits. By name: `foreign` bytes on a disk, its `capacity`, and what it
    `holds` in place of its share."""

    def __init__(self, *counts: int, code: str = "") -> None:
        super().__init__(*counts, code=code)
        self.epoch = replace(self.epoch, wanted_replicas=3, format_level=READS)
        self.size = self.epoch.members[0].weight
        self.data_bytes = usable_bytes(self.epoch)
        self.foreign: dict[str, int] = {}
        self.capacity: dict[str, int] = {}
        self.holds: dict[str, int] = {}

    def _report(self, member: str) -> Any:
        one, table, seats = self.member(member), self.epoch.table, self.epoch.seats
        share = seats.seats_of(one.id) / seats.code.k if seats else table.partitions_of(one.id)
        used = self.holds.get(one.name, int(self.data_bytes * share / table.partitions))
        room, capacity = one.weight - self.foreign.get(one.name, 0), self.capacity.get(one.name, one.weight)
        report = super()._report(member)
        if seats:
            report["healing"]["coding"] = SETTLED | {"held_bytes": used}
        return report | {
            "used_bytes": used,
            "disk_bytes": one.weight,
            "file_system": one.name,
            "storage": {"room_bytes": room, "capacity_bytes": capacity},
            "full": "no room" * (used > 0.99 * min(room, capacity)),
        }

    def add(self, machine: str, count: int, size: int) -> None:
        model, first = self.epoch.members[0], len(self.epoch.members) + 1
        new = [
            replace(model, id=f"{number:a>16}", name=f"{machine}-{number}", zone=machine, weight=size)
            for number in range(first, first + count)
        ]
        ring = rebalanced(rebalanced(admitted(self.epoch, list(map(Arrival, new)), self.data_bytes)))
        self.epoch = replace(ring, unsettled=False)
        for one in new:
            self.disk(machine, f"/mnt/{one.name}", "member", one.id)

    def steps(self) -> list[Any]:
        self.full = {one.name for one in self.epoch.members if self._report(one.id)["full"]}
        remedies = self.told()["summary"]["remedies"]
        return next((one["steps"] for one in remedies if one["code"] in ("disk_full", "copies_waiting")), [])


@pytest.mark.parametrize("own", [0, 0.3, 3])
@pytest.mark.parametrize(
    ("counts", "code", "most"),
    [((1,), "", 3), ((2,), "", 2), ((4,), "2+2", 2), ((1, 1), "", 2), ((2, 2, 2), "", 3)],
)
def test_the_advised_disks_give_room(counts: tuple[int, ...], code: str, most: int, own: float) -> None:
    """Goal: also after the operator has added a disk of his `own` choice, so many times the size of the others."""
    world = Full(*counts, code=code)
    if own:
        world.add("m1", 1, int(own * world.size))
    first = takewhile(lambda one: "otherwise" not in one, world.steps())
    steps = [one for one in first if one["do"] == "add_disks"]
    assert (own or steps) and sum(one["count"] for one in steps) <= most
    for one in steps:
        world.add(one["machine"], one["count"], one["bytes"])
    assert not world.steps() and world.epoch.replicas == 3
    assert world.told()["room"]["bytes"] > (0.2 if steps else 0) * world.data_bytes


@pytest.mark.parametrize(("larger", "copies"), [(0, 1), (3, 2)])
def test_one_more_disk_gives_room_if_the_copies_stay(larger: int, copies: int) -> None:
    """Goal: for a single full disk, also after a `larger` one has only become its mirror."""
    world = Full(1)
    if larger:
        world.add("m1", 1, larger * world.size)
    many, keep, one, _ = world.steps()
    assert "add no room" in many["purpose"] and many["count"] > one["count"] == 1
    assert keep["command"] == f"atoll ring set-replicas {copies}" and keep["otherwise"]
    world.epoch = with_replicas(world.epoch, copies)
    assert world.steps()[0] == one
    world.add("m1", 1, one["bytes"])
    assert not world.steps() and world.epoch.replicas == copies
    assert world.told()["room"]["bytes"] > 0.2 * world.data_bytes


def test_the_space_of_the_disk_itself_comes_before_new_disks() -> None:
    world = Full(2)
    assert [one["do"] for one in world.steps()] == ["add_disks", "run", "add_disks", "delete"]
    world.data_bytes //= 2
    world.foreign["m1-2"] = world.size // 2
    first, instead = world.steps()
    assert (first["do"], first["machine"], first["path"]) == ("free", "m1", "/mnt/disk2")
    assert instead["do"] == "add_disks" and instead["otherwise"]
    assert world.told()["reasons"][0]["message"].startswith("/mnt/disk2 on m1 is full")
    world.capacity, world.foreign = world.foreign, {}
    assert world.steps()[0] == {"do": "raise_capacity", "machine": "m1"}


@pytest.mark.parametrize("code", ["", "2+1"])
def test_a_capacity_limits_the_room_and_a_share_does_not(code: str) -> None:
    world = Full(1, 1, 1, code=code)
    fits, world.data_bytes = world.data_bytes, 0
    reports = {one.id: world._report(one.id) for one in world.epoch.members}
    lighter = replace(
        world.epoch, members=tuple(replace(one, weight=one.weight // 10) for one in world.epoch.members)
    )

    def figures() -> list[int]:
        in_status = room.of_cluster(lighter, room.free_bytes(lighter, reports))["bytes"]
        return [
            in_status,
            forecast.space_and_safety(lighter, forecast.estimate_stored(lighter, reports))["usable_bytes"],
        ]

    assert figures() == pytest.approx([fits] * 2, rel=0.02)
    for report in reports.values():
        report["storage"]["capacity_bytes"] //= 2
    assert figures() == pytest.approx([fits / 2] * 2, rel=0.02)


def test_no_more_disks_are_advised_while_full_ones_give_their_data_away() -> None:
    world = Full(2)
    world.add("m1", 2, world.size)
    for name in ("m1-1", "m1-2"):
        world.holds[name] = world.size
        world.healing[name] = {"workers": [{"name": "garbage", "state": "idle", "queue": 9}]}
    assert [one["do"] for one in world.steps()] == ["wait"]
    world.silent = {"m1-3", "m1-4"}
    assert [one["do"] for one in world.steps()] == ["wait"]


def test_the_advice_comes_before_the_disks_are_full() -> None:
    world = Full(3)
    world.data_bytes = world.size * 9 // 10
    told = world.told()
    assert told["verdict"] == "healthy" and told["summary"]["advice"][0].startswith("Add a disk of at least")


def test_people_cannot_work_on_full_disks_before_gossip_tells_of_them() -> None:
    assert Full(2).told()["summary"]["answers"][0]["answer"] == "Partly"


def test_copies_that_fit_after_a_deletion_need_only_a_command() -> None:
    world = Full(2)
    world.add("m1", 1, world.size // 2)
    world.data_bytes //= 4
    assert [one["command"] for one in world.steps()] == ["atoll ring set-replicas 3"]


def test_what_a_smaller_disk_has_yet_to_fetch_is_no_room() -> None:
    world = Full(2)
    world.data_bytes //= 4
    world.add("m1", 1, world.size // 2)
    world.holds["m1-3"], world.healing["m1-3"] = 0, {"fetching": 9}
    assert world.told()["room"]["bytes"] == pytest.approx(world.size / 4, rel=0.03)


@pytest.mark.parametrize(("disks", "code"), [(4, ""), (3, "2+1")])
def test_the_others_need_room_for_the_part_of_a_dead_disk(disks: int, code: str) -> None:
    world = Full(disks, code=code)
    world.data_bytes = 0
    world.fail("m1-2")
    assert world.told()["room"]["bytes"] == pytest.approx(world.size, rel=0.03)


def test_the_only_disk_has_no_room_while_it_is_read_only() -> None:
    world = Full(1)
    world.data_bytes, world.more["m1-1"] = 0, {"condition": {"read_only": "EROFS"}}
    assert world.told()["room"]["bytes"] == 0


def test_people_cannot_work_once_the_others_keep_no_more_for_the_full_disks() -> None:
    world = Machines(4)
    world.full = world.takes_rows = {"m1-3", "m1-4"}
    assert world.told()["summary"]["answers"][0]["answer"] == "Yes"
    world.healing["m1-1"] = {"hints_full": [world.member("m1-3").id]}
    assert world.told()["summary"]["answers"][0]["answer"] == "Partly"


def test_deleted_bytes_that_still_fill_a_disk_are_not_those_of_other_programs() -> None:
    class Shedding(Full):
        def _report(self, member: str) -> Any:
            report = super()._report(member)
            report["storage"]["dying_bytes"] = self.size - report["used_bytes"]
            return report | {"full": "no room"}

    world = Shedding(3)
    world.data_bytes //= 2
    assert [one["do"] for one in world.steps()] == ["wait"]


def with_space(world: Full, **space: Any) -> None:
    """Its only member reports these keys of `SpaceReport`."""
    world.more["m1-1"] = {"space": {"content": None, **space}}


@pytest.mark.parametrize("copy_on_write", [False, True])
@pytest.mark.parametrize("taken", [0, 0.7])
def test_snapshots_are_named_where_they_may_keep_deleted_data(copy_on_write: bool, taken: float) -> None:
    world = Full(1)
    world.foreign["m1-1"] = int(taken * world.size)
    world.holds["m1-1"] = world.size - world.foreign["m1-1"]
    with_space(world, copy_on_write=copy_on_write)
    (freeing,) = (one for one in world.steps() if one["do"] in ("free", "delete"))
    assert ("snapshot" in freeing.get("purpose", "")) == copy_on_write


@pytest.mark.parametrize("cause", ["", "room", "full", "snapshots", "compacting"])
def test_other_programs_are_not_blamed_for_old_segments(cause: str) -> None:
    world = Full(1)
    world.foreign["m1-1"] = world.holds["m1-1"] = world.size // 2
    with_space(world, unexplained={"bytes": world.size // 2, "path": "/mnt/disk1/segments", "cause": cause})
    assert ("old segments" if cause else "other programs") in world.steps()[0]["purpose"]


def test_deleting_is_not_advised_before_it_can_work() -> None:
    world = Full(1)
    assert world.steps()[0]["do"] == "add_disks"
    world.more["m1-1"] = {"takes_deletions": False}
    assert "a few MiB outside Atoll" in world.steps()[0]["purpose"]
