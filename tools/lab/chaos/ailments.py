"""Faulty disks: a small one, a slow one, and one that refuses writes. All need root and can be undone completely.

A slow disk is a cgroup that limits how often its processes write to a device: the kernel delays their writes and syncs. On a
read-only disk the kernel refuses to change the files of a directory (`chattr +i`); the file system cannot be remounted while
a peer has files open for writing. The database's index is left out: it is mapped into memory, and a refused write to it
would kill the peer.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
INDEX_SUFFIX = "-shm"
DISK_BYTES = 640 << 20
PROGRAM_S = 120.0


class NotAllowed(Exception):
    """This machine does not allow the fault; the message says why."""


def run_program(*words: str | Path) -> None:
    """Run a program that sets a fault up or undoes it. Raises NotAllowed if it is missing, fails or hangs."""
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=PROGRAM_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NotAllowed(f"{words[0]}: {error}") from error
    if done.returncode != 0:
        raise NotAllowed(f"{words[0]}: {done.stderr.strip()}")


@contextmanager
def small_disk(directory: Path, size: int = DISK_BYTES) -> Iterator[Path]:
    """Mount an ext4 file system of `size` bytes, kept in a file, and remove it at the end. Yields the mount point.
    Raises NotAllowed."""
    image, mounted = directory / "small.img", directory / "small"
    mounted.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(size)
    run_program("mkfs.ext4", "-q", "-m", "0", image)
    run_program("mount", "-o", "loop", image, mounted)
    try:
        yield mounted
    finally:
        subprocess.run(["umount", "-l", str(mounted)], check=False)
        image.unlink(missing_ok=True)


class SlowDisk:
    """Limits a process to one write a second to a file system's device, until `end`."""

    def __init__(self, pid: int, mounted: Path) -> None:
        """`mounted` must be on a whole device, such as a loop device. Raises NotAllowed if the limit cannot be set. With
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
            limit.write_text(f"{self._name} {'1' if old else 'wiops=1'}")
            (self._group / "cgroup.procs").write_text(str(pid))
        except OSError as error:
            self.end()
            raise NotAllowed(f"no limit of a device's writes: {error}") from error

    def end(self) -> None:
        """Remove the limit, also if the process has ended. Failures are ignored."""
        with suppress(OSError):
            (self._home / "cgroup.procs").write_text(str(self._pid))
        with suppress(OSError):
            self._group.rmdir()


def _cgroup_of(pid: int, controller: str) -> str:
    """The path of a process's cgroup in the hierarchy of `controller`, or in the unified hierarchy if `controller` is
    "". Raises NotAllowed if the process or that cgroup is not found."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controller in controllers.split(","):
                return path
    raise NotAllowed(f"process {pid} is in no cgroup that limits writes")


def make_read_only(directory: Path) -> None:
    """Make the kernel refuse changes in this data directory, except in the database's `-shm` file. If that fails,
    undoes it and raises NotAllowed."""
    try:
        _chattr("+i", directory)
    except NotAllowed:
        make_writable(directory)
        raise


def make_writable(directory: Path) -> None:
    """Undo `make_read_only`. Failures are ignored."""
    with suppress(NotAllowed):
        _chattr("-i", directory)


def _chattr(flag: str, directory: Path) -> None:
    """Apply a `chattr` flag, such as "+i", to the directory and everything in it, except the database's `-shm` file.
    Raises NotAllowed."""
    inside = [path for path in sorted(directory.rglob("*")) if not path.name.endswith(INDEX_SUFFIX)]
    run_program("chattr", flag, *(path for path in (directory, *inside) if path.is_file() or path.is_dir()))
