"""Goal: the S3 port understands every way in which clients send a body, and a body that is not what its client says is never
stored."""

import asyncio
import base64
import hashlib
import hmac
import time
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import AtollError, Invalid
from peer.gateway.s3.auth.signature import Payload, Seed, Signed, authenticate
from peer.gateway.s3.checksums import ALGORITHMS, algorithm
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.payload import BATCH_BYTES, MAX_LINE_BYTES, MAX_TRAILER_BYTES, S3Body
from peer.objects.upload import Sealed
from tests.support.s3 import vectors as s3_vectors
from tests.support.s3.calls import Recorder, Wire, call_for, call_of, run, secret_of
from tests.support.s3.vectors import EXAMPLES

SEED = Seed(
    hmac.new(b"key", digestmod="sha256"), "20260101T000000Z", "20260101/us-east-1/s3/aws4_request", "0" * 64
)


class Got(NamedTuple):
    payload: bytes
    sealed: Sealed


class Case(NamedTuple):
    """A body as it is sent, and what its headers say."""

    said: Payload
    headers: dict[str, str]
    sent: bytes

    def read(self, pieces: Sequence[int] = ()) -> Got:
        """What the engine gets, when the network cuts the body at these places. Raises as `S3Body`."""
        cuts = sorted({0, len(self.sent), *(at % (len(self.sent) + 1) for at in pieces)})
        parts = [self.sent[start:stop] for start, stop in pairwise(cuts)]
        headers = {"Content-Length": str(len(self.sent))} | self.headers

        async def work() -> Got:
            call = call_of("PUT", "/photos/a", headers, parts)
            return await taken(S3Body(call, Signed("key", self.said, False, call.request.headers)))

        return run(work)

    def error(self) -> AtollError:
        with pytest.raises(AtollError) as raised:
            self.read()
        return raised.value


async def taken(body: S3Body) -> Got:
    """Read a body as the engine does: up to its length, or to its end if the client gave none."""
    pieces = []
    try:
        left = body.size
        while left is None or left > 0:
            body.holds_buffer(len(pieces) % 3 != 0)
            piece = await body.read(few=len(pieces) % 5 == 0)
            if not piece:
                break
            pieces.append(piece)
            if left is not None:
                left -= len(piece)
        return Got(b"".join(pieces), body.seal())
    finally:
        body.done()


def plain(data: bytes, **headers: str) -> Case:
    return Case(Payload(), {name.replace("_", "-"): value for name, value in headers.items()}, data)


def in_chunks(
    data: bytes, size: int, *, signed: bool = False, checksum: str = "", tells_size: bool = True, newline: bytes = b"\r\n"
) -> Case:  # fmt: skip
    """A body of chunks. `checksum`: the algorithm of the checksum in the trailer. `newline`: what ends the trailer's
    line."""
    sent = b""
    signature = SEED.signature
    cuts = [*range(0, len(data), size), len(data)]
    for start, stop in [*pairwise(cuts), (len(data), len(data))]:
        chunk = data[start:stop]
        line = f"{len(chunk):x}"
        if signed:
            signature = SEED.of_chunk(signature, hashlib.sha256(chunk).hexdigest())
            line += f";chunk-signature={signature}"
        sent += f"{line}\r\n".encode() + chunk + (b"\r\n" if chunk else b"")
    headers = {"x-amz-decoded-content-length": str(len(data))} if tells_size else {}
    if checksum:
        found = algorithm(checksum)
        line = f"{found.header}:{digest(checksum, data)}"
        sent += line.encode() + newline
        headers["x-amz-trailer"] = found.header
        if signed:
            signature = SEED.of_trailer(signature, hashlib.sha256(f"{line}\n".encode()).hexdigest())
            sent += f"x-amz-trailer-signature:{signature}\r\n".encode()
    said = Payload(chunked=True, trailer=bool(checksum), seed=SEED if signed else None)
    return Case(said, headers, sent + b"\r\n")


def digest(name: str, data: bytes) -> str:
    found = algorithm(name).new()
    found.update(data)
    return base64.b64encode(found.digest()).decode()


# --- stock clients, and examples of AWS


def received(wire: Wire) -> Got:
    """What the engine reads from a signed request."""

    async def work() -> Got:
        call = call_for(wire)
        return await taken(S3Body(call, authenticate(call, secret_of, time.time())))

    return run(work)


