"""The peer port on real sockets: strangers, floods, malformed frames and gossip exchanges."""

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any

import pytest
import uvloop
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.base.addresses import address_text
from atoll.errors import Invalid, ProtocolError, Refused, StartupError, Unavailable
from peer.base import accepting, failures
from peer.network.rpc import exchange as exchange_module
from peer.network.rpc import frames
from peer.network.rpc import listener as listener_module
from peer.network.rpc.hello import Session
from peer.network.rpc.sockets import connect
from tests.support.effort import examples
from tests.support.network.rpc_world import KEY, EchoPeer, Run, member, pair, peers
from tests.support.waiting import until


async def raw(peer: EchoPeer, data: bytes) -> bytes:
    """Send `data` to the peer port. Return all that it answers until it closes the connection."""
    reader, writer = await asyncio.open_connection(*peer.address)
    try:
        writer.write(data)
        async with asyncio.timeout(10):
            return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()
        try:
            await writer.wait_closed()
        except ConnectionError:
            pass


async def open_as(peer: EchoPeer, kind: str, to: EchoPeer) -> tuple[socket.socket, Session]:
    return await connect(to.address, keys=[KEY], hello=lambda: peer.hello, kind=kind, wanted="", timeout_s=5)


def test_repeated_refusals_are_all_counted_and_logged_once(
    run: Run, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a peer of an old version, or with a wrong key, dials several times a second, and must not flood the log."""
    monkeypatch.setattr(failures, "AGAIN_S", 3600.0)

    async def main() -> None:
        a, old = EchoPeer(1), EchoPeer(2, level=2)
        a.hello = replace(a.hello, least_level=3)
        async with peers(a, old):
            for _ in range(3):
                with pytest.raises(Refused, match="old version"):
                    await open_as(old, "calls", a)
                await raw(a, b"\x00\x30" + bytes(48))
                await raw(a, b"\x00\x05hello")
            await until(lambda: not a.stats.strangers)
            assert (a.stats.malformed, a.stats.wrong_key) == (3, 3)

    run(main())
    assert len([record for record in caplog.records if record.name == listener_module.log.name]) == 3


def test_connections_with_a_wrong_protocol_or_key_are_closed_and_counted(run: Run) -> None:
    """Goal: connections with random bytes or another protocol are closed and counted. The peer goes on serving others."""

    async def main() -> None:
        async with pair() as (a, b):
            assert await raw(a, b"GET / HTTP/1.1\r\n\r\n") == b""
            assert await raw(a, b"\x00\x30" + bytes(48)) == b"\x00\x00"  # "not our key", and no more
            assert await raw(a, b"\x00\x05hello") == b""
            assert (a.stats.malformed, a.stats.wrong_key) == (2, 1)
            assert await b.call(a.id, "echo", 1) == [1]
            assert a.stats.strangers == 0

    run(main())


def test_an_unfinished_handshake_is_disconnected_at_its_deadline(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a stranger that sends nothing, or half a message, is disconnected after STRANGER_TIMEOUT_S."""
    monkeypatch.setattr(listener_module, "STRANGER_TIMEOUT_S", 0.1)

    async def main() -> None:
        a = EchoPeer(1)
        async with peers(a):
            assert await asyncio.gather(raw(a, b""), raw(a, b"\x00\x30half")) == [b"", b""]
            assert a.stats.strangers_timed_out == 2
            assert a.stats.strangers == 0

    run(main())


def test_unauthenticated_connections_beyond_the_limit_are_dropped(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: beyond MAX_STRANGERS further strangers are disconnected at once. Known peers do not count."""
    monkeypatch.setattr(listener_module, "MAX_STRANGERS", 3)

    async def main() -> None:
        async with pair() as (a, b):
            await b.call(a.id, "echo", 1)
            silent = [socket.create_connection(a.address) for _ in range(3)]
            await until(lambda: a.stats.strangers == 3)
            assert await raw(a, b"") == b""
            assert a.stats.strangers_dropped == 1
            assert await b.call(a.id, "echo", 1) == [1]
            for sock in silent:
                sock.close()
            await until(lambda: a.stats.strangers == 0)

    run(main())


def test_the_limit_on_unauthenticated_connections_holds_for_a_burst(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: MAX_STRANGERS also holds for connections that wait in the backlog together."""
    monkeypatch.setattr(listener_module, "MAX_STRANGERS", 3)

    async def main() -> None:
        a = EchoPeer(1)
        async with peers(a):
            with contextlib.ExitStack() as silent:
                for _ in range(8):
                    silent.enter_context(socket.create_connection(a.address))
                await until(lambda: a.stats.strangers + a.stats.strangers_dropped == 8)
                assert a.stats.strangers == 3

    run(main())


def test_the_limit_on_unauthenticated_connections_holds_within_one_turn_of_the_loop(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The port and the inbox for siblings can each deliver a connection in the same turn."""
    monkeypatch.setattr(listener_module, "MAX_STRANGERS", 1)

    async def main() -> None:
        a = EchoPeer(1)
        async with peers(a):
            with contextlib.ExitStack() as silent:
                for _ in range(2):
                    ours, theirs = socket.socketpair()
                    silent.enter_context(ours)
                    a.listener._accepted(theirs)
                assert (a.stats.strangers, a.stats.strangers_dropped) == (1, 1)

    run(main())


def test_a_connection_that_arrives_while_the_port_closes_is_closed(run: Run) -> None:
    """A socket that is only dropped fails the test by its ResourceWarning."""

    async def main() -> None:
        for turns in range(8):
            peer = EchoPeer(1)
            async with peers(peer):
                await asyncio.sleep(0)
                with socket.create_connection(peer.address, timeout=10) as client:
                    for _ in range(turns):
                        await asyncio.sleep(0)
                    await peer.listener.close()
                    assert peer.stats.strangers == 0
                    with contextlib.suppress(ConnectionResetError):
                        assert client.recv(1) == b""

    run(main())


def test_an_exchange_that_is_dropped_before_it_begins_is_closed(run: Run) -> None:
    async def main() -> None:
        async with pair() as (a, b):
            sock, session = await connect(
                b.address, keys=[KEY], hello=lambda: a.hello, kind="gossip", wanted=b.id, timeout_s=10
            )
            with sock:
                await a.exchange.accept(sock, session)
                await a.exchange.close()
                assert sock.fileno() == -1

    run(main())


def test_the_port_accepts_again_after_it_had_no_descriptors(
    run: Run, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def exhausted(listening: socket.socket) -> None:
        monkeypatch.undo()
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    async def main() -> None:
        async with pair() as (a, b):
            monkeypatch.setattr(socket.socket, "accept", exhausted)
            assert await a.call(b.id, "echo", 1, deadline_s=30) == [1]

    run(main())
    assert "cannot accept on the peer port: Too many open files" in caplog.text


def test_an_acceptor_that_is_closed_during_its_pause_stays_closed(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts, acceptors = [], []

    def exhausted(listening: socket.socket) -> None:
        attempts.append(listening)
        asyncio.get_running_loop().call_soon(acceptors[0].close)
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as port, socket.create_connection(port.getsockname()):
            port.setblocking(False)
            acceptors.append(accepting.Acceptor(port, "the port", print))
            await until(lambda: bool(attempts))
            await asyncio.sleep(2 * accepting.EXHAUSTED_PAUSE_S)
            assert len(attempts) == 1

    monkeypatch.setattr(socket.socket, "accept", exhausted)
    run(main())


def test_a_port_in_use_names_the_remedy(run: Run) -> None:
    """Goal: the StartupError for a port in use names the port and the option to change. An address that is not the machine's
    raises StartupError, too."""

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        async with peers(a):
            with pytest.raises(StartupError, match=f"{a.address[1]} is in use: .*--peer-port"):
                await b.listener.start(*a.address)
            with pytest.raises(StartupError, match="cannot listen"):
                await b.listener.start("192.0.2.1", 0)
            with pytest.raises(StartupError, match="cannot listen"):
                await b.listener.start("no.such.host.invalid", 0)
        await b.close()

    run(main())


def test_dialling_an_address_without_a_peer_raises_an_error_with_the_cause(run: Run) -> None:
    """Goal: calls to another protocol's port, a closed port, an unknown name or a silent port each raise an error that
    names the cause."""

    async def main() -> None:
        async def http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            writer.close()

        a = EchoPeer(1)
        async with await asyncio.start_server(http, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            with pytest.raises(ProtocolError, match="is it the peer port"):
                await a.peers.call_address("127.0.0.1", port, ("echo",), 5)
        with pytest.raises(Unavailable, match="cannot reach the peer at 127"):
            await a.peers.call_address("127.0.0.1", port, ("echo",), 5)
        with pytest.raises(Unavailable, match="cannot resolve the peer address no"):
            await a.peers.call_address("no.such.host.invalid", port, ("echo",), 5)
        silent = socket.create_server(("127.0.0.1", 0))
        with silent, pytest.raises(Unavailable, match=r"did not answer within 0\.1 s"):
            await a.peers.call_address("127.0.0.1", silent.getsockname()[1], ("echo",), 0.1)
        await a.close()

    run(main())


def test_peers_connect_over_ipv6_and_show_such_addresses_in_brackets(run: Run) -> None:
    """Goal: peers can use IPv6 addresses, which are shown in brackets."""
    assert (address_text("::1", 7402), address_text("h", 1)) == ("[::1]:7402", "h:1")
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError as error:
        pytest.skip(f"no IPv6 loopback here: {error}")

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        async with peers(b):
            a.address = ("::1", await a.listener.start("::1", 0))
            b.knows(a)
            assert await b.call(a.id, "echo", 1) == [1]
            await a.close()

    run(main())


def hostile(peer: EchoPeer, plain: bytes, kind: str, *, sealed: bool) -> Coroutine[Any, Any, None]:
    """Complete a valid hello, send one frame, and wait until the connection ends."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        sock, session = await open_as(EchoPeer(9), kind, peer)
        with sock:
            data = frames.seal(session.send, plain) if sealed else plain
            await loop.sock_sendall(sock, data)
            async with asyncio.timeout(10):
                try:
                    sock.shutdown(socket.SHUT_WR)
                    while await loop.sock_recv(sock, 65536):
                        pass
                except OSError:
                    pass  # the other side has closed the connection already

    return main()


MESSAGES = st.lists(
    st.lists(
        st.integers(-1, 5)
        | st.none()
        | st.text(max_size=5)
        | st.lists(st.sampled_from(["echo", "refuse", 1]), min_size=2, max_size=3),
        max_size=4,
    ),
    max_size=4,
).map(frames.pack)


@given(st.lists(st.tuples(st.binary(max_size=100) | MESSAGES, st.booleans()), min_size=1, max_size=5))
@settings(deadline=None, max_examples=examples(40))
def test_malformed_frames_from_a_member_do_not_stop_service_to_others(
    frames_sent: list[tuple[bytes, bool]],
) -> None:
    """Goal: whatever a peer with the cluster key sends, on any kind of connection, the receiver goes on serving others."""

    async def main() -> None:
        async with pair() as (a, b):
            for plain, sealed in frames_sent:
                for kind in ("calls", "bulk", "gossip"):
                    await hostile(a, plain, kind, sealed=sealed)
            assert await b.call(a.id, "echo", 1) == [1]
            assert (await b.transfer(a.id, "put", payload=b"x"))[0] == [b.id, 1]
            assert await b.exchange(a.address, b"abc", 5) == b"cba"

    uvloop.run(main())


def test_an_exchange_is_answered_up_to_the_size_limit_and_refused_beyond(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an exchange returns the answer to a request of any size up to the limit. A larger one raises Invalid."""
    monkeypatch.setattr(exchange_module, "MAX_EXCHANGE_BYTES", 1 << 20)

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2, cluster="", power=0, stranger=True)
        async with peers(a, b):
            for size in (0, 1, 1000, 1 << 20):
                payload = os.urandom(size)
                assert await b.exchange(a.address, payload, 5) == payload[::-1]
            with pytest.raises(Invalid, match="the limit is"):
                await b.exchange(a.address, bytes((1 << 20) + 1), 5)
            await until(lambda: a.stats.exchanges_served == 4)
            with pytest.raises(Refused):
                await a.exchange(a.address, b"x", 5)
            other = EchoPeer(3, key=KEY[::-1])
            with pytest.raises(Refused, match="rejected this peer's cluster key"):
                await other.exchange(a.address, b"x", 5)
            await other.close()

    run(main())


def test_an_exchange_raises_unavailable_if_its_handler_hangs_or_fails(
    run: Run, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: an exchange raises Unavailable if its handler hangs until the deadline or fails."""

    async def main() -> None:
        async with pair() as (a, b):

            async def hang(payload: bytes) -> bytes:
                await asyncio.Event().wait()
                return payload

            async def fail(payload: bytes) -> bytes:
                raise RuntimeError("a bug in the gossip handler")

            a.exchange._handler = hang
            with pytest.raises(Unavailable, match=r"did not answer within 0\.1 s"):
                await b.exchange(a.address, b"x", 0.1)
            a.exchange._handler = fail
            with pytest.raises(Unavailable, match="closed the connection"):
                await b.exchange(a.address, b"x", 5)
            await a.listener.close()
            with pytest.raises(Unavailable, match="cannot reach"):
                await b.exchange(a.address, b"x", 5)

    run(main())
    assert "a bug in the gossip handler" in caplog.text


def test_a_connection_of_a_kind_that_is_not_served_is_refused(run: Run) -> None:
    """Goal: a connection of a kind that the peer does not serve is refused with a code."""

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        del a.services["gossip"]
        async with peers(a, b):
            with pytest.raises(Refused) as refused:
                await b.exchange(a.address, b"x", 5)
            assert refused.value.code == "NoSuchKind"
            assert a.stats.refused == {"NoSuchKind": 1}
            assert member(1) == a.id

    run(main())
