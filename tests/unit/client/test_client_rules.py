"""Goal: the client's decisions are right, tested without a network: which peer to ask, when to repeat, and what an answer
means."""

import asyncio
import errno
import inspect
import io
import json
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from random import Random
from typing import get_type_hints
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.base.etag import etag_of
from atoll.client import AsyncClient, Client, KeyInfo
from atoll.client.content.bodies import KEPT_BYTES, AsyncSource, source_of
from atoll.client.methods import objects
from atoll.client.model import ClusterInfo, NodeInfo, ObjectInfo, Page, Prefix, name_of
from atoll.client.profile import load_profile, load_profiles
from atoll.client.protocol.attempts import PATIENCE_S, AttemptError, Attempts, Fate
from atoll.client.protocol.core import Core
from atoll.client.protocol.peers import PeerBook, normal_url
from atoll.client.protocol.wire import (
    STREAM_SILENCE_S,
    Repeat,
    Request,
    error_of,
    quote_key,
    range_header,
    retry_after_s,
    tags_header,
)
from atoll.client.transfers.aio_download import AsyncMetered
from atoll.client.transfers.transfer import Incoming
from atoll.errors import (
    AtollError,
    Conflict,
    Corrupt,
    Denied,
    Full,
    Invalid,
    NotFound,
    Unavailable,
    UnknownArgument,
    UnknownOutcome,
)
from tests.support.client.tools import Clock
from tests.support.effort import examples

URLS = [f"http://h{i}:7401" for i in range(3)]


def node(url: str, state: str = "alive") -> NodeInfo:
    return NodeInfo.from_json({"id": "1", "name": "n", "state": state, "api_url": url})


def attempts_at(
    clock: Clock, repeat: Repeat, urls: list[str] = URLS, patience_s: float = 20.0
) -> tuple[PeerBook, Attempts]:
    book = PeerBook(urls, pinned=False, clock=clock, rng=Random(1))
    request = Request("PUT", "/x", "put b/x", repeat)
    return book, Attempts(book, request, clock=clock, rng=Random(2), patience_s=patience_s)


def run_to_the_end(clock: Clock, attempts: Attempts, failure: AttemptError, cost_s: float) -> AtollError:
    """Let every attempt fail in the same way. Return the error with which the request ends."""
    for _ in range(10_000):
        attempts.pick()
        clock.now += cost_s
        try:
            clock.now += attempts.failed(failure)
        except AtollError as verdict:
            return verdict
    raise AssertionError("it never gave up")


@pytest.mark.parametrize("fate", list(Fate))
@pytest.mark.parametrize("cost_s", [0.0, 0.7, 40.0])
def test_a_request_ends_in_bounded_time_however_its_attempts_fail(fate: Fate, cost_s: float) -> None:
    """Goal: a request ends in bounded time however its attempts fail, and the client can still choose a peer afterwards."""
    clock = Clock()
    book, attempts = attempts_at(clock, Repeat.SAME_RESULT)
    cause = Unavailable("busy") if fate is Fate.ANSWERED else ConnectionResetError("gone")
    verdict = run_to_the_end(clock, attempts, AttemptError(fate, cause), cost_s)
    assert isinstance(verdict, UnknownOutcome if fate is Fate.LOST else Unavailable)
    assert clock.now <= 3 * 20.0 + 2 * max(cost_s, 2.0)
    if fate is Fate.NOT_SENT and not cost_s:
        assert clock.now <= 3.0 and "no peer answers" in str(verdict)
    assert book.pick() in URLS  # no peer is excluded for ever


def test_every_peer_is_tried_before_any_pause() -> None:
    """Goal: a failed request goes to the other peers without a pause, and pauses only when all have failed."""
    _, attempts = attempts_at(Clock(), Repeat.FREELY)
    asked, pauses = set(), []
    for _ in range(3):
        asked.add(attempts.pick())
        pauses.append(attempts.failed(AttemptError(Fate.NOT_SENT, OSError("refused"))))
    assert asked == set(URLS) and pauses[:2] == [0.0, 0.0] and pauses[2] > 0


