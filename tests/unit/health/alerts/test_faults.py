"""Which states of a cluster are faults, and what the message about them says."""

from typing import Any

import pytest

from peer.health.alerts.faults import current_faults
from tests.support.alerts.cluster import BACKUP, NOW_US, FakeReports
from tests.support.status.machines import Machines
from tools.cli.cluster import text


def test_a_failed_disk_is_told_in_the_words_of_status_with_its_remedy() -> None:
    cluster = FakeReports(2, 2, 2)
    assert cluster.faults() == set()
    cluster.fail("m2-1")
    assert cluster.faults() == {"degraded", "down m2-1", "disk m2"}
    message, status = cluster.message(), list(text.summary(cluster.told()))
    assert status[0].startswith(f"{message.title}. ")
    assert (
        message.lines[0]
        == "New: /mnt/disk1 on m2 is down; a disk of m2 is out of use; the cluster is degraded."
    )
    todo = [line for line in status if line.startswith("To do: ")]
    assert any("replace /mnt/disk1 on m2" in line for line in todo) and {*todo} <= {*message.lines}
    assert {f"- {text.coded(one)}" for one in cluster.told()["reasons"]} <= {*message.lines}


def test_a_backup_that_waits_for_a_disk_is_no_further_to_do() -> None:
    cluster = FakeReports(2, 2, 2)
    cluster.fail("m2-1")
    cluster.more["backups"] = [BACKUP | {"problem": "x", "cause": "peers", "failing_since_us": 1}]
    assert "backup_failing usb" in cluster.faults()
    assert sum(line.startswith("To do") for line in cluster.message().lines) == 1
    assert "backup" not in cluster.told()["summary"]["told"]


def test_a_held_backup_is_not_said_to_repair_itself() -> None:
    cluster = FakeReports(2, 2, 2)
    cluster.behind, cluster.more["backups"] = {"m2-1"}, [BACKUP | {"held": True}]
    todo, *_ = cluster.told()["summary"]["advice"]
    assert "--confirm" in todo


def test_a_second_death_is_news_in_a_degraded_cluster() -> None:
    cluster = FakeReports(2, 2, 2)
    cluster.dead.add("m2-1")
    told = cluster.faults()
    cluster.dead.add("m2-2")
    assert cluster.message(told).begun == ["down m2-2"]


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        (
            {"problem": "cannot write photos/secret.jpg", "cause": "full", "failing_since_us": 1},
            "backup_failing",
        ),
        ({"complete_us": NOW_US - 10**10}, "backup_late"),
        ({"checked": {"ended_us": NOW_US, "found": 2, "mended": 0}}, "backup_damaged"),
        ({"held": True}, "backup_held"),
    ],
)
def test_a_backup_is_told_with_its_remedy_and_without_keys(changed: dict[str, Any], code: str) -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.more["backups"] = [BACKUP | {"name": "a", "same_disk": True}, BACKUP | changed]
    message, (_, warning) = cluster.message(), cluster.told()["warnings"]
    assert message.begun == [f"{code} usb"]
    assert message.title == f"Working, but the backup usb is {code.removeprefix('backup_')}"
    assert f"To do: {warning['remedy']}" in message.lines and "secret" not in str(message)
    cluster.more["backups"] = [BACKUP]
    assert cluster.message(message.begun)[::3] == ("All is well", message.begun)


def test_a_restore_is_told_once_it_stops_and_without_its_buckets() -> None:
    cluster, restore = FakeReports(1, 1, 1), {"closed": 1, "names": ["secret"], "percent": 40, "runs": True}
    cluster.more["restore"] = restore
    assert cluster.told()["summary"]["told"] == "A restore is 40 % done, with 1 bucket closed."
    assert not cluster.message().begun
    cluster.more["restore"] = restore | {"runs": False}
    message = cluster.message()
    assert sorted(message.begun) == ["degraded", "restore_stopped"] and "secret" not in str(message)


def test_lost_objects_are_told_again_when_they_are_ten_times_as_many() -> None:
    cluster, told = FakeReports(1, 1, 1), set[str]()
    for objects, news in ((1, True), (9, False), (10, True), (5000, True)):
        cluster.more["losses"] = {"objects": objects, "first": {"bucket": "photos", "key": "secret.jpg"}}
        message, told = cluster.message(told), cluster.faults(told)
        assert (bool(message.begun), message.title) == (news, "Some data is lost")
        assert "`atoll repair damaged`" in str(message) and "secret" not in str(message)


