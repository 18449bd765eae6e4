"""Targets for the parts of a request: chunked bodies, signatures, ranges."""

import io
import re
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl, unquote_to_bytes

from botocore.auth import HmacV1Auth, S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from peer.gateway.http.ranges import parse_range
from peer.gateway.s3.auth.signature import V4, authenticate, authenticate_form, signed_form
from peer.gateway.s3.payload import MAX_LINE_BYTES, Chunks
from tests.support.fuzz.target import attempt, refused, target
from tests.support.s3.calls import ACCESS_KEY, SECRET_KEY, call_of, secret_of

# --- chunked bodies


def _decoded(data: bytes, signed: bool, step: int) -> tuple[bytes, Any]:
    decoder = Chunks(signed)
    items = [item for at in range(0, len(data), step) for item in decoder.feed(data[at : at + step])]
    return b"".join(item for item in items if not isinstance(item, str)), decoder.end()


def _unchunked(data: bytes) -> tuple[bytes, bytes]:
    """The reference: payload and trailer. It raises if the body is malformed."""
    stream, payload = io.BytesIO(data), bytearray()
    while size := int(stream.readline(MAX_LINE_BYTES).partition(b";")[0], 16):
        payload += stream.read(size)
        assert stream.read(2) == b"\r\n"
    return bytes(payload), stream.read()


_SIGNED = ";chunk-signature=" + "a" * 64


@target(
    1 << 17,
    [
        "5\r\nhello\r\nA;x=y\r\n01234\r\n789\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n",
        f"1{_SIGNED}\r\na\r\n0{_SIGNED}\r\na:b\r\nx-amz-trailer-signature:abc\r\n\r\n",
    ],
)
def chunks(data: bytes) -> None:
    """The result is the reference's, wherever the network cuts the body."""
    for signed in (False, True):
        whole, cut = (attempt(_decoded, data, signed, step) for step in (len(data) + 1, len(data) % 7 + 1))
        assert (refused(whole) and refused(cut)) or whole == cut
        if not refused(whole):
            payload, trailer = _unchunked(data)
            assert whole[0] == payload
            for name, _, value in (line.partition(b":") for line in trailer.splitlines()):
                if re.fullmatch(rb"x-amz-checksum-[a-z0-9]+", name):
                    assert whole[1].headers[name.decode()] == value.strip().decode()
    if data:
        assert _decoded(b"%x\r\n%s\r\n0\r\n\r\n" % (len(data), data), False, 50)[0] == data


# --- signatures

_DATE, _NOW_S = "20270101T000000Z", datetime(2027, 1, 1, tzinfo=UTC).timestamp()
_SCOPE = f"{ACCESS_KEY}/20270101/r/s3/aws4_request"
_KEYS = Credentials(ACCESS_KEY, SECRET_KEY)


def _v4(query: str, headers: dict[str, str]) -> str:
    request, signer = AWSRequest("GET", f"http://h/b/k?{query}", headers), S3SigV4Auth(_KEYS, "s3", "r")
    request.context["timestamp"] = _DATE
    canonical = signer.canonical_request(request).rpartition("\n")[0] + "\nUNSIGNED-PAYLOAD"
    return signer.signature(signer.string_to_sign(request, canonical), request)


def _v2(time: str) -> str:
    return HmacV1Auth(_KEYS).sign_string(f"GET\n\n\n{time}\nx-amz-acl:a b\n/b/k?versionId=1")


def _signed_requests() -> list[str]:
    """One request, signed by botocore in four ways: its target, then a line for each header."""
    few = {"host": "h", "x-amz-acl": "a b"}
    more = few | {"x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": _DATE}
    claim = f"{V4} Credential={_SCOPE}, SignedHeaders={';'.join(more)}, Signature={_v4('versionId=1', more)}"
    query = f"&X-Amz-Algorithm={V4}&X-Amz-Credential={_SCOPE.replace('/', '%2F')}&X-Amz-Date={_DATE}"
    query += "&X-Amz-Expires=60&X-Amz-SignedHeaders=host%3Bx-amz-acl"
    date = "Fri, 01 Jan 2027 00:00:00 +0000"
    ways = (
        ("", more | {"authorization": claim}),
        (f"{query}&X-Amz-Signature={_v4(f'versionId=1{query}', few)}", few),
        ("", few | {"date": date, "authorization": f"AWS {ACCESS_KEY}:{_v2(date)}"}),
        (f"&AWSAccessKeyId={ACCESS_KEY}&Expires=1900000000&Signature={_v2('1900000000')}", few),
    )
    return [
        "\n".join([f"/b/k?versionId=1{query}", *map(":".join, headers.items())]) for query, headers in ways
    ]


_REQUESTS = _signed_requests()
_FORM = f"/b\npolicy:e30=\nx-amz-algorithm:{V4}\nx-amz-credential:{_SCOPE}\nx-amz-date:{_DATE}\nx-amz-signature:00"


@target(32 << 10, [*_REQUESTS, _FORM, f"/b\npolicy:e30=\nawsaccesskeyid:{ACCESS_KEY}\nsignature:00"])
def signatures(data: bytes) -> None:
    """Only the request that was signed passes, and a refusal is not much larger than its request."""
    text = data.decode(errors="surrogateescape")
    url, *lines = text.split("\n")
    pairs = [line.partition(":")[::2] for line in lines]
    headers = [(name, value.strip(" \t")) for name, value in pairs if re.fullmatch("[A-Za-z0-9-]+", name)]
    result = attempt(authenticate, call_of("GET", url, headers), secret_of, _NOW_S)
    assert text not in _REQUESTS or result.access_key == ACCESS_KEY
    if refused(result):
        assert len(result.fields.get("CanonicalRequest", "")) <= 8 * len(data)
    elif result.access_key is not None:
        path, _, query = url.partition("?")
        assert unquote_to_bytes(path) == b"/b/k" and dict(parse_qsl(query))["versionId"] == "1"
        assert [value.split() for value in result.headers.getall("x-amz-acl")] == [["a", "b"]]
    fields = {name: value.encode(errors="replace").decode() for name, value in headers}
    assert attempt(authenticate_form, fields, secret_of) != ACCESS_KEY
    attempt(signed_form, fields, ACCESS_KEY, {})


# --- ranges


@target(
    16 << 10, ["bytes=0-9", "bytes=5-", "bytes=-3", "bytes=0-0, 2-3", "items=1-2", "Bytes= 007-" + "9" * 30]
)
def ranges(data: bytes) -> None:
    """A single range selects what a slice of Python does."""
    header = data.decode(errors="surrogateescape")
    single = re.fullmatch("bytes=([0-9]{0,99})-([0-9]{0,99})", header)
    for size in (0, 1, 10, 1 << 42):
        span = attempt(parse_range, header, size)
        if not refused(span):
            assert 0 <= span.start < span.stop <= size if span.partial else span[:2] == (0, size)
        if single:
            first, last = single.groups()
            start = int(first) if first else max(0, size - int(last or 0))
            expected = range(size)[start : int(last) + 1 if first and last else None]
            if not size and not first and int(last or 0):
                assert span == (0, 0, False)
            else:
                assert span == (expected.start, expected.stop, True) if expected else refused(span)
