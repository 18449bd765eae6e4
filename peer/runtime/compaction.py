"""Empties the segments on btrfs whose large extents keep the space of deleted records (`peer.storage.segmentdir`).

A step moves one record to the open segment. When the last one is punched, btrfs frees the extents.

COMPACT-1  The copy is synced, then the row commits if it still names the original, then the original is punched
    (`Damage.rewrite`). A crash leaves a record without a row, and a chunk that is deleted meanwhile stays deleted.
COMPACT-2  It ends: copies go to segments that have nothing to free, and a start reads each segment at most once.
COMPACT-3  A segment is begun only if its records fit above the floor, and no snapshot would keep its space.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial

from atoll.errors import AtollError, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.jobs.throttle import Throttle
from peer.base.jobs.workers import Worker
from peer.base.reports.report import CompactionReport
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env
from peer.runtime.realenv import DiskThreads
from peer.storage.chunkfiles import ChunkFiles, Usage
from peer.storage.records import Extent

log = logging.getLogger(__name__)

EXTENT_BYTES = 256 << 20
"""The largest extent that btrfs preallocates. A segment that was cut off keeps the rest of its last one."""
MIN_GAIN = 0.1
"""The part of a segment's space that emptying it must free."""
OVERHEAD, OVERHEAD_BYTES = 0.03, 16 << 20
"""What btrfs may need for itself: a part of the data, and a constant."""
TAKE_S = 10.0


def missing_bytes(usage: Mapping[int, Usage], used: int) -> int:
    """How many of the `used` bytes of a file system the records do not explain."""
    records = sum(segment.size - segment.punched for segment in usage.values())
    return max(0, used - round(records * (1 + OVERHEAD)) - OVERHEAD_BYTES)


def _suspected_bytes(segment: Usage, is_alone: bool, is_requested: bool) -> int:
    """The bytes that btrfs may keep for this segment although no punch has reported them.

    Holes of earlier starts count only if the peer `is_alone` on its file system; other files could explain the space.
    """
    if not segment.is_marked:
        return segment.freed + -segment.size % EXTENT_BYTES
    return segment.freed if is_requested or (is_alone and segment.is_earlier) else 0


def wasteful(
    usage: Mapping[int, Usage], missing: int, *, is_alone: bool, is_requested: bool
) -> dict[int, int]:
    """The estimated gain of each segment that is worth emptying. Those that need the least room come first.

    At most `missing` bytes can be gained. They are attributed first to segments in which btrfs is known to keep punched
    bytes, and the rest to those in which that is only suspected.
    """
    gains = dict.fromkeys(usage, 0)
    known = {at: segment.punched - segment.freed for at, segment in usage.items()}
    suspected = {at: _suspected_bytes(segment, is_alone, is_requested) for at, segment in usage.items()}
    for claims in (known, suspected):
        claimed = sum(claims.values())
        granted = min(missing, claimed)
        missing -= granted
        for at, size in claims.items():
            gains[at] += size * granted // max(1, claimed)
    worthwhile = (at for at, gain in gains.items() if gain > MIN_GAIN * (gain + usage[at].live))
    return {at: gains[at] for at in sorted(worthwhile, key=lambda at: usage[at].live)}


class Compaction(Worker):
    """`unreferenced` gets the key of each moved record without references: garbage collection skips one that is moving.
    `scrub` is called if a segment has live records that cannot be read. `other_bytes` is what the peer's other files take
    on the file system of the segments, and `is_alone` whether that holds nothing else."""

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
        other_bytes: Callable[[], int],
        is_alone: Callable[[], bool],
    ) -> None:
        super().__init__(env)
        self._files, self._disk, self._store, self._pool = files, disk, store, pool
        self._throttle, self._unreferenced, self._scrub = throttle, unreferenced, scrub
        self._other_bytes, self._is_alone = other_bytes, is_alone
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
            self._disk.read_records(records, 1, lease.share().until(lambda _, page: read.set_result(page)))
            found = await read
            if isinstance(found, AtollError) or not found:
                usage = self._files.usage().get(segment)  # an empty one is removed
                if usage and usage.live:  # the scan skips damaged records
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
        if not (before := self._files.usage()):
            return False
        used = self._files.used_bytes() - self._other_bytes()
        usage = self._files.usage()
        # Records that came or went during the measurement must not count as missing space.
        missing = min(missing_bytes(before, used), missing_bytes(usage, used))
        gains = wasteful(usage, missing, is_alone=self._is_alone(), is_requested=self._requested)
        waiting = [segment for segment in gains if segment not in self._scanned]
        self._waiting = len(waiting)
        self._bytes_after = self.bytes + sum(usage[segment].live for segment in waiting)
        if not waiting:
            self.report, self._requested = None, False
            return False
        live_bytes = usage[waiting[0]].live
        is_shared = self._files.is_shared(waiting[0])
        lacks_room = not self._files.has_room_for(live_bytes)
        room = "room" if live_bytes < self._files.stats["free_bytes"] else "full"
        self.report = {
            "punched": sum(gains[segment] for segment in waiting),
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
