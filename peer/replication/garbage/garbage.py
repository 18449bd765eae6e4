"""Garbage collection: deletes what overwritten, deleted and abandoned objects leave on the disks.

A chunk stays as long as a reference row names it, and so does a fragment. Outside the store, a reference always has the key
that it would have for a copy, and is deleted from both tables. Two rules say when bytes are deleted:

GARBAGE-1  A reference row is deleted only if its attempt is dead: no head names the attempt, and none ever will
    (`attempt_state`).
GARBAGE-2  A chunk's row is deleted only in a turn of the event loop in which no reference to the chunk exists or is
    being committed (CHUNK-7). Its bytes are punched out of the segment once that deletion is durable and no reader is
    left (SEG-6, SEG-7).

The coordinator that replaced a head tells the owners at once which references to delete. It keeps that list only in
memory, so a crash, an unreachable owner or a full queue can lose entries. The **walk** finds what was missed: it reads
all references and all chunks of this peer. It takes at most half of the time while other work waits.

GARBAGE-3  A pass of the walk reads all rows, unless the epoch is the same as when the last such pass began and no peer has
    had a lapse since (`audit`). Otherwise it reads only the **doubted** rows: those that the last check could not clear.
GARBAGE-4  Each reference that is written, and each chunk that loses one, is checked as in the walk a moment later, while
    its pages are still in the cache. A reference for which this peer would get no report stays doubted. If too many rows
    are written or doubted, the next pass reads all. So does the first pass after a rebuild (`expect_many`).

These races are safe:

- A put of identical bytes asks for a reference while the chunk is being deleted. The request waits for the commit of the
  deletion, is answered "missing", and the put sends the bytes, which are stored in a new place. If the reference comes
  first, the chunk stays.
- A put has stored chunks and not yet committed its head, perhaps for hours. Its attempt is open, so it is not dead
  (ATTEMPT-1). If its coordinator dies, the references stay until that peer has started again and says that the attempt
  is over, or is no longer in the ring. An accept in flight may still be chosen; the identity change of STATE-2 decides
  that.
- An owner was down while references were deleted, and offers them to other owners when it is back. A peer that would
  copy them first asks whether a head names their attempts; if not, it has them checked (but see COPY-6, COPY-7). So
  deleted references need no tombstones.
- A late message adds a reference of an attempt that is already dead. The walk finds it.
- Two owners know different references to a chunk. An owner deletes a chunk only after it has asked a majority of every
  set of owners and copied the references that it lacked. The references that it acknowledged itself are in its own
  rows.
- The ring changes. A peer that does not own a chunk deletes it only when every present owner has said that it holds the
  bytes and each of the references, all of them under the epoch that is in force when the commit of the deletion is
  queued.
- A reader has the head of an object that is replaced. Bytes stay for `grace_s` after their last reference was dropped.
"""

import asyncio
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Any

from atoll.errors import AtollError
from peer.base.jobs.sorting import Scratch
from peer.base.jobs.workers import Worker
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import BOTH, NAME_END, chunk_key, copy_key, split_names
from peer.replication.chunks.store import ChunkStore, answer_to
from peer.replication.env import Cluster, Env, Reply, RowStore, read_rows
from peer.replication.garbage.attempt_state import AttemptStates, Pair
from peer.replication.garbage.audit import Audit
from peer.replication.garbage.batches import Batches
from peer.replication.garbage.orphans import MAX_ORPHANS, FragmentOrphans, Orphans, recipients_of
from peer.replication.garbage.walk import Reference, Walk, WalkLimits
from peer.replication.messages import ACK, Ack
from peer.replication.quorum import Round
from peer.storage.records import NAME_BYTES
from ring.members import LEAVING

