"""An open folder on any system, and the spelling of the names in it.

SPELLING-1  A key reaches only a file or folder that its parent lists under exactly that name. Disks ignore case, Unicode
    forms or final dots, or have 8.3 aliases, each by its own tables. So the disk is asked, on every system.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from unicodedata import is_normalized

MAX_LISTINGS = 256
LOCKS = 64
_NAME_SURROGATE = 0x20000000
"""Set in the reparse tags of links and junctions, and not in those of a cloud drive's files."""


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
        except FileNotFoundError:
            return None

    def names(self) -> list[str]:
        return os.listdir(self.path if self.fd is None else self.fd)

    def enter(self, name: str) -> Folder:
        """Open a folder in this one. Raises OSError: ENOTDIR or ELOOP for a file or a link."""
        path = os.path.join(self.path, name)
        if sys.platform != "win32":
            return Folder(path, os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=self.fd))
        if is_link(status := os.lstat(path)) or not stat.S_ISDIR(status.st_mode):
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        return Folder(path)

    def close(self) -> None:
        if self.fd is not None:
            os.close(self.fd)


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
        self.known: Callable[[str], _Known] = lru_cache(MAX_LISTINGS)(lambda path: _Known())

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
