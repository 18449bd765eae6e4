"""The names, zones, ports and other options of a machine's peers. Pure."""

from __future__ import annotations

import ipaddress
import itertools
import re
import shlex
import socket
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from gossip.record import NAME_BYTES
from peer.machine.disk_scan import DiskScan
from peer.machine.first_epoch import unheeded
from peer.machine.network_identity import NetworkIdentity
from peer.machine.roster import Entry
from peer.machine.roster_check import LEAST_SIZE, RosterCheck
from peer.machine.settings import MachineConfig
from peer.runtime.advertise import Readdressed
from peer.runtime.settings import DEFAULT_PORT, PeerConfig, merged

SHARED = (
    "host", "advertise", "tls", "tls_cert", "tls_key", "insecure", "domain", "site_domain", "public_url",
    "trusted_proxies", "metrics_public",
)  # fmt: skip
"""The options that are the same for all peers behind one port."""
_PORTS = ("s3_port", "api_port", "peer_port")
_OWN = ("name", "capacity_bytes")
_SUFFIX_BYTES = len("-disk999-0000")


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnPortsConfig(Readdressed):
    """A peer that `atoll peer` made with other ports than the machine's. DIR/peer.json keeps them, for a way back."""

    own_ports: tuple[int, int]

    def to_json(self) -> dict[str, Any]:
        return PeerConfig.to_json(self) | dict(zip(_PORTS, self.own_ports, strict=False))


