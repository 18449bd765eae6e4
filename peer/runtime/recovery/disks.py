"""The data directories of stopped peers, read-only: one directory (`Disk`), and the registers (`Copies`) and chunks
(`ChunkIndex`) in several."""

import heapq
import sqlite3
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import groupby, repeat
from pathlib import Path
from typing import NamedTuple, Self

from atoll.errors import AtollError, Corrupt, NotFound
from peer.base.system import is_dir
from peer.replication import meta
from peer.replication.chunks.rows import chunk_key, decode_chunk_row, tables_of
from peer.replication.value import NEVER_WRITTEN, Accepted, decode_row, payload_of
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.recovery.decoding import fragment_names, restored
from peer.storage.datadir import DataDir
from peer.storage.offline import OfflineRows, OfflineSegments
from peer.storage.records import Extent
from ring.epoch import Epoch

PROBLEMS_KEPT = 100


class Disk:
    """One data directory, locked while it is open, so that no peer starts there. `problems` has up to PROBLEMS_KEPT
    sentences about what could not be read."""

    def __init__(self, path: Path) -> None:
        """Lock and open the directory. Raises StartupError if a peer runs there, NotFound if it is no peer's data
        directory, OSError if it cannot be opened. A missing or damaged database is only noted in `problems`; `rows` is
        None then."""
        if not (is_dir(path / "rows") or is_dir(path / "segments")):
            raise NotFound(f"{path} is not a peer's data directory")
        self.path = path
        self.problems: list[str] = []
        self._lock = ExitStack()
        self._lock.enter_context(DataDir.locked(path))
        self.rows: OfflineRows | None = None
        try:
            self.rows = stale_log.open_rows(path, self.problem)
        except (NotFound, Corrupt) as error:
            self.problem(f"{error}; its chunks can be read, but not its buckets and objects")
        with suppress(Corrupt):  # whoever reads the damaged rows reports that
            if self.rows and watermark.is_older(self.rows, watermark.read(path / "segments")):
                self.problem(f"the database of {path} is older than the disk, so it lacks the latest changes")
        self.segments = OfflineSegments(path / "segments", self.problem)

    def problem(self, text: str) -> None:
        """Add a sentence about unreadable data to `problems`, unless that has PROBLEMS_KEPT already."""
        if len(self.problems) < PROBLEMS_KEPT:
            self.problems.append(text)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the database, and release the directory's lock."""
        self.close()

    def close(self) -> None:
        """Close the database, and release the lock on the data directory."""
        if self.rows is not None:
            self.rows.close()
        self._lock.close()

    def epoch(self) -> Epoch | None:
        """The newest ring that this peer knew; None if it knew none or its row cannot be read. Damage is noted in
        `problems`."""
        if self.rows is None:
            return None
        try:
            stored = self.rows.get("meta", b"epoch")
            return Epoch.decode(meta.value_of(b"epoch", stored)) if stored is not None else None
        except (AtollError, ValueError) as error:
            self.problem(f"{self.path}: its ring cannot be read: {error}")
            return None

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows of registers with start <= key < end, in key order. Yields nothing without a readable database.
        Damage is noted in `problems`, and the scan goes on behind it."""
        if self.rows is not None:
            yield from self.rows.scan("rows", start, end)

    def chunk(self, key: bytes) -> bytes | None:
        """The verified bytes of the chunk or fragment with this row key; None if its row or its bytes are missing or
        damaged."""
        return None if self.rows is None else read_chunk(self.rows, self.segments, key)


def read_chunk(rows: OfflineRows, segments: OfflineSegments, key: bytes) -> bytes | None:
    """As `Disk.chunk`."""
    row = rows.get(tables_of(key[2:]).chunks, key)
    if row is not None:
        with suppress(AtollError, ValueError):
            return segments.read(decode_chunk_row(key, row)[1], key[2:])
    return None


def chunk_by_rows(
    readers: Sequence[Callable[[bytes], bytes | None]], name: bytes, epoch: Epoch
) -> bytes | None:
    """The verified bytes of a chunk, from a copy or from fragments. `readers` has for each disk what `Disk.chunk` is."""

    def found(names: Iterable[bytes]) -> Iterator[bytes]:
        keys = (chunk_key(one, epoch.partition_power) for one in names)
        return (data for key in keys for read in readers if (data := read(key)) is not None)

    copy = next(found([name]), None)
    if copy is not None:
        return copy
    return restored(name, found(fragment_names(name, epoch.code.k if epoch.code else 0)))


class Register[D](NamedTuple):
    """A row key, and the intact copies of its row on the disks that hold the highest ballot; none if all are damaged."""

    row: bytes
    newest: dict[D, Accepted]

    @property
    def payload(self) -> bytes | None:
        """None if the value was deleted, or has no intact copy."""
        return next((payload_of(accepted.value) for accepted in self.newest.values()), None)


class Copies[D]:
    """The registers that several disks hold together."""

    def __init__(
        self, scans: dict[D, Callable[[bytes, bytes], Iterable[tuple[bytes, bytes]]]],
        damaged: Callable[[D, Corrupt], None] = lambda disk, error: None, *, skips_never_written: bool = False,
    ) -> None:  # fmt: skip
        """`scans` has for each disk what `Disk.scan` is. `damaged` is told of each damaged row, which is skipped."""
        self._skips_never_written = skips_never_written
        self._scans = scans
        self._damaged = damaged

    def registers(self, start: bytes, end: bytes) -> Iterator[Register[D]]:
        """The registers with start <= row key < end, in key order."""
        scans = [zip(scan(start, end), repeat(disk)) for disk, scan in self._scans.items()]
        for key, rows in groupby(heapq.merge(*scans, key=lambda one: one[0][0]), key=lambda one: one[0][0]):
            held: dict[D, Accepted] = {}
            for (_, row), disk in rows:
                try:
                    held[disk] = decode_row(key, row)
                except Corrupt as error:
                    self._damaged(disk, error)
            if self._skips_never_written:
                held = {disk: one for disk, one in held.items() if one.value != NEVER_WRITTEN}
            ballot = max((accepted.ballot for accepted in held.values()), default=None)
            yield Register(key, {disk: one for disk, one in held.items() if one.ballot == ballot})

    def payloads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes | None]]:
        """`peer.objects.keyrows.Payloads`."""
        return ((register.row, register.payload) for register in self.registers(start, end))

    def register(self, row: bytes) -> Register[D]:
        return next(self.registers(row, row + b"\0"), Register(row, {}))


class ChunkIndex:
    """An index of all chunks and fragments on all disks, found by their records. It finds those that have no row. It
    is built when it is first used, which reads all segments."""

    def __init__(self, disks: Sequence[Disk]) -> None:
        """Create a temporary folder for the index; `close` deletes it."""
        self._disks = disks
        self._found: sqlite3.Connection | None = None
        self._folder = tempfile.TemporaryDirectory(prefix="atoll-recover-")

    def close(self) -> None:
        """Close the index, and delete its temporary folder."""
        if self._found is not None:
            self._found.close()
        self._folder.cleanup()

    def chunk(self, name: bytes) -> bytes | None:
        """The verified bytes of a chunk, from a copy or from fragments; None if the disks hold too little of it. The
        first call reads all segments, to build the index."""
        copy = next(self._payloads([name]), None)
        return restored(name, self._payloads(fragment_names(name))) if copy is None else copy

    def _payloads(self, names: Iterable[bytes]) -> Iterator[bytes]:
        if self._found is None:
            self._found = self._scan()
        for name in names:
            places = self._found.execute("select disk, extent from found where name = ?", (name,)).fetchall()
            for disk, extent in places:
                with suppress(AtollError):
                    yield self._disks[disk].segments.read(Extent.decode(extent), name)

    def _scan(self) -> sqlite3.Connection:
        """Build the index, in a temporary database on disk: there may be many millions of chunks."""
        found = sqlite3.connect(Path(self._folder.name) / "found.db")
        found.execute(
            "create table found (name, disk, extent, primary key (name, disk, extent)) without rowid"
        )
        for number, disk in enumerate(self._disks):
            rows = ((name, number, extent.encode()) for name, extent in disk.segments.scan())
            found.executemany("insert or ignore into found values (?, ?, ?)", rows)
        found.commit()
        return found
