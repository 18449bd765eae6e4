"""Watches this peer's disks and event loop, and announces faults, so that other peers prefer healthy ones.

Each fault is a flag in gossip: `full`, `slow` and `read-only` for the disk, `blocked` for the event loop. Other
peers ask a slow, read-only or blocked peer last, or not at all. If it answers, its answer counts like any other.

The flags `idle` and `waking` are not faults. They let requests wait for a disk that spins up (`peer.replication.spinup`).
"""

import asyncio
import logging
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NoReturn, Protocol

from peer.base.reports.records import Condition, SlowDisk
from peer.base.ticks import sleep_until_tick
from peer.health.status.local.looplag import LoopLag
from peer.storage.monitor import DiskMonitor

log = logging.getLogger("peer.status.vitals")

LOOK_S = 0.5
"""The interval of `Vitals.check`."""
TRY_OUT_S = 2.0
"""How often a slow or read-only disk gets a test write. Without one, an idle peer would not notice that it has recovered."""
AWAKE_S = 0.25
"""An idle disk that still spins completes a test within this time."""

IDLE, WAKING = "idle", "waking"
FULL, SLOW, READ_ONLY, BLOCKED = "full", "slow", "read-only", "blocked"
DEGRADED = frozenset({SLOW, READ_ONLY, BLOCKED})
"""Members with one of these flags are asked after the others. FULL is not one of them: a full peer answers as fast as
before."""


class _Disk:
    """Tests a disk by writing a small file near `path`, while it is slow, read-only or stalled (no operation ends)."""

    def __init__(self, monitor: DiskMonitor, path: Path) -> None:
        self.monitor = monitor
        self.slow: tuple[str, float] | None = None  # the slow operation, and its seconds
        self._path = path
        self._thread = ThreadPoolExecutor(1, "disk-test")  # the shared threads may all hang on this disk
        self._test_write: asyncio.Future[None] | None = None
        self._tested_s = float("-inf")

    def check(self) -> None:
        """Log when the disk becomes slow or recovers, and test a faulty one in a thread. Never waits for the disk."""
        before, self.slow = self.slow, self.monitor.slow()
        if self.slow is not None and before is None:
            log.warning("%s is slow: one %s took %.1f s", self.monitor, *self.slow)
        elif self.slow is None and before is not None:
            log.warning("%s is as fast as before", self.monitor)
        is_faulty = self.slow is not None or self.monitor.read_only or self.monitor.stalled()
        if is_faulty and time.monotonic() - self._tested_s >= TRY_OUT_S:
            self.start_test_write()

    def start_test_write(self) -> asyncio.Future[None]:
        if self._test_write is None or self._test_write.done():
            self._tested_s = time.monotonic()
            loop = asyncio.get_running_loop()
            self._test_write = loop.run_in_executor(self._thread, self.monitor.try_out, self._path)
        return self._test_write


class Listener(Protocol):
    """Its methods are called on the loop's thread when a peer's condition changes."""

    def flags(self, flags: frozenset[str]) -> None: ...

    def writable(self) -> None:
        """The disk is no longer read-only, or no longer full."""

    def standstill(self) -> None:
        """The event loop stood still, and runs again."""


