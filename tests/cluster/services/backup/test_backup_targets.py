"""Backups to real stores on their bad days: a stolen key, names that no listing shows, a killed upload."""

import re
import secrets
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.backup.drills import (
    Target,
    assert_equal,
    assert_people_get_in,
    backed_up,
    fill,
    s3_of,
    site,
    succeed,
    survey,
)
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.wrong_clock import WrongClock
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside
BUCKET = "atoll-copy"
LONG_AGO = "2020-01-01T00-00-00.000000Z"
OBJECTS = {
    ("site", "index.html"), ("site", ".uploads/z"), ("site", "a/.uploads/b.versions/z"), ("site", "doc.versions/z"),
    ("site", "doc.versions"), ("site", "doc%2Eversions/z"), ("site", f"doc.versions/{'z' * 300}"), ("app.versions", "z"),
}  # fmt: skip


def from_the_manual(heading: str, number: int) -> str:
    section = (ROOT / "docs/backup.md").read_text().partition(f"\n## {heading}\n")[2]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[number]


@pytest.fixture(
    params=["", "mc retention set --default compliance 1d offsite/atoll-copy"], ids=["policy", "retention"]
)
def guarded(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Target, Account]]:
    """A bucket of MinIO and its key, made by the manual's own lines."""
    (home := tmp_path / "target").mkdir()
    with other_stores.minio(home) as root:
        key = Account(root.url, "atoll-backup", secrets.token_hex(16))
        (home / "policy.json").write_text(from_the_manual("Protect the backup from ransomware", 0))
        lines = from_the_manual("Protect the backup from ransomware", 1).replace("SECRET", key.secret)
        other_stores.minio_lines(root, home, "offsite", lines + request.param)
        yield Target.existing(home, key, BUCKET), key


def versions(key: Account) -> list[tuple[str, str]]:
    listed = key.do("GET", BUCKET, {"versions": ""}).xml
    assert listed.findtext("IsTruncated") == "false"
    return [(one.findtext("Key"), one.findtext("VersionId")) for one in listed.iter("Version")]


def destroy(key: Account, files: list[tuple[str, str]]) -> None:
    """Try all that would remove a version, or hide it from listings."""
    suspended = other_stores.VERSIONING.replace(b"Enabled", b"Suspended")
    assert key.send("PUT", BUCKET, {"versioning": ""}, suspended).status == 403
    assert key.send("DELETE", BUCKET, {"lifecycle": ""}).status == 403
    assert key.send("DELETE", BUCKET, headers={"x-minio-force-delete": "true"}).status == 403
    for name, version in files:
        key.send("DELETE", f"{BUCKET}/{name}", {"versionId": version})
        key.send("DELETE", f"{BUCKET}/{name}", headers={"x-minio-force-delete": "true"})
        key.send("PUT", f"{BUCKET}/{name}", {"versionId": version}, b"pay us")
        one = f"<Delete><Object><Key>{name}</Key><VersionId>{version}</VersionId></Object></Delete>"
        key.send("POST", BUCKET, {"delete": ""}, one.encode())
    for folder in {name[: slash.end()] for name, _ in files for slash in re.finditer("/", name)}:
        for name in (folder, folder[:-1]):  # MinIO lists nothing below an object
            key.send("PUT", f"{BUCKET}/{name}", body=b"")
            key.send("DELETE", f"{BUCKET}/{name}")


def test_the_target_is_restored_as_it_was_before_its_key_was_stolen(
    guarded: tuple[Target, Account], tmp_path: Path
) -> None:
    """Goal: ASITWAS-1, and the manual's advice is true."""
    target, key = guarded
    with site(tmp_path / "old") as old:
        known = fill(old)
        assert "lifecycle rule" in succeed(old, *target.add)
        before = survey(old, known)
        succeed(old, "backup", "status", "--wait")
        succeed(old, "backup", "check", "offsite", "--all")
    good = ("--target-at", datetime.now(UTC).isoformat())

    files = versions(key)
    destroy(key, files)
    for name, _ in files:
        key.do("PUT", f"{BUCKET}/{name}", body=b"pay us")
        # This would hide the version at every --at. For accounts and settings it would count as a revocation.
        if not name.startswith(".") and (found := re.search(r"(.*@/.*Z)_record_(null|\w{32})", name)):
            key.do("PUT", f"{BUCKET}/{found[1][:-2]}9Z_deleted_{found[2]}")
    key.do("PUT", f"{BUCKET}/theirs/a@/{LONG_AGO}_content_{'0' * 16}.age", body=b"pay us")
    key.do("PUT", f"{BUCKET}/.atoll/complete/{LONG_AGO}.json", body=b"{}")

    with site(tmp_path / "new") as new:
        overwritten = new.atoll(*target.restore)
        assert overwritten.returncode and "--target-at" in overwritten.stderr
        for name, _ in files:
            key.do("DELETE", f"{BUCKET}/{name}")
        deleted = new.atoll(*target.restore)
        assert deleted.returncode == 3 and "--target-at" in deleted.stderr
        early = new.atoll(*target.restore, "--target-at", "2020-01-02")
        assert early.returncode == 3 and "later --target-at" in early.stderr

        said = succeed(new, *target.restore, *good, "--yes")
        assert "theirs" not in said and "--confirm" not in said and "new place" in said
        assert_equal(before, survey(new, known))
        assert_people_get_in(new, known)
        proof = new.atoll("backup", "check", *target.restore[2:], *good, "--all")
        assert proof.returncode == 0 and "as it was" in proof.stdout, proof


