"""/v1/targets: the webhooks that rules of buckets may name. Operators create them. Other users see the names of those
that their buckets may use."""

from __future__ import annotations

import json
import secrets
from typing import Any

from aiohttp import web

from peer.accounts.records import FOUNDERS
from peer.accounts.tables import Page
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.users import next_of, page_of
from peer.base.times import iso_time
from peer.notifications.targets import Target
from peer.objects.callers import OPERATORS


async def list_targets(call: Call) -> web.StreamResponse:
    """List a page of targets, in no particular order. Users other than operators get only the names, of the targets
    that serve their tenant."""
    call.only("after", "limit")
    start, limit = page_of(call)
    if call.principal.operator:
        page = await call.context.targets.page(start, limit)
        found = [await _entry(call, target) for target in page.records]
    else:
        page = await _serving(call, start, limit)
        found = [{"name": target.name} for target in page.records]
    return web.json_response({"targets": found, "next": next_of(page.next)})


async def _serving(call: Call, start: bytes, limit: int) -> Page[Target]:
    """Return a page of the targets that serve the sender's tenant. Its `next` is such a target, too, so the sender
    learns no names of others."""
    found: list[Target] = []
    rest: bytes | None = start
    while rest is not None and len(found) <= limit:
        targets, rest = await call.context.targets.page(rest)
        found += [target for target in targets if target.serves(call.principal.caller.tenant)]
    return Page(found[:limit], found[limit].name.encode() if len(found) > limit else None)


async def create_target(call: Call) -> web.StreamResponse:
    """Create a webhook target, for one tenant or for all. Only this answer has the secret with which its events are
    signed."""
    call.only()
    call.principal.need_operator()
    asked = Fields(await read_json(call), "the target")
    name, url = asked.need("name"), asked.need("url")
    local, owner = asked.truth("local") or False, asked.text("tenant")
    asked.end()
    call.audit("target.create", name)
    tenant = None if owner is None else (await call.context.accounts.tenants.find(owner)).id
    target, secret = await call.context.targets.create(name, url, local=local, tenant=tenant)
    return web.json_response(await _entry(call, target) | {"secret": secret}, status=201)


async def delete_target(call: Call, name: str) -> web.StreamResponse:
    """Delete a target. Events that wait for it are dropped a moment later, unless it is created again by then."""
    call.only()
    call.audit("target.delete", name)
    await call.context.targets.delete(name)
    return web.Response(status=204)


async def test_target(call: Call, name: str) -> web.StreamResponse:
    """Send an `s3:TestEvent` from this peer, and answer whether the target accepted it."""
    call.only()
    targets = call.context.targets
    target = await targets.find(name)
    time = iso_time(call.context.replica.env.wall_us())
    event = {"Service": "Atoll", "Event": "s3:TestEvent", "Time": time, "RequestId": call.id}
    problem = await targets.send(target, f"test_{secrets.token_hex(16)}", json.dumps(event).encode())
    return web.json_response({"delivered": not problem, "problem": problem})


async def _entry(call: Call, target: Target) -> dict[str, Any]:
    """A target as answers to operators describe it. `tenant` is None if it serves all tenants, and the id in hex if its
    tenant is gone."""
    tenant = None
    if target.tenant is not None:
        found = await call.context.accounts.tenants.get(target.tenant)
        tenant = FOUNDERS.name if target.tenant == OPERATORS else found.name if found else target.tenant.hex()
    return {
        "name": target.name,
        "url": target.url,
        "local": target.local,
        "tenant": tenant,
        "created": iso_time(target.created_us),
    }
