"""Holds the listing of one key's backup folder in bounded memory, however many files the key has.

The folder has three kinds of files: contents (a version's bytes), records (its metadata, which names the content) and
removals (which say that a version was deleted). The name of a record or removal has a time and a **slot**. The slot is
the version id, except that all versions written without versioning share the slot NULL, as they replace one another. The
files of a slot form its history: each is in force until the next.

`Folder` holds such files in memory, and defines the rules about them. `Listing` wraps a `Folder`. A listing of over
MAX_FILES files is spilled to a temporary SQLite database, where `_SpilledListing` applies the same rules in SQL. Callers
read either kind in **windows**: a window is a `Folder` with some of the slots, and the contents that their records name.

WINDOW-1  A listing gives the same answers in memory and on disk. Only records of the same slot share a content, so
    everything that `Folder` says about a slot is also true in a window. Only the full listing knows of contents without
    a record.
"""

from __future__ import annotations

import asyncio
import secrets
import sqlite3
import weakref
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import msgspec

from peer.backup.target.folders import MIN_ORPHAN_AGE_US, Folder, Horizon, split_by_folder
from peer.backup.target.names import NULL, Content, Record, Removal, parse_file_name, unrecorded_slot_of
from peer.backup.target.store import Entry, Store, TargetError

MAX_FILES: Final = 10_000
"""A longer listing is spilled to disk. In memory, each file takes about 1 KB."""
WINDOW_FILES: Final = 1000
"""The number of records and removals in a window. Its last slot is always included completely."""
DEADLINE_S: Final = 600.0
"""For one query, which may read the whole database."""
_NEVER_US: Final = 1 << 62
_AFTER_ALL_SLOTS: Final = "~"
_DATABASE_NAME: Final = "backup-listing-{}.tmp"
_SCHEMA: Final = """
    pragma journal_mode = off; pragma synchronous = off;
    create table contents (
        name, size,
        listed_us,    -- when the target stored the file: `Entry.modified_us`
        time_us,      -- the time in its name, which is when its version was modified: `Content.modified_us`
        abandon_slot, -- a removal in this pseudo-slot says that the content was abandoned, and never got a record
        seen          -- set by `mark_seen`
    );
    create index contents_by_time on contents (time_us);
    create index contents_by_slot on contents (abandon_slot);
    create table changes (   -- records and removals
        name, size,          -- the size is -1 for a file from `add_expected`, which was not listed
        listed_us, time_us, slot,
        version,             -- SQL null for a removal
        content, content_us, -- the `name` and `time_us` of a record's content
        seen
    );
    create index changes_by_slot on changes (slot, time_us);
    create index changes_by_time on changes (time_us);
    create index changes_by_content on changes (content_us);
"""
# Two subqueries for a row of `contents`. A repeated copy of a version writes a second content with the same time, so the
# first finds the records of any copy of the version, and the second only those that name this very file.
_RECORDS_OF_ANY_COPY: Final = "select 1 from changes where content_us = contents.time_us and size >= 0"
_OWN_RECORDS: Final = f"{_RECORDS_OF_ANY_COPY} and content = contents.name"

