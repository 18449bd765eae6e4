"""A start during a pass is followed by one more pass, and no third (WORK-6). Long passes report their progress."""

import asyncio
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest

from peer.base.jobs.workers import Worker, Workers
from peer.identity.accounts.quotas import counting
from peer.identity.accounts.sweep import Rule, Sweep
from peer.objects import damage_search
from peer.objects.damage_search import DamageSearch
from peer.objects.heads import ENABLED
from peer.objects.lifecycle import upkeep as upkeep_module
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
        worker = AntiEntropy(
            a.env,
            a.id,
            a.replica.copies,
            lambda: a.replica.epoch,
            lambda _: True,
            former=lambda partition: (),
        )
        await worker.step()
        a_pass, steps = worker.queue() + 1, 1
        worker.start()
        worker.start()
        while await worker.step():
            steps += 1
        assert a_pass > 1 and steps == 2 * a_pass

    simulate(scenario, 2)


# --- progress


class Resumed(Worker):
    name = "resumed"

    async def step(self) -> bool:
        await self.env.sleep(1)
        self.did()
        self.set_progress(0.5 + self.done / 200)
        return True


def test_the_time_left_counts_neither_a_pause_nor_the_work_before_a_restart() -> None:
    async def scenario(world, peer) -> None:
        workers, worker = Workers(peer.env, peer.replica.notes, peer.replica.throttle), Resumed(peer.env)
        workers.add(worker)
        for _ in range(2):
            await asyncio.sleep(30)
            assert workers.statuses()[0].left_s == pytest.approx(100 - worker.done, rel=0.1)
            await workers.pause([worker.name])
            await asyncio.sleep(100)
            assert workers.statuses()[0].left_s is None
            await workers.resume([worker.name])

    simulate(scenario, 1)


@pytest.mark.parametrize("make", [damage, upkeep, sweep, None])
def test_progress_grows_in_small_steps_and_ends_with_the_pass(make, monkeypatch) -> None:
    monkeypatch.setattr(counting, "PARTITIONS_PER_STEP", 1)
    monkeypatch.setattr(damage_search, "JOBS_PER_STEP", 2)
    monkeypatch.setattr(upkeep_module, "SHARDS_PER_STEP", 8)
    monkeypatch.setattr("peer.identity.accounts.sweep.SHARDS_PER_STEP", 1)

    async def parts_of(worker: Worker) -> list[float]:
        parts = []
        worker.start()
        while await worker.step():
            parts += (worker.passing() or ())[:1]
            await asyncio.sleep(1)
        assert worker.passing() is None
        return parts

    async def scenario(world, store: Store) -> None:
        objects = objects_of(store)
        for name in ("an-empty-one", "bucket", "last"):
            await objects.buckets.create(name, 16 if name == "bucket" else 1)
        await objects.buckets.set_versioning("bucket", ENABLED)
        for number in range(40):
            await put(objects, b"%d" % (number % 30), b"x")
        parts = await parts_of(counting.Counting(store.peer.replica))
        if make is not None:
            parts = await parts_of(make(store))
        assert all(0 <= after - before < 0.3 for before, after in pairwise([0, *parts, 1])), parts

    simulate_stores(scenario, 1)


class Queued(Worker):
    name, queue_is_pass, every_s = "queued", True, 3600.0
    waiting = stuck = 0

    def queue(self) -> int:
        return self.waiting + self.stuck

    async def step(self) -> bool:
        if self.waiting:
            await self.env.sleep(0.13)
            self.waiting -= 1
        return bool(self.waiting)


def test_a_queue_shows_the_progress_of_each_pass_but_not_while_it_is_stuck() -> None:
    async def scenario(world, peer) -> None:
        workers, worker = Workers(peer.env, peer.replica.notes, peer.replica.throttle), Queued(peer.env)
        workers.add(worker)
        for total, stuck in ((1003, 0), (400, 50)):
            worker.waiting, worker.stuck = total - stuck, stuck
            worker.wake()
            await asyncio.sleep(30)
            report = workers.statuses()[0].to_map()
            assert report["part"] == pytest.approx(1 - worker.queue() / total, abs=0.02)
            assert report["left_s"] == pytest.approx(0.13 * worker.queue(), rel=0.1)
            await asyncio.sleep(200)
        workers.statuses()
        await asyncio.sleep(60)
        assert workers.statuses()[0].to_map()["part"] is None

    simulate(scenario, 1)
