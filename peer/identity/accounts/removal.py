"""Deletes tenants, and users with the tenants that were made for them alone."""

import contextlib
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, NotFound
from peer.identity.accounts.records import ACTIVE, DELETING, Tenant, User
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.tenants import MADE_FOR
from peer.objects.buckets import Buckets
from peer.objects.callers import OPERATORS

PAGE_SIZE: Final = 100


async def delete_tenant(accounts: Accounts, buckets: Buckets, tenant: Tenant) -> None:
    """Delete a tenant that has no users or buckets, with its policies and groups.

    `tenant` is the record on which the caller based its decision. Raises Conflict (TenantChanged) if the stored `more`
    differs, as it does once the tenant's creation has completed.
    """
    if tenant.id == OPERATORS:
        raise Denied("the operators' tenant cannot be deleted: it has the buckets of the root key")
    await _check_empty(accounts, buckets, tenant)  # check before marking, too: that locks out its users

    def mark(current: Tenant) -> Tenant | AtollError:
        if current.more != tenant.more:
            return Conflict("the tenant was changed meanwhile; try again", code="TenantChanged", status=409)
        return current._replace(state=DELETING)

    marked = await accounts.tenants.change(tenant.id, mark)
    try:
        await _check_empty(accounts, buckets, marked)
    except AtollError:
        state = ACTIVE if tenant.state == DELETING else tenant.state
        await accounts.tenants.change(tenant.id, lambda current: current._replace(state=state))
        raise
    await accounts.tenants.delete(marked)
    with contextlib.suppress(AtollError):  # else the sweep removes them
        await accounts.groups.clear(tenant.id)
        await accounts.policies.clear(tenant.id)


async def delete_user(accounts: Accounts, buckets: Buckets, user: User) -> None:
    """Delete a user with its credentials and share links, and its own tenant if that is empty. Buckets stay."""
    await accounts.users.delete(user)
    await leave(accounts, buckets, user)


async def leave(accounts: Accounts, buckets: Buckets, user: User) -> None:
    """Delete the user's former tenant if it was made for this user and is now empty. `user`: the old record."""
    tenant = await accounts.tenants.get(user.tenant)
    if tenant is None or (tenant.more or {}).get(MADE_FOR) != user.id:
        return
    try:
        await delete_tenant(accounts, buckets, tenant)
    except Conflict, NotFound:
        pass  # it has buckets, somebody else is in it, or another request has deleted it


async def left_behind(accounts: Accounts, buckets: Buckets, user: User) -> list[Tenant]:
    """The tenants with buckets that a deleted user of this name may have had, the latest first."""
    tenants = []
    for tenant in await accounts.tenants.named_after(user, PAGE_SIZE):
        with contextlib.suppress(NotFound):
            if (owner := (tenant.more or {}).get(MADE_FOR)) and await accounts.users.get(owner):
                continue
        if (await buckets.page_of(tenant.id, "", PAGE_SIZE))[0]:
            tenants.append(tenant)
    return sorted(tenants, key=lambda tenant: -tenant.created_us)


async def _check_empty(accounts: Accounts, buckets: Buckets, tenant: Tenant) -> None:
    after: str | None = ""
    while after is not None:
        page, after = await buckets.page_of(tenant.id, after, PAGE_SIZE)
        if page:
            raise _not_empty(tenant, f"bucket {page[0].name!r}")
    async for user in accounts.groups.users(tenant.id):
        raise _not_empty(tenant, f"user {user.name!r}")


def _not_empty(tenant: Tenant, what: str) -> Conflict:
    return Conflict(
        f"tenant {tenant.name!r} has {what}; move or delete its users and buckets first",
        code="TenantNotEmpty",
        status=409,
    )
