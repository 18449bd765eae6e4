"""/v1/keys: access keys, with which programs act for a user. Users manage their own keys, operators all."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from peer.access.actions import Action
from peer.access.identity import check_policy, warning_about
from peer.accounts import records
from peer.accounts.keys import GRANTS_MOST, ID, SECRET_LEAST, SECRET_MOST, Given
from peer.accounts.policies import is_within, narrowing, need_within
from peer.accounts.tables import read_records
from peer.api.arguments import time_us
from peer.api.context import Call
from peer.api.declare import route
from peer.api.paging import PAGE_MOST, After, Limit, Next, next_of, start_of
from peer.api.policies import Names, Text
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.errors import Conflict, Denied, Invalid, NotFound

LIFETIME_MOST_S: Final = 100 * 366 * 86_400
Named: TypeAlias = Annotated[str, about("The access key, without its secret.")]


class Grant(Struct):
    """What an access key allows: to read keys, to write them, or both."""

    bucket: str | None = None
    """null: all buckets of the tenant."""
    prefix: str = ""
    """What the keys begin with."""
    read: bool = False
    write: bool = False


class AccessKey(Struct, kw_only=True):
    """An access key, without its secret."""

    access_key: Annotated[str, about(pattern=f"^{ID.pattern}$")]
    """20 characters of A-Z and 2-7, unless it was given."""
    user: str
    label: str
    created: Time
    expires: Time | None
    grants: list[Grant] | None
    """null: whatever the user may."""
    unlock: bool
    """Whether it may lift legal holds and bypass governance where it may write."""
    policies: list[str] | UnsetType = UNSET
    """One of these or `policy` must allow what it does. Missing if it has none, like the next two."""
    policy: str | UnsetType = UNSET
    """The text of a policy of its own."""
    made_by: str | UnsetType = UNSET
    """The key with policies that made it. It has the present limits of that key as well, and ends with it."""


class IssuedKey(AccessKey):
    """A new access key."""

    secret_key: str
    """Told only here."""
    warning: str | UnsetType = UNSET
    """That actions in its policy have no effect."""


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
    policies: Names = []
    """Narrow the key to what one of these, or `policy`, allows. A key with policies that makes it binds it, too."""
    policy: Text | None = None


class KeyToGive(Struct):
    user: str
    secret_key: Annotated[str, about("Printable ASCII.", minLength=SECRET_LEAST, maxLength=SECRET_MOST)]
    label: Annotated[str, about(maxLength=100)] | None = None
    lifetime_s: Annotated[float, Meta(ge=1, le=LIFETIME_MOST_S)] | None = None
    """Counted from the key's creation."""
    grants: Annotated[list[Grant], Meta(min_length=1, max_length=GRANTS_MOST)] | UnsetType | None = UNSET
    """All that the key allows. null: whatever the user may, as for a new key without it."""
    unlock: bool | None = None
    """With `grants`: lets the key lift legal holds and bypass governance where it may write."""
    policies: Names | None = None
    """Narrow the key to what one of these, or `policy`, allows."""
    policy: str | None = None
    """The text of a policy of its own; empty for none."""
    replace: bool = False
    """Change a key that exists and differs. What the body leaves out stays as it is."""
    plan: bool = False
    """Change nothing, and answer what would be."""


class GivenKey(AccessKey):
    """A key that was given."""

    new: bool
    changed: list[str]
    """The fields in which a key that existed was changed."""
    warning: str | UnsetType = UNSET
    """That the key has lost its last policy, or that actions in its own have no effect."""


@route("GET /v1/keys", "view_account", Action.Authenticated, errors=[404])
async def list_keys(
    call: Call,
    *,
    user: Annotated[str | None, about("For operators: the keys of this user.")] = None,
    all_: Annotated[bool, about("For operators: the keys of all users, a page at a time.")] = False,
    after: After = "",
    limit: Limit = PAGE_MOST,
) -> AccessKeys:
    """Your access keys. Operators may ask for those of others.

    A key with policies only finds itself and the keys that it binds."""
    accounts = call.context.accounts
    if not all_:
        owner = await _owner(call, user or "")
        keys = [key for key in await accounts.keys.of(owner.id) if is_within(key, call.principal)]
        return AccessKeys([_entry(key, owner.name) for key in keys], None)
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
    if body.policy is not None:
        check_policy(body.policy)
    policies = await accounts.policies.checked(owner.tenant, body.policies)
    limits = narrowing(call.principal, owner.tenant, policies, body.policy or "")
    issued = await accounts.keys.create(
        owner.id, body.label, until_us, narrowed, unlock=body.unlock, narrowing=limits
    )
    call.audit("key.create", f"{issued.key.id} of {owner.name}")
    fields = structs.asdict(_entry(issued.key, owner.name))
    return IssuedKey(**fields, secret_key=issued.secret, warning=_warning(body.policy))


