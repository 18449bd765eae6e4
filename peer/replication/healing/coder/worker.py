"""The worker that hands misplaced copies and fragments over to their places, and then deletes them.

For a few chunks at a time it sends the references to all places, sends the bytes that these lack, deletes, and tells the
peers that hold the same chunks (CODED). Fragments are deterministic, so two coders on one chunk only waste work.

FRAG-4  Misplaced bytes with references are deleted only when all places have confirmed their bytes and each of these
    references, under one epoch. In the turn that queues the deletion that epoch is still in force, and there is no other
    reference. Beyond MAX_REFERENCES, confirmed references go page by page.
FRAG-5  Anti-entropy and hints fetch no copy for a reference that all holders confirm (`Coder.are_coded`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import islice

from peer.jobs.workers import Worker
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.env import Reply, RowStore
from peer.replication.fragments.refer import Reference
from peer.replication.garbage.attempt_state import ask_for_each
from peer.replication.garbage.orphans import ASK_S, MAX_REFERENCES
from peer.replication.healing.coder.forms import Form, form_of
from peer.replication.healing.coder.misplaced import Misplaced, run_of
from peer.replication.healing.coder.supply import IsMissed, Parcel, Supply
from peer.replication.healing.coder.turns import Turn, Turns
from peer.replication.messages import ACK, Ack
from peer.replication.replica import Replica
from peer.reports.report import CodingReport
from ring.hashing import partition_of

CHUNKS_A_STEP = 64
ROWS_A_STEP = 2_000
MIN_STEP_BYTES, MAX_STEP_BYTES = 16 << 20, 64 << 20
"""A step costs each place a flush, but until its end its bytes exist in both forms. The steps of all peers must fit into
half a disk's floor, so each takes a quarter of it, within these bounds."""
AT_ONCE = 2
SOON_MOST = 4_096
MANY = 100_000
WATCH_S = 2.0
"""How often a waiting coder looks whether members have died or returned."""
STALLED_S = 3.0
"""A coder that is held up, and has cleared nothing for so long, has no rate."""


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
        is_missed: IsMissed, floor_bytes: int = 0,
    ) -> None:  # fmt: skip
        super().__init__(replica.env)
        self._replica = replica
        self._chunks = chunks
        self._rows = rows
        self.on_many: Callable[[], None] = lambda: None
        """Called after each step that got further, while MANY items wait and the rows are not cached."""
        self._step_bytes = min(max(floor_bytes // 4, MIN_STEP_BYTES), MAX_STEP_BYTES)
        self.misplaced = Misplaced(replica, rows, chunks.store, self.wake)
        self._turns = Turns(replica, self.misplaced)
        self._since_s: float | None = None
        self._soon: dict[bytes, None] = {}  # names of chunks that probably have their form
        self._supply = Supply(replica, chunks, self._turns, check_reference, is_missed)
        self.detail = self._supply.counts
        replica.serve(messages.Coded, self._on_coded)

    # --- for the other workers

    async def are_coded(self, references: Sequence[Reference]) -> list[bool]:
        """For each reference, whether all holders have it now, beside their fragments (FRAG-5). Without a code, or with
        an absent holder, none is asked."""
        epoch = self._replica.epoch
        if epoch.seats is None:
            return [False] * len(references)
        form = form_of(self._replica, self._chunks)
        asked = [one for one in references if not form.absent(partition_of(one[0], epoch.partition_power))]
        said = await form.confirm(asked)
        whole = {
            one for one, has in zip(asked, said.indexes, strict=True) if len(has) == epoch.seats.code.width
        }
        return [one in whole for one in references]

    @property
    def missing(self) -> int:
        """Chunks of an earlier code that cannot be read. No holder of the present seats knows of them (EVICT-8)."""
        return self._turns.missing()

    def check(self, name: bytes) -> None:
        """Delete soon what is misplaced here of this chunk, if it has its form."""
        if len(self._soon) < SOON_MOST and self.misplaced.runs:
            self._soon[name] = None
            self.wake()

    def _on_coded(self, message: messages.Coded, reply: Reply[Ack]) -> None:
        for name in message.names[:CHUNKS_A_STEP]:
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
        return {
            "looked": self.misplaced.looked,
            "copy_bytes": self.misplaced.total(copies=True).bytes,
            "moving_bytes": moved.bytes,
            "misplaced": moved.count,
            "data_bytes": self.misplaced.data_bytes,
            "held_bytes": fragments.held_bytes,
        }

    # --- Worker

    def start(self) -> None:
        self._turns.try_again()
        self.wake()

    def queue(self) -> int:
        return sum(amount.count for amount in self.misplaced.runs.values())

    def oldest_s(self) -> float | None:
        """For how long there has been work."""
        return None if self._since_s is None or not self.misplaced.runs else self.env.now() - self._since_s

    def rate(self) -> float:
        """0 while it stalls: the average would go on promising an end for a minute."""
        return 0.0 if self.last_error and self.env.now() - self._did_s > STALLED_S else super().rate()

    def rest_s(self) -> float:
        if not self.misplaced.runs:
            return self.every_s
        return min(WATCH_S, max(0.05, self._turns.due_s() - self.env.now()))

    async def step(self) -> bool:
        self.misplaced.follow()
        if not self.misplaced.runs:
            self._soon.clear()
            self._since_s = None
        elif self._since_s is None:
            self._since_s = self.env.now()
        form, busy = form_of(self._replica, self._chunks), bool(self._soon)
        self._turns.follow(form)
        done_before = self.done
        parcels, turns = await self._take(form)
        told = self._told({parcel.key for parcel in parcels})
        await self._confirm(form, told + parcels)
        await self._clear(form, told)  # first, as that makes room
        lacking = [parcel for parcel in parcels if parcel.lacking]
        await self._replica.throttle.each(lacking, partial(self._supply.send, form), AT_ONCE, rests=False)
        await self._supply.confirm(form, lacking)
        sent = [parcel for parcel in parcels if parcel.sent]
        await self._confirm(form, [parcel for parcel in sent if not self._is_whole(form, parcel)])
        await self._tell(form, sent)
        cleared = await self._clear(form, parcels)
        for turn in turns:
            if not turn.cursor:
                self.misplaced.recount(turn.run)
            if not turn.cursor or (turn.waits_for is not None and turn.run not in cleared):
                self._turns.pause(turn)
        if self.done > done_before and self._rows.cache.cold and self.queue() >= MANY:
            self.on_many()
        self.last_error = self._turns.why()
        return busy or bool(turns)

    # --- choosing

    async def _take(self, form: Form) -> tuple[list[Parcel], list[Turn]]:
        """The parcels of one step, and the runs that they are from. A run's cursor is empty after its last row."""
        parcels: list[Parcel] = []
        turns: list[Turn] = []
        rows = size = references = 0
        is_cautious = self.last_error or self.per_second or self._replica.throttle.busy()
        step_bytes = MIN_STEP_BYTES if is_cautious else self._step_bytes

        def enough() -> bool:
            most = len(parcels) >= CHUNKS_A_STEP or references >= MAX_REFERENCES
            return most or rows >= ROWS_A_STEP or size >= step_bytes

        while not enough() and (turn := self._turns.next(form)) is not None:
            turns.append(turn)
            start, turn.cursor = turn.cursor, b""
            turn.missing = turn.missing if start else 0
            rows += 1
            await self.misplaced.warm(turn.run, start)
            for key, length in self.misplaced.scan(turn.run, start):
                if enough():
                    turn.cursor = key
                    break
                rows += 1
                if length is not None and (parcel := self._parcel(key, length)):
                    parcels.append(parcel)
                    size += length if parcel.k == form.k else length * parcel.k
                    references += len(parcel.backs)
        return parcels, turns

    def _told(self, taken: Collection[bytes]) -> list[Parcel]:
        """What is misplaced here of the next chunks in `_soon`, except under the keys `taken`."""
        parcels: list[Parcel] = []
        for name in list(islice(self._soon, CHUNKS_A_STEP)):
            del self._soon[name]
            for key in self.misplaced.keys_of(name):
                length = None if key in taken else self.misplaced.length_of(key)
                if length is not None and (parcel := self._parcel(key, length)):
                    parcels.append(parcel)
            if sum(len(parcel.backs) for parcel in parcels) >= MAX_REFERENCES:
                break
        return parcels

    def _parcel(self, key: bytes, length: int) -> Parcel | None:
        """None without references: such bytes are garbage, which stays for its readers."""
        run = run_of(key)
        found = self.misplaced.store_of(run).references_of(key, MAX_REFERENCES + 1)
        backs = dict(found[:MAX_REFERENCES])
        return Parcel(key, length, self._turns.of(run), backs, len(found) > len(backs)) if found else None

    # --- asking the places

    async def _confirm(self, form: Form, parcels: Sequence[Parcel]) -> None:
        """Send the references, and note the places that have them all, and those that lack their bytes."""
        for parcel in parcels:
            parcel.confirmed, parcel.lacking = set(), set()
            if None in parcel.backs.values():
                await self._mend(form, parcel)
        asked = [(parcel, parcel.references) for parcel in parcels if parcel.references]
        if not asked or self._replica.tag != form.tag:
            return
        said = await form.confirm([one for _, references in asked for one in references])
        assert said.tag == form.tag, "FRAG-4: answers of another epoch"
        indexes, lacking = iter(said.indexes), iter(said.lacking)
        for parcel, references in asked:
            parcel.confirmed = set.intersection(*islice(indexes, len(references)))
            parcel.lacking = set().union(*islice(lacking, len(references)))
            for member in form.places(parcel.partition) if said.failures else ():
                if member in said.failures and not parcel.turn.why:
                    parcel.turn.why = self._turns.failure(member, said.failures[member])

    async def _mend(self, form: Form, parcel: Parcel) -> None:
        """Learn the back pointers of damaged references from the places."""
        message = messages.References(form.tag, [self._chunks.store.key_of(parcel.name)])
        for member in filter(self._replica.may_be_alive, filter(None, form.places(parcel.partition))):
            for theirs in await ask_for_each(self.env, self._replica.send, member, message, ASK_S) or ():
                parcel.backs |= {one: back for one, back in theirs if parcel.backs.get(one, b"") is None}
            if None not in parcel.backs.values():
                return
        parcel.turn.why = "waits for the repair of a damaged reference; `atoll repair start scrub` begins it"

    # --- deleting

    def _is_whole(self, form: Form, parcel: Parcel) -> bool:
        return len(parcel.confirmed) == len(form.places(parcel.partition))

    async def _tell(self, form: Form, parcels: Sequence[Parcel]) -> None:
        """Send CODED to the peers that hold these chunks in the old form. A lost message only costs time."""
        names: dict[str, list[bytes]] = {}
        others: dict[bytes, Collection[str]] = {}
        for parcel in parcels:
            run = parcel.turn.run
            if parcel.k == form.k or not self._is_whole(form, parcel):
                continue
            if run not in others and parcel.k == 1:
                others[run] = form.epoch.table.owners(parcel.partition)
            elif run not in others:
                found = await self._chunks.fragments.locate(parcel.name)
                others[run] = sorted(one for one, held in found.items() if any(k != form.k for k, _ in held))
            for member in others[run]:
                names.setdefault(member, []).append(parcel.name)
        for member, some in names.items():
            if member != self._replica.me and self._replica.may_be_alive(member):
                self._replica.send(member, messages.Coded(self._replica.tag, some), ASK_S, lambda _: None)

    async def _clear(self, form: Form, parcels: Sequence[Parcel]) -> set[bytes]:
        """Delete the parcels that all places have confirmed (FRAG-4), and return their runs."""
        cleared: set[bytes] = set()
        if self._replica.tag != form.tag:
            return cleared
        removals, pages = [], []
        for parcel in parcels:
            store = self.misplaced.store_of(parcel.turn.run)
            if not self._is_whole(form, parcel) or not store.references_of(parcel.key, 1):
                continue  # without references it stays for its readers
            attempts = [attempt for _, attempt, _ in parcel.references]
            ended = self.env.future()
            if parcel.more:
                store.drop([parcel.key + attempt for attempt in attempts], ended.set_result)
                pages.append((parcel, ended))
            else:
                store.remove(parcel.key, ended.set_result, attempts)
                removals.append((parcel, ended))
        for parcel, ended in removals:
            if await ended is not None:
                parcel.turn.pause_s = 0.0
                cleared.add(parcel.turn.run)
                self.misplaced.cleared(parcel.key, parcel.length)
                self.did(1, parcel.length)
        for parcel, ended in pages:
            if await ended is None:
                self.check(parcel.name)
        return cleared
