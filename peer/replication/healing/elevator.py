"""Sorts chunks and fragments by their position on the disk, so that scrub reads sequentially.

Rows are ordered by hash. A *sweep* collects the extents of a range of rows, and orders them by an external merge sort. The
range is all rows, unless the sorter runs out of room or its scratch file fails; then further sweeps follow.

SCRUB-1  The rows determine what is read, never the headers in a segment. So damage to a segment cannot hide a record.
SCRUB-2  A stored position is never ahead of the work: all rows before `start` are checked, and so are the rows before
    `end` whose records lie before `place` on the disk.
"""

import struct
from typing import NamedTuple

from peer.base.jobs.sorting import Scratch, Sorter
from peer.replication.chunks.rows import END, RowKey
from peer.storage.records import Extent

_ENTRY = struct.Struct(">IQI?35p")  # extent and name; sorts by place
_PLACE_BYTES = 12
_CURSOR = struct.Struct(">80s?80s12sf")


class Position(NamedTuple):
    """How far a sweep over the rows [start, end) has come (SCRUB-2). `part` is the fraction of its bytes that was read."""

    start: RowKey
    end: RowKey = END
    place: bytes = b""
    part: float = 0.0

    def encode(self) -> bytes:
        """A cursor that sorts among row keys as `start.key` does."""
        return _CURSOR.pack(self.start.key, *self.end, self.place, self.part)

    @staticmethod
    def decode(in_fragments: bool, cursor: bytes) -> Position:
        """Decode a cursor, or a plain row key."""
        if len(cursor) != _CURSOR.size:
            return Position(RowKey(in_fragments, cursor))
        start, ends_in_fragments, end, place, part = _CURSOR.unpack(cursor)
        return Position(RowKey(in_fragments, start), RowKey(ends_in_fragments, end), place, part)


class Sweep:
    """While it is `collecting`, `add` the rows from `next_row` on, and call `collected` after each page. Then `peek` and
    `advance` yield the records. After an error of `peek`, continue with a new sweep from `position`."""

    def __init__(self, position: Position, scratch: Scratch | None) -> None:
        self.position = position
        self.next_row = position.start
        self._sorter = Sorter(scratch)
        self._total_bytes = self._done_bytes = 0

    @property
    def collecting(self) -> bool:
        return self.next_row < self.position.end

    def add(self, name: bytes, extent: Extent) -> None:
        entry = _ENTRY.pack(extent.segment, extent.offset, extent.length, extent.summed, name)
        self._total_bytes += extent.length
        if entry < self.position.place:
            self._done_bytes += extent.length
        else:
            self._sorter.add(entry)

    async def collected(self, next_row: RowKey) -> None:
        """Record that all rows before `next_row` were added."""
        self.next_row = next_row
        if self.collecting and not await self._sorter.make_room():
            self.position = self.position._replace(end=next_row)

    async def peek(self) -> tuple[bytes, Extent] | None:
        """Name and extent of the next record, as they were when its row was added; None after the last."""
        if (entry := await self._sorter.peek()) is None:
            return None
        part = self._done_bytes / max(1, self._total_bytes)
        self.position = self.position._replace(place=entry[:_PLACE_BYTES], part=part)
        segment, offset, length, summed, name = _ENTRY.unpack(entry)
        return name, Extent(segment, offset, length, summed)

    def advance(self) -> None:
        """Move past the record that `peek` returned."""
        _, _, length, _, _ = _ENTRY.unpack(self._sorter.advance())
        self._done_bytes += length
