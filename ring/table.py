"""The table: partition -> owners. Immutable; about 24 KiB when encoded, at 4,096 partitions of three owners.

Layout of `Table.encode()`, big-endian. It has no checksum, as a peer's rows and its wire frames have one:

    version u8 = 1 | partition power u8 | replicas u8 | member count u16
    member ids, 8 bytes each, ascending
    for each partition: min(replicas, member count) member indexes, u16 each, in preference order
"""

import struct
import sys
from array import array
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, pairwise

from ring.hashing import check_partition_power
from ring.members import MAX_MEMBERS, check_member_id

MAX_REPLICAS = 16

_VERSION = 1
_HEADER = struct.Struct(">BBBH")
_ID_BYTES = 8


@dataclass(frozen=True, slots=True)
class Table:
    """The owners of every partition: min(replicas, members) distinct members each.

    `rows[partition]` lists indexes into `member_ids` in preference order. Raises ValueError if the parts contradict each
    other, so every existing Table is valid.
    """

    member_ids: tuple[str, ...]
    partition_power: int
    replicas: int
    rows: tuple[tuple[int, ...], ...] = field(repr=False)
    _owners: tuple[tuple[str, ...], ...] = field(init=False, repr=False, compare=False)
    _counts: dict[str, int] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        _check_header(self.member_ids, self.partition_power, self.replicas)
        _check_rows(self.rows, 1 << self.partition_power, len(self.member_ids), self.width)
        ids = self.member_ids
        # equal rows share one tuple of ids
        named = {row: tuple(ids[index] for index in row) for row in set(self.rows)}
        held = Counter(chain.from_iterable(self.rows))
        object.__setattr__(self, "_owners", tuple(map(named.__getitem__, self.rows)))
        object.__setattr__(self, "_counts", {member_id: held[index] for index, member_id in enumerate(ids)})

    @property
    def partitions(self) -> int:
        return 1 << self.partition_power

    @property
    def width(self) -> int:
        return min(self.replicas, len(self.member_ids))

    def owners(self, partition: int) -> tuple[str, ...]:
        """The owners of a partition in preference order. Raises IndexError if there is no such partition."""
        if partition < 0:
            raise IndexError(partition)
        return self._owners[partition]

    @property
    def all_owners(self) -> tuple[tuple[str, ...], ...]:
        return self._owners

    def partitions_of(self, member_id: str) -> int:
        """How many partitions a member owns; 0 if it is not in the table."""
        return self._counts.get(member_id, 0)

    def encode(self) -> bytes:
        """The table as bytes; equal tables give equal bytes."""
        flat = array("H", chain.from_iterable(self.rows))
        if sys.byteorder == "little":
            flat.byteswap()
        head = _HEADER.pack(_VERSION, self.partition_power, self.replicas, len(self.member_ids))
        return b"".join((head, *map(bytes.fromhex, self.member_ids), flat.tobytes()))

    @staticmethod
    def decode(data: bytes) -> Table:
        if len(data) < _HEADER.size:
            raise ValueError(f"a table of {len(data)} bytes is cut short")
        version, power, replicas, count = _HEADER.unpack_from(data)
        if version != _VERSION:
            raise ValueError(f"unknown table version {version}; this version of Atoll reads {_VERSION}")
        check_partition_power(power)
        width = min(replicas, count)
        ids_end = _HEADER.size + count * _ID_BYTES
        expected = ids_end + (width << power) * 2
        if len(data) != expected:
            raise ValueError(
                f"a table of {count} members and power {power} has {expected} bytes, not {len(data)}"
            )
        ids = bytes(data[_HEADER.size : ids_end]).hex()
        flat = array("H", bytes(data[ids_end:]))
        if sys.byteorder == "little":
            flat.byteswap()
        columns = iter(flat.tolist())
        return Table(
            member_ids=tuple(ids[at : at + 16] for at in range(0, len(ids), 16)),
            partition_power=power,
            replicas=replicas,
            rows=tuple(zip(*(columns,) * width, strict=True)),
        )


def _check_header(member_ids: tuple[str, ...], partition_power: int, replicas: int) -> None:
    check_partition_power(partition_power)
    check_replicas(replicas)
    if not 1 <= len(member_ids) <= MAX_MEMBERS:
        raise ValueError(f"a table has from 1 to {MAX_MEMBERS} members, not {len(member_ids)}")
    for member_id in member_ids:
        check_member_id(member_id)
    if any(first >= second for first, second in pairwise(member_ids)):
        raise ValueError("the member ids of a table must be distinct and ascending")


def _check_rows(rows: tuple[tuple[int, ...], ...], partitions: int, members: int, width: int) -> None:
    if len(rows) != partitions:
        raise ValueError(f"a table of {partitions} partitions cannot have {len(rows)} rows")
    wrong = {
        row
        for row in set(rows)
        if len(row) != width or len(set(row)) != width or min(row) < 0 or max(row) >= members
    }
    for partition, row in enumerate(rows if wrong else ()):
        if row in wrong:
            raise ValueError(f"partition {partition} must have {width} distinct owners, not {row!r}")


def check_replicas(replicas: object) -> None:
    if type(replicas) is not int or not 1 <= replicas <= MAX_REPLICAS:
        raise ValueError(f"replicas must be from 1 to {MAX_REPLICAS}, not {replicas!r}")


@dataclass(frozen=True, slots=True)
class Move:
    """A replica that `target` must fetch. `source` is the member that gives its place up; None if a replica was missing."""

    partition: int
    source: str | None
    target: str


def moves(old: Table, new: Table) -> Iterator[Move]:
    """The replicas to copy to get from `old` to `new`, by partition. A replica that is only dropped is not a move."""
    if old.partition_power != new.partition_power:
        raise ValueError("the two tables have different partition powers")
    for partition in range(new.partitions):
        before, after = old.owners(partition), new.owners(partition)
        if before == after:
            continue
        lost = sorted(set(before).difference(after))
        gained = sorted(set(after).difference(before))
        for at, target in enumerate(gained):
            yield Move(partition, lost[at] if at < len(lost) else None, target)


def moved(old: Table, new: Table) -> int:
    """How many replicas change members: the `moves` that have a source."""
    return sum(1 for move in moves(old, new) if move.source is not None)
