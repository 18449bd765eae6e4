"""Page-aligned buffers for chunks, from pools with a bound.

A chunk stays in one `Buffer` on its way from the socket to the segment file, and back: it is not copied in between. Each
purpose has a pool of its own. The pool for chunks that other peers send never waits until a chunk has been sent, so peers
that all send chunks to each other cannot deadlock.

BUF-1  A buffer is lent as a `Lease`, which has one holder: a `with` block, or the callback or task that it was handed on
    to. The buffer returns to its pool when its last lease ends. A thread works on a buffer only under such a lease.
BUF-2  A lease that is dropped without being released is a fault. The pool reports it, and replaces the buffer, as a view
    of it may still be in use.
"""

import asyncio
import ctypes
import mmap
import sys
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import Unavailable
from peer.base.failures import caught

HEADER_BYTES = 64
"""Size of a record's header, which precedes the payload. `peer.storage.records` defines its fields."""

PAGE_BYTES = 4096
"""Records start and end at multiples of this, because O_DIRECT requires it of memory address, offset and length."""

TAGS_BYTES = 1024
"""The tags of an encrypted chunk may make it this much longer than the chunk size. Its record still fits into a `Buffer`."""

_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None) if sys.platform == "linux" else None
_NO_BYTES = memoryview(b"")


def release_heap() -> None:
    """Return free memory to the system that the C library keeps after a burst of requests (35 MiB after 100 streams).

    Takes 1 to 4 ms, during which other threads wait to allocate. Does nothing without glibc.
    """
    if _malloc_trim is not None:
        _malloc_trim(ctypes.c_size_t(0))


class Buffer:
    """Anonymous memory that begins on a page boundary, `chunk_bytes` + 4 KiB long.

    A record is laid out in place: header (64 bytes), payload, zeros to the next page. The slack behind a
    full payload also holds the 16-byte seal of a chunk that has arrived and is still encrypted. Memory is taken from the
    system page by page, when first touched.
    """

    __slots__ = ("_map", "leases", "on_return", "record", "spoiled")

    def __init__(self, chunk_bytes: int = DEFAULT_CHUNK_BYTES) -> None:
        """Raises ValueError unless `chunk_bytes` is a positive multiple of PAGE_BYTES."""
        if chunk_bytes <= 0 or chunk_bytes % PAGE_BYTES:
            raise ValueError(f"chunk_bytes must be a positive multiple of {PAGE_BYTES}, not {chunk_bytes}")
        self._map = mmap.mmap(-1, chunk_bytes + PAGE_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        self.record = memoryview(self._map)
        self.leases = 0  # counted by the pool, under its lock
        self.on_return: Callable[[], object] | None = None  # called once, by whoever ends its last lease
        self.spoiled = False  # one of its leases was dropped (BUF-2)

    @property
    def capacity(self) -> int:
        """The chunk size. A payload may have up to TAGS_BYTES more."""
        return len(self.record) - PAGE_BYTES

    def payload(self, n: int | None = None) -> memoryview:
        """A writable view of the `n` bytes after the header; without `n`, up to the buffer's end, beyond `capacity`."""
        return self.record[HEADER_BYTES:] if n is None else self.record[HEADER_BYTES : HEADER_BYTES + n]

    def swap(self, other: Buffer) -> None:
        """Exchange memory with a buffer of the same size. Existing views stay with the memory, not with the buffer."""
        assert len(self.record) == len(other.record), "buffers of different sizes"
        self._map, other._map = other._map, self._map
        self.record, other.record = other.record, self.record

    def forget(self) -> None:
        """Return the memory to the system; the mapping stays and reads as zeros."""
        self._map.madvise(mmap.MADV_DONTNEED)


class Lease:
    """One holder's right to use a buffer (BUF-1). Any use after it was released or handed on raises BufferError.

    Leaving a `with` block releases the lease, unless it has ended within the block. So a caller keeps its `with` around
    a function that takes the lease over: whichever of the two fails, the buffer comes back.
    """

    __slots__ = ("_data", "_loan")

    def __init__(self, data: memoryview, loan: tuple[BufferPool, Buffer] | None = None) -> None:
        """Without `loan`, the lease is on bytes that belong to no pool, and has no `buffer`."""
        self._data: memoryview | None = data
        self._loan = loan

    @property
    def held(self) -> bool:
        """False once it was released or handed on."""
        return self._data is not None

    @property
    def data(self) -> memoryview:
        """The bytes that the holder has filled in; none at first. Keep no view beyond the end of the lease."""
        if self._data is None:
            raise BufferError("a lease was used after it was released or handed on")
        return self._data

    @property
    def length(self) -> int:
        return len(self.data)

    @property
    def buffer(self) -> Buffer:
        if self._loan is None:
            raise BufferError("this lease has ended, or never had a buffer")
        return self._loan[1]

    def fill(self, data: bytes) -> None:
        """Copy these bytes into the buffer, and make them `data`."""
        self.select(len(data))[:] = data

    def select(self, stop: int, start: int = 0) -> memoryview:
        """Make bytes [start, stop) of the buffer's payload `data`, and return them."""
        self._data = self.buffer.record[HEADER_BYTES + start : HEADER_BYTES + stop]
        return self._data

    def hand_on(self) -> Lease:
        """End this lease, and return one for the next holder."""
        lease = Lease(self.data, self._loan)
        self._data = self._loan = None
        return lease

    def share(self) -> Lease:
        """Return another lease on the same buffer, for a holder that reads it at the same time."""
        lease = Lease(self.data, self._loan)
        if self._loan is not None:
            self._loan[0]._share(self._loan[1])
        return lease

    def until[T](self, done: Callable[[Lease, T], object]) -> Callable[[T], None]:
        """Hand the lease on to the returned callback, for an operation that uses the buffer until it calls back. The
        callback calls `done(lease, result)`, in a `with` block of the lease."""
        lease = self.hand_on()

        def ended(result: T) -> None:
            with lease:
                done(lease, result)

        return ended

    def during[F: asyncio.Future[Any]](self, start: Callable[[Lease], F]) -> F:
        """Hand the lease on to the task that `start(lease)` returns. It ends with the task at the latest, even with one
        that is cancelled before it begins."""
        lease = self.hand_on()
        try:
            task = start(lease)
        except BaseException:
            lease.__exit__()
            raise
        task.add_done_callback(lease.__exit__)
        return task

    def release(self) -> None:
        """End the lease. Raises BufferError if it has ended."""
        if self._data is None:
            raise BufferError("a lease was released twice, or after it was handed on")
        self.__exit__()

    def __enter__(self) -> Self:
        if self._data is None:
            raise BufferError("a lease was used after it was released or handed on")
        return self

    def __exit__(self, *_: object) -> None:
        loan, self._loan, self._data = self._loan, None, None
        if loan is not None:
            loan[0]._release(loan[1])

    def __del__(self) -> None:
        if self._loan is not None:  # takes no lock: the collector may run while this thread holds one
            self._loan[0]._dropped.append(self._loan[1])


@dataclass(frozen=True, slots=True)
class BufferStats:
    """Figures of one pool. `waits` and `timeouts` count since the start; the others are current values."""

    name: str
    bound: int
    created: int
    lent: int
    waiting: int
    waits: int
    timeouts: int


class _Waiter:
    """A place in the queue for a buffer. A thread waits on `wake`, a coroutine on `future`."""

    __slots__ = ("buffer", "future", "loop", "wake")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop | None = None,
        future: asyncio.Future[Buffer] | None = None,
    ) -> None:
        """A coroutine gives its `loop` and `future`; a thread gives neither."""
        self.loop = loop
        self.future = future
        self.wake = threading.Event() if loop is None else None
        self.buffer: Buffer | None = None


