"""What status says about a read-only or hanging disk, and about what waits for it."""

import pytest

from ring.changes import drained, joint_of
from tests.support.status.machines import Machines

READ_ONLY = {"condition": {"read_only": "Read-only file system"}}
HANGS = {"condition": {"slow": {"operation": "fsync", "took_s": 9.0, "silent_s": 9.0}}}


def reason(world: Machines, code: str):
    status = world.told()
    return next(one for one in status["reasons"] + status["warnings"] if one["code"] == code)


@pytest.mark.parametrize(
    ("report", "code", "words", "actions"),
    [
        (READ_ONLY | {"resigning": True}, "disk_read_only", "is read-only", ["wait"]),
        (READ_ONLY | {"resigning": False}, "disk_read_only", "is read-only", ["revive", "clone"]),
        (HANGS | {"resigning": False}, "disk_slow", "does not answer", ["revive"]),
    ],
)
def test_a_disk_in_use_is_unmounted_only_after_a_stop(report, code, words, actions) -> None:
    world = Machines(4)
    world.more["m1-3"] = report
    said = reason(world, code)
    assert said["message"].startswith(f"/mnt/disk3 on m1 {words}")
    assert [step["do"] for step in said["steps"]] == actions


@pytest.mark.parametrize(
    ("report", "code"),
    [
        (READ_ONLY | {"rows_read_only": True}, "disk_read_only"),
        ({"condition": {"slow": HANGS["condition"]["slow"] | {"disk": "rows/"}}}, "disk_slow"),
    ],
)
def test_a_data_disk_is_not_blamed_for_the_disk_of_its_rows(report, code) -> None:
    world = Machines(4)
    world.more["m1-3"] = report
    assert "steps" not in reason(world, code)


def test_steps_follow_the_fields_of_a_fault_and_not_its_words() -> None:
    world = Machines(4)
    world.fail("m1-3", "waiting")
    disk = world.disks["m1"]["/mnt/disk3"]
    disk |= {"remedy": "If /fast is a mirror, say so: `touch /fast/mirrored`.", "fault": {}}
    assert "steps" not in reason(world, "disk_waiting")
    disk |= {"remedy": "Other words.", "fault": {"approval": "touch x"}}
    assert reason(world, "disk_waiting")["steps"][1]["command"] == "touch x"


def test_the_only_disk_of_a_machine_is_not_copied_if_the_others_have_all() -> None:
    world = Machines(1, 1, 1)
    world.more["m2-1"] = READ_ONLY | {"resigning": False, "dispensable": True}
    assert [step["do"] for step in reason(world, "disk_read_only")["steps"]] == ["revive", "start_empty"]


def test_the_last_flags_of_a_released_disk_give_no_advice() -> None:
    world = Machines(4)
    world.fail("m1-3")
    world.dead, world.silent, world.full = set(), {"m1-3"}, {"m1-3"}
    assert [one["code"] for one in world.told()["reasons"]] == ["disk_failed"]


def test_a_released_disk_that_still_hangs_is_to_be_unplugged() -> None:
    world = Machines(4)
    world.fail("m1-3")
    world.disks["m1"]["/mnt/disk3"] |= {"problem": "it hangs", "fault": {"hangs": True, "broken": True}}
    assert "unplug" in reason(world, "disk_failed")["remedy"]


@pytest.mark.parametrize("fault", ["read-only", "hanging", "full", "dead"])
def test_a_change_of_the_ring_names_the_disk_that_it_waits_for(fault: str) -> None:
    world = Machines(4)
    world.epoch = world.epochs.current = joint_of(world.epoch, drained(world.epoch, world.member("m1-4").id))
    world.healing["m1-3"] = {"merging": 5}
    assert "waits for" not in reason(world, "ring_changing")["message"]
    world.more["m1-3"] = {"read-only": READ_ONLY, "hanging": HANGS}.get(fault, {})
    {"full": world.full, "dead": world.dead}.get(fault, set()).add("m1-3")
    assert reason(world, "ring_changing")["message"].endswith("this waits for /mnt/disk3 on m1")


@pytest.mark.parametrize(("disks", "work"), [((1,), "Partly"), ((1, 1, 1), "Yes")])
def test_a_hanging_disk_counts_as_taking_no_writes(disks, work) -> None:
    world = Machines(*disks)
    world.more["m1-1"] = HANGS
    answers = [one["answer"] for one in world.told()["summary"]["answers"]]
    assert answers[0] == work and answers[2].startswith("No")
    assert not world.view.safe_without(f"m{len(disks)}")


@pytest.mark.parametrize("cause", ["peers", "key"])
def test_the_backup_names_the_disk_that_it_waits_for(cause: str) -> None:
    world = Machines(2)
    backup = dict.fromkeys(("created_us", "complete_us", "failing_since_us", "leads"), 1)
    backup |= dict.fromkeys(("machine", "held", "checked", "left_out"), "")
    world.more["m1-1"] = {
        "wall_us": world.wall_us(),
        "backups": [backup | {"name": "usb", "cause": cause, "problem": "no majority"}],
    }
    world.more["m1-2"] = READ_ONLY
    assert world.told()["backups"][0]["told"] == "The backup waits for /mnt/disk2 on m1."
