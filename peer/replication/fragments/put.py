"""Encodes a chunk, and stores each fragment on its holder.

The put succeeds when enough fragments are durable (FRAG-2); the other holders get a little more time, then a hint.
Fragments have no fallbacks: a put that cannot store enough gives up early, leaves what it has stored, and its caller stores
copies. In a `chunks.window`, written fragments count. The put then leaves a receipt, and keeps no hints.
"""

from collections.abc import Callable, Collection
from contextlib import ExitStack
from functools import partial

from atoll.errors import AtollError, Full, ReadOnly, Unavailable
from peer.base.buffers import Lease
from peer.base.erasure import combine, fragment_bytes
from peer.replication import messages
from peer.replication.chunks.get import TAKE_S
from peer.replication.chunks.headers import Header, PutFragment, WriteFragment
from peer.replication.chunks.patience import Lingering, Patience
from peer.replication.chunks.shared import Shared, Transferred, error_of
from peer.replication.chunks.store import SMALL_BYTES, OtherEpoch
from peer.replication.chunks.timings import BEHIND_S, CALL_S, SEND_S, STALLED_S, STRAGGLE_S
from peer.replication.chunks.unsynced import Ended
from peer.replication.env import Cancellable, Signal
from peer.replication.fragments.memory import data_place, parity_place, sum_of
from peer.replication.fragments.names import fragment_name
from peer.replication.fragments.seating import Seating
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call
from peer.replication.selection import SILENT_S, Watchdog
from peer.storage.records import TRAILER_BYTES, pack_trailer
from ring.levels import XXH3_LEVEL


class Encoded(ExitStack):
    """Some fragments of a chunk, ready to be stored with one reference. Transfers outlive its `with` block."""

    def __init__(
        self, shared: Shared, name: bytes, k: int, attempt: bytes, back: bytes, *, by_coder: bool = False
    ) -> None:  # fmt: skip
        super().__init__()
        self._shared = shared
        self._name, self._k, self._attempt, self._back, self._by_coder = name, k, attempt, back, by_coder
        self._leases: list[Lease] = []  # of the chunk, and of the parity
        self._length = 0
        self._xxh3 = shared.ring.epoch.format_level >= XXH3_LEVEL
        self._fragments: dict[int, tuple[memoryview, bytes]] = {}
        self._running: list[Cancellable] = []

    @property
    def ready(self) -> bool:
        return bool(self._fragments)

    @property
    def fragment_bytes(self) -> int:
        return fragment_bytes(self._length, self._k)

    async def compute(self, chunk: Lease, indexes: Collection[int], own: int | None) -> None:
        """Compute these fragments and their checksums in one thread job. `own` is the index for this peer's disk."""
        self._length = chunk.length
        self._leases.append(self.enter_context(chunk.share()))
        self._leases.append(self.enter_context(await self._shared.encoding_pool.take(TAKE_S)))
        self._fragments = await self._shared.work(self._length, partial(self._compute, tuple(indexes), own))

    def _compute(self, indexes: tuple[int, ...], own: int | None) -> dict[int, tuple[memoryview, bytes]]:
        name, k, length, size = self._name, self._k, self._length, fragment_bytes(self._length, self._k)
        chunk, parity = (lease.buffer for lease in self._leases)
        chunk.payload()[length : k * size] = bytes(k * size - length)
        data = {index: data_place(chunk, size, index) for index in range(k)}
        want = {
            index: parity.payload(size) if index == own else parity_place(parity, size, index - k)
            for index in indexes
            if index >= k
        }
        combine(k, data, want)
        views = data | want
        if own in indexes and own is not None:
            if own < k:
                parity.payload(size)[:] = data[own]
            parity.payload(size + TRAILER_BYTES)[size:] = pack_trailer(name, k, own, length)
        return {
            index: (views[index], sum_of(views[index], name, k, index, length, xxh3=self._xxh3))
            for index in indexes
        }

    def own(self, index: int) -> tuple[Lease, bytes]:
        """Return a new lease on this peer's own fragment, including its trailer, and its checksum."""
        view, checksum = self._fragments[index]
        with self._leases[1].share() as lease:
            lease.select(len(view) + TRAILER_BYTES)
            return lease.hand_on(), checksum

    def store(self, index: int, member: str, tag: int, done: Ended, defer: bool) -> None:
        """Store a fragment on a member that is in the epoch `tag`. With `defer`, call `done` before the sync (CONFIRM-1)."""
        shared, k, (view, csum) = self._shared, self._k, self._fragments[index]
        with self._leases[index >= k or member == shared.me].share() as lease:
            if member == shared.me:
                lease.select(len(view) + TRAILER_BYTES)
                self._store_own(lease, index, tag, done, defer)
                return
            kind = WriteFragment if defer else PutFragment
            put = kind(
                tag, k, index, self._name, self._length, csum, self._attempt, self._back, self._by_coder
            )
            self._running.append(send(shared, member, put, view, lease, done))

    def _store_own(self, lease: Lease, index: int, tag: int, done: Ended, defer: bool) -> None:
        store, (_, csum), by_coder = self._shared.store.fragments, self._fragments[index], self._by_coder
        reference = fragment_name(self._k, index, self._name), self._attempt, self._back

        def start(dup: Lease, ended: Ended) -> None:
            if defer:
                store.write(dup, *reference, ended, tag=tag, sum=csum, by_coder=by_coder)
            else:
                store.put(
                    dup, *reference, done, tag=tag, sum=csum, by_coder=by_coder, written=partial(ended, None)
                )

        def written(error: AtollError | None) -> None:
            if defer or error is not None:
                done(error)

        if lease.length <= SMALL_BYTES:  # small writes skip the queue, as they share their syncs
            start(lease, written)
        else:
            self._running.append(self._shared.own_writes.add(lease, start, written, deferred=defer))

    def cancel(self) -> None:
        for transfer in self._running:
            transfer.cancel()


