"""An object's details as JSON, and Markdown as a tree."""

import base64
import gzip
import hashlib
import json
from datetime import UTC, datetime
from typing import Any

from tests.support.api.openapi_check import check
from tests.support.api.steps import put
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until


def test_details_have_what_s3_stored_but_not_what_a_policy_denies(cluster: ClusterWorld) -> None:
    user, password = "details-dora", "correct horse battery"
    assert (
        cluster.call("POST", "/v1/users", json.dumps({"name": user, "password": password}).encode()).status
        < 300
    )
    login = json.dumps({"user": user, "password": password}).encode()
    dora = {"Authorization": f"Bearer {cluster.call('POST', '/v1/auth/login', login).json['token']}"}
    made = cluster.call("POST", "/v1/keys", b'{"label": "s3"}', dora).json
    s3, bucket, key = boto(cluster, key=(made["access_key"], made["secret_key"])), "details-locked", ".."
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    first = s3.put_object(
        Bucket=bucket, Key=key, Body=b"deed", ChecksumAlgorithm="SHA256", Metadata={"city": "Oslo"}, Tagging="a=%C3%BC",
        CacheControl="no-cache", ObjectLockMode="GOVERNANCE", ObjectLockLegalHoldStatus="ON",
        ObjectLockRetainUntilDate=datetime(2099, 1, 2, tzinfo=UTC),
    )  # fmt: skip
    s3.put_object(Bucket=bucket, Key=key, Body=b"later")

    def details(query: str = "") -> Any:
        path = f"/v1/buckets/{bucket}/details/?key={key}{query}"
        answer = cluster.call("GET", path, headers=dora)
        check(answer, "GET", "/v1/buckets/{bucket}/details/{key}")
        return answer.json

    def deny(*actions: str) -> None:
        rule = {"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": f"arn:aws:s3:::{bucket}/*"}
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [rule]}))

    old = f"&version={first['VersionId']}"
    told = details(old)
    assert told["checksums"] == {"sha256": base64.b64encode(hashlib.sha256(b"deed").digest()).decode()}
    assert (told["metadata"], told["headers"]) == ({"city": "Oslo"}, {"Cache-Control": "no-cache"})
    assert (told["tags"], told["legal_hold"], told["withheld"]) == ({"a": "ü"}, True, [])
    assert (told["retention"]["mode"], told["retention"]["until"][:10]) == ("governance", "2099-01-02")
    assert (details()["size"], details()["retention"]) == (5, None)

    deny("s3:GetObjectVersionTagging", "s3:GetObjectRetention", "s3:GetObjectLegalHold")
    wait_until(lambda: details(old)["withheld"] == ["tags", "retention", "legal_hold"], "the policy holds")
    told = details(old)
    assert (told["tags"], told["retention"], told["legal_hold"]) == ({}, None, False)
    deny("s3:GetObject")
    wait_until(lambda: "error" in details(), "the object cannot be read")


def test_markdown_is_parsed_in_confinement_whatever_its_type_and_encoding(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: no path of the parser needs a file or an import that the worker is denied."""
    text = "---\r\na: b\r\n---\r\n# Café &euro;\r\n\r\n- [x] [ü](http://bücher.example)\r\n\r\n"
    text += "<p>&auml;<script>run()</script><img src=a.png onerror=run()></p>\r\n\r\n| a |\r\n|--:|\r\n"
    wanted = [
        ["pre", {}, ["a: b\r\n"]],
        ["h1", {}, ["Café €"]],
        ["ul", {}, [["li", {}, [["task", {"done": True}, []], ["a", {"href": "http://bücher.example"}, ["ü"]]]]]],
        ["p", {}, ["ä", ["img", {"src": "a.png", "alt": ""}, []], "\n"]],
        ["table", {}, [["thead", {}, [["tr", {}, [["th", {"align": "right"}, ["a"]]]]]]]],
    ]  # fmt: skip

    def tree(body: bytes, **headers: str) -> Any:
        put(cluster, bucket, "a.MD", body, Content_Type="text/plain", **headers)
        answer = cluster.call("GET", f"/v1/buckets/{bucket}/objects/a.MD?preview=large")
        return answer.json if answer.status == 200 else answer.status

    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "cp1252"):
        assert tree(text.encode(encoding)) == wanted, encoding
    assert tree(gzip.compress(text.encode()), Content_Encoding="gzip") == wanted
    assert tree(b"a" * ((1 << 20) + 1)) == 415
