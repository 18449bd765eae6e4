"""/v1/buckets and /v1/buckets/{bucket}. Operators can manage the buckets of all tenants here, but not see their objects."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import NotFound, Unavailable, UnknownArgument, invalid_argument
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import operation_of
from peer.gateway.api.declare import OPERATION, Answer, Reply, route
from peer.identity.access.actions import Action
from peer.identity.access.folders import named_folders, open_folders
from peer.identity.access.gate import Visibility
from peer.identity.access.public import Public, granted_in, public_of
from peer.identity.access.rules import OWNERSHIP
from peer.identity.accounts.records import limits_of
from peer.identity.accounts.schema import Limits
from peer.identity.accounts.tables import READ_CONCURRENCY
from peer.identity.accounts.wording import quota_words
from peer.objects import heads
from peer.objects.buckets import DEFAULT_SHARDS, MAX_LISTED, MAX_SHARDS
from peer.objects.versions.locks import Default
from peer.services.bucketsettings.setting import Change
from peer.services.bucketsettings.table import (
    LIMITS,
    STATES,
    TITLE,
    TITLE_CHARACTERS,
    WEBSITE,
    Retention,
    State,
    checked_title,
)

PATH: Final = "/v1/buckets/{bucket}"
Shards = Annotated[int, about(minimum=1, maximum=MAX_SHARDS)]
Title = Annotated[str, about(maxLength=TITLE_CHARACTERS)]


class Bucket(Struct):
    name: str
    created: Time
    shards: Shards
    versioning: State
    """Whether the bucket keeps the versions that writes replace."""
    limits: Limits
    encrypted: bool
    """Whether what is written to the bucket is encrypted on the disks."""
    compressed: bool
    """Whether what is written to the bucket is compressed on the disks."""
    lock: Retention | None
    """The retention that new versions get; null if the bucket has no object lock."""
    title: str | UnsetType = UNSET
    """The bucket's display name, if it has one."""
    tenant: str | UnsetType = UNSET
    """For operators: the tenant that owns the bucket; empty if that tenant no longer exists."""
    public: Public | UnsetType | None = UNSET
    """What everybody may do in the bucket; null if it is not public, and absent if that is not known now. A sender who may
    not read the policy gets `*` in place of each pattern."""
    acl: str | UnsetType = UNSET
    """The canned ACL that an S3 client has set, unless it is private. Only for those who may read the policy."""
    ownership: str | UnsetType = UNSET
    """The object ownership that an S3 client has set. Only for those who may read the policy."""
    website: str | UnsetType = UNSET
    """The address of the bucket's website, if it has one; empty if this peer serves no websites."""
    folders: list[str] | UnsetType = UNSET
    """The folders that your policies name and allow, if they refuse to list the whole bucket. Only in lists."""
    granted: dict[str, Public] | UnsetType = UNSET
    """What the policy allows to each principal other than the public. Only for those who may read the policy."""


class Buckets(Struct):
    """A page of buckets."""

    buckets: list[Bucket]
    next: str | None
    """The `after` of the next page; null on the last page."""


class NewBucket(Struct):
    shards: Annotated[Shards, about(default=DEFAULT_SHARDS)] | UnsetType | None = UNSET
    """The number of shards into which the bucket's object names are divided. The number is fixed at creation, and null is
    refused."""
    title: Title = ""
    """The bucket's display name."""


class BucketChange(Struct):
    tenant: str | None = None
    limits: Limits | None = None
    title: Title | UnsetType | None = UNSET
    """The bucket's display name. An empty string removes it."""


