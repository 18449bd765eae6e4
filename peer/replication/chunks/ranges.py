"""The bulk transfer of a range of a copy or a fragment, from format level 7 on.

The holder checks the blocks that it reads (`peer.storage.blocks`), or the whole record if that has no sums. It sends only
the wanted bytes, with one sum of them, which the receiver checks. So the receiver need not know the kind of the record.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from peer.base.buffers import Lease
from peer.base.erasure import fragment_bytes
from peer.errors import AtollError, Corrupt
from peer.replication.chunks import headers
from peer.replication.chunks.shared import Shared, Transferred, error_of
from peer.replication.env import Cancellable
from peer.replication.messages import PartOk
from peer.storage.records import NAME_BYTES, TRAILER_BYTES, range_sum, unpack_trailer
from ring.levels import SEEKS_LEVEL

GET_RANGE, GetRange = "get-range", headers.without_kind(headers.GetRange)  # released names


def decode_range(header: list[Any]) -> tuple[bytes, range]:
    """The record's name and the wanted bytes. Raises ProtocolError."""
    get = cast(headers.GetRange, headers.decode([GET_RANGE, *header[1:]]))
    return get.name, range(get.start, get.stop)


def partial_range(shared: Shared, length: int, wanted: range | None) -> range | None:
    """`wanted`, if it is less than the chunk of `length` bytes, and the ring's members can be asked for ranges."""
    return (
        wanted if wanted and len(wanted) < length and shared.ring.epoch.format_level >= SEEKS_LEVEL else None
    )


def cut(lease: Lease, name: bytes, size: int, wanted: range) -> int:
    """Make the `wanted` bytes of a payload of `size` bytes, which were read, the lease's data. Return the chunk's length."""
    length = size
    if len(name) > NAME_BYTES:
        length, size = unpack_trailer(lease.select(size)).length, size - TRAILER_BYTES
    lease.select(min(wanted.stop, size), start=min(wanted.start, size))
    return length


def answer_range(lease: Lease, name: bytes, size: int, wanted: range) -> PartOk:
    """As `cut`, but return the answer to the request."""
    length = cut(lease, name, size, wanted)
    return PartOk(length, range_sum(name, length, lease.data, wanted))


def fetch_range(
    shared: Shared, member: str, name: bytes, wanted: range, place: memoryview | None, lease: Lease, silence_s: float,
    done: Callable[[Lease, int | AtollError], None],
) -> Cancellable:  # fmt: skip
    """Take over `lease`, and receive the `wanted` bytes of a record into its buffer: a fragment's into `place`, a copy's
    where they lie in the chunk. `done` gets the chunk's length. Unless that is the expected one, bytes may be missing."""

    def received(lease: Lease, result: Transferred) -> None:
        if isinstance(result, AtollError):
            return done(lease, result)
        reply, size = result
        if error := error_of(reply):
            return done(lease, error)
        data = lease.buffer.payload(size) if place is None else place[:size]
        part = PartOk.of(reply)
        if part.is_well_formed and part.sum == range_sum(name, part.length, data, wanted):
            held = part.length if len(name) == NAME_BYTES else fragment_bytes(part.length, name[0])
            if size == len(range(wanted.start, min(wanted.stop, held))):
                if place is None and wanted.start:
                    lease.select(wanted.start + size, start=wanted.start)[:] = data
                return done(lease, part.length)
        shared.counts["corrupt"] += 1
        return done(lease, Corrupt(f"{member} sent bytes that are not the range"))

    header = headers.GetRange(shared.ring.tag, name, wanted.start, wanted.stop)
    into = lease.buffer if place is None else place
    return shared.bulk.call(member, header, None, into, silence_s, lease.until(received))
