"""Holds the listing of one key's backup folder in bounded memory, however many files the key has.

The folder has contents (a version's bytes), records (its metadata) and removals. Records and removals belong to a slot,
which is one version of the key over time. `Folder` answers questions about them in memory, and `Listing` wraps it. A
listing of over MAX_FILES files is spilled to a temporary SQLite database, and `_SpilledListing` answers the same
questions in SQL. Callers read either kind in **windows**: a window is a `Folder` with some of the slots, and the
contents that their records refer to.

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
_DATABASE_NAME: Final = "backup-listing-{}.tmp"
_SCHEMA: Final = """
    pragma journal_mode = off; pragma synchronous = off;
    create table contents (name, size, listed_us, time_us, slot, struck);
    create index contents_by_time on contents (time_us);
    create index contents_by_slot on contents (slot);
    create table changes (name, size, listed_us, time_us, slot, version, content, content_us, struck);
    create index changes_by_slot on changes (slot, time_us);
    create index changes_by_time on changes (time_us);
    create index changes_by_content on changes (content_us);
"""
"""`changes` holds records and removals; a removal has a null `version`. `time_us` is the time in the file's name, and
`listed_us` its modification time. `struck` is set by `mark_seen`. A file from `add_expected` has the size -1."""
_SAME_TIME_RECORDS: Final = "select 1 from changes where content_us = contents.time_us and size >= 0"
_OWN_RECORDS: Final = f"{_SAME_TIME_RECORDS} and content = contents.name"
"""Subqueries for a row of `contents`: the records of any content with its time, and the records of this very file."""

T = TypeVar("T")


class Span(NamedTuple):
    """A record or removal, which is the state of its slot until the time of the `following` file."""

    file: Record | Removal
    following: Record | Removal | None
    folder: Folder
    """Has the entries of this file and its content, but perhaps no others."""

    @property
    def until_us(self) -> int:
        return self.following.time_us if self.following else 0

    def covers(self, time_us: int | None) -> bool:
        """Whether this file is part of the key's state at `time_us`, or for None, of the newest state (FOLDER-1)."""
        if time_us is None:
            return self.following is None
        return self.file.time_us <= time_us and (self.following is None or time_us < self.until_us)


def spans_of(folder: Folder) -> Iterator[Span]:
    """Yield the spans of the null slot first, then of the other slots from the oldest version on, each in time order."""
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
        self.name = folder.name
        self.files = len(folder.entries)
        self._seen: set[str | int] = set()

    def close(self) -> None:
        """Free the disk space now. Otherwise it is freed with the last reference, which a traceback may hold for long."""

    async def size(self) -> int:
        return sum(entry.size for entry in self._folder.entries.values())

    async def newest(self) -> Entry | None:
        """Return the file that was written last. In a tie a content counts as older, as it is written first (COPIER-2)."""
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
        """Sum `measure` over all windows."""
        return measure(self._folder)

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        """Return a window with at least these slots. With `latest`, it may have only the last file of each."""
        return self._folder

    async def add_expected(self, file: Record | Removal) -> None:
        """Append to its slot a file whose write failed but may still arrive. It is not added to `Folder.entries`."""
        self._folder.slots.setdefault(file.slot, []).append(file)

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        """Note which versions the cluster still has: `unseen_slots` then omits these slots, and `unrecorded` the
        contents with these modification times."""
        self._seen.update(self._folder.slots.keys() & slots)
        self._seen.update(
            content.modified_us for content in self._folder.contents if content.modified_us in times_us
        )

    async def unseen_slots(self, after: str = "") -> list[str]:
        return sorted(slot for slot in self._folder.slots if slot > after and slot not in self._seen)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        """Return a page of the contents that lack a record (`Folder.unrecorded`)."""
        contents = [] if after else self._folder.unrecorded(time_us)
        return [content for content in contents if content.modified_us not in self._seen]

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        """Return a sorted page of the contents that lack a record and are old enough to delete (`Folder.orphans`)."""
        return sorted(name for name in self._folder.orphans(horizon) if name > after)

    async def has_unused(self) -> bool:
        """Whether there is a content to which no record refers."""
        return bool(self._folder.unused())

    async def last_content_us(self, version: str, modified_us: int) -> int:
        """Return the newest time among the contents that are not this version's or an interrupted copy of it; else -1."""
        versions = {file.content: file.version for file in self._folder.entries if isinstance(file, Record)}
        others = (
            content.modified_us
            for content in self._folder.contents
            if versions.get(content, version if content.modified_us == modified_us else "") != version
        )
        return max(others, default=-1)


