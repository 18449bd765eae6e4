"""Adding references to chunks that are already stored: bytes are sent only where copies are missing, and a failed put leaves
none."""

import asyncio
from collections.abc import Sequence

import pytest

from atoll.errors import AtollError, Unavailable
from peer.objects.heads import MANIFEST
from peer.replication.messages import ADD_REF, ADD_REFS, OK, STORE_CHUNK
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import MANIFESTED, Body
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
from tests.support.replication.collected import collected
from tests.support.replication.world import KEY, SimPeers, error_of
from tests.support.waiting import until


@BYTES
@pytest.mark.parametrize("through", ["an owner", "a stranger"])
def test_owners_that_have_a_chunk_get_a_reference_and_no_bytes(data: bytes, through: str) -> None:
    """Goal: adding a reference to a stored chunk sends none of its bytes, whichever peer coordinates it."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        *owners, stranger = owners_first(stores, name_of(data))
        name = await owners[0].put(data)
        await until(lambda: holding(stores, data) == 3)
        by = owners[0] if through == "an owner" else stranger
        with world.lost(BULK, STORE_CHUNK) as transfers:
            await by.chunks.refer(name, b"attempt2", b"there")
            await until(lambda: all(b"attempt2" in one.references(name) for one in owners))
        assert transfers.hits == 0
        assert by.chunks.counts["gets"] == 0 and by.lent == 0

    simulate_stores(scenario, peers=4)


@BYTES
def test_one_owner_without_the_chunk_gets_a_hint(data: bytes) -> None:
    """Goal: a reference needs a majority of owners that hold the chunk. A third owner that lacks it or is away gets a
    hint."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        world.isolate(c.peer)
        name = await a.put(data)
        await until(lambda: a.chunks.hints.counts["kept"] == 1)
        world.join_up()
        with world.lost(BULK, STORE_CHUNK) as transfers:
            await a.chunks.refer(name, b"attempt2", b"there")
            await until(lambda: a.chunks.hints.counts["kept"] == 2)
            world.isolate(c.peer)
            await a.chunks.refer(name, b"attempt3", b"there")
            await until(lambda: a.chunks.hints.counts["kept"] == 3)
        assert transfers.hits == 0
        assert a.references(name) == b.references(name) == [b"attempt1", b"attempt2", b"attempt3"]

    simulate_stores(scenario)


@BYTES
def test_adding_a_reference_copies_the_chunk_if_too_few_owners_hold_it(data: bytes) -> None:
    """Goal (P2): if only one of three owners holds the chunk, it is copied until two have chunk and reference. If that is
    not possible the call raises Unavailable."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        first, second, third, stranger = owners_first(stores, name_of(data))
        name = await first.put(data)
        await until(lambda: holding(stores, data) == 3)
        for store in (second, third):
            extent = store.chunks.store.find(name)
            assert extent is not None
            store.chunks.store.quarantine(name, extent)
        await until(lambda: holding(stores, data) == 1)
        await stranger.chunks.refer(name, b"attempt2", b"there")
        assert sum(one.holds(name) and b"attempt2" in one.references(name) for one in stores) >= 2
        for store in (first, second, third):
            world.isolate(store.peer)
        assert isinstance(await error_of(stranger.chunks.refer(name, b"attempt3", b"there")), Unavailable)

    simulate_stores(scenario, peers=4)


BATCH = [b"chunk %d " % number * 20 for number in range(300)]
"""More chunks than one message names."""


async def stored_by(*stores: Store) -> list[bytes]:
    """Store the chunks of BATCH on all three owners. Return their names."""
    names = [await stores[0].put(data) for data in BATCH]
    await until(lambda: all(holding(stores, data) == 3 for data in BATCH))
    return names


def referring(stores: tuple[Store, ...], name: bytes, attempt: bytes) -> int:
    return sum(attempt in store.references(name) for store in stores)


def test_many_references_are_sent_and_committed_in_batches() -> None:
    """Goal: references to 300 chunks take two messages to each other owner and two commits there, and send no bytes."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        names = await stored_by(*stores)
        commits = stores[1].rows.sequence
        with world.lost(BULK, STORE_CHUNK, ADD_REF) as others, world.when(lambda: None, ADD_REFS) as batches:
            await stores[0].chunks.refer_all([*names, names[0]], b"attempt2", b"there")
            await until(lambda: all(referring(stores, name, b"attempt2") == 3 for name in names))
        assert (others.hits, batches.hits) == (0, 4), "the third owner is the sender itself"
        assert stores[1].rows.sequence == commits + 2
        assert stores[0].chunks.hints.counts["kept"] == 0

    simulate_stores(scenario)