T = TypeVar("T")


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
    """Yield the spans of the NULL slot first, then of the other slots from the oldest version on, each in time order."""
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
        """Return the file that was written last. In a tie a content counts as older, as it precedes its record."""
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
        """Append to its slot a file whose write failed but may still arrive. It is not added to `Folder.entries`."""
        self._folder.slots.setdefault(file.slot, []).append(file)

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        """Note which versions the cluster still has, by their slots and their modification times. `unseen_slots` then
        omits these slots, and `unrecorded` omits the contents of these times."""
        self._seen_slots.update(self._folder.slots.keys() & slots)
        self._seen_content_times_us.update(
            content.modified_us for content in self._folder.contents if content.modified_us in times_us
        )

    async def unseen_slots(self, after: str = "") -> list[str]:
        return sorted(slot for slot in self._folder.slots if slot > after and slot not in self._seen_slots)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        """Return a page of the contents whose record a restore to `time_us` (None: to the latest state) may be missing.

        No copy of their version has a record, and nothing suggests that the version had been deleted by that time.
        """
        contents = [] if after else self._folder.unrecorded(time_us)
        return [content for content in contents if content.modified_us not in self._seen_content_times_us]

    async def has_unused(self) -> bool:
        """Whether there is a content that no record names, even if it is only the leftover of a repeated copy."""
        return bool(self._folder.unreferenced())

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        """Return a sorted page of the contents that no record names, and that are old enough to delete.

        `horizon` is the start of the retention period, once for the times in names and once for those in listings.
        """
        return sorted(name for name in self._folder.orphans(horizon) if name > after)

    async def last_content_us(self, version: str, modified_us: int) -> int:
        """Return the newest time in the name of another version's content, or -1. The caller dates the content of this
        version later, so that it sorts last in the folder."""
        versions = {file.content: file.version for file in self._folder.entries if isinstance(file, Record)}

        def is_of_this_version(content: Content) -> bool:
            if content in versions:
                return versions[content] == version
            # Without a record, only its time shows that it is an interrupted copy of this version. An empty `version`
            # means a key that has no versions, such as an account.
            return content.modified_us == modified_us or not version

        others = (content for content in self._folder.contents if not is_of_this_version(content))
        return max((content.modified_us for content in others), default=-1)


