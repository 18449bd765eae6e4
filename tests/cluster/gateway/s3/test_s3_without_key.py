"""What one real peer does with objects under keys of clients (SSE-C), without their key."""

import io
import json
import os
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import urllib3
from botocore.exceptions import ClientError

from atoll.client import Denied, KeyNeeded
from atoll.client.sync import Client
from tests.support.api.openapi_check import check
from tests.support.backup.drills import site
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.customer_keys import HEADERS, OBJECTS, SSE_C, put_objects, seen
from tests.support.s3.world import boto, refusal
from tests.support.waiting import wait_until

NEEDED = (400, "CustomerKeyNeeded")
DENIED = (403, "AccessDenied")
SOURCE_KEY = {f"CopySource{name}": value for name, value in SSE_C.items()}
_numbers = count()


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Its bucket `box` has OBJECTS, and `plain` without a key."""
    with site(tmp_path_factory.mktemp("keyless") / "site") as world:
        s3 = boto(world)
        s3.create_bucket(Bucket="box")
        put_objects(s3, "box")
        s3.put_object(Bucket="box", Key="plain", Body=b"for all")
        yield world


@pytest.fixture(scope="module")
def s3(world: ClusterWorld) -> Any:
    return boto(world)


@pytest.fixture(scope="module")
def client(world: ClusterWorld) -> Iterator[Client]:
    with world.client() as client:
        yield client


@pytest.fixture
def bucket(client: Client) -> str:
    client.create_bucket(name := f"other-{next(_numbers)}", shards=1)
    return name


@pytest.fixture
def atoll(world: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(world, 0)
    return atoll


def blocking(kind: str) -> dict[str, Any]:
    return {
        "ServerSideEncryptionConfiguration": {
            "Rules": [{"BlockedEncryptionTypes": {"EncryptionType": [kind]}}]
        }
    }


# --- showing


@pytest.mark.parametrize("key", OBJECTS)
def test_the_api_describes_it_and_sends_none_of_its_bytes(
    world: ClusterWorld, client: Client, key: str
) -> None:
    path = f"/v1/buckets/box/objects/{key}"
    for rest, headers in (("", {}), ("", {"Range": "bytes=1-5"}), ("?preview=small", {})):
        answer = world.call("GET", path + rest, headers=headers)
        assert (answer.status, answer.code) == NEEDED
    check(world.call("HEAD", path), "HEAD", "/v1/buckets/{bucket}/objects/{key}")
    details = world.json_of(f"/v1/buckets/box/details/{key}")
    assert (details["needs_key"], details["checksums"]) == (True, {})
    with pytest.raises(KeyNeeded):
        client.get("box", key).read()
    info = client.stat("box", key)
    assert info.needs_key and not client.stat("box", "plain").needs_key
    assert client.same_bytes(OBJECTS[key], info) is None
    assert {one.key for one in client.list("box") if getattr(one, "needs_key", False)} == set(OBJECTS)


def test_links_and_zip_files_say_why_and_count_no_download(world: ClusterWorld, client: Client) -> None:
    with pytest.raises(KeyNeeded):
        client.share("box", "small")
    link = urlsplit(client.share("box", prefix="", downloads=1).url).path.rstrip("/")
    for rest in ("/small", "/large?download=true", "/parts?show=true", "/small?preview=small", "/?zip=true"):
        answer = world.call("GET", link + rest, authorised=False)
        assert (answer.status, answer.code) == NEEDED
        page = world.call("GET", link + rest, headers={"Accept": "text/html"}, authorised=False)
        assert page.status == 400 and b"A file is encrypted" in page.body
    assert world.call("GET", f"{link}/plain", authorised=False).body == b"for all"
    answer = world.call("GET", "/v1/archives/all.zip?bucket=box")
    assert (answer.status, answer.code) == NEEDED and "'large'" in answer.message


def test_an_encrypted_mark_of_a_folder_does_not_refuse_a_zip_file(
    world: ClusterWorld, s3: Any, bucket: str
) -> None:
    s3.put_object(Bucket=bucket, Key="folder/", Body=b"", **SSE_C)
    packed = world.call("GET", f"/v1/archives/all.zip?bucket={bucket}").body
    assert zipfile.ZipFile(io.BytesIO(packed)).namelist() == ["folder/"]


def test_commands_say_why_and_go_on_with_the_other_files(atoll: Atoll, tmp_path: Path) -> None:
    (tmp_path / "kept").write_bytes(b"mine")
    for words in (
        ("cat", "box/small"),
        ("get", "box/large", "-"),
        ("cp", "s3://box/parts", str(tmp_path / "kept")),
    ):
        ran = atoll(*words)
        assert (ran.code, ran.out) == (2, "") and "SSE-C" in ran.err
    assert (tmp_path / "kept").read_bytes() == b"mine"
    assert (
        "SSE-C" in atoll("stat", "box/small").out
        and atoll("stat", "box/small", "-o", "json").json["needs_key"]
    )
    for words in (("get", "-r"), ("sync", "--delete")):
        folder = tmp_path / words[0]
        folder.mkdir()
        (folder / "small").write_bytes(OBJECTS["small"])
        os.utime(folder / "small", (1, 1))
        ran = atoll(*words, "s3://box", str(folder))
        assert ran.code == 7 and ran.err.count("SSE-C") == len(OBJECTS), ran.err
        files = {file.name: file.read_bytes() for file in folder.iterdir()}
        assert files == {"plain": b"for all", "small": OBJECTS["small"]}


# --- keeping


@pytest.mark.slow
def test_copy_rename_restore_rewind_and_encryption_of_the_bucket_keep_it(
    world: ClusterWorld, s3: Any, client: Client, atoll: Atoll, bucket: str
) -> None:
    def run(*words: str) -> None:
        ran = atoll(*words)
        assert ran.code == 0, ran.err

    before = seen(s3, "box")
    client.set_versioning(bucket, enabled=True)
    run("sync", "s3://box", f"s3://{bucket}/a")
    assert seen(s3, bucket, "a/") == before
    then = datetime.now(UTC)
    run("mv", "-r", "--rename", f"{bucket}/a", f"{bucket}/b")
    assert seen(s3, bucket, "b/") == before
    run("rewind", bucket, "--to", then.isoformat(), "--yes")
    assert seen(s3, bucket, "a/") == before
    for key in OBJECTS:
        client.delete(bucket, f"a/{key}")
        run("restore", f"{bucket}/a/{key}")
    assert seen(s3, bucket, "a/") == before

    client.encrypt_bucket(bucket)
    details = [f"/v1/buckets/{bucket}/details/a/{key}" for key in OBJECTS]
    wait_until(lambda: all(world.json_of(path)["encrypted"] for path in details), "all is encrypted again")
    assert seen(s3, bucket, "a/") == before
    client.create_bucket(f"{bucket}-plain", shards=1)
    run("mv", "-r", f"{bucket}/a", f"{bucket}-plain/c")
    assert seen(s3, f"{bucket}-plain", "c/") == before
    client.copy("box", "small", bucket, "described", metadata={"color": "red"})
    assert s3.get_object(Bucket=bucket, Key="described", **SSE_C)["Body"].read() == OBJECTS["small"]


# --- blocking


def test_a_blocked_bucket_takes_no_new_ones_and_serves_those_it_has(
    world: ClusterWorld, s3: Any, client: Client, atoll: Atoll, bucket: str
) -> None:
    old, new = {"Bucket": bucket, "Key": "old"}, {"Bucket": bucket, "Key": "new"}
    s3.put_object(**old, Body=b"from before", **SSE_C)
    assert atoll("bucket", "setting", bucket, "sse-c", "--set", "-", stdin=b'{"blocked": true}').code == 0
    assert refusal(s3.put_object, **new, Body=b"x", **SSE_C) == DENIED
    assert refusal(s3.create_multipart_upload, **new, **SSE_C) == DENIED
    assert refusal(s3.copy_object, **new, CopySource="box/plain", **SSE_C) == DENIED
    assert refusal(s3.copy_object, **new, CopySource=f"{bucket}/old", **SSE_C, **SOURCE_KEY) == DENIED
    assert post_form(s3, bucket) == 403
    for act, source in ((client.copy, (bucket, "old")), (client.move, ("box", "small"))):
        with pytest.raises(Denied):
            act(*source, bucket, "new")
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["old"]

    s3.copy_object(Bucket=bucket, Key="opened", CopySource=f"{bucket}/old", **SOURCE_KEY)
    client.move(bucket, "old", bucket, "renamed", rename=True)
    assert s3.get_object(Bucket=bucket, Key="renamed", **SSE_C)["Body"].read() == b"from before"
    s3.put_bucket_encryption(Bucket=bucket, **blocking("NONE"))
    s3.put_object(**new, Body=b"x", **SSE_C)
    assert post_form(s3, bucket) == 204


def post_form(s3: Any, bucket: str) -> int:
    """The status of a browser's upload under the key."""
    conditions = [{name: value} for name, value in HEADERS.items()]
    form = s3.generate_presigned_post(bucket, "form", Fields=dict(HEADERS), Conditions=conditions)
    fields = form["fields"] | {"file": ("form", b"from a browser")}
    return urllib3.request("POST", form["url"], fields=fields, timeout=60).status


