"""The buffers of puts and gets: each is released exactly once and in time, whatever happens (P8)."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from peer.replication.chunks.put import SEND_S, SILENT_STRAGGLE_S, STRAGGLE_S
from peer.replication.messages import ADD_REF
from tests.support.replication.chunks import (
    BULK,
    BYTES,
    LARGE,
    POOL,
    SMALL,
    Store,
    holding,
    name_of,
    owners_first,
    simulate_stores,
)
from tests.support.replication.world import SimPeers
from tests.support.waiting import until


@BYTES
@pytest.mark.parametrize("after_ms", [0, 0.5, 1.2, 2.2, 3.5, 5, 8])
def test_a_cancelled_put_gives_its_buffer_back(data: bytes, after_ms: float) -> None:
    """Goal (P8): if a put is cancelled at any moment, its buffer is released once, after its last use."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        put = asyncio.ensure_future(a.put(data))
        await asyncio.sleep(after_ms / 1000)
        put.cancel()
        await asyncio.wait([put])
        await until(lambda: a.released == 1 or a.pool.stats.created == 0)
        assert a.lent == 0

    simulate_stores(scenario)


def test_a_cancellation_in_the_turn_of_a_result_loses_no_buffer() -> None:
    """Goal (P8): no buffer is lost if a put or get is cancelled in the same turn of the event loop in which its result
    arrives."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(SMALL)
        await until(lambda: holding((a, b, c), SMALL) == 3 and a.released == 1)

        def cancelling(operation: Callable[..., None]) -> Callable[..., None]:
            def run(*args: Any) -> None:
                *rest, done = args
                operation(*rest, lambda result: (done(result), task.cancel()))

            return run

        a.chunks.store.name_of = cancelling(a.files.name_of)  # type: ignore[method-assign]
        a.files.read = cancelling(a.files.read)  # type: ignore[method-assign]
        task: asyncio.Task[Any] = asyncio.ensure_future(a.put(LARGE))
        await asyncio.wait([task])
        assert task.cancelled()
        assert (a.released, a.lent) == (2, 0)
        task = asyncio.ensure_future(a.get(name))
        await asyncio.wait([task])
        assert task.cancelled()
        assert a.lent == 0

    simulate_stores(scenario)


def test_a_put_cancelled_just_before_its_hash_arrives_releases_once() -> None:
    """Goal (P8): if the hash arrives after a put was cancelled and before its task resumes, the buffer is released once."""

    async def scenario(world: SimPeers, a: Store) -> None:
        hashing: list[Callable[[bytes], None]] = []
        a.chunks.store.name_of = lambda buffer, length, done: hashing.append(done)  # type: ignore[method-assign]
        put = asyncio.ensure_future(a.put(LARGE))
        await until(lambda: bool(hashing))
        put.cancel()
        hashing[0](name_of(LARGE))
        await asyncio.wait([put])
        assert put.cancelled() and (a.released, a.lent) == (1, 0)

    simulate_stores(scenario, peers=1)


def test_the_buffer_of_a_cancelled_put_stays_lent_while_it_is_hashed() -> None:
    async def scenario(world: SimPeers, a: Store) -> None:
        hashing: list[Callable[[bytes], None]] = []
        a.chunks.store.name_of = lambda buffer, length, done: hashing.append(done)  # type: ignore[method-assign]
        put = asyncio.ensure_future(a.put(LARGE))
        await until(lambda: bool(hashing))
        put.cancel()
        await asyncio.wait([put])
        assert a.lent == 1
        hashing[0](name_of(LARGE))

    simulate_stores(scenario, peers=1)


@pytest.mark.parametrize("after_ms", [0, 0.3, 0.9, 1.5, 2.5, 4, 300])
def test_a_cancelled_get_gives_its_buffers_back(after_ms: float) -> None:
    """Goal (P8): a cancelled get releases all its buffers, hedged or not."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(LARGE)
        await until(lambda: holding((a, b, c), LARGE) == 3)
        await until(lambda: a.lent == 0)
        a.files.rot(name)
        if after_ms > 200:
            for store in (a, b, c):
                store.files.read_s = 2.0
        get = asyncio.ensure_future(a.chunks.get(name))
        await asyncio.sleep(after_ms / 1000)
        get.cancel()
        await asyncio.wait([get])
        if not get.cancelled():
            get.result().release()

    simulate_stores(scenario)


