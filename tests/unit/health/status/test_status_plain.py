"""The headline, the answers and the advice agree, for a reader without the manual."""

from dataclasses import replace

from peer.health.alerts.message import compose_message
from peer.health.status.faults.advice import advice
from peer.health.status.faults.disks import DiskSlow
from peer.health.status.verdict.peer_remedies import add_machine
from tests.support.status.machines import Machines
from tests.support.status.sent import as_sent


def test_the_key_comes_before_a_full_disk_and_nothing_is_said_to_continue() -> None:
    world = Machines(4, code="2+1")
    world.full = {"m1-3"}
    for member in world.epoch.members:
        world.more[member.name] = {"encryption": {"masters": [], "lacking": "aa", "affects": "all"}}
    summary = world.told()["summary"]
    assert summary["todo"]["code"] == "encryption_key" and summary["told"].endswith("is full.")


def test_nobody_is_told_to_delete_without_a_majority() -> None:
    world = Machines(2)
    world.fail("m1-2")
    world.more["m1-1"] = {"storage": dict.fromkeys(["room_bytes", "capacity_bytes"], world.used_bytes)}
    text = str(compose_message(world.told(), world.view.snapshot(), [], []))
    assert "100 % full" in text and "Free space" not in text


def test_a_full_disk_leaves_the_tolerance_to_reads() -> None:
    world = Machines(1, 1, 1)
    world.full = {"m3-1"}
    assert world.told()["summary"]["tolerance"] == "tolerates the failure of 1 machine for reads"


def test_the_headline_says_why_a_disk_is_not_used() -> None:
    world = Machines(4)
    world.fail("m1-2", "waiting")
    assert world.told()["summary"]["told"].startswith("It is empty.")


def test_all_is_not_well_while_room_is_asked_for() -> None:
    status = Machines(3).told() | {"room": {"remedy": "Add a disk."}}
    status["nodes"][0] |= {"used_bytes": 90, "free_bytes": 10}
    assert as_sent(status)["summary"]["title"] == "Working, but /mnt/disk1 on m1 is filling up"


def test_a_mirror_waits_for_its_failed_disk_and_then_for_the_comparison() -> None:
    alone, both = Machines(1, replicas=2), Machines(2)
    alone.disk("m1", "/mnt/disk2", "failed", problem="it hangs", fault={"hangs": True})
    assert alone.told()["summary"]["answers"][3]["because"] == "when /mnt/disk2 on m1 is back or replaced"
    both.more["m1-1"] = {"mirrors": False}
    assert both.told()["summary"]["answers"][3]["answer"] == "Not yet"


def test_advice_and_answer_let_the_same_machine_stop() -> None:
    world = Machines(2, 2, 2)
    world.behind = {"m2-1"}
    summary = world.told()["summary"]
    assert all("only m2 may be stopped" in str(summary[part]) for part in ("answers", "advice"))


def test_a_hanging_disk_that_leaves_is_not_awaited() -> None:
    world = Machines(4)
    world.behind = {"m1-2"}
    hangs = [DiskSlow("m1-4", {"operation": "fsync", "took_s": 16, "silent_s": 16})]
    summary = as_sent(world.told() | {"leaving": ["m1-4"], "warnings": hangs})["summary"]
    assert summary["answers"][3]["because"] == "when /mnt/disk4 on m1 has left"


def test_no_machine_is_told_to_join_loopback() -> None:
    world = Machines(1)
    world.epoch = replace(world.epoch, members=(replace(world.epoch.members[0], host="127.0.0.1"),))
    remedy = advice(add_machine(world.view.snapshot())).remedy
    assert remedy.startswith("First make m1 reachable") and "127.0.0.1" not in remedy
