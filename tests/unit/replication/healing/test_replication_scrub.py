"""Scrub finds damage in chunks, rows and references that no client reads, and repairs it from other owners."""

import asyncio
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest

from atoll.errors import Unavailable
from peer.base.jobs.workers import Workers
from peer.replication.chunks.rows import chunk_key, chunk_partition
from peer.replication.env import durable
from peer.replication.healing.scrub import Scrub
from peer.replication.keys import partition_in
from peer.replication.messages import ABSTAIN, CHUNKS, NO_GATE, READ, REFERENCES
from tests.support.bare_parts import bare_storage
from tests.support.replication.chunks import LARGE, SMALL, Store, name_of, simulate_stores
from tests.support.replication.collected import Collected
from tests.support.replication.world import KEY, POWER, SPACE, SimPeers, rot
from tests.support.waiting import until

EVERY_S = 30.0


def scrubbing(one: Collected, every_s: float = EVERY_S) -> Scrub:
    """Start scrubbing on this peer."""
    peer, store = one.peer, one.store
    storage = bare_storage(store.rows, store.files, store.pool)
    scrub = Scrub(peer.replica, storage, store.chunks.store, one.dataset, one.garbage.check, every_s=every_s)
    Workers(peer.env, peer.replica.notes, peer.replica.throttle).add(scrub)
    return scrub


async def named(one: Collected, data: bytes, attempt: bytes) -> bytes:
    """Store a chunk and a head that names it. Return the chunk's name."""
    name = await one.put(data, attempt)
    await one.name(attempt)
    return name


def test_a_damaged_chunk_is_quarantined_and_replaced_from_another_owner() -> None:
    """Goal (P5, P7): scrub quarantines a damaged chunk, and replaces it once another owner can be reached."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with a.peer.replica.attempts.one() as attempt:
            name = await named(peers[0], LARGE, attempt)
        await until(lambda: all(one.holds(LARGE) for one in peers))
        a.files.rot(name)
        assert not a.holds(name)
        world.isolate(a.peer)
        scrub = scrubbing(peers[0])
        await until(lambda: scrub.detail["bad_chunks"] == 1, 100)
        assert a.chunks.store.damaged == 1 and a.chunks.store.find(name) is None
        world.join_up()
        await until(lambda: a.holds(name) and scrub.detail["rebuilt"], 100)
        assert a.chunks.store.damaged == 0 and scrub.detail["rebuilt"] == 1
        assert a.files.states(name) == ["unnamed", "named"]

    simulate_stores(scenario)


def test_a_damaged_copy_of_a_dropped_chunk_is_removed_and_not_repaired() -> None:
    """Goal (P7): an owner missed that a chunk was dropped, and its copy is damaged. The copy is removed soon and no longer
    counts as damage to repair."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with b.peer.replica.attempts.one() as attempt:
            name = await named(peers[1], LARGE, attempt)
        await until(lambda: all(one.holds(LARGE) for one in peers))
        world.isolate(a.peer)
        with b.peer.replica.attempts.one() as later:
            await peers[1].name(later)
        peers[1].garbage.replaced(attempt, name, 0)
        await until(lambda: not any(one.holds(LARGE) for one in peers[1:]), 10_000)
        a.files.rot(name)
        scrub = scrubbing(peers[0])
        await until(lambda: a.chunks.store.damaged == 1, 100)
        world.join_up()
        await until(lambda: a.chunks.store.damaged == 0, 300)
        assert scrub.detail["rebuilt"] == 0 and a.references(name) == []

    simulate_stores(scenario)


def test_a_chunk_whose_row_is_damaged_is_fetched_again() -> None:
    """Goal: if the row that says where a chunk's bytes are is damaged, the chunk is fetched again."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with a.peer.replica.attempts.one() as attempt:
            name = await named(peers[0], SMALL, attempt)
        await until(lambda: all(one.holds(SMALL) for one in peers))
        rot(a.peer.disk, "chunks", chunk_key(name, POWER))
        scrubbing(peers[0])
        await until(lambda: a.holds(name), 100)

    simulate_stores(scenario)


def test_a_damaged_reference_comes_back_from_another_owner() -> None:
    """Goal: a damaged reference is restored from another owner. If no owner has it, it is dropped, but only after all were
    asked."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with a.peer.replica.attempts.one() as attempt:
            name = await named(peers[0], SMALL, attempt)
        await until(lambda: all(one.store.references(name) == [attempt] for one in peers))
        key = chunk_key(name, POWER) + attempt
        stray = key[:-1] + bytes([key[-1] ^ 1])
        a.peer.disk.tables["refs"][stray] = b"rotten row"
        rot(a.peer.disk, "refs", key)
        scrub = scrubbing(peers[0])
        with world.lost(REFERENCES, to=b.peer):
            await until(lambda: a.chunks.store.back_of(key) == KEY, 100)
            await asyncio.sleep(EVERY_S)
            assert stray in a.peer.disk.tables["refs"], "not all were asked"
        await until(lambda: stray not in a.peer.disk.tables["refs"], 100)
        assert scrub.detail["bad_references"] >= 2

    simulate_stores(scenario)


