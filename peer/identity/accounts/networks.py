"""The network from which a request comes. Limits count networks, because one sender may have many addresses."""

import ipaddress
from typing import Final, NamedTuple

PREFIXES: Final = {4: 24, 6: 56}
"""Prefix length by IP version. ISPs give a customer an IPv4 address that changes within a small network, or an IPv6 /56."""


class Origin(NamedTuple):
    """A request's source network and User-Agent."""

    network: str = ""
    agent: str = ""

    def __str__(self) -> str:
        return f"{self.agent} ({self.network})" if self.agent else self.network


def network_of(address: str | None) -> str:
    """The network of an IP address, as in 198.51.100.0/24; "" if the text is no address."""
    try:
        ip = ipaddress.ip_address((address or "").partition("%")[0])
    except ValueError:
        return ""
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        ip = ip.ipv4_mapped
    return str(ipaddress.ip_network((ip, PREFIXES[ip.version]), strict=False))
