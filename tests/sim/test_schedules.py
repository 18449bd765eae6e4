"""The named schedules of docs/internals/testing.md that no other file has, on virtual time. Each test names its schedule.
Those that need real processes are in `test_cluster_schedules`."""

import asyncio
import itertools
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import AtollError, Conflict, Refused, Unavailable
from peer.replication.agreement.epochs import tag_of
from peer.replication.chunks.rows import chunk_key
from peer.replication.keys import partition_in
from peer.replication.messages import (
    COPY_DIGESTS,
    COPY_FETCH,
    EPOCH_ACCEPT,
    EPOCH_DECIDED,
    EPOCH_GET,
    FAILED,
    NO_GATE,
    REGISTERS,
    STALE,
)
from peer.replication.registers.coordinator import Current
from ring.changes import drained
from ring.epoch import Epoch
from ring.placement import place
from tests.support.effort import only
from tests.support.replication.chunks import SMALL, Store, name_of, simulate_stores
from tests.support.replication.collected import Collected
from tests.support.replication.purging import purging, rows_of
from tests.support.replication.world import (
    KEY,
    ROW_REQUESTS,
    SPACE,
    Peer,
    SimPeers,
    appended,
    create,
    error_of,
    ring_of,
    simulate,
    tags_of,
)
from tests.support.waiting import until

HOUR_S = 3600.0


# --- (1) two peers in different epochs push a partition to each other and delete


def one_copy(base: Epoch) -> Epoch:
    """The epoch with the same members and one replica."""
    return replace(base, replicas=1, table=place(None, base.members, 1, base.partition_power))


@pytest.mark.parametrize("deaf", [False, True])
def test_two_peers_that_take_each_other_for_the_owner_do_not_both_delete_a_chunk(deaf: bool) -> None:
    """Schedule 1: two peers hold a chunk, and by its own epoch each considers the other one the only owner. Both ask each
    other at the same moment, to delete their own copy. While they disagree at least one keeps it (`deaf`: the peer that is
    behind cannot learn the newer epoch). Afterwards only the owner has it."""

    async def scenario(world: SimPeers, a: Store, b: Store) -> None:
        old = one_copy(ring_of(a.peer.member, b.peer.member))
        await asyncio.gather(a.peer.start(old), b.peer.start(old))
        behind, ahead = (a, b) if b.chunks.owners_of(name_of(SMALL)) == (b.peer.id,) else (b, a)
        one, two = Collected(behind, walks=False), Collected(ahead, walks=False)
        with behind.peer.replica.attempts.one() as attempt:
            # Both have the bytes and the reference, as after a copy to new owners.
            for store in (behind, ahead):
                await keep(store, attempt)
            await ahead.peer.replica.epochs.install(drained_to(old, ahead.peer))
            assert behind.chunks.owners_of(name_of(SMALL)) == (ahead.peer.id,)
            assert ahead.chunks.owners_of(name_of(SMALL)) == (behind.peer.id,)
            with world.lost(EPOCH_GET, EPOCH_DECIDED) if deaf else nullcontext():
                for collected in (one, two):
                    collected.garbage.orphans.add(chunk_key(name_of(SMALL), 8), 0.0)
                await asyncio.gather(one.garbage.orphans.step(), two.garbage.orphans.step())
                await asyncio.sleep(100)
                assert behind.holds(name_of(SMALL)), "it is the owner, whatever it knew"
                assert ahead.holds(name_of(SMALL)) == deaf, "it lets go once the owner has confirmed"
            await until(lambda: behind.holds(name_of(SMALL)) and not ahead.holds(name_of(SMALL)), 120)

    simulate_stores(scenario, 2, founded=False)


def test_a_former_owner_stops_deleting_when_the_ring_changes() -> None:
    """Schedule 1: the owner has confirmed two chunks, so another peer begins to delete its copies. After the first one it
    becomes the owner itself, and keeps the second."""

    async def scenario(world: SimPeers, a: Store, b: Store) -> None:
        old = one_copy(ring_of(a.peer.member, b.peer.member))
        await asyncio.gather(a.peer.start(old), b.peer.start(old))
        contents = (b"%d" % number for number in range(100))
        two = [data for data in contents if a.chunks.owners_of(name_of(data)) == (b.peer.id,)][:2]
        orphans, _ = Collected(a, walks=False).garbage.orphans, Collected(b, walks=False)
        remove, in_turn = orphans._remove, asyncio.Lock()

        async def remove_and_change_ring(*arguments: Any) -> int:
            async with in_turn:
                size = await remove(*arguments)
                await a.peer.replica.epochs.install(drained_to(old, b.peer))
            return size

        orphans._remove = remove_and_change_ring  # type: ignore[method-assign,assignment]
        with a.peer.replica.attempts.one() as attempt:
            for store, data in itertools.product((a, b), two):
                await keep(store, attempt, data)
            for data in two:
                orphans.add(chunk_key(name_of(data), 8), 0.0)
            await orphans.step()
            assert sum(a.holds(name_of(data)) for data in two) == 1

    simulate_stores(scenario, 2, founded=False)


