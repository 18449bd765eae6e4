"""Small peers on loopback for the tests of `peer/network/rpc`. Closing them must leave nothing behind."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from atoll.errors import AtollError, Full
from peer.base.buffers import Buffer, BufferPool, Lease
from peer.base.requestid import CURRENT
from peer.network.rpc.bulkclient import BulkClient
from peer.network.rpc.bulkserver import Answer, BulkServer
from peer.network.rpc.exchange import Exchange
from peer.network.rpc.hello import Hello
from peer.network.rpc.listener import Listener, Service
from peer.network.rpc.peers import Peers
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.stats import Stats
from ring.levels import WIRE_LEVEL
from tests.support.ports import free_port
from tests.support.waiting import until

KEY = bytes(range(32))
CLUSTER = "c" * 32
Run = Callable[[Coroutine[Any, Any, None]], None]
"""The type of the fixture `run`."""


def member(n: int) -> str:
    return f"{n:016x}"


class EchoPeer:
    """A peer that answers ["echo", x] with [x], and leaves ["hold", x] for the test to answer."""

    def __init__(
        self,
        n: int,
        *,
        key: bytes = KEY,
        cluster: str = CLUSTER,
        boot: int = 1,
        power: int = 12,
        stranger: bool = False,
        level: int = WIRE_LEVEL,
        siblings: Siblings | None = None,
    ) -> None:
        self.id = "" if stranger else member(n)
        self.keys = [key]
        self.hello = Hello(cluster, self.id, boot, level, power)
        self.stats = Stats()
        self.book: dict[str, tuple[str, int]] = {}
        self.requests: list[tuple[str, list[Any]]] = []
        self.for_requests: list[str] = []  # the client request ids that came with calls and transfers
        self.held: list[Callable[[Any], None]] = []
        self.peers = Peers(
            lambda: self.hello, lambda: self.keys, self.handle, lambda m: self.book.get(m), stats=self.stats
        )
        self.bulk = BulkClient(
            lambda: self.hello,
            lambda: self.keys,
            lambda m: self.book.get(m),
            stats=self.stats,
            siblings=siblings,
            is_far=lambda member: False,
        )
        self.replica_buffers = BufferPool(4, name="replica")
        self.stored: list[bytes] = []
        self.bulk_server = BulkServer(
            self.serve, self.replica_buffers, stats=self.stats, is_far=lambda member: False
        )
        self.gate = threading.Event()
        self.hanging = 0
        self.sending = Lease(memoryview(b""))  # the payload of the latest answer
        self.exchange = Exchange(lambda: self.hello, lambda: self.keys, self.gossip, stats=self.stats)
        self.services: dict[str, Service] = {
            "calls": self.peers,
            "gossip": self.exchange,
            "bulk": self.bulk_server,
        }
        self.listener = Listener(
            lambda: self.hello, lambda: self.keys, self.services, stats=self.stats, siblings=siblings
        )
        self.address = ("127.0.0.1", free_port())

    async def start(self) -> None:
        await self.listener.start(*self.address)

    def knows(self, *others: EchoPeer) -> None:
        """Add the addresses of other peers to this peer's address book."""
        for other in others:
            self.book[other.id] = other.address

    def handle(self, sender: str, body: list[Any], reply: Callable[[Any], None]) -> None:
        """Answer a request. Its first field says how: echo the second one, wait, refuse, fail, or reply with what cannot be
        packed."""
        self.requests.append((sender, body))
        self.for_requests.append(CURRENT.get())
        match body[0]:
            case "echo":
                reply((body[1],))
            case "hold":
                self.held.append(reply)
            case "refuse":
                raise AtollError("no", code="Because")
            case "bug":
                raise RuntimeError("a bug in the handler")
            case "unpackable":
                reply((object(),))

    def serve(self, sender: str, header: list[Any], lease: Lease | None) -> Answer:
        """Answer a transfer: ["put"] stores the payload, ["get", i] returns it, ["hang"] waits for `gate`."""
        self.for_requests.append(CURRENT.get())
        match header[0]:
            case "put":
                assert lease is not None
                self.stored.append(bytes(lease.data))
                return (sender, lease.length), None
            case "get":
                self.sending = Lease(memoryview(self.stored[header[1]]))
                return ("here",), self.sending
            case "hang":
                self.hanging += 1
                self.gate.wait(120)
                return ("late",), None
            case "full":
                raise Full("no room")
        raise RuntimeError("a bug in the bulk handler")

    async def transfer(
        self,
        other: str,
        *header: Any,
        payload: bytes | memoryview | None = None,
        into: Buffer | memoryview | None = None,
        silence_s: float = 10.0,
    ) -> tuple[list[Any], int]:
        """`BulkClient.call` as a coroutine."""
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        view = memoryview(payload) if payload is not None else None
        self.bulk.call(other, header, view, into, silence_s, answer.set_result)
        result = await answer
        if isinstance(result, AtollError):
            raise result
        assert isinstance(result, tuple)
        return result

    async def gossip(self, payload: bytes) -> bytes:
        """Answer a gossip message with its bytes in reverse."""
        return payload[::-1]

    async def call(self, other: str, *message: Any, deadline_s: float = 5.0) -> list[Any]:
        """`Peers.call` as a coroutine."""
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.peers.call(other, message, deadline_s, answer.set_result)
        result = await answer
        if isinstance(result, AtollError):
            raise result
        assert isinstance(result, list)
        return result

    def is_linked(self, other: EchoPeer) -> bool:
        """Whether there is a working link to this peer."""
        route = self.peers._routes.get(other.id)
        return route is not None and route.link is not None and not route.link.dead

    async def close(self) -> None:
        await self.listener.close()
        await self.exchange.close()
        await self.peers.close()
        await self.bulk.close()
        self.gate.set()
        await self.bulk_server.close()


@contextlib.asynccontextmanager
async def peers(*made: EchoPeer) -> AsyncIterator[None]:
    """Start these peers. After the block, close them and check that no task, thread or buffer is left."""
    try:
        for peer in made:
            await peer.start()
        for peer in made:
            peer.knows(*(p for p in made if p is not peer))
        yield
    finally:
        for peer in made:
            await peer.close()
        await until(lambda: len(asyncio.all_tasks()) == 1)
        # A thread whose connection has just ended is no longer known to `close`, and may still be returning.
        await until(lambda: not any(thread.name.startswith("bulk") for thread in threading.enumerate()))
        assert not any(p.replica_buffers.stats.lent for p in made)


@contextlib.asynccontextmanager
async def pair() -> AsyncIterator[tuple[EchoPeer, EchoPeer]]:
    """Two `peers` with the default options."""
    a, b = EchoPeer(1), EchoPeer(2)
    async with peers(a, b):
        yield a, b
