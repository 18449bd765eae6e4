"""Lists this machine's network interfaces and addresses (Linux only), and finds the one at which others reach this peer."""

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

from peer.base.reports.records import Network
from ring.members import Member

SIOCGIFADDR: Final = 0x8915
"""The ioctl that returns an interface's IPv4 address."""
KEPT_S: Final = 30.0
"""How long `interface_of` caches its result."""
NO_MAC: Final = "00:00:00:00:00:00"
"""The address that Linux shows for the loopback interface, which has none."""
SYSTEM: Final = Path("/sys/class/net")
GLOBAL_V6: Final = "00"
"""The scope in /proc/net/if_inet6 of addresses that other machines can reach."""
UNSTABLE_V6: Final = 0x01 | 0x08 | 0x20 | 0x40
"""The flags in that file for temporary, duplicate, deprecated and tentative addresses."""
_VIRTUAL: Final = re.compile(
    r"docker|br-[0-9a-f]{12}|podman|cni|flannel|(vir|lxc|lxd|incus)br|tun|tap|wg|tailscale|zt"
)


class Interface(NamedTuple):
    """One IP address of this machine, with the MAC address of its interface, None if that has none."""

    ip: str
    mac: str | None


def interface_of(member: Member | None) -> Network | None:
    """The interface at which `member`, this peer's entry in the ring, is reached; None if there is none."""
    if member is None:
        return None
    interface = _cached_choice(member.host, int(time.monotonic() / KEPT_S))
    return {"ip": interface.ip, "mac": interface.mac} if interface is not None else None


@lru_cache(maxsize=1)
def _cached_choice(host: str, _: int) -> Interface | None:
    """The second argument changes every KEPT_S, which expires the cached result."""
    return chosen(host, list(interfaces()))


def chosen(host: str, found: list[Interface]) -> Interface | None:
    """Choose among `found` the interface with the advertised address `host`.

    If none has it (a host name, a secondary IPv4 address, NAT), choose the first with a MAC address.
    """
    try:
        wanted = str(ipaddress.ip_address(host))
    except ValueError:
        wanted = ""
    exact = next((interface for interface in found if interface.ip == wanted), None)
    return exact or next((interface for interface in found if interface.mac is not None), None)


def interfaces() -> Iterator[Interface]:
    """The first IPv4 address of each interface, loopback included, then all IPv6 addresses of global scope."""
    return (Interface(ip, _mac(name)) for ip, name, _ in _addresses())


def stable_addresses(*, ipv6: bool) -> dict[str, str]:
    """Address -> interface name, for the IPv6 or IPv4 addresses that other machines can reach and rely on."""
    return {
        ip: name
        for ip, name, flags in _addresses()
        if (":" in ip) == ipv6 and not (flags & UNSTABLE_V6 or ip.startswith(("127.", "169.254.")))
    }


def is_virtual(name: str) -> bool:
    """Whether an interface is named like a VPN, or a bridge for containers."""
    return bool(_VIRTUAL.match(name))


def _addresses() -> Iterator[tuple[str, str, int]]:
    """Yield (address, interface name, IPv6 flags)."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for name in _interface_names():
            try:
                answer = fcntl.ioctl(sock, SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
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


def _interface_names() -> list[str]:
    """The names of all interfaces, oldest first, so that bridges of containers follow the real ones."""
    try:
        return [name for _, name in socket.if_nameindex()]
    except OSError:  # the systemd unit forbids netlink sockets
        pass
    try:
        files = SYSTEM.glob("*/ifindex")
        return [name for _, name in sorted((int(file.read_bytes()), file.parent.name) for file in files)]
    except OSError:
        return []


def _mac(name: str) -> str | None:
    try:
        mac = (SYSTEM / name / "address").read_text(encoding="ascii").strip()
    except OSError:
        return None
    return mac if mac and mac != NO_MAC else None
