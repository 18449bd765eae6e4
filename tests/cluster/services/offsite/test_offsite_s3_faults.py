"""Goal: each way in which an S3 store fails gives an error that names the cause, after a bounded number of attempts."""

import asyncio
import base64
import hashlib
import random
import re
import socket
import ssl
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from email.utils import formatdate
from functools import partial
from pathlib import Path
from time import time
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.base.backoff import Backoff
from atoll.errors import Invalid
from peer.base import throttling
from peer.network.outgoing.guard import Resolver, guarded_socket
from peer.services.backup.target import s3_requests, s3_store
from peer.services.backup.target.opening import open_store
from peer.services.backup.target.s3_past import PastStore
from peer.services.backup.target.store import Address, Credentials, Store, TargetError, certificate_expiry_s
from peer.storage.datadir import floor_bytes
from tests.support.backup.scripted_store import (
    KEYS,
    Heard,
    Step,
    blocks_of,
    listing,
    refusal,
    reply,
    scripted,
)
from tests.support.network.certificates import new_authority, put_pair
from tests.support.network.rpc_world import Run

DATA = random.Random(1).randbytes(700_000)
BEGUN = reply(200, "<InitiateMultipartUploadResult><UploadId>u/+1</UploadId></InitiateMultipartUploadResult>")
COMPLETED = reply(200, "  \n<?xml version='1.0'?><CompleteMultipartUploadResult/>")
OK = reply()
Act = Callable[[Store], Awaitable[Any]]


@pytest.fixture(autouse=True)
def hurried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_requests, "RETRY_DELAYS_S", (0, 0, 0))
    monkeypatch.setattr(throttling, "PAUSES", Backoff(0))
    monkeypatch.setattr(throttling, "PATIENCE_S", 5)  # a pause counts as at least a second
    monkeypatch.setattr(s3_store, "PART_BYTES", 400_000)


async def put(store: Store) -> None:
    await store.put("a", b"data")


async def put_parts(store: Store) -> None:
    await store.put_stream("a", blocks_of(DATA, 70_001), len(DATA))


async def read(store: Store) -> bytes:
    return await store.read("a", 1 << 30)


async def names(store: Store) -> list[str]:
    return [one.name async for page in store.list("a/") for one in page]


def outcome(act: Act, *steps: Step, **options: Any) -> tuple[Any, list[Heard]]:
    """What `act` returns or raises, and its requests."""

    async def main() -> tuple[Any, list[Heard]]:
        async with asyncio.timeout(60), scripted(*steps, **options) as (store, heard):
            try:
                return await act(store), heard
            except TargetError as error:
                return error, heard

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("answer", "cause", "words", "attempts"),
    [
        (refusal(403, "InvalidAccessKeyId"), "keys", "check the credentials", 1),
        (refusal(403, "SignatureDoesNotMatch", "the-secret-key\n"), "keys", "check the credentials", 1),
        (refusal(403, "AccessDenied", "no right to QuotaExceeded.txt"), "forbidden", "rights", 1),
        (refusal(403, "QuotaExceeded"), "full", "quota", 1),
        (refusal(403, "AccessDenied", "Cannot upload files, storage cap exceeded."), "full", "quota", 1),
        (refusal(403, "RequestTimeTooSkewed", date=formatdate(time() + 86400)), "other", "differ by 1,", 1),
        (refusal(403, "InvalidObjectState"), "archived", "archive class", 1),
        (refusal(404, "NoSuchBucket"), "no-bucket", "create it", 1),
        (refusal(507, "XMinioStorageFull"), "full", "make room", 1),
        (refusal(503, "SlowDown"), "throttled", "fewer requests", 6),
        (reply(429), "throttled", "fewer requests", 6),
        (reply(503, retry_after=0), "unavailable", "out of service", 6),
        (reply(502, "<html>"), "unavailable", "out of service", 4),
        (refusal(500, "InternalError", "x" * 100_000), "other", "the store failed", 4),
        (refusal(400, "BadDigest"), "other", "BadDigest", 4),
        (reply(413), "other", "proxy", 1),
        (reply(307, location="/elsewhere"), "other", "redirects", 1),
        (reply(301, x_amz_bucket_region="eu-west-1"), "other", "region eu-west-1", 1),
        (reply(404, "<html>Not found</html>"), "other", "S3 port", 1),
        (reply(200, "<html>Welcome</html>", etag=""), "other", "S3 port", 1),
        (b"SSH-2.0-OpenSSH\r\n\r\n", "other", "S3 port", 1),
        (b"", "unreachable", "connection broke", 8),  # aiohttp sends each attempt twice
    ],
    ids=lambda value: "" if isinstance(value, bytes) else None,
)
def test_a_refusal_names_its_cause(answer: bytes, cause: str, words: str, attempts: int) -> None:
    error, heard = outcome(put, answer)
    assert (error.cause, len(heard)) == (cause, attempts)
    assert words in str(error) and "/bucket/a" in str(error)
    assert KEYS.secret_key not in str(error) and str(error).isprintable() and len(str(error)) < 600


