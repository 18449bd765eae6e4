"""Finds this machine in the list of `--join`, and chooses the addresses that it listens on and advertises.

All machines may be given the same list. This machine's entry has the machine's first port, and the host from `--advertise`
or `--host`. Without these options, the entry's host must resolve to an address of the machine, or be the machine's host
name.

Nothing is sent to other machines. A wrong result does no harm to data: before the machine creates a cluster, it calls
every entry over the network, and checks that one of the answers is its own.
"""

import ipaddress
import logging
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from atoll.base.addresses import address_text, is_address, is_loopback
from atoll.errors import Invalid
from peer.health.status.local.interface import interfaces, is_virtual, stable_addresses
from peer.network.rpc.resolver import LOOKUPS_MOST, resolve_blocking
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import DEFAULT_PORT, is_wildcard

log = logging.getLogger("atoll.machine")

FIRST_PEER_PORT = DEFAULT_PORT + 2  # after the S3 port and the API port
MAX_NAME_LENGTH = 48
"""Leaves space for a disk's number in the name of a peer."""

HostPort = tuple[str, int]
AddressesByHost = Mapping[str, Sequence[str]]
"""A host that does not resolve has an empty list."""


class NetworkIdentity(NamedTuple):
    """`host` (to listen on) and `advertise` are "" if neither the options nor the list determine them."""

    host: str
    advertise: str
    name: str
    """The machine's name, derived from its entry in the list; "" if it has none."""
    listed: bool
    """Whether the list has an entry for this machine."""

    def option_overrides(self, stored: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, str]:
        """Return the `host` and `advertise` that replace the machine's `stored` ones. `given` is the command line."""
        overrides = {"host": self.host, "advertise": self.advertise}
        if not self.listed:
            # The values are only guesses, so they must not replace an earlier choice of the operator.
            stored_host, stored_advertise = stored.get("host", "localhost"), stored.get("advertise", "")
            keeps_stored_host = not given.get("host") and not is_loopback(stored_host)
            if keeps_stored_host:
                return {}
            has_stored_host_name = stored_advertise and not is_address(stored_advertise)
            if has_stored_host_name and not given.get("advertise"):
                del overrides["advertise"]
        return {name: value for name, value in overrides.items() if value}


def first_port(machine: MachineConfig) -> int:
    return int(machine.given.get("peer_port", FIRST_PEER_PORT))


def find_identity(machine: MachineConfig) -> NetworkIdentity:
    """Return the machine's addresses and name, from its options and its entry in the list.

    Blocks for seconds if a name server is silent. Raises Invalid if several loopback entries could be this machine."""
    host, advertise = (str(machine.given.get(name, "")) for name in ("host", "advertise"))
    given_address = advertise or ("" if is_wildcard(host) else host)
    listed_hosts = [listed_host for listed_host, _ in machine.join]
    addresses = _resolve_all(
        [*listed_hosts, given_address] if listed_hosts and given_address else listed_hosts
    )
    entry = _own_entry(machine, given_address, addresses)
    all_loopback = all(is_loopback(_normalize(listed_host)) for listed_host in listed_hosts)
    _warn_if_unreachable(host, addresses)
    if entry is not None:
        own_host, _ = entry
        host = host or (own_host if all_loopback else _wildcard(addresses))
        if not advertise:
            # Use `--host` if that is a specific address, and otherwise the spelling of the list.
            advertise = host if host == given_address else own_host
        return NetworkIdentity(host, advertise, _machine_name(entry, machine.join), listed=True)
    if not all_loopback:
        host = host or _wildcard(addresses)
    if is_wildcard(host) and not advertise:
        advertise = _guess_own_address(host, addresses)
    return NetworkIdentity(host, advertise, name="", listed=False)


def _warn_if_unreachable(host: str, addresses: AddressesByHost) -> None:
    ips = addresses.get(host)
    if ips and all(map(is_loopback, ips)) and _non_loopback(addresses):
        log.warning("--host %s is %s, which the machines of --join cannot reach; leave it out", host, ips[0])


def _normalize(host: str) -> str:
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return host.lower().removesuffix(".")


