"""/v1/keys: access keys, with which programs act for a user. Users manage their own keys, operators all."""

import shlex
from typing import Annotated, Any, Final

from msgspec import UNSET, Struct, UnsetType

from atoll.errors import Conflict, Denied, Invalid, NotFound, invalid_argument
from peer.base.shapes import about
from peer.base.times import DAY_US, iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.identity.access.actions import Action
from peer.identity.access.identity import check_policy, warning_about
from peer.identity.access.rules import may_admit, principal_ids
from peer.identity.access.vocabulary import LIST_KEYS, MAKE_KEY, REVOKE_KEY
from peer.identity.accounts import records
from peer.identity.accounts.applications import application_user
from peer.identity.accounts.key_use import LastUse
from peer.identity.accounts.keys import Given, Issued, Made, no_key
from peer.identity.accounts.policies import is_within, narrowing, need_within
from peer.identity.accounts.schema import (
    AccessKey,
    BucketKey,
    GivenKey,
    Grant,
    IssuedKey,
    KeyToCreate,
    KeyToGive,
    shown,
)
from peer.identity.accounts.tables import in_batches
from peer.identity.accounts.wording import key_words
from peer.objects.callers import Caller
from peer.objects.heads import Bucket

AccessKeyId = Annotated[str, about("The access key, without its secret.")]
_TOO_MANY: Final = "TooManyKeys: a user can have at most 100 access keys."
_UNUSABLE: Final = "UnusableGrant: a grant names a bucket of another tenant, which does not admit the user."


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
        return AccessKeys(await _list_entries(call, keys, {owner.id: owner}), None)
    if user is not None:
        raise invalid_argument("give all or user, not both")
    call.context.gate.check(call.principal, Action.Operate)
    page = await accounts.keys.page(decode_cursor(after), limit)
    users = await in_batches(accounts.users.fresh.get, sorted({key.user for key in page.records}))
    owners = {account.id: account for account in users if account is not None}
    entries = await _list_entries(call, [key for key in page.records if key.user in owners], owners)
    return AccessKeys(entries, encode_cursor(page.next))


@route(
    "POST /v1/keys", "change_account", Action.Authenticated, status=201, what="the key",
    errors=[404, (409, f"{_TOO_MANY} {_UNUSABLE}")],
)  # fmt: skip
async def create_key(call: Call, body: KeyToCreate) -> IssuedKey:
    """Create an access key, with which programs act for you. Operators may create one for somebody else."""
    accounts = call.context.accounts
    until_us = 0 if body.expires is None else time_us(body.expires, "the key: expires")
    call.audit("key.create", body.user or call.principal.name)
    call.context.gate.need_undenied(call.principal, MAKE_KEY, call)
    owner = await _owner(call, body.user)
    until_us = await _expiry(call, until_us)
    if body.policy is not None:
        check_policy(body.policy)
    policies = await accounts.policies.checked(owner.tenant, body.policies)
    limits = narrowing(call.principal, owner.tenant, policies, body.policy or "")
    grants = _grants(body.grants)
    await _need_usable(call, owner, grants)
    issued = await _issue(call, owner, body.label, until_us, grants, limits, unlock=body.unlock)
    return _entry(IssuedKey, issued.key, owner.name, secret_key=issued.secret, warning=_warning(body.policy))