@pytest.mark.parametrize(
    ("act", "answer"), [(put, OK), (read, reply(200, DATA)), (names, listing("a/x"))], ids=range(3)
)
def test_throttling_does_not_use_up_the_retries(act: Act, answer: bytes) -> None:
    result, heard = outcome(act, *[refusal(503, "SlowDown", retry_after=0)] * 5, answer)
    assert not isinstance(result, TargetError) and len(heard) == 6


def test_a_passing_fault_is_outlasted_with_the_whole_body_and_its_md5() -> None:
    result, heard = outcome(lambda store: store.put("a", DATA), refusal(503, "SlowDown"), b"", OK)
    assert result is None and [one.body == DATA for one in heard] == [True] * 3
    assert base64.b64decode(heard[-1].headers["content-md5"]) == hashlib.md5(DATA).digest()


def test_a_store_that_hangs_up_on_a_large_body_is_asked_for_its_reason() -> None:
    async def full(request: Heard) -> bytes:
        return refusal(507, "XMinioStorageFull") if "expect" in request.headers else b""

    assert outcome(lambda store: store.put("a", DATA), full)[0].cause == "full"


def test_the_region_is_learnt_once() -> None:
    wrong = reply(400, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>mars</Region></Error>")

    async def twice(store: Store) -> None:
        await put(store)
        await put(store)

    _, heard = outcome(twice, wrong, OK)
    assert ["/mars/s3/" in one.headers["authorization"] for one in heard] == [False, True, True]


def test_a_closed_port_is_unreachable(run: Run) -> None:
    async def main(port: int) -> None:
        store = open_store(Address.parse(f"http://127.0.0.1:{port}/bucket"), KEYS)
        with pytest.raises(TargetError, match="Connection refused") as caught:
            await store.probe()
        await store.close()
        assert caught.value.cause == "unreachable"

    with socket.socket() as ours:
        ours.bind(("127.0.0.1", 0))
        run(main(ours.getsockname()[1]))


def test_the_guard_judges_each_connection() -> None:
    """GUARD-1: the second connection is refused, though the first was allowed."""
    local = iter([True, False])

    async def twice(store: Store) -> None:
        await put(store)
        await put(store)

    error, heard = outcome(
        twice, OK, sockets=lambda info: guarded_socket(next(local), info), resolver=Resolver
    )
    assert (error.cause, len(heard)) == ("forbidden", 1) and "--local" in str(error)


@pytest.mark.parametrize(
    ("days", "since_days", "later_days", "ends_in_days"),
    [(15, 75, 0, None), (13, 77, 0, 13), (0.4, 0.1, 0, None), (10, 20, 0, None), (800, 1, 390, 400)],
    ids=["far", "near", "short-lived", "a third is left", "its authority"],
)
def test_the_store_knows_if_its_certificate_expires_soon(
    tmp_path, days, since_days, later_days, ends_in_days
):
    authority, tls = new_authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*put_pair(tmp_path, authority.issue("127.0.0.1", days=days, since_days=since_days)))

    async def expiry(store: Store) -> int:
        await put(store)
        return certificate_expiry_s(store)

    keys, now_s = replace(KEYS, ca=authority.pem.decode()), time()
    clock_us = lambda: int((now_s + later_days * 86_400) * 1e6)  # noqa: E731
    expires_s, _ = outcome(expiry, OK, tls=tls, scheme="https", keys=keys, clock_us=clock_us)
    assert (round((expires_s - now_s) / 86_400) if expires_s else None) == ends_in_days


