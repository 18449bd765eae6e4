"""Sends an object to a client, and keeps slow clients from holding buffers that other requests wait for.

SEND-1  A buffer is given back only when the socket has taken all bytes that were written from it, or the connection is
    aborted. So a client never gets bytes of a buffer that is already used for something else (P5).
SEND-2  While requests wait for buffers, a client that stalls keeps none. If it is sent copies, its buffer is given back
    between two of them, and the chunk is fetched again. If the socket uses the buffer itself, the connection is aborted.

An answer begins without copies: slices of the buffer go to the socket, and the next chunk is fetched meanwhile. Once a
slice takes longer than `SLOW_S`, the rest of the answer is sent in copies.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from aiohttp import web

from peer.base.buffers import Lease
from peer.errors import Invalid
from peer.http.accounting import STREAMED_BYTES
from peer.http.bodies import Transfer
from peer.http.conditions import read_status
from peer.http.context import Call, Context
from peer.http.headers import header_of
from peer.http.ranges import parse_range
from peer.objects.heads import Found

SLICE_BYTES = 256 * 1024
QUICK_SLICE_BYTES = 1024 * 1024
QUICK_AFTER_BYTES, QUICK_S = 8 * 1024 * 1024, 0.05
"""A client gets larger slices, which cost less CPU time, once it has promptly taken more than the sockets hold."""
COPIED_BYTES = 512 * 1024
SMALL_BYTES = 256 * 1024
SLOW_S = 0.5
OF_304 = ("ETag", "Last-Modified", "Cache-Control", "Expires")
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
    range is ignored for HEAD, and with an If-Range other than the ETag, such as a date. `file_us`: see `read_status`.

    `headers` describe the object; for a range, Content-Range is added to them in place. `before` is awaited only for a
    GET that gets 200 or 206. A streamed response is already sent when this returns (`send_object`). Raises Invalid for a
    failed condition (412) or a malformed header, RangeNotSatisfiable, and as `send_object`.
    """
    request, head = call.request, found.head
    status = read_status(request.headers, head.etag, head.modified_us, file_us)
    if status == 304:
        return web.Response(status=304, headers={name: headers[name] for name in OF_304 if name in headers})
    if status == 412:
        raise Invalid(
            f"the object (ETag {head.etag}) does not meet the request's conditions",
            code="PreconditionFailed",
            status=412,
        )
    if request.method == "HEAD":
        return web.Response(headers=headers | {"Content-Length": str(head.size)})
    wanted = header_of(request.headers, "Range")
    if wanted is not None and request.headers.get("If-Range", headers["ETag"]) != headers["ETag"]:
        wanted = None
    span = parse_range(wanted, head.size)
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
    """Answer with bytes [start, stop) of an object. What a chunk contributes is verified before any of it is sent.

    Nothing is sent until the first chunk is read and `before`, if given, has returned. So an error of either is raised,
    and can be answered. A later error aborts the connection before it is raised. Up to SMALL_BYTES from one chunk are
    returned as an unsent response; any other response is already sent when this returns.
    """
    async with contextlib.aclosing(call.context.objects.read(found, start, stop)) as pieces:
        first = await anext(pieces, None)
        if before is not None:
            await before()
        if first is None or first.length == stop - start <= SMALL_BYTES:
            body = b"" if first is None else bytes(first.data)
            return web.Response(status=status, body=body, headers=headers)
        sender = _Sender(call, found, stop)
        try:
            await sender.fast(start, status, headers, first, pieces)
            await pieces.aclose()  # a slow client must not keep these buffers
            await sender.slowly()
            return await sender.end()
        finally:
            sender.transfer.done()