def _own_entry(machine: MachineConfig, given_address: str, addresses: AddressesByHost) -> HostPort | None:
    """If several entries are this machine, prefer one that is not loopback."""
    hosts = sorted({host for host, port in machine.join if port == first_port(machine)})
    if given_address:
        matches = [host for host in hosts if _normalize(host) == _normalize(given_address)]
        matches = matches or [host for host in hosts if set(addresses[host]) & set(addresses[given_address])]
    else:
        matches = [host for host in hosts if any(map(_is_own, addresses[host]))]
        matches = matches or _match_host_name(hosts, addresses)
        # Every loopback address is this machine's, so a list with 127.0.0.1 and 127.0.0.2 is ambiguous.
        loopback_hosts = [host for host in matches if is_loopback(_normalize(host))]
        loopback_ips = {addresses[host][0] for host in loopback_hosts if addresses[host]}
        if len(loopback_ips) > 1:
            names = " and ".join(address_text(host, first_port(machine)) for host in matches)
            raise Invalid(f"--join: {names} could each be this machine; say which one with --host")
    if not matches:
        return None
    return min(matches, key=lambda host: is_loopback(_normalize(host))), first_port(machine)


def _match_host_name(hosts: Collection[str], addresses: AddressesByHost) -> list[str]:
    """Return the hosts that have this machine's host name.

    Addresses are not enough in Kubernetes, where a pod's name resolves late, or to the address of the previous pod.
    """
    name = _normalize(socket.gethostname())
    similar = [host for host in hosts if _first_label(host) == _first_label(name) and not is_address(host)]
    if not similar:
        return []
    fqdn = _normalize(socket.getfqdn(name))
    # "a" and "a.b" are short forms of "a.b.c".
    short_forms = [
        host for host in similar if any(f"{own}.".startswith(f"{_normalize(host)}.") for own in (name, fqdn))
    ]
    if short_forms:
        return short_forms
    is_only_and_unresolved = len(similar) == 1 and not addresses[similar[0]]
    return similar if is_only_and_unresolved else []


def _machine_name(entry: HostPort, entries: Sequence[HostPort]) -> str:
    """Return the shortest name that no other entry would get: the host's first label, the host, or HOST-PORT."""
    host, port = _normalize(entry[0]), entry[1]
    others = {(_normalize(other), other_port) for other, other_port in entries} - {(host, port)}
    if any(other == host for other, _ in others) or (is_loopback(host) and port != FIRST_PEER_PORT):
        return f"{host[: MAX_NAME_LENGTH - 6]}-{port}"
    label_is_unique = not is_address(host) and all(
        _first_label(other) != _first_label(host) for other, _ in others
    )
    return (_first_label(host) if label_is_unique else host)[:MAX_NAME_LENGTH]


def _first_label(host: str) -> str:
    return _normalize(host).partition(".")[0]


def _resolve_all(hosts: Sequence[str]) -> AddressesByHost:
    def addresses_of(host: str) -> list[str]:
        try:
            return [str(info[4][0]) for info in resolve_blocking(host, 0, socket.SOCK_STREAM)]
        except OSError:
            return []

    with ThreadPoolExecutor(LOOKUPS_MOST) as threads:
        return dict(zip(hosts, threads.map(addresses_of, hosts), strict=True))


def _non_loopback(addresses: AddressesByHost) -> list[str]:
    return [ip for ips in addresses.values() for ip in ips if not is_loopback(ip)]


def _wildcard(addresses: AddressesByHost) -> str:
    """Return the IPv4 wildcard, or that of IPv6 if the list has only IPv6 addresses.

    The machine cannot listen on its own name instead, because Debian resolves that to 127.0.1.1.
    """
    ips = _non_loopback(addresses)
    return "::" if ips and all(":" in ip for ip in ips) else "0.0.0.0"


def source_towards(address: str) -> str:
    """Return the address from which this machine would send to `address`, or "" if it has no route. Sends nothing."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, FIRST_PEER_PORT))
            return str(probe.getsockname()[0])
    except OSError:
        return ""


def _is_own(address: str) -> bool:
    """Whether the machine has this address. Binding is no test: with `ip_nonlocal_bind` it succeeds for any address."""
    if is_loopback(address):
        return True
    source = source_towards(address)
    return source == address or (bool(source) and address in _interfaces())


def _guess_own_address(wildcard: str, addresses: AddressesByHost) -> str:
    """Try the address that leads to the listed machines, that of the host name, a physical interface, and loopback."""
    is_ipv6 = ":" in wildcard
    permanent = stable_addresses(ipv6=is_ipv6)

    def candidates() -> Iterable[str]:
        # IPv6 prefers to send from a temporary address, which must not be advertised.
        yield from (
            ip for ip in map(source_towards, _non_loopback(addresses)) if ip in permanent or not is_ipv6
        )
        yield from filter(_is_own, _non_loopback(_resolve_all([socket.gethostname()])))
        yield from (ip for ip, name in permanent.items() if not is_virtual(name))

    usable = (ip for ip in candidates() if ip and not is_loopback(ip) and (":" in ip) == is_ipv6)
    return next(usable, "::1" if is_ipv6 else "127.0.0.1")


def _interfaces() -> list[str]:
    return [interface.ip for interface in interfaces()]