def test_only_the_given_authority_is_trusted(tmp_path: Path) -> None:
    authority, tls = new_authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*put_pair(tmp_path, authority.issue("127.0.0.1")))
    secured = partial(outcome, put, OK, tls=tls, scheme="https")
    saved = "\ufeff# Zürich\r\n" + authority.pem.decode().replace("\n", "\r\n")
    assert secured(keys=replace(KEYS, ca=saved))[0] is None
    for keys in (KEYS, replace(KEYS, ca=new_authority("Other").pem.decode())):
        error, heard = secured(keys=keys)
        assert (error.cause, heard) == ("tls", []) and "not trusted" in str(error)
    error, _ = outcome(put, OK, scheme="https")
    assert error.cause == "tls" and "https or http" in str(error)


@pytest.mark.parametrize(
    "keys",
    [
        None,
        Credentials("a", ""),
        Credentials("a\nb", "s"),
        replace(KEYS, ca="text"),
        replace(KEYS, region="a/b"),
    ],
)
def test_keys_come_only_from_the_caller(keys: Credentials | None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "a")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "s")
    with pytest.raises(Invalid):
        open_store(Address.parse("http://127.0.0.1:1/bucket"), keys)


async def silent(request: Heard) -> bytes:
    await asyncio.Event().wait()
    return b""


async def trickling(request: Heard) -> bytes:
    request.writer.write(reply(content_length=1 << 20))
    while True:
        request.writer.write(b"x")
        await asyncio.sleep(0.02)


@pytest.mark.parametrize(
    ("act", "step"), [(put, silent), (read, silent), (read, trickling), (names, trickling)]
)
def test_no_progress_is_slow(act: Act, step: Step, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_requests, "STALL_S", 0.1)
    assert outcome(act, step)[0].cause == "slow"


@pytest.mark.slow
def test_an_upload_that_moves_may_take_longer_than_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_requests, "STALL_S", 3)

    async def leisurely(request: Heard) -> bytes:
        for left in reversed(range(48)):
            await request.reader.readexactly(1 << 20)
            await asyncio.sleep(0.15 if left > 16 else 0)
        return OK

    assert outcome(lambda store: store.put("a", bytes(48 << 20)), leisurely)[0] is None


CUT = reply(200, DATA[:500_000], content_length=len(DATA))


async def cut(request: Heard) -> bytes:
    """It hangs up once the client has had time to read."""
    request.writer.write(CUT)
    await asyncio.sleep(0.05)
    return b""


def rest(most: int = len(DATA), **headers: object) -> Step:
    async def step(request: Heard) -> bytes:
        at = int(request.headers.get("range", "bytes=0-")[6:-1])
        return reply(
            206,
            DATA[at : at + most],
            **{"content_range": f"bytes {at}-{len(DATA) - 1}/{len(DATA)}"} | headers,
        )

    return step


def test_a_short_read_goes_on_or_is_damage() -> None:
    assert outcome(read, cut, rest())[0] == DATA
    error, heard = outcome(read, reply(200, b"abc", content_length=9))
    assert (error.cause, len(heard)) == ("damaged", 4) and "ended early" in str(error)


@pytest.mark.parametrize(
    "then",
    [
        reply(200, DATA),
        rest(etag='"other"'),
        rest(content_range=f"bytes 1-2/{len(DATA)}"),
        rest(most=1),
    ],
    ids=["no ranges", "changed", "another range", "too little"],
)
def test_a_download_is_never_joined_from_parts_that_do_not_fit(then: Step) -> None:
    begun = asyncio.Event()

    async def cut_after_a_block(request: Heard) -> bytes:
        request.writer.write(CUT)
        await begun.wait()
        return b""

    async def get(store: Store) -> None:
        async for _ in store.get("a"):
            begun.set()

    assert outcome(get, cut_after_a_block, then)[0].cause == "damaged"


def test_a_listing_is_decoded_and_passes_empty_pages() -> None:
    pages = listing("a/", "a/x+y%2B%01", token="t+/="), listing(token="u"), listing("a/z")
    found, heard = outcome(names, *pages)
    assert found == ["a/x y+\x01", "a/z"] and "continuation-token=t%2B%2F%3D&" in heard[1].target


@pytest.mark.parametrize(
    "steps",
    [
        [listing("a/x", token="t")],
        [listing(f"a/{number % 3}", token=str(number % 3)) for number in range(12)] + [listing()],
        [listing("a/x", token="")],
        [listing("b/x")],
        [reply(200, "<ListBucketResult><Contents>")],
        [reply(200, "<ListAllMyBucketsResult/>")],
        [reply(200, "<ListBucketResult><Contents><Key>a/x</Key></Contents></ListBucketResult>")],
    ],
    ids=["same page", "circle", "no token", "other keys", "cut", "other answer", "no size"],
)
def test_a_listing_that_cannot_be_whole_is_an_error(steps: list[Step]) -> None:
    assert isinstance(outcome(names, *steps)[0], TargetError)


