"""Lists a local folder in the order of its inodes, which is close to their order on the disk.

Each key has a folder, so any other order costs a hard disk a seek for each key. The walk first finds the folders of all
keys, level by level, and sorts them in a scratch file. It then reads them in windows, with three sweeps for each window:
the folders' inodes, their entries, and the files' inodes.

Without room for the scratch file it sorts fewer folders at a time, which is only slower.
"""

import asyncio
import os
import shutil
import struct
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from atoll.errors import AtollError
from peer.base.jobs.sorting import Sorter
from peer.services.backup.target.store import Entry, TargetError
from peer.storage.scratch import ScratchFile

WINDOW_FOLDERS: Final = 16_384
WINDOW_FILES: Final = 32_768
"""Each takes about 500 bytes of memory."""
SCRATCH_RESERVE_BYTES: Final = 1 << 30
SCRATCH_DEADLINE_S: Final = 120.0
ABSENT: Final = (FileNotFoundError, NotADirectoryError)
_INODE_BYTES: Final = 8
_ROOM_CHECK_FOLDERS: Final = 32
_FS_IOC_FIEMAP: Final = 0xC020660B
_FIEMAP: Final = struct.Struct("=QQIII4x8xQ40x")
"""struct fiemap with one extent, of which only the physical offset is read."""


class Child(NamedTuple):
    inode: int
    name: str
    """Relative to the root. That of a folder ends with a slash."""

    @property
    def is_folder(self) -> bool:
        return self.name.endswith("/")


Steps = Generator[Entry | Child | None]
"""Files and subfolders, with None after other system calls, so that the consumer can keep a deadline."""


class Walk:
    """One listing. `read` runs `read_window` in a thread, and yields its results in pages."""

    def __init__(
        self, read: Callable[[list[str]], AsyncIterator[list[Entry | Child]]], spool: Path | None
    ) -> None:
        self._read = read
        self._scratch = scratch_in(spool)
        self._unread: dict[bool, Sorter] = {}
        """The folders that are still to be read, by whether they are those of keys."""

    async def pages(self, prefix: str) -> AsyncIterator[list[Entry]]:
        async for page in self._visit([prefix]):
            if page or self._unread:
                yield page
        while self._unread:
            async for page in self._drain(of_keys=False not in self._unread):
                yield page

    async def close(self) -> None:
        if self._scratch:
            await self._scratch.clear()

    async def _drain(self, *, of_keys: bool) -> AsyncIterator[list[Entry]]:
        folders = self._unread.pop(of_keys)
        while window := await _sorting(folders.take(WINDOW_FOLDERS)):
            async for page in self._visit([folder[_INODE_BYTES:].decode() for folder in window]):
                yield page

    async def _visit(self, folders: list[str]) -> AsyncIterator[list[Entry]]:
        async for results in self._read(folders):
            files: list[Entry] = []
            for result in results:
                if isinstance(result, Entry):
                    files.append(result)
                    continue
                of_key = result.name.endswith("@/")
                if of_key not in self._unread:
                    self._unread[of_key] = Sorter(self._scratch)
                sorter = self._unread[of_key]
                sorter.add(result.inode.to_bytes(_INODE_BYTES) + result.name.encode())
                if sorter.added % _ROOM_CHECK_FOLDERS == 0 and not await _sorting(sorter.make_room()):
                    yield files  # first, as they may complete the folder of the previous page
                    files = []
                    async for page in self._drain(of_keys=of_key):
                        yield page
            yield files


