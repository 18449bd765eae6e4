"""What programs have come to expect of Amazon S3: fields of errors, edges of ranges and listings, and defaults."""

import asyncio
import base64
import hashlib
import json
import re
from collections.abc import Iterator
from unittest.mock import Mock
from xml.etree import ElementTree

import pytest

from peer.objects.multipart.completion import Completion
from tests.support.s3.inside import ACCESS_KEY, HOST, Answer, SimS3, Wire, _signature, presigned, request_of


@pytest.fixture
def port() -> Iterator[SimS3]:
    with SimS3() as inside:
        inside.ask("PUT", "/box")
        inside.ask("PUT", "/box/empty")
        yield inside


def fields(answer: Answer) -> dict[str, str | None]:
    named = {node.tag.rpartition("}")[2]: node.text for node in ElementTree.fromstring(answer.body)}
    return {name: text for name, text in named.items() if name not in ("Code", "Message", "RequestId")}


ETAG = hashlib.md5(b"").hexdigest()
SOURCE = "x-amz-copy-source"


def upload_in(port: SimS3) -> str:
    target = f"/box/a?uploadId={fields(port.ask('POST', '/box/a?uploads'))['UploadId']}"
    for number in (1, 2):
        port.ask("PUT", f"{target}&partNumber={number}")
    return target


def parts(*numbers: int) -> bytes:
    listed = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>{ETAG}</ETag></Part>" for n in numbers)
    return f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()


def test_errors_say_what_they_are_about(port: SimS3) -> None:
    for request, headers, expected in (
        ("GET /box/empty", {"Range": "bytes=0-7"}, {"RangeRequested": "bytes=0-7", "ActualObjectSize": "0"}),
        ("GET /box/%3Ca%01", {}, {"Key": "<a\ufffd"}),
        ("GET /box/a?versionId=null", {}, {"Key": "a", "VersionId": "null"}),
        ("GET /none/a", {}, {"BucketName": "none"}),
        ("DELETE /box", {}, {"BucketName": "box"}),
        ("DELETE /box/a?uploadId=u", {}, {"UploadId": "u"}),
        ("PUT /box/" + "a" * 1025, {}, {"Size": "1025", "MaxSizeAllowed": "1024"}),
        ("GET /box/empty?partNumber=2", {}, {"PartNumberRequested": "2", "ActualPartCount": "1"}),
        ("GET /box/empty", {"If-Match": "x"}, {"Condition": "If-Match"}),
        ("PUT /box/empty", {"If-None-Match": "*"}, {"Condition": "If-None-Match"}),
        ("PUT /box/a", {SOURCE: "box/b"}, {"Key": "b"}),
        ("PUT /box/a", {SOURCE: "none/b"}, {"BucketName": "none"}),
        (
            "PUT /box/a",
            {SOURCE: "box/empty", f"{SOURCE}-if-none-match": "*"},
            {"Condition": f"{SOURCE}-If-None-Match"},
        ),
    ):
        assert fields(port.ask(*request.split(), headers)) == expected, request
    assert fields(port.send(request_of("GET", "/box/a", {"Host": HOST}, b""))) == {}, "ACCESS-1"
    target = upload_in(port)
    assert fields(port.ask("POST", target, body=parts(3))).keys() == {"UploadId", "PartNumber", "ETag"}
    assert fields(port.ask("POST", target, body=parts(1, 2)))["ProposedSize"] == "0"


@pytest.mark.parametrize("in_history", [False, True])
def test_a_conditional_deletion_of_a_deleted_object_fails_with_412(port: SimS3, in_history: bool) -> None:
    """Goal: a delete marker fails If-Match, as AWS documents for deletions. A put, and a key without versions, get 404."""
    port.ask(
        "PUT",
        "/box?versioning",
        body=b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    )
    port.ask("DELETE", "/box/empty")
    if in_history:
        port.run(asyncio.sleep(60))
    known = port.run(port.objects.buckets.find("box"))
    assert (port.run(port.objects.current(known, b"empty")) is None) == in_history
    for etag in ("*", ETAG):
        condition = {"If-Match": etag}
        assert port.ask("DELETE", "/box/empty", condition).status == 412
        assert port.ask("PUT", "/box/empty", condition).status == 404
        assert port.ask("DELETE", "/box/never", condition).status == 404
        listed = f"<Delete><Object><Key>empty</Key><ETag>{etag}</ETag></Object></Delete>"
        assert b"<Code>PreconditionFailed<" in port.ask("POST", "/box?delete", body=listed.encode()).body
    assert port.ask("GET", "/box?versions").body.count(b"<DeleteMarker>") == 1


def test_the_end_of_an_empty_object_is_empty(port: SimS3) -> None:
    for method in ("GET", "HEAD"):
        assert port.ask(method, "/box/empty", {"Range": "bytes=-8"})[::2] == (200, b"")
        assert port.ask(method, "/box/empty", {"Range": "bytes=-0"}).status == 416


def test_a_date_never_continues_a_download_with_another_objects_bytes(port: SimS3) -> None:
    port.ask("PUT", "/box/a", body=b"old")
    date = port.ask("HEAD", "/box/a").headers["last-modified"]
    port.ask("PUT", "/box/a", body=b"new")
    answer = port.ask("GET", "/box/a", {"Range": "bytes=1-", "If-Range": date})
    assert (answer.headers["last-modified"], answer.body) == (date, b"new")


