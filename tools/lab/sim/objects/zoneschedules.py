"""Directed runs in which fallbacks could leave all copies of a chunk on one machine (SPREAD-1, SPREAD-2)."""

import asyncio

from blake3 import blake3

from tools.lab.sim.judges import linear
from tools.lab.sim.objects.codeschedules import Stage
from tools.lab.sim.objects.world import ObjectWorld


async def room_on_one_machine(world: ObjectWorld) -> None:
    """Only the disks of the first machine take chunks."""
    stage = Stage(world)
    await stage.spread()
    for peer in stage.peers:
        peer.disk.at_floor = peer.member.zone != stage.peers[0].member.zone
    assert await stage.put() == linear.FAILED


async def fallbacks_crosswise(world: ObjectWorld) -> None:
    """Of machines with 2, 2 and 1 disks, no owner has room. They refuse in such an order that each fallback stands in for
    an owner on another machine. Then the owner beside the first fallback gets room, and fetches its copy."""
    stage, cluster = Stage(world), world.cluster
    await stage.spread()
    chunks, name = world.stores[stage.peers[-1].name].chunks, blake3(world.contents[0]).digest()
    owners, zone = chunks.owners_of(name), cluster.zones[chunks.fallbacks_of(name)[0]]
    delays_s = {
        one: 0.2 if cluster.zones[one] == zone else 0.4 for one in owners if one != stage.peers[-1].id
    }
    cluster.network.rule = lambda sender, target, what: delays_s.get(target)
    for owner in owners:
        cluster.by_id(owner).disk.at_floor = True
    assert await stage.put(through=stage.peers[-1]) == linear.OK
    beside = cluster.by_id(min(delays_s, key=delays_s.__getitem__))
    beside.disk.at_floor = False
    await stage.until(lambda: beside.disk.tables["refs"])
    await asyncio.sleep(3.0)
