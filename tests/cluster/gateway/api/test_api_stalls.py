"""Clients that stall: the real server with short limits, on a stand-in for the object store."""

import asyncio
import http.client
import json
import math
import socket
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from time import monotonic
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import Mock

import pytest
import uvloop

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.base.buffers import Lease
from peer.base.client_budget import ClientBudget
from peer.base.turns import Shortage
from peer.gateway.api.context import ApiContext
from peer.gateway.api.server import ApiServer
from peer.gateway.http import sending
from peer.gateway.http.bodies import Transfers
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.outflow import WAKING_BYTES, Outflow
from peer.gateway.http.protocol import inflow_of
from peer.health.status.timeline.events import STATES, Events
from peer.identity.accounts.principal import ROOT
from peer.network.tls.certificates import Certificates, Files
from peer.objects.heads import CHUNKS, Found, Head
from peer.objects.upload import GATHER_BYTES
from peer.runtime.realenv import LoopEnv
from tests.support.api.listening import FakeState
from tests.support.api.steps import context_of
from tests.support.network.certificates import new_authority, put_pair
from tests.support.replication.pools import OverwritingPool
from tests.support.waiting import DEADLINE_S, until

AUTH = "Authorization: Bearer AK:SK\r\nHost: x\r\n"
SIZE = 32 << 20  # more than any socket buffers


