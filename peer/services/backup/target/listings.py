"""Holds the listing of one key's backup folder in bounded memory, however many files the key has.

`Folder` holds such files in memory, and `Listing` wraps a `Folder`. A listing of over MAX_FILES files is **spilled** to a
temporary database instead. Callers read either kind in **windows**: a window is a `Folder` with some of the slots, and the
contents that their records name.

WINDOW-1  A listing gives the same answers in memory and on disk. A slot can be judged without the other slots, because
    slots never share a content. A content without a record is in no slot, so a window may lack it.
"""

from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from peer.base.jobs.sorting import Scratch
from peer.services.backup.target.folder_walk import scratch_in
from peer.services.backup.target.folders import Folder, Horizon, split_by_folder
from peer.services.backup.target.listing_database import DATABASE_NAME, UNLISTED_SIZE, ListingDatabase
from peer.services.backup.target.names import NULL, Content, Record, Removal
from peer.services.backup.target.store import Entry, Retry, Store, TargetError

MAX_FILES: Final = 10_000
"""A longer listing is spilled to disk. In memory, each file takes about 1 KB."""
WINDOW_FILES: Final = 1000
"""The number of records and removals in a window. Its last slot is always included completely."""
_NEVER_US: Final = 1 << 62
_AFTER_ALL_SLOTS: Final = "~"


class Span(NamedTuple):
    """A record or removal, which is in force from its own time until that of the `following` file of its slot."""

    file: Record | Removal
    following: Record | Removal | None
    folder: Folder
    """Has the entries of this file and its content, but perhaps no others."""

    @property
    def until_us(self) -> int:
        """The end of the span, or 0 if it has not ended."""
        return self.following.time_us if self.following else 0

    def covers(self, time_us: int | None) -> bool:
        """Whether this file is in force at `time_us`. None asks whether it is the last of its slot."""
        if time_us is None:
            return self.following is None
        return self.file.time_us <= time_us and (self.following is None or time_us < self.until_us)


def spans_of(folder: Folder) -> Iterator[Span]:
    """Yield the spans slot by slot, each slot in time order. NULL comes first, then the version ids, which sort by age."""
    for slot in sorted(folder.slots, key=lambda slot: "" if slot == NULL else slot):
        files = folder.slots[slot]
        for file, following in zip(files, [*files[1:], None], strict=True):
            yield Span(file, following, folder)


class Listing:
    """A listing in memory, whose only window is the entire folder.

    Methods with an `after` parameter are paged: pass the last item of one result to get the next, until it is empty.
    """

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self.in_memory: Folder | None = folder
        """None if the listing is spilled."""
        self.name = folder.name
        self.files = len(folder.entries)
        self._seen_slots: set[str] = set()
        self._seen_content_times_us: set[int] = set()

    def close(self) -> None:
        """Free the disk space now. Otherwise it is freed with the last reference, which a traceback may hold for long."""

    async def size(self) -> int:
        return sum(entry.size for entry in self._folder.entries.values())

    async def newest(self) -> Entry | None:
        """Return the file that was stored last. In a tie a content counts as older, as it precedes its record."""
        ranked = (
            (entry.modified_us, not isinstance(file, Content), entry)
            for file, entry in self._folder.entries.items()
        )
        return max(ranked)[-1] if self._folder.entries else None

    async def windows(self) -> AsyncIterator[Folder]:
        """Yield windows such that each slot is in exactly one, with all its files."""
        yield self._folder

    async def spans(self) -> AsyncIterator[list[Span]]:
        """Yield `spans_of` in pages. Unlike a window, a page may end within a slot. Its spans share one `folder`."""
        yield list(spans_of(self._folder))

    async def total(self, measure: Callable[[Folder], int]) -> int:
        return sum([measure(window) async for window in self.windows()])

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        """Return a window with at least these slots. With `latest`, it may have only the last file of each."""
        return self._folder

    async def add_expected(self, file: Record | Removal) -> None:
        """Append to its slot a file whose write failed but may still arrive, so that the next file gets a later time."""
        self._folder.slots.setdefault(file.slot, []).append(file)

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        """Note the slots and modification times of versions that a running backup has seen in the cluster, and handled.

        `unseen_slots` and `unrecorded` then return only the rest, which that backup marks as deleted."""
        self._seen_slots.update(self._folder.slots.keys() & slots)
        self._seen_content_times_us.update(
            content.modified_us for content in self._folder.contents if content.modified_us in times_us
        )

    async def unseen_slots(self, after: str = "") -> list[str]:
        return sorted(slot for slot in self._folder.slots if slot > after and slot not in self._seen_slots)

    # A content is **unreferenced** if no record names it, because a copy was interrupted or the record was lost.
    # `unrecorded` picks those to warn of, and `orphans` those to delete.

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        """Return a page of the unreferenced contents whose version a restore to `time_us` (None: to the latest) may miss.

        A content is left out if another with the same time has a record: that is a second upload of the same version. It
        is also left out if some version, possibly its own, was deleted or overwritten between its time and `time_us`."""
        if after is not None:
            return []  # in memory, the first page has everything
        contents = self._folder.unrecorded(time_us)
        return [content for content in contents if content.modified_us not in self._seen_content_times_us]

    async def has_unused(self) -> bool:
        """Whether any content is unreferenced."""
        return bool(self._folder.unreferenced())

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        """Return a sorted page of the names of the unreferenced contents that are old enough to be deleted.

        A content stays if its version may have been deleted or overwritten since the horizon, because a person may want to
        recover it by hand."""
        return sorted(name for name in self._folder.orphans(horizon) if name > after)

    async def last_content_us(self, version: str, modified_us: int) -> int:
        """Return the highest time in a content's name, ignoring the contents of `version`; -1 if no content remains.

        `version` is the key's newest, and was modified at `modified_us`. The caller gives its content a time above the
        result, so that people find the newest content last in the folder, even if a clock was wrong."""
        versions = {file.content: file.version for file in self._folder.entries if isinstance(file, Record)}

        def is_of_this_version(content: Content) -> bool:
            if content in versions:
                return versions[content] == version
            if not version:
                return True  # a key without version ids has only one version
            # Without a record, only its time shows that the content is from an interrupted copy of this version.
            return content.modified_us == modified_us

        others = (content for content in self._folder.contents if not is_of_this_version(content))
        return max((content.modified_us for content in others), default=-1)


