"""The drills of a backup, with real processes: the loss of a whole cluster, and a root key in the wrong hands."""

from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client, Grant
from atoll.errors import AtollError
from tests.support.backup.drills import (
    PASSWORD,
    Target,
    Writer,
    assert_equal,
    assert_people_get_in,
    backed_up,
    claim_of,
    fill,
    s3_of,
    site,
    succeed,
    survey,
)
from tests.support.backup.recipe import fetch_by_the_manual
from tests.support.cluster.world import ClusterWorld
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account


def targets(usual: str) -> Any:
    """Run a test with each kind of target; in CI with `usual` alone, and with short periods."""
    marks = dict.fromkeys(("folder", "atoll"), pytest.mark.slow)
    marks |= dict.fromkeys(("minio", "garage", "seaweedfs"), pytest.mark.outside)
    cases = [
        pytest.param(kind, kind == usual, id=kind, marks=() if kind == usual else mark)
        for kind, mark in marks.items()
    ]
    return pytest.mark.parametrize(("target", "brisk"), cases, indirect=["target"])


@pytest.fixture
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    home = tmp_path / "target"
    home.mkdir()
    with ExitStack() as running:
        if request.param == "folder":
            yield Target.folder(home)
        elif request.param == "atoll":
            other = running.enter_context(ClusterWorld(home / "peers", 1, replicas=1))
            yield Target.bucket(home, Account(other.place(0).s3_url, *other.credentials))
        else:
            yield Target.bucket(home, running.enter_context(getattr(other_stores, request.param)(home)))


@targets("atoll")
def test_a_lost_cluster_is_restored_up_to_the_claimed_time(
    target: Target, brisk: bool, tmp_path: Path
) -> None:
    """Goal: BACKUP-1, BACKUP-3, BACKUP-4. Clients write while peers are killed, until all are lost with their disks and
    keys. A new cluster gets all that status had claimed, and then continues the backup."""
    with site(tmp_path / "old", peers=3, brisk=brisk) as old:
        succeed(old, *target.add)
        writer = Writer(old)
        with writer.running():
            known = fill(old)
            before = survey(old, known)
            old.kill(1)
            writer.wait_for(8)
            old.restart(1)
            old.kill(2)
            writer.wait_for(14)
            backed_up(old)
            claimed = claim_of(old)
            old.kill_all()
    assert claimed is not None and not old.place(0).directory.exists()
    if "://" in target.address:
        assert fetch_by_the_manual(target) == b"third"

    with site(tmp_path / "new", brisk=brisk) as new:
        assert new.credentials != old.credentials
        newest = (
            *target.restore,
            "--at",
            datetime.now(UTC).isoformat(),
        )  # with the deletions that no claim covers
        said = (ran := new.atoll(*newest)).stderr
        assert ran.returncode == 7 and "the restore is finished" in said, said
        assert_equal(before, survey(new, known))
        writer.assert_all_in(new, claimed)
        assert_people_get_in(new, known)
        assert "restored nothing" in new.atoll(*newest).stderr

        assert "--confirm" in said and new.atoll(*target.add).returncode != 0
        succeed(new, *target.add, "--confirm", "--yes")
        s3_of(new).put_object(Bucket="empty", Key="after the loss", Body=b"new")
        backed_up(new)
        succeed(new, "backup", "check", "offsite", "--all")
        succeed(new, *target.restore, "empty", "--into", "second")
        assert s3_of(new).get_object(Bucket="second", Key="after the loss")["Body"].read() == b"new"