class Naming:
    """What the peers of the paths in `served` are. New disks take after the first member."""

    def __init__(
        self, machine: MachineConfig, where: NetworkIdentity, roll: RosterCheck, served: Mapping[Path, DiskScan],
        replaces: Mapping[Path, Entry],
    ) -> None:  # fmt: skip
        self._machine, self._roll, self._served, self._replaces = machine, roll, served, replaces
        first = next((roll.seen[path] for path in roll.present), DiskScan())
        self._inherited = {name: value for name, value in first.options.items() if name not in _OWN}
        self._address = where.option_overrides(first.options, machine.given)
        self.zone: str = self._choose_zone(host_name(machine, where))
        kept = roll.before.ports or [
            first.options.get(name, DEFAULT_PORT + n) for n, name in enumerate(_PORTS)
        ]
        s3, api, peer = (machine.given.get(name, port) for name, port in zip(_PORTS, kept, strict=True))
        self.ports: tuple[int, int, int] = s3, api, peer
        """For S3, for the API, and the first one for peers."""
        self._peer_ports = self._choose_ports(anew=peer != kept[2])
        self._names = self._choose_names()

    def _choose_zone(self, own: str) -> str:
        """A machine keeps its name, whatever its host is called and whichever disks it gets, until the ring gives all
        its disks another zone. Backups name the machine that writes their folder. Setup checks those, and `forces_zone`."""
        roll = self._roll
        disks = [roll.seen[path] for path, entry in roll.present.items() if not entry.retired]
        zones = list(dict.fromkeys(seen.zone for seen in disks if seen.zone))
        if own in zones or self._machine.forces_zone or (not zones and self._machine.given.get("zone")):
            return own
        changed = any(roll.entry(seen) and seen.zone != seen.options.get("zone") for seen in disks)
        if len(zones) == 1 and (changed or not (roll.absent or len(disks) < len(roll.present))):
            return zones[0]
        return roll.before.zone or next(iter(zones), own)

    def common(self) -> PeerConfig:
        """The options of the machine."""
        return PeerConfig(data=self._machine.paths[0], **self._options(self._inherited))

    def peer(self, path: Path) -> PeerConfig:
        """The options of the peer at a path in `served`."""
        seen, given = self._served[path], self._machine.given
        own = {name: value for name, value in seen.options.items() if name not in SHARED}
        shared = {name: value for name, value in self._inherited.items() if name in SHARED or not seen.member}
        options = self._options(own | shared)
        options |= {"data": path, "name": self._names[path], "peer_port": self._peer_ports[path]}
        options["zone"] = seen.zone or self.zone
        if (sharing := self._sharing(seen)) > 1 and (not seen.member or "capacity_bytes" in given):
            options["capacity_bytes"] = max(
                (given.get("capacity_bytes") or seen.known_location.total_bytes) // sharing, 1
            )
        had = tuple(own.get(name, port) for name, port in zip(_PORTS[:2], self.ports, strict=False))
        lodges = had != self.ports[:2] and (len(self._roll.seen) > 1 or not given.keys() & set(_PORTS))
        config = OwnPortsConfig(**options, own_ports=(had[0], had[1])) if lodges else PeerConfig(**options)
        # When the machine's address changes, all its peers move at once.
        members = [one for one, other in self._served.items() if other.member and one != path]
        siblings = ((config.advertised_host, self._peer_ports[one]) for one in members)
        return replace(
            config, join=tuple(dict.fromkeys((*config.join, *siblings))), replace=self._replaced(path)
        )

    def _options(self, kept: Mapping[str, Any]) -> dict[str, Any]:
        now = {**self._machine.given, **self._address, **dict(zip(_PORTS, self.ports, strict=True))}
        return merged(now | {"zone": self.zone, "join": self._machine.join, "replace": ""}, kept)

    def _replaced(self, path: Path) -> str:
        """By name, as the id of a peer changes when it comes back. `--replace` is for the first disk that is new."""
        if path in self._replaces:
            return self._replaces[path].name
        new = [one for one, seen in self._served.items() if not seen.member and one not in self._replaces]
        return str(self._machine.given.get("replace", "")) if new[:1] == [path] else ""

    def _sharing(self, seen: DiskScan) -> int:
        return sum(other.known_location.pool == seen.known_location.pool for other in self._served.values())

    def _earlier(self, path: Path) -> tuple[str, int] | None:
        """The name and the peer port that are decided for this path already."""
        one = self._roll.present.get(path) or self._served[path].claim or self._replaces.get(path)
        return (one.name, one.peer_port) if one else None

    def _choose_ports(self, *, anew: bool) -> dict[Path, int]:
        """Peers keep their ports, unless another first one is given (`anew`)."""
        roll, first, shared = self._roll, self.ports[2], self.ports[:2]
        ports: dict[Path, int] = {}
        for path in self._served:
            earlier = self._earlier(path)
            if (
                earlier
                and (not anew or path in roll.running)
                and earlier[1] not in (*shared, *ports.values())
            ):
                ports[path] = earlier[1]
        # Other machines know only the first port, so it does not stay with a disk that is no longer given.
        away = [one for one in roll.living if one.peer_port != first or Path(one.path) in roll.seen]
        taken = {*shared, *ports.values(), *(one.peer_port for one in away if not anew)}
        free = (port for port in itertools.count(first) if port not in taken)
        ports |= {path: next(free) for path in sorted(self._served.keys() - ports.keys(), key=self._order)}
        movable = [path for path in ports if path in roll.present and path not in roll.running]
        if movable and first not in (*taken, *ports.values()):
            ports[max(movable, key=ports.__getitem__)] = first
        return ports

    def _order(self, path: Path) -> tuple[int, list[int], Path]:
        earlier = self._earlier(path)
        return earlier[1] if earlier else 1 << 16, self._number(path) or [1000], path

    def _number(self, path: Path) -> list[int]:
        return trailing_number(path.name, self._served[path].known_location.mount.name)

    def _choose_names(self) -> dict[Path, str]:
        label = self._machine.given.get("name", "")
        names = {path: earlier[0] for path in self._served if (earlier := self._earlier(path))}
        for path in sorted(self._served.keys() - names.keys(), key=self._order):
            taken = {*(one.name for one in self._roll.living), *names.values()}
            whole = label and len(self._roll.seen) == 1 and label not in taken
            names[path] = label if whole else new_name(label or self.zone, self._number(path), taken)
        return names

    def warnings(self) -> Iterator[str]:
        """Where the ring's idea of a member or of the code differs from the machine's, each with its command."""
        known = next(
            (seen.known for seen in self._served.values() if seen.member and seen.known.cluster_id), None
        )
        if known is not None and (warning := unheeded(self._machine.code, known.code)):
            yield warning
        for path, seen in self._served.items():
            command, share = (
                f"atoll node set {shlex.quote(seen.name)}",
                seen.known_location.total_bytes // self._sharing(seen),
            )
            if seen.zone not in ("", zone := self._machine.given.get("zone") or self.zone):
                how = "Atoll changes that when it is safe, or you do" if zone == self.zone else "change that"
                yield (
                    f"{path} is in zone {seen.zone}, but this machine is {zone}; {how} with"
                    f" `{command} --zone {shlex.quote(zone)}`"
                )
            if self._sharing(seen) > 1 and seen.known.weight * LEAST_SIZE > share:
                yield (
                    f"{path} shares its file system, but counts with more than its share; change that with"
                    f" `{command} --capacity {share}`"
                )


def host_name(machine: MachineConfig, where: NetworkIdentity) -> str:
    """The name that the machine would get if it were new."""
    return machine.given.get("zone") or where.name or socket.gethostname()


def new_name(machine: str, wanted: list[int], taken: Collection[str]) -> str:
    """MACHINE-diskN, with a `wanted` number if that is free, and otherwise the lowest free one."""
    names = (f"{_short(machine)}-disk{number}" for number in itertools.chain(wanted, itertools.count(1)))
    return next(name for name in names if name not in taken)


def trailing_number(*names: str) -> list[int]:
    """The first number with which one of the names ends; empty if there is none."""
    found = (re.search(r"(?<![0-9])[0-9]{1,3}$", part) for part in names)
    return [int(one[0]) for one in found if one][:1]


def _short(machine: str) -> str:
    """Without a domain. What begins with an IP address stays whole."""
    try:
        ipaddress.ip_address(re.split("[-:]", machine)[0])
    except ValueError:
        machine = machine.partition(".")[0] or machine
    return machine.encode()[: NAME_BYTES - _SUFFIX_BYTES].decode(errors="ignore").strip()
