"""The directions of `atoll sync`: from a folder into a bucket, from a bucket into a folder, and between places in
buckets."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import accumulate
from pathlib import Path
from typing import Generic, Self, TypeVar

from peer.base.filetimes import MTIME, modified_ns, with_time
from peer.base.system import is_dir
from peer.client.model import ObjectInfo
from peer.client.protocol.wire import quote_key
from peer.client.sync import Client
from peer.errors import AtollError, Invalid, NotFound
from tools.cli.data.get import Fetch, fetch
from tools.cli.data.places import Below
from tools.cli.data.put import Manner, Upload, store
from tools.clikit.differences import Entry, look_alikes
from tools.clikit.folders import Folder, Spellings, file_system, folded, refusal
from tools.clikit.localtree import LocalFile, LocalTree, Shadows, Unmappable, clash, parts_of, walk
from tools.clikit.progress import Transfers

From = TypeVar("From", Path, Below)
To = TypeVar("To", Path, Below)

_PLAIN = Manner(content_type=None, metadata={}, headers={}, tags={}, if_match=None, if_none_match=None)
_ALIKE = ("e", "E", "e.", "e ", "\u00e9", "e\u0301")
"""A disk that keeps these names apart confuses no others."""
FAT_MAX_BYTES = 2**32 - 1


class Way(ABC, Generic[From, To]):
    """One direction: reads both sides and changes the target. `move` and `remove` may be called from many threads."""

    action: str
    """What is done to an entry, as in "store"."""
    verb: str
    """The past tense of `action`, as in "stored"."""
    noun: str
    """What an entry of the target is called: "file" or "object"."""

    def __init__(self, client: Client, origin: From, destination: To, links: str) -> None:
        """`links`: the value of --links, for listing a folder."""
        self.origin: From = origin
        self.destination: To = destination
        self._client = client
        self._links = links
        self._spellings = Spellings()

    def __enter__(self) -> Self:
        """Begin a run. Raises OSError if the source is a local folder that cannot be read."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close what the run has opened. The client stays open."""

    @abstractmethod
    def source(self) -> Iterator[Entry | Unmappable]:
        """The entries of the source, ordered by `Entry.place`. What cannot be read, or cannot exist at the target, is
        an Unmappable with the reason."""

    @abstractmethod
    def target(self) -> Iterator[Entry]:
        """The entries of the target, ordered by `Entry.place`. What cannot be listed in a local folder is left out."""

    def has_folder(self, mark: Entry) -> bool:
        """Whether the entry is an object that stands for a folder, and this folder exists on this machine. Always False
        between buckets."""
        return _is_mark(mark) and any(
            isinstance(side, Path)
            and not clash(side, mark.name, self._spellings)
            and is_dir(side / mark.name)
            for side in (self.origin, self.destination)
        )

    def why_kept(self, old: Entry) -> str | None:
        """Why an entry that the source lacks must not be deleted: the source is a folder that could not have it."""
        return None

    def same_bytes(self, new: Entry, old: Entry, *, download: bool = False) -> bool | None:
        """Whether both have the same content. If the ETag cannot tell, the result is None, or with `download` the object
        is read, which may raise KeyNeeded. Between buckets, different ETags count as different content."""
        other, stored = (
            (new.origin, old.origin) if isinstance(old.origin, ObjectInfo) else (old.origin, new.origin)
        )
        assert isinstance(stored, ObjectInfo), "at most one side is a folder"
        if not isinstance(other, LocalFile):
            return other.etag == stored.etag  # if the ETags differ, a copy is cheap enough
        same = self._client.same_bytes(other.path, stored)
        if same is not None or not download:
            return same
        with other.path.open("rb") as file, self._client.get(stored.bucket, stored.key) as blocks:
            return all(file.read(len(block)) == block for block in blocks) and not file.read(1)

    def adopt(self, new: Entry, old: Entry) -> None:
        """Give the target's entry `old` the modification time of the source's entry `new`, as both have the same
        content. Failures are ignored. Does nothing between buckets."""

    def make_room(self, names: Sequence[str], leaves_out: Callable[[str], bool]) -> None:
        """Remove the empty local folders that are in the way of these entries, unless they are excluded."""

    @abstractmethod
    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Copy the entry to the target; the source keeps it. Raises Unmappable if something in a target folder is in
        the way."""

    @abstractmethod
    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Remove entries from the target. Returns the error of each, None if there was none. Raises AtollError if a
        request fails as a whole; some entries may be gone then."""


def objects_below(client: Client, place: Below) -> Iterator[Entry]:
    """The objects of a place, each named by its key without the prefix. An object whose key is the prefix itself is
    left out."""
    for info in client.list(place.bucket, place.prefix, metadata=True):
        name = info.key[len(place.prefix) :]
        if name:  # an object without a rest stands for the folder itself
            stored_ns = int(info.modified.timestamp()) * 10**9  # whole seconds, as `get` receives it
            yield Entry(name, info.size, modified_ns(info.metadata, stored_ns), info)


