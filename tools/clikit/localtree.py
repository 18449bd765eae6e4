"""Folders on this machine: reads one to store it, and writes objects into one without ever writing outside it.

A key is any string, so it is not always a safe path: `..`, empty parts, a leading `/` or a symbolic link in the folder
could all lead outside. Therefore every part of a path is opened relative to its parent, and links are not followed. A key
that cannot be a path below the folder is refused with Unmappable; it is never changed to fit. Nor does it replace
a file whose name the disk takes for the same (SPELLING-1).

When a folder is read, links in it are followed by default; `walk` detects loops.
"""

import errno
import os
import secrets
import stat
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self

from atoll.client.content.filenames import RESERVED, is_reserved
from atoll.client.content.partfiles import MAX_SEARCHED, is_temporary, remove_abandoned, temporary_name
from atoll.errors import Invalid
from tools.clikit.filetimes import set_modified
from tools.clikit.folders import Folder, Spellings, folded, is_link, refusal
from tools.clikit.permissions import after_replacing

NAME_MAX = 255
_RESERVED = "Windows allows no file called {!r}"
_FROM_DOWNLOAD = "remove it if a download without --links keep has made it, and otherwise rename it"
_ALIAS = "this disk takes {!r} for a name that is there in another spelling"
LINK_SUFFIX = ".rclonelink"
MAX_CLEANED = 4096
"""How many folders a tree remembers as free of abandoned temporary files."""


class Unmappable(Invalid):
    """A key that cannot become a file below the folder, or something in the folder that cannot become an object."""

    code = "Unmappable"

    def __init__(self, message: str, relative: str = "", *, is_folder: bool = False) -> None:
        """`relative`: the path below the folder. If it is a folder, the problem concerns everything below it.
        `is_folder`: it is known to be one."""
        super().__init__(message)
        self.relative = relative
        self.is_folder = is_folder


class FolderInTheWay(Unmappable):
    def __init__(self, name: str) -> None:
        super().__init__(f"a folder called {name!r} is in the way")


class Skipped(Unmappable):
    """A symbolic link that the user has asked to leave out. It is no failure."""


class LocalFile(NamedTuple):
    """A file, folder or kept link. `relative` is its path below the top, with `/`, and becomes the end of its key: that
    of a folder ends in `/` or is "", and that of a link in LINK_SUFFIX. `modified_ns` is in ns since 1970."""

    path: Path
    relative: str
    size: int
    modified_ns: int
    permissions: int | None = None
    target: bytes | None = None
    """Where a link leads."""
    is_linked: bool = False
    """For a folder: whether a link was followed to reach it."""

    @property
    def is_folder(self) -> bool:
        return not self.relative or self.relative.endswith("/")


def permissions_in(status: os.stat_result) -> int | None:
    return None if sys.platform == "win32" else status.st_mode & 0o777


LINKS = ("follow", "keep", "skip", "fail")
"""What `walk` can do with symbolic links: store their targets, store them, leave them out, or report each as not stored."""


def walk(root: Path, links: str = "follow") -> Iterator[LocalFile | Unmappable]:
    """A folder and all files and folders below it, ordered by the bytes of their keys. What cannot be stored is yielded
    as an Unmappable, not raised, and a link that is left out as Skipped.

    `links` is one of LINKS. A followed link is reported if its target is missing or contains the link. Temporary files
    of unfinished downloads are left out.
    """
    yield from _walk(root, "", (os.path.realpath(root),), links)


