"""The metadata database's schema, its SQL, and its kinds of connection: the writer's, readers', snapshots.

`sqlite` writes through these connections, `sqlite_readers` reads through them, and `offline` uses the queries.
"""

import os
import sqlite3
import threading
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from time import monotonic

from atoll.errors import Corrupt, StartupError
from peer.base.lanes import EVERY_KEY
from peer.base.system import exists
from peer.storage.durable import sync_directory
from peer.storage.rows import BYTES_TABLES, INT_TABLES, LATER_TABLES, TABLES, Key, Write
from peer.storage.syscalls import COPY_ON_WRITE, file_system
from ring.levels import NEEDS

FORMATS = tuple(needed.database for needed in NEEDS.values())
"""The database formats that this version opens. A new database has the first; `Writer.write` may raise it.

Format 1 had no checksums in `meta` and `commits`, format 2 none in `refs`. Later formats are as 3, but hold rows
that earlier software would misread, or delete as garbage. Formats 7 and 9 add tables (`LATER_TABLES`).
"""
APPLICATION_ID = 0x41544F4C  # "ATOL", in the file's header
PAGE_BYTES = 4096
BUSY_MS = 5000
"""How long a statement waits for a lock: the default of `sqlite3`."""

ZEROED_BYTES = 4 * PAGE_BYTES
"""An estimate of the overflow pages that the deletion of a small object writes to the log."""

MULTI_ROWS = 64
"""Most rows that one statement writes. The statement for each number of rows is prepared once, when first needed."""


@dataclass(frozen=True, slots=True)
class SqliteOptions:
    """Sizes and limits. A peer runs with the defaults; tests shrink them."""

    synchronous: str = "FULL"  # OFF where only speed is measured; a peer never sets it
    cache_bytes: int = 16 << 20  # the writer's page cache: inner pages and the leaves being filled
    reader_cache_bytes: int = 4 << 20  # of each reader; the kernel's cache is behind it
    queue_soft_bytes: int = 8 << 20  # above either of these two limits: congested
    queue_soft_batches: int = 4096
    queue_hard_bytes: int = 64 << 20  # above either of these two limits: saturated, commits fail (ROW-8)
    queue_hard_batches: int = 65536
    gather_s: float = 0.001  # how long a busy writer waits for as many batches as its last group had
    gather_from: int = 4  # it waits only if that group had this many, so that a single client never waits
    wal_soft_bytes: int = 64 << 20  # a checkpoint begins
    wal_least_bytes: int = 1 << 20  # ... or earlier, down to this, as free space becomes scarce
    wal_rest_bytes: int = 2 << 20  # so little is left that the writer copies it itself, in some milliseconds
    wal_hard_bytes: int = 256 << 20  # the bound of the log: the writer waits for the checkpoint
    readers_wait_s: float = 10.0  # ... and so long for the reads that still use the log
    rebuild_bytes: int = 64 << 20  # a database that holds more is not rebuilt
    erase_after_s: float = 21_600.0  # by then the files hold nothing of a deleted small object


GET = {t: f"select v from {t} where k = ?" for t in TABLES}
# A key whose type has flipped keeps its checksum, and is out of order. In the index it reads as a damaged entry.
_ROW = {**dict.fromkeys(TABLES, "k, v"), "keys": "k, case typeof(k) when 'blob' then v else x'' end"}
SCAN = {t: f"select {_ROW[t]} from {t} where k >= ? and k < ? order by k limit ?" for t in TABLES}
AROUND = {
    t: f"select * from (select {_ROW[t]} from {t} where k < ? order by k desc limit 1)"
    f" union all select * from (select {_ROW[t]} from {t} where k >= ? order by k limit 1)"
    for t in TABLES
}
HEADS = {
    t: f"select k, substr(v, 1, ?), length(v) from {t} where k >= ? and k < ? order by k limit ?"
    for t in TABLES
}
LAST = {t: f"select k from {t} order by k desc limit 1" for t in TABLES}


def absent_tables(database_format: int) -> tuple[str, ...]:
    """The tables that a database of this format lacks."""
    return tuple(table for table, since in LATER_TABLES.items() if database_format < since)


@cache
def _put_sql(table: str, n: int) -> str:
    """The statement that inserts or replaces `n` rows."""
    rows = ",".join(["(?,?)"] * n)
    return f"insert into {table}(k, v) values {rows} on conflict(k) do update set v = excluded.v"


@cache
def _delete_sql(table: str, n: int) -> str:
    """The statement that deletes `n` rows by key."""
    return f"delete from {table} where k in ({','.join('?' * n)})"