def test_a_listing_continues_with_the_page_that_failed() -> None:
    causes = []

    async def retry(error: TargetError) -> None:
        causes.append(error.cause)

    async def patiently(store: Store) -> list[str]:
        return [entry.name async for page in store.list("a/", retry) for entry in page]

    async def second_page(request: Heard) -> bytes:
        return listing("a/y") if causes else refusal(503, "SlowDown")

    found, heard = outcome(patiently, listing("a/x", token="t"), second_page)
    assert (found, causes) == (["a/x", "a/y"], ["throttled"]) and "continuation-token=t&" in heard[-1].target


def test_the_time_is_the_stores() -> None:
    async def dated(request: Heard) -> bytes:
        return reply(200, "<ListBucketResult/>", date=formatdate(1000, usegmt=True))

    assert outcome(lambda store: store.now_us(), dated)[0] == 1000_000_000
    assert "Date" in str(outcome(lambda store: store.now_us(), listing())[0])


def test_a_refused_deletion_is_an_error_unless_the_file_is_missing() -> None:
    """Pruning must stop, or it would delete a removal whose record stays (FOLDER-2)."""
    assert outcome(lambda store: store.delete("a"), refusal(403, "AccessDenied"))[0].cause == "forbidden"
    assert outcome(lambda store: store.delete("a"), refusal(404, "NoSuchKey"))[0] is None


@pytest.mark.parametrize(
    "steps",
    [
        [OK, refusal(507, "XMinioStorageFull")],
        [OK, OK, refusal(200, "InvalidPart")],
        [OK, OK, refusal(404, "NoSuchUpload"), listing("a", size=3)],
        [OK, OK, reply(200, "  ")],
    ],
    ids=["part", "error after 200", "upload lost", "only blanks after 200"],
)
def test_a_failed_upload_is_aborted(steps: list[Step]) -> None:
    error, heard = outcome(put_parts, BEGUN, *steps, OK)
    assert isinstance(error, TargetError)
    assert (heard[-1].method, heard[-1].target) == ("DELETE", "/bucket/a?uploadId=u%2F%2B1")


def test_a_cancelled_upload_is_aborted() -> None:
    async def cancelled(store: Store) -> None:
        task = asyncio.create_task(put_parts(store))
        await sending.wait()
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()

    async def hanging(request: Heard) -> bytes:
        sending.set()
        return await silent(request)

    sending = asyncio.Event()
    assert outcome(cancelled, BEGUN, hanging, OK)[1][-1].method == "DELETE"


def test_an_upload_is_complete_though_the_answer_was_lost() -> None:
    steps = BEGUN, OK, OK, b"", refusal(404, "NoSuchUpload"), listing("a", size=len(DATA))
    result, heard = outcome(put_parts, *steps)
    assert result is None and heard[1].body + heard[2].body == DATA


def test_the_parts_of_a_terabyte_are_not_in_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_requests, "MAX_MEMORY_BYTES", 1 << 20)
    sent, came = hashlib.md5(), hashlib.md5()

    async def blocks() -> AsyncIterator[bytes]:
        for number in range(30):
            sent.update(block := bytes([number]) + DATA)
            yield block

    async def hashing(request: Heard) -> bytes:
        left = int(request.headers["content-length"])
        while left:
            came.update(data := await request.reader.read(left))
            left -= len(data)
        return OK

    tracemalloc.start()
    try:
        result, heard = outcome(
            lambda store: store.put_stream("a", blocks(), 1 << 40), hashing, spool=tmp_path
        )
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert result is None and peak < 8 << 20 and not list(tmp_path.iterdir())
    assert sent.digest() == came.digest() == base64.b64decode(heard[0].headers["content-md5"])


@pytest.mark.parametrize("room", [0, 1 << 50])
@pytest.mark.parametrize("size", [0, 75 << 30, 1 << 40, 5 << 40])
def test_any_object_fits_into_the_parts_that_s3_allows(size: int, room: int) -> None:
    parts = [s3_store.part_bytes(size, number, room) for number in range(1, 10_001)]
    assert sum(parts) >= 1.5 * size and max(parts) <= 5 << 30


