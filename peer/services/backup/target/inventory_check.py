"""Finds the files that a backup has lost, by comparing a fresh listing with its inventory.

During its span, a file gives its slot a **state**: a hash of the metadata, or REMOVED.

The check only reads, and needs neither the cluster nor the private key. The lines are held in memory as hashes, and each
listed file removes its hash, so inventory and listing need not be in the same order. The hashes that remain belong to
missing files. Those were either lost or pruned. Before pruning deletes anything, it stores the time up to which it will
delete, the **pruned time**.

INVENTORY-1  A missing file is a **loss** for the span in which the remaining files give its slot a different state. A
    span that ends by the pruned time is not a loss.
INVENTORY-2  An inventory is **stale** once the pruned time has reached the time at which it was made. A version that it
    shows as current may since have been deleted, and then pruned without a trace. So a stale inventory proves nothing
    about files from before the pruned time.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol
from zlib import crc32

from blake3 import blake3

from peer.services.backup.target import inventory
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.inventory import REMOVED, Inventory, Line, lines_of, state_of
from peer.services.backup.target.listings import Lister, Listing, Span
from peer.services.backup.target.names import is_area, is_folder
from peer.services.backup.target.pruning import read_pruned_us
from peer.services.backup.target.recordings import BufferedScratch, Recording
from peer.services.backup.target.store import Entry, Store, TargetError

MAX_HASHES: Final = 4_000_000
"""Each takes 8 bytes. A larger inventory is checked in several passes, whose lines wait in a scratch file."""
MAX_CACHED_LINES: Final = 10_000
"""An inventory of up to this many lines is kept in memory, so it is downloaded only once."""
PARALLEL_LISTINGS: Final = 8
OPEN_ATTEMPTS: Final = 5
UNREADABLE_CAUSES: Final = ("missing", "damaged", "archived")


class Loss(NamedTuple):
    """A file that is in the inventory, and that the target has lost."""

    line: Line
    until_us: int
    """The end of the span that cannot be restored, or 0 if the span includes the newest state."""
    vacant: bool
    """Whether the remaining files leave the slot without any version in that span."""
    repeated: bool
    """Whether the same state was copied again at the end of the span. Then only restores to a time within it suffer."""


class ListedFolder(NamedTuple):
    """A key's folder as the listing showed it, and its lines."""

    folder: Folder
    lines: list[Line]

    @property
    def name(self) -> str:
        return self.folder.name