class _SpilledListing(Listing):
    """A listing in a temporary database, which is deleted with this object. Only one task may use it at a time."""

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(Folder(name))
        self.in_memory = None
        self._path = directory / _DATABASE_NAME.format(secrets.token_hex(8))
        self._db: sqlite3.Connection | None = None
        self._discard: Callable[[], object] = lambda: None  # until the database exists
        self._is_busy = False

    def close(self) -> None:
        if not self._is_busy:  # else the thread of a cancelled query still uses it
            self._discard()

    async def add(self, entries: Iterable[Entry]) -> None:
        contents, changes = [], []
        for entry in entries:
            file_name = self._file_name(entry.name)
            file = parse_file_name(self.name, file_name)
            listed = file_name, entry.size, entry.modified_us
            if isinstance(file, Content):
                contents.append((*listed, file.modified_us, unrecorded_slot_of(file)))
            elif file is not None:
                version = content_name = content_us = None
                if isinstance(file, Record):
                    version = file.version
                    if file.content:
                        content_name = self._file_name(file.content.name)
                        content_us = file.content.modified_us
                changes.append((*listed, file.time_us, file.slot, version, content_name, content_us))
        self.files += len(contents) + len(changes)
        await self._query(object, "insert into contents values (?, ?, ?, ?, ?, 0)", contents)
        await self._query(object, "insert into changes values (?, ?, ?, ?, ?, ?, ?, ?, 0)", changes)

    async def size(self) -> int:
        return await self._query_number(
            "select sum(size) from (select size from contents union all select size from changes)"
        )

    async def newest(self) -> Entry | None:
        files = (
            "select name, size, listed_us, 0 as is_change from contents"
            " union all select name, size, listed_us, 1 from changes"
        )
        query = f"select name, size, listed_us from ({files}) order by listed_us desc, is_change desc, name desc limit 1"
        return (await self._query_entries(query, [()]))[0] if self.files else None

    async def windows(self) -> AsyncIterator[Folder]:
        query, after = "select slot from changes where slot > ? order by slot limit ?", ""
        while slots := await self._query_strings(query, after, WINDOW_FILES):
            yield await self.window(slots)
            after = slots[-1]

    async def spans(self) -> AsyncIterator[list[Span]]:
        within = "(changes.slot, changes.time_us) > (?, ?) and (changes.slot, changes.time_us) <= (?, ?)"
        query = (
            f"select slot, time_us from changes where {within} order by slot, time_us limit {WINDOW_FILES}"
        )
        # Three ranges of (slot, time) give the order of `spans_of`: the NULL slot, then the slots that sort before and
        # after it.
        null_start, null_end = (NULL, -1), (NULL, _NEVER_US)
        ranges = (null_start, null_end), (("", 0), null_start), (null_end, (_AFTER_ALL_SLOTS, 0))
        page: list[Span] = []
        for after, end in ranges:
            while positions := await self._query(list[tuple[str, int]], query, [(*after, *end)]):
                entries = await self._query_with_contents(within, [(*after, *positions[-1])])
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
        wanted = sorted(set(slots))
        if latest:
            last_listed_us = "select ifnull(max(time_us), 0) from changes where slot = ? and size >= 0"
            where = f"changes.slot = ? and changes.time_us >= ({last_listed_us})"
            entries = await self._query_with_contents(where, [(slot, slot) for slot in wanted])
        else:
            entries = await self._query_with_contents("changes.slot = ?", [(slot,) for slot in wanted])
        folder = Folder(self.name, (entry for entry in entries if entry.size >= 0))
        expected = Folder(self.name, (entry for entry in entries if entry.size < 0))
        for slot, files in expected.slots.items():
            folder.slots.setdefault(slot, []).extend(files)
        return folder

    async def add_expected(self, file: Record | Removal) -> None:
        await self.add([Entry(file.name, size=-1, modified_us=0)])

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        await self._query(object, "update changes set seen = 1 where slot = ?", list(zip(slots)))
        await self._query(object, "update contents set seen = 1 where time_us = ?", list(zip(times_us)))

    async def unseen_slots(self, after: str = "") -> list[str]:
        query = "select distinct slot from changes where slot > ? and not seen order by slot limit ?"
        return await self._query_strings(query, after, WINDOW_FILES)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        # A content's name does not say which version it is. So its version may have been ended by any later removal of a
        # version, and by any later write to the NULL slot. A removal in an `abandon_slot` concerns only its own content.
        is_abandon_note = "exists (select 1 from contents other where other.abandon_slot = changes.slot)"
        ends_a_version = f"slot = '{NULL}' or (version is null and not {is_abandon_note})"
        last_end_us = f"select ifnull(max(time_us), 0) from changes where time_us <= ? and ({ends_a_version})"
        is_abandoned = "exists (select 1 from changes where slot = contents.abandon_slot and time_us <= ?)"
        where = f"""not seen and not exists ({_RECORDS_OF_ANY_COPY})
            and time_us > ({last_end_us}) and not {is_abandoned}"""
        until_us = _NEVER_US if time_us is None else time_us
        return await self._query_contents(after.name if after else "", where, until_us, until_us)

    async def has_unused(self) -> bool:
        return bool(await self._query_contents("", f"not exists ({_OWN_RECORDS})"))

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        # The target may have lost the content's record. So the content is kept for as long as any file that may have ended
        # its version is retained. That may be any removal, or the first record after the content.
        has_removal = "exists (select 1 from changes where version is null)"
        next_record_us = "select min(time_us) from changes where time_us > contents.time_us"
        next_record_is_recent = f"""exists (select 1 from changes
            where time_us = ({next_record_us}) and (time_us > ? or listed_us > ?))"""
        where = f"not {has_removal} and listed_us <= ? and not exists ({_OWN_RECORDS}) and not {next_record_is_recent}"
        stored_by_us = horizon.listed_us - MIN_ORPHAN_AGE_US
        contents = await self._query_contents(after, where, stored_by_us, horizon.named_us, horizon.listed_us)
        return [content.name for content in contents]

    async def last_content_us(self, version: str, modified_us: int) -> int:
        has_record_of_version = f"exists ({_OWN_RECORDS} and version = ?)"
        is_interrupted_copy = f"(time_us = ? and not exists ({_OWN_RECORDS}))"
        where = f"not {has_record_of_version} and not {is_interrupted_copy}"
        query = f"select ifnull(max(time_us), -1) from contents where {where}"
        return await self._query_number(query, version, modified_us)

    def _file_name(self, name: str) -> str:
        return name[len(self.name) :]

    async def _query_contents(self, after: str, where: str, *values: object) -> list[Content]:
        """Return the next page of the contents that meet the SQL condition `where`."""
        last = parse_file_name(self.name, self._file_name(after))
        from_us = last.modified_us if isinstance(last, Content) else 0
        query = f"select name from contents where time_us >= ? and name > ? and {where} order by time_us, name limit ?"
        names = await self._query_strings(query, from_us, self._file_name(after), *values, WINDOW_FILES)
        return Folder(self.name, (Entry(self.name + name, 0, 0) for name in names)).contents

    async def _query_with_contents(self, where: str, values: Sequence[tuple[object, ...]]) -> list[Entry]:
        """Return the records and removals that meet the SQL condition `where`, and the contents that they refer to."""
        query = f"""select name, size, listed_us from changes where {where} union all
            select c.name, c.size, c.listed_us from changes cross join contents c
            where {where} and c.time_us = content_us and c.name = content"""
        # The query contains `where` twice.
        return await self._query_entries(query, [(*parameters, *parameters) for parameters in values])

    async def _query_entries(self, query: str, values: Sequence[Sequence[object]]) -> list[Entry]:
        rows = await self._query(list[tuple[str, int, int]], query, values)
        return [Entry(self.name + name, size, listed_us) for name, size, listed_us in rows]

    async def _query_strings(self, query: str, *values: object) -> list[str]:
        return [text for (text,) in await self._query(list[tuple[str]], query, [values])]

    async def _query_number(self, query: str, *values: object) -> int:
        return (await self._query(list[tuple[int]], query, [values]))[0][0]

    async def _query(self, shape: type[T], query: str, values: Sequence[Sequence[object]]) -> T:
        """Run a statement in a thread, once for each tuple of `values`, and return all rows as the type `shape`."""
        self._is_busy = True
        try:
            async with asyncio.timeout(DEADLINE_S):
                return msgspec.convert(await asyncio.to_thread(self._execute, query, values), shape)
        except (sqlite3.Error, TimeoutError) as error:
            self.close()
            problem = f"the long listing of {self.name} cannot be kept in {self._path.parent}"
            raise TargetError(
                f"{problem}: {str(error) or 'no answer'}; check that disk, or make room there"
            ) from None

    def _execute(self, query: str, values: Sequence[Sequence[object]]) -> list[object]:
        try:
            if self._db is None:
                self._db = sqlite3.connect(self._path, check_same_thread=False)
                self._discard = weakref.finalize(self, _delete_database, self._db, self._path)
                self._db.executescript(_SCHEMA)
            rows = [row for parameters in values for row in self._db.execute(query, parameters)]
            self._db.commit()
            return rows
        finally:
            self._is_busy = False


class Lister:
    """Lists the folders of keys. Long listings are spilled to the directory `spool`; without one, all stay in memory."""

    def __init__(self, store: Store, spool: Path | None = None) -> None:
        self._store = store
        self._spool = spool

    async def read(self, name: str) -> Listing:
        spilled, entries = None, []
        try:
            async for page in self._store.list(name):
                entries += page
                spilled = await self._spill(name, entries, spilled)
        except TargetError:
            if spilled:
                spilled.close()
            raise
        return spilled or Listing(Folder(name, entries))

    async def listings_in(self, pages: AsyncIterator[list[Entry]]) -> AsyncIterator[Listing]:
        """Yield a listing for each key's folder in the pages of a `Store.list`."""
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
        for path in spool.glob(_DATABASE_NAME.format("*")):
            path.unlink()


def _delete_database(db: sqlite3.Connection, path: Path) -> None:
    db.close()
    with suppress(OSError):
        path.unlink()
