"""Ranks the partitions of a ring by the state of their copies, for a map of them. Pure: clients rank from the answers
about ring and nodes. The page's `control/ring/partitions.js` is held to the same classes by a test.

A rank is one byte that holds a partition's health class and its number of live replicas. A greater rank is worse.

HEAT-1  A partition is never ranked better than it is. What was not reported is UNKNOWN. An owner counts as a live replica
    only if a peer says that it lives. In a change of the ring the worse of the two sets of owners counts. With a code
    the holders of fragments can make its class worse.
"""

from __future__ import annotations

from array import array
from base64 import b64decode
from binascii import Error
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from peer.reports.records import Epoch, Node, Partitions, Ring

FULL, MOVED, MOVING, DEGRADED, UNAVAILABLE, UNKNOWN = range(6)
"""The classes, the worst last. MOVED and MOVING come from a change of the ring, and no copy is missing in them. In a MOVING
partition a new owner has still to fetch its copy, perhaps after the change has ended. A MOVED one waits for that end."""
CLASSES = ("full", "moved", "moving", "degraded", "unavailable", "unknown")
WIDTH_MOST = 31
RANK_UNKNOWN = UNKNOWN << 5 | WIDTH_MOST
Counts = dict[str, int]


def class_of(rank: int) -> int:
    """The health class in a partition's rank: one of FULL to UNKNOWN."""
    return rank >> 5


def live_of(rank: int) -> int:
    """The number of live replicas in a partition's rank: the owners that serve and count as a copy. In a change of the
    ring it is that of the worse set of owners."""
    return WIDTH_MOST - (rank & 31)


@dataclass(frozen=True, slots=True)
class Owners:
    """The owners of all partitions. `rows` is the list as it was reported; `held` maps a member's id to its partitions;
    `bad` are the partitions whose row is invalid."""

    rows: Sequence[object]
    width: int
    held: Mapping[str, array[int]]
    bad: Sequence[int]


@dataclass(frozen=True, slots=True)
class Ownership:
    """The ring of one epoch. `now` and `before` are the owners after and before the change that is going on; `changed` are
    the partitions that get other owners by it."""

    epoch: Epoch
    members: tuple[tuple[str, str], ...]
    now: Owners
    before: Owners | None
    changed: frozenset[int] = frozenset()
    seats: Owners | None = None
    """With a code: the holders of fragments, of which `k` are needed."""
    k: int = 0

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        return len(self.now.rows)

    def owners(self, partition: int, *, before: bool = False) -> list[tuple[str, str]]:
        """(id, name) of the partition's owners, in order of preference; [] if they are not known. Invalid entries are
        left out. `before` selects the owners before the current change of the ring, which are [] without a change."""
        table = self.before if before else self.now
        if table is None or not 0 <= partition < len(table.rows):
            return []
        row = _row(table.rows[partition])
        return [
            self.members[index] for index in row if isinstance(index, int) and 0 <= index < len(self.members)
        ]

    def holders(self, partition: int) -> list[tuple[str, str] | None]:
        """(id, name) of the holder of each of the partition's fragments, None for a vacant seat; [] without a code."""
        row = _row(self.seats.rows[partition]) if self.seats is not None else ()
        return [
            self.members[one] if isinstance(one, int) and 0 <= one < len(self.members) else None
            for one in row
        ]


def table_of(ring: Ring, known: Ownership | None = None) -> Ownership:
    """The answer of `GET /v1/cluster/ring` as data. Returns `known` itself if epoch, members and owners are
    unchanged."""
    members = tuple((one["id"], one["name"] or one["id"] or "?") for one in ring["members"])
    rows, rows_before = ring["owners"], ring.get("before", ())
    if known is not None and (known.epoch, known.members) == (ring["epoch"], members):
        before = known.before.rows if known.before is not None else ()
        if known.now.rows == rows and before == rows_before:
            return known
    ids = [member for member, _ in members]
    now = _owners(rows, ids)
    seats, k = _seats(ring, ids)
    if len(rows_before) != len(rows):
        return Ownership(ring["epoch"], members, now, None, seats=seats, k=k)
    pairs = enumerate(zip(rows, rows_before, strict=True))
    changed = frozenset(partition for partition, pair in pairs if _differ(*pair))
    return Ownership(ring["epoch"], members, now, _owners(rows_before, ids), changed, seats, k)


def _seats(ring: Ring, ids: Sequence[str]) -> tuple[Owners | None, int]:
    """The holders, and k. An entry that names no member counts as a vacant seat."""
    rows, k = ring.get("holders", ()), ring.get("code", "").partition("+")[0]
    if not rows or len(rows) != len(ring["owners"]) or not k.isdecimal():
        return None, 0
    held = [array("I") for _ in ids]
    for partition, row in enumerate(rows):
        for index in {one for one in _row(row) if isinstance(one, int) and 0 <= one < len(ids)}:
            held[index].append(partition)
    return Owners(rows, len(_row(rows[0])), dict(zip(ids, held, strict=True)), ()), int(k)


def _differ(one: object, other: object) -> bool:
    """Whether two rows have different owners. Their order does not count."""
    return one != other and sorted(map(str, _row(one))) != sorted(map(str, _row(other)))


