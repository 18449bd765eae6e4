"""Running usage totals of one owner's rows, by label, so that usage is known without reading the rows.

The code that stores the values defines the *weight* of each: its size, its item count and its labels (`Weigh`). The
totals are kept in memory. Those of a partition are built from its rows in slices, and each commit updates them
afterwards, as it does digests (`copying.digests`).

SUM-1  The sums of a partition that is not in `todo` are those of its committed rows.
SUM-2  While a partition is scanned, a commit changes the sums only if the scan has passed its row; the scan will find
    the others. A row whose commit is pending counts as it was before that commit.
SUM-3  Partitions with the same owners in the same order share a group of sums. So each partition can be counted by
    exactly one owner, and all owners agree on which one.
"""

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
    __slots__ = ("cursor", "group", "totals")

    def __init__(self, group: Totals, cursor: bytes | None) -> None:
        self.totals: Totals = {}
        self.group = group  # the totals of all partitions with the same owners
        self.cursor = cursor  # where the scan continues; None once it has ended


class Sums:
    """The sums of one owner. The acceptor weighs values with `weigh` and reports each commit to `fold`."""

    def __init__(self, weigh: Weigh, scan: Scan) -> None:
        """Nothing is counted before `ring_changed` and `build` are called."""
        self.weigh = weigh
        self.todo: dict[int, None] = {}
        """The partitions that are not yet fully counted."""
        self._scan = scan
        self._owners: Mapping[int, Owners] = {}
        self._counted: dict[int, _Partition] = {}
        self._groups: dict[Owners, Totals] = {}

    def ring_changed(self, owners: Mapping[int, Owners]) -> None:
        """Set the partitions to count, with their owners, and drop the sums of all others. Incomplete ones go to `todo`."""
        self._owners = owners
        self._groups = {}
        self._counted = {partition: sums for partition, sums in self._counted.items() if partition in owners}
        for partition, sums in self._counted.items():
            sums.group = self._group(partition)
            for label, (size, count) in sums.totals.items():
                _add(sums.group, label, size, count)
        self.todo = dict.fromkeys(partition for partition in owners if not self._is_complete(partition))

    def fold(self, key: bytes, old: Weight | None, new: Weight | None) -> None:
        """Update the sums after a commit replaced a row of weight `old` by one of weight `new`.

        If either is UNKNOWN, the partition is counted again. A row that `build` has not reached is left to it (SUM-2).
        """
        if old is UNKNOWN or new is UNKNOWN:
            return self.drop(partition_in(key))
        if old is new:
            return None
        sums = self._counted.get(partition_in(key))
        if sums is None or (sums.cursor is not None and key >= sums.cursor):
            return None
        if old is not None:
            self._count(sums, old, -1)
        if new is not None:
            self._count(sums, new, 1)
        return None

    def drop(self, partition: int) -> None:
        """Have a partition counted again, because its rows changed without `fold` or one cannot be read."""
        sums = self._counted.pop(partition, None)
        if sums is not None:
            for label, (size, count) in sums.totals.items():
                _add(sums.group, label, -size, -count)
        if partition in self._owners:
            self.todo[partition] = None

    def build(self, partition: int, limit: int = SLICE_ROWS) -> int:
        """Count the next `limit` rows and return how many were read. A finished partition leaves `todo`."""
        sums = self._counted.get(partition)
        if sums is None:
            sums = self._counted[partition] = _Partition(self._group(partition), ranges_of(partition)[0][0])
        rows: list[tuple[bytes, Weight | None]] = []
        if sums.cursor is not None:
            rows, sums.cursor = scan_ranges(self._scan, ranges_of(partition), sums.cursor, limit)
        for _, weight in rows:
            if weight is not None:
                self._count(sums, weight, 1)
        if sums.cursor is None:
            self.todo.pop(partition, None)
        return len(rows)

    def touch(self, partition: int, scan: Callable[[bytes, bytes, int], list[tuple[bytes, bytes]]]) -> None:
        """Prefetch the rows that `build` counts next. It may run in a thread, so it changes nothing (COLD-2)."""
        sums, ranges = self._counted.get(partition), ranges_of(partition)
        if (cursor := ranges[0][0] if sums is None else sums.cursor) is not None:
            scan_ranges(scan, ranges, cursor, SLICE_ROWS)

    def of(self, labels: Sequence[bytes], counts: Callable[[Owners], bool]) -> list[tuple[int, int]]:
        """(size, count) of each label, over the partitions whose owners `counts` selects. Partitions in `todo` add only
        what is counted so far."""
        groups = [totals for owners, totals in self._groups.items() if counts(owners)]
        return [_total(totals[label] for totals in groups if label in totals) for label in labels]

    def all(self, counts: Callable[[Owners], bool], label_bytes: int) -> tuple[int, int]:
        """Like `of`, but summed over all labels that are `label_bytes` long."""
        groups = [totals for owners, totals in self._groups.items() if counts(owners)]
        return _total(
            total for totals in groups for label, total in totals.items() if len(label) == label_bytes
        )

    def summary(self) -> dict[int, Totals]:
        """The sums of the partitions that are fully counted."""
        return {partition: sums.totals for partition, sums in self._counted.items() if sums.cursor is None}

    def resume(self, summary: Mapping[int, Mapping[bytes, Sequence[int]]]) -> None:
        """Restore a `summary`, which must match the current rows."""
        for partition in summary.keys() & self._owners.keys():
            self.drop(partition)
            sums = self._counted[partition] = _Partition(self._group(partition), None)
            for label, (size, count) in summary[partition].items():
                self._count(sums, Weight((label,), size, count), 1)
            del self.todo[partition]

    def held(self, partition: int) -> Totals:
        """The sums of one partition, as far as it is counted; empty if counting has not begun."""
        sums = self._counted.get(partition)
        return {} if sums is None else sums.totals

    def _is_complete(self, partition: int) -> bool:
        sums = self._counted.get(partition)
        return sums is not None and sums.cursor is None

    def _group(self, partition: int) -> Totals:
        """The totals shared by all partitions that have the same owners in the same order (SUM-3)."""
        return self._groups.setdefault(self._owners.get(partition, ()), {})

    @staticmethod
    def _count(sums: _Partition, weight: Weight, sign: int) -> None:
        size, count = sign * weight.size, sign * weight.items
        for label in weight.labels:
            _add(sums.totals, label, size, count)
            _add(sums.group, label, size, count)
        if weight.also is not None:
            Sums._count(sums, weight.also, sign)


def _add(totals: Totals, label: bytes, size: int, count: int) -> None:
    total = totals.get(label)
    if total is None:
        total = totals[label] = [0, 0]
    total[0] += size
    total[1] += count
    if not (total[0] or total[1]):
        del totals[label]


def _total(totals: Iterator[list[int]]) -> tuple[int, int]:
    size = count = 0
    for total in totals:
        size += total[0]
        count += total[1]
    return size, count
