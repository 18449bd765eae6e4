"""The operator's limit on background bytes between machines (WORK-7)."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from peer.base.jobs.bandwidth import Bandwidth
from peer.replication import messages
from peer.replication.healing.chunksync import AT_ONCE
from peer.replication.healing.ratelimit import RETRY_S
from ring.changes import drained
from tests.support.effort import only
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.objects.clients import CHUNK_BYTES

CHUNKS = 24
SCALE = 1000
CHUNK_S = 8
"""At the limit; longer than the deadlines of messages."""
LIMIT = SCALE * CHUNK_BYTES // CHUNK_S


@pytest.fixture(autouse=True)
def _large_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated chunks are hardly larger than their rows."""
    pay = Bandwidth.pay

    async def scaled(self: Bandwidth, size: float, members: list[str], **options: Any) -> None:
        await pay(self, size if options.get("rows") else SCALE * size, members, **options)

    monkeypatch.setattr(Bandwidth, "pay", scaled)


async def limit(cluster: Repairing, bytes_per_s: int, by: SimPeer | None = None) -> None:
    rate_limit, members = (
        cluster.healing(by or cluster.living[0]).rate_limit,
        [one.id for one in cluster.peers],
    )
    await cluster.on(by or cluster.living[0], lambda _: rate_limit.set(bytes_per_s, members))


def obeyed(cluster: Repairing) -> set[int]:
    return {cluster.healing(peer).info()["bytes_per_s"] for peer in cluster.living}


def held(peer: SimPeer) -> int:
    return len(peer.disk.extents)


async def time_until(cluster: Repairing, holds: Callable[[], object]) -> float:
    began_s, end_s = cluster.world.loop.time(), cluster.world.loop.time() + 3000
    while not holds():
        assert cluster.world.loop.time() < end_s
        await asyncio.sleep(1.0)
    return cluster.world.loop.time() - began_s


def test_a_peer_that_was_away_catches_up_at_the_limit_until_it_is_lifted() -> None:
    async def scenario(cluster: Repairing) -> None:
        away = cluster.peers[2]
        await limit(cluster, LIMIT)
        await cluster.stop(away)
        await cluster.fill(CHUNKS)
        await cluster.start(away)
        await asyncio.sleep(5 * CHUNK_S)
        assert held(away) in (5, 6), "one chunk at a time"
        assert cluster.healing(away).info()["throttled"]
        workers = {one["name"]: one["slowed_by"] for one in cluster.healing(away).info()["workers"]}
        assert "between machines" in workers["anti-entropy"] and not workers["scrub"]
        began_s = cluster.world.loop.time()
        await cluster.put()
        await cluster.check()
        assert cluster.world.loop.time() - began_s < CHUNK_S / 2, "clients do not wait"
        await limit(cluster, 0)
        assert await time_until(cluster, lambda: held(away) == CHUNKS + 1) < 5
        assert "throttled" not in cluster.healing(away).info()

    simulate(scenario, 3, None)


