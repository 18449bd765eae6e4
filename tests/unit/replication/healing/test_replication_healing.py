"""Healing: owners pull the chunks and registers that they missed, and a peer that was away does so first."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice

import pytest

from peer.base.buffers import Lease
from peer.base.jobs.workers import Status, Worker, Workers
from peer.replication import messages
from peer.replication.chunks.rows import chunk_key
from peer.replication.copying.reconcile import Pulled
from peer.replication.healing.antientropy import PASS_EVERY_S, AntiEntropy
from peer.replication.healing.chunksync import AT_ONCE
from peer.replication.healing.merging import Merging
from peer.replication.keys import partition_in
from peer.replication.messages import ADD_REF, CHUNKS, REGISTERS, STORE_CHUNK
from peer.replication.registers.coordinator import Assign
from ring.placement import place
from tests.support.bare_parts import bare_throttle
from tests.support.replication.chunks import (
    BULK,
    BYTES,
    LARGE,
    SMALL,
    Store,
    holding,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.datasets import dataset_of, watch
from tests.support.replication.world import KEY, POWER, Peer, SimPeers, ring_of, rot, simulate
from tests.support.waiting import until


def partition_of(name: bytes) -> int:
    return int.from_bytes(chunk_key(name, POWER)[:2], "big")


# --- chunks


def test_a_pull_brings_missed_chunks_with_all_their_references() -> None:
    """Goal: one pull brings all bytes and references that an owner missed, and nothing that it already holds."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for store in (a, b, c):
            dataset_of(store)
        shared = await a.put(SMALL, b"attempt0")
        await until(lambda: c.holds(shared))
        world.isolate(c.peer)
        missed = await a.put(LARGE, b"attempt1")
        await a.put(LARGE, b"attempt2")
        await a.put(SMALL, b"attempt3")
        world.join_up()
        places = sorted({partition_of(missed), partition_of(shared)})
        pulled = await c.peer.replica.copies.pull(CHUNKS, a.peer.id, places)
        assert c.holds(missed) and sorted(c.references(missed)) == [b"attempt1", b"attempt2"]
        assert sorted(c.references(shared)) == [b"attempt0", b"attempt3"]
        assert len(LARGE) < pulled.bytes < len(LARGE) + 2000, "the bytes came once"
        for store in (a, b, c):
            await store.peer.replica.copies.build(store.peer.replica.copies.dataset(CHUNKS), places)
        roots = {
            tuple(s.peer.replica.copies.dataset(CHUNKS).digests.root(p) for p in places) for s in (a, b, c)
        }
        assert len(roots) == 1

    simulate_stores(scenario)


def test_concurrent_fetches_of_one_chunk_transfer_its_bytes_once() -> None:
    """Goal: if several fetches want the same chunk at once, as hints and anti-entropy may, its bytes are transferred
    once."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        side = [dataset_of(store) for store in (a, b, c)][2]
        world.isolate(c.peer)
        name = await a.put(LARGE, b"attempt1")
        world.join_up()
        key = chunk_key(name, POWER) + b"attempt1"
        pulled = Pulled()
        await asyncio.gather(*(side.fetch_reference(key, b"back", pulled) for _ in range(3)))
        assert c.holds(name) and pulled.rows == 3 and pulled.bytes == len(LARGE)

    simulate_stores(scenario)


def test_a_quarantined_chunk_is_fetched_again() -> None:
    """Goal (P5, P7): a read quarantines a damaged copy, and the next pull replaces it."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for store in (a, b, c):
            dataset_of(store)
        name = await a.put(LARGE)
        await until(lambda: a.holds(name) and b.holds(name) and c.holds(name))
        place = [partition_of(name)]
        assert (await a.peer.replica.copies.pull(CHUNKS, b.peer.id, place)).rows == 0
        a.files.rot(name)
        assert await a.get(name) == LARGE
        await until(lambda: a.chunks.store.find(name) is None)
        pulled = await a.peer.replica.copies.pull(CHUNKS, b.peer.id, place)
        assert pulled.rows == 1 and a.holds(name)
        assert await a.get(name) == LARGE

    simulate_stores(scenario)


