"""Reads the versions of a bucket's objects for the backup. `BucketArea` implements `items.Area`.

The counter of a register's ballot is a time in microseconds, so a ballot also shows when the row last changed.

All reads run with the system's rights. With a caller's rights, a key that the caller may not read would look deleted.
"""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from atoll.errors import Corrupt, NotFound, Unavailable
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.encryption.customer import STORED
from peer.objects.heads import INLINE, NEVER, NULL, Bucket, Found, Head, version_at
from peer.objects.multipart.parts import Part, decode_parts, list_in
from peer.objects.store import Objects
from peer.objects.versions.history import History, Row, Version, row_named
from peer.objects.versions.listing import VersionLister, VersionsPage, newest_first
from peer.replication.ballot import NONE, counter_of
from peer.replication.chunks.rows import split_names
from peer.replication.keys import HISTORY, OBJECT, escaped, key_in, prefix_end
from peer.replication.replica import Replica
from peer.services.backup.items import NOTHING_NOTED, Item, Page, VersionChanged, items_of
from peer.services.backup.target.store import Retry, retried
from peer.services.backup.version_states import state_of

PAGE: Final = 1000
MAX_VERSIONS: Final = 5000
"""A `Page` has about this many versions at most. A full page must put its key into the last lane, so this number times the
worker's `VERSION_BYTES` must exceed the second lane's size in `Options.lanes`."""
MAX_READ_ATTEMPTS: Final = 3
"""How often a key's history is read if its head keeps changing."""
BLOCK_BYTES: Final = 1024 * 1024
_BUCKET_ID: Final = slice(3, 11)
"""Where a row's key has the id of the bucket."""


def key_of_row(row: bytes) -> tuple[bytes, bytes] | None:
    """Return (bucket id, key) for a head row or a history row; None for other rows."""
    return (row[_BUCKET_ID], key_in(row)) if row[0] in (OBJECT, HISTORY) else None


async def _read_head(history: History) -> tuple[Version | None, bytes]:
    """Return a key's current version with its inline bytes, and the ballot of the head row."""
    current = await history.current(want_side=True)
    return current, history.head_ballot


