"""Hints that are lost (HINT-3) or outdated. Status must not overlook a missing fragment (P7), nor stay degraded."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from peer.replication import hints
from peer.replication.garbage import attempt_state
from peer.replication.garbage.garbage import SETTLED_S
from peer.replication.healing import handoff
from peer.replication.healing.antientropy import PASS_EVERY_S, RECHECK_S
from peer.replication.hints import Hints
from tests.support.replication.repairing import Repairing, simulate
from tests.support.replication.uploading import NAME, upload
from tests.support.waiting import until
from tools.lab.sim.cluster.peers import SimPeer, links_between
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.wholeness import snapshot_of
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, run_object_seed


def gateway_and_holder(cluster: Repairing) -> tuple[SimPeer, SimPeer]:
    """The gateway holds no fragment of the chunk, so a comparison with it does not show what the holder lacks."""
    holders = cluster.holders(NAME)
    return next(peer for peer in cluster.peers if peer not in holders), holders[-1]


@contextmanager
def full(peer: SimPeer) -> Iterator[None]:
    peer.disk.at_floor = True
    yield
    peer.disk.at_floor = False


def doubts(cluster: Repairing) -> bool:
    """Whether status would say `hints_dropped`."""
    up = {peer: cluster.replica(peer) for peer in cluster.living}
    return snapshot_of(up[cluster.holders(NAME)[0]], up, cluster.world.stores).hints_dropped


def test_a_hint_that_is_dropped_during_an_upload_counts_until_a_pass_after_it() -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, holder = gateway_and_holder(cluster)
        with patch.object(hints, "KEYS_MOST", 0), full(holder):
            async with upload(cluster, gateway):
                holder.disk.at_floor = False
                await cluster.until(lambda: doubts(cluster))
                await cluster.until(lambda: not doubts(cluster), 2 * PASS_EVERY_S)
        assert not cluster.has(holder, NAME) and doubts(cluster)
        await cluster.until(lambda: not doubts(cluster), 2 * PASS_EVERY_S)
        assert cluster.has(holder, NAME)

    simulate(scenario, 5, "2+2")


async def put_without_hint(cluster: Repairing, *, was_suspected: bool = False) -> tuple[SimPeer, SimPeer]:
    """Just after the holder's regular pass, so that the next one is far."""
    gateway, holder = gateway_and_holder(cluster)
    if was_suspected:
        cluster.healing(holder).heard(gateway.id, "suspect", gateway.starts)
    await cluster.run_pass(holder, "anti-entropy")
    with patch.object(Hints, "_write"), full(holder):
        async with upload(cluster, gateway):
            pass
        await asyncio.sleep(2)
    assert not cluster.has(holder, NAME)
    return gateway, holder


@pytest.mark.parametrize(("restarts", "was_suspected"), [(False, False), (True, False), (True, True)])
def test_a_hint_that_dies_with_its_coordinator_is_made_up_for_at_once(
    restarts: bool, was_suspected: bool
) -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, holder = await put_without_hint(cluster, was_suspected=was_suspected)
        if restarts:
            gateway.crash()
            await cluster.start(gateway)
        else:
            await cluster.stop(gateway)
        await cluster.until(lambda: cluster.has(holder, NAME), RECHECK_S)
        await asyncio.sleep(RECHECK_S + 1)
        assert not doubts(cluster)

    simulate(scenario, 5, "2+2")


def test_a_holder_that_cannot_compare_after_a_restart_says_so() -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, holder = await put_without_hint(cluster)
        await cluster.pause(holder, worker="anti-entropy")
        gateway.crash()
        await cluster.start(gateway)
        await cluster.until(lambda: doubts(cluster), 2 * RECHECK_S)
        gateway.crash()
        await cluster.start(gateway)
        for _ in range(20):  # a further restart does not withdraw the doubt
            assert doubts(cluster)
            await asyncio.sleep(0.5)
        await cluster.resume(holder, worker="anti-entropy")
        await cluster.until(lambda: not doubts(cluster), RECHECK_S)
        assert cluster.has(holder, NAME)

    simulate(scenario, 5, "2+2")


def test_a_refuted_suspicion_leaves_no_doubt() -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, holder = gateway_and_holder(cluster)
        await cluster.pause(holder, worker="anti-entropy")
        for state in ("suspect", "alive"):
            cluster.healing(holder).heard(gateway.id, state, gateway.starts)
        await asyncio.sleep(2 * RECHECK_S)
        assert not doubts(cluster)

    simulate(scenario, 5, "2+2")