def test_a_pull_fetches_a_bounded_number_of_chunks_at_once_and_uses_no_client_buffer() -> None:
    """Goal: a pull fetches at most AT_ONCE chunks at a time, and uses none of the buffers for clients."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for store in (a, b, c):
            dataset_of(store)
        world.isolate(c.peer)
        names = [await a.put(b"%d " % number * 60_000) for number in range(20)]
        world.join_up()
        most = clients = 0
        pull = c.chunks.pull

        async def counted(name: bytes, *more: object) -> Lease:
            nonlocal most, clients
            got = await pull(name, *more)
            most = max(most, c.replica_pool.stats.lent)
            clients = max(clients, c.pool.stats.lent)
            return got

        c.chunks.pull = counted  # type: ignore[method-assign]
        places = sorted({partition_of(name) for name in names})
        pulled = await c.peer.replica.copies.pull(CHUNKS, a.peer.id, places)
        assert all(c.holds(name) for name in names) and pulled.rows == len(names)
        assert most == AT_ONCE and clients == 0

    simulate_stores(scenario)


def test_a_pull_completes_although_the_digests_of_its_source_are_dropped_repeatedly() -> None:
    """Goal: references that change under load drop a digest again and again. A pull waits for such a digest, and still
    brings all chunks of the batch."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        side, *_ = [dataset_of(store) for store in (a, b, c)]
        world.isolate(c.peer)
        names = [await a.put(b"%d " % number * 60_000) for number in range(10)]
        world.join_up()
        places = sorted({partition_of(name) for name in names})

        async def drop() -> None:
            while True:
                for partition in places:
                    side.digests.drop(partition)
                await a.peer.env.sleep(0.0007)

        dropping = a.peer.env.spawn(drop(), "drop")
        await c.peer.replica.copies.pull(CHUNKS, a.peer.id, places)
        dropping.cancel()
        assert all(c.holds(name) for name in names)

    simulate_stores(scenario)


def test_an_unfetched_chunk_counts_as_missing_until_it_arrives_or_is_no_longer_wanted() -> None:
    """Goal: a chunk that could not be fetched counts as missing until it is here, or until a later full comparison no longer
    asks for it."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        side = [dataset_of(store) for store in (a, b, c)][2]
        world.isolate(c.peer)
        names = [await a.put(SMALL), await a.put(LARGE)]
        world.join_up()
        places = sorted({partition_of(name) for name in names})
        for store in (a, b):
            store.garble = lambda data: data[::-1]
        await c.peer.replica.copies.pull(CHUNKS, a.peer.id, places)
        assert side.missing(None) == 2
        await c.peer.env.sleep(10.0)
        assert side.missing(20.0) == 2
        for store in (a, b):
            store.garble = bytes
        await side.fetch_reference(chunk_key(names[0], POWER) + b"attempt1", b"back", Pulled())
        assert side.missing(20.0) == 1
        assert side.missing(5.0) == 0 and side.missing(None) == 0

    simulate_stores(scenario)


def test_a_chunk_without_a_good_copy_does_not_stop_the_pull_of_others() -> None:
    """Goal: a chunk that no owner can give counts as missing, and all others are fetched."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        sides = {store: dataset_of(store) for store in (a, b, c)}
        world.isolate(c.peer)
        lost, kept = await a.put(SMALL), await a.put(LARGE)
        world.join_up()
        for store in (a, b):
            store.files.rot(lost)
        places = sorted({partition_of(lost), partition_of(kept)})
        await c.peer.replica.copies.pull(CHUNKS, a.peer.id, places)
        assert sides[c].missing(None) == 1 and c.holds(kept) and not c.holds(lost)

    simulate_stores(scenario)


# --- read repair, behind the answer


def repairing(*stores: Store) -> list[AntiEntropy]:
    """Have these stores repair copies that a read finds bad. Periodic passes are far apart."""
    everybody = {store.peer.id for store in stores}
    workers = []
    for store in stores:
        dataset_of(store)
        worker = watch(store.peer, everybody)[1]
        store.peer.replica.serve(messages.Repair, store.chunks.on_repair)
        soon = worker.compare_soon
        store.chunks.on_bad_copy = [
            lambda name, source, soon=soon: soon(source, CHUNKS, partition_of(name), name)
        ]  # type: ignore[misc]
        workers.append(worker)
    return workers


