"""Passes over rows that are not cached read them once, and in the order of the disk."""

import asyncio
from contextlib import suppress
from itertools import count, islice
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.errors import Corrupt
from peer.base.jobs import sorting
from peer.identity.accounts.quotas.counting import Counting
from peer.replication.chunks.rows import named_extents
from peer.replication.copying import digests
from peer.replication.copying.reconcile import Pulled
from peer.replication.garbage import purge
from peer.replication.healing import adoption, chunksync, scrub
from peer.replication.keys import partition_in
from tests.support.bare_parts import bare_storage
from tests.support.replication.chunks import Store, name_of, simulate_stores
from tests.support.replication.collected import Collected, collected
from tests.support.replication.healers import keys
from tests.support.replication.world import KEY, SPACE, SimPeers, rot
from tools.lab.sim.machine.disk import SimCache
from tools.lab.sim.machine.scratch import MemoryScratch

KEYS = keys(40)


@pytest.fixture(autouse=True)
def cold(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimCache, "cold", True)


def test_one_scan_yields_digests_usage_and_tombstones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(digests, "SLICE_ROWS", 4)
    monkeypatch.setattr(purge, "ROWS_PER_SLICE", 4)
    partition = partition_in(KEY)
    candidates = (SPACE.row_key(b"%d" % number) for number in count())
    some = list(islice((key for key in candidates if partition_in(key) == partition), 10))

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number, key in enumerate(some):
            await a.peer.plant(b"value" if number % 2 else None, world.ballot(), key)
        replica = a.peer.replica
        own = replica.register_dataset.digests
        purging, counting = (
            purge.Purge(replica.env, a.rows, replica, replica.acceptor, own),
            Counting(replica),
        )
        await own.make_ready(partition, replica.env, a.rows)
        assert partition not in counting.sums.todo
        assert sorted(purging.summary()[0][partition]) == sorted(some[::2])

        monkeypatch.setattr(digests, "SLICE_ROWS", 500)
        own.drop(partition)
        counting.sums.drop(partition)
        while await counting.step():
            pass
        assert counting.complete and own.ready(partition)

    simulate_stores(scenario)


@pytest.mark.parametrize("trouble", ["", "restart", "no room", "rot", "slow"])
def test_scrub_reads_inline_bodies_in_their_order(monkeypatch: pytest.MonkeyPatch, trouble: str) -> None:
    """SCRUB-3. A body that is replaced while it waits is no damage; one that has rotted or vanished is repaired."""
    monkeypatch.setattr(scrub, "ROWS_PER_STEP", 5)
    monkeypatch.setattr(scrub, "KEEP_EVERY_S", 0)
    monkeypatch.setattr(sorting, "RUN_BYTES", 500)
    monkeypatch.setattr(scrub, "COLLECT_S", 0 if trouble == "slow" else 900)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for key in KEYS:
            await a.peer.put(b"head", key, b"body")
        await asyncio.sleep(1)
        ids = [a.peer.stored(key).side_id for key in KEYS]
        rot(a.peer.disk, "side", ids[-2])
        del a.peer.disk.tables["side"][ids[-3]]
        scratch = MemoryScratch(0 if trouble == "no room" else 1 << 20, rots=trouble == "rot")
        storage, dataset = (
            bare_storage(a.rows, a.files, a.pool, scratch=scratch),
            Collected(a, walks=False).dataset,
        )
        read, get = {}, a.rows.get
        a.rows.get = lambda table, key: (table == "side" and read.setdefault(key), get(table, key))[1]

        async def run(until: Any) -> None:
            while not until():
                with suppress(Corrupt):
                    await worker.step()
                await asyncio.sleep(0.01)

        worker = scrub.Scrub(a.peer.replica, storage, a.chunks.store, dataset, print)
        await run(lambda: read)
        await b.peer.put(b"head", KEYS[-1], b"another")
        if trouble == "restart":
            worker = scrub.Scrub(a.peer.replica, storage, a.chunks.store, dataset, print)
        await run(lambda: worker.detail["passes"] and not worker.knows_damage)
        order = [side_id for side_id in read if side_id in ids[:-1]]
        assert (order if trouble in ("", "restart") else sorted(order)) == ids[:-1]
        assert [a.peer.replica.acceptor.stored(key)[1] for key in KEYS[-3:]] == [b"body", b"body", b"another"]
        assert worker.detail["bad_rows"] == 2 and not scratch.data

    simulate_stores(scenario)


