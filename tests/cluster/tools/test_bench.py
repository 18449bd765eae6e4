"""Goal: `atoll bench` counts correctly, spreads its load over all peers, verifies bytes, survives failing peers and deletes
what it stored."""

import asyncio
import json
import os
import socket
import sqlite3
import threading
import time
from array import array
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.client.trust import trust
from peer.gateway.s3.auth.signature import authenticate
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, fake_cluster
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import examples
from tests.support.s3.calls import call_of
from tools.cli.root import run as atoll
from tools.lab.bench import beside
from tools.lab.bench.blocking import run_on_threads
from tools.lab.bench.bodies import STAMP, Bodies
from tools.lab.bench.figures import FIGURES, judge
from tools.lab.bench.floor import Floor, bare_server, group_commit, http_server, segment_append
from tools.lab.bench.load import Load
from tools.lab.bench.report import Report, number
from tools.lab.bench.run import Access, Options, _clean_up, _disk_notes, run
from tools.lab.bench.sources import (
    MORE,
    Delete,
    Get,
    Head,
    Heads,
    List,
    Put,
    S3Folders,
    S3Heads,
    S3List,
    S3Parts,
    S3Range,
    Source,
)
from tools.lab.bench.stats import Result, Round, percentile, summarise
from tools.lab.bench.target import BenchError, Target, _pid, cpu_of_pid, find_target, reads_of_pid
from tools.lab.bench.wire import Connection, Endpoint, ask
from tools.lab.bench.workloads import BY_NAME, COMPARED, Plan, Runner, forget_files

QUICK = Plan(clients=4, rounds=2, seconds=0.1, warm_up_s=0.02, deadline_s=10.0, keys=25, verify=True)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(3) as fake:
        yield fake


