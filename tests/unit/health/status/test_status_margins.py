"""Goal (SPREAD-1, REACH-1, REACH-2): each place where status says what may fail allows for cut links, and for members that
still fetch chunks which are on one machine only."""

import asyncio
from typing import Any, cast

import pytest

from peer.health.status.placement.rezoning import _is_unsafe_to_change
from peer.health.status.tolerance.reach import Place, Reach
from peer.health.status.tolerance.refused_writes import refused_writes
from peer.health.status.tolerance.spread import Spread
from peer.health.status.verdict.assessment import Partitions
from tests.support.status.machines import Machines

CUT = {("m1", "m3"), ("m3", "m1")}


def may_stop(world: Machines, machine: str) -> bool:
    asyncio.run(world.view.refresh(force=True))
    return world.view.safe_without(machine)


@pytest.mark.parametrize("code", ["", "2+1"])
@pytest.mark.parametrize("fault", ["", "spreading", "cut"])
def test_every_answer_on_the_failure_of_a_machine_allows_for_the_fault(code: str, fault: str) -> None:
    world = Machines(2, 2, 2, code=code)
    world.healing["m3-1"] = {"spreading": fault == "spreading"}
    world.cuts, world.me = CUT if fault == "cut" else set(), world.member("m2-1").id
    told = world.told()
    machines = told["machines"]
    assert machines["tolerates"] == machines["each"][1]["may_fail"] == (not fault)
    assert machines["tolerates_writing"] == (fault != "cut")
    assert told["tolerates"] == (fault != "cut")
    assert [one["code"] for one in told["warnings"]] == {
        "": [],
        "spreading": ["no_machine_may_fail"],
        "cut": ["no_failures_tolerated"],
    }[fault]
    assert not code or ("or machine fails" in told["coding"]["message"]) == (not fault)


def test_a_cut_link_can_make_a_machine_necessary_although_any_disk_may_fail() -> None:
    world = Machines(2, 2, 2, replicas=5)
    world.cuts = {("m1", "m3-1")}
    told = world.told()
    assert told["tolerates"] == 1 and told["partitions"]["degraded"]
    assert [one["code"] for one in told["warnings"]] == ["no_machine_may_fail"]


def test_cut_links_count_for_fragments_where_the_metadata_has_copies_to_spare() -> None:
    world = Machines(1, 1, 1, 1, 1, replicas=5, code="4+1")
    world.cuts = {("m2", "m3")}
    told = world.told()
    assert told["tolerates"] == told["machines"]["tolerates"] == 0 and not world.view.safe_without("m5")
    world.cuts.add(("m2", "m4"))
    assert "cut_off" in [one["code"] for one in world.told()["reasons"]]


def test_cut_links_count_for_the_metadata_where_the_code_has_fragments_to_spare() -> None:
    world = Machines(2, 2, 2, 2, replicas=5, code="4+4")
    world.cuts = {("m1", "m3-1")}
    assert "but not if one of m2 and m4 does" in world.told()["coding"]["message"]


@pytest.mark.parametrize(
    "report",
    [
        {"full": True},
        {"condition": {"read_only": "Read-only file system"}},
        {"condition": {"slow": {"operation": "fsync", "took_s": 9.0, "silent_s": 9.0}}},
    ],
)
def test_a_disk_that_takes_no_writes_and_a_cut_link_together_hold_back_a_stop(report: dict[str, Any]) -> None:
    world = Machines(1, 1, 1, 1, 1, replicas=5)
    world.more["m2-1"] = report
    assert may_stop(world, "m5")
    world.cuts = {("m3", "m4")}
    assert not may_stop(world, "m5")


def test_a_silent_member_holds_back_a_stop() -> None:
    world = Machines(1, 1, 1)
    world.silent.add("m2-1")
    assert not may_stop(world, "m3")


def test_the_last_machine_with_a_valid_certificate_may_not_stop() -> None:
    world = Machines(1, 1, 1)
    expired = {"tls": {"names": ["nas"], "expires_in_s": -1.0, "lifetime_s": 86_400}}
    world.more = {"m1-1": expired, "m2-1": expired}
    assert may_stop(world, "m2") and not may_stop(world, "m3")


def test_large_files_are_refused_if_only_one_machine_has_room() -> None:
    world = Machines(3, 1, 1)
    world.full = world.takes_rows = {"m2-1", "m3-1"}
    snapshot, replica = asyncio.run(world.view.poll_snapshot()), cast(Any, world)
    assert refused_writes(snapshot, Partitions(world.owners_of), replica) == "chunks"


def test_zones_are_not_corrected_across_a_cut_link() -> None:
    world = Machines(2, 2, 2)
    for cuts in (set(), CUT):
        world.cuts = cuts
        asyncio.run(world.view.refresh(force=True))
        assert _is_unsafe_to_change(world.view.snapshot()) == bool(cuts)


# --- five members, each on its own machine and each with a copy of everything

SPREAD = Spread(["abcde"], {one: one for one in "abcde"})


def reach_with(**unreached: str | None) -> Reach:
    """By member, whom it cannot reach. None is a report that is missing."""
    reports: Any = {
        one: {"unreached": dict.fromkeys(targets, 60.0)}
        for one, targets in (dict.fromkeys("abcde", "") | unreached).items()
        if targets is not None
    }
    return Reach({one: Place(one, one) for one in "abcde"}, reports, least_s=0)


def test_a_link_may_be_cut_in_one_direction() -> None:
    assert reach_with(a="b").views() == {frozenset(), frozenset("b")}


def test_a_member_behind_a_cut_link_that_does_not_report_is_assumed_to_reach_nobody() -> None:
    reach = reach_with(a="b", b=None)
    assert frozenset("abcde") in reach.views("c")
    assert reach.margin(SPREAD, ()).machines == 0, "and that is no outage"


def test_a_link_to_a_member_that_is_down_is_not_cut() -> None:
    assert not reach_with(a="x").cuts


def test_cut_links_and_failed_members_add_up() -> None:
    assert reach_with(a="b").margin(SPREAD, "c").machines == 0


def test_stopping_every_member_is_judged_although_no_viewpoint_remains() -> None:
    assert reach_with().views("abcde") == {frozenset("abcde")}


def test_forced_polls_that_wait_together_share_the_next_one() -> None:
    """Goal: with a frozen peer each poll takes a second, so status requests must not queue up."""
    world, asked = Machines(1, 1, 1), list[str]()
    send = world.send

    def send_later(member, *more):
        asked.append(member)
        asyncio.get_running_loop().call_soon(send, member, *more)

    async def ask_at_once():
        await asyncio.gather(*(world.view.poll_reports(force=True) for _ in range(5)))

    world.send = send_later
    asyncio.run(ask_at_once())
    assert asked.count(asked[0]) == 2
