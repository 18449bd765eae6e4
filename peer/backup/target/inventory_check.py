"""Finds the files of an inventory that the target has lost. It only reads, and needs neither cluster nor private key.

INVENTORY-1  A missing file is a **loss** for the span of time in which the listed files give its slot another state. A
    span that ends before the time in `.atoll/pruned/` is none: every version notes that time before it deletes.
INVENTORY-2  Pruning can delete a key's last record together with a removal that the inventory has not seen, but only once
    that time has reached the inventory's own. The inventory is then **stale**, and proves nothing about files from before.

The inventory's lines are held as hashes, from which the listing strikes its files, so the two need no common order.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final, NamedTuple
from zlib import crc32

from blake3 import blake3

from peer.backup.target import inventory
from peer.backup.target.folders import Folder
from peer.backup.target.inventory import REMOVED, Inventory, Line, lines_of, state_of
from peer.backup.target.listings import Lister, Span
from peer.backup.target.marks import read_pruned_us
from peer.backup.target.names import is_area, is_folder
from peer.backup.target.store import Entry, Store, TargetError

MAX_HASHES: Final = 4_000_000
"""Of 8 bytes each. A larger inventory is checked in shares, and each share lists the target again."""
MAX_CACHED_LINES: Final = 10_000
"""So few lines are read from the target only once."""
PARALLEL_LISTINGS: Final = 8
UNREADABLE: Final = ("missing", "damaged", "archived")


class Loss(NamedTuple):
    line: Line
    """As the inventory has it."""
    until_us: int
    """The end of the span that cannot be restored; 0 if it includes the newest state."""
    vacant: bool
    """Whether the listed files give the slot no version in that span."""
    repeated: bool
    """Whether the span ends with a new copy of the same state."""


class ListedFolder(NamedTuple):
    folder: Folder
    lines: list[Line]
    """What a new inventory says of it."""


class _Expected:
    """The lines that the listing has not shown yet, and about which folders it has shown."""

    def __init__(self, about: int) -> None:
        self.count = 0
        self._hashes: dict[int, bytearray] = defaultdict(bytearray)
        self._folders = bytearray(about + 1)

    def add(self, line: Line) -> None:
        hashes, digest = self._place(line)
        hashes += digest
        self.count += 1

    def strike(self, line: Line) -> bool:
        """Return whether it was expected."""
        hashes, digest = self._place(line)
        if (at := hashes.find(digest)) >= 0:
            del hashes[at : at + len(digest)]
            self.count -= 1
        return at >= 0

    def show(self, folder: str) -> None:
        at, bit = divmod(crc32(folder.encode()) % (8 * len(self._folders)), 8)
        self._folders[at] |= 1 << bit

    def may_be_shown(self, folder: str) -> bool:
        at, bit = divmod(crc32(folder.encode()) % (8 * len(self._folders)), 8)
        return bool(self._folders[at] >> bit & 1)

    def _place(self, line: Line) -> tuple[bytearray, bytes]:
        digest = blake3(f"{line.folder}{line.slot} {line.time_us} {line.state}".encode()).digest(10)
        return self._hashes[int.from_bytes(digest[8:]) >> 2], digest[:8]


class InventoryCheck:
    """Call `open`, then `run`. `prefixes` are as for `Store.list`, and none lies in another; by default all areas.
    `pause` is awaited between small steps. `renews`: the lines of `ListedFolder` go into a new inventory. With a
    `lister`, a long folder is `ListedFolder` in pieces, which are windows if it `renews`."""

    def __init__(
        self, store: Store, prefixes: Sequence[str] = (), pause: Callable[[], Awaitable[None]] | None = None,
        *, renews: bool = False, lister: Lister | None = None,
    ) -> None:  # fmt: skip
        self._store = store
        self._prefixes = tuple(prefixes)
        self._renews = renews
        self._lister = lister or Lister(store)
        self._pause = pause or (lambda: asyncio.sleep(0))
        self.inventory: Inventory | None = None
        """The newest that can be read."""
        self.unreadable: list[TargetError] = []
        """Why newer ones cannot."""
        self.number = self.since_us = self.pruned_us = self._count = 0
        self._kept: list[Line] = []

    @property
    def is_stale(self) -> bool:
        return self.inventory is not None and self.pruned_us >= self.inventory.time_us

    async def open(self) -> None:
        """Choose the inventory, and read it through."""
        found = await inventory.list_inventories(self._store)
        self.number = found[0].number if found else 0
        self.pruned_us = await read_pruned_us(self._store)
        for one in found:
            self._count, self._kept = 0, []
            try:
                async for head, lines in inventory.read(self._store, one, self._prefixes or ("",)):
                    self.since_us, self._count = head.since_us, self._count + len(lines)
                    self._kept += lines if self._count <= MAX_CACHED_LINES else ()
                    await self._pause()
            except TargetError as error:
                if error.cause not in UNREADABLE:
                    raise
                self.unreadable.append(error)
            else:
                self.inventory = one
                return
        self.since_us, self._count, self._kept = 0, 0, []

    async def run(self) -> AsyncIterator[ListedFolder | Loss]:
        """Each folder that is listed, and each loss. Raises `missing` if the inventory is thinned out meanwhile."""
        areas = self._prefixes or [one for one in await self._store.folders("") if is_area(one[:-1])]
        shares = 1 + self._count // MAX_HASHES
        for share in range(shares):
            expected = _Expected(self._count // shares)
            async for lines in self._needed(share, shares):
                for line in lines:
                    expected.add(line)
            for prefix in areas:
                async for listed in self._listed(prefix, share, shares):
                    expected.show(listed.folder.name)
                    for line in listed.lines:
                        expected.strike(line)
                    yield listed
            if expected.count:
                async for lines in self._needed(share, shares):
                    for loss in await self._losses(list(filter(expected.strike, lines)), expected):
                        yield loss

    async def _needed(self, share: int, shares: int) -> AsyncIterator[list[Line]]:
        def needed(lines: list[Line]) -> list[Line]:
            return [one for one in lines if self._is_kept(one) and _is_in(one.folder, share, shares)]

        if self.inventory is None or self._count <= MAX_CACHED_LINES:
            yield needed(self._kept)
            return
        async for _, lines in inventory.read(self._store, self.inventory, self._prefixes or ("",)):
            yield needed(lines)
            await self._pause()

    def _is_kept(self, line: Line) -> bool:
        return not 0 < line.until_us <= max(self.pruned_us, line.time_us)

    async def _listed(self, prefix: str, share: int, shares: int) -> AsyncIterator[ListedFolder]:
        """The last folder of a page may be pruned before the next, and show a record without its removal. Pruning
        deletes the record first, so a second listing lacks it."""
        split: set[str] = set()

        async def pages() -> AsyncIterator[list[Entry]]:
            async for page in self._store.list(prefix):
                if page and self._renews:
                    split.add(page[-1].name[: page[-1].name.rfind("/") + 1])
                yield page

        async for listing in self._lister.listings_in(pages()):
            is_due = _is_in(listing.name, share, shares)
            if is_due and listing.in_memory is None and not self._renews:
                async for spans in listing.spans():
                    yield ListedFolder(spans[0].folder, list(filter(self._is_kept, map(_line_of, spans))))
            elif is_due:
                again = await self._lister.read(listing.name) if listing.name in split else None
                async for folder in listing.windows():
                    still = await again.window(folder.slots) if again else folder
                    lines = [line for file, line in lines_of(folder) if file in still.entries]
                    yield ListedFolder(folder, list(filter(self._is_kept, lines)))
            split.discard(listing.name)
            await self._pause()

    async def _losses(self, missing: list[Line], expected: _Expected) -> list[Loss]:
        """Look at the folders of missing files again, and only then at how far they may have been pruned."""
        folders = {line.folder: Folder(line.folder) for line in missing if is_folder(line.folder)}
        shown = list(filter(expected.may_be_shown, folders))
        slots = defaultdict(set)
        for line in missing:
            slots[line.folder].add(line.slot)
        for at in range(0, len(shown), PARALLEL_LISTINGS):
            reads = (self._read_slots(name, slots[name]) for name in shown[at : at + PARALLEL_LISTINGS])
            for read in await asyncio.gather(*reads, return_exceptions=True):
                if isinstance(read, BaseException):
                    raise read
                folders[read.name] = read
            await self._pause()
        if folders:
            self.pruned_us = max(self.pruned_us, await read_pruned_us(self._store))
        losses = (self._loss(line, folders[line.folder]) for line in missing if line.folder in folders)
        return [loss for loss in losses if loss is not None]

    async def _read_slots(self, name: str, slots: set[str]) -> Folder:
        window = await (await self._lister.read(name)).window(slots)
        return Folder(name, (window.entries[file] for slot in slots for file in window.slots.get(slot, ())))

    def _loss(self, line: Line, folder: Folder) -> Loss | None:
        files = folder.slots.get(line.slot, [])
        before = next((one for one in reversed(files) if one.time_us <= line.time_us), None)
        after = next((one for one in files if one.time_us > line.time_us), None)
        until_us = min(filter(None, (line.until_us, after and after.time_us)), default=0)
        if state_of(before) == line.state or 0 < until_us <= self.pruned_us:  # INVENTORY-1
            return None
        if (self.is_stale or line.state == REMOVED) and self._may_be_pruned(
            line, before and folder.entries[before]
        ):
            return None  # INVENTORY-2
        repeated = after is not None and (after.time_us, state_of(after)) == (until_us, line.state)
        return Loss(line, until_us, state_of(before) == REMOVED, repeated)

    def _may_be_pruned(self, line: Line, before: Entry | None) -> bool:
        """Pruning empties a slot from its beginning. A file that comes afterwards may bear an earlier time."""
        assert self.inventory is not None
        is_first = before is None or before.modified_us >= self.inventory.time_us
        return is_first and line.time_us <= self.pruned_us and not line.lost


def _line_of(span: Span) -> Line:
    return Line(span.file.folder, span.file.slot, span.file.time_us, state_of(span.file), span.until_us)


def _is_in(folder: str, share: int, shares: int) -> bool:
    return shares == 1 or int.from_bytes(blake3(folder.encode()).digest(4)) % shares == share
