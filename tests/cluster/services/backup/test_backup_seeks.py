"""Goal: the commands that read a backup's folder list it twice at most, and read its files in the disk's order."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from peer.services.backup.target import prefetching
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.store import Entry
from tests.support.backup.aging import AGED, BUCKETS, FLAT, write_backups
from tests.support.backup.drills import Target, site
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.storage.spindles import MKFS_OPTIONS, Spindle, spindles
from tools.restoring.reading import saved_listings, source
from tools.restoring.sending import entries

KEYS = few(4000, 20_000)
MAX_LISTING_SEEKS = {"ext4": 0.1, "xfs": 0.15, "btrfs": 0.3}
MAX_COMMAND_SEEKS = {"ext4": 0.3, "xfs": 0.5, "btrfs": 0.6}
"""For each key. XFS puts inodes between the data, and btrfs moves their blocks at each commit."""
COMMANDS = {
    "ls": (("ls", FLAT), 1),
    "ls -r": (("ls", "-r", AGED), 1),
    "get -r": (("get", "-r", AGED, "out"), 1),
    "check --all": (("check", "--all"), 2),
    "restore": (("restore", "--yes"), 2),
}
"""The words of each, and the number of buckets that it reads."""
LONG_LISTINGS = ("", *(f"{bucket}/" for bucket in BUCKETS))


def run(atoll: Atoll, target: Target, command: str, before_listing: Callable[[str], None]) -> None:
    list_files = FolderStore.list

    def watch(store: FolderStore, prefix: str, *rest: Any) -> AsyncIterator[list[Entry]]:
        if prefix in LONG_LISTINGS:
            before_listing(prefix)
        return list_files(store, prefix, *rest)

    with patch.object(FolderStore, "list", watch), ExitStack() as running:
        if command == "restore":
            atoll.use_real(running.enter_context(site(atoll.home / "new")), 0)
        ran = atoll("backup", *COMMANDS[command][0], *target.restore[2:])
    shutil.rmtree(atoll.home / "out", ignore_errors=True)
    assert ran.code == 0, ran.err


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Target:
    target = Target.folder(home := tmp_path_factory.mktemp("seeks"))
    with site(home / "site") as world:
        write_backups(world, [target], 12, rewrites=0)
    return target


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_lists_twice_at_most_and_prefetches_just_what_it_reads(
    small: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    listings, prefetched, read = list[str](), set[str](), dict[str, bool]()
    prefetch, get = source.Source.prefetch, FolderStore.get

    def note_prefetch(self: source.Source, names: Sequence[str], *, keeps: bool = False) -> None:
        assert sum("_content_" in name for name in names) <= 4
        prefetched.update(name for name in names if name.startswith(BUCKETS) and not name.endswith("/"))
        prefetch(self, names)  # keeps nothing, so that `note_get` sees each read

    def note_get(self: FolderStore, name: str) -> AsyncIterator[bytes]:
        if name.startswith(BUCKETS):
            read[name] = name in prefetched
        return get(self, name)

    monkeypatch.setattr(source, "PREFETCH_BYTES", 110_000)
    monkeypatch.setattr(source.Source, "prefetch", note_prefetch)
    monkeypatch.setattr(FolderStore, "get", note_get)
    monkeypatch.setattr(saved_listings, "MIN_FILES", 5)
    run(Atoll(tmp_path, monkeypatch), small, command, listings.append)
    assert len(listings) <= 2 * COMMANDS[command][1]
    assert read and read == dict.fromkeys(prefetched, True)


def test_a_restore_keeps_small_files_in_memory_and_reads_contents_ahead_only_if_most_are_missing(
    small: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll, windows, from_disk = Atoll(tmp_path, monkeypatch), list[int](), list[str]()
    prefetch, get = FolderStore.prefetch, FolderStore.get

    async def note_prefetch(self: FolderStore, names: Sequence[str], *, keeps: bool) -> dict[str, bytes]:
        kept = await prefetch(self, names, keeps=keeps)
        windows.append(sum("_content_" in name for name in names))
        return kept

    def restore() -> tuple[list[int], int]:
        """The contents in each prefetch, and the number of files that were not in memory."""
        windows.clear()
        from_disk.clear()
        ran = atoll("backup", "restore", FLAT, "--yes", *small.restore[2:])
        assert ran.code == 0, ran.err
        return [count for count in windows if count], sum(name.startswith(FLAT) for name in from_disk)

    monkeypatch.setattr(prefetching, "place_of", lambda fd: 0)
    monkeypatch.setattr(entries, "MAX_BATCH_RECORDS", 2)
    monkeypatch.setattr(source, "KEPT_BYTES", 150_000)
    monkeypatch.setattr(FolderStore, "prefetch", note_prefetch)
    monkeypatch.setattr(FolderStore, "get", lambda self, name: from_disk.append(name) or get(self, name))
    with site(tmp_path / "new") as world, world.client() as client:
        atoll.use_real(world, 0)
        assert restore() == ([2, 5, 5], 2)
        client.delete(FLAT, next(iter(client.list(FLAT))).key)
        assert restore() == ([1], 1)


def test_get_reads_each_small_file_from_the_disk_once(
    small: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened, open_file = list[str](), FolderStore._open
    monkeypatch.setattr(prefetching, "place_of", lambda fd: 0)
    monkeypatch.setattr(FolderStore, "_open", lambda *call: opened.append(call[-1]) or open_file(*call))
    run(Atoll(tmp_path, monkeypatch), small, "get -r", lambda prefix: None)
    files = [name for name in opened if name.startswith(AGED)]
    assert len(files) == len(set(files)) == 2 * 12


def seeks_of_listing(disk: Spindle, bucket: str) -> float:
    async def list_all() -> None:
        async for _ in FolderStore(str(disk.path), disk.path.parent).list(f"{bucket}/"):
            pass

    disk.replug()
    before = disk.work.seeks
    asyncio.run(list_all())
    return disk.work.seeks - before


def seeks_of_command(atoll: Atoll, target: Target, disk: Spindle, command: str) -> float:
    """The cache is emptied before anything is listed again, as a large backup would not stay in it."""
    listed = set[str]()

    def before_listing(prefix: str) -> None:
        nonlocal seeks
        if not prefix or listed & {prefix, ""}:
            listed.clear()
            seeks += disk.work.seeks
            thread.submit(disk.replug).result()
            seeks -= disk.work.seeks
        listed.add(prefix)

    disk.replug()
    seeks = -disk.work.seeks
    with ThreadPoolExecutor(1) as thread:  # a model dies with the thread that has started it
        try:
            run(atoll, target, command, before_listing)
            return seeks + disk.work.seeks
        finally:
            disk.replug()


@pytest.fixture(scope="module", params=MKFS_OPTIONS)
def usb(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Target, Spindle, str]]:
    """A backup, its disk, and its file system."""
    target = Target.folder(home := tmp_path_factory.mktemp("usb"))
    with spindles(home / "model", [Path(target.address)], request.param, paced=False) as (disk,):
        with ClusterWorld(home / "peers", 3, replicas=1) as world:
            write_backups(world, [target], KEYS)
        yield target, disk, request.param


@pytest.mark.figures
@pytest.mark.parametrize("bucket", BUCKETS)
def test_the_seeks_of_a_listing(
    usb: tuple[Target, Spindle, str], record_property: Callable[[str, object], None], bucket: str
) -> None:
    _, disk, file_system = usb
    record_property("seeks a key", seeks := round(seeks_of_listing(disk, bucket) / KEYS, 3))
    assert seeks <= MAX_LISTING_SEEKS[file_system]


@pytest.mark.figures
@pytest.mark.parametrize("command", COMMANDS)
def test_the_seeks_of_a_command(
    usb: tuple[Target, Spindle, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    record_property: Callable[[str, object], None],
    command: str,
) -> None:
    target, disk, file_system = usb
    total = seeks_of_command(Atoll(tmp_path, monkeypatch), target, disk, command)
    record_property("seeks a key", seeks := round(total / KEYS / COMMANDS[command][1], 3))
    assert seeks <= MAX_COMMAND_SEEKS[file_system]
