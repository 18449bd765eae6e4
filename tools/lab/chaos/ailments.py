"""Faulty disks: one that is slow, and one that refuses writes. Both need root and can be undone completely.

A slow disk is a cgroup that limits how often its processes write to a device: the kernel delays their writes and syncs. On a
read-only disk the kernel refuses to change the files of a directory (`chattr +i`); the file system cannot be remounted while
a peer has files open for writing. The database's index is left out: it is mapped into memory, and a refused write to it
would kill the peer.
"""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
INDEX_SUFFIX = "-shm"


class NoAilment(Exception):
    """This machine does not allow the fault; the message says why."""


class SlowDisk:
    """Limits a process to `writes_per_s` writes a second to a file system's device, until `end`."""

    def __init__(self, pid: int, mounted: Path, writes_per_s: int = 1) -> None:
        """`mounted` must be on a whole device, such as a loop device. Raises NoAilment if the limit cannot be set. With
        cgroup v2 this enables the `io` controller, which stays enabled."""
        device = os.stat(mounted).st_dev
        self._pid = pid
        self._name = f"{os.major(device)}:{os.minor(device)}"
        old = (CGROUPS / "blkio").is_dir()
        root = CGROUPS / "blkio" if old else CGROUPS
        self._home = root / _cgroup_of(pid, "blkio" if old else "").lstrip("/")
        self._group = root / f"atoll-slow-{pid}"
        try:
            if not old:
                (CGROUPS / "cgroup.subtree_control").write_text("+io")
            self._group.mkdir()
            limit = self._group / ("blkio.throttle.write_iops_device" if old else "io.max")
            limit.write_text(f"{self._name} {writes_per_s if old else f'wiops={writes_per_s}'}")
            (self._group / "cgroup.procs").write_text(str(pid))
        except OSError as error:
            self.end()
            raise NoAilment(f"no limit of a device's writes: {error}") from error

    def end(self) -> None:
        """Remove the limit, also if the process has ended. Failures are ignored."""
        with suppress(OSError):
            (self._home / "cgroup.procs").write_text(str(self._pid))
        with suppress(OSError):
            self._group.rmdir()


def _cgroup_of(pid: int, controller: str) -> str:
    """The path of a process's cgroup in the hierarchy of `controller`, or in the unified hierarchy if `controller` is
    "". Raises NoAilment if the process or that cgroup is not found."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controller in controllers.split(","):
                return path
    raise NoAilment(f"process {pid} is in no cgroup that limits writes")


def make_read_only(directory: Path) -> None:
    """Make the kernel refuse changes in this data directory, except in the database's `-shm` file. If that fails,
    undoes it and raises NoAilment."""
    try:
        _chattr("+i", directory)
    except NoAilment:
        make_writable(directory)
        raise


def make_writable(directory: Path) -> None:
    """Undo `make_read_only`. Failures are ignored."""
    with suppress(NoAilment):
        _chattr("-i", directory)


def _chattr(flag: str, directory: Path) -> None:
    """Apply a `chattr` flag, such as "+i", to the directory and everything in it, except the database's `-shm` file.
    Raises NoAilment."""
    inside = [path for path in sorted(directory.rglob("*")) if not path.name.endswith(INDEX_SUFFIX)]
    names = [str(path) for path in (directory, *inside) if path.is_file() or path.is_dir()]
    try:
        done = subprocess.run(["chattr", flag, *names], capture_output=True, text=True)
    except OSError as error:
        raise NoAilment(f"chattr: {error.strerror}") from error
    if done.returncode != 0:
        raise NoAilment(done.stderr.strip() or "chattr failed")
