"""Empties the segments that Atoll up to 0.28 preallocated on btrfs, where punching a part of one frees nothing.

A step moves one record of such a *coarse* segment (`peer.storage.segmentdir`) to the open segment. When the last one is
punched, btrfs frees the extents.

COMPACT-1  The copy is synced, then the row commits if it still names the original, then the original is punched
    (`Damage.rewrite`). A crash leaves a record without a row, and a chunk that is deleted meanwhile stays deleted.
COMPACT-2  It ends: copies go to segments that are not coarse, and a start reads each coarse one at most once.
COMPACT-3  A segment is begun only if its records fit above the floor, and no snapshot would keep its space.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial

from peer.base.buffers import BufferPool, Lease
from peer.errors import AtollError, Unavailable
from peer.jobs.throttle import Throttle
from peer.jobs.workers import Worker
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env
from peer.reports.report import CompactionReport
from peer.runtime.realenv import DiskThreads
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent

log = logging.getLogger(__name__)

EXTENT_BYTES = 256 << 20
"""The largest extent that btrfs preallocates. A segment that was cut off keeps the rest of its last one."""
FULL_ENOUGH = 0.9
TAKE_S = 10.0


def wasteful(coarse: Mapping[int, tuple[int, int]]) -> list[int]:
    """The segments that are worth emptying, given the live bytes and the size of each. Those that need the least room
    come first."""
    return sorted(
        (
            segment
            for segment, (live, size) in coarse.items()
            if live < FULL_ENOUGH * -(-size // EXTENT_BYTES) * EXTENT_BYTES
        ),
        key=lambda segment: coarse[segment][0],
    )


class Compaction(Worker):
    """`unreferenced` gets the key of each moved record without references: garbage collection skips one that is moving.
    `scrub` is called if a segment has live records that cannot be read."""

    name = "compaction"

    def __init__(
        self,
        env: Env,
        files: ChunkFiles,
        disk: DiskThreads,
        store: ChunkStore,
        pool: BufferPool,
        throttle: Throttle,
        unreferenced: Callable[[bytes], None],
        scrub: Callable[[], None],
    ) -> None:
        super().__init__(env)
        self._files, self._disk, self._store, self._pool = files, disk, store, pool
        self._throttle, self._unreferenced, self._scrub = throttle, unreferenced, scrub
        self._position: tuple[int, int] | None = None  # segment and offset
        self._scanned: set[int] = set()
        self._waiting = 0
        self._bytes_before = self._bytes_after = 0  # `bytes` when this pass began, and when it will end
        self.report: CompactionReport | None = None
        """None if no segment waits."""

    def queue(self) -> int:
        return self._waiting

    def rest_s(self) -> float:
        return self.every_s if self.report or self._files.counting else 60.0

    async def step(self) -> bool:
        if self._position is None:
            if not (has_chosen := await asyncio.to_thread(self._choose)):
                self._bytes_before = self.bytes
                self.set_progress(None)
            return has_chosen
        segment, offset = self._position
        if await asyncio.to_thread(lambda: self._files.full):  # clients have taken the room
            self._position = None
            return False
        with await self._pool.take(TAKE_S) as lease:
            read = self.env.future()
            records = self._files.scan(segment, lease.buffer, offset)
            self._disk.some(records, 1, lease.share().until(lambda _, found: read.set_result(found)))
            found = await read
            if isinstance(found, AtollError) or not found:
                live_bytes, _ = self._files.coarse().get(segment, (0, 0))  # an empty one is removed
                if live_bytes:  # the scan skips damaged records
                    log.warning(
                        "segment %d is left to a scrub: %s", segment, found or "it has damaged records"
                    )
                    self._scrub()
                self._scanned.add(segment)
                self._position = None
                return True
            name, extent = found[0]
            await self._move(name, extent, lease)
        self._position = segment, extent.end
        self.last_error = ""
        self.did(1, extent.record_bytes)
        self.set_progress((self.bytes - self._bytes_before) / max(1, self._bytes_after - self._bytes_before))
        await self._throttle.spend(2 * extent.record_bytes)
        return True

    def _choose(self) -> bool:
        """Begin the next segment if COMPACT-3 allows that, and update `report`. Blocks."""
        coarse = self._files.coarse()
        waiting = [segment for segment in wasteful(coarse) if segment not in self._scanned]
        self._waiting = len(waiting)
        self._bytes_after = self.bytes + sum(coarse[segment][0] for segment in waiting)
        if not waiting:
            self.report = None
            return False
        live_bytes = coarse[waiting[0]][0]
        is_shared = self._files.is_shared(waiting[0])
        lacks_room = not self._files.has_room_for(live_bytes)
        room = "room" if live_bytes < self._files.stats["free_bytes"] else "full"
        self.report = {
            "punched": sum(coarse[segment][1] - coarse[segment][0] for segment in waiting),
            "obstacle": "snapshots" if is_shared else room if lacks_room else "",
        }
        self._position = None if is_shared or lacks_room else (waiting[0], 0)
        return self._position is not None

    async def _move(self, name: bytes, extent: Extent, lease: Lease) -> None:
        """Move the record in `lease`, or have it punched if no row names it. Raises an AtollError if it is still live."""
        store = self._store.of(name)
        await store.warm([name])
        while store.is_locked(name):
            settled = self.env.future()
            store.settled(name, partial(settled.set_result, None))
            await settled
        if not store.names(name, extent):
            self._files.stray(extent)
        elif store.find(name) == extent:  # otherwise it is quarantined, and its repair releases it
            moved = self.env.future()
            store.damage.rewrite(name, extent, lease.share(), partial(moved.set_result, None))
            await moved
            if not store.referenced(key := store.key_of(name)):
                self._unreferenced(key)
            if store.find(name) == extent and not store.is_locked(name):
                raise Unavailable(f"cannot move a record of segment {extent.segment}; it is tried again")
