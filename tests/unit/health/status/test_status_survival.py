"""What plans, `status` and `atoll sim ring --space` say that a ring survives (LOSS-1), and where they offer five replicas
(LOSS-2). The oracle tries every loss on the placed tables, and uses nothing of `ring.space` or `peer.health.status`."""

import asyncio
import re
from contextlib import nullcontext
from dataclasses import replace
from itertools import combinations
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from peer.base.reports import records
from peer.health.status.placement.ringadmin import RingAdmin
from peer.replication.agreement.proposals import RingRefused
from ring.changes import ChangeRefused, drained, joint_of, rebalanced, removed, with_code, with_replicas
from ring.code import Code
from ring.epoch import Epoch
from ring.eviction import obstacles
from ring.levels import CODES_LEVEL
from tests.support.status.machines import Machines
from tools.cli.cluster import checkup, text
from tools.lab.sim import space_table
from tui import reading
from tui.dashboard.reasons import reason_lines

OFFER = "`atoll ring set-replicas 5`"
SHAPES = [
    # the disks of each machine, the code, and whether five replicas are offered
    ((6,), "4+2", True),
    ((5,), "3+2", True),
    ((4,), "2+2", False),
    ((6,), "5+1", False),
    ((8,), "4+4", True),
    ((3, 3), "4+2", False),
    ((3, 3), "3+3", False),
    ((1, 1, 1), "2+1", False),
    ((3, 1, 1), "2+2", False),
    ((3, 1, 1), "3+2", False),
    ((4, 1, 1), "4+2", False),
    ((2, 2, 1), "3+2", True),
    ((3, 2, 1), "3+2", True),
    ((3, 2, 1), "4+2", False),
    ((2, 2, 2), "4+2", True),
    ((3, 3, 3), "6+2", False),
    ((3, 1, 1, 1), "3+2", True),
    ((1,) * 6, "4+2", True),
]
shapes = pytest.mark.parametrize(("counts", "code", "offered"), SHAPES, ids=str)


def goes_on(ring: Epoch, lost: set[str]) -> bool:
    """Whether every row, every chunk and the next change of the ring find enough members."""
    majorities = (*ring.table.all_owners, ring.voters())
    if any(2 * len(lost.intersection(some)) >= len(some) for some in majorities):
        return False
    seats = ring.seats
    return seats is None or all(len(set(row) - lost - {None}) >= seats.code.k for row in seats.rows)


def tried(ring: Epoch) -> tuple[int, int]:
    """The most disks, and the most machines, of which every combination may be lost."""

    def most(units: list[set[str]]) -> int:
        losses = (some for count in range(len(units)) for some in combinations(units, count + 1))
        return len(next(some for some in losses if not goes_on(ring, set().union(*some)))) - 1

    zones = {one.zone for one in ring.members}
    machines = [{one.id for one in ring.members if one.zone == zone} for zone in zones]
    return most([{one.id} for one in ring.members]), most(machines)


def read(words: str) -> tuple[int, int]:
    """The disks and machines that a reader takes "1 machine or 2 disks" to promise."""
    disks, machines = (
        max(map(int, ["0", *re.findall(rf"(\d) {noun}", words)])) for noun in ("disk", "machine")
    )
    return max(disks, machines), machines


def with_five(ring: Epoch) -> Epoch:
    """The ring when the peers have finished `set-replicas 5`."""
    after = with_replicas(ring, 5)
    while (further := rebalanced(after)) is not after:
        after = further
    return replace(after, unsettled=False)


def world_of(counts: tuple[int, ...], code: str = "") -> Machines:
    world = Machines(*counts)
    world.epoch = replace(world.epoch, format_level=CODES_LEVEL, chunk_bytes=4 << 20)
    if code:
        world.epoch = replace(with_code(world.epoch, Code.parse(code)), unsettled=False)
    return world


def admin_of(world: Any) -> RingAdmin:
    return RingAdmin(world, world.view)


def check_terms(terms: Any, ring: Epoch) -> None:
    assert (terms["survives_disks"], terms["survives_machines"]) == read(terms["survives"]) == tried(ring)


def check_status(world: Machines) -> Any:
    told = world.told()["coding"]
    msgspec.convert(told, records.Coding)
    assert (told["survives_disks"], told["survives_machines"]) == tried(world.epoch)
    return told


