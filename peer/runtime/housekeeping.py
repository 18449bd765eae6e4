"""Checks every few seconds whether the disk has room, and returns memory to the system after a burst of requests."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import NoReturn

from peer.buffers import BufferPool, release_heap
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.datadir import DataDir
from peer.storage.sqlite import SqliteRows

EVERY_S = 5.0

log = logging.getLogger(__name__)


async def do_housekeeping(
    directory: DataDir,
    rows: SqliteRows,
    files: ChunkFiles,
    pools: Sequence[BufferPool],
    tell_full: Callable[[bool], None],
) -> NoReturn:
    """Every EVERY_S until cancelled: run `_is_full` in a thread, which also restores the ballast and bounds the
    database's log; pass its result to `tell_full`; and return the pools' unused buffers to the system."""
    while True:
        tell_full(await asyncio.to_thread(_is_full, directory, rows, files))
        await asyncio.sleep(EVERY_S)
        if sum(pool.trim() for pool in pools):
            await asyncio.to_thread(release_heap)


def _is_full(directory: DataDir, rows: SqliteRows, files: ChunkFiles) -> bool:
    """Return whether the disk of the chunks, or that of the rows, is full. If there is room and the database is not
    read-only, also reserve the ballast again, which a commit releases when it finds the disk full. Also wake the
    database's writer to checkpoint its log if that is long (`SqliteRows.tidy`). Blocks on the disk."""
    if not rows.read_only:
        try:
            directory.ballast.take()
        except OSError as error:
            log.warning("cannot take the ballast of %s: %s", directory.path, error)
    rows.tidy()
    return files.full is not None or not rows.roomy
