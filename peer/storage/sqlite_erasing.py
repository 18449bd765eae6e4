"""Erases what the database's files still hold of deleted small objects, whose bytes are in the table `side`.

`secure_delete` zeroes a deleted row and its overflow pages. Copies remain in two places: in earlier frames of the log,
and in the unallocated middle of a leaf page, which SQLite does not clear when it rebalances the page. Only `vacuum`,
which rewrites all rows, would reach those. So a pass reads the file in sequence and zeroes that region, as SQLite's file
format describes it. Then the log is truncated.

ERASE-1  A pass changes only bytes that SQLite never reads, so it needs no transaction, and a crash does no harm. It
    leaves a file alone in which it could take other bytes for a leaf (`why_unsafe`).
ERASE-2  It writes only on the writer thread, while all of the log is copied and no checkpoint runs. Then the writer drops
    its cache, from which a commit would bring the old bytes back.
ERASE-3  A start owes a pass if it finds PENDING_FILE, which a stop leaves, or the log, which a crash leaves.
"""

import logging
import os
import sqlite3
import struct
from contextlib import suppress
from pathlib import Path
from time import monotonic

from peer.base.system import exists
from peer.storage.ballast import Space
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite_connections import PAGE_BYTES, Writer, written_files
from peer.storage.sqlite_failures import Failures
from peer.storage.sqlite_log import Log
from peer.storage.sqlite_padding import LogPadding

log = logging.getLogger(__name__)

PENDING_FILE = "erase-pending"
STEP_BYTES = 8 << 20
IDLE_S = 30.0
"""A pass begins so long after the last commit, while the disk still spins, unless it is due earlier."""
PAUSE_FACTOR = 100
"""Such an early pass waits for so many times the duration of the last one."""
RETRY_S = 60.0
_TABLE_LEAF = 0x0D
_LEAF_HEADER = struct.Struct(">3xHHx")
_FILE_HEADER = struct.Struct(">16xHxxB")
_MAX_BYTES = (_TABLE_LEAF << 24) * PAGE_BYTES
"""Overflow and freelist pages begin with a page number. In a larger file, its first byte could be a leaf's type."""


def why_unsafe(header: bytes, file_bytes: int) -> str:
    """Why a pass must not write to the database that begins with `header`; "" if it may."""
    page_bytes, reserved_bytes = _FILE_HEADER.unpack_from(header.ljust(_FILE_HEADER.size))
    if page_bytes != PAGE_BYTES or reserved_bytes:
        return "another program has changed the size of its pages"
    return f"it has {_MAX_BYTES >> 30} GiB or more" if file_bytes >= _MAX_BYTES else ""


def unallocated(page: bytes) -> slice | None:
    """The region between the cell pointers and the cells of a table's leaf page, unless it is blank. None for other
    pages, and if the header contradicts a pointer."""
    if page[0] != _TABLE_LEAF:
        return None
    cells, end = _LEAF_HEADER.unpack_from(page)
    start = _LEAF_HEADER.size + 2 * cells
    if not start < end <= len(page) or page[start:end] == bytes(end - start):
        return None
    pointers = struct.unpack_from(f">{cells}H", page, _LEAF_HEADER.size)
    return slice(start, end) if min(pointers, default=end) >= end else None


