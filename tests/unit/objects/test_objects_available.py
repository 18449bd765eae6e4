"""Goal (P9): operations of several steps succeed on a busy key, and while settings or the ring change."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from atoll.errors import NotFound
from peer.objects.heads import ENABLED, NULL, SUSPENDED
from peer.replication.agreement.proposals import renumbered
from peer.replication.messages import ACCEPT
from tests.support.objects.world import Body, objects_of, put
from tests.support.replication.chunks import simulate_stores
from tests.support.replication.world import error_of

KEY, CHUNKED = b"key", bytes(30_000)


def simulate(scenario, versions=True):
    async def run(world, *stores):
        gateways = [objects_of(store) for store in stores]
        await gateways[0].buckets.create("bucket", 2)
        if versions:
            await gateways[0].buckets.set_versioning("bucket", ENABLED)
        await scenario(world, *gateways)

    simulate_stores(run)


async def count_versions(objects):
    return len((await objects.versions("bucket")).entries)


@asynccontextmanager
async def overwritten(objects):
    async def write():
        while is_running:
            await put(objects, KEY, b"small")

    is_running, writer = True, asyncio.ensure_future(write())
    yield
    is_running = False
    await writer


def test_each_of_many_writers_adds_one_version():
    async def scenario(world, *gateways):
        await asyncio.gather(*(put(objects, KEY, CHUNKED) for objects in gateways * 10))
        assert await count_versions(gateways[0]) == 30

    simulate(scenario)


async def large_put(objects):
    await put(objects, KEY, CHUNKED)


async def retag(objects):
    assert (await objects.retag("bucket", KEY, {"a": "b"})).tags == {"a": "b"}


async def miss_null_version(objects):
    assert isinstance(await error_of(objects.find("bucket", KEY, version=NULL)), NotFound)


async def upload_in_parts(objects):
    upload = await objects.multipart.begin("bucket", KEY, content_type="x/y")
    await objects.multipart.put_part("bucket", KEY, upload, 1, Body(CHUNKED), size=len(CHUNKED))
    assert (await objects.multipart.complete("bucket", KEY, upload, None)).upload


@pytest.mark.parametrize("operation", [large_put, retag, miss_null_version, upload_in_parts])
def test_a_distant_gateway_is_not_starved_by_a_near_writer(operation):
    async def scenario(world, a, b, c):
        await put(a, KEY, b"first")
        with world.late(0.08, sender=world.peers[2]):
            async with overwritten(a):
                await operation(c)

    simulate(scenario, versions=operation is not upload_in_parts)


@pytest.mark.parametrize("is_seen", [False, True])
def test_a_put_that_meets_new_settings_halfway_is_made_once(is_seen):
    async def scenario(world, a, b, c):
        with world.late(1.0, ACCEPT, sender=world.peers[0]):
            writer = asyncio.ensure_future(put(a, KEY, b"mine"))
            await asyncio.sleep(0.3)
        await b.rights.change("bucket", {"note": "new"})
        if not is_seen:
            with world.lost(to=world.peers[0]):
                await put(b, KEY, b"other")
        assert not writer.done()
        await writer
        assert (await c.find("bucket", KEY)).inline == b"mine"
        assert await count_versions(c) == (1 if is_seen else 2)

    simulate(scenario)


def test_changes_of_settings_at_the_same_time_all_take_effect():
    async def scenario(world, *gateways):
        a = gateways[0]
        changes = [objects.rights.change("bucket", {str(at): ""}) for at, objects in enumerate(gateways * 4)]
        async with overwritten(a):
            await asyncio.gather(*changes, *(g.buckets.set_versioning("bucket", SUSPENDED) for g in gateways))
        bucket, rights = await a.rights.judging("bucket")
        assert len(rights) == 12 and bucket.versioning == SUSPENDED
        await asyncio.sleep(1)
        owner = world.peers[0]
        assert sum(b"rights-" in row and bool(owner.holds(row)) for row in owner.disk.tables["rows"]) == 1

    simulate(scenario)


def test_a_small_chunk_is_stored_although_its_owners_have_a_newer_epoch():
    async def scenario(world, a, b, c):
        newer = renumbered(world.peers[0].replica.epoch)
        for peer in world.peers[1:]:
            await peer.replica.epochs.install(newer)
        await put(a, KEY, CHUNKED)
        assert (await b.find("bucket", KEY)).head.size == len(CHUNKED)

    simulate(scenario)
