"""Keeps the plan of `atoll serve` up to date: which of the machine's data directories get a peer process, and why not.

Every scan and every write is a job, so a disk that hangs delays the others only until a deadline. A job's `value` is its
result, or None while it has none.
"""

import logging
import signal
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from pathlib import Path

from atoll.errors import AtollError, Invalid
from peer.base.machine import SLOTS
from peer.base.memory import Budget, memory_bytes
from peer.base.reports.report import UnusedDatabase
from peer.runtime.machine import disks
from peer.runtime.machine.children import Child, Children
from peer.runtime.machine.database_moves import outside, why_outside
from peer.runtime.machine.disks import DiskPlan, DiskScan, MachinePlan
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.machine.unused_databases import find_unused

log = logging.getLogger("atoll.serve")

RESCAN_INTERVAL_S = 3.0


class Planner:
    """`wait_for_jobs` blocks until the given jobs have ended, or until a deadline."""

    plan: MachinePlan

    def __init__(
        self,
        config: MachineConfig,
        identity: NetworkIdentity,
        children: Children,
        wait_for_jobs: Callable[[Sequence[Child]], None],
    ) -> None:
        self.identity = identity
        self.scans: dict[Path, DiskScan | None] = {}
        """None for a directory whose scan did not end in time."""
        self.failed: dict[Path, DiskScan] = {}
        """When a peer ends with an I/O error, the supervisor stores here the scan from which it was started. The plan
        then gives that directory no peer until its disk is mounted again, or the operator approves."""
        self._children, self._wait_for_jobs = children, wait_for_jobs
        self._scan_jobs: dict[Path, Child] = {}
        self._write_jobs: dict[Path, Child] = {}
        self._previous_plan: MachinePlan | None = None  # the same as `plan`, but None until the first is made
        self._overdue_jobs: set[Child] = set()
        self._last_scan_s = 0.0
        self._logged_warnings: set[str] = set()
        self._search: tuple[MachinePlan, Child] | None = None
        self.replan(config, running=(), starting=())

    def replan(self, config: MachineConfig, running: Collection[Path], starting: Collection[Path]) -> None:
        """Scan the directories, and make a new plan. If that raises, the old plan stays.

        `running` are the directories that have a peer process. `starting` are those that a starting peer, or the process
        that adds new disks, is about to lock. They are not scanned, because a scan takes the same lock for a moment.
        """
        if len(config.paths) > SLOTS:
            raise Invalid(f"{len(config.paths)} directories are given; a machine can have {SLOTS}")
        paths = [path for path in config.paths if path not in starting]
        self._start_scans(config, paths)
        # A scan that missed the previous deadline is not waited for again.
        jobs = [self._scan_jobs[path] for path in paths if self._scan_jobs[path] not in self._overdue_jobs]
        self._wait_for_jobs(jobs)
        self._overdue_jobs = {job for job in self._scan_jobs.values() if not _has_ended(job)}
        for job in self._overdue_jobs:
            job.send_signal(signal.SIGKILL)  # if it hangs in the kernel, it ends only when the disk answers
        for path in paths:
            scan = self._scan_jobs[path].value
            # A running peer keeps its last scan after a timeout, and while the master key is away.
            if path not in running or (scan is not None and not scan.locked):
                self.scans[path] = scan
        in_use = {*running, *starting}
        self.plan = self._previous_plan = disks.make_plan(
            config, self.identity, self.scans, self.failed, in_use, self._previous_plan
        )
        for disk in self.plan.disks:
            if disk.peer is not None:  # it gets a peer again, so its I/O error is forgotten
                self.failed.pop(disk.path, None)

    def _start_scans(self, config: MachineConfig, paths: Iterable[Path]) -> None:
        self._last_scan_s = time.monotonic()
        without_job = [
            path for path in paths if path not in self._scan_jobs or _has_ended(self._scan_jobs[path])
        ]
        self._scan_jobs |= {
            path: self._children.job(partial(disks.scan_disk, path, config)) for path in without_job
        }

    def poll_unserved(self) -> bool:
        """Rescan the directories without a peer in the background. Return whether a rescan has shown a change."""
        unserved = [disk.path for disk in self.plan.disks if disk.peer is None]
        rescans = {path: self._scan_jobs[path].value for path in unserved}
        has_changed = any(scan is not None and scan != self.scans[path] for path, scan in rescans.items())
        if time.monotonic() > self._last_scan_s + RESCAN_INTERVAL_S:
            self._start_scans(self.plan.machine, unserved)
        return has_changed

    def unused_databases(self) -> tuple[UnusedDatabase, ...]:
        """Searches in the background, once for each plan. A new plan has just read the disks, so none is woken."""
        if self._search is None or (self._search[0] is not self.plan and _has_ended(self._search[1])):
            self._search = self.plan, self._children.job(partial(find_unused, self.plan, self.scans))
        plan, job = self._search
        return job.value if job.value and plan is self.plan else ()

    def log_new_warnings(self) -> None:
        plan = self.plan
        problems = [disk.message for disk in plan.disks if disk.problem]
        problems += Budget(memory_bytes(), len(plan.disks)).warnings()
        if (rows := plan.machine.rows) is not None:
            scans = {path: scan for path, scan in self.scans.items() if scan and not scan.lost_rows}
            problems += [why_outside(rows, path, scans[path]) for path in outside(rows, scans)]
        for text in (*plan.warnings, *problems):
            if text not in self._logged_warnings:
                log.warning("%s", text)
        self._logged_warnings = {*plan.warnings, *problems}

    def update_disk_files(self) -> None:
        """Write the bookkeeping files that the plan has changed: the machine's list of disks, or a failed disk's mark.

        Directories whose peer is about to start are left out, because that peer writes them itself.
        """
        for disk in self.plan.outdated:
            if disk.path not in self._write_jobs or _has_ended(self._write_jobs[disk.path]):
                self._write_jobs[disk.path] = self._children.job(partial(_update_files, disk, self.plan))


def _has_ended(job: Child) -> bool:
    return job.code is not None


def _update_files(disk: DiskPlan, plan: MachinePlan) -> None:
    try:
        disks.prepare(disk, plan)
    except (AtollError, OSError) as error:
        log.warning("%s", error)
