"""Keeps the database's write-ahead log short.

Checkpoints copy the log into the database. They run in a thread of their own, beside the writer, until little is left.
The writer copies the rest between two commits. Then the next commit writes the log from its beginning again, which
bounds its size. Reads that overlap without a pause would prevent that, so at the bound the writer waits for them.

SQLite before 3.51.3 can lose commits if the log restarts during a checkpoint: the checkpoint takes frames of the new log
for copied ones. The log restarts with the first commit after all of it was copied. So the writer thread starts each
checkpoint, and only while the log holds a commit that no checkpoint has copied (`_uncopied`).
"""

import logging
import sqlite3
import threading
import time
from collections.abc import Callable
from pathlib import Path

from peer.base.failures import caught
from peer.storage import sqlite_connections as connections
from peer.storage.ballast import Space
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite_connections import SqliteOptions
from peer.storage.sqlite_failures import Failures
from peer.storage.sqlite_readers import Readers

log = logging.getLogger(__name__)

COPY_MARGIN_BYTES = 1 << 20
"""Free space that must remain after the log is copied, so that the log can grow."""
READERS_POLL_S = 0.005


class Log:
    """Decides when the log is copied into the database. Only the writer thread calls it, except where noted."""

    def __init__(
        self,
        path: Path,
        options: SqliteOptions,
        writer: connections.Writer,
        readers: Readers,
        space: Space,
        monitor: DiskMonitor,
        failures: Failures,
        work: threading.Condition,
    ) -> None:
        """Start the thread for checkpoints. `work` wakes the writer thread."""
        self._path, self._options, self._writer, self._readers = path, options, writer, readers
        self._space, self._monitor, self._failures, self._work = space, monitor, failures, work
        self.copied = False  # a checkpoint has ended since the last `bound`
        self._uncopied = False  # the log holds a commit that began after the last checkpoint had ended
        self._copied_from = 0  # the log's size when the last checkpoint began
        self._log_is_read = False  # reads kept the last `_finish` from releasing the log
        self._waited_at_bytes = 0  # the log's size when a wait for its readers last ran out
        self.is_space_scarce = False  # so little is free that `Space.roomy` may depend on the free pages
        self.closing = False  # any thread may set it, to end the wait for readers
        self.checkpoints = 0
        self.checkpointer = Checkpointer(
            path, options, self.sync_copied, self._checkpoint_ended, failures.checkpoint_failed
        )

    def committed(self, *, began_idle: bool) -> None:
        """Note a commit. Unless the checkpointer was idle when it began, a checkpoint may have copied it already."""
        self._uncopied |= began_idle

    def restart(self) -> bool:
        """If there is room, copy all of the log into the database, so that the next commit reuses the log's file from
        the beginning. Return whether all of the log is copied now."""
        if self._writer.wal_bytes and self.can_copy(self._space.measure()):
            self.finish_after_readers()
        return self._writer.wal_bytes == 0

    def can_copy(self, free_bytes: int) -> bool:
        """Whether the disk has room for the database to take all of the log. A partial copy would use space and free
        none."""
        growth = self._writer.growth_bytes()
        return growth == 0 or growth + COPY_MARGIN_BYTES <= free_bytes

    def _finish(self) -> None:
        """Wait for the running checkpoint, then copy the rest of the log into the database, as far as readers allow. If
        `wal_bytes` is 0 then, the next commit restarts the log. Errors of SQLite go to `Failures.checkpoint_failed`."""
        self.checkpointer.wait_idle()
        try:
            self._writer.finish_checkpoint()
            self._readers.renew()
            self._writer.release_log()
            self._log_is_read = self._writer.wal_bytes > 0
        except sqlite3.Error as error:
            self._log_is_read = False
            self._failures.checkpoint_failed(error)
        self._uncopied = False
        if not self._writer.wal_bytes:
            self.checkpoints += 1
            self._waited_at_bytes = 0

    def finish_after_readers(self) -> None:
        """`_finish`, until no read uses the log. Reads that begin after all of it was copied do not. One that never ends,
        as of another program, is waited for again only when the log has grown by `wal_soft_bytes`."""
        self._finish()
        options = self._options
        if self._waited_at_bytes and self._writer.wal_bytes < self._waited_at_bytes + options.wal_soft_bytes:
            return
        deadline_s = time.monotonic() + options.readers_wait_s
        while self._log_is_read and not self.closing:
            if time.monotonic() > deadline_s:
                self._waited_at_bytes = self._writer.wal_bytes
                log.warning(
                    "the log of %s keeps growing because a read does not end; close other programs that use the file",
                    self._path,
                )
                return
            time.sleep(READERS_POLL_S)
            self._finish()

    def bound(self, has_queue: Callable[[], bool]) -> None:
        """Keep the log short. Start a checkpoint when the log is long, copy the rest after a checkpoint, and wait for
        the checkpoint when the log is too long. Do nothing while the disk is read-only, or has no room for the copy of
        a long log.

        The less space is free, the shorter the log must be: once all of it is copied, deletions on a full disk fit into
        its file. The log may take half of the free space, so that the database has room for the copy. It may always
        take twice `wal_least_bytes`.
        """
        copied, self.copied = self.copied, False
        if self._monitor.read_only:
            return
        options, wal_bytes, free_bytes = self._options, self._writer.wal_bytes, self._space.measure()
        self.is_space_scarce = free_bytes < options.wal_hard_bytes
        soft_bytes = min(options.wal_soft_bytes, max(free_bytes // 4, options.wal_least_bytes))
        hard_bytes = min(options.wal_hard_bytes, max(free_bytes // 2, 2 * options.wal_least_bytes))
        if wal_bytes > min(soft_bytes, hard_bytes) and not self.can_copy(free_bytes):
            return
        little_left = copied and wal_bytes - self._copied_from <= options.wal_rest_bytes
        if wal_bytes > hard_bytes:
            self.finish_after_readers()
        elif little_left:
            self._finish()
        elif wal_bytes > soft_bytes and self._uncopied:
            self._uncopied = False
            self._copied_from = wal_bytes
            self.checkpointer.start()
        elif wal_bytes > soft_bytes and self.checkpointer.idle and not has_queue():
            self._finish()  # no commit waits for this

    def sync_copied(self) -> None:
        """Sync what the checkpoint copied, unless `synchronous` is OFF. An error ends the process.

        The checkpointer's thread calls it, too.
        """
        if self._options.synchronous == "OFF":
            return
        try:
            self._writer.sync()
        except OSError as error:
            self._failures.end_process(f"fdatasync of {self._path} failed: {error}")

    def _checkpoint_ended(self) -> None:
        """Runs on the checkpointer's thread. Wakes the writer, which copies the rest or starts another checkpoint."""
        with self._work:
            self.copied = True
            self._work.notify()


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
