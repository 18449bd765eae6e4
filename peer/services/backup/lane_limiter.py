"""Limits how many keys the backup worker copies at once, without counting those that only wait for an fsync.

The worker uses this limiter only where files are flushed in batches (`peer.services.backup.target.batches`), which takes a
folder as the target, and no limit on the rate. A key that waits for its batch gives up its turn, so that the next key can
start and add to the same batch. A key holds buffers and threads only during its turn, so the lane's width still limits
those.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from peer.services.backup.target.batches import CURRENT_WRITER

STRAGGLER_S: Final = 0.25
"""If only a few keys are still being copied, a batch stays open for them until no file has joined it for this long."""


class LaneLimiter:
    def __init__(self, width: int, has_queue: Callable[[], bool], on_turn_freed: Callable[[], None]) -> None:
        """`width` is the number of turns. `has_queue()` says whether the worker has keys that it has not started yet."""
        self.width = width
        self.free_turns = asyncio.Semaphore(width)
        self.has_queue = has_queue
        self.on_turn_freed = on_turn_freed
        self.started = self.waiting = 0
        """The keys that have asked for a turn and are not finished, and how many of them wait for a batch."""
        self.last_file_s = 0.0
        """When a file last joined a batch."""

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Take a turn for copying one key. The store finds the turn in CURRENT_WRITER, and batches the task's puts."""
        turn = _Turn(self)
        CURRENT_WRITER.set(turn)
        self.started += 1
        try:
            await turn.acquire()
            yield
        finally:
            CURRENT_WRITER.set(None)
            self.started -= 1
            turn.release()


class _Turn:
    """One key's turn. The store calls `expects_more` and `waiting`."""

    def __init__(self, lane: LaneLimiter) -> None:
        self._lane = lane
        self._is_held = False

    async def acquire(self) -> None:
        self._is_held = await self._lane.free_turns.acquire()

    def release(self) -> None:
        if self._is_held:
            self._is_held = False
            self._lane.free_turns.release()

    def expects_more(self) -> bool:
        """Whether other keys will soon add files, so that the batch should stay open."""
        lane = self._lane
        copying_or_blocked = lane.started - lane.waiting
        is_key_waiting_for_turn = copying_or_blocked > lane.width
        if is_key_waiting_for_turn or lane.has_queue():
            return True
        return copying_or_blocked > 0 and asyncio.get_running_loop().time() < lane.last_file_s + STRAGGLER_S

    @asynccontextmanager
    async def waiting(self) -> AsyncIterator[None]:
        """Give up the turn while a file waits for its batch."""
        self._lane.waiting += 1
        self._lane.last_file_s = asyncio.get_running_loop().time()
        self.release()
        self._lane.on_turn_freed()
        try:
            yield
        finally:
            self._lane.waiting -= 1
        await self.acquire()
