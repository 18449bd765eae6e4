"""Whether members have the room for their shares of the data."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from fractions import Fraction

from ring.members import ACTIVE, Member
from ring.placement import tolerated
from ring.shares import fair_shares
from ring.table import Table

FULLEST = Fraction(9, 10)
"""A change that nobody asked for fills no member beyond this part of its capacity."""


def bytes_of_a_copy(table: Table, used: Mapping[str, int]) -> int:
    """The size of one copy of everything, estimated from the bytes that some owners hold. 0 if `used` names no owner."""
    held = {member: count for member in used if (count := table.partitions_of(member))}
    return sum(used[member] for member in held) * table.partitions // max(1, sum(held.values()))


def overfull(members: Iterable[Member], replicas: int, copy_bytes: int, present: Table) -> list[Member]:
    """The active members whose share would be larger than in `present`, and fill them beyond FULLEST. The shares follow
    the zone rules: with as many zones as replicas, only the rest of a zone can take over from one of its members."""
    active = [member for member in members if member.state == ACTIVE]
    if not active or not copy_bytes:
        return []
    shares = fair_shares(active, replicas)
    return [
        member
        for member in active
        if shares[member.id] * copy_bytes > FULLEST * member.weight
        and tolerated(shares[member.id] * present.partitions)[0] > present.partitions_of(member.id)
    ]
