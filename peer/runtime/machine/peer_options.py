"""Builds the configuration of each peer of a machine. It writes nothing.

An option on the command line (`machine.given`) overrides what a disk has stored from its last start (`scan.options`). A new
disk has stored nothing, so it inherits the options of the machine's first member.
"""

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from peer.runtime import founding
from peer.runtime.advertise import Readdressed
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.mounts import Location
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.numbering import PeerNumbering
from peer.runtime.machine.roster import RosterEntry
from peer.runtime.machine.roster_check import MIN_SIZE_RATIO, RosterCheck
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.machine.zone import choose_zone
from peer.runtime.settings import DEFAULT_PORT, PeerConfig, merged

SHARED = (
    "host", "advertise", "tls", "tls_cert", "tls_key", "insecure", "domain", "site_domain", "public_url",
    "trusted_proxies",
)  # fmt: skip
"""The options that must be the same for all peers, because they serve clients on the same ports."""
_PORT_OPTIONS = ("s3_port", "api_port", "peer_port")
"""Their defaults are DEFAULT_PORT and the next two ports."""
_NOT_INHERITED = ("name", "capacity_bytes")


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnPortsConfig(Readdressed):
    """The configuration of a disk that was once run alone, with `atoll peer`, on other S3 and API ports (`own_ports`).

    Its peer now listens on the machine's ports. But the options that it saves to its disk (`to_json`) keep `own_ports`, so
    that `atoll peer` can still run it as before.

    When the machine's IP address changes, a configuration is converted to a `Readdressed` (a kind of PeerConfig), unless it
    is one already. That conversion would lose `own_ports`, so this class derives from `Readdressed`.
    """

    own_ports: tuple[int, int]

    def to_json(self) -> dict[str, Any]:
        s3_port, api_port = self.own_ports
        options = PeerConfig.to_json(self)  # a plain `super()` fails in a dataclass with slots
        return options | {"s3_port": s3_port, "api_port": api_port}


class PeerOptions:
    def __init__(
        self,
        machine: MachineConfig,
        identity: NetworkIdentity,
        check: RosterCheck,
        served: Mapping[Path, DiskScan],
        replaces: Mapping[Path, RosterEntry],
    ) -> None:
        """`replaces` maps a new disk to the dead one that it replaces."""
        self._machine, self._check, self._served, self._replaces = machine, check, served, replaces
        members = (check.scans[path] for path in check.present)
        # The scan of a locked disk lacks the sealed options, so prefer another.
        first_member = min(members, key=lambda scan: bool(scan.locked), default=DiskScan())
        self._inherited = {
            name: value for name, value in first_member.options.items() if name not in _NOT_INHERITED
        }
        self._address_options = identity.option_overrides(first_member.options, machine.given)
        """New values for `host` and `advertise`, where the stored ones should not be used."""
        self.zone: str = choose_zone(machine, identity, check)
        stored_ports = check.previous.ports or [
            first_member.options.get(name, DEFAULT_PORT + offset) for offset, name in enumerate(_PORT_OPTIONS)
        ]
        s3, api, first_peer = (
            machine.given.get(name, port) for name, port in zip(_PORT_OPTIONS, stored_ports, strict=True)
        )
        self.ports: tuple[int, int, int] = s3, api, first_peer
        _, _, stored_first_peer = stored_ports
        self._client_ports = s3, api
        numbering = PeerNumbering(check, served, replaces)
        self._peer_ports = numbering.choose_ports(
            first_peer, self._client_ports, renumber=first_peer != stored_first_peer
        )
        self._names = numbering.choose_names(machine.given.get("name", ""), self.zone)

    def common(self) -> PeerConfig:
        """Return the options that do not depend on a disk. The supervisor uses them for its own checks and alerts."""
        return PeerConfig(data=self._machine.paths[0], **self._with_machine_options(self._inherited))

    def for_peer(self, path: Path) -> PeerConfig:
        scan, given = self._served[path], self._machine.given
        own = {name: value for name, value in scan.options.items() if name not in SHARED}
        if scan.member:  # it has its own options, and takes only the shared ones from the first member
            inherited = {name: value for name, value in self._inherited.items() if name in SHARED}
        else:
            inherited = self._inherited
        options = self._with_machine_options(own | inherited)
        options |= {"data": path, "name": self._names[path], "peer_port": self._peer_ports[path]}
        options["zone"] = scan.zone or self.zone  # a member stays in the zone that it has in the ring
        peer_count = self._peers_on_file_system(scan)
        if peer_count > 1 and (not scan.member or "capacity_bytes" in given):
            # Peers on one file system divide its capacity equally. A member keeps its own unless a new one is given.
            total_bytes = given.get("capacity_bytes") or _file_system(scan).total_bytes
            options["capacity_bytes"] = max(total_bytes // peer_count, 1)
        own_ports = self._ports_to_remember(own)
        config = OwnPortsConfig(**options, own_ports=own_ports) if own_ports else PeerConfig(**options)
        # The peer can also find the cluster through the machine's other members, which are on the same host.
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
        """Return the `stored` options, overridden by the command line and by what was chosen for the whole machine."""
        overrides = {
            **self._machine.given,
            **self._address_options,
            **dict(zip(_PORT_OPTIONS, self.ports, strict=True)),
        }
        overrides |= {"zone": self.zone, "join": self._machine.join, "replace": ""}
        overrides["founding"] = founding.given_in(self._machine.given, self._machine.code)
        return merged(given=overrides, kept=stored)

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
        return sum(_file_system(other).pool == _file_system(scan).pool for other in self._served.values())

    def warnings(self) -> Iterator[str]:
        """Warn where the ring has another zone or capacity than the machine would choose."""
        for path, scan in self._served.items():
            command = f"atoll node set {shlex.quote(scan.name)}"
            yield from self._zone_warning(path, scan, command)
            yield from self._capacity_warning(path, scan, command)

    def _zone_warning(self, path: Path, scan: DiskScan, command: str) -> Iterator[str]:
        wanted_zone = self._machine.given.get("zone") or self.zone
        if not scan.zone or scan.zone == wanted_zone:
            return
        problem = f"{path} is in zone {scan.zone}, but this machine is {wanted_zone}"
        zone_command = f"`{command} --zone {shlex.quote(wanted_zone)}`"
        if wanted_zone == self.zone:  # for example, the disk was moved here from another machine
            yield f"{problem}; Atoll changes that when it is safe, or you do with {zone_command}"
        else:  # the operator has given a new `--zone`, which alone does not move existing members
            yield f"{problem}; change that with {zone_command}"

    def _capacity_warning(self, path: Path, scan: DiskScan, command: str) -> Iterator[str]:
        peer_count = self._peers_on_file_system(scan)
        share_bytes = _file_system(scan).total_bytes // peer_count
        capacity_in_ring = scan.known.weight
        # MIN_SIZE_RATIO is a little below 1, so a small excess is tolerated.
        if peer_count > 1 and capacity_in_ring * MIN_SIZE_RATIO > share_bytes:
            yield (
                f"{path} shares its file system, but counts with more than its share; change that with"
                f" `{command} --capacity {share_bytes}`"
            )


def _file_system(scan: DiskScan) -> Location:
    return scan.known_location
