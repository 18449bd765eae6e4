"""What MinIO's clients and health checks send, and S3's do not."""

import re
from collections.abc import Iterator

import click
import pytest

from peer.gateway.s3 import minio
from tests.support.documents import parse
from tests.support.s3.inside import HOST, Answer, SimS3, request_of

LIVE = "/minio/health/live"
ADD_KEY = "/minio/admin/v3/add-service-account"
RETENTION = {
    "x-amz-object-lock-mode": "GOVERNANCE",
    "x-amz-object-lock-retain-until-date": "2090-01-01T00:00:00Z",
}
SETTINGS = RETENTION | {
    "x-amz-tagging": "a=b",
    "x-amz-acl": "public-read",
    "x-amz-object-lock-legal-hold": "ON",
}


@pytest.fixture
def port() -> Iterator[SimS3]:
    with SimS3(domain="s3.test") as inside:
        assert inside.ask("PUT", "/box", {"x-amz-bucket-object-lock-enabled": "true"}).status == 200
        yield inside


def unsigned(port: SimS3, target: str, host: str = HOST) -> Answer:
    return port.send(request_of("GET", target, {"Host": host}, b""))


def message(answer: Answer) -> str:
    return answer.body.decode().partition("<Message>")[2].partition("</Message>")[0]


def test_a_health_check_yields_only_to_an_object_that_its_sender_may_read(port: SimS3) -> None:
    """Goal: a bucket `minio` breaks no health check and loses no key, and no check reveals a private object."""
    assert unsigned(port, LIVE).status == 200
    assert unsigned(port, LIVE, "box.s3.test").status == 403
    port.ask("PUT", "/minio")
    assert (unsigned(port, LIVE).status, port.ask("GET", LIVE).code) == (200, "NoSuchKey")
    port.ask("PUT", LIVE, body=b"mine")
    assert (unsigned(port, LIVE)[::2], port.ask("GET", LIVE).body) == ((200, b""), b"mine")
    port.ask("PUT", LIVE, {"x-amz-acl": "public-read"}, b"ours")
    assert unsigned(port, LIVE).body == b"ours"


def test_the_admin_api_is_refused_with_the_command_of_atoll(port: SimS3) -> None:
    assert "`atoll key`" in message(port.ask("PUT", ADD_KEY))
    assert "`atoll user`" in message(port.ask("PUT", "/minio/admin/v3/add-user?accessKey=ann"))
    assert "/metrics" in message(unsigned(port, "/minio/v2/metrics/cluster"))
    port.ask("PUT", "/minio")
    assert port.ask("PUT", ADD_KEY, {"User-Agent": "MinIO (linux; amd64) madmin-go/3.0.70"}).status == 501
    assert port.ask("PUT", ADD_KEY).status == 200


def test_the_named_commands_exist() -> None:
    for words in re.findall("`atoll (.*?)`", " ".join(minio.INSTEAD.values())):
        with pytest.raises(click.exceptions.Exit):
            parse([*words.split(), "--help"])


def test_an_archive_to_unpack_is_refused(port: SimS3) -> None:
    answer = port.ask("PUT", "/box/a.tar", {"X-Amz-Meta-Snowball-Auto-Extract": "true"}, b"tar")
    assert (answer.status, port.ask("HEAD", "/box/a.tar").status) == (501, 404)


@pytest.mark.parametrize(
    "other",
    [
        {"x-amz-tagging": "a=c"},
        {"x-amz-acl": "authenticated-read"},
        {"x-amz-object-lock-legal-hold": "OFF"},
        {"x-amz-object-lock-mode": "COMPLIANCE"},
        {"x-amz-object-lock-retain-until-date": "2091-01-01T00:00:00Z"},
        {"x-amz-server-side-encryption": "AES256"},
    ],
    ids=lambda other: next(iter(other)),
)
def test_parts_and_completion_may_repeat_the_headers_of_their_upload_but_not_change_them(
    port: SimS3, other: dict[str, str]
) -> None:
    begun = port.ask("POST", "/box/a?uploads", SETTINGS).body.decode()
    upload = "/box/a?uploadId=" + begun.partition("<UploadId>")[2].partition("<")[0]
    (name,) = other
    assert name in message(port.ask("PUT", f"{upload}&partNumber=1", SETTINGS | other, b"part"))
    etag = port.ask("PUT", f"{upload}&partNumber=1", SETTINGS, b"part").headers["etag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    parts = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    assert name in message(port.ask("POST", upload, SETTINGS | other, parts))
    assert port.ask("HEAD", "/box/a").status == 404
    for _ in ("first", "repeated"):
        assert port.ask("POST", upload, SETTINGS, parts).status == 200


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("x-amz-website-redirect-location", "b"),
        ("x-amz-storage-class", "GLACIER"),
        ("x-amz-storage-class", "cold"),
        ("x-amz-acl", "open"),
        ("x-amz-object-lock-legal-hold", "maybe"),
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption", "rot13"),
        ("x-amz-server-side-encryption-customer-key", "secret"),
    ],
)
def test_the_message_names_a_refused_header(port: SimS3, name: str, value: str) -> None:
    """Goal: clients show only the message of an error."""
    told = message(port.ask("PUT", "/box/a", {name: value}))
    assert name in told and "secret" not in told
