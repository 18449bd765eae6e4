"""Goal: concurrent requests share a bounded number of connections and wait for free ones."""

import asyncio
import resource
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from aiohttp import web

from atoll.client import AsyncClient, Client
from atoll.errors import Unavailable
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, FakePeer, fake_cluster

FILES, MOST = 13, 4
REQUESTS = 40
BIG = bytes(8_000_000)  # more than the sockets between client and peer buffer


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    with fake_cluster(bucket="box") as running:
        monkeypatch.setattr(resource, "getrlimit", lambda kind: (FILES, FILES))
        yield running


@pytest.fixture
def under_way(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """For each request for an object, how many were running when it came. None is answered before MOST have come."""
    counts: list[int] = []
    now = 0
    enough = asyncio.Event()
    serve = FakePeer._serve

    async def counted(self: FakePeer, request: web.Request) -> web.StreamResponse:
        nonlocal now
        if "/objects/" not in request.raw_path:
            return await serve(self, request)
        now += 1
        counts.append(now)
        if now == MOST:
            enough.set()
        await enough.wait()
        try:
            return await serve(self, request)
        finally:
            now -= 1

    monkeypatch.setattr(FakePeer, "_serve", counted)
    return counts


def test_threads_share_connections(under_way: list[int], cluster: FakeCluster) -> None:
    """Goal: the requests of 40 threads use at most MOST connections, and all succeed."""
    with Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client:
        with ThreadPoolExecutor(REQUESTS) as pool:
            list(pool.map(lambda number: client.put("box", str(number), b"1"), range(REQUESTS)))
        connections = client._connections
        assert not connections._busy and sum(map(len, connections._idle.values())) <= MOST
    assert len(cluster.buckets["box"]) == REQUESTS and max(under_way) == MOST


def test_tasks_share_connections(under_way: list[int], cluster: FakeCluster) -> None:
    """Goal: the requests of 40 tasks use at most MOST connections, and all succeed."""

    async def run() -> None:
        async with AsyncClient(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client:
            await asyncio.gather(*(client.put("box", str(number), b"1") for number in range(REQUESTS)))

    asyncio.run(run())
    assert len(cluster.buckets["box"]) == REQUESTS and max(under_way) == MOST


def test_unread_downloads_do_not_block_other_requests_for_ever(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: unread downloads do not block other requests for ever. A blocking client exceeds its bound, and an asynchronous
    one raises an error that says to close them."""
    monkeypatch.setattr("atoll.client.protocol.pulse.STUCK_S", 0.1)
    with Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client, ExitStack() as held:
        client.put("box", "k", BIG)
        for _ in range(MOST + 1):
            held.enter_context(client.get("box", "k"))
        assert client.stat("box", "k").size == len(BIG)

    async def run() -> None:
        async with AsyncClient(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client:
            downloads = [await client.get("box", "k") for _ in range(MOST)]
            with pytest.raises(Unavailable, match="close unread downloads"):
                await client.stat("box", "k")
            for download in downloads:
                download.close()
            assert (await client.stat("box", "k")).size == len(BIG)

    asyncio.run(run())


def test_closing_the_client_fails_requests_that_wait_for_a_connection(cluster: FakeCluster) -> None:
    """Goal: when a client is closed, requests that wait for a connection raise RuntimeError."""
    client = Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)
    client.put("box", "k", BIG)
    held = [client.get("box", "k") for _ in range(MOST)]
    errors: list[BaseException] = []

    def ask() -> None:
        with pytest.raises(RuntimeError, match="closed") as raised:
            client.stat("box", "k")
        errors.append(raised.value)

    threads = [threading.Thread(target=ask) for _ in range(3)]
    for thread in threads:
        thread.start()
    client.close()
    for thread in threads:
        thread.join(60)
    assert len(errors) == len(threads)
    for download in held:
        download.close()


def test_a_request_ended_by_closing_is_not_reported_as_a_peer_failure(cluster: FakeCluster) -> None:
    """Goal: a request that ends because its client was closed is not reported as a peer's failure, nor repeated."""
    told: list[str] = []
    client = Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)
    client.on_trouble(told.append)
    client.stat("box", client.put("box", "k", b"1").key)
    for peer in cluster.peers:
        peer.freeze()
    with ThreadPoolExecutor(1) as pool:
        put = pool.submit(client.put, "box", "late", b"2")
        while not any("late" in path for _, path in cluster.seen):
            assert not put.done()
        client.close()
        with pytest.raises(RuntimeError, match="closed"):
            put.result(60)
    assert told == []
