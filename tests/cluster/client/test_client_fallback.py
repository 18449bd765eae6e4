"""Goal: a new client of a profile starts while the profile's machine is down, and keeps its keys from strangers."""

import asyncio
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from atoll.client import AsyncClient, Client, Unavailable, fallback, load_profile
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, fake_cluster
from tools.clikit.profiles import write_profile


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """A cluster that a client has used, with a profile that names only its first peer."""
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
    with fake_cluster(bucket="box") as running:
        write_profile("nas", running.urls[:1], ACCESS_KEY, SECRET_KEY)
        with Client.from_profile() as client:
            client.put("box", "k", b"content")
        yield running


def test_any_first_request_goes_on_at_other_machines(
    cluster: FakeCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    cluster.peers[0].kill()
    for first in (Client.cluster, lambda client: client.create_bucket("new")):
        with Client.from_profile() as client:
            first(client)
    with Client.from_profile(load_profile()) as client, ThreadPoolExecutor(4) as pool:
        assert all(pool.map(client.exists, ["box"] * 4, ["k"] * 4))
    assert capfd.readouterr() == ("", "")
    with Client.from_profile(pin=True, patience_s=0.0) as client, pytest.raises(Unavailable):
        client.buckets()


def test_a_single_request_does_not_involve_other_peers(cluster: FakeCluster) -> None:
    for peer in cluster.peers:
        peer.seen.clear()
    with Client.from_profile() as client:
        client.stat("box", "k")
    assert [method for peer in cluster.peers for method, _ in peer.seen] == ["POST", "HEAD"]
    assert len(cluster.peers[0].seen) == 2


def test_a_later_request_goes_on_at_other_machines(cluster: FakeCluster) -> None:
    with Client.from_profile() as client:
        client.stat("box", "k")
        cluster.peers[0].kill()
        assert client.exists("box", "k")


def test_the_asynchronous_client_searches_outside_its_loop(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask, threads = fallback._ask, set()

    def noting(*arguments: Any) -> Any:
        threads.add(threading.current_thread())
        return ask(*arguments)

    async def run() -> None:
        async with AsyncClient.from_profile() as client:
            assert all(await asyncio.gather(*(client.exists("box", "k") for _ in range(3))))

    monkeypatch.setattr(fallback, "_ask", noting)
    asyncio.run(run())
    cluster.peers[0].kill()
    asyncio.run(run())
    assert threads and threading.current_thread() not in threads


def test_another_cluster_gets_no_credentials(cluster: FakeCluster) -> None:
    file = fallback.file_of("nas")
    file.write_text(json.dumps(json.loads(file.read_text()) | {"cluster": "another"}))
    cluster.peers[0].kill()
    before = len(cluster.peers[1].seen)
    with Client.from_profile(patience_s=0.0) as client, pytest.raises(Unavailable):
        client.buckets()
    assert cluster.peers[1].seen[before:] == [("POST", "/v1/console")]


def test_the_file_is_optional_and_belongs_to_the_stored_profile(cluster: FakeCluster) -> None:
    file = fallback.file_of("nas")
    kept = file.read_bytes()
    with Client.from_profile(replace(load_profile(), endpoints=(cluster.urls[1],))) as client:
        client.buckets()
    assert file.read_bytes() == kept
    file.unlink()
    file.mkdir()  # not even root can write it
    with Client.from_profile() as client:
        assert client.exists("box", "k")
