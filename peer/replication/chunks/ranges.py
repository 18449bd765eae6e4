"""The bulk transfer of a range of a copy or a fragment, from format level 7 on.

The sender checks the blocks that it reads (`peer.storage.blocks`), or the whole record if that has no block checksums. It
sends only the wanted bytes, with one checksum for the receiver to check. So the receiver need not know the kind of record.

A sibling is asked for a small range by a message, which needs no thread at either end. Other members are not: on a slow
link the answer would delay votes, and would show no progress.
"""

from collections.abc import Callable

from atoll.errors import AtollError, Corrupt, NotFound, Unavailable
from peer.base.buffers import Buffer, BufferPool, Lease
from peer.base.erasure import fragment_bytes
from peer.replication.chunks import headers
from peer.replication.chunks.shared import Shared, Transferred, error_of, failure_of
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Cancellable, Reply
from peer.replication.fields import MAX_RANGE_BYTES
from peer.replication.messages import BUSY, Answer, Failed, Missing, NoRoom, PartOk, RangeOk, ReadRange
from peer.replication.quorum import call
from peer.storage.records import NAME_BYTES, TRAILER_BYTES, range_sum, unpack_trailer

MAX_ASKED_BYTES = 4 * MAX_RANGE_BYTES
"""Limits the bytes requested from one sibling at a time. Answers that filled its link would fail its own calls (LINK-5)."""


def partial_range(length: int, wanted: range | None) -> range | None:
    """Return `wanted` if it is only part of the chunk, else None."""
    return wanted if wanted and len(wanted) < length else None


def cut(lease: Lease, name: bytes, size: int, wanted: range) -> int:
    """Narrow the lease to the `wanted` bytes of a payload of `size` bytes that was just read. Return the chunk's length."""
    length = size
    if len(name) > NAME_BYTES:
        length, size = unpack_trailer(lease.select(size)).length, size - TRAILER_BYTES
    lease.select(min(wanted.stop, size), start=min(wanted.start, size))
    return length


def answer_range(lease: Lease, name: bytes, size: int, wanted: range) -> PartOk:
    """Narrow the lease like `cut`, and return the answer to the request."""
    length = cut(lease, name, size, wanted)
    return PartOk(length, range_sum(name, length, lease.data, wanted))


def on_read_range(store: ChunkStore, pool: BufferPool, message: ReadRange, reply: Reply[RangeOk]) -> None:
    """Answer READ_RANGE with the bytes, or with BUSY if `pool` has no free buffer."""
    name, wanted = message.name, range(message.start, message.start + message.size)

    def read(lease: Lease, result: int | AtollError) -> None:
        if isinstance(result, AtollError):
            return reply(Missing() if isinstance(result, NotFound) else Failed(result.code, str(result)))
        return reply(RangeOk(cut(lease, name, result, wanted), bytes(lease.data)))

    if (lease := pool.try_take()) is None:
        return reply(NoRoom(BUSY))
    with lease:
        return store.of(name).read(name, lease, read, wanted=wanted)


class _Fetch:
    """Fetches one range. `done` is called once, when nothing writes to the memory any more (BULK-1)."""

    def __init__(
        self,
        shared: Shared,
        member: str,
        header: headers.GetRange,
        into: Buffer | memoryview,
        silence_s: float,
        done: Callable[[int | AtollError], None],
    ) -> None:
        self._shared, self._member, self._header = shared, member, header
        self._into, self._silence_s, self._done = into, silence_s, done
        self._transfer: Cancellable | None = None
        self._awaits_message = False

    def by_message(self) -> None:
        header, self._awaits_message = self._header, True
        message = ReadRange(header.tag, header.name, header.start, header.stop - header.start)
        self._shared.asked_bytes[self._member] += message.size
        call(self._shared.send, self._member, message, self._silence_s, self._answered)

    def by_bulk(self) -> None:
        bulk = self._shared.bulk
        self._transfer = bulk.call(
            self._member, self._header, None, self._into, self._silence_s, self._received
        )

    def cancel(self) -> None:
        if self._transfer is not None:
            self._transfer.cancel()
        elif self._awaits_message:
            self._awaits_message = False
            self._done(Unavailable("the transfer was given up"))

    def _answered(self, answer: Answer[RangeOk]) -> None:
        self._shared.asked_bytes[self._member] -= self._header.stop - self._header.start
        if not self._awaits_message:
            return
        self._awaits_message = False
        if isinstance(answer, RangeOk):
            self._accept(answer.length, answer.data, in_place=False)
        elif isinstance(answer, Missing | Failed):
            self._done(failure_of(answer))
        else:
            self.by_bulk()  # a bulk transfer waits for a buffer, and does not depend on the epoch

    def _received(self, result: Transferred) -> None:
        if isinstance(result, AtollError):
            return self._done(result)
        reply, size = result
        if error := error_of(reply):
            return self._done(error)
        header, into, part = self._header, self._into, PartOk.of(reply)
        data = into.payload(size) if isinstance(into, Buffer) else into[:size]
        if part.is_well_formed and part.sum == range_sum(
            header.name, part.length, data, range(header.start, header.stop)
        ):
            return self._accept(part.length, data, in_place=isinstance(into, memoryview) or not header.start)
        return self._reject()

    def _accept(self, length: int, data: bytes | memoryview, *, in_place: bool) -> None:
        header, into = self._header, self._into
        record_size = length if len(header.name) == NAME_BYTES else fragment_bytes(length, header.name[0])
        if len(data) != len(range(header.start, min(header.stop, record_size))):
            return self._reject()
        if not in_place:
            target = into.payload()[header.start :] if isinstance(into, Buffer) else into
            target[: len(data)] = data
        return self._done(length)

    def _reject(self) -> None:
        self._shared.counts["corrupt"] += 1
        self._done(Corrupt(f"{self._member} sent bytes that are not the range"))


def fetch_range(
    shared: Shared, member: str, name: bytes, wanted: range, place: memoryview | None, lease: Lease, silence_s: float,
    done: Callable[[Lease, int | AtollError], None],
) -> Cancellable:  # fmt: skip
    """Take over `lease`, and receive the `wanted` bytes of a record into its buffer: into `place` for a fragment, at their
    offset in the chunk for a copy. `done` gets the chunk's length. If that is not the expected one, bytes may be missing."""
    header = headers.GetRange(shared.ring.tag, name, wanted.start, wanted.stop)
    into = lease.buffer if place is None else place
    fetch = _Fetch(shared, member, header, into, silence_s, lease.until(done))
    room = min(MAX_RANGE_BYTES, MAX_ASKED_BYTES - shared.asked_bytes[member])
    if len(wanted) <= room and member in shared.siblings() and shared.ring.is_linked(member):
        fetch.by_message()
    else:
        fetch.by_bulk()
    return fetch
