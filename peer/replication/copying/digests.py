"""Digests of what an owner holds. With them two owners find their few differences without listing all rows.

The digest of a partition has 16 leaves. Each row belongs to one leaf. A leaf is the XOR of a 64-bit hash over key and
version of each of its rows. So the hash of a row can be added or removed at any time, in any order.

Digests are kept in memory. That of a partition is built from its rows when it is first needed, and each commit updates
it afterwards. Storing the leaves with every commit would cost a put a tenth of its CPU time.

DIGEST-1  A digest that is `ready` covers exactly the committed rows. A commit while it is built is counted once.
DIGEST-2  While a partition is scanned, a commit changes the digest only if its row lies behind the cursor; the scan
    will find the others. A row whose commit is pending is counted with its version before that commit, because `fold`
    will follow.
"""

import zlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from blake3 import blake3

from atoll.errors import AtollError
from peer.replication.env import Env, RowStore, read_rows
from peer.replication.keys import scan_ranges

LEAVES = 16
SLICE_ROWS = 500

Scan = Callable[[bytes, bytes, int], list[tuple[bytes, bytes | None]]]
"""(from key, to key, limit) -> [(key, version before any pending commit; None: there was no such row)]."""
Follower = Callable[[int, bool], Awaitable[object]]
"""(partition, whether this is its first slice). Reads a slice of the same rows for another purpose, while they are cached.
It keeps its own cursor, so a call that is missed or fails only costs seeks."""


def leaf_of(key: bytes) -> int:
    """The leaf to which a row belongs, the same on every peer."""
    return zlib.crc32(key) & (LEAVES - 1)


def entry_of(key: bytes, version: bytes) -> int:
    """The hash of one row in its leaf."""
    return int.from_bytes(blake3(key + version).digest(8), "big")


class _Partition:
    """The digest of one partition, complete or in construction."""

    __slots__ = ("cursor", "leaves", "root", "rows")

    def __init__(self, cursor: bytes | None) -> None:
        """Begin an empty digest, whose scan starts at the key `cursor`."""
        self.leaves = 0  # 64 bits for each leaf, the first leaf highest; 8,192 arrays would take 2 MiB
        self.root = b""  # computed on demand; b"" after the leaves have changed
        self.cursor = cursor  # where the scan continues; None once it has ended
        self.rows = 0  # the number of rows for which `counts` is true

    def toggle(self, key: bytes, version: bytes) -> None:
        """Add a row's hash to its leaf, or remove it again."""
        self.leaves ^= entry_of(key, version) << 64 * (LEAVES - 1 - leaf_of(key))