@route("GET /v1/buckets", "list_buckets", Action.ListAllMyBuckets, errors=[404])
async def list_buckets(
    call: Call,
    *,
    after: Annotated[str, about("Continue after this name, which is the `next` of the previous page.")] = "",
    limit: Annotated[
        int, Meta(ge=1, le=MAX_LISTED, description="The maximum number of buckets on a page.")
    ] = MAX_LISTED,
    tenant: Annotated[str, about("For operators: the buckets of this tenant.")] | None = None,
    all_: Annotated[bool, about("For operators: the buckets of all tenants.")] = False,
) -> Buckets:
    """List the buckets of your tenant by name, a page at a time.

    An access key with grants sees only the buckets that its grants cover.
    """
    if tenant is None and not all_:
        buckets, next_name = await call.objects.buckets.list(after, limit, call.permit.shows)
        return Buckets(await _with_folders(call, await _entries(call, buckets, with_tenant=False)), next_name)
    call.context.gate.check(call.principal, Action.Operate)
    owner = None if tenant is None else await call.context.accounts.tenants.find(tenant)
    with call.permit.everywhere() if owner is None else call.permit.of_tenant(owner.id):
        buckets, next_name = await call.objects.buckets.list(after, limit)
    return Buckets(await _entries(call, buckets, with_tenant=True), next_name)


@route(f"GET {PATH}", "get_bucket", Action.DescribeBucket)
async def get_bucket(call: Call, bucket: str) -> Bucket:
    """Show one bucket.

    Operators see the buckets of all tenants. If you only have a share in the bucket, you get it without its title, limits
    and rules.
    """
    if not call.principal.operator:
        record, _ = await call.context.gate.reach(call.principal, bucket, call)
        if record.tenant == call.principal.caller.tenant:
            return await entry_of(call, record)
        return _basic_entry(replace(record, more=None))  # recipients see only their share (PEOPLE-5)
    with call.permit.everywhere():
        return await _with_tenant(call, await call.objects.buckets.find(bucket))


@route(
    f"PUT {PATH}", "put_bucket", Action.CreateBucket, what="a bucket", headers=[OPERATION], in_tenant=True,
    answers=[
        Answer(201, "The bucket was created."),
        Answer(200, "Your tenant already has this bucket. Nothing changed, whatever the body says."),
    ],
    errors=[(409, "BucketAlreadyExists: another tenant has the name.")],
)  # fmt: skip
async def create_bucket(call: Call, bucket: str, body: NewBucket) -> Reply[Bucket]:
    """Create a bucket."""
    if (shards := DEFAULT_SHARDS if body.shards is UNSET else body.shards) is None:
        raise invalid_argument("a bucket: shards is a whole number, not null")
    title = checked_title(body.title)
    operation, more = operation_of(call.request.headers), {TITLE.name: title} if title else None
    tenants = call.context.accounts.tenants
    record, created = await tenants.create_bucket(call.objects.buckets, bucket, shards, operation, more)
    return Reply(await entry_of(call, record), 201 if created else 200)


@route(
    f"PATCH {PATH}", "put_bucket", TITLE.put, by_handler=True, in_tenant=True, what="the bucket", audit="bucket.change"
)  # fmt: skip
async def change_bucket(call: Call, bucket: str, body: BucketChange) -> Bucket:
    """Change the title, the limits or the tenant of a bucket.

    You can change the `title` of a bucket of your tenant; it must be the only field of the request. Operators can change
    the `limits` and the `tenant` of any bucket. These are separate writes, so after an error the limits may have changed.
    """
    if body.title is not UNSET and body == BucketChange(title=body.title):
        call.permit = await call.need(TITLE.put, bucket)
        await TITLE.change(call.objects, call.context, bucket, body.title)
        return await entry_of(call, await call.objects.buckets.find(bucket))
    permit = call.permit = await call.need(LIMITS.put, bucket)
    if body.title is not UNSET:
        raise UnknownArgument("the bucket: a title is the only field of its request", argument="title")
    buckets, tenants = permit.objects.buckets, call.context.accounts.tenants
    with permit.everywhere():
        record = await buckets.find(bucket)
        target = record.tenant if body.tenant is None else (await tenants.find(body.tenant)).id
        details = [f"given to tenant {body.tenant}, with all its files"] if target != record.tenant else []
        details += [] if body.limits is None else [quota_words(body.limits.over(limits_of(record)))]
        call.audit_detail = "; ".join(details) or "nothing new"
        if (limits := body.limits) is not None:
            await buckets.update(
                bucket,
                lambda current: LIMITS.store(
                    Change(permit.objects, call.context, current), limits.over(limits_of(current))
                ),
            )
        if target != record.tenant:
            await buckets.set_tenant(bucket, target)
            try:
                await tenants.check_open(target)
            except NotFound:
                await buckets.set_tenant(bucket, record.tenant)
                raise
        return await _with_tenant(call, await buckets.find(bucket))


