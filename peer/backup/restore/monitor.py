"""Tells status which buckets are closed, and whether their restore runs.

The command stores its `RestoreHeartbeat` every few seconds. The owners of that row report.
Each goes by when it has last committed the
row, so no wall clock is involved. A cluster that was never restored into reads nothing.
"""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import suppress
from typing import Final

from peer.backup.catalog.buckets import closed_buckets
from peer.backup.records import BackupTable, RestoreHeartbeat
from peer.errors import AtollError
from peer.objects.buckets import Buckets
from peer.replication.env import RowStore
from peer.replication.keys import prefix_end
from peer.replication.replica import Replica
from peer.reports.backups import RestoreReport

log = logging.getLogger("peer.backup.restore.watch")

SILENT_S: Final = 60.0
"""A restore without a pulse for this long has stopped."""
LOOK_S: Final = 5.0
MAX_NAMES: Final = 20


class RestoreMonitor:
    def __init__(self, replica: Replica, rows: RowStore, buckets: Buckets) -> None:
        self._replica, self._env = replica, replica.env
        self._rows = rows
        self._buckets = buckets
        self._table = BackupTable(replica)
        self._due = asyncio.Event()
        self._pulsed_s = -math.inf
        self.report: RestoreReport | None = None

    def on_heartbeat(self) -> None:
        self._pulsed_s = self._env.now()
        self._due.set()

    async def run(self) -> None:
        prefix = self._table.heartbeat_row
        with suppress(AtollError):
            if self._rows.scan("rows", prefix, prefix_end(prefix), 1):
                self._due.set()
        while True:
            await self._due.wait()
            self._due.clear()
            began_s = self._env.now()
            try:
                if not await self._look():
                    continue
            except AtollError as error:
                log.debug("the closed buckets cannot be listed: %s", error)
            await self._env.sleep(min(LOOK_S, self._env.now() - began_s))
            timer = self._env.call_later(LOOK_S, self._due.set)
            await self._due.wait()
            timer.cancel()

    async def _look(self) -> bool:
        """Return whether the report can change without a further pulse."""
        pulse = await self._table.heartbeat() or RestoreHeartbeat()
        is_recent = self._env.now() - self._pulsed_s < SILENT_S
        closed = await closed_buckets(self._replica)
        if not closed and not await self._is_unfinished():
            self.report = None
            return is_recent
        self.report = RestoreReport(
            closed=len(closed),
            names=closed[:MAX_NAMES],
            percent=pulse.percent,
            runs=pulse.runs and is_recent,
        )
        return True

    async def _is_unfinished(self) -> bool:
        restored = await self._table.restored()
        if restored is None or restored.complete:
            return False
        return restored.is_filling or not (await self._buckets.page("", 1))[0]
