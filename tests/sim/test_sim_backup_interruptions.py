"""The target says of which times it may lack the states, in simulated time."""

import asyncio
from unittest.mock import patch

import pytest

from peer.services.backup.leader.rounds import JournalReader
from peer.services.backup.target.folders import read_folder
from peer.services.backup.target.interruptions import Interruption, interruption_at, prune_interruptions
from peer.services.backup.target.store import TargetError
from tests.support.backup.schedules import ask, put, report, run
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import BackupWorld


def test_the_name_of_a_mark_stays_as_released() -> None:
    name = ".atoll/interruptions/1970-01-01T00-00-00.000001Z_1970-01-01T00-00-02.000000Z"
    assert Interruption(1, 2_000_000).name == name


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["none", "fails", "fails, and the leader dies", "is slow", "goes back"])
def test_a_time_is_marked_only_if_the_backup_did_not_keep_up(trouble: str) -> None:
    stream = MemoryStore.put_stream

    async def troubled(*arguments: object) -> None:
        if trouble.startswith("fails"):
            raise TargetError("the file system is read-only", "forbidden")
        await asyncio.sleep(130 if trouble == "is slow" else 0)
        await stream(*arguments)

    async def schedule(world: BackupWorld) -> None:
        snapshot = dict(world.target.files)
        await asyncio.sleep(130 if trouble == "none" else 5)
        before_us = report(world)["complete_us"]
        with patch.object(MemoryStore, "put_stream", troubled):
            await put(world, 0)
            await asyncio.sleep(20)
            if trouble.endswith("dies"):
                (leader := world.leader()).crash()
                leader.start()
        if trouble == "goes back":
            world.target.files.clear()
            world.target.files.update(snapshot)
        await put(world, 0, 20)
        await asyncio.sleep(120 if trouble == "is slow" else 30)
        assert await world.until_complete()
        during_us, after_us = before_us + 12_000_000, report(world)["complete_us"]
        await prune_interruptions(world.target, during_us)
        assert bool(await interruption_at(world.target, during_us)) == (trouble != "none")
        assert not await interruption_at(world.target, after_us)
        await prune_interruptions(world.target, after_us + 1)
        assert not await interruption_at(world.target, during_us)

    run(schedule)


def test_a_removal_without_a_tombstone_is_dated_before_the_claim_that_covers_it() -> None:
    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        assert await world.until_complete()
        with patch.object(JournalReader, "read_round", return_value=None):
            await ask(world, lambda store: store.objects.delete("extra-a", b"0"))
            await ask(world, lambda store: store.objects.buckets.delete("extra-a"))
            deleted_us = world._true_us()
            await asyncio.sleep(5)
        await world.nemesis.until(lambda: report(world)["complete_us"] > deleted_us, 60.0)
        claimed_us = report(world)["complete_us"]
        assert not (await read_folder(world.target, "extra-a/0@/")).at(claimed_us)
        await ask(world, lambda store: store.objects.buckets.create("extra-a", shards=4))

    run(schedule)
