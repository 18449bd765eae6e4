"""/v1/users: the people who can sign in. For operators."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from aiohttp import web

from peer.accounts.names import check_email, check_phone
from peer.accounts.records import ACTIVE, DISABLED, NEW, OPERATOR, USER, User
from peer.accounts.removal import delete_user as remove
from peer.accounts.removal import leave
from peer.accounts.signin import LINK_S
from peer.accounts.tables import read_records
from peer.accounts.throttles import signed_in_us
from peer.accounts.users import NewUser, check_role
from peer.api.arguments import Fields, read_json
from peer.api.context import Call, links_url
from peer.api.limits import limits_in, limits_out
from peer.api.objects import operation_of
from peer.base.times import SECOND_US, iso_time
from peer.errors import Conflict, Invalid
from peer.http.urls import parse_int
from peer.objects.callers import OPERATORS

PAGE_MOST: Final = 1000


async def list_users(call: Call) -> web.StreamResponse:
    """List a page of all users, or of those of a tenant, in no particular order. A page may be short or empty although
    more follow. Users who were not activated in time are left out (`Users.is_stale`).

    With `search` instead of `tenant`, list those whose name contains that text, sorted by name, then those whose email
    address does.
    """
    call.only("tenant", "after", "limit", "search")
    accounts = call.context.accounts
    start, limit = page_of(call)
    if "search" in call.query:
        if "tenant" in call.query:
            raise Invalid("give search or tenant, not both", code="InvalidArgument")
        hits = await accounts.users.search(call.argument("search"), start, limit)
        return web.json_response({"users": await _entries(call, hits.records), "next": next_of(hits.next)})
    tenant = await accounts.tenants.find(call.argument("tenant")) if "tenant" in call.query else None
    page = await accounts.users.page(start, limit)
    found = [
        user
        for user in page.records
        if (tenant is None or user.tenant == tenant.id) and not accounts.users.is_stale(user)
    ]
    return web.json_response({"users": await _entries(call, found), "next": next_of(page.next)})


async def create_user(call: Call) -> web.StreamResponse:
    """Create a user, who can sign in at once if there is a password. Unless the body names a tenant, the user gets a
    new one of its own; an operator joins the operators' tenant. Raises Conflict if the name or the email address is
    taken."""
    call.only()
    accounts = call.context.accounts
    asked = Fields(await read_json(call), "the user")
    name, tenant = asked.need("name"), asked.text("tenant")
    new = NewUser(
        name, asked.text("email") or "", asked.text("phone") or "", asked.text("password") or "",
        asked.text("role") or USER, limits=limits_in(asked), operation=operation_of(call.request.headers),
    )  # fmt: skip
    asked.end()
    call.audit("user.create", name)
    if tenant is not None:
        new = new._replace(tenant=(await accounts.tenants.find(tenant)).id)
    user = await accounts.users.create(new)
    return web.json_response((await _entries(call, [user]))[0], status=201)


async def get_user(call: Call, name: str) -> web.StreamResponse:
    """Answer with the user of this name. Raises NotFound."""
    call.only()
    return await _answer(call, await call.context.accounts.users.find(name))


async def change_user(call: Call, name: str) -> web.StreamResponse:
    """Change the fields that the body names. `reset_factors` switches all second factors off, and `end_sessions` signs
    the user out everywhere. This takes several writes, so after an error some changes may have been made.

    An operator who loses that role moves from the operators' tenant to a new one, unless the body names a tenant. A
    tenant that was made for the user is deleted if the user leaves it empty. Raises Conflict if the sender would demote
    or disable itself.
    """
    call.only()
    call.audit("user.change", name)
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    asked = Fields(await read_json(call), "the user")
    email, phone, role = asked.text("email"), asked.text("phone"), asked.text("role")
    state, tenant, limits = asked.text("state"), asked.text("tenant"), limits_in(asked, user.limits)
    factors = () if asked.truth("reset_factors") else user.factors
    ends = asked.truth("end_sessions")
    asked.end()
    # Check everything before anything changes.
    email = None if email is None else check_email(email)
    phone = user.phone if phone is None else check_phone(phone)
    role = check_role(role or user.role)
    if state not in (None, ACTIVE, DISABLED):
        raise Invalid(f"the state is {ACTIVE} or {DISABLED}, not {state[:80]!r}", code="InvalidArgument")
    if role != OPERATOR or state == DISABLED:
        _check_other(call, user)
    target = None if tenant is None else (await accounts.tenants.find(tenant)).id
    if email is not None:
        user = await accounts.users.set_email(user, email)
    if role != OPERATOR and (user.role, user.tenant, target) == (OPERATOR, OPERATORS, None):
        user = await accounts.users.demote(user)
    wanted: dict[str, Any] = {"phone": phone, "role": role, "limits": limits, "factors": factors}
    changes = {name: value for name, value in wanted.items() if value != getattr(user, name)}
    if changes:  # only these: other fields may have changed since the record was read
        user = await accounts.users.change(user.id, lambda now: now._replace(**changes))
    if state == ACTIVE and user.state == NEW:
        user = await accounts.users.activate(user.id)
    elif state is not None and state != user.state:
        user = await accounts.users.set_state(user.id, state)
    if ends:
        user = await accounts.users.sign_out_everywhere(user.id)
    if target is not None and target != user.tenant:
        before, user = user, await accounts.users.set_tenant(user, target)
        await leave(accounts, call.context.objects.buckets, before)
    return await _answer(call, user)


async def set_password(call: Call, name: str) -> web.StreamResponse:
    """Set a user's password, which ends all its sessions."""
    call.only()
    call.audit("user.password", name)
    asked = Fields(await read_json(call), "the body")
    password = asked.need("password")
    asked.end()
    users = call.context.accounts.users
    await users.set_password(await users.find(name), password)
    return web.Response(status=204)


