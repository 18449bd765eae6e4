"""Works out from the file names in one key's backup folder which versions the key had when, and what may be pruned.

The folder holds contents (a version's bytes), records (a version's metadata from some time on) and removals. Records and
removals belong to a slot: each version id is one slot, and all null versions, which replace one another, share one.

FOLDER-1  A key's state at time T is, for each slot, the last record or removal whose time is at most T.
FOLDER-2  Pruning may stop anywhere in a list from `Folder.prunable`. That changes no state at or after the horizon, and
    never gives a slot a version at a time when it had another version or none.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from itertools import chain
from typing import NamedTuple

from blake3 import blake3

from peer.backup.target.names import (
    NULL,
    Content,
    Record,
    Removal,
    is_folder,
    parse_file_name,
    unrecorded_slot_of,
)
from peer.backup.target.store import Entry, Store
from peer.base.times import DAY_US

MIN_ORPHAN_AGE_US = 7 * DAY_US
"""A content without a record is kept this much longer, because S3 dates a multipart upload by its start."""


class Horizon(NamedTuple):
    """A file may be pruned if it was superseded by this time, which is given by two clocks. Both must agree."""

    named_us: int
    """Compared with the times in file names, which come from the cluster's clocks."""
    listed_us: int
    """Compared with the times in listings, which come from the target's clock."""


class Folder:
    """The files of one key, as one listing showed them."""

    __slots__ = ("contents", "entries", "name", "slots")

    def __init__(self, name: str, entries: Iterable[Entry] = ()) -> None:
        self.name = name
        self.slots: dict[str, list[Record | Removal]] = {}
        """The files of each slot, oldest first. At equal times, a record comes after a removal."""
        self.contents: list[Content] = []
        self.entries: dict[Content | Record | Removal, Entry] = {}
        for entry in entries:
            file = parse_file_name(name, entry.name[len(name) :])
            if file is None or file in self.entries:
                continue
            self.entries[file] = entry
            if isinstance(file, Content):
                self.contents.append(file)
            else:
                self.slots.setdefault(file.slot, []).append(file)
        for files in self.slots.values():
            if len(files) > 1:
                files.sort(key=lambda file: (file.time_us, isinstance(file, Record), self.entries[file].name))

    def at(self, time_us: int | None = None) -> list[Record]:
        """Return the versions at a time, or the latest ones, oldest first (FOLDER-1). They need not be intact."""
        records = []
        for files in self.slots.values():
            last = next(
                (file for file in reversed(files) if time_us is None or file.time_us <= time_us), None
            )
            if isinstance(last, Record):
                records.append(last)
        return sorted(records, key=lambda record: record.version)

    def is_intact(self, record: Record) -> bool:
        """Whether a record and its content are listed with the sizes that were sent."""
        return self.entries[record].size == record.sent.size and self.is_content_intact(record)

    def is_content_intact(self, record: Record) -> bool:
        if record.content is None or record.content_sent is None:
            return True
        entry = self.entries.get(record.content)
        return entry is not None and entry.size == record.content_sent.size

    def summand(self) -> int:
        """Sum `summand_of` over the latest versions. One that is not intact adds a value that the cluster cannot match."""
        return sum(
            summand_of(self.name, record.digest if self.is_intact(record) else record.name)
            for record in self.at()
        )

    def unrecorded(self, time_us: int | None = None) -> list[Content]:
        """Return the contents that have no record, and whose version was not known to be removed by `time_us` (or ever).

        For each of them, either a copy was interrupted or the target has lost the record.
        """
        records = (file for file in self.entries if isinstance(file, Record))
        recorded_times = {record.content.modified_us for record in records if record.content}
        candidates = [content for content in self.contents if content.modified_us not in recorded_times]
        if not candidates:
            return []
        # The writer can say that it gave a content up, with a removal in a special slot (`unrecorded_slot_of`). Any other
        # removal, and any file of the null slot, may have ended the versions that are older than it.
        special_slots = {unrecorded_slot_of(content) for content in self.contents}
        used_slots, ended_us = set(), 0
        for file in chain.from_iterable(self.slots.values()):
            if time_us is None or file.time_us <= time_us:
                used_slots.add(file.slot)
                if file.slot == NULL or (isinstance(file, Removal) and file.slot not in special_slots):
                    ended_us = max(ended_us, file.time_us)
        return [
            content
            for content in candidates
            if content.modified_us > ended_us and unrecorded_slot_of(content) not in used_slots
        ]

    def prunable(self, horizon: Horizon) -> list[list[str]]:
        """Return a list of file names for each slot with old files. Delete each list in order, and abandon it at the
        first failure (FOLDER-2). A content comes after the last record that refers to it."""
        references: dict[Content | None, int] = {}
        for file in self.entries:
            if isinstance(file, Record):
                references[file.content] = references.get(file.content, 0) + 1
        name_lists = []
        for files in self.slots.values():
            names = []
            for old in self._superseded(files, horizon):
                names.append(self.entries[old].name)
                if isinstance(old, Record) and old.content is not None:
                    references[old.content] -= 1
                    if not references[old.content] and old.content in self.entries:
                        names.append(self.entries[old.content].name)
            if names:
                name_lists.append(names)
        return name_lists

    def unused(self) -> list[Content]:
        """Return the contents to which no record refers."""
        used = {file.content for file in self.entries if isinstance(file, Record)}
        return [content for content in self.contents if content not in used]

    def orphans(self, horizon: Horizon) -> list[str]:
        """Return the names of the unused contents that may be deleted.

        Such a content may be one whose record the target has lost. So it is kept while the folder has any removal, and
        while the file that may have replaced it is newer than the horizon.
        """
        unused = self.unused()
        if not unused or any(isinstance(file, Removal) for file in self.entries):
            return []
        files = [file for slot in self.slots.values() for file in slot]

        def is_needed(content: Content) -> bool:
            later = (file for file in files if file.time_us > content.modified_us)
            following = min(
                later, key=lambda file: (file.time_us, -self.entries[file].modified_us), default=None
            )
            return following is not None and self._is_recent(following, horizon)

        old = (
            content
            for content in unused
            if self.entries[content].modified_us <= horizon.listed_us - MIN_ORPHAN_AGE_US
        )
        return [self.entries[content].name for content in old if not is_needed(content)]

    def _is_recent(self, file: Record | Removal, horizon: Horizon) -> bool:
        return file.time_us > horizon.named_us or self.entries[file].modified_us > horizon.listed_us

    def _superseded(self, files: list[Record | Removal], horizon: Horizon) -> list[Record | Removal]:
        """Return a slot's oldest files, which no state since the horizon needs. A damaged record supersedes nothing."""
        count = 0
        for index, file in enumerate(files):
            if self._is_recent(file, horizon):
                break
            if isinstance(file, Removal):
                count = index + 1
            elif self.is_intact(file):
                count = index
        return files[:count]