@BYTES
def test_a_read_that_meets_a_damaged_copy_has_it_replaced(data: bytes) -> None:
    """Goal: a read that finds a damaged copy returns the bytes of a good one, and the damaged copy is replaced soon after,
    on this peer or another."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        workers = repairing(*stores)
        ordered = owners_first(stores, name_of(data))
        name = await ordered[0].put(data)
        await until(lambda: holding(stores, data) == 3)
        await until(lambda: all(worker.compared_s is not None for worker in workers), 60)
        began_s = world.now
        for reader, damaged in (
            (ordered[1], ordered[1]),
            (ordered[4], first_asked(ordered[4], name, stores)),
        ):
            damaged.files.rot(name)
            assert await reader.get(name) == data
            await until(lambda: holding(stores, data) == 3, 5)
        assert world.now - began_s < 10

    simulate_stores(scenario, peers=5)


def test_a_read_that_meets_a_missing_copy_has_it_restored(data: bytes = LARGE) -> None:
    """Goal: an owner that missed a chunk gets it, with its references, soon after a client reads it."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        workers = repairing(*stores)
        reader = owners_first(stores, name_of(data))[4]
        await until(lambda: all(worker.compared_s is not None for worker in workers), 60)
        lacking = first_asked(reader, name_of(data), stores)
        with world.lost(BULK, STORE_CHUNK, ADD_REF, to=lacking.peer):
            name = await reader.put(data, b"attempt1")
            await asyncio.sleep(12)
        assert not lacking.holds(name)
        assert await reader.get(name) == data
        await until(lambda: lacking.holds(name) and lacking.references(name) == [b"attempt1"], 5)

    simulate_stores(scenario, peers=5)


def test_only_the_chunk_that_was_read_counts_as_a_read_repair() -> None:
    """Goal: the other chunks that the pull of its partition brings count for anti-entropy."""
    contents = (b"%d" % number + SMALL for number in range(100_000))
    partition = partition_of(name_of(SMALL))
    neighbours = list(islice((data for data in contents if partition_of(name_of(data)) == partition), 3))

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        worker = repairing(a, b, c)[2]
        await until(lambda: worker.compared_s is not None, 60)
        with world.lost(BULK, STORE_CHUNK, ADD_REF, to=c.peer):
            names = [await a.put(data) for data in neighbours]
            await asyncio.sleep(12)
        for _ in range(2):
            for listener in c.chunks.on_bad_copy:
                listener(names[0], a.peer.id)
        await until(lambda: worker.read_repairs.count, 5)
        assert (worker.read_repairs.count, worker.fetched.count) == (1, 2)

    simulate_stores(scenario)


def first_asked(reader: Store, name: bytes, stores: Sequence[Store]) -> Store:
    """The owner that this reader asks first."""
    first = reader.peer.replica.prefer(reader.chunks.owners_of(name))[0]
    return next(store for store in stores if store.peer.id == first)


# --- the worker


def test_a_row_that_is_damaged_on_the_source_is_no_fetched_copy() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        await until(lambda: world.holding(b"v") == 3)
        rot(a.disk, "rows", KEY)
        a.replica.copies.dataset(REGISTERS).digests.drop(partition_in(KEY))
        _, worker = watch(c, {a.id, b.id, c.id})
        await until(lambda: worker.compared_s is not None, 60)
        assert (worker.detail["settled"], worker.fetched.count) == (1, 0)

    simulate(scenario)


def test_a_returning_peer_is_behind_until_it_has_pulled_what_it_missed() -> None:
    """Goal (P7): a peer that was cut off is behind from its return until it has compared its data with a majority. By then
    it has what it missed, without any read."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        alive = {a.id, b.id, c.id}
        watched = {peer: watch(peer, alive)[1] for peer in (a, b, c)}
        await until(lambda: not any(worker.behind for worker in watched.values()), 60)
        world.isolate(c)
        await a.replica.registers.change(KEY, lambda _: Assign(b"missed"))
        await asyncio.sleep(1)
        assert c.holds() is None
        world.join_up()
        for other in (a, b):
            watched[c].returned(other.id)
            watched[other].returned(c.id)
        assert watched[c].behind and not watched[a].behind and not watched[b].behind
        await until(lambda: not watched[c].behind, 30)
        assert c.holds() == b"missed"
        assert watched[c].detail["differed"] == 1

    simulate(scenario)


@pytest.mark.parametrize("stood_s", [3.0, 15.0])
def test_a_peer_that_was_frozen_for_long_is_behind_until_it_has_compared(stood_s: float) -> None:
    """Goal (P7): a peer whose process was frozen for long is behind until it has compared its data with the others,
    although gossip never considered it dead. After a short freeze it is not behind. The others are not behind in either
    case."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        alive = {a.id, b.id, c.id}
        watched = {peer: watch(peer, alive)[1] for peer in (a, b, c)}
        assert all(worker.behind for worker in watched.values()), "nothing was compared yet"
        await until(lambda: not any(worker.behind for worker in watched.values()), 60)
        began_s = world.now
        with world.lost(to=c):
            await a.put(b"missed")
            c.env.pause()
            await asyncio.sleep(stood_s)
        c.env.resume()
        if stood_s > 4:
            await until(lambda: watched[c].behind, 2)
            await until(lambda: not watched[c].behind, 10)
            assert c.holds() == b"missed" and world.now - began_s < 30
        else:
            resumed_s = world.now
            while world.now < resumed_s + 2:
                assert not watched[c].behind
                await asyncio.sleep(0.001)
        assert not watched[a].behind and not watched[b].behind

    simulate(scenario)


