"""The pass that makes the index of keys equal to the rows (`registers.index`): it builds, checks and mends it.

It takes one bucket's table after the other, and reads all its shards side by side. So the index is read and written once,
in its own order. Its position is durable.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from functools import partial

from peer.base.lanes import EVERY_KEY
from peer.errors import Corrupt
from peer.jobs.workers import Worker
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

ROWS_A_STEP = 2_048
SHARDS_A_STEP = 256
_FIRST, _END = bytes((OBJECT,)), bytes((UPLOAD + 1,))
_AFTER_ALL = b"\xff" * SPACE_BYTES

Differences = tuple[dict[bytes, bytes | None], bytes | None, int]
"""Key -> the right entry, for those that are wrong; the key at which to go on, None at the end; the rows read."""


class Indexing(Worker):
    """Does the passes that `Index` asks for."""

    name = "index"
    queue_is_pass = True
    every_s = 3600.0  # it is woken

    def __init__(self, replica: Replica, rows: RowStore) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._rows = rows
        self._index = replica.acceptor.index
        self._index.on_due = self.wake
        self._pass = -1  # `Index.passes` of the pass to which the following belong
        self._shards: dict[bytes, int] = {}  # table and bucket -> a bit for each shard that has rows
        self._spaces: list[bytes] = []  # its keys in order, once all are found
        self._looked_to: bytes | None = None
        self._done_before = 0
        self.detail = {"mended": 0, "passes": 0}

    def queue(self) -> int:
        """The rows that the present pass has yet to read, roughly."""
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
            await self._empty()
        elif self._pass != index.passes:
            self._pass, self._shards, self._looked_to = index.passes, {}, _FIRST
            self._done_before = self.done
            await self._commit(
                [index.state_at(index.cursor)]
            )  # rows queued before it was kept are visible now
        elif self._looked_to is not None:
            await self._find_shards(self._looked_to)
        else:
            await self._compare_from(index.cursor)
        return True

    async def _empty(self) -> None:
        """Empty the table (INDEX-5). That reads all its pages while other commits wait, so they are fetched before."""
        scan, start = partial(self._rows.scan, INDEX_TABLE), b""
        while found := await read_rows(self.env, self._rows, partial(scan, start, _AFTER_ALL, ROWS_A_STEP)):
            if found[-1][0] < start:
                break
            start = found[-1][0] + b"\0"
            await self.env.sleep(0)
        await self._commit([(INDEX_TABLE, EVERY_KEY, None), self._index.state_at(b"")])
        self._index.rotten = False

    async def _find_shards(self, start: bytes) -> None:
        prefixes, self._looked_to = await read_rows(
            self.env, self._rows, partial(next_shards, self._rows, start)
        )
        for prefix in prefixes:
            space, shard = index_key(prefix), int.from_bytes(prefix[SHARD_IN_ROW_KEY])
            self._shards[space] = self._shards.get(space, 0) | 1 << shard
        if self._looked_to is None:
            self._spaces = sorted(self._shards)

    async def _compare_from(self, cursor: bytes) -> None:
        """Compare the next rows, and mend their entries. An index that is ready is not written to while it is right."""
        index, power = self._index, self._replica.epoch.partition_power
        read_both = partial(differences, self._rows, self._spaces, self._shards, power, cursor)

        async def compare() -> Differences:
            found = await read_rows(self.env, self._rows, read_both)
            if found is None:
                index.found_damaged(rotten=True)
            return found or ({}, cursor, 0)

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
    """The prefixes of the next shards that have rows, from the key `start` on; and where to go on, None at the end."""
    prefixes: list[bytes] = []
    while len(prefixes) < SHARDS_A_STEP:
        found = rows.heads("rows", start, _END, 1, 1)
        if not found:
            return prefixes, None
        prefixes.append(found[0][0][:PREFIX_BYTES])
        start = prefix_end(prefixes[-1])
    return prefixes, start


def differences(
    rows: RowStore, spaces: Sequence[bytes], bits: Mapping[bytes, int], power: int, cursor: bytes
) -> Differences | None:
    """Compare the entries from the key `cursor` on with their rows, within one table of one bucket. `spaces` are those
    that had rows when the pass began, each in the shards of its `bits`. Later rows have their entries (INDEX-2), which
    name their shards. None if an entry is rotten."""
    entries = read_entries(rows, cursor, _AFTER_ALL, ROWS_A_STEP)
    if entries is None:
        return None
    at = bisect_left(spaces, cursor[:SPACE_BYTES])
    space = min([*spaces[at : at + 1], *(key[:SPACE_BYTES] for key, _ in entries[:1])], default=None)
    if space is None:
        return {}, None, 0
    end = min(prefix_end(space), entries[-1][0] + b"\0") if len(entries) == ROWS_A_STEP else prefix_end(space)
    intact = {key: entry for key, entry in entries if key < end}
    shards = {shard for shard, bit in enumerate(f"{bits.get(space, 0):b}"[::-1]) if bit == "1"}
    shards.update(int.from_bytes(entry[SHARD_IN_ENTRY]) for entry in intact.values())
    column, most = max(cursor, space)[SPACE_BYTES:], ROWS_A_STEP // max(1, len(shards)) + 1
    found: list[tuple[bytes, bytes]] = []
    for shard in sorted(shards):
        prefix = shard_prefix(space[0], space[1:], shard, power)
        stop = prefix + end[SPACE_BYTES:] if end.startswith(space) else prefix_end(prefix)
        some = rows.scan("rows", prefix + column, stop, most)
        found += some
        if len(some) == most:
            end = index_key(some[-1][0]) + b"\0"
    right: dict[bytes, bytes | None] = {key: None for key, _ in entries if key < end}
    read = 0
    for row_key, row in found:
        if (key := index_key(row_key)) < end:
            read += 1
            try:
                ballot, value, _ = decode_row(row_key, row)
                right[key] = entry_of(row_key, ballot, kind_of(value))[1]
            except Corrupt:  # its entry knows more, if it has one
                right[key] = intact.get(key) or entry_of(row_key, NO_BALLOT, UNCLEAR)[1]
    return (
        {key: entry for key, entry in right.items() if entry is None or entry != intact.get(key)},
        end,
        read,
    )
