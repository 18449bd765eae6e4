"""Disks for tests: loop devices, which can be moved, frozen and broken. Without root, the test is skipped."""

import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

DISK_BYTES = 1 << 30
MKFS = {"ext4": ("-m", "0"), "xfs": (), "btrfs": ()}
"""The file systems that Atoll supports, and their options for mkfs."""
_OTHER_MKFS = {"ntfs": ("--force", "--quick")}
_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
THAWS_S = 300
"""A frozen disk thaws after so long, whatever became of the test."""


@contextmanager
def frozen(mounted: Path) -> Iterator[None]:
    """Freeze the file system for the `with` block. Skip the test if that is not possible."""
    thaw = f"fsfreeze -u '{mounted}'"
    watchdog = subprocess.Popen(["sh", "-c", f"sleep {THAWS_S}; {thaw}"], start_new_session=True)
    try:
        try:
            done = subprocess.run(["fsfreeze", "-f", str(mounted)], capture_output=True, text=True)
        except OSError as error:
            pytest.skip(f"fsfreeze: {error.strerror}")
        if done.returncode:
            pytest.skip(f"a file system cannot be frozen here: {done.stderr.strip()}")
        yield
    finally:
        subprocess.run(["sh", "-c", thaw], capture_output=True)
        watchdog.kill()
        watchdog.wait()


class Shelf:
    """Makes disks as files in `directory`. At the end of its `with` block they are unmounted and removed."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._images: list[Path] = []
        self._mounted: dict[Path, Path] = {}

    def __enter__(self) -> Shelf:
        return self

    def __exit__(self, *_: object) -> None:
        for point in self._mounted:
            subprocess.run(["umount", "-l", str(point)], check=False)
            with suppress(OSError):
                point.rmdir()  # as in `unmount`
        for image in self._images:
            image.unlink()

    def new(self, point: Path, size: int = DISK_BYTES, file_system: str = "ext4") -> None:
        """Mount an empty disk."""
        image = self._directory / f"{len(self._images)}.img"
        with image.open("wb") as file:
            file.truncate(size)
        self._images.append(image)
        try:
            _run(f"mkfs.{file_system}", "-q", *(MKFS | _OTHER_MKFS)[file_system], str(image))
            self.mount(image, point)
        except (OSError, AssertionError) as why:
            pytest.skip(f"cannot make a disk here: {why}; mkfs.{file_system} comes with: make test-deps")

    def mount(self, image: Path, point: Path) -> None:
        _run("mount", "-o", "loop", str(image), str(point))
        self._mounted[point] = image

    def unmount(self, point: Path) -> Path:
        """Return the disk, once the kernel has dropped what it had cached of it."""
        wait_until(
            lambda: not subprocess.run(["umount", str(point)], capture_output=True).returncode, "umount"
        )
        image = self._mounted.pop(point)
        # Mount namespaces that were made meanwhile have copies of the mount. They lose them with the directory.
        point.rmdir()
        point.mkdir()
        wait_until(lambda: not _run("losetup", "--associated", str(image)), "the loop device is free")
        return image

    def remount(self, point: Path) -> None:
        self.mount(self.unmount(point), point)


@contextmanager
def loop_disk(directory: Path, size: int, file_system: str) -> Iterator[Path]:
    """Mount an empty disk in `directory`."""
    (point := directory / "disk").mkdir()
    with Shelf(directory) as shelf:
        shelf.new(point, size, file_system)
        yield point


def used_bytes(point: Path) -> int:
    """As `df` shows them once the file system has caught up."""
    _run("sync", "--file-system", str(point))
    space = os.statvfs(point)
    return (space.f_blocks - space.f_bfree) * space.f_frsize


@contextmanager
def btrfs_partitions(image: Path, *points: Path) -> Iterator[None]:
    """Mount a partition of one disk at each point."""
    sectors = (128 << 20) // 512
    with image.open("wb") as file:
        file.truncate(512 * sectors * len(points))
    with ExitStack() as stack:
        stack.callback(image.unlink)
        try:
            disk = _run("losetup", "--find", "--show", "--partscan", str(image)).strip()
            stack.callback(_run, "losetup", "--detach", disk)
            for number, point in enumerate(points, 1):
                _run("addpart", disk, str(number), str((number - 1) * sectors), str(sectors))
                _run("mkfs.btrfs", "-q", f"{disk}p{number}")
                _run("mount", f"{disk}p{number}", str(point))
                stack.callback(_run, "umount", "-l", str(point))
        except (OSError, AssertionError) as why:
            pytest.skip(f"cannot make partitions here: {why}; mkfs.btrfs comes with: make test-deps")
        yield


def cut_off(point: Path) -> None:
    """Make all further I/O of this file system fail. What was not synced is lost, as without power."""
    directory = os.open(point, os.O_RDONLY | os.O_DIRECTORY)
    try:
        assert os.path.ismount(point)
        fcntl.ioctl(directory, _SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
    finally:
        os.close(directory)


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr.strip()}"
    return done.stdout
