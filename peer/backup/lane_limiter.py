"""Lets a lane copy further keys while the files of others wait for their batch (`peer.backup.target.batches`).

A key holds buffers and threads only in its turn, so the lane's width still bounds those.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from peer.backup.target.batches import CURRENT_WRITER

STRAGGLER_S: Final = 0.25
"""Without a backlog, the lane's other keys are waited for until so long after its last file."""


class LaneLimiter:
    """Lets `width` keys work at once. Of the `keys` that have begun, `waiting` wait for a batch."""

    def __init__(self, width: int, has_queue: Callable[[], bool], freed: Callable[[], None]) -> None:
        self.width = width
        self.free = asyncio.Semaphore(width)
        self.has_queue = has_queue
        self.freed = freed
        self.keys = self.waiting = 0
        self.last_file_s = 0.0

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """For the sync of one key."""
        turn = _Turn(self)
        CURRENT_WRITER.set(turn)
        self.keys += 1
        try:
            await turn.acquire()
            yield
        finally:
            CURRENT_WRITER.set(None)
            self.keys -= 1
            turn.release()


class _Turn:
    def __init__(self, turns: LaneLimiter) -> None:
        self._turns = turns
        self._is_held = False

    async def acquire(self) -> None:
        self._is_held = await self._turns.free.acquire()

    def release(self) -> None:
        if self._is_held:
            self._is_held = False
            self._turns.free.release()

    def expects_more(self) -> bool:
        turns = self._turns
        if (working := turns.keys - turns.waiting) > turns.width or turns.has_queue():
            return True
        return working > 0 and asyncio.get_running_loop().time() < turns.last_file_s + STRAGGLER_S

    @asynccontextmanager
    async def waiting(self) -> AsyncIterator[None]:
        self._turns.waiting += 1
        self._turns.last_file_s = asyncio.get_running_loop().time()
        self.release()
        self._turns.freed()
        try:
            yield
        finally:
            self._turns.waiting -= 1
        await self.acquire()
