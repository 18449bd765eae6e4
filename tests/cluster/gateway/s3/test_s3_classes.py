"""Storage classes are labels: what sets them, what shows them, what keeps them, and what is refused."""

import json
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from peer.base.labels import LABELS
from peer.objects.classes import class_of
from peer.objects.fields import CLASS
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.programs import aws, duplicity, rclone, same
from tests.support.s3.world import boto, code_of

IA = "STANDARD_IA"


def listed(s3: Any, box: str) -> dict[str, str]:
    """The class of each object."""
    return {one["Key"]: one["StorageClass"] for one in s3.list_objects_v2(Bucket=box).get("Contents", ())}


def post(cluster: ClusterWorld, box: str, route: str, **body: Any) -> Any:
    return cluster.call("POST", f"/v1/buckets/{box}/{route}", json.dumps(body).encode())


def rewind(cluster: ClusterWorld, box: str, to: str) -> list[Any]:
    """Rewind a bucket, and return the changes."""
    as_of = post(cluster, box, "rewind", prefix="", to=to).json["as_of"]
    return list(post(cluster, box, "rewind", prefix="", to=to, as_of=as_of).json["changes"])


def test_every_read_and_listing_shows_the_class(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: each class comes back through another peer. As in S3, GET and HEAD do not mention STANDARD."""
    other, classes = boto(cluster, 1), sorted(("STANDARD", *LABELS))
    for name in classes:
        what, header = {"Bucket": box, "Key": name}, None if name == "STANDARD" else name
        s3.put_object(**what, Body=b"at once", StorageClass=name)
        got = other.get_object(**what, Range="bytes=3-")
        assert (got["Body"].read(), got.get("StorageClass")) == (b"once", header)
        assert other.head_object(**what).get("StorageClass") == header
        assert other.get_object_attributes(**what, ObjectAttributes=["StorageClass"])["StorageClass"] == name
    for entries in (
        other.list_objects(Bucket=box)["Contents"],
        other.list_objects_v2(Bucket=box)["Contents"],
        other.list_object_versions(Bucket=box)["Versions"],
    ):
        assert [one["StorageClass"] for one in entries] == classes


def test_an_upload_in_parts_has_the_class_of_its_beginning(s3: Any, box: str) -> None:
    """Goal: a part may repeat the class, as MinIO's clients do, but not name another. A copied part brings none along."""
    s3.put_object(Bucket=box, Key="source", Body=b"x", StorageClass="ONEZONE_IA")
    upload = {"Bucket": box, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, StorageClass=IA)["UploadId"]
    assert s3.list_parts(**upload)["StorageClass"] == IA
    assert s3.list_multipart_uploads(Bucket=box)["Uploads"][0]["StorageClass"] == IA
    for name, status in ((IA, 200), ("STANDARD", 400), ("GLACIER_IR", 400)):

        def add(request: Any, name: str = name, **_: Any) -> None:
            request.headers["x-amz-storage-class"] = name

        s3.meta.events.register("before-sign.s3.UploadPart", add)
        try:
            answer = s3.upload_part(**upload, PartNumber=1, Body=b"part")
        except ClientError as error:
            answer = error.response
        finally:
            s3.meta.events.unregister("before-sign.s3.UploadPart", add)
        assert answer["ResponseMetadata"]["HTTPStatusCode"] == status
    etag = s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"{box}/source")["CopyPartResult"]["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert listed(s3, box)["parts"] == IA


def test_a_form_sets_the_class(s3: Any, box: str) -> None:
    for name, status in ((IA, 204), ("GLACIER", 501)):
        field = {"x-amz-storage-class": name}
        form = s3.generate_presigned_post(box, name, Fields=field, Conditions=[field])
        sent = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("a", b"x")})
        assert sent.status == status
    assert listed(s3, box) == {IA: IA}


