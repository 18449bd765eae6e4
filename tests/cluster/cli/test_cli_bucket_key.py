"""Goal: `atoll mb --key` gives an application a key for one bucket, and `key create` makes no key that cannot work."""

import json
import re
import secrets
import shlex
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.support.cli.runner import Atoll, Ran, on_cluster
from tests.support.cluster.world import ClusterWorld

atoll = pytest.fixture(on_cluster)


@pytest.fixture
def name() -> str:
    return f"wiki-{secrets.token_hex(4)}"


def ok(atoll: Atoll, line: str) -> Ran:
    ran = atoll(*shlex.split(line))
    assert ran.code == 0, (line, ran.err)
    return ran


def key_file(atoll: Atoll, options: str) -> str:
    """Create a key, and return the option with which a command uses it."""
    file = Path(f"{secrets.token_hex(4)}.json")
    file.write_text(ok(atoll, f"key create {options} -o json").out)
    file.chmod(0o600)
    return f"--credentials-file {file}"


def s3_of(made: dict[str, Any]) -> Any:
    return boto3.client(
        "s3", endpoint_url=made["endpoint"], region_name=made["region"], aws_access_key_id=made["access_key"],
        aws_secret_access_key=made["secret_key"],
    )  # fmt: skip


def test_the_key_opens_its_bucket_alone_and_a_repeat_revokes_nothing(
    atoll: Atoll, name: str, bucket: str
) -> None:
    first = ok(atoll, f"mb {name} --key --shards 2 -o json").json
    assert ok(atoll, f"stat {name} -o json").json["shards"] == 2
    assert not ok(atoll, f"trace --errors --for 0 --bucket {name}").out
    again = ok(atoll, f"mb {name} --key")
    assert first["new"] and f"earlier keys stay valid: {first['access_key']}" in again.err
    assert re.search(rf"user +{name}-app\n", again.out) and first["endpoint"] in again.out
    user = ok(atoll, f"user show {name}-app -o json").json
    assert (user["role"], user["tenant"], user["password"]) == ("user", "operators", False)

    s3 = s3_of(first)
    s3.put_object(Bucket=name, Key="page", Body=b"text")
    assert s3.get_object(Bucket=name, Key="page")["Body"].read() == b"text"
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == [name]
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.list_objects_v2(Bucket=bucket)

    assert f"; it is for {name}" in ok(atoll, f"trace --errors --for 0 --key {first['access_key']}").out

    s3.delete_object(Bucket=name, Key="page")
    assert f"a new bucket of that name: {first['access_key']} " in ok(atoll, f"rb {name}").err
    assert (
        f"former bucket of this name open this one: {first['access_key']}"
        in ok(atoll, f"mb {name} --key").err
    )


def test_a_user_of_that_name_who_is_somebody_else_gets_no_key(atoll: Atoll, name: str) -> None:
    def user() -> str:
        return str(ok(atoll, f"mb {name} --key -o json").json["user"])

    ok(atoll, f"user create {name}-app --tenant operators --no-password")
    assert user() == user() == f"{name}-app-2"
    ok(atoll, f"user set {name}-app-2 --role operator")
    assert user() == f"{name}-app-3"
    ok(atoll, f"user delete {name}-app-3 --yes")
    assert user() == f"{name}-app-4"
    ok(atoll, f"user disable {name}-app-4")
    assert f"atoll user enable {name}-app-4" in atoll("mb", name, "--key").err


def test_long_names_that_begin_alike_get_different_users(atoll: Atoll, name: str) -> None:
    stem = f"{name}.".ljust(62, "x")
    assert len({ok(atoll, f"mb {stem}{end} --key -o json").json["user"] for end in "ab"}) == 2


def test_the_key_outlives_an_operator_but_not_its_expiry(atoll: Atoll, name: str) -> None:
    ok(atoll, f"user create {name} --role operator --no-password")
    made = ok(atoll, f"mb {name} --key -o json {key_file(atoll, f'--user {name} --for 1d')}").json
    assert made["expires"] and made["made_with"] is None
    ok(atoll, f"user delete {name} --yes")
    ok(atoll, f"key check {made['access_key']} PutObject {name}/a")


