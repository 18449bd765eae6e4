"""Where the bytes of a put come from: memory, a file, or an iterable of blocks.

A source knows whether it can be read again. If it can, the put may be sent again, to another peer. A pipe or an
iterator can be read only once, so its first bytes are kept in memory: a short body can be sent again, and the memory
used is bounded.
"""

import os
import stat
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any, Protocol, runtime_checkable

from atoll.errors import Invalid

Bytes = bytes | bytearray | memoryview
"""A block of bytes in memory."""
BLOCK_BYTES = 512 * 1024
"""Size of the blocks that are read and sent: large enough for few calls, small enough to stay in the processor's cache."""

KEPT_BYTES = 4 * 1024 * 1024
"""A body that can be read only once is kept in memory up to this size."""
KEPT_BLOCKS = 4096
"""The most blocks of such a body that are kept."""
SHRANK = "FileShrank"
"""The error code if a file becomes shorter while it is sent."""

Data = Bytes | os.PathLike[str] | IO[bytes] | Iterable[Bytes]
"""What `Client.put` takes: bytes, a path, an open binary file, or an iterable of byte blocks."""
AsyncData = Data | AsyncIterable[Bytes]
"""What `AsyncClient.put` takes: any Data, or an asynchronous iterable of byte blocks."""


@runtime_checkable
class Source(Protocol):
    """Bytes for the body of a put."""

    size: int | None
    """In bytes; None if it is not known before the end."""

    def can_repeat(self) -> bool:
        """Whether another call of `blocks` would now yield all bytes from the beginning. Can become False while a
        stream is read."""

    def blocks(self) -> Iterator[Bytes]:
        """All bytes from the beginning. A block is valid only until the next one is read."""


class MemorySource:
    """Bytes in memory."""

    def __init__(self, data: Bytes) -> None:
        """`data` is not copied, so it must not change while it is sent."""
        self.view = memoryview(data).cast("B")
        self.size: int | None = len(self.view)

    def can_repeat(self) -> bool:
        """Always True."""
        return True

    def blocks(self) -> Iterator[Bytes]:
        """Yield all bytes, as views of at most BLOCK_BYTES."""
        for start in range(0, len(self.view), BLOCK_BYTES):
            yield self.view[start : start + BLOCK_BYTES]


class PathSource:
    """A file given by its path. Its size is read when the source is made, which raises OSError, or Invalid if it is not
    a regular file. `blocks` raises Invalid if the file has become shorter."""

    def __init__(self, path: os.PathLike[str]) -> None:
        """Read the file's size; the file is not opened yet."""
        self.path = Path(path)
        status = self.path.stat()
        if not stat.S_ISREG(status.st_mode):
            raise Invalid(
                f"{self.path} is not a regular file; to store its content, read it from standard input"
            )
        self.size: int | None = status.st_size

    def can_repeat(self) -> bool:
        """Always True: `blocks` opens the file anew."""
        return True

    def blocks(self) -> Iterator[Bytes]:
        """Open the file, and yield its first `size` bytes in blocks that reuse one buffer."""
        with self.path.open("rb", buffering=0) as file:
            yield from read_blocks(file, self.size, str(self.path))


class Beginning:
    """Keeps what was read of a body that can be read only once, until that becomes too much."""

    def __init__(self) -> None:
        self.blocks: list[bytes] = []
        self.whole = True
        """Whether `blocks` still has everything that was read."""
        self._size = 0

    def keep(self, block: Bytes) -> None:
        """Keep a copy of a block that was read. Beyond KEPT_BYTES or KEPT_BLOCKS, drop all blocks and clear `whole` for
        good."""
        self._size += len(block)
        if self.whole and self._size <= KEPT_BYTES and len(self.blocks) < KEPT_BLOCKS:
            self.blocks.append(bytes(block))
        else:
            self.whole = False
            self.blocks.clear()


def _has_size(file: IO[bytes]) -> bool:
    """Whether seeking to the end of an open file gives its size. A device may be able to seek, but has no end. True for
    an object without a file descriptor."""
    try:
        return stat.S_ISREG(os.fstat(file.fileno()).st_mode)
    except OSError:  # an object without a file descriptor, such as io.BytesIO
        return True


class FileSource:
    """An open binary file, from its present position. It can be sent again if it can seek back, or if it is short."""

    def __init__(self, file: IO[bytes]) -> None:
        """Note the file's position and the bytes that follow it. `size` stays None for a pipe, a device, or another
        file that cannot seek."""
        self._file = file
        self._beginning = Beginning()
        self._start = 0
        self.size: int | None = None
        self._seekable = file.seekable() and _has_size(file)
        if self._seekable:
            self._start = file.tell()
            self.size = max(0, file.seek(0, os.SEEK_END) - self._start)
            file.seek(self._start)

    def can_repeat(self) -> bool:
        """True if the file can seek and is no device, or if all that was read from it is still in memory."""
        return self._seekable or self._beginning.whole

    def blocks(self) -> Iterator[Bytes]:
        """Yield the bytes from the file's initial position: seek back to it, or else first replay the kept blocks. This
        is the whole body only if `can_repeat` was True."""
        name = str(getattr(self._file, "name", "the file"))
        if self._seekable:
            self._file.seek(self._start)
            yield from read_blocks(self._file, self.size, name)
            return
        yield from tuple(self._beginning.blocks)
        for block in read_blocks(self._file, None, name):
            self._beginning.keep(block)
            yield block


