"""Deletes orphans: chunks on this peer that have no reference, or that this peer no longer owns (GARBAGE-2).

Before a chunk is deleted, its other owners are asked. An owner may know references that this peer lacks.

FRAG-10  A fragment is an orphan only if it has no reference; a misplaced one with references is left to the coder. It is
    deleted when k holders, and every live one, know no reference to its chunk. Unless it is in its seat and has just lost
    its last reference, every live member must know none: after an adoption only former holders may know them.
"""

import asyncio
import heapq
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any

from atoll.errors import AtollError
from peer.replication import messages
from peer.replication.chunks.rows import COPIES, chunk_partition, copy_key
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Cluster, Env, Reply, RowStore, durable, read_rows
from peer.replication.garbage.attempt_state import AttemptStates, Pair, ask_for_each
from peer.replication.hints import Hints
from peer.replication.messages import Backs, Items, Request, T
from ring.epoch import Epoch

CHUNKS_PER_STEP = 64
MAX_REFERENCES = 1_000
"""Limits the references to one chunk that owners compare in one message."""
MAX_ORPHANS = 100_000
EXTRA_DUE = 1_000
"""A full queue still takes this many chunks that are due at once, because status reports a damaged one until it is gone."""
MAX_OFFERED = 1_000
"""An owner with this many waiting hints is offered no further chunk."""
RETRY_S = 30.0
ASK_S = 5.0

Sets = tuple[tuple[str, ...], ...]


def live_sets(epoch: Epoch, key: bytes) -> Sets:
    """The sets of owners for a chunk's key: the present owners and, in a joint epoch, the previous ones."""
    tables = (epoch.table,) if epoch.previous is None else (epoch.table, epoch.previous)
    return tuple(table.owners(chunk_partition(key)) for table in tables)


def holders_of(epoch: Epoch, key: bytes) -> set[str]:
    """The members that have a seat in the partition of this row key."""
    return set(epoch.holders(chunk_partition(key)))


def recipients_of(epoch: Epoch, key: bytes) -> set[str]:
    """The members to which a dead reference with this row key is reported: the owners and holders of its chunk."""
    return holders_of(epoch, key).union(*live_sets(epoch, key))


def references_in_both(store: ChunkStore, chunk: bytes) -> list[tuple[bytes, bytes | None]]:
    """Like `ChunkStore.references_of`, for a chunk's copy and all its fragments on this peer."""
    backs = dict(store.references_of(chunk, MAX_REFERENCES))
    for key in store.in_seats(chunk):
        for attempt, back in store.fragments.references_of(key, MAX_REFERENCES):
            backs[attempt] = backs.get(attempt) or back
    return list(backs.items())[:MAX_REFERENCES]