async def make_link(call: Call, name: str) -> web.StreamResponse:
    """Answer with a URL that signs a user in once, within LINK_S seconds, without the password. A second factor is
    still asked for. The secret follows the `#`, because browsers do not send that part to a server. Raises Denied if
    the account cannot be used."""
    call.only()
    call.audit("user.link", name)
    Fields(await read_json(call), "the body").end()
    accounts = call.context.accounts
    ticket = await accounts.signin.make_link(await accounts.users.find(name))
    until_us = call.context.replica.env.wall_us() + LINK_S * SECOND_US
    return web.json_response(
        {"url": f"{links_url(call)}/#/~in/{ticket}", "expires": iso_time(until_us)},
        status=201,
        headers={"Cache-Control": "no-store"},
    )


async def delete_user(call: Call, name: str) -> web.StreamResponse:
    """Delete a user with all its access keys, sessions and share links. A tenant that was made for the user is deleted
    too, if it is empty then. Buckets belong to the tenant and stay. Raises Conflict if the user is the sender."""
    call.only()
    call.audit("user.delete", name)
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    _check_other(call, user)
    await remove(accounts, call.context.objects.buckets, user)
    return web.Response(status=204)


def page_of(call: Call) -> tuple[bytes, int]:
    """The cursor (b"" for the first page) and the page size, from the query's `after` and `limit`. Raises Invalid."""
    limit = parse_int(call.argument("limit", str(PAGE_MOST)), "limit", 1, PAGE_MOST)
    try:
        return bytes.fromhex(call.argument("after")), limit
    except ValueError:
        raise Invalid("after is the value of next from the page before", code="InvalidArgument") from None


def next_of(start: bytes | None) -> str | None:
    """The field `next` of a page: the next page's cursor `start` in hex; None at the end."""
    return None if start is None else start.hex()


async def tenants_of(call: Call, users: Sequence[User]) -> dict[bytes, str]:
    """Tenant id -> name, for the tenants of these users that still exist."""
    tenants = await read_records(
        call.context.accounts.tenants.fresh.get, sorted({user.tenant for user in users})
    )
    return {one.id: one.name for one in tenants if one is not None}


async def _entries(call: Call, users: Sequence[User]) -> list[dict[str, Any]]:
    """The users as answers describe them, after looking up the names of their tenants."""
    names = await tenants_of(call, users)
    return [_entry(user, names.get(user.tenant, "")) for user in users]


async def _answer(call: Call, user: User) -> web.Response:
    """Answer with the user as JSON, after looking up the name of its tenant."""
    return web.json_response((await _entries(call, [user]))[0])


def _entry(user: User, tenant: str) -> dict[str, Any]:
    """A user as answers describe it. `tenant` is the name of its tenant. The field `password` says only whether it has
    one."""
    return {
        "name": user.name,
        "email": user.email,
        "phone": user.phone,
        "role": user.role,
        "tenant": tenant,
        "state": user.state,
        "created": iso_time(user.created_us),
        "signed_in": iso_time(at_us) if (at_us := signed_in_us(user)) else None,
        "limits": limits_out(user.limits),
        "password": bool(user.password),
        "factors": list(user.factors),
    }


def _check_other(call: Call, user: User) -> None:
    """Raise Conflict if `user` is the sender: operators must not lock themselves out."""
    if user.id == call.principal.caller.user:
        raise Conflict(
            "you would lock yourself out; ask another operator, or use the root key",
            code="OwnAccount",
            status=409,
        )
