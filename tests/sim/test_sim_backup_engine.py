"""What a backup costs and says, with the periods of a real cluster, in simulated time."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Corrupt
from peer.services.backup.items import VersionChanged
from peer.services.backup.objects import BucketArea
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.creation import take_over
from peer.services.backup.target.folders import read_folder
from peer.services.backup.target.marks import MARKER
from peer.services.backup.target.store import TargetError
from tests.support.backup.schedules import BUCKETS, ask, contents, put, report, run
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import CLAIMS, NAME, SALT, BackupWorld


def test_a_change_is_claimed_within_seconds_and_then_nothing_is_written() -> None:
    """Goal (WORK-5): the claim advances all the same."""

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        assert await world.until_complete(5.0) and contents(world, 0)
        await asyncio.sleep(20)
        assert world.target.log[-1].name.startswith(CLAIMS)
        stored = await ask(world, lambda _: world.backups[world.cluster.peers[0].name].table.progress(NAME))
        requests, changes = world.target.requests.total(), len(world.target.log)
        await asyncio.sleep(310)
        assert (
            await ask(world, lambda _: world.backups[world.cluster.peers[0].name].table.progress(NAME))
            == stored
        )
        assert (world.target.requests.total() - requests, len(world.target.log)) == (3, changes)
        assert await world.until_complete(5.0)

    run(schedule)


def test_a_deleted_account_is_claimed_at_the_target_before_the_status_shows_it() -> None:
    """A deletion counts as a change at the time of its copy, which is after its round."""

    async def schedule(world: BackupWorld) -> None:
        tenant = await ask(world, lambda store: store.layer.accounts.tenants.create("dropped"))
        await asyncio.sleep(20)
        await ask(world, lambda store: store.layer.accounts.tenants.delete(tenant))
        deleted_us = world.leader().replica.env.wall_us()
        await world.nemesis.until(lambda: report(world)["complete_us"] >= deleted_us, 10.0)
        assert report(world)["claimed_us"] >= deleted_us

    run(schedule)


def test_the_limit_holds_for_all_peers_together() -> None:
    async def schedule(world: BackupWorld) -> None:
        await world._set(world._backup._replace(bytes_per_s=2000))
        began_s, changes = world.loop.time(), len(world.target.log)
        for number in range(24):
            await put(world, number, 2000)
        assert await world.until_complete()
        rate = sum(len(change.data) for change in world.target.log[changes:]) / (world.loop.time() - began_s)
        assert sum(bool(one.reports()[0]["sent_bytes"]) for one in world.backups.values()) > 1
        assert 1400 < rate <= 2000

    run(schedule)


@pytest.mark.slow
def test_a_failing_target_is_asked_ever_more_rarely() -> None:
    async def schedule(world: BackupWorld) -> None:
        world.target.faults.down = True
        for number in range(30):
            await put(world, number)
        await asyncio.sleep(120)
        asked = world.target.struck["target down"]
        for number in range(30, 60):
            await put(world, number)
            await asyncio.sleep(4)
        assert world.target.struck["target down"] - asked <= 12
        assert (report(world)["cause"], report(world)["waiting"]) == ("unreachable", 60)
        world.target.faults.down = False
        assert await world.until_complete(70.0) and not report(world)["problem"]

    run(schedule)


@pytest.mark.slow
def test_a_key_that_cannot_be_read_is_named_and_stalls_only_the_claim() -> None:
    read = BucketArea.page

    async def failing(self: BucketArea, key: bytes, *noted: Any) -> Any:
        if key == b"0":
            raise Corrupt("its chunk is lost")
        return await read(self, key, *noted)

    async def schedule(world: BackupWorld) -> None:
        with patch.object(BucketArea, "page", failing):
            await put(world, 0)
            await put(world, 1)
            assert not await world.until_complete(20.0) and contents(world, 1)
            assert report(world)["problem"] == "extra-a/0 is not copied: its chunk is lost"

    run(schedule)


def test_damage_withdraws_the_claim_until_it_is_mended_even_by_another_leader() -> None:
    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        assert await world.until_complete()
        (name,) = contents(world, 0)
        world.target.files[name] = world.target.files[name]._replace(data=b"x" * 10)
        world.target.faults.full = True
        leader = world.leader()
        await world.nemesis.until(lambda: not report(world)["complete_us"], 60.0)  # by the periodic check
        assert report(world)["checking"]["findings"][0].startswith("extra-a/0: ")  # type: ignore[index]
        await asyncio.sleep(5)
        for backups in world.backups.values():  # so no further check finds it
            backups._options = replace(backups._options, sample=0)
        leader.crash()
        world.target.faults.full = False
        assert await world.until_complete() and len(contents(world, 0)) == 2
        leader.start()

    run(schedule, damages=True, check_s=40.0)


def test_an_unplugged_target_has_no_claim_but_its_last_one_is_told_also_by_another_leader() -> None:
    """Goal (BACKUP-1). Whoever waits for the backup ends its pauses."""

    async def schedule(world: BackupWorld) -> None:
        before_us, marker = report(world)["complete_us"], world.target.files.pop(MARKER)
        await asyncio.sleep(DEFAULT.guard_s)
        await put(world, 0)
        await world.nemesis.until(lambda: not report(world)["complete_us"], 20.0)
        was_us = report(world)["was_complete_us"]
        assert report(world)["cause"] == "marker" and was_us >= before_us
        await asyncio.sleep(1)
        (leader := world.leader()).crash()
        await asyncio.sleep(85)
        assert (report(world)["complete_us"], report(world)["was_complete_us"]) == (0, was_us)
        world.target.files[MARKER] = marker
        await ask(world, lambda _: world.backups[world.leader().name].want_claims())
        await world.nemesis.until(lambda: bool(report(world)["complete_us"]), 10.0)
        assert report(world)["complete_us"] > was_us and not report(world)["was_complete_us"]
        leader.start()

    run(schedule)


def test_a_claim_that_was_waited_for_is_not_taken_back_by_a_leader_that_returns() -> None:
    async def schedule(world: BackupWorld) -> None:
        (first := world.leader()).crash()
        await asyncio.sleep(30)
        await ask(world, lambda _: world.backups[world.leader().name].want_claims())
        await asyncio.sleep(5)
        claimed_us = report(world)["claimed_us"]
        first.start()
        await world.nemesis.until(lambda: first.serving and bool(world.backups[first.name].known), 30.0)
        assert world.backups[first.name].reports()[0]["complete_us"] >= claimed_us > 0

    run(schedule)


def test_a_target_that_fails_for_one_key_is_not_called_unreachable() -> None:
    stored = MemoryStore.put

    async def failing(self: MemoryStore, name: str, data: bytes) -> None:
        if name.startswith("extra-a/0@"):
            raise TargetError("it answered 503", "unavailable")
        await stored(self, name, data)

    async def schedule(world: BackupWorld) -> None:
        with patch.object(MemoryStore, "put", failing):
            await put(world, 0)
            assert not await world.until_complete(5.0) and report(world)["cause"] == "unavailable"
            await put(world, 1)
            assert not await world.until_complete(15.0) and contents(world, 1)
            assert report(world)["cause"] == "one-key"
            assert report(world)["problem"] == "extra-a/0 is not copied: it answered 503"

    run(schedule, max_retry_s=4.0)


def test_a_check_of_all_that_is_asked_before_a_backup_has_a_leader_reads_all() -> None:
    async def schedule(world: BackupWorld) -> None:
        backups = world.backups[world.cluster.peers[0].name]
        added = backups.known[NAME]._replace(created_us=report(world)["complete_us"])
        await ask(world, lambda _: backups.table.change(NAME, lambda _: added))
        asked_us = await ask(world, lambda _: backups.check(NAME, True))
        await asyncio.sleep(20)
        checked = report(world)["checked"]
        assert checked and (checked["asked_us"], checked["all"]) == (asked_us, True)

    run(schedule)


def test_a_content_whose_peer_died_before_its_record_is_given_up_with_its_key() -> None:
    """Goal (COPIER-5): also if all journals are lost, so that only the comparison can find it."""
    stored = MemoryStore.put

    async def hanging(self: MemoryStore, name: str, data: bytes) -> None:
        if name.startswith("extra-a/0@") and "_record_" in name:
            await asyncio.sleep(1000)
        await stored(self, name, data)

    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(5)
        with patch.object(MemoryStore, "put", hanging):
            await put(world, 0)
            await world.nemesis.until(lambda: bool(contents(world, 0)), 10.0)
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            for peer in world.cluster.peers:
                peer.crash()
        for peer in world.cluster.peers:
            peer.start()
        assert await world.until_complete() and contents(world, 0)
        assert (await read_folder(world.target, "extra-a/0@/")).unrecorded() == []

    run(schedule)


def test_a_check_finds_the_lost_content_of_an_earlier_state_without_its_sample() -> None:
    async def schedule(world: BackupWorld) -> None:
        for size in (1, 2):
            await put(world, 0, size)
            assert await world.until_complete()
        name = min(contents(world, 0))
        lost = world.target.files.pop(name)
        await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
        await world.nemesis.until(lambda: bool(report(world)["checked"]), 20.0)
        (finding,) = report(world)["checked"]["findings"]
        assert finding.startswith("extra-a/0: ") and "an earlier state" in finding
        world.target.files[name] = lost

    run(schedule, damages=True, sample=0)


@pytest.mark.slow
def test_a_cluster_stops_when_another_has_taken_the_target_over() -> None:
    async def schedule(world: BackupWorld) -> None:
        await asyncio.sleep(10)
        await take_over(world.target, PLAIN, salt=SALT, cluster="other", generation=0)
        await asyncio.sleep(DEFAULT.guard_s)
        changes = len(world.target.log)
        await put(world, 0)
        await asyncio.sleep(20)
        assert (report(world)["cause"], report(world)["complete_us"]) == ("writer", 0)
        assert len(world.target.log) == changes
        newest = world.cluster.newest()
        assert newest is not None
        await take_over(world.target, PLAIN, salt=SALT, cluster=newest.cluster_id, generation=0)

    run(schedule)


@pytest.mark.parametrize("backlog", [5, pytest.param(1000, marks=pytest.mark.slow)])
def test_more_changes_than_the_leader_remembers_are_compared(backlog: int) -> None:
    async def schedule(world: BackupWorld) -> None:
        gaps = world.counts["comparisons: gap"]
        world.target.faults.delay_s = 0.3
        for number in range(20):
            await put(world, number)
        assert await world.until_complete() and all(contents(world, number) for number in range(20))
        assert (world.counts["comparisons: gap"] > gaps) == (backlog < 20)

    run(schedule, backlog=backlog)


def test_while_it_is_held_a_backup_copies_but_neither_records_deletions_nor_claims() -> None:
    """Goal (BACKUP-3): a generation that no operator has confirmed."""
    long = 10**1000  # the name of its folder is shortened, so a comparison does not know the key

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        await put(world, long)
        assert await world.until_complete()
        await world._set(world._backup._replace(generation=1))
        await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
        await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"%d" % long))
        await put(world, 1)
        assert not await world.until_complete(20.0) and report(world)["held"] and contents(world, 1)
        assert not any("_deleted_" in name for name in world.target.files)
        await world._set(world._backup._replace(generation=0))
        assert await world.until_complete() and sum("_deleted_" in name for name in world.target.files) == 2

    run(schedule)


def test_a_key_with_a_grown_folder_rests_and_holds_up_the_claim_but_no_other_key() -> None:
    async def schedule(world: BackupWorld) -> None:
        for size in range(1, 21):
            await put(world, 0, size)
            await asyncio.sleep(2)
        assert len(contents(world, 0)) <= 8
        assert await world.until_complete(15.0)
        before = len(contents(world, 0))
        await put(world, 0, 99)
        await put(world, 1)
        assert not await world.until_complete(4.0) and contents(world, 1)
        assert len(contents(world, 0)) == before
        assert await world.until_complete(15.0)
        assert len(world.target.files[max(contents(world, 0))].data) == 99

    run(schedule, rest_files=1, max_rest_s=10.0)


def test_an_object_that_outruns_its_copy_is_named_and_tried_rarely() -> None:
    content, tries = BucketArea._content, []

    async def breaking(self: BucketArea, known: Any, key: bytes, version: Any) -> AsyncIterator[bytes]:
        async for block in content(self, known, key, version):
            yield block
        if key == b"0":
            tries.append(key)
            raise VersionChanged

    async def schedule(world: BackupWorld) -> None:
        with patch.object(BucketArea, "_content", breaking):
            await put(world, 0, 200)
            await put(world, 1)
            assert not await world.until_complete(15.0) and contents(world, 1)
            assert (len(tries), report(world)["cause"], contents(world, 0)) == (2, "outrun", [])
            assert report(world)["problem"].startswith("extra-a/0 is not copied: it is replaced faster")
        assert await world.until_complete() and contents(world, 0)

    run(schedule, max_retry_s=4.0, lanes=((100, 4), (1 << 62, 1)))
