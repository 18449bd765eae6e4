"""What status says about the round trips between machines."""

from __future__ import annotations

from peer.status import distances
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


def test_a_lan_has_its_times_only_in_the_json_and_older_peers_have_none() -> None:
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
