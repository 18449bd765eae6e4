"""Encryption at rest (SSE-S3) as S3 clients see it. Here it is a setting of the bucket.

PutBucketEncryption enables it permanently. A write that asks for encryption does not enable it, and fails unless the
bucket is encrypted. The same operations show and change whether the bucket blocks SSE-C.
"""

from functools import partial

from aiohttp import web

from atoll.errors import Conflict
from peer.gateway.s3.answers import NO_CONTENT, xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, sentence
from peer.gateway.s3.xml import Node, element, malformed
from peer.objects.encryption.bucketkeys import BucketKeys
from peer.objects.encryption.masters import FIRST_KEY_STEPS, MissingMaster
from peer.objects.heads import Bucket, Head
from peer.services.bucketsettings.table import SSE_C, CustomerKeys

HEADER = "x-amz-server-side-encryption"
ALGORITHM = "AES256"
MISSING = "ServerSideEncryptionConfigurationNotFoundError"
AWS_PREFIX = "aws:"
"""The prefix of S3's other algorithms, which need AWS services."""


async def get(call: S3Call) -> web.StreamResponse:
    """GetBucketEncryption. It names blocked types only if they were set, because Terraform compares them."""
    bucket = await call.objects.buckets.find(call.bucket)
    blocked = await SSE_C.place.read(call.objects, bucket)
    if not bucket.key_number and blocked is None:
        raise S3Error(MISSING, BucketName=call.bucket)
    default = element("ApplyServerSideEncryptionByDefault", element("SSEAlgorithm", ALGORITHM))
    types = element("BlockedEncryptionTypes", element("EncryptionType", "SSE-C" if blocked else "NONE"))
    rule = element(
        "Rule",
        default if bucket.key_number else None,
        element("BucketKeyEnabled", False),
        None if blocked is None else types,
    )
    return xml_answer("ServerSideEncryptionConfiguration", rule)


async def put(call: S3Call) -> web.StreamResponse:
    """PutBucketEncryption. As in S3, a rule without blocked types leaves them as they are."""
    root = await call.read_xml("ServerSideEncryptionConfiguration")
    root.only("Rule")
    if (rule := root.one("Rule")) is None:
        raise malformed("it has one Rule")
    rule.only("ApplyServerSideEncryptionByDefault", "BucketKeyEnabled", "BlockedEncryptionTypes")
    rule.one("BucketKeyEnabled")  # ignored, but not twice
    default, blocked = rule.one("ApplyServerSideEncryptionByDefault"), _blocked_in(rule)
    if default is None and blocked is None:
        raise malformed("its Rule has ApplyServerSideEncryptionByDefault or BlockedEncryptionTypes")
    bucket = await call.objects.buckets.find(call.bucket)
    if default is not None:
        default.only("SSEAlgorithm", "KMSMasterKeyID")
        _check_algorithm(default.need("SSEAlgorithm"), "SSEAlgorithm")
        if default.get("KMSMasterKeyID"):
            message = f"{ALGORITHM} takes no key of a KMS."
            raise S3Error("InvalidArgument", message, ArgumentName="KMSMasterKeyID")
        if not bucket.key_number:
            await _switch_on(call)
    if blocked is not None:
        await SSE_C.change(call.objects, call.context, call.bucket, CustomerKeys(blocked))
    return web.Response()


async def _switch_on(call: S3Call) -> None:
    call.audit("bucket.encrypt", call.bucket)
    try:
        await call.context.encrypt(call.objects, call.bucket)
    except Conflict as error:  # `translated` would drop the instructions in its message
        raise S3Error("InvalidBucketState", sentence(error), BucketName=call.bucket) from None
    except MissingMaster:
        if call.objects.keys.knows_of_master:
            raise
        call.audited = None  # like any other request for something that the cluster does not have
        message = f"The bucket was not encrypted, because {FIRST_KEY_STEPS}. Then repeat this request."
        raise S3Error("NotImplemented", message, BucketName=call.bucket) from None


def _blocked_in(rule: Node) -> bool | None:
    """Whether a rule blocks SSE-C; None if it names no type."""
    if (types := rule.one("BlockedEncryptionTypes")) is None:
        return None
    types.only("EncryptionType")
    named = {child.text for child in types.all("EncryptionType")}
    if named not in (set(), {"SSE-C"}, {"NONE"}):
        raise malformed("EncryptionType is either SSE-C or NONE")
    return "SSE-C" in named if named else None


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteBucketEncryption, which unblocks SSE-C. As in S3, an encrypted bucket goes on using AES256."""
    if await SSE_C.read(call.objects, call.bucket) is not None:
        await SSE_C.change(call.objects, call.context, call.bucket, None)
    return web.Response(status=NO_CONTENT)


async def check_requested(call: S3Call) -> None:
    """Raise S3Error (NotImplemented) if a write asks for an encryption that the bucket does not have. The write fails
    likewise if an unencrypted bucket takes over the name meanwhile. Call this again after getting another permit."""
    if (algorithm := call.headers.get(HEADER)) is not None:
        _check_algorithm(algorithm, HEADER)
        await call.objects.buckets.require(call.bucket, partial(_need_encrypted, call.objects.keys))


def header_for(source: Head | Bucket) -> dict[str, str]:
    """The header that says that an object or a bucket is encrypted; {} if it is not."""
    return {HEADER: ALGORITHM} if source.key_number else {}


def _check_algorithm(algorithm: str, field: str) -> None:
    """Raise S3Error unless `algorithm` is AES256: 400 if S3 has no such algorithm, else 501."""
    if algorithm != ALGORITHM and not algorithm.startswith(AWS_PREFIX):
        message = f"The encryption method specified is not supported: {field} can be {ALGORITHM}."
        raise S3Error("InvalidArgument", message, ArgumentName=HEADER)
    if algorithm != ALGORITHM:
        message = f"Atoll has no KMS: {field} can only be {ALGORITHM}."
        raise S3Error("NotImplemented", message, Header=HEADER, Value=algorithm[:80])


def _need_encrypted(keys: BucketKeys, bucket: Bucket) -> None:
    if not bucket.key_number:
        first = ". Its" if keys.knows_of_master else f", and {FIRST_KEY_STEPS}. Then the bucket's"
        raise S3Error(
            "NotImplemented",
            f"The bucket is not encrypted, though {HEADER} asks for it{first} owner runs `atoll bucket set"
            f" {bucket.name} --encrypt`. That cannot be undone, and plain backups then leave the bucket out."
            " Or have your program ask for no encryption.",
            BucketName=bucket.name,
        )
