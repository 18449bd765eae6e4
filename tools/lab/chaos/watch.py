"""Compares `status` with the disks: it must not report health while an audit of the data directories finds missing
copies."""

import os
import time
from collections.abc import Callable
from contextlib import suppress

from atoll.errors import AtollError
from peer.runtime.recovery.audit import Audit, Lacking, audit
from tools.lab.chaos.load import reporting_crash
from tools.lab.chaos.machines import Machines
from tools.lab.sim.background import Background

EVERY_S = 1.0
POLL_S = 0.1
ALLOWED_S = 15.0
"""How long `status` may report health although copies are missing."""


class Watch(Background):
    """As a context manager, compares `status` with an audit of the disks every second, in a thread. `lies` has at most
    20 messages about copies that were missing for longer than ALLOWED_S while `status` reported health; `longest_s` is
    the longest time for which `status` was wrong in this way, also below that limit."""

    def __init__(self, machines: Machines) -> None:
        """Prepare to watch the cluster of `machines`. The thread starts when the context is entered."""
        self._machines = machines
        self._since: dict[Lacking, float] = {}  # since when each copy has been missing in every audit
        self._healthy_since_s: float | None = None
        super().__init__("chaos auditor")
        self.lies: list[str] = []
        self.audits = 0
        self.longest_s = 0.0

    def _run(self) -> None:
        """Until stopped, compare an audit of the disks with the reported redundancy. AtollError skips a round."""
        with reporting_crash(self.lies, "the auditor"), self._machines.client(patience_s=1.0) as client:
            while not self._stop.wait(EVERY_S):
                with suppress(AtollError):
                    found = audit(self._machines.directories)
                    info = client.cluster()
                    self._compare(found, bool(info.raw.get("redundancy", {}).get("whole")))

    def _compare(self, found: Audit, whole: bool) -> None:
        """Update `audits`, `longest_s` and `lies` from one audit. `whole`: whether `status` reported at that time that
        no copy is missing."""
        now = time.monotonic()
        self.audits += 1
        self._since = {one: self._since.get(one, now) for one in found.lacking}
        self._healthy_since_s = (self._healthy_since_s or now) if whole else None
        if self._healthy_since_s is None or not self._since:
            return
        lied_s = now - max(self._healthy_since_s, min(self._since.values()))
        self.longest_s = max(self.longest_s, lied_s)
        if lied_s > ALLOWED_S * crowding() and len(self.lies) < 20:
            member, key = min(self._since, key=lambda one: self._since[one])
            self.lies.append(
                f"status reports health, but {member} lacks {key.hex()}, and {len(self._since) - 1} more copies are missing"
            )


def crowding() -> float:
    """By how much other work slows the peers down, at least 1. Deadlines are stretched by it, so that a run does not fail
    because the machine is busy."""
    return max(1.0, os.getloadavg()[0] / (os.cpu_count() or 1))


def whole(machines: Machines) -> bool:
    """Ask any one peer, and return whether it reports that the cluster is healthy and every object has all its
    replicas. False if the request fails."""
    with suppress(AtollError), machines.client(patience_s=2.0) as client:
        info = client.cluster()
        return info.verdict == "healthy" and bool(info.raw.get("redundancy", {}).get("whole"))
    return False


def await_whole(machines: Machines, most_s: float) -> float | None:
    """Wait until the cluster is `whole`. Returns the seconds waited; None after `most_s`."""
    return seconds_until(lambda: whole(machines), most_s)


def reasons(machines: Machines) -> str:
    """Why any one peer does not report health."""
    try:
        with machines.client(patience_s=2.0) as client:
            return "; ".join(one["message"] for one in client.cluster().raw["reasons"])
    except AtollError as error:
        return str(error)


def coding_is_done(machines: Machines) -> bool:
    """Whether any one peer reports that nothing is left to code."""
    with machines.client(patience_s=2.0) as client:
        return bool(client.cluster().raw["coding"]["done"])


def scrub(machines: Machines, peer: int, most_s: float) -> float | None:
    """Have a peer that has just started read all that it stores. Returns the seconds it took; None after `most_s`."""
    name, started = machines.places[peer].name, False

    def has_read_all() -> bool:
        nonlocal started
        started = started or not client.command_workers("start", "scrub", node=name)["failed"]
        scrubs = (one for one in client.workers()["workers"] if one["worker"] == "scrub")
        return any(one["node"]["name"] == name and one["detail"]["passes"] for one in scrubs)

    with machines.client(peer) as client:
        return seconds_until(has_read_all, most_s)


def seconds_until(holds: Callable[[], bool], most_s: float) -> float | None:
    """Poll `holds` until it returns True. Returns the seconds waited; None after `most_s`, stretched by
    `crowding`. An AtollError counts as False."""
    began_s = time.monotonic()
    while time.monotonic() - began_s <= most_s * crowding():
        with suppress(AtollError):
            if holds():
                return round(time.monotonic() - began_s, 1)
        time.sleep(POLL_S)
    return None


FETCHING = ("hints", "anti-entropy", "transition", "recovery")
"""The workers that fetch data from other peers."""


def moved_bytes(machines: Machines) -> dict[str, int]:
    """Bytes that each peer's process has received for healing since its start, keyed by the peer's name. Peers that do
    not answer are left out; empty if the request fails. Includes keys and digests, but not what the peer read from its
    own disk."""
    with suppress(AtollError), machines.client(patience_s=2.0) as client:
        received: dict[str, int] = {}
        for one in client.workers().get("workers", ()):
            if one["worker"] not in FETCHING:
                continue
            name = str(one["node"]["name"])
            received[name] = received.get(name, 0) + int(one["bytes"])
        return received
    return {}
