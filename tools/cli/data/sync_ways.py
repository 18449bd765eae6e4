"""The directions of `atoll sync`: from a folder into a bucket, from a bucket into a folder, and between places in
buckets."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

from peer.base.filetimes import MTIME, modified_ns, with_time
from peer.base.system import is_dir
from peer.client.model import ObjectInfo
from peer.client.sync import Client
from peer.client.wire import quote_key
from peer.errors import AtollError, Invalid, NotFound
from tools.cli.data.get import Fetch, fetch
from tools.cli.data.places import Below
from tools.cli.data.put import Manner, Upload, store
from tools.clikit.differences import Entry
from tools.clikit.localtree import LocalFile, LocalTree, Shadows, Unmappable, parts_of, walk
from tools.clikit.progress import Transfers

_PLAIN = Manner(content_type=None, metadata={}, headers={}, tags={}, if_match=None, if_none_match=None)


class Way(Protocol):
    """One direction: reads both sides and changes the target. `move` and `remove` may be called from many threads."""

    action: str
    """What is done to an entry, as in "store"."""
    verb: str
    """The past tense of `action`, as in "stored"."""
    origin: str
    """The source's name, for messages."""
    destination: str
    """The target's name, for messages."""
    noun: str
    """What an entry of the target is called: "file" or "object"."""

    def __enter__(self) -> Self:
        """Begin a run. Raises OSError if the source is a local folder that cannot be read."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close what the run has opened. The client stays open."""

    def source(self) -> Iterator[Entry | Unmappable]:
        """The entries of the source, ordered by `Entry.place`. What cannot be read, or cannot exist at the target, is
        an Unmappable with the reason."""

    def target(self) -> Iterator[Entry]:
        """The entries of the target, ordered by `Entry.place`. What cannot be listed in a local folder is left out."""

    def has_folder(self, mark: Entry) -> bool:
        """Whether the entry is an object that stands for a folder, and this folder exists on this machine. Always False
        between buckets."""

    def same_bytes(self, new: Entry, old: Entry) -> bool | None:
        """Whether both have the same content; None if that cannot be told without transferring it. Between buckets,
        different ETags count as different content."""

    def adopt(self, new: Entry, old: Entry) -> None:
        """Give the target's entry `old` the modification time of the source's entry `new`, as both have the same
        content. Failures are ignored. Does nothing between buckets."""

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Copy the entry to the target; the source keeps it. Raises Unmappable if something in a target folder is in
        the way."""

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Remove entries from the target. Returns the error of each, None if there was none. Raises AtollError if a
        request fails as a whole; some entries may be gone then."""


def objects_below(client: Client, place: Below) -> Iterator[Entry]:
    """The objects of a place, each named by its key without the prefix. An object whose key is the prefix itself is
    left out."""
    for info in client.list(place.bucket, place.prefix, metadata=True):
        assert isinstance(info, ObjectInfo)  # without a delimiter there are no prefixes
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


class Up:
    """Stores a folder's files in a bucket."""

    action, verb = "store", "stored"

    def __init__(self, client: Client, folder: Path, place: Below, links: str) -> None:
        """`folder` is the source, `place` the target. `links`: the value of --links."""
        self.origin, self.destination, self.noun = str(folder), str(place), "object"
        self._client = client
        self._folder = folder
        self._place = place
        self._links = links

    def __enter__(self) -> Self:
        """Check that the source folder can be read. Raises OSError otherwise."""
        with os.scandir(self._folder):  # raises OSError early if the folder cannot be read
            return self

    def __exit__(self, *_: object) -> None:
        pass

    def source(self) -> Iterator[Entry | Unmappable]:
        """The folder's files. One that cannot be stored, such as one with an invalid key, is an Unmappable."""
        for entry in files_below(self._folder, self._links):
            if isinstance(entry, Entry):
                try:
                    quote_key(self._place.prefix + entry.name)
                except Invalid as why:
                    yield Unmappable(f"{self._folder / entry.name}: {why}", entry.name)
                    continue
            yield entry

    def target(self) -> Iterator[Entry]:
        """The objects below the target prefix."""
        return objects_below(self._client, self._place)

    def has_folder(self, mark: Entry) -> bool:
        """Whether the entry is a folder marker object whose folder exists locally."""
        return _is_mark(mark) and is_dir(self._folder / mark.name)

    def same_bytes(self, new: Entry, old: Entry) -> bool | None:
        """Whether file and object have the same content; None if that cannot be told without a transfer."""
        return _same_bytes(self._client, new, old)

    def adopt(self, new: Entry, old: Entry) -> None:
        """Copy the object `old` onto itself with the time of the file `new` in its metadata. The next run then need not
        compare the contents. In a bucket that keeps versions, this adds one. The copy has neither the object's ACL nor
        its lock. Failures are ignored."""
        assert isinstance(old.origin, ObjectInfo)
        here = self._place.bucket, old.origin.key
        kept = {name: value for name, value in old.origin.metadata.items() if name != MTIME}
        metadata = with_time(kept, new.modified_ns)
        with suppress(AtollError):  # an older peer cannot copy; then the next run compares the contents again
            self._client.copy(*here, *here, metadata=metadata, source_if_match=old.origin.etag)

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Upload the file. The local file stays."""
        assert isinstance(entry.origin, LocalFile)
        upload = Upload(entry.origin.path, self._place.prefix + entry.name, entry.size, entry.modified_ns)
        store(self._client, self._place.bucket, upload, _PLAIN, transfers)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Delete these objects from the target. Returns the error of each, None if there was none. Raises AtollError if a
        request fails as a whole."""
        return _remove(self._client, self._place, entries)


