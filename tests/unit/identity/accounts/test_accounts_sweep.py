"""The worker that deletes expired records: it deletes no others, and only in the shards of its peer."""

import asyncio
from typing import Any

from peer.identity.accounts.audit import RETENTION_S
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.named_records import name_key
from peer.identity.accounts.records import GROUPS, OPERATORS_TENANT, UNNARROWED, Recipient, updated
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.sweep import KEY_SHOWN_S, PASSES, Sweep, rules
from peer.identity.accounts.users import NEW_FOR_S, SLACK_S, NewUser
from peer.objects.buckets import Buckets
from peer.objects.callers import Caller
from peer.objects.heads import Bucket
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate

DAY_S = 86_400


class SweepPeers:
    """Three peers, each with its accounts and its sweep."""

    def __init__(self, *peers: Peer) -> None:
        self.peers = peers
        self.all = [accounts_of(peer, session_idle_s=DAY_S) for peer in peers]
        self.buckets = [Buckets(peer.replica) for peer in peers]
        self.sweeps = [
            Sweep(peer.replica, peer.rows, rules(accounts, buckets))
            for peer, accounts, buckets in zip(peers, self.all, self.buckets, strict=True)
        ]

    def wait(self, seconds: float) -> None:
        """Advance the wall clocks of all peers."""
        for peer in self.peers:
            peer.env.own_us = lambda was=peer.env.own_us: was() + int(seconds * 1e6)  # type: ignore[method-assign]

    async def sweep(self, passes: int = 1) -> int:
        """Run whole passes on all peers. Return how many records they deleted."""
        before = sum(one.detail["removed"] for one in self.sweeps)
        await asyncio.gather(*(complete(one, passes) for one in self.sweeps))
        assert not any(one.last_error for one in self.sweeps)
        return sum(one.detail["removed"] for one in self.sweeps) - before


async def complete(one: Sweep, passes: int) -> None:
    """Run the sweep until it has completed so many further passes."""
    last = one.detail["passes"] + passes
    while one.detail["passes"] < last:
        one.start()
        await one.step()


async def left(accounts: Accounts) -> dict[str, int]:
    """Count the records of each kind."""
    tables: dict[str, Any] = vars(accounts.tables)
    return {name: len((await table.page()).records) for name, table in tables.items()}


def test_a_share_ends_with_its_maker_its_recipient_or_its_group() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        here, there, _ = cluster.all
        target = LinkTarget(Bucket(b"b" * 8, "photos", 1, 64, 1), b"a/", True)
        ann, amy, bob = [await here.users.create(NewUser(name)) for name in ("ann", "amy", "bob")]
        group = Recipient.of_group(await here.groups.set(bob.tenant, "kids", ()))
        await here.users.change(bob.id, lambda now: updated(now, {GROUPS: ["kids"]}))
        for maker, to in ((ann, group), (ann, Recipient(bob.id)), (amy, Recipient(bob.id))):
            await here.shares.create(maker.id, target, to, False, 0, UNNARROWED)

        async def received() -> int:
            await asyncio.sleep(TTL_S)
            return len(await there.shares.into(Caller(bob.tenant, bob.id), target.bucket))

        assert await received() == 3
        await here.tables.groups.delete(name_key(bob.tenant, "kids"))
        await here.groups.set(bob.tenant, "kids", ())
        assert await received() == 2 and await here.shares.name_of(group) is None
        await here.users.delete(amy)
        assert await received() == 1
        await here.users.delete(bob)
        await here.groups.delete(bob.tenant, "kids")
        await cluster.sweep(2 * PASSES)
        counts = await left(here)
        assert (counts["links"], counts["recipients"]) == (0, 0)

    simulate(scenario)


