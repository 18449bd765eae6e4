"""The order of a pass over all references and chunks, in which it reads each page of the database once.

References are stored in hash order, so each would cost a seek for its head. A sweep therefore collects a range of them,
sorts them by their back pointers, and has them checked in that order. Chunks are checked while their references are
collected. The range is all rows, unless the sorter runs out of room, as on a full disk; then further sweeps follow.

GARBAGE-5  A stored position is never ahead of the work: all rows before its `start` are checked, and so are the references
    before its `end` that sort no later than `checked`.
GARBAGE-6  A restart loses what was collected. So until checking begins, the stored range covers at most half of the
    collected rows, and a peer that restarts often still finishes its pass.
"""

import logging
import struct
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from atoll.errors import AtollError, Corrupt
from peer.base.jobs.sorting import RUN_BYTES, Scratch, Sorter
from peer.replication import meta
from peer.replication.chunks.rows import END, KEYS_END, RowKey, decode_reference
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, RowStore, read_rows

log = logging.getLogger(__name__)

_NOTE = b"garbage/walk"
_RANGE = struct.Struct(">80s?80s")


class WalkLimits(NamedTuple):
    page_rows: int = 1_000
    page_every_s: float = 0.5  # while the rows are cached; otherwise the disk sets the pace
    keep_every_pages: int = 16
    run_bytes: int = RUN_BYTES


class Reference(NamedTuple):
    store: ChunkStore
    key: bytes
    back: bytes


class _Position(NamedTuple):
    """Rows before `start` are checked, and so are references before `end` that sort up to `checked` (GARBAGE-5)."""

    start: RowKey = RowKey(False, b"")
    end: RowKey = END
    checked: bytes = b""

    def encode(self) -> tuple[int, bytes]:
        """The number of a table, and a cursor that sorts among its keys as `start.key` does."""
        return 2 * self.start.in_fragments, _RANGE.pack(self.start.key, *self.end) + self.checked

    @staticmethod
    def decode(table: int, cursor: bytes) -> _Position:
        """Also accepts the plain row key that earlier software stored."""
        if len(cursor) < _RANGE.size:
            return _Position(RowKey(table >= 2, cursor))
        start, *end = _RANGE.unpack_from(cursor)
        start = start.rstrip(b"\0")  # with its padding it would sort after the row that has this key
        return _Position(RowKey(table >= 2, start), RowKey(*end), cursor[_RANGE.size :])


