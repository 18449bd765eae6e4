"""Goal: a folder as a target is durable and private, stays within its root, and says why its disk fails."""

import asyncio
import errno
import os
import shutil
import subprocess
import sys
import threading
import time
import tracemalloc
from collections.abc import AsyncIterator, Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from peer.base.jobs import sorting
from peer.services.backup.target import folder_store, folder_walk
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.store import TargetError
from tests import ROOT
from tests.support.backup.scripted_store import blocks_of
from tests.support.waiting import wait_until


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return tmp_path / "copy"


@pytest.fixture
def store(root: Path) -> FolderStore:
    asyncio.run((made := FolderStore(str(root))).probe())
    return made


def failure(work: Coroutine[Any, Any, Any]) -> TargetError:
    with pytest.raises(TargetError) as caught:
        asyncio.run(work)
    return caught.value


async def names(store: FolderStore, prefix: str = "") -> list[str]:
    return [one.name async for page in store.list(prefix) for one in page]


def inside(root: Path) -> set[str]:
    return {str(path.relative_to(root)) for path in root.rglob("*")} - {".atoll", ".atoll/.incoming"}


def raising(number: int) -> Callable[..., None]:
    def call(*_: object, **__: object) -> None:
        raise OSError(number, os.strerror(number))

    return call


def test_files_are_private_and_empty_folders_go(store: FolderStore, root: Path) -> None:
    for name in ("a/b/c/file", "a/file"):
        asyncio.run(store.put(name, b"x"))
    assert {path.stat().st_mode & 0o077 for path in (root, *root.rglob("*"))} == {0}
    asyncio.run(store.delete("a/b/c/file"))
    assert inside(root) == {"a", "a/file"}


def test_bytes_are_synced_before_the_name_and_each_folder_after_it(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, synced = root / "a/b/file", []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd), file.exists())))
    asyncio.run(store.put("a/b/file", b"data"))
    wanted = [(file, False), (file.parent, True), (root / "a", True), (root, True)]
    assert [(one.st_ino, named) for one, named in synced] == [
        (path.stat().st_ino, named) for path, named in wanted
    ]
    assert synced[0][0].st_size == 4


def test_a_new_target_and_a_deletion_are_synced(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, synced = FolderStore(str(root)), []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.fstat(fd).st_ino))
    asyncio.run(store.probe())
    assert synced == [path.stat().st_ino for path in (root / ".atoll", root, root.parent)]
    (root / "file").touch()
    asyncio.run(store.delete("file"))
    assert synced[3:] == [root.stat().st_ino]


def test_nothing_is_written_where_a_disk_is_not_mounted(store: FolderStore, root: Path) -> None:
    shutil.rmtree(root)
    for work in (store.put("a", b""), names(store), store.read("a", 1), store.delete("a")):
        assert failure(work).cause == "no-bucket"
    assert "mounted" in str(failure(FolderStore(str(root / "below")).probe())) and not root.exists()
    root.mkdir()  # the mount point itself
    for name in ("a/b", ".atoll/complete/1"):
        assert failure(store.put(name, b"")).cause == "no-bucket"
    assert not list(root.iterdir())


def test_a_listing_whose_disk_goes_away_is_an_error(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_store, "PAGE", 1)

    async def main() -> None:
        for name in ("a/1", "b/2"):
            await store.put(name, b"")
        async for _ in store.list(""):
            if not root.with_name("away").exists():
                root.rename(root.with_name("away"))
                root.mkdir()

    assert failure(main()).cause == "no-bucket"


