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

from peer.reports.report import Report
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
    """The machine of each stray, by id. `hosts` has the addresses of the members whose reports are current."""
    homes = {member: home for member, report in reports.items() if (home := report.get("machine"))}
    groups: dict[str, list[Member]] = {}
    for member in ring.members:
        if member.id in homes:
            groups.setdefault(homes[member.id]["supervisor"], []).append(member)
    strays: dict[str, str] = {}
    host_of_name: dict[str, str] = {}
    chosen = {home["host_name"] for home in homes.values() if home["given"]}

    def seniority(group: list[Member]) -> tuple[bool, int]:
        """Of two machines with one host name, the later has a disk whose name got a suffix."""
        home = homes[group[0].id]
        return home["host_name"] != home["name"], max(len(one.name) for one in group)

    for group in sorted(groups.values(), key=seniority):
        home = homes[group[0].id]
        renamed = all(one.zone != homes[one.id]["zone"] for one in group)
        name, own = group[0].zone if renamed else home["name"], home["host_name"]
        if host := next((hosts[one.id] for one in group if one.id in hosts), ""):
            if name == own:
                host_of_name.setdefault(name, host)
            if host_of_name.get(name, host) != host and not (name == own and name in chosen):  # ZONE-2
                taken = any(one.zone == own and one not in group for one in ring.members)
                name = f"{own[:64]}-{group[0].id[:4]}" if taken else own
        strays |= {one.id: name for one in group if one.zone != name}
    return strays
