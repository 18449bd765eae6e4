"""Finds the ports of Atoll that ufw or firewalld blocks, and suggests the command that opens them.

`atoll setup` prints the result as a warning. It never changes a firewall.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from peer.base.addresses import is_loopback
from peer.errors import AtollError
from peer.runtime.settings import PeerConfig
from peer.status.local.interface import stable_addresses
from tools.cli.setup import system
from tools.cli.setup.host import Host

PEER_PORT_COUNT = 64
"""Each disk needs one peer port. The suggested rule opens this many, so that disks added later need no new rule."""
QUERY_TIMEOUT_S = 20.0


class Ports(NamedTuple):
    """An inclusive range of ports."""

    first: int
    last: int
    protocol: str = ""
    """Empty for both TCP and UDP."""

    def text(self, separator: str) -> str:
        numbers = f"{self.first}{separator}{self.last}" if self.last > self.first else str(self.first)
        return f"{numbers}/{self.protocol}"


EVERY_PORT = Ports(1, 65535)


def warnings(host: Host, peer: PeerConfig, *, has_other_machines: bool) -> Iterator[str]:
    """Yield one warning if clients are blocked, and one if other machines are. `peer` is the configuration with the
    machine's lowest ports."""
    if is_loopback(peer.host):
        return
    if peer.trusted_proxies in ("", "off"):  # otherwise the ports are for the proxy only, and may lack TLS
        ports = [Ports(port, port, "tcp") for port in (peer.s3_port, peer.api_port)]
        if command := _command_to_open(ports, used_count=1, address=host.lan_address(peer)):
            yield f"the firewall has no rule that lets browsers and S3 clients in; add one: {command}"
    if has_other_machines:
        last = min(peer.peer_port + max(PEER_PORT_COUNT, len(host.disks)) - 1, EVERY_PORT.last)
        ports = [Ports(peer.peer_port, last, protocol) for protocol in ("tcp", "udp")]
        if command := _command_to_open(ports, len(host.disks), peer.advertised_host, for_peers=True):
            yield f"the firewall of {host.zone} has no rule that lets the other machines in; add one there: {command}"


def _command_to_open(
    wanted: Sequence[Ports], used_count: int, address: str, *, for_peers: bool = False
) -> str:
    """Return the shell command that opens the `wanted` ports at `address`, or "" if they are open already. Only the
    first `used_count` ports of each range must be open; the rest are for disks that are added later."""
    interface = stable_addresses(ipv6=":" in address).get(address, "")
    commands = []
    if (status := _query_firewall("ufw", "status", "verbose")).startswith("Status: active"):
        closed = blocked_ports(wanted, used_count, allowed_by_ufw(status, interface, for_peers=for_peers))
        commands += [f"sudo ufw allow {ports.text(':')}" for ports in closed]
    zone = (
        _query_firewall("firewall-cmd", f"--get-zone-of-interface={interface}").split() if interface else []
    )
    listing = _query_firewall("firewall-cmd", *(f"--zone={name}" for name in zone), "--list-all")
    if listing and (closed := blocked_ports(wanted, used_count, allowed_by_firewalld(listing))):
        flags = " ".join(f"--add-port={ports.text('-')}" for ports in closed)
        commands += [f"sudo firewall-cmd --permanent --zone={listing.split()[0]} {flags}"]
        commands += ["sudo firewall-cmd --reload"]
    return " && ".join(commands)


def _query_firewall(*command: str) -> str:
    """Run a firewall's command in English. Return "" if that firewall is not installed or not running."""
    try:
        return system.run("env", "LC_ALL=C", "LANGUAGE=C", *command, timeout_s=QUERY_TIMEOUT_S).strip()
    except (AtollError, OSError):
        return ""


def blocked_ports(wanted: Sequence[Ports], used_count: int, allowed: Sequence[Ports]) -> list[Ports]:
    """Return the `wanted` ranges that are blocked. Only the first `used_count` ports of a range need to be open."""

    def is_open(port: int, protocol: str) -> bool:
        return any(rule.first <= port <= rule.last and rule.protocol in ("", protocol) for rule in allowed)

    return [
        ports
        for ports in wanted
        if not all(is_open(port, ports.protocol) for port in range(ports.first, ports.last + 1)[:used_count])
    ]


def allowed_by_ufw(status: str, interface: str, *, for_peers: bool = False) -> list[Ports]:
    """Parse the output of `ufw status verbose` into the ports that are open on `interface`.

    A rule that is limited to some senders counts, because the administrator chose them. The exception is a rule that
    opens all ports to a single host: it lets no other client in, so it counts only if `for_peers` is set.
    """
    if "allow (incoming)" in status:
        return [EVERY_PORT]
    allowed = []
    for destination, sender in re.findall(r"(?m)^(.*?) +(?:ALLOW|LIMIT) IN +(\S+)", status):
        destination, _, only_on = re.sub(r" \(.*\)", "", destination).partition(" on ")
        is_for_one_host = destination == "Anywhere" and sender != "Anywhere" and "/" not in sender
        if only_on in ("", interface) and (for_peers or not is_for_one_host):
            allowed += _parse_ufw_ports(destination.split()[-1])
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
    lines = " ".join(re.findall(r"(?m)^\s*(?:ports:.*|rule .* accept\b.*)", listing))
    matches = re.findall(r'(\d+)(?:-(\d+))?(?:/|" protocol=")(tcp|udp)', lines)
    return [Ports(int(first), int(last or first), protocol) for first, last, protocol in matches]
