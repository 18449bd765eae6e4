"""Writes a downloaded object to a path, which may be a new or existing file, a link to one, a device or a pipe."""

import errno
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from atoll.client.content.partfiles import MAX_SEARCHED, remove_abandoned, temporary_name

MOST_LINKS = 40
"""The most symbolic links that are followed, as in the kernel."""


@contextmanager
def output_file(path: Path, *, overwrite: bool = True) -> Iterator[BinaryIO]:
    """Open an unbuffered file that appears at `path` when the `with` block ends, and not at all after an exception. It
    is not synced to disk.

    Links are followed, and a file that is replaced keeps its mode. A device or a pipe gets the bytes at once. With
    `overwrite` False the file must be new: raises FileExistsError if anything is at `path` when the block ends, even a
    link.
    """
    stream = open_stream(path) if overwrite else None
    if stream is not None:
        with stream:
            yield stream
        return
    target = through_links(path) if overwrite else path
    part = target.absolute().parent / temporary_name()
    remove_abandoned(str(part.parent), MAX_SEARCHED)
    handle = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if os.path.exists(target) else 0o666)
    try:
        with os.fdopen(handle, "wb", buffering=0) as file:
            yield file
            if sys.platform != "win32":
                with suppress(FileNotFoundError):
                    os.fchmod(handle, stat.S_IMODE(target.stat().st_mode))
        _publish(part, target, overwrite=overwrite)
    except BaseException:
        with suppress(OSError):
            part.unlink()
        raise


def open_stream(path: Path) -> BinaryIO | None:
    """Open a path that takes bytes at once: a device, a pipe, or a file descriptor of this process, such as /dev/stdout.

    Returns None for any other path that leads to a regular file or to nothing. Raises OSError. Opening a pipe waits for
    its reader.
    """
    descriptor = None if sys.platform == "win32" else _descriptor(str(path))
    if descriptor is not None:
        # A copy of the descriptor: if the file was opened again, it would be overwritten from its start.
        return os.fdopen(os.dup(descriptor), "wb", buffering=0)
    try:
        if stat.S_ISREG(path.stat().st_mode):
            return None
    except FileNotFoundError, NotADirectoryError:
        return None
    return os.fdopen(os.open(path, os.O_WRONLY | getattr(os, "O_NOCTTY", 0)), "wb", buffering=0)


def through_links(path: Path) -> Path:
    """The final target if `path` is a symbolic link, whether that exists or not; else `path` unchanged."""
    return Path(os.path.realpath(path)) if path.is_symlink() else path


def _descriptor(path: str) -> int | None:
    """N if the path is /proc/self/fd/N (on macOS /dev/fd/N) or a link to it; else None."""
    own = os.path.realpath("/proc/self/fd" if sys.platform == "linux" else "/dev/fd")
    for _ in range(MOST_LINKS):
        folder, name = os.path.realpath(os.path.dirname(path)), os.path.basename(path)
        if folder == own and name.isdigit():
            return int(name)
        path = os.path.join(folder, name)
        if not os.path.islink(path):
            return None
        path = os.path.join(folder, os.readlink(path))
    return None


def write_all(file: BinaryIO, block: memoryview) -> None:
    """Write a whole block to an unbuffered file, which may take only a part of it at a time."""
    while block:
        block = block[file.write(block) :]


def _publish(part: Path, target: Path, *, overwrite: bool) -> None:
    """Move a finished file to its path. Without `overwrite`, raises FileExistsError if the path is taken; `part` stays
    then."""
    if overwrite:
        part.replace(target)
        return
    if sys.platform == "win32":
        part.rename(target)  # which never replaces a file there
        return
    try:
        os.link(part, target, follow_symlinks=False)  # unlike a rename it never replaces a file
    except OSError as problem:
        if problem.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOTSUP):
            raise
        # The file system has no hard links. A file that appears between these two lines is replaced.
        if os.path.lexists(target):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(target)) from None
        part.replace(target)
    else:
        part.unlink()