def _walk(folder: Path, before: str, real: tuple[str, ...], links: str) -> Iterator[LocalFile | Unmappable]:
    """Yield what `walk` yields for one folder. `before` is its path below the root: "" or ending in `/`. `real`
    holds the real path of this folder, and of each folder in which a link was followed to get here."""
    try:
        with os.scandir(folder) as found:
            entries = sorted(found, key=lambda entry: _place(entry, links))
        status = folder.stat()
    except OSError as problem:
        yield Unmappable(f"{folder}: {problem.strerror}", before.removesuffix("/"), is_folder=True)
        return
    yield LocalFile(folder, before, 0, status.st_mtime_ns, permissions_in(status), is_linked=len(real) > 1)
    for entry in entries:
        path, relative = folder / entry.name, before + entry.name
        if is_temporary(entry.name):
            continue
        if is_reserved(entry.name):  # made through WSL or a share; the path of `a.` would lead to `a`
            yield Unmappable(f"{folder}: {_RESERVED.format(entry.name)}", relative)
            continue
        try:
            if (linked := _is_link(entry)) and links != "follow":
                yield _unfollowed(path, relative, links)
                continue
            status = entry.stat()
        except OSError as problem:
            yield Unmappable(f"{path}: {_why_not(entry, problem)}", relative)
            continue
        if stat.S_ISREG(status.st_mode):
            if links == "keep" and relative.endswith(LINK_SUFFIX):
                yield Unmappable(
                    f"{path}: not stored, as it would come back as a link; {_FROM_DOWNLOAD}", relative
                )
            else:
                yield LocalFile(path, relative, status.st_size, status.st_mtime_ns, permissions_in(status))
        elif not stat.S_ISDIR(status.st_mode):
            yield Unmappable(f"{path}: neither file nor folder, not stored", relative)
        elif not linked:
            inner = (*real[:-1], os.path.join(real[-1], entry.name))
            yield from _walk(path, f"{before}{entry.name}/", inner, links)
        elif _contains(target := os.path.realpath(path), real):
            yield Unmappable(
                f"{path}: a loop: this link leads to {target}, which contains it; not stored without `--links keep`",
                relative,
                is_folder=True,
            )
        else:
            yield from _walk(path, f"{before}{entry.name}/", (*real, target), links)


def _is_link(entry: os.DirEntry[str]) -> bool:
    return is_link(entry.stat(follow_symlinks=False)) if sys.platform == "win32" else entry.is_symlink()


def _unfollowed(link: Path, relative: str, links: str) -> LocalFile | Unmappable:
    if links != "keep":
        return (Skipped if links == "skip" else Unmappable)(f"{link}: a symbolic link, not stored", relative)
    target = os.fsencode(os.readlink(link))
    return LocalFile(link, relative + LINK_SUFFIX, len(target), link.lstat().st_mtime_ns, target=target)


def _place(entry: os.DirEntry[str], links: str) -> bytes:
    """The sort key of an entry. The keys below a folder continue with `/`, so that is added to a folder's name."""
    try:
        if links == "keep" and _is_link(entry):
            return os.fsencode(entry.name + LINK_SUFFIX)
        folder = entry.is_dir(follow_symlinks=links == "follow")
    except OSError:
        folder = False
    return os.fsencode(entry.name) + b"/" * folder


def _why_not(entry: os.DirEntry[str], problem: OSError) -> str:
    """Why an entry of a folder could not be read."""
    if problem.errno == errno.ELOOP:
        return "a loop: this link leads back to itself; not stored"
    if problem.errno == errno.ENOENT and entry.is_symlink():
        return (
            f"a link to {os.readlink(entry.path)}, which does not exist; add `--links keep` or `--links skip`"
        )
    return str(problem.strerror)


def _contains(folder: str, paths: tuple[str, ...]) -> bool:
    """Whether any of `paths` is `folder` or is below it. All must be real paths."""
    return any(Path(path).is_relative_to(folder) for path in paths)


def parts_of(relative: str) -> list[str]:
    """Split the end of a key into the parts of a path below the folder. Raises Unmappable with the reason if it cannot be a
    path."""
    parts = relative.split("/")
    for part in parts:
        if part in ("", ".", ".."):
            why = "an empty name" if not part else f"a name {part!r}"
            raise Unmappable(f"it contains {why}, which no file can have")
        if "\0" in part:
            raise Unmappable("it contains a NUL character")
        try:
            if len(part if part.isascii() else os.fsencode(part)) > NAME_MAX:
                raise Unmappable(f"a name in it is longer than {NAME_MAX} bytes")
        except UnicodeEncodeError:
            raise Unmappable("this locale cannot encode it, but a UTF-8 locale can") from None
        if is_reserved(part):
            raise Unmappable(_RESERVED.format(part))
    return parts


