"""A peer whose disk turns read-only ends only if the others can do without it, and then holds up no change of the ring."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import pytest

from peer.replication.healing.release import Need
from peer.replication.messages import Info, InfoOk
from ring.changes import drained, removed, with_replicas
from ring.eviction import is_changing
from tests.support.backup import schedules
from tools.lab.sim.backup.world import BackupWorld
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.objects.codeschedules import Stage
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld


class Machine(Stage):
    """Its peers report as under `atoll serve`. `healing` overrides what they say."""

    def __init__(self, world: ObjectWorld) -> None:
        super().__init__(world)
        self.healing: dict[str, int] = {}
        for peer in self.peers:
            peer.live_replica.serve(Info, partial(self._report, peer), votes=False)

    def _report(self, peer: SimPeer, _, reply) -> None:
        report = {
            "healing": self.world.stores[peer.name].healing.info() | self.healing,
            "replication": {"epoch_tag": peer.live_replica.tag},
            "condition": {"read_only": peer.disk.read_only},
            "disks": [{"member": one.id, "state": "failed"} for one in self.peers if one.disk.read_only],
        }
        reply(InfoOk(report))

    async def need(self, peer: SimPeer, reads: bool = True) -> Need:
        await asyncio.sleep(5)
        ask = partial(self.world.stores[peer.name].healing.release.need, reads=reads)
        await peer.request(ask)  # it may only learn the ring
        return await peer.request(ask)


def play(scene: Callable[[Machine], Awaitable[None]], disks: int, code: str = "") -> None:
    async def schedule(world: ObjectWorld) -> None:
        machine = Machine(world)
        await machine.stored(code)
        assert await machine.need(machine.peers[0]) is (Need.NONE if disks > 2 else Need.VITAL)
        await scene(machine)

    options = ObjectOptions(
        peers=1, disks=disks, schedule=schedule, evict_after_s=900, versions=0, coding=bool(code)
    )
    assert ObjectWorld(0, options).run().problems == []


@pytest.mark.slow
@pytest.mark.parametrize("code", ["", "2+1"])
@pytest.mark.parametrize("leaver", [0, 1])
def test_a_removal_completes_without_a_read_only_disk(leaver: int, code: str) -> None:
    """Goal (REMOVE-4): long before automatic removal is due."""

    async def scene(machine: Machine) -> None:
        ailing, cluster = machine.peers[0], machine.cluster
        ailing.disk.read_only = True
        await machine.peers[2].change_ring(lambda base: drained(base, machine.peers[leaver].id, leave=True))
        assert await machine.need(ailing) is Need.NONE
        await machine.stop([ailing])
        await machine.until(lambda: not (cluster.epoch.member(ailing.id) or is_changing(cluster.epoch)), 200)
        assert cluster.epoch.member(machine.peers[leaver].id) is None
        cluster.lose(ailing)

    play(scene, 5, code)


def test_a_disk_stays_while_another_one_ails_lacks_data_or_is_down() -> None:
    """Goal (RELEASE-1, RELEASE-4)."""

    async def scene(machine: Machine) -> None:
        first, second, _ = machine.peers
        for lack in ("missing", "damaged", "damaged_rows", "recovering", "fetching"):
            machine.healing = {lack: 1}
            assert await machine.need(first) is (Need.SOURCE if lack == "fetching" else Need.VITAL)
        assert await machine.need(first, reads=False) is Need.NONE
        machine.healing, second.disk.read_only = {}, True
        assert await machine.need(first) is Need.VITAL
        second.disk.read_only = False
        second.crash()
        assert await machine.need(first) is Need.VITAL
        second.start()

    play(scene, 3)


def test_one_of_two_is_needed_for_the_majority() -> None:
    """Goal (RELEASE-2)."""
    play(Machine.spread, 2)


@pytest.mark.parametrize("cause", ["one replica", "lost member"])
def test_a_disk_that_may_hold_a_last_copy_stays_until_the_others_have_fetched(cause: str) -> None:
    """Goal (RELEASE-3)."""

    async def scene(machine: Machine) -> None:
        first, last = machine.peers[0], machine.peers[-1]
        await machine.pause("anti-entropy")
        if cause == "one replica":
            changes = [partial(with_replicas, replicas=count) for count in (1, 3)]
        else:
            await machine.stop([last])
            changes = [partial(removed, member_id=last.id)]
        for change in changes:
            assert await machine.change(change)
            await machine.until(
                lambda: first.live_replica.epoch.kind == machine.cluster.epoch.kind == "final"
            )
        assert await machine.need(first, reads=False) is Need.VITAL
        machine.healing = {"fetching": 0, "behind": 0}
        assert await machine.need(first, reads=False) is Need.VITAL, "their comparisons are too old"
        machine.healing = {}
        await machine.resume("anti-entropy")
        assert await machine.need(first, reads=False) is Need.NONE
        if not last.running:
            machine.cluster.lose(last)

    play(scene, 4)


def test_a_leader_that_cannot_store_the_epoch_leaves_the_backup_to_another() -> None:
    async def schedule(world: BackupWorld) -> None:
        assert await world.until_complete()
        leader = world.leader()
        other = next(peer for peer in world.cluster.peers if peer is not leader)
        leader.disk.read_only = True
        await other.request(other.live_replica.lift_fence)
        assert leader.live_replica.tag < other.live_replica.tag
        for backups in world.backups.values():
            backups._is_stuck = leader.id.__eq__
        assert await world.until_complete(30) and world.leader() is not leader
        leader.disk.read_only = False

    schedules.run(schedule)
