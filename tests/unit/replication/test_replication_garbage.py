"""Garbage collection removes garbage and nothing else: each race as a fixed schedule."""

import asyncio
from contextlib import ExitStack
from dataclasses import replace

import pytest

from peer.objects.heads import MANIFEST
from peer.replication.ballot import BallotClock
from peer.replication.chunks.rows import chunk_key
from peer.replication.garbage.attempts import OPEN, OVER, UNKNOWN, Attempts, place_of
from peer.replication.keys import OBJECT, Space
from peer.replication.messages import CHUNKS, REFERENCES
from ring.changes import joint_of, removed
from tests.support.replication.chunks import LARGE, SMALL, Store, name_of, owners_first, simulate_stores
from tests.support.replication.collected import ITSELF, PASS_S, Collected, collected
from tests.support.replication.world import (
    KEY,
    POWER,
    SPACE,
    SimPeers,
    ballot_at,
    change_ring,
    error_of,
    ring_of,
    rot,
)
from tests.support.waiting import until
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.loop import VirtualLoop

OTHER = SPACE.row_key(b"other")


def issued(me: str, boot: int) -> Attempts:
    """A source of attempt ids, as the member `me` issues them in its run `boot`."""
    loop = VirtualLoop()
    loop.close()
    return Attempts(me, boot, BallotClock(SimEnv(loop, "a", "a"), me, boot))


def test_an_attempt_is_open_then_over_and_unknown_to_other_members() -> None:
    """Goal (ATTEMPT-1): an attempt is OPEN while it may be committed, and OVER after that or after a restart. Attempts of
    other members or later starts are UNKNOWN."""
    mine = issued("00" * 8, 3)
    with mine.one() as attempt:
        assert mine.state(attempt) == OPEN and len(mine._open) == 1
    assert mine.state(attempt) == OVER
    with mine.one() as second:
        assert second != attempt
    assert issued("00" * 8, 4).state(attempt) == OVER
    assert issued("00" * 8, 2).state(attempt) == UNKNOWN, "of a later start"
    assert issued("01" * 8, 9).state(attempt) == UNKNOWN, "of another member"
    assert issued("00" * 8, 3).state(second) == UNKNOWN, "not issued yet"
    assert mine.state(b"attempt1") == UNKNOWN


def test_the_place_of_an_attempt_is_above_all_ballots_known_when_it_began() -> None:
    """Goal: an attempt's place is above every ballot that its coordinator knew when it began."""
    mine = issued("00" * 8, 3)
    high = ballot_at(2**63, 7, 1)
    with mine.one() as first, mine.one(above=high) as second, mine.one() as third:
        assert place_of(first) < high < place_of(second) < place_of(third)


def test_chunks_of_an_abandoned_put_are_removed_when_its_attempt_is_over() -> None:
    """Goal (GARBAGE-1, ATTEMPT-1): the chunks of a put stay for as long as it may be committed. After that they are removed
    from every disk, without any message from the coordinator."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c)
        with a.peer.replica.attempts.one() as attempt:
            await peers[0].put(LARGE, attempt)
            await asyncio.sleep(10 * PASS_S)
            assert all(one.holds(LARGE) for one in peers)
        await until(lambda: not any(one.holds(LARGE) for one in peers), 60)
        assert all(one.store.files.states(name_of(LARGE)) == ["unnamed"] for one in peers)
        assert not any(one.store.references(name_of(LARGE)) for one in peers)

    simulate_stores(scenario)


def test_chunks_of_a_dead_coordinator_stay_until_it_reports_the_attempt_over() -> None:
    """Goal (ATTEMPT-1): if a coordinator dies during a put, the chunks stay until its next start reports that the attempt is
    over."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c)
        with a.peer.replica.attempts.one() as attempt:
            await peers[0].put(LARGE, attempt)
            await until(lambda: a.lent == 0)
            a.peer.crash()
        await asyncio.sleep(60)
        assert peers[1].holds(LARGE) and peers[2].holds(LARGE)
        for one in peers[1:]:
            assert one.garbage.queue() == 1, "it shows in the queue, and for whom it waits"
            assert f"uploads through {a.peer.member.name} stays" in one.garbage.last_error
        a.peer.open()
        await a.peer.start()
        again = Store(a.peer)
        again.files.records = a.files.records
        Collected(again)
        await until(lambda: not peers[1].holds(LARGE) and not peers[2].holds(LARGE), 120)
        await until(lambda: not any(one.garbage.last_error for one in peers[1:]), 60)

    simulate_stores(scenario)


