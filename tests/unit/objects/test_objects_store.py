"""Object operations over registers and chunks, on virtual time, with messages that are lost at chosen moments."""

import asyncio
from contextlib import nullcontext

import pytest

from atoll.errors import NotFound, UnknownOutcome
from peer.objects.conditions import Conditions
from peer.objects.heads import INLINE
from peer.objects.listing import list_objects
from peer.replication.chunks.rows import decode_reference
from peer.replication.keys import GATE
from peer.replication.messages import ACCEPT
from peer.replication.registers.shard_gates import ShardGateRefused
from tests.support.bare_parts import bare_objects
from tests.support.objects.world import MANIFESTED, Body, objects_of, put, whole
from tests.support.replication.chunks import LARGE, Store, simulate_stores
from tests.support.replication.datasets import watch
from tests.support.replication.world import POWER, SimPeers
from tests.support.waiting import until


@pytest.mark.parametrize("before", ["never written", "deleted"])
def test_a_put_with_an_unknown_outcome_does_not_surface_after_a_delete(before: str) -> None:
    """Goal: a put with an unknown outcome reached one owner. After a delete that found no object was acknowledged, no read
    or repair ever makes that put visible."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        objects = {store: objects_of(store) for store in (a, b, c)}
        await objects[a].buckets.create("bucket")
        if before == "deleted":
            await put(objects[b], b"key", b"older")
            assert (await objects[b].delete("bucket", b"key")).existed
        with (
            world.lost(ACCEPT, sender=a.peer, to=b.peer),
            world.lost(ACCEPT, sender=a.peer, to=c.peer),
            pytest.raises(UnknownOutcome),
        ):
            await put(objects[a], b"key", b"in doubt")
        world.isolate(a.peer)
        assert not (await objects[b].delete("bucket", b"key")).existed
        world.join_up()
        for store in (a, c, b):
            with pytest.raises(NotFound):
                await objects[store].find("bucket", b"key")

    simulate_stores(scenario)


@pytest.mark.parametrize("content", [b"small", LARGE, MANIFESTED], ids=["inline", "chunks", "manifests"])
def test_a_put_by_a_peer_that_remembers_the_old_bucket_reaches_the_new_one(content: bytes) -> None:
    """Goal: a bucket was deleted and created again through another gateway. A put by a gateway that has the old one cached
    goes into the new bucket, and its chunks refer to the object there. If the bucket was only deleted, the put raises
    NotFound."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        told = Told()
        here, there = bare_objects(a.peer.replica, a.chunks, a.pool, garbage=told), objects_of(b)
        await here.buckets.create("bucket")
        await put(here, b"old", b"known here")
        await there.delete("bucket", b"old")
        await there.buckets.delete("bucket")
        bucket, _ = await there.buckets.create("bucket")
        await put(here, b"key", content)
        found = await there.find("bucket", b"key")
        read = b"".join([part async for part in whole(there, found)])
        assert read == content
        references = [
            row for row in c.peer.disk.tables["refs"].items() if row[0].endswith(found.head.attempt)
        ]
        back = bucket.objects(POWER).row_key(b"key")
        assert bool(references) == (found.head.kind != INLINE)
        assert {decode_reference(key, row) for key, row in references} <= {back}
        assert [attempt == found.head.attempt for attempt in told.failed_attempts] == (
            [False] if references else []
        )
        await there.delete("bucket", b"key")
        await there.buckets.delete("bucket")
        with pytest.raises(NotFound):
            await put(here, b"key", content)

    simulate_stores(scenario)


@pytest.mark.parametrize("content", [b"small", LARGE], ids=["inline", "chunks"])
@pytest.mark.parametrize("anew", ["after the stray head is everywhere", "before"])
def test_a_stray_head_of_a_deleted_bucket_is_invisible_in_the_recreated_bucket(
    content: bytes, anew: str
) -> None:
    """Schedule: a put with an unknown outcome left its head on one owner, which is cut off while the bucket is deleted.
    Later, anti-entropy copies the head to all owners, behind closed gates. A new bucket of the same name has another id, and
    so other row keys and gates: no gateway finds or lists the object there, and a put of the same key creates it."""

    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        objects = {store: objects_of(store) for store in (a, b, c)}
        old, _ = await objects[a].buckets.create("bucket", 1)
        await put(objects[c], b"known", b"so that it remembers the bucket")
        await objects[c].delete("bucket", b"known")
        with (
            world.lost(ACCEPT, sender=a.peer, to=b.peer),
            world.lost(ACCEPT, sender=a.peer, to=c.peer),
            pytest.raises(UnknownOutcome),
        ):
            await put(objects[a], b"key", content)
        stray = old.objects(POWER).row_key(b"key")
        world.isolate(a.peer)
        await objects[b].buckets.delete("bucket")
        new = (await objects[b].buckets.create("bucket", 1))[0] if anew == "before" else None
        assert [one.peer.holds(stray) is not None for one in (a, b, c)] == [True, False, False]
        world.join_up()
        running = [watch(store.peer, {one.peer.id for one in (a, b, c)})[1] for store in (a, b, c)]
        await until(lambda: all(one.peer.holds(stray) for one in (a, b, c)), 600)
        await until(lambda: any(worker.detail["differed"] for worker in running[1:]), 10)
        new = new or (await objects[b].buckets.create("bucket", 1))[0]
        assert new.id != old.id
        for store in (a, c, b):
            with pytest.raises(NotFound):
                await objects[store].find("bucket", b"key")
            listing = await list_objects(
                objects[store], store.peer.replica, "bucket", prefix=b"", delimiter=b"", after=b"", limit=10
            )
            assert not listing.objects
            with pytest.raises(ShardGateRefused, match="closed"):
                await store.peer.replica.registers.read(stray, gate=old.generation)
        first = Conditions(if_none_match=frozenset("*"))
        await objects[c].put(
            "bucket", b"key", Body(b"new"), size=3, content_type="text/plain", conditions=first
        )
        assert (await objects[a].find("bucket", b"key")).inline == b"new"

    simulate_stores(scenario)


class Told:
    """Garbage collection that only records which attempts failed."""

    def __init__(self) -> None:
        self.failed_attempts: list[bytes] = []

    def replaced(self, attempt: bytes, names: bytes, kind: int) -> None: ...

    def failed(self, attempt: bytes, back: bytes, names: bytes, kind: int) -> None:
        self.failed_attempts.append(attempt)


@pytest.mark.parametrize("missed", ["opening", "closing"])
def test_a_bucket_is_listed_and_deleted_although_two_owners_missed_different_gates(missed: str) -> None:
    """Goal: a majority has each gate, but an owner with one outdated gate refuses to list any of its shards."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, others = objects_of(stores[0]), [store.peer for store in stores[1:]]
        registers, missing = objects._replica.registers, others[:] if missed == "opening" else []
        change, one_at_a_time = registers.change, asyncio.Lock()

        async def change_with_losses(key, judge, **options):
            async with one_at_a_time:
                with world.lost(ACCEPT, to=missing.pop()) if key[0] == GATE and missing else nullcontext():
                    return await change(key, judge, **options)

        def first_page(known):
            return objects._replica.scans.page(known.objects(POWER), b"", b"", 10, known.generation)

        registers.change = change_with_losses
        await objects.buckets.create("bucket", 2)
        assert not (await objects._writes.in_bucket("bucket", first_page)).entries
        await asyncio.sleep(1)
        missing += others if missed == "closing" else []
        await objects.buckets.delete("bucket")
        assert (await objects.buckets.list())[0] == []

    simulate_stores(scenario)
