"""/v1/users: the people who can sign in. For operators."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import UNSET, Struct

from atoll.errors import AtollError, Conflict, NotFound, invalid_argument
from peer.base.shapes import Time, about
from peer.base.times import SECOND_US, iso_time
from peer.gateway.api.context import Call, links_url
from peer.gateway.api.data.objects import operation_of
from peer.gateway.api.declare import OPERATION, route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.identity.access.actions import Action
from peer.identity.accounts import records
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.mail.texts import invitation_place
from peer.identity.accounts.names import check_email, folded
from peer.identity.accounts.records import (
    ACTIVE,
    DISABLED,
    GROUPS,
    NARROWING,
    NEW,
    OPERATOR,
    POLICIES,
    USER,
    differing,
    updated,
)
from peer.identity.accounts.removal import delete_user as remove
from peer.identity.accounts.removal import leave, left_behind
from peer.identity.accounts.schema import (
    USER_FIELDS,
    NewPassword,
    Used,
    User,
    UserChange,
    UserToCreate,
    requested,
    shown,
)
from peer.identity.accounts.signin.factors import check_codes_arrive
from peer.identity.accounts.signin.flow import INVITED_S, LINK_S, RESET_S
from peer.identity.accounts.signin.throttles import signed_in_us
from peer.identity.accounts.tables import in_batches
from peer.identity.accounts.users import NewUser, check_role, with_limits
from peer.identity.accounts.wording import user_changes
from peer.identity.oidc.people import overruled
from peer.objects.callers import OPERATORS
from peer.objects.weights import user_label

UserName = Annotated[str, about("A user name or an e-mail address.")]
_PLAIN: Final = tuple(name for name in USER_FIELDS if name not in ("email", "role", "tenant"))
"""The fields that can be changed without a separate step."""


class Users(Struct):
    """A page of users. Without `search`, they are in no particular order."""

    users: list[User]
    next: Next


class Password(Struct):
    password: NewPassword


class LinkWanted(Struct):
    invite: bool = False
    """Make an invitation instead, with which a user who has no password can choose one within 7 days."""
    mail: bool = False
    """Also mail the invitation to the user. Without `invite`, make and mail a link for choosing a new password. The answer
    waits until the mail server has accepted the mail."""


class SignInLink(Struct):
    """A sign-in link. Its secret part follows the `#`, so browsers send it to no server."""

    url: str
    expires: Time


@route("GET /v1/users", "view_account", Action.Operate, errors=[404])
async def list_users(
    call: Call,
    *,
    tenant: Annotated[str | None, about("Only the users of this tenant.")] = None,
    after: After = "",
    limit: Limit = MAX_PAGE_SIZE,
    search: Annotated[
        str | None, about("Only users whose name or e-mail address contains this text.")
    ] = None,
) -> Users:
    """List the users, a page at a time.

    Accounts that were not activated in time are left out. `search` cannot be combined with `tenant`. A search sorts by
    name, and an empty search text finds all users.
    """
    accounts, start = call.context.accounts, decode_cursor(after)
    if search is not None:
        if tenant is not None:
            raise invalid_argument("give search or tenant, not both")
        hits = await accounts.users.search(search, start, limit)
        return Users(await _entries_with_usage(call, hits.records), encode_cursor(hits.next))
    only = None if tenant is None else (await accounts.tenants.find(tenant)).id
    page = await accounts.users.page(start, limit)
    users = [
        user for user in page.records if only in (None, user.tenant) and not accounts.users.is_stale(user)
    ]
    return Users(await _entries_with_usage(call, users), encode_cursor(page.next))


@route(
    "POST /v1/users", "change_account", Action.Operate, status=201, what="the user", headers=[OPERATION],
    errors=[404, (
        409,
        "NameTaken or EmailTaken: somebody has the name or the address. NameRetired: a deleted user had the name; see"
        " `reuse_name`. Nothing changed.",
    )],
)  # fmt: skip
async def create_user(call: Call, body: UserToCreate) -> User:
    """Create a user. A user who is given a password can sign in at once."""
    accounts, operation, role = call.context.accounts, operation_of(call.request.headers), body.role or USER
    call.audit("user.create", body.name)
    tenant = None if body.tenant is None else (await accounts.tenants.find(body.tenant)).id
    home = OPERATORS if tenant is None and role == OPERATOR else tenant  # OPERATORS is empty
    fields = await _check_policy_names(call, home, requested(body, _PLAIN))
    new = NewUser(body.name, body.email, body.phone, body.password or "", role, tenant, operation, fields)
    call.audit_detail = f"with role {role}" + ("" if body.tenant is None else f" in tenant {body.tenant}")
    try:
        user = await accounts.users.create(new._replace(reuse_name=body.reuse_name))
    except Conflict as error:
        if error.code != "NameRetired":
            raise
        raise Conflict(
            f"a deleted user had the name {body.name!r}, and a new one gets all that policies allow by that name, such as"
            " a home folder; choose another name, or confirm this one in `atoll user create` or with reuse_name",
            code=error.code, status=409,
        ) from None  # fmt: skip
    answer = await _answer(call, user)
    if home is None and answer.tenant != user.name:
        await _warn_of_earlier_tenants(call, user, answer)
    return answer


async def _warn_of_earlier_tenants(call: Call, user: records.User, answer: User) -> None:
    names = [user.name]
    with suppress(AtollError):  # the user exists now, so the request must not fail
        names = [old.name for old in await left_behind(call.context.accounts, call.objects.buckets, user)]
    if not names:
        return
    answer.earlier_tenant = names[0]
    answer.warning = (
        f"{user.name} got the new tenant {answer.tenant},"
        f" and cannot see the buckets of the earlier tenant {' or '.join(names)}."
        f" If they belong to this person, run `atoll user set {user.name} --tenant {names[0]}` before the first sign-in"
    )


@route("GET /v1/users/{user}", "view_account", Action.Operate)
async def get_user(call: Call, name: UserName) -> User:
    """Show one user."""
    return await _answer(call, await call.context.accounts.users.find(name))


@route(
    "PATCH /v1/users/{user}", "change_account", Action.Operate, what="the user", audit="user.change",
    errors=[(
        409,
        "EmailTaken: another account has the address. OwnAccount: operators cannot take away their own rights."
        " PoliciesStay: policies and groups stay in their tenant, so name new ones."
        " AddressNeeded: the user's one-time codes go to this address or number, so also give `reset_factors`.",
    )],
)  # fmt: skip
async def change_user(call: Call, name: UserName, body: UserChange) -> User:
    """Change the given fields of a user.

    Disabling a user ends all their sessions within 5 s, and their invitations and sign-in links for good. Replacing the
    e-mail address withdraws the user's invitations and codes for a new password. A user's links and shares work only
    while the user is in the tenant of their bucket. An operator who loses that role moves from the tenant of the
    operators to a new one, unless the body names a tenant. The request takes several writes, so after an error some
    changes may have been made.
    """
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    # Check everything before anything changes.
    email = None if body.email is None else check_email(body.email)
    wanted, role, state = requested(body, _PLAIN, user.limits), check_role(body.role or user.role), body.state
    narrowing = {name: wanted.pop(name) for name in NARROWING if name in wanted}
    wanted |= {"role": role, "factors": () if body.reset_factors else user.factors}
    if role != OPERATOR or state == DISABLED or any(narrowing.values()):
        _refuse_own_account(call, user)
    target = None if body.tenant is None else (await accounts.tenants.find(body.tenant)).id
    demoted = role != OPERATOR and (user.role, user.tenant, target) == (OPERATOR, OPERATORS, None)
    home = user.tenant if target is None else target
    apply_policies = await _policy_change(call, user, narrowing, None if demoted else home)
    old = user
    others = {"tenant": home, "state": state or old.state, "email": old.email if email is None else email}
    planned = with_limits(updated(old, wanted | others), narrowing)
    call.audit_detail = await _audit_detail(call, old, planned, body, demoted=demoted)
    check_codes_arrive(old, planned)
    overrules = old.sso and (old.role, old.tenant, old.policies) != (role, home, planned.policies)
    if overrules:
        user = await accounts.users.change(user.id, overruled)
    if email is not None:
        user = await accounts.users.set_email(user, email)
        if old.email and folded(old.email) != folded(email):  # they may have been mailed to somebody else
            await accounts.signin.withdraw_codes(user)
    if state == DISABLED and (state != user.state or user.sso):  # before the user gains any right
        user = await accounts.users.set_state(user.id, state)
    if demoted:
        user = await accounts.users.demote(user)
    changes, before = differing(user, wanted), user

    def change(current: records.User) -> records.User | AtollError:
        """Role, tenant and policies change in one write, so that the user never has more rights than before or after."""
        return apply_policies(updated(current, changes))

    if target is not None and target != user.tenant:
        user = await accounts.users.set_tenant(user, target, change)
    elif changes or narrowing:
        user = await accounts.users.change(user.id, change)
    user = await _set_state(call, user, state)
    if body.end_sessions:
        user = await accounts.users.sign_out_everywhere(user.id)
    if target is not None and target != before.tenant:
        await leave(accounts, call.objects.buckets, before)
    answer = await _answer(call, user)
    answer.warning = await _warning(call, old, user, overrules=bool(overrules)) or UNSET
    return answer


async def _warning(call: Call, old: records.User, user: records.User, *, overrules: bool) -> str:
    warnings = []
    if overrules:
        warnings.append(
            f"this holds until the rules of the provider give {user.name} other rights than they did"
        )
    if user.tenant != old.tenant and await _has_links_into(call, user, old.tenant):
        warnings.append(
            f"the links and shares that {user.name} made in the former tenant have stopped working"
        )
    return "; ".join(warnings)


async def _has_links_into(call: Call, user: records.User, tenant: bytes) -> bool:
    now_us = call.context.replica.env.wall_us()
    with suppress(AtollError):  # the user has moved, so the request must not fail
        links = await call.context.accounts.links.of(user.id)
        for name in {link.bucket for link in links if not (link.lost_files or link.has_expired(now_us))}:
            with suppress(NotFound):
                if (await call.context.gate.look(name))[0].tenant == tenant:
                    return True
    return False


async def _set_state(call: Call, user: records.User, state: str | None) -> records.User:
    if state is None or state == user.state:
        return user
    if state == ACTIVE and user.state == NEW:
        return await call.context.accounts.users.activate(user.id)
    return await call.context.accounts.users.set_state(user.id, state)


async def _audit_detail(
    call: Call, user: records.User, planned: records.User, body: UserChange, *, demoted: bool
) -> str:
    details = await user_changes(call.context.accounts.tenants, user, planned)
    if demoted:
        details.append("moved to a new tenant")
    if body.end_sessions:
        details.append("signed out everywhere")
    return "; ".join(details) or "nothing new"


async def _check_policy_names(call: Call, tenant: bytes | None, fields: dict[str, Any]) -> dict[str, Any]:
    """Return the fields with their policy and group names validated for the tenant."""
    tables = (POLICIES, call.context.accounts.policies), (GROUPS, call.context.accounts.groups)
    return fields | {
        name: await table.checked(tenant, fields[name]) for name, table in tables if name in fields
    }


async def _policy_change(
    call: Call, user: records.User, narrowing: dict[str, Any], tenant: bytes | None
) -> Callable[[records.User], records.User | AtollError]:
    """Validate the policies and groups for `tenant` (None: a new one), and return a function that applies them."""
    narrowing = await _check_policy_names(call, tenant, narrowing)
    policies, groups = narrowing.get(POLICIES), narrowing.get(GROUPS)

    def apply(now: records.User) -> records.User | AtollError:
        if (policies or groups) and tenant is not None and now.tenant not in (user.tenant, tenant):
            return Conflict(f"{now.name} has moved to another tenant meanwhile; try again", status=409)
        bound = [name for name in now.policies if policies is None and name not in BUILT_IN]
        bound += now.groups if groups is None else ()
        if bound and tenant not in (user.tenant, now.tenant):  # the names may give more rights there
            return Conflict(
                f"{now.name} has policies or groups that stay in its present tenant ({', '.join(bound)}); name those"
                " that it is to have in the new one",
                code="PoliciesStay", status=409,
            )  # fmt: skip
        return with_limits(now, narrowing)

    if isinstance(refusal := apply(user), AtollError):
        raise refusal
    return apply


@route(
    "PUT /v1/users/{user}/password", "change_account", Action.Operate, audit="user.password",
    errors=[(409, "Another request changed the password at the same time.")],
)  # fmt: skip
async def set_user_password(call: Call, name: UserName, body: Password) -> None:
    """Set a user's password, which ends all their sessions within 5 s."""
    users = call.context.accounts.users
    await users.set_password(await users.find(name), body.password)


