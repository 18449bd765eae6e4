"""Serves bulk transfers: stores a chunk that has arrived, or sends one. Runs in the thread of the transfer.

`peer.network.rpc.bulkserver` receives the header (`peer.replication.chunks.headers`) and the payload, and sends the answer.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, Future
from functools import partial
from typing import Any

from atoll.errors import AtollError, Corrupt, NotFound, ProtocolError
from peer.base.buffers import HEADER_BYTES, Buffer, BufferPool, Lease
from peer.base.failures import FAILURES
from peer.network.rpc.bulkclient import PROGRESS_S
from peer.network.rpc.bulkserver import Answer
from peer.replication.chunks import headers
from peer.replication.chunks.headers import GetChunk, GetFragment, GetRange, PutChunk, PutFragment
from peer.replication.chunks.ranges import answer_range
from peer.replication.chunks.store import ChunkStore, answer_to
from peer.replication.chunks.timings import COMMIT_S, STALLED_S
from peer.replication.fragments import holder
from peer.replication.messages import ACK, UNCONFIRMED, Ack, Failed, Missing, PartOk, Refusal
from peer.replication.replica import Replica
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import NAME_BYTES, TRAILER_BYTES, Extent, any_header, payload_name, unpack_trailer

log = logging.getLogger(__name__)

BUFFER_S = 5.0
assert PROGRESS_S < STALLED_S, "a transfer that moves is reported before it counts as stalled"

Lent = tuple[Ack | PartOk | Refusal, tuple[int, int, int] | None]


class BulkService:
    """The handler of a peer's BulkServer."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        replica: Replica,
        store: ChunkStore,
        files: ChunkFiles,
        pool: BufferPool,
    ) -> None:
        """`pool` has the buffers into which gets read their chunks."""
        self._loop = loop
        self._replica = replica
        self._store = store
        self._files = files
        self._pool = pool

    def handle(self, sender: str, header: list[Any], payload: Lease | None) -> Answer:
        """Store the chunk of a put, or read the chunk of a get. Blocks. Return the status, and the payload if any.

        A `sender` without a member id ("") is refused. So is one that is not in this peer's ring, unless its header
        names a newer epoch. All are refused until this peer is in a ring. A refused or malformed request is answered
        with FAILED. A get raises as `_get`.
        """
        kind = header[0] if header else None
        log.debug(
            "bulk %s of %d bytes from %s", kind, payload.length if payload else 0, sender or "a stranger"
        )
        epoch = self._replica.epochs.current
        # A sender that is not in this peer's epoch may be a member in a newer one.
        newer = len(header) > 1 and isinstance(header[1], int) and header[1] > self._replica.tag
        if (
            not sender
            or epoch is None
            or (sender not in {member.id for member in epoch.everybody} and not newer)
        ):
            return Failed("AccessDenied", f"{sender or 'a stranger'} is no member of this ring"), None
        try:
            match request := headers.decode(header):
                case PutChunk() if payload is not None:
                    return self._put(sender, request, payload), None
                case PutFragment() if payload is not None:
                    return self._put_fragment(sender, request, payload), None
                case GetChunk():
                    return self._get(request.name, unverified=False)
                case GetFragment():
                    return self._get(request.record, request.unverified)
                case GetRange():
                    return self._get(request.name, unverified=False, part=range(request.start, request.stop))
        except ProtocolError as error:
            FAILURES.refused(sender, error)
            return Failed(error.code, str(error)), None
        return Failed("NotImplemented", f"bulk operation {kind!r} is not implemented by this version"), None

    @contextlib.contextmanager
    def lend(self, sender: str, header: list[Any]) -> Iterator[Lent]:
        """Answer a sibling's get with the place of the chunk in its file, unverified. Whatever is amiss, the answer is
        MISSING: the sibling then sends an ordinary get, which tells the cause."""
        with contextlib.ExitStack() as held:
            answer: Lent = Missing(), None
            with contextlib.suppress(AtollError, OSError):
                get, members = headers.decode(header), self._replica.epoch.everybody
                if isinstance(get, GetChunk | GetFragment) and sender in {member.id for member in members}:
                    name = get.record if isinstance(get, GetFragment) else get.name
                    if (extent := self._store.of(name).find(name)) is not None:
                        part = held.enter_context(self._files.lent(extent))
                        answer = (ACK, part) if len(name) == NAME_BYTES else _lent_fragment(*part)
            yield answer

    def _put(self, sender: str, put: PutChunk, payload: Lease) -> Ack | Refusal:
        """Store a chunk that has arrived, and answer when it is durable, or for `WriteChunk` written. If the sender's
        epoch is newer, try to learn it first (MSG-1).

        Returns the store's answer (`answer_to`), ABSTAIN while this peer's identity is not confirmed (MSG-2), or FAILED
        for a wrong hash or after COMMIT_S. In the last case the chunk may still be stored.
        """
        if payload_name(payload.data) != put.name:
            return Failed("Corrupt", "the received bytes do not match the chunk's name")
        if put.tag > self._replica.tag:
            self._catch_up(put.tag, sender)
        return self._keep(put, put.name, payload, instead_of=put.instead_of)

    def _put_fragment(self, sender: str, put: PutFragment, payload: Lease) -> Ack | Refusal:
        """As `_put`."""
        if put.tag > self._replica.tag:
            self._catch_up(put.tag, sender)
        try:
            name = holder.complete(put, payload, self._replica.epoch)
        except Corrupt as error:
            return answer_to(error)
        return self._keep(put, name, payload, sum=put.sum)

    def _keep(self, put: PutChunk | PutFragment, name: bytes, payload: Lease, **more: Any) -> Ack | Refusal:
        if not self._replica.identity.confirmed:
            return UNCONFIRMED
        if self._store.cold:
            with contextlib.suppress(AtollError):  # the commit reports it
                self._store.of(name).touch(name, put.attempt)
        stored: Future[AtollError | None] = Future()
        unconfirmed = isinstance(put, headers.UNCONFIRMED)
        store = self._store.of(name).write if unconfirmed else self._store.of(name).put
        store(
            payload,
            name,
            put.attempt,
            put.back,
            stored.set_result,
            tag=put.tag,
            append=self._append,
            by_coder=put.by_coder,
            **more,
        )
        try:
            return answer_to(stored.result(COMMIT_S))
        except TimeoutError:
            return Failed("ServiceUnavailable", "the row of this chunk was not committed in time")

    def _append(
        self,
        buffer: Buffer,
        length: int,
        name: bytes,
        done: Callable[[Extent | AtollError], None],
        leeway: float = 0,
        sync: bool = True,
    ) -> None:
        """`Disk.append` in this thread, which waits for the answer anyway. `done` gets the extent or the
        error, on the loop."""
        result: Extent | AtollError
        try:
            result = self._files.append(buffer, length, name, leeway=leeway, sync=sync)
        except AtollError as error:
            result = error
        self._loop.call_soon_threadsafe(done, result)

    def _catch_up(self, tag: int, sender: str) -> None:
        """Learn the newer epoch `tag` from the sender. Blocks for up to COMMIT_S. If that fails, the store refuses the
        chunk."""
        learning = self._replica.epochs.catch_up(tag, sender)
        with contextlib.suppress(AtollError, ValueError, TimeoutError, CancelledError):
            asyncio.run_coroutine_threadsafe(learning, self._loop).result(COMMIT_S)

    def _get(self, name: bytes, unverified: bool, part: range | None = None) -> Answer:
        """Read and verify a record, or `part` of it. Answer OK with the payload, MISSING, or FAILED for a damaged one, which
        is quarantined. If the chunk has moved, it is read once more; if it has moved again, the answer is MISSING.

        Raises Unavailable if no buffer becomes free within BUFFER_S.
        """
        store, read = self._store.of(name), self._files.read_unverified if unverified else self._files.read
        if part is not None:
            read = partial(self._files.read_range, wanted=part)
        with self._pool.take_blocking(BUFFER_S) as lease:
            for _ in range(2):
                extent = store.find(name)
                if extent is None:
                    break
                try:
                    lease.select(read(extent, name, lease.buffer))
                except NotFound:
                    continue  # its bytes were moved after its row was read
                except Corrupt as error:
                    if store.find(name) not in (None, extent):
                        continue  # moved, and punched already
                    self._loop.call_soon_threadsafe(store.damage.quarantine, name, extent)
                    return Failed("Corrupt", str(error)), None
                if part is not None:
                    return answer_range(lease, name, lease.length, part), lease.hand_on()
                return ACK if store is self._store else holder.strip(lease, lease.length), lease.hand_on()
        return Missing(), None


def _lent_fragment(fd: int, offset: int, length: int) -> Lent:
    """The answer that lends a fragment, given the place of its payload. Its sum covers all that the answer says."""
    size = length - TRAILER_BYTES
    header, trailer = (
        any_header(os.pread(fd, HEADER_BYTES, offset - HEADER_BYTES)),
        os.pread(fd, TRAILER_BYTES, offset + size),
    )
    if header is None or len(trailer) < TRAILER_BYTES:
        return Missing(), None
    return PartOk(unpack_trailer(trailer).length, header[1]), (fd, offset, size)