def test_a_store_without_versions_cannot_pass_for_its_past(tmp_path: Path) -> None:
    """What was overwritten is too new for --target-at, so it looks as if it had never been there."""
    (home := tmp_path / "target").mkdir()
    with other_stores.minio(home) as key, site(tmp_path / "site") as world, world.client() as client:
        target = Target.bucket(home, key)
        client.create_bucket("photos", shards=1)
        for name in ("stays", "overwritten"):
            client.put("photos", name, b"ours")
        succeed(world, *target.add)
        backed_up(world)
        client.remove_backup("offsite")
        then = datetime.now(UTC).isoformat()
        restore = (*target.restore, "photos", "--dry-run", "--target-at", then)
        succeed(world, *restore)
        overwritten = target.stored("photos/overwritten@")
        for name in [one.text for one in key.do("GET", BUCKET).xml.iter("Key")]:
            if name.startswith(overwritten) or ".atoll/inventory/" in name:
                key.do("PUT", f"{BUCKET}/{name}", body=b"pay us")
        ran = world.atoll(*restore)
        assert ran.returncode == 7 and "no inventory of that time" in ran.stderr, ran


def test_the_past_of_a_target_at_ceph_is_restored_whole(tmp_path: Path) -> None:
    """Goal: no file is lost between the pages of a listing, whose markers Ceph does not encode."""
    names = {("logs", f"10:{minute}:00 +ü") for minute in range(10, 50)}
    with other_stores.ceph(tmp_path / "ceph", page=7) as key:
        target = Target.bucket(tmp_path / "target", key)
        key.do("PUT", BUCKET, {"versioning": ""}, other_stores.VERSIONING)
        with site(tmp_path / "old") as old, old.client() as client:
            client.create_bucket("logs", shards=1)
            for bucket, name in names:
                client.put(bucket, name, name.encode())
            succeed(old, *target.add)
            succeed(old, "backup", "status", "--wait")
            succeed(old, "backup", "check", "offsite", "--all")
        then = datetime.now(UTC).isoformat()
        for name in key.listed(BUCKET):
            key.do("DELETE", f"{BUCKET}/{name}")
        with site(tmp_path / "new") as new:
            succeed(new, *target.restore, "--target-at", then, "--yes")
            assert objects_of(new) == names


@pytest.fixture
def seaweedfs(tmp_path: Path) -> Iterator[tuple[Target, Account]]:
    (home := tmp_path / "target").mkdir()
    with other_stores.seaweedfs(home) as key:
        yield Target.bucket(home, key), key


def objects_of(world: ClusterWorld) -> set[tuple[str, str]]:
    with world.client() as client:
        found = {(bucket.name, one.key) for bucket in client.buckets() for one in client.list(bucket.name)}
        assert all(
            s3_of(world).get_object(Bucket=one[0], Key=one[1])["Body"].read() == one[1].encode()
            for one in found
        )
    return found


def test_names_that_seaweedfs_hides_are_restored(seaweedfs: tuple[Target, Account], tmp_path: Path) -> None:
    """Goal: ESCAPE-1 and ESCAPE-2."""
    target, _ = seaweedfs
    with ClusterWorld(tmp_path / "old", 1, replicas=1) as old:
        with old.client() as client:
            for bucket in {bucket for bucket, _ in OBJECTS}:
                client.create_bucket(bucket)
            for bucket, name in OBJECTS:
                client.put(bucket, name, name.encode())
        succeed(old, *target.add)
        backed_up(old)
        succeed(old, "backup", "check", "offsite", "--all")
        succeed(old, "backup", "status", "--wait")

    with site(tmp_path / "new") as new:
        assert "upgrade" not in succeed(new, *target.restore)
        assert objects_of(new) == OBJECTS
        succeed(new, *target.restore, "site/doc.versions/", "--into", "again")
        assert len(objects_of(new) - OBJECTS) == 2


def test_the_upload_of_a_killed_peer_is_aborted(seaweedfs: tuple[Target, Account], tmp_path: Path) -> None:
    target, key = seaweedfs

    def uploads() -> list[str]:
        return [one.text for one in key.do("GET", BUCKET, {"uploads": ""}).xml.iter("Key")]

    with site(tmp_path / "old") as old:
        assert "lifecycle" not in succeed(old, *target.add, "--limit", "2MB")
        backed_up(old)
        s3_of(old).create_bucket(Bucket="films")
        s3_of(old).put_object(Bucket="films", Key="long", Body=bytes(100 << 20))
        wait_until(uploads, "the upload has begun", 120)
        old.kill(0)
        assert uploads()
        old.restart(0)
        key.do("POST", f"{BUCKET}/not ours", {"uploads": ""})
        succeed(old, "backup", "add", "offsite", "--limit", "none")
        backed_up(old)
        succeed(old, "backup", "check", "offsite")
        assert uploads() == ["not ours"]


@pytest.mark.skipif(not shutil.which("cc"), reason="a C compiler is missing")
def test_a_machine_with_a_wrong_clock_signs_by_the_time_of_the_others(tmp_path: Path) -> None:
    (home := tmp_path / "target").mkdir()
    (clock := WrongClock(tmp_path)).set(days=400)

    class Zoned(ClusterWorld):
        def command(self, index: int) -> list[str]:
            return [*super().command(index), "--zone", f"m{index}"]

    with (
        other_stores.minio(home) as root,
        Zoned(tmp_path / "peers", 3, replicas=3, under=lambda index: clock.command * (index == 2)) as world,
    ):
        target = Target.bucket(home, root)
        with world.client() as client:
            client.create_bucket("many", shards=16)
            for number in range(30):
                client.put("many", str(number), b"x")
        succeed(world, *target.add, peer=2)
        backed_up(world)
        assert "differ by" not in str(world.json_of("/v1/cluster/workers"))
