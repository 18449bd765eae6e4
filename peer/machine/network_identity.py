"""Finds this machine in the list of `--join`, and the addresses on which it listens and which it advertises.

An entry is this machine if it has the machine's first peer port, and its host is the one that `--advertise` or `--host`
gives. Without these options, the host must resolve to an address of the machine, or be the machine's host name. Nothing
is sent to other machines. A wrong result cannot found a second cluster: `founding` calls its own entry like any other.
"""

from __future__ import annotations

import ipaddress
import logging
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from peer.base.addresses import address_text, is_address, is_loopback
from peer.errors import Invalid
from peer.machine.settings import MachineConfig
from peer.rpc.resolver import LOOKUPS_MOST, resolve_blocking
from peer.runtime.settings import DEFAULT_PORT, is_wildcard
from peer.status.local.interface import interfaces, is_virtual, stable_addresses

log = logging.getLogger("atoll.machine")

FIRST_PEER_PORT = DEFAULT_PORT + 2
NAME_MOST = 48
"""Leaves room for a disk's number in the name of a peer."""

HostPort = tuple[str, int]
Addresses = Mapping[str, Sequence[str]]
"""Host -> its IP addresses; none if it does not resolve."""


class NetworkIdentity(NamedTuple):
    """Where a machine is. `host` and `advertise` are "" if neither the options nor the list say."""

    host: str
    advertise: str
    name: str
    """The machine's name after its entry in the list; "" if it has none."""
    listed: bool

    def option_overrides(self, kept: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, str]:
        """The options `host` and `advertise` that replace those which a disk remembers (`kept`). If the list does not
        name this machine they are guesses, which replace only a loopback host and an advertised IP address."""
        found = {"host": self.host, "advertise": self.advertise}
        if not self.listed:
            host, advertised = kept.get("host", "localhost"), kept.get("advertise", "")
            if not given.get("host") and not is_loopback(host):
                return {}
            if not given.get("advertise") and advertised and not is_address(advertised):
                del found["advertise"]
        return {name: value for name, value in found.items() if value}


def first_port(machine: MachineConfig) -> int:
    """The peer port at which other machines look for this one."""
    return int(machine.given.get("peer_port", FIRST_PEER_PORT))


def find_identity(machine: MachineConfig) -> NetworkIdentity:
    """Where this machine is. Blocks for a few seconds if a name server is silent. Raises Invalid if several loopback
    addresses of the list could be this machine."""
    host, advertise = (str(machine.given.get(name, "")) for name in ("host", "advertise"))
    stated = advertise or ("" if is_wildcard(host) else host)
    hosts = [one for one, _ in machine.join]
    addresses = _resolved([*hosts, stated] if hosts and stated else hosts)
    entry = _own_entry(machine, stated, addresses)
    local = all(is_loopback(plain(one)) for one in hosts)
    if _remote(addresses) and addresses.get(host) and all(map(is_loopback, addresses[host])):
        log.warning(
            "--host %s is %s, which the machines of --join cannot reach; leave it out",
            host,
            addresses[host][0],
        )
    if entry is not None:
        host = host or (entry[0] if local else _wildcard(addresses))
        advertise = advertise or ("" if host == stated else entry[0])
        return NetworkIdentity(host, advertise or host, _name(entry, machine.join), True)
    if not local:
        host = host or _wildcard(addresses)
    if is_wildcard(host) and not advertise:
        advertise = _own_address(host, addresses)
    return NetworkIdentity(host, advertise, "", False)


