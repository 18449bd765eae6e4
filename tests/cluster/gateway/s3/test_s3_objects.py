"""Objects through boto3 with default settings."""

import base64
import hashlib
import random
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of, refusal, repeat_next


def test_objects_stored_through_one_peer_are_read_listed_and_deleted_through_another(
    cluster: ClusterWorld, s3: Any
) -> None:
    """Goal: objects stored through one peer can be read, listed and deleted through another."""
    other = boto(cluster, 1)
    s3.create_bucket(Bucket="s3-first")
    assert "s3-first" in [bucket["Name"] for bucket in other.list_buckets()["Buckets"]]
    for size in (0, 5, 300_000):
        data = (bytes(range(256)) * (size // 256 + 1))[:size]
        put = s3.put_object(Bucket="s3-first", Key=f"a b/{size}", Body=data, Metadata={"Who": "me"})
        got = other.get_object(Bucket="s3-first", Key=f"a b/{size}")
        assert got["Body"].read() == data
        assert got["ETag"] == put["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
        assert got["Metadata"] == {"who": "me"}
    page = other.list_objects_v2(Bucket="s3-first", Prefix="a b/")
    assert [one["Key"] for one in page["Contents"]] == ["a b/0", "a b/300000", "a b/5"]
    for one in page["Contents"]:
        other.delete_object(Bucket="s3-first", Key=one["Key"])
    assert refusal(s3.get_object, Bucket="s3-first", Key="a b/5") == (404, "NoSuchKey")
    other.delete_bucket(Bucket="s3-first")
    assert refusal(s3.head_bucket, Bucket="s3-first") == (404, "404")


def test_a_request_retried_by_the_sdk_succeeds_and_takes_effect_once(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: if an SDK repeats a request whose answer was lost, it gets success, and the change is made once."""
    clients = [boto(cluster, peer) for peer in (0, 1)]
    for client in clients:
        repeat_next(client, "CreateBucket")
        client.create_bucket(Bucket="s3-repeated")
        repeat_next(client, "PutObject")
        client.put_object(Bucket=box, Key="k", Body=b"once", IfNoneMatch="*")
    assert refusal(s3.create_bucket, Bucket="s3-repeated") == (409, "BucketAlreadyOwnedByYou")
    with pytest.raises(ClientError) as refused:
        s3.put_object(Bucket=box, Key="k", Body=b"once", IfNoneMatch="*")
    assert code_of(refused) == (412, "PreconditionFailed")
    with pytest.raises(ClientError) as refused:  # another object of the same name
        clients[0].put_object(Bucket=box, Key="k", Body=b"twice", IfNoneMatch="*")
    assert code_of(refused) == (412, "PreconditionFailed")


def test_delete_objects_gives_a_result_for_each_key(s3: Any, box: str) -> None:
    """Goal: if one key's condition fails, the other keys are still deleted, and each has its own result."""
    for key in ("a", "b", "ü &<"):
        s3.put_object(Bucket=box, Key=key, Body=b"x")
    wanted = [{"Key": "a", "ETag": '"0"'}, {"Key": "b"}, {"Key": "ü &<"}, {"Key": "absent"}]
    told = s3.delete_objects(Bucket=box, Delete={"Objects": wanted})
    assert [one["Key"] for one in told["Deleted"]] == ["b", "ü &<", "absent"]
    assert [(one["Key"], one["Code"]) for one in told["Errors"]] == [("a", "PreconditionFailed")]
    quiet = s3.delete_objects(Bucket=box, Delete={"Objects": [{"Key": "a"}], "Quiet": True})
    assert "Deleted" not in quiet and "Errors" not in quiet
    assert "Contents" not in s3.list_objects_v2(Bucket=box)


def test_a_get_obeys_ranges_conditions_and_header_overrides(s3: Any, box: str) -> None:
    """Goal: ranges, conditions and overridden headers work. A range comes without the checksum of the whole object."""
    data = bytes(range(200)) * 2000
    etag = s3.put_object(Bucket=box, Key="k", Body=data, ChecksumAlgorithm="SHA256")["ETag"]
    part = s3.get_object(Bucket=box, Key="k", Range="bytes=100-299", ResponseContentType="a/b", IfMatch=etag)
    assert part["Body"].read() == data[100:300] and part["ContentRange"] == f"bytes 100-299/{len(data)}"
    assert part["ContentType"] == "a/b" and "ChecksumSHA256" not in part
    assert s3.get_object(Bucket=box, Key="k")["ChecksumSHA256"]
    assert s3.head_object(Bucket=box, Key="k", Range="bytes=-5")["ContentLength"] == 5
    for wrong, expected in (
        ({"Range": f"bytes={len(data)}-"}, (416, "InvalidRange")),
        ({"IfMatch": '"other"'}, (412, "PreconditionFailed")),
        ({"IfNoneMatch": etag}, (304, "304")),
    ):
        assert refusal(s3.get_object, Bucket=box, Key="k", **wrong) == expected


def test_an_overwritten_or_deleted_object_can_be_read_by_its_version_id(s3: Any, box: str) -> None:
    """Goal: versions of an overwritten or deleted object can be read by their ids."""
    s3.put_object(Bucket=box, Key="k", Body=b"before")
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    assert s3.get_bucket_versioning(Bucket=box)["Status"] == "Enabled"
    first = s3.put_object(Bucket=box, Key="k", Body=b"first")["VersionId"]
    assert s3.get_object(Bucket=box, Key="k", VersionId="null")["Body"].read() == b"before"
    marker = s3.delete_object(Bucket=box, Key="k")
    assert marker["DeleteMarker"]
    with pytest.raises(ClientError) as gone:
        s3.get_object(Bucket=box, Key="k")
    assert code_of(gone) == (404, "NoSuchKey")
    assert gone.value.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-delete-marker"] == "true"
    with pytest.raises(ClientError) as gone:
        s3.get_object(Bucket=box, Key="k", VersionId=marker["VersionId"])
    assert code_of(gone) == (405, "MethodNotAllowed")
    assert s3.get_object(Bucket=box, Key="k", VersionId=first)["Body"].read() == b"first"
    assert s3.delete_object(Bucket=box, Key="k", VersionId=marker["VersionId"])["DeleteMarker"]
    assert s3.get_object(Bucket=box, Key="k")["VersionId"] == first


def test_versions_are_listed(s3: Any, box: str) -> None:
    """Goal: pages of any size list all versions and delete markers, newest first, and mark the latest."""
    s3.put_object(Bucket=box, Key="a/1", Body=b"null")
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    ids = ["null", *(s3.put_object(Bucket=box, Key="a/1", Body=b"%d" % n)["VersionId"] for n in range(3))]
    marker = s3.delete_object(Bucket=box, Key="a/1")["VersionId"]
    last = s3.put_object(Bucket=box, Key="b", Body=b"x")["VersionId"]
    for size in (1, 2, 1000):
        pages = list(
            s3.get_paginator("list_object_versions").paginate(Bucket=box, PaginationConfig={"PageSize": size})
        )
        found = [one for page in pages for one in page.get("Versions", [])]
        assert [(one["Key"], one["VersionId"]) for one in found] == [
            *(("a/1", one) for one in ids[::-1]),
            ("b", last),
        ]
        assert [one["IsLatest"] for one in found] == [False, False, False, False, True]
        markers = [one for page in pages for one in page.get("DeleteMarkers", [])]
        assert [(one["VersionId"], one["IsLatest"]) for one in markers] == [(marker, True)]
    grouped = s3.list_object_versions(Bucket=box, Delimiter="/")
    assert [one["Prefix"] for one in grouped["CommonPrefixes"]] == ["a/"]


def test_tags_can_be_set_with_a_put_or_later_and_keep_the_etag(s3: Any, box: str) -> None:
    """Goal: tags can be set with a put or later, and do not change the ETag."""
    etag = s3.put_object(Bucket=box, Key="k", Body=b"x", Tagging="a=1&b%20c=%C3%BC")["ETag"]
    assert s3.get_object_tagging(Bucket=box, Key="k")["TagSet"] == [
        {"Key": "a", "Value": "1"},
        {"Key": "b c", "Value": "ü"},
    ]
    s3.put_object_tagging(Bucket=box, Key="k", Tagging={"TagSet": [{"Key": "z", "Value": ""}]})
    head = s3.head_object(Bucket=box, Key="k")
    assert (head["ETag"], head["ResponseMetadata"]["HTTPHeaders"]["x-amz-tagging-count"]) == (etag, "1")
    s3.delete_object_tagging(Bucket=box, Key="k")
    assert s3.get_object_tagging(Bucket=box, Key="k")["TagSet"] == []
    with pytest.raises(ClientError) as refused:
        s3.put_object_tagging(
            Bucket=box, Key="k", Tagging={"TagSet": [{"Key": "z", "Value": ""}, {"Key": "z", "Value": ""}]}
        )
    assert code_of(refused) == (400, "InvalidTag")
    assert refusal(s3.get_bucket_tagging, Bucket=box) == (404, "NoSuchTagSet")
    s3.put_bucket_tagging(Bucket=box, Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    assert s3.get_bucket_tagging(Bucket=box)["TagSet"] == [{"Key": "team", "Value": "a"}]


def test_lifecycle_rules_are_returned_as_set_until_deleted(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: lifecycle rules are returned as they were set, also by the HTTP API, until they are deleted."""
    rules = [
        {"ID": "old form", "Prefix": "logs/", "Status": "Enabled", "Expiration": {"Days": 30}},
        {
            "ID": "all",
            "Filter": {"Prefix": ""},
            "Status": "Disabled",
            "Expiration": {"ExpiredObjectDeleteMarker": True},
        },
        {
            "ID": "much",
            "Filter": {
                "And": {"Prefix": "a<b/", "Tags": [{"Key": "k", "Value": "v"}], "ObjectSizeGreaterThan": 5}
            },
            "Status": "Enabled",
            "Expiration": {"Date": datetime(2030, 1, 31, tzinfo=UTC)},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 7, "NewerNoncurrentVersions": 2},
        },
        {
            "ID": "parts",
            "Filter": {"Prefix": "p"},
            "Status": "Enabled",
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 3},
        },
    ]
    s3.put_bucket_lifecycle_configuration(Bucket=box, LifecycleConfiguration={"Rules": rules})
    assert s3.get_bucket_lifecycle_configuration(Bucket=box)["Rules"] == rules
    put = s3.put_object(Bucket=box, Key="logs/a", Body=b"x")
    assert put["Expiration"] == s3.head_object(Bucket=box, Key="logs/a")["Expiration"]
    assert 'rule-id="old%20form"' in put["Expiration"]
    assert "Expiration" not in s3.put_object(Bucket=box, Key="kept", Body=b"x")
    shown = cluster.call("GET", f"/v1/buckets/{box}/lifecycle").json["rules"]
    assert shown[0] == {
        "id": "old form",
        "enabled": True,
        "filter": {"prefix": "logs/"},
        "expire": {"days": 30},
    }
    assert shown[2]["filter"] == {"prefix": "a<b/", "tags": {"k": "v"}, "larger_than": 5}
    for wrong, code in (
        ({"Status": "enabled", "Prefix": "", "Expiration": {"Days": 1}}, "MalformedXML"),
        ({"Status": "Enabled", "Prefix": "", "Expiration": {"Days": 0}}, "InvalidArgument"),
        (
            {"Status": "Enabled", "Prefix": "", "Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]},
            "NotImplemented",
        ),
        (
            {
                "Status": "Enabled",
                "Prefix": "",
                "Transitions": [{"Date": 20220927, "StorageClass": "GLACIER"}],
            },
            "InvalidArgument",  # not at midnight
        ),
    ):
        with pytest.raises(ClientError) as refused:
            s3.put_bucket_lifecycle_configuration(Bucket=box, LifecycleConfiguration={"Rules": [wrong]})
        assert refused.value.response["Error"]["Code"] == code
    s3.delete_bucket_lifecycle(Bucket=box)
    assert refusal(s3.get_bucket_lifecycle_configuration, Bucket=box) == (404, "NoSuchLifecycleConfiguration")
    assert cluster.call("GET", f"/v1/buckets/{box}/lifecycle").status == 404


def test_a_header_for_an_unsupported_feature_gets_501(s3: Any, box: str) -> None:
    """Goal: a header for a feature that Atoll lacks gets 501 and changes nothing. Settings that were never made have their
    default answers."""
    for wrong in ({"ServerSideEncryption": "AES256"}, {"GrantRead": "id=1"}, {"StorageClass": "GLACIER"}):
        assert refusal(s3.put_object, Bucket=box, Key="k", Body=b"x", **wrong) == (501, "NotImplemented")
    assert "Contents" not in s3.list_objects_v2(Bucket=box)
    s3.put_object(Bucket=box, Key="k", Body=b"x", ACL="private", StorageClass="STANDARD")
    assert refusal(s3.get_bucket_policy, Bucket=box) == (404, "NoSuchBucketPolicy")
    assert s3.get_bucket_request_payment(Bucket=box)["Payer"] == "BucketOwner"


def test_a_copy_keeps_everything_that_the_request_does_not_replace(s3: Any, box: str) -> None:
    """Goal: a copy keeps everything that the request does not replace. A copy onto itself must change something."""
    data = bytes(range(256)) * 1000
    put = s3.put_object(
        Bucket=box, Key="a b/ü+", Body=data, Metadata={"x": "1"}, ContentType="a/b", Tagging="t=1"
    )
    source = {"Bucket": box, "Key": "a b/ü+"}
    copied = s3.copy_object(Bucket=box, Key="copy", CopySource=source, Metadata={"ignored": "with COPY"})
    assert copied["CopyObjectResult"]["ETag"] == put["ETag"]
    got = s3.get_object(Bucket=box, Key="copy")
    assert got["Body"].read() == data and (got["Metadata"], got["ContentType"]) == ({"x": "1"}, "a/b")
    assert s3.get_object_tagging(Bucket=box, Key="copy")["TagSet"] == [{"Key": "t", "Value": "1"}]
    assert refusal(s3.copy_object, Bucket=box, Key="a b/ü+", CopySource=source) == (400, "InvalidRequest")
    s3.copy_object(
        Bucket=box, Key="a b/ü+", CopySource=source, Metadata={"y": "2"}, MetadataDirective="REPLACE"
    )
    got = s3.get_object(Bucket=box, Key="a b/ü+")
    assert got["Body"].read() == data and got["Metadata"] == {"y": "2"}
    for wrong, expected in (
        ({"CopySourceIfMatch": '"other"'}, (412, "PreconditionFailed")),
        ({"CopySourceIfNoneMatch": put["ETag"]}, (412, "PreconditionFailed")),
        ({"IfNoneMatch": "*"}, (412, "PreconditionFailed")),
        ({"CopySource": {"Bucket": box, "Key": "absent"}}, (404, "NoSuchKey")),
    ):
        with pytest.raises(ClientError) as refused:
            s3.copy_object(**{"Bucket": box, "Key": "copy", "CopySource": source, **wrong})
        assert code_of(refused) == expected


def test_parts_sent_in_any_order_through_any_peer_become_one_object(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: parts can be sent in any order through any peer, a repeated Complete has the same answer, and single parts can
    be read."""
    other = boto(cluster, 1)
    upload = s3.create_multipart_upload(
        Bucket=box, Key="large", Metadata={"x": "1"}, ChecksumAlgorithm="CRC32C"
    )
    whose = {"Bucket": box, "Key": "large", "UploadId": upload["UploadId"]}
    contents = [bytes([number]) * ((5 << 20) + number) for number in (1, 2)] + [b"end"]
    sent = {}
    for number, client in ((3, other), (1, s3), (2, other), (1, other)):
        content = contents[number - 1]
        part = client.upload_part(**whose, PartNumber=number, Body=content, ChecksumAlgorithm="CRC32C")
        assert part["ETag"] == f'"{hashlib.md5(content).hexdigest()}"'
        sent[number] = {"PartNumber": number, "ETag": part["ETag"], "ChecksumCRC32C": part["ChecksumCRC32C"]}
    assert [one["Size"] for one in s3.list_parts(**whose)["Parts"]] == [len(content) for content in contents]
    assert [one["Key"] for one in s3.list_multipart_uploads(Bucket=box)["Uploads"]] == ["large"]
    parts = {"Parts": [sent[number] for number in (1, 2, 3)]}
    with pytest.raises(ClientError) as refused:
        s3.complete_multipart_upload(**whose, MultipartUpload=parts, ChecksumCRC32C="AAAAAA==-3")
    assert code_of(refused) == (400, "BadDigest")
    done = s3.complete_multipart_upload(**whose, MultipartUpload=parts)
    again = other.complete_multipart_upload(**whose, MultipartUpload=parts)
    assert done["ETag"].endswith('-3"') and done["ETag"] == again["ETag"]
    assert done["ChecksumCRC32C"] == again["ChecksumCRC32C"] and done["ChecksumCRC32C"].endswith("-3")
    got = other.get_object(Bucket=box, Key="large", IfMatch=done["ETag"])
    assert got["Body"].read() == b"".join(contents) and got["Metadata"] == {"x": "1"}
    second = s3.get_object(Bucket=box, Key="large", PartNumber=2)
    assert second["PartsCount"] == 3 and second["Body"].read() == contents[1]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=box)


def test_wrong_parts_and_aborted_uploads_create_no_object(s3: Any, box: str) -> None:
    """Goal: wrong or too small parts and aborted uploads get S3's errors and create no object."""
    upload = s3.create_multipart_upload(Bucket=box, Key="k")["UploadId"]
    whose = {"Bucket": box, "Key": "k", "UploadId": upload}
    tags = [s3.upload_part(**whose, PartNumber=number, Body=b"small")["ETag"] for number in (1, 2)]
    one, two = ({"PartNumber": number, "ETag": tag} for number, tag in enumerate(tags, 1))
    for wrong, code in (
        ([one, two], "EntityTooSmall"),
        ([two, one], "InvalidPartOrder"),
        ([{"PartNumber": 1, "ETag": "0" * 32}], "InvalidPart"),
        ([], "MalformedXML"),
    ):
        assert refusal(s3.complete_multipart_upload, **whose, MultipartUpload={"Parts": wrong}) == (400, code)
    s3.abort_multipart_upload(**whose)
    with pytest.raises(ClientError) as gone:
        s3.complete_multipart_upload(**whose, MultipartUpload={"Parts": [one]})
    assert code_of(gone) == (404, "NoSuchUpload")
    assert "Contents" not in s3.list_objects_v2(Bucket=box)


def test_an_upload_combines_copied_ranges_with_sent_parts(s3: Any, box: str) -> None:
    """Goal: an upload can combine ranges of other objects with parts that are sent."""
    data = bytes(range(256)) * 24_000
    s3.put_object(Bucket=box, Key="source", Body=data)
    source = {"Bucket": box, "Key": "source"}
    whose = {"Bucket": box, "Key": "k"}
    whose["UploadId"] = s3.create_multipart_upload(**whose)["UploadId"]
    first = s3.upload_part_copy(**whose, PartNumber=1, CopySource=source, CopySourceRange="bytes=7-5500006")
    last = s3.upload_part(**whose, PartNumber=2, Body=b"end")
    for wrong, expected in (("bytes=0-9999999", (416, "InvalidRange")), ("0-5", (400, "InvalidArgument"))):
        with pytest.raises(ClientError) as refused:
            s3.upload_part_copy(**whose, PartNumber=1, CopySource=source, CopySourceRange=wrong)
        assert code_of(refused) == expected
    tags = (first["CopyPartResult"]["ETag"], last["ETag"])
    parts = [{"PartNumber": number, "ETag": tag} for number, tag in enumerate(tags, 1)]
    s3.complete_multipart_upload(**whose, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket=box, Key="k")["Body"].read() == data[7:5500007] + b"end"


@pytest.fixture(scope="module")
def with_usual_chunks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """A client without retries, for a peer with the bucket `box`. Bodies are hashed differently with the small chunks of
    `cluster`."""
    with ClusterWorld(tmp_path_factory.mktemp("peers"), 1, replicas=1) as world:
        client = boto(world, retries={"total_max_attempts": 1})
        client.create_bucket(Bucket="box")
        yield client


@pytest.mark.parametrize("as_part", [False, True], ids=["object", "part"])
def test_a_body_of_several_chunks_gets_its_md5_as_etag_and_wrong_digests_are_refused(
    with_usual_chunks: Any, as_part: bool
) -> None:
    """Goal: a large body gets its MD5 as ETag. With a wrong MD5 or checksum it is refused, and replaces nothing."""
    s3 = with_usual_chunks
    data = random.Random(1).randbytes(9 * 2**20 + 1)
    md5, crc = hashlib.md5(data), base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()
    where = {"Bucket": "box", "Key": "large"}
    if as_part:
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]

    def put(**more: Any) -> Any:
        return s3.upload_part(PartNumber=1, **where, **more) if as_part else s3.put_object(**where, **more)

    stored = put(Body=data)
    assert (stored["ETag"], stored["ChecksumCRC32"]) == (f'"{md5.hexdigest()}"', crc)
    for promise in ({"ContentMD5": base64.b64encode(md5.digest()).decode()}, {"ChecksumCRC32": crc}):
        assert refusal(put, Body=data[::-1], **promise) == (400, "BadDigest")
    now = s3.list_parts(**where)["Parts"][0] if as_part else s3.head_object(**where)
    assert now["ETag"] == stored["ETag"]


@pytest.mark.parametrize("size", [100, 300_000])
def test_a_copied_part_gets_the_checksum_that_its_upload_names(s3: Any, box: str, size: int) -> None:
    """Goal: an upload of copied parts can be completed with the checksum of the whole object."""
    data = random.Random(size).randbytes(size)
    crc = base64.b64encode(zlib.crc32(data[5:-5]).to_bytes(4, "big")).decode()
    s3.put_object(Bucket=box, Key="source", Body=data)
    where = {"Bucket": box, "Key": "copy"}
    where["UploadId"] = s3.create_multipart_upload(
        **where, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT"
    )["UploadId"]
    part = s3.upload_part_copy(
        **where, PartNumber=1, CopySource=f"{box}/source", CopySourceRange=f"bytes=5-{size - 6}"
    )["CopyPartResult"]
    done = s3.complete_multipart_upload(
        **where, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}, ChecksumCRC32=crc
    )
    assert part["ChecksumCRC32"] == done["ChecksumCRC32"] == crc


def test_a_lifecycle_filter_that_repeats_a_tag_key_is_refused(s3: Any, box: str) -> None:
    """Goal: a filter that no object can match is refused, not reduced to one that lets objects expire."""
    tags = [{"Key": "k", "Value": value} for value in "ab"]
    rule = {"Status": "Enabled", "Filter": {"And": {"Tags": tags}}, "Expiration": {"Days": 1}}
    with pytest.raises(ClientError) as refused:
        s3.put_bucket_lifecycle_configuration(Bucket=box, LifecycleConfiguration={"Rules": [rule]})
    assert code_of(refused) == (400, "InvalidRequest")


def test_a_copy_onto_itself_may_name_only_a_storage_class_or_an_encryption(s3: Any, box: str) -> None:
    """Goal: a storage class or an encryption counts as a change. An encryption that the bucket lacks is refused as for any
    other write."""
    s3.put_object(Bucket=box, Key="k", Body=b"kept", Metadata={"x": "1"})
    itself = {"Bucket": box, "Key": "k", "CopySource": {"Bucket": box, "Key": "k"}}
    s3.copy_object(**itself, StorageClass="STANDARD")
    got = s3.get_object(Bucket=box, Key="k")
    assert (got["Body"].read(), got["Metadata"]) == (b"kept", {"x": "1"})
    with pytest.raises(ClientError, match="The bucket is not encrypted") as refused:
        s3.copy_object(**itself, ServerSideEncryption="AES256")
    assert code_of(refused) == (501, "NotImplemented")


def test_only_the_current_version_is_told_with_an_expiration(s3: Any, box: str) -> None:
    """Goal: the rules for current versions give an old version no `x-amz-expiration`, also if a delete marker hides it."""
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    rule = {"ID": "all", "Filter": {"Prefix": ""}, "Status": "Enabled", "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket=box, LifecycleConfiguration={"Rules": [rule]})
    old, new = (s3.put_object(Bucket=box, Key="k", Body=b"x") for _ in range(2))
    for read in (s3.head_object, s3.get_object):
        assert read(Bucket=box, Key="k", VersionId=new["VersionId"])["Expiration"] == new["Expiration"]
        assert "Expiration" not in read(Bucket=box, Key="k", VersionId=old["VersionId"])
    s3.delete_object(Bucket=box, Key="k")
    assert "Expiration" not in s3.head_object(Bucket=box, Key="k", VersionId=new["VersionId"])


def test_an_object_has_no_annotations_so_a_copy_in_parts_takes_all_of_them(s3: Any, box: str) -> None:
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    named, body = {"Bucket": box, "Key": "a&b"}, bytes(9 << 20)
    version = s3.put_object(**named, Body=body)["VersionId"]
    s3.copy(named, box, "copy", ExtraArgs={"AnnotationDirective": "COPY"})
    assert s3.get_object(Bucket=box, Key="copy")["Body"].read() == body
    assert refusal(s3.put_object_annotation, **named, AnnotationName="n", AnnotationPayload=b"x")[0] == 501
    s3.delete_object(**named)
    assert refusal(s3.list_object_annotations, **named) == (404, "NoSuchKey")
    assert refusal(s3.get_object_annotation, **named, AnnotationName="n") == (404, "NoSuchKey")
    listed = s3.list_object_annotations(
        **named, VersionId=version, AnnotationPrefix="p", MaxAnnotationResults=5
    )
    del listed["ResponseMetadata"]
    assert listed == named | {
        "Annotations": [],
        "AnnotationCount": 0,
        "AnnotationPrefix": "p",
        "MaxAnnotationResults": 5,
        "ObjectVersionId": version,
    }
