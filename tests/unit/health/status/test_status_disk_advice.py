"""What status says about disks: which one it is, and what works on a machine that setup has made."""

import json
from dataclasses import replace
from typing import Any, get_args

import pytest

from peer.base.reports.steps import Action
from peer.health.status.faults.advice import advice, for_services, step
from ring.changes import joined, joint_of
from ring.levels import FLOOR, READS
from tests.support.status.machines import TROUBLES, Machines


def rows_missing(folder: str) -> dict[str, Any]:
    return {"problem": f"its rows are missing at {folder}", "fault": {"missing_rows": folder}}


def made_by_setup(world: Machines) -> Machines:
    for one in world.epoch.members:
        machine = {"supervisor": one.zone, "name": one.zone, "host_name": one.zone, "given": False}
        world.more[one.name] = {"machine": machine | {"zone": one.zone, "service": True}}
    return world


def steps(world: Machines) -> list[Any]:
    return world.told()["summary"]["todo"]["steps"]


def test_a_dead_disk_is_named_with_model_and_serial_number() -> None:
    world = Machines(4)
    world.fail("m1-3")
    world.disks["m1"]["/mnt/disk3"]["hardware"] = "WD40, serial 7"
    told = world.told()
    assert told["reasons"][0]["message"] == "/mnt/disk3 on m1: it is failed (disk: WD40, serial 7)"
    assert "in its place (take out WD40, serial 7)" in told["summary"]["todo"]["remedy"]
    assert [node["disk"].get("hardware") for node in told["nodes"]] == [None, None, "WD40, serial 7", None]


@pytest.mark.parametrize("disks", [2, 3])
def test_no_disk_may_fail_if_it_holds_two_members(disks: int) -> None:
    world = Machines(disks)
    world.more = {one.name: {"mirrors": disks == 2} for one in world.epoch.members}
    assert world.told()["tolerates"] == 1
    world.disks["m1"]["/mnt/disk2"]["shares"] = "/mnt/disk1"
    told = world.told()
    assert told["tolerates"] == 0 and "a disk may" not in json.dumps(told["summary"]).lower()
    assert told["warnings"][0]["message"].startswith("/mnt/disk1 and /mnt/disk2 on m1 are on one disk")
    assert steps(world) == [{"do": "clone", "machine": "m1", "path": "/mnt/disk2"}]


@pytest.mark.parametrize("by_setup", [True, False])
@pytest.mark.parametrize(("code", "dead"), [("", {"m3-2", "m3-3"}), ("4+2", {"m3-2"})])
def test_the_disks_that_a_successor_lacks_are_removed(by_setup: bool, code: str, dead: set[str]) -> None:
    """Goal: the new machine has the old name, but another address."""
    world = Machines(2, 2, 1 + len(dead), code=code)
    if by_setup:
        made_by_setup(world)
    world.dead, world.disks["m3"] = dead, {"/mnt/disk1": world.disks["m3"]["/mnt/disk1"]}
    known = world.get
    world.get = lambda one: replace(known(one), host="10.0.0.99") if known(one).name == "m3-1" else known(one)
    said = " ".join(world.told()["summary"]["advice"])
    assert all(f"`atoll node remove {name}`" in said for name in dead)
    assert "atoll peer" not in said


def test_a_successor_that_leaves_too_few_disks_is_told_to_add_one() -> None:
    world = made_by_setup(Machines(1, 2))
    world.dead = {"m2-2"}
    del world.disks["m2"]["/mnt/disk2"]
    assert "If it is lost, add an empty disk" in world.told()["summary"]["todo"]["remedy"]


@pytest.mark.parametrize("action", get_args(Action))
def test_no_step_tells_a_service_to_use_serve_or_peer(action: Action) -> None:
    one = step(action, machine="m1", path="/mnt/disk1", command="atoll status", purpose="look")
    remedy = advice(*for_services([one], {"m1"})).remedy
    assert "atoll serve" not in remedy and "atoll peer" not in remedy
    assert for_services([one], {"m2"}) == [one]


@pytest.mark.parametrize("counts", [(1,), (2,), (3,), (1, 1), (2, 2, 2)])
@pytest.mark.parametrize("fault", ["", "dead", "read-only", "unlisted", *TROUBLES])
def test_status_never_tells_a_service_to_use_serve_or_peer(counts: tuple[int, ...], fault: str) -> None:
    world = made_by_setup(Machines(*counts))
    name = f"m{len(counts)}-{counts[-1]}"
    world.told()
    if fault == "read-only":
        world.more[name]["condition"] = {"read_only": "EROFS"}
    elif fault and name != "m1-1":
        world.fail(name, fault if fault in TROUBLES else "member")
        if fault == "unlisted":
            del world.disks[world.member(name).zone][f"/mnt/disk{counts[-1]}"]
    said = json.dumps(world.told())
    assert "atoll serve" not in said and "atoll peer" not in said


