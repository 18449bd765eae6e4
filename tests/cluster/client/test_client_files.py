"""Goal: `exists` is False only for a missing object, and a file from `open` reads one version, or fails."""

import io
import os
import random
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest

from atoll.client import Client, Conflict, Denied, NotFound, Unavailable
from atoll.client.transfers.seeking import BUFFER_BYTES
from tests.support.api.fake_api import FakeCluster, fake_cluster
from tests.support.client.tools import BIG, open_client


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(bucket="box") as running:
        yield running


@pytest.fixture
def client(cluster: FakeCluster) -> Iterator[Client]:
    with open_client(Client, cluster) as opened:
        opened.put("box", "k", BIG)
        yield opened


def test_exists_is_false_only_for_a_missing_object(kind: Any, cluster: FakeCluster) -> None:
    with open_client(kind, cluster, urls=cluster.urls[0], pin=True, patience_s=0.0) as client:
        client.put("box", "empty", b"")
        assert client.exists("box", "empty") and not client.exists("box", "missing")
        with pytest.raises(NotFound):
            client.exists("bax", "missing")
        for fault, error in (("early-403", Denied), ("503", Unavailable), ("proxy-404", NotFound)):
            cluster.peers[0].plan(fault)
            with pytest.raises(error):
                client.exists("box", "missing")


def test_a_file_behaves_like_one_in_memory(client: Client) -> None:
    rng, model = random.Random(1), io.BytesIO(BIG)
    with client.open("box", "k") as file:
        for _ in range(60):
            if rng.random() < 0.5:
                position = rng.choice((0, len(BIG) - 1, len(BIG) + 5, rng.randrange(len(BIG))))
                assert file.seek(position - len(BIG), os.SEEK_END) == model.seek(position)
            size = rng.choice((0, 1, BUFFER_BYTES, 300_001, -1))
            assert file.read(size) == model.read(size) and file.readline() == model.readline()
            assert file.tell() == model.tell()
        with pytest.raises(OSError, match="before the first byte"):
            file.seek(-len(BIG) - 1, os.SEEK_END)
    assert client._core.pulse.idle


def test_zipfile_fetches_little(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    with zipfile.ZipFile(content := io.BytesIO(), "w") as archive:
        for name, data in (("a", BIG), ("b", b"wanted"), ("c", BIG)):
            archive.writestr(name, data)
    client.put("box", "zip", content.getvalue())
    get, lengths = client.get, []

    def counting(*arguments: Any, **options: Any) -> Any:
        lengths.append((download := get(*arguments, **options)).length)
        return download

    monkeypatch.setattr(client, "get", counting)
    with client.open("box", "zip") as file, zipfile.ZipFile(file) as archive:
        assert archive.read("b") == b"wanted"
    assert 0 < sum(lengths) <= 3 * BUFFER_BYTES


def test_sequential_reads_need_few_requests_and_outlive_peers(client: Client, cluster: FakeCluster) -> None:
    with client.open("box", "k") as file:
        first = file.read(3 * BUFFER_BYTES)
        cluster.peers[0].kill()
        cluster.peers[1].plan("cut-body")
        assert first + b"".join(iter(lambda: file.read(1000), b"")) == BIG
    assert sum(method == "GET" and "/objects/" in path for method, path in cluster.seen) <= 10


def test_a_replaced_object_is_never_mixed_in(client: Client) -> None:
    with client.open("box", "k") as file:
        file.read(1)
        client.put("box", "k", BIG[::-1])
        file.seek(1_000_000)
        with pytest.raises(Conflict, match="was replaced"):
            file.read(1)
        client.delete("box", "k")
        with pytest.raises(NotFound):
            file.read(1)
