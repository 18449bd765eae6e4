"""Checks whether members have the capacity for their shares of the data."""

from collections.abc import Callable, Iterable, Mapping
from fractions import Fraction

from ring.members import ACTIVE, Member
from ring.placement import tolerated
from ring.seats import Seats
from ring.shares import fair_shares
from ring.table import Table

MAX_FILL = Fraction(9, 10)
"""An automatic change fills no member beyond this fraction of its capacity."""


def bytes_of_a_copy(table: Table, used: Mapping[str, int]) -> int:
    """The size of one copy of everything, estimated from the bytes that some owners hold. 0 if `used` names no owner."""
    return _bytes_of_one(table.partitions_of, table.partitions, used)


def bytes_of_a_fragment(seats: Seats, used: Mapping[str, int]) -> int:
    """The size of one fragment of every coded chunk, estimated from the bytes of fragments that some holders have."""
    return _bytes_of_one(seats.seats_of, len(seats.rows), used)


def overfull(
    members: Iterable[Member], replicas: int, copy_bytes: int, present: Table, seats: Seats | None = None,
    fragment_bytes: int = 0,
) -> list[Member]:  # fmt: skip
    """The active members whose share would grow, and fill them beyond MAX_FILL. Shares follow the zone rules: with as
    many zones as replicas, only the rest of a zone can take over from one of its members."""
    active = [member for member in members if member.state == ACTIVE]
    if not active or not (copy_bytes or fragment_bytes):
        return []
    needed: dict[str, Fraction] = {}
    growing = set()
    kinds: list[tuple[dict[str, Fraction], int, Callable[[str], int]]]
    kinds = [(fair_shares(active, replicas), copy_bytes, present.partitions_of)]
    if seats is not None:
        kinds.append((fair_shares(active, seats.code.width, seats.code.m), fragment_bytes, seats.seats_of))
    for shares, size, held in kinds:
        for member_id, share in shares.items():
            needed[member_id] = needed.get(member_id, 0) + share * size
            if size and tolerated(share * present.partitions)[0] > held(member_id):
                growing.add(member_id)
    return [peer for peer in active if peer.id in growing and needed[peer.id] > MAX_FILL * peer.weight]


def _bytes_of_one(held_by: Callable[[str], int], partitions: int, used: Mapping[str, int]) -> int:
    held = {member: count for member in used if (count := held_by(member))}
    return sum(used[member] for member in held) * partitions // max(1, sum(held.values()))