GRACE_S = 300.0
PASS_EVERY_S = 3600.0
RETRY_PASS_S = 60.0
"""The minimum pause after a pass of the walk in which an owner of heads did not answer."""
RESUME_S = 300.0
SETTLED_S = 10.0
"""By then most puts have committed their head, and most reports of garbage have arrived."""
MAX_NOTED = 50_000
NOTED_PER_STEP = 256
KEYS_PER_STEP = 512
KEYS_PER_MESSAGE = 256
CHECKS_PER_STEP = 64
MAX_REPLACED = 10_000
MAX_FAILED = 1_000
MAX_DOUBTED = 10_000
RETRY_S = 30.0
ASK_S = 5.0
DRAIN_S = 5.0
BULK_S = 60.0
_TABLES = tuple(table for kind in BOTH for table in (kind.refs, kind.chunks))


@dataclass(slots=True)
class _Replaced:
    """References of a dead attempt that must be deleted. See `Garbage.replaced` for `names` and `kind`."""

    attempt: bytes
    names: bytes
    kind: int
    since_s: float


@dataclass(slots=True)
class _Failed:
    """References of a put whose head may or may not have been accepted. See `Garbage.failed` for the fields."""

    attempt: bytes
    back: bytes
    names: bytes
    kind: int
    not_before_s: float


