"""Reading from the database, on the event loop and in threads; SQLite's errors become those of `atoll.errors`.

To begin a read transaction SQLite locks a file and writes to it. That blocks while the disk does not answer, for example
while its file system is frozen for a snapshot. A thread may block: it begins a transaction for each query, on a spare
connection. The event loop must not: it reads within a transaction that the writer thread began after its last commit.

Only `sqlite.SqliteRows` uses this module.
"""

import logging
import sqlite3
import threading
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from atoll.errors import Corrupt, Unavailable
from peer.storage import sqlite_connections as connections
from peer.storage.monitor import DiskMonitor
from peer.storage.rowcache import WAITED_S, PageCache
from peer.storage.rows import BYTES_TABLES, INT_TABLES, UNREADABLE, Key
from peer.storage.sqlite_connections import SqliteOptions

log = logging.getLogger(__name__)

KEY_TYPE: dict[str, type] = {**dict.fromkeys(BYTES_TABLES, bytes), **dict.fromkeys(INT_TABLES, int)}
DAMAGE = (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT)
"""SQLite's codes for a file whose structure is damaged: any of its rows may be lost."""
ROWS_A_CHECK = 16
"""An impatient read looks at the time after so many rows, which fill about two pages."""


def code_of(error: sqlite3.Error) -> int:
    """SQLite's extended result code; 0 if the error comes from the Python module itself."""
    return getattr(error, "sqlite_errorcode", 0)