@given(st.integers(0, 5 << 40), st.integers(0, 6 << 30))
def test_an_encrypted_object_has_at_most_1000_parts_if_there_is_room_for_one(size: int, room: int) -> None:
    part = s3_store.part_bytes(size, 1, room)
    if size // 980 < min(room, 5 << 30):
        assert 1000 * part >= size + size // 4096 + 1000  # age adds 16 bytes to 64 KiB, and a header
    assert part <= max(room, s3_store.PART_BYTES, size // 9000 + 1)


@pytest.mark.slow
@pytest.mark.parametrize("has_room", [True, False])
def test_a_store_with_1000_parts_takes_a_large_object_unless_the_spool_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_room: bool
) -> None:
    assert floor_bytes(1 << 60) <= s3_store.SPOOL_RESERVE_BYTES
    monkeypatch.setattr(s3_store, "PART_BYTES", 500)
    monkeypatch.setattr(s3_store, "SPOOL_RESERVE_BYTES", 0 if has_room else 1 << 60)
    monkeypatch.setattr(s3_requests, "MAX_MEMORY_BYTES", 600)

    async def limited(request: Heard) -> bytes:
        await request.read()
        if "partNumber=1001&" in request.target:
            return refusal(400, "InvalidArgument", "Part number must be an integer between 1 and 1000")
        return COMPLETED if request.method == "POST" else OK

    result, heard = outcome(put_parts, BEGUN, limited, spool=tmp_path)
    if has_room:
        assert result is None and b"".join(request.body for request in heard[1:-1]) == DATA
    else:
        assert (result.cause, heard[-1].method) == ("refused", "DELETE") and "1 and 1000" in str(result)


def test_the_refusal_of_one_file_does_not_shrink_the_parts_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(s3_store, "PART_BYTES", 99)

    async def small_then_large(store: Store) -> None:
        for size in (9000, 9000 * 99):
            with pytest.raises(TargetError):
                await store.put_stream("a", blocks_of(DATA), size)

    refused = refusal(400, "InvalidArgument")
    _, heard = outcome(small_then_large, BEGUN, refused, OK, BEGUN, OK, refused, OK)
    assert [len(request.body) for request in heard if request.method == "PUT"] == [99, 900, 900]


@pytest.mark.parametrize("in_memory", [True, False])
def test_a_first_part_that_is_too_large_is_sent_again_as_small_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_memory: bool
) -> None:
    monkeypatch.setattr(s3_store, "PART_BYTES", 1)
    monkeypatch.setattr(s3_store, "SPOOL_RESERVE_BYTES", 0)
    if not in_memory:
        monkeypatch.setattr(s3_requests, "MAX_MEMORY_BYTES", 100_000)

    async def proxy(request: Heard) -> bytes:
        await request.read()
        return COMPLETED if request.method == "POST" else reply(413) if len(request.body) > 33_000 else OK

    result, heard = outcome(
        lambda store: store.put_stream("a", blocks_of(DATA), 9000 * 33_000), BEGUN, proxy, spool=tmp_path
    )
    assert result is None and len(heard[1].body) == 300_000 and "partNumber=1&" in heard[2].target
    assert b"".join(request.body for request in heard[2:-1]) == DATA


@pytest.mark.parametrize(
    ("steps", "cause"),
    [
        ((OK, OK, refusal(400, "EntityTooLarge")), "refused"),
        ((OK, reply(413)), "refused"),
        ((reply(413),), "other"),
        ((OK, refusal(500, "InternalError")), "other"),
        ((OK, refusal(403, "RequestTimeTooSkewed")), "other"),
        ((OK, refusal(403, "QuotaExceeded")), "full"),
    ],
    ids=["at the end", "second part", "first part", "failure", "clock", "quota"],
)
def test_only_a_lasting_refusal_after_a_part_was_sent_is_retried_rarely(
    steps: tuple[Step, ...], cause: str
) -> None:
    assert outcome(put_parts, BEGUN, *steps)[0].cause == cause


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("https://copy.s3.fr-par.example", "https://s3.fr-par.example/copy"),
        ("https://my.copy.s3-eu.example.org/", "https://s3-eu.example.org/my.copy"),
        ("http://copy.objects.example:9000", "http://objects.example:9000/copy"),
        ("https://s3.eu.example.org", ""),
        ("https://s3-eu.example.org", ""),
        ("http://nas.local:9000", ""),
        ("http://192.0.2.1:9000", ""),
        ("http://[::ffff:192.0.2.1]", ""),
    ],
)
def test_an_address_with_the_bucket_only_in_its_host_gets_the_right_one(text: str, meant: str) -> None:
    with pytest.raises(Invalid, match="must be followed by the name of a bucket") as caught:
        Address.parse(text)
    assert "".join(re.findall(r"after the host's name: (\S+)\)", str(caught.value))) == meant


