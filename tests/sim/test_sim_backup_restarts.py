"""Clean restarts of three peers with a backup (JOURNAL-3, JOURNAL-4, LINEAGE-4), in simulated time."""

import asyncio
from unittest.mock import AsyncMock, patch

import pytest

from peer.services.backup.leader.claim_task import ClaimTask
from peer.services.backup.leader.target_monitor import TargetMonitor
from peer.services.backup.target.folders import read_folder
from peer.services.backup.target.serials import read_serials
from tests.support.backup.schedules import BUCKETS, contents, put, report, run
from tools.lab.sim.backup.world import BackupWorld


class Finished(Exception):
    """Ends a schedule whose cluster cannot pass the final checks."""


async def all_serve(world: BackupWorld) -> None:
    await world.nemesis.until(lambda: all(peer.serving for peer in world.cluster.peers), 30.0)


def test_restarts_without_a_claim_between_them_need_no_comparison_but_a_crash_does() -> None:
    async def schedule(world: BackupWorld) -> None:
        compared_us = report(world)["compared_us"]
        world.target.faults.down = True
        for number in range(3):
            await put(world, number)
            await world.restart_cleanly(world.cluster.peers)
            await all_serve(world)
        world.target.faults.down = False
        assert await world.until_complete() and all(contents(world, number) for number in range(3))
        assert report(world)["compared_us"] == compared_us and not report(world)["comparing"]
        await put(world, 3)
        await world.nemesis.power_loss()
        assert await world.until_complete() and contents(world, 3)
        assert report(world)["compared_us"] > compared_us

    run(schedule)


def test_a_leader_that_outlives_a_restart_writes_a_serial() -> None:
    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(20)
        before = await read_serials(world.target, world.cluster.epoch.cluster_id)
        await world.restart_cleanly(
            [next(peer for peer in world.cluster.peers if peer is not world.leader())]
        )
        await asyncio.sleep(8)
        assert await read_serials(world.target, world.cluster.epoch.cluster_id) > before

    run(schedule)


@pytest.mark.slow
def test_a_target_that_was_rolled_back_during_the_stop_is_filled_up() -> None:
    async def schedule(world: BackupWorld) -> None:
        snapshot = dict(world.target.files)
        await put(world, 0)
        assert await world.until_complete()
        await asyncio.gather(*map(world.stop_cleanly, world.cluster.peers))
        world.target.files.clear()
        world.target.files.update(snapshot)
        for peer in world.cluster.peers:
            peer.start()
        assert await world.until_complete() and contents(world, 0)

    run(schedule)


@pytest.mark.slow
def test_a_target_without_room_for_the_first_serial_is_reported_as_full() -> None:
    async def schedule(world: BackupWorld) -> None:
        world.target.faults.full = True
        await put(world, 0)
        await world.restart_cleanly(world.cluster.peers)
        await asyncio.sleep(30)
        assert (report(world)["cause"], report(world)["waiting"]) == ("full", 1)
        world.target.faults.full = False
        assert await world.until_complete() and contents(world, 0)

    run(schedule)


def test_a_rollback_to_a_snapshot_with_a_running_leader_is_compared() -> None:
    async def schedule(world: BackupWorld) -> None:
        peers, leader = world.cluster.peers, world.leader()
        others = [peer for peer in peers if peer is not leader]
        with (  # the run ends before its next serial
            patch.object(ClaimTask, "write_claim", AsyncMock()),
            patch.object(TargetMonitor, "poll", AsyncMock()),
        ):
            await asyncio.gather(*map(world.stop_cleanly, others))
            snapshots = [peer.disk.copy() for peer in peers]
            for peer in others:
                peer.start()
            await all_serve(world)
            await put(world, 0)
            await asyncio.sleep(5)
            assert (await read_folder(world.target, "extra-a/0@/")).at()
        for peer, snapshot in zip(peers, snapshots, strict=True):
            peer.crash()
            peer.disk = snapshot
        for peer in peers:
            peer.start()
        assert await world.until_complete()
        assert not (await read_folder(world.target, "extra-a/0@/")).at()

    run(schedule)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("groups", "late_s"), [("0 1 2", 0), ("1 2 0", 0), ("0 12", 0), ("01 2", 0), ("01 2", 5)]
)
def test_snapshots_that_were_taken_in_turn_do_not_pass_for_a_restart(groups: str, late_s: int) -> None:
    """Goal (ID-1, JOURNAL-4): each group stops together, 0 leads, and claims stall. The last group returns `late_s` late."""

    async def schedule(world: BackupWorld) -> None:
        peers = sorted(world.cluster.peers, key=lambda peer: peer is not world.leader())
        *earlier, last = ([peers[int(index)] for index in group] for group in groups.split())
        snapshots = {}
        with patch.object(ClaimTask, "_claim_finished_rounds", AsyncMock()):
            for number, group in enumerate([*earlier, last]):
                await asyncio.gather(*map(world.stop_cleanly, group))
                snapshots |= {peer: peer.disk.copy() for peer in group}
                for peer in group[1:] if group is last else group:
                    peer.start()
                await asyncio.sleep(10)
                await put(world, number)
                await asyncio.sleep(5)
        undone = f"{BUCKETS[number % 2]}/{number}@/"
        assert (await read_folder(world.target, undone)).at()
        for peer in peers:
            peer.crash()
            peer.disk = snapshots[peer]
        for group in (*earlier, last):
            await asyncio.sleep(late_s if group is last else 0)
            for peer in group:
                peer.start()
        is_complete = await world.until_complete(40.0)
        assert not (is_complete and (await read_folder(world.target, undone)).at())
        assert not any(peer.serving for group in earlier for peer in group)
        raise Finished

    with pytest.raises(Finished):
        run(schedule)
