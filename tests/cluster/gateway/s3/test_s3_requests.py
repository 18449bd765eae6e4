"""Requests that real programs send, and mistakes of clients: which operation they select, and what they are answered."""

import base64
import hashlib
import http.client
import re
import socket
import zlib
from collections.abc import Iterator
from datetime import timedelta
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.inside import SimS3
from tests.support.s3.world import boto, refusal


@pytest.fixture(scope="module")
def port() -> Iterator[SimS3]:
    """A port with the object `box/a`, which no test changes."""
    with SimS3("s3.test") as inside:
        assert inside.ask("PUT", "/box").status == inside.ask("PUT", "/box/a", body=b"hello").status == 200
        yield inside


def crc32(data: bytes) -> str:
    return base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()


def sha256(data: bytes) -> str:
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


def begun(s3: Any, bucket: str, key: str, **arguments: Any) -> dict[str, str]:
    """Begin an upload; return the arguments that name it."""
    upload = s3.create_multipart_upload(Bucket=bucket, Key=key, **arguments)["UploadId"]
    return {"Bucket": bucket, "Key": key, "UploadId": upload}


def completed(s3: Any, upload: dict[str, str], part: dict[str, Any], **arguments: Any) -> Any:
    """Complete an upload with this one part."""
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    return s3.complete_multipart_upload(**upload, MultipartUpload=parts, **arguments)


# --- parameters


@pytest.mark.parametrize(
    "extra", ["v=3", "metadata=true", "v=3&v=4", "1735689600", "id=7", "q=%ff", "x-own=1"]
)
@pytest.mark.parametrize(
    "target", ["/?", "/box?", "/box?list-type=2&", "/box?versions&", "/box/a?", "/box/a?tagging&"]
)
def test_a_read_ignores_parameters_that_are_no_subresource(port: SimS3, target: str, extra: str) -> None:
    """Goal: a cache buster, or an extension of another server, does not change the answer."""
    plain, answer = port.ask("GET", target[:-1]), port.ask("GET", target + extra)
    assert (answer.status, answer.body) == (200, plain.body)
    assert port.ask("HEAD", f"/box/a?{extra}").status == port.ask("HEAD", f"/box?{extra}").status == 200


@pytest.mark.parametrize("name", ["x-amz-tagging-directive", "x-amz-storage-class", "x-amz-unheard-of"])
def test_a_read_ignores_headers_that_cannot_change_its_answer(port: SimS3, name: str) -> None:
    """Goal: `mc mirror -a`, which sends the first of them, restores files."""
    assert port.ask("GET", "/box/a", {name: "ACCESS"}).body == b"hello"
    assert port.ask("HEAD", "/box/a", {name: "ACCESS"}).status == 200


@pytest.mark.parametrize(
    ("method", "target", "headers", "status"),
    [
        ("POST", "/box/a", {}, 405),
        ("PUT", "/", {}, 405),
        ("DELETE", "/", {}, 405),
        ("HEAD", "/box/a?acl", {}, 405),
        ("GET", "/box/a?versions", {}, 405),
        ("GET", "/box/a?restore", {}, 405),
        ("PUT", "/box/a?website", {}, 405),
        ("DELETE", "/box/a?acl", {}, 405),
        ("DELETE", "/box/a?uploads", {}, 405),
        ("DELETE", "/box?versioning", {}, 405),
        ("GET", "/box?versionId=null", {}, 400),
        ("PUT", "/box/a?partNumber=1", {}, 400),
        ("PUT", "/box/a?uploadId=1", {}, 400),
        ("PUT", "/box/a?versionId=null", {}, 400),
        ("DELETE", "/box?prefix=a", {}, 400),
        ("DELETE", "/box/a?tagging", {"x-amz-tagging": "a=b"}, 400),
        ("GET", "/box/a", {"x-amz-copy-source": "box/a"}, 400),
        ("PUT", "/box/a", {"x-amz-server-side-encryption-aws-kms-key-id": "AES256"}, 501),
        ("DELETE", "/box/a", {"x-amz-copy-source": "box/a"}, 400),
        ("PUT", "/box/a", {"x-amz-storage-class": "standard"}, 400),
        ("PUT", "/box/a", {"x-amz-server-side-encryption": "yes"}, 400),
        ("PUT", "/box/a", {"x-amz-storage-class": "GLACIER"}, 501),
        ("PUT", "/box/a?append", {}, 501),
        ("DELETE", "/box/a?unheard-of", {}, 501),
        ("GET", "/box/a?torrent&v=3", {}, 501),
        ("GET", "/box/a?x-amz-expected-bucket-owner=other", {}, 501),
        ("GET", "/box?events=s3:ObjectCreated:*", {}, 501),
        ("GET", "/box/?events=s3:ObjectRemoved:*&events=s3:ObjectAccessed:*&ping=10", {}, 501),  # `mc watch`
    ],
)
def test_a_mistake_is_a_4xx_and_a_missing_feature_a_501(
    port: SimS3, method: str, target: str, headers: dict[str, str], status: int
) -> None:
    """Goal: neither is taken for a plain get, put or delete."""
    assert port.ask(method, target, headers).status == status
    assert port.ask("GET", "/box/a").body == b"hello"


