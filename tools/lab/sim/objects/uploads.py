"""Puts in parts: a client sends the parts of an object through different peers, in any order and some of them twice. It
completes the upload through two peers at once, or tries another one if a peer does not answer. For the judge this is one
put."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from peer.errors import AtollError, NotFound, Unavailable, UnknownOutcome
from peer.objects.conditions import Conditions
from peer.objects.heads import Head, place_in
from peer.objects.multipart.completion import RequestedPart
from peer.objects.multipart.parts import Part
from peer.objects.store import Objects
from tools.lab.sim.cluster.peers import Cluster, Gone, NotServing
from tools.lab.sim.objects.whole_peer import ISSUED, Body, Store

PARTS_MOST = 4
TRIES = 6
PATIENCE_S = 60.0
GIVEN_UP = 0.05
"""The share of uploads that are abandoned, with their parts."""


class SimUploads:
    """The uploads of one run."""

    def __init__(
        self, bucket: str, cluster: Cluster, stores: Mapping[str, Store], rng: random.Random
    ) -> None:
        """`stores` maps a machine's name to the Store of its latest process."""
        self._bucket = bucket
        self._cluster = cluster
        self._stores = stores
        self._rng = rng
        self.max_parts = PARTS_MOST
        self._begun: list[tuple[bytes, str]] = []
        self._beside: set[asyncio.Task[Any]] = set()
        """Completions whose answers are ignored."""

    async def put(
        self, key: bytes, data: bytes, content_type: str, conditions: Conditions | None, issued: list[bytes] | None = None
    ) -> Head:  # fmt: skip
        """Upload an object in parts through random peers, and return its head. Raises the errors of a put, and
        Unavailable for the share GIVEN_UP that is abandoned on purpose.

        Once a completion may have succeeded, every error becomes UnknownOutcome. Then the object may exist, or appear
        later, under one of the attempts that were added to `issued`.
        """
        upload = await self._ask(
            lambda objects: objects.multipart.begin(self._bucket, key, content_type=content_type)
        )
        self._begun.append((key, upload))
        cuts = sorted(self._rng.randrange(len(data) + 1) for _ in range(self._rng.randrange(self.max_parts)))
        pieces = {
            number: data[start:stop]
            for number, (start, stop) in enumerate(zip([0, *cuts], [*cuts, len(data)], strict=True), 1)
        }
        order = self._rng.sample(sorted(pieces), len(pieces))
        if self._rng.random() < 0.2:  # one is sent twice: the last one counts
            await self._again(partial(self._send, key, upload, order[0], data[:7]))
        parts: list[Part] = [
            await self._again(partial(self._send, key, upload, number, pieces[number])) for number in order
        ]
        if self._rng.random() < GIVEN_UP:
            self._begun.remove((key, upload))
            raise Unavailable("the client gave up; the upload stays open")
        wanted = [RequestedPart(part.number, part.etag) for part in sorted(parts)]

        async def complete(objects: Objects) -> Head:
            """Complete the upload on one peer, and collect its attempts in `issued`."""
            ISSUED.set(issued)
            return await objects.multipart.complete(self._bucket, key, upload, wanted, conditions=conditions)

        doubtful = self._rng.random() < 0.2 and self._cluster.clients_repeat
        if doubtful:
            beside = asyncio.create_task(self._unheeded(complete))
            self._beside.add(beside)
            beside.add_done_callback(self._beside.discard)
        for _ in range(TRIES):
            try:
                head: Head = await self._ask(complete)
                return head
            except (UnknownOutcome, Gone):
                doubtful = True
            except Unavailable:
                pass
            except AtollError as error:
                if doubtful:
                    raise UnknownOutcome("another try may have succeeded") from error
                if error.code != "OperationAborted":
                    raise
            await asyncio.sleep(self._rng.random())
        raise (
            UnknownOutcome("nobody has completed the upload") if doubtful else Unavailable("no peer answered")
        )

    async def _unheeded(self, work: Callable[[Objects], Any]) -> None:
        """Run `work` on some peer after a short random time, and ignore the answer."""
        await asyncio.sleep(0.1 * self._rng.random())
        with contextlib.suppress(AtollError):
            await self._ask(work)

    async def _send(self, key: bytes, upload: str, number: int, piece: bytes, objects: Objects) -> Part:
        """Upload `piece` as part `number` of the multipart upload."""
        body = Body(piece, self._rng)
        return await objects.multipart.put_part(self._bucket, key, upload, number, body, size=len(piece))

    async def _again(self, work: Callable[[Objects], Any]) -> Any:
        """Run `work` on a random peer and return its result. After Unavailable, retry on a peer drawn anew, so `work`
        must be safe to repeat. Raises Unavailable after TRIES failures, and any other error at once."""
        for _ in range(TRIES):
            try:
                return await self._ask(work)
            except Unavailable:
                await asyncio.sleep(self._rng.random())
        raise Unavailable("no peer took the part")

    async def _ask(self, work: Callable[[Objects], Any]) -> Any:
        """Run `work` on a random peer, if possible on one that serves, and return its result. Raises the AtollError of
        `work`; NotServing if it was not begun; Gone if the peer crashes or does not answer within PATIENCE_S."""
        peer = self._cluster.any_serving(self._rng)
        store = self._stores.get(peer.name)
        if store is None:
            raise NotServing(f"{peer.name} is down")
        return await peer.request(lambda: work(store.objects), PATIENCE_S)

    async def end(self) -> None:
        """Abort and clean up the run's uploads, retrying until that succeeds; `upkeep` would take longer. Uploads that
        were abandoned on purpose stay, and so do those whose id the client never learned. Call this after the faults
        have ended."""
        for key, upload in self._begun:
            while True:
                try:
                    await self._ask(partial(self._remove, key, upload))
                    break
                except AtollError:
                    await asyncio.sleep(5.0)

    async def _remove(self, key: bytes, upload: str, objects: Objects) -> None:
        """Abort an upload unless it is finished or gone, and remove what is left of it at once. Raises Conflict while
        it is being completed."""
        try:
            await objects.multipart.abort(self._bucket, key, upload)
        except NotFound:
            pass
        known = await objects.buckets.find(self._bucket, cached=True)
        await objects.multipart.tidy(known, key, place_in(upload) or b"")
