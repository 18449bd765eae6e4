"""Goal: a connection is closed when a program stops reading a download or a stream of events."""

import asyncio
import gc
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

from atoll.client import AsyncClient, Client
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, fake_cluster
from tests.support.waiting import wait_until

BIG = bytes(8_000_000)  # more than the sockets between client and peer buffer
DEADLINE_S = 60.0


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(peers=1, bucket="box") as running:
        yield running


def downloads(cluster: FakeCluster) -> int:
    """Count the connections over which the peer still sends an object."""
    runner = cluster.peers[0].runner
    assert runner is not None and runner.server is not None
    return sum(one._current_request is not None for one in runner.server.connections)


def drop(download: Any) -> None:
    del download


def drop_in_a_circle(download: Any) -> None:
    """Drop a download that is part of a reference cycle, so that only the garbage collector finds it."""
    circle = [download]
    circle.append(circle)
    del download, circle
    gc.collect()


def break_off(download: Any) -> None:
    """Stop reading after the first block."""
    for _ in download:
        break


def leave(download: Any) -> None:
    """Leave the download's `with` block by an error."""
    with download, pytest.raises(LookupError):
        raise LookupError


@pytest.mark.parametrize("end", [drop, drop_in_a_circle, break_off, leave])
def test_an_abandoned_download_closes_its_connection(
    cluster: FakeCluster, end: Callable[[Any], None]
) -> None:
    """Goal: when a program drops a download in any way, its connection is closed, and the client no longer counts it as a
    running request."""
    with Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client:
        client.put("box", "k", BIG)
        for _ in range(3):
            end(client.get("box", "k"))
        wait_until(lambda: downloads(cluster) == 0, "the connections are closed")
        assert client.get("box", "k").read() == BIG
        assert client._core.pulse.idle
        book = client._core.book
        assert [peer.in_flight for peer in book._peers.values()] == [0]


async def async_drop(download: Any) -> None:
    del download


async def async_break_off(download: Any) -> None:
    async for _ in download:
        break


async def async_leave(download: Any) -> None:
    with pytest.raises(LookupError):
        async with download:
            raise LookupError


@pytest.mark.parametrize("end", [async_drop, async_break_off, async_leave])
def test_an_abandoned_async_download_closes_its_connection(cluster: FakeCluster, end: Any) -> None:
    """Goal: when a program drops a download of AsyncClient in any way, its connection is closed, and the client no longer
    counts it as a running request."""

    async def run() -> None:
        async with AsyncClient(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY) as client:
            await client.put("box", "k", BIG)
            for _ in range(3):
                await end(await client.get("box", "k"))
            await asyncio.to_thread(wait_until, lambda: downloads(cluster) == 0, "the connections are closed")
            assert await (await client.get("box", "k")).read() == BIG
            assert client._core.pulse.idle

    asyncio.run(run())


def test_an_abandoned_event_stream_closes_its_connection() -> None:
    """Goal: when a program stops iterating over events, the peer's stream ends."""

    async def run() -> None:
        ended = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(
                b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\nevent: hello\ndata: {}\n\n"
            )
            await reader.read()
            ended.set()
            writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        host, port = server.sockets[0].getsockname()
        async with server, AsyncClient(f"http://{host}:{port}", pin=True) as client:
            kinds = [kind async for kind in first_two(client)]
            assert kinds == ["connected", "hello"]
            async with asyncio.timeout(DEADLINE_S):
                await ended.wait()

    asyncio.run(run())


async def first_two(client: AsyncClient) -> AsyncIterator[str]:
    """The kinds of the events up to `hello`, after which the caller stops reading."""
    async for event in client.events():
        yield event.kind
        if event.kind == "hello":
            break
