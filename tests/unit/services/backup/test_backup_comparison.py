"""A comparison lists the target once, and copies only what differs."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Corrupt
from peer.base.times import DAY_US
from peer.services.backup.leader import comparison_listing, comparison_merge
from peer.services.backup.leader.comparison import Comparison, plan_due
from peer.services.backup.options import DEFAULT
from peer.services.backup.records import LISTING_KEY, Progress
from peer.services.backup.target import inventory, inventory_check, recordings
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.inventory import Line, lines_of
from peer.services.backup.target.listings import Lister
from peer.services.backup.target.names import BUCKETS, folder_of
from peer.services.backup.target.store import TargetError
from tests.support.backup.comparing import ComparedWorld
from tests.support.backup.copier_world import ODD_KEYS
from tests.support.effort import examples
from tools.lab.sim.machine.scratch import MemoryScratch

AREA, AMPLE = "photos/", 1 << 20
KEYS = [*ODD_KEYS[:15], *ODD_KEYS[-5:]]


@contextmanager
def little_memory(room: int = AMPLE, *, rots: bool = False) -> Iterator[None]:
    with (
        patch.multiple(recordings, MEMORY_BYTES=200, BLOCK_BYTES=300),
        patch.multiple(inventory_check, MAX_HASHES=7, MAX_CACHED_LINES=2),
        patch.object(comparison_merge, "RUN_BYTES", 500),
        patch.object(Lister, "scratch_file", lambda _: MemoryScratch(room, rots=rots)),
    ):
        yield


async def backed_up() -> ComparedWorld:
    await (world := ComparedWorld()).found()
    world.options = replace(DEFAULT, groups=2)
    for key in KEYS:
        await world.copy(b"old", key)
    await world.compare(is_folder=True)
    return world


async def inventory_of(world: ComparedWorld) -> list[Line]:
    pages = inventory.read(world.store, (await inventory.list_inventories(world.store))[0], ("",))
    return sorted([line async for _, page in pages for line in page])


def lose(world: ComparedWorld, key: bytes) -> None:
    for name in [name for name in world.memory.files if name.startswith(folder_of(world.name, key))]:
        del world.memory.files[name]


@settings(max_examples=examples(25))
@given(
    st.dictionaries(st.sampled_from(KEYS), st.sampled_from(["put", "remove", "lose"]), max_size=8),
    st.sampled_from([AMPLE, AMPLE, 0, 1500, 4000]),
    st.sampled_from([100, 2]),
)
def test_only_differences_are_copied_and_a_full_disk_costs_only_time(
    changes: dict[bytes, str], room: int, max_touched: int
) -> None:
    async def main() -> None:
        world = await backed_up()
        expected = {key: [b"old"] for key in KEYS if changes.get(key) != "remove"}
        for key, change in changes.items():
            if change == "put":
                world.put(key, b"new")
                expected[key] = [b"new"]
            else:
                world.remove(key) if change == "remove" else lose(world, key)
        with little_memory(room), patch.object(comparison_listing, "MAX_TOUCHED", max_touched):
            await world.compare("gap", is_folder=True)
        if room == AMPLE:
            assert sorted(world.synced) == sorted(folder_of(world.name, key) for key in changes)
            assert world.listed[AREA] == (1 if len(changes) <= max_touched else 2)
        assert await world.restored() == expected
        at_target = [line async for folder in folders_in(world.store) for _, line in lines_of(folder)]
        assert await inventory_of(world) == sorted(at_target)

    asyncio.run(main())


@pytest.mark.parametrize("room", [AMPLE, 0])
def test_one_listing_renews_the_inventory_finds_a_loss_and_prunes(room: int) -> None:
    """Goal: INVENTORY-4."""

    async def main() -> None:
        world = await backed_up()
        for key in KEYS[:5]:
            await world.copy(b"new", key)
        for key in KEYS[10:]:
            world.remove(key)
            lose(world, key)
        world.now_us += 3 * DAY_US // 2
        with little_memory(room):
            comparison = await world.compare(is_folder=True)
        assert (world.listed[AREA] == 1) == bool(room) and not world.synced
        assert comparison.check["found"] == sum(line.lost for line in await inventory_of(world)) == 10
        assert sum(name.startswith(AREA) for name in world.memory.files) == 2 * 10

    asyncio.run(main())


def test_a_folder_gets_the_deletions_of_many_keys_and_versions_at_once() -> None:
    """So they share disk flushes."""

    async def main() -> None:
        world = await backed_up()
        for key in KEYS:
            version = world.put(key, b"new", null=False)
            await world.copy(b"new", key)
            world.remove(key, version)
            await world.sync(key)
        world.now_us += 3 * DAY_US // 2
        delete, waiting, counts = world.memory.delete, set(), []

        async def slow_delete(name: str) -> None:
            waiting.add(name)
            await asyncio.sleep(0)
            counts.append(len(waiting))
            waiting.remove(name)
            await delete(name)

        world.memory.delete = slow_delete
        await world.compare(is_folder=True)
        assert max(counts) == 2 * len(KEYS) and await world.restored() == {key: [b"new"] for key in KEYS}

    asyncio.run(main())


def test_a_listing_is_not_held_against_a_later_inventory() -> None:
    async def main() -> None:
        world = await backed_up()

        async def overtaken(**_: object) -> AsyncIterator[Any]:
            del world.scan
            async for entry in world.scan():
                yield entry
            await world.copy(b"new", b"later")
            await world.compare()

        world.scan = overtaken
        await world.compare()
        assert [line.lost for line in await inventory_of(world)] == [False] * (len(KEYS) + 1)

    asyncio.run(main())


@pytest.mark.parametrize(("areas", "found"), [((), 0), (("photos",), 0), (("docs",), 1)])
def test_a_gap_in_the_journals_explains_differences_only_in_its_areas(
    areas: tuple[str, ...], found: int
) -> None:
    """Goal: a loss in another area is still reported. A gap without areas is in all of them."""
    run = Comparison.run

    async def with_gap(comparison: Comparison) -> None:
        comparison.expect_differences(frozenset(areas))
        await run(comparison)

    async def main() -> None:
        await (world := ComparedWorld()).found()
        for key in (b"kept", b"lost"):
            await world.copy(b"data", key)
        lose(world, b"lost")
        with patch.object(Comparison, "run", with_gap):
            assert (await world.compare()).check["found"] == found
        assert await world.restored() == {b"kept": [b"data"], b"lost": [b"data"]}

    asyncio.run(main())


def test_the_settings_of_a_bucket_that_is_no_longer_backed_up_are_not_pruned() -> None:
    async def main() -> None:
        await (world := ComparedWorld()).found()
        world.name, world.catalog.areas = BUCKETS, [BUCKETS]
        world.catalog.wants = lambda bucket: bucket == "wanted"
        for data in (b"old", b"new"):
            for bucket in (b"wanted", b"dropped"):
                await world.copy(data, bucket)
        del world.keys[b"dropped"]
        dropped, wanted = await world.folder(b"dropped"), await world.folder(b"wanted")
        world.now_us += 3 * DAY_US // 2
        await world.compare()
        assert (await world.folder(b"dropped")).entries == dropped.entries
        assert len((await world.folder(b"wanted")).entries) < len(wanted.entries)

    asyncio.run(main())


def test_a_check_fails_if_the_target_refuses_to_send_a_content() -> None:
    """Goal: only archived contents may stay unread in a check that ends without findings."""

    async def main() -> None:
        await (world := ComparedWorld()).found()
        await world.copy(b"data")
        get = world.store.get

        def refusing(name: str) -> AsyncIterator[bytes]:
            if "_content_" in name:
                raise TargetError("reading is not allowed", "forbidden")
            return get(name)

        with patch.object(world.store, "get", refusing), pytest.raises(TargetError, match="not allowed"):
            await world.compare("check")
        assert (await world.compare("check")).check["read_keys"] == 1

    asyncio.run(main())


def test_a_damaged_recording_is_not_believed() -> None:
    async def main() -> None:
        world = await backed_up()
        before = await inventory.list_inventories(world.store)
        with little_memory(rots=True), pytest.raises(Corrupt, match="check its disk"):
            await world.compare()
        assert await inventory.list_inventories(world.store) == before

    asyncio.run(main())


@pytest.mark.parametrize(("listing_s", "days"), [(0, 1), (4320, 1), (3 * 4320, 3), (86_400, 7)])
def test_routine_listings_take_a_twentieth_of_the_time_but_are_at_least_weekly(
    listing_s: int, days: int
) -> None:
    stored, due_us = Progress(more={LISTING_KEY: [listing_s, 0, 0]}), days * DAY_US
    backup: Any = SimpleNamespace(created_us=due_us - DAY_US)
    assert plan_due(DEFAULT, backup, stored, due_us - 1) is None
    assert plan_due(DEFAULT, backup, stored, due_us).why == "daily"
    assert plan_due(DEFAULT, backup, stored._replace(asked_us=1), due_us - 1).why == "check"
