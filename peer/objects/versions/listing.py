"""Listing of a bucket's versions, delete markers included: by key, and newest first within a key.

The current version of a key is its head; each other one is a row of history (`peer.objects.versions.history`). A listing
reads a range of heads, then the history of the same keys (VERSION-8). A version in the head may have a row as well. Both
have the same place, so it is listed once. A row with a higher place became current after the head was read, and is left out.

Rows are read from all shards at once. A key with many versions ends such a read early, because all of its rows lie in one
shard. The rest of its rows are then read from that shard alone.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from operator import attrgetter
from typing import NamedTuple

from atoll.errors import invalid_argument
from peer.objects.heads import NEVER, NULL, Bucket, Head, place_in, version_at
from peer.objects.pages import Current, PageBuilder, Position, first_key, settle_heads
from peer.objects.versions.history import column_of
from peer.replication.ballot import NONE
from peer.replication.keys import Space, escaped, first_column, prefix_end, unescaped
from peer.replication.registers.scan import Page
from peer.replication.registers.seek import FOLDER
from peer.replication.replica import Replica

_place = attrgetter("place")


@dataclass(frozen=True, slots=True)
class Listed:
    """A listed version. `latest` is S3's IsLatest."""

    key: bytes
    head: Head
    latest: bool


@dataclass(frozen=True, slots=True)
class VersionsPage:
    """One page. The version in `next` is an id even for a null version, and "" after a whole key or a common prefix."""

    entries: list[Listed]
    prefixes: list[bytes]
    next: Position | None


class _History(NamedTuple):
    """What one read of all shards' history has found."""

    rows: dict[bytes, list[Head]]
    witnesses: set[bytes]
    cut: bytes | None
    """The first key that lacks some of its rows."""


class VersionLister:
    def __init__(
        self,
        replica: Replica,
        known: Bucket,
        current: Current,
        *,
        prefix: bytes,
        delimiter: bytes,
        limit: int,
    ) -> None:
        self._replica = replica
        self._scans = replica.scans
        self._known = known
        self._current = current
        self._heads = known.objects(replica.epoch.partition_power)
        self._history = known.history(replica.epoch.partition_power)
        self._page: PageBuilder[Listed] = PageBuilder(replica.env, prefix, delimiter, limit)

    async def run(self, after_key: bytes, after_version: str) -> VersionsPage:
        """Return the page after this version of `after_key`, or after the whole key if `after_version` is "". If it is
        "null" and the null version is gone, the key is listed from its newest version."""
        page = self._page
        start = await first_key(self._replica, self._known, page, after_key)
        if after_version and page.lists(after_key):
            await self._list_key(after_key, await self._current(self._known, after_key), after_version)
            start = page.resume(after_key)
        while start is not None:
            start = await self._list_from(start)
        return VersionsPage(page.entries, page.prefixes, page.next)

    async def of_key(self, key: bytes, after_version: str) -> VersionsPage:
        """Like `run`, for the versions of one key; "" starts at the newest. The lister's prefix must be the key."""
        await self._list_key(key, await self._current(self._known, key), after_version)
        return VersionsPage(self._page.entries, self._page.prefixes, self._page.next)

    async def _list_from(self, start: bytes) -> bytes | None:
        """List the next keys from `start` on. Return where to continue; None if the page ends."""
        page, known = self._page, self._known
        scan = await self._scan(self._heads, start, page.end)
        settled = await settle_heads(self._replica.env, scan.entries, known, self._current)
        heads = {
            key: settled[key] if key in settled else Head.decode(payload)
            for key, payload in scan.entries
            if payload != FOLDER
        }
        end = page.end if scan.bound is None else scan.bound + b"\0"
        rows, witnesses, cut = await self._read_history(start, end)
        witnesses.update(key for key, payload in scan.entries if payload == FOLDER)
        for key in sorted(heads.keys() | rows.keys() | witnesses):
            if cut is not None and key > cut:
                break
            if key in witnesses:
                page.add(key, None)
            elif key != cut and (versions := newest_first(heads.get(key), rows.get(key, ()))):
                self._add(key, versions, versions[0])
            if page.next is not None:
                return None
        if cut is None:
            return None if scan.bound is None else page.resume(scan.bound)
        if cut >= page.behind:
            await self._list_key(cut, heads.get(cut))
        return page.resume(cut)

    async def _read_history(self, start: bytes, end: bytes) -> _History:
        if self._known.versioning == NEVER:
            return _History({}, set(), None)
        scan = await self._scan(self._history, first_column(start), first_column(end))
        rows: dict[bytes, list[Head]] = {}
        witnesses: set[bytes] = set()
        for column, payload in scan.entries:
            key, _ = unescaped(column)
            if payload == FOLDER:
                witnesses.add(key)
            else:
                rows.setdefault(key, []).append(Head.decode(payload))
        return _History(rows, witnesses, None if scan.bound is None else unescaped(scan.bound)[0])

    async def _list_key(self, key: bytes, head: Head | None, after: str = "") -> None:
        """List one key's versions after the version `after`, reading only its shard."""
        page = self._page
        # The first rows only show the latest version if the listing resumes further down, or lists a common prefix.
        limit = 2 if after or not page.lists(key) else page.left + 2
        rows, latest, column = await self._newest(key, head, limit, need_latest=bool(after))
        rows, unmerged = _split_unordered(rows, head)
        below = _cursor_place(after, unmerged) if after else None
        if column is not None:
            if below is not None:
                rows, column = [], escaped(key) + column_of(below, False)
            if head is not None:
                # Skip rows that are newer than the head. A page that ended among them would not list it as the latest.
                column = max(column, escaped(key) + column_of(head.place, False))
        while True:
            read_to = NONE if column is None else column_of(unescaped(column)[1], False)
            rows, unmerged = _merge(rows, unmerged, read_to, below)
            latest = latest or (rows[0] if rows else None)
            if not self._add(key, rows, latest) or column is None or key < page.behind:
                return
            if read_to != below and page.late_at((key, version_at(read_to))):
                return
            more, column = await self._rows(key, column + b"\0", page.left + 1)
            rows = _older_than(head, more)

    async def _newest(
        self, key: bytes, head: Head | None, limit: int, *, need_latest: bool
    ) -> tuple[list[Head], Head | None, bytes | None]:
        """Return a key's newest versions, the latest if known (always with `need_latest`), and the `_rows` cursor."""
        rows, column = await self._rows(key, escaped(key), limit)
        # Without a head, the latest version is a row. Tombstones can end a read before the newest row that is not the null
        # version's.
        while head is None and column is not None and all(row.is_null for row in rows):
            if not need_latest:
                return newest_first(None, rows), None, column
            more, column = await self._rows(key, column + b"\0", 2)
            rows += more
        versions = newest_first(head, rows)
        return versions, versions[0] if versions else None, column

    def _add(self, key: bytes, versions: list[Head], latest: Head | None) -> bool:
        """Return False if the page is full."""
        return all(
            self._page.add(key, Listed(key, version, version is latest), version_at(version.place))
            for version in versions
        )

    async def _scan(self, space: Space, start: bytes, end: bytes) -> Page:
        """Read as many rows or folders of all shards as the page can take, and one more."""
        view = self._page.view(markers=True)
        return await self._scans.page(
            space, start, end, self._page.left + 1, self._known.generation, view=view
        )

    async def _rows(self, key: bytes, start: bytes, limit: int) -> tuple[list[Head], bytes | None]:
        """Return a key's rows of history from the column `start` on, and the last column covered or None at the end."""
        end, shard = prefix_end(escaped(key)), self._history.shard_of(key)
        scan = await self._scans.page(self._history, start, end, limit, self._known.generation, shard=shard)
        return [Head.decode(payload) for _, payload in scan.entries], scan.bound


