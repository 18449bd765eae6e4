"""Hinted handoff: hints about what an owner missed are durable and bounded, and the owner pulls the data when it is back."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Unavailable
from peer.replication.agreement.proposals import renumbered
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.healing.handoff import WITHOUT_HINTS
from peer.replication.hints import REGISTER
from peer.replication.messages import HINTED, HINTS, HINTS_KEPT
from tests.support.replication.chunks import (
    BYTES,
    LARGE,
    SMALL,
    Store,
    holding,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.healers import Healers, handing_off, keys
from tests.support.replication.world import KEY, SimPeers, error_of, ring_of
from tests.support.waiting import until

# --- registers


def test_an_owner_pulls_the_registers_it_missed() -> None:
    """Goal: an owner that returns gets every change it missed by hints alone, and the hints are deleted."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        for key in keys(700):
            await a.peer.put(b"missed", key)
        await b.peer.put(None, keys(1)[0])
        await until(lambda: healers.kept == 701)
        healers.find()
        await until(lambda: healers.kept == 0)
        assert [c.peer.holds(key) for key in keys(700)] == [None] + [b"missed"] * 699
        assert a.chunks.hints.counts == {"kept": 700, "dropped": 0, "delivered": 700, "redirected": 0}
        assert healers.workers[c].done == 701 and healers.workers[a].queue() == 0

    simulate_stores(scenario)


@pytest.mark.parametrize("event", ["start", "ring"])
def test_a_write_missed_just_after_a_start_or_a_change_of_the_ring_is_fetched_soon(event: str) -> None:
    """Goal: the owner has just asked in vain when the hint is written, as in a new cluster. Time is virtual."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        if event == "ring":
            await asyncio.sleep(100)
            healers.workers[c].ring_changed()
        await asyncio.sleep(1.1)
        a.chunks.hints.missed(c.peer.id, KEY, (await a.peer.put(b"missed")).ballot)
        assert healers.kept == 1
        await until(lambda: a.chunks.hints.counts["delivered"], 2.5)

    simulate_stores(scenario)


def test_a_hint_that_is_due_after_the_database_has_closed_raises_nothing() -> None:
    """Goal (HINT-3): its timer can fire while the peer stops."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.chunks.hints.missed(c.peer.id, KEY, (await a.peer.put(b"missed")).ballot)
        with patch.object(a.peer.rows, "commit", side_effect=Unavailable("shutting down")) as commit:
            await asyncio.sleep(1)
        assert [write[0] for write in commit.call_args.args[0]] == ["hints"]

    simulate_stores(scenario)


def test_an_owner_at_rest_is_told_of_a_hint_that_was_handed_over() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        Healers(world, a, b, c)
        await asyncio.sleep(200)
        ballot = (await a.peer.put(b"missed")).ballot
        await b.chunks.hints.keep(c.peer.id, [(bytes((REGISTER,)) + KEY, ballot)])
        await until(lambda: b.chunks.hints.counts["delivered"], WITHOUT_HINTS.most_s)

    simulate_stores(scenario)


@pytest.mark.parametrize("keeper", ["new", "paused", "unheard"])
def test_an_owner_stops_asking_at_rest_and_gets_a_new_hint_as_soon(keeper: str) -> None:
    """Goal: within the longest pause of a peer that keeps asking."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        await asyncio.sleep(60)
        with world.when(int, HINTS, sender=c.peer, to=a.peer) as asked:
            await asyncio.sleep(100)
        assert not asked.hits
        if keeper == "paused":
            healers.workers[a].step = lambda: asyncio.sleep(1000)
        with world.lost(HINTS_KEPT) if keeper == "unheard" else nullcontext():
            a.chunks.hints.missed(c.peer.id, KEY, (await a.peer.put(b"missed")).ballot)
            await asyncio.sleep(2)
        await until(lambda: a.chunks.hints.counts["delivered"], WITHOUT_HINTS.most_s)

    simulate_stores(scenario)


def test_without_a_fault_no_hint_is_written() -> None:
    """Goal: while all owners answer, no hint is written."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        for key in keys(20):
            await a.peer.put(b"all", key)
        await a.put(LARGE)
        await asyncio.sleep(5)
        assert healers.kept == 0 and a.chunks.hints.counts["kept"] == 0
        assert all(not store.peer.disk.tables["hints"] for store in (a, b, c))

    simulate_stores(scenario)


