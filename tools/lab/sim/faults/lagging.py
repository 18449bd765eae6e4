"""Owners that fall behind each other, so that the sources of a merge or a listing hold different rows."""

import asyncio
import random

from peer.replication.messages import ACCEPT
from tools.lab.sim.cluster.peers import Cluster

LAGGING = "owner falls behind"


async def lag_in_turns(cluster: Cluster, rng: random.Random) -> None:
    """One peer after another misses the writes of the others for a few seconds. Runs until it is cancelled."""
    try:
        while True:
            await _lag(cluster, rng)
            await asyncio.sleep(rng.uniform(1.0, 4.0))
    finally:
        cluster.network.rule = None


async def _lag(cluster: Cluster, rng: random.Random) -> None:
    peer = rng.choice(cluster.peers)
    cluster.story.fault(LAGGING, peer.name, "gets no writes")
    cluster.network.lose(lambda sender, target, kind: kind == ACCEPT and sender != target == peer.id)
    await asyncio.sleep(rng.uniform(0.5, 3.0))
    cluster.network.rule = None
