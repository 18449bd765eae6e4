"""A spare cluster restores while the real one works (TAKEOVER-1, TAKEOVER-2), and a wrong clock meets two targets."""

import asyncio
from collections import Counter
from contextlib import closing
from dataclasses import replace
from unittest.mock import patch

import pytest

from peer.base.times import DAY_US
from peer.services.backup.takeover import TakeoverDecision
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.claims import read_claims
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.folders import read_folder
from peer.services.backup.target.pruning import read_pruned_us
from peer.services.backup.target.serials import read_serials
from peer.services.backup.target.store import Address
from tests.support.backup.schedules import ask, put, run
from tests.support.effort import seeds
from tools.lab.sim.backup.controls import SCHEDULED
from tools.lab.sim.backup.drill import Drill, random_drills
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import NAME, SALT, BackupWorld, run_backup_seed
from tools.restoring.choosing.candidates import Candidate
from tools.restoring.choosing.choice import choose_backup
from tools.restoring.reading.source import Source


def drills(seed: int) -> Counter[str]:
    """Odd seeds prune."""
    keep_s = 20 if seed % 2 else 86_400
    result = run_backup_seed(seed, replace(SCHEDULED, schedule=random_drills, keep_s=keep_s))
    assert result.problems == [], f"seed {seed}"
    return Counter(result.safeguards)


def test_random_drills() -> None:
    counts = drills(0)
    assert counts["takeovers: ALLOWED"] and counts["takeovers: OUTDATED"]


@pytest.mark.soak
def test_many_random_drills() -> None:
    counts = sum(map(drills, seeds(12, 300)), Counter())
    assert all(counts[f"repeats: {name}"] for name in ("RENEW", "WARN", "STOP"))


def test_the_serial_neither_refuses_an_idle_backup_nor_hides_the_last_files() -> None:
    async def schedule(world: BackupWorld) -> None:
        drill, cluster = Drill(world), world.cluster.epoch.cluster_id
        await asyncio.sleep(10)
        assert await drill.step("restore") is TakeoverDecision.ALLOWED
        before = await read_serials(world.target, cluster)
        await ask(world, lambda _: world.backups[world.leader().name].want_claims())
        await asyncio.sleep(10)
        renewed = await read_serials(world.target, cluster)
        assert renewed != before and await drill.judge() is TakeoverDecision.ALLOWED
        await drill.step("restore")
        await put(world, 0)
        await world.nemesis.until(
            lambda: any("extra-a/0@/" in one and "json" in one for one in world.target.files), 9
        )
        assert await drill.judge() is TakeoverDecision.OUTDATED
        assert await read_serials(world.target, cluster) == renewed
        assert await drill.step("restore") is TakeoverDecision.ALLOWED

    run(schedule)


async def add_second_target(world: BackupWorld) -> MemoryStore:
    second, first = MemoryStore(world._true_us), world._backup
    cluster = world.cluster.epoch.cluster_id
    await create_backup(
        second, PLAIN, backup_id="b", salt=SALT, cluster=cluster, generation=0, keep_s=first.keep_s
    )
    row = first._replace(name="second", id="b", address="https://second.invalid/copy")
    for name, backups in world.backups.items():
        stores = {first.address: world.views[name], row.address: second}
        backups._open_store = lambda address, *_, stores=stores: stores[str(address)]
    backups = world.backups[world.cluster.peers[0].name]
    await ask(world, lambda _: backups.table.change(row.name, lambda _: row))
    await ask(world, lambda _: backups.wake())
    return second


async def sizes(target: MemoryStore, key: str, at_us: int | None = None) -> list[int]:
    folder = await read_folder(target, f"extra-a/{key}@/")
    assert all(map(folder.is_intact, folder.at(at_us)))
    return [record.content_sent.size for record in folder.at(at_us)]


def copy_of(target: MemoryStore) -> MemoryStore:
    copy = MemoryStore()
    copy.files = dict(target.files)
    return copy


def candidate(place: str, target: MemoryStore, now_us: int) -> Candidate:
    with (
        patch("tools.restoring.reading.source.open_to_read", return_value=target),
        patch("time.time_ns", return_value=now_us * 1000),
        closing(Source(Address(folder="/unused"), None)) as source,
    ):
        return Candidate(place, *source.latest_claim())


@pytest.mark.slow
@pytest.mark.parametrize("wrong", ["leader", "all"])
def test_a_clock_that_was_far_ahead_at_one_target_loses_nothing_at_either(wrong: str) -> None:
    """Goal (BACKUP-1, BACKUP-2): A is plugged in while the clock is wrong, and B afterwards. A reader chooses the one
    with the newest content, or is warned."""

    async def schedule(world: BackupWorld) -> None:
        a, b = world.target, await add_second_target(world)
        await put(world, 0, 1)
        await asyncio.sleep(20)
        first_us = world._true_us()
        await put(world, 0, 2)
        await asyncio.sleep(20)
        b.faults.down = True
        leads = [
            peer
            for peer, report in world._reports()
            if wrong == "all" or (report["leads"] and report["name"] == NAME)
        ]
        for peer in leads:
            peer.skew_s = 330 * 86_400
        await put(world, 0, 3)
        await asyncio.sleep(30)
        a.faults.down, b.faults.down = True, False
        for peer in leads:
            peer.skew_s = 0
        await put(world, 0, 4)
        await put(world, 2, 5)
        await asyncio.sleep(150)
        now_us = world._true_us()
        unplugged = copy_of(a)
        moments.append((now_us, unplugged, copy_of(b)))
        assert (await read_claims(unplugged)).last_us > now_us + 329 * DAY_US, "A seems to be the newer one"
        assert now_us - 150_000_000 < (await read_claims(b)).last_us <= now_us
        assert (await sizes(unplugged, "0"), await sizes(unplugged, "2")) == ([3], [])
        assert (await sizes(b, "0"), await sizes(b, "2")) == ([4], [5])
        a.faults.down = False
        await asyncio.sleep(150)
        for target in (a, b):
            assert (await sizes(target, "0"), await sizes(target, "2")) == ([4], [5])
            assert await sizes(target, "0", first_us) == [1] and not await read_pruned_us(target)
        await put(world, 0, 6)
        b.faults.down = True
        await asyncio.sleep(150)
        moments.append((world._true_us(), copy_of(a), copy_of(b)))
        backups = world.backups[world.cluster.peers[0].name]
        await ask(world, lambda _: backups.table.change("second", lambda _: None))
        await ask(world, lambda _: backups.wake())

    moments: list[tuple[int, MemoryStore, MemoryStore]] = []
    run(schedule)
    for (now_us, a, b), newest in zip(moments, "BA", strict=True):
        for slow_us in (0, DAY_US):  # the reader's own clock
            best, caveats = choose_backup(
                [candidate("A", a, now_us - slow_us), candidate("B", b, now_us - slow_us)]
            )
            assert best.place == newest or caveats
