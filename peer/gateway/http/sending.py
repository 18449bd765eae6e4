"""Sends an object to a client, and keeps slow clients from holding buffers that other requests wait for.

SEND-1  A buffer is released only when the socket has taken all bytes that were written from it: a transport gets only
    copies. So a client never gets unverified bytes from a buffer that has been reused (P5).
SEND-2  A client that stalls holds no buffer, read-ahead included. A download releases them all once it has waited STALL_S
    for room, or HOLD_S on one chunk while requests wait for buffers. It fetches the rest when there is room again.
SEND-3  The downloads of a port copy at most COPIES_BYTES out of the buffers that they release.

A download reads in rounds. The first asks for everything, and for a fast client it is the only one. But while requests
wait for buffers, a client that has not yet shown that it reads begins with FULL_ROUND_BYTES. A later round asks for as much
as the client accepted in the previous round, or twice that if it accepted all. So later rounds read at most twice
what is sent, or MIN_ROUND_BYTES. Each round must read a compressed chunk whole. To make that rarer, a round that ends before
FULL_ROUND_BYTES copies up to the difference out of its buffer, and sends that too.
"""

import contextlib
import time
from collections.abc import AsyncGenerator, Awaitable, Callable

from aiohttp import web

from atoll.errors import AtollError, Invalid
from peer.base.buffers import Lease
from peer.base.client_budget import CROWD_CONNECTIONS
from peer.gateway.http.bodies import Transfer
from peer.gateway.http.conditions import read_status
from peer.gateway.http.context import Call, Context
from peer.gateway.http.headers import header_of
from peer.gateway.http.protocol import inflow_of, outflow_of
from peer.gateway.http.ranges import parse_range
from peer.objects.heads import Found

SMALL_BYTES = 256 * 1024
HOLD_S, STALL_S = 0.05, 2.0
MIN_ROUND_BYTES, FULL_ROUND_BYTES = 64 * 1024, 512 * 1024
COPIES_BYTES = 16 * 1024 * 1024
MIN_TLS_BYTES, MAX_TLS_BYTES, ALL_TLS_BYTES = 4 * 1024, 256 * 1024, 2 * 1024 * 1024
"""The size of a TLS write is a share of ALL_TLS_BYTES, because a connection retains the memory of its largest write."""
HEADERS_304 = ("ETag", "Last-Modified", "Cache-Control", "Expires")
"""The headers that let a client update its cached copy (RFC 9110, section 15.4.5)."""

BeforeSending = Callable[[], Awaitable[None]]
"""Awaited once before the first byte of an object is sent. If it raises, the client gets that error instead."""


async def answer_object(
    call: Call[Context],
    found: Found,
    headers: dict[str, str],
    before: BeforeSending | None = None,
    file_us: int | None = None,
) -> web.StreamResponse:
    """Answer a GET or HEAD of an object: check its conditions and range, and answer with its bytes or with 304. The
    range is ignored for HEAD, and with an If-Range other than the ETag, such as a date. `read_status` explains `file_us`.

    `headers` describe the object; for a range, Content-Range is added to them in place. `before` is awaited only for a
    GET that gets 200 or 206. A streamed response is already sent when this returns (`send_object`). Raises Invalid for a
    failed condition (412) or a malformed header, RangeNotSatisfiable, and whatever `send_object` raises.
    """
    request, head = call.request, found.head
    status = read_status(request.headers, head.etag, head.modified_us, file_us)
    if status == 304:
        return web.Response(
            status=304, headers={name: headers[name] for name in HEADERS_304 if name in headers}
        )
    if status == 412:
        raise Invalid(
            f"the object (ETag {head.etag}) does not meet the request's conditions",
            code="PreconditionFailed",
            status=412,
        )
    if request.method == "HEAD":
        return web.Response(headers=headers | {"Content-Length": str(head.size)})
    range_header = header_of(request.headers, "Range")
    if range_header is not None and request.headers.get("If-Range", headers["ETag"]) != headers["ETag"]:
        range_header = None
    span = parse_range(range_header, head.size)
    if span.partial:
        headers["Content-Range"] = f"bytes {span.start}-{span.stop - 1}/{head.size}"
    status = 206 if span.partial else 200
    if found.inline is None:
        return await send_object(call, found, span.start, span.stop, status, headers, before)
    if before is not None:
        await before()
    body = found.inline[span.start : span.stop] if span.partial else found.inline
    return web.Response(status=status, body=body, headers=headers)


