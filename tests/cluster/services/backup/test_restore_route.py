"""POST /v1/restore with real peers and boto3. The states are written out, as backups hold them: they must stay readable."""

import base64
import json
import random
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from blake3 import blake3

from atoll.base.etag import etag_of
from atoll.client import Client
from atoll.client.methods.restoring import EntryResult
from peer.gateway.api.operators.restore import OVER_QUOTA
from tests.support.api.openapi_check import check
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

ROUTE = "/v1/restore"
OLDER, NEWER = "00333333333333333333333333333330", "00334444444444444444444444444440"
THEN_US = 1_700_000_000_000_000
CONTENT = random.Random(1).randbytes(100_000)


def entry(bucket: str, content: bytes = CONTENT, key: str = "k", **state: Any) -> dict[str, Any]:
    state = {"modified_us": THEN_US, "etag": etag_of(content), "content_type": "a/b"} | state
    digest = blake3(content).hexdigest()
    return {
        "area": bucket, "key": key, "version": OLDER, "state": state, "hash": digest, "size": len(content), "current": True,
    }  # fmt: skip


def send(client: Client, one: dict[str, Any], content: bytes = CONTENT) -> EntryResult:
    return client.restore_step("version", [one], content=lambda: iter([content]))[0]


def crc(data: bytes) -> dict[str, str]:
    return {"crc32": base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()}


