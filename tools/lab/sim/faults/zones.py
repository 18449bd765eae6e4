"""Faults that strike all peers of one machine at once. Here a machine is a zone."""

import asyncio
from collections.abc import Sequence
from functools import partial

from atoll.errors import AtollError
from peer.replication.agreement.removal import remove_dead
from ring.changes import Arrival, admitted, drained, undrained, zones_of
from ring.members import ACTIVE
from tools.lab.sim.cluster.first_ring import REPLICAS
from tools.lab.sim.cluster.peers import SimPeer, links_between
from tools.lab.sim.faults.changes import AWAY_S, PATIENCE_S, RingFaults

MACHINE_FAULTS = {
    "machine crashes": 10,
    "machine cut off": 8,
    "machine joins": 10,
    "machine drains": 8,
    "machine removed": 8,
}
"""Additional faults where machines have several peers."""
LINE_FAULTS = {"line reconnects": 5}
"""Additional faults where machines are behind internet lines."""
RECONNECT_S = 30.0


class MachineFaults(RingFaults):
    """The faults of `RingFaults`, and those of whole machines."""

    async def machine_crashes(self) -> None:
        """Its peers end within a second. If dead members are removed, it often stays off for long enough."""
        peers = self._machine()
        self.note("machine crashes", None, peers[0].member.zone)
        for peer in peers:
            peer.crash()
            await asyncio.sleep(self.short_s(1))
        after_s = self.cluster.evict_after_s
        await asyncio.sleep(after_s + AWAY_S if after_s and self.rng.random() < 0.5 else self.short_s(4))
        for peer in peers:
            self.revive(peer)

    async def machine_cut_off(self) -> None:
        await self._cut_off("machine cut off", 0.1 + self.short_s(8))

    async def line_reconnects(self) -> None:
        await self._cut_off("line reconnects", RECONNECT_S)

    async def _cut_off(self, fault: str, for_s: float) -> None:
        peers, network = self._machine(), self.cluster.network
        cut = links_between(peers, self.cluster.peers)
        self.note(fault, None, peers[0].member.zone)
        network.cut |= cut
        await asyncio.sleep(for_s)
        network.cut -= cut

    async def machine_joins(self) -> None:
        """Its peers are admitted in one change, and start afterwards: now and then so late that they are given up."""
        cluster = self.cluster
        if len(cluster.peers) + cluster.disks > self._most or not self._large:
            return
        zone = f"new-{len(cluster.names)}"
        peers = [cluster.add(zone) for _ in range(cluster.disks)]
        self.note("machine joins", None, zone)
        await self.change(partial(admitted, arrivals=[Arrival(peer.member) for peer in peers]))
        for peer in peers:
            await asyncio.sleep(self.short_s(1 + 2 * cluster.evict_after_s))
            self.revive(peer)

    async def machine_drains(self) -> None:
        """It is drained and undrained, or, in half of the runs with chunks, asked to leave."""
        peers = self._spared()
        if not peers:
            return
        ids, leave = [peer.id for peer in peers], self.survival is not None and self.rng.random() < 0.5
        self._busy = True
        self.note("machine drains", None, peers[0].member.zone + " and leaves" * leave)
        if await self.change(lambda base: drained(base, *ids, leave=leave)):
            if leave:
                await self.until(lambda: all(peer.removed for peer in peers), 3 * PATIENCE_S)
            else:
                await asyncio.sleep(self.short_s(3))
                await self.change(lambda base: undrained(base, *ids))
        self._busy = False

    async def machine_removed(self) -> None:
        """It is lost for good, if it has one copy at most of anything, and an operator removes it."""
        peers, cluster, newest = self._spared(), self.cluster, self.cluster.newest()
        if not peers or newest is None or not self.may_lose() or not self.survives(*peers):
            return
        ids = {peer.id for peer in peers}
        if zones_of(newest.members) < REPLICAS or any(
            len(ids & set(row)) > 1 for row in newest.table.all_owners
        ):
            return
        self._busy, self.wrong_disk = True, peers[0].member.zone
        self.note("machine removed", None, f"{self.wrong_disk} dies for good")
        for peer in peers:
            peer.crash()
        while not all(map(self.cluster.is_out, peers)):
            await self._remove(sorted(ids))
            await asyncio.sleep(0.3)
        for peer in peers:
            peer.removed = True
        cluster.peers[:] = [peer for peer in cluster.peers if peer not in peers]
        self._busy, self.wrong_disk = False, None

    async def _remove(self, ids: Sequence[str]) -> None:
        through = self.peer()
        if (replica := through.replica) is None or not through.serving:
            return
        try:
            await through.request(lambda: remove_dead(replica.change_ring, replica.epoch, *ids))
        except AtollError as error:
            if error.code == "TooFewPeers" and all(peer.starts for peer in self.cluster.peers):
                self.cluster.add().start()
                await asyncio.sleep(PATIENCE_S)

    def _machine(self) -> list[SimPeer]:
        zone = self.peer().member.zone
        return [peer for peer in self.cluster.peers if peer.member.zone == zone]

    def _spared(self) -> list[SimPeer]:
        """The peers of a random machine, if all are members of a final ring that can do without them; else none."""
        peers, newest = self._machine(), self.cluster.newest()
        if (
            self._busy
            or newest is None
            or newest.kind != "final"
            or not all(newest.member(p.id) for p in peers)
        ):
            return []
        left = sum(one.state == ACTIVE and one.zone != peers[0].member.zone for one in newest.members)
        return peers if left >= self.cluster.replicas else []
