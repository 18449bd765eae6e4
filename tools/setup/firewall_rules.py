"""Parses the rules of ufw and firewalld, and decides which of Atoll's ports they block. Does no I/O."""

import re
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple

from peer.health.status.local.interface import is_virtual

Network = IPv4Network | IPv6Network


class Ports(NamedTuple):
    """An inclusive range of ports, and who sends to them."""

    first: int
    last: int
    protocol: str = ""
    """Empty for both TCP and UDP."""
    senders: Network | None = None
    """None for anybody."""

    def numbers(self, separator: str) -> str:
        return f"{self.first}{separator}{self.last}" if self.last > self.first else str(self.first)

    def text(self, separator: str) -> str:
        return f"{self.numbers(separator)}/{self.protocol}"


EVERY_PORT = Ports(1, 65535)


class Link(NamedTuple):
    """Where packets for one of this machine's addresses arrive."""

    interface: str = ""
    network: Network | None = None
    is_ipv6: bool = False


def peer_senders(link: Link, known: Sequence[Network]) -> Sequence[Network | None]:
    """Whom the firewall must let in: the `known` machines, or else somebody on the link's network."""
    if link.network and is_virtual(link.interface):  # those outside of the VPN have yet to move to it
        known = [address for address in known if address.overlaps(link.network)]
    return known or [link.network]


def blocked_ports(wanted: Sequence[Ports], used_count: int, allowed: Sequence[Ports]) -> list[Ports]:
    """Return the `wanted` ranges that are blocked. Only the first `used_count` ports of a range need to be open."""

    def is_open(port: int, ports: Ports) -> bool:
        return any(
            rule.first <= port <= rule.last
            and rule.protocol in ("", ports.protocol)
            and _overlap(rule.senders, ports.senders)
            for rule in allowed
        )

    return [
        ports
        for ports in wanted
        if not all(is_open(port, ports) for port in range(ports.first, ports.last + 1)[:used_count])
    ]


def for_clients(allowed: Sequence[Ports], link: Link) -> list[Ports]:
    """The rules that count for clients. One that names ports counts, because the administrator chose its senders. One
    that opens all ports to a single host, or to another network, has another purpose."""
    return [
        rule
        for rule in allowed
        if not rule.senders
        or (rule.first, rule.last) != (EVERY_PORT.first, EVERY_PORT.last)
        or (rule.senders.num_addresses > 1 and _overlap(rule.senders, link.network))
    ]


def widened(blocked: Sequence[Ports], link: Link) -> list[Ports]:
    """Replace senders on the link's network by that network, so that machines which join later need no new rule."""
    rules = (
        ports._replace(senders=link.network)
        if ports.senders and link.network and link.network.overlaps(ports.senders)
        else ports
        for ports in blocked
    )
    return list(dict.fromkeys(rules))


def _overlap(first: Network | None, second: Network | None) -> bool:
    return not first or not second or first.overlaps(second)


def parse_network(text: str) -> Network | None:
    """None for a text such as `Anywhere`."""
    with suppress(ValueError):
        return ip_network(text, strict=False)
    return None


def allowed_by_ufw(status: str, interface: str) -> list[Ports]:
    """Parse the output of `ufw status verbose` into the ports that are open on `interface`."""
    if "allow (incoming)" in status:
        return [EVERY_PORT]
    allowed = []
    for destination, sender in re.findall(r"(?m)^(.*?) +(?:ALLOW|LIMIT) IN +(\S+)", status):
        destination, _, only_on = re.sub(r" \(.*\)", "", destination).partition(" on ")
        # A rule without a destination has its protocol after the sender, as in 10.0.0.0/8/tcp.
        protocol = sender[-4:] if sender.endswith(("/tcp", "/udp")) else ""
        senders = parse_network(sender.removesuffix(protocol))
        if only_on in ("", interface):
            opened = _parse_ufw_ports(destination.split()[-1] + protocol)
            allowed += [ports._replace(senders=senders) for ports in opened]
    return allowed


def _parse_ufw_ports(destination: str) -> list[Ports]:
    """Parse a rule's destination, such as `80,7400:7465/tcp`. `Anywhere` or an address means all ports."""
    numbers, *suffixes = destination.split("/")  # a network has its prefix length there, as in 10.0.0.0/8/tcp
    protocol = next(filter(str.isalpha, suffixes), "")
    if not re.fullmatch(r"\d+(:\d+)?(,\d+(:\d+)?)*", numbers):
        return [EVERY_PORT._replace(protocol=protocol)]
    ranges = (port_range.split(":") for port_range in numbers.split(","))
    return [Ports(int(ends[0]), int(ends[-1]), protocol) for ends in ranges]


def allowed_by_firewalld(listing: str) -> list[Ports]:
    """Parse the output of `firewall-cmd --list-all` into the zone's open ports, including rich rules that accept."""
    if "target: ACCEPT" in listing:
        return [EVERY_PORT]
    allowed = []
    for line in re.findall(r"(?m)^\s*(?:ports:.*|rule .* accept\b.*)", listing):
        source = re.search(r'source address="(.*?)"', line)
        senders = parse_network(source[1]) if source else None
        matches = re.findall(r'(\d+)(?:-(\d+))?(?:/|" protocol=")(tcp|udp)', line)
        allowed += [
            Ports(int(first), int(last or first), protocol, senders) for first, last, protocol in matches
        ]
    return allowed
