"""Waiting for a condition that a test needs, on an event loop or without one."""

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tests.support.effort import few

POLL_S, POLL_MOST_S = 0.02, 0.25
MAX_PAUSE_S = few(1, 0)  # at their full sizes, tests measure how long they wait
DEADLINE_S = 180.0
"""On a very busy machine, three peers have taken most of a minute to start."""
"""For conditions that an idle machine fulfils within a second. It is long, so that no test fails on a busy one."""


async def until(holds: Callable[[], object], deadline_s: float = DEADLINE_S) -> None:
    """Wait until `holds()`, in the time of the running loop, which may be virtual. Raise AssertionError at the deadline."""
    now = asyncio.get_running_loop().time
    end_s = now() + deadline_s
    while not holds():
        assert now() < end_s, f"it did not happen within {deadline_s:g} s"
        await asyncio.sleep(0.005)


def wait_until(
    holds: Callable[[], object], what: str = "it did not happen", deadline_s: float = DEADLINE_S
) -> None:
    """Wait until `holds()`, without an event loop. Raise AssertionError with `what` at the deadline."""
    began_s = checked_s = time.monotonic()
    while not holds():
        assert time.monotonic() < began_s + deadline_s, f"not within {deadline_s:g} s: {what}"
        pause(began_s, time.monotonic() - checked_s)
        checked_s = time.monotonic()


def pause(began_s: float, check_s: float = 0.0) -> None:
    """Sleep before the next check of a condition that a test has waited for since `began_s`: a tenth of that time, so that
    the checks use little CPU time. After a check that took long, such as one of a cluster's health, up to a third."""
    waited_s = time.monotonic() - began_s
    time.sleep(max(POLL_S, min(waited_s / 10, POLL_MOST_S), min(waited_s / 3, 50 * check_s, MAX_PAUSE_S)))


def wait_until_session_ends(session: int) -> None:
    """Wait for the peers of a killed supervisor, which hold their ports and locks for a moment longer than it."""
    wait_until(lambda: not _runs_in(session), f"the processes of session {session} have ended")


def _runs_in(session: int) -> bool:
    """A process that shows as a zombie keeps its files until its last thread has ended."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if os.getsid(int(pid)) == session:
                fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
                if fields[0] not in "ZX" or int(fields[17]) > 1:
                    return True
    return False