def test_a_write_through_s3_has_only_the_class_that_it_names(s3: Any, box: str) -> None:
    """Goal: neither a copy nor a put inherits a class, and a copy onto itself changes it."""
    for key in ("a", "replaced", "itself"):
        s3.put_object(Bucket=box, Key=key, Body=b"x", StorageClass=IA)
    s3.put_object(Bucket=box, Key="replaced", Body=b"x")
    s3.copy_object(Bucket=box, Key="plain", CopySource=f"{box}/a")
    s3.copy_object(Bucket=box, Key="itself", CopySource=f"{box}/itself", StorageClass="GLACIER_IR")
    assert listed(s3, box) == {"a": IA, "replaced": "STANDARD", "plain": "STANDARD", "itself": "GLACIER_IR"}


def test_tags_renames_moves_and_rewinds_keep_the_class(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: also a change of nothing but the class is rewound."""
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=box, Key="a", Body=b"x" * 100_000, StorageClass=IA)
    s3.put_object_tagging(Bucket=box, Key="a", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.put_object_acl(Bucket=box, Key="a", ACL="public-read")
    assert post(cluster, box, "move", key="a", to_key="b", rename=True).status == 200
    assert post(cluster, box, "move", key="b", to_key="c").json["removed"]
    assert post(cluster, box, "copy", key="c", to_key="d", content_type="text/x").status == 200
    assert listed(s3, box) == {"c": IA, "d": IA}
    then = datetime.now(UTC).isoformat()
    s3.copy_object(Bucket=box, Key="c", CopySource=f"{box}/c", StorageClass="STANDARD")
    assert [one["key"] for one in rewind(cluster, box, then)] == ["c"]
    versions = s3.list_object_versions(Bucket=box, Prefix="c")["Versions"]
    assert [one["StorageClass"] for one in versions] == [IA, "STANDARD", IA]


@pytest.mark.parametrize("operator", ["StringEquals", "StringNotEquals"])
def test_a_policy_sees_the_class_that_is_stored(
    cluster: ClusterWorld, s3: Any, box: str, operator: str
) -> None:
    """ACCESS-4: a policy that forbids a class, or demands it, also judges the class that a copy, a move or a rewind
    takes along. The parts of an upload need not name it."""
    good, bad = ("STANDARD", IA) if operator == "StringEquals" else (IA, "STANDARD")
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    for key, name in (("good", good), ("bad", bad), ("good-gone", good), ("bad-gone", bad)):
        s3.put_object(Bucket=box, Key=key, Body=b"x", StorageClass=name)
    then = datetime.now(UTC).isoformat()
    for key in ("good-gone", "bad-gone"):
        s3.delete_object(Bucket=box, Key=key)
    rule = {
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{box}/*",
        "Condition": {operator: {"s3:x-amz-storage-class": IA}},
    }  # fmt: skip
    s3.put_bucket_policy(Bucket=box, Policy=json.dumps({"Statement": [rule]}))
    assert {one["key"]: "error" in one for one in rewind(cluster, box, then)} == {
        "good-gone": False,
        "bad-gone": True,
    }
    for route in ("copy", "move"):
        assert [post(cluster, box, route, key=key, to_key=route).status for key in ("good", "bad")] == [
            200,
            403,
        ]
    upload = {"Bucket": box, "Key": "parts"}
    with pytest.raises(ClientError) as refused:
        s3.copy_object(**upload, CopySource=f"{box}/copy", StorageClass=bad)
    assert code_of(refused) == (403, "AccessDenied")
    upload["UploadId"] = s3.create_multipart_upload(**upload, StorageClass=good)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert listed(s3, box) == dict.fromkeys(("copy", "move", "parts", "good-gone"), good) | {"bad": bad}


@pytest.mark.parametrize(
    ("name", "code", "named"),
    [
        ("GLACIER", (501, "NotImplemented"), "be GLACIER"),
        ("DEEP_ARCHIVE", (501, "NotImplemented"), "be DEEP_ARCHIVE"),
        ("standard_ia", (400, "InvalidStorageClass"), IA),
    ],
)
def test_an_archive_class_or_an_unknown_one_changes_nothing(
    s3: Any, box: str, name: str, code: tuple[int, str], named: str
) -> None:
    what = {"Bucket": box, "Key": "a"}
    s3.put_object(**what, Body=b"x", StorageClass=IA)
    for write in (s3.put_object, s3.create_multipart_upload, partial(s3.copy_object, CopySource=what)):
        with pytest.raises(ClientError, match=named) as refused:
            write(**what, StorageClass=name)
        assert code_of(refused) == code
    assert listed(s3, box) == {"a": IA} and "Uploads" not in s3.list_multipart_uploads(Bucket=box)


@pytest.mark.parametrize(
    ("name", "days"), [("Transition", "Days"), ("NoncurrentVersionTransition", "NoncurrentDays")]
)
def test_a_transition_is_refused_by_name(s3: Any, box: str, name: str, days: str) -> None:
    rule = {"Status": "Enabled", "Filter": {}, f"{name}s": [{days: 30, "StorageClass": IA}]}
    with pytest.raises(ClientError, match=f" {name}:") as refused:
        s3.put_bucket_lifecycle_configuration(Bucket=box, LifecycleConfiguration={"Rules": [rule]})
    assert code_of(refused) == (501, "NotImplemented")


@pytest.mark.parametrize("stored", ["</StorageClass>\r\n", "GLACIER", [IA], None])
def test_an_unknown_class_in_a_restored_head_counts_as_standard(stored: object) -> None:
    assert class_of({CLASS.name: stored}) == "STANDARD"


@pytest.mark.slow
def test_duplicity_backs_up_with_infrequent_access_and_restores(
    cluster: ClusterWorld, s3: Any, box: str, tree: Path, tmp_path: Path
) -> None:
    """Goal: `--s3-use-ia` works for a full and an incremental backup, and another client restores through another peer."""
    first, second = (duplicity(cluster, tmp_path, peer) for peer in range(2))
    target = f"boto3+s3://{box}/backups"
    first.run("full", "--s3-use-ia", tree, target)
    (tree / "later").write_text("later")
    first.run("incremental", "--s3-use-ia", tree, target)
    volumes = [name for key, name in listed(s3, box).items() if ".difftar" in key]
    assert volumes == [IA, IA]
    second.run("restore", target, tmp_path / "back")
    assert same(tree, tmp_path / "back")


@pytest.mark.slow
def test_rclone_sets_shows_and_changes_a_class(
    cluster: ClusterWorld, s3: Any, box: str, tree: Path, tmp_path: Path
) -> None:
    client = rclone(cluster, tmp_path)
    client.run("sync", "--s3-storage-class=ONEZONE_IA", "--s3-upload-cutoff=5M", tree, f"atoll:{box}")
    assert set(client.run("lsf", "-R", "--files-only", "--format=T", f"atoll:{box}").split()) == {
        "ONEZONE_IA"
    }
    client.run("settier", "GLACIER_IR", f"atoll:{box}")
    assert set(listed(s3, box).values()) == {"GLACIER_IR"}
    client.run("copy", f"atoll:{box}", tmp_path / "back")
    assert same(tree, tmp_path / "back")


@pytest.mark.slow
def test_the_aws_cli_syncs_and_copies_with_a_class(
    cluster: ClusterWorld, s3: Any, box: str, tree: Path, tmp_path: Path
) -> None:
    client = aws(cluster, tmp_path)
    client.run("s3", "sync", "--storage-class=REDUCED_REDUNDANCY", tree, f"s3://{box}/a")
    client.run("s3", "sync", "--storage-class=INTELLIGENT_TIERING", f"s3://{box}/a", f"s3://{box}/b")
    classes = {(key[0], name) for key, name in listed(s3, box).items()}
    assert classes == {("a", "REDUCED_REDUNDANCY"), ("b", "INTELLIGENT_TIERING")}
    client.run("s3", "sync", f"s3://{box}/b", tmp_path / "back")
    assert same(tree, tmp_path / "back")


def test_atoll_stat_shows_the_class(cluster: ClusterWorld, s3: Any, box: str) -> None:
    s3.put_object(Bucket=box, Key="rare", Body=b"x", StorageClass=IA)
    s3.put_object(Bucket=box, Key="plain", Body=b"x")
    assert f"storage class  {IA}" in cluster.atoll("stat", f"{box}/rare").stdout
    with cluster.client() as client:
        assert client.stat(box, "rare").to_json()["storage_class"] == IA
        assert client.stat(box, "plain").storage_class is None
