"""Finds the ports of Atoll that ufw or firewalld blocks, and suggests the command that opens them.

`atoll setup` prints the result as a warning. It never changes a firewall.
"""

import re
import socket
from collections.abc import Collection, Iterator, Sequence
from ipaddress import ip_network

from atoll.base.addresses import is_loopback
from atoll.errors import AtollError
from peer.health.status.local.interface import stable_addresses
from peer.network.rpc.resolver import resolve_blocking
from peer.runtime.settings import PeerConfig
from tools.setup import system
from tools.setup.firewall_rules import (
    EVERY_PORT,
    Link,
    Ports,
    allowed_by_firewalld,
    allowed_by_ufw,
    blocked_ports,
    for_clients,
    parse_network,
    peer_senders,
    widened,
)
from tools.setup.host import Host

PEER_PORT_COUNT = 64
"""Each disk needs one peer port. The suggested rule opens this many, so that disks added later need no new rule."""
QUERY_TIMEOUT_S = 20.0
TAILSCALE_NETWORKS = (ip_network("100.64.0.0/10"), ip_network("fd7a:115c:a1e0::/48"))
"""Tailscale gives its interface /32 and /128 addresses, from which no network can be derived."""
UNKNOWN_SENDER = "ADDRESS-OF-THE-OTHER-MACHINE"


def warnings(
    host: Host, peer: PeerConfig, *, has_other_machines: bool, other_hosts: Collection[str] = ()
) -> Iterator[str]:
    """Yield one warning if clients are blocked, and one if other machines are. `peer` is the configuration with the
    machine's lowest ports. `other_hosts` are the names or addresses of those machines that are known."""
    if is_loopback(peer.host):
        return
    if not _ufw_status() and not _query("firewall-cmd", "--list-all"):
        return  # without a firewall, no names need to be looked up
    if peer.trusted_proxies in ("", "off"):  # otherwise the ports are for the proxy only, and may lack TLS
        ports = [Ports(port, port, "tcp") for port in (peer.s3_port, peer.api_port)]
        if command := _command_to_open(ports, 1, _link_of(host.lan_address(peer))):
            yield f"the firewall has no rule that lets browsers and S3 clients in; add one: {command}"
    if has_other_machines:
        link = _link_of(peer.advertised_host)
        last = min(peer.peer_port + max(PEER_PORT_COUNT, len(host.disks)) - 1, EVERY_PORT.last)
        addresses = (_address_of(name, link.is_ipv6) for name in sorted(other_hosts))
        ports = [
            Ports(peer.peer_port, last, protocol, senders)
            for senders in peer_senders(link, [ip_network(address) for address in addresses if address])
            for protocol in ("tcp", "udp")
        ]
        if command := _command_to_open(ports, len(host.disks), link, for_peers=True):
            yield f"the firewall of {host.zone} has no rule that lets the other machines in; add one there: {command}"


def _command_to_open(wanted: Sequence[Ports], used_count: int, link: Link, *, for_peers: bool = False) -> str:
    """Return the shell command that opens the `wanted` ports on `link`, or "" if they are open already. Only the
    first `used_count` ports of each range must be open; the rest are for disks that are added later."""

    def missing(allowed: list[Ports]) -> list[Ports]:
        counted = allowed if for_peers else for_clients(allowed, link)
        return widened(blocked_ports(wanted, used_count, counted), link)

    commands = []
    if (status := _ufw_status()) and not _bypasses_ufw(link):
        closed = missing(allowed_by_ufw(status, link.interface))
        commands += [f"sudo ufw allow {_ufw_rule(ports, for_peers)}" for ports in closed]
    zone = (
        _query("firewall-cmd", f"--get-zone-of-interface={link.interface}").split() if link.interface else []
    )
    listing = _query("firewall-cmd", *(f"--zone={name}" for name in zone), "--list-all")
    if listing and (closed := missing(allowed_by_firewalld(listing))):
        flags = " ".join(_firewalld_flag(ports, link, for_peers) for ports in closed)
        commands += [f"sudo firewall-cmd --permanent --zone={listing.split()[0]} {flags}"]
        commands += ["sudo firewall-cmd --reload"]
    return " && ".join(commands)


def _ufw_rule(ports: Ports, for_peers: bool) -> str:
    if not for_peers:
        return ports.text(":")
    return f"from {ports.senders or UNKNOWN_SENDER} to any port {ports.numbers(':')} proto {ports.protocol}"


def _firewalld_flag(ports: Ports, link: Link, for_peers: bool) -> str:
    if not for_peers:
        return f"--add-port={ports.text('-')}"
    source = f"family=ipv{6 if link.is_ipv6 else 4} source address={ports.senders or UNKNOWN_SENDER}"
    return f"--add-rich-rule='rule {source} port port={ports.numbers('-')} protocol={ports.protocol} accept'"


def _link_of(host: str) -> Link:
    is_ipv6 = ":" in host
    address = _address_of(host, is_ipv6)
    if not (interface := stable_addresses(ipv6=is_ipv6).get(address, "")):
        return Link(is_ipv6=is_ipv6)
    if interface.startswith("tailscale"):
        return Link(interface, TAILSCALE_NETWORKS[is_ipv6], is_ipv6)
    prefix = re.search(r"inet6? (\S+/\d+)", _query("ip", "-o", "address", "show", "to", address))
    network = parse_network(prefix[1]) if prefix else None
    return Link(interface, network if network and network.num_addresses > 1 else None, is_ipv6)


def _address_of(host: str, is_ipv6: bool) -> str:
    """The first address of `host` in that family, apart from loopback; "" if it has none."""
    try:
        addresses = [str(answer[4][0]) for answer in resolve_blocking(host, 0, socket.SOCK_STREAM)]
    except OSError:
        return ""
    return next((one for one in addresses if (":" in one) == is_ipv6 and not is_loopback(one)), "")


def _ufw_status() -> str:
    """The rules of ufw; "" if it is not active."""
    status = _query("ufw", "status", "verbose")
    return status if status.startswith("Status: active") else ""


def _bypasses_ufw(link: Link) -> bool:
    """Unless told otherwise, Tailscale accepts all packets of its interface in a chain ahead of ufw's."""
    rules = _query("ip6tables" if link.is_ipv6 else "iptables", "--list-rules").splitlines()
    return {"-A INPUT -j ts-input", f"-A ts-input -i {link.interface} -j ACCEPT"} <= set(rules)


def _query(*command: str) -> str:
    """Run a command in English. Return "" if it is not installed or fails, as when its firewall is not running."""
    try:
        return system.run("env", "LC_ALL=C", "LANGUAGE=C", *command, timeout_s=QUERY_TIMEOUT_S).strip()
    except AtollError, OSError:
        return ""
