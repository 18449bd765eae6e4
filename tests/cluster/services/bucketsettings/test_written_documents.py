"""Goal: no way in drops a part of a document without a word, and whoever sets a lifecycle rule reads what it deletes."""

import json
import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from botocore.exceptions import ClientError

from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.released.frozen import CHUNKS, TWICE, UPGRADED, lone_peer
from tests.support.s3.world import boto
from tools.apply.command import apply_at_start, startup_spec

EXPIRE = {"expire": {"days": 1}}
NAMED = "line 2: the key 'StringLike' is given twice"


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path_factory.mktemp("documents"), 1, replicas=1) as world:
        yield world


@pytest.fixture
def atoll(peer: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(peer, 0)
    return atoll


@pytest.fixture
def bucket(peer: ClusterWorld) -> str:
    name = f"b-{secrets.token_hex(4)}"
    assert peer.call("PUT", f"/v1/buckets/{name}", b'{"shards": 1}').status == 201
    return name


def apply(atoll: Atoll, bucket: str, setting: str, text: str, *options: str) -> Ran:
    (file := atoll.home / "store.toml").write_text(f"[buckets.{bucket}]\n{setting} = '''{text}'''")
    return atoll("apply", str(file), *options)


def test_a_repeated_key_is_refused_all_ways(peer: ClusterWorld, atoll: Atoll, bucket: str) -> None:
    with pytest.raises(ClientError, match=f"MalformedPolicy.*{NAMED}"):
        boto(peer).put_bucket_policy(Bucket=bucket, Policy=TWICE)
    answer = peer.call("PUT", f"/v1/buckets/{bucket}/tagging", b'{"tags": {"a": "1", "a": "2"}}')
    assert answer.status == 400 and "'a' is given twice" in answer.message
    for ran in (
        atoll("bucket", "policy", bucket, "--set", "-", stdin=TWICE.encode()),
        apply(atoll, bucket, "policy", TWICE),
        apply(atoll, bucket, "policy.policy", TWICE),
        apply(atoll, "never-made", "policy", TWICE),
    ):
        assert ran.code == 2 and NAMED in ran.err
    for path in (f"{bucket}/policy", f"{bucket}/tagging", "never-made"):
        assert peer.call("GET", f"/v1/buckets/{path}").status == 404


def test_a_policy_is_taken_as_aws_prints_it(peer: ClusterWorld, atoll: Atoll, bucket: str) -> None:
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/a",
    }
    printed = {"Policy": json.dumps({"Statement": [deny]})}
    assert atoll("bucket", "policy", bucket, "--set", "-", stdin=json.dumps(printed).encode()).code == 0
    assert boto(peer).get_bucket_policy(Bucket=bucket)["Policy"] == printed["Policy"]


def test_a_form_with_a_field_twice_is_refused(peer: ClusterWorld, bucket: str) -> None:
    form = boto(peer).generate_presigned_post(bucket, "b")
    for keys, status in ((["a", "b"], 400), (["b", "b"], 204)):
        fields = form["fields"] | {"key": keys}
        answer = httpx.post(
            form["url"], data=fields, files={"file": b"x"}, trust_env=False, timeout=PATIENCE_S
        )
        assert answer.status_code == status, answer.text


