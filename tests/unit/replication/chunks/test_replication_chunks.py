"""Chunks on their owners: durable at a majority, stored once and verified, without losing a buffer (CHUNK-1 to CHUNK-4 of
chunks.py)."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import AtollError, Corrupt, Full, Unavailable
from peer.replication.chunks.rows import QUARANTINED, chunk_key, decode_chunk_row, encode_chunk_row
from peer.replication.messages import ADD_REF, FAILED, IS_FULL, MISSING, OK, STORE_CHUNK
from peer.runtime.dispatch import answer
from peer.storage.records import Extent
from tests.support.replication.chunks import (
    BULK,
    BYTES,
    LARGE,
    SMALL,
    Record,
    Store,
    damaged_at_a_start,
    holding,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.world import POWER, SimPeers, error_of
from tests.support.waiting import until

# --- storing


@BYTES
def test_a_put_is_durable_at_a_majority_and_read_through_any_peer(data: bytes) -> None:
    """Goal (P2): when a put returns, two of three owners have the bytes and the reference on disk. Soon all three have."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        name = await stores[0].put(data)
        assert name == name_of(data)
        assert holding(stores, data) >= 2
        assert sum(store.references(name) == [b"attempt1"] for store in stores) >= 2
        await until(lambda: holding(stores, data) == 3)
        for store in stores:
            assert await store.get(name) == data
        assert stores[0].released == 2, "once after the put, once after the get"

    simulate_stores(scenario)


@BYTES
def test_a_put_keeps_a_hint_with_one_owner_down_and_fails_with_two(data: bytes) -> None:
    """Goal: with one of three owners missing a put succeeds and keeps a hint. With two missing it raises Unavailable and
    releases its buffer."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        world.isolate(c.peer)
        await a.put(data)
        assert holding((a, b), data) == 2
        await until(lambda: a.chunks.hints.counts["kept"] == 1)
        world.isolate(b.peer)
        other = bytes(reversed(data))
        error = await error_of(a.put(other))
        assert isinstance(error, Unavailable)
        assert "no majority of the owners" in str(error)
        await until(lambda: a.released == 2)

    simulate_stores(scenario)


@BYTES
def test_equal_chunks_are_stored_and_sent_once(data: bytes) -> None:
    """Goal: a second put of the same bytes adds references and sends no bytes."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(data, b"attempt1")
        await until(lambda: holding((a, b, c), data) == 3)
        with world.lost(BULK, STORE_CHUNK) as transfers:
            await a.put(data, b"attempt2")
            await b.put(data, b"attempt3")
        assert transfers.hits == 0
        for store in (a, b, c):
            await until(lambda s=store: len(s.references(name)) == 3)  # type: ignore[misc]
            assert store.files.states(name) == ["named"]

    simulate_stores(scenario)


@BYTES
def test_a_coordinator_that_is_no_owner_sends_bytes_only_to_owners_that_lack_them(data: bytes) -> None:
    """Goal: a coordinator that does not own the chunk sends its bytes only to owners that lack them, and else only
    references."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        outsider = ordered[-1]
        name = await outsider.put(data, b"attempt1")
        await until(lambda: holding(stores, data) == 3)
        assert not outsider.holds(name)
        with world.lost(BULK, STORE_CHUNK) as transfers:
            await outsider.put(data, b"attempt2")
        assert transfers.hits == 0
        assert await outsider.get(name) == data

    simulate_stores(scenario, peers=5)


def test_a_put_succeeds_with_one_full_owner_and_raises_full_with_two() -> None:
    """Goal: a put succeeds if one of three owners is full, and raises Full if two are."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        c.files.full = True
        await a.put(SMALL)
        await a.put(LARGE)
        a.files.full = True
        assert isinstance(await error_of(a.put(SMALL + b"1")), Full)
        assert isinstance(await error_of(a.put(LARGE + b"1")), Full)

    simulate_stores(scenario)


