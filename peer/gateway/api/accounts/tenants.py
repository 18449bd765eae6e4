"""/v1/tenants: the owners of buckets. For operators."""

from typing import Annotated

from msgspec import Struct

from atoll.errors import Conflict, invalid_argument
from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.identity.access.actions import Action
from peer.identity.accounts.records import ACTIVE, DISABLED, OPERATORS_TENANT, differing, updated
from peer.identity.accounts.removal import delete_tenant as remove
from peer.identity.accounts.schema import (
    TENANT_FIELDS,
    Tenant,
    TenantChange,
    TenantToCreate,
    requested,
    shown,
)
from peer.identity.accounts.wording import quota_words, state_words
from peer.objects.callers import OPERATORS

TenantName = Annotated[str, about("A tenant's name.")]


class Tenants(Struct):
    """A page of tenants. Without `search`, they are in no particular order."""

    tenants: list[Tenant]
    next: Next


@route("GET /v1/tenants", "view_account", Action.Operate)
async def list_tenants(
    call: Call,
    *,
    after: After = "",
    limit: Limit = MAX_PAGE_SIZE,
    search: Annotated[
        str | None, about("List only tenants whose name contains this text, sorted by name.")
    ] = None,
) -> Tenants:
    """List the tenants, a page at a time.

    The tenant of the operators comes first on the first page, and does not count towards `limit`.
    """
    tenants, start = call.context.accounts.tenants, decode_cursor(after)
    page = await (tenants.page(start, limit) if search is None else tenants.search(search, start, limit))
    listed = [tenant for tenant in page.records if tenant.id != OPERATORS]
    if not start and (search or "").strip().casefold() in OPERATORS_TENANT.name:
        listed.insert(0, await tenants.get(OPERATORS) or OPERATORS_TENANT)
    return Tenants([shown(Tenant, tenant) for tenant in listed], encode_cursor(page.next))


@route(
    "POST /v1/tenants", "change_account", Action.Operate, status=201, what="the tenant",
    errors=[(409, "NameTaken: a tenant of this name exists.")],
)  # fmt: skip
async def create_tenant(call: Call, body: TenantToCreate) -> Tenant:
    """Create a tenant."""
    call.audit("tenant.create", body.name)
    tenant = await call.context.accounts.tenants.create(body.name, **requested(body, TENANT_FIELDS))
    call.audit_detail = f"({quota_words(tenant.limits)})"
    return shown(Tenant, tenant)


@route("GET /v1/tenants/{tenant}", "view_account", Action.Operate)
async def get_tenant(call: Call, name: TenantName) -> Tenant:
    """Show one tenant."""
    return shown(Tenant, await call.context.accounts.tenants.find(name))


@route(
    "PATCH /v1/tenants/{tenant}", "change_account", Action.Operate, what="the tenant", audit="tenant.change",
    errors=[(409, "OwnAccount: operators cannot disable their own tenant.")],
)  # fmt: skip
async def change_tenant(call: Call, name: TenantName, body: TenantChange) -> Tenant:
    """Change the given fields of a tenant.

    The users of a disabled tenant are refused within 5 s. Its buckets stay.
    """
    tenants = call.context.accounts.tenants
    tenant = await tenants.find(name)
    state = body.state or tenant.state
    if state != tenant.state and state not in (ACTIVE, DISABLED):
        raise invalid_argument(f"the state is {ACTIVE} or {DISABLED}, not {state[:80]!r}")
    if state != ACTIVE and tenant.id == call.principal.caller.tenant:
        raise Conflict("this is your own tenant; you would lock yourself out", code="OwnAccount", status=409)
    # Change only these fields: since the record was read, a deletion may have marked the tenant (TENANT-1).
    changes = differing(tenant, requested(body, TENANT_FIELDS, tenant.limits) | {"state": state})
    details = [state_words(state)] if "state" in changes else []
    details += [quota_words(changes["limits"])] if "limits" in changes else []
    call.audit_detail = "; ".join(details) or "nothing new"
    return shown(Tenant, await tenants.change(tenant.id, lambda current: updated(current, changes)))


@route(
    "DELETE /v1/tenants/{tenant}", "change_account", Action.Operate, audit="tenant.delete",
    errors=[(409, "TenantNotEmpty: the tenant still has users or buckets.")],
)  # fmt: skip
async def delete_tenant(call: Call, name: TenantName) -> None:
    """Delete a tenant that has neither users nor buckets. The tenant of the operators cannot be deleted."""
    accounts = call.context.accounts
    await remove(accounts, call.objects.buckets, await accounts.tenants.find(name))
