"""Every few seconds: checks whether the disk has room and is still there, and returns unused memory to the system."""

import asyncio
import gc
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NoReturn

from atoll.errors import AtollError
from peer.base.buffers import BufferPool, release_heap
from peer.base.failures import FAILURES
from peer.base.ticks import sleep_until_tick
from peer.runtime.machine.mount_monitor import MountMonitor
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.datadir import DataDir
from peer.storage.durable import end_process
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
    """Every EVERY_S until cancelled, tell `tell_full` whether a disk is full, and return the pools' unused buffers to
    the system. The check (`_is_full`) also restores the ballast and bounds the database's log."""
    timeouts, watch = 0, MountMonitor(directory.rows_path.parent, directory.segments_path)

    def look() -> bool:
        if not directory.is_there():
            end_process(f"the database or segments in {directory.path} were removed, or their disk is gone")
        if watch.has_changed():
            with suppress(AtollError):
                rows.commit([], lambda _: None)
            files.try_out()
        return _is_full(directory, rows, files)

    while True:
        tell_full(await asyncio.to_thread(look))
        await sleep_until_tick(EVERY_S)
        before, timeouts = timeouts, sum(pool.stats.timeouts for pool in pools)
        if (timeouts > before or FAILURES.latest()) and any(pool.stats.lent for pool in pools):
            gc.collect()  # a cycle may hold a dropped lease (BUF-2); the search stops the loop, so it needs a reason
        if sum(pool.trim() for pool in pools):
            await asyncio.to_thread(release_heap)


def _is_full(directory: DataDir, rows: SqliteRows, files: ChunkFiles) -> bool:
    """Return whether the disk of the chunks, or that of the rows, is full. Blocks on the disk.

    First reserve the ballast again, if there is room and the database is not read-only: a commit releases it on a full
    disk. Also have the database's log checkpointed if it is long (`SqliteRows.tidy`).
    """
    if not rows.read_only:
        try:
            directory.ballast.take()
        except OSError as error:
            log.warning("cannot take the ballast of %s: %s", directory.path, error)
    rows.tidy()
    return files.full is not None or not rows.roomy
