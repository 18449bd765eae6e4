"""PutBucketEncryption switches a bucket's encryption on, and each refusal gives steps that work."""

import http.client
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from pyrage import x25519

from atoll.client import Grant
from tests.support.backup.drills import site
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of
from tests.support.waiting import wait_until

SSE = "ServerSideEncryption"
ASKED = {SSE: "AES256"}
UNENCRYPTED, CONFLICT = (501, "NotImplemented"), (409, "InvalidBucketState")
ONCE = {"retries": {"total_max_attempts": 1}}
_numbers = count()


def switch_on(s3: Any, bucket: str, **more: str) -> None:
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256", **more}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


def refusal(expected: tuple[int, str], call: Any, *arguments: Any, **named: Any) -> str:
    with pytest.raises(ClientError) as error:
        call(*arguments, **named)
    assert code_of(error) == expected
    return error.value.response["Error"]["Message"]


def encrypts(s3: Any, bucket: str) -> bool:
    return SSE in s3.put_object(Bucket=bucket, Key="probe", Body=b"probe")


def new_bucket(s3: Any) -> str:
    s3.create_bucket(Bucket=(name := f"box-{next(_numbers)}"))
    return name


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with site(tmp_path_factory.mktemp("switch") / "site", 2, brisk=False) as world:
        with world.client() as client:
            for name in ("ann", "bob"):
                client.create_user(name)
        yield world


def key_of(world: ClusterWorld, user: str, **options: Any) -> tuple[str, str]:
    with world.client() as client:
        key = client.create_access_key(user=user, **options)
    return key.access_key, key.secret_key


def test_older_objects_uploads_and_copies_are_encrypted_through_a_stale_peer(world: ClusterWorld) -> None:
    first, second = boto(world), boto(world, 1)
    bucket, plain, body = new_bucket(first), new_bucket(first), b"secret" * 20_000
    for name in (bucket, plain):
        second.put_object(Bucket=name, Key="old", Body=body)
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = second.create_multipart_upload(**upload)["UploadId"]
    part = second.upload_part(**upload, PartNumber=1, Body=body)
    assert SSE not in part
    switch_on(first, bucket)
    assert SSE in second.put_object(Bucket=bucket, Key="new", Body=body, **ASKED)
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    assert SSE in second.complete_multipart_upload(**upload, MultipartUpload=parts)
    assert SSE in second.copy_object(Bucket=bucket, Key="copy", CopySource=f"{plain}/old", **ASKED)
    out = {"Bucket": plain, "Key": "copy", "CopySource": f"{bucket}/new"}
    refusal(UNENCRYPTED, second.copy_object, **out, **ASKED)
    assert SSE not in second.copy_object(**out)
    wait_until(lambda: SSE in first.head_object(Bucket=bucket, Key="old"), "upkeep has encrypted it", 180)
    for key in ("old", "new", "parts", "copy"):
        assert first.get_object(Bucket=bucket, Key=key)["Body"].read() == body
    first.delete_bucket_encryption(Bucket=bucket)
    assert encrypts(second, bucket)
    with world.client() as client:
        rows, _ = client.audit(datetime.now(UTC) - timedelta(days=1), kind="bucket.encrypt")
    assert bucket in [row["about"] for row in rows]


@pytest.mark.parametrize("operation", ["put_object", "copy_object", "create_multipart_upload"])
def test_a_stale_peer_stores_nothing_in_a_plain_bucket_of_the_same_name(
    world: ClusterWorld, operation: str
) -> None:
    first, second = boto(world), boto(world, 1, **ONCE)
    bucket, source = new_bucket(first), new_bucket(first)
    first.put_object(Bucket=source, Key="k", Body=b"secret")
    switch_on(first, bucket)
    assert encrypts(second, bucket)
    first.delete_object(Bucket=bucket, Key="probe")
    first.delete_bucket(Bucket=bucket)
    first.create_bucket(Bucket=bucket)
    more = {"CopySource": f"{source}/k"} if operation == "copy_object" else {}
    refusal(UNENCRYPTED, getattr(second, operation), Bucket=bucket, Key="k", **ASKED, **more)
    assert "Contents" not in first.list_objects_v2(Bucket=bucket)
    assert "Uploads" not in first.list_multipart_uploads(Bucket=bucket)


