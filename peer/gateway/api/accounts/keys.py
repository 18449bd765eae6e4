"""/v1/keys: access keys, with which programs act for a user. Users manage their own keys, operators all."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import UNSET, Struct, UnsetType

from atoll.errors import Conflict, Denied, Invalid, NotFound, invalid_argument
from peer.base.shapes import about
from peer.base.times import iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.identity.access.actions import Action
from peer.identity.access.identity import check_policy, warning_about
from peer.identity.access.vocabulary import LIST_KEYS, MAKE_KEY, REVOKE_KEY
from peer.identity.accounts import records
from peer.identity.accounts.keys import Given, Made
from peer.identity.accounts.policies import is_within, narrowing, need_within
from peer.identity.accounts.schema import AccessKey, GivenKey, Grant, IssuedKey, KeyToCreate, KeyToGive, shown
from peer.identity.accounts.tables import in_batches

AccessKeyId = Annotated[str, about("The access key, without its secret.")]


class AccessKeys(Struct):
    """A list of access keys, including those that have expired recently."""

    keys: list[AccessKey]
    next: Next


class KeyInDetail(AccessKey, kw_only=True):
    """An access key, with what it has made."""

    made: list[str]
    """Describes the access keys, links and shares that end if you revoke this key."""


@route("GET /v1/keys", "view_account", Action.Authenticated, errors=[404])
async def list_keys(
    call: Call,
    *,
    user: Annotated[str | None, about("For operators: list the access keys of this user.")] = None,
    all_: Annotated[
        bool, about("For operators: list the access keys of all users, a page at a time.")
    ] = False,
    after: After = "",
    limit: Limit = MAX_PAGE_SIZE,
) -> AccessKeys:
    """List your access keys. Operators may list those of others.

    An access key with policies finds only itself and the keys that inherit its limits.
    """
    accounts = call.context.accounts
    call.context.gate.need_undenied(call.principal, LIST_KEYS, call)
    if not all_:
        owner = await _owner(call, user or "")
        keys = [key for key in await accounts.keys.of(owner.id) if is_within(key, call.principal)]
        return AccessKeys([await _list_entry(call, key, owner) for key in keys], None)
    if user is not None:
        raise invalid_argument("give all or user, not both")
    call.context.gate.check(call.principal, Action.Operate)
    page = await accounts.keys.page(decode_cursor(after), limit)
    users = await in_batches(accounts.users.fresh.get, sorted({key.user for key in page.records}))
    owners = {account.id: account for account in users if account is not None}
    entries = [await _list_entry(call, key, owners[key.user]) for key in page.records if key.user in owners]
    return AccessKeys(entries, encode_cursor(page.next))


@route(
    "POST /v1/keys", "change_account", Action.Authenticated, status=201, what="the key",
    errors=[404, (409, "TooManyKeys: a user can have at most 100 access keys.")],
)  # fmt: skip
async def create_key(call: Call, body: KeyToCreate) -> IssuedKey:
    """Create an access key, with which programs act for you. Operators may create one for somebody else."""
    accounts = call.context.accounts
    until_us = 0 if body.expires is None else time_us(body.expires, "the key: expires")
    call.audit("key.create", body.user or call.principal.name)
    call.context.gate.need_undenied(call.principal, MAKE_KEY, call)
    owner = await _owner(call, body.user)
    if call.principal.access_key:
        sender_key = await accounts.keys.get(call.principal.access_key)
        until_us = until_us or sender_key.until_us
        if sender_key.until_us and until_us > sender_key.until_us:
            raise Denied(
                f"access key {sender_key.id} expires, and cannot make a key that expires later; sign in instead"
            )
    if body.policy is not None:
        check_policy(body.policy)
    policies = await accounts.policies.checked(owner.tenant, body.policies)
    limits = narrowing(call.principal, owner.tenant, policies, body.policy or "")
    limits = limits._replace(made_with=call.principal.made_with(owner.id))
    issued = await accounts.keys.create(
        owner.id, body.label, until_us, _grants(body.grants), unlock=body.unlock, narrowing=limits
    )
    await accounts.keys.confirm_made(issued.key, call.principal)
    call.audit("key.create", f"{issued.key.id} of {owner.name}")
    return _entry(IssuedKey, issued.key, owner.name, secret_key=issued.secret, warning=_warning(body.policy))


@route(
    "PUT /v1/keys/{key}", "change_account", Action.Operate, what="the key",
    errors=[(
        409,
        "KeyTaken: the id is that of the root key, of another user's key, or of a key that differs. KeyRevoked: the"
        " key was revoked. TooManyKeys: the user has 100 access keys.",
    )],
)  # fmt: skip
async def give_key(call: Call, access_key: AccessKeyId, body: KeyToGive) -> GivenKey:
    """Give a user an access key with a chosen id and secret, such as one that a program already uses. For operators.

    Repeating the request changes nothing. A revoked key cannot be given again. Every peer applies a change within 5 s.
    A new secret ends the links, shares and generated access keys that were made with the old one.
    """
    accounts, sender_key = call.context.accounts, call.principal.access_key
    if not body.plan:
        call.audit("key.create", f"{access_key} of {body.user}")
    rights = None
    if body.grants is not UNSET:
        rights = _grants(body.grants), body.unlock
    elif body.unlock is not None:
        raise invalid_argument("the key: unlock belongs to grants; give them, too")
    given = Given(
        access_key, records.NO_USER, body.secret_key, body.label, body.lifetime_s, rights, policy=body.policy
    )
    if body.policy:
        existing = await accounts.keys.cached(access_key)
        # Check only a changed policy: earlier versions stored some that the checks refuse (NAMES-3).
        if existing is None or existing.narrowing.policy != body.policy:
            check_policy(body.policy)
    if await accounts.users.of_login(body.user) is None:
        try:
            await accounts.keys.give(given, plan=True)  # errors that a new user would not fix come first
        except Conflict:
            if await accounts.users.of_login(body.user) is None:  # else user and key were created just now
                raise
    owner = await accounts.users.find(body.user)
    sender_until_us = (await accounts.keys.get(sender_key)).until_us if sender_key else 0
    if body.policies is not None:
        given = given._replace(policies=await accounts.policies.checked(owner.tenant, body.policies))
    key, is_new, changed = await accounts.keys.give(
        given._replace(user=owner.id, tenant=owner.tenant, sender=call.principal.made_with(owner.id)),
        replace=body.replace,
        plan=body.plan,
        latest_us=sender_until_us,
    )
    if not body.plan and not is_new:
        call.audit("key.change", f"{access_key} of {owner.name}")
        call.audit_detail = ", ".join(changed) or "nothing new"
    answer = _entry(GivenKey, key, owner.name, new=is_new, changed=changed, warning=_warning(body.policy))
    if body.plan and "secret_key" in changed:
        made = await accounts.keys.made_with(key, call.principal.made_with(owner.id), keeps_given=True)
        answer.ended = _described(made) or UNSET
    return answer


@route("GET /v1/keys/{key}", "view_account", Action.Authenticated)
async def get_key(call: Call, access_key: AccessKeyId) -> KeyInDetail:
    """Show one access key. Only operators find those of others."""
    call.context.gate.need_undenied(call.principal, LIST_KEYS, call)
    key, owner = await find_key(call, access_key)
    made = await call.context.accounts.keys.made_with(key, call.principal.made_with(key.user))
    return _entry(KeyInDetail, key, owner, made=_described(made))


@route("DELETE /v1/keys/{key}", "change_account", Action.Authenticated, audit="key.revoke")
async def revoke_key(call: Call, access_key: AccessKeyId) -> None:
    """Revoke an access key.

    Within 5 s no peer accepts the key, or the links, shares and access keys that it has made for its own user. The
    key that sends this request stays, unless it is the revoked one.
    """
    call.context.gate.need_undenied(call.principal, REVOKE_KEY, call)
    key, owner = await find_key(call, access_key)
    call.audit_detail = f"of {owner}"
    await call.context.accounts.keys.revoke(key.id, call.principal.made_with(key.user))


async def _owner(call: Call, name: str) -> records.User:
    """Return the named user, or the sender for "". Only operators may name others. Denies a sender whose key has grants."""
    users, principal = call.context.accounts.users, call.principal
    if name and (name != principal.name or not principal.caller.user):
        call.context.gate.check(principal, Action.Operate)
        return await users.find(name)
    if not principal.caller.user:
        raise Invalid("the root key belongs to no user; name the user whose keys you mean", code="NotAUser")
    principal.need_user()
    return await users.get(principal.caller.user)


async def find_key(call: Call, access_key: str) -> tuple[records.AccessKey, str]:
    """Return a key and its user's name. Only operators find the keys of other users. Raises Denied if the sender's key
    has grants, or has policies and is neither this key nor one that created it."""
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


def _described(made: Made) -> list[str]:
    keys = [
        f"access key {key.id} ({key.label})" if key.label else f"access key {key.id}" for key in made.keys
    ]
    return keys + [
        f"{'link to' if link.to is None else 'share of'} {link.bucket}/{link.key.decode(errors='replace')}"
        for link in made.links
    ]


def _warning(policy: str | None) -> str | UnsetType:
    return (warning_about(policy) if policy else "") or UNSET


def _grants(grants: list[Grant] | None) -> list[records.Grant] | None:
    if grants is None:
        return None
    if any(grant.bucket == "" for grant in grants):
        raise invalid_argument("the bucket of a grant is empty; name one, or send null for all buckets")
    return [records.Grant(grant.bucket or "", grant.prefix, grant.read, grant.write) for grant in grants]


async def _list_entry(call: Call, key: records.AccessKey, owner: records.User) -> AccessKey:
    lapsed = await call.context.accounts.credentials.has_lapsed(owner)
    return _entry(AccessKey, key, owner.name, lapsed=lapsed or UNSET)


def _entry[K: AccessKey](kind: type[K], key: records.AccessKey, user: str, **extra: Any) -> K:
    grants = key.grants and [Grant(g.bucket or None, g.prefix, g.read, g.write) for g in key.grants]
    expires = iso_time(key.until_us) if key.until_us else None
    return shown(kind, key, access_key=key.id, user=user, expires=expires, grants=grants, **extra)