def is_exclusive(path: Path) -> bool:
    """Whether a peer locks other processes out of this database, so that SQLite keeps the log's index in memory.

    Otherwise that index is a mapped file. On a full copy-on-write file system, even a read could die of SIGBUS by
    changing it.
    """
    with suppress(OSError):  # SQLite reports it
        return file_system(path.parent).name in COPY_ON_WRITE
    return False


def connect(path: Path, cache_bytes: int, statements: int) -> sqlite3.Connection:
    """A connection without implicit transactions that any thread may use, one at a time. `statements` is the number of
    prepared statements that it caches. It creates a missing file, and returns text as bytes."""
    connection = sqlite3.connect(
        path.absolute().as_uri() + ("?vfs=unix-excl" if is_exclusive(path) else ""),
        uri=True,
        isolation_level=None,
        check_same_thread=False,
        cached_statements=statements,
    )
    # A flipped bit can turn a blob into text. Its checksum must find that, not a UTF-8 decoder.
    connection.text_factory = bytes
    try:
        connection.execute(f"pragma cache_size = -{cache_bytes >> 10}")
    except BaseException:
        connection.close()
        raise
    return connection


def written_files(path: Path) -> tuple[Path, Path]:
    """The two files that commits and checkpoints write to: the write-ahead log, and the database at `path`."""
    return path.with_name(path.name + "-wal"), path


def reader(path: Path, options: SqliteOptions) -> sqlite3.Connection:
    """A connection that refuses writes. Opening it still creates the file if that is missing."""
    connection = connect(path, options.reader_cache_bytes, 64)
    connection.execute("pragma query_only = on")
    return connection


class Snapshot:
    """A read-only connection that keeps one read transaction open from `begin` to `end`.

    SQLite takes its locks in `begin`. Reads before `end` all see the same state of the database and take no lock. If
    the log holds anything uncopied when a snapshot begins, no commit can restart the log before the snapshot ends.
    """

    def __init__(self, path: Path, options: SqliteOptions) -> None:
        """Open the connection, without a transaction. Creates the file if it is missing."""
        self._db = reader(path, options)
        self.execute = self._db.execute

    def begin(self) -> None:
        """Begin to read the present state of the database. Raises sqlite3.Error; then no transaction is open."""
        self._db.execute("begin")
        try:
            self._db.execute("select id from commits").fetchall()  # the first query takes the locks
        except sqlite3.Error:
            self.end()
            raise

    def end(self) -> None:
        """End the read transaction, if one is open."""
        if self._db.in_transaction:
            self._db.execute("rollback")  # works on a damaged database, too

    def close(self) -> None:
        """End the read transaction, if one is open, and close the connection."""
        self.end()
        self._db.close()


def _crc(sequence: int) -> int:
    """The checksum that is stored with the last commit's number. A peer relies on that number to recognise an old copy
    of its database."""
    return zlib.crc32(sequence.to_bytes(8, "big", signed=True))


def last_commit(db: sqlite3.Connection, path: Path) -> int:
    """The number of the last commit. Raises Corrupt, sqlite3.Error."""
    found = db.execute("select sequence, crc from commits").fetchall()
    if len(found) != 1 or type(found[0][0]) is not int or found[0][1] != _crc(found[0][0]):
        raise Corrupt(f"the number of the last commit in {path} does not match its checksum")
    return found[0][0]


