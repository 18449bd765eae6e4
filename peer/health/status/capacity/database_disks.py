"""Reports on disks that hold databases apart from their chunks, such as the SSD of `--rows`, once for all that share one."""

from typing import NamedTuple

from peer.base.reports.node_status import FILLING
from peer.base.reports.records import DatabaseDisk, Room
from peer.health.status.capacity import forecast, room
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.disks import DatabaseDiskFilling, DatabaseDiskFull, move_databases
from peer.health.status.faults.fault import Fault
from peer.health.status.members import Snapshot

MAX_GROWTH_FACTOR = 10
"""Databases that can grow more than this are too small to predict when their disk is full."""


class SharedDisk(NamedTuple):
    machine: str
    report: DatabaseDisk
    members: list[str]

    @property
    def name(self) -> str:
        return f"{self.report['path']} on {self.machine}"


def database_disks(snapshot: Snapshot) -> list[SharedDisk]:
    disks: dict[str, SharedDisk] = {}
    reports = [
        (m, report) for m in snapshot.answering if (report := snapshot.info(m.id).get("database_disk"))
    ]
    # Prefer a report that says "full": peers keep different reserves, so one may be full before the others.
    for member, report in sorted(reports, key=lambda pair: not pair[1]["full"]):
        disk = SharedDisk(member.zone, report, [])
        disks.setdefault(report["file_system"], disk).members.append(member.id)
    return list(disks.values())


def advice_for(snapshot: Snapshot, disk: SharedDisk) -> Advice:
    how = "enlarge it, or delete snapshots and other programs' files, but none of Atoll's"
    steps = [step("free", machine=disk.machine, path=disk.report["path"], purpose=how)]
    if disk.report["movable"]:
        steps.append(move_databases(disk.machine, is_service=disk.machine in snapshot.setup_machines))
    return advice(*steps)


def faults(snapshot: Snapshot, *, full: bool) -> list[Fault]:
    """The faults of the disks that are full if `full` is true, and otherwise of those that are filling up."""
    kind = DatabaseDiskFull if full else DatabaseDiskFilling
    return [
        kind(disk.name, disk.report, plan=advice_for(snapshot, disk))
        for disk in database_disks(snapshot)
        if disk.report["used_part"] >= FILLING and disk.report["full"] == full
    ]


def limit_room(snapshot: Snapshot, free: Room) -> Room:
    """Lower the room if a database disk fills first. This assumes that the databases grow in step with the data."""
    for disk in database_disks(snapshot):
        reports = {member: snapshot.info(member) for member in disk.members}
        in_databases = sum(
            report["used_bytes"] - report["storage"]["live_bytes"] for report in reports.values()
        )
        # One more MiB of small files is assumed, so that a nearly empty cluster gets a cautious estimate.
        factor = disk.report["free_bytes"] / (in_databases + len(reports) * room.MIB)
        stored = forecast.estimate_stored(snapshot.epoch, reports).total * snapshot.epoch.table.partitions
        is_tight = factor < MAX_GROWTH_FACTOR or disk.report["used_part"] >= FILLING
        if is_tight and (size := room.rounded_coarsely(int(factor * (stored + room.MIB)))) < free["bytes"]:
            free = room.described(size, f", limited by {disk.name}") | {"limited_by": disk.name}
    return free
