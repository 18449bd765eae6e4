"""The worker that hands misplaced copies and fragments over to their places, and then deletes them.

For a few chunks at a time it sends the references to all places, sends the bytes that these lack, asks them again, deletes,
and tells the peers that hold the same chunks (CODED). Fragments are deterministic, so two coders on one chunk only waste
work.

FRAG-4  Misplaced bytes with references are deleted only when all places have confirmed their bytes and each of these
    references, under one epoch. In the turn that queues the deletion that epoch is still in force, and there is no other
    reference. Beyond REFERENCES_MOST, confirmed references go page by page.
FRAG-5  Anti-entropy and hints fetch no copy for a reference that all holders confirm (`Coder.settled`).
CODER-2  While a place is absent or refuses, nothing could be deleted, so nothing is encoded: the other disks would only
    fill up. Excepted are chunks of an earlier code with fewer than k + f fragments, which nothing else repairs.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from peer.errors import AtollError, Corrupt, NotFound
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import chunk_partition
from peer.replication.env import Reply, RowStore
from peer.replication.fragments.coordinator import Failures
from peer.replication.fragments.refer import Reference
from peer.replication.garbage.attempt_state import ask_for_each
from peer.replication.garbage.orphans import ASK_S, REFERENCES_MOST
from peer.replication.healing.coder.forms import Form, form_of
from peer.replication.healing.coder.misplaced import Misplaced, is_copies, run_of
from peer.replication.healing.coder.turns import Taker, Turn, Turns
from peer.replication.messages import CODED, OK, REFERENCES
from peer.replication.replica import Replica
from peer.replication.workers import Worker
from peer.state.report import CodingReport
from peer.storage.records import NAME_BYTES
from ring.code import tolerated
from ring.hashing import partition_of

CHUNKS_A_STEP = 64
ROWS_A_STEP = 2_000
STEP_BYTES = 16 << 20
"""Until the end of a step these bytes exist in both forms. The steps of all peers must fit into half a disk's floor."""
AT_ONCE = 2
SOON_MOST = 4_096
DOUBT_S = 10.0
WATCH_S = 2.0
"""How often a waiting coder looks whether members have died or returned."""


@dataclass(slots=True)
class _Piece:
    """A misplaced copy or fragment, and what its places have said."""

    key: bytes
    length: int
    turn: Turn
    backs: dict[bytes, bytes | None]
    """A page of its references: the back pointer of each attempt, None if the row is damaged."""
    more: bool
    """Whether it has further references."""
    confirmed: set[int] = field(default_factory=set)
    lacking: set[int] = field(default_factory=set)
    sent: bool = False

    @property
    def name(self) -> bytes:
        return self.key[-NAME_BYTES:]

    @property
    def partition(self) -> int:
        return chunk_partition(self.key)

    @property
    def k(self) -> int:
        return 1 if is_copies(self.turn.run) else self.key[2]

    @property
    def references(self) -> list[Reference]:
        return [(self.name, attempt, back) for attempt, back in self.backs.items() if back is not None]