async def _sorting[T](step: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(SCRATCH_DEADLINE_S):
            return await step
    except (AtollError, TimeoutError) as error:
        reason = str(error) or "the disk of its temporary file gives no answer"
        raise TargetError(f"cannot sort the listing of the backup: {reason}") from error


def scratch_in(spool: Path | None) -> ScratchFile | None:
    return ScratchFile(spool, lambda: _why_full(spool)) if spool else None


def _why_full(spool: Path) -> str | None:
    total, _, free = shutil.disk_usage(spool)
    floor = min(total // 50, 4 << 30)  # below this, a data disk refuses puts (`datadir.floor_bytes`)
    return f"{spool} is nearly full" if free < floor + SCRATCH_RESERVE_BYTES else None


# --- the functions below block


def read_window(root: bytes, folders: Sequence[str]) -> Steps:
    """Yield what lies directly in these folders, with the files of each adjacent."""
    if len(folders) > 1:
        folders = yield from _in_disk_order(root, folders)
    files: list[Child] = []
    for folder in folders:
        is_split = False
        for child in children(root, folder):
            if child.is_folder:
                yield child
                continue
            files.append(child)
            yield None
            if len(files) >= 2 * WINDOW_FILES:  # this folder alone is larger than a window
                yield from _stat_files(root, files, split_folder=folder)
                files, is_split = [], True
        if is_split or len(files) >= WINDOW_FILES:
            yield from _stat_files(root, files, split_folder=folder if is_split else None)
            files = []
        yield None
    yield from _stat_files(root, files)


def _in_disk_order(root: bytes, folders: Sequence[str]) -> Generator[None, None, list[str]]:
    """Read the folders' inodes, and sort them by the places of their entries if the file system tells these.

    Inodes are no good guide to that: ext4, for example, allocates from another region for each CPU.
    After the first refusal no folder is opened: XFS would read its entries at once, and a file server needs a round trip."""
    places: dict[str, int | None] = {}
    has_places = True
    for folder in folders:
        if _stat(root, folder) and sys.platform == "linux" and has_places:
            with suppress(OSError), ExitStack() as cleanup:  # `children` reports errors
                cleanup.callback(os.close, fd := os.open(path_of(root, folder), os.O_DIRECTORY))
                places[folder] = place_of(fd)
                has_places = places[folder] is not None
        yield None
    return sorted(folders, key=lambda folder: places.get(folder) or 0)


def _stat_files(root: bytes, files: list[Child], split_folder: str | None = None) -> Steps:
    """`files` has all files of their folders, except for `split_folder`."""
    entries: dict[Child, Entry | None] = {}
    for file in sorted(files):
        entries[file] = _stat(root, file.name)
        yield None
    for folder, group in groupby(files, lambda file: file.name[: file.name.rfind("/") + 1]):
        listed = [entries[file] for file in group]
        if all(listed) or folder == split_folder:
            yield from listed
        else:
            # It was pruned during the sweep, which may have seen a record but not the removal that followed it.
            yield from (_stat(root, child.name) for child in children(root, folder) if not child.is_folder)


def children(root: bytes, folder: str) -> Iterator[Child]:
    """Yield the files and subfolders of a folder, except those that cannot belong to a backup."""
    with suppress(*ABSENT), os.scandir(path_of(root, folder)) as entries:
        for entry in entries:
            try:
                name = folder + entry.name.decode()
            except UnicodeDecodeError:
                continue
            inode = 0 if sys.platform == "win32" else entry.inode()  # Windows would open the file for it
            if entry.is_file(follow_symlinks=False):
                yield Child(inode, name)
            elif entry.is_dir(follow_symlinks=False) and name not in ("lost+found", ".atoll/.incoming"):
                yield Child(inode, f"{name}/")


def _stat(root: bytes, name: str) -> Entry | None:
    try:
        status = os.lstat(path_of(root, name))
    except ABSENT:
        return None
    return Entry(name, status.st_size, status.st_mtime_ns // 1000)


def path_of(root: bytes, name: str) -> bytes:
    return os.path.join(root, name.replace("/", os.sep).encode())


def place_of(fd: int) -> int | None:
    """The offset of a file's first byte on its disk. Inodes do not show it once files have reused freed space."""
    if sys.platform != "linux":
        return None
    import fcntl

    try:
        *_, offset = _FIEMAP.unpack(fcntl.ioctl(fd, _FS_IOC_FIEMAP, _FIEMAP.pack(0, 1, 0, 0, 1, 0)))
    except OSError:
        return None
    return int(offset)
