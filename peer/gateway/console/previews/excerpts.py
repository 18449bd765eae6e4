"""The parts of a video that a worker gets: its start, its index, and its first frames.

An excerpt is a series of PART headers, each followed by its bytes. The last part is empty, and lies at the video's end.
The peer reads only the sizes and names of an MP4's outermost boxes (PREVIEW-1).
"""

import contextlib
import struct
from collections.abc import AsyncGenerator, Callable
from typing import Final

from peer.base.buffers import Lease
from peer.gateway.console.previews.kinds import PART, TooLarge

type ReadRange = Callable[[int, int], AsyncGenerator[Lease]]
FRAMES_BYTES: Final = 4 << 20
MAX_INDEX_BYTES: Final = 32 << 20
MAX_BOXES: Final = 16
_BOX: Final = struct.Struct("!I4sQ")


async def choose_parts(read: ReadRange, length: int) -> list[range]:
    """The ranges of an excerpt, in order and without overlap. Raises TooLarge."""
    boxes = await _outer_boxes(read, length) if length > FRAMES_BYTES else {}
    index, frames = boxes.get(b"moov", range(0)), boxes.get(b"mdat", range(0))
    if len(index) > MAX_INDEX_BYTES:
        raise TooLarge
    parts = [range(length)[:FRAMES_BYTES]]
    for part in sorted((index, frames[:FRAMES_BYTES]), key=lambda part: part.start):
        if part.start > parts[-1].stop:
            parts.append(part)
        elif part.stop > parts[-1].stop:
            parts[-1] = range(parts[-1].start, part.stop)
    return [*parts, range(length, length)]


async def read_parts(read: ReadRange, parts: list[range]) -> AsyncGenerator[Lease]:
    for part in parts:
        with Lease(memoryview(PART.pack(part.start, len(part)))) as header:
            yield header
        async with contextlib.aclosing(read(part.start, part.stop)) as pieces:
            async for piece in pieces:
                yield piece


async def _outer_boxes(read: ReadRange, length: int) -> dict[bytes, range]:
    boxes: dict[bytes, range] = {}
    at = 0
    for _ in range(MAX_BOXES):
        if at + _BOX.size > length or {b"moov", b"mdat"} <= boxes.keys():
            break
        async with contextlib.aclosing(read(at, at + _BOX.size)) as pieces:
            size, name, long_size = _BOX.unpack(b"".join([bytes(piece.data) async for piece in pieces]))
        if not name.isalnum():  # not an MP4
            break
        stop = min(length, at + {0: length, 1: long_size}.get(size, size))
        boxes.setdefault(name, range(at, stop))
        at = stop
    return boxes