def test_scrub_ends_although_no_process_lives_to_check_all_bodies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub, "ROWS_PER_STEP", 3)
    monkeypatch.setattr(scrub, "KEEP_EVERY_S", 0)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for key in KEYS:
            await a.peer.put(b"head", key, b"body")
        await asyncio.sleep(1)
        rot(a.peer.disk, "side", a.peer.stored(KEYS[-1]).side_id)
        storage, dataset = bare_storage(a.rows, a.files, a.pool), Collected(a, walks=False).dataset
        for _ in range(10):
            worker = scrub.Scrub(a.peer.replica, storage, a.chunks.store, dataset, print)
            for _ in range(10):
                await worker.step()
                await asyncio.sleep(1)
        assert worker.ended_us and a.peer.replica.acceptor.stored(KEYS[-1])[1] == b"body"

    simulate_stores(scenario)


def test_an_answer_has_few_inline_bodies() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for key in KEYS:
            await a.peer.plant(b"head", world.ballot(), key, b"body")
        assert len(a.peer.replica.register_dataset.fetch(KEYS)) == 32

    simulate_stores(scenario)


@pytest.mark.parametrize(("dead", "is_cold", "lookups"), [(1, True, 4), (0, True, 14), (1, False, 12)])
def test_of_many_lacking_references_a_sample_is_looked_up(
    monkeypatch: pytest.MonkeyPatch, dead: int, is_cold: bool, lookups: int
) -> None:
    """COPY-6. Two chunks are nowhere, and only the one that a head names counts as missing."""
    monkeypatch.setattr(chunksync, "MANY", 12)
    monkeypatch.setattr(chunksync, "SAMPLE", 2)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        source, _, new = collected(a, b, c, walks=False)
        await new.workers.pause(["garbage"])
        world.isolate(c.peer)
        offered = []
        for number, key in enumerate(KEYS[:12]):
            data = b"%d" % number * 100
            with a.peer.replica.attempts.one() as attempt:
                if number not in (dead, 2):
                    await source.put(data, attempt, key)
                if number != dead:
                    await source.name(attempt, key)
            offered.append((a.chunks.store.key_of(name_of(data)) + attempt, key))
        await asyncio.sleep(30)
        world.join_up()
        for key in KEYS[:12]:
            await c.peer.replica.settle(key)
        asked, named, pulled = [], new.attempts.named, Pulled()
        new.attempts.named = lambda pairs: (asked.extend(pairs), named(pairs))[1]
        new.dataset.rows_are_cold = lambda: is_cold
        await new.dataset.apply(offered, pulled)
        await pulled.unconfirmed.confirm()
        assert (len(asked), pulled.rows, pulled.missing, new.dataset.missing(None)) == (lookups, 10, 1, 1)

    simulate_stores(scenario)


def test_adoption_commits_many_rows_at_once() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(20):
            await a.put(b"%d" % number * 100)
        await asyncio.sleep(1)
        records, table = list(named_extents(a.rows)), a.peer.disk.tables["chunks"]
        for key in list(table):
            del table[key]
        for _, extent in records:
            a.files.records[extent].state = "synced"
        disk = Mock(
            segments=lambda: [1, 2], read_records=lambda scan, most, done: done([*records, records[0]])
        )
        disk.adopt.side_effect = a.files.named
        worker = adoption.Adoption(a.peer.env, bare_storage(a.rows, disk, a.pool), a.chunks.store, print)
        before = a.rows.sequence
        await worker.step()
        assert a.rows.sequence - before <= 3 and list(named_extents(a.rows)) == records
        assert worker.detail == {"adopted": 20, "known": 1} and disk.adopt.call_count == 20
        await worker.step()
        assert worker.passing()[0] == 0.5

    simulate_stores(scenario)
