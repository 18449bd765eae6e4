"""Tenants, which own buckets. A bucket is invisible to every other tenant (`peer.objects.buckets`, BUCKET-4).

TENANT-1  A peer that puts a user or a bucket into a tenant reads the tenant's record afterwards. A peer that deletes a
    tenant first marks that record, and looks for users and buckets afterwards. So at least one of the two notices the
    other.
"""

from __future__ import annotations

import contextlib
import re
import secrets
from collections.abc import Callable
from typing import Any, Final

from peer.accounts.finding import find
from peer.accounts.fresh import Fresh
from peer.accounts.names import Index, check_name, folded
from peer.accounts.records import (
    DELETING,
    FOUNDERS,
    NO_USER,
    Tenant,
    User,
    updated,
)
from peer.accounts.tables import Page, Tables, in_batches
from peer.errors import AtollError, Conflict, NotFound
from peer.objects.buckets import DEFAULT_SHARDS, Buckets
from peer.objects.callers import ID_BYTES, OPERATORS
from peer.objects.heads import Bucket
from peer.replication.env import Env

KIND = b"tenant\0"
TRIES = 5
MADE_FOR: Final = "made for"
"""In `Tenant.more`: the id of the user for whom the tenant was made. The tenant is deleted when it is empty and that user
has left it. While an operator creates a tenant, it has the id of no user here until its name is claimed. So it is deleted
if the peer dies before that."""