class Down:
    """Fetches the objects of a place in a bucket into a folder. Never writes outside the folder."""

    action, verb = "fetch", "fetched"

    def __init__(self, client: Client, place: Below, folder: Path, links: str) -> None:
        """`place` is the source, `folder` the target. `links`: the value of --links, for listing the folder."""
        self.origin, self.destination, self.noun = str(place), str(folder), "file"
        self._client = client
        self._place = place
        self._folder = folder
        self._links = links
        self._tree = LocalTree(folder)

    def __enter__(self) -> Self:
        """Return self. The target folder is created only when something is written into it."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the target folder's descriptor, if it was opened."""
        self._tree.__exit__()

    def source(self) -> Iterator[Entry | Unmappable]:
        """The objects below the prefix. One whose key cannot become a local path is an Unmappable."""
        shadows = Shadows()
        for entry in objects_below(self._client, self._place):
            try:
                parts_of(entry.name.removesuffix("/") if _is_mark(entry) else entry.name)
                shadows.check(entry.name)
            except Unmappable as why:
                yield Unmappable(f"{self._place}{entry.name}: not written: {why}", entry.name)
            else:
                yield entry

    def target(self) -> Iterator[Entry]:
        """The local folder's files, without what cannot be listed; nothing if the folder does not exist."""
        if is_dir(self._folder):
            for entry in files_below(self._folder, self._links):
                if isinstance(entry, Entry):
                    yield entry

    def has_folder(self, mark: Entry) -> bool:
        """Whether the entry is a folder marker object whose folder exists locally."""
        return _is_mark(mark) and is_dir(self._folder / mark.name)

    def same_bytes(self, new: Entry, old: Entry) -> bool | None:
        """Whether file and object have the same content; None if that cannot be told without a transfer."""
        return _same_bytes(self._client, old, new)

    def adopt(self, new: Entry, old: Entry) -> None:
        """Give the local file `old` the modification time of the object `new`. Failures are ignored."""
        with suppress(Unmappable, OSError):
            self._tree.set_time(old.name.split("/"), new.modified_ns)

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Download the object, or create the folder that it stands for. The object stays."""
        folder = _is_mark(entry)
        parts = entry.name.removesuffix("/").split("/")
        job = Fetch(self._place.prefix + entry.name, parts, entry.size, folder)
        fetch(self._client, self._place.bucket, job, self._tree, transfers)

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
        if any((self._folder.joinpath(*parts)).iterdir()):
            return True
        try:
            self._client.stat(self._place.bucket, f"{self._place.prefix}{'/'.join(parts)}/")
        except NotFound:
            return False
        return True


class Across:
    """Copies the objects of one place to another within the cluster."""

    action, verb = "copy", "copied"

    def __init__(self, client: Client, source: Below, target: Below) -> None:
        """Prepare to copy from `source` to `target`. The caller checks that they do not overlap."""
        self.origin, self.destination, self.noun = str(source), str(target), "object"
        self._client = client
        self._source = source
        self._target = target

    def __enter__(self) -> Self:
        """Return self; there is nothing to open."""
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def source(self) -> Iterator[Entry | Unmappable]:
        """The objects below the source prefix."""
        return objects_below(self._client, self._source)

    def target(self) -> Iterator[Entry]:
        """The objects below the target prefix."""
        return objects_below(self._client, self._target)

    def has_folder(self, mark: Entry) -> bool:
        """Always False: no local folder is involved."""
        return False

    def same_bytes(self, new: Entry, old: Entry) -> bool | None:
        """Whether the ETags are equal. Equal contents with different ETags count as different."""
        assert isinstance(new.origin, ObjectInfo) and isinstance(old.origin, ObjectInfo)
        return new.origin.etag == old.origin.etag  # if the ETags differ, a copy is cheap enough

    def adopt(self, new: Entry, old: Entry) -> None:
        pass  # between buckets, the target keeps its modification time

    def move(self, entry: Entry, transfers: Transfers) -> None:
        """Copy the object to the target on the server. The source keeps it."""
        source, target = self._source, self._target
        item = transfers.begin(entry.name, entry.size)
        worked = False
        try:
            self._client.copy(
                source.bucket, source.prefix + entry.name, target.bucket, target.prefix + entry.name
            )
            item.moved(entry.size)
            worked = True
        finally:
            item.end(worked=worked)

    def remove(self, entries: Sequence[Entry]) -> Sequence[Exception | None]:
        """Delete these objects from the target. Returns the error of each, None if there was none. Raises AtollError if a
        request fails as a whole."""
        return _remove(self._client, self._target, entries)


def _remove(client: Client, place: Below, entries: Sequence[Entry]) -> Sequence[Exception | None]:
    """Remove objects below a place. Returns the error of each, None if there was none. Raises AtollError if a request
    fails as a whole."""
    keys = [place.prefix + entry.name for entry in entries]
    errors = {done.key: done.error for done in client.delete_many(place.bucket, keys)}
    return [errors[key] for key in keys]


def _is_mark(entry: Entry) -> bool:
    """Whether this is the empty object by which S3 tools mark a folder."""
    return entry.size == 0 and entry.name.endswith("/")


def _same_bytes(client: Client, file: Entry, stored: Entry) -> bool | None:
    """Whether a file has the same bytes as an object; None if that cannot be told."""
    assert isinstance(file.origin, LocalFile) and isinstance(stored.origin, ObjectInfo)
    return client.same_bytes(file.origin.path, stored.origin)
