"""The TLS port on real sockets: handshakes have a deadline, and clients that speak plain HTTP get an answer."""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.client.trust import trust
from peer.gateway.api.server import ApiServer
from peer.gateway.http.limits import HttpLimits
from peer.network.tls import listener as gates
from peer.network.tls.certificates import Certificates, Files
from peer.network.tls.listener import TlsListener
from tests.support.api.steps import context_of, no_objects
from tests.support.network.certificates import TestAuthority, new_authority, put_pair
from tests.support.ports import free_port
from tests.support.waiting import until

DEADLINE_S = 30.0
REFUSAL = b"HTTP/1.1 400 Bad Request\r\n\r\n"


class Echo(asyncio.Protocol):
    def connection_made(self, transport: Any) -> None:
        self.transport = transport  # uvloop's are no asyncio.Transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


@pytest.fixture
def authority() -> TestAuthority:
    return new_authority()


@pytest.fixture
def certificates(tmp_path: Path, authority: TestAuthority) -> Certificates:
    (tmp_path / "ca.pem").write_bytes(authority.pem)
    return Certificates(Files(*put_pair(tmp_path, authority.issue("127.0.0.1"))))


def with_listener(certificates: Certificates, play: Callable[[TlsListener, int], Awaitable[None]]) -> None:
    """Run `play(listener, port)` with a TLS listener that echoes what it receives."""

    async def run() -> None:
        listener = TlsListener(Echo, certificates, lambda: REFUSAL)
        await listener.open("127.0.0.1", free_port(), 100)
        try:
            async with asyncio.timeout(DEADLINE_S):
                await play(listener, listener.sockets[0].getsockname()[1])
        finally:
            listener.close()

    import uvloop

    uvloop.run(run())


async def echo(port: int, tls: ssl.SSLContext) -> str:
    """Send bytes and read them back. Return the serial number of the server's certificate."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    writer.write(b"hello")
    assert await reader.readexactly(5) == b"hello"
    shown = writer.get_extra_info("ssl_object").getpeercert()["serialNumber"]
    writer.close()
    return str(shown)


def test_new_connections_get_the_new_certificate(
    tmp_path: Path, authority: TestAuthority, certificates: Certificates
) -> None:
    """Goal: after a replacement new connections get the new certificate, and open ones go on."""

    async def play(listener: TlsListener, port: int) -> None:
        tls = trust(str(tmp_path / "ca.pem"))
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
        first = await echo(port, tls)
        put_pair(tmp_path, authority.issue("127.0.0.1"))
        certificates.reload()
        assert await echo(port, tls) != first
        writer.write(b"still")
        assert await reader.readexactly(5) == b"still"
        writer.close()
        assert certificates.counts["handshakes"] == 3

    with_listener(certificates, play)


def test_plain_http_gets_an_http_refusal_and_is_disconnected(certificates: Certificates) -> None:
    """Goal: a plain HTTP request gets an HTTP answer, and the connection is closed."""

    async def play(listener: TlsListener, port: int) -> None:
        for sent in (b"G", b"GET / HTTP/1.1\r\n\r\n", b"PUT / HTTP/1.1\r\n\r\n" + b"x" * 300_000):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(sent)
            assert await reader.read() == REFUSAL
            writer.close()
        assert certificates.counts["plain"] == 3

    with_listener(certificates, play)


def test_plain_http_and_malformed_requests_are_counted_as_status_400(
    tmp_path: Path, certificates: Certificates
) -> None:
    """Goal: requests in plain HTTP, and malformed ones over TLS, count as failed requests in the same counter."""

    async def refused(port: int, tls: ssl.SSLContext | None) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
        writer.write(b"what is this\r\n\r\n")
        status = await reader.readline()
        writer.close()
        return status

    async def run() -> dict[str, int]:
        replica: Any = SimpleNamespace(me="ab" * 8, epochs=SimpleNamespace(current=None))
        context = context_of(replica, no_objects(), HttpLimits())
        server = ApiServer(context)
        port = await server.start("127.0.0.1", free_port(), certificates)
        try:
            async with asyncio.timeout(DEADLINE_S):
                for tls in (None, trust(str(tmp_path / "ca.pem")), None):
                    assert b" 400 " in await refused(port, tls)
        finally:
            await server.stop()
        assert context.requests.in_flight == 0
        return context.requests.summary()

    assert asyncio.run(run()) == {"status 400": 3}


@pytest.mark.parametrize("sent", [b"", b"\x16", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"], ids=repr)
def test_handshakes_have_a_deadline(
    certificates: Certificates, monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    """Goal: a client that does not complete its handshake is disconnected at the deadline."""
    monkeypatch.setattr(gates, "HANDSHAKE_S", 0.2)

    async def play(listener: TlsListener, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(sent)
        try:
            assert await reader.read() == b""
        except ConnectionResetError:
            pass
        writer.close()
        await until(lambda: certificates.counts["failed"] == 1)

    with_listener(certificates, play)


def test_the_oldest_unfinished_handshakes_are_dropped_beyond_the_limit(
    tmp_path: Path, certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if too many handshakes are unfinished the oldest ones are dropped, so that other clients still connect."""
    monkeypatch.setattr(gates, "MOST_HALF_OPEN", 5)

    async def play(listener: TlsListener, port: int) -> None:
        lame = [await asyncio.open_connection("127.0.0.1", port) for _ in range(20)]
        await until(lambda: certificates.counts["crowded_out"] == 15)
        assert await echo(port, trust(str(tmp_path / "ca.pem")))
        assert await lame[0][0].read() == b""
        for _, writer in lame:
            writer.close()

    with_listener(certificates, play)


