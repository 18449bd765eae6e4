"""Notices that an idle disk has failed, from what the kernel keeps in memory.

An idle peer writes nothing, so it would meet no error. Nothing here may read from a disk, because that would spin it up.
"""

import os
from pathlib import Path

from peer.runtime.machine import hardware
from peer.runtime.machine.mounts import MOUNTINFO, Mount, devices_of, mount_at


class MountMonitor:
    """Monitors the file systems of some directories, and the disks below them."""

    def __init__(self, *directories: Path) -> None:
        self._directories = directories
        self._mounts: set[Mount] = set()
        self._state: object = None

    def has_changed(self) -> bool:
        """Whether anything differs from the last call. The caller should then try a write, to see if the disk works."""
        previous = self._state
        try:
            self._mounts = self._mounts or {mount_at(directory.resolve()) for directory in self._directories}
            self._state = [*map(_directory_state, self._directories), *map(_mount_state, self._mounts)]
        except OSError as error:
            self._state = error.errno
        return previous not in (None, self._state)


def _directory_state(directory: Path) -> object:
    return directory.stat().st_dev, os.statvfs(directory).f_flag & os.ST_RDONLY


def _mount_state(mount: Mount) -> object:
    # An ext4 that has stopped after an error is not flagged read-only. Newer kernels add `emergency_ro` or `shutdown`
    # to its options; older ones only count the error.
    lines = MOUNTINFO.read_bytes().split(b"\n")
    options = [line.rpartition(b" ")[2] for line in lines if line.startswith(b"%d " % mount.number)]
    online_disks = set(filter(hardware.is_online, hardware.disks_below(devices_of(mount))))
    return options, hardware.ext4_errors(mount.device), online_disks
