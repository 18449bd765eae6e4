"""Compressed buckets on real peers: what clients, quotas, a code, a backup and an export make of them."""

import base64
import hashlib
import json
import zlib
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from atoll.base.etag import etag_of
from tests.support.backup.drills import Target, assert_equal, backed_up, s3_of, site, succeed, survey_bucket
from tests.support.cluster.steps import command, storage
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.rot import rot_copies
from tests.support.waiting import wait_until

ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


def halving(seed: int, size: int) -> bytes:
    """Compresses to a little over a half, so that a frame of 1 MiB is still cut into fragments."""
    return content(seed, size // 2).hex().encode()


def used(world: ClusterWorld, bucket: str, size: int) -> dict[str, Any]:
    """The usage of a bucket, once it has this size."""
    found: dict[str, Any] = {}

    def counted() -> bool:
        usage = world.json_of("/v1/usage")
        found.update(*(one for one in usage.get("buckets", ()) if one["name"] == bucket))
        return bool(usage.get("complete")) and found.get("bytes") == size

    wait_until(counted, "the bucket is counted")
    return found


def test_clients_and_quotas_see_plain_bytes_and_the_disk_holds_fewer(tmp_path: Path) -> None:
    body = halving(1, 6 * MIB)
    with ClusterWorld(tmp_path, 1, replicas=1) as world, world.client() as client:
        s3 = s3_of(world, attempts=1)
        client.create_bucket("logs", shards=1)
        assert "SAVED" not in succeed(world, "usage")
        told = json.loads(
            succeed(world, "bucket", "set", "logs", "--compress", "--quota", "10MiB", "-o", "json")
        )
        assert told["compressed"] and client.bucket("logs").compressed
        put = s3.put_object(Bucket="logs", Key="a", Body=body, ChecksumAlgorithm="CRC32")
        assert put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"'
        got = s3.get_object(Bucket="logs", Key="a", ChecksumMode="ENABLED")
        assert (got["ContentLength"], got["Body"].read()) == (len(body), body)
        assert base64.b64decode(got["ChecksumCRC32"]) == zlib.crc32(body).to_bytes(4, "big")
        across = s3.get_object(Bucket="logs", Key="a", Range=f"bytes={4 * MIB - 5}-{4 * MIB + 4}")
        assert across["Body"].read() == body[4 * MIB - 5 : 4 * MIB + 5]

        saved = used(world, "logs", len(body))["saved_bytes"]
        assert 0.4 * len(body) < saved < 0.5 * len(body)
        assert 0 <= storage(world, 0)["live_bytes"] - (len(body) - saved) < 32 * 1024
        wait_until(
            lambda: (
                0 <= world.json_of("/v1/cluster")["room"]["daily_bytes"][-1] - (len(body) - saved) < 32 * 1024
            ),
            "the forecast counts what the disk holds",
        )
        assert [one.saved_bytes for one in client.usage() if one.kind == "bucket"] == [saved]
        header, *lines = succeed(world, "usage").splitlines()
        assert header.endswith("SAVED") and lines[-1].endswith(f"{saved / MIB:.1f} MiB")
        with pytest.raises(ClientError, match="Quota"):  # compressed, both would fit
            s3.put_object(Bucket="logs", Key="b", Body=body)
        assert client.put("logs", "b", body[:MIB]).etag == etag_of(body[:MIB])

        succeed(world, "bucket", "set", "logs", "--no-compress")
        client.put("logs", "b", body[:MIB])
        assert used(world, "logs", 7 * MIB)["saved_bytes"] == saved and client.get("logs", "a").read() == body


def exported(world: ClusterWorld, home: Path, *peers: int) -> dict[str, bytes]:
    disks = [word for peer in peers for word in ("--data", str(world.place(peer).directory))]
    succeed(
        world, "recover", "export", *disks, "--encryption-key-file", str(home / "master"), str(home / "out")
    )
    return {f"{file.parent.name}/{file.name}": file.read_bytes() for file in (home / "out").glob("*/*")}


@pytest.mark.slow
def test_a_coded_cluster_reads_exports_and_restores_without_a_peer(tmp_path: Path) -> None:
    """Goal: also in parts and encrypted. The restored buckets have the setting, and save as much as before."""
    bodies = {"whole": halving(1, 3 * MIB + 10), "parts": halving(2, 6 * MIB), "zeros": bytes(2 * MIB)}
    size, buckets, environment = (
        sum(map(len, bodies.values())),
        ("logs", "vault"),
        {"ATOLL_CHUNK_SIZE": "1MiB"},
    )
    with site(tmp_path / "site", 3, environment=environment) as world, world.client(0) as client:
        world.set_code("2+1")
        s3 = s3_of(world)
        for bucket in buckets:
            client.create_bucket(bucket, shards=1)
            succeed(world, "bucket", "set", bucket, "--compress", peer=1)
            for key in ("whole", "zeros"):
                client.put(bucket, key, bodies[key])
            at = {"Bucket": bucket, "Key": "parts"}
            at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
            parts = [
                {"PartNumber": number, "ETag": s3.upload_part(**at, PartNumber=number, Body=part)["ETag"]}
                for number, part in enumerate(
                    (bodies["parts"][: 5 * MIB + 1], bodies["parts"][5 * MIB + 1 :]), 1
                )
            ]
            s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
        succeed(world, "bucket", "set", "vault", "--encrypt")
        wait_until(
            lambda: all(
                s3.head_object(Bucket="vault", Key=key).get("ServerSideEncryption") for key in bodies
            ),
            "all is encrypted",
        )
        saved = {bucket: used(world, bucket, size)["saved_bytes"] for bucket in buckets}
        assert saved["logs"] == saved["vault"] > size // 2
        first = world.json_of("/v1/cluster/ring/lookup?bucket=logs&key=whole&chunks=true")["object"][
            "chunks"
        ][0]
        assert len(first["fragments"]) == 3 and first["size"] < 0.6 * MIB
        target = Target.folder(tmp_path / "target")
        succeed(world, *target.add)
        backed_up(world)
        wait_until(lambda: world.json_of("/v1/cluster")["coding"]["done"], "all is coded")
        world.kill(2)
        before = {bucket: survey_bucket(s3, bucket) for bucket in buckets}
        for bucket in buckets:
            assert {key: client.get(bucket, key).read() for key in bodies} == bodies
            assert (
                s3.get_object(Bucket=bucket, Key="whole", Range="bytes=7-9")["Body"].read()
                == bodies["whole"][7:10]
            )
        world.stop(0)
        world.stop(1)
        files = exported(world, tmp_path / "site", 0, 1)
        assert files == {f"{bucket}/{key}": body for bucket in buckets for key, body in bodies.items()}
    with site(tmp_path / "new", environment=environment) as world, world.client() as client:
        succeed(world, *target.restore)
        for bucket in buckets:
            assert client.bucket(bucket).compressed
            assert abs(used(world, bucket, size)["saved_bytes"] - saved[bucket]) < size // 100
            assert {key: client.get(bucket, key).read() for key in bodies} == bodies
            assert_equal(before[bucket], survey_bucket(s3_of(world), bucket))


@pytest.mark.slow
def test_a_rotten_frame_is_admitted_and_mended_from_the_backup(tmp_path: Path) -> None:
    body = halving(1, 3 * MIB)  # its chunks are listed by a manifest
    environment = {"ATOLL_CHUNK_SIZE": "64KiB", "ATOLL_SCRUB_RATE": "1GiB"}
    with site(tmp_path / "site", environment=environment) as world, world.client() as client:
        client.create_bucket("logs", shards=1)
        succeed(world, "bucket", "set", "logs", "--compress")
        client.put("logs", "a", body)
        saved = used(world, "logs", len(body))["saved_bytes"]
        target = Target.folder(tmp_path / "target")
        succeed(world, *target.add)
        backed_up(world)
        rot_copies(world, ZSTD_MAGIC, [0])
        command(world, "scrub/start")
        wait_until(lambda: "logs" in world.atoll("repair", "damaged").stdout, "the damage is admitted")
        assert "mended" in succeed(world, *target.restore, "--damaged")
        assert client.get("logs", "a").read() == body
        assert used(world, "logs", len(body))["saved_bytes"] == saved > 0
