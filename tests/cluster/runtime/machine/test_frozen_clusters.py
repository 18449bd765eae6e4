"""Clusters that earlier versions have left behind open whole. docs/internals/formats.md describes the fixtures."""

import json
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from pyrage import x25519

from peer.storage.offline import OfflineSegments
from tests.support.backup.drills import s3_of, succeed
from tests.support.cluster.steps import storage
from tests.support.cluster.world import ClusterWorld
from tests.support.released import frozen
from tests.support.released.tags_fixture import master_key
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@contextmanager
def crashed_cluster(home: Path, fixture: Path, port: int, peers: int) -> Iterator[ClusterWorld]:
    shutil.unpack_archive(fixture, home)
    with closing(ClusterWorld(home, peers, environment=master_key(home))) as world:
        frozen.use_ports(world, port)
        world.start_again()

        def is_settled(peer: int) -> bool:
            ring = world.json_of("/v1/cluster/ring", peer=peer)
            is_final = ring["epoch"]["kind"] == "final" and len(ring["members"]) == peers
            return is_final and world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy"

        wait_until(lambda: all(map(is_settled, range(peers))), "the ring is final and healthy", 300)
        yield world


def assert_kept(s3: Any) -> None:
    """The bucket "kept" is whole, and its open upload can be completed."""

    def read(key: str, **version: str) -> bytes:
        return bytes(s3.get_object(Bucket="kept", Key=key, **version)["Body"].read())

    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket="kept")["Contents"]]
    assert {key: read(key) for key in keys} == frozen.OBJECTS | {"late": frozen.LATE}
    versions = s3.list_object_versions(Bucket="kept", Prefix="diary")["Versions"]
    assert [read("diary", VersionId=version["VersionId"]) for version in versions] == frozen.DIARY[::-1]
    assert s3.get_object_tagging(Bucket="kept", Key="key-1")["TagSet"] == frozen.TAGS

    (upload,) = s3.list_multipart_uploads(Bucket="kept")["Uploads"]
    named = {"Bucket": "kept", "Key": "open", "UploadId": upload["UploadId"]}
    (part,) = s3.list_parts(**named)["Parts"]
    s3.complete_multipart_upload(
        **named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    )
    assert read("open") == frozen.PART


def test_three_machines_of_level_2_start_after_a_crash_and_heal_the_one_that_was_behind(
    tmp_path: Path,
) -> None:
    with crashed_cluster(tmp_path, frozen.LEVEL_2, frozen.LEVEL_2_PORT, 3) as world:
        wait_until(
            lambda: len({storage(world, peer)["live_count"] for peer in range(3)}) == 1,
            "each has all chunks",
            300,
        )
        assert world.stop(0) == 0
        assert_kept(s3_of(world, peer=2))


def test_machines_of_level_3_finish_the_join_in_which_they_crashed(tmp_path: Path) -> None:
    with crashed_cluster(tmp_path, frozen.LEVEL_3, frozen.LEVEL_3_PORT, 4) as world:
        assert world.stop(0) == 0
        ada = s3_of(world, tuple(json.loads((tmp_path / "ada.json").read_text())), peer=3)
        assert_kept(ada)
        sealed = ada.get_object(Bucket="sealed", Key="secret")
        assert (sealed["Body"].read(), sealed["ServerSideEncryption"]) == (frozen.SECRET, "AES256")
        login = json.dumps({"user": "ada", "password": frozen.PASSWORD})
        assert world.call("POST", "/v1/auth/login", login, peer=3, authorised=False).json["token"]
        assert ada.get_bucket_policy(Bucket="kept")["Policy"] == frozen.PUBLIC
        with pytest.raises(ClientError, match="AccessDenied"):
            ada.get_object(Bucket="kept", Key="secret")


@pytest.fixture
def unpacked(tmp_path: Path) -> Path:
    shutil.unpack_archive(frozen.UPGRADED, tmp_path)
    return tmp_path