def test_a_drained_peer_is_not_behind_after_an_absence() -> None:
    """Goal: a drained peer is not behind after it was away, as it has nothing to compare."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        epoch = a.replica.epochs.current
        assert epoch is not None
        without = replace(epoch, table=place(epoch.table, epoch.members[:3], 3, POWER))
        drained = AntiEntropy(
            d.env, d.id, d.replica.copies, lambda: without, lambda _: True, former=lambda partition: ()
        )
        for other in (a, b, c):
            drained.returned(other.id)
        assert not drained.behind and drained.compared_s == 0.0

    simulate(scenario, 4)


def test_gained_partitions_are_compared_first_and_count_as_fetching_until_then() -> None:
    """Goal: a peer that becomes the owner of partitions compares these first, with all their other owners. Until that is
    done they count as being fetched."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        for store in stores:
            dataset_of(store)
        a, d = stores[0].peer, stores[3].peer
        whole = a.replica.epochs.current
        assert whole is not None
        without = replace(whole, table=place(whole.table, whole.members[:3], 3, POWER))
        told = [without]
        worker = AntiEntropy(
            d.env, d.id, d.replica.copies, lambda: told[0], lambda _: True, former=lambda partition: ()
        )
        await worker.step()
        assert worker.fetching == 0
        told[0] = whole
        assert worker.fetching > 0, "before it has looked at the ring"
        mine = sum(d.id in whole.table.owners(partition) for partition in range(1 << POWER))
        await worker.step()
        left = worker.fetching
        assert left > 0
        told[0] = replace(whole, number=whole.number + 1)
        assert worker.fetching == left, "the next ring was not looked at yet; that is not less to do"
        while worker.fetching:
            worker.returned(a.id)
            await worker.step()
        assert worker.detail["compared"] == 2 * mine, "with each of two other owners, and nothing else before"

    simulate_stores(scenario, 4)


def test_the_count_to_fetch_falls_with_each_first_comparison_and_includes_the_running_one() -> None:
    """Goal: a partition counts until its first comparison has ended, and one counts until all have, so that a former
    owner is kept until the last batch has arrived."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        for store in stores:
            dataset_of(store)
        d = stores[3].peer
        whole = d.replica.epochs.current
        assert whole is not None
        told = [replace(whole, table=place(whole.table, whole.members[:3], 3, POWER))]
        former = [stores[0].peer.id]
        worker = AntiEntropy(
            d.env, d.id, d.replica.copies, lambda: told[0], lambda _: True, lambda _: former
        )  # fmt: skip
        await worker.step()
        told[0] = whole
        seen: list[int] = []
        left = {p for p, owners in enumerate(whole.table.all_owners) if d.id in owners}
        d.replica.copies.on_pulled = [worker.pulled]
        pull = d.replica.copies.pull_unconfirmed

        async def watched(side: int, member: str, partitions: Sequence[int], *_: object) -> Pulled:
            seen.append(worker.fetching)
            assert worker.fetching == max(1, len(left))
            left.difference_update(partitions)
            assert worker.to_fetch([]), "what is gained comes first, so a former owner is needed to the end"
            return await pull(side, member, partitions)

        d.replica.copies.pull_unconfirmed = watched  # type: ignore[method-assign]
        while worker.fetching:
            await worker.step()
        assert worker.to_fetch([]) == 0 and len(seen) > 2
        again = AntiEntropy(
            d.env, d.id, d.replica.copies, lambda: whole, lambda _: True, former=lambda partition: ()
        )
        again._plan_fetches(whole)
        assert again.to_fetch([]) == 0 and again.to_fetch(former), "a restart forgets what was gained"
        assert seen[0] > seen[-1] == 1

    simulate_stores(scenario, 4)


def test_a_difference_without_a_hint_is_repaired_within_two_passes() -> None:
    """Goal: a difference without a hint is found within two passes."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        alive = {a.id, b.id, c.id}
        workers = [watch(peer, alive)[1] for peer in (a, b, c)]
        await until(lambda: all(worker.compared_s is not None for worker in workers), 60)
        with world.lost(sender=a, to=c):
            await a.replica.registers.change(KEY, lambda _: Assign(b"missed"))
        assert c.holds() is None
        await until(lambda: c.holds() == b"missed", 2 * PASS_EVERY_S)

    simulate(scenario)


