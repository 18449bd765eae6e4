"""From whom a new owner merges, and how a former owner finds its leftovers."""

import asyncio
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.replication.copying.reconcile import CopyFailed
from peer.replication.env import read_rows
from peer.replication.healing import transition as module
from peer.replication.healing.transition import PENALTY_S, RETRY_S, Transition
from peer.replication.keys import TABLES, ranges_of
from ring.changes import joint_of, removed
from ring.members import LEAVING
from tests.support.replication.world import KEY, Peer, SimPeers, grown, member, ring_of, simulate
from tests.support.waiting import until


def test_a_source_that_failed_is_tried_again_only_if_it_stays_in_the_ring() -> None:
    """Goal: a peer that replaces a disk may never hear that the old one is dead."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        old = ring_of(b.member, c.member, member(9))
        joint = replace(a.replica.epoch, kind="joint", previous=old.table, previous_members=old.members)
        for failing, again in ((member(9).id, False), (b.id, True)):
            transition = Transition(a.replica, a.rows, lambda gone: 0)

            async def fail(*_, failing=failing):
                raise CopyFailed(failing, "no answer")

            transition._merging.differing = fail
            transition._todo.append(0)
            assert not await transition._merge(joint)
            await a.env.sleep(2 * PENALTY_S)
            assert any(failing in transition._sources(joint, partition) for partition in range(3)) == again

    simulate(scenario)


@pytest.mark.parametrize("partition", range(3))
@pytest.mark.parametrize("stays", [True, False])
def test_a_source_that_failed_once_is_preferred_to_one_that_keeps_failing(
    partition: int, stays: bool
) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        late, dead = b.member if stays else member(8), member(9)
        old = ring_of(late, c.member, dead)
        joint = replace(a.replica.epoch, kind="joint", previous=old.table, previous_members=old.members)
        transition, timeouts = Transition(a.replica, a.rows, lambda gone: 0), [late.id]

        async def merge(tag, sources, partitions):
            if dead.id in sources:
                raise CopyFailed(dead.id, "refused")
            if timeouts:
                raise CopyFailed(timeouts.pop(), "no answer in time")

        transition._merge_some = merge
        transition._todo.append(partition)
        for _ in range(3):
            await transition._merge(joint)
            await a.env.sleep(RETRY_S)
        assert await transition._merge(joint)

    simulate(scenario)


PARTITIONS = st.sampled_from([*range(12), 255, 256, 65_535])


@given(st.sets(st.tuples(PARTITIONS, st.integers(0, len(TABLES) - 1))), st.sets(PARTITIONS))
def test_the_search_for_leftovers_seeks_only_in_partitions_that_are_not_owned(stored, not_owned) -> None:
    keys, starts = sorted(ranges_of(partition)[table][0] + b"key" for partition, table in stored), []

    def scan(table, start, end, limit):
        starts.append(start)
        return [(key, b"") for key in keys if start <= key < end][:limit]

    held = Transition._held(SimpleNamespace(_rows=SimpleNamespace(scan=scan)), sorted(not_owned))
    assert held == not_owned & {partition for partition, _ in stored}
    assert set(starts) <= {start for partition in not_owned for start, _ in ranges_of(partition)}
    assert len(starts) <= len(stored) + len(TABLES)


@pytest.mark.parametrize("reads_until_owner", [0, 1, 2, None])
def test_leftovers_are_deleted_only_while_their_partition_is_not_owned(
    monkeypatch, reads_until_owner
) -> None:
    """Goal: the peer becomes an owner again just after it has read which leftovers it has."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"value")
        await until(lambda: a.holds())
        epochs, base, reads = a.replica.epochs, a.replica.epoch, count(1)

        async def read_and_change_ring(*arguments):
            rows = await read_rows(*arguments)
            if next(reads) == reads_until_owner:
                await epochs.install(replace(base, number=3))
            return rows

        if reads_until_owner != 0:
            await epochs.install(replace(base, number=2, table=ring_of(b.member, c.member).table))
        monkeypatch.setattr(module, "read_rows", read_and_change_ring)
        await Transition(a.replica, a.rows, lambda gone: 0).step()
        assert a.holds() == (None if reads_until_owner is None else b"value")

    simulate(scenario)


