"""The disks of the machines that run `atoll serve`, as their supervisors tell them through any living peer."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from peer.base.uncoded import DISK_CONSENT
from peer.reports.records import Disk, Reason
from peer.reports.report import DiskReport, Report
from peer.status.standing import DISK_CODES, DISKS
from ring.members import Member

WITHOUT = "restart `atoll serve` without this path."


class Disks:
    """`answering` has the members whose entry in `infos` is current. An older report only gives the paths of members."""

    def __init__(
        self, members: Iterable[Member], infos: Mapping[str, Report], answering: Collection[str]
    ) -> None:
        self._members = {member.id: member for member in members}
        self.of_member: dict[str, Disk] = {}
        self.served: set[str] = set()
        """The members that a living supervisor has a disk for."""
        self.others: dict[tuple[str, str], Disk] = {}
        """By machine and path, the disks that hold no member of the ring."""
        given_up = {member for info in infos.values() for member in info.get("given_up", ())}
        for teller in sorted(self._members.values(), key=lambda member: member.id not in answering):
            for told in infos.get(teller.id, {}).get("disks", ()):
                member, current = told["member"], teller.id in answering
                # A member that answers runs elsewhere, whatever is wrong with the place where it was.
                moved = member in answering and told["state"] != "member"
                if member in self._members and not moved:
                    self.served.update([member] * current)
                    disk = _disk(told if current else _fine(told))
                    self.of_member.setdefault(
                        member, disk | {"word": "in use"} if disk["state"] == "member" else disk
                    )
                elif current:
                    disk = _disk(_given_up(told) if member in given_up else told)
                    self.others.setdefault((teller.zone, told["path"]), disk)

    def ails(self, member: str) -> bool:
        return member in self.of_member and self.of_member[member]["state"] in DISK_CODES

    def reasons(self) -> list[Reason]:
        """For disks whose member is in the ring: its copies are missing."""
        ailing = [member for member in self._members.values() if self.ails(member.id)]
        return [_fault(one.zone, self.of_member[one.id]) | {"node": one.name} for one in ailing]

    def warnings(self, *, needed: bool = False) -> list[Reason]:
        """For disks whose member was removed, or that never had one. `needed`: the ring lacks peers for its replicas."""
        ailing = [
            (machine, disk) for (machine, _), disk in self.others.items() if disk["state"] in DISK_CODES
        ]
        return [_fault(machine, disk if needed else _dispensable(disk)) for machine, disk in ailing]


def trouble(disk: Disk | DiskReport) -> str:
    """What is wrong with a disk, to follow its path and a colon."""
    return disk["problem"].removeprefix(disk["path"]).lstrip(": ") or DISKS.get(disk["state"], disk["state"])


def _fine(told: DiskReport) -> DiskReport:
    return told | {"state": "member", "problem": "", "remedy": ""}


def _given_up(told: DiskReport) -> DiskReport:
    """A disk that the operator has declared lost. Its supervisor does not know that, and advises mounting it."""
    consent = None if told["state"] == "failed" else DISK_CONSENT.search(told["remedy"])
    if not consent and told["state"] not in ("not_mounted", "failed"):
        return told
    how = f"use this directory in its place: {consent[0]}" if consent else "mount a new, empty disk there"
    return told | {"remedy": f"its disk was declared lost, so {how}. Or {WITHOUT}"}


def _disk(told: DiskReport) -> Disk:
    state = told["state"]
    return {
        "path": told["path"],
        "state": state,
        "word": DISKS.get(state, state),
        "look": "act" if state == "failed" else "mind" if state in DISK_CODES or state == "new" else "fine",
        "problem": told["problem"],
        "remedy": told["remedy"],
    }


def _dispensable(disk: Disk) -> Disk:
    """A lost disk that the ring does not need, with the other way to end its warning."""
    if disk["state"] == "waiting" or not disk["remedy"] or WITHOUT in disk["remedy"]:
        return disk
    other = f"If it is gone for good, {WITHOUT}"
    return disk | {"remedy": f"{disk['remedy'].rstrip('.')}. {other}"}


def _fault(machine: str, disk: Disk) -> Reason:
    message = f"{disk['path']} on {machine}: {trouble(disk)}"
    found: Reason = {"code": DISK_CODES[disk["state"]], "message": message, "machine": machine}
    if remedy := disk["remedy"]:
        found["remedy"] = f"For {disk['path']} on {machine}: {remedy[0].lower()}{remedy[1:]}"
    return found
