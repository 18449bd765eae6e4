"""The table of space, from the reports of modelled members whose contents are known."""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.times import DAY_US
from peer.health.status.capacity.explain import UNEXPLAINED
from peer.health.status.capacity.space import Breakdown, Rows, WhyUnknown, break_down
from peer.health.status.local import space as space_report
from peer.health.status.local.space import content, unexplained
from peer.objects.multipart.parts import OPEN, PartRecord, UploadRecord
from peer.objects.weights import weigh
from peer.replication.ballot import ceiling
from peer.replication.keys import PART, UPLOAD, Space, partition_in
from peer.replication.registers.sums import Sums
from peer.replication.value import wrap
from peer.runtime.compaction import Compaction
from peer.storage.chunkfiles import Usage
from ring.epoch import Epoch
from ring.levels import READS
from tests.support.status import machines

MIB, DISK = 1 << 20, 1 << 50
RINGS = [((1,), 1, ""), ((2,), 2, ""), ((1, 1, 1), 3, ""), ((3, 2, 2), 3, ""), ((2, 2, 2), 3, "4+2")]
NOTHING = dict.fromkeys(("current", "old", "unfinished", "saved", "inline", "stale", "stale_uploads"), 0)


def ring_of(counts: tuple[int, ...], replicas: int, code: str = "") -> Epoch:
    return replace(machines.ring_of(counts, replicas, code), format_level=READS)


def reports_of(
    ring: Epoch, *, copied: int = 0, coded: int = 0, inline: int = 0, deleted: int = 0, foreign: int = 0,
    dead: frozenset[str] = frozenset(),
) -> dict[str, Any]:  # fmt: skip
    """Each partition holds so many bytes, and each disk `foreign` bytes of other programs."""
    reports = {}
    for one in ring.members:
        owned = ring.table.partitions_of(one.id)
        first = sum(
            [*(o for o in owners if o not in dead), ""][0] == one.id for owners in ring.table.all_owners
        )
        fragments = ring.seats.seats_of(one.id) * coded // ring.seats.code.k if ring.seats else 0
        copies, database = owned * (copied + deleted), MIB + owned * inline
        free = DISK - copies - fragments - database - foreign - (2 + 3 + 4 + 5) * MIB
        space = {
            "content": NOTHING | {"current": first * (copied + coded + inline), "inline": first * inline},
            "file_systems": {one.id: {"size": DISK, "free": free, "for_root": 2 * MIB}},
            "copies": copies, "fragments": fragments, "waiting_copies": owned * deleted, "waiting_fragments": 0,
            "counted": True, "database": database, "ballast": 3 * MIB, "floor": MIB,
        }  # fmt: skip
        reports[one.id] = {
            "space": space,
            "storage": {
                "live_bytes": copies + fragments,
                "dying_bytes": 4 * MIB,
                "preallocated_bytes": 5 * MIB,
            },
            "file_system": one.id,
            "healing": {},
            "replication": {"epoch_tag": 1},
            "believes": dict.fromkeys(dead, "dead"),
        }
    return {member: one for member, one in reports.items() if member not in dead}


def rows_of(ring: Epoch, reports: dict[str, Any]) -> Rows:
    found = break_down(ring, reports)
    assert isinstance(found, Breakdown), found
    return found.rows


@given(st.sampled_from(RINGS), st.lists(st.integers(0, 1000), min_size=5, max_size=5), st.booleans())
def test_each_row_has_what_the_members_hold(shape: Any, sizes: list[int], one_dies: bool) -> None:
    """Goal (SPACE-1, SPACE-2): also with copies beside fragments, and without a dead member's disk."""
    ring = ring_of(*shape)
    copied, coded, inline, deleted, foreign = (size * MIB for size in sizes)
    coded *= ring.seats is not None
    dead = frozenset([ring.members[0].id] if one_dies and ring.replicas > 1 else [])
    reports = reports_of(
        ring, copied=copied, coded=coded, inline=inline, deleted=deleted, foreign=foreign, dead=dead
    )
    disks, owned = len(reports), sum(map(ring.table.partitions_of, reports))
    files = ring.table.partitions * (copied + coded + inline)
    held = owned * (copied + inline) + sum(one["space"]["fragments"] for one in reports.values())
    rows = rows_of(ring, reports)
    assert rows._replace(free=0) == Rows(
        files, 0, 0, 0, held - files, owned * deleted + disks * 4 * MIB, disks * MIB, disks * 10 * MIB, disks * foreign, 0
    )  # fmt: skip
    assert sum(rows) == disks * DISK


def test_equal_chunks_are_in_the_remainder() -> None:
    ring = ring_of((1, 1, 1), 3)
    reports = reports_of(ring, copied=MIB)
    before = rows_of(ring, reports)
    reports[ring.members[0].id]["space"]["content"]["current"] += 7
    assert rows_of(ring, reports) == before._replace(current=before.current + 7, other=-7)


def test_a_shared_file_system_counts_once() -> None:
    ring = ring_of((1, 1, 1), 3)
    reports = reports_of(ring)
    for one in reports.values():
        one["space"]["file_systems"]["ssd"] = {"size": 100, "free": 60, "for_root": 0}
    assert sum(rows_of(ring, reports)) == 3 * DISK + 100


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda one: one.update(space=None), WhyUnknown.COUNTING),
        (lambda one: one["space"].update(content=None), WhyUnknown.COUNTING),
        (lambda one: one["believes"].update(other="suspect"), WhyUnknown.UNSETTLED),
        (lambda one: one["replication"].update(epoch_tag=2), WhyUnknown.UNSETTLED),
    ],
)
def test_there_are_no_rows_if_a_partition_may_not_count_once(change: Any, why: WhyUnknown) -> None:
    """Goal (SPACE-3)."""
    ring = ring_of((1, 1, 1), 3)
    reports = reports_of(ring)
    change(reports[ring.members[0].id])
    assert break_down(ring, reports) is why


