"""Fetches missing chunks. Owners copy references to chunks from each other, and fetch the bytes of each reference.

Owners compare their reference rows (`copying.reconcile`). A reference counts only if this peer has good bytes of its chunk.
If the chunk is quarantined or lost, the reference counts as absent, so the next comparison fetches the bytes again.

As a rule, a reference is fetched only if a head names its attempt. So an owner that was away while the others dropped a
reference does not bring it back, and puts in progress are not disturbed.

COPY-6  While rows are not cached, each head costs a seek. So if many references are lacking, as in a rebuild, only a sample
    is looked up. If heads name the whole sample, the rest are fetched unchecked and left to the garbage collector
    (GARBAGE-4). A reference whose fetch fails is looked up before it counts as missing.
COPY-7  A peer that catches up also needs the references of attempts that may be open. Otherwise former owners could leave
    before the head is committed, and the upload would be acknowledged with too few copies. If such a fetch fails, the
    comparison is repeated. A coordinator that is believed dead cannot say which of its references are garbage, so those are
    taken only after a change of the ring.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from atoll.errors import AtollError, Corrupt, Full, ReadOnly, Unavailable
from peer.base.buffers import Lease
from peer.base.jobs.throttle import Throttle
from peer.base.lanes import Lane
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import KEYS_END, NAME_END, chunk_partition, copy_key
from peer.replication.chunks.store import ChunkStore
from peer.replication.copying.digests import Digests
from peer.replication.copying.reconcile import Pulled
from peer.replication.copying.unconfirmed import Outcome
from peer.replication.env import Env
from peer.replication.fragments.coordinator import Keep
from peer.replication.garbage.attempt_state import AttemptStates, Pair
from peer.storage.records import NAME_BYTES

AT_ONCE = 4
"""Chunks that one peer fetches at once. This is as many as a peer has buffers for sending, and a third of its buffers
for receiving."""
MAX_MISSING = 10_000
MANY, SAMPLE = 64, 16
"""From MANY chunks on, only SAMPLE heads are read (COPY-6). On average at most 2.3 % of an offer is fetched in vain."""
_PRESENT = b""


type AreCoded = Callable[[Sequence[tuple[bytes, bytes, bytes]]], Awaitable[list[bool]]]
"""For each (name, attempt, back pointer): whether all holders have their fragment with this reference."""


class ChunkDataset:
    """The references that one peer holds, as a dataset for `copying.reconcile.Copies`.

    `check_reference(reference, back pointer)` is called for a reference that may be garbage: no head seems to name it,
    or no member holds its chunk. The garbage collector then checks it.
    """

    def __init__(
        self, env: Env, chunks: Chunks, attempts: AttemptStates, check_reference: Callable[[bytes, bytes], None],
        throttle: Throttle, store: ChunkStore | None = None, *,
        are_coded: AreCoded | None, rows_are_cold: Callable[[], bool], on_many: Callable[[], None],
    ) -> None:  # fmt: skip
        """Listen to `store`, by default that of the copies, so that the digests follow its rows."""
        store = store or chunks.store
        self._env = env
        self._chunks = chunks
        self._store = store
        self._attempts = attempts
        self._check_reference = check_reference
        self._throttle = throttle
        self._digests = Digests(self._scan, self.ranges, chunk_partition)
        self._in_flight: dict[bytes, asyncio.Future[None]] = {}  # chunks being fetched
        self._slots = asyncio.Semaphore(AT_ONCE)
        self._missing: dict[bytes, float] = {}  # chunks that no member could send -> when they were requested
        self.are_coded = are_coded
        """None for the dataset of fragments."""
        self.rows_are_cold = rows_are_cold
        self.on_many = on_many
        """Called for each reference that is written because of a sample, without a check of its own head (COPY-6)."""
        self.fetched = 0
        """How many chunks it has fetched or rebuilt."""
        self.restoring = 0
        """How many references are about to be stored or are not durable yet."""
        store.on_reference.append(self._added)
        store.on_change.append(self._changed)
        store.before_drop.append(self._dropping)

    @property
    def digests(self) -> Digests:
        return self._digests

    # --- the rows of the store

    def seat(self, partition: int) -> bytes | None:
        """The bytes that follow the partition in the row keys of this dataset; None if it has no rows there."""
        return b""

    def covers(self, row_key: bytes) -> bool:
        """Whether the store's row of a chunk or of a reference belongs to this dataset."""
        return row_key[2 : 2 + self._store.name_end - NAME_END] == self.seat(chunk_partition(row_key))

    def _row_key(self, key: bytes) -> bytes | None:
        seat = self.seat(chunk_partition(key))
        return None if seat is None else key[:2] + seat + key[2:]

    def _added(self, row_key: bytes) -> None:
        if self.covers(row_key):
            self._digests.fold(copy_key(row_key, self._store.tables), None, _PRESENT)

    def _changed(self, row_key: bytes) -> None:
        if self.covers(row_key):
            self._digests.drop(chunk_partition(row_key))

    def _dropping(self, row_key: bytes) -> Callable[[], None]:
        if self.covers(row_key):
            return self._digests.deleting(copy_key(row_key, self._store.tables), _PRESENT)
        return partial(self._changed, row_key)  # this peer may have gained its seat by the time of the commit

    def _references(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bool]]:
        """`ChunkStore.references` for this peer's seat. `end` must be the end of the partition of `start`."""
        seat = self.seat(chunk_partition(start))
        if not seat:
            return [] if seat is None else self._store.references(start, end, limit)
        rows = self._store.references(start[:2] + seat + start[2:], start[:2] + seat + KEYS_END, limit)
        return [(copy_key(key, self._store.tables), counts) for key, counts in rows]

    def _back_of(self, key: bytes) -> bytes | None:
        row_key = self._row_key(key)
        return None if row_key is None else self._store.back_of(row_key)

    # --- Dataset

    def _scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """The rows for the digests. A row counts as absent if it is damaged, uncommitted, or has no good bytes here."""
        rows = self._references(start, end, limit)
        return [(key, _PRESENT if counts else None) for key, counts in rows]

    def ranges(self, partition: int) -> list[tuple[bytes, bytes]]:
        after = (partition + 1).to_bytes(3, "big")
        return [(partition.to_bytes(2, "big"), after[1:] if after[0] == 0 else b"\xff" * 80)]

    def listed(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """Like `_scan`, for other owners. A row that does not count gets the version _ABSENT, which no owner fetches."""
        rows = self._references(start, end, limit)
        return [(key, _PRESENT if counts else _ABSENT) for key, counts in rows]

    def lacks(self, key: bytes, version: bytes) -> bool:
        """Whether this peer lacks an intact row of this reference, or good bytes of its chunk. False if the other owner
        lists it as _ABSENT."""
        row_key, store = self._row_key(key), self._store
        if version == _ABSENT or row_key is None:
            return False
        return store.back_of(row_key) is None or store.find(row_key[2 : store.name_end]) is None

    def fetch(self, keys: Sequence[bytes]) -> list[Any]:
        """Return (key, back pointer) for each key; the back pointer is None if the row is gone or damaged."""
        return [(key, self._back_of(key) if len(key) > NAME_END else None) for key in keys]

    async def apply(self, found: Sequence[Any], pulled: Pulled) -> list[bytes]:
        """Store the references that a head or an open upload needs (COPY-7), and fetch their missing chunks.

        The other references go to `check_reference`. Failed fetches are counted in `pulled.missing`. Returns no keys to
        settle. Raises Full or ReadOnly if this peer's disk refuses a write, and Unavailable if a head cannot be read now.
        """
        intact = [(key, back) for key, back in found if back is not None]
        pairs = [(back, key[NAME_END:]) for key, back in intact]
        many = self.rows_are_cold() and len({key[:NAME_END] for key, _ in intact}) >= MANY
        # References are in the order of hashes, so evenly spaced ones are a fair sample (COPY-6).
        assumed = many and all(await self._attempts.named(pairs[:: len(pairs) // SAMPLE]))
        wanted: Sequence[bool | None] = [True] * len(pairs) if assumed else await self._attempts.wanted(pairs)
        unnamed = [pair for pair, answer in zip(pairs, wanted, strict=True) if answer is False]
        in_progress = await self._of_open_uploads(unnamed, pulled)
        to_fetch = []
        for row, pair, answer in zip(intact, pairs, wanted, strict=True):
            if answer or pair in in_progress:
                to_fetch.append(row)
            elif answer is not None:
                self._check_reference(*row)

        async def fetch(row: tuple[bytes, bytes]) -> None:
            key, back = row
            await self._try_reference(key, back, pulled, assumed, (back, key[NAME_END:]) not in in_progress)

        to_fetch = await self.needed(to_fetch)
        self.restoring += len(to_fetch)
        try:
            await self._throttle.each(to_fetch, fetch, AT_ONCE)
        finally:
            self.restoring -= len(to_fetch)
        if None in wanted:
            raise Unavailable("the heads of some chunks cannot be read now; trying again")
        return []

    async def _of_open_uploads(self, unnamed: Sequence[Pair], pulled: Pulled) -> set[Pair]:
        """The references that this pull needs although no head names them yet (COPY-7)."""
        if pulled.occasion == "regular":
            return set()
        return await self._attempts.may_be_named_later(unnamed, of_dead=pulled.occasion == "ring change")

    async def needed(self, references: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Filter out the references (key, back pointer) whose chunks are fully coded, and so need no copy (FRAG-5)."""
        if self.are_coded is None or not references:
            return references
        coded = await self.are_coded([(key[2:NAME_END], key[NAME_END:], back) for key, back in references])
        return [row for row, needless in zip(references, coded, strict=True) if not needless]

    async def _try_reference(
        self, key: bytes, back: bytes, pulled: Pulled, assumed: bool, is_named: bool
    ) -> None:
        """Call `write_reference`, and count the chunk as missing after any error but Full and ReadOnly. `assumed` means
        that its head was not looked up."""
        pulled.bytes += len(key) + len(back)
        name, pair = key[2:NAME_END], (back, key[NAME_END:])
        was_missing = name in self._missing
        try:
            await self.write_reference(key, back, pulled, is_named=is_named)
        except Full, ReadOnly:
            raise
        except AtollError as error:
            if assumed and await self._attempts.wanted([pair]) == [False]:
                is_named = False
                self._check_reference(key, back)
                if not was_missing:  # the rebuild of a fragment notes its own failure
                    self._missing.pop(name, None)
            if is_named:
                self._note_missing(name)
                pulled.missing += self._is_worth_waiting(error)
            elif self._is_awaited(error, pair[1]) and await self._of_open_uploads([pair], pulled):
                pulled.missing += 1
                pulled.awaited += 1
        else:
            if assumed:
                self.on_many()

    def _is_awaited(self, error: Exception, attempt: bytes) -> bool:
        """Like `_is_worth_waiting`, for a chunk that no head names yet."""
        return self._is_worth_waiting(error)

    def _is_worth_waiting(self, error: Exception) -> bool:
        """Whether a change of the ring should wait for a chunk whose fetch failed with this error."""
        return True

    def _note_missing(self, name: bytes) -> None:
        if len(self._missing) < MAX_MISSING or name[-NAME_BYTES:] in self._missing:
            self._missing[name[-NAME_BYTES:]] = self._env.now()

    def missing(self, within_s: float | None) -> int:
        """How many chunks a comparison failed to fetch when they were last requested; at most MAX_MISSING.

        Failures more than `within_s` ago are forgotten first; with None, none is. The caller passes the age of the last
        comparison with all living members, which has requested every chunk again that is still needed.
        """
        if within_s is not None:
            since_s = self._env.now() - within_s
            self._missing = {name: at_s for name, at_s in self._missing.items() if at_s >= since_s}
        return len(self._missing)

    async def is_wanted(self, key: bytes, back: bytes) -> bool | None:
        """True if a head names this reference's attempt, False if the attempt is known to be dead. Otherwise None, and
        the reference is passed to `check_reference`."""
        named = (await self._attempts.wanted([(back, key[NAME_END:])]))[0]
        if named:
            return True
        if self._attempts.known_dead(key[NAME_END:]):
            return False
        self._check_reference(key, back)
        return None

    async def dead_among(self, references: Sequence[tuple[bytes, bytes]]) -> set[bytes]:
        """Given references as (key, back pointer), return the keys of those whose attempts are proved dead now."""
        dead = await self._attempts.dead_among([(back, key[NAME_END:]) for key, back in references])
        return {key for key, back in references if (back, key[NAME_END:]) in dead}

    async def rebuild(self, name: bytes, attempt: bytes, back: bytes, *, bad_row: bool = False) -> bool:
        """Fetch a chunk that is quarantined or lost here, and return whether that succeeded. A fully coded chunk is not
        fetched (FRAG-5), unless it has a `bad_row`: the coder cannot read its length, and would never delete it.

        If no member holds the chunk, the garbage collector checks the reference: the others may have dropped it while
        this peer was away. Raises Unavailable, Full or ReadOnly.
        """
        key = self._store.key_of(name) + attempt
        if not bad_row and not await self.needed([(key, back)]):
            return False  # the coder deletes it
        try:
            await self.fetch_reference(key, back, Pulled())
        except Corrupt:
            self._check_reference(key, back)
            return False
        return True

    async def fetch_reference(
        self, key: bytes, back: bytes, pulled: Pulled, also: Sequence[str] = ()
    ) -> None:
        """Store this reference durably, and fetch its chunk if that is missing here. `also` are members besides the
        owners that may have the bytes. Adds to `pulled`. Raises Corrupt (no member holds the chunk), Unavailable, Full
        or ReadOnly."""
        ended = await self.write_reference(key, back, pulled, also)
        await pulled.unconfirmed.confirm()
        if error := ended.result():
            raise error

    async def write_reference(
        self, key: bytes, back: bytes, pulled: Pulled, also: Sequence[str] = (), *, is_named: bool = True
    ) -> Outcome:
        """Like `fetch_reference`, but return once the bytes are written, and leave the rest to `pulled.unconfirmed`.
        Unless `is_named`, the chunk's put may still be under way."""
        await pulled.unconfirmed.make_room()
        row_key = self._row_key(key)
        if row_key is None:
            raise Unavailable("the ring changed while a fragment was to be rebuilt; trying again")
        name, attempt = row_key[2 : self._store.name_end], key[NAME_END:]
        await self._store.warm([name], attempt, Lane.BACKGROUND)
        while name in self._in_flight:  # another worker is fetching it
            await asyncio.wait([self._in_flight[name]])
        outcome, store = self._env.future(), self._store
        kept_bytes = 0

        async def keep(lease: Lease, total: bytes) -> None:
            nonlocal kept_bytes
            kept_bytes, written = lease.length, self._env.future()
            is_lacking = not store.holds_or_awaits(name)  # a put in flight may have brought it meanwhile
            store.write(lease, name, attempt, back, written.set_result, outcome.set_result, sum=total)
            if refusal := await written:
                raise refusal
            self.fetched += 1
            pulled.chunks += is_lacking

        if not store.holds_or_awaits(name):
            in_flight = self._in_flight[name] = self._env.future()
            try:
                async with self._slots, self._throttle.bandwidth.turn():
                    sources: list[str] = []
                    began_s = self._env.now()
                    read_bytes = await self._fetch_bytes(name, attempt, back, also, keep, sources)
                    pulled.bytes += read_bytes
                    # A rebuild reads k fragments for one. Charge them all only while clients are busy.
                    await self._throttle.spend(read_bytes if self._throttle.busy() else kept_bytes)
                    await self._throttle.bandwidth.pay(read_bytes, sources, took_s=self._env.now() - began_s)
            except Corrupt:
                if is_named:
                    await self._note_lost(name, attempt, back)
                raise
            finally:
                del self._in_flight[name]
                in_flight.set_result(None)
        if not kept_bytes:
            store.settled(name, partial(store.refer, name, attempt, back, outcome.set_result))
        self._track(name, outcome, pulled)
        return outcome

    async def _note_lost(self, name: bytes, attempt: bytes, back: bytes) -> None:
        """Called when the members hold too little of a chunk to fetch it."""

    def _track(self, name: bytes, outcome: Outcome, pulled: Pulled) -> None:
        """Count a reference as lacking until it is durable (COPY-5)."""

        def ended(error: AtollError | None) -> None:
            self.restoring -= 1
            if error is None:
                self._missing.pop(name[-NAME_BYTES:], None)
                pulled.rows += 1
            elif not isinstance(error, Full | ReadOnly):
                self._note_missing(name)
                pulled.missing += 1

        self.restoring += 1
        pulled.unconfirmed.add(outcome, ended, partial(self._store.flush, lambda: None))

    def is_fetching(self, chunk: bytes) -> bool:
        """Whether the chunk with this name is being read for this dataset."""
        return any(name.endswith(chunk) for name in self._in_flight)

    async def _fetch_bytes(
        self, name: bytes, attempt: bytes, back: bytes, also: Sequence[str], keep: Keep, sources: list[str]
    ) -> int:
        """Pass the bytes to `keep`, unless they have arrived in another way. Return how many were read, and add the
        members that sent them to `sources`."""
        with await self._chunks.pull(name, also, sources) as lease:
            size = lease.length
            await keep(lease, b"")
        return size

    async def settle(self, key: bytes, pulled: Pulled) -> None:
        """Always raises Unavailable: a damaged reference cannot be settled. Scrub repairs it where it is stored."""
        raise Unavailable("a damaged reference to a chunk cannot be copied; scrub will repair it")


_ABSENT = b"absent"
