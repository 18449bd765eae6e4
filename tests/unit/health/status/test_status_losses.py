"""After a start, perhaps with other disks, status neither repeats an old loss nor denies a new one."""

from typing import Any
from unittest.mock import Mock

import pytest

from peer.base.remedies import ORIGINAL_DISKS
from tests.support.status.backups import NOW, S, report
from tests.support.status.machines import Machines
from tools.cli.cluster import checkup
from tools.cli.cluster.repair import _repair_advice


def cluster_with(
    started_s: float, first: dict[str, Any], second: dict[str, Any] | None = None, damaged_chunks: int = 0
) -> Any:
    """The third of three machines started so long ago. `first` and `second` are what the others report."""
    world = Machines(1, 1, 1)
    world.healing["m1-1"] = {"damaged": damaged_chunks}
    for name, uptime_s, more in ("m1-1", 9000, first), ("m2-1", 9000, second), ("m3-1", started_s, None):
        world.more[name] = {"process": {"uptime_s": uptime_s}, "wall_us": world.wall_us()} | (more or {})
    return world.told()


@pytest.mark.parametrize(
    ("losses", "is_certain"),
    [({"checked_s": 2.0}, True), ({"checked_s": 6.0}, False), ({}, True)],
    ids=["checked since", "checked before", "older version"],
)
def test_damage_is_certain_only_if_it_was_checked_since_the_last_start(
    losses: dict[str, float], is_certain: bool
) -> None:
    cluster = cluster_with(5, {"losses": {"objects": 4} | losses})
    summary = cluster["summary"]
    expected = ("Some data is lost", "Yes") if is_certain else ("Some data may be lost", "Perhaps")
    assert (summary["title"], summary["answers"][1]["answer"]) == expected
    assert ("cannot be read" in str(cluster)) == ("no peer can repair" in str(cluster)) == is_certain
    assert [reason["code"] for reason in cluster["reasons"]] == ["objects_damaged"], "the alert stays"
    assert "`atoll repair damaged`" in summary["advice"][0], "the check may wait for a dead peer"
    client = Mock(cluster=lambda: Mock(raw=cluster), backups=list)
    assert ("delete none" in next(_repair_advice(client))) != is_certain


@pytest.mark.parametrize("checked_s", [2.0, 6.0], ids=["checked since", "checked before"])
@pytest.mark.parametrize("lacked_chunks", [True, False])
def test_the_list_of_damage_names_the_original_disks_exactly_if_a_disk_may_be_an_old_one(
    lacked_chunks: bool, checked_s: float
) -> None:
    """The command recognises that case by the absence of `steps`."""
    losses = {"objects": 4, "checked_s": checked_s, "lacked_chunks": lacked_chunks}
    cluster = cluster_with(5, {"losses": losses}, damaged_chunks=6)
    client = Mock(cluster=lambda: Mock(raw=cluster), backups=list)
    assert (ORIGINAL_DISKS in _repair_advice(client)) == lacked_chunks


FOLLOWER = report(leads=False)


@pytest.mark.parametrize(
    ("started_s", "first", "second", "answer"),
    [
        (5, {"backups": [report()]}, {"backups": [FOLLOWER | {"unseen": True}]}, "No"),
        (5, {"backups": [report(unseen=True)]}, {"backups": [FOLLOWER]}, "Not known"),
        (5, {"backups": [FOLLOWER]}, {"backups": [FOLLOWER | {"unseen": True}]}, "Not known"),
        (5, {"is_loading_backups": True}, {}, "Not known"),
        (5, {"backups": [report(unseen=True, problem="newer", cause="newer", held=True)]}, {}, "Perhaps"),
        (5, {"backups": [report(unseen=True, problem="unplugged", cause="marker")]}, {}, "No"),
        (9000, {"backups": [report(unseen=True)]}, {}, "No"),
    ],
)
def test_nothing_is_called_well_before_a_backup_has_checked_its_target(
    started_s: float, first: dict[str, Any], second: dict[str, Any], answer: str
) -> None:
    cluster = cluster_with(started_s, first, second)
    assert cluster["summary"]["answers"][1]["answer"] == answer
    assert answer == "No" or cluster["summary"]["title"] != "All is well"


@pytest.mark.parametrize(("uptime_s", "state"), [(5, "copying"), (9000, "failing")])
def test_a_backup_without_a_leader_is_not_blamed_for_the_time_in_which_atoll_was_stopped(
    uptime_s: float, state: str
) -> None:
    world = Machines(3)
    old = report(leads=False, unseen=True, machine="m1", complete_us=NOW - 86_400 * S)
    for member in world.epoch.members:
        world.more[member.name] = {"process": {"uptime_s": uptime_s}, "wall_us": NOW, "backups": [old]}
    world.more["m1-1"]["backups"] = [old | {"unseen": False}]  # the leader has polled it
    cluster = world.told()
    assert cluster["backups"][0]["state"] == state
    assert (cluster["summary"]["answers"][1]["answer"] == "Not known") == (state == "copying")


def test_damage_beside_a_dead_peer_may_be_a_loss_as_the_third_may_have_missed_writes() -> None:
    world = Machines(1, 1, 1)
    world.kill("m2")
    world.healing = {"m1-1": {"damaged": 6}}
    cluster = world.told()
    assert cluster["summary"]["answers"][1]["answer"] == "Not known"
    (finding,) = (one for one in checkup.health(cluster) if "has lost" in str(one))
    assert "by itself" not in str(finding)


@pytest.mark.parametrize(("is_search_due", "answer"), [(True, "Not known"), (False, "No")])
def test_chunks_that_a_wrong_disk_lacks_are_safe_only_once_the_others_were_asked(
    is_search_due: bool, answer: str
) -> None:
    world = Machines(1, 1, 1)
    world.healing["m1-1"] = {"damaged": 6}
    world.more["m1-1"] = {"losses": {"lacked_chunks": True, "is_search_due": is_search_due}}
    assert world.told()["summary"]["answers"][1]["answer"] == answer


@pytest.mark.parametrize(("folders", "answer"), [(["/mnt/disk1/rows/lost"], "Perhaps"), ([], "No")])
def test_a_database_from_before_an_override_leaves_a_doubt(folders: list[str], answer: str) -> None:
    cluster = cluster_with(9000, {"former_databases": folders})
    assert cluster["summary"]["answers"][1]["answer"] == answer
