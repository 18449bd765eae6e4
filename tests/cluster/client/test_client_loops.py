"""Goal: an AsyncClient works on several event loops one after another, and raises an error if two use it at once."""

import asyncio

import pytest

from atoll.client import AsyncClient
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, with_box

cluster = pytest.fixture(with_box)


def test_an_async_client_works_on_successive_event_loops(cluster: FakeCluster) -> None:
    """Goal: a client works in each new `asyncio.run`, also after one that cancelled a request. Each leaves no connection
    open."""
    client = AsyncClient(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)

    async def use(data: bytes) -> None:
        await client.put("box", "k", data)
        assert await (await client.get("box", "k")).read() == data
        assert (await client.cluster()).nodes

    async def break_off() -> None:
        for peer in cluster.peers:
            peer.plan("freeze")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.stat("box", "k"), 0.01)
        for peer in cluster.peers:
            peer.faults.clear()
            peer.thaw()

    asyncio.run(use(b"first"))
    for number in range(5):
        asyncio.run(break_off())
        asyncio.run(use(b"%d" % number))
        assert client._session is not None and client._session.closed
    asyncio.run(client.close())
    with pytest.raises(RuntimeError, match="this client is closed"):
        asyncio.run(use(b"late"))


def test_use_from_a_second_open_event_loop_raises_runtime_error(cluster: FakeCluster) -> None:
    """Goal: a second loop at the same time gets a RuntimeError that says what to do, and the first one goes on."""
    client = AsyncClient(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)
    with asyncio.Runner() as first:
        first.run(client.put("box", "k", b"1"))
        with asyncio.Runner() as second, pytest.raises(RuntimeError, match="make a client for each loop"):
            second.run(client.stat("box", "k"))
        assert first.run(client.stat("box", "k")).size == 1
        first.run(client.close())
