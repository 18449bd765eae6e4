"""A table being changed in one step of placement: what may still move, and the search that balances it.

DRAFT-1  The owners of a partition are distinct members, at most `replicas` of them.
DRAFT-2  In one step at most one live replica of a partition moves; `away` is the member that gave it up. A replica that
    was placed in this step is `fresh`: nothing has been copied yet, so it may move any number of times. The member that
    is `away` may become an owner again, in its own former place or in that of another member.
DRAFT-3  No exchange takes the replicas of a partition out of the bounds for a zone (SHARE-2 in `shares`). After zones
    came or went, partitions may be outside these bounds; `spread` brings them back.

Members and zones are represented by their indexes in ascending order of id or name, so that every loop runs in a fixed
order.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, product


@dataclass(frozen=True, slots=True)
class Goal:
    """The balance that a draft aims at.

    By member: `zone_of`; `target`, its ideal number of replicas; `least` and `most`, the range that counts as balanced.
    By zone: `low` and `high`, the bounds on the replicas of one partition.
    """

    zone_of: tuple[int, ...]
    target: tuple[int, ...]
    least: tuple[int, ...]
    most: tuple[int, ...]
    low: tuple[int, ...]
    high: tuple[int, ...]


class Draft:
    """The owners of each partition, and the bookkeeping to exchange them one by one.

    `rows[partition]` are its owners, `places[member]` the partitions of a member, and `surplus[member]` its number of
    replicas above the target (negative: below). For `fresh` and `away`, see DRAFT-2. `rows` is changed in place.
    """

    def __init__(self, rows: list[list[int]], goal: Goal) -> None:
        self.rows = rows
        self.goal = goal
        self.fresh: list[set[int]] = [set() for _ in rows]
        self.away: list[int | None] = [None] * len(rows)
        self.places: list[dict[int, None]] = [{} for _ in goal.target]  # ordered, unlike a set
        for partition, row in enumerate(rows):
            for member in row:
                self.places[member][partition] = None
        self.surplus = [len(places) - wanted for places, wanted in zip(self.places, goal.target, strict=True)]

    # -- single changes ----------------------------------------------------------------------------

    def in_zone(self, partition: int, zone: int) -> int:
        zone_of = self.goal.zone_of
        count = 0
        for member in self.rows[partition]:
            if zone_of[member] == zone:
                count += 1
        return count

    def free(self, partition: int, leaver: int, taker: int) -> bool:
        """Whether `taker` can replace `leaver` without copying more data (DRAFT-2)."""
        return leaver in self.fresh[partition] or self.away[partition] == taker

    def movable(self, partition: int, leaver: int, taker: int) -> bool:
        """Whether `taker` can replace `leaver` without moving a second live replica in this step (DRAFT-2)."""
        return self.away[partition] is None or self.free(partition, leaver, taker)

    def fits(self, partition: int, leaver: int, taker: int) -> bool:
        """Whether `taker` is not an owner yet, and the zone bounds let it replace `leaver` (DRAFT-1, DRAFT-3)."""
        if taker in self.rows[partition]:
            return False
        goal = self.goal
        old, new = goal.zone_of[leaver], goal.zone_of[taker]
        return old == new or (
            self.in_zone(partition, new) < goal.high[new] and self.in_zone(partition, old) > goal.low[old]
        )

    def add(self, partition: int, member: int) -> None:
        self.rows[partition].append(member)
        if self.away[partition] == member:
            self.away[partition] = None
        else:
            self.fresh[partition].add(member)
        self.places[member][partition] = None
        self.surplus[member] += 1

    def drop(self, partition: int, member: int) -> None:
        """Remove an owner from a partition. This does not mark it as `away`; `exchange` does."""
        self.rows[partition].remove(member)
        self.fresh[partition].discard(member)
        del self.places[member][partition]
        self.surplus[member] -= 1

    def exchange(self, partition: int, leaver: int, taker: int) -> None:
        """Replace `leaver` by `taker` as an owner. Does not check the zone bounds."""
        assert self.movable(partition, leaver, taker) and taker not in self.rows[partition], (
            "DRAFT-1 and DRAFT-2"
        )
        live = leaver not in self.fresh[partition]
        self.drop(partition, leaver)
        self.add(partition, taker)
        if live:
            self.away[partition] = leaver

    # -- many changes ------------------------------------------------------------------------------

    def spread(self, partition: int) -> bool:
        """Move one replica to bring the partition's zones closer to their bounds (SHARE-2). Call it until it returns False.

        Prefers the leaver with the largest surplus, then the taker with the smallest.
        """
        goal, row = self.goal, self.rows[partition]
        counts = [0] * len(goal.low)
        for member in row:
            counts[goal.zone_of[member]] += 1
        over = [zone for zone, count in enumerate(counts) if count > goal.high[zone]]
        under = [zone for zone, count in enumerate(counts) if count < goal.low[zone]]
        if not over and not under:
            return False
        losing = over or [zone for zone, count in enumerate(counts) if count > goal.low[zone]]
        gaining = set(under or [zone for zone, count in enumerate(counts) if count < goal.high[zone]])
        leavers = [m for m in row if goal.zone_of[m] in losing]
        takers = [m for m, zone in enumerate(goal.zone_of) if zone in gaining and m not in row]
        leavers.sort(key=self.surplus.__getitem__, reverse=True)
        takers.sort(key=self.surplus.__getitem__)
        for leaver, taker in product(leavers, takers):
            if self.movable(partition, leaver, taker):
                self.exchange(partition, leaver, taker)
                return True
        return False

    def give(self, taker: int, partitions: Iterable[int], *, free_only: bool) -> None:
        """Move replicas of `partitions`, in order, from the owners with the largest surplus to `taker`, up to its target."""
        allowed = self.free if free_only else self.movable
        surplus, rows = self.surplus, self.rows
        for partition in partitions:
            if surplus[taker] >= 0:
                return
            best, leaver = 0, -1
            for owner in rows[partition]:
                if (
                    surplus[owner] > best
                    and allowed(partition, owner, taker)
                    and self.fits(partition, owner, taker)
                ):
                    best, leaver = surplus[owner], owner
            if leaver >= 0:
                self.exchange(partition, leaver, taker)

    def relay(self, sources: Sequence[int], sinks: Sequence[int], *, free_only: bool, most: int = 1) -> bool:
        """Move one replica's worth of load from a source to a sink, along the shortest chain of exchanges.

        In a chain each member hands one partition to the next, so that only the load of its two ends changes. This
        works where `give` cannot: when the sink owns the source's partitions already, or zones forbid the exchange. The
        search is breadth first. With `free_only`, the chain copies no additional data. Return whether a chain was
        found; if not, nothing has changed. Up to `most` replicas follow the same chain, which saves a search for each.
        """
        wanted = set(sinks)
        # member -> (the member that gives to it, the partition)
        reached_by: dict[int, tuple[int, int]] = {}
        unreached = set(range(len(self.places))).difference(sources)
        frontier = list(sources)
        while frontier and unreached:
            following: list[int] = []
            for giver in frontier:
                for partition, takers in self._offers(giver, unreached, free_only):
                    if self._chain_uses(giver, partition, reached_by):
                        continue
                    for taker in takers:
                        reached_by[taker] = (giver, partition)
                        if taker in wanted:
                            self._repeat(self._apply_chain(taker, reached_by), most - 1, free_only)
                            return True
                    following.extend(takers)
                    unreached.difference_update(takers)
            frontier = following
        return False

    def _offers(self, giver: int, unreached: set[int], free_only: bool) -> Iterator[tuple[int, list[int]]]:
        """Yield each partition that `giver` can hand over, with its possible takers in `unreached`, which may shrink
        meanwhile. Inlines `free`, `movable` and `fits`, because `relay` spends its time here."""
        zone_of, high, fresh, away, rows = self.goal.zone_of, self.goal.high, self.fresh, self.away, self.rows
        zone = zone_of[giver]
        low = self.goal.low[zone]
        for partition in self.places[giver]:
            if giver in fresh[partition] or (away[partition] is None and not free_only):
                takers = unreached.difference(rows[partition])
            elif (back := away[partition]) is not None and back in unreached:
                takers = {back}.difference(rows[partition])
            else:
                continue
            if takers:
                zones = [zone_of[member] for member in rows[partition]]
                may_leave = zones.count(zone) > low
                if eligible := [
                    m
                    for m in takers
                    if (to := zone_of[m]) == zone or (may_leave and zones.count(to) < high[to])
                ]:
                    yield partition, sorted(eligible)

    def _chain_uses(self, member: int, partition: int, reached_by: dict[int, tuple[int, int]]) -> bool:
        """Whether the chain that ends at `member` contains an exchange in this partition already."""
        while member in reached_by:
            member, through = reached_by[member]
            if through == partition:
                return True
        return False

    def _apply_chain(self, taker: int, reached_by: dict[int, tuple[int, int]]) -> list[int]:
        """Make the exchanges of the chain that ends at `taker`. Return its members, from the source on."""
        chain = [taker]
        while taker in reached_by:
            giver, partition = reached_by[taker]
            self.exchange(partition, giver, taker)
            chain.append(taker := giver)
        return chain[::-1]

    def _repeat(self, chain: Sequence[int], most: int, free_only: bool) -> None:
        """Move up to `most` more replicas along the chain, while its first member has a surplus and its last a deficit."""
        times = min(most, self.surplus[chain[0]], -self.surplus[chain[-1]])
        if times <= 0:
            return
        allowed = self.free if free_only else self.movable
        links = [(giver, taker, iter(list(self.places[giver]))) for giver, taker in pairwise(chain)]
        for _ in range(times):
            exchanges: dict[int, tuple[int, int]] = {}
            for giver, taker, untried in links:
                for partition in untried:
                    if (
                        partition not in exchanges
                        and allowed(partition, giver, taker)
                        and self.fits(partition, giver, taker)
                    ):
                        exchanges[partition] = giver, taker
                        break
                else:
                    return
            for partition, (giver, taker) in exchanges.items():
                self.exchange(partition, giver, taker)
