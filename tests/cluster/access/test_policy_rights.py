"""A policy binds a request however the request is written, and with all that the request reveals."""

from __future__ import annotations

import json
import secrets
from typing import Any, NamedTuple

import pytest
from botocore.exceptions import ClientError

from tests.support.cluster_world import ClusterWorld
from tests.support.s3_world import boto

ALL = {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}


def statement(effect: str, *actions: str, **conditions: dict[str, Any]) -> dict[str, Any]:
    named = [one if ":" in one else f"s3:{one}" for one in actions]
    return {"Effect": effect, "Action": named, "Resource": "*", "Condition": conditions}


def is_denied(call: Any, **arguments: Any) -> bool:
    try:
        answer = call(**arguments)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, error
        return True
    return any(one["Code"] == "AccessDenied" for one in answer.get("Errors", ()))


class Home(NamedTuple):
    """A user with a bucket of the same name, which has the object `a` with a tag."""

    world: ClusterWorld
    name: str
    s3: Any

    def key(self, *statements: dict[str, Any], **fields: Any) -> tuple[str, str]:
        policy = {"policy": json.dumps({"Statement": statements})} if statements else {}
        made = self.world.call(
            "POST", "/v1/keys", json.dumps({"user": self.name, **policy, **fields}).encode()
        )
        assert made.status == 201, made.body
        return made.json["access_key"], made.json["secret_key"]

    def under(self, *statements: dict[str, Any], **fields: Any) -> Any:
        return boto(self.world, key=self.key(*statements, **fields))

    def govern(self, *statements: dict[str, Any]) -> None:
        about = {"Principal": "*", "Resource": f"arn:aws:s3:::{self.name}*"}
        text = json.dumps({"Statement": [one | about for one in statements]})
        self.s3.put_bucket_policy(Bucket=self.name, Policy=text)

    def denied_by(self, whose: str, *statements: dict[str, Any]) -> Any:
        """A client that may do all but what these statements deny, in the policy of its key or of the bucket."""
        if whose == "key":
            return self.under(ALL, *statements)
        self.govern(*statements)
        return self.s3

    def api(self, key: tuple[str, str], method: str, path: str, body: Any = None, **headers: str) -> Any:
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        data = None if body is None else json.dumps(body).encode()
        return self.world.call(
            method, path, data, headers=sent | {"Authorization": f"Bearer {':'.join(key)}"}
        )


@pytest.fixture
def home(cluster: ClusterWorld) -> Home:
    name = f"rights-{secrets.token_hex(4)}"
    assert cluster.call("POST", "/v1/users", json.dumps({"name": name}).encode()).status == 201
    s3 = Home(cluster, name, None).under()
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="a", Body=b"hello", Tagging="secret=1")
    return Home(cluster, name, s3)


@pytest.mark.parametrize("whose", ["key", "bucket"])
def test_the_null_version_is_the_object_in_a_bucket_that_never_had_versions(home: Home, whose: str) -> None:
    s3 = home.denied_by(whose, statement("Deny", "DeleteObject", "GetObject", "GetObjectTagging"))
    null = {"Bucket": home.name, "Key": "a", "VersionId": "null"}
    for call in (s3.get_object, s3.head_object, s3.get_object_tagging, s3.delete_object):
        assert is_denied(call, **null), call
    assert is_denied(
        s3.delete_objects, Bucket=home.name, Delete={"Objects": [{"Key": "a", "VersionId": "null"}]}
    )
    assert is_denied(s3.copy_object, Bucket=home.name, Key="b", CopySource=null, TaggingDirective="REPLACE")
    s3.put_bucket_versioning(Bucket=home.name, VersioningConfiguration={"Status": "Enabled"})
    assert not is_denied(s3.head_object, **null), "versions have actions of their own"


def test_a_copy_takes_only_tags_that_its_sender_may_read(home: Home) -> None:
    key = home.key(ALL, statement("Deny", "GetObjectTagging") | {"Resource": f"arn:aws:s3:::{home.name}/a*"})
    s3, copy = boto(home.world, key=key), {"Bucket": home.name, "Key": "b"}
    assert is_denied(s3.copy_object, **copy, CopySource=f"{home.name}/a")
    for verb in ("copy", "move"):
        assert (
            home.api(key, "POST", f"/v1/buckets/{home.name}/{verb}", {"key": "a", "to_key": "b"}).status
            == 403
        )
    assert not is_denied(s3.copy_object, **copy, CopySource=f"{home.name}/a", TaggingDirective="REPLACE")
    s3.put_object(Bucket=home.name, Key="a-plain", Body=b"")
    assert not is_denied(s3.copy_object, **copy, CopySource=f"{home.name}/a-plain")


@pytest.mark.parametrize("by", ["policy", "grant"])
def test_only_a_sender_that_may_see_an_etag_compares_it(home: Home, by: str) -> None:
    writes = statement("Allow", "PutObject", "DeleteObject")
    key = (
        home.key(writes)
        if by == "policy"
        else home.key(grants=[{"bucket": home.name, "read": False, "write": True}])
    )
    s3, a = boto(home.world, key=key), {"Bucket": home.name, "Key": "a"}
    assert is_denied(s3.put_object, **a, IfMatch='"guess"') and is_denied(
        s3.put_object, **a, IfNoneMatch='"guess"'
    )
    assert is_denied(s3.delete_object, **a, IfMatch='"guess"')
    assert is_denied(s3.delete_objects, Bucket=home.name, Delete={"Objects": [{"Key": "a", "ETag": "guess"}]})
    upload = s3.create_multipart_upload(**a)["UploadId"]
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**a, UploadId=upload, PartNumber=1, Body=b"")["ETag"]}]
    assert is_denied(
        s3.complete_multipart_upload,
        **a,
        UploadId=upload,
        MultipartUpload={"Parts": parts},
        IfMatch='"guess"',
    )
    for method in ("PUT", "DELETE"):
        assert home.api(key, method, f"/v1/buckets/{home.name}/objects/a", If_Match='"guess"').status == 403
    assert not is_denied(s3.put_object, Bucket=home.name, Key="new", IfNoneMatch="*")
    lister = home.under(writes, statement("Allow", "ListBucket"))
    assert not is_denied(lister.delete_object, **a, IfMatch=home.s3.head_object(**a)["ETag"])


def test_a_key_under_a_policy_does_not_read_the_policies_of_its_tenant(home: Home) -> None:
    assert home.api(home.key(policies=["writeonly"]), "GET", "/v1/policies").status == 403
    assert home.api(home.key(), "GET", "/v1/policies").status == 200
