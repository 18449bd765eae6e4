"""Ranks each partition of the ring by the health of its copies, for the map of the ring in the terminal UI.

It works on the API's answers about the ring and the nodes, and does no I/O. Start at `Ranking`. The
web UI has the same logic in `control/ring/partitions.js`, and a test compares the two.

Each partition has a few *owners*, which keep its copies. A *live replica* is an owner that is up and has all its data.
A *rank* is one byte, and a greater rank is worse. Its upper three bits are the health class. Its lower five bits are
31 minus the number of live replicas.

HEAT-1  A partition is never ranked better than it is. What was not reported is UNKNOWN. An owner counts as up
    only if a peer reports it alive. During a ring change, the worse of the old and the new set of owners
    counts. With an erasure code, missing fragments can make the class worse.
"""

from array import array
from base64 import b64decode
from binascii import Error
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from peer.base.reports.records import Epoch, Node, Partitions, Ring

FULL, MOVED, MOVING, DEGRADED, UNAVAILABLE, UNKNOWN = range(6)
"""The health classes, from best to worst.

MOVED and MOVING are caused by a ring change, not by a fault. A partition is MOVING while a new owner fetches its data, which
can outlast the change. It is MOVED if the change under way gives it new owners, and they have nothing left to fetch.
"""
CLASSES = ("full", "moved", "moving", "degraded", "unavailable", "unknown")
WIDTH_MOST = 31
"""The largest number of replicas that fits into a rank."""
RANK_UNKNOWN = UNKNOWN << 5 | WIDTH_MOST
Counts = dict[str, int]
"""The number of partitions, by name of their class."""


def class_of(rank: int) -> int:
    return rank >> 5


def live_of(rank: int) -> int:
    """The number of live replicas in a rank."""
    return WIDTH_MOST - (rank & 31)


@dataclass(frozen=True, slots=True)
class Owners:
    """A table with one row of members for each partition: its owners, or the holders of its erasure-coded fragments."""

    rows: Sequence[object]
    """The rows as they were reported: lists of indices into the ring's members, unless they are invalid."""
    width: int
    """The number of members in a row."""
    held: Mapping[str, array[int]]
    """For each member id, the partitions in whose rows it appears."""
    bad: Sequence[int]
    """The partitions whose row is invalid."""


@dataclass(frozen=True, slots=True)
class Ownership:
    """One version (epoch) of the ring, parsed into its tables."""

    epoch: Epoch
    members: tuple[tuple[str, str], ...]
    """The id and the name of each member."""
    now: Owners
    """The owners. During a ring change, these are the new ones."""
    before: Owners | None
    """The owners before the change under way, if there is one."""
    changed: frozenset[int] = frozenset()
    """The partitions that this change gives other owners."""
    seats: Owners | None = None
    """With an erasure code, the members that hold each partition's fragments. `k` of them are needed to read."""
    k: int = 0
    former: Owners | None = None
    """The owners before a change that has ended, while its chunks still move. They do not affect the ranks."""

    @property
    def partitions(self) -> int:
        return len(self.now.rows)

    def owners(self, partition: int, *, before: bool = False) -> list[tuple[str, str]]:
        """The (id, name) of the partition's owners, in order of preference. Unknown owners are left out.

        `before` selects the owners before the change whose data is moving; otherwise there are none.
        """
        table = (self.before or self.former) if before else self.now
        if table is None or not 0 <= partition < len(table.rows):
            return []
        row = _as_list(table.rows[partition])
        return [
            self.members[index] for index in row if isinstance(index, int) and 0 <= index < len(self.members)
        ]

    def holders(self, partition: int) -> list[tuple[str, str] | None]:
        """The (id, name) of the member that holds each fragment, or None if there is none. Empty without a code."""
        row = _as_list(self.seats.rows[partition]) if self.seats is not None else ()
        return [
            self.members[index] if isinstance(index, int) and 0 <= index < len(self.members) else None
            for index in row
        ]


def parse_ring(ring: Ring, known: Ownership | None = None) -> Ownership:
    """Parse the answer of `GET /v1/cluster/ring`. Returns `known` itself if epoch, members and owners are unchanged."""
    members = tuple((member["id"], member["name"] or member["id"] or "?") for member in ring["members"])
    rows, rows_before = ring["owners"], ring.get("before", ())
    rows_former = ring.get("former", ())
    if known is not None and (known.epoch, known.members) == (ring["epoch"], members):
        before = known.before.rows if known.before is not None else ()
        if known.now.rows == rows and before == rows_before and bool(known.former) == bool(rows_former):
            return known
    ids = [member for member, _ in members]
    now = _parse_owners(rows, ids)
    seats, k = _parse_seats(ring, ids)
    if len(rows_before) != len(rows):
        former = _parse_with_gaps(rows_former, ids) if rows_former else None
        return Ownership(ring["epoch"], members, now, None, seats=seats, k=k, former=former)
    pairs = enumerate(zip(rows, rows_before, strict=True))
    changed = frozenset(partition for partition, pair in pairs if _owners_differ(*pair))
    return Ownership(ring["epoch"], members, now, _parse_owners(rows_before, ids), changed, seats, k)


