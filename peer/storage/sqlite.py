"""Rows on SQLite: write-ahead log (WAL), `synchronous=FULL`, one writer thread, group commit.

The writer thread takes everything that is queued, keeps only the last write of each key, and commits it in one
transaction with one fsync. Statements insert or delete many rows at a time: `sqlite3` releases the interpreter in every
step and, beside a busy event loop, waits up to 5 ms to get it back, so the number of steps matters more than the work
in them. Beside a busy thread, 64 rows take 290 ms one by one and 7 ms in two statements.

Checkpoints copy the log into the database. They run in a thread of their own, beside the writer, until little is left.
The writer copies the rest between two commits. Then the next commit writes the log from its beginning again, which
bounds its size. Reads that overlap without a pause would prevent that, so at the bound the writer waits for them.

SQLite before 3.51.3 can lose commits if the log restarts during a checkpoint: the checkpoint takes frames of the new log
for copied ones. The log restarts with the first commit after all of it was copied. So the writer thread starts each
checkpoint, and only while the log holds a commit that no checkpoint has copied (`_uncopied`).
"""

from __future__ import annotations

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

from peer.base.failures import caught
from peer.errors import AtollError, Corrupt, Full, ReadOnly, StartupError, Unavailable
from peer.storage import sqlite_connections as connections
from peer.storage.ballast import Space, Unlimited
from peer.storage.datadir import AVOID_FUSE
from peer.storage.durable import end_if_unreadable, end_process
from peer.storage.monitor import DiskMonitor
from peer.storage.rowcache import PageCache
from peer.storage.rows import Done, Write
from peer.storage.sqlite_connections import SqliteOptions
from peer.storage.sqlite_erasing import Eraser
from peer.storage.sqlite_padding import LogPadding, LogReadahead
from peer.storage.sqlite_readers import DAMAGE, KEY_TYPE, Readers, code_of
from peer.storage.sqlite_shrinking import Shrinker
from peer.storage.syscalls import NO_ROOM_ERRNOS, file_system

log = logging.getLogger(__name__)