def test_every_listing_encodes_all_its_names(port: SimS3) -> None:
    """Goal: with `encoding-type=url` no plus is left in any answer, because clients decode it to a space."""
    port.ask("PUT", "/plus")
    for key in ("c%2B%2B/1%2B", "c%2B%2B/2%2B%2Bx", "c%2B%2B/3%2B", "c%2B%2B/4%2B"):
        port.ask("PUT", f"/plus/{key}")
        port.ask("POST", f"/plus/{key}?uploads")
    for listing, after, expected in (
        ("max-keys=2", "marker", ["Marker", "NextMarker"]),
        ("list-type=2&max-keys=2", "start-after", ["StartAfter"]),
        ("versions&max-keys=2", "key-marker", ["KeyMarker", "NextKeyMarker"]),
        ("uploads&max-uploads=2", "key-marker", ["KeyMarker", "NextKeyMarker"]),
    ):
        query = f"{listing}&{after}=c%2B%2B/1%2B&prefix=c%2B%2B/&delimiter=%2B%2B&encoding-type=url"
        text = port.ask("GET", f"/plus?{query}").body.decode()
        assert "+" not in text and "<Delimiter>%2B%2B<" in text and "<Prefix>c%2B%2B/<" in text, text
        assert all(f"<{name}>c%2B%2B/" in text for name in (*expected, "Key", "CommonPrefixes><Prefix")), text


# --- connections and signatures


