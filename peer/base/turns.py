"""Divides something scarce among users.

TURN-1  Users with waiting requests are served in rotation, and the requests of one user in their order.
TURN-2  A user who holds nothing may draw on a reserve, and so does not wait for a user who holds all the rest.
TURN-3  A request waits for as long as others make progress. It is refused after STUCK_S in which none has.
TURN-4  For NEWEST_FIRST_S after a user has wasted a turn, that user's newest request is served first. The older ones may be
    hundreds of stalled clients, each of which would waste another.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable
from functools import partial
from typing import NamedTuple

from atoll.errors import Unavailable
from peer.base.buffers import BufferStats

STUCK_S = 30.0
NEWEST_FIRST_S = 10.0


class Lane(NamedTuple):
    """A user's requests of one kind. Each lane counts as a user, so that a fast request need not wait for slow ones."""

    user: Hashable
    is_fast: bool
    is_large: bool = True


class Shortage(NamedTuple):
    """How long requests have waited for a turn."""

    waited_s: float = 0.0
    """The longest wait."""
    blocked_s: float = 0.0
    """For how long no turn has begun, although a fast lane or a user without any turn waits. Other requests would gain
    nothing from the turn of a slow client."""


class _Request(NamedTuple):
    granted: asyncio.Future[None]
    amount: int
    since_s: float


class Turns:
    """Lends `bound` units, and `reserve` more (TURN-2). For the tasks of one event loop, whose clock is `now`."""

    def __init__(self, now: Callable[[], float], bound: int, reserve: int, what: str = "uploads") -> None:
        """`what` names the requests in the error of TURN-3."""
        self._now, self._bound, self._reserve, self._what = now, bound, reserve, what
        self._lent = 0
        self._held: dict[Hashable, int] = {}
        self._queues: dict[Hashable, deque[_Request]] = {}  # in the order of the rotation
        self._wasted_s: dict[Hashable, float] = {}  # when a user who waits last wasted a turn
        self._progress_s = self._granted_s = 0.0
        self._advances = self._refusals = 0

    async def take(self, user: Hashable, amount: int = 1) -> Callable[[], None]:
        """Wait for a turn, and return the function that ends it. Raises Unavailable (TURN-3)."""
        amount = min(max(1, amount), self._bound)
        if self.has_room(amount):
            self._lend(user, amount)
        else:
            await self._wait(user, _Request(asyncio.get_running_loop().create_future(), amount, self._now()))
        return partial(self._end, user, amount)

    def has_room(self, amount: int = 1) -> bool:
        """Whether `take` would neither wait nor draw on the reserve."""
        return not self._queues and self._lent + amount <= self._bound

    @property
    def is_idle(self) -> bool:
        return not self._lent

    def note_progress(self) -> None:
        """A turn has achieved something. Its end does not count, as its work may have failed."""
        self._progress_s = self._now()
        self._advances += 1

    def note_wasted(self, user: Hashable) -> None:
        """A turn has achieved nothing, through the fault of its client (TURN-4). Call this before it ends."""
        if user in self._queues:
            self._wasted_s[user] = self._now()

    def as_pool(self, name: str) -> BufferStats:
        """The figures of a pool whose buffers are the turns. Each progress counts as a wait that was served."""
        waiting = sum(map(len, self._queues.values()))
        waits = self._advances + waiting + self._refusals
        return BufferStats(name, self._bound, self._bound, self._lent, waiting, waits, self._refusals)

    @property
    def waiting_since_s(self) -> float | None:
        return min((queue[0].since_s for queue in self._queues.values()), default=None)

    def shortage(self) -> Shortage:
        now_s = self._now()
        waited_s = blocked_s = 0.0
        for user, queue in self._queues.items():
            waited_s = max(waited_s, now_s - queue[0].since_s)
            if user not in self._held or (isinstance(user, Lane) and user.is_fast):
                blocked_s = max(blocked_s, now_s - max(queue[0].since_s, self._granted_s))
        return Shortage(waited_s, blocked_s)

    async def _wait(self, user: Hashable, request: _Request) -> None:
        self._queues.setdefault(user, deque()).append(request)
        self._grant()
        try:
            while not request.granted.done():
                left_s = max(request.since_s, self._progress_s) + STUCK_S - self._now()
                if left_s < 0.001:
                    self._refusals += 1
                    raise Unavailable(
                        f"too many {self._what} at once, and none advances; retry later", code="SlowDown"
                    )
                await asyncio.wait([request.granted], timeout=left_s)
        except Unavailable, asyncio.CancelledError:
            if request.granted.done():
                self._end(user, request.amount)
            else:
                self._queues[user].remove(request)
                if not self._queues[user]:
                    del self._queues[user]
                    self._wasted_s.pop(user, None)
                self._grant()
            raise

    def _lend(self, user: Hashable, amount: int) -> None:
        self._lent += amount
        self._held[user] = self._held.get(user, 0) + amount

    def _end(self, user: Hashable, amount: int) -> None:
        self._lend(user, -amount)
        if not self._held[user]:
            del self._held[user]
        self._grant()

    def _grant(self) -> None:
        while self._queues:
            user = next(iter(self._queues))
            if not self._fits(user):
                without_turn = (other for other in self._queues if other not in self._held)
                user = next(filter(self._fits, without_turn), user)
                if not self._fits(user):
                    return
            request = self._next(user)
            queue = self._queues.pop(user)
            queue.remove(request)
            if queue:
                self._queues[user] = queue
            else:
                self._wasted_s.pop(user, None)
            self._lend(user, request.amount)
            self._granted_s = self._now()
            request.granted.set_result(None)

    def _next(self, user: Hashable) -> _Request:
        has_wasted = user in self._wasted_s and self._now() < self._wasted_s[user] + NEWEST_FIRST_S
        return self._queues[user][-1 if has_wasted else 0]

    def _fits(self, user: Hashable) -> bool:
        reserve = 0 if user in self._held else self._reserve
        return self._lent + self._next(user).amount <= self._bound + reserve
