"""Tenants, which own buckets. A bucket is invisible to every other tenant (`peer.objects.buckets`, BUCKET-4).

TENANT-1  A peer that puts a user or a bucket into a tenant reads the tenant's record afterwards. A peer that deletes a
    tenant first marks that record, and looks for users and buckets afterwards. So at least one of the two notices the
    other.
"""

import contextlib
import re
import secrets
from collections.abc import Callable
from typing import Any, Final

from atoll.errors import AtollError, Conflict, NotFound
from peer.identity.accounts.finding import find
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.names import Index, check_name, folded
from peer.identity.accounts.records import (
    DELETING,
    NO_USER,
    OPERATORS_TENANT,
    Tenant,
    User,
    updated,
)
from peer.identity.accounts.tables import Page, Tables, in_batches
from peer.objects.buckets import DEFAULT_SHARDS, Buckets
from peer.objects.callers import ID_BYTES, OPERATORS
from peer.objects.heads import Bucket
from peer.replication.env import Env

KIND = b"tenant\0"
TRIES = 5
MADE_FOR: Final = "made for"
"""In `Tenant.more`: the id of the user whose personal tenant this is. It is deleted once it is empty and that user has
left. An operator's new tenant has NO_USER here until its name is claimed, so it is swept after a crash."""


class Tenants:
    def __init__(self, env: Env, tables: Tables) -> None:
        self._env = env
        self._tables = tables
        self._names = Index(tables.names, self._holds, KIND)
        self.fresh = RecordCache(env, self.get)

    async def get(self, tenant: bytes) -> Tenant | None:
        """Return a tenant; None if there is none. The operators' tenant always exists."""
        record = await self._tables.tenants.get(tenant)
        return OPERATORS_TENANT if record is None and tenant == OPERATORS else record

    async def find(self, name: str) -> Tenant:
        """Return the tenant with this name, ignoring case. Raises NotFound."""
        name = name.strip()
        if folded(name) == folded(OPERATORS_TENANT.name):
            return await self.get(OPERATORS) or OPERATORS_TENANT
        owner = await self._names.owner(name)
        tenant = None if owner is None else await self._tables.tenants.get(owner)
        if tenant is None or folded(tenant.name) != folded(name):
            raise NotFound(
                f"there is no tenant {name[:80]!r}; `atoll tenant list` shows all", code="NoSuchTenant"
            )
        return tenant

    async def check_open(self, tenant: bytes) -> None:
        """Raise NotFound if a tenant is gone or being deleted (TENANT-1)."""
        record = await self.get(tenant)
        if record is None or record.state == DELETING:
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
        """Like `Buckets.create`, but undo it and raise NotFound if the tenant is gone or being deleted (TENANT-1). That
        can happen because peers accept its users' requests for a few more seconds."""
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
        """With `user`, the tenant gets the id `user.tenant`, and is MADE_FOR that user. Raises Conflict if the name is
        taken, and Conflict or NotFound if the sweep deletes the unfinished tenant."""
        name = check_name(name)
        id, made_for = (secrets.token_bytes(ID_BYTES), NO_USER) if user is None else (user.tenant, user.id)
        tenant = updated(Tenant(id, name, self._env.wall_us()), fields | {MADE_FOR: made_for})
        await self._tables.tenants.change(tenant.id, lambda _: tenant)
        try:
            claimed = folded(name) != folded(OPERATORS_TENANT.name) and await self._names.claim(
                name, tenant.id
            )
        except AtollError:
            with contextlib.suppress(AtollError):
                await self.delete(tenant)  # without a name it could not be found
            raise
        if not claimed:
            await self._tables.tenants.delete(tenant.id)
            raise Conflict(
                f"there is a tenant {name!r} already; choose another name", code="NameTaken", status=409
            )

        def finish(current: Tenant) -> Tenant | AtollError:
            """Remove the marker by which the sweep finds unfinished tenants."""
            if current.state == DELETING:
                return Conflict(
                    "the tenant was removed during its creation; try again", code="TenantChanged", status=409
                )
            return updated(current, {MADE_FOR: None})

        return tenant if user else await self.change(tenant.id, finish)

    async def create_for(self, user: User) -> Tenant:
        """Create a user's personal tenant. It gets the user's name, with a random suffix if that is taken."""
        name = user.name
        for _ in range(TRIES):
            try:
                return await self.create(name, user=user)
            except Conflict:
                name = f"{name[:50]}-{secrets.token_hex(2)}"
        return await self.create(f"tenant-{secrets.token_hex(8)}", user=user)

    async def change(self, tenant: bytes, change: Callable[[Tenant], Tenant | AtollError]) -> Tenant:
        """Like `Table.change`, but raises NotFound for a missing tenant. `change` must not alter the name."""

        def update(current: Tenant | None) -> Tenant | AtollError:
            if current is None and tenant != OPERATORS:
                return NotFound("the tenant was deleted meanwhile", code="NoSuchTenant")
            return change(current or OPERATORS_TENANT)

        stored = await self._tables.tenants.change(tenant, update)
        self.fresh.forget(tenant)
        assert stored is not None
        return stored

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[Tenant]:
        """One page of tenants, ordered by id. The operators' tenant is absent until it is first changed."""
        return await self._tables.tenants.page(b"", start, limit)

    async def search(self, text: str, start: bytes, limit: int) -> Page[Tenant]:
        """One page of the tenants whose name contains `text`, ordered by name; never the operators' tenant."""
        hits = await find([self._names], text, start, limit)
        tenants = await in_batches(self._tables.tenants.get, [hit.id for hit in hits.found])
        known = zip(tenants, hits.found, strict=True)
        return Page([one for one, hit in known if one and folded(one.name) == hit.name], hits.next)

    async def named_after(self, user: User, limit: int) -> list[Tenant]:
        """The tenants that `create_for` may have named after this user, among the first `limit` matches."""
        stem = user.name[:50]
        names = re.compile(rf"{re.escape(user.name)}|{re.escape(stem)}-[0-9a-f]{{4}}", re.IGNORECASE)
        page = await self.search(stem, b"\0" + KIND + folded(stem), limit)
        return [tenant for tenant in page.records if names.fullmatch(tenant.name)]

    async def delete(self, tenant: Tenant) -> None:
        """Delete a tenant's record, then free its name. Idempotent. If it may be in use, the caller must follow TENANT-1."""
        await self._tables.tenants.delete(tenant.id)
        await self._names.release(tenant.name, tenant.id)
        self.fresh.forget(tenant.id)

    async def _holds(self, name: bytes, tenant: bytes) -> bool:
        record = await self._tables.tenants.get(tenant)
        return record is not None and folded(record.name) == name
