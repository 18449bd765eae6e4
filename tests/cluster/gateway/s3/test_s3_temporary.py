"""Temporary keys with stock clients: how they get one, where its token works, and when it ends.

Every client is given a peer's address for STS and for S3, and none looks for keys at a metadata service.
"""

import base64
import io
import json
import os
import random
import secrets
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import boto3
import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError
from minio import Minio
from minio.credentials import AssumeRoleProvider, WebIdentityProvider
from obstore.store import S3Store

from tests import ROOT
from tests.support.accounts.provider import Provider
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.programs import CLIENTS, Program, aws, mc
from tests.support.s3.world import code_of
from tests.support.waiting import wait_until

ROLE = {"RoleArn": "arn:aws:iam::123456789012:role/any", "RoleSessionName": "job"}
DENIED, ENDED = (403, "AccessDenied"), (403, "InvalidAccessKeyId")
AUDIENCE = "temporary-keys"
Keys = tuple[str, ...]


class Owner(NamedTuple):
    """A user with a tenant and a bucket of the same name, and an access key."""

    name: str
    keys: Keys


def api(world: ClusterWorld, method: str, path: str, **fields: Any) -> Any:
    answer = world.call(method, path, json.dumps(fields).encode() if fields else None)
    assert answer.status < 300, answer.body
    return answer.json if answer.body else None


def client(
    world: ClusterWorld, service: str, keys: Keys, peer: int = 0, region: str = "us-east-1", **options: Any
) -> Any:
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    return boto3.client(
        service, endpoint_url=world.place(peer).s3_url, region_name=region, config=Config(**options),
        **dict(zip(names, keys, strict=False)),
    )  # fmt: skip


def keys_in(answer: Any) -> Keys:
    return tuple(answer["Credentials"][name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))


def assumed(world: ClusterWorld, keys: Keys, **more: Any) -> Keys:
    return keys_in(client(world, "sts", keys).assume_role(**ROLE, **more))


def new_key(world: ClusterWorld, user: str, **fields: Any) -> Keys:
    key = api(world, "POST", "/v1/keys", user=user, **fields)
    return key["access_key"], key["secret_key"]


def new_owner(world: ClusterWorld, **fields: Any) -> Owner:
    name = f"lake-{secrets.token_hex(4)}"
    api(world, "POST", "/v1/users", name=name, **fields)
    keys = new_key(world, name)
    client(world, "s3", keys).create_bucket(Bucket=name)
    return Owner(name, keys)


def outcome(call: Any, **arguments: Any) -> tuple[int, str] | None:
    try:
        call(**arguments)
    except ClientError as error:
        return code_of(error)
    return None


def of_catalog(bucket: str, prefix: str, *more: dict[str, Any]) -> str:
    """A session policy of the kind that an Iceberg catalog sends for one table."""
    objects, whole = f"arn:aws:s3:::{bucket}/{prefix}/*", f"arn:aws:s3:::{bucket}"
    statements = [
        {"Action": ["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"], "Resource": objects},
        {"Action": ["s3:GetObject", "s3:GetObjectVersion"], "Resource": objects},
        {"Action": "s3:ListBucket", "Resource": whole, "Condition": {"StringLike": {"s3:prefix": f"{prefix}/*"}}},
        {"Action": "s3:GetBucketLocation", "Resource": whole},
        {"Action": ["kms:Decrypt", "kms:GenerateDataKey"], "Resource": "arn:aws:kms:us-east-1:123456789012:key/*"},
        *more,
    ]  # fmt: skip
    return json.dumps(
        {"Version": "2012-10-17", "Statement": [{"Effect": "Allow"} | one for one in statements]}
    )


def padded(bucket: str, size: int) -> str:
    """A policy of `size` bytes for the prefix `in`, which compresses badly."""

    def with_name(name: str) -> str:
        return of_catalog(
            bucket, "in", {"Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/{name}"}
        )

    noise = base64.urlsafe_b64encode(random.Random(1).randbytes(size)).decode()
    return with_name(noise[: size - len(with_name(""))])


@pytest.fixture(scope="module")
def owner(cluster: ClusterWorld) -> Owner:
    return new_owner(cluster)


@pytest.fixture(scope="module")
def provider() -> Iterator[Provider]:
    with Provider() as running:
        yield running


