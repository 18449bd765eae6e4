"""Directed runs in which a fault strikes while the chunks of a put are written and not confirmed (CONFIRM-3, CONFIRM-4)."""

import asyncio
from collections.abc import Awaitable, Callable

from peer.replication.messages import CONFIRM
from ring.changes import drained
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.network import LOST
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.codeschedules import Stage
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.world import ObjectWorld

Fault = Callable[[Stage], Awaitable[None]]
CHUNKS = 6


class _HeldBody:
    """A body whose last chunk waits for `resumed`."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.resumed = asyncio.Event()

    def holds_buffer(self, yes: bool) -> None:
        pass

    async def read(self, *, few: bool = False) -> bytes:
        if len(self._data) == CHUNK_BYTES:
            await self.resumed.wait()
        piece, self._data = self._data[:CHUNK_BYTES], self._data[CHUNK_BYTES:]
        return piece


async def put_across(world: ObjectWorld, fault: Fault | None = None, outcome: str = linear.OK) -> None:
    """Put through the first peer, with the fault in mid-put. All peers lose their power as soon as it is answered."""
    stage = Stage(world)
    if world.cluster.coding:
        await stage.set_code("2+2")
    world.values["v1"], start_s = world.rng.randbytes(CHUNKS * CHUNK_BYTES), world.loop.time()
    body = _HeldBody(world.values["v1"])
    asking = world.ask(
        "c1",
        stage.peers[0],
        "k0",
        lambda store: store.objects.put(BUCKET, b"k0", body, size=None, content_type="v1"),
    )
    put = world.loop.create_task(asking)
    await asyncio.sleep(0.5)
    if fault is not None:
        await fault(stage)
    body.resumed.set()
    ended, _, error = await put
    assert ended == outcome, f"the put ended as {ended}: {error}"
    world.history.append(
        linear.Op("c1", linear.PUT, "k0", start_s, world.loop.time(), ended, "v1", None, None)
    )
    world.cluster.network.answer_rule = None
    for peer in stage.peers:
        if peer.running and ended == linear.OK:
            peer.restart()


async def one_dies(stage: Stage) -> None:
    stage.peers[1].crash()


async def others_restart(stage: Stage) -> None:
    await asyncio.gather(*map(stage.restart, stage.peers[1:]))


async def one_restarts(stage: Stage) -> None:
    await stage.restart(stage.peers[1])


async def coordinator_restarts(stage: Stage) -> None:
    await stage.restart(stage.peers[0])


async def one_fills_up(stage: Stage) -> None:
    stage.peers[1].disk.full = True


async def answers_are_lost(stage: Stage) -> None:
    lossy = stage.peers[1].id
    stage.cluster.network.answer_rule = lambda *call: LOST if lossy in call and CONFIRM in call else None


async def one_leaves(stage: Stage) -> None:
    assert await stage.change(lambda base: drained(base, stage.peers[1].id, leave=True))


async def code_changes(stage: Stage) -> None:
    await stage.set_code("off" if stage.cluster.coding else "2+1")


SURVIVED = (one_dies, one_restarts, one_fills_up, answers_are_lost, one_leaves, code_changes)
"""The faults that fail no request."""