@route(
    "PUT /v1/keys/{key}", "change_account", Action.Operate, what="the key",
    errors=[(409, "KeyTaken: the root key, another user's, or one that differs. KeyRevoked. TooManyKeys.")],
)  # fmt: skip
async def give_key(call: Call, access_key: Named, body: KeyToGive) -> GivenKey:
    """Give a user an access key with this id and secret, as a program has them already. For operators.

    Sent again, it changes nothing. A revoked key cannot be given again. Within 5 s every peer obeys a change.
    """
    accounts, sender = call.context.accounts, call.principal.access_key
    if not body.plan:
        call.audit("key.create", f"{access_key} of {body.user}")
    rights = None
    if body.grants is not UNSET:
        rights = None if body.grants is None else [_grant(one) for one in body.grants], body.unlock
    elif body.unlock is not None:
        raise Invalid("the key: unlock belongs to grants; give them, too", code="InvalidArgument")
    given = Given(
        access_key, records.NO_USER, body.secret_key, body.label, body.lifetime_s, rights, policy=body.policy
    )
    if body.policy:
        check_policy(body.policy)
    if await accounts.users.of_login(body.user) is None:
        try:
            await accounts.keys.give(given, plan=True)  # first say what creating the user would not mend
        except Conflict:
            if await accounts.users.of_login(body.user) is None:  # else both were created just now
                raise
    owner = await accounts.users.find(body.user)
    latest_us = (await accounts.keys.get(sender)).until_us if sender else 0
    if body.policies is not None:
        given = given._replace(policies=await accounts.policies.checked(owner.tenant, body.policies))
    key, is_new, changed, freed = await accounts.keys.give(
        given._replace(user=owner.id, tenant=owner.tenant),
        replace=body.replace,
        plan=body.plan,
        latest_us=latest_us,
    )
    if not body.plan and not is_new:
        call.audit("key.change", f"{access_key} of {owner.name}")
    answer = GivenKey(
        **structs.asdict(_entry(key, owner.name)), new=is_new, changed=changed, warning=_warning(body.policy)
    )
    if freed and key.grants is None:
        answer.warning = f"access key {key.id} has no policy any more, and may do whatever {owner.name} may"
    return answer


@route("GET /v1/keys/{key}", "view_account", Action.Authenticated)
async def get_key(call: Call, access_key: Named) -> AccessKey:
    """One access key. Only operators find those of others."""
    return _entry(*await find_key(call, access_key))


@route("DELETE /v1/keys/{key}", "change_account", Action.Authenticated, audit="key.revoke")
async def revoke_key(call: Call, access_key: Named) -> None:
    """Revoke an access key. Within 5 s no peer accepts it, nor the keys and links that it has made under a policy."""
    key, _ = await find_key(call, access_key)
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


async def find_key(call: Call, access_key: str) -> tuple[records.AccessKey, str]:
    """Return a key and its user's name. Only operators find the keys of others. Raises NotFound, and Denied for a
    sender that is limited by grants, or whose key has policies and does not bind this one."""
    accounts, principal = call.context.accounts, call.principal
    if not principal.operator:
        principal.need_user()
    key = await accounts.keys.get(access_key)
    if key.user != principal.caller.user and not principal.operator:
        raise NotFound(
            f"there is no access key {access_key[:80]!r}; `atoll key list` shows yours",
            code="NoSuchAccessKey",
        )
    need_within(key, principal)
    return key, (await accounts.users.get(key.user)).name


def _warning(policy: str | None) -> str | UnsetType:
    return (warning_about(policy) if policy else "") or UNSET


def _grant(asked: Grant) -> records.Grant:
    return records.Grant(asked.bucket or "", asked.prefix, asked.read, asked.write)


def _entry(key: records.AccessKey, user: str) -> AccessKey:
    grants = [Grant(one.bucket or None, one.prefix, one.read, one.write) for one in key.grants or ()]
    limits = key.narrowing
    return AccessKey(
        access_key=key.id,
        user=user,
        label=key.label,
        created=iso_time(key.created_us),
        expires=iso_time(key.until_us) if key.until_us else None,
        grants=None if key.grants is None else grants,
        unlock=key.unlock,
        policies=list(limits.policies) or UNSET,
        policy=limits.policy or UNSET,
        made_by=key.made_by or UNSET,
    )