def send(
    shared: Shared, member: str, header: Header, payload: memoryview, lease: Lease, done: Ended
) -> Cancellable:
    """Take over `lease`, and send `payload`, which lies in its buffer, for the member to store."""

    def sent(_: Lease, result: Transferred) -> None:
        done(error_of(result if isinstance(result, AtollError) else result[0]))

    return shared.bulk.call(member, header.in_full(), payload, None, SEND_S, lease.until(sent))


class FragmentPut:
    """Stores one chunk as fragments, under the epoch that is in force at construction."""

    def __init__(
        self, shared: Shared, name: bytes, attempt: bytes, back: bytes, *, in_window: bool = False
    ) -> None:
        self._shared = shared
        self._seating = seating = Seating(shared, name)
        self._attempt, self._back = attempt, back
        self._encoded = Encoded(shared, name, seating.k, attempt, back)
        self.receipt = seating.receipt() if in_window else None
        self.durable: set[int] = set()
        """Indexes of the stored fragments. In a window, this includes those that are only written."""
        self.newest = seating.tag
        """The tag of the newest epoch that a holder named."""
        self.silent: set[str] = set()
        """The holders that were silent for SILENT_S."""
        self._pending: set[int] = set()
        self._to_send: list[int] = []  # pending seats whose holders need the bytes
        self._outcome: bool | None = None
        self._changed = Signal(shared.env)
        self._behind: Cancellable | None = None
        self._began_s, self._sent_s = shared.env.awake.now(), shared.env.now()

    async def run(self, lease: Lease) -> bool:
        """Return whether enough fragments are durable. The lease stays the caller's; transfers share it."""
        self._pending = self._usable_seats()
        if not self._seating.enough(self._pending):
            return False
        try:
            with self._encoded:
                self._begin()
                await self._send_until_decided(lease)
        finally:
            self._end()
        return bool(self._outcome)

    def _usable_seats(self) -> set[int]:
        shared, seating = self._shared, self._seating
        able = {index for index, holder in seating.holders.items() if shared.ring.may_be_alive(holder)}
        if seating.enough(able):  # `avoided` uses up a member's trial, so ask it only now
            able = {index for index in able if not shared.avoided(seating.holders[index])}
        if shared.me in shared.ring.degraded and seating.own in able and seating.enough(able - {seating.own}):
            able.remove(seating.own)  # its slow write would hold a buffer
        return able

    def _begin(self) -> None:
        """Send the bytes at once if this peer lacks its fragment. Otherwise probe the holders, which may have theirs."""
        seating = self._seating
        if seating.lacks_own():
            self._to_send = sorted(self._pending)
            return
        for index in sorted(self._pending):
            references = [(seating.k, index, seating.name, self._attempt, self._back)]
            message = messages.AddFragmentRefs(seating.tag, references)
            call(self._shared.send, seating.holders[index], message, CALL_S, partial(self._probed, index))

    async def _send_until_decided(self, lease: Lease) -> None:
        await self._wait_until(lambda: bool(self._to_send))
        if self._outcome is None:  # otherwise the holders had the chunk already, or failed
            await self._encoded.compute(lease, sorted(self._pending), self._seating.own)
            self._sent_s = self._shared.env.now()
            self._send()
            await self._wait_until(lambda: False)

    async def _wait_until(self, reached: Callable[[], bool]) -> None:
        """Wait until the put is decided, or `reached`. Only this time counts as the holders' silence."""
        if self._outcome is not None or reached():
            return
        watch = Watchdog(
            self._shared.heard,
            self._pending_members,
            self._needed,
            self._give_up,
            self._shared.note_put_progress,
        )
        try:
            while self._outcome is None and not reached():
                await self._changed.wait()
        finally:
            watch.end()

    def _send(self) -> None:
        seating = self._seating
        while self._to_send and self._encoded.ready and self._outcome is not False:
            index = self._to_send.pop(0)
            member, defer = seating.holders[index], False
            if self.receipt is not None and (defer := self._shared.ring.is_linked(member)):
                self.receipt.deferred.add(member)
            self._encoded.store(index, member, seating.tag, partial(self._answered, index), defer)

    # --- the holders' answers

    def _probed(self, index: int, reply: Answer[Items[bool]]) -> None:
        if not isinstance(reply, Items) or list(reply.items) == [True]:
            self._answered(index, error_of(reply))
        elif self._outcome is None:
            self._to_send.append(index)
            self._send()
            self._changed.set()
        else:
            self._answered(index, Unavailable("it answered too late"))

    def _answered(self, index: int, error: AtollError | None) -> None:
        shared, seating, member = self._shared, self._seating, self._seating.holders[index]
        self._pending.discard(index)
        if self.receipt is not None:
            if error is None:
                self.receipt.took(member, member)
            self.receipt.waits_for({holder: holder for holder in self._pending_members()})
        if error is None:
            self.durable.add(index)
            shared.heard.note(member)
            shared.stragglers.prompt(member)
            shared.load.stored(member, self._encoded.fragment_bytes)
            if len(self.durable) == seating.k:
                shared.load.note_fastest_time(shared.env.now() - self._sent_s)
        elif isinstance(error, OtherEpoch):
            self.newest = max(self.newest, error.tag)
        elif isinstance(error, Full | ReadOnly):
            shared.unfit.late(member)
        if self._outcome is not None:
            if self._outcome and error is not None:
                self._note_missed(index)
        elif seating.enough(self.durable):
            self._decide(True)
        elif error is not None and not seating.enough(self.durable | self._pending):
            self._decide(False)
        elif len(self.durable) >= seating.k and self._behind is None:
            self._behind = Patience(shared.load, BEHIND_S, self._pending_members, self._too_far_behind)

    def _decide(self, outcome: bool) -> None:
        if self._outcome is None:
            self._outcome = outcome
            self._changed.set()
            if outcome:
                for index in sorted(self._seating.row.keys() - self.durable - self._pending):
                    self._note_missed(index)

    def _note_missed(self, index: int) -> None:
        self._shared.counts["missed"] += 1
        if self.receipt is None:  # a window keeps its hints later (CONFIRM-5)
            self._seating.hint(index, self._attempt, self._back)

    # --- holders that do not answer

    def _pending_members(self) -> list[str]:
        return [self._seating.holders[index] for index in sorted(self._pending)]

    def _needed(self) -> int:
        """How many pending holders must make progress: enough to reach k fragments, and at least one."""
        return max(1, self._seating.k - len(self.durable))

    def _silent_for(self, seconds: float) -> list[str]:
        silent_s = self._shared.heard.silent_s
        return [holder for holder in self._pending_members() if silent_s(holder, self._began_s) >= seconds]

    def _give_up(self) -> None:
        self.silent = set(self._silent_for(SILENT_S - 0.01))
        self._decide(False)

    def _too_far_behind(self) -> None:
        if self._outcome is None:
            for member in self._pending_members():
                self._shared.unfit.late(member)
            self._decide(False)

    def _end(self) -> None:
        self._decide(False)
        if self._behind is not None:
            self._behind.cancel()
        while self._to_send:
            self._answered(self._to_send.pop(), Unavailable("the put has ended"))
        if self._pending and self._outcome:
            Lingering(self._shared.load, STRAGGLE_S, self._pending_members, self._cancel_stragglers)
        elif self._pending:
            self._cancel_stragglers()

    def _cancel_stragglers(self) -> None:
        for member in self._silent_for(STALLED_S):
            if member != self._shared.me:
                self._shared.stragglers.late(member)
        self._encoded.cancel()
