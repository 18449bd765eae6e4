"""Goal (P5, FRAG-6): a get is right while any k fragments or a copy exist, and reads no more than it needs."""

import asyncio
import itertools
from contextlib import ExitStack, nullcontext
from functools import partial

import pytest

from atoll.errors import Corrupt, Unavailable
from peer.base.buffers import BufferPool
from peer.replication.chunks.get import HEDGE_READ_S
from peer.replication.chunks.headers import GetRange
from peer.replication.chunks.ranges import on_read_range
from peer.replication.fragments.coordinator import FRESH_S
from peer.replication.fragments.names import fragment_name
from peer.replication.messages import LOCATE, READ_RANGE, ReadRange, Repair
from tests.support.replication.chunks import BULK, Store, name_of
from tests.support.replication.fragments import (
    DATA,
    NAME,
    attempts,
    believe_dead,
    by_seat,
    discard,
    held,
    rebuild,
    set_code,
    simulate_coded,
)  # fmt: skip
from tests.support.replication.world import SimPeers, error_of

SIZE = 12_544
"""Of a fragment of DATA, with k = 4."""


async def stored(stores: tuple[Store, ...]) -> None:
    await stores[0].put(DATA)
    await asyncio.sleep(1)
    stores[0].bulk.headers.clear()


async def read(store: Store, wanted: range | None = None) -> bytes:
    with await store.chunks.get(NAME, len(DATA), wanted) as lease:
        return bytes(lease.data)


def fetched(store: Store) -> list[int]:
    """The indexes of the fragments that a store has asked for since the last call."""
    indexes = sorted(get.name[1] if isinstance(get, GetRange) else get.seat for get in store.bulk.headers)
    store.bulk.headers.clear()
    return indexes


def repairs_on(stores: tuple[Store, ...]) -> list[int]:
    """A list that gets the position of each store that is told to repair its fragment."""
    told: list[int] = []
    for at, store in enumerate(stores):
        store.peer.replica.serve(Repair, store.chunks.on_repair)
        store.chunks.on_bad_fragment = [lambda name, source, at=at: told.append(at)]  # type: ignore[misc]
    return told


def test_a_whole_chunk_takes_k_fragments_with_this_peers_own() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for through, others in ((1, [0, 2, 3]), (5, [0, 1, 2]), (6, [0, 1, 2, 3])):
            assert await read(stores[through]) == DATA
            assert (fetched(stores[through]), stores[through].chunks.counts["searches"]) == (others, 0)

    simulate_coded(scenario)


def test_a_range_takes_only_the_fragments_that_cover_it() -> None:
    cases = {
        range(SIZE + 5, SIZE + 4101): [1], range(SIZE): [0], range(SIZE - 1, SIZE + 1): [0, 1],
        range(len(DATA) - 1, len(DATA)): [3], range(SIZE, len(DATA)): [1, 2, 3], range(1, len(DATA)): [0, 1, 2, 3],
    }  # fmt: skip

    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for (wanted, indexes), through in itertools.product(cases.items(), (1, 6)):
            assert await read(stores[through], wanted) == DATA[wanted.start : wanted.stop]
            if through not in indexes:
                assert sum(stop - start for *_, start, stop in stores[through].bulk.headers) == len(wanted)
            assert fetched(stores[through]) == [index for index in indexes if index != through]

    simulate_coded(scenario)


@pytest.mark.parametrize(
    ("holder", "by_bulk"), [("sibling", []), ("remote", [1]), ("old", [1]), ("busy", [1])]
)
def test_a_small_range_of_a_sibling_needs_no_bulk_transfer(holder: str, by_bulk: list[int]) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        reader, second = stores[6], stores[1]
        reader.siblings = {store.peer.id for store in stores[: 1 if holder == "remote" else 2]}
        if holder == "old":
            world.network.unlinked.add(second.peer.id)
        pool = BufferPool(1)
        second.peer.replica.serve(ReadRange, partial(on_read_range, second.chunks.store, pool))
        with await pool.take(1) if holder == "busy" else nullcontext():
            assert await read(reader, range(SIZE - 5, SIZE + 9)) == DATA[SIZE - 5 : SIZE + 9]
        assert (fetched(reader), pool.stats.lent) == (by_bulk, 0)

    simulate_coded(scenario)


