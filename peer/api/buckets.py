"""/v1/buckets and /v1/buckets/{bucket}. Operators can see the buckets of all tenants here, but not the objects in them."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from aiohttp import web

from peer.accounts.records import UNLIMITED, Limits, limits_of
from peer.accounts.tables import LEVEL
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.limits import limits_in, limits_out
from peer.base.times import iso_time
from peer.errors import Invalid, NotFound, UnknownArgument
from peer.http.urls import parse_int
from peer.objects.buckets import DEFAULT_SHARDS, LIST_MOST
from peer.objects.callers import acting_for, unrestricted
from peer.objects.heads import ENABLED, LIMITS, NEVER, SUSPENDED, Bucket
from peer.objects.levels import need
from peer.objects.locks import Default

VERSIONING = {NEVER: "off", ENABLED: "enabled", SUSPENDED: "suspended"}
"""Whether a bucket keeps the versions that writes replace, in the words of requests and answers."""


TITLE = "title"
"""The field of a bucket's record for its title, a name for people."""
TITLE_CHARACTERS = 100


async def list_buckets(call: Call) -> web.StreamResponse:
    """List a page of the buckets of the sender's tenant; for an access key with grants, only the buckets that its
    grants cover. Operators can ask for the buckets of another tenant."""
    call.only("after", "limit", "tenant")
    limit = parse_int(call.argument("limit", str(LIST_MOST)), "limit", 1, LIST_MOST)
    buckets, after = call.context.objects.buckets, call.argument("after")
    if "tenant" in call.query:
        call.principal.need_operator()
        tenant = await call.context.accounts.tenants.find(call.argument("tenant"))
        with acting_for(tenant.id):
            found, rest = await buckets.list(after, limit)
        known = [entry_of(bucket) | {"tenant": tenant.name} for bucket in found]
    else:
        found, rest = await buckets.list(after, limit, call.principal.knows)
        known = [entry_of(bucket) for bucket in found]
    return web.json_response({"buckets": known, "next": rest})


async def get_bucket(call: Call, name: str) -> web.StreamResponse:
    """Answer with a bucket's settings. Operators can ask for a bucket of any tenant, and also get the tenant's name."""
    call.only()
    buckets = call.context.objects.buckets
    if not call.principal.operator:
        return web.json_response(entry_of(await buckets.find(name, fresh=True)))
    with unrestricted():
        return await _with_tenant(call, await buckets.find(name, fresh=True))


async def change_bucket(call: Call, name: str) -> web.StreamResponse:
    """Change a bucket's title, limits or tenant, and answer with the bucket.

    A title has to be the only field of the body, and the bucket has to belong to the sender's tenant. Only operators
    can change limits and tenant, but of any bucket. These two are separate writes, so after an error the limits may
    have changed.
    """
    call.only()
    call.audit("bucket.change", name)
    given = await read_json(call)
    if given.keys() == {"title"}:
        bucket = await call.context.objects.buckets.set_more(name, TITLE, _title(given["title"]) or None)
        return web.json_response(entry_of(bucket))
    call.principal.need_operator()
    need(call.context.replica.epoch, LEVEL)
    buckets, tenants = call.context.objects.buckets, call.context.accounts.tenants
    with unrestricted():
        bucket = await buckets.find(name, fresh=True)
        asked = Fields(given, "the bucket")
        limits, tenant = limits_in(asked, limits_of(bucket)), asked.text("tenant")
        asked.end()
        target = None if tenant is None else (await tenants.find(tenant)).id
        if limits != limits_of(bucket):
            bucket = await buckets.reconfigure(bucket, partial(_limited, limits))
        if target is not None and target != bucket.tenant:
            before, bucket = bucket.tenant, await buckets.set_tenant(name, target)
            try:
                await tenants.check_open(target)
            except NotFound:
                await buckets.set_tenant(name, before)
                raise
        return await _with_tenant(call, bucket)


async def create_bucket(call: Call, name: str) -> web.StreamResponse:
    """Create a bucket. The status is 201 if it is new, 200 if the sender's tenant has it already; the body's `shards`
    and `title` are then not applied. Raises Conflict if another tenant has the name."""
    call.only()
    wanted = await read_json(call)
    unknown = set(wanted).difference({"shards", "title"})
    if unknown:
        first = min(unknown)[:80]
        raise UnknownArgument(f"unknown field {first!r}; a bucket takes: shards, title", argument=first)
    shards = wanted.get("shards", DEFAULT_SHARDS)
    if type(shards) is not int:
        raise Invalid(f"shards must be a number, not {str(shards)[:80]}", code="InvalidArgument")
    title = _title(wanted.get("title"))
    if title:
        need(call.context.replica.epoch, 2)
    bucket, created = await call.context.accounts.tenants.create_bucket(
        call.context.objects.buckets, name, shards, more={TITLE: title} if title else None
    )
    return web.json_response(entry_of(bucket), status=201 if created else 200)


def _title(given: object) -> str:
    """Return a title from a request without spaces at its ends; "" for None. Raises Invalid."""
    if given is None:
        return ""
    if type(given) is not str or not given.isprintable() or len(given) > TITLE_CHARACTERS:
        raise Invalid(
            f"title is a text of up to {TITLE_CHARACTERS} printable characters", code="InvalidArgument"
        )
    return given.strip()


async def delete_bucket(call: Call, name: str) -> web.StreamResponse:
    """Delete a bucket of the sender's tenant. Raises Conflict if it still has objects, versions or delete markers.
    Unfinished uploads do not prevent the deletion."""
    call.only()
    await call.context.objects.buckets.delete(name)
    return web.Response(status=204)


def _limited(limits: Limits, bucket: Bucket) -> Bucket:
    """The bucket's record with these limits."""
    more = {**(bucket.more or {}), LIMITS: list(limits)}
    if limits == UNLIMITED:
        del more[LIMITS]
    return replace(bucket, more=more or None)


async def _with_tenant(call: Call, bucket: Bucket) -> web.Response:
    """Answer with a bucket and the name of its tenant, "" if the tenant is gone."""
    tenant = await call.context.accounts.tenants.fresh.get(bucket.tenant)
    return web.json_response(entry_of(bucket) | {"tenant": "" if tenant is None else tenant.name})


def entry_of(bucket: Bucket) -> dict[str, Any]:
    """A bucket as answers describe it."""
    return {
        "name": bucket.name,
        "created": iso_time(bucket.created_us),
        "shards": bucket.shards,
        "versioning": VERSIONING[bucket.versioning],
        "limits": limits_out(limits_of(bucket)),
        "encrypted": bucket.key_number != 0,
        "lock": None if (default := Default.of(bucket)) is None else default._asdict(),
    } | ({"title": bucket.more[TITLE]} if bucket.more and TITLE in bucket.more else {})