def test_only_a_rule_that_names_a_type_changes_the_block(s3: Any, bucket: str) -> None:
    def rule() -> Any:
        return s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"][0]

    usual = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    blocked = {"BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}
    both = {"Rules": [usual | blocked]}
    kms = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}} | blocked]}
    assert refusal(s3.put_bucket_encryption, Bucket=bucket, ServerSideEncryptionConfiguration=kms)[0] == 501
    assert refusal(s3.get_bucket_encryption, Bucket=bucket)[0] == 404
    for rules in (both, {"Rules": [usual]}):
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=rules)
        assert rule() == usual | blocked | {"BucketKeyEnabled": False}
    s3.delete_bucket_encryption(Bucket=bucket)
    assert rule() == usual | {"BucketKeyEnabled": False}


# --- importing


@pytest.mark.slow
def test_an_import_names_what_it_cannot_read_and_copies_the_rest_with_the_block(
    world: ClusterWorld, s3: Any, client: Client, bucket: str, tmp_path: Path
) -> None:
    client.set_versioning(bucket, enabled=True)
    for key in (*OBJECTS, "plain"):
        client.copy("box", key, bucket, key)
    client.put(bucket, "small", b"now without a key")
    s3.put_bucket_encryption(Bucket=bucket, **blocking("SSE-C"))
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps(dict(zip(("access_key", "secret_key"), world.credentials, strict=True))))
    with ClusterWorld(tmp_path / "new", 1, replicas=1) as new, new.client() as there:
        for more in (["--dry-run"], [], []):
            ran = new.atoll(
                "import", bucket, "--from", world.place(0).s3_url, "--from-credentials-file", str(keys), *more
            )
            named = {
                line.partition(f"{bucket}/")[2].partition(":")[0]
                for line in ran.stderr.splitlines()
                if "SSE-C" in line
            }
            assert ran.returncode == 7 and named == set(OBJECTS) and "--encrypt" not in ran.stderr, ran.stderr
        assert {one.key: there.get(bucket, one.key).read() for one in there.list(bucket)} == {
            "plain": b"for all",
            "small": b"now without a key",
        }
        assert there.bucket_setting(bucket, "sse-c") == {"blocked": True}


