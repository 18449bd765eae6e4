"""Goal: the S3 port recognises who signed a request of any stock client, and never takes one sender for another."""

import base64
import json
import time
from datetime import UTC, datetime
from itertools import permutations
from typing import Any
from urllib.parse import quote, urlsplit

import pytest
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from hypothesis import example, given
from hypothesis import strategies as st

from peer.gateway.s3.auth.signature import MAX_SKEW_S, Signed, authenticate, authenticate_form
from peer.gateway.s3.errors import S3Error
from tests.support.s3 import vectors as s3_vectors
from tests.support.s3.calls import ACCESS_KEY, SECRET_KEY, Recorder, Wire, call_for, call_of, secret_of
from tests.support.s3.vectors import EXAMPLES, Example

KEY = "a b/ü+(~)'=&"
REQUESTS: list[tuple[str, dict[str, Any]]] = [
    ("list_buckets", {}),
    ("create_bucket", {"Bucket": "photos"}),
    ("head_bucket", {"Bucket": "photos"}),
    ("list_objects", {"Bucket": "photos", "Delimiter": "/"}),
    ("list_objects_v2", {"Bucket": "photos", "Prefix": "day=1/ +", "Delimiter": "/"}),
    ("list_object_versions", {"Bucket": "photos", "KeyMarker": KEY}),
    ("get_bucket_tagging", {"Bucket": "photos"}),
    ("delete_objects", {"Bucket": "photos", "Delete": {"Objects": [{"Key": "x"}]}}),
    ("put_object", {"Bucket": "photos", "Key": KEY, "Body": b"x" * 100, "Metadata": {"a": "b   c"}}),
    ("put_object", {"Bucket": "photos", "Key": KEY, "ContentType": "text/plain", "Tagging": "a=b&c=d"}),
    ("get_object", {"Bucket": "photos", "Key": "x//y/../z", "Range": "bytes=0-1", "VersionId": "null"}),
    ("copy_object", {"Bucket": "photos", "Key": "copy", "CopySource": {"Bucket": "photos", "Key": KEY}}),
    ("create_multipart_upload", {"Bucket": "photos", "Key": KEY}),
    ("upload_part", {"Bucket": "photos", "Key": KEY, "UploadId": "a/b=", "PartNumber": 1, "Body": b"x"}),
]  # fmt: skip


def caught(example: Wire | Example, now: float | None = None) -> S3Error:
    """The error with which a request is refused."""
    call = call_of(example.method, example.target, example.headers)
    with pytest.raises(S3Error) as raised:
        authenticate(call, secret_of, time.time() if now is None else now)
    return raised.value


# --- examples of AWS


@pytest.mark.parametrize("name", EXAMPLES)
def test_examples_of_aws_are_accepted_only_with_their_secret(name: str) -> None:
    example = EXAMPLES[name]
    secrets = {s3_vectors.ACCESS_KEY: s3_vectors.SECRET_KEY}
    call = call_of(example.method, example.target, example.headers)
    assert authenticate(call, secrets.get, s3_vectors.NOW).access_key == s3_vectors.ACCESS_KEY
    other = {s3_vectors.ACCESS_KEY: s3_vectors.SECRET_KEY + "x"}
    with pytest.raises(S3Error, match="signature we calculated"):
        authenticate(call, other.get, s3_vectors.NOW)


def test_the_version_2_example_of_aws_is_accepted_for_its_bucket_until_it_expires() -> None:
    example = s3_vectors.VERSION_2
    call = call_of(example.method, example.target, example.headers)
    secrets = {s3_vectors.ACCESS_KEY: s3_vectors.SECRET_KEY}
    signed = authenticate(call, secrets.get, 1175139620, host_bucket="johnsmith")
    assert signed.access_key == s3_vectors.ACCESS_KEY
    with pytest.raises(S3Error, match="signature we calculated"):
        authenticate(call, secrets.get, 1175139620, host_bucket="elsewhere")
    with pytest.raises(S3Error, match="Request has expired"):
        authenticate(call, secrets.get, 1175139621, host_bucket="johnsmith")


# --- boto3


