"""Which request headers an operation accepts."""

import base64
import json
import os
import time
from unittest import mock

import pytest
from multidict import CIMultiDict

from peer.gateway.http.conditions import read_status
from peer.gateway.s3.auth.signature import USUAL_HEADERS, Payload, Signed
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.forms import check_policy
from peer.gateway.s3.harmless import STORES, UNCONDITIONAL, WRITES
from peer.gateway.s3.headers import _FREQUENT, sift_headers


@pytest.mark.parametrize(
    ("name", "value", "obeyed"),
    [
        (
            "x-amz-metadata-directive",
            "REPLACE",
            True,
        ),  # s3fs-fuse, where it begins an upload whose parts are copies
        ("x-amz-metadata-directive", "COPY", True),
        ("x-amz-storage-class", "STANDARD", True),
        ("x-amz-storage-class", "GLACIER", False),
        ("x-amz-anything", "", False),
        ("x-amz-meta-anything", "", True),
    ],
)
def test_an_unsupported_header_is_accepted_only_if_it_changes_nothing(
    name: str, value: str, obeyed: bool
) -> None:
    """Goal: a header that an operation does not support is accepted only if it asks for what happens anyway. Otherwise it is
    refused, not ignored."""
    refusal = sift_headers(Signed(None, Payload(), False, CIMultiDict({name: value})), {WRITES, STORES}, ())
    assert (refusal and refusal.code) == (None if obeyed else "NotImplemented")


def test_frequent_headers_would_pass_the_checks_that_they_skip() -> None:
    """Goal: the sets of frequent headers, which skip the checks, have no header that needs a signature or that an
    operation may refuse."""
    assert not [name for name in USUAL_HEADERS if name == "host" or name.startswith("x-amz-")]
    for value in ("anything", ""):
        headers = CIMultiDict(dict.fromkeys([*_FREQUENT, "a-rare-header"], value))
        signed = Signed(None, Payload(), False, headers)
        assert sift_headers(signed, {WRITES, UNCONDITIONAL}) is sift_headers(signed, set()) is None
        assert signed.headers is headers


def form(expiration: str, *conditions: object) -> dict[str, str]:
    """The fields of a form for the bucket `box` with this policy."""
    policy = json.dumps({"expiration": expiration, "conditions": conditions})
    return {"bucket": "box", "policy": base64.b64encode(policy.encode()).decode()}


def test_the_policy_of_a_form_must_name_its_bucket() -> None:
    """Goal: a signed form cannot be sent to the signer's other buckets."""
    check_policy(form("2030-01-01T00:00:00Z", {"bucket": "box"}), 0)
    with pytest.raises(S3Error, match="bucket"):
        check_policy(form("2030-01-01T00:00:00Z", ["content-length-range", 0, 1]), 0)


def test_a_date_without_a_zone_is_utc() -> None:
    """Goal: the time zone of a peer's machine does not change the answer to a conditional request."""
    headers = CIMultiDict({"If-Modified-Since": "Fri Jan  2 00:00:00 1970"})
    try:
        with mock.patch.dict(os.environ, TZ="JST-9"):
            time.tzset()
            assert [read_status(headers, "etag", second * 10**6) for second in (86_400, 86_401)] == [304, 200]
    finally:
        time.tzset()
