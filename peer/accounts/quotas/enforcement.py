"""Quotas keep buckets, tenants and users within their limits.

The peer that serves a request, its coordinator, reserves space before it reads the request's bytes. It adds what it wants to
its own **reservation**, and then asks all peers what is stored and what they have reserved (`usage`). Reservations are in
memory only, so those of a coordinator that dies are gone.

QUOTA-1  A coordinator reserves first and asks afterwards. So if two coordinators reserve at once, at least one of them
    sees the other's reservation.
QUOTA-2  What was stored stays reserved for SETTLE_S, and an answer that took longer than half of that is not used. So
    what a peer has just stored is in the sums, or still reserved, and never missing in both.
QUOTA-3  A coordinator that does not answer, and is not known to be dead, counts as if it had reserved the largest block.
QUOTA-4  A rewind may fill an account to twice its limits. Its blocks have their own ledger, so no other write uses them.
QUOTA-5  Rewinds and restores can take the room of blocks that were granted before. So they have those released.

Asking all peers for each object would cost too many messages. So a coordinator reserves blocks, from which it serves
several requests. A block is smaller near the limit. A coordinator releases the rest of a block when another coordinator
finds no space, or when it has not used the block for IDLE_S.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Final, NamedTuple, TypeVar

from peer.accounts.fresh import Fresh
from peer.accounts.quotas.usage import NOTHING, Amount, Totals, Usage
from peer.accounts.records import UNLIMITED, Limits, Tenant, User, limits_of
from peer.accounts.tenants import Tenants
from peer.accounts.users import Users
from peer.base.caches import remember
from peer.errors import AtollError, Denied, NotFound, Unavailable, UnknownOutcome
from peer.objects.allowance import COPIES_VERSION
from peer.objects.buckets import Buckets
from peer.objects.callers import CALLER, PAYER, SYSTEM, as_system, payer
from peer.objects.heads import Bucket
from peer.objects.weights import bucket_label, user_label
from peer.replication.replica import Replica
from ring.levels import ACCOUNTS_LEVEL

SETTLE_S: Final = 0.5
SLOT_S: Final = SETTLE_S / 5
"""Writes in the same time slot of this length settle together, with the last of them. This bounds the size of a ledger."""
IDLE_S: Final = 10.0
BLOCK: Final = Amount(64 << 20, 300)
"""The size of all coordinators' blocks together. If BLOCK_PART of the limit is more, that is the size."""
BLOCK_PART: Final = 0.03
TRIES: Final = 6
PAUSE_S: Final = 0.3
"""The longest pause before a coordinator asks again, if there is no space only because of the reservations of others."""
KNOWN_MOST: Final = 10_000
_OF_REWINDS: Final = b"r"

AWAY_S: Final = 10.0
"""After the owners of a record did not answer, the last known limits are used for this long."""

Labels = Callable[[bool], Awaitable[Sequence[bytes]]]
"""Returns the labels whose sums belong to an account. With True they are exact, which may take longer. With False there may
be one too many."""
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
    def most(self) -> Amount:
        limits = Amount(*self.limits)
        return limits.plus(limits) if self.rewinds else limits

    @property
    def ledger_name(self) -> bytes:
        return _OF_REWINDS + self.account if self.rewinds else self.account