@targets("folder")
def test_the_root_key_cannot_destroy_what_was_backed_up(target: Target, brisk: bool, tmp_path: Path) -> None:
    """Goal: BACKUP-2. The root key shortens the time to keep, overwrites and deletes all that it can, and sets the backup
    up anew. The state from before is still restored."""
    with site(tmp_path / "old", brisk=brisk) as old:
        known = fill(old)
        succeed(old, *target.add)
        before = survey(old, known)
        policy = s3_of(old, known.ann).get_bucket_policy(Bucket="photos")["Policy"]
        backed_up(old)
        good = datetime.now(UTC)

        succeed(old, *target.add, "--keep", "1s")
        overwrite_all(old)
        backed_up(old)
        succeed(old, "backup", "remove", "offsite", "--yes")
        succeed(old, *target.add, "--keep", "1s", "--confirm", "--yes")
        delete_all(old)
        backed_up(old)
        backed_up(old, beyond_s=2)  # until the deletions are older than the new time to keep
        succeed(old, "backup", "check", "offsite")  # prunes what it may
        succeed(old, "backup", "status", "--wait")

    with site(tmp_path / "new", brisk=brisk) as new:
        assert "not restored: empty, odd, photos, sealed" in succeed(new, *target.restore, "--dry-run")
        succeed(new, *target.restore, "--at", good.isoformat(), "--yes")
        # The attacker's changes of access look like revocations, so the operator gives that access again.
        with new.client() as client:
            assert not client.access_keys(everybody=True) and not client.bucket("photos").public
            for name in ("ann", "bob"):
                assert client.user(name).state == "disabled" and not client.user(name).password
                client.change_user(name, state="active")
                client.set_user_password(name, PASSWORD)
            assert client.bucket("photos").tenant.startswith("unassigned-")
            client.change_bucket("photos", tenant="acme")
            client.give_access_key(*known.ann, user="ann", label="laptop")
            client.give_access_key(*known.reader, user="ann", grants=[Grant("photos", "2026/", read=True)])
        s3_of(new, known.ann).put_bucket_policy(Bucket="photos", Policy=policy)
        assert new.call("GET", known.link, authorised=False).status == 404
        with Client(new.api_url(), access_key=known.ann[0], secret_key=known.ann[1]) as client:
            link = client.share("photos", "2026/a.jpg").url
        after = survey(new, known)
        for key, _ in (known.ann, known.reader):
            after[f"key {key}"]["created"] = before[f"key {key}"]["created"]
        assert_equal(before, after)
        assert_people_get_in(new, replace(known, link=link[link.index("/s/") :]))
        assert "for 30 days\n" in succeed(new, *target.add, "--confirm", "--yes")
        said = str(new.atoll(*target.restore).stderr)
        assert "only into an empty cluster" in said and "unfinished" not in said


def _all_buckets(world: ClusterWorld) -> list[str]:
    with world.client() as client:
        return [one.name for tenant in client.tenants() for one in client.buckets(tenant=tenant.name)]


def overwrite_all(world: ClusterWorld) -> None:
    with world.client() as client:
        for bucket in _all_buckets(world):
            client.change_bucket(bucket, tenant="operators")
            for key in [one.key for one in client.list(bucket)]:
                client.put(bucket, key, b"pay us")
            client.put(bucket, "how to pay", b"pay us")
        for user in client.users():
            client.set_user_password(user.name, "only we know")
    s3_of(world).delete_bucket_policy(Bucket="photos")


def delete_all(world: ClusterWorld) -> None:
    s3 = s3_of(world)
    s3.put_object_legal_hold(Bucket="vault", Key="evidence", LegalHold={"Status": "OFF"})
    with world.client() as client:
        for bucket in _all_buckets(world):
            listed = s3.list_object_versions(Bucket=bucket)
            for one in (*listed.get("Versions", ()), *listed.get("DeleteMarkers", ())):
                with suppress(ClientError):
                    bypass = {"BypassGovernanceRetention": True} if bucket == "vault" else {}
                    s3.delete_object(Bucket=bucket, Key=one["Key"], VersionId=one["VersionId"], **bypass)
            with suppress(AtollError):
                client.delete_bucket(bucket)
        for user in client.users():
            client.delete_user(user.name)
        client.delete_tenant("acme")
    assert _all_buckets(world) == ["vault"]