@pytest.fixture(autouse=True)
def no_collection_before_each_round(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the heap of a worker of pytest, it takes longer than the round."""
    monkeypatch.setattr("gc.collect", lambda *_: 0)


def limited(source: Get | List, requests: int) -> Get | List:
    """Make an endless source end after so many requests."""
    endless, left = source.next, iter(range(requests, 0, -1))
    source.next = lambda endpoint: endless(endpoint) if next(left, 0) else None
    return source


def heads(bucket: str = "bench") -> Heads:
    return Heads(bucket, ACCESS_KEY, SECRET_KEY)


def target(cluster: FakeCluster, bucket: str = "bench") -> Target:
    return asyncio.run(find_target(cluster.urls[:1], ACCESS_KEY, SECRET_KEY, bucket, pinned=False))


# --- numbers


def test_the_percentile_of_no_values_is_none_and_of_one_value_is_that_value() -> None:
    """Goal: the percentile of no values is None, and that of one value is this value."""
    assert percentile([], 0.5) is None
    assert percentile([7.0], 0.99) == 7.0


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=60), st.floats(0.01, 1.0))
@settings(max_examples=examples(60), deadline=None)
def test_a_percentile_is_the_smallest_value_that_covers_its_share_of_the_values(
    values: list[float], part: float
) -> None:
    """Goal: a percentile is the smallest value that is not exceeded by at least that part of all values."""
    found = percentile(values, part)
    assert found in values
    assert sum(value <= found for value in values) >= part * len(values) - 1e-6
    smaller = [value for value in values if value < found]
    assert len(smaller) < part * len(values) + 1e-6


def test_a_summary_takes_medians_of_rates_over_rounds_and_sums_errors() -> None:
    """Goal: the rates are medians over rounds, errors are summed, and rounds without a CPU time do not count for operations
    per CPU-second."""
    rounds = [
        Round(array("d", [0.001] * ops), ops * 4096, 0, 1.0, cpu, 0.1)
        for ops, cpu in ((10, 0.5), (20, None), (90, 1.0))
    ]
    rounds[1].errors["status 503"] = 3
    result = summarise("put-4k", 32, 4096, rounds)
    assert (result.ops, result.ops_s, result.p50_ms) == (120, 20.0, 1.0)
    assert result.ops_per_cpu_s == 55.0  # the median of 20 and 90
    assert result.mb_s == pytest.approx(0.08192) and result.spread == 4.0
    assert result.errors == {"status 503": 3}


def test_percentiles_are_none_without_a_successful_operation() -> None:
    """Goal: without a successful operation, percentiles are None and not 0."""
    result = summarise("get-4k", 1, 4096, [Round(elapsed_s=1.0)])
    assert (result.p50_ms, result.ops_per_cpu_s, result.ops_s) == (None, None, 0.0)


def test_a_rate_must_reach_its_bound_and_a_latency_must_not_exceed_it() -> None:
    """Goal: a rate has to reach its bound, and a time must not exceed it. Without a bound the figure is "reported", without
    a measurement it is "missing"."""
    rate = next(figure for figure in FIGURES if figure.label == "put 4 KiB")
    assert [judge(rate, value) for value in (2600, 1700, 1699, None)] == ["aim", "enough", "below", "missing"]
    delay = next(figure for figure in FIGURES if figure.unit == "ms")
    assert [judge(delay, value) for value in (1.4, 2.5, 2.6)] == ["aim", "enough", "below"]
    cold = next(figure for figure in FIGURES if figure.at_least is None)
    assert judge(cold, 5) == "reported"
    assert [number(value) for value in (None, 12345.6, 123.4, 12.34, 1.234)] == [
        "-",
        "12,346",
        "123",
        "12.3",
        "1.23",
    ]


def test_a_figure_is_also_reported_as_a_share_of_its_bare_measurement() -> None:
    """Goal: a figure is also given as a part of the bare measurement that belongs to it."""
    result = Result("put-4k", 32, 4096, 5, 9, 3000.0, 12.0, 0.0, 5.0, 50.0, 2000.0, 6.0, 0.0, 0.1, 0.2, {})
    report = Report({}, {}, [result], [Floor("bare aiohttp, put 4 KiB", "ops", 9000.0, 8000.0)], figures=True)
    figure = report.document()["figures"][0]
    assert (figure["measured"], figure["verdict"], figure["of_floor"]) == (2000.0, "enough", 0.25)


# --- bodies


@given(st.integers(0, 300_000), st.sampled_from([1 << 20, 64 << 10, 4 << 10]))
@settings(max_examples=examples(25), deadline=None)
def test_a_generated_body_is_verifiable_and_has_no_two_equal_chunks(size: int, chunk_bytes: int) -> None:
    """Goal: a generated body has the wanted size, no two equal chunks, and is recognised by its name. One wrong byte is
    noticed."""
    bodies = Bodies("seed", chunk_bytes)
    body = b"".join(bodies.parts("name", size))
    assert len(body) == size and bodies.matches("name", size, body)
    chunks = [body[i : i + chunk_bytes] for i in range(0, size, chunk_bytes)]
    assert len(set(chunks)) == len(chunks)
    if size > STAMP:
        assert not bodies.matches("other", size, body)
        wrong = bytearray(body)
        wrong[size // 2] ^= 1
        assert not bodies.matches("name", size, bytes(wrong))
    if size <= bodies.piece:
        assert bodies.small("name", size) == body
    if size:
        start, end = size // 3, size - size // 4
        assert bodies.span("name", start, end - start) == body[start:end]


# --- the wire


class Answers(asyncio.Transport):
    """A transport that sends nothing. Tests feed answers to the connection themselves."""

    def __init__(self) -> None:
        super().__init__()
        self.written: list[bytes] = []
        self.aborted = False

    def write(self, data: object) -> None:
        self.written.append(bytes(data))  # type: ignore[call-overload]

    def abort(self) -> None:
        self.aborted = True


def exchange(
    answer: bytes, cuts: list[int], **options: bool
) -> tuple[list[tuple[int, int, bytes]], list[str]]:
    """Feed `answer` to a connection in pieces. Return the answers that it reported, and the reasons for which it was
    lost."""
    told: list[tuple[int, int, bytes]] = []
    lost: list[str] = []
    connection = Connection(lambda *heard: told.append(heard), lost.append)
    connection.connection_made(Answers())
    connection.request([b"GET / HTTP/1.1\r\n\r\n"], **options)
    places = [0, *sorted(cut % (len(answer) + 1) for cut in cuts), len(answer)]
    for start, end in pairwise(places):
        if start < end:
            connection.data_received(answer[start:end])
    return told, lost


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5;x=y\r\nhello\r\n6\r\n world\r\n0\r\n\r\n"


@given(st.lists(st.integers(0, 500), max_size=6))
@settings(max_examples=examples(50), deadline=None)
def test_an_answer_is_parsed_alike_however_it_is_split(cuts: list[int]) -> None:
    """Goal: status, length and body of an answer do not depend on how it is cut into pieces."""
    plain = b"HTTP/1.1 200 OK\r\ncontent-LENGTH: 11\r\nETag: x\r\n\r\nhello world"
    assert exchange(plain, cuts, keep=True) == ([(200, 11, b"hello world")], [])
    assert exchange(plain, cuts) == ([(200, 11, b"")], [])
    assert exchange(CHUNKED, cuts, keep=True) == ([(200, 11, b"hello world")], [])
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 4096\r\n\r\n"
    assert exchange(head, cuts, head_only=True) == ([(200, 4096, b"")], [])
    assert exchange(b"HTTP/1.1 204 No Content\r\nX: y\r\n\r\n", cuts) == ([(204, 0, b"")], [])


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (b"SSH-2.0-OpenSSH\r\n\r\n", "not HTTP"),
        (b"HTTP/1.1 200 OK\r\n\r\nwhat", "without a length"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabc", "more bytes"),
        (b"x" * 70_000, "endless"),
        (CHUNKED.replace(b"5;", b"zz;"), "malformed"),
    ],
)
def test_a_malformed_answer_ends_the_connection_with_a_reason(answer: bytes, words: str) -> None:
    """Goal: a malformed answer ends the connection with a reason, and is not counted as an answer."""
    told, lost = exchange(answer, [])
    assert told == [] and len(lost) == 1 and words in lost[0]


@pytest.mark.parametrize("url", ["https://127.0.0.1:1", "127.0.0.1:7401", "http://host:1/path"])
def test_an_unusable_endpoint_address_is_refused(url: str) -> None:
    """Goal: an unusable address is refused, and the message shows a right one."""
    with pytest.raises(ValueError, match="not an API address"):
        Endpoint.of(url)
    assert Endpoint.of("http://[::1]:7401").header == "[::1]:7401"
    tls = trust()
    assert Endpoint.of("https://h", tls) == Endpoint("h", 443) and Endpoint.of("https://h", tls).tls is tls
    with pytest.raises(ValueError, match="https://host:port"):
        Endpoint.of("http://h:1", tls)


# --- load


def test_puts_gets_heads_and_deletes_succeed_and_are_counted(cluster: FakeCluster) -> None:
    """Goal: puts, gets, heads and deletes succeed and are counted with their bytes. The puts reach all peers."""
    aim, bodies = target(cluster), Bodies("seed", 64 << 10)
    names = [f"k/{i}" for i in range(30)]

    async def story() -> list[Round]:
        await aim.make_bucket()
        spread = aim.spread(3)
        shared = iter(names)
        puts = await Load(10).run([Put(aim.heads, bodies, shared, 5000) for _ in range(3)], spread, None)
        gets = await Load(10).run(
            [Get(aim.heads, bodies, names, 5000, verify=True) for _ in range(3)], spread, 0.1
        )
        asked = await Load(10).run([Head(aim.heads, bodies, names, 5000) for _ in range(3)], spread, 0.05)
        keys = iter(names)
        gone = await Load(10).run([Delete(aim.heads, keys) for _ in range(3)], spread, None)
        return [puts, gets, asked, gone]

    puts, gets, asked, gone = asyncio.run(story())
    assert puts.ops == 30 and puts.moved_bytes == 150_000 and not puts.errors
    assert gets.ops > 0 and gets.moved_bytes == gets.ops * 5000 and not gets.errors
    assert asked.ops > 0 and asked.moved_bytes == 0 and not asked.errors
    assert gone.ops == gone.units == 30 and cluster.buckets["bench"] == {}
    for peer in cluster.peers:
        assert any(method == "PUT" and "/objects/k/" in path for method, path in peer.seen)


def test_requests_to_the_s3_port_are_signed() -> None:
    """Goal: requests to the S3 port have a valid signature and the right Content-Length."""
    end = Endpoint("127.0.0.1", 7400)
    for method, length in (("GET", None), ("PUT", 4096)):
        sent = S3Heads("bench", ACCESS_KEY, SECRET_KEY).of_object(method, "k/1", end, length).decode()
        line, *headers = sent.removesuffix("\r\n\r\n").split("\r\n")
        assert line == f"{method} /bench/k/1 HTTP/1.1"
        call = call_of(method, "/bench/k/1", [tuple(header.split(": ", 1)) for header in headers])
        signed = authenticate(call, {ACCESS_KEY: SECRET_KEY}.get, time.time())
        assert signed.access_key == ACCESS_KEY
        assert call.request.content_length == length


def test_an_s3_listing_is_signed_and_follows_continuation_tokens() -> None:
    """Goal: a listing over S3 is signed, follows the continuation tokens, and begins again after the last page."""
    end, source = Endpoint("127.0.0.1", 7400), S3List(S3Heads("bench", ACCESS_KEY, SECRET_KEY), "a/", 2)
    pages = [
        b"<r><Key>a</Key><NextContinuationToken>x+/=</NextContinuationToken><Key>b</Key></r>",
        b"<Key>c</Key>",
    ]
    asked = []
    for page in [*pages, pages[0]]:
        parts = source.next(end)
        assert parts is not None
        line, *headers = bytes(parts[0]).decode().removesuffix("\r\n\r\n").split("\r\n")
        asked.append(line.split()[1])
        call = call_of("GET", asked[-1], [tuple(header.split(": ", 1)) for header in headers])
        assert authenticate(call, {ACCESS_KEY: SECRET_KEY}.get, time.time()).access_key == ACCESS_KEY
        assert source.judge(200, len(page), page) == ""
    first = "/bench?list-type=2&max-keys=2&prefix=a%2F"
    assert asked == [first, first.replace("?", "?continuation-token=x%2B%2F%3D&"), first]
    assert source.judge(200, 0, b"<r/>") == "no keys" and source.judge(503, 0, b"") == "status 503"


def test_verify_checks_the_order_and_number_of_keys_in_an_s3_listing() -> None:
    """Goal: with --verify, the keys of a listing over S3 must ascend, also between pages, and be as many as were stored.
    A wrong listing does not affect the next one."""
    runner = Runner(AsyncMock(), Bodies("seed"), Plan(keys=3, verify=True), lambda _: None)
    source = runner._source(BY_NAME["s3-list"], S3Heads("bench", ACCESS_KEY, SECRET_KEY), 0, 1)
    first = b"<Key>a</Key><Key>b</Key><NextContinuationToken>x</NextContinuationToken>"
    for last, wrong in (
        (b"<Key>b</Key>", "keys out of order"),
        (b"<Key>c</Key><Key>d</Key>", "wrong number of keys"),
        (b"<Key>c</Key>", ""),
    ):
        assert [source.judge(200, len(page), page) for page in (first, last)] == ["", wrong]


def test_a_folder_must_have_exactly_its_entries_and_its_pages_are_one_operation() -> None:
    """Goal: a listing that comes in pages counts once, with all its cost, and a missing entry is an error."""
    first = b"<Prefix>a/</Prefix><CommonPrefixes><Prefix>a/b/</Prefix><NextContinuationToken>x</NextContinuationToken>"
    signer, end = S3Heads("bench", ACCESS_KEY, SECRET_KEY), Endpoint("127.0.0.1", 1)
    source = S3Folders(signer, {"a/": ["a/b/", "a/c"]})
    for page, wrong in ((first, MORE), (b"", "wrong entries"), (first, MORE), (b"<Key>a/c</Key>", "")):
        assert source.next(end) and source.judge(200, len(page), page) == wrong

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            for page in (first, b"<Key>a/c</Key>"):
                assert (b"continuation-token=x&" in await reader.readuntil(b"\r\n\r\n")) == (page != first)
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(page), page))

    async def story() -> Round:
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            return await Load(30).run([source], [[Endpoint(*server.sockets[0].getsockname())]], 0.0)

    one = asyncio.run(story())
    assert (one.ops, one.errors) == (1, {})


def test_a_range_with_another_status_length_or_bytes_is_an_error() -> None:
    bodies = Bodies("seed")
    source = S3Range(S3Heads("bench", ACCESS_KEY, SECRET_KEY), bodies, "a", 100, 100, verify=True)
    assert source.next(Endpoint("127.0.0.1", 1))
    answers = ((206, bodies.small("a", 100)), (200, bytes(100)), (206, bytes(99)), (206, bytes(100)))
    judged = [source.judge(status, len(body), body) for status, body in answers]
    assert judged == ["", "status 200", "wrong length", "wrong bytes"]


def test_folders_ranges_parts_and_deletions_run_on_a_real_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: each of these workloads succeeds and has a CPU time, and a range counts at least its own bytes as read,
    although the cache is warm."""
    for name, value in (("FOLDERS", 4), ("BATCH", 5), ("LARGE", 2 << 20)):
        monkeypatch.setattr(f"tools.lab.bench.workloads.{name}", value)
    monkeypatch.setitem(BY_NAME, "s3-put-parts", replace(BY_NAME["s3-put-parts"], size=20 << 20))
    names = [name for name, one in BY_NAME.items() if one.s3 and one.clients == 1]
    with ClusterWorld(tmp_path, 1, replicas=1) as world:
        access = Access([world.api_url()], *world.credentials)
        plan = replace(QUICK, rounds=1, seconds=0.02, deadline_s=60)
        report = asyncio.run(run(Options(names, plan, tmp_path), access, lambda _: None))
        assert world.json_of("/v1/buckets")["buckets"] == []
    results = {one["name"]: one for one in report.document()["workloads"]}
    assert len(results) == 9 and not report.notes
    assert all(one["ops"] and one["cpu_ms"] and not one["errors"] for one in results.values())
    assert results["s3-range-128k"]["read_bytes"] >= 128 << 10


def test_ratios_are_computed_within_each_turn() -> None:
    """Goal: ratios are computed within each turn, so a turn in which the machine was slow does not change them. A turn with
    errors raises BenchError."""
    turns = [(100.0, 80.0, 400.0), (10.0, 8.0, 40.0), (90.0, 72.0, 360.0)]
    found = beside.summarise(BY_NAME["head"], turns)
    assert (found.api, found.s3, found.bare, found.unit) == (90.0, 72.0, 360.0, "ops")
    assert (found.s3_of_api, found.api_of_bare, found.s3_of_bare) == (0.8, 0.25, 0.2)
    assert beside.work_of(BY_NAME["list"], Round(array("d", [0.1]), units=1000, cpu_s=0.5)) == 2000
    with pytest.raises(BenchError, match="status 503"):
        beside.work_of(
            BY_NAME["head"], Round(array("d", [0.1]), cpu_s=0.5, errors=Counter({"status 503": 1}))
        )


def test_the_bare_server_answers_every_small_operation_that_is_compared() -> None:
    """Goal: the bare server answers every small operation that `--beside` compares, even in a round that is over
    before its clients have connected."""

    async def story() -> list[float]:
        async with bare_server() as bare:
            runner = Runner(bare, Bodies("floor"), Plan(clients=2, seconds=1e-6, keys=10), lambda _: None)
            small = [BY_NAME[name] for name in COMPARED if not name.endswith("64m")]
            return [beside.work_of(one, await runner.turn(one)) for one in small]

    assert all(work > 0 for work in asyncio.run(story()))


def test_bare_server_is_not_verified(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: `--beside --verify` verifies the cluster, but not the bare server, which stores nothing."""
    aim = target(cluster)
    verified: dict[str, bool] = {}

    async def turn(runner: Runner, workload: object) -> Round:
        verified["cluster" if runner.target is aim else "bare"] = runner.plan.verify
        return Round(array("d", [0.1]), cpu_s=0.5)

    monkeypatch.setattr(Runner, "turn", turn)
    asyncio.run(beside.measure(["get-4k"], aim, "bucket", QUICK, lambda _: None))
    assert verified == {"cluster": True, "bare": False}


def test_single_client_visits_every_peer(cluster: FakeCluster) -> None:
    """Goal: a single client sends its requests to all peers in turn."""
    aim, bodies = target(cluster), Bodies("seed")

    async def story() -> Round:
        await aim.make_bucket()
        return await Load(10).run(
            [Put(aim.heads, bodies, (str(i) for i in range(9)), 10)], aim.spread(1), None
        )

    assert asyncio.run(story()).ops == 9
    counts = [sum("/objects/" in path for _, path in peer.seen) for peer in cluster.peers]
    assert counts == [3, 3, 3]


def test_wrong_bytes_and_refusals_are_errors(cluster: FakeCluster) -> None:
    """Goal: wrong bytes, a 503 and a lost connection are counted as errors of their kind, and not as successes."""
    aim, bodies = target(cluster), Bodies("seed")
    cluster.peers[0].plan("flip", "503", "drop")

    async def story() -> Round:
        await aim.make_bucket()  # this request uses up the faults planned above
        await Load(10).run([Put(aim.heads, bodies, iter(["x"]), 100)], [[aim.under_load[1]]], None)
        cluster.peers[0].plan("flip", "503", "drop")
        source = Get(aim.heads, bodies, ["x"], 100, verify=True)
        return await Load(10).run([limited(source, 10)], [[aim.under_load[0]]], None)

    cluster.peers[0].faults.clear()
    one = asyncio.run(story())
    assert one.errors["wrong bytes"] == 1 and one.errors["status 503"] == 1
    assert sum(count for what, count in one.errors.items() if what.startswith("connection")) == 1
    assert one.ops > 0


def test_a_listing_is_read_to_its_last_page_and_a_wrong_key_count_is_an_error(cluster: FakeCluster) -> None:
    """Goal: a listing is followed to its last page, and a wrong number of keys is an error."""
    aim, bodies = target(cluster), Bodies("seed")
    names = [f"list/{i:03d}" for i in range(25)]

    async def story(total: int, verify: bool) -> Round:
        await aim.make_bucket()
        shared = iter(names)
        await Load(10).run([Put(aim.heads, bodies, shared, 1)], aim.spread(1), None)
        source = List(aim.heads, "list/", 10, total, verify=verify)
        return await Load(10).run([limited(source, 6)], aim.spread(1), None)

    for verify in (False, True):
        right = asyncio.run(story(25, verify))
        assert not right.errors and (right.ops, right.units) == (6, 50)
    assert asyncio.run(story(26, False)).errors["wrong number of keys"] > 0


@pytest.mark.alone
def test_a_request_to_a_silent_peer_ends_at_its_deadline() -> None:
    """Goal: a request to a peer that never answers ends at its deadline, and the run goes on."""
    with silent_server() as port:
        end = Endpoint("127.0.0.1", port)
        source = Get(heads(), Bodies("seed"), ["x"], 10, verify=False)
        one = asyncio.run(Load(0.2).run([source], [[end]], 0.1))
        assert one.errors["connection: deadline"] == 1 and one.ops == 0
        with pytest.raises(OSError):
            asyncio.run(ask(end, [b"GET / HTTP/1.1\r\n\r\n"], 0.1))


def test_refused_connections_are_counted_as_errors() -> None:
    """Goal: refused connections are counted as errors, and the round ends."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        end = Endpoint("127.0.0.1", unused.getsockname()[1])
        source = Get(heads(), Bodies("seed"), ["x"], 10, verify=False)
        one = asyncio.run(Load(1).run([source], [[end]], 0.3))
    assert one.ops == 0 and sum(one.errors.values()) >= 1


def test_a_round_without_a_time_limit_ends_although_its_peers_are_down_or_silent() -> None:
    """Goal: a round without a time limit ends although one peer stays down and the other one silent."""
    with socket.socket() as unused, silent_server() as silent:
        unused.bind(("127.0.0.1", 0))
        spread = [[Endpoint("127.0.0.1", port)] for port in (unused.getsockname()[1], silent)]
        sources = [Put(heads(), Bodies("seed"), map(str, range(1000)), 10) for _ in spread]
        one = asyncio.run(asyncio.wait_for(Load(0.1).run(sources, spread, None), 20))
    assert one.ops == 0 and {what.partition(":")[0] for what in one.errors} == {"connect", "connection"}


def test_large_bodies_are_stored_and_read_back_and_wrong_bytes_are_errors(cluster: FakeCluster) -> None:
    """Goal: large bodies are stored and read back whole, and wrong or missing bytes are counted as errors."""
    aim, bodies, size = target(cluster), Bodies("seed", 64 << 10), (1 << 20) + 777
    asyncio.run(aim.make_bucket())

    def run_each(each: int, *sources: Source) -> Round:
        return asyncio.run(run_on_threads(sources, aim.spread(len(sources)), each, 10))

    def get(*names: str, verify: bool = True) -> Get:
        return Get(aim.heads, bodies, names, size, verify=verify)

    puts = run_each(5, *(Put(aim.heads, bodies, [name], size) for name in "ab"))
    assert puts.ops == 2 and puts.moved_bytes == 2 * size and not puts.errors
    assert bodies.matches("a", size, cluster.buckets["bench"]["a"].data)
    gets = run_each(2, get("a", "b", verify=False), get("b", "missing"))
    assert gets.ops == 3 and gets.errors == {"status 404": 1}
    cluster.peers[0].plan("flip", "cut-body")
    bad = run_each(2, get("a"))
    assert bad.errors["wrong bytes"] == 1 and sum(bad.errors.values()) == 2
    cluster.peers[0].plan("cut-body")
    cut = run_each(2, get("a", verify=False))
    assert (cut.ops, cut.errors.total()) == (1, 1)


def test_a_multipart_upload_begins_anew_after_a_request_without_an_answer() -> None:
    source = S3Parts(S3Heads("bench", ACCESS_KEY, SECRET_KEY), Bodies("seed", 100), iter("ab"), 200, 2)

    def asked() -> str:
        return bytes((source.next(Endpoint("127.0.0.1", 1)) or [b""])[0]).split()[1].decode()

    assert asked() == "/bench/a?uploads=" and source.judge(200, 0, b"<UploadId>u<") == MORE
    assert [asked(), asked()] == ["/bench/a?partNumber=1&uploadId=u", "/bench/b?uploads="]


@contextmanager
def silent_server() -> Iterator[int]:
    """Accept connections and never answer."""
    server = socket.create_server(("127.0.0.1", 0))
    held: list[socket.socket] = []

    def accept() -> None:
        while True:
            try:
                held.append(server.accept()[0])
            except OSError:
                return

    thread = threading.Thread(target=accept, daemon=True)
    thread.start()
    try:
        yield server.getsockname()[1]
    finally:
        server.shutdown(socket.SHUT_RDWR)
        server.close()
        thread.join(10)
        for one in held:
            one.close()


# --- a whole run


def test_a_run_of_small_workloads_succeeds_and_deletes_its_bucket_and_files(
    cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: seven workloads with small bodies succeed in one run, and the run deletes its bucket and files."""
    names = ["put-4k", "get-4k", "head", "put-above", "get-128k", "list", "put-one"]
    said: list[str] = []
    access = Access(cluster.urls, ACCESS_KEY, SECRET_KEY)
    report = asyncio.run(run(Options(names, QUICK, tmp_path), access, said.append))
    assert [result.name for result in report.results] == names
    assert all(result.ops > 0 and not result.errors for result in report.results)
    assert cluster.buckets == {} and list(tmp_path.iterdir()) == []
    assert report.cluster["peers"] == ["peer-1", "peer-2", "peer-3"]
    listing = report.results[names.index("list")]
    assert listing.units_s is not None and listing.units_s > 0
    assert any("deleting the bucket" in words for words in said)


def test_large_workloads_succeed_and_a_note_replaces_an_unmeasurable_cold_read(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the workloads with large bodies succeed. If the cache cannot be emptied, a note replaces the cold figure."""
    small = {name: BY_NAME[name] for name in ("put-64m", "get-64m", "get-64m-cold")}
    for name, workload in small.items():
        monkeypatch.setitem(BY_NAME, name, type(workload)(name, workload.kind, (1 << 20) + 1, 2))
    monkeypatch.setattr("tools.lab.bench.workloads.MAX_PREPARED", 4 << 20)
    monkeypatch.setattr("tools.lab.bench.workloads._open_files", lambda pid: [])
    access = Access(cluster.urls, ACCESS_KEY, SECRET_KEY)
    report = asyncio.run(run(Options(list(small), QUICK, tmp_path), access, lambda words: None))
    assert [result.name for result in report.results] == ["put-64m", "get-64m"]
    assert all(result.mb_s and not result.errors for result in report.results)
    assert "their cache stays warm" in report.notes[-1]
    assert cluster.buckets == {}


def test_interrupted_run_cleans_up(cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: an interrupted run deletes its bucket."""

    async def story() -> None:
        plan = Plan(clients=2, rounds=1000, seconds=0.1, warm_up_s=0.0)
        access = Access(cluster.urls, ACCESS_KEY, SECRET_KEY)
        work = asyncio.create_task(run(Options(["put-4k"], plan, tmp_path), access, lambda words: None))
        async with asyncio.timeout(30):
            while not any(cluster.buckets.values()):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            work.cancel()
            with pytest.raises(asyncio.CancelledError):
                await work

    asyncio.run(story())
    assert cluster.buckets == {}


@pytest.mark.parametrize(
    ("error", "why"),
    [(asyncio.CancelledError(), "interrupted"), (TimeoutError(), "timed out"), (BenchError("full"), "full")],
)
def test_a_failed_deletion_of_the_bucket_is_reported_with_its_reason(error: BaseException, why: str) -> None:
    """Goal: if the bucket is not deleted, the message gives the reason."""
    said: list[str] = []
    with suppress(asyncio.CancelledError):
        asyncio.run(
            _clean_up(AsyncMock(heads=heads(), remove_bucket=AsyncMock(side_effect=error)), said.append)
        )
    assert f"was not deleted ({why})" in said[-1]


def test_a_run_with_wrong_credentials_or_no_reachable_peer_fails_with_a_message(
    cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: a run that cannot begin says that no peer answers, and why."""
    options = Options(["put-4k"], QUICK, tmp_path)
    with pytest.raises(BenchError, match=r"no peer answers.*status 401"):
        asyncio.run(run(options, Access(cluster.urls, "who", "knows"), lambda words: None))
    with pytest.raises(BenchError, match="no peer answers"):
        asyncio.run(run(options, Access(["http://127.0.0.1:1"], ACCESS_KEY, SECRET_KEY), lambda words: None))


def test_name_and_jsonl_output_print_a_line_for_each_comparison(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: with `--beside`, `-o name` and `-o jsonl` print a line for each comparison."""
    report = Report({}, {}, beside=[beside.summarise(BY_NAME["head"], [(100.0, 80.0, 400.0)])])
    monkeypatch.setattr("tools.lab.bench.run.run", AsyncMock(return_value=report))
    command = ["bench", "--beside", "--start", "1", "-o"]
    assert atoll([*command, "name"]) == 0 and capsys.readouterr().out == "head\n"
    assert atoll([*command, "jsonl"]) == 0 and json.loads(capsys.readouterr().out)["s3_of_api"] == 0.8


def test_command_prints_json(
    cluster: FakeCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `-o json` prints one document, and `--endpoint` sends the load to one peer only. Exit codes tell wrong usage
    from a cluster that does not answer."""
    keys = tmp_path / "root.json"
    keys.write_text(json.dumps({"access_key": ACCESS_KEY, "secret_key": SECRET_KEY}))
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path))
    options = ["--rounds", "1", "--seconds", "0.1", "--warm-up", "0", "--clients", "2", "-o", "json"]
    where = ["--endpoint", cluster.urls[1], "--credentials-file", str(keys)]
    assert atoll(["bench", "put-4k", *options, *where]) == 0
    document = json.loads(capsys.readouterr().out)
    assert document["workloads"][0]["name"] == "put-4k" and document["workloads"][0]["ops"] > 0
    assert not any(
        "/objects/put" in path for peer in (cluster.peers[0], cluster.peers[2]) for _, path in peer.seen
    )
    assert atoll(["bench", "put-5k", *where]) == 2
    for peer in cluster.peers:
        peer.kill()
    assert atoll(["bench", "put-4k", *where]) == 5


# --- the machine


def test_the_disk_floor_measures_commits_and_appends_and_leaves_no_file(tmp_path: Path) -> None:
    """Goal: commits and appends are measured, and no file remains."""
    for floor in (group_commit(tmp_path, 0.05), segment_append(tmp_path, 0.05)):
        assert floor.per_s > 0 and floor.per_cpu_s > 0
    assert list(tmp_path.iterdir()) == []


def test_a_sqlite_error_while_measuring_the_floor_becomes_a_bench_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an error of SQLite, as on a full disk, becomes a message of the bench, and nothing is left behind."""
    full = sqlite3.OperationalError("database or disk is full")
    monkeypatch.setattr("tools.lab.bench.floor.group_commit", Mock(side_effect=full))
    with pytest.raises(BenchError, match=r"cannot measure the floor in .*disk is full"):
        asyncio.run(run(Options([], QUICK, tmp_path, floor=True), None, lambda _: None))
    assert not list(tmp_path.iterdir())


def test_a_tmpfs_is_noticed_behind_a_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the warning about a tmpfs depends on where the directory is, however its path is written."""
    memory, disk = tmp_path.resolve() / "memory", tmp_path.resolve() / "disk"
    memory.mkdir()
    disk.mkdir()
    (disk / "link").symlink_to(memory)
    monkeypatch.setattr(Path, "read_text", lambda _: f"/dev/vda / ext4 rw 0 0\ntmpfs {memory} tmpfs rw 0 0\n")
    paths = (memory, disk / "link", disk / ".." / "memory", disk, memory / ".." / "disk")
    assert [bool(_disk_notes(path)) for path in paths] == [True, True, True, False, False]


def test_the_http_floor_measures_puts_and_gets_of_a_bare_server() -> None:
    """Goal: the bare HTTP server is measured with the bench's own clients."""
    floors = asyncio.run(http_server(4, 0.1, 10))
    assert [floor.name for floor in floors] == ["bare aiohttp, put 4 KiB", "bare aiohttp, get 4 KiB"]
    assert all(floor.per_cpu_s > 0 for floor in floors)


def test_cpu_time_is_read_for_a_running_process_and_none_for_a_missing_one() -> None:
    """Goal: the CPU time of a process is read from the kernel. It is None for a process that does not exist."""
    used = cpu_of_pid(os.getpid())
    assert used is not None and used > 0
    assert cpu_of_pid(1 << 22) is None


def test_reads_are_counted_also_from_the_cache_and_only_of_the_peer_itself(tmp_path: Path) -> None:
    """Goal: bytes from the page cache count as read. The pid of a peer in a container is not taken for one here."""
    (tmp_path / "file").write_bytes(bytes(1 << 20))
    before, _, after = reads_of_pid(os.getpid()), (tmp_path / "file").read_bytes(), reads_of_pid(os.getpid())
    assert before and after and after[0] - before[0] >= 1 << 20
    assert reads_of_pid(1 << 22) is None
    here = Endpoint("127.0.0.1", 1)
    for more_s, pid in ((0, os.getpid()), (100, None)):
        assert _pid({"process": {"pid": os.getpid(), "cpu_s": time.process_time() + more_s}}, here) == pid


def test_dropping_the_page_cache_finds_open_segments_and_fails_without_any(tmp_path: Path) -> None:
    """Goal: the open segments of a process can be dropped from the page cache. Without any, BenchError is raised."""
    path = tmp_path / "segments" / "1"
    path.parent.mkdir()
    path.write_bytes(b"x" * 8192)
    with path.open("rb"):
        assert forget_files([os.getpid()]) >= 1
    with pytest.raises(BenchError):
        forget_files([None])


def test_a_deadline_below_a_second_also_ends_requests_with_large_bodies() -> None:
    """Goal: a deadline of a fraction of a second also bounds requests with large bodies."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = Endpoint("127.0.0.1", silent.getsockname()[1])
        source = Get(heads(), Bodies("seed"), ["x"], 1, verify=False)
        assert asyncio.run(run_on_threads([source], [[endpoint]], 1, 0.2)).errors == {
            "connection: deadline": 1
        }


def test_the_s3_port_is_found_for_an_endpoint_under_another_name(cluster: FakeCluster) -> None:
    """Goal: with --endpoint, S3 workloads go to that peer's S3 port, even if the peer advertises another host name."""
    url = cluster.urls[1].replace("127.0.0.1", "localhost")
    aim = asyncio.run(find_target([url], ACCESS_KEY, SECRET_KEY, "bench", pinned=True))
    assert aim.under_load == [Endpoint.of(url)]
    assert aim.s3.under_load == [Endpoint("127.0.0.1", cluster.peers[1].port - 1)]


@pytest.mark.parametrize(
    ("status", "length"), [("2x0", "0"), ("200", "many"), ("200", "-1"), ("200", "9" * 5000)], ids=range(4)
)
def test_a_malformed_status_or_length_is_an_error_of_the_connection(status: str, length: str) -> None:
    """Goal: a malformed head is a broken connection, which a load counts as one error."""
    head = f"HTTP/1.1 {status} OK\r\nContent-Length: {length}\r\n\r\n".encode()
    answered, lost = Mock(), Mock()
    connection = Connection(answered, lost)
    connection.request([b""])
    connection.data_received(head)
    assert lost.call_count == 1 and not answered.called
