"""The real clock, random source and tasks (`LoopEnv`), and the threads that work on chunk files (`DiskThreads`)."""

import asyncio
import contextlib
import random
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import Any

from atoll.errors import AtollError, Unavailable
from peer.base.buffers import Buffer
from peer.base.failures import caught, in_short
from peer.base.jobs.awake import AwakeClock
from peer.base.jobs.clocks import Clocks
from peer.base.jobs.loops import supervised
from peer.base.tasks import cancel_all
from peer.base.ticks import until_tick_s
from peer.replication.env import Awaited
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent, payload_name

SMALL_BYTES = 256 * 1024
"""Up to this size, a hash (0.17 ms a MiB) or a read from the page cache takes less time on the event loop than in a
thread. Appends up to this size are written together, by one thread."""
COPIED_BYTES = 640 * 1024
"""The same for a read that only copies, while large reads find their bytes in the page cache."""
GROUP_MOST = 64
"""The most small appends that share one sync."""


_Append = tuple[Buffer, int, bytes, Callable[[Extent | AtollError], None]]


class LoopEnv:
    """`replication.env.Env` on a running event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """Take the monotonic clock, timers and futures from `loop`, and randomness from the operating system."""
        self._loop = loop
        self._tasks: set[asyncio.Task[Any]] = set()
        self.rng = random.SystemRandom()
        self.now = loop.time
        self.call_later = loop.call_later
        self.future = partial(Awaited, loop=loop)
        self.clocks = Clocks(self.own_us, self.now)
        self.awake = AwakeClock(self.now, self.call_later)
        self.wall_us = self.clocks.time_us

    def own_us(self) -> int:
        return time.time_ns() // 1000

    def spawn(self, coro: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        """Run `coro` in a new task, which `close` cancels if it still runs."""
        task = self._loop.create_task(coro, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def spawn_loop(self, run: Callable[[], Coroutine[Any, Any, Any]], name: str) -> asyncio.Task[Any]:
        return self.spawn(supervised(run, name), name)

    async def sleep(self, delay_s: float) -> None:
        """Wait for `delay_s` seconds without blocking the loop."""
        await asyncio.sleep(delay_s)

    def until_tick_s(self, pause_s: float) -> float:
        return until_tick_s(self.now(), pause_s)

    def failed(self, what: str, error: Exception) -> AtollError:
        """Log an unexpected exception caught during `what`. Returns Unavailable (InternalError) to answer with."""
        caught(f"{what} failed", error)
        return Unavailable(
            f"the peer had an internal error ({in_short(error)}); its log has the details",
            code="InternalError",
        )

    async def close(self) -> None:
        """Cancel the tasks of `spawn` that still run, and wait for them."""
        await cancel_all(*self._tasks)


class DiskThreads:
    """Chunk files for callers on the event loop. Each operation runs in one of a few threads, and its `done` on the
    loop. Small hashes and small cached reads run on the loop, and call `done` before they return.

    Appends have threads of their own, and so have reads that wait for the disk. On a slow disk all of these may be
    waiting; hashes, and reads from the page cache, do not queue behind them.
    """

    def __init__(
        self,
        files: ChunkFiles,
        loop: asyncio.AbstractEventLoop,
        threads: int = 8,
        *,
        after_loop_read: Callable[[], None],
    ) -> None:
        """Make four pools of up to `threads` threads. The methods that are taken over from `files`,
        such as `named`, run in the caller's thread."""
        self._files = files
        self._loop = loop
        self._threads = ThreadPoolExecutor(threads, thread_name_prefix="disk")
        self._reading = ThreadPoolExecutor(threads, thread_name_prefix="read")
        self._appending = ThreadPoolExecutor(threads, thread_name_prefix="append")
        self._syncing = ThreadPoolExecutor(threads, thread_name_prefix="sync")
        self._small: deque[_Append] = deque()
        self._small_running = False
        self.is_cold = False
        """Whether the last large read missed the page cache."""
        self.after_loop_read = after_loop_read
        """Called after a read on the loop, which the cache of the rows must not take for its own."""
        self.named = files.named
        self.abandon = files.abandon
        self.unnamed = files.unnamed
        self.segments = files.segments
        self.adopt, self.adopted = files.adopt, files.adopted

    async def work[T](self, size: int, work: Callable[[], T]) -> T:
        """Return the result of `work`, a computation on `size` bytes (`replication.env.Work`). It runs on the loop
        up to SMALL_BYTES, otherwise in a thread. If cancelled, still wait for the thread."""
        if size <= SMALL_BYTES:
            return work()
        running = self._loop.run_in_executor(self._threads, work)
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            while not running.done():  # the thread still uses a buffer, under the caller's lease (BUF-1)
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait([running])
            raise

    def name_of(self, buffer: Buffer, length: int, done: Callable[[bytes], None]) -> None:
        """Pass the BLAKE3 hash of the payload, which is the chunk's name, to `done`. Up to SMALL_BYTES, `done` is
        called before this returns."""
        if length <= SMALL_BYTES:
            done(payload_name(buffer.payload(length)))
        else:
            self._run(partial(payload_name, buffer.payload(length)), done)

    def append(
        self, buffer: Buffer, length: int, name: bytes, done: Callable[[Extent | AtollError], None], *,
        leeway: float = 0, sync: bool = True,
    ) -> None:  # fmt: skip
        """Write the payload to a segment. `done` gets its extent once it is synced, or else Full, ReadOnly or
        Unavailable. The caller must pass the extent to `named` or `abandon`. A failed sync ends the process.
        Without `sync`, `done` is called after the write."""
        if length > SMALL_BYTES or leeway or not sync:
            append = partial(self._files.append, buffer, length, name, leeway=leeway, sync=sync)
            self._run(append, done, self._appending)
            return
        self._files.rhythm.arrived()
        self._small.append((buffer, length, name, done))
        if not self._small_running:
            self._small_running = True
            self._appending.submit(self._append_small)

    def sync(self, extents: Sequence[Extent], done: Callable[[AtollError | None], None]) -> None:
        """Sync written extents, without queueing behind appends. After `close`, `done` gets Unavailable."""
        try:
            self._run(partial(self._files.sync, extents), done, self._syncing)
        except RuntimeError:
            self._loop.call_soon(done, Unavailable("this peer is shutting down"))

    def _append_small(self) -> None:
        """Write the queued small appends in groups, with one sync for each group and segment, until the queue is empty.
        Runs in one thread at a time."""
        while self._small:
            with self._files.rhythm.turn("sync"):
                group = [self._small.popleft() for _ in range(min(len(self._small), GROUP_MOST))]
                outcome = _outcome(partial(self._files.append_many, [item[:3] for item in group]))
            results: list[Extent | AtollError] = (
                [outcome] * len(group) if isinstance(outcome, AtollError) else outcome
            )
            self._loop.call_soon_threadsafe(self._small_done, group, results)
        self._loop.call_soon_threadsafe(self._small_done, [], [])

    def _small_done(self, group: list[_Append], results: list[Extent | AtollError]) -> None:
        """Call `done` of each append in the group, on the loop. An empty group means that the thread has ended; start
        another if appends have arrived since."""
        for (_, _, _, done), result in zip(group, results, strict=True):
            try:
                done(result)
            except Exception as error:  # noqa: BLE001 - the others must still be called
                caught("a disk operation's completion failed", error)
        if not group:
            self._small_running = bool(self._small)
            if self._small:
                self._appending.submit(self._append_small)

    def read(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """Read the record at `extent` into `buffer`, and verify it against `name`. `done` gets the payload's length, or
        NotFound, Corrupt or Unavailable. Up to SMALL_BYTES, `done` may be called before this returns."""
        files, record = self._files, (extent, name, buffer)
        self._read(extent.length, partial(files.read_cached, *record), partial(files.read, *record), done)

    def peek(self, extent: Extent, name: bytes, buffer: Buffer, wanted: range | None) -> bool:
        """Return whether `read` or `read_range` could be done on the loop, from the page cache. For up to SMALL_BYTES."""
        if self._files.may_sleep():
            return False
        if wanted is None:
            return self._on_loop(partial(self._files.peek, extent, name, buffer)) is True
        return (
            self._on_loop(partial(self._files.read_blocks, extent, name, buffer, wanted, cached=True)) is True
        )

    def read_range(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None], wanted: range
    ) -> None:  # fmt: skip
        """As `read`, by `ChunkFiles.read_range`."""
        if not extent.summed:
            return self.read(extent, name, buffer, done)

        def cached() -> int | None:
            return (
                extent.length if self._files.read_blocks(extent, name, buffer, wanted, cached=True) else None
            )

        return self._read(
            len(wanted), cached, partial(self._files.read_range, extent, name, buffer, wanted), done
        )

    def read_unverified(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """As `read`, by `ChunkFiles.read_unverified`."""
        cached = partial(self._files.read_cached, extent, name, buffer, verify=False)
        waiting = partial(self._files.read_unverified, extent, name, buffer)
        self._read(extent.length, cached, waiting, done, SMALL_BYTES if self.is_cold else COPIED_BYTES)

    def _read(
        self, size: int, cached: Callable[[], int | None], waiting: Callable[[], int],
        done: Callable[[int | AtollError], None], loop_bytes: int = SMALL_BYTES,
    ) -> None:  # fmt: skip
        """Read from the page cache, up to `loop_bytes` on the loop. If that gives None, wait for the disk in a thread."""

        def tried(result: int | AtollError | None) -> None:
            if size > SMALL_BYTES:
                self.is_cold = result is None
            self._run(waiting, done, self._reading) if result is None else done(result)

        if self._files.may_sleep():  # even a cached read may need the disk, to open the segment
            self._run(waiting, done, self._reading)
        elif size <= loop_bytes:
            tried(self._on_loop(cached))
        else:
            self._run(cached, tried)

    def _on_loop[T](self, cached: Callable[[], T]) -> T | AtollError:
        result = _outcome(cached)
        self.after_loop_read()
        return result

    def verify(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """Read the record at `extent` into `buffer` and verify it against `name`, always in a thread, and bypassing the
        page cache where the file system supports O_DIRECT. `done` gets the payload's length, or NotFound, Corrupt or
        Unavailable."""
        self._run(lambda: self._files.read(extent, name, buffer, direct=True), done, self._reading)

    def scan(self, segment: int, buffer: Buffer) -> Iterator[tuple[bytes, Extent]]:
        """As `ChunkFiles.scan`, but a segment is not read if rows name all its data."""
        if self._files.may_have_strays(segment):
            yield from self._files.scan(segment, buffer)

    def read_records(
        self, records: Iterator[tuple[bytes, Extent]], most: int,
        done: Callable[[list[tuple[bytes, Extent]] | AtollError], None],
    ) -> None:  # fmt: skip
        """Pass the next `most` records of a scan to `done`. Fewer mean that the scan has ended. If the segment cannot
        be read, `done` gets Unavailable."""

        def work() -> list[tuple[bytes, Extent]]:
            """Read up to `most` records from the scan. Raises Unavailable for an OSError."""
            try:
                return list(islice(records, most))
            except OSError as error:
                raise Unavailable(f"cannot read a segment: {error}") from error

        self._run(work, done, self._reading)

    def waste(self, done: Callable[[dict[int, int] | AtollError], None]) -> None:
        """Pass the result of `ChunkFiles.waste` to `done`, or an AtollError if that fails. The result maps ids of
        adopted segments of earlier starts to an estimate of the bytes that no row names."""
        self._run(self._files.waste, done, self._reading)

    def reclaim(
        self, segment: int, buffer: Buffer, named: Callable[[bytes, Extent], bool],
        done: Callable[[int | AtollError], None],
    ) -> None:  # fmt: skip
        """Read a segment of an earlier start and queue each record that no row names to be punched, as far as SEG-10
        allows. `done` gets the number of queued records, or Unavailable if the segment cannot be read.
        `named(name, extent)` says whether a row names a record; it is called in a thread."""
        files = self._files

        def work() -> int:
            """Scan the segment, report each record without a row as a stray, and return how many were queued."""
            try:
                found = [extent for name, extent in self.scan(segment, buffer) if not named(name, extent)]
            except OSError as error:
                raise Unavailable(f"cannot read segment {segment}: {error}") from error
            return sum(files.stray(extent) for extent in found)

        self._run(work, done, self._reading)

    def _run(
        self, work: Callable[[], Any], done: Callable[[Any], None], threads: ThreadPoolExecutor | None = None
    ) -> None:
        """Run `work` in a thread, and pass its result, or an AtollError, to `done` on the loop. `threads` is the pool;
        by default the one that does not wait for the disk."""
        (threads or self._threads).submit(lambda: self._loop.call_soon_threadsafe(done, _outcome(work)))

    def close(self) -> None:
        """Block until all running and queued operations have ended, and end the threads."""
        for threads in (self._threads, self._reading, self._appending, self._syncing):
            threads.shutdown(wait=True)


def _outcome[T](work: Callable[[], T]) -> T | AtollError:
    """The result of a disk operation, or its error. An unexpected exception is logged and becomes an AtollError, as the
    caller waits for an answer whatever happens."""
    try:
        return work()
    except AtollError as error:
        return error
    except Exception as error:  # noqa: BLE001 - it is reported there
        caught("a disk operation failed", error)
        return AtollError(f"a disk operation failed: {error!r}")
