"""Retries the failed work of a backup's leader, with pauses that grow, and that a waiting user can cut short."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from typing import Final

from atoll.base.backoff import Backoff
from peer.replication.env import Env
from peer.services.backup.leader.backlog import Backlog
from peer.services.backup.leader.failures import FailureTracker
from peer.services.backup.leader.register import LeadershipLost
from peer.services.backup.options import Options

log = logging.getLogger("peer.backup.leader.driver")  # the name appears in logs, so it must not change

MIN_FORCED_RETRY_INTERVAL_S: Final = 5.0


class Retries:
    def __init__(
        self, env: Env, options: Options, backup_name: str, failures: FailureTracker, backlog: Backlog
    ) -> None:
        self._env = env
        self._options = options
        self._backup_name = backup_name
        self._failures = failures
        self._backlog = backlog
        self._backoffs: list[asyncio.Event] = []
        self._forced_retry_s = -math.inf

    async def repeat(
        self, activity: str, step: Callable[[], Awaitable[None]], wake: asyncio.Event | None
    ) -> None:
        """Run `step` again and again, until another peer becomes the leader. Its errors are recorded under `activity`.

        After a success, the next run waits until `wake` is set. Without `wake`, the step runs periodically, and not even
        a backoff is longer than the period."""
        period_s = self._options.round_s
        backoff_s = 0.0
        max_backoff_s = period_s if wake is None else self._options.max_retry_s
        while True:
            try:
                await step()
            except LeadershipLost:
                return
            except Exception as error:  # noqa: BLE001 - background work must outlive any error (WORK-2)
                self._failures.record_error(activity, error)
                log.debug("backup %s: %s", self._backup_name, error)
                backoff_s = await self.back_off(backoff_s, max_backoff_s)
                continue
            self._failures.clear(activity)
            backoff_s = 0.0
            if wake is None:
                # The pause may be shortened, to share a wake-up with other periodic work.
                await self._env.sleep(self._env.until_tick_s(period_s))
            else:
                await wake.wait()
                wake.clear()

    async def back_off(self, previous_s: float, max_s: float) -> float:
        """Sleep for longer than last time, unless `retry_now` interrupts. Return the planned length."""
        backoff_s = Backoff(self._options.retry_s, max_s).after(previous_s)
        ended = asyncio.Event()
        timer = self._env.call_later(backoff_s, ended.set)
        self._backoffs.append(ended)
        try:
            await ended.wait()
        finally:
            timer.cancel()
            self._backoffs.remove(ended)
        return backoff_s

    def retry_now(self) -> None:
        """End all backoffs, because a user is waiting, and may just have plugged the backup's disk in."""
        if self._env.now() - self._forced_retry_s >= MIN_FORCED_RETRY_INTERVAL_S:
            self._forced_retry_s = self._env.now()
            self._backlog.retry_now()
            for ended in self._backoffs:
                ended.set()
