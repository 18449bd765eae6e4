"""aiohttp's HTTP protocol, changed where its defaults would mislead a client.

- Input that is not HTTP is refused with an error in the port's own format.
- A client gets its last answer even if invalid input or queued requests follow.
- An offer of `h2c` or `TLS/1.2` is ignored. A request for another upgrade, or with a trailer, is the last of its
  connection.
- The last answer of a connection has `Connection: close`.
- A target in absolute form (`GET http://host/path`) reaches the handler as a path and a Host header.
- A client that closes its sending side too early (a short body) still gets its answer.
- A body whose chunks are malformed fails at once. aiohttp would wait for its rest.
- Bodies are not decompressed, whatever their Content-Encoding is.
- A connection reads, and retains, only what the peer's budget for clients allows.
- A stopping server announces the close on open connections, and still reads the bodies of requests in progress.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, cast

from aiohttp import StreamReader, hdrs, web
from aiohttp.http import RawRequestMessage
from aiohttp.http_exceptions import BadStatusLine, InvalidURLError, LineTooLong
from aiohttp.web_protocol import RequestHandler
from multidict import CIMultiDictProxy

from atoll.base.uncoded import BODY_LENGTH, HTTP_2, TOO_MANY_HEADERS
from peer.base.client_budget import CROWD_CONNECTIONS, FEW_CONNECTIONS, FREE_BYTES, ClientBudget
from peer.base.failures import caught, in_short
from peer.base.short_reads import ShortReads
from peer.gateway.http.inflow import Inflow
from peer.gateway.http.outflow import Outflow
from peer.objects.callers import ADDRESS

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
Refuse = Callable[[int, str, str], web.Response]
MAX_LINE_BYTES = 16_384
"""The limit for the request line, and for each header. Two percent-encoded keys of 1,024 bytes fit twice."""
MAX_HEADERS = 2304
"""Enough for 2,048 bytes of user metadata in the shortest possible entries."""
MAX_HEAD_BYTES = 128 * 1024
"""The limit for the request line and headers together. aiohttp limits each line, but buffers all of them."""
LARGE_REQUEST_BYTES = 32 * 1024
"""About what a connection retains after any large request."""
MAX_UNREAD_BYTES = 128 * 1024
"""How much of a body may wait for its handler. With four times this, a hundred uploads took 130 MiB more memory
and were no faster."""
TOO_LARGE = 431, "RequestHeaderFieldsTooLarge"
_END_WITHOUT_TRAILER = b"\n0\r\n\r\n"
_OFFER = re.compile(rb"\r\nUpgrade: (?:h2c|TLS/1\.2)(?=\r\n)")
_QUOTED_INPUT = re.compile(r"""\bb['"]([\w-]+: )?.*""")
"""The rejected line in an error of the parser. It may hold a secret, so answers repeat only the header's name."""
_ABSOLUTE_TARGET = re.compile(r"(?i)(https?)://(?:[^/?#]*@)?([^/?#]*)/?(.*)")


def encoded(response: web.Response) -> bytes:
    """Serialize a response with `Connection: close`, for errors that are written directly to the socket."""
    body = response.body or b""
    assert isinstance(body, bytes), "refusals are short"
    headers = "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
    status = f"HTTP/1.1 {response.status} {response.reason}"
    head = f"{status}\r\n{headers}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    return head.encode("ascii") + body


def _set_client_address(transport: asyncio.BaseTransport) -> None:
    address = transport.get_extra_info("peername")
    ADDRESS.set(str(address[0]) if address else "")


def _without_offer(data: bytes) -> bytes:
    """Remove the offer of HTTP/2 that Java's HttpClient makes with each request, or that of TLS by Apache HttpClient
    5.4. `data` must begin within a head."""
    offer = _OFFER.search(data, 0, MAX_LINE_BYTES)
    # After an empty line it would be part of a body. That line may have begun in the previous read.
    if offer is None or data[0] in b"\r\n" or b"\n\r\n" in data[: offer.start() + 2]:
        return data
    return data[: offer.start()] + data[offer.end() :]


def _in_origin_form(message: RawRequestMessage) -> RawRequestMessage:
    """Split an absolute target into a path and the Host header, which it overrides (RFC 9112, 3.2.2)."""
    if message.url.absolute:  # aiohttp would decode its host, and never answer if that is invalid Punycode
        message = message._replace(url=message.url.relative())
    if (target := _ABSOLUTE_TARGET.fullmatch(message.path)) is None:
        return message
    scheme, host, path = target.groups()
    headers, default = message.headers.copy(), ":80" if scheme.lower() == "http" else ":443"
    # Keep a different spelling of the same host, because it may be signed.
    if headers.get(hdrs.HOST, "").lower().removesuffix(default) != host.lower().removesuffix(default):
        headers[hdrs.HOST] = host
    return message._replace(path=f"/{path}", headers=CIMultiDictProxy(headers))


def _remedy(error: BaseException | None, reason: str) -> str:
    """Return advice for a client whose request the parser has rejected."""
    if isinstance(error, InvalidURLError):
        return "percent-encode its path"
    if isinstance(error, BadStatusLine) or HTTP_2.search(reason):
        return "this port speaks only HTTP/1.1"
    if BODY_LENGTH.search(reason):
        return (
            "the length of its body is unclear; send either one Content-Length, or Transfer-Encoding: chunked"
        )
    return "a header or a chunk is missing or malformed"


class _Request(web.BaseRequest):
    @property
    def keep_alive(self) -> bool:
        """aiohttp reads this when it writes the response headers, which may be long before the handler returns."""
        return cast(Connection, self.protocol).can_keep_alive(self) and super().keep_alive


class HttpServer(web.Server):
    """The protocol factory of a port. `refuse(status, code, message)` renders the error for input that is not HTTP."""

    def __init__(
        self, handler: Handler, refuse: Refuse, budget: ClientBudget | None = None, **options: Any
    ) -> None:
        super().__init__(handler, request_factory=self._request, **options)
        self.refuse = refuse
        self.budget = budget or ClientBudget(self._loop.time)
        self.open = 0
        """The number of connections."""
        self.outflows: set[Outflow] = set()
        """The sending sides of the open connections."""
        self.on_closed: list[Callable[[], None]] = []
        self.in_use = asyncio.Event()
        """Set while there is a connection."""
        self.closes_connections = False
        """Whether each answer closes its connection."""
        self._all_closed = asyncio.Event()
        self._options = options | {
            "auto_decompress": False,
            "max_line_size": MAX_LINE_BYTES,
            "max_field_size": MAX_LINE_BYTES,
            "max_headers": MAX_HEADERS,
        }

    def __call__(self) -> RequestHandler:
        unread_bytes = min(MAX_UNREAD_BYTES, self.budget.read_bytes)  # BUDGET-1
        # aiohttp stops reading a body at twice `read_bufsize`.
        return Connection(self, loop=self._loop, read_bufsize=unread_bytes // 2, **self._options)

    def _request(
        self, message: Any, content: StreamReader, connection: RequestHandler, writer: Any, task: Any
    ) -> web.BaseRequest:
        assert isinstance(connection, Connection), "every connection was made by __call__"
        connection.begin_answer(content)
        # Close after an upgrade: aiohttp drops the input after it, so the rest of a body could be parsed as a request.
        if message.upgrade:
            connection.expects_input = True
            message = message._replace(should_close=True)
        if not message.path.startswith("/"):
            message = _in_origin_form(message)
        return _Request(message, content, connection, writer, task, self._loop)

    def connection_made(self, handler: RequestHandler, transport: Any) -> None:
        _set_client_address(transport)  # the connection's task, created next, inherits ADDRESS
        super().connection_made(handler, transport)
        self.open += 1
        self.budget.connections += 1
        if self.budget.connections > FEW_CONNECTIONS and transport.get_extra_info("sslcontext") is None:
            ShortReads(self.budget.read_buffer).insert(transport)  # `TlsListener` does this below TLS
        self._all_closed.clear()
        self.in_use.set()

    def connection_lost(self, handler: RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self.open -= 1
        self.budget.connections -= 1
        for listener in self.on_closed:
            listener()
        if not self.open:
            self._all_closed.set()
            self.in_use.clear()

    async def wait_for_close(self, within_s: float) -> None:
        """Answer all further requests with `Connection: close`, and wait up to `within_s` for all connections to close.

        If the server closed a connection with a request in transit, the client could not know whether it was executed.
        So busy connections are left for their clients to close. The server may close those that stay idle.
        """
        self.closes_connections = True
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s if self.open else 0):
                await self._all_closed.wait()

    def close_idle(self) -> None:
        for connection in cast(list[Connection], self.connections):
            if (
                connection.current_body is None
                and not connection._messages
                and not connection.outflow.is_sending
            ):
                connection.force_close()


class Connection(RequestHandler):
    """A client connection."""

    def __init__(self, server: HttpServer, **options: Any) -> None:
        super().__init__(server, **options)
        self._server = server
        self._refuse = server.refuse
        self._outflows = server.outflows
        self._budget = server.budget
        self.outflow: Outflow
        self.inflow: Inflow
        self.kept_bytes = 0  # the size of its largest head or write
        self._half_closed = False
        self.current_body: StreamReader | None = None  # the body of the request that is being answered
        self._newest_body: StreamReader | None = None  # the body of the newest request
        self._head_bytes = 0  # bytes received of the next request's head
        self._last_bytes = b""  # the tail of the input so far
        self._without_trailer: StreamReader | None = None  # the last body known to have no trailer
        self.expects_input = False  # unparsed input may follow the last request
        self._sent_last_answer = False
        self._linger_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        self.outflow = Outflow(transport)
        self.inflow = Inflow(transport, self._budget)
        self._outflows.add(self.outflow)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self.inflow.leave_entrance()
        self._outflows.discard(self.outflow)
        self.outflow.lose()
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        super().connection_lost(exc)
        # A body refers to its connection. That cycle would keep the memory of TLS until the next full collection.
        self._newest_body = self._without_trailer = None

    def pause_writing(self) -> None:
        self.outflow.pause()
        super().pause_writing()

    def resume_writing(self) -> None:
        self.outflow.resume()
        super().resume_writing()

    async def shutdown(self, timeout: float | None = 15.0) -> None:
        """Close the connection once its request is answered. After `timeout` s, cancel the handler, whatever the client
        does; None sets no limit. aiohttp alone waits twice as long for a handler that is sending."""
        deadline = None if timeout is None else self._loop.call_later(timeout, self._cancel_handler)
        try:
            await super().shutdown(timeout)
        finally:
            if deadline is not None:
                deadline.cancel()

    def _cancel_handler(self) -> None:
        # aiohttp's own deadline is about to cancel this future, which the ending handler would then fail to resolve.
        waiter, self._handler_waiter = self._handler_waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)
        if self._task_handler is not None:
            self._task_handler.cancel()

    def begin_answer(self, body: StreamReader) -> None:
        """Make `body` the current body, and run the parser again unless further requests are queued.

        The parser may hold back input that aiohttp does not always resume, and the body may have ended already.
        """
        self.current_body = body
        if not self._messages:
            self.data_received(b"")

    def data_received(self, data: bytes) -> None:
        """Parse input, unless lingering. Refuse a head over MAX_HEAD_BYTES, not counting bytes behind queued requests."""
        if self._linger_timer is not None or self._head_bytes > MAX_HEAD_BYTES:
            return
        in_head = self._newest_body is None or self._newest_body.is_eof()
        queued = len(self._messages)
        if in_head and not queued and data:  # behind queued requests the parser may hold input back
            data = _without_offer(data)
        self._parse(data)
        if len(self._messages) > queued:
            message, content = self._messages[-1]
            if self._newest_body is not None and not isinstance(message, RawRequestMessage):
                self._fail_body(self._newest_body, message.exc)
            if self.transport is not None and self.inflow.entry is not None:
                self.kept_bytes = max(self.kept_bytes, self._head_bytes, LARGE_REQUEST_BYTES)
                self.inflow.end_head(has_body=not content.is_eof())
            self._newest_body, self._head_bytes = content, 0
        elif in_head and not self._messages:
            self._head_bytes += len(data)
        self._detect_missing_trailer(data)
        if data and self.transport is not None:
            self._limit_input()
        if self.current_body is None:
            self._refuse_or_linger()

    def expect_more(self) -> None:
        """`ShortReads` is about to decrypt input that has filled a read. In a crowd, let a new request wait first."""
        is_between = self.current_body is None and not self._messages and not self._sent_last_answer
        if is_between and self.inflow.entry is None and self._budget.connections > CROWD_CONNECTIONS:
            self._enter()

    def _enter(self) -> None:
        # This stops the timer for idle connections, as the wait is not the client's fault.
        self.keep_alive(self._keepalive)
        self.inflow.enter()

    def _limit_input(self) -> None:
        """Stop reading if the request needs a place that it does not have (BUDGET-1)."""
        if FREE_BYTES < self._head_bytes <= MAX_HEAD_BYTES and self.inflow.entry is None:
            self._enter()
        elif self.inflow.is_waiting:  # aiohttp has resumed reading meanwhile
            self.inflow.pause()

    def _detect_missing_trailer(self, data: bytes) -> None:
        """Record whether the current body ended without a trailer, because aiohttp does not report trailers."""
        size = len(_END_WITHOUT_TRAILER)
        self._last_bytes = (self._last_bytes + data[-size:])[-size:]
        body = self.current_body
        if self._last_bytes == _END_WITHOUT_TRAILER and body and body is self._newest_body and body.is_eof():
            self._without_trailer = body

    def _fail_body(self, content: StreamReader, error: BaseException) -> None:
        """End an incomplete body, so that a handler that reads it gets `error`."""
        if content.is_eof():
            return
        if content is self.current_body or any(content is queued for _, queued in self._messages):
            content.set_exception(error)  # otherwise its request is answered, and aiohttp only skips the rest
        content.feed_eof()

    def _refuse_or_linger(self) -> None:
        """Between responses, refuse an oversized head, and linger if input follows the last response."""
        transport = self.transport
        if transport is None or transport.is_closing():
            return
        is_too_long = self._head_bytes > MAX_HEAD_BYTES
        if is_too_long and not self._sent_last_answer:
            _set_client_address(transport)
            refusal = self._refuse(
                *TOO_LARGE, f"request line and headers may have {MAX_HEAD_BYTES} bytes; shorten them"
            )
            transport.write(encoded(refusal))
            self._sent_last_answer = True
        if (
            self._sent_last_answer
            and not self._half_closed
            and (is_too_long or self.expects_input or self._messages)
        ):
            self._linger(transport)

    def _linger(self, transport: asyncio.Transport) -> None:
        """Discard the input until the client closes, or aiohttp's `lingering_time` has passed.

        Closing with unread input would reset the connection, and the client could lose its answer (RFC 9112, 9.6).
        TLS has no half-close, so a TLS client sees EOF only when the connection closes.
        """
        self._force_close = True  # aiohttp then takes no further request, and leaves the transport open
        self._messages.clear()  # else `eof_received` would keep the connection open for them
        self._linger_timer = self._loop.call_later(self._lingering_time, self.force_close)
        self.inflow.leave_entrance()
        transport.resume_reading()
        if transport.can_write_eof():
            with suppress(OSError):  # the client has gone
                transport.write_eof()

    def _parse(self, data: bytes) -> None:
        """Feed aiohttp's parser. During shutdown aiohttp would drop the rest of the current body, so override that."""
        if self.current_body is None or self.current_body.is_eof() or not (self._close or self._force_close):
            return super().data_received(data)
        close, force_close = self._close, self._force_close
        self._close = self._force_close = False
        try:
            super().data_received(data)
        finally:
            self._close = self._close or close
            self._force_close = self._force_close or force_close

    def eof_received(self) -> bool:  # type: ignore[override]
        """Fail incomplete bodies with ConnectionResetError. Without TLS, stay open while responses are pending."""
        contents = [content for _, content in self._messages]
        if self.current_body is not None:
            contents.append(self.current_body)
        for content in contents:
            self._fail_body(content, ConnectionResetError("the body ended before its time"))
        half_open = self.transport is not None and self.transport.get_extra_info("sslcontext") is None
        self._half_closed = bool(contents) and half_open  # a TLS connection cannot stay half open
        return self._half_closed

    def _may_have_trailer(self, request: web.BaseRequest) -> bool:
        return hdrs.TRANSFER_ENCODING in request.headers and request.content is not self._without_trailer

    def can_keep_alive(self, request: web.BaseRequest) -> bool:
        """Whether another request may follow. Not after a trailer, which aiohttp would add to the next one's headers."""
        if self._server.closes_connections or not self._budget.may_keep(self.kept_bytes):
            return False
        is_complete = request.content.is_eof() and request.content.exception() is None
        return is_complete and not self._may_have_trailer(request)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send an answer. After the last one, linger, or close if the client has closed its sending side."""
        self.expects_input |= self._may_have_trailer(request)
        if isinstance(resp, web.Response) and isinstance(body := resp.body, bytes):
            self.kept_bytes = max(self.kept_bytes, len(body))
        finished = await super().finish_response(request, resp, start_time)
        self.current_body = None
        self._sent_last_answer = not finished[0].keep_alive
        self._refuse_or_linger()
        if self._half_closed and not self._messages:
            self._close = True
        return finished

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer invalid HTTP (400), oversized headers (431) or a handler's exception (500), and close the connection.

        Raises ConnectionError if a response has already begun.
        """
        if request.writer.output_size > 0:
            raise ConnectionError("the answer had begun already")
        self.expects_input = True
        if status >= 500 and exc is not None and not isinstance(exc, ConnectionError):
            caught("a request failed outside its handler", exc)
            detail = f"the peer had an internal error ({in_short(exc)}); its log has the details"
            response = self._refuse(500, "InternalError", detail)
        elif isinstance(exc, LineTooLong):
            response = self._refuse(
                *TOO_LARGE,
                f"the request line and each header may have {self.max_line_size} bytes; shorten them",
            )
        elif TOO_MANY_HEADERS.search(str(exc)):
            response = self._refuse(*TOO_LARGE, f"a request may have {MAX_HEADERS} headers; send fewer")
        else:
            detail = " ".join((message or str(exc)).split())[:200]
            remedy = _remedy(exc, detail)
            detail = _QUOTED_INPUT.sub(r"\1...", detail)
            response = self._refuse(400, "BadRequest", f"not a valid HTTP/1.1 request: {remedy} ({detail})")
        response.force_close()
        return response


def outflow_of(request: web.BaseRequest) -> Outflow:
    return cast(Connection, request.protocol).outflow


def inflow_of(request: web.BaseRequest) -> Inflow:
    return cast(Connection, request.protocol).inflow


def expect_writes(request: web.BaseRequest, size_bytes: int) -> None:
    """Announce the size of a streamed answer's pieces before its headers, which say whether the connection stays open."""
    connection = cast(Connection, request.protocol)
    connection.kept_bytes = max(connection.kept_bytes, size_bytes)


def may_have_left(request: web.BaseRequest) -> bool:
    """Whether the client has closed the connection, or only its sending side: without TLS both look alike."""
    connection = request.protocol
    return request.transport is None or (isinstance(connection, Connection) and connection._half_closed)
