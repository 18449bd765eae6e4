"""The fair share of every member: what "balanced" means under given zones and capacities.

A share is counted in copies of the key space: 1 means a replica of every partition. The shares of a cluster add up to
its replicas, N (or to the number of members when there are fewer). They are proportional to weight as far as three rules
allow:

SHARE-1  A member holds at most one replica of a partition: its share is at most 1.
SHARE-2  A partition's replicas are spread over zones as evenly as their sizes permit. Let c be the lowest
    ceiling under which N replicas fit, that is the least c with sum(min(c, members in zone)) >= N.
    Then every partition has from min(c - 1, members) to min(c, members) replicas in every zone. With
    at least N zones c is 1: all replicas in distinct zones. With fewer, every zone holds some, and the
    loss of one zone takes as few replicas as it can.
SHARE-3  Within those bounds a zone gets what its members would get by weight.

So N zones always hold one copy each, whatever their weights. With three zones of 1, 1 and 100 TB at N = 3, the large
zone is used only as far as the small ones. Distinct zones come before balance, because two copies in one failure domain
are lost together. The shares are computed by water-filling, in exact fractions. One level, in copies per unit of weight,
rises for all members. The share of a member stops growing at 1 (SHARE-1), and a zone stays within its bounds (SHARE-2).
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from fractions import Fraction
from itertools import accumulate

from ring.members import Member

ZERO, ONE = Fraction(0), Fraction(1)


def zone_bounds(sizes: Mapping[str, int], replicas: int, zone_cap: int = 0) -> dict[str, tuple[int, int]]:
    """The minimum and maximum replicas of a partition in each zone (SHARE-2). `sizes` counts each zone's members. For
    seats, pass the code's m as `zone_cap`: SEAT-2 then applies instead."""
    wanted = min(replicas, sum(sizes.values()))
    ceiling = 1
    while sum(min(ceiling, size) for size in sizes.values()) < wanted:
        ceiling += 1
    if zone_cap:
        return {zone: (0, min(max(ceiling, zone_cap), size)) for zone, size in sizes.items()}
    return {zone: (min(ceiling - 1, size), min(ceiling, size)) for zone, size in sizes.items()}


def fair_shares(members: Sequence[Member], replicas: int, zone_cap: int = 0) -> dict[str, Fraction]:
    """Each member's fair share, from 0 to 1, by member id. For `zone_cap`, see `zone_bounds`."""
    if not members:
        raise ValueError("a ring needs at least one member")
    zones: dict[str, list[Member]] = {}
    for member in sorted(members, key=lambda peer: peer.id):
        zones.setdefault(member.zone, []).append(member)
    bounds = zone_bounds({zone: len(peers) for zone, peers in zones.items()}, replicas, zone_cap)
    models = [_Zone([peer.weight for peer in peers], *bounds[zone]) for zone, peers in zones.items()]
    level = _common_level(models, min(replicas, len(members)))
    shares = {}
    for peers, model in zip(zones.values(), models, strict=True):
        zone_level = model.level_for(model.bounded(level))
        for member in peers:
            shares[member.id] = min(ONE, zone_level * member.weight)
    return shares


class _Zone:
    """One zone in the water-filling: how many copies it holds at a level (copies per unit of weight)."""

    def __init__(self, weights: Sequence[int], low: int, high: int) -> None:
        self.weights = sorted(weights)
        self.sums = [0, *accumulate(self.weights)]
        self.low, self.high = Fraction(low), Fraction(high)

    def held(self, level: Fraction) -> Fraction:
        """The copies that the zone's members hold at a level, each at most 1 (SHARE-1)."""
        if level == 0:
            return ZERO
        cap = -(-level.denominator // level.numerator)  # the least weight whose share reaches 1
        below = bisect_left(self.weights, cap)
        return level * self.sums[below] + (len(self.weights) - below)

    def bounded(self, level: Fraction) -> Fraction:
        """The copies that the zone holds at a level, within its bounds (SHARE-2)."""
        return min(max(self.held(level), self.low), self.high)

    def level_for(self, copies: Fraction) -> Fraction:
        """The lowest level at which `held` is `copies`, which must be from 0 to the number of members."""
        if copies == 0:
            return ZERO
        for below in range(len(self.weights), 0, -1):
            level = (copies - (len(self.weights) - below)) / self.sums[below]
            if level * self.weights[below - 1] <= 1:
                return level
        raise AssertionError("a zone cannot hold more copies than it has members")

    def breakpoints(self) -> set[Fraction]:
        caps = {Fraction(1, weight) for weight in self.weights}
        return caps | {self.level_for(self.low), self.level_for(self.high)}


def _common_level(zones: Sequence[_Zone], copies: int) -> Fraction:
    """The level at which all zones together hold `copies`. Between two `breakpoints` the sum is linear."""
    breakpoints = sorted(set().union({ZERO}, *(zone.breakpoints() for zone in zones)))

    def total(level: Fraction) -> Fraction:
        return sum((zone.bounded(level) for zone in zones), ZERO)

    at = bisect_left(breakpoints, Fraction(copies), key=total)
    if at == 0:
        return breakpoints[0]
    left, right = breakpoints[at - 1], breakpoints[at]
    below, above = total(left), total(right)
    return left + (right - left) * (copies - below) / (above - below)


def partition_targets(
    shares: Sequence[Fraction], zone_of: Sequence[int], held: Sequence[int], partitions: int
) -> list[int]:
    """The number of partitions that each member should hold: its share rounded up or down, so that the sum is exact.

    The sequences have one entry for each member, sorted by id: its fair share, the index of its zone, and the number of
    partitions that it owns now.

    Zones are rounded first, then the members of each. Rounding up favours members that hold the additional partition
    already, so that rounding moves nothing; then the largest remainders, then the lowest ids.
    """
    exact = [share * partitions for share in shares]
    zones = range(max(zone_of) + 1)
    by_zone = [[m for m, zone in enumerate(zone_of) if zone == wanted] for wanted in zones]
    zone_exact = [sum((exact[m] for m in members), ZERO) for members in by_zone]
    zone_held = [sum(held[m] for m in members) for members in by_zone]
    targets = [0] * len(shares)
    for members, total in zip(by_zone, _rounded(zone_exact, zone_held, int(sum(exact))), strict=True):
        parts = _rounded([exact[m] for m in members], [held[m] for m in members], total)
        for member, part in zip(members, parts, strict=True):
            targets[member] = part
    return targets


def _rounded(exact: Sequence[Fraction], held: Sequence[int], total: int) -> list[int]:
    """Round each number up or down so that they add up to `total`, with the preferences of `partition_targets`."""
    floors = [int(value) for value in exact]
    candidates = [at for at, value in enumerate(exact) if value != floors[at]]
    candidates.sort(key=lambda at: (held[at] <= floors[at], floors[at] - exact[at], at))
    spare = total - sum(floors)
    assert 0 <= spare <= len(candidates), "the total lies between all rounded down and all rounded up"
    for at in candidates[:spare]:
        floors[at] += 1
    return floors
