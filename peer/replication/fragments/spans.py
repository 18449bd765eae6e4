"""Reads a range of a chunk from the data fragments that contain it, fetching only the wanted bytes of each.

Nothing is decoded here. If a holder fails or is late, the range is left to `get`, which reads whole fragments.
"""

from collections.abc import Sequence
from functools import partial

from atoll.errors import AtollError, NotFound
from peer.base.buffers import Lease
from peer.base.erasure import fragment_bytes
from peer.replication.chunks.get import HEDGE_READ_S, READ_S, TAKE_S
from peer.replication.chunks.ranges import cut, fetch_range
from peer.replication.chunks.shared import Shared
from peer.replication.chunks.timings import MOVING_S
from peer.replication.env import Cancellable, Signal
from peer.replication.fragments.get import Source
from peer.replication.fragments.names import fragment_name


class Spans:
    """Tries once to read the `wanted` bytes of a chunk of `length` bytes from fragments of one k."""

    def __init__(self, shared: Shared, name: bytes, k: int, length: int, wanted: range) -> None:
        self.failures: dict[Source, AtollError] = {}
        self.late: list[str] = []
        self.used: list[Source] = []
        self._shared, self._name, self._length, self._wanted = shared, name, length, wanted
        self._stride = fragment_bytes(length, k)
        self._pending: set[Source] = set()
        self._stopped = False
        self._changed = Signal(shared.env)

    def choose(self, sources: Sequence[Source]) -> bool:
        """Put a source for each fragment of the range into `used`. Return False if one is missing, down or was late."""
        shared, wanted = self._shared, self._wanted
        for seat in range(wanted.start // self._stride, (wanted.stop - 1) // self._stride + 1):
            source = next((src for src in sources if src.seat == seat), None)
            if source is None or not shared.ring.may_be_alive(source.member):
                return False
            if shared.late_holders.avoided(source.member):
                return False
            self.used.append(source)
        return True

    async def run(self, chunk: Lease) -> bool:
        """Return whether the wanted bytes are verified and at their place in the lease's buffer. After False a transfer
        may still write to it (BULK-1)."""
        shared, me = self._shared, self._shared.me
        self._pending = set(self.used)
        running: list[Cancellable] = [shared.env.call_later(HEDGE_READ_S, self._give_up)]
        try:
            running += [self._fetch(source, chunk) for source in self.used if source.member != me]
            for source in self.used:
                if source.member == me:
                    with await shared.parity_pool.take(TAKE_S) as record:
                        self._read_local(source, chunk, record)
            while self._pending and not self._stopped:
                await self._changed.wait()
            return not self._stopped
        finally:
            self._stopped = True
            for operation in running:
                operation.cancel()

    def _span(self, source: Source, chunk: Lease) -> tuple[bytes, range, memoryview]:
        """The name of a fragment, its wanted bytes, and their place in the chunk."""
        offset = source.seat * self._stride
        start, stop = max(self._wanted.start, offset), min(self._wanted.stop, offset + self._stride)
        name = fragment_name(source.k, source.seat, self._name)
        return name, range(start - offset, stop - offset), chunk.buffer.payload()[start:stop]

    def _fetch(self, source: Source, chunk: Lease) -> Cancellable:
        shared = self._shared
        shared.counts["sibling_fragments" if source.member in shared.siblings() else "remote_fragments"] += 1
        with chunk.share() as lease:
            ended = partial(self._ended, source)
            return fetch_range(shared, source.member, *self._span(source, chunk), lease, READ_S, ended)

    def _read_local(self, source: Source, chunk: Lease, record: Lease) -> None:
        name, wanted, place = self._span(source, chunk)

        def read(record: Lease, result: int | AtollError) -> None:
            if isinstance(result, int) and not self._stopped:  # else another request may own `place`
                result = cut(record, name, result, wanted)
                if result == self._length:
                    place[:] = record.data
            self._ended(source, record, result)

        self._shared.store.fragments.read(name, record, read, wanted=wanted)

    def _ended(self, source: Source, _: Lease, result: int | AtollError) -> None:
        if self._stopped:
            return
        self._pending.remove(source)
        if isinstance(result, AtollError):
            self.failures[source] = result
        elif result != self._length:
            self.failures[source] = NotFound("its fragment is of a chunk with another length")
        else:
            self._shared.heard.note(source.member)
        self._stopped = bool(self.failures)
        self._changed.set()

    def _give_up(self) -> None:
        shared = self._shared
        if self._stopped:
            return
        self.late = sorted(
            {source.member for source in self._pending if not shared.load.is_moving(source.member)}
        )
        if self._pending and not self.late:
            shared.env.call_later(MOVING_S, self._give_up)
        for member in self.late:
            shared.counts["hedges"] += 1
            shared.ring.was_late(member)
            shared.late_holders.late(member)
            self._stopped = True
        self._changed.set()
