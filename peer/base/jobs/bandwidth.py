"""The operator's limit on the bytes that background work moves between this machine and others (WORK-7).

Work pays after each transfer: it books the time that its bytes need at the limit, and waits until that time has passed. So
it is known which members served the bytes, no buffer is held, and no deadline runs. The peers of a machine book in one
shared place, so one that works alone gets the whole rate.

Rows do not wait behind chunks, or a change of the ring would take as long as a rebuild. Later chunks make up for them.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import AbstractAsyncContextManager, nullcontext

from peer.base.bandwidths import bandwidth_text
from peer.base.jobs.env import Env

CREDIT_S = 1.0
"""How much unused time may be made up for."""
LOOK_S = 1.0
"""How soon a waiting task notices another limit."""
LOW_BYTES_PER_S = 4_000_000
"""Below this limit a peer fetches one chunk at a time, because several would fill the line for many seconds."""
SLOWING_S = 30.0
"""For how long after a wait the limit counts as slowing the work."""
_ALL, _ROWS = 0, 1


class Bandwidth:
    def __init__(
        self, env: Env, is_remote: Callable[[str], bool], booked_s: memoryview[float] | None
    ) -> None:
        """`booked_s` is the memory that the peers of a machine share; None for a peer on its own."""
        self._env = env
        self._fetching = asyncio.Lock()
        self._slowing_until_s = float("-inf")
        self.bytes_per_s = 0
        """0: no limit."""
        self.waits = 0
        """Grows every LOOK_S while work waits for the limit, which is no stall."""
        self.is_remote = is_remote
        self.booked_s: list[float] | memoryview[float] = [0.0, 0.0] if booked_s is None else booked_s
        """Until when, by `env.now()`, the line is booked by all work, and by rows. Peers share it without a lock: if two
        write in the same microsecond, one transfer is not counted."""

    def change(self, bytes_per_s: int) -> None:
        """Set another limit, and forget what was booked under the old one."""
        self.bytes_per_s = bytes_per_s
        self.booked_s[_ALL] = self.booked_s[_ROWS] = 0.0
        self._slowing_until_s = float("-inf")

    @property
    def is_low(self) -> bool:
        return 0 < self.bytes_per_s < LOW_BYTES_PER_S

    @property
    def is_slowing(self) -> bool:
        return self._env.now() < self._slowing_until_s

    def turn(self) -> AbstractAsyncContextManager[None]:
        """Hold this while fetching a chunk and paying for it."""
        return self._fetching if self.is_low else nullcontext()

    async def pay(
        self, size: float, members: Collection[str], *, rows: bool = False, took_s: float = 0.0
    ) -> None:
        """Wait for `size` bytes that these members have sent or received in equal parts. Only remote ones count.
        `took_s`, the duration of the transfer, counts towards the wait unless other work has booked that time."""
        limit = self.bytes_per_s
        if not limit or not (remote := sum(map(self.is_remote, members))):
            return
        for queue in (_ALL, _ROWS) if rows else (_ALL,):
            start_s = max(self.booked_s[queue], self._env.now() - took_s - CREDIT_S)
            self.booked_s[queue] = end_s = start_s + size * remote / len(members) / limit
        while self.bytes_per_s == limit and (left_s := end_s - self._env.now()) > 0.001:
            self.waits += 1
            self._slowing_until_s = self._env.now() + SLOWING_S
            await self._env.sleep(min(left_s, LOOK_S))

    def slowed_by(self) -> str:
        """The limit in words, while work waits for it; else ""."""
        is_booked = self.bytes_per_s and self.booked_s[_ALL] > self._env.now()
        return f"the limit of {bandwidth_text(self.bytes_per_s)} between machines" if is_booked else ""