@pytest.mark.parametrize("demanded", [True, False])
def test_a_policy_that_demands_or_forbids_sse_c_judges_what_a_copy_or_move_keeps(
    s3: Any, client: Client, bucket: str, demanded: bool
) -> None:
    good, bad = ("keyed", "plain") if demanded else ("plain", "keyed")
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    s3.put_object(Bucket=bucket, Key="keyed", Body=b"x", **SSE_C)
    rule = {
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {"Null": {"s3:x-amz-server-side-encryption-customer-algorithm": demanded}},
    }  # fmt: skip
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [rule]}))
    for name, write in (("copied", client.copy), ("moved", client.move)):
        write(bucket, good, bucket, name)
        with pytest.raises(Denied):
            write(bucket, bad, bucket, "refused")
    assert {one.key for one in client.list(bucket)} == {bad, "copied", "moved"}


def test_the_api_refuses_a_key_instead_of_storing_without_it(
    world: ClusterWorld, client: Client, bucket: str
) -> None:
    answer = world.call("PUT", f"/v1/buckets/{bucket}/objects/a", b"secret", headers=HEADERS)
    assert answer.status == 400 and b"S3 port" in answer.body
    assert not list(client.list(bucket))


def test_a_copy_without_the_key_of_its_source_names_the_header(s3: Any, bucket: str) -> None:
    with pytest.raises(ClientError, match="x-amz-copy-source-server-side-encryption-customer-key"):
        s3.copy_object(Bucket=bucket, Key="a", CopySource="box/small", **SSE_C)


