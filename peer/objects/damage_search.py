"""The `damage` worker finds versions whose bytes are lost, and keeps their list up to date.

It has four passes. Each runs only when its inputs have changed, so an undamaged peer reads nothing (WORK-5).

- Search checks whether other peers have the chunks and fragments that are damaged here, and if not, which versions need
  them. Scrub and gets only quarantine. The last peer to do so detects the loss, at the latest when its scrub ends.
  If lost chunks turn up again, it fetches them.
- Walk checks that the chunks of every head exist. It runs after `atoll recover epoch` and on request. Only this pass
  finds a chunk that was lost together with all its references.
- Reading reads all chunks of each version that this peer has listed. A put trusts an existing equal chunk until a read
  finds it damaged, so otherwise a new upload of the same file could be damaged from the start.
- Review runs on the owners of the list, and checks whether its entries still apply.

Repair also reports what it cannot fetch, on every try (`DamageSearch.suspect`).
"""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

from atoll.errors import Abstained, AtollError, Corrupt
from peer.base.jobs.workers import Job, Worker
from peer.base.lanes import Lane
from peer.base.reports.report import LossReport
from peer.objects.damage import CONCURRENCY, Damage, Entry, Unsure, damaged_space
from peer.objects.heads import INLINE, NAME_BYTES
from peer.objects.keyrows import HeadRow, HistoryRow, read_row
from peer.objects.weights import ALL_HEADS, ALL_HISTORY, ALL_KEPT, objects_here
from peer.replication import messages, meta
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import (
    KEYS_END,
    LIVE,
    ROWS_PER_PAGE,
    RowKey,
    decode_chunk_row,
    decode_reference,
)
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, RowStore, read_rows
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.service import Healing
from peer.replication.keys import HISTORY, OBJECT, SYSTEM, partition_in, prefix_end
from peer.replication.ownrows import OwnRows, intact_payload
from peer.replication.replica import Replica

JOBS_PER_STEP: Final = 64
MAX_SUSPECTS: Final = 10_000
RETRY_S: Final = 2.0
TRIES: Final = 3
PAUSE_FACTOR, MAX_PAUSE_S = 5, 600.0
"""After a run, a pass pauses for PAUSE_FACTOR times its duration."""
START_S: Final = 5.0
_LONG_AGO_S: Final = -1e9
_WALKED = b"damage/walked"


class _Pass:
    """Runs jobs whenever `mark()` changes to a value other than None, and again after a failure. A change of `urgent()`
    cuts the pause between runs short."""

    def __init__(
        self, env: Env, mark: Callable[[], object], jobs: Callable[[], AsyncIterator[Iterable[Job]]],
        each: Callable[[Iterable[Job], Callable[[Job], Awaitable[None]], int], Awaitable[None]],
        urgent: Callable[[], object] = lambda: None,
    ) -> None:  # fmt: skip
        self._env, self._mark, self._jobs, self._each = env, mark, jobs, each
        self._urgent, self._last_urgent = urgent, urgent()
        self._running: AsyncIterator[Iterable[Job]] | None = None
        self._began_with: object = None
        self._began_s = self._not_before_s = 0.0
        self._error, self._unsure = "", 0
        self.done_with: object = None
        """The mark with which the last pass began, if it decided everything."""
        self.error = ""
        self.unsure = 0
        self.fraction: float | None = None
        """The completed fraction of the running pass, if known."""

    async def step(self) -> bool:
        if self._running is None:
            mark = self._mark()
            if mark is None:
                self.done_with, self.error, self.unsure = None, "", 0
            paused = self._env.now() < self._not_before_s and self._urgent() == self._last_urgent
            if mark in (None, self.done_with) or paused:
                return False
            self._last_urgent = self._urgent()
            self._running, self._began_with, self._began_s = self._jobs(), mark, self._env.now()
            self._error, self._unsure = "", 0
        try:
            if (jobs := await anext(self._running, None)) is not None:
                await self._each(jobs, self._do, CONCURRENCY)
                return True
        except AtollError as error:
            self._error = str(error)
        except Exception:
            self._running = self.fraction = None
            raise
        self._running = self.fraction = None
        self.error, self.unsure = self._error, self._unsure
        self.done_with = None if self.error else self._began_with
        pause_s = min(MAX_PAUSE_S, PAUSE_FACTOR * (self._env.now() - self._began_s))
        self._not_before_s = self._env.now() + max(pause_s, RETRY_S if self.error else 0.0)
        return False

    def end_pause(self) -> None:
        self._not_before_s = 0.0

    async def _do(self, job: Job) -> None:
        """Run a job with retries. A long pass would never finish if each transient error restarted it."""
        for tries_left in reversed(range(1 if self._error else TRIES)):
            try:
                return await job()
            except AtollError as error:
                if isinstance(error, Unsure) or not tries_left:
                    self._error = str(error)
                    self._unsure += isinstance(error, Unsure)
                    break
            await self._env.sleep(RETRY_S)
        return None


