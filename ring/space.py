"""How much data a ring holds, which losses it survives, and the code that makes the most of its disks.

LOSS-1  A ring survives a loss only if clients go on, nothing acknowledged is gone, and the lost members can be replaced.
    So every partition keeps a majority of its owners and k of its holders, and the ring a majority of its voters. One
    copy of a row is not enough: a write may have reached only the other two, and a listing asks every partition.
LOSS-2  Five replicas are offered where a ring with a code then survives the loss of any two members, and of any zone if
    there are several. They are only ever offered: the operator sets them.
"""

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
from ring.shares import fair_shares, zone_bounds

AUTO_DATA = 6
"""`choose_code` takes no larger k: a rebuild reads k times what it writes."""

NEARLY = Fraction(97, 100)
"""A narrower code is preferred if it holds this part of what the best one holds."""

GAIN = Fraction(11, 10)
"""Copies are kept unless a code holds so many times as much."""

FIVE = 5
"""The fewest replicas of which a majority is left without any two."""


@dataclass(frozen=True, slots=True)
class Survives:
    """What may be lost for good at once, from a whole cluster: any `peers` members, or any `zones` zones."""

    peers: int
    zones: int

    def __str__(self) -> str:
        """Such as "1 machine or 2 disks". A machine includes a disk."""
        machines, disks = _some(self.zones, "machine"), _some(self.peers, "disk")
        if not self.zones:
            return disks
        return machines if self.zones >= self.peers else f"{machines} or {disks}"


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
    """The losses that a final epoch survives (LOSS-1). It reads every row: keep the result with the epoch."""
    owners = _survives(epoch, epoch.table.all_owners, epoch.table.width // 2 + 1)
    return _weakest(owners, _of_voters(epoch), *_of_seats(epoch))


def recoverable(epoch: Epoch) -> Survives:
    """The losses that leave one copy or k fragments of everything. That is no promise to an operator: the cluster may
    stop, and lose its newest writes."""
    return _weakest(_survives(epoch, epoch.table.all_owners, 1), *_of_seats(epoch))


def with_five_replicas(epoch: Epoch) -> Survives | None:
    """What a final epoch would survive with five replicas; None unless they are to be offered (LOSS-2).

    No table is placed, because `status` asks: SHARE-2 says how many of the five a zone would hold."""
    sizes = Counter(one.zone for one in epoch.members if one.state == ACTIVE)
    if epoch.seats is None or not epoch.replicas < FIVE <= sizes.total():
        return None
    spare = tolerated_losses(FIVE)
    in_one_zone = max(most for _, most in zone_bounds(sizes, FIVE).values())
    lost = _weakest(Survives(spare, spare // in_one_zone), _of_voters(epoch), *_of_seats(epoch))
    return lost if lost.peers == spare and (lost.zones or len(sizes) == 1) else None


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


def _some(count: int, noun: str) -> str:
    return f"{count or 'no'} {noun}{'s' * (count > 1)}"


def _weakest(*found: Survives) -> Survives:
    return Survives(min(one.peers for one in found), min(one.zones for one in found))


def _of_voters(epoch: Epoch) -> Survives:
    voters = epoch.voters()
    return _survives(epoch, [voters], len(voters) // 2 + 1)


def _of_seats(epoch: Epoch) -> list[Survives]:
    return [] if epoch.seats is None else [_survives(epoch, epoch.seats.rows, epoch.seats.code.k)]


def _survives(epoch: Epoch, rows: Iterable[Row], needed: int) -> Survives:
    """The losses that leave `needed` members of each row."""
    zone_of = {one.id: one.zone for one in epoch.everybody}
    patterns = {tuple(sorted(zone_of[one] for one in row if one is not None)) for row in set(rows)}
    peers, zones = [], []
    for pattern in patterns:
        spare = max(0, len(pattern) - needed)
        fullest_first = sorted(map(pattern.count, set(pattern)), reverse=True)
        peers.append(spare)
        zones.append(sum(lost <= spare for lost in accumulate(fullest_first)))
    return Survives(min(peers), min(zones))
