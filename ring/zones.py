"""Which copies suffice to acknowledge a chunk, and which members stand in for its owners.

SPREAD-1  A chunk's copies are acknowledged only if they fill a majority of the slots, and lie in as many zones as any
    majority of the owners would. So a fallback never weakens what the table promises about the loss of zones.
    While members join, the others alone must do that for the old table, as an abort removes the joining ones.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import NamedTuple

from ring.epoch import Epoch
from ring.table import Table

FALLBACKS_PER_ZONE = 2
"""More than one, because the first may be full, or at its limit of hints."""


class Quorum(NamedTuple):
    """The requirements of SPREAD-1 for one partition. Each owner has a *slot*, which it or its fallback fills."""

    slots: int
    zones: int
    zone_of: Mapping[str, str]
    joining: frozenset[str] = frozenset()
    zones_after_abort: int = 0

    @classmethod
    def of(cls, epoch: Epoch, partition: int, zone_of: Mapping[str, str]) -> Quorum:
        """A joint epoch may be aborted, so its old owners count as far as the new ones' zones allow."""
        owners = epoch.table.owners(partition)
        zones = tuple([zone_of[owner] for owner in owners])
        slots, needed = len(zones) // 2 + 1, zones_needed(zones)
        if epoch.previous is None or not epoch.previous_members:
            return cls(slots, needed, zone_of)
        before = zones_needed(tuple(zone_of[owner] for owner in epoch.previous.owners(partition)))
        joining = epoch.joining
        staying = {zone_of[owner] for owner in owners if owner not in joining}
        needed = min(max(needed, before), len(set(zones)))
        return cls(slots, needed, zone_of, joining, min(before, len(staying)))

    def zones_of(self, members: Iterable[str]) -> set[str]:
        return {self.zone_of[member] for member in members}

    def counted_zones(self, members: Collection[str]) -> set[str]:
        """The zones of these members in which a further copy would not help."""
        staying = self._staying_zones(members)
        return staying if len(staying) < self.zones_after_abort else self.zones_of(members)

    def is_spread(self, members: Collection[str]) -> bool:
        if self.zones_after_abort and len(self._staying_zones(members)) < self.zones_after_abort:
            return False
        return len(self.zones_of(members)) >= self.zones

    def _staying_zones(self, members: Collection[str]) -> set[str]:
        return self.zones_of(member for member in members if member not in self.joining)

    def is_possible(self, members: Collection[str]) -> bool:
        """Whether these members suffice if each fills a different slot."""
        return len(members) >= self.slots and self.is_spread(members)

    def is_met(self, copies: Mapping[str, str]) -> bool:
        """`copies` has the slot of each member that holds one."""
        return len(set(copies.values())) >= self.slots and self.is_spread(copies)

    def replaces(self, owner: str, fallback: str) -> bool:
        """Whether the quorum still holds if the copy moves from the fallback to its owner, wherever the other copies are."""
        if owner in self.joining:
            return False
        zone_of = self.zone_of
        distinct = len(set(zone_of.values())) == len(zone_of)  # then all slots are in different zones
        return self.zones == 1 or distinct or zone_of.get(owner) == zone_of.get(fallback)


@lru_cache(maxsize=1024)
def zones_needed(zones: tuple[str, ...]) -> int:
    """The fewest zones that hold a majority of some owners, given the zone of each."""
    held = accumulate(count for _, count in Counter(zones).most_common())
    return next(number for number, count in enumerate(held, 1) if 2 * count > len(zones))


def spreads(before: Table, after: Table, zone_of: Mapping[str, str]) -> bool:
    """Whether the remaining former owners of some partition are in fewer zones than SPREAD-1 asks for under `after`."""
    return any(
        len({zone_of[owner] for owner in old if owner in zone_of})
        < zones_needed(tuple(zone_of[owner] for owner in new))
        for old, new in set(zip(before.all_owners, after.all_owners, strict=True))
    )


def fallbacks_among(
    others: Iterable[str], owners: Sequence[str], zone_of: Mapping[str, str]
) -> tuple[str, ...]:
    """Choose among the `others`, which come in the order of the circle: the first ones, as many as there are owners.
    All of those may be in one zone. So where zones count, add the first ones of each owner's zone and of one more zone."""
    zones = tuple(zone_of[owner] for owner in owners)
    room = dict.fromkeys(zones, FALLBACKS_PER_ZONE) if zones_needed(zones) > 1 else {}
    has_spare_zone = not room
    chosen: list[str] = []
    for member in others:
        zone = zone_of[member]
        if zone not in room and not has_spare_zone:
            room[zone], has_spare_zone = FALLBACKS_PER_ZONE, True
        if len(chosen) < len(owners) or room.get(zone, 0) > 0:
            chosen.append(member)
            room[zone] = room.get(zone, 0) - 1
        elif has_spare_zone and max(room.values(), default=0) <= 0:
            break
    return tuple(chosen)
