"""Writes objects into a folder as files, folders and symbolic links. All commands that download a tree use this.

An empty object whose key ends in `/` is a folder's *marker*, as with s3fs. An object whose key ends in LINK_SUFFIX holds
the target of a link, as with rclone.

TREE-3  A folder gets its stored mode before anything is written into it. Only its owner's rights wait until the end.
    If a folder cannot be made private, the files that are written below it are.
TREE-4  Links are made only on request, after everything else, and never in place of a file or folder. Nothing is written
    through a link (`localtree`).
TREE-5  A folder wins over an empty object or file of its name. That is named once, and is no failure.
"""

import io
import os
import stat
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self

from atoll.errors import Denied
from peer.base.filetimes import TOP_MARKER, modified_ns, permissions_of
from tools.clikit.localtree import (
    LINK_SUFFIX,
    FolderInTheWay,
    LocalTree,
    Unmappable,
    parts_of,
    permissions_in,
)
from tools.clikit.permissions import (
    after_mirroring,
    after_replacing,
    is_read_only,
    rights_of_intruders,
    shows_more,
)

MAX_LINK_BYTES = 4095


class Kind(Enum):
    FILE = auto()
    FOLDER = auto()
    LINK = auto()


class Destination(NamedTuple):
    """What an object becomes, and where. The top of the tree has no `parts`."""

    kind: Kind
    parts: list[str]


def key_in(prefix: str, name: str) -> str:
    """The key for a path below a tree's top. The path of the top itself is ""."""
    return prefix + name or TOP_MARKER


def name_in(prefix: str, key: str) -> str:
    return "" if key == key_in(prefix, "") else key[len(prefix) :]


def top_first[T](
    prefix: str, listing: Callable[[str], Iterable[T]], key_of: Callable[[T], str]
) -> Iterator[T]:
    """List the objects of a tree in the order of their paths, in which TOP_MARKER comes first."""
    if not prefix:
        with suppress(Denied):  # a policy may allow only some prefixes
            yield from (one for one in islice(listing(TOP_MARKER), 1) if key_of(one) == TOP_MARKER)
    yield from (one for one in listing(prefix) if prefix or key_of(one) != TOP_MARKER)


def is_marker(name: str, size: int | None) -> bool:
    return size == 0 and (not name or name.endswith("/"))


def shadow_notice(path: str) -> str:
    return f"{path} is both a folder and an empty file or object; the folder is used"


def links_last[J, R](
    jobs: Iterable[J], is_link: Callable[[J], bool], run: Callable[[Iterable[J]], Generator[R]]
) -> Generator[R]:
    """Run the jobs in two turns (TREE-4)."""
    links: list[J] = []

    def others() -> Iterator[J]:
        for job in jobs:
            if is_link(job):
                links.append(job)
            else:
                yield job

    yield from run(others())
    if links:
        yield from run(links)