def clash(root: Path, relative: str, spellings: Spellings) -> str | None:
    """Why this system or disk cannot have a path below `root`; None if it can. Follows links."""
    try:
        parts, folder = parts_of(relative.removesuffix("/")), Folder(str(root))
    except Unmappable as why:
        return str(why)
    with suppress(OSError):
        for part in parts:
            with spellings.lock(folder):
                if spellings.is_alias(folder, part):
                    return _ALIAS.format(part)
            folder = Folder(folder.at(part))
    return None


@contextmanager
def _creating(
    folder: Folder, name: str, spellings: Spellings | None, *, is_folder: bool = False
) -> Iterator[None]:
    """Around the call that creates or replaces `name`: raise Unmappable, and leave nothing, if it breaks SPELLING-1
    or the disk refuses the name."""
    if spellings is None:
        yield
        return
    with spellings.lock(folder):
        if spellings.is_alias(folder, name):
            raise Unmappable(_ALIAS.format(name))
        try:
            yield
        except OSError:
            if why := refusal(folder, name):
                raise Unmappable(why) from None
            raise
        if spellings.was_altered(folder, name):
            (os.rmdir if is_folder else os.unlink)(folder.at(name), dir_fd=folder.fd)
            raise Unmappable(f"this disk would change the spelling of {name!r}")
        known = spellings.known(folder.path)
        if is_folder or known.complete:
            known.add(name)


class Shadows:
    """Finds keys below another key: `a/b` cannot be a file if `a` is one.

    Keys must come in the order of a listing. Memory is bounded by the length of one key.
    """

    def __init__(self) -> None:
        self._above: list[str] = []

    def above(self, key: str) -> list[str]:
        """The earlier keys that would have to be folders for this one, the shortest first."""
        while self._above and not key.startswith(self._above[-1]):
            self._above.pop()
        files = [above for above in self._above if key.startswith(above + "/")]
        self._above.append(key)
        return files

    def check(self, key: str, *, is_empty: bool = False) -> None:
        """Raise Unmappable if an earlier object with content would have to be a folder for this one."""
        files = self.above(key)
        if is_empty:
            self._above.pop()
        if files:
            raise Unmappable(f"its folder would have the same name as the object {files[0]!r}")


class _OpenFolder(NamedTuple):
    path: str
    """Relative to the tree."""
    whole_path: str
    status: os.stat_result
    fd: int


