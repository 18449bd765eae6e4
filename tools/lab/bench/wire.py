"""One HTTP/1.1 connection that uses little CPU.

The load generator shares the machine with the peers, so CPU time used here is missing there. This client therefore does
only what the bench needs: one request at a time on a kept connection. It reads the status and the length from the head,
then counts and drops the body unless the caller wants it.
"""

import asyncio
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import cast
from urllib.parse import urlsplit

MAX_HEAD_BYTES = 64 << 10
MAX_KEPT_BYTES = 64 << 20  # the longest body that is kept

Part = bytes | memoryview


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The address of a peer's API."""

    host: str
    port: int
    tls: ssl.SSLContext | None = field(default=None, compare=False, repr=False)

    @staticmethod
    def of(url: str, tls: ssl.SSLContext | None = None) -> Endpoint:
        """Parse `http://host:port`, or `https://host:port` if `tls` is given. The port defaults to 80 or 443. Raises
        ValueError for another scheme, a path, or a bad host or port."""
        parts = urlsplit(url)
        scheme = "https" if tls is not None else "http"
        if parts.scheme != scheme or not parts.hostname or parts.path not in ("", "/"):
            raise ValueError(f"not an API address of the form {scheme}://host:port: {url}")
        return Endpoint(parts.hostname, parts.port or (443 if tls is not None else 80), tls)

    @property
    def header(self) -> str:
        """The value of the Host header."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"


class Connection(asyncio.Protocol):
    """One HTTP connection. It calls `answered(status, length, body)` for each complete answer, and `lost(reason)` once
    if the connection ends, except by `close` without a reason.

    `body` is b"" unless the request asked to keep it. After `lost`, the object cannot be used again.
    """

    __slots__ = ("_answered", "_body", "_chunks", "_head_only", "_keep", "_left", "_length", "_lost", "_pending",
                 "_status", "_transport", "busy", "closing", "head")  # fmt: skip

    def __init__(self, answered: Callable[[int, int, bytes], None], lost: Callable[[str], None]) -> None:
        self._answered = answered
        self._lost = lost
        self._transport: asyncio.Transport | None = None
        self._pending = b""
        self._left = 0
        self._length = 0
        self._status = 0
        self._keep = False
        self._head_only = False
        self._body: list[bytes] = []
        self._chunks: _Chunks | None = None
        self.busy = False
        self.closing = False
        self.head = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport, so that requests can be sent."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports are no subclass of it

    def connection_lost(self, error: Exception | None) -> None:
        """Report the loss with its reason, unless the connection was already closing."""
        self._transport = None
        if not self.closing:
            self.closing = True
            self._lost(str(error) if error else "closed by the peer")

    def request(self, parts: Sequence[Part], *, keep: bool = False, head_only: bool = False) -> None:
        """Send one request. The previous one must have been answered. `keep`: pass the answer's body to `answered`
        instead of dropping it. `head_only`: the request is a HEAD, so the answer has no body."""
        assert not self.busy
        self.busy, self._keep, self._head_only = True, keep, head_only
        if self._transport is None:
            return  # the caller has the socket, or the connection was just lost and `lost` is called for it
        if len(parts) == 1:
            self._transport.write(parts[0])
        else:
            self._transport.writelines(parts)

    def close(self, reason: str = "") -> None:
        """Abort the connection, dropping unsent bytes. `lost` is called only if there is a `reason` and the connection
        was still open."""
        transport, self._transport = self._transport, None
        if transport is not None:
            transport.abort()
        if not self.closing:
            self.closing = True
            if reason:
                self._lost(reason)

    def data_received(self, data: bytes) -> None:
        """Parse more of the answer, and report it once it is complete. Bytes beyond a body's Content-Length close the
        connection, as does a head that is still incomplete after MAX_HEAD_BYTES."""
        if self._left:
            self._left -= len(data)
            if self._keep:
                self._body.append(data)
            if self._left <= 0:
                self._finish() if self._left == 0 else self.close(
                    "more bytes than the answer's Content-Length"
                )
            return
        if self._chunks is not None:
            self._take_chunks(data)
            return
        if self._pending:
            data, self._pending = self._pending + data, b""
        end = data.find(b"\r\n\r\n")
        if end < 0:
            self._pending = data
            if len(data) > MAX_HEAD_BYTES:
                self.close("an endless answer head")
            return
        self._take_head(data, end)

    @property
    def to_drop(self) -> int:
        """The bytes still to come of a body that is not kept. A caller that reads the socket itself may discard them, and
        then call `dropped`."""
        return 0 if self._keep else self._left

    def dropped(self) -> None:
        self._left = 0
        self._finish()

    def _take_head(self, data: bytes, end: int) -> None:
        """Read the head of an answer, and what has come of its body. `end`: where the head ends in `data`. Calls
        `answered` if the answer is complete.

        Closes the connection if the answer was not asked for, is not HTTP, or is too long to keep. So does a
        Content-Length that is malformed or exceeded. An answer without one goes to `_no_length`.
        """
        if not self.busy:
            self.close("an answer to no request")
            return
        self.head = data[:end]
        head = self.head.lower()
        status = head[9:12]
        if not head.startswith(b"http/1.") or not status.isdigit():
            self.close("not HTTP")
            return
        self._status = int(status)
        at = head.find(b"\r\ncontent-length:")
        if at < 0:
            self._no_length(head, data[end + 4 :])
            return
        stop = head.find(b"\r\n", at + 17)
        try:
            length = int(head[at + 17 : stop if stop >= 0 else end])
        except ValueError:
            length = -1
        if length < 0:
            self.close("an answer with a malformed length")
            return
        self._length = length
        if self._head_only or self._status in (204, 304):
            self._finish()
            return
        have = len(data) - end - 4
        self._left = self._length - have
        if self._keep:
            if self._length > MAX_KEPT_BYTES:
                self.close("an answer too long to keep")
                return
            self._body.append(data[end + 4 :])
        if self._left == 0:
            self._finish()
        elif self._left < 0:
            self.close("more bytes than the answer's Content-Length")

    def _no_length(self, head: bytes, rest: bytes) -> None:
        """Handle an answer without Content-Length: it has no body, or a chunked one. Any other answer closes the
        connection. `rest`: the bytes received after the head."""
        self._length = 0
        if self._head_only or self._status in (204, 304):
            self._finish()
        elif b"\r\ntransfer-encoding: chunked" in head:
            self._chunks = _Chunks()
            self._take_chunks(rest)
        else:
            self.close("an answer without a length")

    def _take_chunks(self, data: bytes) -> None:
        """Add bytes of a chunked body. Calls `answered` once it is complete; closes the connection if it is malformed
        or longer than MAX_KEPT_BYTES."""
        assert self._chunks is not None
        try:
            done = self._chunks.feed(data)
        except ValueError:
            self.close("a malformed chunked answer")
            return
        if done:
            body, self._chunks = bytes(self._chunks.body), None
            self._length = len(body)
            if self._keep:
                self._body.append(body)
            self._finish()

    def _finish(self) -> None:
        """Free the connection for the next request, then pass the complete answer to `answered`."""
        body = b"".join(self._body) if self._keep else b""
        self._body.clear()
        self.busy = False
        self._answered(self._status, self._length, body)


class _Chunks:
    """Decodes a chunked body. Such answers are rare, so it simply collects the whole body, up to MAX_KEPT_BYTES."""

    def __init__(self) -> None:
        self.body = bytearray()
        self._raw = bytearray()

    def feed(self, data: bytes) -> bool:
        """Add received bytes. Returns True once the body is complete. Raises ValueError if it is malformed or too long."""
        self._raw += data
        while True:
            line = self._raw.find(b"\r\n")
            if line < 0:
                return False
            size = int(bytes(self._raw[:line]).split(b";")[0], 16)
            if size == 0:
                return self._raw.find(b"\r\n\r\n", line) >= 0
            if len(self._raw) < line + 2 + size + 2:
                return False
            self.body += self._raw[line + 2 : line + 2 + size]
            if len(self.body) > MAX_KEPT_BYTES:
                raise ValueError("too long")
            del self._raw[: line + 2 + size + 2]


async def connect(
    endpoint: Endpoint,
    answered: Callable[[int, int, bytes], None],
    lost: Callable[[str], None],
    deadline_s: float,
) -> Connection:
    """Open a `Connection` with the callbacks `answered` and `lost`. Raises OSError, which includes TimeoutError after
    `deadline_s`."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(deadline_s):
        _, connection = await loop.create_connection(
            lambda: Connection(answered, lost), endpoint.host, endpoint.port, ssl=endpoint.tls
        )
    return connection


async def ask(endpoint: Endpoint, parts: Sequence[Part], deadline_s: float) -> tuple[int, bytes]:
    """Send one request on a new connection. Returns the status and the body. Raises OSError, which includes
    TimeoutError after `deadline_s`."""
    outcome: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()

    def answered(status: int, length: int, body: bytes) -> None:
        """End the wait with the status and the body, unless it has ended."""
        if not outcome.done():
            outcome.set_result((status, body))

    def lost(reason: str) -> None:
        """End the wait with ConnectionError, unless it has ended."""
        if not outcome.done():
            outcome.set_exception(ConnectionError(reason))

    async with asyncio.timeout(deadline_s):
        connection = await connect(endpoint, answered, lost, deadline_s)
        try:
            connection.request(parts, keep=True)
            return await outcome
        finally:
            connection.close()
