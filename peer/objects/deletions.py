"""Deletes many objects in one call.

Each key is deleted on its own. Deletions that run at the same time share frames on the links and commits on the disks, so a
call runs as many as the owners get done without keeping other clients waiting. That number is its **width**: large if the
time goes into the network or into syncs, and small if it goes into seeks or the processor.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from peer.errors import AtollError, Unavailable, UnknownOutcome
from peer.objects.conditions import Conditions
from peer.objects.store import Deleted, Objects

CALL_AT_ONCE, ALL_AT_ONCE = 32, 128
"""How many deletions run at the same time, however slow they are: of one call, and of all calls."""
EXTRA_MOST = 768
"""How many more may run, of all calls together, while the owners keep up."""
LATENCY_S, LATENCY_ROUND_TRIPS, LATENCY_MOST_S = 0.05, 40, 1.5
"""A call widens until one deletion takes LATENCY_S plus so many round trips. The limit is below a round's deadline."""
ROUND_TRIPS_KEPT = 100


class Deletion(NamedTuple):
    """One object to delete: the arguments of `Objects.delete`."""

    key: bytes
    version: str | None = None
    conditions: Conditions | None = None
    bypass: bool = False
    batch: str = ""


class Deletions:
    """Deletes many objects at a time for the requests of one port."""

    def __init__(self, objects: Objects) -> None:
        self.objects = objects
        self.turns = asyncio.Semaphore(ALL_AT_ONCE)
        self.extra = 0
        """How many of EXTRA_MOST are taken."""
        self._round_trips_s: deque[float] = deque(maxlen=ROUND_TRIPS_KEPT)

    def now(self) -> float:
        return self.objects.uploads.env.now()

    async def run(
        self, bucket: str, unwanted: Sequence[Deletion], operation: bytes = b""
    ) -> list[Deleted | AtollError]:
        """Delete these objects. Return the result of each, in the same order. `operation`: the id of this call; a
        deletion without a version is not done twice under this id (`HeadChange`).

        While the last CALL_AT_ONCE deletions have all failed with Unavailable, further ones get Unavailable without
        being tried. So a call ends within some seconds if no key has a majority. Raises Invalid for a malformed bucket
        name, NotFound if there is no such bucket, and Unavailable if its record cannot be read."""
        began_s = self.now()
        await self.objects.buckets.find(bucket, fresh=True)
        self._round_trips_s.append(self.now() - began_s)
        # The shortest, because the others include waits that wide calls have caused.
        latency_s = min(LATENCY_MOST_S, LATENCY_S + LATENCY_ROUND_TRIPS * min(self._round_trips_s))
        return await _Call(self, bucket, unwanted, operation, latency_s).run()


class _Call:
    """One call: CALL_AT_ONCE workers that take turns with those of other calls, and extra ones as its width allows."""

    def __init__(
        self, shared: Deletions, bucket: str, unwanted: Sequence[Deletion], operation: bytes, latency_s: float
    ) -> None:
        self._shared = shared
        self._bucket = bucket
        self._operation = operation
        self._latency_s = latency_s
        self._unwanted = unwanted
        self._left: deque[int]
        self._results: dict[int, Deleted | AtollError] = {}
        self._group: asyncio.TaskGroup
        # Deletions of one key wait for each other in queues with a limit (`KeyLocks`).
        self._of_key: dict[bytes, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(CALL_AT_ONCE))
        self._width = CALL_AT_ONCE
        self._extra, self._was_wide = 0, False  # extra workers, and whether there ever were any
        self._ended, self._since_s = 0, shared.now()  # since the width was set
        self._unavailable = 0  # deletions in a row that found no majority

    async def run(self) -> list[Deleted | AtollError]:
        """If owners do not answer a wide call, its width may be the cause, as when its keys stop being cached. So what has
        certainly not been deleted then gets a second try, without extra workers."""
        await self._work_off(range(len(self._unwanted)))
        if self._was_wide:
            failed = [at for at, result in self._results.items() if isinstance(result, Unavailable)]
            failed.sort(reverse=True)  # those that were not tried come first
            await self._work_off(at for at in failed if not isinstance(self._results[at], UnknownOutcome))
        return [self._results[at] for at in range(len(self._unwanted))]

    async def _work_off(self, which: Iterable[int]) -> None:
        self._left, self._unavailable = deque(which), 0
        try:
            async with asyncio.TaskGroup() as self._group:
                for _ in range(min(CALL_AT_ONCE, len(self._left))):
                    self._group.create_task(self._work())
        finally:
            self._shared.extra -= self._extra  # of workers that were cancelled

    async def _work(self) -> None:
        while self._left:
            at = self._left.popleft()
            async with self._of_key[self._unwanted[at].key], self._shared.turns:
                self._results[at] = await self._delete(self._unwanted[at])

    async def _work_extra(self) -> None:
        self._was_wide = True
        while self._left and CALL_AT_ONCE + self._extra <= self._width:
            at = self._left.popleft()
            async with self._of_key[self._unwanted[at].key]:
                self._results[at] = await self._delete(self._unwanted[at])
        self._extra -= 1
        self._shared.extra -= 1

    async def _delete(self, one: Deletion) -> Deleted | AtollError:
        """Delete one object. Return the result or the error. After CALL_AT_ONCE results in a row were Unavailable,
        return Unavailable without trying."""
        if self._unavailable >= CALL_AT_ONCE:
            return Unavailable("not tried, as no majority answered for the objects before it; try again")
        result: Deleted | AtollError
        try:
            result = await self._shared.objects.delete(
                self._bucket, one.key, one.conditions, self._operation, one.version, bypass=one.bypass, batch=one.batch
            )  # fmt: skip
        except AtollError as error:
            result = error
        if isinstance(result, Unavailable):
            self._unavailable += 1
            self._latency_s, self._width = 0.0, CALL_AT_ONCE  # for the rest of the call
        else:
            self._unavailable = 0
            self._adjust()
        return result

    def _adjust(self) -> None:
        """Each time that a width of deletions has ended, set the width to their rate times the latency aimed at."""
        self._ended += 1
        if self._ended < self._width:
            return
        now_s = self._shared.now()
        rate = self._ended / max(now_s - self._since_s, 1e-6)
        self._width = max(CALL_AT_ONCE, min(int(rate * self._latency_s), CALL_AT_ONCE + EXTRA_MOST))
        self._ended, self._since_s = 0, now_s
        lacking = self._width - CALL_AT_ONCE - self._extra
        for _ in range(min(lacking, len(self._left), EXTRA_MOST - self._shared.extra)):
            self._extra += 1
            self._shared.extra += 1
            self._group.create_task(self._work_extra())
