"""/v1/keys: access keys, with which programs act for a user. Users manage their own keys, operators all."""

from __future__ import annotations

from typing import Any, Final

from aiohttp import web

from peer.accounts.keys import GRANTS_MOST
from peer.accounts.records import AccessKey, Grant, User
from peer.accounts.tables import read_records
from peer.api.arguments import Fields, read_json, truth
from peer.api.context import Call
from peer.api.users import next_of, page_of
from peer.base.times import iso_time
from peer.errors import Denied, Invalid, NotFound
from peer.objects.names import check_bucket_name

PREFIX_BYTES: Final = 1024


async def list_keys(call: Call) -> web.StreamResponse:
    """List the sender's keys, including recently expired ones. Operators can ask for those of another user, or for a
    page of all keys. Raises Denied for an access key with grants, and Invalid if the root key asks for its own."""
    call.only("user", "all", "after", "limit")
    accounts = call.context.accounts
    if not truth(call, "all"):
        owner = await _owner(call, call.argument("user"))
        found = [_entry(key, owner.name) for key in await accounts.keys.of(owner.id)]
        return web.json_response({"keys": found, "next": None})
    if "user" in call.query:
        raise Invalid("give all or user, not both", code="InvalidArgument")
    call.principal.need_operator()
    start, limit = page_of(call)
    page = await accounts.keys.page(start, limit)
    users = await read_records(accounts.users.fresh.get, sorted({key.user for key in page.records}))
    names = {user.id: user.name for user in users if user is not None}
    found = [_entry(key, names[key.user]) for key in page.records if key.user in names]
    return web.json_response({"keys": found, "next": next_of(page.next)})


async def create_key(call: Call) -> web.StreamResponse:
    """Create a key for the sender. Operators can create one for another user. Only this answer has the secret. If the
    request is sent with an access key that expires, the new key expires with it by default. Asking for a later time
    raises Denied."""
    call.only()
    accounts = call.context.accounts
    asked = Fields(await read_json(call), "the key")
    user, label, until_us = asked.text("user"), asked.text("label"), asked.time_us("expires")
    grants, unlock = asked.objects("grants", GRANTS_MOST), asked.truth("unlock")
    asked.end()
    call.audit("key.create", user or call.principal.name)
    narrowed = None if grants is None else [_grant(one) for one in grants]
    owner = await _owner(call, user or "")
    if call.principal.access_key:
        mine = await accounts.keys.get(call.principal.access_key)
        until_us = until_us or mine.until_us
        if mine.until_us and until_us > mine.until_us:
            raise Denied(
                f"access key {mine.id} expires, and cannot make a key that expires later; sign in instead"
            )
    issued = await accounts.keys.create(owner.id, label or "", until_us or 0, narrowed, unlock=unlock)
    call.audit("key.create", f"{issued.key.id} of {owner.name}")
    return web.json_response(_entry(issued.key, owner.name) | {"secret_key": issued.secret}, status=201)


async def get_key(call: Call, access_key: str) -> web.StreamResponse:
    """Answer with a key, without its secret. Only operators find the keys of others."""
    call.only()
    return web.json_response(_entry(*await _find(call, access_key)))


async def revoke_key(call: Call, access_key: str) -> web.StreamResponse:
    """Delete a key of the sender; operators can delete any user's. A few seconds later no peer accepts it."""
    call.only()
    call.audit("key.revoke", access_key)
    key, _ = await _find(call, access_key)
    await call.context.accounts.keys.revoke(key.id)
    return web.Response(status=204)


async def _owner(call: Call, name: str) -> User:
    """Return the user with this name; for "" the sender. Only operators may name another user. Raises Denied, also for
    an access key with grants; NotFound; and Invalid if the root key gives no name."""
    users, principal = call.context.accounts.users, call.principal
    if name and (name != principal.name or not principal.caller.user):
        principal.need_operator()
        return await users.find(name)
    if not principal.caller.user:
        raise Invalid("the root key belongs to no user; name the user whose keys you mean", code="NotAUser")
    principal.need_user()
    return await users.get(principal.caller.user)


async def _find(call: Call, access_key: str) -> tuple[AccessKey, str]:
    """Return a key and its user's name. Only operators find the keys of others. Raises NotFound, and Denied for a
    sender that is limited by grants."""
    accounts, principal = call.context.accounts, call.principal
    if not principal.operator:
        principal.need_user()
    key = await accounts.keys.get(access_key)
    if key.user != principal.caller.user and not principal.operator:
        raise NotFound(
            f"there is no access key {access_key[:80]!r}; `atoll key list` shows yours",
            code="NoSuchAccessKey",
        )
    return key, (await accounts.users.get(key.user)).name


def _grant(asked: Fields) -> Grant:
    """Return a grant from a request. Raises Invalid."""
    bucket, prefix = asked.text("bucket") or "", asked.text("prefix") or ""
    read, write = asked.truth("read") or False, asked.truth("write") or False
    asked.end()
    if bucket:
        check_bucket_name(bucket)
    if len(prefix.encode()) > PREFIX_BYTES:
        raise Invalid(f"a prefix has at most {PREFIX_BYTES} bytes", code="InvalidArgument")
    if not (read or write):
        raise Invalid("a grant allows something: set read, write or both to true", code="InvalidArgument")
    return Grant(bucket, prefix, read, write)


def _entry(key: AccessKey, user: str) -> dict[str, Any]:
    """A key as answers describe it, without its secret."""
    grants = (
        None
        if key.grants is None
        else [{**one._asdict(), "bucket": one.bucket or None} for one in key.grants]
    )
    return {
        "access_key": key.id,
        "user": user,
        "label": key.label,
        "created": iso_time(key.created_us),
        "expires": iso_time(key.until_us) if key.until_us else None,
        "grants": grants,
        "unlock": key.unlock,
    }