@pytest.mark.parametrize("code", ["SecondLevelDomainForbidden", "PathStyleDomainForbidden"])
def test_a_store_without_path_style_is_not_taken_for_a_lack_of_rights(code: str) -> None:
    error, _ = outcome(names, refusal(403, code))
    assert "choose another store" in str(error) and "rights" not in str(error)


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        (" HTTPS://S3.Example.org:443/copy/ ", "https://s3.example.org/copy"),
        ("http://[::1]:9000//copy//a b/ü/", "http://[::1]:9000/copy/a%20b/%C3%BC"),
        ("//mnt/disk/./atoll/", "/mnt/disk/atoll"),
    ],
)
def test_an_address_has_one_normal_form(text: str, normal: str) -> None:
    assert str(Address.parse(text)) == normal and Address.parse(normal) == Address.parse(text)


@pytest.mark.parametrize(
    "text",
    ["", "disk", "~/disk", "s3://copy", "https://host", "https://host:x/copy", "https://me:hidden@host/copy",
     "https://host/copy?hidden", "https://host/copy/../other", "https://host/copy/%00", f"https://host/copy/{'a' * 64}"],
)  # fmt: skip
def test_a_wrong_address_is_refused_without_quoting_it(text: str) -> None:
    with pytest.raises(Invalid, match="write the target like") as caught:
        Address.parse(text)
    assert "hidden" not in str(caught.value)


@given(st.sampled_from(["/", "http://", "https://host/copy/"]), st.text("a/.%2F :[]ü\\", max_size=12))
def test_the_text_of_an_address_reads_as_the_same_address(start: str, rest: str) -> None:
    try:
        address = Address.parse(start + rest)
    except Invalid:
        return
    assert Address.parse(str(address)) == address


def test_a_duplicate_above_five_gigabytes_is_made_in_parts(run: Run) -> None:
    size, part = (5 << 30) + 1, reply(200, "<CopyPartResult><ETag>e</ETag></CopyPartResult>")
    steps = BEGUN, refusal(200, "InternalError"), *[part] * 6, COMPLETED, listing("b", size=size)

    async def main() -> None:
        async with scripted(*steps) as (store, heard):
            await store.duplicate("a +", "b", size)
        ranges = [request.headers["x-amz-copy-source-range"] for request in heard[2:8]]
        assert ranges == [f"bytes={n << 30}-{min(size, (n + 1) << 30) - 1}" for n in range(6)]
        assert heard[2].headers["x-amz-copy-source"] == "/bucket/a%20%2B"
        assert "x-amz-copy-source;x-amz-copy-source-range;" in heard[2].headers["authorization"]

    run(main())


def test_a_store_that_takes_a_copy_for_an_empty_put_keeps_no_file(run: Run) -> None:
    async def main() -> None:
        async with scripted(OK) as (store, heard):
            with pytest.raises(TargetError):
                await store.duplicate("a", "b", 5)
        assert (heard[-1].method, heard[-1].target) == ("DELETE", "/bucket/b")

    run(main())


def test_the_past_stays_decided_across_an_empty_page_and_is_never_changed(run: Run) -> None:
    """Goal (ASITWAS-1): a deleted file does not come back by its older version on a later page."""

    def page(tag: str, day: int, *, is_last: bool = False) -> bytes:
        about = f"<Key>a/x</Key><Size>1</Size><LastModified>2026-01-0{day}T00:00:00Z</LastModified>"
        more = "" if is_last else "<IsTruncated>true</IsTruncated><NextKeyMarker>a/x</NextKeyMarker>"
        return reply(
            200, f"<ListVersionsResult>{tag and f'<{tag}>{about}</{tag}>'}{more}</ListVersionsResult>"
        )

    async def main() -> None:
        pages = page("DeleteMarker", 2), page("", 0), page("Version", 1, is_last=True)
        async with scripted(*pages) as (store, heard):
            past = PastStore(store._bucket, "", 1 << 62)
            assert await names(past) == []
            for change in (past.delete("a/x"), put_parts(past), past.duplicate("a/x", "b", 1)):
                with pytest.raises(TargetError, match="cannot be changed"):
                    await change
        assert len(heard) == len(pages)

    run(main())
