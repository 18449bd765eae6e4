"""Changes of the ring as faults: peers join, drain, are removed and replaced, and changes are aborted halfway.

They are drawn like any other fault, so everything else happens during them: crashes of the peers that take part, partitions,
slow and full disks. At most one machine at a time is lost for good, and the next one only when the ring is whole.
"""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from atoll.errors import AtollError, Conflict
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import NO_GATE
from peer.replication.registers.seek import View
from ring.changes import aborted, drained, removed, replaced, undrained
from ring.epoch import Epoch
from ring.members import ACTIVE
from tools.lab.sim.cluster.first_ring import PARTITION_POWER, REPLICAS
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.faults.striking import Striking
from tools.lab.sim.machine.disk import DiskTraits

MACHINES_MORE = 2
PATIENCE_S = 20.0
AWAY_S = 8.0
WIDE_SPACE = Space(SYSTEM, b"unfilled", 64, PARTITION_POWER)
"""As many shards as a real bucket has, so that every member gains some in a drain. This table needs no gates."""


class RingFaults(Striking):
    """The part of a nemesis that changes the ring. Each action does nothing if the cluster cannot afford it now. Only
    one drain, removal or replacement runs at a time."""

    def __init__(self, cluster: Cluster, rng: random.Random, scale: float) -> None:
        """The cluster's present size decides how far it may grow, and whether it is large enough to change."""
        super().__init__(cluster, rng, scale)
        self._most = len(cluster.peers) + MACHINES_MORE + 2 * (cluster.disks - 1)
        self._large = len(cluster.peers) >= REPLICAS
        self._busy = False

    async def peer_joins(self) -> None:
        """Start a new machine, which asks for admission, and wait up to PATIENCE_S until it serves. Does nothing if the
        cluster has grown by MACHINES_MORE, or began with fewer than REPLICAS."""
        if len(self.cluster.peers) < self._most and self._large:
            peer = self.cluster.add()
            self.note("peer joins", peer, "a new machine")
            peer.start()
            await self.until(lambda: peer.serving, PATIENCE_S)

    async def peer_drains(self) -> None:
        """Drain a random peer, if the ring can spare it. It is then undrained, or removed from the ring; it stays
        drained if its removal would not be safe. In runs with chunks, half of the peers are instead asked to drain and
        leave by themselves."""
        peer = self.peer()
        if not self._may_spare(peer) or self._busy:
            return
        self._busy = True
        if self.survival is not None and self.rng.random() < 0.5:
            await self._leaves(peer)
            self._busy = False
            return
        self.note("peer drains", peer, "is asked to give its partitions away")
        if await self.change(lambda base: drained(base, peer.id)):
            await asyncio.sleep(self.short_s(3))
            if self.rng.random() < 0.5:
                await self.change(lambda base: undrained(base, peer.id))
            else:
                await self._whole()
                await self.until(lambda: self.survives(peer), PATIENCE_S)
                if self.may_lose() and self.survives(peer) and self._owns_nothing(peer):
                    await self._let_go(peer, "drained, now removed")
        self._busy = False

    async def cold_drain(self) -> None:
        """`peer_drains`, while all rows are cold and a client lists. Only `judges.availability` sees its answers."""
        if self._busy or not self._may_spare(self.peer()):
            return
        self.note("cold drain", None, "every read of rows waits for a disk")
        disks = [peer.traits for peer in self.cluster.peers]
        for traits in disks:
            traits.cold, traits.evicts = 1.0, 0.0
        drain = self.cluster.loop.create_task(self.peer_drains(), name="drain")
        while not drain.done():
            await self._list(self.peer())
            await asyncio.sleep(0.5)
        for traits in disks:
            traits.cold, traits.evicts = DiskTraits.cold, DiskTraits.evicts
        await drain

    async def _list(self, peer: SimPeer) -> None:
        if peer.replica is not None:
            view = self.rng.choice((None, View()))
            with suppress(AtollError):
                await peer.request(
                    partial(peer.replica.scans.page, WIDE_SPACE, b"", b"", 10, NO_GATE, view=view)
                )

    async def peer_removed(self) -> None:
        """Crash a random peer and remove it from the ring, if the cluster can afford that. Its machine may then run for
        a short time under the old id. In runs with chunks it may also join again under a new one."""
        peer = self.peer()
        if not self.may_lose() or not self._may_spare(peer) or self._busy or not self.survives(peer):
            return
        self._busy = True
        self.note("peer removed", peer, "dies for good")
        await self._let_go(peer, "removed")
        if peer.removed and self.rng.random() < 0.5:
            peer.start()
            await asyncio.sleep(1.0 + self.short_s(4))
            peer.crash()
        self._busy = False
        if peer.removed and self.survival is not None and self.rng.random() < 0.5:
            await self._joins_again(peer)

    async def peer_replaced(self) -> None:
        """If the cluster can afford it, a random machine is lost for good, and one change removes its peer and adds a
        new machine."""
        peer = self.peer()
        if not self.may_lose() or not self._large or self._busy or not peer.serving:
            return
        voters = self.cluster.epoch.voters()  # only two, while one of three members is being replaced
        if not self.survives(peer) or 2 * len(set(voters) - {peer.id}) <= len(voters):
            return
        self._busy = True
        self.note("peer replaced", peer, "dies for good; a new machine takes its place")
        await self._let_go(peer, "replaced", replace=True)
        self._busy = False

    async def peer_stays_away(self) -> None:
        """Crash a random peer, if the ring can spare it. Start it again once the ring has removed it, or after
        `evict_after_s` plus AWAY_S, unless another fault has started it, removed it or holds its disk
        (`wrong_disk`)."""
        peer = self.peer()
        if not peer.running or not self._may_spare(peer):
            return
        self.note("peer stays away", peer, "is off until the others may have removed it")
        peer.crash()
        most_s = self.cluster.evict_after_s + AWAY_S
        await self.until(lambda: self.cluster.is_out(peer), most_s)
        self.revive(peer)

    async def peer_held_for_dead(self) -> None:
        """All other peers wrongly believe a random peer dead, although it answers their calls. This lasts for
        `evict_after_s` plus AWAY_S: long enough to remove it, if eviction is on. Does nothing unless the ring can spare
        that peer."""
        peer = self.peer()
        if not self._may_spare(peer):
            return
        self.note("peer held for dead", peer, "by all the others, and lives")
        pairs = {(other.id, peer.id) for other in self.cluster.peers if other is not peer}
        self.cluster.network.doubted |= pairs
        await asyncio.sleep(self.cluster.evict_after_s + AWAY_S)
        self.cluster.network.doubted -= pairs

    async def change_aborted(self) -> None:
        """Try to abort the change of the ring that is under way, if there is one. It may complete first."""
        epoch = self.cluster.newest()
        if epoch is not None and epoch.kind == "joint":
            self.note("change aborted", None, f"epoch {epoch.number}")
            await self.change(lambda base: aborted(base) if base == epoch else base)

    async def _leaves(self, peer: SimPeer) -> None:
        """Request that the peer drains and leaves the ring. If that is decided, wait up to 3 * PATIENCE_S until it is
        removed."""
        self.note("peer leaves", peer, "is asked to give its partitions away and go")
        if await self.change(lambda base: drained(base, peer.id, leave=True)):
            await self.until(lambda: peer.removed, 3 * PATIENCE_S)

    async def _joins_again(self, gone: SimPeer) -> None:
        """The machine of a removed peer joins again: under a new id, without rows, but with the chunks in its segments.
        Does nothing if the cluster has already grown by MACHINES_MORE."""
        if len(self.cluster.peers) < self._most:
            again = self.cluster.readmit(gone)
            self.note("peer returns", again, f"is the machine of {gone.name}, whose chunks it still has")
            again.start()
            await self.until(lambda: again.serving, PATIENCE_S)

    # --- inside

    async def _let_go(self, peer: SimPeer, word: str, replace: bool = False) -> None:
        """Crash the peer, request its removal until the ring no longer contains it, and drop its machine from the
        cluster. With `replace`, or after a failed request, a new machine takes its place. A change that is not final in
        time is aborted. Meanwhile `wrong_disk` names the peer, so that no other machine is lost. `word` is the event for
        the story."""
        self.wrong_disk = peer.name
        peer.crash()
        other: SimPeer | None = None
        patience_s = PATIENCE_S
        while not peer.removed:
            if other is not None:
                self._put_back(other)
            if replace and (other is None or other.removed):  # its joining was aborted
                other = self.cluster.add()
            if not await self.change(self._without(peer, other)):
                replace = True  # refused: without a replacement too few members would be left
            if other is not None:
                self._put_back(other)  # it may have stopped during that request
                if not (other.running or other.removed):
                    other.start()
            await self.until(lambda: self.cluster.whole, patience_s)
            if not self.cluster.whole:
                patience_s += PATIENCE_S  # over slow lines, every try may need longer than the first had
                await self.change(lambda base: aborted(base) if base.kind == "joint" else base)
            peer.removed = self.cluster.is_out(peer)
        if other is not None:
            self._put_back(other)
        if peer in self.cluster.peers:
            self.cluster.peers.remove(peer)
        self.cluster.story.event(peer.name, word)
        self.wrong_disk = None

    def _put_back(self, peer: SimPeer) -> None:
        """Return a machine to the cluster that stopped as removed, because its joining was aborted, but is in the
        newest epoch again. Clears its `removed` and does not start it. Does nothing for any other machine."""
        newest = self.cluster.newest()
        if peer.removed and not peer.running and newest is not None and newest.member(peer.id) is not None:
            peer.removed = False
            if peer not in self.cluster.peers:
                self.cluster.peers.append(peer)

    @staticmethod
    def _without(peer: SimPeer, other: SimPeer | None) -> Callable[[Epoch], Epoch]:
        """The change that removes `peer`, or replaces it by `other`."""
        if other is None:
            return lambda base: removed(base, peer.id)
        return lambda base: replaced(base, peer.id, other.member)

    async def change(self, change: Callable[[Epoch], Epoch]) -> bool:
        """Request the change from random peers. Returns True once it is decided. Returns False if it is refused, or
        after PATIENCE_S, when its outcome may be unknown. A refusal because another change is under way is retried."""
        until = self.cluster.loop.time() + PATIENCE_S
        while self.cluster.loop.time() < until:
            peer = self.peer()
            if peer.serving:
                try:
                    await peer.change_ring(change)
                    return True
                except Conflict as error:
                    self.cluster.story.safeguards["change refused"] += 1
                    if error.code != "ChangeUnderWay":
                        return False
                except AtollError:
                    pass
            await asyncio.sleep(0.3)
        return False

    async def _whole(self) -> None:
        """Wait up to PATIENCE_S until the ring is final."""
        await self.until(lambda: self.cluster.whole, PATIENCE_S)

    def _may_spare(self, peer: SimPeer) -> bool:
        """Whether the peer is a serving member, and enough active members for all replicas remain without it.
        Always False in a cluster that began with fewer than REPLICAS."""
        newest = self.cluster.newest()
        known = newest.member(peer.id) if newest is not None else None
        if newest is None or known is None or not self._large or not peer.serving:
            return False
        left = sum(member.state == ACTIVE and member.id != peer.id for member in newest.members)
        return left >= self.cluster.replicas

    def _owns_nothing(self, peer: SimPeer) -> bool:
        """Whether the newest epoch is final and this peer owns no partition in it."""
        return self.cluster.whole and self.cluster.epoch.table.partitions_of(peer.id) == 0
