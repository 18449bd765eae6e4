"""Reports to the cluster's status which buckets are closed to clients for a restore, and whether that restore still runs.

The restore command writes a heartbeat row every few seconds, and the peers that own that row produce the report. Each times
the heartbeats by its own monotonic clock, so no wall clock is involved. A cluster that never had a restore does not poll.
"""

import asyncio
import logging
import math
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError
from peer.base.reports.backups import RestoreReport
from peer.objects.buckets import Buckets
from peer.replication.env import RowStore
from peer.replication.keys import prefix_end
from peer.replication.replica import Replica
from peer.services.backup.catalog.buckets import closed_buckets
from peer.services.backup.records import BackupTable, RestoreHeartbeat

log = logging.getLogger("peer.backup.restore.watch")  # the name appears in logs, so it must not change

HEARTBEAT_TIMEOUT_S: Final = 60.0
POLL_INTERVAL_S: Final = 5.0
MAX_NAMES: Final = 20


class RestoreMonitor:
    def __init__(self, replica: Replica, rows: RowStore, buckets: Buckets) -> None:
        self._replica, self._env = replica, replica.env
        self._rows = rows
        self._buckets = buckets
        self._table = BackupTable(replica)
        self._refresh_due = asyncio.Event()
        self._last_heartbeat_s = -math.inf
        self.report: RestoreReport | None = None

    def on_heartbeat(self) -> None:
        """Called when this peer commits the heartbeat row."""
        self._last_heartbeat_s = self._env.now()
        self._refresh_due.set()

    async def run(self) -> None:
        """Refresh the report after each heartbeat, and periodically while it can still change."""
        prefix = self._table.heartbeat_row
        with suppress(AtollError):
            if self._rows.scan("rows", prefix, prefix_end(prefix), 1):
                # A restore began before this peer started.
                self._refresh_due.set()
        while True:
            await self._refresh_due.wait()
            self._refresh_due.clear()
            began_s = self._env.now()
            try:
                if not await self._refresh():
                    continue
            except AtollError as error:
                log.debug("the closed buckets cannot be listed: %s", error)
            # Rest for as long as the refresh took, so that frequent heartbeats cannot keep this task busy.
            await self._env.sleep(min(POLL_INTERVAL_S, self._env.now() - began_s))
            timer = self._env.call_later(POLL_INTERVAL_S, self._refresh_due.set)
            await self._refresh_due.wait()
            timer.cancel()

    async def _refresh(self) -> bool:
        """Return whether the report can change without another heartbeat."""
        heartbeat = await self._table.heartbeat() or RestoreHeartbeat()
        is_recent = self._env.now() - self._last_heartbeat_s < HEARTBEAT_TIMEOUT_S
        closed = await closed_buckets(self._replica)
        if not closed and not await self._is_full_restore_unfinished():
            self.report = None
            return is_recent
        self.report = RestoreReport(
            closed=len(closed),
            names=closed[:MAX_NAMES],
            percent=heartbeat.percent,
            runs=heartbeat.runs and is_recent,
        )
        return True

    async def _is_full_restore_unfinished(self) -> bool:
        """Whether a restore of the whole backup is still filling the buckets, or has not created any yet."""
        restored = await self._table.restored()
        if restored is None or restored.complete:
            return False
        return restored.is_filling or not (await self._buckets.page("", 1))[0]
