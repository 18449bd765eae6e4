"""How much data a ring holds, which losses it survives, and the code that makes the most of its disks.

LOSS-1  A ring survives a loss only if clients go on, nothing acknowledged is gone, and the lost members can be replaced.
    So every partition keeps a majority of its owners and k of its holders, and the ring a majority of its voters. One
    copy of a row is not enough: a write may have reached only the other two, and a listing asks every partition.
LOSS-2  Five replicas are offered where a ring with a code then survives the loss of any two members, and of any zone if
    there are several. They are only ever offered: the operator sets them.
"""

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

MAX_AUTO_K = 6
"""The largest k that `choose_code` picks, because a rebuild reads k times what it writes."""

NEAR_BEST = Fraction(97, 100)
"""A narrower code is preferred if it gives this fraction of the best code's capacity."""

MIN_GAIN = Fraction(11, 10)
"""Replication is kept unless a code multiplies the capacity by this factor."""

SAFER_REPLICAS = 5
"""The fewest replicas that keep a majority after any two are lost."""


@dataclass(frozen=True, slots=True)
class Tolerance:
    """The simultaneous, permanent losses that a healthy cluster tolerates: any `peers` members, or any `zones` zones."""

    peers: int
    zones: int

    def __str__(self) -> str:
        """Such as "1 machine or 2 disks". A machine includes a disk."""
        machines, disks = _count_text(self.zones, "machine"), _count_text(self.peers, "disk")
        if not self.zones:
            return disks
        return machines if self.zones >= self.peers else f"{machines} or {disks}"


def room_of(member: Member, rooms: Mapping[str, int]) -> int:
    """What a member's disk holds, by `rooms`. If that is unknown, its weight, which sets its share but is no limit."""
    return max(1, rooms.get(member.id, member.weight))


def usable_bytes(epoch: Epoch, rooms: Mapping[str, int] = MappingProxyType({})) -> int:
    """How many bytes of large objects the ring holds when its first member is full."""
    seats, partitions = epoch.seats, epoch.table.partitions
    held, parts = (epoch.table.partitions_of, 1) if seats is None else (seats.seats_of, seats.code.k)
    return min(
        room_of(peer, rooms) * parts * partitions // held(peer.id)
        for peer in epoch.everybody
        if held(peer.id)
    )


def survives(epoch: Epoch) -> Tolerance:
    """The losses that a final epoch survives (LOSS-1). Reads every row, so cache the result."""
    owners = _tolerance(epoch, epoch.table.all_owners, epoch.table.width // 2 + 1)
    return _weakest(owners, _voter_tolerance(epoch), *_seat_tolerance(epoch))


def recoverable(epoch: Epoch) -> Tolerance:
    """The losses that leave one copy or k fragments of everything. The cluster may still stop, and lose recent writes."""
    return _weakest(_tolerance(epoch, epoch.table.all_owners, 1), *_seat_tolerance(epoch))


def with_five_replicas(epoch: Epoch) -> Tolerance | None:
    """What a final epoch would survive with five replicas; None unless they are to be offered (LOSS-2).

    Placing a table is too slow for `status`, so the replicas per zone are derived from SHARE-2.
    """
    sizes = Counter(peer.zone for peer in epoch.members if peer.state == ACTIVE)
    if epoch.seats is None or not epoch.replicas < SAFER_REPLICAS <= sizes.total():
        return None
    spare = tolerated_losses(SAFER_REPLICAS)
    in_one_zone = max(most for _, most in zone_bounds(sizes, SAFER_REPLICAS).values())
    lost = _weakest(Tolerance(spare, spare // in_one_zone), _voter_tolerance(epoch), *_seat_tolerance(epoch))
    return lost if lost.peers == spare and (lost.zones or len(sizes) == 1) else None


def choose_code(epoch: Epoch) -> Code | None:
    """The code of `atoll ring set-code auto`; None if copies are about as good.

    The candidates have two parity fragments or more (one on three members), and survive the loss of any zone if there
    are several. Of those within NEAR_BEST of the most space, the narrowest wins. It does not look at the present code,
    the format level or the chunk size.
    """
    active = [peer for peer in epoch.members if peer.state == ACTIVE]
    sizes = Counter(peer.zone for peer in active).values()
    least_parity = max(1 if len(active) == 3 else 2, tolerated_losses(epoch.replicas))
    usable = {
        Code(k, m): k * _copy_bytes(active, k + m, m)
        for k in range(2, MAX_AUTO_K + 1)
        for m in range(least_parity, min(k, MAX_PARITY, len(active) - k) + 1)
        if len(sizes) == 1 or sum(min(m, size) for size in sizes) >= k + m
    }
    if not usable:
        return None
    least = max(MIN_GAIN * _copy_bytes(active, max(3, epoch.replicas), 0), NEAR_BEST * max(usable.values()))
    good = (code for code, size in usable.items() if size >= least)
    return min(good, key=lambda code: (code.width, code.k), default=None)


def _copy_bytes(members: Sequence[Member], width: int, zone_cap: int) -> Fraction:
    """The size of one copy or fragment of all data, out of `width`, at which the first member is full."""
    shares = fair_shares(members, width, zone_cap)
    return min(peer.weight / shares[peer.id] for peer in members)


def _count_text(count: int, noun: str) -> str:
    return f"{count or 'no'} {noun}{'s' * (count > 1)}"


def _weakest(*limits: Tolerance) -> Tolerance:
    return Tolerance(min(limit.peers for limit in limits), min(limit.zones for limit in limits))


def _voter_tolerance(epoch: Epoch) -> Tolerance:
    voters = epoch.voters()
    return _tolerance(epoch, [voters], len(voters) // 2 + 1)


def _seat_tolerance(epoch: Epoch) -> list[Tolerance]:
    return [] if epoch.seats is None else [_tolerance(epoch, epoch.seats.rows, epoch.seats.code.k)]


def _tolerance(epoch: Epoch, rows: Iterable[Row], needed: int) -> Tolerance:
    """The losses that leave `needed` members of each row."""
    zone_of = {peer.id: peer.zone for peer in epoch.everybody}
    patterns = {tuple(sorted(zone_of[peer] for peer in row if peer is not None)) for row in set(rows)}
    peers, zones = [], []
    for pattern in patterns:
        spare = max(0, len(pattern) - needed)
        fullest_first = sorted(map(pattern.count, set(pattern)), reverse=True)
        peers.append(spare)
        zones.append(sum(lost <= spare for lost in accumulate(fullest_first)))
    return Tolerance(min(peers), min(zones))
