"""Groups the files that concurrent tasks write to a backup folder into batches, so that they share disk flushes.

This module decides when a batch is committed and how large it may be. `folder_store` does the writing and syncing.

BATCH-1  A file gets its final name only after its own fsync, and its put returns only after an fsync of each folder
    above it. Batching reorders these calls, but omits none. It does not use syncfs, which hides errors before Linux 5.8,
    may not reach a FUSE or network server, and waits for the writes of other programs.
BATCH-2  A batch waits only while all its writers expect more files, and at most MAX_WAIT_S. A lone writer never waits.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import ContextVar
from typing import Final, Protocol

MIN_BYTES, FIRST_BYTES, MAX_BYTES = 1 << 20, 32 << 20, 128 << 20
"""The range and the initial value of a batch's size limit."""
COMMIT_S: Final = 15.0
"""The size limit adapts so that a commit takes at most about this long, which keeps a slow disk within its deadline."""
MAX_WAIT_S: Final = 10.0
POLL_S: Final = 0.01


class BatchWriter(Protocol):
    """A task that writes files, and can wait for them to be committed with those of other tasks."""

    def expects_more(self) -> bool:
        """Whether other tasks will soon add files, even if no batch is committed first."""

    def waiting(self) -> AbstractAsyncContextManager[None]:
        """Give up this writer's concurrency slot to another task while the context is open."""


CURRENT_WRITER: Final = ContextVar[BatchWriter | None]("writer", default=None)
"""Set by a task whose puts may wait for a batch. Other puts are synced at once."""


class Batches[File]:
    """Collects the next batch while the previous one is being committed."""

    def __init__(self, commit: Callable[[Sequence[File]], Awaitable[None]]) -> None:
        """`commit` must report each file's outcome to its writer, and must not raise."""
        self._commit = commit
        self._pending: dict[File, BatchWriter | None] = {}
        self._pending_bytes, self._limit_bytes = 0, FIRST_BYTES
        self._batch_taken = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def wait_for_room(self) -> None:
        while self._pending_bytes >= self._limit_bytes:
            await self._batch_taken.wait()

    def add(self, file: File, unsynced_bytes: int, writer: BatchWriter | None) -> None:
        """A file without a writer waits for no further files."""
        self._pending[file] = writer
        self._pending_bytes += unsynced_bytes
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run())

    async def finish(self, deadline_s: float) -> None:
        if self._task is not None and not self._task.done():
            await asyncio.wait([self._task], timeout=deadline_s)

    async def _run(self) -> None:
        now = asyncio.get_running_loop().time
        while self._pending:
            await self._wait_for_more_files()
            files, size, began_s = list(self._pending), self._pending_bytes, now()
            self._pending, self._pending_bytes = {}, 0
            self._batch_taken.set()
            self._batch_taken = asyncio.Event()
            await self._commit(files)
            self._resize(size, now() - began_s)
            await asyncio.sleep(0)  # let the writers resume, so that `expects_more` counts them again

    def _resize(self, size: int, took_s: float) -> None:
        """Adapt the size limit to the measured speed. Only a slow commit lowers it: a small, quick one proves nothing."""
        fitting_bytes = int(size * COMMIT_S / max(took_s, POLL_S))
        lowest_bytes = MIN_BYTES if took_s > COMMIT_S else self._limit_bytes
        self._limit_bytes = min(MAX_BYTES, max(fitting_bytes, lowest_bytes))

    async def _wait_for_more_files(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT_S):
                while self._may_grow():  # noqa: ASYNC110 - the condition also depends on the time
                    await asyncio.sleep(POLL_S)

    def _may_grow(self) -> bool:
        has_space = self._pending_bytes < self._limit_bytes
        writers = self._pending.values()
        return has_space and all(writer and writer.expects_more() for writer in writers)  # BATCH-2
