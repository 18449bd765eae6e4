"""The network interface through which others reach this peer: its IP address, and its MAC address."""

from __future__ import annotations

import fcntl
import ipaddress
import re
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
FLEETING_V6: Final = 0x01 | 0x08 | 0x20 | 0x40
"""The flags there of temporary, duplicate, deprecated and tentative addresses."""
_VIRTUAL: Final = re.compile(
    r"docker|br-[0-9a-f]{12}|podman|cni|flannel|(vir|lxc|lxd|incus)br|tun|tap|wg|tailscale|zt"
)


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
    return (Interface(ip, _mac(name)) for ip, name, _ in _addresses())


def stable_addresses(*, ipv6: bool) -> dict[str, str]:
    """The addresses of IPv6 or IPv4 that are worth telling others, with the names of their interfaces."""
    return {
        ip: name
        for ip, name, flags in _addresses()
        if (":" in ip) == ipv6 and not (flags & FLEETING_V6 or ip.startswith(("127.", "169.254.")))
    }


def is_virtual(name: str) -> bool:
    """Whether an interface is named like a VPN, or a bridge for containers."""
    return bool(_VIRTUAL.match(name))


def _addresses() -> Iterator[tuple[str, str, int]]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
        for name in _names():
            try:
                answer = fcntl.ioctl(asked, SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
            except OSError:
                continue  # it has no IPv4 address
            yield socket.inet_ntoa(answer[20:24]), name, 0
    try:
        lines = Path("/proc/net/if_inet6").read_text(encoding="ascii").splitlines()
    except OSError:
        return
    for line in lines:
        raw, _, _, scope, flags, name = line.split()
        if scope == GLOBAL_V6:
            yield str(ipaddress.IPv6Address(bytes.fromhex(raw))), name, int(flags, 16)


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
