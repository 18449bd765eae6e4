"""Turns journal entries, the rows that a peer has committed, into the keys that the backup must copy.

An object's row has only the id of its bucket, so this module keeps a map from bucket ids to names.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.objects.heads import Bucket
from peer.replication.keys import SYSTEM
from peer.services.backup import objects
from peer.services.backup.catalog import areas
from peer.services.backup.journal import split_entry
from peer.services.backup.leader.events import EVERYTHING, Areas
from peer.services.backup.target.names import ACCOUNTS, BUCKETS
from peer.services.backup.worker import Order

MAX_DELETED_BUCKETS: Final = 10_000


class KeyChange(NamedTuple):
    """The order to copy a key, with the journal entry that caused it."""

    order: Order
    row: bytes
    ballot: bytes


class _Entry(NamedTuple):
    """A journal entry whose key is known. An object's entry has a `bucket_id`, and any other has an `area`."""

    row: bytes
    ballot: bytes
    key: bytes
    bucket_id: bytes | None = None
    area: str | None = None


class ChangeResolver:
    """Call `list_buckets` before the first `resolve`."""

    def __init__(self, catalog: areas.Catalog) -> None:
        self._catalog = catalog
        self.left_out: list[str] = []
        """Describes for users what the backup does not copy."""
        self._buckets: dict[bytes, Bucket] = {}
        self._deleted_buckets: dict[bytes, Bucket | None] = {}
        """None for a bucket that was deleted before any listing showed it."""
        self._listing_lock = asyncio.Lock()

    async def resolve(self, entries: Sequence[bytes]) -> tuple[list[KeyChange], Areas | None]:
        """Return the changed keys, and the missed areas: those in which unknown keys have changed too, or None."""
        decoded = [entry for raw in entries if (entry := await self._decode(raw))]
        missed_areas = await self._update_buckets(decoded)
        changes = [
            KeyChange(Order(area, entry.key), entry.row, entry.ballot)
            for entry in decoded
            if (area := self._area_of(entry))
        ]
        return changes, missed_areas

    async def _decode(self, raw_entry: bytes) -> _Entry | None:
        """Return None for a row that is not backed up."""
        row, ballot = split_entry(raw_entry)
        table = row[0]
        if table != SYSTEM:
            if object_key := objects.key_of_row(row):
                bucket_id, key = object_key
                return _Entry(row, ballot, key, bucket_id=bucket_id)
        elif catalog_row := areas.key_of_row(row):  # an account, or a bucket's settings
            area = catalog_row[0]
            if catalog_key := await self._catalog.key_of(*catalog_row):
                return _Entry(row, ballot, catalog_key, area=area)
        return None

    async def _update_buckets(self, entries: Sequence[_Entry]) -> Areas | None:
        """List the buckets again if the entries suggest that they have changed. Return the missed areas, or None."""
        bucket_ids = {entry.bucket_id for entry in entries if entry.bucket_id is not None}
        unknown_ids = bucket_ids - self._buckets.keys() - self._deleted_buckets.keys()
        changed_names = {entry.key.decode(errors="replace") for entry in entries if entry.area == BUCKETS}
        if not unknown_ids and not changed_names:
            return None
        was_any_deleted = await self.list_buckets()
        if nameless_ids := unknown_ids - self._buckets.keys():
            # These buckets came and went between two listings, so their areas are unknown.
            self._deleted_buckets.update(dict.fromkeys(sorted(nameless_ids)))
            return EVERYTHING
        deleted_names = changed_names - {bucket.name for bucket in self._buckets.values()}
        if was_any_deleted or deleted_names:
            # Share links, which are backed up among the accounts, end with their bucket, without a journal entry.
            return frozenset([ACCOUNTS])
        return None

    def _area_of(self, entry: _Entry) -> str | None:
        """Return None for an object in a bucket that is unknown, or is not backed up."""
        if entry.bucket_id is None:
            return entry.area
        bucket = self._buckets.get(entry.bucket_id) or self._deleted_buckets.get(entry.bucket_id)
        return bucket.name if bucket is not None and self._catalog.covers(bucket) else None

    async def list_buckets(self) -> bool:
        """Refresh the map of buckets. Return whether any was deleted since the last call."""
        async with self._listing_lock:
            current = {bucket.id: bucket async for bucket in self._catalog.buckets()}
            self.left_out = await self._catalog.left_out()
            deleted = {
                bucket_id: bucket for bucket_id, bucket in self._buckets.items() if bucket_id not in current
            }
            self._deleted_buckets |= deleted
            while len(self._deleted_buckets) > MAX_DELETED_BUCKETS:
                del self._deleted_buckets[next(iter(self._deleted_buckets))]
            self._buckets = current
            return bool(deleted)
