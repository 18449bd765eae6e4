"""Commands say so when they lift a protection, or leave something open that the user may think closed."""

import json
from typing import Any

import pytest

from tests.support.cli.runner import Atoll, on_cluster

atoll = pytest.fixture(on_cluster)


def said(atoll: Atoll, *words: str, document: Any = None) -> str:
    ran = atoll(*words, stdin=json.dumps(document).encode())
    assert ran.code == 0, ran.err
    return ran.err


def test_publishing_names_the_redirect_that_it_ends(atoll: Atoll, bucket: str) -> None:
    site = {"redirect_all": {"host": "other.example"}}
    said(atoll, "bucket", "setting", bucket, "website", "--set", "-", document=site)
    assert "no longer redirects all requests to other.example" in said(
        atoll, "bucket", "website", bucket, "--publish"
    )
    assert "warning" not in said(atoll, "bucket", "website", bucket, "--publish")


def test_a_deny_that_has_a_gap_or_is_lifted_is_named(atoll: Atoll, bucket: str) -> None:
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/secret/*",
    }
    policy = ("bucket", "policy", bucket)
    assert "does not cover s3:GetObjectVersion" in said(
        atoll, *policy, "--set", "-", document={"Statement": deny}
    )
    allow = json.dumps({"Statement": deny | {"Effect": "Allow"}})
    (atoll.home / "store.toml").write_text(f"[buckets.{bucket}]\npolicy = '{allow}'\n")
    applied = atoll("apply", "store.toml")
    assert applied.code == 0 and f"lifts {json.dumps([deny])}" in applied.err


def test_suspending_versions_says_what_writes_destroy(atoll: Atoll, bucket: str) -> None:
    assert not said(atoll, "bucket", "versioning", bucket, "--enable")
    assert 'destroys its version "null"' in said(atoll, "bucket", "versioning", bucket, "--suspend")


def test_revoking_a_key_that_made_nothing_needs_no_warning(atoll: Atoll) -> None:
    said(atoll, "user", "create", "leaver", "--no-password", "--policy", "readonly")
    key = atoll("key", "create", "--user", "leaver", "-o", "json").json["access_key"]
    assert said(atoll, "key", "revoke", key).strip() == f"access key {key} revoked"
