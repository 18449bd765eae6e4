"""Buffers are page-aligned, pools are bounded and serve requests in order, and no buffer is lost when a waiting request
ends."""

import asyncio
import ctypes
import threading
from collections.abc import Callable

import pytest

from atoll.errors import Unavailable
from peer.base.buffers import HEADER_BYTES, PAGE_BYTES, Buffer, BufferPool, Lease
from peer.base.failures import FAILURES

KIB = 1024


def small_pool(bound: int) -> BufferPool:
    return BufferPool(bound, name="test", chunk_bytes=16 * KIB)


def wait_for_waiters(pool: BufferPool, count: int) -> None:
    """Wait until so many requests wait for a buffer of the pool."""
    tick = threading.Event()
    for _ in range(2000):
        if pool.stats.waiting == count:
            return
        tick.wait(0.005)
    raise AssertionError(f"never saw {count} waiting")


async def turns_until(condition: Callable[[], object]) -> None:
    """Run the event loop until the condition holds."""
    for _ in range(1000):
        if condition():
            return
        await asyncio.sleep(0)
    raise AssertionError("the condition never came true")


def test_a_buffer_is_page_aligned_with_room_for_header_chunk_and_seal() -> None:
    """A buffer begins at a page and has room for a record's header, a full chunk and the seal behind it."""
    buffer = Buffer(64 * KIB)
    assert ctypes.addressof(ctypes.c_char.from_buffer(buffer.record)) % PAGE_BYTES == 0
    assert buffer.capacity == 64 * KIB
    assert len(buffer.record) == 64 * KIB + PAGE_BYTES
    buffer.payload(5)[:] = b"bytes"
    assert bytes(buffer.record[HEADER_BYTES : HEADER_BYTES + 5]) == b"bytes"
    assert len(buffer.payload()) >= buffer.capacity + 16
    with pytest.raises(ValueError, match="multiple"):
        Buffer(5000)


def test_a_pool_stays_within_its_bound_and_reuses_returned_buffers() -> None:
    """A pool creates no more buffers than its bound, and lends a returned buffer again."""
    pool = small_pool(2)
    one, two = pool.try_take(), pool.try_take()
    assert one is not None and two is not None and one.buffer is not two.buffer
    assert pool.try_take() is None
    buffer = one.buffer
    one.release()
    assert pool.take_blocking(0).buffer is buffer
    stats = pool.stats
    assert (stats.created, stats.lent, stats.bound) == (2, 2, 2)


USES: list[Callable[[Lease], object]] = [
    Lease.release, Lease.hand_on, Lease.share, Lease.__enter__, lambda lease: lease.data, lambda lease: lease.buffer,
    lambda lease: lease.fill(b"x"), lambda lease: lease.until(print),
]  # fmt: skip


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("end", [Lease.release, lambda lease: lease.hand_on().release()])
def test_an_ended_lease_raises_although_its_buffer_is_lent_again(
    end: Callable[[Lease], None], use: Callable[[Lease], object]
) -> None:
    async def main() -> None:
        pool = small_pool(1)
        with await pool.take(1) as first:
            waiting = asyncio.create_task(pool.take(10))
            await turns_until(lambda: pool.stats.waiting)
            end(first)
            second = await waiting
            with pytest.raises(BufferError):
                use(first)
        assert second.held and pool.try_take() is None

    asyncio.run(main())


def test_a_buffer_returns_with_its_last_lease_even_if_a_callback_fails() -> None:
    pool = small_pool(1)
    with pool.take_blocking(0) as lease:
        done = lease.share().until(lambda its, divisor: its.length / divisor)
    assert pool.stats.lent == 1
    with pytest.raises(ZeroDivisionError):
        done(0)
    assert pool.stats.lent == 0
    with pytest.raises(BufferError):
        done(1)


def test_a_task_that_never_begins_releases_its_lease() -> None:
    async def main() -> None:
        pool = small_pool(1)
        task = (await pool.take(1)).during(lambda its: asyncio.create_task(asyncio.sleep(60, its)))
        assert pool.stats.lent == 1
        task.cancel()
        await turns_until(lambda: not pool.stats.lent)

    asyncio.run(main())


@pytest.mark.parametrize("shared", [False, True])
def test_a_dropped_lease_is_a_fault_and_the_next_in_the_queue_gets_other_memory(shared: bool) -> None:
    async def main() -> None:
        pool = small_pool(1)
        lease = await pool.take(1)
        lease.fill(b"mine!")
        view, other = lease.data, lease.share() if shared else None
        del lease
        waiting = asyncio.create_task(pool.take(60))
        await turns_until(lambda: pool.stats.waiting)
        pool.trim()
        assert [fault["error"] for fault in FAILURES.latest()] == ["BufferError"]
        if other is not None:
            assert pool.stats.waiting
            other.release()
        with await waiting as new:
            new.fill(b"other")
        assert view == b"mine!" and (pool.stats.lent, pool.stats.created, pool.dropped) == (0, 1, 0)

    asyncio.run(main())


