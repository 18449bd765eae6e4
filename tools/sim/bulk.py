"""Bulk transfers between simulated peers: what the bulk client and the bulk service do with threads, on virtual time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from peer.base.buffers import Buffer, BufferPool, Lease
from peer.errors import AtollError, NotFound, Unavailable
from peer.replication import fields
from peer.replication.chunks.store import ChunkStore
from peer.replication.messages import DECODERS, FAILED, MISSING, OK
from tools.sim.cluster import SimPeer

BULK = 90


class Bulk(NamedTuple):
    """Asks for the bytes of a chunk."""

    tag: fields.Tag
    name: fields.ChunkName


DECODERS[BULK] = fields.Decoder("BULK", Bulk, grows=False)


class Transfer:
    """A bulk call that is running. `cancel` ends it early."""

    def __init__(self, done: Callable[[Any], None]) -> None:
        """`done` gets the result of the transfer, at most once."""
        self._done: Callable[[Any], None] | None = done

    @property
    def ended(self) -> bool:
        """Whether `done` has been called, with a result or after `cancel`."""
        return self._done is None

    def end(self, result: Any) -> None:
        """End the transfer with a result, unless it has ended already."""
        done, self._done = self._done, None
        if done is not None:
            done(result)

    def cancel(self) -> None:
        """End the transfer with Unavailable, unless it has ended already. The request is not withdrawn."""
        self.end(Unavailable("the transfer was cut off"))


class SimBulk:
    """Fetches chunk bytes from other peers. Puts need no bulk transfers here: chunks are small and travel in ordinary
    calls."""

    def __init__(self, peer: SimPeer, pool: BufferPool) -> None:
        """Link to the network as the peer's present process, which must run. `pool` has the buffers for `serve`."""
        assert peer.env is not None
        self._env = peer.env
        self._pool = pool
        self._link = peer.cluster.network.link(peer.id, peer.env)
        self.on_progress: Callable[[str], None] = lambda member: None

    def call(
        self, member_id: str, header: tuple[Any, ...], payload: memoryview | None, into: Buffer | None,
        silence_s: float, done: Callable[[Any], None],
    ) -> Transfer:  # fmt: skip
        """Fetch a chunk from a member into `into`; with None its bytes are dropped. `header` is (operation, epoch tag,
        chunk name); `payload` is ignored. `silence_s` is the deadline of the whole call. `done` gets (reply, bytes
        received) or an AtollError."""
        transfer = Transfer(done)

        def arrived(reply: Any) -> None:
            """End the transfer with the reply. The chunk is copied into `into` only if the transfer was not cancelled."""
            if transfer.ended or isinstance(reply, AtollError):
                return transfer.end(reply)
            if reply[0] != OK or into is None:
                return transfer.end((reply, 0))
            into.payload(len(reply[1]))[:] = reply[1]
            return transfer.end(((OK,), len(reply[1])))

        self._env.call_later(
            0.0002, lambda: self._link.call(member_id, (BULK, header[1], header[2]), silence_s, arrived)
        )
        return transfer

    def serve(self, store: ChunkStore, message: Bulk, reply: Callable[[tuple[Any, ...]], None]) -> None:
        """Reply with (OK, the chunk's bytes), with MISSING, or with FAILED if no buffer is free or the read fails."""
        name = message.name
        if store.find(name) is None:
            return reply((MISSING,))
        lease = self._pool.try_take()
        if lease is None:
            return reply((FAILED, "ServiceUnavailable", "no buffer is free"))

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, int):
                return reply((OK, bytes(lease.select(result))))
            return reply((MISSING,) if isinstance(result, NotFound) else (FAILED, "Corrupt", "damaged here"))

        with lease:
            return store.read(name, lease, read)
