"""Goal: each setting of the table is the same through S3, the API and the command line."""

import itertools
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from botocore.exceptions import ClientError

from peer.gateway.s3.errors import TRANSLATIONS
from peer.services.bucketsettings.setting import Setting
from peer.services.bucketsettings.table import SETTINGS
from tests.support.api.openapi_check import check
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.world import boto, code_of
from tools.clikit.profiles import write_profile

Json = dict[str, Any]
PASSWORD = "correct horse battery staple"


class Example(NamedTuple):
    """A good and a bad value, as JSON of the API. `in_s3` has the same two as the argument of boto3's `operation`."""

    good: Json
    bad: Json
    operation: str = ""
    argument: str = ""
    in_s3: tuple[Any, Any] = (None, None)
    code: str = ""
    """S3's code for the bad value, if its XML is refused before the table sees it."""


def policy(action: str, effect: str = "Allow") -> str:
    statement = {"Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::*"}
    return json.dumps({"Statement": [statement]}, indent=3)


def rule_of(target: str) -> Json:
    return {"Id": "a", "QueueArn": f"arn:atoll:sqs::{target}:webhook", "Events": ["s3:ObjectCreated:*"]}


def lock_for(days: int) -> Json:
    return {
        "ObjectLockEnabled": "Enabled",
        "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": days}},
    }


def expiring(days: int) -> Json:
    return {
        "Rules": [{"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "t/"}, "Expiration": {"Days": days}}]
    }


def by_default(algorithm: str) -> Json:
    return {
        "Rules": [
            {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}, "BucketKeyEnabled": False}
        ]
    }


def blocking(*types: str) -> Json:
    return {"Rules": [{"BucketKeyEnabled": False, "BlockedEncryptionTypes": {"EncryptionType": list(types)}}]}


CORS = {
    "id": "a",
    "origins": ["https://*"],
    "methods": ["GET"],
    "headers": ["*"],
    "exposed": ["ETag"],
    "max_age_s": 0,
}
AWS_CORS = {
    "ID": "a", "AllowedHeaders": ["*"], "AllowedMethods": ["GET"], "AllowedOrigins": ["https://*"],
    "ExposeHeaders": ["ETag"], "MaxAgeSeconds": 0,
}  # fmt: skip
EXAMPLES = {
    "versioning": Example(
        {"versioning": "suspended"}, {"versioning": "off"},
        "bucket_versioning", "VersioningConfiguration",
        ({"Status": "Suspended", "MFADelete": "Disabled"}, {"Status": "Off"}),
        "IllegalVersioningConfigurationException",
    ),
    "lock": Example(
        {"mode": "governance", "days": 3, "years": 0}, {"mode": "governance", "days": 40_000},
        "object_lock_configuration", "ObjectLockConfiguration", (lock_for(3), lock_for(40_000)), "InvalidRetentionPeriod",
    ),
    "encryption": Example(
        {"encrypted": True}, {"encrypted": False},
        "bucket_encryption", "ServerSideEncryptionConfiguration", (by_default("AES256"), by_default("none")),
    ),
    "compression": Example({"compressed": True}, {"compressed": "zstd"}),
    "sse-c": Example(
        {"blocked": True}, {"blocked": "SSE-C"},
        "bucket_encryption", "ServerSideEncryptionConfiguration",
        (blocking("SSE-C"), blocking("SSE-C", "NONE")), "MalformedXML",
    ),
    "lifecycle": Example(
        {"rules": [{"id": "a", "enabled": True, "filter": {"prefix": "t/"}, "expire": {"days": 3}}]},
        {"rules": [{"expire": {"days": 0}}]},
        "bucket_lifecycle_configuration", "LifecycleConfiguration", (expiring(3), expiring(0)),
    ),
    "notifications": Example(
        {"rules": [{"id": "a", "target": "hooks", "events": ["s3:ObjectCreated:*"]}]},
        {"rules": [{"target": "none", "events": ["s3:ObjectCreated:*"]}]},
        "bucket_notification_configuration", "NotificationConfiguration",
        ({"QueueConfigurations": [rule_of("hooks")]}, {"QueueConfigurations": [rule_of("none")]}),
    ),
    "policy": Example(
        {"policy": policy("s3:GetObject")}, {"policy": policy("s3:GetObjekt")},
        "bucket_policy", "Policy", (policy("s3:GetObject"), policy("s3:GetObjekt")),
    ),
    "cors": Example(
        {"rules": [CORS]}, {"rules": [CORS | {"methods": ["FLY"]}]},
        "bucket_cors", "CORSConfiguration",
        ({"CORSRules": [AWS_CORS]}, {"CORSRules": [AWS_CORS | {"AllowedMethods": ["FLY"]}]}),
    ),
    "website": Example(
        {"index": "ü.html", "rules": [{"if_error": 404, "prefix": ""}]}, {"index": "a/b"},
        "bucket_website", "WebsiteConfiguration",
        (
            {
                "IndexDocument": {"Suffix": "ü.html"},
                "RoutingRules": [
                    {"Condition": {"HttpErrorCodeReturnedEquals": "404"}, "Redirect": {"ReplaceKeyPrefixWith": ""}}
                ],
            },
            {"IndexDocument": {"Suffix": "a/b"}},
        ),
    ),
    "public-access-block": Example(
        {"block_public_acls": True, "ignore_public_acls": False}
        | {"block_public_policy": False, "restrict_public_buckets": True},
        {"block_public_acls": "perhaps"},
        "public_access_block", "PublicAccessBlockConfiguration",
        (
            {"BlockPublicAcls": True, "IgnorePublicAcls": False, "BlockPublicPolicy": False, "RestrictPublicBuckets": True},
            None,  # boto3 sends every value as true or false
        ),
    ),
    "tagging": Example(
        {"tags": {"team": "wéb"}}, {"tags": {"x" * 129: ""}},
        "bucket_tagging", "Tagging",
        ({"TagSet": [{"Key": "team", "Value": "wéb"}]}, {"TagSet": [{"Key": "x" * 129, "Value": ""}]}),
    ),
}  # fmt: skip
each_setting = pytest.mark.parametrize(
    "setting", [one for one in SETTINGS if one.type], ids=lambda one: one.name
)
_numbers = itertools.count()


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """One peer with a master key, which encrypts only the buckets that it is told to, and with a target."""
    folder = tmp_path_factory.mktemp("settings")
    (key := folder / "master").write_text("ab" * 32)
    key.chmod(0o600)
    with ClusterWorld(folder / "peers", 1, replicas=1, options=["--encryption-key-file", str(key)]) as world:
        assert world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}').status == 200
        with world.client() as client:
            client.create_target("hooks", "http://127.0.0.1:9/never-called", local=True)
        yield world


