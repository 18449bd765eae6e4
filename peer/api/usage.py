"""GET /v1/usage: what tenants, users and buckets hold, and their limits."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.accounts.reports import UsageLine
from peer.api.arguments import truth
from peer.api.context import Call
from peer.http.urls import parse_int
from peer.objects.buckets import LIST_MOST


async def get_usage(call: Call) -> web.StreamResponse:
    """Answer with the usage of a page of the tenant's buckets; on the first page also with that of the sender and its
    tenant. An access key with grants gets only the buckets that they cover. With `all`, operators get the buckets of
    all tenants, and the `reports.TENANTS_MOST` largest tenants, but no users."""
    call.only("all", "after", "limit")
    reports = call.context.accounts.reports
    after = call.argument("after")
    limit = parse_int(call.argument("limit", str(LIST_MOST)), "limit", 1, LIST_MOST)
    if truth(call, "all"):
        call.principal.need_operator()
        report = await reports.for_operators(after, limit)
    else:
        report = await reports.for_sender(call.principal, after, limit)
    names = {tenant: (await reports.tenant(tenant)).name for tenant in {one for one, _ in report.buckets}}
    answer = {
        "tenants": [_entry(line) for line in report.tenants],
        "users": [_entry(line) for line in report.users],
        "buckets": [_entry(line) | {"tenant": names[tenant]} for tenant, line in report.buckets],
        "next": report.next,
        "complete": report.complete,
    }
    return web.json_response(answer)


def _entry(line: UsageLine) -> dict[str, Any]:
    """The usage of a tenant, user or bucket as answers describe it. A limit that is not set is None."""
    return {
        "name": line.name,
        "bytes": line.held.bytes,
        "objects": line.held.objects,
        "max_bytes": line.limits.bytes or None,
        "max_objects": line.limits.objects or None,
    }