class Eraser:
    """Decides when a pass runs, and takes its steps. Only the writer thread uses it."""

    def __init__(self, path: Path, erase_after_s: float) -> None:
        """Call it before the database is opened, which creates the log."""
        self._path, self._pending = path, path.with_name(PENDING_FILE)
        self._within_s = erase_after_s / 2  # the other half is for the pass
        self._fd: int | None = None
        self._offset: int | None = None  # of the pass that is under way
        self._committed_s = monotonic()
        self._next_step_s = self._next_pass_s = self._worked_s = 0.0
        is_owed = exists(self._pending) or exists(written_files(path)[0])
        self._deleted_s = self._committed_s if is_owed else None  # the first time since a pass began

    def committed(self, has_deleted: bool) -> None:
        self._committed_s = monotonic()
        if has_deleted and self._deleted_s is None:
            self._deleted_s = self._committed_s

    def pages_moved(self) -> None:
        """Call it after the database has shrunk. A pass that is under way may miss moved pages, so another follows."""
        self.committed(has_deleted=self._offset is not None)

    def due_in_s(self) -> float | None:
        """The time until the next step; None if there is nothing to erase."""
        due_s = self._next_step_s
        if self._offset is None:
            if self._deleted_s is None:
                return None
            idle_s = max(self._committed_s + IDLE_S, self._next_pass_s)
            due_s = max(due_s, min(idle_s, self._deleted_s + self._within_s))
        return max(0.0, due_s - monotonic())

    def step(self) -> bool:
        """Clear the next pages (ERASE-2). Return whether the end of the file is reached; then truncate the log, and call
        `finished`. Raises OSError."""
        begun_s = monotonic()
        if self._fd is None:
            self._fd = os.open(self._path, os.O_RDWR | os.O_CLOEXEC)
        if self._offset is None:
            self._offset, self._deleted_s, self._worked_s = 0, None, 0.0
        if why := why_unsafe(os.pread(self._fd, _FILE_HEADER.size, 0), os.fstat(self._fd).st_size):
            log.warning(
                "%s may keep pieces of deleted objects, because %s; to erase them, stop Atoll and run SQLite's vacuum on it",
                self._path,
                why,
            )
            return True
        data = os.pread(self._fd, STEP_BYTES, self._offset)
        for at in range(0, len(data) - PAGE_BYTES + 1, PAGE_BYTES):
            if data[at] == _TABLE_LEAF and (stale := unallocated(data[at : at + PAGE_BYTES])):
                os.pwrite(self._fd, bytes(stale.stop - stale.start), self._offset + at + stale.start)
        self._offset += len(data)
        took_s = monotonic() - begun_s
        self._worked_s += took_s
        self._next_step_s = monotonic() + took_s  # commits have the other half of the time
        return len(data) < STEP_BYTES

    def finished(self) -> None:
        self._offset, self._next_pass_s = None, monotonic() + PAUSE_FACTOR * self._worked_s
        if self._deleted_s is None:
            self._pending.unlink(missing_ok=True)

    def postpone(self) -> None:
        self._next_step_s = monotonic() + min(RETRY_S, max(1.0, self._within_s))

    def note_if_pending(self) -> None:
        """Call it before the last connection is closed, which removes the log (ERASE-3)."""
        if self.due_in_s() is not None:
            with suppress(OSError):  # the next deletion makes up for it
                self._pending.touch(0o600)

    def close(self) -> None:
        """Call it after all connections are closed, because closing a descriptor drops their locks."""
        if self._fd is not None:
            os.close(self._fd)


class Erasing:
    """Runs the `Eraser` between commits, with the log copied before each step and truncated after the last."""

    def __init__(
        self,
        path: Path,
        eraser: Eraser,
        writer: Writer,
        space: Space,
        monitor: DiskMonitor,
        failures: Failures,
        wal: Log,
        padding: LogPadding,
    ) -> None:
        self._path, self._eraser, self._writer, self._space = path, eraser, writer, space
        self._monitor, self._failures, self._log, self._padding = monitor, failures, wal, padding

    def work(self) -> None:
        """Take a step of the `Eraser` if one is due. It waits while the log cannot be copied."""
        if self._failures.dead or self._log.closing or self._eraser.due_in_s() != 0:
            return
        try:
            if self._monitor.read_only or not self._step():
                self._eraser.postpone()
        except sqlite3.Error as error:
            self._eraser.postpone()
            self._failures.checkpoint_failed(error)
        except OSError as error:
            self._eraser.postpone()
            log.warning("erasing deleted objects in %s is postponed: %s", self._path, error)

    def _step(self) -> bool:
        """Return False if the log cannot be copied or truncated now."""
        if not self._log.can_copy(self._space.measure()):
            return False
        self._log.finish_after_readers()  # ERASE-2
        if self._failures.dead or self._writer.wal_bytes:
            return False
        try:
            is_last = self._eraser.step()
        finally:
            self._writer.drop_cache()
        if not is_last:
            return True
        self._log.sync_copied()
        log_bytes = self._writer.spare_log_bytes()
        self._writer.release_log(truncate=True)
        if self._writer.wal_bytes:
            return False
        if self._log.is_space_scarce:  # on a full disk, deletions need the log's file
            self._padding.reserve(log_bytes)
        self._eraser.finished()
        return True