@pytest.mark.parametrize(
    ("cost_s", "least_s", "most_s"), [(0.05, 4.5, 5.2), (3.3, 3.3, 3.3), (4.8, 4.8, 4.8)]
)
def test_the_wait_for_a_late_503_counts_towards_the_retry_budget(
    cost_s: float, least_s: float, most_s: float
) -> None:
    """Goal: if the only living peer finds no majority, the request ends within about 5 s, whether its 503 comes at once or
    late."""
    clock = Clock()
    _, attempts = attempts_at(clock, Repeat.FREELY, patience_s=PATIENCE_S)
    verdict: AtollError | None = None
    while verdict is None:
        busy = attempts.pick() == URLS[1]
        clock.now += cost_s if busy else 0.0
        told = AttemptError(Fate.ANSWERED, Unavailable("no majority"))
        try:
            clock.now += attempts.failed(told if busy else AttemptError(Fate.NOT_SENT, OSError("refused")))
        except AtollError as error:
            verdict = error
    assert isinstance(verdict, Unavailable)
    assert least_s <= clock.now <= most_s


def test_dead_and_suspect_peers_are_skipped_unless_all_are() -> None:
    """Goal: peers that the cluster considers dead or suspect are not tried. The request ends with the answer of the
    living one. If all count as dead, all are candidates again."""
    clock = Clock()
    book, attempts = attempts_at(clock, Repeat.SAME_RESULT, patience_s=PATIENCE_S)
    book.learn([node(URLS[0], "suspect"), node(URLS[1]), node(URLS[2], "dead")])
    assert attempts.pick() == URLS[1]
    clock.now += 4.6
    with pytest.raises(Unavailable, match="no majority"):
        attempts.failed(AttemptError(Fate.ANSWERED, Unavailable("no majority")))
    book.learn([node(url, "dead") for url in URLS])
    assert book.promising() == set(URLS), "a client never locks itself out"


def test_the_time_to_send_a_body_does_not_use_up_the_retry_budget() -> None:
    """Goal: the time to send a long body does not count towards `patience_s`, so the upload is repeated after a 503."""
    clock = Clock()
    _, attempts = attempts_at(clock, Repeat.SAME_RESULT, patience_s=20.0)
    first = attempts.pick()
    clock.now += 60.0
    attempts.failed(AttemptError(Fate.ANSWERED, Unavailable("no majority")))
    assert attempts.pick() != first


def test_the_error_for_too_many_open_files_names_ulimit() -> None:
    """Goal: if the program has too many open files to connect, the error says so and not that peers are down."""
    clock = Clock()
    _, attempts = attempts_at(clock, Repeat.FREELY)
    failure = AttemptError(Fate.NOT_SENT, OSError(errno.EMFILE, "Too many open files"))
    assert "ulimit -n" in str(run_to_the_end(clock, attempts, failure, 0.0))


def test_a_peer_that_timed_out_after_a_long_wait_is_avoided_for_longer() -> None:
    """Goal: the longer a request waited for a silent peer, the longer that peer is avoided."""
    clock = Clock()
    book, attempts = attempts_at(clock, Repeat.FREELY)
    silent = attempts.pick()
    clock.now += 7.0
    attempts.failed(AttemptError(Fate.LOST, TimeoutError("timed out")))
    attempts.pick()
    attempts.answered()
    clock.now += 20.0
    asked = [book.pick() for _ in range(2)]
    assert silent not in asked
    clock.now += 10.0
    assert book.pick() == silent


def test_a_conditional_request_is_not_retried_after_an_unknown_outcome() -> None:
    """Goal: a conditional request is repeated after a refused connection or a 503, but never after a lost answer."""
    _, attempts = attempts_at(Clock(), Repeat.NEVER)
    attempts.pick()
    attempts.failed(AttemptError(Fate.NOT_SENT, OSError("refused")))
    attempts.pick()
    attempts.failed(AttemptError(Fate.ANSWERED, Unavailable("busy")))
    attempts.pick()
    with pytest.raises(UnknownOutcome, match="not known whether"):
        attempts.failed(AttemptError(Fate.LOST, ConnectionResetError("gone")))
    _, attempts = attempts_at(Clock(), Repeat.NEVER)
    attempts.pick()
    with pytest.raises(UnknownOutcome):
        attempts.failed(AttemptError(Fate.ANSWERED, UnknownOutcome("it may still happen")))


