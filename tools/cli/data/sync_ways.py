"""The directions of `atoll sync`: folder to bucket, bucket to folder, and bucket to bucket."""

import os
import stat
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from itertools import accumulate, chain, islice
from pathlib import Path
from typing import Any, Self, TypeVar

from atoll.client.model import ObjectInfo
from atoll.client.protocol.wire import check_key
from atoll.client.sync import Client
from atoll.client.transfers.batches import Batches, SmallObject, SmallPut
from atoll.errors import Invalid
from peer.base.filetimes import MODE, MTIME, TOP_MARKER, mode_text, mtime_text
from peer.base.stated_md5 import MD5
from peer.base.system import is_dir
from tools.cli.data.get import Fetch, fetch
from tools.cli.data.places import Below
from tools.cli.data.put import PutOptions, Upload, md5_of, store, store_batch
from tools.cli.data.sync_entries import files_below, objects_below
from tools.clikit.differences import Entry, look_alikes
from tools.clikit.filetimes import COARSEST_NS, EXACT, Disk, Disks, same_time
from tools.clikit.folders import Folder, Spellings, file_system, folded, is_link, refusal
from tools.clikit.localtree import LocalFile, Shadows, Skipped, Unmappable, clash
from tools.clikit.parallel import Batched
from tools.clikit.permissions import (
    after_mirroring,
    is_read_only,
    is_unchanged,
    marker_is_outdated,
    needs_marker,
    shows_more,
    umask,
)
from tools.clikit.progress import Transfers
from tools.clikit.tree_writer import Kind, TreeWriter, key_in, shadow_notice