@pytest.fixture
def trusted(cluster: ClusterWorld, provider: Provider, owner: Owner) -> Iterator[Provider]:
    """The provider `jobs`, whose subjects `write-*` and `read-*` are let into the owner's tenant."""
    rules = [
        {"subject": "write-*", "tenant": owner.name},
        {"subject": "read-*", "tenant": owner.name, "policies": ["readonly"]},
    ]
    api(cluster, "PUT", "/v1/providers/jobs", **provider.settings(audiences=[AUDIENCE], rules=rules))
    yield provider
    cluster.call("DELETE", "/v1/providers/jobs")


def test_a_session_policy_confines_a_key_at_every_peer(cluster: ClusterWorld, owner: Owner) -> None:
    box, sts = owner.name, client(cluster, "sts", owner.keys, region="eu-north-1")
    ignored = {"ExternalId": "any", "Tags": [{"Key": "a", "Value": "b"}], "PolicyArns": []}
    answer = sts.assume_role(**ROLE, **ignored, Policy=of_catalog(box, "t"), DurationSeconds=900)
    assert 0 < (answer["Credentials"]["Expiration"] - datetime.now(UTC)).total_seconds() <= 900
    s3 = client(cluster, "s3", keys_in(answer), 1)
    s3.put_object(Bucket=box, Key="t/a", Body=b"row")
    s3.copy_object(Bucket=box, Key="t/b", CopySource=f"{box}/t/a")
    assert s3.list_objects_v2(Bucket=box, Prefix="t/")["KeyCount"] == 2
    assert outcome(s3.put_object, Bucket=box, Key="u/a") == DENIED
    assert outcome(s3.copy_object, Bucket=box, Key="t/c", CopySource=f"{box}/u/a") == DENIED
    assert outcome(s3.list_objects_v2, Bucket=box) == DENIED
    assert outcome(s3.delete_bucket, Bucket=box) == DENIED
    again = client(cluster, "sts", keys_in(answer), 2)
    assert again.get_caller_identity()["Arn"] == sts.get_caller_identity()["Arn"]
    tenant = cluster.json_of(f"/v1/users/{owner.name}")["tenant"]
    assert again.get_caller_identity()["Arn"] == f"arn:aws:iam::{tenant}:user/{owner.name}"
    root = client(cluster, "sts", cluster.credentials).get_caller_identity()
    assert root["Arn"] == "arn:aws:iam::operators:root"
    assert root["Account"] == client(cluster, "s3", cluster.credentials).list_buckets()["Owner"]["ID"]
    assert outcome(again.assume_role, **ROLE) == DENIED


def test_a_session_policy_does_not_widen_grants(cluster: ClusterWorld, owner: Owner) -> None:
    reader = new_key(cluster, owner.name, grants=[{"bucket": owner.name, "read": True}])
    s3 = client(cluster, "s3", assumed(cluster, reader, Policy=of_catalog(owner.name, "t")))
    assert outcome(s3.list_objects_v2, Bucket=owner.name, Prefix="t/") is None
    assert outcome(s3.put_object, Bucket=owner.name, Key="t/a") == DENIED


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_the_largest_token_works_in_headers_urls_and_forms(
    cluster: ClusterWorld, owner: Owner, version: str
) -> None:
    box, send = owner.name, urllib3.PoolManager().request
    answer = client(cluster, "sts", owner.keys).assume_role(**ROLE, Policy=padded(box, 4096))
    s3 = client(cluster, "s3", keys_in(answer), 1, signature_version=version)
    for key, stored in (("in/a", True), ("out/a", False)):
        where = {"Bucket": box, "Key": key}
        assert (outcome(s3.put_object, **where) is None) == stored
        url = s3.generate_presigned_url("put_object", where)
        assert len(url) < 8000
        assert send("PUT", url, body=b"by URL").status == (200 if stored else 403)
        form = s3.generate_presigned_post(box, key)
        posted = send("POST", form["url"], fields=form["fields"] | {"file": ("a", b"by form")})
        assert posted.status == (204 if stored else 403)
    assert (
        send("GET", s3.generate_presigned_url("get_object", {"Bucket": box, "Key": "in/a"})).data
        == b"by form"
    )


