"""The operations on fragments, for `Chunks`, the coder and repair.

Buffers are always taken in the same order: first for the chunk, then for its parity. Data is never sent from the pool that
receives replicas. So neither the requests of one peer nor peers that send to each other can deadlock.
"""

import contextlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import partial

from atoll.errors import AtollError
from peer.base.buffers import BufferPool, Lease
from peer.base.caches import remember
from peer.replication.chunks.confirm import Written, confirm_writes
from peer.replication.chunks.get import HEDGE_READ_S, TAKE_S
from peer.replication.chunks.headers import PutChunk, PutFragment, WriteChunk, WriteFragment
from peer.replication.chunks.receipts import Receipt
from peer.replication.chunks.shared import Shared, newest_tag
from peer.replication.chunks.unsynced import Ended
from peer.replication.fragments import holder
from peer.replication.fragments.get import Received, Source, fetch
from peer.replication.fragments.names import fragment_name, split_fragment
from peer.replication.fragments.put import Encoded, FragmentPut, send
from peer.replication.fragments.refer import Confirm, Confirmed, Reference
from peer.replication.fragments.search import Read, Survey
from peer.replication.fragments.seating import Seating
from peer.storage.records import TRAILER_BYTES, has_sum, pack_trailer

CODER_BUFFERS = 6
MAX_REMEMBERED = 4_096
FRESH_S = 300.0
"""For this long after a fragment was rebuilt here, a REPAIR for it probably comes from a read that began earlier."""
MAX_EPOCHS = 8
"""How often a put or a reference is tried when the epoch keeps changing."""

Failures = dict[str, AtollError]
Keep = Callable[[Lease, bytes], Awaitable[None]]
"""Takes over a lease and stores its data on this peer, given the fragment's checksum."""


