"""The workers' interface to this peer's own disks: rows, chunk files and buffers."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from atoll.errors import AtollError
from peer.base.buffers import Buffer, BufferPool
from peer.base.jobs.sorting import Scratch
from peer.replication.chunks import store
from peer.replication.env import RowStore
from peer.storage.records import Extent

Records = Iterator[tuple[bytes, Extent]]
"""The records of a segment: the name of each chunk or fragment, and where its bytes are."""


class Disk(store.Disk, Protocol):
    """One peer's chunk files. Every `done` is called on the event loop."""

    def verify(
        self, extent: Extent, name: bytes, buffer: Buffer, done: Callable[[int | AtollError], None]
    ) -> None:
        """Read these bytes into `buffer`, past the page cache where the file system allows it, and compare their hash
        with `name`. `done` gets their length, Corrupt if they are damaged, NotFound if they were released, or
        Unavailable."""

    def waste(self, done: Callable[[dict[int, int] | AtollError], None]) -> None:
        """Estimate how much space records without a row take. `done` gets an error, or segment -> bytes for the adopted
        segments of earlier starts that have no punch under way."""

    def reclaim(
        self, segment: int, buffer: Buffer, named: Callable[[bytes, Extent], bool],
        done: Callable[[int | AtollError], None],
    ) -> None:  # fmt: skip
        """Read a segment, and queue each intact record for which `named` returns False to be punched, if the segment is
        old and adopted (SEG-10). `named` runs in a thread. `done` gets the number of queued records, or an error."""

    def segments(self) -> list[int]:
        """The ids of the sealed segments of earlier starts."""

    def scan(self, segment: int, buffer: Buffer) -> Records:
        """The records of a segment whose bytes match the hash in their header. They are found by reading the segment,
        without rows. There may be none if rows name them all. The iterator blocks on the disk, so use `read_records`."""

    def read_records(
        self, records: Records, limit: int, done: Callable[[list[tuple[bytes, Extent]] | AtollError], None]
    ) -> None:
        """Pass the next `limit` records to `done`, or an error. Fewer records mean the end of the segment."""

    def adopt(self, extent: Extent) -> None:
        """Note that this record, which `scan` found, has a durable row now."""

    def adopted(self, segment: int) -> None:
        """Note that all records that are to stay in this segment have durable rows. From now on the others may be
        punched."""


@dataclass(frozen=True, slots=True)
class Storage:
    """One peer's rows and chunk files, and the pool from which its workers take buffers to read chunks."""

    rows: RowStore
    disk: Disk
    pool: BufferPool
    held_bytes: Callable[[], int]
    """The bytes of all chunks."""
    counted: Callable[[], bool]
    """Whether the rows of all chunks were compared with the segments since the start."""
    scratch: Scratch | None = None
    """Scratch file for scrub's sorting."""
    floor_bytes: int = 0
    """The free space below which new chunks are refused (SEG-11)."""
    walk_scratch: Scratch | None = None
    """Scratch file for the garbage walk."""