def test_an_accept_refused_for_a_higher_ballot_leaves_no_hint() -> None:
    """Goal: an owner that refuses an accept because it promised a higher ballot gets no hint: the coordinator with that
    ballot brings the value."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        await asyncio.gather(*(store.peer.put(b"race") for store in (a, b, c) for _ in range(5)))
        await asyncio.sleep(3)
        assert healers.kept == 0

    simulate_stores(scenario)


def test_a_restarted_owner_gets_the_writes_that_it_refused() -> None:
    """Goal: an owner that has just restarted refuses ballots that it may have promised before. It gets these writes by
    hints, as they were accepted, and not under new ballots."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for number in range(20):  # raise the bound of c's promises above the clock
            await a.peer.put(b"before", keys(20)[number])
        await c.peer.restart()
        healers = Healers(world, a, b, Store(c.peer))
        ballots = {key: (await a.peer.put(b"after", key)).ballot for key in keys(50)}
        assert any(c.peer.holds(key) != b"after" for key in ballots), "c refused none of them"
        await until(lambda: all(c.peer.holds(key) == b"after" for key in ballots))
        assert all(c.peer.stored(key).ballot == ballot for key, ballot in ballots.items())
        await until(lambda: healers.kept == 0)

    simulate_stores(scenario)


def test_an_owner_stores_no_missed_row_while_it_installs_an_epoch() -> None:
    """Goal (EPOCH-3): an owner that begins to install a newer epoch while it fetches a row that it missed stores the row
    only afterwards."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        await a.peer.put(b"v")
        epochs, copies = c.peer.replica.epochs, c.peer.replica.copies
        fetch, learn = copies.rows, c.peer.replica.acceptor.learn
        begun: list[int] = []
        too_early: list[Any] = []

        async def rows(*asked: Any) -> list[Any]:
            found = await fetch(*asked)
            if not begun:
                begun.append(epochs.tag)
                epochs.begin_install(renumbered(c.peer.replica.epoch), lambda error: None)
            return found

        def noted(*row: Any) -> None:
            too_early.extend(row[:1] if epochs.fenced else ())
            learn(*row)

        copies.rows = rows  # type: ignore[method-assign]
        c.peer.replica.acceptor.learn = noted  # type: ignore[method-assign]
        healers.find()
        await until(lambda: c.peer.holds() == b"v")
        assert begun and epochs.tag > begun[0]
        assert not too_early

    simulate_stores(scenario)


def test_a_hint_that_a_coordinator_keeps_for_itself_is_delivered() -> None:
    """Goal: a coordinator with a full disk misses its own write and drops the hint. Once it has room, a hint that it
    keeps for itself brings the value."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        a.peer.disk.full = True
        put = asyncio.ensure_future(a.peer.put(b"v"))
        await until(lambda: put.done())
        await until(lambda: a.chunks.hints.dropped_at_s is not None)  # a full disk keeps no hint
        a.peer.disk.full = False
        a.chunks.hints.missed(a.peer.id, KEY, put.result().ballot)
        await until(lambda: a.peer.holds() == b"v")
        await until(lambda: healers.kept == 0)

    simulate_stores(scenario)


def test_a_full_owner_gets_a_hint() -> None:
    """Goal: an owner that refused a write because its disk was full gets a hint."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        c.peer.disk.full = True
        await a.peer.put(b"v")
        await until(lambda: healers.kept == 1)
        c.peer.disk.full = False
        healers.workers[c].returned(a.peer.id)
        await until(lambda: healers.kept == 0, 90)
        assert c.peer.holds() == b"v"

    simulate_stores(scenario)


def test_a_disk_that_has_room_again_is_healed_at_once() -> None:
    """Goal: when a full disk has room again, `try_again` ends the worker's back-off, and the owner gets what it missed
    within seconds."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        c.peer.disk.full = True
        await a.peer.put(b"v")
        await until(lambda: healers.kept == 1)
        for _ in range(6):
            healers.workers[c].returned(a.peer.id)
            await c.peer.env.sleep(12.0)
        c.peer.disk.full = False
        began_s = world.now
        healers.workers[c].try_again()
        await until(lambda: healers.kept == 0, 90)
        assert world.now - began_s < 4.0

    simulate_stores(scenario)