class Digests:
    """The digests of one dataset, by partition.

    `ranges(partition)` returns the partition's key ranges, ascending, and `partition_of(key)` the partition of a key.
    `counts(key)` says whether a row is counted in `rows`.
    """

    def __init__(
        self,
        scan: Scan,
        ranges: Callable[[int], Sequence[tuple[bytes, bytes]]],
        partition_of: Callable[[bytes], int],
        counts: Callable[[bytes], bool] = lambda key: True,
    ) -> None:
        self._scan = scan
        self._ranges = ranges
        self._partition_of = partition_of
        self._counts = counts
        self._known: dict[int, _Partition] = {}
        self.followers: list[Follower] = []
        self.changes = 0
        """Grows whenever a ready digest changes or is dropped."""
        self.rows = 0
        """How many rows are counted, in the partitions that have a digest or a part of one."""

    def fold(self, key: bytes, old: bytes | None, new: bytes | None) -> None:
        """Update the digest after a commit that replaced version `old` of a row by `new`; None stands for no row. Does
        nothing if the partition has no digest, or if its scan has yet to reach the row (DIGEST-2)."""
        known = self._known.get(self._partition_of(key))
        if known is None or (known.cursor is not None and key >= known.cursor):
            return
        known.root = b""
        self.changes += 1
        if old is not None:
            known.toggle(key, old)
        if new is not None:
            known.toggle(key, new)
        if (old is None) is not (new is None) and self._counts(key):
            self._count(known, 1 if old is None else -1)

    def deleting(self, key: bytes, version: bytes) -> Callable[[], None]:
        """Call this before the deletion of a row is queued, and the result once that is durable. A digest that was not
        complete all that time is dropped, because its scan may or may not have seen the row."""
        partition = self._partition_of(key)
        complete = self._known[partition] if self.ready(partition) else None

        def deleted() -> None:
            if self._known.get(partition) is complete:
                self.fold(key, version, None)
            else:
                self.drop(partition)

        return deleted

    def _count(self, known: _Partition, by: int) -> None:
        """Change the number of counted rows, of the partition and in all."""
        known.rows += by
        self.rows += by

    @property
    def known(self) -> int:
        """How many partitions have a digest or a part of one."""
        return len(self._known)

    def ready(self, partition: int) -> bool:
        """Whether the digest of a partition is complete."""
        known = self._known.get(partition)
        return known is not None and known.cursor is None

    def rows_in(self, partition: int) -> int:
        """How many rows of a partition are counted. The digest must be ready."""
        return self._known[partition].rows

    def leaves(self, partition: int) -> bytes:
        """The 16 leaves, big-endian. The digest must be ready."""
        known = self._known[partition]
        assert known.cursor is None, "DIGEST-1: the digest is being built"
        return known.leaves.to_bytes(8 * LEAVES, "big")

    def root(self, partition: int) -> bytes:
        """A hash of the 16 leaves, 8 bytes. The digest must be ready."""
        known = self._known[partition]
        if not known.root:
            known.root = blake3(self.leaves(partition)).digest(8)
        return known.root

    def mark(self, partitions: Iterable[int]) -> bytes | None:
        """A hash of what these partitions hold, without reading a row; None unless all their digests are ready. Workers
        skip rows that have the same mark as when they last read them."""
        found = blake3()
        for partition in partitions:
            if not self.ready(partition):
                return None
            found.update(partition.to_bytes(2, "big") + self.root(partition))
        return found.digest(8)

    def summary(self, partitions: Iterable[int]) -> dict[int, tuple[bytes, int]]:
        """The leaves and the number of counted rows, for those of these partitions that are ready."""
        return {at: (self.leaves(at), self._known[at].rows) for at in partitions if self.ready(at)}

    def resume(self, summary: Mapping[int, tuple[bytes, int]]) -> None:
        """Take over a `summary` of the rows as they are now."""
        for partition, (leaves, rows) in summary.items():
            self.drop(partition)
            known = self._known[partition] = _Partition(None)
            known.leaves = int.from_bytes(leaves, "big")
            self._count(known, rows)

    def drop(self, partition: int) -> None:
        """Forget a partition's digest, if it has one: because this peer no longer owns the partition, or because the
        digest may be wrong, as when rows changed without `fold`."""
        known = self._known.pop(partition, None)
        if known is not None:
            self.rows -= known.rows
            self.changes += 1

    async def make_ready(self, partition: int, env: Env, rows: RowStore) -> None:
        """Build a digest in slices of SLICE_ROWS rows, unless it is ready. One that is dropped meanwhile is begun anew.
        Several callers may build the same digest at the same time; each then builds the next slice."""
        while not self.ready(partition):
            await self.build_slice(partition, env, rows)
            await env.sleep(0)

    async def build_slice(self, partition: int, env: Env, rows: RowStore) -> None:
        """One step of `make_ready`."""
        ranges, cursor = self._ranges(partition), self._begin(partition).cursor
        if cursor is None:
            return

        def advance() -> int:
            known = self._begin(partition)
            return (
                self._slice(partition, known) if known.cursor == cursor else 0
            )  # else these rows were not fetched

        touch = partial(scan_ranges, self._scan, ranges, cursor, SLICE_ROWS)
        if await read_rows(env, rows, advance, touch=touch):
            for follow in self.followers:
                with suppress(AtollError):
                    await follow(partition, cursor == ranges[0][0])

    def _begin(self, partition: int) -> _Partition:
        if partition not in self._known:
            self._known[partition] = _Partition(self._ranges(partition)[0][0])
        return self._known[partition]

    def _slice(self, partition: int, known: _Partition) -> int:
        """Add up to SLICE_ROWS further rows to the digest, and return how many. With fewer, the digest is ready."""
        assert known.cursor is not None
        rows, known.cursor = scan_ranges(self._scan, self._ranges(partition), known.cursor, SLICE_ROWS)
        for key, version in rows:
            if version is not None:
                known.toggle(key, version)
                if self._counts(key):
                    self._count(known, 1)
        return len(rows)
