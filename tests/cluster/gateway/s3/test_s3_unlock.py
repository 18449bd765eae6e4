"""An access key with grants lifts legal holds and bypasses governance only if it was created to."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgpack
import pytest

from peer.identity.accounts.records import UNLOCK, AccessKey, Grant, decode, encode
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, refusal, repeat_next

BOX = USER = "unlocking"
SOON = datetime.now(UTC).replace(microsecond=0) + timedelta(days=2)
DAY = timedelta(days=1)
DENIED = (403, "AccessDenied")
WRITES = [{"bucket": BOX, "prefix": "in/", "write": True}]


@pytest.fixture(scope="module")
def owner(cluster: ClusterWorld) -> Any:
    """A client whose key has no grants. Its user has the bucket BOX, with object lock."""
    assert cluster.call("POST", "/v1/users", json.dumps({"name": USER}).encode()).status == 201
    client = client_of(cluster, create_key(cluster).json)
    client.create_bucket(Bucket=BOX, ObjectLockEnabledForBucket=True)
    return client


def create_key(cluster: ClusterWorld, **fields: Any) -> Any:
    return cluster.call("POST", "/v1/keys", json.dumps({"user": USER} | fields).encode())


def client_of(cluster: ClusterWorld, key: dict[str, Any]) -> Any:
    return boto(cluster, 1, key=(key["access_key"], key["secret_key"]))


def locked(client: Any, key: str) -> dict[str, str]:
    """Store a version with a legal hold and a retention in governance mode; return the arguments that name it."""
    lock = {
        "ObjectLockLegalHoldStatus": "ON",
        "ObjectLockMode": "GOVERNANCE",
        "ObjectLockRetainUntilDate": SOON,
    }
    version = client.put_object(Bucket=BOX, Key=key, **lock)["VersionId"]
    return {"Bucket": BOX, "Key": key, "VersionId": version}


def bulk(client: Any, one: dict[str, str]) -> Any:
    named = {"Objects": [{"Key": one["Key"], "VersionId": one["VersionId"]}]}
    return client.delete_objects(Bucket=BOX, Delete=named, BypassGovernanceRetention=True)


def test_a_key_that_may_write_locks_but_does_not_unlock(cluster: ClusterWorld, owner: Any) -> None:
    """Goal: a stolen backup key ends no lock, by any request. It still sets and extends locks."""
    backup = client_of(cluster, create_key(cluster, grants=WRITES).json)
    one = locked(backup, "in/kept")
    assert refusal(backup.put_object_legal_hold, **one, LegalHold={"Status": "OFF"}) == DENIED
    assert owner.get_object_legal_hold(**one)["LegalHold"] == {"Status": "ON"}
    for client in (owner, backup):  # without a hold, nothing is lifted
        client.put_object_legal_hold(**one, LegalHold={"Status": "OFF"})
    forced = one | {"BypassGovernanceRetention": True}
    for retention in ({}, {"Mode": "GOVERNANCE", "RetainUntilDate": SOON - DAY}):
        assert refusal(backup.put_object_retention, **forced, Retention=retention) == DENIED
    assert refusal(backup.delete_object, **forced) == DENIED
    assert [error["Code"] for error in bulk(backup, one)["Errors"]] == ["AccessDenied"]
    longer = {"Mode": "GOVERNANCE", "RetainUntilDate": SOON + DAY}
    backup.put_object_retention(**forced, Retention=longer)
    assert owner.get_object_retention(**one)["Retention"] == longer
    owner.delete_object(**forced)


def test_a_key_with_the_right_unlocks_where_it_may_write(
    cluster: ClusterWorld, owner: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `atoll key create --unlock` makes a key that ends locks under its --write, and nowhere else."""
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    create = ("key", "create", "--user", USER, "--read", BOX, "--unlock")
    assert atoll(*create).code == 2
    key = atoll(*create, "--write", f"{BOX}/in/", "-o", "json").json
    assert key["unlock"] is True
    assert f"read {BOX}; write, unlock {BOX}/in/" in atoll("key", "list", "--user", USER).out
    client = client_of(cluster, key)
    first, second, outside = locked(owner, "in/a"), locked(owner, "in/b"), locked(owner, "out")
    assert refusal(client.put_object_legal_hold, **outside, LegalHold={"Status": "OFF"}) == DENIED
    for one in (first, second):
        client.put_object_legal_hold(**one, LegalHold={"Status": "OFF"})
    shorter = {"Mode": "GOVERNANCE", "RetainUntilDate": SOON - DAY}
    client.put_object_retention(**first, Retention=shorter, BypassGovernanceRetention=True)
    client.delete_object(**first, BypassGovernanceRetention=True)
    assert "Errors" not in bulk(client, second)


@pytest.mark.usefixtures("owner")
def test_the_right_to_unlock_is_refused_where_it_would_mislead(cluster: ClusterWorld) -> None:
    """Goal: no key is made whose `unlock` has no effect, and answers say what a key may really do."""
    for fields in ({"unlock": False}, {"unlock": True, "grants": [{"read": True}]}, {"unlock": "yes"}):
        assert create_key(cluster, **fields).status == 400
    assert [create_key(cluster, **fields).json["unlock"] for fields in ({}, {"grants": WRITES})] == [
        True,
        False,
    ]


def test_the_right_is_stored_where_released_versions_keep_it() -> None:
    """Goal: the record keeps the fields that released peers demand, and a key that they stored does not unlock."""
    stored = [1, b"u" * 8, b"n" * 4, b"sealed", "backup", 1, 0, [["box", "in/", False, True]]]
    for more, unlock in ((None, False), ({"unlock": True}, True)):
        payload = msgpack.packb([*stored, more])
        key = decode(AccessKey, payload)
        assert (key.grants, key.unlock) == ((Grant("box", "in/", False, True),), unlock)
        assert encode(key._replace(more={UNLOCK: True} if unlock else None)) == payload


def test_repeating_the_creation_of_a_bucket_keeps_its_default_retention(
    cluster: ClusterWorld, owner: Any
) -> None:
    """Goal: the key that has created a bucket cannot remove a later default by sending that request again."""
    name = f"{BOX}-again"
    backup = client_of(cluster, create_key(cluster, grants=[{"bucket": name, "write": True}]).json)
    repeat_next(backup, "CreateBucket")
    backup.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    wanted = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    owner.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration=wanted)
    backup.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    assert owner.get_object_lock_configuration(Bucket=name)["ObjectLockConfiguration"] == wanted