class Vitals:
    """One peer's own condition. It is given the paths of the metadata database (`rows`) and of the chunks (`segments`),
    and has a monitor of the same name for each. Call all methods on the event loop's thread."""

    def __init__(self, rows: Path, segments: Path) -> None:
        """Make one DiskMonitor, or two if the paths are on different file systems. Raises OSError if a directory is
        missing."""
        on_two_disks = rows.parent.stat().st_dev != segments.stat().st_dev
        self.rows = DiskMonitor(place="rows/" if on_two_disks else "")
        self.segments = DiskMonitor(place="segments/") if on_two_disks else self.rows
        self._disks = [_Disk(self.rows, rows)]
        if on_two_disks:
            self._disks.append(_Disk(self.segments, segments))
        self.rows.on_wanted.append(self.wake)
        self.lag = LoopLag(self._stood_still)
        self.listeners: list[Listener] = []
        self._flags: frozenset[str] = frozenset()
        self.failing = asyncio.Event()
        """Set while a disk is read-only or silent, as of the last `check`."""

    @property
    def flags(self) -> frozenset[str]:
        """The gossip flags that this peer has set now, including those that other modules set through `flag`."""
        return self._flags

    @property
    def silent_s(self) -> float:
        """For how long one of the disks has not answered; 0 while they do."""
        return max(self.rows.silent(), self.segments.silent())

    def flag(self, states: Iterable[tuple[str, bool]]) -> None:
        """Set or clear flags, given as pairs (flag, whether it is set), and notify the listeners if any has changed. If
        READ_ONLY or FULL is cleared, their `writable` is called first."""
        flags = set(self._flags)
        for name, raised in states:
            (flags.add if raised else flags.discard)(name)
        if flags != self._flags:
            before, self._flags = self._flags, frozenset(flags)
            for listener in self.listeners:
                if (before - flags) & {READ_ONLY, FULL}:
                    listener.writable()
                listener.flags(self._flags)

    def _stood_still(self, _: object) -> None:
        for listener in self.listeners:
            listener.standstill()

    def wake(self) -> dict[DiskMonitor, asyncio.Future[None]]:
        """Start a test write on each idle disk, and return the futures of these writes."""
        return {disk.monitor: disk.start_test_write() for disk in self._disks if disk.monitor.may_sleep()}

    async def is_waking(self, spin: bool) -> bool:
        """Whether a disk is spinning up. With `spin`, idle disks first get a test write, and a slow one means yes."""
        writes = self.wake() if spin else {}
        if writes:
            await asyncio.wait(writes.values(), timeout=AWAKE_S)
        self.check()
        is_pending = any(not write.done() and monitor.may_sleep() for monitor, write in writes.items())
        return is_pending or WAKING in self._flags

    async def watch(self) -> NoReturn:
        """Run the loop's watchdog (`lag`), and `check` every LOOK_S, until cancelled. It does not wait for the disk, so
        a disk that hangs is reported, too."""
        self.lag.start(asyncio.get_running_loop())
        try:
            while True:
                self.check()
                await sleep_until_tick(LOOK_S)
        finally:
            self.lag.stop()

    def check(self) -> None:
        """Update all flags of the disks and the loop, except FULL, which its own check sets through `flag`."""
        for disk in self._disks:
            disk.check()
        states = {
            SLOW: any(disk.slow is not None for disk in self._disks),
            READ_ONLY: self._read_only() != "",
            BLOCKED: self.lag.recent() is not None,
            IDLE: any(disk.monitor.may_sleep() for disk in self._disks),
            WAKING: any(disk.monitor.waking() for disk in self._disks),
        }
        if states[READ_ONLY] or self.silent_s:
            self.failing.set()
        else:
            self.failing.clear()
        self.flag(states.items())

    def _read_only(self) -> str:
        """Why disks are read-only, joined by "; "; "" if none is. A full disk does not count."""
        monitors = [disk.monitor for disk in self._disks if disk.monitor.read_only]
        return "; ".join(
            f"{monitor.place}: {monitor.read_only}" if monitor.place else monitor.read_only
            for monitor in monitors
        )

    def _slow(self) -> SlowDisk | None:
        """The slowest recent operation of the slowest disk, and for how long that disk has hung (`DiskMonitor.silent`),
        if it does; None if no disk is slow."""
        slow = [(*disk.slow, disk.monitor) for disk in self._disks if disk.slow is not None]
        if not slow:
            return None
        operation, took_s, monitor = max(slow, key=lambda entry: entry[1])
        report: SlowDisk = {"operation": operation, "took_s": round(took_s, 1), "disk": monitor.place}
        if silent_s := monitor.silent():
            report["silent_s"] = round(silent_s, 1)
        return report

    def info(self) -> Condition:
        synced = [took_s for disk in self._disks if (took_s := disk.monitor.sync_s()) is not None]
        return {
            "slow": self._slow(),
            "read_only": self._read_only(),
            "blocked": self.lag.info(),
            "standstills": self.lag.count,
            "longest_standstill_s": round(self.lag.longest_s, 1),
            "sync_s": round(max(synced), 6) if synced else None,
        }
