"""The holders of all partitions, grouped so that `coding` judges a snapshot without reading every row. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import cached_property, lru_cache, partial

from peer.replication.quorum import Owners
from peer.status.capacity import forecast
from peer.status.tolerance.spread import Spread
from ring.epoch import Epoch


class SeatMap:
    """What follows from the tables of one epoch. Without a code, nothing is short of holders."""

    def __init__(self, epoch: Epoch, owners_of: Callable[[int], Owners]) -> None:
        self._epoch = epoch
        self._zones = {member.id: member.zone for member in (*epoch.everybody, *epoch.members)}
        self.k, self.width = (epoch.code.k, epoch.code.width) if epoch.code else (0, 0)
        self._holders: dict[tuple[tuple[str, ...], ...], Counter[frozenset[str]]] = {}
        for partition, row in enumerate(epoch.seats.rows if epoch.seats else ()):
            self._holders.setdefault(owners_of(partition).sets, Counter())[frozenset(filter(None, row))] += 1
        self.spread = Spread((one for some in self._holders.values() for one in some), self._zones, self.k)
        self.as_copies = lru_cache(maxsize=2)(partial(_as_copies, epoch))  # a method would form a cycle

    @cached_property
    def copies(self) -> Spread:
        """Of short chunks, where one good copy is enough to read them."""
        return Spread((self._epoch.previous or self._epoch.table).all_owners, self._zones, 1)

    @cached_property
    def heads(self) -> Spread:
        """Of rows, which need a majority: in a joint epoch of the old owners and of the new."""
        tables = [one for one in (self._epoch.previous, self._epoch.table) if one is not None]
        return Spread((owners for one in tables for owners in one.all_owners), self._zones)

    @cached_property
    def voters(self) -> Spread:
        return Spread([self._epoch.voters()], self._zones)

    @cached_property
    def offer(self) -> str:
        return forecast.offer(self._epoch)

    def hit(self, owners: Owners, short: frozenset[str], absent: frozenset[str]) -> tuple[int, int]:
        """Of the partitions with these owners: how many lack a holder, and how many have fewer than k living ones."""
        lacking = unreadable = 0
        for holders, so_many in self._holders.get(owners.sets, {}).items():
            if len(holders) < self.width or not short.isdisjoint(holders):
                lacking += so_many
                unreadable += so_many * (len(holders - absent) < self.k)
        return lacking, unreadable

    def unreadable(self, absent: frozenset[str]) -> int:
        seats = self._epoch.seats
        return 0 if seats is None or self.spread.spare(absent) >= 0 else seats.unreadable(absent)


def _as_copies(epoch: Epoch, refusing: frozenset[str]) -> int:
    """How many partitions cannot get enough fragments (FRAG-2) without these members."""
    rows = epoch.seats.rows if epoch.seats else ()
    somewhere = {row: partition for partition, row in enumerate(rows)}
    fails = {
        row: not epoch.enough(at, [i for i, one in enumerate(row) if one and one not in refusing])
        for row, at in somewhere.items()
    }
    return sum(map(fails.__getitem__, rows))
