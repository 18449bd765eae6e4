"""Clients that do not retry see no error while a bucket's settings change through another peer."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest

from tests.support.api.held import held
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, refusal


@pytest.fixture(scope="module")
def clients(cluster: ClusterWorld) -> list[Any]:
    return [
        boto(cluster, peer, retries={"total_max_attempts": 1}, signature_version="s3v4") for peer in range(3)
    ]


def deny(s3: Any, bucket: str, folder: str) -> None:
    statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/{folder}*"
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))


def test_only_a_withdrawn_right_stops_a_running_upload(
    cluster: ClusterWorld, bucket: str, clients: list[Any]
) -> None:
    owner, s3, _ = clients
    api, secret, body = cluster.api_url(2), ":".join(cluster.credentials), bytes(200_000)
    with ExitStack() as stack:
        uploads = {}
        for name in ("allowed", "denied"):
            where = {"Bucket": bucket, "Key": f"{name}-s3"}
            part = where | {"UploadId": s3.create_multipart_upload(**where)["UploadId"], "PartNumber": 1}
            uploads[name] = [
                held(stack, "PUT", s3.generate_presigned_url("put_object", where), body),
                held(stack, "PUT", s3.generate_presigned_url("upload_part", part), body),
                held(stack, "PUT", f"{api}/v1/buckets/{bucket}/objects/{name}-api", body, secret),
                held(stack, "PUT", f"{api}/dav/{bucket}/{name}-dav", body, secret),
            ]
        deny(owner, bucket, "denied")
        assert [finish() for finish in uploads["denied"]] == [403] * 4
        assert [finish() for finish in uploads["allowed"]] == [200, 200, 200, 201]
    assert owner.list_objects_v2(Bucket=bucket)["KeyCount"] == 3


def test_blocking_public_acls_stops_a_running_public_upload(bucket: str, clients: list[Any]) -> None:
    owner, s3, _ = clients
    where = {"Bucket": bucket, "Key": "public"}

    def add_acl(request: Any, **_: Any) -> None:
        request.url += "?x-amz-acl=public-read"

    s3.meta.events.register("before-sign.s3.PutObject", add_acl)
    url = s3.generate_presigned_url("put_object", where)
    s3.meta.events.unregister("before-sign.s3.PutObject", add_acl)
    with ExitStack() as stack:
        finish = held(stack, "PUT", url, b"bytes")
        owner.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
        assert finish() == 403
    assert refusal(owner.get_object, **where) == (404, "NoSuchKey")


def test_the_next_put_succeeds_after_each_change(bucket: str, clients: list[Any]) -> None:
    owner, s3, _ = clients
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}
    s3.put_object(Bucket=bucket, Key="key", Body=b"bytes")
    for setting, arguments in {
        "bucket_acl": {"ACL": "authenticated-read"},
        "bucket_cors": {
            "CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
        },
        "bucket_website": {"WebsiteConfiguration": {"IndexDocument": {"Suffix": "index.html"}}},
        "bucket_ownership_controls": {"OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}},
        "public_access_block": {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}},
        "bucket_versioning": {"VersioningConfiguration": {"Status": "Enabled"}},
        "bucket_lifecycle_configuration": {"LifecycleConfiguration": {"Rules": [rule]}},
    }.items():
        getattr(owner, f"put_{setting}")(Bucket=bucket, **arguments)
        answer = s3.put_object(Bucket=bucket, Key="key", Body=b"bytes")
    assert {"Expiration", "VersionId"} <= answer.keys()


def test_settings_can_be_changed_at_the_same_time(
    cluster: ClusterWorld, bucket: str, clients: list[Any]
) -> None:
    """Terraform does that."""
    path = f"/v1/buckets/{bucket}"
    with ThreadPoolExecutor() as pool:
        for state in ("Enabled", "Suspended"):
            policy = pool.submit(deny, clients[0], bucket, state)
            versions = pool.submit(
                clients[0].put_bucket_versioning, Bucket=bucket, VersioningConfiguration={"Status": state}
            )
            title = pool.submit(cluster.call, "PATCH", path, json.dumps({"title": state}).encode())
            policy.result()
            versions.result()
            assert title.result().status == 200
            entry = cluster.json_of(path)
            assert (entry["title"], entry["versioning"]) == (state, state.lower())
