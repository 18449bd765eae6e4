"""What `status` says of a cluster with a code: its numbers against counts over the seats, and its sentences."""

import asyncio
from dataclasses import replace
from itertools import combinations
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.base.erasure import PLAIN
from peer.base.jobs.workers import Worker
from peer.base.reports import records
from peer.health.status.placement.lookup import with_fragments
from peer.health.status.timeline.health_journal import HealthJournal
from peer.replication.healing.coder.worker import Coder
from ring.changes import joint_of, removed
from ring.code import LEAST_BYTES, Code
from ring.members import DRAINING
from ring.placement import place
from ring.seats import first_seats
from tests.support.ring_samples import POWER
from tests.support.status.machines import SETTLED, Machines
from tools.cli.cluster import text
from tui import reading
from tui.partitions import found

SHAPES = [
    ((1, 1, 1), 3, "2+1"),
    ((2, 2, 2), 3, "4+2"),
    ((3, 3, 3), 3, "4+2"),
    ((4,), 3, "2+2"),
    ((2, 2, 2), 3, "3+3"),  # the heads survive less
    ((3, 3), 3, "4+2"),
    ((2, 2, 1), 3, "4+2"),  # with a vacant seat
    ((2, 2, 2, 1, 1), 5, "3+3"),
    ((1,) * 7, 5, "2+2"),
]
FAULTS = ({"behind": True}, {"fetching": 2}, {"damaged": 1}, {"missing": 1})


def codes(told: Any, kind: str = "reasons") -> list[str]:
    return [one["code"] for one in told[kind]]


def unsettled(world: Machines, **changes: Any) -> Machines:
    world.epoch = replace(world.epoch, unsettled=True, **changes)
    return world


def misplaced(count: int, **coder: Any) -> dict[str, Any]:
    worker = {"name": "coder", "state": "busy", "queue": count, "rate": 0.0, "last_error": ""} | coder
    worker["left_s"] = count / worker["rate"] if worker["rate"] else None
    return {"coding": SETTLED | {"misplaced": count, "moving_bytes": count * 10**6}, "workers": [worker]}


@pytest.mark.parametrize(("counts", "replicas", "code"), SHAPES)
@settings(max_examples=6, deadline=None)
@given(data=st.data())
def test_the_numbers_are_those_of_a_count_over_all_seats(
    counts: tuple[int, ...], replicas: int, code: str, data: st.DataObject
) -> None:
    world = Machines(*counts, replicas=replicas, code=code)
    epoch, k = world.epoch, Code.parse(code).k
    assert epoch.seats is not None
    others = st.sampled_from(sorted(one.name for one in epoch.members if one.id != world.me))
    world.dead = data.draw(st.sets(others, max_size=3))
    world.healing = data.draw(st.dictionaries(others, st.sampled_from(FAULTS), max_size=1))
    dead = {world.member(name).id for name in world.dead}
    short = dead | {world.member(name).id for name in world.healing}
    stale = dead | {world.member(name).id for name, fault in world.healing.items() if fault in FAULTS[::2]}
    rows = [
        (set(own), set(held) - {None})
        for own, held in zip(epoch.table.all_owners, epoch.seats.rows, strict=True)
    ]
    disks = [{one.id} for one in epoch.members]
    zones = {one.zone: {two.id for two in epoch.members if two.zone == one.zone} for one in epoch.members}

    def serves(gone: set[str]) -> bool:
        return all(
            len(own - stale - gone) > replicas // 2 and len(held - short - gone) >= k for own, held in rows
        )

    def keeps(gone: set[str]) -> bool:
        voters = set(epoch.voters())
        decides = 2 * len(voters - dead - gone) > len(voters)
        return serves(gone) and decides and all(own - short - gone for own, _ in rows)

    def most(units: list[set[str]], holds: Any) -> int:
        lost = (some for n in range(len(units)) for some in combinations(units, n + 1))
        return len(next(some for some in lost if not holds(set().union(*some)))) - 1

    told = world.told()
    msgspec.convert(told["coding"], records.Coding)
    assert told["tolerates"] == most(disks, serves)
    assert told["machines"]["tolerates"] == most(list(zones.values()), serves)
    assert told["coding"]["survives_disks"] == most(disks, keeps)
    assert told["coding"]["survives_machines"] == most(list(zones.values()), keeps)
    assert {one["name"]: one["may_fail"] for one in told["machines"]["each"]} == {
        zone: serves(gone) for zone, gone in zones.items()
    }
    unreadable = [len(held - dead) < k for _, held in rows]
    out = sum(
        lost or len(own - dead) <= replicas // 2 for lost, (own, _) in zip(unreadable, rows, strict=True)
    )
    full = sum(not own & stale and len(held - short) == Code.parse(code).width for own, held in rows)
    assert told["partitions"] == {
        "total": 256,
        "full": full,
        "degraded": 256 - full - out,
        "unavailable": out,
    }
    assert told["coding"]["unreadable"] == sum(unreadable)
    assert ("fragments_unreadable" in codes(told)) == any(unreadable)
    assert told["redundancy"]["whole"] == (full == 256) == (told["verdict"] == "healthy")
    for zone, gone in zones.items():
        safe = all(
            len(own - dead - gone) > replicas // 2 and len(held - short - gone) >= k for own, held in rows
        )
        assert world.view.safe_without(zone) == safe


