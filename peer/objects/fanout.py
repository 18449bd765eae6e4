"""Runs the work of one call for many keys, such as a bulk deletion or a batch of puts.

Each key is handled on its own. Keys that are handled at the same time share frames on the links and commits on the disks, so
a call runs as many as the owners get done without keeping other clients waiting. That number is its **width**: large if the
time goes into the network or into syncs, and small if it goes into seeks or the processor.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext

from atoll.errors import AtollError, Unavailable, UnknownOutcome

CALL_SLOTS, TOTAL_SLOTS = 32, 128
"""The concurrency that is always allowed, however slow the owners are: for one call, and for all calls together."""
MAX_EXTRA = 768
"""How many more may run, of all calls together, while the owners keep up."""
LATENCY_S, LATENCY_ROUND_TRIPS, MAX_LATENCY_S = 0.05, 40, 1.5
"""A call widens until one key takes LATENCY_S plus this many round trips. The limit is below a round's deadline."""
ROUND_TRIPS_KEPT = 100
_NO_LIMIT = nullcontext()


class Fanout:
    """Limits the concurrency of the calls that share it. `now` is the event loop's clock."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.now = now
        self.turns = asyncio.Semaphore(TOTAL_SLOTS)
        self.extra = 0
        """How many of the MAX_EXTRA slots are in use."""
        self._round_trips_s: deque[float] = deque(maxlen=ROUND_TRIPS_KEPT)

    async def run[R](
        self, keys: Sequence[bytes], work: Callable[[int], Awaitable[R]], find_bucket: Callable[[], Awaitable[object]]
    ) -> list[R | AtollError]:  # fmt: skip
        """Run `work` with the index of each key, and return the results in order. `find_bucket` runs first, and its
        duration is taken for a round trip.

        After CALL_SLOTS consecutive Unavailable errors the rest fail untried, so the call ends within seconds if no key
        has a quorum."""
        began_s = self.now()
        await find_bucket()
        self._round_trips_s.append(self.now() - began_s)
        # Use the minimum, because the other samples include queueing that wide calls have caused.
        latency_s = min(MAX_LATENCY_S, LATENCY_S + LATENCY_ROUND_TRIPS * min(self._round_trips_s))
        return await _Call(self, keys, work, latency_s).run()


class _Call[R]:
    """One call: CALL_SLOTS workers that take turns with those of other calls, and extra ones as its width allows."""

    def __init__(
        self, shared: Fanout, keys: Sequence[bytes], work: Callable[[int], Awaitable[R]], latency_s: float
    ) -> None:
        self._shared = shared
        self._keys = keys
        self._do = work
        self._latency_s = latency_s
        self._pending: deque[int]
        self._results: dict[int, R | AtollError] = {}
        self._group: asyncio.TaskGroup
        # Changes of one key wait for each other in queues with a limit (`Turn`).
        self._key_slots = {
            key: asyncio.Semaphore(CALL_SLOTS) for key, count in Counter(keys).items() if count > CALL_SLOTS
        }
        self._width = CALL_SLOTS
        self._extra, self._was_wide = 0, False  # extra workers, and whether there ever were any
        self._ended, self._since_s = 0, shared.now()  # since the width was set
        self._unavailable = 0  # keys in a row that found no majority

    async def run(self) -> list[R | AtollError]:
        """High concurrency can itself cause timeouts, as when the keys are no longer cached. So after a wide call,
        keys that certainly failed are retried without extra workers."""
        await self._run_workers(range(len(self._keys)))
        if self._was_wide:
            failed = [at for at, result in self._results.items() if isinstance(result, Unavailable)]
            failed.sort(reverse=True)  # those that were not tried come first
            await self._run_workers(at for at in failed if not isinstance(self._results[at], UnknownOutcome))
        return [self._results[at] for at in range(len(self._keys))]

    async def _run_workers(self, indexes: Iterable[int]) -> None:
        self._pending, self._unavailable = deque(indexes), 0
        try:
            async with asyncio.TaskGroup() as self._group:
                for _ in range(min(CALL_SLOTS, len(self._pending))):
                    self._group.create_task(self._work())
        finally:
            self._shared.extra -= self._extra  # of workers that were cancelled

    async def _work(self) -> None:
        while self._pending:
            at = self._pending.popleft()
            async with self._key_slots.get(self._keys[at], _NO_LIMIT), self._shared.turns:
                self._results[at] = await self._run_one(at)

    async def _work_extra(self) -> None:
        self._was_wide = True
        while self._pending and CALL_SLOTS + self._extra <= self._width:
            at = self._pending.popleft()
            async with self._key_slots.get(self._keys[at], _NO_LIMIT):
                self._results[at] = await self._run_one(at)
        self._extra -= 1
        self._shared.extra -= 1

    async def _run_one(self, at: int) -> R | AtollError:
        if self._unavailable >= CALL_SLOTS:
            return Unavailable("not tried, as no majority answered for the objects before it; try again")
        result: R | AtollError
        try:
            result = await self._do(at)
        except AtollError as error:
            result = error
        if isinstance(result, Unavailable):
            self._unavailable += 1
            self._latency_s, self._width = 0.0, CALL_SLOTS  # for the rest of the call
        else:
            self._unavailable = 0
            self._adjust()
        return result

    def _adjust(self) -> None:
        """After every `_width` keys, set the width to their rate times the target latency."""
        self._ended += 1
        if self._ended < self._width:
            return
        now_s = self._shared.now()
        rate = self._ended / max(now_s - self._since_s, 1e-6)
        self._width = max(CALL_SLOTS, min(int(rate * self._latency_s), CALL_SLOTS + MAX_EXTRA))
        self._ended, self._since_s = 0, now_s
        lacking = self._width - CALL_SLOTS - self._extra
        for _ in range(min(lacking, len(self._pending), MAX_EXTRA - self._shared.extra)):
            self._extra += 1
            self._shared.extra += 1
            self._group.create_task(self._work_extra())
