"""Sends one body in parts for an AsyncClient, in the same way as `uploading`."""

import asyncio
from collections.abc import AsyncIterator

from atoll.client.content.bodies import AsyncSource, Source
from atoll.client.content.pieces import Cutter, Piece
from atoll.client.methods.operations import CoroutineClient
from atoll.client.model import Stored
from atoll.client.transfers.aio_download import AsyncMetered, blocks_of
from atoll.client.transfers.uploading import EMPTY, UploadBase
from atoll.errors import AtollError


class AsyncUploading(UploadBase[CoroutineClient]):
    """One upload of an AsyncClient, with a task for each part that is being sent."""

    async def run(self) -> Stored | Source | AsyncSource:
        """Send the body in parts, as `Uploading.run` does."""
        pieces = self._every()
        first = await anext(pieces, EMPTY)
        if self._needs_no_parts(first):
            return first.source
        await self._client._run_steps(self._begin(first))
        try:
            return await self._send(first, pieces)
        except AtollError as problem:
            await self._client._run_steps(self._begin_again(problem))
        pieces = self._every()
        return await self._send(await anext(pieces), pieces)

    async def _every(self) -> AsyncIterator[Piece]:
        """All parts of the body, in order. A stream is consumed by this; other bodies can be cut again."""
        known = self._pieces()
        if known is not None:
            for piece in known:
                yield piece
            return
        cutter = Cutter()
        async for block in blocks_of(self._source, inline=False):
            for piece in cutter.take(block):
                yield piece
        last = cutter.end()
        if last is not None:
            yield last

    async def _send(self, first: Piece, pieces: AsyncIterator[Piece]) -> Stored:
        """Send the parts that the peers do not have, then complete the upload. `pieces`: the parts after `first`. If a
        part fails, the others are cancelled, and its error is raised."""
        turns = asyncio.Semaphore(self._at_once)
        try:
            async with asyncio.TaskGroup() as group:
                piece: Piece | None = first
                while piece is not None:
                    await turns.acquire()
                    group.create_task(self._send_one(piece, turns))
                    piece = await anext(pieces, None)
        except BaseExceptionGroup as failed:
            raise failed.exceptions[0] from None
        return await self._client._run_steps(self._complete())

    async def _send_one(self, piece: Piece, turns: asyncio.Semaphore) -> None:
        """Send one part, unless the peers have it already. Releases `turns`, which the caller has acquired."""
        try:
            if await asyncio.to_thread(self._assembly.has, piece):
                self._note(piece.size)
                return
            body = AsyncMetered(piece.source, self._assembly.chunk_bytes, self._note)
            self._record(await self._client._run(self._assembly.put(piece.number), body), body.hasher)
        finally:
            piece.close()
            turns.release()