class LocalTree:
    """A folder to write files into. It is created by `make` or with the first file. Links in it are never followed.

    The methods take a path below the folder as `parts`, the list of its names that `parts_of` returns; they do not
    check the names again. Thread-safe, as every call has a descriptor of its own.
    """

    def __init__(
        self, root: Path, *, exact: bool = True, on_shadowed: Callable[[str], None] | None = None
    ) -> None:
        """Remember the folder's path, without creating or opening it. `root` itself may be a link. Without `exact`,
        the user has named a single file, so SPELLING-1 does not apply to it. With `on_shadowed`, a folder replaces an
        empty file, whose path is then passed to that function."""
        self._exact = exact
        self._on_shadowed = on_shadowed
        self._clean: set[str] = set()
        """The paths of folders that have no abandoned temporary files."""
        self.spellings = Spellings()
        self._path = root
        self._lock = threading.Lock()
        self._root: int | None = None
        self._last: _OpenFolder | None = None
        """Where the last file was created. Most files follow one in the same folder."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the descriptors that were opened."""
        if self._root is not None:
            os.close(self._root)
        self._remember(None)

    def make(self) -> int | None:
        """Create the folder unless it exists, and return its descriptor (None on Windows), which the caller must not
        close. Raises Invalid if something else has its name. Idempotent."""
        with self._lock:
            if self._root is None:
                try:
                    self._path.mkdir(parents=True, exist_ok=True)
                    if sys.platform != "win32":
                        self._root = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
                except FileExistsError, NotADirectoryError:
                    raise Invalid(f"{self._path} cannot be a folder: a file has that name") from None
            return self._root

    def create(self, parts: list[str], permissions: int | None = None) -> PartFile:
        """Start writing the file with the path `parts`, under a temporary name, and create the folders above it. Raises
        Unmappable if something else is in the way."""
        folder = self._open_for_file(parts[:-1])
        try:
            if folder.path not in self._clean:
                self._remove_abandoned(folder)
            return PartFile(folder, parts[-1], self.spellings if self._exact else None, permissions)
        except OSError as problem:
            folder.close()
            where = str(self._path.joinpath(*parts))  # not the temporary name
            raise OSError(problem.errno, problem.strerror, where) from None
        except BaseException:
            folder.close()
            raise

    def _remove_abandoned(self, folder: Folder) -> None:
        self._note_clean(folder.path)
        # It is opened anew, because copies of a descriptor share their position in a listing.
        with suppress(OSError), closing(folder.enter(os.curdir)) as own:
            remove_abandoned(own.path if own.fd is None else own.fd, None if self._exact else MAX_SEARCHED)

    def _note_clean(self, path: str) -> None:
        if len(self._clean) >= MAX_CLEANED:
            self._clean.clear()
        self._clean.add(path)

    def make_link(self, parts: list[str], target: bytes) -> None:
        """Create or replace a symbolic link. Raises Unmappable if anything else has its name."""
        if not target or b"\0" in target:
            raise Unmappable("no link can have its content as a target")
        name = parts[-1]
        with closing(self.open_folder(parts[:-1])) as folder, _creating(folder, name, self.spellings):
            if (old := folder.status(name)) and not is_link(old):
                raise Unmappable(f"a file or folder called {name!r} is in the way of this link")
            if old:
                os.unlink(folder.at(name), dir_fd=folder.fd)
            os.symlink(os.fsdecode(target), folder.at(name), dir_fd=folder.fd)

    def status(self, parts: list[str]) -> os.stat_result | None:
        """Of what is listed under exactly this path, and is reached through no link. Raises OSError or Unmappable."""
        if not self._path.joinpath(*parts).exists(follow_symlinks=False):  # quicker, and creates no folder
            return None
        if why := clash(self._path, "/".join(parts), self.spellings):
            raise Unmappable(why)
        with self._above(parts) as folder:
            return folder.status(parts[-1])

    def read(self, parts: list[str]) -> BinaryIO:
        with self._above(parts) as folder:
            flags = os.O_RDONLY if sys.platform == "win32" else os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            return os.fdopen(os.open(folder.at(parts[-1]), flags, dir_fd=folder.fd), "rb")

    def remove(self, parts: list[str]) -> None:
        """Remove the file or link at `parts`. Raises Unmappable if the path leads through a link or a file. Raises
        FileNotFoundError if it does not exist."""
        with self._above(parts) as folder:
            os.unlink(folder.at(parts[-1]), dir_fd=folder.fd)
            self.spellings.forget(folder, parts[-1])

    def remove_empty(self, parts: list[str]) -> None:
        """Remove the folder at `parts` if it is empty."""
        with suppress(Unmappable, OSError), self._above(parts) as folder:
            os.rmdir(folder.at(parts[-1]), dir_fd=folder.fd)
            self.spellings.forget(folder, parts[-1])

    def set_time(self, parts: list[str], modified: int) -> None:
        """Set the modification time of the file at `parts` (ns since 1970). Raises Unmappable if the path leads through
        a link or a file. A missing file, or a failure to store the time, is ignored; a missing folder above the file
        raises FileNotFoundError."""
        with (
            self._above(parts) as folder,
            suppress(OSError, OverflowError),
        ):  # some file systems cannot store it
            if folder.fd is not None:
                os.utime(parts[-1], ns=(modified, modified), dir_fd=folder.fd, follow_symlinks=False)
            elif not is_link(os.lstat(path := folder.at(parts[-1]))):
                set_modified(path, modified)

    def set_permissions(self, parts: list[str], permissions: int) -> None:
        """Raises OSError or Unmappable if `parts` is a link or leads through one. Not for Windows."""
        parts = parts or [os.curdir]
        with self._above(parts) as folder:
            handle = os.open(parts[-1], os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder.fd)
            try:
                os.fchmod(handle, permissions)
            finally:
                os.close(handle)

    def respell(self, above: str, wanted: Mapping[str, str], may_rename: Callable[[str], bool]) -> None:
        """Rename the entries of a folder that the disk takes for a wanted name. `above` is the folder's path: "" or ending
        in `/`. `wanted` has the names by their `folded` form. `may_rename` gets the path of an entry."""
        self.spellings.known.cache_clear()
        with closing(self.open_folder(above.split("/")[:-1], make=False)) as folder:
            listed, renamed = set(folder.names()), {}
            for old in listed:
                new = wanted.get(folded(old), old)
                if new not in listed and folder.status(new) and may_rename(above + old):
                    folder.rename(old, new)
                    renamed[old] = new
            # On FAT, Linux ignores a rename that changes only the case, so go through a third name. That must not look
            # like a temporary file, or `walk` would hide the file after a crash.
            for old in renamed.keys() & folder.names():
                folder.rename(old, third := f"atoll-renaming-{secrets.token_hex(8)}")
                folder.rename(third, renamed[old])

    @contextmanager
    def _above(self, parts: list[str]) -> Iterator[Folder]:
        """The existing folder that has the file or folder at `parts`."""
        folder = self.open_folder(parts[:-1], make=False)
        try:
            yield folder
        finally:
            folder.close()

    def _open_for_file(self, parts: list[str]) -> Folder:
        """Like `open_folder`, but opens nothing if the path still leads to the last folder, and through no link."""
        path = "/".join(parts)
        parents = ("/".join(parts[:depth]) for depth in range(1, len(parts)))
        with self._lock, suppress(OSError):
            last = self._last
            if (
                last
                and last.path == path
                and not any(is_link(os.lstat(above, dir_fd=self._root)) for above in parents)
                and os.path.samestat(last.status, os.lstat(path, dir_fd=self._root))
            ):
                return Folder(last.whole_path, os.dup(last.fd))
        folder = self.open_folder(parts)
        if parts and folder.fd is not None:
            with suppress(OSError):
                status = os.fstat(folder.fd)
                self._remember(_OpenFolder(path, folder.path, status, os.dup(folder.fd)))
        return folder

    def _remember(self, folder: _OpenFolder | None) -> None:
        with self._lock:
            before, self._last = self._last, folder
        if before:
            os.close(before.fd)

    def open_folder(self, parts: list[str], *, make: bool = True) -> Folder:
        """Open the folder at `parts`, which the caller must close. With `make`, missing
        folders are created; the root is created in any case. Raises Unmappable if a file or a link is in the way."""
        root = self.make()
        folder = Folder(str(self._path), None if root is None else os.dup(root))
        try:
            for part in parts:
                inner = self._make_in(folder, part) if make else folder.enter(part)
                folder.close()
                folder = inner
        except OSError as problem:
            folder.close()
            if problem.errno in (errno.ENOTDIR, errno.ELOOP):
                raise Unmappable("a file or a link is where a folder is needed") from None
            raise OSError(problem.errno, problem.strerror, str(self._path.joinpath(*parts))) from None
        except Unmappable:
            folder.close()
            raise
        return folder

    def _make_in(self, folder: Folder, name: str) -> Folder:
        if name in self.spellings.known(folder.path):
            with suppress(FileNotFoundError, NotADirectoryError):
                return folder.enter(name)
        with _creating(folder, name, self.spellings, is_folder=True), suppress(FileExistsError):
            if (
                self._on_shadowed
                and (old := folder.status(name))
                and stat.S_ISREG(old.st_mode)
                and not old.st_size
            ):
                os.unlink(folder.at(name), dir_fd=folder.fd)
                self._on_shadowed(Path(folder.path, name).relative_to(self._path).as_posix())
            os.mkdir(folder.at(name), dir_fd=folder.fd)
            self._note_clean(os.path.join(folder.path, name))
        return folder.enter(name)


