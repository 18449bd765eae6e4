"""GET /v1/usage: what tenants, users and buckets hold, and their limits."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.access.actions import Action
from peer.accounts.quotas.reports import UsageLine
from peer.api.context import Call
from peer.api.declare import route
from peer.api.paging import After
from peer.base.shapes import about
from peer.objects.buckets import MAX_LISTED


class Used(Struct):
    """What a tenant or user holds, and may hold."""

    name: str
    bytes: int
    """Of all versions of objects, and of the parts of unfinished uploads."""
    objects: int
    """Versions count as objects, delete markers do not."""
    max_bytes: int | None
    """The limit; null for none."""
    max_objects: int | None
    """The limit; null for none."""


class UsedBucket(Used):
    """What a bucket holds, and may hold."""

    tenant: str
    """Whose it is."""
    saved_bytes: int
    """By how much compression shortens `bytes`, before copies or an erasure code multiply them. Limits ignore it."""
    old_bytes: int | UnsetType = UNSET
    """How many of `bytes` are in versions that were replaced or deleted. From format level 7 on, as are the next two."""
    old_objects: int | UnsetType = UNSET
    """How many of `objects` are such versions."""
    part_bytes: int | UnsetType = UNSET
    """How many of `bytes` are in the parts of unfinished uploads."""


class Usage(Struct):
    """The usage."""

    tenants: list[Used]
    """The own tenant; with all=true the 1,000 that hold most. Empty behind the first page."""
    users: list[Used]
    """Who asks, with all that this user has stored; empty for the root key, with all=true, and behind the first page."""
    buckets: list[UsedBucket]
    next: str | None
    """The name to go on behind; null at the end."""
    complete: bool
    """Whether everything was counted. Just after a start some peers are still counting."""


@route("GET /v1/usage", "view_usage", Action.ListAllMyBuckets, errors=[501])
async def get_usage(
    call: Call,
    *,
    all_: Annotated[bool, about("Of all tenants; for operators.")] = False,
    after: After = "",
    limit: Annotated[int, Meta(ge=1, le=MAX_LISTED), about("Most buckets of a page.")] = MAX_LISTED,
) -> Usage:
    """What the own tenant, user and buckets hold, and their limits.

    A key that may only do some things is told of the buckets that it may know, and of no totals.
    """
    reports = call.context.accounts.reports
    if all_:
        call.context.gate.check(call.principal, Action.Operate)
        report = await reports.for_operators(after, limit)
    else:
        report = await reports.for_sender(
            call.principal, after, limit, call.permit.shows, totals=call.permit.shows_totals
        )
    names = {tenant: (await reports.tenant(tenant)).name for tenant in {one for one, _ in report.buckets}}
    return Usage(
        tenants=[Used(*_figures(line)) for line in report.tenants],
        users=[Used(*_figures(line)) for line in report.users],
        buckets=[_bucket(line, names[tenant]) for tenant, line in report.buckets],
        next=report.next,
        complete=report.complete,
    )


def _bucket(line: UsageLine, tenant: str) -> UsedBucket:
    if line.old_and_parts is None:
        return UsedBucket(*_figures(line), tenant, line.saved_bytes)
    old, parts = line.old_and_parts
    return UsedBucket(*_figures(line), tenant, line.saved_bytes, old.bytes, old.objects, parts.bytes)


def _figures(line: UsageLine) -> tuple[str, int, int, int | None, int | None]:
    return (
        line.name,
        line.held.bytes,
        line.held.objects,
        line.limits.bytes or None,
        line.limits.objects or None,
    )
