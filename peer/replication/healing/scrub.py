"""Scrub: reads everything that this peer stores, at a limited rate, and repairs damage from the other owners.

A pass has these phases, in this order. Its position is durable, so a restarted peer continues it:

chunks      The bytes of each chunk and fragment are read from the disk itself, in the order of their offsets (`elevator`),
            and hashed. Damaged ones are quarantined and no longer count as a copy. Chunks that are quarantined, lost, or
            have a damaged row are fetched from another owner. Such a fragment is rebuilt if it is in its seat; a misplaced
            one is left to the coder.
rows        Each register's row, and the inline bytes beside it, are checked against their checksums. A damaged register
            abstains from votes (ACC-4). Scrub has its value accepted again, which rewrites the row. A register that a
            request finds damaged is repaired at once.
references  Each is checked against its checksum. A damaged one is taken from another owner, or dropped if all owners
            answered and none has it. References to fragments follow; for those, all members are asked.
segments    Records that no row names are deleted. A crash between the removal of a row and the punching of its bytes leaves
            such records, and so does a lost database.

The digests are rebuilt, because nothing else reveals a row that has vanished from the disk. A partition's digest is rebuilt
right after its rows were checked, while they are cached. A pass runs without long breaks, so that the disk can idle until
the next. Damaged bytes are deleted only when a good copy has replaced them (CHUNK-5).
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Corrupt, NotFound
from peer.base.buffers import Buffer, Lease
from peer.base.jobs.workers import Worker
from peer.replication import messages, meta
from peer.replication.chunks.rows import (
    COPIES,
    END,
    FRAGMENTS,
    KEYS_END,
    LIVE,
    QUARANTINED,
    RowKey,
    chunk_key,
    copy_key,
    decode_chunk_row,
    decode_reference,
)
from peer.replication.chunks.store import ChunkStore
from peer.replication.copying.reconcile import Dataset
from peer.replication.env import Done, durable, read_rows
from peer.replication.garbage.orphans import holders_of, live_sets
from peer.replication.healing.bodies import COLLECT_S, RESUMED_COLLECT_S, BodyBatch
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.healing.elevator import Position, Sweep
from peer.replication.healing.storage import Storage
from peer.replication.keys import OBJECT
from peer.replication.quorum import ask
from peer.replication.replica import Replica
from peer.replication.value import decode_row, decode_side
from peer.storage.records import NAME_BYTES, Extent, described, sums_fit

log = logging.getLogger(__name__)

EVERY_S = 30 * 86_400.0  # default time from the start of one pass to the next
BYTES_PER_S, BUSY_PART = 20 << 20, 0.1
"""The default read rate. It is raised if a pass would otherwise take more than BUSY_PART of its period."""
KEEP_EVERY_S = 10.0  # how often the position is made durable
NEWEST = 3  # segments that are searched for records without a row after a start
CHUNKS_PER_STEP = 16
ROWS_PER_STEP = 256
ROW_COST_BYTES = 8192  # reading an uncached row takes about as long as this many bytes of chunks
SETTLES_PER_STEP = 16
RETRY = Backoff(5.0, 3600.0)
MIN_REST_S = 0.001  # a shorter timer may fire before the clock has advanced
MAX_BAD_ROWS = 10_000  # damaged rows that are remembered
RECHECKS_AT_ONCE = 100  # remembered rows that are checked again when they are counted
SLACK_BYTES = 64 * 1024
ASK_S = 5.0  # deadline of one request
TAKE_S = 10.0  # how long to wait for a buffer
_KEY, _ENDED = b"scrub", b"scrub/ended"
_PHASES = ("chunks", "rows", "refs", "segments", FRAGMENTS.chunks, FRAGMENTS.refs)
"""The stored position names a phase by its index here."""
_ORDER = ("rows", "refs", FRAGMENTS.refs, "segments")
"""The phases after the chunks."""
_RECORDS, _REFERENCES = (COPIES.chunks, FRAGMENTS.chunks), (COPIES.refs, FRAGMENTS.refs)


class Scrub(Worker):
    """Scrubs one peer's disks. The argument `every_s` is the time from the start of one pass to the next.
    `unreferenced(chunk key)` is called for a chunk that has neither good bytes nor a reference. `fragments` rebuilds
    fragments, as `dataset` fetches chunks."""

    name = "scrub"
    every_s = 5.0

    def __init__(
        self, replica: Replica, storage: Storage, store: ChunkStore, dataset: ChunkDataset,
        unreferenced: Callable[[bytes], None], *, every_s: float = EVERY_S, bytes_per_s: float | None = None,
        fragments: ChunkDataset | None = None,
    ) -> None:  # fmt: skip
        """Load the stored position. Without one, the first pass is due at once, or after `every_s` on an empty disk."""
        env, rows = replica.env, storage.rows
        super().__init__(env)
        self._replica = replica
        self._rows = rows
        self._disk = storage.disk
        self._pool = storage.pool
        self._scratch = storage.scratch
        self._scratch_failed = False  # in this pass
        self._sweep: Sweep | None = None
        self._bodies: BodyBatch | None = None
        self._row_count = 0  # the highest row count of the digests in this pass
        self._store = store
        self._datasets = {COPIES: dataset} if fragments is None else {COPIES: dataset, FRAGMENTS: fragments}
        self._unreferenced = unreferenced
        self.pass_every_s = every_s
        self.bytes_per_s = bytes_per_s
        self.on_pass: list[Callable[[], None]] = []
        """Called at the end of each pass."""
        self.on_unrepaired: list[Callable[[bytes], None]] = []
        """Called with the key of a damaged register each time that its repair fails."""
        self.unerased: set[int] = set()
        """Segments besides the newest in which the last process may have left deleted records."""
        self._notes = meta.Notes(self.env, rows)
        self.ended_us: int = self._notes.load(_ENDED, 0)
        """When the last pass ended; 0 if none has."""
        self._held_bytes, self._counted = storage.held_bytes, storage.counted
        self._digested: dict[str, Dataset] = {"rows": replica.register_dataset}
        self._digested |= {tables.refs: source for tables, source in self._datasets.items()}
        self._rebuilt = dict.fromkeys(self._digested, 0)  # how many digests this pass has rebuilt
        self._saved_s = float("-inf")
        self._started = False
        self._bad_registers = replica.acceptor.bad
        self._settle_not_before_s = 0.0
        self._retries: dict[bytes, tuple[float, float]] = {}
        """Register that is still damaged -> (time of the next try, the pause before it)."""
        self._bad_rows: dict[tuple[str, bytes], None] = {}
        """(table, key) of damaged chunk rows and references."""
        stored = self._notes.load(_KEY, None)
        try:
            fresh = not (rows.last("rows") or store.holds_any or store.fragments.holds_any)
        except Corrupt:
            fresh = False
        initial = (0, b"", env.wall_us() if fresh else 0)
        position: tuple[int, bytes, int] = stored or initial
        self._phase, self._cursor, self._began_us = position
        self._collect_s = RESUMED_COLLECT_S if _PHASES[self._phase] == "rows" else COLLECT_S
        self._new = fresh and not stored
        self._not_before_s = env.now()
        self.detail = dict.fromkeys(
            ("chunks", "bad_chunks", "rebuilt", "rows", "bad_rows", "references", "bad_references", "strays", "passes"),
            0,
        )  # fmt: skip

    @property
    def _between_passes(self) -> bool:
        return self._phase == 0 and not self._cursor

    @property
    def _limit(self) -> float:
        """The read rate, in bytes per second."""
        return self.bytes_per_s or max(BYTES_PER_S, self._held_bytes() / (BUSY_PART * self.pass_every_s))

    def rest_s(self) -> float:
        """During a pass, pause as long as the read rate demands, but at most `self.every_s`."""
        if self._between_passes:
            return self.every_s
        return min(max(self._not_before_s - self.env.now(), MIN_REST_S), self.every_s)

    def passing(self) -> tuple[float, float] | None:
        """(Fraction done, at most 0.99; seconds taken) of the current pass; None between passes."""
        if self._replica.epochs.current is None or self._between_passes:
            return None
        self._row_count = max(self._row_count, sum(data.digests.rows for data in self._digested.values()))
        rows_cost = self._row_count * ROW_COST_BYTES
        chunks = 1.0 - rows_cost / max(
            1, rows_cost + self._store.held_bytes + self._store.fragments.held_bytes
        )
        if _PHASES[self._phase] in _RECORDS:
            position = self._position
            before = self._part_before(position.start)
            part = chunks * (before + position.part * (self._part_before(position.end) - before))
        else:
            part = chunks + (1.0 - chunks) * self._part_of_rows()
        return min(0.99, part), max(0.0, (self.env.wall_us() - self._began_us) / 1e6)

    def _part_of_rows(self) -> float:
        """The fraction done of the phases after the chunks. Each table has the same weight, and so do the inline bodies."""
        tables = _ORDER[: 3 if self._store.fragments.in_use else 2]
        passed = [self._passed(table, self._cursor) for table in tables]
        bodies: float = passed[0]
        if self._bodies is not None:
            bodies -= (1.0 - self._bodies.part) * (bodies - self._passed("rows", self._bodies.start))
        return (sum(passed) + bodies) / (len(tables) + 1) / (1 << self._replica.epoch.partition_power)

    def _passed(self, table: str, cursor: bytes) -> int:
        """How many partitions of a table lie before this cursor of the current phase. For registers, only heads count."""
        phase, partitions = _PHASES[self._phase], 1 << self._replica.epoch.partition_power
        if phase in _RECORDS:
            return 0
        if table != phase:
            return partitions if _ORDER.index(table) < _ORDER.index(phase) else 0
        number = (
            int.from_bytes(cursor[:3]) - (OBJECT << 16) if table == "rows" else int.from_bytes(cursor[:2])
        )
        return max(0, min(number, partitions))

    def _part_before(self, row: RowKey) -> float:
        power = self._replica.epoch.partition_power
        return row.part_before(power, self._store.held_bytes, self._store.fragments.held_bytes)

    @property
    def _position(self) -> Position:
        return Position.decode(_PHASES[self._phase] == FRAGMENTS.chunks, self._cursor)

    def slowed_by(self) -> str:
        if self.env.now() < self._not_before_s:
            return f"its limit of {self._limit / 1e6:,.0f} MB a second"
        return super().slowed_by()

    def start(self) -> None:
        """Begin the next pass now. A pass in progress is continued, and the next one follows at once."""
        self._retries.clear()
        super().start()

    async def step(self) -> bool:
        """Repair some registers that are known to be damaged. Then continue the pass, or begin one if it is due, as far as
        the read rate allows."""
        if self._bad_registers and self.env.now() >= self._settle_not_before_s:
            await self._repair_registers()
        if not self._counted():
            return False
        if not self._started:
            await self._begin()
        if self.env.now() < self._not_before_s:
            return False
        if self._between_passes:
            since_s = (self.env.wall_us() - self._began_us) / 1e6
            if not self._take_request() and 0 <= since_s < self.pass_every_s:
                return False
            self._began_us = self.env.wall_us()
            self._cursor = b"\0"  # below all keys; the pass has begun, even if its first page fails
            self._scratch_failed, self._saved_s = False, float("-inf")
        phase, began_s, bytes_before = _PHASES[self._phase], self.env.now(), self.bytes
        if phase in _RECORDS:
            await self._sweep_step()
        elif await self._rebuild_digests():
            return True
        elif self._bodies is not None and not self._bodies.collecting:
            await self._check_bodies(self._bodies)
        elif phase != "segments":
            await self._check_page(phase)
        else:
            await self._end_pass()
        self._not_before_s = began_s + (self.bytes - bytes_before) / self._limit
        if await self._rebuild_digests():  # first, because the stored position covers the digests, too
            return True
        if self._between_passes or self.env.now() >= self._saved_s + KEEP_EVERY_S:
            self._saved_s = self.env.now()
            await self._save_position()
        return self.env.now() >= self._not_before_s

    async def _end_pass(self) -> None:
        await self._delete_strays()
        for listener in self.on_pass:
            listener()
        self.ended_us = self.env.wall_us()
        await self._notes.keep_position(_ENDED, self.ended_us)
        self._enter(COPIES.chunks)
        self._rebuilt, self._row_count = dict.fromkeys(self._digested, 0), 0
        self._collect_s = COLLECT_S
        self.detail["passes"] += 1

    def _enter(self, phase: str, cursor: bytes = b"") -> None:
        self._phase, self._cursor = _PHASES.index(phase), cursor

    def _phase_after(self, phase: str) -> str:
        following = _ORDER[_ORDER.index(phase) + 1]
        needless = following == FRAGMENTS.refs and not self._store.fragments.in_use
        return self._phase_after(following) if needless else following

    def _store_of(self, table: str) -> ChunkStore:
        return self._store.fragments if table in (FRAGMENTS.chunks, FRAGMENTS.refs) else self._store

    async def _save_position(self) -> None:
        # The stored position must not pass bodies that still wait in the batch (SCRUB-3).
        cursor = self._cursor if self._bodies is None else self._bodies.start
        await self._notes.keep_position(_KEY, [self._phase, cursor, self._began_us])

    async def _begin(self) -> None:
        """On a new disk, store the time from which the first pass counts. Otherwise erase what the last process had
        deleted in its open segments, which must not wait for the next pass."""
        if self._new:
            await self._save_position()
        else:
            await self._delete_strays(NEWEST)
        self._rebuilt = {table: self._passed(table, self._cursor) for table in self._digested}
        self._started = True

    async def _rebuild_digests(self) -> bool:
        """Rebuild the digests of the next partitions that the pass has finished. Return whether more are due."""
        until_s = self.env.now() + 0.05
        for table, dataset in self._digested.items():
            while self._rebuilt[table] < self._passed(table, self._cursor):
                if self.env.now() > until_s:
                    return True
                await self._rebuild_digest(dataset, self._rebuilt[table])
                self._rebuilt[table] += 1
        return False

    async def _rebuild_digest(self, dataset: Dataset, partition: int) -> None:
        before, sequence = dataset.digests.mark([partition]), self._rows.sequence
        if before is not None:
            dataset.digests.drop(partition)
            await self._replica.copies.build(dataset, [partition])
            wrong = sequence == self._rows.sequence and dataset.digests.mark([partition]) != before
            if wrong and self._replica.acceptor.sums is not None:
                self._replica.acceptor.sums.drop(partition)

    async def _check_page(self, phase: str) -> None:
        read = partial(self._rows.scan, phase, self._cursor, KEYS_END, ROWS_PER_STEP)
        page: list[tuple[bytes, bytes]] = await read_rows(self.env, self._rows, read)
        await (self._check_registers(page) if phase == "rows" else self._check_references(phase, page))
        self.did(len(page), sum(len(key) + len(row) for key, row in page))
        is_last = len(page) < ROWS_PER_STEP
        self._cursor = KEYS_END if is_last else page[-1][0] + b"\0"
        if self._bodies is not None:
            await self._bodies.collected(self.env.now(), is_last=is_last)
        elif is_last:
            self._enter(self._phase_after(phase))

    async def _check_references(self, phase: str, page: Sequence[tuple[bytes, bytes]]) -> None:
        store = self._store_of(phase)
        damaged = [key for key, row in page if not _is_intact(decode_reference, key, row)]
        self.detail["references"] += len(page)
        for key in damaged:
            self.detail["bad_references"] += 1
            self._note_damaged(phase, key)
            await self._repair_reference(store, key)

    # --- chunks

    async def _sweep_step(self) -> None:
        if self._sweep is None:
            self._sweep = Sweep(self._position, None if self._scratch_failed else self._scratch)
        sweep = self._sweep
        if sweep.collecting:
            await self._collect(sweep)
        if sweep.collecting:
            return
        for _ in range(CHUNKS_PER_STEP):
            if record := await self._peek(sweep):
                await self._check_record(*record)
                sweep.advance()
        if await self._peek(sweep):
            self._cursor = sweep.position.encode()
            return
        await self._drop_sorted()
        if (end := sweep.position.end) == END:
            self._enter(_ORDER[0])
        else:
            self._enter(_RECORDS[end.in_fragments], end.key)

    async def _peek(self, sweep: Sweep) -> tuple[bytes, Extent] | None:
        try:
            return await sweep.peek()
        except AtollError:
            self._scratch_failed = True
            await self._drop_sorted()
            raise

    async def _drop_sorted(self) -> None:
        self._sweep = self._bodies = None
        if self._scratch is not None:
            await self._scratch.clear()

    async def _collect(self, sweep: Sweep) -> None:
        """Add the live rows of the next page to the sweep, and try to repair up to CHUNKS_PER_STEP of the others."""
        (in_fragments, start), end = sweep.next_row, sweep.position.end
        table, end_key = _RECORDS[in_fragments], end.key if end.in_fragments == in_fragments else KEYS_END
        read = partial(self._rows.scan, table, start, end_key, ROWS_PER_STEP)
        page: list[tuple[bytes, bytes]] = await read_rows(self.env, self._rows, read)
        live: list[tuple[bytes, Extent]] = []
        repairs = 0
        for key, row in page:
            if extent := _live_extent(key, row):
                live.append((key[2:], extent))
            else:
                self._count_chunk(await self._repair_chunk(self._store_of(table), key, row))
                repairs += 1
            next_row = RowKey(in_fragments, key + b"\0")
            if repairs == CHUNKS_PER_STEP:
                break
        if len(page) < ROWS_PER_STEP and repairs < CHUNKS_PER_STEP:
            next_row = RowKey(True, b"") if not in_fragments and self._store.fragments.in_use else END
        for name, extent in live:  # only now, because a page that fails is read again
            sweep.add(name, extent)
        self.did(0, sum(len(key) + len(row) for key, row in page))
        await sweep.collected(next_row)

    def _count_chunk(self, size: int) -> None:
        self.detail["chunks"] += 1
        self.did(1, size)

    async def _repair_chunk(self, store: ChunkStore, key: bytes, row: bytes) -> int:
        """Try to fetch a chunk whose row or bytes are damaged. Return the bytes to charge to the rate limit."""
        try:
            state, extent = decode_chunk_row(key, row)
        except Corrupt:
            store.note_change(key)  # its references no longer count as copies
            self._note_damaged(store.tables.chunks, key)
            await self.rebuild(store, key, bad_row=True)
            return len(row)
        # The bytes may have been read from a faulty copy of this disk, or through a loose cable.
        if state == QUARANTINED and await self._verify(store, key[2:], extent) is None:
            await durable(self.env, partial(store.damage.unquarantine, key[2:], extent))
        if store.find(key[2:]) is None:
            await self.rebuild(store, key)
        return extent.record_bytes

    async def _check_record(self, name: bytes, extent: Extent) -> None:
        """Verify a record. Quarantine damaged bytes, and try to fetch good ones from another owner. The row may have
        changed in the days since it was collected, so it is read again if the record fails."""
        store = self._store.of(name)
        while error := await self._verify(store, name, extent):
            key = store.key_of(name)
            row = await read_rows(self.env, self._rows, partial(self._rows.get, store.tables.chunks, key))
            if row is None:
                break
            current = _live_extent(key, row)
            if current is not None and current != extent:
                extent = current
                continue
            if current is not None and isinstance(error, Corrupt):
                self.detail["bad_chunks"] += 1
                quarantined = self.env.future()
                store.damage.quarantine(name, extent, partial(quarantined.set_result, None))
                await quarantined
            await self._repair_chunk(store, key, row)
            break
        self._count_chunk(extent.record_bytes)

    async def _verify(self, store: ChunkStore, name: bytes, extent: Extent) -> Corrupt | NotFound | None:
        """Return None if the bytes on disk match their name. If only its block checksums are damaged, rewrite the record."""
        await self._replica.throttle.spend(extent.record_bytes)
        ended, length = self.env.future(), extent.length

        def read(lease: Lease, result: int | AtollError) -> None:
            if (
                isinstance(result, int)
                and extent.summed
                and not sums_fit(lease.buffer.record, name, length, range(length))
            ):
                log.warning("the sums of %s are damaged on this disk; it is written anew", described(name))
                return store.damage.rewrite(name, extent, lease, lambda: ended.set_result(result))
            return ended.set_result(result)

        with await self._pool.take(TAKE_S) as lease:
            self._disk.verify(extent, name, lease.buffer, lease.until(read))
        result = await ended
        if isinstance(result, Corrupt | NotFound):
            return result
        if isinstance(result, AtollError):
            raise result
        return None

    async def _with_buffer(self, read: Callable[[Buffer, Done], None]) -> Any:
        ended = self.env.future()
        with await self._pool.take(TAKE_S) as lease:
            read(lease.buffer, lease.until(lambda _, result: ended.set_result(result)))
        return await ended

    async def rebuild(self, store: ChunkStore, key: bytes, *, bad_row: bool = False) -> None:
        """Fetch a chunk that has no good bytes here, if it has an intact reference. Anti-entropy retries failures."""
        rows = await read_rows(self.env, self._rows, partial(store.references_of, key, 1_000))
        references = [(a, back) for a, back in rows if back is not None]
        if not references:
            self._unreferenced(key)
        dataset = self._datasets.get(store.tables)
        if dataset is None or not dataset.covers(key):
            return
        for attempt, back in references:
            try:
                if await dataset.rebuild(key[-NAME_BYTES:], attempt, back, bad_row=bad_row):
                    self.detail["rebuilt"] += 1
                    return
            except AtollError as error:
                self.last_error = f"a damaged chunk is not repaired yet: {error}"
                return

    # --- registers

    async def _check_registers(self, page: Sequence[tuple[bytes, bytes]]) -> None:
        for key, row in page:
            try:
                side_id = decode_row(key, row).side_id
            except Corrupt:
                self._replica.acceptor.found_bad(key)
                continue
            if side_id:
                self._bodies = self._bodies or self._new_batch()
                self._bodies.add(side_id, key)
        self.detail["rows"] += len(page)
        await self._repair_registers()

    def _new_batch(self) -> BodyBatch:
        until_s = self.env.now() + self._collect_s
        self._collect_s = min(2 * self._collect_s, COLLECT_S)
        return BodyBatch(self._cursor, None if self._scratch_failed else self._scratch, until_s)

    async def _check_bodies(self, batch: BodyBatch) -> None:
        try:
            bodies = await batch.take(ROWS_PER_STEP)
            size, damaged = await read_rows(self.env, self._rows, partial(self._verify_bodies, bodies))
        except AtollError:
            self._cursor, self._scratch_failed = batch.start, True
            await self._drop_sorted()
            raise
        self.did(0, size)
        for key in damaged:
            self._replica.acceptor.found_bad(key)
        if len(bodies) < ROWS_PER_STEP:
            await self._drop_sorted()
        await self._repair_registers()

    def _verify_bodies(self, bodies: Sequence[tuple[int, bytes]]) -> tuple[int, list[bytes]]:
        """The total size of these bodies, and the keys of the damaged ones. A body that fails may only have been replaced,
        so its row is read again."""
        size = 0
        damaged: list[bytes] = []
        for side_id, key in bodies:
            with suppress(Corrupt):
                size += len(decode_side(key, self._rows.get("side", side_id) or b""))
                continue
            if not self._is_register_intact(key):
                damaged.append(key)
        return size, damaged

    async def _repair_registers(self) -> None:
        """Settle the next damaged registers. Retries back off while all owners are alive, because they then have no good
        copy either, and each try writes."""
        self._retries = {key: retry for key, retry in self._retries.items() if key in self._bad_registers}
        due = (key for key in self._bad_registers if self._retries.get(key, (0.0,))[0] <= self.env.now())
        for key in list(islice(due, SETTLES_PER_STEP)):
            self._bad_registers.pop(key, None)
            _, paused_s = self._retries.pop(key, (0.0, 0.0))
            if self._is_register_intact(key):
                continue
            self.detail["bad_rows"] += 1
            try:
                await self._replica.settle(key)
                good = self._is_register_intact(key)
            except AtollError as error:
                good = False
                self.last_error = f"a damaged row is not repaired yet: {error}"
            if not good:
                self._replica.acceptor.found_bad(key)
                for listener in self.on_unrepaired:
                    listener(key)
                self._settle_not_before_s = self.env.now() + RETRY.first_s
                all_live = all(map(self._replica.may_be_alive, self._replica.owners_of_row(key).everyone))
                pause_s = RETRY.after(paused_s) if all_live else RETRY.first_s
                self._retries[key] = self.env.now() + pause_s, pause_s

    def _is_register_intact(self, key: bytes) -> bool:
        """Whether a register's row and inline bytes are intact, or the register is gone."""
        try:
            self._check_register(key, self._rows.get("rows", key))
        except Corrupt:
            return False
        return True

    def _check_register(self, key: bytes, row: bytes | None) -> None:
        """Raise Corrupt if a checksum fails, or if the inline bytes are missing and the row has not changed."""
        side_id = decode_row(key, row).side_id
        side = self._rows.get("side", side_id) if side_id else None
        if side is not None:
            decode_side(key, side)
        elif side_id and self._rows.get("rows", key) == row:
            raise Corrupt(f"the inline value of the metadata row {key.hex()} is missing")

    # --- known damage

    def _note_damaged(self, table: str, key: bytes) -> None:
        if (table, key) not in self._bad_rows and len(self._bad_rows) < MAX_BAD_ROWS:
            self._bad_rows[table, key] = None
            log.warning("row %s of %s is damaged on this disk; it will be repaired", key.hex(), table)

    @property
    def knows_damage(self) -> bool:
        """Whether a damaged row is known. Unlike `damaged_rows`, it reads nothing."""
        return bool(self._bad_registers or self._bad_rows)

    @property
    def damaged_rows(self) -> int:
        """How many known damaged rows are not repaired yet. Reads some of them again, and forgets those that are intact
        or gone."""
        for table, key in list(islice(self._bad_rows, RECHECKS_AT_ONCE)):
            row = self._rows.get(table, key)
            if row is None or _is_intact(
                decode_reference if table in _REFERENCES else decode_chunk_row, key, row
            ):
                del self._bad_rows[table, key]
        return len(self._bad_registers) + len(self._bad_rows)

    # --- references

    async def _repair_reference(self, store: ChunkStore, key: bytes) -> None:
        """Replace a damaged reference by another owner's intact copy; for a fragment, by any member's, the holders first.

        Drop it if there are other owners and none lists an intact copy (`Orphans.on_references`, which limits the list).
        If a request or commit fails, leave it to anti-entropy.
        """
        chunk, attempt = key[: store.name_end], key[store.name_end :]
        epoch = self._replica.epoch
        if key[:2] != chunk_key(chunk[2:], epoch.partition_power)[:2]:
            return self._drop(store, key)  # the key itself is damaged: it does not fit any chunk
        if store.tables is COPIES:
            owners = sorted({owner for owners in live_sets(epoch, chunk) for owner in owners})
        else:
            holders = holders_of(epoch, chunk)
            owners = sorted((m.id for m in epoch.everybody), key=lambda member: member not in holders)
        owners = [owner for owner in owners if owner != self._replica.me]
        failed: AtollError | None = None
        for owner in owners:
            try:
                message = messages.References(self._replica.tag, [copy_key(chunk, store.tables)])
                reply = await ask(self.env, self._replica.send, owner, message, ASK_S)
                backs = {theirs: back for theirs, back in reply.items[0] if back is not None}
                if attempt in backs:
                    return await durable(self.env, partial(store.refer, chunk[2:], attempt, backs[attempt]))
            except AtollError as error:
                failed = error
        if failed is not None:
            store.note_change(chunk)
            self.last_error = f"a damaged reference is not repaired yet: {failed}"
        elif owners:
            self._drop(store, key)
        return None

    @staticmethod
    def _drop(store: ChunkStore, key: bytes) -> None:
        store.drop([key], lambda _: None)

    # --- segments

    async def _delete_strays(self, newest: int = 0) -> None:
        """Punch the records that no row names, in each adopted segment of an earlier start where they exceed SLACK_BYTES.
        With `newest`, search only that many segments and `unerased`, without slack, which would hide a small chunk."""
        wasting = self.env.future()
        self._disk.waste(wasting.set_result)
        waste = await wasting
        if isinstance(waste, AtollError):
            raise waste
        slack_bytes = 0 if newest else SLACK_BYTES
        segments = {*sorted(waste)[-newest:], *(self.unerased & waste.keys())}
        for segment in [s for s in sorted(segments) if waste[s] > slack_bytes]:
            result = await self._with_buffer(partial(self._reclaim, segment))
            if isinstance(result, AtollError):
                self.last_error = str(result)
            else:
                self.detail["strays"] += result

    def _reclaim(self, segment: int, buffer: Buffer, done: Done) -> None:
        self._disk.reclaim(segment, buffer, self._store.names, done)


def _live_extent(key: bytes, row: bytes) -> Extent | None:
    try:
        state, extent = decode_chunk_row(key, row)
    except Corrupt:
        return None
    return extent if state == LIVE else None


def _is_intact(decode: Callable[[bytes, bytes], object], key: bytes, row: bytes) -> bool:
    try:
        decode(key, row)
    except Corrupt:
        return False
    return True
