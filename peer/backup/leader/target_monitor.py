"""Detects that a backup's target (its storage) has disappeared or was rolled back, and writes claims only if it has not.

A claim is the statement that the backup is complete up to a time. A rollback, such as a restored disk snapshot, would make
it false. So the leader keeps a sample of recently written files, the witnesses, and checks that they exist (WITNESS-1).
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from peer.backup.instance import BackupInstance, cause_of
from peer.backup.leader import events
from peer.backup.leader.claim_schedule import CLAIM_INTERVAL_S
from peer.backup.leader.rollback_witnesses import NEWEST_KEPT, WitnessSet, file_exists
from peer.backup.options import Options
from peer.backup.target import marks
from peer.errors import AtollError
from peer.replication.replica import Replica

log = logging.getLogger("peer.backup.leader.watch")  # the name appears in logs, so it must not change

IDLE_POLLS_PER_WITNESS_CHECK: Final = 3
_TARGET_GONE_CAUSES: Final = ("marker", "writer", "newer", "no-bucket")
"""The backup's marker file is missing or foreign, another cluster writes the target, or its S3 bucket does not exist."""


class TargetMonitor:
    def __init__(
        self,
        replica: Replica,
        options: Options,
        target: BackupInstance,
        witnesses: Sequence[str],
        dispatch: Callable[[events.Event], Awaitable[None]],
    ) -> None:
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        self._dispatch = dispatch
        self.witnesses = WitnessSet(witnesses)
        self._last_check_s, self._first_unchecked_s = -math.inf, math.inf
        """When the witnesses were last checked, and when the first one since then was added."""

    def add_witnesses(self, names: Sequence[str]) -> None:
        for name in names:
            self.witnesses.add(name, self._env.now())
            self._first_unchecked_s = min(self._first_unchecked_s, self._env.now())

    async def write_claim(
        self, time_us: int, left_out: Sequence[str], cover: marks.Cover | None = None
    ) -> bool:
        """Return False if the target was rolled back. Otherwise the claim's file replaces the earlier witnesses."""
        target = self._target
        await target.require_writable(self._options.guard_s)
        if not await self.check_witnesses():
            return False
        earlier_witnesses = self.witnesses.names()
        await target.lineage.advance(time_us)  # writes the claim's serial number (LINEAGE-1)
        claim_file = await marks.write_claim(target.store, time_us, target.backup.buckets, left_out, cover)
        if not await self.check_witnesses():
            # Rolled back just now, and the claim may have arrived after that.
            with suppress(AtollError):
                await target.store.delete(claim_file)
            return False
        self.witnesses.forget(earlier_witnesses)
        self.witnesses.add(claim_file, self._env.now())
        return True

    async def poll(self, failure_cause: str) -> None:
        """Check the target if that is due, even while no claims are written. `failure_cause` is "" if nothing fails."""
        options = self._options
        # A target that is gone is checked more often, so that its return is noticed soon.
        await self._check_ownership(
            options.guard_s if failure_cause in _TARGET_GONE_CAUSES else options.marker_poll_s
        )
        # The next claim will check new witnesses anyway, so they are checked here only if it is overdue.
        due_s = min(
            self._first_unchecked_s + 1.25 * CLAIM_INTERVAL_S,
            self._last_check_s + IDLE_POLLS_PER_WITNESS_CHECK * options.marker_poll_s,
        )
        if self._env.now() >= due_s:
            has_copied = self._first_unchecked_s < math.inf
            await self.check_witnesses()
            if has_copied:  # a new serial number lets an older clone of this cluster notice these files
                await self._target.lineage.advance()

    async def _check_ownership(self, max_age_s: float) -> None:
        """Raise unless the target is present and ours to write. A result of up to `max_age_s` ago is reused."""
        try:
            await self._target.require_writable(max_age_s)
        except AtollError as error:
            if cause_of(error) in _TARGET_GONE_CAUSES:
                await self._dispatch(events.TargetGone())
            raise

    async def check_witnesses(self) -> bool:
        """Return whether all witnesses exist. If not, report a rollback."""
        names, missing = self.witnesses.names(), list[str]()
        first_unchecked_s, self._first_unchecked_s = self._first_unchecked_s, math.inf

        async def check(name: str) -> None:
            if not await file_exists(self._target.store, name):
                missing.append(name)

        try:
            await self._replica.throttle.each(names, check, NEWEST_KEPT, rests=False)
            if missing:
                await self._check_ownership(0)  # the disk may only be unplugged
        except AtollError:
            self._first_unchecked_s = min(self._first_unchecked_s, first_unchecked_s)
            raise
        self._last_check_s = self._env.now()
        # After a successful check, the newest witnesses vouch for the older ones.
        self.witnesses.forget(self.witnesses.names() if missing else names[:-NEWEST_KEPT])
        if missing:
            log.warning(
                "backup %s: its target has lost %r, and may have gone back to an earlier state",
                self._target.backup.name,
                min(missing),
            )
            await self._dispatch(events.TargetRolledBack())
        return not missing