@pytest.mark.parametrize("signed", [True, False])
def test_an_empty_put_that_expects_100_gets_it(cluster: ClusterWorld, bucket: str, signed: bool) -> None:
    """Goal: `100 Continue` precedes the answer, also an error after which the connection stays open."""
    url = urlsplit(boto(cluster).generate_presigned_url("put_object", {"Bucket": bucket, "Key": "empty"}))
    head = f"PUT {url.path}?{url.query * signed} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: 0\r\n"
    with socket.create_connection((url.hostname, url.port), timeout=60) as connection:
        connection.sendall(f"{head}Expect: 100-continue\r\nConnection: close\r\n\r\n".encode())
        answer = connection.makefile("rb").read()
    assert answer.startswith(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 %d" % (200 if signed else 403))


def test_signatures_of_version_2_work_in_headers(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: an old client can work; a wrong secret and an appended sub-resource are refused."""
    s3, key = boto(cluster, signature_version="s3"), "take #2/ü+.mp4"
    s3.put_object(Bucket=bucket, Key=key, Body=b"old", Metadata={"note": "two  blanks"}, ContentType="a/b")
    got = s3.get_object(Bucket=bucket, Key=key, ResponseContentType="c/d e")
    assert (got["Body"].read(), got["Metadata"]) == (b"old", {"note": "two  blanks"})
    upload = begun(s3, bucket, "parts")
    completed(s3, upload, s3.upload_part(**upload, PartNumber=1, Body=b"part"))
    assert [one["Key"] for one in s3.list_objects(Bucket=bucket)["Contents"]] == ["parts", key]
    assert bucket in [one["Name"] for one in s3.list_buckets()["Buckets"]]
    wrong = boto(cluster, key=(cluster.credentials[0], "wrong"), signature_version="s3")
    assert refusal(wrong.get_object, Bucket=bucket, Key=key) == (403, "SignatureDoesNotMatch")

    def append(request: Any, **_: Any) -> None:
        request.url += "?tagging"

    s3.meta.events.register("before-send.s3.DeleteObject", append)
    assert refusal(s3.delete_object, Bucket=bucket, Key=key) == (403, "SignatureDoesNotMatch")


# --- buckets


def test_a_bucket_is_created_with_its_tags_or_not_at_all(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: CreateBucket keeps `Tags`, and creates nothing if they are invalid."""
    s3, name, tags = boto(cluster), f"{bucket}-tagged", [{"Key": "team", "Value": "a"}]
    twice = {"Tags": tags * 2}
    assert refusal(s3.create_bucket, Bucket=name, CreateBucketConfiguration=twice) == (400, "InvalidTag")
    s3.create_bucket(Bucket=name, CreateBucketConfiguration={"Tags": tags})
    assert boto(cluster, 1).get_bucket_tagging(Bucket=name)["TagSet"] == tags


def test_lifecycle_answers_have_the_minimum_size_that_was_set(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: Terraform reads back what it has put, and the rules keep their form."""
    s3, name = boto(cluster), "TransitionDefaultMinimumObjectSize"
    rules = [{"ID": "r", "Status": "Enabled", "Filter": {"Prefix": "a"}, "Expiration": {"Days": 1}}]
    put = {"Bucket": bucket, "LifecycleConfiguration": {"Rules": rules}}
    for given in ({name: "varies_by_storage_class"}, {}):
        expected = given.get(name, "all_storage_classes_128K")
        assert s3.put_bucket_lifecycle_configuration(**put, **given)[name] == expected
        told = boto(cluster, 1).get_bucket_lifecycle_configuration(Bucket=bucket)
        assert (told[name], told["Rules"]) == (expected, rules)


# --- uploads and copies


@pytest.mark.parametrize("key", ["take #2.mp4", "a/../ü?%2F+"])
def test_the_location_of_an_upload_is_a_url_of_its_object(
    cluster: ClusterWorld, bucket: str, key: str
) -> None:
    """Goal: the object can be fetched from there, by a client that resolves dots, too."""
    s3 = boto(cluster)
    upload = begun(s3, bucket, key, ACL="public-read")
    url = urlsplit(completed(s3, upload, s3.upload_part(**upload, PartNumber=1, Body=b"part"))["Location"])
    assert url.scheme == "http" and "/../" not in url.path
    connection = http.client.HTTPConnection(url.netloc, timeout=60)
    connection.request("GET", url.path)
    assert connection.getresponse().read() == b"part"
    connection.close()


def test_the_location_keeps_a_bucket_in_the_host_name(port: SimS3) -> None:
    """Goal: the bucket is not named a second time, in the path."""
    host = {"Host": "box.s3.test:7400"}
    upload = re.findall("<UploadId>(.*)</UploadId>", port.ask("POST", "/b%20c?uploads", host).body.decode())[
        0
    ]
    etag = port.ask("PUT", f"/b%20c?uploadId={upload}&partNumber=1", host, b"part").headers["etag"]
    parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    done = port.ask("POST", f"/b%20c?uploadId={upload}", host, parts.encode())
    assert b"<Location>http://box.s3.test:7400/b%20c</Location>" in done.body


def test_an_upload_of_one_empty_part_can_be_read(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: such an object has no chunks, and is not inline either."""
    s3 = boto(cluster, retries={"total_max_attempts": 1})
    upload = begun(s3, bucket, "empty")
    completed(s3, upload, s3.upload_part(**upload, PartNumber=1, Body=b""))
    assert s3.get_object(Bucket=bucket, Key="empty")["Body"].read() == b""


@pytest.mark.parametrize("size", [0, 5, 200_000])
def test_a_copy_computes_a_checksum_that_its_source_lacks(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: the copy has the checksum that was asked for, also a copy onto itself; the source keeps its own."""
    s3, data = boto(cluster), b"x" * size
    s3.put_object(Bucket=bucket, Key="a", Body=data, ChecksumAlgorithm="CRC32")
    for key in ("b", "a"):
        assert s3.head_object(Bucket=bucket, Key="a", ChecksumMode="ENABLED")["ChecksumCRC32"] == crc32(data)
        copied = s3.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/a", ChecksumAlgorithm="SHA256")
        got = boto(cluster, 1).get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
        assert copied["CopyObjectResult"]["ChecksumSHA256"] == got["ChecksumSHA256"] == sha256(data)
        assert got["Body"].read() == data and "ChecksumCRC32" not in got


@pytest.mark.parametrize("source", ["box%2Fa", "%2Fbox%2Fa", "/box/%61?versionId=null"])
def test_the_source_of_a_copy_may_have_encoded_slashes(port: SimS3, source: str) -> None:
    """Goal: Terraform encodes the whole header."""
    assert port.ask("PUT", "/box/copy", {"x-amz-copy-source": source}).status == 200
    assert port.ask("GET", "/box/copy").body == b"hello"


def test_parts_are_summed_by_the_algorithm_of_their_upload(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a part needs no checksum of its own, and one of another algorithm is refused."""
    s3 = boto(cluster, request_checksum_calculation="when_required", retries={"total_max_attempts": 1})
    upload = begun(s3, bucket, "whole", ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    part = s3.upload_part(**upload, PartNumber=1, Body=b"part")
    for wrong, code in (
        ({"ChecksumType": "COMPOSITE"}, "BadDigest"),
        ({"ChecksumCRC32": "zz!"}, "InvalidRequest"),
    ):
        assert refusal(completed, s3=s3, upload=upload, part=part, **wrong) == (400, code)
    assert completed(s3, upload, part, ChecksumCRC32=crc32(b"part"))["ChecksumCRC32"] == crc32(b"part")
    upload = begun(s3, bucket, "composite", ChecksumAlgorithm="SHA256")
    other = {"PartNumber": 1, "Body": b"part", "ChecksumAlgorithm": "CRC32"}
    assert refusal(s3.upload_part, **upload, **other) == (400, "InvalidRequest")
    assert "Parts" not in s3.list_parts(**upload)
    done = completed(s3, upload, s3.upload_part(**upload, PartNumber=1, Body=b"part"))
    assert done["ChecksumSHA256"] == f"{sha256(hashlib.sha256(b'part').digest())}-1"


def test_a_checksum_that_is_no_base64_is_an_invalid_request(port: SimS3) -> None:
    """Goal: clients do not send it again, as they do after BadDigest."""
    assert port.ask("PUT", "/box/a", {"x-amz-checksum-crc32": "zz!"}, b"other").code == "InvalidRequest"


def test_a_copied_part_has_its_md5_as_etag(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: that holds for a whole source and for a small range, so the object gets the ETag that S3 gives it."""
    s3, data = boto(cluster), bytes(range(256)) * 800
    s3.put_object(Bucket=bucket, Key="a", Body=data)
    for more, copied in (({}, data), ({"CopySourceRange": "bytes=1-99999"}, data[1:100_000])):
        upload, md5 = begun(s3, bucket, "b"), hashlib.md5(copied)
        part = s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"{bucket}/a", **more)["CopyPartResult"]
        assert part["ETag"] == f'"{md5.hexdigest()}"'
        assert completed(s3, upload, part)["ETag"] == f'"{hashlib.md5(md5.digest()).hexdigest()}-1"'


def test_a_lock_in_a_bucket_without_locks_is_refused_before_any_byte(port: SimS3) -> None:
    """Goal: no upload begins, and a put is answered although its body never comes."""
    hold = {"x-amz-object-lock-legal-hold": "ON"}
    assert port.ask("POST", "/box/held?uploads", hold).code == "InvalidRequest"
    assert b"<Upload>" not in port.ask("GET", "/box?uploads").body
    assert port.ask("PUT", "/box/held", hold | {"Content-Length": "1000000"}).code == "InvalidRequest"


def test_an_upload_tells_when_a_rule_aborts_it(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: the earliest rule for its key is named, with the midnight after its days; other uploads have no date."""
    s3 = boto(cluster)
    rules = [
        {"ID": name, "Status": "Enabled", "Filter": {"Prefix": "tmp/"}}
        | {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days}}
        for name, days in (("late", 9), ("tidy up", 2))
    ]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    created = s3.create_multipart_upload(Bucket=bucket, Key="tmp/a")
    (upload,) = s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
    due = upload["Initiated"].replace(hour=0, minute=0, second=0, microsecond=0) + timedelta(days=3)
    for told in (created, s3.list_parts(Bucket=bucket, Key="tmp/a", UploadId=upload["UploadId"])):
        assert (told["AbortRuleId"], told["AbortDate"]) == ("tidy up", due)
    assert "AbortDate" not in s3.create_multipart_upload(Bucket=bucket, Key="kept")
