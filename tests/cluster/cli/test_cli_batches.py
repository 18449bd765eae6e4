"""`sync`, `put -r` and `get -r` send small files in batches, and single requests for whatever a batch has not done."""

from collections import Counter
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.base.batches import (
    MAX_BYTES,
    MAX_OBJECT_BYTES,
    MAX_OBJECTS,
    MIN_BYTES,
    TARGET_S,
    BatchSize,
    in_batches,
)
from atoll.client.sync import Client
from atoll.client.transfers.batches import Batches, SmallPut
from atoll.errors import Denied, UnknownOutcome
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, fake_cluster
from tools.cli.data import put

FILES = {f"{number:03}": b"%d" % number for number in range(MAX_OBJECTS + 5)} | {
    "large": bytes(MAX_OBJECT_BYTES + 1)
}


@pytest.fixture
def cluster(atoll):
    (atoll.home / "src").mkdir()
    for name, data in FILES.items():
        (atoll.home / "src" / name).write_bytes(data)
    with fake_cluster(1, 1, "box") as cluster:
        cluster.has_batches = True
        atoll.use(cluster)
        yield cluster


def transfers(cluster):
    """Count the batches, and the single puts and gets, since the last call."""
    seen = Counter(method for method, path in cluster.seen if method == "POST" or "/objects/" in path)
    cluster.peers[0].seen.clear()
    return seen


def stored(cluster):
    return {key: one.data for key, one in cluster.buckets["box"].items()}


def fetched():
    return {path.name: path.read_bytes() for path in Path("back").iterdir()}


@given(
    st.lists(st.none() | st.integers(0, 9) | st.integers(0, 2 * MAX_OBJECT_BYTES), max_size=30),
    st.integers(1, 20),
    st.just(MAX_BYTES) | st.integers(MIN_BYTES, MAX_BYTES),
)
def test_batches_have_every_job_once_and_keep_their_limits(sizes, times, max_bytes):
    jobs = list(enumerate(sizes * times))
    batches = list(in_batches(jobs, lambda job: job[1], lambda: max_bytes))
    assert sorted(job for batch in batches for job in batch) == jobs
    for batch in (batch for batch in batches if len(batch) != 1):
        assert 1 < len(batch) <= MAX_OBJECTS and sum(size for _, size in batch) <= max_bytes
        assert max(size for _, size in batch) <= MAX_OBJECT_BYTES


@given(st.lists(st.integers(1000, 10**9), min_size=1, max_size=4))
def test_batches_follow_the_rate_of_the_link(rates):
    sizing = BatchSize()
    for bytes_per_s in rates:
        for _ in range(8):
            sizing.note(sizing.max_bytes, sizing.max_bytes / bytes_per_s)
        fitting = min(MAX_BYTES, max(MIN_BYTES, TARGET_S * bytes_per_s))
        assert sizing.max_bytes == pytest.approx(fitting, abs=1)


def test_neither_a_first_burst_nor_a_tiny_file_misleads_the_size_of_batches():
    sizing = BatchSize()
    sizing.note(50_000, 0.001)
    sizing.note(10, 0.1)
    assert sizing.max_bytes == 200_000


@pytest.mark.parametrize(("up", "down"), [(["sync"], ["sync"]), (["put", "-r"], ["get", "-r"])])
def test_small_files_share_requests(atoll, cluster, up, down):
    assert atoll(*up, "src", "box").code == 0
    assert transfers(cluster) == {"POST": 2, "PUT": 1} and stored(cluster) == FILES
    assert atoll(*down, "box", "./back").code == 0
    assert transfers(cluster) == {"POST": 2, "GET": 1} and fetched() == FILES


def test_a_batch_stores_the_same_attributes_as_a_single_put(atoll, cluster):
    options = "--meta", "a=b", "--header", "Cache-Control: no-store", "--tag", "c=d"
    Path("src/page.html").write_text("<p>")
    assert atoll("put", "-r", "src", "box", *options).code == 0
    assert atoll("put", "src/page.html", "box/alone.html", *options).code == 0
    batched, alone = (cluster.buckets["box"][key] for key in ("page.html", "alone.html"))
    assert (batched.content_type, batched.meta) == (alone.content_type, alone.meta)


def test_a_peer_without_batches_gets_single_requests(atoll, cluster):
    cluster.has_batches = False
    assert atoll("sync", "src", "box", "--jobs", "1").code == 0
    assert transfers(cluster) == {"POST": 1, "PUT": len(FILES)} and stored(cluster) == FILES
    assert atoll("sync", "box", "./back", "--jobs", "1").code == 0
    assert transfers(cluster) == {"POST": 1, "GET": len(FILES)} and fetched() == FILES


def test_conditional_puts_go_alone(atoll, cluster):
    assert atoll("put", "-r", "src", "box", "--if-none-match", "*").code == 0
    assert transfers(cluster) == {"PUT": len(FILES)}


def test_a_file_that_changed_since_the_comparison_is_read_again(atoll, cluster, monkeypatch):
    read = put._small_put

    def change_and_read(bucket, upload, options):
        if upload.key == "007":
            upload.path.write_bytes(bytes(2 * MAX_OBJECT_BYTES))
        return read(bucket, upload, options)

    monkeypatch.setattr(put, "_small_put", change_and_read)
    assert atoll("sync", "src", "box").code == 0
    assert stored(cluster) == FILES | {"007": bytes(2 * MAX_OBJECT_BYTES)}


@pytest.mark.parametrize(
    ("faults", "error"),
    [([], Denied), (["lose-answer", "early-403"], UnknownOutcome), (["unknown-entries"], UnknownOutcome)],
)
def test_a_put_that_goes_alone_keeps_its_id_and_its_doubt(atoll, cluster, faults, error):
    with connect(cluster) as client:
        puts = [SmallPut("box", key, b"x", None, None, None, {}) for key in "ab"]
        cluster.refused = set() if faults else {"a", "b"}
        cluster.peers[0].plan(*faults)
        Batches(client).put(puts)
        cluster.refused = {"b"}
        assert puts[0].result(client).size == 1
        with pytest.raises(error):
            puts[1].result(client)
    assert len(set(cluster.operations)) == 2


def test_bytes_that_differ_from_their_etag_are_not_accepted(atoll, cluster):
    assert atoll("sync", "src", "box").code == 0
    with connect(cluster) as client:
        cluster.peers[0].plan("flip")
        assert Batches(client).get("box", [("001", None), ("002", None)]) == [None, None]


def connect(cluster):
    return Client(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)
