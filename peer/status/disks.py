"""The disks of the machines that run `atoll serve`, as their supervisors tell them through any living peer."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from peer.base.uncoded import DISK_BROKEN, DISK_CONSENT, DISK_HANGS, DISK_UNMOUNTED
from peer.base.words import with_hardware
from peer.reports.advice import Step, advice, either, step
from peer.reports.records import Disk, Reason
from peer.reports.report import DiskReport, Report
from peer.status.node_status import DISK_CODES, DISK_WORDS
from ring.members import Member

WITHOUT = "take this path off Atoll's list of directories, and restart Atoll."
UNPLUG = "if it cannot be unmounted, unplug it or restart the machine"
FORMER = "the disk that was there before"


class Disks:
    """`answering` has the members whose entry in `infos` is current. An older report only gives the paths of members."""

    def __init__(
        self, members: Iterable[Member], infos: Mapping[str, Report], answering: Collection[str]
    ) -> None:
        self._members = {member.id: member for member in members}
        self.of_member: dict[str, Disk] = {}
        self.served: set[str] = set()
        """The members that a living supervisor has a disk for."""
        self.shares: dict[str, str] = {}
        """For a served member, the path of another one on the same disk."""
        self.others: dict[tuple[str, str], Disk] = {}
        """By machine and path, the disks that hold no member of the ring."""
        self.steps: dict[str | tuple[str, str], list[Step]] = {}
        """By the keys of `of_member` and `others`: how to get the disk back, and how to replace it."""
        given_up = {member for info in infos.values() for member in info.get("given_up", ())}
        for teller in sorted(self._members.values(), key=lambda member: member.id not in answering):
            for told in infos.get(teller.id, {}).get("disks", ()):
                member, current = told["member"], teller.id in answering
                weight = self._members[member].weight if member in self._members else 0
                size = infos.get(member, {}).get("disk_bytes", weight)
                steps = _steps(teller.zone, told, size, lost=member in given_up)
                # A member that answers runs elsewhere, whatever is wrong with the place where it was.
                moved = member in answering and told["state"] != "member"
                now_on = self._members[member].zone if member in self._members else teller.zone
                if now_on != teller.zone and (moved or "machine" in infos.get(member, {})):
                    moved = True
                    if told["state"] in DISK_CODES:
                        told = told | {"problem": f"its disk is now in {now_on}"}
                        steps = [step("drop", machine=teller.zone, path=told["path"])]
                if member in self._members and not moved:
                    self.served.update([member] * current)
                    self.steps.setdefault(member, steps)
                    if current and (other := told.get("shares")):
                        self.shares[member] = other
                    disk = _disk(told if current else _fine(told))
                    self.of_member.setdefault(
                        member, disk | {"word": "in use"} if disk["state"] == "member" else disk
                    )
                elif current:
                    disk = _disk(told | {"remedy": advice(*steps)["remedy"]} if steps else told)
                    self.steps.setdefault((teller.zone, told["path"]), steps)
                    self.others.setdefault((teller.zone, told["path"]), disk)

    def ails(self, member: str) -> bool:
        return member in self.of_member and self.of_member[member]["state"] in DISK_CODES

    def runs(self, member: str) -> bool:
        """Whether a living supervisor runs the member, and knows of no problem."""
        disk = self.of_member[member] if member in self.served else None
        return disk is not None and disk["state"] == "member" and not disk["problem"]

    def reasons(self) -> list[Reason]:
        """For disks whose member is in the ring: its copies are missing."""
        ailing = [member for member in self._members.values() if self.ails(member.id)]
        return [_fault(one.zone, self.of_member[one.id]) | {"node": one.name} for one in ailing]

    def warnings(self, *, needed: bool = False) -> list[Reason]:
        """For disks whose member was removed, or that never had one. `needed`: the ring lacks peers for its replicas."""
        warnings = []
        for (machine, path), disk in self.others.items():
            if steps := self.steps[machine, path]:
                drop = (
                    [] if needed or steps[0]["do"] == "drop" else [step("drop", machine=machine, path=path)]
                )
                warnings.append(
                    _fault(machine, disk) | advice(*either(steps, "you have no other disk", drop))
                )
            elif disk["state"] in DISK_CODES:
                warnings.append(_fault(machine, disk if needed else _dispensable(disk)))
        return warnings


def trouble(disk: Disk | DiskReport) -> str:
    """What is wrong with a disk, to follow its path and a colon."""
    return disk["problem"].removeprefix(disk["path"]).lstrip(": ") or DISK_WORDS.get(
        disk["state"], disk["state"]
    )


def _fine(told: DiskReport) -> DiskReport:
    return told | {"state": "member", "problem": "", "remedy": ""}


def _steps(machine: str, disk: DiskReport, size: int, *, lost: bool) -> list[Step]:
    """No steps for a rare problem, of which the supervisor knows more. `lost`: the operator has declared the disk lost."""
    unmounted, consent = DISK_UNMOUNTED.match(disk["problem"]), DISK_CONSENT.search(disk["remedy"])
    path, state = (unmounted and unmounted[1]) or disk["path"], disk["state"]
    back = step("remount" if state == "failed" else "mount", machine=machine, path=path)
    anew = step("replace", machine=machine, path=path)
    if DISK_HANGS.match(disk["problem"]):
        back["purpose"] = UNPLUG
    elif consent and state == "failed":  # not every directory can be unmounted
        back["purpose"] = f"if `dmesg` shows that the disk was not at fault, {consent[0]} is enough"
    if size:
        anew["bytes"] = size
    if hardware := disk.get("hardware"):
        anew["purpose"] = f"take out {hardware}"
    if consent and disk["member"] and (state == "waiting" or (lost and state == "not_mounted")):
        back["purpose"] = FORMER
        purpose = f"run this on {machine} to use what is at {path} now"
        anew = step("run", machine=machine, purpose=purpose, command=consent[0].strip("`"))
    elif not (
        unmounted or DISK_BROKEN.match(disk["remedy"]) or (lost and state in ("failed", "not_mounted"))
    ):
        return []
    return either([] if lost else [back], "that disk is broken or gone", [anew])


def _disk(told: DiskReport) -> Disk:
    state = told["state"]
    disk: Disk = {
        "path": told["path"],
        "state": state,
        "word": DISK_WORDS.get(state, state),
        "look": "act" if state == "failed" else "mind" if state in DISK_CODES or state == "new" else "fine",
        "problem": told["problem"],
        "remedy": told["remedy"],
    }
    return disk | {"hardware": hardware} if (hardware := told.get("hardware")) else disk


def _dispensable(disk: Disk) -> Disk:
    """A lost disk that the ring does not need, with the other way to end its warning."""
    if disk["state"] == "waiting" or not disk["remedy"] or WITHOUT in disk["remedy"]:
        return disk
    other = f"If it is gone for good, {WITHOUT}"
    return disk | {"remedy": f"{disk['remedy'].rstrip('.')}. {other}"}


def _fault(machine: str, disk: Disk) -> Reason:
    message = with_hardware(f"{disk['path']} on {machine}: {trouble(disk)}", disk.get("hardware", ""))
    found: Reason = {"code": DISK_CODES[disk["state"]], "message": message, "machine": machine}
    if remedy := disk["remedy"]:
        found["remedy"] = f"For {disk['path']} on {machine}: {remedy[0].lower()}{remedy[1:]}"
    return found