def test_an_extent_is_abandoned_if_a_full_disk_refuses_the_row_of_its_chunk() -> None:
    """Goal (CHUNK-1): if a chunk's row cannot be committed, its extent is abandoned and the owner does not report the chunk
    as stored."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        c.peer.disk.full = True
        name = await a.put(LARGE)
        await until(lambda: c.files.states(name) == ["abandoned"])
        assert c.chunks.store.find(name) is None

    simulate_stores(scenario)


# --- CHUNK-1: the row follows the bytes


def test_the_row_of_a_chunk_is_written_after_the_sync() -> None:
    """Goal (CHUNK-1): a chunk's row is written only after its bytes are durable."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        for store in (a, b, c):
            store.files.append_s = 0.5
        put = asyncio.ensure_future(a.put(LARGE))
        await asyncio.sleep(0.4)
        assert not any(store.peer.disk.tables["chunks"] for store in (a, b, c))
        assert not put.done()
        await put

    simulate_stores(scenario)


def test_bytes_without_a_row_do_not_count_as_a_chunk() -> None:
    """Goal (CHUNK-1): bytes without a row do not count as a chunk."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        extent = await a.append(SMALL)
        assert a.chunks.store.find(name_of(SMALL)) is None
        assert await a.peer.ask(ADD_REF, name_of(SMALL), b"attempt1", b"back") == (MISSING,)
        a.files.abandon(extent)

    simulate_stores(scenario)


# --- CHUNK-2: one extent a chunk


@BYTES
def test_concurrent_puts_of_one_chunk_leave_one_copy(data: bytes) -> None:
    """Goal (CHUNK-2): concurrent puts of the same bytes leave one copy on each owner, with all references."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        puts = [store.put(data, b"attempt%d" % n) for n, store in enumerate((*stores, stores[0]))]
        assert set(await asyncio.gather(*puts)) == {name_of(data)}
        for store in stores:
            await until(lambda s=store: len(s.references(name_of(data))) == 4)  # type: ignore[misc]
            assert store.files.states(name_of(data)).count("named") == 1

    simulate_stores(scenario)


def test_a_reference_waits_for_the_pending_row_of_its_chunk() -> None:
    """Goal (CHUNK-2): ADD_REF is answered only when the pending commit of the chunk's row has ended."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.peer.rows.traits.commit_s = 0.3
        put = asyncio.ensure_future(a.put(SMALL))
        await until(lambda: a.files.states(name_of(SMALL)) == ["synced"])
        reference = a.peer.ask(ADD_REF, name_of(SMALL), b"attempt2", b"back")
        assert not reference.done()
        assert await reference == (OK,)
        assert a.holds(name_of(SMALL))
        await put

    simulate_stores(scenario)


def test_a_waiting_reference_is_refused_if_the_row_of_its_chunk_fails() -> None:
    """Goal (CHUNK-2): if the commit of a chunk's row fails on a full disk, an ADD_REF that waited for it is refused and
    leaves no reference."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.peer.rows.traits.commit_s = 0.3
        a.peer.disk.full = True
        put = asyncio.ensure_future(a.put(SMALL))
        await until(lambda: a.files.states(name_of(SMALL)) == ["synced"])
        reference = a.peer.ask(ADD_REF, name_of(SMALL), b"attempt2", b"back")
        assert await reference in ((MISSING,), (IS_FULL,))
        assert not a.references(name_of(SMALL))
        await put

    simulate_stores(scenario)


@contextmanager
def damaged_page(store: Store, wanted: str, error: type[AtollError] = Corrupt) -> Iterator[None]:
    """Have reads of the table `wanted` raise `error`; Corrupt is what a damaged page of the database raises."""
    read = store.rows.get

    def damaged(table: str, key: Any) -> bytes | None:
        if table == wanted:
            raise error("a damaged page")
        return read(table, key)

    store.rows.get = damaged
    try:
        yield
    finally:
        store.rows.get = read