def files_below(folder: Path, links: str) -> Iterator[Entry | Unmappable]:
    """The files below a folder, and an Unmappable for each thing that cannot be stored. `links`: as for `walk`."""
    for file in walk(folder, links):
        if isinstance(file, Unmappable):
            yield file
        else:
            yield Entry(file.relative, file.size, file.modified_ns, file)


class _IntoBucket(Way[From, Below]):
    """A direction whose target is a place in a bucket."""

    noun = "object"

    def target(self) -> Iterator[Entry]:
        return objects_below(self._client, self.destination)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        keys = [self.destination.prefix + entry.name for entry in entries]
        errors = {done.key: done.error for done in self._client.delete_many(self.destination.bucket, keys)}
        return [errors[key] for key in keys]


class Up(_IntoBucket[Path]):
    """Stores a folder's files in a bucket."""

    action, verb = "store", "stored"

    def __init__(self, client: Client, origin: Path, destination: Below, links: str) -> None:
        super().__init__(client, origin, destination, links)
        self._refusal = lru_cache(1024)(refusal)
        self._folds: dict[int, bool] = {}

    def __enter__(self) -> Self:
        """Check that the source folder can be read. Raises OSError otherwise."""
        with os.scandir(self.origin):  # raises OSError early if the folder cannot be read
            return self

    def source(self) -> Iterator[Entry | Unmappable]:
        """The folder's files. One that cannot be stored, such as one with an invalid key, is an Unmappable."""
        for entry in files_below(self.origin, self._links):
            if isinstance(entry, Entry):
                try:
                    quote_key(self.destination.prefix + entry.name)
                except Invalid as why:
                    yield Unmappable(f"{self.origin / entry.name}: {why}", entry.name)
                    continue
            yield entry

    def why_kept(self, old: Entry) -> str | None:
        if why := clash(self.origin, old.name, self._spellings):
            return why
        if old.name.endswith("/") and old.size:
            return "it has content, but the name of a folder"
        for path in _paths_to(old.name):
            # Below a folder that is still there, a missing file was removed.
            if path in self._shadowing and (path == old.name or not os.path.isdir(self.origin / path)):
                twin = f"{path}/" if path == old.name else path
                return f"the bucket also has {twin!r}, and no folder can hold both"
        return self._disk_refusal(old)

    def _disk_refusal(self, old: Entry) -> str | None:
        """Why the disk could not have held this object. Of keys that it confuses, it has held at most one, and nothing
        says which once that file is gone."""
        paths = _paths_to(old.name.removesuffix("/"))
        present = [path for path in paths[:-1] if os.path.isdir(self.origin / path)]
        folder = Folder(str(self.origin.joinpath(*present[-1:])))
        if old.size > FAT_MAX_BYTES and file_system(folder.path) in ("vfat", "msdos"):
            return "it is too large for FAT"
        for path in paths[len(present) :]:
            alike = self._look_alikes.get(path) if self._folds_names(folder) else None
            if why := self._refusal(folder, *sorted(alike or [path.rpartition("/")[2]])):
                return why
        return None

    def _folds_names(self, folder: Folder) -> bool:
        """Asked once for each disk. It saves ordinary disks the listing for `_look_alikes`."""
        if (device := os.stat(folder.path).st_dev) not in self._folds:
            self._folds[device] = refusal(folder, *_ALIKE) is not None
        return self._folds[device]

    @cached_property
    def _look_alikes(self) -> dict[str, set[str]]:
        return look_alikes(entry.name for entry in self.target())

    @cached_property
    def _shadowing(self) -> set[str]:
        """The names that were both an object and a folder in the bucket before the run stored anything. A local folder
        has held at most one of the two, and nothing says which once it is gone."""
        place, shadows = self.destination, Shadows()
        objects = self._client.list(place.bucket, place.prefix)
        return {name for info in objects for name in shadows.above(info.key[len(place.prefix) :])}

    def adopt(self, new: Entry, old: Entry) -> None:
        """Copy the object `old` onto itself with the time of the file `new` in its metadata. The next run then need not
        compare the contents. In a bucket that keeps versions, this adds one. The copy has neither the object's ACL nor
        its lock, so a public object is left alone. Failures are ignored."""
        assert isinstance(old.origin, ObjectInfo)
        if old.origin.public:
            return
        here = self.destination.bucket, old.origin.key
        kept = {name: value for name, value in old.origin.metadata.items() if name != MTIME}
        metadata = with_time(kept, new.modified_ns)
        with suppress(AtollError):  # an older peer cannot copy; then the next run compares the contents again
            self._client.copy(*here, *here, metadata=metadata, source_if_match=old.origin.etag)

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Upload the file. The local file stays."""
        assert isinstance(entry.origin, LocalFile)
        upload = Upload(
            entry.origin.path, self.destination.prefix + entry.name, entry.size, entry.modified_ns
        )
        store(self._client, self.destination.bucket, upload, _PLAIN, transfers)


class Down(Way[Below, Path]):
    """Fetches the objects of a place in a bucket into a folder. Never writes outside the folder."""

    action, verb, noun = "fetch", "fetched", "file"

    def __init__(self, client: Client, origin: Below, destination: Path, links: str) -> None:
        """The folder is created only when something is written into it."""
        super().__init__(client, origin, destination, links)
        self._tree = LocalTree(destination)
        self._spellings = self._tree.spellings  # it knows the new folders without a listing

    def __exit__(self, *_: object) -> None:
        """Close the target folder's descriptor, if it was opened."""
        self._tree.__exit__()

    def source(self) -> Iterator[Entry | Unmappable]:
        """The objects below the prefix. One whose key cannot become a local path is an Unmappable."""
        shadows = Shadows()
        for entry in objects_below(self._client, self.origin):
            try:
                parts_of(entry.name.removesuffix("/") if _is_mark(entry) else entry.name)
                shadows.check(entry.name)
            except Unmappable as why:
                yield Unmappable(f"{self.origin}{entry.name}: not written: {why}", entry.name)
            else:
                yield entry

    def target(self) -> Iterator[Entry]:
        """The local folder's files, without what cannot be listed; nothing if the folder does not exist."""
        if is_dir(self.destination):
            for entry in files_below(self.destination, self._links):
                if isinstance(entry, Entry):
                    yield entry

    def adopt(self, new: Entry, old: Entry) -> None:
        """Give the local file `old` the modification time of the object `new`. Failures are ignored."""
        with suppress(Unmappable, OSError):
            self._tree.set_time(old.name.split("/"), new.modified_ns)

    def make_room(self, names: Sequence[str], leaves_out: Callable[[str], bool]) -> None:
        taken = {folded(path) for name in names for path in _paths_to(name)}
        needed = {path for name in names for path in _paths_to(name)[:-1]}
        for folder, _, _ in os.walk(self.destination, topdown=False):
            parts = list(Path(folder).relative_to(self.destination).parts)
            name = "/".join(parts)
            in_the_way = any(folded(path) in taken and path not in needed for path in _paths_to(name))
            if parts and in_the_way and not leaves_out(f"{name}/") and not self._is_marked(parts):
                self._tree.remove_empty(parts)

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Download the object, or create the folder that it stands for. The object stays."""
        folder = _is_mark(entry)
        parts = entry.name.removesuffix("/").split("/")
        job = Fetch(self.origin.prefix + entry.name, parts, entry.size, folder)
        fetch(self._client, self.origin.bucket, job, self._tree, transfers)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Delete these files, and the folders that become empty and have no folder object at the source. Returns the
        error of each file, None if there was none. Raises AtollError if the source cannot be asked about a folder."""
        errors: list[Exception | None] = []
        for entry in entries:
            try:
                self._remove(entry.name.split("/"))
                errors.append(None)
            except (Unmappable, OSError) as problem:
                errors.append(problem)
        return errors

    def _remove(self, parts: list[str]) -> None:
        """Remove a file if it exists, and each folder above it that is then empty and has no folder object at the
        source. The root folder stays."""
        with suppress(FileNotFoundError):
            self._tree.remove(parts)
        # If a folder is missing, another thread has removed it, and goes on with those above it.
        with suppress(FileNotFoundError):
            while len(parts) > 1 and not self._is_marked(parts := parts[:-1]):
                if not self._tree.remove_empty(parts):
                    return

    def _is_marked(self, parts: list[str]) -> bool:
        """Whether the folder must stay: it is not empty, or the source has an object that stands for it."""
        with os.scandir(self.destination.joinpath(*parts)) as entries:  # `iterdir` would read them all
            if any(entries):
                return True
        try:
            self._client.stat(self.origin.bucket, f"{self.origin.prefix}{'/'.join(parts)}/")
        except NotFound:
            return False
        return True


class Across(_IntoBucket[Below]):
    """Copies the objects of one place to another within the cluster. The caller checks that they do not overlap."""

    action, verb = "copy", "copied"

    def source(self) -> Iterator[Entry | Unmappable]:
        """The objects below the source prefix."""
        return objects_below(self._client, self.origin)

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Copy the object to the target on the server. The source keeps it."""
        source, target = self.origin, self.destination
        with transfers.begin(entry.name, entry.size) as item:
            self._client.copy(
                source.bucket, source.prefix + entry.name, target.bucket, target.prefix + entry.name
            )
            item.moved(entry.size)


def _paths_to(name: str) -> list[str]:
    """`a`, `a/b` and `a/b/c` for `a/b/c`."""
    return list(accumulate(name.split("/"), "{}/{}".format))


def _is_mark(entry: Entry) -> bool:
    """Whether this is the empty object by which S3 tools mark a folder."""
    return entry.size == 0 and entry.name.endswith("/")