def test_failed_handshakes_do_not_stop_the_next_client(tmp_path: Path, certificates: Certificates) -> None:
    """Goal: a client with an old protocol, random bytes or another authority fails, and the next client is served."""
    (tmp_path / "other.pem").write_bytes(new_authority().pem)

    async def play(listener: TlsListener, port: int) -> None:
        old = trust(str(tmp_path / "ca.pem"))
        with pytest.warns(DeprecationWarning):
            old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
        old.set_ciphers("DEFAULT:@SECLEVEL=0")  # or some builds of Python give up before they connect
        with pytest.raises((ssl.SSLError, ConnectionResetError)):
            await echo(port, old)
        with pytest.raises(ssl.SSLCertVerificationError):
            await echo(port, trust(str(tmp_path / "other.pem")))
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\x16" + b"\xff" * 100)
        await reader.read()
        writer.close()
        assert await echo(port, trust(str(tmp_path / "ca.pem")))

    with_listener(certificates, play)


def test_a_port_in_use_raises_os_error_and_leaves_no_socket(certificates: Certificates) -> None:
    """Goal: a port in use raises OSError, and no socket stays open."""

    async def run() -> None:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            listener = TlsListener(Echo, certificates, lambda: REFUSAL)
            with pytest.raises(OSError, match="in use"):
                await listener.open("127.0.0.1", taken.getsockname()[1], 10)
            assert listener.sockets == []

    asyncio.run(run())


def test_only_a_browser_is_redirected(certificates: Certificates) -> None:
    page = b"GET /s/a?b=%20 HTTP/1.1\r\nHost: [::1]:7401\r\nAccept: text/html,*/*\r\n\r\n"

    async def play(listener: TlsListener, port: int) -> None:
        async def answer(request: bytes) -> bytes:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(request)
            try:
                return await reader.read()
            finally:
                writer.close()

        for request in (page, page.replace(b"Host", b"Cookie: " + b"x" * 9000 + b"\r\nhost")):
            assert b"307 Temporary Redirect\r\nLocation: https://[::1]:7401/s/a?b=%20\r\n" in await answer(
                request
            )
        for old, new in (
            (b"GET", b"POST"),
            (b"text/html,", b""),
            (b"[::1]", b"a@b"),
            (b"%20", b"\nSet-Cookie:a"),
            (b"Accept", b"Authorization: Bearer a:b\r\nAccept"),
            (b"Accept", b"X-Forwarded-For: ::1\r\nAccept"),
        ):
            assert await answer(page.replace(old, new)) == REFUSAL

    with_listener(certificates, play)