def test_a_user_gets_a_key_of_her_own_that_is_no_wider_than_hers(
    atoll: Atoll, name: str, bucket: str
) -> None:
    ok(atoll, f"user create {name} --no-password")
    granted = key_file(atoll, f"--user {name} --write {name}")
    assert atoll("mb", name, "--key", *granted.split()).code == 4
    assert atoll("stat", name).code != 0, "a refusal makes no bucket"

    statement = {"Effect": "Allow", "Action": ["s3:CreateBucket", "s3:GetObject"], "Resource": "*"}
    Path("policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    limited = key_file(atoll, f"--user {name} --policy-file policy.json")
    made = ok(atoll, f"mb {name} --key -o json {limited}").json
    assert made["user"] == name and made["made_with"] and made["earlier"] == []
    ok(atoll, f"key check {made['access_key']} GetObject {name}/a")
    assert atoll("key", "check", made["access_key"], "PutObject", f"{name}/a").code == 4

    taken = atoll("mb", bucket, "--key", *limited.split())
    assert "is taken" in taken.err and "operators" not in taken.err


def test_an_operator_gets_a_key_to_another_tenants_bucket_only_on_purpose(atoll: Atoll, name: str) -> None:
    for line in (f"tenant create {name}", f"mb {name}", f"bucket set {name} --tenant {name}"):
        ok(atoll, line)
    refused = atoll("mb", name, "--key")
    assert refused.code != 0 and not refused.out
    for advice in re.findall(r"`atoll (.*?)`", refused.err):
        done = ok(atoll, f"{advice.replace('NAME', name)} -o json")
    ok(atoll, f"key check {done.json['access_key']} PutObject {name}/a")


def test_a_variable_makes_no_key(atoll: Atoll, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOLL_KEY", "true")
    assert ok(atoll, f"mb {name} -o json").json == {"bucket": name, "new": True}


@pytest.mark.parametrize("fix", ["bucket set", "user set"])
def test_a_grant_for_another_tenants_bucket_is_refused_with_the_fix(
    atoll: Atoll, name: str, fix: str
) -> None:
    ok(atoll, f"mb {name}")
    ok(atoll, f"user create {name} --no-password")
    Path("secret").write_text("a long secret")
    create = f"key create --user {name} --write {name}"
    for line in (create, f"{create} {name} --secret-file secret"):
        refused = atoll(*line.split())
        assert refused.code != 0 and f"`atoll mb {name} --key`" in refused.err
    assert ok(atoll, f"key list --user {name} -o json").json == []
    ok(atoll, re.findall(rf"`atoll ({fix} .*?)`", refused.err)[0] + " --yes" * (fix == "bucket set"))
    ok(atoll, create)


def test_grants_that_may_come_to_work_are_accepted(
    atoll: Atoll, cluster: ClusterWorld, name: str, bucket: str
) -> None:
    ok(atoll, f"user create {name} --no-password")
    own = key_file(atoll, f"--user {name}")
    ok(atoll, f"key create {own} --write {name}-later")
    ok(atoll, f"key create {own} --read-only")
    refused = atoll("key", "create", "--read", bucket, *own.split())
    assert "another tenant's" in refused.err and "operators" not in refused.err

    ok(atoll, f"bucket policy {bucket} --public site/")
    ok(atoll, f"key create {own} --read {bucket}")
    assert "could not write" in atoll("key", "create", "--write", bucket, *own.split()).err

    ok(atoll, f"mb {name}")
    Path("secret").write_text("a long secret")
    Path("file.toml").write_text(f'[keys.{name}]\nuser = "{name}"\nsecret-file = "secret"\nread = ["{name}"]')
    ok(atoll, "apply file.toml")

    assert cluster.call("PUT", f"/v1/buckets/{name}/objects/in/a", b"a").status == 200
    ok(atoll, f"share create {name}/in/ --with {name}")
    ok(atoll, f"key create {own} --read {name}/in/")
