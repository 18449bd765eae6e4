"""How much data a ring holds, which losses it survives, and the code that makes the most of its disks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import accumulate
from types import MappingProxyType

from ring.code import MAX_PARITY, Code, tolerated_losses
from ring.epoch import Epoch
from ring.members import ACTIVE, Member
from ring.seats import Row
from ring.shares import fair_shares

AUTO_DATA = 6
"""`choose_code` takes no larger k: a rebuild reads k times what it writes."""

NEARLY = Fraction(97, 100)
"""A narrower code is preferred if it holds this part of what the best one holds."""

GAIN = Fraction(11, 10)
"""Copies are kept unless a code holds so many times as much."""


@dataclass(frozen=True, slots=True)
class Survives:
    """What may be lost for good at once, from a whole cluster, while every object can still be restored: any `peers`
    members, or any `zones` zones. Fewer may fail while it goes on serving, as heads need a majority."""

    peers: int
    zones: int


def room_of(member: Member, rooms: Mapping[str, int]) -> int:
    """A member's weight, or less if its disk is known to hold less. `rooms` has what disks hold, by member id."""
    return max(1, min(member.weight, rooms.get(member.id, member.weight)))


def usable_bytes(epoch: Epoch, rooms: Mapping[str, int] = MappingProxyType({})) -> int:
    """How many bytes of large objects the ring holds when its first member is full."""
    seats, partitions = epoch.seats, epoch.table.partitions
    held, parts = (epoch.table.partitions_of, 1) if seats is None else (seats.seats_of, seats.code.k)
    return min(
        room_of(one, rooms) * parts * partitions // held(one.id) for one in epoch.everybody if held(one.id)
    )


def survives(epoch: Epoch) -> Survives:
    """The losses that heads, copies and fragments all survive. It reads every row: keep the result with the epoch."""
    zone_of = {one.id: one.zone for one in epoch.everybody}
    found = [_survives(epoch.table.all_owners, 1, zone_of)]
    if epoch.seats is not None:
        found.append(_survives(epoch.seats.rows, epoch.seats.code.k, zone_of))
    return Survives(min(one.peers for one in found), min(one.zones for one in found))


def choose_code(epoch: Epoch) -> Code | None:
    """The code of `atoll ring set-code auto`; None if copies are about as good.

    The candidates have two parity fragments or more (one on three members), and survive the loss of any zone if there
    are several. Of those within NEARLY of the most space, the narrowest wins. It does not look at the present code, the
    format level or the chunk size."""
    active = [one for one in epoch.members if one.state == ACTIVE]
    sizes = Counter(one.zone for one in active).values()
    least_parity = max(1 if len(active) == 3 else 2, tolerated_losses(epoch.replicas))
    usable = {
        Code(k, m): k * _copy_bytes(active, k + m, m)
        for k in range(2, AUTO_DATA + 1)
        for m in range(least_parity, min(k, MAX_PARITY, len(active) - k) + 1)
        if len(sizes) == 1 or sum(min(m, size) for size in sizes) >= k + m
    }
    if not usable:
        return None
    least = max(GAIN * _copy_bytes(active, max(3, epoch.replicas), 0), NEARLY * max(usable.values()))
    good = (code for code, size in usable.items() if size >= least)
    return min(good, key=lambda code: (code.width, code.k), default=None)


def _copy_bytes(members: Sequence[Member], width: int, zone_most: int) -> Fraction:
    """The size of one of `width` equal parts at which fair shares fill the first member."""
    shares = fair_shares(members, width, zone_most)
    return min(one.weight / shares[one.id] for one in members)


def _survives(rows: Iterable[Row], needed: int, zone_of: Mapping[str, str]) -> Survives:
    patterns = {tuple(sorted(zone_of[one] for one in row if one is not None)) for row in set(rows)}
    peers, zones = [], []
    for pattern in patterns:
        spare = max(0, len(pattern) - needed)
        fullest_first = sorted(map(pattern.count, set(pattern)), reverse=True)
        peers.append(spare)
        zones.append(sum(lost <= spare for lost in accumulate(fullest_first)))
    return Survives(min(peers), min(zones))