def test_the_old_owners_stay_until_a_new_one_has_merged_from_a_majority_of_them() -> None:
    """Goal (JOINT-2): they delete their registers in the final epoch."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        base = ring_of(a.member, b.member, c.member)
        joint = joint_of(base, grown(base, d.member))
        await asyncio.gather(*(peer.start(joint) for peer in world.peers))
        first, *_, new = [Transition(peer.replica, peer.rows, lambda gone: 0) for peer in world.peers]
        first._plan(joint)
        await first._finish()
        assert a.replica.epoch.kind == "joint"
        assert len(new._sources(joint, new.pending[0])) == 2

    simulate(scenario, 4, founded=False)


@pytest.mark.parametrize("obstacle", ["another member fetches", "most owners are dead"])
def test_leaving_members_stay_while_they_may_have_the_only_copy(obstacle: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, *leaving: Peer) -> None:
        members = (a.member, b.member, c.member, *(replace(peer.member, state=LEAVING) for peer in leaving))
        epoch = replace(ring_of(*members[:3]), members=members)
        await asyncio.gather(*(peer.start(epoch) for peer in world.peers))
        fetches = obstacle == "another member fetches"
        first, *_ = [
            Transition(peer.replica, peer.rows, lambda gone, peer=peer: int(fetches and peer is b))
            for peer in world.peers
        ]
        for peer in () if fetches else leaving:
            world.isolate(peer)
            world.network.doubted.add((a.id, peer.id))
        await first.step()
        assert a.replica.epoch.members == members

    simulate(scenario, 5, founded=False)


def test_a_new_owner_cleans_at_once_and_keeps_the_rows_that_arrive_afterwards(monkeypatch) -> None:
    """Goal: cleaning needs no step of the worker, and a slow step beside it deletes nothing."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        gateway, _, leaving = owners = world.owners(KEY)
        (new,) = set(peers).difference(owners)
        joint = joint_of(new.replica.epoch, removed(new.replica.epoch, leaving.id))
        for peer in peers:
            await peer.replica.epochs.install(joint)

        async def read_slowly_in_the_step(*arguments):
            await asyncio.sleep(0.5 if asyncio.current_task() is step and not new.holds() else 0)
            return await read_rows(*arguments)

        monkeypatch.setattr(module, "read_rows", read_slowly_in_the_step)
        transition = Transition(new.replica, new.rows, lambda gone: 0)
        transition.wake()
        step = asyncio.ensure_future(transition.step_while_paused())
        await gateway.put(b"value")
        await asyncio.sleep(0.3)
        assert new.holds() == b"value"
        await step
        assert new.holds() == b"value"

    simulate(scenario, 4)


@pytest.mark.parametrize("fetch_s", [0.01, 1.0])
def test_cold_partitions_are_cleaned_in_few_reads_and_answer_before_the_last(fetch_s, monkeypatch) -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        replica = peers[0].replica
        await replica.epochs.install(joint_of(replica.epoch, removed(replica.epoch, peers[-1].id)))
        unclean_at_read = []

        async def read_cold(*arguments):
            unclean_at_read.append(sum(map(replica.unclean, range(256))))
            await asyncio.sleep(fetch_s)
            return await read_rows(*arguments)

        monkeypatch.setattr(module, "read_rows", read_cold)
        monkeypatch.setattr(module, "BATCH", 16)
        transition = Transition(replica, peers[0].rows, lambda gone: 0)
        while await transition.step_while_paused():
            pass
        assert not any(map(replica.unclean, range(256)))
        assert unclean_at_read == ([64, 48, 32, 16] if fetch_s == 1.0 else [64] * 4)

    simulate(scenario, 4)
