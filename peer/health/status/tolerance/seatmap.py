"""Summarizes where one epoch places copies and erasure-coded fragments.

Status asks about failures far more often than the ring changes. So partitions with the same members are grouped once
for each epoch, and each question checks the groups instead of thousands of partitions.
"""

from collections import Counter
from collections.abc import Callable
from functools import cached_property, lru_cache, partial

from peer.health.status.capacity import forecast
from peer.health.status.tolerance.spread import Spread
from peer.replication.quorum import Owners
from ring.epoch import Epoch

OwnerSets = tuple[tuple[str, ...], ...]
"""The owners of a partition: one set of member ids, or during a ring change the old set and the new set."""


class SeatMap:
    """The placement of one epoch, with a `Spread` for each kind of data.

    Without a code, `k` and `width` are 0, and no partition lacks a holder.
    """

    def __init__(self, epoch: Epoch, owners_of: Callable[[int], Owners]) -> None:
        self._epoch = epoch
        # `everybody` includes the members that a ring change under way removes.
        self._zones = {member.id: member.zone for member in (*epoch.everybody, *epoch.members)}
        self.k, self.width = (epoch.code.k, epoch.code.width) if epoch.code else (0, 0)
        self._holders_by_owners: dict[OwnerSets, Counter[frozenset[str]]] = {}
        """For each combination of owners, how many of its partitions have each set of holders."""
        for partition, row in enumerate(epoch.seats.rows if epoch.seats else ()):
            counts = self._holders_by_owners.setdefault(owners_of(partition).sets, Counter())
            counts[frozenset(filter(None, row))] += 1  # a vacant seat is None
        holder_sets = (holders for counts in self._holders_by_owners.values() for holders in counts)
        self.spread = Spread(holder_sets, self._zones, least=self.k)
        self.as_copies = lru_cache(maxsize=2)(partial(_count_stored_as_copies, epoch))
        """A cached `_count_stored_as_copies`. It is no method, because caching one would form a reference cycle."""

    @cached_property
    def copies(self) -> Spread:
        """The spread of the chunks that are stored as copies. One good copy is enough to read them.

        During a ring change the old owners count, because the new ones may not have the chunks yet.
        """
        return Spread((self._epoch.previous or self._epoch.table).all_owners, self._zones, least=1)

    @cached_property
    def heads(self) -> Spread:
        """The spread of the metadata. It needs a majority: during a ring change, of both the old and the new owners."""
        tables = [table for table in (self._epoch.previous, self._epoch.table) if table is not None]
        return Spread((owners for table in tables for owners in table.all_owners), self._zones)

    @cached_property
    def voters(self) -> Spread:
        return Spread([self._epoch.voters()], self._zones)

    @cached_property
    def offer(self) -> str:
        """The suggestion to raise the number of replicas to five; "" if that would not help."""
        return forecast.suggest_five_replicas(self._epoch)

    def hit(self, owners: Owners, short: frozenset[str], absent: frozenset[str]) -> tuple[int, int]:
        """Count the partitions of these `owners` that failures affect.

        Returns how many have a vacant seat or a holder in `short` (members that may lack fragments), and how many of
        those are unreadable, because fewer than k holders remain without the `absent` members.
        """
        degraded = unreadable = 0
        for holders, partitions in self._holders_by_owners.get(owners.sets, {}).items():
            if len(holders) < self.width or not short.isdisjoint(holders):
                degraded += partitions
                if len(holders - absent) < self.k:
                    unreadable += partitions
        return degraded, unreadable

    def unreadable(self, absent: frozenset[str]) -> int:
        """How many partitions have fewer than k holders without the `absent` members."""
        seats = self._epoch.seats
        if seats is None:
            return 0
        all_keep_k_holders = self.spread.spare(absent) >= 0  # much faster than counting
        return 0 if all_keep_k_holders else seats.unreadable(absent)


def _count_stored_as_copies(epoch: Epoch, refusing: frozenset[str]) -> int:
    """How many partitions store new data as copies, because too few holders accept fragments if `refusing` do not."""
    rows = epoch.seats.rows if epoch.seats else ()
    # A row lists the holders of one partition. Many rows are equal, so each distinct row is checked only once.
    example_partition = {row: partition for partition, row in enumerate(rows)}
    has_too_few = {
        row: not epoch.enough(
            partition, [index for index, holder in enumerate(row) if holder and holder not in refusing]
        )
        for row, partition in example_partition.items()
    }
    return sum(has_too_few[row] for row in rows)
