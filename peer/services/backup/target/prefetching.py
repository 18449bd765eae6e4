"""Brings files of a local folder into the kernel's cache, or into memory, in the order of their places on the disk.

Callers then read them in any order and in parallel, without a seek. Nothing is verified or reported here: the real read
does that. The functions are blocking generators, which yield after each file so that the caller can keep a deadline.
"""

import os
import stat
import sys
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, suppress
from typing import BinaryIO, Final

from peer.services.backup.target.folder_walk import path_of, place_of, read_window
from peer.services.backup.target.store import TargetError

MAX_KEPT_FILE_BYTES: Final = 256 << 10
_BLOCK_BYTES: Final = 1 << 20


def prefetch_folders(root: bytes, names: Sequence[str]) -> Generator[None]:
    inodes = {}
    for name in names:
        with suppress(OSError):
            inodes[name] = os.lstat(path_of(root, name)).st_ino
        yield
    with suppress(OSError):
        for _ in read_window(root, sorted(inodes, key=inodes.__getitem__)):
            yield


def prefetch_files(
    root: bytes,
    open_file: Callable[[ExitStack, str], tuple[BinaryIO, int]],
    names: Sequence[str],
    *,
    keeps: bool,
) -> Generator[tuple[str, bytes] | None]:
    """With `keeps`, yield the name and bytes of each small file.

    Does nothing unless the file system tells where files lie. That excludes network and FUSE mounts, which might
    transfer each file twice."""
    places = {}
    for name in names:
        with suppress(OSError):
            if (place := _place_of_file(path_of(root, name))) is None:
                return
            places[name] = place
        yield None
    for name in sorted(places, key=places.__getitem__):
        with suppress(OSError, TargetError), ExitStack() as cleanup:
            file, size = open_file(cleanup, name)
            for offset in range(0, size, _BLOCK_BYTES):
                block = file.read(min(_BLOCK_BYTES, size - offset))
                yield (name, block) if keeps and len(block) == size <= MAX_KEPT_FILE_BYTES else None


def _place_of_file(path: bytes) -> int | None:
    """Opens the file by its path, as a listing does with folders. That is quicker than `open_file`, and nothing is read."""
    if sys.platform != "linux":
        return None
    if not stat.S_ISREG(os.lstat(path).st_mode):
        return 0
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        return place_of(fd)
    finally:
        os.close(fd)
