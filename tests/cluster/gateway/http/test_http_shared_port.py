"""Goal: servers that share a listening socket leave its connections to the fittest of them."""

import asyncio
import json
import socket
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import groupby
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop
from aiohttp import web

from atoll.errors import AtollError, StartupError
from peer.base.machine import API, Board, Fitness, Notice, Shared, listen
from peer.gateway.api.operators import health
from peer.gateway.http import sharing
from peer.gateway.http.accounting import OTHER, Requests
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.proxies import Proxies
from peer.gateway.http.server import Server
from peer.gateway.http.sharing import Seat, SharedPort
from peer.network.tls.authority import Authority
from peer.network.tls.certificates import Certificates, Issued
from peer.runtime.realenv import LoopEnv
from tests.support.waiting import until


class Sibling(Server[Any]):
    """Answers with its slot, and with what /ready would say."""

    def __init__(self, shared: Shared) -> None:
        self.fitness = Fitness.READY
        self.seat = Seat(shared, f"{shared.slot + 1:016x}", lambda: self.fitness)
        cluster = SimpleNamespace(ready=self._ready, disk_full=False)
        context = SimpleNamespace(
            requests=Requests("api", {OTHER: ""}), limits=HttpLimits(), transfers=SimpleNamespace(cut_idle=lambda: None),
            cluster=cluster, shared=SharedPort(self.seat, API), stop_notice=shared.board.stop_notice, proxies=Proxies(),
            budget=None,
            replica=SimpleNamespace(env=LoopEnv(asyncio.get_running_loop()), is_leaving=False),
        )  # fmt: skip
        super().__init__(context, "s")

    def _ready(self, for_reads: bool = False) -> tuple[bool, list[str]]:
        return (True, []) if self.fitness == Fitness.READY else (False, ["unfit"])

    async def answer(self, call: Any) -> web.StreamResponse:
        reply = await health.ready(call)
        return web.json_response([self.seat.shared.slot, reply.status, reply.body.starting])

    def render(self, error: AtollError, request_id: str, method: str = "") -> web.Response:
        raise error

    async def become(self, fitness: Fitness) -> None:
        self.fitness = fitness
        self.seat.changed()
        await until(lambda: self.seat.shared.board.fitness[self.seat.shared.slot] == fitness)


class Port:
    def __init__(self, held: AsyncExitStack) -> None:
        self.held, self.board = held, Board()
        self.socket = held.enter_context(listen("127.0.0.1", 0))

    async def sibling(self, slot: int, certificates: Certificates | None = None) -> Sibling:
        own = self.held.enter_context(self.socket.dup())  # one loop watches a descriptor only once
        server = Sibling(Shared(own, own, self.board, slot))
        await server.start("", 0, certificates, server.context.shared)
        self.held.push_async_callback(server.stop)
        return server

    async def connect(
        self, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection(*self.socket.getsockname(), ssl=tls)
        self.held.callback(writer.close)
        return reader, writer

    async def takers(self, count: int = 6) -> list[int]:
        return sorted([(await ask(*await self.connect()))[0] for _ in range(count)])


async def ask(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> tuple[int, int, bool, bool]:
    """The slot that answers, the status of /ready, its `starting`, and whether the connection is closed."""
    writer.write(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
    head = await reader.readuntil(b"\r\n\r\n")
    slot, status, starting = json.loads(await reader.readuntil(b"]"))
    return slot, status, starting, b"Connection: close" in head


@asynccontextmanager
async def shared_port() -> AsyncIterator[Port]:
    async with asyncio.timeout(120), AsyncExitStack() as held:
        yield Port(held)


@pytest.fixture(autouse=True)
def nobody_counts_as_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sharing, "PATIENCE_S", 1000.0)


@pytest.mark.parametrize("unfit", [Fitness.WAITING, Fitness.SLOW_DISK, Fitness.NOT_READY])
def test_an_unfit_peer_takes_no_connection_while_a_sibling_can_serve(unfit: Fitness) -> None:
    async def main() -> None:
        async with shared_port() as port:
            first, second = await port.sibling(0), await port.sibling(1)
            await first.become(unfit)
            assert await port.takers() == [1] * 6
            await second.stop()
            assert await ask(*await port.connect()) == (0, 503, False, False)
            await port.sibling(1)  # as after a return under a new id
            assert await port.takers() == [1] * 6

    uvloop.run(main())


def test_an_unfit_peer_sends_its_clients_to_a_sibling_and_calls_the_machine_ready() -> None:
    async def main() -> None:
        async with shared_port() as port:
            first = await port.sibling(0)
            connection = await port.connect()
            assert await ask(*connection) == (0, 200, False, False)
            await port.sibling(1)
            await first.become(Fitness.SLOW_DISK)
            while (answer := await ask(*connection)) == (0, 200, False, False):  # noqa: ASYNC110
                await asyncio.sleep(0.02)
            assert answer == (0, 200, False, True)
            port.board.post(Notice(("applying a file",)))
            assert await ask(*await port.connect()) == (1, 503, True, False)

    uvloop.run(main())


@pytest.mark.parametrize("step_s", [sharing.STEP_S, 0.0], ids=["idle", "busy"])
def test_a_burst_of_connections_spreads_evenly(monkeypatch: pytest.MonkeyPatch, step_s: float) -> None:
    """On a busy machine a step is over before the connections that were just accepted are set up."""
    monkeypatch.setattr(sharing, "STEP_S", step_s)

    async def main() -> None:
        async with shared_port() as port:
            burst = [await port.connect() for _ in range(128)]  # they wait, as no peer has started
            for slot in range(3):
                port.board.fitness[slot] = Fitness.READY
            for slot in range(3):
                await port.sibling(slot)
            shares = Counter([(await ask(*connection))[0] for connection in burst])
            assert (
                len(shares) == 3 and max(shares.values()) <= 44
            )  # with SLACK, a 45th needs 42 on each sibling
            for _, writer in burst:
                writer.close()
            await until(lambda: not any(port.board.connections[API]))

    uvloop.run(main())


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_a_connection_counts_once_while_it_is_set_up(tls: bool) -> None:
    authority = Authority(bytes(32), "a7" * 16)
    certificates = Certificates(
        Issued(partial(authority.issue, ["127.0.0.1"]), authority.pem, 3600, time.time)
    )
    trust = ssl.create_default_context(cadata=authority.pem.decode())

    async def main() -> None:
        async with shared_port() as port:
            server = await port.sibling(0, certificates if tls else None)
            counts = []

            async def request() -> None:
                await ask(*await port.connect(trust if tls else None))

            answered = asyncio.create_task(request())
            while not answered.done():
                server.context.shared.recount()
                counts.append(port.board.connections[API][0])
                await asyncio.sleep(0)
            await answered
            assert [count for count, _ in groupby(counts)] == [0, 1]

    uvloop.run(main())


def test_a_port_that_the_supervisor_has_shut_is_no_error(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with shared_port() as port:
            server = await port.sibling(0)
            port.socket.shutdown(socket.SHUT_RDWR)
            server.context.shared._poll()

    uvloop.run(main())
    assert "cannot accept" not in caplog.text


def test_a_busy_port_is_named() -> None:
    with (
        listen("127.0.0.1", 0) as taken,
        pytest.raises(StartupError, match=r"Address already in use\).*--port"),
    ):
        listen(*taken.getsockname())
