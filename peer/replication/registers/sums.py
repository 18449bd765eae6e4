"""Running totals of what the rows of one owner weigh, by label, so that usage is known without reading the rows.

The code that stores the values defines how much each of them weighs and under which labels it counts (`Weigh`). The
totals are kept in memory. Those of a partition are built from its rows in slices, and each commit updates them
afterwards, as it does digests (`copying.digests`).

SUM-1  The sums of a partition that is not in `todo` are those of its committed rows.
SUM-2  While a partition is scanned, a commit changes the sums only if its row lies behind the cursor; the scan will
    find the others. A row whose commit is pending counts as it was before that commit.
SUM-3  Partitions with the same owners in the same order share a group of sums. So each partition can be counted by
    exactly one owner, and all owners agree on which one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from peer.replication.keys import partition_in, ranges_of, scan_ranges

SLICE_ROWS: Final = 500


class Weight(NamedTuple):
    """What one row adds to the sums of its labels."""

    labels: tuple[bytes, ...]
    size: int
    items: int
    also: Weight | None = None
    """Other amounts that the row adds, to other labels."""


UNKNOWN: Final = Weight((), 0, 0)
"""The weight of a row that was not weighed yet. Compare it by identity."""

Weigh = Callable[[bytes, bytes], Weight | None]
"""(row's key, value) -> the row's weight, None if it does not count. It never raises."""
Scan = Callable[[bytes, bytes, int], list[tuple[bytes, Weight | None]]]
"""(from key, to key, limit) -> [(key, weight before any pending commit)]."""
Owners = tuple[str, ...]
Totals = dict[bytes, list[int]]
"""Label -> [size, count]."""


class _Partition:
    """The sums of one partition, complete or in construction."""

    __slots__ = ("cursor", "group", "held")

    def __init__(self, group: Totals, cursor: bytes | None) -> None:
        self.held: Totals = {}
        self.group = group  # the totals of all partitions with the same owners
        self.cursor = cursor  # where the scan continues; None once it has ended


class Sums:
    """The sums of one owner. The acceptor weighs values with `weigh` and reports each commit to `fold`."""

    def __init__(self, weigh: Weigh, scan: Scan) -> None:
        """`scan` reads the weights of stored rows. Nothing is counted before `ring_changed` and `build` are called."""
        self.weigh = weigh
        self.todo: dict[int, None] = {}
        """The partitions that are not yet fully counted."""
        self._scan = scan
        self._owners: Mapping[int, Owners] = {}
        self._known: dict[int, _Partition] = {}
        self._groups: dict[Owners, Totals] = {}

    def ring_changed(self, owners: Mapping[int, Owners]) -> None:
        """Set the partitions to count, each with its owners, and put those not fully counted into `todo`. The sums of
        all other partitions are dropped."""
        self._owners = owners
        self._groups = {}
        self._known = {partition: one for partition, one in self._known.items() if partition in owners}
        for partition, one in self._known.items():
            one.group = self._group(partition)
            for label, (size, count) in one.held.items():
                _add(one.group, label, size, count)
        self.todo = dict.fromkeys(partition for partition in owners if not self._ready(partition))

    def fold(self, key: bytes, old: Weight | None, new: Weight | None) -> None:
        """Update the sums after a commit that replaced a row of weight `old` by one of weight `new`; None stands for no
        weight. If either is UNKNOWN, the partition is counted anew. Otherwise a row that `build` has not reached
        changes nothing (SUM-2)."""
        if old is UNKNOWN or new is UNKNOWN:
            return self.drop(partition_in(key))
        if old is new:
            return None
        known = self._known.get(partition_in(key))
        if known is None or (known.cursor is not None and key >= known.cursor):
            return None
        if old is not None:
            self._count(known, old, -1)
        if new is not None:
            self._count(known, new, 1)
        return None

    def drop(self, partition: int) -> None:
        """Drop the sums of a partition, because its rows changed without `fold` or one cannot be read. If it is among
        the partitions to count, put it into `todo`."""
        known = self._known.pop(partition, None)
        if known is not None:
            for label, (size, count) in known.held.items():
                _add(known.group, label, -size, -count)
        if partition in self._owners:
            self.todo[partition] = None

    def build(self, partition: int, limit: int = SLICE_ROWS) -> int:
        """Count the next `limit` rows of a partition and return how many were read. If fewer were left, remove the
        partition from `todo`. Raises what `scan` raises."""
        known = self._known.get(partition)
        if known is None:
            known = self._known[partition] = _Partition(self._group(partition), ranges_of(partition)[0][0])
        rows: list[tuple[bytes, Weight | None]] = []
        if known.cursor is not None:
            rows, known.cursor = scan_ranges(self._scan, ranges_of(partition), known.cursor, limit)
        for _, weight in rows:
            if weight is not None:
                self._count(known, weight, 1)
        if known.cursor is None:
            self.todo.pop(partition, None)
        return len(rows)

    def touch(self, partition: int, scan: Callable[[bytes, bytes, int], list[tuple[bytes, bytes]]]) -> None:
        """Read the rows that `build` counts next, by `scan` (COLD-2)."""
        known, ranges = self._known.get(partition), ranges_of(partition)
        if (cursor := ranges[0][0] if known is None else known.cursor) is not None:
            scan_ranges(scan, ranges, cursor, SLICE_ROWS)

    def of(self, labels: Sequence[bytes], counts: Callable[[Owners], bool]) -> list[tuple[int, int]]:
        """(size, count) of each label, over the partitions for whose owners `counts` returns True. Partitions in `todo`
        add only what is counted so far."""
        groups = [totals for owners, totals in self._groups.items() if counts(owners)]
        return [_total(totals[label] for totals in groups if label in totals) for label in labels]

    def all(self, counts: Callable[[Owners], bool], label_bytes: int) -> tuple[int, int]:
        """(size, count) summed over all labels of the length `label_bytes`, and over the partitions for whose owners
        `counts` returns True. Partitions in `todo` add only what is counted so far."""
        groups = [totals for owners, totals in self._groups.items() if counts(owners)]
        return _total(
            total for totals in groups for label, total in totals.items() if len(label) == label_bytes
        )

    def summary(self) -> dict[int, Totals]:
        """The sums of the partitions that are fully counted."""
        return {at: one.held for at, one in self._known.items() if one.cursor is None}

    def resume(self, summary: Mapping[int, Mapping[bytes, Sequence[int]]]) -> None:
        """Take over a `summary` of the rows as they are now."""
        for partition in summary.keys() & self._owners.keys():
            self.drop(partition)
            known = self._known[partition] = _Partition(self._group(partition), None)
            for label, (size, count) in summary[partition].items():
                self._count(known, Weight((label,), size, count), 1)
            del self.todo[partition]

    def held(self, partition: int) -> Totals:
        """The sums of one partition, as far as it is counted; empty if counting has not begun."""
        known = self._known.get(partition)
        return {} if known is None else known.held

    def _ready(self, partition: int) -> bool:
        """Whether a partition is fully counted."""
        known = self._known.get(partition)
        return known is not None and known.cursor is None

    def _group(self, partition: int) -> Totals:
        """The totals of all partitions that have the same owners as this one, in the same order. Created empty if there
        are none yet."""
        return self._groups.setdefault(self._owners.get(partition, ()), {})

    @staticmethod
    def _count(known: _Partition, weight: Weight, sign: int) -> None:
        """Add a row's weight to the sums of its partition and group, or subtract it if `sign` is -1."""
        size, count = sign * weight.size, sign * weight.items
        for label in weight.labels:
            _add(known.held, label, size, count)
            _add(known.group, label, size, count)
        if weight.also is not None:
            Sums._count(known, weight.also, sign)


def _add(totals: Totals, label: bytes, size: int, count: int) -> None:
    """Change the total of a label. The label is removed when both its size and its count are 0."""
    total = totals.get(label)
    if total is None:
        total = totals[label] = [0, 0]
    total[0] += size
    total[1] += count
    if not (total[0] or total[1]):
        del totals[label]


def _total(found: Iterator[list[int]]) -> tuple[int, int]:
    """(size, count), summed over these totals."""
    size = count = 0
    for one in found:
        size += one[0]
        count += one[1]
    return size, count
