"""Quotas on virtual time: concurrent gateways never exceed a limit, and refuse too early only for a moment."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import AtollError, Denied
from peer.identity.accounts.quotas.enforcement import IDLE_S, SETTLE_S, Ledger
from peer.identity.accounts.quotas.usage import Amount
from peer.identity.accounts.records import UNLIMITED, Limits
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.users import NewUser
from peer.objects.callers import CALLER, ROOT, Caller
from peer.objects.fields import USER
from peer.objects.heads import ENABLED, LIMITS
from peer.objects.versions.locks import LOCK, Default
from peer.objects.weights import bucket_label, user_label
from peer.replication.messages import USAGE
from tests.support.accounts.usage_world import Gateway, simulate_gateways
from tests.support.accounts.world import accounts_of
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import Body
from tests.support.replication.world import SimPeers, error_of

MIB = 1 << 20


class Limited(Gateway):
    """A gateway that enforces limits."""

    accounts: Accounts

    def obey(self) -> None:
        """Have this peer obey the limits of usage."""
        self.accounts = accounts_of(self.peer)
        self.counting, self.usage = self.accounts.counting, self.accounts.usage
        self.objects = bare_objects(
            self.peer.replica, self.store.chunks, self.store.pool, quotas=self.accounts.quotas
        )

    async def limit(self, limits: Limits) -> None:
        """Set the limits of the bucket."""
        buckets = self.objects.buckets
        bucket = await buckets.find("bucket")
        await buckets.reconfigure(bucket, lambda one: replace(one, more={LIMITS: list(limits)}))


def simulate(scenario: Callable[..., Awaitable[None]], limits: Limits = UNLIMITED) -> None:
    """Run `scenario(world, *gateways)` as the root key, in a bucket with these limits."""

    async def run(world: SimPeers, *gateways: Gateway) -> None:
        CALLER.set(ROOT)
        limited = [Limited(one.store) for one in gateways]
        for one in limited:
            one.obey()
            await one.count()
        if limits != UNLIMITED:
            await limited[0].limit(limits)
        await scenario(world, *limited)

    simulate_gateways(run)


async def outcomes(*works: Awaitable[object]) -> list[str]:
    """Run `works` at once. Return the error code of each, "" for success."""
    ended = await asyncio.gather(*works, return_exceptions=True)
    assert all(one is None or isinstance(one, AtollError) for one in ended), ended
    return [one.code if isinstance(one, AtollError) else "" for one in ended]


async def held(gateway: Limited) -> tuple[int, int]:
    bucket = await gateway.objects.buckets.find("bucket")
    return await gateway.holds(bucket_label(bucket.id))


def test_objects_fit_up_to_the_exact_limit_and_one_byte_more_is_refused() -> None:
    """Goal: objects fit up to the exact limit, and one byte more is refused with advice. Deletions always work and make room
    at once."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        await a.put(b"a", b"x" * 600)
        await b.put(b"b", b"x" * 400)
        refused = await error_of(c.put(b"c", b"x"))
        assert isinstance(refused, Denied) and (refused.code, refused.status) == ("QuotaExceeded", 403)
        assert "holds 1.0 KiB of 1.0 KiB" in str(refused) and "delete" in str(refused)
        await c.put(b"empty", b"")
        await c.objects.delete("bucket", b"b")
        await c.put(b"c", b"x" * 400)
        await asyncio.sleep(SETTLE_S)
        assert await held(a) == (1000, 3)

    simulate(scenario, Limits(bytes=1000))


