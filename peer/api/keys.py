"""/v1/keys: access keys, with which programs act for a user. Users manage their own keys, operators all."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

from msgspec import Meta, Struct, structs

from peer.access.actions import Action
from peer.accounts import records
from peer.accounts.keys import GRANTS_MOST
from peer.accounts.tables import read_records
from peer.api.arguments import time_us
from peer.api.context import Call
from peer.api.declare import route
from peer.api.paging import PAGE_MOST, After, Limit, Next, next_of, start_of
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.errors import Denied, Invalid, NotFound
from peer.objects.names import check_bucket_name

PREFIX_BYTES: Final = 1024
Named: TypeAlias = Annotated[str, about("The access key, without its secret.")]


class Grant(Struct):
    """What an access key allows: to read keys, to write them, or both."""

    bucket: str | None = None
    """null: all buckets of the tenant."""
    prefix: str = ""
    """What the keys begin with."""
    read: bool = False
    write: bool = False


class AccessKey(Struct):
    """An access key, without its secret."""

    access_key: Annotated[str, about(pattern="^[A-Z2-7]{20}$")]
    user: str
    label: str
    created: Time
    expires: Time | None
    grants: list[Grant] | None
    """null: whatever the user may."""
    unlock: bool
    """Whether it may lift legal holds and bypass governance where it may write."""


class IssuedKey(AccessKey):
    """A new access key."""

    secret_key: str
    """Told only here."""


class AccessKeys(Struct):
    """Access keys, also those that have just expired."""

    keys: list[AccessKey]
    next: Next


class KeyToCreate(Struct):
    user: str = ""
    """For operators: whose key it is to be."""
    label: Annotated[str, about(maxLength=100)] = ""
    expires: Annotated[str, about(format="date-time")] | None = None
    """With a time zone. Without it the key does not expire; one that is made by a key which does expires with that."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=GRANTS_MOST)] | None = None
    """All that the key allows. Without it: whatever the user may."""
    unlock: bool | None = None
    """Lets a key with grants lift legal holds and bypass governance where it may write. Other keys always may."""


@route("GET /v1/keys", "view_account", Action.Authenticated, errors=[404])
async def list_keys(
    call: Call,
    *,
    user: Annotated[str | None, about("For operators: the keys of this user.")] = None,
    all_: Annotated[bool, about("For operators: the keys of all users, a page at a time.")] = False,
    after: After = "",
    limit: Limit = PAGE_MOST,
) -> AccessKeys:
    """Your access keys. Operators may ask for those of others."""
    accounts = call.context.accounts
    if not all_:
        owner = await _owner(call, user or "")
        return AccessKeys([_entry(key, owner.name) for key in await accounts.keys.of(owner.id)], None)
    if user is not None:
        raise Invalid("give all or user, not both", code="InvalidArgument")
    call.context.gate.check(call.principal, Action.Operate)
    page = await accounts.keys.page(start_of(after), limit)
    users = await read_records(accounts.users.fresh.get, sorted({key.user for key in page.records}))
    names = {one.id: one.name for one in users if one is not None}
    found = [_entry(key, names[key.user]) for key in page.records if key.user in names]
    return AccessKeys(found, next_of(page.next))


@route(
    "POST /v1/keys", "change_account", Action.Authenticated, status=201, what="the key",
    errors=[404, (409, "TooManyKeys: a user has at most 100.")],
)  # fmt: skip
async def create_key(call: Call, body: KeyToCreate) -> IssuedKey:
    """Make an access key, with which programs act for you. Operators may make one for somebody else."""
    accounts = call.context.accounts
    until_us = 0 if body.expires is None else time_us(body.expires, "the key: expires")
    call.audit("key.create", body.user or call.principal.name)
    narrowed = None if body.grants is None else [_grant(one) for one in body.grants]
    owner = await _owner(call, body.user)
    if call.principal.access_key:
        mine = await accounts.keys.get(call.principal.access_key)
        until_us = until_us or mine.until_us
        if mine.until_us and until_us > mine.until_us:
            raise Denied(
                f"access key {mine.id} expires, and cannot make a key that expires later; sign in instead"
            )
    issued = await accounts.keys.create(owner.id, body.label, until_us, narrowed, unlock=body.unlock)
    call.audit("key.create", f"{issued.key.id} of {owner.name}")
    return IssuedKey(**structs.asdict(_entry(issued.key, owner.name)), secret_key=issued.secret)


@route("GET /v1/keys/{key}", "view_account", Action.Authenticated)
async def get_key(call: Call, access_key: Named) -> AccessKey:
    """One access key. Only operators find those of others."""
    return _entry(*await _find(call, access_key))


@route("DELETE /v1/keys/{key}", "change_account", Action.Authenticated, audit="key.revoke")
async def revoke_key(call: Call, access_key: Named) -> None:
    """Revoke an access key. Within 5 s no peer accepts it."""
    key, _ = await _find(call, access_key)
    await call.context.accounts.keys.revoke(key.id)


async def _owner(call: Call, name: str) -> records.User:
    """Return the user with this name; for "" the sender. Only operators may name another user. Raises Denied, also for
    an access key with grants; NotFound; and Invalid if the root key gives no name."""
    users, principal = call.context.accounts.users, call.principal
    if name and (name != principal.name or not principal.caller.user):
        call.context.gate.check(principal, Action.Operate)
        return await users.find(name)
    if not principal.caller.user:
        raise Invalid("the root key belongs to no user; name the user whose keys you mean", code="NotAUser")
    principal.need_user()
    return await users.get(principal.caller.user)


async def _find(call: Call, access_key: str) -> tuple[records.AccessKey, str]:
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


def _grant(asked: Grant) -> records.Grant:
    if asked.bucket:
        check_bucket_name(asked.bucket)
    if len(asked.prefix.encode()) > PREFIX_BYTES:
        raise Invalid(f"a prefix has at most {PREFIX_BYTES} bytes", code="InvalidArgument")
    if not (asked.read or asked.write):
        raise Invalid("a grant allows something: set read, write or both to true", code="InvalidArgument")
    return records.Grant(asked.bucket or "", asked.prefix, asked.read, asked.write)


def _entry(key: records.AccessKey, user: str) -> AccessKey:
    grants = [Grant(one.bucket or None, one.prefix, one.read, one.write) for one in key.grants or ()]
    return AccessKey(
        access_key=key.id,
        user=user,
        label=key.label,
        created=iso_time(key.created_us),
        expires=iso_time(key.until_us) if key.until_us else None,
        grants=None if key.grants is None else grants,
        unlock=key.unlock,
    )
