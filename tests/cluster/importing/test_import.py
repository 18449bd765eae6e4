"""`atoll import` from moto, an S3 server by another maker, into a real cluster."""

import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from moto.server import ThreadedMotoServer

from atoll.errors import Unavailable
from tests.support.cli.runner import Atoll
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until
from tools.cli.data import import_command
from tools.clikit.profiles import write_profile
from tools.importing import bucket_sync


@pytest.fixture
def atoll(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    runner = Atoll(tmp_path, monkeypatch)
    write_profile("test", [cluster.api_url(peer) for peer in range(3)], *cluster.credentials, True)
    (tmp_path / "keys.json").write_text(json.dumps({"access_key": "AKIAOTHER", "secret_key": "other"}))
    return runner


@pytest.fixture(scope="module")
def store() -> Iterator[Any]:
    server = ThreadedMotoServer("127.0.0.1", 0)
    server.start()
    try:
        host, port = server.get_host_and_port()
        yield boto3.client(
            "s3", endpoint_url=f"http://{host}:{port}", aws_access_key_id="AKIAOTHER", aws_secret_access_key="other",
            region_name="us-east-1",
        )  # fmt: skip
    finally:
        server.stop()


def taken(atoll: Atoll, store: Any, *arguments: str) -> Any:
    """Run `atoll import` from the other store."""
    return atoll(
        "import", *arguments, "--from", store.meta.endpoint_url, "--from-credentials-file", "keys.json"
    )


def test_a_storage_class_is_copied_or_reported(cluster: ClusterWorld, atoll: Atoll, store: Any) -> None:
    """Goal: a label arrives. An archived object that can be read arrives without its class. A copy that lacks its label,
    like those of earlier versions, is reported and not made again."""
    store.create_bucket(Bucket="classes")
    for name in ("STANDARD", "ONEZONE_IA", "GLACIER"):
        store.put_object(Bucket="classes", Key=name, Body=b"x", StorageClass=name)
    store.restore_object(Bucket="classes", Key="GLACIER", RestoreRequest={"Days": 1})
    said, s3 = taken(atoll, store, "classes").err, boto(cluster)
    assert "GLACIER: not copied: its storage class" in said and "ONEZONE_IA" not in said, said
    listed = [one["StorageClass"] for one in s3.list_objects_v2(Bucket="classes")["Contents"]]
    assert listed == ["STANDARD", "ONEZONE_IA", "STANDARD"]
    assert "ONEZONE_IA" not in taken(atoll, store, "classes").err
    s3.copy_object(
        Bucket="classes", Key="ONEZONE_IA", CopySource="classes/ONEZONE_IA", StorageClass="STANDARD"
    )
    said = taken(atoll, store, "classes").err
    assert "ONEZONE_IA: not copied: its storage class" in said and "imported nothing" in said, said


def test_objects_and_settings_are_copied_and_a_later_run_adds_only_new_objects(
    cluster: ClusterWorld, atoll: Atoll, store: Any
) -> None:
    """Goal: an import copies objects with all their properties, and the bucket's settings. Large objects keep their parts
    and so their ETag. Later runs copy only new objects, and keep those that were changed here."""
    store.create_bucket(Bucket="old-photos")
    store.put_object(
        Bucket="old-photos", Key="a b/ü+%.txt", Body=b"hello", ContentType="text/plain", CacheControl="no-cache",
        Metadata={"who": "ann"}, Tagging="class=draft&x=%2B",
    )  # fmt: skip
    sent = {"Bucket": "old-photos", "Key": "large"}
    upload, large = store.create_multipart_upload(**sent)["UploadId"], os.urandom(5 * MIB + 1)
    parts = [
        {
            "PartNumber": number,
            "ETag": store.upload_part(**sent, UploadId=upload, PartNumber=number, Body=body)["ETag"],
        }
        for number, body in enumerate((large[: 5 * MIB], large[5 * MIB :]), 1)
    ]
    store.complete_multipart_upload(**sent, UploadId=upload, MultipartUpload={"Parts": parts})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    store.put_bucket_lifecycle_configuration(Bucket="old-photos", LifecycleConfiguration={"Rules": [rule]})
    cors = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"], "ExposeHeaders": ["x"] * 200}]}
    store.put_bucket_cors(Bucket="old-photos", CORSConfiguration=cors)

    first = taken(atoll, store, "old-photos", "new-photos")
    assert first.code in (0, 7) and "imported 2 objects" in first.err, first.err
    s3 = boto(cluster, 1)
    got = s3.get_object(Bucket="new-photos", Key="a b/ü+%.txt")
    assert (got["Body"].read(), got["ContentType"], got["CacheControl"]) == (
        b"hello",
        "text/plain",
        "no-cache",
    )
    assert got["Metadata"]["who"] == "ann" and float(got["Metadata"]["mtime"]) > 1e9
    tags = s3.get_object_tagging(Bucket="new-photos", Key="a b/ü+%.txt")["TagSet"]
    assert {tag["Key"]: tag["Value"] for tag in tags} == {"class": "draft", "x": "+"}
    got = s3.get_object(Bucket="new-photos", Key="large")
    assert got["Body"].read() == large and got["ETag"] == store.head_object(**sent)["ETag"]
    rules = s3.get_bucket_lifecycle_configuration(Bucket="new-photos")["Rules"]
    assert rules[0]["Expiration"] == {"Days": 3}

    again = taken(atoll, store, "old-photos", "new-photos")
    assert "nothing" in again.err and "2 objects there already" in again.err, again.err
    s3.put_object(Bucket="new-photos", Key="new", Body=b"of a client that has moved")
    s3.put_object(Bucket="new-photos", Key="large", Body=b"changed here")
    store.put_object(Bucket="old-photos", Key="third", Body=b"3")
    last = taken(atoll, store, "old-photos", "new-photos")
    assert (
        last.code == 7
        and "large: differs: the copy was deleted or replaced here" in last.err
        and "imported 1 object" in last.err
    )
    assert s3.get_object(Bucket="new-photos", Key="large")["Body"].read() == b"changed here"


def test_old_versions_and_delete_markers_are_imported_in_order(
    cluster: ClusterWorld, atoll: Atoll, store: Any
) -> None:
    """Goal: old versions and delete markers are imported in their order, and a later run adds newer ones."""
    store.create_bucket(Bucket="versioned")
    store.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    for body in (b"1", b"2"):
        store.put_object(Bucket="versioned", Key="k", Body=body)
    s3 = boto(cluster)
    s3.create_bucket(Bucket="versioned")  # as an interrupted import would leave it
    assert taken(atoll, store, "versioned").code == 0
    store.delete_object(Bucket="versioned", Key="k")
    for _ in range(2):
        assert taken(atoll, store, "versioned").code == 0
    listed = s3.list_object_versions(Bucket="versioned")
    bodies = [
        s3.get_object(Bucket="versioned", Key="k", VersionId=one["VersionId"]) for one in listed["Versions"]
    ]
    assert [got["Body"].read() for got in bodies] == [b"2", b"1"]
    assert [marker["IsLatest"] for marker in listed["DeleteMarkers"]] == [True]
    s3.create_bucket(Bucket="plain")
    s3.put_object(Bucket="plain", Key="own", Body=b"stored here")
    told = taken(atoll, store, "versioned", "plain").err
    assert "old versions: plain keeps none" in told and "atoll bucket versioning plain --enable" in told


def test_follow_imports_later_changes_and_deletions_and_keeps_local_objects(
    cluster: ClusterWorld, atoll: Atoll, store: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: with --follow, later changes and deletions at the source are imported, also after the source was unreachable.
    Objects that clients stored here stay."""
    monkeypatch.setattr(import_command, "EVERY_S", 0.1)
    s3 = boto(cluster)
    for key in ("goes", "changes", "stays"):
        store.put_object(Bucket="followed", Key=key, Body=key.encode()) if key != "goes" else (
            store.create_bucket(Bucket="followed"), store.put_object(Bucket="followed", Key=key, Body=b"x")
        )  # fmt: skip
    passes: list[int] = []
    is_down = iter((False, True, True))
    run = bucket_sync.BucketSync.run

    def counted(self: bucket_sync.BucketSync, *arguments: Any, **options: Any) -> bool:
        if ended.is_set():
            raise KeyboardInterrupt
        if next(is_down, False):
            raise Unavailable("no answer")
        done = run(self, *arguments, **options)
        passes.append(1)
        return done

    ended = threading.Event()
    monkeypatch.setattr(bucket_sync.BucketSync, "run", counted)

    def change() -> None:
        try:
            wait_until(lambda: len(passes) >= 1, "the first pass")
            s3.put_object(Bucket="followed", Key="ours", Body=b"ours")
            store.delete_object(Bucket="followed", Key="goes")
            store.put_object(Bucket="followed", Key="changes", Body=b"new")
            store.put_object(Bucket="followed", Key="comes", Body=b"late")
            before = len(passes)
            wait_until(lambda: len(passes) >= before + 2, "two more passes")
        finally:
            ended.set()

    changing = threading.Thread(target=change)
    changing.start()
    assert taken(atoll, store, "followed", "--follow").code == 130
    changing.join()
    found = {one["Key"]: one["Size"] for one in s3.list_objects_v2(Bucket="followed")["Contents"]}
    assert found == {"changes": 3, "comes": 4, "ours": 4, "stays": 5}


def test_wrong_keys_a_missing_bucket_and_the_own_cluster_are_refused_as_source(
    atoll: Atoll, cluster: ClusterWorld
) -> None:
    """Goal: the error names the source and the cause, and no bucket is created. A cluster cannot be imported into itself."""
    (atoll.home / "keys.json").write_text(json.dumps({"access_key": "AK", "secret_key": "wrong"}))
    url = cluster.place(0).s3_url
    wrong = atoll("import", "nowhere", "--from", url, "--from-credentials-file", "keys.json")
    assert wrong.code == 4 and f"{url}: The AWS Access Key Id" in wrong.err
    write = json.dumps(dict(zip(("access_key", "secret_key"), cluster.credentials, strict=True)))
    (atoll.home / "keys.json").write_text(write)
    missing = atoll("import", "nowhere", "other", "--from", url, "--from-credentials-file", "keys.json")
    assert (
        missing.code == 3 and f"{url}: The specified bucket" in missing.err and "atoll mb" not in missing.err
    )
    for buckets in ((), ("nowhere",)):
        itself = atoll("import", *buckets, "--from", url, "--from-credentials-file", "keys.json")
        assert itself.code == 2 and "this cluster itself" in itself.err, itself.err
    assert cluster.call("GET", "/v1/buckets/nowhere").status == 404


@pytest.mark.parametrize(
    ("source", "into"),
    [
        ("moved", "renamed/old/"),
        ("moved/a/", "s3://renamed/b/"),
        ("moved/a/b/", "renamed/a/"),
        ("", "renamed"),
    ],
)
def test_an_into_that_cannot_be_followed_is_refused_before_anything_is_written(
    cluster: ClusterWorld, atoll: Atoll, store: Any, source: str, into: str
) -> None:
    """Goal: an import keeps the keys, so it refuses an INTO with another prefix than the source's. It also refuses an
    INTO after an empty BUCKET, which would mean all buckets."""
    store.create_bucket(Bucket="moved")
    store.put_object(Bucket="moved", Key="a/b/k", Body=b"x")
    for more in (["--dry-run"], []):
        refused = taken(atoll, store, source, into, *more)
        assert refused.code == 2 and "INTO" in refused.err.splitlines()[-1], refused.err
    assert [cluster.call("GET", f"/v1/buckets/{name}").status for name in ("moved", "renamed")] == [404, 404]


@pytest.mark.slow
def test_into_may_repeat_the_prefix_of_the_source(cluster: ClusterWorld, atoll: Atoll, store: Any) -> None:
    """Goal: INTO may end in a slash, or in the source's prefix with or without its final slash. The keys stay the same."""
    store.create_bucket(Bucket="years")
    for key in ("2025/k", "2026/k"):
        store.put_object(Bucket="years", Key=key, Body=b"x")
    assert taken(atoll, store, "years/2026/", "one-year/2026/").code == 0
    assert [one["Key"] for one in boto(cluster).list_objects_v2(Bucket="one-year")["Contents"]] == ["2026/k"]
    for into in ("s3://one-year/", "one-year/2026"):
        (planned,) = taken(atoll, store, "years/2026/", into, "--dry-run").lines[1:]
        assert planned.split()[:2] == ["years", "1"] and "one-year" in planned


def test_json_has_a_record_for_each_bucket(atoll: Atoll, store: Any) -> None:
    store.create_bucket(Bucket="told")
    store.put_object(Bucket="told", Key="a", Body=b"a")
    for copied in (1, 0):
        rows = json.loads(taken(atoll, store, "told", "-o", "json").out)
        assert rows == [{"bucket": "told", "into": "told", "copied": copied, "unchanged": 1 - copied}]