def test_a_dead_member_does_not_block_comparisons_with_the_living() -> None:
    """Goal: while one member is dead, comparisons with the living go on. Those with the dead one wait until it is back."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        alive = {a.id, b.id}
        workers, worker = watch(a, alive)
        await until(lambda: worker.compared_s is not None, 60)
        assert worker.queue() > 0 and worker.oldest_s() is not None
        assert next(status for status in workers.statuses() if status.name == "anti-entropy").last_error == ""
        world.join_up()
        alive.add(c.id)
        worker.returned(c.id)
        await until(lambda: worker.queue() == 0, 60)

    simulate(scenario)


def test_the_living_are_compared_again_while_one_is_dead() -> None:
    """Goal: living owners are compared again in every pass while a third one is dead."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        alive = {a.id, b.id}
        workers = [watch(peer, alive)[1] for peer in (a, b)]
        await until(lambda: all(worker.compared_s is not None for worker in workers), 60)
        waiting = workers[0].queue()
        await asyncio.sleep(3 * PASS_EVERY_S)
        for worker in workers:
            assert worker.compared_s is not None and worker.compared_s < 2 * PASS_EVERY_S
            assert worker.queue() == waiting, "what waits for the dead one waits once"

    simulate(scenario)


# --- workers in general


def test_a_paused_worker_stays_paused_after_a_restart() -> None:
    """Goal (WORK-3): a paused worker stays paused after a restart, and goes on at once when it is resumed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        workers, worker = watch(a, {a.id, b.id, c.id})
        await until(lambda: worker.compared_s is not None, 60)
        await workers.pause(["anti-entropy"])
        again, other = watch(a, {a.id, b.id, c.id})
        await asyncio.sleep(PASS_EVERY_S * 2)
        assert other.done == 0 and again.statuses()[0].state == "paused"
        await again.resume(["anti-entropy"])
        await until(lambda: other.compared_s is not None, 60)

    simulate(scenario)


def test_concurrent_pauses_resumptions_and_limits_of_workers_are_all_stored() -> None:
    """Goal (WORK-3): of pauses, resumptions and limits that wait for the disk together, none undoes another."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        workers = Workers(a.env, a.replica.notes, a.replica.throttle)
        await workers.pause(["one"])
        await asyncio.gather(
            workers.resume(["one"]), workers.pause(["two"]), workers.pause(["three"]),
            workers.limit(["one"], 1), workers.limit(["two"], 2),
        )  # fmt: skip
        again = Workers(a.env, a.replica.notes, a.replica.throttle)
        for name in ("one", "two", "three"):
            worker = Limited(a.env)
            worker.name, worker.per_second = name, None
            again.add(worker)
        found = [(status.state == "paused", status.per_second) for status in again.statuses()]
        assert found == [(False, 1), (True, 2), (True, None)]

    simulate(scenario)


class Broken(Worker):
    """A worker whose first two steps raise an unexpected error."""

    name = "broken"

    async def step(self) -> bool:
        self.did()
        if self.done < 3:
            raise KeyError("unforeseen")
        return False


class Limited(Worker):
    """A worker that always has work, with a limit of two items a second."""

    name = "limited"
    per_second = 2.0

    async def step(self) -> bool:
        self.did()
        return True


