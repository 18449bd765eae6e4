"""Gives the database's free pages back to the file system, in short steps between commits.

SQLite reuses free pages for rows, but chunks need the space, too. A step either moves pages from the end of the file into
free ones (`incremental_vacuum`), or rebuilds a database that holds little (`vacuum`). The file shrinks at the next complete
checkpoint. A database of Atoll 0.17 or earlier cannot move pages until it has been rebuilt once.
"""

import logging
import sqlite3
from collections.abc import Callable
from pathlib import Path
from time import monotonic

from peer.storage.ballast import Space
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite_connections import PAGE_BYTES, SqliteOptions, Writer
from peer.storage.sqlite_failures import NOT_WRITTEN, Failures
from peer.storage.sqlite_log import Log
from peer.storage.sqlite_readers import Readers, code_of

log = logging.getLogger(__name__)

STEP_S = 0.1
"""Without the sync, which a smaller step would not shorten."""
MIN_STEP_PAGES, MAX_STEP_PAGES = 64, 2048
REST_FACTOR, IDLE_REST_FACTOR = 3.0, 0.25
"""After a step, commits have the writer to themselves for so many times its duration; for less if none came lately."""
REBUILD_S, MAX_REBUILD_S = 1.0, 8.0
"""A rebuild that takes longer is abandoned. The next one finds more pages cached, and gets more time."""
RETRY_S = 3600.0
MIN_SLACK_BYTES, MAX_SLACK_BYTES = 1 << 20, 64 << 20


def slack_bytes(free_bytes: int) -> int:
    """How many bytes of free pages are left for new rows, on a disk with `free_bytes`."""
    return min(max(free_bytes // 16, MIN_SLACK_BYTES), MAX_SLACK_BYTES)


class Shrinker:
    """Decides when the database shrinks, and by which steps. Only the writer thread uses it."""

    def __init__(self, writer: Writer, options: SqliteOptions) -> None:
        self._writer, self._options = writer, options
        self.running = False
        self._next_s = self._next_rebuild_s = 0.0
        self._pages = MIN_STEP_PAGES
        self._sequence = writer.sequence  # at the last step
        self._rebuild_s = REBUILD_S

    def due_in_s(self) -> float | None:
        """The time until the next step; None if there is nothing to do."""
        return max(0.0, self._next_s - monotonic()) if self.running else None

    def consider(self, free_bytes: int) -> None:
        """Begin if it is worth it, and possible. `free_bytes` are those of the disk."""
        slack = slack_bytes(free_bytes)
        if self._writer.moves_pages:
            self.running |= self._writer.unused_bytes + self._writer.excess_bytes() > slack
        else:
            self.running = self._can_rebuild(free_bytes)

    def step(self, free_bytes: int) -> bool:
        """Commit one step, and return whether there was one. After an sqlite3.Error, it no longer is `running`."""
        writer, begun_s = self._writer, monotonic()
        self.running = False
        writer.measure()
        # For each page that it drops, `incremental_vacuum` searches the list of all free pages.
        mostly_free = writer.unused_bytes > max(4 * writer.used_bytes, MAX_SLACK_BYTES)
        if (mostly_free or not writer.moves_pages) and self._can_rebuild(free_bytes):
            committed = writer.rebuild(self._rebuild_s)
            if not committed and self._rebuild_s == MAX_REBUILD_S:
                self._next_rebuild_s = monotonic() + RETRY_S
            self._rebuild_s = REBUILD_S if committed else min(2 * self._rebuild_s, MAX_REBUILD_S)
        elif committed := writer.moves_pages and writer.unused_bytes > 0:
            pages = max(MIN_STEP_PAGES, min(self._pages, free_bytes // 16 // PAGE_BYTES))
            pages = pages * 2 if writer.drop_pages(pages) < STEP_S else pages // 2
            self._pages = min(max(pages, MIN_STEP_PAGES), MAX_STEP_PAGES)
        writer.measure()
        self.running = committed and writer.unused_bytes > MIN_SLACK_BYTES // 2
        rest = IDLE_REST_FACTOR if writer.sequence == self._sequence else REST_FACTOR
        self._next_s, self._sequence = monotonic() + rest * (monotonic() - begun_s), writer.sequence
        return committed

    def postpone(self) -> None:
        """Take no step for RETRY_S."""
        self._next_s = monotonic() + RETRY_S

    def _can_rebuild(self, free_bytes: int) -> bool:
        """All rows pass through memory, and through the log."""
        room = self._writer.spare_log_bytes() + free_bytes // 2
        fits = self._writer.used_bytes <= min(self._options.rebuild_bytes, room)
        return fits and monotonic() >= self._next_rebuild_s


class Shrinking:
    """Runs the `Shrinker` between commits, copies the log after its last step, and handles its errors."""

    def __init__(
        self,
        path: Path,
        options: SqliteOptions,
        writer: Writer,
        readers: Readers,
        space: Space,
        monitor: DiskMonitor,
        failures: Failures,
        wal: Log,
        pages_moved: Callable[[], None],
    ) -> None:
        self._path, self._writer, self._readers, self._space = path, writer, readers, space
        self._monitor, self._failures, self._log, self._pages_moved = monitor, failures, wal, pages_moved
        self._shrinker = Shrinker(writer, options)
        self.due_in_s = self._shrinker.due_in_s

    def work(self, *, tidy: bool) -> None:
        """Measure the database if need be, and take a step of the `Shrinker` if one is due."""
        if self._failures.dead or self._log.closing or self._monitor.read_only:
            self._shrinker.running = False
            return
        try:
            if tidy or self._log.is_space_scarce:
                self._writer.measure()
            if tidy:
                self._shrinker.consider(self._space.measure())
            if self._shrinker.due_in_s() == 0:
                self._step()
        except sqlite3.Error as error:
            self._failed(error)
        self._space.reusable_bytes = self._writer.unused_bytes

    def _step(self) -> None:
        idle = self._log.checkpointer.idle
        with self._monitor.timed("commit"):
            if self._shrinker.step(self._space.measure()):
                self._log.committed(began_idle=idle)
        self._pages_moved()
        self._readers.renew()
        if not self._shrinker.running and self._log.can_copy(self._space.measure()):
            self._log.finish_after_readers()
            self._space.measure()
            if self._space.roomy and not self._failures.dead:  # on a full disk, deletions need the log's file
                self._writer.release_log(truncate=True)

    def _failed(self, error: sqlite3.Error) -> None:
        """Shrinking reads rows that nobody has asked for, so only a failed write or sync ends the process (ROW-7)."""
        code, reason = code_of(error), f"shrinking {self._path} failed: {error}"
        if code & 0xFF == sqlite3.SQLITE_IOERR and code not in (*NOT_WRITTEN, sqlite3.SQLITE_IOERR_READ):
            return self._failures.end_process(reason)
        self._writer.roll_back()
        if self._failures.refusal(error) is None:
            log.warning("%s; it is tried again in an hour", reason)
            self._shrinker.postpone()
        elif not self._monitor.read_only:
            self._log.restart()  # for the next try
