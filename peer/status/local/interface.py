"""The network interface through which others reach this peer: its IP address, and its MAC address."""

from __future__ import annotations

import fcntl
import ipaddress
import socket
import struct
import time
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from peer.reports.records import Network
from ring.members import Member

SIOCGIFADDR: Final = 0x8915
KEPT_S: Final = 30.0
NO_MAC: Final = "00:00:00:00:00:00"
"""The address that Linux shows for the loopback interface, which has none."""
SYSTEM: Final = Path("/sys/class/net")
GLOBAL_V6: Final = "00"
"""The scope in /proc/net/if_inet6 of addresses that other machines can reach."""


class Interface(NamedTuple):
    """One IP address of this machine, with the MAC address of its interface, None if that has none."""

    ip: str
    mac: str | None


def interface_of(member: Member | None) -> Network | None:
    """The interface that has the address in `member`, this peer's entry in the ring. None if `member`
    is None or no interface is found. Cached for KEPT_S at most.

    If `interfaces` does not list that address, as with a host name, a secondary IPv4 address or behind a NAT, the first
    one with a MAC address is taken.
    """
    if member is None:
        return None
    found = _chosen(member.host, int(time.monotonic() / KEPT_S))
    return {"ip": found.ip, "mac": found.mac} if found is not None else None


@lru_cache(maxsize=1)
def _chosen(host: str, _: int) -> Interface | None:
    """The interface for an advertised host. The second argument changes every KEPT_S, which ends the cached result."""
    return chosen(host, list(interfaces()))


def chosen(host: str, found: list[Interface]) -> Interface | None:
    """The interface in `found` that has the advertised address `host`, else the first one with a MAC address, else
    None."""
    try:
        wanted = str(ipaddress.ip_address(host))
    except ValueError:
        wanted = ""
    own = next((one for one in found if one.ip == wanted), None)
    return own or next((one for one in found if one.mac is not None), None)


def interfaces() -> Iterator[Interface]:
    """The first IPv4 address of each interface, loopback included, then all IPv6 addresses of global scope."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
        for name in _names():
            try:
                answer = fcntl.ioctl(asked, SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
            except OSError:
                continue  # it has no IPv4 address
            yield Interface(socket.inet_ntoa(answer[20:24]), _mac(name))
    try:
        lines = Path("/proc/net/if_inet6").read_text(encoding="ascii").splitlines()
    except OSError:
        return
    for line in lines:
        raw, _, _, scope, _, name = line.split()
        if scope == GLOBAL_V6:
            yield Interface(str(ipaddress.IPv6Address(bytes.fromhex(raw))), _mac(name))


def _names() -> list[str]:
    """The names of all interfaces, oldest first, so that bridges of containers follow the real ones."""
    try:
        return [name for _, name in socket.if_nameindex()]
    except OSError:  # the systemd unit forbids netlink sockets
        pass
    try:
        files = SYSTEM.glob("*/ifindex")
        return [name for _, name in sorted((int(one.read_bytes()), one.parent.name) for one in files)]
    except OSError:
        return []


def _mac(name: str) -> str | None:
    """The MAC address of an interface; None if it has none, or if it cannot be read."""
    try:
        told = (SYSTEM / name / "address").read_text(encoding="ascii").strip()
    except OSError:
        return None
    return told if told and told != NO_MAC else None
