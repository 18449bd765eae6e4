"""Simulates what gossip tells peers: which members are dead or back, and that there is a newer epoch.

The real protocol has a simulator of its own (`tools/lab/sim/gossip`). Here a peer that cannot be reached for some
seconds is believed dead, and its return is announced at once. As in the real protocol, two peers also reach each other
through a third one.
"""

import asyncio
import random
from collections.abc import Callable

from tools.lab.sim.cluster.peers import Cluster, SimPeer

LOOK_EVERY_S = 0.5
SUSPECT_S = 2.0
DOUBT_S = 4.0


class Belief:
    """Simulates each peer's failure detector: `SimNetwork.given_up` gets the pairs (viewer, other) in which `viewer`
    believes `other` dead. `on_news(viewer, other, state)` is called when such a belief changes, and when either process
    starts. `state` is "alive" or "dead"."""

    def __init__(
        self, cluster: Cluster, rng: random.Random, on_news: Callable[[SimPeer, SimPeer, str], None]
    ) -> None:
        self._cluster = cluster
        self._rng = rng
        self._on_news = on_news
        # (viewer, other) -> when `viewer` will believe `other` dead.
        self._silent: dict[tuple[str, str], float] = {}
        self._starts: dict[str, int] = {}  # member -> its last start that was announced

    async def run(self) -> None:
        """Update the peers' beliefs with `look` every LOOK_EVERY_S, until cancelled."""
        while True:
            self.look()
            await asyncio.sleep(LOOK_EVERY_S)

    def look(self) -> None:
        """Update what each peer believes of the others, and report the changes to `on_news`. Then spread the newest
        epoch (`_spread`). Peers that are stopped, paused or not yet on the network learn nothing."""
        peers = self._cluster.peers
        up = [peer for peer in peers if peer.awake and peer.id in self._cluster.network.nodes]
        quiet = not self._cluster.network.cut and not self._silent and len(up) == len(peers)
        for peer in peers:
            if peer.starts != self._starts.get(peer.id) and peer in up:
                self._starts[peer.id] = peer.starts
                quiet = False
                self._introduce(up, peer)
        if not quiet:
            self._look(up)
        self._spread(up)

    def _spread(self, up: list[SimPeer]) -> None:
        """Let each peer in `up` with an older epoch begin to fetch the newest one. One peer that has it is the source;
        peers that cannot reach that one are skipped."""
        known = [peer for peer in up if peer.replica is not None and peer.replica.epochs.current is not None]
        if not known:
            return
        ahead = max(known, key=_tag)
        for peer in known:
            if _tag(peer) < _tag(ahead) and self._reaches(peer, ahead, up):
                assert peer.env is not None and peer.replica is not None
                peer.env.spawn(peer.replica.epochs.catch_up(_tag(ahead), ahead.id), "catch up")

    def _look(self, up: list[SimPeer]) -> None:
        """Update which peers each one in `up` believes dead: those it has not reached for some seconds. Changes are
        reported to `on_news`."""
        now, given_up = self._cluster.loop.time(), self._cluster.network.given_up
        for one in up:
            for other in self._cluster.peers:
                pair = (one.id, other.id)
                if one is other:
                    continue
                if other in up and self._reaches(one, other, up):
                    self._silent.pop(pair, None)
                    if pair in given_up:
                        given_up.discard(pair)
                        self._on_news(one, other, "alive")
                elif pair not in self._silent:
                    self._silent[pair] = now + SUSPECT_S + DOUBT_S * self._rng.random()
                elif now >= self._silent[pair] and pair not in given_up:
                    given_up.add(pair)
                    self._on_news(one, other, "dead")
        here = {peer.id for peer in self._cluster.peers}
        for pair in [pair for pair in self._silent if not here.issuperset(pair)]:
            del self._silent[pair]

    def _introduce(self, up: list[SimPeer], new: SimPeer) -> None:
        """Announce that the process of `new` has started: `on_news` tells it and each other peer in `up` that the other
        is alive, even across a cut. Only the others' beliefs in `given_up` are reset, not those of `new`."""
        for other in up:
            if other is not new:
                self._cluster.network.given_up.discard((other.id, new.id))
                self._on_news(other, new, "alive")
                self._on_news(new, other, "alive")

    def _reaches(self, one: SimPeer, other: SimPeer, up: list[SimPeer]) -> bool:
        """Whether the two peers reach each other in both directions, directly or through a third one in `up`."""
        return self._cluster.network.connects(one.id, other.id, (third.id for third in up))


def _tag(peer: SimPeer) -> int:
    return peer.live_replica.epochs.tag