@BYTES
@pytest.mark.parametrize("coordinator", ["owner", "outsider"])
def test_a_put_keeps_its_buffer_for_a_silent_owner_only_for_a_limited_time(
    data: bytes, coordinator: str
) -> None:
    """Goal: after a majority has stored the chunk, a put keeps its buffer for a silent owner for at most STRAGGLE_S."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(data))
        store = ordered[0] if coordinator == "owner" else ordered[-1]
        ordered[2].peer.env.pause()
        await store.put(data)
        done_s = world.now
        await until(lambda: store.released == 1)
        assert world.now - done_s <= STRAGGLE_S + 0.05
        ordered[2].peer.env.resume()

    simulate_stores(scenario, peers=5)


def test_puts_release_their_buffers_early_once_an_owner_is_known_to_be_silent() -> None:
    """Goal: if an owner is silent although gossip considers it alive, only the first put waits STRAGGLE_S for it. Later puts
    release their buffers soon after the majority, apart from an occasional try. Once the owner answers, it gets its copies
    again."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        async def put(number: int) -> float:
            """Put a chunk. Return how long its buffer was kept after the majority."""
            released = a.released
            await a.put(b"%05d " % number * 60_000)
            done_s = world.now
            await until(lambda: a.released == released + 1)
            return world.now - done_s

        c.peer.env.pause()
        assert await put(0) == pytest.approx(STRAGGLE_S, abs=0.05)
        kept = [await put(number) for number in range(1, 20)]
        assert sum(kept_s < 2 * SILENT_STRAGGLE_S for kept_s in kept) >= 16
        c.peer.env.resume()
        number = 100
        while len(holding_of(c, range(100, number))) < 10:
            await put(number)
            number += 1
            assert number < 1000, "it is never tried again"

    def holding_of(store: Store, numbers: range) -> list[int]:
        return [number for number in numbers if store.holds(name_of(b"%05d " % number * 60_000))]

    simulate_stores(scenario)


def test_an_owner_that_asks_after_the_buffer_was_released_gets_a_hint_and_no_bytes() -> None:
    """Goal: if an owner asks for the bytes after the put has released its buffer, no transfer starts, and a hint is kept for
    the owner."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        ordered = owners_first(stores, name_of(LARGE))
        outsider = ordered[-1]
        with (
            world.late(3.0, ADD_REF, to=ordered[2].peer),
            world.when(lambda: None, BULK, to=ordered[2].peer) as late,
        ):
            await outsider.put(LARGE)
            await asyncio.sleep(SEND_S)
        assert late.hits == 0
        assert outsider.released == 1
        assert outsider.chunks.counts["missed"] == 1

    simulate_stores(scenario, peers=5)


def test_a_put_keeps_its_buffer_for_the_fallback_of_the_last_owner_to_answer() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        first, _, last, fallback = owners_first(stores, name_of(LARGE))
        last.files.full, last.files.append_s = True, STRAGGLE_S / 4
        await first.put(LARGE)
        await asyncio.sleep(STRAGGLE_S / 2)
        assert fallback.holds(name_of(LARGE)) and first.lent == 0

    simulate_stores(scenario, peers=4)


def test_reads_wait_for_a_buffer_while_all_are_lent() -> None:
    """Goal (P8): while all buffers are lent, reads wait for one, and all of them succeed."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        name = await a.put(LARGE)
        await until(lambda: holding((a, b, c), LARGE) == 3)
        await until(lambda: a.lent == 0)
        results = await asyncio.gather(*(a.get(name) for _ in range(POOL * 3)))
        assert results == [LARGE] * POOL * 3
        assert a.pool.stats.waits > 0

    simulate_stores(scenario)
