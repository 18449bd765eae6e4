"""Goal: AsyncClient ends transfers as Client does, although aiohttp sends and reads in tasks of its own."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
from aiohttp import web

from atoll.client import AsyncClient, AtollError, Denied, NotFound
from tests.support.api.fake_api import FakeCluster, FakePeer, fake_cluster
from tests.support.client.tools import open_client


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(peers=1, bucket="box") as running:
        yield running


def test_an_error_of_progress_ends_a_put_that_begins_anew(kind: Any, cluster: FakeCluster) -> None:
    def progress(moved: int) -> None:
        if moved < 0:
            raise LookupError

    cluster.peers[0].plan("drop")
    with open_client(kind, cluster, patience_s=5.0) as client, pytest.raises(LookupError):
        client.put("box", "k", b"content", progress=progress)


def test_a_download_that_is_closed_while_another_task_reads_says_so(cluster: FakeCluster) -> None:
    async def run() -> None:
        async with open_client(AsyncClient, cluster) as client:
            await client.put("box", "k", b"ab")
            cluster.peers[0].plan("freeze-body")
            download = await client.get("box", "k")
            with pytest.raises(ValueError, match="this download is closed"):
                async for _ in download:
                    asyncio.get_running_loop().call_soon(download.close)
            assert client._core.pulse.idle

    asyncio.run(run())


def test_a_refusal_that_begins_while_the_body_is_sent_is_read(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_head, send = asyncio.Event(), AsyncClient.send

    async def refuse(peer: FakePeer, request: web.Request, *_: object) -> web.StreamResponse:
        response = web.StreamResponse(status=403)
        await response.prepare(request)
        await request.read()
        await response.write_eof(b'{"error": {"code": "AccessDenied", "message": "no"}}')
        return response

    async def send_and_tell(*arguments: Any) -> Any:
        response = await send(*arguments)
        if response.status == 403:
            has_head.set()
        return response

    async def body() -> AsyncIterator[bytes]:
        yield b"before"
        await has_head.wait()
        yield b"after"

    async def run() -> None:
        async with open_client(AsyncClient, cluster, patience_s=0.0) as client, asyncio.timeout(60):
            with pytest.raises(Denied):
                await client.put("box", "k", body())

    monkeypatch.setattr(FakePeer, "_data", refuse)
    monkeypatch.setattr(AsyncClient, "send", send_and_tell)
    asyncio.run(run())


def test_events_wait_for_a_free_connection(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        async with open_client(AsyncClient, cluster) as client:
            await client.put("box", "k", bytes(8_000_000))  # more than the sockets buffer
            download = await client.get("box", "k")
            asyncio.get_running_loop().call_soon(download.close)
            with pytest.raises(NotFound):  # the answer of a fake peer, which has no events
                await anext(client.events())

    monkeypatch.setattr("atoll.client.aio.CONNECTIONS", 1)
    asyncio.run(run())


@pytest.mark.parametrize(("method", "limit"), [("delete", 64 << 20), ("get", 64 << 10)])
def test_an_overlong_answer_counts_as_cut_off(
    kind: Any, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, method: str, limit: int
) -> None:
    async def refuse(*_: object) -> web.Response:
        return web.Response(status=403, body=bytes(limit))

    monkeypatch.setattr(FakePeer, "_data", refuse)
    with open_client(kind, cluster, patience_s=0.0) as client, pytest.raises(AtollError, match="was cut off"):
        getattr(client, method)("box", "k")
