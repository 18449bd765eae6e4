"""What the names in the folder of one key say: its versions at any time, and what may be pruned.

FOLDER-1  A key's state at T is, for each slot, the slot's last record or `Removal` whose time is at most T.
FOLDER-2  Deleting any beginning of a run of `Folder.prunable` changes no state at or after the horizon, and gives no slot a
    version at a time when it had another or none.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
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
"""Content without a record stays at least so long. S3 lists an upload in parts with the time of its start."""


class Horizon(NamedTuple):
    """What was superseded up to these times may be pruned."""

    named_us: int
    """For the times in names, which come from the cluster's clocks."""
    listed_us: int
    """For the times in listings, which come from the target's clock."""


class Folder:
    """The files of one key, as one listing showed them."""

    __slots__ = ("contents", "entries", "name", "slots")

    def __init__(self, name: str, entries: Iterable[Entry] = ()) -> None:
        self.name = name
        self.slots: dict[str, list[Record | Removal]] = {}
        """Each in the order of time."""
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
        """The versions at a time, or the latest ones; oldest first (FOLDER-1). Not all may be intact."""
        found = []
        for files in self.slots.values():
            last = next((one for one in reversed(files) if time_us is None or one.time_us <= time_us), None)
            if isinstance(last, Record):
                found.append(last)
        return sorted(found, key=lambda record: record.version)

    def is_intact(self, record: Record) -> bool:
        """Whether a record of this folder and its content are listed with the sizes that were sent."""
        return self.entries[record].size == record.sent.size and self.is_content_intact(record)

    def is_content_intact(self, record: Record) -> bool:
        if record.content is None or record.content_sent is None:
            return True
        entry = self.entries.get(record.content)
        return entry is not None and entry.size == record.content_sent.size

    def summand(self) -> int:
        """The sum of `summand_of` over the latest versions. One that is not held counts as a state that no version has."""
        return sum(
            summand_of(self.name, one.digest if self.is_intact(one) else one.name) for one in self.at()
        )

    def unrecorded(self, time_us: int | None = None) -> list[Content]:
        """The contents of versions that have no record, and of which nothing says that they had gone by a time, or at all.
        Either a copy was interrupted, or the target has lost the record."""
        recorded = {
            one.content.modified_us for one in self.entries if isinstance(one, Record) and one.content
        }
        found = [content for content in self.contents if content.modified_us not in recorded]
        if not found:
            return []
        files = [
            one for slot in self.slots.values() for one in slot if time_us is None or one.time_us <= time_us
        ]
        own = {unrecorded_slot_of(content) for content in self.contents}
        ends = (
            one for one in files if one.slot == NULL or (isinstance(one, Removal) and one.slot not in own)
        )
        replaced_us = max((one.time_us for one in ends), default=0)
        given_up = {one.slot for one in files}
        return [
            one for one in found if one.modified_us > replaced_us and unrecorded_slot_of(one) not in given_up
        ]

    def prunable(self, horizon: Horizon) -> list[list[str]]:
        """Runs of names. Each is to be deleted in its order, and given up at the first failure (FOLDER-2)."""
        users: dict[Content | None, int] = {}
        for file in self.entries:
            if isinstance(file, Record):
                users[file.content] = users.get(file.content, 0) + 1
        runs = []
        for files in self.slots.values():
            run = []
            for old in self._superseded(files, horizon):
                run.append(self.entries[old].name)
                if isinstance(old, Record) and old.content is not None:
                    users[old.content] -= 1
                    if not users[old.content] and old.content in self.entries:
                        run.append(self.entries[old.content].name)
            if run:
                runs.append(run)
        return runs

    def unused(self) -> list[Content]:
        used = {file.content for file in self.entries if isinstance(file, Record)}
        return [content for content in self.contents if content not in used]

    def orphans(self, horizon: Horizon) -> list[str]:
        """Old contents that no record names. The target may have lost the record, so they outlast every removal, and
        the keep of what has replaced them."""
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
            one for one in unused if self.entries[one].modified_us <= horizon.listed_us - MIN_ORPHAN_AGE_US
        )
        return [self.entries[content].name for content in old if not is_needed(content)]

    def _is_recent(self, file: Record | Removal, horizon: Horizon) -> bool:
        return file.time_us > horizon.named_us or self.entries[file].modified_us > horizon.listed_us

    def _superseded(self, files: list[Record | Removal], horizon: Horizon) -> list[Record | Removal]:
        """The beginning of a slot that no state since the horizon needs. A damaged record supersedes nothing."""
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
    """What one version adds to the sums of a comparison: 128 bits."""
    return int.from_bytes(blake3(f"{folder}{digest}".encode()).digest(16))


def folders_in(store: Store, prefix: str = "") -> AsyncIterator[Folder]:
    """The folders of keys below a prefix, in the order of the store's listing. Other files are passed over."""
    return folders_of(store.list(prefix))


async def folders_of(pages: AsyncIterator[list[Entry]]) -> AsyncIterator[Folder]:
    entries: list[Entry] = []
    async for name, run, ends in split_by_folder(pages):
        entries += run
        if ends:
            if (folder := Folder(name, entries)).entries:
                yield folder
            entries = []


async def split_by_folder(pages: AsyncIterator[list[Entry]]) -> AsyncIterator[tuple[str, list[Entry], bool]]:
    """Yield a key's folder, its entries of one page, and whether they are its last."""
    name, other = "", ""
    async for page in pages:
        entries: list[Entry] = []
        for entry in page:
            above = entry.name[: entry.name.rfind("/") + 1]
            if above == other or not above:
                continue
            if above != name:
                if not is_folder(above):
                    other = above
                    continue
                yield name, entries, True
                name, entries = above, []
            entries.append(entry)
        yield name, entries, False
    yield name, [], True


async def read_folder(store: Store, name: str) -> Folder:
    """List the folder of one key. It is empty if the target has nothing of the key."""
    return Folder(name, [entry async for page in store.list(name) for entry in page])
