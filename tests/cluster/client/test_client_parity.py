"""Goal: AsyncClient ends transfers as Client does, although aiohttp sends and reads in tasks of its own."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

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
