"""The headers of bulk transfers. Like a message, each is an array of its kind and its fields."""

from collections.abc import Sequence
from typing import Annotated, Any, Self

from atoll.errors import ProtocolError
from peer.replication import fields as f
from peer.replication.fragments.names import fragment_name
from peer.replication.record import Record
from peer.storage.records import FRAGMENT_NAME_BYTES, NAME_BYTES

_Offset = Annotated[int, f.whole(0, 2**31 - 1)]


class Header(Record):
    tag: f.Tag

    def in_full(self) -> Self:
        """Return this header with its trailing fields included, even if they have their default values."""
        return self.of((*self, *map(self._field_defaults.get, self._fields[len(self) - 1 :])))


class PutChunk(Header, code="put"):
    """Store the payload. Answered with `Ack` when the row and the reference are durable. See `messages.AddRef` for
    `instead_of`, and `ChunkStore.put` for `by_coder` (from format level 5 on)."""

    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    instead_of: f.InsteadOf = ""
    by_coder: f.Flag = False


class WriteChunk(PutChunk, code="write"):
    """Like `PutChunk`, but answered as soon as the bytes are written, before they are durable (CONFIRM-1)."""


class PutFragment(Header, code="put-fragment"):
    """Store the payload, a fragment without its trailer. Answered like `PutChunk`. `length` is the chunk's length."""

    k: f.K
    seat: f.Index
    name: f.ChunkName
    length: Annotated[int, f.whole(1, 2**32 - 1)]
    sum: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    by_coder: f.Flag = False


class WriteFragment(PutFragment, code="write-fragment"):
    """Like `PutFragment`, but answered as soon as the bytes are written."""


class GetChunk(Header, code="get"):
    """Send a chunk. Answered with `Ack` and the payload, which is verified first, or with `Missing`."""

    name: f.ChunkName


class LendChunk(GetChunk, code="lend"):
    """A get from a sibling. On a private connection the sender does not verify the payload."""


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
    """A get of a fragment from a sibling. On the wire it differs from `LendChunk` only in the number of fields."""


class GetRange(Header, code="get-range"):
    """Send bytes [start, stop) of a copy or a fragment, up to its end. Answered with `PartOk` and the payload, or with
    the refusals of `GetChunk`."""

    name: Annotated[bytes, f.data(NAME_BYTES, FRAGMENT_NAME_BYTES)]
    start: _Offset
    stop: _Offset


UNCONFIRMED = WriteChunk, WriteFragment
_DECODERS: dict[object, f.Decoder[Header]] = {
    kind._code[0]: f.Decoder(str(kind._code[0]), kind, grows=False)
    for kind in (PutChunk, WriteChunk, PutFragment, WriteFragment, GetChunk, GetFragment, GetRange)
}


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