COPY_MARGIN_BYTES = 1 << 20
"""Free space that must remain after the log is copied, so that the log can grow."""
READERS_POLL_S = 0.005
COUNTED = ("groups", "batches", "rows", "full", "read_only", "refused", "checkpoints")
NOT_WRITTEN = (sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_READONLY)
"""SQLite's codes for, among others, a write that the kernel refused or that exceeds a quota. As with SQLITE_FULL, a
write failed before the commit record was complete, and no sync has failed."""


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
        self._fatal = fatal
        self._tell_damaged = damaged
        self._space = space or Unlimited()
        self._monitor = monitor or DiskMonitor()
        self._lock = threading.Lock()
        self._work = threading.Condition(self._lock)  # the writer thread waits on it
        self._grouping = threading.RLock()  # while it is held, the writer takes nothing from the queue
        self._queue: list[_Batch] = []
        self._queued_bytes = 0
        self._refused: list[_Batch] = []  # beyond the bound: they fail after all earlier batches (ROW-8)
        self._last_group = 0  # batches
        self._stalled = False  # nothing commits before each failed batch's `done` was called (ROW-5)
        self._copied = False  # a checkpoint has ended since the last `_bound_log`
        self._uncopied = False  # the log holds a commit that began after the last checkpoint had ended
        self._copied_from = 0  # the log's size when the last checkpoint began
        self._log_is_read = False  # reads kept the last `_finish` from releasing the log
        self._tidy = False  # `tidy` was called
        self._scarce = False  # so little is free that `roomy` may depend on the free pages
        self.exhausted = False  # the last commit found no room, even without the ballast
        self._waited_at_bytes = 0  # the log's size when a wait for its readers last ran out
        self._closing = False
        self._dead = False
        self._completed: deque[tuple[list[_Batch], int, AtollError | None]] = deque()
        self._counts = dict.fromkeys(COUNTED, 0)
        self._eraser = Eraser(path, self._options.erase_after_s)
        self._writer = _open_writer(path, self._options, self._space, self._monitor)
        self._space.reusable_bytes = self._writer.unused_bytes
        self._shrinker = Shrinker(self._writer, self._options)
        self._padding = LogPadding(connections.written_files(path)[0], self._options.wal_soft_bytes)
        self._readahead = LogReadahead(connections.written_files(path)[0])
        self.cache = PageCache(loop, self._writer.file, self._monitor.may_sleep)
        self._readers = Readers(path, self._options, self._damaged, self.cache, self._monitor)
        self._readers.absent = connections.absent_tables(self.format)
        self.get, self.scan = self._readers.get, self._readers.scan
        self.heads, self.around, self.last = self._readers.heads, self._readers.around, self._readers.last
        self._sequence = self._writer.sequence
        self._checkpointer = Checkpointer(
            path,
            self._options,
            self._sync_copied,
            self._checkpoint_ended,
            self._checkpoint_failed,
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
        return self._dead

    @property
    def stats(self) -> dict[str, int]:
        """The counters in COUNTED since the start, the batches and bytes queued now, and the log's estimated size."""
        return {
            **self._counts,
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

    def together(self) -> AbstractContextManager[object]:
        """The batches that are queued in this context share a transaction."""
        return self._grouping

    def tidy(self) -> None:
        """Wake the writer thread to checkpoint the log if it is long (`_bound_log`); does not wait. The writer checks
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
            self._closing = True
            self._work.notify()
        on_loop = threading.get_ident() == self._loop_thread
        while on_loop and self._thread.is_alive():
            self._thread.join(0.05)
            self._deliver()  # a stalled writer waits for this
        self._thread.join()
        if on_loop:
            self._deliver()  # before the readers close, because callbacks may read
        self._checkpointer.close()
        self._readers.close()
        self.cache.close()  # after the readers, so that fetches end at their next query
        self._eraser.note_if_pending()
        self._writer.close()
        self._eraser.close()
        self._readahead.close()

    def _enqueue(self, batch: _Batch, size: int) -> None:
        """Add a batch to the queue. The caller holds the lock. Raises Unavailable if the store is closing or `dead`."""
        if self._closing or self._dead:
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
            while self._wait_for_work() and not self._dead:
                with self._monitor.watched():
                    if not self._stalled and self._queue:
                        with self._monitor.rhythm.turn("commit"):
                            self._commit(self._take())
                    else:
                        self._readers.renew()  # shows what another process has changed
                    self._shrink()
                    self._erase()
                    self._bound_log()
        except Exception as error:  # noqa: BLE001 (without its writer a peer must not look alive)
            self._end_process(f"the writer of {self._path} failed: {error!r}")

    def _wait_for_work(self) -> bool:
        """Return False when closed and nothing is queued. Once the queue is empty, fail the batches that were beyond its
        bound (ROW-8)."""
        with self._lock:
            while self._stalled or not (
                self._queue or self._refused or self._copied or self._tidy or self._closing
            ):
                dues_in_s = () if self._stalled else (self._shrinker.due_in_s(), self._eraser.due_in_s())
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
            if not self._scarce:
                self._padding.extend()
            self._readahead.read(may_restart=not self._writer.wal_bytes)
        idle = self._checkpointer.idle
        error = self._attempt(group)
        if isinstance(error, Full) and self._space.release():
            error = self._attempt(group)
        if isinstance(error, Full) and self._restart_log():
            error = self._attempt(group)
        if not self._dead and os.fstat(self._writer.file).st_nlink == 0:
            self._end_process(f"{self._path} was removed, so no commit would survive a restart")
        if self._dead:
            return
        self.exhausted = isinstance(error, Full)
        if error is None:
            self._uncopied |= idle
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
            refusal = self._refusal(error)
            if refusal is not None:
                self._writer.roll_back()
                return refusal
            if again and code_of(error) in NOT_WRITTEN:
                self._writer.roll_back()
                return self._attempt(group, again=False)
            self._fail(f"commit to {self._path} failed: {error}", error)
        return None

    def _refusal(self, error: sqlite3.Error) -> Full | ReadOnly | None:
        """Return the error for callers if the disk is full or read-only, else None.

        SQLite reports a used-up quota and a refused write as plain I/O errors, so this tries to write to the disk
        itself. If the kernel refuses that write, the monitor marks the disk as read-only.
        """
        code, where = code_of(error), f"the disk of {self._path.parent}"
        full = code == sqlite3.SQLITE_FULL
        if code in NOT_WRITTEN and not self._monitor.read_only:
            why = self._monitor.refusal(*connections.written_files(self._path))
            full = _without_room(why)
            if why is not None and not full:
                self._monitor.refused(why)
        if full:
            return Full(f"{where} is full: nothing was changed")
        if code in NOT_WRITTEN and self._monitor.read_only:
            return ReadOnly(f"{where} is read-only: nothing was changed")
        return None

    def _shrink(self) -> None:
        """Measure the database if need be, and take a step of the `Shrinker` if one is due."""
        with self._lock:
            tidy, self._tidy = self._tidy, False
        if self._dead or self._closing or self._monitor.read_only:
            self._shrinker.running = False
            return
        try:
            if tidy or self._scarce:
                self._writer.measure()
            if tidy:
                self._shrinker.consider(self._space.measure())
            if self._shrinker.due_in_s() == 0:
                self._shrink_step()
        except sqlite3.Error as error:
            self._shrinking_failed(error)
        self._space.reusable_bytes = self._writer.unused_bytes

    def _shrink_step(self) -> None:
        idle = self._checkpointer.idle
        with self._monitor.timed("commit"):
            self._uncopied |= self._shrinker.step(self._space.measure()) and idle
        self._eraser.pages_moved()
        self._readers.renew()
        if not self._shrinker.running and self._can_copy_log(self._space.measure()):
            self._finish_after_readers()
            self._space.measure()
            if self._space.roomy and not self._dead:  # on a full disk, deletions need the log's file
                self._writer.release_log(truncate=True)

    def _shrinking_failed(self, error: sqlite3.Error) -> None:
        """Shrinking reads rows that nobody has asked for, so only a failed write or sync ends the process (ROW-7)."""
        code, reason = code_of(error), f"shrinking {self._path} failed: {error}"
        if code & 0xFF == sqlite3.SQLITE_IOERR and code not in (*NOT_WRITTEN, sqlite3.SQLITE_IOERR_READ):
            return self._end_process(reason)
        self._writer.roll_back()
        if self._refusal(error) is None:
            log.warning("%s; it is tried again in an hour", reason)
            self._shrinker.postpone()
        elif not self._monitor.read_only:
            self._restart_log()  # for the next try

    def _erase(self) -> None:
        """Take a step of the `Eraser` if one is due. It waits while the log cannot be copied."""
        if self._dead or self._closing or self._eraser.due_in_s() != 0:
            return
        try:
            if self._monitor.read_only or not self._erase_step():
                self._eraser.postpone()
        except sqlite3.Error as error:
            self._eraser.postpone()
            self._checkpoint_failed(error)
        except OSError as error:
            self._eraser.postpone()
            log.warning("erasing deleted objects in %s is postponed: %s", self._path, error)

    def _erase_step(self) -> bool:
        """Return False if the log cannot be copied or truncated now."""
        if not self._can_copy_log(self._space.measure()):
            return False
        self._finish_after_readers()  # ERASE-2
        if self._dead or self._writer.wal_bytes:
            return False
        try:
            is_last = self._eraser.step()
        finally:
            self._writer.drop_cache()
        if not is_last:
            return True
        self._sync_copied()
        log_bytes = self._writer.spare_log_bytes()
        self._writer.release_log(truncate=True)
        if self._writer.wal_bytes:
            return False
        if self._scarce:  # on a full disk, deletions need the log's file
            self._padding.reserve(log_bytes)
        self._eraser.finished()
        return True

    def _restart_log(self) -> bool:
        """If there is room, copy all of the log into the database, so that the next commit reuses the log's file from
        the beginning. Return whether all of the log is copied now."""
        if self._writer.wal_bytes and self._can_copy_log(self._space.measure()):
            self._finish_after_readers()
        return self._writer.wal_bytes == 0

    def _can_copy_log(self, free_bytes: int) -> bool:
        """Whether the disk has room for the database to take all of the log. A partial copy would use space and free
        none."""
        growth = self._writer.growth_bytes()
        return growth == 0 or growth + COPY_MARGIN_BYTES <= free_bytes

    def _finish(self) -> None:
        """Wait for the running checkpoint, then copy the rest of the log into the database, as far as readers allow. If
        `wal_bytes` is 0 then, the next commit restarts the log. Errors of SQLite go to `_checkpoint_failed`."""
        self._checkpointer.wait_idle()
        try:
            self._writer.finish_checkpoint()
            self._readers.renew()
            self._writer.release_log()
            self._log_is_read = self._writer.wal_bytes > 0
        except sqlite3.Error as error:
            self._log_is_read = False
            self._checkpoint_failed(error)
        self._uncopied = False
        if not self._writer.wal_bytes:
            self._counts["checkpoints"] += 1
            self._waited_at_bytes = 0

    def _finish_after_readers(self) -> None:
        """`_finish`, until no read uses the log. Reads that begin after all of it was copied do not. One that never ends,
        as of another program, is waited for again only when the log has grown by `wal_soft_bytes`."""
        self._finish()
        options = self._options
        if self._waited_at_bytes and self._writer.wal_bytes < self._waited_at_bytes + options.wal_soft_bytes:
            return
        deadline_s = time.monotonic() + options.readers_wait_s
        while self._log_is_read and not self._closing:
            if time.monotonic() > deadline_s:
                self._waited_at_bytes = self._writer.wal_bytes
                log.warning(
                    "the log of %s keeps growing because a read does not end; close other programs that use the file",
                    self._path,
                )
                return
            time.sleep(READERS_POLL_S)
            self._finish()

    def _bound_log(self) -> None:
        """Keep the log short. Start a checkpoint when the log is long, copy the rest after a checkpoint, and wait for
        the checkpoint when the log is too long. Do nothing while the disk is read-only, or has no room for the copy of
        a long log.

        The less space is free, the shorter the log must be: once all of it is copied, deletions on a full disk fit into
        its file. The log may take half of the free space, so that the database has room for the copy. It may always
        take twice `wal_least_bytes`.
        """
        copied, self._copied = self._copied, False
        if self._monitor.read_only:
            return
        options, wal_bytes, free_bytes = self._options, self._writer.wal_bytes, self._space.measure()
        self._scarce = free_bytes < options.wal_hard_bytes
        soft_bytes = min(options.wal_soft_bytes, max(free_bytes // 4, options.wal_least_bytes))
        hard_bytes = min(options.wal_hard_bytes, max(free_bytes // 2, 2 * options.wal_least_bytes))
        if wal_bytes > min(soft_bytes, hard_bytes) and not self._can_copy_log(free_bytes):
            return
        little_left = copied and wal_bytes - self._copied_from <= options.wal_rest_bytes
        if wal_bytes > hard_bytes:
            self._finish_after_readers()
        elif little_left:
            self._finish()
        elif wal_bytes > soft_bytes and self._uncopied:
            self._uncopied = False
            self._copied_from = wal_bytes
            self._checkpointer.start()
        elif wal_bytes > soft_bytes and self._checkpointer.idle and not self._queue:
            self._finish()  # no commit waits for this

    # --- on the checkpointer's thread ---

    def _sync_copied(self) -> None:
        """Sync what the checkpoint copied, unless `synchronous` is OFF. An error ends the process."""
        if self._options.synchronous == "OFF":
            return
        try:
            self._writer.sync()
        except OSError as error:
            self._end_process(f"fdatasync of {self._path} failed: {error}")

    def _checkpoint_ended(self) -> None:
        """Wake the writer thread, which copies the rest of the log or starts another checkpoint."""
        with self._lock:
            self._copied = True
            self._work.notify()

    def _checkpoint_failed(self, error: sqlite3.Error) -> None:
        """Handle a failed checkpoint. A full or read-only disk only postpones it, because the log still holds
        everything. Any other error ends all commits."""
        refusal = self._refusal(error)
        if refusal is not None:
            log.warning("the checkpoint of %s is postponed: %s", self._path, refusal)
        else:
            self._fail(f"checkpoint of {self._path} failed: {error}", error)

    def _fail(self, reason: str, error: sqlite3.Error) -> None:
        """End all commits. Call `damaged` if `error` says that the file is damaged, else `fatal`, which ends the
        process."""
        if code_of(error) & 0xFF in DAMAGE:
            self._dead = True
            self._damaged(reason)
        else:
            self._end_process(reason)

    def _damaged(self, reason: str) -> None:
        """SQLite reports EIO of a read as damage, so first try the disk: by the log, in which SQLite holds no locks."""
        end_if_unreadable(connections.written_files(self._path)[0], self._end_process)
        self._tell_damaged(reason)

    def _end_process(self, reason: str) -> None:
        """End all commits, and the process (`fatal`)."""
        self._dead = True
        self._fatal(reason)


class Checkpointer:
    """A thread that copies the log into the database, and syncs the database, while the writer continues to commit.

    One checkpoint copies what was in the log when it began, as far as readers allow. Then it calls `ended`, which wakes
    the writer. The writer starts another, shorter checkpoint or copies the rest itself.
    """

    def __init__(
        self,
        path: Path,
        options: SqliteOptions,
        sync: Callable[[], None],
        ended: Callable[[], None],
        failed: Callable[[sqlite3.Error], None],
    ) -> None:
        """Start the thread. It calls `sync` after each copy, or `failed` after an error of SQLite, and then `ended`."""
        self._db = connections.connect(path, 1 << 20, 8)
        # The checkpoint syncs as this connection's setting says.
        self._db.execute(f"pragma synchronous = {options.synchronous}")
        self._sync = sync
        self._ended = ended
        self._failed = failed
        self._wake = threading.Condition()
        self._wanted = False
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="rows-checkpoint", daemon=True)
        self._thread.start()

    @property
    def idle(self) -> bool:
        """Whether no checkpoint runs or is about to begin."""
        return not self._wanted

    def start(self) -> None:
        """Begin a checkpoint unless one runs."""
        with self._wake:
            self._wanted = True
            self._wake.notify_all()

    def wait_idle(self) -> None:
        """Block until the running checkpoint, if any, has ended."""
        with self._wake:
            while self._wanted and not self._closing:
                self._wake.wait()

    def close(self) -> None:
        """Wait for the running checkpoint, end the thread, and close its connection."""
        with self._wake:
            self._closing = True
            self._wake.notify_all()
        self._thread.join()
        self._db.close()

    def _run(self) -> None:
        """The thread: run one checkpoint after each `start` that finds it idle, until `close`."""
        while True:
            with self._wake:
                while not (self._wanted or self._closing):
                    self._wake.wait()
                if self._closing:
                    return
            try:
                self._db.execute("pragma wal_checkpoint(passive)").fetchone()
                self._sync()  # SQLite itself syncs only once all is copied, while the writer waits
            except sqlite3.Error as error:
                self._failed(error)
            except Exception as error:  # noqa: BLE001 (without this thread the log would grow for ever)
                caught("a checkpoint failed", error, fault=True)
            with self._wake:
                self._wanted = False
                self._wake.notify_all()
            self._ended()


def _open_writer(
    path: Path, options: SqliteOptions, space: Space, monitor: DiskMonitor
) -> connections.Writer:
    """Open the writer's connection. If there is no room for the log and its index, release the ballast and retry.

    Raises Corrupt, Full or StartupError.
    """
    while True:
        try:
            return connections.Writer(path, options)
        except sqlite3.DatabaseError as error:
            if code_of(error) & 0xFF in DAMAGE:
                raise Corrupt(f"{path} is not a readable database: {error}") from error
            if code_of(error) != sqlite3.SQLITE_FULL and not _without_room(monitor.refusal(path)):
                raise StartupError(f"cannot open {path}: {_why_unopened(path, error)}") from error
            if not space.release():
                raise Full(f"the disk of {path.parent} is full") from error


def _why_unopened(path: Path, error: sqlite3.Error) -> str:
    """The cause, and the remedy."""
    if code_of(error) == sqlite3.SQLITE_IOERR_SHMMAP and file_system(path.parent).kind == "fuse":
        return f"this FUSE file system (such as mergerfs) lacks the shared mmap that the database needs; {AVOID_FUSE}"
    if code_of(error) == sqlite3.SQLITE_BUSY:
        return f"{error}; end the other program that has it open"
    return f"{error}; check this user's rights there, and the disk's free space and health"


def _without_room(why: OSError | None) -> bool:
    """Whether `why` is the error of a full disk or a used-up quota."""
    return why is not None and why.errno in NO_ROOM_ERRNOS


def _size(writes: Sequence[Write]) -> int:
    """Bytes that the batch counts for in the queue: its values, and 64 for each write. Raises TypeError for a key of
    the wrong type, which would fail in the writer thread."""
    size = 0
    for table, key, value in writes:
        if type(key) is not KEY_TYPE[table]:
            raise TypeError(f"a key of {table} is {KEY_TYPE[table].__name__}, not {type(key).__name__}")
        size += 64 if value is None else 64 + len(value)
    return size
