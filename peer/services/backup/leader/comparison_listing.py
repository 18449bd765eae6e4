"""The target's side of a comparison: one recorded listing, which serves the search for differences and the inventory.

A folder is **touched** if it may have been written since it was listed. Only those are listed again, unless they are so many
that a listing of their area costs less.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple

from peer.base.jobs.sorting import Scratch
from peer.services.backup.instance import BackupInstance
from peer.services.backup.target.inventory import Line, lines_of
from peer.services.backup.target.inventory_check import area_prefixes
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.recordings import Recording
from peer.services.backup.target.store import Entry, Retry
from peer.services.backup.worker import Order

CHECKSUM_MASK: Final = (1 << 64) - 1
MAX_TOUCHED: Final = 1 << 17
FEW_TOUCHED: Final = 8
DISK_LOOKUP_COST, S3_LOOKUP_COST = 32, 500
"""Listing one folder by its name costs as much as this many folders of an area's listing."""


class FolderSummary(NamedTuple):
    """A folder with very many files has several, whose checksums add up."""

    name: str
    lines: list[Line]
    checksum: int


class TargetListing:
    def __init__(
        self,
        target: BackupInstance,
        scratch: Scratch,
        pause: Callable[[], Awaitable[None]],
        retry: Retry | None,
    ) -> None:
        self._target = target
        self._lister = target.copier.lister
        self._scratch = scratch
        self._pause = pause
        self._retry = retry
        self._recordings: dict[str, Recording[FolderSummary]] = {}
        self._touched: dict[str, set[str]] = defaultdict(set)
        self._touched_count = 0
        self._outdated_areas: set[str] = set()
        """Those with touched folders that did not fit into `_touched`."""

    async def record(self, area: str) -> AsyncIterator[tuple[Listing, int]]:
        """List an area, and yield each folder with its checksum."""
        self._touched_count -= len(self._touched.pop(area, ()))
        self._outdated_areas.discard(area)
        recording = Recording(self._scratch, list[FolderSummary], partial(self._list_anew, area))
        self._recordings[area] = recording
        async for folder, may_be_torn in self.listings(area):
            checksum = 0
            async for summary in self._summarize(folder, may_be_torn):
                checksum += summary.checksum
                await recording.add(summary)
            yield folder, checksum
        await recording.end()

    async def listings(self, area: str) -> AsyncIterator[tuple[Listing, bool]]:
        """Yield each key's folder, and whether it was at the end of a page, so that it may be torn."""
        at_page_ends: set[str] = set()

        async def pages() -> AsyncIterator[list[Entry]]:
            async for page in self._target.store.list(f"{area}/", self._retry):
                if page:
                    at_page_ends.add(page[-1].name.rpartition("/")[0] + "/")
                yield page
                await self._pause()

        async for folder in self._lister.listings_in(pages()):
            yield folder, folder.name in at_page_ends
            at_page_ends.discard(folder.name)
            await self._pause()

    def replay(self, area: str) -> AsyncIterator[FolderSummary]:
        return self._recordings[area].replay()

    def touch(self, order: Order) -> None:
        touched = self._touched[order.area]
        new = set(order.folders(self._target.copier.names)) - touched
        if self._touched_count + len(new) > MAX_TOUCHED:
            self._outdated_areas.add(order.area)
        else:
            touched |= new
            self._touched_count += len(new)

    async def list_touched(self, area: str) -> AsyncIterator[Listing]:
        """Yield at least the touched folders, as a restore would see them."""
        # An S3 store may show a folder that it is asked for, and still leave it out of the area's listing.
        if self._target.backup.machine and self._has_few_touched(area):
            for name in sorted(self._touched[area]):
                yield await self._lister.read(name, self._retry)
                await self._pause()
        else:
            async for folder, _ in self.record(area):
                yield folder

    async def current(self) -> AsyncIterator[FolderSummary]:
        """Yield all folders, also those of buckets that are no longer backed up."""
        for prefix in await area_prefixes(self._target.store):
            area = prefix.removesuffix("/")
            summaries = self._updated(area) if self._has_few_touched(area) else self._list_anew(area)
            async for summary in summaries:
                yield summary

    def _has_few_touched(self, area: str) -> bool:
        if area not in self._recordings or area in self._outdated_areas:
            return False
        cost = DISK_LOOKUP_COST if self._target.backup.machine else S3_LOOKUP_COST
        return len(self._touched[area]) <= max(FEW_TOUCHED, self._recordings[area].count // cost)

    async def _updated(self, area: str) -> AsyncIterator[FolderSummary]:
        touched = self._touched[area].copy()
        for name in sorted(touched):
            folder = await self._lister.read(name, self._retry)
            async for summary in self._summarize(folder, may_be_torn=True):
                yield summary
            await self._pause()
        async for summary in self.replay(area):
            if summary.name not in touched:
                yield summary
            await self._pause()

    async def _list_anew(self, area: str) -> AsyncIterator[FolderSummary]:
        async for folder, may_be_torn in self.listings(area):
            async for summary in self._summarize(folder, may_be_torn):
                yield summary

    async def _summarize(self, folder: Listing, may_be_torn: bool) -> AsyncIterator[FolderSummary]:
        """A listing is torn if pruning ran between two of its pages. It may then show an old record but not the removal
        after it, so that a deleted version would enter the new inventory as current. A second listing exposes such a
        record, because pruning deletes the record before the removal."""
        second_listing = await self._lister.read(folder.name, self._retry) if may_be_torn else None
        async for window in folder.windows():
            confirmed = await second_listing.window(window.slots) if second_listing else window
            lines = [line for file, line in lines_of(window) if file in confirmed.entries]
            yield FolderSummary(folder.name, lines, window.summand() & CHECKSUM_MASK)
