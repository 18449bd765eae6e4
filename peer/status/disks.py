"""The state of the disks of machines that run `atoll serve`, and the steps that bring an unusable disk back.

A machine's supervisor knows all its disks, including those on which no peer can run. Each of its peers passes that list
on in its report, so any one living peer of the machine is enough to learn it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from peer.base import uncoded
from peer.reports.advice import Step, advice, step, with_alternative
from peer.reports.disk_fault import DiskFault
from peer.reports.records import Disk, Reason
from peer.reports.report import DiskReport, Report
from peer.status import health_texts as texts
from peer.status.node_status import DISK_CODES, DISK_WORDS
from ring.members import Member

UNPLUG = "if it cannot be unmounted, unplug it or restart the machine"
FORMER_DISK = "the disk that was there before"


class Disks:
    """`reports` has each member's last report. Those of members that are not `answering` may be old, so they are
    believed only about which member has which path."""

    def __init__(
        self, members: Iterable[Member], reports: Mapping[str, Report], answering: Collection[str]
    ) -> None:
        self._members = {member.id: member for member in members}
        self._reports, self._answering = reports, answering
        self._declared_lost = {member for report in reports.values() for member in report.get("given_up", ())}
        self.of_member: dict[str, Disk] = {}
        self.served: set[str] = set()
        """The members whose disk a living supervisor lists."""
        self.readable: set[str] = set()
        """The members whose disk is out of use, but can still be copied."""
        self.shares: dict[str, str] = {}
        """By member, the path of another member on the same physical disk."""
        self.others: dict[tuple[str, str], Disk] = {}
        """The disks that hold no member of the ring, by machine and path."""
        self.steps: dict[str | tuple[str, str], list[Step]] = {}
        """How to get a disk back or replace it, by the keys of `of_member` and `others`."""
        # The first report about a disk counts, so current reports come first.
        for reporter in sorted(self._members.values(), key=lambda member: member.id not in answering):
            for disk in reports.get(reporter.id, {}).get("disks", ()):
                self._add(reporter, disk)

    def _add(self, reporter: Member, disk: DiskReport) -> None:
        id, is_current = disk["member"], reporter.id in self._answering
        member, report = self._members.get(id), self._reports.get(id, {})
        size = report.get("disk_bytes", member.weight if member else 0)
        steps = _steps(reporter.zone, disk, size, is_lost=id in self._declared_lost)
        # A member that answers runs somewhere else, whatever is wrong with the path where it used to be.
        has_moved = id in self._answering and disk["state"] != "member"
        if member and member.zone != reporter.zone and (has_moved or "machine" in report):
            has_moved = True
            if disk["state"] in DISK_CODES:
                disk = disk | {"problem": f"its disk is now in {member.zone}"}
                steps = [step("drop", machine=reporter.zone, path=disk["path"])]
        if member and not has_moved:
            self._add_member(disk, steps, is_current)
        elif is_current:
            key = reporter.zone, disk["path"]
            self.steps.setdefault(key, steps)
            self.others.setdefault(
                key, _record(disk | {"remedy": advice(*steps)["remedy"]} if steps else disk)
            )

    def _add_member(self, disk: DiskReport, steps: list[Step], is_current: bool) -> None:
        member = disk["member"]
        if not is_current:
            disk = disk | {"state": "member", "problem": "", "remedy": "", "fault": {}}
        else:
            self.served.add(member)
            if sibling := disk.get("shares"):
                self.shares[member] = sibling
        if member not in self.of_member:
            record = _record(disk)
            self.of_member[member] = record | {"word": "in use"} if disk["state"] == "member" else record
            self.steps[member] = steps
            if _fault_of(disk).get("readable"):
                self.readable.add(member)

    def is_unusable(self, member: str) -> bool:
        """Whether the member cannot run, because its disk has failed, is not mounted, or waits for the operator."""
        return member in self.of_member and self.of_member[member]["state"] in DISK_CODES

    def is_running(self, member: str) -> bool:
        """Whether a living supervisor runs the member, and knows of no problem."""
        disk = self.of_member[member] if member in self.served else None
        return disk is not None and disk["state"] == "member" and not disk["problem"]

    def member_faults(self) -> list[Reason]:
        """The reasons for unusable disks of members, whose copies are therefore missing."""
        members = (member for member in self._members.values() if self.is_unusable(member.id))
        return [_reason(member.zone, self.of_member[member.id]) | {"node": member.name} for member in members]

    def non_member_faults(self, *, needed: bool = False) -> list[Reason]:
        """The faults of unusable disks that hold no member. Unless the ring has too few peers and they are `needed`, the
        operator may also take them off the machine's list."""
        faults = []
        for (machine, path), disk in self.others.items():
            if steps := self.steps[machine, path]:
                drop = (
                    [] if needed or steps[0]["do"] == "drop" else [step("drop", machine=machine, path=path)]
                )
                fault = _reason(machine, disk) | advice(
                    *with_alternative(steps, "you have no other disk", drop)
                )
            elif disk["state"] in DISK_CODES:
                fault = _reason(machine, disk if needed else _with_advice_to_drop(disk))
            else:
                continue
            faults.append(fault | {"subject": f"{path} on {machine}"})
        return faults


