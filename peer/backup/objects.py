"""A bucket as an area of the backup. It reads as the system, so no caller's rights can make a key look deleted."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Final, TypeVar

from peer.backup.items import NOTHING_NOTED, Item, Page, VersionChanged, items_of
from peer.backup.version_states import state_of
from peer.errors import Corrupt, NotFound, Unavailable
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.encryption.customer import STORED
from peer.objects.heads import INLINE, NEVER, NULL, Bucket, Found, Head, version_at
from peer.objects.multipart.parts import Part, decode_parts, list_in
from peer.objects.store import Objects
from peer.objects.versions.history import Row, Version, row_named
from peer.objects.versions.listing import VersionLister, VersionsPage, newest_first
from peer.replication.ballot import NONE, counter_of
from peer.replication.chunks.rows import split_names
from peer.replication.keys import HISTORY, OBJECT, escaped, key_in, prefix_end
from peer.replication.replica import Replica

PAGE: Final = 1000
MAX_VERSIONS: Final = 5000
"""About so many make a `Page`. That is enough to put their key into the last lane."""
READINGS_MOST: Final = 3
"""How often a key is read because its head has changed meanwhile."""
BLOCK_BYTES: Final = 1024 * 1024

T = TypeVar("T")


def key_of_row(row: bytes) -> tuple[bytes, bytes] | None:
    """Return (bucket id, key) for a head or a row of history; None for other rows."""
    return (row[3:11], key_in(row)) if row[0] in (OBJECT, HISTORY) else None


class BucketArea:
    """The bucket that has this name at the time of each call. Without one there are no keys."""

    def __init__(self, replica: Replica, objects: Objects, name: str) -> None:
        self.name = name
        self._replica = replica
        self._objects = objects

    async def read(self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED) -> list[Item]:
        """All pages at once, oldest first."""
        return sorted([item async for item in items_of(self, key, noted)], key=lambda item: item.version)

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        """One round in a bucket without versions; else three, and one for each noted row of history."""
        return await self._in_bucket(partial(self._read, key=key, noted=noted, start=start)) or Page([])

    async def _read(self, known: Bucket, key: bytes, noted: Mapping[bytes, bytes], start: bytes) -> Page:
        history = self._objects.history(known, key)
        ballots = {
            row: await self._chosen(known, row, ballot)
            for row, ballot in noted.items()
            if row != history.row and key_of_row(row) == (known.id, key)
        }
        current, ballot = await history.current(want_side=True), history.head_ballot
        if ballot < noted.get(history.row, NONE):
            await self._chosen(known, history.row, noted[history.row])
            current, ballot = await history.current(want_side=True), history.head_ballot
        rows: list[Head] = []
        start, end = start or escaped(key), None
        for left in reversed(range(0 if known.versioning == NEVER else READINGS_MOST)):
            rows, end = await self._rows(known, key, start)  # VERSION-8
            if not left:
                break  # each version is as it was at some moment, as in a listing
            again = await history.current(want_side=True)
            if history.head_ballot == ballot:
                break
            current, ballot = again, history.head_ballot
        now_us = self._replica.env.wall_us()
        items = []
        for head in reversed(newest_first(current and current.head, rows)):
            if current is not None and head is current.head:
                position = escaped(key) + Row.of(head).column
                if position < start or (end is not None and position >= end):
                    continue
                version, under = current, ballot
            else:  # a scan tells no ballots, so only those of noted rows are known
                under, payload = ballots.get(history.row_of(Row.of(head)), (NONE, None))
                version, under = Version(head, None), under if payload == head.encode() else NONE
            items.append(await self._item(known, key, version, min(now_us, counter_of(under) or now_us)))
        latest = max([ballot, *(under for under, _ in ballots.values())])
        return Page(items, end, min(now_us, counter_of(latest)))

    async def _chosen(self, known: Bucket, row: bytes, noted: bytes) -> tuple[bytes, bytes | None]:
        """Return ballot and payload of a row once no accept up to the ballot `noted` can change it any more."""
        registers = self._replica.registers
        read = await registers.read(row, gate=known.generation)
        if read.ballot < noted:
            read = await registers.settle(row, gate=known.generation, above=noted)
        return read.ballot, read.payload

    async def _rows(self, known: Bucket, key: bytes, start: bytes | None) -> tuple[list[Head], bytes | None]:
        space, prefix = known.history(self._replica.epoch.partition_power), escaped(key)
        rows: list[Head] = []
        while start is not None and len(rows) < MAX_VERSIONS:
            page = await self._replica.scans.page(
                space, start, prefix_end(prefix), PAGE, known.generation, shard=space.shard_of(key)
            )
            rows += [Head.decode(payload) for _, payload in page.entries]
            start = None if page.bound is None else page.bound + b"\0"
        return rows, start

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """The time of the tombstone, or now if that was purged."""

        async def ballots(known: Bucket) -> list[bytes]:
            history, row = self._objects.history(known, key), row_named(NULL if null else version)
            rows = [history.row] if null else []
            if known.versioning != NEVER and row is not None:
                rows.append(history.row_of(row))
            return [(await self._replica.registers.read(one, gate=known.generation)).ballot for one in rows]

        found, now_us = await self._in_bucket(ballots), self._replica.env.wall_us()
        return min(now_us, counter_of(max(found))) if found and all(found) else now_us

    async def scan(self, prefix: bytes = b"") -> AsyncIterator[tuple[bytes, Item]]:
        """The newest version of a key comes first. Only a list of parts that is too long for its head takes a request."""

        async def page(known: Bucket, after: tuple[bytes, str]) -> tuple[Bucket, VersionsPage]:
            lister = VersionLister(
                self._replica, known, self._objects.current, prefix=prefix, delimiter=b"", limit=PAGE
            )
            return known, await lister.run(*after)

        after: tuple[bytes, str] | None = (b"", "")
        while after is not None and (found := await self._in_bucket(partial(page, after=after))):
            known, listed = found
            now_us = self._replica.env.wall_us()
            for one in listed.entries:
                yield one.key, await self._item(known, one.key, Version(one.head, None), now_us, listing=True)
            after = listed.next

    async def _in_bucket(self, act: Callable[[Bucket], Awaitable[T]]) -> T | None:
        with as_system():
            try:
                return await self._objects.in_bucket(self.name, act)
            except NotFound as error:
                if error.code != "NoSuchBucket":
                    raise
                return None

    async def _item(
        self, known: Bucket, key: bytes, version: Version, changed_us: int, *, listing: bool = False
    ) -> Item:
        head = version.head
        try:
            parts = await self._parts(head) if head.more else []
        except Corrupt:
            if not listing:
                await self._find(known, key, head)
                raise
            parts = []  # so the key differs from its copy, and is read
        return Item(
            version_at(head.place), head.is_null, head.modified_us, max(changed_us, head.modified_us),
            state_of(known, head, parts, self._objects.chunk_bytes), None if head.is_marker else head.size,
            None if head.is_marker else partial(self._content, known, key, version), fields.RESTORED.of(head.more) or 0,
        )  # fmt: skip

    async def _parts(self, head: Head) -> list[Part]:
        listed, names = list_in(head)
        for name in split_names(names):
            listed += await self._objects.chunks.load(name)
        return decode_parts(listed, head) if listed else []

    async def _find(self, known: Bucket, key: bytes, head: Head) -> Found:
        """Look a version up again. Raises Changed."""
        try:
            with as_system():
                found = await self._objects.find(self.name, key, version=head.version, customer=STORED)
        except NotFound:
            raise VersionChanged from None
        if (found.bucket_id, found.head.attempt) != (known.id, head.attempt):
            raise VersionChanged
        return found

    async def _content(self, known: Bucket, key: bytes, version: Version) -> AsyncIterator[bytes]:
        head, side = version
        if not head.size:
            return
        if head.kind == INLINE:
            if side is None:
                yield (await self._find(known, key, head)).inline or b""
            else:
                yield await self._objects.opened(known.id, head, side)
            return
        found = Found(head, None, self.name, key, known.id, STORED)
        leases = self._objects.read(found, 0, head.size, ahead=False)
        async with contextlib.aclosing(leases):
            while True:
                try:
                    with as_system():
                        lease = await anext(leases, None)
                except Unavailable as error:
                    if error.code == "ObjectReplaced":
                        raise VersionChanged from None
                    raise
                if lease is None:
                    return
                # Copied at once, as a slow target must not keep a buffer from clients.
                blocks = [
                    bytes(lease.data[at : at + BLOCK_BYTES]) for at in range(0, lease.length, BLOCK_BYTES)
                ]
                lease.release()
                while blocks:
                    yield blocks.pop(0)