@route(
    "POST /v1/users/{user}/link", "change_account", Action.Operate, status=201, audit="user.link", secret=True,
    errors=[(409, "HasPassword: only a user without a password can be invited. NotMailed: the message says why.")],
)  # fmt: skip
async def make_link(call: Call, name: UserName, body: LinkWanted) -> SignInLink:
    """Make a link that signs a user in once, without the password. A second factor is still required if the user has
    one."""
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    if body.invite:
        code = await accounts.signin.invite(user, call.principal.issuer, mail=body.mail)
        place, life_s = invitation_place(user.name, code), INVITED_S
    elif body.mail:
        call.audit("user.mail", user.name)
        place, life_s = f"~reset/{await accounts.signin.mail_reset_now(user, call.principal.issuer)}", RESET_S
    else:
        place, life_s = f"~in/{await accounts.signin.make_link(user, call.principal.issuer)}", LINK_S
    until_us = call.context.replica.env.wall_us() + life_s * SECOND_US
    return SignInLink(f"{links_url(call)}/#/{place}", iso_time(until_us))


@route(
    "DELETE /v1/users/{user}", "change_account", Action.Operate, audit="user.delete",
    errors=[(409, "OwnAccount: operators cannot delete themselves.")],
)  # fmt: skip
async def delete_user(call: Call, name: UserName) -> None:
    """Delete a user with all access keys, sessions and share links. Buckets belong to the tenant and stay.

    A tenant that was made for the user is deleted too, if it is empty then. Only an operator can give the name out again.
    """
    accounts = call.context.accounts
    user = await accounts.users.find(name)
    _refuse_own_account(call, user)
    await remove(accounts, call.objects.buckets, user)


