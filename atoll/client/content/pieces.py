"""Cuts bodies into parts (`parts`). Each part can be sent more than once, even if the body is a stream."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, NamedTuple

from atoll.client.content.bodies import (
    BLOCK_BYTES,
    SHRANK,
    Bytes,
    FileSource,
    MemorySource,
    PathSource,
    Source,
)
from atoll.client.content.parts import Cut, cuts, cuts_of
from atoll.errors import Invalid

MEMORY_BYTES = 32 * 1024 * 1024
"""Parts of a stream up to this size are kept in memory, larger ones in a temporary file."""


class Piece(NamedTuple):
    """One part of a body. Close it after it was stored."""

    number: int
    size: int
    source: Source
    file: IO[bytes] | None = None
    """The temporary file with its bytes, if there is one."""

    def close(self) -> None:
        """Remove the temporary file, if there is one."""
        if self.file is not None:
            self.file.close()


class SpanSource:
    """Part of a file. Each span opens it anew, so that several threads can read different parts of one file."""

    def __init__(self, path: Path, start: int, size: int) -> None:
        """The span has `size` bytes from the offset `start`. Only `blocks` opens the file."""
        self._path = path
        self._start = start
        self.size: int | None = size

    def can_repeat(self) -> bool:
        """Always True: `blocks` opens the file anew each time."""
        return True

    def blocks(self) -> Iterator[Bytes]:
        """Yield the span in blocks that reuse one buffer. Raises Invalid if the file ends before the span does."""
        room = memoryview(bytearray(min(BLOCK_BYTES, self.size or 1)))
        at, end = self._start, self._start + (self.size or 0)
        with self._path.open("rb", buffering=0) as file:
            file.seek(at)
            while at < end:
                got = file.readinto(room[: end - at])
                if not got:
                    raise Invalid(
                        f"{self._path} became {end - at} bytes shorter while it was sent", code=SHRANK
                    )
                yield room[:got]
                at += got


def pieces_of(source: Source) -> Iterator[Piece] | None:
    """The parts of a body in memory or of a file given by its path. None for any other source, even an open file that
    can seek: it is treated as a stream."""
    if source.size is None:
        return None
    if isinstance(source, MemorySource):
        view = source.view
        return (
            Piece(n, size, MemorySource(view[start : start + size])) for n, start, size in cuts_of(len(view))
        )
    if isinstance(source, PathSource):
        path = source.path
        return (Piece(n, size, SpanSource(path, start, size)) for n, start, size in cuts_of(source.size))
    return None


class Cutter:
    """Cuts a stream into parts."""

    def __init__(self) -> None:
        """Begin before the first part."""
        self._cuts = cuts()
        self._cut: Cut | None = None
        self._got = 0
        self._memory = bytearray()
        self._file: IO[bytes] | None = None

    def take(self, block: Bytes) -> Iterator[Piece]:
        """Take the next bytes of the stream, and yield the parts that are complete now. Raises Invalid if the stream is
        longer than an object may be."""
        view = memoryview(block).cast("B")
        while view:
            cut = self._cut or self._open()
            taken = view[: cut.size - self._got]
            self._keep(taken)
            view = view[len(taken) :]
            if self._got == cut.size:
                yield self._close(cut)

    def end(self) -> Piece | None:
        """The last part, at the end of the stream; None if no bytes are left."""
        return self._close(self._cut) if self._cut is not None else None

    def _open(self) -> Cut:
        """Begin the next part: in memory, or in a temporary file if it may become large."""
        self._cut = next(self._cuts)
        self._got = 0
        if self._cut.size > MEMORY_BYTES:
            self._file = tempfile.TemporaryFile()  # noqa: SIM115  # closed with the piece
        else:
            self._memory = bytearray()
        return self._cut

    def _keep(self, block: memoryview) -> None:
        """Add bytes to the present part."""
        if self._file is not None:
            self._file.write(block)
        else:
            self._memory += block
        self._got += len(block)

    def _close(self, cut: Cut) -> Piece:
        """End the present part and return it. The piece now owns the buffer or the temporary file."""
        source: Source
        if self._file is not None:
            self._file.seek(0)
            source = FileSource(self._file)
        else:
            source = MemorySource(self._memory)
        piece = Piece(cut.number, self._got, source, self._file)
        self._cut = self._file = None
        self._memory = bytearray()
        return piece