async def keep(store: Store, attempt: bytes, data: bytes = SMALL) -> None:
    """Store the chunk and a reference on this store alone."""
    extent = await store.append(data)
    named = store.peer.env.future()
    store.chunks.store.commit(name_of(data), extent, attempt, KEY, named.set_result)
    assert await named is None


def drained_to(old: Epoch, leaver: Peer) -> Epoch:
    """The final epoch after `leaver` was drained."""
    return replace(drained(old, leaver.id), number=old.number + 2)


# --- (5) a value accepted by a minority


@pytest.mark.parametrize("deleted", [False, True])
@pytest.mark.parametrize("holder", only([0], [1, 2]))
def test_a_value_accepted_by_a_minority_is_never_seen_and_then_unseen(holder: int, deleted: bool) -> None:
    """Schedule 5: a coordinator died after one of three owners had accepted its value or deletion. Peers then read by a get,
    a refused creation or a listing, each time with another owner cut off. Once any read has returned the value, all later
    ones do, also after a restart of all peers."""
    views = [(reader, cut) for reader in range(3) for cut in (None, 0, 1, 2) if cut != reader]
    for number, course in enumerate(itertools.product(views, repeat=2)):
        simulate(lambda world, *peers, c=course, n=number: _seen(world, peers, holder, deleted, c, n))  # type: ignore[misc]


async def _seen(
    world: SimPeers, peers: Sequence[Peer], holder: int, deleted: bool, course: Sequence[Any], number: int
) -> None:
    """Plant a value on one owner, then read through different peers while one is cut off, as `course` says. Check that once
    the value was seen, no read returns the former one."""
    before, left = (b"before", None) if deleted else (None, b"left behind")
    if before is not None:
        await peers[0].put(before)
        await until(lambda: world.holding(before) == 3)
    await peers[holder].plant(left, world.ballot(1_000))
    answers = []
    for at, (reader, cut) in enumerate(course):
        if cut is not None:
            world.isolate(peers[cut])
        answers.append(await _look(peers[reader], (number + at) % 3))
        world.join_up()
    for peer in peers:
        peer.crash()
        peer.open()
    await asyncio.gather(*(peer.start() for peer in peers))
    answers += [await peer.get() for peer in peers]
    told = [answer for answer in answers if answer != "unknown"]
    assert set(told) <= {before, left} and told == sorted(told, key=lambda answer: answer == left), answers


async def _look(peer: Peer, how: int) -> bytes | str | None:
    """Read the key through this peer in one of three ways."""
    if how == 0:
        return await peer.get()
    if how == 1:
        page = await peer.replica.scans.page(SPACE, b"", b"", 10, NO_GATE)
        return dict(page.entries).get(b"key")
    refused: list[bytes | None] = []

    def judge(current: Current) -> AtollError:
        refused.append(current.payload)
        return Conflict("whatever it is")

    await error_of(peer.change(judge))
    return refused[-1]


# --- (6) N gateways race create-if-absent


