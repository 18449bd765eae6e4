"""Chooses the name, zone, ports and other options of each peer of a machine. It writes nothing.

A machine runs one peer for each data directory (one disk each). Its name is the *zone* of its peers, by which the ring
keeps copies apart. All its peers share one S3 port and one API port, but each has its own peer port.

The options come from the command line (`machine.given`), from what each disk has stored (`scan.options`), and from the
roster, the machine's list of its disks. A disk that is a cluster member already keeps its name and port. A new disk
inherits the options of the first member. `scan.known` is what a member last knew of the ring.
"""

from __future__ import annotations

import ipaddress
import itertools
import math
import re
import shlex
import socket
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from gossip.record import NAME_BYTES
from peer.machine.disk_scan import DiskScan
from peer.machine.first_epoch import ignored_code_warning
from peer.machine.network_identity import NetworkIdentity
from peer.machine.roster import PendingJoin, RosterEntry
from peer.machine.roster_check import MIN_SIZE_RATIO, RosterCheck
from peer.machine.settings import MachineConfig
from peer.runtime.advertise import Readdressed
from peer.runtime.settings import DEFAULT_PORT, PeerConfig, merged

SHARED = (
    "host", "advertise", "tls", "tls_cert", "tls_key", "insecure", "domain", "site_domain", "public_url",
    "trusted_proxies", "metrics_public",
)  # fmt: skip
"""The options that must be the same for all peers, because they serve clients on the same ports."""
_PORT_OPTIONS = ("s3_port", "api_port", "peer_port")
"""Their defaults are DEFAULT_PORT and the next two ports."""
_NOT_INHERITED = ("name", "capacity_bytes")
_SUFFIX_BYTES = len("-disk999-0000")


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnPortsConfig(Readdressed):
    """The options of a peer whose disk has stored other S3 and API ports (`own_ports`) than the machine uses.

    Such a disk was once run alone, with `atoll peer`. Its peer now listens on the machine's ports, but stores `own_ports`
    again, so that `atoll peer` can still run it as before. The base class is a PeerConfig whose address may change.
    """

    own_ports: tuple[int, int]

    def to_json(self) -> dict[str, Any]:
        s3_port, api_port = self.own_ports
        return PeerConfig.to_json(self) | {"s3_port": s3_port, "api_port": api_port}


