"""Purge floors: ballots below which a partition's owners keep no tombstones.

A tombstone may be removed once no older value of its key can come back. For a partition, with a ballot F:

FLOOR-1  An owner that has durably **promised** F for the partition no longer accepts or promises any ballot at or below
    F for its keys. It still copies what other owners had accepted before.
FLOOR-2  Once every owner of every live set has promised F, nothing more is accepted at or below F. When all of them
    hold the same rows after that, each holds every tombstone at or below F, or something newer. So that no
    owner is left out, they are chosen and asked under one final epoch.
FLOOR-3  Then F may become the partition's **floor**: an owner removes its tombstones at or below F in the commit that
    stores the floor. From then on, if it holds no row for a key, it takes no copy at or below F, because that value was
    deleted. "No row" and "a tombstone at or below F" mean the same to every peer, so the owners need not purge at the
    same time.
FLOOR-4  The history in a tombstone is lost when the tombstone is purged. So the answer to a prepare carries the floor.
    A coordinator whose accept may be older than the floor can no longer learn its outcome (REG-3).
FLOOR-5  A new owner takes over promise and floor from a majority of the old owners, in the commit that records that it
    has merged the rows of the partition. Otherwise the new owners could accept or copy what the old owners had promised
    to refuse. Floors from an earlier time as owner are deleted together with the rows of that time.

The promised ballot and the floor of a partition are stored in one row.
"""

from collections.abc import Callable, Iterable

import msgpack

from atoll.errors import AtollError
from peer.replication import meta
from peer.replication.ballot import NONE
from peer.replication.env import RowStore, Write

_PREFIX = b"floors/"


class Floors:
    """The promised ballots and floors of one owner, by partition."""

    def __init__(self, rows: RowStore) -> None:
        """Raises Corrupt if a stored row is damaged."""
        self._rows = rows
        self._by_partition: dict[int, tuple[bytes, bytes]] = {}
        for value in meta.scan(rows, _PREFIX, 1 << 16):
            partition, promised, floor = msgpack.unpackb(value)
            self._by_partition[partition] = promised, floor

    @property
    def any(self) -> bool:
        """Whether any partition has a promised ballot or a floor."""
        return bool(self._by_partition)

    def promised(self, key: bytes) -> bytes:
        """The ballot promised for the row's partition. Ballots at or below it are refused (FLOOR-1)."""
        return self._by_partition.get((key[1] << 8) | key[2], _NOTHING)[0] if self._by_partition else NONE

    def floor(self, key: bytes) -> bytes:
        """The floor of the row's partition: tombstones at or below it are purged (FLOOR-3)."""
        return self._by_partition.get((key[1] << 8) | key[2], _NOTHING)[1] if self._by_partition else NONE

    def floor_of(self, partition: int) -> bytes:
        """The floor of a partition; NONE if nothing was purged."""
        return self._by_partition.get(partition, _NOTHING)[1]

    def promise(
        self, partitions: Iterable[int], ballot: bytes, done: Callable[[AtollError | None], None]
    ) -> None:
        """Promise this ballot for these partitions, unless a higher one is promised. The promise applies at once; `done` is
        called when it is durable, or with an error."""
        writes = []
        for partition in partitions:
            promised, floor = self._by_partition.get(partition, _NOTHING)
            if ballot > promised:
                self._by_partition[partition] = ballot, floor
            writes.append(self._write(partition))
        self._rows.commit(writes, done)

    def raise_floor(self, partition: int, ballot: bytes) -> Write:
        """Raise the partition's floor and promise to at least `ballot`, and return the write that stores them. The floor
        applies at once. If the commit fails, the tombstones still have to be removed."""
        promised, floor = self._by_partition.get(partition, _NOTHING)
        self._by_partition[partition] = max(promised, ballot), max(floor, ballot)
        return self._write(partition)

    def known(self, partition: int) -> tuple[bytes, bytes]:
        """The partition's promised ballot and its floor."""
        return self._by_partition.get(partition, _NOTHING)

    def take_over(self, partition: int, promised: bytes, floor: bytes) -> list[Write]:
        """Raise the promise and the floor to at least those of the old owners (FLOOR-5), and return the writes. Both
        apply at once. A repeated call returns the writes again, because their first commit may have failed."""
        if (promised, floor) == _NOTHING:
            return []
        current = self.known(partition)
        self._by_partition[partition] = max(current[0], promised), max(current[1], floor)
        return [self._write(partition)]

    def forget(self, partitions: Iterable[int]) -> list[Write]:
        """Forget the promises and floors of partitions whose rows are deleted (FLOOR-5), and return the writes. Every
        partition gets a write, because the commit after an earlier call may have failed."""
        writes = []
        for partition in partitions:
            self._by_partition.pop(partition, None)
            writes.append(meta.remove(_PREFIX + partition.to_bytes(2, "big")))
        return writes

    def _write(self, partition: int) -> Write:
        promised, floor = self._by_partition[partition]
        value = msgpack.packb([partition, promised, floor])
        return meta.write(_PREFIX + partition.to_bytes(2, "big"), bytes(value))


_NOTHING = (NONE, NONE)
