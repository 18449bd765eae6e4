"""`--limit` of `put`, `get`, `cp` and `sync`."""

import os
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.client.network import connections
from atoll.client.network.pacing import CREDIT_S, Pacing
from atoll.client.sync import Client
from tests.support.cli.runner import on_cluster
from tests.support.waiting import DEADLINE_S, wait_until

atoll = pytest.fixture(on_cluster)
FILES = {f"{number}": os.urandom(3000) for number in range(30)} | {"large": os.urandom(600_000)}
SIZE = sum(map(len, FILES.values()))


class Clock:
    """Time passes only in pauses."""

    def __init__(self):
        self.now_s, self.pauses_s = 0.0, []

    def sleep(self, pause_s):
        self.pauses_s.append(pause_s)
        self.now_s += pause_s

    def pacing(self, bytes_per_s, _sleep=None):
        return Pacing(bytes_per_s, self.sleep, lambda: self.now_s)


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(connections, "Pacing", clock.pacing)
    return clock


@given(st.integers(10_000, 10**9), st.lists(st.tuples(st.floats(0, 3), st.integers(0, 10**6)), max_size=30))
def test_no_span_of_time_has_more_bytes_than_the_limit_allows(limit, steps):
    clock, paid = Clock(), []
    pacing = clock.pacing(limit)
    for idle_s, size in steps:
        clock.now_s += idle_s
        paid.append((clock.now_s, size))
        pacing.pay(size)
        for first, (began_s, _) in enumerate(paid):
            assert sum(size for _, size in paid[first:]) <= (clock.now_s - began_s + CREDIT_S) * limit + 1
    assert sum(clock.pauses_s) <= sum(size for _, size in steps) / limit + 1e-6


@pytest.mark.parametrize("command", [["sync"], ["cp", "-r"], None])
def test_the_limit_covers_batches_and_single_files_both_ways(atoll, bucket, clock, command):
    Path("src").mkdir()
    for name, data in FILES.items():
        Path("src", name).write_bytes(data)
    for verb, *names in (("put", "./src", f"s3://{bucket}/"), ("get", f"s3://{bucket}/", "./back")):
        clock.now_s = 0.0
        ran = atoll(*command or [verb, "-r"], *names, "--limit", "80kbit", "--jobs", "1")
        assert ran.code == 0, ran.err
        assert SIZE <= clock.now_s * 10_000 < 1.2 * SIZE
    assert {path.name: path.read_bytes() for path in Path("back").iterdir()} == FILES
    assert max(clock.pauses_s) < 1, "a peer would take a long pause for a stall"


@pytest.mark.parametrize("size", [300_000, pytest.param(40 << 20, id="parts", marks=pytest.mark.slow)])
def test_the_limit_covers_streams(atoll, bucket, clock, size):
    data = os.urandom(size)
    assert atoll("put", "-", f"{bucket}/k", "--limit", "200kB", stdin=data).code == 0
    assert clock.now_s * 200_000 >= size
    clock.now_s = 0.0
    assert atoll("get", f"{bucket}/k", "-", "--limit", "200kB").raw == data
    assert clock.now_s * 200_000 >= size


def test_a_copy_within_the_cluster_is_not_slowed(atoll, bucket, clock):
    assert atoll("put", "-", f"{bucket}/k", "--limit", "none", stdin=FILES["large"]).code == 0
    assert not clock.pauses_s
    assert atoll("cp", f"{bucket}/k", f"{bucket}/copy", "--limit", "10kB").code == 0
    assert clock.now_s * 10_000 < len(FILES["large"]) / 10


@pytest.mark.parametrize("limit", ["500", "9kB", "10Mb", "fast", "-1"])
def test_a_limit_that_is_unclear_or_tiny_is_refused(atoll, bucket, limit):
    ran = atoll("put", "-", f"{bucket}/k", "--limit", limit, stdin=b"x")
    assert ran.code == 2 and "--limit" in ran.err


def test_transfers_below_a_low_limit_take_turns_and_end_with_their_client(cluster, bucket):
    def put(key):
        try:
            client.put(bucket, key, FILES["large"], progress=lambda _: begun.add(key))
        except Exception as error:  # noqa: BLE001
            errors.append(error)

    def queued():
        peers = list(client._core.pulse._peers.values())
        return sum(bool(one._queued_s) for peer in peers for one in list(peer.waiting))

    begun, errors = set(), []
    threads = [threading.Thread(target=put, args=(key,)) for key in "abc"]
    access_key, secret_key = cluster.credentials
    with Client(cluster.api_url(), access_key=access_key, secret_key=secret_key, pin=True) as client:
        client._connections.limit(10_000)
        for thread in threads:
            thread.start()
        wait_until(lambda: begun and queued() == 2, "two wait for their turn")
        assert len(begun) == 1
    for thread in threads:
        thread.join(DEADLINE_S)
    assert len(errors) == 3


def test_a_limit_for_listings_in_the_variable_is_no_rate(atoll, bucket, monkeypatch):
    for value, code in (("100", 0), ("1kB", 2)):
        monkeypatch.setenv("ATOLL_LIMIT", value)
        assert atoll("put", "-", f"{bucket}/a", stdin=b"x").code == code