class Clock:
    """The clock of the limits; a test moves it."""

    def __init__(self) -> None:
        self.now_s = 1000.0

    def monotonic(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("peer.gateway.http.bodies.time", clock)
    return clock


class Store:
    """Reads bodies to their end. Serves an object with other bytes in each mebibyte, and counts the buffers that are in
    use."""

    def __init__(self, buffers: int = 4) -> None:
        self.failures: list[AtollError] = []
        self.received = self.read_bytes = 0
        self.pool = OverwritingPool(buffers, chunk_bytes=1 << 20)
        self.break_at = SIZE
        self.go = asyncio.Event()
        self.short = Shortage()
        self.lacks_buffers = False
        self.uploads = self
        self.env = SimpleNamespace(now=time.monotonic)
        bucket = SimpleNamespace(tenant=ROOT.caller.tenant, more=None)
        self.rights = SimpleNamespace(known=lambda name: (bucket, {}))

    async def write(self, bucket: str, key: bytes, body: Any, put: Any) -> Head:
        """Read the whole body. For the key `slow` it then waits until the test sets `go`."""
        body.holds_buffer(key == b"held")
        try:
            while piece := await body.read():
                self.received += len(piece)
        except AtollError as error:
            self.failures.append(error)
            raise
        if key == b"slow":
            await self.go.wait()
        return Head(self.received, "abc-1", 0, "x/y", None, b"", CHUNKS, b"")

    def shortage(self) -> Shortage:
        return self.short

    def has(self, count: int) -> bool:
        return self.received >= count

    async def find(
        self, bucket: str, key: bytes, *, inline: bool = True, version: str | None = None
    ) -> Found:
        return Found(Head(SIZE, "abc-1", 0, "x/y", None, b"", CHUNKS, b""), None)

    async def read(self, found: Found, start: int, stop: int, *, ahead: bool = True) -> AsyncIterator[Lease]:
        """The content in blocks of 1 MiB. Fails at `break_at`."""
        for at in range(start, stop, 1 << 20):
            if at >= self.break_at:
                raise Corrupt("a chunk is damaged everywhere") if at else Unavailable("no owner answers")
            with await self.pool.take(0) as lease:
                lease.fill(content(at, min(at + (1 << 20), stop)))
                self.read_bytes += lease.length
                yield lease

    @property
    def in_hand(self) -> int:
        return self.pool.stats.lent


def content(start: int, stop: int) -> bytes:
    """The object's bytes from `start` to `stop`: 1 in the first mebibyte, 2 in the second, ..."""
    whole = b"".join(bytes([1 + (at >> 20)]) * (1 << 20) for at in range(start >> 20 << 20, stop, 1 << 20))
    return whole[start - (start >> 20 << 20) :][: stop - start]


class Way(NamedTuple):
    """An event loop, and the certificates of a port with TLS. Peers use uvloop, which unlike asyncio sends from the given
    memory without copying it."""

    run: Callable[[Any], None] = uvloop.run
    certificates: Certificates | None = None
    trust: ssl.SSLContext | None = None
    is_crowded: bool = False
    """Whether each connection is treated like one of thousands."""

    async def get(self, port: int, more: str = "", times: int = 1) -> socket.socket:
        """Ask for the object on a connection with a small receive buffer, whose window follows each read."""

        def ask() -> socket.socket:
            client = socket.socket()
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
            client.settimeout(DEADLINE_S)
            client.connect(("127.0.0.1", port))
            if self.trust is not None:
                client = self.trust.wrap_socket(
                    client, server_hostname="127.0.0.1", suppress_ragged_eofs=False
                )
            client.sendall(f"GET /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}{more}\r\n".encode() * times)
            return client

        return await asyncio.to_thread(ask)


@pytest.fixture(params=["uvloop", "uvloop TLS", "asyncio", "asyncio TLS", "uvloop crowd", "uvloop TLS crowd"])
def way(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Way:
    if is_crowded := "crowd" in request.param:
        for module in ("base.client_budget", "gateway.http.protocol", "network.tls.listener"):
            monkeypatch.setattr(f"peer.{module}.FEW_CONNECTIONS", 0)
        monkeypatch.setattr("peer.gateway.http.protocol.CROWD_CONNECTIONS", 0)
        monkeypatch.setattr(ClientBudget, "read_bytes", 4096)
    run = uvloop.run if "uvloop" in request.param else asyncio.run
    if "TLS" not in request.param:
        return Way(run, is_crowded=is_crowded)
    authority = new_authority()
    certificates = Certificates(Files(*put_pair(tmp_path, authority.issue("127.0.0.1"))))
    return Way(run, certificates, ssl.create_default_context(cadata=authority.pem.decode()), is_crowded)


def test_the_sweep_for_idle_transfers_goes_on_after_an_exception(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: the search for idle bodies goes on after an exception."""
    looks: list[int] = []

    def fail(transfers: Transfers) -> None:
        looks.append(1)
        raise RuntimeError("on purpose")

    monkeypatch.setattr(Transfers, "cut_idle", fail)

    async def act(port: int, context: ApiContext) -> None:
        # A server without clients does not search.
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        await until(lambda: len(looks) >= 2)
        writer.close()

    serve(Store(), act)
    assert "on purpose" in caplog.text


def serve(
    store: Store,
    act: Callable[[int, ApiContext], Any],
    way: Way = Way(),  # noqa: B008
    budget: ClientBudget | None = None,
) -> None:
    """Run `act(port, context)` against a server over `store`."""

    async def run() -> None:
        epoch = SimpleNamespace(root_access_key="AK", root_secret_key="SK")
        env = LoopEnv(asyncio.get_running_loop())
        replica: Any = SimpleNamespace(
            me="ab" * 8, epoch=epoch, epochs=SimpleNamespace(current=None), env=env
        )
        context = context_of(replica, store, HttpLimits(idle_body_s=60.0))
        context.budget = budget
        server = ApiServer(context)
        port = await server.start("127.0.0.1", 0, way.certificates)
        try:
            async with asyncio.timeout(60):
                await act(port, context)
        finally:
            await server.stop()
        assert not context.transfers.active, "a transfer was not taken off the list"

    way.run(run())


@pytest.mark.parametrize("sent", [b"", b"x" * 1000])
def test_idle_body_is_cut(clock: Clock, sent: bytes) -> None:
    """Goal: an upload that sends nothing for `idle_body_s` is cut off, and the store gets IncompleteBody with the reason."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        head = f"PUT /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}Content-Length: 5000\r\n\r\n"
        writer.write(head.encode() + sent)
        await until(lambda: bool(context.transfers.active) and store.received == len(sent))
        clock.now_s += 59
        context.transfers.cut_idle()
        assert not store.failures
        clock.now_s += 2
        context.transfers.cut_idle()
        with pytest.raises(ConnectionResetError):
            assert await reader.read() == b""
            raise ConnectionResetError
        await until(lambda: bool(store.failures))
        assert store.failures[0].code == "IncompleteBody"
        assert "no byte of the body came for 60 s" in str(store.failures[0])
        assert context.requests.idle_bodies == 1
        writer.close()

    serve(store, act)


@pytest.mark.parametrize("end", ["reset", "half closed", "complete"])
def test_an_upload_that_breaks_off_counts_as_a_client_that_went_away(end: str) -> None:
    """Goal: an upload whose connection ends before its body counts as 499, not as 400 like one with a wrong digest."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        requests = context.requests
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        head = f"PUT /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}Content-Length: 10\r\n"
        writer.write(f"{head}Content-MD5: {'A' * 22}==\r\n\r\nhello".encode())
        await until(lambda: store.received == 5)
        if end == "reset":
            writer.transport.abort()
        elif end == "half closed":
            writer.write_eof()
        else:
            writer.write(b"world")
        if end != "reset":
            assert b" 400 " in await reader.readline()
        await until(lambda: not requests.in_flight)
        gone = end != "complete"
        assert {code for one in requests.operations.values() for code in one.codes} == {499 if gone else 400}
        assert requests.clients_gone == gone
        writer.close()

    serve(store, act)


def test_slow_bodies_and_slow_stores_are_not_cut(clock: Clock) -> None:
    """Goal: an upload that goes on slowly, or that waits for the store, is not cut off."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        head = f"PUT /v1/buckets/abc/objects/slow HTTP/1.1\r\n{AUTH}Content-Length: 20\r\nConnection: close\r\n\r\n"
        writer.write(head.encode())
        for number in range(1, 21):
            writer.write(b"x")
            await until(lambda number=number: store.received == number)  # type: ignore[misc]
            clock.now_s += 55
            context.transfers.cut_idle()
        clock.now_s += 1000
        context.transfers.cut_idle()
        store.go.set()
        answer = await reader.read()
        assert answer.startswith(b"HTTP/1.1 200 OK"), answer
        assert not context.requests.idle_bodies
        writer.close()

    serve(store, act)


@pytest.mark.parametrize(
    ("pieces", "shortage", "cut"),
    [
        pytest.param([1], Shortage(9, 9), 1, id="a trickle that blocks others"),
        pytest.param([1], Shortage(9, 1), 0, id="a trickle beside a crowd that is served"),
        pytest.param([0], Shortage(9, 0), 1, id="silent while others have waited"),
        pytest.param([0], Shortage(0.1, 0.1), 0, id="silent while others wait for a moment"),
        pytest.param([50_000], Shortage(9, 9), 0, id="a user's only slow upload"),
        pytest.param([50_000], Shortage(16, 9), 1, id="an only slow upload that blocks others for long"),
        pytest.param([50_000] * 3, Shortage(9, 1), 0, id="slow ones beside a crowd that is served"),
        pytest.param([50_000] * 3, Shortage(9, 9), 1, id="slow ones that block others"),
        pytest.param([200_000] * 2, Shortage(9, 9), 0, id="fast ones"),
    ],
)
def test_an_upload_loses_its_buffer_only_if_that_helps_a_request_that_has_waited(
    clock: Clock, pieces: list[int], shortage: Shortage, cut: int
) -> None:
    """`pieces` has the bytes that each upload sends in a second."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        writers = [(await asyncio.open_connection("127.0.0.1", port))[1] for _ in pieces]
        for writer in writers:
            writer.write(
                f"PUT /v1/buckets/abc/objects/held HTTP/1.1\r\n{AUTH}Content-Length: {SIZE}\r\n\r\n".encode()
            )
            writer.write(bytes(300_000))  # what has piled up while it waited proves no rate
        await until(lambda: store.received == 300_000 * len(pieces))
        for _ in range(8):
            wanted = store.received + sum(pieces)
            for writer, piece in zip(writers, pieces, strict=True):
                writer.write(b"x" * piece)
            await until(partial(store.has, wanted))
            clock.now_s += 1
            context.transfers.cut_idle()
        assert not context.requests.idle_bodies, "nobody waits"
        store.short = shortage
        context.transfers.cut_idle()
        assert context.requests.idle_bodies == cut
        for writer in writers:
            writer.close()
        await until(lambda: not context.transfers.active)

    serve(store, act)


def test_a_fast_body_does_not_wait_for_the_places_of_its_user_s_slow_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("peer.base.client_budget.BODIES_BYTES", GATHER_BYTES)
    budget = ClientBudget(lambda: 0.0)  # no request waits long enough to have another one cut off

    async def act(port: int, context: ApiContext) -> None:
        *slow, (answer, fast) = [await asyncio.open_connection("127.0.0.1", port) for _ in range(4)]
        for _, writer in slow:
            writer.write(put_head(SIZE) + bytes(20_000))
        await until(lambda: budget.bodies.as_pool("").waiting == 2)
        fast.write(put_head(2 << 20) + bytes(2 << 20))
        await until(lambda: any(one.codes for one in context.requests.operations.values()))
        assert b" 200 " in await answer.readline()
        for _, writer in (*slow, (answer, fast)):
            writer.transport.abort()
        await until(lambda: not context.transfers.active)

    serve(Store(), act, budget=budget)


async def body_of(client: socket.socket) -> Callable[[int], Awaitable[bytes]]:
    """Read the head of an answer. Return the function that reads a number of bytes of its body."""
    answer = http.client.HTTPResponse(client)
    await asyncio.to_thread(answer.begin)
    return partial(asyncio.to_thread, answer.read)


def waiting(context: ApiContext) -> int:
    return sum(outflow.waits for outflow in context.transfers.outflows)


def test_a_slow_reader_is_never_cut_and_gets_every_byte(clock: Clock, way: Way) -> None:
    """Goal: a download at 1 KiB/s goes on, although the kernel's buffer is so large that no write ends for minutes. Others
    want its buffers meanwhile, and overwrite them."""
    store = Store()
    store.lacks_buffers = True

    async def act(port: int, context: ApiContext) -> None:
        with await way.get(port, f"Range: bytes=0-{(12 << 20) - 1}\r\n") as client:
            read = await body_of(client)
            body = await read(4 << 20)
            for _ in range(8):
                await until(lambda: waiting(context) and not store.in_hand)
                context.transfers.cut_idle()
                clock.now_s += 59
                context.transfers.cut_idle()
                body += await read(96 << 10)
            assert body + await read(SIZE) == content(0, 12 << 20)
        assert not context.requests.idle_bodies
        assert store.read_bytes < 2 * (12 << 20) + (1 << 20), "little is read twice"

    serve(store, act, way)


@pytest.mark.parametrize("pressed", [True, False])
def test_a_stalled_reader_gives_its_buffer_back_and_may_go_on(
    clock: Clock, monkeypatch: pytest.MonkeyPatch, pressed: bool
) -> None:
    """Goal: SEND-2. It is not cut off after `pressed_body_s`, as it keeps nothing that others need."""
    monkeypatch.setattr(sending, "STALL_S", math.inf if pressed else 0.1)
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        with await Way().get(port) as client:
            await until(lambda: waiting(context))
            store.lacks_buffers = pressed
            await until(lambda: not store.in_hand)
            context.transfers.cut_idle()
            clock.now_s += 59
            context.transfers.cut_idle()
            assert await (await body_of(client))(SIZE) == content(0, SIZE)
        assert not context.requests.idle_bodies and not context.transfers.copied_bytes

    serve(store, act)


def test_stalled_readers_share_a_bounded_amount_of_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: SEND-3. Under pressure, they also cause little reading."""
    monkeypatch.setattr(sending, "COPIES_BYTES", 1 << 20)
    store = Store(buffers=20)
    store.lacks_buffers = True

    async def act(port: int, context: ApiContext) -> None:
        with ExitStack() as clients:
            for count in range(1, 21):
                clients.enter_context(await Way().get(port))
                await until(lambda count=count: waiting(context) == count and not store.in_hand)  # type: ignore[misc]
            assert 0 < context.transfers.copied_bytes <= 1 << 20
            assert sum(outflow.queued_bytes for outflow in context.transfers.outflows) <= 20 * WAKING_BYTES
            assert store.read_bytes == 20 * sending.FULL_ROUND_BYTES
        await until(lambda: not context.transfers.active)
        assert not context.transfers.copied_bytes

    serve(store, act)


@pytest.mark.parametrize("small", [False, True], ids=["streamed", "small answers"])
def test_a_reader_that_is_cut_off_gets_a_reset(clock: Clock, way: Way, small: bool) -> None:
    """Goal: every kind of answer has the limit, and no client can take its end for that of the body."""

    async def act(port: int, context: ApiContext) -> None:
        with await way.get(port, *(("Range: bytes=0-249999\r\n", 30) if small else ())) as client:

            def cut() -> bool:
                clock.now_s += 61
                context.transfers.cut_idle()
                return not context.transfers.outflows

            await until(lambda: waiting(context))
            await until(cut)
            assert context.requests.idle_bodies == 1
            with pytest.raises(ConnectionResetError):
                while await asyncio.to_thread(socket.socket.recv, client, 1 << 20):  # below TLS
                    pass

    serve(Store(), act, way)


def test_a_client_that_has_everything_and_stays_connected_is_no_stalled_one(clock: Clock, way: Way) -> None:
    """Goal: TLS waits for the client to close, too. That has a limit, but is neither counted nor a reset."""

    async def act(port: int, context: ApiContext) -> None:
        with await way.get(port, "Range: bytes=0-99\r\nConnection: close\r\n") as client:
            assert await (await body_of(client))(100) == content(0, 100)

            def closed() -> bool:
                clock.now_s += 61 * all(outflow.is_delivered for outflow in context.transfers.outflows)
                context.transfers.cut_idle()
                return not context.transfers.outflows

            await until(closed)
            while await asyncio.to_thread(socket.socket.recv, client, 1 << 20):
                pass
        assert not context.requests.idle_bodies

    serve(Store(), act, way)


def put_head(size: int, more: str = "") -> bytes:
    return f"PUT /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}{more}Content-Length: {size}\r\n\r\n".encode()


def test_a_body_beyond_the_budget_waits_unread_until_a_stalled_one_is_cut(
    clock: Clock, way: Way, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.base.client_budget.BODIES_BYTES", GATHER_BYTES)
    monkeypatch.setattr("peer.base.client_budget.BODIES_RESERVE_BYTES", GATHER_BYTES - 1)
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        connect = partial(asyncio.open_connection, "127.0.0.1", port, ssl=way.trust)
        (_, stalled), (answer, waiting), (small_answer, small) = [await connect() for _ in range(3)]
        stalled.write(put_head(SIZE) + bytes(500_000))
        await until(partial(store.has, 500_000))
        clock.now_s += 10
        context.transfers.cut_idle()
        assert not context.requests.idle_bodies, "no request waits for its place"
        clock.now_s -= 10
        waiting.write(put_head(4 << 20) + bytes(4 << 20))
        requests = [body._request for body in context.transfers.active]
        await until(lambda: inflow_of(requests[0]).budget.bodies.waiting_since_s is not None)
        small.write(put_head(200_000) + bytes(200_000))
        assert b" 200 " in await small_answer.readline()
        unread = list(context.transfers.active)[1]._request.content
        assert unread.total_bytes <= (32 << 10 if way.is_crowded else 1 << 20)
        clock.now_s += 10
        assert b" 200 " in await answer.readline()
        assert len(store.failures) == 1 and "waited for its memory" in str(store.failures[0])
        assert not inflow_of(requests[0]).budget.bodies.as_pool("").lent
        for writer in (stalled, waiting, small):
            writer.transport.abort()

    serve(store, act, way, ClientBudget(clock.monotonic))


def test_large_heads_take_turns_and_small_ones_need_none(way: Way, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.base.client_budget.ENTRANCE_PLACES", 1)
    monkeypatch.setattr("peer.base.client_budget.ENTRANCE_RESERVE", 0)
    monkeypatch.setattr("peer.base.client_budget.KEPT_BYTES", 10_000)
    monkeypatch.setattr("peer.gateway.http.inflow.TICK_S", 3600)
    large, budget = put_head(0, f"x-padding: {'x' * 8000}\r\n" * 10), ClientBudget(monotonic)

    async def act(port: int, context: ApiContext) -> None:
        connect = partial(asyncio.open_connection, "127.0.0.1", port, ssl=way.trust)
        streams = [await connect() for _ in range(3)]
        streams[0][1].write(large[:-2])
        await until(lambda: budget.entrance.as_pool("").lent == 1)
        streams[1][1].write(large[:-2])
        await until(lambda: budget.entrance.as_pool("").waiting == 1)
        streams[2][1].write(put_head(0))
        assert b" 200 " in await streams[2][0].readline()
        for reader, writer in streams[:2]:
            writer.write(b"\r\n")
            answer = await reader.readuntil(b"\r\n\r\n")
            assert b" 200 " in answer and (b"Connection: close" in answer) == way.is_crowded
        await until(lambda: not budget.entrance.as_pool("").lent)
        for _, writer in streams:
            writer.transport.abort()

    serve(Store(), act, way, budget)


def test_a_failed_handshake_leaves_nothing_behind(way: Way, caplog: pytest.LogCaptureFixture) -> None:
    budget = ClientBudget(monotonic)

    async def act(port: int, context: ApiContext) -> None:
        for sent in (b"\x16", b"\x16" + bytes(20_000)):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(sent)
            writer.write_eof()
            with suppress(ConnectionError):
                await reader.read()
            writer.close()
        await until(lambda: budget.connections == 0)

    serve(Store(), act, way, budget)
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


def test_stalled_reader_is_cut(clock: Clock) -> None:
    """Goal: a client that stops reading its download is cut off after `idle_body_s`, and its buffers come back."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1024)
        writer.write(f"GET /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}\r\n".encode())
        await reader.readline()

        def cut() -> bool:
            clock.now_s += 61
            context.transfers.cut_idle()
            return context.requests.idle_bodies >= 1

        await until(cut)
        await until(lambda: store.in_hand == 0 and context.requests.clients_gone == 1)
        writer.close()

    serve(store, act)


def test_the_readers_who_stall_longest_are_cut_when_too_many_answers_wait(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("peer.gateway.http.bodies.MAX_QUEUED_BYTES", 250)
    context = context_of(Mock(), Store(), HttpLimits(idle_body_s=60.0))

    def cut(*readers: tuple[float, int]) -> list[bool]:
        """Each reader has stalled for a multiple of `pressed_body_s`, and has so many bytes queued."""
        outflows = [Mock(Outflow, queued_bytes=size, is_delivered=False) for _, size in readers]
        for outflow, (stalled, _) in zip(outflows, readers, strict=True):
            outflow.stalled_s.return_value = stalled * context.limits.pressed_body_s
            outflow.stalls.return_value = stalled > 1
        context.transfers.outflows = outflows
        context.transfers.cut_idle()
        return [outflow.abort.called for outflow in outflows]

    assert cut((2, 100), (3, 150)) == [False, False]
    assert cut((0.5, 200), (0.9, 200)) == [False, False]
    assert cut((4, 100), (2, 100), (5, 0), (3, 100), (0.5, 100)) == [True, False, False, True, False]


def test_a_reader_of_events_that_stalls_is_dropped(clock: Clock) -> None:
    """Goal: a client that does not read its events delays no other client. A bounded number of events waits for it, and it
    is cut off after `idle_body_s`."""

    async def act(port: int, context: ApiContext) -> None:
        fake = FakeState()
        events = context.events = Events(fake, fake, fake.log, fake.history)
        request = f"GET /v1/events HTTP/1.1\r\n{AUTH}\r\n".encode()
        (lazy, lazy_writer), (keen, keen_writer) = [
            await asyncio.open_connection("127.0.0.1", port, limit=1024) for _ in range(2)
        ]
        for writer in (lazy_writer, keen_writer):
            writer.write(request)
        await lazy.readline()
        heard = 0

        async def listen() -> None:
            nonlocal heard
            while piece := await keen.read(1 << 16):
                heard += piece.count(b"event: epoch")

        listening = asyncio.create_task(listen())
        await until(lambda: len(events._clients) == 2)
        for number in range(60):  # more than any socket buffers
            events._send_happening("cluster", {"large": "x" * (1 << 20)})
            events._send_happening("epoch", {"number": number})
            await until(lambda number=number: heard == number + 1)  # type: ignore[misc]
        waiting = max(events._clients, key=lambda one: len(one._happened))
        assert len(waiting._happened) > 0 and len(waiting._states) <= len(STATES)

        def cut() -> bool:
            clock.now_s += 61
            context.transfers.cut_idle()
            return waiting not in events._clients

        await until(cut)
        assert len(events._clients) == 1 and heard == 60
        for writer in (lazy_writer, keen_writer):
            writer.close()
        await listening

    serve(Store(), act)


@pytest.mark.parametrize("break_at", [0, 5 << 20])
def test_a_failed_read_is_an_error_also_for_a_client_that_counts_no_bytes(way: Way, break_at: int) -> None:
    """Goal: a failure before the first byte gets an error status. After a later one the client gets all bytes before it,
    so that it can resume at that place, and then an error."""
    store = Store()
    store.break_at = break_at

    def read(client: socket.socket) -> None:
        if isinstance(client, ssl.SSLSocket):
            client.suppress_ragged_eofs = True  # as urllib has it
        with client, http.client.HTTPResponse(client) as answer:
            answer.begin()
            assert answer.headers["x-request-id"] == "abababab-1"
            if break_at:
                assert answer.read(break_at) == content(0, break_at)
                with pytest.raises((ConnectionResetError, ssl.SSLError)):
                    answer.read(1)
            else:
                assert answer.status == 503 and answer.headers["Retry-After"]
                assert json.load(answer)["error"]["code"] == "ServiceUnavailable"

    async def act(port: int, context: ApiContext) -> None:
        await asyncio.to_thread(read, await way.get(port))
        assert store.in_hand == 0

    serve(store, act, way)


@pytest.mark.parametrize("expect", ["100-continue", "100-Continue"])
def test_a_put_that_expects_100_continue_gets_it_once_before_its_body(expect: str) -> None:
    """Goal: a put with `Expect: 100-continue`, in any letter case, gets 100 Continue once, before it sends its body."""
    store = Store()

    async def act(port: int, context: ApiContext) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        head = f"PUT /v1/buckets/abc/objects/k HTTP/1.1\r\n{AUTH}Expect: {expect}\r\nContent-Length: 3\r\n"
        writer.write(f"{head}Connection: close\r\n\r\n".encode())
        assert await reader.readexactly(25) == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(b"abc")
        answer = await reader.read()
        assert answer.startswith(b"HTTP/1.1 200 OK") and b"100 Continue" not in answer
        writer.close()

    serve(store, act)
