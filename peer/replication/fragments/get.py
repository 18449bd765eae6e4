"""Fetches the fragments of a chunk in parallel into one buffer, decodes them if necessary, and verifies the result.

A range within fewer than k data fragments needs only these, and is checked against their checksums. Any other read takes
the k nearest fragments, since decoding costs a tenth of a transfer, and is checked against the chunk's name. If a source
fails or is late, further ones are asked until any k have arrived.

The reader checks the bytes, so holders are asked not to. A holder whose bytes fail the check is asked again with
verification, so that it quarantines them.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from blake3 import blake3

from atoll.errors import AtollError, Corrupt, NotFound
from peer.base.buffers import PAGE_BYTES, TAGS_BYTES, Lease
from peer.base.erasure import PLAIN, combine, fragment_bytes, loaded
from peer.replication.chunks.get import READ_S, TAKE_S
from peer.replication.chunks.headers import GetFragment, LendFragment
from peer.replication.chunks.shared import Shared, Transferred, error_of, timeouts_of
from peer.replication.chunks.timings import MOVING_S
from peer.replication.env import Cancellable, Signal, here
from peer.replication.fragments.memory import data_place, parity_place
from peer.replication.fragments.names import fragment_name
from peer.replication.messages import PartOk
from peer.replication.selection import SILENT_S, Watchdog
from peer.storage.records import TRAILER_BYTES, has_sum, pack_trailer, sum_in, unpack_trailer

LOOP_BYTES = 1280 * 1024
"""Up to this size, decoding by ISA-L and hashing a chunk take about as long as handing it to a thread and back."""


class Source(NamedTuple):
    """A fragment on a member."""

    member: str
    k: int
    seat: int
    """The fragment's index. A tuple's field cannot be named `index`."""


class Received(NamedTuple):
    """A fragment's `size`, the `length` of its chunk, and its checksum `sum`, which is not verified yet."""

    size: int
    length: int
    sum: bytes


class _Fetched(NamedTuple):
    source: Source
    view: memoryview
    length: int  # of the chunk, as its trailer says
    sum: bytes | None  # None if it was verified when it was read here


def fetch(
    shared: Shared, name: bytes, source: Source, place: memoryview, lease: Lease,
    done: Callable[[Received | AtollError], None], *, lend: bool = False, verify: bool = True,
) -> Cancellable:  # fmt: skip
    """Take over `lease`, and receive a fragment into the start of `place`, which lies in its buffer. With `lend`,
    or without `verify`, the member sends it unverified. The request names k and index, as seats may change (FRAG-3)."""

    def received(_: Lease, result: Transferred) -> None:
        if isinstance(result, AtollError):
            return done(result)
        reply, size = result
        if error := error_of(reply):
            return done(error)
        part = PartOk.of(reply)
        if part.is_well_formed and part.length > 0 and size == fragment_bytes(part.length, source.k):
            return done(Received(size, part.length, part.sum))
        return done(Corrupt(f"{source.member} sent bytes that are not the fragment"))

    kind = LendFragment if lend else GetFragment
    header = kind(shared.ring.tag, source.k, source.seat, name, unverified=not (lend or verify))
    return shared.bulk.call(source.member, header, None, place, READ_S, lease.until(received))