def test_progress_renews_the_retry_budget_a_bounded_number_of_times() -> None:
    """Goal: attempts that moved bytes let a request go on for longer than `patience_s`, but not without end."""
    clock = Clock()
    _, attempts = attempts_at(clock, Repeat.FREELY)
    moved = AttemptError(Fate.LOST, ConnectionResetError("gone"), moved=True)
    for _ in range(8):
        attempts.pick()
        clock.now += 1000.0
        attempts.failed(moved)
    verdict = run_to_the_end(clock, attempts, moved, 1000.0)
    assert isinstance(verdict, Unavailable) and clock.now < 14_000


@settings(deadline=None, max_examples=examples(60))
@given(
    st.lists(st.tuples(st.integers(0, 2), st.sampled_from([True, False, None])), max_size=40),
    st.integers(0, 99),
)
def test_healthy_peers_are_used_in_turn_whatever_failed_before(
    history: list[tuple[int, bool | None]], seed: int
) -> None:
    """Goal: healthy idle peers are used in turn, whatever failed before."""
    clock = Clock()
    book = PeerBook(URLS, pinned=False, clock=clock, rng=Random(seed))
    for _, worked in history:
        book.done(book.pick(), worked=worked)
        clock.now += 0.1
    clock.now += 31.0
    turns = []
    for _ in range(9):
        turns.append(book.pick())
        book.done(turns[-1], worked=True)
    assert sorted(turns) == sorted(URLS * 3)


def test_preferred_peers_are_picked_first_while_they_are_healthy() -> None:
    """Goal: the preferred peers are used in turn while they are healthy, then the others."""
    clock = Clock()
    book = PeerBook(URLS, pinned=False, clock=clock, rng=Random(3))
    assert {book.pick(URLS[:2]), book.pick(URLS[:2])} == set(URLS[:2])
    for url in URLS[:2]:
        book.done(url, worked=False)
    assert book.pick(URLS[:2]) == URLS[2]
    book.learn([node(URLS[2], "dead")])
    clock.now += 1.0
    assert book.pick() in URLS[:2]


def test_learned_addresses_are_bounded_and_respect_https_and_pinning() -> None:
    """Goal: a client's list of addresses follows the cluster and is bounded. It never changes from https to http, nor if the
    client is pinned."""
    clock = Clock()
    book = PeerBook(["http://h0:1"], pinned=False, clock=clock, rng=Random(4))
    book.learn([node(f"http://n{i}:1") for i in range(5000)] + [node(""), node("http://h0:1")])
    assert len(book.urls()) == 1000
    book.learn([node("http://n1:1")])
    assert book.urls() == ["http://h0:1", "http://n1:1"]
    book.done("http://n4:1", worked=True)  # this address is no longer known
    tls = PeerBook(["https://h0:1"], pinned=False, clock=clock, rng=Random(4))
    tls.learn([node("http://n1:1"), node("https://n2:1")])
    assert tls.urls() == ["https://h0:1", "https://n2:1"]
    pinned = PeerBook(["http://h0:1"], pinned=True, clock=clock, rng=Random(4))
    pinned.learn([node("http://n1:1")])
    assert pinned.urls() == ["http://h0:1"]


def test_addresses_are_fetched_with_the_second_request_and_again_after_30_s() -> None:
    """Goal: a client asks for the cluster's addresses with its second request or its first transfer, and again after 30
    s."""
    clock = Clock()
    core = Core(URLS, None, None, pin=False, clock=clock)
    assert not core.should_learn(transfer=False)
    assert core.should_learn(transfer=False) and core.should_learn(transfer=True)
    core.learned_nothing()
    assert not core.should_learn(transfer=True)
    clock.now += 5.0
    assert core.should_learn(transfer=False)
    core.learn(ClusterInfo.from_json({"chunk_bytes": 65536, "replicas": 3, "nodes": []}))
    assert core.chunk_bytes == 65536 and not core.should_learn(transfer=True)
    clock.now += 31.0
    assert core.should_learn(transfer=False)