def problem_text(disk: Disk | DiskReport) -> str:
    """What is wrong with a disk, worded to follow its path and a colon."""
    return disk["problem"].removeprefix(disk["path"]).lstrip(": ") or DISK_WORDS.get(
        disk["state"], disk["state"]
    )


def _fault_of(disk: DiskReport) -> DiskFault:
    """Supervisors up to 0.28.0 report these facts only in the words of their problem and remedy."""
    if "fault" in disk:
        return disk["fault"]
    unmounted, approval = (
        uncoded.DISK_UNMOUNTED.match(disk["problem"]),
        uncoded.DISK_CONSENT.search(disk["remedy"]),
    )
    return {
        "mount_point": (unmounted[1] or disk["path"]) if unmounted else "",
        "approval": approval[0].strip("`") if approval else "",
        "broken": bool(uncoded.DISK_BROKEN.match(disk["remedy"])),
        "hangs": bool(uncoded.DISK_HANGS.match(disk["problem"])),
        "readable": bool(uncoded.DISK_READS.match(disk["problem"])),
    }


def _steps(machine: str, disk: DiskReport, size: int, *, is_lost: bool) -> list[Step]:
    """First bring the disk back, unless the operator has declared it lost; otherwise replace it. A rare problem gets no
    steps, so that the supervisor's own remedy is shown."""
    fault, state = _fault_of(disk), disk["state"]
    path, approval = fault.get("mount_point") or disk["path"], fault.get("approval")
    bring_back = step("remount" if state == "failed" else "mount", machine=machine, path=path)
    if fault.get("hangs"):
        bring_back["purpose"] = UNPLUG
    elif approval and state == "failed":  # not every directory can be unmounted
        bring_back["purpose"] = f"if `dmesg` shows that the disk was not at fault, `{approval}` is enough"
    if approval and disk["member"] and (state == "waiting" or (is_lost and state == "not_mounted")):
        # Something else is at the member's path, which Atoll uses only if the operator approves.
        bring_back["purpose"] = FORMER_DISK
        purpose = f"run this on {machine} to use what is at {path} now"
        replace = step("run", machine=machine, purpose=purpose, command=approval)
    elif fault.get("mount_point") or fault.get("broken") or (is_lost and state in ("failed", "not_mounted")):
        replace = _replace_step(machine, path, size, disk.get("hardware", ""))
    else:
        return []
    return with_alternative([] if is_lost else [bring_back], "that disk is broken or gone", [replace])


def _replace_step(machine: str, path: str, size: int, hardware: str) -> Step:
    replace = step("replace", machine=machine, path=path)
    if size:
        replace["bytes"] = size
    if hardware:
        replace["purpose"] = f"take out {hardware}"
    return replace


def _record(disk: DiskReport) -> Disk:
    """The disk as the API shows it."""
    state = disk["state"]
    record: Disk = {
        "path": disk["path"],
        "state": state,
        "word": DISK_WORDS.get(state, state),
        "look": "act" if state == "failed" else "mind" if state in DISK_CODES or state == "new" else "fine",
        "problem": disk["problem"],
        "remedy": disk["remedy"],
    }
    return record | {"hardware": hardware} if (hardware := disk.get("hardware")) else record


def _with_advice_to_drop(disk: Disk) -> Disk:
    if disk["state"] == "waiting" or not disk["remedy"]:
        return disk
    drop = "If it is gone for good, take this path off Atoll's list of directories, and restart Atoll."
    return disk | {"remedy": f"{disk['remedy'].rstrip('.')}. {drop}"}


def _reason(machine: str, disk: Disk) -> Reason:
    code, hardware = DISK_CODES[disk["state"]], disk.get("hardware", "")
    return texts.unusable_disk(code, machine, disk["path"], problem_text(disk), hardware, disk["remedy"])