def test_a_commit_that_meets_a_damaged_page_abandons_its_extent_and_can_be_repeated() -> None:
    """Goal: if a damaged page keeps a chunk's row from being written, its extent is abandoned, and a later write of the same
    chunk succeeds."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name, told = name_of(SMALL), list[AtollError | None]()
        for number, table in enumerate(("refs", "chunks"), 1):
            extent = Extent(1, number << 20, len(SMALL))
            a.files.records[extent] = Record(name, bytearray(SMALL))
            with damaged_page(a, table):
                a.chunks.store.commit(name, extent, b"attempt1", b"back", told.append)
                assert isinstance(told.pop(), Corrupt) and a.files.states(name) == ["abandoned"] * number
        extent = Extent(1, 3 << 20, len(SMALL))
        a.files.records[extent] = Record(name, bytearray(SMALL))
        a.chunks.store.commit(name, extent, b"attempt2", b"back", told.append)
        await until(lambda: bool(told))
        assert told == [None] and a.holds(name) and a.files.states(name)[2:] == ["named"]

    simulate_stores(scenario)


@pytest.mark.parametrize("table", ["refs", "chunks"])
@BYTES
def test_an_owner_with_a_damaged_page_reports_it_and_the_others_store_the_chunk(
    table: str, data: bytes
) -> None:
    """Goal (P5, P8): an owner with a damaged page reports that at once, for references, for bytes, and as the coordinator.
    No buffer stays lent, and the two other owners store the chunk."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with damaged_page(c, table):
            reply = await asyncio.wait_for(c.peer.ask(ADD_REF, name_of(data), b"attempt0", b"back"), 1)
            assert reply == (FAILED, "Corrupt", "a damaged page")
            if data == SMALL:
                message = (STORE_CHUNK, name_of(data), b"attempt0", b"back", data)
                assert (await asyncio.wait_for(c.peer.ask(*message), 1))[:2] == (FAILED, "Corrupt")
            for number, store in enumerate((a, c)):
                name = await store.put(data, b"attempt%d" % number)
            assert a.holds(name) and b.holds(name)
            await until(lambda: not any(store.lent for store in (a, b, c)))
        assert not c.holds(name)

    simulate_stores(scenario)


@pytest.mark.parametrize("kind", [Corrupt, Unavailable])
@pytest.mark.parametrize("table", ["refs", "chunks"])
def test_each_operation_that_waited_for_a_commit_gets_the_error_of_unreadable_rows(
    table: str, kind: type[AtollError]
) -> None:
    """Goal (CHUNK-2): several operations wait for the commit of a chunk's row, then cannot read the rows. Each of them gets
    the error."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.peer.rows.traits.commit_s = 0.3
        put = asyncio.ensure_future(a.put(SMALL))
        name, holder = name_of(SMALL), a.chunks.store
        await until(lambda: name in holder._committing)
        told: list[Any] = []
        extent = Extent(1, 1 << 40, len(SMALL))
        a.files.records[extent] = Record(name, bytearray(SMALL))
        holder.refer(name, b"attempt2", b"back", told.append)
        holder.refer_all([name], b"attempt5", b"back", told.append)
        holder.drop_delivered(holder.key_of(name) + b"attempt1")
        holder.commit(name, extent, b"attempt3", b"back", told.append)
        holder.refer(name, b"attempt4", b"back", told.append)
        with damaged_page(a, table, kind):
            await until(lambda: len(told) == 4)
        assert all(isinstance(error, kind) for error in told)
        assert a.files.records[extent].state == "abandoned"
        await put

    simulate_stores(scenario)


@pytest.mark.parametrize("kind", [Corrupt, Unavailable])
def test_a_read_ends_with_an_error_whenever_the_rows_become_unreadable(kind: type[AtollError]) -> None:
    """Goal: a read calls `done` if the rows cannot be read at its start, or when its damaged chunk is to be quarantined."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name, told = await a.put(SMALL), list[Any]()
        await until(lambda: a.holds(name))
        a.files.rot(name)
        a.chunks.store.read(name, await a.pool.take(1), lambda _, result: told.append(result))
        with damaged_page(a, "chunks", kind):
            with await a.pool.take(1) as lease:
                a.chunks.store.read(name, lease, lambda _, result: told.append(result))
            await until(lambda: len(told) == 2)
        assert [type(error) for error in told] == [kind, Corrupt]

    simulate_stores(scenario)