def test_a_trouble_is_told_again_only_if_it_is_of_another_kind_or_after_30_s() -> None:
    clock, told = Clock(), list[str]()
    core = Core(URLS[:1], None, None, pin=True, clock=clock)
    core.on_trouble = told.append
    _, attempts = attempts_at(clock, Repeat.FREELY, URLS[:1], patience_s=600)
    for after_s, text, code in (
        (3, "a", "SlowDown"),
        (3, "b", "SlowDown"),
        (3, "c", "Busy"),
        (31, "d", "Busy"),
    ):
        clock.now += after_s
        attempts.pick()
        attempts.failed(AttemptError(Fate.ANSWERED, Unavailable(text, code=code)))
        core.tell(Request("GET", "/x", "get b/x", Repeat.FREELY), attempts, pause_s=1.0)
    assert told == [f"get b/x: {URLS[0]}: {text}; trying again" for text in "acd"]


def test_endpoints_are_normalised_and_invalid_ones_refused() -> None:
    """Goal: an address without a scheme gets TLS unless it is on loopback, and invalid ones are refused."""
    for text, url in {
        "http://H:7401/": "http://h:7401",
        "127.0.0.1:7401": "http://127.0.0.1:7401",
        "http://[::1]:7401": "http://[::1]:7401",
        "https://h": "https://h:443",
        "h": "https://h:443",
        "10.0.0.1:7401": "https://10.0.0.1:7401",
        "[fd00::1]:7401": "https://[fd00::1]:7401",
        "localhost.example:7401": "https://localhost.example:7401",
        "LocalHost": "http://localhost:80",
        "[::1]:7401": "http://[::1]:7401",
        "node_1.rack-2.example.:7401": "https://node_1.rack-2.example.:7401",
        "http://bücher.example": "http://bücher.example:80",
        "http://[fe80::1%eth0]:7401": "http://[fe80::1%eth0]:7401",
    }.items():
        assert normal_url(text) == url
    for text in (
        "", "ftp://h", "http://h:x", "http://u@h", "http://h/v1", "http://h?x", "http://:1", "hello world", "-5", "h:0",
        "http://a..b", "http://-h", "http://h-:7401", "http://" + "h" * 64, "http://" + "h." * 127, "http://[::g]:1",
        "http://a,b:7401", "http://h;x", "http://$HOST:7401",
    ):  # fmt: skip
        with pytest.raises(Invalid, match="endpoint"):
            normal_url(text)


@settings(deadline=None, max_examples=examples(150))
@given(st.text(min_size=1, max_size=300, alphabet=st.characters(exclude_categories=["Cs"])))
def test_a_quoted_key_decodes_to_the_key_and_has_no_dot_or_empty_segments(key: str) -> None:
    """Goal: decoding a quoted key once gives the key, and no proxy can normalise parts of it away."""
    if len(key.encode()) > 1024:
        with pytest.raises(Invalid):
            quote_key(key)
        return
    quoted = quote_key(key)
    assert unquote_to_bytes(quoted) == key.encode()
    assert quoted.isascii() and not set(quoted) & set("?# ")
    assert not any(part in ("", ".", "..") for part in quoted.split("/"))


