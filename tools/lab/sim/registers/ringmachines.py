"""Directed schedules for the rules about machines, which are zones of several peers. All need `evict_after_s`.

Each breaks a promise if, and only if, one rule is removed (`controls`).
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from peer.replication.healing.eviction import AGAIN_S
from peer.replication.messages import OK, Info
from ring.changes import Arrival, admitted
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.judges import linear
from tools.lab.sim.registers.world import World

WAIT_S = 40.0


async def one_of_three_dies(world: World) -> None:
    """If the dead machine is removed, another one holds two of three copies."""
    dead = await _machines(world, 2, 2, 2)
    await _outage(world, dead)
    _expect(world, _members(world, dead) == 2, "a machine was removed, and two are left for three copies")


async def one_of_four_dies(world: World, noticed_s: float = 2.0) -> None:
    """Gossip gives up the machine's second peer `noticed_s` later than the first. If one is removed alone, its share
    goes to the other, and moves twice."""
    first, second = await _machines(world, 2, 2, 2, 2)
    before = len(_sizes(world))
    world.cluster.network.lose(lambda *what: second.id in what[:2])
    _dies(world, first)
    await asyncio.sleep(noticed_s)
    await _outage(world, [second])
    world.cluster.network.rule = None
    sizes = _sizes(world)[before:]
    _expect(world, set(sizes) == {6}, f"a dead machine did not leave in one change: rings of {sizes}")


second_is_noticed_late = partial(one_of_four_dies, noticed_s=2 * AGAIN_S)


async def disk_of_a_full_machine_dies(world: World) -> None:
    """Each disk is 60 % full. If the dead one is removed, the other disk of its machine must hold 120 %."""
    dead, _ = await _machines(world, 2, 2, 2)
    for peer in world.cluster.peers:
        report = {"used_bytes": peer.member.weight * 6 // 10}
        peer.live_replica.serve(Info, partial(_answer, report), votes=False)
    await _outage(world, [dead])
    _expect(world, _members(world, [dead]) == 1, "a disk was removed, and its machine lacks the room")


async def joiners_die(world: World) -> None:
    """Three disks are admitted to a ring of one, and never start. If they vote, nobody can abort that."""
    await _put(world)
    peers = [world.cluster.add("zone-1") for _ in range(3)]
    await _admit(world, peers)
    await _outage(world, peers)
    _expect(world, world.cluster.whole, "the ring waits for joiners that are dead")


async def largest_of_three_dies(world: World) -> None:
    """A machine with four of six disks dies, and another one restarts. If the dead one has most voters, it cannot."""
    dead = await _machines(world, 4, 1, 1)
    other = world.cluster.peers[1]
    for peer in (*dead, other):
        peer.crash()
    other.start()
    await world.nemesis.until(lambda: other.serving, WAIT_S)
    _expect(world, other.serving, "with two machines of three alive, a peer cannot start")


async def largest_of_four_dies(world: World) -> None:
    """A machine with four of seven disks dies. If the others take themselves for cut off, it is never removed."""
    dead = await _machines(world, 4, 1, 1, 1)
    await _outage(world, dead)
    _expect(world, _members(world, dead) == 0, "a dead machine stays, although three are left")


async def _machines(world: World, *disks: int) -> list[SimPeer]:
    """Put every key, and grow three machines of one peer to these in one change. Return the peers of the first."""
    cluster = world.cluster
    await _put(world)
    new = [cluster.add(f"zone-{at}") for at, count in enumerate(disks, 1) for _ in range(count - (at <= 3))]
    await _admit(world, new)
    for peer in new:
        peer.start()
    await asyncio.sleep(WAIT_S / 2)  # the change may take several steps
    assert cluster.whole and all(peer.serving for peer in new)
    return [peer for peer in cluster.peers if peer.member.zone == "zone-1"]


async def _put(world: World) -> None:
    for key in world.workload.keys:
        await world.workload.operate("c1", world.cluster.peers[0], linear.PUT, key)


async def _admit(world: World, peers: Sequence[SimPeer]) -> None:
    await asyncio.sleep(2.0)  # until late messages of the founding have arrived
    await world.cluster.peers[0].change_ring(partial(admitted, arrivals=[Arrival(p.member) for p in peers]))


def _dies(world: World, peer: SimPeer) -> None:
    world.story.fault("crash", peer.name, "for good")
    world.cluster.lose(peer)


async def _outage(world: World, peers: Sequence[SimPeer]) -> None:
    """These peers die for good, and a client goes on for WAIT_S."""
    for peer in peers:
        _dies(world, peer)
    until_s = world.loop.time() + WAIT_S
    while world.loop.time() < until_s:
        kind = world.rng.choice((linear.GET, linear.PUT))
        await world.workload.operate(
            "c2", world.rng.choice(world.cluster.peers), kind, world.rng.choice(world.workload.keys)
        )
        await asyncio.sleep(1.0)


def _answer(report: object, _: Info, reply: Callable[[Any], None]) -> None:
    reply((OK, report))


def _members(world: World, peers: Sequence[SimPeer]) -> int:
    return sum(world.cluster.epoch.member(peer.id) is not None for peer in peers)


def _sizes(world: World) -> list[int]:
    """The number of members in each epoch that the last peer has had."""
    return [len(past["members"]) for past in world.cluster.peers[-1].live_replica.epochs.history()]


def _expect(world: World, holds: bool, otherwise: str) -> None:
    if not holds:
        world.problems.append(f"P6 {otherwise}")
