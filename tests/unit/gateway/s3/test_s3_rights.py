"""What the S3 port makes of a bucket's settings, also while they change. It runs in the test's process."""

import json
import re
from typing import Any
from unittest.mock import AsyncMock

import pytest

from peer.identity.access.rules import ENFORCED, OWNERSHIP
from peer.objects import pages
from peer.objects.buckets import BucketChanged
from peer.objects.heads import ACL, Head
from peer.replication.registers import scan
from tests.support.s3.inside import SimS3

PUBLIC = {"x-amz-acl": "public-read"}


def test_a_bucket_with_enforced_ownership_is_not_made_public_by_an_acl() -> None:
    """Goal: a bucket with BucketOwnerEnforced cannot be created with an ACL. One that has both, because earlier versions
    allowed that, is not public."""
    with SimS3() as port:
        assert port.ask("PUT", "/open", PUBLIC).status == 200
        assert b"true" in port.ask("GET", "/open?policyStatus").body
        refused = port.ask("PUT", "/closed", PUBLIC | {"x-amz-object-ownership": ENFORCED})
        assert (refused.status, refused.code) == (400, "InvalidBucketAclWithObjectOwnership")
        assert port.ask("PUT", "/closed").status == 200
        port.run(port.objects.rights.change("closed", {ACL: "public-read", OWNERSHIP: ENFORCED}))
        assert b"false" in port.ask("GET", "/closed?policyStatus").body


def test_a_put_that_has_read_its_body_is_not_started_again() -> None:
    """Goal: a put that fails with BucketChanged after it has read its body is answered with 503, so that clients send it
    again. A second attempt by the server would find the body empty."""
    with SimS3() as port:
        assert port.ask("PUT", "/box").status == 200
        stored = port.objects.write

        async def changed_meanwhile(*arguments: Any, **options: Any) -> Head:
            await stored(*arguments, **options)
            raise BucketChanged("the rights changed meanwhile; try again")

        port.objects.write = changed_meanwhile  # type: ignore[method-assign]
        answer = port.ask("PUT", "/box/key", body=b"some bytes")
        assert (answer.status, answer.code) == (503, "SlowDown")


def test_a_get_names_the_version_although_the_cached_bucket_is_outdated() -> None:
    """Goal: after versions were switched on through another peer, already the first answer names the object's version."""
    with SimS3() as port:
        assert port.ask("PUT", "/box").status == 200
        outdated = port.objects.buckets.known("box")
        assert outdated is not None
        enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        assert port.ask("PUT", "/box?versioning", body=enabled).status == 200
        version = port.ask("PUT", "/box/key", body=b"some bytes").headers["x-amz-version-id"]
        for method in ("GET", "HEAD"):
            port.objects.buckets._cache_record(outdated)
            assert port.ask(method, "/box/key").headers.get("x-amz-version-id") == version


def test_a_put_can_lock_its_object_although_the_cached_bucket_is_outdated() -> None:
    """Goal: after object lock was switched on through another peer, already the first put can lock its object."""
    with SimS3() as port:
        assert port.ask("PUT", "/box").status == 200
        outdated = port.objects.buckets.known("box")
        assert outdated is not None
        enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        locks = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
        assert port.ask("PUT", "/box?versioning", body=enabled).status == 200
        assert port.ask("PUT", "/box?object-lock", body=locks).status == 200
        for method, target in (("PUT", "/box/key"), ("POST", "/box/key?uploads")):
            port.objects.buckets._cache_record(outdated)
            assert port.ask(method, target, {"x-amz-object-lock-legal-hold": "ON"}).status == 200


def test_a_late_page_names_no_key_in_a_folder_that_is_seen_from_outside(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pages, "PAGE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(scan, "WALK_ROWS", 4)
    monkeypatch.setattr(
        scan.Scans, "_seek", AsyncMock(return_value=None)
    )  # with the index, a scan passes few deleted keys
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"}
    policy = {"Statement": denial | {"Condition": {"StringLike": {"s3:prefix": "shut/*"}}}}
    with SimS3() as port:
        port.run(port.objects.buckets.create("box", 1))
        for key in (*(f"shut/secret-{number:02}" for number in range(40)), "z"):
            port.ask("PUT", f"/box/{key}")
            if key not in ("shut/secret-39", "z"):
                port.ask("DELETE", f"/box/{key}")
        assert port.ask("PUT", "/box?policy", body=json.dumps(policy).encode()).status == 204
        told, markers = "", [""]
        while markers:
            page = port.ask("GET", f"/box?delimiter=%2F&max-keys=2&marker={markers[0]}").body.decode()
            told, markers = told + page, re.findall("<NextMarker>(.*)</NextMarker>", page)
        assert "secret" not in told and told.count("<Prefix>shut/<") == told.count("<Key>z<") == 1