def test_a_part_that_was_under_way_is_not_called_encrypted(world: ClusterWorld) -> None:
    s3 = boto(world, signature_version="s3v4")
    upload = {"Bucket": new_bucket(s3), "Key": "k"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    _, _, host, target = s3.generate_presigned_url("upload_part", upload | {"PartNumber": 1}).split("/", 3)
    connection = http.client.HTTPConnection(host, timeout=60)
    try:
        connection.request("PUT", f"/{target}", headers={"Content-Length": "4", "Expect": "100-continue"})
        assert connection.sock.recv(100).startswith(b"HTTP/1.1 100")
        switch_on(s3, upload["Bucket"])
        connection.send(b"part")
        answer = connection.getresponse()
        assert (answer.status, answer.getheader("x-amz-server-side-encryption")) == (200, None)
    finally:
        connection.close()


def test_only_a_valid_request_of_the_owner_switches_it_on(world: ClusterWorld) -> None:
    ann = boto(world, key=key_of(world, "ann"))
    bucket = new_bucket(ann)
    for key in (key_of(world, "bob"), key_of(world, "ann", grants=[Grant(bucket, read=True, write=True)])):
        refusal((403, "AccessDenied"), switch_on, boto(world, key=key), bucket)
    refusal((400, "InvalidArgument"), switch_on, ann, bucket, KMSMasterKeyID="key")
    refusal(UNENCRYPTED, switch_on, ann, bucket, SSEAlgorithm="aws:kms")
    assert "master key" not in refusal(UNENCRYPTED, ann.put_object, Bucket=bucket, Key="k", **ASKED)
    assert not encrypts(ann, bucket)
    switch_on(ann, bucket)
    assert encrypts(ann, bucket)


def test_only_an_operators_command_takes_a_bucket_out_of_its_only_backup(
    world: ClusterWorld, tmp_path: Path
) -> None:
    key = key_of(world, "ann")
    root, ann = boto(world), boto(world, 1, key=key)
    own, anns, uncovered = new_bucket(root), new_bucket(ann), new_bucket(ann)
    recipient = str(x25519.Identity.generate().to_public())

    def add(name: str, **fields: Any) -> None:
        (tmp_path / name).mkdir()
        body = json.dumps({"to": str(tmp_path / name), **fields}).encode()
        assert (answer := world.call("PUT", f"/v1/backups/{name}", body)).status < 300, answer

    add("plain", plain=True, buckets=[own, anns])
    add("other", encrypt_to=recipient, buckets=[new_bucket(root)])
    add("removed", encrypt_to=recipient, buckets=[anns])
    with world.client() as client:
        client.remove_backup("removed")
    as_ann = {"Authorization": "Bearer {}:{}".format(*key)}
    answer = world.call("PUT", f"/v1/buckets/{anns}/encryption", b'{"encrypted": true}', headers=as_ann)
    assert (answer.status, answer.code) == CONFLICT
    for s3, bucket in ((root, own), (ann, anns)):
        assert "--encrypt-to" in refusal(CONFLICT, switch_on, s3, bucket)
        assert not encrypts(s3, bucket)
    (tmp_path / "store.toml").write_text(f"[buckets.{own}]\nencrypt = true")
    for words in (("apply", str(tmp_path / "store.toml")), ("bucket", "set", own, "--encrypt")):
        ran = world.atoll(*words)
        assert ran.returncode == 6 and "a plain backup copies" in ran.stderr and not encrypts(root, own)
    assert world.atoll("bucket", "set", own, "--encrypt", "--yes").returncode == 0 and encrypts(root, own)
    switch_on(root, own)
    switch_on(ann, uncovered)
    add("all", encrypt_to=recipient)
    switch_on(ann, anns)
    assert encrypts(ann, anns)


def test_the_steps_of_the_refusal_work_on_a_cluster_without_a_key(tmp_path: Path) -> None:
    """Goal: until the last peer has the key, nothing is switched on."""
    with ClusterWorld(tmp_path / "peers", 2, replicas=2) as world:

        def restart(peer: int, *options: str) -> None:
            world.stop(peer)
            world.start(peer, *options)
            world.wait_ready(peer)
            world.wait_all_alive()

        s3 = boto(world)
        put = {"Bucket": (bucket := new_bucket(s3)), "Key": "k", **ASKED}
        make, option, command = re.findall("`(.*?)`", refusal(UNENCRYPTED, s3.put_object, **put))
        assert re.findall("`(.*?)`", refusal(UNENCRYPTED, switch_on, s3, bucket)) == [make, option]
        subprocess.run(["sh", "-c", make], cwd=tmp_path, check=True, timeout=60)
        name, file = option.split()
        restart(0, name, str(tmp_path / file))
        assert "peer-2" in refusal(CONFLICT, switch_on, s3, bucket)
        other = new_bucket(s3)
        assert not encrypts(s3, other)
        assert "start peer-2 with the master key" in world.atoll("status").stdout
        restart(1, name, str(tmp_path / file))
        assert encrypts(boto(world, 1), new_bucket(s3))
        assert world.atoll(*command.split()[1:]).returncode == 0
        assert SSE in s3.put_object(**put)
        assert not encrypts(boto(world, 1), other)
        switch_on(s3, other)
        assert encrypts(boto(world, 1), other)


def test_a_new_master_key_takes_no_bucket_from_a_plain_backup_and_overrides_no_choice(tmp_path: Path) -> None:
    (master := tmp_path / "master").write_text("ab" * 32)
    (tmp_path / "usb").mkdir()
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world:
        added = world.atoll("backup", "add", "usb", "--to", str(tmp_path / "usb"), "--plain", "--yes")
        assert added.returncode == 0, added.stderr
        world.stop(0)
        world.start(0, "--encryption-key-file", str(master))
        world.wait_ready(0)
        s3 = boto(world)
        assert not encrypts(s3, new_bucket(s3))
        assert "the plain backup usb would leave them out" in world.atoll("status").stdout
        assert world.atoll("encryption", "off").returncode == 0
        assert "not encrypted" not in world.atoll("status").stdout
        assert world.atoll("backup", "remove", "usb", "--yes").returncode == 0
        assert not encrypts(s3, new_bucket(s3))


def test_a_new_master_key_turns_encryption_on_before_any_bucket_is_made(tmp_path: Path) -> None:
    (master := tmp_path / "master").write_text("ab" * 32)
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world:
        world.stop(0)
        world.start(0, "--encryption-key-file", str(master))
        world.wait_ready(0)
        with world.client() as client:
            wait_until(lambda: client.encryption()["new_buckets"], "encryption is on", 60)


@pytest.mark.slow
def test_a_peer_that_lacks_the_clusters_key_advises_no_new_one(tmp_path: Path) -> None:
    with_key = ["/usr/bin/env", f"ATOLL_ENCRYPTION_KEY={'ab' * 32}"]
    (tmp_path / "key").write_text("cd" * 32)
    key = {"ATOLL_CLUSTER_KEY_FILE": str(tmp_path / "key")}
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, environment=key, under=lambda _: with_key) as world:
        s3 = boto(world, **ONCE)
        encrypted = new_bucket(s3)
        assert world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}').status == 200
        plain = new_bucket(s3)
        world.stop(0)
        with_key.clear()
        world.start(0)

        def lacks_key() -> bool:
            with suppress(OSError):
                return b"master key" in world.call("GET", "/ready").body
            return False

        wait_until(lacks_key, "the peer says why it is not ready", 60)
        for message in (
            refusal((503, "SlowDown"), switch_on, s3, plain),
            refusal((503, "SlowDown"), s3.put_object, Bucket=encrypted, Key="k", **ASKED),
        ):
            assert "lacks the master key" in message
        assert "openssl" not in refusal(UNENCRYPTED, s3.put_object, Bucket=plain, Key="k", **ASKED)
