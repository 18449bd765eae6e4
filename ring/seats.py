"""The seats: which member holds which fragment of the chunks of a partition.

A partition has k + m seats. The holder of seat i keeps fragment i of each of its chunks.

SEAT-1  `place` chooses the holders among the active members, as if for k + m replicas. A holder that stays keeps its
    index, and newcomers take the free ones. With too few members a seat is vacant, which counts as a dead holder.
SEAT-2  A zone has at most max(m, c) seats of a partition, with c as in SHARE-2, and may have none. So the loss of a zone
    takes no more than m fragments wherever the zones allow that.

SEAT-3 to SEAT-5 are in `changes`. Layout of `Seats.encode()`, big-endian:

    partition power u8 | holder count u16 | their ids, 8 bytes each, ascending
    for each partition: k + m holders by index, u16 each; 0xFFFF is a vacant seat
"""

import struct
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import chain

from ring.code import Code
from ring.hashing import check_partition_power
from ring.members import ACTIVE, Member, check_member_id
from ring.placement import place_rows

Row = tuple[str | None, ...]

_HEADER = struct.Struct(">BH")
_ID_BYTES = 8
_VACANT = 0xFFFF


@dataclass(frozen=True, slots=True)
class Seats:
    """The holders of every partition under `code`, for chunks above `least_bytes`. Raises ValueError if invalid."""

    code: Code
    least_bytes: int
    rows: tuple[Row, ...] = field(repr=False)
    """For each partition its holders by index; None is a vacant seat."""
    _counts: Counter[str | None] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if type(self.least_bytes) is not int or self.least_bytes < 0:
            raise ValueError(f"the least length of a coded chunk cannot be {self.least_bytes!r}")
        if not self.rows or len(self.rows) != 1 << self.partition_power:
            raise ValueError(f"there cannot be seats for {len(self.rows)} partitions")
        for row in set(self.rows):
            if len(row) != self.code.width or len({*row, None}) - 1 + row.count(None) != len(row):
                raise ValueError(
                    f"a partition has {self.code.width} seats with distinct holders, not {row!r}"
                )
        object.__setattr__(self, "_counts", Counter(chain.from_iterable(self.rows)))
        for member_id in self.member_ids:
            check_member_id(member_id)

    @property
    def partition_power(self) -> int:
        return len(self.rows).bit_length() - 1

    @property
    def member_ids(self) -> tuple[str, ...]:
        return tuple(sorted(holder for holder in self._counts if holder is not None))

    @property
    def vacant(self) -> int:
        return self._counts[None]

    def holders(self, partition: int) -> Row:
        return self.rows[partition]

    def seat_of(self, member: str, partition: int) -> int | None:
        row = self.rows[partition]
        return row.index(member) if member in row else None

    def seats_of(self, member: str) -> int:
        return self._counts[member]

    def unreadable(self, dead: Collection[str]) -> int:
        """The number of partitions that have fewer than k holders outside `dead`."""
        gone = {*dead, None}
        return sum(len(set(row) - gone) < self.code.k for row in self.rows)

    def encode(self) -> bytes:
        """The rows as bytes; equal rows give equal bytes."""
        ids = self.member_ids
        number = {None: _VACANT} | {member_id: at for at, member_id in enumerate(ids)}
        flat = list(map(number.__getitem__, chain.from_iterable(self.rows)))
        head = _HEADER.pack(self.partition_power, len(ids))
        return b"".join((head, *map(bytes.fromhex, ids), struct.pack(f">{len(flat)}H", *flat)))

    @staticmethod
    def decode(code: Code, least_bytes: int, data: bytes) -> Seats:
        if len(data) < _HEADER.size:
            raise ValueError(f"seats of {len(data)} bytes are cut short")
        power, count = _HEADER.unpack_from(data)
        check_partition_power(power)
        ids_end, cells = _HEADER.size + count * _ID_BYTES, code.width << power
        if len(data) != ids_end + 2 * cells:
            raise ValueError(f"these seats have {ids_end + 2 * cells} bytes, not {len(data)}")
        ids = tuple(data[at : at + _ID_BYTES].hex() for at in range(_HEADER.size, ids_end, _ID_BYTES))
        holder = dict(enumerate(ids))
        flat = struct.unpack_from(f">{cells}H", data, ids_end)
        if not set(flat) <= {*holder, _VACANT}:
            raise ValueError("a seat has a holder that is not listed")
        seats = Seats(code, least_bytes, tuple(zip(*(map(holder.get, flat),) * code.width, strict=True)))
        if seats.member_ids != ids:
            raise ValueError("the listed holders must be distinct, ascending, and each have a seat")
        return seats


def first_seats(code: Code, least_bytes: int, members: Sequence[Member], partition_power: int) -> Seats:
    """Balanced seats for a code under which nothing is stored yet."""
    return _assign_seats(code, least_bytes, [()] * (1 << partition_power), members)


def recoded(before: Seats, code: Code, least_bytes: int, members: Sequence[Member]) -> Seats:
    """The seats for another code. With the same k the fragments stay valid, so their holders stay as far as they can."""
    if code.k != before.code.k:
        return first_seats(code, least_bytes, members, before.partition_power)
    return _assign_seats(code, least_bytes, before.rows, members)


def reseated(before: Seats, members: Sequence[Member], heirs: Mapping[str, str]) -> Seats:
    """The seats for these members, one step nearer to balance (RING-5). `heirs` maps former holders to the new members
    that inherit their seats."""
    rows: Sequence[Row] = before.rows
    if heirs:
        rows = [tuple(holder and heirs.get(holder, holder) for holder in row) for row in rows]
    return _assign_seats(before.code, before.least_bytes, rows, members)


def _assign_seats(code: Code, least_bytes: int, before: Sequence[Row], members: Sequence[Member]) -> Seats:
    rows = tuple((*row, *(None,) * code.width)[: code.width] for row in before)
    return _assign(code, least_bytes, rows, tuple(member for member in members if member.state == ACTIVE))


@lru_cache(maxsize=1)  # one change places the same seats for its plan, each proposal and its completion
def _assign(code: Code, least_bytes: int, before: tuple[Row, ...], active: tuple[Member, ...]) -> Seats:
    rows = []
    for old, holders in zip(before, place_rows(before, active, code.width, zone_cap=code.m), strict=True):
        new = (holder for holder in holders if holder not in old)
        rows.append(tuple([holder if holder in holders else next(new, None) for holder in old]))  # SEAT-1
    return Seats(code, least_bytes, tuple(rows))
