"""A change of the ring waits for the records that were written before it (WRITE-4)."""

import asyncio
from collections.abc import Callable
from functools import partial
from unittest.mock import patch

from blake3 import blake3

from peer.replication.env import durable
from ring.changes import drained
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.cluster.peers import SimPeer


async def write(cluster: Repairing, peer: SimPeer) -> Callable[[], None]:
    """Write a chunk whose sync waits until the result is called."""
    store = cluster.store(peer).chunks.store
    with await store._pool.take(1) as lease:
        lease.fill(b"late")
        await durable(peer.env, partial(store.write, lease, blake3(b"late").digest(), bytes(20), bytes(20)))
    with patch.object(store._unsynced, "_sync") as delayed:
        store.flush(lambda: None)
    return partial(store._disk.sync, *delayed.call_args.args)


def test_a_member_leaves_only_after_its_flush() -> None:
    async def scenario(cluster: Repairing) -> None:
        peer = cluster.peers[-1]
        sync = await write(cluster, peer)
        await cluster.change(lambda base: drained(base, peer.id, leave=True))
        await asyncio.sleep(30)
        assert cluster.epoch.member(peer.id)
        sync()
        await cluster.until(lambda: not cluster.epoch.member(peer.id))

    simulate(scenario, 4, None)


def test_a_new_code_settles_only_after_the_flush() -> None:
    async def scenario(cluster: Repairing) -> None:
        peer = cluster.peers[-1]
        await cluster.fill(1)
        sync = await write(cluster, peer)
        await cluster.set_code("2+2")
        await asyncio.sleep(30)
        assert cluster.epoch.unsettled
        sync()
        await cluster.until(lambda: not cluster.epoch.unsettled)

    simulate(scenario, 4)
