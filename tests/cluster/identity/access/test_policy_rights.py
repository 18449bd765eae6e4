"""A policy binds a request however the request is written, and with all that the request reveals."""

import hashlib
import json
import secrets
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import boto3
import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError

from peer.base.sigv4 import V4, signature_of, signing_key, text_to_sign
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto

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

    def client(self, service: str, key: tuple[str, str], **options: Any) -> Any:
        return boto3.client(
            service, endpoint_url=self.world.place(0).s3_url, region_name="us-east-1", config=Config(**options),
            aws_access_key_id=key[0], aws_secret_access_key=key[1],
        )  # fmt: skip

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
    form = b'--B\r\nContent-Disposition: form-data; name="file"; filename="a"\r\nIf-Match: "guess"\r\n\r\nx\r\n--B--\r\n'
    sent = {"Authorization": f"Bearer {':'.join(key)}", "Content-Type": "multipart/form-data; boundary=B"}
    assert "right to read" in home.world.call("POST", f"/v1/buckets/{home.name}/upload", form, sent).message
    assert not is_denied(s3.put_object, Bucket=home.name, Key="new", IfNoneMatch="*")
    lister = home.under(writes, statement("Allow", "ListBucket"))
    assert not is_denied(lister.delete_object, **a, IfMatch=home.s3.head_object(**a)["ETag"])


def test_a_key_under_a_policy_does_not_read_the_policies_of_its_tenant(home: Home) -> None:
    assert home.api(home.key(policies=["writeonly"]), "GET", "/v1/policies").status == 403
    assert home.api(home.key(), "GET", "/v1/policies").status == 200


@pytest.mark.parametrize("whose", ["key", "bucket"])
def test_a_policy_caps_locks(home: Home, whose: str) -> None:
    home.s3.put_bucket_versioning(Bucket=home.name, VersioningConfiguration={"Status": "Enabled"})
    home.s3.put_object_lock_configuration(
        Bucket=home.name, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    s3 = home.denied_by(
        whose,
        statement(
            "Deny", "PutObjectRetention", NumericGreaterThan={"s3:object-lock-remaining-retention-days": 30}
        ),
        statement("Deny", "PutObjectRetention", StringNotEquals={"s3:object-lock-mode": "GOVERNANCE"}),
        statement("Deny", "PutObjectLegalHold", StringEquals={"s3:object-lock-legal-hold": "OFF"}),
    )
    b = {"Bucket": home.name, "Key": "b"}
    for mode, days, denied in (
        ("GOVERNANCE", 30, False),
        ("GOVERNANCE", 30.1, True),
        ("COMPLIANCE", 1, True),
    ):
        until = datetime.now(UTC) + timedelta(days)
        lock = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": until}
        assert (
            is_denied(s3.put_object, **b, **lock)
            == is_denied(s3.create_multipart_upload, **b, **lock)
            == denied
        )
        assert is_denied(s3.copy_object, **b, **lock, CopySource=f"{home.name}/a") == denied
        assert (
            is_denied(s3.put_object_retention, **b, Retention={"Mode": mode, "RetainUntilDate": until})
            == denied
        )
    for status in ("ON", "OFF"):
        assert is_denied(s3.put_object_legal_hold, **b, LegalHold={"Status": status}) == (status == "OFF")


def test_conditions_see_the_signature(home: Home) -> None:
    def statuses(version: str, **condition: dict[str, Any]) -> list[int]:
        """Of a presigned URL, a form, a signed header, and the API."""
        key = home.key(ALL, statement("Deny", "*", **condition))
        s3 = home.client("s3", key, signature_version=version)
        url = s3.generate_presigned_url("get_object", {"Bucket": home.name, "Key": "a"})
        form = s3.generate_presigned_post(home.name, "b")
        return [
            urllib3.request("GET", url).status,
            urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("b", b"")}).status,
            403 if is_denied(s3.head_object, Bucket=home.name, Key="a") else 200,
            home.api(key, "GET", f"/v1/buckets/{home.name}/objects/a").status,
        ]

    assert statuses("s3v4", NumericGreaterThan={"s3:signatureAge": 600_000}) == [200, 204, 200, 200]
    assert statuses("s3v4", NumericGreaterThan={"s3:signatureAge": 0}) == [403, 403, 200, 200]
    assert statuses("s3", NumericGreaterThan={"s3:signatureAge": 600_000}) == [403, 403, 200, 200]
    assert statuses("s3v4", StringNotEquals={"s3:authType": ["REST-HEADER", "POST"]}) == [403, 204, 200, 200]
    assert statuses("s3", StringNotEquals={"s3:signatureversion": V4}) == [403, 403, 403, 200]