def test_each_status_and_code_maps_to_its_exception() -> None:
    """Goal: every status and code becomes its exception, also without a body or from a proxy."""

    def told(status: int, code: str, retry: bool) -> AtollError:
        body = json.dumps(
            {"error": {"code": code, "message": "m", "retry": retry, "request_id": "r"}}
        ).encode()
        return error_of(status, {}, body, "put x")

    for status, code, kind in [
        (400, "InvalidRequest", Invalid),
        (401, "AccessDenied", Denied),
        (403, "AccessDenied", Denied),
        (404, "NoSuchKey", NotFound),
        (409, "BucketNotEmpty", Conflict),
        (412, "PreconditionFailed", Conflict),
        (416, "InvalidRange", Invalid),
        (503, "SlowDown", Unavailable),
        (503, "OutcomeUnknown", UnknownOutcome),
        (507, "InsufficientStorage", Full),
        (500, "Corrupt", Corrupt),
        (500, "InternalError", AtollError),
    ]:
        error = told(status, code, status == 503)
        assert type(error) is kind and error.code == code and error.status == status
        assert str(error).startswith("put x: m")
        assert type(error_of(status, {}, b"<html>", "x")) in (kind, Unavailable, AtollError)
    assert told(503, "X", False).retry is False
    assert error_of(404, {}, b"", "x").code == "NotFound"
    assert "port + 1" in str(error_of(501, {}, b"<Error/>", "x")) and "port + 1" not in str(
        error_of(501, {}, b"", "x")
    )
    assert "atoll status" in str(error_of(503, {"x-request-id": "r"}, b"", "x"))
    assert "a proxy" in str(error_of(503, {}, b"", "x")) and "a proxy" in str(
        error_of(502, {}, b'{"message": "x"}', "x")
    )
    assert "(request r-9)" in str(error_of(500, {"x-request-id": "r-9"}, b"", "x"))
    assert [retry_after_s({"retry-after": v}) for v in ("2", "999", "soon", "")] == [2.0, 5.0, 0.0, 0.0]


def test_an_argument_unknown_to_the_peer_is_recognised_by_a_field() -> None:
    answer = {"message": "any words", "unknown": "metadata"}
    body = json.dumps({"error": {"code": "InvalidArgument", "retry": False, **answer}}).encode()
    error = error_of(400, {}, body, "list box")
    assert (
        isinstance(error, UnknownArgument)
        and error.argument == "metadata"
        and error.code == "InvalidArgument"
    )
    other = {"error": {"code": "InvalidArgument", "message": "limit is a number", "retry": False}}
    assert not isinstance(error_of(400, {}, json.dumps(other).encode(), "list box"), UnknownArgument)


@settings(deadline=None, max_examples=examples(100))
@given(st.integers(1, 400), st.lists(st.integers(0, 120), max_size=6), st.integers(1, 50), st.data())
def test_a_download_in_pieces_equals_the_object(
    size: int, cuts: list[int], chunk: int, data: st.DataObject
) -> None:
    """Goal: the pieces of an interrupted download join to exactly the wanted bytes, and a wrong byte is noticed."""
    body = Random(size).randbytes(size)
    span = data.draw(st.none() | st.tuples(st.integers(0, size - 1), st.none() | st.integers(size, size + 9)))
    wanted = body if span is None else body[span[0] : span[1]]
    flip = data.draw(st.booleans()) and span is None
    incoming = Incoming("box", "k", span=span, if_match=None, if_none_match=None, chunk_bytes=chunk)
    got = b""
    for cut in [*cuts, size]:
        if incoming.complete:
            break
        asked = incoming.request().headers.get("Range")
        start, stop = 0, size
        if asked is not None:
            first, _, last = asked.removeprefix("bytes=").partition("-")
            start, stop = int(first), min(int(last) + 1, size) if last else size
        headers = {"etag": f'"{etag_of(body, chunk)}"', "content-length": str(stop - start)}
        headers["content-range"] = f"bytes {start}-{stop - 1}/{size}"
        incoming.accept(200 if asked is None else 206, headers)
        piece = body[start:stop][:cut] if cut != size else body[start:stop]
        if flip and piece and not got:
            piece = bytes([piece[0] ^ 1]) + piece[1:]
        incoming.take(piece)
        got += piece
    assert incoming.complete and incoming.length == len(wanted) and incoming.verified == (span is None)
    if flip:
        with pytest.raises(Corrupt):
            incoming.finish()
    else:
        incoming.finish()
        assert got == wanted


def test_an_md5_etag_is_verified_and_an_s3_multipart_etag_is_not() -> None:
    """Goal: an ETag that is an MD5 is verified. One of S3's multipart form is not mistaken for Atoll's."""
    for etag, size, verified in [("d41d8cd98f00b204e9800998ecf8427e", 0, True), ("0" * 32 + "-7", 10, False)]:
        incoming = Incoming("box", "k", span=None, if_match=None, if_none_match=None, chunk_bytes=1000)
        incoming.accept(200, {"etag": f'"{etag}"', "content-length": str(size)})
        incoming.take(b"x" * size)
        incoming.finish()
        assert incoming.verified == verified
    assert range_header((-5, None)) == {"Range": "bytes=-5"}