def test_wrong_tokens_are_refused_and_a_stray_one_is_ignored(cluster: ClusterWorld, owner: Owner) -> None:
    (key, secret, token), other = assumed(cluster, owner.keys), assumed(cluster, owner.keys)
    for keys, expected in (
        ((key, secret, token), None),  # now it is cached
        ((key, secret), ENDED),
        ((key, secret, token[:-2]), (400, "InvalidToken")),
        ((key, secret, other[2]), (400, "InvalidToken")),
        ((key, other[1], token), (403, "SignatureDoesNotMatch")),
        ((*owner.keys, "left over"), None),
        ((*owner.keys, token), None),
    ):
        assert outcome(client(cluster, "s3", keys).list_buckets) == expected, keys
    unknown = (403, "InvalidClientTokenId")
    assert outcome(client(cluster, "sts", (key, secret, other[2])).get_caller_identity) == unknown
    assert outcome(client(cluster, "sts", ("NOBODY", secret)).assume_role, **ROLE) == unknown
    wrong = client(cluster, "sts", (owner.keys[0], secret))
    assert outcome(wrong.assume_role, **ROLE) == (403, "SignatureDoesNotMatch")
    at_api = cluster.call("GET", "/v1/buckets", headers={"Authorization": f"Bearer {key}:{secret}"})
    assert at_api.status == 403 and "only at the S3 port" in at_api.message


def test_what_cannot_be_obeyed_issues_no_key(cluster: ClusterWorld, owner: Owner) -> None:
    sts = client(cluster, "sts", owner.keys, parameter_validation=False)
    malformed = "MalformedPolicyDocument"
    for more, code in (
        *(
            ({"Policy": text}, malformed)
            for text in ("", " ", "{}", "null", "[]", '{"Statement": [{}]}', "{")
        ),
        ({"Policy": padded(owner.name, 4097)}, malformed),
        ({"PolicyArns": [{"arn": "arn:aws:iam::aws:policy/readonly"}]}, "ValidationError"),
        ({"SerialNumber": "123456789", "TokenCode": "123456"}, "ValidationError"),
        *(({"DurationSeconds": life_s}, "ValidationError") for life_s in (899, 43_201, -1)),
    ):
        assert outcome(sts.assume_role, **ROLE, **more) == (400, code), more
    assert outcome(sts.get_session_token) == (400, "InvalidAction")
    url, form = cluster.place(0).s3_url, {"Content-Type": "application/x-www-form-urlencoded"}
    for query, body, code in (
        ("", "Action=AssumeRole", "MissingAuthenticationToken"),
        ("", "Action=AssumeRole&policy=x", "ValidationError"),
        ("?Policy=a", "Action=AssumeRole&Policy=b", "ValidationError"),
        ("", "Action=AssumeRole&Policy=%ff", "ValidationError"),
        ("", "Action=AssumeRoleWithWebIdentity", "ValidationError"),
        ("", "Action=AssumeRoleWithWebIdentity&WebIdentityToken=a.b.c", "InvalidIdentityToken"),
        ("", "a" * 50_000, "MaxMessageLengthExceeded"),
    ):
        told = urllib3.request("POST", f"{url}/{query}", body=body, headers=form).data.decode()
        assert "<ErrorResponse" in told and f"<Code>{code}</Code>" in told, told
    assert urllib3.request("POST", url).status == 405


def test_the_signature_covers_the_policy(cluster: ClusterWorld, owner: Owner) -> None:
    """Goal: a request that loses its policy on the way gets no key."""

    def lose(request: Any, **_: Any) -> None:
        request.body = urlencode({"Action": "AssumeRole"})
        request.headers["Content-Length"] = str(len(request.body))

    sts = client(cluster, "sts", owner.keys)
    sts.meta.events.register("before-send.sts.AssumeRole", lose)
    assert outcome(sts.assume_role, **ROLE, Policy=of_catalog("box", "t")) == (403, "SignatureDoesNotMatch")


def test_a_temporary_key_acts_as_its_user_and_ends_with_its_parent(cluster: ClusterWorld) -> None:
    name, keys = new_owner(cluster)
    s3 = client(cluster, "s3", assumed(cluster, keys))
    s3.put_object(Bucket=name, Key="a", Body=b"12345")
    api(cluster, "PATCH", f"/v1/users/{name}", limits={"bytes": 100})
    assert outcome(s3.put_object, Bucket=name, Key="b", Body=bytes(200)) == (403, "QuotaExceeded")
    api(cluster, "DELETE", f"/v1/keys/{keys[0]}")
    assert outcome(s3.list_buckets) == ENDED


