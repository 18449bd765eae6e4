"""Counts the chunks of a large disk into their segments while the peer serves, so that a start need not read their rows.

CENSUS-1  Each row of an earlier start, of a copy or a fragment (FRAG-8), is counted once: by the scan, or just before a
    commit that changes it.
CENSUS-2  A chunk whose bytes cannot be there counts as lost from the start on, whether its row was read or not. The row
    stays as it is, so the chunk counts again at a start that finds its segment.
CENSUS-3  A segment's id is not issued again (SEG-9), even if its file is missing: a row of `meta` has the highest id, from
    the commit that first names the segment. That row is believed only if the last start wrote it, as earlier versions
    do not.
CENSUS-4  Until all is counted, no segment is removed, scrub waits, and `status` does not count this peer's copies.
"""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import msgpack

from atoll.errors import AtollError, Corrupt
from peer.base.jobs.throttle import Throttle
from peer.base.jobs.workers import Status
from peer.replication import meta
from peer.replication.chunks.rows import KEYS_END, LIVE, decode_chunk_row
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, Ring, RowStore, Write, durable, read_rows
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent, described

log = logging.getLogger(__name__)

ROWS_A_STEP = 500
AGAIN_S = 5.0

_NEWEST = b"segments/newest"


class Census:
    """The count of one start, whose number is `boot`."""

    def __init__(
        self,
        env: Env,
        rows: RowStore,
        files: ChunkFiles,
        store: ChunkStore,
        boot: int,
        on_partition: Callable[[ChunkStore, int], Awaitable[None]],
    ) -> None:
        self._env = env
        self._rows = rows
        self._files = files
        self._stores = store, store.fragments
        self._boot = boot
        self._cursors: dict[ChunkStore, bytes] = {}  # of the stores in which rows are left to count
        self._ahead: set[bytes] = set()  # rows that are counted although the scan has not reached them
        self._earlier = 0  # the highest id of a segment of an earlier start
        self._kept = 0  # the id that is known to be durable
        self._lost = 0
        self._read = 0  # rows
        self._began_s = env.now()
        self.on_partition = on_partition
        """Called after the rows of a partition came from the disk, so that others can read them while they are cached."""

    # --- the highest id (CENSUS-3)

    def newest(self) -> int | None:
        """The highest id of a segment that a row may name; None if only the rows can tell."""
        boot, newest = self._stored()
        return newest if boot == self._boot - 1 else None

    async def keep_newest(self) -> None:
        """Keep that id in the rows from now on. Call it once this start is durable, and only if no row marks a chunk as
        lost: a start has to read such rows, to see whether their bytes are there again."""
        for store in self._stores:
            store.beside_chunk.append(self._beside)
        with suppress(AtollError):  # then the next start reads the rows
            await durable(self._env, partial(self._rows.commit, [self._write()]))

    async def forget_newest(self) -> None:
        """Have the next start read the rows. Call it before a row marks a chunk as lost."""
        await durable(self._env, partial(self._rows.commit, [meta.remove(_NEWEST)]))

    def _beside(self, extent: Extent) -> list[Write]:
        if extent.segment > self._kept:
            self._kept = self._stored()[1]
        return [self._write()] if extent.segment > self._kept else []

    def _stored(self) -> tuple[int, int]:
        stored = meta.load(self._rows, _NEWEST)
        boot, newest = msgpack.unpackb(stored) if stored else (-1, 0)
        return boot, newest

    def _write(self) -> Write:
        return meta.write(_NEWEST, bytes(msgpack.packb([self._boot, self._files.newest])))

    # --- counting

    def begin(self) -> None:
        """Call this if the segments were opened without their rows, before the peer answers anything."""
        self._earlier = self._files.newest
        for store in self._stores:
            self._cursors[store] = b""
            store.is_gone = self._files.lacks
            store.before_change.append(partial(self._count_ahead, store))

    async def run(self, throttle: Throttle) -> None:
        """Count what is left to count."""
        while self._cursors:
            began_s = self._env.now()
            try:
                await self._next()
            except AtollError as error:
                log.warning("cannot count the chunks now: %s", error)
                await self._env.sleep(AGAIN_S)
            await throttle.give_way(self._env.now() - began_s)
            await self._env.sleep(0)

    def status(self, ring: Ring) -> Status | None:
        """Its progress, to be shown among the workers; None unless it counts."""
        if not self._cursors:
            return None
        partitions = 1 << ring.epoch.partition_power
        left = [1.0 - _partition_at(cursor) / partitions for cursor in self._cursors.values()]
        part = max(0.0, 1.0 - sum(left) / 2 if self._stores[1].in_use else 1.0 - left[0])
        took_s = self._env.now() - self._began_s
        rate = self._read / max(1.0, took_s)
        return Status("census", "busy", 0, None, self._read, rate, 0, "", part=min(part, 0.99), pass_s=took_s)

    async def _next(self) -> None:
        store, before = next(iter(self._cursors.items()))
        pages = [(store.tables.chunks, at, KEYS_END, ROWS_A_STEP) for store, at in self._cursors.items()]
        await read_rows(
            self._env, self._rows, self.step, touch=lambda: [self._rows.scan(*one) for one in pages]
        )
        if self._rows.cache.cold:
            for partition in range(_partition_at(before), _partition_at(self._cursors.get(store, before))):
                with suppress(AtollError):  # it only saves seeks
                    await self.on_partition(store, partition)

    def step(self) -> None:
        """Count the next rows."""
        store, cursor = next(iter(self._cursors.items()))
        page = self._rows.scan(store.tables.chunks, cursor, KEYS_END, ROWS_A_STEP)
        self._read += len(page)
        for key, row in page:
            if key in self._ahead:
                self._ahead.remove(key)
            else:
                self._count(store, key, row)
        if len(page) == ROWS_A_STEP:
            self._cursors[store] = page[-1][0] + b"\0"
            return None
        del self._cursors[store]
        if self._cursors:
            return self.step()
        self._ahead.clear()
        self._files.counted()
        if not self._lost:
            for store in self._stores:
                store.is_gone = None
        log.info("chunks: %d, lost: %d", self._files.stats["live_count"], self._lost)
        return None

    def _count_ahead(self, store: ChunkStore, key: bytes) -> None:
        if store in self._cursors and key >= self._cursors[store] and key not in self._ahead:
            row = self._rows.get(store.tables.chunks, key)
            if row is not None:
                self._ahead.add(key)
                self._count(store, key, row)

    def _count(self, store: ChunkStore, key: bytes, row: bytes) -> None:
        try:
            state, extent = decode_chunk_row(key, row)
        except Corrupt:
            return  # scrub repairs it
        if extent.segment > self._earlier:
            return  # it was counted when it was stored
        why = self._files.count(extent)
        if why is None:
            store.held_bytes += extent.length
        else:
            self._lost += 1
            if self._lost <= 10:
                log.error("the bytes of %s are gone: %s", described(key[2:]), why)
        if why is not None or state != LIVE:
            store.damage.found_damaged()


def _partition_at(cursor: bytes) -> int:
    return int.from_bytes(cursor[:2])
