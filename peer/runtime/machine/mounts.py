"""Finds the mount point, file system and disks of a path, from /proc/self/mountinfo and sysfs.

Atoll uses this to notice that a disk is not mounted, and that two directories would fail together.
"""

import ctypes
import os
import re
from collections.abc import Iterable
from functools import cache, lru_cache
from pathlib import Path
from typing import NamedTuple

from peer.base.system import boot_id, exists
from peer.runtime.machine import hardware
from peer.storage.datadir import HARMLESS

# Even a new, empty file system uses some inodes and bytes. These are the limits up to which one counts as empty.
MAX_EMPTY_INODES = 64
MAX_EMPTY_BYTES = 64 << 20
MAX_EMPTY_FRACTION = 0.03
"""An empty XFS also reports up to this fraction of its size as used."""

_AT_FDCWD, _STATX_MNT_ID, _STATX_MNT_ID_UNIQUE, _STX_MNT_ID_OFFSET = -100, 0x1000, 0x4000, 0x90
MOUNTINFO = Path("/proc/self/mountinfo")
FSTAB = Path("/etc/fstab")


class Mount(NamedTuple):
    """A line of mountinfo. `root` is the directory of the file system that appears at `point`."""

    number: int
    device: str
    root: Path
    point: Path
    kind: str
    source: str


class MountStamp(NamedTuple):
    """Distinguishes one mounting of a file system from the next. `root_mount` and `mount` are the kernel's ids for the
    mount of `/` and for this one."""

    boot: str
    device: str
    root_mount: int
    mount: int

    def is_remount_of(self, earlier: MountStamp) -> bool:
        """Whether the file system was mounted again since `earlier`, which drops its page cache."""
        if (self.boot, self.device) != (earlier.boot, earlier.device):
            return True
        # A restarted container or service gets new ids for all mounts, `/` included, but the kernel has kept the cache.
        return self.root_mount == earlier.root_mount and self.mount != earlier.mount


class Location(NamedTuple):
    """Where a directory is stored, or would be if it were created."""

    real: Path
    """Its path without symbolic links."""
    mount: Path
    device: str
    within: Path
    """Its path from the root of its file system, which is the same through every bind mount."""
    pool: str
    """Equal for directories that share their free space."""
    disks: frozenset[str]
    """The physical disks below it. Directories that have one in common can fail together."""
    total_bytes: int
    stamp: MountStamp
    listed_mount: str = ""
    """The mount point that it should have according to /etc/fstab."""
    hardware: str = ""
    """Model and serial number of `disks`."""

    def contains(self, other: Location) -> bool:
        """Whether `other` is this directory or is inside it, even through a bind mount."""
        same_file_system = self.device == other.device
        return other.real.is_relative_to(self.real) or (
            same_file_system and other.within.is_relative_to(self.within)
        )


def location_of(path: Path) -> Location:
    """Raises OSError, for example on a failed disk."""
    real = Path(os.path.realpath(path))
    nearest_existing = next(folder for folder in (real, *real.parents) if exists(folder))
    space = os.statvfs(nearest_existing)  # before mountinfo is read, because it triggers an automount
    mount = mount_at(real)
    disks = hardware.disks_below(devices_of(mount))
    stamp = MountStamp(
        boot_id(),
        mount.device,
        mount_id(Path("/"), _STATX_MNT_ID | _STATX_MNT_ID_UNIQUE),
        mount_id(nearest_existing, _STATX_MNT_ID | _STATX_MNT_ID_UNIQUE) or mount.number,
    )
    within = mount.root / real.relative_to(mount.point)
    return Location(
        real,
        mount.point,
        mount.device,
        within,
        _pool(mount),
        disks,
        space.f_blocks * space.f_frsize,
        stamp,
        _listed_mount(real),
        hardware.label(disks),
    )


def shares_disk(folder: Path, directories: Iterable[Path]) -> bool:
    """Whether the folder is known to be on the same disk as one of the directories."""
    disks = location_of(folder).disks
    return any(disks & location_of(directory).disks for directory in directories)


def mount_at(real: Path) -> Mount:
    """Return the mount of a path. The path need not exist, but must have no symbolic links."""
    nearest_existing = next(folder for folder in (real, *real.parents) if exists(folder))
    if mount := mount_of(
        real, parse_mounts(MOUNTINFO.read_bytes()), mount_id(nearest_existing, _STATX_MNT_ID)
    ):
        return mount
    device = nearest_existing.stat().st_dev  # in a chroot, the mount of the root is not listed
    return Mount(0, f"{os.major(device)}:{os.minor(device)}", Path("/"), Path("/"), "", "")


