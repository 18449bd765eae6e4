"""Keeps the listing of one key's backup folder in a temporary SQLite database, because it is too long for memory.

Records and removals are called **changes** here. If no record names a content, only the time in its name hints at its
version: that time normally equals the version's modification.

All answers must agree with those of the class `Listing`, which holds short listings in memory (WINDOW-1).
"""

import asyncio
import secrets
import sqlite3
import weakref
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from peer.services.backup.target.folders import MIN_ORPHAN_AGE_US, Folder, Horizon
from peer.services.backup.target.names import NULL, Content, Record, parse_file_name, unrecorded_slot_of
from peer.services.backup.target.store import Entry, TargetError

DEADLINE_S: Final = 600.0
"""For one query, which may read the whole database."""
DATABASE_NAME: Final = "backup-listing-{}.tmp"
UNLISTED_SIZE: Final = -1
"""The size with which a caller adds an **expected** change: one whose write failed, but which may still arrive. Queries
treat it like a listed change, except those that need a file that certainly exists, which test `_IS_LISTED`."""
_SCHEMA: Final = """
    pragma journal_mode = off; pragma synchronous = off;
    create table contents (
        name, size,
        stored_us,    -- when the backup's storage received the file, by its own clock
        time_us,      -- the time in the file's name
        abandon_slot, -- see `unrecorded`
        seen          -- set by `mark_seen`
    );
    create index contents_by_time on contents (time_us);
    create index contents_by_slot on contents (abandon_slot);
    create table changes (
        name, size, stored_us, time_us, slot,
        version,             -- a record's version id; SQL null for a removal
        content, content_us, -- the `name` and `time_us` of a record's content
        seen
    );
    create index changes_by_slot on changes (slot, time_us);
    create index changes_by_time on changes (time_us);
    create index changes_by_content on changes (content_us);
"""
_IS_LISTED: Final = "changes.size >= 0"
_IS_REMOVAL: Final = "changes.version is null"
# Two subqueries for a row of `contents`. If a version is uploaded twice, it has two contents with the same time. The first
# subquery finds the records of either, and the second only those that name this very file.
_RECORDS_OF_ANY_COPY: Final = (
    f"select 1 from changes where changes.content_us = contents.time_us and {_IS_LISTED}"
)
_OWN_RECORDS: Final = f"{_RECORDS_OF_ANY_COPY} and changes.content = contents.name"
_IS_IN_RANGE: Final = """(changes.slot, changes.time_us) > (:after_slot, :after_us)
    and (changes.slot, changes.time_us) <= (:last_slot, :last_us)"""

Position = tuple[str, int]
"""The slot and the time of a change."""
_Parameters = Sequence[object] | Mapping[str, object]