@pytest.mark.parametrize("client", [Client, AsyncClient])
def test_operations_have_signatures_and_docstrings_on_both_clients(
    client: type[Client] | type[AsyncClient],
) -> None:
    """Goal: for programs and for help(), an operation that is written once for both clients looks like a method of each:
    with its arguments, the type of its result and its description."""
    found = inspect.signature(client.users)
    assert list(found.parameters) == ["self", "tenant", "search"]
    assert found.return_annotation == "Sequence[UserInfo]"
    assert (client.users.__doc__ or "").startswith("List the users, sorted by name.")
    assert get_type_hints(client.create_access_key)["return"] is KeyInfo
    assert inspect.iscoroutinefunction(client.users) == (client is AsyncClient)


def test_records_ignore_unknown_fields_and_default_missing_ones() -> None:
    """Goal: records ignore unknown fields and use defaults for missing ones."""
    page = Page.from_json("box", {"objects": [{"key": "b", "size": 1, "new": 1}], "prefixes": ["a/"]})
    assert [name_of(entry) for entry in page.entries()] == ["a/", "b"] and page.next is None
    entry = page.objects[0]
    assert isinstance(entry, ObjectInfo) and entry.modified.year == 1970 and entry.etag == ""
    assert isinstance(page.entries()[0], Prefix)
    assert ClusterInfo.from_json({}).verdict == "unavailable"


def test_a_malformed_time_is_an_error() -> None:
    with pytest.raises(AtollError, match="malformed time: 'soon'"):
        ObjectInfo.from_json("box", {"key": "b", "size": 1, "modified": "soon"})
    with pytest.raises(AtollError, match="malformed time: 'soon'"):
        ObjectInfo.from_headers("box", "b", {"last-modified": "soon"}, 1)


def test_the_only_profile_is_the_default_and_errors_name_the_config_file(tmp_path: Path) -> None:
    """Goal: without a name the only profile is loaded. An unknown name raises NotFound, and errors in the file name the
    file."""
    path = tmp_path / "config.toml"
    with pytest.raises(NotFound, match="there is none yet"):
        load_profile(path=path)
    path.write_text('[profiles.one]\nendpoints = ["http://h:1"]\naccess_key = "a"\nsecret_key = "s"\n')
    only = load_profile(path=path)
    assert only.name == "one" and only.secret_key == "s" and "'s'" not in repr(only)
    with pytest.raises(NotFound, match="there are one"):
        load_profile("two", path=path)
    for text in (
        "[profiles.x]\n",
        'profiles = "x"\n',
        '[profiles.x]\nendpoints = "http://h"\n',
        '[profiles.x]\nendpoints = ["http://h"]\naccess_key = "a"\n',
        '[profiles.x]\nendpoints = ["http://h"]\nsecret = "a"\n',
        "not toml",
    ):
        path.write_text(text)
        with pytest.raises(Invalid, match=r"config\.toml"):
            load_profiles(path)


def test_a_device_is_read_as_a_stream_of_unknown_size(tmp_path: Path) -> None:
    """Goal: only regular files have a known size. Devices are read until they end."""
    (tmp_path / "f").write_bytes(b"abc")
    with open(tmp_path / "f", "rb") as file, open(os.devnull, "rb") as device:
        file.read(1)
        sources = source_of(file), source_of(device), source_of(io.BytesIO(b"abcd"))
        assert [source.size for source in sources] == [2, None, 4]
        assert [b"".join(source.blocks()) for source in sources] == [b"bc", b"", b"abcd"]
    with open("/dev/zero", "rb", buffering=0) as endless:
        assert len(next(source_of(endless).blocks())) > 0


