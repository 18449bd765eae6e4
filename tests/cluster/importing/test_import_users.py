"""`atoll import --users` into a real cluster: from a stored export, from small ones, and from a real MinIO."""

import json
import re
import secrets
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partialmethod
from inspect import getattr_static
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from atoll.errors import NotFound, Unavailable
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.importing import minio_rights, other_stores
from tests.support.importing.minio_rights import (
    GROUPS,
    HOLDERS,
    SERVICES,
    document,
    secret_of,
    statement,
    zipped,
)
from tests.support.s3.comparison import Account
from tools.clikit.exits import DENIED, NOT_FOUND, PARTLY

EXPORT = Path(__file__).parents[2] / "data" / "minio-iam.zip"
"""What `minio_rights.export` got from MinIO RELEASE.2025-01-20."""


@pytest.fixture
def atoll(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    runner = Atoll(tmp_path, monkeypatch)
    runner.use_real(cluster, 0)
    return runner


class Small:
    """A tenant, and an export with a user, a disabled one, a group, and a service account with a policy and an end."""

    def __init__(self, cluster: ClusterWorld, atoll: Atoll) -> None:
        self.client = cluster.client(0, pin=True)
        self.tenant = self.client.create_tenant(f"t{secrets.token_hex(4)}").name
        self.user, self.off, self.service = (f"{self.tenant}-{one}" for one in ("user", "off", "service"))
        self.ends = datetime.now(UTC) + timedelta(days=9)
        self._atoll = atoll
        reading = json.loads(document(statement("Allow", "GetObject", "data/*")))
        self.files: dict[str, Any] = {
            "policies": {"own": reading, "readonly": reading},
            "users": {
                self.user: {"secretKey": secret_of(self.user), "status": "enabled"},
                self.off: {"secretKey": secret_of(self.off), "status": "disabled"},
            },
            "groups": {"staff": {"status": "enabled", "members": [self.user]}},
            "svcaccts": {
                self.service: {
                    "parent": self.user, "secretKey": secret_of(self.service), "status": "on", "sessionPolicy": reading,
                    "claims": {"sa-policy": "embedded-policy"}, "expiration": self.ends.isoformat(),
                }
            },
            "user_mappings": {self.user: {"policy": "readonly"}},
            "group_mappings": {"staff": {"policy": "own"}},
            "stsuser_mappings": {},
        }  # fmt: skip

    def take(self, *more: str) -> Ran:
        file = zipped(self._atoll.home / "iam.zip", self.files)
        ran = self._atoll("import", "--users", str(file), *(more or ("--tenant", self.tenant)))
        assert "secret-of" not in ran.out + ran.err
        return ran

    def keys(self, user: str) -> list[str]:
        try:
            return sorted(one.access_key for one in self.client.access_keys(user=user))
        except NotFound:
            return []


@pytest.fixture
def small(cluster: ClusterWorld, atoll: Atoll) -> Iterator[Small]:
    made = Small(cluster, atoll)
    with made.client:
        yield made


def test_a_stored_export_gives_old_keys_their_rights(cluster: ClusterWorld, atoll: Atoll) -> None:
    """Goal: a real export is read, keys work with MinIO's meaning of its policies, and the rest is listed."""
    with cluster.client(0) as client:
        tenant = client.create_tenant("from-minio").name
        ran = atoll("import", "--users", str(EXPORT), "--tenant", tenant)
    assert ran.code == PARTLY and "secret-of" not in ran.out + ran.err, ran.err
    for line in (
        "user eve@example.org is called eve-example.org-",
        "key ann-off: not imported",
        "group closed: not imported",
        "policy odd-deny: left out of statement 2: the condition",
        "policy consoleAdmin: left out of statement",
        " is taken for MinIO's root",
    ):
        assert line in ran.err
    assert "policy consoleAdmin: not imported" not in ran.err
    root, ben, service, idle, gone = (
        Account(cluster.place(0).s3_url, key, secret_of(key))
        for key in ("root-all", "ben", "ben-home", "idle", "gone")
    )
    root.do("PUT", "home")
    try:
        root.do("PUT", "home/ann/a")
        service.do("PUT", "home/ben/a")
        ben.do("GET", "home/ann/a")
        Account(root.url, "eve@example.org", secret_of("eve@example.org")).do("GET", "home/ann/a")
        refused = [
            ben.send("GET", "home"),  # MinIO's readonly does not list
            ben.send("PUT", "home/ann/b"),
            service.send("GET", "home/ann/a"),
            service.send("PUT", "home/ben/b", headers={"x-amz-acl": "public-read"}),
            idle.send("GET", "home/ann/a"),
            gone.send("GET", "home/ann/a"),
        ]
        assert [one.status for one in refused] == [403] * len(refused)
    finally:
        for path in ("home/ann/a", "home/ben/a", "home"):
            root.send("DELETE", path)


def test_an_interrupted_import_is_finished_and_no_key_is_early(
    small: Small, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: IMPORT-9 after each single write; a dry run and a run that finds everything write nothing."""
    allowed, writes = [0], []

    def counted(client: Client, operation: Any, *arguments: Any, **options: Any) -> Any:
        if not options.get("plan"):
            if not allowed[0]:
                raise Unavailable("interrupted")
            allowed[0] -= 1
            writes.append(arguments[0])
        return operation.__get__(client)(*arguments, **options)

    for name in ("set_policy", "set_group", "create_user", "change_user", "give_access_key"):
        monkeypatch.setattr(Client, name, partialmethod(counted, getattr_static(Client, name)))
    dry = small.take("--tenant", small.tenant, "--dry-run")
    assert dry.code == 0 and "users 2, keys 3, groups 1, policies 2" in dry.err, dry.err
    for _ in range(9):
        allowed[0] = 1
        ran = small.take()
        if small.keys(small.off):
            assert small.client.user(small.off).state == "disabled"
        if small.keys(small.user):
            user = small.client.user(small.user)
            assert (user.confined, user.policies, user.groups) == (True, ("minio-readonly",), ("staff",))
    assert ran.code == 0 and len(writes) == 9, ran.err
    again = small.take()
    assert again.code == 0 and "8 there already" in again.err, again.err
    (key,) = (one for one in small.client.access_keys(user=small.user) if one.access_key == small.service)
    assert key.policy and key.expires and small.ends - timedelta(minutes=2) < key.expires <= small.ends


@pytest.mark.parametrize("taken", ["user", "twin", "policy", "group"])
def test_what_exists_is_neither_changed_nor_used(small: Small, taken: str) -> None:
    """Goal: IMPORT-10. A twin has the imported rights, but is somebody else's."""
    client, tenant = small.client, small.tenant
    if taken == "policy":
        client.set_policy("own", document(statement("Allow", "*")), tenant=tenant)
    elif taken == "group":
        client.set_group("staff", ["readwrite"], tenant=tenant)
    elif taken == "user":
        client.create_user(small.user.upper(), tenant=tenant)
    else:
        small.files["groups"] = small.files["group_mappings"] = small.files["user_mappings"] = {}
        client.create_user(small.user, tenant=tenant, confined=True)
        client.create_access_key(user=small.user)
    before = small.keys(small.user), [*client.policies(tenant=tenant)], [*client.groups(tenant=tenant)]
    ran = small.take()
    assert ran.code == PARTLY and f"user {small.user}: not imported" in ran.err, ran.err
    assert ("and import again" in ran.err) == (taken in ("user", "twin"))
    assert small.keys(small.user) == before[0] and small.keys(small.off) == [small.off]
    assert {*before[1]} <= {*client.policies(tenant=tenant)} and {*before[2]} <= {
        *client.groups(tenant=tenant)
    }


def test_a_second_run_undoes_no_revocation(small: Small) -> None:
    """Goal: what an operator has taken away since the import stays away."""
    assert small.take().code == 0
    small.client.revoke_access_key(small.service)
    ran = small.take()
    assert ran.code == PARTLY and f"key {small.service}: not imported" in ran.err, ran.err
    small.client.change_user(small.user, state="disabled")
    assert small.take().code == PARTLY and small.client.user(small.user).state == "disabled"
    small.client.delete_user(small.user)
    assert small.take().code == PARTLY and not small.keys(small.user)


def test_a_later_export_says_what_differs(small: Small, atoll: Atoll) -> None:
    """Goal: what is here with older rights is not called "not imported", and the commands that are named mend it."""
    assert small.take().code == 0
    small.files["users"][small.user]["status"] = "disabled"
    small.files["svcaccts"][small.service]["status"] = "off"
    small.files["user_mappings"] = {}
    small.files["group_mappings"]["staff"]["policy"] = "own,readonly"
    ran = small.take()
    assert ran.code == PARTLY and "not imported" not in ran.out and ran.out.count("differs") == 4, ran.out
    assert f"user {small.user}: differs: it is disabled in the export, and active here" in ran.err
    for command in re.findall("`atoll (.*?)`", ran.err):
        assert atoll(*shlex.split(command)).code == 0, command
    assert "differs" not in small.take().err
    small.files["users"][small.off]["secretKey"] = secret_of("another")
    small.files["policies"]["own"] = json.loads(document(statement("Allow", "GetObject", "less/*")))
    ran = small.take()
    assert f"key {small.off}: differs: it has another secret" in ran.err
    assert f"user {small.user}: differs: its group staff differs" in ran.err


def test_it_needs_an_operator_and_a_tenant(small: Small, atoll: Atoll) -> None:
    """Goal: errors that concern all records end the run with their own code."""
    ran = small.take("--tenant", "nobody-has-this")
    assert ran.code == NOT_FOUND and ran.err.startswith("atoll: there is no tenant"), ran.err
    plain = small.client.create_user(f"{small.tenant}-plain", tenant=small.tenant)
    (atoll.home / "key.json").write_text(
        json.dumps(small.client.create_access_key(user=plain.name).to_json())
    )
    assert small.take("--credentials-file", str(atoll.home / "key.json")).code == DENIED


def _sources(key: str) -> set[str]:
    """What a line of the report may be about, if it explains a refusal of this key."""
    user = SERVICES[key][0] if key in SERVICES else key
    groups = {name: one[1] for name, one in GROUPS.items() if user in one[0].split()}
    policies = " ".join((HOLDERS.get(user, ""), *groups.values())).split()
    return {f"key {key}", f"user {user}", *(f"policy {one}" for one in policies)}


@pytest.mark.outside
def test_both_stores_answer_alike(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: IMPORT-8 against a real MinIO, whose buckets come in the same command. Atoll allows no request that MinIO
    refuses, and refuses more only for keys that the report explains."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name in ("minio", "cluster", "home"):
        (tmp_path / name).mkdir()
    with other_stores.minio(tmp_path / "minio") as root, ClusterWorld(tmp_path / "cluster", 1) as world:
        ends = (datetime.now(UTC) + timedelta(days=9)).date().isoformat()
        export = minio_rights.export(root, tmp_path / "minio", ends)
        root.do("PUT", "other")
        atoll = Atoll(tmp_path / "home", monkeypatch)
        atoll.use_real(world, 0)
        (keys := tmp_path / "keys.json").write_text(
            json.dumps({"access_key": root.access, "secret_key": root.secret})
        )
        ran = atoll(
            "import", "--users", str(export), "--from", root.url, "--from-credentials-file", str(keys)
        )
        assert ran.code == PARTLY, ran.err
        here = Account(world.place(0).s3_url, *world.credentials)
        here.do("HEAD", "other")
        requests = list(zip(minio_rights.fill(root), minio_rights.fill(here), strict=True))
        reported = {line.partition(": ")[0] for line in ran.err.splitlines()}
        wider, narrower, allowed = {}, {}, 0

        def ask(key: str) -> tuple[str, dict[str, tuple[bool, bool]]]:
            old, new = (Account(url, key, secret_of(key)) for url in (root.url, here.url))
            return key, {f"{a.name} {a.path}": (a.is_allowed(old), b.is_allowed(new)) for a, b in requests}

        with ThreadPoolExecutor(8) as pool:
            asked = list(pool.map(ask, (*HOLDERS, *SERVICES)))
        for key, answers in asked:
            allowed += sum(map(all, answers.values()))
            wider[key] = [name for name, both in answers.items() if both == (False, True)]
            narrower[key] = [name for name, both in answers.items() if both == (True, False)]
        print(f"{len(requests)} requests by {len(wider)} keys, {allowed} allowed by both\n{ran.err}")
        print(
            *(f"{key}: {len(names)} narrower: {names[:30]}" for key, names in narrower.items() if names),
            sep="\n",
        )
    assert {key: names for key, names in wider.items() if names} == {}
    unlike = {key for key, names in narrower.items() if names}
    assert unlike == {
        "u-odd-allow", "u-odd-deny", "u-odd-variable", "u-no-listing", "u-no-deleting", "u-ending",
        "staff", "staff-data", "mixed",
    }  # fmt: skip
    assert all(_sources(key) & reported for key in unlike)