class ListingDatabase:
    """The database is deleted with this object. Only one task may use it at a time.

    A method with an `after` parameter returns one sorted page, of at most `page_size` results that follow `after`."""

    def __init__(self, folder_name: str, directory: Path, page_size: int) -> None:
        self._folder_name = folder_name
        self._page_size = page_size
        self._path = directory / DATABASE_NAME.format(secrets.token_hex(8))
        self._db: sqlite3.Connection | None = None
        self._discard: Callable[[], object] = lambda: None  # until the database exists
        self._is_busy = False

    def close(self) -> None:
        if not self._is_busy:  # else the thread of a cancelled query still uses the database
            self._discard()

    async def add(self, entries: Iterable[Entry]) -> int:
        """Store listed files or expected changes, skipping names of none of the three kinds. Return how many were stored."""
        contents, changes = [], []
        for entry in entries:
            file_name = self._file_name(entry.name)
            file = parse_file_name(self._folder_name, file_name)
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
        await self._write("insert into contents values (?, ?, ?, ?, ?, 0)", contents)
        await self._write("insert into changes values (?, ?, ?, ?, ?, ?, ?, ?, 0)", changes)
        return len(contents) + len(changes)

    async def total_size(self) -> int:
        return await self._query_number(
            "select sum(size) from (select size from contents union all select size from changes)"
        )

    async def newest(self) -> Entry:
        files = (
            "select name, size, stored_us, 0 as is_change from contents"
            " union all select name, size, stored_us, 1 from changes"
        )
        query = f"select name, size, stored_us from ({files}) order by stored_us desc, is_change desc, name desc limit 1"
        return (await self._query_entries(query, [()]))[0]

    async def slots_of_changes(self, after: str) -> list[str]:
        """Return the slot of each change, so that `page_size` limits files, not slots. The caller ignores the repeats."""
        query = "select slot from changes where slot > ? order by slot limit ?"
        return await self._query_strings(query, (after, self._page_size))

    async def entries_in_slots(self, slots: Sequence[str], *, latest: bool) -> list[Entry]:
        """Return these slots' changes and their contents. `latest` omits all that precede a slot's last listed change."""
        where = "changes.slot = :slot"
        if latest:
            last_time_us = f"select ifnull(max(time_us), 0) from changes where slot = :slot and {_IS_LISTED}"
            where += f" and changes.time_us >= ({last_time_us})"
        return await self._query_changes_with_contents(where, [{"slot": slot} for slot in slots])

    async def positions(self, after: Position, last: Position) -> list[Position]:
        query = f"select slot, time_us from changes where {_IS_IN_RANGE} order by slot, time_us limit {self._page_size}"
        return await self._query(list[Position], query, [_range_parameters(after, last)])

    async def entries_between(self, start: Position, last: Position) -> list[Entry]:
        """Return all changes that follow `start`, up to and including `last`, with their contents."""
        return await self._query_changes_with_contents(_IS_IN_RANGE, [_range_parameters(start, last)])

    async def mark_seen(self, slots: Collection[str], times_us: Collection[int]) -> None:
        """Note the versions that the cluster still has: their changes by slot, and their contents by modification time."""
        await self._write("update changes set seen = 1 where slot = ?", [(slot,) for slot in slots])
        await self._write(
            "update contents set seen = 1 where time_us = ?", [(time_us,) for time_us in times_us]
        )

    async def unseen_slots(self, after: str) -> list[str]:
        query = "select distinct slot from changes where slot > ? and not seen order by slot limit ?"
        return await self._query_strings(query, (after, self._page_size))

    async def unrecorded(self, after: str, until_us: int) -> list[Content]:
        """Return the contents whose record may be lost, so that a restore to the time `until_us` may miss a version.

        A content is left out in each of the four cases below, in which the restore misses nothing, or is assumed not to."""
        # 1. The cluster still has its version, so the running backup sees to it that the version has a record.
        is_seen = "contents.seen"
        # 2. It has a record, or a repeated upload of its version has one.
        has_record = f"exists ({_RECORDS_OF_ANY_COPY})"
        # 3. Its version was deleted between the upload and the record. The backup then marks the content as abandoned,
        #    with a removal in a made-up slot that is derived from the content's name: its `abandon_slot`.
        is_abandoned = """exists (select 1 from changes
            where changes.slot = contents.abandon_slot and changes.time_us <= :until_us)"""
        # 4. Some version ended (was deleted or overwritten) between the content's time and `until_us`. We assume that it
        #    was this content's version, which the restore then does not need. Each change in the null slot is such an end.
        is_abandon_mark = "exists (select 1 from contents marked where marked.abandon_slot = changes.slot)"
        ends_a_version = f"changes.slot = '{NULL}' or ({_IS_REMOVAL} and not {is_abandon_mark})"
        last_end_us = f"""select ifnull(max(changes.time_us), 0) from changes
            where changes.time_us <= :until_us and ({ends_a_version})"""
        has_no_later_end = f"contents.time_us > ({last_end_us})"  # case 4 does not apply

        where = f"not {is_seen} and not {has_record} and {has_no_later_end} and not {is_abandoned}"
        return await self._query_contents(after, where, until_us=until_us)

    async def has_unused(self) -> bool:
        return bool(await self._query_contents("", f"not exists ({_OWN_RECORDS})"))

    async def orphans(self, horizon: Horizon, after: str) -> list[Content]:
        # Any removal may be that of the content's version. The backup deletes a removal once it is older than the horizon,
        # so wait until none is left. From then on, all changes are records.
        has_removal = f"exists (select 1 from changes where {_IS_REMOVAL})"
        # The first record after the content may be that of the version that replaced it. So wait until that record is old.
        next_record_us = "select min(later.time_us) from changes later where later.time_us > contents.time_us"
        is_recent = "changes.time_us > :cluster_horizon_us or changes.stored_us > :storage_horizon_us"
        is_next_record_recent = f"""exists (select 1 from changes
            where changes.time_us = ({next_record_us}) and ({is_recent}))"""
        # S3 dates a multipart upload by its start, so it may have ended long after `stored_us`. Hence MIN_ORPHAN_AGE_US.
        is_old = "contents.stored_us <= :stored_by_us"
        return await self._query_contents(
            after,
            f"not {has_removal} and {is_old} and not exists ({_OWN_RECORDS}) and not {is_next_record_recent}",
            cluster_horizon_us=horizon.named_us,
            storage_horizon_us=horizon.listed_us,
            stored_by_us=horizon.listed_us - MIN_ORPHAN_AGE_US,
        )

    async def last_content_us(self, version: str, modified_us: int) -> int:
        has_record_of_version = f"exists ({_OWN_RECORDS} and changes.version = :version)"
        # Without a record, only its time shows that a content is from an interrupted copy of the given version.
        is_interrupted_copy = f"(contents.time_us = :modified_us and not exists ({_OWN_RECORDS}))"
        where = f"not {has_record_of_version} and not {is_interrupted_copy}"
        query = f"select ifnull(max(time_us), -1) from contents where {where}"
        return await self._query_number(query, version=version, modified_us=modified_us)

    def _file_name(self, full_name: str) -> str:
        return full_name[len(self._folder_name) :]

    async def _query_contents(self, after: str, where: str, **values: object) -> list[Content]:
        """Return the page of contents that follow the full name `after`, and meet the SQL condition `where`."""
        # Names begin with their time, so both sort alike. The condition on the time lets SQLite use its index.
        last = parse_file_name(self._folder_name, self._file_name(after))
        from_us = last.modified_us if isinstance(last, Content) else 0
        query = f"""select name from contents where time_us >= :from_us and name > :after and {where}
            order by time_us, name limit :page_size"""
        paging = {"from_us": from_us, "after": self._file_name(after), "page_size": self._page_size}
        names = await self._query_strings(query, values | paging)
        entries = (Entry(self._folder_name + name, size=0, modified_us=0) for name in names)
        return Folder(self._folder_name, entries).contents  # `Folder` parses the names

    async def _query_changes_with_contents(self, where: str, runs: Sequence[_Parameters]) -> list[Entry]:
        """Return the changes that meet the SQL condition `where`, and the contents that they name."""
        query = f"""select name, size, stored_us from changes where {where} union all
            select c.name, c.size, c.stored_us from changes cross join contents c
            where {where} and c.time_us = content_us and c.name = content"""
        return await self._query_entries(query, runs)

    async def _query_entries(self, query: str, runs: Sequence[_Parameters]) -> list[Entry]:
        rows = await self._query(list[tuple[str, int, int]], query, runs)
        return [Entry(self._folder_name + name, size, stored_us) for name, size, stored_us in rows]

    async def _query_strings(self, query: str, parameters: _Parameters) -> list[str]:
        return [text for (text,) in await self._query(list[tuple[str]], query, [parameters])]

    async def _query_number(self, query: str, **values: object) -> int:
        return (await self._query(list[tuple[int]], query, [values]))[0][0]

    async def _write(self, statement: str, runs: Sequence[_Parameters]) -> None:
        await self._query(object, statement, runs)

    async def _query[T](self, shape: type[T], query: str, runs: Sequence[_Parameters]) -> T:
        """Run a statement in a thread, once for each set of parameters in `runs`. Return all rows as the type `shape`."""
        self._is_busy = True
        try:
            async with asyncio.timeout(DEADLINE_S):
                return msgspec.convert(await asyncio.to_thread(self._execute, query, runs), shape)
        except (sqlite3.Error, TimeoutError) as error:
            self.close()
            problem = f"the long listing of {self._folder_name} cannot be kept in {self._path.parent}"
            raise TargetError(
                f"{problem}: {str(error) or 'no answer'}; check that disk, or make room there"
            ) from None

    def _execute(self, query: str, runs: Sequence[_Parameters]) -> list[object]:
        try:
            if self._db is None:
                self._db = sqlite3.connect(self._path, check_same_thread=False)
                self._discard = weakref.finalize(self, _delete_database, self._db, self._path)
                self._db.executescript(_SCHEMA)
            rows = [row for parameters in runs for row in self._db.execute(query, parameters)]
            self._db.commit()
            return rows
        finally:
            self._is_busy = False


def _range_parameters(after: Position, last: Position) -> _Parameters:
    (after_slot, after_us), (last_slot, last_us) = after, last
    return {"after_slot": after_slot, "after_us": after_us, "last_slot": last_slot, "last_us": last_us}


def _delete_database(db: sqlite3.Connection, path: Path) -> None:
    db.close()
    with suppress(OSError):
        path.unlink()