@shapes
def test_with_three_replicas_no_more_is_said_than_every_loss_shows(
    counts: tuple[int, ...], code: str, offered: bool
) -> None:
    plain, coded = world_of(counts), world_of(counts, code)
    outlook = asyncio.run(admin_of(plain).set_code(code, plan=True))["outlook"]
    check_terms(outlook["before"], plain.epoch)
    check_terms(outlook["after"], coded.epoch)
    told = check_status(coded)
    assert told["survives_disks"] == 1 and "2 disks" not in told["message"]
    assert (OFFER in outlook["afterwards"]) == (OFFER in told.get("offer", "")) == offered
    assert outlook["after"]["replicas"] == 3, "an offer changes nothing"


@shapes
def test_five_replicas_are_offered_where_every_pair_of_disks_and_every_machine_is_then_survived(
    counts: tuple[int, ...], code: str, offered: bool
) -> None:
    world = world_of(counts, code)
    if sum(counts) < 5 or Code.parse(code).m < 2:
        assert not offered, "the command would be refused"
        return
    outlook = asyncio.run(admin_of(world).set_replicas(5, plan=True))["outlook"]
    world.epoch = with_five(world.epoch)
    disks, machines = tried(world.epoch)
    assert offered == (disks == 2 and (machines > 0 or len(counts) == 1))
    check_terms(outlook["after"], world.epoch)
    assert "take 5 copies" in outlook["afterwards"] and "offer" not in check_status(world)


def test_five_replicas_on_three_one_and_one_disks_give_up_a_machine_and_gain_no_disk() -> None:
    world = world_of((3, 1, 1), "2+2")
    outlook = asyncio.run(admin_of(world).set_replicas(5, plan=True))["outlook"]
    assert "survives fewer losses than now: 1 disk, but no machine" in outlook["afterwards"]
    world.epoch = with_five(world.epoch)
    assert world.told()["coding"]["message"].endswith("; only 1 disk may be lost for good.")


@pytest.mark.parametrize("replicas", [2, 3, 4, 7])
def test_the_table_of_space_says_what_every_loss_shows(replicas: int) -> None:
    at = space_table.HEADINGS.index
    for machines, row in zip(space_table.CLUSTERS, space_table.space_rows(replicas, 8), strict=True):
        code = row[at("auto")]
        ring = with_code(
            space_table._ring(machines, replicas, 8), None if code == "off" else Code.parse(code)
        )
        assert read(row[at("survives the loss of")]) == tried(ring)
        if (five := row[at("with 5 replicas")]) != "-":
            assert read(five) == tried(with_five(ring))


@pytest.mark.parametrize(
    ("counts", "code", "costs"),
    [
        ((6,), "4+2", "needs all 6 fragments, .* only if 5 disks are left.$"),
        ((3, 3, 3), "4+3", "needs at least 6 of 7 fragments, .* machine only if 5 machines are.$"),
    ],
)
def test_every_view_shows_the_offer_with_its_costs(counts: tuple[int, ...], code: str, costs: str) -> None:
    told = world_of(counts, code).told()
    offer = told["coding"]["offer"]
    assert re.search(f"256 KiB take 5 copies; a put {costs}", offer)
    assert (told["verdict"], told["warnings"], told["summary"]["advice"]) == ("healthy", [], [])
    assert f"Note: {offer}" in text.summary(told) and f"Note: {offer}" in text.everything(told)
    assert [(one.state, one.remedy) for one in checkup.coding(told)] == [("ok", offer)]
    read_by_top = reading.cluster(told)
    cluster = SimpleNamespace(record=read_by_top, summary=read_by_top["summary"])
    state: Any = SimpleNamespace(refused="", outage=None, cluster=cluster)
    roomy, low = (
        " ".join(words for words, _ in reason_lines(state, 100, unicode=True, room=room)) for room in (12, 4)
    )
    assert offer in roomy and "set-replicas" not in low


def test_nothing_is_offered_while_a_disk_is_down_or_fragments_move_or_without_a_code() -> None:
    world = world_of((6,), "4+2")
    world.dead = {"m1-2"}
    assert "offer" not in world.told()["coding"]
    world.dead = set()
    world.healing["m1-2"] = {"fetching": 1}
    assert "offer" not in world.told()["coding"]
    world.healing = {}
    assert "offer" in world.told()["coding"]
    assert OFFER not in asyncio.run(admin_of(world).set_code("off", plan=True))["outlook"]["afterwards"]