def summand_of(folder: str, digest: str) -> int:
    """Return a version's 128-bit hash. The cluster is compared with the backup by sums of these hashes."""
    return int.from_bytes(blake3(f"{folder}{digest}".encode()).digest(16))


async def folders_in(store: Store, prefix: str = "") -> AsyncIterator[Folder]:
    """Yield the folders of the keys below a prefix, in listing order. Other files are skipped."""
    entries: list[Entry] = []
    async for name, part, is_last in split_by_folder(store.list(prefix)):
        entries += part
        if is_last:
            if (folder := Folder(name, entries)).entries:
                yield folder
            entries = []


async def split_by_folder(pages: AsyncIterator[list[Entry]]) -> AsyncIterator[tuple[str, list[Entry], bool]]:
    """Split the pages of a listing by key. Yield a folder's name, some of its entries, and whether these are its last.

    The entries may be empty, and the name is "" until the first key's folder is reached.
    """
    name, skipped = "", ""
    async for page in pages:
        entries: list[Entry] = []
        for entry in page:
            parent = entry.name[: entry.name.rfind("/") + 1]
            if parent == skipped or not parent:
                continue
            if parent != name:
                if not is_folder(parent):
                    skipped = parent
                    continue
                yield name, entries, True
                name, entries = parent, []
            entries.append(entry)
        yield name, entries, False
    yield name, [], True


async def read_folder(store: Store, name: str) -> Folder:
    """List the folder of one key. The result is empty if the target does not have the key."""
    return Folder(name, [entry async for page in store.list(name) for entry in page])
