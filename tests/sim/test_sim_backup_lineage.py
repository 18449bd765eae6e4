"""Three peers tell a clone from their own crashes, and keep the past of their backup (BACKUP-6), in simulated time."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from atoll.errors import Conflict
from peer.services.backup.lineage import MAX_RECORDED, Lineage
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.folders import folders_in, read_folder
from peer.services.backup.target.serials import SERIALS, Serial, read_serials
from tests.support.backup.schedules import ask, contents, put, report, run
from tools.lab.sim.backup.target import Change
from tools.lab.sim.backup.world import CLAIMS, NAME, BackupWorld

slow = pytest.mark.slow


def lineage(world: BackupWorld) -> Lineage:
    return Lineage(world.cluster.peers[0].replica, world._backup, world.target)


async def clone_claims(world: BackupWorld, time_us: int, claims: int = 1) -> None:
    cluster = world.cluster.epoch.cluster_id
    last = (await read_serials(world.target, cluster))[-1]
    await world.target.put(Serial(last.number + claims, time_us, 7).name(cluster), b"")
    if not world.target.faults.refuses_deletes:
        await world.target.delete(last.name(cluster))


@pytest.mark.parametrize(("claims", "locked"), [(1, True), pytest.param(500, False, marks=slow)])
def test_no_peer_writes_after_a_clone_has_whatever_its_clock_said(claims: int, locked: bool) -> None:
    async def schedule(world: BackupWorld) -> None:
        world.target.faults.refuses_deletes = locked
        await asyncio.sleep(10)
        await clone_claims(world, 1, claims)
        await asyncio.sleep(DEFAULT.guard_s)
        changes = len(world.target.log)
        for number in range(6):
            await put(world, number)
        assert not await world.until_complete(15.0)
        assert report(world)["held"] and not report(world)["complete_us"]
        (leader := world.leader()).crash()
        await asyncio.sleep(20)
        assert report(world)["held"] and len(world.target.log) == changes
        leader.start()
        await world.nemesis.until(lambda: leader.serving, 30.0)
        held_us = world._true_us()
        await world.confirm()
        assert await world.until_complete() and not report(world)["held"]
        folder = await read_folder(world.target, "extra-a/0@/")
        assert folder.at() and not folder.at(held_us - 5_000_000)

    with patch("peer.services.backup.target.serials.SERIALS_PER_FOLDER", 1):
        run(schedule)


@slow
def test_a_clock_that_is_behind_the_target_cannot_confirm() -> None:
    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(10)
        await clone_claims(world, world._true_us() + 20_000_000)
        changes = len(world.target.log)
        with pytest.raises(Conflict, match="set the clock"):
            await world.confirm()
        assert len(world.target.log) == changes
        await asyncio.sleep(30)
        await world.confirm()

    run(schedule)


@pytest.mark.parametrize("written", [SERIALS, pytest.param(CLAIMS, marks=slow)])
def test_a_power_loss_in_the_middle_of_a_claim_is_no_rollback(written: str) -> None:
    async def schedule(world: BackupWorld) -> None:
        losses: list[Any] = []

        def cut(change: Change) -> None:
            if change.name.startswith(written) and not losses:
                losses.append(world.loop.create_task(world.nemesis.power_loss()))

        world.target.watchers.append(cut)
        await put(world, 0)
        await world.nemesis.until(lambda: bool(losses), 70.0)
        await losses[0]
        assert await world.until_complete()
        assert sum(name.startswith(SERIALS) for name in world.target.files) == 1

    run(schedule)


@slow
def test_a_target_from_before_all_recorded_serials_is_filled_up() -> None:
    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(10)
        snapshot = dict(world.target.files)
        for _ in range(MAX_RECORDED + 1):
            await ask(world, lambda _: lineage(world).advance())
        world.target.files.clear()
        world.target.files.update(snapshot)
        await put(world, 0)
        assert await world.until_complete() and contents(world, 0)

    run(schedule)


def test_the_replacement_of_a_lost_file_keeps_its_time() -> None:
    """Goal: COPIER-7."""

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        await asyncio.sleep(20)
        (lost,) = (await read_folder(world.target, "extra-a/0@/")).at()
        del world.target.files[lost.name]
        await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
        await world.nemesis.until(lambda: bool(report(world)["checked"]), 20.0)
        assert (await read_folder(world.target, "extra-a/0@/")).at(lost.time_us)

    run(schedule, damages=True)


def test_a_start_of_all_peers_from_snapshots_changes_no_state_that_was_claimed() -> None:
    """Goal: the snapshots are taken while the peers run, and have an object that the target never got."""

    async def states(world: BackupWorld, time_us: int | None) -> list[Any]:
        return [folder.at(time_us) async for folder in folders_in(world.target) if folder.at(time_us)]

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0, 1)
        assert await world.until_complete()
        await put(world, 2)
        disks = {peer: peer.disk.copy() for peer in world.cluster.peers}
        await ask(world, lambda store: store.objects.delete("extra-a", b"2"))
        await put(world, 0, 2)
        await put(world, 1)
        await asyncio.sleep(20)
        claimed_us, changes = report(world)["complete_us"], len(world.target.log)
        claimed = await states(world, claimed_us)
        for peer in disks:
            peer.crash()
        for peer, disk in disks.items():
            peer.disk = disk
            peer.start()
        assert not await world.until_complete(20.0)
        assert report(world)["held"] and len(world.target.log) == changes and not contents(world, 2)
        await world.confirm()
        assert await world.until_complete() and contents(world, 2)
        assert await states(world, claimed_us) == claimed != await states(world, None)

    run(schedule)


@slow
def test_files_whose_claim_is_overdue_get_a_serial() -> None:
    """Goal (LINEAGE-1): a start from a snapshot is noticed also if the backup has never caught up since."""

    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(10)
        before = await read_serials(world.target, world.cluster.epoch.cluster_id)
        with patch("peer.services.backup.leader.claim_task.ClaimTask._claim_finished_rounds", AsyncMock()):
            await put(world, 0)
            await asyncio.sleep(100)
            assert await read_serials(world.target, world.cluster.epoch.cluster_id) > before

    run(schedule)


@slow
def test_a_held_backup_neither_prunes_nor_renews_its_inventory() -> None:
    """Goal: BACKUP-3."""

    async def schedule(world: BackupWorld) -> None:
        for size in (1, 2):
            await put(world, 0, size)
            assert await world.until_complete()
        await asyncio.sleep(15)  # until a claim at the target covers the replacement
        await world._set(world._backup._replace(generation=1))
        await asyncio.sleep(5)
        changes = len(world.target.log)
        await asyncio.sleep(90)
        assert not [one.name for one in world.target.log[changes:] if not one.name.startswith(SERIALS)]
        await world._set(world._backup._replace(generation=0))

    run(schedule, keep_s=30, compare_s=15.0)
