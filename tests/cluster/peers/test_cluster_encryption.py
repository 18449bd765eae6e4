"""Encrypted buckets on real peers: what their directories contain, and a peer that lacks the master key."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from atoll.client import Client
from peer.objects.encryption.masters import fingerprint_of
from tests.support.cluster.kill_loads import wait_same
from tests.support.cluster.world import ClusterWorld
from tests.support.console.photos import photo
from tests.support.s3.world import boto
from tests.support.waiting import wait_until
from tools.clikit.exits import PARTLY

MASTER, NEWER = bytes(range(32)).hex(), bytes(range(32, 64)).hex()
SECRET = b"nobody may read this on a disk. "
OBJECTS = {"inline": SECRET * 10, "chunk": SECRET * 3000, "chunks": SECRET * 30_000}
PATH = "/v1/buckets/{}/objects/{}"


def hidden(index: int) -> list[str]:
    """Start peer 2 without the variable that names the key file."""
    return ["/usr/bin/env", "-u", "ATOLL_ENCRYPTION_KEY_FILE"] if index == 2 else []


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    key = tmp_path / "master"
    key.write_text(MASTER + "\n")
    environment = {
        "ATOLL_ENCRYPTION_KEY_FILE": str(key),
        "ATOLL_GARBAGE_AFTER": "1s",
        "ATOLL_ERASE_AFTER": "1s",
    }
    options = ["--chunk-size", "256KiB"]
    world = ClusterWorld(tmp_path / "peers", options=options, environment=environment, under=hidden)
    try:
        for index in range(3):
            world.start(index, *(world.plain_key_option() if index == 2 else ()))
            if index < 2:  # without the key the last one does not become ready
                world.wait_ready(index)
        world.wait_all_alive()
        yield world
    finally:
        world.close()


def held(world: ClusterWorld, text: bytes, within: str = "") -> list[str]:
    """Return the files in all data directories, or in the folder `within` of each, that contain these bytes."""
    folders = [world.place(index).directory / within for index in range(3)]
    while True:
        files = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
        try:
            return [str(path) for path in files if text in written(path)]
        except FileNotFoundError:
            continue  # a segment was renamed or deleted in the meantime


def written(path: Path) -> bytes:
    """Return the bytes written to a file, without holes and reserved space."""
    found, at = b"", 0
    with path.open("rb", buffering=0) as file:
        os.posix_fadvise(
            file.fileno(), 0, 0, os.POSIX_FADV_RANDOM
        )  # reserved space that is read ahead counts as data
        while True:
            try:
                at = os.lseek(file.fileno(), at, os.SEEK_DATA)
            except OSError:  # no more data
                return found
            end = os.lseek(file.fileno(), at, os.SEEK_HOLE)
            found, at = found + os.pread(file.fileno(), end - at, at), end


def put(client: Client, bucket: str) -> None:
    for key, content in OBJECTS.items():
        client.put(bucket, key, content)


def check_s3(world: ClusterWorld) -> None:
    """Check that S3 stores and reads objects in an encrypted bucket, also in parts, and reports the encryption."""
    s3 = boto(world)
    s3.put_object(Bucket="closed", Key="s3", Body=SECRET, ServerSideEncryption="AES256")
    answer = s3.get_object(Bucket="closed", Key="s3")
    assert (answer["Body"].read(), answer["ServerSideEncryption"]) == (SECRET, "AES256")
    rules = s3.get_bucket_encryption(Bucket="closed")["ServerSideEncryptionConfiguration"]["Rules"]
    assert rules[0]["ApplyServerSideEncryptionByDefault"]["SSEAlgorithm"] == "AES256"
    upload = s3.create_multipart_upload(Bucket="closed", Key="s3")["UploadId"]
    named = {"Bucket": "closed", "Key": "s3", "UploadId": upload}
    sent = s3.upload_part(**named, PartNumber=1, Body=OBJECTS["chunks"])
    s3.complete_multipart_upload(
        **named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": sent["ETag"]}]}
    )
    assert (
        s3.get_object(Bucket="closed", Key="s3", Range="bytes=300000-300099")["Body"].read()
        == (OBJECTS["chunks"][300_000:300_100])
    )
    s3.delete_object(Bucket="closed", Key="s3")


def test_disks_hold_no_plaintext_of_an_encrypted_bucket_nor_its_key_after_deletion(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: a cluster founded with a master key encrypts new buckets, and no file contains their plain bytes. A peer without
    the key keeps copies, reports the missing key, and answers 503 for encrypted buckets until it gets the key. The master
    key can be replaced without rewriting data. After a bucket is deleted, no file contains its key, not even encrypted."""
    with world.client(0) as client:
        client.create_bucket("closed")
        assert client.bucket("closed").encrypted
        put(client, "closed")
        for key, content in OBJECTS.items():
            assert world.call("GET", PATH.format("closed", key), peer=1).body == content
        check_s3(world)
        assert world.call("PUT", PATH.format("closed", "a.jpg"), photo(40, 30)).status == 200
        small = world.call("GET", PATH.format("closed", "a.jpg?preview=small"))
        assert (small.status, small.headers["cache-control"]) == (200, "no-store")
        assert not held(world, small.body[-64:]), "a preview on a disk"
        client.delete("closed", "a.jpg")
        assert not held(world, SECRET), "plain bytes on a disk"

        refused = world.call("GET", PATH.format("closed", "chunks"), peer=2)
        assert (refused.status, refused.code) == (503, "EncryptionKeyMissing")
        ready = world.call("GET", "/ready", peer=2)
        assert ready.status == 503 and "master key" in ready.json["reasons"][0]

        def lacking() -> list[str]:
            warnings = world.json_of("/v1/cluster")["warnings"]
            return [one["node"] for one in warnings if one["code"] == "encryption_key"]

        wait_until(lambda: lacking() == ["peer-3"], "status names the peer")
        refused = world.atoll("encryption", "on")
        assert refused.returncode and "peer-3" in refused.stderr
        world.stop(2)
        world.start(2, "--encryption-key-file", str(tmp_path / "master"))
        world.wait_ready(2)
        assert world.call("GET", PATH.format("closed", "chunks"), peer=2).body == OBJECTS["chunks"]
        assert world.atoll("encryption", "off").returncode == 0
        client.create_bucket("open")
        put(client, "open")
        assert not client.bucket("open").encrypted and held(world, SECRET)

        (tmp_path / "master").write_text(f"{NEWER}  # newer\n{MASTER}\n")
        newest = fingerprint_of(bytes.fromhex(NEWER)).hex()
        wait_until(
            lambda: all(node["masters"][:1] == [newest] for node in client.encryption()["nodes"]),
            "all know it",
        )
        rotated = world.atoll("encryption", "rotate")
        assert rotated.returncode == 0 and "1 key" in rotated.stderr
        (tmp_path / "master").write_text(NEWER)
        world.restart(1)
        assert world.call("GET", PATH.format("closed", "chunk"), peer=1).body == OBJECTS["chunk"]

        assert world.atoll("repair", "pause", "upkeep").returncode == 0
        assert client.encrypt_bucket("open").encrypted
        assert "not checked yet by peer-1, peer-2, peer-3" in world.atoll("encryption", "status").stdout
        assert world.atoll("repair", "resume", "upkeep").returncode == 0
        wait_until(
            lambda: all(node["checked"] for node in client.encryption()["nodes"]), "all have checked", 180
        )
        assert all(world.json_of(f"/v1/buckets/open/details/{key}")["encrypted"] for key in OBJECTS)
        wait_until(lambda: not held(world, SECRET, "segments"), "the plain chunks of older objects are gone")
        assert all(client.get("open", key).read() == content for key, content in OBJECTS.items())
        wait_same(world, range(3))  # the export reads one disk, and a put ends when two disks have its bytes
        world.stop(1)
        disk, out = ["--data", str(world.place(1).directory)], tmp_path / "out"
        assert world.atoll("recover", "export", *disk, str(tmp_path / "none")).returncode == PARTLY
        keys = ["--encryption-key-file", str(tmp_path / "master")]
        assert world.atoll("recover", "export", *disk, *keys, str(out)).returncode == 0
        for name, content in OBJECTS.items():
            assert (out / "open" / name).read_bytes() == (out / "closed" / name).read_bytes() == content
        world.restart(1)

        sealed = bytes.fromhex(newest)  # each encrypted key begins with the master key's fingerprint
        assert len(held(world, b"\1" + sealed)) >= 2, "the keys, in two segments at least"
        for bucket in ("closed", "open"):
            for name in OBJECTS:
                client.delete(bucket, name)
            client.delete_bucket(bucket)
        wait_until(lambda: not held(world, b"\1" + sealed), "no file holds the buckets' keys")
