"""/v1/targets: the webhooks that rules of buckets may name. Operators create them. Other users see the names of those
that their buckets may use."""

import json
import secrets
from typing import Annotated
from urllib.parse import urlsplit

from msgspec import UNSET, Struct, UnsetType

from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.health.alerts.service import TEST_TARGET
from peer.identity.access.actions import Action
from peer.identity.accounts.records import OPERATORS_TENANT
from peer.identity.accounts.tables import Page
from peer.objects.callers import OPERATORS
from peer.services.notifications import targets as stored

TargetName = Annotated[str, about("The name of a webhook target.")]
Local = Annotated[
    bool, about("Whether the webhook may have an address of the peers' own machines, or a link-local one.")
]
Owner = Annotated[str | None, about("The tenant whose buckets may use the webhook; null for all tenants.")]


class Target(Struct):
    """A webhook that buckets may notify. Only operators see more than its name."""

    name: str
    url: str | UnsetType = UNSET
    local: Local | UnsetType = UNSET
    tenant: Owner | UnsetType = UNSET
    created: Time | UnsetType = UNSET


class Targets(Struct):
    """A page of targets, in no particular order."""

    targets: list[Target]
    next: Next


class TargetToCreate(Struct):
    name: Annotated[str, about(pattern="^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")]
    url: Annotated[str, about(maxLength=2048)]
    """An http:// or https:// URL without a user or a fragment. Its host name must resolve now."""
    local: Local = False
    tenant: Owner = None


class NewTarget(Struct):
    """The new webhook target, with its secret."""

    name: str
    url: str
    local: Local
    tenant: Owner
    created: Time
    secret: str
    """The secret that signs the notifications, as Standard Webhooks specifies. No later answer contains it."""


class Delivery(Struct):
    """The result of sending the test event."""

    delivered: bool
    problem: str
    """Why the target did not accept the event; empty if it did."""


@route("GET /v1/targets", "view_account", Action.Authenticated)
async def list_targets(call: Call, *, after: After = "", limit: Limit = MAX_PAGE_SIZE) -> Targets:
    """List the webhook targets that the notification rules of your buckets may name.

    Operators get all targets, with their addresses.
    """
    if call.principal.operator:
        page = await call.context.targets.page(decode_cursor(after), limit)
        entries = [
            Target(t.name, t.url, t.local, await _tenant(call, t), iso_time(t.created_us))
            for t in page.records
        ]
    else:
        page = await _usable_targets(call, decode_cursor(after), limit)
        entries = [Target(t.name) for t in page.records]
    return Targets(entries, encode_cursor(page.next))


async def _usable_targets(call: Call, start: bytes, limit: int) -> Page[stored.Target]:
    """A page of the targets that the sender's tenant may use. `next` is one of those too, so no other names leak."""
    usable: list[stored.Target] = []
    cursor: bytes | None = start
    while cursor is not None and len(usable) <= limit:
        targets, cursor = await call.context.targets.page(cursor)
        usable += [target for target in targets if target.serves(call.principal.caller.tenant)]
    return Page(usable[:limit], usable[limit].name.encode() if len(usable) > limit else None)


@route(
    "POST /v1/targets", "change_account", Action.Operate, status=201, what="the target",
    errors=[404, (409, "TargetExists: a target of this name exists.")],
)  # fmt: skip
async def create_target(call: Call, body: TargetToCreate) -> NewTarget:
    """Allow a webhook as a target of notifications. Only this answer has the secret that signs them."""
    call.audit("target.create", body.name)
    tenant = None if body.tenant is None else (await call.context.accounts.tenants.find(body.tenant)).id
    new, secret = await call.context.targets.create(body.name, body.url, local=body.local, tenant=tenant)
    call.audit_detail = f"at {urlsplit(new.url).hostname}"  # the rest of a webhook's URL is often its secret
    return NewTarget(new.name, new.url, new.local, await _tenant(call, new), iso_time(new.created_us), secret)


@route("DELETE /v1/targets/{target}", "change_account", Action.Operate, audit="target.delete")
async def delete_target(call: Call, name: TargetName) -> None:
    """Delete a webhook target.

    Events that wait for the target are dropped a moment later, unless it has been created again by then.
    """
    await call.context.targets.delete(name)


@route("POST /v1/targets/{target}/test", "change_account", Action.Operate)
async def test_target(call: Call, name: TargetName) -> Delivery:
    """Send an `s3:TestEvent` from the answering peer to a webhook target.

    With the name `@alert`, the peer sends a test message to the receivers of its `--alert` instead.
    """
    if name == TEST_TARGET:
        problem = await call.context.alerts.send_test()
        return Delivery(not problem, problem)
    targets = call.context.targets
    target = await targets.find(name)
    time = iso_time(call.context.replica.env.wall_us())
    event = {"Service": "Atoll", "Event": "s3:TestEvent", "Time": time, "RequestId": call.id}
    problem = await targets.send(target, f"test_{secrets.token_hex(16)}", json.dumps(event).encode())
    return Delivery(not problem, problem)


async def _tenant(call: Call, target: stored.Target) -> str | None:
    """The name of a target's tenant; its id in hex if it is gone, and None if the target serves all."""
    if target.tenant is None:
        return None
    owner = await call.context.accounts.tenants.get(target.tenant)
    return (
        OPERATORS_TENANT.name if target.tenant == OPERATORS else owner.name if owner else target.tenant.hex()
    )
