"""A stopped peer's database and segments, read-only: nothing is sealed, cut or checkpointed. SQLite may still create
its `-wal` and `-shm` files, and write to the latter.

Damage is reported to `problem` and skipped, so that the rest is still found.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

from atoll.errors import Corrupt, NotFound, Unavailable
from peer.base.buffers import HEADER_BYTES, Buffer
from peer.base.system import exists
from peer.storage.records import Extent, verified_name
from peer.storage.rows import Key
from peer.storage.segmentdir import records_in
from peer.storage.sqlite_connections import (
    BUSY_MS,
    GET,
    SCAN,
    absent_tables,
    is_exclusive,
    last_commit,
    written_files,
)
from peer.storage.sqlite_padding import LOG_HEADER_BYTES

PAGE_ROWS = 1000
COPY_TRIES = 5
_BACKWARDS = {t: f"select k, v from {t} where k >= ? and k < ? order by k desc limit ?" for t in SCAN}
_FINER_BYTES = 16
"""The keys that are tried behind damage are longer than the last readable one by this much, as the next ones may be."""

Row = tuple[bytes, bytes]
Problem = Callable[[str], None]


def _copy_database(path: Path, directory: str) -> None:
    """Copy the database, then its log. Checkpoints meanwhile do no harm, because the log has their pages. But if the log
    starts anew, which changes its header, copy both again."""
    log = written_files(path)[0]
    for _ in range(COPY_TRIES):
        header = _header_of(log)
        shutil.copy(path, directory)
        Path(directory, log.name).unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            shutil.copy(log, directory)
        if _header_of(log) == header:
            return
    raise Unavailable(f"{path} changes too fast to be read; stop its peer")


def _header_of(log: Path) -> bytes:
    with suppress(FileNotFoundError), log.open("rb") as file:
        return file.read(LOG_HEADER_BYTES)
    return b""


class OfflineRows:
    """The committed rows of a database whose peer does not run, its log included.

    If SQLite cannot read the database in place, as on a read-only file system or while its peer runs on btrfs or ZFS, a
    temporary copy is read, which `close` removes.
    """

    def __init__(
        self,
        path: Path,
        problem: Problem = lambda text: None,
        *,
        ignore_log: bool = False,
        in_place: bool = False,
    ) -> None:
        """Open the database at `path`, read-only. `problem` is called with a message when a later read fails. Raises
        NotFound if there is no file, Corrupt if it is not a readable database, OSError or Unavailable if the temporary
        copy cannot be made. With `in_place`, none is made."""
        if not exists(path):
            raise NotFound(f"there is no metadata database {path}")
        self._path = path
        self._problem = problem
        self._mode = "immutable=1" if ignore_log else "mode=ro"
        self._copy: tempfile.TemporaryDirectory[str] | None = None
        try:
            self._connection = self._open(path)
        except sqlite3.OperationalError as error:
            if in_place:
                raise Unavailable(f"{path} cannot be read in place: {error}") from error
            self._copy = tempfile.TemporaryDirectory(prefix="atoll-recover-")
            _copy_database(path, self._copy.name)
            self._connection = self._open_copy(Path(self._copy.name) / path.name)
        except sqlite3.DatabaseError as error:
            raise Corrupt(f"{path} is not a readable database: {error}") from error

    def _open(self, path: Path) -> sqlite3.Connection:
        """Open the database read-only, and read one row to check it. Raises sqlite3.DatabaseError."""
        wait_s = 0 if is_exclusive(path) else BUSY_MS / 1000
        connection = sqlite3.connect(
            f"file:{quote(str(path))}?{self._mode}", timeout=wait_s, uri=True, check_same_thread=False
        )
        connection.text_factory = bytes
        try:
            connection.execute(GET["meta"], (b"",)).fetchall()
            self._absent = absent_tables(connection.execute("pragma user_version").fetchone()[0])
        except BaseException:
            connection.close()
            raise
        return connection

    def _open_copy(self, path: Path) -> sqlite3.Connection:
        """Open `path`, the temporary copy of the database. Raises Corrupt if it cannot be read."""
        try:
            return self._open(path)
        except sqlite3.DatabaseError as error:
            raise Corrupt(f"{self._path} is not a readable database: {error}") from error

    def close(self) -> None:
        """Close the database, and remove the temporary copy if there is one."""
        self._connection.close()
        if self._copy is not None:
            self._copy.cleanup()

    @property
    def sequence(self) -> int:
        """The number of the last commit. Raises Corrupt."""
        try:
            return last_commit(self._connection, self._path)
        except sqlite3.DatabaseError as error:
            raise Corrupt(f"{self._path} is not a readable database: {error}") from error

    def get(self, table: str, key: Key) -> bytes | None:
        """The key's value; None if it has no row. Damage or a read error is reported to `problem`, and gives None,
        too."""
        if table in self._absent:
            return None
        try:
            rows = self._connection.execute(GET[table], (key,)).fetchall()
        except sqlite3.DatabaseError as error:
            self._problem(f"{self._path}: {error}")
            return None
        return rows[0][0] if rows else None

    def scan(self, table: str, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows with start <= key < end, in key order. Damage is reported to `problem`, and the scan goes on behind
        it. Left out are the rows that SQLite reaches only through a damaged page, and perhaps those between two damaged
        pages whose keys are close together."""
        while start < end and table not in self._absent:
            try:
                page = self._connection.execute(SCAN[table], (start, end, PAGE_ROWS)).fetchall()
            except sqlite3.DatabaseError as error:
                # A failed query returns none of its rows, so those before the damage are read one by one.
                while row := self._one(SCAN[table], start, end):
                    yield row
                    start = row[0] + b"\0"
                self._problem(f"{self._path}: some rows behind {start.hex()} cannot be read: {error}")
                if (row := self._behind_damage(table, start, end)) is None:
                    return
                yield row
                start = row[0] + b"\0"
                continue
            yield from page
            if len(page) < PAGE_ROWS:
                return
            start = page[-1][0] + b"\0"

    def _behind_damage(self, table: str, start: bytes, end: bytes) -> Row | None:
        """The first readable row that is found behind the damage at `start`, and before `end`; None if none is found.

        SQLite does not tell where the damage ends. So this tries keys ever further from `start`. From the first one that
        has a readable row before it, it goes back row by row until it meets damage.
        """
        found = None
        for before in _keys_between(start, end):
            while row := self._one(_BACKWARDS[table], start, before):
                found, before = row, row[0]
            if found is not None:
                break
        return found

    def _one(self, query: str, start: bytes, end: bytes) -> Row | None:
        """The first row of a query for start <= key < end. None if there is no row, if it cannot be read, or if damage
        has moved its key out of that range. Nothing is reported to `problem`."""
        try:
            row: Row | None = self._connection.execute(query, (start, end, 1)).fetchone()
        except sqlite3.DatabaseError:
            return None
        return row if row is not None and isinstance(row[0], bytes) and start <= row[0] < end else None


