"""The chunk store: the chunks that one peer holds, and the references that keep them.

A chunk is an extent in a segment file, and a row that names the extent. Each reference to the chunk is another row,
which names the put attempt that needs the chunk. All bytes are stored with `ChunkStore.put` or `write`, whether they
come from this peer as the coordinator of a put, from another coordinator, or from a repair.
CHUNK-3 is in `damage`, CHUNK-4 in `get`.

FRAG-1  A second `ChunkStore` holds the fragments. Each has references of its own, and all rules below hold for it. So no
    answer of another peer is needed to keep a fragment.

CHUNK-1  A chunk's row commits only after its bytes are synced; the row decides existence.
CHUNK-2  If two puts store the same chunk on a peer, only one extent gets a row. While the first put commits, the second
    waits; then it adds its reference and releases its own extent. A callback that waits for this must not raise, or
    those behind it would never run.
CHUNK-5  An extent is released once: when its row has been replaced or deleted, durably. Threads see the new row before
    the event loop learns of it, and must not treat the extent as a stray meanwhile.
CHUNK-6  If a chunk is kept for an unreachable owner, the hint for that owner is in the same commit. The chunk
    is dropped only after the owner has confirmed that it holds the bytes and the reference.
CHUNK-7  The commit that deletes a chunk's row is queued only if, in the same turn of the event loop, no reference to
    the chunk exists or is being committed. Until the deletion is durable, puts of the chunk and new references to it
    wait, as in CHUNK-2. So a durable reference keeps the bytes of its chunk.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

from blake3 import blake3

from atoll.errors import AtollError, Corrupt, Full, NotFound, ReadOnly, Refused, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.lanes import Lane
from peer.replication import messages
from peer.replication.chunks.damage import Damage
from peer.replication.chunks.index import ChunkIndex
from peer.replication.chunks.index import Disk as Disk
from peer.replication.chunks.rows import (
    COPIES,
    FRAGMENTS,
    KEYS_END,
    LIVE,
    LOST,
    QUARANTINED,
    Tables,
    decode_chunk_row,
    decode_reference,
    encode_chunk_row,
    encode_reference,
)
from peer.replication.chunks.timings import TAKE_S
from peer.replication.chunks.unsynced import Ended, Unsynced, UnsyncedRecord
from peer.replication.env import Env, Reply, Ring, RowStore, Write, answer_later, warm_rows
from peer.replication.hints import Hints
from peer.replication.messages import ACK, BUSY, IS_FULL, READ_ONLY, Ack, Failed, Items, NoRoom, Refusal
from peer.storage.records import NAME_BYTES, Extent

WARM_S = 20.0
SMALL_BYTES = 256 * 1024
"""Chunks up to this size are sent in a message. For so few bytes a bulk transfer, with a thread at each end, would cost
more."""
FULL_MESSAGE = "its disk is full, except for space reserved for deletions"
_ATTEMPTS_END = b"\xff" * 32
"""Greater than every attempt, so that chunk key + _ATTEMPTS_END ends a scan of the chunk's references."""
LEEWAY, LEEWAY_TO_SHRINK = 0.5, 0.75
"""The share of the free-space floor that the coder may use (SEG-11). It is larger for a record that will replace a larger
one here: with a single limit, a peer could fill up with fragments that free space only elsewhere, and then never shrink.
The last quarter is reserved for the ballast."""

Append = Callable[..., None]
"""A function with the signature of `Disk.append`."""


class OtherEpoch(Refused):
    """The sender used an epoch that is not in force here. `tag` is that of the epoch in force."""

    def __init__(self, tag: int) -> None:
        super().__init__("it is in a newer epoch", code="StaleEpoch")
        self.tag = tag


def answer_to(error: AtollError | None) -> Ack | Refusal:
    return ACK if error is None else refusal_for(error)


def refusal_for(error: AtollError) -> Refusal:
    if isinstance(error, OtherEpoch):
        return messages.Stale(error.tag)
    if isinstance(error, Full):
        return NoRoom(IS_FULL)
    if isinstance(error, ReadOnly):
        return NoRoom(READ_ONLY)
    return Failed(error.code, str(error))


