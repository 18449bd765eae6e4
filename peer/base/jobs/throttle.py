"""Slows background work down while clients need the peer (WORK-4), and limits how much of it runs at once.

A fixed rate would be too high for one machine and too low for another. So while clients keep the peer busy, a worker
pauses after each piece of work for as long as the piece took, and does half as many things at once. Under load each
piece takes longer, and so does the pause. The work still makes progress all the time.

A hard disk is exhausted by far fewer requests than a processor. So while reads wait for the disk, one request a second
makes a peer busy, a worker does one thing at a time, and its pause matches even a piece that took seconds.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable

from atoll.errors import AtollError
from peer.base.jobs.bandwidth import Bandwidth
from peer.base.jobs.env import Env

BYTES_PER_S = 200_000_000
SHARE = 0.5
"""The part of the time in which a worker may work while clients keep the peer busy."""
REST_MOST_S = 0.5
"""The longest pause. A piece of work that took longer was waiting for another peer, and did not load this one."""
REST_FOR_DISK_S = 10.0
"""The longest pause while reads wait for the disk."""
WAIT_S = 0.05
"""Waits for the limit of bytes that are shorter than this are skipped, and added to the wait of a later piece."""
BUSY_PER_S = 20.0
"""A peer counts as busy from this many requests about its rows a second, those that it sends to itself included."""
ASKED_S = 1.0
"""While reads wait for the disk, a peer counts as busy for so long after any request."""
SAMPLE_S = 0.25


class Activity:
    """Tells whether clients keep a peer busy, from the number of requests that `count` returns. Calls are cheap: the
    count is read every SAMPLE_S."""

    def __init__(self, env: Env, count: Callable[[], int], disk_waits: Callable[[], bool]) -> None:
        """Take the first sample. `count()` returns the number of requests so far."""
        self._disk_waits = disk_waits
        self._asked_s = float("-inf")
        self._env = env
        self._count = count
        self._seen = count()
        self._seen_s = env.now()
        self._busy = False

    def __call__(self) -> bool:
        """Whether there were at least BUSY_PER_S requests a second between the last two samples, or any while reads
        wait for the disk. Takes a new sample if the last is SAMPLE_S old."""
        now = self._env.now()
        since_s = now - self._seen_s
        if since_s >= SAMPLE_S:
            count = self._count()
            self._asked_s = now if count != self._seen else self._asked_s
            crowded = now - self._asked_s <= ASKED_S and self._disk_waits()
            self._busy = crowded or (count - self._seen) / since_s >= BUSY_PER_S
            self._seen, self._seen_s = count, now
        return self._busy


class Throttle:
    """One peer's limits on background work: bytes a second, and pauses while `busy()` is True (WORK-4)."""

    def __init__(
        self,
        env: Env,
        bandwidth: Bandwidth,
        *,
        busy: Callable[[], bool],
        disk_waits: Callable[[], bool],
        bytes_per_s: float = BYTES_PER_S,
    ) -> None:
        self._env = env
        self.bytes_per_s = bytes_per_s
        self.bandwidth = bandwidth
        self.busy = busy
        self.disk_waits = disk_waits
        """Whether reads have lately waited as for a hard disk."""
        self._free_at_s = 0.0

    async def spend(self, size: int) -> None:
        """Charge `size` bytes to the limit that all workers share, and wait until they may be moved. A wait of up to
        WAIT_S is left to a later call."""
        now = self._env.now()
        self._free_at_s = max(self._free_at_s, now) + size / self.bytes_per_s
        if self._free_at_s - now > WAIT_S:
            await self._env.sleep(self._free_at_s - now)

    def slowed_by(self) -> str:
        """What slows all background work now, in words; "" if nothing does."""
        if self.busy():
            return "clients, which have priority"
        if self._free_at_s - self._env.now() > WAIT_S:
            return f"the limit of {self.bytes_per_s / 1e6:,.0f} MB a second for all workers"
        return ""

    async def give_way(self, took_s: float) -> None:
        """Pause after a piece of work that took `took_s`, if clients keep the peer busy. The pause is as long as the
        work took (SHARE), at most REST_MOST_S or REST_FOR_DISK_S."""
        if took_s > 0.0 and self.busy():
            most_s = REST_FOR_DISK_S if self.disk_waits() else REST_MOST_S
            await self._env.sleep(min(most_s, took_s * (1.0 / SHARE - 1.0)))

    def lanes(self, most: int) -> int:
        """How many things may run at once: `most`, or half as many (at least 1) while clients keep the peer busy; 1 if
        they also wait for the disk."""
        if not self.busy():
            return most
        return 1 if self.disk_waits() else max(1, most // 2)

    async def each[T](
        self, items: Iterable[T], act: Callable[[T], Awaitable[None]], most: int, *, rests: bool = True
    ) -> None:
        """Call `act` for every item, for up to `most` items at once, or half as many while the peer is busy. With
        `rests`, pause after each item while the peer is busy (`give_way`).

        After an AtollError no further item is begun, and the first error is raised once the running ones have ended.
        Any other exception is raised, too, but further items may be begun before that.
        """
        waiting = deque(items)
        failed: list[AtollError] = []

        async def lane(number: int) -> None:
            """Act on waiting items in turn, until none is left, one has failed, or `lanes` no longer allows this lane."""
            while waiting and not failed and (number == 0 or number < self.lanes(most)):
                began_s = self._env.now()
                try:
                    await act(waiting.popleft())
                except AtollError as error:
                    failed.append(error)
                if rests:
                    await self.give_way(self._env.now() - began_s)

        others = [
            self._env.spawn(lane(number), "lane") for number in range(1, min(self.lanes(most), len(waiting)))
        ]
        try:
            await lane(0)
            for other in others:
                await other
        finally:
            for other in others:
                other.cancel()
        if failed:
            raise failed[0]