async def _entries(call: Call, users: Sequence[records.User]) -> list[User]:
    ids = sorted({user.tenant for user in users})
    tenants = await in_batches(call.context.accounts.tenants.fresh.get, ids)
    names = {tenant.id: tenant.name for tenant in tenants if tenant is not None}
    has_lapsed = call.context.accounts.credentials.has_lapsed
    return [_entry(user, names.get(user.tenant, ""), await has_lapsed(user)) for user in users]


def _entry(user: records.User, tenant: str, lapsed: bool) -> User:
    signed_in = iso_time(at_us) if (at_us := signed_in_us(user)) else None
    return shown(
        User, user, tenant=tenant, password=bool(user.password), signed_in=signed_in, lapsed=lapsed or UNSET
    )


async def _entries_with_usage(call: Call, users: Sequence[records.User]) -> list[User]:
    entries = await _entries(call, users)
    with suppress(AtollError):  # the list is useful without the usage
        amounts, complete = await call.context.accounts.usage.of([user_label(user.id) for user in users])
        for entry, amount in zip(entries, amounts, strict=True):
            entry.used = Used(amount.bytes, amount.objects) if complete else UNSET
    invited = await in_batches(call.context.accounts.signin.is_invited, users)
    for entry, is_invited in zip(entries, invited, strict=True):
        entry.invited = is_invited or UNSET
    return entries


async def _answer(call: Call, user: records.User) -> User:
    return (await _entries(call, [user]))[0]


def _refuse_own_account(call: Call, user: records.User) -> None:
    """Operators must not lock themselves out."""
    if user.id == call.principal.caller.user:
        raise locked_out()


def locked_out() -> Conflict:
    return Conflict(
        "you would lock yourself out; ask another operator, or use the root key (`atoll recover root` makes one)",
        code="OwnAccount",
        status=409,
    )
