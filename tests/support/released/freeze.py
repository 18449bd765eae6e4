"""Makes the fixtures of `frozen` with earlier versions from git: python -m tests.support.released.freeze NAME SCRATCH"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from pyrage import x25519

from peer.client import Client
from tests.support.backup.drills import backed_up, s3_of
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf, used_bytes
from tests.support.released import earlier, frozen
from tests.support.released.earlier import earlier_code, replace_code
from tests.support.released.tags_fixture import master_key
from tests.support.waiting import wait_until

SMALL = ("--chunk-size", "64KiB")
WITH_VERSIONS = "5991b30d5468980d0a82f4e68a0a36cad40d8b25"
CUT = """
import runpy
from peer.client import Client
send = Client.restore_step
def step(client, kind, entries, *rest, **more):
    if kind == "version" and any(entry["key"] == "replaced" for entry in entries):
        raise KeyboardInterrupt
    return send(client, kind, entries, *rest, **more)
Client.restore_step = step
runpy.run_module("tools.cli", run_name="__main__")
"""


def pack(file: Path, directory: Path, *names: str) -> None:
    left_out = ["--exclude=ballast", "--exclude=peer.pid", "--exclude=room"]
    tar = ["tar", "--create", "--xz", "--sparse", "--owner=0", "--group=0", *left_out]
    subprocess.run([*tar, f"--file={file}", f"--directory={directory}", *names], check=True)


def copy(source: Path, target: Path) -> None:
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


def cluster(home: Path, commit: str, peers: int, port: int, **more) -> ClusterWorld:
    code = earlier_code(home / "code", commit)
    zone = lambda peer: ["/usr/bin/env", f"ATOLL_ZONE=m{peer + 1}"]  # noqa: E731
    world = ClusterWorld(home / "peers", peers, options=SMALL, code=code, under=zone, **more)
    frozen.use_ports(world, port)
    for peer in range(3):
        world.start(peer)
        world.wait_ready(peer)
    wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "healthy", 180)
    return world


def fill(s3) -> None:
    s3.put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
    for key, data in [*frozen.OBJECTS.items(), *(("diary", data) for data in frozen.DIARY)]:
        s3.put_object(Bucket="kept", Key=key, Body=data)
    s3.delete_object(Bucket="kept", Key="diary")
    s3.put_object_tagging(Bucket="kept", Key="key-1", Tagging={"TagSet": frozen.TAGS})
    upload = s3.create_multipart_upload(Bucket="kept", Key="open")["UploadId"]
    s3.upload_part(Bucket="kept", Key="open", UploadId=upload, PartNumber=1, Body=frozen.PART)


def level_2(home: Path) -> None:
    with closing(cluster(home, WITH_VERSIONS, 3, frozen.LEVEL_2_PORT)) as world:
        assert world.call("PUT", "/v1/buckets/kept", b'{"shards": 4}').status == 201
        fill(s3 := s3_of(world))
        world.kill(2)
        s3.put_object(Bucket="kept", Key="late", Body=frozen.LATE)
        print(world.json_of("/v1/cluster/ring"))
        world.kill_all()
    pack(frozen.LEVEL_2, home / "peers", "peer-1", "peer-2", "peer-3")


def level_3(home: Path) -> None:
    with closing(
        cluster(home, earlier.WITH_ACCOUNTS, 4, frozen.LEVEL_3_PORT, environment=master_key(home))
    ) as world:
        with world.client(0, pin=True) as root:
            root.encryption(new_buckets=False)
            root.create_tenant("team")
            root.create_user("ada", password=frozen.PASSWORD, tenant="team")
            key = root.create_access_key(user="ada")
        ada = Client(world.api_url(), access_key=key.access_key, secret_key=str(key.secret_key))
        ada.create_bucket("kept", shards=4)
        (home / "peers/ada.json").write_text(json.dumps([key.access_key, str(key.secret_key)]))
        fill(s3 := s3_of(world, (key.access_key, str(key.secret_key))))
        s3.put_bucket_policy(Bucket="kept", Policy=frozen.PUBLIC)
        ada.create_bucket("sealed", shards=1)
        ada.encrypt_bucket("sealed")
        ada.put("sealed", "secret", frozen.SECRET)
        world.start(3)
        while not world.place(3).initialised or world.json_of("/v1/cluster/ring")["epoch"]["kind"] != "joint":
            time.sleep(0.005)
        world.kill(3)
        s3.put_object(Bucket="kept", Key="late", Body=frozen.LATE)
        print(ring := world.json_of("/v1/cluster/ring"))
        world.kill_all()
        assert ring["epoch"]["kind"] == "joint" and world.place(3).initialised
    pack(frozen.LEVEL_3, home / "peers", "ada.json", "peer-1", "peer-2", "peer-3", "peer-4")


def suffer_faults(s3: Any) -> None:
    """Send requests that 0.17.0 accepts, and carries out wrongly."""

    def resume(params: dict[str, Any], **_: object) -> None:
        params["headers"]["Content-Range"] = "bytes 4-7/8"

    def bare_filter(params: dict[str, Any], **_: object) -> None:
        params["body"] = re.sub(rb"</?Prefix>", b"", params["body"])

    s3.delete_objects(Bucket="box", Delete={"Objects": [{"Key": "deleted", "VersionId": ""}]})
    s3.put_object_acl(Bucket="box", Key="intact", ACL="public-read", AccessControlPolicy={"Grants": []})
    s3.meta.events.register("before-call.s3.PutObject", resume)
    s3.put_object(Bucket="box", Key="resumed", Body=b"tail")
    s3.meta.events.register_first("before-call.s3.PutBucketLifecycleConfiguration", bare_filter)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(Bucket="box", LifecycleConfiguration={"Rules": [rule]})
    s3.put_bucket_policy(
        Bucket="box",
        Policy="""{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Effect": "Allow", "Principal": "*",
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}]}""",
    )


def hold_a_version(s3: Any) -> str:
    """Give a version a tag and a legal hold, and replace it. Return its id."""
    s3.put_object_lock_configuration(Bucket="box", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    file = {"Bucket": "box", "Key": "intact", "Body": b"headtail"}
    held = s3.put_object(**file, Tagging="case=open", ObjectLockLegalHoldStatus="ON")
    s3.put_object(**file)
    return str(held["VersionId"])


def upgraded(home: Path) -> None:
    (packed := home / "packed").mkdir()
    (target := home / "target").mkdir()

    def run(*words: str) -> None:
        ran = world.atoll(*words, code=world.code)
        assert ran.returncode == 0, ran

    def go_to(commit: str) -> None:
        replace_code(world, 0, earlier_code(home / commit, commit))
        run("ring", "upgrade", "--yes")

    def keep(name: str) -> None:
        assert world.stop(0) == 0
        (packed / name).mkdir()
        copy(world.place(0).directory, packed / name / "peer-1")

    def store(objects: dict[str, bytes]) -> None:
        for key, data in objects.items():
            client.put("docs", key, data)

    code, master = earlier_code(home / "code", earlier.BEFORE_SEEKS), master_key(home)
    os.chdir(home)
    (packed / "identity.txt").write_text(f"{(identity := x25519.Identity.generate())}\n")
    with ClusterWorld(home / "peers", 1, replicas=1, code=code, environment=master) as world:
        client = world.client()
        client.encryption(new_buckets=False)
        for bucket in ("plain", "sealed", "docs"):
            client.create_bucket(bucket, shards=1)
        client.encrypt_bucket("sealed")
        for key, data in frozen.CHUNKS.items():
            if key == "with sums":
                go_to(earlier.BEFORE_CONTENT)
            for bucket in ("plain", "sealed"):
                client.put(bucket, key, data)
        s3_of(world).put_bucket_policy(Bucket="plain", Policy=frozen.TWICE)
        go_to(earlier.BEFORE_SERIALS)
        store(frozen.OLD)
        keep("0.17")
        world.restart(0)
        for bucket in ("plain", "sealed"):  # encrypted copies would make the fixture large
            for key in frozen.CHUNKS:
                client.delete(bucket, key)
        run("backup", "add", "usb", "--to", frozen.TARGET, "--encrypt-to", str(identity.to_public()))
        run("backup", "status", "--wait")
        keep("snapshot")
        world.restart(0)
        store(frozen.NEW)
        client.delete("docs", "deleted")
        run("backup", "status", "--wait")
        (packed / "snapshot/claimed").write_text(backed_up(world).isoformat())
        run("backup", "status", "--wait")
        assert world.stop(0) == 0
        copy(target, packed / "snapshot/target")
        world.restart(0)
        go_to(earlier.BEFORE_IDENTITY_OF_TARGETS)
        store(frozen.LATEST)
        run("backup", "status", "--wait")
        run("backup", "status", "--wait")
        keep("0.31")
        copy(target, packed / "0.31/target")

    code = earlier_code(home / "0.24", earlier.BEFORE_SNAPSHOTS)
    with ClusterWorld(home / "spare", 1, replicas=1, code=code, environment=master) as world:
        access, secret = world.credentials
        told = {"ATOLL_ENDPOINT": world.api_url(), "ATOLL_ACCESS_KEY": access, "ATOLL_SECRET_KEY": secret}
        restore = [
            "backup",
            "restore",
            "--from",
            str(packed / "snapshot/target"),
            "--identity",
            str(packed / "identity.txt"),
        ]
        assert subprocess.run([sys.executable, "-c", CUT, *restore], cwd=code, env=told).returncode
        print(world.call("GET", "/v1/buckets/docs/objects").body)
        keep("0.24")

    code = home / earlier.BEFORE_SERIALS
    with ClusterWorld(home / "faults", 1, replicas=1, code=code) as world, world.client() as client:
        client.create_bucket("box", shards=1)
        client.set_versioning("box", enabled=True)
        client.create_user("bob", password=frozen.PASSWORD)
        client.put("box", "emptied/file", b"x")
        client.share_with("box", prefix="emptied/", user="bob")
        client.delete("box", "emptied/file")
        (originals := packed / "originals").mkdir()
        for name in ("intact", "deleted", "resumed"):
            (originals / name).write_text("headtail")
        run("sync", str(originals), "box")
        held = hold_a_version(s3_of(world))
        suffer_faults(s3_of(world))
        keep("faults")
        (packed / "faults/held").write_text(held)
        originals.rename(packed / "faults/originals")
    pack(frozen.UPGRADED, packed, "identity.txt", "faults", "0.17", "snapshot", "0.24", "0.31")


def uncounted(home: Path) -> None:
    preallocated(home, frozen.UNCOUNTED, earlier.BEFORE_KEPT)


def preallocated(home: Path, file: Path = frozen.PREALLOCATED, commit: str = earlier.BEFORE_SPARSE) -> None:
    code = earlier_code(home / "code", commit)
    (disk := home / "disk").mkdir()
    with Shelf(home) as shelf:
        shelf.new(disk, 1 << 30, "btrfs")
        world = ClusterWorld(
            home / "peers",
            1,
            replicas=1,
            code=code,
            environment={"ATOLL_GARBAGE_AFTER": "1s", "ATOLL_ERASE_AFTER": "1s"},
        )
        (home / "peers").mkdir()
        (disk / "atoll").mkdir()
        world.place(0).directory.symlink_to(disk / "atoll")
        with closing(world):
            world.start_all()
            assert world.call("PUT", "/v1/buckets/disk", b'{"shards": 4}').status == 201
            print("empty", used_bytes(disk))
            for number, size in enumerate(frozen.SIZES):
                if size == frozen.MIB:
                    world.restart(0)
                path = f"/v1/buckets/disk/objects/{number}"
                assert world.call("PUT", path, frozen.body(number, size)).status == 200
            if file == frozen.UNCOUNTED:
                assert world.stop(0) == 0
                for source, to in ((disk / "atoll", home / "away"), (home / "away", disk / "atoll")):
                    subprocess.run(["cp", "-a", "--reflink=never", f"{source}/.", to], check=True)
                    shutil.rmtree(source)
                world.restart(0)
            for number in range(len(frozen.SIZES)):
                if number % 10:
                    assert world.call("DELETE", f"/v1/buckets/disk/objects/{number}").status == 204

            def is_punched() -> bool:
                storage = world.json_of("/v1/cluster/nodes/self")["storage"]
                return not storage["dying_bytes"] and storage["live_count"] == len(frozen.SIZES[::10])

            wait_until(is_punched, "the garbage is punched", 180)
            assert world.stop(0) == 0
        print("used", used_bytes(disk))
        subprocess.run(["fstrim", disk], check=True)
        shutil.move(image := shelf.unmount(disk), home / "btrfs.img")
        image.touch()
    pack(file, home, "btrfs.img")


if __name__ == "__main__":
    (scratch := Path(sys.argv[2])).mkdir()
    globals()[sys.argv[1]](scratch)
