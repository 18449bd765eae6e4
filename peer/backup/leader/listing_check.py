"""Notices keys whose files a target takes, but does not list. A restore finds files only by listing their whole area."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Final

from peer.backup.instance import BackupInstance, BucketNotCovered
from peer.backup.items import items_of
from peer.backup.target.listings import Listing
from peer.backup.target.store import TargetError
from peer.backup.worker import Order

REMEMBERED_MOST: Final = 50_000
"""An unlisted key beyond these differs again at the next comparison, which has fewer to copy."""


class UnlistedKeys(TargetError):
    def __init__(self, label: str, more: int) -> None:
        keys = f"{label} and of {more:,} more" if more else label
        super().__init__(
            f"the target takes the files of {keys} but does not list them, so no restore would find them; rename the key,"
            " or back up to another store",
            "missing",
        )


class ListingCheck:
    """The keys that one comparison has had copied."""

    def __init__(self, target: BackupInstance, began_us: int) -> None:
        self._target = target
        self._began_us = began_us
        self._orders: dict[str, Order] = {}

    def add(self, order: Order) -> None:
        if len(self._orders) < REMEMBERED_MOST:
            self._orders[order.folders()[0]] = order

    async def find_unlisted(self, listing: Callable[[str], AsyncIterator[Listing]]) -> list[Order]:
        """Those that the listing of their area lacks. One that has changed meanwhile may just be under way."""
        for area in sorted({order.area for order in self._orders.values()}):
            async for folder in listing(area):
                if folder.name in self._orders and await _is_held(folder):
                    self._orders.pop(folder.name, None)
        return [order for order in list(self._orders.values()) if await self._is_unchanged(order)]

    async def _is_unchanged(self, order: Order) -> bool:
        with suppress(BucketNotCovered):
            items = items_of(self._target.area(order.area), order.key)
            return {max(item.modified_us, item.restored_us) < self._began_us async for item in items} == {
                True
            }
        return False


async def _is_held(listing: Listing) -> bool:
    """Whether it shows a version, and all of them completely."""
    return {window.is_intact(record) async for window in listing.windows() for record in window.at()} == {
        True
    }
