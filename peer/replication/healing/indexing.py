"""Builds the index of keys from the rows (`registers.index`), checks it and repairs it.

A pass takes one table of one bucket at a time, and reads all its shards side by side. So the index is read and written
once, in its own order. The position of a pass is durable.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from functools import partial

from atoll.errors import Corrupt
from peer.base.jobs.workers import Worker
from peer.base.lanes import EVERY_KEY
from peer.replication.env import RowStore, Write, durable, read_rows
from peer.replication.keys import OBJECT, PREFIX_BYTES, UPLOAD, prefix_end, shard_prefix
from peer.replication.registers.index import (
    INDEX_TABLE,
    NO_BALLOT,
    SHARD_IN_ENTRY,
    SHARD_IN_ROW_KEY,
    SPACE_BYTES,
    UNCLEAR,
    entry_of,
    index_key,
    kind_of,
    read_entries,
)
from peer.replication.replica import Replica
from peer.replication.value import decode_row

ROWS_PER_STEP = 2_048
SHARDS_PER_STEP = 256
_FIRST, _END = bytes((OBJECT,)), bytes((UPLOAD + 1,))
_AFTER_ALL = b"\xff" * SPACE_BYTES

Differences = tuple[dict[bytes, bytes | None], bytes | None, int]
"""(The correct entry for each key whose entry is wrong, the key at which to continue or None, the number of rows read.)"""


class Indexing(Worker):
    """Runs the passes that `Index` requests."""

    name = "index"
    queue_is_pass = True
    every_s = 3600.0  # it is woken

    def __init__(self, replica: Replica, rows: RowStore) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._rows = rows
        self._index = replica.acceptor.index
        self._index.on_due.append(self.wake)
        self._pass = -1  # the value of `Index.passes` to which the following fields belong
        self._shards: dict[bytes, int] = {}  # table and bucket -> a bit for each shard that has rows
        self._spaces: list[bytes] = []  # the keys of `_shards` in order, once all are found
        self._search_at: bytes | None = None
        self._done_before = 0
        self.detail = {"mended": 0, "passes": 0}

    def queue(self) -> int:
        """The rows that the current pass has yet to read, roughly."""
        if not self._index.kept or self._index.cursor is None:
            return 0
        return max(1, self._replica.register_dataset.digests.rows - (self.done - self._done_before))

    async def step(self) -> bool:
        """Find the next shards that have rows; when all are known, compare the next rows with their entries."""
        index = self._index
        if index.cursor is None and self._take_request():
            index.check()
        if not index.kept or index.cursor is None:
            return False
        if index.rotten:
            await self._clear()
        elif self._pass != index.passes:
            self._pass, self._shards, self._search_at = index.passes, {}, _FIRST
            self._done_before = self.done
            # This commit makes the rows visible that were queued before the index was maintained.
            await self._commit([index.state_at(index.cursor)])
        elif self._search_at is not None:
            await self._find_shards(self._search_at)
        else:
            await self._compare_from(index.cursor)
        return True

    async def _clear(self) -> None:
        """Clear a corrupt table (INDEX-5). That reads all its pages while other commits wait, so prefetch them."""
        scan, start = partial(self._rows.scan, INDEX_TABLE), b""
        while page := await read_rows(self.env, self._rows, partial(scan, start, _AFTER_ALL, ROWS_PER_STEP)):
            if page[-1][0] < start:
                break
            start = page[-1][0] + b"\0"
            await self.env.sleep(0)
        await self._commit([(INDEX_TABLE, EVERY_KEY, None), self._index.state_at(b"")])
        self._index.rotten = False

    async def _find_shards(self, start: bytes) -> None:
        prefixes, self._search_at = await read_rows(
            self.env, self._rows, partial(next_shards, self._rows, start)
        )
        for prefix in prefixes:
            space, shard = index_key(prefix), int.from_bytes(prefix[SHARD_IN_ROW_KEY])
            self._shards[space] = self._shards.get(space, 0) | 1 << shard
        if self._search_at is None:
            self._spaces = sorted(self._shards)

    async def _compare_from(self, cursor: bytes) -> None:
        """Compare the next rows with their entries, and repair these. A correct index that is ready gets no writes."""
        index, power = self._index, self._replica.epoch.partition_power
        read_both = partial(differences, self._rows, self._spaces, self._shards, power, cursor)

        async def compare() -> Differences:
            result = await read_rows(self.env, self._rows, read_both)
            if result is None:
                index.found_damaged(rotten=True)
            return result or ({}, cursor, 0)

        if index.ready:
            wrong, after, read = await compare()
        if not index.ready or wrong or after is None:
            with index.watching() as touched:
                await self._commit([index.state_at(index.cursor)])
                wrong, after, read = await compare()
                writes: list[Write] = [(INDEX_TABLE, key, wrong[key]) for key in wrong.keys() - touched]
                after = min(wrong.keys() & touched, default=after)  # that commit may fail
                if writes:
                    index.found_damaged()
                if self._pass != index.passes:
                    return
                await self._commit([*sorted(writes), index.state_at(after)])
            self.detail["mended"] += len(writes)
        self.did(read)
        if self._pass == index.passes:
            index.cursor = after
            if after is None:
                index.ready, self._shards, self._spaces = True, {}, []
                self.detail["passes"] += 1

    async def _commit(self, writes: list[Write]) -> None:
        await durable(self.env, partial(self._rows.commit, writes))


def next_shards(rows: RowStore, start: bytes) -> tuple[list[bytes], bytes | None]:
    """The prefixes of the next shards that have rows, from `start` on, and the key at which to continue or None."""
    prefixes: list[bytes] = []
    while len(prefixes) < SHARDS_PER_STEP:
        heads = rows.heads("rows", start, _END, 1, 1)
        if not heads:
            return prefixes, None
        prefixes.append(heads[0][0][:PREFIX_BYTES])
        start = prefix_end(prefixes[-1])
    return prefixes, start


def differences(
    rows: RowStore, spaces: Sequence[bytes], bits: Mapping[bytes, int], power: int, cursor: bytes
) -> Differences | None:
    """Compare the entries from `cursor` on with their rows, within one table of one bucket. None if an entry is corrupt.

    `spaces` had rows when the pass began, in the shards that `bits` marks. Rows written later have entries (INDEX-2), which
    name their shards.
    """
    entries = read_entries(rows, cursor, _AFTER_ALL, ROWS_PER_STEP)
    if entries is None:
        return None
    index = bisect_left(spaces, cursor[:SPACE_BYTES])
    space = min([*spaces[index : index + 1], *(key[:SPACE_BYTES] for key, _ in entries[:1])], default=None)
    if space is None:
        return {}, None, 0
    end = (
        min(prefix_end(space), entries[-1][0] + b"\0") if len(entries) == ROWS_PER_STEP else prefix_end(space)
    )
    intact = {key: entry for key, entry in entries if key < end}
    shards = {shard for shard, bit in enumerate(f"{bits.get(space, 0):b}"[::-1]) if bit == "1"}
    shards.update(int.from_bytes(entry[SHARD_IN_ENTRY]) for entry in intact.values())
    column, limit = max(cursor, space)[SPACE_BYTES:], ROWS_PER_STEP // max(1, len(shards)) + 1
    scanned: list[tuple[bytes, bytes]] = []
    for shard in sorted(shards):
        prefix = shard_prefix(space[0], space[1:], shard, power)
        stop = prefix + end[SPACE_BYTES:] if end.startswith(space) else prefix_end(prefix)
        page = rows.scan("rows", prefix + column, stop, limit)
        scanned += page
        if len(page) == limit:
            end = index_key(page[-1][0]) + b"\0"
    correct: dict[bytes, bytes | None] = {key: None for key, _ in entries if key < end}
    read = 0
    for row_key, row in scanned:
        if (key := index_key(row_key)) < end:
            read += 1
            try:
                ballot, value, _ = decode_row(row_key, row)
                correct[key] = entry_of(row_key, ballot, kind_of(value))[1]
            except Corrupt:  # keep its entry, if it has one
                correct[key] = intact.get(key) or entry_of(row_key, NO_BALLOT, UNCLEAR)[1]
    return (
        {key: entry for key, entry in correct.items() if entry is None or entry != intact.get(key)},
        end,
        read,
    )
