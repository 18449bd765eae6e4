"""A peer's budget for the memory that it holds for clients, on the API port and the S3 port together.

A request may have FREE_BYTES of its head and of its body read at once, so health checks and other small requests never
wait. Anything more needs a place. Without one the request waits unread, and users take turns (`turns`).

`entrance`     places for reading a large head, and in a crowd for beginning any large request
`bodies`       places for bodies that are collected in memory, by their announced size (`peer.gateway.http.inflow`)
`answers`      places for answers to batches that are kept whole until they are sent; nothing waits for these
`work`         places for building a page of a listing, and for fetching a chunk of a download
`read_bytes`   how much a connection reads at once (`short_reads`), and how much of a body a new one may have unread
`may_keep`     whether a connection may stay open after a large head or answer

Chunks have pools of their own (`buffers`), and `peer.gateway.http.bodies` limits the answers that clients have yet to read.

BUDGET-1  The places that are taken never exceed their bound and its reserve. Without a place, a connection holds
    only its own state, one read, and one TLS record.
BUDGET-2  A request takes places only in the order above, and one of each kind, and work never waits for a client or an
    event. So requests that depend on each other, as in `get | put`, cannot deadlock.
BUDGET-3  A client that stalls with a place is cut off if others have waited for one for seconds.
"""

from collections.abc import Awaitable, Callable, Hashable

from peer.base.memory import PLENTY, Budget
from peer.base.turns import Turns

FREE_BYTES = 8 * 1024
ENTRANCE_PLACES, ENTRANCE_RESERVE = 96, 16
"""Each reserve is for users who have no place yet (TURN-2)."""
BODIES_BYTES, BODIES_RESERVE_BYTES = 16 << 20, 4 << 20
"""A body takes about twice its size once it is parsed."""
ANSWERS_BYTES = 16 << 20
WORK_PLACES, WORK_RESERVE = 64, 8
"""More than the buffers for clients, so that downloads still notice a shortage of those (SEND-2)."""
FEW_CONNECTIONS = 16
"""Up to this number, connections do without `short_reads`, which is faster."""
CROWD_CONNECTIONS = 512
"""Above this, even the first TLS record of each large request would take too much memory."""
MIN_READ_BYTES, ALL_READ_BYTES = 4096, 4 << 20
"""Connections divide ALL_READ_BYTES among them, but each reads at least MIN_READ_BYTES at once."""
KEPT_BYTES = 32 << 20
"""What idle connections may retain together (`may_keep`)."""


class ClientBudget:
    """For the tasks of one event loop, whose clock is `now`."""

    def __init__(self, now: Callable[[], float], machine: Budget = PLENTY) -> None:
        self.entrance = Turns(now, ENTRANCE_PLACES, ENTRANCE_RESERVE)
        self.bodies = Turns(now, machine.scaled(BODIES_BYTES), BODIES_RESERVE_BYTES, "large requests")
        self.answers = Turns(now, machine.scaled(ANSWERS_BYTES), reserve=0)
        self._work = Turns(now, WORK_PLACES, WORK_RESERVE, "listings and downloads")
        self.connections = 0
        self._buffer = memoryview(bytearray(self.read_bytes))

    @property
    def read_bytes(self) -> int:
        return max(MIN_READ_BYTES, ALL_READ_BYTES // max(FEW_CONNECTIONS, self.connections))

    def read_buffer(self) -> memoryview:
        """Memory for one read from a socket. All connections share it, so they must copy from it at once."""
        return self._buffer[: self.read_bytes]

    def may_keep(self, size_bytes: int) -> bool:
        """Whether a connection may stay open after a head or a write of this size, whose memory it would retain."""
        return self.connections <= FEW_CONNECTIONS or size_bytes * self.connections <= KEPT_BYTES

    async def work[T](self, user: Hashable, do: Callable[[], Awaitable[T]]) -> T:
        """Run `do` in the user's turn. It must wait only for disks and peers (BUDGET-2). Raises Unavailable (TURN-3)."""
        end_turn = await self._work.take(user)
        try:
            result = await do()
            self._work.note_progress()
            return result
        finally:
            end_turn()
