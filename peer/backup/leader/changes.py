"""Turns the entries of journals into the keys that must be synced."""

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

FORMER_MOST: Final = 10_000
"""How many ids of deleted buckets are remembered."""


class Change(NamedTuple):
    order: Order
    row: bytes
    ballot: bytes


class ChangeResolver:
    """Rows name a bucket by its id, and the target by its name. Call `list_buckets` first."""

    def __init__(self, catalog: areas.Catalog) -> None:
        self._catalog = catalog
        self.left_out: list[str] = []
        self._buckets: dict[bytes, Bucket] = {}
        self._former: dict[bytes, Bucket | None] = {}
        self._listing = asyncio.Lock()

    async def resolve(self, entries: Sequence[bytes]) -> tuple[list[Change], Areas | None]:
        """The changed keys, and the areas in which further ones cannot be named."""
        touched: list[tuple[str | bytes, bytes, bytes, bytes]] = []
        for row, ballot in map(split_entry, entries):
            if row[0] != SYSTEM:
                touched += [(*of_object, row, ballot)] if (of_object := objects.key_of_row(row)) else []
            elif (found := areas.key_of_row(row)) and (key := await self._catalog.key_of(*found)):
                touched.append((found[0], key, row, ballot))
        ids = {at for at, *_ in touched if isinstance(at, bytes)}
        unknown = ids - self._buckets.keys() - self._former.keys()
        changed = {key.decode(errors="replace") for at, key, *_ in touched if at == BUCKETS}
        missed = None
        if unknown or changed:
            deleted = await self.list_buckets()
            if deleted or changed - {bucket.name for bucket in self._buckets.values()}:
                missed = frozenset([ACCOUNTS])  # the links into a deleted bucket
        for bucket_id in sorted(unknown - self._buckets.keys()):
            self._former[bucket_id] = None  # it is gone, and so is its name
            missed = EVERYTHING
        named = ((self._area(at), key, row, ballot) for at, key, row, ballot in touched)
        return [Change(Order(area, key), row, ballot) for area, key, row, ballot in named if area], missed

    def _area(self, at: str | bytes) -> str | None:
        if isinstance(at, str):
            return at
        bucket = self._buckets.get(at) or self._former.get(at)
        return bucket.name if bucket is not None and self._catalog.covers(bucket) else None

    async def list_buckets(self) -> bool:
        """Return whether one was deleted since the last call."""
        async with self._listing:
            found = {bucket.id: bucket async for bucket in self._catalog.buckets()}
            self.left_out = await self._catalog.left_out()
            deleted = {
                bucket_id: bucket for bucket_id, bucket in self._buckets.items() if bucket_id not in found
            }
            self._former |= deleted
            while len(self._former) > FORMER_MOST:
                del self._former[next(iter(self._former))]
            self._buckets = found
            return bool(deleted)
