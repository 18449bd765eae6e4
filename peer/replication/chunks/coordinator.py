"""The coordinator of chunks: immutable bytes named by their BLAKE3 hash, on the N owners of that name.

A put is acknowledged when a majority of the N copies is durable, each on a different peer: an owner, or a fallback that
stands in for an owner that is unreachable or late (`put`). The copies must span enough zones (SPREAD-1). Each peer
commits the chunk with a **reference**, which names the put attempt that stored it. ADD_REF adds a reference without sending
the bytes, if the peer holds them durably, so identical chunks are stored and sent only once. Before a caller sees any bytes,
a get checks them against the chunk's name, or a range against its block checksums (P5).

While the epoch has an erasure code, large chunks are stored as fragments instead, if enough holders take them (`fragments`).

Other packages use `Chunks`. It writes with `put` and reads with `get`; each owner stores and reads chunks with its `store`.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from functools import partial

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.lanes import Lane
from peer.base.memory import PLENTY, Budget
from peer.replication import messages
from peer.replication.chunks.confirm import on_confirm
from peer.replication.chunks.get import HEDGE_READ_S, Get
from peer.replication.chunks.put import Put
from peer.replication.chunks.ranges import partial_range
from peer.replication.chunks.receipts import Receipt
from peer.replication.chunks.refer import MAX_NAMES, Refer
from peer.replication.chunks.rows import NAME_END
from peer.replication.chunks.shared import Bulk, ChunkRing, Shared, lacks_data
from peer.replication.chunks.store import SMALL_BYTES, ChunkStore
from peer.replication.chunks.timings import HASH_S
from peer.replication.chunks.window import Window
from peer.replication.env import Env, Reply, Work, here
from peer.replication.fragments.coordinator import MAX_EPOCHS, Fragments
from peer.replication.fragments.holder import Holder
from peer.replication.fragments.names import fragment_name
from peer.replication.fragments.search import part_of
from peer.replication.fragments.seating import Seating
from peer.replication.messages import ACK, Ack
from peer.replication.selection import SILENT_S
from ring.code import LEAST_BYTES
from ring.levels import CODES_LEVEL

REPAIR_S = 10.0
MAX_REPAIRS = 256
STORED_AT_ONCE = 4
"""How many chunks a reference stores again at once. Each takes a buffer, but a commit makes its key wait meanwhile."""


class Chunks:
    """Stores chunks on their owners and reads them from there. Each peer has one instance."""

    def __init__(
        self, env: Env, ring: ChunkRing, store: ChunkStore, bulk: Bulk, pool: BufferPool, replica_pool: BufferPool,
        siblings: Callable[[], Collection[str]], *, work: Work = here, budget: Budget = PLENTY,
    ) -> None:  # fmt: skip
        """`pool` has the buffers for client requests, `replica_pool` those for receiving replicas. `work` runs the
        erasure coding."""
        self._shared = Shared(env, ring, store, bulk, siblings, pool.chunk_bytes, work, budget)
        self._env = env
        self._me = ring.me
        self._ring = ring
        self._spin_ups = ring.spin_ups
        self._pool = pool
        self._replica_pool = replica_pool
        self.store = store
        """The chunks that this peer itself holds."""
        self.hints = store.hints
        self.hints.on_chunk_delivered.append(self._drop_delivered)
        self.spread = self._shared.spread
        self.counts = self._shared.counts
        self.owners_of, self.fallbacks_of = self._shared.owners_of, self._shared.fallbacks_of
        self.on_bad_copy: list[Callable[[bytes, str], None]] = []
        """Called with (chunk name, member that has it) when this peer's own copy turns out to be missing or damaged."""
        self.on_bad_fragment: list[Callable[[bytes, str], None]] = []
        """Like `on_bad_copy`, for this peer's fragment. The member is another holder, which has its own fragment."""
        self.on_spare_copy: list[Callable[[bytes], None]] = []
        """Called with the key of a chunk kept for an owner. The copy may be deleted once all owners have it (SPREAD-2)."""
        self.on_put_progress = self._shared.on_put_progress
        """Called every few seconds by a slow put that is still making progress."""
        self.fragments = Fragments(self._shared, pool.chunk_bytes, self._repair)
        self._repairing: set[tuple[str, bytes]] = set()
        ring.serve(messages.AddRef, store.on_add_ref)
        ring.serve(messages.AddRefs, store.on_add_refs)
        ring.serve(messages.StoreChunk, store.on_store)
        ring.serve(messages.Confirm, partial(on_confirm, self._shared))
        holder = Holder(store, self.fragments.note_located)
        ring.serve(messages.AddFragmentRefs, holder.on_add_refs)
        ring.serve(messages.Locate, holder.on_locate)
        for kind in (messages.AddRef, messages.StoreChunk):
            ring.reads(kind, lambda msg: store.touch(msg.name, msg.attempt), Lane.KEY)
        ring.reads(messages.AddRefs, lambda msg: store.touch_all(msg.names, msg.attempt), Lane.KEY)
        ring.reads(messages.AddFragmentRefs, holder.touch_refs, Lane.KEY)
        ring.reads(messages.Locate, lambda msg: store.touch(msg.name), Lane.KEY)

    async def put(self, lease: Lease, attempt: bytes, back: bytes) -> bytes:
        """Take over `lease`, store its data, and return the chunk's name once a majority of the copies is durable or, with
        an erasure code, enough fragments are (FRAG-2).

        `attempt` identifies the object put that needs the chunk. `back` is the row key of the head that will name the
        attempt. Both are stored in the chunk's reference.

        The buffer may stay in use after the return. Bulk transfers to other peers are cancelled soon after the majority
        is reached (`patience`); a write to this peer's own disk is not. Each owner that did not store the chunk gets a
        hint, unless there is no room for it (HINT-3).
        Raises Unavailable or Full. Copies that were already made are then garbage, and are collected later.
        """
        return await self.write(lease, attempt, back, None)

    def window(self, attempt: bytes, back: bytes) -> Window:
        """Open a window for storing several chunks with this reference, which become durable together."""
        return Window(self._shared, self, attempt, back)

    async def write(self, lease: Lease, attempt: bytes, back: bytes, receipts: list[Receipt] | None) -> bytes:
        """Like `put`. Given a window's `receipts`, return as soon as the chunk is written, and append its receipt."""
        self.counts["puts"] += 1
        hashed = self._env.future()
        self.store.name_of(
            lease.buffer, lease.length, lease.share().until(lambda _, digest: hashed.set_result(digest))
        )
        try:
            async with contextlib.nullcontext() if hashed.done() else asyncio.timeout(HASH_S):
                name: bytes = await hashed
        except TimeoutError:
            raise Unavailable(f"this peer did not hash a chunk within {HASH_S:g} s; try again") from None
        if receipts and any(receipt.name == name for receipt in receipts):
            lease.release()  # a duplicate, which the owners cannot detect before they flush (WRITE-1)
        else:
            await self._store(lease, name, attempt, back, receipts)
        return name

    async def _store(
        self, lease: Lease, name: bytes, attempt: bytes, back: bytes, receipts: list[Receipt] | None = None
    ) -> None:
        """Take over `lease` and store the chunk as fragments, or else as copies. Start over if the put runs into a newer
        epoch, which may have another erasure code."""
        ring = self._ring
        if self._spin_ups.idle:
            with lease:
                await self._wake([name])
                lease = lease.hand_on()
        if self.store.cold and (ring.epoch.seats is not None or self._me in self.owners_of(name)):
            with lease:
                await self.store.warm([name], attempt)
                lease = lease.hand_on()
        if ring.epoch.seats is None and lease.length <= LEAST_BYTES:
            # A small put frees its buffer early, so it needs a new one to begin again.
            data, tag = bytes(lease.data), ring.tag
            put = Put(self._shared, name, attempt, back, receipts, data)
            try:
                return await put.run(lease)
            except Unavailable:
                if not await self._has_newer_epoch(put, tag):
                    raise
            lease = await self._pool.take(SILENT_S)
            lease.fill(data)
        with lease:
            for tries_left in reversed(range(MAX_EPOCHS)):
                if await self.fragments.put(lease, name, attempt, back, receipts):
                    break
                put, tag = Put(self._shared, name, attempt, back, receipts), ring.tag
                try:
                    return await put.run(lease.share() if tries_left else lease.hand_on())
                except Unavailable:
                    if not await self._has_newer_epoch(put, tag) or not tries_left:
                        raise
        return None

    async def _has_newer_epoch(self, failed: Put, tag: int) -> bool:
        await self._ring.catch_up(failed.newest)
        return self._ring.tag != tag

    async def _wake(self, names: Sequence[bytes]) -> None:
        """Wait for the disks of these chunks to spin up, so that the put needs no fallback or hint (SPIN-1)."""
        if self._spin_ups.idle:
            members = dict.fromkeys(member for name in names for member in self._members_for(name))
            await self._spin_ups.wake(members, self._shared.note_put_progress)

    def _members_for(self, name: bytes) -> list[str]:
        """The chunk's owners and holders, its fallbacks if they may be needed, and this peer, which checks its own rows."""
        ring = self._ring
        holders = () if ring.epoch.seats is None else Seating(self._shared, name).row.values()
        members = [*self.owners_of(name), *holders]
        if not all(map(ring.is_prompt, members)):
            members += filter(ring.may_be_alive, self.fallbacks_of(name))
        return list(dict.fromkeys((*members, self._me)))

    async def refer(self, name: bytes, attempt: bytes, back: bytes) -> None:
        """Add a reference to a stored chunk, and return once it is durable on enough holders or a majority of the owners.

        If that fails, for example because too few owners have the bytes, the chunk is read and put again, and fallbacks
        count towards the majority. Arguments and hints are as for `put`. Raises Corrupt if no member has the chunk,
        Unavailable or Full.
        """
        await self._wake([name])
        await self.store.warm([name], attempt)
        await self._refer_each(await self.fragments.refer([name], attempt, back), attempt, back)

    async def refer_all(self, names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        """Like `refer`, for many chunks. Holders and then owners commit up to MAX_NAMES at once,
        and only the remaining chunks need a request each. References that were added before an error stay."""
        await self._wake(names[:MAX_NAMES])
        for start in range(0, len(names), MAX_NAMES):
            if copies := await self.fragments.refer(names[start : start + MAX_NAMES], attempt, back):
                remaining = await Refer(self._shared, copies, attempt, back).run()
                await self._refer_each(remaining, attempt, back)

    async def _refer_each(self, names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        async def refer(name: bytes) -> None:
            try:
                await Put(self._shared, name, attempt, back).run()
            except AtollError:
                with await self.get(name) as lease:
                    await self._store(lease, name, attempt, back)

        for start in range(0, len(names), STORED_AT_ONCE):
            tasks = [self._env.spawn(refer(name), "chunk") for name in names[start : start + STORED_AT_ONCE]]
            for error in filter(None, await asyncio.gather(*tasks, return_exceptions=True)):
                raise error

    async def get(self, name: bytes, length: int = 0, wanted: range | None = None) -> Lease:
        """Return a lease on the verified chunk, or on its `wanted` bytes. `wanted` requires `length`, which also lets
        fragments be read without a search. A wrong `length` raises Corrupt.

        For a copy, the owners are asked in the order of `Cluster.prefer`, then former owners and fallbacks, then all other
        members (CHUNK-4). If one is late, the next is asked as well (a hedge). Raises Corrupt if the chunk is lost, else
        Unavailable. After a success, owners and holders that lack their bytes are told to fetch them (read repair).
        """
        self.counts["gets"] += 1
        if not self._spin_ups.idle:
            return await self._get(name, length, wanted)
        get = partial(self._get, name, length, wanted)
        return await self._spin_ups.read(get, self._members_for(name), is_last=True)

    async def _get(self, name: bytes, length: int, wanted: range | None) -> Lease:
        if self._may_be_fragments(length):
            await self.store.warm([name])
            return await self.fragments.read(name, self._pool, HEDGE_READ_S).run(length, wanted)
        part = partial_range(length, wanted)
        if cached := self._get_cached(name, length, part):
            with cached:
                return part_of(cached, length, wanted)
        with contextlib.ExitStack() as held:
            with self.spread.reading(self._places(name), length if part is None else len(part)) as places:
                lease = held.enter_context(await self._get_copy(name, places, self._pool, HEDGE_READ_S, part))
            return part_of(lease, length, wanted)

    def _get_cached(self, name: bytes, length: int, part: range | None) -> Lease | None:
        """Return a small chunk or range from this peer's page cache, or None if it is not there intact."""
        size = length if part is None else len(part)
        if not 0 < size <= SMALL_BYTES or self.store.cold or self._me in self._ring.degraded:
            return None
        try:
            extent = self.store.find(name) if self._me in self.owners_of(name) else None
        except Corrupt, Unavailable:
            return None
        if extent is None or extent.length != length or (lease := self._pool.try_take()) is None:
            return None
        with lease:
            lease.select(length)
            return lease.hand_on() if self.store.peek(extent, name, lease.buffer, part) else None

    async def load(self, name: bytes, length: int = 0) -> bytes:
        """Return a copy of a chunk's verified bytes, for manifests."""
        get = partial(self.get, name, length)
        # The listed chunks will need other disks, so one that spins up wakes all idle ones (SPIN-3).
        with await (self._spin_ups.read(get) if self._spin_ups.idle else get()) as lease:
            return bytes(lease.data)

    async def pull(self, name: bytes, also: Sequence[str] = (), sources: list[str] | None = None) -> Lease:
        """Fetch a chunk that this peer lacks, for a repair, into a buffer for replicas. Nothing is stored here.

        The other owners are asked in turn, then former owners, fallbacks and the members in `also`. This peer's own
        store is tried only in the final search of all members (CHUNK-4). Errors and read repair are those of `get`.
        Repairs do not hedge: no client is waiting, and a second request would add load. The members that sent the bytes
        are added to `sources`.
        """
        if self._may_be_fragments(0):
            await self.store.warm([name], lane=Lane.BACKGROUND)
            return await self.fragments.read(name, self._replica_pool, None, also).run(sources=sources)
        places = [member for member in self._places(name, also) if member != self._me]
        return await self._get_copy(name, places, self._replica_pool, None, sources=sources)

    def _may_be_fragments(self, length: int) -> bool:
        """Whether to look for fragments first. `length` is 0 if it is unknown."""
        epoch = self._ring.epoch
        if epoch.seats is not None:
            return not length or epoch.coded(length)
        return epoch.has_fragments and (not length or length > LEAST_BYTES)

    async def _get_copy(
        self,
        name: bytes,
        places: list[str],
        pool: BufferPool,
        hedge_s: float | None,
        wanted: range | None = None,
        sources: list[str] | None = None,
    ) -> Lease:
        """Read a copy. If members report that they have none, search all forms: this peer's epoch may be outdated."""
        get = Get(self._shared, name, places, pool, hedge_s, wanted=wanted)
        try:
            with await get.run(self._repair_after) as lease:
                if sources is not None:
                    sources.append(get.source)
                return lease.hand_on()
        except Corrupt:
            if self._ring.epoch.format_level < CODES_LEVEL:  # reads go on before the ring is raised
                raise
        except Unavailable:
            if not self._ring.epoch.has_fragments or not any(lacks_data(error) for _, error in get.failures):
                raise
        return await self.fragments.read(name, pool, hedge_s).after(get).run(sources=sources)

    def _places(self, name: bytes, also: Sequence[str] = ()) -> list[str]:
        order = self._ring.places_of(name)
        return order + [m for m in dict.fromkeys((*self.fallbacks_of(name), *also)) if m not in order]

    # --- copies that a read found missing or damaged

    def _repair_after(self, get: Get) -> None:
        owners = self.owners_of(get.name)
        for owner, error in get.failures:
            if owner in owners and lacks_data(error):
                self._repair(owner, get.name, get.source)

    def _repair(self, owner: str, name: bytes, source: str) -> None:
        """Ask an owner to fetch a chunk from `source`. If the request is skipped, anti-entropy finds the chunk later."""
        if owner == self._me:
            return self.store.settled(name, lambda: self._repair_local(name, source))
        key = (owner, name)
        if key in self._repairing or len(self._repairing) >= MAX_REPAIRS:
            return None
        self._repairing.add(key)
        self.counts["read_repairs"] += 1
        message = messages.Repair(self._ring.tag, name, source)
        return self._ring.send(owner, message, REPAIR_S, lambda _: self._repairing.discard(key))

    def on_repair(self, message: messages.Repair, reply: Reply[Ack]) -> None:
        """Handle another peer's notice that this peer lacks a good copy or fragment of a chunk, and answer OK at once.
        The chunk's partition is then compared with `message.source` soon."""
        self.store.settled(message.name, lambda: self._repair_local(message.name, message.source))
        reply(ACK)

    def _repair_local(self, name: bytes, source: str) -> None:
        seating = None if self._ring.epoch.seats is None else Seating(self._shared, name)
        if seating is None or self._me in self.owners_of(name):
            for listener in self.on_bad_copy:
                listener(name, source)
        if seating is None or seating.own is None or source not in seating.row.values():
            return

        def repair() -> None:
            if seating.lacks_own():
                for listener in self.on_bad_fragment:
                    listener(name, source)
            else:
                self.fragments.doubt(name)

        self.store.fragments.settled(fragment_name(seating.k, seating.own, name), repair)

    def _drop_delivered(self, target: str, reference: bytes) -> None:
        """Delete a reference that was kept for an owner that now has it, and the chunk if it has no other reference.

        SPREAD-2  If the chunk may need this zone, the copy stays until all owners have reported that they have one.
        """
        name = reference[2:NAME_END]
        if self._me in self.owners_of(name):
            return
        if self._shared.quorum(name).replaces(target, self._me):
            self.store.drop_delivered(reference)
        else:
            for listener in self.on_spare_copy:
                listener(reference[:NAME_END])
