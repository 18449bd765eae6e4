"""The map of partitions: every copy is drawn, and no cell looks healthier than its partitions are."""

from base64 import b64encode
from itertools import combinations
from operator import ne
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.support.terminal.canned import JSON, cluster, node, ring
from tui import reading
from tui.model import cluster_of
from tui.partitions.bands import Run, bands_of, bars_of, cells_of, groups_of, runs_of
from tui.partitions.heatmap import next_trouble
from tui.partitions.owners import moves_of
from tui.partitions.ranks import (
    CLASSES,
    DEGRADED,
    FULL,
    MOVED,
    MOVING,
    UNAVAILABLE,
    UNKNOWN,
    Standing,
    class_of,
    corrected_counts,
    counts_of,
    live_of,
    parse_ring,
    pending_in,
    ranks_of,
    standing_of,
    with_pending,
)

PLACES = st.integers(1, 260)


def ids(*numbers: int) -> frozenset[str]:
    return frozenset(f"{number:016x}" for number in numbers)


OWNERS = st.lists(st.permutations(range(5)).map(lambda order: order[:3]), min_size=8, max_size=8)


def five(owners: list[Any], **changes: Any) -> dict[str, Any]:
    return ring(5) | {"owners": owners} | changes


@given(OWNERS, OWNERS, st.sets(st.integers(1, 5)), st.sets(st.integers(1, 5)), st.sets(st.integers(0, 7)))
def test_partition_states_agree_with_a_direct_count_of_old_and_new_owners(
    owners: list[Any], before: list[Any], voting: set[int], whole: set[int], pending: set[int]
) -> None:
    """Goal: each partition's live replicas, majority and change agree with a direct count over its old and new owners."""
    table = parse_ring(five(owners, before=before))
    standing = Standing(ids(*voting), ids(*voting & whole))
    ranks = with_pending(ranks_of(table, standing), pending)
    for partition, rank in enumerate(ranks):
        sets = [{o + 1 for o in row} for row in (owners[partition], before[partition])]
        assert live_of(rank) in [len(one & voting & whole) for one in sets]
        if min(len(one & voting) for one in sets) < 2:
            assert class_of(rank) == UNAVAILABLE
        elif min(len(one & voting & whole) for one in sets) < 3:
            assert class_of(rank) == DEGRADED
        else:
            settled = MOVED if sets[0] != sets[1] else FULL
            assert class_of(rank) == (MOVING if partition in pending else settled)
    assert sum(counts_of(ranks).values()) == 8


def test_suspected_peers_count_as_live_replicas_but_dead_or_incomplete_ones_do_not() -> None:
    """Goal: a suspected peer counts as a live replica. A dead or unknown one, and one that lacks data, does not."""
    nodes = [
        node(1),
        node(2, "suspect"),
        node(3, "dead"),
        node(4, whole=False),
        node(5, "unknown", whole=True),
    ]
    standing = standing_of(cluster_of(cluster(nodes=nodes)).record["nodes"])
    assert standing == Standing(ids(1, 2, 4), ids(1, 2))
    assert standing_of([]) == Standing()
    table = parse_ring(five([[0, 1, 3], [0, 1, 2], [2, 4, 0], [3, 4, 2]]))
    ranks = ranks_of(table, standing)
    assert [(CLASSES[class_of(rank)], live_of(rank)) for rank in ranks] == [
        ("degraded", 2),
        ("degraded", 2),
        ("unavailable", 1),
        ("unavailable", 0),
    ]
    assert [next_trouble(ranks, after) for after in (-1, 0, 3)] == [0, 1, 0]
    assert next_trouble(bytes(3), 1) is None


