"""Goal: what clients do with objects works as before while the ring has a code, also with a holder down."""

import json
import random
import signal
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, refusal
from tests.support.waiting import wait_until

CHUNK = 512 << 10
PART = 5 << 20


def content(seed: int, size: int = 2 * CHUNK + 300_001) -> bytes:
    """Random bytes; by default three chunks that are all coded, the last with padding."""
    return random.Random(seed).randbytes(size)


def events_in(metrics: bytes) -> Counter[str]:
    lines = (line for line in metrics.decode().splitlines() if line.startswith("atoll_chunk_events_total"))
    found: Counter[str] = Counter()
    for line in lines:
        found[line.split('event="')[1].split('"')[0]] += int(float(line.split()[-1]))
    return found


def events(world: ClusterWorld) -> Counter[str]:
    """What the first peer has done with chunks so far."""
    return events_in(world.call("GET", "/metrics").body)


def body_of(s3: Any, bucket: str, key: str, **more: Any) -> bytes:
    return bytes(s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read())


def check(s3: Any, bucket: str, key: str, data: bytes, **more: Any) -> None:
    """Read an object whole, and in ranges within a fragment, across fragments, across chunks and at its end."""
    assert body_of(s3, bucket, key, **more) == data
    for start, size in ((5, 4096), (CHUNK // 2 - 9, 20), (CHUNK - 9, CHUNK), (len(data) - 1, 1)):
        got = body_of(s3, bucket, key, Range=f"bytes={start}-{start + size - 1}", **more)
        assert got == data[start : start + size]


def coded(directory: Path, peers: int, code: str) -> Iterator[ClusterWorld]:
    key = directory / "master"
    key.write_text(bytes(range(32)).hex())
    options, environment = ["--chunk-size", "512KiB"], {"ATOLL_ENCRYPTION_KEY_FILE": str(key)}
    with ClusterWorld(directory / "peers", peers, options=options, environment=environment) as world:
        with world.client() as client:
            client.encryption(new_buckets=False)
        world.set_code(code)
        yield world


@pytest.fixture(params=[(3, "2+1"), pytest.param((6, "4+2"), marks=pytest.mark.slow)], ids=lambda one: one[1])
def world(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[ClusterWorld]:
    yield from coded(tmp_path, *request.param)


def use(world: ClusterWorld, s3: Any, name: str, seed: int) -> list[tuple[str, str, bytes, dict[str, str]]]:
    """Use versions, locks, encryption, copies, parts and a quota. Return (bucket, key, bytes, version) of what stays."""
    plain, secret = f"{name}-plain", f"{name}-secret"
    s3.create_bucket(Bucket=plain, ObjectLockEnabledForBucket=True)
    s3.create_bucket(Bucket=secret)
    with world.client(0, pin=True) as client:
        client.encrypt_bucket(secret)
    old, new, large = content(seed), content(seed + 1), content(seed + 2, PART)
    until = datetime.now(UTC) + timedelta(days=1)
    locked = s3.put_object(
        Bucket=plain, Key="a", Body=old, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until
    )["VersionId"]
    s3.put_object(Bucket=plain, Key="a", Body=new)
    assert refusal(s3.delete_object, Bucket=plain, Key="a", VersionId=locked)[0] == 403
    s3.copy_object(Bucket=plain, Key="copy", CopySource={"Bucket": plain, "Key": "a", "VersionId": locked})
    s3.copy_object(Bucket=secret, Key="copy", CopySource={"Bucket": plain, "Key": "a"})
    where = {"Bucket": plain, "Key": "parts"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    first = s3.upload_part(**where, PartNumber=1, Body=large)["ETag"]
    second = s3.upload_part_copy(
        **where, PartNumber=2, CopySource=f"{plain}/a", CopySourceRange=f"bytes=7-{len(new) - 1}"
    )["CopyPartResult"]["ETag"]
    parts = [{"PartNumber": 1, "ETag": first}, {"PartNumber": 2, "ETag": second}]
    s3.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})
    limits = json.dumps(
        {"limits": {"bytes": 3 * len(new) - 1}}
    ).encode()  # less than two such objects take on the disks
    assert world.call("PATCH", f"/v1/buckets/{secret}", limits).status == 200
    s3.put_object(Bucket=secret, Key="a", Body=old)
    assert refusal(s3.put_object, Bucket=secret, Key="b", Body=new)[1] == "QuotaExceeded"
    return [
        (plain, "a", old, {"VersionId": locked}), (plain, "a", new, {}), (plain, "copy", old, {}),
        (plain, "parts", large + new[7:], {}), (secret, "copy", new, {}), (secret, "a", old, {}),
    ]  # fmt: skip


def test_old_features_work_on_fragments_and_with_a_holder_down(world: ClusterWorld) -> None:
    s3 = boto(world)
    kept = use(world, s3, "whole", 10)
    assert events(world)["coded_puts"] > 0
    world.kill(2)
    s3.copy_object(Bucket="whole-plain", Key="later", CopySource="whole-plain/a")
    kept.append(("whole-plain", "later", content(11), {}))
    kept += use(world, s3, "short", 20)
    for bucket, key, data, version in kept:
        check(s3, bucket, key, data, **version)
    assert events(world)["decoded"] > 0


@pytest.mark.slow
def test_a_range_reads_one_fragment_and_equal_chunks_and_copies_send_nothing(world: ClusterWorld) -> None:
    def stored() -> int:
        peers = range(world.layout.peers)
        return sum(
            world.json_of("/v1/cluster/nodes/self", peer=one)["storage"]["live_bytes"] for one in peers
        )

    s3, data = boto(world), content(1, 70 * CHUNK)  # more chunks than a head names
    s3.create_bucket(Bucket="box")
    s3.put_object(Bucket="box", Key="a", Body=data)
    wait_until(
        lambda: 1.5 * len(data) <= stored() < 1.56 * len(data), "one and a half times the bytes are stored"
    )
    before = stored()
    s3.put_object(Bucket="box", Key="equal", Body=data)
    s3.copy_object(Bucket="box", Key="copy", CopySource="box/a")
    s3.delete_object(Bucket="box", Key="a")
    assert stored() == before
    counted = events(world)
    for at in range(0, 20 * CHUNK, CHUNK):
        assert body_of(s3, "box", "copy", Range=f"bytes={at}-{at + 4095}") == data[at : at + 4096]
    counted = events(world) - counted
    assert counted["remote_fragments"] <= 20 or counted["hedges"]
    assert counted["decoded"] == 0 or counted["hedges"]
    assert body_of(boto(world, 1), "box", "equal") == data


@pytest.mark.slow
def test_clients_get_no_error_while_a_holder_freezes_and_the_code_changes(world: ClusterWorld) -> None:
    assert world.call("PUT", "/v1/buckets/box").status < 300
    done = 0
    going = True

    def client(number: int) -> None:
        nonlocal done
        for turn in range(10_000):
            if not going:
                return
            data, path = content(number * 10_000 + turn), f"/v1/buckets/box/objects/{number}"
            answer = world.call("PUT", path, data, peer=number % 2)
            assert answer.status == 200, answer.body
            assert world.call("GET", path, peer=1 - number % 2).body == data
            done += 1

    def work_a_while() -> None:
        goal = done + 60
        wait_until(lambda: done > goal or any(one.done() for one in clients), "the clients go on")

    with ThreadPoolExecutor(30) as threads:  # more than there are buffers
        clients = [threads.submit(client, number) for number in range(30)]
        try:
            for code in ("off", "2+1"):
                work_a_while()
                world.set_code(code)
            work_a_while()
            world.signal(2, signal.SIGSTOP)
            work_a_while()
            world.signal(2, signal.SIGCONT)
            work_a_while()
        finally:
            going = False
    for one in clients:
        one.result()


def test_siblings_lend_their_fragments(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=4, options=["--partition-power", "8", "--code", "2+2"]) as world:
        machine, data = world.machines[0], content(1, 9_000_001)
        assert machine.call("PUT", "/v1/buckets/box").status < 300
        assert machine.call("PUT", "/v1/buckets/box/objects/a", data).status == 200
        assert machine.call("GET", "/v1/buckets/box/objects/a").body == data
        counted = events_in(machine.call("GET", "/metrics").body)
        assert (counted["sibling_fragments"] > 0, counted["remote_fragments"]) == (True, 0)
