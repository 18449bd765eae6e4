"""Writes the disk's watermark (`peer.runtime.recovery.watermark`) at the start, after data has changed, and at the stop.

No put waits for it, so after a crash it lacks the last seconds. It follows registers and chunks, whose writes wake the disk
anyway (SPIN-1). It ignores the peer's own bookkeeping, so that an idle disk keeps sleeping.

It also protects the segments that the watermark names: those of the last crash, and those of a former database.
"""

import logging
from contextlib import suppress
from functools import partial
from typing import NoReturn

from msgspec.structs import replace

from peer.base.jobs.loops import every
from peer.replication.registers.acceptor import Stored
from peer.runtime import rejoin
from peer.runtime.parts import Parts
from peer.runtime.recovery import watermark
from peer.runtime.segment_check import in_thread
from peer.storage.datadir import DataDir

log = logging.getLogger(__name__)

EVERY_S = 3.0


class WatermarkKeeper:
    def __init__(self, parts: Parts, directory: DataDir, spare_s: float) -> None:
        """`spare_s` is how long the last segments are spared after a crash (WATERMARK-3)."""
        self._parts, self._segments, self._spare_s = parts, directory.segments_path, spare_s
        self._directory = directory
        self._is_database_apart = (
            directory.rows_path.parent.is_symlink()
            or parts.disk.vitals.rows is not parts.disk.vitals.segments
        )
        self._mark = self._written = parts.disk.watermark or watermark.Watermark(parts.me)
        self._chunk_changes = -1
        self._is_due = self._is_failing = self._is_sparing = self._is_keeping = False
        parts.core.replica.acceptor.watchers.append(self._on_stored)

    async def begin(self) -> None:
        """Call this after the start is durable (WATERMARK-1), and before the workers free anything."""
        parts, found = self._parts, self._mark
        if found.member != parts.me:
            self._mark = found.restarted_as(parts.me)
        if self._is_database_apart:
            self._mark = self._mark.reopened(parts.disk.files.newest, self._now_s(), self._spare_s)
        self._is_sparing = self._mark.is_sparing(self._now_s(), self._spare_s)
        if self._is_sparing:
            parts.disk.files.spare(range(*self._mark.spared))
        spared = {*range(*found.spared), *range(*self._mark.spared)}
        # A copy of the disk may have segments that were removed since.
        unnamed = parts.disk.files.unnamed_segments()
        # What was deleted in kept segments has no row any more, so only a search finds it after a restart.
        kept = range(found.kept)
        parts.core.healing.scrub.unerased = spared.union(unnamed, kept)
        await self._keep_former_chunks()
        await self.write(is_running=True)

    async def _keep_former_chunks(self) -> None:
        """Free nothing that a former database may name, even if the disk is full (REJOIN-2). That also holds during an
        ordinary return, since an override may still end it."""
        files, kept = self._parts.disk.files, 0
        if await in_thread(self._directory.former_databases):
            kept = self._mark.kept or files.newest + 1
            await self._report_former_databases()
        self._mark = replace(self._mark, kept=kept)
        files.keep_below(kept)
        self._is_keeping = bool(kept)

    async def _report_former_databases(self) -> None:
        parts = self._parts
        find = partial(rejoin.kept_databases, self._directory, parts.me, parts.core.replica.epoch.generation)
        parts.state.former_databases = [str(path.absolute()) for path in await in_thread(find)]

    async def watch(self) -> NoReturn:
        """Call this once the peer may vote."""
        await every(self._parts.env, EVERY_S, self._follow, "the watermark")

    def _now_s(self) -> int:
        return self._parts.env.wall_us() // 1_000_000

    def _on_stored(self, _: Stored) -> None:
        self._is_due = True

    async def _follow(self) -> None:
        files = self._parts.disk.files
        if self._is_sparing and (files.full or not self._mark.is_sparing(self._now_s(), self._spare_s)):
            self._is_sparing = False
            files.spare(range(0))
        if self._is_keeping:
            with suppress(OSError):  # in doubt they are still there
                if not await in_thread(self._directory.former_databases):
                    self._is_keeping = False
                    files.keep_below(0)
                await self._report_former_databases()
        stats = files.stats
        changes = stats["appends"] + stats["punched_bytes"]
        is_busy, self._chunk_changes = changes != self._chunk_changes, changes
        if is_busy or self._is_due or self._is_failing:
            self._is_due = is_busy  # once more afterwards, since a chunk's row is committed after its bytes
            await self.write(is_running=True)

    async def write(self, *, is_running: bool = False) -> None:
        """Unless `is_running`, this records a clean stop. A failure is only logged."""
        parts, identity = self._parts, self._parts.core.replica.identity
        mark = replace(
            self._mark, opened=identity.start, newest=parts.disk.files.newest if is_running else None
        )
        if identity.confirmed:
            mark = replace(mark, start=identity.start, sequence=parts.disk.rows.sequence)
        self._mark = mark
        if mark == self._written:
            return
        try:
            await in_thread(partial(watermark.write, self._segments, mark))
            self._written, self._is_failing = mark, False
        except OSError as error:
            if not self._is_failing:
                log.warning("cannot write %s: %s", self._segments / watermark.FILE, error.strerror)
            self._is_failing = True
