"""Adds advice to the faults of disks that are still in use, but read-only or hanging. Also names the disks for which a
change of the ring is waiting."""

from __future__ import annotations

from peer.base.uncoded import ROWS_READ_ONLY
from peer.reports.advice import Step, advice, step
from peer.reports.records import Reason
from peer.reports.report import Report
from peer.status import health_texts as texts
from peer.status.disks import UNPLUG
from peer.status.members import Snapshot
from peer.status.reasons import read_only
from ring.eviction import lost_majorities, waits_for
from ring.members import Member

RING_CHANGE_CODES = frozenset({"ring_changing", "leaving", "chunks_moving", "fragments_moving"})


def advise(snapshot: Snapshot, faults: list[Reason]) -> None:
    """Change these reasons and warnings in place."""
    served = {member.name: member for member in snapshot.living if member.id in snapshot.disks.served}
    for fault in faults:
        code, member = fault["code"], served.get(fault.get("node", ""))
        if code in RING_CHANGE_CODES and (blockers := _blockers(snapshot)):
            fault["message"] += texts.waits_for(snapshot.describe(blockers))
        elif member and code == "disk_read_only":
            _advise_read_only(snapshot, member, fault)
        elif member and code == "disk_slow" and member.id in snapshot.hanging:
            _advise_hanging(snapshot, member, fault)


def _blockers(snapshot: Snapshot) -> set[str]:
    """The members that keep a change of the ring from finishing, because they cannot store what they must."""
    epoch, stalled = snapshot.epoch, set(snapshot.unwritable)
    for member in snapshot.full:
        if snapshot.healing(member).get("merging") or snapshot.healing(member).get("fetching"):
            stalled.add(member)
    if stalled and epoch.kind == "joint" and not lost_majorities(epoch, stalled):
        return {member for member in stalled if waits_for(epoch, member)}
    return stalled


# The steps below concern a member's own directory. They do not apply if the fault is on the separate disk of `--rows`.


def _advise_hanging(snapshot: Snapshot, member: Member, fault: Reason) -> None:
    report, disk = snapshot.info(member.id), snapshot.disks.of_member[member.id]
    if (slow := report["condition"]["slow"]) and slow.get("disk") == "rows/":
        return
    remark = f"not if it is only frozen for a snapshot; {UNPLUG}"
    remount = step("revive", machine=member.zone, path=disk["path"], purpose=remark)
    fault.update(texts.served_disk_hangs(member.zone, disk["path"], disk.get("hardware", "")))
    fault.update(advice(*_wait_for_release(report, member, disk["path"]) or [remount]))


def _advise_read_only(snapshot: Snapshot, member: Member, fault: Reason) -> None:
    """The disk may hold the last copy of something, so it is cloned unless the others are known to have all its data."""
    report, disk = snapshot.info(member.id), snapshot.disks.of_member[member.id]
    cause, machine, path = read_only(report), member.zone, disk["path"]
    if member.id not in snapshot.silent and report.get("rows_read_only", ROWS_READ_ONLY.match(cause)):
        return
    if report.get("dispensable") and snapshot.machines[machine] == [member]:
        replace = step("start_empty", machine=machine, purpose="stop Atoll first; the others have all data")
    else:
        replace = step("clone", machine=machine, path=path, bytes=report.get("disk_bytes", member.weight))
    steps = [step("revive", machine=machine, path=path), replace | {"otherwise": "it stays read-only"}]
    fault.update(texts.served_disk_read_only(machine, path, disk.get("hardware", ""), cause))
    fault.update(advice(*_wait_for_release(report, member, path) or steps))


def _wait_for_release(report: Report, member: Member, path: str) -> list[Step]:
    """A disk cannot be unmounted while its peer runs. If the peer is about to stop by itself, it is enough to wait."""
    if report.get("resigning", False) is False:
        return []
    return [
        step("wait", purpose=f"Atoll has stopped using {path} on {member.zone}; status then says what to do")
    ]
