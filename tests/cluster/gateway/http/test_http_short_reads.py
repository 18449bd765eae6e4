"""What `ShortReads` needs of an event loop beyond asyncio's documentation. A new loop that differs fails here."""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from peer.base.short_reads import ShortReads
from peer.network.tls.certificates import Certificates, Files
from tests.support.network.certificates import new_authority, put_pair
from tests.support.waiting import DEADLINE_S, until

READ_BYTES = 4096
SENT = bytes(range(256)) * 256


class Paused(asyncio.Protocol):
    def __init__(self) -> None:
        self.received = bytearray()

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        transport.pause_reading()

    def data_received(self, data: bytes) -> None:
        self.received += data


async def send_with_handshake(sock: socket.socket, trust: ssl.SSLContext) -> None:
    """Send SENT in the same write as the end of the handshake."""
    loop, incoming, outgoing = asyncio.get_running_loop(), ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = trust.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    while True:
        with suppress(ssl.SSLWantReadError):
            tls.do_handshake()
            break
        await loop.sock_sendall(sock, outgoing.read())
        incoming.write(await loop.sock_recv(sock, 65536))
    tls.write(SENT)
    await loop.sock_sendall(sock, outgoing.read())


def test_input_behind_a_handshake_stays_in_the_socket_until_the_protocol_reads(
    run: Callable[[Any], None], tmp_path: Path
) -> None:
    authority = new_authority()
    context = Certificates(Files(*put_pair(tmp_path, authority.issue("127.0.0.1")))).context
    trust, protocol, reads = ssl.create_default_context(cadata=authority.pem.decode()), Paused(), []

    def buffer() -> memoryview:
        reads.append(memoryview(bytearray(READ_BYTES)))
        return reads[-1]

    async def scenario() -> None:
        server, client = socket.socketpair()
        client.setblocking(False)
        with client:
            async with asyncio.timeout(DEADLINE_S):
                await asyncio.gather(
                    send_with_handshake(client, trust),
                    ShortReads(buffer).accept_tls(server, lambda: protocol, context),
                )
            for _ in range(len(SENT) // READ_BYTES):  # enough iterations of the loop to read it all
                await asyncio.sleep(0)
            assert len(server.recv(len(SENT), socket.MSG_PEEK)) > len(SENT) - 3 * READ_BYTES
            protocol.transport.resume_reading()
            await until(lambda: protocol.received == SENT)
            assert len(reads) > len(SENT) // READ_BYTES
            protocol.transport.abort()

    run(scenario())


def test_what_the_socket_does_not_take_is_not_hidden_below_tls(
    run: Callable[[Any], None], tmp_path: Path
) -> None:
    authority = new_authority()
    context = Certificates(Files(*put_pair(tmp_path, authority.issue("127.0.0.1")))).context
    trust, protocol = ssl.create_default_context(cadata=authority.pem.decode()), Paused()
    reads = ShortReads(lambda: memoryview(bytearray(READ_BYTES)))

    async def scenario() -> None:
        server, client = socket.socketpair()
        server.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)  # the kernel doubles it
        client.setblocking(False)
        with client:
            async with asyncio.timeout(DEADLINE_S):
                await asyncio.gather(
                    send_with_handshake(client, trust), reads.accept_tls(server, lambda: protocol, context)
                )
            for _ in range(12):
                protocol.transport.write(bytes(4096))
                await asyncio.sleep(0)
            queued_bytes = protocol.transport.get_write_buffer_size()
            protocol.transport.abort()
            assert queued_bytes > 0

    run(scenario())