def test_paused_hints_begin_no_further_chunk() -> None:
    async def scenario(cluster: Repairing) -> None:
        away = cluster.peers[2]
        await limit(cluster, LIMIT)
        await cluster.pause(away, worker="anti-entropy")
        await cluster.stop(away)
        await cluster.fill(CHUNKS // 2)
        await cluster.start(away)
        await time_until(cluster, lambda: held(away))
        await cluster.healing(away).workers.pause(["hints"])
        before = held(away)
        await asyncio.sleep(4 * CHUNK_S)
        assert held(away) == before < CHUNKS // 2
        await limit(cluster, 0)
        await cluster.healing(away).workers.resume(["hints"])
        assert await time_until(cluster, lambda: held(away) == CHUNKS // 2) < 30

    simulate(scenario, 3, None)


def test_the_last_limit_wins_and_survives_restarts_and_joins() -> None:
    async def scenario(cluster: Repairing) -> None:
        first, second, _ = cluster.peers
        assert not cluster.sent[messages.RATE], "without a limit nothing is sent"
        await cluster.stop(first)
        ahead = messages.Rate(0, 2**62, 7000)  # as from a peer whose clock was wrong
        cluster.replica(second).send(second.id, ahead, 5.0, lambda _: None)
        await cluster.until(lambda: obeyed(cluster) == {7000})
        await cluster.start(first)
        await limit(cluster, 5000, first)
        assert obeyed(cluster) == {5000}
        await cluster.stop(*cluster.peers)
        for peer in cluster.peers:
            peer.start()
        await cluster.until(lambda: len(cluster.living) == 3)
        await cluster.start(cluster.cluster.add())
        await cluster.until(lambda: obeyed(cluster) == {5000} and cluster.cluster.whole)
        await asyncio.sleep(10)
        before = cluster.sent[messages.RATE]
        await asyncio.sleep(20)
        assert cluster.sent[messages.RATE] == before

    simulate(scenario, 3, None)


def test_a_peer_that_starts_just_after_it_missed_the_limit_is_told_at_once() -> None:
    """As a new member does: the others learn of it from the ring, before it listens."""

    async def scenario(cluster: Repairing) -> None:
        first, _, late = cluster.peers
        late.crash()
        cluster.replica(first).send(first.id, messages.Rate(0, 1, LIMIT), 5.0, lambda _: None)
        await asyncio.sleep(0.5)
        await cluster.start(late)
        await cluster.until(lambda: obeyed(cluster) == {LIMIT}, RETRY_S / 4)

    simulate(scenario, 3, None)


@pytest.mark.parametrize("remote", only([1], [0, 2]))
def test_a_rebuilt_fragment_costs_those_read_from_other_machines(remote: int) -> None:
    async def scenario(cluster: Repairing) -> None:
        names, peer = await cluster.fill(CHUNKS // 2), cluster.peers[0]
        bandwidth = cluster.replica(peer).throttle.bandwidth
        bandwidth.is_remote = [one.id for one in cluster.peers[1 : 1 + remote]].__contains__
        await limit(cluster, LIMIT)
        for name in names:
            cluster.erase(peer, cluster.key(peer, name), "fragments", "fragment_refs")
        for partition in range(1 << cluster.epoch.partition_power):
            cluster.healing(peer).fragment_dataset.digests.drop(partition)
        cluster.healing(peer).anti_entropy.start()
        took_s = await time_until(cluster, lambda: cluster.whole(names))
        each_s = CHUNK_S * remote / 2
        assert each_s * (len(names) - AT_ONCE - 1) <= took_s <= 1.2 * each_s * len(names) + 5

    simulate(scenario)


@pytest.mark.slow
def test_the_coder_pays_for_what_it_sends() -> None:
    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(CHUNKS)
        await limit(cluster, LIMIT)
        await cluster.set_code("2+1")
        took_s = await time_until(
            cluster,
            lambda: not any(cluster.coder(one).queue() for one in cluster.peers) and cluster.whole(names),
        )
        assert took_s > CHUNK_S * CHUNKS / 3 / 2
        assert cluster.count("sent_bytes") < 1.5 * 1.5 * CHUNKS * CHUNK_BYTES, (
            "waiting makes it send little twice"
        )
        await cluster.check()

    simulate(scenario, 3, None)


@pytest.mark.slow
def test_a_change_of_the_ring_ends_under_a_limit() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, leaving = await cluster.fill(CHUNKS), cluster.peers[3]
        await limit(cluster, LIMIT)
        await cluster.change(lambda base: drained(base, leaving.id))
        await time_until(cluster, lambda: cluster.epoch.kind == "final")
        await time_until(cluster, cluster.reports_nothing)
        assert all(held(peer) == len(names) for peer in cluster.peers[:3])

    simulate(scenario, 4, None)


@pytest.mark.slow
def test_the_time_left_follows_the_limit_and_a_pause_stops_the_traffic() -> None:
    async def scenario(cluster: Repairing) -> None:
        away, count = cluster.peers[2], 600
        await limit(cluster, 8 * LIMIT)
        await cluster.stop(away)
        for _ in range(count // 30):
            await cluster.fill(30)
        await cluster.start(away)
        healing = cluster.healing(away)
        await healing.workers.pause(["hints"])
        for each_s in (1.0, 2.0):
            await limit(cluster, int(LIMIT * CHUNK_S / each_s))
            await asyncio.sleep(80 * each_s)
            await time_until(cluster, healing.anti_entropy.queue_s)
            assert healing.anti_entropy.queue_s() == pytest.approx((count - held(away)) * each_s, rel=0.4)
        await healing.workers.pause(["anti-entropy"])
        await asyncio.sleep(60)
        before = held(away)
        await asyncio.sleep(30)
        assert held(away) == before < count
        await healing.workers.resume(["anti-entropy"])
        await limit(cluster, 0)
        await time_until(cluster, lambda: held(away) == count)

    simulate(scenario, 3, None)