class _EntryCounter:
    """Counts the entries in this peer's copy of the list, a page at a time. It counts again after any commit."""

    def __init__(self, replica: Replica, rows: RowStore) -> None:
        self._replica, self._rows = replica, rows
        self._sequence, self._start, self._so_far = -1, b"", 0
        self.is_owner, self.total = False, 0
        self.first: Entry | None = None
        self._fetching = False

    @property
    def is_empty(self) -> bool:
        """Whether a finished count has found no entry."""
        return self.is_owner and not self.total and not self._start

    def advance(self) -> None:
        """Count the next page. If the rows are not cached, a thread fetches them first."""
        replica = self._replica
        prefix = damaged_space(replica.epoch.partition_power).prefix(0)
        if not self._rows.cache.cold or replica.me not in replica.owners_of_row(prefix).everyone:
            self._advance()
        elif not self._fetching and (self._start or self._sequence != self._rows.sequence):
            self._fetching = True
            page = partial(self._rows.scan, "rows", self._start or prefix, prefix_end(prefix), ROWS_PER_PAGE)
            self._rows.cache.fetch(page, Lane.BACKGROUND, self._fetched)

    def _fetched(self, error: AtollError | None) -> None:
        self._fetching = False
        if error is None:
            self._advance()

    def _advance(self) -> None:
        replica = self._replica
        prefix = damaged_space(replica.epoch.partition_power).prefix(0)
        self.is_owner = replica.me in replica.owners_of_row(prefix).everyone
        if not self.is_owner:
            self._sequence, self._start, self.total, self.first = -1, b"", 0, None
            return
        if not self._start:
            if self._sequence == self._rows.sequence:
                return
            self._sequence, self._start, self._so_far = self._rows.sequence, prefix, 0
        with suppress(AtollError):
            page = self._rows.scan("rows", self._start, prefix_end(prefix), ROWS_PER_PAGE)
            live = [payload for row in page if (payload := intact_payload(*row)) is not None]
            if live and not self._so_far:
                self.first = Entry.decode(live[0])
            self._so_far += len(live)
            self._start = page[-1][0] + b"\0" if len(page) == ROWS_PER_PAGE else b""
            self.total = max(self.total, self._so_far) if self._start else self._so_far