class PeerOptions:
    """The options of a machine's peers.

    `served` are the directories that get a peer. `replaces` maps a new disk to the dead one that it replaces. `check` is
    the comparison of the directories with the roster:

    check.scans     every directory that the operator has given, served or not
    check.running   those whose peer is running
    check.present   those that hold a member, each with its entry in the roster
    check.absent    the roster's other disks
    check.active    the entries, present or absent, that are not *retired* (replaced or removed)
    check.previous  the roster as it was stored
    """

    def __init__(
        self,
        machine: MachineConfig,
        identity: NetworkIdentity,
        check: RosterCheck,
        served: Mapping[Path, DiskScan],
        replaces: Mapping[Path, RosterEntry],
    ) -> None:
        self._machine, self._check, self._served, self._replaces = machine, check, served, replaces
        first_member = next((check.scans[path] for path in check.present), DiskScan())
        self._inherited = {
            name: value for name, value in first_member.options.items() if name not in _NOT_INHERITED
        }
        self._address_options = identity.option_overrides(first_member.options, machine.given)
        self.zone: str = self._choose_zone(default_machine_name(machine, identity))
        stored_ports = check.previous.ports or [
            first_member.options.get(name, DEFAULT_PORT + offset) for offset, name in enumerate(_PORT_OPTIONS)
        ]
        s3, api, first_peer = (
            machine.given.get(name, port) for name, port in zip(_PORT_OPTIONS, stored_ports, strict=True)
        )
        self.ports: tuple[int, int, int] = s3, api, first_peer
        _, _, stored_first_peer = stored_ports
        self._client_ports, self._first_peer_port = (s3, api), first_peer
        self._peer_ports = self._choose_peer_ports(renumber=first_peer != stored_first_peer)
        self._names = self._choose_names()

    def _choose_zone(self, default: str) -> str:
        """Return the machine's zone. `default` is the one that it would get if it were new.

        The machine keeps its former zone even if its host name or its disks change. A backup to a local folder refers to
        the machine by its zone, and would stop if that changed unasked.
        """
        check, machine = self._check, self._machine
        members = [check.scans[path] for path, entry in check.present.items() if not entry.retired]
        member_zones = list(dict.fromkeys(scan.zone for scan in members if scan.zone))
        # `atoll setup` sets `forces_zone`, after it has checked the backups.
        is_default_wanted = machine.forces_zone or (machine.given.get("zone") and not member_zones)
        if is_default_wanted or default in member_zones:
            return default
        if len(member_zones) == 1:
            # Adopt the members' zone, unless they may be visitors from another machine while this one's disks are away.
            was_changed_in_ring = any(
                check.previous_entry(scan) and scan.zone != scan.options.get("zone") for scan in members
            )
            has_all_disks = not check.absent and len(members) == len(check.present)
            if was_changed_in_ring or has_all_disks:
                return member_zones[0]
        return check.previous.zone or next(iter(member_zones), default)

    def common(self) -> PeerConfig:
        """Return the options that do not depend on a disk. The supervisor uses them for its own checks and alerts."""
        return PeerConfig(data=self._machine.paths[0], **self._with_machine_options(self._inherited))

    def for_peer(self, path: Path) -> PeerConfig:
        scan, given = self._served[path], self._machine.given
        own = {name: value for name, value in scan.options.items() if name not in SHARED}
        inherited = {
            name: value for name, value in self._inherited.items() if name in SHARED or not scan.member
        }
        options = self._with_machine_options(own | inherited)
        options |= {"data": path, "name": self._names[path], "peer_port": self._peer_ports[path]}
        options["zone"] = scan.zone or self.zone
        peer_count = self._peers_on_file_system(scan)
        if peer_count > 1 and (not scan.member or "capacity_bytes" in given):
            # Peers on one file system divide its capacity equally.
            total_bytes = given.get("capacity_bytes") or scan.known_location.total_bytes
            options["capacity_bytes"] = max(total_bytes // peer_count, 1)
        own_ports = self._ports_to_remember(own)
        config = OwnPortsConfig(**options, own_ports=own_ports) if own_ports else PeerConfig(**options)
        # Let it join through the machine's other members, too. Their address is its own, so it knows when that changes.
        siblings = [other for other in self._served if other != path and self._served[other].member]
        seeds = (*config.join, *((config.advertised_host, self._peer_ports[other]) for other in siblings))
        return replace(config, join=tuple(dict.fromkeys(seeds)), replace=self._member_to_replace(path))

    def _ports_to_remember(self, stored: Mapping[str, Any]) -> tuple[int, int] | None:
        """Return the S3 and API ports that a disk has stored, if they differ from the machine's and should be kept."""
        if len(self._check.scans) == 1 and self._machine.given.keys() & set(_PORT_OPTIONS):
            return None  # ports that are given for a machine's only disk replace the stored ones
        s3_port, api_port = self._client_ports
        ports = stored.get("s3_port", s3_port), stored.get("api_port", api_port)
        return ports if ports != self._client_ports else None

    def _with_machine_options(self, stored: Mapping[str, Any]) -> dict[str, Any]:
        overrides = {
            **self._machine.given,
            **self._address_options,
            **dict(zip(_PORT_OPTIONS, self.ports, strict=True)),
        }
        return merged(overrides | {"zone": self.zone, "join": self._machine.join, "replace": ""}, stored)

    def _member_to_replace(self, path: Path) -> str:
        """Return the name of the member that this disk replaces, or "". `--replace` applies to the first new disk."""
        if path in self._replaces:
            return self._replaces[path].name  # not its id, which changes when a peer rejoins
        new_paths = [
            other for other, scan in self._served.items() if not scan.member and other not in self._replaces
        ]
        return str(self._machine.given.get("replace", "")) if new_paths[:1] == [path] else ""

    def _peers_on_file_system(self, scan: DiskScan) -> int:
        """Count the served directories that share their free space (`pool`) with this one, itself included."""
        return sum(other.known_location.pool == scan.known_location.pool for other in self._served.values())

    def _assigned(self, path: Path) -> RosterEntry | PendingJoin | None:
        """Return the record that already gives this disk a name and a peer port, if there is one.

        That is its entry in the roster, or the note of a join that was interrupted, or the entry of the disk it replaces.
        """
        return self._check.present.get(path) or self._served[path].pending_join or self._replaces.get(path)

    def _choose_peer_ports(self, *, renumber: bool) -> dict[Path, int]:
        """Give each served directory a peer port, counting from the machine's first one.

        Peers keep the ports that they have. If the operator has changed the first port (`renumber`), only running peers
        do. Some peer should have the first port, because other machines know only that one.
        """
        check, first_port = self._check, self._first_peer_port
        ports: dict[Path, int] = {}
        for path in self._served:
            assigned = self._assigned(path)
            keeps_port = path in check.running or not renumber
            if assigned and keeps_port and assigned.peer_port not in (*self._client_ports, *ports.values()):
                ports[path] = assigned.peer_port
        taken = {*self._client_ports, *ports.values()}
        if not renumber:
            taken |= self._reserved_ports()
        free = (port for port in itertools.count(first_port) if port not in taken)
        ports |= {path: next(free) for path in sorted(self._served.keys() - ports.keys(), key=self._sort_key)}
        # If the first port is still unused, the stopped member with the highest port moves there.
        movable = [path for path in ports if path in check.present and path not in check.running]
        if movable and first_port not in (*taken, *ports.values()):
            ports[max(movable, key=ports.__getitem__)] = first_port
        return ports

    def _reserved_ports(self) -> set[int]:
        """Return the ports of the roster's disks. An absent disk keeps its port, because it may return."""
        ports = set()
        for entry in self._check.active:
            is_path_given = Path(entry.path) in self._check.scans
            # The first port is too important to reserve for a disk that the operator has left out.
            if is_path_given or entry.peer_port != self._first_peer_port:
                ports.add(entry.peer_port)
        return ports

    def _sort_key(self, path: Path) -> tuple[float, float, Path]:
        """Order paths by their former port, and then by their disk number. Those that lack either come last."""
        assigned, number = self._assigned(path), self._disk_number(path)
        return assigned.peer_port if assigned else math.inf, math.inf if number is None else number, path

    def _disk_number(self, path: Path) -> int | None:
        return trailing_number(path.name, self._served[path].known_location.mount.name)

    def _choose_names(self) -> dict[Path, str]:
        given_name = self._machine.given.get("name", "")
        is_only_disk = len(self._check.scans) == 1
        names = {path: assigned.name for path in self._served if (assigned := self._assigned(path))}
        for path in sorted(self._served.keys() - names.keys(), key=self._sort_key):
            taken = {*(entry.name for entry in self._check.active), *names.values()}
            if given_name and is_only_disk and given_name not in taken:
                names[path] = given_name
            else:
                names[path] = new_name(given_name or self.zone, self._disk_number(path), taken)
        return names

    def warnings(self) -> Iterator[str]:
        """Warn where the ring has another erasure code, zone or capacity than the machine would choose."""
        cluster = next(
            (scan.known for scan in self._served.values() if scan.member and scan.known.cluster_id), None
        )
        if cluster is not None and (warning := ignored_code_warning(self._machine.code, cluster.code)):
            yield warning
        for path, scan in self._served.items():
            command = f"atoll node set {shlex.quote(scan.name)}"
            share_bytes = scan.known_location.total_bytes // self._peers_on_file_system(scan)
            zone = self._machine.given.get("zone") or self.zone
            if scan.zone and scan.zone != zone:
                remedy = (
                    "Atoll changes that when it is safe, or you do" if zone == self.zone else "change that"
                )
                yield (
                    f"{path} is in zone {scan.zone}, but this machine is {zone}; {remedy} with"
                    f" `{command} --zone {shlex.quote(zone)}`"
                )
            capacity_in_ring = scan.known.weight
            # The ratio tolerates a small excess.
            exceeds_share = capacity_in_ring * MIN_SIZE_RATIO > share_bytes
            if self._peers_on_file_system(scan) > 1 and exceeds_share:
                yield (
                    f"{path} shares its file system, but counts with more than its share; change that with"
                    f" `{command} --capacity {share_bytes}`"
                )


def default_machine_name(machine: MachineConfig, identity: NetworkIdentity) -> str:
    """Return the name that the machine would get if it were new."""
    return machine.given.get("zone") or identity.name or socket.gethostname()


def new_name(machine: str, preferred: int | None, taken: Collection[str]) -> str:
    """Return MACHINE-diskN, with the `preferred` number if that is free, and otherwise with the lowest free one."""
    numbers = itertools.chain([] if preferred is None else [preferred], itertools.count(1))
    names = (f"{_short_name(machine)}-disk{number}" for number in numbers)
    return next(name for name in names if name not in taken)


def trailing_number(*names: str) -> int | None:
    """Return the number of the first name that ends in one of up to three digits, such as 2 for "disk2"."""
    matches = (re.search(r"(?<![0-9])[0-9]{1,3}$", name) for name in names)
    return next((int(match[0]) for match in matches if match), None)


def _short_name(machine: str) -> str:
    """Drop the domain, unless the name begins with an IP address, and leave space for the suffix."""
    try:
        ipaddress.ip_address(re.split("[-:]", machine)[0])
    except ValueError:
        machine = machine.partition(".")[0] or machine
    return machine.encode()[: NAME_BYTES - _SUFFIX_BYTES].decode(errors="ignore").strip()