def test_the_only_owner_keeps_a_damaged_reference_and_its_chunk() -> None:
    async def scenario(world: SimPeers, a: Store) -> None:
        one = Collected(a, walks=False)
        with a.peer.replica.attempts.one() as attempt:
            name = await named(one, SMALL, attempt)
        rot(a.peer.disk, "refs", chunk_key(name, POWER) + attempt)
        scrub = scrubbing(one)
        await until(lambda: scrub.detail["passes"], 100)
        assert scrub.detail["bad_references"] and a.references(name) == [attempt]

    simulate_stores(scenario, peers=1)


@pytest.mark.parametrize("cause", ["full disk", "silent owners"])
def test_a_reference_that_scrub_cannot_repair_is_restored_by_the_next_comparison(cause: str) -> None:
    """Goal (P7): if a damaged reference cannot be repaired at once, it no longer counts as a copy. So the next comparison
    with another owner restores it, and not only the next pass."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with a.peer.replica.attempts.one() as attempt:
            name = await named(peers[0], SMALL, attempt)
        await until(lambda: all(one.store.references(name) == [attempt] for one in peers))
        key, copies = chunk_key(name, POWER) + attempt, a.peer.replica.copies
        await copies.pull(CHUNKS, b.peer.id, [chunk_partition(key)])
        rot(a.peer.disk, "refs", key)
        a.peer.disk.low = cause == "full disk"
        with world.lost(REFERENCES) if cause == "silent owners" else nullcontext():
            scrub = scrubbing(peers[0], 1e6)
            await until(lambda: scrub.detail["passes"] == 1, 100)
        assert a.chunks.store.back_of(key) is None and "not repaired yet" in scrub.last_error
        a.peer.disk.low = False
        await copies.pull(CHUNKS, b.peer.id, [chunk_partition(key)])
        assert a.chunks.store.back_of(key) == KEY and scrub.detail["passes"] == 1

    simulate_stores(scenario)


def test_damaged_rows_and_inline_bytes_are_restored_from_other_owners() -> None:
    """Goal (ACC-4): damaged rows and damaged inline bytes are replaced from the other owners."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one = Collected(a, walks=False)
        other = SPACE.row_key(b"other")
        await a.peer.put(b"value")
        await a.peer.put(b"inline", other, side=b"bytes")
        await until(lambda: world.holding(b"value") == 3 and world.holding(b"inline", other) == 3)
        rot(a.peer.disk, "rows", KEY)
        rot(a.peer.disk, "side", a.peer.stored(other).side_id)  # type: ignore[arg-type]
        before = a.peer.stored(other).ballot
        scrub = scrubbing(one)
        await until(lambda: a.peer.holds() == b"value" and a.peer.stored(other).ballot > before, 100)
        assert a.peer.replica.acceptor.stored(other)[1] == b"bytes" and scrub.detail["bad_rows"] == 2

    simulate_stores(scenario)


