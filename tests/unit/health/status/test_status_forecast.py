"""What changes of a coded ring write, how full they leave it, and what it then survives."""

from collections import Counter
from dataclasses import replace
from functools import cache
from typing import Any

import pytest

from peer.health.status.capacity import forecast
from peer.health.status.capacity.forecast import Stored
from ring.changes import ChangeRefused, drained, with_code, with_replicas
from ring.code import Code
from ring.epoch import Epoch
from ring.levels import CODES_LEVEL
from ring.placement import place
from ring.wishes import parse_code_choice, with_code_choice
from tools.lab.sim.cluster.first_ring import founding_epoch, member

TB = 10**12


@cache
def ring(machines: int, disks: int, code: str = "off") -> Epoch:
    """Of disks with 8 TB."""
    members = [replace(member(n), zone=f"m{n % machines}", weight=8 * TB) for n in range(machines * disks)]
    first = replace(
        founding_epoch(members[0]), members=tuple(members), replicas=3, partition_power=8, format_level=CODES_LEVEL,
        table=place(None, members, 3, 8),
    )  # fmt: skip
    return with_code_choice(first, code)


def reports(epoch: Epoch, small: int = 0, copies: int = 0, coded: int = 0) -> dict[str, Any]:
    """What the members say if the ring holds so many bytes of data in each form."""
    found: dict[str, Any] = {}
    for one in epoch.members:
        part = epoch.table.partitions_of(one.id) / 256
        found[one.id] = {"used_bytes": round((small + copies) * part)}
        if seats := epoch.seats:
            holds = round(coded / seats.code.k * seats.seats_of(one.id) / 256)
            coding = {
                "looked": True,
                "copy_bytes": round(copies * part),
                "moving_bytes": 0,
                "held_bytes": holds,
            }
            coding["data_bytes"] = 0
            found[one.id] = {"used_bytes": found[one.id]["used_bytes"] + holds, "healing": {"coding": coding}}
    return found


def stored(epoch: Epoch, **sizes: int) -> Stored:
    return forecast.estimate_stored(epoch, reports(epoch, **sizes))


def written(base: Epoch, wanted: Epoch, **sizes: int) -> Any:
    gains = forecast.estimate_writes(base, wanted, stored(base, **sizes)).gains
    return pytest.approx(sum(one["bytes"] for one in gains), rel=0.02)


def test_the_data_is_inferred_from_the_members_that_answer() -> None:
    epoch = ring(3, 4, "4+2")
    some = dict(list(reports(epoch, small=TB, copies=2 * TB, coded=8 * TB).items())[:5])
    assert [256 * size for size in forecast.estimate_stored(epoch, some)[:3]] == pytest.approx(
        [TB, 2 * TB, 8 * TB]
    )
    assert forecast.estimate_stored(epoch, {}) == Stored(0, 0, 0)


def test_what_is_not_known_is_not_taken_for_less_than_it_is() -> None:
    epoch = ring(3, 4, "4+2")
    told = reports(epoch, copies=2 * TB, coded=8 * TB)
    for one in told.values():
        coding = one["healing"]["coding"]
        coding |= {"looked": False, "copy_bytes": 0, "moving_bytes": coding["held_bytes"]}
    for now in (epoch, with_code(epoch, None)):
        data = forecast.estimate_stored(now, told)
        assert 256 * data.copies == pytest.approx(2 * TB)
        assert 8 * TB <= 256 * data.coded <= 12.01 * TB