def test_an_unconditional_put_has_a_longer_timeout_than_a_conditional_one() -> None:
    """Goal: a client waits long enough for the answer to a put that its peer still copies to slow owners. A conditional put
    has the ordinary timeout."""

    def silence_s(if_none_match: str | None) -> float:
        return objects.put("bucket", "key", None, None, None, if_none_match).request.silence_s

    assert silence_s(None) > 2 * 12 * 2**20 / 500_000
    assert silence_s("*") == STREAM_SILENCE_S


@pytest.mark.parametrize("first", [1, KEPT_BYTES + 1])
def test_a_read_once_iterable_is_repeated_from_its_start_or_not_at_all(first: int) -> None:
    """Goal: an iterable that hides a stream is repeated from its beginning, or not at all. A list is always repeated."""
    blocks = [bytes(first), b"rest"]

    class Once:
        def __init__(self) -> None:
            self.left = iter(blocks)

        def __iter__(self) -> Iterator[bytes]:
            yield from self.left

        async def __aiter__(self) -> AsyncIterator[bytes]:
            for block in self.left:
                yield block

    for data, repeats in [(Once(), first == 1), (blocks, True)]:
        source = source_of(data)
        next(source.blocks())
        assert source.can_repeat() == repeats
        assert not repeats or list(source.blocks()) == blocks

    async def scenario() -> None:
        source = AsyncSource(Once())
        await anext(source.blocks())
        assert source.can_repeat() == (first == 1)
        assert first > 1 or [block async for block in source.blocks()] == blocks

    asyncio.run(scenario())


@pytest.mark.parametrize("kind", ["generator", "pipe"])
def test_a_stream_is_not_repeated_after_an_interrupted_read(kind: str) -> None:
    """Goal: if an attempt ends while it waits for the next block of a stream, no further attempt sends a part of it."""

    async def slow() -> AsyncIterator[bytes]:
        yield b"first"
        await asyncio.Event().wait()

    async def scenario() -> None:
        out, into = os.pipe()
        with io.FileIO(out) as reader, io.FileIO(into, "w") as writer:
            writer.write(b"first")
            body = AsyncMetered(source_of(reader) if kind == "pipe" else AsyncSource(slow()), 1000, None)
            attempt = body.stream(lambda: None)
            assert await anext(attempt) == b"first" and body.can_repeat()
            reading = asyncio.ensure_future(anext(attempt))
            await asyncio.sleep(0)
            reading.cancel()
            await asyncio.wait([reading])
            assert not body.can_repeat()
            with pytest.raises(Unavailable, match="cannot be read again"):
                await anext(body.stream(lambda: None))

    asyncio.run(scenario())


def test_an_answer_without_a_length_is_not_an_empty_object() -> None:
    """Goal: if a proxy drops Content-Length, the length comes from Content-Range, or the download fails."""
    incoming = Incoming("box", "k", span=None, if_match=None, if_none_match=None, chunk_bytes=1000)
    with pytest.raises(Unavailable, match="Content-Length"):
        incoming.accept(200, {})
    incoming = Incoming("box", "k", span=(2, 5), if_match=None, if_none_match=None, chunk_bytes=1000)
    incoming.accept(206, {"content-range": "bytes 2-4/9"})
    assert incoming.length == 3


@pytest.mark.parametrize("buffering", [0, -1])
def test_an_empty_non_blocking_pipe_raises_instead_of_ending_the_body(buffering: int) -> None:
    """Goal: a non-blocking pipe that has no data yet fails the put, instead of ending its body early."""
    out, into = os.pipe()
    os.set_blocking(out, False)
    with open(out, "rb", buffering=buffering) as reader, open(into, "wb", buffering=0) as writer:
        writer.write(b"part")
        with pytest.raises(Invalid, match="non-blocking"):
            list(source_of(reader).blocks())


@pytest.mark.parametrize("tags", [{"a": "\udcff"}, {"\udcff": "a"}])
def test_a_tag_that_is_not_utf8_is_invalid(tags: dict[str, str]) -> None:
    """Goal: a name or value of a tag that cannot be encoded raises Invalid."""
    with pytest.raises(Invalid, match="not valid UTF-8"):
        tags_header(tags)