def test_chunks_of_a_dead_coordinator_are_removed_once_it_is_out_of_the_ring() -> None:
    """Goal (ATTEMPT-2): once a dead coordinator is removed from the ring, the chunks of its unfinished puts are removed."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        gone, *rest = owners_first(stores, name_of(LARGE))
        peers = {store: Collected(store) for store in stores}
        with gone.peer.replica.attempts.one() as attempt:
            await peers[gone].put(LARGE, attempt)
            await until(lambda: gone.lent == 0)
            gone.peer.crash()
        await asyncio.sleep(60)
        assert sum(peers[store].holds(LARGE) for store in rest) == 2
        epoch = replace(ring_of(*(store.peer.member for store in rest)), number=2)
        for store in rest:
            await store.peer.replica.epochs.install(epoch)
        await until(lambda: not any(peers[store].holds(LARGE) for store in rest), 120)
        assert not any(peers[store].garbage.queue() for store in rest)

    simulate_stores(scenario, peers=5)


def test_attempts_stay_open_in_the_joint_epoch_that_removes_their_coordinator() -> None:
    """Goal (ATTEMPT-2): a member still coordinates in the joint epoch that removes it. The chunks of its put stay while it
    is out of reach, so the head that it commits after its return names chunks that exist."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        *owners, leaving = collected(*owners_first(stores, name_of(LARGE)))
        base = leaving.peer.replica.epoch
        with leaving.peer.replica.attempts.one() as attempt:
            await leaving.put(LARGE, attempt)
            await until(lambda: leaving.store.lent == 0)
            world.isolate(leaving.peer)
            for one in owners:
                await one.peer.replica.epochs.install(joint_of(base, removed(base, leaving.peer.id)))
            await asyncio.sleep(60)
            waited_for = [one.attempts.silent for one in owners]
            world.join_up()
            await leaving.name(attempt)
        assert await owners[0].peer.get() == attempt
        assert all(one.holds(LARGE) for one in owners)
        assert waited_for == [(leaving.peer.member.name,)] * 3

    simulate_stores(scenario, peers=4)


