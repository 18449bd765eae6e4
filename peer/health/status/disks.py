"""The state of the disks of machines that run `atoll serve`, and the steps that bring an unusable disk back.

A supervisor also knows the disks on which no peer can run. Each of its peers passes that list on in its report, so any one
living peer of the machine is enough to learn it.

In the list, a disk's `member` is the id of the ring member that belongs at its path, or "". Its `state` is "member" (in
use), "new" (joining), "left" (removed), or one of the unusable states, the keys of DISK_CODES: "failed", "not_mounted",
and "waiting" until the operator approves the use of what is at the path.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from shlex import join

from atoll.base.uncoded import NO_ROOM
from peer.base.reports.disk_fault import DiskFault
from peer.base.reports.node_status import CAUTION, DISK_CODES, DISK_WORDS, FINE, NO_DATABASE, URGENT
from peer.base.reports.records import Disk, Severity
from peer.base.reports.report import DiskReport, Report
from peer.base.reports.steps import Step
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.disks import UNUSABLE_DISKS, ServedDisk, UnusableDisk
from peer.storage.datadir import USE_FILE
from ring.members import Member

UNPLUG_REMARK = "if it cannot be unmounted, unplug it or restart the machine"
FORMER_DISK_REMARK = "the disk that was there before"


class Disks:
    """All disks of the cluster, collected from each member's last report.

    The reports of members that are not `answering` may be old, so they are believed only about which member has which path.
    """

    def __init__(
        self, members: Iterable[Member], reports: Mapping[str, Report], answering: Collection[str]
    ) -> None:
        self._members = {member.id: member for member in members}
        self._reports, self._answering = reports, answering
        self._declared_lost = {member for report in reports.values() for member in report.get("given_up", ())}
        self.of_member: dict[str, Disk] = {}
        self.served: set[str] = set()
        """The members whose disk a living supervisor lists."""
        self.missing_rows: set[str] = set()
        """The members of which only the database is missing, or is an old copy."""
        self.readable: set[str] = set()
        """The members whose disk is out of use, but can still be copied."""
        self.shares: dict[str, str] = {}
        """By member, the path of another member on the same physical disk."""
        self.others: dict[tuple[str, str], Disk] = {}
        """The disks that hold no member of the ring, by machine and path."""
        self.steps: dict[str | tuple[str, str], list[Step]] = {}
        """How to get a disk back or replace it, by the keys of `of_member` and `others`."""
        self._causes: dict[str | tuple[str, str], DiskFault] = {}  # by the same keys
        # The first report about a disk counts, so current reports come first.
        for reporter in sorted(self._members.values(), key=lambda member: member.id not in answering):
            for disk in reports.get(reporter.id, {}).get("disks", ()):
                self._add(reporter, disk)

    def _add(self, reporter: Member, disk: DiskReport) -> None:
        """File one entry of the `reporter`'s list of disks, under its member or else among the `others`."""
        member_id, machine, is_current = disk["member"], reporter.zone, reporter.id in self._answering
        member, own_report = self._members.get(member_id), self._reports.get(member_id, {})
        size = own_report.get("disk_bytes", member.weight if member else 0)
        if _missing_home(disk):
            steps = self._steps_to_regain_rows(reporter, disk)
        elif (fault := disk["fault"]).get("older_database"):
            steps = _steps_for_older_database(machine, fault["approval"])
        else:
            steps = _repair_steps(machine, disk, size, is_lost=member_id in self._declared_lost)
        # A member that answers although this path is not in use must be running from another path.
        runs_elsewhere = member_id in self._answering and disk["state"] != "member"
        # The zones given to this class are corrected from the members' reports. Without such a report a zone may be out of
        # date, and a different zone alone does not prove that the disk has moved.
        zone_is_reliable = "machine" in own_report
        if member and member.zone != machine and (runs_elsewhere or zone_is_reliable):
            # The disk was moved to another machine, and this supervisor still lists its old path.
            if disk["state"] in DISK_CODES:
                disk = disk | {"problem": f"its disk is now in {member.zone}"}
                steps = [step("drop", machine=machine, path=disk["path"])]
        elif member and not runs_elsewhere:  # the usual case
            self._add_member(disk, steps, is_current)
            return
        # No member of the ring is at this path: it has none, or its member is now on another machine or path.
        if is_current:
            if steps:
                disk = disk | {"remedy": advice(*steps).remedy}
            self.steps.setdefault((machine, disk["path"]), steps)
            self._causes.setdefault((machine, disk["path"]), disk["fault"])
            self.others.setdefault((machine, disk["path"]), _record(disk))

    def _steps_to_regain_rows(self, reporter: Member, disk: DiskReport) -> list[Step]:
        """Mount the SSD, or else copy its databases anew. Its disks get equal steps, which are then shown once."""
        machine, home, is_in_ring = reporter.zone, _missing_home(disk), disk["member"] in self._members
        approvals = [
            os.path.join(other["path"], USE_FILE)
            for other in self._reports[reporter.id].get("disks", ())
            # The advice for a former member must not give up a database that the ring may need.
            if _missing_home(other) == home and (other["member"] in self._members) == is_in_ring
        ]
        purpose = f"put {home} on a working disk, and run this on {machine} to rebuild the databases there"
        rebuild = step("run", machine=machine, purpose=purpose, command=join(["touch", *approvals]))
        if disk["member"] in self._declared_lost:
            return [rebuild]
        mount = step("mount", machine=machine, path=home, purpose="it holds the databases")
        return [mount, rebuild | {"otherwise": "they are lost"}]

    def _add_member(self, disk: DiskReport, steps: list[Step], is_current: bool) -> None:
        member = disk["member"]
        if not is_current:  # an old report: keep only the path, and assume no problem
            disk = disk | {"state": "member", "problem": "", "remedy": "", "fault": {}}
        else:
            self.served.add(member)
            if sibling := disk.get("shares"):
                self.shares[member] = sibling
        if member not in self.of_member:
            record = _record(disk)
            if disk["state"] == "member":
                record["word"] = "in use"
            self.of_member[member] = record
            self.steps[member], self._causes[member] = steps, disk["fault"]
            if disk["fault"].get("readable"):
                self.readable.add(member)
            if _missing_home(disk) or disk["fault"].get("older_database"):
                self.missing_rows.add(member)

    def is_unusable(self, member: str) -> bool:
        """Whether the member cannot run, because its disk has failed, is not mounted, or waits for the operator."""
        return member in self.of_member and self.of_member[member]["state"] in DISK_CODES

    def is_running(self, member: str) -> bool:
        """Whether a living supervisor runs the member, and knows of no problem."""
        disk = self.of_member[member] if member in self.served else None
        return disk is not None and disk["state"] == "member" and not disk["problem"]

    def lacks_room_to_start(self, member: str) -> bool:
        """`DiskFault.no_room`, which supervisors of 0.36 send only as a part of the disk's `problem`."""
        if "no_room" in (fault := self._causes[member]):
            return fault["no_room"]
        return NO_ROOM.search(self.of_member[member]["problem"]) is not None

    def member_faults(self) -> list[UnusableDisk]:
        members = (member for member in self._members.values() if self.is_unusable(member.id))
        return [
            _fault(member.zone, self.of_member[member.id], self._causes[member.id], node=member.name)
            for member in members
        ]

    def non_member_faults(self, *, needed: bool = False) -> list[UnusableDisk]:
        """The faults of unusable disks that hold no member.

        `needed` says that the ring is short of disks. If it is not, the advice also offers to drop the path from the
        supervisor's list.
        """
        faults = []
        for (machine, path), disk in self.others.items():
            cause = self._causes[machine, path]
            if steps := self.steps[machine, path]:
                if not needed and steps[0]["do"] != "drop" and "missing_rows" not in cause:
                    steps = [
                        *steps,
                        step("drop", machine=machine, path=path, otherwise="you have no other disk"),
                    ]
                faults.append(_fault(machine, disk, cause, plan=advice(*steps)))
            elif disk["state"] in DISK_CODES:
                faults.append(_fault(machine, disk if needed else _with_advice_to_drop(disk), cause))
        return faults


