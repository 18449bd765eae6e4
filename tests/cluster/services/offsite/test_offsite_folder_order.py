"""Goal: a folder is read in the disk's order and in bounded pieces, and no file is skipped or repeated for that."""

import asyncio
import errno
import os
import random
import threading
from itertools import groupby
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import AtollError
from peer.base.jobs import sorting
from peer.services.backup.target import folder_store, folder_walk, prefetching
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.store import Retry, TargetError
from peer.storage.scratch import ScratchFile

KEYS = [f"{number % 7}/{'deep/' * (number % 2)}{number}@/file" for number in range(150)]


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_store, "PAGE", 7)
    monkeypatch.setattr(folder_walk, "WINDOW_FOLDERS", 9)
    monkeypatch.setattr(folder_walk, "WINDOW_FILES", 4)
    monkeypatch.setattr(folder_walk, "SCRATCH_RESERVE_BYTES", 0)
    monkeypatch.setattr(sorting, "RUN_BYTES", 1)


def store_with(root: Path, names: list[str]) -> FolderStore:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)
    return FolderStore(str(root), root.parent)


def listed(store: FolderStore, retry: Retry | None = None) -> list[str]:
    async def main() -> list[str]:
        return [entry.name async for page in store.list("", retry) for entry in page]

    return asyncio.run(main())


def test_the_keys_of_all_folders_come_in_the_order_of_their_inodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = store_with(tmp_path, KEYS)
    monkeypatch.setattr(folder_walk, "place_of", lambda fd: None)
    assert listed(store) == sorted(KEYS, key=lambda name: (tmp_path / name).parent.stat().st_ino)


def test_the_folders_of_a_window_are_read_in_the_order_of_their_places(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = store_with(tmp_path, keys := KEYS[: folder_walk.WINDOW_FOLDERS])
    monkeypatch.setattr(folder_walk, "place_of", lambda fd: -os.fstat(fd).st_ino)
    assert listed(store) == sorted(keys, key=lambda name: -(tmp_path / name).parent.stat().st_ino)


@pytest.mark.parametrize("reserve_bytes", [0, 1 << 62])
@pytest.mark.parametrize("seed", range(3))
def test_each_file_comes_once_and_with_its_folder_even_without_room_to_sort(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, reserve_bytes: int
) -> None:
    monkeypatch.setattr(folder_walk, "SCRATCH_RESERVE_BYTES", reserve_bytes)
    monkeypatch.setattr(folder_walk, "_ROOM_CHECK_FOLDERS", 3)
    rng, folders = random.Random(seed), [""]
    for number in range(80):
        folders.append(f"{rng.choice(folders)}{number}{rng.choice(['', '@'])}/")
    names = [f"{folder}f{number}" for folder in folders for number in range(rng.choice([1, 2, 3, 11]))]
    result = listed(store_with(tmp_path, names))
    assert sorted(result) == sorted(names)
    runs = [f"{folder}/" for folder, _ in groupby(result, os.path.dirname)]
    leaves = [folder for folder in folders if sum(other.startswith(folder) for other in folders) == 1]
    assert {runs.count(leaf) for leaf in leaves} == {1}


def test_a_damaged_scratch_file_fails_the_listing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ScratchFile, "_read", lambda _, size, offset: bytes(size))
    with pytest.raises(TargetError, match="cannot sort"):
        listed(store_with(tmp_path, KEYS))


def test_a_key_that_is_pruned_during_a_sweep_is_not_listed_in_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, lstat = store_with(tmp_path, names := ["a@/record", "a@/removal"]), os.lstat

    def prune_after(path: bytes, **options: Any) -> os.stat_result:
        status = lstat(path, **options)
        for name in names if b"@/re" in os.fsencode(path) else ():
            (tmp_path / name).unlink()
        return status

    monkeypatch.setattr(os, "lstat", prune_after)
    assert listed(store) == []


def test_a_listing_continues_after_its_disk_has_hung(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, scandir, awake = store_with(tmp_path, KEYS), os.scandir, threading.Event()

    def hang(path: bytes) -> Any:
        assert b"/70@" not in path or awake.wait(60)
        return scandir(path)

    async def retry(error: AtollError) -> None:
        assert "gave no answer" in str(error)
        awake.set()

    with monkeypatch.context() as patch:
        patch.setattr(folder_store, "DEADLINE_S", 0.05)
        patch.setattr(os, "scandir", hang)
        assert sorted(listed(store, retry)) == sorted(KEYS)


def test_concurrent_deletions_are_synced_together_and_fail_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = store_with(tmp_path, names := KEYS[:20])
    failing, left_at_syncs = (tmp_path / names[0]).parent.stat(), []

    def sync(fd: int) -> None:
        left_at_syncs.append(sum((tmp_path / name).exists() for name in names))
        if os.path.samestat(os.fstat(fd), failing):
            raise OSError(errno.EIO, "broken")

    async def main() -> list[BaseException | None]:
        return await asyncio.gather(*map(store.delete, [*names, "absent/file"]), return_exceptions=True)

    monkeypatch.setattr(os, "fsync", sync)
    first, *others = asyncio.run(main())
    assert isinstance(first, TargetError) and not any(others)
    assert left_at_syncs == [0] * len(names)
    assert [path.name for path in tmp_path.iterdir()] == ["0"]


@pytest.mark.parametrize("has_places", [True, False])
def test_files_are_prefetched_in_the_order_of_their_places(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_places: bool
) -> None:
    store, opened = store_with(tmp_path, ["ccc", "a", "bb"]), list[str]()
    open_file = store._open
    monkeypatch.setattr(store, "_open", lambda cleanup, name: opened.append(name) or open_file(cleanup, name))
    monkeypatch.setattr(prefetching, "place_of", lambda fd: -os.fstat(fd).st_size if has_places else None)
    asyncio.run(store.prefetch(["a", "lost", "ccc", "bb"]))
    assert opened == (["ccc", "bb", "a"] if has_places else [])
