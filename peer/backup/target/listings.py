"""One listing of a key's folder, in bounded memory. A long one lies in a scratch database, and is read in **windows**:
each is a `Folder` with some of the slots, and the contents that their records name.

WINDOW-1  A listing gives the same answers wherever it lies. Only records of one slot share a content, so all that `Folder`
    says of a slot holds in a window. Only the listing knows of contents without a record.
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
"""A longer listing leaves memory. A file takes about 1 KB there."""
WINDOW_FILES: Final = 1000
"""The records and removals of a window; more if its last slot has more."""
DEADLINE_S: Final = 600.0
"""For one query, which may read the whole database."""
_NEVER_US: Final = 1 << 62
_SCRATCH: Final = "backup-listing-{}.tmp"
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
"""A `Removal` has no version. A file that is only expected has the size -1."""
_RECORDS_OF_TIME: Final = "select 1 from changes where content_us = contents.time_us and size >= 0"
_RECORDS: Final = f"{_RECORDS_OF_TIME} and content = contents.name"

T = TypeVar("T")


class Span(NamedTuple):
    """A record or removal. It is the state of its slot until the time of the `following` one."""

    file: Record | Removal
    following: Record | Removal | None
    folder: Folder
    """Has the entries of the file and of its content, but perhaps no others."""

    @property
    def until_us(self) -> int:
        return self.following.time_us if self.following else 0

    def covers(self, time_us: int | None) -> bool:
        """Whether it is of the state at this time, or of the newest (FOLDER-1)."""
        if time_us is None:
            return self.following is None
        return self.file.time_us <= time_us and (self.following is None or time_us < self.until_us)


def spans_of(folder: Folder) -> Iterator[Span]:
    """The null slot first, then the others from the oldest version on; each in the order of time."""
    for slot in sorted(folder.slots, key=lambda slot: "" if slot == NULL else slot):
        files = folder.slots[slot]
        for file, following in zip(files, [*files[1:], None], strict=True):
            yield Span(file, following, folder)


class Listing:
    """One that is held in memory: its only window is the folder."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self.in_memory: Folder | None = folder
        self.name = folder.name
        self.files = len(folder.entries)
        self._struck: set[str | int] = set()

    def close(self) -> None:
        """Free its room now. Otherwise that waits for the last reference, which an error's traceback may hold."""

    async def size(self) -> int:
        return sum(entry.size for entry in self._folder.entries.values())

    async def newest(self) -> Entry | None:
        """By the target's clock, which may be coarse: of the same time, a content is the older file (COPIER-2)."""
        ranked = (
            (entry.modified_us, not isinstance(file, Content), entry)
            for file, entry in self._folder.entries.items()
        )
        return max(ranked)[-1] if self._folder.entries else None

    async def windows(self) -> AsyncIterator[Folder]:
        """Each slot is in one, with all its files."""
        yield self._folder

    async def spans(self) -> AsyncIterator[list[Span]]:
        """`spans_of` in pages. Unlike a window, a page may end within a slot. Its spans share their `folder`."""
        yield list(spans_of(self._folder))

    async def total(self, measure: Callable[[Folder], int]) -> int:
        """The sum over all windows."""
        return measure(self._folder)

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        """One with at least these slots. With `latest` it may lack all but their last files."""
        return self._folder

    async def add_expected(self, file: Record | Removal) -> None:
        """Put a file that may still arrive at the end of its slot. It gets no entry."""
        self._folder.slots.setdefault(file.slot, []).append(file)

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        """Leave these slots out of `unseen_slots`, and the contents of these times out of `unrecorded`."""
        self._struck.update(self._folder.slots.keys() & slots)
        self._struck.update(one.modified_us for one in self._folder.contents if one.modified_us in times_us)

    async def unseen_slots(self, after: str = "") -> list[str]:
        """The next slots, in order; none at the end."""
        return sorted(slot for slot in self._folder.slots if slot > after and slot not in self._struck)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        """The next of `Folder.unrecorded`; none at the end."""
        contents = [] if after else self._folder.unrecorded(time_us)
        return [content for content in contents if content.modified_us not in self._struck]

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        """The next of `Folder.orphans`, in order; none at the end."""
        return sorted(name for name in self._folder.orphans(horizon) if name > after)

    async def has_unused(self) -> bool:
        return bool(self._folder.unused())

    async def last_content_us(self, version: str, modified_us: int) -> int:
        """The time of the last content that is not of this version, nor of an interrupted copy of it; or -1."""
        versions = {file.content: file.version for file in self._folder.entries if isinstance(file, Record)}
        others = (
            content.modified_us
            for content in self._folder.contents
            if versions.get(content, version if content.modified_us == modified_us else "") != version
        )
        return max(others, default=-1)