def problem_text(disk: Disk | DiskReport) -> str:
    """What is wrong with a disk, worded to follow its path and a colon."""
    return disk["problem"].removeprefix(disk["path"]).lstrip(": ") or DISK_WORDS.get(
        disk["state"], disk["state"]
    )


def _missing_home(disk: DiskReport) -> str:
    """The directory of `--rows`, if the disk lacks only its database there; otherwise ""."""
    return os.path.dirname(disk["fault"].get("missing_rows", ""))


def _steps_for_older_database(machine: str, approval: str) -> list[Step]:
    remark = "with its newest databases, not a copy or the stale half of a mirror"
    purpose = f"run this on {machine} to accept the loss of what only they had"
    return [
        step("restart", machine=machine, purpose=remark),
        step(
            "run",
            machine=machine,
            purpose=purpose,
            command=approval,
            otherwise="they are lost, or were the wrong ones",
        ),
    ]


def _repair_steps(machine: str, disk: DiskReport, size: int, *, is_lost: bool) -> list[Step]:
    """Bring the disk back, or else replace it. If the operator has declared it lost (`is_lost`), only replace it.

    A disk that is fine gets no steps. Nor does one with a rare problem, so that the supervisor's own remedy is shown.
    """
    fault, state = disk["fault"], disk["state"]
    bare_mount_point = fault.get("mount_point")  # set only if no disk is mounted there
    path = bare_mount_point or disk["path"]
    approve_command = fault.get("approval")  # with it, the operator lets Atoll use the directory as it is

    bring_back = step("remount" if state == "failed" else "mount", machine=machine, path=path)
    if fault.get("hangs"):
        bring_back["purpose"] = UNPLUG_REMARK
    elif approve_command and state == "failed":
        # Offer a way without remounting, which is impossible if the directory is on the system's disk, for example.
        bring_back["purpose"] = (
            f"if `dmesg` shows that the disk was not at fault, `{approve_command}` is enough"
        )

    # The operator can approve what is at a member's path now as its replacement. A "waiting" path has such a directory.
    # If only a mount is missing, the data may still exist, so this is offered only after the disk was declared lost.
    has_substitute = disk["member"] and (state == "waiting" or (is_lost and state == "not_mounted"))
    is_lost_and_unusable = is_lost and state in ("failed", "not_mounted")
    if approve_command and has_substitute:
        bring_back["purpose"] = FORMER_DISK_REMARK
        purpose = f"run this on {machine} to use what is at {path} now"
        replace = step("run", machine=machine, purpose=purpose, command=approve_command)
    elif bare_mount_point or fault.get("broken") or is_lost_and_unusable:
        replace = _replace_step(machine, path, size, disk.get("hardware", ""))
    else:
        return []
    return [replace] if is_lost else [bring_back, replace | {"otherwise": "that disk is broken or gone"}]