def _owners(rows: Sequence[object], ids: Sequence[str]) -> Owners:
    """Parse a table of owners, which has a row of indices into `ids` for each partition.

    The first row's length is the table's `width`. A row is `bad` unless it has `width` distinct, valid indices. All
    rows are `bad` if `width` is 0 or above WIDTH_MOST.
    """
    width = len(_row(rows[0])) if rows else 0
    held = [array("I") for _ in ids]
    bad = []
    known = frozenset(range(len(ids)))
    for partition, row in enumerate(rows):
        try:
            owners = known.intersection(row)  # type: ignore[arg-type]
        except TypeError:
            owners = frozenset()
        if not 0 < len(owners) == len(_row(row)) == width <= WIDTH_MOST:
            bad.append(partition)
            continue
        for index in owners:
            held[int(index)].append(partition)
    return Owners(rows, width, dict(zip(ids, held, strict=True)), bad)


def _row(value: object) -> Sequence[object]:
    return value if isinstance(value, list) else ()


def pending_in(ring: Ring, partitions: int) -> list[int]:
    """The partitions of which a new owner has still to fetch its copy. `partitions` is the number of all partitions.

    The ring's field `pending` is a bitmap in base64: partition p is bit p & 7 of byte p >> 3. The result is [] if that
    field is missing or invalid.
    """
    try:
        bits = b64decode(ring.get("pending", ""), validate=True)
    except (Error, ValueError):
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
    """What the ranks depend on: the members that can vote, and those of them that count as a copy."""

    voting: frozenset[str] = frozenset()
    whole: frozenset[str] = frozenset()


def standing_of(nodes: Iterable[Node]) -> Standing:
    voting = [node for node in nodes if not node["standing"]["down"]]
    return Standing(
        frozenset(node["id"] for node in voting),
        frozenset(node["id"] for node in voting if node.get("whole", True)),
    )


class Ranking:
    """The ranks of the newest ring. The table is read once an epoch, and ranked again when a peer's standing changes."""

    def __init__(self) -> None:
        self.table: Ownership | None = None
        self.pending: frozenset[int] = frozenset()
        self.ranks = self._settled = b""
        self._standing = Standing()

    def update(self, ring: Ring, nodes: Iterable[Node]) -> None:
        table, standing = table_of(ring, self.table), standing_of(nodes)
        if table is not self.table or standing != self._standing:
            self.table, self._standing, self._settled = table, standing, ranks_of(table, standing)
        self.pending = frozenset(pending_in(ring, table.partitions))
        self.ranks = with_pending(self._settled, self.pending)


def ranks_of(table: Ownership, standing: Standing) -> bytes:
    """The rank of each partition, one byte each; greater is worse. The upper three bits are the class, the lower five
    grow as fewer replicas live. A partition whose owners change gets the worse rank of its two sets of owners, and at
    least MOVED. `with_pending` adds MOVING."""
    ranks = _ranks(table.now, standing)
    if table.before is not None:
        former = _ranks(table.before, standing)
        for partition in table.changed:
            ranks[partition] = _at_least(MOVED, max(ranks[partition], former[partition]))
    if table.seats is not None:
        counts = zip(_count(table.seats, standing.voting), _count(table.seats, standing.whole), strict=True)
        for partition, (living, whole) in enumerate(counts):
            if whole < table.seats.width:
                ranks[partition] = _at_least(UNAVAILABLE if living < table.k else DEGRADED, ranks[partition])
    return bytes(ranks)


def with_pending(ranks: bytes, pending: Collection[int]) -> bytes:
    """The ranks, with these partitions at least MOVING."""
    found = bytearray(ranks)
    moving = bytes(_at_least(MOVING, rank) for rank in range(256))
    for partition in pending:
        found[partition] = moving[ranks[partition]]
    return bytes(found)


def _at_least(found: int, rank: int) -> int:
    """The rank with its class raised to `found`, unless it is worse already."""
    return max(rank, _rank(found, live_of(rank)))


def _rank(found: int, live: int) -> int:
    """The rank of a partition of the class `found` with `live` live replicas."""
    return found << 5 | WIDTH_MOST - live


def _ranks(owners: Owners, standing: Standing) -> bytearray:
    """The rank of each partition by one table of owners: UNKNOWN if its row is invalid, UNAVAILABLE if no majority of
    its owners votes, FULL if all count as a copy, else DEGRADED."""
    live, half = _count(owners, standing.whole), owners.width // 2
    votes = live if standing.voting == standing.whole else _count(owners, standing.voting)
    full, most = owners.width, WIDTH_MOST
    ranks = live.translate(
        bytes(_rank(FULL if count == full else DEGRADED, min(count, most)) for count in range(256))
    )
    for partition, count in enumerate(votes):
        if count <= half:
            ranks[partition] = _rank(UNAVAILABLE, live_of(ranks[partition]))
    for partition in owners.bad:
        ranks[partition] = RANK_UNKNOWN
    return ranks


def _count(owners: Owners, members: Collection[str]) -> bytearray:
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


def agreed(counts: Counts, reported: Partitions) -> tuple[Counts, int]:
    """Correct the map's `counts` where the cluster reports worse ones: the peer knows of faults that it does not report
    by partition. Returns the corrected counts, and how many fewer partitions are full in them. Returns (`counts`, 0) if
    the cluster reports another total, or none."""
    total = sum(counts.values())
    if reported.get("total") != total:
        return counts, 0
    reported_full, reported_unavailable = reported.get("full"), reported.get("unavailable")
    unavailable = max(counts["unavailable"], reported_unavailable or 0)
    rest = max(0, total - unavailable - counts["unknown"])
    full = min(counts["full"], rest if reported_full is None else reported_full, rest)
    moving = min(counts["moving"], rest - full)
    moved = min(counts["moved"], rest - full - moving)
    worse = counts | {
        "full": full,
        "moved": moved,
        "moving": moving,
        "degraded": rest - full - moving - moved,
        "unavailable": unavailable,
    }
    return worse, counts["full"] - full