def test_async_waiters_are_served_in_order() -> None:
    """Tasks get buffers in the order in which they asked."""

    async def main() -> None:
        pool = small_pool(1)
        lease = await pool.take(1)
        served: list[int] = []

        async def use(n: int) -> None:
            mine = await pool.take(10)
            served.append(n)
            assert pool.try_take() is None, "nobody overtakes"
            mine.release()

        tasks = [asyncio.create_task(use(n)) for n in range(5)]
        await turns_until(lambda: pool.stats.waiting == 5)
        lease.release()
        await asyncio.gather(*tasks)
        assert served == list(range(5))
        assert pool.stats.lent == 0

    asyncio.run(main())


def test_a_waiter_that_times_out_gets_a_retryable_error() -> None:
    """A request that waited too long raises a retryable error that names the pool, and no longer waits."""

    async def main(pool: BufferPool) -> None:
        with pytest.raises(Unavailable, match="1 test buffers"):
            await pool.take(0.01)

    pool = small_pool(1)
    lease = pool.take_blocking(0)
    asyncio.run(main(pool))
    with pytest.raises(Unavailable) as caught:
        pool.take_blocking(0.01)
    assert caught.value.retry and caught.value.code == "SlowDown"
    assert (pool.stats.waiting, pool.stats.timeouts, pool.stats.waits) == (0, 2, 2)
    lease.release()
    assert pool.stats.lent == 0


def test_cancelling_a_waiter_leaks_no_buffer() -> None:
    """If a task is cancelled before or while it gets its buffer, the buffer stays in the pool."""

    async def cancel_after(turns: int) -> None:
        pool = small_pool(1)
        lease = await pool.take(1)
        buffer = lease.buffer
        task = asyncio.create_task(pool.take(10))
        await turns_until(lambda: pool.stats.waiting)
        lease.release()
        for _ in range(turns):
            await asyncio.sleep(0)
        if task.done():
            task.result().release()
        else:
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
        await turns_until(lambda: not pool.stats.lent)
        assert pool.take_blocking(0).buffer is buffer

    for turns in range(4):
        asyncio.run(cancel_after(turns))


def test_threads_and_loop_share_a_pool() -> None:
    """Threads and tasks wait in one queue; a buffer given by a thread wakes a task, and the other way round."""

    async def main() -> None:
        pool = small_pool(1)
        first = await pool.take(1)
        passed: list[str] = []

        def thread() -> None:
            mine = pool.take_blocking(30)
            passed.append("thread")
            mine.release()

        worker = threading.Thread(target=thread)
        worker.start()
        wait_for_waiters(pool, 1)
        task = asyncio.create_task(pool.take(30))
        await turns_until(lambda: pool.stats.waiting == 2)
        buffer = first.buffer
        first.release()
        first = await task
        assert first.buffer is buffer
        worker.join()
        assert passed == ["thread"]
        first.release()

    asyncio.run(main())


def test_waiter_of_a_closed_loop_is_skipped() -> None:
    """A buffer is not lost to a waiting task whose event loop is closed."""
    pool = small_pool(1)
    lease = pool.take_blocking(0)
    buffer = lease.buffer
    loop = asyncio.new_event_loop()
    task = loop.create_task(pool.take(60))
    loop.run_until_complete(asyncio.sleep(0))
    assert pool.stats.waiting == 1
    loop.call_soon(loop.stop)
    loop.run_forever()
    loop.close()
    lease.release()
    assert pool.take_blocking(0).buffer is buffer
    task._log_destroy_pending = False  # type: ignore[attr-defined]  # it is abandoned on purpose


def test_trim_frees_only_buffers_unused_since_the_last_trim() -> None:
    """`trim` returns the memory of buffers that were not used since the last trim, and keeps the bytes of the others."""
    pool = small_pool(3)
    leases = [pool.take_blocking(0) for _ in range(3)]
    buffers = [lease.buffer for lease in leases]
    for lease in leases:
        lease.fill(b"full")
        lease.release()
    assert pool.trim() == 0, "all were in use since the start"
    hot = pool.take_blocking(0)
    assert pool.trim() == 2
    assert sorted(bytes(buffer.payload(4)) for buffer in buffers) == [b"\0\0\0\0", b"\0\0\0\0", b"full"]
    assert bytes(hot.select(4)) == b"full"
    hot.release()
