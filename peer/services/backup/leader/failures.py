"""Tracks why a backup is not advancing, so that `atoll backup status` can show it.

Failures come from the leader's activities, such as reading the journals or comparing, and from the keys in its backlog. A
failure of the target or of a key is **persistent**: it is shown until a write succeeds, even by the next leader. Nothing
here decides whether the backup is complete.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from atoll.errors import AtollError, Unavailable
from peer.replication.env import Env
from peer.services.backup.instance import cause_of
from peer.services.backup.leader.backlog import Backlog, Failure
from peer.services.backup.leader.comparison import display_name
from peer.services.backup.target.names import Names
from peer.services.backup.worker import GLOBAL_CAUSES

PROBE_AFTER_S: Final = 10.0
"""If a persistent failure has been neither confirmed nor cleared for this long, the leader tries a test write."""
_OUTAGE_CAUSES: Final = ("unreachable", "unavailable")


def failure_from_error(env: Env, activity: str, error: Exception, previous: Failure | None) -> Failure:
    """The result keeps the start time of `previous`. An unexpected error is also logged."""
    known = error if isinstance(error, AtollError) else env.failed(f"a backup's {activity}", error)
    # A missing master key is also raised as Unavailable, but has its own cause, because waiting for peers will not help.
    cause = "peers" if isinstance(known, Unavailable) and cause_of(known) != "master-key" else cause_of(known)
    return Failure(cause, str(known), previous.since_us if previous else env.wall_us())


class FailureTracker:
    def __init__(self, env: Env, backlog: Backlog, stored: Sequence[Any], names: Names) -> None:
        """`stored` is the previous leader's `to_stored()`."""
        self._env = env
        self._backlog = backlog
        self._names = names
        self.by_activity: dict[str, Failure] = {}
        self.persistent = Failure(*stored) if stored else None
        # The target may have come back while Atoll was stopped, and a single test shows that.
        was_away = self.persistent is not None and self.persistent.cause in ("marker", "no-bucket")
        self._confirmed_s = -math.inf if was_away else env.now()

    def current(self) -> Failure | None:
        """Return the failure to show. It dates from the start of the persistent failure, if that is earlier."""
        failure = next(iter(self.by_activity.values()), None) or self._backlog_failure()
        if failure is None or self.persistent is None:
            return failure or self.persistent
        return replace(failure, since_us=min(failure.since_us, self.persistent.since_us))

    def record(self, activity: str, cause: str, message: str) -> None:
        previous = self.by_activity.get(activity)
        self.by_activity[activity] = Failure(
            cause, message, previous.since_us if previous else self._env.wall_us()
        )

    def record_error(self, activity: str, error: Exception) -> None:
        failure = self.by_activity[activity] = failure_from_error(
            self._env, activity, error, self.by_activity.get(activity)
        )
        if failure.cause in GLOBAL_CAUSES:
            self._make_persistent(failure)

    def clear(self, activity: str) -> None:
        self.by_activity.pop(activity, None)

    def update_from_backlog(self) -> None:
        if (failure := self._backlog_failure()) is not None and failure.cause != "paused":
            self._make_persistent(failure)
            self._confirmed_s = self._env.now()

    def on_write_succeeded(self) -> None:
        if self._backlog_failure() is None:
            self.persistent = None

    def is_probe_due(self) -> bool:
        return self.persistent is not None and self._env.now() - self._confirmed_s >= PROBE_AFTER_S

    def to_stored(self) -> list[Any]:
        return (
            [self.persistent.cause, self.persistent.message, self.persistent.since_us]
            if self.persistent
            else []
        )

    def _make_persistent(self, failure: Failure) -> None:
        if self.persistent is None:
            self.persistent, self._confirmed_s = failure, self._env.now()
        else:
            self.persistent = replace(failure, since_us=min(failure.since_us, self.persistent.since_us))

    def _backlog_failure(self) -> Failure | None:
        """Return the oldest failure in the backlog. If one key is at fault, the message names it."""
        if (failing := self._backlog.oldest_failure()) is None:
            return None
        order, failure = failing
        if not failure.is_key_specific or failure.cause == "master-key":
            return failure
        # Other keys are being copied, so the status must not report an outage of the target.
        cause = "one-key" if failure.cause in _OUTAGE_CAUSES else failure.cause
        return Failure(
            cause, f"{display_name(order, self._names)} is not copied: {failure.message}", failure.since_us
        )