def test_a_damaged_row_that_a_request_finds_is_counted_and_repaired_before_the_next_pass() -> None:
    """Goal: a damaged row that a request finds is counted at once, and repaired without waiting for the next pass."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one = Collected(a, walks=False)
        await a.peer.put(b"value")
        await until(lambda: world.holding(b"value") == 3)
        scrub = scrubbing(one, 1e6)
        acceptor = a.peer.replica.acceptor
        acceptor.promises._entries.clear()
        rot(a.peer.disk, "rows", KEY)
        world.isolate(a.peer)
        assert (await a.peer.ask(READ, KEY, NO_GATE, False))[0] == ABSTAIN
        await asyncio.sleep(20)
        assert scrub.damaged_rows == 1 and a.peer.holds() is None
        world.join_up()
        await until(lambda: a.peer.holds() == b"value", 60)
        assert scrub.damaged_rows == 0 and scrub.detail["passes"] <= 1

    simulate_stores(scenario)


def test_a_row_that_is_damaged_on_all_owners_is_tried_ever_more_seldom_and_delays_no_other() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        other = SPACE.row_key(b"other")
        await a.peer.put(b"value")
        await a.peer.put(b"value", other)
        await until(lambda: world.holding(b"value") == world.holding(b"value", other) == 3)
        scrub, acceptor = scrubbing(Collected(a, walks=False), 1e6), a.peer.replica.acceptor
        for one in (a, b, c):
            one.peer.replica.acceptor.promises._entries.clear()
            rot(one.peer.disk, "rows", KEY)
        acceptor.found_bad(KEY)
        await asyncio.sleep(700)
        assert scrub.damaged_rows == 1 and 5 <= scrub.detail["bad_rows"] <= 10
        rot(a.peer.disk, "rows", other)
        acceptor.found_bad(other)
        await until(lambda: a.peer.holds(other) == b"value", 15)

    simulate_stores(scenario)


def test_a_damaged_chunk_row_is_counted_until_it_is_repaired() -> None:
    """Goal: damaged rows of chunks are counted until another owner can be reached and they are repaired."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one = Collected(a, walks=False)
        name = await named(one, LARGE, b"attempt1" + bytes(12))
        key = chunk_key(name, POWER)
        rot(a.peer.disk, "chunks", key)
        world.isolate(a.peer)
        scrub = scrubbing(one)
        await until(lambda: scrub.damaged_rows == 1, 100)
        world.join_up()
        await until(lambda: scrub.damaged_rows == 0 and a.chunks.store.find(name) is not None, 200)

    simulate_stores(scenario)


def test_a_pass_resumes_after_a_restart_and_keeps_to_its_rate_and_interval() -> None:
    """Goal: a pass continues at its position after a restart, reads no faster than its limit, and begins no earlier than
    `every_s` after the last one."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one = Collected(a, walks=False)
        for number in range(40):
            await a.put(b"%d" % number * 3000)
        scrub = scrubbing(one)
        scrub.bytes_per_s = 16 * 8192 / 2
        began_s = world.now
        await until(lambda: scrub.detail["chunks"] >= 16)
        again = scrubbing(Collected(a, walks=False))
        assert (again._phase, again._cursor) == (scrub._phase, scrub._cursor) and scrub._cursor
        assert (passing := scrub.passing()) is not None
        assert 0.0 < passing[0] < 1.0 and passing[1] > 0.0
        assert "MB a second" in scrub.slowed_by()
        await until(lambda: scrub.detail["passes"] == 1, 100)
        assert scrub.passing() is None
        assert world.now - began_s > 2.0
        await asyncio.sleep(EVERY_S / 2)
        assert scrub.detail["passes"] == 1
        await until(lambda: scrub.detail["passes"] == 2, 2 * EVERY_S)

    simulate_stores(scenario)


def test_a_pass_reads_as_fast_as_its_limit_allows() -> None:
    """Goal: a pass rests only as long as its limit demands, in simulated time."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(40):
            await a.put(b"%d" % number * 3000)
        scrub = scrubbing(Collected(a, walks=False))
        scrub.bytes_per_s = 16 * 8192
        began_s = world.now
        await until(lambda: scrub.detail["passes"] == 1, 100)
        assert world.now - began_s == pytest.approx(scrub.bytes / scrub.bytes_per_s, rel=0.2)

    simulate_stores(scenario)


def test_progress_is_the_part_of_the_chunks_that_was_read() -> None:
    """Goal: after half of the chunks a pass reports that it is about half done."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(64):
            await a.put(b"%d" % number * 3000)
        scrub = scrubbing(Collected(a, walks=False))
        scrub.bytes_per_s = 16 * 8192
        await until(lambda: scrub.done == 32, 100)
        assert (passing := scrub.passing()) is not None
        assert 0.3 < passing[0] < 0.7

    simulate_stores(scenario)


def test_a_manual_start_during_a_pass_keeps_its_elapsed_time_and_queues_the_next_pass() -> None:
    """Goal: if an operator starts scrub during a pass, that pass still reports how long it has taken, and the next one
    follows at once."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(64):
            await a.put(b"%d" % number * 3000)
        scrub = scrubbing(Collected(a, walks=False), every_s=3600)
        scrub.bytes_per_s = 16 * 8192
        began_s = world.now
        await until(lambda: scrub.done == 32, 100)
        scrub.start()
        assert (passing := scrub.passing()) is not None
        assert passing[1] == pytest.approx(world.now - began_s, abs=0.1)
        await until(lambda: scrub.detail["passes"] == 2, 100)
        await asyncio.sleep(100)
        assert scrub.detail["passes"] == 2

    simulate_stores(scenario)