class Walk:
    """Passes each chunk to `check_chunks`, and each intact reference to `check_references`. A reference may have been
    deleted by then. After a restart it collects the present sweep again, and leaves out what was checked."""

    def __init__(
        self,
        env: Env,
        rows: RowStore,
        store: ChunkStore,
        scratch: Scratch | None,
        limits: WalkLimits,
        check_chunks: Callable[[ChunkStore, Sequence[bytes]], Awaitable[None]],
        check_references: Callable[[Sequence[Reference]], Awaitable[None]],
    ) -> None:
        self._env = env
        self._rows = rows
        self._stores = store, store.fragments
        self._scratch = scratch
        self._scratch_failed = False  # in this pass
        self.limits = limits
        self._check_chunks = check_chunks
        self._check_references = check_references
        self._notes = meta.Notes(env, rows)
        table, cursor = self._notes.load(_NOTE, (0, b""))
        self.under_way = bool(table or cursor)
        self.is_stored = self.under_way
        """Whether the next process would continue the present pass."""
        self.pages = self.walked = 0  # pages of this pass; rows since startup
        self._begin_sweep(_Position.decode(table, cursor))

    def _begin_sweep(self, position: _Position) -> None:
        self._position, self._next_row = position, position.start
        self._sorter = Sorter(None if self._scratch_failed else self._scratch, self.limits.run_bytes)
        self._unchecked: list[bytes] = []  # taken from the sorter
        self._collected_pages = 0
        self._page_ends: list[RowKey] = []  # of the pages 1, 2, 4, 8 ...

    def _position_to_store(self) -> _Position:
        if self._sorter.taken or len(self._page_ends) < 2:
            return self._position
        return self._position._replace(end=self._page_ends[-2])  # so that restarts still advance (GARBAGE-6)

    def part(self, partition_power: int) -> float:
        """How much of the pass is done. Collecting a reference takes about as long as checking it."""
        copies, fragments = (store.held_bytes for store in self._stores)
        before, collected = (
            row.part_before(partition_power, copies, fragments)
            for row in (self._position.start, self._next_row)
        )
        return before + (collected - before) * (1 + self._sorter.taken / max(1, self._sorter.added)) / 2

    async def step(self) -> None:
        """Collect or check one page; begin a pass if none is `under_way`. After an error the page is repeated."""
        self.under_way = True
        if self._next_row < self._position.end:
            await self._collect()
        else:
            await self._check()
        self.pages = self.pages + 1 if self.under_way else 0
        if not self.under_way and self.is_stored:
            self.is_stored = False
            await self._notes.keep_position(_NOTE, (0, b""))
        elif self.under_way and self.pages % self.limits.keep_every_pages == 0:
            self.is_stored |= await self._notes.keep_position(_NOTE, self._position_to_store().encode())

    async def _collect(self) -> None:
        in_fragments = self._next_row.in_fragments
        references, chunks, next_row = await read_rows(self._env, self._rows, self._read_page)
        await self._check_chunks(self._stores[in_fragments], chunks)
        for key, row in references:
            with suppress(Corrupt):  # scrub handles it
                entry = decode_reference(key, row) + key + bytes((len(key), in_fragments))
                if entry > self._position.checked:
                    self._sorter.add(entry)
        self.walked += len(references) + len(chunks)
        self._next_row = next_row
        self._collected_pages += 1
        if self._collected_pages == 1 << len(self._page_ends):
            self._page_ends.append(next_row)
        if next_row < self._position.end and not await self._sorter.make_room():
            self._position = self._position._replace(end=next_row)

    def _read_page(self) -> tuple[list[tuple[bytes, bytes]], list[bytes], RowKey]:
        """The rows of references and the keys of chunks in the next range of keys, and where that ends."""
        in_fragments, start = self._next_row
        tables, limit = self._stores[in_fragments].tables, self.limits.page_rows
        end = min(self._position.end, RowKey(in_fragments, KEYS_END)).key
        references = self._rows.scan(tables.refs, start, end, limit)
        if len(references) == limit:
            end = references[-1][0] + b"\0"
        chunks = [key for key, _ in self._rows.scan(tables.chunks, start, end, limit + 1)]
        if len(chunks) > limit:
            end = chunks.pop()
        next_row = RowKey(in_fragments, end)
        if next_row == (False, KEYS_END):
            next_row = RowKey(True, b"") if self._stores[1].in_use else END
        return [row for row in references if row[0] < end], chunks, next_row

    async def _check(self) -> None:
        try:
            self._unchecked = self._unchecked or await self._sorter.take(self.limits.page_rows)
        except AtollError as error:
            log.warning("the search for garbage goes on more slowly, without its temporary file: %s", error)
            self._scratch_failed = True
            return await self._end_sweep(self._position)
        if self._unchecked:
            await self._check_references([self._reference(entry) for entry in self._unchecked])
            self._position, self._unchecked = self._position._replace(checked=self._unchecked[-1]), []
        if self._sorter.taken < self._sorter.added:
            return None
        if self._position.end < END:
            return await self._end_sweep(_Position(self._position.end))
        self.under_way = self._scratch_failed = False
        return await self._end_sweep(_Position())

    def _reference(self, entry: bytes) -> Reference:
        key_bytes, in_fragments = entry[-2:]
        return Reference(self._stores[in_fragments], entry[-2 - key_bytes : -2], entry[: -2 - key_bytes])

    async def _end_sweep(self, position: _Position) -> None:
        self._begin_sweep(position)
        if self._scratch is not None:
            await self._scratch.clear()
