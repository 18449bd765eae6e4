"""Deleting a tenant while a user or bucket is added to it (TENANT-1), and what is deleted with a user."""

import asyncio
from typing import Any

import pytest

from atoll.errors import AtollError, NotFound
from peer.identity.accounts.records import ACTIVE
from peer.identity.accounts.removal import delete_tenant, delete_user
from peer.identity.accounts.users import NewUser
from peer.objects.buckets import Buckets
from peer.objects.callers import acting_for
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate


@pytest.mark.parametrize("way", ["created", "moved"])
def test_no_user_is_left_in_a_tenant_that_is_deleted_concurrently(way: str) -> None:
    """Goal: if a tenant is deleted while a user is created in it or moved to it, either the tenant remains with the user, or
    the user is not in it."""
    outcomes = set()

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        for number in range(40):
            tenant = await here.tenants.create(f"team{number}")
            bob = await here.users.create(NewUser(f"bob{number}")) if way == "moved" else None

            async def enter(number: int = number, tenant: Any = tenant, bob: Any = bob) -> None:
                await b.env.sleep(number * 0.001)
                if bob is None:
                    await there.users.create(NewUser(f"bob{number}", tenant=tenant.id))
                else:
                    await there.users.set_tenant(bob, tenant.id)

            removal = delete_tenant(here, Buckets(a.replica), tenant)
            removed, entered = await asyncio.gather(removal, enter(), return_exceptions=True)
            assert all(one is None or isinstance(one, AtollError) for one in (removed, entered))
            stands = await accounts_of(c).tenants.get(tenant.id)
            user = await accounts_of(c).users.of_login(f"bob{number}")
            inside = user is not None and user.tenant == tenant.id
            assert stands is not None or not inside, "nobody could let this user in"
            assert stands is None or stands.state == ACTIVE
            assert (entered is None) == inside
            outcomes.add((stands is not None, inside))

    simulate(scenario)
    assert len(outcomes) > 1, "the race was always won by the same"


def test_a_tenant_whose_creation_succeeded_survives_a_concurrent_sweep() -> None:
    """Goal: the sweep may take a tenant that is being created for one whose creation failed. Then either the creation fails,
    or the tenant remains."""
    outcomes = set()

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)

        async def sweep(after_s: float) -> None:
            await b.env.sleep(after_s)
            for found in (await there.tenants.page()).records:
                if found.more:
                    await delete_tenant(there, Buckets(b.replica), found)

        for number in range(60):
            creation = here.tenants.create(f"team{number}")
            made, _ = await asyncio.gather(creation, sweep(number * 0.0005), return_exceptions=True)
            assert isinstance(made, AtollError) or await there.tenants.get(made.id) is not None  # type: ignore[union-attr]
            outcomes.add(isinstance(made, AtollError))

    simulate(scenario)
    assert outcomes == {True, False}, "both happen"


def test_no_bucket_is_left_in_a_tenant_that_is_deleted_concurrently() -> None:
    """Goal: if a user is deleted while one of the user's requests creates a bucket, either the bucket and its tenant exist,
    or there is no bucket."""
    outcomes = set()

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there, buckets = accounts_of(a), accounts_of(b), Buckets(b.replica)
        for number in range(40):
            ann = await here.users.create(NewUser(f"ann{number}"))

            async def put(number: int = number, tenant: bytes = ann.tenant) -> None:
                await b.env.sleep(number * 0.001)
                with acting_for(tenant):
                    await there.tenants.create_bucket(buckets, f"bucket{number}", 1)

            removal = delete_user(here, Buckets(a.replica), ann)
            removed, made = await asyncio.gather(removal, put(), return_exceptions=True)
            assert removed is None and (made is None or isinstance(made, NotFound)), (removed, made)
            stands = await accounts_of(c).tenants.get(ann.tenant)
            found, _ = await Buckets(c.replica).page_of(ann.tenant, "", 10)
            assert (made is None) == bool(found)
            assert stands is not None or not found, "nobody could use this bucket"
            outcomes.add(bool(found))

    simulate(scenario)
    assert len(outcomes) > 1, "the race was always won by the same"


def test_deleting_a_user_deletes_the_own_tenant_unless_it_has_buckets_or_users() -> None:
    """Goal: deleting a user deletes the user's own tenant, unless that has a bucket or another user."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts, buckets = accounts_of(a), Buckets(a.replica)
        ann, bob, eve = [await accounts.users.create(NewUser(name)) for name in ("ann", "bob", "eve")]
        await buckets.create("anns")
        await buckets.set_tenant("anns", ann.tenant)
        eve = await accounts.users.set_tenant(eve, bob.tenant)
        for user in (ann, bob):
            await delete_user(accounts, buckets, user)
        assert await accounts.tenants.get(ann.tenant) is not None, "it has a bucket"
        assert await accounts.tenants.get(bob.tenant) is not None, "eve is in it"
        await delete_user(accounts, buckets, eve)
        with pytest.raises(NotFound):
            await accounts.users.get(eve.id)
        await buckets.delete("anns")
        tenant = await accounts.tenants.find("ann")
        await delete_tenant(accounts, buckets, tenant)
        assert await accounts.tenants.get(tenant.id) is None

    simulate(scenario)


def test_deleting_a_user_succeeds_if_its_tenant_is_deleted_at_the_same_moment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: another request deletes the user's own tenant just after it was read. The user's deletion still succeeds."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann, read = await here.users.create(NewUser("ann")), here.tenants.get

        async def overtaken(tenant: bytes) -> Any:
            found = await read(tenant)
            assert found is not None
            await delete_tenant(there, Buckets(b.replica), found)
            return found

        monkeypatch.setattr(here.tenants, "get", overtaken)
        await delete_user(here, Buckets(a.replica), ann)
        assert await there.users.of_login("ann") is None and await there.tenants.get(ann.tenant) is None

    simulate(scenario)
