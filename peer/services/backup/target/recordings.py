"""Keeps what a slow listing has yielded, so that it can be read again without a second listing.

A recording only saves time. If the disk has no room for it, its reader gets a new listing.
"""

import logging
import zlib
from collections.abc import AsyncIterator, Callable
from typing import Final

import msgspec

from atoll.errors import AtollError, Corrupt, Full
from peer.base.jobs.sorting import Scratch

log = logging.getLogger("peer.backup.target.recordings")

MEMORY_BYTES: Final = 4 << 20
BLOCK_BYTES: Final = 128 << 10
"""Before compression."""
_MSGPACK_ARRAY: Final = b"\xdd"


class BufferedScratch:
    """A `Scratch` that begins in memory, so that a small backup needs no room on a disk."""

    def __init__(self, file: Scratch | None) -> None:
        self._file = file
        self._memory = bytearray()

    async def append(self, data: bytes) -> int:
        if len(self._memory) + len(data) <= MEMORY_BYTES:
            self._memory += data
            return len(self._memory) - len(data)
        if self._file is None:
            raise Full("there is no folder for temporary files")
        return MEMORY_BYTES + await self._file.append(data)

    async def read(self, offset: int, size: int) -> bytes:
        if self._file is None or offset < MEMORY_BYTES:
            return bytes(self._memory[offset : offset + size])
        return await self._file.read(offset - MEMORY_BYTES, size)

    async def clear(self) -> None:
        self._memory = bytearray()
        if self._file is not None:
            await self._file.clear()


class Recording[T]:
    """`add` the items, and call `end`. Until then, and once the scratch file has failed, `replay` calls `list_again`."""

    def __init__(
        self, scratch: Scratch, list_type: type[list[T]], list_again: Callable[[], AsyncIterator[T]]
    ) -> None:
        self._scratch = scratch
        self._list_type = list_type
        self._list_again = list_again
        self._blocks: list[tuple[int, int]] = []  # offset and size
        self._buffer = bytearray()
        self._has_ended = self._is_lost = False
        self.count = self._flushed_count = 0

    async def add(self, item: T) -> None:
        self.count += 1
        if not self._is_lost:
            self._buffer += msgspec.msgpack.encode(item)
            if len(self._buffer) >= BLOCK_BYTES:
                await self._flush()

    async def end(self) -> None:
        if self._buffer:
            await self._flush()
        self._has_ended = True

    async def _flush(self) -> None:
        header = _MSGPACK_ARRAY + (self.count - self._flushed_count).to_bytes(4)
        block = zlib.compress(header + self._buffer, level=1)  # which also adds a checksum
        self._buffer, self._flushed_count = bytearray(), self.count
        try:
            self._blocks.append((await self._scratch.append(block), len(block)))
        except AtollError as error:
            log.info("a backup's listing cannot be kept, and may be repeated: %s", error)
            self._is_lost = True

    def replay(self) -> AsyncIterator[T]:
        return self._read() if self._has_ended and not self._is_lost else self._list_again()

    async def _read(self) -> AsyncIterator[T]:
        for offset, size in self._blocks:
            try:
                block = zlib.decompress(await self._scratch.read(offset, size))
            except (AtollError, zlib.error) as error:
                self._is_lost = True
                raise Corrupt(f"a backup's temporary file cannot be read; check its disk: {error}") from None
            for item in msgspec.msgpack.decode(block, type=self._list_type):
                yield item