@pytest.mark.parametrize(
    ("counts", "replicas", "may_fail"),
    [
        ((6,), 3, "A disk may fail, but no machine."),
        ((6,), 5, "2 disks may fail, but no machine."),
        ((3, 3), 5, "2 disks may fail, but no machine."),
        ((2, 2, 1), 5, "One machine or 2 disks may fail."),
        ((1,) * 5, 5, "2 machines may fail."),
        ((3, 1, 1), 5, "2 disks may fail, but no machine; only 1 disk may be lost for good."),
    ],
)
def test_without_a_code_plan_and_status_say_what_every_loss_shows(
    counts: tuple[int, ...], replicas: int, may_fail: str
) -> None:
    world = world_of(counts)
    world.epoch = with_replicas(world.epoch, 4)
    planned = asyncio.run(admin_of(world).set_replicas(replicas, plan=True))["outlook"]["afterwards"]
    assert f". {may_fail}" in planned and ("can then destroy" in planned) == (replicas < 4)
    world.epoch = with_replicas(world.epoch, replicas)
    told, (disks, _) = world.told(), tried(world.epoch)
    limited = disks < told["tolerates"]
    assert ("for good" in planned) == ("for good" in told["summary"]["told"]) == limited
    assert not limited or f"Only {disks} disk may be lost for good." in next(text.summary(told))


@pytest.mark.parametrize("code", ["", "2+2"])
def test_a_plan_does_not_count_on_the_vote_of_a_machine_that_leaves(code: str) -> None:
    world = world_of((3, 1, 1, 1), code)
    world.epoch = with_five(world.epoch)
    outlook = asyncio.run(admin_of(world).remove("m4", plan=True))["outlook"]
    assert "; only 1 disk may be lost for good." in outlook["afterwards"]
    assert not code or (outlook["before"]["survives_disks"], outlook["after"]["survives_disks"]) == (2, 1)


def test_without_a_voting_machine_no_further_disk_may_be_lost_for_good() -> None:
    world = world_of((3, 1, 1))
    world.epoch = with_five(world.epoch)
    world.kill("m3")
    assert world.told()["summary"]["told"].endswith(" No further disk may be lost for good.")


def test_the_plan_that_leaves_a_mirror_says_that_a_disk_may_fail() -> None:
    admin = admin_of(Machines(3, replicas=2))
    removal, drain = (asyncio.run(change("m1-3", plan=True)) for change in (admin.remove, admin.drain))
    assert removal["outlook"]["afterwards"].endswith(". A disk may fail, but no machine.")
    assert drain["outlook"]["afterwards"].endswith(". Nothing may fail."), "three members are no mirror"


@pytest.mark.parametrize(("counts", "disks"), [((2,), 1), ((1, 1), 0)])
def test_the_plan_of_a_code_knows_a_mirror(counts: tuple[int, ...], disks: int) -> None:
    outlook = asyncio.run(admin_of(world_of(counts)).set_code("off", plan=True))["outlook"]
    assert outlook["before"]["survives_disks"] == outlook["after"]["survives_disks"] == disks


@pytest.mark.parametrize(("machines", "advised"), [(6, False), (7, True)])
def test_removal_is_advised_only_if_all_the_dead_can_be_removed(machines: int, advised: bool) -> None:
    """Goal: the removal of one waits for the other, whose removal must not be refused."""
    world = Machines(*[1] * machines, replicas=5)
    world.dead = {"m2-1", "m3-1"}
    told, dead = world.told(), [world.member(name).id for name in world.dead]
    assert ("node remove" in str(told)) == ("removable" in str(told)) == advised
    with nullcontext() if advised else pytest.raises(ChangeRefused):
        removed(world.epoch, *dead)


def test_no_removal_is_advised_during_a_change_that_would_refuse_it() -> None:
    world = Machines(*[1] * 6)
    world.epoch = drained(world.epoch, world.member("m6-1").id)
    world.kill("m6")
    assert "node remove m6" in str(world.told())
    world.epoch = joint_of(world.epoch, drained(world.epoch, world.member("m5-1").id))
    with pytest.raises(RingRefused):
        asyncio.run(admin_of(world).remove("m6", plan=True))
    assert "node remove" not in str(world.told())


@pytest.mark.parametrize(("counts", "advised"), [((2, 2, 2), False), ((3, 2, 2), True)])
def test_missing_chunks_advise_a_removal_only_if_all_the_dead_can_be_removed(
    counts: tuple[int, ...], advised: bool
) -> None:
    ring = Machines(*counts, replicas=5, code="2+2").epoch
    first, second, lacking = (
        next(one.id for one in ring.members if one.zone == zone) for zone in ("m1", "m2", "m3")
    )
    why_not = obstacles(ring, {first, second}, lacking={lacking})[first]
    assert "chunks are missing" in why_not and ("node remove" in why_not) == advised
