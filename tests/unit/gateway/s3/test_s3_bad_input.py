"""Goal: the S3 port answers every request in time, and with an answer that S3 defines. A refused request changes nothing,
and what an accepted one stores can be read.

Each example takes a valid request for one of the router's operations and spoils its query, headers, body, chunks, date or
signature.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import quote, unquote
from xml.etree import ElementTree

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from peer.base import failures
from peer.gateway.s3.errors import CODES
from tests.support.effort import examples, few
from tests.support.s3.inside import ACCESS_KEY, HOST, Answer, SimS3, presigned, request_of
from tests.support.s3.valid import OPERATIONS, Request, S3Port, valid


def test_any_utf8_key_can_be_stored_listed_read_copied_and_deleted() -> None:
    """Goal: every key of 1 to 1,024 bytes of UTF-8 can be stored, listed, read, copied and deleted, and is never confused
    with another one. Other keys are refused."""
    characters = [
        *map(chr, (*range(0x21), *range(0x7F, 0xA1))),
        *"\u2028\u202e\ufdd0\ufeff\ufffe\uffff\U0010ffff",
    ]
    keys = [
        *(f"k{character}" for character in characters),
        *(
            ".",
            "..",
            "/",
            "//",
            "a//b",
            "a/../b",
            "a/./b",
            "/a",
            "a/",
            "a%2Fb",
            "a+b",
            "a b",
            "?",
            "#",
            "&<>\"'",
            "é",
            "e\u0301",
        ),
        *("a" * 1024, "é" * 512, "a\\b", "-rf", "~", "*"),
    ]
    with S3Port() as place:
        ask = place.port.ask

        def listed(more: str = "&encoding-type=url") -> list[str]:
            page = ElementTree.fromstring(ask("GET", f"/keys?list-type=2{more}").body)
            return [key.text or "" for key in page.iterfind("{*}Contents/{*}Key")]

        place.port.run(place.port.objects.buckets.create("keys", 4))
        for key in keys:
            assert ask("PUT", f"/keys/{quote(key, safe='')}", body=key.encode()).status == 200, repr(key)
        assert [unquote(key) for key in listed()] == sorted(keys)
        assert len(listed("")) == len(keys)  # readable, although XML cannot hold all of them
        for key in keys:
            path = f"/keys/{quote(key, safe='')}"
            assert ask("GET", path).body == key.encode()
            assert ask("PUT", "/box/copy", {"x-amz-copy-source": path}).status == 200, repr(key)
            assert ask("GET", "/box/copy").body == key.encode()
            assert ask("DELETE", path).status == 204
            assert ask("GET", path).status == 404
        assert listed() == []
        before = place.port.rows()
        for wrong in ("%FF", "a%ED%A0%80", "%C0%AF", "%F4%90%80%80", "a" * 1025, "%", "%4", "%zz"):
            answer = ask("PUT", f"/keys/{wrong}", body=b"bytes")
            assert (answer.status, answer.code in CODES) == (400, True), wrong
        assert place.port.rows() == before


def test_values_that_no_header_can_hold_are_refused() -> None:
    """Goal: the query of a presigned URL can set a header to any characters. A value that no header of an answer can hold
    is refused."""
    with S3Port() as place:

        def ask(method: str, *query: tuple[str, str]) -> Answer:
            target = presigned(method, "/box/new", query, place.port.date)
            return place.port.send(request_of(method, target, {"Host": HOST, "Content-Length": "0"}, b""))

        for name, value in (
            ("content-type", "a\r\nX: y"),
            ("cache-control", "\x7f"),
            ("x-amz-meta-a", "\x01"),
            ("x-amz-meta-a b: c", "d"),
        ):
            answer = ask("PUT", (name, value))
            assert (answer.status, answer.code) == (400, "InvalidArgument"), name
        assert place.stored() == place.rows
        assert ask("PUT", ("content-type", "text/ü"), ("x-amz-meta-a", "b\tc")).status == 200
        assert ask("GET").headers["x-amz-meta-a"] == "b\tc"
        answer = ask("GET", ("response-content-type", "a\r\nX: y"))
        assert (answer.status, answer.code) == (400, "InvalidArgument")


def test_an_object_locked_beyond_the_year_9999_can_be_read() -> None:
    """Goal: an object that is locked until after the year 9999 can be read. The header then has the last second of 9999."""
    with S3Port() as place:
        until = "9999-12-31T23:59:59-12:00"
        body = f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>"
        assert place.port.ask("PUT", "/box/a?retention", body=body.encode()).status == 200
        told = place.port.ask("HEAD", "/box/a").headers["x-amz-object-lock-retain-until-date"]
        assert told == "9999-12-31T23:59:59.000Z"


# --- spoiled requests

ALL = sorted({name for one in OPERATIONS for name in one.takes})
HEADERS = [
    *("Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Length", "Content-MD5", "Content-Type", "Date"),
    *("Expires", "Host", "If-Match", "If-Modified-Since", "If-None-Match", "If-Range", "If-Unmodified-Since", "Origin"),
    *("Range", "amz-sdk-invocation-id", "x-amz-bypass-governance-retention", "x-amz-checksum-algorithm"),
    *("x-amz-checksum-crc32", "x-amz-checksum-mode", "x-amz-checksum-type", "x-amz-content-sha256", "x-amz-date"),
    *("x-amz-decoded-content-length", "x-amz-expected-bucket-owner", "x-amz-if-match-size", "x-amz-meta-a"),
    *("x-amz-storage-class", "x-amz-trailer", "x-amz-write-offset-bytes", "x-request-id"),
]  # fmt: skip
VALUES_THAT_SPOIL = [
    *("", " ", "0", "1", "-1", "2", "1001", "10001", "1.5", "1e9", "0x10", "٣", "99999999999999999999", "9" * 5000),
    *("*", "a", "a=b&c=d", "a=b&a=c", "null", "url", "true", "TRUE", "bytes", "ON", "COMPLIANCE", "GOVERNANCE"),
    *("bytes=0-1", "bytes=9-", "bytes=-0", "bytes=-1", "bytes=1-0", "bytes=0-99999999999999999999", "bytes=0-1,3-4"),
    *("REPLACE", "COPY", "CRC32", "FULL_OBJECT", "COMPOSITE", "AAAAAA==", "ETag,Checksum", "public-read"),
    *("/box/a", "box/a?versionId=null", "/box/%FF", "/box/%00", "/box", "//", "%zz", "%", "+", "x-amz-checksum-crc32"),
    *("Thu, 01 Jan 1970 00:00:00 GMT", "Thu, 99 Jan 99999 00:00:00 GMT", "Thu, 01 Jan 0001 00:00:00 +2359"),
    *("20260101T000000Z", "99991231T235959Z", "00010101T000000Z", "20261399T996099Z", "9999-12-31T23:59:59-23:59"),
    *("0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59Z", "UNSIGNED-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"),
    *("STREAMING-UNSIGNED-PAYLOAD-TRAILER", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", "0" * 64),
    *("\x01", "\x7f", "é", "\U0001f40c", "\udcff", "\ufffe", "../..", "a" * 1025, '"', "'", "<a>", "[" * 3000, "{}"),
]  # fmt: skip
values = st.sampled_from(VALUES_THAT_SPOIL)
KEYS = [
    "",
    "/",
    "//",
    ".",
    "..",
    "../a",
    "a/../b",
    "%00",
    "%01",
    "%FF",
    "%ED%A0%80",
    "%zz",
    "%",
    "a" * 1025,
    "\udcff",
    "%0D%0A",
]
SCRAPS = [
    *(b"<", b">", b"&", b"&#0;", b"&a;", b"</Rule>", b"<Key>", b"<![CDATA[", b"]]>", b"<!--", b"<?x ?>", b"\0", b"\xff"),
    *(b'<!DOCTYPE a [<!ENTITY a "aaaa">]>', b'<!DOCTYPE a SYSTEM "x">', b"<a>" * 3000, b" " * (3 << 20)),
    *(b"\r\n", b"--form", b"--form--", b'"', b"{", b"}", b"[" * 3000),
]  # fmt: skip
ZEROS = b"0" * 64
FRAMES = [
    b"",
    b"0",
    b"0\r\n",
    b"-5\r\nabcde\r\n0\r\n\r\n",
    b"5\r\nabc",
    b"5\r\nabcde0\r\n\r\n",
    b"5\r\nabcde\r\n",
    b"5\nabcde\n0\n\n",
    b"5\r\nabcdefgh\r\n0\r\n\r\n",
    b"ffffffffffffffff\r\nabcde\r\n0\r\n\r\n",
    b"fffffffffffffffff\r\na",
    b"5;chunk-signature=0\r\nabcde\r\n0\r\n\r\n",
    b"5;chunk-signature=%s\r\nabcde\r\n0;chunk-signature=%s\r\n\r\n" % (ZEROS, ZEROS),
    b"5\r\nabcde\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n",
    b"0\r\n\xff:\xff\r\n\r\n",
    b"0\r\n" + b"a:b\r\n" * 5000,
    b"x" * 5000,
]


class Spoiled(NamedTuple):
    """A request to sign, and what is changed after it was signed."""

    request: Request
    after: tuple[tuple[str, str], ...] = ()
    """Headers that are set after signing."""
    cut: int = 0
    """How many bytes at the end of the body are not sent."""
    way: str = "header"
    """Where the signature is put. `header`: in the Authorization header. `url`: in the query, together with all other
    headers. `nowhere`: the request is not signed, because its query already has a false signature."""


def _put(pairs: tuple[tuple[str, str], ...], name: str, value: str) -> tuple[tuple[str, str], ...]:
    """The pairs with `name` set to `value`. Upper and lower case of names do not matter."""
    return (*((old, kept) for old, kept in pairs if old.lower() != name.lower()), (name, value))


def _texts(body: bytes) -> list[tuple[int, int]]:
    """The start and end of each text in an XML document, and of its outermost elements."""
    return [match.span(1) for match in re.finditer(rb">([^<>]+)<", body)] + [
        match.span(1) for match in re.finditer(rb"(<(\w+)>.*</\2>)", body)
    ]


@st.composite
def spoiled(draw: st.DrawFn) -> Spoiled:
    """The valid request of some operation, spoiled in up to three ways."""
    operation = draw(st.sampled_from(OPERATIONS))
    request = valid(operation)
    after: tuple[tuple[str, str], ...] = ()
    cut = 0
    signed = "header"
    ways = [
        "taken",
        "taken",
        "any",
        "header",
        "text",
        "scrap",
        "cut body",
        "frames",
        "key",
        "after",
        "signature",
        "cut",
        "url",
        "presigned",
    ]
    for way in draw(st.lists(st.sampled_from(ways), min_size=1, max_size=3)):
        match way:
            case "taken" | "any":
                name = draw(
                    st.sampled_from(sorted(operation.takes) if way == "taken" and operation.takes else ALL)
                )
                if name.startswith("x-amz-"):
                    request = request._replace(headers=_put(request.headers, name, draw(values)))
                else:
                    request = request._replace(query=_put(request.query, name, draw(values)))
            case "header":
                name = draw(st.sampled_from(HEADERS))
                request = request._replace(headers=_put(request.headers, name, draw(values)))
            case "text" if _texts(request.body):
                start, stop = draw(st.sampled_from(_texts(request.body)))
                text = request.body[start:stop]
                new = draw(
                    values.map(lambda value: value.encode("utf-8", "surrogateescape")) | st.just(text * 2)
                )
                request = request._replace(body=request.body[:start] + new + request.body[stop:])
            case "scrap":
                at = draw(st.integers(0, len(request.body)))
                scrap = draw(st.sampled_from(SCRAPS))
                request = request._replace(body=request.body[:at] + scrap + request.body[at:])
            case "cut body":
                request = request._replace(body=request.body[: draw(st.integers(0, len(request.body)))])
            case "frames":
                said = draw(st.sampled_from([value for value in VALUES_THAT_SPOIL if "STREAMING" in value]))
                length = draw(st.sampled_from(["5", "0", "-1", "99999999999999999999", "8"]))
                headers = _put(request.headers, "x-amz-content-sha256", said)
                headers = _put(headers, "x-amz-decoded-content-length", length)
                request = request._replace(headers=headers, body=draw(st.sampled_from(FRAMES)))
            case "key":
                path = f"/{draw(st.sampled_from(['box', 'none', '%FF', '']))}/{draw(st.sampled_from(KEYS))}"
                request = request._replace(path=path)
            case "after":
                after = _put(after, draw(st.sampled_from([*HEADERS, "Authorization"])), draw(values))
            case "signature":
                claim = draw(st.sampled_from(CLAIMS))
                after = _put(after, "Authorization", claim)
            case "method":
                methods = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS", "PATCH", "TRACE", "get"]
                request = request._replace(method=draw(st.sampled_from(methods)))
            case "cut":
                cut = draw(st.integers(1, 20))
            case "presigned":
                signed = "url"
            case "url":
                signed, query = "nowhere", draw(st.sampled_from([URL, OLD_URL]))
                name = draw(st.sampled_from(query))[0]
                request = request._replace(query=request.query + _put(query, name, draw(values)))
    return Spoiled(request, after, cut, signed)


URL = (
    ("X-Amz-Algorithm", "AWS4-HMAC-SHA256"),
    ("X-Amz-Credential", f"{ACCESS_KEY}/20261118/us-east-1/s3/aws4_request"),
    ("X-Amz-Date", "20261118T110000Z"),
    ("X-Amz-Expires", "3600"),
    ("X-Amz-SignedHeaders", "host"),
    ("X-Amz-Signature", "0" * 64),
)
OLD_URL = (("AWSAccessKeyId", ACCESS_KEY), ("Expires", "1900000000"), ("Signature", "AAAA"))
SCOPE = f"Credential={ACCESS_KEY}/20261118/us-east-1/s3/aws4_request"
CLAIMS = [
    *(
        "AWS4-HMAC-SHA256",
        "AWS4-HMAC-SHA256 ",
        "AWS a:b",
        "AWS4-ECDSA-P256-SHA256 a",
        "Basic YTpi",
        "Bearer a",
        ",",
        "=",
    ),
    *(f"AWS4-HMAC-SHA256 {SCOPE}", f"AWS4-HMAC-SHA256 {SCOPE}, SignedHeaders=host, Signature=0"),
    f"AWS4-HMAC-SHA256 {SCOPE}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}",
    f"AWS4-HMAC-SHA256 {SCOPE}, SignedHeaders=;;, Signature=é",
    f"AWS4-HMAC-SHA256 Credential=a/b, SignedHeaders=host, Signature={'0' * 64}",
    f"AWS4-HMAC-SHA256 Credential=////, SignedHeaders=host, Signature={'0' * 64}",
    f"AWS4-HMAC-SHA256 Credential=é/20261118/us-east-1/s3/aws4_request, SignedHeaders=host, Signature={'0' * 64}",
]


READ = [
    *(
        "/",
        "/new",
        "/box",
        "/box?versions",
        "/box?uploads",
        "/box?acl",
        "/box?cors",
        "/box?website",
        "/box?lifecycle",
        "/box?notification",
        "/box?object-lock",
    ),
    *(
        "/box?policy",
        "/box?tagging",
        "/box/a",
        "/box/a?acl",
        "/box/a?legal-hold",
        "/box/a?retention",
        "/box/a?tagging",
    ),
    "/box/of%20a%20form",
]
"""What is read after a request has changed something: none of it may fail with a server error."""


class Places:
    """Provides a `S3Port` for each request. It is replaced when a request has changed something in it, or after 500 virtual
    seconds."""

    def __init__(self) -> None:
        self._place: S3Port | None = None

    def take(self) -> S3Port:
        place = self._place
        if place is not None and (place.stored() != place.rows or place.port.loop.time() > 500):
            self.close()
        if self._place is None:
            self._place = S3Port()
        return self._place

    def close(self) -> None:
        place, self._place = self._place, None
        if place is not None:
            place.port.close()


@pytest.fixture(scope="module")
def places() -> Iterator[Places]:
    found = Places()
    yield found
    found.close()


def check(places: Places, sent: Spoiled) -> None:
    """Send the request. Check the answer, and that a refused request has changed nothing."""
    place = places.take()
    request = place.real(sent.request)
    headers, target = dict(request.headers), request.target
    if sent.way == "header":
        headers = place.port.signed(request.method, target, headers, request.body)
    else:
        if sent.way == "url":
            query = {name: value for name, value in request.query if name not in headers} | headers
            target, headers = presigned(request.method, request.path, query.items(), place.port.date), {}
        headers = {"Host": HOST, "Content-Length": str(len(request.body))} | headers
    for name, value in sent.after:
        headers = dict(_put(tuple(headers.items()), name, value))
    whole = request_of(request.method, target, headers, request.body)
    answer = place.port.send(whole[: len(whole) - min(sent.cut, len(request.body))])
    told = (request, answer)
    assert answer.status < 500 or answer.status == 501, told
    if answer.status >= 400 and answer.body:
        assert ElementTree.fromstring(answer.body).tag == "Error", told
        assert CODES[answer.code][0] == answer.status, told
    if answer.status >= 300:
        assert place.stored() == place.rows, told
    elif place.stored() != place.rows:
        for path in READ:
            read = place.port.ask("GET", path)
            assert read.status < 500, (told, path, read)
    assert failures.FAILURES.latest() == [], told


def test_the_valid_request_of_each_operation_is_accepted(places: Places) -> None:
    """Goal: the valid request of each operation succeeds. The only exceptions are a setting that the bucket does not have,
    and encryption that is off."""
    for operation in OPERATIONS:
        place = places.take()
        request = place.real(valid(operation))
        answer = place.port.ask(request.method, request.target, dict(request.headers), request.body)
        unset = answer.status == 404 and ("NoSuch" in answer.code or answer.code.endswith("NotFoundError"))
        refused = b"master key" in answer.body
        assert answer.status < 300 or unset or refused, (request, answer)


@settings(
    max_examples=examples(150), derandomize=True, database=None, suppress_health_check=list(HealthCheck)
)
@given(spoiled())
def test_spoiled_requests_get_s3_answers_and_refused_ones_change_nothing(
    places: Places, sent: Spoiled
) -> None:
    """Goal: each of 150 spoiled requests gets an answer that S3 defines, and a refused one changes nothing. They are the
    same in every run."""
    check(places, sent)


@pytest.mark.soak
@settings(max_examples=few(200, 5000), database=None, suppress_health_check=list(HealthCheck))
@given(spoiled())
def test_thousands_of_random_spoiled_requests_get_s3_answers(places: Places, sent: Spoiled) -> None:
    """Goal: each of 5,000 spoiled requests gets an answer that S3 defines, and a refused one changes nothing. They are
    different in every run."""
    check(places, sent)


def test_odd_prefixes_deep_nesting_and_endless_fields_get_proper_answers() -> None:
    """Goal: a NUL at the end of a prefix, deep nesting, an empty part number and endless fields get their proper answers."""
    nested = b"<And>" * 2000 + b"</And>" * 2000
    rules = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter>%b</Filter></Rule></LifecycleConfiguration>"
    fields = b'--b\r\nContent-Disposition: form-data; name="same"\r\n\r\n\r\n' * 200 + b"--b--\r\n"
    with SimS3() as port:
        assert port.ask("PUT", "/box").status == port.ask("PUT", "/box/key", body=b"x").status == 200
        answers = [
            port.ask("GET", "/?prefix=b%00"),
            port.ask("GET", "/?prefix=b%EE%80%80"),  # U+E000, which follows the surrogates
            port.ask("PUT", "/box?lifecycle", body=rules % nested),
            port.ask("PUT", "/box?policy", body=b"[" * 9000 + b"]" * 9000),
            port.ask("GET", "/box/key?partNumber="),
            port.ask("POST", "/box", {"Content-Type": "multipart/form-data; boundary=b"}, fields),
        ]
    codes = ["", "", "MalformedXML", "MalformedPolicy", "InvalidArgument", "MaxPostPreDataLengthExceeded"]
    assert [answer.code for answer in answers] == codes
