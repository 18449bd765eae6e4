"""Gives each peer of a machine a name, such as "nas-disk2", and a peer port, on which other peers call it.

Some peer should have the first port, because the `--join` lists of other machines name only that one. A disk keeps its name
and port once it has them, and a replacement takes over those of the dead disk.
"""

import ipaddress
import itertools
import math
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from gossip.record import NAME_BYTES
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.roster import PendingJoin, RosterEntry
from peer.runtime.machine.roster_check import RosterCheck

_SUFFIX_BYTES = len("-disk999-0000")
"""If another machine has a peer of the same name, the cluster appends four digits of the disk's id when it joins."""


class PeerNumbering:
    """`replaces` maps a new disk to the dead one that it replaces."""

    def __init__(
        self, check: RosterCheck, served: Mapping[Path, DiskScan], replaces: Mapping[Path, RosterEntry]
    ) -> None:
        self._check, self._served, self._replaces = check, served, replaces

    def choose_ports(
        self, first_port: int, client_ports: Collection[int], *, renumber: bool
    ) -> dict[Path, int]:
        """Return the peer ports, which avoid the machine's S3 and API ports (`client_ports`).

        `renumber` means that the operator has changed the first port. Then only running peers keep their ports."""
        check = self._check
        ports: dict[Path, int] = {}
        for path in self._served:
            assigned = self._assigned(path)
            keeps_port = path in check.running or not renumber
            if assigned and keeps_port and assigned.peer_port not in (*client_ports, *ports.values()):
                ports[path] = assigned.peer_port
        taken = {*client_ports, *ports.values()}
        if not renumber:
            taken |= self._reserved_ports(first_port)
        free = (port for port in itertools.count(first_port) if port not in taken)
        ports |= {path: next(free) for path in sorted(self._served.keys() - ports.keys(), key=self._sort_key)}
        # If the first port is still unused, the stopped member with the highest port moves there.
        movable = [path for path in ports if path in check.present and path not in check.running]
        if movable and first_port not in (*taken, *ports.values()):
            ports[max(movable, key=ports.__getitem__)] = first_port
        return ports

    def _reserved_ports(self, first_port: int) -> set[int]:
        """Return the ports of the roster's disks. An absent disk keeps its port, because it may return."""
        ports = set()
        for entry in self._check.active:
            # The operator no longer lists the disk that had the first port. Another peer must get that port.
            gives_up_first_port = Path(entry.path) not in self._check.scans and entry.peer_port == first_port
            if not gives_up_first_port:
                ports.add(entry.peer_port)
        return ports

    def choose_names(self, given_name: str, zone: str) -> dict[Path, str]:
        """Return the peers' names. A new one begins with `given_name` (from `--name`), or else with the machine's `zone`."""
        is_only_disk = len(self._check.scans) == 1
        names = {path: assigned.name for path in self._served if (assigned := self._assigned(path))}
        for path in sorted(self._served.keys() - names.keys(), key=self._sort_key):
            taken = {*(entry.name for entry in self._check.active), *names.values()}
            if given_name and is_only_disk and given_name not in taken:
                names[path] = given_name
            else:
                names[path] = new_name(given_name or zone, self._disk_number(path), taken)
        return names

    def _assigned(self, path: Path) -> RosterEntry | PendingJoin | None:
        """Return the record that already gives this disk a name and a peer port, if there is one.

        That is its entry in the roster, or the note of a join that was interrupted, or the entry of the disk it replaces.
        """
        return self._check.present.get(path) or self._served[path].pending_join or self._replaces.get(path)

    def _sort_key(self, path: Path) -> tuple[float, float, Path]:
        """Order paths by their former port, and then by their disk number. Those that lack either come last."""
        assigned, number = self._assigned(path), self._disk_number(path)
        return assigned.peer_port if assigned else math.inf, math.inf if number is None else number, path

    def _disk_number(self, path: Path) -> int | None:
        """Return the number at the end of the directory's name, or else of its mount point's."""
        return trailing_number(path.name, self._served[path].known_location.mount.name)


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