class Gather:
    """Tries once to read a chunk, or a range of it, from fragments of one k."""

    def __init__(
        self, shared: Shared, name: bytes, k: int, sources: Callable[[], Sequence[Source]], hedge_s: float | None,
        length: int = 0, wanted: range | None = None, lenders: Collection[str] = (),
        suspects: Collection[str] = (),
    ) -> None:  # fmt: skip
        """`sources()` returns the fragments known so far, in order of preference. `length` is 0 if unknown; `wanted`
        requires it. `lenders` are asked to send straight from their files. `suspects` must verify their fragments."""
        self.failures: dict[Source, AtollError] = {}
        self.doubted: set[str] = set()
        """Members whose unverified answer was unusable. A verified read gives the reason, and lets them notice damage."""
        self.silent: list[str] = []
        self.used: list[Source] = []
        """The fragments that were used. After a failure, their checksums were right but the chunk's hash was not."""
        self._shared, self._name, self._k, self._sources = shared, name, k, sources
        self._hedge_s, self._length, self._lenders = hedge_s, length, lenders
        self._wanted, self._suspects = wanted, suspects
        self._stride = fragment_bytes(
            length or max(shared.ring.epoch.chunk_bytes, PAGE_BYTES) + TAGS_BYTES, k
        )
        self._covering: set[int] | None = None  # the data fragments that suffice, if they are fewer than k
        if wanted:
            covering = range(wanted.start // self._stride, (wanted.stop - 1) // self._stride + 1)
            self._covering = set(covering) if len(covering) < k and len(wanted) < length else None
        self._any_k = self._covering is None
        self._have: dict[int, _Fetched] = {}
        self._running: dict[int, Source] = {}
        self._transfers: dict[int, Cancellable] = {}
        self._late: set[int] = set()
        self._stopped = False
        self._held = ExitStack()
        self._parity: Lease | None = None
        self._timer: Cancellable | None = None
        self._changed = Signal(shared.env)
        self._began_s = shared.env.awake.now()

    async def run(self, chunk: Lease) -> bool:
        """Return whether it succeeded. Then the lease's data is the verified chunk, or the wanted range of it."""
        self._stride = min(self._stride, fragment_bytes(chunk.buffer.capacity + TAGS_BYTES, self._k))
        with self._held:
            try:
                complete = await self._collect(chunk)
            finally:
                self._stop()
            if not complete:
                return False
            # Cancelled transfers may still write where decoding will (BULK-1).
            while any(index < self._k for index in self._transfers):
                await self._changed.wait()
            return await self._assemble(chunk)

    # --- fetching

    async def _collect(self, chunk: Lease) -> bool:
        shared, watch = self._shared, None
        try:
            while not self._is_complete():
                source = self._next_source()
                if self._stopped or not self._is_possible():
                    return False
                if source is None:
                    watch = watch or Watchdog(shared.heard, self._awaited, self._needed, self._give_up)
                    await self._changed.wait()
                elif self._parity is None and (source.seat >= self._k or source.member == shared.me):
                    self._parity = self._held.enter_context(await shared.parity_pool.take(TAKE_S))
                else:
                    self._start(source, chunk)
            return True
        finally:
            if watch is not None:
                watch.end()

    def _is_complete(self) -> bool:
        return len(self._have) >= self._k or self._is_covered_by(self._have.keys())

    def _is_covered_by(self, indexes: Collection[int]) -> bool:
        return self._covering is not None and self._covering.issubset(indexes)

    def _is_possible(self) -> bool:
        indexes = {*self._have, *self._running, *(source.seat for source in self._untried())}
        # A late holder of the range is not awaited alone: the chunk may have another form, which a search finds sooner.
        return len(indexes) >= self._k or (not self._any_k and self._is_covered_by(indexes))

    def _untried(self) -> list[Source]:
        have, running = self._have, self._running
        return [
            source
            for source in self._sources()
            if source.seat not in have and source.seat not in running and source not in self.failures
        ]

    def _next_source(self) -> Source | None:
        untried, me = self._untried(), self._shared.me
        if me in self._awaited():  # the parity buffer has room for one record
            untried = [item for item in untried if item.member != me]
        if not self._any_k and self._covering is not None:
            missing = self._covering.difference(self._have, self._running)
            if not missing:
                return None
            source = next((item for item in untried if item.seat in missing), None)
            if source is not None and self._is_prompt(source.member):
                return source
            self._any_k = True
        expected = len(self._have) + len(self._running.keys() - self._late)
        return untried[0] if untried and expected < self._k else None

    def _is_prompt(self, member: str) -> bool:
        return self._shared.ring.may_be_alive(member) and not self._shared.late_holders.avoided(member)

    def _place(self, chunk: Lease, index: int) -> tuple[Lease, memoryview]:
        """Where a fragment belongs, and the lease on that buffer."""
        if index < self._k:
            return chunk, data_place(chunk.buffer, self._stride, index)
        assert self._parity is not None
        return self._parity, parity_place(self._parity.buffer, self._stride, index - self._k)

    def _verifies(self, member: str) -> bool:
        """Whether the member checks its fragment's checksum. It must if the chunk's length is taken from the trailer."""
        if member == self._shared.me and self._covering is not None:
            return True  # saves a handoff to a thread
        return not self._length or member in self._suspects

    def _start(self, source: Source, chunk: Lease) -> None:
        shared, index = self._shared, source.seat
        self._running[index] = source
        if source.member == shared.me:
            self._read_local(source, chunk)
        else:
            lend = source.member in self._lenders
            shared.counts["sibling_fragments" if lend else "remote_fragments"] += 1
            buffer, place = self._place(chunk, index)
            with buffer.share() as lease:
                done = partial(self._received, source, place)
                verify = self._verifies(source.member)
                transfer = fetch(shared, self._name, source, place, lease, done, lend=lend, verify=verify)
            if index in self._running:
                self._transfers[index] = transfer
        if self._timer is None and self._hedge_s is not None:
            self._timer = shared.env.call_later(self._hedge_s, self._hedge)

    def _read_local(self, source: Source, chunk: Lease) -> None:
        assert self._parity is not None
        for index, earlier in self._have.items():
            if earlier.source.member == source.member:  # after a change of seats: free the record area
                place = self._place(chunk, index)[1][: len(earlier.view)]
                place[:] = earlier.view
                self._have[index] = earlier._replace(view=place)

        name, verify = fragment_name(source.k, source.seat, self._name), self._verifies(source.member)

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, AtollError):
                return self._ended(source, result)
            payload = lease.select(result)
            length, checksum = unpack_trailer(payload).length, None if verify else sum_in(lease.buffer)
            return self._ended(source, _Fetched(source, payload[:-TRAILER_BYTES], length, checksum))

        with self._parity.share() as lease:
            self._shared.store.fragments.read(name, lease, read, verify=verify)

    def _received(self, source: Source, place: memoryview, result: Received | AtollError) -> None:
        if isinstance(result, AtollError):
            return self._ended(source, result)
        return self._ended(source, _Fetched(source, place[: result.size], result.length, result.sum))

    def _ended(self, source: Source, result: _Fetched | AtollError) -> None:
        index = source.seat
        del self._running[index]
        self._transfers.pop(index, None)
        self._late.discard(index)
        self._changed.set()
        if isinstance(result, _Fetched):
            self._shared.heard.note(source.member)
        if self._stopped:
            return
        if not isinstance(result, _Fetched):
            self._fail(source, result)
        elif self._length in (0, result.length) and len(result.view) <= self._stride:
            self._have[index] = result
        elif self._verifies(source.member):
            self._fail(source, NotFound("its fragment is of a chunk with another length"))
        else:
            self._reject(source)

    def _reject(self, source: Source) -> None:
        if not self._verifies(source.member):
            self.doubted.add(source.member)
        self._fail(source, Corrupt(f"{source.member} sent bytes that are not the fragment"))

    def _fail(self, source: Source, error: AtollError) -> None:
        self.failures[source] = error
        if source.member in self._lenders or source.member in self.doubted:
            self.doubted.add(source.member)
        elif isinstance(error, Corrupt):
            self._shared.counts["corrupt"] += 1

    # --- sources that do not answer

    def _awaited(self) -> list[str]:
        return [source.member for source in self._running.values()]

    def _hedge(self) -> None:
        shared = self._shared
        assert self._hedge_s is not None
        moving = {index for index, source in self._running.items() if shared.load.is_moving(source.member)}
        self._timer = shared.env.call_later(MOVING_S if moving else self._hedge_s, self._hedge)
        if self._untried() and (not moving or self._running.keys() - moving):
            for index in sorted(self._running.keys() - self._late - moving):
                self._late.add(index)
                shared.counts["hedges"] += 1
                shared.ring.was_late(self._running[index].member)
                shared.late_holders.late(self._running[index].member)
            self._any_k = True
            self._changed.set()

    def _needed(self) -> int:
        return min(len(set(self._awaited())), self._k - len(self._have))

    def _give_up(self) -> None:
        silent_s = self._shared.heard.silent_s
        self.silent = [peer for peer in self._awaited() if silent_s(peer, self._began_s) >= SILENT_S - 0.01]
        errors = dict(timeouts_of(self.silent))
        self.failures |= {src: errors[src.member] for src in self._running.values() if src.member in errors}
        self._stopped = True
        self._changed.set()

    def _stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        for transfer in list(self._transfers.values()):
            transfer.cancel()

    # --- decoding and verifying

    async def _assemble(self, chunk: Lease) -> bool:
        wanted, have = self._wanted, self._have
        if self._covering is not None and self._is_covered_by(have.keys()):
            used = [have[index] for index in sorted(self._covering)]
            size = sum(len(part.view) for part in used if part.sum) + len(wanted or ())
            damaged = await self._shared.work(size, partial(self._check_range, chunk, used))
            ok = not damaged
        else:
            used = [have[index] for index in sorted(have)[: self._k]]
            decodes = used[-1].source.seat >= self._k
            self._shared.counts["decoded"] += decodes
            is_quick = used[0].length <= LOOP_BYTES and not (decodes and loaded() in ("", PLAIN))
            work = here if is_quick else self._shared.work
            ok, damaged = await work(used[0].length, partial(self._check_whole, chunk, used))
        for source in damaged:
            self._reject(source)
        if not damaged:
            self.used = [part.source for part in used]
        if ok and wanted is not None:
            chunk.select(wanted.stop, start=wanted.start)
        elif ok:
            chunk.select(used[0].length)
        return ok

    def _damaged(self, used: list[_Fetched]) -> list[Source]:
        return [
            source
            for source, view, length, checksum in used
            if checksum is not None
            and not has_sum(view, checksum, pack_trailer(self._name, self._k, source.seat, length))
        ]

    def _check_range(self, chunk: Lease, used: list[_Fetched]) -> list[Source]:
        """Runs in a thread. Copy the wanted bytes of this peer's fragment into place, and return the damaged sources."""
        assert self._wanted is not None
        for source, view, _, checksum in used:
            if checksum is None:
                offset = source.seat * self._stride
                start, stop = max(self._wanted.start, offset), min(self._wanted.stop, offset + self._stride)
                chunk.buffer.payload()[start:stop] = view[start - offset : stop - offset]
        return self._damaged(used)

    def _check_whole(self, chunk: Lease, used: list[_Fetched]) -> tuple[bool, list[Source]]:
        """Decode the chunk. Return whether its hash matches and, if not, the damaged fragments."""
        k, length, size, buffer = self._k, used[0].length, len(used[0].view), chunk.buffer
        if any(part.length != length for part in used):
            return False, self._damaged(used)
        for i, part in enumerate(used):  # in order: a shorter chunk's fragments move down
            if part.source.seat < k and (part.source.member == self._shared.me or size != self._stride):
                place = data_place(buffer, size, part.source.seat)
                place[:] = part.view
                used[i] = part._replace(view=place)
        have = {part.source.seat: part.view for part in used}
        if missing := {index: data_place(buffer, size, index) for index in range(k) if index not in have}:
            combine(k, have, missing)
        if blake3(buffer.payload(length)).digest() == self._name:
            return True, []
        return False, self._damaged(used)