@pytest.mark.parametrize("url", ["http://127.0.0.1:7400", "https://s3.example.com"])
def test_requests_of_boto3_are_accepted_and_refused_once_changed(url: str) -> None:
    recorder = Recorder(url)
    for operation, arguments in REQUESTS:
        wire = recorder.send(operation, **arguments)
        signed = authenticate(call_for(wire), secret_of, time.time())
        assert (signed.access_key, signed.presigned) == (ACCESS_KEY, False), operation
        wire.target += "&x=1" if "?" in wire.target else "?x=1"
        assert caught(wire).code == "SignatureDoesNotMatch", operation


def presigned(recorder: Recorder, operation: str, arguments: dict[str, Any], method: str) -> Wire:
    """The request of somebody who was given a presigned URL."""
    url = urlsplit(recorder.client.generate_presigned_url(operation, Params=arguments, HttpMethod=method))
    return Wire(method=method, target=f"{url.path}?{url.query}", headers={"Host": url.netloc}, body=b"")


@pytest.mark.parametrize("version", ["s3", "s3v4"])
@pytest.mark.parametrize("style", ["path", "virtual"])
def test_presigned_urls_of_boto3_are_accepted_until_changed_or_expired(version: str, style: str) -> None:
    """Goal: presigned URLs of versions 2 and 4 are accepted, and refused once they are changed or expired."""
    recorder = Recorder("https://s3.example.com", signature_version=version, s3={"addressing_style": style})
    bucket = "photos" if style == "virtual" else ""
    for operation, method, arguments in (
        ("get_object", "GET", {"Key": KEY}),
        ("get_object", "GET", {"Key": KEY, "ResponseContentType": "a/b; c", "VersionId": "x+y"}),
        ("head_object", "HEAD", {"Key": "a//b"}),
        ("put_object", "PUT", {"Key": KEY}),
        ("list_objects_v2", "GET", {"Prefix": "a b"}),
        ("upload_part", "PUT", {"Key": KEY, "UploadId": "a/b=", "PartNumber": 1}),
        ("get_bucket_tagging", "GET", {}),
    ):
        wire = presigned(recorder, operation, {"Bucket": "photos"} | arguments, method)
        assert ("X-Amz-Signature" in wire.target) == (version == "s3v4")
        call = call_for(wire)
        signed = authenticate(call, secret_of, time.time(), bucket)
        assert (signed.access_key, signed.presigned) == (ACCESS_KEY, True), operation
        for change in ("method", "target", "headers", "time"):
            call, now = call_for(wire), time.time()
            if change == "method":
                call.method = "DELETE"
            elif change == "target":
                call = call_of(method, wire.target.replace("/", "/x", 1), wire.headers)
            elif change == "headers":
                call = call_of(method, wire.target, wire.headers | {"x-amz-copy-source": "/secret/key"})
            else:
                now += 3601
            with pytest.raises(S3Error) as raised:
                authenticate(call, secret_of, now, bucket)
            assert raised.value.status == 403, (operation, change)


def test_a_header_signed_into_a_url_overrides_the_one_that_is_sent() -> None:
    """Goal: a header that the URL was signed with wins over the one that its user sends."""
    arguments = {
        "Bucket": "photos",
        "Key": "a",
        "ContentType": "text/plain",
        "Metadata": {"Who": "me", "b": "c d"},
    }
    wire = presigned(Recorder(), "put_object", arguments, "PUT")
    call = call_of("PUT", wire.target, wire.headers | {"Content-Type": "text/html", "If-None-Match": "*"})
    headers = authenticate(call, secret_of, time.time()).headers
    assert headers["Content-Type"] == "text/plain"
    assert (headers["x-amz-meta-who"], headers["x-amz-meta-b"], headers["If-None-Match"]) == (
        "me",
        "c d",
        "*",
    )


