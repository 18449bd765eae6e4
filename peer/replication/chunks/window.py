"""The chunks of one request that are written and not confirmed yet. Peers flush once for many of them.

CONFIRM-3  The answer *written* only frees the buffer. A head or a part may name a chunk once a majority of its copies, or
    enough of its fragments (FRAG-2), are durable or confirmed.
CONFIRM-4  A chunk with too few confirmations gets its reference as in a server-side copy: under the epoch in force, and if
    necessary by being read and put again. If that fails, the request fails.
CONFIRM-5  An owner or holder that missed the put or does not confirm gets a hint when the chunk is confirmed. Before that,
    it would find nothing to fetch.
CONFIRM-6  A request has at most MAX_CHUNKS unconfirmed chunks, besides its puts in flight.

A request that fails confirms nothing more. The peers commit its writes anyway, and garbage-collect them (GARBAGE-4).
"""

from collections.abc import Sequence
from typing import Protocol

from atoll.errors import Corrupt, Full, Unavailable
from peer.base.buffers import Lease
from peer.replication.chunks.receipts import Confirmation, Receipt
from peer.replication.chunks.shared import Shared

MAX_CHUNKS = 64
"""A full window confirms its older half. Most peers have flushed that by themselves (WRITE-3), and answer at once."""


class Coordinator(Protocol):
    """What a window uses of `Chunks`."""

    async def write(self, lease: Lease, attempt: bytes, back: bytes, receipts: list[Receipt]) -> bytes: ...

    async def refer_all(self, names: Sequence[bytes], attempt: bytes, back: bytes) -> None: ...


class Window:
    """Stores chunks with one reference. After an error it must not be used again. It needs no closing."""

    def __init__(self, shared: Shared, chunks: Coordinator, attempt: bytes, back: bytes) -> None:
        self._shared = shared
        self._chunks = chunks
        self._attempt, self._back = attempt, back
        self._receipts: list[Receipt] = []

    async def put(self, lease: Lease) -> bytes:
        """Like `Chunks.put`, but the chunk is not durable or readable until `confirm` returns. Call `make_room` next."""
        return await self._chunks.write(lease, self._attempt, self._back, self._receipts)

    async def make_room(self) -> None:
        """Confirm the older half of a full window, to bound its size (CONFIRM-6). Raises Unavailable or Full."""
        if len(self._receipts) >= MAX_CHUNKS:
            await self._confirm_oldest(MAX_CHUNKS // 2)

    async def confirm(self) -> None:
        """Return once all chunks are durable. All puts must have returned. Raises Unavailable or Full."""
        await self._confirm_oldest(len(self._receipts))

    async def _confirm_oldest(self, count: int) -> None:
        confirmation = Confirmation(self._shared, self._receipts[:count], self._attempt, self._back)
        del self._receipts[:count]
        if names := await confirmation.unconfirmed():
            await self._store_again(names, confirmation)

    async def _store_again(self, names: list[bytes], confirmation: Confirmation) -> None:
        self._shared.counts["unconfirmed"] += len(names)
        if confirmation.silent:  # the client has waited already
            ring = self._shared.ring
            dead = {member.id for member in ring.epoch.everybody if not ring.may_be_alive(member.id)}
            for name in names:
                self._shared.need_majority_without(confirmation.silent | dead, name)
        try:
            await self._chunks.refer_all(names, self._attempt, self._back)
        except Corrupt:
            if not all(self._shared.has_quorum_without(confirmation.full, name) for name in names):
                raise Full("too many peers have a full disk; `atoll status` says how to make room") from None
            raise Unavailable("too many peers failed before they had synced the bytes; try again") from None
