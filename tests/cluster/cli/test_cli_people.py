"""Goal: users, tenants and access keys can be managed from Python and on the command line, with real peers."""

import secrets
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from atoll.client import Client, Conflict, Denied, Grant, Invalid, NotFound
from tests.support.cli.runner import Atoll
from tests.support.client.adapter import BlockingAsyncClient
from tests.support.cluster.world import PATIENCE_S, ClusterWorld


@pytest.mark.parametrize("kind", [Client, BlockingAsyncClient], ids=["blocking", "async"])
def test_both_python_clients_manage_tenants_users_and_access_keys(kind: Any, cluster: ClusterWorld) -> None:
    """Goal: an operator creates a tenant, its user and keys, changes them and deletes them. Each key has just the rights
    that it was given."""
    team, ann, bucket = (f"{what}-{secrets.token_hex(4)}" for what in ("team", "ann", "b"))
    urls = [cluster.api_url(peer) for peer in range(3)]
    access, secret = cluster.credentials
    with kind(urls, access_key=access, secret_key=secret, patience_s=PATIENCE_S) as root:
        made = root.create_tenant(team, max_bytes=1 << 30)
        assert made in root.tenants() and root.tenant(team).max_bytes == 1 << 30
        user = root.create_user(ann, password="correct horse", tenant=team, max_objects=5)
        assert (user.tenant, user.state, user.password, user.max_objects) == (team, "active", True, 5)
        assert root.users(tenant=team) == [user] and root.user(ann.upper()) == user
        with pytest.raises(Conflict):
            root.create_user(ann)
        with pytest.raises(Invalid):
            root.create_access_key(user=ann, expires=datetime(2090, 1, 1))
        ends = datetime.now(UTC) + timedelta(days=90)
        full = root.create_access_key(user=ann, label="all", expires=ends)
        assert full.expires is not None and abs(full.expires - ends) < timedelta(milliseconds=1)
        with kind(
            urls, access_key=full.access_key, secret_key=full.secret_key, patience_s=PATIENCE_S
        ) as client:
            assert client.create_bucket(bucket)
            client.put(bucket, "in/a", b"1")
            narrow = client.create_access_key(grants=[Grant(bucket, "in/", read=True)])
            assert [key.access_key for key in client.access_keys()] == [full.access_key, narrow.access_key]
            assert [one.name for one in client.buckets()] == [bucket]
            with pytest.raises(Denied):
                client.users()
        with kind(
            urls, access_key=narrow.access_key, secret_key=narrow.secret_key, patience_s=PATIENCE_S
        ) as client:
            assert client.get(bucket, "in/a").read() == b"1"
            for forbidden in (
                lambda: client.get(bucket, "b").read(),
                lambda: client.put(bucket, "in/a", b""),
            ):
                with pytest.raises(Denied):
                    forbidden()
        assert [one.tenant for one in root.buckets(tenant=team)] == [team]
        assert root.change_bucket(bucket, tenant="operators", max_objects=3).max_objects == 3
        root.delete(bucket, "in/a")
        root.delete_bucket(bucket)
        assert narrow.access_key in [key.access_key for key in root.access_keys(everybody=True)]
        root.revoke_access_key(narrow.access_key)
        assert len(root.access_keys(user=ann)) == 1
        root.set_user_password(ann, "battery staple")
        assert [one.name for one in root.users(search=ann[1:].upper())] == [ann]
        assert root.change_user(ann, end_sessions=True).signed_in is None
        assert root.change_user(ann, state="disabled", reset_factors=True).state == "disabled"
        with pytest.raises(Conflict):
            root.delete_tenant(team)
        root.delete_user(ann)
        assert root.change_tenant(team, state="disabled", max_bytes=0).max_bytes == 0
        root.delete_tenant(team)
        with pytest.raises(NotFound):
            root.tenant(team)


@pytest.fixture
def atoll(atoll: Atoll, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld) -> Atoll:
    atoll.use_real(cluster)
    monkeypatch.setenv("ATOLL_PATIENCE", "60")
    return atoll


