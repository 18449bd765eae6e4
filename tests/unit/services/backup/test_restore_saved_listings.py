"""Goal: a saved listing stands in for the target only if it is complete, and only where an older one does no harm."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from peer.services.backup.target import inventory
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.inventory_check import ListedFolder, Loss
from peer.services.backup.target.serials import Serial
from peer.services.backup.target.store import Address
from tests.support.backup.copier_world import CopierWorld
from tools.restoring.reading import saved_listings
from tools.restoring.reading.lost_files import run_inventory_check
from tools.restoring.reading.source import Source
from tools.restoring.takeover import snapshot_of


def copy(world: CopierWorld, key: bytes) -> None:
    world.put(key, key)
    asyncio.run(world.sync(key))


def check(source: Source) -> int:
    return len(list(source.check_inventory(())[1]))


def keys(source: Source) -> int:
    return len(list(source.histories("photos/")))


@pytest.fixture
def world(tmp_path: Path) -> CopierWorld:
    world = CopierWorld(store=FolderStore(str(tmp_path)))
    asyncio.run(world.store.probe())
    asyncio.run(world.found())
    for key in (b"a", b"b", b"c"):
        copy(world, key)
    return world


@pytest.fixture
def source(world: CopierWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Source]:
    monkeypatch.setattr("peer.services.backup.target.folder_store.PAGE", 2)
    monkeypatch.setattr(saved_listings, "MIN_FILES", 4)
    with closing(Source(Address(folder=str(tmp_path)), None)) as opened:
        yield opened


def test_checks_and_the_restore_itself_list_afresh(world: CopierWorld, source: Source) -> None:
    with source.sharing_listings(with_snapshot=True):
        check(source)
        copy(world, b"d")
        assert (keys(source), check(source)) == (3, 4)
    copy(world, b"e")
    assert keys(source) == 5


@pytest.mark.parametrize("claims", [False, True])
def test_the_snapshot_equals_a_fresh_one(world: CopierWorld, source: Source, claims: bool) -> None:
    with source.sharing_listings(with_snapshot=True):
        check(source)
    if claims:
        copy(world, b"d")
        asyncio.run(world.store.put(Serial(1, world.now_us, 0).name("one"), b""))
    assert source.first_snapshot() == snapshot_of(source)


def test_a_listing_that_did_not_fit_is_repeated(
    world: CopierWorld, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.services.backup.target.recordings.MEMORY_BYTES", 0)
    monkeypatch.setattr("peer.services.backup.target.folder_walk.SCRATCH_RESERVE_BYTES", 1 << 62)
    with source.sharing_listings(with_snapshot=False):
        check(source)
        copy(world, b"d")
        assert keys(source) == 4


def test_a_check_starts_over_if_its_large_inventory_is_deleted(
    world: CopierWorld, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.services.backup.target.inventory_check.MAX_CACHED_LINES", 0)
    lost = next(source.check_inventory(())[1]).lines[0]._replace(folder="photos/lost@/")
    results: list[ListedFolder | Loss] = []

    async def replace_inventory(number: int) -> None:
        async def lines() -> AsyncIterator[inventory.Line]:
            yield lost

        await inventory.write(world.store, number, world.now_us, 0, 0, lines())
        await inventory.delete_old(world.store, None)

    def on_result(result: ListedFolder | Loss) -> None:
        asyncio.run(replace_inventory(2))
        results.append(result)

    monkeypatch.setattr("tools.restoring.reading.source.FOLDERS_PER_PAGE", 1)
    asyncio.run(replace_inventory(1))
    with source.sharing_listings(with_snapshot=False):
        assert run_inventory_check(source, (), on_result, results.clear).number == 2
    assert [type(result) for result in results] == [ListedFolder] * 3 + [Loss]