def test_a_cluster_without_a_code_says_nothing_of_one() -> None:
    told = Machines(2, 2, 2).told()
    assert "coding" not in told
    assert all("seats" not in node for node in told["nodes"])
    assert told["summary"]["told"] == "Every object has its 3 copies."


@pytest.mark.parametrize(
    ("counts", "replicas", "code", "served", "margin"),
    [
        ((4, 4, 4), 3, "4+2", True, "Reads and writes continue if any disk or machine fails."),
        ((1, 1, 1), 3, "2+1", False, "Reads and writes continue if any peer fails."),
        ((4,), 3, "2+2", True, "Reads and writes continue if any disk fails, but not if a machine does."),
        ((2,) * 5, 5, "3+2", True, "Reads and writes continue if any 2 disks or 1 machine fail."),
    ],
)
def test_a_whole_cluster_names_its_code_and_what_may_fail(
    counts: tuple[int, ...], replicas: int, code: str, served: bool, margin: str
) -> None:
    told = Machines(*counts, replicas=replicas, code=code, served=served).told()
    assert (told["summary"]["title"], told["warnings"], told["coding"]["done"]) == ("All is well", [], True)
    assert told["summary"]["told"].startswith(f"Every object has its full redundancy: {code}")
    assert told["summary"]["told"].endswith(margin)


def test_space_is_counted_in_data_also_of_a_machine_that_never_answered() -> None:
    world = Machines(2, 2, 2, code="4+2")
    world.kill("m3")
    told = world.told()
    assert [told["coding"][f"{what}_bytes"] for what in ("raw", "usable", "used")] == [
        6 * 10**12,
        4 * 10**12,
        4 * 10**11,
    ]
    assert "code 4+2: 373 GiB stored" in text.summary(told)


