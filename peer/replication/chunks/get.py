"""Fetches one chunk into a buffer from a member that has it, and verifies it.

The members that may hold the chunk are asked one after the other. If one is late, the next is asked as well (a hedge).
Each request has a buffer of its own.

CHUNK-4  A chunk counts as lost only when every member of the ring has reported that it does not have it: the owners,
    present and former, the fallbacks, then all others, because a fallback of an earlier epoch may have a copy. In every
    other case the error is Unavailable.
"""

from collections.abc import Callable
from functools import partial

from atoll.errors import AtollError, Corrupt, Lost, NotFound, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.replication.chunks.headers import GetChunk, LendChunk
from peer.replication.chunks.ranges import fetch_range
from peer.replication.chunks.shared import Shared, Transferred, error_of, lacks_data, summary_of, timeouts_of
from peer.replication.chunks.timings import MOVING_S
from peer.replication.env import Cancellable
from peer.replication.selection import Watchdog

READ_S = 60.0
"""A transfer from an owner fails if none of its bytes has moved for this long; the owner's disk may be slow. If there
is no other member left to ask, the get gives up sooner (`selection`)."""
OVERTAKEN_S = 5.0
"""How long a transfer may continue after another one was faster. If it ends within this time, its connection can be
used again."""
HEDGE_READ_S = 0.25
"""How long an owner may take before the next one is asked as well."""
TAKE_S = 20.0


