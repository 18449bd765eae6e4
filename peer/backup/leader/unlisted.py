"""Notices keys whose files a target takes, but does not list. A restore finds files only by listing their whole area."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Final

from peer.backup.instance import LeftOut, Target
from peer.backup.target.folders import Folder
from peer.backup.target.store import TargetError
from peer.backup.worker import Order

REMEMBERED_MOST: Final = 50_000
"""An unlisted key beyond these differs again at the next comparison, which has fewer to copy."""


class Unlisted(TargetError):
    def __init__(self, label: str, more: int) -> None:
        keys = f"{label} and of {more:,} more" if more else label
        super().__init__(
            f"the target takes the files of {keys} but does not list them, so no restore would find them; rename the key,"
            " or back up to another store",
            "missing",
        )


class Copied:
    """The keys that one comparison has had copied."""

    def __init__(self, target: Target, began_us: int) -> None:
        self._target = target
        self._began_us = began_us
        self._orders: dict[str, Order] = {}

    def note(self, order: Order) -> None:
        if len(self._orders) < REMEMBERED_MOST:
            self._orders[order.folders()[0]] = order

    async def unlisted(self, listing: Callable[[str], AsyncIterator[Folder]]) -> list[Order]:
        """Those that the listing of their area lacks. One that has changed meanwhile may just be under way."""
        for area in sorted({order.area for order in self._orders.values()}):
            async for folder in listing(area):
                if (latest := folder.at()) and all(map(folder.holds, latest)):
                    self._orders.pop(folder.name, None)
        return [order for order in list(self._orders.values()) if await self._is_unchanged(order)]

    async def _is_unchanged(self, order: Order) -> bool:
        with suppress(LeftOut):
            items = await self._target.area(order.area).read(order.key)
            return bool(items) and all(
                max(item.modified_us, item.restored_us) < self._began_us for item in items
            )
        return False