@route(
    "POST /v1/buckets/{bucket}/keys", "change_account", Action.CreateBucket, status=201, in_tenant=True,
    errors=[(409, f"{_TOO_MANY} UserDisabled: the user that was made for this bucket is disabled.")],
)  # fmt: skip
async def create_bucket_key(call: Call, bucket: str) -> BucketKey:
    """Create an access key that may read and write in this bucket alone.

    The key is your own, unless you are an operator. Then it belongs to a user without a password in the bucket's tenant,
    who is created the first time, so it outlives your account. Either way it expires with the key that sends the request.
    A sender who may create no key is refused even if the bucket is missing.
    """
    accounts, principal = call.context.accounts, call.principal
    call.audit("key.create", f"for bucket {bucket}")
    call.context.gate.need_undenied(principal, MAKE_KEY, call)
    owner = None if principal.operator else await _owner(call, "")
    limits, until_us = narrowing(principal, principal.caller.tenant), await _expiry(call, 0)
    try:
        record = await call.objects.buckets.find(bucket)
    except NotFound:
        call.audited = None  # no failure: `atoll mb --key` asks before it creates the bucket
        raise
    if owner is None:
        owner, is_new = await application_user(accounts.users, record)
        if is_new:
            await call.write_audit_row("user.create", owner.name, f"for the keys of bucket {bucket}")
    earlier = await _keys_for_bucket(call, owner, bucket)
    grants = [records.Grant(bucket, "", read=True, write=True)]
    key, secret = await _issue(call, owner, f"bucket {bucket}", until_us, grants, limits)
    maker = key.narrowing.made_with and key._replace(number=key.narrowing.made_with).id
    return _entry(BucketKey, key, owner.name, secret_key=secret, earlier=earlier, made_with=maker or UNSET)


