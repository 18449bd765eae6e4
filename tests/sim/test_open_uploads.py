"""The ring changes after an upload has stored chunks, and before its head names them (COPY-7)."""

import asyncio
from contextlib import AbstractContextManager
from unittest.mock import patch

import pytest

from atoll.errors import Unavailable
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import FRAGMENTS, copy_key
from peer.replication.copying.reconcile import Pulled
from peer.replication.garbage.garbage import GRACE_S
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.messages import ATTEMPTS
from ring.changes import drained
from ring.hashing import partition_of
from tests.support.replication.repairing import Repairing, simulate
from tests.support.replication.uploading import NAME, upload
from tools.lab.sim.cluster.peers import SimPeer


async def drain_owners(cluster: Repairing) -> None:
    owners = cluster.owners(NAME)
    for owner in owners:
        cluster.healing(owner).garbage.grace_s = GRACE_S  # afterwards they would keep hints, and so stay
    await cluster.change(lambda base: drained(base, *(one.id for one in owners), leave=True))


def unable_to_fetch() -> AbstractContextManager[object]:
    return patch.object(Chunks, "pull", side_effect=Unavailable("busy"))


def bystander(cluster: Repairing) -> SimPeer:
    return next(peer for peer in cluster.peers if peer not in cluster.owners(NAME))


def test_an_upload_survives_the_departure_of_all_owners_of_its_chunk() -> None:
    async def scenario(cluster: Repairing) -> None:
        owners = cluster.owners(NAME)
        async with upload(cluster, bystander(cluster)):
            await drain_owners(cluster)
            await cluster.until(lambda: len(cluster.epoch.everybody) == 3)
            for owner in owners:
                owner.crash()
        await cluster.check()
        assert cluster.held() >= cluster.wanted()

    simulate(scenario, 6, None)


@pytest.mark.parametrize("state", ["answers", "is silent", "is believed dead"])
def test_owners_stay_until_the_chunk_of_an_open_upload_could_be_fetched(state: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        owners = cluster.owners(NAME)
        table = drained(cluster.epoch, *(one.id for one in owners), leave=True).table
        heirs = table.owners(partition_of(NAME, cluster.epoch.partition_power))
        gateway = next(peer for peer in cluster.peers if peer not in owners and peer.id not in heirs)
        async with upload(cluster, gateway):
            if state == "is believed dead":
                cluster.cluster.network.doubted |= {(heir, gateway.id) for heir in heirs}
            silence = cluster.meddling(
                lambda _, __, kind: -1 if kind == ATTEMPTS and state != "answers" else None
            )
            with unable_to_fetch(), silence:
                await drain_owners(cluster)
                await asyncio.sleep(40)
                assert len(cluster.epoch.everybody) == 7
            await cluster.until(lambda: len(cluster.epoch.everybody) == 4)
            assert {one for one, _, _ in cluster.held(NAME)} >= set(heirs)

    simulate(scenario, 7, None)


def test_a_new_owner_that_restarts_tries_until_it_has_the_chunk() -> None:
    async def scenario(cluster: Repairing) -> None:
        dead, gateway, _ = owners = cluster.owners(NAME)
        async with upload(cluster, gateway):
            with unable_to_fetch():
                await cluster.stop(dead)
                await cluster.remove(dead)
                (heir,) = set(cluster.owners(NAME)).difference(owners)
                await cluster.stop(heir)
                await cluster.start(heir)
                await asyncio.sleep(10)
                assert not cluster.reports_nothing()
            await cluster.until(lambda: cluster.forms(heir, NAME))

    simulate(scenario, 4, None)


def test_a_returning_owner_brings_back_no_garbage_of_a_dead_gateway() -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, away, other = cluster.peers
        (name,) = await cluster.fill(1)
        await cluster.stop(away)
        await cluster.delete(name)
        await cluster.until(lambda: cluster.empty(other))
        await cluster.stop(other)  # it forgets that the attempt is dead
        await cluster.start(other)
        await cluster.stop(gateway)
        await cluster.start(away)
        await cluster.until(lambda: cluster.healing(other).anti_entropy.has_all_of(away.id))
        assert cluster.empty(other) and not cluster.empty(away)

    simulate(scenario, 3, None)


async def lose_fragments(cluster: Repairing, *holders: SimPeer) -> None:
    """As if the put had not reached these holders."""
    for peer in holders:
        await cluster.stop(peer)
        cluster.erase(peer, cluster.key(peer, NAME), "fragments", "fragment_refs")
        peer.disk.extents.clear()
    await asyncio.gather(*map(cluster.start, holders))


def test_an_upload_that_has_stored_too_few_fragments_is_not_reported_as_lost() -> None:
    async def scenario(cluster: Repairing) -> None:
        gateway, *others = cluster.holders(NAME)
        async with upload(cluster, gateway, fails=True):
            with patch.object(ChunkDataset, "_note_missing") as noted:
                await lose_fragments(cluster, *others)
                await cluster.calm()
            noted.assert_not_called()

    simulate(scenario)


def test_too_few_fragments_of_a_dead_gateway_are_not_waited_for() -> None:
    async def scenario(cluster: Repairing) -> None:
        first, *others = holders = cluster.holders(NAME)
        gateway = next(peer for peer in cluster.peers if peer not in holders)
        async with upload(cluster, gateway, fails=True):
            await lose_fragments(cluster, *others)
            await cluster.stop(gateway)
            offered = cluster.healing(first).fragment_dataset.fetch(
                [copy_key(key, FRAGMENTS) for key in cluster.references(first, cluster.key(first, NAME))]
            )
            pulled = Pulled(occasion="ring change")
            await cluster.on(others[0], lambda store: store.healing.fragment_dataset.apply(offered, pulled))
            assert offered and (pulled.rows, pulled.missing) == (0, 0)

    simulate(scenario, 5)


@pytest.mark.parametrize("is_doubted", [False, True])
def test_a_new_holder_reports_nothing_only_with_its_fragment(is_doubted: bool) -> None:
    """`is_doubted`: whenever it judges a reference, it believes the gateway dead."""

    async def scenario(cluster: Repairing) -> None:
        dead, gateway, _ = holders = cluster.holders(NAME)
        (heir,) = set(cluster.peers).difference(holders)
        states, doubted = cluster.healing(heir).attempts, cluster.cluster.network.doubted

        async def judge(*arguments, real=states.may_be_named_later, **options):
            doubted.update([(heir.id, gateway.id)] if is_doubted else [])
            try:
                return await real(*arguments, **options)
            finally:
                doubted.clear()

        states.may_be_named_later = judge
        async with upload(cluster, gateway):
            await cluster.stop(dead)
            await cluster.remove(dead)
            await cluster.calm()
        await cluster.heals([NAME])

    simulate(scenario, 4)


def test_what_was_fetched_for_an_upload_that_fails_is_collected() -> None:
    async def scenario(cluster: Repairing) -> None:
        async with upload(cluster, bystander(cluster), fails=True):
            await drain_owners(cluster)
            await cluster.until(lambda: len(cluster.epoch.everybody) == 3)
            staying = [peer for peer in cluster.peers if cluster.epoch.member(peer.id)]
            assert not any(map(cluster.empty, staying))
        await cluster.until(lambda: all(map(cluster.empty, staying)))

    simulate(scenario, 6, None)