def test_a_new_disk_of_a_service_is_given_to_its_user() -> None:
    steps = [step("replace", machine="m1", path="/mnt/my disk"), step("replace", machine="m1", backup="usb")]
    data, backup = (advice(one).remedy for one in for_services(steps, {"m1"}))
    assert data.endswith("then run `sudo install -d -o atoll '/mnt/my disk'`.") and "install" not in backup


def test_a_service_recovers_as_its_own_user() -> None:
    world = made_by_setup(Machines(2))
    world.fail("m1-2")
    assert (
        "`sudo -u atoll atoll recover epoch --data /mnt/disk1 " in world.told()["summary"]["todo"]["remedy"]
    )


@pytest.mark.parametrize("state", list(TROUBLES))
def test_a_disk_that_is_lost_while_it_joins_is_only_waited_out(state: str) -> None:
    world = Machines(1)
    new = replace(world.epoch.members[0], id="f" * 16, name="m1-2", peer_port=7403)
    before = replace(world.epoch, wanted_replicas=3, format_level=READS)
    world.epoch = joint_of(before, joined(before, new))
    world.fail("m1-2", state)
    known = world.get
    world.get = lambda member: None if member == new.id else known(member)
    world.members = lambda: [known(world.me)]
    assert world.told()["verdict"] == "unavailable" and len(world.told()["summary"]["advice"]) == 1
    assert [one.get("command", one["do"]) for one in steps(world)] == ["wait", "atoll ring abort"]
    assert "--accept-data-loss" not in json.dumps(world.told())


@pytest.mark.parametrize("served", [True, False])
@pytest.mark.parametrize("old", [("m2", "m3"), ("m2",)])
def test_machines_that_are_too_old_are_upgraded_and_not_given_up(served: bool, old: tuple[str, ...]) -> None:
    """Goal: they cost the majority, but they run and have all their data. If only m2 is old, m3 is down."""
    world = Machines(1, 1, 1, served=served)
    if "m3" not in old:
        world.kill("m3")
    old_ids, known = {world.member(f"{machine}-1").id for machine in old}, world.get
    world.get = lambda id_: replace(known(id_), format_level=FLOOR - 1) if id_ in old_ids else known(id_)
    told = world.told()
    advice = told["summary"]["advice"]
    assert told["verdict"] == "unavailable"
    assert advice[0].startswith("Stop Atoll on m2") and "upgrade it" in advice[0]
    assert "m3" in advice[0]
    for misleading in ("recover", "A lost majority", "--join", "Start m2", "Bring back m2"):
        assert misleading not in json.dumps([advice, told["reasons"]])


def test_missing_databases_are_not_blamed_on_the_data_disks() -> None:
    world = Machines(3)
    for number in (2, 3):
        world.fail(f"m1-{number}", "not_mounted")
        world.disks["m1"][f"/mnt/disk{number}"] |= rows_missing(f"/ssd/{number}.abcd1234")
    assert {one["path"] for one in steps(world) if one["do"] == "mount"} == {"/ssd"}
    assert "database" in world.told()["summary"]["told"]
    assert [one["do"] for one in steps(world)] == ["mount", "recover"]
    assert steps(world)[1]["otherwise"] == "the databases are lost for good"
    assert "not mounted" not in json.dumps(world.told()) and "touch" not in json.dumps(world.told())

    world.disk("m1", "/mnt/former", "not_mounted", "gone", **rows_missing("/ssd/0.abcd1234"))
    assert "disk2/use-this-disk" not in json.dumps(world.told())


def test_one_command_rebuilds_the_databases_of_an_ssd() -> None:
    world = Machines(3, 3, 3)
    for number in (2, 3):
        world.fail(f"m1-{number}", "not_mounted")
        world.disks["m1"][f"/mnt/disk{number}"] |= rows_missing(f"/ssd/{number}.abcd1234")
    touch = "touch /mnt/disk2/use-this-disk /mnt/disk3/use-this-disk"
    assert [one.get("command", one["do"]) for one in steps(world)] == ["mount", touch]
    assert len(world.told()["summary"]["advice"]) == 1


def test_a_needed_disk_with_a_rare_problem_gets_the_remedy_of_its_supervisor() -> None:
    world = Machines(3)
    for number in (2, 3):
        world.dead.add(name := f"m1-{number}")
        world.disk(
            "m1", f"/mnt/disk{number}", "failed", world.member(name).id, "a file is missing", "write it"
        )
    remedy = world.told()["summary"]["todo"]["remedy"]
    assert "first fix /mnt/disk2: write it" in remedy and "Mount" not in remedy