class Ledger:
    """What one coordinator has reserved for one account."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        """Held while the coordinator asks for another block. Requests that wait for the lock may then fit into that
        block."""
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
        """Take space for a request from the block. Return False, and take nothing, if the block is too small. A block
        holds only for the `limits` under which it was granted."""
        if self._limits not in (None, limits):
            self.free, self.left = NOTHING, None
        self._limits = limits
        self._release_idle(now_s)
        if not _within(wanted, self.free, limits):
            return False
        self.free, self.held, self.used_s = _less(self.free, wanted), self.held.plus(wanted), now_s
        return True

    def give_back(self, amount: Amount) -> None:
        """Return to the block what a request has taken but not stored."""
        self.held, self.free = _less(self.held, amount), self.free.plus(amount)

    def store(self, amount: Amount, now_s: float) -> None:
        """Note that a request has stored this, or may have. It stays reserved for SETTLE_S (QUOTA-2), and at most
        SLOT_S longer."""
        self.held = _less(self.held, amount)
        self._release_settled(now_s)
        until_s = now_s + SETTLE_S
        if self._settling and self._settling[-1][0] // SLOT_S == until_s // SLOT_S:
            amount = amount.plus(self._settling.pop()[1])
        self._settling.append((until_s, amount))

    def reserved(self, now_s: float) -> Amount:
        """All that is reserved now: asked for, free, taken by requests, or just stored. First releases what has settled
        (QUOTA-2), and the rest of a block that was not used for IDLE_S."""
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
        """Drop the reservations whose settling time has ended by `now_s`."""
        while self._settling and self._settling[0][0] <= now_s:
            self._settling.popleft()


class Quotas:
    """The quotas, as one coordinator keeps them."""

    def __init__(
        self, replica: Replica, usage: Usage, tenants: Tenants, users: Users, buckets: Buckets
    ) -> None:
        """Also sets `usage.reserved`, so that this peer's answers about usage include its reservations."""
        self._replica = replica
        self._env = replica.env
        self._usage = usage
        self._tenants = tenants
        self._users = users
        self._buckets = buckets
        self._ledgers: dict[bytes, Ledger] = {}
        self._limits: OrderedDict[bytes, Limits] = OrderedDict()
        self._away_until_s = 0.0
        self.refused = {"bucket": 0, "tenant": 0, "user": 0}
        usage.reserved = self._reserved

    async def of(
        self, bucket: Bucket, user: bytes, *, only_bucket: bool = False, rewinds: bool = False
    ) -> Allowance | None:
        """Return the allowance through which a write reserves room within the limits of this bucket, its tenant and
        `user` (b"" for none). Nothing is reserved yet. `only_bucket`: for bytes that tenant and user hold already.

        Return None if none of the three has limits, if the ring's format level is too low for accounts, or if no client
        caused the write, as in upkeep. If a tenant or user cannot be read, its last known limits apply, if any.
        """
        if CALLER.get() is SYSTEM or self._replica.epoch.format_level < ACCOUNTS_LEVEL:
            return None
        found = []
        limits = limits_of(bucket)
        if limits != UNLIMITED:
            labels = _fixed_labels(bucket_label(bucket.id))
            found.append(
                LimitedAccount(b"b" + bucket.id, "bucket", limits, labels, partial(self._of_bucket, bucket))
            )
        limits = UNLIMITED if only_bucket else await self._limits_in(self._tenants.fresh, bucket.tenant)
        if limits != UNLIMITED:
            tenant = bucket.tenant
            labels = partial(self._buckets.ids_of, tenant)
            found.append(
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
            found.append(
                LimitedAccount(b"u" + user, "user", limits, labels, partial(_read, self._users.get, user))
            )
        if self._ledgers and not only_bucket:
            # Writes pass the block of a lifted limit by, so it must not count when that limit returns.
            accounts = {b"b" + bucket.id, b"t" + bucket.tenant, b"u" + user}
            self._reserved([*accounts - {one.account for one in found}], tight=True)
        if rewinds:
            found = [one._replace(rewinds=True) for one in found]
        return Allowance(self, found) if found else None

    async def rewind_refusal(self, added: Mapping[str, tuple[int, int]]) -> Denied | None:
        """Why the caller's rewind cannot add these bytes and objects to these buckets. Nothing is reserved."""
        needs: dict[bytes, tuple[LimitedAccount, Amount]] = {}
        for name, amount in added.items():
            with as_system():
                bucket = await self._buckets.find(name, fresh=True)
            allowance = await self.of(bucket, payer(), rewinds=True)
            for one in allowance.limited if allowance else ():
                _, wanted = needs.get(one.account, (one, NOTHING))
                needs[one.account] = one, wanted.plus(Amount(*amount))
        for cached, wanted in needs.values():
            one = cached._replace(limits=await cached.renew())
            held = (await self._usage.total(await one.labels(True), one.account, tight=False)).held[0]
            if not _within(wanted, _less(one.most, held), one.limits):
                return exceeded(one, held, wanted)
        return None

    async def release_blocks(self, written: Mapping[tuple[str, bytes], Amount]) -> set[str]:
        """Have the peers that answer release their blocks for these buckets, their tenants, and users (QUOTA-5). Return
        the kinds of those accounts that hold more than their limits. `written` has, by bucket and user, what was just
        stored without a reservation."""
        over = set()
        for (name, user), unreserved in sorted(written.items()):
            with suppress(NotFound, Unavailable):
                with as_system():
                    bucket = await self._buckets.find(name)
                allowance = await self.of(bucket, user)
                for one in allowance.limited if allowance else ():
                    with suppress(Unavailable):
                        held = await self._release_and_count(one, unreserved)
                        over |= set() if _within(held, one.most, one.limits) else {one.what}
        return over

    async def _release_and_count(self, one: LimitedAccount, unreserved: Amount) -> Amount:
        """Have the blocks of an account released, and return what it holds. The sums may still lack `unreserved`, so it
        is reserved like any other write (QUOTA-2). If reservations could exceed the limits, wait for them to settle."""
        ledger = self.ledger(one.ledger_name)
        ledger.held = ledger.held.plus(unreserved)
        ledger.store(unreserved, self.now_s)
        labels = await one.labels(False)
        totals = await self._usage.total(labels, one.account, tight=True)
        is_within = _within(totals.held[0], one.most, one.limits)
        may_exceed = not _within(totals.held[0].plus(totals.reserved[0]), one.most, one.limits)
        if unreserved != NOTHING and is_within and may_exceed:
            await self._env.sleep(SETTLE_S)
            totals = await self._usage.total(labels, one.account, tight=True)
        return totals.held[0]

    async def _of_bucket(self, bucket: Bucket) -> Limits:
        """Read a bucket's present limits, bypassing the cache. Raises NotFound if the bucket is gone; Unavailable."""
        with as_system():
            return limits_of(await self._buckets.find(bucket.name, fresh=True))

    async def _limits_in(self, fresh: Fresh[R], id: bytes) -> Limits:
        """Return the limits of the tenant or user `id`. If its record is missing or cannot be read, return the last
        known ones, or UNLIMITED if none are known. After a failed read, no call waits for any record for AWAY_S."""
        record = fresh.known(id)
        if record is None and self.now_s >= self._away_until_s:
            try:
                record = await fresh.get(id)
            except Unavailable:
                self._away_until_s = self.now_s + AWAY_S
        if record is None:
            return self._limits.get(id, UNLIMITED)
        if record.limits != self._limits.get(id, UNLIMITED):
            remember(self._limits, id, record.limits, KNOWN_MOST)
        return record.limits

    @property
    def now_s(self) -> float:
        """Monotonic seconds."""
        return self._env.now()

    # --- reservations

    def ledger(self, account: bytes) -> Ledger:
        """Return the ledger of an account, and create it if there is none. If KNOWN_MOST exist already, all unused ones
        are dropped before that."""
        found = self._ledgers.get(account)
        if found is None:
            if len(self._ledgers) >= KNOWN_MOST:
                now_s = self._env.now()
                self._ledgers = {
                    name: one
                    for name, one in self._ledgers.items()
                    if one.lock.locked() or one.reserved(now_s) != NOTHING
                }
            found = self._ledgers[account] = Ledger()
        return found

    def _reserved(self, accounts: Sequence[bytes], tight: bool) -> list[Amount]:
        """What this coordinator has reserved for each account. With `tight`, it releases first what no request uses."""
        found = []
        for account in accounts:
            total = NOTHING
            for ledger in filter(None, map(self._ledgers.get, (account, _OF_REWINDS + account))):
                if tight:
                    ledger.free = NOTHING
                total = total.plus(ledger.reserved(self._env.now()))
            found.append(total)
        return found

    async def reserve(self, one: LimitedAccount, wanted: Amount, taken: Amount = NOTHING) -> None:
        """Reserve `wanted` in one account: from this peer's block if it fits, otherwise by asking all peers. The caller
        ends the reservation with `Ledger.store` or `Ledger.give_back`.

        If only other reservations are in the way, pause and ask again, up to TRIES times in all. `taken` is what the
        same request has reserved before; waiting cannot free that. Before refusing, read the limits again, and start
        over if they have changed. Raises Denied (QuotaExceeded); NotFound if that read finds the bucket gone;
        Unavailable.
        """
        ledger = self.ledger(one.ledger_name)
        if ledger.take(wanted, one.limits, self._env.now()):
            return
        async with ledger.lock:
            exact, most, stored = False, one.most, NOTHING
            for number in range(TRIES):
                if ledger.take(wanted, one.limits, self.now_s):
                    return
                held = await self._ask(one, ledger, wanted, tight=number > 0, exact=exact)
                if held is None:
                    return
                stored = held
                if _within(wanted.plus(taken), _less(most, stored), one.limits):
                    await self._env.sleep(PAUSE_S * (0.3 + 0.7 * self._env.rng.random()))
                elif exact:
                    break
                else:
                    exact = True
            limits = await one.renew()
            if limits == UNLIMITED:
                ledger.held = ledger.held.plus(wanted)
                return
        if limits != one.limits:
            return await self.reserve(one._replace(limits=limits), wanted, taken)
        self.refused[one.what] += 1
        raise exceeded(one, stored, wanted.plus(taken))

    async def _ask(
        self, one: LimitedAccount, ledger: Ledger, wanted: Amount, *, tight: bool, exact: bool
    ) -> Amount | None:
        """Ask all peers whether `wanted` fits. If so, reserve it, refill this peer's block, and return None. Otherwise
        return what the account has stored. With `tight`, all peers first release the unused rest of their blocks, and
        this one's is not refilled. Without `exact`, a tenant's usage may include a bucket that it no longer has, which
        saves reads."""
        peers = len(self._replica.epoch.everybody)
        most = one.most
        block = Amount(
            *(int(max(BLOCK_PART * of, least) / peers) for of, least in zip(most, BLOCK, strict=True))
        )
        left = ledger.left or most
        spare = NOTHING if tight else _least(block, _part(left, peers))
        ledger.asked = wanted.plus(spare)
        try:
            told = await self._totals(one, tight, exact)
            total = told.held[0].plus(told.reserved[0])
            unused = _least(block, _part(most, peers))
            for _ in range(told.silent):
                total = total.plus(unused)
            total = _less(total, ledger.asked)
            room = _less(most, total)
            if not _within(wanted, room, one.limits):
                return told.held[0]
            ledger.left = _less(room, wanted)
            ledger.free = ledger.free.plus(_least(spare, _part(ledger.left, peers)))
            ledger.held, ledger.used_s = ledger.held.plus(wanted), self.now_s
            return None
        finally:
            ledger.asked = NOTHING

    async def _totals(self, one: LimitedAccount, tight: bool, exact: bool) -> Totals:
        """Ask all peers what the account has stored and reserved. With `tight`, they first release the unused rest of
        their blocks. Without `exact`, a tenant's usage may include a bucket that it no longer has. Raises Unavailable,
        also if the peers answer too slowly TRIES times (QUOTA-2)."""
        labels = await one.labels(exact)
        for _ in range(TRIES):
            began_s = self._env.now()
            told = await self._usage.total(labels, one.account, tight=tight)
            if self._env.now() - began_s <= SETTLE_S / 2:  # QUOTA-2
                return told
        raise Unavailable("the peers take too long to say how much is stored; try again", code="SlowDown")


class Allowance:
    """The room that one request reserves in the accounts that limit it. Leaving its `with` block ends the reservations.
    Implements `peer.objects.allowance.Allowance`."""

    def __init__(self, quotas: Quotas, limited: Sequence[LimitedAccount]) -> None:
        self._quotas = quotas
        self.limited = limited
        self._taken = NOTHING

    async def need(self, size: int, objects: int = 0) -> None:
        """Reserve `size` more bytes and `objects` more objects in every limited account. Raises Denied (QuotaExceeded),
        NotFound or Unavailable, as `Quotas.reserve` does; this call has then reserved nothing."""
        wanted = Amount(size, objects)
        if wanted == NOTHING:
            return
        done: list[LimitedAccount] = []
        try:
            for one in self.limited:
                await self._quotas.reserve(one, wanted, self._taken)
                done.append(one)
        except BaseException:
            for one in done:
                self._quotas.ledger(one.ledger_name).give_back(wanted)
            raise
        self._taken = self._taken.plus(wanted)

    def __enter__(self) -> Allowance:
        """Return this allowance. Nothing is reserved before `need`."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """End the reservations. After an AtollError other than UnknownOutcome they are free at once. In every other
        case they count as stored (QUOTA-2)."""
        nothing_stored = isinstance(error, AtollError) and not isinstance(error, UnknownOutcome)
        for one in self.limited:
            ledger = self._quotas.ledger(one.ledger_name)
            if nothing_stored:
                ledger.give_back(self._taken)
            else:
                ledger.store(self._taken, self._quotas.now_s)


def exceeded(one: LimitedAccount, held: Amount, wanted: Amount) -> Denied:
    """The error for a write above a limit: what is used, what the limit is, and what to do. If `held` and `wanted`
    together are within the limits, it says instead that other requests are using the rest."""
    if PAYER.get() is not None:  # PEOPLE-5
        return Denied(
            "the owner of what is shared has no room for this; ask them to make some", code="QuotaExceeded"
        )
    most = one.limits
    if most.bytes and held.bytes + wanted.bytes > one.most.bytes:
        used = f"holds {held.bytes:,} of {most.bytes:,} bytes, and this needs {wanted.bytes:,}"
    elif most.objects and held.objects + wanted.objects > one.most.objects:
        used = f"holds {held.objects:,} of {most.objects:,} objects"
    else:
        return Denied(
            f"other requests are using the rest of the {one.what}'s quota; try again when they are done",
            code="QuotaExceeded",
        )
    advice = "delete something, old versions and unfinished uploads too, or ask an operator for more"
    if one.rewinds:
        advice = "going back may use twice the quota, but no more. Ask an operator to raise it, or go back for fewer files"
    elif COPIES_VERSION.get():
        advice = (
            "ask an operator for more, or go back in time (`atoll rewind`), which may use twice the quota"
        )
    return Denied(f"the {one.what} {used}; {advice}", code="QuotaExceeded")


async def _read(get: Callable[[bytes], Awaitable[Tenant | User | None]], id: bytes) -> Limits:
    """Read the limits of a tenant or user with `get`; UNLIMITED if that returns None."""
    record = await get(id)
    return UNLIMITED if record is None else record.limits


def _fixed_labels(*labels: bytes) -> Labels:
    """Return a `Labels` function that always gives these labels."""

    async def known(exact: bool) -> Sequence[bytes]:
        """Return the labels, whatever `exact` is."""
        return labels

    return known


def _less(one: Amount, other: Amount) -> Amount:
    """Return `one` minus `other`, which may be negative."""
    return Amount(one.bytes - other.bytes, one.objects - other.objects)


def _least(one: Amount, other: Amount) -> Amount:
    """The smaller number of bytes and the smaller number of objects, but at least 0."""
    return Amount(max(0, min(one.bytes, other.bytes)), max(0, min(one.objects, other.objects)))


def _part(left: Amount, peers: int) -> Amount:
    """The largest block that one coordinator may reserve of the space `left`: all coordinators together reserve at most
    half."""
    return Amount(left.bytes // (2 * peers), left.objects // (2 * peers))


def _within(wanted: Amount, room: Amount, limits: Limits) -> bool:
    """Whether `wanted` fits into `room`. Bytes and objects are each compared only if they are limited and some are
    wanted."""
    return not any(
        most and want and want > have for want, have, most in zip(wanted, room, limits, strict=True)
    )
