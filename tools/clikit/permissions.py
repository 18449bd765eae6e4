"""The rules for the permissions of files and folders between a disk and a bucket. Pure functions, but for `umask`.

TREE-1  A download gives the group and others no right that the stored mode lacks. It never lets them read or write an
    existing file or folder if they could not before.
TREE-2  A mode that only the umask has narrowed is no change, so machines with different umasks agree on a tree.
"""

import os

from peer.base.filetimes import is_private

UNMARKED = 0o777
"""What a folder without a stored mode counts as."""


def umask() -> int:
    """Call it before threads create files, because it can be read only by setting it."""
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def is_unchanged(local: int, stored: int, mask: int) -> bool:
    return local in (stored, stored & ~mask)


def shows_more(mode: int, than: int) -> bool:
    """Whether the group or others may read or enter where `than` does not let them."""
    return bool(mode & ~than & 0o055)


def rights_of_intruders(mode: int, than: int) -> int:
    """All rights of the group, and of others, if they may enter a folder although `than` does not let them."""
    return (mode & ~than & 0o011) * 0o7  # spreads each execute bit over its three rights


def after_replacing(local: int, stored: int) -> int:
    """A file that a download replaces keeps its permissions, but for rights of the group and others that `stored` lacks."""
    return local & (stored | 0o700)


def after_mirroring(local: int, stored: int, *, is_folder: bool) -> int:
    """The permissions of an existing folder after any download, and of an existing file after `sync`. Whoever may read a
    file gets the stored right to execute it. For a folder, that right would open its files."""
    kept = local & stored
    may_execute = 0 if is_folder else stored & ((kept & 0o044) >> 2)
    return (stored & 0o700) | kept | may_execute


def is_read_only(folder: int) -> bool:
    return folder & 0o700 != 0o700


def needs_marker(permissions: int | None, *, is_empty: bool) -> bool:
    """For a folder that the bucket lacks."""
    return is_empty or (permissions is not None and is_private(permissions))


def marker_is_outdated(local: int, stored: int | None, mask: int) -> bool:
    """Whether the mode of a folder that the bucket has must be stored. `stored`: that of its marker, if it has one."""
    if stored is None:
        return is_private(local) and not is_unchanged(local, UNMARKED, mask)
    return not is_unchanged(local, stored, mask)
