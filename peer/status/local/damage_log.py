"""Remembers when this peer has found damage on its disk. Repair hides each case within seconds, but not their number."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from peer.errors import AtollError
from peer.jobs.env import Env
from peer.jobs.workers import Notes

KEY: Final = b"damage/found"
RECURRING_COUNT: Final = 3
WINDOW_DAYS: Final = 90
"""Long enough for three scrubs."""
MIN_GAP_S: Final = 60
"""Findings that are closer together count as one."""


def with_finding(found_s: Sequence[int], now_s: int) -> list[int]:
    """The last RECURRING_COUNT findings. Those in the future, left by a wrong clock, are dropped."""
    past = [at_s for at_s in found_s if at_s <= now_s]
    return past if past and now_s - past[-1] < MIN_GAP_S else [*past, now_s][-RECURRING_COUNT:]


def recurs(found_s: Sequence[int], now_s: int) -> bool:
    return sum(0 <= now_s - at_s < WINDOW_DAYS * 86_400 for at_s in found_s) >= RECURRING_COUNT


class DamageLog:
    def __init__(self, env: Env, notes: Notes) -> None:
        self._env, self._notes = env, notes
        self.found_s: list[int] = list(notes.load(KEY, ()))

    def note(self) -> None:
        """Damage was found just now, so the disk is awake."""
        before, self.found_s = self.found_s, with_finding(self.found_s, self._env.wall_us() // 1_000_000)
        if self.found_s != before:
            self._env.spawn(self._store(), "record of damage")

    async def _store(self) -> None:
        with suppress(AtollError):  # the disk may be full or failing
            await self._notes.keep(KEY, self.found_s)
