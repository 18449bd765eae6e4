"""Directed schedules: they arrange violations that random faults seldom cause.

Each is a short sequence of events on three peers, and breaks a promise if, and only if, one safeguard is missing. The seed
decides which peer has which role, the keys and the exact times. `World` runs a schedule in place of clients and nemesis,
then heals, reads everything and judges as always.
"""

import asyncio

from peer.replication.messages import ACCEPT, PREPARE
from tools.lab.sim.cluster.peers import SimPeer, links_between
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.network import LOST
from tools.lab.sim.registers.world import World

Rules = dict[tuple[SimPeer, SimPeer, int], float]


def _cast(world: World) -> tuple[SimPeer, SimPeer, SimPeer]:
    """Choose a random peer for each of the roles A, B and C."""
    a, b, c = world.rng.sample(world.cluster.peers, 3)
    world.story.event("world", f"cast: A is {a.name}, B is {b.name}, C is {c.name}")
    return a, b, c


def _direct(world: World, rules: Rules) -> None:
    """From now on delay these requests (from, to, kind) by so many seconds, or drop them if the delay is LOST. Replaces
    all earlier rules."""
    table = {(sender.id, target.id, kind): delay_s for (sender, target, kind), delay_s in rules.items()}
    world.cluster.network.rule = lambda sender, target, kind: table.get((sender, target, kind))


def _prefer(world: World, who: SimPeer, over: SimPeer) -> None:
    """Make `who` believe `over` dead, so that it asks `over` last."""
    world.cluster.network.doubted.add((who.id, over.id))


async def forgotten_promise(world: World) -> None:
    """A and C create the same key. B promises C's ballot and restarts. Only then A's accept, which has a lower ballot,
    reaches B.

    If B has forgotten the promise, it accepts, and both creators are told that they succeeded.
    """
    a, b, c = _cast(world)
    rng, work, network = world.rng, world.workload, world.cluster.network
    network.noticed = 0.0
    _prefer(world, a, c)
    _prefer(world, c, a)
    late_s = 0.8 + 0.4 * rng.random()
    _direct(world, {
        (a, b, ACCEPT): late_s, (a, c, ACCEPT): LOST, (c, b, ACCEPT): late_s + 0.5, (c, a, PREPARE): LOST,
    })  # fmt: skip
    for key in work.keys[:2]:
        first = asyncio.create_task(work.operate("c1", a, linear.PUT_IF_ABSENT, key))
        await asyncio.sleep(0.02 + 0.02 * rng.random())
        second = asyncio.create_task(work.operate("c2", c, linear.PUT_IF_ABSENT, key))
        await asyncio.sleep(0.05)
        world.story.fault("crash", b.name, "forgets what it did not write down")
        b.crash()
        await asyncio.sleep(0.02)
        b.start()
        await asyncio.gather(first, second)


async def refused_by_a_ghost(world: World) -> None:
    """A's accept reaches only A itself. A create through B is refused because of it. Then A dies, and there is no object.

    The refusal is correct only after the value that it is based on was chosen.
    """
    a, b, c = _cast(world)
    work = world.workload
    _direct(world, {(a, b, ACCEPT): LOST, (a, c, ACCEPT): LOST})
    for key in work.keys[:2]:
        _prefer(world, b, c)
        ghost = asyncio.create_task(work.operate("c1", a, linear.PUT_IF_ABSENT, key, patience_s=1.0))
        await asyncio.sleep(0.03 + 0.03 * world.rng.random())
        await work.operate("c2", b, linear.PUT_IF_ABSENT, key)
        world.story.fault("crash", a.name, "takes what only it knows with it")
        a.crash()
        world.cluster.network.doubted.clear()
        await asyncio.sleep(0.001)  # after the refusal, not beside it
        await work.operate("c3", c, linear.GET, key)
        a.start()
        await ghost
        await _until_serving(a)


async def copy_of_a_disk(world: World) -> None:
    """A write is chosen by A and B. A comes back on an older copy of its disk, and B is cut off. A and C would be a majority
    that does not know the write, unless A is told that its disk is old."""
    a, b, c = _cast(world)
    work, network = world.workload, world.cluster.network
    key = work.keys[0]
    await work.operate("c1", a, linear.PUT, key)
    copy = a.disk.copy()
    a.restart()
    await _until_serving(a)
    _direct(world, {(a, c, ACCEPT): LOST})
    for other in work.keys:
        await work.operate("c1", a, linear.PUT, other)
    a.crash()
    right, a.disk = a.disk, copy
    world.story.fault("old disk", a.name, "comes back on a copy of its disk")
    a.doubtful = True
    a.start()
    await asyncio.sleep(1.0 + world.rng.random())
    network.cut |= links_between([b], (a, c))
    for other in work.keys:
        await work.operate("c2", c, linear.GET, other)
    network.cut.clear()
    a.crash()
    a.disk = right
    a.start()


async def seen_before_durable(world: World) -> None:
    """A put waits for slow disks, and readers ask for it. Then the power fails before the put is durable anywhere."""
    a, b, c = _cast(world)
    work = world.workload
    for key in work.keys[:3]:
        await work.operate("c1", a, linear.PUT, key)
        for peer in (a, b, c):
            peer.traits.stall, peer.traits.stall_s = 1.0, 3.0
        slow = asyncio.create_task(work.operate("c1", a, linear.PUT, key, patience_s=2.0))
        await asyncio.sleep(0.02)
        reads = [
            asyncio.create_task(work.operate(f"r{n}", peer, linear.GET, key))
            for n, peer in enumerate((a, b, c))
        ]
        await asyncio.sleep(0.02)
        world.story.fault("power loss", "world", "every machine at once")
        for peer in (a, b, c):
            peer.crash()
            peer.traits.stall, peer.traits.stall_s = 0.0, 0.0
            peer.start()
        await asyncio.gather(slow, *reads)
        for peer in (a, b, c):
            await _until_serving(peer)
        await work.operate("c2", b, linear.GET, key)


async def _until_serving(peer: SimPeer) -> None:
    """Wait, without a deadline, until the peer serves."""
    while not peer.serving:  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(0.02)