UPDATE = "update"
"""The action for an entry that has the right contents, but another time or other permissions."""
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

    def __init__(
        self, client: Client, origin: From, destination: To, links: str, say: Callable[[str], None]
    ) -> None:
        self.origin: From = origin
        self.destination: To = destination
        self._client = client
        self._batches = Batches(client)
        self._links = links
        self._say = say
        self._spellings = Spellings()
        self._disks = Disks()
        self._umask = umask()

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

    def folder_action(self, new: Entry, old: Entry | None) -> str | None:
        """What the target needs for a folder of the source: the direction's transfer, UPDATE, or nothing. This is for a
        source in a bucket."""
        if new.origin is None:
            return None
        if old is None or old.origin is None:
            return self.action
        return None if self.same_mode(new, old) else UPDATE

    def note_shadowed(self, entry: Entry) -> None:
        self._say(shadow_notice(entry.name))

    def must_prepare(self, new: Entry) -> bool:
        """Whether `prepare` must be called for a folder even if it is unchanged."""
        return False

    def prepare(self, new: Entry) -> None:  # noqa: B027 - optional
        """Called for a folder before the transfers of its contents begin."""

    def why_kept(self, old: Entry) -> str | None:
        """Why an entry that the source lacks must not be deleted: the source is a folder that could not have it."""
        return None

    def same_time(self, new: Entry, old: Entry) -> bool:
        """Whether the times are equal at the precision of the stored one, or of the local disk."""
        if new.modified_ns == old.modified_ns:
            return True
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
        """The disk of the entry that is on this machine."""
        for entry in entries:
            if isinstance(entry.origin, LocalFile):
                path = Path(os.path.realpath(entry.origin.path))
                return self._disks.of(path if entry.is_folder else path.parent)
        return EXACT

    def same_bytes(self, new: Entry, old: Entry, *, download: bool = False) -> bool | None:
        """Whether both have the same content. If the ETag cannot tell, the result is None, or with `download` the object
        is read, which may raise KeyNeeded. Between buckets, different ETags count as different content."""
        other, stored = (
            (new.origin, old.origin) if isinstance(old.origin, ObjectInfo) else (old.origin, new.origin)
        )
        assert isinstance(stored, ObjectInfo) and other is not None, "at most one side is a folder"
        if not isinstance(other, LocalFile):
            return other.etag == stored.etag  # if the ETags differ, a copy is cheap enough
        if other.target is not None:
            same = self._client.same_bytes(other.target, stored)
            return same or (
                same is None and self._client.get(stored.bucket, stored.key).read() == other.target
            )
        same = self._client.same_bytes(other.path, stored)
        if same is not None or not download:
            return same
        with other.path.open("rb") as file, self._client.get(stored.bucket, stored.key) as blocks:
            return all(file.read(len(block)) == block for block in blocks) and not file.read(1)

    def respell(self, names: Sequence[str], is_excluded: Callable[[str], bool]) -> None:  # noqa: B027 - optional
        """Where the disk has these entries or their folders in a spelling that the source lacks, rename them."""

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
    def transfer(self, entry: Entry, old: Entry | None, transfers: Transfers, batched: Any = None) -> bool:
        """Copy the entry to the target. Raises Unmappable if something in a target folder is in the way. Returns False if
        it has only printed a warning."""

    @abstractmethod
    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Remove entries from the target, and return the error of each. If it raises, some entries may already be gone."""


class _IntoBucket(Direction[From, Below]):
    """A direction whose target is a place in a bucket."""

    noun = "object"

    def target(self) -> Iterator[Entry]:
        return objects_below(self._client, self.destination, self._links)

    def copy_attributes(self, new: Entry, old: Entry) -> None:
        """Copy the object onto itself with new metadata. This adds a version if the bucket keeps them. A copy loses the
        ACL and the lock.
        """
        assert isinstance(old.origin, ObjectInfo)
        metadata = dict(old.origin.metadata)
        if not (new.is_folder or self.same_time(new, old)):
            metadata[MTIME] = mtime_text(new.modified_ns)
            if isinstance(new.origin, LocalFile):  # the sum is wrong if the file changed during its upload
                metadata[MD5] = md5_of(new.origin.path)
        is_outdated = old.permissions is None or not self.same_mode(new, old)
        if new.permissions is not None and is_outdated and self._disk(new).has_modes:
            metadata[MODE] = mode_text(new.permissions, is_folder=new.is_folder)
        target = self.destination.bucket, old.origin.key
        self._client.copy(*target, *target, metadata=metadata, source_if_match=old.origin.etag)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        keys = [key_in(self.destination.prefix, entry.name) for entry in entries]
        errors = {done.key: done.error for done in self._client.delete_many(self.destination.bucket, keys)}
        return [errors[key] for key in keys]


class Up(_IntoBucket[Path]):
    """Stores a folder's files in a bucket."""

    action, verb = "store", "stored"

    def __init__(
        self, client: Client, origin: Path, destination: Below, links: str, say: Callable[[str], None]
    ) -> None:
        super().__init__(client, origin, destination, links, say)
        self._refusal = lru_cache(1024)(refusal)
        self._folds: dict[int, bool] = {}

    def __enter__(self) -> Self:
        with os.scandir(self.origin):  # raises OSError early if the folder cannot be read
            return self

    def source(self) -> Iterator[Entry | Unmappable]:
        for entry in files_below(self.origin, self._links):
            if isinstance(entry, Entry):
                if entry.name and key_in(self.destination.prefix, entry.name) == TOP_MARKER:
                    continue  # another program has downloaded that marker as a folder
                try:
                    check_key(key_in(self.destination.prefix, entry.name))
                except Invalid as why:
                    if not entry.is_folder:  # its files are reported
                        yield Unmappable(f"{self.origin / entry.name}: {why}", entry.name)
                    continue
            yield entry

    def same_mode(self, new: Entry, old: Entry) -> bool:
        if new.permissions is None or old.permissions is None:
            return True
        return is_unchanged(new.permissions, old.permissions, self._umask) or super().same_mode(new, old)

    def folder_action(self, new: Entry, old: Entry | None) -> str | None:
        """Only a folder that is empty or private needs a marker. One that is there already keeps the folder's mode."""
        if old is None or (new.is_empty and old.origin is None):
            return self.action if needs_marker(new.permissions, is_empty=new.is_empty) else None
        if new.permissions is None:
            return None
        # A marker that sharing has stored has no mode, and would go with the last file.
        is_emptied = new.is_empty and not old.is_empty and old.permissions is None
        local = new.permissions
        if (
            not new.name and old.permissions is not None
        ):  # a download leaves the owner's rights at an existing top
            local = (local & 0o077) | (old.permissions & 0o700)
        is_due = is_emptied or marker_is_outdated(local, old.permissions, self._umask)
        if not (is_due and self._disk(new).has_modes):
            return None
        return self.action if old.origin is None or is_emptied else UPDATE

    def why_kept(self, old: Entry) -> str | None:
        if why := clash(self.origin, old.path, self._spellings):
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
        paths = _paths_to(old.path.removesuffix("/"))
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
        return look_alikes(entry.path for entry in self.target() if entry.name and entry.origin)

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
    ) -> bool:
        return bool(
            store(self._client, self.destination.bucket, *self._upload(entry, old), transfers, batched)
        )

    def _upload(self, entry: Entry, old: Entry | None) -> tuple[Upload, PutOptions]:
        assert isinstance(entry.origin, LocalFile)
        upload = Upload.of(entry.origin, key_in(self.destination.prefix, entry.name))
        options = _PLAIN
        if old and old.permissions is not None and self._keeps_mode(entry, old):
            options = replace(options, metadata={MODE: mode_text(old.permissions)})
        return upload, options

    def _keeps_mode(self, new: Entry, old: Entry) -> bool:
        """Neither a disk without modes nor the umask changes a stored mode, unless that would show private contents."""
        if new.permissions is None or old.permissions is None or super().same_mode(new, old):
            return True
        return self.same_mode(new, old) and not shows_more(old.permissions, than=new.permissions)