def test_references_of_a_replaced_head_are_dropped_at_once_and_shared_chunks_stay() -> None:
    """Goal (STATE-1): when a head is replaced, its coordinator has the owners drop the old references at once. Chunks that
    another head names stay."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        with a.peer.replica.attempts.one() as first, a.peer.replica.attempts.one() as second:
            shared, own = await peers[0].put(SMALL, first), await peers[0].put(LARGE, first)
            await peers[0].put(SMALL, second, OTHER)
        await peers[0].name(first)
        await peers[0].name(second, OTHER)
        with b.peer.replica.attempts.one() as third:
            assert await peers[1].name(third) == first
        peers[1].garbage.replaced(first, shared + own, 0)
        await until(lambda: not any(one.holds(LARGE) for one in peers), 10)
        await asyncio.sleep(5)
        assert all(one.holds(SMALL) and one.store.references(shared) == [second] for one in peers)

    simulate_stores(scenario)


def test_waiting_bytes_are_those_that_will_be_freed() -> None:
    """Goal: a queued chunk counts while it has no reference: not if another head shares it, or once it is put again."""

    async def scenario(world: SimPeers, a: Store) -> None:
        (peer,) = collected(a, walks=False)
        peer.garbage.grace_s, orphans = 10.0, peer.garbage.orphans

        async def put_and_delete() -> None:
            with a.peer.replica.attempts.one() as attempt:
                names = await peer.put(SMALL, attempt) + await peer.put(LARGE, attempt)
            peer.garbage.replaced(attempt, names, 0)
            await asyncio.sleep(1)

        with a.peer.replica.attempts.one() as sharing:
            await peer.put(SMALL, sharing, OTHER)
        await peer.name(sharing, OTHER)
        await put_and_delete()
        extent = a.chunks.store.find(name_of(LARGE))
        assert extent and (len(orphans), orphans.waiting_bytes) == (2, extent.record_bytes)

        with a.peer.replica.attempts.one() as again:
            await peer.put(LARGE, again)
            assert orphans.waiting_bytes == 0
        peer.garbage.replaced(again, name_of(LARGE), 0)
        await put_and_delete()
        assert orphans.waiting_bytes == extent.record_bytes
        await asyncio.sleep(20)
        assert not peer.holds(LARGE) and orphans.waiting_bytes == 0

    simulate_stores(scenario, 1)


def test_waiting_bytes_are_incomplete_until_the_walk_has_found_what_a_full_queue_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("peer.replication.garbage.orphans.MAX_ORPHANS", 1)

    async def scenario(world: SimPeers, a: Store) -> None:
        (peer,) = collected(a)
        assert not peer.garbage.has_counted
        await until(lambda: peer.garbage.has_counted, 60)
        with a.peer.replica.attempts.one() as attempt:
            names = await peer.put(SMALL, attempt) + await peer.put(LARGE, attempt)
        peer.garbage.replaced(attempt, names, 0)
        await until(lambda: not peer.garbage.has_counted, 60)
        await until(lambda: peer.garbage.has_counted, 60)
        assert peer.garbage.orphans.waiting_bytes or not (peer.holds(SMALL) or peer.holds(LARGE))

    simulate_stores(scenario, 1)


def test_a_chunk_that_loses_its_last_reference_again_gets_a_new_grace_period() -> None:
    async def scenario(world: SimPeers, a: Store) -> None:
        peer = Collected(a, walks=False)
        peer.garbage.grace_s = 30.0
        for _ in range(2):
            with a.peer.replica.attempts.one() as attempt:
                name = await peer.put(SMALL, attempt)
            peer.garbage.replaced(attempt, name, 0)
            await asyncio.sleep(25)
            assert peer.holds(SMALL) and not a.references(name)
        await until(lambda: not peer.holds(SMALL), 30)

    simulate_stores(scenario, 1)


@pytest.mark.parametrize("room", [1, 0], ids=["queued", "the queue is full"])
def test_a_damaged_unreferenced_chunk_is_removed_without_a_grace_period(
    room: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: unreferenced chunks are kept for a while for readers. If one turns out to be damaged, it is removed at once and
    no longer counts as damage to repair."""
    monkeypatch.setattr("peer.replication.garbage.orphans.MAX_ORPHANS", room)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        for one in peers:
            one.garbage.grace_s = 1e6
        with a.peer.replica.attempts.one() as attempt:
            name = await peers[0].put(LARGE, attempt)
        peers[0].garbage.replaced(attempt, name, 0)
        await until(lambda: not any(one.store.references(name) for one in peers), 10)
        holder = b.chunks.store
        extent = holder.find(name)
        assert extent is not None
        holder.quarantine(name, extent)
        await until(lambda: holder.damaged == 1)
        peers[1].garbage.check(chunk_key(name, POWER))
        await until(lambda: holder.damaged == 0, 30)
        assert peers[0].holds(LARGE) and not peers[1].holds(LARGE)

    simulate_stores(scenario)


