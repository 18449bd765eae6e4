"""Detects keys whose files the target accepts, but then omits from listings.

Some S3 stores hide certain names. A restore finds files only by listing a whole area, so it would miss those keys. This
check is the last step of a comparison: it lists the copied keys' areas again, and looks for each key's folder of files. A
key is identified by the `Order` that copied it.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Final

from peer.services.backup.instance import BackupInstance, BucketNotCovered
from peer.services.backup.items import items_of
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.store import TargetError
from peer.services.backup.worker import Order

MAX_TRACKED_KEYS: Final = 50_000
"""A hidden key beyond this limit still differs in the next comparison, when most others do not, and is checked then."""


class UnlistedKeys(TargetError):
    def __init__(self, first_key: str, other_count: int) -> None:
        keys = f"{first_key} and of {other_count:,} more" if other_count else first_key
        super().__init__(
            f"the target takes the files of {keys} but does not list them, so no restore would find them; rename the key,"
            " or back up to another store",
            "missing",
        )


class ListingCheck:
    def __init__(self, backup: BackupInstance, began_us: int) -> None:
        self._backup = backup
        self._began_us = began_us
        self._orders_by_folder: dict[str, Order] = {}

    def add(self, order: Order) -> None:
        if len(self._orders_by_folder) < MAX_TRACKED_KEYS:
            self._orders_by_folder[order.folders(self._backup.copier.names)[0]] = order

    async def note(self, folder: Listing) -> None:
        """Stop tracking the folder's key, if this listing shows it in full."""
        if folder.name in self._orders_by_folder and await _is_fully_listed(folder):
            self._orders_by_folder.pop(folder.name, None)

    async def find_unlisted(self, list_area: Callable[[str], AsyncIterator[Listing]]) -> list[Order]:
        """Return the tracked keys that `list_area` does not show in full.

        Keys that have changed since the comparison began are ignored, because their copy may be in progress."""
        for area in sorted({order.area for order in self._orders_by_folder.values()}):
            async for folder in list_area(area):
                await self.note(folder)
        return [order for order in list(self._orders_by_folder.values()) if await self._is_unchanged(order)]

    async def _is_unchanged(self, order: Order) -> bool:
        """Whether the key exists in the cluster, and all its versions are older than the comparison."""
        with suppress(BucketNotCovered):
            versions = items_of(self._backup.area(order.area), order.key)
            is_older = {max(item.modified_us, item.restored_us) < self._began_us async for item in versions}
            return is_older == {True}  # False also if the key has no version
        return False


async def _is_fully_listed(listing: Listing) -> bool:
    """Whether the listing shows at least one version, and all files of each version that it shows."""
    windows = listing.windows()  # a large folder is read in parts
    is_intact = {window.is_intact(record) async for window in windows for record in window.at(time_us=None)}
    return is_intact == {True}
