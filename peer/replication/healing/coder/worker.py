"""The worker that hands misplaced copies and fragments over to their places, and then deletes them.

For a few chunks at a time it sends the references to all places, sends the bytes that these lack, deletes, and notifies the
peers that hold the same chunks (CODED). Fragments are deterministic, so two coders on one chunk only waste work.

FRAG-4  Misplaced bytes with references are deleted only when all places have confirmed their bytes and each of these
    references, under one epoch. When the deletion is queued, that epoch is still in force, and there is no other
    reference. Beyond MAX_REFERENCES, confirmed references are deleted page by page.
FRAG-5  Anti-entropy and hints fetch no copy for a reference that all holders confirm (`Coder.are_coded`).
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import islice

from peer.base.jobs.workers import Worker
from peer.base.reports.report import CodingReport
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.env import Reply, RowStore
from peer.replication.fragments.refer import Reference
from peer.replication.garbage.attempt_state import ask_for_each
from peer.replication.garbage.orphans import ASK_S, MAX_REFERENCES
from peer.replication.healing.coder.forms import Form, form_of
from peer.replication.healing.coder.misplaced import Misplaced, run_of
from peer.replication.healing.coder.supply import IsMissed, Item, Sender
from peer.replication.healing.coder.turns import NO_OBSTACLE, Obstacle, RunState, Scheduler
from peer.replication.messages import ACK, Ack
from peer.replication.replica import Replica
from ring.hashing import partition_of

CHUNKS_PER_STEP = 64
ROWS_PER_STEP = 2_000
MIN_STEP_BYTES, MAX_STEP_BYTES = 16 << 20, 64 << 20
"""A step costs each place a flush, but until its end its bytes exist in both forms. The steps of all peers must fit into
half a disk's floor, so each takes a quarter of it, within these bounds."""
AT_ONCE = 2
MAX_SOON = 4_096
MANY = 100_000
WATCH_S = 2.0
"""How often a waiting coder checks whether members have died or returned."""
STALLED_S = 3.0
"""A blocked coder that has deleted nothing for this long reports a rate of 0."""