class ChunkStore(ChunkIndex):
    """The chunks of one peer. Methods take a chunk's name (`name`) or its row key (`chunk`), which is partition and name.

    All methods run on the event loop, except `find`, `touch`, and `put` or `write` with `append`, which any thread may call.

    `fragments` is a second instance on the same disk. For it a "chunk" is a fragment with its trailer, and a name has 34
    bytes (`peer.replication.fragments.names`).
    """

    def __init__(
        self, env: Env, rows: RowStore, disk: Disk, ring: Ring, pool: BufferPool, hints: Hints, tables: Tables = COPIES
    ) -> None:  # fmt: skip
        """`pool`: the buffers for receiving replicas."""
        super().__init__(rows, ring, tables)
        self.fragments: ChunkStore = (
            self if tables is FRAGMENTS else ChunkStore(env, rows, disk, ring, pool, hints, FRAGMENTS)
        )
        self._unsynced: Unsynced = (
            Unsynced(env, rows, disk.sync) if tables is FRAGMENTS else self.fragments._unsynced
        )
        self.hints = hints
        self.name_of = disk.name_of
        """`name_of(buffer, length, done)` computes the name of a payload without blocking the loop."""
        self.peek = disk.peek
        self.on_reference: list[Callable[[bytes], None]] = []
        """Called with the key of each new reference row (chunk key + attempt), once it is durable."""
        self.before_drop: list[Callable[[bytes], Callable[[], None]]] = []
        """Called with the key of a reference that counts as a copy (`references`) before its deletion is queued. Each
        returns the function to call once the deletion is durable."""
        self.damage = Damage(self, rows, disk)
        self._env = env
        self._disk = disk
        self._pool = pool
        self._referring: set[bytes] = set()
        """Keys of new reference rows that are being committed."""
        self._pending: Counter[bytes] = Counter()
        """The number of references that are being committed, by chunk key."""
        self._dropping: dict[bytes, list[Callable[[], None]]] = {}
        """Callbacks that wait for the deletion of a reference, by its key."""
        self._had_rows: bool | None = None

    # The earlier names of the methods of `damage`.
    quarantine, rewrite, adopt, lost, found_again, found_damaged = (
        property(attrgetter(f"damage.{name}"))
        for name in ("quarantine", "rewrite", "adopt", "lost", "found_again", "found_damaged")
    )

    def of(self, name: bytes) -> ChunkStore:
        """The store for a record's name: this one for a chunk, `fragments` for a fragment."""
        return self if len(name) == NAME_BYTES else self.fragments

    @property
    def congested(self) -> bool:
        """Whether so many commits are queued that requests should be turned away."""
        return self._rows.congested

    @property
    def roomy(self) -> bool:
        """Whether there is room for further rows."""
        return self._rows.roomy

    @property
    def holds_any(self) -> bool:
        """Whether any chunk has a row here, or is getting one. May raise like `find`."""
        return bool(self._committing) or self._has_written or self._rows.last(self.tables.chunks) is not None

    @property
    def in_use(self) -> bool:
        """Whether this store's tables may have a row. Only the first call reads, and may raise like `find`."""
        if self._had_rows is None:
            self._had_rows = self.holds_any or self._rows.last(self.tables.refs) is not None
        return self._had_rows or bool(self.changes or self._pending or self._committing) or self._has_written

    @property
    def _has_written(self) -> bool:
        return any(len(record.name) + 2 == self.name_end for record in self._unsynced)

    @property
    def late_writes(self) -> int:
        """How many copies and fragments were written under an earlier epoch, and may still get a row (WRITE-4)."""
        return sum(record.tag != self._ring.tag for record in self._unsynced)

    # --- storing a chunk

    def put(
        self, lease: Lease, name: bytes, attempt: bytes, back: bytes, done: Ended, *, instead_of: str = "",
        tag: int | None = None, written: Callable[[], None] = lambda: None, append: Append | None = None,
        sum: bytes = b"", by_coder: bool = False,
    ) -> None:  # fmt: skip
        """Take over `lease` and store its data, whose BLAKE3 is `name`, as a chunk with a reference to it.

        1. The bytes are appended to a segment, as an extent of their own, and synced.
        2. The chunk's row, which names the extent, and the reference row commit in one transaction (CHUNK-1). If this
           peer had the chunk already, only the reference is added, and the extent is released (CHUNK-2).
        3. `done(None)` is called when both are durable, or `done(error)` if nothing was stored; then the extent is
           released. Errors: Full, ReadOnly, Unavailable, OtherEpoch, or Corrupt if this peer's rows cannot be read.

        The lease ends, and `written` is called, when the bytes have been written or writing them has failed; the commit
        does not need them. There is no deadline, and a put cannot be cancelled.

        The reference consists of `attempt`, which identifies a put of an object, and `back`, the row key of the head
        that will name the attempt. `instead_of` is the owner for which this peer keeps the chunk (CHUNK-6). With `tag`,
        the chunk is refused if that epoch is no longer in force when the bytes are synced. `append` replaces
        `Disk.append`, for a thread that writes the bytes itself.

        A fragment's data ends with its trailer, and `sum` is its checksum. `by_coder` lets the write use part of the
        free-space floor (LEEWAY).
        """
        append = self._appender(name, sum, append, by_coder)

        def appended(_: Lease, result: Extent | AtollError) -> None:
            if isinstance(result, AtollError):
                done(result)
            elif tag is not None and tag != self._ring.tag:
                self._disk.abandon(result)
                done(OtherEpoch(self._ring.tag))
            else:
                self.commit(name, result, attempt, back, done, instead_of)
            written()

        append(lease.buffer, lease.length, name + sum, lease.until(appended))

    def write(
        self,
        lease: Lease,
        name: bytes,
        attempt: bytes,
        back: bytes,
        written: Ended,
        done: Ended = lambda error: None,
        *,
        instead_of: str = "",
        tag: int | None = None,
        append: Append | None = None,
        sum: bytes = b"",
        by_coder: bool = False,
    ) -> None:
        """Like `put`, but the sync and the commit are left to a flush (`unsynced`).

        `written` gets None when the lease has ended and the bytes are written, which promises nothing (WRITE-1), or the
        error if they are refused. Only then is `tag` checked. `done` follows in either case, as for `put`.
        """
        append = self._appender(name, sum, append, by_coder)

        def appended(lease: Lease, result: Extent | AtollError) -> None:
            lease.release()
            if isinstance(result, AtollError):
                written(result)
                return done(result)
            in_force = self._ring.tag
            refusal = (
                self._no_room(instead_of, result.length) if tag in (None, in_force) else OtherEpoch(in_force)
            )
            if refusal is None:
                commit = partial(self.commit, name, result, attempt, back, instead_of=instead_of)
                record = UnsyncedRecord(name, attempt, result, in_force, commit, done)
                return self._unsynced.add(record, partial(written, None))
            self._disk.abandon(result)
            written(refusal)
            return done(refusal)

        append(lease.buffer, lease.length, name + sum, lease.until(appended), sync=False)

    def flush(self, done: Callable[[], None], attempt: bytes = b"") -> None:
        """Sync and commit the copies and fragments that `write` has stored. See `Unsynced.flush`."""
        self._unsynced.flush(done, attempt)

    def _appender(self, name: bytes, sum: bytes, append: Append | None, by_coder: bool) -> Append:
        assert len(name) + 2 == self.name_end and bool(sum) == (self.tables is FRAGMENTS), "the other store's"
        append = append or self._disk.append
        if by_coder:
            return partial(append, leeway=LEEWAY_TO_SHRINK if self._holds_larger(name) else LEEWAY)
        return append

    def _holds_larger(self, name: bytes) -> bool:
        """Whether `name` is that of a fragment, and this peer has its chunk as a copy, or a fragment of a lower k."""
        if self.tables is FRAGMENTS:
            chunk = name[-NAME_BYTES:]
            with contextlib.suppress(Corrupt, Unavailable):  # the commit reports it
                copy = self._rows.get(COPIES.chunks, self.key_of(chunk))
                return copy is not None or any(k < name[0] for k, _ in self.fragments_of(chunk))
        return False

    def commit(
        self, name: bytes, extent: Extent, attempt: bytes, back: bytes, done: Ended, instead_of: str = ""
    ) -> None:  # fmt: skip
        """The second half of `put`: commit the chunk's row, which names the synced `extent`, and the reference
        (`attempt`, `back`). With `instead_of`, a hint for that owner is in the same commit. `done` gets None or the
        error. The extent is released after an error, and if this peer has the chunk already. Raises only if the row
        store is closing or has failed for good."""
        if name in self._committing:
            self._committing[name].append(lambda: self.commit(name, extent, attempt, back, done, instead_of))
            return
        key = self.key_of(name)
        refused: AtollError | None = self._no_room(instead_of, extent.length)
        try:
            (state, old_extent), is_new = self.state_of(name), self._is_new(key + attempt)
            if state not in (0, LIVE):
                self.announce_change(key)
            writes: list[Any] = [] if state == LIVE else self.writes_beside(extent)
        except (Corrupt, Unavailable) as error:
            refused = error
        if refused is not None:
            self._disk.abandon(extent)
            return done(refused)
        duplicate = state == LIVE
        if not duplicate:
            writes.append((self.tables.chunks, key, encode_chunk_row(key, LIVE, extent)))
            self.lock(name, old_extent if state == QUARANTINED else None)

        def committed(error: AtollError | None) -> None:
            if not duplicate:
                if error is None:
                    self._disk.named(extent)
                    self.held_bytes += extent.length
                    if state:
                        self.damaged -= 1
                        self.note_change(key)
                    if state == QUARANTINED and old_extent is not None:
                        self._release(old_extent)
                else:
                    self._disk.abandon(extent)
                self.unlock(name)
            done(error)

        self._refer(key + attempt, back, writes, is_new, committed, instead_of, extent.length)
        if duplicate:  # only one extent gets a row (CHUNK-2)
            self.counts["duplicates"] += 1
            self._disk.abandon(extent)
        else:
            self.counts["stored"] += 1

    def refer(self, name: bytes, attempt: bytes, back: bytes, done: Ended, instead_of: str = "") -> None:
        """Add a reference to a chunk that this peer holds. Calls `done(None)` when it is durable, or `done(error)`:
        NotFound if the peer does not hold the bytes, Full, ReadOnly, Unavailable, or Corrupt if the rows cannot be
        read. Raises only if the row store is closing or has failed for good. `back` is the row key of the head that will
        name `attempt`. With `instead_of`, a hint for that owner is in the same commit."""
        if name in self._committing:
            self._committing[name].append(lambda: self.refer(name, attempt, back, done, instead_of))
            return
        key = self.key_of(name) + attempt
        try:
            extent, is_new = self.find(name), self._is_new(key)
        except (Corrupt, Unavailable) as error:
            return done(error)
        if extent is None:
            return done(NotFound("it does not hold the chunk"))
        if no_room := self._no_room(instead_of, extent.length):
            return done(no_room)
        return self._refer(key, back, [], is_new, done, instead_of, extent.length)

    def refer_all(
        self, names: Sequence[bytes], attempt: bytes, back: bytes, done: Callable[[list[bool] | AtollError], None]
    ) -> None:  # fmt: skip
        """Add a reference (`attempt`, `back`) to each of these chunks that this peer holds, in one commit. `done` gets
        an error, or a list that says for each chunk whether this peer holds it and so has added the reference. Raises
        only if the row store is closing or has failed for good."""
        for name in names:
            if name in self._committing:
                self._committing[name].append(lambda: self.refer_all(names, attempt, back, done))
                return
        try:
            held = [self.find(name) is not None for name in names]
            keys = [self.key_of(name) + attempt for name, is_held in zip(names, held, strict=True) if is_held]
            references = {key: self._is_new(key) for key in keys}
        except (Corrupt, Unavailable) as error:
            return done(error)
        if not references:
            return done(held)
        if no_room := self._no_room("", 0):
            return done(no_room)
        self.counts["referenced"] += len(references)
        backs = dict.fromkeys(references, back)
        return self._add(references, backs, [], lambda error: done(held if error is None else error))

    def confirm(
        self, references: Sequence[tuple[bytes, bytes, bytes]], done: Callable[[list[bool] | AtollError], None]
    ) -> None:  # fmt: skip
        """Like `refer_all`, for (name, attempt, back) triples. References that are durable already are not written again,
        so confirming them needs no room and no commit."""
        keys = [self.key_of(name) + attempt for name, attempt, _ in references]
        for key in keys:
            waiting = self._committing.get(key[2 : self.name_end], self._dropping.get(key))
            if waiting is not None:
                return waiting.append(lambda: self.confirm(references, done))
        try:
            held = [self.find(name) is not None for name, _, _ in references]
            backs = {
                key: back
                for key, (_, _, back), is_held in zip(keys, references, held, strict=True)
                if is_held and (key in self._referring or self.back_of(key) is None)
            }
            new = {key: self._is_new(key) for key in backs}
        except (Corrupt, Unavailable) as error:
            return done(error)
        if not backs:
            return done(held)
        if no_room := self._no_room("", 0):
            return done(no_room)
        self.counts["referenced"] += len(backs)
        return self._add(new, backs, [], lambda error: done(held if error is None else error))

    def _refer(
        self, key: bytes, back: bytes, writes: list[Write], is_new: bool, done: Ended, instead_of: str, size: int
    ) -> None:  # fmt: skip
        """Commit the reference row `key` together with `writes` and, for `instead_of`, a hint about `size` bytes."""
        if not instead_of:
            return self._add({key: is_new}, {key: back}, writes, done)
        hint, hinted = self.hints.write_of(instead_of, key, size, back)

        def committed(error: AtollError | None) -> None:
            hinted(error)
            done(error)

        return self._add({key: is_new}, {key: back}, [*writes, hint], committed)

    def _add(
        self, references: Mapping[bytes, bool], backs: Mapping[bytes, bytes], writes: list[Write], done: Ended
    ) -> None:
        """Commit reference rows together with `writes`. `references` maps each row key to whether the row is new."""
        for key, is_new in references.items():
            if is_new:
                self._referring.add(key)
            self._pending[key[: self.name_end]] += 1
        revived = [key for key, is_new in references.items() if not is_new and key in self._dropping]

        def committed(error: AtollError | None) -> None:
            self.changes += 1
            for key in revived:  # it seemed to exist, but was deleted first
                self.note_change(key[: self.name_end])
            for key, is_new in references.items():
                chunk = key[: self.name_end]
                self._pending[chunk] -= 1
                if not self._pending[chunk]:
                    del self._pending[chunk]
                if is_new:
                    self._referring.discard(key)
                    if error is None:
                        for on_reference in self.on_reference:
                            on_reference(key)
                if error is None:
                    self.note_touch(chunk, is_new)
                    self.note_write(self.tables.refs, key)
            done(error)

        rows: list[Write] = [(self.tables.refs, key, encode_reference(key, backs[key])) for key in references]
        self._rows.commit([*rows, *writes], committed)

    def _is_new(self, reference: bytes) -> bool:
        return reference not in self._referring and self._rows.get(self.tables.refs, reference) is None

    def _no_room(self, instead_of: str, size: int) -> Full | None:
        """Return an error if there is no room for another row, or to keep `size` more bytes for the owner `instead_of`."""
        if not self._rows.roomy:
            return Full(FULL_MESSAGE)
        if instead_of and not self.hints.room_for(instead_of, size):
            return Full(f"it already keeps as much as allowed for {instead_of}")
        return None

    # --- messages from other coordinators

    def on_store(self, message: messages.StoreChunk, reply: Reply[Ack]) -> None:
        """Store a small chunk, and answer once bytes and reference are durable, or written if that is asked."""
        if self._rows.congested:
            return reply(NoRoom(BUSY))
        if len(message.data) > SMALL_BYTES or blake3(message.data).digest() != message.name:
            return reply(Failed("Corrupt", "the received bytes do not match the chunk's name"))
        if lease := self._pool.try_take():
            with lease:
                return self._put_small(lease, message, reply)
        answer_later(self._env, partial(self._store_later, message), reply, "store a chunk")
        return None

    async def _store_later(self, message: messages.StoreChunk, reply: Reply[Ack]) -> None:
        try:
            lease = await self._pool.take(TAKE_S)
        except AtollError as error:
            return reply(Failed(error.code, str(error)))
        with lease:
            return self._put_small(lease, message, reply)

    def _put_small(self, lease: Lease, message: messages.StoreChunk, reply: Reply[Ack]) -> None:
        name, attempt, back, instead_of = message.name, message.attempt, message.back, message.instead_of

        def done(error: AtollError | None) -> None:
            reply(answer_to(error))

        lease.fill(message.data)
        store = self.write if message.unconfirmed else self.put
        store(lease, name, attempt, back, done, instead_of=instead_of, tag=message.tag)

    def on_add_ref(self, message: messages.AddRef, reply: Reply[Ack]) -> None:
        """Add a reference if this peer holds the bytes, and answer once it is durable."""
        if self._rows.congested:
            return reply(NoRoom(BUSY))

        def done(error: AtollError | None) -> None:
            reply(messages.Missing() if isinstance(error, NotFound) else answer_to(error))

        return self.refer(message.name, message.attempt, message.back, done, message.instead_of)

    def on_add_refs(self, message: messages.AddRefs, reply: Reply[Items[bool]]) -> None:
        """Add references to the chunks that this peer holds, and answer once they are durable."""
        if self._rows.congested:
            return reply(NoRoom(BUSY))

        def done(result: list[bool] | AtollError) -> None:
            reply(refusal_for(result) if isinstance(result, AtollError) else Items(result))

        return self.refer_all(message.names, message.attempt, message.back, done)

    # --- reading

    def touch(self, name: bytes, attempt: bytes = b"") -> None:
        """Read the rows of a chunk's copy and fragments, and their references for `attempt`, into the cache. May run in a
        thread, so it changes nothing (COLD-2). In the fragment store it reads only the rows of the named fragment."""
        key = self.key_of(name)
        self._rows.get(self.tables.chunks, key)
        if attempt:
            self._rows.get(self.tables.refs, key + attempt)
        for fragment_key in self.in_seats(key) if self.tables is COPIES else ():
            self.fragments.touch(fragment_key[2:], attempt)

    def touch_all(self, names: Sequence[bytes], attempt: bytes) -> None:
        for name in names:
            self.touch(name, attempt)

    @property
    def cold(self) -> bool:
        """Whether rows should be fetched before the loop reads them."""
        return self._rows.cache.cold

    async def warm(self, names: Sequence[bytes], attempt: bytes = b"", lane: Lane = Lane.KEY) -> None:
        """Have a thread `touch` these chunks, if the rows are cold. Raises Unavailable, at the latest after WARM_S."""
        if self.cold:
            try:
                async with asyncio.timeout(WARM_S):
                    await warm_rows(self._env, self._rows, partial(self.touch_all, names, attempt), lane)
            except TimeoutError:
                raise Unavailable(
                    f"this peer's disk did not answer within {WARM_S:g} s; try another peer"
                ) from None

    def fragments_of(self, name: bytes) -> list[tuple[int, int]]:
        """(k, index) of each fragment of a chunk that this peer holds, in any seat. May raise like `find`."""
        seats = self._seats(FRAGMENTS.chunks, self.key_of(name)[:2])
        return [(seat[0], seat[1]) for seat in seats if self.fragments.find(seat + name) is not None]

    def in_seats(self, key: bytes) -> list[bytes]:
        """Convert the key of a chunk or reference to fragment keys, one for each seat of its partition in which this peer
        has references. May raise like `find`."""
        seats = self._seats(FRAGMENTS.refs, key[:2]) if self.fragments.in_use else ()
        return [key[:2] + seat + key[2:] for seat in seats]

    def _seats(self, table: str, partition: bytes) -> Iterator[bytes]:
        start = partition
        while page := self._rows.scan(table, start, partition + b"\xff", 1):  # once for each seat
            seat = page[0][0][2:4]
            yield seat
            start = max(partition + seat + KEYS_END, page[0][0]) + b"\0"

    def names(self, name: bytes, extent: Extent) -> bool:
        """Whether the row of a chunk or fragment names this record (FRAG-8). A row that marks it as lost does not, and a
        damaged row is assumed to. A record counts as named until it is released (CHUNK-5). Any thread may call this. May
        raise like `find`."""
        store, key = self.of(name), self.key_of(name)
        # Read the row before `_releasing`, which is set before the commit and cleared after the release.
        row = self._rows.get(store.tables.chunks, key)
        if store._releasing.get(name) == extent:
            return True
        if row is None:
            return False
        try:
            state, named = decode_chunk_row(key, row)
        except Corrupt:
            return True
        return state != LOST and named == extent

    def read(
        self, name: bytes, lease: Lease, done: Callable[[Lease, int | AtollError], None], *, verify: bool = True,
        wanted: range | None = None,
    ) -> None:  # fmt: skip
        """Read a chunk into the lease's buffer and verify it. `done` gets the lease back, with the chunk's length or
        NotFound, Unavailable or Corrupt. A damaged chunk is quarantined, unless its row cannot be read again. Without
        `verify`, the caller must check a fragment's bytes. With `wanted`, the caller may use only these bytes, and a
        fragment's trailer."""
        if not self.cold:
            return self._read(name, lease, done, verify, wanted)

        def fetched(lease: Lease, error: AtollError | None) -> None:
            self._read(name, lease, done, verify, wanted) if error is None else done(lease, error)

        return self._rows.cache.fetch(partial(self.find, name), Lane.KEY, lease.until(fetched))

    def _read(
        self, name: bytes, lease: Lease, done: Callable[[Lease, int | AtollError], None], verify: bool,
        wanted: range | None,
    ) -> None:  # fmt: skip
        try:
            extent = self.find(name)
        except (Corrupt, Unavailable) as error:
            return done(lease, error)
        if extent is None:
            return done(lease, NotFound("this peer does not hold the chunk"))

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, NotFound | Corrupt):  # a record that is punched already reads as damaged
                try:
                    moved = self.find(name) not in (None, extent)
                except (Corrupt, Unavailable) as error:
                    return done(lease, error if isinstance(result, NotFound) else result)
                if moved:  # since its row was read, so read it again
                    return self.read(name, lease, done, verify=verify, wanted=wanted)
            if isinstance(result, Corrupt):
                with contextlib.suppress(Corrupt, Unavailable):  # the next read, or scrub, tries again
                    self.damage.quarantine(name, extent)
            return done(lease, result)

        if wanted is not None:
            return self._disk.read_range(extent, name, lease.buffer, lease.until(read), wanted)
        disk_read = self._disk.read if verify else self._disk.read_unverified
        return disk_read(extent, name, lease.buffer, lease.until(read))

    def holds_or_awaits(self, name: bytes) -> bool:
        """Whether the chunk is here, or is written and awaits a flush. May raise like `find`."""
        return self.find(name) is not None or any(record.name == name for record in self._unsynced)

    def settled(self, name: bytes, then: Callable[[], None]) -> None:
        """Call `then` once this chunk's row has no commit in flight or waiting for a flush, which may be at once."""
        if name in self._committing:
            self._committing[name].append(then)
        else:
            self._unsynced.after(lambda record: record.name == name, then)

    # --- references

    def references(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bool]]:
        """Up to `limit` reference rows with start <= key < end, each as (key, whether it counts as a copy). A row does
        not count if its commit has not been reported yet, if it is damaged, or if this peer lacks the chunk's bytes.
        Raises Corrupt or Unavailable if the rows cannot be read."""
        page, name_end = self._rows.scan(self.tables.refs, start, end, limit), self.name_end
        live = self._live(list(dict.fromkeys(key[:name_end] for key, _ in page)))
        return [
            (key, key[:name_end] in live and key not in self._referring and _back(key, row) is not None)
            for key, row in page
        ]

    def back_of(self, key: bytes) -> bytes | None:
        """The back pointer of a reference, given its key; None if the row does not exist or is damaged."""
        row = self._rows.get(self.tables.refs, key)
        return None if row is None else _back(key, row)

    def references_of(self, chunk: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """Up to `limit` durable references to a chunk, each as (attempt, back pointer). The back pointer is None if the
        row is damaged."""
        rows = self._rows.scan(self.tables.refs, chunk, chunk + _ATTEMPTS_END, limit)
        return [(key[self.name_end :], _back(key, row)) for key, row in rows]

    def referenced(self, chunk: bytes) -> bool:
        """Whether a chunk has to be kept: there is a reference to it, or a commit about it is under way."""
        return (
            chunk in self._pending
            or chunk[2:] in self._committing
            or bool(self._rows.scan(self.tables.refs, chunk, chunk + _ATTEMPTS_END, 1))
        )

    def needs_no_copy(self, chunk: bytes, attempts: Sequence[bytes]) -> bool:
        """Whether there is nothing to copy from another peer that holds this chunk. `attempts`: those of the other
        peer's references to the chunk. True if this peer holds the bytes and all these references, or if neither peer
        has a reference to the chunk."""
        if not attempts and not self.referenced(chunk):
            return True
        return self.find(chunk[2:]) is not None and all(self.back_of(chunk + a) is not None for a in attempts)

    async def are_durable(self, references: Sequence[tuple[bytes, bytes]]) -> list[bool]:
        """Return for each (record name, attempt) whether both bytes and reference have rows. May raise like `find`."""

        def read() -> list[bool]:
            return [self.of(name)._is_durable(name, attempt) for name, attempt in references]

        await warm_rows(self._env, self._rows, read, Lane.KEY)
        return read()

    def _is_durable(self, name: bytes, attempt: bytes) -> bool:
        """Rows do not count while a commit is under way that may delete them."""
        chunk = self.key_of(name)
        is_changing = name in self._committing or chunk + attempt in self._dropping
        return self.needs_no_copy(chunk, [attempt]) and not is_changing

    # --- removing

    def drop(self, keys: Sequence[bytes], done: Ended) -> None:
        """Delete reference rows, given their keys. `done` is called when that is durable or has failed. The chunks
        themselves stay. Raises Corrupt or Unavailable, without calling `done`, if the rows cannot be read."""
        existing = {key: row for key in keys if (row := self._rows.get(self.tables.refs, key)) is not None}
        if not existing:
            return done(None)
        on_dropped = {key: self._prepare_drop(key, row) for key, row in existing.items()}

        def committed(error: AtollError | None) -> None:
            if error is None:
                self.changes += 1
                self.counts["dropped"] += len(existing)
                for key in existing:
                    on_dropped[key]()
                for chunk in dict.fromkeys(key[: self.name_end] for key in existing):
                    self.note_touch(chunk, False)
                    self.note_write(self.tables.chunks, chunk)
            for resume in [resume for key in existing for resume in self._dropping.pop(key, ())]:
                resume()
            done(error)

        self._rows.commit([(self.tables.refs, key, None) for key in existing], committed)
        for key in existing:
            self._dropping.setdefault(key, [])
        return None

    def is_disk_cold(self) -> bool:
        return self._disk.is_cold

    def _prepare_drop(self, key: bytes, row: bytes) -> Callable[[], None]:
        """Return the function to call once the deletion of this reference, which is about to be queued, is durable."""
        counts = _back(key, row) is not None and self.find(key[2 : self.name_end]) is not None
        if not counts or key in self._dropping:
            return partial(self.note_change, key[: self.name_end])
        callbacks = [listener(key) for listener in self.before_drop]

        def dropped() -> None:
            for callback in callbacks:
                callback()

        return dropped

    def remove(
        self, chunk: bytes, done: Callable[[int | None], None], references: Sequence[bytes] | None = None
    ) -> None:
        """Delete a chunk and release its extent. `done` gets the number of bytes that were released, 0 for a
        lost chunk or a damaged row. It gets None if nothing was deleted: the chunk has no row, it has to stay, or the
        commit failed. Raises Corrupt or Unavailable, without calling `done`, if the rows cannot be read.

        The chunk stays while a commit about it is under way (CHUNK-7). Without `references`, it also stays if it has
        any reference. `references` is for a peer that no longer owns the chunk: the attempts whose references all
        present owners are known to hold. They are deleted with the chunk, which stays if it has any other reference.
        """
        if self._rows.get(self.tables.chunks, chunk) is None:
            return done(None)
        state, extent = self.state_of(chunk[2:])  # unknown if the row is damaged: scrub finds the bytes
        writes: list[Any] = [(self.tables.chunks, chunk, None)]
        if references is None:
            if self.referenced(chunk):
                return done(None)
        else:
            held = [attempt for attempt, _ in self.references_of(chunk, len(references) + 1)]
            if chunk in self._pending or chunk[2:] in self._committing or not set(held) <= set(references):
                return done(None)
            writes += [(self.tables.refs, chunk + attempt, None) for attempt in held]
        return self._remove(chunk, state, extent, writes, done)

    def drop_delivered(self, reference: bytes) -> None:
        """Delete a reference that was kept for another owner, and the chunk if this was the last reference to it here
        (CHUNK-6, CHUNK-7). If the commit fails or the rows cannot be read, both stay, as garbage. Never raises."""
        name, chunk = reference[2 : self.name_end], reference[: self.name_end]
        if name in self._committing:
            self._committing[name].append(lambda: self.drop_delivered(reference))
            return
        with contextlib.suppress(Corrupt, Unavailable):
            others = [attempt for attempt, _ in self.references_of(chunk, 2) if chunk + attempt != reference]
            if others or chunk in self._pending:
                return self.drop([reference], lambda error: None)
            state, extent = self.state_of(name)
            writes: list[Any] = [(self.tables.refs, reference, None), (self.tables.chunks, chunk, None)]
            return self._remove(chunk, state, extent, writes, lambda size: None)

    def _remove(
        self, chunk: bytes, state: int, extent: Extent | None, writes: list[Any], done: Callable[[int | None], None]
    ) -> None:  # fmt: skip
        """Commit `writes`, which must delete the chunk's row, then release the extent. See `remove` for `done`."""
        name = chunk[2:]
        self.announce_change(chunk)
        self.lock(name, extent)

        def committed(error: AtollError | None) -> None:
            freed = extent.record_bytes if extent is not None and state != LOST else 0
            if error is None:
                self.damaged -= state in (QUARANTINED, LOST)
                self.counts["removed"] += 1
                self.counts["removed_bytes"] += freed
                self.note_write(self.tables.chunks, chunk)
                if extent is not None and freed:
                    self._release(extent)
                if len(writes) > 1:  # references were deleted with it
                    self.note_change(chunk)
            self.unlock(name)
            done(freed if error is None else None)

        self._rows.commit(writes, committed)

    def _release(self, extent: Extent) -> None:
        self._disk.unnamed(extent)  # only now that its row is durably gone (CHUNK-5)
        self.held_bytes -= extent.length


def _back(key: bytes, row: bytes) -> bytes | None:
    try:
        return decode_reference(key, row)
    except Corrupt:
        return None