class Tenants:
    """Creates, finds and changes tenants; one for each peer."""

    def __init__(self, env: Env, tables: Tables) -> None:
        """Set up `fresh`, which caches the results of `get` for a few seconds."""
        self._env = env
        self._tables = tables
        self._names = Index(tables.names, self._holds, KIND)
        self.fresh = Fresh(env, self.get)

    async def get(self, tenant: bytes) -> Tenant | None:
        """Return a tenant; None if there is none. The operators' tenant always exists."""
        found = await self._tables.tenants.get(tenant)
        return FOUNDERS if found is None and tenant == OPERATORS else found

    async def find(self, name: str) -> Tenant:
        """Return the tenant with this name, regardless of capitals. Raises NotFound."""
        name = name.strip()
        if folded(name) == folded(FOUNDERS.name):
            return await self.get(OPERATORS) or FOUNDERS
        owner = await self._names.owner(name)
        tenant = None if owner is None else await self._tables.tenants.get(owner)
        if tenant is None or folded(tenant.name) != folded(name):
            raise NotFound(
                f"there is no tenant {name[:80]!r}; `atoll tenant list` shows all", code="NoSuchTenant"
            )
        return tenant

    async def check_open(self, tenant: bytes) -> None:
        """Raise NotFound if a tenant is gone or being deleted (TENANT-1)."""
        found = await self.get(tenant)
        if found is None or found.state == DELETING:
            raise NotFound(
                "the tenant was deleted meanwhile; `atoll tenant list` shows all", code="NoSuchTenant"
            )

    async def create_bucket(
        self,
        buckets: Buckets,
        name: str,
        shards: int = DEFAULT_SHARDS,
        operation: bytes = b"",
        more: dict[str, Any] | None = None,
    ) -> tuple[Bucket, bool]:
        """Create a bucket for the caller's tenant (`Buckets.create`). Return it, and whether it was created: a bucket
        that the tenant has already is returned as it is.

        If the tenant turns out to be gone or being deleted, remove the new bucket again and raise NotFound (TENANT-1).
        That can happen because peers accept the requests of its users for some more seconds.
        """
        bucket, created = await buckets.create(name, shards, operation, more)
        if created and bucket.tenant != OPERATORS:
            try:
                await self.check_open(bucket.tenant)
            except NotFound:
                with contextlib.suppress(NotFound):  # a retry of the request may have removed it already
                    await buckets.delete(name)
                raise
        return bucket, created

    async def create(self, name: str, *, user: User | None = None, **fields: Any) -> Tenant:
        """Create a tenant with these `fields`, and return it. With `user`, it gets the id `user.tenant`, and is marked as
        made for this user (MADE_FOR).

        Raises Invalid for a name that is not allowed, and Conflict for one that is taken. Raises Conflict or NotFound
        if the sweep deletes the unfinished tenant.
        """
        name = check_name(name)
        id, made_for = (secrets.token_bytes(ID_BYTES), NO_USER) if user is None else (user.tenant, user.id)
        tenant = updated(Tenant(id, name, self._env.wall_us()), fields | {MADE_FOR: made_for})
        await self._tables.tenants.change(tenant.id, lambda _: tenant)
        try:
            claimed = folded(name) != folded(FOUNDERS.name) and await self._names.claim(name, tenant.id)
        except AtollError:
            with contextlib.suppress(AtollError):
                await self.delete(tenant)  # without a name it could not be found
            raise
        if not claimed:
            await self._tables.tenants.delete(tenant.id)
            raise Conflict(
                f"there is a tenant {name!r} already; choose another name", code="NameTaken", status=409
            )

        def finish(now: Tenant) -> Tenant | AtollError:
            """Remove the mark by which the sweep finds unfinished creations (MADE_FOR). Conflict if the sweep is
            deleting the tenant already."""
            if now.state == DELETING:
                return Conflict(
                    "the tenant was removed during its creation; try again", code="TenantChanged", status=409
                )
            return updated(now, {MADE_FOR: None})

        return tenant if user else await self.change(tenant.id, finish)

    async def create_for(self, user: User) -> Tenant:
        """Create a tenant that a user owns, with the id that the user's record already names. The tenant has the user's
        name, with a random suffix if that is taken. After TRIES taken names it gets a random one."""
        name = user.name
        for _ in range(TRIES):
            try:
                return await self.create(name, user=user)
            except Conflict:
                name = f"{name[:50]}-{secrets.token_hex(2)}"
        return await self.create(f"tenant-{secrets.token_hex(8)}", user=user)

    async def change(self, tenant: bytes, change: Callable[[Tenant], Tenant | AtollError]) -> Tenant:
        """Change a tenant's record, and return the new one. `change` must not alter the name. Raises NotFound, and the
        error that `change` returns."""

        def judge(now: Tenant | None) -> Tenant | AtollError:
            """Apply `change`. A missing record gives NotFound, except that the operators' tenant starts as FOUNDERS."""
            if now is None and tenant != OPERATORS:
                return NotFound("the tenant was deleted meanwhile", code="NoSuchTenant")
            return change(now or FOUNDERS)

        stands = await self._tables.tenants.change(tenant, judge)
        self.fresh.forget(tenant)
        assert stands is not None
        return stands

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[Tenant]:
        """One page of the tenants that have a record, in the order of their ids. The operators' tenant has none until
        it is changed. A page may be short or empty although more follow."""
        return await self._tables.tenants.page(b"", start, limit)

    async def search(self, text: str, start: bytes, limit: int) -> Page[Tenant]:
        """Up to `limit` tenants whose name contains `text`, in the order of names; not the operators'. `start`: b"" at
        the beginning, else `next` of the page before. A page may be short or empty although more follow. Raises
        Unavailable."""
        hits = await find([self._names], text, start, limit)
        tenants = await in_batches(self._tables.tenants.get, [hit.id for hit in hits.found])
        known = zip(tenants, hits.found, strict=True)
        return Page([one for one, hit in known if one and folded(one.name) == hit.name], hits.next)

    async def named_after(self, user: User, limit: int) -> list[Tenant]:
        """The tenants with names that `create_for` could give this user's, among the first `limit` that begin so."""
        stem = user.name[:50]
        names = re.compile(rf"{re.escape(user.name)}|{re.escape(stem)}-[0-9a-f]{{4}}", re.IGNORECASE)
        page = await self.search(stem, b"\0" + KIND + folded(stem), limit)
        return [tenant for tenant in page.records if names.fullmatch(tenant.name)]

    async def delete(self, tenant: Tenant) -> None:
        """Delete a tenant's record, then free its name. If the tenant may be in use, the caller must first mark it
        DELETING and then check that it has no users or buckets (TENANT-1). Raises as `Table.change`; the call can be
        repeated."""
        await self._tables.tenants.delete(tenant.id)
        await self._names.release(tenant.name, tenant.id)
        self.fresh.forget(tenant.id)

    async def _holds(self, name: bytes, tenant: bytes) -> bool:
        """Whether this tenant exists and has the `folded` name `name`."""
        found = await self._tables.tenants.get(tenant)
        return found is not None and folded(found.name) == name