def test_the_hash_of_the_body_binds_without_being_a_signed_header(port: SimS3) -> None:
    date, digest = port.date, hashlib.sha256(b"a").hexdigest()
    signature = _signature(
        date, f"PUT\n/box/a\n\nhost:{HOST}\nx-amz-date:{date}\n\nhost;x-amz-date\n{digest}"
    )
    claim = f"Credential={ACCESS_KEY}/{date[:8]}/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date"
    headers = {"Host": HOST, "x-amz-date": date, "Content-Length": "1"}
    headers["Authorization"] = f"AWS4-HMAC-SHA256 {claim}, Signature={signature}"
    for said, body, status in ((digest, b"a", 200), (digest, b"b", 400), ("UNSIGNED-PAYLOAD", b"b", 403)):
        assert (
            port.send(request_of("PUT", "/box/a", headers | {"x-amz-content-sha256": said}, body)).status
            == status
        )


def test_only_a_url_that_is_signed_for_sse_c_leaves_the_key_to_its_holder(port: SimS3) -> None:
    name = "x-amz-server-side-encryption-customer-"
    algorithm = {f"{name}algorithm": "AES256"}
    key = {
        f"{name}key": base64.b64encode(bytes(32)).decode(),
        f"{name}key-md5": base64.b64encode(hashlib.md5(bytes(32)).digest()).decode(),
    }
    for signed, sent, status in (
        ({}, algorithm | key, 403),
        ({}, key, 403),
        (algorithm | {f"{name}key": "other"}, key, 403),
        (algorithm, key, 200),
    ):
        target = presigned("PUT", "/box/a", signed.items(), port.date)
        assert (
            port.send(request_of("PUT", target, {"Host": HOST, "Content-Length": "0"} | sent, b"")).status
            == status
        )
    assert port.ask("GET", "/box/a", algorithm | key).status == 200


def test_start_after_skips_its_folder_and_a_marker_does_not(port: SimS3) -> None:
    for key in ("a/1", "a/2", "a/3/x", "b/1"):
        port.ask("PUT", f"/box/{key}")
    for query, expected in (
        ("list-type=2&start-after=a/1", "empty b/"),
        ("list-type=2&start-after=a", "empty a/ b/"),
        ("list-type=2&start-after=a/1&prefix=a/", "a/2 a/3/"),
        ("list-type=2&start-after=a/3/a&prefix=a/", ""),
        ("marker=a/1", "empty a/ b/"),
    ):
        listing = port.ask("GET", f"/box?delimiter=/&{query}").body.decode()
        assert re.findall("(?:<Key>|<CommonPrefixes><Prefix>)([^<]*)", listing) == expected.split(), query


def test_an_abort_ends_a_completion_in_progress(port: SimS3, monkeypatch: pytest.MonkeyPatch) -> None:
    target, step, begun = upload_in(port), Completion._make, asyncio.Event()

    async def slowly(*arguments: object) -> object:
        begun.set()
        await asyncio.sleep(15)  # of virtual time
        return await step(*arguments)

    monkeypatch.setattr(Completion, "_make", slowly)
    request = request_of("POST", target, port.signed("POST", target, {}, parts(1)), parts(1))
    completion = port.loop.create_task(port._send(request, True))
    port.run(begun.wait())
    assert port.ask("DELETE", target).status == 204
    assert port.run(completion).code == "NoSuchUpload" and port.ask("GET", "/box/a").status == 404


def test_a_setting_that_atoll_lacks_can_be_set_to_what_it_is(port: SimS3) -> None:
    before = port.rows()
    for name, root, other in (
        ("requestPayment", "RequestPaymentConfiguration", "<Payer>Requester</Payer>"),
        ("accelerate", "AccelerateConfiguration", "<Status>Enabled</Status>"),
        (
            "logging",
            "BucketLoggingStatus",
            "<LoggingEnabled><TargetBucket>box</TargetBucket></LoggingEnabled>",
        ),
    ):
        present = port.ask("GET", f"/box?{name}").body
        assert port.ask("PUT", f"/box?{name}", body=present).status == 200
        assert port.ask("PUT", f"/none?{name}", body=present).status == 404
        assert port.ask("PUT", f"/box?{name}", body=f"<{root}>{other}</{root}>".encode()).status == 501
    assert port.rows() == before


def test_an_acl_for_a_service_of_aws_is_private(port: SimS3) -> None:
    private = port.ask("GET", "/box?acl").body
    for acl in ("public-read", "log-delivery-write"):
        assert port.ask("PUT", "/box?acl", {"x-amz-acl": acl}).status == 200
    assert port.ask("GET", "/box?acl").body == private


def test_a_deny_by_the_version_of_tls_binds(port: SimS3, monkeypatch: pytest.MonkeyPatch) -> None:
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::box/*"}
    policy = json.dumps(
        {"Statement": deny | {"Condition": {"NumericLessThan": {"s3:TlsVersion": 1.3}}}}
    ).encode()
    assert port.ask("PUT", "/box?policy", body=policy).status == 204
    assert port.ask("GET", "/box/empty").status == 200, "plain HTTP has no version"
    for version, status in (("TLSv1.3", 200), ("TLSv1.2", 403), (None, 403)):
        tls = {"sslcontext": True, "ssl_object": Mock(**{"version.return_value": version})}
        monkeypatch.setattr(Wire, "get_extra_info", tls.get)
        headers = port.signed("GET", "/box/empty", {"Connection": "close"})
        assert port.send(request_of("GET", "/box/empty", headers, b""), ends=False).status == status