class Fragments:
    """Available as `Chunks.fragments`. Where a method takes `failures`, it adds the errors of the members that stored
    nothing. Given `unconfirmed`, members that support it answer before they sync. Those writes are appended to the list
    and count as successes, but are durable only after `confirm_writes`."""

    def __init__(self, shared: Shared, chunk_bytes: int, repair: Callable[[str, bytes, str], None]) -> None:
        """`repair(member, name, source)` tells a member that it lacks its copy or fragment."""
        self._shared = shared
        self._store = shared.store.fragments
        self._repair = repair
        self._checking = False
        self._located: OrderedDict[bytes, float] = OrderedDict()
        self._computed: OrderedDict[bytes, float] = OrderedDict()
        self._pool = BufferPool(CODER_BUFFERS, name="coder", chunk_bytes=chunk_bytes)
        self.pools = (shared.parity_pool, shared.encoding_pool, self._pool)
        """These pools allocate buffers only on demand."""

    # --- for clients

    async def put(
        self, lease: Lease, name: bytes, attempt: bytes, back: bytes, receipts: list[Receipt] | None = None
    ) -> bool:
        """Store the lease's data as fragments, if the epoch asks for that. Return whether enough are durable. Raises
        Unavailable if copies could not reach a majority either. See `Chunks.write` for `receipts`."""
        shared, ring = self._shared, self._shared.ring
        for _ in range(MAX_EPOCHS):
            if not ring.epoch.coded(lease.length):
                break
            put, tag = FragmentPut(shared, name, attempt, back, in_window=receipts is not None), ring.tag
            if await put.run(lease):
                shared.counts["coded_puts"] += 1
                if receipts is not None and put.receipt is not None:
                    receipts.append(put.receipt)
                return True
            shared.need_majority_without(put.silent, name)
            await ring.catch_up(put.newest)
            if ring.tag == tag:
                shared.counts["puts_as_copies"] += 1
                break
        return False

    async def refer(self, names: Sequence[bytes], attempt: bytes, back: bytes) -> list[bytes]:
        """Add a reference to each chunk that enough holders have. Return the others."""
        ring, left = self._shared.ring, list(dict.fromkeys(names))
        for _ in range(MAX_EPOCHS):
            if not left or ring.epoch.seats is None:
                break
            confirm = Confirm(self._shared, [(name, attempt, back) for name in left])
            left = [name for name, enough in zip(left, await confirm.by_enough(), strict=True) if not enough]
            await ring.catch_up(newest_tag(confirm.result.failures.values()))
            if ring.tag == confirm.result.tag:
                break
        return left

    def read(self, name: bytes, pool: BufferPool, hedge_s: float | None, also: Sequence[str] = ()) -> Read:
        return Read(self._shared, name, pool, hedge_s, self._repair, also)

    def doubt(self, name: bytes) -> None:
        """Schedule a test read of a chunk, because another peer could not use this peer's fragment despite its checksum."""

        async def check() -> None:
            try:
                with contextlib.suppress(AtollError):
                    (await self.read(name, self._pool, None).run()).release()
            finally:
                self._checking = False

        is_fresh = name in self._computed and self._shared.env.now() < self._computed[name] + FRESH_S
        if not (self._checking or is_fresh):
            self._checking = True
            self._shared.env.spawn(check(), "check of a fragment")

    # --- for the coder and repair

    def note_located(self, name: bytes) -> None:
        remember(self._located, name, self._shared.env.now(), MAX_REMEMBERED)
        self._located.move_to_end(name)

    def was_located(self, name: bytes, since_s: float) -> bool:
        """Whether a search has found a fragment of this chunk here since then. Each `rebuild` begins with one."""
        return name in self._located and self._located[name] >= since_s

    async def confirm(self, references: Sequence[Reference]) -> Confirmed:
        """Send references to all their holders under the epoch in force, and wait for all that are not believed dead.
        Without a code nothing is confirmed."""
        ring = self._shared.ring
        if ring.epoch.seats is None:
            return Confirmed.nothing(ring.tag, len(references))
        result = await Confirm(self._shared, references).by_all()
        await ring.catch_up(newest_tag(result.failures.values()))
        return result

    async def confirm_writes(self, unconfirmed: Iterable[Written]) -> dict[Written, AtollError]:
        """Have these copies and fragments flushed. Return the errors of those that are not durable under their epoch."""
        return await confirm_writes(self._shared, unconfirmed)

    async def whole(self, name: bytes) -> tuple[Lease, list[str]]:
        """Return the verified chunk, in a buffer from which it may be sent, and its sources. Raises like `Read.run`."""
        read = self.read(name, self._pool, None)
        with await read.run() as lease:
            members = list(dict.fromkeys(source.member for source in read.used))
            return lease.hand_on(), members

    async def spread(
        self, lease: Lease, name: bytes, attempt: bytes, back: bytes, indexes: Collection[int], *,
        by_coder: bool = False, failures: Failures | None = None, unconfirmed: list[Written] | None = None,
    ) -> set[int]:  # fmt: skip
        """Encode the lease's data, and store these fragments on their present holders. Return those that are durable.
        The lease stays the caller's."""
        if self._shared.ring.epoch.seats is None:
            return set()
        seating = Seating(self._shared, name)
        seats = {seating.holders[index]: index for index in sorted(indexes) if index in seating.holders}
        if not seats:
            return set()
        with Encoded(self._shared, name, seating.k, attempt, back, by_coder=by_coder) as encoded:
            await encoded.compute(lease, list(seats.values()), seating.own)

            def store(member: str, done: Ended, defer: bool) -> None:
                encoded.store(seats[member], member, seating.tag, done, defer)

            writes = [
                Written(member, seating.tag, fragment_name(seating.k, index, name), attempt)
                for member, index in seats.items()
            ]
            stored = await self._store_all(writes, store, failures, unconfirmed)
        return {seats[member] for member in stored}

    async def copy_to(
        self, lease: Lease, name: bytes, attempt: bytes, back: bytes, members: Iterable[str], *,
        by_coder: bool = False, failures: Failures | None = None, unconfirmed: list[Written] | None = None,
    ) -> set[str]:  # fmt: skip
        """Like `spread`, but store whole copies on these members."""
        shared, tag = self._shared, self._shared.ring.tag

        def store(member: str, done: Ended, defer: bool) -> None:
            with lease.share() as dup:
                if member == shared.me:
                    put = shared.store.write if defer else shared.store.put
                    put(dup, name, attempt, back, done, tag=tag, by_coder=by_coder)
                else:
                    kind = WriteChunk if defer else PutChunk
                    send(shared, member, kind(tag, name, attempt, back, "", by_coder), dup.data, dup, done)

        writes = [Written(member, tag, name, attempt) for member in members]
        return await self._store_all(writes, store, failures, unconfirmed)

    async def forward(
        self, fragment: bytes, attempt: bytes, back: bytes, *, by_coder: bool = False,
        failures: Failures | None = None, unconfirmed: list[Written] | None = None,
    ) -> bool:  # fmt: skip
        """Send one of this peer's fragments to the holder of its seat, if that is another peer. Return whether it is durable
        there. A read error is added to `failures` under this peer's id."""
        shared, (k, index, name) = self._shared, split_fragment(fragment)
        with await self._pool.take(TAKE_S) as lease:
            read = shared.env.future()
            with lease.share() as dup:
                self._store.read(fragment, dup, lambda _, result: read.set_result(result))
            size = await read
            if isinstance(size, AtollError):
                if failures is not None:
                    failures[shared.me] = size
                return False
            seating = None if shared.ring.epoch.seats is None else Seating(shared, name)
            if seating is None or seating.k != k or seating.holders.get(index, shared.me) == shared.me:
                return False
            part = holder.strip(lease, size)

            def store(member: str, done: Ended, defer: bool) -> None:
                kind = WriteFragment if defer else PutFragment
                put = kind(seating.tag, k, index, name, part.length, part.sum, attempt, back, by_coder)
                send(shared, member, put, lease.data, lease, done)

            write = Written(seating.holders[index], seating.tag, fragment, attempt)
            stored = await self._store_all([write], store, failures, unconfirmed)
        return bool(stored)

    async def rebuild(
        self,
        fragment: bytes,
        attempt: bytes,
        back: bytes,
        also: Sequence[str],
        keep: Keep,
        sources: list[str] | None = None,
    ) -> int:
        """Copy a fragment from a member that has it, or else compute it, and pass it to `keep`, unless it arrives meanwhile.
        Return the number of bytes read, and add the members that sent them to `sources`. Raises Corrupt if the chunk is
        lost, Unavailable, or what `keep` raises."""
        shared, (k, index, name) = self._shared, split_fragment(fragment)
        survey = Survey(shared, name)
        survey.ask(filter(shared.ring.may_be_alive, survey.everybody()))
        await survey.until(lambda: any((k, index) in held for held in survey.held.values()), HEDGE_READ_S * 4)
        for source in survey.sources():
            is_match = source[1:] == (k, index) and source.member != shared.me
            is_needed = is_match and not self._store.holds_or_awaits(fragment)
            if is_needed and (size := await self._copy_here(fragment, source, keep)):
                if sources is not None:
                    sources.append(source.member)
                return size
        if self._store.holds_or_awaits(fragment):  # a former holder has sent it meanwhile
            return 0
        with (
            await self.read(name, self._pool, None, also).run(survey=survey, sources=sources) as lease,
            Encoded(shared, name, k, attempt, back) as encoded,
        ):
            await encoded.compute(lease, [index], index)
            remember(self._computed, name, shared.env.now(), MAX_REMEMBERED)
            record, checksum = encoded.own(index)
            with record:
                await keep(record, checksum)
            return lease.length

    async def _copy_here(self, fragment: bytes, source: Source, keep: Keep) -> int:
        """Store a fragment that another member has, and return its size; 0 if it did not arrive intact."""
        shared, name = self._shared, split_fragment(fragment)[2]
        with await self._pool.take(TAKE_S) as lease:
            fetched = shared.env.future()
            with lease.share() as dup:
                fetch(
                    shared, name, source, lease.buffer.payload(lease.buffer.capacity), dup, fetched.set_result
                )
            result: Received | AtollError = await fetched
            if isinstance(result, AtollError):
                return 0
            size, length, checksum = result
            payload = lease.select(size + TRAILER_BYTES)
            payload[size:] = pack_trailer(name, source.k, source.seat, length)
            if not await shared.work(size, partial(has_sum, payload, checksum)):
                return 0
            await keep(lease, checksum)
        return size

    async def locate(self, name: bytes) -> dict[str, list[tuple[int, int]]]:
        """Return the (k, index) pairs that each member has of a chunk. Dead and silent members are left out."""
        survey = Survey(self._shared, name)
        survey.ask(filter(self._shared.ring.may_be_alive, survey.everybody()))
        await survey.until(lambda: False)
        return survey.held

    async def is_held(self, name: bytes) -> bool:
        """Whether live members report that they have a copy of a chunk, or enough fragments. No bytes are read."""
        survey = Survey(self._shared, name)
        for members in ([self._shared.me], survey.near(), survey.everybody()):
            survey.ask(filter(self._shared.ring.may_be_alive, members))
            await survey.until(survey.suffices)
            if survey.suffices():
                return True
        return False

    async def _store_all(
        self,
        writes: Sequence[Written],
        store: Callable[[str, Ended, bool], object],
        failures: Failures | None,
        unconfirmed: list[Written] | None,
    ) -> set[str]:
        """Return the members that succeeded."""
        ends = {write.member: self._shared.env.future() for write in writes}
        deferred = set() if unconfirmed is None else set(filter(self._shared.ring.is_linked, ends))
        for member, end in ends.items():
            store(member, end.set_result, member in deferred)
        errors = {member: error for member, end in ends.items() if (error := await end) is not None}
        if failures is not None:
            failures |= errors
        if unconfirmed is not None:
            unconfirmed += [write for write in writes if write.member in deferred - errors.keys()]
        return ends.keys() - errors.keys()