def contents(world: ClusterWorld, bucket: str) -> dict[str, bytes]:
    with world.client() as client:
        return {entry.key: client.get(bucket, entry.key).read() for entry in client.list(bucket)}


def source(target: Path) -> tuple[str, ...]:
    return "--from", str(target), "--identity", str(target.parents[1] / "identity.txt")


def backed_up(world: ClusterWorld, target: Path, *at: str) -> dict[str, bytes]:
    """The bucket "docs" as the backup has it."""
    shutil.rmtree(folder := target.with_name("fetched"), ignore_errors=True)
    succeed(world, "backup", "get", *source(target), *at, "-r", "docs/", str(folder))
    return {file.name: file.read_bytes() for file in folder.iterdir()}


def test_chunks_with_and_without_sums_are_read_and_exported(unpacked: Path) -> None:
    home = unpacked / "0.17"
    disk, objects = home / "peer-1", frozen.CHUNKS | {"new": frozen.body("new", 300_000)}
    records = list(OfflineSegments(disk / "segments").scan())
    assert {extent.summed for _, extent in records} == {False, True}
    with frozen.lone_peer(home) as world:
        with world.client() as client:
            for bucket in ("plain", "sealed"):
                client.put(bucket, "new", objects["new"])
                assert contents(world, bucket) == objects
                for key, data in objects.items():
                    assert client.get(bucket, key, span=(65_600, 65_700)).read() == data[65_600:65_700]
        assert contents(world, "docs") == frozen.OLD
        assert world.stop(0) == 0
        keys = ("--encryption-key-file", str(home / "master"))
        succeed(world, "recover", "export", "--data", str(disk), *keys, str(out := home / "out"))
    for bucket in ("plain", "sealed"):
        assert {file.name: file.read_bytes() for file in (out / bucket).iterdir()} == objects


def test_claims_of_0_17_hold_nothing_but_their_past_stays(
    unpacked: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (COPIER-7): they have no serials, and the disk is older than its backup."""
    monkeypatch.chdir(home := unpacked / "snapshot")
    with frozen.lone_peer(home) as world:
        succeed(world, "backup", "status", "--wait")
        assert backed_up(world, home / "target") == frozen.OLD
        assert backed_up(world, home / "target", "--at", (home / "claimed").read_text()) == frozen.NEW


def test_a_restore_that_0_24_began_is_finished_with_a_warning(unpacked: Path) -> None:
    with frozen.lone_peer(unpacked / "0.24") as world:
        target = unpacked / "snapshot/target"
        ran = world.atoll("backup", "restore", *source(target))
        assert ran.returncode == 0 and "before 0.25.0" in ran.stderr, ran.stderr
        assert contents(world, "docs") == frozen.NEW
        assert s3_of(world).get_bucket_policy(Bucket="plain")["Policy"] == frozen.TWICE
        recipient = x25519.Identity.from_str((unpacked / "identity.txt").read_text().strip()).to_public()
        takeover = (
            "backup",
            "add",
            "usb",
            "--to",
            str(target),
            "--encrypt-to",
            str(recipient),
            "--confirm",
            "--yes",
        )
        assert "before 0.25.0" in succeed(world, *takeover)


def test_a_backup_of_0_31_is_compared_once_and_filled_up(
    unpacked: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (EXCHANGE-1): that version has stored no identity of its target, and has not noticed a half copy."""
    monkeypatch.chdir(home := unpacked / "0.31")
    for folder in (home / "target/docs").glob("more-1*"):
        shutil.rmtree(folder)
    with frozen.lone_peer(home) as world:

        def compared() -> str:
            succeed(world, "backup", "status", "--wait")
            return str(world.json_of("/v1/backups")["backups"][0]["compared"])

        first = compared()
        assert backed_up(world, home / "target") == contents(world, "docs") == frozen.LATEST
        world.restart(0)
        assert compared() == first