class Readers:
    """The reading half of `SqliteRows`. Raises Corrupt for damaged rows, Unavailable when no connection can read now."""

    def __init__(
        self, path: Path, options: SqliteOptions, damaged: Callable[[str], object], cache: PageCache,
        monitor: DiskMonitor,
    ) -> None:  # fmt: skip
        """Call on the event loop's thread, with an open database. `damaged(reason)` is called in the reading thread
        when a query finds the file's structure damaged."""
        self._path = path
        # A page that a thread's connection kept might be missing in the kernel's cache, where the loop looks for it.
        self._options = replace(options, reader_cache_bytes=0)
        self._cache = cache
        self._monitor = monitor
        self._damaged = damaged
        self._spare: deque[sqlite3.Connection] = deque()
        self._closed = False
        self.absent: tuple[str, ...] = ()
        """Tables that read as empty. Remove one only after `renew`, as an older snapshot lacks it."""
        self._loop_thread = threading.get_ident()
        self._turn = threading.Lock()  # held while the loop reads, and while its snapshot is replaced
        self._snapshots = [connections.Snapshot(path, options) for _ in range(2)]
        self._shown: connections.Snapshot | None = None
        self.renew()

    def renew(self) -> None:
        """Let the event loop see what is committed now, by giving it a new snapshot. If none can be begun, the loop
        reads as threads do, and may block, until the next call.

        Call it on the writer thread: after a commit, before its callbacks, and after the log was copied, because an
        older snapshot would keep the log from restarting.
        """
        before = self._shown
        after = self._snapshots[before is self._snapshots[0]]
        try:
            after.begin()
            shown: connections.Snapshot | None = after
        except sqlite3.Error as error:
            level = logging.DEBUG if before is None else logging.WARNING  # once, not after every commit
            log.log(
                level, "no snapshot of %s, so the event loop may wait for the disk: %s", self._path, error
            )
            shown = None
        with self._turn:
            self._shown = shown
        if before is not None:
            before.end()

    def get(self, table: str, key: Key) -> bytes | None:
        """The committed value of the key; None if it has no row. Raises Corrupt, Unavailable."""
        rows = self._query(connections.GET, table, (key,))
        if not rows:
            return None
        if type(rows[0][0]) is not bytes:
            raise self._wrong_type(table)
        return rows[0][0]

    def scan(self, table: str, start: Key, end: Key, limit: int) -> list[tuple[Key, bytes]]:
        """At most `limit` rows (key, value) with start <= key < end, in key order. Raises Corrupt, Unavailable."""
        found = self._query(connections.SCAN, table, (start, end, limit))
        self._check(table, found)
        return found

    def heads(
        self, table: str, start: Key, end: Key, limit: int, head_bytes: int
    ) -> list[tuple[Key, bytes, int]]:
        """As `scan`, but each row is (key, first `head_bytes` of the value, length of the whole value)."""
        found = self._query(connections.HEADS, table, (head_bytes, start, end, limit))
        self._check(table, found)
        return found

    def around(self, table: str, key: Key) -> list[tuple[Key, bytes]]:
        """The last row before `key` and the first from it on, as far as they exist. Raises Corrupt, Unavailable."""
        found = self._query(connections.AROUND, table, (key, key))
        self._check(table, found)
        return found

    def _check(self, table: str, rows: list[tuple[Any, ...]]) -> None:
        """Raise Corrupt if a key or value in these rows has the wrong type."""
        kind = KEY_TYPE[table]
        for row in rows:
            if type(row[0]) is not kind or type(row[1]) is not bytes:
                raise self._wrong_type(table)

    def last(self, table: str) -> Key | None:
        """The greatest committed key of the table; None if it is empty. Raises Corrupt, Unavailable."""
        rows = self._query(connections.LAST, table, ())
        if rows and type(rows[0][0]) is not KEY_TYPE[table]:
            raise self._wrong_type(table)
        return rows[0][0] if rows else None

    def _wrong_type(self, table: str) -> Corrupt:
        """Return the error for a value of the wrong type. SQLite stores a type with every value, which a flipped bit
        can change."""
        return Corrupt(
            f"this peer's metadata in {self._path} is damaged: table {table} holds a value of the wrong type."
            " Other peers may have the data. Check this peer's disk"
        )

    def _query(
        self, queries: dict[str, str], table: str, parameters: tuple[Key, ...]
    ) -> list[tuple[Any, ...]]:
        """Run a query: on the event loop in the loop's snapshot if it has one, otherwise on a spare connection, which
        may block. Raises Corrupt for a damaged file, after calling `damaged`; Corrupt with the code UNREADABLE for an
        I/O error; Unavailable for any other error, and after `close`."""
        if self._closed:  # a connection would create a new file if the database was moved away
            raise Unavailable("this peer is shutting down")
        if table in self.absent:
            return []
        sql = queries[table]
        try:
            if threading.get_ident() == self._loop_thread:
                with self._turn:
                    if self._shown is not None:
                        if self._cache.impatient:
                            return self._in_parts(self._shown, sql, parameters)
                        begun_s = self._cache.clock()
                        rows = self._shown.execute(sql, parameters).fetchall()
                        if self._cache.clock() - begun_s >= WAITED_S:
                            self._cache.took_long()
                        return rows
            try:
                reader = self._spare.pop()  # the connection used last has its statements cached
            except IndexError:
                with self._monitor.watched():
                    reader = connections.reader(self._path, self._options)
            try:
                with self._monitor.reading():
                    return reader.execute(sql, parameters).fetchall()
            finally:
                self._spare.append(reader)
                if self._closed:
                    self._close_spare()
        except sqlite3.Error as error:
            code = code_of(error) & 0xFF
            if code in DAMAGE:
                self._damaged(f"the metadata database {self._path} is damaged: {error}")
            if code in (*DAMAGE, sqlite3.SQLITE_IOERR):
                raise Corrupt(
                    f"this peer cannot read its metadata in {self._path}: {error}. Other peers may have the"
                    " data. Check this peer's disk",
                    code=None if code in DAMAGE else UNREADABLE,
                ) from error
            raise Unavailable(
                f"this peer cannot read its metadata in {self._path} now: {error}; try another peer"
            ) from error

    def _in_parts(
        self, snapshot: connections.Snapshot, sql: str, parameters: tuple[Key, ...]
    ) -> list[tuple[Any, ...]]:
        """Run a query, but raise Cold once it has waited for the disk."""
        rows: list[tuple[Any, ...]] = []
        with closing(snapshot.execute(sql, parameters)) as cursor:
            while True:
                rows += (some := cursor.fetchmany(ROWS_A_CHECK))
                self._cache.check()
                if len(some) < ROWS_A_CHECK:
                    return rows

    def close(self) -> None:
        """Close all connections; later queries raise Unavailable. Call it after the writer thread has ended. A thread
        that still reads closes its connection itself."""
        self._closed = True
        with self._turn:
            self._shown = None
        for snapshot in self._snapshots:
            snapshot.close()
        self._close_spare()

    def _close_spare(self) -> None:
        """Close all spare connections."""
        with suppress(IndexError):  # the deque is empty; several threads may be emptying it
            while True:
                self._spare.pop().close()
