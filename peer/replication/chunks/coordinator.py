"""The coordinator of chunks: immutable bytes named by their BLAKE3 hash, on the N owners of that name.

A put is acknowledged when a majority of the N copies is durable, each on a different peer: an owner, or a fallback that
stands in for an owner that is out of reach or late (`put`). Each peer commits the chunk together with a **reference**,
which names the attempt at a put that stored the chunk. The message ADD_REF adds a reference without sending the bytes,
if the peer holds them durably. So equal chunks are stored, and sent, once. A get compares the bytes with the name
before a caller sees them (P5).

Other rooms use `Chunks`. It makes puts with `put` and gets with `get`; each owner stores and reads chunks with its `store`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Sequence

from peer.base.buffers import BufferPool, Lease
from peer.errors import AtollError, Unavailable
from peer.replication import messages
from peer.replication.chunks.get import HEDGE_READ_S, Get
from peer.replication.chunks.put import Put
from peer.replication.chunks.refer import NAMES_MOST, Refer
from peer.replication.chunks.rows import NAME_END
from peer.replication.chunks.shared import Bulk, ChunkRing, Shared, has_none
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, Reply
from peer.replication.fragments.holder import Holder
from peer.replication.messages import OK, REPAIR

HASH_S = 60.0
REPAIR_S = 10.0
REPAIRS_MOST = 256


class Chunks:
    """Stores chunks on their owners and reads them from there. A peer has one."""

    def __init__(
        self, env: Env, ring: ChunkRing, store: ChunkStore, bulk: Bulk, pool: BufferPool, replica_pool: BufferPool,
        siblings: Callable[[], Collection[str]] = tuple,
    ) -> None:  # fmt: skip
        """`pool`: the buffers for clients' requests. `replica_pool`: the buffers that receive replicas."""
        self._shared = Shared(env, ring, store, bulk)
        self._shared.siblings = siblings
        self._env = env
        self._me = ring.me
        self._ring = ring
        self._pool = pool
        self._replica_pool = replica_pool
        self.store = store
        """The chunks that this peer itself holds."""
        self.hints = store.hints
        self.hints.on_chunk_delivered = self._drop_delivered
        self.counts = self._shared.counts
        self.owners_of, self.fallbacks_of = self._shared.owners_of, self._shared.fallbacks_of
        self.on_bad_copy: Callable[[bytes, str], None] = lambda name, source: None
        """Called with (chunk name, member that has it) when this peer's own copy proves to be missing or damaged."""
        self._repairing: set[tuple[str, bytes]] = set()
        ring.serve(messages.AddRef, store.on_add_ref)
        ring.serve(messages.AddRefs, store.on_add_refs)
        ring.serve(messages.StoreChunk, store.on_store)
        holder = Holder(store)
        ring.serve(messages.AddFragmentRefs, holder.on_add_refs)
        ring.serve(messages.Locate, holder.on_locate)

    async def put(self, lease: Lease, attempt: bytes, back: bytes) -> bytes:
        """Take over `lease`, store its data, and return the chunk's name once a majority of the copies is durable, each
        on a different peer: an owner, or a fallback that has a durable hint for the owner for which it stands in.

        `attempt` identifies the put of an object for which the chunk is stored. `back` is the row key of the head that
        will name the attempt. Both are stored in the chunk's reference.

        The buffer may stay in use after the return. Bulk
        transfers to other peers are cancelled within about a second after the majority was reached; a write to this
        peer's own disk is not. For each owner that did not take the chunk a hint is kept, within the limits of HINT-3.
        Raises Unavailable or Full; copies that were made are then garbage, which is collected later.
        """
        self.counts["puts"] += 1
        named = self._env.future()
        self.store.name_of(
            lease.buffer, lease.length, lease.share().until(lambda _, it: named.set_result(it))
        )
        try:
            async with contextlib.nullcontext() if named.done() else asyncio.timeout(HASH_S):
                name: bytes = await named
        except TimeoutError:
            raise Unavailable(f"this peer did not hash a chunk within {HASH_S:g} s; try again") from None
        await Put(self._shared, name, attempt, back).run(lease)
        return name

    async def refer(self, name: bytes, attempt: bytes, back: bytes) -> None:
        """Add a reference to a stored chunk, and return once it is durable on a majority of the chunk's owners. The
        reference says that the put `attempt` needs the chunk; `back` is the row key of the head that will name the attempt.

        If that fails, as when too few owners hold the bytes, the chunk is read and put again; then fallbacks count
        towards the majority. For each owner that lacks the chunk a hint is kept, within the limits of HINT-3. Raises
        Corrupt if no member holds the chunk, Unavailable or Full.
        """
        try:
            await Put(self._shared, name, attempt, back).run()
        except AtollError:
            with await self.get(name) as lease:
                await Put(self._shared, name, attempt, back).run(lease)

    async def refer_all(self, names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        """Add a reference of `attempt` to each of these stored chunks, and return once each is durable on a majority.
        From format level 2 on, owners commit up to NAMES_MOST at once; chunks that get no majority that way go through
        `refer` one by one. Raises as `refer`; references already added stay."""
        if self._ring.epoch.format_level < 2:
            return await self._refer_each(names, attempt, back)
        for at in range(0, len(names), NAMES_MOST):
            left = await Refer(self._shared, names[at : at + NAMES_MOST], attempt, back).run()
            await self._refer_each(left, attempt, back)
        return None

    async def _refer_each(self, names: Iterable[bytes], attempt: bytes, back: bytes) -> None:
        """Call `refer` for one chunk after the other. The first error is raised; references already added stay."""
        for name in names:
            await self.refer(name, attempt, back)

    async def get(self, name: bytes) -> Lease:
        """Return a lease on the verified chunk.

        The owners are asked one after the other, in the order of `Cluster.prefer`, then former owners and fallbacks. If
        all prove to lack a good copy, all other members follow (CHUNK-4). If one is late, the next is asked as well (a
        hedge). Raises Corrupt if all members say that they do not hold the chunk, and Unavailable for other failures.
        After a success, owners that proved to lack a good copy are told to fetch one (read repair).
        """
        self.counts["gets"] += 1
        return await Get(self._shared, name, self._places(name), self._pool, HEDGE_READ_S).run(
            self._repair_after
        )

    async def load(self, name: bytes) -> bytes:
        """Return a copy of a chunk's verified bytes, for manifests."""
        with await self.get(name) as lease:
            return bytes(lease.data)

    async def pull(self, name: bytes, also: Sequence[str] = ()) -> Lease:
        """Fetch a chunk that this peer lacks, for a repair, into a buffer for replicas. Nothing is stored here.

        The other owners are asked in turn, then former owners, fallbacks and the members in `also`. This peer's own
        store is tried only in the final search of all members (CHUNK-4). Errors and read repair are those of `get`.
        Repairs do not hedge: no client is waiting, and a second request would add load.
        """
        places = [member for member in self._places(name, also) if member != self._me]
        return await Get(self._shared, name, places, self._replica_pool, None).run(self._repair_after)

    def _places(self, name: bytes, also: Sequence[str] = ()) -> list[str]:
        """The members to ask for a chunk, each once, in this order: owners, former owners, fallbacks, `also`."""
        order = self._ring.places_of(name)
        return order + [m for m in dict.fromkeys((*self.fallbacks_of(name), *also)) if m not in order]

    # --- copies that a read found missing or damaged

    def _repair_after(self, get: Get) -> None:
        """Have each owner that proved to lack a good copy fetch one from the member that provided it. Does not wait for
        that."""
        owners = self.owners_of(get.name)
        for owner, error in get.failures:
            if owner in owners and has_none(error):
                self._repair(owner, get.name, get.source)

    def _repair(self, owner: str, name: bytes, source: str) -> None:
        """Ask one owner to fetch a chunk from `source`; for this peer itself, call `on_bad_copy`. Another peer is not
        asked while the same request is open, or REPAIRS_MOST requests are: anti-entropy finds the chunk later."""
        if owner == self._me:
            return self.store.settled(name, lambda: self.on_bad_copy(name, source))
        one = (owner, name)
        if one in self._repairing or len(self._repairing) >= REPAIRS_MOST:
            return None
        self._repairing.add(one)
        self.counts["read_repairs"] += 1
        message = (REPAIR, self._ring.tag, name, source)
        return self._ring.send(owner, message, REPAIR_S, lambda _: self._repairing.discard(one))

    def on_repair(self, message: messages.Repair, reply: Reply) -> None:
        """Handle another peer's notice that this peer lacks a good copy of a chunk, and answer OK at once. After any
        running commit of the chunk's row, call `on_bad_copy`, which has the chunk's partition compared with
        `message.source` soon."""
        self.store.settled(message.name, lambda: self.on_bad_copy(message.name, message.source))
        reply((OK,))

    def _drop_delivered(self, reference: bytes) -> None:
        """Delete a reference that was kept here for an owner which now has it, and the chunk if it has no other
        reference. Does nothing if this peer has become an owner itself."""
        if self._me not in self.owners_of(reference[2:NAME_END]):
            self.store.drop_delivered(reference)
