"""Status counts real machines, and the ring follows (ZONE-1 to ZONE-3)."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from peer.health.status.placement.rezoning import rezone, watch
from peer.health.status.tolerance.zones import find_strays
from peer.health.status.verdict.peer_remedies import add_machine
from peer.replication.replica import Replica
from ring.changes import joint_of, revised
from ring.epoch import Epoch
from tests.support.status.machines import Machines


class Served(Machines):
    """Members also report their supervisors. `at` has the supervisor of each, by name."""

    def __init__(self, *counts: int, code: str = "") -> None:
        super().__init__(*counts, code=code)
        self.at = {one.name: one.zone for one in self.epoch.members}
        self.zones_at_start = dict(self.at)
        self.homes = {
            zone: {"supervisor": zone, "name": zone, "host_name": zone, "given": False} for zone in self.disks
        }

    def move(self, name: str, machine: str) -> None:
        self.fail(name, "not_mounted")
        self.dead.remove(name)
        self.disk(machine, "/mnt/moved", "member", self.member(name).id)
        self.at[name] = machine

    def rename(self, machine: str, name: str, **home: Any) -> None:
        """The machine has started under this name."""
        self.homes[machine] |= {"name": name, **home}
        members = [replace(one, zone=name) if one.zone == machine else one for one in self.epoch.members]
        self.epoch = replace(self.epoch, members=tuple(members))
        self.zones_at_start = {one.name: one.zone for one in members}

    def _report(self, member: str) -> Any:
        name = self.member(member).name
        return super()._report(member) | {
            "machine": self.homes[self.at[name]] | {"zone": self.zones_at_start[name]},
            "disks": list(self.disks[self.at[name]].values()),
        }

    async def change_ring(self, change: Callable[[Epoch], Epoch]) -> None:
        self.epoch = Epoch.decode(change(self.epoch).encode())

    def rezones(self, name: str) -> bool:
        before, self.me = self.epoch, self.member(name).id
        asyncio.run(rezone(self, asyncio.run(self.view.poll_snapshot())))  # type: ignore[arg-type]
        return self.epoch != before

    def machines(self) -> dict[str, bool]:
        return {one["name"]: one["may_fail"] for one in self.told()["machines"]["each"]}

    def warning(self, code: str = "no_machine_may_fail") -> Any:
        return next(one for one in self.told()["warnings"] if one["code"] == code)

    def named(self, name: str) -> list[str]:
        return [one.name for one in self.view.find_all(name)]


def moved(code: str = "") -> Served:
    world = Served(2, 2, 2, code=code)
    world.move("m3-2", "m1")
    return world


def test_the_disk_of_a_dead_machine_counts_where_it_runs() -> None:
    world = Served(1, 1, 1)
    world.move("m3-1", "m1")
    for changes in (True, False):
        assert world.machines() == {"m1": False, "m2": True}
        assert not world.view.safe_without("m1") and not world.view.safe_without("self")
        assert world.named("m1") == ["m1-1", "m3-1"]
        assert world.view.snapshot().describe({world.member("m3-1").id}) == "/mnt/moved on m1"
        assert world.view.describe_tolerance_after(world.epoch).startswith("Afterwards 2 machines")
        assert world.rezones("m3-1") == changes
    assert world.member("m3-1").zone == "m1"


def test_the_machine_that_a_disk_has_left_no_longer_stands_for_it() -> None:
    world = moved()
    world.me = world.member("m3-1").id
    world.told()
    assert world.named("m3") == world.named("self") == ["m3-1"]
    assert world.view.snapshot().epoch.voters() == world.epoch.voters()


@pytest.mark.parametrize("code", ["", "2+1"])
def test_the_ring_spreads_the_data_over_the_real_machines(code: str) -> None:
    world = moved(code)
    before = world.epoch
    assert not world.machines()["m1"]
    assert not world.rezones("m1-1") and world.rezones("m3-2")
    assert world.epoch == revised(before, world.member("m3-2").id, zone="m1")
    assert all(world.machines().values())
    world.epoch = joint_of(before, world.epoch)
    assert world.warning()["steps"][0]["do"] == "wait"


@pytest.mark.parametrize("fault", ["dead", "silent", "full", "behind"])
def test_the_ring_stays_while_a_member_could_hold_the_change_up(fault: str) -> None:
    world = moved()
    getattr(world, fault).add("m2-1")
    assert not world.rezones("m3-2")


def test_without_room_the_ring_stays_and_status_says_where_a_disk_is_needed() -> None:
    world = moved()
    size = world.member("m3-2").weight
    world.used_bytes = size * 6 // 10
    assert not world.rezones("m3-2")
    assert world.warning()["steps"] == [{"do": "add_disks", "machine": "m3", "count": 1, "bytes": size}]


def test_an_operator_renames_a_machine_disk_by_disk() -> None:
    world = Served(2, 2, 2)
    world.epoch = revised(world.epoch, world.member("m3-1").id, zone="new")
    assert not world.rezones("m3-1") and not world.rezones("m3-2")
    assert list(world.machines()) == ["m1", "m2", "m3"]
    world.epoch = revised(world.epoch, world.member("m3-2").id, zone="new")
    assert world.machines() == {"m1": True, "m2": True, "new": True}


@pytest.mark.parametrize("host_name", ["m2", "m3"])
def test_machines_with_one_name_are_told_apart(host_name: str) -> None:
    """Goal: they have one host name, or a new machine has taken the name from a disk of the other."""
    world = Served(2, 2, 2)
    world.rename("m3", "m2", host_name=host_name)
    machines = world.machines()
    assert len(machines) == 3 and {"m2", host_name} < machines.keys()
    assert world.rezones("m3-1") != world.rezones("m2-1")
    assert {one.zone for one in world.epoch.members} == machines.keys() == world.machines().keys()


@pytest.mark.parametrize("home", [{"host_name": "rack", "given": True}, {}])
def test_a_zone_that_the_operator_gave_to_two_machines_stays(home: dict[str, Any]) -> None:
    world = Served(1, 1, 1)
    for machine in ("m2", "m3"):
        world.rename(machine, "rack", **home)
    assert list(world.machines()) == ["m1", "rack"]


def test_two_supervisors_with_one_host_name_and_one_address_are_one_machine() -> None:
    world = Served(1, 1, 1)
    world.rename("m3", "m2", host_name="m2")
    members = tuple(replace(one, host="10.0.0.1") for one in world.epoch.members)
    world.epoch = replace(world.epoch, members=members)
    assert list(world.machines()) == ["m1", "m2"]


def test_status_has_the_command_for_a_change_that_was_aborted() -> None:
    assert moved().warning()["steps"][0]["command"] == "atoll node set m3-2 --zone m1"


@pytest.mark.parametrize("dead", [set(), {"m3-2"}])
def test_the_path_that_a_disk_has_left_is_to_be_dropped(dead: set[str]) -> None:
    world = moved()
    world.told()
    world.dead = dead
    warning = world.warning("disk_not_mounted")
    assert warning["message"] == "/mnt/disk2 on m3: its disk is now in m1"
    assert warning["steps"] == [{"do": "drop", "machine": "m3", "path": "/mnt/disk2"}]


def test_before_and_after_a_second_machine_status_says_that_both_are_needed() -> None:
    assert "keep both running" in add_machine(Served(2).view.snapshot())["purpose"]
    for disks in (1, 2):
        (warning,) = Served(disks, disks).told()["warnings"]
        assert warning["message"].startswith("both machines are needed: if m1 or m2 stops")
        assert warning["steps"][0]["do"] == "add_machine" and "keep both" not in warning["remedy"]
    assert Served(2, 1).warning()["message"].startswith("if m1 stops, storage goes offline")


def test_a_moved_disk_does_not_write_the_backup_folder_of_its_former_machine() -> None:
    world: Any = moved()
    world.told()
    assert Replica.members_on(world, "m3") == [world.member("m3-1").id]
    assert len(Replica.members_on(world, "")) == 6


def test_a_moved_disk_is_not_declared_lost_with_its_former_machine() -> None:
    world = moved()
    world.dead = {"m2-1", "m2-2", "m3-1"}
    command = world.told()["summary"]["todo"]["steps"][-1]["command"]
    assert command.split()[6::2] == sorted(world.dead)


@pytest.mark.parametrize(
    ("machine", "disks", "polls"), [("m1", ["m1-1", "m1-2"], 0), ("m1", ["m1-1"], 9), ("m2", ["m1-1"], 100)]
)
def test_only_a_stray_keeps_polling_quickly(machine: str, disks: list[str], polls: int) -> None:
    world: Any = Served(2, 2, 2)
    snapshot, slept, polled = world.view.snapshot(), list[float](), list[float]()

    async def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 100:
            world.rename("m1", "new")

    async def poll() -> Any:
        polled.append(sum(slept))
        return snapshot

    world.env, world.view.poll_snapshot = (
        SimpleNamespace(now=lambda: sum(slept), sleep=sleep, until_tick_s=float),
        poll,
    )
    ids = [world.member(name).id for name in disks]
    board: Any = SimpleNamespace(members=lambda: ids, notice=lambda: SimpleNamespace(machine=[machine]))
    asyncio.run(watch(world, world.view, board, "m1"))
    assert len(polled) == polls


def test_a_living_service_invites_further_machines() -> None:
    world = Served(1, 1, 1)
    world.homes["m2"]["service"] = True
    inviter = world.view.find_all("m2")[0]
    assert world.told()["add_machine"] == (
        "Add a machine, install Atoll on it, and run there:"
        f" `ssh root@{inviter.host} atoll setup --invite | sudo atoll setup DIR... --from -`."
    )
    world.dead.add(inviter.name)
    assert "master key, alerts and certificates" in world.told()["add_machine"]


@pytest.mark.parametrize("given", [(True, True), (False, True), (True, False), (False, False)])
def test_a_zone_stays_shared_if_the_operator_gave_it_to_one_of_its_machines(given: tuple[bool, bool]) -> None:
    """ZONE-2"""
    members = [SimpleNamespace(id=name, name=name, zone="nas-1") for name in ("nas-1-disk1", "b")]
    home = {"name": "nas-1", "host_name": "nas-1", "zone": "nas-1"}
    reports = {
        one.id: {"machine": home | {"supervisor": one.id, "given": is_given}}
        for one, is_given in zip(members, given, strict=True)
    }
    strays = find_strays(SimpleNamespace(members=members), reports, {one.id: one.id for one in members})
    assert bool(strays) != any(given)
