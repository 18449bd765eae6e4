"""SIGTERM: running requests complete, new ones go to other peers, and the process exits with 0."""

import asyncio
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from peer.gateway.http.protocol import Handler, HttpServer
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

WAIT_S = 60.0
LARGE = content(1, 24 * MIB + 5)
"""More than the sockets between a peer and a client buffer."""


@pytest.fixture(scope="module")
def worlds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], ClusterWorld]]:
    """Return a function that gives one cluster for each setting of TLS. Its peers wait up to 60 s for running requests."""
    with ExitStack() as stack:

        @cache
        def world(tls: str) -> ClusterWorld:
            """The cluster for this test's setting of TLS, with all peers running."""
            cluster = ClusterWorld(
                tmp_path_factory.mktemp("stop"), options=["--chunk-size", "1MiB"],
                environment={"ATOLL_DRAIN": "60s"}, tls=tls,
            )  # fmt: skip
            stack.enter_context(cluster)
            assert cluster.call("PUT", "/v1/buckets/stop").status == 201
            return cluster

        yield world


@pytest.fixture
def world(worlds: Callable[[str], ClusterWorld], request: pytest.FixtureRequest) -> ClusterWorld:
    """All of its peers run, also those that an earlier test has stopped. The parameter, if there is one, is that of TLS."""
    cluster = worlds(getattr(request, "param", ""))
    cluster.start_again()
    cluster.wait_all_alive()
    return cluster


def ask_to_stop(world: ClusterWorld, peer: int) -> None:
    """Send SIGTERM. Wait until the peer refuses new connections and has announced the end of an open one, so that it is
    certainly stopping."""
    other = world.connection(peer, WAIT_S)

    def is_last_answer() -> bool:
        other.request("GET", "/health")
        with other.getresponse() as answer:
            return bool(answer.read()) and answer.will_close

    assert not is_last_answer()
    world.signal(peer, signal.SIGTERM)
    wait_until(is_last_answer, "the peer ends its connections", WAIT_S)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", world.place(peer).api_port), WAIT_S)
    assert world.running(peer), "it does not wait for what is under way"


@pytest.mark.parametrize("world", ["", "auto"], ids=["plain", "tls"], indirect=True)
def test_an_upload_under_way_is_stored(world: ClusterWorld) -> None:
    """Goal: an upload that is half sent when its peer gets SIGTERM can be completed, and the object is stored."""
    half_sent, go_on = threading.Event(), threading.Event()

    def body() -> Iterator[bytes]:
        yield LARGE[: 5 * MIB]
        half_sent.set()
        assert go_on.wait(WAIT_S)
        yield LARGE[5 * MIB :]

    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(world.call, "PUT", "/v1/buckets/stop/objects/up", body(), timeout_s=WAIT_S)
        assert half_sent.wait(WAIT_S)
        ask_to_stop(world, 0)
        go_on.set()
        assert answer.result(WAIT_S).status == 200
    assert world.stop(0) == 0
    assert world.call("GET", "/v1/buckets/stop/objects/up", peer=1).body == LARGE


@pytest.mark.parametrize("world", ["", "auto"], ids=["plain", "tls"], indirect=True)
def test_a_download_under_way_is_completed(world: ClusterWorld) -> None:
    """Goal: a download that has begun when its peer gets SIGTERM is completed by that peer."""
    assert world.call("PUT", "/v1/buckets/stop/objects/down", LARGE, peer=1).status == 200
    connection = world.connection(0, WAIT_S)
    try:
        headers = {"Authorization": world.authorization}
        connection.request("GET", "/v1/buckets/stop/objects/down", headers=headers)
        response = connection.getresponse()
        first = response.read(1000)
        ask_to_stop(world, 0)
        assert first + response.read() == LARGE
    finally:
        connection.close()
    assert world.stop(0) == 0


