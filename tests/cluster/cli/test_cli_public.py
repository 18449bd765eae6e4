"""Goal: commands and files open exactly what they name, keep every Deny, and leave nothing open when they take it back."""

import json
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest

from atoll.client import Client
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.s3.world import boto
from tools.apply.command import apply_at_start, startup_spec

KEYS = {"index", "index.bak", "site/a", "site/secret/b", "site-backup/db.sql"}


@dataclass
class Web:
    """A bucket with KEYS."""

    name: str
    atoll: Atoll
    client: Client
    url: str

    def readable(self) -> set[str]:
        with httpx.Client(trust_env=False, timeout=PATIENCE_S) as visitor:
            return {key for key in KEYS if visitor.get(f"{self.url}/{key}").status_code == 200}

    def apply(self, lines: str = "", *options: str) -> Ran:
        (self.atoll.home / "store.toml").write_text(f"[buckets.{self.name}]\n{lines}")
        return self.atoll("apply", "store.toml", *options)

    def open(self, way: str, place: str) -> Ran:
        if way == "file":
            return self.apply(f'public = "{place}"')
        return self.atoll("bucket", "policy", self.name, "--public", place)

    def set_policy(self, effect: str, pattern: str) -> None:
        resource = f"arn:aws:s3:::{self.name}/{pattern}"
        statement = {"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
        self.client.set_bucket_setting(self.name, "policy", {"policy": json.dumps({"Statement": statement})})


@pytest.fixture
def web(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Web]:
    atoll, name = Atoll(tmp_path, monkeypatch), f"web-{secrets.token_hex(4)}"
    atoll.use_real(cluster, 0)
    with cluster.client() as client:
        client.create_bucket(name, shards=1)
        for key in KEYS:
            client.put(name, key, b"x")
        yield Web(name, atoll, client, f"{cluster.place(0).s3_url}/{name}")


@pytest.mark.parametrize("way", ["command", "file"])
def test_a_bare_word_opens_only_an_object_of_that_name(web: Web, way: str) -> None:
    refused = web.open(way, "site")
    assert refused.code == 2 and "'site/'" in refused.err and "'site*'" in refused.err and not web.readable()
    for place, keys in {
        "site/": {"site/a", "site/secret/b"},
        "site*": {"site/a", "site/secret/b", "site-backup/db.sql"},
        "index": {"index"},
    }.items():
        assert web.open(way, place).code == 0 and web.readable() == keys


@pytest.mark.parametrize("way", ["command", "file"])
def test_opening_and_closing_keep_every_deny(web: Web, way: str) -> None:
    web.set_policy("Deny", "site/secret/*")
    assert web.open(way, "site/").code == 0 and web.readable() == {"site/a"}
    assert "nothing to change" in web.apply('public = "site/"').err
    assert web.apply().code == 6
    assert web.apply("public = false").code == 0 and not web.readable()
    assert web.apply("public = true").code == 0 and web.readable() == KEYS - {"site/secret/b"}


def test_a_bare_word_that_was_applied_before_still_passes(web: Web) -> None:
    web.set_policy("Allow", "site*")
    assert "nothing to change" in web.apply('public = "site"').err


@pytest.mark.parametrize("way", ["website", "setting", "file"])
def test_removing_a_website_closes_only_what_publishing_opened(web: Web, way: str) -> None:
    website = ("bucket", "website", web.name)

    def remove() -> Ran:
        if way == "file":
            return web.apply("website = false")
        return web.atoll(*(website if way == "website" else ("bucket", way, web.name, "website")), "--remove")

    assert web.open("command", "index").code == web.atoll(*website, "--publish").code == 0
    assert remove().code == 0 and web.readable() == {"index"} and web.atoll(*website).code != 0
    assert web.atoll("bucket", "policy", web.name, "--remove").code == 0
    assert web.atoll(*website, "--publish").code == 0 and web.readable() == KEYS
    assert remove().code == 0 and not web.readable()


@pytest.mark.parametrize("way", ["policy", "website", "file"])
def test_closing_a_bucket_tells_how_to_close_objects_with_a_public_acl(
    web: Web, cluster: ClusterWorld, way: str
) -> None:
    def publish_and_close(lines: str = "") -> Ran:
        assert web.atoll("bucket", "website", web.name, "--publish").code == 0
        if way == "file":
            return web.apply(f"public = false\n{lines}")
        return web.atoll("bucket", way, web.name, "--remove")

    boto(cluster).put_object_acl(Bucket=web.name, Key="index", ACL="public-read")
    web.client.set_bucket_setting(web.name, "public-access-block", {"block_public_acls": True})
    closed = publish_and_close()
    assert closed.code == 0 and "public ACL stay public" in closed.err and web.readable() == {"index"}
    if way == "file":
        again = publish_and_close(re.findall("write `(.*)`", closed.err)[0])
    else:
        block, command = re.findall(r"echo '(.*)' \| atoll (.*)", closed.err)[0]
        assert web.atoll(*command.split(), stdin=block.encode()).code == 0
        again = publish_and_close()
    assert again.code == 0 and "stay public" not in again.err and not web.readable()
    assert web.client.bucket_setting(web.name, "public-access-block")["block_public_acls"]


def test_a_bucket_without_acls_is_closed_without_a_warning(web: Web, cluster: ClusterWorld) -> None:
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    boto(cluster).put_bucket_ownership_controls(Bucket=web.name, OwnershipControls=rules)
    assert web.open("command", "site/").code == 0
    assert "ACL" not in web.atoll("bucket", "policy", web.name, "--remove").err


def test_a_file_that_removes_a_website_may_keep_the_bucket_public(web: Web) -> None:
    assert web.atoll("bucket", "website", web.name, "--publish").code == 0
    policy = web.client.bucket_setting(web.name, "policy")["policy"]
    for line in ("public = true", f"policy = '{policy}'"):
        assert web.apply(f"website = false\n{line}").code == 0 and web.readable() == KEYS


def test_a_start_reports_a_bucket_that_was_published_after_its_entry_was_applied(web: Web) -> None:
    assert (
        web.apply("website = false").code == web.atoll("bucket", "website", web.name, "--publish").code == 0
    )
    assert "`public = false`" in apply_at_start(startup_spec(web.atoll.home / "store.toml", ""), web.client)


@pytest.mark.parametrize(
    ("line", "end"),
    [
        ("public = true", "public = false"),
        ('public = "site/"', "public = false"),
        ('public = "site*"', "public = false"),
        ('expire = "30d"', 'expire = "never"'),
    ],
)
def test_a_file_must_say_what_becomes_of_a_deleted_line(web: Web, line: str, end: str) -> None:
    assert web.apply().code == web.apply(line).code == 0
    for options in ((), ("--dry-run",)):
        refused = web.apply('title = "Other"', *options)
        assert refused.code == 6 and f"`{line}`" in refused.err and f"`{end}`" in refused.err
    assert not web.client.bucket(web.name).title
    assert f"`{end}`" in apply_at_start(startup_spec(web.atoll.home / "store.toml", ""), web.client)
    assert not apply_at_start(startup_spec(None, web.name), web.client), "ATOLL_BUCKETS has no lines"
    assert web.apply(end).code == web.apply().code == 0 and not web.readable()


def test_a_key_gets_a_prefix_only_with_a_star(web: Web) -> None:
    (web.atoll.home / "secret").write_text("a secret of the file")

    def in_file(place: str) -> Ran:
        key = f'[keys.{web.name}]\nuser = "{web.name}"\nsecret-file = "secret"\n'
        user = f'[users.{web.name}]\ntenant = "operators"\n'
        return web.apply(user + key + (place and f'read = "{web.name}/{place}"'))

    def prefixes() -> list[Any]:
        return sorted(key.grants[0].prefix for key in web.client.access_keys(user=web.name))

    def by_command(place: str) -> Ran:
        return web.atoll("key", "create", "--user", web.name, "--write", f"{web.name}/{place}")

    assert in_file("site").code == 2 and in_file("site/").code == 0
    for word in ("site", "index"):  # a key for the object `index` would reach index.bak, too
        for refused in (in_file(word), by_command(word)):
            assert refused.code == 2
            assert f"'{web.name}/{word}/'" in refused.err and f"'{web.name}/{word}*'" in refused.err
    assert in_file("site*").code == by_command("site*").code == by_command("index*").code == 0
    assert f"write {web.name}/index*" in web.atoll("key", "list", "--user", web.name).out
    assert "nothing to change" in in_file("site").err, "as earlier versions have applied it"
    assert in_file("").code == 0
    assert prefixes() == ["index", "site", "site"]


@pytest.mark.parametrize("grant", [{"bucket": "web", "prefix": None}, {"bucket": ""}])
def test_a_blank_limit_of_a_grant_is_refused(cluster: ClusterWorld, web: Web, grant: dict[str, Any]) -> None:
    web.client.create_user(web.name)
    body = json.dumps({"user": web.name, "grants": [grant | {"read": True}]}).encode()
    answer = cluster.call("POST", "/v1/keys", body)
    assert answer.status == 400 and ("prefix is null" in answer.message or "grant is empty" in answer.message)
