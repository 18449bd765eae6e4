"""Storage use and quotas over HTTP, on real peers."""

import json
import secrets
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.support.api.openapi_check import check
from tests.support.api.steps import PASSWORD, get, post
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of
from tests.support.waiting import wait_until


def registered(cluster: ClusterWorld, name: str) -> str:
    """Register a user and sign in; return the session's token."""
    account = {"user": name, "password": PASSWORD}
    assert post(cluster, "/v1/auth/register", account).status == 201
    return str(post(cluster, "/v1/auth/login", account, peer=1).json["token"])


def test_usage_is_shown_only_to_its_user_and_to_operators(cluster: ClusterWorld) -> None:
    """Goal: every peer shows a user's stored bytes and objects to that user and to operators, and to no other user."""
    ann, bob = (f"{name}-{secrets.token_hex(4)}" for name in ("ann", "bob"))
    tokens = {name: registered(cluster, name) for name in (ann, bob)}
    headers = {"Authorization": f"Bearer {tokens[ann]}"}
    assert cluster.call("PUT", f"/v1/buckets/{ann}", headers=headers).status == 201
    for key, size in (("a", 10), ("b", 300_000)):
        path = f"/v1/buckets/{ann}/objects/{key}"
        assert cluster.call("PUT", path, b"x" * size, headers).status == 200

    def told(name: str, peer: int) -> dict[str, Any]:
        answer = get(cluster, "/v1/usage", tokens[name], peer=peer)
        return dict(answer.json)

    wait_until(
        lambda: told(ann, 0)["complete"] and told(ann, 0)["tenants"][0]["objects"] == 2, "all is counted"
    )
    held = {"bytes": 300_010, "objects": 2, "max_bytes": None, "max_objects": None}
    for peer in range(3):
        found = told(ann, peer)
        assert found["buckets"] == [
            held
            | {
                "name": ann,
                "tenant": ann,
                "saved_bytes": 0,
                "old_bytes": 0,
                "old_objects": 0,
                "part_bytes": 0,
            }
        ]
        assert found["tenants"] == found["users"] == [held | {"name": ann}]
        assert told(bob, peer)["buckets"] == []
    refused = cluster.call("GET", "/v1/usage?all=true", headers=headers)
    assert refused.status == 403
    everybody = cluster.call("GET", "/v1/usage?all=true").json
    assert held | {"name": ann} in everybody["tenants"] and everybody["users"] == []
    assert cluster.call("DELETE", f"/v1/buckets/{ann}/objects/b", headers=headers).status == 204
    wait_until(lambda: told(ann, 2)["tenants"][0]["bytes"] == 10, "the deletion shows")
    printed = json.loads(cluster.atoll("usage", "--all", "-o", "json").stdout)
    assert [row["bytes"] for row in printed if row["name"] == ann] == [10, 10], "the tenant and the bucket"


def limit(cluster: ClusterWorld, bucket: str, size: int) -> None:
    body = json.dumps({"limits": {"bytes": size}}).encode()
    assert cluster.call("PATCH", f"/v1/buckets/{bucket}", body).status == 200


def test_a_put_beyond_a_quota_gets_403_through_the_api_and_s3(cluster: ClusterWorld) -> None:
    """Goal: a put beyond the bucket's limit gets 403 QuotaExceeded with the limit, through HTTP and S3 and from every peer.
    Once the limit is removed it succeeds."""
    name = f"full-{secrets.token_hex(4)}"
    assert cluster.call("PUT", f"/v1/buckets/{name}").status == 201
    path, route = f"/v1/buckets/{name}/objects/k", "/v1/buckets/{bucket}/objects/{key}"
    limit(cluster, name, 1_000_000)
    assert cluster.call("PUT", path, b"x" * 600_000).status == 200
    for peer in range(3):
        for body in (b"x" * 600_000, iter([b"x" * 300_000, b"x" * 300_000])):
            refused = cluster.call("PUT", path + "2", body, peer=peer)
            assert (refused.status, refused.code) == (403, "QuotaExceeded")
            assert "of 977 KiB" in refused.message
            check(refused, "PUT", route)
    with pytest.raises(ClientError) as error:
        boto(cluster, 1).put_object(Bucket=name, Key="k2", Body=b"x" * 600_000)
    assert code_of(error) == (403, "QuotaExceeded")
    told = next(row for row in cluster.call("GET", "/v1/usage").json["buckets"] if row["name"] == name)
    assert (told["bytes"], told["max_bytes"]) == (600_000, 1_000_000)
    limit(cluster, name, 0)
    assert cluster.call("PUT", path + "2", b"x" * 600_000, peer=2).status == 200
