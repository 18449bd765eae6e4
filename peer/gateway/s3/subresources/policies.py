"""Settings about what others may do in a bucket: its policy, and its public access block."""

from aiohttp import web
from msgspec.structs import astuple

from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.xml import element
from peer.gateway.s3.xml import malformed as malformed_xml
from peer.identity.access.policy import MAX_BYTES
from peer.identity.access.rules import (
    CANNED,
    POLICY,
    PRINCIPALS,
    RESTRICT,
    blocks,
    obeys_acls,
    read_policy,
)
from peer.objects.heads import ACL
from peer.services.bucketsettings.policies import BucketPolicy
from peer.services.bucketsettings.table import SWITCHES, PublicAccessBlock

CONFIRM = "x-amz-confirm-remove-self-bucket-access"
"""A header with which clients agree to lock themselves out. It has no effect, because no policy locks out the bucket's
tenant."""


def answer(value: BucketPolicy) -> web.Response:
    """GetBucketPolicy: the text as it was set."""
    return web.Response(body=value.policy.encode(), content_type="application/json")


async def read(call: S3Call) -> BucketPolicy:
    """PutBucketPolicy."""
    return BucketPolicy(await call.read_text(MAX_BYTES))


async def status(call: S3Call) -> web.StreamResponse:
    """GetBucketPolicyStatus: whether the bucket is public by its policy or its ACL. A policy or ACL does not count if
    the public access block or the object ownership disables it."""
    bucket, rights = await call.objects.rights.judging(call.bucket)
    by_policy = POLICY in rights and read_policy(rights[POLICY], bucket.name, rights[PRINCIPALS]).is_public
    by_acl = bool(CANNED[rights.get(ACL, "private")]) and obeys_acls(rights)
    public = by_acl or (by_policy and RESTRICT not in blocks(rights))
    return xml_answer("PolicyStatus", element("IsPublic", public))


# --- the public access block


def answer_block(block: PublicAccessBlock) -> web.Response:
    """GetPublicAccessBlock."""
    return xml_answer("PublicAccessBlockConfiguration", *map(element, SWITCHES, astuple(block), strict=False))


async def read_block(call: S3Call) -> PublicAccessBlock:
    """PutPublicAccessBlock."""
    root = await call.read_xml("PublicAccessBlockConfiguration")
    root.only(*SWITCHES)
    given = {name: root.need(name).lower() if root.all(name) else "false" for name in SWITCHES}
    if not set(given.values()) <= {"true", "false"}:
        raise malformed_xml("each switch is true or false")
    return PublicAccessBlock(*(value == "true" for value in given.values()))
