"""Adoption: a peer that lost its database makes new rows for the chunks in its segments, so that they need not be copied.

Each record in a segment carries the name of its chunk or fragment. If its bytes match the hash in its header, it
gets a row, without references. The references come from the other owners: anti-entropy fetches them, and the garbage
collector asks for them before it deletes anything. No chunk is sent for that. Chunks that have no references then are
garbage.

ADOPT-1  Nothing in a segment is reclaimed before the segment is adopted (SEG-10). No chunk is fetched before all
    segments are adopted, as this peer may have it.
ADOPT-2  Before the first row is written, a durable mark says that an adoption is in progress. So a peer that restarts
    in the middle adopts the rest.
"""

from collections.abc import Callable
from functools import partial

from atoll.errors import AtollError
from peer.base.buffers import Lease
from peer.base.jobs.workers import Worker
from peer.replication import meta
from peer.replication.chunks.rows import BOTH
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Awaited, Env, RowStore, durable, warm_rows
from peer.replication.healing.storage import Records, Storage
from peer.storage.records import Extent

RECORDS_PER_STEP = 64
TAKE_S = 10.0  # how long to wait for a buffer
_KEY = b"adopting"


def is_adopting(rows: RowStore) -> bool:
    """Whether chunks have to be adopted: there are no rows of chunks or fragments, or an adoption was interrupted."""
    return all(rows.last(kind.chunks) is None for kind in BOTH) or meta.load(rows, _KEY) is not None


async def begin_adoption(env: Env, rows: RowStore) -> None:
    """Store that an adoption is in progress, so that a restart continues it (ADOPT-2)."""
    await durable(env, partial(rows.commit, [meta.write(_KEY, b"1")]))


class Adoption(Worker):
    """Adopts the chunks of one peer. `ended()` is called once, when every intact chunk in the segments has a row."""

    name = "adoption"
    every_s = 3600.0  # it pauses only once it has ended

    def __init__(self, env: Env, storage: Storage, store: ChunkStore, ended: Callable[[], None]) -> None:
        super().__init__(env)
        self._rows = storage.rows
        self._disk = storage.disk
        self._pool = storage.pool
        self._store = store
        self._ended: Callable[[], None] | None = ended
        self._segments: list[int] | None = None
        self._total = 0
        self._scan: tuple[Lease, Records] | None = None
        self.detail = {"adopted": 0, "known": 0}

    def queue(self) -> int:
        """How many segments are still to be adopted; 0 before the first step."""
        return len(self._segments or ())

    async def step(self) -> bool:
        """Adopt the next records. After the last segment, store that the adoption has ended, and call `ended`."""
        if self._segments is None:
            await begin_adoption(self.env, self._rows)
            self._segments = self._disk.segments()
            self._total = len(self._segments)
        self.set_progress(1 - len(self._segments) / self._total if self._segments else None)
        if not self._segments:
            if self._ended is not None:
                await durable(self.env, partial(self._rows.commit, [meta.remove(_KEY)]))
                ended, self._ended = self._ended, None
                ended()
            return False
        await self._adopt_next(self._segments[0])
        return True

    async def _adopt_next(self, segment: int) -> None:
        if self._scan is None:
            with await self._pool.take(TAKE_S) as taken:
                records = self._disk.scan(segment, taken.buffer)
                self._scan = taken.hand_on(), records
        (lease, records), read = self._scan, self.env.future()
        self._disk.read_records(
            records, RECORDS_PER_STEP, lease.share().until(lambda _, got: read.set_result(got))
        )
        page = await read
        try:
            if isinstance(page, AtollError):
                raise page
            await self._adopt(page)
        except AtollError:
            self._end_scan()  # the next step begins at the start of the segment
            raise
        self.did(len(page), sum(extent.record_bytes for _, extent in page))
        if len(page) < RECORDS_PER_STEP:
            self._end_scan()
            self._disk.adopted(segment)
            assert self._segments is not None
            self._segments.pop(0)

    async def _adopt(self, records: list[tuple[bytes, Extent]]) -> None:
        """Make rows for these records in one commit. An existing row is kept, unless it is damaged or marks them lost."""
        await warm_rows(
            self.env, self._rows, lambda: [self._store.of(name).find(name) for name, _ in records]
        )
        with self._rows.together():
            commits = [self._queue(name, extent) for name, extent in records]
        # Wait for all: a retry would count a row that is still being committed as known (ADOPT-1).
        for result in [await commit for commit in commits]:
            if isinstance(result, AtollError):
                raise result
            self.detail["adopted" if result else "known"] += 1

    def _queue(self, name: bytes, extent: Extent) -> Awaited:
        ended = self.env.future()

        def committed(result: bool | AtollError) -> None:
            if result is True:
                self._disk.adopt(extent)
            ended.set_result(result)

        try:
            self._store.of(name).damage.adopt(name, extent, committed)
        except AtollError as error:
            committed(error)
        return ended

    def _end_scan(self) -> None:
        if self._scan is not None:
            self._scan[0].release()
        self._scan = None
