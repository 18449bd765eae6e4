"""Encryption at rest (SSE-S3) as S3 clients see it. Here it is a setting of the bucket.

Encryption needs the master key on all peers, so S3 requests cannot switch it on. They succeed if the bucket is encrypted
already.
"""

from __future__ import annotations

from aiohttp import web

from peer.bucketsettings.table import Encrypted
from peer.objects.heads import Bucket, Head
from peer.s3.answers import NO_CONTENT, xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.xml import element, malformed

HEADER = "x-amz-server-side-encryption"
ALGORITHM = "AES256"
MISSING = "ServerSideEncryptionConfigurationNotFoundError"
OF_AWS = "aws:"
"""The beginning of S3's other algorithms, which need services of AWS."""


def answer(_: Encrypted) -> web.Response:
    """GetBucketEncryption, of a bucket that is encrypted."""
    usual = element("ApplyServerSideEncryptionByDefault", element("SSEAlgorithm", ALGORITHM))
    rule = element("Rule", usual, element("BucketKeyEnabled", False))
    return xml_answer("ServerSideEncryptionConfiguration", rule)


async def read(call: S3Call) -> Encrypted:
    """PutBucketEncryption, which changes nothing. Raises S3Error (NotImplemented) unless it asks for AES256 and the
    bucket is already encrypted."""
    asked = await call.read_xml("ServerSideEncryptionConfiguration")
    rules = asked.all("Rule")
    usual = rules[0].one("ApplyServerSideEncryptionByDefault") if len(rules) == 1 else None
    if usual is None:
        raise malformed("it has one Rule, with ApplyServerSideEncryptionByDefault")
    asked.only("Rule")
    rules[0].only("ApplyServerSideEncryptionByDefault", "BucketKeyEnabled", "BlockedEncryptionTypes")
    usual.only("SSEAlgorithm", "KMSMasterKeyID")
    _confirm(await _bucket(call), usual.need("SSEAlgorithm"), "SSEAlgorithm")
    if usual.get("KMSMasterKeyID"):
        raise S3Error("InvalidArgument", f"{ALGORITHM} takes no key of a KMS.", ArgumentName="KMSMasterKeyID")
    return Encrypted(True)


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteBucketEncryption, which changes nothing. As in S3, an encrypted bucket goes on using AES256."""
    await _bucket(call)
    return web.Response(status=NO_CONTENT)


async def confirm(call: S3Call) -> None:
    """Raise S3Error (NotImplemented) if a write asks for an encryption that the bucket does not have."""
    if (wanted := call.headers.get(HEADER)) is not None:
        _confirm(await call.objects.buckets.find(call.bucket), wanted, HEADER)


def header_for(source: Head | Bucket) -> dict[str, str]:
    """The header that says that an object or a bucket is encrypted; {} if it is not."""
    return {HEADER: ALGORITHM} if source.key_number else {}


async def _bucket(call: S3Call) -> Bucket:
    """Read the request's bucket, bypassing the cache."""
    return await call.objects.buckets.find(call.bucket, fresh=True)


def _confirm(bucket: Bucket, wanted: str, place: str) -> None:
    """Raise S3Error unless `wanted` is AES256 and the bucket is encrypted: 400 if S3 has no such algorithm, else 501."""
    if wanted != ALGORITHM and not wanted.startswith(OF_AWS):
        message = f"The encryption method specified is not supported: {place} can be {ALGORITHM}."
        raise S3Error("InvalidArgument", message, ArgumentName=HEADER)
    if wanted != ALGORITHM:
        message = f"Atoll has no KMS: {place} can only be {ALGORITHM}."
        raise S3Error("NotImplemented", message, Header=HEADER, Value=wanted[:80])
    if not bucket.key_number:
        raise S3Error(
            "NotImplemented",
            f"The bucket is not encrypted, as {place} asks; run `atoll bucket set {bucket.name} --encrypt`.",
            BucketName=bucket.name,
        )
