"""Quotas keep buckets, tenants and users within their limits.

The peer that serves a request, its coordinator, reserves space before it reads the request's bytes. It adds what it wants to
its own **reservation**, and then asks all peers what is stored and what they have reserved (`usage`). Reservations are in
memory only, so those of a coordinator that dies are gone.

QUOTA-1  A coordinator reserves first and asks afterwards. So if two coordinators reserve at once, at least one of them
    sees the other's reservation.
QUOTA-2  What was stored stays reserved for SETTLE_S. If the answers took longer than half of that, the sums are read
    again. So what a peer has just stored is in the sums, or still reserved, and never missing in both.
QUOTA-3  A coordinator that does not answer, and is not known to be dead, counts as if it had reserved the largest block.
QUOTA-4  A rewind may fill an account to twice its limits. Its blocks have their own ledger, so no other write uses them.
QUOTA-5  Rewinds and restores can take the room of blocks that were granted before. So they have those released.

Asking all peers for each object would cost too many messages. So a coordinator reserves blocks, from which it serves
several requests. A block is smaller near the limit. A coordinator releases the rest of a block when another coordinator
finds no space, or when it has not used the block for IDLE_S.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Final, NamedTuple, TypeVar

from atoll.base.display import size_text
from atoll.errors import AtollError, Denied, NotFound, Unavailable, UnknownOutcome
from peer.base.caches import remember
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.quotas.usage import NOTHING, Amount, Totals, Usage
from peer.identity.accounts.records import UNLIMITED, Limits, Tenant, User, limits_of
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users
from peer.objects.allowance import COPIES_VERSION
from peer.objects.buckets import Buckets
from peer.objects.callers import CALLER, PAYER, SYSTEM, as_system, payer
from peer.objects.heads import Bucket
from peer.objects.weights import bucket_label, user_label
from peer.replication.replica import Replica

SETTLE_S: Final = 0.5
SLOT_S: Final = SETTLE_S / 5
"""Writes in the same time slot of this length settle together, with the last of them. This bounds the size of a ledger."""
IDLE_S: Final = 10.0
BLOCK: Final = Amount(64 << 20, 300)
"""The size of all coordinators' blocks together. If BLOCK_SHARE of the limit is more, that is the size."""
BLOCK_SHARE: Final = 0.03
TRIES: Final = 6
PAUSE_S: Final = 0.3
"""The longest pause before a coordinator asks again, if there is no space only because of the reservations of others."""
MAX_CACHED: Final = 10_000
_OF_REWINDS: Final = b"r"

BACKOFF_S: Final = 10.0
"""After the owners of a record did not answer, the last known limits are used for this long."""

Labels = Callable[[bool], Awaitable[Sequence[bytes]]]
"""`labels(exact)` returns an account's labels. Without `exact` it is faster, but may include a tenant's former bucket."""
R = TypeVar("R", Tenant, User)


class LimitedAccount(NamedTuple):
    """A bucket, tenant or user that has limits."""

    account: bytes
    """The name under which coordinators reserve for it."""
    what: str
    limits: Limits
    labels: Labels
    renew: Callable[[], Awaitable[Limits]]
    """Reads the limits again: they may have been raised a moment ago."""
    rewinds: bool = False
    """Whether the write is a rewind's (QUOTA-4)."""

    @property
    def ceiling(self) -> Amount:
        limits = Amount(*self.limits)
        return limits.plus(limits) if self.rewinds else limits

    @property
    def ledger_name(self) -> bytes:
        return _OF_REWINDS + self.account if self.rewinds else self.account


