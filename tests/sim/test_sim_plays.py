"""Fixed scenarios for whole peers that random runs seldom reach. Each ends with all checks of the object simulator."""

import asyncio

import pytest

from peer.replication.messages import COPY_DIGESTS, COPY_FETCH, COPY_LEAVES, COPY_LIST, HINTS
from ring.changes import drained
from tests.support.effort import few
from tests.support.waiting import until
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, Schedule, run_object_seed

LOST = -1.0
COPIES = (COPY_DIGESTS, COPY_LEAVES, COPY_LIST, COPY_FETCH)

SEEDS = few(1, 2)


def sound(schedule: Schedule, peers: int, seeds: int = SEEDS) -> None:
    """Run the scenario with several seeds and check that no problem is found."""
    for seed in range(seeds):
        result = run_object_seed(seed, ObjectOptions(peers=peers, schedule=schedule))
        assert not result.problems, f"seed {seed}: {result.problems[:3]}"


def kept_by(world: ObjectWorld, peer: SimPeer) -> int:
    """How many hints the peer keeps for others."""
    store = world.stores.get(peer.name)
    return store.chunks.hints.total if store is not None else 0


def test_a_leaving_peer_stays_in_the_ring_until_it_has_handed_over_its_hints() -> None:
    """Goal (P6): a leaving peer holds hints for an owner that cannot fetch them yet. It stays in the ring until the owner
    can fetch them."""

    async def schedule(world: ObjectWorld) -> None:
        cluster, network = world.cluster, world.cluster.network
        away = cluster.peers[1]
        away.crash()
        await until(lambda: any(whom == away.id for _, whom in network.given_up))
        for key in world.keys:
            await world.operate("c1", cluster.peers[0], linear.PUT, key, chunks=5)
        leaver = max(cluster.peers[2:], key=lambda peer: kept_by(world, peer))
        assert kept_by(world, leaver) > 0
        network.rule = lambda *what: LOST if what == (away.id, leaver.id, HINTS) else None
        away.start()
        await until(lambda: away.serving and not network.given_up)
        replica = cluster.peers[0].replica
        assert replica is not None
        await cluster.peers[0].request(
            lambda: replica.change_ring(lambda base: drained(base, leaver.id, leave=True))
        )
        await until(lambda: cluster.whole and replica.epoch.table.partitions_of(leaver.id) == 0)
        await asyncio.sleep(20)
        assert replica.epoch.member(leaver.id) is not None, "it was let go with what it kept for another one"
        network.rule = None
        await until(lambda: leaver.removed)

    sound(schedule, 6)


@pytest.mark.parametrize("merged", [False, True])
def test_a_peer_that_dies_while_it_leaves_is_removed_without_an_operator(merged: bool) -> None:
    """Goal (P6): a peer dies while it leaves, during the joint epoch or after it. It is removed without an operator, nothing
    is lost, and if it is started again it ends in order."""

    async def schedule(world: ObjectWorld) -> None:
        cluster, network = world.cluster, world.cluster.network
        for key in world.keys:
            await world.operate("c1", cluster.peers[0], linear.PUT, key, chunks=5)
        leaver, asked = cluster.peers[2], cluster.peers[0]
        replica = asked.replica
        assert replica is not None
        network.rule = lambda *what: LOST if what[1] == leaver.id and what[2] in COPIES else None
        await asked.request(lambda: replica.change_ring(lambda base: drained(base, leaver.id, leave=True)))
        if merged:
            await until(lambda: replica.epoch.kind == "final")
        assert (replica.epoch.kind == "final") == merged and replica.epoch.member(leaver.id) is not None
        leaver.crash()
        healing = world.stores[asked.name].healing
        left = healing.to_fetch([leaver.id])
        healing._chunks.store.damaged += 1
        assert healing.to_fetch([leaver.id]) == left + 1, "it may have what is damaged here"
        healing._chunks.store.damaged -= 1
        network.rule = None
        await until(lambda: replica.epoch.member(leaver.id) is None)
        leaver.start()
        await until(lambda: leaver.removed)
        assert not leaver.evicted

    sound(schedule, 5)
