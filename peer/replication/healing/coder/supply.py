"""Sends the bytes of a misplaced copy or fragment to the places that lack them.

CODER-2  While a place is absent or refuses, nothing could be deleted, so nothing is encoded: the other disks would only
    fill up. The exception is a chunk of an earlier code with fewer than k + f fragments, which nothing else repairs.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field

from atoll.errors import AtollError, Corrupt, NotFound
from peer.replication.chunks.confirm import Written
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import chunk_partition
from peer.replication.chunks.timings import FLUSH_AFTER_S
from peer.replication.fragments.coordinator import Failures
from peer.replication.fragments.refer import Reference
from peer.replication.healing.coder.forms import Form
from peer.replication.healing.coder.misplaced import is_copies
from peer.replication.healing.coder.turns import Obstacle, Recipient, RunState, Scheduler
from peer.replication.replica import Replica
from peer.storage.records import NAME_BYTES
from ring.code import tolerated_losses

DOUBT_S = 10.0
"""Once the pause of a run that waits for repair has grown to this, its references are suspected to be dead."""
UNSEEN_S = 2 * FLUSH_AFTER_S
"""For this long after searching for a fragment, a place may have fetched it without a flush, and not list it (WRITE-1)."""
MAX_ASKED = 16

IsMissed = Callable[[bytes, bytes, bytes], Awaitable[bool]]


@dataclass(slots=True)
class Item:
    """A misplaced copy or fragment, and the answers of its places."""

    key: bytes
    length: int
    state: RunState
    backs: dict[bytes, bytes | None]
    """A page of its references: the back pointer of each attempt, None if the row is damaged."""
    more: bool
    """Whether it has more references than that page."""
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
        return 1 if is_copies(self.state.run) else self.key[2]

    @property
    def references(self) -> list[Reference]:
        return [(self.name, attempt, back) for attempt, back in self.backs.items() if back is not None]


class Sender:
    """`check_reference(reference, back pointer)` has the garbage collector check a reference that may be dead."""

    def __init__(
        self, replica: Replica, chunks: Chunks, scheduler: Scheduler, check_reference: Callable[[bytes, bytes], None],
        is_missed: IsMissed,
    ) -> None:  # fmt: skip
        self.counts = dict.fromkeys(("encoded", "decoded", "forwarded", "copied", "sent_bytes"), 0)
        self._replica = replica
        self._chunks = chunks
        self._scheduler = scheduler
        self._check_reference = check_reference
        self._is_missed = is_missed

    async def send(self, form: Form, item: Item) -> None:
        """Send bytes to the places that lack them. Failures are recorded in the state of the item's run."""
        places, wanted = form.places(item.partition), item.lacking
        moved = item.k == form.k and item.key[3] < len(places)
        if moved:
            wanted = wanted & {item.key[3]}
        elif item.k == form.k and item.confirmed:
            wanted = set()  # the holders repair each other
        if not wanted:
            if item.state.pause_s >= DOUBT_S:  # repair fetches nothing for a dead reference
                self._check_references(item)
            return
        wanted = {index for index in wanted if not self._is_refused(form, item, index)}
        finishes = len(item.confirmed | wanted) == len(places)
        try:
            if not wanted or self._replica.tag != form.tag:
                return
            if moved and (self._may_be_fetched(form, item) or await self._forward(form, item)):
                return
            # Otherwise nothing could be deleted afterwards, and disks would only fill up (CODER-2).
            if moved or finishes or await self._is_endangered(form, item):
                await self._convert(form, item, wanted, by_coder=finishes)
        except Corrupt:
            self._check_references(item)
            item.state.why = Obstacle(
                f"chunk {item.name.hex()} is lost; what is left of it stays until its object is deleted",
                is_wait=False,
            )
            await self._note_missing(form, item)
        except AtollError as error:
            item.state.why = Obstacle(str(error), is_wait=False)
            await self._note_missing(form, item)

    async def confirm(self, form: Form, items: Sequence[Item]) -> None:
        """Have each place flush once for all that `send` gave it. Only then do its bytes count (FRAG-4)."""
        writes = [write for item in items for write in item.unconfirmed]
        lost = await self._chunks.fragments.confirm_writes(writes)
        for item in items:
            places = form.places(item.partition)
            failures = {write.member: lost[write] for write in item.unconfirmed if write in lost}
            self._note(form, item, (), failures, 0)
            item.sent = {index for index in item.sent if places[index] not in failures}
            if len(item.backs) == 1:  # that reference went with the bytes
                item.confirmed |= item.sent
            for index in item.sent:
                if not self._scheduler.refuses(target := self._recipient(form, item, index)):
                    self._scheduler.accepted(target)

    async def _note_missing(self, form: Form, item: Item) -> None:
        if (
            item.k not in (1, form.k)
            and await self._fragments_left(item) < item.k
            and self._replica.tag == form.tag
        ):
            for reference in item.references[:MAX_ASKED]:
                if await self._is_missed(*reference):
                    item.state.missing += 1
                    return

    def _may_be_fetched(self, form: Form, item: Item) -> bool:
        """Whether the new holder seems to be fetching a moved fragment. Reads also search, so a stalled run ignores this."""
        is_patient = item.state.pause_s < DOUBT_S
        return is_patient and self._chunks.fragments.was_located(item.name, form.made_s - UNSEEN_S)

    async def _forward(self, form: Form, item: Item) -> bool:
        """Send the fragment of a moved seat as it is. False if it is damaged here."""
        await self._replica.throttle.spend(item.length)
        failures: Failures = {}
        fragments, reference = self._chunks.fragments, item.references[0]
        took = await fragments.forward(
            item.key[2:], *reference[1:], by_coder=True, failures=failures, unconfirmed=item.unconfirmed
        )
        if own := failures.get(self._replica.me):
            if isinstance(own, Corrupt | NotFound):
                return False
            raise own
        self._note(form, item, [item.key[3]] * took, failures, item.length)
        self.counts["forwarded"] += took
        await self._throttle(form, item, [item.key[3]] * took, item.length)
        return True

    async def _convert(self, form: Form, item: Item, wanted: set[int], *, by_coder: bool) -> None:
        """Get the whole chunk, and send these places their bytes. Those that have refused lately come first."""
        lease, sources = await self._chunks.fragments.whole(item.name)
        sent: list[int] = []
        with lease:
            self.counts["decoded"] += item.k > 1 or sources != [self._replica.me]
            self.counts["copied" if form.k == 1 else "encoded"] += 1
            length, size = lease.length, form.bytes_each(lease.length)
            await self._replica.throttle.spend(max(length, size * len(wanted)))
            suspect = {i for i in wanted if self._scheduler.has_refused(self._recipient(form, item, i))}
            for indexes in filter(None, (suspect, wanted - suspect)):
                if self._replica.tag != form.tag or any(self._is_refused(form, item, i) for i in wanted):
                    break
                failures: Failures = {}
                took = await form.send(
                    lease, item.references[0], indexes, by_coder, failures, item.unconfirmed
                )
                self._note(form, item, took, failures, size)
                sent += took
        await self._replica.throttle.bandwidth.pay(length, sources)
        await self._throttle(form, item, sent, size)

    async def _throttle(self, form: Form, item: Item, indexes: Sequence[int], size: int) -> None:
        members = [self._recipient(form, item, index)[0] for index in indexes]
        await self._replica.throttle.bandwidth.pay(size * len(members), members)

    async def _is_endangered(self, form: Form, item: Item) -> bool:
        if item.k == 1:
            return False  # the owners repair their copies
        return await self._fragments_left(item) < item.k + max(1, tolerated_losses(form.epoch.replicas))

    async def _fragments_left(self, item: Item) -> int:
        """How many different fragments of the item's k the living members have."""
        located = await self._chunks.fragments.locate(item.name)
        return len({index for held in located.values() for k, index in held if k == item.k})

    def _recipient(self, form: Form, item: Item, index: int) -> Recipient:
        member = form.places(item.partition)[index]
        assert member is not None
        return member, member in form.epoch.table.owners(item.partition)

    def _is_refused(self, form: Form, item: Item, index: int) -> bool:
        target = self._recipient(form, item, index)
        if why := self._scheduler.refuses(target):
            item.state.why, item.state.waits_for = Obstacle(why), target
        return bool(why)

    def _note(self, form: Form, item: Item, took: Collection[int], failures: Failures, size: int) -> None:
        item.sent.update(took)
        self.counts["sent_bytes"] += size * len(took)
        for index, member in enumerate(form.places(item.partition)):
            if member in failures:
                self._scheduler.refused(self._recipient(form, item, index), failures[member])
                self._is_refused(form, item, index)

    def _check_references(self, item: Item) -> None:
        for name, attempt, back in item.references:
            self._check_reference(self._chunks.store.key_of(name) + attempt, back)
