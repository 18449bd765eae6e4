"""Sends the places of a misplaced copy or fragment the bytes that they lack.

CODER-2  While a place is absent or refuses, nothing could be deleted, so nothing is encoded: the other disks would only
    fill up. Excepted are chunks of an earlier code with fewer than k + f fragments, which nothing else repairs.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field

from peer.errors import AtollError, Corrupt, NotFound
from peer.replication.chunks.confirm import Written
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import chunk_partition
from peer.replication.chunks.timings import FLUSH_AFTER_S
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
UNSEEN_S = 2 * FLUSH_AFTER_S
"""For so long after its search, a place may still say that it lacks what it fetches (WRITE-1)."""
ASKED_MOST = 16

IsMissed = Callable[[bytes, bytes, bytes], Awaitable[bool]]


@dataclass(slots=True)
class Parcel:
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
    sent: set[int] = field(default_factory=set)
    """The places that took its bytes, which may be `unconfirmed`."""
    unconfirmed: list[Written] = field(default_factory=list)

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
    """`check_reference(reference, back pointer)` has the garbage collector check a reference that may be dead."""

    def __init__(
        self, replica: Replica, chunks: Chunks, turns: Turns, check_reference: Callable[[bytes, bytes], None],
        is_missed: IsMissed,
    ) -> None:  # fmt: skip
        self.counts = dict.fromkeys(("encoded", "decoded", "forwarded", "copied", "sent_bytes"), 0)
        self._replica = replica
        self._chunks = chunks
        self._turns = turns
        self._check_reference = check_reference
        self._is_missed = is_missed

    async def send(self, form: Form, parcel: Parcel) -> None:
        """Send bytes to the places that lack them. What goes wrong is noted in the parcel's turn."""
        places, wanted = form.places(parcel.partition), parcel.lacking
        moved = parcel.k == form.k and parcel.key[3] < len(places)
        if moved:
            wanted = wanted & {parcel.key[3]}
        elif parcel.k == form.k and parcel.confirmed:
            wanted = set()  # the holders repair each other
        if not wanted:
            if parcel.turn.pause_s >= DOUBT_S:  # repair fetches nothing for a dead reference
                self._doubt(parcel)
            return
        wanted = {index for index in wanted if not self._is_refused(form, parcel, index)}
        finishes = len(parcel.confirmed | wanted) == len(places)
        try:
            if not wanted or self._replica.tag != form.tag:
                return
            if moved and (self._may_be_fetched(form, parcel) or await self._forward(form, parcel)):
                return
            if moved or finishes or await self._is_endangered(form, parcel):  # CODER-2
                await self._convert(form, parcel, wanted, by_coder=finishes)
        except Corrupt:
            self._doubt(parcel)
            parcel.turn.why = (
                f"chunk {parcel.name.hex()} is lost; what is left of it stays until its object is deleted"
            )
            await self._note_missing(form, parcel)
        except AtollError as error:
            parcel.turn.why = str(error)
            await self._note_missing(form, parcel)

    async def confirm(self, form: Form, parcels: Sequence[Parcel]) -> None:
        """Have each place flush once for all that `send` gave it. Only then do its bytes count (FRAG-4)."""
        writes = [write for parcel in parcels for write in parcel.unconfirmed]
        lost = await self._chunks.fragments.confirm_writes(writes)
        for parcel in parcels:
            places = form.places(parcel.partition)
            failures = {write.member: lost[write] for write in parcel.unconfirmed if write in lost}
            self._note(form, parcel, (), failures, 0)
            parcel.sent = {index for index in parcel.sent if places[index] not in failures}
            if len(parcel.backs) == 1:  # that reference went with the bytes
                parcel.confirmed |= parcel.sent
            for index in parcel.sent:
                if not self._turns.refuses(taker := self._taker(form, parcel, index)):
                    self._turns.took(taker)

    async def _note_missing(self, form: Form, parcel: Parcel) -> None:
        if (
            parcel.k not in (1, form.k)
            and await self._left(parcel) < parcel.k
            and self._replica.tag == form.tag
        ):
            for reference in parcel.references[:ASKED_MOST]:
                if await self._is_missed(*reference):
                    parcel.turn.missing += 1
                    return

    def _may_be_fetched(self, form: Form, parcel: Parcel) -> bool:
        """Whether to leave a moved fragment to its new holder's repair. Reads search, too, so not if the run stalls."""
        is_patient = parcel.turn.pause_s < DOUBT_S
        return is_patient and self._chunks.fragments.was_located(parcel.name, form.made_s - UNSEEN_S)

    async def _forward(self, form: Form, parcel: Parcel) -> bool:
        """Send the fragment of a moved seat as it is. False if it is damaged here."""
        await self._replica.throttle.spend(parcel.length)
        failures: Failures = {}
        fragments, reference = self._chunks.fragments, parcel.references[0]
        took = await fragments.forward(
            parcel.key[2:], *reference[1:], by_coder=True, failures=failures, unconfirmed=parcel.unconfirmed
        )
        if own := failures.get(self._replica.me):
            if isinstance(own, Corrupt | NotFound):
                return False
            raise own
        self._note(form, parcel, [parcel.key[3]] * took, failures, parcel.length)
        self.counts["forwarded"] += took
        await self._pay(form, parcel, [parcel.key[3]] * took, parcel.length)
        return True

    async def _convert(self, form: Form, parcel: Parcel, wanted: set[int], *, by_coder: bool) -> None:
        """Get the whole chunk, and send these places their bytes. Those that have refused lately come first."""
        lease, sources = await self._chunks.fragments.whole(parcel.name)
        sent: list[int] = []
        with lease:
            self.counts["decoded"] += parcel.k > 1 or sources != [self._replica.me]
            self.counts["copied" if form.k == 1 else "encoded"] += 1
            length, each = lease.length, form.bytes_each(lease.length)
            await self._replica.throttle.spend(max(length, each * len(wanted)))
            doubtful = {at for at in wanted if self._turns.is_doubtful(self._taker(form, parcel, at))}
            for indexes in filter(None, (doubtful, wanted - doubtful)):
                if self._replica.tag != form.tag or any(self._is_refused(form, parcel, at) for at in wanted):
                    break
                failures: Failures = {}
                took = await form.send(
                    lease, parcel.references[0], indexes, by_coder, failures, parcel.unconfirmed
                )
                self._note(form, parcel, took, failures, each)
                sent += took
        await self._replica.throttle.bandwidth.pay(length, sources)
        await self._pay(form, parcel, sent, each)

    async def _pay(self, form: Form, parcel: Parcel, indexes: Sequence[int], each: int) -> None:
        """Wait for the limit between machines, after `each` bytes were sent to these places."""
        members = [self._taker(form, parcel, index)[0] for index in indexes]
        await self._replica.throttle.bandwidth.pay(each * len(members), members)

    async def _is_endangered(self, form: Form, parcel: Parcel) -> bool:
        if parcel.k == 1:
            return False  # the owners repair their copies
        return await self._left(parcel) < parcel.k + max(1, tolerated_losses(form.epoch.replicas))

    async def _left(self, parcel: Parcel) -> int:
        """How many different fragments of the parcel's k the living members have."""
        found = await self._chunks.fragments.locate(parcel.name)
        return len({index for held in found.values() for k, index in held if k == parcel.k})

    def _taker(self, form: Form, parcel: Parcel, index: int) -> Taker:
        member = form.places(parcel.partition)[index]
        assert member is not None
        return member, member in form.epoch.table.owners(parcel.partition)

    def _is_refused(self, form: Form, parcel: Parcel, index: int) -> bool:
        taker = self._taker(form, parcel, index)
        if why := self._turns.refuses(taker):
            parcel.turn.why, parcel.turn.waits_for = why, taker
        return bool(why)

    def _note(self, form: Form, parcel: Parcel, took: Collection[int], failures: Failures, each: int) -> None:
        """Note which places have taken `each` bytes, and which have not."""
        parcel.sent.update(took)
        self.counts["sent_bytes"] += each * len(took)
        for index, member in enumerate(form.places(parcel.partition)):
            if member in failures:
                self._turns.refused(self._taker(form, parcel, index), failures[member])
                self._is_refused(form, parcel, index)

    def _doubt(self, parcel: Parcel) -> None:
        """Have the garbage collector check the references."""
        for name, attempt, back in parcel.references:
            self._check_reference(self._chunks.store.key_of(name) + attempt, back)