@pytest.mark.parametrize("call", ["scandir", "dup2", "stat", "unlink"])
def test_a_failing_disk_is_not_taken_for_one_without_the_file(
    store: FolderStore, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    asyncio.run(store.put("a/file", b"x"))
    work = {"stat": lambda: store.read("a/file", 1), "unlink": lambda: store.delete("a/file")}
    with monkeypatch.context() as patch:
        patch.setattr(os, call, raising(errno.EIO))
        error = failure(work.get(call, lambda: names(store, "a/"))())
    assert error.cause == "other" and "check the disk" in str(error)


def test_a_listing_does_not_skip_a_file_whose_size_cannot_be_read(
    store: FolderStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    asyncio.run(store.put("a/file", b""))
    with monkeypatch.context() as patch:
        patch.setattr(os, "lstat", raising(errno.EIO))
        assert "check the disk" in str(failure(names(store, "a/")))


def test_a_file_that_shrinks_while_it_is_read_is_damaged(store: FolderStore, root: Path) -> None:
    async def main() -> None:
        async for _ in store.get("file"):
            os.truncate(root / "file", 0)

    (root / "file").write_bytes(bytes(2 * folder_store.BLOCK_BYTES))
    assert failure(main()).cause == "damaged"


def test_a_write_fails_if_its_temporary_file_was_swept_away(store: FolderStore, root: Path) -> None:
    async def blocks() -> AsyncIterator[bytes]:
        yield bytes(folder_store.BLOCK_BYTES)
        next(root.glob(".atoll/.incoming/*")).unlink()

    assert "cannot write" in str(failure(store.put_stream("file", blocks(), 0)))


def test_links_lead_nowhere(store: FolderStore, root: Path, tmp_path: Path) -> None:
    (outside := tmp_path / "outside").mkdir()
    (outside / "file").write_text("theirs")
    (root / "folder").symlink_to(outside)
    (root / "link").symlink_to(outside / "file")
    os.mkfifo(root / "pipe")
    assert asyncio.run(names(store)) == asyncio.run(names(store, "folder/")) == []
    assert {failure(store.read(name, 99)).cause for name in ("folder/file", "link", "pipe")} == {"missing"}
    assert "in the way" in str(failure(store.put("folder/new", b"")))
    asyncio.run(store.delete("folder/file"))
    asyncio.run(store.put("link", b"ours"))
    assert [path.read_text() for path in outside.iterdir()] == ["theirs"]


@pytest.mark.parametrize(
    ("number", "cause"),
    [(errno.ENOSPC, "full"), (errno.EDQUOT, "full"), (errno.EROFS, "forbidden"), (errno.EIO, "other")],
)
def test_a_failed_write_names_its_cause_and_leaves_nothing(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch, number: int, cause: str
) -> None:
    monkeypatch.setattr(os, "fsync", raising(number))
    for work in (store.put("a/b", b"x"), store.put_stream("a/b", blocks_of(b"x"), 1)):
        error = failure(work)
        assert error.cause == cause and os.strerror(number) in str(error) and not inside(root)


def test_a_disk_without_a_block_for_a_folder_takes_the_mark_of_a_pruning(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def mkdir(name: bytes, mode: int, *, dir_fd: int) -> None:
        if not os.access(name, os.F_OK, dir_fd=dir_fd):
            raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, "mkdir", mkdir)
        assert failure(store.put(".atoll/other/a", b"")).cause == "full"
        asyncio.run(store.put(".atoll/pruned/a", b""))
    asyncio.run(store.put("b", b"x"))
    assert inside(root) == {".atoll/pruned", ".atoll/pruned/a", "b"}


def test_a_disk_that_hangs_is_slow_and_takes_few_threads(
    store: FolderStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    awake, before = threading.Event(), set(threading.enumerate())
    with monkeypatch.context() as patch:
        patch.setattr(folder_store, "DEADLINE_S", 0.01)
        patch.setattr(os, "fsync", lambda _: awake.wait(60))
        assert {failure(store.put("a", b"")).cause for _ in range(20)} == {"slow"}
        assert len(set(threading.enumerate()) - before) <= folder_store.MAX_STUCK_THREADS
        awake.set()
    wait_until(lambda: not any(thread.is_alive() for thread in store._stuck), "the end of the threads")
    asyncio.run(store.put("a", b""))


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (bytes.lower, "another case"),
        (lambda name: name * 2, "refuses a name"),
        (bytes.swapcase, "changes the names"),
    ],
)
def test_a_file_system_that_does_not_keep_names_is_refused(
    root: Path, monkeypatch: pytest.MonkeyPatch, change: Callable[[bytes], bytes], words: str
) -> None:
    create, unlink = folder_store._create, folder_store._unlink
    monkeypatch.setattr(folder_store, "_create", lambda folder, name: create(folder, change(name)))
    monkeypatch.setattr(folder_store, "_unlink", lambda folder, name: unlink(folder, change(name)))
    error = failure(FolderStore(str(root)).probe())
    assert words in str(error) and "exFAT" in str(error) and not root.exists()


def test_ntfs_with_windows_names_gets_no_new_backup(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """ntfs-3g answers EINVAL for the names of Windows' devices."""

    def refusing(real: Callable[..., object]) -> Callable[..., object]:
        def call(folder: int, name: bytes, **options: bool) -> object:
            if name == b"aux":
                raise OSError(errno.EINVAL, "Invalid argument")
            return real(folder, name, **options)

        return call

    for name in ("_create", "_change_folder"):
        monkeypatch.setattr(folder_store, name, refusing(getattr(folder_store, name)))
    store = FolderStore(str(root))
    assert "windows_names" in str(failure(store.probe())) and not root.exists()

    (root / ".atoll").mkdir(parents=True)
    (root / ".atoll/backup.json").touch()
    asyncio.run(store.probe())
    assert "windows_names" in str(failure(store.put("src/aux/x.c@/file", b"")))


def test_a_killed_writer_leaves_no_half_file_and_is_cleaned_up_after(store: FolderStore, root: Path) -> None:
    program = f"""
import asyncio, os
from peer.services.backup.target.folder_store import FolderStore
async def blocks():
    yield bytes(2_000_000)
    os.kill(os.getpid(), 9)
asyncio.run(FolderStore({str(root)!r}).put_stream("a/file", blocks(), 0))
"""
    assert subprocess.run([sys.executable, "-c", program], cwd=ROOT, timeout=60).returncode == -9
    (leftover,) = inside(root)
    assert asyncio.run(names(store)) == []
    asyncio.run(store.put("b", b""))
    assert leftover in inside(root), "another process may be writing it"
    os.utime(root / leftover, (0, 0))
    asyncio.run(FolderStore(str(root)).put("b", b""))
    assert inside(root) == {"b"}


def test_a_cancelled_write_leaves_nothing(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unlink = os.unlink

    def slow_unlink(*arguments: Any, **more: Any) -> None:
        time.sleep(0.05)
        unlink(*arguments, **more)

    async def blocks() -> AsyncIterator[bytes]:
        yield bytes(folder_store.BLOCK_BYTES + 1)
        asyncio.current_task().cancel()
        await asyncio.sleep(0)  # a step of the store that is done already need not suspend the task
        yield b"y"

    monkeypatch.setattr(os, "unlink", slow_unlink)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(store.put_stream("a/b", blocks(), 2))
    assert not inside(root)


def test_a_deletion_that_empties_a_folder_does_not_fail_a_write_into_it(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def overtaken(*names: bytes, **folders: int) -> None:
        monkeypatch.undo()
        (root / "a/b").rmdir()
        os.rename(*names, **folders)

    monkeypatch.setattr(os, "rename", overtaken)
    asyncio.run(store.put("a/b/file", b"x"))
    assert (root / "a/b/file").read_bytes() == b"x"


@pytest.mark.slow
def test_a_huge_folder_is_listed_in_flat_memory(
    store: FolderStore, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_walk, "WINDOW_FOLDERS", 200)
    monkeypatch.setattr(folder_walk, "WINDOW_FILES", 200)
    monkeypatch.setattr(sorting, "RUN_BYTES", 200_000)
    store = FolderStore(str(root), root.parent)
    (first := root.with_name("first")).touch()
    for number in range(8000):
        (folder := root / f"{number:0250}").mkdir()
        os.link(first, folder / "file")
        os.link(first, root / f"{number:0249}")

    async def count() -> int:
        return sum([len(page) async for page in store.list("")])

    tracemalloc.start()
    try:
        assert asyncio.run(count()) == 16_000
        assert tracemalloc.get_traced_memory()[1] < 2 << 20
    finally:
        tracemalloc.stop()
        shutil.rmtree(root)