@pytest.mark.slow
@pytest.mark.parametrize("world", ["", "auto"], ids=["plain", "tls"], indirect=True)
def test_connections_that_wait_at_the_port_are_served(world: ClusterWorld) -> None:
    """Goal (STOP-2): also if their TLS handshakes have not begun."""
    trust = world.trust()

    def ask(client: socket.socket) -> bytes:
        with trust.wrap_socket(client, server_hostname="127.0.0.1") if trust else client as stream:
            stream.sendall(b"GET /health HTTP/1.0\r\n\r\n")
            return stream.recv(4)

    world.signal(0, signal.SIGSTOP)
    waiting = [socket.create_connection(("127.0.0.1", world.place(0).api_port), WAIT_S) for _ in range(30)]
    with ThreadPoolExecutor(len(waiting)) as pool:
        answers = pool.map(ask, waiting)
        world.signal(0, signal.SIGTERM)
        world.signal(0, signal.SIGCONT)
        assert set(answers) == {b"HTTP"}
    assert world.stop(0) == 0


@pytest.mark.parametrize("again", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_further_signal_does_not_kill_a_stopping_peer(world: ClusterWorld, again: signal.Signals) -> None:
    """Goal: a peer that is stopping exits with 0 although it gets further SIGTERM, SIGINT or SIGHUP."""
    world.signal(0, signal.SIGTERM)
    pid_file = world.place(0).directory / "peer.pid"
    wait_until(lambda: not pid_file.exists(), "the peer has released its directory", WAIT_S)
    deadline_s = time.monotonic() + WAIT_S
    while world.running(0) and time.monotonic() < deadline_s:
        world.signal(0, again)
        time.sleep(0.0005)
    assert world.stop(0) == 0


def test_an_upload_that_outlasts_the_drain_time_is_cut_off(tmp_path: Path) -> None:
    """Goal: an upload that lasts longer than `--drain` is cut off. The peer exits with 0, and nothing is stored."""
    with ClusterWorld(tmp_path, environment={"ATOLL_DRAIN": "500ms"}) as world:
        assert world.call("PUT", "/v1/buckets/stop").status == 201
        connection = socket.create_connection(("127.0.0.1", world.place(0).api_port), WAIT_S)
        with connection:
            head = f"PUT /v1/buckets/stop/objects/endless HTTP/1.1\r\nHost: x\r\nAuthorization: {world.authorization}\r\n"
            connection.sendall(f"{head}Content-Length: 1000000\r\n\r\nthe beginning".encode())
            assert (
                world.call("GET", "/v1/buckets").status == 200
            )  # the peer has read the upload's head by now
            assert world.stop(0) == 0
        assert world.call("HEAD", "/v1/buckets/stop/objects/endless", peer=1).status == 404


def test_a_stopping_server_reads_the_rest_of_a_request_body() -> None:
    """Goal: a stopping server reads the rest of a request's body, although it has told all connections to close."""

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        begun.set()
        return web.Response(text=str(len(await request.read())))

    async def scenario() -> None:
        server, runner = await serving(answer)
        reader, writer = await asyncio.open_connection(*runner.addresses[0][:2])
        writer.write(b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 900000\r\n\r\nsome")
        await begun.wait()
        (connection,) = server.connections
        ending = asyncio.create_task(runner.cleanup())
        await asyncio.to_thread(wait_until, lambda: connection._force_close, "the server ends", WAIT_S)
        writer.write(bytes(900_000 - 4))
        head = await reader.readuntil(b"\r\n\r\n")
        assert b" 200 " in head and await reader.read() == b"900000"
        await ending
        writer.close()

    begun = asyncio.Event()
    asyncio.run(asyncio.wait_for(scenario(), WAIT_S))


@pytest.mark.alone
def test_a_stalled_download_is_cut_off_after_one_drain_time_not_two() -> None:
    """Goal: a slow download is cut off after the drain time, and not after twice that time."""

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        tasks.append(asyncio.current_task())
        begun.set()
        response = web.StreamResponse()
        await response.prepare(request)
        while True:  # blocks as soon as the buffers are full, as the client reads nothing
            await response.write(bytes(MIB))

    async def scenario() -> None:
        _, runner = await serving(answer, drain_s=0.5)
        _, writer = await asyncio.open_connection(*runner.addresses[0][:2])
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        await begun.wait()
        (task,) = tasks
        assert task is not None
        ending = asyncio.create_task(runner.cleanup())
        await asyncio.sleep(0)
        # Timers of a loop fire in order, even if late: this one after the drain time, but before twice that time.
        cut = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_later(
            0.9, lambda: cut.set_result(task.done() or task.cancelling() > 0)
        )
        assert await cut, "the handler goes on after the drain"
        await ending
        writer.close()

    tasks: list[asyncio.Task[Any] | None] = []
    begun = asyncio.Event()
    asyncio.run(asyncio.wait_for(scenario(), WAIT_S))


def test_cutting_off_a_paused_download_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: no traceback, although aiohttp's deadline passes in the same turn of the loop as the server's own."""

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        begun.set()
        return await asyncio.Future[web.StreamResponse]()

    async def scenario() -> None:
        _, runner = await serving(answer, drain_s=0.01)
        reader, writer = await asyncio.open_connection(*runner.addresses[0][:2])
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        await begun.wait()
        await runner.cleanup()
        assert await reader.read() == b""
        writer.close()

    begun = asyncio.Event()
    asyncio.run(asyncio.wait_for(scenario(), WAIT_S))
    assert not caplog.text


async def serving(answer: Handler, drain_s: float = 60.0) -> tuple[HttpServer, web.ServerRunner]:
    """Start a server on a free port."""
    server = HttpServer(answer, lambda status, code, message: web.Response(status=status))
    runner = web.ServerRunner(server, shutdown_timeout=drain_s)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return server, runner


def test_a_stopping_server_answers_once_more_with_connection_close() -> None:
    """Goal: a stopping server answers one more request on an open connection, with `Connection: close`, so that no request
    is lost on a connection that closes."""

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(text="done")

    async def scenario() -> None:
        server, runner = await serving(answer)
        reader, writer = await asyncio.open_connection(*runner.addresses[0][:2])

        async def asked() -> bytes:
            writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            assert await reader.readexactly(4) == b"done"
            return head.lower()

        assert b"connection: close" not in await asked()
        leaving = asyncio.create_task(server.wait_for_close(WAIT_S))
        await asyncio.sleep(0)
        assert b"connection: close" in await asked()
        assert await reader.read() == b"", "the connection is closed after the answer"
        await leaving  # ends, as no connection is left
        writer.close()
        await runner.cleanup()

    asyncio.run(asyncio.wait_for(scenario(), WAIT_S))


def test_a_rolling_restart_under_load_fails_no_request(
    world: ClusterWorld, record_property: Callable[[str, object], None]
) -> None:
    """Goal: while peers are restarted in turn, no read or write fails, and every conditional write has a known and right
    outcome."""
    with world.client() as client, ExitStack() as stack:
        sizes = [900, 300_000]
        for number, size in enumerate(sizes):
            client.put("stop", f"steady/{number}", content(number, size))
        client.put("stop", NUMBER, b"0")
        reader = stack.enter_context(Reader(client, "stop", sizes, 1))
        writer = stack.enter_context(Writer(client, "stop", "w/", size=40_000, most=100_000))
        ledgers = [stack.enter_context(Ledger(client, "stop", who)) for who in range(3)]
        for peer in (0, 1, 2):
            reader.wait_for(few(5, 20), writer, *ledgers)
            assert world.stop(peer) == 0
            reader.wait_for(5, writer, *ledgers)
            world.restart(peer)
    assert reader.failure is None, f"a read failed: {reader.failure!r}"
    assert not [doubt for ledger in ledgers for doubt in ledger.doubts]
    with world.client() as client:
        writer.check(client)
        check_ledgers(client, "stop", ledgers)
    record_property("conditional writes", sum(one.added + len(one.claimed) for one in ledgers))
    record_property("refused", sum(one.refused for one in ledgers))


@pytest.mark.parametrize("world", [""], ids=["plain"], indirect=True)
def test_sighup_stops_a_peer_without_tls_cleanly(world: ClusterWorld) -> None:
    """Goal: without TLS, SIGHUP stops a peer like SIGTERM: it exits with 0, and the others go on."""
    world.signal(1, signal.SIGHUP)
    wait_until(lambda: not world.running(1), "it has ended")
    assert world.stop(1) == 0
    assert world.call("PUT", "/v1/buckets/stop/objects/after", b"x", peer=0).status == 200
