"""Marks at the target when the backup was interrupted or behind, before a claim passes over that time.

A claim says that the target has every key as it was then, or later. So it does not vouch for the times before it.
"""

from __future__ import annotations

from typing import Final

from peer.backup.instance import BackupInstance
from peer.backup.leader.claims import ClaimTracker
from peer.backup.target.interruptions import Interruption
from peer.backup.target.marks import read_claimed_us
from peer.base.times import SECOND_US

BEHIND_US: Final = 120 * SECOND_US
"""A shorter lag is usual, as a key may rest between two copies."""


class Interruptions:
    def __init__(self, target: BackupInstance, claims: ClaimTracker, guard_s: float) -> None:
        self.has_stopped = False
        """Set by the driver while the backup fails, is held or is paused."""
        self._target = target
        self._claims = claims
        self._guard_s = guard_s
        self._marked_us = 0
        self._claimed_in = 1

    async def mark(self, open_round: int | None) -> None:
        """Call it before KeysCopied."""
        claims, store = self._claims, self._target.store
        if not (rounds := claims.claimable(open_round)):
            return
        before_us = claims.claimable(None)[-1].time_us
        # A target that went back has lost claims and marks, too.
        after_us = 0 if claims.mending else max(claims.announced_us, self._marked_us - 1)
        is_behind = before_us - after_us > BEHIND_US and claims.schedule.copied_round >= self._claimed_in
        if self.has_stopped or is_behind or not claims.complete_us:
            await self._target.require_writable(self._guard_s)
            after_us = max(after_us, await read_claimed_us(store, before_us))
            if 0 < after_us < before_us - 1:
                await store.put(Interruption(after_us, before_us).name, b"")
            self._marked_us, self.has_stopped = before_us, False
        self._claimed_in = rounds[-1].number
