"""Limits how much a connection reads from its socket at once.

The event loop reads up to 256 KiB before a protocol can pause it. With TLS, the connection then keeps more than twice that
much memory until it closes. asyncio has no setting for this, but lets a `BufferedProtocol` choose the size of each read.

With TLS this relies on more than asyncio documents, and `tests/cluster/gateway/http/test_http_short_reads.py` checks each
point:

- `start_tls` replaces the protocol of the socket's transport before it first waits, and starts the new one with `call_soon`.
- The socket's transport can still be paused, and given another protocol.
- The TLS transport has `set_read_buffer_limits`. Without that, a paused connection reads another 256 KiB.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Any

from peer.base.system import release_pages


class ShortReads(asyncio.BufferedProtocol):
    """Stands between a socket's transport and its protocol. `buffer` returns the memory for the next read."""

    def __init__(self, buffer: Callable[[], memoryview]) -> None:
        self._buffer = buffer
        self._inner: Any = asyncio.Protocol()
        self._early: bytearray | None = None  # what has arrived before TLS was ready for it
        self._in_handshake: asyncio.Transport | None = (
            None  # the socket's transport, until TLS is established
        )
        self._lent = memoryview(b"")  # the memory of the current read
        self._is_full = False  # whether the last read has filled its buffer
        self._expect_more: Callable[[], None] = lambda: None

    def insert(self, transport: asyncio.BaseTransport) -> None:
        self._inner = transport.get_protocol()
        transport.set_protocol(self)

    async def accept_tls(
        self,
        sock: socket.socket,
        factory: Callable[[], asyncio.Protocol],
        context: ssl.SSLContext,
        **timeouts: Any,
    ) -> None:
        """Like `loop.connect_accepted_socket`, which hides the socket's transport if it is given `ssl`.

        If the protocol has a method `expect_more`, it is called before a full read is decrypted, and may pause reading.
        """
        loop = asyncio.get_running_loop()
        self._early = bytearray()
        plain, _ = await loop.connect_accepted_socket(lambda: self, sock)
        try:
            if plain.is_closing():
                raise ConnectionResetError("closed during the handshake")
            plain.set_write_buffer_limits(high=0)  # or it would hide 64 KiB for each slow reader below TLS
            self._in_handshake = plain
            loop.call_soon(self._insert_below_tls, plain)
            secure: Any = await loop.start_tls(
                plain, asyncio.Protocol(), context, server_side=True, **timeouts
            )
            if plain.is_closing():
                raise ConnectionResetError("closed at the end of the handshake")
        except BaseException:
            plain.abort()
            raise
        self._resume_handshake()
        self._in_handshake = None
        # The buffer of TLS has 256 KiB, of which short reads use little. The rest may be heap that was resident before.
        release_pages(memoryview(self._inner.get_buffer(len(self._lent))))
        protocol = factory()
        self._expect_more = getattr(protocol, "expect_more", self._expect_more)
        secure.set_read_buffer_limits(high=1, low=0)
        secure.set_protocol(protocol)
        protocol.connection_made(secure)
        if self._is_full:
            self._expect_more()

    def _resume_handshake(self) -> None:
        if self._in_handshake is not None and not self._in_handshake.is_closing():
            self._in_handshake.resume_reading()

    def _insert_below_tls(self, transport: asyncio.Transport) -> None:
        """`start_tls` has replaced the transport's protocol by now, and starts it in this iteration of the loop."""

        def catch_up() -> None:
            early, self._early = self._early, None
            if early and not transport.is_closing():
                self._pass_on(memoryview(early))

        if not transport.is_closing():
            self.insert(transport)
            asyncio.get_running_loop().call_soon(catch_up)

    def get_buffer(self, sizehint: int) -> memoryview:
        self._lent = self._buffer()
        return self._lent

    def buffer_updated(self, nbytes: int) -> None:
        if self._early is not None:
            self._early += self._lent[:nbytes]
            return
        self._is_full = nbytes == len(self._lent)
        if self._is_full:
            self._expect_more()
        self._pass_on(self._lent[:nbytes])
        if self._is_full and self._in_handshake is not None and not self._in_handshake.is_closing():
            # A request may follow the handshake at once, and its protocol cannot pause before `connection_made`.
            self._in_handshake.pause_reading()
            asyncio.get_running_loop().call_soon(self._resume_handshake)

    def _pass_on(self, data: memoryview) -> None:
        if isinstance(self._inner, asyncio.Protocol):
            return self._inner.data_received(bytes(data))
        while data:
            target = memoryview(self._inner.get_buffer(len(data)))
            count = min(len(target), len(data))
            target[:count], data = data[:count], data[count:]
            self._inner.buffer_updated(count)

    def eof_received(self) -> bool:
        return bool(self._inner.eof_received())

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()
