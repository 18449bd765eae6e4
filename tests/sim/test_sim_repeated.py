"""Requests that are repeated after their version was replaced. Seed 107 of the simulator of objects met the first."""

import asyncio
from unittest.mock import AsyncMock, patch

import pytest

from peer.objects.heads import ENABLED, SUSPENDED
from peer.objects.multipart.uploads import Multipart
from tests.support.objects.tended import UpkeepPeers
from tests.support.replication.chunks import simulate_stores
from tools.lab.sim.objects.version_clients import VERSIONED
from tools.lab.sim.objects.whole_peer import ISSUED, Body
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, run_object_seed


def problems_of_a_repeated_completion(versioning: int) -> list[str]:
    async def schedule(world: ObjectWorld) -> None:
        peer, clients = world.cluster.peers[0], world.versions
        objects = world.stores[peer.name].objects
        await peer.request(lambda: objects.buckets.set_versioning(VERSIONED, versioning))

        async def complete_twice(key, data, content_type, _, issued):
            multipart = objects.multipart
            upload = await multipart.begin(VERSIONED, key, content_type=content_type)
            await multipart.put_part(VERSIONED, key, upload, 1, Body(data, world.rng), size=len(data))
            ISSUED.set(issued)
            with patch.object(Multipart, "_end", AsyncMock()):  # as if its peer died
                await multipart.complete(VERSIONED, key, upload, None)
            await clients.read("other", peer, "v0")
            await clients.put("other", peer, "v0")
            return await multipart.complete(VERSIONED, key, upload, None)

        clients.uploads.put = complete_twice
        await clients.put_in_parts("first", peer, "v0")

    return run_object_seed(107, ObjectOptions(peers=1, schedule=schedule)).problems


@pytest.mark.parametrize("versioning", [SUSPENDED, ENABLED], ids=["its version is gone", "it is kept"])
def test_a_repeated_completion_is_one_write(versioning: int) -> None:
    assert problems_of_a_repeated_completion(versioning) == []


def test_the_judge_notices_a_completion_that_overlooks_its_version() -> None:
    with patch("peer.objects.multipart.completion.made_by", AsyncMock(return_value=None)):
        assert "P3 broken" in problems_of_a_repeated_completion(ENABLED)[0]


@pytest.mark.parametrize("way", ["put", "copy", "delete"])
@pytest.mark.parametrize("replaced", [False, True])
def test_a_repeated_request_names_the_version_that_it_has_made(way: str, replaced: bool) -> None:
    async def scenario(world, *stores) -> None:
        it, operation = UpkeepPeers(world, stores), b"12345678"
        await it.a.buckets.create("bucket", 1)
        await it.a.buckets.set_versioning("bucket", ENABLED)
        await it.put(b"key")
        source = await it.a.find("bucket", b"key")

        async def request() -> str:
            if way == "put":
                return await it.put(b"key", operation=operation)
            if way == "copy":
                return (await it.a.copies.copy(source, "bucket", b"key", operation=operation)).version
            return (await it.a.delete("bucket", b"key", operation=operation)).version

        first = await request()
        await asyncio.sleep(1)  # a marker moves into history
        if replaced:
            await it.put(b"key", b"newer")
        assert await request() == first

    simulate_stores(scenario)
