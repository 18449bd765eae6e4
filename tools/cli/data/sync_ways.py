"""The directions of `atoll sync`: folder to bucket, bucket to folder, and bucket to bucket."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from itertools import accumulate, chain, islice
from pathlib import Path
from typing import Any, Self, TypeVar

from atoll.client.model import ObjectInfo
from atoll.client.protocol.wire import quote_key
from atoll.client.sync import Client
from atoll.client.transfers.batches import Batches, SmallObject, SmallPut
from atoll.errors import Invalid
from peer.base.filetimes import MODE, MTIME, mode_text, modified_ns, mtime_text, permissions_of, precision_ns
from peer.base.system import is_dir
from tools.cli.data.get import Fetch, fetch
from tools.cli.data.places import Below
from tools.cli.data.put import MD5, PutOptions, Upload, md5_of, store, store_batch
from tools.clikit.differences import Entry, look_alikes
from tools.clikit.filetimes import COARSEST_NS, Disk, probe, same_time
from tools.clikit.folders import Folder, Spellings, file_system, folded, refusal
from tools.clikit.localtree import LocalFile, LocalTree, Shadows, Skipped, Unmappable, clash, parts_of, walk
from tools.clikit.parallel import Batched
from tools.clikit.progress import Transfers

From = TypeVar("From", Path, Below)

_PLAIN = PutOptions(content_type=None, metadata={}, headers={}, tags={}, if_match=None, if_none_match=None)
_CONFUSABLE_NAMES = ("e", "E", "e.", "e ", "\u00e9", "e\u0301")
"""A disk that keeps these names apart confuses no others."""
FAT_MAX_BYTES = 2**32 - 1


class Direction[From: (Path, Below), To: (Path, Below)](ABC):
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
        self._batches = Batches(client)
        self._links = links
        self._spellings = Spellings()
        self._disks: dict[int, Disk] = {}

    def __enter__(self) -> Self:
        """Begin a run. Raises OSError if the source is a local folder that cannot be read."""
        return self

    def __exit__(self, *_: object) -> None:  # noqa: B027 - optional
        """Close what the run has opened. The client stays open."""

    @abstractmethod
    def source(self) -> Iterator[Entry | Unmappable]:
        """The source's entries, ordered by `Entry.place`. Unmappable if one is unreadable or cannot exist at the target."""

    @abstractmethod
    def target(self) -> Iterator[Entry | Unmappable]:
        """The entries of the target, ordered by `Entry.place`. Of what a local folder cannot list, only Skipped is told."""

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

    def same_time(self, new: Entry, old: Entry) -> bool:
        """Whether the times are equal at the precision of the stored one, or of the local disk."""
        times = new.modified_ns, old.modified_ns
        # An object without `mtime` has the time of its upload, in microseconds. `get` cuts that to whole seconds.
        unstated_ns = 1000 if all(time % 10**9 for time in times) else 10**9
        if same_time(*times, max(new.precision_ns or unstated_ns, old.precision_ns or unstated_ns)):
            return True
        return same_time(*times, COARSEST_NS) and same_time(*times, self._disk(new, old).precision_ns)

    def same_mode(self, new: Entry, old: Entry) -> bool:
        """Whether the permissions are equal, as far as both sides have any."""
        if new.permissions is None or old.permissions in (None, new.permissions):
            return True
        return not self._disk(new, old).has_modes

    def _disk(self, *entries: Entry) -> Disk:
        """The disk of the entry that is a file. It is probed once."""
        for entry in entries:
            if isinstance(entry.origin, LocalFile):
                folder = Path(os.path.realpath(entry.origin.path)).parent
                with suppress(OSError):  # the folder may be gone
                    if (device := folder.stat().st_dev) not in self._disks:
                        self._disks[device] = probe(folder)
                    return self._disks[device]
        return Disk(precision_ns=1, has_modes=True)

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

    def respell(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:  # noqa: B027 - optional
        """Where the disk has these entries or their folders in a spelling that the source lacks, rename them."""

    def make_room(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:  # noqa: B027 - optional
        """Remove the empty local folders that are in the way of these entries, unless they are excluded."""

    @abstractmethod
    def copy_attributes(self, new: Entry, old: Entry) -> None:
        """Give `old` the time and permissions of `new`, which has the same content. Raises AtollError or OSError."""

    def fits_batch(self, entry: Entry) -> bool:
        """Whether `send_batch` can take the entry, if it is small."""
        return False

    def send_batch(self, pairs: Sequence[tuple[Entry, Entry | None]]) -> Sequence[Batched | None]:
        """Begin the transfers of small entries, each with its `old` one, in one request. Pass each result to `transfer`."""
        raise NotImplementedError

    @abstractmethod
    def transfer(self, entry: Entry, old: Entry | None, transfers: Transfers, batched: Any = None) -> None:
        """Copy the entry to the target. Raises Unmappable if something in a target folder is in the way."""

    @abstractmethod
    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Remove entries from the target, and return the error of each. If it raises, some entries may already be gone."""


def objects_below(client: Client, place: Below) -> Iterator[Entry]:
    """The objects of a place, each named by its key without the prefix."""
    for info in client.list(place.bucket, place.prefix, metadata=True):
        name = info.key[len(place.prefix) :]
        if name:  # the key that equals the prefix stands for the folder itself
            time_ns = modified_ns(info.metadata, round(info.modified.timestamp() * 10**6) * 1000)
            yield Entry(
                name, info.size, time_ns, info, permissions_of(info.metadata), precision_ns(info.metadata)
            )


def files_below(folder: Path, links: str) -> Iterator[Entry | Unmappable]:
    for file in walk(folder, links):
        if isinstance(file, Unmappable):
            yield file
        else:
            yield Entry(file.relative, file.size, file.modified_ns, file, file.permissions)


class _IntoBucket(Direction[From, Below]):
    """A direction whose target is a place in a bucket."""

    noun = "object"

    def target(self) -> Iterator[Entry]:
        return objects_below(self._client, self.destination)

    def copy_attributes(self, new: Entry, old: Entry) -> None:
        """Copy the object onto itself with new metadata. This adds a version if the bucket keeps them. A copy loses the
        ACL and the lock.
        """
        assert isinstance(old.origin, ObjectInfo)
        metadata = dict(old.origin.metadata)
        if not self.same_time(new, old):
            metadata[MTIME] = mtime_text(new.modified_ns)
            if isinstance(new.origin, LocalFile):  # the sum is wrong if the file changed during its upload
                metadata[MD5] = md5_of(new.origin.path)
        if new.permissions is not None and self._disk(new).has_modes:
            metadata[MODE] = mode_text(new.permissions)
        target = self.destination.bucket, old.origin.key
        self._client.copy(*target, *target, metadata=metadata, source_if_match=old.origin.etag)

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

    def fits_batch(self, entry: Entry) -> bool:
        return True

    def send_batch(self, pairs: Sequence[tuple[Entry, Entry | None]]) -> Sequence[SmallPut | None]:
        return store_batch(self._batches, self.destination.bucket, [self._upload(*pair) for pair in pairs])

    def transfer(
        self, entry: Entry, old: Entry | None, transfers: Transfers, batched: SmallPut | None = None
    ) -> None:
        store(self._client, self.destination.bucket, *self._upload(entry, old), transfers, batched)

    def _upload(self, entry: Entry, old: Entry | None) -> tuple[Upload, PutOptions]:
        assert isinstance(entry.origin, LocalFile)
        upload = Upload(
            entry.origin.path, self.destination.prefix + entry.name, entry.size, entry.modified_ns
        )
        options = _PLAIN
        if old and old.permissions is not None and self.same_mode(entry, old):
            # A disk without modes shows every file as readable by all, which must not replace the stored mode.
            options = replace(options, metadata={MODE: mode_text(old.permissions)})
        return upload, options


class Down(Direction[Below, Path]):
    """Fetches the objects of a place in a bucket into a folder. Never writes outside the folder."""

    action, verb, noun = "fetch", "fetched", "file"

    def __init__(self, client: Client, origin: Below, destination: Path, links: str) -> None:
        """The folder is created only when something is written into it."""
        super().__init__(client, origin, destination, links)
        self._tree = LocalTree(destination)
        self._umask = os.umask(0o077)  # it can be read only by setting it
        os.umask(self._umask)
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

    def target(self) -> Iterator[Entry | Unmappable]:
        if is_dir(self.destination):
            for entry in files_below(self.destination, self._links):
                if isinstance(entry, Entry | Skipped):
                    yield entry

    def same_mode(self, new: Entry, old: Entry) -> bool:
        if new.permissions is not None and old.permissions == new.permissions & ~self._umask:
            return True
        return super().same_mode(new, old)

    def copy_attributes(self, new: Entry, old: Entry) -> None:
        if not self.same_time(new, old):
            self._tree.set_time(old.name.split("/"), new.modified_ns)
        self._copy_mode(new, old)

    def _copy_mode(self, new: Entry, old: Entry) -> None:
        if new.permissions is not None and not self.same_mode(new, old):
            self._tree.set_permissions(old.name.split("/"), new.permissions & ~self._umask)

    def respell(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:
        wanted: dict[str, dict[str, str]] = {}  # by folder, parents first, and by folded name
        for path in (path for name in names for path in _paths_to(name.removesuffix("/"))):
            name = path.rpartition("/")[2]
            wanted.setdefault(path.removesuffix(name), {}).setdefault(folded(name), name)
        for above, spellings in wanted.items():
            with suppress(Unmappable, OSError):  # the entry stays blocked, and is reported
                if not above or not clash(self.destination, above, self._spellings):
                    self._tree.respell(above, spellings, lambda name: self._is_surplus(name, is_excluded))

    def _is_surplus(self, name: str, is_excluded: Callable[[str], bool]) -> bool:
        """Whether --delete would remove this local file, or all that is in this folder."""
        top, key = self.destination / name, self.origin.prefix + name
        for path in chain([top], top.rglob("*")):
            relative = path.relative_to(self.destination).as_posix()
            skipped = path.is_symlink() and self._links != "follow"
            if skipped or is_excluded(f"{relative}/" if path.is_dir() else relative):
                return False
        if any(self._client.list(self.origin.bucket, f"{key}/", page_limit=1)):
            return False
        return not self._has_object(key)

    def make_room(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:
        for name in names:
            if clash(self.destination, name, self._spellings):
                continue
            for folder, _, _ in os.walk(self.destination / name, topdown=False):
                parts = list(Path(folder).relative_to(self.destination).parts)
                if not is_excluded("/".join(parts) + "/") and not self._must_keep_folder(parts):
                    self._tree.remove_empty(parts)

    def fits_batch(self, entry: Entry) -> bool:
        return not _is_folder_marker(entry)

    def send_batch(self, pairs: Sequence[tuple[Entry, Entry | None]]) -> Sequence[SmallObject | None]:
        keys = [(self.origin.prefix + entry.name, None) for entry, _ in pairs]
        return self._batches.get(self.origin.bucket, keys)

    def transfer(
        self, entry: Entry, old: Entry | None, transfers: Transfers, batched: SmallObject | None = None
    ) -> None:
        folder = _is_folder_marker(entry)
        parts = entry.name.removesuffix("/").split("/")
        job = Fetch(self.origin.prefix + entry.name, parts, entry.size, folder)
        fetch(self._client, self.origin.bucket, job, self._tree, transfers, batched)
        if entry.precision_ns is None and not folder:  # or an overwrite within that second would go unnoticed
            self._tree.set_time(parts, entry.modified_ns)
        if old:  # a download keeps the mode of the file that it replaces
            self._copy_mode(entry, old)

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
        return self._has_object(f"{self.origin.prefix}{'/'.join(parts)}/")

    def _has_object(self, key: str) -> bool:
        return any(
            info.key == key for info in islice(self._client.list(self.origin.bucket, key, page_limit=1), 1)
        )


class Across(_IntoBucket[Below]):
    """Copies the objects of one place to another within the cluster. The caller checks that they do not overlap."""

    action, verb = "copy", "copied"

    def source(self) -> Iterator[Entry | Unmappable]:
        return objects_below(self._client, self.origin)

    def source_has_folder(self, old: Entry) -> bool:
        return _is_folder_marker(old) and any(
            True for _ in self._client.list(self.origin.bucket, self.origin.prefix + old.name, page_limit=1)
        )

    def same_time(self, new: Entry, old: Entry) -> bool:
        """The time at which an object was stored is not copied, and says nothing about the copy. Then the ETags decide."""
        assert isinstance(new.origin, ObjectInfo) and isinstance(old.origin, ObjectInfo)
        if new.precision_ns is None:
            return new.origin.etag == old.origin.etag
        return super().same_time(new, old)

    def transfer(self, entry: Entry, old: Entry | None, transfers: Transfers, batched: None = None) -> None:
        source, target = self.origin, self.destination
        with transfers.begin(entry.name, entry.size) as item:
            self._client.copy(
                source.bucket, source.prefix + entry.name, target.bucket, target.prefix + entry.name
            )
            item.moved(entry.size)


def _paths_to(name: str) -> list[str]:
    """`a`, `a/b` and `a/b/c` for `a/b/c`."""
    return list(accumulate(name.split("/"), "{}/{}".format))


def in_the_way(names: Sequence[str]) -> Callable[[str], bool]:
    """A test for whether a file is where one of `names` needs a folder, or is in a folder where one must be a file."""
    files, folders = set(names), {path for name in names for path in _paths_to(name)[:-1]}
    return lambda file: file in folders or not files.isdisjoint(_paths_to(file)[:-1])


def _is_folder_marker(entry: Entry) -> bool:
    """Whether this is the empty object by which S3 tools mark a folder."""
    return entry.size == 0 and entry.name.endswith("/")
