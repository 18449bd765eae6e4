"""Records in the backup the time spans during which it was interrupted or far behind.

A claim, the statement that the backup is complete up to time T, promises each key as it was at T or later. It promises
nothing about earlier times. So before a claim skips over an interruption, the leader writes a marker file for that span.
A restore to a time within the span then warns that changes may be missing.
"""

from __future__ import annotations

from typing import Final

from peer.backup.instance import BackupInstance
from peer.backup.leader.claims import ClaimTracker
from peer.backup.target.interruptions import Interruption
from peer.backup.target.marks import read_claimed_us
from peer.base.times import SECOND_US

MAX_NORMAL_LAG_US: Final = 120 * SECOND_US
"""Some lag is normal, because a key that changes often has a cooldown between two copies."""


class InterruptionRecorder:
    def __init__(self, target: BackupInstance, claims: ClaimTracker, guard_s: float) -> None:
        self.was_interrupted = False
        """The leader sets this while the backup fails, is paused, or waits for an operator's confirmation."""
        self._target = target
        self._claims = claims
        self._guard_s = guard_s
        self._recorded_until_us = 0
        self._last_claimed_round = 1

    async def record_before_claim(self, open_round: int | None) -> None:
        """Write a marker if the time since the last claim needs one.

        `open_round` is the first of the leader's rounds (passes over the changes) that still has uncopied keys."""
        claims, store = self._claims, self._target.store
        if not (finished := claims.claimable(open_round)):
            return
        end_us = claims.claimable(None)[-1].time_us  # the newest round, finished or not
        # A target that has lost files may have lost claims and markers too. Then only the claim read below counts.
        start_us = 0 if claims.is_repairing else max(claims.announced_us, self._recorded_until_us - 1)
        # A long span is harmless if nothing was copied in it.
        is_behind = (
            end_us - start_us > MAX_NORMAL_LAG_US and claims.schedule.copied_round >= self._last_claimed_round
        )
        if self.was_interrupted or is_behind or not claims.complete_us:
            await self._target.require_writable(self._guard_s)
            start_us = max(start_us, await read_claimed_us(store, end_us))
            if 0 < start_us < end_us - 1:  # the span excludes both ends; before the first claim there is none
                await store.put(Interruption(start_us, end_us).name, b"")
            self._recorded_until_us, self.was_interrupted = end_us, False
        self._last_claimed_round = finished[-1].number