def test_a_web_identity_has_the_rights_of_its_rule_until_its_provider_goes(
    cluster: ClusterWorld, owner: Owner, trusted: Provider
) -> None:
    box, ask = owner.name, client(cluster, "sts", ("unused", "unused")).assume_role_with_web_identity

    def s3_of(subject: str, **more: str) -> Any:
        answer = ask(**ROLE, WebIdentityToken=trusted.token(subject, AUDIENCE), **more)
        assert answer["SubjectFromWebIdentityToken"] == subject
        return client(cluster, "s3", keys_in(answer))

    writer, reader = (
        s3_of("write-1", Policy=of_catalog(box, "web")),
        s3_of("read-1", Policy=of_catalog(box, "web")),
    )
    writer.put_object(Bucket=box, Key="web/a", Body=b"row")
    assert reader.get_object(Bucket=box, Key="web/a")["Body"].read() == b"row"
    assert outcome(reader.put_object, Bucket=box, Key="web/a") == DENIED
    assert outcome(writer.put_object, Bucket=box, Key="other") == DENIED
    assert [one["Name"] for one in s3_of("write-2").list_buckets()["Buckets"]] == [box]
    for token, expected in (
        (trusted.token("stranger", AUDIENCE), DENIED),
        (trusted.token("write-1", "another"), (400, "InvalidIdentityToken")),
        (trusted.token("write-1", AUDIENCE, exp=1_000_000), (400, "ExpiredTokenException")),
    ):
        assert outcome(ask, **ROLE, WebIdentityToken=token) == expected
    api(cluster, "DELETE", "/v1/providers/jobs")
    wait_until(lambda: outcome(reader.get_object, Bucket=box, Key="web/a") == ENDED)


def test_a_deny_limits_the_life_of_a_web_identitys_key(
    cluster: ClusterWorld, owner: Owner, trusted: Provider
) -> None:
    long = {"NumericGreaterThan": {"sts:DurationSeconds": 900}}
    denial = {"Effect": "Deny", "Action": "sts:AssumeRoleWithWebIdentity", "Condition": long}
    api(cluster, "PUT", f"/v1/policies/short?tenant={owner.name}", policy=json.dumps({"Statement": denial}))
    rules = [{"subject": "job-*", "tenant": owner.name, "policies": ["short"]}]
    api(cluster, "PUT", "/v1/providers/jobs", **trusted.settings(audiences=[AUDIENCE], rules=rules))
    ask, token = (
        client(cluster, "sts", ("unused", "unused")).assume_role_with_web_identity,
        trusted.token("job-1", AUDIENCE),
    )
    assert outcome(ask, **ROLE, WebIdentityToken=token, DurationSeconds=900) is None
    assert outcome(ask, **ROLE, WebIdentityToken=token, DurationSeconds=901) == DENIED


def test_a_web_identity_ends_with_the_account_of_its_subject(
    cluster: ClusterWorld, trusted: Provider
) -> None:
    trusted.sign_in(cluster.api_url(), "jobs", "write-person")
    sts = client(cluster, "sts", ("unused", "unused"))
    answer = sts.assume_role_with_web_identity(
        **ROLE, WebIdentityToken=trusted.token("write-person", AUDIENCE)
    )
    s3 = client(cluster, "s3", keys_in(answer))
    assert outcome(s3.list_buckets) is None
    api(cluster, "PATCH", "/v1/users/write-person", state="disabled")
    assert outcome(s3.list_buckets) == ENDED


@pytest.mark.filterwarnings("ignore:datetime.datetime.utcnow:DeprecationWarning")
def test_minio_py_gets_keys_by_both_of_its_providers(
    cluster: ClusterWorld, owner: Owner, trusted: Provider
) -> None:
    url, policy = cluster.place(0).s3_url, of_catalog(owner.name, "minio")
    token = {"id_token": trusted.token("write-1", AUDIENCE), "expires_in": "86400"}
    for source in (
        AssumeRoleProvider(
            sts_endpoint=url, access_key=owner.keys[0], secret_key=owner.keys[1], policy=policy
        ),
        WebIdentityProvider(jwt_provider_func=lambda: token, sts_endpoint=url, policy=policy),
    ):
        minio = Minio(url.partition("//")[2], secure=False, credentials=source)
        minio.put_object(owner.name, "minio/a", io.BytesIO(b"row"), 3)
        assert urllib3.request("GET", minio.presigned_get_object(owner.name, "minio/a")).data == b"row"
        with pytest.raises(Exception, match="AccessDenied"):
            minio.put_object(owner.name, "other", io.BytesIO(b"row"), 3)


