"""Rows on SQLite: write-ahead log (WAL), `synchronous=FULL`, one writer thread, group commit.

The writer thread takes everything that is queued, keeps only the last write of each key, and commits it in one
transaction with one fsync. Statements insert or delete many rows at a time: `sqlite3` releases the interpreter in every
step and, beside a busy event loop, waits up to 5 ms to get it back, so the number of steps matters more than the work
in them. Beside a busy thread, 64 rows take 290 ms one by one and 7 ms in two statements.

Between commits, the same thread bounds the log (`sqlite_log`), shrinks the database, and erases deleted objects.
"""

import asyncio
import logging
import os
import sqlite3
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from atoll.errors import AtollError, Full, ReadOnly, Unavailable
from peer.storage import sqlite_connections as connections
from peer.storage.ballast import Space, Unlimited
from peer.storage.durable import end_process
from peer.storage.monitor import DiskMonitor
from peer.storage.rowcache import PageCache
from peer.storage.rows import Done, Write
from peer.storage.sqlite_connections import SqliteOptions
from peer.storage.sqlite_erasing import Eraser, Erasing
from peer.storage.sqlite_failures import NOT_WRITTEN, Failures, open_writer
from peer.storage.sqlite_log import Log
from peer.storage.sqlite_padding import LogPadding, LogReadahead
from peer.storage.sqlite_readers import KEY_TYPE, Readers, code_of
from peer.storage.sqlite_shrinking import Shrinking

log = logging.getLogger(__name__)

COUNTED = ("groups", "batches", "rows", "full", "read_only", "refused")


@dataclass(slots=True)
class _Batch:
    """One call of `commit`."""

    writes: Sequence[Write]
    done: Done
    least_format: int = 0


