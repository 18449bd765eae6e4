"""Puts in parts: a client sends the parts of an object through different peers, in any order and some of them twice. It
completes the upload through two peers at once, or tries another one if a peer does not answer. For the judge this is one
put.

Some clients first complete the upload with other bytes in one part, and that request is interrupted. They then abort the
upload, or send the part again and go on. `NamedParts` checks that the object is the one whose completion has succeeded.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, cast

from atoll.base.etag import etag_of_parts
from atoll.errors import AtollError, Conflict, NotFound, Unavailable, UnknownOutcome
from peer.objects.conditions import Conditions
from peer.objects.heads import Head, place_in
from peer.objects.multipart.completion import RequestedPart
from peer.objects.multipart.parts import Part
from peer.objects.multipart.settlement import STALE_S
from peer.objects.store import Objects
from tools.lab.sim.cluster.peers import Cluster, Gone, NotServing
from tools.lab.sim.objects.whole_peer import ISSUED, Body, Store

PARTS_MOST = 4
TRIES = 6
PATIENCE_S = 60.0
GIVEN_UP = 0.05
"""The share of uploads that are abandoned, with their parts."""
SENT_TWICE, INTERRUPTED = 0.2, 0.1
"""The share of uploads with a part that is sent twice, and the share that also has an interrupted completion in between."""


class NamedParts:
    """Compares objects with the parts that completions have named. An upload is known by its content type."""

    def __init__(self, problems: list[str]) -> None:
        self._problems = problems
        self._named: dict[str, dict[str, bytes]] = {}  # upload -> ETag -> bytes
        self._made: dict[str, str] = {}  # upload -> the ETag of its object

    def name(self, upload: str, parts: Mapping[Part, bytes]) -> str:
        """Note the parts of a completion before it is sent, and return the ETag that they make."""
        etag = etag_of_parts([part.etag for part in sorted(parts)])
        self._named.setdefault(upload, {})[etag] = b"".join(parts[part] for part in sorted(parts))
        return etag

    def completed(self, head: Head, etag: str) -> None:
        """A completion whose parts make `etag` has answered with `head`."""
        if head.etag != etag:
            self._problems.append(
                f"P5 broken: {head.content_type} was completed with other parts than were named"
            )
        self.bytes_of(head)

    def named_bytes(self, upload: str, etag: str) -> bytes | None:
        """The bytes of the completion that makes this ETag; None if there was none."""
        return self._named.get(upload, {}).get(etag)

    def bytes_of(self, head: Head) -> bytes | None:
        """The bytes that an object must have; None unless an upload in parts has made it."""
        upload = head.content_type
        if upload not in self._named:
            return None
        if head.etag not in self._named[upload] or self._made.setdefault(upload, head.etag) != head.etag:
            self._problems.append(f"P5 broken: {upload} has other parts than its completion named")
        return self._named[upload].get(head.etag)


class _Upload(NamedTuple):
    """A client's upload. `issued` collects the attempts of its completions."""

    key: bytes
    id: str
    content_type: str
    conditions: Conditions | None
    issued: list[bytes] | None


