"""Finds the differences between two trees of files and objects in one pass over both, in bounded memory. No I/O here."""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, pairwise
from typing import NamedTuple
from unicodedata import normalize

from atoll.client.model import ObjectInfo
from tools.clikit.folders import folded
from tools.clikit.localtree import LINK_SUFFIX, LocalFile, Unmappable
from tools.clikit.tree_writer import is_marker


class Entry(NamedTuple):
    """A file, folder, link or object, with the name that it has on both sides."""

    name: str
    """The path below the tree, with `/`. That of a folder ends in `/`, and that of the top is ""."""
    size: int
    modified_ns: int
    """When the file was modified, in ns since 1970. For an object, the file's time in its metadata, or else when it was
    stored."""
    origin: LocalFile | ObjectInfo | None
    """None for a folder in a bucket that has no marker."""
    permissions: int | None = None
    precision_ns: int | None = 1
    """The precision of the time in an object's metadata; None if it has none. A file's precision depends on its disk, which
    is probed only if it matters."""
    is_link: bool = False
    is_empty: bool = False
    """For a folder, once `noting_empty` has seen it."""
    is_shadowed: bool = False
    """Whether this is an empty object with the name of a folder (TREE-5)."""

    @property
    def place(self) -> bytes:
        """The name as bytes, by which both trees are sorted."""
        return self.name.encode("utf-8", sys.getfilesystemencodeerrors())

    @property
    def path(self) -> str:
        """The name on a disk."""
        return self.name.removesuffix(LINK_SUFFIX) if self.is_link else self.name

    @property
    def is_folder(self) -> bool:
        return not self.size and is_marker(self.name, self.size)


def noting_empty(entries: Iterable[Entry]) -> Iterator[Entry]:
    for entry, following in pairwise(chain(entries, [None])):
        assert entry is not None
        is_empty = entry.is_folder and not (following and following.name.startswith(entry.name))
        yield entry._replace(is_empty=True) if is_empty else entry


class Accents:
    """Finds the names in one folder that differ only in how their accents are encoded. Names must come in order."""

    def __init__(self) -> None:
        self._folders: list[tuple[str, dict[str, tuple[str, bool]]]] = []

    def twin_of(self, path: str, is_new: bool) -> str | None:
        """An earlier path that looks the same, if it or this one `is_new`."""
        folder, slash, name = path.removesuffix("/").rpartition("/")
        if name.isascii():
            return None
        folder += slash
        while self._folders and not folder.startswith(self._folders[-1][0]):
            self._folders.pop()
        if not self._folders or self._folders[-1][0] != folder:
            self._folders.append((folder, {}))
        twin, is_twin_new = self._folders[-1][1].setdefault(normalize("NFC", name), (path, is_new))
        return twin if twin.removesuffix("/") != path.removesuffix("/") and (is_new or is_twin_new) else None


class Protected:
    """Names that must stay as they are at the target, as one side has something there that is skipped or unreadable."""

    def __init__(self) -> None:
        self._names: deque[bytes] = deque()

    def add(self, relative: str) -> None:
        """Keep this name and everything below it; "" keeps everything."""
        self._names.append(relative.encode("utf-8", sys.getfilesystemencodeerrors()))

    def covers(self, place: bytes) -> bool:
        """Whether the name `place` (an `Entry.place`) must be kept. Call it with names in ascending order: it forgets
        protected names that it has passed."""
        while self._names and self._names[0] and self._names[0] + b"0" <= place:  # `0` follows `/`
            self._names.popleft()
        return bool(self._names) and any(
            not name or place == name or place.startswith(name + b"/") for name in self._names
        )


def look_alikes(paths: Iterable[str]) -> dict[str, set[str]]:
    """Find the files and folders whose names a disk may confuse with others in their folder. Maps the path of each to all
    those names. `paths` must be sorted; only the names in the folders above the current one are kept in memory."""
    found: dict[str, set[str]] = {}
    above: list[tuple[str, dict[str, str]]] = []
    for path in paths:
        folder = ""
        for depth, name in enumerate(path.removesuffix("/").split("/")):
            if depth == len(above) or above[depth][0] != folder:
                above[depth:] = [(folder, {})]
            if (first := above[depth][1].setdefault(folded(name), name)) != name:
                found[folder + name] = found.setdefault(folder + first, {first})
                found[folder + name].add(name)
            folder += f"{name}/"
    return found


def readable(entries: Iterable[Entry | Unmappable], refused: Callable[[Unmappable], None]) -> Iterator[Entry]:
    """Yield each Entry, and pass each Unmappable to `refused`."""
    for entry in entries:
        if isinstance(entry, Unmappable):
            refused(entry)
        else:
            yield entry


def pairs(source: Iterable[Entry], target: Iterable[Entry]) -> Iterator[tuple[Entry | None, Entry | None]]:
    """Yield each name once, with the entry of each side; None where a side lacks it. Both must be ordered by
    `Entry.place`."""
    sides = (((entry.place, entry) for entry in side) for side in (source, target))
    return (both for _, both in merged(*sides))


def merged[K: (str, bytes), L, R](
    left: Iterable[tuple[K, L]], right: Iterable[tuple[K, R]]
) -> Iterator[tuple[K, tuple[L | None, R | None]]]:
    """Merge two sequences that are ordered by key. Yields each key with both values, None where a side lacks it."""
    lefts, rights = iter(left), iter(right)
    one, other = next(lefts, None), next(rights, None)
    while one is not None or other is not None:
        if other is None or (one is not None and one[0] < other[0]):
            assert one is not None
            yield one[0], (one[1], None)
            one = next(lefts, None)
        elif one is None or other[0] < one[0]:
            yield other[0], (None, other[1])
            other = next(rights, None)
        else:
            yield one[0], (one[1], other[1])
            one, other = next(lefts, None), next(rights, None)
