"""Goal (P9): a request succeeds although its own peer is paused in the middle of it."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count

import pytest

from atoll.errors import Unavailable
from peer.objects.events import WRITE_S, Announcement, place_in_row
from peer.objects.notifications import RULES, stored
from peer.replication.ballot import counter_of
from peer.replication.messages import SCAN, SEEK
from peer.replication.registers.turns import MAX_WAIT_S
from tests.support.replication.coder_world import BUCKET
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.objects.notified import RULE
from tools.lab.sim.objects.whole_peer import Body, Store

DELAY_S = 0.08
"""Of every message. It is longer than the last moment that an overdue round still grants."""
STEP_S = 0.07


async def put(cluster: Repairing, store: Store) -> None:
    data = cluster.world.rng.randbytes(600)
    await store.objects.put(BUCKET, b"key", Body(data, random.Random(0)), size=len(data), content_type="")


async def get(_: Repairing, store: Store) -> None:
    found = await store.objects.find(BUCKET, b"key")
    async for piece in store.objects.read(found, 0, found.head.size):
        piece.release()


async def listing(_: Repairing, store: Store) -> None:
    assert (await store.objects.versions(BUCKET)).entries


async def pause_at_each_step(
    cluster: Repairing, work: Callable[[Store], Awaitable[None]], pause_s: float, paused: int = 1
) -> None:
    """Repeat a request, and pause its peer a little later each time, until the request ends before the pause. Further
    `paused` peers stand for the disks of one machine; they resume a moment later."""
    peer = cluster.peers[0]
    for step in count(1):
        request = asyncio.create_task(peer.request(partial(work, cluster.store(peer)), 60.0))
        await asyncio.sleep(step * STEP_S)
        if request.done():
            assert step > 1
            return await request
        for one in cluster.peers[:paused]:
            one.pause()
        await asyncio.sleep(pause_s)
        for one in cluster.peers[:paused]:
            one.resume()
            await asyncio.sleep(STEP_S)
        await request
        await asyncio.sleep(3.0)


@pytest.mark.parametrize(
    ("work", "code"), [(put, None), (put, "2+1"), (get, None), (get, "2+1"), (listing, None)]
)
@pytest.mark.parametrize("others", ["one is frozen", "all are paused"])
def test_a_request_outlasts_a_pause(work, code, others):
    async def scenario(cluster: Repairing) -> None:
        await cluster.on(cluster.peers[0], partial(put, cluster))
        cluster.cluster.network.rule = lambda *_: DELAY_S
        if others == "one is frozen":
            cluster.peers[1].pause()
        await pause_at_each_step(cluster, partial(work, cluster), 6.0, 4 if others == "all are paused" else 1)

    simulate(scenario, 4, code)


@pytest.mark.parametrize("disk_s", [0.9, 2.0, 6.0])
def test_a_listing_that_waits_for_slow_disks_outlasts_a_pause(disk_s):
    """When the peer resumes, its timers may run before the answers that arrived meanwhile."""

    async def scenario(cluster: Repairing) -> None:
        await cluster.on(cluster.peers[0], partial(put, cluster))
        cluster.cluster.network.rule = lambda _, __, kind: disk_s if kind in (SCAN, SEEK) else DELAY_S
        peer = cluster.peers[0]
        for step in range(1, 36):
            request = asyncio.create_task(peer.request(partial(listing, cluster, cluster.store(peer)), 60.0))
            await asyncio.sleep(step * STEP_S)
            peer.pause()
            await asyncio.sleep(2.5)
            peer.resume()
            await request

    simulate(scenario, 4, None)


def test_a_late_event_is_announced_again(monkeypatch):
    """The sender relies on the age of an event's place, so a pause counts for that."""
    ages_s, write = [], Announcement._write

    async def note_age(self, *args):
        place = await write(self, *args)
        ages_s.append((self._env.wall_us() - counter_of(place_in_row(self._row))) / 1e6)
        return place

    async def notify(store: Store) -> None:
        known = await store.objects.buckets.find(BUCKET)
        await store.objects.buckets.set_more(known, RULES, stored([RULE]), obeyed=True)

    async def scenario(cluster: Repairing) -> None:
        await cluster.on(cluster.peers[0], notify)
        cluster.cluster.network.rule = lambda *_: DELAY_S
        await pause_at_each_step(cluster, partial(put, cluster), WRITE_S + 2)

    monkeypatch.setattr(Announcement, "_write", note_age)
    simulate(scenario, 3, None)
    assert max(ages_s) < WRITE_S


@pytest.mark.parametrize("work", [put, get, listing])
def test_without_a_majority_a_request_still_fails_soon_after_the_pause(work):
    async def scenario(cluster: Repairing) -> None:
        peer = cluster.peers[0]
        await cluster.on(peer, partial(put, cluster))
        for other in cluster.peers[1:]:
            other.pause()
        request = asyncio.create_task(peer.request(partial(work, cluster, cluster.store(peer)), 60.0))
        await asyncio.sleep(1.0)
        peer.pause()
        await asyncio.sleep(6.0)
        peer.resume()
        await asyncio.sleep(8.0)
        assert isinstance(request.exception(), Unavailable)

    simulate(scenario, 3, None)


def test_requests_that_wait_for_a_busy_key_outlast_a_long_pause():
    async def scenario(cluster: Repairing) -> None:
        async def puts(store: Store) -> None:
            await asyncio.gather(*(put(cluster, store) for _ in range(3)))

        cluster.cluster.network.rule = lambda *_: DELAY_S
        await pause_at_each_step(cluster, puts, MAX_WAIT_S + 5)

    simulate(scenario, 3, None)
