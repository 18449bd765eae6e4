"""Objects under keys of clients (SSE-C) outlive the loss of peers, disks and clusters, although no peer has their key."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from tests import ROOT
from tests.support.backup.drills import Target, backed_up, site, succeed
from tests.support.cluster.steps import command, fragments_stored
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.documents import fences
from tests.support.faults.rot import rot_records
from tests.support.s3.customer_keys import KEY, OBJECTS, SSE_C, put_objects, seen
from tests.support.s3.programs import Program, aws, rclone, same
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
BUCKETS = ("plain", "sealed")


def fill(world: ClusterWorld) -> None:
    """Store OBJECTS in a plain bucket, and in an encrypted one."""
    with world.client() as client:
        for bucket in BUCKETS:
            client.create_bucket(bucket, shards=1)
        client.encrypt_bucket("sealed")
    for bucket in BUCKETS:
        put_objects(boto(world), bucket)


def all_seen(world: ClusterWorld, peer: int = 0) -> list[object]:
    return [seen(boto(world, peer), bucket) for bucket in BUCKETS]


def test_a_backup_mends_them_and_restores_them_into_a_cluster_with_other_chunks(tmp_path: Path) -> None:
    """Goal: bytes, ETags and the checksums of objects and parts are as before, and so is the bucket's block."""
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "old") as old, old.client() as client:
        fill(old)
        before = all_seen(old)
        client.set_bucket_setting("plain", "sse-c", {"blocked": True})
        succeed(old, *target.add)
        backed_up(old)
        succeed(old, "backup", "check", "offsite", "--all")
        damaged = list(product(BUCKETS, ("large", "parts")))
        last = [client.lookup(*name, chunks=True)["object"]["chunks"][-1]["name"] for name in damaged]
        old.stop(0)
        rot_records(old, 0, "chunks", map(bytes.fromhex, last))
        old.restart(0)
        command(old, "scrub/start")
        wait_until(
            lambda: len(old.json_of("/v1/cluster/damaged")["objects"]) == len(damaged), "the damage is found"
        )
        assert succeed(old, *target.restore, "--damaged").count("mended") >= len(damaged)
        assert all_seen(old) == before
    with site(tmp_path / "new", environment={"ATOLL_CHUNK_SIZE": "128KiB"}) as new, new.client() as client:
        succeed(new, *target.restore)
        assert all_seen(new) == before
        assert client.bucket_setting("plain", "sse-c") == {"blocked": True}
        assert "restored nothing" in succeed(new, *target.restore)


def test_an_export_writes_ciphertext_apart_and_the_manual_opens_it(tmp_path: Path) -> None:
    out = tmp_path / "out"
    with site(tmp_path / "site") as world:
        fill(world)
        world.stop(0)
        master = str(tmp_path / "site" / "master")
        said = succeed(
            world, "recover", "export", "--data", str(world.place(0).directory), "--encryption-key-file", master, str(out)
        )  # fmt: skip
    assert "6 objects" in said and {path.name for path in out.iterdir()} == {"_sse-c", "objects.jsonl"}
    (lines,) = (one for one in fences(ROOT / "docs/internals/s3.md", "sh") if "sse_c" in one)
    (out / "sse-c.key").write_bytes(KEY)
    for bucket in BUCKETS:
        for key, body in OBJECTS.items():
            assert (out / "_sse-c" / bucket / key).read_bytes() != body
            subprocess.run(
                ["sh", "-ec", lines.replace("photos/a.jpg", f"{bucket}/{key}")], cwd=out, check=True
            )
            assert (out / "a.jpg").read_bytes() == body


class Clients:
    """rclone and the AWS CLI, with the same key. rclone sends it only over TLS."""

    def __init__(self, world: ClusterWorld, home: Path, peer: int = 0) -> None:
        self.aws, self.rclone = aws(world, home, peer), rclone(world, home, peer)
        (home / "sse-c.key").write_bytes(KEY)
        self._with_key = ("--sse-c", "AES256", "--sse-c-key", f"fileb://{home}/sse-c.key")
        self.rclone.environment |= {
            "RCLONE_S3_SSE_CUSTOMER_ALGORITHM": "AES256",
            "RCLONE_S3_SSE_CUSTOMER_KEY": KEY.decode(),
            "RCLONE_S3_UPLOAD_CUTOFF": "5M",
        }

    def sync(self, program: Program, source: str | Path, target: str | Path) -> None:
        """A text is a prefix in the bucket `plain`."""
        top = "s3://plain/" if program is self.aws else "atoll:plain/"
        places = [top + one if isinstance(one, str) else one for one in (source, target)]
        program.run(*(("s3", "sync", *places, *self._with_key) if program is self.aws else ("copy", *places)))

    def read_each_others(self, tree: Path, folder: Path) -> None:
        for program, prefix in ((self.aws, "rclone"), (self.rclone, "aws")):
            self.sync(program, prefix, folder / prefix)
            assert same(tree, folder / prefix)


def test_rclone_and_the_aws_cli_use_a_coded_cluster_while_a_peer_dies(tmp_path: Path) -> None:
    """Goal: a peer is killed while both upload in parts. Each reads what the other wrote: without that peer, with it in
    place of another after it has caught up, and from the restored backup."""
    tree, target = tmp_path / "tree", Target.folder(tmp_path / "target")
    tree.mkdir()
    for number, size in enumerate((0, 100, 300_000, 3 * MIB, 17 * MIB + 5, 26 * MIB)):
        (tree / f"file-{number}").write_bytes(content(number, size))
    with site(tmp_path / "old", 4, tls="auto") as old:
        old.set_code("2+1")
        succeed(old, *target.add)
        s3, clients = boto(old), Clients(old, tmp_path)
        s3.create_bucket(Bucket="plain")
        with ThreadPoolExecutor() as pool:
            uploads = [
                pool.submit(clients.sync, getattr(clients, name), tree, name) for name in ("aws", "rclone")
            ]
            wait_until(
                lambda: s3.list_multipart_uploads(Bucket="plain").get("Uploads"), "parts are being sent"
            )
            old.kill(3)
            for upload in uploads:
                upload.result()
        for name in ("aws", "rclone"):
            with pytest.raises(ClientError):
                s3.head_object(Bucket="plain", Key=f"{name}/file-5")
            assert "-" in s3.head_object(Bucket="plain", Key=f"{name}/file-5", **SSE_C)["ETag"]
        clients.read_each_others(tree, tmp_path / "degraded")
        old.restart(3)
        wait_until(lambda: old.json_of("/v1/cluster")["verdict"] == "healthy", "all is repaired", 300)
        wait_until(lambda: fragments_stored(old) > 0, "chunks are coded", 300)
        backed_up(old)
        succeed(old, "backup", "status", "--wait")
        old.kill(0)
        Clients(old, tmp_path, 3).read_each_others(tree, tmp_path / "repaired")
    with site(tmp_path / "new", tls="auto") as new:
        succeed(new, *target.restore)
        Clients(new, tmp_path).read_each_others(tree, tmp_path / "restored")