class Writer:
    """The connection of the writer thread: creates the file, writes groups, finishes checkpoints."""

    def __init__(self, path: Path, options: SqliteOptions) -> None:
        """Open or create the database. Raises sqlite3.Error, OSError; Corrupt if it is not a peer's, or its commit
        number is damaged; StartupError for an unknown format, or a file system that cannot hold a write-ahead log."""
        self.sequence = 0
        self.format = FORMATS[0]
        self._path = path
        self.wal_bytes = 0  # estimated size of the log's part in use; each finished checkpoint corrects it
        self.file_bytes = 0
        self.has_deleted_side = False  # in the last `write`
        created = not exists(path)
        self._db = connect(path, options.cache_bytes, 2 * MULTI_ROWS * len(TABLES) + 16)
        try:
            self._set_up(path, options, created)
            self.measure()
            # Closing any descriptor of the file drops the locks that SQLite holds on it, so this one stays open until
            # all connections are closed.
            self.file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except BaseException:
            self._db.close()
            raise

    def _set_up(self, path: Path, options: SqliteOptions, created: bool) -> None:
        """Configure the connection, create the tables of a new database, and check format and checksum of an existing
        one. Sets `format` and `sequence`. `created`: the file is new, so its directory is synced. Raises StartupError,
        Corrupt, sqlite3.Error, OSError."""
        db = self._db
        db.execute(f"pragma page_size = {PAGE_BYTES}")
        if self.pages() == 0:
            db.execute("pragma auto_vacuum = incremental")
        self.moves_pages: bool = db.execute("pragma auto_vacuum").fetchone()[0] != 0
        mode = db.execute("pragma journal_mode = wal").fetchone()[0]
        if mode != b"wal":
            raise StartupError(
                f"{path}: this file system cannot hold a write-ahead log (mode {mode.decode()}); give a directory on a local"
                " disk as --data"
            )
        db.execute(f"pragma synchronous = {options.synchronous}")
        db.execute("pragma wal_autocheckpoint = 0")  # the checkpointer's work
        db.execute(f"pragma journal_size_limit = {options.wal_hard_bytes}")
        db.execute("pragma secure_delete = on")  # `sqlite_erasing` does the rest
        db.execute("pragma temp_store = memory")
        version = db.execute("pragma user_version").fetchone()[0]
        if version == 0 and db.execute("select count(*) from sqlite_master").fetchone()[0] == 0:
            self._create()
            version = FORMATS[0]
        if db.execute("pragma application_id").fetchone()[0] != APPLICATION_ID:
            raise Corrupt(f"{path} is a database, but not one of a peer")
        if version not in FORMATS:
            age = "a newer" if version > FORMATS[-1] else "an older"
            read = " and ".join(map(str, FORMATS))
            raise StartupError(
                f"{path} was written by {age} version of Atoll (format {version}, this one reads {read}): run the peer"
                " with that version, or start a new one on an empty directory"
            )
        self.format = version
        self.sequence = last_commit(db, path)
        if created:
            sync_directory(path.parent)

    def _create(self) -> None:
        """Create the tables of a new database."""
        db = self._db
        db.execute("begin immediate")
        self._add_tables(table for table in BYTES_TABLES if table not in LATER_TABLES)
        for table in INT_TABLES:
            db.execute(f"create table {table}(k integer primary key, v blob not null)")
        db.execute(
            "create table commits(id integer primary key, sequence integer not null, crc integer not null)"
        )
        db.execute("insert into commits values (0, 0, ?)", (_crc(0),))
        db.execute(f"pragma application_id = {APPLICATION_ID}")
        db.execute(f"pragma user_version = {FORMATS[0]}")
        db.execute("commit")

    def _add_tables(self, tables: Iterable[str]) -> None:
        for table in tables:
            self._db.execute(
                f"create table if not exists {table}(k blob primary key, v blob not null) without rowid"
            )

    def write(self, batches: Iterable[Sequence[Write]], least_format: int = 0) -> int:
        """Commit the batches as one transaction, and advance `sequence`. Return the number of distinct keys put or deleted.

        Of several writes to a key only the last is executed. The transaction also raises the database's format to at
        least `least_format` (ROW-9). After a sqlite3.Error call `roll_back`: the transaction may still be open.
        """
        folded: dict[str, dict[Key, bytes | None]] = {}
        for batch in batches:
            for table, key, value in batch:
                if table in folded:
                    folded[table][key] = value
                else:
                    folded[table] = {key: value}
        execute = self._db.execute
        execute("begin immediate")
        if absent := absent_tables(self.format):
            least_format = max([least_format, *(LATER_TABLES[table] for table in absent if table in folded)])
            self._add_tables(table for table in absent if LATER_TABLES[table] <= least_format)
        rows = written = 0
        self.has_deleted_side = None in folded.get("side", {}).values()
        for table, writes in folded.items():
            if EVERY_KEY in writes:
                self._empty(table)
            puts: list[Key | bytes] = []
            deletes: list[Key] = []
            for item in writes.items():
                if item[1] is None:
                    deletes.append(item[0])
                else:
                    puts += item  # type: ignore[arg-type]
                    written += len(item[1])
            for i in range(0, len(puts), 2 * MULTI_ROWS):
                some = puts[i : i + 2 * MULTI_ROWS]
                execute(_put_sql(table, len(some) // 2), some)
            for i in range(0, len(deletes), MULTI_ROWS):
                gone = deletes[i : i + MULTI_ROWS]
                execute(_delete_sql(table, len(gone)), gone)
            written += len(deletes) * ZEROED_BYTES if table == "side" else 0
            rows += len(writes)
        sequence = self.sequence + 1
        execute("update commits set sequence = ?, crc = ? where id = 0", (sequence, _crc(sequence)))
        if least_format > self.format:
            assert least_format in FORMATS, f"format {least_format} is not known here"
            execute(f"pragma user_version = {least_format}")
        execute("commit")
        self.format = max(self.format, least_format)
        self.sequence += 1
        self.wal_bytes += written + (rows + 2) * PAGE_BYTES
        return rows

    def _empty(self, table: str) -> None:
        """Delete all rows, without writing zeros for the whole table to the log."""
        self._db.execute("pragma secure_delete = fast")
        try:
            self._db.execute(f"delete from {table}")
        finally:
            self._db.execute("pragma secure_delete = on")

    def drop_cache(self) -> None:
        self._db.execute("pragma shrink_memory")

    def roll_back(self) -> None:
        """End the transaction of a failed `write`, unless SQLite has rolled it back itself."""
        if self._db.in_transaction:
            self._db.execute("rollback")

    def sync(self) -> None:
        """Sync the database file, with what checkpoints have copied to it. From any thread. Raises OSError."""
        os.fdatasync(self.file)

    def finish_checkpoint(self) -> None:
        """Copy the rest of the log into the database, as far as readers allow, and update `wal_bytes`. That is 0 if all
        of the log is copied; the next write can then restart the log. Raises sqlite3.Error."""
        busy, frames, copied = self._db.execute("pragma wal_checkpoint(passive)").fetchone()
        self.wal_bytes = 0 if not busy and frames == copied else frames * PAGE_BYTES

    def release_log(self, *, truncate: bool = False) -> None:
        """As `finish_checkpoint`, but `wal_bytes` is 0 only if no read uses the log, so that the next write is certain to
        restart it. `truncate` also empties its file then. Does not wait. Raises sqlite3.Error."""
        self._db.execute("pragma busy_timeout = 0")
        try:
            mode = "truncate" if truncate else "restart"
            busy, frames, _ = self._db.execute(f"pragma wal_checkpoint({mode})").fetchone()
        finally:
            self._db.execute(f"pragma busy_timeout = {BUSY_MS}")
        self.wal_bytes = max(frames, 1) * PAGE_BYTES if busy else 0

    def spare_log_bytes(self) -> int:
        """About how much the log can grow within its file."""
        return max(0, written_files(self._path)[0].stat().st_size - self.wal_bytes)

    def measure(self) -> None:
        """Update the bytes of the pages that hold rows, of the free ones, and of the files. Raises sqlite3.Error."""
        self.unused_bytes: int = self._db.execute("pragma freelist_count").fetchone()[0] * PAGE_BYTES
        self.used_bytes: int = max(0, self.pages() * PAGE_BYTES - self.unused_bytes)
        with suppress(OSError):
            self.file_bytes = sum(path.stat().st_size for path in written_files(self._path))

    def drop_pages(self, count: int) -> float:
        """Commit a database that is shorter by up to so many free pages. Return the seconds that this took before
        the commit. Needs `moves_pages`. Raises as `write`."""
        begun_s = monotonic()
        # `execute` would stop after a page.
        self._db.executescript(f"begin immediate; pragma incremental_vacuum({count})")
        took_s = monotonic() - begun_s
        self._db.execute("commit")
        self.wal_bytes += (2 * count + 2) * PAGE_BYTES
        return took_s

    def rebuild(self, within_s: float) -> bool:
        """Commit a copy of the database that has no free pages, and `moves_pages`. Return False if that was interrupted
        for taking too long. Raises as `write`."""
        if not self.moves_pages:
            self._db.execute("pragma auto_vacuum = incremental")
        timer = threading.Timer(within_s, self._db.interrupt)
        timer.start()
        try:
            self._db.execute("vacuum")
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
                raise
            return False
        finally:
            timer.cancel()
            timer.join()
            self.wal_bytes += self.used_bytes
        self.moves_pages = True
        return True

    def excess_bytes(self) -> int:
        """Bytes by which the database file will shrink when all of the log is copied."""
        return max(0, os.fstat(self.file).st_size - self.pages() * PAGE_BYTES)

    def growth_bytes(self) -> int:
        """Bytes by which the database file will grow when the log is copied."""
        return max(0, self.pages() * PAGE_BYTES - self._path.stat().st_size)

    def pages(self) -> int:
        """Size of the database in pages, including new pages that are only in the log so far."""
        return int(self._db.execute("pragma page_count").fetchone()[0])

    def close(self) -> None:
        """Close the connection. Call it after all other connections of this process to the database are closed."""
        self._db.close()
        os.close(self.file)