def test_concurrent_puts_near_the_limit_never_exceed_it() -> None:
    """Goal (QUOTA-1): with 100 bytes left, three gateways begin puts of 90 bytes at once. At most one succeeds, and the
    limit is never exceeded."""

    async def scenario(world: SimPeers, *gateways: Limited) -> None:
        await gateways[0].put(b"there", b"x" * 900)
        for turn in range(5):
            await asyncio.sleep(2 * SETTLE_S)
            told = await outcomes(*(one.put(b"%d" % n, b"x" * 90) for n, one in enumerate(gateways)))
            assert sorted(told)[-2:] == ["QuotaExceeded"] * 2, told
            await asyncio.sleep(0.1 * turn)
            assert (await held(gateways[0]))[0] <= 1000
            for number in range(3):
                await gateways[turn % 3].objects.delete("bucket", b"%d" % number)

    simulate(scenario, Limits(bytes=1000))


@pytest.mark.parametrize("limits", [Limits(bytes=60_000), Limits(objects=60)], ids=["bytes", "objects"])
def test_concurrent_puts_fill_a_bucket_exactly_to_its_limit(limits: Limits) -> None:
    """Goal: concurrent puts through all gateways fill a bucket exactly up to its limit."""

    async def scenario(world: SimPeers, *gateways: Limited) -> None:
        told: list[str] = []

        async def client(number: int) -> None:
            for turn in range(12):
                one = gateways[(number + turn) % 3]
                told.extend(await outcomes(one.put(b"%d/%d" % (number, turn), b"x" * 1000)))

        await asyncio.gather(*(client(number) for number in range(9)))
        assert set(told) == {"", "QuotaExceeded"}
        size, objects = await held(gateways[0])
        assert size <= (limits.bytes or size) and objects <= (limits.objects or objects)
        assert objects == told.count("") == 60

    simulate(scenario, limits)


@pytest.mark.parametrize("delay_s", [0.4, 0.8])
def test_a_slow_peer_fails_no_put_and_the_limit_still_holds(delay_s: float) -> None:
    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        with world.late(delay_s, to=c.peer), world.late(delay_s, sender=c.peer):
            for number, one in enumerate((a, b, c, a)):
                await one.put(b"%d" % number, b"x" * 250)
            for one in (a, b, c):
                assert (await error_of(one.put(b"more", b"x"))).code == "QuotaExceeded"

    simulate(scenario, Limits(bytes=1000))