def _older_than(head: Head | None, rows: list[Head]) -> list[Head]:
    return rows if head is None else [row for row in rows if row.place < head.place]


def _split_unordered(versions: list[Head], head: Head | None) -> tuple[list[Head], list[Head]]:
    """Return the versions whose rows are read in order, and the others: the head, and the null version, whose row always
    comes first."""
    unordered = [version for version in versions if version is head or version.is_null]
    return [version for version in versions if version not in unordered], unordered


def _merge(
    rows: list[Head], unmerged: list[Head], read_to: bytes, below: bytes | None
) -> tuple[list[Head], list[Head]]:
    """Return the versions to list once history is read down to the place `read_to`, newest first and only those under
    `below`, and those of `unmerged` that come later."""
    due = rows + [version for version in unmerged if version.place >= read_to]
    listed = [version for version in due if below is None or version.place < below]
    later = [version for version in unmerged if version.place < read_to]
    return sorted(listed, key=_place, reverse=True), later


def _cursor_place(after: str, unmerged: list[Head]) -> bytes | None:
    """Return the place of the version id `after`; None for "null" if `unmerged` has no null version."""
    if after == NULL:
        return next((version.place for version in unmerged if version.is_null), None)
    place = place_in(after)
    if place is None:
        raise invalid_argument(f"{after[:80]!r} is not a version id")
    return place


def newest_first(head: Head | None, rows: Iterable[Head]) -> list[Head]:
    """Merge a head with history rows that were read after it, leaving out those that are newer or that it supersedes."""
    if head is None:
        return sorted(rows, key=_place, reverse=True)
    older = [row for row in rows if row.place < head.place and not (row.is_null and head.is_null)]
    return [head, *sorted(older, key=_place, reverse=True)]
