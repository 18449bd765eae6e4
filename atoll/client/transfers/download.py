"""A blocking download of one object. If a peer fails, it goes on at another one."""

import io
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, BinaryIO, Self

from atoll.client.content.bodies import Progress
from atoll.client.content.files import output_file, write_all
from atoll.client.network.connections import Answer, Connections
from atoll.client.protocol.attempts import AttemptError, Attempts
from atoll.client.protocol.core import Core
from atoll.client.protocol.wire import MAX_ERROR_BYTES
from atoll.client.transfers.transfer import DownloadBase, Incoming

BLOCK_BYTES = 256 * 1024
"""Size of a block: large enough for few calls, small enough to stay in the processor's cache."""


class Download(DownloadBase, io.RawIOBase):
    """The bytes of one object: iterate over its blocks, or call `read`, `save` or `write_to`. The connection is released
    after the last byte.

    A download is also a binary file that cannot seek (`Client.open` returns one that can). For its lines,
    wrap it in `io.TextIOWrapper` or `io.BufferedReader`.

    `info` describes the object, and `length` is the number of bytes to come. Reading raises Corrupt if the bytes do not
    match the ETag, and Unavailable if no peer can deliver the rest. If the download has to go on at another peer, the
    object may have changed meanwhile. Reading then raises Conflict if it was replaced, and NotFound if it was deleted.
    After any of these errors, blocks that were returned before may be wrong; `save` leaves no file. A download is also
    closed when its iteration is left, or when it is garbage-collected.
    """

    _answer: Answer | None = None

    def __init__(
        self,
        core: Core,
        connections: Connections,
        sleep: Callable[[float], None],
        incoming: Incoming,
        attempts: Attempts,
        progress: Progress | None,
    ) -> None:
        """Send the first request, with retries, and wait for the head of its answer. Raises the AtollError of a
        refusal, or when the retries are used up."""
        super().__init__(incoming, attempts, progress)
        self._core = core
        self._connections = connections
        self._sleep = sleep
        self._open()

    def on_progress(self, progress: Progress) -> None:
        """From now on, call `progress` with the size of each block. It replaces any earlier callback. Use this if you need
        `length` before you set up the callback."""
        self._progress = progress

    def __iter__(self) -> Iterator[bytes]:
        """Yield the remaining bytes in blocks of at most BLOCK_BYTES. The download is closed when the iteration ends."""
        with self:
            yield from map(bytes, self._blocks(self.length))

    def read(self, size: int | None = -1) -> bytes:
        """Return the next `size` bytes, or fewer at the end. By default, return all that remain, which must fit in
        memory."""
        left = self.length if size is None or size < 0 else min(size, self.length)
        with self._closed_on_error():
            return b"".join(map(bytes, self._blocks(left)))

    def readinto(self, buffer: Any) -> int:
        """Fill `buffer` with the next bytes, and return their number. It is smaller only at the end."""
        room = memoryview(buffer).cast("B")
        filled = 0
        with self._closed_on_error():
            for block in self._blocks(min(len(room), self.length)):
                room[filled : filled + len(block)] = block
                filled += len(block)
        return filled

    def readlines(self, hint: int = -1) -> list[bytes]:
        """Return the remaining lines. `hint` is ignored."""
        return io.BytesIO(self.read()).readlines()  # the inherited method would take blocks for lines

    def readable(self) -> bool:
        """True, as for a file that is open for reading."""
        return True

    @property
    def closed(self) -> bool:
        """Whether the download was closed."""
        return self._closed

    def write_to(self, file: BinaryIO) -> int:
        """Write all remaining bytes to an open binary file, and close the download, but not the file. Returns the number of
        bytes written."""
        total = 0
        with self:
            for block in self._blocks(self.length):
                write_all(file, block)
                total += len(block)
        return total

    def save(self, path: str | os.PathLike[str], *, overwrite: bool = True) -> int:
        """Save all remaining bytes to a file, by default in place of an existing one, and close the download. Returns the
        number of bytes saved.

        The file appears at `path` only after all bytes were received and, if possible (`verified`), compared with the
        ETag. Links are followed; a device or a pipe gets the bytes at once. With `overwrite` False, raises
        FileExistsError if something is at `path` by then, and changes nothing.
        """
        with self, output_file(Path(path), overwrite=overwrite) as file:
            return self.write_to(file)

    def __del__(self) -> None:
        """Close the download if it still has a connection."""
        if self._answer is not None:
            self.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the download."""
        self.close()

    def _open(self) -> None:
        """Request the missing bytes, with retries at other peers, until the head of a 200 or 206 answer arrives. Raises
        the AtollError of a final refusal, or when the retries are used up."""
        while self._answer is None:
            url = self._attempts.pick()
            request = self._incoming.request()
            waiting = self._waiting = self._core.waiting(url, self._attempts)
            headers, connect_s = self._core.headers(request), self._core.connect_s()
            try:
                answer = self._connections.send(url, request, headers, None, waiting, connect_s)
                if not self._accept(answer, answer.headers):
                    raise self._incoming.refusal(answer.status, answer.headers, answer.read(MAX_ERROR_BYTES))
            except AttemptError as error:
                self._sleep(self._pause_after(error))
            except BaseException as error:
                self._give_up(error)
                raise

    def _blocks(self, left: int) -> Iterator[memoryview]:
        """The next `left` bytes, in blocks that reuse one buffer. Goes on at another peer if the connection breaks."""
        room = memoryview(bytearray(min(BLOCK_BYTES, left)))
        while self._has_more() and left:
            assert self._answer is not None
            try:
                got = self._answer.read_into(room[:left])
                if not got:
                    raise AssertionError("an answer of known length ended early without an error")
            except AttemptError as failure:
                self._sleep(self._pause_after(failure))
                self._open()
            else:
                left -= got
                self._take(room[:got])
                yield room[:got]

    def _release(self) -> None:
        assert self._answer is not None
        self._answer.read_into(memoryview(bytearray(1)))