def test_a_manifest_is_removed_with_all_chunks_that_it_lists() -> None:
    """Goal: when an object with manifests is replaced, the manifests and all chunks that they list are removed."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        with a.peer.replica.attempts.one() as attempt:
            listed = [await peers[0].put(b"%d" % number * 50, attempt) for number in range(700)]
            manifest = await peers[0].put(b"".join(listed), attempt)
        peers[0].garbage.replaced(attempt, manifest, MANIFEST)
        await until(lambda: not any(one.peer.disk.tables["chunks"] for one in peers), 60)

    simulate_stores(scenario)


def test_a_chunk_put_during_its_removal_is_stored_in_a_new_extent() -> None:
    """Goal (CHUNK-7): a put asks for a reference while the same chunk is being removed. The owner answers MISSING once the
    chunk is gone, and the put sends the bytes again."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        with a.peer.replica.attempts.one() as first, a.peer.replica.attempts.one() as second:
            name = await peers[0].put(LARGE, first)
            key = chunk_key(name, POWER)
            for one in peers:
                one.store.chunks.store.drop([key + first], lambda _: None)
            await until(lambda: not any(one.store.references(name) for one in peers))
            removed: list[int | None] = []
            for one in peers:
                one.store.chunks.store.remove(key, removed.append)
            await peers[0].put(LARGE, second)
            assert len([size for size in removed if size]) == 3
            await until(lambda: all(one.holds(LARGE) for one in peers))
            assert all(one.store.files.states(name) == ["unnamed", "named"] for one in peers)

    simulate_stores(scenario)


def test_a_reference_whose_commit_is_pending_keeps_the_chunk() -> None:
    """Goal (CHUNK-7): a reference whose commit is still pending keeps the chunk, even if the same reference was dropped just
    before."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: all(store.holds(name) for store in (a, b, c)))
        holder, key = a.chunks.store, chunk_key(name, POWER)
        holder.drop([key + b"attempt1"], lambda _: None)
        holder.refer(name, b"attempt1", b"back", lambda _: None)
        removed: list[int | None] = []
        holder.remove(key, removed.append)
        await asyncio.sleep(1)
        assert removed == [None] and a.holds(name) and a.references(name) == [b"attempt1"]

    simulate_stores(scenario)


def test_a_chunk_stays_if_other_owners_have_a_reference_that_cannot_be_copied() -> None:
    """Goal (GARBAGE-2): this owner lacks the reference, and the others' rows of it are damaged."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        orphans = collected(a, b, c, walks=False)[0].garbage.orphans
        name = await a.put(SMALL)
        await until(lambda: all(store.holds(name) for store in (a, b, c)))
        key = chunk_key(name, POWER)
        a.chunks.store.drop([key + b"attempt1"], lambda _: None)
        await until(lambda: not a.references(name))
        for store in (b, c):
            rot(store.peer.disk, "refs", key + b"attempt1")
        orphans.add(key, 0.0)
        assert await orphans.step() == (1, 0) and a.holds(name)

    simulate_stores(scenario)


def test_a_chunk_stays_in_a_joint_epoch_until_a_majority_of_its_old_owners_has_answered() -> None:
    """Goal (GARBAGE-2): the only two owners that know the reference are away, and the others are a majority of the new
    owners."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        name = name_of(SMALL)
        unaware, staying, leaving, joining = peers = collected(*owners_first(stores, name), walks=False)
        with staying.peer.replica.attempts.one() as attempt:
            await staying.put(SMALL, attempt)
            await staying.name(attempt)
        await until(lambda: all(one.holds(SMALL) for one in peers[:3]))
        key = chunk_key(name, POWER)
        unaware.store.chunks.store.drop([key + attempt], lambda _: None)
        await until(lambda: not unaware.store.references(name))
        base = unaware.peer.replica.epoch
        for one in peers:
            await one.peer.replica.epochs.install(joint_of(base, removed(base, leaving.peer.id)))
        for one in (staying, leaving):
            world.isolate(one.peer)
        unaware.garbage.orphans.add(key, 0.0)
        assert await unaware.garbage.orphans.step() == (1, 0) and unaware.holds(SMALL)
        assert not joining.store.references(name)
        world.join_up()
        await until(lambda: unaware.store.references(name) == [attempt], 120)

    simulate_stores(scenario, peers=4)


def test_a_returning_owner_does_not_restore_dropped_references() -> None:
    """Goal: references that were dropped while an owner was away are not copied from it when it returns. It drops
    them, too."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        with a.peer.replica.attempts.one() as first:
            name = await peers[0].put(LARGE, first)
            await peers[0].name(first)
        await until(lambda: peers[2].holds(LARGE))
        world.isolate(c.peer)
        await peers[0].name(None)
        peers[0].garbage.replaced(first, name, 0)
        await until(lambda: not peers[0].holds(LARGE) and not peers[1].holds(LARGE))
        assert peers[2].holds(LARGE)
        world.join_up()
        place = [int.from_bytes(chunk_key(name, POWER)[:2], "big")]
        pulled = await a.peer.replica.copies.pull(CHUNKS, c.peer.id, place)
        assert pulled.rows == 0 and not peers[0].holds(LARGE)
        await until(lambda: not peers[2].holds(LARGE))

    simulate_stores(scenario)


