"""Tells a file from its copies, also after its disk was mounted again. Spins up no disk while the file's inode is cached.

Device numbers, inode numbers and `f_fsid` are of no use: on some file systems, each of them changes with a new mount.
"""

import os
from contextlib import suppress
from pathlib import Path

from peer.runtime.machine import hardware
from peer.runtime.machine.mounts import devices_of, location_of, mount_at


def identity_of(file: Path) -> str:
    """Describe a file that is never modified by its ctime, which `cp` and `rsync` cannot set, and by its disks, which
    reveal a clone by `dd`."""
    status, mount = file.stat(), mount_at(Path(os.path.realpath(file)))
    parts = sorted(map(_describe_disk, hardware.disks_below(devices_of(mount))))
    if mount.kind.startswith("fuse.") and status.st_ctime_ns == status.st_mtime_ns:
        # sshfs and rclone give the mtime as ctime, and copies keep that. So each new mount may show a copy.
        parts.append(" ".join(map(str, location_of(file).stamp)))
    return "; ".join([str(status.st_ctime_ns), *parts])


def _describe_disk(disk: str) -> str:
    words = [hardware.label([disk])]
    for attribute in ("size", "loop/backing_file"):
        with suppress(OSError):
            words.append((hardware.SYS / "dev/block" / disk / attribute).read_text(errors="replace").strip())
    return " ".join(words).strip()
