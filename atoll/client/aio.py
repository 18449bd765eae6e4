"""The asynchronous client. It has the methods of `Client` as coroutines, and uses aiohttp."""

import asyncio
import concurrent.futures.thread  # noqa: F401  # asyncio would import it at the first request (forks.py says why not)
import ssl
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Collection, Mapping, Sequence
from contextlib import aclosing
from datetime import datetime
from types import TracebackType
from typing import Any, Self, overload

import aiohttp
from yarl import URL

from atoll.client.common import AllOperations
from atoll.client.content.bodies import AsyncData, AsyncSource, Data, Progress, source_of
from atoll.client.content.mediatypes import type_of_data
from atoll.client.content.parts import worth_parts
from atoll.client.events.aio_events import stream
from atoll.client.events.following import Event, Following, events_request
from atoll.client.forks import in_child
from atoll.client.methods import cluster, objects
from atoll.client.methods.operations import CoroutineClient
from atoll.client.model import ObjectInfo, Prefix, Stored, VersionInfo
from atoll.client.network.aio_connections import Connector, Patience, close_with_loop, queue_signals
from atoll.client.network.aio_watching import AsyncWatcher
from atoll.client.network.slots import most_connections
from atoll.client.protocol.attempts import PATIENCE_S, AttemptError, Fate
from atoll.client.protocol.calls import Call, Steps
from atoll.client.protocol.once import once
from atoll.client.protocol.pulse import Waiting
from atoll.client.protocol.wire import SPIN_UP_S, Repeat, Request
from atoll.client.transfers.aio_download import BROKEN, AsyncDownload, AsyncMetered, lower, read_whole
from atoll.client.transfers.aio_uploading import AsyncUploading
from atoll.client.transfers.transfer import Incoming, check_stored, is_small, same_bytes
from atoll.client.trust import for_aiohttp, refusal
from atoll.errors import AtollError, Unavailable

IDLE_S = 10.0
CONNECTIONS = 256
"""The most connections of one client; fewer if the process may open few files."""
MAX_HEADERS = 2304
"""The most headers in an answer. An object may have more than a thousand entries of metadata."""


