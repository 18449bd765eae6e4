"""Objects that an S3 client stores under a key of its own (SSE-C)."""

from base64 import b64encode
from collections.abc import Mapping, Sequence
from hashlib import md5
from typing import Any

from tests.support.cluster.tools import MIB, content

KEY = b"a key that no peer ever stores.."
SSE_C = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": KEY}
HEADERS = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": b64encode(KEY).decode(),
    "x-amz-server-side-encryption-customer-key-md5": b64encode(md5(KEY).digest()).decode(),
}
PARTS = (content(1, 5 * MIB + 3), content(2, 70_001))
OBJECTS = {"small": b"a few secret words", "large": content(3, 400_001), "parts": b"".join(PARTS)}


def put_parts(s3: Any, bucket: str, key: str, parts: Sequence[bytes] = PARTS) -> None:
    upload, summed = {"Bucket": bucket, "Key": key, **SSE_C}, {"ChecksumAlgorithm": "SHA256"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **summed)["UploadId"]
    stored = []
    for number, part in enumerate(parts, 1):
        told = s3.upload_part(**upload, **summed, PartNumber=number, Body=part)
        stored.append({"PartNumber": number, "ETag": told["ETag"], "ChecksumSHA256": told["ChecksumSHA256"]})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": stored})


def put_objects(s3: Any, bucket: str) -> None:
    """Store OBJECTS under KEY, with checksums."""
    for key in ("small", "large"):
        s3.put_object(Bucket=bucket, Key=key, Body=OBJECTS[key], ChecksumAlgorithm="SHA256", **SSE_C)
    put_parts(s3, bucket, "parts")


def seen(s3: Any, bucket: str, prefix: str = "", objects: Mapping[str, bytes] = OBJECTS) -> dict[str, Any]:
    """Check that KEY opens these objects; return their ETags and checksums, with those of their parts."""
    facts = {}
    for key, body in objects.items():
        named = {"Bucket": bucket, "Key": prefix + key, **SSE_C}
        assert s3.get_object(**named)["Body"].read() == body, key
        # For this operation boto3 does not encode the key.
        named |= dict(zip((*SSE_C, "SSECustomerKeyMD5"), HEADERS.values(), strict=True))
        told = s3.get_object_attributes(**named, ObjectAttributes=["ETag", "Checksum", "ObjectParts"])
        assert told["Checksum"]["ChecksumSHA256"]
        facts[key] = told["ETag"], told["Checksum"], told.get("ObjectParts")
    return facts
