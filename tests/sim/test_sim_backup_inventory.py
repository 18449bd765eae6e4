"""Comparisons of whole peers: losses that they cannot mend, archived contents, and pruning by the cautious time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import patch

from peer.backup.target.store import TargetError
from peer.jobs.clocks import Clocks
from peer.reports.backups import CheckReport
from tests.support.backup.schedules import ask, contents, put, report, run
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import NAME, BackupWorld


async def checked(world: BackupWorld) -> CheckReport:
    asked_us = await ask(world, lambda _: world.backups[world.leader().name].check(NAME, True))
    await world.nemesis.until(lambda: (report(world)["checked"] or {}).get("asked_us") == asked_us, 60.0)
    check = report(world)["checked"]
    assert check and check["asked_us"] == asked_us, "the check does not end"
    return check


def test_a_comparison_mends_what_the_cluster_has_and_admits_the_rest() -> None:
    """Goal: INVENTORY-3."""

    async def schedule(world: BackupWorld) -> None:
        for number in (0, 1):
            await put(world, number)
        assert await world.until_complete() and not (await checked(world))["found"]
        await ask(world, lambda store: store.objects.delete("extra-a", b"0"))
        assert await world.until_complete()
        await asyncio.sleep(65)  # a claim that is still owed would notice the loss before the check
        for name in [name for name in world.target.files if name.startswith("extra-")]:
            del world.target.files[name]
        check = await checked(world)
        assert sorted(one.partition(":")[0] for one in check["findings"]) == ["extra-a/0", "extra-b/1"]
        assert check["mended"] == 1 and not (await checked(world))["found"]
        assert (await world.check_inventory())[1] == ["extra-a/0@/"]

    run(schedule, damages=True)


def test_a_check_ends_though_all_contents_are_archived() -> None:
    get = MemoryStore.get

    def archived(self: MemoryStore, name: str) -> AsyncIterator[bytes]:
        async def refused() -> AsyncIterator[bytes]:
            raise TargetError("it is in an archive class", "archived")
            yield

        return refused() if "_content_" in name else get(self, name)

    async def schedule(world: BackupWorld) -> None:
        for number in range(3):
            await put(world, number)
        assert await world.until_complete()
        check = await checked(world)
        assert (check["unread"], check["found"], report(world)["problem"]) == (3, 0, "")

    with patch.object(MemoryStore, "get", archived):
        run(schedule)


def test_nothing_is_pruned_before_the_cautious_time_has_come() -> None:
    async def schedule(world: BackupWorld) -> None:
        for _ in range(2):
            await put(world, 0)
            assert await world.until_complete()
        for cautious_us in (0, report(world)["complete_us"]):
            with patch.object(Clocks, "cautious_us", return_value=cautious_us):
                await asyncio.sleep(12)
                await checked(world)
                assert len(contents(world, 0)) == 2
        await checked(world)
        assert len(contents(world, 0)) == 1

    run(schedule, keep_s=10)