def test_a_late_hint_for_a_former_owner_is_redirected() -> None:
    """Its target would never confirm it, and status would stay degraded."""

    async def scenario(cluster: Repairing) -> None:
        owner = cluster.owners(NAME)[0]
        other = next(peer for peer in cluster.peers if peer not in cluster.owners(NAME))
        kept = cluster.store(owner).chunks.hints
        async with upload(cluster, owner):
            pass
        ((reference, _),) = owner.disk.tables["refs"].items()
        back = cluster.store(owner).chunks.store.back_of(reference)
        for _ in range(3):  # the first hints of an epoch are checked anyway
            kept.missed_chunk(other.id, reference, back)
            await asyncio.sleep(30)
            assert not kept.total
        with patch.object(kept, "page", wraps=kept.page) as page:
            for _ in range(10):
                kept.missed_chunk(other.id, reference, back)
                await asyncio.sleep(1)
            await cluster.until(lambda: not kept.total)
        assert page.call_count == 1, "ten hints should cause one scan"
        with patch.object(kept, "on_written", []):  # as if a check had passed it over
            kept.missed_chunk(other.id, reference, back)
            await asyncio.sleep(30)
        assert kept.total
        kept.missed_chunk(other.id, reference, back)
        await cluster.until(lambda: not kept.total)

    simulate(scenario, 4, None)


def test_a_former_owner_offers_no_chunk_of_a_deleted_object() -> None:
    """Only present owners hear of a deletion. A hint for the chunk would make status say "degraded"."""

    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(8)
        for peer in cluster.peers:
            cluster.healing(peer).garbage.grace_s = 20.0
        for name in names[:4]:  # these chunks stay, and lose only a reference
            await cluster.put_as(b"copy" + name, name)
        await asyncio.sleep(2 * SETTLED_S)  # new references are checked once anyway
        await cluster.grow()
        await asyncio.sleep(2)
        assert sum(len(peer.disk.extents) for peer in cluster.peers[:3]) == 3 * 8
        for name in names:
            await cluster.delete(name)
        with patch.object(Hints, "missed_chunk") as offered:
            await cluster.until(lambda: sum(len(peer.disk.extents) for peer in cluster.peers) == 3 * 4, 120)
        assert not offered.called

    simulate(scenario, 3, None)


@pytest.mark.parametrize("kind", [hints.REGISTER, hints.CHUNK, hints.FRAGMENT])
def test_a_hint_for_no_partition_is_deleted(kind: int) -> None:
    """Only a faulty peer hands one over. It must not keep the other hints from being written or redirected."""

    async def scenario(cluster: Repairing) -> None:
        keeper, target, *_ = cluster.peers
        kept = cluster.store(keeper).chunks.hints
        await kept.keep(target.id, [(bytes([kind]) + b"\xff" * 60, bytes(20))])
        assert kept.total == 1
        await cluster.until(lambda: not kept.total)

    simulate(scenario, 4, "2+2")


def test_hints_of_more_dead_attempts_than_an_owner_remembers_are_deleted() -> None:
    """Goal (P7): otherwise they stay for good, and with them the chunks that they keep."""

    async def overwrite_while_one_is_away(world: ObjectWorld) -> None:
        gateway, other, away = world.cluster.peers
        world.cluster.network.cut = links_between([away], [gateway, other])
        for _ in range(8):
            await world.operate("c1", gateway, linear.PUT, "k0", chunks=1)
        await until(lambda: world.stores[gateway.name].chunks.hints.total > 8)

    options = ObjectOptions(
        schedule=overwrite_while_one_is_away, peers=3, versions=0.0, in_parts=0.0, calm_s=90.0
    )
    with patch.object(attempt_state, "MAX_KNOWN_DEAD", 1), patch.object(handoff, "PAGE", 2):
        assert run_object_seed(0, options).problems == []


def test_status_is_healthy_soon_after_deletions_during_a_move() -> None:
    options = ObjectOptions(peers=4, coding=0.0, small=0.0, faulty_s=3.0, operations=10, moving=1.0)
    result = run_object_seed(0, options)
    assert result.problems == [] and result.faults["deletions during a move"]
