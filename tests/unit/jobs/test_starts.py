"""WORK-6: a start during a pass is followed by one more pass, and no third."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from peer.accounts.sweep import Rule, Sweep
from peer.jobs.workers import Worker
from peer.objects.damage_search import DamageSearch
from peer.objects.lifecycle.upkeep import Upkeep
from peer.replication.garbage.garbage import Garbage
from peer.replication.garbage.walk import WalkLimits
from peer.replication.healing import antientropy
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.indexing import Indexing
from tests.support.objects.world import objects_of, put
from tests.support.replication.chunks import LARGE, Store, simulate_stores
from tests.support.replication.world import SPACE, simulate


def garbage(store: Store) -> Worker:
    states = Mock(named=AsyncMock(side_effect=lambda pairs: [True] * len(pairs)))
    worker = Garbage(store.peer.env, store.rows, store.peer.replica, store.chunks, states)
    worker.audit = AsyncMock()
    return worker


def damage(store: Store) -> Worker:
    healing = Mock(scrub=Mock(knows_damage=False, detail={"passes": 0}))
    healing.workers.names = [healing.scrub.name]
    return DamageSearch(store.peer.replica, store.rows, store.chunks, healing, objects_of(store).damage)


def index(store: Store) -> Worker:
    return Indexing(store.peer.replica, store.peer.rows)


def upkeep(store: Store) -> Worker:
    return Upkeep(store.peer.replica, store.peer.rows, objects_of(store))


def sweep(store: Store) -> Worker:
    return Sweep(store.peer.replica, store.peer.rows, [Rule(table=Mock(space=SPACE))])


@pytest.mark.parametrize("make", [garbage, damage, index, upkeep, sweep])
def test_starts_during_a_pass_are_followed_by_one_more(make) -> None:
    async def passes_at_rest(worker: Worker) -> int:
        for _ in range(40):
            await worker.step()
            await asyncio.sleep(WalkLimits().page_every_s)
        return worker.detail.get("passes", 0) + worker.detail.get("walks", 0)

    async def scenario(world, store: Store) -> None:
        objects = objects_of(store)
        await objects.buckets.create("bucket", 1)
        await put(objects, b"key", LARGE)
        worker = make(store)
        before = await passes_at_rest(worker)
        worker.start()
        await worker.step()
        worker.start()
        worker.start()
        assert await passes_at_rest(worker) == before + 2

    simulate_stores(scenario, 1)


def test_anti_entropy_compares_again_what_it_had_compared_before_the_start(monkeypatch) -> None:
    monkeypatch.setattr(antientropy, "BATCH", 1)

    async def scenario(world, a, b) -> None:
        worker = AntiEntropy(a.env, a.id, a.replica.copies, lambda: a.replica.epoch, lambda _: True)
        await worker.step()
        a_pass, steps = worker.queue() + 1, 1
        worker.start()
        worker.start()
        while await worker.step():
            steps += 1
        assert a_pass > 1 and steps == 2 * a_pass

    simulate(scenario, 2)
