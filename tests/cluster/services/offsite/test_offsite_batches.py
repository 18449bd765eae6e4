"""Goal (BATCH-1, BATCH-2): files that are synced together share flushes, and are as safe as single ones."""

import asyncio
import errno
import os
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.services.backup.lane_limiter import LaneLimiter
from peer.services.backup.target import batches, folder_store
from peer.services.backup.target.escaping import EscapingStore
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.store import Store, TargetError
from tests.support.storage.spindles import MKFS_OPTIONS, spindles
from tests.support.waiting import DEADLINE_S, until, wait_until

NAMES = [f"area/{number % 2}/{number}@/file" for number in range(40)]


class Disk:
    """A crash model: a name may reach the disk at once, but only an fsync makes bytes or a folder's names safe."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.calls: list[str] = []
        self.harm: set[str] = set()
        """What a power cut at the worst moment would have done."""
        self.before_sync: Callable[[int], object] = lambda _: None
        self._sizes: dict[int, int] = {}
        self._names: set[tuple[int, str]] = set()

    def fsync(self, fd: int) -> None:
        self.before_sync(fd)
        self.calls.append("folder" if is_folder(fd) else "file")
        inode = os.fstat(fd)
        self._sizes[inode.st_ino] = inode.st_size
        if is_folder(fd):
            self._names.update([(inode.st_ino, name) for name in os.listdir(f"/proc/self/fd/{fd}")])

    def rename(self, old: bytes, new: bytes, *, src_dir_fd: int, dst_dir_fd: int) -> None:
        self.calls.append("rename")
        inode = os.stat(old, dir_fd=src_dir_fd)
        if not inode.st_size or self._sizes.get(inode.st_ino) != inode.st_size:
            self.harm.add("torn")
        os.replace(old, new, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd)

    async def put(self, store: Store, turns: LaneLimiter, name: str) -> None:
        async with turns.take():
            await store.put(name, name.encode())
        for path in (Path(name), *Path(name).parents[:-1]):
            if ((self.root / path.parent).stat().st_ino, path.name) not in self._names:
                self.harm.add("lost")

    async def copy(self, names: Sequence[str], store: Store | None = None) -> dict[str, str]:
        """As one peer does. Return the causes of the puts that have failed."""
        store, turns = store or FolderStore(str(self.root)), LaneLimiter(4, bool, lambda: None)
        puts = asyncio.gather(*(self.put(store, turns, name) for name in names), return_exceptions=True)
        errors = await asyncio.wait_for(puts, DEADLINE_S)
        assert all(isinstance(error, TargetError | None) for error in errors), errors
        return {name: error.cause for name, error in zip(names, errors, strict=True) if error}

    def files(self) -> set[str]:
        return {str(path.relative_to(self.root)) for path in self.root.rglob("*") if path.is_file()}


def is_folder(fd: int) -> bool:
    return stat.S_ISDIR(os.fstat(fd).st_mode)


@pytest.fixture(params=["small quick", "small slow", "large quick", "large slow"])
def disk(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    """For both sizes of files, and both speeds of disks. No batch ends by time. No descriptor may stay open."""
    monkeypatch.setattr(folder_store, "SMALL_BYTES", 1000 if "small" in request.param else 0)
    monkeypatch.setattr(folder_store, "QUICK_SLACK_S", 1e6 if "quick" in request.param else 0)
    (tmp_path / ".atoll").mkdir()
    disk = Disk(tmp_path)
    monkeypatch.setattr(os, "fsync", disk.fsync)
    monkeypatch.setattr(os, "rename", disk.rename)
    monkeypatch.setattr(folder_store, "BATCH_OPEN_FILES", 0)
    monkeypatch.setattr(batches, "MAX_WAIT_S", 1e6)
    monkeypatch.setattr("peer.services.backup.lane_limiter.STRAGGLER_S", 1e6)
    yield disk

    def are_closed() -> bool:
        try:
            return not any(
                str(tmp_path) in os.readlink(fd) for fd in Path("/proc/self/fd").iterdir() if fd.exists()
            )
        except FileNotFoundError:
            return False

    wait_until(are_closed, "all files are closed")


@pytest.mark.parametrize(("files", "folders"), [(1, 4), (40, 44)])
def test_syncs_come_in_two_bursts_and_once_for_each_folder(disk: Disk, files: int, folders: int) -> None:
    assert not asyncio.run(disk.copy(NAMES[:files])) and not disk.harm
    bursts = [(call, len(list(run))) for call, run in groupby(disk.calls)]
    assert bursts == [("file", files), ("rename", files), ("folder", folders)]


@pytest.mark.parametrize(
    ("without", "harm"), [("", set()), ("_sync_and_close", {"torn"}), ("_sync_folders", {"lost"})]
)
def test_a_power_cut_among_several_peers_harms_only_without_syncs(
    disk: Disk, monkeypatch: pytest.MonkeyPatch, without: str, harm: set[str]
) -> None:
    async def main() -> None:
        assert not any(await asyncio.gather(*(disk.copy(NAMES[peer::3]) for peer in range(3))))

    for bound in ("FIRST_BYTES", "MAX_BYTES"):
        monkeypatch.setattr(batches, bound, 60)
    if without:
        monkeypatch.setattr(folder_store, without, lambda *_: None)
    asyncio.run(main())
    assert disk.harm == harm and disk.files() == set(NAMES)
    assert all((disk.root / name).read_text() == name for name in NAMES)


def test_a_file_that_cannot_be_written_back_or_named_fails_alone(disk: Disk) -> None:
    def fail(fd: int) -> None:
        if not is_folder(fd) and os.fstat(fd).st_size == len("bad"):
            raise OSError(errno.ENOSPC, "No space")

    disk.before_sync = fail
    (disk.root / "taken").touch()
    assert asyncio.run(disk.copy(["bad", "taken/file", *NAMES])) == {"bad": "full", "taken/file": "other"}
    assert disk.files() == {"taken", *NAMES} and not disk.harm


def test_a_link_waits_for_its_batch_and_fails_with_it(disk: Disk) -> None:
    async def main() -> None:
        async with LaneLimiter(1, bool, lambda: None).take():
            await FolderStore(str(disk.root)).duplicate("source", "link", 4)

    disk.before_sync = Mock(side_effect=OSError(errno.ENOSPC, "No space"))
    (disk.root / "source").write_text("data")
    with pytest.raises(TargetError, match="No space"):
        asyncio.run(asyncio.wait_for(main(), DEADLINE_S))
    assert disk.files() == {"source"}


def test_only_a_slow_disk_gets_its_syncs_from_many_threads(disk: Disk) -> None:
    wanted = 1 if folder_store.QUICK_SLACK_S else folder_store.BATCH_THREADS
    threads, together = set(), threading.Barrier(wanted)

    def meet(fd: int) -> None:
        if disk.calls and not is_folder(fd):
            threads.add(threading.current_thread())
            together.wait(DEADLINE_S)

    disk.before_sync = meet
    assert not asyncio.run(disk.copy(NAMES[: folder_store.BATCH_THREADS + 1])) and len(threads) == wanted


def test_a_batch_follows_no_link_beside_its_folders(disk: Disk) -> None:
    (link := (disk.root / NAMES[-1]).parent).parent.mkdir(parents=True)
    link.symlink_to(disk.root / ".atoll")
    assert asyncio.run(disk.copy(NAMES)) == {NAMES[-1]: "other"}
    assert disk.files() == set(NAMES[:-1]) and not disk.harm


def test_a_batch_writes_nothing_where_a_disk_is_not_mounted(disk: Disk) -> None:
    (disk.root / ".atoll").rmdir()
    assert asyncio.run(disk.copy(NAMES)) == dict.fromkeys(NAMES, "no-bucket")
    assert not list(disk.root.iterdir())


def test_short_writes_are_continued(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.write
    monkeypatch.setattr(os, "write", lambda fd, data: write(fd, data[:3]))
    assert not asyncio.run(disk.copy(NAMES[:1])) and (disk.root / NAMES[0]).read_text() == NAMES[0]


def test_a_folder_that_cannot_be_synced_fails_all(disk: Disk) -> None:
    def fail(fd: int) -> None:
        if os.path.samestat(os.fstat(fd), disk.root.stat()):
            raise OSError(errno.EIO, "Input/output error")

    disk.before_sync = fail
    assert asyncio.run(disk.copy(NAMES)) == dict.fromkeys(NAMES, "other")


def test_a_batch_that_hangs_fails_and_names_nothing_later(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    awake = threading.Event()
    disk.before_sync = lambda _: awake.wait(DEADLINE_S)
    monkeypatch.setattr(
        folder_store, "_start_writeback", lambda _: monkeypatch.setattr(folder_store, "DEADLINE_S", 0.01)
    )
    store = FolderStore(str(disk.root))
    assert asyncio.run(disk.copy(NAMES, store)) == dict.fromkeys(NAMES, "slow")
    monkeypatch.setattr(folder_store, "DEADLINE_S", DEADLINE_S)
    with pytest.raises(TargetError, match="no answer"):  # it starts no further thread
        asyncio.run(store.delete("other"))
    awake.set()
    wait_until(lambda: not disk.files(), "the files are removed")


def test_a_put_that_is_cancelled_while_it_waits_leaves_nothing(disk: Disk) -> None:
    async def main() -> None:
        store, backlog = FolderStore(str(disk.root)), LaneLimiter(1, lambda: True, lambda: None)
        cancelled, other = (asyncio.create_task(disk.put(store, backlog, name)) for name in "ab")
        await until(lambda: backlog.waiting == 2)
        cancelled.cancel()
        await disk.put(store, LaneLimiter(1, bool, lambda: None), "lone")  # which waits for no other lane
        await other

    asyncio.run(asyncio.wait_for(main(), DEADLINE_S))
    assert disk.files() == {"b", "lone"} and not disk.harm


def test_a_trial_write_under_a_lock_keeps_its_turn(disk: Disk) -> None:
    async def main() -> None:
        store, turns = (
            EscapingStore(FolderStore(str(disk.root)), writes=True),
            LaneLimiter(1, bool, lambda: None),
        )
        await asyncio.gather(*(disk.put(store, turns, f"area/.uploads/{name}") for name in "ab"))

    asyncio.run(asyncio.wait_for(main(), DEADLINE_S))
    assert len(disk.files()) == 2


def test_a_slow_target_gets_smaller_batches(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"MIN_BYTES": 1, "FIRST_BYTES": 60, "COMMIT_S": 0}.items():
        monkeypatch.setattr(batches, name, value)
    assert not asyncio.run(disk.copy(NAMES[:12]))
    sizes = [len(list(run)) for call, run in groupby(disk.calls) if call == "file"]
    assert sizes[0] == 5 and set(sizes[2:]) == {1}


@pytest.mark.outside
@pytest.mark.parametrize("file_system", ["ext4", "btrfs"])
def test_only_ext4_is_told_the_sizes_of_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file_system: str
) -> None:
    """btrfs would not compress such a file."""
    root, data, allocate = tmp_path / "copy", os.urandom(100_000), Mock(wraps=os.posix_fallocate)

    async def main() -> None:
        await (store := FolderStore(str(root))).probe()
        async with LaneLimiter(1, bool, lambda: None).take():
            await store.put("file", data)

    monkeypatch.setattr(folder_store, "BATCH_OPEN_FILES", 0)
    monkeypatch.setattr(os, "posix_fallocate", allocate)
    with spindles(tmp_path / "usb", [root], file_system) as (usb,):
        asyncio.run(main())
        usb.cut_power()
        usb.replug()
        assert (root / "file").read_bytes() == data
    assert allocate.called == (file_system == "ext4")


@pytest.mark.outside
@pytest.mark.parametrize("syncs", [True, False])
@pytest.mark.parametrize("file_system", MKFS_OPTIONS)
def test_a_power_cut_under_a_real_file_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file_system: str, syncs: bool
) -> None:
    root, acknowledged = tmp_path / "copy", set[str]()

    async def put(store: FolderStore, turns: LaneLimiter, name: str) -> None:
        with suppress(TargetError):
            async with turns.take():
                await store.put(name, name.encode() * 1000)
            acknowledged.add(name)
            if len(acknowledged) == len(NAMES) // 3:
                usb.cut_power()

    async def main() -> None:
        peers = [(FolderStore(str(root)), LaneLimiter(4, bool, lambda: None)) for _ in range(2)]
        await peers[0][0].probe()
        await asyncio.gather(*(put(*peers[number % 2], name) for number, name in enumerate(NAMES)))

    monkeypatch.setattr(folder_store, "BATCH_OPEN_FILES", 0)
    for bound in ("FIRST_BYTES", "MAX_BYTES"):
        monkeypatch.setattr(batches, bound, 80_000)
    if not syncs:
        monkeypatch.setattr(os, "fsync", lambda _: None)
    with spindles(tmp_path / "usb", [root], file_system) as (usb,):
        asyncio.run(main())
        usb.replug()
        named = {name for name in NAMES if (root / name).exists()}
        intact = {name for name in named if (root / name).read_bytes() == name.encode() * 1000}
    assert len(acknowledged) >= len(NAMES) // 3
    assert (acknowledged <= named == intact) == syncs
