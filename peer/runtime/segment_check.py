"""Compares the rows of chunks with the segment files when a peer starts.

A few rows are compared before the peer answers anything, and so are all if the disk is in doubt. Otherwise a `summary` of
the last process says that nothing has changed, or a `census` compares them while the peer serves.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, partial
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from atoll.errors import Full, ReadOnly
from peer.replication.chunks.rows import BOTH, KEYS_END, ROWS_PER_PAGE, named_extents
from peer.replication.env import RowStore, durable
from peer.replication.healing.adoption import begin_adoption, is_adopting
from peer.runtime import summary
from peer.runtime.parts import Parts
from peer.runtime.recovery.watermark import may_be_copy
from peer.storage.records import Extent, described

log = logging.getLogger(__name__)


class Opened(NamedTuple):
    """What a start has found."""

    adopting: bool
    """There may be chunks without rows (`peer.replication.healing.adoption`)."""
    marked: bool
    """Rows mark chunks as lost."""


async def open_segments(parts: Parts, segments: Path, database: Path) -> Opened:
    """Open the segments, and give the parts what the last process had computed, if that is still true. Raises
    StartupError, or Full if the result cannot be written."""
    files, rows, census = parts.disk.files, parts.disk.rows, parts.segments.census
    kept = await in_thread(partial(summary.take, database, rows.sequence))
    last_start = parts.core.replica.identity.history.last_start
    # They differ if the database last ran with another disk, such as a copy, or if an older database was accepted.
    was_exchanged = parts.disk.watermark is not None and parts.disk.watermark.opened != last_start
    if was_exchanged:
        with suppress(Full, ReadOnly):  # such a disk still starts
            await begin_adoption(parts.env, rows)
    adopting = was_exchanged or is_adopting(rows) or await in_thread(partial(_other_disk, rows, segments))
    newest, marked = census.newest(), False
    was_copied = may_be_copy(segments, parts.disk.watermark)
    if adopting or was_copied or newest is None or _few(rows):
        marked = parts.state.lacked_chunks = await _compare(parts, adopting, adopting or was_copied)
    else:
        report = await in_thread(partial(files.open, (), lambda *_: None, newest=newest))
        if kept is None or kept.segments is None or not files.counted(kept.segments):
            census.begin()
        else:
            parts.core.store.held_bytes, parts.core.store.fragments.held_bytes = kept.held
        log.info("segments: %d%s", report.segments, "; their chunks are being counted" * files.counting)
    if kept is not None:
        summary.resume(
            parts,
            kept,
            chunks=not (files.counting or parts.core.store.damaged or parts.core.store.fragments.damaged),
        )
    if (was_exchanged or was_copied) and (parts.core.store.damaged or parts.core.store.fragments.damaged):
        log.warning(
            "%s lacks chunks that its database names. If either is a copy, prefer the original", segments
        )
        parts.core.healing.scrub.start()  # what was quarantined on the other disk may be intact on this one
    return Opened(adopting, marked)


async def _compare(parts: Parts, adopting: bool, is_in_doubt: bool) -> bool:
    """Open the segments and compare them with all rows. A chunk whose segment is missing or too short
    is durably marked as lost, and no longer counts as a copy. The mark is removed from one whose bytes are there again.
    If the disk `is_in_doubt`, a chunk in a hole, or in the zeros at the end of a segment, is lost too.

    Segments that the last process left open are cut and sealed, and the housekeeping thread is started.

    Return whether any chunk is marked as lost now.
    """
    env, files, rows = parts.env, parts.disk.files, parts.disk.rows
    stores = parts.core.store, parts.core.store.fragments  # FRAG-8
    lost: list[tuple[bytes, Extent]] = []
    # Chunks that were lost at an earlier start. The extent is set when `named` meets them.
    before: dict[bytes, Extent | None] = {}
    gone = 0  # lost now or at an earlier start
    zeros_from = cache(files.zeros_from)

    def is_blank(extent: Extent) -> bool:
        return files.is_erased(extent) or files.is_cut_off(extent, zeros_from(extent.segment))

    def named() -> Iterator[tuple[bytes, Extent]]:
        """Yield the chunks that rows name, those marked as lost included, and note the latter in `before`. Calls
        `found_damaged` for each lost or quarantined chunk. Damaged rows are skipped."""
        for store in stores:
            for name, extent in named_extents(
                rows, store.damage.found_damaged, lambda name: before.update({name: None}), [store.tables]
            ):
                if name in before:
                    before[name] = extent
                store.held_bytes += extent.length
                if (is_in_doubt or name in before) and not files.lacks(extent) and is_blank(extent):
                    missing(name, extent, f"segment {extent.segment} has no data there")
                else:
                    yield name, extent

    def missing(name: bytes, extent: Extent, why: str) -> None:
        """Add a chunk whose bytes are gone to `lost`, and log the first ten. If it is marked as lost already, only drop
        it from `before`."""
        nonlocal gone
        gone += 1
        parts.core.store.of(name).held_bytes -= extent.length
        if name in before:
            del before[name]
            return
        if len(lost) < 10:
            log.error("the bytes of %s are gone: %s", described(name), why)
        lost.append((name, extent))

    report = await in_thread(partial(files.open, named(), missing, adopting=adopting))
    again = [(name, extent) for name, extent in before.items() if extent is not None]
    log.info(
        "segments: %d, chunks: %d, lost: %d, there again: %d", report.segments, report.named, gone, len(again)
    )  # fmt: skip
    if lost:
        await parts.segments.census.forget_newest()
    for store in stores:
        for both, keep in ((lost, store.damage.lost), (again, store.damage.found_again)):
            some = [one for one in both if parts.core.store.of(one[0]) is store]
            for at in range(0, len(some), 1000):
                await durable(env, partial(keep, some[at : at + 1000]))
    return gone > 0


def _few(rows: RowStore) -> bool:
    return all(len(rows.scan(kind.chunks, b"", KEYS_END, ROWS_PER_PAGE)) < ROWS_PER_PAGE for kind in BOTH)


def _other_disk(rows: RowStore, segments: Path) -> bool:
    """Whether most of a sample of chunk rows name segments that are missing. Then another disk is, or was, mounted
    here, and may hold chunks without rows.

    This reads only one page of each table. Rows are ordered by hash, so any page is a random sample.
    """
    found = {int(path.stem) for path in segments.glob("*.*") if path.stem.isdigit()}
    pages = (
        islice(named_extents(rows, lost=lambda name: None, kinds=[kind]), ROWS_PER_PAGE) for kind in BOTH
    )
    page = [extent for _, extent in chain(*pages)]
    return 2 * sum(extent.segment not in found for extent in page) > len(page)


async def in_thread[T](work: Callable[[], T]) -> T:
    """Run `work` in a thread. If the task is cancelled, still wait for the thread, because the caller then closes what
    the thread reads."""
    task = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait((task,))
        raise