class Orphans:
    """A bounded queue of chunks that may be orphans. Each is checked when it is due, and deleted if it is one. `drop` tries
    to delete references on all owners. `check_reference` has the garbage collector check whether one is still needed."""

    def __init__(
        self, env: Env, rows: RowStore, cluster: Cluster, store: ChunkStore, states: AttemptStates,
        drop: Callable[[Sequence[bytes]], Awaitable[None]], check_reference: Callable[[bytes, bytes], None],
        hints: Hints | None = None,
    ) -> None:  # fmt: skip
        self._env = env
        self._rows = rows
        self._cluster = cluster
        self._store = store
        self._states = states
        self._drop = drop
        self._check_reference = check_reference
        self._hints = hints
        self._due: list[tuple[float, bytes]] = []  # a heap: (when to check, chunk)
        self._queued: dict[bytes, float] = {}  # chunk -> when to check it; the heap may say earlier
        self._sizes: dict[bytes, int] = {}  # of the queued chunks that will probably be deleted
        self.waiting_bytes = 0
        """The sum of these sizes."""
        self.counts = {"removed": 0, "removed_bytes": 0, "kept": 0, "forgotten": 0}

    def __len__(self) -> int:
        return len(self._queued)

    def __contains__(self, chunk: bytes) -> bool:
        return chunk in self._queued

    def hasten(self, within_s: float) -> None:
        """Make all queued chunks due within this time."""
        latest_s = self._env.now() + within_s
        self._queued = {chunk: min(due_s, latest_s) for chunk, due_s in self._queued.items()}
        self._due = sorted((due_s, chunk) for chunk, due_s in self._queued.items())

    def add(self, chunk: bytes, after_s: float) -> None:
        """Queue a chunk's key for a check in `after_s` seconds. If it is queued already, the later time counts, except that
        0, which is for lost or damaged chunks, always makes it due at once."""
        due_s = self._env.now() + after_s
        queued_s = self._queued.get(chunk)
        if queued_s is None:
            if len(self._queued) - (0 if after_s else EXTRA_DUE) >= MAX_ORPHANS:
                self.counts["forgotten"] += 1  # the walk finds it
                return
        elif after_s > 0.0 or due_s >= queued_s:
            self._queued[chunk] = max(due_s, queued_s)
            return
        heapq.heappush(self._due, (due_s, chunk))
        self._queued[chunk] = due_s

    def expect(self, chunk: bytes, size: int) -> None:
        """Set how many bytes the check of a queued chunk is expected to free. This only changes `waiting_bytes`."""
        self.waiting_bytes -= self._sizes.pop(chunk, 0)
        if size and chunk in self._queued:
            self._sizes[chunk] = size
            self.waiting_bytes += size

    def due_s(self) -> float:
        """When to call `step` next, on the monotonic clock; infinite if nothing is queued."""
        return self._due[0][0] if self._due else math.inf

    def owns(self, chunk: bytes) -> bool:
        """Whether this peer is an owner of the chunk, given its key. In a joint epoch old owners count, too."""
        return any(self._cluster.me in owners for owners in live_sets(self._cluster.epoch, chunk))

    async def step(self) -> tuple[int, int]:
        """Check up to CHUNKS_PER_STEP due chunks, and delete the orphans among them. A chunk is queued
        again if too few owners confirm that it may be deleted. Returns (chunks checked, bytes deleted)."""
        chunks: list[bytes] = []
        now = self._env.now()
        while self._due and self._due[0][0] <= now and len(chunks) < CHUNKS_PER_STEP:
            _, chunk = heapq.heappop(self._due)
            due_s = self._queued.get(chunk)
            if due_s is None:
                continue  # it was checked already, because an earlier time was set
            if due_s > now:  # it was postponed
                heapq.heappush(self._due, (due_s, chunk))
                continue
            del self._queued[chunk]
            chunks.append(chunk)
        if not chunks:
            return 0, 0
        try:
            return await self._check(chunks)
        finally:
            for chunk in chunks:
                if chunk not in self._queued:
                    self.expect(chunk, 0)

    async def _check(self, chunks: list[bytes]) -> tuple[int, int]:
        chunks = await read_rows(self._env, self._rows, partial(self._with_rows, chunks))
        mine = [chunk for chunk in chunks if self.owns(chunk)]
        tag = self._cluster.tag
        unreferenced = [chunk for chunk in mine if not self._store.referenced(chunk)]
        useless = [chunk for chunk in unreferenced if self._is_useless(chunk)]
        unnamed = await self._unreferenced([key for key in unreferenced if key not in useless])
        size = await self._remove_all(tag, dict.fromkeys([*useless, *unnamed]))
        foreign = [chunk for chunk in chunks if chunk not in mine]
        size += await self._remove_all(tag, await self._held_by_owners(foreign))
        return len(chunks), size

    async def _remove_all(self, tag: int, chunks: Mapping[bytes, Sequence[bytes] | None]) -> int:
        """Remove the chunks concurrently, so that they share commits."""
        removals = [self._env.spawn(self._remove(tag, *item), "remove an orphan") for item in chunks.items()]
        return sum(await asyncio.gather(*removals))

    def _with_rows(self, chunks: list[bytes]) -> list[bytes]:
        """Return the chunks that have a row, and prefetch their references, which the step needs next."""
        existing = [chunk for chunk in chunks if self._rows.get(self._store.tables.chunks, chunk) is not None]
        for chunk in existing:
            self._store.referenced(chunk)
        return existing

    def _is_useless(self, chunk: bytes) -> bool:
        """Whether an unreferenced row has no good bytes and may be misplaced. It could neither take a reference from other
        owners nor be repaired."""
        coded = self._store.tables is not COPIES or self._cluster.epoch.seats is not None
        return coded and self._store.find(chunk[2:]) is None

    async def _remove(self, tag: int, chunk: bytes, references: Sequence[bytes] | None = None) -> int:
        """Delete a chunk that was found to be an orphan under the epoch `tag`, and return the number of bytes freed.

        See `ChunkStore.remove` for `references`. If that list is full there may be more, so only the listed references are
        deleted, and the chunk is queued again.
        """
        if self._cluster.tag != tag:
            self.add(chunk, RETRY_S)
            return 0
        if references is not None and len(references) >= MAX_REFERENCES:
            try:
                await durable(self._env, partial(self._store.drop, [chunk + ref for ref in references]))
            except AtollError:
                self.add(chunk, RETRY_S)
            else:
                self.add(chunk, 0.0)
            return 0
        removed = self._env.future()
        self._store.remove(chunk, removed.set_result, references)
        size = await removed
        if size is None:
            self.counts["kept"] += 1
            return 0
        self.counts["removed"] += 1
        self.counts["removed_bytes"] += size
        return int(size)

    async def _unreferenced(self, chunks: Sequence[bytes]) -> list[bytes]:
        """Return the chunks to which the other owners have no reference either. That takes answers from a majority of every
        set of owners, including this peer. References of dead attempts are dropped; the others are copied here."""
        epoch, tables = self._cluster.epoch, self._store.tables
        sets = {chunk: self._to_ask(epoch, chunk) for chunk in chunks}
        heard: dict[bytes, set[str]] = {chunk: {self._cluster.me} for chunk in chunks}
        named: set[bytes] = set()
        dead: list[bytes] = []
        for member, batch in self._by_member(sets).items():
            answer = await self._ask(
                member, messages.References(self._cluster.tag, [copy_key(key, tables) for key in batch])
            )
            for chunk, references in zip(batch, answer or (), strict=answer is not None):
                heard[chunk].add(member)
                for attempt, back in references:
                    if self._states.known_dead(attempt):
                        dead.append(copy_key(chunk, tables) + attempt)
                    else:
                        named.add(chunk)
                        await self._copy_reference(chunk, attempt, back)
        await self._drop(dead)
        free = []
        for chunk in chunks:
            if chunk not in named and self._suffice(epoch, chunk, sets[chunk], heard[chunk]):
                free.append(chunk)
            elif chunk not in named:
                self.add(chunk, RETRY_S)
        return free

    def _to_ask(self, epoch: Epoch, chunk: bytes) -> Sets:
        return live_sets(epoch, chunk)

    def _suffice(self, epoch: Epoch, chunk: bytes, asked: Sets, heard: set[str]) -> bool:
        return all(2 * len(heard.intersection(owners)) > len(owners) for owners in live_sets(epoch, chunk))

    async def _copy_reference(self, chunk: bytes, attempt: bytes, back: bytes | None) -> None:
        """Add a reference that another owner has, unless its row there is damaged (`back` is None), and have it checked."""
        if back is not None:
            with suppress(AtollError):  # anti-entropy then fetches the reference
                await durable(self._env, partial(self._store.refer, chunk[2:], attempt, back))
            self._check_reference(copy_key(chunk, self._store.tables) + attempt, back)

    async def _held_by_owners(self, chunks: Sequence[bytes]) -> dict[bytes, list[bytes]]:
        """Return the chunks of which no owner needs this peer's copy, each with the attempts of its references here. Every
        owner must confirm that, in a joint epoch the old ones too. Other chunks are checked again later.

        Owners that know nothing of an unreferenced chunk also confirm. That is safe only for copies (FRAG-10).
        """
        tag, tables = self._cluster.tag, self._store.tables
        references = {
            chunk: [attempt for attempt, _ in self._store.references_of(chunk, MAX_REFERENCES)] for chunk in chunks
        }  # fmt: skip
        sets = {chunk: live_sets(self._cluster.epoch, chunk) for chunk in chunks}
        held_by: dict[bytes, set[str]] = {chunk: set() for chunk in chunks}
        lacking: dict[bytes, list[str]] = {chunk: [] for chunk in chunks}
        for member, batch in self._by_member(sets).items():
            asked = [(copy_key(chunk, tables), references[chunk]) for chunk in batch]
            answer = await self._ask(member, messages.Held(tag, asked))
            for chunk, held in zip(batch, answer or (), strict=answer is not None):
                if held:
                    held_by[chunk].add(member)
                else:
                    lacking[chunk].append(member)
        done = {}
        unheld: dict[bytes, list[str]] = {}
        for chunk in chunks:
            owners = {owner for group in sets[chunk] for owner in group}
            if owners <= held_by[chunk]:
                done[chunk] = references[chunk]
            else:
                self.add(chunk, RETRY_S)
                if not held_by[chunk]:
                    unheld[chunk] = lacking[chunk]
        await self._offer(unheld)
        return done

    async def _offer(self, lacking: Mapping[bytes, Sequence[str]]) -> None:
        """Keep hints for the owners of chunks that none of them has: they may have joined later, and not know that this
        peer owned them. With an erasure code, the coder hands the chunks over instead."""
        if self._hints is None or self._cluster.epoch.seats is not None:
            return
        references: dict[bytes, list[Pair]] = {}
        for chunk, owners in lacking.items():
            if self._store.find(chunk[2:]) is not None and self._with_room(self._hints, owners):
                read = partial(self._store.references_of, chunk, MAX_REFERENCES)
                found = await read_rows(self._env, self._rows, read)
                references[chunk] = [(back, attempt) for attempt, back in found if back is not None]
        if not references:
            return
        dead = await self._dead_among(list(dict.fromkeys(chain(*references.values()))))
        dropped: list[bytes] = []
        for chunk, pairs in references.items():
            if dead_here := [chunk + attempt for back, attempt in pairs if (back, attempt) in dead]:
                # Only present owners hear of a deletion. They may lack nothing else, which the next check shows.
                dropped += dead_here
                continue
            for owner in self._with_room(self._hints, lacking[chunk]):
                for back, attempt in pairs:
                    self._hints.missed_chunk(owner, chunk + attempt, back)
        if dropped:
            await self._drop(dropped)

    @staticmethod
    def _with_room(hints: Hints, owners: Sequence[str]) -> list[str]:
        owing = hints.owing()
        return [owner for owner in owners if owing.get(owner, 0) < MAX_OFFERED]

    async def _dead_among(self, pairs: Sequence[Pair]) -> set[Pair]:
        """The proof writes to each head, so it is tried only for the heads that are known not to name their attempt."""
        answers = await self._states.named(pairs)
        return await self._states.dead_among(
            [pair for pair, is_named in zip(pairs, answers, strict=True) if is_named is False]
        )

    def _by_member(self, sets: dict[bytes, Sets]) -> dict[str, list[bytes]]:
        asked: dict[str, list[bytes]] = {}
        for chunk, owners in sets.items():
            for member in sorted({member for group in owners for member in group} - {self._cluster.me}):
                asked.setdefault(member, []).append(chunk)
        return asked

    async def _ask(self, member: str, message: Request[Items[T]]) -> Sequence[T] | None:
        if not self._cluster.may_be_alive(member):
            return None
        return await ask_for_each(self._env, self._cluster.send, member, message, ASK_S)

    # --- messages from other owners

    def on_references(self, message: messages.References, reply: Reply[Items[Backs]]) -> None:
        """Answer with up to MAX_REFERENCES references to each chunk: to its copy or its fragments."""
        chunks = message.chunks[:CHUNKS_PER_STEP]
        reply(Items([references_in_both(self._store, chunk) for chunk in chunks]))

    def on_held(self, message: messages.Held, reply: Reply[Items[bool]]) -> None:
        chunks = message.chunks[:CHUNKS_PER_STEP]
        reply(Items([self._store.needs_no_copy(chunk, attempts) for chunk, attempts in chunks]))


