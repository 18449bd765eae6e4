"""Status judges by who reaches whom (REACH-1 to REACH-3)."""

import asyncio
from collections.abc import Collection
from itertools import combinations, permutations
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.base.reports.records import Cluster
from peer.health.alerts.faults import current_faults
from ring.changes import drained, joint_of
from tests.support.effort import examples
from tests.support.status.machines import Machines

RINGS = [
    ((1, 1, 1), 3, ""),
    ((2, 2), 3, ""),
    ((2, 2, 2), 3, ""),
    ((2, 2, 2), 3, "4+2"),
    ((2, 1, 2, 1), 3, ""),
    ((1, 1, 1, 1), 3, "2+2"),
    ((1, 1, 1, 1, 1), 5, ""),
    ((1, 1, 1, 1, 1, 1), 5, "4+2"),
    ((1, 1, 1, 1, 1, 1), 5, "2+2"),
]
BOTH_WAYS = {("m1", "m3"), ("m3", "m1")}


def all_serve(world: Machines, stopped: Collection[str]) -> bool:
    """By brute force: whether every peer that remains can serve every partition."""
    epoch = world.epoch
    left = [one.id for one in epoch.members if {one.zone, one.name}.isdisjoint({*stopped, *world.dead})]
    tables = (table for table in (epoch.table, epoch.previous) if table)
    needs = {(frozenset(row), len(row) // 2 + 1) for table in tables for row in table.all_owners}
    if epoch.seats:
        needs |= {(frozenset(row), epoch.seats.code.k) for row in epoch.seats.rows}
    reached = [{target for target in left if world.carries_data(source, target)} for source in left]
    return bool(left) and all(len(row & some) >= least for some in reached for row, least in needs)


def said(told: Any, code: str) -> list[str]:
    return [one["message"] for one in (*told["reasons"], *told["warnings"]) if one["code"] == code]


def cut(cuts: set[tuple[str, str]], asked: str = "m2-1") -> Machines:
    world = Machines(2, 2, 2)
    world.cuts, world.me = cuts, world.member(asked).id
    return world


@settings(max_examples=examples(400), deadline=None)
@given(st.sampled_from(RINGS), st.data())
def test_a_machine_may_stop_only_if_all_that_remain_can_serve(ring: Any, data: st.DataObject) -> None:
    world = Machines(*ring[0], replicas=ring[1], code=ring[2])
    members = world.epoch.members
    zones, peers = sorted({one.zone for one in members}), sorted(one.name for one in members)
    if not ring[2] and len(peers) > ring[1] and data.draw(st.booleans()):
        world.epoch = joint_of(world.epoch, drained(world.epoch, members[0].id))
    me = world.member(data.draw(st.sampled_from(peers)))
    ports = [(zone, one.name) for zone in zones for one in members if one.zone != zone]
    world.me = me.id
    world.cuts = data.draw(st.sets(st.sampled_from([*permutations(zones, 2), *ports]), max_size=4))
    world.dead = data.draw(st.sets(st.sampled_from(peers), max_size=1)) - {me.name}
    if data.draw(st.booleans()):
        world.cuts = {ends for a, b in world.cuts for ends in permutations((a, b.partition("-")[0]))}
    narrow = data.draw(st.sets(st.sampled_from(list(permutations(zones, 2))), max_size=2))
    world.narrow = set() if world.dead else narrow
    told = world.told()
    msgspec.convert(told, Cluster)

    knows_all = not world.view.snapshot().silent
    answers = [(one["name"], one["may_fail"]) for one in told["machines"]["each"]]
    for name, may in (*answers, *((name, world.view.safe_without(name)) for name in (*zones, *peers))):
        truth = all_serve(world, [name])
        assert may == truth if knows_all else may <= truth, name
    for units, tolerated in ((zones, told["machines"]["tolerates"]), (peers, told["tolerates"])):
        assert not tolerated or all(all_serve(world, some) for some in combinations(units, tolerated))
    assert told["verdict"] != "healthy" or not (world.cuts or world.narrow)
    if knows_all:
        assert (told["summary"]["answers"][0]["answer"] == "Yes") == all_serve(world, [])


@pytest.mark.parametrize("asked", ["m1-1", "m2-1", "m3-2"])
def test_every_machine_names_the_cut_link_and_the_machine_that_is_needed(asked: str) -> None:
    world = cut(BOTH_WAYS, asked)
    told = world.told()
    assert (told["verdict"], told["summary"]["title"]) == (
        "degraded",
        "Working, but m1 and m3 cannot reach each other",
    )
    assert [one["message"] for one in told["reasons"]] == ["m1 and m3 cannot reach each other"]
    assert [one["may_fail"] for one in told["machines"]["each"]] == [True, False, True]
    assert "link_down" in current_faults(told, world.view.snapshot(), ())
    assert world.view.describe_tolerance_after(world.epoch).startswith("Repair the network first")
    assert world.view.ready()[0]


def test_a_machine_whose_report_does_not_arrive_may_need_any_other() -> None:
    world = Machines(1, 1, 1, 1, 1, replicas=5)
    world.cuts = {(f"m{number}", "m5") for number in range(1, 5)}
    assert [one["name"] for one in world.told()["machines"]["each"] if one["may_fail"]] == ["m5"]
    assert world.view.safe_without("m5") and not world.view.safe_without("m2")


def test_a_closed_port_is_named() -> None:
    told = cut({("m1", "m3-2")}).told()
    assert said(told, "link_down") == ["m1 cannot reach /mnt/disk2 on m3"]
    assert "10.0.0.3:7402 must be open" in told["summary"]["advice"][0]


def test_each_end_of_a_cut_link_is_told_its_own_ports() -> None:
    world = Machines(1, 1, 1)
    world.cuts = {("m1", "m3"), ("m3", "m1")}
    assert world.told()["reasons"][0]["remedy"] == (
        "Check the network cable, address and firewall of m3 (10.0.0.3:7402 must be open for TCP and UDP). If that does "
        "not help, check the network cable, address and firewall of m1 (10.0.0.1:7402 must be open for TCP and UDP)."
    )


def test_the_ends_of_a_cut_link_and_a_stranded_machine_are_to_be_checked() -> None:
    reasons = cut({("m1", "m2"), ("m1", "m3")}).told()["reasons"]
    checked = [(one["code"], [step["machine"] for step in one["steps"]]) for one in reasons]
    assert checked == [("link_down", ["m2", "m1"]), ("link_down", ["m3", "m1"]), ("cut_off", ["m1"])]


def test_one_failed_probe_holds_back_a_stop_but_is_no_fault() -> None:
    world = cut(BOTH_WAYS)
    world.cut_s = 3.0
    assert world.told()["summary"]["title"] == "All is well" and not world.view.safe_without("m2")


@pytest.mark.parametrize("cut_s", [0.0, 3.0])
def test_status_allows_no_stop_that_a_doubt_holds_back(cut_s: float) -> None:
    world = cut(set())
    world.narrow, world.cut_s = {("m1", "m3")}, cut_s
    told = world.told()
    may_fail = told["summary"]["answers"][2]
    assert (may_fail["answer"], may_fail["because"]) == (
        "Not known",
        "Atoll is checking the link between m1 and m3",
    )
    assert "not known" in told["summary"]["tolerance"]
    allowed = [world.view.safe_without(name) for name in ("m1", "m2", "m3")]
    assert [one["may_fail"] for one in told["machines"]["each"]] == allowed == [True, False, True]
    assert not current_faults(told, world.view.snapshot(), ())


def test_lost_large_packets_point_to_the_mtu_of_the_machine_that_all_such_links_share() -> None:
    world = cut(set())
    world.narrow = {("m1", "m3"), ("m2", "m3")}
    for world.silent in (set(), {"m3-1", "m3-2"}):  # its reports get through while they are small
        told = world.told()
        assert said(told, "link_down") == [f"large packets are lost between m{n} and m3" for n in (1, 2)]
        assert said(told, "cut_off") == [
            "requests that are sent to m3 can fail: too few peers are in reach there"
        ]
        assert all(line.startswith("Compare the MTU of m3") for line in told["summary"]["advice"][:2])


def test_a_machine_that_only_gossip_reaches_is_not_ready() -> None:
    cuts = {("m1", "m2"), ("m1", "m3")}
    summary = cut(cuts).told()["summary"]
    work = summary["answers"][0]
    assert work["answer"] == "Partly" and "sent to m1 can fail" in work["because"]
    assert summary["title"] == "Requests may fail", "connections that are open may still work"
    world = cut(cuts, "m1-1")
    told = world.told()
    assert told["summary"]["title"] == "Storage is offline" and not world.view.ready()[0]
    assert told["summary"]["answers"][0]["because"] == "no file can be reached from here"
    assert not said(told, "no_quorum"), "its remedy gives up machines that run"


def test_the_advice_on_a_cut_link_allows_the_same_stops_as_the_answer() -> None:
    summary = cut(BOTH_WAYS).told()["summary"]
    assert summary["answers"][2]["because"].endswith("only one of m1 and m3 may be stopped")
    assert "Repair the network before you stop anything but one of m1 and m3." in summary["advice"]


def test_a_machine_promises_no_work_while_the_others_are_silent_and_in_doubt() -> None:
    world = cut({("m3", "m1"), ("m3", "m2")}, "m3-1")
    world.cut_s, world.silent = 0.0, {"m1-1", "m1-2", "m2-1", "m2-2"}
    summary = world.told()["summary"]
    assert (summary["title"], summary["answers"][0]["answer"]) == ("Requests may fail", "Not known")


def test_a_relayed_report_does_not_let_a_peer_declare_bytes_lost() -> None:
    for cuts in (set(), BOTH_WAYS):
        world = cut(cuts, "m1-1")
        world.healing = {one.name: {"workers": [{"name": "scrub"}]} for one in world.epoch.members}
        assert asyncio.run(world.view.all_answer()) == (not cuts)


def test_a_lossy_link_is_one_warning_for_two_machines() -> None:
    world = Machines(2, 2, 2)
    lossy = {"lossy": {world.member("m1-1").id: 0.17, world.member("m1-2").id: 0.25, "removed": 0.9}}
    world.more = {"m3-1": lossy, "m3-2": lossy}
    told = world.told()
    assert told["verdict"] == "healthy"
    assert said(told, "link_lossy") == ["about 20 % of the packets from m1 to m3 are lost"]