def test_a_write_that_settles_during_a_slow_poll_is_not_missed() -> None:
    """Goal (QUOTA-2): the other peers answer before the write is stored, its coordinator after the reservation has ended."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        for number in range(3):  # whichever peer counts the key
            asked = asyncio.Event()

            class Waiting(Body):
                async def read(self, *, few: bool = False, asked: asyncio.Event = asked) -> bytes:
                    await asked.wait()
                    return await super().read(few=few)

            slow, other = (a, b, c)[number], (b, c, a)[number]
            first = slow.objects.put("bucket", b"k", Waiting(b"x" * 600), size=600, content_type="")
            putting = slow.peer.env.spawn(first, "put")
            await asyncio.sleep(1)
            with world.late(0.9, USAGE, to=slow.peer):
                slow.peer.env.call_later(0.1, asked.set)
                assert (await error_of(other.put(b"more", b"x" * 600))).code == "QuotaExceeded"
            await putting
            await a.objects.delete("bucket", b"k")
            await asyncio.sleep(1)

    simulate(scenario, Limits(bytes=1000))


def test_reservations_expire_while_writes_go_on() -> None:
    """Goal (QUOTA-2): while writes go on without a pause, each stays reserved for SETTLE_S and little longer."""
    ledger = Ledger()
    for number in range(1, 500):
        now_s = number * SETTLE_S / 64
        ledger.held = Amount(1, 1)
        ledger.store(Amount(1, 1), now_s)
        assert min(number, 64) <= ledger.reserved(now_s).objects <= 80
        assert len(ledger._settling) <= 6


def test_streamed_bodies_parts_and_copies_count_towards_the_limit() -> None:
    """Goal: a body of unknown length is refused at the limit and leaves nothing. Parts count when they are sent, and
    completing an upload or moving an object needs no more room."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        assert (await error_of(a.put(b"k", b"x" * 2 * MIB, size=None))).code == "QuotaExceeded"
        parts = b.objects.multipart
        upload = await parts.begin("bucket", b"k", content_type="")
        await parts.put_part("bucket", b"k", upload, 1, Body(b"x" * (MIB // 2)), size=MIB // 2)
        too_much = parts.put_part("bucket", b"k", upload, 2, Body(b"x" * MIB), size=MIB)
        assert (await error_of(too_much)).code == "QuotaExceeded"
        await c.objects.multipart.complete("bucket", b"k", upload, None)
        await asyncio.sleep(5)
        assert await held(a) == (MIB // 2, 1)
        found = await a.objects.find("bucket", b"k")
        await a.objects.copies.move(found, "bucket", b"moved")
        await asyncio.sleep(SETTLE_S)
        found = await a.objects.find("bucket", b"moved")
        await a.objects.copies.copy(found, "bucket", b"copy")
        assert (await error_of(b.objects.copies.copy(found, "bucket", b"again"))).code == "QuotaExceeded"

    simulate(scenario, Limits(bytes=MIB))


def test_reservations_count_while_a_gateway_is_silent_and_are_freed_when_it_dies() -> None:
    """Goal (QUOTA-3): the reservations of a dead gateway are freed. A silent gateway counts as if it had reserved a block,
    so that others refuse too early rather than too late."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        stuck = asyncio.Event()

        class Slow(Body):
            async def read(self, *, few: bool = False) -> bytes:
                await stuck.wait()
                return await super().read(few=few)

        putting = a.peer.env.spawn(
            a.objects.put("bucket", b"slow", Slow(b"x" * 800), size=800, content_type=""), "put"
        )
        await asyncio.sleep(1)
        assert (await error_of(b.put(b"b", b"x" * 300))).code == "QuotaExceeded"
        with world.lost(USAGE, to=a.peer):
            assert (await error_of(b.put(b"b", b"x" * 900))).code == "QuotaExceeded"
        a.peer.crash()
        putting.cancel()
        world.network.given_up |= {(b.peer.id, a.peer.id), (c.peer.id, a.peer.id)}
        await asyncio.sleep(IDLE_S)
        await b.put(b"b", b"x" * 300)
        await c.put(b"c", b"x" * 700)

    simulate(scenario, Limits(bytes=1000))


def test_tenants_and_users_have_limits_of_their_own() -> None:
    """Goal: a tenant's limit covers all its buckets, a user's limit all that this user has stored. A new limit is in force
    on all gateways within seconds."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        users = a.accounts.users
        ann = await users.create(NewUser("ann"))
        bob = await users.create(NewUser("bob", tenant=ann.tenant, fields={"limits": Limits(bytes=100)}))
        tenant = await a.accounts.tenants.get(ann.tenant)
        assert tenant is not None
        await a.accounts.tenants.change(tenant.id, lambda now: now._replace(limits=Limits(bytes=1100)))
        CALLER.set(Caller(ann.tenant, ann.id))
        for number, one in enumerate((a, b, c)):
            await one.objects.buckets.create(f"bucket-{number}", 2)
            await one.put(b"k", b"x" * 300, f"bucket-{number}")
        assert (await error_of(a.put(b"l", b"x" * 201, "bucket-1"))).code == "QuotaExceeded"
        CALLER.set(Caller(ann.tenant, bob.id))
        await b.put(b"m", b"x" * 60, "bucket-2")
        assert "the user" in str(await error_of(c.put(b"n", b"x" * 41, "bucket-0")))
        await c.put(b"n", b"x" * 40, "bucket-0")
        CALLER.set(ROOT)
        await a.put(b"free", b"x" * 5000)
        await a.accounts.tenants.change(tenant.id, lambda now: now._replace(limits=Limits()))
        await asyncio.sleep(5)
        CALLER.set(Caller(ann.tenant, ann.id))
        await c.put(b"l", b"x" * 5000, "bucket-1")

    simulate(scenario)


def test_a_rename_needs_room_only_in_a_bucket_that_it_enters_or_out_of_one_with_locks() -> None:
    """Goal (RENAME-3, RENAME-5): bucket, tenant and the renaming user are full. The file stays that of its user."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        ann = await a.accounts.users.create(NewUser("ann", fields={"limits": Limits(bytes=100)}))
        bob = await a.accounts.users.create(
            NewUser("bob", tenant=ann.tenant, fields={"limits": Limits(bytes=1)})
        )
        await a.accounts.tenants.change(ann.tenant, lambda now: now._replace(limits=Limits(100, 1)))
        CALLER.set(Caller(ann.tenant, ann.id))
        buckets = a.objects.buckets

        async def more(bucket: str, name: str, value: list[object]) -> None:
            await buckets.set_more(await buckets.find(bucket), name, value, obeyed=True)

        async def rename(bucket: str, key: bytes, *to: Any) -> None:
            moved = await b.objects.renames.rename(await b.objects.find(bucket, key), *to)
            assert moved.removed and (moved.head.more or {})[USER.name] == ann.id

        for name in ("first", "small", "large"):
            await buckets.create(name, 1)
            await buckets.set_versioning(name, ENABLED)
            await b.objects.buckets.find(name)  # it does not know of the limits below
        await a.put(b"a", b"x" * 100, "first")
        for name, most in (("first", 100), ("small", 99), ("large", 100)):
            await more(name, LIMITS, [most, 0])
        CALLER.set(Caller(ann.tenant, bob.id))
        await rename("first", b"a", "first", b"b")
        assert "the bucket" in str(await error_of(rename("first", b"b", "small", b"b")))
        await rename("first", b"b", "large", b"b")
        assert await a.holds(user_label(ann.id)) == (100, 1)
        await more("large", LOCK, list(Default()))
        assert (await error_of(rename("large", b"b", "large", b"c"))).code == "QuotaExceeded"

    simulate(scenario)


def test_new_limits_are_obeyed_at_once() -> None:
    """Goal: gateways that have the bucket cached obey a new, raised or removed limit at once."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        for one in (a, b, c):
            await one.put(b"known", b"")
        await a.limit(Limits(bytes=100))
        assert await outcomes(*(one.put(b"k", b"x" * 101) for one in (a, b, c))) == ["QuotaExceeded"] * 3
        await b.limit(Limits(bytes=200))
        assert await outcomes(a.put(b"k", b"x" * 101)) == [""]
        await c.limit(UNLIMITED)
        for one in (a, b, c):
            await one.put(b"k", b"x" * 300)

    simulate(scenario)


def test_far_from_the_limit_a_gateway_rarely_asks_the_others() -> None:
    """Goal: far from the limit a gateway asks the others at most twice for fifty puts, as it reserves room in blocks."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        before = a.usage.asked
        for number in range(50):
            await a.put(b"%d" % number, b"x" * 1000)
        assert a.usage.asked - before <= 2
        assert a.accounts.quotas.refused == {"bucket": 0, "tenant": 0, "user": 0}

    simulate(scenario, Limits(bytes=1 << 40, objects=1_000_000))


@pytest.mark.parametrize("change", ["lowered", "lifted", "lifted while this peer was idle"])
def test_a_block_does_not_outlast_its_limit(change: str) -> None:
    """Goal: room that a gateway has reserved earlier admits nothing into a bucket that is full by now."""

    async def scenario(world: SimPeers, a: Limited, b: Limited, c: Limited) -> None:
        await a.put(b"first", b"x" * 100)
        if change != "lowered":
            writer = a if change == "lifted" else b
            await writer.limit(UNLIMITED)
            await writer.put(b"rest", b"x" * 900)
            await asyncio.sleep(0 if writer is a else IDLE_S + 1)
        await a.limit(Limits(bytes=100 if change == "lowered" else 1000))
        assert await outcomes(a.put(b"more", b"x")) == ["QuotaExceeded"]

    simulate(scenario, Limits(bytes=1000))