class Get:
    """Fetches one chunk. Afterwards `failures` has the members that failed, with their errors, and `source` the member
    that provided it."""

    def __init__(
        self,
        shared: Shared,
        name: bytes,
        places: list[str],
        pool: BufferPool,
        hedge_s: float | None,
        *,
        only: bool = False,
        wanted: range | None = None,
    ) -> None:
        """`places` are the members to ask, in order. If none has the chunk, all others are asked, unless `only` is set.
        `hedge_s` is the delay before the next member is asked as well; None disables hedging. With `wanted`
        (`ranges.partial_range`), the lease has the chunk's length, but only these bytes are valid."""
        self.name = name
        self.failures: list[tuple[str, AtollError]] = []
        self.source = ""
        self._shared = shared
        self._places = places
        self._pool = pool
        self._wanted = wanted
        self._hedge_s = hedge_s
        self._future = shared.env.future()
        self._outstanding = 0  # requests that have not ended, including those that wait for a buffer
        self._pending: set[str] = set()  # members that were asked and have not answered
        self._running: list[Cancellable] = []
        self._timer: Cancellable | None = None
        self._asked_all = only
        self._result: Lease | None = None  # held from the first success until `run` returns it

    async def run(self, repair: Callable[[Get], None]) -> Lease:
        """Return a lease on the chunk, after calling `repair` if a member has failed. Raises Corrupt if the chunk is
        lost (CHUNK-4), else Unavailable."""
        watch = Watchdog(self._shared.heard, lambda: self._pending, self._progress_needed, self._give_up)
        if not self._places and not self._asked_all:  # the only owner repairs its own copy
            self._ask_others()
        try:
            try:
                await self._ask_next()
                await self._future
            finally:
                watch.end()
                if self._timer is not None:
                    self._timer.cancel()
                if self._pending:  # each of these requests occupies a buffer
                    self._shared.env.call_later(OVERTAKEN_S, self._cancel_transfers)
            if self._result is not None:
                if self.failures:
                    repair(self)
                return self._result
        except BaseException:
            self._future.cancel()
            if self._result is not None:
                self._result.release()
            raise
        if all(isinstance(error, NotFound) for _, error in self.failures):
            name = self.name.hex()
            raise Lost(
                f"chunk {name} is on none of its owners: data is lost unless a peer returns", self.name
            )
        reasons = summary_of(self.failures)
        raise Unavailable(f"no owner could serve a chunk of this object ({reasons}); try again")

    async def _ask_next(self) -> None:
        if not self._places or self._future.done():
            return
        self._outstanding += 1
        member = self._places.pop(0)
        try:
            lease = await self._pool.take(TAKE_S)
        except AtollError as error:
            self._failed(member, error)
            return
        with lease:
            if self._future.done():
                self._outstanding -= 1
                return
            if self._timer is not None:
                self._timer.cancel()
            self._pending.add(member)
            if member == self._shared.me:
                self._shared.store.read(self.name, lease, partial(self._ended, member), wanted=self._wanted)
            else:
                lend = member in self._shared.siblings()
                self._shared.counts["sibling_gets" if lend else "remote_gets"] += 1
                self._fetch(member, lease, lend=lend)
        if member in self._pending and self._places and self._hedge_s is not None:  # not after a cached read
            self._timer = self._shared.env.call_later(self._hedge_s, lambda: self._hedge(member))

    def _fetch(self, member: str, lease: Lease, *, lend: bool = False) -> None:
        """Fetch and verify the chunk. With `lend` the member sends it unverified and unsealed. If that fails, the member
        is asked again without `lend`, so that it notices a damaged copy."""
        shared, wanted = self._shared, self._wanted
        if wanted is not None:
            ended = partial(self._ended, member)
            return self._running.append(
                fetch_range(shared, member, self.name, wanted, None, lease, READ_S, ended)
            )

        def finished(lease: Lease, result: int | AtollError) -> None:
            if lend and isinstance(result, AtollError) and not self._future.done():
                return self._fetch(member, lease)
            return self._ended(member, lease, result)

        def received(lease: Lease, result: Transferred) -> None:
            if isinstance(result, AtollError):
                return finished(lease, result)
            reply, length = result
            if error := error_of(reply):
                return finished(lease, error)

            def hashed(lease: Lease, name: bytes) -> None:
                matches = name == self.name
                if not matches and not lend:
                    shared.counts["corrupt"] += 1
                finished(lease, length if matches else Corrupt(f"{member} sent bytes that are not the chunk"))

            return shared.store.name_of(lease.buffer, length, lease.until(hashed))

        header = (LendChunk if lend else GetChunk)(shared.ring.tag, self.name)
        return self._running.append(
            shared.bulk.call(member, header, None, lease.buffer, READ_S, lease.until(received))
        )

    def _ended(self, member: str, lease: Lease, result: int | AtollError) -> None:
        """Handle a member's result, the chunk's length or an error. The first success ends the get and keeps its lease."""
        self._pending.discard(member)
        if isinstance(result, int):
            self._shared.heard.note(member)
        elif isinstance(result, Corrupt) and member == self._shared.me:
            self._shared.counts["corrupt"] += 1
        if isinstance(result, int) and not self._future.done():
            self._outstanding -= 1
            self.source = member
            lease.select(result)
            self._future.set_result(None)
            self._result = lease.hand_on()
            return
        if isinstance(result, AtollError):
            self._failed(member, result)
        else:
            self._outstanding -= 1

    def _failed(self, member: str, error: AtollError) -> None:
        self._outstanding -= 1
        self.failures.append((member, error))
        if self._future.done():
            return
        if not self._places and self._outstanding == 0 and not self._asked_all:
            self._ask_others()
        if self._places:
            self._shared.env.spawn(self._ask_next(), "next owner of a chunk")
        elif self._outstanding == 0:
            self._future.set_result(None)

    def _ask_others(self) -> None:
        """If no member asked so far has a good copy, queue all others: only they can show that it is lost (CHUNK-4)."""
        self._asked_all = True
        if all(lacks_data(error) for _, error in self.failures):
            asked = {member for member, _ in self.failures}
            ring = self._shared.ring
            self._places = ring.prefer([peer.id for peer in ring.epoch.everybody if peer.id not in asked])

    def _hedge(self, late: str) -> None:
        """Ask the next member as well, unless `late` is a far member whose bytes are still arriving."""
        self._timer = None
        if self._future.done() or not self._places:
            return
        if late in self._pending and self._shared.load.is_moving(late):
            self._timer = self._shared.env.call_later(MOVING_S, lambda: self._hedge(late))
        else:
            self._shared.counts["hedges"] += 1
            self._shared.ring.was_late(late)
            self._shared.env.spawn(self._ask_next(), "hedged read of a chunk")

    def _progress_needed(self) -> int:
        """How many members must make progress for the `Watchdog`: 1, or 0 while another member can still be asked."""
        return int(self._future.done() or (not self._places and self._outstanding == len(self._pending)))

    def _give_up(self) -> None:
        if not self._future.done():
            self.failures += timeouts_of(self._pending)
            self._future.set_result(None)

    def _cancel_transfers(self) -> None:
        for transfer in self._running:
            transfer.cancel()