class _Spilled(Listing):
    """One in a scratch database, which is deleted with this object. One task uses it at a time."""

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(Folder(name))
        self.in_memory = None
        self._path = directory / _SCRATCH.format(secrets.token_hex(8))
        self._db: sqlite3.Connection | None = None
        self._discard: Callable[[], object] = tuple
        self._busy = False

    def close(self) -> None:
        if not self._busy:  # else the thread of a cancelled query still uses it
            self._discard()

    async def add(self, entries: Iterable[Entry]) -> None:
        contents, changes = [], []
        for entry in entries:
            row = self._short(entry.name), entry.size, entry.modified_us
            file = parse_file_name(self.name, row[0])
            if isinstance(file, Content):
                contents.append((*row, file.modified_us, unrecorded_slot_of(file)))
            elif file is not None:
                version, content = (file.version, file.content) if isinstance(file, Record) else (None, None)
                named = (self._short(content.name), content.modified_us) if content else (None, None)
                changes.append((*row, file.time_us, file.slot, version, *named))
        self.files += len(contents) + len(changes)
        await self._each(object, "insert into contents values (?, ?, ?, ?, ?, 0)", contents)
        await self._each(object, "insert into changes values (?, ?, ?, ?, ?, ?, ?, ?, 0)", changes)

    async def size(self) -> int:
        return await self._number(
            "select sum(size) from (select size from contents union all select size from changes)"
        )

    async def newest(self) -> Entry | None:
        files = (
            "select name, size, listed_us, 0 as later from contents"
            " union all select name, size, listed_us, 1 from changes"
        )
        query = f"select name, size, listed_us from ({files}) order by listed_us desc, later desc, name desc limit 1"
        return (await self._entries(query, [()]))[0] if self.files else None

    async def windows(self) -> AsyncIterator[Folder]:
        query, after = "select slot from changes where slot > ? order by slot limit ?", ""
        while slots := await self._texts(query, after, WINDOW_FILES):
            yield await self.window(slots)
            after = slots[-1]

    async def spans(self) -> AsyncIterator[list[Span]]:
        within = "(changes.slot, changes.time_us) > (?, ?) and (changes.slot, changes.time_us) <= (?, ?)"
        query = (
            f"select slot, time_us from changes where {within} order by slot, time_us limit {WINDOW_FILES}"
        )
        before_null, after_null = (NULL, -1), (NULL, _NEVER_US)
        page: list[Span] = []
        for after, end in ((before_null, after_null), (("", 0), before_null), (after_null, ("~", 0))):
            while places := await self._each(list[tuple[str, int]], query, [(*after, *end)]):
                entries = await self._with_contents(within, [(*after, *places[-1])])
                following = list(spans_of(Folder(self.name, entries)))
                if page:
                    if page[-1].file.slot == following[0].file.slot:
                        page[-1] = page[-1]._replace(following=following[0].file)
                    yield page
                page, after = following, places[-1]
        if page:
            yield page

    async def total(self, measure: Callable[[Folder], int]) -> int:
        return sum([measure(window) async for window in self.windows()])

    async def window(self, slots: Iterable[str], *, latest: bool = False) -> Folder:
        last = "select ifnull(max(time_us), 0) from changes where slot = ? and size >= 0 and ?"
        wanted = f"changes.slot = ? and changes.time_us >= ({last})"
        entries = await self._with_contents(wanted, [(slot, slot, latest) for slot in sorted(set(slots))])
        folder = Folder(self.name, (entry for entry in entries if entry.size >= 0))
        for slot, files in Folder(self.name, (entry for entry in entries if entry.size < 0)).slots.items():
            folder.slots.setdefault(slot, []).extend(files)
        return folder

    async def add_expected(self, file: Record | Removal) -> None:
        await self.add([Entry(file.name, -1, 0)])

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        await self._each(object, "update changes set struck = 1 where slot = ?", list(zip(slots)))
        await self._each(object, "update contents set struck = 1 where time_us = ?", list(zip(times_us)))

    async def unseen_slots(self, after: str = "") -> list[str]:
        query = "select distinct slot from changes where slot > ? and not struck order by slot limit ?"
        return await self._texts(query, after, WINDOW_FILES)

    async def unrecorded(self, after: Content | None = None, time_us: int | None = None) -> list[Content]:
        replaced = f"""select ifnull(max(time_us), 0) from changes where time_us <= ? and (slot = '{NULL}'
            or version is null and not exists (select 1 from contents own where own.slot = changes.slot))"""
        where = f"""not struck and not exists ({_RECORDS_OF_TIME}) and time_us > ({replaced})
            and not exists (select 1 from changes where slot = contents.slot and time_us <= ?)"""
        until_us = _NEVER_US if time_us is None else time_us
        return await self._contents(after.name if after else "", where, until_us, until_us)

    async def orphans(self, horizon: Horizon, after: str = "") -> list[str]:
        following = "select min(time_us) from changes where time_us > contents.time_us"
        where = f"""not exists (select 1 from changes where version is null) and listed_us <= ? and not exists ({_RECORDS})
            and not exists (select 1 from changes where time_us = ({following}) and (time_us > ? or listed_us > ?))"""
        return [
            one.name
            for one in await self._contents(after, where, horizon.listed_us - MIN_ORPHAN_AGE_US, *horizon)
        ]

    async def has_unused(self) -> bool:
        return bool(await self._contents("", f"not exists ({_RECORDS})"))

    async def last_content_us(self, version: str, modified_us: int) -> int:
        query = f"""select ifnull(max(time_us), -1) from contents
            where not exists ({_RECORDS} and version = ?) and (time_us != ? or exists ({_RECORDS}))"""
        return await self._number(query, version, modified_us)

    def _short(self, name: str) -> str:
        return name[len(self.name) :]

    async def _contents(self, after: str, where: str, *values: object) -> list[Content]:
        last = parse_file_name(self.name, self._short(after))
        from_us = last.modified_us if isinstance(last, Content) else 0
        query = f"select name from contents where time_us >= ? and name > ? and {where} order by time_us, name limit ?"
        names = await self._texts(query, from_us, self._short(after), *values, WINDOW_FILES)
        return Folder(self.name, (Entry(self.name + name, 0, 0) for name in names)).contents

    async def _with_contents(self, wanted: str, values: Sequence[tuple[object, ...]]) -> list[Entry]:
        query = f"""select name, size, listed_us from changes where {wanted} union all
            select c.name, c.size, c.listed_us from changes cross join contents c
            where {wanted} and c.time_us = content_us and c.name = content"""
        return await self._entries(query, [2 * one for one in values])

    async def _entries(self, query: str, values: Sequence[Sequence[object]]) -> list[Entry]:
        rows = await self._each(list[tuple[str, int, int]], query, values)
        return [Entry(self.name + name, size, listed_us) for name, size, listed_us in rows]

    async def _texts(self, query: str, *values: object) -> list[str]:
        return [text for (text,) in await self._each(list[tuple[str]], query, [values])]

    async def _number(self, query: str, *values: object) -> int:
        return (await self._each(list[tuple[int]], query, [values]))[0][0]

    async def _each(self, shape: type[T], query: str, values: Sequence[Sequence[object]]) -> T:
        """Run a statement once for each of `values`, and return all rows."""
        self._busy = True
        try:
            async with asyncio.timeout(DEADLINE_S):
                return msgspec.convert(await asyncio.to_thread(self._execute, query, values), shape)
        except (sqlite3.Error, TimeoutError) as error:
            self.close()
            what = f"the long listing of {self.name} cannot be kept in {self._path.parent}"
            raise TargetError(
                f"{what}: {str(error) or 'no answer'}; check that disk, or make room there"
            ) from None

    def _execute(self, query: str, values: Sequence[Sequence[object]]) -> list[object]:
        try:
            if self._db is None:
                self._db = sqlite3.connect(self._path, check_same_thread=False)
                self._discard = weakref.finalize(self, _discard, self._db, self._path)
                self._db.executescript(_SCHEMA)
            rows = [row for one in values for row in self._db.execute(query, one)]
            self._db.commit()
            return rows
        finally:
            self._busy = False


class Lister:
    """Lists the folders of keys. Long listings go into `spool`; without one, all stay in memory."""

    def __init__(self, store: Store, spool: Path | None = None) -> None:
        self._store = store
        self._spool = spool

    async def read(self, name: str) -> Listing:
        """As `read_folder`."""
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
        """As `folders_of`."""
        spilled, entries = None, []
        async for name, run, ends in split_by_folder(pages):
            entries += run
            spilled = await self._spill(name, entries, spilled)
            if ends:
                if (listing := spilled or Listing(Folder(name, entries))).files:
                    yield listing
                spilled, entries = None, []

    async def _spill(self, name: str, entries: list[Entry], spilled: _Spilled | None) -> _Spilled | None:
        if self._spool is not None and (spilled or len(entries) > MAX_FILES):
            spilled = spilled or _Spilled(name, self._spool)
            await spilled.add(entries)
            entries.clear()
        return spilled


def delete_leftovers(spool: Path) -> None:
    """Delete the listings that a killed process has left."""
    with suppress(OSError):
        for path in spool.glob(_SCRATCH.format("*")):
            path.unlink()


def _discard(db: sqlite3.Connection, path: Path) -> None:
    db.close()
    with suppress(OSError):
        path.unlink()
