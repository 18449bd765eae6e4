"""The listening sockets of a port with TLS. A connection is passed to its protocol once the TLS handshake is done.

Each handshake has a deadline, and at most MOST_HALF_OPEN are under way. Beyond that the oldest one is dropped: a normal
handshake takes milliseconds. A client that speaks plain HTTP gets an answer in plain HTTP, and the connection is
closed.
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from peer.base.accepting import Acceptor
from peer.base.client_budget import FEW_CONNECTIONS, ClientBudget
from peer.base.failures import caught
from peer.base.short_reads import ShortReads
from peer.network.tls.certificates import Certificates
from peer.network.tls.redirect import redirect

log = logging.getLogger("peer.tls.listener")

HANDSHAKE_S = 10.0
CLOSING_S = 3600.0
"""Limit for sending the last bytes of a connection that is closed. The default of 30 s would cut off a slow reader; one that
stalls is cut off by the server."""
MOST_HALF_OPEN = 512
LINGER_S = 1.0
LINGER_BYTES = 1 << 20
"""How long, and how many bytes, of a refused request are still read. Closing earlier would reset the connection, and
the client would lose the answer."""
HEAD_S = 0.5
MAX_HEAD_BYTES = 65536
TLS_HANDSHAKE = 0x16
"""The first byte of a TLS connection: the type of its first record (RFC 8446, 5.1)."""


class TlsListener:
    """One port, on all addresses of a host. `factory` makes the protocol for a connection, `refusal` makes the answer
    to plain HTTP. `on_plain` gets the sender's address before that, in the same task."""

    def __init__(
        self,
        factory: Callable[[], asyncio.Protocol],
        certificates: Certificates,
        refusal: Callable[[], bytes],
        on_plain: Callable[[str], object] = lambda address: None,
        budget: ClientBudget | None = None,
    ) -> None:
        """Store the arguments; nothing listens until `open`. `certificates` gives the TLS context and keeps the
        counts."""
        self._factory = factory
        self._certificates = certificates
        self._refusal = refusal
        self._on_plain = on_plain
        self._budget = budget
        self.sockets: list[socket.socket] = []
        self._acceptors: list[Acceptor] = []
        self._half_open: dict[asyncio.Task[bool], None] = {}  # oldest first

    async def open(self, host: str, port: int, backlog: int) -> None:
        """Listen on every address of `host`. If it raises OSError, no socket stays open."""
        loop = asyncio.get_running_loop()
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        try:
            for family, address in dict.fromkeys((one[0], one[4][:2]) for one in found):
                sock = socket.create_server(
                    (str(address[0]), int(address[1])), family=family, backlog=backlog
                )
                sock.setblocking(False)
                self.sockets.append(sock)
        except OSError:
            self.close()
            raise
        self._acceptors = [Acceptor(sock, sock.getsockname(), self.accepted) for sock in self.sockets]

    @property
    def half_open(self) -> int:
        """How many handshakes are under way."""
        return len(self._half_open)

    def close(self) -> None:
        """Stop listening, and drop handshakes that are not done. Established connections stay open. Idempotent."""
        self.close_port()
        for task in self._half_open:
            task.cancel()

    def close_port(self) -> None:
        for acceptor in self._acceptors:
            acceptor.close()
        for sock in self.sockets:
            sock.close()
        self.sockets, self._acceptors = [], []

    def accepted(self, sock: socket.socket, _: object) -> None:
        """Begin the handshake of a new connection."""
        self.handshake(self._factory, sock)

    def handshake(self, factory: Callable[[], asyncio.Protocol], sock: socket.socket) -> asyncio.Task[bool]:
        """Start the task of a handshake. If MOST_HALF_OPEN are under way, end the oldest one."""
        if len(self._half_open) >= MOST_HALF_OPEN:
            self._certificates.counts["crowded_out"] += 1
            oldest = next(iter(self._half_open))
            del self._half_open[oldest]
            oldest.cancel()
        task = asyncio.create_task(self._greet(factory, sock), name="tls handshake")
        self._half_open[task] = None
        task.add_done_callback(partial(self._greeted, sock))
        return task

    def _greeted(self, sock: socket.socket, task: asyncio.Task[bool]) -> None:
        """Called when the task of a handshake has ended: close the socket if no protocol has taken it over."""
        self._half_open.pop(task, None)
        if task.cancelled():  # perhaps before it began
            sock.close()
        elif (error := task.exception()) is not None:
            caught("a handshake ended with an error", error)
            sock.close()
        elif not task.result():
            sock.close()

    async def _greet(self, factory: Callable[[], asyncio.Protocol], sock: socket.socket) -> bool:
        """Do the TLS handshake of a new connection within HANDSHAKE_S, or refuse a client that does not speak TLS.
        Count the outcome, and return whether the protocol has taken the connection over."""
        counts = self._certificates.counts
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                first = await _first_byte(sock)
                if first == TLS_HANDSHAKE:
                    await self._secure(factory, sock)
                    counts["handshakes"] += 1
                    return True
            counts["plain"] += 1
            await self._refuse(sock)
        except OSError as error:  # includes TimeoutError and TLS errors
            counts["failed"] += 1
            log.debug("no TLS connection: %s", error or type(error).__name__)
        return False

    async def _secure(self, factory: Callable[[], asyncio.Protocol], sock: socket.socket) -> None:
        budget, context = self._budget, self._certificates.context
        timeouts: dict[str, Any] = {"ssl_handshake_timeout": HANDSHAKE_S, "ssl_shutdown_timeout": CLOSING_S}
        if budget is not None and budget.connections + self.half_open > FEW_CONNECTIONS:
            await ShortReads(budget.read_buffer).accept_tls(sock, factory, context, **timeouts)
        else:
            await asyncio.get_running_loop().connect_accepted_socket(factory, sock, ssl=context, **timeouts)

    async def _refuse(self, sock: socket.socket) -> None:
        """Send a redirect or `refusal` to a client that does not speak TLS, then discard the rest of its request, until
        LINGER_S or LINGER_BYTES is reached. Socket errors are ignored."""
        loop = asyncio.get_running_loop()
        try:
            self._on_plain(sock.getpeername()[0])
            head = await _head(sock)
            async with asyncio.timeout(LINGER_S):
                await loop.sock_sendall(sock, redirect(head) or self._refusal())
                sock.shutdown(socket.SHUT_WR)
                read = 0
                while read < LINGER_BYTES and (piece := await loop.sock_recv(sock, 65536)):
                    read += len(piece)
        except OSError:
            pass  # the client has the answer, or has closed the connection


async def _head(sock: socket.socket) -> bytes:
    """Read a request's line and headers; empty unless they end within HEAD_S and MAX_HEAD_BYTES."""
    loop, read = asyncio.get_running_loop(), b""
    with suppress(TimeoutError):
        async with asyncio.timeout(HEAD_S):
            while len(read) < MAX_HEAD_BYTES and (piece := await loop.sock_recv(sock, 4096)):
                read += piece
                if (end := read.find(b"\r\n\r\n")) >= 0:
                    return read[: end + 2]
    return b""


async def _first_byte(sock: socket.socket) -> int:
    """Wait for the first byte, and return it without removing it from the socket. Raises ConnectionError if the
    connection ends before."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            peeked = sock.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            readable = loop.create_future()
            loop.add_reader(sock, _wake, readable)
            try:
                await readable
            finally:
                loop.remove_reader(sock)
            continue
        if not peeked:
            raise ConnectionError("closed before a byte came")
        return peeked[0]


def _wake(future: asyncio.Future[None]) -> None:
    """Resolve `future`, unless it is done or cancelled."""
    if not future.done():
        future.set_result(None)
