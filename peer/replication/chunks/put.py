"""Stores one chunk on its owners, and on fallback peers that stand in for unreachable owners.

Each owner has a **slot**, which is named by the owner's member id. A slot is filled when the owner holds the chunk
durably, or when a fallback keeps it for the owner, with a durable hint (CHUNK-6). No peer fills two slots. The put
succeeds when it has a **quorum**: a majority of the slots is filled, by members in enough zones (SPREAD-1). For each slot
that stays empty this peer keeps a hint, so that the owner fetches the chunk later.

An owner that may hold the bytes already is first asked to add a reference (ADD_REF), and gets the bytes only if it
lacks them. They are stored in this peer's own `ChunkStore`, or sent to another peer: in a message if they are few, else
by bulk transfer. The put holds its lease while any member may still need the bytes, because a failed transfer goes on to
a fallback. Transfers and writes read them under leases of their own, which keep the buffer in use (BUF-1).

In a `window`, a slot counts as filled when its bytes are written. The put then leaves a receipt, and keeps no hints.
"""

from collections.abc import Collection
from contextlib import nullcontext
from functools import partial

from atoll.errors import AtollError, Full, NotFound, Unavailable
from peer.base.buffers import Lease
from peer.replication import messages
from peer.replication.chunks.headers import PutChunk, WriteChunk
from peer.replication.chunks.patience import Lingering, Patience
from peer.replication.chunks.receipts import Receipt
from peer.replication.chunks.shared import Shared, Transferred, error_of, newest_tag, summary_of, timeouts_of
from peer.replication.chunks.store import SMALL_BYTES
from peer.replication.chunks.timings import (
    CALL_S,
    DEGRADED_FALLBACK_S,
    FALLBACK_S,
    SEND_S,
    SILENT_STRAGGLE_S,
    STALLED_S,
    STRAGGLE_S,
)
from peer.replication.chunks.unsynced import Ended
from peer.replication.env import Cancellable
from peer.replication.messages import Ack, Answer, Missing
from peer.replication.quorum import call
from peer.replication.record import Array
from peer.replication.selection import DISK_ANSWER_S, Watchdog

MAX_FAR_MESSAGE_BYTES = 64 << 10
"""Limits the chunk bytes in unanswered messages to one far member. On a slow link, more would delay consensus votes."""