def test_data_that_is_being_recoded_counts_with_its_own_size() -> None:
    before = ring(3, 4, "2+2")
    told = reports(before, coded=8 * TB)
    for one in told.values():
        coding = one["healing"]["coding"]
        coding |= {"moving_bytes": coding["held_bytes"], "data_bytes": coding["held_bytes"] // 2}
    for code in (Code(4, 2), None):
        assert 256 * forecast.estimate_stored(with_code(before, code), told).coded == pytest.approx(8 * TB)


def test_a_disk_that_holds_less_than_its_weight_limits_the_plan() -> None:
    coded = ring(3, 1, "2+1")
    told, plain = reports(coded, coded=7 * TB), with_code(coded, None)
    forecast.refuse_overfull(coded, plain, forecast.estimate_stored(coded, told))
    told[coded.members[0].id]["storage"] = {"room_bytes": 6 * TB, "capacity_bytes": 8 * TB}
    data = forecast.estimate_stored(coded, told)
    assert forecast.space_and_safety(coded, data)["usable_bytes"] == pytest.approx(12 * TB, rel=0.01)
    with pytest.raises(ChangeRefused, match=f"{coded.members[0].name} would be 117 % full"):
        forecast.refuse_overfull(coded, plain, data)


def test_each_change_of_code_writes_what_it_must() -> None:
    plain, coded = ring(3, 4), ring(3, 4, "4+2")
    assert written(plain, coded, copies=8 * TB) == 12 * TB
    assert written(coded, with_code(coded, Code(4, 3)), small=TB, coded=8 * TB).expected < 4 * TB
    assert written(coded, with_code(coded, Code(2, 2)), small=TB, coded=8 * TB) == 16 * TB
    assert written(coded, with_code(coded, None), small=TB, coded=8 * TB) == 24 * TB
    assert forecast.estimate_writes(coded, coded, stored(coded, coded=TB)) == (0, [])


def test_a_drain_moves_what_the_member_holds_and_a_further_replica_only_the_small_chunks() -> None:
    coded = ring(3, 4, "4+2")
    sizes = {"small": TB, "coded": 8 * TB}
    leaver = coded.members[0].id
    wanted = drained(coded, leaver)
    assert written(coded, wanted, **sizes) == reports(coded, **sizes)[leaver]["used_bytes"]
    gains = forecast.estimate_writes(coded, wanted, stored(coded, **sizes)).gains
    seats = Counter({one["id"]: one["fragments"] for one in gains})
    assert seats == Counter(sum(wanted.seats.rows, ())) - Counter(sum(coded.seats.rows, ()))
    assert written(coded, with_replicas(coded, 4), **sizes) == TB


def test_a_code_is_refused_if_the_data_would_not_fit_but_never_if_it_needs_less() -> None:
    plain, coded = ring(3, 1), ring(3, 1, "2+1")
    forecast.refuse_overfull(plain, coded, stored(plain, copies=8 * TB))
    forecast.refuse_overfull(
        plain, coded, stored(plain, copies=17 * TB)
    )  # `node set` has lowered the capacities
    forecast.refuse_overfull(coded, plain, stored(coded, coded=7 * TB))
    with pytest.raises(ChangeRefused, match=r"would not fit as copies: \S+ would be 125 % full.*add disks"):
        forecast.refuse_overfull(coded, plain, stored(coded, small=TB, coded=9 * TB))
    wide = ring(1, 8, "6+2")
    with pytest.raises(ChangeRefused, match=r"would not fit under 2\+2"):
        forecast.refuse_overfull(wide, with_code(wide, Code(2, 2)), stored(wide, coded=40 * TB))


@pytest.mark.parametrize(
    ("shape", "code", "usable_tb", "survives"),
    [
        ((3, 1, "off"), None, 8, "1 machine"),
        ((3, 1, "auto"), "2+1", 16, "1 machine"),
        ((3, 4, "auto"), "4+2", 64, "1 machine"),
        ((3, 4, "4+1"), "4+1", 76.8, "1 disk, but no machine"),
        ((1, 8, "auto"), "6+2", 48, "1 disk"),
    ],
)
def test_the_terms_of_a_ring(shape: tuple[int, int, str], code: str, usable_tb: float, survives: str) -> None:
    terms = forecast.space_and_safety(ring(*shape), Stored(0, 0, 0))
    assert (terms["code"], terms["survives"]) == (code, survives)
    assert terms["usable_bytes"] == pytest.approx(usable_tb * TB, rel=0.03)


def test_auto_is_refused_with_the_reason_where_no_code_fits() -> None:
    with pytest.raises(ChangeRefused, match="needs format level"):
        with_code_choice(replace(ring(3, 1), format_level=CODES_LEVEL - 1), "auto")
    with pytest.raises(ChangeRefused, match="set-replicas 3"):
        with_code_choice(with_replicas(ring(3, 1), 2), "auto")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("4+2", "4+2"), (" 04 + 2\n", "4+2"), ("OFF", "off"), ("False", "off"), ("Auto", "auto")],
)
def test_a_code_is_understood_as_people_type_it(typed: str, meant: str) -> None:
    assert parse_code_choice(typed) == meant


@pytest.mark.parametrize(
    ("typed", "cause"),
    [
        ("EC:2", "only the parity"),
        *((typed, r"write 4\+2") for typed in ("4,2", "4:2", "4 2", "4/2")),
        *((typed, "auto, off, or") for typed in ("", "on", "4", "raid6")),
        *((typed, "written as") for typed in ("4+", "4+2+1", "k+m", "٤+٢")),
        ("4+0", "1 to 4 parity"),
        ("12+4", "2 to 8 data"),
        ("2+4", "no more parity"),
    ],
)
def test_what_is_no_code_gets_its_cause(typed: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        parse_code_choice(typed)
