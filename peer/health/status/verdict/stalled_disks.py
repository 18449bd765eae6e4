"""Adds advice to the faults of disks that are still in use, but read-only or hanging, and names the disks that block a
change of the ring.

Steps are given only for served members. A member may keep its database on a separate disk (`--rows`). The steps concern the
member's main disk, so they are left out if that other disk is at fault.

The step "revive" stops Atoll, checks the disk and mounts it again. "clone" copies it to a new disk. "start_empty" gives it
up.
"""

from peer.base.reports.report import Report
from peer.base.reports.steps import Step
from peer.health.status.disks import UNPLUG_REMARK
from peer.health.status.faults.advice import advice, step
from peer.health.status.faults.disks import DiskReadOnly, DiskSlow, ServedDisk
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.repair import Move
from peer.health.status.members import Snapshot
from peer.health.status.reasons import read_only
from ring.eviction import lost_majorities, waits_for
from ring.members import Member


def advise(snapshot: Snapshot, faults: list[Fault]) -> None:
    """Change the `faults` in place."""
    served = {member.name: member for member in snapshot.living if member.id in snapshot.disks.served}
    for fault in faults:
        member = served.get(fault.node)
        if isinstance(fault, Move) and (blockers := _blockers(snapshot)):
            fault.blockers = snapshot.describe(blockers)
        elif member and isinstance(fault, DiskReadOnly):
            _advise_read_only(snapshot, member, fault)
        elif member and isinstance(fault, DiskSlow) and fault.hangs:
            _advise_hanging(snapshot, member, fault)


def _blockers(snapshot: Snapshot) -> set[str]:
    """The members that keep a change of the ring from finishing, because they cannot store what they must."""
    epoch, stalled = snapshot.epoch, set(snapshot.unwritable)
    for member in snapshot.full:
        progress = snapshot.healing(member)
        has_data_to_receive = progress.get("merging") or progress.get("fetching")
        if has_data_to_receive:
            stalled.add(member)
    is_handing_over = epoch.kind == "joint"  # partitions have both their old and their new owners
    if stalled and is_handing_over and not lost_majorities(epoch, stalled):
        # The old owners have a majority without the stalled members. So the change waits only for stalled new owners.
        return {member for member in stalled if waits_for(epoch, member)}
    return stalled


def _advise_hanging(snapshot: Snapshot, member: Member, fault: DiskSlow) -> None:
    report, disk = snapshot.info(member.id), snapshot.disks.of_member[member.id]
    machine, path = member.zone, disk["path"]
    if fault.slow and fault.slow.get("disk") == "rows/":  # the separate disk of the database
        return
    if _may_stop_by_itself(report):
        first_step = _wait_for_release(machine, path)
    else:
        # A file system also hangs while a backup tool freezes it, and needs no repair then.
        caveats = f"not if it is only frozen for a snapshot; {UNPLUG_REMARK}"
        first_step = step("revive", machine=machine, path=path, purpose=caveats)
    fault.disk = ServedDisk(machine, path, disk.get("hardware", ""))
    fault.plan = advice(first_step)


def _advise_read_only(snapshot: Snapshot, member: Member, fault: DiskReadOnly) -> None:
    report, disk = snapshot.info(member.id), snapshot.disks.of_member[member.id]
    cause, machine, path = read_only(report), member.zone, disk["path"]
    is_report_current = member.id not in snapshot.silent
    if is_report_current and report.get("rows_read_only"):  # the fault is on the database's disk
        return
    others_have_its_data = report.get("dispensable")
    is_only_disk_of_machine = snapshot.machines[machine] == [member]
    if others_have_its_data and is_only_disk_of_machine:
        replace = step("start_empty", machine=machine, purpose="stop Atoll first; the others have all data")
    else:  # cloning is always safe, even if the disk has the last copy of something
        replace = step("clone", machine=machine, path=path, bytes=report.get("disk_bytes", member.weight))
    if _may_stop_by_itself(report):
        steps = [_wait_for_release(machine, path)]
    else:
        steps = [step("revive", machine=machine, path=path), replace | {"otherwise": "it stays read-only"}]
    fault.disk, fault.cause = ServedDisk(machine, path, disk.get("hardware", "")), cause
    fault.plan = advice(*steps)


def _may_stop_by_itself(report: Report) -> bool:
    """Whether the peer may stop because of its disk. Its report has "resigning": True if it will, False if it will
    not, and None if it has not noticed the fault yet."""
    return report.get("resigning", False) in (True, None)


def _wait_for_release(machine: str, path: str) -> Step:
    """The step to wait for the peer to stop, because its disk cannot be unmounted before."""
    until = f"Atoll has stopped using {path} on {machine}; status then says what to do"
    return step("wait", purpose=until)
