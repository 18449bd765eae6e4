"""Fetches the chunks of a download before they are needed, so that several disks work for it at once.

AHEAD-1  A download may always fetch its next chunk. Further ones take at most a third of the pool, for all downloads
    together, and none begins while a request waits for a buffer. So they cannot starve the chunks that are needed first.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine

from peer.base.buffers import BufferPool, Lease
from peer.replication.env import Env

Fetch = Callable[[], Coroutine[object, object, Lease]]

LATE_S = 0.008
"""A download that waits longer than a hard disk's seek doubles its window."""


class ReadAhead:
    """Shared by all downloads of a peer."""

    def __init__(self, env: Env, pool: BufferPool) -> None:
        self._env = env
        self._pool = pool
        self._extra_fetches = 0  # fetches beyond the next chunk of each download

    async def read(self, fetches: AsyncIterator[Fetch], *, ahead: bool = True) -> AsyncGenerator[Lease]:
        """Yield the results in order. Each lease ends when the next is asked for, or the generator is closed."""
        window: deque[asyncio.Task[Lease]] = deque()
        depth = int(ahead)
        try:
            while True:
                if window:
                    began_s = self._env.now()
                    await window[0]
                    if self._env.now() - began_s > LATE_S:
                        depth = min(2 * depth, self._pool.bound)
                    elif len(window) > 1 and all(task.done() for task in window):
                        depth = len(window) - 1
                    lease = self._pop(window).result()
                elif fetch := await anext(fetches, None):
                    lease = await fetch()
                else:
                    return
                with lease:
                    await self._fill(window, depth, fetches)
                    yield lease
        finally:
            while window:
                task = self._pop(window)
                task.add_done_callback(_release_unused)
                task.cancel()

    async def _fill(
        self, window: deque[asyncio.Task[Lease]], depth: int, fetches: AsyncIterator[Fetch]
    ) -> None:
        while len(window) < depth and (not window or self._has_spare()):
            if (fetch := await anext(fetches, None)) is None:
                return
            self._extra_fetches += bool(window)
            window.append(self._env.spawn(fetch(), "chunk"))

    def _has_spare(self) -> bool:
        return self._extra_fetches < self._pool.bound // 3 and not self._pool.stats.waiting

    def _pop(self, window: deque[asyncio.Task[Lease]]) -> asyncio.Task[Lease]:
        self._extra_fetches -= len(window) > 1
        return window.popleft()


def _release_unused(task: asyncio.Task[Lease]) -> None:
    if not task.cancelled() and task.exception() is None and task.result().held:
        task.result().release()