class SimUploads:
    """The uploads of one run."""

    def __init__(
        self,
        bucket: str,
        cluster: Cluster,
        stores: Mapping[str, Store],
        rng: random.Random,
        named: NamedParts,
    ) -> None:
        """`stores` maps a machine's name to the Store of its latest process."""
        self._bucket = bucket
        self._cluster = cluster
        self._stores = stores
        self._named = named
        self.interrupted = INTERRUPTED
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
        upload_id = await self._ask(
            lambda objects: objects.multipart.begin(self._bucket, key, content_type=content_type)
        )
        upload = _Upload(key, upload_id, content_type, conditions, issued)
        self._begun.append((key, upload_id))
        cuts = sorted(self._rng.randrange(len(data) + 1) for _ in range(self._rng.randrange(self.max_parts)))
        pieces = {
            number: data[start:stop]
            for number, (start, stop) in enumerate(zip([0, *cuts], [*cuts, len(data)], strict=True), 1)
        }
        order = self._rng.sample(sorted(pieces), len(pieces))
        draw = self._rng.random()
        if draw < self.interrupted and self._cluster.clients_repeat:
            return await self._put_after_interruption(upload, pieces, order[0])
        if draw < SENT_TWICE:  # the last one counts
            await self._send(upload, order[0], data[:7])
        parts = {await self._send(upload, number, pieces[number]): pieces[number] for number in order}
        if self._rng.random() < GIVEN_UP:
            self._begun.remove((key, upload_id))
            raise Unavailable("the client gave up; the upload stays open")
        return await self._finish(upload, parts)

    async def _put_after_interruption(self, upload: _Upload, pieces: dict[int, bytes], changed: int) -> Head:
        parts = {
            await self._send(upload, number, piece): piece
            for number, piece in pieces.items()
            if number != changed
        }
        begun_s, other = self._cluster.loop.time(), bytes(byte ^ 1 for byte in pieces[changed])
        first = parts | {await self._send(upload, changed, other): other}
        after_s = (
            2 * self._rng.random() * (self._cluster.loop.time() - begun_s)
        )  # it takes about as long as a part
        with contextlib.suppress(AtollError):
            if head := await self._ask(partial(self._complete_briefly, upload, first, after_s)):
                return cast(Head, head)
        try:
            if self._rng.random() < 0.5:
                part = await self._send_when_settled(upload, changed, pieces[changed])
                return await self._finish(upload, parts | {part: pieces[changed]})
            await self._ask(lambda objects: objects.multipart.abort(self._bucket, upload.key, upload.id))
        except AtollError as error:
            raise UnknownOutcome("the interrupted completion may have succeeded") from error
        raise Unavailable("the client aborted the upload")

    async def _send_when_settled(self, upload: _Upload, number: int, piece: bytes) -> Part:
        with contextlib.suppress(Conflict):
            return await self._send(upload, number, piece)
        await asyncio.sleep(STALE_S)
        return await self._send(upload, number, piece)

    async def _complete_briefly(
        self, upload: _Upload, parts: Mapping[Part, bytes], limit_s: float, objects: Objects
    ) -> Head | None:
        """Return None if the completion has been interrupted after `limit_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                return await self._complete(upload, parts, objects)
        return None

    async def _complete(self, upload: _Upload, parts: Mapping[Part, bytes], objects: Objects) -> Head:
        ISSUED.set(upload.issued)
        etag = self._named.name(upload.content_type, parts)
        wanted = [RequestedPart(part.number, part.etag) for part in sorted(parts)]
        head = await objects.multipart.complete(
            self._bucket, upload.key, upload.id, wanted, conditions=upload.conditions
        )
        self._named.completed(head, etag)
        return head

    async def _finish(self, upload: _Upload, parts: Mapping[Part, bytes]) -> Head:
        """Complete the upload, through other peers if one fails."""
        complete = partial(self._complete, upload, parts)
        doubtful = self._rng.random() < 0.2 and self._cluster.clients_repeat
        if doubtful:
            beside = asyncio.create_task(self._unheeded(complete))
            self._beside.add(beside)
            beside.add_done_callback(self._beside.discard)
        for _ in range(TRIES):
            try:
                head: Head = await self._ask(complete)
                return head
            except UnknownOutcome, Gone:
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

    async def _send(self, upload: _Upload, number: int, piece: bytes) -> Part:
        """Upload a part through a random peer. After Unavailable, retry on a peer drawn anew. Raises Unavailable after
        TRIES failures, and any other error at once."""

        async def send(objects: Objects) -> Part:
            body = Body(piece, self._rng)
            return await objects.multipart.put_part(
                self._bucket, upload.key, upload.id, number, body, size=len(piece)
            )

        for _ in range(TRIES):
            try:
                return cast(Part, await self._ask(send))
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
        """Abort an upload unless it is finished or gone, and remove what is left of it at once."""
        try:
            await objects.multipart.abort(self._bucket, key, upload)
        except NotFound:
            pass
        known = await objects.buckets.find(self._bucket, cached=True)
        await objects.multipart.tidy(known, key, place_in(upload) or b"")
