"""Faults that strike all peers of one machine at once. Here a machine is a zone."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from peer.errors import AtollError
from peer.replication.agreement.removal import remove_dead
from ring.changes import Arrival, admitted, drained, undrained, zones_of
from ring.members import ACTIVE
from tools.lab.sim.cluster import SimPeer
from tools.lab.sim.founding import REPLICAS
from tools.lab.sim.ringfaults import AWAY_S, PATIENCE_S, RingFaults
from tools.lab.sim.striking import Striking

MACHINE_FAULTS = {
    "machine crashes": 10,
    "machine cut off": 8,
    "machine joins": 10,
    "machine drains": 8,
    "machine removed": 8,
}
"""Additional faults where machines have several peers."""


class MachineFaults(RingFaults):
    """The faults of `RingFaults`, and those of whole machines."""

    def __init__(self, nemesis: Striking) -> None:
        super().__init__(nemesis)
        self._most += 2 * (self._cluster.disks - 1)

    def actions(self) -> dict[str, Callable[[], Coroutine[Any, Any, None]]]:
        return super().actions() | {
            "machine crashes": self.machine_crashes,
            "machine cut off": self.machine_is_cut_off,
            "machine joins": self.machine_joins,
            "machine drains": self.machine_drains,
            "machine removed": self.machine_is_removed,
        }

    async def machine_crashes(self) -> None:
        """Its peers end within a second. If dead members are removed, it often stays off for long enough."""
        peers = self._machine()
        self._n.note("machine crashes", None, peers[0].member.zone)
        for peer in peers:
            if peer.running:
                peer.crash()
            await asyncio.sleep(self._n.short_s(1))
        after_s = self._cluster.evict_after_s
        await asyncio.sleep(
            after_s + AWAY_S if after_s and self._n.rng.random() < 0.5 else self._n.short_s(4)
        )
        self._start(peers)

    async def machine_is_cut_off(self) -> None:
        peers, network = self._machine(), self._cluster.network
        pairs = {(one.id, other.id) for one in peers for other in self._cluster.peers if other not in peers}
        cut = pairs | {(b, a) for a, b in pairs}
        self._n.note("machine cut off", None, peers[0].member.zone)
        network.cut |= cut
        await asyncio.sleep(0.1 + self._n.short_s(8))
        network.cut -= cut

    async def machine_joins(self) -> None:
        """Its peers are admitted in one change, and start afterwards: now and then so late that they are given up."""
        cluster = self._cluster
        if len(cluster.peers) + cluster.disks > self._most or not self._large:
            return
        zone = f"new-{len(cluster.names)}"
        peers = [cluster.add(zone) for _ in range(cluster.disks)]
        self._n.note("machine joins", None, zone)
        await self.change(partial(admitted, arrivals=[Arrival(peer.member) for peer in peers]))
        for peer in peers:
            await asyncio.sleep(self._n.short_s(1 + 2 * cluster.evict_after_s))
            self._start([peer])

    async def machine_drains(self) -> None:
        """It is drained and undrained, or, in half of the runs with chunks, asked to leave."""
        peers = self._spared()
        if not peers:
            return
        ids, leave = [peer.id for peer in peers], self._n.survival is not None and self._n.rng.random() < 0.5
        self._busy = True
        self._n.note("machine drains", None, peers[0].member.zone + " and leaves" * leave)
        if await self.change(lambda base: drained(base, *ids, leave=leave)):
            if leave:
                await self._n.until(lambda: all(peer.removed for peer in peers), 3 * PATIENCE_S)
            else:
                await asyncio.sleep(self._n.short_s(3))
                await self.change(lambda base: undrained(base, *ids))
        self._busy = False

    async def machine_is_removed(self) -> None:
        """It is lost for good, if it has one copy at most of anything, and an operator removes it."""
        peers, cluster, newest = self._spared(), self._cluster, self._cluster.newest()
        if not peers or newest is None or not self._n.may_lose() or not self._n.survives(*peers):
            return
        ids = {peer.id for peer in peers}
        if zones_of(newest.members) < REPLICAS or any(
            len(ids & set(row)) > 1 for row in newest.table.all_owners
        ):
            return
        self._busy, self._n.wrong_disk = True, peers[0].member.zone
        self._n.note("machine removed", None, f"{self._n.wrong_disk} dies for good")
        for peer in peers:
            if peer.running:
                peer.crash()
        while not all(map(self._is_out, peers)):
            await self._remove(sorted(ids))
            await asyncio.sleep(0.3)
        for peer in peers:
            peer.removed = True
        cluster.peers[:] = [peer for peer in cluster.peers if peer not in peers]
        self._busy, self._n.wrong_disk = False, None

    async def _remove(self, ids: Sequence[str]) -> None:
        through = self._n.peer()
        if (replica := through.replica) is None or not through.serving:
            return
        try:
            await through.request(lambda: remove_dead(replica.change_ring, replica.epoch, *ids))
        except AtollError as error:
            if error.code == "TooFewPeers" and all(peer.starts for peer in self._cluster.peers):
                self._cluster.add().start()
                await asyncio.sleep(PATIENCE_S)

    def _machine(self) -> list[SimPeer]:
        zone = self._n.peer().member.zone
        return [peer for peer in self._cluster.peers if peer.member.zone == zone]

    def _spared(self) -> list[SimPeer]:
        """The peers of a random machine, if all are members of a final ring that can do without them; else none."""
        peers, newest = self._machine(), self._cluster.newest()
        if (
            self._busy
            or newest is None
            or newest.kind != "final"
            or not all(newest.member(p.id) for p in peers)
        ):
            return []
        left = sum(one.state == ACTIVE and one.zone != peers[0].member.zone for one in newest.members)
        return peers if left >= REPLICAS else []

    def _start(self, peers: Sequence[SimPeer]) -> None:
        for peer in peers:
            if not peer.running and not peer.removed and not self._n.holds_back(peer):
                peer.start()