class Coder(Worker):
    """One peer's coder. Its items are the misplaced copies and fragments that it deletes, whoever has coded them.

    `check_reference(reference, back pointer)` has the garbage collector check a reference that may be dead.
    `is_missed(*reference)` says whether a head needs a chunk that has too few fragments.
    """

    name = "coder"
    queue_is_pass = True
    uses_bandwidth = True
    every_s = 86_400.0  # it is woken

    def __init__(
        self, replica: Replica, chunks: Chunks, rows: RowStore, check_reference: Callable[[bytes, bytes], None],
        is_missed: IsMissed, on_many: Callable[[], None], floor_bytes: int,
    ) -> None:  # fmt: skip
        super().__init__(replica.env)
        self._replica = replica
        self._chunks = chunks
        self._rows = rows
        self.on_many = on_many
        """Called after each step that made progress, while MANY items wait and the rows are not cached."""
        self._step_bytes = min(max(floor_bytes // 4, MIN_STEP_BYTES), MAX_STEP_BYTES)
        self.misplaced = Misplaced(replica, rows, chunks.store, self.wake)
        self._scheduler = Scheduler(replica, self.misplaced)
        self._obstacle = NO_OBSTACLE
        self._since_s: float | None = None
        self._soon: dict[bytes, None] = {}  # chunks that are probably in their final form
        self._sender = Sender(replica, chunks, self._scheduler, check_reference, is_missed)
        self.detail = self._sender.counts
        replica.serve(messages.Coded, self._on_coded)

    # --- for the other workers

    async def are_coded(self, references: Sequence[Reference]) -> list[bool]:
        """For each reference, whether all holders have it and their fragments, so that no copy is needed (FRAG-5)."""
        epoch = self._replica.epoch
        if epoch.seats is None:
            return [False] * len(references)
        form = form_of(self._replica, self._chunks)
        asked = [ref for ref in references if not form.absent(partition_of(ref[0], epoch.partition_power))]
        reply = await form.confirm(asked)
        whole = {
            ref for ref, has in zip(asked, reply.indexes, strict=True) if len(has) == epoch.seats.code.width
        }
        return [ref in whole for ref in references]

    @property
    def missing(self) -> int:
        """Chunks of an earlier code that cannot be read. No holder of the current seats knows of them (EVICT-8)."""
        return self._scheduler.missing()

    def check(self, name: bytes) -> None:
        """Delete this chunk's misplaced bytes soon, if it is in its final form."""
        if len(self._soon) < MAX_SOON and self.misplaced.runs:
            self._soon[name] = None
            self.wake()

    def _on_coded(self, message: messages.Coded, reply: Reply[Ack]) -> None:
        for name in message.names[:CHUNKS_PER_STEP]:
            self.check(name)
        reply(ACK)

    def ring_changed(self) -> None:
        if self.misplaced.begun:
            self.misplaced.follow()
        if self.misplaced.runs or self.last_error:
            self.wake()

    def report(self) -> CodingReport | None:
        """None while there is neither a code nor a fragment."""
        epoch, fragments = self._replica.epochs.current, self._chunks.store.fragments
        if epoch is None or not (epoch.has_fragments or self.misplaced.runs or self.misplaced.may_hold):
            return None
        moved = self.misplaced.total(copies=False)
        # A step that raises replaces `last_error`, and leaves the obstacle of the step before it.
        is_obstacle_current = bool(self.last_error) and self.last_error == self._obstacle.text
        return {
            "looked": self.misplaced.looked,
            "copy_bytes": self.misplaced.total(copies=True).bytes,
            "moving_bytes": moved.bytes,
            "misplaced": moved.count,
            "data_bytes": self.misplaced.data_bytes,
            "held_bytes": fragments.held_bytes,
            "waits": is_obstacle_current and self._obstacle.is_wait,
        }

    # --- Worker

    def start(self) -> None:
        self._scheduler.try_again()
        self.wake()

    def queue(self) -> int:
        return sum(amount.count for amount in self.misplaced.runs.values())

    def oldest_s(self) -> float | None:
        return None if self._since_s is None or not self.misplaced.runs else self.env.now() - self._since_s

    def rate(self) -> float:
        """0 while the coder is stalled, because the average would predict an end for another minute."""
        return 0.0 if self.last_error and self.env.now() - self._did_s > STALLED_S else super().rate()

    def rest_s(self) -> float:
        if not self.misplaced.runs:
            return self.every_s
        return min(WATCH_S, max(0.05, self._scheduler.due_s() - self.env.now()))

    async def step(self) -> bool:
        self.misplaced.follow()
        if not self.misplaced.runs:
            self._soon.clear()
            self._since_s = None
        elif self._since_s is None:
            self._since_s = self.env.now()
        form, busy = form_of(self._replica, self._chunks), bool(self._soon)
        self._scheduler.follow(form)
        done_before = self.done
        items, states = await self._take(form)
        notified = self._take_notified({item.key for item in items})
        await self._confirm(form, notified + items)
        await self._clear(form, notified)  # first, as that makes room
        lacking = [item for item in items if item.lacking]
        await self._replica.throttle.each(lacking, partial(self._sender.send, form), AT_ONCE, rests=False)
        await self._sender.confirm(form, lacking)
        sent = [item for item in items if item.sent]
        await self._confirm(form, [item for item in sent if not self._is_whole(form, item)])
        await self._notify(form, sent)
        cleared = await self._clear(form, items)
        for state in states:
            if not state.cursor:
                self.misplaced.recount(state.run)
            if not state.cursor or (state.waits_for is not None and state.run not in cleared):
                self._scheduler.pause(state)
        if self.done > done_before and self._rows.cache.cold and self.queue() >= MANY:
            self.on_many()
        self._obstacle = self._scheduler.why()
        self.last_error = self._obstacle.text
        return busy or bool(states)

    # --- choosing

    async def _take(self, form: Form) -> tuple[list[Item], list[RunState]]:
        """The items of one step, and the states of their runs. A run's cursor is empty after its last row."""
        items: list[Item] = []
        states: list[RunState] = []
        rows = size = references = 0
        is_cautious = self.last_error or self.per_second or self._replica.throttle.busy()
        step_bytes = MIN_STEP_BYTES if is_cautious else self._step_bytes

        def enough() -> bool:
            is_full = len(items) >= CHUNKS_PER_STEP or references >= MAX_REFERENCES
            return is_full or rows >= ROWS_PER_STEP or size >= step_bytes

        while not enough() and (state := self._scheduler.next(form)) is not None:
            states.append(state)
            start, state.cursor = state.cursor, b""
            state.missing = state.missing if start else 0
            rows += 1
            await self.misplaced.warm(state.run, start)
            for key, length in self.misplaced.scan(state.run, start):
                if enough():
                    state.cursor = key
                    break
                rows += 1
                if length is not None and (item := self._item(key, length)):
                    items.append(item)
                    size += length if item.k == form.k else length * item.k
                    references += len(item.backs)
        return items, states

    def _take_notified(self, taken: Collection[bytes]) -> list[Item]:
        items: list[Item] = []
        for name in list(islice(self._soon, CHUNKS_PER_STEP)):
            del self._soon[name]
            for key in self.misplaced.keys_of(name):
                length = None if key in taken else self.misplaced.length_of(key)
                if length is not None and (item := self._item(key, length)):
                    items.append(item)
            if sum(len(item.backs) for item in items) >= MAX_REFERENCES:
                break
        return items

    def _item(self, key: bytes, length: int) -> Item | None:
        """None if it has no references: such bytes are garbage, which is kept a while for running reads."""
        run = run_of(key)
        rows = self.misplaced.store_of(run).references_of(key, MAX_REFERENCES + 1)
        backs = dict(rows[:MAX_REFERENCES])
        return Item(key, length, self._scheduler.of(run), backs, len(rows) > len(backs)) if rows else None

    # --- asking the places

    async def _confirm(self, form: Form, items: Sequence[Item]) -> None:
        """Send the references, and note the places that have them all, and those that lack their bytes."""
        for item in items:
            item.confirmed, item.lacking = set(), set()
            if None in item.backs.values():
                await self._repair_backs(form, item)
        asked = [(item, item.references) for item in items if item.references]
        if not asked or self._replica.tag != form.tag:
            return
        reply = await form.confirm([ref for _, references in asked for ref in references])
        assert reply.tag == form.tag, "FRAG-4: answers of another epoch"
        indexes, lacking = iter(reply.indexes), iter(reply.lacking)
        for item, references in asked:
            item.confirmed = set.intersection(*islice(indexes, len(references)))
            item.lacking = set().union(*islice(lacking, len(references)))
            for member in form.places(item.partition) if reply.failures else ():
                if member in reply.failures and not item.state.why.text:
                    item.state.why = Obstacle(self._scheduler.failure(member, reply.failures[member]))

    async def _repair_backs(self, form: Form, item: Item) -> None:
        """Learn the back pointers of damaged references from the places."""
        message = messages.References(form.tag, [self._chunks.store.key_of(item.name)])
        for member in filter(self._replica.may_be_alive, filter(None, form.places(item.partition))):
            for theirs in await ask_for_each(self.env, self._replica.send, member, message, ASK_S) or ():
                item.backs |= {key: back for key, back in theirs if item.backs.get(key, b"") is None}
            if None not in item.backs.values():
                return
        item.state.why = Obstacle(
            "waits for the repair of a damaged reference; `atoll repair start scrub` begins it"
        )

    # --- deleting

    def _is_whole(self, form: Form, item: Item) -> bool:
        return len(item.confirmed) == len(form.places(item.partition))

    async def _notify(self, form: Form, items: Sequence[Item]) -> None:
        """Send CODED to the peers that hold these chunks in the old form. A lost message only costs time."""
        names: dict[str, list[bytes]] = {}
        others: dict[bytes, Collection[str]] = {}
        for item in items:
            run = item.state.run
            if item.k == form.k or not self._is_whole(form, item):
                continue
            if run not in others and item.k == 1:
                others[run] = form.epoch.table.owners(item.partition)
            elif run not in others:
                located = await self._chunks.fragments.locate(item.name)
                others[run] = sorted(m for m, held in located.items() if any(k != form.k for k, _ in held))
            for member in others[run]:
                names.setdefault(member, []).append(item.name)
        for member, batch in names.items():
            if member != self._replica.me and self._replica.may_be_alive(member):
                self._replica.send(member, messages.Coded(self._replica.tag, batch), ASK_S, lambda _: None)

    async def _clear(self, form: Form, items: Sequence[Item]) -> set[bytes]:
        """Delete the items that all places have confirmed (FRAG-4), and return their runs."""
        cleared: set[bytes] = set()
        if self._replica.tag != form.tag:
            return cleared
        removals, pages = [], []
        for item in items:
            store = self.misplaced.store_of(item.state.run)
            if not self._is_whole(form, item) or not store.references_of(item.key, 1):
                continue  # garbage is kept a while for running reads
            attempts = [attempt for _, attempt, _ in item.references]
            ended = self.env.future()
            if item.more:
                store.drop([item.key + attempt for attempt in attempts], ended.set_result)
                pages.append((item, ended))
            else:
                store.remove(item.key, ended.set_result, attempts)
                removals.append((item, ended))
        for item, ended in removals:
            if await ended is not None:
                item.state.pause_s = 0.0
                cleared.add(item.state.run)
                self.misplaced.cleared(item.key, item.length)
                self.did(1, item.length)
        for item, ended in pages:
            if await ended is None:
                self.check(item.name)
        return cleared