class PartFile:
    """A file with a temporary name until `commit` renames it or `discard` removes it.

    It has `permissions` within the umask from the start. If it will replace a file, it gets that file's owner if that
    is permitted, and its mode, without the rights of the group and others that `permissions` lack.
    """

    def __init__(
        self,
        folder: Folder | int,
        name: str,
        spellings: Spellings | None = None,
        permissions: int | None = None,
    ) -> None:
        """Create the temporary file in `folder`, which may be a descriptor. Takes ownership of it, but only if no error
        is raised. Raises Unmappable if `name` is a folder, a device, a pipe, a socket, or by `spellings` an alias."""
        folder = Folder("", folder) if isinstance(folder, int) else folder
        self._name = name
        self._spellings = spellings
        self._part = folder.at(temporary_name())
        before = _file_before(folder, name)
        if before is not None and spellings is not None:
            with spellings.lock(folder):  # saves the download; `commit` checks again
                if spellings.is_alias(folder, name):
                    raise Unmappable(_ALIAS.format(name))
        if before is None and RESERVED.search(name) and (why := refusal(folder, name)):
            raise Unmappable(why)  # saves the download, too
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL  # which follows no link
        # On Windows, permissions would only make the file read-only, and then it could not be replaced.
        fresh = 0o666 if permissions is None or sys.platform == "win32" else permissions
        handle = os.open(self._part, flags, fresh if before is None else 0o600, dir_fd=folder.fd)
        if sys.platform != "win32" and before is not None:
            with suppress(OSError):
                os.fchown(handle, before.st_uid, before.st_gid)
            with suppress(OSError):  # some file systems have no modes
                os.fchmod(
                    handle, after_replacing(before.st_mode, 0o777 if permissions is None else permissions)
                )
        self._folder = folder
        self._open = True
        self.file: BinaryIO = os.fdopen(handle, "wb", buffering=0)

    def commit(self, modified_ns: int | None = None) -> None:
        """Rename the file to its final name, and replace a file or link there. `modified_ns`: its modification time;
        None: now.

        Raises Unmappable if a folder has that name, or by SPELLING-1. After a failure the temporary file is removed.
        Nothing is synced to disk.
        """
        folder = self._folder
        try:
            if folder.fd is None:
                self.file.close()  # Windows sets times only by path
            if modified_ns is not None:
                set_modified(self._part if self.file.closed else self.file.fileno(), modified_ns)
            self.file.close()
            with _creating(folder, self._name, self._spellings):
                os.replace(self._part, folder.at(self._name), src_dir_fd=folder.fd, dst_dir_fd=folder.fd)
        except Unmappable:
            self.discard()
            raise
        except OSError as problem:
            self.discard()
            if problem.errno in (errno.EISDIR, errno.ENOTEMPTY, errno.EEXIST):
                raise FolderInTheWay(self._name) from None
            raise
        self._close()

    def discard(self) -> None:
        """Remove the file. Idempotent, and does nothing after `commit`."""
        if self._open:
            with suppress(OSError):
                self.file.close()
            with suppress(OSError):
                os.unlink(self._part, dir_fd=self._folder.fd)
            self._close()

    def _close(self) -> None:
        """Close the folder's descriptor, and make later calls of `discard` do nothing."""
        self._open = False
        self._folder.close()


def _file_before(folder: Folder, name: str) -> os.stat_result | None:
    """The status of the regular file `name` in `folder`; None if there is none or it is a link.
    Raises Unmappable for a folder, and for a device, a pipe or a socket, which a rename would destroy."""
    if (found := folder.status(name)) is None:
        return None
    if stat.S_ISREG(found.st_mode):
        return found
    if stat.S_ISDIR(found.st_mode):
        raise FolderInTheWay(name)
    if stat.S_ISLNK(found.st_mode):
        return None
    raise Unmappable(f"{name!r} is a device, a pipe or a socket there")
