"""Goal: results of a real peer's disk threads reach the event loop, whatever one of the callers does."""

import asyncio
from pathlib import Path

import pytest
from blake3 import blake3

from atoll.errors import AtollError
from peer.base.buffers import Buffer
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent
from peer.storage.segments import Limits


def test_an_append_callback_that_raises_does_not_stop_the_others(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: if the callback of one append raises, that is logged, and the others of the same sync still get their
    results."""

    async def story() -> None:
        files = ChunkFiles(tmp_path, options=ChunkOptions(limits=Limits(floor=0)), may_sum=lambda: True)
        files.open([], lambda *_: None)
        disk = DiskThreads(files, asyncio.get_running_loop(), after_loop_read=lambda: None)
        heard: list[Extent | AtollError] = []
        all_heard = asyncio.Event()

        def raises(result: Extent | AtollError) -> None:
            raise RuntimeError("this caller is broken")

        def notes(result: Extent | AtollError) -> None:
            heard.append(result)
            if len(heard) == 3:
                all_heard.set()

        for number, done in enumerate((notes, raises, notes, notes)):
            buffer, data = Buffer(), bytes([number]) * 100
            buffer.payload(100)[:] = data
            disk.append(buffer, 100, blake3(data).digest(), done)
        async with asyncio.timeout(20):
            await all_heard.wait()
        assert all(isinstance(result, Extent) for result in heard)
        await asyncio.to_thread(disk.close)
        await asyncio.to_thread(files.close)

    asyncio.run(story())
    assert "completion failed" in caplog.text


def test_a_result_for_a_cancelled_future_is_dropped() -> None:
    """Goal: a result that comes after the waiting task was cancelled is dropped; a second result is still a fault."""

    async def story() -> None:
        env = LoopEnv(asyncio.get_running_loop())
        given_up, awaited = env.future(), env.future()
        given_up.cancel()
        given_up.set_result(1)
        awaited.set_result(2)
        assert given_up.cancelled() and await awaited == 2
        with pytest.raises(asyncio.InvalidStateError):
            awaited.set_result(3)

    asyncio.run(story())


def test_a_fault_in_a_cached_read_reaches_the_caller_as_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a read on the loop that raises unexpectedly still calls `done`, which gives the buffer back."""

    async def story() -> None:
        files = ChunkFiles(tmp_path, may_sum=lambda: True)
        monkeypatch.setattr(files, "read_cached", lambda *_: 1 // 0)
        heard: list[int | AtollError] = []
        DiskThreads(files, asyncio.get_running_loop(), after_loop_read=lambda: None).read(
            Extent(1, 0, 100), bytes(32), Buffer(), heard.append
        )
        assert "ZeroDivisionError" in str(heard[0])

    asyncio.run(story())
