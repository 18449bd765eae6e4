"""What a peer answers about the fragments that it holds.

FRAG-3  Every request names k and index. A holder answers for exactly that fragment, never for one of an earlier seat.
    Otherwise two peers with the same fragment would count as two fragments.
"""

from collections.abc import Callable

from atoll.errors import AtollError, Corrupt, ProtocolError
from peer.base.buffers import TAGS_BYTES, Lease
from peer.base.erasure import fragment_bytes
from peer.replication import messages
from peer.replication.chunks import headers
from peer.replication.chunks.store import ChunkStore, refusal_for
from peer.replication.env import Reply
from peer.replication.fragments.names import COPY, fragment_name
from peer.replication.messages import BUSY, Items, NoRoom, PartOk
from peer.storage.records import TRAILER_BYTES, has_sum, pack_trailer, sum_in, unpack_trailer
from ring.epoch import Epoch
from ring.levels import CODES_LEVEL

MAX_REFERENCES = 256


def complete(put: headers.PutFragment, payload: Lease, epoch: Epoch) -> bytes:
    """Append the trailer to a received fragment, verify its checksum, and return its name. Blocks. Raises Corrupt, or
    ProtocolError if this ring has no such fragments."""
    size = payload.length
    if epoch.format_level < CODES_LEVEL:
        raise ProtocolError(f"put-fragment: a ring of format level {epoch.format_level} has no fragments")
    if put.length > epoch.chunk_bytes + TAGS_BYTES or size != fragment_bytes(put.length, put.k):
        raise ProtocolError(f"put-fragment: {size} bytes are no fragment of {put.length} with k = {put.k}")
    payload.select(size + TRAILER_BYTES)[size:] = pack_trailer(put.name, put.k, put.seat, put.length)
    if not has_sum(payload.data, put.sum):
        raise Corrupt("the received bytes do not match the fragment's sum")
    return fragment_name(put.k, put.seat, put.name)


def strip(lease: Lease, size: int) -> PartOk:
    """Narrow the lease to the fragment without its trailer, after `size` bytes were read. Return the answer to the get."""
    length = unpack_trailer(lease.select(size)).length
    lease.select(size - TRAILER_BYTES)
    return PartOk(length, sum_in(lease.buffer))


class Holder:
    """The handlers of ADD_FRAGMENT_REFS and LOCATE."""

    def __init__(self, store: ChunkStore, located: Callable[[bytes], None]) -> None:
        """`store` is the store of copies. `located` is called with each chunk of which a search finds a fragment here."""
        self._store = store
        self._located = located

    def on_add_refs(self, message: messages.AddFragmentRefs, reply: Reply[Items[bool]]) -> None:
        """Add references to the fragments that this peer holds, and say for each whether it is durable."""
        if len(message.references) > MAX_REFERENCES:
            raise ProtocolError(f"ADD_FRAGMENT_REFS: more than {MAX_REFERENCES} references")
        if self._store.congested:
            return reply(NoRoom(BUSY))

        def done(result: list[bool] | AtollError) -> None:
            reply(refusal_for(result) if isinstance(result, AtollError) else Items(result))

        references = [(fragment_name(*entry[:3]), *entry[3:]) for entry in message.references]
        return self._store.fragments.confirm(references, done)

    def touch_refs(self, message: messages.AddFragmentRefs) -> None:
        for k, index, name, attempt, _ in message.references[:MAX_REFERENCES]:
            self._store.fragments.touch(fragment_name(k, index, name), attempt)

    def on_locate(self, message: messages.Locate, reply: Reply[Items[tuple[int, int]]]) -> None:
        copy = [] if self._store.find(message.name) is None else [COPY]
        if fragments := self._store.fragments_of(message.name):
            self._located(message.name)
        reply(Items(copy + fragments))