def test_hints_survive_a_restart_of_their_holder_and_are_delivered_without_traffic() -> None:
    """Schedule 9 (a hint holder restarts without traffic): its hints survive the restart, are counted again and
    delivered."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        for key in keys(30):
            await a.peer.put(b"missed", key)
        await until(lambda: len(a.peer.disk.tables["hints"]) == 30)
        await a.peer.restart()
        again = Store(a.peer)
        handing_off(again)
        await until(lambda: again.chunks.hints.total == 30)
        healers.find()
        await until(lambda: again.chunks.hints.total == 0, 60)
        assert all(c.peer.holds(key) == b"missed" for key in keys(30))

    simulate_stores(scenario)


def test_a_draining_peer_hands_its_hints_to_other_peers() -> None:
    """Schedule 9 (a hint holder drains): before it leaves, it hands its hints for a dead owner to other peers, and these
    deliver them."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        away, leaver = owners_first(stores, name_of(LARGE))[1:3]
        members = [store.peer.member for store in stores if store is not leaver]
        healers = Healers(world, *stores)
        healers.lose(away)
        name = await leaver.put(LARGE)
        for key in keys(40):
            await leaver.peer.put(b"missed", key)
        await until(lambda: leaver.chunks.hints.total > 0)
        rest_ring = ring_of(*members)
        new = replace(rest_ring, number=2, members=tuple(s.peer.member for s in stores))
        for store in stores:
            if store is not away:
                await store.peer.replica.epochs.install(new)
        await until(lambda: leaver.chunks.hints.total == 0, 60)
        world.isolate(leaver.peer)
        world.network.cut = {pair for pair in world.network.cut if leaver.peer.id in pair}
        world.network.doubted = {(store.peer.id, leaver.peer.id) for store in stores}
        await until(lambda: healers.kept == leaver.chunks.hints.total == 0, 90)
        owned = [key for key in keys(40) if away.peer.id in new.table.owners((key[1] << 8) | key[2])]
        assert owned and all(away.peer.holds(key) == b"missed" for key in owned)
        assert away.peer.id in away.chunks.owners_of(name) and away.holds(name)

    simulate_stores(scenario, peers=5)


def test_a_hint_for_a_member_that_left_goes_to_the_present_owners() -> None:
    """Goal: hints for an owner that was replaced are delivered to the new owner."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, gone, new = stores
        await world.found(a.peer, b.peer, gone.peer)
        healers = Healers(world, *stores)
        healers.lose(gone)
        await a.peer.put(b"missed")
        name = await a.put(SMALL)
        await until(lambda: healers.kept == 2)
        epoch = replace(ring_of(a.peer.member, b.peer.member, new.peer.member), number=2)
        await new.peer.start(epoch)
        for store in (a, b):
            await store.peer.replica.epochs.install(epoch)
        await until(lambda: new.peer.holds() == b"missed" and new.holds(name), 90)
        await until(lambda: healers.kept == 0, 60)

    simulate_stores(scenario, peers=4, founded=False)


def test_hints_on_a_member_that_left_the_ring_are_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the hints that a member has reported to keep for this peer leave the queue when that member leaves the ring."""

    async def undecided(*_: Any) -> None:
        """As for a put in progress, whose hint has to stay."""

    monkeypatch.setattr(ChunkDataset, "is_wanted", undecided)

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        await a.put(SMALL)
        await until(lambda: healers.kept == 1)
        healers.find()
        await until(lambda: healers.workers[c].queue() == 1)
        healers.lose(a)
        for store in (b, c):
            await store.peer.replica.epochs.install(replace(ring_of(b.peer.member, c.peer.member), number=2))
        await until(lambda: healers.workers[c].queue() == 0)

    simulate_stores(scenario)