def test_the_empty_body_checksum_in_a_url_of_the_javascript_sdk_is_ignored() -> None:
    """Goal: the checksum of an empty body, which that SDK puts into every presigned URL for uploads, is ignored."""
    target = sign(
        "PUT", "/photos/a?x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32", url=True
    ).target
    headers = authenticate(call_of("PUT", target, {"Host": "h"}), secret_of, time.time()).headers
    assert "x-amz-checksum-crc32" not in headers


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_forms_of_boto3_are_accepted_and_refused_once_changed(version: str) -> None:
    post = Recorder(signature_version=version).client.generate_presigned_post("photos", "a.jpg")
    fields = {name.lower(): value for name, value in post["fields"].items()}
    assert authenticate_form(fields, secret_of) == ACCESS_KEY
    policy = json.loads(base64.b64decode(fields["policy"]))
    policy["conditions"] = []
    changed = base64.b64encode(json.dumps(policy).encode()).decode()
    for bad, code in (
        (fields | {"policy": changed}, "SignatureDoesNotMatch"),
        (
            fields | {"awsaccesskeyid": "x", "x-amz-credential": "x/20260101/r/s3/aws4_request"},
            "InvalidAccessKeyId",
        ),
        ({"policy": fields["policy"]}, "InvalidArgument"),
        ({"policy": fields["policy"], "x-amz-signature": "x"}, "InvalidArgument"),
    ):
        with pytest.raises(S3Error) as raised:
            authenticate_form(bad, secret_of)
        assert raised.value.code == code
    assert authenticate_form({"key": "a.jpg"}, secret_of) is None


# --- anything that can be signed


def sign(
    method: str, target: str, headers: dict[str, str] | None = None, *, url: bool = False, region: str = "us-east-1"
) -> Wire:  # fmt: skip
    """A request signed by botocore."""
    request = AWSRequest(method=method, url=f"http://h{target}", headers=headers or {})
    signer = S3SigV4QueryAuth if url else S3SigV4Auth
    signer(Credentials(ACCESS_KEY, SECRET_KEY), "s3", region).add_auth(request)
    parts = urlsplit(request.url)
    sent = {"Host": "h"} | dict(request.headers.items())
    return Wire(
        method=method, target=parts.path + (f"?{parts.query}" if parts.query else ""), headers=sent, body=b""
    )


texts = st.text(st.characters(exclude_categories=("Cs",)), max_size=20)
values = st.text(st.characters(min_codepoint=32, max_codepoint=126), max_size=20).map(str.strip)


@given(
    texts, st.lists(st.tuples(texts, texts), max_size=4), st.lists(values, max_size=3), st.booleans(), texts
)
@example("a", [], [], False, "Signature=")
@example("a", [], [], False, "a Signature=b")
@example("a", [], [], True, "&Signature=")
def test_a_signature_is_accepted_with_any_key_query_metadata_and_region(
    key: str, query: list[tuple[str, str]], metadata: list[str], url: bool, region: str
) -> None:
    """Goal: a signature is accepted with any key, query, metadata and region."""
    target = "/photos/" + quote(key)
    if query:
        target += "?" + "&".join(f"{quote(name, safe='')}={quote(value, safe='')}" for name, value in query)
    headers = {f"x-amz-meta-{number}": value for number, value in enumerate(metadata) if value}
    wire = sign(
        "PUT", target, headers, url=url, region=region.replace("/", "").replace(",", "").strip() or "r"
    )
    signed = authenticate(call_of("PUT", wire.target, wire.headers), secret_of, time.time())
    assert signed.access_key == ACCESS_KEY


@pytest.mark.parametrize("comma", [",", ", ", " ,  "])
def test_the_fields_of_the_header_may_come_in_any_order(comma: str) -> None:
    wire = sign("PUT", "/photos/a", region="a Signature=b")
    scheme, _, fields = wire.headers["Authorization"].partition(" ")
    for order in permutations(fields.split(", ")):
        headers = wire.headers | {"Authorization": f"{scheme} {comma.join(order)}"}
        assert (
            authenticate(call_of("PUT", wire.target, headers), secret_of, time.time()).access_key
            == ACCESS_KEY
        )


# --- what is refused


def test_a_mismatch_tells_what_should_have_been_signed() -> None:
    """Goal: the error has the text that should have been signed, so that the author of a client can compare."""
    wire = Recorder().send("get_object", Bucket="photos", Key="a.jpg")
    wire.target = "/photos/b.jpg"
    error = caught(wire)
    canonical = str(error.fields["CanonicalRequest"])
    assert canonical.startswith("GET\n/photos/b.jpg\n\nhost:127.0.0.1:7400\n")
    assert bytes.fromhex(str(error.fields["CanonicalRequestBytes"])) == canonical.encode()
    assert str(error.fields["StringToSign"]).startswith("AWS4-HMAC-SHA256\n")


