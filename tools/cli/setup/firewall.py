"""Finds the ports that ufw or firewalld blocks, and the command that opens them. Setup never changes a firewall."""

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

PEER_PORTS = 64
"""So many are opened, so that later disks need no new rule."""
ASK_S = 20.0


class Ports(NamedTuple):
    first: int
    last: int
    protocol: str = ""
    """Empty for both TCP and UDP."""

    def text(self, dash: str) -> str:
        numbers = f"{self.first}{dash}{self.last}" if self.last > self.first else str(self.first)
        return f"{numbers}/{self.protocol}"


EVERY_PORT = Ports(1, 65535)


def warnings(host: Host, peer: PeerConfig, *, has_other_machines: bool) -> Iterator[str]:
    """`peer` has the machine's first ports."""
    if is_loopback(peer.host):
        return
    if peer.trusted_proxies in ("", "off"):  # otherwise the ports are for the proxy only, and may lack TLS
        ports = [Ports(port, port, "tcp") for port in (peer.s3_port, peer.api_port)]
        if command := _opening(ports, 1, host.lan_address(peer)):
            yield f"the firewall has no rule that lets browsers and S3 clients in; add one: {command}"
    if has_other_machines:
        last = min(peer.peer_port + max(PEER_PORTS, len(host.disks)) - 1, EVERY_PORT.last)
        ports = [Ports(peer.peer_port, last, protocol) for protocol in ("tcp", "udp")]
        if command := _opening(ports, len(host.disks), peer.advertised_host, for_peers=True):
            yield f"the firewall of {host.name} has no rule that lets the other machines in; add one there: {command}"


def _opening(wanted: Sequence[Ports], used: int, address: str, *, for_peers: bool = False) -> str:
    """The command that opens the ports at this address; "" if they are open."""
    interface = stable_addresses(ipv6=":" in address).get(address, "")
    commands = []
    if (status := _output("ufw", "status", "verbose")).startswith("Status: active"):
        closed = blocked_ports(wanted, used, allowed_by_ufw(status, interface, for_peers=for_peers))
        commands += [f"sudo ufw allow {ports.text(':')}" for ports in closed]
    zone = _output("firewall-cmd", f"--get-zone-of-interface={interface}").split() if interface else []
    listing = _output("firewall-cmd", *(f"--zone={name}" for name in zone), "--list-all")
    if listing and (closed := blocked_ports(wanted, used, allowed_by_firewalld(listing))):
        flags = " ".join(f"--add-port={ports.text('-')}" for ports in closed)
        commands += [f"sudo firewall-cmd --permanent --zone={listing.split()[0]} {flags}"]
        commands += ["sudo firewall-cmd --reload"]
    return " && ".join(commands)


def _output(*words: str) -> str:
    """Empty if that firewall is not installed, or does not run."""
    try:
        return system.run("env", "LC_ALL=C", "LANGUAGE=C", *words, timeout_s=ASK_S).strip()
    except (AtollError, OSError):
        return ""


def blocked_ports(wanted: Sequence[Ports], used: int, allowed: Sequence[Ports]) -> list[Ports]:
    """Only the first `used` ports of each range must be open."""

    def is_open(port: int, protocol: str) -> bool:
        return any(rule.first <= port <= rule.last and rule.protocol in ("", protocol) for rule in allowed)

    return [
        ports
        for ports in wanted
        if not all(is_open(port, ports.protocol) for port in range(ports.first, ports.last + 1)[:used])
    ]


def allowed_by_ufw(status: str, interface: str, *, for_peers: bool = False) -> list[Ports]:
    """From `ufw status verbose`. A rule for some senders counts, as its owner has chosen them; but one that opens
    everything to a single host counts only `for_peers`: it lets no other client in."""
    if "allow (incoming)" in status:
        return [EVERY_PORT]
    allowed = []
    for target, sender in re.findall(r"(?m)^(.*?) +(?:ALLOW|LIMIT) IN +(\S+)", status):
        target, _, only_on = re.sub(r" \(.*\)", "", target).partition(" on ")
        is_for_one_host = target == "Anywhere" and sender != "Anywhere" and "/" not in sender
        if only_on in ("", interface) and (for_peers or not is_for_one_host):
            allowed += _ports_in(target.split()[-1])
    return allowed


def _ports_in(word: str) -> list[Ports]:
    """Such as `80,7400:7465/tcp`. `Anywhere` or an address stands for all ports."""
    numbers, *suffixes = word.split("/")  # a network has its prefix length there, as in 10.0.0.0/8/tcp
    protocol = next(filter(str.isalpha, suffixes), "")
    if not re.fullmatch(r"\d+(:\d+)?(,\d+(:\d+)?)*", numbers):
        return [EVERY_PORT._replace(protocol=protocol)]
    ranges = (one.split(":") for one in numbers.split(","))
    return [Ports(int(ends[0]), int(ends[-1]), protocol) for ends in ranges]


def allowed_by_firewalld(listing: str) -> list[Ports]:
    """From `firewall-cmd --list-all`: the zone's ports, and those of its rich rules that accept."""
    if "target: ACCEPT" in listing:
        return [EVERY_PORT]
    lines = " ".join(re.findall(r"(?m)^\s*(?:ports:.*|rule .* accept\b.*)", listing))
    found = re.findall(r'(\d+)(?:-(\d+))?(?:/|" protocol=")(tcp|udp)', lines)
    return [Ports(int(first), int(last or first), protocol) for first, last, protocol in found]