def test_keys_sessions_and_audit_entries_are_deleted_only_when_due() -> None:
    """Goal: the sweep deletes a key KEY_SHOWN_S after it expired, a session once it was unused for too long, and an audit
    entry after RETENTION_S. It deletes nothing earlier, and nothing else."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one = cluster.all[0]
        for number in range(5):
            user = await one.users.create(NewUser(f"user{number}", f"{number}@example.org"))
            await one.keys.create(user.id)
            await one.keys.create(user.id, until_us=peers[0].env.wall_us() + 1_000_000)
            await one.sessions.begin(user)
            await one.audit.note("user.create", "root", user.name)
        whole = await left(one)
        assert (whole["keys"], whole["sessions"], whole["audit"]) == (10, 5, 5)
        assert await cluster.sweep() == 0
        cluster.wait(DAY_S + 1)
        assert await cluster.sweep() == 5
        assert await left(one) == whole | {"sessions": 0}
        cluster.wait(KEY_SHOWN_S)
        assert await cluster.sweep() == 5
        cluster.wait(RETENTION_S)
        assert await cluster.sweep() == 5
        assert await left(one) == whole | {"sessions": 0, "keys": 5, "audit": 0}

    simulate(scenario)


def test_a_leap_of_the_clock_deletes_nothing() -> None:
    """Goal: CLOCK-2."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one = cluster.all[0]
        user = await one.users.create(NewUser("ann", "ann@example.org"))
        await one.keys.create(user.id, until_us=peers[0].env.wall_us() + DAY_S * 1_000_000)
        await one.sessions.begin(user)
        await one.audit.note("user.create", "root", user.name)
        whole = await left(one)
        world.leap()
        assert await cluster.sweep(PASSES) == 0 and await left(one) == whole

    simulate(scenario)


def test_policies_and_groups_are_deleted_once_their_tenant_is_gone() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one = cluster.all[0]
        gone, team = [await one.tenants.create(name) for name in ("gone", "team")]
        for tenant in (gone.id, team.id, OPERATORS_TENANT.id):
            await one.policies.set(tenant, "a", "A")
            await one.groups.set(tenant, "g", ("a",))
        await one.tenants.delete(gone)  # the peer died after this
        await cluster.sweep(PASSES)
        for table in (one.tables.policies, one.tables.groups):
            assert {record.tenant for record in (await table.page()).records} == {
                team.id,
                OPERATORS_TENANT.id,
            }

    simulate(scenario)


def test_a_user_who_was_never_activated_is_deleted_with_the_tenant() -> None:
    """Goal: a user who was never activated is deleted after a day, together with the user's tenant."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one = cluster.all[0]
        await one.users.create(NewUser("ann", "ann@example.org"))
        whole = await left(one)
        await one.users.create(NewUser("bob", "bob@example.org"), activate=False)
        cluster.wait(NEW_FOR_S)
        assert await cluster.sweep() == 0
        cluster.wait(SLACK_S + 1)
        assert await cluster.sweep() == 1
        assert await left(one) == whole

    simulate(scenario)


def test_what_a_crash_left_of_a_user_is_removed() -> None:
    """Goal (SWEEP-2): a peer died after it deleted a user's record and before it deleted the user's keys, sessions, names
    and tenant. The sweep deletes these within a day, but keeps a tenant that has a bucket."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one = cluster.all[0]
        await one.users.create(NewUser("ann", "ann@example.org"))
        whole = await left(one)
        for name in ("bob", "eve"):
            user = await one.users.create(NewUser(name, f"{name}@example.org"))
            await one.keys.create(user.id)
            await one.sessions.begin(user)
            await one.tables.users.delete(user.id)
        eves = user.tenant
        await cluster.buckets[0].create("eves")
        await cluster.buckets[0].set_tenant("eves", eves)
        await cluster.sweep(PASSES)
        assert await left(one) == whole | {"tenants": 2, "names": whole["names"] + 1}
        assert await one.tenants.get(eves) is not None

    simulate(scenario)


def test_a_tenant_that_never_got_its_name_is_removed() -> None:
    """Goal: a peer died after it wrote a tenant's record and before it reserved the name, so operators cannot find the
    tenant to delete it. The sweep deletes it, and keeps other tenants."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        cluster = SweepPeers(*peers)
        one, dying = cluster.all[:2]
        made = await one.tenants.create("made")
        whole = await left(one)
        dying.tables.names.get = lambda _: asyncio.Event().wait()  # type: ignore[method-assign,assignment]
        making = asyncio.create_task(dying.tenants.create("dead"))
        await asyncio.sleep(1.0)
        making.cancel()
        assert await left(one) != whole
        await cluster.sweep(PASSES)
        assert await left(one) == whole
        assert await one.tenants.find("made") == made

    simulate(scenario)