class BucketArea:
    """Each call reads the bucket that has this name at that time. If there is none, the area is empty."""

    def __init__(self, replica: Replica, objects: Objects, name: str) -> None:
        self.name = name
        self._replica = replica
        self._objects = objects

    async def read(self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED) -> list[Item]:
        """Return all versions of a key, oldest first."""
        return sorted([item async for item in items_of(self, key, noted)], key=lambda item: item.version)

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        """Takes one round trip in a bucket without versions. Otherwise it takes three, plus one per noted history row."""
        return await self._in_bucket(partial(self._read_page, key=key, noted=noted, start=start)) or Page([])

    async def _read_page(
        self, bucket: Bucket, key: bytes, noted: Mapping[bytes, bytes], start: bytes
    ) -> Page:
        history = self._objects.history(bucket, key)
        decided_rows = {
            row: await self._read_decided(bucket, row, ballot)
            for row, ballot in noted.items()
            if row != history.row and key_of_row(row) == (bucket.id, key)
        }
        current, head_ballot = await _read_head(history)
        if head_ballot < noted.get(history.row, NONE):
            await self._read_decided(bucket, history.row, noted[history.row])
            current, head_ballot = await _read_head(history)

        start = start or escaped(key)
        older: list[Head] = []
        end = None
        if bucket.versioning != NEVER:
            # A put copies the current version into the history before it replaces the head. So reading the history
            # after the head misses no version (VERSION-8). If the head has changed meanwhile, retry, so that both match.
            for attempt in range(1, MAX_READ_ATTEMPTS + 1):
                older, end = await self._scan_history(bucket, key, start)
                if attempt == MAX_READ_ATTEMPTS:
                    break  # not a snapshot of the key, but each version is as it was at some moment, as in a listing
                reread, reread_ballot = await _read_head(history)
                if reread_ballot == head_ballot:
                    break
                current, head_ballot = reread, reread_ballot

        now_us = self._replica.env.wall_us()
        items = []
        for head in reversed(newest_first(current and current.head, older)):
            if current is not None and head is current.head:
                position = escaped(key) + Row.of(head).column
                if position < start or (end is not None and position >= end):
                    continue  # the current version belongs on another page
                version, ballot = current, head_ballot
            else:  # a scan returns no ballots, so only those of noted rows are known
                ballot, payload = decided_rows.get(history.row_of(Row.of(head)), (NONE, None))
                if payload != head.encode():  # the row has changed since its ballot was read
                    ballot = NONE
                version = Version(head, None)
            changed_us = min(now_us, counter_of(ballot) or now_us)  # the ballot's time; 0 if it is NONE
            items.append(await self._make_item(bucket, key, version, changed_us))
        latest_ballot = max([head_ballot, *(ballot for ballot, _ in decided_rows.values())])
        return Page(items, end, min(now_us, counter_of(latest_ballot)))

    async def _read_decided(
        self, bucket: Bucket, row: bytes, noted_ballot: bytes
    ) -> tuple[bytes, bytes | None]:
        """Return a row's (ballot, payload), after making sure that no write up to `noted_ballot` can still change it."""
        registers = self._replica.registers
        value = await registers.read(row, gate=bucket.generation)
        if value.ballot < noted_ballot:
            value = await registers.settle(row, gate=bucket.generation, above=noted_ballot)
        return value.ballot, value.payload

    async def _scan_history(
        self, bucket: Bucket, key: bytes, start: bytes | None
    ) -> tuple[list[Head], bytes | None]:
        """Return the history rows of one page, and the start of the next page if there is one."""
        space, prefix = bucket.history(self._replica.epoch.partition_power), escaped(key)
        heads: list[Head] = []
        while start is not None and len(heads) < MAX_VERSIONS:
            page = await self._replica.scans.page(
                space, start, prefix_end(prefix), PAGE, bucket.generation, shard=space.shard_of(key)
            )
            heads += [Head.decode(payload) for _, payload in page.entries]
            start = None if page.bound is None else page.bound + b"\0"
        return heads, start

    async def gone_us(self, key: bytes, version: str, null: bool) -> int:
        """Return when a version was removed: the time of its tombstone, or now if the tombstone was purged.

        `null` says that it is S3's null version, whose tombstone may also be in the head row."""

        async def read_ballots(bucket: Bucket) -> list[bytes]:
            history, history_row = self._objects.history(bucket, key), row_named(NULL if null else version)
            rows = [history.row] if null else []
            if bucket.versioning != NEVER and history_row is not None:
                rows.append(history.row_of(history_row))
            return [(await self._replica.registers.read(row, gate=bucket.generation)).ballot for row in rows]

        ballots, now_us = await self._in_bucket(read_ballots), self._replica.env.wall_us()
        return min(now_us, counter_of(max(ballots))) if ballots and all(ballots) else now_us

    async def scan(
        self, prefix: bytes = b"", retry: Retry | None = None
    ) -> AsyncIterator[tuple[bytes, Item]]:
        """Yield (key, version), the newest version of a key first.

        A version costs a request of its own only if its list of parts is too long to be stored in its head."""

        async def list_page(bucket: Bucket, after: tuple[bytes, str]) -> tuple[Bucket, VersionsPage]:
            lister = VersionLister(
                self._replica, bucket, self._objects.current, prefix=prefix, delimiter=b"", limit=PAGE
            )
            return bucket, await lister.run(*after)

        after: tuple[bytes, str] | None = (b"", "")
        while after is not None:
            if not (
                listed := await retried(partial(self._in_bucket, partial(list_page, after=after)), retry)
            ):
                return
            bucket, page = listed
            now_us = self._replica.env.wall_us()
            for entry in page.entries:
                make = partial(
                    self._make_item, bucket, entry.key, Version(entry.head, None), now_us, is_scan=True
                )
                yield entry.key, await retried(make, retry)
            after = page.next

    async def _in_bucket[T](self, action: Callable[[Bucket], Awaitable[T]]) -> T | None:
        """Run `action` with the bucket's record. Return None if the bucket does not exist."""
        with as_system():
            try:
                return await self._objects.in_bucket(self.name, action)
            except NotFound as error:
                if error.code != "NoSuchBucket":
                    raise
                return None

    async def _make_item(
        self, bucket: Bucket, key: bytes, version: Version, changed_us: int, *, is_scan: bool = False
    ) -> Item:
        head = version.head
        try:
            # The list of parts of a multipart object is in the head's optional fields, or in chunks that those name.
            parts = await self._load_parts(head) if head.more else []
        except Corrupt:
            if not is_scan:
                # The chunks may be missing only because the version was just deleted. Then this raises VersionChanged.
                await self._find_again(bucket, key, head)
                raise
            parts = []  # the scan continues; the key now differs from its copy, so it is read on its own later
        return Item(
            version=version_at(head.place),
            null=head.is_null,
            modified_us=head.modified_us,
            changed_us=max(changed_us, head.modified_us),
            state=state_of(bucket, head, parts, self._objects.chunk_bytes),
            size=None if head.is_marker else head.size,
            content=None if head.is_marker else partial(self._content, bucket, key, version),
            restored_us=fields.RESTORED.of(head.more) or 0,
        )

    async def _load_parts(self, head: Head) -> list[Part]:
        encoded, chunk_names = list_in(head)
        for name in split_names(chunk_names):
            encoded += await self._objects.chunks.load(name)
        return decode_parts(encoded, head) if encoded else []

    async def _find_again(self, bucket: Bucket, key: bytes, head: Head) -> Found:
        """Read a version again. Raise VersionChanged if it is gone, or comes from another write (`attempt`) by now."""
        try:
            with as_system():
                lookup = await self._objects.find(self.name, key, version=head.version, customer=STORED)
        except NotFound:
            raise VersionChanged from None
        if (lookup.bucket_id, lookup.head.attempt) != (bucket.id, head.attempt):
            raise VersionChanged
        return lookup

    async def _content(self, bucket: Bucket, key: bytes, version: Version) -> AsyncIterator[bytes]:
        """Yield a version's bytes. An object under a client's key (SSE-C) is read as STORED, that is, as ciphertext."""
        head, inline_bytes = version
        if not head.size:
            return
        if head.kind == INLINE:
            if inline_bytes is None:
                yield (await self._find_again(bucket, key, head)).inline or b""
            else:
                yield await self._objects.opened(bucket.id, head, inline_bytes)
            return
        source = Found(head, None, self.name, key, bucket.id, STORED)
        leases = self._objects.read(source, 0, head.size, ahead=False)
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
                # Copy the bytes and release the buffer at once, so that a slow target does not keep it from clients.
                blocks = [
                    bytes(lease.data[at : at + BLOCK_BYTES]) for at in range(0, lease.length, BLOCK_BYTES)
                ]
                lease.release()
                while blocks:
                    yield blocks.pop(0)
