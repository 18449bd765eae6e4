"""Writes the disk's watermark (`peer.recovery.watermark`) at the start, after chunks have changed, and at the stop.

No put waits for it, and it wakes no idle disk. So after a crash it lacks the last seconds, and the small objects that were
stored in the database alone since the last chunk.
"""

from __future__ import annotations

import logging
from functools import partial
from pathlib import Path
from typing import NoReturn

from msgspec.structs import replace

from peer.jobs.loops import every
from peer.recovery import watermark
from peer.runtime.assembly import Assembly
from peer.runtime.segment_check import in_thread

log = logging.getLogger(__name__)

EVERY_S = 3.0


class WatermarkKeeper:
    def __init__(self, parts: Assembly, segments: Path) -> None:
        self._parts, self._segments = parts, segments
        self._written = parts.watermark
        self._chunk_changes = -1
        self._was_busy = self._is_failing = False

    async def watch(self) -> NoReturn:
        """Call this once the peer may vote."""
        await every(self._parts.env, EVERY_S, self._follow_chunks, "the watermark")

    async def _follow_chunks(self) -> None:
        stats = self._parts.files.stats
        changes = stats["appends"] + stats["punched_bytes"]
        is_busy, self._chunk_changes = changes != self._chunk_changes, changes
        if is_busy or self._was_busy:  # once more afterwards, since an object is committed after its chunks
            await self.write()
        self._was_busy = is_busy

    async def write(self) -> None:
        """Call this only after the start is durable (WATERMARK-1). A failure is only logged."""
        parts, identity = self._parts, self._parts.replica.identity
        mark = self._written or watermark.Watermark(parts.me)
        if mark.member != parts.me:
            mark = mark.restarted_as(parts.me)
        mark = replace(mark, opened=identity.start)
        if identity.confirmed:
            mark = replace(mark, start=identity.start, sequence=parts.rows.sequence)
        if mark == self._written:
            return
        try:
            await in_thread(partial(watermark.write, self._segments, mark))
            self._written, self._is_failing = mark, False
        except OSError as error:
            if not self._is_failing:
                log.warning("cannot write %s: %s", self._segments / watermark.FILE, error.strerror)
            self._is_failing = True
