"""An in-memory self-test of the installed aiohttp's HTTP server, run whenever a peer starts.

`protocol` overrides undocumented parts of aiohttp. There is no other way to refuse input that is not HTTP in the port's
own format, or to answer a client that has closed its sending side. The test shows whether the overrides still take effect.
"""

import asyncio
from typing import Any

from aiohttp import web

from peer.gateway.http.protocol import HttpServer

TRIAL_S = 30.0
"""The timeout for each answer. It takes about a millisecond, but the machine may be busy."""

COMPLETE_REQUEST = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nContent-Encoding: gzip\r\n\r\nbytes"
EXPECTED = (
    (COMPLETE_REQUEST, b" 200 OK\r\n", b"\r\n\r\nread 5"),
    (COMPLETE_REQUEST[:-1], b" 200 OK\r\n", b"\r\n\r\ncut short"),
    (b"no request\r\n\r\n", b" 400 Bad Request\r\n", b"\r\n\r\nrefused"),
)
"""The bytes sent before the client closes its side, the expected status, and the expected end of the answer."""


class _MemoryTransport(asyncio.Transport):
    """A transport without a socket, which keeps what the server writes."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._protocol = protocol
        self.written = b""
        self.closed = asyncio.Event()

    def write(self, data: Any) -> None:
        self.written += bytes(data)

    def is_closing(self) -> bool:
        return self.closed.is_set()

    def close(self) -> None:
        if not self.closed.is_set():
            self.closed.set()
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close

    def pause_reading(self) -> None:
        """Do nothing: the trial has delivered all its bytes at once."""

    resume_reading = pause_reading


async def serves_http() -> bool:
    """Test `HttpServer` in memory, and return whether it gives all answers in EXPECTED. Raises TimeoutError if it does
    not close a connection within TRIAL_S."""
    server = HttpServer(
        _answer, lambda status, code, message: web.Response(status=status, text="refused"), access_log=None
    )
    for sent, status, end in EXPECTED:
        connection = server()
        wire = _MemoryTransport(connection)
        connection.connection_made(wire)
        connection.data_received(sent)
        connection.eof_received()
        async with asyncio.timeout(TRIAL_S):
            await wire.closed.wait()
        if status not in wire.written or not wire.written.endswith(end):
            return False
    return True


async def _answer(request: web.BaseRequest) -> web.StreamResponse:
    try:
        text = f"read {len(await request.content.read())}"
    except ConnectionError:
        text = "cut short"
    return web.Response(text=text)