def test_disks_that_fill_are_one_fault_which_does_not_flap_at_its_limit() -> None:
    cluster, told = FakeReports(1, 1, 1), set[str]()
    for part, faults in (
        (0.84, set()), (0.86, {"filling"}), (0.84, {"filling"}), (0.96, {"filling", "nearly_full"}),
        (0.94, {"filling", "nearly_full"}), (0.5, set()),
    ):  # fmt: skip
        cluster.fill(part)
        assert (told := cluster.faults(told)) == faults, part
    cluster.fill(0.96)
    message = cluster.message()
    assert (
        message.title.endswith("/mnt/disk1 on m3 are nearly full") and "- m2-1 is 96 % full" in message.lines
    )
    assert sum(line.startswith("To do: Add a disk of at least") for line in message.lines) == 1


def test_a_disk_that_other_files_have_filled_is_nearly_full() -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.used_bytes = 0
    storage = {"free_bytes": 4 * 10**10, "room_bytes": 3 * 10**10, "capacity_bytes": 10**12}
    cluster.more = {"disk_bytes": 10**12, "storage": storage}
    assert "nearly_full" in cluster.faults()


def test_what_cannot_be_known_is_not_over() -> None:
    cluster, told = FakeReports(1, 1, 1), {"filling", "disk m3", "backup_late usb", "objects_damaged 1"}
    cluster.kill("m3")
    assert cluster.message(told).over == ["backup_late usb", "objects_damaged 1"]
    cluster.kill("m2")
    assert cluster.message(told).over == []


def test_a_read_only_disk_is_not_mended_by_the_death_of_its_peer() -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.kill("m3")
    assert cluster.message({"degraded", "disk_read_only"}).over == []
    cluster.dead.clear()
    assert cluster.message({"degraded", "disk_read_only"}).over == ["degraded", "disk_read_only"]


@pytest.mark.parametrize("stop", [{"problem": "no room", "failing_since_us": 1}, {"held": True}])
def test_a_late_backup_that_stops_is_still_late(stop: dict[str, Any]) -> None:
    cluster, late = FakeReports(1, 1, 1), BACKUP | {"complete_us": NOW_US - 10**10}
    cluster.more["backups"] = [late]
    told = cluster.faults()
    cluster.more["backups"] = [late | stop]
    assert cluster.message(told).begun and cluster.message(told).over == []
    assert "backup_late usb" not in cluster.faults(), "alone, the stop is one fault"
    cluster.more["backups"] = [BACKUP]
    assert cluster.message(told).over == ["backup_late usb"]


def test_a_backup_that_fails_without_a_majority_is_no_second_event() -> None:
    cluster = FakeReports(1, 1, 1)
    cluster.kill("m2")
    cluster.kill("m3")
    told = cluster.faults()
    cluster.more["backups"] = [BACKUP | {"leads": False, "complete_us": NOW_US - 10**9}]
    assert cluster.faults(told) == told == {"unavailable", "degraded", "down m2-1", "down m3-1"}


def test_a_dead_peer_that_was_removed_is_not_said_to_be_back() -> None:
    assert (
        FakeReports(1, 1, 1).message(["down m1-1", "down m4-1"]).lines[1] == "m4-1 is no longer in the ring."
    )


def test_a_fault_of_a_later_version_can_end() -> None:
    assert FakeReports(1, 1, 1).message(["fan_broken m1"]).lines[0] == "Resolved: fan_broken m1."


def test_a_machine_that_could_not_restart_is_told_once_and_stays_so_while_it_is_down() -> None:
    cluster = Machines(2, 2, 2)
    machine = {
        "supervisor": "s",
        "name": "m2",
        "host_name": "m2",
        "given": False,
        "zone": "m2",
        "service": True,
    }
    for name in ("m2-1", "m2-2"):
        cluster.more[name] = {"start_problem": "its Python is gone", "machine": machine}
    status = cluster.told()
    assert (told := current_faults(status, cluster.view.snapshot(), ())) == {"cannot_restart m2"}
    assert status["summary"]["title"] == "Working, but Atoll could not start again on m2"
    (advice,) = status["summary"]["advice"]
    assert "m2" in advice and "`sudo make install`, then `sudo atoll setup`" in advice
    cluster.dead |= {"m2-1", "m2-2"}
    assert told < current_faults(cluster.told(), cluster.view.snapshot(), told)
    cluster.dead, cluster.more = set(), {}
    assert not current_faults(cluster.told(), cluster.view.snapshot(), told)


def test_a_comparison_that_fills_a_gap_neither_begins_nor_ends_an_alert() -> None:
    cluster, late = FakeReports(1, 1, 1), BACKUP | {"complete_us": NOW_US - 10**10}
    cluster.more["backups"] = [late]
    told = cluster.faults()
    cluster.more["backups"] = [late | {"comparing": {"why": "gap", "advanced_us": NOW_US}}]
    assert not cluster.faults() and cluster.faults(told) == told
