"""GET /v1/usage: what tenants, users and buckets hold, and their limits."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import After
from peer.identity.access.actions import Action
from peer.identity.accounts.quotas.reports import UsageLine
from peer.objects.buckets import MAX_LISTED


class Used(Struct):
    """The usage and the quotas of a tenant or user."""

    name: str
    bytes: int
    """The size of all versions of objects, and of the parts of unfinished uploads."""
    objects: int
    """The number of objects. Versions count as objects, and delete markers do not."""
    max_bytes: int | None
    """The quota of bytes; null if there is none."""
    max_objects: int | None
    """The quota of objects; null if there is none."""


class UsedBucket(Used):
    """The usage and the quotas of a bucket."""

    tenant: str
    """The tenant that owns the bucket."""
    saved_bytes: int
    """How much of `bytes` compression saves, before copies or an erasure code multiply the data. Quotas ignore the
    saving."""
    old_bytes: int | UnsetType = UNSET  # this and the next two need format level 7
    """How many of `bytes` are in versions that were replaced or deleted."""
    old_objects: int | UnsetType = UNSET
    """How many of `objects` are versions that were replaced or deleted."""
    part_bytes: int | UnsetType = UNSET
    """How many of `bytes` are in the parts of unfinished uploads."""


class Usage(Struct):
    """The usage of tenants, users and buckets."""

    tenants: list[Used]
    """Your tenant or, with all=true, the 1,000 tenants that hold most. Only on the first page."""
    users: list[Used]
    """Your user, with everything that you have stored. Only on the first page, and empty for the root key and with
    all=true."""
    buckets: list[UsedBucket]
    next: str | None
    """The `after` of the next page; null on the last page."""
    complete: bool
    """Whether everything was counted. Just after a start some peers are still counting."""


@route("GET /v1/usage", "view_usage", Action.ListAllMyBuckets, errors=[501])
async def get_usage(
    call: Call,
    *,
    all_: Annotated[bool, about("For operators: report on all tenants.")] = False,
    after: After = "",
    limit: Annotated[
        int, Meta(ge=1, le=MAX_LISTED), about("The maximum number of buckets on a page.")
    ] = MAX_LISTED,
) -> Usage:
    """Show how much your tenant, your user and your buckets hold, and their quotas.

    A restricted access key gets only the buckets that it may see, and no totals.
    """
    reports = call.context.accounts.reports
    if all_:
        call.context.gate.check(call.principal, Action.Operate)
        report = await reports.for_operators(after, limit)
    else:
        report = await reports.for_sender(
            call.principal, after, limit, call.permit.shows, totals=call.permit.shows_totals
        )
    names = {tenant: (await reports.tenant(tenant)).name for tenant in {owner for owner, _ in report.buckets}}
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
