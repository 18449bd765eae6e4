"""Lets the periodic work of a process share its wake-ups, each of which costs more than most of that work."""

import asyncio
import math
from typing import Final

TICKS_S: Final = (5.0, 1.0, 0.5)
"""Each is a multiple of the next, so that their times coincide."""
EARLY_S: Final = 0.01
"""A timer may fire this much before its tick."""


def until_tick_s(now_s: float, pause_s: float) -> float:
    """Shorten a pause so that it ends on a multiple of the longest tick that fits into it."""
    for tick_s in TICKS_S:
        if tick_s <= pause_s < math.inf:
            return (now_s + pause_s + EARLY_S) // tick_s * tick_s - now_s
    return pause_s


async def sleep_until_tick(pause_s: float) -> None:
    await asyncio.sleep(until_tick_s(asyncio.get_running_loop().time(), pause_s))
