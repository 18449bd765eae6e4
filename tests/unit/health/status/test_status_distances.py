"""What status says about the round trips between machines."""

import pytest

from peer.health.status import distances
from tests.support.status.machines import Machines
from tools.cli.cluster import text


def measured(times_s: dict[tuple[str, str], float], *counts: int) -> Machines:
    cluster = Machines(*counts)
    for (source, target), time_s in times_s.items():
        report = cluster.more.setdefault(source, {"round_trips_s": {}})
        report["round_trips_s"][cluster.member(target).id] = time_s
    return cluster


def test_far_machines_are_named_with_the_least_time_of_either_direction() -> None:
    times_s = {
        ("m1-1", "m2-1"): 1.0,
        ("m2-2", "m1-1"): 0.0404,
        ("m1-1", "m3-1"): 0.0003,
        ("m1-1", "m1-2"): 1e-5,
    }
    cluster = measured(times_s, 2, 2, 2)
    cluster.kill("m3")
    line = "Round trips between machines: 40 ms from m1 to m2; 0.3 ms from m1 to m3."
    assert line in text.summary(cluster.told()) and line in text.everything(cluster.told())


def test_a_lan_has_its_times_only_in_the_json_and_none_before_they_are_measured() -> None:
    told = measured({("m1-1", "m2-1"): 0.0003}, 1, 1, 1).told()
    assert told["round_trips"]["each"] == [{"machines": ["m1", "m2"], "round_trip_s": 0.0003}]
    assert not text.round_trips(told)
    assert "round_trips" not in Machines(1, 1, 1).told()


def test_of_many_machines_the_longest_is_named() -> None:
    times_s = {(f"m{a}-1", f"m{b}-1"): (a + b) / 1000 for a in range(1, 13) for b in range(1, a)}
    told = measured(times_s, *[1] * 12).told()["round_trips"]
    assert len(told["each"]) == distances.MAX_LISTED
    assert told["message"].endswith(": at most 23 ms from m11 to m12.")


def test_a_peer_reports_one_living_member_of_each_machine() -> None:
    cluster = Machines(1, 3, 1)
    dead, near, queued = (cluster.member(f"m2-{disk}").id for disk in (1, 2, 3))
    times_s = {dead: 0.0003, near: 0.04, queued: 1.0}
    report = distances.to_report(cluster.epoch.members, lambda member: times_s.get(member, 0.0), {dead})
    assert report == {near: 0.04}


def apart(time_s: float, code: str = "") -> Machines:
    """Three machines of two disks, with this round trip from the first to the others."""
    cluster = Machines(2, 2, 2, code=code)
    times_s = {one.id: time_s for one in cluster.epoch.members if one.zone != "m1"}
    cluster.more["m1-1"] = {"round_trips_s": times_s}
    cluster.preference.round_trip_s = lambda member: times_s.get(member, 0.0)
    return cluster


def test_a_home_that_is_cut_off_checks_its_line_and_asks_the_others_before_an_override() -> None:
    homes, lan = apart(0.04), apart(0.0003)
    for cluster in (homes, lan):
        cluster.kill("m2")
        cluster.kill("m3")
    todo = homes.told()["summary"]["todo"]
    assert todo["remedy"].startswith("Check the internet connection and the VPN of m1,")
    assert todo["steps"][-1]["do"] == "recover" and "ask the people there" in todo["steps"][-1]["otherwise"]
    remedy = lan.told()["summary"]["todo"]["remedy"]
    assert remedy.startswith("Check the network cable") and "VPN" not in remedy and "people" not in remedy


@pytest.mark.parametrize("code", ["", "4+2"])
@pytest.mark.parametrize(
    ("time_s", "silent", "dead", "answer"),
    [
        (0.04, ("m2", "m3"), "", "Not known"),
        (0.04, ("m2",), "m3", "Not known"),
        (0.04, ("m2",), "", "Yes"),
        (0.0003, ("m2", "m3"), "", "Yes"),
    ],
)
def test_work_is_in_doubt_while_far_machines_that_are_needed_do_not_answer(
    code: str, time_s: float, silent: tuple[str, ...], dead: str, answer: str
) -> None:
    cluster = apart(time_s, code)
    cluster.kill(dead)
    cluster.silent = {f"{machine}-{disk}" for machine in silent for disk in (1, 2)}
    told = cluster.told()
    assert told["summary"]["answers"][0]["answer"] == answer and told["verdict"] == "degraded"
    assert told["summary"]["title"].startswith("Working") == (answer == "Yes")
    assert told["machines"]["each"][1]["word"] == "not answering"