def test_an_s3_client_finds_all_that_a_version_had(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: also its parts; it is counted, and is stored although the bucket is over its limit."""
    s3, key = boto(cluster, 1), "a//../ü %\t/"
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    assert cluster.call("PATCH", f"/v1/buckets/{bucket}", b'{"limits": {"bytes": 10}}').status == 200
    first, second = CONTENT[:70_000], CONTENT[70_000:]
    one = entry(
        bucket, key=key, etag="0" * 32 + "-02", metadata={"m": "1", "atoll-http-cache-control": "no-cache"},
        tags={"t": "2"}, lock=["governance", 4_000_000_000_000_000, True], sums={"crc32": "AAAAAA==-2"},
        parts=[[1, len(first), crc(first)], [2, len(second), crc(second)]], bucket_created_us=1,
    ) | {"current": False}  # fmt: skip
    marker = one | {"version": NEWER, "size": None, "hash": None, "current": True}
    marker["state"] = {"modified_us": THEN_US + 1, "marker": True, "batch": "label"}
    with cluster.client() as client:
        restored = EntryResult("restored", OVER_QUOTA.format("bucket"))
        wanted = [EntryResult("missing", wants_content=True), EntryResult("restored")]
        assert client.restore_step("version", [one, marker]) == wanted
        assert [send(client, one), send(client, one)] == [restored, EntryResult("there")]
        wait_until(lambda: [one.bytes for one in client.usage() if one.name == bucket] == [len(CONTENT)])
    listed = s3.list_object_versions(Bucket=bucket)
    assert [(it["VersionId"], it["IsLatest"]) for it in listed["DeleteMarkers"]] == [(NEWER, True)]
    name = {"Bucket": bucket, "Key": key, "VersionId": OLDER}
    got = s3.get_object(**name, PartNumber=2)
    assert (got["Body"].read(), got["PartsCount"], got["ETag"]) == (second, 2, f'"{0:032}-2"')
    assert (got["Metadata"], got["CacheControl"], got["ContentType"]) == ({"m": "1"}, "no-cache", "a/b")
    assert got["LastModified"] == datetime.fromtimestamp(THEN_US / 1e6, UTC)
    assert (got["ObjectLockMode"], got["ObjectLockLegalHoldStatus"]) == ("GOVERNANCE", "ON")
    assert s3.get_object_tagging(**name)["TagSet"] == [{"Key": "t", "Value": "2"}]
    assert (
        cluster.call(
            "DELETE", f"/v1/buckets/{bucket}/objects/?key=a//../%C3%BC%20%25%09/&version={OLDER}"
        ).code
        == "ObjectLocked"
    )


def test_an_etag_of_another_chunk_size_stays_and_fails_no_download(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: both sizes make two chunks of the content, so the client would take the ETag for one of this cluster."""
    etag = etag_of(CONTENT, 80 * 1024)
    with cluster.client() as client:
        client.cluster()
        assert send(client, entry(bucket, etag=etag, chunk_bytes=80 * 1024)).outcome == "restored"
        assert client.get(bucket, "k").read() == CONTENT and client.stat(bucket, "k").etag == etag


def test_content_that_fails_at_its_end_stores_nothing(cluster: ClusterWorld, bucket: str) -> None:
    def failing() -> Iterator[bytes]:
        yield CONTENT
        raise OSError("the target lies")

    with cluster.client() as client:
        with pytest.raises(OSError, match="lies"):
            client.restore_step("version", [entry(bucket) | {"hash": None}], content=failing)
        assert client.restore_step("version", [entry(bucket)], dry=True)[0].wants_content


def test_several_contents_share_a_step_and_a_failure_affects_only_its_key(
    cluster: ClusterWorld, bucket: str
) -> None:
    boto(cluster, 1).put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    entries = [
        entry(bucket, b"old", "a") | {"current": False},
        entry(bucket, b"right", "bad") | {"current": False},
        entry(bucket, b"", "empty"),
        entry(bucket, CONTENT, "a", tags={"t": "2"}) | {"version": NEWER},
        entry(bucket, b"later", "bad") | {"version": NEWER},
    ]
    body = b"old" + b"wrong" + CONTENT + b"later"
    with cluster.client() as client:
        for done in ("restored", "there"):
            answers = client.restore_step("version", entries, content=lambda: iter([body]))
            assert [answer.outcome for answer in answers] == [done, "missing", done, done, "missing"]
        assert client.get(bucket, "a").read() == CONTENT
        assert client.get(bucket, "a", version=OLDER).read() == b"old"
    listed = boto(cluster, 1).list_object_versions(Bucket=bucket)["Versions"]
    assert [(it["Key"], it["VersionId"]) for it in listed] == [("a", NEWER), ("a", OLDER), ("empty", OLDER)]
    assert boto(cluster, 1).get_object_tagging(Bucket=bucket, Key="a")["TagSet"] == [
        {"Key": "t", "Value": "2"}
    ]


def test_bad_input_changes_nothing(cluster: ClusterWorld, bucket: str) -> None:
    good = entry(bucket, b"", "good")

    def line(*entries: dict[str, Any]) -> bytes:
        return json.dumps({"step": "version", "entries": entries}).encode() + b"\n"

    wrong = [
        good | {"version": "null"}, good | {"version": "v" * 32}, good | {"key": ""}, good | {"key": "\ud800"},
        good | {"area": ".accounts"}, good | {"size": None}, good | {"size": -1}, good | {"state": {}},
        entry(bucket, later=1), entry(bucket, content_type="a\r\nb: c"), entry(bucket, parts=[[1, 5, None]]),
        entry(bucket, lock=["for ever", 1, False]), entry(bucket, user="xyz"), entry(bucket, other="wQ=="),
        entry(bucket, tags={"t": "x" * 100_000}), entry(bucket, modified_us=2**63),
    ]  # fmt: skip
    bodies = [
        b"",
        b"[]",
        b"{",
        b'{"step": "other"}',
        line(good, good) + b"x",
        line(good, entry(bucket, b"xy")) + b"x",
        line(good, entry(bucket, b"xy")) + b"xyz",
        line(*[entry(bucket)] * 8) + CONTENT * 8,
        line(entry(bucket)) + CONTENT[::-1],
    ]
    for body in [*bodies, *(line(good, one) for one in wrong)]:
        answer = cluster.call("POST", ROUTE, body)
        assert answer.status == 400, (body[-300:], answer.body)
        check(answer, "POST", ROUTE)
    assert cluster.call("POST", ROUTE, line(entry("no-such-bucket", b""))).code == "NoSuchBucket"
    assert cluster.json_of(f"/v1/buckets/{bucket}/objects")["objects"] == []
    check(answer := cluster.call("POST", ROUTE, line(good)), "POST", ROUTE)
    assert answer.json["outcomes"][0]["outcome"] == "restored"


def test_the_restore_of_a_bucket_is_audited_once_and_warns_of_lifecycle_rules(
    cluster: ClusterWorld, bucket: str
) -> None:
    rules = b'{"rules": [{"expire": {"date": "2100-01-01"}}]}'
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/lifecycle", rules).status in (200, 204)
    state = {
        "created_us": 1,
        "shards": 1,
        "tenant": "",
        "encrypted": False,
        "more": {},
        "rights": {},
        "settings": {},
    }
    with cluster.client() as client:
        for step, dry in (("bucket", True), ("bucket", False), ("bucket-done", False)):
            answer = client.restore_step(step, [{"area": ".buckets", "key": bucket, "state": state}], dry=dry)
            assert ("lifecycle rule" in answer[0].why) == (step == "bucket")
            send(client, entry(bucket))

    def rows() -> list[str]:
        events = cluster.json_of("/v1/audit?kind=backup.restore")["events"]
        return [one["result"] for one in events if one["about"] == bucket]

    wait_until(rows)
    assert rows() == ["ok"]
