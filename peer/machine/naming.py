"""The names, zones, ports and other options of a machine's peers. Pure."""

from __future__ import annotations

import ipaddress
import itertools
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from gossip.record import NAME_BYTES
from peer.machine.looking import Seen
from peer.machine.settings import MachineConfig
from peer.runtime.settings import merged

SHARED = (
    "host", "advertise", "s3_port", "api_port", "tls", "tls_cert", "tls_key", "insecure", "domain", "public_url",
    "trusted_proxies", "metrics_public",
)  # fmt: skip
"""The options that are the same for all peers behind one port."""
_OWN = ("name", "zone", "peer_port", "capacity_bytes")
_SUFFIX_BYTES = len("-disk999-0000")


def name_of(seen: Seen) -> str:
    """A member's name in the ring."""
    return str(seen.options.get("name") or f"peer-{seen.member[:6]}")


def zone_of(seen: Seen) -> str:
    """A member's zone: that in the ring, which `atoll node set` may have changed; "" if it is not known."""
    return seen.known.zone or str(seen.options.get("zone", ""))


def new_name(machine: str, path: Path, taken: Collection[str]) -> str:
    """MACHINE-diskN, with the number at the end of the path if that is free, and otherwise the lowest free one."""
    numbers = itertools.chain(numbers_in(path), itertools.count(1))
    names = (f"{_short(machine)}-disk{number}" for number in numbers)
    return next(name for name in names if name not in taken)


def numbers_in(path: Path) -> list[int]:
    """The number with which the directory's name ends, or else that of its parent; empty if there is none."""
    found = (re.search(r"(?<![0-9])[0-9]{1,3}$", part) for part in (path.name, path.parent.name))
    return [int(one[0]) for one in found if one][:1]


def _short(machine: str) -> str:
    try:
        ipaddress.ip_address(machine.rpartition(":")[0] if machine.count(":") == 1 else machine)
    except ValueError:
        machine = machine.partition(".")[0] or machine
    return machine.encode()[: NAME_BYTES - _SUFFIX_BYTES].decode(errors="ignore").strip()


def free_ports(first: int, taken: Collection[int]) -> Iterator[int]:
    """The ports from `first` on that are not in `taken`, which may grow meanwhile."""
    return (port for port in itertools.count(first) if port not in taken)


def options_of(
    machine: MachineConfig, address: Mapping[str, str], eldest: Seen | None, own: Seen | None
) -> dict[str, Any]:
    """The arguments of PeerConfig for the member `own`, or for a new disk, which takes after the member `eldest`."""
    common = {name: value for name, value in (eldest.options if eldest else {}).items() if name not in _OWN}
    if own is not None:
        kept = {name: value for name, value in own.options.items() if name not in SHARED}
        common = kept | {name: value for name, value in common.items() if name in SHARED}
    return merged({**machine.given, **address}, common)
