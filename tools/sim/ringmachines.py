"""Machines with several peers: faults that strike all of one at once, and directed schedules for the rules about them.

Here a machine is a zone. Each schedule breaks a promise if, and only if, one rule is switched off (`WITHOUT`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from peer.errors import AtollError
from peer.replication.agreement.removal import remove_dead
from peer.replication.healing.eviction import AGAIN_S, Eviction
from peer.replication.messages import OK, Info
from ring import eviction
from ring.changes import Arrival, admitted, drained, undrained, zones_of
from ring.epoch import Epoch, choose_voters
from ring.members import ACTIVE, Member
from tools.sim import linear
from tools.sim.cluster import SimPeer
from tools.sim.founding import REPLICAS
from tools.sim.ringfaults import AWAY_S, PATIENCE_S, RingFaults
from tools.sim.striking import Striking

if TYPE_CHECKING:
    from tools.sim.world import World

MACHINE_FAULTS = {
    "machine crashes": 10,
    "machine cut off": 8,
    "machine joins": 10,
    "machine drains": 8,
    "machine removed": 8,
}
"""Additional faults where machines have several peers."""
LOST = -1.0
WAIT_S = 40.0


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
        await self._change(partial(admitted, arrivals=[Arrival(peer.member) for peer in peers]))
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
        if await self._change(lambda base: drained(base, *ids, leave=leave)):
            if leave:
                await self._n.until(lambda: all(peer.removed for peer in peers), 3 * PATIENCE_S)
            else:
                await asyncio.sleep(self._n.short_s(3))
                await self._change(lambda base: undrained(base, *ids))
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


# --- directed schedules; all need `evict_after_s`


async def one_of_three_dies(world: World) -> None:
    """If the dead machine is removed, another one holds two of three copies."""
    with _switched_off(world):
        dead = await _machines(world, 2, 2, 2)
        await _outage(world, dead)
        _expect(world, _members(world, dead) == 2, "a machine was removed, and two are left for three copies")


async def one_of_four_dies(world: World, noticed_s: float = 2.0) -> None:
    """Gossip gives up the machine's second peer `noticed_s` later than the first. If one is removed alone, its share
    goes to the other, and moves twice."""
    with _switched_off(world):
        first, second = await _machines(world, 2, 2, 2, 2)
        before = len(_sizes(world))
        world.cluster.network.rule = lambda *what: LOST if second.id in what[:2] else None
        _dies(world, first)
        await asyncio.sleep(noticed_s)
        await _outage(world, [second])
        world.cluster.network.rule = None
        sizes = _sizes(world)[before:]
        _expect(world, set(sizes) == {6}, f"a dead machine did not leave in one change: rings of {sizes}")


second_is_noticed_late = partial(one_of_four_dies, noticed_s=2 * AGAIN_S)


async def disk_of_a_full_machine_dies(world: World) -> None:
    """Each disk is 60 % full. If the dead one is removed, the other disk of its machine must hold 120 %."""
    with _switched_off(world):
        dead, _ = await _machines(world, 2, 2, 2)
        for peer in world.cluster.peers:
            assert peer.replica is not None
            report = {"used_bytes": peer.member.weight * 6 // 10}
            peer.replica.serve(Info, partial(_answer, report), votes=False)
        await _outage(world, [dead])
        _expect(world, _members(world, [dead]) == 1, "a disk was removed, and its machine lacks the room")


async def joiners_die(world: World) -> None:
    """Three disks are admitted to a ring of one, and never start. If they vote, nobody can abort that."""
    with _switched_off(world):
        await _put(world)
        peers = [world.cluster.add("zone-1") for _ in range(3)]
        await _admit(world, peers)
        await _outage(world, peers)
        _expect(world, world.cluster.whole, "the ring waits for joiners that are dead")


async def largest_of_three_dies(world: World) -> None:
    """A machine with four of six disks dies, and another one restarts. If the dead one has most voters, it cannot."""
    with _switched_off(world):
        dead = await _machines(world, 4, 1, 1)
        other = world.cluster.peers[1]
        for peer in (*dead, other):
            peer.crash()
        other.start()
        await world.nemesis.until(lambda: other.serving, WAIT_S)
        _expect(world, other.serving, "with two machines of three alive, a peer cannot start")


async def largest_of_four_dies(world: World) -> None:
    """A machine with four of seven disks dies. If the others take themselves for cut off, it is never removed."""
    with _switched_off(world):
        dead = await _machines(world, 4, 1, 1, 1)
        await _outage(world, dead)
        _expect(world, _members(world, dead) == 0, "a dead machine stays, although three are left")


def _all_vote(epoch: Epoch) -> tuple[str, ...]:
    return choose_voters(epoch.members)


def _most_members(members: Collection[Member], dead: Collection[str]) -> bool:
    return not members or 2 * sum(one.id not in dead for one in members) > len(members)


def _only_the_dead(
    worker: Eviction, epoch: Epoch, going: list[str], _: set[str], ask: Any = Eviction._doubt
) -> Any:
    return ask(worker, epoch, going, {one.id for one in epoch.members})


WITHOUT: dict[str, tuple[object, str, object]] = {
    "evict_third_machine": (eviction, "zones_of", lambda members: 0),
    "evict_one_by_one": (eviction, "_groups", lambda epoch, dead: [frozenset({one}) for one in dead]),
    "evict_siblings_unasked": (Eviction, "_doubt", _only_the_dead),
    "evict_without_room": (eviction, "overfull", lambda *_: []),
    "majority_of_disks": (eviction, "sees_majority", _most_members),
    "joiners_vote": (Epoch, "voters", _all_vote),
    "one_machine_outvotes": (Epoch, "voters", _all_vote),
}
"""A control -> the function that it replaces, and by what. These rules are pure functions, which take no `unsafe`."""


@contextmanager
def _switched_off(world: World) -> Iterator[None]:
    with ExitStack() as undo:
        for name in world.cluster.unsafe & WITHOUT.keys():
            owner, attribute, other = WITHOUT[name]
            undo.callback(setattr, owner, attribute, getattr(owner, attribute))
            setattr(owner, attribute, other)
        yield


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
    seed = world.cluster.peers[0]
    replica = seed.replica
    assert replica is not None
    await asyncio.sleep(2.0)  # until late messages of the founding have arrived
    await seed.request(
        lambda: replica.change_ring(partial(admitted, arrivals=[Arrival(p.member) for p in peers]))
    )


def _dies(world: World, peer: SimPeer) -> None:
    world.story.fault("crash", peer.name, "for good")
    if peer.running:
        peer.crash()
    peer.removed = True
    world.cluster.peers.remove(peer)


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
    newest = world.cluster.newest()
    assert newest is not None
    return sum(newest.member(peer.id) is not None for peer in peers)


def _sizes(world: World) -> list[int]:
    """The number of members in each epoch that the last peer has had."""
    replica = world.cluster.peers[-1].replica
    assert replica is not None
    return [len(past["members"]) for past in replica.epochs.history()]


def _expect(world: World, holds: bool, otherwise: str) -> None:
    if not holds:
        world.problems.append(f"P6 {otherwise}")
