"""What tenants, users and buckets hold, with their limits, for display."""

from collections.abc import Callable, Sequence
from functools import reduce
from typing import Final, NamedTuple

from peer.identity.accounts.principal import Principal
from peer.identity.accounts.quotas.usage import NOTHING, Amount, Usage
from peer.identity.accounts.records import OPERATORS_TENANT, Limits, Tenant, limits_of
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users
from peer.objects.buckets import MAX_LISTED, Buckets
from peer.objects.callers import as_system
from peer.objects.heads import Bucket
from peer.objects.weights import bucket_label, saved_label, user_label

MAX_TENANTS: Final = 1000


class UsageLine(NamedTuple):
    """One tenant, user or bucket."""

    name: str
    held: Amount
    limits: Limits
    old_and_parts: tuple[Amount, Amount] | None = None
    """Of a bucket: how much of `held` is old versions, and parts of uploads."""
    saved_bytes: int = 0
    """Of a bucket: the bytes of `held` that compression saves."""


class Report(NamedTuple):
    """Only the first page has `tenants` and `users`. `buckets` pairs each line with its tenant's id."""

    tenants: Sequence[UsageLine]
    users: Sequence[UsageLine]
    buckets: Sequence[tuple[bytes, UsageLine]]
    next: str | None
    """The name after which the next page of buckets begins; None at the end."""
    complete: bool
    """Whether everything was counted; just after a start it may not be."""


class Reports:
    def __init__(self, usage: Usage, tenants: Tenants, users: Users, buckets: Buckets) -> None:
        self._usage = usage
        self._tenants = tenants
        self._users = users
        self._buckets = buckets

    async def for_sender(
        self, principal: Principal, after: str, limit: int, knows: Callable[[str], bool], *, totals: bool
    ) -> Report:
        """A page of the tenant's buckets that `knows` accepts. With `totals`, the first also has the tenant and the user."""
        caller = principal.caller
        page = await self._page(after, limit, knows)
        if after or not totals:
            return page
        held, complete = await self._by_tenant()
        total = reduce(Amount.plus, held.values(), NOTHING)
        tenant = await self._tenants.fresh.get(caller.tenant) or OPERATORS_TENANT
        users = []
        if caller.user and (user := await self._users.fresh.get(caller.user)) is not None:
            (amount,), counted = await self._usage.of([user_label(caller.user)])
            users, complete = [UsageLine(user.name, amount, user.limits)], complete and counted
        return page._replace(
            tenants=[UsageLine(tenant.name, total, tenant.limits)],
            users=users,
            complete=page.complete and complete,
        )

    async def for_operators(self, after: str, limit: int) -> Report:
        """A page of all buckets. The first also has the largest tenants. The caller must admit only operators."""
        with as_system():
            page = await self._page(after, limit)
            if after:
                return page
            totals, complete = await self._by_tenant()
        largest = sorted(totals, key=lambda tenant: totals[tenant], reverse=True)[:MAX_TENANTS]
        tenants = [(await self.tenant(id), totals[id]) for id in largest]
        lines = [UsageLine(tenant.name, amount, tenant.limits) for tenant, amount in tenants]
        return page._replace(tenants=lines, complete=page.complete and complete)

    async def tenant(self, id: bytes) -> Tenant:
        """Return a tenant. If it is gone, return a placeholder whose name is the id in hex."""
        return await self._tenants.fresh.get(id) or Tenant(id, id.hex(), 0)

    async def _page(self, after: str, limit: int, knows: Callable[[str], bool] = lambda name: True) -> Report:
        buckets, rest = await self._buckets.list(after, limit, knows)
        labels = [label(bucket.id) for bucket in buckets for label in (bucket_label, saved_label)]
        amounts, complete = await self._usage.of(labels)
        held, saved = amounts[::2], amounts[1::2]
        details, counted = await self._usage.old_and_parts([bucket.id for bucket in buckets])
        lines = [
            (
                bucket.tenant,
                UsageLine(
                    bucket.name,
                    held[at],
                    limits_of(bucket),
                    details[at],
                    saved[at].bytes,
                ),
            )
            for at, bucket in enumerate(buckets)
        ]
        return Report((), (), lines, rest, complete and counted)

    async def _by_tenant(self) -> tuple[dict[bytes, Amount], bool]:
        """The usage of the caller's tenant (within `as_system`, of each tenant), and whether the count is complete."""
        totals, complete = dict[bytes, Amount](), True
        after: str | None = ""
        while after is not None:
            buckets, after = await self._buckets.list(after, MAX_LISTED)
            held, counted = await self._held(buckets)
            complete = complete and counted
            for bucket, amount in zip(buckets, held, strict=True):
                totals[bucket.tenant] = totals.get(bucket.tenant, NOTHING).plus(amount)
        return totals, complete

    async def _held(self, buckets: Sequence[Bucket]) -> tuple[list[Amount], bool]:
        return await self._usage.of([bucket_label(bucket.id) for bucket in buckets])
