"""Gathers the files of many writers into batches, which share the flushes of a disk.

BATCH-1  A file gets its name only after its own fsync, and its put returns only after an fsync of each folder above it.
    Batches change when these calls are made, and leave none out. They do without syncfs, which hides errors before
    Linux 5.8, need not reach a FUSE or network server, and waits for the writes of other programs.
BATCH-2  A batch waits only while all its writers expect more files, and at most MAX_WAIT_S. A lone writer never waits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import ContextVar
from typing import Final, Generic, Protocol, TypeVar

File = TypeVar("File")
MIN_BYTES, FIRST_BYTES, MAX_BYTES = 1 << 20, 32 << 20, 128 << 20
COMMIT_S: Final = 15.0
"""Batches are sized to take at most about so long, which keeps a slow target within its deadline."""
MAX_WAIT_S: Final = 10.0
POLL_S: Final = 0.01


class BatchWriter(Protocol):
    def expects_more(self) -> bool:
        """Whether others will soon bring files, even if no batch ends."""

    def waiting(self) -> AbstractAsyncContextManager[None]:
        """Let another writer work for the time of the block."""


CURRENT_WRITER: Final = ContextVar[BatchWriter | None]("writer", default=None)
"""Set by a task whose puts may wait for a batch. Other puts are synced at once."""


class Batches(Generic[File]):
    """One batch is gathered while the one before it is committed."""

    def __init__(self, commit: Callable[[Sequence[File]], Awaitable[None]]) -> None:
        """`commit` tells each file's outcome to its writer, and raises nothing."""
        self._commit = commit
        self._gathered: dict[File, BatchWriter] = {}
        self._size, self._full_bytes = 0, FIRST_BYTES
        self._taken = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def wait_for_room(self) -> None:
        while self._size >= self._full_bytes:
            await self._taken.wait()

    def add(self, file: File, unsynced_bytes: int, writer: BatchWriter) -> None:
        self._gathered[file] = writer
        self._size += unsynced_bytes
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run())

    async def finish(self, deadline_s: float) -> None:
        if self._task is not None and not self._task.done():
            await asyncio.wait([self._task], timeout=deadline_s)

    async def _run(self) -> None:
        now = asyncio.get_running_loop().time
        while self._gathered:
            await self._let_grow()
            files, size, began_s = list(self._gathered), self._size, now()
            self._gathered, self._size = {}, 0
            self._taken.set()
            self._taken = asyncio.Event()
            await self._commit(files)
            self._resize(size, now() - began_s)
            await asyncio.sleep(0)  # its writers go on, and are expected again

    def _resize(self, size: int, took_s: float) -> None:
        """A small batch that was quick does not show that the target is slow."""
        fitting = int(size * COMMIT_S / max(took_s, POLL_S))
        self._full_bytes = min(MAX_BYTES, max(fitting, MIN_BYTES if took_s > COMMIT_S else self._full_bytes))

    async def _let_grow(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT_S):
                while self._may_grow():  # noqa: ASYNC110 - it depends on the time, too
                    await asyncio.sleep(POLL_S)

    def _may_grow(self) -> bool:
        """BATCH-2"""
        return self._size < self._full_bytes and all(
            writer.expects_more() for writer in self._gathered.values()
        )
