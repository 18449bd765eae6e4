"""The base of all faults: the cluster, random choices, and the decision whether a machine may be lost."""

import asyncio
import random
from collections.abc import Callable

from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.faults.survival import Survival


class Striking:
    """Base of everything that strikes a simulated cluster. `scale` multiplies how long faults last."""

    def __init__(self, cluster: Cluster, rng: random.Random, scale: float) -> None:
        """The cluster's present size decides for the whole run whether it can spare a machine."""
        self.cluster = cluster
        self.rng = rng
        self.scale = scale
        self.wrong_disk: str | None = None
        """The name of the machine, or of the zone, that may lack data that it has acknowledged; None if there is none."""
        self.rotten = False
        """Whether the fault "rotten row" has struck, which damages a register at most once in a run."""
        self.survival: Survival | None = None
        """Decides what may be destroyed, where the peers store chunks."""
        self.spare = len(cluster.peers) >= 3
        """Whether a majority remains without one machine."""

    def may_lose(self) -> bool:
        """Whether a fault may now destroy acknowledged data on one machine. False if the cluster began with fewer than
        three peers, or if a machine may lack data already: the fault "rotten row" has struck (`rotten`), a machine's
        disk is being swapped or lost (`wrong_disk`), or a peer once ran on an old copy of its disk (`doubtful`)."""
        doubtful = any(peer.doubtful for peer in self.cluster.peers)
        return self.spare and not self.rotten and self.wrong_disk is None and not doubtful

    def holds_back(self, peer: SimPeer) -> bool:
        """Whether the peer must not be started, because a fault is swapping or destroying its disk."""
        return self.wrong_disk in (peer.name, peer.member.zone)

    def revive(self, peer: SimPeer) -> None:
        """Start the peer, unless it runs, was removed, or is held back."""
        if not peer.running and not peer.removed and not self.holds_back(peer):
            peer.start()

    def survives(self, *peers: SimPeer) -> bool:
        """Whether everything would remain readable if these machines were lost for good. Always True in runs without
        chunks, where only `may_lose` decides."""
        return self.survival is None or all(self.survival.without(peer, peers) for peer in peers)

    def peer(self) -> SimPeer:
        """A random machine of the cluster, running or not."""
        return self.rng.choice(self.cluster.peers)

    def note(self, fault: str, peer: SimPeer | None, what: str) -> None:
        """Record a fault in the story. `peer` is None if it does not concern a single peer."""
        self.cluster.story.fault(fault, peer.name if peer is not None else "world", what)

    def short_s(self, most_s: float) -> float:
        """A random duration of up to `most_s` times `scale`, in most cases short: faults should end while the requests
        that met them are still running."""
        return most_s * self.scale * float(self.rng.random() ** 2.5)

    async def until(self, condition: Callable[[], bool], most_s: float, every_s: float = 0.05) -> None:
        """Wait until the condition holds, but at most for `most_s` virtual seconds. A timeout is not reported."""
        until = self.cluster.loop.time() + most_s
        while not condition() and self.cluster.loop.time() < until:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(every_s)
