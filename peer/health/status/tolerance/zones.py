"""Finds the *strays*: disks that run on another machine than the ring says.

A member's zone is wrong if the disk was moved to another machine. It also misleads if two machines have the same host name,
because they then look like one. Status must count real machines, or it would promise that a machine may fail although that
would stop the cluster.

Every member passes on what its supervisor says about the machine (a `MachineReport`).

ZONE-1  All disks of one supervisor are on one machine. A member whose zone is not the name of that machine is a stray.
ZONE-2  Two supervisors that report the same name are two machines, unless they share a network address, or the
    operator gave them that name on purpose.
"""

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property

from peer.base.reports.report import MachineReport, Report
from ring.changes import rebalanced
from ring.epoch import Epoch
from ring.members import Member


@dataclass(frozen=True, kw_only=True)
class RealZonesEpoch(Epoch):
    """A corrected copy of an epoch: each stray has its real machine as its zone."""

    ring: Epoch
    """The uncorrected epoch."""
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


@dataclass(frozen=True)
class _Machine:
    """One supervisor and its disks."""

    members: list[Member]
    reported_name: str
    """The name with which the supervisor started. A machine keeps its name from one start to the next."""
    default_name: str
    """The name that the machine would get if it were new: its option `--zone`, or else usually its host name."""
    was_rezoned: bool
    """Whether the ring has given every one of these members another zone since that member started."""

    @property
    def name(self) -> str:
        """Rezoning all disks renames a machine, although its running supervisor still reports the old name."""
        return self.members[0].zone if self.was_rezoned else self.reported_name


def find_strays(ring: Epoch, reports: Mapping[str, Report], hosts: Mapping[str, str]) -> dict[str, str]:
    """Return the name of the real machine of each stray, by member id.

    `reports` has each member's last report. `hosts` has the network addresses of the members that answer now.
    """
    machine_reports = {id: part for id, report in reports.items() if (part := report.get("machine"))}
    machines = _group_into_machines(ring, machine_reports)
    # "given" says that the machine was started with `--zone`. "host_name" is its default name, here that option's value.
    zone_options = {report["host_name"] for report in machine_reports.values() if report["given"]}
    namesakes = _find_namesakes(machines, hosts, zone_options)
    strays: dict[str, str] = {}
    for machine in machines:
        name = _new_name(ring, machine) if machine in namesakes else machine.name
        strays |= {member.id: name for member in machine.members if member.zone != name}
    return strays


def _group_into_machines(ring: Epoch, reports: Mapping[str, MachineReport]) -> list[_Machine]:
    """Group the members by supervisor (ZONE-1). The machines with the best right to their names come first."""
    by_supervisor: dict[str, list[Member]] = {}
    for member in ring.members:
        if member.id in reports:
            by_supervisor.setdefault(reports[member.id]["supervisor"], []).append(member)
    machines = []
    for members in by_supervisor.values():
        report = reports[members[0].id]
        zone_at_start = {member.id: reports[member.id]["zone"] for member in members}
        was_rezoned = all(member.zone != zone_at_start[member.id] for member in members)
        machines.append(
            _Machine(
                members,
                reported_name=report["name"],
                default_name=report["host_name"],
                was_rezoned=was_rezoned,
            )
        )
    return sorted(machines, key=_precedence)


def _precedence(machine: _Machine) -> tuple[bool, int]:
    """A sort key: first the machines that report their default names, and of those first the one that joined first.

    The members' names show the order of joining. The first host called "nas" has the member "nas-disk1". The member of a
    second host "nas" finds that name taken, and gets a longer one with a suffix.
    """
    reports_other_name = machine.reported_name != machine.default_name
    return reports_other_name, max(len(member.name) for member in machine.members)


def _find_namesakes(
    machines: list[_Machine], hosts: Mapping[str, str], zone_options: set[str]
) -> list[_Machine]:
    """Return the machines that by accident have the name of another machine, and so need a new one (ZONE-2).

    The name "nas" belongs to the first of the `machines` that is called "nas" and also has that as its default name. Any
    later "nas" at another address is a namesake. It may be a second host called "nas", or a new machine that has taken the
    name from a disk that was moved into it.

    In two cases the operator wants several machines to count as one, for example as "rack":

    - "rack" is the default name of none of them, so it must have been set by hand. Then it belongs to no machine.
    - It is their default name, and at least one was started with `--zone rack`. `zone_options` has all such names.
    """
    owner_address: dict[str, str] = {}  # by name, the address of the machine to which it belongs
    namesakes = []
    for machine in machines:
        address = next((hosts[member.id] for member in machine.members if member.id in hosts), "")
        if not address:  # no member answers, so the machine cannot be compared with others
            continue
        has_default_name = machine.name == machine.default_name
        if has_default_name and machine.name not in owner_address:
            owner_address[machine.name] = address
        belongs_to_other = machine.name in owner_address and owner_address[machine.name] != address
        is_shared_by_option = has_default_name and machine.name in zone_options
        if belongs_to_other and not is_shared_by_option:
            namesakes.append(machine)
    return namesakes


def _new_name(ring: Epoch, namesake: _Machine) -> str:
    """The machine's default name, with a suffix if another machine's members have that as their zone."""
    name = namesake.default_name
    is_taken = any(other.zone == name and other not in namesake.members for other in ring.members)
    return f"{name[:64]}-{namesake.members[0].id[:4]}" if is_taken else name