class IterableSource:
    """Blocks of bytes of unknown total length. They can be sent again if they are few, or if the iterable is a
    sequence. Any other iterable may hide a stream, so it is read only once."""

    size: int | None = None

    def __init__(self, blocks: Iterable[Bytes]) -> None:
        """No block is read yet. Unless `blocks` is a sequence, the first ones will be kept for a retry."""
        self._one_shot = not isinstance(blocks, Sequence)
        self._blocks = (block for block in blocks) if self._one_shot else blocks
        self._beginning = Beginning()

    def can_repeat(self) -> bool:
        """True for a sequence, or while all blocks read so far are still in memory."""
        return not self._one_shot or self._beginning.whole

    def blocks(self) -> Iterator[Bytes]:
        """Yield the blocks that are not empty: a sequence from its start, else the kept blocks and then the unread
        ones. This is the whole body only if `can_repeat` was True. Raises TypeError for a block that is not bytes."""
        yield from tuple(self._beginning.blocks)
        for block in self._blocks:
            if _checked(block):
                if self._one_shot:
                    self._beginning.keep(block)
                yield block


class AsyncSource:
    """Blocks of unknown total length from an asynchronous iterable, which is read only once. They can be sent again
    while all that was read fits in KEPT_BYTES and KEPT_BLOCKS."""

    size: int | None = None

    def __init__(self, blocks: AsyncIterable[Bytes]) -> None:
        self._blocks = (block async for block in blocks)
        self._beginning = Beginning()

    def can_repeat(self) -> bool:
        """True while all blocks read so far are still in memory."""
        return self._beginning.whole

    async def blocks(self) -> AsyncIterator[Bytes]:
        """Replay the kept blocks, then read on. This is the whole body only if `can_repeat` was True. Skips empty
        blocks, and raises TypeError for one that is not bytes."""
        for block in tuple(self._beginning.blocks):
            yield block
        async for taken in self._blocks:
            if _checked(taken):
                self._beginning.keep(taken)
                yield taken


def _checked(block: Bytes) -> int:
    """Return the length of a block, 0 if it must be skipped: an empty block would end a chunked body. Raises TypeError
    if it is not bytes."""
    if not isinstance(block, Bytes):
        raise TypeError(f"a body yields bytes, not {type(block).__name__}")
    return len(block)


def read_blocks(file: Any, size: int | None, name: str) -> Iterator[Bytes]:
    """Yield `size` bytes of a file in blocks, from its present position; None: until its end. Each block is valid only
    until the next one is read. Raises Invalid, with `name` in the message, if the file ends early, or is non-blocking
    and has no data yet."""
    room = memoryview(bytearray(min(BLOCK_BYTES, size or BLOCK_BYTES)))
    left = size
    while left is None or left > 0:
        want = len(room) if left is None else min(left, len(room))
        got = _read_into(file, room[:want])
        if got is None:
            raise Invalid(f"the file ({name}) is non-blocking and has no data yet; open it in blocking mode")
        if not got:
            if left:
                raise Invalid(
                    f"{name} became {left} bytes shorter while it was sent; this attempt stored nothing",
                    code=SHRANK,
                )
            return
        if left is not None:
            left -= got
        yield room[:got]


def _read_into(file: Any, room: memoryview) -> int | None:
    """Read into `room`, also from files that have only `read`. Returns the number of bytes; None if a non-blocking
    file has none yet."""
    if hasattr(file, "readinto"):
        got: int | None = file.readinto(room)
        return got
    block = file.read(len(room))
    if block is None:
        return None
    room[: len(block)] = block
    return len(block)


def source_of(data: Data) -> Source:
    """The source for the data given to `put`. Raises TypeError for other types, and for str, which could be text or a
    path. For a path, raises OSError, or Invalid if it is not a regular file."""
    if isinstance(data, bytes | bytearray | memoryview):
        return MemorySource(data)
    if isinstance(data, str):
        raise TypeError("pass bytes, or pathlib.Path(...) for the file of that name, not a str")
    if isinstance(data, os.PathLike):
        return PathSource(data)
    if hasattr(data, "read") and hasattr(data, "seekable"):
        return FileSource(data)  # type: ignore[arg-type]
    if isinstance(data, Iterable):
        return IterableSource(data)
    raise TypeError(
        f"a body is bytes, a path, a binary file or an iterable of bytes, not {type(data).__name__}"
    )


Progress = Callable[[int], None]
"""A function that gets the number of bytes transferred since its last call. If a transfer begins anew, the function gets a
negative number, which takes back the bytes reported so far."""


class BodyError(Exception):
    """Wraps an error that was raised by the caller's body, so that it is not taken for an error of the connection."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(str(cause))
        self.cause = cause
