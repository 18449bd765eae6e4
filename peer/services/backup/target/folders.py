"""Works out from the file names in one key's backup folder which versions the key had when, and what may be pruned.

FOLDER-1  A key's state at time T is, for each slot, the last record or removal whose time is at most T.
FOLDER-2  Pruning may be interrupted after any file. States at or after the horizon never change. An earlier state may
    lose a version, but never shows a wrong one, because the files of a slot are deleted oldest first.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from itertools import chain
from typing import NamedTuple

from blake3 import blake3

from peer.base.times import DAY_US
from peer.services.backup.target.names import (
    NULL,
    Content,
    Record,
    Removal,
    is_folder,
    parse_file_name,
    unrecorded_slot_of,
)
from peer.services.backup.target.store import Entry, Store

MIN_ORPHAN_AGE_US = 7 * DAY_US
"""A content without a record is kept this much longer than the retention period. It may be from a long upload whose
record is still to come, and S3 lists a multipart upload with the time at which it began."""


class Horizon(NamedTuple):
    """The horizon, by each of two clocks. A file counts as old only if it is old by both."""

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
        """What the listing showed of each file. `Entry.modified_us` is when the target stored the file, whereas
        `Content.modified_us` is the time in a content's name."""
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
        """Return the records of the key's state at a time, or of its latest state, oldest version first (FOLDER-1)."""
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
        """Return this key's share of the checksum by which the backup is compared with the cluster.

        The cluster adds up a hash of each version's metadata digest, and so does this. For a damaged version it hashes
        the file name instead, so that the checksums differ and the version is copied again.
        """
        return sum(
            summand_of(self.name, record.digest if self.is_intact(record) else record.name)
            for record in self.at()
        )

    def unrecorded(self, time_us: int | None = None) -> list[Content]:
        """Return the contents whose record may be missing from the state at `time_us`, or from the latest state.

        Either their copy was interrupted, or the target has lost the record. A content without a record is harmless,
        and is not returned, in the three cases that are numbered below.
        """
        # 1. Its version was copied again. The new content then has the same time in its name, and has a record.
        records = (file for file in self.entries if isinstance(file, Record))
        recorded_times = {record.content.modified_us for record in records if record.content}
        candidates = [content for content in self.contents if content.modified_us not in recorded_times]
        if not candidates:
            return []
        files = [file for file in self._slot_files() if time_us is None or file.time_us <= time_us]

        # 2. It was abandoned, because its version was deleted in the middle of the copy. The backup notes that with a
        # removal whose slot is not a version id, but is derived from the content's name.
        abandon_slots = {unrecorded_slot_of(content) for content in self.contents}
        abandoned = {file.slot for file in files} & abandon_slots

        # 3. Its version may have been deleted or overwritten since. We do not know which version that is, so every later
        # removal of a version counts, and so does every later write to the NULL slot.
        def ends_a_version(file: Record | Removal) -> bool:
            return file.slot == NULL or (isinstance(file, Removal) and file.slot not in abandon_slots)

        last_end_us = max((file.time_us for file in files if ends_a_version(file)), default=0)
        return [
            content
            for content in candidates
            if unrecorded_slot_of(content) not in abandoned and content.modified_us > last_end_us
        ]

    def prunable(self, horizon: Horizon) -> list[list[str]]:
        """Return the names of the superseded files, in one list for each slot.

        The caller must delete each list in order, and skip its rest after a failure (FOLDER-2). A content comes after
        the last record that refers to it.
        """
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

    def unreferenced(self) -> list[Content]:
        """Return all contents that no record names, including those that `unrecorded` regards as harmless."""
        referenced = {file.content for file in self.entries if isinstance(file, Record)}
        return [content for content in self.contents if content not in referenced]

    def orphans(self, horizon: Horizon) -> list[str]:
        """Return the names of the unreferenced contents that pruning may delete.

        If the target has lost a record, its content can still be recovered by hand. So such a content is kept until
        its version must have been deleted or replaced before the horizon.
        """
        unreferenced = self.unreferenced()
        if not unreferenced:
            return []
        if any(isinstance(file, Removal) for file in self.entries):
            return []  # it may be the removal of any content's version, so wait until it is pruned
        files = self._slot_files()

        def may_be_replaced_recently(content: Content) -> bool:
            """The first record after the content may have replaced its version. Several may tie for first."""
            later = [file for file in files if file.time_us > content.modified_us]
            first_us = min((file.time_us for file in later), default=None)
            return any(self._is_recent(file, horizon) for file in later if file.time_us == first_us)

        stored_by_us = horizon.listed_us - MIN_ORPHAN_AGE_US
        return [
            self.entries[content].name
            for content in unreferenced
            if self.entries[content].modified_us <= stored_by_us and not may_be_replaced_recently(content)
        ]

    def _slot_files(self) -> list[Record | Removal]:
        return list(chain.from_iterable(self.slots.values()))

    def _is_recent(self, file: Record | Removal, horizon: Horizon) -> bool:
        return file.time_us > horizon.named_us or self.entries[file].modified_us > horizon.listed_us

    def _superseded(self, files: list[Record | Removal], horizon: Horizon) -> list[Record | Removal]:
        """Return a slot's oldest files, which no state since the horizon needs. A damaged record supersedes nothing."""
        count = 0
        for index, file in enumerate(files):
            if self._is_recent(file, horizon):
                break
            if isinstance(file, Removal):
                count = index + 1  # an empty slot means the same as a removal, so the removal is deleted, too
            elif self.is_intact(file):
                count = index  # the record itself stays
        return files[:count]


def summand_of(folder: str, digest: str) -> int:
    """Return a 128-bit hash of a version. A sum of such hashes is a checksum that does not depend on their order."""
    return int.from_bytes(blake3(f"{folder}{digest}".encode()).digest(16))


async def folders_in(store: Store, prefix: str = "") -> AsyncGenerator[Folder]:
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