def test_partition_states_are_right_with_16_replicas() -> None:
    """Goal: states are right also with 16 replicas."""
    table = parse_ring(ring(16) | {"owners": [list(range(16))] * 16})
    for live, found in ((16, FULL), (15, DEGRADED), (9, DEGRADED), (8, UNAVAILABLE)):
        up = ids(*range(1, live + 1))
        ranks = ranks_of(table, Standing(up, up))
        assert {(class_of(rank), live_of(rank)) for rank in ranks} == {(found, live)}


def test_a_partition_with_malformed_owners_is_unknown() -> None:
    """Goal: a partition whose owners are malformed has the state "unknown"."""
    table = parse_ring(five([[0, 1, 2], [0, 1, 9], [0, 0, 0], [0, 1], None, "abc", [0, 1, -1], [[], 0, 1]]))
    ranks = ranks_of(table, Standing(ids(1, 2, 3), ids(1, 2, 3)))
    assert [class_of(rank) for rank in ranks] == [FULL] + [UNKNOWN] * 7
    assert [len(table.owners(partition)) for partition in range(9)] == [3, 2, 3, 2, 0, 0, 2, 2, 0]


@given(JSON)
def test_arbitrary_json_raises_no_error_and_shows_no_full_partition(told: Any) -> None:
    """Goal: no JSON that a peer sends makes the map fail or show healthy partitions."""
    for document in (told, {"owners": told}, ring() | {"owners": [told]}, ring() | {"before": told}):
        if isinstance(document, dict):
            table = parse_ring(reading.ring(document))
            pending = pending_in(reading.ring(document | {"pending": told}), table.partitions)
            ranks = with_pending(ranks_of(table, Standing()), pending)
            assert counts_of(ranks)["full"] == 0


def test_an_unchanged_ring_is_not_decoded_again() -> None:
    """Goal: an unchanged ring is not decoded again."""
    known = parse_ring(ring())
    assert parse_ring(ring(), known) is known
    assert parse_ring(ring() | {"owners": [[0, 1, 2]] * 16}, known) is not known
    assert parse_ring(ring() | {"before": ring()["owners"]}, known) is not known


@given(st.sets(st.integers(0, 63)))
def test_the_bitmap_of_pending_partitions_is_decoded_and_a_malformed_one_is_empty(pending: set[int]) -> None:
    """Goal: the bitmap of pending partitions is decoded. A malformed one counts as empty."""
    bits = bytearray(8)
    for partition in pending:
        bits[partition >> 3] |= 1 << (partition & 7)
    told = {"pending": b64encode(bits).decode()}
    assert pending_in(told, 64) == sorted(pending)
    assert pending_in(told, 10) == sorted(p for p in pending if p < 10)
    assert pending_in({"pending": "?"}, 64) == pending_in({}, 64) == []


def test_the_legend_uses_the_counts_of_the_peer_if_they_are_worse_than_the_map() -> None:
    """Goal: if the peer reports more partitions with problems than the map shows, the legend uses the peer's numbers."""
    counts = dict(zip(CLASSES, (10, 1, 1, 3, 1, 0), strict=True))

    def told(total: int, full: int | None, unavailable: int) -> tuple[dict[str, int], int]:
        partitions = {"total": total, "full": full, "degraded": 0, "unavailable": unavailable}
        return corrected_counts(counts, cluster_of(cluster(partitions=partitions)).record["partitions"])

    assert told(16, 10, 1) == told(16, 15, 0) == told(16, None, 0) == (counts, 0)
    assert told(99, 0, 99) == corrected_counts(counts, {}) == (counts, 0)
    assert told(16, 8, 4) == (dict(zip(CLASSES, (8, 1, 1, 2, 4, 0), strict=True)), 2)
    assert told(16, 0, 16) == (dict(zip(CLASSES, (0, 0, 0, 0, 16, 0), strict=True)), 10)


