"""Deletes files that are older than the keep period, after recording at the target that it did so."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import pairwise
from typing import Final

from blake3 import blake3

from peer.base.times import DAY_US
from peer.services.backup.target.claims import CLAIMS
from peer.services.backup.target.control import ROOT, delete_all, list_timed, try_delete
from peer.services.backup.target.folders import Horizon
from peer.services.backup.target.names import time_to_name
from peer.services.backup.target.store import Store, TargetError

_RESERVES: Final = f"{ROOT}reserve/"
RESERVE: Final = f"{_RESERVES}room"
"""A filler file. It is deleted when the target is too full for the `pruned/` mark, which must precede pruning."""
RESERVE_BYTES: Final = 512 << 10
"""XFS cannot create a file with less than about 200 KiB free."""
MAX_REFUSALS: Final = 100
"""A pruning run gives up after this many refused deletes in a row."""
_PRUNED: Final = f"{ROOT}pruned/"


class Pruning:
    """One pruning run. It writes the `pruned/` mark before it deletes, so that pruned files are not mistaken for lost."""

    def __init__(self, store: Store, horizon: Horizon, pruned_us: int = 0) -> None:
        self.horizon = horizon
        self.refused = 0
        """The number of deletes that the target refused, for example because of object lock."""
        self.sparers: list[Callable[[], Sequence[str]]] = []
        """Each returns names of files that must not be deleted yet."""
        self.room_makers: list[Callable[[], Awaitable[None]]] = []
        """Each frees space by deleting files that no restore needs. They are called in turn until the mark fits."""
        self.has_made_room = False
        self.at_once = 1
        self._store = store
        self._pruned_us = pruned_us
        self._refused_in_a_row = 0

    @property
    def can_continue(self) -> bool:
        return self._refused_in_a_row < MAX_REFUSALS

    async def delete(self, names: Sequence[str]) -> int:
        """Delete files in order, and stop at the first that is spared or refused. Return how many were deleted."""
        if not self.can_continue:
            return 0
        await self._write_pruned_mark()
        for count, name in enumerate(names):
            if any(name in spared() for spared in self.sparers):
                return count
            if not await try_delete(self._store, name):
                self.refused += 1
                self._refused_in_a_row += 1
                return count
            self._refused_in_a_row = 0
        return len(names)

    async def each[Item](self, items: Sequence[Item], prune: Callable[[Item], Awaitable[int | None]]) -> int:
        """Prune `at_once` items at a time, and add up the results. An error is raised once the others have ended."""
        total = 0
        for start in range(0, len(items), self.at_once):
            await self._write_pruned_mark()  # or each call would write it
            calls = map(prune, items[start : start + self.at_once])
            for result in await asyncio.gather(*calls, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
                total += result or 0
        return total

    async def _write_pruned_mark(self) -> None:
        if self._pruned_us >= self.horizon.named_us:
            return
        name = f"{_PRUNED}{time_to_name(self.horizon.named_us)}"
        for make_room in self.room_makers:
            if await _put_unless_full(self._store, name, b""):
                break
            self.has_made_room = True
            await make_room()
        else:
            await self._store.put(name, b"")
        self._pruned_us = self.horizon.named_us
        marks = list_timed(self._store, _PRUNED)
        await delete_all(
            self._store, [entry.name async for time_us, _, entry in marks if time_us < self._pruned_us]
        )


async def ensure_reserve(store: Store) -> None:
    """Write the RESERVE file if it is missing and fits. Its bytes are incompressible, so it really takes up space."""
    if not any([page async for page in store.list(_RESERVES)]):
        await _put_unless_full(store, RESERVE, blake3().digest(RESERVE_BYTES))


async def _put_unless_full(store: Store, name: str, data: bytes) -> bool:
    try:
        await store.put(name, data)
    except TargetError as error:
        if error.cause == "full":
            return False
        raise
    return True


async def read_pruned_us(store: Store) -> int:
    return max([time_us async for time_us, _, _ in list_timed(store, _PRUNED)], default=0)


async def suspect_time_us(store: Store, now_us: int, keep_us: int, ran_us: Sequence[int]) -> int:
    """Return how much of the keep period may never have passed, because the clock may have jumped ahead.

    A running backup writes a claim every day, so a longer gap between claims may be a jump. The times in `ran_us` count
    like claims, because a full target cannot store claims. Each gap is trusted only up to a limit. This walks back from
    now until the trusted parts add up to the keep period, and returns the sum of the other parts.
    """
    max_trusted_gap_us = max(2 * DAY_US, keep_us // 4)
    claimed_us = [time_us async for time_us, _, _ in list_timed(store, CLAIMS, r"\.json")]
    past_us = sorted((time_us for time_us in [*claimed_us, *ran_us] if time_us < now_us), reverse=True)
    trusted_us = suspect_us = 0
    for later_us, earlier_us in pairwise([now_us, *past_us]):
        gap_us = later_us - earlier_us
        trusted_us += min(gap_us, max_trusted_gap_us)
        if trusted_us >= keep_us:
            break
        suspect_us += max(0, gap_us - max_trusted_gap_us)
    return suspect_us
