"""Goal: AsyncClient ends transfers as Client does, although aiohttp sends and reads in tasks of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from peer.client import AsyncClient
from tests.support.api.fake_api import FakeCluster, fake_cluster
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