@pytest.mark.parametrize("code", ["2+1", ""])
@pytest.mark.parametrize("coded", [0, 100, 300])
def test_the_same_data_uses_the_same_space_while_it_is_recoded(code: str, coded: int) -> None:
    world = unsettled(Machines(1, 1, 1, code="2+1"), **({} if code else {"seats": None}))
    copies, held = 300 - coded, coded // 2
    form = {"copy_bytes": copies} if code else {"moving_bytes": held, "data_bytes": coded // 3}
    world.used_bytes = copies + held
    world.healing = {
        one.name: {"coding": SETTLED | form | {"held_bytes": held}} for one in world.epoch.members
    }
    assert world.told()["coding"]["used_bytes"] == pytest.approx(300, abs=1)


def test_without_a_machine_nothing_may_fail_and_new_data_is_copies() -> None:
    world = Machines(4, 4, 4, code="4+2")
    world.kill("m2")
    told = world.told()
    assert told["summary"]["told"].endswith("No further disk may fail. New data is stored as copies.")
    assert told["summary"]["answers"][1]["answer"] == "No"
    assert (
        told["redundancy"]["message"] == "Some objects lack a copy or a fragment until m2 is back or removed."
    )


def test_spare_fragments_are_no_margin_while_the_heads_have_none() -> None:
    world = Machines(2, 2, 2, code="4+2")
    world.dead = {"m2-1"}
    told = world.told()["coding"]
    assert told["survives_disks"] == 0 and told["message"].startswith("No further disk may fail.")


def test_a_full_disk_turns_the_new_data_of_its_seats_into_copies() -> None:
    world = Machines(4, 4, 4, code="4+2")
    world.full = {"m2-1"}
    told = world.told()
    seats = next(node["seats"] for node in told["nodes"] if node["name"] == "m2-1")
    assert told["coding"]["as_copies"] == seats == 128
    assert told["coding"]["message"].endswith("50 % of new data is stored as copies.")


def test_data_can_be_unreadable_although_every_head_answers() -> None:
    world = Machines(*[1] * 5, replicas=5, code="4+1")
    world.dead = {"m2-1", "m3-1"}
    told = world.told()
    assert (told["verdict"], told["summary"]["title"]) == ("unavailable", "Storage is partly offline")
    assert codes(told) == ["peer_down", "peer_down", "fragments_unreadable"]
    assert told["summary"]["todo"]["code"] == "fragments_unreadable"


def test_more_than_m_seats_on_a_machine_are_a_warning() -> None:
    told = Machines(3, 3, 1, code="4+2").told()
    (warning,) = told["warnings"]
    assert (told["verdict"], warning["code"]) == ("healthy", "no_machine_may_fail")
    assert warning["message"].startswith("up to 3 of the 6 fragments lie on one machine (m1 and m2)")


def test_a_vacant_seat_is_a_reason() -> None:
    told = Machines(2, 2, 1, code="4+2").told()
    assert (codes(told), told["coding"]["vacant"]) == (["seats_vacant"], 256)
    assert told["reasons"][0]["message"].endswith("only 5 hold fragments: 1 more is needed")
    assert told["redundancy"]["message"] == "Large objects have 5 of 6 fragments: more peers are needed."


def test_copies_that_wait_for_the_coder_are_whole_and_show_their_progress() -> None:
    world = Machines(1, 1, 1, code="2+1")
    for name, rate in (("m1-1", 10.0), ("m2-1", 1.0), ("m3-1", 5.0)):
        world.healing[name] = misplaced(10_800, rate=rate) | {"coding": SETTLED | {"copy_bytes": 5 * 10**10}}
    told = world.told()
    assert (told["verdict"], told["redundancy"]["whole"], told["warnings"]) == ("healthy", True, [])
    assert (told["coding"]["copy_bytes"], told["coding"]["done"]) == (5 * 10**10, False)
    assert told["coding"]["message"].endswith(
        "33 % of the data is still copies, and is being coded; about 3 h left."
    )
    world.healing["m2-1"]["workers"][0]["left_s"] = None
    assert world.told()["coding"]["left_s"] is None
    world.healing["m2-1"]["workers"][0]["state"] = "paused"
    assert world.told()["coding"]["message"].endswith("is still copies; coding is paused on m2.")
    world.dead = {"m3-1"}
    assert world.told()["coding"]["message"].endswith("is still copies; coding waits for m3.")


def test_coders_that_all_stall_say_why_and_promise_no_end() -> None:
    world, why = unsettled(Machines(1, 1, 1, code="2+1")), "waits for room on m3-1, whose disk is full"
    world.healing = {"m1-1": misplaced(9, last_error=why), "m2-1": misplaced(9, rate=1.0)}
    assert why not in world.told()["coding"]["message"]
    world.healing["m2-1"] = misplaced(0, rate=1.0)  # it has just finished
    summary = world.told()["summary"]
    assert summary["told"].endswith(f"; coding {why}.")
    assert summary["answers"][3]["answer"] == "Not yet"


@pytest.mark.parametrize(
    ("error", "waits", "shown"),
    [
        ("is held up", True, "coding is held up."),
        ("waits in vain", False, "coding fails on m1: waits in vain."),
    ],
)
def test_a_field_tells_a_coder_that_waits_from_one_that_fails(error: str, waits: bool, shown: str) -> None:
    world, healing = unsettled(Machines(1, 1, 1, code="2+1")), misplaced(9, last_error=error)
    healing["coding"] |= {"waits": waits}
    world.healing = {"m1-1": healing}
    assert world.told()["coding"]["message"].endswith(shown)


def test_a_coder_that_is_held_up_loses_its_rate_within_seconds() -> None:
    clock, coder = Mock(return_value=0.0), Coder.__new__(Coder)
    Worker.__init__(coder, Mock(now=clock))
    coder.did(100)
    coder.last_error = "waits for room"
    assert coder.rate() > 0
    clock.return_value = 5.0
    assert coder.rate() == 0
    coder.last_error = ""
    assert coder.rate() > 0


def test_coding_is_not_done_before_every_peer_has_looked() -> None:
    world = Machines(1, 1, 1, code="2+1")
    world.healing["m2-1"] = {"coding": SETTLED | {"looked": False}}
    told = world.told()
    assert (told["redundancy"]["whole"], told["coding"]["done"]) == (True, False)
    assert not unsettled(world).told()["redundancy"]["whole"]


@pytest.mark.parametrize("code", ["4+2", ""])
def test_misplaced_fragments_leave_no_margin_and_raise_no_alarm(code: str) -> None:
    world = unsettled(Machines(2, 2, 2, code="4+2"), **({} if code else {"seats": None}))
    world.healing["m2-1"] = misplaced(600, rate=1.0) | {"fetching": 256, "moving_s": 60.0}
    told = world.told()
    assert (told["verdict"], told["warnings"], told["redundancy"]["whole"]) == ("degraded", [], False)
    assert (told["tolerates"], told["machines"]["tolerates"], told["coding"]["survives_disks"]) == (
        0,
        0,
        None,
    )
    assert told["summary"]["title"] == "Working, while data is being moved or recoded"
    assert [one["answer"] for one in told["summary"]["answers"]] == ["Yes", "No", "Not known", "In 10 min"]
    assert not world.view.safe_without("m2")


def test_a_peer_with_a_damaged_database_leaves_during_recoding_unless_its_fragments_are_needed() -> None:
    world = unsettled(Machines(1, 1, 1, code="2+1"))
    world.healing["m1-1"] = misplaced(5)
    assert asyncio.run(world.view.can_spare_me())
    world.healing["m2-1"] = {"fetching": 1}
    assert not asyncio.run(world.view.can_spare_me())


@pytest.mark.parametrize(("code", "advised"), [("2+2", True), ("4+2", False)])
def test_a_removal_that_leaves_seats_vacant_is_not_advised(code: str, advised: bool) -> None:
    world = Machines(2, 2, 2, code=code)
    world.kill("m3")
    assert ("atoll node remove" in world.told()["summary"]["todo"]["remedy"]) == advised


def test_the_last_of_two_machines_is_not_said_to_have_everything() -> None:
    world = Machines(3, 3, code="4+2")
    world.kill("m2")
    assert "recover epoch" not in str(world.told()["summary"]["advice"])


def test_the_journal_has_recoding_once_for_an_epoch() -> None:
    world, written = Machines(1, 1, 1, code="2+1"), []
    world.me = min(one.id for one in world.epoch.members)
    notes: Any = SimpleNamespace(note=lambda _level, _kind, code, _message: written.append(code))
    journal = HealthJournal(world, world.view, notes)  # type: ignore[arg-type]
    for copy_bytes in (900, 300, 0, 300, 0):
        world.healing["m2-1"] = {"coding": SETTLED | {"copy_bytes": copy_bytes}}
        asyncio.run(journal.check())
    assert written == ["verdict_healthy", "recoding", "recoding_over"]


def test_no_more_partitions_are_said_to_be_fetched_than_there_are() -> None:
    world = Machines(1, 1, 1, code="2+1")
    world.healing = {"m2-1": {"fetching": 200}, "m3-1": {"fetching": 150}}
    assert world.told()["reasons"][0]["message"].endswith("each of up to 200 partitions")


def test_a_ring_is_not_whole_before_it_is_settled() -> None:
    assert codes(unsettled(Machines(1, 1, 1, code="2+1")).told()) == ["fragments_moving"]


def drained(unsure: bool) -> Machines:
    """m4 has given away its partitions and seats, and is down."""
    world = Machines(1, 1, 1, 2, code="2+1")
    members = tuple(replace(one, state=DRAINING) if one.zone == "m4" else one for one in world.epoch.members)
    active = [one for one in members if one.zone != "m4"]
    seats, table = first_seats(Code(2, 1), LEAST_BYTES, active, POWER), place(None, active, 3, POWER)
    world.epoch = replace(world.epoch, members=members, seats=seats, table=table, unsettled=unsure)
    world.healing = {one.name: {"compared_s": -1.0} for one in active}  # since m4 was heard
    world.kill("m4")
    return world


def test_dead_drained_peers_count_until_they_are_known_to_hold_nothing() -> None:
    told = drained(unsure=True).told()
    assert (told["redundancy"]["whole"], told["coding"]["survives_disks"]) == (False, None)
    assert told["summary"]["answers"][1]["answer"] == "Not known"
    assert {node["ring"] for node in told["nodes"] if node["zone"] == "m4"} == {"draining"}
    world = drained(unsure=False)
    assert (world.told()["redundancy"]["whole"], world.told()["tolerates"]) == (True, 1)
    world.healing["m2-1"] = {"compared_s": 60.0}
    assert "hints_dropped" in codes(world.told())
    assert (world.told()["redundancy"]["whole"], world.told()["tolerates"]) == (False, 0)


@pytest.mark.parametrize(("unsure", "word"), [(True, "draining"), (False, "drained")])
def test_a_machine_is_drained_only_when_it_is_not_missed_after_a_stop(unsure: bool, word: str) -> None:
    world = drained(unsure)
    world.dead.clear()
    assert {node["ring"] for node in world.told()["nodes"] if node["zone"] == "m4"} == {word}


def test_a_plain_codec_is_one_warning_for_a_machine() -> None:
    world = Machines(4, code="2+2")
    world.codec = PLAIN
    assert [(one["code"], one["machine"]) for one in world.told()["warnings"]] == [("codec_slow", "m1")]


def test_a_plan_says_what_may_fail_by_the_seats() -> None:
    world = Machines(2, 2, 2)
    assert world.view.describe_tolerance_after(Machines(2, 2, 2, code="4+2").epoch) == (
        "Afterwards large objects are stored as 4+2 on 3 machines. Reads and writes continue if any disk or machine fails."
    )
    assert world.view.describe_tolerance_after(Machines(2, 2, 2, code="5+1").epoch).endswith(
        "up to 2 fragments on one machine. Reads and writes continue if any disk fails, but not if a machine does."
    )


@pytest.mark.parametrize(
    ("held", "copies", "word", "where"),
    [
        ([[(2, 0)], [(2, 1)], [(2, 2)]], 0, "2+1", "0:A 1:B 2:C"),
        ([[(2, 0)], [(2, 1)], [(2, 2)]], 1, "2+1", "A 0:A 1:B 2:C"),
        ([[(2, 0)], [], [(2, 2)]], 0, "2 of 3 fragments", "0:A 1:B(missing) 2:C"),
        ([[(2, 0)], [], None], 0, "unreadable: 1 fragment found", "0:A 1:B(missing) 2:C(silent)"),
        ([[(2, 0)], [], []], 3, "3 copies, to be coded", "A B C 0:A"),
        ([[(2, 0), (2, 1)], [], [(2, 2)]], 0, "to be moved", "0:A 1:B(missing) 2:C 1:A(misplaced,k=2)"),
    ],
)
def test_a_lookup_shows_each_fragment(held: list[Any], copies: int, word: str, where: str) -> None:
    world = Machines(1, 1, 1, code="2+1")
    assert world.epoch.seats is not None
    holders = [world.member(str(one)) for one in world.epoch.seats.holders(7)]
    owners = [
        {"id": one.id, "name": one.name, "state": "alive", "holds": one in holders[:copies]}
        for one in holders
    ]
    chunk: Any = {"index": 0, "name": "0" * 64, "partition": 7, "size": 2**20, "copies": owners}
    located = {one.id: some for one, some in zip(holders, held, strict=True) if some is not None}
    for letter, one in zip("ABC", holders, strict=True):
        where = where.replace(letter, one.name)
    assert text.chunk_cells(with_fragments(chunk, world.view.snapshot(), located))[3:] == [
        word,
        where,
    ]
    answer = {"object": {"chunks": [with_fragments(chunk, world.view.snapshot(), located)]}}
    (row,) = found.rows_of(reading.lookup(answer), {}, unicode=True)
    assert (text.chunk_cells(chunk)[0], found.LOOKUP_COLUMNS[0].cell(row)[0]) == ("1", "chunk 1")
    in_top = where.replace("missing", "lacks").replace("silent", "?").replace(",k=2", "")
    assert found.LOOKUP_COLUMNS[-1].cell(row)[0] == f"{word}: {in_top}"
    small = chunk | {"size": 1000}
    assert with_fragments(small, world.view.snapshot(), {}) == small


def test_a_lookup_says_for_whom_a_fallback_keeps_a_copy() -> None:
    world = Machines(2, 2, 2, code="4+2")
    dead, *owners = map(world.member, world.epoch.table.owners(7))
    fallback = next(one for one in world.epoch.members if one not in (dead, *owners))
    copies = [
        {"id": one.id, "name": one.name, "holds": one != dead or None} for one in (dead, *owners, fallback)
    ]
    chunk: Any = {"partition": 7, "size": 2**20, "copies": copies}
    word = with_fragments(chunk, world.view.snapshot(), {})["standing"]["word"]
    assert word == f"3 copies, to be coded (1 in place of {dead.name})"


@pytest.mark.parametrize(("moving_s", "left_s"), [(60.0, 600.0), (900.0, 900.0), (None, None)])
def test_a_move_ends_when_both_coding_and_fetching_do(moving_s: float | None, left_s: float | None) -> None:
    world = unsettled(Machines(2, 2, 2, code="4+2"))
    world.healing["m2-1"] = misplaced(600, rate=1.0) | {"fetching": 256, "moving_s": moving_s}
    told = world.told()["redundancy"]
    assert told["left_s"] == left_s and told["message"].endswith("min left.") == bool(left_s)


def test_the_time_for_the_copies_is_not_told_before_the_seats_have_moved() -> None:
    world = Machines(2, 2, 2, code="2+2")
    world.epoch = joint_of(world.epoch, removed(world.epoch, world.epoch.members[-1].id))
    world.healing["m2-1"] = {"fetching": 256, "moving_s": 60.0}
    assert world.told()["redundancy"]["left_s"] is None