def _keys_between(start: bytes, end: bytes) -> Iterator[bytes]:
    """Ascending keys behind `start`, the last of which is `end`. Read as fractions, each is a quarter further from
    `start` than the one before: some 25 keys for each byte of their length."""
    size = max(len(start), len(end)) + _FINER_BYTES
    low, high = (int.from_bytes(key.ljust(size, b"\0"), "big") for key in (start, end))
    distance = 1
    while low + distance < high:
        yield (low + distance).to_bytes(size, "big")
        distance += distance // 4 + 1
    yield end


class OfflineSegments:
    """The segments of a stopped peer."""

    def __init__(self, path: Path, problem: Problem = lambda text: None) -> None:
        """`path` is the directory of segments. `problem` is called with a message for each file that cannot be opened,
        and for each read error of `scan`."""
        self._path = path
        self._problem = problem
        self._reported: set[Path] = set()

    def read(self, extent: Extent, name: bytes) -> bytes:
        """Return the verified payload: a chunk, or a fragment with its trailer.

        Raises NotFound if there is no such segment, Corrupt if the extent does not hold it or cannot be read."""
        for ending in ("seg", "open"):
            path = self._path / f"{extent.segment:08d}.{ending}"
            try:
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            except OSError as error:
                self._cannot_open(path, error)
                raise Corrupt(f"segment {extent.segment}: {error.strerror}") from error
            try:
                return self._record(fd, extent, name)
            except OSError as error:
                raise Corrupt(f"segment {extent.segment}: {error.strerror}") from error
            finally:
                os.close(fd)
        raise NotFound(f"there is no segment {extent.segment}")

    @staticmethod
    def _record(fd: int, extent: Extent, name: bytes) -> bytes:
        """Return the verified payload of one record in the segment file `fd`. Raises Corrupt or OSError."""
        record = os.pread(fd, HEADER_BYTES + extent.length, extent.offset)
        if verified_name(memoryview(record), extent.length) != name:
            raise Corrupt(f"{extent} does not hold the chunk")
        return record[HEADER_BYTES:]

    def scan(self) -> Iterator[tuple[bytes, Extent]]:
        """Yield (name, extent) of every intact record in all segments; a name of 34 bytes is a fragment's.

        Records are found by their headers, without rows; damaged bytes are skipped in steps of 4 KiB. A file that cannot
        be opened is skipped. A missing directory yields nothing, and is not reported."""
        try:
            paths = sorted(self._path.iterdir())
        except FileNotFoundError:
            return
        except OSError as error:
            self._cannot_open(self._path, error)
            return
        buffer = Buffer()
        for path in paths:
            if path.suffix in (".open", ".seg") and path.stem.isdigit():
                try:
                    with path.open("rb", buffering=0) as file:
                        yield from records_in(
                            file.fileno(), int(path.stem), buffer, partial(self._unreadable, path)
                        )
                except OSError as error:
                    self._cannot_open(path, error)

    def _cannot_open(self, path: Path, error: OSError) -> None:
        """Report to `problem` that `path` cannot be opened; once for each path."""
        if path not in self._reported:
            self._reported.add(path)
            self._problem(f"{path}: cannot be opened: {error.strerror}")

    def _unreadable(self, path: Path, offset: int, error: OSError) -> None:
        """Report a read error to `problem`."""
        self._problem(f"{path}: cannot be read at {offset}: {error.strerror}")
