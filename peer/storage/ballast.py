"""Reserved disk space, so that deletions and new epochs can still be committed on a full disk.

A preallocated file, the ballast, holds `size` bytes, and the peer leaves as many again free beside it. When fewer are
free, `roomy` is False: the peer accepts nothing that makes it hold more, and deletions use the space that is left. When
a commit finds no room even then, the file is removed. So a peer's own data does not use up the ballast, except for
writes that are under way when another program fills the disk.
"""

import logging
import os
import threading
from pathlib import Path
from typing import Protocol

from peer.storage.durable import sync_directory
from peer.storage.syscalls import NO_ROOM_ERRNOS, UNSUPPORTED_ERRNOS, fallocate

log = logging.getLogger(__name__)


class Space(Protocol):
    """What rows must know of the free space on their disk. Every method may be called from any thread."""

    reusable_bytes: int
    """The free pages in the database's file. The rows set it."""

    @property
    def roomy(self) -> bool:
        """Whether the peer may hold more data, as of the last `measure`."""

    def measure(self) -> int:
        """Return the free bytes, and update `roomy`. Raises OSError."""

    def release(self) -> bool:
        """Give up reserved space after a commit found no room. Return True if that freed some."""


class Unlimited:
    """Space that is not measured: for a database that is opened for a moment, and for tests."""

    roomy = True
    reusable_bytes = 0

    def measure(self) -> int:
        """Return a huge constant as the number of free bytes."""
        return 1 << 62

    def release(self) -> bool:
        """Return False: there is no reserved space to give up."""
        return False


class Ballast:
    """The preallocated file, and the free space beside it. Every method may be called from any thread."""

    def __init__(self, path: Path, size: int) -> None:
        """`size` in bytes. Does not create the file: `take` does. A file that exists counts as `held`, whatever its
        size, unless it is sparse."""
        self._path = path
        self.size = size
        self._lock = threading.Lock()
        self.held = _takes_space(path)
        self.roomy = True
        self.reusable_bytes = 0
        self._refused = False
        """True from a commit that found no room until the ballast is taken again: with a user's quota `measure` may
        show free space that this peer cannot use."""

    def measure(self) -> int:
        """Return the free bytes, without the ballast's, and update `roomy`. `roomy` needs twice `size` free, counting
        the ballast and some free pages, and stays False from `release` until the file is created again. Raises OSError."""
        space = os.statvfs(self._path.parent)
        free = space.f_bavail * space.f_frsize
        reusable = min(self.reusable_bytes, self.size // 2)  # the log cannot use these
        self.roomy = free + reusable + (self.size if self.held else 0) >= 2 * self.size and not self._refused
        return free

    def take(self) -> bool:
        """Unless the ballast is `held`, preallocate its file if as much space stays free beside it. Return `held`.

        Called at the start and every few seconds, so that the ballast returns once there is room for it. Raises
        OSError, but not for a full disk.
        """
        free = self.measure()
        with self._lock:
            if self.held or free < 2 * self.size:
                return self.held
            fd = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
            try:
                self._fill(fd)
            except OSError as error:
                self._path.unlink()
                if error.errno not in NO_ROOM_ERRNOS:
                    raise
                return False
            finally:
                os.close(fd)
            self.held = True
            self._refused = False
        self.measure()
        return True

    def _fill(self, fd: int) -> None:
        """Make the file take `size` bytes. Where preallocation is refused or reserves nothing, as on ZFS, write bytes that
        cannot be compressed."""
        try:
            fallocate(fd, 0, self.size)
            # A quota may leave less beside it than `measure` says. A call of its own, as btrfs frees only whole extents.
            fallocate(fd, self.size, self.size)
        except OSError as error:
            if error.errno not in UNSUPPORTED_ERRNOS:
                raise
        os.ftruncate(fd, self.size)
        if not _takes_space(self._path):
            offset = 0
            while offset < self.size:
                offset += os.pwrite(fd, os.urandom(min(1 << 20, self.size - offset)), offset)
            os.fsync(fd)

    def release(self) -> bool:
        """Remove the file, because a write found no room. Return True if that freed space. A failed removal is logged
        and returns False. From the next `measure` on, `roomy` is False until `take` has created the file again, even if
        there was no file to remove. Raises OSError, as `measure`."""
        self._refused = True
        with self._lock:
            if not self.held:
                return False
            self.held = False
            log.error(
                "the disk is full: freeing the reserved %d MiB (ballast), so that deletions can be committed",
                self.size >> 20,
            )
            try:
                self._path.unlink()
                sync_directory(self._path.parent)
            except OSError as error:
                log.error("cannot remove %s: %s", self._path, error)
                return False
        self.measure()
        return True


def _takes_space(path: Path) -> bool:
    try:
        status = path.stat()
    except FileNotFoundError:
        return False
    return 512 * status.st_blocks >= status.st_size // 2
