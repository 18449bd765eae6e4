"""Listing of a bucket's versions, delete markers included: by key, and newest first within a key.

The current version of a key is its head; each other one is a row of history (`peer.objects.versions.history`). A listing
reads a range of heads, then the history of the same keys (VERSION-8). A version in the head may have a row as well. Both
have the same place, so it is listed once. A row with a higher place became current after the head was read, and is left out.

Rows are read from all shards at once. A key with many versions ends such a read early, because all of its rows lie in one
shard. The rest of its rows are then read from that shard alone.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from operator import attrgetter

from peer.errors import invalid_argument
from peer.objects.heads import NEVER, NULL, Bucket, Head, place_in, version_at
from peer.objects.pages import Current, PageBuilder, Position, settle_heads
from peer.objects.versions.history import column_of
from peer.replication.ballot import NONE
from peer.replication.keys import Space, escaped, first_column, prefix_end, unescaped
from peer.replication.registers.scan import Page
from peer.replication.registers.seek import FOLDER
from peer.replication.replica import Replica

_place = attrgetter("place")


@dataclass(frozen=True, slots=True)
class Listed:
    """A version of a key. `latest`: whether it is the one that a read of the key finds, or the delete marker that hides
    it."""

    key: bytes
    head: Head
    latest: bool


@dataclass(frozen=True, slots=True)
class VersionsPage:
    """One page. `next` is the (key, version) after which the next page begins, None at the end. Its version is an id
    even for a null version, and "" after a whole key or a common prefix. Prefixes count against the limit. A page whose
    time (`pages.LONGEST_S`) ran out may be short or empty."""

    entries: list[Listed]
    prefixes: list[bytes]
    next: Position | None


class VersionLister:
    """Fills one page with versions of objects in the bucket `known`."""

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
        """`current(known, key)` returns the version in a key's head, after finishing an interrupted removal. `limit` is
        capped at `pages.MAX_LIMIT`."""
        self._env = replica.env
        self._scans = replica.scans
        self._known = known
        self._current = current
        self._heads = known.objects(replica.epoch.partition_power)
        self._history = known.history(replica.epoch.partition_power)
        self._page: PageBuilder[Listed] = PageBuilder(replica.env, prefix, delimiter, limit)

    async def run(self, after_key: bytes, after_version: str) -> VersionsPage:
        """Return a page that begins after the version `after_version` of `after_key`, or after all versions of that key
        if `after_version` is "". Raises Invalid for a malformed id, Corrupt, and as `Scans.page`.

        After "null", if the null version is gone, the page begins with that key's newest version. `after_version` is
        ignored if the key lacks the listing's prefix or falls under a common prefix.
        """
        page = self._page
        start = page.begin(after_key)
        if after_version and page.lists(after_key):
            await self._list_key(after_key, await self._current(self._known, after_key), after_version)
            start = page.resume(after_key)
        while start is not None:
            start = await self._list_from(start)
        return VersionsPage(page.entries, page.prefixes, page.next)

    async def of_key(self, key: bytes, after_version: str) -> VersionsPage:
        """Return a page of this key's versions alone: those older than `after_version`, or from the newest on if that
        is "" or names a null version that is gone. The lister's prefix must be the key. Raises as `run`."""
        await self._list_key(key, await self._current(self._known, key), after_version)
        return VersionsPage(self._page.entries, self._page.prefixes, self._page.next)

    async def _list_from(self, start: bytes) -> bytes | None:
        """Add the versions of the next keys, from `start` on, to the page. Return the key to go on with, None if the
        page ends."""
        page, known = self._page, self._known
        found = await self._scan(self._heads, start, page.end)
        settled = await settle_heads(self._env, found.entries, known, self._current)
        witnesses = {key for key, payload in found.entries if payload == FOLDER}
        heads = {
            key: settled[key] if key in settled else Head.decode(payload)
            for key, payload in found.entries
            if payload != FOLDER
        }
        rows: dict[bytes, list[Head]] = {}
        cut: bytes | None = None  # the first key that lacks some of its rows
        if known.versioning != NEVER:
            end = page.end if found.bound is None else found.bound + b"\0"
            old = await self._scan(self._history, first_column(start), first_column(end))
            cut = None if old.bound is None else unescaped(old.bound)[0]
            for column, payload in old.entries:
                key = unescaped(column)[0]
                if payload == FOLDER:
                    witnesses.add(key)
                else:
                    rows.setdefault(key, []).append(Head.decode(payload))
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
            return None if found.bound is None else page.resume(found.bound)
        if cut >= page.behind:
            await self._list_key(cut, heads.get(cut))
        return page.resume(cut)

    async def _list_key(self, key: bytes, head: Head | None, after: str = "") -> None:
        """List the versions of one key until the page is full or its time is up, reading only the key's shard. With
        `after`, list those that follow that version. `head`: the current version."""
        page, prefix, shard = self._page, escaped(key), self._history.shard_of(key)
        end = prefix_end(prefix)
        few = after or not page.lists(key)  # one version is enough for a common prefix
        rows, latest, column = await self._newest(
            key, head, 2 if few else page.left + 2, need_latest=bool(after)
        )
        # The head and the null version are merged in by place: the null version's row always comes first.
        apart = [version for version in rows if version is head or version.is_null]
        rows = [version for version in rows if version not in apart]
        below = _place_behind(after, apart) if after else None
        if below is not None and column is not None:
            rows, column = [], prefix + column_of(below, False)
        while True:
            read_to = NONE if column is None else column_of(unescaped(column)[1], False)
            rows += [version for version in apart if version.place > read_to]
            apart = [version for version in apart if version.place <= read_to]
            if below is not None:
                rows = [version for version in rows if version.place < below]
            rows.sort(key=_place, reverse=True)
            latest = latest or (rows[0] if rows else None)
            if not self._add(key, rows, latest) or column is None or key < page.behind:
                return
            if read_to != below and page.late_at((key, version_at(read_to))):
                return
            more, column = await self._rows(column + b"\0", end, page.left + 1, shard)
            rows = [row for _, row in more if head is None or row.place < head.place]

    async def _newest(
        self, key: bytes, head: Head | None, limit: int, *, need_latest: bool
    ) -> tuple[list[Head], Head | None, bytes | None]:
        """Read a key's first `limit` rows. Return its newest versions, the latest one if that is known by now, and the
        last column that was covered, as `_rows` does. With `need_latest`, read on until the latest is known."""
        prefix, shard = escaped(key), self._history.shard_of(key)
        end = prefix_end(prefix)
        rows, column = await self._rows(prefix, end, limit, shard)
        # Tombstones can end a read before the newest row that is not the null version's.
        while True:
            is_unsure = head is None and column is not None and all(row.is_null for _, row in rows)
            if not (is_unsure and need_latest):
                break
            assert column is not None
            more, column = await self._rows(column + b"\0", end, 2, shard)
            rows += more
        versions = newest_first(head, [row for _, row in rows])
        return versions, versions[0] if versions and not is_unsure else None, column

    def _add(self, key: bytes, versions: list[Head], latest: Head | None) -> bool:
        """Add versions of a key, or its common prefix, to the page. Return False if one did not fit. `latest`: the
        version to mark as the key's latest."""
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

    async def _rows(
        self, start: bytes, end: bytes, limit: int, shard: int
    ) -> tuple[list[tuple[bytes, Head]], bytes | None]:
        """Read up to `limit` rows of history with columns in [start, end), of one shard. Return
        them as (key, version), and the last column that was covered; None if the whole range was."""
        generation = self._known.generation
        found = await self._scans.page(self._history, start, end, limit, generation, shard=shard)
        return [
            (unescaped(column)[0], Head.decode(payload)) for column, payload in found.entries
        ], found.bound


def _place_behind(after: str, apart: list[Head]) -> bytes | None:
    """Return the place of the version id `after`. For "null" that is the place of the null version in `apart`, which
    holds the key's head and null version. Return None if the null version is gone: the key is then listed from its
    beginning. Raises Invalid for a malformed id."""
    if after == NULL:
        return next((version.place for version in apart if version.is_null), None)
    place = place_in(after)
    if place is None:
        raise invalid_argument(f"{after[:80]!r} is not a version id")
    return place


def newest_first(head: Head | None, rows: Iterable[Head]) -> list[Head]:
    """Merge a key's head with its rows of history, which were read afterwards. The newest version comes first. Rows
    that are not older than the head are left out, and so is a null version if the head is one."""
    if head is None:
        return sorted(rows, key=_place, reverse=True)
    older = [row for row in rows if row.place < head.place and not (row.is_null and head.is_null)]
    return [head, *sorted(older, key=_place, reverse=True)]