def test_a_coordinator_whose_rows_are_unavailable_has_the_others_store_the_chunk() -> None:
    """Goal: a put succeeds on the two other owners while its coordinator cannot read its own rows."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with damaged_page(a, "chunks", Unavailable):
            for data in (SMALL, LARGE):
                name = await a.put(data)
                assert b.holds(name) and c.holds(name)
            await until(lambda: not a.lent)

    simulate_stores(scenario)


@pytest.mark.parametrize("kind", [Corrupt, Unavailable])
def test_unreadable_hints_stall_neither_a_fallback_copy_nor_its_delivery(kind: type[AtollError]) -> None:
    """Goal (CHUNK-6): a chunk is stored with its hint although the hints cannot be read. The deletion of a hint ends, too,
    and keeps the chunk, which another hint may name."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name, holder, told = name_of(SMALL), a.chunks.store, list[AtollError | None]()
        delivered: list[bytes] = []
        holder.hints.on_chunk_delivered = [lambda target, reference: delivered.append(reference)]
        with damaged_page(a, "hints", kind):
            for number, target in enumerate((b, c), 1):
                extent = Extent(1, number << 20, len(SMALL))
                a.files.records[extent] = Record(name, bytearray(SMALL))
                holder.commit(name, extent, b"attempt1", b"back", told.append, target.peer.id)
            await until(lambda: len(told) == 2)
        holder.hints.count_some()
        holder.hints.forget(holder.hints.page(b"")[:1], [], told.append)
        with damaged_page(a, "hints", kind):
            await until(lambda: len(told) == 3)
        assert told == [None] * 3 and not delivered

    simulate_stores(scenario)


def test_missing_bytes_count_as_lost_only_once_that_is_recorded_on_disk() -> None:
    """Goal: bytes that a start finds missing are counted as lost only once that is recorded on disk."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: a.holds(name))
        holder = a.chunks.store
        extent = holder.find(name)
        assert extent is not None
        for full in (True, False):
            a.peer.disk.full = full
            done = a.peer.env.future()
            holder.lost([(name, extent)], done.set_result)
            assert isinstance(await done, Full if full else type(None))
            assert (holder.damaged, holder.counts["lost"]) == ((0, 0) if full else (1, 1))

    simulate_stores(scenario)


@BYTES
def test_a_put_refused_by_full_write_queues_stores_nothing_and_can_be_repeated(data: bytes) -> None:
    """Goal (CHUNK-2, ROW-8): if the owners' write queues are full, a put is refused and leaves nothing behind, so that the
    same bytes can be stored later."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        for store in stores:
            store.peer.rows.traits.queue_hard = 0
        error = await error_of(stores[0].put(data))
        assert isinstance(error, Unavailable) and "too many writes" in str(error)
        assert holding(stores, data) == 0
        for store in stores:
            store.peer.rows.traits.queue_hard = 100
        await stores[0].put(data, b"attempt2")
        await until(lambda: holding(stores, data) == 3)

    simulate_stores(scenario)


# --- reading, and damage


@BYTES
def test_a_damaged_copy_is_never_served_and_is_quarantined(data: bytes) -> None:
    """Goal (P5): a read that finds a damaged local copy returns the bytes of another owner, and quarantines the damaged
    copy."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(data)
        await until(lambda: holding((a, b, c), data) == 3)
        a.files.rot(name)
        assert await a.get(name) == data
        await until(lambda: a.chunks.store.find(name) is None)
        assert (a.chunks.store.counts["quarantined"], a.chunks.store.damaged) == (1, 1)
        assert damaged_at_a_start(a) == 1
        assert await a.peer.ask(ADD_REF, name, b"attempt2", b"back") == (MISSING,)
        await a.put(data, b"attempt3")
        await until(lambda: a.holds(name))
        assert await a.get(name) == data
        assert sorted(a.files.states(name)) == ["named", "unnamed"], (
            "CHUNK-5: the damaged extent is given back"
        )
        assert a.chunks.store.damaged == damaged_at_a_start(a) == 0

    simulate_stores(scenario)


def test_a_chunk_whose_bytes_are_gone_is_stored_anew() -> None:
    """Goal (P2): a row that names a lost segment does not count as a copy. The chunk is stored again, and the lost extent is
    never released."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: holding((a, b, c), SMALL) == 3)
        extent = a.chunks.store.find(name)
        assert extent is not None
        gone = asyncio.get_running_loop().create_future()
        a.chunks.store.lost([(name, extent)], gone.set_result)
        assert await gone is None
        assert a.chunks.store.damaged == 1
        assert await a.peer.ask(ADD_REF, name, b"attempt2", b"back") == (MISSING,)
        assert await a.get(name) == SMALL
        await b.put(SMALL, b"attempt3")
        await until(lambda: a.chunks.store.find(name) not in (None, extent))
        assert a.files.states(name) == ["named", "named"], "what is lost cannot be let go"

    simulate_stores(scenario)