def test_a_copy_on_a_non_owner_is_removed_only_when_all_owners_have_the_chunk() -> None:
    """Goal: a peer that holds a chunk without owning it removes it only after all owners have the bytes and the
    references."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        name = name_of(SMALL)
        ordered = owners_first(stores, name)
        peers = collected(*ordered)
        with ordered[0].peer.replica.attempts.one() as attempt, world.lost(to=ordered[2].peer):
            await peers[0].put(SMALL, attempt)
            await peers[0].name(attempt)
            await asyncio.sleep(2)
        stranger = peers[3]
        extent = await stranger.store.append(SMALL)
        stranger.store.chunks.store.commit(name, extent, attempt, KEY, lambda _: None)
        await asyncio.sleep(100)
        assert stranger.holds(SMALL) and not peers[2].holds(SMALL)
        place = [int.from_bytes(chunk_key(name, POWER)[:2], "big")]
        await peers[2].peer.replica.copies.pull(CHUNKS, peers[0].peer.id, place)
        await until(lambda: not stranger.holds(SMALL), 100)
        assert stranger.store.references(name) == []
        assert all(one.holds(SMALL) for one in peers[:3])

    simulate_stores(scenario, 4)


@pytest.mark.parametrize("count", [4, 5])
def test_a_non_owner_removes_a_chunk_with_more_references_than_one_message_compares(
    monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    """Goal: a former owner frees a chunk with any number of references, but not while an owner lacks the last of them."""
    monkeypatch.setattr("peer.replication.garbage.orphans.MAX_REFERENCES", 2)

    async def scenario(world: SimPeers, *stores: Store) -> None:
        name = name_of(SMALL)
        *owners, stranger = peers = collected(*owners_first(stores, name), walks=False)
        attempts = [b"attempt%d" % number for number in range(count)]
        for attempt in attempts[:-1]:
            await owners[0].put(SMALL, attempt)
        holder = stranger.store.chunks.store
        holder.commit(name, await stranger.store.append(SMALL), attempts[0], KEY, lambda _: None)
        await until(lambda: stranger.holds(SMALL))
        for attempt in attempts[1:]:
            holder.refer(name, attempt, KEY, lambda _: None)
        await until(lambda: len(stranger.store.references(name)) == count)
        stranger.garbage.orphans.add(chunk_key(name, POWER), 0.0)
        await asyncio.sleep(100)
        assert stranger.holds(SMALL) and holder.back_of(chunk_key(name, POWER) + attempts[-1]) == KEY
        await owners[0].put(SMALL, attempts[-1])
        await until(lambda: not stranger.holds(SMALL), 100)
        assert [len(one.store.references(name)) for one in peers] == [count, count, count, 0]

    simulate_stores(scenario, 4)


def test_a_chunk_with_a_damaged_reference_still_counts_as_referenced() -> None:
    """Goal: a chunk with a damaged reference still counts as referenced, as the head that the reference belongs to is
    unknown."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with a.peer.replica.attempts.one() as attempt:
            peers = collected(a, b, c)
            name = await peers[0].put(SMALL, attempt)
        key = chunk_key(name, POWER) + attempt
        await until(lambda: key in a.peer.disk.tables["refs"])
        rot(a.peer.disk, "refs", key)
        assert a.chunks.store.back_of(key) is None and a.chunks.store.referenced(key[:34])
        await asyncio.sleep(1)

    simulate_stores(scenario)