def test_uploads_in_chunks_and_in_parts_take_the_token(cluster: ClusterWorld, owner: Owner) -> None:
    keys, data = assumed(cluster, owner.keys, Policy=of_catalog(owner.name, "big")), os.urandom(100_000)
    s3, seen = client(cluster, "s3", keys), []

    def in_chunks(context: Any, **_: Any) -> None:  # as boto3 sends it over TLS
        context["checksum"]["request_algorithm"]["in"] = "trailer"

    s3.meta.events.register_first("before-call.s3.PutObject", in_chunks)
    s3.meta.events.register("before-send.s3.PutObject", lambda request, **_: seen.append(request.headers))
    s3.put_object(Bucket=owner.name, Key="big/chunks", Body=data)
    assert "aws-chunked" in str(seen[0]["Content-Encoding"])
    store = S3Store(
        owner.name, endpoint=cluster.place(1).s3_url, access_key_id=keys[0], secret_access_key=keys[1],
        session_token=keys[2], client_options={"allow_http": True},
    )  # fmt: skip
    store.put("big/parts", data, use_multipart=True)
    assert [bytes(store.get(key).bytes()) for key in ("big/chunks", "big/parts")] == [data, data]


def without_keys(program: Program, world: ClusterWorld, **variables: str) -> Program:
    del program.environment["AWS_ACCESS_KEY_ID"], program.environment["AWS_SECRET_ACCESS_KEY"]
    url = world.place(0).s3_url
    program.environment |= {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_STS": url, **variables}
    program.environment["AWS_DEFAULT_REGION"] = "us-east-1"
    return program


@pytest.mark.slow
@pytest.mark.parametrize("way", ["profile", "web identity"])
def test_the_aws_cli_and_boto3_find_a_role_by_themselves(
    cluster: ClusterWorld, owner: Owner, trusted: Provider, tmp_path: Path, way: str
) -> None:
    file = tmp_path / "given"
    if way == "profile":
        file.write_text(
            f"[profile own]\naws_access_key_id = {owner.keys[0]}\naws_secret_access_key = {owner.keys[1]}\n"
            f"[default]\nrole_arn = {ROLE['RoleArn']}\nsource_profile = own\n"
        )
        variables = {"AWS_CONFIG_FILE": str(file)}
    else:
        file.write_text(trusted.token("write-1", AUDIENCE) + "\n")
        variables = {"AWS_ROLE_ARN": ROLE["RoleArn"], "AWS_WEB_IDENTITY_TOKEN_FILE": str(file)}
    cli = without_keys(aws(cluster, tmp_path), cluster, **variables)
    (tmp_path / "a").write_text(way)
    cli.run("s3", "cp", tmp_path / "a", f"s3://{owner.name}/cli")
    named = json.loads(cli.run("sts", "get-caller-identity"))["Arn"].partition(":user/")[2]
    assert named == (owner.name if way == "profile" else "jobs:write-1")
    script = (
        "import boto3; s = boto3.Session(); print(s.get_credentials().access_key[:4],"
        f" s.client('s3').get_object(Bucket='{owner.name}', Key='cli')['Body'].read().decode())"
    )
    done = subprocess.run(
        [sys.executable, "-c", script], env=cli.environment, capture_output=True, timeout=120
    )
    assert done.stdout.decode() == f"ATMP {way}\n", done.stderr


@pytest.mark.outside
def test_mc_signs_chunks_with_a_temporary_key(cluster: ClusterWorld, owner: Owner, tmp_path: Path) -> None:
    keys, program = assumed(cluster, owner.keys), mc(cluster, tmp_path)
    program.environment["MC_HOST_brief"] = cluster.place(1).s3_url.replace("//", f"//{':'.join(keys)}@")
    (tmp_path / "a").write_bytes(data := os.urandom(200_000))
    program.run("cp", tmp_path / "a", f"brief/{owner.name}/mc")
    assert client(cluster, "s3", owner.keys).get_object(Bucket=owner.name, Key="mc")["Body"].read() == data


@pytest.mark.outside
def test_pyiceberg_keeps_a_table_with_the_key_that_a_catalog_would_vend(
    cluster: ClusterWorld, owner: Owner, tmp_path: Path
) -> None:
    keys = assumed(cluster, owner.keys, Policy=of_catalog(owner.name, "lake/trips"))
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    python = Program(cluster, tmp_path, CLIENTS / "bin" / "python")
    without_keys(python, cluster, AWS_REGION="us-east-1", **dict(zip(names, keys, strict=True)))
    work = ("-I", ROOT / "tests" / "support" / "s3/tables.py", "iceberg")
    assert python.run(*work, f"s3://{owner.name}/lake/trips").split() == ["2000", "20"]
    with pytest.raises(AssertionError, match="ACCESS_DENIED"):
        python.run(*work, f"s3://{owner.name}/lake/wages")
    assert (
        client(cluster, "s3", owner.keys).list_objects_v2(Bucket=owner.name, Prefix="lake/w")["KeyCount"] == 0
    )
