"""While a disk may be asleep, the event loop does not read from it."""

import asyncio
import threading
from contextlib import closing
from pathlib import Path

import pytest

from peer.base.buffers import BufferPool
from peer.base.lanes import Lane
from peer.runtime.realenv import DiskThreads
from peer.storage import monitor, rowcache
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import payload_name
from peer.storage.segmentdir import SegmentDir
from peer.storage.sqlite import SqliteRows


def test_rows_are_cold_and_only_busy_clients_wake_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        loop, woken = asyncio.get_running_loop(), []
        with closing(SqliteRows(tmp_path / "atoll.db", loop)) as rows:
            rows.cache.wake_disk = lambda: woken.append(True)
            assert not rows.cache.cold
            monkeypatch.setattr(monitor, "IDLE_S", 0.0)
            assert rows.cache.cold
            for lane in [Lane.BACKGROUND] * 5 + [Lane.KEY] * 3:
                assert not woken
                rows.cache.fetch(tuple, lane, (fetched := loop.create_future()).set_result)
                await fetched
            assert woken

    monkeypatch.setattr(rowcache, "BUSY_FETCHES", 3)
    monkeypatch.setattr(rowcache, "BUSY_S", 3600)
    asyncio.run(main())


def test_segments_are_opened_only_in_threads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    readable, readers = SegmentDir.readable, set()

    def noting(*arguments):
        readers.add(threading.current_thread())
        return readable(*arguments)

    async def main() -> None:
        loop, name = asyncio.get_running_loop(), payload_name(memoryview(b"chunk"))
        with (
            closing(ChunkFiles(tmp_path, may_sum=lambda: True)) as files,
            BufferPool(1, name="test").take_blocking(0) as lease,
        ):
            files.open([], lambda *_: None)
            lease.fill(b"chunk")
            extent = files.append(lease.buffer, 5, name)
            files.named(extent)
            monkeypatch.setattr(monitor, "IDLE_S", 0.0)
            monkeypatch.setattr(SegmentDir, "readable", noting)
            with closing(DiskThreads(files, loop, after_loop_read=lambda: None)) as disk:
                assert not disk.peek(extent, name, lease.buffer, None)
                disk.read(extent, name, lease.buffer, (read := loop.create_future()).set_result)
                assert await read == 5

    asyncio.run(main())
    assert readers and threading.current_thread() not in readers