class AsyncClient(AllOperations, CoroutineClient):
    """Access to an Atoll cluster from an asyncio program. `Client` describes peers, retries and errors.

        from pathlib import Path
        from atoll import AsyncClient


        async def main() -> None:
            async with AsyncClient("http://127.0.0.1:7401", access_key="...", secret_key="...") as client:
                await client.put("photos", "a.jpg", Path("a.jpg"))
                async with await client.get("photos", "a.jpg") as download:
                    async for block in download:
                        ...

    A client belongs to the event loop on which it is first used. Once that loop is closed, the client can be used on
    another loop. So one client can serve several calls of `asyncio.run` in turn. A forked process can use the client on
    another loop, too. After a put was cancelled, the object may or may not be stored.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        access_key: str | None = None,
        secret_key: str | None = None,
        token: str | None = None,
        pin: bool = False,
        patience_s: float = PATIENCE_S,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """The arguments are those of `Client`."""
        super().__init__(endpoints, access_key, secret_key, token=token, pin=pin, patience_s=patience_s)
        self._tls = tls
        self._loop: asyncio.AbstractEventLoop | None = None
        self._session: aiohttp.ClientSession | None = None
        self._ending: AsyncGenerator[None] | None = None
        self._learning: asyncio.Lock | None = None
        self._closed = False
        self._most = most_connections(CONNECTIONS)
        self._watcher = AsyncWatcher(self._core.pulse, tls)
        self._core.pulse.on_wait = self._watcher.wake
        in_child(self, AsyncClient._begin_anew)

    def _begin_anew(self) -> None:
        """Forget the session and the event loop without closing them, after a fork or after that loop was closed."""
        if self._session is not None:
            self._session.detach()
        self._loop = self._session = self._ending = self._learning = None

    def _settle(self) -> None:
        """Bind the client to the running event loop. Raises RuntimeError if the client is closed, or if it belongs to
        another loop that is still open."""
        loop = asyncio.get_running_loop()
        if self._closed:
            raise RuntimeError("this client is closed; make another one")
        if self._loop is loop:
            return
        if self._loop is not None:
            if not self._loop.is_closed():
                raise RuntimeError(
                    "this client belongs to another event loop, which is still open; make a client for each loop"
                )
            self._begin_anew()
            self._watcher.begin_anew()
        self._loop = loop

    async def close(self) -> None:
        """Close all connections. Later requests raise RuntimeError."""
        self._closed = True
        if self._loop is not None and self._loop.is_closed():
            return  # the connections were closed with it
        await self._watcher.close()
        if self._ending is not None:
            await self._ending.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the client."""
        await self.close()

    # objects

    async def put(
        self,
        bucket: str,
        key: str,
        data: AsyncData,
        *,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        progress: Progress | None = None,
        prefer_owner: bool | None = None,
        cache_control: str | None = None,
        content_disposition: str | None = None,
        content_encoding: str | None = None,
        content_language: str | None = None,
        expires: str | None = None,
        tags: Mapping[str, str] | None = None,
        parts: int = 0,
        resume: bool = True,
    ) -> Stored:
        """Store an object: bytes, a path, a binary file, or an iterable of blocks, which may be asynchronous.
        `Client.put` describes the options and the errors.

        Files are read in threads. A synchronous iterable is read in threads only if you give `parts`, and otherwise on the
        event loop. Without `parts`, if the connection breaks while a stream is waiting for its next block, the request is
        not repeated: it raises Unavailable.
        """
        content_type = content_type or type_of_data(key, data)
        described = cache_control, content_disposition, content_encoding, content_language, expires
        call = objects.put(bucket, key, content_type, metadata, if_match, if_none_match, described, tags)
        source = AsyncSource(data) if isinstance(data, AsyncIterable) else source_of(data)
        await self._learn(transfer=not is_small(source))
        if parts and worth_parts(source.size):
            kept = objects.kept_headers(content_type, metadata, described, tags)
            assembly = await self._prepare_parts(bucket, key, kept, (if_match, if_none_match))
            done = await AsyncUploading(
                self, assembly, source, at_once=parts, resume=resume, progress=progress
            ).run()
            if isinstance(done, Stored):
                return done
            source = done
        body = AsyncMetered(source, self._core.chunk_bytes, progress)
        stored = await self._run(call, body, await self._owners(bucket, key, body.size, prefer_owner))
        return check_stored(body.hasher, stored)

    async def get(
        self,
        bucket: str,
        key: str,
        *,
        span: tuple[int, int | None] | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        progress: Progress | None = None,
        prefer_owner: bool | None = None,
        size_hint: int | None = None,
        version: str | None = None,
    ) -> AsyncDownload:
        """Open an object for reading. Returns once a peer has begun to answer, and the AsyncDownload then delivers the
        bytes. `Client.get` describes the options and the errors."""
        await self._learn(transfer=True)
        incoming = Incoming(bucket, key, span, if_match, if_none_match, self._core.chunk_bytes, version)
        preferred = await self._owners(bucket, key, size_hint, prefer_owner)
        attempts = self._core.attempts(incoming.request(), preferred)
        download = AsyncDownload(self.send, self._core.waiting, incoming, attempts, progress)
        await download.open()
        return download

    async def same_bytes(self, data: Data, info: ObjectInfo) -> bool | None:
        """Whether `data` has the same bytes as an object. Compares size and ETag, and downloads nothing. Returns None if
        the ETag cannot be compared, as after an upload in parts through S3. `data` is read in a thread, which consumes a
        stream."""
        await self._learn(transfer=True)
        return await asyncio.to_thread(same_bytes, source_of(data), info, self._core.chunk_bytes)

    async def versions(
        self,
        bucket: str,
        prefix: str = "",
        *,
        after: tuple[str, str | None] | None = None,
        page_limit: int | None = None,
    ) -> AsyncIterator[VersionInfo]:
        """Yield every version and delete marker of the objects whose names begin with `prefix`. They are sorted by name,
        and then newest first. `after` is a key and a version after which to begin; None stands for all of its versions.
        `page_limit` is the maximum number of versions in one request."""
        while True:
            page = await self._run(objects.versions_page(bucket, prefix, after, page_limit))
            for version in page.versions:
                yield version
            if page.next is None:
                return
            after = page.next

    @overload
    def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: None = None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> AsyncIterator[ObjectInfo]: ...

    @overload
    def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: str | None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> AsyncIterator[ObjectInfo | Prefix]: ...

    async def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: str | None = None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> AsyncIterator[ObjectInfo | Prefix]:
        """Yield every object whose name begins with `prefix`, sorted by name and fetched page by page. `Client.list`
        describes the options."""
        missing: AtollError | None = None
        while True:
            page = await self.list_page(
                bucket, prefix, delimiter=delimiter, after=after, limit=page_limit, metadata=metadata, at=at
            )
            for entry in page.entries():
                yield entry
            missing = missing or next(iter(page.missing.values()), None)
            if page.next is None:
                break
            after = page.next
        if missing:
            raise missing

    # cluster

    def events(self, types: Collection[str] = ()) -> AsyncIterator[Event]:
        """Follow the events of the cluster, without end. For operators and viewers.

        If a peer dies, the events of another known peer follow within about two seconds. `types` selects the types of
        events; by default all are followed. The client's own events `connected` and `unreachable` come in any case. The
        iteration raises Denied if the credentials are refused, and Invalid for an unknown type.
        """
        return self._events(events_request(types))

    # inside

    async def _events(self, request: Request) -> AsyncIterator[Event]:
        if self._core.find_endpoints is not None:
            await self._learn(transfer=False)
        following = Following(
            self._core.book.urls(),
            lambda url: stream(self._opened(), url, request, self._core.headers(request)),
            pinned=self._core.book.pinned,
        )
        async with aclosing(following.events()) as events:
            async for event in events:
                yield event

    async def _learn(self, *, transfer: bool) -> None:
        """Refresh the list of peers and the chunk size if that is due. An AtollError is swallowed. Raises RuntimeError
        if the client is closed, or belongs to another open event loop.

        `transfer`: the request that follows transfers an object. If another task is refreshing already,
        `Core.waits_to_learn` says whether to wait for it.
        """
        self._settle()
        if not self._core.should_learn(transfer=transfer):
            return
        self._learning = self._learning or asyncio.Lock()
        if self._learning.locked() and not self._core.waits_to_learn(transfer=transfer):
            return
        async with self._learning:
            await self._run_steps(cluster.refresh(self._core, transfer=transfer))

    async def send(
        self, url: str, request: Request, waiting: Waiting, body: AsyncMetered | None = None
    ) -> aiohttp.ClientResponse:
        """Send one request to one peer, and wait for the head of its answer. Raises AttemptError if that fails.

        `waiting` watches the peer meanwhile, and may give the request up, also while the body of the answer is read.
        Raises Unavailable if no connection of this client comes free, and the body's own error if reading `body` fails.
        """
        headers = self._core.headers(request)
        data: Any = request.body
        patience = Patience(waiting, request.silence_s)
        response = None
        try:
            async with patience.timeout:
                waiting.give_up = patience.expire
                if body is not None:
                    if body.size is not None:
                        headers["Content-Length"] = str(body.size)

                    def moved() -> None:
                        """Note that the connection has taken a block of the body, and restart the deadline."""
                        waiting.moved()
                        if response is None:  # the deadline ends with the head, which may come early
                            patience.renew()

                    data = body.stream(moved)
                response = await self._opened().request(
                    request.method,
                    URL(url + request.path, encoded=True),
                    headers=headers,
                    data=data,
                    allow_redirects=False,
                    skip_auto_headers=("Content-Type",),
                    trace_request_ctx=patience,
                    timeout=aiohttp.ClientTimeout(
                        total=None,
                        sock_connect=self._core.connect_s(),
                        sock_read=max(SPIN_UP_S, request.silence_s),
                    ),
                )
                waiting.give_up = response.close
                waiting.moved()
                return response
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as problem:
            waiting.end()  # at once, as there is no request left that could be given up
            raise AttemptError(Fate.NOT_SENT, refusal(problem, url, self._tls) or problem) from problem
        except BROKEN as problem:
            waiting.end()
            if body is not None and body.error is not None:
                raise body.error from None
            if patience.stuck:
                raise Unavailable(
                    f"{request.what}: all {self._most} connections of this client are in use, and none makes progress;"
                    " close unread downloads"
                ) from None
            raise AttemptError(Fate.LOST, waiting.reason(problem)) from problem
        finally:
            patience.end()

    def _opened(self) -> aiohttp.ClientSession:
        """Return the aiohttp session, which is made when it is first needed. Raises RuntimeError if the client is
        closed, or belongs to another open event loop."""
        self._settle()
        if self._session is None or self._session.closed:
            self._session = aiohttp.ClientSession(
                connector=Connector(limit=self._most, keepalive_timeout=IDLE_S, ssl=for_aiohttp(self._tls)),
                auto_decompress=False,
                max_headers=MAX_HEADERS,
                cookie_jar=aiohttp.DummyCookieJar(),
                trace_configs=[queue_signals()],
            )
            # If a reused connection breaks, aiohttp sends a PUT or DELETE again by itself, even one with conditions. That is
            # switched off, because attempts.py decides which requests may be repeated. A test counts the requests.
            self._session._retry_connection = False
            self._ending = close_with_loop(self._session)
        return self._session

    async def _run[T](
        self, call: Call[T], body: AsyncMetered | None = None, preferred: Sequence[str] = ()
    ) -> T:
        """Run one call, with retries at other peers, and return its parsed answer.

        `body`: the bytes of a put. `preferred`: the peers to try first. Raises the final AtollError (`attempts`), or
        the body's own error if reading it fails.
        """
        if call.request.repeat is Repeat.ONCE:
            return await self._run_steps(once(call, self._core.book))
        self._settle()
        if self._core.learns_before(call):
            await self._learn(transfer=False)
        with self._core.attempts(call.request, preferred) as attempts:
            while True:
                url = attempts.pick()
                waiting = self._core.waiting(url, attempts, body)
                try:
                    response = await self.send(url, call.request, waiting, body)
                    content = await read_whole(response)
                    return self._core.judge(call, response.status, lower(response.headers), content, attempts)
                except AttemptError as failure:
                    if self._core.failed(failure, call.request, body):
                        await self._learn(transfer=True)
                    pause_s = attempts.failed(failure, can_repeat=body is None or body.can_repeat())
                finally:
                    waiting.end()
                self._core.tell(call.request, attempts, pause_s)
                await asyncio.sleep(pause_s)

    async def _run_steps[T](self, steps: Steps[T]) -> T:
        """Run the steps of an operation one after the other, and return its result. Steps that are functions run in a
        thread. An AtollError of a step is thrown into the generator."""
        try:
            step = next(steps)
            while True:
                result: Any = None
                try:
                    if isinstance(step, Call):
                        result = await self._run(step)
                    elif callable(step):
                        result = await asyncio.to_thread(step)
                    else:
                        await asyncio.sleep(step)
                except AtollError as problem:
                    step = steps.throw(problem)
                else:
                    step = steps.send(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