class TreeWriter:
    """Thread-safe. Leaving it finishes the modes of folders, and names the new links that lead out of the tree."""

    def __init__(
        self, root: Path, say: Callable[[str], None], *, keeps_links: bool = False, is_one_file: bool = False
    ) -> None:
        """`is_one_file`: the user has named a single file in `root`."""
        self.tree = LocalTree(root, exact=not is_one_file, on_shadowed=self.note_shadowed)
        self.keeps_links = keeps_links
        self._root = root
        self._has_existed = os.path.lexists(root)
        self._say = say
        self._lock = threading.Lock()
        self._said: set[str] = set()
        self._read_only: dict[tuple[str, ...], int] = {}
        """The folders that are writable only for now, with their final modes."""
        self._withheld: dict[tuple[str, ...], int] = {}
        """The folders that could not be made private, with the rights that their files must lack."""
        self._links: list[Path] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self.tree:
            for parts in sorted(self._read_only, reverse=True):
                with suppress(OSError, Unmappable):  # it was removed or replaced
                    self.tree.set_permissions(list(parts), self._read_only[parts])
        top = os.path.realpath(self._root)
        for link in self._links:  # only now, since a link may lead through later ones
            if not Path(target := os.path.realpath(link)).is_relative_to(top):
                self._say(
                    f"the link {link} leads out of the tree; an upload without --links keep would store {target}"
                )

    def place_of(self, name: str, size: int | None) -> Destination:
        """`name`: the object's path below the top. Raises Unmappable if it cannot be written."""
        if is_marker(name, size):
            return Destination(Kind.FOLDER, parts_of(name[:-1]) if name else [])
        if not self.is_link(name):
            return Destination(Kind.FILE, parts_of(name))
        if not 0 < (size or 0) <= MAX_LINK_BYTES:
            raise Unmappable("it is empty or too large for a link")
        return Destination(Kind.LINK, parts_of(name.removesuffix(LINK_SUFFIX)))

    def is_link(self, name: str) -> bool:
        return self.keeps_links and name.endswith(LINK_SUFFIX)

    # --- folders

    def prepare_folder(self, parts: list[str], metadata: Mapping[str, str]) -> None:
        """Call it before any thread writes into the folder (TREE-3). `write_folder` reports the errors."""
        with suppress(OSError, Unmappable):
            self.write_folder(parts, metadata)

    def write_folder(self, parts: list[str], metadata: Mapping[str, str]) -> None:
        """Make the folder of a marker with this metadata, or update its mode."""
        stored = permissions_of(metadata, is_folder=True)
        with closing(self.tree.open_folder(parts)) as folder:
            if stored is None or folder.fd is None:
                return
            mode = stat.S_IMODE(os.fstat(folder.fd).st_mode)
            wanted = self.folder_mode(parts, self._read_only.get(tuple(parts), mode), stored)
            self._set_mode(parts, folder.fd, mode, wanted)
            if shows_more(actual := os.fstat(folder.fd).st_mode, than=stored):
                self._withheld[tuple(parts)] = rights_of_intruders(actual, than=stored)
                path = self._root.joinpath(*parts)
                self._say_once(f"warning: {path} could not be made private (mode {stored:03o})")
            elif self._has_existed and not parts and shows_more(mode, than=wanted):
                self._say_once(f"{self._root} is now private (mode {wanted:03o}), as the stored folder is")

    def folder_mode(self, parts: list[str], mode: int, stored: int) -> int:
        """The mode that a folder gets. A top that was there already may be used for other things."""
        if self._has_existed and not parts:
            if mode & stat.S_ISVTX and mode & stat.S_IWOTH:  # such as /tmp
                return mode
            stored = (stored & 0o077) | (mode & 0o700)
        return (mode & ~0o777) | after_mirroring(mode & 0o777, stored, is_folder=True)

    def make_writable(self, parts: list[str]) -> None:
        """Let the owner change a read-only folder until the end."""
        with suppress(OSError, Unmappable), closing(self.tree.open_folder(parts, make=False)) as folder:
            if folder.fd is not None and is_read_only(mode := stat.S_IMODE(os.fstat(folder.fd).st_mode)):
                self._set_mode(parts, folder.fd, mode, mode)

    def _set_mode(self, parts: list[str], descriptor: int, mode: int, wanted: int) -> None:
        if is_read_only(wanted):
            self._read_only[tuple(parts)] = wanted
        if wanted | 0o700 != mode:
            with suppress(OSError):  # it is another user's, or the disk has no modes
                os.fchmod(descriptor, wanted | 0o700)

    def note_shadowed(self, path: str) -> None:
        self._say_once(shadow_notice(path))

    def note_if_shadowed(self, error: Exception | None, name: str, size: int | None) -> bool:
        """Whether an object was not written only because a folder has won (TREE-5). If so, it is named."""
        if is_shadowed := isinstance(error, FolderInTheWay) and size == 0:
            self.note_shadowed(name)
        return is_shadowed

    # --- files and links

    def withheld(self, parts: list[str]) -> int:
        """The rights that a file must lack, because a folder above it lets in more users than the stored one (TREE-3)."""
        if not self._withheld:
            return 0
        rights = 0
        for depth in range(len(parts)):
            rights |= self._withheld.get(tuple(parts[:depth]), 0)
        return rights

    @contextmanager
    def writing(self, place: Destination, metadata: Mapping[str, str], stored_s: int) -> Iterator[BinaryIO]:
        """A file for the object's bytes. Unless the block raises, they then appear at the place, with the object's time.
        `stored_s`: when the object was stored."""
        if place.kind is Kind.LINK:
            yield (target := io.BytesIO())
            self.tree.make_link(place.parts, target.getvalue())
            self._links.append(self._root.joinpath(*place.parts))
            return
        permissions = permissions_of(metadata)
        if withheld := self.withheld(place.parts):
            permissions = (0o666 if permissions is None else permissions) & ~withheld
        temporary = self.tree.create(place.parts, permissions)
        try:
            yield temporary.file
            temporary.commit(modified_ns(metadata, stored_s * 10**9))
        finally:
            temporary.discard()

    def keep_if_same(
        self, place: Destination, size: int, metadata: Mapping[str, str], stored_s: int, is_same: Callable[[BinaryIO], bool]
    ) -> bool:  # fmt: skip
        """Return whether the file or link is there already. If so, a file gets the time and mode that writing would give."""
        with suppress(OSError, Unmappable):
            status = None if place.kind is Kind.FOLDER else self.tree.status(place.parts)
            if status is None or status.st_size != size:
                return False
            if place.kind is Kind.LINK:
                return is_same(io.BytesIO(os.fsencode(os.readlink(self._root.joinpath(*place.parts)))))
            if not stat.S_ISREG(status.st_mode):
                return False
            with self.tree.read(place.parts) as file:
                if not is_same(file):
                    return False
            if status.st_mtime_ns != (time_ns := modified_ns(metadata, stored_s * 10**9)):
                self.tree.set_time(place.parts, time_ns)
            local, stored = permissions_in(status), permissions_of(metadata)
            if local is not None and stored is not None and after_replacing(local, stored) != local:
                self.tree.set_permissions(place.parts, after_replacing(local, stored))
            return True
        return False

    def _say_once(self, text: str) -> None:
        with self._lock:
            is_new = text not in self._said
            self._said.add(text)
        if is_new:
            self._say(text)