async def copy_out(
    call: Call[Context], found: Found, start: int, stop: int, transfer: Transfer,
    write: Callable[[bytes], Awaitable[None]],
) -> None:  # fmt: skip
    """Pass bytes [start, stop) of an object to `write`, as copies of up to COPIED_BYTES. The chunk's buffer is the `lease`
    of `transfer`, which `Transfers` may take away between two copies; then the chunk is fetched again (SEND-2)."""
    at = start
    while at < stop:
        rest = call.context.objects.read(found, at, stop, ahead=False)
        async with contextlib.aclosing(rest) as pieces:
            async for piece in pieces:
                transfer.lease, begin, end = piece, at, at + piece.length
                try:
                    while at < end and piece.held:
                        part = bytes(piece.data[at - begin : at - begin + COPIED_BYTES])
                        await write(part)
                        at += len(part)
                finally:
                    transfer.moved()
                    transfer.lease = None
                if at < end:
                    break


class _Sender:
    """One answer that is streamed in several writes."""

    def __init__(self, call: Call[Context], found: Found, stop: int) -> None:
        """Prepare to send `found` up to the offset `stop`. The caller must end the watch for stalls with `transfer.done`."""
        self._call = call
        self._found = found
        self._stop = stop
        self._at = 0
        self._slow = False
        self._quick_bytes = 0  # sent since a slice last took longer than QUICK_S
        self._response: web.StreamResponse
        self.transfer = Transfer(call.request, call.context.transfers)

    async def fast(
        self, start: int, status: int, headers: dict[str, str], first: Lease, rest: AsyncIterator[Lease]
    ) -> None:
        """Send the status, the headers, and pieces without copying them, until the end or until a write takes longer
        than SLOW_S. Any error aborts the connection, before the piece's lease ends (SEND-1)."""
        self._at = start
        self._response = web.StreamResponse(
            status=status, headers=headers | self._call.extra_headers | {"x-request-id": self._call.id}
        )
        self._response.content_length = self._stop - start
        transport = self._call.request.transport
        if transport is not None:
            # With these limits a write returns only when the socket has taken all of it, and the buffer may be used again
            # (SEND-1). TLS encrypts at once, into memory of its own, so there a write only waits for the one before it.
            # (With a limit of 0 it would wait for ever: TLS does not report room when the socket takes the bytes at once.)
            encrypted = transport.get_extra_info("sslcontext") is not None
            transport.set_write_buffer_limits(high=1 if encrypted else 0, low=0)
        try:
            await self._response.prepare(self._call.request)
            await self._lend(first.data)
            while not self._slow and self._at < self._stop:
                await self._lend((await anext(rest)).data)
        except BaseException:
            self.transfer.abort()
            raise

    async def _lend(self, view: memoryview) -> None:
        """Write the buffer itself to the socket, slice by slice. A slice of up to 64 KiB is copied. If a slice takes
        longer than SLOW_S, mark the client as slow and leave the rest to `slowly`."""
        transfer = self.transfer
        transfer.lent = True
        try:
            while view:
                size = QUICK_SLICE_BYTES if self._quick_bytes >= QUICK_AFTER_BYTES else SLICE_BYTES
                part, view = view[:size], view[size:]
                transfer.waits()
                await self._response.write(part if len(part) > 65536 else bytes(part))
                self._at += len(part)
                self._call.context.requests.body_bytes_out += len(part)
                STREAMED_BYTES.set(STREAMED_BYTES.get() + len(part))
                waited_s = transfer.waited_s()
                self._quick_bytes = self._quick_bytes + len(part) if waited_s < QUICK_S else 0
                if waited_s > SLOW_S:
                    self._slow = True
                    return
        finally:
            transfer.moved()
            transfer.lent = False

    async def slowly(self) -> None:
        """Fetch the bytes that are not yet sent, if any, and send them in copies. Any error aborts the connection."""
        try:
            await copy_out(self._call, self._found, self._at, self._stop, self.transfer, self._copy)
        except BaseException:
            self.transfer.abort()
            raise

    async def _copy(self, part: bytes) -> None:
        """Send bytes that were copied out of a buffer, and count them."""
        await self.transfer.send(self._response, part)
        self._at += len(part)

    async def end(self) -> web.StreamResponse:
        """Finish the response, whose bytes are all written, and return it."""
        await self._response.write_eof()
        return self._response
