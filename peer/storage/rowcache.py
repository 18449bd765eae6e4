"""Notices when rows are not in the kernel's cache, and then has threads wait for the disk in place of the event loop.

SQLite cannot be asked whether a read would wait. So each read is timed. If it took long, and the kernel says that its
thread has read from a disk, the rows count as **cold**. Callers on the loop then let a thread make the same read first
(`fetch`), and read again themselves. The thread's result is dropped, so a read and the decision on it stay in one turn of
the loop. Only the read that finds the rows cold waits on the loop.

The rows also count as cold while their disk may be asleep: the read that found them cold would wait for its spin-up.

ZFS also counts what its cache answers as read from a disk. There only the time tells, without the time spent computing.

A walk over all rows, as after a crash, meets the pages in no order: a hard disk needs minutes for what it reads in seconds
from end to end. So once misses have cost as much as that would, the file is **read through**, if the memory can hold it.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from time import monotonic, process_time, thread_time

from atoll.errors import AtollError, Unavailable
from peer.base.lanes import Cold, Lane
from peer.base.memory import memory_bytes
from peer.storage.monitor import bytes_read, counts_cached_reads
from peer.storage.sqlite_connections import PAGE_BYTES

WAITED_S = 0.002
"""A read that takes less is cheaper on the loop than in a thread, even if it misses the cache of an SSD."""
WARM_AFTER, WARM_AFTER_S = 200, 2.0
"""The rows count as warm again after so many fetches in a row, and so much time, without a miss."""
BUSY_FETCHES, BUSY_S = 1_000, 10.0
"""Threads double the CPU time of cached reads. So if clients cause this many fetches in this time, an idle disk is woken."""
THREADS = {Lane.KEY: 64, Lane.LISTING: 8, Lane.BACKGROUND: 2}
"""A fetch that needs no disk waits only while all threads of its lane wait for the disk. The disk's time is shared among the
threads that wait, so background work has few."""
WAITING_MOST = 1024  # in each lane; a hard disk needs longer for them than any caller waits
PIECE_BYTES = 1 << 20
"""A hard disk reads a piece of a file in about the time of one more seek."""
MISSES_LEAST = 1_000
"""Fewer are no walk."""
MEMORY_PART = 4
"""The file may take a quarter of the available memory."""


def available_memory() -> int:
    """Bytes that the kernel could use for its cache; 0 if it does not tell."""
    with suppress(OSError, IndexError, ValueError):
        available = int(Path("/proc/meminfo").read_text().split("MemAvailable:")[1].split()[0]) << 10
        return min(available, memory_bytes())
    return 0


class PageCache:
    """The `RowCache` of a real peer. Call its methods on the event loop."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        file: int | None,
        may_sleep: Callable[[], bool],
        wake_disk: Callable[[], object],
    ) -> None:
        """`file`: a descriptor of the database that stays open until after `close`."""
        self._cold = False
        self._may_sleep = may_sleep
        self.wake_disk = wake_disk
        self._busy_fetches, self._busy_since_s = 0, monotonic()
        self.impatient = False
        """Whether `impatiently` runs. The reader then calls `check` between the parts of a read."""
        self.counts = {"fetches": 0, "missed": 0, "missed_on_loop": 0, "read_through": 0}
        self._loop = loop
        self._threads = {
            lane: ThreadPoolExecutor(most, thread_name_prefix="rows-fetch") for lane, most in THREADS.items()
        }
        self._waiting = dict.fromkeys(Lane, 0)
        self._bytes = bytes_read()
        self._checked_s = self._missed_s = 0.0
        self._hits = 0
        self._file = file
        self.clock = monotonic
        """Times the reads on the loop."""
        self._fetch_clock = self.clock
        if file is not None and counts_cached_reads(file):
            self.clock = lambda: monotonic() - thread_time()
            # A thread also waits for the interpreter, while others compute.
            self._fetch_clock = lambda: monotonic() - process_time()
        self._missed_pages = 0  # by fetches, since the file was last read through
        self._reading_through = threading.Lock()

    @property
    def cold(self) -> bool:
        return self._cold or self._may_sleep()

    def discount(self) -> None:
        """Report that the loop has read another file. A read that does not wait also counts for its thread if it misses."""
        self._bytes = bytes_read()

    def took_long(self) -> bool:
        """Report that reading on the loop has taken WAITED_S. Return whether the disk was the reason."""
        before, self._bytes = self._bytes, bytes_read()
        if self._bytes == before:
            return False
        self.counts["missed_on_loop"] += 1
        self._missed()
        return True

    def impatiently[T](self, read: Callable[[], T]) -> T:
        outer, self.impatient = self.impatient, True
        self._checked_s, self._bytes = self.clock(), bytes_read()
        try:
            return read()
        finally:
            self.impatient = outer

    def check(self) -> None:
        """Raise Cold if the read of `impatiently` has waited for the disk."""
        now = self.clock()
        if now - self._checked_s >= WAITED_S:
            self._checked_s = now
            if self.took_long():
                raise Cold

    def fetch(
        self, read: Callable[[], object], lane: Lane, done: Callable[[AtollError | None], None]
    ) -> None:
        if self._waiting[lane] >= WAITING_MOST:
            return done(Unavailable("too many reads wait for this peer's disk; try again later"))
        try:
            self._threads[lane].submit(self._read, read, lane, done)
        except RuntimeError as error:  # closed, or out of threads
            return done(Unavailable(f"this peer cannot read its metadata now: {error}; try another peer"))
        self._waiting[lane] += 1
        return None

    def _read(self, read: Callable[[], object], lane: Lane, done: Callable[[None], None]) -> None:
        begun_s, before = self._fetch_clock(), bytes_read()
        with suppress(Exception):  # the read on the loop meets it again
            read()
        pages = (bytes_read() - before) // PAGE_BYTES if self._fetch_clock() - begun_s >= WAITED_S else 0
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._fetched, lane, pages > 0, done)
        self._missed_pages += pages
        if (
            lane is Lane.BACKGROUND
            and self._missed_pages >= MISSES_LEAST
            and self._reading_through.acquire(blocking=False)
        ):
            with suppress(OSError):  # whoever needs the rows meets it again
                self._read_through()
            self._reading_through.release()

    def _read_through(self) -> None:
        """Bring the whole file into the kernel's cache, if that is worth it. Clients' reads pass between its pieces."""
        size = 0 if self._file is None else os.fstat(self._file).st_size
        if size // PIECE_BYTES > self._missed_pages:
            return
        if 0 < size <= available_memory() // MEMORY_PART:
            piece = bytearray(PIECE_BYTES)
            for offset in range(0, size, PIECE_BYTES):
                if (file := self._file) is not None:
                    os.preadv(file, [piece], offset)
            self.counts["read_through"] += 1
        self._missed_pages = 0  # also if it does not fit: asking for the memory costs more than a fetch

    def _fetched(self, lane: Lane, missed: bool, done: Callable[[None], None]) -> None:
        self._waiting[lane] -= 1
        self.counts["fetches"] += 1
        self._hits += 1
        if missed:
            self.counts["missed"] += 1
            self._missed()
        elif self._hits >= WARM_AFTER and monotonic() - self._missed_s >= WARM_AFTER_S:
            self._cold = False
        if lane is not Lane.BACKGROUND and self._may_sleep():
            self._wake_if_busy()
        done(None)

    def _wake_if_busy(self) -> None:
        if monotonic() - self._busy_since_s > BUSY_S:
            self._busy_fetches, self._busy_since_s = 0, monotonic()
        self._busy_fetches += 1
        if self._busy_fetches == BUSY_FETCHES:
            self.wake_disk()

    def _missed(self) -> None:
        self._cold, self._hits, self._missed_s = True, 0, monotonic()

    def close(self) -> None:
        """Wait for the running fetches. Those that have not begun never end."""
        self._file = None
        for threads in self._threads.values():
            threads.shutdown(cancel_futures=True)
