"""Requests wait once for disks that spin up (SPIN-1 to SPIN-4). On virtual time."""

import asyncio
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest

from atoll.errors import Conflict, Unavailable
from peer.base.requestid import CURRENT
from peer.objects.conditions import Conditions
from peer.replication import messages
from peer.replication.spinup import MAX_WAIT_S
from peer.storage.monitor import MAX_WAKING_S
from tests.support.objects.world import Body, objects_of, put, whole
from tests.support.replication.chunks import CHUNK_BYTES, Store, simulate_stores
from tests.support.replication.world import KEY, Peer, SimPeers, error_of, simulate
from tools.lab.sim.machine.motor import gossip

SPIN_UP_S = 25.0
LARGE = b"".join(bytes([number]) * CHUNK_BYTES for number in range(8))


def spin_down(world: SimPeers, *peers: Peer, spin_up_s: float = SPIN_UP_S, cached: bool = True) -> None:
    """These disks, by default all, sleep. Each needs half a second more than the one before."""
    for at, peer in enumerate(peers or world.peers):
        motor = peer.rows.traits.motor
        motor.spin_down(spin_up_s + at / 2, cached=cached)
        peer.replica.spin_ups.own_disk = partial(motor.is_waking, peer.env)
    motors = {peer.id: peer.rows.traits.motor for peer in world.peers}
    gossip(motors, [peer.replica for peer in world.peers], world.now)


def woken(world: SimPeers) -> int:
    return sum(peer.rows.traits.motor.spin_ups for peer in world.peers)


@contextmanager
def one_wait(world: SimPeers) -> Iterator[None]:
    """The block is a client's request, and takes as long as one spin-up."""
    began_s, token = world.now, CURRENT.set("request")
    yield
    CURRENT.reset(token)
    assert SPIN_UP_S <= world.now - began_s < SPIN_UP_S + 8


@pytest.mark.parametrize("peers", [1, 2, 3, 9])
def test_an_upload_waits_once_and_needs_no_fallback_or_hint(peers: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = objects_of(stores[0])
        await objects.buckets.create("bucket")
        for store in stores:
            store.peer.hints = store.chunks.hints
        spin_down(world, cached=False)
        with one_wait(world):
            await put(objects, b"key", LARGE)
        await asyncio.sleep(60)
        assert stores[0].chunks.counts["fallbacks"] == 0
        assert not any(store.peer.disk.tables["hints"] for store in stores)

    simulate_stores(scenario, peers)


def test_a_download_and_a_listing_wait_once() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = objects_of(stores[0])
        await objects.buckets.create("bucket")
        await put(objects, b"key", LARGE)
        found = await objects.find("bucket", b"key")

        async def download() -> None:
            assert b"".join([piece async for piece in whole(objects, found)]) == LARGE

        async def look_up_and_download() -> None:
            await objects_of(stores[1]).find("bucket", b"key")
            await download()

        async def list_versions() -> None:
            await objects.versions("bucket")

        for request in (download, look_up_and_download, list_versions):
            await asyncio.sleep(60)
            spin_down(world, cached=False)
            with one_wait(world):
                await request()

    simulate_stores(scenario, 9)


def test_of_racing_creations_exactly_one_succeeds() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await objects_of(stores[0]).buckets.create("bucket")
        spin_down(world)

        def create(store: Store) -> Awaitable[Any]:
            free = Conditions(if_none_match=frozenset({"*"}))
            return objects_of(store).put("bucket", b"k", Body(b"x"), size=1, content_type="", conditions=free)

        with one_wait(world):
            results = await asyncio.gather(*map(create, stores * 2), return_exceptions=True)
        assert sum(isinstance(result, Conflict) for result in results) == 5
        assert sum(not isinstance(result, Exception) for result in results) == 1

    simulate_stores(scenario)


def test_cached_reads_wake_no_disk_and_background_work_only_its_own() -> None:
    async def scenario(world: SimPeers, a: Peer, *_: Peer) -> None:
        await a.put(b"one")
        await asyncio.sleep(1)
        spin_down(world)
        with world.late(0.7, messages.READ, messages.BALLOT):
            assert await a.get() == b"one"
        assert woken(world) == 0
        await a.put(b"two")
        assert woken(world) == 3

    simulate(scenario, 9)


def test_disks_in_use_are_never_asked() -> None:
    async def scenario(world: SimPeers, a: Peer, *_: Peer) -> None:
        with world.when(lambda: None, messages.WAKE) as wakes, world.late(0.7):
            await a.put(b"one")
            await a.get()
        assert wakes.hits == 0

    simulate(scenario)


@pytest.mark.parametrize("reads", [False, True])
def test_silent_owners_give_an_error_within_five_seconds(reads: bool) -> None:
    async def scenario(world: SimPeers, a: Peer, *_: Peer) -> None:
        owners = world.owners(KEY)
        coordinator = next(peer for peer in world.peers if peer not in owners)
        spin_down(world, cached=False)
        world.isolate(owners[0])
        world.isolate(owners[1])
        began_s = world.now
        assert type(await error_of(coordinator.get() if reads else coordinator.put(b"one"))) is Unavailable
        assert world.now - began_s < 5

    simulate(scenario, 4)


def test_a_disk_that_never_wakes_delays_only_the_first_write() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        spin_down(world, c, spin_up_s=800)
        began_s = world.now
        await a.put(b"one")
        await b.put(b"two")
        assert MAX_WAKING_S <= world.now - began_s < MAX_WAIT_S

    simulate(scenario)