@pytest.mark.parametrize("away", ["silent", "believed dead"])
def test_an_owner_that_is_away_gets_a_hint_for_each_reference_of_a_batch(away: str) -> None:
    """Goal: many references succeed with one of three owners away, and a hint is kept for each of them."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        names = await stored_by(a, b, c)
        world.isolate(c.peer)
        if away == "believed dead":
            world.network.doubted.add((a.peer.id, c.peer.id))
        await a.chunks.refer_all(names, b"attempt2", b"there")
        assert all(referring((a, b), name, b"attempt2") == 2 for name in names)
        await until(lambda: a.chunks.hints.counts["kept"] == len(names))

    simulate_stores(scenario)


def test_a_batch_of_references_copies_only_the_chunks_that_too_few_owners_hold() -> None:
    """Goal (P2): of many chunks two of three owners have lost one. Only its bytes are sent again. Without a majority the
    whole call raises Unavailable."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        names = await stored_by(a, b, c)
        for store in (b, c):
            extent = store.chunks.store.find(names[7])
            assert extent is not None
            store.chunks.store.quarantine(names[7], extent)
        await until(lambda: holding((a, b, c), BATCH[7]) == 1)
        with world.when(lambda: None, BULK, STORE_CHUNK) as transfers:
            await a.chunks.refer_all(names, b"attempt2", b"there")
        assert 1 <= transfers.hits <= 2
        assert all(referring((a, b, c), name, b"attempt2") >= 2 for name in names)
        assert holding((a, b, c), BATCH[7]) >= 2
        world.isolate(a.peer)
        assert isinstance(await error_of(a.chunks.refer_all(names, b"attempt3", b"there")), Unavailable)

    simulate_stores(scenario)


def test_many_references_wait_for_a_commit_under_way() -> None:
    """Goal (CHUNK-2, CHUNK-7): an owner answers a request for many references only after the pending commit of one of the
    chunks."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        there = await a.put(LARGE)
        await until(lambda: a.holds(there))
        a.peer.rows.traits.commit_s = 0.3
        put = asyncio.ensure_future(a.put(SMALL))
        await until(lambda: a.files.states(name_of(SMALL)) == ["synced"])
        names = [there, name_of(SMALL), b"n" * 32]
        answer = a.peer.ask(ADD_REFS, names, b"attempt2", b"back")
        assert not answer.done()
        assert await answer == (OK, [True, True, False])
        assert all(b"attempt2" in a.references(name) for name in names[:2])
        await put

    simulate_stores(scenario)


@pytest.mark.parametrize("content", [LARGE, MANIFESTED], ids=["chunks", "manifests"])
def test_a_put_that_moves_to_a_new_bucket_moves_no_bytes(content: bytes) -> None:
    """Goal: if a bucket is deleted and created again during a put, the put refers to the chunks that it has stored and sends
    none twice."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        here, there = (bare_objects(one.peer.replica, one.chunks, one.pool) for one in (a, b))
        await here.buckets.create("bucket")
        await there.buckets.delete("bucket")
        await there.buckets.create("bucket")
        with world.when(lambda: None, BULK, STORE_CHUNK) as transfers:
            await here.put("bucket", b"key", Body(content), size=len(content), content_type="text/plain")
            chunks = -(-len(content) // here.chunk_bytes)
            manifests = -(-chunks * 32 // here.chunk_bytes) if chunks > 64 else 0
            await until(lambda: a.lent == 0)
        assert transfers.hits <= 2 * (chunks + manifests), "each went to the two others, once"

    simulate_stores(scenario)


@pytest.mark.parametrize("failing", ["the first put", "its move to the new bucket"])
def test_all_references_and_chunks_of_a_failed_put_are_removed(failing: str) -> None:
    """Goal: a large put fails because its bucket is gone, or while it moves to the new bucket of that name. All its chunks
    are removed soon, also those that its manifests list."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        here = bare_objects(a.peer.replica, a.chunks, a.pool, garbage=peers[0].garbage)
        there = bare_objects(b.peer.replica, b.chunks, b.pool)
        await here.buckets.create("bucket")
        await there.buckets.delete("bucket")
        if failing != "the first put":
            await there.buckets.create("bucket")
            _fail_at_reference(a, 40)
        content = MANIFESTED
        error = await error_of(
            here.put("bucket", b"key", Body(content), size=len(content), content_type="text/plain")
        )
        assert isinstance(error, AtollError)
        assert len(a.peer.disk.tables["refs"]) > 64
        await until(lambda: not any(one.store.peer.disk.tables["refs"] for one in peers), 60)
        await until(lambda: not any(one.store.peer.disk.tables["chunks"] for one in peers), 60)

    simulate_stores(scenario)


def _fail_at_reference(store: Store, number: int) -> None:
    """Have `refer_all` add only the first `number` references and then raise Unavailable."""
    refer = store.chunks.refer_all

    async def failing(names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        await refer(names[:number], attempt, back)
        raise Unavailable("no majority")

    store.chunks.refer_all = failing  # type: ignore[method-assign]


@pytest.mark.parametrize("kind", [0, MANIFEST], ids=["chunks", "manifests"])
def test_chunks_of_a_failed_put_stay_while_a_head_may_name_them(kind: int) -> None:
    """Goal (GARBAGE-1): a put whose outcome was unknown turns out to have succeeded. None of its chunks is removed."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        peers = collected(a, b, c, walks=False)
        with a.peer.replica.attempts.one() as attempt:
            listed = await peers[0].put(b"listed" * 100, attempt)
            manifest = await peers[0].put(listed, attempt)
        await until(lambda: a.lent == 0)
        names = manifest if kind == MANIFEST else listed
        world.isolate(a.peer)
        peers[0].garbage.failed(attempt, KEY, names, kind)
        await asyncio.sleep(5)
        assert peers[0].garbage.queue() == 1, "nobody could be asked: it is asked again"
        assert await peers[1].name(attempt) is None
        world.join_up()
        await until(lambda: peers[0].garbage.queue() == 0, 60)
        await asyncio.sleep(5)
        assert all(one.store.holds(name) for one in peers for name in (listed, manifest))

    simulate_stores(scenario)