@pytest.fixture(scope="module")
def s3(peer: ClusterWorld) -> Any:
    return boto(peer, parameter_validation=False)


@pytest.fixture
def atoll(peer: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    """The command line, which cannot import what speaks S3."""
    monkeypatch.setitem(sys.modules, "tools.importing.places", None)
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(peer, 0)
    return atoll


class Ways:
    """The three ways to one setting of a new bucket that keeps versions."""

    def __init__(self, peer: ClusterWorld, s3: Any, atoll: Atoll, setting: Setting[Any]) -> None:
        self.peer, self.s3, self.atoll, self.name = peer, s3, atoll, setting.name
        self.example = EXAMPLES[setting.name]
        self.bucket = f"box-{next(_numbers)}"
        assert peer.call("PUT", f"/v1/buckets/{self.bucket}", b'{"shards": 1}').status == 201
        s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})

    def api(self, method: str, value: Json | None = None) -> Answer:
        answer = self.peer.call(
            method, f"/v1/buckets/{self.bucket}/{self.name}", value and json.dumps(value).encode()
        )
        check(answer, method, f"/v1/buckets/{{bucket}}/{self.name}")
        return answer

    def command(self, *options: str, value: Json | None = None) -> Any:
        return self.atoll(
            "bucket", "setting", self.bucket, self.name, *options, stdin=json.dumps(value).encode()
        )

    def put_s3(self, value: Any) -> None:
        getattr(self.s3, f"put_{self.example.operation}")(
            Bucket=self.bucket, **{self.example.argument: value}
        )

    def get_s3(self) -> Any:
        found = getattr(self.s3, f"get_{self.example.operation}")(Bucket=self.bucket)
        for name in ("ResponseMetadata", "TransitionDefaultMinimumObjectSize"):
            found.pop(name, None)
        return found.get(self.example.argument, found)

    def all_read_the_good_value(self) -> None:
        assert self.api("GET").json == self.command().json == self.example.good
        assert not self.example.operation or self.get_s3() == self.example.in_s3[0]