@route(
    f"DELETE {PATH}", "delete_bucket", Action.DeleteBucket,
    answers=[Answer(204, "The bucket was deleted, and its name is free.")],
    errors=[(409, "BucketNotEmpty: the bucket holds an object, an old version or a delete marker.")],
)  # fmt: skip
async def delete_bucket(call: Call, bucket: str) -> None:
    """Delete an empty bucket. Its unfinished uploads are lost."""
    await call.objects.buckets.delete(bucket)


async def _with_tenant(call: Call, bucket: heads.Bucket) -> Bucket:
    tenant = await call.context.accounts.tenants.fresh.get(bucket.tenant)
    return await entry_of(call, bucket, "" if tenant is None else tenant.name)


async def _entries(call: Call, buckets: Sequence[heads.Bucket], *, with_tenant: bool) -> list[Bucket]:
    describe = _with_tenant if with_tenant else entry_of
    entries: list[Bucket] = []
    for at in range(0, len(buckets), READ_CONCURRENCY):
        entries += await asyncio.gather(*(describe(call, b) for b in buckets[at : at + READ_CONCURRENCY]))
    return entries


async def _with_folders(call: Call, entries: list[Bucket]) -> list[Bucket]:
    if candidates := named_folders(call.principal):
        sight = Visibility(call.context.gate, call.principal, call)
        for at in range(0, len(entries), READ_CONCURRENCY):
            batch = entries[at : at + READ_CONCURRENCY]
            results = await asyncio.gather(*(open_folders(sight, e.name, candidates) for e in batch))
            for entry, folders in zip(batch, results, strict=True):
                entry.folders = folders or UNSET
    return entries


async def _with_access(call: Call, bucket: heads.Bucket, entry: Bucket) -> Bucket:
    try:
        rights = await call.objects.rights.of(bucket)
    except Unavailable:
        rights = None
    if rights is None:
        return entry
    entry.public = public = public_of(rights, bucket.name)
    if WEBSITE.name in rights:
        entry.website = call.context.sites.url_of(bucket.name)
    if call.permit.shows_policy(bucket):
        entry.acl, entry.ownership = rights.get(heads.ACL) or UNSET, rights.get(OWNERSHIP, UNSET)
        entry.granted = granted_in(rights, bucket.name) or UNSET
    elif public is not None:
        entry.public = Public(["*"] if public.read else [], [], public.lists, public.writes)
    return entry


async def entry_of(call: Call, bucket: heads.Bucket, tenant: str | UnsetType = UNSET) -> Bucket:
    return await _with_access(call, bucket, _basic_entry(bucket, tenant))


def _basic_entry(bucket: heads.Bucket, tenant: str | UnsetType = UNSET) -> Bucket:
    default = Default.of(bucket)
    return Bucket(
        name=bucket.name,
        created=iso_time(bucket.created_us),
        shards=bucket.shards,
        versioning=STATES[bucket.versioning],
        limits=Limits(*limits_of(bucket)),
        encrypted=bucket.key_number != 0,
        compressed=bucket.compresses,
        lock=None if default is None else Retention(*default),
        title=(bucket.more or {}).get(TITLE.name, UNSET),
        tenant=tenant,
    )