def test_bytes_damaged_on_the_way_are_not_served() -> None:
    """Goal (P5): bytes from another peer are checked against the chunk's hash. If they are wrong, the next owner is
    asked."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(LARGE))
        outsider = ordered[-1]
        name = await ordered[0].put(LARGE)
        await until(lambda: holding(stores, LARGE) == 3)
        first = outsider.peer.replica.prefer(outsider.chunks.owners_of(name))[0]
        liar = next(store for store in stores if store.peer.id == first)
        liar.garble = lambda data: b"X" + data[1:]
        assert await outsider.get(name) == LARGE
        assert outsider.chunks.counts["corrupt"] == 1

    simulate_stores(scenario, peers=5)


def test_a_read_raises_an_error_if_all_copies_are_damaged() -> None:
    """Goal (P5): if all copies are damaged, a read raises an error and returns no bytes."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: holding((a, b, c), SMALL) == 3)
        for store in (a, b, c):
            store.files.rot(name)
        assert isinstance(await error_of(b.get(name)), AtollError)

    simulate_stores(scenario)


def test_damage_in_a_former_extent_quarantines_nothing() -> None:
    """Goal (CHUNK-3): damage found in a former extent of a chunk does not quarantine the present one."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: a.holds(name))
        a.chunks.store.quarantine(name, Extent(77, 0, len(SMALL)))
        await asyncio.sleep(1)
        assert a.holds(name)
        assert a.chunks.store.counts["quarantined"] == 0

    simulate_stores(scenario)


def test_a_put_during_a_quarantine_stores_its_bytes_anew() -> None:
    """Goal (CHUNK-2, CHUNK-3): while the quarantine of a damaged copy is being committed, a put of the same bytes stores
    them anew. If it relied on the damaged copy, it would be acknowledged without any copy here."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: holding((a, b, c), SMALL) == 3)
        a.files.rot(name)
        extent = a.chunks.store.find(name)
        assert extent is not None
        a.chunks.store.quarantine(name, extent)
        reference = a.peer.ask(ADD_REF, name, b"attempt2", b"back")
        stored = a.peer.ask(STORE_CHUNK, name, b"attempt3", b"back", SMALL)
        assert await reference == (MISSING,)
        assert await stored == (OK,)
        assert a.holds(name)

    simulate_stores(scenario)


def test_a_damaged_chunk_row_counts_as_missing() -> None:
    """Goal (ACC-4): a chunk whose row has a wrong checksum counts as missing, and its bytes are stored again."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: a.holds(name))
        key = chunk_key(name, POWER)
        row = bytearray(a.peer.disk.tables["chunks"][key])
        row[-1] ^= 1
        a.peer.disk.tables["chunks"][key] = bytes(row)
        assert await a.peer.ask(ADD_REF, name, b"attempt2", b"back") == (MISSING,)
        assert await a.get(name) == SMALL
        await b.put(SMALL, b"attempt3")
        await until(lambda: a.holds(name))

    simulate_stores(scenario)


def test_a_chunk_row_decodes_only_if_it_is_intact_and_under_its_own_key() -> None:
    """Goal: a chunk's row decodes to its state and extent. A changed or cut row, or one under another key, raises
    Corrupt."""
    extent = Extent(3, 4096, 100)
    row = encode_chunk_row(b"\0\1name", QUARANTINED, extent)
    assert decode_chunk_row(b"\0\1name", row) == (QUARANTINED, extent)
    for key, bad in ((b"\0\1other", row), (b"\0\1name", row[:-1]), (b"\0\1name", b"\0" + row[1:])):
        with pytest.raises(Corrupt):
            decode_chunk_row(key, bad)


# --- CHUNK-4: silence and absence


def test_a_chunk_counts_as_lost_only_if_every_owner_lacks_it() -> None:
    """Goal (CHUNK-4): if all owners lack a chunk, a read raises Corrupt. If one of them is silent, it may have the chunk,
    and the read raises Unavailable."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = name_of(b"never stored")
        error = await error_of(a.get(name))
        assert isinstance(error, Corrupt)
        assert "on none of its owners" in str(error)
        world.isolate(c.peer)
        error = await error_of(a.get(name))
        assert isinstance(error, Unavailable)

    simulate_stores(scenario)