class DamageSearch(Worker):
    """This worker must run as the system caller."""

    name = "damage"
    every_s = 1.0

    def __init__(
        self, replica: Replica, rows: RowStore, chunks: Chunks, healing: Healing, damage: Damage
    ) -> None:
        super().__init__(replica.env)
        self._replica, self._rows, self._chunks, self._damage = replica, rows, chunks, damage
        self._scrub, self._workers = healing.scrub, healing.workers
        self._own = OwnRows(replica, rows)
        self._count = _EntryCounter(replica, rows)
        self._suspects: dict[tuple[bytes, bytes, bytes], None] = {}
        self._unreadable: set[bytes] = set()
        """Damaged heads that the other owners cannot supply either. Their versions cannot be identified."""
        self._notes = meta.Notes(self.env, rows)
        self._walked: int = self._notes.load(_WALKED, 0)
        """The generation of the ring in which the last complete walk began."""
        self._walk_wanted = self._has_met_loss = False
        self._listed = 0
        self._checked_s = _LONG_AGO_S
        """When the list was last empty, or a review began that decided all its entries."""
        make = partial(_Pass, self.env, each=replica.throttle.each)
        self._search = make(self._search_mark, self._search_jobs, urgent=lambda: self._scrub.detail["passes"])
        self._walk = make(self._walk_mark, self._walk_jobs)
        self._to_read: deque[Entry] = deque(maxlen=MAX_SUSPECTS)  # scrub reads the others
        reading = make(lambda: self._to_read[0] if self._to_read else None, self._reading_jobs)
        self._passes = (self._search, self._walk, reading, make(self._review_mark, self._review_jobs))
        damage.on_listed.append(self._to_read.append)
        self.detail = {"walks": 0}
        healing.scrub.on_unrepaired.append(self.suspect)
        healing.fragment_dataset.on_missed.append(self.suspect)

    def suspect(self, back: bytes, holder: bytes = b"", chunk: bytes = b"") -> None:
        """Queue a call of `Damage.examine_row`. If the queue is full, start a walk instead."""
        if len(self._suspects) < MAX_SUSPECTS:
            self._suspects[back, holder, chunk] = None
        else:
            self.start()
        self.wake()

    def queue(self) -> int:
        return len(self._suspects) + len(self._to_read)

    def report(self) -> LossReport:
        """This also advances the count, so that status stays correct while the worker is paused."""
        self._advance_count()
        self._unreadable.intersection_update(self._replica.acceptor.bad)
        report: LossReport = {
            "unsure": self._search.unsure + self._walk.unsure + len(self._unreadable),
            "checking": self._walked < self._replica.epoch.generation,
            "is_search_due": self._search.done_with is None and self._search_mark() is not None,
        }
        if self._count.is_owner:
            report["objects"] = self._count.total
            report["checked_s"] = round(self.env.now() - self._checked_s, 3)
        if self._count.total and (first := self._count.first):
            report["first"] = {
                "bucket": first.bucket, "key": first.key.decode(errors="replace"), "version": first.version,
            }  # fmt: skip
        return report

    def _advance_count(self) -> None:
        self._count.advance()
        if self._count.is_empty:
            self._checked_s = self.env.now()

    async def step(self) -> bool:
        if self._scrub.name not in self._workers.names:  # this peer still adopts its chunks
            return False
        for pass_ in self._passes:
            if pass_.unsure and await self._damage.all_answer():
                pass_.end_pause()
        self._advance_count()
        if self._count.total < self._listed:  # peers count a chunk as missing until their next comparison
            self._start_everywhere(AntiEntropy.name)
        self._listed = self._count.total
        self._has_met_loss &= any(store.damaged for store in self._stores)
        await self._replica.throttle.each(
            list(islice(self._suspects, JOBS_PER_STEP)), self._examine, CONCURRENCY
        )
        more = [await pass_.step() for pass_ in self._passes]
        self.set_progress(self._search.fraction if self._walk.fraction is None else self._walk.fraction)
        if self._walk.done_with == self._replica.tag:
            await self._end_walk()
        self.last_error = next((pass_.error for pass_ in self._passes if pass_.error), "")
        return any(more) or bool(self._suspects)

    async def _examine(self, suspect: tuple[bytes, bytes, bytes]) -> None:
        del self._suspects[suspect]
        with suppress(AtollError):  # repair reports it again
            try:
                await self._job(*suspect)
            except Abstained:
                self._unreadable.add(suspect[0])

    async def _job(self, back: bytes, holder: bytes, chunk: bytes = b"") -> None:
        if back[0] == SYSTEM and chunk and await self._damage.is_lost(chunk):  # the key of a bucket
            self._start_everywhere(self.name)
        await self._damage.examine_row(back, holder, chunk)
        self.did()

    def _start_everywhere(self, worker: str) -> None:
        for member in self._replica.epoch.members:
            self._replica.send(
                member.id, messages.Workers(0, "start", [worker], 0.0), START_S, lambda _: None
            )

    # --- search

    @property
    def _stores(self) -> tuple[ChunkStore, ChunkStore]:
        return self._chunks.store, self._chunks.store.fragments

    def _search_mark(self) -> object:
        if not self._scrub.knows_damage and not any(store.damaged for store in self._stores):
            return None
        living = [self._replica.may_be_alive(member.id) for member in self._replica.epoch.everybody]
        counts = [(store.damaged, store.counts["quarantined"]) for store in self._stores]
        return self._replica.tag, living, counts, self._scrub.knows_damage, self._scrub.detail["passes"]

    async def _search_jobs(self) -> AsyncIterator[Iterable[Job]]:
        for store in self._stores:
            async for page in self._pages(store.tables.chunks, b"", KEYS_END, ROWS_PER_PAGE):
                reached = RowKey(store is not self._chunks.store, page[0][0])
                held = (each.held_bytes for each in self._stores)
                self._search.fraction = reached.part_before(self._replica.epoch.partition_power, *held)
                bad = [key for key, row in page if not _is_live(store, key, row)]
                for at in range(0, len(bad) or 1, JOBS_PER_STEP):
                    yield [partial(self._look_for, store, key) for key in bad[at : at + JOBS_PER_STEP]]

    async def _look_for(self, store: ChunkStore, key: bytes) -> None:
        name = key[-NAME_BYTES:]
        if await self._chunks.fragments.is_held(name):
            # A disk that has come back may have the bytes without a reference, so anti-entropy would not offer them.
            # If this fetch does not happen, that peer's garbage collector asks for the references later.
            if self._has_met_loss:
                await self._scrub.rebuild(store, key)
                self.did()
            return
        self._has_met_loss = True
        async for page in self._pages(store.tables.refs, key, key + KEYS_END, JOBS_PER_STEP):
            for reference, row in page:
                with suppress(Corrupt):  # scrub repairs a damaged reference
                    await self._job(decode_reference(reference, row), reference[store.name_end :], name)

    async def _pages(
        self, table: str, start: bytes, end: bytes, limit: int
    ) -> AsyncIterator[list[tuple[bytes, bytes]]]:
        while page := await read_rows(
            self.env, self._rows, partial(self._rows.scan, table, start, end, limit)
        ):
            yield page
            start = page[-1][0] + b"\0"
            await self.env.sleep(0)

    # --- walk

    def _walk_mark(self) -> object:
        """Return None if no walk is due, or while this peer may be missing heads."""
        replica = self._replica
        due = self._requested or self._walk_wanted or self._walked < replica.epoch.generation
        return replica.tag if due and not replica.recovering and replica.epoch.previous is None else None

    async def _walk_jobs(self) -> AsyncIterator[Iterable[Job]]:
        self._walk_wanted |= self._take_request()  # until a walk has decided everything
        async for page in self._pages("rows", bytes((OBJECT,)), bytes((HISTORY + 1,)), JOBS_PER_STEP):
            self._walk.fraction = self._progress_at(page[0][0])
            mine = ((row, intact_payload(row, stored)) for row, stored in page if self._own.is_mine(row))
            rows = (read_row(row, payload) for row, payload in mine if payload is not None)
            yield [
                partial(self._job, item.row, item.head.holder)
                for item in rows
                if isinstance(item, HeadRow | HistoryRow)
                and (item.head.kind != INLINE or item.head.key_number)
            ]

    def _progress_at(self, row: bytes) -> float:
        """Estimate the walk's progress at `row`. It visits all heads and then all history, each in partition order."""
        count = partial(objects_here, self._replica.acceptor.sums)
        heads, history = 1 + count(ALL_HEADS) + count(ALL_KEPT), count(ALL_HISTORY)
        part = partition_in(row) / (1 << self._replica.epoch.partition_power)
        return (part * heads if row[0] == OBJECT else heads + part * history) / (heads + history)

    async def _end_walk(self) -> None:
        self._walk.done_with, self._walk_wanted = None, False
        self.detail["walks"] += 1
        if self._walked < (generation := self._replica.epoch.generation):
            self._walked = generation
            await self._notes.keep_position(_WALKED, generation)

    # --- reading

    async def _reading_jobs(self) -> AsyncIterator[Iterable[Job]]:
        while self._to_read:
            async for name in self._damage.chunks_of(self._to_read[0]):
                if name != self._to_read[0].chunk:
                    yield [partial(self._read, name)]
            self._to_read.popleft()

    async def _read(self, name: bytes) -> None:
        with suppress(AtollError):
            with await self._chunks.get(name) as lease:
                size = lease.length
            self.did(0, size)
            await self._replica.throttle.spend(size)

    # --- review

    def _review_mark(self) -> object:
        return self.env.now() // RETRY_S if self._count.total else None

    async def _review_jobs(self) -> AsyncIterator[Iterable[Job]]:
        began_s, undecided = self.env.now(), self._damage.undecided
        start: bytes | None = b""
        while start is not None:
            _, start = await self._damage.page(start, JOBS_PER_STEP, bytes_too=True)
            yield ()
        if self._damage.undecided == undecided:
            self._checked_s = began_s


def _is_live(store: ChunkStore, key: bytes, row: bytes) -> bool:
    try:
        state, extent = decode_chunk_row(key, row)
    except Corrupt:
        return False
    return state == LIVE and not (store.is_gone is not None and store.is_gone(extent))