@pytest.mark.parametrize("url", ["http://127.0.0.1:7400", "https://s3.example.com"])
@pytest.mark.parametrize("size", [0, 1, 5000, 3_000_000])
def test_bodies_of_boto3_are_read_and_a_changed_byte_is_refused(url: str, size: int) -> None:
    """Goal: bodies of boto3 are read, with a hash over HTTP and in chunks with a trailer over HTTPS; a changed byte is
    refused."""

    data = bytes(range(256)) * (size // 256) + bytes(size % 256)
    wire = Recorder(url).send("put_object", Bucket="photos", Key="a.jpg", Body=data)
    payload, sealed = received(wire)
    assert payload == data
    assert sealed == Sealed(hashlib.md5(data).hexdigest(), {"crc32": digest("crc32", data)})
    if size:
        at = wire.body.index(data[:100])
        wire.body = wire.body[:at] + bytes([wire.body[at] ^ 1]) + wire.body[at + 1 :]
        with pytest.raises(S3Error) as raised:
            received(wire)
        assert raised.value.code in ("XAmzContentSHA256Mismatch", "BadDigest")


def test_checksums_of_boto3_are_read_from_headers_and_trailers() -> None:
    """Goal: each checksum algorithm of boto3 is understood, in a header and in a trailer."""
    for url in ("http://127.0.0.1:7400", "https://s3.example.com"):
        recorder = Recorder(url)
        for name in set(ALGORITHMS) - {"md5", "sha512"}:
            wire = recorder.send(
                "put_object", Bucket="photos", Key="a.jpg", Body=b"hello", ChecksumAlgorithm=name.upper()
            )
            assert list(received(wire).sealed.sums or ()) == [name]


@pytest.mark.parametrize("name", ["put object", "signed chunks", "signed chunks and trailer"])
def test_example_bodies_of_aws_are_accepted_and_refused_once_changed(name: str) -> None:
    example = EXAMPLES[name]
    secrets = {s3_vectors.ACCESS_KEY: s3_vectors.SECRET_KEY}

    async def work(body: bytes) -> Got:
        headers = (
            example.headers | {"Content-Length": str(len(body))} if name == "put object" else example.headers
        )
        call = call_of(example.method, example.target, headers, [body])
        return await taken(S3Body(call, authenticate(call, secrets.get, s3_vectors.NOW)))

    payload, _ = run(lambda: work(example.body))
    assert payload in (b"Welcome to Amazon S3.", b"a" * 66560)
    with pytest.raises(S3Error, match="does not match"):
        run(lambda: work(example.body.replace(b"aaaa", b"aaab").replace(b"S3", b"S4")))


# --- all forms


forms: st.SearchStrategy[dict[str, Any]] = st.fixed_dictionaries(
    {
        "signed": st.booleans(),
        "checksum": st.sampled_from(["", *ALGORITHMS]),
        "tells_size": st.booleans(),
        "newline": st.sampled_from([b"\r\n", b"\n", b"\n\r\n"]),
    }
)


@given(st.binary(max_size=300), st.integers(1, 400), forms, st.lists(st.integers(0, 2000), max_size=5))
def test_a_chunked_body_of_any_form_is_read_wherever_the_network_splits_it(
    data: bytes, size: int, form: dict[str, Any], pieces: list[int]
) -> None:
    """Goal: a body in chunks of any form is read correctly, wherever the network splits it."""
    payload, sealed = in_chunks(data, size, **form).read(pieces)
    assert payload == data
    name = form["checksum"] or "crc64nvme"
    assert sealed == Sealed(hashlib.md5(data).hexdigest(), {name: digest(name, data)})


@given(
    st.binary(min_size=1, max_size=100),
    st.integers(1, 60),
    forms,
    st.integers(0, 10_000),
    st.integers(1, 255),
)
def test_a_changed_byte_is_noticed(
    data: bytes, size: int, form: dict[str, Any], at: int, change: int
) -> None:
    """Goal: a body with a signature or a checksum and one changed byte is refused, unless its payload is still the same."""
    if not form["signed"] and not form["checksum"]:
        form["checksum"] = "crc32"
    case = in_chunks(data, size, **form)
    at %= len(case.sent)
    changed = case.sent[:at] + bytes([case.sent[at] ^ change]) + case.sent[at + 1 :]
    try:
        payload, _ = case._replace(sent=changed).read()
    except (Invalid, S3Error) as error:
        assert error.status in (400, 403)
    else:
        assert payload == data


@given(st.binary(min_size=1, max_size=100), st.integers(1, 60), forms, st.integers(0, 10_000))
def test_a_body_cut_short_is_refused(data: bytes, size: int, form: dict[str, Any], at: int) -> None:
    case = in_chunks(data, size, **form)
    try:
        payload, _ = case._replace(sent=case.sent[: at % len(case.sent)]).read()
    except (Invalid, S3Error) as error:
        assert error.status in (400, 403)
    else:
        assert payload == data  # only the end of the last line is missing, after all of the payload


scraps = st.sampled_from(
    [
        *(b"0", b"5", b"a", b"fffffffffffffffff", b"\r\n", b"\n", b"hello", b":"),
        *(b";chunk-signature=" + b"0" * 64, b"x-amz-checksum-crc32"),
    ]
)


@given(
    st.lists(scraps | st.binary(max_size=10), max_size=20).map(b"".join),
    st.booleans(),
    st.booleans(),
    st.booleans(),
)
def test_random_chunk_framing_raises_no_error_but_400_or_403(
    sent: bytes, signed: bool, trailer: bool, tells_size: bool
) -> None:
    said = Payload(chunked=True, trailer=trailer, seed=SEED if signed else None)
    headers = {"x-amz-decoded-content-length": "5"} if tells_size else {}
    try:
        Case(said, headers, sent).read([3, 7, 11])
    except (Invalid, S3Error) as error:
        assert error.status in (400, 403)


# --- what a client says


def test_the_clients_checksum_algorithm_is_used_and_crc64nvme_by_default() -> None:
    """Goal: the checksum that the client sends is the one computed; without any it is CRC64NVME, as in S3."""
    assert set(plain(b"x").read().sealed.sums or ()) == {"crc64nvme"}
    sent = plain(b"x", x_amz_checksum_sha1=digest("sha1", b"x"))
    assert set(sent.read().sealed.sums or ()) == {"sha1"}


@pytest.mark.parametrize("data", [b"", b"hello", b"hello" * BATCH_BYTES], ids=["empty", "small", "large"])
def test_every_declared_digest_is_checked_against_the_body(data: bytes) -> None:
    right = {
        "Content-MD5": base64.b64encode(hashlib.md5(data).digest()).decode(),
        **{found.header: digest(name, data) for name, found in ALGORITHMS.items()},
    }
    for name, value in right.items():
        assert Case(Payload(), {name: value}, data).read([100, 200_000]).payload == data
        wrong = base64.b64encode(bytes(len(base64.b64decode(value)))).decode()
        if wrong != value:  # the CRC of nothing is 0
            assert Case(Payload(), {name: wrong}, data).error().code == "BadDigest"
    sha256 = hashlib.sha256(data).hexdigest()
    assert Case(Payload(sha256), {}, data).read().payload == data
    assert Case(Payload(sha256), {}, data + b"x").error().code == "XAmzContentSHA256Mismatch"


@pytest.mark.parametrize(
    ("case", "code"),
    [
        (plain(b"x", Content_MD5="bad"), "InvalidDigest"),
        (plain(b"x", Content_MD5=""), "InvalidDigest"),
        (plain(b"x", x_amz_checksum_crc32="bad"), "BadDigest"),
        (plain(b"x", x_amz_checksum_crc99="AAAA"), "InvalidRequest"),
        (plain(b"x", x_amz_checksum_crc32="AAAAAA==", x_amz_checksum_crc32c="AAAAAA=="), "InvalidRequest"),
        (plain(b"x", x_amz_trailer="expires"), "InvalidRequest"),
        (plain(b"x", Content_Length="2"), "IncompleteBody"),
        (Case(Payload(chunked=True), {"x-amz-decoded-content-length": "-1"}, b"0\r\n\r\n"), "InvalidArgument"),
        (Case(Payload(chunked=True), {"x-amz-decoded-content-length": "2"}, b"1\r\nx\r\n0\r\n\r\n"), "IncompleteBody"),
        (Case(Payload(chunked=True), {"x-amz-decoded-content-length": "1"}, b"2\r\nxx\r\n0\r\n\r\n"), "IncompleteBody"),
        (Case(Payload(chunked=True), {}, b""), "IncompleteBody"),
        (Case(Payload(chunked=True), {}, b"1" * MAX_LINE_BYTES), "IncompleteBody"),
        (Case(Payload(chunked=True), {}, b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n"), "MalformedTrailerError"),
        (Case(Payload(chunked=True, trailer=True), {}, b"0\r\n" + b"x" * MAX_TRAILER_BYTES * 2), "MalformedTrailerError"),
        (Case(Payload(chunked=True, trailer=True), {}, b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n"), "MalformedTrailerError"),
        (
            Case(Payload(chunked=True, trailer=True), {"x-amz-trailer": "x-amz-checksum-crc32"}, b"0\r\n\r\n"),
            "MalformedTrailerError",
        ),
    ],
)  # fmt: skip
def test_malformed_digests_lengths_and_trailers_get_their_s3_codes(case: Case, code: str) -> None:
    assert case.error().code == code


def test_the_trailer_of_a_signed_body_needs_a_valid_signature() -> None:
    case = in_chunks(b"hello", 5, signed=True, checksum="crc32")
    start, _, _ = case.sent.partition(b"x-amz-trailer-signature:")
    for end in (b"\r\n", b"x-amz-trailer-signature:" + b"0" * 64):
        assert case._replace(sent=start + end).error().code == "SignatureDoesNotMatch"


def test_an_empty_body_may_have_no_chunks() -> None:
    """Goal: an empty body without even a last chunk is accepted: minio-go sends it so."""
    headers = {"x-amz-decoded-content-length": "0"}
    assert Case(Payload(chunked=True, seed=SEED), headers, b"").read().payload == b""


def test_a_body_that_has_not_been_read_cannot_be_sealed() -> None:
    async def work() -> None:
        call = call_of("PUT", "/photos/a", {"Content-Length": "5"}, [b"hello"])
        body = S3Body(call, Signed("key", Payload(), False, call.request.headers))
        with pytest.raises(S3Error, match="does not have the announced length"):
            body.seal()
        with pytest.raises(S3Error, match="too long for this operation"):
            await body.read_all(4)

    run(work)


@pytest.mark.parametrize("chunked", [False, True])
def test_a_body_whose_length_is_not_given_has_the_same_limit(chunked: bool) -> None:
    """Goal: a body without a declared length is counted while it is read, and gets EntityTooLarge beyond the limit."""
    pieces = [b"258\r\n" + b"x" * 600 + b"\r\n"] * 2 + [b"0\r\n\r\n"] if chunked else [b"x" * 600] * 2

    async def read(most: int) -> int:
        call = call_of("PUT", "/photos/a", {"Transfer-Encoding": "chunked"}, pieces)
        body = S3Body(call, Signed("key", Payload(chunked=chunked), False, call.request.headers), most)
        return len((await taken(body)).payload)

    assert run(lambda: read(1200)) == 1200
    with pytest.raises(S3Error) as raised:
        run(lambda: read(1199))
    assert raised.value.code == "EntityTooLarge"


@pytest.mark.parametrize("checksum", ALGORITHMS)
@pytest.mark.parametrize("signed", [False, True])
def test_hashing_in_buffers_checks_as_much_as_hashing_while_reading(signed: bool, checksum: str) -> None:
    """Goal: `hash_in_buffers` gives the same ETag and checksum, and a changed byte is still found."""
    case = in_chunks(bytes(range(251)) * 5000 + b"the end", 65536, signed=signed, checksum=checksum)

    async def sealed(sent: bytes) -> Sealed:
        call = call_of("PUT", "/photos/a", case.headers, [sent])
        body = S3Body(call, Signed("key", case.said, False, call.request.headers))
        hash_chunk = body.hash_in_buffers(BATCH_BYTES)
        assert hash_chunk is not None
        view = memoryview(await body.read())
        await asyncio.gather(
            *(hash_chunk(view[at : at + BATCH_BYTES]) for at in range(0, len(view), BATCH_BYTES))
        )
        return body.seal()

    assert run(lambda: sealed(case.sent)) == case.read().sealed
    with pytest.raises(S3Error) as refused:
        run(lambda: sealed(case.sent.replace(b"the end", b"the End")))
    assert refused.value.code == ("SignatureDoesNotMatch" if signed else "BadDigest")