def _replace_step(machine: str, path: str, size: int, hardware: str) -> Step:
    replace = step("replace", machine=machine, path=path)
    if size:
        replace["bytes"] = size
    if hardware:
        replace["purpose"] = f"take out {hardware}"
    return replace


def _record(disk: DiskReport) -> Disk:
    state = disk["state"]
    record: Disk = {
        "path": disk["path"],
        "state": state,
        "word": NO_DATABASE if _missing_home(disk) else DISK_WORDS.get(state, state),
        "look": _severity(state),
        "problem": disk["problem"],
        "remedy": disk["remedy"],
    }
    return record | {"hardware": hardware} if (hardware := disk.get("hardware")) else record


def _severity(state: str) -> Severity:
    if state == "failed":
        return URGENT
    return CAUTION if state in DISK_CODES or state == "new" else FINE


def _with_advice_to_drop(disk: Disk) -> Disk:
    if disk["state"] == "waiting" or not disk["remedy"]:
        return disk
    drop = "If it is gone for good, take this path off Atoll's list of directories, and restart Atoll."
    return disk | {"remedy": f"{disk['remedy'].rstrip('.')}. {drop}"}


def _fault(
    machine: str, disk: Disk, cause: DiskFault, *, node: str = "", plan: Advice | None = None
) -> UnusableDisk:
    return UNUSABLE_DISKS[DISK_CODES[disk["state"]]](
        ServedDisk(machine, disk["path"], disk.get("hardware", "")),
        problem_text(disk),
        disk["remedy"],
        lacks_database="missing_rows" in cause,
        has_older_database=cause.get("older_database", False),
        machine=machine,
        node=node,
        plan=plan,
    )
