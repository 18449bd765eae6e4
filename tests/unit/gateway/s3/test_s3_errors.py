"""Errors inside a peer reach S3 clients as S3 errors, which say whether to retry."""

import re
from xml.etree import ElementTree

import pytest

from atoll.errors import (
    AtollError,
    Conflict,
    Corrupt,
    Full,
    Invalid,
    NotFound,
    Refused,
    Unavailable,
    UnknownOutcome,
)
from peer.gateway.http.errors import RangeNotSatisfiable
from peer.gateway.s3.errors import S3Error, error_response, translated
from tests import ROOT


def test_an_error_is_xml_with_code_message_details_and_request_id() -> None:
    response = error_response(S3Error("NoSuchKey", Key="a<b"), "request-1", "GET")
    assert (response.status, response.headers["x-amz-request-id"]) == (404, "request-1")
    assert isinstance(response.body, bytes)
    told = ElementTree.fromstring(response.body)
    assert {found.tag: found.text for found in told} == {
        "Code": "NoSuchKey",
        "Message": "The specified key does not exist.",
        "Key": "a<b",
        "RequestId": "request-1",
    }


def test_the_answer_to_a_head_has_no_body() -> None:
    response = error_response(S3Error("NoSuchKey"), "request-1", "HEAD")
    assert (response.status, response.body) == (404, None)


@pytest.mark.parametrize(
    ("error", "status", "code", "retry"),
    [
        (Unavailable("no quorum"), 503, "SlowDown", True),
        (UnknownOutcome("no quorum"), 503, "SlowDown", True),
        (Unavailable("all buffers are in use", code="Busy"), 503, "SlowDown", True),
        (Refused("not an owner"), 503, "SlowDown", True),
        (Corrupt("a chunk is damaged"), 500, "InternalError", True),
        (AtollError("the peer failed inside"), 500, "InternalError", True),
        (Full("no room"), 507, "InsufficientStorage", False),
        (NotFound("no such object", code="NoSuchKey"), 404, "NoSuchKey", False),
        (NotFound("nothing there"), 404, "NoSuchKey", False),
        (Conflict("the ETag is another"), 412, "PreconditionFailed", False),
        (Invalid("the bucket is not empty", code="BucketNotEmpty", status=409), 409, "BucketNotEmpty", False),
        (Invalid("a key must not be empty", code="InvalidArgument"), 400, "InvalidArgument", False),
        (Invalid("this port speaks TLS", code="TlsRequired"), 400, "InvalidRequest", False),
        (Invalid("something new", code="SomethingNew"), 400, "InvalidRequest", False),
        (RangeNotSatisfiable("bytes=9-", 5), 416, "InvalidRange", False),
    ],
)
def test_engine_errors_map_to_s3_status_code_and_retry_after(
    error: AtollError, status: int, code: str, retry: bool
) -> None:
    response = error_response(error, "request-1")
    assert (response.status, translated(error).code) == (status, code)
    assert ("Retry-After" in response.headers) == retry


def test_an_unsatisfiable_range_reports_the_objects_size() -> None:
    assert (
        error_response(RangeNotSatisfiable("bytes=9-", 5), "request-1").headers["Content-Range"]
        == "bytes */5"
    )


def test_each_code_of_the_engine_has_a_translation() -> None:
    """Every error code for bad input has its own S3 code, and does not become a general InvalidRequest."""
    vague = {"NoSuchKind", "BadRequest", "TlsRequired", "InvalidLifecycle", "NoObjectLock"}
    for room in ("objects", "gateway/http"):
        for path in (ROOT / "peer" / room).rglob("*.py"):
            for code in set(re.findall(r'\bcode="(\w+)"', path.read_text())) - vague:
                error = Invalid("x", code=code)
                temporary = {"SlowDown", "ObjectReplaced", "UpgradeNeeded"}
                assert translated(error).code != "InvalidRequest" or code in temporary, f"{path.name}: {code}"
