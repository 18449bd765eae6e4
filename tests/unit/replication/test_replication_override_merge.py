"""The operator's override: the survivors of a lost majority merge their data before any of them answers."""

import asyncio
from dataclasses import replace

from atoll.errors import Unavailable
from peer.base.jobs.workers import Workers
from peer.replication.healing.override_merge import OverrideMerge
from peer.replication.healing.transition import Transition
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import BALLOT, NO_GATE, NOT_OWNER
from ring.epoch import Epoch
from ring.placement import place
from tests.support.replication.chunks import LARGE, Store, name_of, owners_first, simulate_stores
from tests.support.replication.datasets import dataset_of
from tests.support.replication.world import KEY, POWER, Peer, SimPeers, error_of, simulate
from tests.support.waiting import until


def override(epoch: Epoch, *survivors: Peer) -> Epoch:
    """The epoch by which an operator continues with the survivors alone, after a majority was lost."""
    members = tuple(sorted((peer.member for peer in survivors), key=lambda member: member.id))
    table = place(epoch.table, members, epoch.replicas, POWER)
    return replace(epoch, generation=epoch.generation + 1, number=2, members=members, table=table)


def recovering(peer: Peer) -> OverrideMerge:
    """Start the worker that merges the survivors' data."""
    worker = OverrideMerge(peer.replica)
    Workers(peer.env, peer.replica.notes, peer.replica.throttle).add(worker)
    return worker


async def lose_most(world: SimPeers, *peers: Peer) -> tuple[Peer, list[Peer], Epoch]:
    """Write KEY, then lose all of its owners but one. Return that owner, two survivors that do not hold the key, and the
    override's epoch."""
    for number in range(40):  # so that every owner has given promises, which bind it after a restart
        await peers[0].put(b"other", Space(SYSTEM, b"%08d" % number, 1, POWER).row_key(b"key"))
    await peers[0].put(b"kept", side=b"inline")
    owners = world.owners(KEY)
    await until(lambda: world.holding(b"kept") == 3)
    holder, others = owners[0], [peer for peer in peers if peer not in owners][:2]
    for peer in peers:
        if peer is not holder and peer not in others:
            world.isolate(peer)
            peer.crash()
    return holder, others, override(holder.replica.epoch, holder, *others)


def test_after_an_override_reads_fail_until_the_survivors_have_merged() -> None:
    """Goal (OVERRIDE-1, OVERRIDE-2): while the only survivor with the row cannot be reached, reads raise Unavailable,
    although a majority of the new owners answers that it has nothing. After the merge all survivors hold the row."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        holder, others, epoch = await lose_most(world, *peers)
        world.isolate(holder)
        for peer in others:
            recovering(peer)
            await peer.replica.epochs.install(epoch)
        assert isinstance(await error_of(others[0].get()), Unavailable)
        assert await others[0].ask(BALLOT, KEY, NO_GATE) == (NOT_OWNER,)
        recovering(holder)
        world.network.cut = {pair for pair in world.network.cut if holder.id not in pair}
        await others[0].replica.epochs.catch_up(1 << 41)
        await holder.replica.epochs.install(epoch)
        survivors = (holder, *others)
        await until(lambda: not any(peer.replica.recovering for peer in survivors), 120)
        for peer in survivors:
            assert await peer.get() == b"kept"
            assert peer.holds() == b"kept"
        found = await others[1].replica.registers.read(KEY, want_side=True)
        assert found.side == b"inline"

    simulate(scenario, peers=7)


def test_a_survivor_keeps_rows_that_it_no_longer_owns_until_the_others_have_merged() -> None:
    """Goal (OVERRIDE-4): the only copy is on a survivor that gets no partitions, and the others start late."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        holder, others, epoch = await lose_most(world, *peers)
        epoch = replace(epoch, table=override(holder.replica.epoch, *others).table)
        for peer in (holder, *others):
            transition = Transition(peer.replica, peer.rows, lambda gone, peer=peer: peer.replica.recovering)
            Workers(peer.env, peer.replica.notes, peer.replica.throttle).add(transition)
            await peer.replica.epochs.install(epoch)
        recovering(holder)
        await asyncio.sleep(60)
        for peer in others:
            recovering(peer)
        await until(lambda: not any(peer.replica.recovering for peer in others), 120)
        assert await others[0].get() == b"kept"
        await until(lambda: holder.rows.get("rows", KEY) is None, 120)

    simulate(scenario, peers=7)