def test_text_in_place_of_a_filter_does_not_become_a_rule_for_everything(
    peer: ClusterWorld, bucket: str
) -> None:
    def without_prefix(params: Any, **_: Any) -> None:
        params["body"] = params["body"].replace(b"<Prefix>logs/</Prefix>", b"logs/")

    s3 = boto(peer)
    s3.meta.events.register_first("before-call.s3.PutBucketLifecycleConfiguration", without_prefix)
    rule = {"Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 1}}
    with pytest.raises(ClientError, match="Filter must not have text"):
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


def test_commands_say_what_a_rule_will_delete(atoll: Atoll, bucket: str) -> None:
    rules = '{"rules": [{"expire": {"days": 1}}]}'
    for ran in (
        apply(atoll, bucket, "lifecycle", rules, "--dry-run"),
        apply(atoll, bucket, "lifecycle", rules),
        atoll("bucket", "lifecycle", bucket, "--set", "-", stdin=rules.encode()),
        atoll("bucket", "setting", bucket, "lifecycle", "--set", "-", stdin=rules.encode()),
    ):
        assert ran.code == 0
        assert (
            "will delete ALL objects in the bucket once they are 1 day old; they cannot be restored"
            in ran.err
        )


@pytest.mark.parametrize(
    ("setting", "document", "said"),
    [
        ("lifecycle", {"rules": [{"filter": {"prefix": None}, **EXPIRE}]}, "prefix is null"),
        ("lifecycle", {"rules": [{"filter": {"prefix": ""}, **EXPIRE}]}, "prefix is empty"),
        ("lifecycle", {"rules": [{"filter": {"prefix": "a", "tags": {}}, **EXPIRE}]}, "tags is empty"),
        ("lifecycle", {"rules": [{"filter": {"larger_than": None}, **EXPIRE}]}, "larger_than is null"),
        ("lifecycle", {"rules": [{"filter": {"prefx": "a"}, **EXPIRE}]}, "no field 'prefx'"),
        ("lifecycle", {"rules": [{"filter": None, **EXPIRE}]}, "filter is null"),
        ("lifecycle", {"rules": [{"enabled": None, **EXPIRE}]}, "enabled is null"),
        ("lifecycle", {"rules": [{"expire_old": {"days": 1, "keep": None}}]}, "keep is null"),
        ("notifications", {"rules": [{"target": "a", "events": ["s3:ObjectAcl:*"], "prefix": None}]}, "texts"),
        ("website", {"index": "i", "rules": [{"if_prefix": None, "key": "k"}]}, "if_prefix is null"),
        ("website", {"index": "i", "rules": [{"if_error": None, "key": "k"}]}, "if_error is null"),
        ("public-access-block", {"block_public_policy": None}, "block_public_policy is null"),
    ],
)  # fmt: skip
def test_a_blank_value_that_would_widen_a_setting_is_refused(
    peer: ClusterWorld, atoll: Atoll, bucket: str, setting: str, document: dict[str, Any], said: str
) -> None:
    text, path = json.dumps(document), f"/v1/buckets/{bucket}/{setting}"
    before = peer.call("GET", path).status
    assert peer.call("PUT", path, body=text.encode()).status == 400
    for ran in (
        apply(atoll, bucket, setting, text),
        atoll("bucket", "setting", bucket, setting, "--set", "-", stdin=text.encode()),
    ):
        assert ran.code != 0 and said in ran.err, ran.err
    assert peer.call("GET", path).status == before


@pytest.mark.parametrize(
    "rules",
    [
        '{"rules": [{"id": null, "filter": {"larger_than": 0}, "expire": {"days": 1, "date": null}}]}',
        '{"Rules": [{"Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}}]}',
    ],
)
def test_a_harmless_null_and_the_empty_prefix_of_s3_pass(atoll: Atoll, bucket: str, rules: str) -> None:
    assert atoll("bucket", "lifecycle", bucket, "--set", "-", stdin=rules.encode()).code == 0


def test_a_file_with_a_blank_condition_passes_if_the_bucket_has_that_rule(
    peer: ClusterWorld, atoll: Atoll, bucket: str
) -> None:
    with peer.client() as client:
        client.set_lifecycle(bucket, {"rules": [EXPIRE]})
        ran = apply(atoll, bucket, "lifecycle", json.dumps({"rules": [{"filter": {"prefix": ""}, **EXPIRE}]}))
        assert ran.code == 0 and "prefix is empty" in ran.err
        apply_at_start(startup_spec(atoll.home / "store.toml", ""), client)


@pytest.mark.slow
def test_a_stored_policy_with_a_repeated_key_opens_with_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.unpack_archive(UPGRADED, tmp_path)
    with lone_peer(tmp_path / "0.17") as world:
        atoll = Atoll(tmp_path, monkeypatch)
        atoll.use_real(world, 0)
        public = httpx.get(f"{world.place(0).s3_url}/plain/with sums", trust_env=False, timeout=PATIENCE_S)
        assert public.content == CHUNKS["with sums"]
        for ran in (atoll("bucket", "policy", "plain"), apply(atoll, "plain", "policy", TWICE)):
            assert ran.code == 0 and "warning" in ran.err and NAMED in ran.err
        with world.client() as client:
            apply_at_start(startup_spec(atoll.home / "store.toml", ""), client)
        assert boto(world).get_bucket_policy(Bucket="plain")["Policy"] == TWICE