def test_ranges_do_not_fill_a_siblings_link(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.replication.chunks.ranges.MAX_ASKED_BYTES", 2 * SIZE)

    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        stores[6].siblings = {stores[0].peer.id}
        for _ in range(2):
            parts = await asyncio.gather(*(read(stores[6], range(SIZE)) for _ in range(3)))
            assert (parts, fetched(stores[6])) == ([DATA[:SIZE]] * 3, [0])

    simulate_coded(scenario)


def test_a_siblings_late_answer_keeps_no_buffer_and_spoils_none() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        reader = stores[6]
        reader.siblings = {stores[1].peer.id}
        with world.late(2, READ_RANGE, to=stores[1].peer):
            assert await read(reader, range(SIZE, SIZE + 9)) == DATA[SIZE : SIZE + 9]
            assert (reader.chunks.counts["hedges"], reader.lent) == (1, 0)
            with ExitStack() as stack:
                leases = [stack.enter_context(lease) for lease in iter(reader.pool.try_take, None)]
                for lease in leases:
                    lease.fill(bytes(len(DATA)))
                await asyncio.sleep(5)
                assert not any(any(lease.data) for lease in leases), "BULK-1"

    simulate_coded(scenario)


@pytest.mark.parametrize("code", ["2+2", "3+2"])
def test_any_m_holders_may_be_dead(code: str) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for dead in itertools.combinations(stores, 2):
            believe_dead(world, *dead)
            began = world.now
            for store in (one for one in stores if one not in dead):
                assert (await read(store), await read(store, range(7, 99))) == (DATA, DATA[7:99])
                assert await store.get(NAME) == DATA
            assert world.now - began < HEDGE_READ_S
            world.join_up()
            world.network.given_up.clear()

    simulate_coded(scenario, code, 5)


@pytest.mark.parametrize("wanted", [range(len(DATA)), range(SIZE, SIZE + 9)], ids=["whole", "range"])
def test_a_late_holder_costs_one_hedge_and_its_transfer_spoils_nothing(wanted: range) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        world.isolate(stores[1].peer)
        began = world.now
        with await stores[6].chunks.get(NAME, len(DATA), wanted) as lease:
            assert HEDGE_READ_S < world.now - began < 2 * HEDGE_READ_S
            await asyncio.sleep(0.1)
            assert lease.data == DATA[wanted.start : wanted.stop], "BULK-1"
        began = world.now
        assert await read(stores[6], wanted) == DATA[wanted.start : wanted.stop]
        assert world.now - began < HEDGE_READ_S

    simulate_coded(scenario)


@pytest.mark.parametrize("wanted", [range(len(DATA)), range(SIZE, 2 * SIZE)], ids=["whole", "range"])
@pytest.mark.parametrize("fault", ["missing", "rotten", "own", "lent", "garbled"])
def test_a_bad_fragment_is_not_served_and_its_holder_is_told(fault: str, wanted: range) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        told, reader = repairs_on(stores), stores[1 if fault == "own" else 6]
        if fault == "missing":
            await discard(stores[1], 4, 1)
        elif fault == "garbled":
            stores[1].garble = lambda data: data[::-1]
        else:
            stores[1].files.rot(fragment_name(4, 1, NAME))
        if fault == "lent":
            reader.siblings = {store.peer.id for store in stores}
        assert await read(reader, wanted) == DATA[wanted.start : wanted.stop]
        await asyncio.sleep(1)
        assert (told, held(stores)[1]) == (([], [(4, 1)]) if fault == "garbled" else ([1], []))

    simulate_coded(scenario)


def test_a_wrong_fragment_with_a_right_sum_is_found_by_the_name_and_discarded() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        told = repairs_on(stores)
        for record in stores[2].files.records.values():
            record.data[0] ^= 1
            record.sum = name_of(bytes(record.data))
        assert await read(stores[6]) == DATA
        await asyncio.sleep(1)
        assert (told, [len(one) for one in held(stores)]) == ([2], [1, 1, 0, 1, 1, 1, 0])

    simulate_coded(scenario)


def test_another_length_than_the_heads_is_an_error() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for length in (len(DATA) - 1, len(DATA) + 4000):
            error = await error_of(stores[0].chunks.get(NAME, length, range(5)))
            assert isinstance(error, Corrupt)
            assert "another length" in str(error)
        await asyncio.sleep(1)
        assert all(held(stores[:6]))

    simulate_coded(scenario)


@pytest.mark.parametrize(("before", "after"), [(None, "4+2"), ("4+2", None), ("4+2", "3+2"), ("2+1", "4+3")])
def test_a_chunk_is_found_in_the_form_of_an_earlier_epoch(before: str | None, after: str | None) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await set_code(stores, before)
        await stored(stores)
        told = repairs_on(stores)
        await set_code(stores, after)
        believe_dead(world, stores[0])
        for store in stores[1:]:
            assert (await read(store), await read(store, range(40_000, 40_100))) == (
                DATA,
                DATA[40_000:40_100],
            )
            with await store.chunks.pull(NAME) as lease:
                assert lease.data == DATA
        assert told == []

    simulate_coded(scenario)


def test_a_range_does_not_wait_for_a_late_holder_of_a_chunk_that_has_another_form() -> None:
    """The other holders say that they have no fragment. Seed 154657334 waited until the object was gone."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        await set_code(stores, None)
        await stored(stores)
        await set_code(stores, "4+2")
        world.isolate(stores[1].peer)
        began = world.now
        assert await read(stores[6], range(SIZE + 5, 2 * SIZE)) == DATA[SIZE + 5 : 2 * SIZE]
        assert world.now - began < 4 * HEDGE_READ_S

    simulate_coded(scenario)


def test_a_peer_that_has_not_heard_of_the_code_finds_the_fragments() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await set_code(stores, None)
        await set_code(stores[:6], "4+2")
        await stores[0].put(DATA)
        assert await stores[6].get(NAME) == DATA

    simulate_coded(scenario)


def test_a_copy_on_this_peers_slow_disk_is_hedged() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        small = await a.put(b"small")
        a.files.read_s, began = 3, world.now
        assert await a.get(small) == b"small"
        assert world.now - began < 2 * HEDGE_READ_S

    simulate_coded(scenario, "2+1", 3)


def test_two_fragments_on_this_peer_both_count() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        await stored((a, b, c))
        await rebuild(a, fragment_name(2, 2, NAME), b"attempt1")
        believe_dead(world, b, c)
        assert await read(a) == DATA

    simulate_coded(scenario, "2+1", 3)


def test_a_late_notice_does_not_make_a_holder_read_again_what_it_has_just_rebuilt() -> None:
    """Two new disks rebuild a chunk at once, and each tells the other that it lacks its fragment."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        holder = stores[0]
        await discard(holder, 4, 0)
        await rebuild(holder, fragment_name(4, 0, NAME), b"attempt1")
        for after_s, reads in ((1.0, 0), (FRESH_S, 1)):
            await asyncio.sleep(after_s)
            before = holder.chunks.counts["searches"]
            holder.chunks.fragments.doubt(NAME)
            await asyncio.sleep(5.0)
            assert holder.chunks.counts["searches"] - before == reads

    simulate_coded(scenario)


def test_a_chunk_is_lost_only_if_every_member_says_so() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for index in (0, 3, 5):
            await discard(stores[index], 4, index)
        assert isinstance(await error_of(read(stores[1])), Corrupt)
        world.isolate(stores[6].peer)
        began = world.now
        error = await error_of(read(stores[1]))
        assert isinstance(error, Unavailable)
        assert stores[6].peer.id in str(error)
        assert world.now - began < 5

    simulate_coded(scenario)


def test_too_many_silent_holders_end_a_get_in_time() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        for store in (stores[0], stores[4], stores[5]):
            world.isolate(store.peer)
        began = world.now
        assert isinstance(await error_of(read(stores[1])), Unavailable)
        assert world.now - began < 5.5

    simulate_coded(scenario)


def test_a_search_that_misses_moving_bytes_is_repeated() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await set_code(stores, None)
        await stored(stores)
        await set_code(stores, "2+2")
        owners = [store for store in stores if store.holds(NAME)]
        late, reader = owners[0], next(store for store in stores if store not in owners)
        for owner in owners[1:]:
            await discard(owner, 1, 0)
        with world.late(2, LOCATE, to=late.peer):  # the holders are asked before the move, the owner after it
            reading = asyncio.ensure_future(reader.get(NAME))
            await asyncio.sleep(1)
            with (await late.chunks.fragments.whole(NAME))[0] as lease:
                await late.chunks.fragments.spread(lease, NAME, b"attempt1", b"back", range(4))
            await discard(late, 1, 0)
            assert await reading == DATA

    simulate_coded(scenario)


def test_a_cancelled_get_gives_its_buffers_back() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        with world.lost(BULK):
            reading = asyncio.ensure_future(read(stores[5]))
            await asyncio.sleep(1)
            reading.cancel()
            await asyncio.sleep(0.1)
            assert stores[5].lent == 0

    simulate_coded(scenario)


# --- for repair and the coder


@pytest.mark.parametrize("index", [1, 5])
def test_a_fragment_is_rebuilt_by_a_copy_if_there_is_one_and_else_from_k_others(index: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stored(stores)
        name, holder, other = fragment_name(4, index, NAME), stores[index], stores[6]
        (original,) = (bytes(record.data) for record in holder.files.records.values())
        assert await rebuild(other, name, b"attempt1") == SIZE
        await discard(holder, 4, index)
        assert await other.chunks.fragments.forward(name, b"attempt2", b"back")
        assert attempts(holder, 4, index) == [b"attempt2"]
        await discard(holder, 4, index)
        await discard(other, 4, index)
        assert await rebuild(holder, name, b"attempt3") == len(DATA)
        assert [bytes(record.data) for record in holder.files.records.values()] == [original] * 3
        assert await other.chunks.fragments.locate(NAME) == {
            store.peer.id: found for store, found in zip(by_seat(stores), held(stores), strict=True)
        }

    simulate_coded(scenario)
