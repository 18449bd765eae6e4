"""EVICT-9: how long a machine behind an internet line may be away. Virtual time, with both default times shortened."""

import asyncio
from collections.abc import Collection

import pytest

from peer.replication.healing import eviction
from peer.replication.messages import OK, Info
from ring import eviction as rules
from ring.changes import joined, joint_of
from tests.support.replication.healed import AFTER_S, Healed
from tests.support.replication.world import Peer, SimPeers, simulate
from tests.support.ring_samples import member
from tests.support.waiting import until

DAY_S = 6 * AFTER_S


@pytest.fixture(autouse=True)
def shortened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(eviction, "EVICT_AFTER_S", AFTER_S)
    for module in (eviction, rules):
        monkeypatch.setattr(module, "FAR_AFTER_S", DAY_S)


def apart(world: SimPeers, home: Collection[Peer], after_s: float | None = None) -> Healed:
    """These peers share a LAN, and the others another."""
    ids = {peer.id for peer in home}
    for peer in world.peers:
        peer.replica.preference.round_trip_s = lambda member, me=peer.id: (
            0.0003 if (member in ids) == (me in ids) else 0.04
        )
    return Healed(world, after_s)


async def until_removed(healed: Healed, world: SimPeers) -> float:
    began_s = world.peers[0].env.now()
    await until(healed.removed, 2 * DAY_S)
    return world.peers[0].env.now() - began_s


@pytest.mark.parametrize(
    ("in_its_home", "after_s", "is_far"),
    [(1, None, True), (3, None, True), (4, None, False), (1, AFTER_S, False)],
)
def test_all_peers_give_a_far_machine_a_day_unless_the_time_is_set(
    in_its_home: int, after_s: float | None, is_far: bool
) -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed = apart(world, peers[-in_its_home:], after_s)
        healed.dies(peers[-1])
        await asyncio.sleep(5)
        wanted = f"after {rules.duration_text(DAY_S)}, since machines are far apart"
        for peer in peers[:-1]:
            assert healed.workers[peer.id].outlook()[peers[-1].id].endswith(wanted) == is_far
        assert await until_removed(healed, world) == pytest.approx(DAY_S if is_far else AFTER_S, abs=15)

    simulate(scenario, 4)


def test_peers_that_never_reached_the_machine_learn_its_distance() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        report = {"round_trips_s": {peers[-1].id: 0.04}}
        peers[0].replica.serve(Info, lambda _, reply: reply((OK, report)), votes=False)
        healed = Healed(world, None)
        healed.dies(peers[-1])
        assert await until_removed(healed, world) >= DAY_S

    simulate(scenario, 4)


def test_a_disk_has_the_usual_time_from_when_its_machine_returns() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed, (disk, sibling) = apart(world, peers[-2:]), peers[-2:]
        healed.dies(disk)
        healed.dead.add(sibling.id)
        await asyncio.sleep(3 * AFTER_S)
        healed.dead.remove(sibling.id)
        assert await until_removed(healed, world) == pytest.approx(AFTER_S, abs=15)

    simulate(scenario, 8, disks=2)


def test_a_machine_that_shares_its_zone_is_given_a_day() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed = apart(world, peers[-2:])
        for worker in healed.workers.values():
            worker.host_of = lambda member: member
        healed.dies(peers[-1])
        assert await until_removed(healed, world) >= DAY_S

    simulate(scenario, 8, disks=2)


def test_a_disk_that_died_before_its_machine_moved_has_the_usual_time() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed, disk = apart(world, peers[-2:]), peers[-1]
        joined_at = disk.replica.epoch.member(disk.id).host
        for worker in healed.workers.values():
            worker.host_of = lambda member: joined_at if member == disk.id else "moved"
        healed.dies(disk)
        assert await until_removed(healed, world) == pytest.approx(AFTER_S, abs=15)

    simulate(scenario, 8, disks=2)


def test_a_member_that_is_only_joining_is_not_said_to_be_removed() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        replica, new = peers[0].replica, member(9)
        worker = eviction.Eviction(replica, lambda one: one != new.id, host_of=lambda member: "")
        replica.epochs.current = joint_of(replica.epoch, joined(replica.epoch, new))
        await worker.step()
        assert "; its joining is given up after " in worker.outlook()[new.id]

    simulate(scenario, 3)
