"""Notices that an idle disk has failed, from what the kernel keeps in memory.

An idle peer writes nothing, so it would meet no error. Nothing here may read from a disk, which would wake it.
"""

from __future__ import annotations

import os
from pathlib import Path

from peer.machine import hardware
from peer.machine.mounts import MOUNTINFO, Mount, devices_of, mount_at


class MountMonitor:
    """Watches the file systems of some directories, and the disks below them."""

    def __init__(self, *directories: Path) -> None:
        self._directories = directories
        self._mounts: set[Mount] = set()
        self._signs: object = None

    def has_changed(self) -> bool:
        """Whether anything is not as at the last call. Then a write shows what is the matter."""
        before = self._signs
        try:
            self._mounts = self._mounts or {mount_at(one.resolve()) for one in self._directories}
            self._signs = [*map(_of_directory, self._directories), *map(_of_mount, self._mounts)]
        except OSError as error:
            self._signs = error.errno
        return before not in (None, self._signs)


def _of_directory(directory: Path) -> object:
    return directory.stat().st_dev, os.statvfs(directory).f_flag & os.ST_RDONLY


def _of_mount(mount: Mount) -> object:
    """An ext4 that has stopped after an error is not flagged read-only. Newer kernels add `emergency_ro` or `shutdown`
    to its options; older ones only count the error."""
    lines = MOUNTINFO.read_bytes().split(b"\n")
    options = [line.rpartition(b" ")[2] for line in lines if line.startswith(b"%d " % mount.number)]
    online = set(filter(hardware.is_online, hardware.disks_below(devices_of(mount))))
    return options, hardware.ext4_errors(mount.device), online