class Put:
    """Stores one chunk on its owners. Without a lease it only adds references: then a majority of the owners must hold
    the bytes already, and no fallback stands in for an owner."""

    def __init__(
        self, shared: Shared, name: bytes, attempt: bytes, back: bytes, receipts: list[Receipt] | None = None,
        copy: bytes = b"",
    ) -> None:  # fmt: skip
        """See `Chunks.put` for `attempt` and `back`, and `Chunks.write` for `receipts`."""
        self._shared = shared
        self._reference = name, attempt, back
        self._lease: Lease | None = None
        self._length = 0
        self._copy = copy  # a copy of the bytes, if they are sent in messages
        self._owners = owners = shared.owners_of(name)
        self._fallbacks: list[str] = []  # not asked yet
        self._skipped: list[str] = []  # owners that seemed unreachable, and are the last resort
        self._quorum = shared.quorum(name)
        self._stored_on: dict[str, str] = {}  # member that has the chunk -> slot
        self._has_quorum = False
        self._pending = dict(zip(owners, owners, strict=True))  # member that has not answered yet -> slot
        self._needs_buffer = set(owners)  # members for which the lease is held
        self._running: list[Cancellable] = []
        self._failures: list[tuple[str, AtollError]] = []
        self._future = shared.env.future()
        self._held_back = False  # this peer stores its own copy only if it is needed for the quorum
        self._cancelled = False
        self._began_s = shared.env.awake.now()
        self._receipts = receipts
        self._receipt: Receipt | None = None
        if receipts is not None:
            records = dict.fromkeys(self._owners, name)
            self._receipt = Receipt(name, shared.ring.tag, records, self._quorum.is_met)

    async def run(self, lease: Lease | None = None) -> None:
        """Take over `lease`, and return once there is a quorum; other transfers continue for a moment.
        Without a quorum, raises Full if the members that may have room are too few for one, else Unavailable."""
        with lease or nullcontext():
            if lease is not None:
                self._lease, self._length = lease, lease.length
                self._fallbacks += self._shared.fallbacks_of(self._reference[0])
            await self._run()
        if self._receipts is not None and self._receipt is not None:
            self._receipts.append(self._receipt)

    async def _run(self) -> None:
        shared = self._shared
        silent = {owner for owner in self._owners if owner != shared.me and shared.stragglers.avoided(owner)}
        self._begin(silent)
        timers: list[Cancellable] = []
        if self._fallbacks or self._skipped:
            timers.append(Patience(shared.load, FALLBACK_S, self._pending.keys, self._replace_late))
            if not shared.ring.degraded.isdisjoint(self._owners):
                timers.append(shared.env.call_later(DEGRADED_FALLBACK_S, self._replace_degraded))
        if self._held_back:
            timers.append(shared.env.call_later(FALLBACK_S, lambda: self._decide_own_copy(wanted=True)))
        watch = Watchdog(
            shared.heard, lambda: self._pending, self._missing_slots, self._give_up, shared.note_put_progress
        )
        try:
            if await self._future:
                return
        finally:
            watch.end()
            for timer in timers:
                timer.cancel()
            self._decide_own_copy(wanted=False)
            if self._pending:
                if silent.issuperset(self._pending):
                    shared.env.call_later(SILENT_STRAGGLE_S, self._cancel_stragglers)
                else:
                    Lingering(shared.load, STRAGGLE_S, self._pending.keys, self._cancel_stragglers)
                if self._lease is not None and self._lease.held:
                    self._lease = self._lease.hand_on()  # kept for the stragglers until they are cancelled
        if self._pending and self._full and shared.has_quorum_without(self._full, self._reference[0]):
            await shared.env.sleep(DISK_ANSWER_S)  # those that have not answered yet may be full, too
        raise self._error()

    def _error(self) -> AtollError:
        """Why this put has found no quorum."""
        if not self._shared.has_quorum_without(self._full, self._reference[0]):
            return Full(
                "too many owners of this chunk have a full disk; `atoll status` says how to make room"
            )
        reasons = summary_of(self._failures)
        failed = {member for member, _ in self._failures}
        slots = {slot for member, slot in (self._stored_on | self._pending).items() if member not in failed}
        if self._quorum.zones > 1 and len(slots) >= self._quorum.slots:
            return Unavailable(f"too few machines stored the bytes ({reasons}); try again")
        return Unavailable(f"no majority of the owners stored the bytes ({reasons}); try again")

    @property
    def _full(self) -> set[str]:
        return {member for member, error in self._failures if isinstance(error, Full)}

    def _missing_slots(self) -> int:
        return max(1, self._quorum.slots - len(set(self._stored_on.values())))

    @property
    def newest(self) -> int:
        """The tag of the newest epoch that a member named when it refused; 0 if none did."""
        return newest_tag(error for _, error in self._failures)

    # --- sending to the owners

    def _begin(self, silent: set[str]) -> None:
        """Ask each owner to store the chunk. One that seems unreachable fails at once, so that a fallback is asked, unless
        there are bytes to send and no fallback in the zones that are needed."""
        shared, ring = self._shared, self._shared.ring
        name, _, _ = self._reference
        ask_first = self._lease is None or shared.me not in self._owners or shared.holds(shared.store, name)
        skipped = {owner for owner in self._owners if owner in silent or not ring.may_be_alive(owner)}
        if skipped and self._lease is not None:
            remaining = {*self._owners, *filter(self._seems_reachable, self._fallbacks)} - skipped
            if not (self._fallbacks and self._quorum.is_spread(remaining)):
                skipped.clear()
        for owner in self._owners:
            if owner in skipped:
                self._skipped.append(owner)
                self._answered(owner, Unavailable("it does not answer"))
            elif owner == shared.me and self._can_skip_own_copy(owner):
                self._held_back = True
            elif ask_first:
                self._add_ref(owner)
            else:
                self._send_bytes(owner)

    def _add_ref(self, member: str) -> None:
        def replied(reply: Answer[Ack]) -> None:
            if isinstance(reply, Missing) and not self._cancelled:
                self._send_bytes(member)
            else:
                self._answered(member, error_of(reply))

        message = messages.AddRef(self._shared.ring.tag, *self._reference, self._stands_in_for(member))
        call(self._shared.send, member, message, CALL_S, replied)

    def _stands_in_for(self, member: str) -> str:
        """The owner for which this member stands in; "" for an owner itself."""
        slot = self._pending[member]
        return "" if slot == member else slot

    def _send_bytes(self, member: str) -> None:
        lease = self._lease
        if lease is None:
            self._answered(member, NotFound("it does not hold the chunk"))
        elif member == self._shared.me and lease.held:
            self._store(member, lease)
        elif self._length <= SMALL_BYTES and (not lease.held or self._has_room_for_message(member)):
            self._send_message(member, lease)
        else:
            self._send_bulk(member, lease)

    def _has_room_for_message(self, member: str) -> bool:
        shared = self._shared
        return (
            not shared.ring.is_far(member)
            or shared.asked_bytes[member] + self._length <= MAX_FAR_MESSAGE_BYTES
        )

    def _defer(self, member: str) -> bool:
        """Decide whether the member should answer before it syncs, and record that in the receipt."""
        if self._receipt is None or not self._shared.ring.is_linked(member):
            return False
        self._receipt.deferred.add(member)
        return True

    def _store(self, me: str, lease: Lease) -> None:
        store, answered, instead_of = self._shared.store, partial(self._answered, me), self._stands_in_for(me)
        reference, defer = self._reference, self._defer(me)

        def written(error: AtollError | None) -> None:
            if defer or error is not None:
                answered(error)
            self._release_for(me)

        def start(dup: Lease, ended: Ended) -> None:
            if defer:
                store.write(dup, *reference, ended, instead_of=instead_of)
            else:
                store.put(dup, *reference, answered, instead_of=instead_of, written=partial(ended, None))

        with lease.share() as shared:
            if self._length <= SMALL_BYTES or len(self._owners) == 1:
                start(shared, written)
            else:
                self._running.append(self._shared.own_writes.add(shared, start, written, deferred=defer))

    def _send_message(self, member: str, lease: Lease) -> None:
        if not self._copy:
            self._copy = bytes(lease.data)
        ring, instead_of = self._shared.ring, self._stands_in_for(member)
        message = messages.StoreChunk(ring.tag, *self._reference, self._copy, instead_of, self._defer(member))
        asked, size = self._shared.asked_bytes, self._length if ring.is_far(member) else 0

        def replied(reply: Array | AtollError) -> None:
            asked[member] -= size
            self._answered(member, error_of(reply))

        asked[member] += size
        self._shared.send(member, message, CALL_S, replied)
        self._release_for(member)

    def _send_bulk(self, member: str, lease: Lease) -> None:
        kind = WriteChunk if self._defer(member) else PutChunk
        header = kind(self._shared.ring.tag, *self._reference, self._stands_in_for(member))

        def sent(_: Lease, result: Transferred) -> None:
            self._answered(member, error_of(result if isinstance(result, AtollError) else result[0]))

        call = self._shared.bulk.call
        self._running.append(call(member, header, lease.data, None, SEND_S, lease.share().until(sent)))

    # --- answers

    def _answered(self, member: str, error: AtollError | None) -> None:
        if self._receipt is not None and error is None:
            self._receipt.took(member, self._pending[member])
        self._count(member, error)
        if self._receipt is not None:
            self._receipt.waits_for(self._pending)
        if member in self._needs_buffer and member not in self._pending:
            self._release_for(member)  # last, so that a fallback can take its place

    def _count(self, member: str, error: AtollError | None) -> None:
        slot = self._pending.pop(member)
        if error is None:
            self._count_copy(member, slot)
            return
        self._failures.append((member, error))
        if member == slot:
            self._shared.counts["missed"] += 1
        if self._has_quorum or not self._future.done():
            self._refill_slot(slot)

    def _count_copy(self, member: str, slot: str) -> None:
        self._shared.heard.note(member)
        self._shared.stragglers.prompt(member)
        self._shared.load.stored(member, self._length)
        if not self._stored_on and member == slot:
            self._shared.load.note_fastest_time(self._shared.env.awake.now() - self._began_s)
        self._stored_on[member] = slot
        if not self._future.done() and self._quorum.is_met(self._stored_on):
            self._has_quorum = True
            self._future.set_result(True)
            if self._failures:
                self._hint(*sorted(set(self._owners).difference(self._pending.values())))
            self._decide_own_copy(wanted=False)

    def _refill_slot(self, slot: str) -> None:
        """After a member has failed, ask a fallback, unless others cover its slot and enough zones. Without a fallback,
        store this peer's held-back copy if the quorum needs it, and end the put if it can no longer succeed."""
        expected = self._stored_on | self._pending
        if (slot in expected.values() and self._quorum.is_spread(expected)) or self._ask_fallback(
            slot, expected
        ):
            return
        if self._has_quorum:
            self._hint(slot)
            return
        expected.pop(self._shared.me, None)
        if self._held_back and not self._quorum.is_met(expected):
            self._decide_own_copy(wanted=True)
        if not self._quorum.is_met(self._stored_on | self._pending):
            self._ask_skipped()
        if not self._quorum.is_met(self._stored_on | self._pending) and not self._future.done():
            self._future.set_result(False)

    def _hint(self, *slots: str) -> None:
        """Keep a hint for each of these owners whose slot is empty. A window keeps its hints later (CONFIRM-5)."""
        store, (name, attempt, back) = self._shared.store, self._reference
        for slot in slots:
            if slot not in self._stored_on.values() and self._receipt is None:
                store.hints.missed_chunk(slot, store.key_of(name) + attempt, back)

    def _give_up(self) -> None:
        if not self._future.done():
            self._failures += timeouts_of(self._pending)
            self._future.set_result(False)

    # --- fallbacks

    def _ask_fallback(self, slot: str, expected: Collection[str]) -> bool:
        """Try to ask a fallback for `slot`. It must be in a new zone if the `expected` members span too few."""
        candidates, quorum = self._fallbacks, self._quorum
        if not quorum.is_spread(expected):
            zones = quorum.counted_zones(expected)
            candidates = [member for member in candidates if quorum.zone_of[member] not in zones]
        if not candidates or not self._has_bytes or self._cancelled:
            return False
        member = min(candidates, key=partial(self._rank, slot))
        self._fallbacks.remove(member)
        self._pending[member] = slot
        self._needs_buffer.add(member)
        self._shared.counts["fallbacks"] += 1
        self._add_ref(member)
        return True

    @property
    def _has_bytes(self) -> bool:
        return bool(self._copy) or (self._lease is not None and self._lease.held)

    def _ask_skipped(self) -> None:
        """Ask the owners that were skipped, now that no fallback can help. They may have recovered, or never have failed."""
        while self._skipped and self._has_bytes and not self._future.done():
            owner = self._skipped.pop()
            self._failures = [failure for failure in self._failures if failure[0] != owner]
            self._pending[owner] = owner
            self._needs_buffer.add(owner)
            self._add_ref(owner)

    def _rank(self, slot: str, fallback: str) -> tuple[bool, ...]:
        """The sort key of a fallback. Avoid a zone in which another fallback is being tried. The owner's zone keeps the
        copies apart, and a near peer spares the uplink."""
        ring, zone = self._shared.ring, self._quorum.zone_of[fallback]
        return (
            not self._seems_reachable(fallback),
            zone in self._quorum.zones_of(self._pending.keys() - self._owners),
            fallback in ring.degraded,
            zone != self._quorum.zone_of[slot],
            ring.is_far(fallback),
        )

    def _seems_reachable(self, member: str) -> bool:
        return self._shared.ring.may_be_alive(member) and member not in self._shared.stragglers

    def _replace_late(self) -> None:
        """Replace late owners. If zones matter, keep checking, because the fallbacks' zones may fall silent too."""
        self._replace_pending()
        if self._quorum.zones > 1:
            self._shared.env.call_later(FALLBACK_S, self._replace_silent)

    def _replace_silent(self) -> None:
        moving = (
            peer for peer in self._pending if self._shared.heard.silent_s(peer, self._began_s) < FALLBACK_S
        )
        if not self._quorum.is_spread({*self._stored_on, *moving}):
            self._replace_pending()
        if not self._future.done():
            self._shared.env.call_later(FALLBACK_S, self._replace_silent)

    def _replace_pending(self) -> None:
        """Ask a fallback for each slot that waits for an answer, if the slot is empty or a zone is missing."""
        late = dict(self._pending)
        for slot in sorted(set(late.values())):
            expected = {*self._stored_on, *self._pending.keys() - late}
            is_covered = slot in self._stored_on.values() and self._quorum.is_spread(expected)
            if not is_covered and not self._future.done() and not self._ask_fallback(slot, expected):
                self._ask_skipped()

    def _replace_degraded(self) -> None:
        degraded = self._shared.ring.degraded
        if self._future.done() or degraded.issuperset(self._fallbacks):
            return
        for member, slot in list(self._pending.items()):
            if member == slot and member in degraded and slot not in self._stored_on.values():
                self._ask_fallback(slot, {*self._stored_on, *self._pending.keys() - degraded})

    # --- this peer's own copy, if its disk is slow

    def _can_skip_own_copy(self, me: str) -> bool:
        """Whether this peer is degraded and the healthy owners suffice. Its slow disk would tie up the clients' buffers."""
        ring = self._shared.ring
        healthy = [o for o in self._owners if o != me and ring.may_be_alive(o) and o not in ring.degraded]
        return me in ring.degraded and self._quorum.is_possible(healthy)

    def _decide_own_copy(self, *, wanted: bool) -> None:
        """If this peer's copy was held back, store it now (`wanted`), or leave it to a fallback or a hint."""
        if self._held_back:
            self._held_back = False
            me = self._shared.me
            if wanted:
                self._add_ref(me)
            else:
                self._answered(me, Unavailable("its disk is slow"))

    # --- releasing the buffer

    def _release_for(self, *members: str) -> None:
        self._needs_buffer.difference_update(members)
        if not self._needs_buffer and self._lease is not None and self._lease.held:
            self._lease.release()

    def _cancel_stragglers(self) -> None:
        """Cancel the remaining transfers of a put that has ended. Only a running write to this peer's own disk may then keep
        the buffer. Later puts avoid the members that have stalled."""
        self._release_for(*self._needs_buffer)
        self._cancelled = True
        for member in sorted(self._pending):
            if self._shared.heard.silent_s(member, self._began_s) >= STALLED_S:
                self._shared.stragglers.late(member)
        if self._pending:
            for transfer in self._running:
                transfer.cancel()