def plain(host: str) -> str:
    """One spelling of a host: lower case, without a final dot; an IP address in its short form."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return host.lower().removesuffix(".")


def _own_entry(machine: MachineConfig, stated: str, addresses: Addresses) -> HostPort | None:
    """`stated`: the address that the options give this machine, or ""."""
    hosts = sorted({host for host, port in machine.join if port == first_port(machine)})
    if stated:
        own = [host for host in hosts if plain(host) == plain(stated)]
        own = own or [host for host in hosts if set(addresses[host]) & set(addresses[stated])]
    else:
        own = [host for host in hosts if any(map(_is_own, addresses[host]))] or _by_name(hosts, addresses)
        if len({one for host in own if is_loopback(plain(host)) for one in addresses[host][:1]}) > 1:
            names = " and ".join(address_text(host, first_port(machine)) for host in own)
            raise Invalid(f"--join: {names} could each be this machine; say which one with --host")
    return (min(own, key=lambda host: is_loopback(plain(host))), first_port(machine)) if own else None


def _by_name(hosts: Collection[str], addresses: Addresses) -> list[str]:
    """The hosts that are this machine by its host name. In Kubernetes a pod's name resolves late, or to the address
    of the pod before it."""
    name = plain(socket.gethostname())
    alike = [host for host in hosts if _label(host) == _label(name) and not is_address(host)]
    if not alike:
        return []
    whole = plain(socket.getfqdn(name))
    named = [host for host in alike if any(f"{one}.".startswith(f"{plain(host)}.") for one in (name, whole))]
    return named or (alike if len(alike) == 1 and not addresses[alike[0]] else [])


def _name(entry: HostPort, entries: Sequence[HostPort]) -> str:
    """The shortest name that no other entry would get."""
    host, port = plain(entry[0]), entry[1]
    others = {(plain(one), its) for one, its in entries} - {(host, port)}
    if any(one == host for one, _ in others) or (is_loopback(host) and port != FIRST_PEER_PORT):
        return f"{host[: NAME_MOST - 6]}-{port}"
    short = not is_address(host) and all(_label(one) != _label(host) for one, _ in others)
    return (_label(host) if short else host)[:NAME_MOST]


def _label(host: str) -> str:
    return plain(host).partition(".")[0]


def _resolved(hosts: Sequence[str]) -> Addresses:
    def addresses_of(host: str) -> list[str]:
        try:
            return [str(found[4][0]) for found in resolve_blocking(host, 0, socket.SOCK_STREAM)]
        except OSError:
            return []

    with ThreadPoolExecutor(LOOKUPS_MOST) as threads:
        return dict(zip(hosts, threads.map(addresses_of, hosts), strict=True))


def _remote(addresses: Addresses) -> list[str]:
    return [one for found in addresses.values() for one in found if not is_loopback(one)]


def _wildcard(addresses: Addresses) -> str:
    """All addresses of IPv4, or of IPv6 if the list has only such. The machine's own name cannot be used to listen:
    Debian resolves it to 127.0.1.1."""
    remote = _remote(addresses)
    return "::" if remote and all(":" in one for one in remote) else "0.0.0.0"


def source_towards(address: str) -> str:
    """The address from which this machine would send to `address`; "" if it has no route. Sends nothing."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, FIRST_PEER_PORT))
            return str(probe.getsockname()[0])
    except OSError:
        return ""


def _is_own(address: str) -> bool:
    """A bind would not tell: with `ip_nonlocal_bind` it succeeds for any address."""
    if is_loopback(address):
        return True
    source = source_towards(address)
    return source == address or (bool(source) and address in _interfaces())


def _own_address(wildcard: str, addresses: Addresses) -> str:
    """The address to advertise: the one towards the list, of the host name, of the first real interface, or loopback."""
    six = ":" in wildcard
    lasting = stable_addresses(ipv6=six)

    def candidates() -> Iterable[str]:
        # IPv6 prefers to send from a temporary address.
        yield from (ip for ip in map(source_towards, _remote(addresses)) if ip in lasting or not six)
        yield from filter(_is_own, _remote(_resolved([socket.gethostname()])))
        yield from (ip for ip, name in lasting.items() if not is_virtual(name))

    usable = (one for one in candidates() if one and not is_loopback(one) and (":" in one) == six)
    return next(usable, "::1" if six else "127.0.0.1")


def _interfaces() -> list[str]:
    return [one.ip for one in interfaces()]
