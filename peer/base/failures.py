"""Counts and logs unexpected errors. Every handler of a running peer that catches all exceptions reports them here.

Errors are counted by **place**: the type of the error, and the innermost line of this project in its traceback. The first
error at a place is logged with its traceback. Later ones are logged as a count, once a minute at most.

An error is a **fault** of this software unless Atoll raised it on purpose (AtollError) or the system did (OSError). A peer
reports the places of its latest faults to the other peers, for the health code `software_failing`.
"""

import asyncio
import logging
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from atoll.errors import AtollError, ProtocolError

PLACES_MOST = 64
AGAIN_S = 60.0
"""Shortest time between two log lines about one place."""
REPORTED_S = 300.0
"""A place is reported until there was no fault for this long."""
REPORTED_MOST = 8
PACKAGES = ("peer", "ring", "gossip")
_OUTSIDE = (AtollError, OSError)

if TYPE_CHECKING:
    from peer.base.reports.report import SoftwareFailure

log = logging.getLogger("atoll.failures")


Key = tuple[str, str]
"""The type of an error and its place as file:line; for refused messages the sender and the operation."""


@dataclass(slots=True)
class _Place:
    fault: bool
    count: int
    since_us: int
    last_s: float
    logged_s: float


class Failures:
    """The unexpected errors of one process. Thread-safe. `faults` counts those that are neither AtollError nor OSError,
    and so are faults of this software."""

    def __init__(self) -> None:
        """Begin with no errors counted."""
        self.faults = 0
        self._places: dict[Key, _Place] = {}
        self._refusals: dict[Key, _Place] = {}
        self._lock = threading.Lock()

    def caught(self, what: str, error: BaseException, *, fault: bool = False) -> None:
        """Count an unexpected error, and log it unless its place (its type, and its line in this project) was logged
        within the last AGAIN_S. `what` says in words what failed. `fault`: it is one whatever its type."""
        name, where = type(error).__name__, line_of(error)
        fault = fault or not isinstance(error, _OUTSIDE)
        times = self._count(self._places, (name, where), fault)
        if times == 1:
            log.error("%s (%s at %s)", what, name, where, exc_info=error)
        elif times:
            log.error("%s (%s at %s, %d times so far): %s", what, name, where, times, error)

    def refused(self, sender: str, error: ProtocolError) -> None:
        """Count a malformed message of another peer, and log it, once a minute at most for each sender and operation.
        `sender` is "" if it is not known."""
        if times := self.count_refusal(sender, str(error).partition(":")[0]):
            log.warning("a message from %s is refused (%d so far): %s", sender or "a stranger", times, error)

    def count_refusal(self, sender: str, kind: str) -> int:
        """Count a refusal. Returns the count for this sender and kind if it should be logged now, else 0."""
        return self._count(self._refusals, (sender, kind), False)

    def _count(self, places: dict[Key, _Place], key: Key, fault: bool) -> int:
        """Count one error in `places[key]`, and with `fault` also in `faults`. Returns the place's count if the error
        should be logged now, else 0.

        A place is logged at its first error, then once a minute at most. Beyond PLACES_MOST places, the one whose last
        error is the oldest is forgotten.
        """
        now = time.monotonic()
        with self._lock:
            place = places.pop(key, None) or _Place(fault, 0, time.time_ns() // 1000, now, now - AGAIN_S)
            if len(places) >= PLACES_MOST:
                del places[next(iter(places))]  # the place whose last error is the oldest
            places[key] = place
            place.count += 1
            place.last_s = now
            self.faults += fault
            if now - place.logged_s < AGAIN_S:
                return 0
            place.logged_s = now
            return place.count

    def latest(self) -> list[SoftwareFailure]:
        """At most REPORTED_MOST places with a fault within the last REPORTED_S, the newest first."""
        now = time.monotonic()
        with self._lock:
            latest: list[SoftwareFailure] = [
                {
                    "at": where,
                    "error": name,
                    "count": place.count,
                    "since_us": place.since_us,
                    "ago_s": round(now - place.last_s, 1),
                }
                for (name, where), place in reversed(self._places.items())
                if place.fault and now - place.last_s < REPORTED_S
            ]
        return latest[:REPORTED_MOST]

    def on_loop(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The event loop's exception handler: passes errors of callbacks, and of tasks that were not awaited, to
        `caught`. A report without an exception goes to the loop's default handler."""
        error = context.get("exception")
        if error is None:
            return loop.default_exception_handler(context)
        task = context.get("future") or context.get("task")
        name = f" ({task.get_name()})" if isinstance(task, asyncio.Task) else ""
        return self.caught(f"{context['message']}{name}", error)


def in_short(error: BaseException) -> str:
    """An error as "KeyError at peer/x.py:12", without its text, for messages to clients and peers."""
    return f"{type(error).__name__} at {line_of(error)}"


def line_of(error: BaseException) -> str:
    """file:line of the innermost frame of PACKAGES in the error's traceback, else of the innermost frame of all;
    "nowhere" without a traceback."""
    found, ours, trace = "nowhere", False, error.__traceback__
    while trace is not None:
        module = str(trace.tb_frame.f_globals.get("__name__", "?"))
        mine = module.partition(".")[0] in PACKAGES
        if mine or not ours:
            found, ours = f"{module.replace('.', '/')}.py:{trace.tb_lineno}", mine
        trace = trace.tb_next
    return found


FAILURES = Failures()
"""The unexpected errors of this process."""
caught = FAILURES.caught