def test_a_copy_on_any_one_owner_is_found() -> None:
    """Goal: a read succeeds if one of three owners has the chunk."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(LARGE)
        await until(lambda: holding((a, b, c), LARGE) == 3)
        for store in (a, b):
            store.peer.disk.tables["chunks"].clear()
        assert await a.get(name) == LARGE

    simulate_stores(scenario)


def test_a_copy_on_a_former_fallback_is_found() -> None:
    """Goal (CHUNK-4): if neither owners nor fallbacks have a chunk, the other members are asked before it counts as lost."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        reader, name = stores[0], name_of(SMALL)
        expected = {*reader.chunks.owners_of(name), *reader.chunks.fallbacks_of(name), reader.peer.id}
        other = next(store for store in stores if store.peer.id not in expected)
        replica = other.peer.replica
        message = [STORE_CHUNK, replica.tag, name, b"attempt1", b"back", SMALL]
        answer(replica, reader.peer.id, message, lambda _: None)
        await until(lambda: other.holds(name))
        assert await reader.get(name) == SMALL
        world.isolate(other.peer)
        assert isinstance(await error_of(reader.get(name)), Unavailable)

    simulate_stores(scenario, 8)


@pytest.mark.parametrize("slow", ["disk", "network"])
def test_a_read_from_a_slow_owner_is_hedged_to_the_next_one(slow: str) -> None:
    """Goal: if an owner is slow, a read asks the next one after a hedge delay. The late bytes are dropped and their buffer
    is released."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a = stores[0]
        name = await a.put(LARGE)
        await until(lambda: holding(stores, LARGE) == 3)
        if slow == "disk":
            a.files.read_s = 5.0
        else:
            a.peer.disk.tables["chunks"].clear()
            second = a.peer.replica.prefer(a.chunks.owners_of(name))[1]
            next(store for store in stores if store.peer.id == second).files.read_s = 5.0
        start_s = world.now
        assert await a.get(name) == LARGE
        assert world.now - start_s < 1.0
        assert a.chunks.counts["hedges"] == 1
        await until(lambda: a.lent == 0)

    simulate_stores(scenario)


def test_only_the_late_owner_is_remembered_as_late() -> None:
    """Goal: after a slow read only the owner that was slow is asked last, not the peer that answered at once that it lacks
    the chunk."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a = stores[0]
        name = await a.put(LARGE)
        await until(lambda: holding(stores, LARGE) == 3)
        a.peer.disk.tables["chunks"].clear()
        order = a.peer.replica.prefer(a.chunks.owners_of(name))
        next(store for store in stores if store.peer.id == order[1]).files.read_s = 5.0
        await a.get(name)
        assert a.peer.replica.prefer(order) == [order[0], order[2], order[1]]

    simulate_stores(scenario)


@pytest.mark.parametrize("is_punched", [False, True])
def test_a_read_follows_an_extent_that_moved(is_punched: bool) -> None:
    """Goal: if a chunk moves to another extent after its row was read, the read follows it and succeeds."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: holding((a, b, c), SMALL) == 3)
        old = a.chunks.store.find(name)
        assert old is not None
        new = Extent(9, 0, len(SMALL))
        read = asyncio.ensure_future(a.get(name))
        await asyncio.sleep(0)
        a.files.records[new] = record = a.files.records.pop(old)
        if is_punched:
            a.files.records[old] = replace(record, data=bytearray(len(SMALL)))
        key = chunk_key(name, POWER)
        a.peer.disk.tables["chunks"][key] = encode_chunk_row(key, 1, new)
        world.isolate(a.peer)
        assert await read == SMALL

    simulate_stores(scenario)


@pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])
def test_with_an_owner_away_a_put_raises_full_only_if_both_others_are_full(data: bytes) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        c.peer.crash()
        world.network.given_up.add((a.peer.id, c.peer.id))
        a.files.full, b.files.append_s = True, 0.2  # the put is lost before b answers
        assert type(await error_of(a.put(data))) is Unavailable
        b.files.full = True
        assert type(await error_of(a.put(data + b"1"))) is Full

    simulate_stores(scenario)


def test_a_full_fallback_is_no_reason_to_raise_full() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c, fallback = owners_first(stores, SMALL)
        fallback.files.full = True
        b.peer.crash()
        c.peer.crash()
        assert type(await error_of(a.put(SMALL))) is Unavailable

    simulate_stores(scenario, 4)
