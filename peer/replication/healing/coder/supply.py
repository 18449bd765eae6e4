"""Sends the places of a misplaced copy or fragment the bytes that they lack.

CODER-2  While a place is absent or refuses, nothing could be deleted, so nothing is encoded: the other disks would only
    fill up. Excepted are chunks of an earlier code with fewer than k + f fragments, which nothing else repairs.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

from peer.errors import AtollError, Corrupt, NotFound
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import chunk_partition
from peer.replication.fragments.coordinator import Failures
from peer.replication.fragments.refer import Reference
from peer.replication.healing.coder.forms import Form
from peer.replication.healing.coder.misplaced import is_copies
from peer.replication.healing.coder.turns import Taker, Turn, Turns
from peer.replication.replica import Replica
from peer.storage.records import NAME_BYTES
from ring.code import tolerated_losses

DOUBT_S = 10.0
"""If the pauses of a run that waits for repair have grown to this, its references may be dead."""
ASKED_MOST = 16

IsMissed = Callable[[bytes, bytes, bytes], Awaitable[bool]]


@dataclass(slots=True)
class Piece:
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


class Supply:
    """`check_reference(reference, back pointer)` has the garbage collector check a reference that may be dead. `careless`
    switches CODER-2 off, for a simulation."""

    def __init__(
        self, replica: Replica, chunks: Chunks, turns: Turns, check_reference: Callable[[bytes, bytes], None],
        is_missed: IsMissed, careless: bool,
    ) -> None:  # fmt: skip
        self.counts = dict.fromkeys(("encoded", "decoded", "forwarded", "copied", "sent_bytes"), 0)
        self._replica = replica
        self._chunks = chunks
        self._turns = turns
        self._check_reference = check_reference
        self._is_missed = is_missed
        self._careless = careless

    async def send(self, form: Form, piece: Piece) -> None:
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
        finishes = len(piece.confirmed | wanted) == len(places) or self._careless
        try:
            if not wanted or self._replica.tag != form.tag:
                return
            if moved and await self._forward(form, piece):
                return
            if moved or finishes or await self._is_endangered(form, piece):  # CODER-2
                await self._convert(form, piece, wanted, by_coder=finishes)
        except Corrupt:
            self._doubt(piece)
            piece.turn.why = (
                f"chunk {piece.name.hex()} is lost; what is left of it stays until its object is deleted"
            )
            await self._note_missing(form, piece)
        except AtollError as error:
            piece.turn.why = str(error)
            await self._note_missing(form, piece)

    async def _note_missing(self, form: Form, piece: Piece) -> None:
        if piece.k not in (1, form.k) and await self._left(piece) < piece.k and self._replica.tag == form.tag:
            for reference in piece.references[:ASKED_MOST]:
                if await self._is_missed(*reference):
                    piece.turn.missing += 1
                    return

    async def _forward(self, form: Form, piece: Piece) -> bool:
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
        self.counts["forwarded"] += took
        return True

    async def _convert(self, form: Form, piece: Piece, wanted: set[int], *, by_coder: bool) -> None:
        """Get the whole chunk, and send these places their bytes. Those that have refused lately come first."""
        lease, sources = await self._chunks.fragments.whole(piece.name)
        with lease:
            self.counts["decoded"] += piece.k > 1 or sources != [self._replica.me]
            self.counts["copied" if form.k == 1 else "encoded"] += 1
            each = form.bytes_each(lease.length)
            await self._replica.throttle.spend(max(lease.length, each * len(wanted)))
            doubtful = {at for at in wanted if self._turns.is_doubtful(self._taker(form, piece, at))}
            for indexes in filter(None, (doubtful, wanted - doubtful)):
                if self._replica.tag != form.tag or any(self._is_refused(form, piece, at) for at in wanted):
                    return
                failures: Failures = {}
                took = await form.send(lease, piece.references[0], indexes, by_coder, failures)
                self._note(form, piece, took, failures, each)

    async def _is_endangered(self, form: Form, piece: Piece) -> bool:
        if piece.k == 1:
            return False  # the owners repair their copies
        return await self._left(piece) < piece.k + max(1, tolerated_losses(form.epoch.replicas))

    async def _left(self, piece: Piece) -> int:
        """How many different fragments of the piece's k the living members have."""
        found = await self._chunks.fragments.locate(piece.name)
        return len({index for held in found.values() for k, index in held if k == piece.k})

    def _taker(self, form: Form, piece: Piece, index: int) -> Taker:
        member = form.places(piece.partition)[index]
        assert member is not None
        return member, member in form.epoch.table.owners(piece.partition)

    def _is_refused(self, form: Form, piece: Piece, index: int) -> bool:
        taker = self._taker(form, piece, index)
        if why := self._turns.refuses(taker):
            piece.turn.why, piece.turn.waits_for = why, taker
        return bool(why)

    def _note(self, form: Form, piece: Piece, took: Collection[int], failures: Failures, each: int) -> None:
        """Note which places have taken `each` bytes, and which have not."""
        piece.sent = piece.sent or bool(took)
        if len(piece.backs) == 1:  # that reference went with the bytes
            piece.confirmed.update(took)
        self.counts["sent_bytes"] += each * len(took)
        for index, member in enumerate(form.places(piece.partition)):
            if index in took:
                self._turns.took(self._taker(form, piece, index))
            elif member in failures:
                self._turns.refused(self._taker(form, piece, index), failures[member])
                self._is_refused(form, piece, index)

    def _doubt(self, piece: Piece) -> None:
        """Have the garbage collector check the references."""
        for name, attempt, back in piece.references:
            self._check_reference(self._chunks.store.key_of(name) + attempt, back)
