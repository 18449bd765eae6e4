"""Notices when rows are not in the kernel's cache, and then has threads wait for the disk in place of the event loop.

SQLite cannot be asked whether a read would wait. So each read is timed. If it took long, and the kernel says that its
thread has read from a disk, the rows count as **cold**. Callers on the loop then let a thread make the same read first
(`fetch`), and read again themselves. The thread's result is dropped, so a read and the decision on it stay in one turn of
the loop. Only the read that finds the rows cold waits on the loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from time import monotonic
from typing import TypeVar

from peer.base.lanes import Cold, Lane
from peer.errors import AtollError, Unavailable
from peer.storage.monitor import bytes_read

T = TypeVar("T")

WAITED_S = 0.002
"""A read that takes less is cheaper on the loop than in a thread, even if it misses the cache of an SSD."""
WARM_AFTER, WARM_AFTER_S = 200, 2.0
"""The rows count as warm again after so many fetches in a row, and so much time, without a miss."""
THREADS = {Lane.KEY: 64, Lane.LISTING: 8, Lane.BACKGROUND: 2}
"""A fetch that needs no disk waits only while all threads of its lane wait for the disk. The disk's time is shared among the
threads that wait, so background work has few."""
WAITING_MOST = 1024  # in each lane; a hard disk needs longer for them than any caller waits


class PageCache:
    """The `RowCache` of a real peer. Call its methods on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.cold = False
        self.impatient = False
        """Whether `impatiently` runs. The reader then calls `check` between the parts of a read."""
        self.counts = {"fetches": 0, "missed": 0, "missed_on_loop": 0}
        self._loop = loop
        self._threads = {
            lane: ThreadPoolExecutor(most, thread_name_prefix="rows-fetch") for lane, most in THREADS.items()
        }
        self._waiting = dict.fromkeys(Lane, 0)
        self._bytes = bytes_read()
        self._checked_s = self._missed_s = 0.0
        self._hits = 0

    def took_long(self) -> bool:
        """Report that reading on the loop has taken WAITED_S. Return whether the disk was the reason."""
        before, self._bytes = self._bytes, bytes_read()
        if self._bytes == before:
            return False
        self.counts["missed_on_loop"] += 1
        self._missed()
        return True

    def impatiently(self, read: Callable[[], T]) -> T:
        outer, self.impatient = self.impatient, True
        self._checked_s, self._bytes = monotonic(), bytes_read()
        try:
            return read()
        finally:
            self.impatient = outer

    def check(self) -> None:
        """Raise Cold if the read of `impatiently` has waited for the disk."""
        now = monotonic()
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
        begun_s, before = monotonic(), bytes_read()
        with suppress(Exception):  # the read on the loop meets it again
            read()
        missed = monotonic() - begun_s >= WAITED_S and bytes_read() != before
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._fetched, lane, missed, done)

    def _fetched(self, lane: Lane, missed: bool, done: Callable[[None], None]) -> None:
        self._waiting[lane] -= 1
        self.counts["fetches"] += 1
        self._hits += 1
        if missed:
            self.counts["missed"] += 1
            self._missed()
        elif self._hits >= WARM_AFTER and monotonic() - self._missed_s >= WARM_AFTER_S:
            self.cold = False
        done(None)

    def _missed(self) -> None:
        self.cold, self._hits, self._missed_s = True, 0, monotonic()

    def close(self) -> None:
        """Wait for the running fetches. Those that have not begun never end."""
        for threads in self._threads.values():
            threads.shutdown(cancel_futures=True)
