"""What tenants, users and buckets hold, with their limits, for display."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from typing import Final, NamedTuple

from peer.accounts.principal import Principal
from peer.accounts.quotas.usage import NOTHING, Amount, Usage
from peer.accounts.records import FOUNDERS, Limits, Tenant, limits_of
from peer.accounts.tenants import Tenants
from peer.accounts.users import Users
from peer.objects.buckets import MAX_LISTED, Buckets
from peer.objects.callers import as_system
from peer.objects.heads import Bucket
from peer.objects.weights import bucket_label, saved_label, user_label

TENANTS_MOST: Final = 1000


class UsageLine(NamedTuple):
    """One tenant, user or bucket."""

    name: str
    held: Amount
    limits: Limits
    old_and_parts: tuple[Amount, Amount] | None = None
    """Of a bucket: how much of `held` is old versions, and parts of uploads."""
    saved_bytes: int = 0
    """Of a bucket: by how much compression shortens `held`."""


class Report(NamedTuple):
    """What `for_sender` and `for_operators` return. Only the first page has `tenants` and `users`. `buckets` also has the
    id of each bucket's tenant."""

    tenants: Sequence[UsageLine]
    users: Sequence[UsageLine]
    buckets: Sequence[tuple[bytes, UsageLine]]
    next: str | None
    """The name after which the next page of buckets begins; None at the end."""
    complete: bool
    """Whether everything was counted; just after a start it may not be."""


class Reports:
    """Writes the reports of one peer."""

    def __init__(self, usage: Usage, tenants: Tenants, users: Users, buckets: Buckets) -> None:
        self._usage = usage
        self._tenants = tenants
        self._users = users
        self._buckets = buckets

    async def for_sender(
        self, principal: Principal, after: str, limit: int, knows: Callable[[str], bool], *, totals: bool
    ) -> Report:
        """Report the usage of up to `limit` buckets of the sender's tenant that follow the name `after`; only those
        whose names `knows` accepts. With `totals`, the first page also has that of the tenant and the user."""
        caller = principal.caller
        page = await self._page(after, limit, knows)
        if after or not totals:
            return page
        held, complete = await self._by_tenant()
        total = reduce(Amount.plus, held.values(), NOTHING)
        tenant = await self._tenants.fresh.get(caller.tenant) or FOUNDERS
        users = []
        if caller.user and (user := await self._users.fresh.get(caller.user)) is not None:
            (amount,), whole = await self._usage.of([user_label(caller.user)])
            users, complete = [UsageLine(user.name, amount, user.limits)], complete and whole
        return page._replace(
            tenants=[UsageLine(tenant.name, total, tenant.limits)],
            users=users,
            complete=page.complete and complete,
        )

    async def for_operators(self, after: str, limit: int) -> Report:
        """Report the usage of up to `limit` buckets of all tenants that follow the name `after`; on the first page also
        that of the TENANTS_MOST tenants with the most bytes. Tenants without buckets are left out. The caller checks
        that the sender is an operator. Raises Unavailable."""
        with as_system():
            page = await self._page(after, limit)
            if after:
                return page
            totals, complete = await self._by_tenant()
        most = sorted(totals, key=lambda tenant: totals[tenant], reverse=True)[:TENANTS_MOST]
        tenants = [(await self.tenant(id), totals[id]) for id in most]
        lines = [UsageLine(tenant.name, amount, tenant.limits) for tenant, amount in tenants]
        return page._replace(tenants=lines, complete=page.complete and complete)

    async def tenant(self, id: bytes) -> Tenant:
        """Return a tenant. If it is gone, return a placeholder whose name is the id in hex."""
        return await self._tenants.fresh.get(id) or Tenant(id, id.hex(), 0)

    async def _page(self, after: str, limit: int, knows: Callable[[str], bool] = lambda name: True) -> Report:
        """Report the usage of up to `limit` buckets after the name `after`, among those that the caller may see and
        whose names `knows` accepts. The report has no tenants and users."""
        found, rest = await self._buckets.list(after, limit, knows)
        labels = [label(bucket.id) for bucket in found for label in (bucket_label, saved_label)]
        amounts, complete = await self._usage.of(labels)
        held, saved = amounts[::2], amounts[1::2]
        details, whole = await self._usage.old_and_parts([bucket.id for bucket in found])
        lines = [
            (
                bucket.tenant,
                UsageLine(
                    bucket.name,
                    held[at],
                    limits_of(bucket),
                    details[at] if details else None,
                    saved[at].bytes,
                ),
            )
            for at, bucket in enumerate(found)
        ]
        return Report((), (), lines, rest, complete and whole)

    async def _by_tenant(self) -> tuple[dict[bytes, Amount], bool]:
        """What the active buckets of the caller's tenant hold, and whether the count is complete. Inside
        `with as_system()`, those of each tenant."""
        totals, complete = dict[bytes, Amount](), True
        after: str | None = ""
        while after is not None:
            found, after = await self._buckets.list(after, MAX_LISTED)
            held, whole = await self._held(found)
            complete = complete and whole
            for bucket, amount in zip(found, held, strict=True):
                totals[bucket.tenant] = totals.get(bucket.tenant, NOTHING).plus(amount)
        return totals, complete

    async def _held(self, buckets: Sequence[Bucket]) -> tuple[list[Amount], bool]:
        """Return the usage of each bucket, and whether the count is complete."""
        return await self._usage.of([bucket_label(bucket.id) for bucket in buckets])
