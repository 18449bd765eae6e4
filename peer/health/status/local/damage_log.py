"""Remembers when this peer found damaged data on its disk, so that status can warn of an unreliable disk.

Repair fixes each case within seconds, so without this log nobody would notice that damage keeps recurring. The
peer's journal (`timeline.reporter`) watches the counters of damage, and calls `note` when one has grown.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError
from peer.base.jobs.env import Env
from peer.base.jobs.workers import Notes

KEY: Final = b"damage/found"
RECURRING_COUNT: Final = 3
"""This many findings within WINDOW_DAYS make a disk unreliable."""
WINDOW_DAYS: Final = 90
"""Long enough for three scrubs."""
MIN_GAP_S: Final = 60
"""Findings that are closer together count as one."""


def with_finding(found_s: Sequence[int], now_s: int) -> list[int]:
    """Add a finding, and keep the last RECURRING_COUNT. Times in the future, left by a wrong clock, are dropped."""
    past = [at_s for at_s in found_s if at_s <= now_s]
    return past if past and now_s - past[-1] < MIN_GAP_S else [*past, now_s][-RECURRING_COUNT:]


def recurs(found_s: Sequence[int], now_s: int) -> bool:
    return sum(0 <= now_s - at_s < WINDOW_DAYS * 86_400 for at_s in found_s) >= RECURRING_COUNT


class DamageLog:
    def __init__(self, env: Env, notes: Notes) -> None:
        self._env, self._notes = env, notes
        self.found_s: list[int] = list(notes.load(KEY, ()))

    def note(self) -> None:
        """Record a finding now. That follows a read within seconds, so the write wakes no disk from standby."""
        before, self.found_s = self.found_s, with_finding(self.found_s, self._env.wall_us() // 1_000_000)
        if self.found_s != before:
            self._env.spawn(self._store(), "record of damage")

    async def _store(self) -> None:
        with suppress(AtollError):  # the disk may be full or failing
            await self._notes.keep(KEY, self.found_s)