def test_a_name_does_not_pass_for_the_id_of_another_user(home: Home) -> None:
    id = home.client("sts", home.key()).get_caller_identity()["UserId"]
    user = json.dumps({"name": id, "tenant": home.name}).encode()
    assert home.world.call("POST", "/v1/users", user).status == 201
    others = statement("Deny", "GetObject", StringNotEquals={"aws:userid": id})
    a = {"Bucket": home.name, "Key": "a"}
    assert not is_denied(home.under(ALL, others).get_object, **a)
    assert is_denied(home._replace(name=id).under(ALL, others).get_object, **a)


def test_a_condition_on_all_names_of_tags(home: Home) -> None:
    s3 = home.under(
        ALL, statement("Deny", "Put*", **{"ForAnyValue:StringNotLike": {"s3:RequestObjectTagKeys": "c*"}})
    )
    b = {"Bucket": home.name, "Key": "b"}
    assert not is_denied(s3.put_object, **b) and not is_denied(s3.put_object, **b, Tagging="c1=1&c2=2")
    assert is_denied(s3.put_object, **b, Tagging="c1=1&d=2")
    assert is_denied(s3.put_object_tagging, **b, Tagging={"TagSet": [{"Key": "d", "Value": ""}]})
    assert is_denied(s3.copy_object, **b, CopySource=f"{home.name}/a")


def test_cors_rules_are_deleted_by_the_action_of_either_store(home: Home) -> None:
    for action in ("DeleteBucketCors", "PutBucketCORS"):
        assert not is_denied(home.under(statement("Allow", action)).delete_bucket_cors, Bucket=home.name)
        assert is_denied(home.under(ALL, statement("Deny", action)).delete_bucket_cors, Bucket=home.name)
    assert is_denied(home.under(statement("Allow", "Delete*")).delete_bucket_cors, Bucket=home.name)


def test_a_deny_of_making_keys_is_obeyed(home: Home) -> None:
    def denied(*statements: dict[str, Any]) -> list[str]:
        key = home.key(ALL, *statements)
        role = {"RoleArn": "arn:aws:iam::123456789012:role/any", "RoleSessionName": "job"}
        refused = {
            "assume": is_denied(home.client("sts", key).assume_role, **role),
            "make": home.api(key, "POST", "/v1/keys", {}).status == 403,
            "list": home.api(key, "GET", "/v1/keys").status == 403,
            "show": home.api(key, "GET", f"/v1/keys/{key[0]}").status == 403,
            "revoke": home.api(key, "DELETE", f"/v1/keys/{key[0]}").status == 403,
        }
        return [what for what, is_refused in refused.items() if is_refused]

    assert denied(statement("Deny", "s3:*")) == []
    assert denied(statement("Deny", "sts:AssumeRole")) == ["assume"]
    assert denied(statement("Deny", "sts:*", NumericGreaterThan={"sts:DurationSeconds": 3600})) == []
    assert denied(statement("Deny", "sts:*", NumericGreaterThan={"sts:DurationSeconds": 900})) == ["assume"]
    assert denied({"Effect": "Deny", "Action": "admin:CreateServiceAccount"}) == ["make"]
    assert denied(statement("Deny", "iam:CreateAccessKey")) == ["make"]
    assert denied(statement("Deny", "iam:*")) == ["make", "list", "show", "revoke"]
    assert denied({"Effect": "Deny", "Action": "*", "Resource": "*"}) == [
        "assume",
        "make",
        "list",
        "show",
        "revoke",
    ]


def test_a_deny_of_changing_the_password_is_obeyed(home: Home) -> None:
    denial = json.dumps({"Statement": statement("Deny", "iam:ChangePassword")})
    answer = home.api(
        home.key(policy=denial), "POST", "/v1/auth/password", {"old": "", "new": "correct horse"}
    )
    assert answer.status == 403 and b"iam:ChangePassword" in answer.body


def test_sts_by_get_with_only_the_host_signed(home: Home) -> None:
    """Goal: GDAL gets a temporary key."""
    (access_key, secret), url = home.key(), home.world.place(0).s3_url
    query, date = (
        "Action=AssumeRole&RoleSessionName=gdal&Version=2011-06-15",
        f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}",
    )
    scope, host = f"{date[:8]}/us-east-1/sts/aws4_request", url.partition("//")[2]
    canonical = f"GET\n/\n{query}\nhost:{host}\n\nhost\n{hashlib.sha256().hexdigest()}"
    signature = signature_of(
        signing_key(secret, date[:8], "us-east-1", "sts"), text_to_sign(date, scope, canonical)
    )
    signed = f"{V4} Credential={access_key}/{scope},SignedHeaders=host,Signature={signature}"
    headers = {"X-Amz-Date": date, "Authorization": signed}
    assert b"<SessionToken>" in urllib3.request("GET", f"{url}/?{query}", headers=headers).data
    assert urllib3.request("GET", f"{url}/?{query}&DurationSeconds=900", headers=headers).status == 403