class SqliteRows:
    """The `RowStore` of a real peer. One instance owns the database."""

    def __init__(
        self,
        path: Path,
        loop: asyncio.AbstractEventLoop,
        *,
        options: SqliteOptions | None = None,
        fatal: Callable[[str], object] = end_process,
        space: Space | None = None,
        damaged: Callable[[str], object] = lambda reason: None,
        monitor: DiskMonitor | None = None,
    ) -> None:
        """Open or create the database at `path`, and start the threads for commits and checkpoints. Call it on the
        loop's thread. Blocks, but scans no table. After a crash SQLite reads the whole log.

        `space` is measured after every commit unless the disk is read-only, and gives up the ballast when a commit
        finds no room. `monitor` records how long commits take, and whether the disk is read-only.

        `fatal` is called with the reason when a commit or checkpoint fails, unless the disk is full or read-only or the
        file is damaged. It must end the process. `damaged` is called with the reason, on any thread and perhaps often,
        when SQLite finds the file's structure damaged. The `done` of a commit that finds this is never called.

        Raises `Corrupt` when the file is damaged or not a database of a peer, `Full` when there is no room to open it,
        `StartupError` when it cannot be opened, or has another format.
        """
        self._path = path
        self._loop = loop
        self._loop_thread = threading.get_ident()
        self._options = options or SqliteOptions()
        self._space = space or Unlimited()
        self._monitor = monitor or DiskMonitor()
        self._failures = Failures(path, self._monitor, fatal, damaged)
        self._lock = threading.Lock()
        self._work = threading.Condition(self._lock)  # the writer thread waits on it
        self._grouping = threading.RLock()  # while it is held, the writer takes nothing from the queue
        self._queue: list[_Batch] = []
        self._queued_bytes = 0
        self._deferred: dict[tuple[str, bytes | int], Write] = {}
        self._refused: list[_Batch] = []  # beyond the bound: they fail after all earlier batches (ROW-8)
        self._last_group = 0  # batches
        self._stalled = False  # nothing commits before each failed batch's `done` was called (ROW-5)
        self._tidy = False  # `tidy` was called
        self.exhausted = False  # the last commit found no room, even without the ballast
        self._closing = False
        self._completed: deque[tuple[list[_Batch], int, AtollError | None]] = deque()
        self._counts = dict.fromkeys(COUNTED, 0)
        self._eraser = Eraser(path, self._options.erase_after_s)
        self._writer = open_writer(path, self._options, self._space, self._monitor)
        self._space.reusable_bytes = self._writer.unused_bytes
        self._padding = LogPadding(connections.written_files(path)[0], self._options.wal_soft_bytes)
        self._readahead = LogReadahead(connections.written_files(path)[0])
        self.cache = PageCache(loop, self._writer.file, self._monitor.may_sleep, self._monitor.wake)
        self._readers = Readers(path, self._options, self._failures.damaged, self.cache, self._monitor)
        self._readers.absent = connections.absent_tables(self.format)
        self.get, self.scan = self._readers.get, self._readers.scan
        self.heads, self.around, self.last = self._readers.heads, self._readers.around, self._readers.last
        self._sequence = self._writer.sequence
        writer, space, monitor, failures = self._writer, self._space, self._monitor, self._failures
        self._log = Log(path, self._options, writer, self._readers, space, monitor, failures, self._work)
        self._shrinking = Shrinking(
            path,
            self._options,
            writer,
            self._readers,
            space,
            monitor,
            failures,
            self._log,
            self._eraser.pages_moved,
        )
        self._erasing = Erasing(
            path, self._eraser, writer, space, monitor, failures, self._log, self._padding
        )
        self._thread = threading.Thread(target=self._run, name="rows-writer", daemon=True)
        self._thread.start()

    # --- writing ---

    @property
    def sequence(self) -> int:
        """The number of the newest durable transaction whose result has reached the loop; 0 in a new store. It survives
        a restart (ROW-6)."""
        return self._sequence

    @property
    def format(self) -> int:
        """The format version of the database (ROW-9)."""
        return self._writer.format

    @property
    def roomy(self) -> bool:
        """Whether the disk has room for the peer to hold more data, as last measured. `commit` does not enforce it."""
        return self._space.roomy

    @property
    def used_bytes(self) -> int:
        """What the rows took at the last `tidy`. In whole MiB, so that a peer's own notes do not show as data."""
        return self._writer.used_bytes >> 20 << 20

    @property
    def file_bytes(self) -> int:
        """What the files of the database and its log took at the last `tidy`."""
        return self._writer.file_bytes

    @property
    def stranded_bytes(self) -> int:
        """The free pages of a database that cannot shrink until it is rebuilt."""
        return 0 if self._writer.moves_pages else self._writer.unused_bytes

    @property
    def read_only(self) -> bool:
        """Whether the disk is known to refuse writes (`DiskMonitor.read_only`)."""
        return bool(self._monitor.read_only)

    @property
    def congested(self) -> bool:
        """True while so many commits are queued that new requests should be turned away."""
        options = self._options
        return self._queued_bytes > options.queue_soft_bytes or len(self._queue) > options.queue_soft_batches

    @property
    def saturated(self) -> bool:
        """True while the queue of commits is full: another batch would fail with Unavailable (ROW-8)."""
        options = self._options
        return (
            self._queued_bytes > options.queue_hard_bytes
            or len(self._queue) >= options.queue_hard_batches
            or bool(self._refused)
        )

    @property
    def dead(self) -> bool:
        """True after a failure that ended all commits for good."""
        return self._failures.dead

    @property
    def stats(self) -> dict[str, int]:
        """The counters since the start, the batches and bytes queued now, and the log's estimated size."""
        return {
            **self._counts,
            "checkpoints": self._log.checkpoints,
            **self.cache.counts,
            "queued_batches": len(self._queue),
            "queued_bytes": self._queued_bytes,
            "wal_bytes": self._writer.wal_bytes,
        }

    def commit(self, writes: Sequence[Write], done: Done, least_format: int = 0) -> None:
        """Queue an atomic batch, from any thread. It also raises the database's format to at least `least_format`.
        `done` is called later, on the loop: with None once the batch is durable, or with Full, ReadOnly or Unavailable.
        It is never called if the store becomes `dead` before that.

        Raises Unavailable if the store is closing, or is `dead` and not `saturated`. Raises TypeError for a key of the
        wrong type.
        """
        size = _size(writes)
        self._monitor.rhythm.arrived()
        with self._lock:
            if self.saturated and not self._closing:  # no need to wake the writer: it has work
                self._refused.append(_Batch((), done))
                self._counts["refused"] += 1
            else:
                self._enqueue(_Batch(writes, done, least_format), size)

    def defer(self, write: Write) -> None:
        """Add a write to the next transaction that has room for it, without causing one. It replaces a deferred write of
        the same key; the caller bounds the number of keys. It is lost if no commit follows."""
        table, key, _ = write
        with self._lock:
            self._deferred[table, key] = write

    def together(self) -> AbstractContextManager[object]:
        """The batches that are queued in this context share a transaction."""
        return self._grouping

    def tidy(self) -> None:
        """Wake the writer thread to checkpoint the log if it is long (`Log.bound`); does not wait. The writer checks
        that after each commit, but an idle peer, too, must copy its log before its disk is full. The writer also
        measures the database, and shrinks it if many pages are free."""
        with self._lock:
            self._tidy = True
            self._work.notify()

    def close(self) -> None:
        """Block until the queued batches are finished or the store is `dead`, then close the database. On the loop's
        thread, this also calls their `done`. A second call does nothing."""
        with self._lock:
            if self._closing:
                return
            self._closing = self._log.closing = True
            self._work.notify()
        on_loop = threading.get_ident() == self._loop_thread
        while on_loop and self._thread.is_alive():
            self._thread.join(0.05)
            self._deliver()  # a stalled writer waits for this
        self._thread.join()
        if on_loop:
            self._deliver()  # before the readers close, because callbacks may read
        self._log.checkpointer.close()
        self._readers.close()
        self.cache.close()  # after the readers, so that fetches end at their next query
        self._eraser.note_if_pending()
        self._writer.close()
        self._eraser.close()
        self._readahead.close()

    def _enqueue(self, batch: _Batch, size: int) -> None:
        """Add a batch to the queue. The caller holds the lock. Raises Unavailable if the store is closing or `dead`."""
        if self._closing or self._failures.dead:
            raise Unavailable("this peer is shutting down")
        self._queue.append(batch)
        self._queued_bytes += size
        if len(self._queue) == 1:
            self._work.notify()

    def _empty_queue(self) -> list[_Batch]:
        """Remove and return all queued batches. The caller holds the lock."""
        group, self._queue = self._queue, []
        self._queued_bytes = 0
        return group

    def _empty_refused(self) -> list[_Batch]:
        """Remove and return the batches that were refused because the queue is full. The caller holds the lock."""
        refused, self._refused = self._refused, []
        return refused

    # --- on the loop thread ---

    def _deliver(self) -> None:
        """Advance `sequence` and call the `done` of every batch that has ended, in commit order. After a failed group,
        also fail all queued batches with its error (ROW-5), and let the writer continue."""
        while self._completed:
            group, sequence, error = self._completed.popleft()
            if error is None:
                self._sequence = sequence
            else:
                with self._lock:  # ROW-5: batches queued since then may depend on the failed ones
                    group = group + self._empty_queue() + self._empty_refused()
                    self._stalled = False
                    self._work.notify()
            for batch in group:
                try:
                    batch.done(error)
                except Exception as failure:  # noqa: BLE001 (as in asyncio: one must not stop the others)
                    context = {"message": "a commit's callback failed", "exception": failure}
                    self._loop.call_exception_handler(context)

    # --- on the writer thread ---

    def _run(self) -> None:
        """The writer thread: commit what is queued until `close` or a fatal error."""
        try:
            while self._wait_for_work() and not self._failures.dead:
                with self._monitor.watched():
                    if not self._stalled and self._queue:
                        with self._monitor.rhythm.turn("commit"):
                            self._commit(self._take())
                    else:
                        self._readers.renew()  # shows what another process has changed
                    with self._lock:
                        tidy, self._tidy = self._tidy, False
                    self._shrinking.work(tidy=tidy)
                    self._erasing.work()
                    self._log.bound(lambda: bool(self._queue))
        except Exception as error:  # noqa: BLE001 (without its writer a peer must not look alive)
            self._failures.end_process(f"the writer of {self._path} failed: {error!r}")

    def _wait_for_work(self) -> bool:
        """Return False when closed and nothing is queued. Once the queue is empty, fail the batches that were beyond its
        bound (ROW-8)."""
        with self._lock:
            while self._stalled or not (
                self._queue or self._refused or self._log.copied or self._tidy or self._closing
            ):
                dues_in_s = () if self._stalled else (self._shrinking.due_in_s(), self._eraser.due_in_s())
                due_in_s = min((in_s for in_s in dues_in_s if in_s is not None), default=None)
                if due_in_s == 0:
                    break
                self._work.wait(due_in_s)
            if self._refused and not self._queue:
                self._ended(self._empty_refused(), Unavailable("too many writes wait for this peer's disk"))
                return True
            return bool(self._queue) or not self._closing

    def _take(self) -> list[_Batch]:
        """Remove and return all queued batches. Under load, pause for `gather_s` first."""
        gather = self._options.gather_from <= self._last_group and len(self._queue) < self._last_group
        if gather:  # without this pause a fast disk commits few batches at a time, which costs 10 to 20 % more CPU per row
            time.sleep(self._options.gather_s)
        with self._grouping, self._lock:
            group = self._empty_queue()
        self._last_group = len(group)
        return group

    def _commit(self, group: list[_Batch]) -> None:
        """Commit the group. If the disk is full, release the ballast, then shorten the log, and retry after each step
        that worked. Then have the batches' `done` called with the result, unless the store is `dead`."""
        if self._monitor.rhythm.is_slow:
            if not self._log.is_space_scarce:
                self._padding.extend()
            self._readahead.read(may_restart=not self._writer.wal_bytes)
        idle = self._log.checkpointer.idle
        error = self._attempt_with_deferred(group) if self._deferred else self._attempt(group)
        if isinstance(error, Full) and self._space.release():
            error = self._attempt(group)
        if isinstance(error, Full) and self._log.restart():
            error = self._attempt(group)
        if not self._failures.dead and os.fstat(self._writer.file).st_nlink == 0:
            self._failures.end_process(f"{self._path} was removed, so no commit would survive a restart")
        if self._failures.dead:
            return
        self.exhausted = isinstance(error, Full)
        if error is None:
            self._log.committed(began_idle=idle)
            self._readers.renew()
            self._readers.absent = connections.absent_tables(self.format)
            self._monitor.wrote()
            self._eraser.committed(self._writer.has_deleted_side)
            self._counts["groups"] += 1
            self._counts["batches"] += len(group)
        else:
            self._counts["read_only" if isinstance(error, ReadOnly) else "full"] += 1
        self._ended(group, error)

    def _ended(self, group: list[_Batch], error: AtollError | None) -> None:
        """Have `done` called for the group's batches on the loop. After a failure nothing commits before that (ROW-5).
        If the loop is closed, only log a warning."""
        self._stalled = error is not None
        self._completed.append((group, self._writer.sequence, error))
        try:
            self._loop.call_soon_threadsafe(self._deliver)
        except RuntimeError:  # the loop is closed; close() comes next
            log.warning("%d commits ended after their event loop was closed", len(group))
            self._stalled = False

    def _attempt_with_deferred(self, group: list[_Batch]) -> Full | ReadOnly | None:
        """As `_attempt`. Deferred writes never make a group fail, or use the last space: they wait for a later one."""
        if self.exhausted or self._log.is_space_scarce:
            return self._attempt(group)
        with self._lock:
            deferred, self._deferred = self._deferred, {}
        if self._attempt([_Batch(list(deferred.values()), lambda _: None), *group]) is None:
            return None
        with self._lock:
            self._deferred = deferred | self._deferred
        return self._attempt(group)

    def _attempt(self, group: list[_Batch], again: bool = True) -> Full | ReadOnly | None:
        """Commit the group and return None. If the disk is full or read-only, roll it back and return the error.
        `again`: retry once if the disk took writes again right after the failure. Any other error ends all commits and
        returns None, too: check `dead`."""
        try:
            with self._monitor.timed("commit"):
                least_format = max(batch.least_format for batch in group)
                self._counts["rows"] += self._writer.write([batch.writes for batch in group], least_format)
        except sqlite3.Error as error:
            # After any other error the log may hold the commit record, so rolling back would not be safe.
            refusal = self._failures.refusal(error)
            if refusal is not None:
                self._writer.roll_back()
                return refusal
            if again and code_of(error) in NOT_WRITTEN:
                self._writer.roll_back()
                return self._attempt(group, again=False)
            self._failures.fail(f"commit to {self._path} failed: {error}", error)
        return None


def _size(writes: Sequence[Write]) -> int:
    """Bytes that the batch counts for in the queue: its values, and 64 for each write. Raises TypeError for a key of
    the wrong type, which would fail in the writer thread."""
    size = 0
    for table, key, value in writes:
        if type(key) is not KEY_TYPE[table]:
            raise TypeError(f"a key of {table} is {KEY_TYPE[table].__name__}, not {type(key).__name__}")
        size += 64 if value is None else 64 + len(value)
    return size