@pytest.mark.parametrize("gateways", only([2, 5], [3, 8]))
@pytest.mark.parametrize("late_s", [0.0, 0.002, 0.15])
def test_of_gateways_that_race_to_create_a_key_exactly_one_succeeds(gateways: int, late_s: float) -> None:
    """Schedule 6, in the simulator (over HTTP: test_cluster_schedules): several gateways create one key at once, and
    messages to one owner are late. One succeeds, the others get Conflict, and all read the same value. Without a majority
    each gets Unavailable, and nothing changes."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        for number in range(4):
            key = SPACE.row_key(b"key %d" % number)
            owners = world.owners(key)
            with world.late(late_s, to=owners[number % len(owners)]):
                outcomes = await asyncio.gather(
                    *(peer.change(create(peer.id.encode()), key) for peer in peers), return_exceptions=True
                )
            won = [outcome for outcome in outcomes if isinstance(outcome, Current)]
            lost = [outcome for outcome in outcomes if isinstance(outcome, Conflict)]
            assert (len(won), len(lost)) == (1, gateways - 1), outcomes
            assert {await peer.get(key) for peer in peers} == {won[0].payload}
        nobody = SPACE.row_key(b"nobody")
        for owner in world.owners(nobody)[1:]:
            world.isolate(owner)
        errors = await asyncio.gather(*(error_of(peer.change(create(b"x"), nobody)) for peer in peers))
        assert {type(error) for error in errors} == {Unavailable}
        assert {error.state_changed for error in errors} == {False}
        world.join_up()
        assert await peers[0].get(nobody) is None

    simulate(scenario, gateways)


# --- (11) a peer with another partition power or replica count than the epoch's


def other_rings(base: Epoch) -> list[Epoch]:
    """Epochs that no change of this ring can lead to."""
    power, chunk_bytes = base.partition_power + 1, base.chunk_bytes * 2
    table = place(None, base.members, base.replicas, power)
    return [
        replace(base, number=base.number + 1, partition_power=power, table=table),
        replace(base, number=base.number + 5, chunk_bytes=chunk_bytes),
        replace(base, generation=1, cluster_id="b8" * 16),
    ]


def test_a_ring_of_another_partition_power_is_refused_and_nothing_moves() -> None:
    """Schedule 11: a peer has an epoch with another partition power, chunk size or cluster id. It announces and proposes
    that epoch, and asks for rows under it. All members refuse, keep their epoch and rows, and go on serving."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"kept")
        await until(lambda: world.holding(b"kept") == 3)
        base = a.replica.epoch
        for alien in other_rings(base):
            alone = replace(c.replica.epoch, number=1)
            # As if its disk held this epoch.
            c.replica.epochs.current, c.replica.epochs.tag = alien, tag_of(alien)
            c.replica.epochs.mark = b""
            before = [dict(peer.disk.tables["rows"]) for peer in world.peers]
            for peer in (a, b):
                reply = await peer.ask(EPOCH_DECIDED, alien.encode(), tag=0)
                assert reply[:2] == (FAILED, "WrongRing")
                reply = await peer.ask(EPOCH_ACCEPT, world.ballot(10_000_000), alien.encode())
                assert reply[:2] == (FAILED, "WrongRing")
                for request in (
                    *ROW_REQUESTS,
                    (COPY_DIGESTS, REGISTERS, [1]),
                    (COPY_FETCH, REGISTERS, [KEY]),
                ):
                    reply = await peer.ask(*request, tag=tag_of(alien))
                    assert reply == (STALE, tag_of(base)), "it asked for that ring, and did not take it"
                assert isinstance(await error_of(peer.replica.epochs.install(alien)), Refused)
                assert peer.replica.epoch == base and not peer.replica.epochs.fenced
            with pytest.raises(AtollError):
                await c.replica.copies.pull(REGISTERS, a.id, [partition_in(KEY)])
            await b.put(b"kept")
            assert await a.get() == b"kept"
            assert len(before[2]) == len(c.disk.tables["rows"])
            c.replica.epochs.current, c.replica.epochs.tag = alone, tag_of(alone)
        await c.restart()
        assert await c.get() == b"kept"

    simulate(scenario)


def test_a_peer_with_another_replica_count_is_refused_until_it_knows_the_ring() -> None:
    """Schedule 11: a peer that missed a change of the number of replicas is refused with the newer epoch. It copies nothing
    until it has learnt that epoch, then goes on. (For two different rings with one number see test_rpc_hello and
    test_cluster_refusals.)"""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"kept")
        await until(lambda: world.holding(b"kept") == 3)
        base = a.replica.epoch
        fewer = replace(
            base, number=2, replicas=2, table=place(base.table, base.members, 2, base.partition_power)
        )
        for peer in (a, b):
            await peer.replica.epochs.install(fewer)
        for request in (*ROW_REQUESTS, (COPY_DIGESTS, REGISTERS, [1]), (COPY_FETCH, REGISTERS, [KEY])):
            assert await a.ask(*request, tag=1) == (STALE, 2)
        with world.lost(EPOCH_GET, EPOCH_DECIDED), pytest.raises(AtollError):
            await c.replica.copies.pull(REGISTERS, a.id, [partition_in(KEY)])
        assert tags_of(a, b, c) == [2, 2, 1] and world.holding(b"kept") == 3
        assert await c.get() == b"kept"
        assert tags_of(a, b, c) == [2, 2, 2] and c.replica.epoch == fewer

    simulate(scenario)


# --- (15) a clock an hour ahead


@pytest.mark.parametrize("restarted", [False, True])
@pytest.mark.parametrize("corrected_s", [0.0, -HOUR_S])
def test_a_later_write_wins_over_one_from_a_clock_an_hour_ahead(corrected_s: float, restarted: bool) -> None:
    """Schedule 15: a peer whose clock is an hour ahead writes a key, then its clock is corrected, and another peer
    overwrites the key. The last acknowledged write counts, also after restarts. So does a later deletion, also after its
    tombstone is purged."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.env.skew_s = HOUR_S
        ahead = (await a.put(b"from the future,")).ballot
        a.env.skew_s = corrected_s
        if restarted:
            await a.restart()
            a.env.skew_s = corrected_s
        assert (await b.put(b"overwritten,")).ballot > ahead
        assert [await peer.get() for peer in (a, b, c)] == [b"overwritten,"] * 3
        assert (await a.change(appended(b"and changed"))).payload == b"overwritten,and changed"
        for peer in (a, b, c):
            await peer.restart()
        assert [await peer.get() for peer in (a, b, c)] == [b"overwritten,and changed"] * 3
        await c.put(None)
        purging(world, a, b, c)
        world.loop.limit_s += 2 * HOUR_S
        await until(lambda: rows_of(a, b, c) == 0, 2 * HOUR_S)
        assert [await peer.get() for peer in (a, b, c)] == [None] * 3
        await b.put(b"anew")
        assert [await peer.get() for peer in (a, b, c)] == [b"anew"] * 3

    simulate(scenario)
