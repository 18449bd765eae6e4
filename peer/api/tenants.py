"""/v1/tenants: the owners of buckets. For operators."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.accounts.records import ACTIVE, DISABLED, FOUNDERS, Tenant
from peer.accounts.removal import delete_tenant as remove
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.limits import limits_in, limits_out
from peer.api.users import next_of, page_of
from peer.base.times import iso_time
from peer.errors import Conflict, Invalid
from peer.objects.callers import OPERATORS


async def list_tenants(call: Call) -> web.StreamResponse:
    """List a page of tenants, in no particular order. With `search`, list those whose name contains that text, sorted
    by name. If the operators' tenant is listed, it leads the first page, and does not count towards `limit`."""
    call.only("after", "limit", "search")
    tenants, text = call.context.accounts.tenants, call.query.get("search")
    start, limit = page_of(call)
    page = await (tenants.page(start, limit) if text is None else tenants.search(text, start, limit))
    found = [tenant for tenant in page.records if tenant.id != OPERATORS]
    if not start and (text or "").strip().casefold() in FOUNDERS.name:
        found.insert(0, await tenants.get(OPERATORS) or FOUNDERS)
    return web.json_response({"tenants": [_entry(one) for one in found], "next": next_of(page.next)})


async def create_tenant(call: Call) -> web.StreamResponse:
    """Create a tenant with the body's name and limits. Raises Conflict if the name is taken."""
    call.only()
    asked = Fields(await read_json(call), "the tenant")
    name, limits = asked.need("name"), limits_in(asked)
    asked.end()
    call.audit("tenant.create", name)
    tenant = await call.context.accounts.tenants.create(name, limits)
    return web.json_response(_entry(tenant), status=201)


async def get_tenant(call: Call, name: str) -> web.StreamResponse:
    """Answer with a tenant's state and limits. Raises NotFound."""
    call.only()
    return web.json_response(_entry(await call.context.accounts.tenants.find(name)))


async def change_tenant(call: Call, name: str) -> web.StreamResponse:
    """Change a tenant's limits or state. The users of a disabled tenant are refused, and its buckets stay. Raises
    Conflict if the sender would disable its own tenant."""
    call.only()
    call.audit("tenant.change", name)
    tenants = call.context.accounts.tenants
    tenant = await tenants.find(name)
    asked = Fields(await read_json(call), "the tenant")
    state, limits = asked.text("state") or tenant.state, limits_in(asked, tenant.limits)
    asked.end()
    if state != tenant.state and state not in (ACTIVE, DISABLED):
        raise Invalid(f"the state is {ACTIVE} or {DISABLED}, not {state[:80]!r}", code="InvalidArgument")
    if state != ACTIVE and tenant.id == call.principal.caller.tenant:
        raise Conflict("this is your own tenant; you would lock yourself out", code="OwnAccount", status=409)
    wanted: dict[str, Any] = {"state": state, "limits": limits}
    changes = {name: value for name, value in wanted.items() if value != getattr(tenant, name)}
    # Change only these fields: since the record was read, a deletion may have marked the tenant (TENANT-1).
    tenant = await tenants.change(tenant.id, lambda now: now._replace(**changes))
    return web.json_response(_entry(tenant))


async def delete_tenant(call: Call, name: str) -> web.StreamResponse:
    """Delete a tenant that has no users and buckets. Raises Conflict if it has any, and Denied for the operators'
    tenant."""
    call.only()
    call.audit("tenant.delete", name)
    accounts = call.context.accounts
    await remove(accounts, call.context.objects.buckets, await accounts.tenants.find(name))
    return web.Response(status=204)


def _entry(tenant: Tenant) -> dict[str, Any]:
    """A tenant as answers describe it."""
    return {
        "name": tenant.name,
        "state": tenant.state,
        "created": iso_time(tenant.created_us),
        "limits": limits_out(tenant.limits),
    }
