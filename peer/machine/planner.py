"""Looks at the disks of a machine through jobs, so that one that hangs keeps nothing else waiting for long."""

from __future__ import annotations

import logging
import signal
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from pathlib import Path

from peer.base.machine import SLOTS
from peer.base.memory import Budget, memory_bytes
from peer.errors import AtollError, Invalid
from peer.machine import disks
from peer.machine.children import Child, Children
from peer.machine.disks import DiskPlan, DiskScan, MachinePlan
from peer.machine.network_identity import NetworkIdentity
from peer.machine.settings import MachineConfig

log = logging.getLogger("atoll.serve")

AGAIN_S = 3.0
"""How often the paths without a peer are looked at."""


class Planner:
    """The latest `plan` of the disks. `wait(jobs)` returns when these have ended, or are late."""

    plan: MachinePlan

    def __init__(
        self, config: MachineConfig, where: NetworkIdentity, children: Children, wait: Callable[[Sequence[Child]], None]
    ) -> None:  # fmt: skip
        self.where = where
        self.seen: dict[Path, DiskScan | None] = {}
        self.failed: dict[Path, DiskScan] = {}
        """What a peer was started from, if it ended with an I/O error."""
        self._children, self._wait = children, wait
        self._looks: dict[Path, Child] = {}
        self._writes: dict[Path, Child] = {}
        self._earlier: MachinePlan | None = None
        self._late: set[Child] = set()
        self._looked_s = 0.0
        self._warned: set[str] = set()
        self.renew(config, (), ())

    def renew(self, config: MachineConfig, running: Collection[Path], opening: Collection[Path]) -> None:
        """Look at the directories, and plan anew; if that raises, the plan stays. Those that a child is `opening` are left
        alone, as a look takes their lock for a moment."""
        if len(config.paths) > SLOTS:
            raise Invalid(f"{len(config.paths)} directories are given; a machine can have {SLOTS}")
        paths = [path for path in config.paths if path not in opening]
        self._look(config, paths)
        looks = [self._looks[path] for path in paths if self._looks[path] not in self._late]
        self._wait(looks)
        self._late = {look for look in self._looks.values() if look.code is None}
        for look in self._late:
            look.send(signal.SIGKILL)  # one that hangs in the kernel ends when the disk answers
        for path in paths:
            found = self._looks[path].value
            if found is not None or path not in running:
                self.seen[path] = found
        busy = {*running, *opening}
        self.plan = self._earlier = disks.make_plan(
            config, self.where, self.seen, self.failed, busy, self._earlier
        )
        for disk in self.plan.disks:
            if disk.peer is not None:
                self.failed.pop(disk.path, None)

    def _look(self, config: MachineConfig, paths: Iterable[Path]) -> None:
        self._looked_s = time.monotonic()
        free = [path for path in paths if path not in self._looks or self._looks[path].code is not None]
        self._looks |= {path: self._children.job(partial(disks.scan_disk, path, config)) for path in free}

    def has_changed(self) -> bool:
        """Whether a path without a peer looks different now, as after a mount. Never waits."""
        idle = [disk.path for disk in self.plan.disks if disk.peer is None]
        changed = any(self._looks[path].value not in (None, self.seen[path]) for path in idle)
        if time.monotonic() > self._looked_s + AGAIN_S:
            self._look(self.plan.machine, idle)
        return changed

    def publish(self) -> None:
        """Log what is new in the plan, and write it to the disks on which no peer starts now."""
        plan = self.plan
        problems = [disk.message for disk in plan.disks if disk.problem]
        problems += Budget(memory_bytes(), len(plan.disks)).warnings()
        for text in (*plan.warnings, *problems):
            if text not in self._warned:
                log.warning("%s", text)
        self._warned = {*plan.warnings, *problems}
        for disk in plan.outdated:
            if disk.path not in self._writes or self._writes[disk.path].code is not None:
                self._writes[disk.path] = self._children.job(partial(_update, disk, plan))


def _update(disk: DiskPlan, plan: MachinePlan) -> None:
    try:
        disks.prepare(disk, plan)
    except (AtollError, OSError) as error:
        log.warning("%s", error)