class Down(Direction[Below, Path]):
    """Fetches the objects of a place in a bucket into a folder. Never writes outside the folder."""

    action, verb, noun = "fetch", "fetched", "file"

    def __init__(
        self, client: Client, origin: Below, destination: Path, links: str, say: Callable[[str], None]
    ) -> None:
        """The folder is created only when something is written into it."""
        super().__init__(client, origin, destination, links, say)
        self._writer = TreeWriter(destination, say, keeps_links=links == "keep")
        self._tree = self._writer.tree
        self._spellings = self._tree.spellings  # it knows the new folders without a listing

    def __exit__(self, *_: object) -> None:
        self._writer.__exit__()

    def note_shadowed(self, entry: Entry) -> None:
        self._writer.note_shadowed(entry.name)

    def source(self) -> Iterator[Entry | Unmappable]:
        shadows = Shadows()
        for entry in objects_below(self._client, self.origin, self._links):
            try:
                if entry.origin is not None:
                    self._writer.place_of(entry.name, entry.size)
                    shadows.check(entry.name, is_empty=not entry.size)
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
        if new.permissions is None or old.permissions is None:
            return True
        return self._mode_for(new, old) == old.permissions or super().same_mode(new, old)

    def _mode_for(self, new: Entry, old: Entry) -> int:
        assert new.permissions is not None and old.permissions is not None
        if new.is_folder:
            return self._writer.folder_mode(new.name.split("/")[:-1], old.permissions, new.permissions)
        stored = new.permissions & ~self._writer.withheld(new.name.split("/"))
        return after_mirroring(old.permissions, stored, is_folder=False)

    def must_prepare(self, new: Entry) -> bool:
        return new.permissions is not None and is_read_only(new.permissions)

    def prepare(self, new: Entry) -> None:
        job = self._job(new)
        self._writer.prepare_folder(job.place.parts, job.metadata)

    def copy_attributes(self, new: Entry, old: Entry) -> None:
        job = self._job(new)
        if new.is_folder:
            self._writer.write_folder(job.place.parts, job.metadata)
            return
        if not self.same_time(new, old):
            self._tree.set_time(job.place.parts, new.modified_ns)
        if not self.same_mode(new, old):
            self._tree.set_permissions(job.place.parts, self._mode_for(new, old))

    def _job(self, entry: Entry) -> Fetch:
        assert isinstance(entry.origin, ObjectInfo)
        place = self._writer.place_of(entry.name, entry.size)
        return Fetch(entry.origin.key, place, entry.size, entry.origin.metadata)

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

    def fits_batch(self, entry: Entry) -> bool:
        return not entry.is_folder

    def send_batch(self, pairs: Sequence[tuple[Entry, Entry | None]]) -> Sequence[SmallObject | None]:
        keys = [(self.origin.prefix + entry.name, None) for entry, _ in pairs]
        return self._batches.get(self.origin.bucket, keys)

    def transfer(
        self, entry: Entry, old: Entry | None, transfers: Transfers, batched: SmallObject | None = None
    ) -> bool:
        job = self._job(entry)
        fetch(self._client, self.origin.bucket, job, self._writer, transfers, batched)
        if job.place.kind is Kind.FILE:
            if entry.precision_ns is None:  # or an overwrite within that second would go unnoticed
                self._tree.set_time(job.place.parts, entry.modified_ns)
            if old and not self.same_mode(entry, old):  # it has kept the mode of the file that it replaces
                self._tree.set_permissions(job.place.parts, self._mode_for(entry, old))
        return True

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        errors: list[Exception | None] = []
        for entry in entries:
            try:
                self._remove(entry)
                errors.append(None)
            except (Unmappable, OSError) as problem:
                errors.append(problem)
        return errors

    def _remove(self, entry: Entry) -> None:
        """A folder stays if something is left in it. So does what this run has put in the entry's place."""
        parts = entry.path.removesuffix("/").split("/")
        self._writer.make_writable(parts[:-1])
        if entry.is_folder:
            self._tree.remove_empty(parts)
            return
        with suppress(FileNotFoundError):
            status = os.lstat(self.destination / entry.path)
            is_replaced = self._writer.keeps_links and is_link(status) != entry.is_link
            if not (is_replaced or stat.S_ISDIR(status.st_mode)):
                self._tree.remove(parts)

    def _has_object(self, key: str) -> bool:
        return any(
            info.key == key for info in islice(self._client.list(self.origin.bucket, key, page_limit=1), 1)
        )