def test_confirming_an_older_change_does_not_delete_the_hint_about_a_newer_one() -> None:
    """Goal (HINT-2): an owner that confirms an older change does not delete the hint about a newer one."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        first = await a.peer.put(b"first")
        await until(lambda: healers.kept == 1)
        second = await a.peer.put(b"second")
        item = bytes((REGISTER,)) + KEY
        kept = a.peer.disk.tables["hints"]
        await until(lambda: kept.get(bytes.fromhex(c.peer.id) + item) == second.ballot)
        assert await a.peer.ask(HINTED, c.peer.id, [(item, first.ballot)]) == (0,)
        assert healers.kept == 1
        assert await a.peer.ask(HINTED, c.peer.id, [(item, second.ballot)]) == (0,)
        assert healers.kept == 0

    simulate_stores(scenario)


def test_a_stale_hint_does_not_resurrect_a_deleted_value() -> None:
    """Schedule 7, before the purge (HINT-1): a hint about a value that was deleted since delivers the tombstone, not the
    value."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        old = await a.peer.put(b"old")
        await until(lambda: healers.kept == 1)
        healers.find()
        await until(lambda: healers.kept == 0)
        await b.peer.put(None)
        await until(lambda: world.holding(None) == 3)
        await a.chunks.hints.keep(c.peer.id, [(bytes((REGISTER,)) + KEY, old.ballot)])
        healers.workers[c].returned(a.peer.id)
        await until(lambda: healers.kept == 0)
        assert world.holding(None) == 3 and await a.peer.get() is None

    simulate_stores(scenario)


def test_hints_are_delivered_no_faster_than_the_limit_of_the_worker() -> None:
    """Goal: a returning owner pulls no faster than the worker's limit allows."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        for key in keys(600):
            await a.peer.put(b"missed", key)
        await until(lambda: healers.kept == 600)
        healers.workers[c].per_second = 50.0
        began_s = world.now
        healers.find()
        await until(lambda: healers.kept == 0, 60)
        assert 9 < world.now - began_s < 20, "two full pages at 50 a second, and the rest"

    simulate_stores(scenario)


# --- chunks


@BYTES
def test_an_owner_pulls_the_chunks_it_missed(data: bytes) -> None:
    """Goal: in a ring of three there is no fallback. The owner that was away pulls the chunks it missed, with all
    references."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        name = await a.put(data, b"attempt1")
        await a.put(data, b"attempt2")
        await until(lambda: healers.kept == 2)
        healers.find()
        await until(lambda: healers.kept == 0)
        assert c.holds(name) and sorted(c.references(name)) == [b"attempt1", b"attempt2"]

    simulate_stores(scenario)


@BYTES
def test_a_fallback_keeps_the_bytes_of_an_owner_that_is_away(data: bytes) -> None:
    """Goal: while an owner is away a fallback keeps the third copy. The owner pulls it on its return, and the fallback
    deletes its own."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        healers = Healers(world, *stores)
        away = ordered[2]
        healers.lose(away)
        name = await ordered[0].put(data)
        await until(lambda: holding(stores, data) == 3)
        keeper = next(store for store in ordered[3:] if store.holds(name))
        assert keeper.chunks.hints.kept[away.peer.id].bytes == len(data)
        healers.find()
        await until(lambda: away.holds(name) and not keeper.holds(name))
        assert healers.kept == 0 and not keeper.references(name)
        await until(lambda: keeper.files.states(name) == ["unnamed"])
        assert holding(stores, data) == 3

    simulate_stores(scenario, peers=5)


@BYTES
def test_fallbacks_store_and_serve_a_chunk_while_most_owners_are_away(data: bytes) -> None:
    """Goal: with two of three owners away, fallbacks store and serve their copies. Without enough fallbacks a put raises
    Unavailable."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        healers = Healers(world, *stores)
        healers.lose(ordered[0], ordered[1])
        name = await ordered[3].put(data)
        await until(lambda: holding(stores, data) == 3)
        world.isolate(ordered[2].peer)
        assert await ordered[3].get(name) == data
        assert await ordered[4].get(name) == data
        healers.lose(ordered[3], ordered[4])
        assert isinstance(await error_of(ordered[2].put(data + b"1")), Unavailable)

    simulate_stores(scenario, peers=5)


