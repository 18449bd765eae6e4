"""Why a backup's claim does not advance, as `status` shows it. Nothing here decides a claim."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from peer.backup.instance import cause_of
from peer.backup.leader.backlog import Backlog, Failure
from peer.backup.leader.comparison import display_name
from peer.backup.worker import GLOBAL_CAUSES
from peer.errors import AtollError, Unavailable
from peer.replication.env import Env

PROBE_AFTER_S: Final = 10.0
"""A failure that nothing has confirmed or ended for this long is put to the test by a write."""
_OUT_OF_ORDER: Final = ("unreachable", "unavailable")


def failure_from_error(env: Env, what: str, error: Exception, before: Failure | None) -> Failure:
    """An unexpected error is also logged. The failure began with the one `before`."""
    known = error if isinstance(error, AtollError) else env.failed(f"a backup's {what}", error)
    cause = "peers" if isinstance(known, Unavailable) and cause_of(known) != "master-key" else cause_of(known)
    return Failure(cause, str(known), before.since_us if before else env.wall_us())


class FailureTracker:
    def __init__(self, env: Env, backlog: Backlog, stored: Sequence[Any]) -> None:
        self._env = env
        self._backlog = backlog
        self.of: dict[str, Failure] = {}
        """For each activity of the leader that is failing now."""
        self.lasting = Failure(*stored) if stored else None
        """The last failure of the target or of a key. It is shown until a write succeeds, also by the next leader."""
        self._lasting_s = env.now()

    def current(self) -> Failure | None:
        failure = next(iter(self.of.values()), None) or self._of_a_key()
        if failure is None or self.lasting is None:
            return failure or self.lasting
        return replace(failure, since_us=min(failure.since_us, self.lasting.since_us))

    def show(self, what: str, cause: str, message: str) -> None:
        before = self.of.get(what)
        self.of[what] = Failure(cause, message, before.since_us if before else self._env.wall_us())

    def failed(self, what: str, error: Exception) -> None:
        failure = self.of[what] = failure_from_error(self._env, what, error, self.of.get(what))
        if failure.cause in GLOBAL_CAUSES:
            self._remember(failure)

    def ended(self, what: str) -> None:
        self.of.pop(what, None)

    def note_keys(self) -> None:
        if (failure := self._of_a_key()) is not None and failure.cause != "paused":
            self._remember(failure)
            self._lasting_s = self._env.now()

    def wrote(self) -> None:
        """The target has taken a file."""
        if self._of_a_key() is None:
            self.lasting = None

    def needs_trial(self) -> bool:
        return self.lasting is not None and self._env.now() - self._lasting_s >= PROBE_AFTER_S

    def stored(self) -> list[Any]:
        """As `Progress.failing`."""
        return [self.lasting.cause, self.lasting.message, self.lasting.since_us] if self.lasting else []

    def _remember(self, failure: Failure) -> None:
        if self.lasting is None:
            self.lasting, self._lasting_s = failure, self._env.now()
        else:
            self.lasting = replace(failure, since_us=min(failure.since_us, self.lasting.since_us))

    def _of_a_key(self) -> Failure | None:
        if (failing := self._backlog.oldest_failure()) is None:
            return None
        order, failure = failing
        if not failure.own or failure.cause == "master-key":
            return failure
        cause = "one-key" if failure.cause in _OUT_OF_ORDER else failure.cause
        return Failure(cause, f"{display_name(order)} is not copied: {failure.message}", failure.since_us)