async def send_object(
    call: Call[Context], found: Found, start: int, stop: int, status: int, headers: dict[str, str],
    before: BeforeSending | None = None,
) -> web.StreamResponse:  # fmt: skip
    """Answer with bytes [start, stop) of an object. The bytes from each chunk are verified before any of them is sent.

    Nothing is sent until the first chunk is read and `before`, if given, has returned. So an error of either is raised,
    and can be answered. A later error aborts the connection before it is raised. Up to SMALL_BYTES from one chunk are
    returned as an unsent response; any other response is already sent when this returns.
    """
    round_bytes = _first_round_bytes(call) if stop - start > FULL_ROUND_BYTES else None
    end = stop if round_bytes is None else start + round_bytes
    async with contextlib.aclosing(call.context.objects.read(found, start, end)) as pieces:
        first = await anext(pieces, None)
        if before is not None:
            await before()
        if first is None or first.length == stop - start <= SMALL_BYTES:
            body = b"" if first is None else bytes(first.data)
            return web.Response(status=status, body=body, headers=headers)
        with Sender(call, status, headers) as sender:
            sender.round_bytes = round_bytes
            sender.response.content_length = stop - start
            await sender.begin()
            await sender.send_object(found, start, stop, (first, pieces))
            return await sender.end()


def _first_round_bytes(call: Call[Context]) -> int | None:
    is_cautious = not outflow_of(call.request).is_proven and call.context.objects.uploads.lacks_buffers
    return FULL_ROUND_BYTES if is_cautious else None


def next_round_bytes(asked_bytes: int, sent_bytes: int) -> int:
    return max(MIN_ROUND_BYTES, 2 * sent_bytes if sent_bytes == asked_bytes else sent_bytes)