class Ledger:
    """What one coordinator has reserved for one account."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        """Held while the coordinator asks for another block, into which the waiting requests may then fit."""
        self.asked = NOTHING
        """What the coordinator is asking the other peers for just now."""
        self.free = NOTHING
        """The unused rest of the block."""
        self.held = NOTHING
        """What requests under way have taken."""
        self.used_s = 0.0
        self.left: Amount | None = None
        """What was left of the limits when the coordinator last asked."""
        self._limits: Limits | None = None
        self._settling: deque[tuple[float, Amount]] = deque()

    def take(self, wanted: Amount, limits: Limits, now_s: float) -> bool:
        """Take space from the block; False if it is too small. A block is void once the `limits` change."""
        if self._limits not in (None, limits):
            self.free, self.left = NOTHING, None
        self._limits = limits
        self._release_idle(now_s)
        if not _fits(wanted, self.free, limits):
            return False
        self.free, self.held, self.used_s = _minus(self.free, wanted), self.held.plus(wanted), now_s
        return True

    def give_back(self, amount: Amount) -> None:
        """Return to the block what a request has taken but not stored."""
        self.held, self.free = _minus(self.held, amount), self.free.plus(amount)

    def store(self, amount: Amount, now_s: float) -> None:
        """Record that a request has stored this, or may have. It stays reserved for SETTLE_S (QUOTA-2)."""
        self.held = _minus(self.held, amount)
        self._release_settled(now_s)
        until_s = now_s + SETTLE_S
        if self._settling and self._settling[-1][0] // SLOT_S == until_s // SLOT_S:
            amount = amount.plus(self._settling.pop()[1])
        self._settling.append((until_s, amount))

    def reserved(self, now_s: float) -> Amount:
        """The total that is requested, free in the block, held by requests, or still settling."""
        self._release_settled(now_s)
        self._release_idle(now_s)
        total = self.asked.plus(self.free).plus(self.held)
        for _, amount in self._settling:
            total = total.plus(amount)
        return total

    def _release_idle(self, now_s: float) -> None:
        if now_s > self.used_s + IDLE_S:
            self.free = NOTHING

    def _release_settled(self, now_s: float) -> None:
        while self._settling and self._settling[0][0] <= now_s:
            self._settling.popleft()


class Quotas:
    def __init__(
        self, replica: Replica, usage: Usage, tenants: Tenants, users: Users, buckets: Buckets
    ) -> None:
        self._replica = replica
        self._env = replica.env
        self._usage = usage
        self._tenants = tenants
        self._users = users
        self._buckets = buckets
        self._ledgers: dict[bytes, Ledger] = {}
        self._limits: OrderedDict[bytes, Limits] = OrderedDict()
        self._backoff_until_s = 0.0
        self.refused = {"bucket": 0, "tenant": 0, "user": 0}

    async def of(
        self, bucket: Bucket, user: bytes, *, only_bucket: bool = False, rewinds: bool = False
    ) -> Allowance | None:
        """Return the allowance through which a write reserves space in this bucket, its tenant and `user` (b"" for
        none). None if no limit applies, as for background work. `only_bucket`: tenant and user are already charged."""
        if CALLER.get() is SYSTEM:
            return None
        limited = []
        limits = limits_of(bucket)
        if limits != UNLIMITED:
            labels = _fixed_labels(bucket_label(bucket.id))
            limited.append(
                LimitedAccount(b"b" + bucket.id, "bucket", limits, labels, partial(self._of_bucket, bucket))
            )
        limits = UNLIMITED if only_bucket else await self._limits_in(self._tenants.fresh, bucket.tenant)
        if limits != UNLIMITED:
            tenant = bucket.tenant
            labels = partial(self._buckets.ids_of, tenant)
            limited.append(
                LimitedAccount(
                    b"t" + tenant, "tenant", limits, labels, partial(_read, self._tenants.get, tenant)
                )
            )
        caller = CALLER.get()
        # A missing record would be read each time.
        has_record = user and (caller.has_record or user != caller.user)
        limits = (
            await self._limits_in(self._users.fresh, user) if has_record and not only_bucket else UNLIMITED
        )
        if limits != UNLIMITED:
            labels = _fixed_labels(user_label(user))
            limited.append(
                LimitedAccount(b"u" + user, "user", limits, labels, partial(_read, self._users.get, user))
            )
        if self._ledgers and not only_bucket:
            # Writes bypass the block of a lifted limit, so release it: it must not count if the limit returns.
            accounts = {b"b" + bucket.id, b"t" + bucket.tenant, b"u" + user}
            self.reserved([*accounts - {quota.account for quota in limited}], tight=True)
        if rewinds:
            limited = [quota._replace(rewinds=True) for quota in limited]
        return Allowance(self, limited) if limited else None

    async def rewind_refusal(self, added: Mapping[str, tuple[int, int]]) -> Denied | None:
        """Why the caller's rewind cannot add these bytes and objects to these buckets. Nothing is reserved."""
        needs: dict[bytes, tuple[LimitedAccount, Amount]] = {}
        for name, amount in added.items():
            with as_system():
                bucket = await self._buckets.find(name)
            allowance = await self.of(bucket, payer(), rewinds=True)
            for quota in allowance.limited if allowance else ():
                _, wanted = needs.get(quota.account, (quota, NOTHING))
                needs[quota.account] = quota, wanted.plus(Amount(*amount))
        for cached, wanted in needs.values():
            quota = cached._replace(limits=await cached.renew())
            held = (await self._usage.total(await quota.labels(True), quota.account, tight=False)).held[0]
            if not _fits(wanted, _minus(quota.ceiling, held), quota.limits):
                return exceeded(quota, held, wanted)
        return None

    async def release_blocks(self, written: Mapping[tuple[str, bytes], Amount]) -> set[str]:
        """Make the peers release their blocks for the accounts in `written` (QUOTA-5), and return the kinds of account
        that are over their limits. `written`: what was just stored without a reservation, by bucket and user."""
        over = set()
        for (name, user), unreserved in sorted(written.items()):
            with suppress(NotFound, Unavailable):
                with as_system():
                    bucket = await self._buckets.find(name)
                allowance = await self.of(bucket, user)
                for quota in allowance.limited if allowance else ():
                    with suppress(Unavailable):
                        held = await self._release_and_count(quota, unreserved)
                        over |= set() if _fits(held, quota.ceiling, quota.limits) else {quota.what}
        return over

    async def _release_and_count(self, quota: LimitedAccount, unreserved: Amount) -> Amount:
        """Have the blocks of an account released, and return what it holds. The sums may still lack `unreserved`, so it
        is reserved like any other write (QUOTA-2). If reservations could exceed the limits, wait for them to settle."""
        ledger = self.ledger(quota.ledger_name)
        ledger.held = ledger.held.plus(unreserved)
        ledger.store(unreserved, self.now_s)
        labels = await quota.labels(False)
        totals = await self._usage.total(labels, quota.account, tight=True)
        is_within = _fits(totals.held[0], quota.ceiling, quota.limits)
        may_exceed = not _fits(totals.held[0].plus(totals.reserved[0]), quota.ceiling, quota.limits)
        if unreserved != NOTHING and is_within and may_exceed:
            await self._env.sleep(SETTLE_S)
            totals = await self._usage.total(labels, quota.account, tight=True)
        return totals.held[0]

    async def _of_bucket(self, bucket: Bucket) -> Limits:
        with as_system():
            return limits_of(await self._buckets.find(bucket.name))

    async def _limits_in(self, fresh: RecordCache[R], id: bytes) -> Limits:
        """A tenant's or user's limits. If its record is missing or unreadable: the last known ones, or UNLIMITED."""
        record = fresh.known(id)
        if record is None and self.now_s >= self._backoff_until_s:
            try:
                record = await fresh.get(id)
            except Unavailable:
                self._backoff_until_s = self.now_s + BACKOFF_S
        if record is None:
            return self._limits.get(id, UNLIMITED)
        if record.limits != self._limits.get(id, UNLIMITED):
            remember(self._limits, id, record.limits, MAX_CACHED)
        return record.limits

    @property
    def now_s(self) -> float:
        return self._env.now()

    # --- reservations

    def ledger(self, account: bytes) -> Ledger:
        """Get or create an account's ledger. Evicts the unused ones when there are too many."""
        ledger = self._ledgers.get(account)
        if ledger is None:
            if len(self._ledgers) >= MAX_CACHED:
                now_s = self._env.now()
                self._ledgers = {
                    name: entry
                    for name, entry in self._ledgers.items()
                    if entry.lock.locked() or entry.reserved(now_s) != NOTHING
                }
            ledger = self._ledgers[account] = Ledger()
        return ledger

    def reserved(self, accounts: Sequence[bytes], tight: bool) -> list[Amount]:
        """What this coordinator has reserved for each account. With `tight`, it releases first what no request uses."""
        totals = []
        for account in accounts:
            total = NOTHING
            for ledger in filter(None, map(self._ledgers.get, (account, _OF_REWINDS + account))):
                if tight:
                    ledger.free = NOTHING
                total = total.plus(ledger.reserved(self._env.now()))
            totals.append(total)
        return totals

    async def reserve(self, quota: LimitedAccount, wanted: Amount, taken: Amount = NOTHING) -> None:
        """Reserve `wanted` from this peer's block, or else by asking all peers. End with `Ledger.store` or `give_back`.

        Retries while only other reservations are in the way. `taken` is what this request has already reserved, which
        waiting cannot free. Rereads the limits before it raises QuotaExceeded.
        """
        ledger = self.ledger(quota.ledger_name)
        if ledger.take(wanted, quota.limits, self._env.now()):
            return
        async with ledger.lock:
            exact, limit, stored = False, quota.ceiling, NOTHING
            for number in range(TRIES):
                if ledger.take(wanted, quota.limits, self.now_s):
                    return
                held = await self._ask(quota, ledger, wanted, tight=number > 0, exact=exact)
                if held is None:
                    return
                stored = held
                if _fits(wanted.plus(taken), _minus(limit, stored), quota.limits):
                    await self._env.sleep(PAUSE_S * (0.3 + 0.7 * self._env.rng.random()))
                elif exact:
                    break
                else:
                    exact = True
            limits = await quota.renew()
            if limits == UNLIMITED:
                ledger.held = ledger.held.plus(wanted)
                return
        if limits != quota.limits:
            return await self.reserve(quota._replace(limits=limits), wanted, taken)
        self.refused[quota.what] += 1
        raise exceeded(quota, stored, wanted.plus(taken))

    async def _ask(
        self, quota: LimitedAccount, ledger: Ledger, wanted: Amount, *, tight: bool, exact: bool
    ) -> Amount | None:
        """Ask all peers whether `wanted` fits. If so, reserve it, refill this peer's block unless `tight`, and return
        None. Otherwise return what the account has stored."""
        peers = len(self._replica.epoch.everybody)
        limit = quota.ceiling
        block = Amount(
            *(int(max(BLOCK_SHARE * of, least) / peers) for of, least in zip(limit, BLOCK, strict=True))
        )
        left = ledger.left or limit
        spare = NOTHING if tight else _min(block, _max_block(left, peers))
        ledger.asked = wanted.plus(spare)
        try:
            totals = await self._totals(quota, tight, exact)
            total = totals.held[0].plus(totals.reserved[0])
            unused = _min(block, _max_block(limit, peers))
            for _ in range(totals.silent):
                total = total.plus(unused)
            total = _minus(total, ledger.asked)
            room = _minus(limit, total)
            if not _fits(wanted, room, quota.limits):
                return totals.held[0]
            ledger.left = _minus(room, wanted)
            ledger.free = ledger.free.plus(_min(spare, _max_block(ledger.left, peers)))
            ledger.held, ledger.used_s = ledger.held.plus(wanted), self.now_s
            return None
        finally:
            ledger.asked = NOTHING

    async def _totals(self, quota: LimitedAccount, tight: bool, exact: bool) -> Totals:
        """Ask all peers what the account has stored and reserved."""
        labels, began_s = await quota.labels(exact), self._env.now()
        totals = await self._usage.total(labels, quota.account, tight=tight)
        if self._env.now() - began_s <= SETTLE_S / 2:
            return totals
        # A late answer may lack a reservation for bytes that the early answers did not count yet (QUOTA-2).
        later = await self._usage.total(labels, quota.account, tight=False)
        return totals._replace(held=later.held)


