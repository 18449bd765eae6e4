"""The headers of bulk transfers. Each is an array of its kind and its fields, as a message is."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Self

from peer.errors import ProtocolError
from peer.replication import fields as f
from peer.replication.fragments.names import fragment_name
from peer.replication.record import Record
from peer.storage.records import FRAGMENT_NAME_BYTES, NAME_BYTES

_Offset = Annotated[int, f.whole(0, 2**31 - 1)]


class Header(Record):
    tag: f.Tag

    def in_full(self) -> Self:
        """This header with its last fields, even if they have their defaults."""
        return self.of((*self, *map(self._field_defaults.get, self._fields[len(self) - 1 :])))


class PutChunk(Header, code="put"):
    """Store the payload. Answered with `Ack` when the row and the reference are durable. `instead_of` as in
    `messages.AddRef`; `by_coder` (from format level 5 on) as in `ChunkStore.put`."""

    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    instead_of: f.InsteadOf = ""
    by_coder: f.Flag = False


class WriteChunk(PutChunk, code="write"):
    """Answered when the bytes are written (CONFIRM-1)."""


class PutFragment(Header, code="put-fragment"):
    """Store the payload, a fragment without its trailer. Answered as the put of a chunk. `length` is the chunk's."""

    k: f.K
    seat: f.Index
    name: f.ChunkName
    length: Annotated[int, f.whole(1, 2**32 - 1)]
    sum: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    by_coder: f.Flag = False


class WriteFragment(PutFragment, code="write-fragment"):
    """As `WriteChunk`."""


class GetChunk(Header, code="get"):
    """Send a chunk. Answered with `Ack` and the payload, which is verified first, or with `Missing`."""

    name: f.ChunkName


class LendChunk(GetChunk, code="lend"):
    """A sibling's get. On a private connection the payload is not verified."""


class GetFragment(Header, code="get-fragment"):
    """Send a fragment without its trailer. Answered with `PartOk` and the payload, or `Missing`.
    With `unverified` the holder need not check the sum."""

    k: f.K
    seat: f.Index
    name: f.ChunkName
    unverified: f.Flag = False

    @property
    def record(self) -> bytes:
        return fragment_name(self.k, self.seat, self.name)


class LendFragment(GetFragment, code="lend"):
    """As `LendChunk`, from which only the number of fields tells it."""


class GetRange(Header, code="get-range"):
    """Send bytes [start, stop) of a copy or a fragment, as far as it has them. Answered with `PartOk`
    and the payload, or as the get of a chunk."""

    name: Annotated[bytes, f.data(NAME_BYTES, FRAGMENT_NAME_BYTES)]
    start: _Offset
    stop: _Offset


UNCONFIRMED = WriteChunk, WriteFragment
_DECODERS: dict[object, f.Decoder[Header]] = {
    kind._code[0]: f.Decoder(str(kind._code[0]), kind, grows=False)
    for kind in (PutChunk, WriteChunk, PutFragment, WriteFragment, GetChunk, GetFragment, GetRange)
}


def without_kind(header: type[Header]) -> Any:
    """The header as it was released in other modules, where the caller puts the kind before it."""
    return type(header.__name__, (header,), {"_code": ()})


def decode(array: Sequence[Any]) -> Header | None:
    """Check a received header; None if its kind is unknown. A lend is returned as its get. Raises ProtocolError."""
    kind = array[0] if array and isinstance(array[0], str) else None
    if kind == "lend":
        kind = "get" if len(array) <= 1 + len(GetChunk._fields) else "get-fragment"
    header = _DECODERS[kind](array) if kind in _DECODERS else None
    if isinstance(header, GetRange) and (
        len(header.name) not in (NAME_BYTES, FRAGMENT_NAME_BYTES) or header.start >= header.stop
    ):
        raise ProtocolError("get-range: no range of a chunk or of a fragment")
    return header
