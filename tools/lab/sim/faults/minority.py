"""Faults that strike only a minority of the peers at a time, while the ring and the buckets change and keys are busy.

In such a run every request to an unharmed peer must succeed (`judges.availability`).
"""

import asyncio
import random
from collections.abc import Awaitable, Callable

from tools.lab.sim.cluster.peers import Cluster, SimPeer, links_between
from tools.lab.sim.faults.nemesis import Climate, Nemesis
from tools.lab.sim.judges.availability import Availability
from tools.lab.sim.machine.network import LOST

OUTAGES = ("killed", "frozen", "cut off", "cut off one way", "on a bad link", "frozen and removed")
PAUSED = "paused at work"
"""Unlike in an outage, the requests of the peer itself must succeed."""
BESIDES = {
    "busy key": 4, "gates raised": 8, "peer joins": 8, "peer drains": 8, "false suspicion": 3, "clock jump": 2,
    "cold drain": 8,
}  # fmt: skip
"""These may overlap with an outage and with each other."""
EXPECTED_FAULTS = (*OUTAGES, PAUSED, *BESIDES)
EXPECTED_SAFEGUARDS = {
    "served during an outage": "a request succeeded while a minority had a fault",
    "joint": "a request needed a majority of the old and of the new owners",
    "turns": "a coordinator waited for its turn at a busy key",
}
REST_S = 2.5
"""Between two outages. It is longer than a round, so no round meets two different minorities."""
BUSY_REQUESTS = 48


class MinorityNemesis(Nemesis):
    def __init__(
        self, cluster: Cluster, rng: random.Random, use_busy_key: Callable[[str, int], Awaitable[object]]
    ) -> None:
        """`use_busy_key(client, number)` makes one request. Calls with the same number use the same key."""
        super().__init__(cluster, rng, Climate(every_s=1.0))
        self._use_busy_key = use_busy_key
        cluster.clients_repeat = False
        self.judge = Availability(cluster)
        self._has_outage = self._has_busy_key = False

    def _weights(self) -> dict[str, int]:
        weights = BESIDES | {"outage": 30, PAUSED: 10}
        if self.cluster.disks > 1:
            weights["machine drains"] = 4
        if self.cluster.coding:
            weights["code changes"] = 8
        return weights

    async def run(self) -> None:
        self.cluster.on_answer = self.judge.check
        self.cluster.loop.create_task(self.judge.watch(), name="majorities")
        await super().run()

    async def busy_key(self) -> None:
        """Some clients use one key without a pause."""
        if self._has_busy_key:
            return
        clients, number = self.rng.choice((2, 4, 8)), self.rng.randrange(1000)
        self.note("busy key", None, f"{clients} clients")

        async def work(client: str) -> None:
            for _ in range(BUSY_REQUESTS // clients):
                await self._use_busy_key(client, number)

        self._has_busy_key = True
        await asyncio.gather(*(work(f"b{client}") for client in range(clients)))
        self._has_busy_key = False

    async def outage(self) -> None:
        """Strike a peer or a machine, unless the others need it for a majority or for some chunk."""
        kind = self.rng.choice(OUTAGES)
        peers = self._machine() if self.rng.random() < 0.5 else [self.peer()]
        if self._has_outage or not self.judge.has_majorities(peers) or not self.survives(*peers):
            return
        self._has_outage = True
        self.judge.strike(peers)
        self.note(kind, None, " ".join(peer.name for peer in peers))
        self._begin(kind, peers)
        await asyncio.sleep(0.2 + self.short_s(15))
        if kind == "frozen and removed":
            await self._remove_for_good(peers[0])
        self._mend()
        self.cluster.story.event("world", "the outage is over")
        await self.until(lambda: all(peer.serving or peer.removed for peer in peers), 60)
        await asyncio.sleep(REST_S)
        self.judge.strike([])
        self._has_outage = False

    async def paused_at_work(self) -> None:
        """Pause a peer in the middle of a request, for longer than the deadlines of that request."""
        peer, pause_s = self.peer(), self.rng.choice((2.5, 6.0, 12.0))
        if self._has_outage:
            return
        self._has_outage = True
        await self.until(lambda: peer.has_requests, 2.0, every_s=0.002)
        await asyncio.sleep(self.short_s(0.1))
        if peer.has_requests and self.judge.has_majorities([peer]) and self.survives(peer):
            self.note(PAUSED, peer, f"for {pause_s} s")
            self.judge.pause(peer)
            peer.pause()
            await asyncio.sleep(pause_s)
            peer.resume()
            await asyncio.sleep(REST_S)
            self.judge.pause(None)
        self._has_outage = False

    def _begin(self, kind: str, peers: list[SimPeer]) -> None:
        network, links = self.cluster.network, links_between(peers, self.cluster.peers)

        def delay_s(sender: str, target: str, _: object) -> float | None:
            return self.rng.choice((None, None, 0.05, 0.5, LOST)) if (sender, target) in links else None

        if kind == "cut off":
            network.cut |= links
        elif kind == "cut off one way":
            end, ids = self.rng.randrange(2), {peer.id for peer in peers}
            network.cut |= {link for link in links if link[end] in ids}
        elif kind == "on a bad link":
            network.rule = network.answer_rule = delay_s
        else:
            for peer in peers:
                peer.crash() if kind == "killed" else peer.pause()

    async def _remove_for_good(self, peer: SimPeer) -> None:
        if self._busy or not self.cluster.whole or not self._may_spare(peer) or not self.survives(peer):
            return
        self._busy = True
        if await self.change(self._without(peer, None)):
            await self._whole()
        self._busy = False
