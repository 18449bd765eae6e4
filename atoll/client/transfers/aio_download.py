"""The asynchronous download of one object, and the body of an asynchronous upload."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import aiohttp

from atoll.client.content.bodies import AsyncSource, Bytes, IterableSource, MemorySource, Progress, Source
from atoll.client.content.files import output_file, write_all
from atoll.client.network.connections import MAX_ANSWER_BYTES
from atoll.client.protocol.attempts import AttemptError, Attempts, Fate
from atoll.client.protocol.core import Meter
from atoll.client.protocol.pulse import Waiting
from atoll.client.protocol.wire import MAX_ERROR_BYTES, Request
from atoll.client.transfers.transfer import DownloadBase, Incoming
from atoll.errors import Unavailable

BROKEN = (aiohttp.ClientError, OSError, TimeoutError)
"""The errors that aiohttp raises if a connection fails."""
Send = Callable[[str, Request, Waiting], Awaitable[aiohttp.ClientResponse]]
Wait = Callable[[str, Attempts], Waiting]


class AsyncDownload(DownloadBase):
    """The bytes of one object: iterate over its blocks, or call `read` or `save`. The connection is released after the
    last byte. If a peer fails, another one delivers the rest. `Download` lists the errors."""

    _answer: aiohttp.ClientResponse | None = None

    def __init__(
        self, send: Send, wait: Wait, incoming: Incoming, attempts: Attempts, progress: Progress | None
    ) -> None:
        """`send` is `AsyncClient.send`, `wait` is `Core.waiting`. No request is sent before `open`."""
        super().__init__(incoming, attempts, progress)
        self._send = send
        self._wait = wait
        self._loop = asyncio.get_running_loop()

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yield the remaining bytes in blocks. Closes the download at the end, or after an error."""
        try:
            while block := await self._next(self.length):
                yield block
        finally:
            self.close()

    async def read(self, size: int | None = -1) -> bytes:
        """Return the next `size` bytes, or fewer at the end. By default, return all that remain, which must fit in
        memory."""
        left, blocks = self.length if size is None or size < 0 else size, []
        with self._closed_on_error():
            while block := await self._next(left):
                blocks.append(block)
                left -= len(block)
        return b"".join(blocks)

    async def save(self, path: str | os.PathLike[str], *, overwrite: bool = True) -> int:
        """Save all remaining bytes to a file. Returns their number.

        The file appears at `path` only after all bytes were received and, if possible, compared with the ETag. A device
        or a pipe gets the bytes as they arrive. The file is not synced to disk. With `overwrite` False, raises
        FileExistsError if something is at `path` by then.
        """
        total = 0
        with ExitStack() as stack:
            stack.callback(self.close)
            # In a thread, because opening a pipe waits for its reader.
            file = await asyncio.to_thread(stack.enter_context, output_file(Path(path), overwrite=overwrite))
            async for block in self:
                await asyncio.to_thread(write_all, file, memoryview(block))
                total += len(block)
        return total

    def __del__(self) -> None:
        """If the download is still open, have its event loop close it."""
        if self._answer is not None:
            with suppress(RuntimeError):  # the loop and its connections are closed already
                self._loop.call_soon_threadsafe(self.close)  # the garbage collector may run in any thread

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the download."""
        self.close()

    async def open(self) -> None:
        """Request the missing bytes, with retries at other peers, until the head of a 200 or 206 answer arrives. Raises
        the AtollError of a final refusal, or when the retries are used up."""
        self._closed = False
        while self._answer is None:
            url = self._attempts.pick()
            waiting = self._waiting = self._wait(url, self._attempts)
            try:
                answer = await self._send(url, self._incoming.request(), waiting)
                headers = lower(answer.headers)
                if not self._accept(answer, headers):
                    body = await read_whole(answer, MAX_ERROR_BYTES)
                    raise self._incoming.refusal(answer.status, headers, body)
            except AttemptError as error:
                await asyncio.sleep(self._pause_after(error))
            except BaseException as error:
                self._give_up(error)
                raise

    async def _next(self, most: int) -> bytes:
        """At most `most` of the next bytes, b"" after the last one. Goes on at another peer if the connection breaks."""
        while self._has_more() and most:
            answer, waiting = self._answer, self._waiting
            assert answer is not None and waiting is not None
            if self._loop is not asyncio.get_running_loop():
                raise RuntimeError(
                    "this download belongs to the event loop it was opened on; get the object again"
                )
            waiting.expect()
            try:
                block = await (answer.content.readany() if most >= self.length else answer.content.read(most))
                if not block:
                    raise ConnectionError("the answer ended early")
            except BROKEN as problem:
                answer.close()
                if not self._closed:  # another task may close it during the read, or during the pause
                    await asyncio.sleep(self._pause_after(AttemptError(Fate.LOST, problem)))
                if not self._closed:
                    await self.open()
            else:
                waiting.rest()
                self._take(block)
                return block
        return b""

    def _release(self) -> None:
        assert self._answer is not None
        self._answer.release()


class AsyncMetered(Meter[Source | AsyncSource]):
    """The body of a put for aiohttp. `stream` yields the bytes of a source, and counts and hashes them anew with each
    attempt."""

    def __init__(self, source: Source | AsyncSource, chunk_bytes: int, progress: Progress | None) -> None:
        """`chunk_bytes` is the cluster's chunk size, from which the ETag is computed."""
        super().__init__(source, chunk_bytes, progress)
        self._reading = False
        """Whether a read of a stream has begun and not returned. If it is cancelled, bytes are lost: a generator ends,
        and a thread goes on to take the next block from a pipe."""
        self.error: Exception | None = None
        """The error that reading the source has raised. aiohttp raises another one instead."""

    def can_repeat(self) -> bool:
        """Whether the body can be sent again in full; False while a read of a source of unknown size is unfinished."""
        return not self._reading and self._source.can_repeat()

    async def stream(self, alive: Any) -> AsyncIterator[Bytes]:
        """Begin a new attempt, and yield the blocks of the body, counted and hashed. Calls `alive()` after the
        connection has taken a block. Raises the error of the source or of `progress`, or Unavailable if the body cannot
        be read again. That error is also kept in `error`."""
        try:
            self.restart()
            if not self.can_repeat():  # the last attempt may have read on after the retry was decided
                raise Unavailable("the connection broke, and the body cannot be read again; put it again")
            self._reading = self.size is None
            inline = isinstance(self._source, MemorySource | IterableSource)  # other sources read from a disk
            async for block in blocks_of(self._source, inline=inline):
                self._reading = False
                self.passed(block)
                # A copy: aiohttp may still hold the block when the source fills its buffer again.
                yield bytes(block)
                alive()
                self._reading = self.size is None
            self._reading = False
            self.ended = True
        except Exception as problem:
            self.error = problem
            raise


async def blocks_of(source: Source | AsyncSource, *, inline: bool) -> AsyncIterator[Bytes]:
    """The blocks of a source. One that is not asynchronous is read in threads, unless `inline`."""
    if isinstance(source, AsyncSource):
        async for block in source.blocks():
            yield block
        return
    blocks = source.blocks()
    while (block := next(blocks, b"") if inline else await asyncio.to_thread(next, blocks, b"")) != b"":
        yield block


def lower(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers with their names in lower case."""
    return {name.lower(): value for name, value in headers.items()}


async def read_whole(response: aiohttp.ClientResponse, limit: int = MAX_ANSWER_BYTES) -> bytes:
    """Return the whole body of an answer. Raises AttemptError if it is cut off, or has `limit` bytes or more."""
    body = bytearray()
    try:
        async with response:  # closes the connection, unless the body has ended
            while block := await response.content.readany():
                body += block
                if len(body) >= limit:
                    raise ConnectionError("the answer was cut off")
    except BROKEN as problem:
        raise AttemptError(Fate.LOST, problem) from problem
    return bytes(body)