@each_setting
@pytest.mark.parametrize("way", ["api", "s3", "command"])
def test_a_setting_that_is_set_one_way_reads_the_same_all_ways(
    peer: ClusterWorld, s3: Any, atoll: Atoll, setting: Setting[Any], way: str
) -> None:
    ways = Ways(peer, s3, atoll, setting)
    good = ways.example.good
    assert ways.api("GET").json != good
    if way == "command":
        assert ways.command("--set", "-", value=good).code == 0
    elif way == "api" or not ways.example.operation:
        assert ways.api("PUT", good).status == 200
    if way == "s3" and ways.example.operation:
        ways.put_s3(ways.example.in_s3[0])
    ways.all_read_the_good_value()


@each_setting
def test_a_bad_value_is_refused_alike_and_changes_nothing(
    peer: ClusterWorld, s3: Any, atoll: Atoll, setting: Setting[Any]
) -> None:
    ways = Ways(peer, s3, atoll, setting)
    example = ways.example
    ways.api("PUT", example.good)
    refused, ran = ways.api("PUT", example.bad), ways.command("--set", "-", value=example.bad)
    assert refused.status == 400 and ran.code == 2 and refused.message in ran.err
    assert ways.api("PUT", example.good | {"colour": "red"}).status == 400
    if example.in_s3[1] is not None:
        with pytest.raises(ClientError) as caught:
            ways.put_s3(example.in_s3[1])
        assert code_of(caught) == (400, example.code or TRANSLATIONS.get(refused.code, refused.code))
    ways.all_read_the_good_value()


@each_setting
def test_a_removed_setting_is_missing_all_ways(
    peer: ClusterWorld, s3: Any, atoll: Atoll, setting: Setting[Any]
) -> None:
    ways = Ways(peer, s3, atoll, setting)
    ways.api("PUT", ways.example.good)
    if setting.delete is None:
        assert ways.command("--remove").code == 2
        return ways.all_read_the_good_value()
    assert setting.missing is not None and ways.command("--remove").code == 0
    assert ways.api("GET").code == setting.missing.code and ways.command().code == 3
    if ways.example.operation:
        with pytest.raises(ClientError) as caught:
            ways.get_s3()
        assert code_of(caught) == (404, TRANSLATIONS.get(setting.missing.code, setting.missing.code))


@each_setting
def test_a_deny_of_its_action_binds_a_setting_all_ways_unless_it_is_the_policy(
    peer: ClusterWorld, s3: Any, atoll: Atoll, setting: Setting[Any]
) -> None:
    ways = Ways(peer, s3, atoll, setting)
    s3.put_bucket_policy(Bucket=ways.bucket, Policy=policy(f"s3:{setting.put.name}", "Deny"))
    if setting.name == "policy":
        assert ways.api("PUT", ways.example.good).status == 200
        return
    assert ways.api("PUT", ways.example.good).status == 403
    assert ways.command("--set", "-", value=ways.example.good).code == 4
    if ways.example.operation:
        with pytest.raises(ClientError) as caught:
            ways.put_s3(ways.example.in_s3[0])
        assert code_of(caught) == (403, "AccessDenied")
    assert ways.api("GET").json != ways.example.good
    s3.put_bucket_policy(Bucket=ways.bucket, Policy=policy(f"s3:{setting.get.name}", "Deny"))
    assert ways.api("GET").status == 403


