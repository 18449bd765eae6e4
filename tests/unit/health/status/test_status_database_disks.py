"""A disk that holds only databases is named once, with its own remedy, in status, alerts, `doctor` and `top`."""

from typing import Any

import pytest

from tests.support.alerts.cluster import NOW_US, FakeReports
from tools.cli.cluster import checkup, text
from tui.dashboard import facts
from tui.model import cluster_of
from tui.state import State

GIB, DAY_S = 1 << 30, 86_400
FREE_SPACE = "Free space on /ssd on m1"


class WithSsd(FakeReports):
    """Three disks, each with 10 GiB in use, of which 1 GiB are its database on the SSD."""

    def __init__(self, used_part: float, free_gib: float, **changes: Any) -> None:
        super().__init__(3)
        self.used_bytes = 10 * GIB
        disk = {"file_system": "ssd", "path": "/ssd", "movable": True, "full": used_part == 1}
        self.more = {
            "storage": {"room_bytes": 1000 * GIB, "capacity_bytes": 1000 * GIB, "live_bytes": 9 * GIB},
            "database_disk": disk | {"used_part": used_part, "free_bytes": int(free_gib * GIB)} | changes,
        }
        if used_part == 1:
            self.full, self.more["full"] = {member.name for member in self.epoch.members}, "no room"


def test_a_roomy_disk_changes_nothing() -> None:
    cluster = WithSsd(0.1, 100)
    status = cluster.told()
    assert status["summary"]["title"] == "All is well" and not cluster.faults()
    assert "limited" not in status["room"]["message"]


def test_a_filling_disk_is_named_everywhere_and_limits_the_room() -> None:
    cluster = WithSsd(0.96, 0.6)
    status, message, state = cluster.told(), cluster.message(), State()
    assert status["summary"]["title"] == "Working, but /ssd on m1 is filling up"
    assert status["room"]["message"] == "room for about 2.0 GiB more, limited by /ssd on m1"
    (finding,) = [one for one in checkup.health(status) if "/ssd on m1 is 96 % full" in one.message]
    assert FREE_SPACE in str(finding) and "--rows DIR" in str(finding)
    state.cluster = cluster_of(status)
    assert "/ssd on m1 96 %" in facts.fact_lines(state, 80, unicode=True)["fullest"].plain
    assert message.begun == ["filling", "nearly_full"] and "/ssd on m1 is nearly full" in message.title
    (todo,) = [line for line in message.lines if line.startswith("To do")]
    assert FREE_SPACE in todo and "add a disk" not in todo.lower()


def test_an_empty_cluster_has_the_room_that_small_files_would_find() -> None:
    cluster = WithSsd(0.99, 0.3)
    cluster.used_bytes = cluster.more["storage"]["live_bytes"] = 0
    assert cluster.told()["room"]["bytes"] == pytest.approx(0.1 * GIB, rel=0.01)


def test_a_full_disk_is_one_reason_and_no_data_disk_is_blamed() -> None:
    cluster = WithSsd(1, 0)
    status, message = cluster.told(), cluster.message()
    assert [(one["code"], one["subject"]) for one in status["reasons"]] == [("disk_full", "/ssd on m1")]
    assert {node["standing"]["word"] for node in status["nodes"]} == {"database disk full"}
    assert {node["standing"]["space"] for node in status["nodes"]} == {"fine"}
    assert status["room"]["message"] == "no room for more, limited by /ssd on m1"
    assert "disk_full" in message.begun and "/ssd" in cluster.view.ready()[1][0]
    for lines in (list(text.summary(status)), message.lines):
        assert "/mnt/disk" not in str(lines) and str(lines).count(FREE_SPACE) == 1


def test_both_kinds_of_disk_are_named_if_both_are_full() -> None:
    status = WithSsd(1, 0, full=False).told()
    assert len(status["reasons"]) == 3 and all("/mnt/disk" in one["message"] for one in status["reasons"])
    assert any(FREE_SPACE in line for line in status["summary"]["advice"])


def test_the_way_to_a_larger_disk_fits_the_machine() -> None:
    assert "--rows" not in str(WithSsd(0.9, 1, movable=False).told()["summary"]["advice"])
    cluster = WithSsd(0.9, 1)
    cluster.more["machine"] = {
        "name": "m1",
        "zone": "m1",
        "host_name": "m1",
        "given": False,
        "service": True,
        "supervisor": "a",
    }
    assert "`sudo atoll setup --rows DIR`" in str(cluster.told()["summary"]["advice"])


def test_the_forecast_covers_the_disk() -> None:
    cluster = WithSsd(0.5, 3)
    cluster.more["growth"] = [(NOW_US // 10**6 - day * DAY_S, (20 - day) * GIB // 2) for day in range(10)]
    message = cluster.message()
    assert message.title == "Working, but /ssd on m1 will be full in about 20 days"
    assert FREE_SPACE in str(message.lines) and "Add a disk" not in str(message.lines)


def test_a_peer_that_cannot_start_for_lack_of_room_gets_the_same_disk_named() -> None:
    cluster = WithSsd(1, 0)
    cluster.dead.add("m1-3")
    cluster.disk(
        "m1", "/mnt/disk3", "member", cluster.member("m1-3").id, "the disk of /mnt/disk3/rows is full"
    )
    assert "Free space on /mnt" not in str(cluster.told()["summary"]["advice"])
