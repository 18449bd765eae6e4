"""/v1/users: the people who can sign in. For operators."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Any, Literal, TypeAlias
from urllib.parse import quote

from msgspec import UNSET, Struct, UnsetType

from peer.access.actions import Action
from peer.accounts import records
from peer.accounts.names import check_email, check_phone
from peer.accounts.records import ACTIVE, DISABLED, NEW, OPERATOR, ROLES, USER
from peer.accounts.removal import delete_user as remove
from peer.accounts.removal import leave
from peer.accounts.signin import INVITED_S, LINK_S
from peer.accounts.tables import read_records
from peer.accounts.throttles import signed_in_us
from peer.accounts.users import NewUser, check_role
from peer.api.context import Call, links_url
from peer.api.declare import OPERATION, route
from peer.api.limits import Limits
from peer.api.objects import operation_of
from peer.api.paging import PAGE_MOST, After, Limit, Next, next_of, start_of
from peer.base.shapes import Time, about
from peer.base.times import SECOND_US, iso_time
from peer.errors import AtollError, Conflict, Invalid
from peer.objects.callers import OPERATORS
from peer.objects.weights import user_label

Named: TypeAlias = Annotated[str, about("A name, or an e-mail address.")]
Role: TypeAlias = Annotated[str, about(enum=ROLES)]
NewName: TypeAlias = Annotated[
    str,
    about(
        "Letters, digits, and . - _ or blanks between them. Capitals do not count.", minLength=1, maxLength=64
    ),
]
NewPassword: TypeAlias = Annotated[str, about(minLength=8, maxLength=1024)]
Factors: TypeAlias = Annotated[
    list[str], about("Kinds of second factors, of which one is needed to sign in.")
]


class Used(Struct):
    """What a user has stored in all buckets, with old versions and unfinished uploads."""

    bytes: int
    objects: int


class User(Struct):
    """A user."""

    name: str
    email: str
    phone: str
    role: Role
    tenant: str
    """Whose buckets the user shares."""
    state: Annotated[str, about(enum=[NEW, ACTIVE, DISABLED])]
    """new: the e-mail address is not confirmed yet."""
    created: Time
    signed_in: Time | None
    """The last time, to a minute; null: never."""
    limits: Limits
    password: bool
    """Whether there is one."""
    factors: Factors
    used: Used | UnsetType = UNSET
    """Only in lists; missing while it cannot be counted."""


class Users(Struct):
    """A page of users; without `search` in no particular order."""

    users: list[User]
    next: Next


class UserToCreate(Struct):
    name: NewName
    tenant: str | None = None
    """Without it a user gets a new tenant, and an operator belongs to the operators'."""
    email: str = ""
    phone: str = ""
    password: NewPassword | None = None
    """Without one the user cannot sign in, but access keys work."""
    role: Role = USER
    limits: Limits = Limits()


class UserChange(Struct):
    email: str | None = None
    phone: str | None = None
    role: Role | None = None
    state: Literal["active", "disabled"] | None = None
    tenant: str | None = None
    """The buckets stay in the former tenant, which is deleted if it was made for this user and is empty."""
    limits: Limits = Limits()
    reset_factors: bool = False
    """Remove the second factors of a user who has lost them."""
    end_sessions: bool = False
    """Sign the user out everywhere. Access keys go on."""


class Password(Struct):
    password: NewPassword


class LinkWanted(Struct):
    invite: bool = False
    """An invitation instead: within 7 days, a user without a password chooses one there."""


class SignInLink(Struct):
    """The link. Its secret part stands behind the `#`, which browsers send to no server."""

    url: str
    expires: Time


@route("GET /v1/users", "view_account", Action.Operate, errors=[404])
async def list_users(
    call: Call,
    *,
    tenant: Annotated[str | None, about("Only the users of this tenant.")] = None,
    after: After = "",
    limit: Limit = PAGE_MOST,
    search: Annotated[str | None, about("Only users whose name or e-mail address contains this.")] = None,
) -> Users:
    """The users, a page at a time. Those who were not activated in time are left out.

    `search` cannot be given with `tenant`. It sorts by name, and an empty text finds all users.
    """
    accounts, start = call.context.accounts, start_of(after)
    if search is not None:
        if tenant is not None:
            raise Invalid("give search or tenant, not both", code="InvalidArgument")
        hits = await accounts.users.search(search, start, limit)
        return Users(await _with_use(call, hits.records), next_of(hits.next))
    only = None if tenant is None else (await accounts.tenants.find(tenant)).id
    page = await accounts.users.page(start, limit)
    found = [
        user for user in page.records if only in (None, user.tenant) and not accounts.users.is_stale(user)
    ]
    return Users(await _with_use(call, found), next_of(page.next))


