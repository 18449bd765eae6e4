"""Writes claims to the target, and notices a target that is gone or has gone back to an earlier state."""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from peer.backup.instance import BackupInstance, cause_of
from peer.backup.leader import events
from peer.backup.leader.claim_schedule import CLAIM_INTERVAL_S
from peer.backup.leader.rollback_witnesses import NEWEST, WitnessSet, file_exists
from peer.backup.options import Options
from peer.backup.target import marks
from peer.errors import AtollError
from peer.replication.replica import Replica

log = logging.getLogger("peer.backup.leader.watch")

IDLE_LOOKS: Final = 3
"""An idle leader looks for its witnesses once in so many `marker_poll_s`."""
_GONE: Final = ("marker", "writer", "newer", "no-bucket")


class TargetMonitor:
    def __init__(
        self, replica: Replica, options: Options, target: BackupInstance, witnesses: Sequence[str],
        tell: Callable[[events.Event], Awaitable[None]],
    ) -> None:  # fmt: skip
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        self._tell = tell
        self.witnesses = WitnessSet(witnesses)
        self._witnessed_s, self._new_witness_s = -math.inf, math.inf
        """When the witnesses were last looked for, and when the first one since was noted."""

    def note(self, names: Sequence[str]) -> None:
        """These files were just written."""
        for name in names:
            self.witnesses.note(name, self._env.now())
            self._new_witness_s = min(self._new_witness_s, self._env.now())

    async def write_claim(
        self, time_us: int, left_out: Sequence[str], cover: marks.Cover | None = None
    ) -> bool:
        """Return False if the target has gone back."""
        target = self._target
        await target.require_writable(self._options.guard_s)
        if not await self.has_witnesses():
            return False
        earlier = self.witnesses.names()
        await target.lineage.advance(time_us)
        name = await marks.write_claim(target.store, time_us, target.backup.buckets, left_out, cover)
        if not await self.has_witnesses():  # it went back just now, and may have got the claim afterwards
            with suppress(AtollError):
                await target.store.delete(name)
            return False
        self.witnesses.forget(earlier)
        self.witnesses.note(name, self._env.now())
        return True

    async def look(self, failing_by: str) -> None:
        """Look at the target now and then, also while no claim is written. `failing_by`: the cause that is shown."""
        options = self._options
        await self._guard(options.guard_s if failing_by in _GONE else options.marker_poll_s)
        # New witnesses are left to the next claim, unless that is overdue.
        due_s = min(
            self._new_witness_s + 1.25 * CLAIM_INTERVAL_S,
            self._witnessed_s + IDLE_LOOKS * options.marker_poll_s,
        )
        if self._env.now() >= due_s:
            has_copied = self._new_witness_s < math.inf
            await self.has_witnesses()
            if has_copied:
                await self._target.lineage.advance()

    async def _guard(self, within_s: float) -> None:
        try:
            await self._target.require_writable(within_s)
        except AtollError as error:
            if cause_of(error) in _GONE:
                await self._tell(events.TargetGone())
            raise

    async def has_witnesses(self) -> bool:
        """WITNESS-1."""
        names, lost = self.witnesses.names(), list[str]()
        new_s, self._new_witness_s = self._new_witness_s, math.inf

        async def look_for(name: str) -> None:
            if not await file_exists(self._target.store, name):
                lost.append(name)

        try:
            await self._replica.throttle.each(names, look_for, NEWEST, rests=False)
            if lost:
                await self._guard(0)  # it may only be unplugged
        except AtollError:
            self._new_witness_s = min(self._new_witness_s, new_s)
            raise
        self._witnessed_s = self._env.now()
        self.witnesses.forget(self.witnesses.names() if lost else names[:-NEWEST])
        if lost:
            log.warning(
                "backup %s: its target has lost %r, and may have gone back to an earlier state",
                self._target.backup.name, min(lost),
            )  # fmt: skip
            await self._tell(events.TargetRolledBack())
        return not lost