class FragmentOrphans(Orphans):
    """The queue for fragments. A fragment is an orphan only if it has no reference, wherever it lies (FRAG-10)."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._released: set[bytes] = set()  # queued because a reference was deleted

    def release(self, fragment: bytes) -> None:
        """Note that a queued fragment has just lost a reference, so that the holders' answers suffice."""
        if fragment in self._queued:
            self._released.add(fragment)

    def owns(self, chunk: bytes) -> bool:
        """True also for a misplaced fragment, which must not be judged by the owners of copies."""
        return True

    async def _held_by_owners(self, chunks: Sequence[bytes]) -> dict[bytes, list[bytes]]:
        assert not chunks, "FRAG-10"  # `owns` is true for every fragment, so none gets here
        return {}

    async def step(self) -> tuple[int, int]:
        try:
            return await super().step()
        finally:
            if len(self._released) > 2 * len(self._queued):
                self._released.intersection_update(self._queued)

    def _seated(self, key: bytes) -> bool:
        return self._cluster.epoch.is_seat(self._cluster.me, chunk_partition(key), key[2], key[3])

    def _to_ask(self, epoch: Epoch, chunk: bytes) -> Sets:
        released = chunk in self._released
        self._released.discard(chunk)
        members = (
            holders_of(epoch, chunk) if released and self._seated(chunk) else (m.id for m in epoch.everybody)
        )
        return (tuple(filter(self._cluster.may_be_alive, members)),)

    def _suffice(self, epoch: Epoch, chunk: bytes, asked: Sets, heard: set[str]) -> bool:
        if not heard.issuperset(asked[0]):
            return False
        if epoch.seats is None:
            return super()._suffice(epoch, chunk, asked, heard)
        holders = holders_of(epoch, chunk)
        return len(heard & holders) >= min(epoch.seats.code.k, len(holders))
