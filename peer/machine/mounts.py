"""Where a path lies: its mount point, file system and disk, from /proc/self/mountinfo and sysfs."""

from __future__ import annotations

import ctypes
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from peer.base.system import boot_id, exists
from peer.machine import hardware
from peer.storage.datadir import HARMLESS

EMPTY_INODES = 64
EMPTY_BYTES = 64 << 20
EMPTY_PART = 0.03
"""The most that a file system without files uses. XFS counts a part of its size as used; btrfs counts no inodes."""
_AT_FDCWD, _MNT_ID, _UNIQUE, _STX_MNT_ID = -100, 0x1000, 0x4000, 0x90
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
    """Tells one mounting of a file system from the next."""

    boot: str
    device: str
    root_mount: int
    mount: int

    def is_remount_of(self, earlier: MountStamp) -> bool:
        """Whether the file system was mounted anew since `earlier`. A restarted container or service gets new numbers
        for all its mounts, also for `/`, although the kernel has kept the file system and its cache."""
        if (self.boot, self.device) != (earlier.boot, earlier.device):
            return True
        return self.root_mount == earlier.root_mount and self.mount != earlier.mount


class Location(NamedTuple):
    """Where a directory lies, or would lie if it were created."""

    real: Path
    mount: Path
    device: str
    within: Path
    """The path from the root of its file system, which is the same through every bind mount."""
    pool: str
    """Equal for directories that share their free space."""
    disks: frozenset[str]
    """The whole disks below it. Directories that have one in common can fail together."""
    total_bytes: int
    stamp: MountStamp
    listed_mount: str = ""
    """The mount point below which it lies by /etc/fstab."""
    hardware: str = ""
    """Model and serial number of `disks`."""

    def contains(self, other: Location) -> bool:
        """Whether `other` is this directory, or lies in it."""
        same_system = self.device == other.device
        return other.real.is_relative_to(self.real) or (
            same_system and other.within.is_relative_to(self.within)
        )


def location_of(path: Path) -> Location:
    """Raises OSError."""
    real = Path(os.path.realpath(path))
    there = next(one for one in (real, *real.parents) if exists(one))
    space = os.statvfs(there)  # before mountinfo is read: it triggers an automount
    mount = mount_at(real)
    disks = hardware.disks_below(devices_of(mount))
    stamp = MountStamp(
        boot_id(),
        mount.device,
        mount_id(Path("/"), _MNT_ID | _UNIQUE),
        mount_id(there, _MNT_ID | _UNIQUE) or mount.number,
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
    """Whether the folder is known to lie on a disk of one of the directories. Raises OSError."""
    disks = location_of(folder).disks
    return any(disks & location_of(directory).disks for directory in directories)


def mount_at(real: Path) -> Mount:
    """The mount of a path without links, which need not exist. Raises OSError."""
    there = next(one for one in (real, *real.parents) if exists(one))
    if mount := mount_of(real, parse_mounts(MOUNTINFO.read_bytes()), mount_id(there, _MNT_ID)):
        return mount
    device = there.stat().st_dev  # in a chroot, the mount of its root is not listed
    return Mount(0, f"{os.major(device)}:{os.minor(device)}", Path("/"), Path("/"), "", "")


def devices_of(mount: Mount) -> list[str]:
    """The block devices of a file system. Where they are not known, a name for its pool stands in."""
    return (hardware.btrfs_devices(mount.source) if mount.kind == "btrfs" else []) or [_pool(mount)]


def _pool(mount: Mount) -> str:
    return f"zfs {mount.source.partition('/')[0]}" if mount.kind == "zfs" else mount.device


def parse_mounts(text: bytes) -> list[Mount]:
    """The lines of a mountinfo file, as proc(5) describes them."""
    mounts = []
    for line in text.split(b"\n")[:-1]:
        words = [_unescaped(word) for word in line.split(b" ")]
        kind, source = words[words.index("-", 6) + 1 :][:2]
        mounts.append(Mount(int(words[0]), words[2], Path(words[3]), Path(words[4]), kind, source))
    return mounts


def mount_of(real: Path, mounts: list[Mount], number: int = 0) -> Mount | None:
    """The mount that shows `real`: that with this `number`, else the deepest, and of several there the last."""
    above = [one for one in reversed(mounts) if real.is_relative_to(one.point)]
    return max(above, key=lambda one: (one.number == number, len(one.point.parts)), default=None)


def has_own_file_system(place: Location) -> bool:
    """Whether the file system holds nothing but this directory. Through a bind mount only a part of it can be listed,
    so its use is looked at, too."""
    try:
        inner = place.real
        while inner != place.mount:
            if exists(inner.parent) and set(os.listdir(inner.parent)) - HARMLESS - {inner.name}:
                return False
            inner = inner.parent
        space = os.statvfs(place.mount)
    except PermissionError:
        return False
    reserved = space.f_blocks * EMPTY_PART if space.f_files else 0
    used_bytes = (space.f_blocks - space.f_bfree - reserved) * space.f_frsize
    return space.f_files - space.f_ffree <= EMPTY_INODES and used_bytes <= EMPTY_BYTES


def mount_id(path: Path, mask: int) -> int:
    """The number of the mount that holds `path`, by statx(2); 0 if it is not told. A later mount may get the same number,
    unless it is _UNIQUE (since Linux 6.8)."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    answer = ctypes.create_string_buffer(256)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, mask, answer) != 0:
        return 0
    told = ctypes.c_uint32.from_buffer(answer).value & mask
    return ctypes.c_uint64.from_buffer(answer, _STX_MNT_ID).value if told else 0


def _unescaped(word: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), word))


def _listed_mount(real: Path) -> str:
    try:
        lines = [line.split() for line in FSTAB.read_bytes().splitlines()]
    except OSError:
        return ""
    points = [_unescaped(words[1]) for words in lines if len(words) > 2 and not words[0].startswith(b"#")]
    return max((one for one in points if real.is_relative_to(one)), key=len, default="")
