"""The directions of `atoll sync`: folder to bucket, bucket to folder, and bucket to bucket."""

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
from tools.cli.data.put import PutOptions, Upload, store
from tools.clikit.differences import Entry, look_alikes
from tools.clikit.folders import Folder, Spellings, file_system, folded, refusal
from tools.clikit.localtree import LocalFile, LocalTree, Shadows, Unmappable, clash, parts_of, walk
from tools.clikit.progress import Transfers

From = TypeVar("From", Path, Below)
To = TypeVar("To", Path, Below)

_PLAIN = PutOptions(content_type=None, metadata={}, headers={}, tags={}, if_match=None, if_none_match=None)
_CONFUSABLE_NAMES = ("e", "E", "e.", "e ", "\u00e9", "e\u0301")
"""A disk that keeps these names apart confuses no others."""
FAT_MAX_BYTES = 2**32 - 1


class Direction(ABC, Generic[From, To]):
    """One direction: reads both sides and changes the target. `transfer` and `remove` may be called from many threads."""

    action: str
    """What is done to an entry, as in "store"."""
    verb: str
    """The past tense of `action`, as in "stored"."""
    noun: str
    """What an entry of the target is called: "file" or "object"."""

    def __init__(self, client: Client, origin: From, destination: To, links: str) -> None:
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
        """The source's entries, ordered by `Entry.place`. Unmappable if one is unreadable or cannot exist at the target."""

    @abstractmethod
    def target(self) -> Iterator[Entry]:
        """The entries of the target, ordered by `Entry.place`. What cannot be listed in a local folder is left out."""

    def has_folder(self, entry: Entry) -> bool:
        """Whether the entry is a folder marker whose folder exists on this machine. Always False between buckets."""
        return _is_folder_marker(entry) and any(
            isinstance(side, Path)
            and not clash(side, entry.name, self._spellings)
            and is_dir(side / entry.name)
            for side in (self.origin, self.destination)
        )

    def source_has_folder(self, old: Entry) -> bool:
        """Whether an entry that only the target has marks a folder of the source. Deleting it would end its shares."""
        return self.has_folder(old)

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

    def copy_mtime(self, new: Entry, old: Entry) -> None:
        """Give `old` the modification time of `new`, which has the same content. Failures are ignored."""

    def make_room(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:
        """Remove the empty local folders that are in the way of these entries, unless they are excluded."""

    @abstractmethod
    def transfer(self, entry: Entry, transfers: Transfers) -> None:
        """Copy the entry to the target. Raises Unmappable if something in a target folder is in the way."""

    @abstractmethod
    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Remove entries from the target, and return the error of each. If it raises, some entries may already be gone."""


def objects_below(client: Client, place: Below) -> Iterator[Entry]:
    """The objects of a place, each named by its key without the prefix."""
    for info in client.list(place.bucket, place.prefix, metadata=True):
        name = info.key[len(place.prefix) :]
        if name:  # the key that equals the prefix stands for the folder itself
            stored_ns = int(info.modified.timestamp()) * 10**9  # whole seconds, as `get` receives it
            yield Entry(name, info.size, modified_ns(info.metadata, stored_ns), info)


def files_below(folder: Path, links: str) -> Iterator[Entry | Unmappable]:
    for file in walk(folder, links):
        if isinstance(file, Unmappable):
            yield file
        else:
            yield Entry(file.relative, file.size, file.modified_ns, file)


class _IntoBucket(Direction[From, Below]):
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
        with os.scandir(self.origin):  # raises OSError early if the folder cannot be read
            return self

    def source(self) -> Iterator[Entry | Unmappable]:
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
        """Why the disk could not have held this object. Of several keys that the disk treats as one name, it has held
        at most one, and once that file is gone there is no way to know which.
        """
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
        """Tested once for each disk, so that ordinary disks do not need the listing for `_look_alikes`."""
        if (device := os.stat(folder.path).st_dev) not in self._folds:
            self._folds[device] = refusal(folder, *_CONFUSABLE_NAMES) is not None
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

    def copy_mtime(self, new: Entry, old: Entry) -> None:
        """Copy the object onto itself with the new time, so that the next run need not compare contents.
        This adds a version if the bucket keeps them. A copy loses the ACL and the lock, so public objects are skipped.
        """
        assert isinstance(old.origin, ObjectInfo)
        if old.origin.public:
            return
        target = self.destination.bucket, old.origin.key
        kept = {name: value for name, value in old.origin.metadata.items() if name != MTIME}
        metadata = with_time(kept, new.modified_ns)
        with suppress(AtollError):  # then the next run compares the contents again
            self._client.copy(*target, *target, metadata=metadata, source_if_match=old.origin.etag)

    def transfer(self, entry: Entry, transfers: Transfers) -> None:
        assert isinstance(entry.origin, LocalFile)
        upload = Upload(
            entry.origin.path, self.destination.prefix + entry.name, entry.size, entry.modified_ns
        )
        store(self._client, self.destination.bucket, upload, _PLAIN, transfers)


class Down(Direction[Below, Path]):
    """Fetches the objects of a place in a bucket into a folder. Never writes outside the folder."""

    action, verb, noun = "fetch", "fetched", "file"

    def __init__(self, client: Client, origin: Below, destination: Path, links: str) -> None:
        """The folder is created only when something is written into it."""
        super().__init__(client, origin, destination, links)
        self._tree = LocalTree(destination)
        self._spellings = self._tree.spellings  # it knows the new folders without a listing

    def __exit__(self, *_: object) -> None:
        self._tree.__exit__()

    def source(self) -> Iterator[Entry | Unmappable]:
        shadows = Shadows()
        for entry in objects_below(self._client, self.origin):
            try:
                parts_of(entry.name.removesuffix("/") if _is_folder_marker(entry) else entry.name)
                shadows.check(entry.name)
            except Unmappable as why:
                yield Unmappable(f"{self.origin}{entry.name}: not written: {why}", entry.name)
            else:
                yield entry

    def target(self) -> Iterator[Entry]:
        if is_dir(self.destination):
            for entry in files_below(self.destination, self._links):
                if isinstance(entry, Entry):
                    yield entry

    def copy_mtime(self, new: Entry, old: Entry) -> None:
        with suppress(Unmappable, OSError):
            self._tree.set_time(old.name.split("/"), new.modified_ns)

    def make_room(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:
        taken = {folded(path) for name in names for path in _paths_to(name)}
        needed = {path for name in names for path in _paths_to(name)[:-1]}
        for folder, _, _ in os.walk(self.destination, topdown=False):
            parts = list(Path(folder).relative_to(self.destination).parts)
            name = "/".join(parts)
            in_the_way = any(folded(path) in taken and path not in needed for path in _paths_to(name))
            if parts and in_the_way and not is_excluded(f"{name}/") and not self._must_keep_folder(parts):
                self._tree.remove_empty(parts)

    def transfer(self, entry: Entry, transfers: Transfers) -> None:
        folder = _is_folder_marker(entry)
        parts = entry.name.removesuffix("/").split("/")
        job = Fetch(self.origin.prefix + entry.name, parts, entry.size, folder)
        fetch(self._client, self.origin.bucket, job, self._tree, transfers)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Also removes the folders that become empty, except for the root and those with a marker at the source."""
        errors: list[Exception | None] = []
        for entry in entries:
            try:
                self._remove(entry.name.split("/"))
                errors.append(None)
            except (Unmappable, OSError) as problem:
                errors.append(problem)
        return errors

    def _remove(self, parts: list[str]) -> None:
        with suppress(FileNotFoundError):
            self._tree.remove(parts)
        # If a folder is missing, another thread has removed it, and goes on with those above it.
        with suppress(FileNotFoundError):
            while len(parts) > 1 and not self._must_keep_folder(parts := parts[:-1]):
                if not self._tree.remove_empty(parts):
                    return

    def _must_keep_folder(self, parts: list[str]) -> bool:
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
        return objects_below(self._client, self.origin)

    def source_has_folder(self, old: Entry) -> bool:
        return _is_folder_marker(old) and any(
            True for _ in self._client.list(self.origin.bucket, self.origin.prefix + old.name, page_limit=1)
        )

    def transfer(self, entry: Entry, transfers: Transfers) -> None:
        source, target = self.origin, self.destination
        with transfers.begin(entry.name, entry.size) as item:
            self._client.copy(
                source.bucket, source.prefix + entry.name, target.bucket, target.prefix + entry.name
            )
            item.moved(entry.size)


def _paths_to(name: str) -> list[str]:
    """`a`, `a/b` and `a/b/c` for `a/b/c`."""
    return list(accumulate(name.split("/"), "{}/{}".format))


def _is_folder_marker(entry: Entry) -> bool:
    """Whether this is the empty object by which S3 tools mark a folder."""
    return entry.size == 0 and entry.name.endswith("/")
