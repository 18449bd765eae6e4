"""Finds and counts what is misplaced on this peer, by **run**: the rows whose keys differ only in the chunk's name.

A run is the copies of one partition, or its fragments of one k and index. So fragments are found with one seek a run.
A copy's length decides whether it is misplaced, so all their rows are read when a code is set, and at a start without
a summary.

CODER-1  Once `looked`, every misplaced copy or fragment with a reference is in a listed run. A run leaves the list only
    when a new reading of its rows shows none, or the epoch places them here. Between two readings its numbers are estimates.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice

from atoll.errors import AtollError, Corrupt
from peer.replication.chunks.rows import KEYS_END, chunk_partition, decode_chunk_row
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import RowStore, all_rows, warm_rows
from peer.replication.replica import Replica
from peer.storage.records import NAME_BYTES
from ring.seats import Seats

log = logging.getLogger(__name__)

ROWS_PER_PAGE = 100
ROWS_PER_STEP = 500
SEEK_ROWS = 10
"""For throttling, a seek counts as this many rows."""
RETRY_S = 5.0


def run_of(key: bytes) -> bytes:
    """The run of a copy's or a fragment's row key: partition u16, and for a fragment k u8 | index u8."""
    return key[:-NAME_BYTES]


def is_copies(run: bytes) -> bool:
    return len(run) == 2


@dataclass(slots=True)
class Amount:
    count: int = 0
    bytes: int = 0

    def add(self, length: int) -> None:
        self.count += 1
        self.bytes += length


class Misplaced:
    """The runs with misplaced rows. They are counted in a task of their own, so also while the coder is paused.
    `changed()` is called when a run has been listed or counted."""

    def __init__(
        self, replica: Replica, rows: RowStore, store: ChunkStore, changed: Callable[[], None]
    ) -> None:
        self.runs: dict[bytes, Amount] = {}
        self._replica = replica
        self._rows = rows
        self._store = store
        self._changed = changed
        self.begun = False
        self._seats: Seats | None = None
        self._searches: dict[ChunkStore, bytes] = {}  # where the search of each table continues
        self._recounts: set[bytes] = set()
        self._tally = b"", Amount()  # the run that is being read
        self._version = 0  # grows with each change of the seats, which invalidates a running count
        self._counting = False
        self._read = 0  # rows since the last pause
        self._began_s = 0.0
        for table in (store, store.fragments):
            table.on_touch.append(partial(self._touched, table))

    def store_of(self, run: bytes) -> ChunkStore:
        return self._store if is_copies(run) else self._store.fragments

    @property
    def looked(self) -> bool:
        return self.begun and not self._searches and self._seats == self._replica.epoch.seats

    @property
    def may_hold(self) -> bool:
        """Whether this peer may have fragments that were not examined yet."""
        return self._store.fragments in self._searches or (not self.begun and self._store.fragments.in_use)

    def total(self, *, copies: bool) -> Amount:
        amounts = [amount for run, amount in self.runs.items() if is_copies(run) == copies]
        return Amount(sum(a.count for a in amounts), sum(a.bytes for a in amounts))

    @property
    def data_bytes(self) -> int:
        """The bytes of misplaced data fragments, without parity."""
        return sum(
            amount.bytes for run, amount in self.runs.items() if not is_copies(run) and run[3] < run[2]
        )

    def summary(self) -> dict[bytes, tuple[int, int]] | None:
        """The counts, so that the next start need not read the rows again; None until the search has ended."""
        return {run: (a.count, a.bytes) for run, a in self.runs.items()} if self.looked else None

    def resume(self, summary: Mapping[bytes, Sequence[int]] | None) -> None:
        """Restore a `summary`, which must match the current rows and epoch."""
        if summary is not None:
            self.begun, self._seats = True, self._replica.epoch.seats
            self.runs = {run: Amount(*amount) for run, amount in summary.items()}

    def follow(self) -> None:
        """Search what the epoch in force may have misplaced. Call it at the start, and for every epoch."""
        before = self._seats
        seats = self._seats = self._replica.epoch.seats
        if self.begun and seats == before:
            return
        self.begun = True
        same = seats is not None and before is not None and seats.least_bytes == before.least_bytes
        for run in [run for run in self.runs if not (same if is_copies(run) else self._is_suspect(run))]:
            del self.runs[run]
        if seats is None:
            self._searches.pop(self._store, None)
        elif not same:
            self._searches[self._store] = b""
        if self._store.fragments.holds_any:
            self._searches[self._store.fragments] = b""
        self._version += 1
        self._count_soon()

    # --- rows

    def scan(self, run: bytes, start: bytes = b"") -> Iterator[tuple[bytes, int | None]]:
        """The keys of a run from `start` on, each with its length if it is misplaced and has a reference."""
        store, start = self.store_of(run), max(start, run)
        for key, row in all_rows(self._rows, store.tables.chunks, start, run + KEYS_END, ROWS_PER_PAGE):
            length = self._length(key, row)
            yield key, length if length is not None and store.referenced(key) else None

    async def warm(self, run: bytes, start: bytes = b"") -> None:
        """Fetch the rows that `scan` needs for its next pages, if they are cold."""
        await warm_rows(
            self._replica.env, self._rows, lambda: list(islice(self.scan(run, start), 2 * ROWS_PER_PAGE))
        )

    def keys_of(self, name: bytes) -> list[bytes]:
        """The keys under which something of this chunk may be misplaced."""
        key = self._store.key_of(name)
        return [key, *self._store.in_seats(key)]

    def length_of(self, key: bytes) -> int | None:
        """The length of a copy or fragment if it is here and misplaced, even if its bytes are damaged."""
        run = run_of(key)
        row = self._rows.get(self.store_of(run).tables.chunks, key) if self._is_suspect(run) else None
        return None if row is None else self._length(key, row)

    def _is_suspect(self, run: bytes) -> bool:
        epoch = self._replica.epoch
        if chunk_partition(run) >> epoch.partition_power:
            return False  # a damaged key
        if is_copies(run):
            return epoch.seats is not None
        return not epoch.is_seat(self._replica.me, chunk_partition(run), run[2], run[3])

    def _length(self, key: bytes, row: bytes) -> int | None:
        copy = is_copies(run_of(key))
        try:
            length = decode_chunk_row(key, row)[1].length
        except Corrupt:
            return None if copy else 0  # scrub repairs a copy, which may be a short one
        return length if not copy or self._replica.epoch.coded(length) else None

    # --- changes

    def cleared(self, key: bytes, length: int) -> None:
        """Note that a misplaced copy or fragment no longer counts."""
        amount = self.runs.get(run_of(key))
        if amount is not None and amount.count > 1 and amount.bytes > length:
            amount.count -= 1
            amount.bytes -= length
        elif amount is not None:
            self.recount(run_of(key))  # only a new reading may remove a run (CODER-1)

    def recount(self, run: bytes) -> None:
        self._recounts.add(run)
        self._count_soon()

    def _touched(self, store: ChunkStore, key: bytes, gained: bool) -> None:
        run = run_of(key)
        try:
            length = self.length_of(key)
            if length is None:
                return
            references = len(store.references_of(key, 2))
        except AtollError:
            self.runs.setdefault(run, Amount(1, 0))  # when in doubt, list the run (CODER-1)
            return self.recount(run)
        if not references:
            return self.cleared(key, length)
        if run == self._tally[0]:  # the reading may have passed this row
            self._tally[1].add(length)
        if run not in self.runs:
            self.runs[run] = Amount(1, length)
            self._changed()
        elif gained and references == 1:
            self.runs[run].add(length)

    # --- counting

    def _count_soon(self) -> None:
        if not self._counting and (self._searches or self._recounts):
            self._counting = True
            self._replica.env.spawn_loop(self._count_all, "count misplaced bytes")

    async def _count_all(self) -> None:
        while self._searches or self._recounts:
            try:
                if self._recounts:
                    await self._recount(min(self._recounts))
                else:
                    await self._search(max(self._searches, key=lambda store: store.name_end))
            except AtollError as error:
                log.warning("cannot count the misplaced chunks now: %s", error)
                await self._replica.env.sleep(RETRY_S)
        self._counting = False

    async def _recount(self, run: bytes) -> None:
        self._recounts.remove(run)
        counted = False
        try:
            counted = await self._count(run)
        finally:
            if not counted:
                self._recounts.add(run)

    async def _search(self, store: ChunkStore) -> None:
        await warm_rows(
            self._replica.env, self._rows, lambda: self._rows.scan(store.tables.chunks, self._searches[store], KEYS_END, 1)
        )  # fmt: skip
        if store not in self._searches:  # the seats have changed meanwhile
            return
        first = self._rows.scan(store.tables.chunks, self._searches[store], KEYS_END, 1)
        if not first:
            del self._searches[store]
            return
        key = first[0][0]
        run = key[: store.name_end - NAME_BYTES]
        if len(key) != store.name_end:  # a damaged key
            self._searches[store] = key + b"\0"
        elif await self._count(run):
            self._searches[store] = run + KEYS_END

    async def _count(self, run: bytes) -> bool:
        """Read a run, and list it or take it off the list. False if the seats have changed meanwhile."""
        amount, began = Amount(), self._version
        await self._pace(SEEK_ROWS)
        if self._is_suspect(run):
            await self.warm(run)
        self._tally = run, amount
        for number, (key, length) in enumerate(self.scan(run) if self._is_suspect(run) else (), 1):
            if length is not None:
                amount.add(length)
            if number % ROWS_PER_PAGE == 0:
                await self.warm(run, key)
            await self._pace(1)
        if began != self._version:
            return False
        listed = self.runs.pop(run, None)
        if amount.count:
            self.runs[run] = amount
        if amount.count or listed:
            self._changed()
        self._tally = b"", Amount()
        return True

    async def _pace(self, rows: int) -> None:
        env = self._replica.env
        if not self._read:
            self._began_s = env.now()
        self._read += rows
        if self._read >= ROWS_PER_STEP:
            self._read = 0
            await self._replica.throttle.give_way(env.now() - self._began_s)
            await env.sleep(0)