@route(
    "POST /v1/users", "change_account", Action.Operate, status=201, what="the user", headers=[OPERATION],
    errors=[404, (409, "NameTaken or EmailTaken: somebody has the name or the address. Nothing changed.")],
)  # fmt: skip
async def create_user(call: Call, body: UserToCreate) -> User:
    """Create a user, who can sign in at once if there is a password."""
    accounts = call.context.accounts
    new = NewUser(
        body.name, body.email, body.phone, body.password or "", body.role or USER,
        limits=body.limits.over(), operation=operation_of(call.request.headers),
    )  # fmt: skip
    call.audit("user.create", body.name)
    if body.tenant is not None:
        new = new._replace(tenant=(await accounts.tenants.find(body.tenant)).id)
    return await _answer(call, await accounts.users.create(new))


@route("GET /v1/users/{user}", "view_account", Action.Operate)
async def get_user(call: Call, name: Named) -> User:
    """One user."""
    return await _answer(call, await call.context.accounts.users.find(name))


@route(
    "PATCH /v1/users/{user}", "change_account", Action.Operate, what="the user", audit="user.change",
    errors=[(409, "EmailTaken: somebody has the address. OwnAccount: operators cannot take their own rights.")],
)  # fmt: skip
async def change_user(call: Call, name: Named, body: UserChange) -> User:
    """Change what the body names. Disabling a user ends all sessions within 5 s.

    This takes several writes, so after an error some changes may have been made. An operator who loses that role moves
    from the operators' tenant to a new one, unless the body names a tenant.
    """
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    # Check everything before anything changes.
    email = None if body.email is None else check_email(body.email)
    phone = user.phone if body.phone is None else check_phone(body.phone)
    role, state, limits = check_role(body.role or user.role), body.state, body.limits.over(user.limits)
    factors = () if body.reset_factors else user.factors
    if role != OPERATOR or state == DISABLED:
        _check_other(call, user)
    target = None if body.tenant is None else (await accounts.tenants.find(body.tenant)).id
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
    if body.end_sessions:
        user = await accounts.users.sign_out_everywhere(user.id)
    if target is not None and target != user.tenant:
        before, user = user, await accounts.users.set_tenant(user, target)
        await leave(accounts, call.objects.buckets, before)
    return await _answer(call, user)


@route(
    "PUT /v1/users/{user}/password", "change_account", Action.Operate, audit="user.password",
    errors=[(409, "The password was changed meanwhile.")],
)  # fmt: skip
async def set_user_password(call: Call, name: Named, body: Password) -> None:
    """Give a user another password, which ends all sessions within 5 s."""
    users = call.context.accounts.users
    await users.set_password(await users.find(name), body.password)


@route(
    "POST /v1/users/{user}/link", "change_account", Action.Operate, status=201, audit="user.link", secret=True,
    errors=[(409, "HasPassword: only a user without a password can be invited.")],
)  # fmt: skip
async def make_link(call: Call, name: Named, body: LinkWanted) -> SignInLink:
    """An address that signs a user in once, without the password. A second factor is asked for all the same."""
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    if body.invite:
        place, life_s = f"~invite/{await accounts.signin.invite(user)}/{quote(user.name, safe='')}", INVITED_S
    else:
        place, life_s = f"~in/{await accounts.signin.make_link(user)}", LINK_S
    until_us = call.context.replica.env.wall_us() + life_s * SECOND_US
    return SignInLink(f"{links_url(call)}/#/{place}", iso_time(until_us))


@route(
    "DELETE /v1/users/{user}", "change_account", Action.Operate, audit="user.delete",
    errors=[(409, "OwnAccount: operators cannot delete themselves.")],
)  # fmt: skip
async def delete_user(call: Call, name: Named) -> None:
    """Delete a user with all access keys, sessions and share links. Buckets belong to the tenant and stay.

    A tenant that was made for the user is deleted too, if it is empty then.
    """
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    _check_other(call, user)
    await remove(accounts, call.objects.buckets, user)


async def _entries(call: Call, users: Sequence[records.User]) -> list[User]:
    ids = sorted({user.tenant for user in users})
    tenants = await read_records(call.context.accounts.tenants.fresh.get, ids)
    names = {one.id: one.name for one in tenants if one is not None}
    return [
        User(
            name=user.name,
            email=user.email,
            phone=user.phone,
            role=user.role,
            tenant=names.get(user.tenant, ""),
            state=user.state,
            created=iso_time(user.created_us),
            signed_in=iso_time(at_us) if (at_us := signed_in_us(user)) else None,
            limits=Limits(*user.limits),
            password=bool(user.password),
            factors=list(user.factors),
        )
        for user in users
    ]


async def _with_use(call: Call, users: Sequence[records.User]) -> list[User]:
    entries = await _entries(call, users)
    with suppress(AtollError):  # the list is of use without it
        amounts, complete = await call.context.accounts.usage.of([user_label(user.id) for user in users])
        for entry, amount in zip(entries, amounts, strict=True):
            entry.used = Used(amount.bytes, amount.objects) if complete else UNSET
    return entries


async def _answer(call: Call, user: records.User) -> User:
    return (await _entries(call, [user]))[0]


def _check_other(call: Call, user: records.User) -> None:
    """Raise Conflict if `user` is the sender: operators must not lock themselves out."""
    if user.id == call.principal.caller.user:
        raise Conflict(
            "you would lock yourself out; ask another operator, or use the root key",
            code="OwnAccount",
            status=409,
        )
