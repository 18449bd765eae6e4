"""Comparisons of whole peers: losses that they cannot mend, archived contents, and pruning by the cautious time."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Unavailable
from peer.base.jobs.clocks import Clocks
from peer.base.reports.backups import CheckReport
from peer.objects.versions.listing import VersionLister
from peer.services.backup.records import LISTING_KEY
from peer.services.backup.target.store import TargetError, retried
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


@pytest.mark.parametrize(
    ("fault", "lasts_s", "listings"),
    [("target", 5, 1), ("cluster", 5, 1), ("target", 60, 2), ("unplugged", 5, 2)],
)
def test_a_slow_comparison_shows_its_progress_and_outlasts_a_passing_error(
    fault: str, lasts_s: int, listings: int
) -> None:
    list_target, list_cluster = MemoryStore.list, VersionLister.run

    async def schedule(world: BackupWorld) -> None:
        now, began, parts = asyncio.get_running_loop().time, [], []

        def is_failing() -> bool:
            return bool(began) and 0 <= now() - began[0] - 20 < lasts_s

        async def fail() -> None:
            if is_failing() and fault != "cluster":
                raise TargetError("it fails", "slow" if fault == "target" else "no-bucket")

        async def slow(store: MemoryStore, prefix: str, retry: Any = None) -> AsyncIterator[Any]:
            if prefix == "extra-b/" and retry:  # the simulator lists without one
                began.append(now())
                await asyncio.sleep(20.1)
                yield []
                parts.append(world.backups[world.leader().name].worker.passing()[0])
                await retried(fail, retry)
            async for page in list_target(store, prefix, retry):
                yield page

        async def unavailable(*arguments: Any) -> Any:
            if is_failing() and fault == "cluster":
                raise Unavailable("a peer is slow")
            return await list_cluster(*arguments)

        await put(world, 1)
        assert await world.until_complete()
        first = await checked(world)
        with patch.object(MemoryStore, "list", slow), patch.object(VersionLister, "run", unavailable):
            await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
            await world.nemesis.until(lambda: report(world)["checked"] != first, 200.0)
        assert report(world)["checked"] != first and len(began) == listings and 0 < parts[0] < 1
        stored = await (peer := world.leader()).request(lambda: world.backups[peer.name].table.progress(NAME))
        assert 20 <= stored.more[LISTING_KEY][0] < 25, "in virtual time, without the outage"

    run(schedule)
