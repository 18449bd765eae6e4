"""One peer's chunk store and bulk service on a real disk, without a network."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from peer.base.buffers import BufferPool
from peer.replication.chunks.store import ChunkStore
from peer.replication.hints import Hints
from peer.runtime.bulkservice import BulkService
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import payload_name
from peer.storage.segments import Limits
from peer.storage.sqlite import SqliteRows
from tests.support.replication.world import member, ring_of

TAG = 1
ROOMY = Limits(floor=0)


class Owner:
    """A peer with a real chunk store, whose epoch the test sets."""

    def __init__(self, directory: Path, limits: Limits) -> None:
        loop = asyncio.get_running_loop()
        epoch = ring_of(member(1), member(2))
        epochs = SimpleNamespace(current=epoch, catch_up=self._catch_up)
        identity = SimpleNamespace(confirmed=True)
        self.replica: Any = SimpleNamespace(epochs=epochs, epoch=epoch, tag=TAG, identity=identity)
        self.learns = True
        self.env = LoopEnv(loop)
        self.rows = SqliteRows(directory / "atoll.db", loop)
        self.files = ChunkFiles(
            directory / "segments", options=ChunkOptions(limits=limits), may_sum=lambda: True
        )
        self.files.open([], lambda *_: None)
        self.disk = DiskThreads(self.files, loop, after_loop_read=lambda: None)
        self.pool = BufferPool(2, chunk_bytes=1 << 20)
        hints = Hints(self.env, self.rows, 1 << 30, at_end=lambda key, callback: None)
        self.store = ChunkStore(self.env, self.rows, self.disk, self.replica, self.pool, hints)
        self.service = BulkService(loop, self.replica, self.store, self.files, self.pool)
        self.abandoned = 0
        abandon = self.disk.abandon

        def counted(extent: Any) -> None:
            self.abandoned += 1
            abandon(extent)

        self.disk.abandon = counted  # type: ignore[method-assign]

    async def _catch_up(self, tag: int, sender: str) -> None:
        """Learn the sender's epoch, unless the test has turned that off."""
        if self.learns:
            self.replica.tag = tag

    async def receive(self, data: bytes, tag: int = TAG, name: bytes = b"") -> tuple[Any, ...]:
        """Receive a chunk as from `BulkServer`. Return the answer."""
        header = ["put", tag, name or payload_name(memoryview(data)), b"a" * 20, b"\0" * 20]
        return await self.transfer(header, data)

    async def transfer(self, header: list[Any], data: bytes) -> tuple[Any, ...]:
        with await self.pool.take(5) as lease:
            lease.fill(data)
            return (await asyncio.to_thread(self.service.handle, member(2).id, header, lease))[0]

    def holds(self, data: bytes) -> bool:
        return self.store.find(payload_name(memoryview(data))) is not None


@asynccontextmanager
async def owner_in(directory: Path, limits: Limits = ROOMY) -> AsyncIterator[Owner]:
    owner = Owner(directory, limits)
    try:
        yield owner
    finally:
        await owner.env.close()
        await asyncio.to_thread(owner.disk.close)
        await asyncio.to_thread(owner.files.close)
        owner.rows.close()
