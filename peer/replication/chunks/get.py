"""One get: fetches a chunk from a member that holds it into a buffer, and verifies it.

The members that may hold the chunk are asked one after the other. If one is late, the next is asked as well (a hedge).
Each request has a buffer of its own.

CHUNK-4  A chunk counts as lost only when every member of the ring has said that it does not hold it: the owners,
    present and former, the fallbacks, then all others, because a fallback of an earlier epoch may have a copy. In every
    other case the error is Unavailable.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from peer.base.buffers import BufferPool, Lease
from peer.errors import AtollError, Corrupt, Lost, NotFound, Unavailable
from peer.replication.chunks.headers import GetChunk, LendChunk
from peer.replication.chunks.ranges import fetch_range
from peer.replication.chunks.shared import Shared, Transferred, error_of, has_none, silent_ones, summary_of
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
        """`places`: the members to ask, in this order; without any, all others are asked.
        `hedge_s`: how long one may take before the next is asked as well; None: do not hedge. `only`: ask no others.
        With `wanted` (`ranges.partial_range`) the lease has the chunk's length, but only these bytes of it may be used."""
        self.name = name
        self.failures: list[tuple[str, AtollError]] = []
        self.source = ""
        self._shared = shared
        self._places = places
        self._pool = pool
        self._wanted = wanted
        self._hedge_s = hedge_s
        self._future = shared.env.future()
        self._left = 0  # members that were or are about to be asked, and have not ended
        self._pending: set[str] = set()  # those that were asked, and have not answered
        self._running: list[Cancellable] = []
        self._timer: Cancellable | None = None
        self._asked_all = only
        self._found: Lease | None = None  # held from the first success until `run` returns it

    async def run(self, repair: Callable[[Get], None]) -> Lease:
        """Return a lease on the chunk, after calling `repair` if a member has failed. Raises Corrupt if the chunk is
        lost (CHUNK-4), else Unavailable."""
        watch = Watchdog(self._shared.heard, lambda: self._pending, self._waits_for_owners, self._give_up)
        if not self._places and not self._asked_all:  # a repair by the only owner
            self._ask_others()
        try:
            try:
                await self._next()
                await self._future
            finally:
                watch.end()
                if self._timer is not None:
                    self._timer.cancel()
                if self._pending:  # each has a buffer
                    self._shared.env.call_later(OVERTAKEN_S, self._cut)
            if self._found is not None:
                if self.failures:
                    repair(self)
                return self._found
        except BaseException:
            self._future.cancel()
            if self._found is not None:
                self._found.release()
            raise
        if all(isinstance(error, NotFound) for _, error in self.failures):
            name = self.name.hex()
            raise Lost(
                f"chunk {name} is on none of its owners: data is lost unless a peer returns", self.name
            )
        why = summary_of(self.failures)
        raise Unavailable(f"no owner could serve a chunk of this object ({why}); try again")

    async def _next(self) -> None:
        """Wait for a buffer, ask the next member, and set the timer for a hedge. If no buffer comes within TAKE_S, that
        member counts as failed. Does nothing if no member is left or the get has ended."""
        if not self._places or self._future.done():
            return
        self._left += 1
        member = self._places.pop(0)
        try:
            lease = await self._pool.take(TAKE_S)
        except AtollError as error:
            self._failed(member, error)
            return
        with lease:
            if self._future.done():
                self._left -= 1
                return
            if self._timer is not None:
                self._timer.cancel()
            self._pending.add(member)
            if member == self._shared.me:
                self._shared.store.read(self.name, lease, partial(self._got, member), wanted=self._wanted)
            else:
                lend = member in self._shared.siblings()
                self._shared.counts["sibling_gets" if lend else "remote_gets"] += 1
                self._fetch(member, lease, lend=lend)
        if member in self._pending and self._places and self._hedge_s is not None:  # not after a cached read
            self._timer = self._shared.env.call_later(self._hedge_s, lambda: self._hedge(member))

    def _fetch(self, member: str, lease: Lease, *, lend: bool = False) -> None:
        """Fetch the chunk from another member by bulk transfer, and verify it here. With `lend` the member sends it
        unverified and unsealed. If that fails it is asked again in the usual way, so that it notices a damaged copy."""
        shared, wanted = self._shared, self._wanted
        if wanted is not None:
            ended = partial(self._got, member)
            return self._running.append(
                fetch_range(shared, member, self.name, wanted, None, lease, READ_S, ended)
            )

        def got(lease: Lease, result: int | AtollError) -> None:
            if lend and isinstance(result, AtollError) and not self._future.done():
                return self._fetch(member, lease)
            return self._got(member, lease, result)

        def received(lease: Lease, result: Transferred) -> None:
            if isinstance(result, AtollError):
                return got(lease, result)
            reply, length = result
            if error := error_of(reply):
                return got(lease, error)

            def named(lease: Lease, name: bytes) -> None:
                good = name == self.name
                if not good and not lend:
                    shared.counts["corrupt"] += 1
                got(lease, length if good else Corrupt(f"{member} sent bytes that are not the chunk"))

            return shared.store.name_of(lease.buffer, length, lease.until(named))

        header = (LendChunk if lend else GetChunk)(shared.ring.tag, self.name)
        return self._running.append(
            shared.bulk.call(member, header, None, lease.buffer, READ_S, lease.until(received))
        )

    def _got(self, member: str, lease: Lease, result: int | AtollError) -> None:
        """Handle a member's result: the chunk's length, or an error. The first success ends the get, which takes over
        its lease."""
        self._pending.discard(member)
        if isinstance(result, int):
            self._shared.heard.note(member)
        elif isinstance(result, Corrupt) and member == self._shared.me:
            self._shared.counts["corrupt"] += 1
        if isinstance(result, int) and not self._future.done():
            self._left -= 1
            self.source = member
            lease.select(result)
            self._future.set_result(None)
            self._found = lease.hand_on()
            return
        if isinstance(result, AtollError):
            self._failed(member, result)
        else:
            self._left -= 1

    def _failed(self, member: str, error: AtollError) -> None:
        """Note a member's error and, unless the get has ended, ask the next member. If there is none and no request is
        open, try the rest of the ring once (`_ask_others`), or else end the get."""
        self._left -= 1
        self.failures.append((member, error))
        if self._future.done():
            return
        if not self._places and self._left == 0 and not self._asked_all:
            self._ask_others()
        if self._places:
            self._shared.env.spawn(self._next(), "next owner of a chunk")
        elif self._left == 0:
            self._future.set_result(None)

    def _ask_others(self) -> None:
        """If every member asked so far is known to lack a good copy (`has_none`), put all other members into `_places`,
        to be asked next (CHUNK-4)."""
        self._asked_all = True
        if all(has_none(error) for _, error in self.failures):
            asked = {member for member, _ in self.failures}
            ring = self._shared.ring
            self._places = ring.prefer([one.id for one in ring.epoch.everybody if one.id not in asked])

    def _hedge(self, late: str) -> None:
        """Report the member `late` as late, and ask the next one as well. Does nothing if none is left, or the get has
        ended; and waits while bytes come from a far member."""
        self._timer = None
        if self._future.done() or not self._places:
            return
        if late in self._pending and self._shared.load.is_moving(late):
            self._timer = self._shared.env.call_later(MOVING_S, lambda: self._hedge(late))
        else:
            self._shared.counts["hedges"] += 1
            self._shared.ring.was_late(late)
            self._shared.env.spawn(self._next(), "hedged read of a chunk")

    def _waits_for_owners(self) -> int:
        """How many of the asked members must make progress, or else the `Watchdog` ends the get. It is 1, but 0 while
        the get goes on, and another member can still be asked or a request waits for a buffer."""
        return int(self._future.done() or (not self._places and self._left == len(self._pending)))

    def _give_up(self) -> None:
        """End the get, because the members that were asked are silent."""
        if not self._future.done():
            self.failures += silent_ones(self._pending)
            self._future.set_result(None)

    def _cut(self) -> None:
        """Cancel the transfers that still run after the get has ended."""
        for one in self._running:
            one.cancel()