class _SpilledListing(Listing):
    """A listing in a temporary database, which is deleted with this object. Only one task may use it at a time."""

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(Folder(name))
        self.in_memory = None
        self._database = ListingDatabase(name, directory, page_size=WINDOW_FILES)

    def close(self) -> None:
        self._database.close()

    async def add(self, entries: Iterable[Entry]) -> None:
        self.files += await self._database.add(entries)

    async def size(self) -> int:
        return await self._database.total_size()

    async def newest(self) -> Entry | None:
        return await self._database.newest() if self.files else None

    async def windows(self) -> AsyncIterator[Folder]:
        after = ""
        while slots := await self._database.slots_of_changes(after):  # changes are records and removals
            yield await self.window(slots)
            after = slots[-1]

    async def spans(self) -> AsyncIterator[list[Span]]:
        # The database sorts files by their position, (slot, time), which puts NULL among the version ids. To get the order
        # of `spans_of`, read three ranges: the NULL slot, the slots before it, and the slots after it.
        start, end = ("", 0), (_AFTER_ALL_SLOTS, 0)
        null_start, null_end = (NULL, -1), (NULL, _NEVER_US)
        page: list[Span] = []
        for after, last in (null_start, null_end), (start, null_start), (null_end, end):
            while positions := await self._database.positions(after, last):
                entries = await self._database.entries_between(after, positions[-1])
                next_page = list(spans_of(Folder(self.name, entries)))
                if page:
                    # A page is held back until the next is read, where its last slot may continue.
                    if page[-1].file.slot == next_page[0].file.slot:
                        page[-1] = page[-1]._replace(following=next_page[0].file)
                    yield page
                page, after = next_page, positions[-1]
        if page:
            yield page

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        entries = await self._database.entries_in_slots(sorted(set(slots)), latest=latest)
        folder = Folder(self.name, (entry for entry in entries if entry.size >= 0))
        # The files from `add_expected` have a negative size. They go into the slots, but not into `folder.entries`.
        expected = Folder(self.name, (entry for entry in entries if entry.size < 0))
        for slot, files in expected.slots.items():
            folder.slots.setdefault(slot, []).extend(files)
        return folder

    async def add_expected(self, file: Record | Removal) -> None:
        await self.add([Entry(file.name, size=UNLISTED_SIZE, modified_us=0)])

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        await self._database.mark_seen(slots, times_us)

    async def unseen_slots(self, after: str = "") -> list[str]:
        return await self._database.unseen_slots(after)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        until_us = _NEVER_US if time_us is None else time_us
        return await self._database.unrecorded(after.name if after else "", until_us)

    async def has_unused(self) -> bool:
        return await self._database.has_unused()

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        return [content.name for content in await self._database.orphans(horizon, after)]

    async def last_content_us(self, version: str, modified_us: int) -> int:
        return await self._database.last_content_us(version, modified_us)


class Lister:
    """Lists the folders of keys. Long listings are spilled to the directory `spool`; without one, all stay in memory."""

    def __init__(self, store: Store, spool: Path | None = None) -> None:
        self._store = store
        self._spool = spool

    def scratch_file(self) -> Scratch | None:
        return scratch_in(self._spool)

    async def read(self, name: str, retry: Retry | None = None) -> Listing:
        spilled, entries = None, []
        try:
            async for page in self._store.list(name, retry):
                entries += page
                spilled = await self._spill(name, entries, spilled)
        except TargetError:
            if spilled:
                spilled.close()
            raise
        return spilled or Listing(Folder(name, entries))

    async def listings_in(self, pages: AsyncIterator[list[Entry]]) -> AsyncIterator[Listing]:
        spilled, entries = None, []
        async for name, part, is_last in split_by_folder(pages):
            entries += part
            spilled = await self._spill(name, entries, spilled)
            if is_last:
                if (listing := spilled or Listing(Folder(name, entries))).files:
                    yield listing
                spilled, entries = None, []

    async def _spill(
        self, name: str, entries: list[Entry], spilled: _SpilledListing | None
    ) -> _SpilledListing | None:
        """Once the folder has too many files, move `entries` to its database, and return that."""
        if self._spool is not None and (spilled or len(entries) > MAX_FILES):
            spilled = spilled or _SpilledListing(name, self._spool)
            await spilled.add(entries)
            entries.clear()
        return spilled


def delete_leftovers(spool: Path) -> None:
    """Delete the temporary databases that a killed process has left behind."""
    with suppress(OSError):
        for path in spool.glob(DATABASE_NAME.format("*")):
            path.unlink()
