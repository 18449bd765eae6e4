"""What to do about a read-only or hanging disk in use, and which disks a change of the ring waits for. Pure."""

from __future__ import annotations

from peer.base.words import with_hardware
from peer.reports.advice import Step, advice, step
from peer.reports.records import Reason
from peer.status.disks import UNPLUG
from peer.status.members import Snapshot
from peer.status.reasons import read_only
from ring.eviction import lost_majorities, waits_for
from ring.members import Member

OF_CHANGES = frozenset({"ring_changing", "leaving", "chunks_moving", "fragments_moving"})


def explain(snapshot: Snapshot, reasons: list[Reason]) -> None:
    """Complete these reasons and warnings."""
    served = {member.name: member for member in snapshot.living if member.id in snapshot.disks.served}
    for reason in reasons:
        code, member = reason["code"], served.get(reason.get("node", ""))
        if code in OF_CHANGES and (awaited := _awaited(snapshot)):
            reason["message"] += f"; this waits for {snapshot.describe(awaited)}"
        elif member and (code == "disk_read_only" or (code == "disk_slow" and member.id in snapshot.hanging)):
            _advise(snapshot, member, reason)


def _awaited(snapshot: Snapshot) -> set[str]:
    epoch, stuck = snapshot.epoch, set(snapshot.unwritable)
    for member in snapshot.full:
        if snapshot.healing(member).get("merging") or snapshot.healing(member).get("fetching"):
            stuck.add(member)
    if stuck and epoch.kind == "joint" and not lost_majorities(epoch, stuck):
        return {member for member in stuck if waits_for(epoch, member)}
    return stuck


def _advise(snapshot: Snapshot, member: Member, reason: Reason) -> None:
    """A disk cannot be unmounted while its peer runs. One that is not released may hold a last copy, so it is copied."""
    info, path = snapshot.info(member.id), snapshot.disks.of_member[member.id]["path"]
    if "rows/" in reason["message"]:  # the disk of `--rows`
        return
    disk, hangs = f"{path} on {member.zone}", reason["code"] == "disk_slow"
    why = read_only(info)
    message = f"{disk} does not answer" if hangs else f"{disk} is read-only" + (why and f" ({why})")
    reason["message"] = with_hardware(message, snapshot.disks.of_member[member.id].get("hardware", ""))
    steps: list[Step] = [step("revive", machine=member.zone, path=path)]
    if info.get("resigning", False) is not False:
        steps = [step("wait", purpose=f"Atoll has stopped using {disk}; status then says what to do")]
    elif hangs:
        steps[0]["purpose"] = f"not if it is only frozen for a snapshot; {UNPLUG}"
    elif info.get("dispensable") and snapshot.machines[member.zone] == [member]:
        remark = "stop Atoll first; the others have all data"
        steps.append(step("start_empty", machine=member.zone, purpose=remark, otherwise="it stays read-only"))
    else:
        size = info.get("disk_bytes", member.weight)
        steps.append(
            step("clone", machine=member.zone, path=path, bytes=size, otherwise="it stays read-only")
        )
    reason["remedy"], reason["steps"] = advice(*steps)["remedy"], steps