def test_a_peer_outside_the_ring_cannot_write_and_its_attempts_count_as_over() -> None:
    """Goal (ATTEMPT-2): a peer that is no longer in its ring cannot write, so its unfinished puts are over and their chunks
    are removed."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c)
        with a.peer.replica.attempts.one() as attempt:
            await peers[1].put(SMALL, b"\xee" * 8 + attempt[8:])
            await until(lambda: not any(one.holds(SMALL) for one in peers), 60)
        del a.peer.replica._zones[a.peer.id]
        error = await error_of(a.peer.put(b"value"))
        assert error.code == "ServiceUnavailable" and world.holding(b"value") == 0

    simulate_stores(scenario)


def test_references_to_a_head_without_a_gate_are_neither_copied_nor_dropped() -> None:
    """Goal: if a head's gate is missing, as after all its owners were lost, references to the head are neither copied to
    other owners nor dropped."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        one = collected(a, b, c, walks=False)[0]
        lost = Space(OBJECT, b"nobucket", 4, POWER).row_key(b"key")
        with a.peer.replica.attempts.one() as attempt:
            pass
        assert await one.attempts.wanted([(lost, attempt)]) == [False]
        assert await one.attempts.are_dead([(lost, attempt)]) == [None]

    simulate_stores(scenario)


@pytest.mark.parametrize("need", ["open", "head", "history"])
def test_a_doubted_reference_stays_if_its_attempt_is_open_or_named(need: str) -> None:
    """Goal (GARBAGE-1): a put has ended without knowing its outcome, or the walk has asked an outdated owner."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False, naming=replace(ITSELF, elsewhere=lambda *_: [OTHER]))
        with ExitStack() as attempts:
            attempt = attempts.enter_context(a.peer.replica.attempts.one())
            name = await peers[0].put(SMALL, attempt)
            if need != "open":
                await peers[0].name(attempt, KEY if need == "head" else OTHER)
                attempts.close()
            peers[0].garbage.failed(attempt, KEY, name, 0)
            peers[0].garbage.check_reference(chunk_key(name, POWER) + attempt, KEY)
            await until(lambda: not peers[0].garbage.queue())
            assert a.references(name) == [attempt]

    simulate_stores(scenario)


def test_an_attempt_is_not_over_because_gossip_believes_its_coordinator_dead() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        world.network.doubted.add((b.peer.id, a.peer.id))
        with a.peer.replica.attempts.one() as attempt:
            assert await Collected(b, walks=False).attempts.are_dead([(KEY, attempt)]) == [None]

    simulate_stores(scenario)


def test_an_accept_in_flight_cannot_bring_back_an_attempt_that_was_found_dead() -> None:
    """Goal (STATE-2): only one owner has accepted the head, and that owner is away."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with a.peer.replica.attempts.one() as attempt:
            await c.peer.plant(attempt, world.ballot())
        world.isolate(c.peer)
        await asyncio.sleep(1)
        assert await Collected(a, walks=False).attempts.are_dead([(KEY, attempt)]) == [True]
        world.join_up()
        world.isolate(a.peer)
        assert await c.peer.get() is None

    simulate_stores(scenario)


def test_a_chunk_stays_if_the_ring_changes_while_its_owners_are_asked() -> None:
    """Goal (GARBAGE-2): new owners may have references."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        orphans = collected(a, b, c, walks=False)[0].garbage.orphans
        name = name_of(SMALL)
        key = chunk_key(name, POWER)
        a.chunks.store.damage.adopt(name, extent := await a.append(SMALL), lambda _: a.files.named(extent))
        await until(lambda: a.holds(name))
        orphans.add(key, 0.0)
        with world.late(3.0, REFERENCES, to=c.peer):
            step = asyncio.create_task(orphans.step())
            await asyncio.sleep(1)
            await change_ring(a.peer)
            assert await step == (1, 0) and a.holds(name)

    simulate_stores(scenario)


def test_a_majority_does_not_suffice_to_delete_a_fragment() -> None:
    """Goal (FRAG-10): every living member that was asked must answer."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        orphans, epoch = Collected(a, walks=False).garbage.fragment_orphans, a.peer.replica.epoch
        asked = tuple(peer.id for peer in world.peers)
        assert orphans._suffice(epoch, bytes(36), (asked,), set(asked))
        assert not orphans._suffice(epoch, bytes(36), (asked,), set(asked[:2]))

    simulate_stores(scenario)