@route(
    "PUT /v1/keys/{key}", "change_account", Action.Operate, what="the key",
    errors=[(
        409,
        "KeyTaken: the id is that of the root key, of another user's key, or of a key that differs. KeyRevoked: the"
        f" key was revoked. {_TOO_MANY} {_UNUSABLE} That is not checked with `replace`.",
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
    # A file of `atoll apply` is planned before it moves its users and buckets, and a repeat must change nothing.
    if rights is not None and not body.replace and await accounts.keys.cached(access_key) is None:
        await _need_usable(call, owner, rights[0])
    sender_until_us = (await accounts.keys.get(sender_key)).until_us if sender_key else 0
    if body.policies is not None:
        given = given._replace(policies=await accounts.policies.checked(owner.tenant, body.policies))
    key, is_new, changed = await accounts.keys.give(
        given._replace(user=owner.id, tenant=owner.tenant, sender=call.principal.made_with(owner.id)),
        replace=body.replace,
        plan=body.plan,
        latest_us=sender_until_us,
    )
    if not body.plan and is_new:
        call.audit_detail = f"({key_words(key)})"
    elif not body.plan:
        call.audit("key.change", f"{access_key} of {owner.name}")
        call.audit_detail = f"{', '.join(changed)}; now {key_words(key)}" if changed else "nothing new"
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


async def _expiry(call: Call, until_us: int) -> int:
    """When a new key expires: at `until_us`, or for 0 with the sender's key. Denies a later time than that."""
    if not call.principal.access_key:
        return until_us
    sender_key = await call.context.accounts.keys.get(call.principal.access_key)
    if sender_key.until_us and until_us > sender_key.until_us:
        raise Denied(
            f"access key {sender_key.id} expires, and cannot make a key that expires later; sign in instead"
        )
    return until_us or sender_key.until_us


async def _issue(
    call: Call, owner: records.User, label: str, until_us: int, grants: list[records.Grant] | None,
    limits: records.Narrowing, *, unlock: bool | None = None,
) -> Issued:  # fmt: skip
    keys = call.context.accounts.keys
    limits = limits._replace(made_with=call.principal.made_with(owner.id))
    issued = await keys.create(owner.id, label, until_us, grants, unlock=unlock, narrowing=limits)
    await keys.confirm_made(issued.key, call.principal)
    call.audit("key.create", f"{issued.key.id} of {owner.name}")
    call.audit_detail = f"({key_words(issued.key)})"
    return issued


async def _keys_for_bucket(call: Call, owner: records.User, bucket: str) -> list[str]:
    """The user's valid keys for this bucket alone, as far as the sender may list them."""
    try:
        call.context.gate.need_undenied(call.principal, LIST_KEYS, call)
    except Denied:
        return []
    keys, now_us = await call.context.accounts.keys.of(owner.id), call.context.replica.env.wall_us()
    return [
        key.id
        for key in sorted(keys, key=lambda key: key.created_us)
        if {grant.bucket for grant in key.grants or ()} == {bucket}
        and not 0 < key.until_us <= now_us
        and is_within(key, call.principal)
    ]


async def _need_usable(call: Call, owner: records.User, grants: list[records.Grant] | None) -> None:
    """Refuse a grant for another tenant's bucket, unless a share, its policy or its ACL may admit the user."""
    caller = Caller(owner.tenant, owner.id)
    sender = principal_ids(call.context.replica.epoch.cluster_id, caller)
    for grant in grants or ():
        if not grant.bucket:
            continue
        try:
            bucket, rights = await call.context.gate.look(grant.bucket)
        except NotFound:
            continue  # the user's tenant may yet create it
        if bucket.tenant == owner.tenant or await call.context.accounts.shares.into(caller, bucket):
            continue
        for verb, is_granted in ((records.WRITE, grant.write), (records.READ, grant.read)):
            if is_granted and not may_admit(rights, bucket.name, sender, write=verb == records.WRITE):
                raise Conflict(
                    await _why_unusable(call, owner, bucket, verb), code="UnusableGrant", status=409
                )


async def _why_unusable(call: Call, owner: records.User, bucket: Bucket, verb: str) -> str:
    """Only operators learn whose the bucket is."""
    name, problem = bucket.name, f"the key could not {verb} in bucket {bucket.name!r}"
    if not call.principal.operator:
        return (
            f"{problem}, which is another tenant's; ask its owner to share it with you first, or get a bucket of your"
            " own with `atoll mb NAME --key`"
        )
    tenants = [await call.context.accounts.tenants.get(id) for id in (bucket.tenant, owner.tenant)]
    of_bucket, of_user = (shlex.quote(tenant.name) if tenant else "(deleted)" for tenant in tenants)
    user = shlex.quote(owner.name)
    moves = (
        f"give the bucket to the user's tenant with `atoll bucket set {name} --tenant {of_user}`, or let the user into"
        f" all buckets of the other with `atoll user set {user} --tenant {of_bucket}`"
    )
    if bucket.tenant == call.principal.caller.tenant:
        moves = f"`atoll mb {name} --key` makes a key that can. Otherwise {moves}"
    return (
        f"{problem}, which belongs to tenant {of_bucket}, while user {user} is in tenant {of_user}; {moves}"
    )


async def find_key(call: Call, access_key: str) -> tuple[records.AccessKey, str]:
    """Return a key and its user's name. Only operators find the keys of other users. Raises Denied if the sender's key
    has grants, or has policies and is neither this key nor one that created it."""
    accounts, principal = call.context.accounts, call.principal
    if not principal.operator:
        principal.need_user()
    key = await accounts.keys.get(access_key)
    if key.user != principal.caller.user and not principal.operator:
        raise no_key(access_key)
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


async def _list_entries(
    call: Call, keys: list[records.AccessKey], owners: dict[bytes, records.User]
) -> list[AccessKey]:
    uses = await call.context.accounts.key_use.of(keys)
    return [await _list_entry(call, key, owners[key.user], use) for key, use in zip(keys, uses, strict=True)]


async def _list_entry(call: Call, key: records.AccessKey, owner: records.User, use: LastUse) -> AccessKey:
    lapsed = await call.context.accounts.credentials.has_lapsed(owner)
    return _entry(
        AccessKey, key, owner.name, lapsed=lapsed or UNSET, last_used=_day(use.day), last_used_exact=use.is_exact,
        unused_since=_day(use.unused_since),
    )  # fmt: skip


def _day(day: int | None) -> str | UnsetType:
    return UNSET if day is None else iso_time(day * DAY_US).partition("T")[0]


def _entry[K: AccessKey](kind: type[K], key: records.AccessKey, user: str, **extra: Any) -> K:
    grants = key.grants and [Grant(g.bucket or None, g.prefix, g.read, g.write) for g in key.grants]
    expires = iso_time(key.until_us) if key.until_us else None
    return shown(kind, key, access_key=key.id, user=user, expires=expires, grants=grants, **extra)