def test_a_pass_whose_first_read_fails_is_retried_after_a_back_off(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (WORK-2): if the first read of a pass fails, it is repeated after a back-off, not when the next pass is due."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        await a.put(LARGE)
        await until(lambda: a.holds(name_of(LARGE)))
        with monkeypatch.context() as patch:
            patch.setattr(a.files, "verify", lambda extent, name, buffer, done: done(Unavailable("busy")))
            scrub = scrubbing(Collected(a, walks=False), every_s=3600)
            await until(lambda: scrub.last_error == "busy")
        await until(lambda: scrub.detail["passes"] == 1, 100)

    simulate_stores(scenario)


@pytest.mark.parametrize(
    ("held", "given", "days"), [(16e12, None, 3.0), (1e11, None, 0.055), (16e12, 20e6, 9.26)]
)
def test_the_rate_lets_a_pass_end_in_a_tenth_of_30_days_unless_one_is_given(
    held: float, given: float | None, days: float
) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one, storage = (
            Collected(a, walks=False),
            bare_storage(a.rows, a.files, a.pool, held_bytes=lambda: int(held)),
        )
        scrub = Scrub(a.peer.replica, storage, a.chunks.store, one.dataset, print, bytes_per_s=given)
        assert scrub.pass_every_s == 30 * 86_400
        assert held / scrub._limit / 86_400 == pytest.approx(days, rel=0.01)

    simulate_stores(scenario)


def test_a_restart_before_the_first_pass_does_not_begin_it() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        scrubbing(Collected(a, walks=False))
        await a.put(SMALL)
        again = scrubbing(Collected(a, walks=False))
        await asyncio.sleep(EVERY_S / 2)
        assert again.done == 0
        await until(lambda: again.done, EVERY_S)

    simulate_stores(scenario)


def test_a_pass_shows_a_row_that_has_vanished_to_anti_entropy() -> None:
    """Goal (P7): digests outlive restarts, so a pass must build them anew."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        await a.peer.put(b"value")
        await until(lambda: world.holding(b"value") == 3)
        await asyncio.sleep(1)
        dataset, partitions = a.peer.replica.register_dataset, [partition_in(KEY)]
        await a.peer.replica.copies.build(dataset, partitions)
        before = dataset.digests.mark(partitions)
        del a.peer.disk.tables["rows"][KEY]
        scrub = scrubbing(Collected(a, walks=False))
        await until(lambda: scrub.detail["passes"] == 1)
        assert dataset.digests.mark(partitions) not in (None, before)

    simulate_stores(scenario)


def test_a_quarantined_chunk_is_live_again_only_if_its_bytes_are_intact_and_still_named() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = [Collected(store, walks=False) for store in (a, b, c)]
        with a.peer.replica.attempts.one() as attempt:
            name = await named(peers[0], LARGE, attempt)
        await until(lambda: all(one.holds(LARGE) for one in peers))
        store = a.chunks.store
        first = store.find(name)
        world.isolate(a.peer)
        store.damage.quarantine(name, first)
        await until(lambda: store.damaged == 1)
        scrub = scrubbing(peers[0])
        await until(lambda: store.find(name) == first and not store.damaged, 100)

        a.files.rot(name)
        passes = scrub.detail["passes"]
        await until(lambda: scrub.detail["passes"] > passes + 2, 200)
        assert store.damaged == 1 and scrub.detail["bad_chunks"] == 1
        world.join_up()
        await until(lambda: a.holds(name), 100)
        await durable(a.peer.env, partial(store.damage.unquarantine, name, first))
        assert store.find(name) not in (first, None) and not store.damaged

    simulate_stores(scenario)


def test_a_start_searches_the_newest_segments_and_those_whose_erasing_was_postponed() -> None:
    async def scenario(world: SimPeers, a: Store) -> None:
        scrub = scrubbing(Collected(a, walks=False))
        scrub.unerased, scrub._disk = {0, 2}, Mock()
        scrub._disk.waste = lambda done: done(dict.fromkeys(range(1, 9), 4096))
        scrub._disk.reclaim.side_effect = lambda segment, buffer, names, done: done(1)
        await scrub._delete_strays(newest=3)
        assert {call.args[0] for call in scrub._disk.reclaim.call_args_list} == {2, 6, 7, 8}

    simulate_stores(scenario, peers=1)
