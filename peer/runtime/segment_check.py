"""Compares the rows of chunks with the segment files when a peer starts, before it answers anything."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TypeVar

from peer.replication.chunks.rows import ROWS_A_PAGE, named_extents
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, RowStore, durable
from peer.replication.healing.adoption import is_adopting
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent

log = logging.getLogger(__name__)

T = TypeVar("T")


async def open_segments(
    env: Env, files: ChunkFiles, segments: Path, rows: RowStore, holder: ChunkStore
) -> bool:
    """Open the segments and compare them with the rows. No chunk is read. A chunk whose segment is missing or too short
    is durably marked as lost, and no longer counts as a copy. The mark is removed from one whose bytes are there again.

    Segments that the last process left open are cut and sealed, and the housekeeping thread is started.

    Return whether there may be chunks without rows (`peer.replication.healing.adoption`). Raises StartupError, or Full
    if the result cannot be written.
    """
    adopting = is_adopting(rows) or await in_thread(partial(_other_disk, rows, segments))
    lost: list[tuple[bytes, Extent]] = []
    # Chunks that were lost at an earlier start. The extent is set when `named` meets them.
    before: dict[bytes, Extent | None] = {}

    def named() -> Iterator[tuple[bytes, Extent]]:
        """Yield the chunks that rows name, those marked as lost included, and note the latter in `before`. Calls
        `holder.found_damaged` for each lost or quarantined chunk. Damaged rows are skipped."""
        for name, extent in named_extents(
            rows, holder.found_damaged, lambda name: before.update({name: None})
        ):
            if name in before:
                before[name] = extent
            yield name, extent

    def missing(name: bytes, extent: Extent, why: str) -> None:
        """Add a chunk whose bytes are gone to `lost`, and log the first ten. If it is marked as lost already, only drop
        it from `before`."""
        if name in before:
            del before[name]
            return
        if len(lost) < 10:
            log.error("the bytes of chunk %s are gone: %s", name.hex(), why)
        lost.append((name, extent))

    report = await in_thread(partial(files.open, named(), missing, adopting=adopting))
    again = [(name, extent) for name, extent in before.items() if extent is not None]
    log.info(
        "segments: %d, chunks: %d, lost: %d, there again: %d", report.segments, report.named, report.lost, len(again)
    )  # fmt: skip
    for some, keep in ((lost, holder.lost), (again, holder.found_again)):
        for at in range(0, len(some), 1000):
            await durable(env, partial(keep, some[at : at + 1000]))
    return adopting


def _other_disk(rows: RowStore, segments: Path) -> bool:
    """Whether most of a sample of chunk rows name segments that are missing. Then another disk is, or was, mounted
    here, and may hold chunks without rows.

    This reads only one page of rows. They are ordered by hash, so any page is a random sample.
    """
    found = {int(path.stem) for path in segments.glob("*.*") if path.stem.isdigit()}
    page = [extent for _, extent in islice(named_extents(rows, lost=lambda name: None), ROWS_A_PAGE)]
    return 2 * sum(extent.segment not in found for extent in page) > len(page)


async def in_thread(work: Callable[[], T]) -> T:
    """Run `work` in a thread. If the task is cancelled, still wait for the thread, because the caller then closes what
    the thread reads."""
    task = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait((task,))
        raise