class BufferPool:
    """At most `bound` buffers; callers wait in first-in first-out order. Every method may be called from any thread.

    Buffers are created when first needed and lent last-in first-out. So those beyond the working set stay unused, and
    `trim` can return their memory to the system.
    """

    def __init__(self, bound: int, *, name: str = "client", chunk_bytes: int = DEFAULT_CHUNK_BYTES) -> None:
        """`name` is the pool's purpose, for errors and figures. Raises ValueError if `bound` is below 1."""
        if bound < 1:
            raise ValueError("a pool needs at least one buffer")
        self.name = name
        self.bound = bound
        self.chunk_bytes = chunk_bytes
        self._lock = threading.Lock()
        self._free: list[Buffer] = []
        self._waiters: deque[_Waiter] = deque()
        self._made = 0
        self._dropped: deque[Buffer] = deque()  # one entry for each dropped lease (BUF-2)
        self._idle_low = 0  # fewest free buffers since the last trim: those at the bottom were not used
        self._waits = 0
        self._timeouts = 0

    def try_take(self) -> Lease | None:
        """Take a buffer if one is free and no caller waits for one; else return None."""
        with self._lock:
            buffer = None if self._waiters else self._pop()
        return None if buffer is None else Lease(_NO_BYTES, (self, buffer))

    async def take(self, deadline_s: float) -> Lease:
        """Take a buffer, waiting for `deadline_s` seconds at most. Raises Unavailable (SlowDown) if none came free."""
        with self._lock:
            buffer = None if self._waiters else self._pop()
            if buffer is not None:
                return Lease(_NO_BYTES, (self, buffer))
            loop = asyncio.get_running_loop()
            future: asyncio.Future[Buffer] = loop.create_future()
            waiter = _Waiter(loop, future)
            self._enqueue(waiter)
        timer = loop.call_later(max(0.0, deadline_s), self._expire, waiter, deadline_s)
        try:
            return Lease(_NO_BYTES, (self, await future))
        except asyncio.CancelledError:
            self._withdraw(waiter)
            # The loop may have delivered the buffer in the same iteration as the cancellation.
            if future.done() and not future.cancelled() and future.exception() is None:
                self._release(future.result())
            raise
        finally:
            timer.cancel()

    def take_blocking(self, timeout_s: float) -> Lease:
        """Take a buffer, blocking the calling thread for `timeout_s` seconds at most. The thread must not run an event
        loop. Raises Unavailable (SlowDown) if none came free."""
        with self._lock:
            buffer = None if self._waiters else self._pop()
            if buffer is not None:
                return Lease(_NO_BYTES, (self, buffer))
            waiter = _Waiter()
            self._enqueue(waiter)
        assert waiter.wake is not None
        if not waiter.wake.wait(max(0.0, timeout_s)):
            self._withdraw(waiter)
        if waiter.buffer is not None:
            return Lease(_NO_BYTES, (self, waiter.buffer))
        with self._lock:
            self._timeouts += 1
        raise self._no_buffer(timeout_s)

    def _share(self, buffer: Buffer) -> None:
        with self._lock:
            buffer.leases += 1

    def _release(self, buffer: Buffer) -> None:
        """End one lease. After the last one, the first waiter gets the buffer, if there is one."""
        with self._lock:
            if buffer.leases > 1:
                buffer.leases -= 1
                return
            on_return, buffer.on_return = buffer.on_return, None
            self._pass_on(buffer)
        if on_return is not None:
            on_return()

    def _pass_on(self, buffer: Buffer) -> None:
        """The caller holds the lock."""
        if buffer.spoiled:
            buffer = Buffer(self.chunk_bytes)
            buffer.leases = 1
        while self._waiters:
            waiter = self._waiters.popleft()
            if waiter.wake is not None:
                waiter.buffer = buffer
                waiter.wake.set()
                return
            assert waiter.loop is not None
            try:
                waiter.loop.call_soon_threadsafe(self._hand_over, waiter, buffer)
            except RuntimeError:  # the waiter's loop is closed
                continue
            return
        buffer.leases = 0
        self._free.append(buffer)

    def trim(self) -> int:
        """Release the memory of the buffers that have stayed free since the previous `trim`. Return their number, which
        includes those released earlier.

        The pool's owner calls this every few seconds. Otherwise the memory of a burst of uploads would stay in use for
        ever. First, the buffers of dropped leases are replaced (BUF-2).
        """
        while self._dropped:
            buffer = self._dropped.popleft()
            buffer.spoiled = True
            self._release(buffer)
            try:
                raise BufferError(f"a lease on a {self.name} buffer was never released")
            except BufferError as error:
                caught("a buffer was lost, and is replaced", error)
        with self._lock:
            idle = self._free[: self._idle_low]
            # The lock stays held, so that none of them is lent meanwhile; madvise takes microseconds.
            for buffer in idle:
                buffer.forget()
            self._idle_low = len(self._free)
            return len(idle)

    @property
    def dropped(self) -> int:
        """How many leases were dropped since the last `trim` (BUF-2)."""
        return len(self._dropped)

    @property
    def stats(self) -> BufferStats:
        """A snapshot of the pool's figures."""
        with self._lock:
            return BufferStats(
                name=self.name,
                bound=self.bound,
                created=self._made,
                lent=self._made - len(self._free),
                waiting=len(self._waiters),
                waits=self._waits,
                timeouts=self._timeouts,
            )

    def _pop(self) -> Buffer | None:
        """Take a free or new buffer; None if all are lent. The caller holds the lock."""
        if self._free:
            buffer = self._free.pop()
            self._idle_low = min(self._idle_low, len(self._free))
        elif self._made < self.bound:
            buffer = Buffer(self.chunk_bytes)
            self._made += 1
            self._idle_low = 0
        else:
            return None
        buffer.leases = 1
        return buffer

    def _enqueue(self, waiter: _Waiter) -> None:
        """Queue a waiter, and count the wait. The caller holds the lock."""
        self._waits += 1
        self._waiters.append(waiter)

    def _withdraw(self, waiter: _Waiter) -> None:
        """Remove the waiter from the queue. If it has received a buffer in the meantime, it keeps that."""
        with self._lock:
            try:
                self._waiters.remove(waiter)
            except ValueError:
                pass

    def _hand_over(self, waiter: _Waiter, buffer: Buffer) -> None:
        """Give the buffer to the waiter, on the waiter's loop; back to the pool if the waiter has given up."""
        assert waiter.future is not None
        if waiter.future.done():
            self._release(buffer)
        else:
            waiter.future.set_result(buffer)

    def _expire(self, waiter: _Waiter, deadline_s: float) -> None:
        """The timer of `take`: dequeue the waiter, fail it with Unavailable, and count a timeout. A waiter whose future
        is done already is only dequeued. `deadline_s` is how long it has waited, for the error."""
        self._withdraw(waiter)
        assert waiter.future is not None
        if not waiter.future.done():
            with self._lock:
                self._timeouts += 1
            waiter.future.set_exception(self._no_buffer(deadline_s))

    def _no_buffer(self, waited_s: float) -> Unavailable:
        """The error after a wait of this many seconds."""
        return Unavailable(
            f"all {self.bound} {self.name} buffers stayed in use for {waited_s:g} s; retry later",
            code="SlowDown",
        )
