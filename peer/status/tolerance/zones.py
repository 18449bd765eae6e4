"""Finds members whose zone in the ring is not the machine on which they really run.

The ring spreads copies over zones, and normally each machine is one zone. That stops being true if a disk is moved
to another machine, or if two machines have the same host name. Status must count real machines, or it would promise
that a machine may fail when it may not. This module does no I/O.

ZONE-1  All disks of one `atoll serve` are on one machine. A member whose zone is not the name of that machine is a
    *stray*.
ZONE-2  Two `atoll serve` processes with the same name are two machines, unless they share an address or the operator
    chose the name.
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
    """A copy of the epoch `ring` in which each member's zone is its real machine. Only status uses it."""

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
        """The voters depend on the zones, so they must come from the unchanged ring."""
        return self.ring.voters()

    @cached_property
    def rezoned(self) -> Epoch:
        """The next epoch if all strays were given their real zones, as by `atoll node set --zone`."""
        return replace(rebalanced(replace(self.ring, members=self.members)), number=self.number + 1)


def find_strays(ring: Epoch, reports: Mapping[str, Report], hosts: Mapping[str, str]) -> dict[str, str]:
    """The real machine of each stray, by id. `hosts` has the addresses of the members whose reports are current."""
    machines = {member: machine for member, report in reports.items() if (machine := report.get("machine"))}
    chosen_names = {machine["host_name"] for machine in machines.values() if machine["given"]}
    address_of_name: dict[str, str] = {}
    strays: dict[str, str] = {}
    for members in _group_by_machine(ring, machines):
        machine = machines[members[0].id]
        # If every member has another zone than at its start, the operator has renamed the machine.
        was_renamed = all(member.zone != machines[member.id]["zone"] for member in members)
        name, host_name = members[0].zone if was_renamed else machine["name"], machine["host_name"]
        if address := next((hosts[member.id] for member in members if member.id in hosts), ""):
            # A name belongs to the first machine that has it as its host name. Another one needs a new name (ZONE-2).
            if name == host_name:
                address_of_name.setdefault(name, address)
            is_shared_on_purpose = name == host_name and name in chosen_names
            if address_of_name.get(name, address) != address and not is_shared_on_purpose:
                name = _unused_name(ring, members, host_name)
        strays |= {member.id: name for member in members if member.zone != name}
    return strays


def _group_by_machine(ring: Epoch, machines: Mapping[str, MachineReport]) -> list[list[Member]]:
    """The members of each `atoll serve` (ZONE-1). A machine with a better right to its name comes earlier."""
    groups: dict[str, list[Member]] = {}
    for member in ring.members:
        if member.id in machines:
            groups.setdefault(machines[member.id]["supervisor"], []).append(member)

    def precedence(members: list[Member]) -> tuple[bool, int]:
        # Of two machines with one host name, the later has a disk whose name got a suffix, and so is longer.
        machine = machines[members[0].id]
        return machine["host_name"] != machine["name"], max(len(member.name) for member in members)

    return sorted(groups.values(), key=precedence)


def _unused_name(ring: Epoch, members: list[Member], host_name: str) -> str:
    """The host name of the machine with these members, with a suffix if other members have it as their zone."""
    is_taken = any(other.zone == host_name and other not in members for other in ring.members)
    return f"{host_name[:64]}-{members[0].id[:4]}" if is_taken else host_name
