"""The rules for the permissions of files and folders between a disk and a bucket. Pure functions, but for `umask`.

TREE-1  A download gives the group and others no right that the stored mode lacks. It gives an existing file or folder no
    right to read or write for them, either.
TREE-2  A mode that only the umask has narrowed is no change, so machines with different umasks agree on a tree.
"""

from __future__ import annotations

import os

UNMARKED = 0o777
"""What a folder without a stored mode counts as."""


def umask() -> int:
    """Call it before threads create files, because it can be read only by setting it."""
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def is_unchanged(local: int, stored: int, mask: int) -> bool:
    return local in (stored, stored & ~mask)


def after_download(local: int, stored: int) -> int:
    """The permissions for an existing file or folder. Whoever may read it gets the stored right to execute."""
    kept = local & stored
    return kept | stored & 0o700 | stored & (kept & 0o044) >> 2


def is_private(folder: int) -> bool:
    """Whether a folder lacks a right that a download would give it under the usual umask."""
    return folder & 0o755 != 0o755


def is_read_only(folder: int) -> bool:
    return folder & 0o700 != 0o700


def marker_is_outdated(local: int, stored: int | None, mask: int) -> bool:
    """Whether the mode of a folder that the bucket has must be stored. `stored`: that of its marker, if it has one."""
    if stored is None:
        return is_private(local) and not is_unchanged(local, UNMARKED, mask)
    return not is_unchanged(local, stored, mask)