@given(OWNERS, OWNERS, st.sets(st.integers(0, 7)), PLACES, st.integers(1, 6), st.booleans())
def test_bands_and_bars_have_every_copy_once_and_their_cells_omit_none(
    owners: list[Any], before: list[Any], pending: set[int], width: int, height: int, is_coded: bool
) -> None:
    holders = [[*row, None] for row in reversed(owners)]
    table = parse_ring(
        five(owners, before=before) | ({"code": "2+2", "holders": holders} if is_coded else {})
    )
    members = [member for member, _ in table.members]
    expected = sorted(
        (partition, "" if index is None else members[index])
        for partition, row in enumerate(holders if is_coded else owners)
        for index in row
    )
    groups = groups_of(table, moves_of(table), members)
    bands = bands_of(runs_of(groups, [], 80, 24), bytes(8), pending)
    bars = bars_of(groups, bytes(8), pending, members, height)
    assert len(bars) <= height
    assert all(len({copy.partition for copy in column}) == 1 for column in zip(*bands, strict=True))
    for lanes in (bands, bars):
        assert sorted(copy[:2] for lane in lanes for copy in lane) == expected
        assert {copy.partition for lane in lanes for copy in lane if copy.giver is not None} <= pending
        for lane, cells in zip(lanes, cells_of(lanes, width), strict=True):
            assert len(cells) <= width and all(cells) and set().union(*cells) == set(lane)


def arranged(told: dict[str, Any], drawn: list[Run], order: list[int], width: int = 80) -> list[Run]:
    """The runs of a ring whose members, by their names, have this order."""
    table = parse_ring(told)
    groups = groups_of(table, moves_of(table), [table.members[index][0] for index in order])
    return runs_of(groups, drawn, width, 24)


@given(OWNERS, st.lists(st.tuples(OWNERS, st.permutations(range(5)), st.booleans()), min_size=1, max_size=3))
def test_only_copies_that_moved_change_the_bands_whatever_the_names(
    owners: list[Any], changes: list[tuple[list[Any], list[int], bool]]
) -> None:
    """Goal: through any changes of the ring, seen under way or only afterwards, as many places of the map get another
    peer as copies have moved, and each column shows the owners of its partition."""

    def columns(runs: list[Run]) -> list[tuple[str, ...]]:
        return [run.after for run in runs for _ in run.partitions]

    runs = arranged(five(owners), [], list(range(5)))
    for new, order, is_seen_under_way in changes:
        earlier = columns(runs)
        if is_seen_under_way:
            runs = arranged(five(new, before=owners), runs, order)
        runs = arranged(five(new), runs, order)
        moved = sum(len(set(now) - set(before)) for now, before in zip(new, owners, strict=True))
        pairs = zip(earlier, columns(runs), strict=True)
        assert sum(sum(map(ne, *pair, strict=False)) for pair in pairs) == moved
        for run in runs:
            assert {ids(*(index + 1 for index in new[part])) for part in run.partitions} == {
                frozenset(run.after)
            }
        owners = new


def test_the_bands_are_sorted_anew_if_their_shape_changes_or_they_became_too_fine() -> None:
    order = list(range(5))
    drawn = arranged(five([list(row) for row in combinations(order, 3)]), [], order)
    for owners, width in (([[0, 1]] * 10, 80), ([[0, 1, 2]] * 16, 80), ([[0, 1, 2], [0, 3, 4]] * 5, 6)):
        assert arranged(five(owners), drawn, order, width) == arranged(five(owners), [], order, width) != []


@given(OWNERS, OWNERS, st.integers(0, 3), st.sampled_from(["before", "former"]))
def test_the_moves_lead_from_the_old_owners_to_the_new_ones(
    owners: list[Any], old: list[Any], width: int, field: str
) -> None:
    table = parse_ring(five(owners, **{field: [row[:width] for row in old]}))
    for partition in range(8):
        moves = moves_of(table).get(partition, ())
        had, has = (ids(*(index + 1 for index in row)) for row in (old[partition][:width], owners[partition]))
        assert {move.giver for move in moves} - {None} == had - has
        assert {move.taker for move in moves} == has - had