def test_there_are_no_rows_if_nobody_counts_for_a_member() -> None:
    """Goal (SPACE-3): it is silent but believed alive, or all owners of a partition are dead."""
    ring = ring_of((3, 2, 2), 3)
    assert break_down(ring, dict(list(reports_of(ring).items())[1:])) is WhyUnknown.UNSETTLED
    assert break_down(ring, reports_of(ring, dead=frozenset(ring.table.owners(0)))) is WhyUnknown.TOO_FEW


def test_the_table_says_when_it_is_approximate() -> None:
    def caveat(*, behind: bool = False, counted: bool = True, misplaced: int = 0) -> str:
        world = machines.Machines(1, 1, 1)
        world.epoch = ring_of((1, 1, 1), 3)
        for member, report in reports_of(world.epoch).items():
            report["space"]["counted"] = counted
            world.more[world.member(member).name] = report
        world.behind = {"m2-1"} if behind else set()
        world.healing["m3-1"] = {"coding": machines.SETTLED | {"misplaced": misplaced}} if misplaced else {}
        space = world.told()["space"]
        assert space["rows"]
        return str(space["caveat"])

    assert caveat() == ""
    assert caveat(behind=True).startswith("Approximate while")
    assert caveat(misplaced=1).startswith("Approximate while")
    assert caveat(counted=False).startswith("Approximate: some deleted data")


@pytest.mark.parametrize(("age_days", "stale"), [(-0.5, 0), (0, 0), (6.99, 0), (8, 1), (400, 1)])
@pytest.mark.parametrize("hour", [0, 23.99])
def test_an_upload_is_stale_after_a_week(age_days: float, stale: int, hour: float) -> None:
    now_us = round((20_000 + hour / 24) * DAY_US)
    upload = ceiling(now_us - round(age_days * DAY_US))
    rows = {
        Space(UPLOAD, bytes(8), 1, 8).row_key(b"k", upload): UploadRecord(
            OPEN, b"", b"", b"", "", None, None
        ),
        Space(PART, bytes(8), 1, 8).row_key(b"k", upload + b"\0\1"): PartRecord(5, "", 0, b"", 1, bytes(32)),
    }
    sums, partition = Sums(weigh, lambda *_: []), partition_in(next(iter(rows)))
    sums.ring_changed({partition: ("dead", "me")})
    assert content(sums, "me", ["dead"], now_us) is None
    sums.build(partition)
    for key, record in rows.items():
        sums.fold(key, None, weigh(key, wrap(record.encode(), b"", b"")))
    assert content(sums, "me", [], now_us) == NOTHING
    expected = {"unfinished": 5, "stale": 5 * stale, "stale_uploads": stale}
    assert content(sums, "me", ["dead"], now_us) == NOTHING | expected


@given(
    st.integers(0, 100), st.integers(0, 100), st.booleans(), st.sampled_from([None, "", "room", "snapshots"])
)
def test_unexplained_space_is_reported_if_it_is_much_and_not_other_peoples(
    foreign: int, lost: int, is_alone: bool, obstacle: str | None
) -> None:
    unit = 1 << 30
    disk: Any = {"size": 1000 * unit, "free": (450 - foreign - lost) * unit, "for_root": 50 * unit}
    compaction: Any = None if obstacle is None else {"punched": lost * unit, "obstacle": obstacle}
    expected = foreign + lost if is_alone else lost if compaction else 0
    cause = {None: "", "": "compacting"}.get(obstacle, obstacle)
    found = unexplained(disk, 500 * unit, compaction, is_alone=is_alone)
    assert found == ((expected * unit, cause) if expected > 50 else None)


@pytest.mark.parametrize(("free", "is_offered"), [(5 * MIB, False), (25 * MIB, True)])
def test_copying_segments_is_advised_only_if_the_smallest_fits(free: int, is_offered: bool) -> None:
    files = Mock(stats={"free_bytes": free}, is_shared=lambda _: False, has_room_for=lambda _: False)
    files.usage.return_value = {
        at: Usage(64 * MIB, at * MIB, (64 - at) * MIB, 0, True, True) for at in (40, 20)
    }
    files.used_bytes.return_value = 128 * MIB
    compaction = Compaction(
        Mock(now=lambda: 0.0), files, *(Mock() for _ in range(6)), lambda: 0, lambda: True
    )
    assert not compaction._choose() and compaction.report
    assert ("cp -p" in UNEXPLAINED[compaction.report["obstacle"]]) == is_offered


def test_the_datasets_of_a_zfs_pool_count_its_free_space_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(space_report, "file_system", lambda path, pool="": pool or str(path))
    sources = Mock(shared_pool=lambda path: "zfs tank")
    ring = ring_of((2,), 2)
    reports = reports_of(ring)
    for used, (member, report) in zip((3, 5), reports.items(), strict=True):
        dataset: Any = {"size": (used + 100) * MIB, "free": 100 * MIB, "for_root": 0}
        report["space"]["file_systems"] = space_report._by_id(sources, Path(member), dataset)
    rows = rows_of(ring, reports)
    assert (sum(rows), rows.free) == (108 * MIB, 100 * MIB)
