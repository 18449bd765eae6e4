"""A machine whose disks exist only in memory, for `disks.make_plan`. It imitates the supervisor and its jobs."""

import itertools
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from peer.runtime.cluster_file import Known
from peer.runtime.machine import disks
from peer.runtime.machine.disks import DiskPlan, DiskScan, MachinePlan
from peer.runtime.machine.mounts import Location, MountStamp
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.roster import NOTE_FILE
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import REMEMBERED

TB = 10**12
_numbers = itertools.count(1)


def at(number: int) -> Path:
    return Path(f"/mnt/disk{number}")


@dataclass
class Medium:
    """A file system. `seen` is what a look finds on it, but for the place."""

    size: int = 4 * TB
    seen: DiskScan = field(default_factory=lambda: DiskScan(has_own_file_system=True))
    device: str = field(default_factory=lambda: f"8:{next(_numbers)}")
    mount_id: int = 1
    hangs: bool = False
    disks: tuple[str, ...] = ()
    """Those below it, if it is not on a disk of its own."""
    hardware: str = ""

    def set(self, **found: Any) -> Medium:
        self.seen = replace(self.seen, **found)
        return self


def made_by_peer(cluster: str = "ours", zone: str = "old-host", **options: Any) -> Medium:
    """A disk with the directory of an `atoll peer`."""
    member = f"{next(_numbers):06x}{0:010x}"
    return Medium().set(member=member, options=options, known=Known(cluster, (), zone))


class Box:
    """`mounted` has the disks; any other path is an empty directory on the system's disk."""

    def __init__(self, count: int, name: str = "nas-1", cluster: str = "ours", **machine: Any) -> None:
        self.paths = [at(number + 1) for number in range(count)]
        self.mounted = {path: Medium() for path in self.paths}
        self.machine, self.cluster = machine, cluster
        self.where = NetworkIdentity("", "", name, bool(machine.get("join")))
        self.failed: dict[Path, DiskScan] = {}
        self.writes = 0

    def look(self, path: Path) -> DiskScan | None:
        point = next((one for one in (path, *path.parents) if one in self.mounted), Path("/"))
        medium = self.mounted.get(point) or Medium(TB // 10, DiskScan(), "259:1")
        device, stamp = medium.device, MountStamp("boot", medium.device, 1, medium.mount_id)
        within, below = "/" / path.relative_to(point), frozenset(medium.disks or [device])
        place = Location(path, point, device, within, device, below, medium.size, stamp, "", medium.hardware)
        return None if medium.hangs else replace(medium.seen, location=place)

    def plan(
        self, running: Collection[Path] = (), earlier: MachinePlan | None = None, **given: Any
    ) -> MachinePlan:
        machine = MachineConfig(paths=tuple(self.paths), given=given, **self.machine)
        seen = {path: self.look(path) for path in self.paths}
        return disks.make_plan(machine, self.where, seen, self.failed, running, earlier)

    def start(self, **given: Any) -> MachinePlan:
        """Carry out plans until no disk is new. Return the first."""
        first = plan = self.plan(**given)
        while True:
            for disk in plan.disks:
                if disk.peer is not None:
                    self._run(disk, plan)
            if all(disk.state != "new" for disk in plan.disks):
                return first
            plan = self.plan([disk.path for disk in plan.disks if disk.state == "member"], plan, **given)

    def _run(self, disk: DiskPlan, plan: MachinePlan) -> None:
        assert disk.peer is not None
        medium = self.mounted[disk.path]
        self.writes += medium.seen.record != disk.record
        written = disk.peer.to_json()
        options = {name: written[name] for name in REMEMBERED if written.get(name) is not None}
        medium.set(record=disk.record, options=options, approved=False, marked_failed=False)
        self.failed.pop(disk.path, None)
        if disk.state == "new":
            medium.set(member=f"{next(_numbers):016x}", known=Known(self.cluster, (), disk.peer.zone))
        elif plan.machine.state is not None:
            (plan.machine.state / NOTE_FILE).write_bytes(msgspec.json.encode(plan.roster))

    def swap(self, one: Path, other: Path) -> None:
        taken = {to: self.mounted.pop(path, None) for path, to in {one: other, other: one}.items()}
        self.mounted |= {path: medium for path, medium in taken.items() if medium is not None}


def started(count: int, **machine: Any) -> Box:
    box = Box(count, **machine)
    box.start()
    return box


def states(plan: MachinePlan) -> list[str]:
    return [disk.state for disk in plan.disks]


def peers(plan: MachinePlan) -> list[tuple[str, int]]:
    """The name and the peer port of each disk that has a peer."""
    return [(disk.peer.name, disk.peer.peer_port) for disk in plan.disks if disk.peer]
