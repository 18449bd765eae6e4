"""The service and its buckets: list, create, head, delete."""

import re

from aiohttp import web

from peer.base.tasks import paced
from peer.gateway.s3.answers import NO_CONTENT, owner, position_of, time_of, token_of, xml_answer
from peer.gateway.s3.context import REGION, S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.retries import operation_id
from peer.gateway.s3.subresources.acls import OWNERSHIP_HEADER, canned_acl, checked_ownership
from peer.gateway.s3.subresources.locks import wants_object_lock
from peer.gateway.s3.subresources.tagging import listed_tags
from peer.gateway.s3.xml import element
from peer.identity.access.actions import Action
from peer.identity.access.gate import need_grantable
from peer.identity.access.layers import opened_by_acl
from peer.identity.access.rules import ENFORCED
from peer.objects.buckets import MAX_LISTED
from peer.objects.heads import Bucket
from peer.services.bucketsettings.table import (
    ACL,
    LOCK,
    OWNERSHIP,
    TAGGING,
    TAGS_MOST,
    VERSIONING,
    BucketTags,
    Retention,
    Versioning,
)

REGION_HEADER = "x-amz-bucket-region"
MAX_BUCKETS = 10_000
"""The largest `max-buckets`. Without that parameter, all buckets are listed."""
_REGION = re.compile(r"[A-Za-z0-9-]{1,64}")


async def list_buckets(call: S3Call) -> web.StreamResponse:
    """ListBuckets: the tenant's buckets that the sender may see. Empty for a `bucket-region` other than REGION."""
    limit = call.number("max-buckets", 0, 1, MAX_BUCKETS)
    prefix = call.query.get("prefix", "")
    token = call.query.get("continuation-token")
    after = position_of(token).decode("utf-8", "replace") if token else _before(prefix)
    buckets = []
    if call.query.get("bucket-region", REGION) == REGION:
        buckets = await _visible_buckets(call, after, prefix, limit + 1 if limit else 0)
    next_after = buckets[limit - 1].name if limit and len(buckets) > limit else None
    if not buckets and not after:
        call.permit.need_also(Action.ListAllMyBuckets)
    listed = [
        element(
            "Bucket",
            element("Name", bucket.name),
            element("CreationDate", time_of(bucket.created_us)),
            element("BucketRegion", REGION),
        )
        for bucket in (buckets[:limit] if limit else buckets)
    ]
    return xml_answer(
        "ListAllMyBucketsResult",
        owner(call),
        element("Buckets", *listed),
        element("ContinuationToken", None if next_after is None else token_of(next_after.encode())),
        element("Prefix", prefix or None),
    )


async def _visible_buckets(call: S3Call, after: str, prefix: str, limit: int) -> list[Bucket]:
    """Return visible buckets with `prefix` after `after`. Reads whole pages, so it may exceed `limit`; 0 means all.

    It stops after a page with a name that lacks the prefix, so `after` must not sort before `_before(prefix)`.
    """
    buckets: list[Bucket] = []
    cursor: str | None = after
    while cursor is not None and (not limit or len(buckets) < limit):
        page, cursor = await call.objects.buckets.list(cursor, MAX_LISTED)
        matching = [bucket for bucket in page if bucket.name.startswith(prefix)]
        visible = [bucket async for bucket in paced(matching) if call.permit.shows(bucket.name)]
        buckets += visible
        if page and len(matching) < len(page):
            break
    return buckets


def _before(prefix: str) -> str:
    """Return a position just before all names with this prefix. `~` sorts after every character of a bucket name."""
    if not " " < prefix[-1:] < "~":  # it is empty, or no name has it
        return prefix
    return f"{prefix[:-1]}{chr(ord(prefix[-1]) - 1)}~"


async def create(call: S3Call) -> web.StreamResponse:
    """CreateBucket. Raises S3Error (BucketAlreadyOwnedByYou) if the sender's tenant has it already, except in a retry.
    Any well-formed region is accepted and ignored. Object lock, ACL, ownership and tags are set after the bucket is
    created; if that fails, the bucket remains. Object lock also enables versioning."""
    tags = None
    if call.whole_body or call.request.can_read_body:
        config = await call.read_xml("CreateBucketConfiguration")
        config.only("LocationConstraint", "Tags")
        if (listed := config.one("Tags")) is not None:
            tags = listed_tags(listed, TAGS_MOST)
        region = config.get("LocationConstraint") or REGION
        if not _REGION.fullmatch(region):
            raise S3Error("InvalidLocationConstraint", LocationConstraint=region[:80])
    acl, ownership = canned_acl(call), call.headers.get(OWNERSHIP_HEADER)
    ownership = ownership and checked_ownership(ownership)
    if acl and ownership == ENFORCED:
        raise S3Error("InvalidBucketAclWithObjectOwnership")
    with_locks = wants_object_lock(call)
    settings = {
        Action.PutBucketAcl: acl,
        Action.PutBucketOwnershipControls: ownership,
        Action.PutBucketObjectLockConfiguration: with_locks,
        Action.PutBucketVersioning: with_locks,
        Action.PutBucketTagging: tags,
    }
    call.permit.need_also(*(action for action, value in settings.items() if value))
    await need_grantable(call.bucket, opened_by_acl(acl or "private"))
    tenants, buckets = call.context.accounts.tenants, call.objects.buckets
    _, created = await tenants.create_bucket(buckets, call.bucket, operation=operation_id(call))
    if not created:
        raise S3Error("BucketAlreadyOwnedByYou", BucketName=call.bucket)
    if with_locks and await LOCK.read(call.objects, call.bucket) is None:  # a retry resets nothing
        await VERSIONING.change(call.objects, call.context, call.bucket, Versioning("enabled"))
        await LOCK.change(call.objects, call.context, call.bucket, Retention())
    if ownership:
        await OWNERSHIP.change(call.objects, call.context, call.bucket, ownership)
    if acl:
        await ACL.change(call.objects, call.context, call.bucket, acl)
    if tags:
        await TAGGING.change(call.objects, call.context, call.bucket, BucketTags(tags))
    return web.Response(headers={"Location": f"/{call.bucket}"})


async def head(call: S3Call) -> web.StreamResponse:
    """HeadBucket."""
    return web.Response(headers={REGION_HEADER: REGION, "x-amz-access-point-alias": "false"})


async def location(call: S3Call) -> web.StreamResponse:
    """GetBucketLocation: an empty element, which means us-east-1."""
    return xml_answer("LocationConstraint")


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteBucket. Raises Conflict (BucketNotEmpty) if the bucket has a version or a delete marker. Unfinished uploads
    do not prevent the deletion."""
    await call.objects.buckets.delete(call.bucket)
    return web.Response(status=NO_CONTENT)