def test_the_public_access_block_refuses_a_public_policy_on_the_api(peer: ClusterWorld, atoll: Atoll) -> None:
    assert atoll("mb", "blocked", "--shards", "1").code == 0
    block = b'{"block_public_policy": true}'
    assert atoll("bucket", "setting", "blocked", "public-access-block", "--set", "-", stdin=block).code == 0
    for empty in (None, iter(())):  # the second is sent chunked
        assert peer.call("PUT", "/v1/buckets/blocked/public-access-block", empty).code == "InvalidArgument"
    refused = atoll("bucket", "policy", "blocked", "--public", "")
    assert refused.code == 4 and "BlockPublicPolicy" in refused.err
    assert atoll("bucket", "policy", "blocked").code == 3


@pytest.mark.parametrize(("name", "code"), [("", 2), ("..", 2), ("tags/a", 2), ("tags", 3), ("objects", 2)])
def test_removing_what_is_no_setting_removes_nothing(
    peer: ClusterWorld, atoll: Atoll, name: str, code: int
) -> None:
    atoll("mb", "kept", "--shards", "1")
    assert atoll("bucket", "setting", "kept", name, "--remove").code == code
    assert atoll("bucket", "setting", "kept", name).code == code
    assert peer.call("GET", "/v1/buckets/kept").status == 200


def sign_in(world: ClusterWorld, atoll: Atoll) -> None:
    with world.client() as client:
        client.create_user("ann", password=PASSWORD)
    write_profile("ann", [world.api_url(0)], None, None, True)
    assert atoll("login", "ann", "--password-file", "-", stdin=PASSWORD.encode()).code == 0


def use_policy_cors_and_lifecycle(world: ClusterWorld, atoll: Atoll, name: str) -> None:
    assert atoll("mb", name, "--shards", "1").code == 0
    assert f"{world.place(0).s3_url}/{name}/site/" in atoll("bucket", "policy", name, "--public", "site/").err
    assert atoll("bucket", "policy", name).json["Statement"][0]["Resource"] == f"arn:aws:s3:::{name}/site/*"
    unknown = json.loads(policy("s3:GetObject"))["Statement"][0] | {
        "Condition": {"Bool": {"aws:Rain": "true"}}
    }
    assert (
        atoll("bucket", "policy", name, "--set", "-", stdin=json.dumps({"Statement": unknown}).encode()).code
        == 2
    )
    rules = json.dumps({"CORSRules": [AWS_CORS]}, indent=2)
    assert atoll("bucket", "cors", name, "--set", "-", stdin=rules.encode()).code == 0
    assert atoll("bucket", "cors", name).out == rules + "\n"
    assert atoll("bucket", "lifecycle", name, "--set", "-", stdin=json.dumps(expiring(3)).encode()).code == 0
    assert atoll("bucket", "lifecycle", name, "-o", "json").json == EXAMPLES["lifecycle"].good
    for command in ("policy", "cors", "lifecycle"):
        assert (
            atoll("bucket", command, name, "--remove").code == 0 and atoll("bucket", command, name).code == 3
        )


def test_the_commands_work_with_a_session_and_without_s3(peer: ClusterWorld, atoll: Atoll) -> None:
    sign_in(peer, atoll)
    assert atoll("mb", "own-form", "--shards", "1").code == 0
    assert (
        atoll(
            "bucket", "cors", "own-form", "--set", "-", stdin=json.dumps(EXAMPLES["cors"].good).encode()
        ).code
        == 0
    )
    use_policy_cors_and_lifecycle(peer, atoll, "anns")
    path, denied = "/v1/buckets/anns/policy", policy("s3:*", "Deny")
    assert (
        peer.call("PUT", path, json.dumps({"policy": denied}).encode()).status == 200
    )  # the root key (GATE-3)
    assert (
        atoll("bucket", "cors", "anns").code == 4 and atoll("bucket", "policy", "anns").out == denied + "\n"
    )
    assert (
        atoll("bucket", "policy", "anns", "--remove").code == 0 and atoll("bucket", "cors", "anns").code == 3
    )