class Coder(Worker):
    """One peer's coder. Its items are the misplaced copies and fragments that it deletes, whoever has coded them.

    `check_reference(reference, back pointer)` has the garbage collector check a reference that may be dead.
    """

    name = "coder"
    every_s = 86_400.0  # it is woken

    def __init__(
        self, replica: Replica, chunks: Chunks, rows: RowStore, check_reference: Callable[[bytes, bytes], None],
        unsafe: frozenset[str] = frozenset(),
    ) -> None:  # fmt: skip
        super().__init__(replica.env)
        self._replica = replica
        self._chunks = chunks
        self._check_reference = check_reference
        self._unsafe = unsafe
        self.misplaced = Misplaced(replica, rows, chunks.store, self.wake)
        self._turns = Turns(replica, self.misplaced, "coder_enough" in unsafe)
        self._soon: dict[bytes, None] = {}  # names of chunks that probably have their form
        self.detail = dict.fromkeys(("encoded", "decoded", "forwarded", "copied", "sent_bytes"), 0)
        replica.serve(messages.Coded, self._on_coded)

    # --- for the other workers

    async def settled(self, references: Sequence[Reference]) -> list[bool]:
        """For each reference, whether all holders have it now, beside their fragments (FRAG-5). Without a code, or with
        an absent holder, none is asked."""
        epoch = self._replica.epoch
        if epoch.seats is None or "copy_refetched" in self._unsafe:
            return [False] * len(references)
        form = form_of(self._replica, self._chunks)
        asked = [one for one in references if not form.absent(partition_of(one[0], epoch.partition_power))]
        said = await form.confirm(asked)
        whole = {
            one for one, has in zip(asked, said.indexes, strict=True) if len(has) == epoch.seats.code.width
        }
        return [one in whole for one in references]

    def check(self, name: bytes) -> None:
        """Delete soon what is misplaced here of this chunk, if it has its form."""
        if len(self._soon) < SOON_MOST and self.misplaced.runs:
            self._soon[name] = None
            self.wake()

    def _on_coded(self, message: messages.Coded, reply: Reply) -> None:
        for name in message.names[:CHUNKS_A_STEP]:
            self.check(name)
        reply((OK,))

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
            "fragment_bytes": moved.bytes,
            "misplaced": moved.count,
            "holds": fragments.held_bytes,
        }

    # --- Worker

    def start(self) -> None:
        self._turns.try_again()
        self.wake()

    def queue(self) -> int:
        return sum(amount.count for amount in self.misplaced.runs.values())

    def rest_s(self) -> float:
        if not self.misplaced.runs:
            return self.every_s
        return min(WATCH_S, max(0.05, self._turns.due_s() - self.env.now()))

    async def step(self) -> bool:
        self.misplaced.follow()
        if told := bool(self._soon):
            form, pieces = form_of(self._replica, self._chunks), self._told()
            await self._confirm(form, pieces)
            await self._clear(form, pieces)
        form = form_of(self._replica, self._chunks)
        self._turns.follow(form)
        self.last_error = self._turns.why
        pieces, turns = self._take(form)
        if not turns:
            return told
        await self._confirm(form, pieces)
        lacking = [piece for piece in pieces if piece.lacking]
        await self._replica.throttle.each(lacking, partial(self._supply, form), AT_ONCE, rests=False)
        sent = [piece for piece in pieces if piece.sent]
        await self._confirm(form, sent)
        await self._tell(form, sent)
        cleared = await self._clear(form, pieces)
        for turn in turns:
            if not turn.cursor:
                self.misplaced.recount(turn.run)
            if not turn.cursor or (turn.waits_for is not None and turn.run not in cleared):
                self._turns.pause(turn)
        return True

    # --- choosing

    def _take(self, form: Form) -> tuple[list[_Piece], list[Turn]]:
        """The pieces of one step, and the runs that they are from. A run's cursor is empty after its last row."""
        pieces: list[_Piece] = []
        turns: list[Turn] = []
        rows = size = references = 0

        def enough() -> bool:
            most = len(pieces) >= CHUNKS_A_STEP or references >= REFERENCES_MOST
            return most or rows >= ROWS_A_STEP or size >= STEP_BYTES

        while not enough() and (turn := self._turns.next()) is not None:
            turns.append(turn)
            start, turn.cursor, turn.waits_for = turn.cursor, b"", None
            if not start:
                absent = form.absent(chunk_partition(turn.run))
                turn.why = self._turns.absence(absent[0]) if absent else ""
            rows += 1
            for key, length in self.misplaced.scan(turn.run, start):
                if enough():
                    turn.cursor = key
                    break
                rows += 1
                if length is not None and (piece := self._piece(key, length)):
                    pieces.append(piece)
                    size += length if piece.k == form.k else length * piece.k
                    references += len(piece.backs)
        return pieces, turns

    def _told(self) -> list[_Piece]:
        """What is misplaced here of the next chunks in `_soon`."""
        pieces: list[_Piece] = []
        for name in list(islice(self._soon, CHUNKS_A_STEP)):
            del self._soon[name]
            for key in self.misplaced.keys_of(name):
                if (length := self.misplaced.length_of(key)) is not None and (
                    piece := self._piece(key, length)
                ):
                    pieces.append(piece)
            if sum(len(piece.backs) for piece in pieces) >= REFERENCES_MOST:
                break
        return pieces

    def _piece(self, key: bytes, length: int) -> _Piece | None:
        """None without references: such bytes are garbage, which stays for its readers."""
        run = run_of(key)
        found = self.misplaced.store_of(run).references_of(key, REFERENCES_MOST + 1)
        backs = dict(found[:REFERENCES_MOST])
        return _Piece(key, length, self._turns.of(run), backs, len(found) > len(backs)) if found else None

    # --- asking the places

    async def _confirm(self, form: Form, pieces: Sequence[_Piece]) -> None:
        """Send the references, and note the places that have them all, and those that lack their bytes."""
        for piece in pieces:
            piece.confirmed, piece.lacking = set(), set()
            if None in piece.backs.values():
                await self._mend(form, piece)
        asked = [(piece, piece.references) for piece in pieces if piece.references]
        if not asked or self._replica.tag != form.tag:
            return
        said = await form.confirm([one for _, references in asked for one in references])
        assert said.tag == form.tag, "FRAG-4: answers of another epoch"
        indexes, lacking = iter(said.indexes), iter(said.lacking)
        for piece, references in asked:
            piece.confirmed = set.intersection(*islice(indexes, len(references)))
            piece.lacking = set().union(*islice(lacking, len(references)))
            for member in form.places(piece.partition) if said.failures else ():
                if member in said.failures and not piece.turn.why:
                    piece.turn.why = self._turns.failure(member, said.failures[member])

    async def _mend(self, form: Form, piece: _Piece) -> None:
        """Learn the back pointers of damaged references from the places."""
        message = (REFERENCES, form.tag, [self._chunks.store.key_of(piece.name)])
        for member in filter(self._replica.may_be_alive, filter(None, form.places(piece.partition))):
            for theirs in await ask_for_each(self.env, self._replica.send, member, message, ASK_S) or ():
                piece.backs |= {one: back for one, back in theirs if piece.backs.get(one, b"") is None}
            if None not in piece.backs.values():
                return
        piece.turn.why = "waits for the repair of a damaged reference; `atoll repair start scrub` begins it"

    # --- sending

    async def _supply(self, form: Form, piece: _Piece) -> None:
        """Send bytes to the places that lack them. What goes wrong is noted in the piece's turn."""
        places, wanted = form.places(piece.partition), piece.lacking
        moved = piece.k == form.k and piece.key[3] < len(places)
        if moved:
            wanted = wanted & {piece.key[3]}
        elif piece.k == form.k and piece.confirmed:
            wanted = set()  # the holders repair each other
        if not wanted:
            if piece.turn.pause_s >= DOUBT_S:  # repair fetches nothing for a dead reference
                self._doubt(piece)
            return
        wanted = {index for index in wanted if not self._is_refused(form, piece, index)}
        finishes = len(piece.confirmed | wanted) == len(places) or "coder_enough" in self._unsafe
        try:
            if not wanted or self._replica.tag != form.tag:
                return
            if moved and await self._forward(form, piece):
                return
            if moved or finishes or await self._is_endangered(form, piece):  # CODER-2
                await self._convert(form, piece, wanted, by_coder=finishes)
        except Corrupt:
            self._doubt(piece)
            piece.turn.why = f"too little is left of chunk {piece.name.hex()}; `atoll audit` names its object"
        except AtollError as error:
            piece.turn.why = str(error)

    async def _forward(self, form: Form, piece: _Piece) -> bool:
        """Send the fragment of a moved seat as it is. False if it is damaged here."""
        await self._replica.throttle.spend(piece.length)
        failures: Failures = {}
        fragments, reference = self._chunks.fragments, piece.references[0]
        took = await fragments.forward(piece.key[2:], *reference[1:], by_coder=True, failures=failures)
        if own := failures.get(self._replica.me):
            if isinstance(own, Corrupt | NotFound):
                return False
            raise own
        self._note(form, piece, [piece.key[3]] * took, failures, piece.length)
        self.detail["forwarded"] += took
        return True

    async def _convert(self, form: Form, piece: _Piece, wanted: set[int], *, by_coder: bool) -> None:
        """Get the whole chunk, and send these places their bytes. Those that have refused lately come first."""
        lease, sources = await self._chunks.fragments.whole(piece.name)
        with lease:
            self.detail["decoded"] += piece.k > 1 or sources != [self._replica.me]
            self.detail["copied" if form.k == 1 else "encoded"] += 1
            each = form.bytes_each(lease.length)
            await self._replica.throttle.spend(max(lease.length, each * len(wanted)))
            doubtful = {at for at in wanted if self._turns.is_doubtful(self._taker(form, piece, at))}
            for indexes in filter(None, (doubtful, wanted - doubtful)):
                if self._replica.tag != form.tag or any(self._is_refused(form, piece, at) for at in wanted):
                    return
                failures: Failures = {}
                took = await form.send(lease, piece.references[0], indexes, by_coder, failures)
                self._note(form, piece, took, failures, each)

    async def _is_endangered(self, form: Form, piece: _Piece) -> bool:
        if piece.k == 1:
            return False  # the owners repair their copies
        found = await self._chunks.fragments.locate(piece.name, everybody=True)
        left = {index for held in found.values() for k, index in held if k == piece.k}
        return len(left) < piece.k + max(1, tolerated(form.epoch.replicas))

    def _taker(self, form: Form, piece: _Piece, index: int) -> Taker:
        member = form.places(piece.partition)[index]
        assert member is not None
        return member, member in form.epoch.table.owners(piece.partition)

    def _is_refused(self, form: Form, piece: _Piece, index: int) -> bool:
        taker = self._taker(form, piece, index)
        if why := self._turns.refuses(taker):
            piece.turn.why, piece.turn.waits_for = why, taker
        return bool(why)

    def _note(self, form: Form, piece: _Piece, took: Collection[int], failures: Failures, each: int) -> None:
        """Note which places have taken `each` bytes, and which have not."""
        piece.sent = piece.sent or bool(took)
        self.detail["sent_bytes"] += each * len(took)
        for index, member in enumerate(form.places(piece.partition)):
            if index in took:
                self._turns.took(self._taker(form, piece, index))
            elif member in failures:
                self._turns.refused(self._taker(form, piece, index), failures[member])
                self._is_refused(form, piece, index)

    def _doubt(self, piece: _Piece) -> None:
        for name, attempt, back in piece.references:
            self._check_reference(self._chunks.store.key_of(name) + attempt, back)

    # --- deleting

    def _is_whole(self, form: Form, piece: _Piece) -> bool:
        if "coder_enough" in self._unsafe and form.k > 1:
            return form.epoch.enough(piece.partition, piece.confirmed)
        return len(piece.confirmed) == len(form.places(piece.partition))

    async def _tell(self, form: Form, pieces: Sequence[_Piece]) -> None:
        """Send CODED to the peers that hold these chunks in the old form. A lost message only costs time."""
        names: dict[str, list[bytes]] = {}
        others: dict[bytes, Collection[str]] = {}
        for piece in pieces:
            run = piece.turn.run
            if piece.k == form.k or not self._is_whole(form, piece):
                continue
            if run not in others and piece.k == 1:
                others[run] = form.epoch.table.owners(piece.partition)
            elif run not in others:
                found = await self._chunks.fragments.locate(piece.name, everybody=True)
                others[run] = sorted(one for one, held in found.items() if any(k != form.k for k, _ in held))
            for member in others[run]:
                names.setdefault(member, []).append(piece.name)
        for member, some in names.items():
            if member != self._replica.me and self._replica.may_be_alive(member):
                self._replica.send(member, (CODED, self._replica.tag, some), ASK_S, lambda _: None)

    async def _clear(self, form: Form, pieces: Sequence[_Piece]) -> set[bytes]:
        """Delete the pieces that all places have confirmed (FRAG-4), and return their runs."""
        cleared: set[bytes] = set()
        if self._replica.tag != form.tag and "coder_any_epoch" not in self._unsafe:
            return cleared
        removals, pages = [], []
        for piece in pieces:
            store = self.misplaced.store_of(piece.turn.run)
            now = dict(store.references_of(piece.key, REFERENCES_MOST))
            if piece.sent and not now.keys() >= piece.backs.keys():
                self._doubt(piece)  # the places may have got the reference after its DROP
            if not self._is_whole(form, piece) or not now:
                continue
            attempts = [attempt for _, attempt, _ in piece.references]
            ended = self.env.future()
            if piece.more:
                store.drop([piece.key + attempt for attempt in attempts], ended.set_result)
                pages.append((piece, ended))
            else:
                store.remove(
                    piece.key,
                    ended.set_result,
                    list(now) if "coder_any_reference" in self._unsafe else attempts,
                )
                removals.append((piece, ended))
        for piece, ended in removals:
            if await ended is not None:
                piece.turn.pause_s = 0.0
                cleared.add(piece.turn.run)
                self.misplaced.cleared(piece.key, piece.length)
                self.did(1, piece.length)
        for piece, ended in pages:
            if await ended is None:
                self.check(piece.name)
        return cleared