def _parse_seats(ring: Ring, ids: Sequence[str]) -> tuple[Owners | None, int]:
    """Return the holders of fragments and the code's k; (None, 0) without a valid code. Invalid entries are skipped."""
    rows, k = ring.get("holders", ()), ring.get("code", "").partition("+")[0]
    if not rows or len(rows) != len(ring["owners"]) or not k.isdecimal():
        return None, 0
    return _parse_with_gaps(rows, ids), int(k)


def _parse_with_gaps(rows: Sequence[object], ids: Sequence[str]) -> Owners:
    held = [array("I") for _ in ids]
    for partition, row in enumerate(rows):
        for index in {entry for entry in _as_list(row) if isinstance(entry, int) and 0 <= entry < len(ids)}:
            held[index].append(partition)
    return Owners(rows, len(_as_list(rows[0])), dict(zip(ids, held, strict=True)), ())


def _owners_differ(row: object, other_row: object) -> bool:
    """Whether two rows have different owners, ignoring their order."""
    return row != other_row and sorted(map(str, _as_list(row))) != sorted(map(str, _as_list(other_row)))


def _parse_owners(rows: Sequence[object], ids: Sequence[str]) -> Owners:
    """Parse a table that has a row of indices into `ids` for each partition.

    The length of the first row is the table's width. A row is bad unless it has that many distinct, valid indices.
    All rows are bad if the width is 0 or above WIDTH_MOST.
    """
    width = len(_as_list(rows[0])) if rows else 0
    held = [array("I") for _ in ids]
    is_width_valid = 0 < width <= WIDTH_MOST
    bad = []
    valid_indices = frozenset(range(len(ids)))
    for partition, row in enumerate(rows):
        try:
            owners = valid_indices.intersection(row)  # type: ignore[arg-type]
        except TypeError:
            owners = frozenset()
        is_row_valid = len(owners) == width and len(_as_list(row)) == width
        if not (is_width_valid and is_row_valid):
            bad.append(partition)
            continue
        for index in owners:
            held[int(index)].append(partition)
    return Owners(rows, width, dict(zip(ids, held, strict=True)), bad)


def _as_list(value: object) -> Sequence[object]:
    return value if isinstance(value, list) else ()


def pending_in(ring: Ring, partitions: int) -> list[int]:
    """The partitions that a new owner has yet to fetch. `partitions` is the number of all partitions.

    The ring's field `pending` is a bitmap in base64, in which partition p is bit p & 7 of byte p >> 3. The result is
    empty if that field is missing or invalid.
    """
    try:
        bits = b64decode(ring.get("pending", ""), validate=True)
    except Error, ValueError:
        return []
    return [
        partition
        for number, byte in enumerate(bits)
        if byte
        for partition in range(number << 3, min((number + 1) << 3, partitions))
        if byte >> (partition & 7) & 1
    ]


@dataclass(frozen=True, slots=True)
class Standing:
    """The state of the members, as far as the ranks depend on it."""

    voting: frozenset[str] = frozenset()
    """The ids of the members that are up, and so count towards a majority."""
    whole: frozenset[str] = frozenset()
    """The ids of the members that are up and have all their data: the live replicas."""


def standing_of(nodes: Iterable[Node]) -> Standing:
    up = [node for node in nodes if not node["standing"]["down"]]
    return Standing(
        voting=frozenset(node["id"] for node in up),
        whole=frozenset(node["id"] for node in up if node.get("whole", True)),
    )


class Ranking:
    """Keeps `ranks` up to date. It parses the ring once per epoch, and ranks again when a member's state changes."""

    def __init__(self) -> None:
        self.table: Ownership | None = None
        self.pending: frozenset[int] = frozenset()
        self.ranks = self._ranks_without_pending = b""
        self._standing = Standing()

    def update(self, ring: Ring, nodes: Iterable[Node]) -> None:
        table, standing = parse_ring(ring, self.table), standing_of(nodes)
        if table is not self.table or standing != self._standing:
            self._ranks_without_pending = ranks_of(table, standing)
            self.table, self._standing = table, standing
        self.pending = frozenset(pending_in(ring, table.partitions))
        self.ranks = with_pending(self._ranks_without_pending, self.pending)