@BYTES
def test_an_owner_that_falls_silent_gets_a_fallback(data: bytes) -> None:
    """Goal: if owners fall silent before gossip notices, a put goes to fallbacks after a short delay instead of failing at
    its deadline."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        Healers(world, *stores)
        world.silence(ordered[1].peer)
        world.silence(ordered[2].peer)
        began_s = world.now
        name = await ordered[0].put(data)
        assert world.now - began_s < 3
        assert await ordered[4].get(name) == data

    simulate_stores(scenario, peers=5)


def test_a_fallback_without_room_for_a_chunk_is_replaced_by_the_next_one() -> None:
    """Goal (P8): a fallback whose room for others' chunks is used up refuses, and the next fallback is asked."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(LARGE))
        healers = Healers(world, *stores)
        away = ordered[2]
        healers.lose(away)
        first = next(s for s in ordered if s.peer.id == ordered[0].chunks.fallbacks_of(name_of(LARGE))[0])
        first.chunks.hints._bytes_most = len(LARGE) - 1
        name = await ordered[0].put(LARGE)
        await until(lambda: holding(stores, LARGE) == 3)
        assert not first.holds(name)

    simulate_stores(scenario, peers=5)


def test_a_hint_is_durable_before_the_put_counts_it() -> None:
    """Goal (CHUNK-6): a fallback counts for a put only after the chunk's row, the reference and the hint are committed."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(SMALL))
        healers = Healers(world, *stores)
        healers.lose(ordered[0], ordered[1])
        await ordered[2].put(SMALL)
        keepers = [store for store in ordered[3:] if store.holds(name_of(SMALL))]
        assert keepers and all(store.peer.disk.tables["hints"] for store in keepers)

    simulate_stores(scenario, peers=5)


def test_a_request_for_hints_under_an_older_epoch_is_refused() -> None:
    """Goal (MSG-1): a request for hints under an older epoch is refused."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        Healers(world, a, b, c)
        reply = await a.peer.ask(HINTS, c.peer.id, b"", 10, tag=0)
        assert reply[0] != 0
        assert await a.peer.ask(HINTS, c.peer.id, b"", 10) == (0, [], 0)

    simulate_stores(scenario)


def test_hints_stay_in_memory_until_a_read_only_disk_is_writable_again() -> None:
    """Goal: while a peer's disk is read-only its hints stay in memory. They are written once the disk accepts writes, and
    none is dropped."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        healers = Healers(world, a, b, c)
        healers.lose(c)
        hints = a.chunks.hints
        a.peer.disk.read_only = True
        for key in keys(50):
            hints.missed(c.peer.id, key, b"ballot")
        await asyncio.sleep(5)
        assert not a.peer.disk.tables["hints"] and hints.total == 50
        a.peer.disk.read_only = False
        await until(lambda: len(a.peer.disk.tables["hints"]) == 50)
        assert hints.counts["dropped"] == 0

    simulate_stores(scenario)


def test_a_hint_that_is_stored_twice_counts_once() -> None:
    """Goal: a hint that arrives twice, or again while its first commit is pending, counts once. After it is forgotten the
    count is 0."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        hints, holder = a.chunks.hints, a.chunks.store
        name = await a.put(SMALL)
        told: list[object] = []
        assert not hints.count_some()
        for _ in range(2):
            holder.refer(name, b"attempt9", b"back", told.append, c.peer.id)
        await until(lambda: told == [None, None])
        holder.refer(name, b"attempt9", b"back", told.append, c.peer.id)
        await until(lambda: len(told) == 3)
        assert hints.total == hints.counts["kept"] == 1
        assert hints.kept[c.peer.id].bytes == len(SMALL)
        hints.forget(hints.page(b""), [], told.append)
        await until(lambda: len(told) == 4)
        assert not hints.kept and hints.total == 0

    simulate_stores(scenario)


def test_the_count_of_hints_for_an_owner_includes_those_not_yet_durable() -> None:
    """Goal: the number of hints owed to a target includes those that are not durable yet."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        hints = a.chunks.hints
        assert not hints.count_some()
        hints.missed(c.peer.id, KEY, world.ballot())
        await until(lambda: c.peer.id in hints.kept)
        for key in keys(2):
            hints.missed(c.peer.id, key, world.ballot())
        assert hints.owing() == {c.peer.id: 3}
        await until(lambda: hints.kept[c.peer.id].keys == 3)
        assert hints.owing() == {c.peer.id: 3}

    simulate_stores(scenario)