class FolderLines(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def lines(self) -> list[Line]: ...


class _ExpectedLines:
    """The inventory lines that the listing has not shown yet, and a Bloom filter of the folders that it has shown."""

    def __init__(self, line_count: int) -> None:
        self.count = 0
        self._hashes: dict[int, bytearray] = defaultdict(bytearray)
        self._seen_folders = bytearray(line_count + 1)

    def add(self, line: Line) -> None:
        hashes, digest = self._locate(line)
        hashes += digest
        self.count += 1

    def remove(self, line: Line) -> bool:
        """Remove a line, and return whether it was there."""
        hashes, digest = self._locate(line)
        if (offset := hashes.find(digest)) >= 0:
            del hashes[offset : offset + len(digest)]
            self.count -= 1
        return offset >= 0

    def mark_seen(self, folder: str, lines: list[Line]) -> None:
        for line in lines:
            self.remove(line)
        offset, bit = divmod(crc32(folder.encode()) % (8 * len(self._seen_folders)), 8)
        self._seen_folders[offset] |= 1 << bit

    def may_have_seen(self, folder: str) -> bool:
        offset, bit = divmod(crc32(folder.encode()) % (8 * len(self._seen_folders)), 8)
        return bool(self._seen_folders[offset] >> bit & 1)

    def _locate(self, line: Line) -> tuple[bytearray, bytes]:
        """Return a line's 8-byte hash, and the array for it. With 16,384 arrays, each is short enough to search."""
        digest = blake3(f"{line.folder}{line.slot} {line.time_us} {line.state}".encode()).digest(10)
        return self._hashes[int.from_bytes(digest[8:]) >> 2], digest[:8]


class InventoryCheck:
    """One check of a target. Call `open`, then iterate over `run`.

    `prefixes` limits the check to some folders, none of which may contain another. `pause` is awaited between small
    steps. With a `lister` that can spill to disk, a folder with very many files is yielded in pieces.
    """

    def __init__(
        self,
        store: Store,
        prefixes: Sequence[str] = (),
        pause: Callable[[], Awaitable[None]] | None = None,
        *,
        lister: Lister | None = None,
    ) -> None:
        self._store = store
        self._prefixes = tuple(prefixes)
        self._lister = lister or Lister(store)
        self._pause = pause or (lambda: asyncio.sleep(0))
        self.inventory: Inventory | None = None
        """The newest readable inventory."""
        self.unreadable: list[TargetError] = []
        """The errors of newer inventories."""
        self.number = 0
        """The highest number of any inventory at the target."""
        self.since_us = 0
        """From this time on, the chain of inventories is unbroken. Earlier losses cannot be detected."""
        self.pruned_us = 0
        self._line_count = 0
        self._cached_lines: list[Line] = []

    @property
    def is_stale(self) -> bool:
        return self.inventory is not None and self.pruned_us >= self.inventory.time_us

    async def open(self) -> None:
        """Find the newest inventory that can be read to its end."""
        inventories = await inventory.list_inventories(self._store)
        for _ in range(OPEN_ATTEMPTS):
            await self._open_newest(inventories)
            if not any(error.cause == "missing" for error in self.unreadable):
                return
            tried, inventories = inventories, await inventory.list_inventories(self._store)
            if inventories == tried:  # the target lists a file that it has lost
                return
        raise TargetError("the backup's inventory is replaced faster than it can be read; try again")

    async def _open_newest(self, inventories: list[Inventory]) -> None:
        self.inventory, self.unreadable = None, []
        self.number = inventories[0].number if inventories else 0
        self.pruned_us = await read_pruned_us(self._store)
        for candidate in inventories:
            self._line_count, self._cached_lines = 0, []
            try:
                async for header, lines in inventory.read(self._store, candidate, self._prefixes or ("",)):
                    self.since_us = header.since_us
                    self._line_count += len(lines)
                    if self._line_count <= MAX_CACHED_LINES:
                        self._cached_lines += lines
                    await self._pause()
            except TargetError as error:
                if error.cause not in UNREADABLE_CAUSES:
                    raise
                self.unreadable.append(error)
            else:
                self.inventory = candidate
                return
        self.since_us, self._line_count, self._cached_lines = 0, 0, []

    def run(self) -> AsyncIterator[ListedFolder | Loss]:
        """Yield each listed folder and each loss. Raises TargetError if the inventory is deleted during the check."""
        return self.run_with(self._list_folders)

    async def run_with[Listed: FolderLines](
        self, listing: Callable[[], AsyncIterator[Listed]]
    ) -> AsyncIterator[Listed | Loss]:
        """Like `run`, with a listing that began after the inventory was written. It is repeated only for lack of room."""
        passes = 1 + self._line_count // MAX_HASHES
        scratch = BufferedScratch(self._lister.scratch_file())
        listed_by_pass = [
            Recording(scratch, list[tuple[str, list[Line]]], partial(_listed_in_pass, listing, index, passes))
            for index in range(passes)
        ]
        try:
            for index, inventory_lines in enumerate(await self._split_inventory(scratch, passes)):
                expected = await self._load(inventory_lines, self._line_count // passes)
                if index == 0:
                    async for listed in listing():
                        if later_pass := _pass_of(listed.name, passes):
                            await listed_by_pass[later_pass].add((listed.name, listed.lines))
                        else:
                            expected.mark_seen(listed.name, listed.lines)
                        yield listed
                await listed_by_pass[index].end()
                async for name, lines in listed_by_pass[index].replay():
                    expected.mark_seen(name, lines)
                    await self._pause()
                async for loss in self._losses(inventory_lines, expected):
                    yield loss
                del expected  # before the next is loaded
        finally:
            await scratch.clear()

    async def _split_inventory(self, scratch: BufferedScratch, passes: int) -> list[Recording[list[Line]]]:
        by_pass = [
            Recording(scratch, list[list[Line]], partial(self._expected_lines, index, passes))
            for index in range(passes)
        ]
        if passes > 1:
            async for lines in self._expected_lines(0, passes=1):
                pages = defaultdict(list)
                for line in lines:
                    pages[_pass_of(line.folder, passes)].append(line)
                for index, page in pages.items():
                    await by_pass[index].add(page)
            for recording in by_pass:
                await recording.end()
        return by_pass

    async def _load(self, pages: Recording[list[Line]], line_count: int) -> _ExpectedLines:
        expected = _ExpectedLines(line_count)
        async for lines in pages.replay():
            for line in lines:
                expected.add(line)
            await self._pause()
        return expected

    async def _losses(self, pages: Recording[list[Line]], expected: _ExpectedLines) -> AsyncIterator[Loss]:
        """Only hashes were kept, so read the inventory again to find the lines that they stand for."""
        if expected.count:
            async for lines in pages.replay():
                missing = [line for line in lines if expected.remove(line)]
                for loss in await self._find_losses(missing, expected):
                    yield loss
                await self._pause()

    async def _expected_lines(self, pass_index: int, passes: int) -> AsyncIterator[list[Line]]:
        """Yield, in pages, the inventory lines that belong to this pass and whose files should still exist."""

        def select(lines: list[Line]) -> list[Line]:
            return [
                line for line in lines if self.is_needed(line) and _pass_of(line.folder, passes) == pass_index
            ]

        if self.inventory is None or self._line_count <= MAX_CACHED_LINES:
            yield select(self._cached_lines)
            return
        async for _, lines in inventory.read(self._store, self.inventory, self._prefixes or ("",)):
            yield select(lines)
            await self._pause()

    def is_needed(self, line: Line) -> bool:
        is_span_empty = line.has_ended_by(line.time_us)  # the next file has the same time
        return not is_span_empty and not line.has_ended_by(self.pruned_us)

    async def _list_folders(self) -> AsyncIterator[ListedFolder]:
        for prefix in self._prefixes or await area_prefixes(self._store):
            async for listing in self._lister.listings_in(self._store.list(prefix)):
                async for folder, lines in _pieces_of(listing):
                    yield ListedFolder(folder, [line for line in lines if self.is_needed(line)])
                await self._pause()

    async def _find_losses(self, missing: list[Line], expected: _ExpectedLines) -> list[Loss]:
        """Decide which missing files are lost. Their folders are listed again, and the pruned time is read only after
        that, so that it accounts for any pruning that ran during the check."""
        folders = {line.folder: Folder(line.folder) for line in missing if is_folder(line.folder)}
        seen = [name for name in folders if expected.may_have_seen(name)]  # the others are gone entirely
        slots = defaultdict(set)
        for line in missing:
            slots[line.folder].add(line.slot)
        for start in range(0, len(seen), PARALLEL_LISTINGS):
            reads = (self._read_slots(name, slots[name]) for name in seen[start : start + PARALLEL_LISTINGS])
            for result in await asyncio.gather(*reads, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
                folders[result.name] = result
            await self._pause()
        if folders:
            self.pruned_us = max(self.pruned_us, await read_pruned_us(self._store))
        losses = (self._loss_of(line, folders[line.folder]) for line in missing if line.folder in folders)
        return [loss for loss in losses if loss is not None]

    async def _read_slots(self, name: str, slots: set[str]) -> Folder:
        window = await (await self._lister.read(name)).window(slots)
        return Folder(name, (window.entries[file] for slot in slots for file in window.slots.get(slot, ())))

    def _loss_of(self, line: Line, folder: Folder) -> Loss | None:
        """Return the loss that the missing file of `line` causes, if any. `folder` has the files that remain."""
        files = folder.slots.get(line.slot, [])
        previous = next((file for file in reversed(files) if file.time_us <= line.time_us), None)
        following = next((file for file in files if file.time_us > line.time_us), None)
        remaining_state = state_of(previous)  # REMOVED if there is no such file
        if remaining_state == line.state:
            return None  # a restore gets the same state without the file (INVENTORY-1)

        # A file that was added after the inventory may end the span earlier than the line says. 0 means no end.
        until_us = line.until_us
        if following is not None and not line.has_ended_by(following.time_us):
            until_us = following.time_us
        if 0 < until_us <= self.pruned_us:
            return None  # the span has ended by the pruned time (INVENTORY-1)

        # Pruning can explain two more cases. It deletes an old removal even if nothing follows, as an empty slot means the
        # same. And if the inventory is stale, the file may have been superseded without its knowledge (INVENTORY-2).
        previous_entry = folder.entries[previous] if previous else None
        if (line.state == REMOVED or self.is_stale) and self._may_be_pruned(line, previous_entry):
            return None
        repeated = (
            following is not None and following.time_us == until_us and state_of(following) == line.state
        )
        return Loss(line, until_us, vacant=remaining_state == REMOVED, repeated=repeated)

    def _may_be_pruned(self, line: Line, previous: Entry | None) -> bool:
        """Whether pruning can have reached a missing file. `previous` is the remaining file before it in its slot."""
        assert self.inventory is not None
        if line.lost:  # an earlier check has already found it lost
            return False
        # Pruning deletes a slot's oldest files first, so it would have deleted `previous`, too. That proves a loss if
        # `previous` was there before the inventory was made. Otherwise it may have arrived late, after the pruning.
        if previous is not None and previous.modified_us < self.inventory.time_us:
            return False
        return line.time_us <= self.pruned_us


async def _pieces_of(listing: Listing) -> AsyncIterator[tuple[Folder, list[Line]]]:
    """The pieces may end within a slot, so memory is bounded even if a single slot is huge."""
    if listing.in_memory is not None:
        yield listing.in_memory, [line for _, line in lines_of(listing.in_memory)]
    else:
        async for spans in listing.spans():
            yield spans[0].folder, [_line_of(span) for span in spans]


def _line_of(span: Span) -> Line:
    return Line(span.file.folder, span.file.slot, span.file.time_us, state_of(span.file), span.until_us)


def _pass_of(folder: str, passes: int) -> int:
    return 0 if passes == 1 else int.from_bytes(blake3(folder.encode()).digest(4)) % passes


async def _listed_in_pass(
    listing: Callable[[], AsyncIterator[FolderLines]], pass_index: int, passes: int
) -> AsyncIterator[tuple[str, list[Line]]]:
    async for listed in listing():
        if _pass_of(listed.name, passes) == pass_index:
            yield listed.name, listed.lines


async def area_prefixes(store: Store) -> list[str]:
    return [name for name in await store.folders("") if is_area(name[:-1])]