def test_a_worker_reports_an_unexpected_error_and_tries_again() -> None:
    """Goal (WORK-2): after an unexpected error a worker reports it and tries again."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        workers = Workers(a.env, a.replica.notes, a.replica.throttle)
        worker = Broken(a.env)
        workers.add(worker)
        await until(lambda: worker.done == 1)
        (status,) = workers.statuses()
        assert status.state == "failing" and "unforeseen" in status.last_error
        await until(lambda: worker.done >= 3, 30)

    simulate(scenario)


@pytest.mark.parametrize(
    ("state", "left_s"), [("busy", 4.0), ("idle", 4.0), ("failing", None), ("paused", None)]
)
def test_only_a_worker_that_goes_on_has_an_estimate_of_the_time_left(
    state: str, left_s: float | None
) -> None:
    assert Status("hints", state, 8, 1.0, 100, 2.0, 0, "", queue_s=4.0).left_s == left_s


def test_the_time_left_of_a_pass_is_estimated_from_the_fraction_done() -> None:
    """Goal: if a quarter of a pass took 60 s, 180 s are left. A paused pass has no estimate."""
    for state, left_s in (("idle", 180.0), ("paused", None)):
        status = Status("scrub", state, 0, None, 100, 2.0, 0, "", part=0.25, pass_s=60.0)
        assert status.left_s == left_s


def test_a_worker_reports_whether_its_limit_or_clients_slow_it() -> None:
    """Goal: a worker reports whether its own limit or clients slow it. It reports nothing while it is paused."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        busy = False
        workers = Workers(a.env, a.replica.notes, bare_throttle(a.env, busy=lambda: busy))
        worker = Limited(a.env)
        workers.add(worker)
        await until(lambda: worker.done > 20, 60)
        assert workers.statuses()[0].slowed_by == "its limit of 2 a second"
        worker.per_second, busy = None, True
        assert "clients" in workers.statuses()[0].slowed_by
        busy = False
        assert workers.statuses()[0].slowed_by == ""
        await workers.pause(["limited"])
        busy = True
        assert workers.statuses()[0].slowed_by == ""

    simulate(scenario)


def test_the_rate_of_a_worker_after_a_long_rest_counts_only_its_new_work() -> None:
    """Goal: after a long rest a worker's rate is computed from its new work alone, so that estimates are not off by
    hours."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        worker = Broken(a.env)
        for _ in range(10):
            worker.did(3)
            await a.env.sleep(1)
        assert 2.5 < worker.rate() < 3.5
        for _ in range(60):
            await a.env.sleep(10)
            worker.did(0)  # it looked for work and found none
        assert worker.rate() == 0
        worker.did(3)
        await a.env.sleep(1)
        assert 1 < worker.rate() < 3.5

    simulate(scenario)


def test_the_throttle_bounds_bytes_over_time() -> None:
    """Goal (WORK-4): the throttle lets no more bytes pass than its rate allows, whatever the size of the pieces."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        throttle = bare_throttle(a.env, bytes_per_s=1_000_000)
        began_s = a.env.now()
        for _ in range(100):
            await throttle.spend(50_000)
        assert 4.5 < a.env.now() - began_s < 5.5

    simulate(scenario)


def test_a_merge_reports_its_bytes() -> None:
    """Goal: a merge returns how many bytes it has fetched, which the transition worker shows."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = world.ballot()
        for peer in (a, b):
            await peer.plant(bytes(500), ballot)
        pulled = await Merging(c.replica).merge(c.replica.tag, [a.id, b.id], partition_in(KEY))
        assert c.holds() == bytes(500) and 500 < pulled.bytes < 1000

    simulate(scenario)


def test_a_peer_that_has_gained_nothing_has_nothing_to_fetch_before_its_first_step() -> None:
    """Goal: neither a founder nor a restarted member reports `chunks_moving`."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a = stores[0].peer
        for ring in (ring_of(a.member), a.replica.epoch):
            assert (
                AntiEntropy(
                    a.env,
                    a.id,
                    a.replica.copies,
                    lambda ring=ring: ring,
                    lambda _: True,
                    former=lambda partition: (),
                ).fetching
                == 0
            )
        lost = AntiEntropy(
            a.env, a.id, a.replica.copies, lambda: a.replica.epoch, lambda _: True, lambda _: ["b"]
        )
        assert lost.fetching == 1, "a former owner may still have chunks"

    simulate_stores(scenario)


def test_a_chunk_stays_missing_when_the_list_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.replication.healing.chunksync.MAX_MISSING", 1)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        side = [dataset_of(store) for store in (a, b, c)][2]
        world.isolate(c.peer)
        name = await a.put(SMALL)
        world.join_up()
        a.garble = b.garble = lambda data: data[::-1]
        for _ in range(2):
            await c.peer.env.sleep(10.0)
            await c.peer.replica.copies.pull(CHUNKS, a.peer.id, [partition_of(name)])
            assert side.missing(5.0) == 1

    simulate_stores(scenario)