def test_an_unsigned_request_is_anonymous() -> None:
    for headers in ({}, {"Authorization": ""}):
        signed = authenticate(call_of("GET", "/photos/a?prefix=x", {"Host": "h"} | headers), secret_of, 0)
        assert signed.access_key is None


def authorization(**changed: str) -> dict[str, str]:
    """The headers of a request with a signature of version 4 and these fields changed. An empty field is left out."""
    fields = {
        "Credential": f"{ACCESS_KEY}/20260101/r/s3/aws4_request",
        "SignedHeaders": "host",
        "Signature": "0",
    }
    listed = ", ".join(f"{name}={value}" for name, value in (fields | changed).items() if value)
    return {"Host": "h", "x-amz-date": "20260101T000000Z", "Authorization": f"AWS4-HMAC-SHA256 {listed}"}


MALFORMED = "AuthorizationHeaderMalformed"
HEADERS = [
    ({"Authorization": "AWS nonsense"}, "InvalidArgument"),
    ({"Authorization": f"AWS {ACCESS_KEY}:x"}, "AccessDenied"),  # without a date
    (
        {"Authorization": f"AWS {ACCESS_KEY}:x", "Date": "Thu, 01 Jan 2026 00:15:01 GMT"},
        "RequestTimeTooSkewed",
    ),
    (
        {"Authorization": f"AWS {ACCESS_KEY}:x", "Date": "Thu, 01 Jan 2026 00:15:00 GMT"},
        "SignatureDoesNotMatch",
    ),
    ({"Authorization": "AWS4-ECDSA-P256-SHA256 Credential=x"}, "InvalidRequest"),
    ({"Authorization": "Basic dXNlcg=="}, "InvalidArgument"),
    ({"Authorization": "AWS4-HMAC-SHA256"}, MALFORMED),
    (authorization(Signature=""), MALFORMED),
    (authorization(Credential=ACCESS_KEY), MALFORMED),
    (authorization(Credential=f"{ACCESS_KEY}/2026/r/s3/aws4_request"), MALFORMED),
    (authorization(Credential=f"{ACCESS_KEY}/20260101/r/sts/aws4_request"), MALFORMED),
    (authorization(Credential=f"{ACCESS_KEY}/20260101/r/s3/aws5_request"), MALFORMED),
    (authorization(Credential=f"{ACCESS_KEY}/20251231/r/s3/aws4_request"), MALFORMED),
    (authorization() | {"x-amz-date": "yesterday"}, "AccessDenied"),
    (authorization() | {"x-amz-date": "20261399T000000Z"}, "AccessDenied"),
    (authorization() | {"x-amz-date": "20260101T001501Z"}, "RequestTimeTooSkewed"),
    (authorization(), "InvalidRequest"),  # without x-amz-content-sha256
    (authorization() | {"x-amz-content-sha256": "x"}, "AccessDenied"),  # x-amz-content-sha256 must be signed
]


@pytest.mark.parametrize(("headers", "code"), HEADERS)
def test_invalid_authorization_headers_get_their_s3_codes(headers: dict[str, str], code: str) -> None:
    now = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    assert caught(Example("GET", "/", {"Host": "h"} | headers), now).code == code


def test_the_clock_may_be_wrong_by_a_quarter_of_an_hour() -> None:
    wire = sign("GET", "/photos/a")
    sent_s = datetime.strptime(wire.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()
    for now, well in (
        (sent_s + MAX_SKEW_S, True),
        (sent_s - MAX_SKEW_S, True),
        (sent_s + MAX_SKEW_S + 1, False),
        (sent_s - MAX_SKEW_S - 1, False),
    ):
        if well:
            authenticate(call_for(wire), secret_of, now)
        else:
            assert caught(wire, now).code == "RequestTimeTooSkewed"


def test_invalid_presigned_urls_get_their_s3_codes() -> None:
    good = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{ACCESS_KEY}/20260101/r/s3/aws4_request",
        "X-Amz-Date": "20260101T000000Z",
        "X-Amz-Expires": "604800",
        "X-Amz-SignedHeaders": "host",
        "X-Amz-Signature": "0",
    }
    now = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    wrong = "AuthorizationQueryParametersError"
    for changed, code in (
        ({}, "SignatureDoesNotMatch"),
        ({"X-Amz-Algorithm": "AWS4-ECDSA-P256-SHA256"}, wrong),
        ({"X-Amz-Credential": "x"}, wrong),
        ({"X-Amz-Credential": "x/20260101/r/s3/aws4_request"}, "InvalidAccessKeyId"),
        ({"X-Amz-Date": "now"}, wrong),
        ({"X-Amz-Date": "20260102T000000Z"}, wrong),
        ({"X-Amz-Expires": "604801"}, wrong),
        ({"X-Amz-Expires": "-1"}, wrong),
        ({"X-Amz-Expires": "٣"}, wrong),
        ({"X-Amz-SignedHeaders": ""}, wrong),
        ({"X-Amz-SignedHeaders": "range"}, "AccessDenied"),
    ):
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in (good | changed).items())
        assert caught(Example("GET", f"/photos/a?{query}", {"Host": "h"}), now).code == code, changed
    both = Example("GET", "/?X-Amz-Algorithm=AWS4-HMAC-SHA256", {"Host": "h"} | authorization())
    assert caught(both, now).code == "InvalidArgument"
    for query in ("Signature=x", "Signature=x&AWSAccessKeyId=y&Expires=z"):
        assert caught(Example("GET", f"/?{query}", {"Host": "h"}), now).code == "AccessDenied"