def test_promises_from_before_an_override_do_not_block_the_merge() -> None:
    """Goal (OVERRIDE-3): rows are merged although their ballots are below a survivor's promise, and the promise stays."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        holder, others, epoch = await lose_most(world, *peers)
        for peer in others:
            await peer.restart()  # now all ballots up to the bound H count as promised
            assert peer.replica.acceptor.promised(KEY) > holder.stored().ballot
        floors = [peer.replica.acceptor.promised(KEY) for peer in others]
        for peer in (holder, *others):
            recovering(peer)
            await peer.replica.epochs.install(epoch)
        await until(lambda: not any(peer.replica.recovering for peer in (holder, *others)), 120)
        assert all(peer.holds() == b"kept" for peer in others)
        for peer, floor in zip(others, floors, strict=True):
            assert peer.replica.acceptor.promised(KEY) >= floor
        assert (await others[0].put(b"new")).ballot > max(floors)

    simulate(scenario, peers=7)


def test_a_restart_resumes_an_unfinished_merge_and_does_not_repeat_a_finished_one() -> None:
    """Goal: a survivor that restarts during the merge continues it. One that restarts after it does not merge again."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        holder, others, epoch = await lose_most(world, *peers)
        for peer in (holder, *others):
            await peer.replica.epochs.install(epoch)
            assert peer.replica.recovering
        await others[0].restart()
        assert others[0].replica.recovering
        for peer in (holder, *others):
            recovering(peer)
        await until(lambda: not any(peer.replica.recovering for peer in (holder, *others)), 120)
        await others[0].restart()
        assert not others[0].replica.recovering
        await until(lambda: others[0].holds() == b"kept")

    simulate(scenario, peers=7)


def test_a_peer_that_joins_after_an_override_has_nothing_to_merge() -> None:
    """Goal: a new peer whose first epoch follows an override does not begin a recovery."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        epoch = replace(override(peers[0].replica.epoch, *peers[:3]), generation=3)
        peers[3].disk.tables["meta"].clear()
        peers[3].crash()
        peers[3].open()
        await peers[3].replica.begin()
        await peers[3].replica.epochs.install(epoch)
        assert not peers[3].replica.recovering

    simulate(scenario, peers=4)


def test_after_an_override_all_new_owners_get_a_chunk_that_one_survivor_held() -> None:
    """Goal: after an override all new owners get a chunk that only one survivor held."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(LARGE))
        for store in stores:
            dataset_of(store)
        name = await ordered[0].put(LARGE)
        await until(lambda: all(store.holds(name) for store in ordered[:3]))
        keeps, lost = [ordered[2], *ordered[3:]], ordered[:2]
        for store in lost:
            world.isolate(store.peer)
        epoch = override(ordered[2].peer.replica.epoch, *(store.peer for store in keeps))
        for store in keeps:
            recovering(store.peer)
            await store.peer.replica.epochs.install(epoch)
        owners = [store for store in keeps if store.peer.id in ordered[2].chunks.owners_of(name)]
        await until(lambda: all(store.holds(name) for store in owners), 120)
        assert await owners[0].get(name) == LARGE

    simulate_stores(scenario, peers=7)


def test_a_recovery_ends_when_a_new_ring_leaves_nothing_to_pull() -> None:
    """Goal: if the ring changes while chunks are still to be pulled, and no other member is left, the recovery ends
    without an error."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for store in (a, b):
            dataset_of(store)
        epoch = override(a.peer.replica.epoch, a.peer, b.peer)
        for store in (a, b):
            await store.peer.replica.epochs.install(epoch)
        worker = OverrideMerge(a.peer.replica)
        while a.peer.replica.recovering:
            await worker.step()
        assert worker.queue()
        alone = replace(override(epoch, a.peer), generation=epoch.generation, number=3)
        await a.peer.replica.epochs.install(alone)
        assert not await worker.step()
        assert worker.queue() == 0

    simulate_stores(scenario)
