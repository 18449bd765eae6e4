"""Decides what an error of SQLite means: a full or read-only disk, a damaged file, or the end of the process (ROW-7)."""

import logging
import sqlite3
from collections.abc import Callable
from pathlib import Path

from atoll.errors import Corrupt, Full, ReadOnly, StartupError
from peer.storage import sqlite_connections as connections
from peer.storage.ballast import Space
from peer.storage.datadir import AVOID_FUSE
from peer.storage.durable import end_if_unreadable
from peer.storage.monitor import DiskMonitor
from peer.storage.sqlite_connections import SqliteOptions
from peer.storage.sqlite_readers import DAMAGE, code_of
from peer.storage.syscalls import NO_ROOM_ERRNOS, file_system

log = logging.getLogger(__name__)

NOT_WRITTEN = (sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_READONLY)
"""SQLite's codes for, among others, a write that the kernel refused or that exceeds a quota. As with SQLITE_FULL, a
write failed before the commit record was complete, and no sync has failed."""


class Failures:
    """Handles the errors of one open database, on any thread. Once `dead` is set, nothing commits any more."""

    def __init__(
        self,
        path: Path,
        monitor: DiskMonitor,
        fatal: Callable[[str], object],
        damaged: Callable[[str], object],
    ) -> None:
        self._path, self._monitor = path, monitor
        self._fatal, self._tell_damaged = fatal, damaged
        self.dead = False

    def refusal(self, error: sqlite3.Error) -> Full | ReadOnly | None:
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

    def checkpoint_failed(self, error: sqlite3.Error) -> None:
        """Handle a failed checkpoint. A full or read-only disk only postpones it, because the log still holds
        everything. Any other error ends all commits."""
        refusal = self.refusal(error)
        if refusal is not None:
            log.warning("the checkpoint of %s is postponed: %s", self._path, refusal)
        else:
            self.fail(f"checkpoint of {self._path} failed: {error}", error)

    def fail(self, reason: str, error: sqlite3.Error) -> None:
        """End all commits. Call `damaged` if `error` says that the file is damaged, else `fatal`, which ends the
        process."""
        if code_of(error) & 0xFF in DAMAGE:
            self.dead = True
            self.damaged(reason)
        else:
            self.end_process(reason)

    def damaged(self, reason: str) -> None:
        """SQLite reports EIO of a read as damage, so first try the disk: by the log, in which SQLite holds no locks."""
        end_if_unreadable(connections.written_files(self._path)[0], self.end_process)
        self._tell_damaged(reason)

    def end_process(self, reason: str) -> None:
        """End all commits, and the process (`fatal`)."""
        self.dead = True
        self._fatal(reason)


def open_writer(path: Path, options: SqliteOptions, space: Space, monitor: DiskMonitor) -> connections.Writer:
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
