"""fallocate(2), statfs(2), syncfs(2) and renameat2(2) by way of ctypes, and a few ioctls (Linux only).

Not `os.posix_fallocate`: where the file system cannot preallocate, it writes zeros instead, which takes seconds and
wears the disk. Python has no function that punches holes.
"""

import ctypes
import errno
import fcntl
import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from peer.base import system

NO_ROOM_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
"""Errors of a write that found no room: the disk is full, or the user's quota is used up."""

UNSUPPORTED_ERRNOS = (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL)
"""Errors of `fallocate` on a file system that cannot do what was asked."""
FALLOC_FL_KEEP_SIZE = 0x01
FALLOC_FL_PUNCH_HOLE = 0x02
COPY_ON_WRITE = ("btrfs", "ZFS")
_BTRFS_IOC_START_SYNC, _BTRFS_IOC_WAIT_SYNC = 0x80089418, 0x40089416
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2
_FS_IOC_FIEMAP, _FIEMAP_FLAG_SYNC, _FIEMAP_EXTENT_SHARED = 0xC020660B, 0x1, 0x2000
_FIEMAP = struct.Struct("=QQIII4xQ8xQ16xI12x")
"""struct fiemap with one extent, of which the offset in the file, the length and the flags are read."""

_libc = ctypes.CDLL(None, use_errno=True)
_fallocate = _libc.fallocate64 if hasattr(_libc, "fallocate64") else _libc.fallocate
_fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
_fallocate.restype = ctypes.c_int


def fallocate(fd: int, offset: int, size: int, mode: int = 0) -> None:
    """Preallocate `size` bytes at `offset`, or do what `mode` says. Raises OSError, with EOPNOTSUPP if the file system
    cannot do it."""
    while _fallocate(fd, mode, offset, size) != 0:
        error = ctypes.get_errno()
        if error != errno.EINTR:
            raise OSError(error, os.strerror(error))


def punch_hole(fd: int, offset: int, size: int) -> None:
    """Return the range to the file system; it reads as zeros from then on. Raises OSError."""
    fallocate(fd, offset, size, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE)


def exchange(first: Path, second: Path) -> None:
    """Exchange two names atomically. Raises OSError, with one of UNSUPPORTED_ERRNOS if the system cannot do it."""
    if not hasattr(_libc, "renameat2"):
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    if _libc.renameat2(_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE) != 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error), str(first))


def sync_file_system(directory: Path) -> None:
    """Make everything on the directory's file system durable. Raises OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if _libc.syncfs(fd) != 0:
            error = ctypes.get_errno()
            raise OSError(error, os.strerror(error), str(directory))
        os.fsync(fd)  # before Linux 5.17, syncfs could hide an error
    finally:
        os.close(fd)


def commit_btrfs(fd: int) -> None:
    """Commit the file system's transaction. Unlike syncfs, this flushes nobody's dirty pages. Raises OSError."""
    fcntl.ioctl(fd, _BTRFS_IOC_WAIT_SYNC, fcntl.ioctl(fd, _BTRFS_IOC_START_SYNC, bytes(8)))


def _first_extent(fd: int, offset: int, size: int) -> tuple[range, int]:
    """The bytes and the flags of the first extent that reaches into this range; no bytes if there is none."""
    request = _FIEMAP.pack(offset, size, _FIEMAP_FLAG_SYNC, 0, 1, 0, 0, 0)
    *_, start, length, flags = _FIEMAP.unpack(fcntl.ioctl(fd, _FS_IOC_FIEMAP, request))
    return range(start, start + length), flags


def is_shared(fd: int) -> bool:
    """Whether a snapshot or a reflink also has the file's first extent. Raises OSError."""
    _, flags = _first_extent(fd, 0, os.fstat(fd).st_size or 1)
    return bool(flags & _FIEMAP_EXTENT_SHARED)