class Across(_IntoBucket[Below]):
    """Copies the objects of one place to another within the cluster. The caller checks that they do not overlap."""

    action, verb = "copy", "copied"

    def source(self) -> Iterator[Entry | Unmappable]:
        return objects_below(self._client, self.origin, self._links)

    def same_mode(self, new: Entry, old: Entry) -> bool:
        if new.is_folder and old.permissions is None:  # which would leave a private folder open
            return new.permissions is None
        return super().same_mode(new, old)

    def same_time(self, new: Entry, old: Entry) -> bool:
        """The time at which an object was stored is not copied, and says nothing about the copy. Then the ETags decide."""
        assert isinstance(new.origin, ObjectInfo) and isinstance(old.origin, ObjectInfo)
        if new.precision_ns is None:
            return new.origin.etag == old.origin.etag
        return super().same_time(new, old)

    def transfer(self, entry: Entry, old: Entry | None, transfers: Transfers, batched: None = None) -> bool:
        source, target = self.origin, self.destination
        with transfers.begin(entry.name, entry.size) as item:
            self._client.copy(
                source.bucket,
                key_in(source.prefix, entry.name),
                target.bucket,
                key_in(target.prefix, entry.name),
            )
            item.moved(entry.size)
        return True


def _paths_to(name: str) -> list[str]:
    """`a`, `a/b` and `a/b/c` for `a/b/c`."""
    return list(accumulate(name.split("/"), "{}/{}".format))


def in_the_way(names: Sequence[str]) -> Callable[[str], bool]:
    """A test for whether a file is where one of `names` needs a folder, or is at or below one of them."""
    files = {name for name in names if not name.endswith("/")}
    folders = {path for name in names for path in _paths_to(name)[:-1]}
    return lambda file: file in folders or not files.isdisjoint(_paths_to(file))
