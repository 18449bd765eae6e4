"""An external merge sort of byte strings, for passes that visit more items than fit in memory in another order."""

import heapq
import logging
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

from atoll.errors import AtollError, Corrupt

log = logging.getLogger("peer.jobs.sorting")

RUN_BYTES = 4 << 20  # of memory
BLOCK_BYTES = 16 << 10  # of each run are in memory during the merge
MAX_RUNS = 1024

_OBJECT_BYTES = 48  # what Python adds to a byte string in a list
_LENGTH_BYTES = 2
_CRC_BYTES = 4


class Scratch(Protocol):
    """A temporary file. `append` and `read` raise an AtollError if the disk is full or fails."""

    async def append(self, data: bytes) -> int:
        """Return the offset of the data."""

    async def read(self, offset: int, size: int) -> bytes: ...

    async def clear(self) -> None: ...


@dataclass(slots=True)
class _Run:
    """Sorted entries, each after its length: those in `buffer`, then those from `offset` to `end` of the scratch file."""

    buffer: memoryview
    offset: int = 0
    end: int = 0

    def pop(self) -> bytes | None:
        """None if the buffer has no whole entry."""
        end = _LENGTH_BYTES + int.from_bytes(self.buffer[:_LENGTH_BYTES])
        if len(self.buffer) < end:
            return None
        entry, self.buffer = bytes(self.buffer[_LENGTH_BYTES:end]), self.buffer[end:]
        return entry


class Sorter:
    """First `add` entries of less than 64 kB, and call `make_room` after each page of them. Then read them once, with `take`
    or with `peek` and `advance`. Reading raises an AtollError if the scratch file fails or is damaged; it never skips an
    entry. The caller clears the scratch file."""

    def __init__(self, scratch: Scratch | None, run_bytes: int | None = None) -> None:
        self._scratch = scratch
        self._run_bytes = run_bytes or RUN_BYTES
        self._unsorted: list[bytes] = []
        self._unsorted_bytes = 0
        self._runs: list[_Run] = []
        self._heads: list[tuple[bytes, int]] = []  # a heap: the first entry of each run, and the run's number
        self._headless: list[int] = []
        self.added = self.taken = 0

    def add(self, entry: bytes) -> None:
        self._unsorted.append(entry)
        self._unsorted_bytes += len(entry) + _OBJECT_BYTES
        self.added += 1

    async def make_room(self) -> bool:
        """Move the entries to the scratch file if they fill the memory. False if it has no room: nothing is lost, but the
        caller must stop adding, and leave the rest to another sorter."""
        if self._unsorted_bytes < self._run_bytes:
            return True
        if self._scratch is None or len(self._runs) + 1 >= MAX_RUNS:
            return False
        data = b"".join(_with_checksums(self._packed()))
        try:
            offset = await self._scratch.append(data)
        except AtollError as error:
            log.debug("sorting fewer entries at a time: %s", error)
            return False
        self._end_run(_Run(memoryview(b""), offset, offset + len(data)))
        return True

    def _packed(self) -> memoryview:
        self._unsorted.sort()
        packed = bytearray()
        for entry in self._unsorted:
            packed += len(entry).to_bytes(_LENGTH_BYTES) + entry
        return memoryview(packed)

    def _end_run(self, run: _Run) -> None:
        self._unsorted, self._unsorted_bytes = [], 0
        self._headless.append(len(self._runs))
        self._runs.append(run)

    async def peek(self) -> bytes | None:
        """The lowest entry that is left; None after the last."""
        if self._unsorted:
            self._end_run(_Run(self._packed()))
        while self._headless:
            run = self._runs[self._headless[-1]]
            while (entry := run.pop()) is None and run.offset < run.end:
                await self._read_block(run)
            number = self._headless.pop()
            if entry is not None:
                heapq.heappush(self._heads, (entry, number))
        return self._heads[0][0] if self._heads else None

    def advance(self) -> bytes:
        """Remove and return the entry that `peek` returned."""
        entry, number = heapq.heappop(self._heads)
        self._headless.append(number)
        self.taken += 1
        return entry

    async def take(self, count: int) -> list[bytes]:
        """The next entries; fewer than `count` only at the end. After an error, discard the sorter."""
        entries: list[bytes] = []
        while len(entries) < count and await self.peek() is not None:
            entries.append(self.advance())
        return entries

    async def _read_block(self, run: _Run) -> None:
        assert self._scratch is not None
        size = min(_CRC_BYTES + BLOCK_BYTES, run.end - run.offset)
        data = await self._scratch.read(run.offset, size)
        if len(data) != size or data[:_CRC_BYTES] != _crc(data[_CRC_BYTES:]):
            raise Corrupt("a temporary file for sorting is damaged")
        run.offset += size
        run.buffer = memoryview(bytes(run.buffer) + data[_CRC_BYTES:])


def _with_checksums(data: memoryview) -> Iterator[bytes | memoryview]:
    for at in range(0, len(data), BLOCK_BYTES):
        block = data[at : at + BLOCK_BYTES]
        yield _crc(block)
        yield block


def _crc(block: bytes | memoryview) -> bytes:
    return zlib.crc32(block).to_bytes(_CRC_BYTES)