def devices_of(mount: Mount) -> list[str]:
    """Return the block devices of a file system. If they are unknown, as for ZFS, a name for its pool stands in."""
    return (hardware.btrfs_devices(mount.source) if mount.kind == "btrfs" else []) or [_pool(mount)]


def shared_pool(path: Path) -> str:
    """A name for the btrfs or the ZFS pool of a path, whose subvolumes or datasets have device numbers of their own but
    share their free space. "" on other file systems."""
    mount = _first_mount(path)
    return _pool(mount) if mount is not None and mount.kind in ("btrfs", "zfs") else ""


def has_rows_on_ssd(directory: Path) -> bool:
    """Whether a peer's database is on an SSD. A separate file system for it counts as one, because ZFS does not tell, and
    virtual disks and USB bridges often claim to rotate."""
    rows, segments = _first_mount(directory / "rows"), _first_mount(directory / "segments")
    if rows is None or segments is None:
        return False
    disks = hardware.disks_below(devices_of(rows))
    return _pool(rows) != _pool(segments) or all(map(hardware.is_solid_state, disks))


def is_alone(path: Path) -> bool:
    """Whether a directory is all that its file system holds, as far as names tell. Reads only folders that have changed."""
    mount, real = _first_mount(path), Path(os.path.realpath(path))
    if mount is None or mount.root != Path("/"):  # a bind mount or a subvolume shows only a part
        return False
    below = (folder for folder in (real, *real.parents) if mount.point in folder.parents)
    try:
        return all(_has_no_siblings(folder, folder.parent.stat().st_mtime_ns) for folder in below)
    except OSError:
        return False


@lru_cache(64)
def _has_no_siblings(folder: Path, _parent_mtime_ns: int) -> bool:
    return not set(os.listdir(folder.parent)) - HARMLESS - {folder.name}


@cache
def _first_mount(path: Path) -> Mount | None:
    try:
        return mount_at(Path(os.path.realpath(path)))
    except OSError:
        return None


def _pool(mount: Mount) -> str:
    return f"zfs {mount.source.partition('/')[0]}" if mount.kind == "zfs" else mount.device


def parse_mounts(text: bytes) -> list[Mount]:
    """Parse a mountinfo file, as proc(5) describes it."""
    mounts = []
    for line in text.split(b"\n")[:-1]:
        words = [_unescape(word) for word in line.split(b" ")]
        kind, source = words[words.index("-", 6) + 1 :][:2]
        mounts.append(Mount(int(words[0]), words[2], Path(words[3]), Path(words[4]), kind, source))
    return mounts


def mount_of(real: Path, mounts: list[Mount], number: int = 0) -> Mount | None:
    """Pick the mount through which `real` is seen. Prefer the one with this `number`, then the deepest, then the latest."""
    enclosing = [mount for mount in reversed(mounts) if real.is_relative_to(mount.point)]
    return max(enclosing, key=lambda mount: (mount.number == number, len(mount.point.parts)), default=None)


def has_own_file_system(location: Location) -> bool:
    """Whether an empty directory is all that its file system holds, as on a new disk."""
    try:
        folder = location.real
        while folder != location.mount:
            if exists(folder.parent) and set(os.listdir(folder.parent)) - HARMLESS - {folder.name}:
                return False
            folder = folder.parent
        space = os.statvfs(location.mount)
    except PermissionError:
        return False
    # A bind mount shows only a part of the file system, so check its usage, too.
    counts_inodes = space.f_files > 0  # btrfs does not, so there only the bytes can reveal other files
    reserved_blocks = space.f_blocks * MAX_EMPTY_FRACTION if counts_inodes else 0
    used_bytes = (space.f_blocks - space.f_bfree - reserved_blocks) * space.f_frsize
    return space.f_files - space.f_ffree <= MAX_EMPTY_INODES and used_bytes <= MAX_EMPTY_BYTES


def mount_id(path: Path, mask: int) -> int:
    """Return the id of the path's mount from statx(2), or 0 if the kernel gives none.

    A later mount may get the same id, unless it is a unique one (since Linux 6.8).
    """
    statx = getattr(ctypes.CDLL(None), "statx", None)
    answer = ctypes.create_string_buffer(256)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, mask, answer) != 0:
        return 0
    has_id = ctypes.c_uint32.from_buffer(answer).value & mask
    return ctypes.c_uint64.from_buffer(answer, _STX_MNT_ID_OFFSET).value if has_id else 0


def _unescape(word: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda octal: bytes([int(octal[1], 8)]), word))


def _listed_mount(real: Path) -> str:
    try:
        lines = [line.split() for line in FSTAB.read_bytes().splitlines()]
    except OSError:
        return ""
    points = [_unescape(words[1]) for words in lines if len(words) > 2 and not words[0].startswith(b"#")]
    return max((point for point in points if real.is_relative_to(point)), key=len, default="")