wild = st.text(st.characters(max_codepoint=0x10FFFF), max_size=30)
pieces = st.sampled_from(
    [
        *(
            "AWS4-HMAC-SHA256 ",
            "Credential=",
            "SignedHeaders=",
            "Signature=",
            ",",
            "/",
            ";",
            "=",
            "&",
            "?",
            "%",
            "%zz",
            "%ff",
        ),
        *(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256",
            "X-Amz-Credential=",
            "X-Amz-Date=20260101T000000Z",
            "X-Amz-Expires=1",
        ),
        *(
            "X-Amz-SignedHeaders=host",
            "X-Amz-Signature=",
            "AWSAccessKeyId=",
            "Expires=9999999999",
            "Signature=",
        ),
        *("/20260101/r/s3/aws4_request", ACCESS_KEY, "host", "20260101T000000Z", "\udcff", "é"),
    ]
)
scraps = st.lists(pieces | wild, max_size=12).map("".join)


@given(scraps, scraps, scraps, scraps)
def test_random_credentials_are_refused_or_anonymous(
    target: str, header: str, date: str, payload: str
) -> None:
    """Goal: a request of random fragments gets an S3 error of 4xx or counts as anonymous. It is never taken for a key's
    request."""
    now = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    headers = {"Host": "h", "Authorization": header, "x-amz-date": date, "x-amz-content-sha256": payload}
    for given_headers in (headers, {"Host": "h"}):
        found: Signed | None = None
        try:
            found = authenticate(call_of("GET", "/" + target, given_headers), secret_of, now)
        except S3Error as error:
            assert 400 <= error.status < 500
        assert found is None or found.access_key is None


# --- behind a proxy


@pytest.mark.parametrize(
    ("signed", "arrived", "accepted"),
    [
        ({"content-length": "0"}, {}, True),
        ({"content-length": ""}, {}, True),
        ({"content-length": "0", "expect": "100-continue"}, {}, True),
        ({"transfer-encoding": "chunked"}, {"content-length": "5"}, True),
        ({"content-length": "0"}, {"transfer-encoding": "chunked"}, False),
        ({"content-length": "0"}, {"content-length": "5"}, False),
        ({"content-length": "5"}, {}, False),
        ({"expect": "other"}, {}, False),
        ({"expect": "100-continue", "if-none-match": "*"}, {}, False),
    ],
)
def test_a_header_that_a_proxy_consumed_counts_with_its_only_possible_value(
    signed: dict[str, str], arrived: dict[str, str], accepted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("botocore.auth.SIGNED_HEADERS_BLACKLIST", [])
    request = AWSRequest("PUT", "http://localhost/photos/%281%29", {"host": "localhost"} | signed)
    S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", "us-east-1").add_auth(request)
    headers = {name: value for name, value in request.headers.items() if name not in signed} | arrived
    for path in ("/photos/%281%29", "/photos/(1)"):
        call = call_of("PUT", path, list(headers.items()))
        if accepted:
            assert authenticate(call, secret_of, time.time()).access_key == ACCESS_KEY
        else:
            with pytest.raises(S3Error, match="signature we calculated"):
                authenticate(call, secret_of, time.time())