def copy_bytes(sent_bytes: int, copied_bytes: int, sharers: int) -> int:
    """How much a download may copy out of its buffer, within the port's limit on such copies (SEND-3)."""
    if sharers > CROWD_CONNECTIONS:  # each share would be too small to save a round
        return 0
    return max(0, min(FULL_ROUND_BYTES - sent_bytes, COPIES_BYTES // sharers, COPIES_BYTES - copied_bytes))


class Sender(Transfer):
    """A streamed response. Without a Content-Length, write it with `send`, which frames the chunks. An exception in its
    `with` block resets the connection."""

    def __init__(
        self, call: Call[Context], status: int, headers: dict[str, str],
        on_sent: Callable[[memoryview], None] = lambda view: None,
    ) -> None:  # fmt: skip
        """`on_sent` sees the bytes of objects, each once and in order. It must not keep the view."""
        self.response = web.StreamResponse(
            status=status, headers=headers | call.extra_headers | {"x-request-id": call.id}
        )
        super().__init__(call.request, call.context.transfers)
        self.outflow = outflow_of(call.request)
        self._objects = call.context.objects
        self._on_sent = on_sent
        self._sent_bytes = 0
        self.round_bytes = _first_round_bytes(call)
        """Bytes to read in the next round; None for all that remain."""

    def __exit__(self, *error: object) -> None:
        if error[0] is not None:
            # urllib and http.client (no User-Agent) overlook a short body, so they get a TLS error. Other clients retry
            # after a reset, but not after a TLS error.
            if self._request.headers.get("User-Agent", "Python-urllib").startswith("Python-urllib"):
                self.outflow.break_tls()
            self.abort()
        self.done()

    async def begin(self) -> None:
        """Send the status line and the headers."""
        self.outflow.begin_stream()
        await self.response.prepare(self._request)

    async def end(self) -> web.StreamResponse:
        await self.response.write_eof()
        self.outflow.end_stream()
        return self.response

    async def send_bytes(self, data: bytes) -> None:
        """Send bytes that are not in a pool buffer."""
        view = memoryview(data)
        while view:
            await self.wait_for_room()
            view = view[self._offer(view) :]

    async def send_object(
        self,
        found: Found,
        start: int,
        stop: int,
        begun: tuple[Lease, AsyncGenerator[Lease]] | None = None,
    ) -> None:
        """Send bytes [start, stop) of an object. If reading has started, `begun` is the first piece and the rest."""
        try:
            while start < stop:
                asked = min(self.round_bytes or stop, stop - start)
                if begun is None:
                    await self.wait_for_room()
                    ahead = asked > self._objects.pool.chunk_bytes
                    pieces = self._objects.read(found, start, start + asked, ahead=ahead)
                    begun = await anext(pieces), pieces
                sent = await self._send_round(*begun)
                start, begun = start + sent, None
                if sent < asked or asked == self.round_bytes:
                    self.round_bytes = next_round_bytes(asked, sent)
        except AtollError:
            # A reset would discard the last bytes. A resuming client needs them, so that its next request starts at the
            # unreadable chunk and gets the error.
            await self.outflow.drain(self._transfers.limits.idle_body_s)
            # Atoll's clients check the length, and a reset would cost them the block that they are reading.
            if self._request.headers.get("User-Agent") == "atoll":
                self.outflow.abort(reset=False)
            raise

    async def _send_round(self, first: Lease, rest: AsyncGenerator[Lease]) -> int:
        """Send pieces until they end or the client is too slow, and close `rest`. Return how many bytes were sent."""
        transfers, sent, copy = self._transfers, 0, b""
        piece: Lease | None = first
        try:
            async with contextlib.aclosing(rest):
                while piece is not None:
                    taken = await self._send_from_buffer(piece.data)
                    sent += taken
                    if taken < piece.length:
                        allowed = copy_bytes(sent, transfers.copied_bytes, self._sharers)
                        copy = bytes(piece.data[taken : taken + allowed])
                        transfers.copied_bytes += len(copy)
                        break
                    piece = await anext(rest, None)
            self._on_sent(memoryview(copy))
            await self.send_bytes(copy)
        finally:
            transfers.copied_bytes -= len(copy)
        return sent + len(copy)

    async def _send_from_buffer(self, view: memoryview) -> int:
        """Send from a pool buffer until the client is too slow to be allowed to hold it (SEND-2). Return the count."""
        sent, waited_s, stalled_s = 0, 0.0, 0.0
        while sent < len(view):
            if self.outflow.has_room:
                taken = self._offer(view[sent:])
                self._on_sent(view[sent : sent + taken])
                sent, stalled_s = sent + taken, 0.0
            elif stalled_s >= STALL_S or (waited_s >= HOLD_S and self._objects.uploads.lacks_buffers):
                break
            else:
                began_s = time.monotonic()
                await self.outflow.wait(HOLD_S)
                took_s = time.monotonic() - began_s
                waited_s, stalled_s = waited_s + took_s, stalled_s + took_s
        return sent

    async def wait_for_room(self) -> None:
        """Needs no timeout: `Transfers` aborts a client that makes no progress."""
        while not self.outflow.has_room:
            await self.outflow.wait(STALL_S)

    @property
    def _sharers(self) -> int:
        """How many downloads share the port's memory. In a crowd, each connection may be about to begin one."""
        transfers, connections = len(self._transfers.active), inflow_of(self._request).budget.connections
        if connections > CROWD_CONNECTIONS and not self.outflow.is_proven:
            return max(transfers, connections)
        return transfers

    def _offer(self, view: memoryview) -> int:
        share_bytes = ALL_TLS_BYTES // self._sharers
        taken = self.outflow.offer(view, max(MIN_TLS_BYTES, min(MAX_TLS_BYTES, share_bytes)))
        self._sent_bytes += taken
        self.count_sent(taken)
        return taken