class _SpilledListing(Listing):
    """A listing in a temporary database, which is deleted with this object. Only one task may use it at a time."""

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(Folder(name))
        self.in_memory = None
        self._path = directory / _DATABASE_NAME.format(secrets.token_hex(8))
        self._db: sqlite3.Connection | None = None
        self._discard: Callable[[], object] = tuple
        self._is_busy = False

    def close(self) -> None:
        if not self._is_busy:  # else the thread of a cancelled query still uses it
            self._discard()

    async def add(self, entries: Iterable[Entry]) -> None:
        contents, changes = [], []
        for entry in entries:
            row = self._file_name(entry.name), entry.size, entry.modified_us
            file = parse_file_name(self.name, row[0])
            if isinstance(file, Content):
                contents.append((*row, file.modified_us, unrecorded_slot_of(file)))
            elif file is not None:
                version, content = (file.version, file.content) if isinstance(file, Record) else (None, None)
                content_columns = (
                    (self._file_name(content.name), content.modified_us) if content else (None, None)
                )
                changes.append((*row, file.time_us, file.slot, version, *content_columns))
        self.files += len(contents) + len(changes)
        await self._query(object, "insert into contents values (?, ?, ?, ?, ?, 0)", contents)
        await self._query(object, "insert into changes values (?, ?, ?, ?, ?, ?, ?, ?, 0)", changes)

    async def size(self) -> int:
        return await self._query_number(
            "select sum(size) from (select size from contents union all select size from changes)"
        )

    async def newest(self) -> Entry | None:
        files = (
            "select name, size, listed_us, 0 as later from contents"
            " union all select name, size, listed_us, 1 from changes"
        )
        query = f"select name, size, listed_us from ({files}) order by listed_us desc, later desc, name desc limit 1"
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
        before_null, after_null = (NULL, -1), (NULL, _NEVER_US)
        page: list[Span] = []
        # Three ranges of (slot, time) give the order of `spans_of`: the null slot, then the slots that sort before and
        # after it.
        for after, end in ((before_null, after_null), (("", 0), before_null), (after_null, ("~", 0))):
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

    async def total(self, measure: Callable[[Folder], int]) -> int:
        return sum([measure(window) async for window in self.windows()])

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        # The time from which a slot's files are wanted: that of its last listed file if `latest` is true, else 0.
        since = "select ifnull(max(time_us), 0) from changes where slot = ? and size >= 0 and ?"
        where = f"changes.slot = ? and changes.time_us >= ({since})"
        entries = await self._query_with_contents(
            where, [(slot, slot, latest) for slot in sorted(set(slots))]
        )
        folder = Folder(self.name, (entry for entry in entries if entry.size >= 0))
        for slot, files in Folder(self.name, (entry for entry in entries if entry.size < 0)).slots.items():
            folder.slots.setdefault(slot, []).extend(files)
        return folder

    async def add_expected(self, file: Record | Removal) -> None:
        await self.add([Entry(file.name, -1, 0)])

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        await self._query(object, "update changes set struck = 1 where slot = ?", list(zip(slots)))
        await self._query(object, "update contents set struck = 1 where time_us = ?", list(zip(times_us)))

    async def unseen_slots(self, after: str = "") -> list[str]:
        query = "select distinct slot from changes where slot > ? and not struck order by slot limit ?"
        return await self._query_strings(query, after, WINDOW_FILES)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        # This mirrors `Folder.unrecorded`. The subquery finds the last file that may have replaced or removed a version.
        replaced = f"""select ifnull(max(time_us), 0) from changes where time_us <= ? and (slot = '{NULL}'
            or version is null and not exists (select 1 from contents own where own.slot = changes.slot))"""
        where = f"""not struck and not exists ({_SAME_TIME_RECORDS}) and time_us > ({replaced})
            and not exists (select 1 from changes where slot = contents.slot and time_us <= ?)"""
        until_us = _NEVER_US if time_us is None else time_us
        return await self._query_contents(after.name if after else "", where, until_us, until_us)

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        # This mirrors `Folder.orphans`: the folder has no removal, the content is old and unused, and the file that
        # follows it is not newer than the horizon.
        following = "select min(time_us) from changes where time_us > contents.time_us"
        where = f"""not exists (select 1 from changes where version is null)
            and listed_us <= ? and not exists ({_OWN_RECORDS})
            and not exists (select 1 from changes where time_us = ({following}) and (time_us > ? or listed_us > ?))"""
        contents = await self._query_contents(after, where, horizon.listed_us - MIN_ORPHAN_AGE_US, *horizon)
        return [content.name for content in contents]

    async def has_unused(self) -> bool:
        return bool(await self._query_contents("", f"not exists ({_OWN_RECORDS})"))

    async def last_content_us(self, version: str, modified_us: int) -> int:
        query = f"""select ifnull(max(time_us), -1) from contents
            where not exists ({_OWN_RECORDS} and version = ?) and (time_us != ? or exists ({_OWN_RECORDS}))"""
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
        return await self._query_entries(query, [2 * parameters for parameters in values])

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
        """List the folder of one key."""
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
