"""Object lock through boto3: a locked version stays until its date, or until it is released."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, refusal

SOON = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)


@pytest.fixture(scope="module")
def s3(cluster: ClusterWorld) -> Any:
    client = boto(cluster)
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    return client


def test_object_lock_needs_versioning_and_gives_new_versions_the_default_retention(s3: Any) -> None:
    """Goal: a bucket with locks cannot suspend versioning, and new versions get its default retention."""
    told = s3.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"]
    assert told == {"ObjectLockEnabled": "Enabled"}
    suspended = {"Bucket": "locked", "VersioningConfiguration": {"Status": "Suspended"}}
    assert refusal(s3.put_bucket_versioning, **suspended) == (409, "InvalidBucketState")

    s3.create_bucket(Bucket="lock-later")
    missing = "ObjectLockConfigurationNotFoundError"
    assert refusal(s3.get_object_lock_configuration, Bucket="lock-later") == (404, missing)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}
    wanted = {
        "Bucket": "lock-later",
        "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", "Rule": rule},
    }
    assert refusal(s3.put_object_lock_configuration, **wanted) == (409, "InvalidBucketState")
    s3.put_bucket_versioning(Bucket="lock-later", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket="lock-later", Key="before", Body=b"x")
    s3.put_object_lock_configuration(**wanted)
    assert s3.get_object_lock_configuration(Bucket="lock-later")["ObjectLockConfiguration"]["Rule"] == rule
    s3.put_object(Bucket="lock-later", Key="after", Body=b"x")
    assert "ObjectLockMode" not in s3.head_object(Bucket="lock-later", Key="before")
    head = s3.head_object(Bucket="lock-later", Key="after")
    assert head["ObjectLockMode"] == "GOVERNANCE"
    assert head["ObjectLockRetainUntilDate"] - head["LastModified"] >= timedelta(days=2) - timedelta(
        seconds=2
    )
    for retention, code in (
        ({"Mode": "GOVERNANCE", "Days": 0}, "InvalidRetentionPeriod"),
        ({"Mode": "GOVERNANCE", "Days": 1, "Years": 1}, "MalformedXML"),
        ({"Mode": "governance", "Days": 1}, "MalformedXML"),
    ):
        wanted["ObjectLockConfiguration"] = {
            "ObjectLockEnabled": "Enabled",
            "Rule": {"DefaultRetention": retention},
        }
        assert refusal(s3.put_object_lock_configuration, **wanted) == (400, code)


def test_a_retained_version_cannot_be_deleted_except_by_a_governance_bypass(
    cluster: ClusterWorld, s3: Any
) -> None:
    """Goal: no peer removes a version before its retention ends, although a delete marker can hide it. Governance retention
    can be bypassed. Compliance retention can only be extended."""
    other = boto(cluster, 1)
    for mode in ("GOVERNANCE", "COMPLIANCE"):
        put = s3.put_object(
            Bucket="locked", Key=mode, Body=b"kept", ObjectLockMode=mode, ObjectLockRetainUntilDate=SOON
        )
        one = {"Bucket": "locked", "Key": mode, "VersionId": put["VersionId"]}
        assert refusal(other.delete_object, **one) == (403, "AccessDenied")
        marker = other.delete_object(Bucket="locked", Key=mode)  # now it is an old version
        assert refusal(other.delete_object, **one) == (403, "AccessDenied")
        several = {"Objects": [{"Key": mode, "VersionId": put["VersionId"]}]}
        assert other.delete_objects(Bucket="locked", Delete=several)["Errors"][0]["Code"] == "AccessDenied"
        assert s3.get_object(**one)["Body"].read() == b"kept"
        other.delete_object(Bucket="locked", Key=mode, VersionId=marker["VersionId"])

        longer = {"Mode": mode, "RetainUntilDate": SOON + timedelta(days=1)}
        other.put_object_retention(**one, Retention=longer)
        assert s3.get_object_retention(**one)["Retention"] == longer
        shorter = {"Mode": mode, "RetainUntilDate": SOON}
        assert refusal(other.put_object_retention, **one, Retention=shorter) == (403, "AccessDenied")
        if mode == "GOVERNANCE":
            other.put_object_retention(**one, Retention=shorter, BypassGovernanceRetention=True)
            other.delete_object(**one, BypassGovernanceRetention=True)
            assert refusal(s3.get_object, **one) == (404, "NoSuchVersion")
        else:
            assert refusal(other.delete_object, **one, BypassGovernanceRetention=True)[0] == 403
            assert s3.get_object(**one)["Body"].read() == b"kept"


def test_a_policy_forbids_the_bypass(s3: Any) -> None:
    """Goal: if a policy denies the bypass of governance retention, neither single nor bulk deletions can use it."""
    resource = "arn:aws:s3:::locked/*"
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:BypassGovernanceRetention",
        "Resource": resource,
    }
    put = s3.put_object(
        Bucket="locked",
        Key="ruled",
        Body=b"kept",
        ObjectLockMode="GOVERNANCE",
        ObjectLockRetainUntilDate=SOON,
    )
    one = {"Bucket": "locked", "Key": "ruled", "VersionId": put["VersionId"]}
    several = {"Objects": [{"Key": "ruled", "VersionId": put["VersionId"]}]}
    bulk = {"Bucket": "locked", "Delete": several, "BypassGovernanceRetention": True}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
    s3.put_bucket_policy(Bucket="locked", Policy=policy)
    assert refusal(s3.delete_object, **one, BypassGovernanceRetention=True) == (403, "AccessDenied")
    assert s3.delete_objects(**bulk)["Errors"][0]["Code"] == "AccessDenied"
    s3.delete_bucket_policy(Bucket="locked")
    assert "Errors" not in s3.delete_objects(**bulk)


def test_a_version_under_legal_hold_cannot_be_deleted_until_the_hold_is_removed(s3: Any) -> None:
    """Goal: a version with a legal hold stays until the hold is removed. A copy does not inherit the hold."""
    put = s3.put_object(Bucket="locked", Key="held", Body=b"x", ObjectLockLegalHoldStatus="ON")
    one = {"Bucket": "locked", "Key": "held", "VersionId": put["VersionId"]}
    assert s3.get_object_legal_hold(**one)["LegalHold"] == {"Status": "ON"}
    assert refusal(s3.delete_object, **one, BypassGovernanceRetention=True) == (403, "AccessDenied")
    copy = s3.copy_object(Bucket="locked", Key="copy", CopySource=one)
    assert s3.get_object_legal_hold(Bucket="locked", Key="copy")["LegalHold"] == {"Status": "OFF"}
    s3.delete_object(Bucket="locked", Key="copy", VersionId=copy["VersionId"])
    s3.put_object_legal_hold(**one, LegalHold={"Status": "OFF"})
    s3.delete_object(**one)

    upload = s3.create_multipart_upload(Bucket="locked", Key="parts", ObjectLockLegalHoldStatus="ON")[
        "UploadId"
    ]
    sent = {"Bucket": "locked", "Key": "parts", "UploadId": upload}
    part = s3.upload_part(**sent, PartNumber=1, Body=b"x")["ETag"]
    s3.complete_multipart_upload(**sent, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
    assert s3.head_object(Bucket="locked", Key="parts")["ObjectLockLegalHoldStatus"] == "ON"


def test_a_bucket_without_object_lock_refuses_lock_requests(s3: Any) -> None:
    """Goal: in a bucket without locks, requests with a lock are refused."""
    s3.create_bucket(Bucket="lockless")
    held = {"Bucket": "lockless", "Key": "a"}
    refused = (400, "InvalidRequest")
    assert refusal(s3.put_object, **held, Body=b"x", ObjectLockLegalHoldStatus="ON") == refused
    s3.put_object(**held, Body=b"x")
    assert refusal(s3.put_object_legal_hold, **held, LegalHold={"Status": "ON"}) == refused
    assert refusal(s3.get_object_retention, **held) == refused