def test_scripts_can_manage_tenants_users_and_access_keys_by_commands(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, bucket: str
) -> None:
    """Goal: the commands can be scripted: records on stdout, secrets from stdin, files or the environment, and an exit code
    for each kind of error."""
    team, ann = f"team-{secrets.token_hex(4)}", f"ann-{secrets.token_hex(4)}"
    assert (
        atoll("tenant", "create", team, "--quota", "5GB", "-o", "json").json["limits"]["bytes"] == 5 * 10**9
    )
    assert "5 objects" in atoll("tenant", "set", team, "--quota", "none", "--quota-objects", "5").out
    assert atoll("user", "create", ann, "--tenant", team, "--no-input").code == 2
    made = atoll(
        "user",
        "create",
        ann,
        "--tenant",
        team,
        "--password-file",
        "-",
        "-o",
        "json",
        stdin=b"correct horse\n",
    )
    assert made.json["password"] and made.json["tenant"] == team
    monkeypatch.setenv("ATOLL_PASSWORD", "battery staple")
    assert atoll("user", "passwd", ann).code == 0
    monkeypatch.delenv("ATOLL_PASSWORD")
    refused = atoll("user", "passwd", ann)
    assert refused.code == 2 and "--password-file" in refused.err
    assert atoll("user", "create", ann, "--no-password").code == 6
    assert atoll("user", "list", "--tenant", team, "-o", "name").out == f"{ann}\n"
    assert atoll("user", "set", ann).code == 2
    assert (
        atoll("user", "set", ann, "--email", f"{ann}@example.org", "-o", "json").json["email"]
        == f"{ann}@example.org"
    )
    assert team in atoll("user", "show", f"{ann}@example.org").out
    for verb, state in (("disable", "disabled"), ("enable", "active")):
        assert atoll("user", verb, ann).code == 0
        assert atoll("user", "show", ann, "-o", "json").json["state"] == state

    assert atoll("bucket", "set", bucket, "--title", "Our photos", "-o", "json").json["title"] == "Our photos"
    assert "Our photos" in atoll("stat", bucket).out
    given = atoll("bucket", "set", bucket, "--tenant", team, "--quota", "1GiB", "-o", "json").json
    assert (given["tenant"], given["limits"]["bytes"]) == (team, 1 << 30)
    assert {"tenant", team, "limits", "1.0"} <= set(atoll("stat", bucket).out.split())
    keyless = atoll("key", "list")
    assert keyless.code == 2 and "--user" in keyless.err
    key = atoll(
        "key",
        "create",
        "--user",
        ann,
        "--read",
        bucket,
        "--write",
        f"{bucket}/in/",
        "--for",
        "1d",
        "-o",
        "json",
    )
    (atoll.home / "ann.json").write_bytes(key.raw)
    hers = ("--credentials-file", "ann.json")
    assert atoll("put", "-", f"{bucket}/in/a", *hers, stdin=b"1").code == 0
    assert atoll("put", "-", f"{bucket}/a", *hers, stdin=b"1").code == 4
    assert atoll("cat", f"{bucket}/in/a", *hers).raw == b"1"
    listed = atoll("key", "list", "--user", ann)
    assert f"read {bucket}; write {bucket}/in/" in listed.out and key.json["secret_key"] not in listed.out
    assert atoll("key", "revoke", key.json["access_key"]).code == 0
    assert atoll("key", "list", "--user", ann, "-o", "json").json == []

    assert atoll("bucket", "set", bucket, "--tenant", "operators", "--quota", "none").code == 0
    assert atoll("user", "delete", ann, "--no-input").code == 6
    assert atoll("tenant", "delete", team, "--yes").code == 6
    assert atoll("user", "delete", ann, "--yes").code == 0 and atoll("user", "show", ann).code == 3
    assert atoll("tenant", "delete", team, "--yes").code == 0 and atoll("tenant", "show", team).code == 3
