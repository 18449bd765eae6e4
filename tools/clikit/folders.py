"""An open folder on any system, and the spelling of the names in it.

SPELLING-1  A key reaches only a file or folder that its parent lists under exactly that name. Disks ignore case, Unicode
    forms or final dots, or have 8.3 aliases, each by its own tables. So the disk is asked, on every system.

Disks also refuse names, and a lookup does not tell which. `refusal` finds out by creating them.
"""

import errno
import os
import stat
import sys
import threading
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from unicodedata import is_normalized, normalize

from atoll.client.content.filenames import RESERVED
from atoll.client.content.partfiles import temporary_name

MAX_LISTINGS = 256
LOCKS = 64
_NAME_SURROGATE = 0x20000000
"""Set in the reparse tags of links and junctions, and not in those of a cloud drive's files."""
_BAD_NAME = (errno.ENOENT, errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG)
"""How drivers refuse a name. exfat-fuse answers ENOENT."""
_SHORT_NAME = 100
"""Every disk takes a name of this length. eCryptfs stops at 143 bytes."""
POSIX_KINDS = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay", "nfs", "nfs4"}


def is_link(status: os.stat_result) -> bool:
    """Whether this is a symbolic link, or a junction of Windows."""
    return stat.S_ISLNK(status.st_mode) or bool(getattr(status, "st_reparse_tag", 0) & _NAME_SURROGATE)


@dataclass(frozen=True, slots=True)
class Folder:
    """Give `at(name)` and `dir_fd=fd` to the functions of `os`. On Windows `fd` is None, so there another process could
    replace the folder by a link after `enter` has looked at it."""

    path: str
    fd: int | None = None

    def at(self, name: str) -> str:
        return os.path.join(self.path, name) if self.fd is None else name

    def status(self, name: str) -> os.stat_result | None:
        """None if nothing answers to the name. Follows no link."""
        try:
            return os.lstat(self.at(name), dir_fd=self.fd)
        except OSError as problem:
            if problem.errno in _BAD_NAME:
                return None
            raise

    def names(self) -> list[str]:
        return os.listdir(self.path if self.fd is None else self.fd)

    def rename(self, old: str, new: str) -> None:
        os.replace(self.at(old), self.at(new), src_dir_fd=self.fd, dst_dir_fd=self.fd)

    def enter(self, name: str) -> Folder:
        """Open a folder in this one. Raises OSError: ENOTDIR or ELOOP for a file or a link."""
        path = os.path.join(self.path, name)
        if sys.platform != "win32":
            flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
            return Folder(path, os.open(self.at(name), flags, dir_fd=self.fd))
        if is_link(status := os.lstat(path)) or not stat.S_ISDIR(status.st_mode):
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        return Folder(path)

    def close(self) -> None:
        if self.fd is not None:
            os.close(self.fd)


def folded(path: str) -> str:
    """The same for all spellings that some disk confuses, except for 8.3 aliases."""
    return normalize("NFD", path).upper().casefold().rstrip(". ")


def file_system(path: str) -> str:
    """The type of the file system, as `mount` shows it; "" if that is unknown."""
    if sys.platform != "linux" or not (table := Path("/proc/self/mountinfo")).exists():
        return ""
    from peer.runtime.machine.mounts import mount_of, parse_mounts  # needs Linux

    mount = mount_of(Path(os.path.realpath(path)), parse_mounts(table.read_bytes()))
    return mount.kind if mount else ""


def refusal(folder: Folder, name: str, *others: str) -> str | None:
    """Why the disk cannot list exactly these names side by side; None if it can. If the folder cannot be written, all
    but POSIX file systems are assumed to have the limits of Windows, or on macOS those of HFS+."""
    if not others and name.isascii() and len(name) <= _SHORT_NAME and not RESERVED.search(name):
        return None
    what = " beside ".join(map(repr, (name, *others)))
    try:
        return None if _takes(folder, {name, *others}) else f"this disk does not allow the name {what}"
    except OSError as problem:
        altered = sys.platform == "darwin" and not is_normalized("NFD", name)
        if (others or altered or RESERVED.search(name)) and file_system(folder.path) not in POSIX_KINDS:
            return f"cannot test whether this disk allows the name {what} ({problem.strerror})"
        return None


def _takes(folder: Folder, names: set[str]) -> bool:
    """Try the names in a temporary folder. They are created as folders, which nothing uploads if a crash leaves them."""
    with ExitStack() as cleanup:
        os.mkdir(folder.at(scratch := temporary_name()), dir_fd=folder.fd)
        cleanup.callback(os.rmdir, folder.at(scratch), dir_fd=folder.fd)
        inner = cleanup.enter_context(closing(folder.enter(scratch)))
        for name in names:
            try:
                os.mkdir(inner.at(name), dir_fd=inner.fd)
            except OSError as problem:
                if problem.errno in (*_BAD_NAME, errno.EEXIST, errno.EPERM):
                    return False
                raise
            cleanup.callback(os.rmdir, inner.at(name), dir_fd=inner.fd)
        return set(inner.names()) == names


class _Known(set[str]):
    """Names that a folder is known to list."""

    complete = False
    """Set at the first alias, or each further one would take a listing. A name that another program creates after that
    counts as an alias."""


class Spellings:
    """Checks SPELLING-1 with few listings. Threads hold `lock(folder)` from a check until they have created the name."""

    def __init__(self) -> None:
        self._locks = [threading.Lock() for _ in range(LOCKS)]
        self._kept_kinds: set[tuple[int, str, bool, bool]] = set()
        self.known = lru_cache(MAX_LISTINGS)(lambda path: _Known())

    def forget(self, folder: Folder, name: str) -> None:
        """Call it after the name was removed."""
        with self.lock(folder):
            self.known(folder.path).discard(name)

    def lock(self, folder: Folder) -> threading.Lock:
        return self._locks[hash(folder.path) % LOCKS]

    def is_alias(self, folder: Folder, name: str) -> bool:
        """Whether the name leads to something that is listed under another name."""
        known = self.known(folder.path)
        if name in known or folder.status(name) is None:
            return False
        if not known.complete:
            known.update(folder.names())
            if name in known or folder.status(name) is None:  # it may have been deleted meanwhile
                return False
            known.complete = True
        return True

    def was_altered(self, folder: Folder, name: str) -> bool:
        """Whether the disk lists a name that was just created in another form: HFS+ decomposes accents, and FAT drops
        final dots. A disk that has kept one name of a kind is trusted with the others."""
        end = name[-1] if name[-1] in ". " else ""
        if (name.isascii() and not end) or (status := folder.status(name)) is None:
            return False
        kind = status.st_dev, end, is_normalized("NFC", name), is_normalized("NFD", name)
        if kind not in self._kept_kinds and name not in folder.names():
            return True
        self._kept_kinds.add(kind)
        return False