class Allowance:
    """One request's reservations, which end with its `with` block. Implements `peer.objects.allowance.Allowance`."""

    def __init__(self, quotas: Quotas, limited: Sequence[LimitedAccount]) -> None:
        self._quotas = quotas
        self.limited = limited
        self._taken = NOTHING

    async def need(self, size: int, objects: int = 0) -> None:
        """Reserve more in every limited account, or raise as `Quotas.reserve` does and reserve nothing."""
        wanted = Amount(size, objects)
        if wanted == NOTHING:
            return
        done: list[LimitedAccount] = []
        try:
            for quota in self.limited:
                await self._quotas.reserve(quota, wanted, self._taken)
                done.append(quota)
        except BaseException:
            for quota in done:
                self._quotas.ledger(quota.ledger_name).give_back(wanted)
            raise
        self._taken = self._taken.plus(wanted)

    def __enter__(self) -> Allowance:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Free the reservations if the write has certainly failed. Otherwise they count as stored (QUOTA-2)."""
        nothing_stored = isinstance(error, AtollError) and not isinstance(error, UnknownOutcome)
        for quota in self.limited:
            ledger = self._quotas.ledger(quota.ledger_name)
            if nothing_stored:
                ledger.give_back(self._taken)
            else:
                ledger.store(self._taken, self._quotas.now_s)


def exceeded(quota: LimitedAccount, held: Amount, wanted: Amount) -> Denied:
    if PAYER.get() is not None:  # PEOPLE-5
        return Denied(
            "the owner of what is shared has no room for this; ask them to make some", code="QuotaExceeded"
        )
    limit = quota.limits
    if limit.bytes and held.bytes + wanted.bytes > quota.ceiling.bytes:
        used = f"holds {size_text(held.bytes)} of {size_text(limit.bytes)}, and this needs {size_text(wanted.bytes)}"
    elif limit.objects and held.objects + wanted.objects > quota.ceiling.objects:
        used = f"holds {held.objects:,} of {limit.objects:,} objects"
    else:
        return Denied(
            f"other requests are using the rest of the {quota.what}'s quota; try again when they are done",
            code="QuotaExceeded",
        )
    advice = "delete something, old versions and unfinished uploads too, or ask an operator for more"
    if quota.rewinds:
        advice = "going back may use twice the quota, but no more. Ask an operator to raise it, or go back for fewer files"
    elif COPIES_VERSION.get():
        advice = (
            "ask an operator for more, or go back in time (`atoll rewind`), which may use twice the quota"
        )
    return Denied(f"the {quota.what} {used}; {advice}", code="QuotaExceeded")


async def _read(get: Callable[[bytes], Awaitable[Tenant | User | None]], id: bytes) -> Limits:
    record = await get(id)
    return UNLIMITED if record is None else record.limits


def _fixed_labels(*labels: bytes) -> Labels:
    async def known(exact: bool) -> Sequence[bytes]:
        return labels

    return known


def _minus(a: Amount, b: Amount) -> Amount:
    return Amount(a.bytes - b.bytes, a.objects - b.objects)


def _min(a: Amount, b: Amount) -> Amount:
    """The smaller number of bytes and the smaller number of objects, but at least 0."""
    return Amount(max(0, min(a.bytes, b.bytes)), max(0, min(a.objects, b.objects)))


def _max_block(left: Amount, peers: int) -> Amount:
    """One coordinator's largest block of the space `left`, so that all together reserve at most half."""
    return Amount(left.bytes // (2 * peers), left.objects // (2 * peers))


def _fits(wanted: Amount, room: Amount, limits: Limits) -> bool:
    """Bytes and objects are each compared only if they are limited and some are wanted."""
    return not any(
        limit and want and want > have for want, have, limit in zip(wanted, room, limits, strict=True)
    )