def bytes_in_cut_extents(fd: int, offset: int, size: int) -> int:
    """How many bytes of the range lie in extents that reach beyond it; 0 if that cannot be found out."""
    end = offset + size
    try:
        # Ask for single bytes: in a longer range, FIEMAP merges extents that are adjacent on the disk.
        edges = {_first_extent(fd, at, 1)[0] for at in (offset, end - 1)}
    except OSError:
        return 0
    cut = (edge for edge in edges if edge and (edge.start < offset or edge.stop > end))
    return sum(min(edge.stop, end) - max(edge.start, offset) for edge in cut)


def is_blank(fd: int) -> bool:
    """Whether the file holds only holes and zeros. ZFS keeps a block whose parts were punched one by one."""
    offset, end = 0, data_end(fd)
    while offset < end:
        offset = os.lseek(fd, offset, system.SEEK_DATA)
        data = os.pread(fd, 1 << 17, offset)
        if not data or data != bytes(len(data)):
            return not data
        offset += len(data)
    return True


def next_data(fd: int, offset: int) -> int | None:
    """The first offset from this one on at which the file has data; None if there is none. Raises OSError."""
    try:
        return os.lseek(fd, offset, system.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return None


def data_end(fd: int) -> int:
    """Offset at which the last of `data_ranges` ends; 0 if there is none."""
    return max((data.stop for data in data_ranges(fd)), default=0)


def data_ranges(fd: int) -> Iterator[range]:
    """The parts of a file that hold data. Punched holes do not count, nor does preallocated space, unless it is being
    read just now.

    If the file system cannot tell holes from data, this is the whole file. Moves the position of `fd`, and drops the
    file's clean pages from the page cache. Raises OSError.
    """
    # ext4 and XFS report preallocated space as data while it is in the page cache, where readahead puts it.
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    size = os.fstat(fd).st_size
    offset = 0
    while offset < size and (start := next_data(fd, offset)) is not None:
        offset = os.lseek(fd, start, system.SEEK_HOLE)
        yield range(start, offset)


_MAGICS = {
    0x6969: ("NFS", "network"),
    0x517B: ("SMB", "network"),
    0xFF534D42: ("CIFS", "network"),
    0xFE534D42: ("SMB2", "network"),
    0x5346414F: ("AFS", "network"),
    0x6B414653: ("AFS", "network"),
    0x73757245: ("Coda", "network"),
    0x00C36400: ("CephFS", "network"),
    0x01021997: ("9P", "network"),
    0x0BD00BD0: ("Lustre", "network"),
    0x47504653: ("GPFS", "network"),
    0x20030528: ("OrangeFS", "network"),
    0x01021994: ("tmpfs", "memory"),
    0x858458F6: ("ramfs", "memory"),
    0xEF53: ("ext4", "local"),
    0x58465342: ("XFS", "local"),
    0x9123683E: ("btrfs", "local"),
    0x65735546: ("FUSE", "fuse"),
    0x794C7630: ("overlayfs", "local"),
    0x2FC12FC1: ("ZFS", "local"),
    0xF2F52010: ("F2FS", "local"),
}


@dataclass(frozen=True, slots=True)
class FileSystem:
    """A file system's name, and its kind: "local", "network", "memory" or "fuse"."""

    name: str
    kind: str


def file_system(path: Path) -> FileSystem:
    """The file system that holds `path`. Unknown ones count as local. Raises OSError."""
    # f_type is the first word of struct statfs on every Linux; 512 bytes hold the structure anywhere.
    buffer = ctypes.create_string_buffer(512)
    if _libc.statfs(os.fsencode(path), buffer) != 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error), str(path))
    magic = ctypes.cast(buffer, ctypes.POINTER(ctypes.c_long))[0] & 0xFFFFFFFF
    name, kind = _MAGICS.get(magic, (f"type {magic:#x}", "local"))
    return FileSystem(name, kind)


def used_inodes(path: Path) -> float:
    """The used part of the file system's inodes, from 0 to 1. It is 0 if they are no limit, or cannot be measured."""
    try:
        space = os.statvfs(path)
    except OSError:
        return 0.0
    # btrfs counts no inodes. XFS and ZFS make them from free bytes, so they report none when the bytes run out.
    are_a_limit = space.f_files > 0 and space.f_bavail * space.f_frsize > 1 << 20
    return 1 - space.f_favail / space.f_files if are_a_limit else 0.0
