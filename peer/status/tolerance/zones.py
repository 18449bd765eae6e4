"""Finds members whose zone in the ring is not the machine on which they really run.

A member is one disk. The ring spreads copies over zones, and normally a member's zone is the name of its machine.
That stops being true if a disk is moved to another machine, or if two machines have the same host name. Status must
count real machines, or it would promise that a machine may fail although that would stop the cluster.

Each machine runs one supervisor, `atoll serve`, and every member includes the supervisor's `MachineReport` in its own
report. A machine has a *name*, which it keeps from its first start, and a *default name*, which it would get if it
were new: the option `--zone` if that is given, and otherwise usually its host name.

ZONE-1  All disks of one supervisor are on one machine. A member whose zone is not the name of that machine is a
    *stray*.
ZONE-2  Two supervisors that report the same name are two machines, unless they share a network address, or the
    operator chose that name with `--zone`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property

from peer.reports.report import MachineReport, Report
from ring.changes import rebalanced
from ring.epoch import Epoch
from ring.members import Member


@dataclass(frozen=True, kw_only=True)
class RealZonesEpoch(Epoch):
    """A copy of `ring`, one version of the ring, in which each member's zone is its real machine. Only status uses it."""

    ring: Epoch
    strays: Mapping[str, str]
    """The real machine of each stray, by member id."""

    @classmethod
    def from_ring(cls, ring: Epoch, strays: Mapping[str, str]) -> RealZonesEpoch:
        values = {field.name: getattr(ring, field.name) for field in fields(Epoch) if field.init}
        values["members"] = [
            replace(member, zone=strays.get(member.id, member.zone)) for member in ring.members
        ]
        return cls(**values, ring=ring, strays=strays)

    def voters(self) -> tuple[str, ...]:
        """The members that decide on ring changes. They are chosen by zone, so they must come from the unchanged ring."""
        return self.ring.voters()

    @cached_property
    def rezoned(self) -> Epoch:
        """The next epoch if all strays were given their real zones, as by `atoll node set --zone`."""
        return replace(rebalanced(replace(self.ring, members=self.members)), number=self.number + 1)


def find_strays(ring: Epoch, reports: Mapping[str, Report], hosts: Mapping[str, str]) -> dict[str, str]:
    """The real machine of each stray, by id. `hosts` has the addresses of the members whose reports are current."""
    machines = {member: machine for member, report in reports.items() if (machine := report.get("machine"))}
    names_from_zone_option = {_default_name(machine) for machine in machines.values() if machine["given"]}
    # A name belongs to the first machine that has it as both its name and its default name.
    address_of_name_owner: dict[str, str] = {}
    strays: dict[str, str] = {}
    for members in _group_by_machine(ring, machines):
        name = _present_name(members, machines)
        default_name = _default_name(machines[members[0].id])
        if address := next((hosts[member.id] for member in members if member.id in hosts), ""):
            if name == default_name:
                address_of_name_owner.setdefault(name, address)
            belongs_to_other_machine = address_of_name_owner.get(name, address) != address
            is_shared_on_purpose = name == default_name and name in names_from_zone_option
            if belongs_to_other_machine and not is_shared_on_purpose:  # ZONE-2
                name = _unused_name(ring, members, default_name)
        strays |= {member.id: name for member in members if member.zone != name}
    return strays


def _default_name(machine: MachineReport) -> str:
    return machine["host_name"]


def _present_name(members: list[Member], machines: Mapping[str, MachineReport]) -> str:
    """The name of the machine with these members: the reported one, unless the operator has since rezoned them all."""
    zone_at_start = {member.id: machines[member.id]["zone"] for member in members}
    if all(member.zone != zone_at_start[member.id] for member in members):
        return members[0].zone
    return machines[members[0].id]["name"]


def _group_by_machine(ring: Epoch, machines: Mapping[str, MachineReport]) -> list[list[Member]]:
    """The members of each supervisor (ZONE-1). Of two machines with one name, the one that is to keep it comes first."""
    groups: dict[str, list[Member]] = {}
    for member in ring.members:
        if member.id in machines:
            groups.setdefault(machines[member.id]["supervisor"], []).append(member)

    def precedence(members: list[Member]) -> tuple[bool, int]:
        machine = machines[members[0].id]
        has_other_than_default_name = machine["name"] != _default_name(machine)
        # Otherwise the machine that joined first wins. Members are named MACHINE-diskN, and a joining member whose
        # name is taken gets a suffix. So the machine that joined later has a longer member name.
        longest_member_name = max(len(member.name) for member in members)
        return has_other_than_default_name, longest_member_name

    return sorted(groups.values(), key=precedence)


def _unused_name(ring: Epoch, members: list[Member], default_name: str) -> str:
    """A new name for the machine with these members: its default name, with a suffix if others have that as their zone."""
    is_taken = any(other.zone == default_name and other not in members for other in ring.members)
    return f"{default_name[:64]}-{members[0].id[:4]}" if is_taken else default_name