class Garbage(Worker):
    """One peer's garbage collector. Bytes stay for `grace_s` after their last reference was dropped. `pass_every_s` is the
    longest pause between two passes of the walk."""

    name = "garbage"
    every_s = 0.5

    def __init__(
        self, env: Env, rows: RowStore, cluster: Cluster, chunks: Chunks, states: AttemptStates, *,
        grace_s: float = GRACE_S, pass_every_s: float = PASS_EVERY_S, scratch: Scratch | None = None,
        limits: WalkLimits | None = None,
    ) -> None:  # fmt: skip
        super().__init__(env)
        self._rows = rows
        self._cluster = cluster
        self._chunks = chunks
        self._store = chunks.store
        self._states = states
        self.grace_s = grace_s
        self.pass_every_s = pass_every_s
        self._replaced: deque[_Replaced] = deque()
        self._failed: deque[_Failed] = deque()
        self._doubted: dict[bytes, tuple[bytes, float]] = {}  # reference -> (back pointer, when to check it)
        self.orphans = Orphans(
            env, rows, cluster, chunks.store, states, self._drop, self.check_reference, chunks.hints
        )
        self.fragment_orphans = FragmentOrphans(
            env, rows, cluster, chunks.store.fragments, states, self._drop, self.check_reference
        )
        self._drops = Batches(env, KEYS_PER_MESSAGE, ASK_S)
        self._walk = Walk(
            env,
            rows,
            chunks.store,
            scratch,
            limits or WalkLimits(),
            self._check_chunks,
            self._check_collected,
        )
        self._page_at_s = self._yields_until_s = self._pass_began_s = self._rechecked_s = env.now()
        self._deleted, self._room = 0, -math.inf  # when the walk last waited for room in the queues
        self._bulk_until_s = -math.inf
        self._has_unnoted = False
        self._had_no_answer = False
        self._began: bytes | None = None
        """The audit's survey at the start of the last full pass; None if the next pass must read all rows."""
        self._settled_s = min(SETTLED_S, pass_every_s / 2)
        self.audit = Audit(env, cluster, chunks.store, states, self._settled_s, rows)
        self._noted: OrderedDict[tuple[str, bytes], float] = OrderedDict()  # (table, key) -> when to check it
        self._again: dict[tuple[str, bytes], None] = {}  # doubted rows, for the next pass
        self._dropping = 0  # calls of `_drop` that are running or were interrupted
        self._store.on_write.append(self._written)
        self._store.fragments.on_write.append(self._written)
        chunks.on_spare_copy.append(self._check_now)
        self._forgotten = 0
        self._missed_at_begin = self._missed_at_count = -1  # `forgotten` when a pass began; -1: no whole pass
        self._loses_partitions = False
        self._silence_error = ""
        """The last error about coordinators that do not answer."""
        self.detail = dict.fromkeys(
            ("dropped", "removed", "removed_bytes", "kept", "walked", "passes", "untold", "forgotten"), 0
        )

    # --- what may be garbage

    def replaced(self, attempt: bytes, names: bytes, kind: int) -> None:
        """Queue the references of an attempt for deletion. It is dead, because this peer has replaced its head (STATE-1).

        `names` are concatenated chunk names. If `kind` is 0, they are all its chunks. Otherwise they are the manifests of a
        head of that kind, and the references to the chunks that they list are deleted, too.
        """
        self._states.learn(attempt)
        self._drop_all(attempt, names, kind)

    def failed(self, attempt: bytes, back: bytes, names: bytes, kind: int) -> None:
        """Queue a put that ended without knowing whether its head was accepted. Its references are deleted once the attempt
        proves to be dead. `back` is the head's row key. See `replaced` for `names` and `kind`."""
        if len(self._failed) >= MAX_FAILED:
            self._leave_to_walk()
            return
        self._failed.append(_Failed(attempt, back, names, kind, 0.0))
        self.wake()

    def _drop_all(self, attempt: bytes, names: bytes, kind: int) -> None:
        if len(self._replaced) >= MAX_REPLACED:
            self._leave_to_walk()
            return
        self._replaced.append(_Replaced(attempt, names, kind, self.env.now()))
        self.wake()

    def check_reference(self, key: bytes, back: bytes) -> None:
        """Queue a check of a reference whose attempt no head seems to name. `key` has the form for a copy."""
        if len(self._doubted) < MAX_DOUBTED:
            self._doubted.setdefault(key, (back, 0.0))
            self.wake()
        else:
            self._leave_to_walk()

    def _leave_to_walk(self) -> None:
        """Called when a queue is full. The lapse makes the next walk read all rows, and so find what was dropped."""
        self._forgotten += 1
        self.audit.lapse()

    def check(self, chunk: bytes) -> None:
        """Queue a chunk or fragment, by its key, for the orphan check. The check waits `grace_s` so that readers can finish,
        unless this peer has no good bytes of it, and so no readers."""
        store = self._store.of(chunk[2:])
        extent, orphans = store.find(chunk[2:]), self._orphans_in(store)
        grace_s = self.grace_s if store is self._store else self._fragment_grace_s
        orphans.add(chunk, 0.0 if extent is None else grace_s)
        if extent is None:
            self.wake()
        elif not (orphans.owns(chunk) and store.referenced(chunk)):
            orphans.expect(chunk, extent.record_bytes)

    @property
    def has_counted(self) -> bool:
        """Whether `waiting_bytes` of the orphans is complete. A restart empties their queues, and a full queue drops
        entries. The next pass of the walk finds those again."""
        return self._missed_at_count == self.detail["forgotten"]

    def _check_now(self, chunk: bytes) -> None:
        self.orphans.add(chunk, 0.0)
        self.wake()

    @property
    def _is_leaving(self) -> bool:
        me = self._cluster.epoch.member(self._cluster.me)
        return me is not None and me.state == LEAVING

    @property
    def _fragment_grace_s(self) -> float:
        """Capped on a leaving member, which cannot leave before its last fragment is gone (FRAG-7)."""
        return GRACE_S if self.grace_s > GRACE_S and self._is_leaving else self.grace_s

    def ring_changed(self) -> None:
        """If this peer is leaving, look for the garbage among its fragments now. If it has given partitions away, look
        for their chunks now: its disk may be full."""
        epoch, me = self._cluster.epoch, self._cluster.me
        if epoch.previous is not None:
            self._loses_partitions = epoch.table.partitions_of(me) < epoch.previous.partitions_of(me)
        elif self._loses_partitions:
            self._loses_partitions = False
            self.start()
        if self._is_leaving and self._store.fragments.held_bytes:
            self.fragment_orphans.hasten(self._fragment_grace_s)
            self.start()

    def _orphans_in(self, store: ChunkStore) -> Orphans:
        return self.orphans if store is self._store else self.fragment_orphans

    def touch_drop(self, message: messages.Drop) -> None:
        for key in message.references[:KEYS_PER_MESSAGE]:
            self._store.touch(key[2:NAME_END], key[NAME_END:])

    def on_drop(self, message: messages.Drop, reply: Reply[Ack]) -> None:
        """Delete these references, remember their attempts as dead, and queue the chunks for the orphan check."""
        keys = message.references[:KEYS_PER_MESSAGE]
        for key in keys:
            self._states.learn(key[NAME_END:])
            self._doubted.pop(key, None)

        fragments = self._store.fragments
        seated = [row_key for key in keys for row_key in self._store.in_seats(key)]
        seated = [key for key in seated if self._rows.get(fragments.tables.refs, key) is not None]
        errors: list[AtollError | None] = []

        def dropped(error: AtollError | None) -> None:
            """Called once for each of the two stores."""
            errors.append(error)
            if len(errors) < 2:
                return None
            if any(errors):
                return reply(answer_to(errors[0] or errors[1]))
            self.detail["dropped"] += len(keys)
            for key in keys:
                self.check(key[:NAME_END])
            for key in seated:
                self.check(key[: fragments.name_end])
                self.fragment_orphans.release(key[: fragments.name_end])
            return reply(ACK)

        fragments.drop(seated, dropped)
        self._store.drop(keys, dropped)

    # --- Worker

    def queue(self) -> int:
        return (
            len(self._replaced)
            + len(self._failed)
            + len(self._doubted)
            + len(self.orphans)
            + len(self.fragment_orphans)
        )

    def start(self) -> None:
        """Make the walk's next page due now, and have the next pass read all rows."""
        self._page_at_s = self.env.now()
        self._missed_at_begin = self._missed_at_count = -1
        super().start()

    def forget(self) -> None:
        """Have the next pass of the walk read all rows."""
        self._began = None

    def expect_many(self) -> None:
        """Leave the references that are written in the next BULK_S to one pass, which follows the last call. Checking
        each as it comes would cost a rebuild one more seek for every chunk."""
        self._bulk_until_s = self.env.now() + BULK_S

    def summary(self) -> tuple[Any, ...]:
        """The state that the next process needs to skip the walk, and to let the other peers skip theirs."""
        if self._replaced or self._dropping:
            self.audit.lapse()
        is_cut_off = self._walk.under_way and not self._walk.is_stored
        began = None if is_cut_off or self._has_unnoted else self._began
        return began, [*self._noted, *self._again], self.audit.summary()

    def resume(self, summary: Sequence[Any]) -> None:
        """Restore the previous process's `summary`. The first pass then waits, as other members may be starting too."""
        self._began, rows, audit = summary
        self.audit.resume(audit)
        self._again = dict.fromkeys((table, key) for table, key in rows)
        if self._began is not None:
            self._page_at_s = self.env.now() + min(self.pass_every_s, RESUME_S)

    def oldest_s(self) -> float | None:
        """How long the oldest dead attempt has waited for the deletion of its references; None if none waits."""
        return self.env.now() - self._replaced[0].since_s if self._replaced else None

    def due_s(self) -> float:
        doubts = min((not_before_s for _, not_before_s in self._doubted.values()), default=math.inf)
        failed = min((put.not_before_s for put in self._failed), default=math.inf)
        orphans = min(self.orphans.due_s(), self.fragment_orphans.due_s())
        noted = next(iter(self._noted.values()), math.inf)
        return min(self._page_at_s, orphans, doubts, failed, noted, self.audit.due_s())

    async def step(self) -> bool:
        """Check some references and chunks, delete what is garbage, and continue the walk."""
        worked = await self._check_failed()
        worked = await self._drop_replaced() or worked
        worked = await self._check_doubted() or worked
        if not (self._doubted or self._failed) and self.last_error == self._silence_error:
            self.last_error = ""  # nothing waits for a coordinator now
        counts = Counter(forgotten=self._forgotten)
        for orphans in (self.orphans, self.fragment_orphans):
            checked, size = await orphans.step()
            self.did(checked, size)
            counts.update(orphans.counts)
            worked = bool(checked) or worked
        self.detail.update(counts)
        worked = await self.audit.step() or worked
        worked = await self._check_noted() or worked
        if worked and self.env.now() < self._yields_until_s:
            return True
        return await self._continue_walk() or worked

    # --- checking and deleting references

    async def _drop_replaced(self) -> bool:
        """Delete a batch of queued references of dead attempts. Return whether there were any."""
        keys: list[bytes] = []
        power = self._cluster.epoch.partition_power
        while self._replaced and len(keys) < KEYS_PER_STEP:
            item = self._replaced[0]
            if item.kind and item.names:
                name, item.names = item.names[:NAME_BYTES], item.names[NAME_BYTES:]
                listed = await self._names_in_manifest(name, item.kind)
                self._replaced.appendleft(_Replaced(item.attempt, listed + name, 0, item.since_s))
                continue
            names = split_names(item.names)[: KEYS_PER_STEP - len(keys)]
            item.names = item.names[NAME_BYTES * len(names) :]
            keys += [chunk_key(name, power) + item.attempt for name in names]
            if not item.names:
                self._replaced.popleft()
        await self._drop(keys)
        return bool(keys)

    async def _names_in_manifest(self, manifest: bytes, kind: int) -> bytes:
        """Return the concatenated chunk names in a manifest, or b"" if it cannot be read. The walk then finds them."""
        try:
            return self._states.names_in(kind, await self._chunks.load(manifest))
        except AtollError as error:
            self.last_error = str(error)
            self.audit.lapse()
            return b""

    async def _check_failed(self) -> bool:
        """Check a batch of failed puts, and return whether any were due. Those that are not dead are left to the walk."""
        now = self.env.now()
        batch = [put for put in self._failed if put.not_before_s <= now][:CHECKS_PER_STEP]
        if not batch:
            return False
        answers = await self._are_dead([(put.back, put.attempt) for put in batch])
        for put, dead in zip(batch, answers, strict=True):
            if dead is None:
                put.not_before_s = self.env.now() + RETRY_S
                continue
            self._failed.remove(put)
            if dead:
                self._drop_all(put.attempt, put.names, put.kind)
        return True

    async def _are_dead(self, pairs: Sequence[Pair]) -> list[bool | None]:
        """Call `AttemptStates.are_dead`, and name the coordinators that did not answer in `last_error`."""
        answers = await self._states.are_dead(pairs)
        if silent := self._states.silent:
            names = ", ".join(silent)
            self._silence_error = (
                f"garbage of uploads through {names} stays until it answers, or is removed from the ring"
            )
            self.last_error = self._silence_error
        return answers

    async def _check_doubted(self) -> bool:
        """Check a batch of doubted references, and return whether any were due. Live ones are left to the walk."""
        now = self.env.now()
        batch: list[tuple[bytes, bytes]] = []
        for key, (back, not_before_s) in self._doubted.items():
            if not_before_s <= now:
                batch.append((key, back))
                if len(batch) >= CHECKS_PER_STEP:
                    break
        if not batch:
            return False
        unreported = {key for key, _ in batch if not self._states.known_dead(key[NAME_END:])}
        answers = await self._are_dead([(back, key[NAME_END:]) for key, back in batch])
        unneeded = []
        for (key, back), dead in zip(batch, answers, strict=True):
            self._doubted.pop(key, None)
            if dead:
                unneeded.append(key)
            elif dead is None:
                self._doubted[key] = back, self.env.now() + RETRY_S
        if unreported.intersection(unneeded):
            self.audit.lapse()  # other peers may have more references of these attempts
        await self._drop(unneeded)
        return True

    async def _drop(self, keys: Sequence[bytes]) -> None:
        """Delete these references here and on all live owners and holders. If one fails, its own walk finds them later."""
        epoch, by_member = self._cluster.epoch, dict[str, list[bytes]]()
        unreported = self.detail["untold"]
        self._dropping += 1
        for key in keys:
            for member in sorted(recipients_of(epoch, key) | {self._cluster.me}):
                by_member.setdefault(member, []).append(key)
        await asyncio.gather(
            *(self.env.spawn(self._report(*item), "report garbage") for item in by_member.items())
        )
        self._dropping -= 1
        if self.detail["untold"] != unreported:
            self.audit.lapse()
        self.did(len(keys))

    async def _report(self, member: str, keys: Sequence[bytes]) -> None:
        error = ""

        async def request(batch: Sequence[bytes]) -> bool:
            nonlocal error
            drop = Round(self.env, self._cluster.send, messages.Drop(self._cluster.tag, batch), 1, ASK_S)
            if await drop.start([member]):
                return True
            error = drop.summary()
            return False

        if not self._cluster.may_be_alive(member):
            self.detail["untold"] += len(keys)
        elif not await self._drops.send(member, keys, request):
            self.detail["untold"] += 1
            self.last_error = error

    # --- checking changed rows while they are still cached (GARBAGE-4)

    def _written(self, table: str, key: bytes) -> None:
        store = self._store if table in _TABLES[:2] else self._store.fragments
        if table == store.tables.refs and self.env.now() < self._bulk_until_s:
            self._has_unnoted = True
        else:
            self._note(table, key, self._settled_s)
        orphans, chunk = self._orphans_in(store), key[: store.name_end]
        if orphans.waiting_bytes and (table == store.tables.chunks or orphans.owns(chunk)):
            orphans.expect(chunk, 0)  # it is deleted, or needed again
        if table == self._store.tables.refs and not self.orphans.owns(key):
            self._note(self._store.tables.chunks, key[:NAME_END], self._settled_s)

    def _note(self, table: str, key: bytes, after_s: float) -> None:
        if len(self._noted) < MAX_NOTED:
            self._noted[table, key] = self.env.now() + after_s
            self._noted.move_to_end((table, key), last=after_s > 0)
        else:
            self.forget()

    async def _check_noted(self) -> bool:
        """Check a batch of changed rows, and return whether more may be due. After a partial batch, let rows accumulate."""
        now = self.env.now()
        due = list(takewhile(lambda item: item[1] <= now, islice(self._noted.items(), NOTED_PER_STEP)))
        for row, _ in due:
            del self._noted[row]
            self._check_next_pass(*row)  # until it is checked, which may fail
        for store in (self._store, self._store.fragments):
            if keys := [key for (table, key), _ in due if table == store.tables.refs]:
                await self._check_references(store, keys)
            if keys := [key for (table, key), _ in due if table == store.tables.chunks]:
                await self._check_chunks(store, keys)
        return len(due) == NOTED_PER_STEP

    def _recheck(self) -> None:
        self._rechecked_s = self.env.now()
        for table, key in reversed(self._again):
            self._note(table, key, 0.0)

    # --- the walk

    async def _continue_walk(self) -> bool:
        """Process the next page, if it is due. Return whether there is more to do at once."""
        walk, now = self._walk, self.env.now()
        if now < self._page_at_s:
            return False
        if walk.under_way and self._is_draining():
            self._page_at_s = now + DRAIN_S
            return False
        self._page_at_s = now + (0.0 if self._rows.cache.cold else walk.limits.page_every_s)
        if not walk.under_way:
            self._pass_began_s = self._rechecked_s = now
            if await self._can_skip_pass():
                self._end_pass(now + self.pass_every_s)
                self._recheck()
                return bool(self._noted)
        elif now >= self._rechecked_s + self.pass_every_s:
            self._recheck()  # doubted rows do not wait for the end of a long pass
        await walk.step()
        took_s = self.env.now() - now
        self._yields_until_s = self.env.now() + took_s
        self.detail["walked"] = walk.walked
        self.set_progress(walk.part(self._cluster.epoch.partition_power) if walk.pages > 2 else None)
        if not walk.under_way:
            pause_s = max(RETRY_PASS_S, now - self._pass_began_s) if self._had_no_answer else math.inf
            self._end_pass(now + min(self.pass_every_s, pause_s))
            self._had_no_answer = False
        return self._page_at_s <= self.env.now()

    def _is_draining(self) -> bool:
        """Whether to wait because the next page could overflow a queue, which costs another pass, and deletions are making
        room. Each further wait requires more room than the last, as a queue may stay full while clients keep deleting."""
        orphans = max(len(self.orphans), len(self.fragment_orphans))
        room = min(MAX_DOUBTED - len(self._doubted), MAX_ORPHANS - orphans)
        deleted = self.detail["dropped"] + self.detail["removed"]
        if self._room < room < self._walk.limits.page_rows and deleted != self._deleted:
            self._deleted, self._room = deleted, room
            return True
        self._room = -math.inf
        return False

    def _end_pass(self, next_s: float) -> None:
        self.detail["passes"] += 1
        self._missed_at_count = self._missed_at_begin
        if not self._requested:  # a pass that was requested meanwhile stays due (WORK-6)
            self._page_at_s = next_s

    @property
    def _tables(self) -> tuple[str, ...]:
        return _TABLES if self._store.fragments.in_use else _TABLES[:2]

    async def _can_skip_pass(self) -> bool:
        """Whether the full pass can be skipped, as there was no lapse or new epoch (GARBAGE-3). Records the new survey."""
        requested, self._missed_at_begin = self._take_request(), self.detail["forgotten"]
        if await read_rows(
            self.env, self._rows, lambda: all(self._rows.last(name) is None for name in self._tables)
        ):
            return True
        # Ask twice, because one timeout must not cost a pass.
        survey = await self.audit.survey() or await self.audit.survey()
        before, self._began = self._began, survey
        requested |= self._has_unnoted and self.env.now() >= self._bulk_until_s
        if before is not None and before == survey and not requested:
            return True
        self._again.clear()
        self._has_unnoted = False
        return False

    # --- finding candidates, which stay doubted until the next pass and are checked again before deletion

    async def _check_chunks(self, store: ChunkStore, keys: Sequence[bytes]) -> None:
        table, queue = store.tables.chunks, self._orphans_in(store)

        def is_orphan(chunk: bytes) -> bool:
            needed = queue.owns(chunk) and store.referenced(chunk)
            return not needed and self._rows.get(table, chunk) is not None

        orphans = await read_rows(self.env, self._rows, lambda: list(filter(is_orphan, keys)))
        for chunk in keys:
            self._again.pop((table, chunk), None)
        for chunk in orphans:
            self._check_next_pass(table, chunk)
            if chunk not in queue:  # or a grace time longer than a pass would never end
                self.check(chunk)

    async def _check_references(self, store: ChunkStore, keys: Sequence[bytes]) -> None:
        backs = await read_rows(self.env, self._rows, lambda: list(map(store.back_of, keys)))
        known = [
            Reference(store, key, back) for key, back in zip(keys, backs, strict=True) if back is not None
        ]
        named = await self._named(known)
        for key in keys:
            self._again.pop((store.tables.refs, key), None)
        self._queue_unnamed(named)

    async def _check_collected(self, references: Sequence[Reference]) -> None:
        named = await self._named(references)
        self._had_no_answer |= None in named.values()
        # A reference deleted since it was collected would look like a lost report, and cost every peer a pass.
        unnamed = [reference for reference, answer in named.items() if answer is False]
        if unnamed:
            deleted = await read_rows(
                self.env, self._rows, lambda: [ref for ref in unnamed if ref.store.back_of(ref.key) is None]
            )
            for reference in deleted:
                del named[reference]
        self._queue_unnamed(named)

    async def _named(self, references: Sequence[Reference]) -> dict[Reference, bool | None]:
        answers = await self._states.named([(back, key[store.name_end :]) for store, key, back in references])
        return dict(zip(references, answers, strict=True))

    def _queue_unnamed(self, named: dict[Reference, bool | None]) -> None:
        for (store, key, back), answer in named.items():
            if not answer or self._cluster.me not in recipients_of(self._cluster.epoch, key):
                self._check_next_pass(store.tables.refs, key)
            if answer is False:
                self.check_reference(copy_key(key, store.tables), back)

    def _check_next_pass(self, table: str, key: bytes) -> None:
        if len(self._again) < MAX_NOTED:
            self._again[table, key] = None
        else:
            self.forget()