def test_a_sync_by_checksum_calls_nothing_unchanged_that_it_has_not_compared(
    atoll: Atoll, s3: Any, bucket: str
) -> None:
    """Sizes and times agree, and neither ETag tells the content."""
    timed = {"Bucket": bucket, "Metadata": {"mtime": "1"}}
    s3.put_object(**timed, Key="keyed", Body=b"old", **SSE_C)
    (folder := atoll.home / "src").mkdir()
    for key in ("changed", "same"):
        upload = {
            "Bucket": bucket,
            "Key": key,
            "UploadId": s3.create_multipart_upload(**timed, Key=key)["UploadId"],
        }
        etag = s3.upload_part(**upload, PartNumber=1, Body=b"old")["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    for name, content in {"keyed": b"new", "changed": b"new", "same": b"old"}.items():
        (folder / name).write_bytes(content)
        os.utime(folder / name, (1, 1))
    for dry in (["--dry-run"], []):
        ran = atoll("sync", "--checksum", str(folder), f"s3://{bucket}", "-o", "json", *dry)
        assert ran.code == 7 and "SSE-C" in ran.err and "1 unchanged" in ran.err, ran.err
        assert [row["name"] for row in ran.json] == ["changed"]
    assert s3.get_object(Bucket=bucket, Key="keyed", **SSE_C)["Body"].read() == b"old"
    os.utime(folder / "keyed", (9, 9))
    ran = atoll("sync", str(folder), f"s3://{bucket}")
    assert ran.code == 7 and "keyed: not written: it would lose its SSE-C encryption" in ran.err
    assert s3.get_object(Bucket=bucket, Key="keyed", **SSE_C)["Body"].read() == b"old"
    assert atoll("rm", f"{bucket}/keyed").code == atoll("sync", str(folder), f"s3://{bucket}").code == 0


def test_a_sync_leaves_unchanged_objects_their_version_and_acl(
    atoll: Atoll, s3: Any, client: Client, bucket: str
) -> None:
    client.set_versioning(bucket, enabled=True)
    s3.put_object(Bucket=bucket, Key="open", Body=b"old", ACL="public-read")
    (folder := atoll.home / "src").mkdir()
    for name in ("open", "other"):
        (folder / name).write_bytes(b"old")
        os.utime(folder / name, (1, 1))
    for _ in range(2):
        assert atoll("sync", "--checksum", str(folder), f"s3://{bucket}").code == 0
    assert [one.key for one in client.versions(bucket)] == ["open", "other"]
    (folder / "open").write_bytes(b"longer")
    assert "open loses its public ACL" in atoll("sync", str(folder), f"s3://{bucket}").err


@pytest.mark.parametrize("sources", ["{0}/a/open", "{0}/a/o {0}/a/open", "-r {0}/a", "--rename -r {0}/a"])
def test_a_move_names_the_objects_that_lose_a_public_acl(
    atoll: Atoll, s3: Any, bucket: str, sources: str
) -> None:
    s3.put_object(Bucket=bucket, Key="a/open", Body=b"x", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="a/o", Body=b"x")
    ran = atoll("mv", *sources.format(bucket).split(), f"{bucket}/b/")
    assert ran.code == 0 and ran.err.count("ACL") == 1 and "b/open has lost its public ACL" in ran.err, (
        ran.err
    )
    assert len(s3.get_object_acl(Bucket=bucket, Key="b/open")["Grants"]) == 1