def ranks_of(table: Ownership, standing: Standing) -> bytes:
    """The rank of each partition, one byte each, without the class MOVING, which `with_pending` adds.

    A partition whose owners are changing gets the worse rank of its two sets of owners, and at least MOVED.
    """
    ranks = _ranks_by_table(table.now, standing)
    if table.before is not None:
        former = _ranks_by_table(table.before, standing)
        for partition in table.changed:
            ranks[partition] = _at_least(MOVED, max(ranks[partition], former[partition]))
    if table.seats is not None:
        up_counts = _count_per_partition(table.seats, standing.voting)
        complete_counts = _count_per_partition(table.seats, standing.whole)
        for partition, (holders_up, holders_complete) in enumerate(
            zip(up_counts, complete_counts, strict=True)
        ):
            if holders_complete < table.seats.width:
                health_class = UNAVAILABLE if holders_up < table.k else DEGRADED
                ranks[partition] = _at_least(health_class, ranks[partition])
    return bytes(ranks)


def with_pending(ranks: bytes, pending: Collection[int]) -> bytes:
    """The ranks, with the `pending` partitions raised to at least MOVING."""
    raised = bytearray(ranks)
    raised_rank = bytes(_at_least(MOVING, rank) for rank in range(256))  # a lookup table
    for partition in pending:
        raised[partition] = raised_rank[ranks[partition]]
    return bytes(raised)


def _at_least(health_class: int, rank: int) -> int:
    """The rank with its class raised to `health_class`, unless it is worse already."""
    return max(rank, _rank(health_class, live_of(rank)))


def _rank(health_class: int, live: int) -> int:
    return (health_class << 5) | (WIDTH_MOST - live)


def _ranks_by_table(owners: Owners, standing: Standing) -> bytearray:
    """Rank each partition by one table of owners.

    A partition is UNKNOWN if its row is invalid, UNAVAILABLE if no majority of its owners is up, FULL if all owners
    are live replicas, and otherwise DEGRADED.
    """
    width = owners.width
    live = _count_per_partition(owners, standing.whole)
    up = live if standing.voting == standing.whole else _count_per_partition(owners, standing.voting)
    # `translate` maps every count to its rank at once, which is much faster than a loop over the partitions.
    ranks = live.translate(
        bytes(_rank(FULL if count == width else DEGRADED, min(count, WIDTH_MOST)) for count in range(256))
    )
    for partition, count in enumerate(up):
        if count <= width // 2:
            ranks[partition] = _rank(UNAVAILABLE, live_of(ranks[partition]))
    for partition in owners.bad:
        ranks[partition] = RANK_UNKNOWN
    return ranks


def _count_per_partition(owners: Owners, members: Collection[str]) -> bytearray:
    """For each partition, how many of these members own it; 0 if its row is invalid."""
    counts = bytearray(len(owners.rows))
    for member in members:
        for partition in owners.held.get(member, ()):
            counts[partition] += 1
    return counts


def counts_of(ranks: bytes) -> Counts:
    """The number of partitions in each class."""
    classes = ranks.translate(bytes(class_of(rank) & 7 for rank in range(256)))
    return {name: classes.count(number) for number, name in enumerate(CLASSES)}


def corrected_counts(counts: Counts, reported: Partitions) -> tuple[Counts, int]:
    """Correct the map's `counts` where the cluster's own totals, `reported`, are worse.

    The totals include faults that the API does not list by partition. Returns the corrected counts, and the number of
    partitions that no longer count as full. Nothing is corrected unless both have the same total.
    """
    total = sum(counts.values())
    if reported.get("total") != total:
        return counts, 0
    reported_full, reported_unavailable = reported.get("full"), reported.get("unavailable")
    unavailable = max(counts["unavailable"], reported_unavailable or 0)
    # The rest goes to full, moving and moved, each at most as many as it had. What is left over is degraded.
    left = max(0, total - unavailable - counts["unknown"])
    full = min(counts["full"], left)
    if reported_full is not None:
        full = min(full, reported_full)
    left -= full
    moving = min(counts["moving"], left)
    left -= moving
    moved = min(counts["moved"], left)
    left -= moved
    worse = counts | {
        "full": full,
        "moved": moved,
        "moving": moving,
        "degraded": left,
        "unavailable": unavailable,
    }
    return worse, counts["full"] - full
