"""Turns journal entries, the rows that a peer has committed, into the keys that the backup must copy.

A backup addresses a key by its area, which is a bucket's name, `.buckets` (bucket settings) or `.accounts`. An object's row
has only the id of its bucket, so this module keeps a map from bucket ids to names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.backup import objects
from peer.backup.catalog import areas
from peer.backup.journal import split_entry
from peer.backup.leader.events import EVERYTHING, Areas
from peer.backup.target.names import ACCOUNTS, BUCKETS
from peer.backup.worker import Order
from peer.objects.heads import Bucket
from peer.replication.keys import SYSTEM

MAX_DELETED_BUCKETS: Final = 10_000


class KeyChange(NamedTuple):
    """The order to copy a key, with the journal entry that caused it."""

    order: Order
    row: bytes
    ballot: bytes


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
        """Return the changed keys, and the areas, if any, with further changes whose keys cannot be determined."""
        # (location, key, row, ballot), where the location is the name of an area or the id of a bucket
        touched: list[tuple[str | bytes, bytes, bytes, bytes]] = []
        for row, ballot in map(split_entry, entries):
            if row[0] != SYSTEM:
                touched += [(*id_and_key, row, ballot)] if (id_and_key := objects.key_of_row(row)) else []
            elif (catalog_row := areas.key_of_row(row)) and (key := await self._catalog.key_of(*catalog_row)):
                touched.append((catalog_row[0], key, row, ballot))
        bucket_ids = {location for location, *_ in touched if isinstance(location, bytes)}
        unknown_ids = bucket_ids - self._buckets.keys() - self._deleted_buckets.keys()
        changed_buckets = {
            key.decode(errors="replace") for location, key, *_ in touched if location == BUCKETS
        }
        missed = None
        if unknown_ids or changed_buckets:
            any_deleted = await self.list_buckets()
            if any_deleted or changed_buckets - {bucket.name for bucket in self._buckets.values()}:
                # Share links into a deleted bucket end without a journal entry.
                missed = frozenset([ACCOUNTS])
        for bucket_id in sorted(unknown_ids - self._buckets.keys()):
            self._deleted_buckets[bucket_id] = None
            missed = EVERYTHING  # the bucket's name is unknown
        named = ((self._area_of(location), key, row, ballot) for location, key, row, ballot in touched)
        return [KeyChange(Order(area, key), row, ballot) for area, key, row, ballot in named if area], missed

    def _area_of(self, location: str | bytes) -> str | None:
        """Return None for a bucket that is unknown, or is not backed up."""
        if isinstance(location, str):
            return location
        bucket = self._buckets.get(location) or self._deleted_buckets.get(location)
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
