"""Which addresses a target may have, so that a request cannot reach services that trust the peer's own machine (SSRF).

GUARD-1  An address is checked when a target is created, and again at the start of each connection, after its name was
    resolved: the name may have another address by then.
GUARD-2  Metadata addresses of cloud machines are always refused, as they give away the machine's keys. Loopback and
    link-local addresses are refused unless the operator allows them for the target (`local`).

Private networks are allowed: most webhooks of a cluster are there.
"""

import asyncio
import errno
import ipaddress
import socket
from typing import Final
from urllib.parse import urlsplit

from aiohttp.abc import AbstractResolver, ResolveResult

from atoll.base.addresses import redacted
from atoll.errors import invalid_argument
from peer.network.rpc.resolver import resolve

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
METADATA: Final = frozenset(
    ipaddress.ip_address(address)
    for address in (
        *(
            "169.254.169.254",
            "169.254.170.2",
            "169.254.170.23",
            "168.63.129.16",
            "100.100.100.200",
            "192.0.0.192",
        ),
        *("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254"),
    )
)
"""The addresses at which a cloud machine reads its own metadata."""
NAT64: Final = ipaddress.IPv6Network("64:ff9b::/96")
URL_CHARACTERS: Final = 2048
RESOLVE_S: Final = 5.0


def refusal(address: str, local: bool) -> str:
    """Return why no target may have this IP address; "" if it is allowed. Public and private addresses of machines are
    allowed, loopback and link-local ones only with `local`, and those in METADATA never. An IPv6 address that embeds an
    IPv4 address is judged as that one."""
    try:
        ip = _plain(ipaddress.ip_address(address.partition("%")[0]))
    except ValueError:
        return f"{address[:80]!r} is not an IP address"
    if ip in METADATA:
        return f"{ip} is a metadata address of cloud machines"
    if ip.is_loopback or ip.is_link_local:
        kind = "this machine itself" if ip.is_loopback else "a link-local address"
        return "" if local else f"{ip} is {kind}; set `local` (--local) if you mean it"
    if ip.is_multicast or ip.is_unspecified or ip.is_reserved or ip in ipaddress.ip_network("0.0.0.0/8"):
        return f"{ip} is not the address of a machine"
    return ""


def _plain(ip: Address) -> Address:
    """Return the IPv4 address that an IPv6 address embeds; any other address as it is."""
    if isinstance(ip, ipaddress.IPv4Address):
        return ip
    if ip in NAT64 or (int(ip) >> 32 == 0 and int(ip) > 1):
        return ipaddress.IPv4Address(int(ip) & 0xFFFFFFFF)
    return ip.ipv4_mapped or ip.sixtofour or (ip.teredo[1] if ip.teredo else ip)


def check_url(url: str) -> tuple[str, int]:
    """Return host and port of a target's URL; the port defaults to 80 or 443. Raises Invalid unless it is an http(s)
    URL of at most URL_CHARACTERS visible ASCII characters, without a user name or a fragment. The host's address is not
    checked here."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        parts, port = urlsplit(""), None
    if (
        parts.scheme not in ("http", "https")
        or not parts.hostname
        or port == 0
        or "@" in parts.netloc
        or "#" in url
        or len(url) > URL_CHARACTERS
        or not all("!" <= character <= "~" for character in url)
    ):
        raise invalid_argument(
            f"{redacted(url, path=False)[:200]!r} is not a valid webhook address;"
            " write it like https://example.org/hook, without a user name"
        )
    return parts.hostname, port or (443 if parts.scheme == "https" else 80)


class Resolver(AbstractResolver):
    """Resolves host names without the event loop's threads, which a silent name server would block."""

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[ResolveResult]:
        """Return the addresses of a host in aiohttp's form. Raises OSError, as `peer.network.rpc.resolver.resolve`."""
        found = await resolve(host, port, socket.SOCK_STREAM, family)
        return [
            ResolveResult(hostname=host, host=address[0], port=port, family=kind, proto=protocol, flags=0)
            for kind, _, protocol, _, address in found
        ]

    async def close(self) -> None:
        pass


async def check_target(url: str, local: bool, resolver: AbstractResolver) -> None:
    """Check that a target may have this URL, without connecting to it. Raises Invalid if the URL is malformed, if the
    name cannot be resolved now, or if any of its addresses is refused. `local` allows loopback and link-local
    addresses."""
    host, port = check_url(url)
    try:
        addresses = [str(ipaddress.ip_address(host.partition("%")[0]))]
    except ValueError:
        try:
            async with asyncio.timeout(RESOLVE_S):
                addresses = [found["host"] for found in await resolver.resolve(host, port, socket.AF_UNSPEC)]
        except OSError as error:  # TimeoutError is one
            raise invalid_argument(f"the name {host[:200]!r} cannot be resolved: {error}") from None
    for address in addresses:
        if why := refusal(address, local):
            raise invalid_argument(f"no target may be at {redacted(url, path=False)[:200]}: {why}")


def guarded_socket(local: bool, info: tuple[int, int, int, str, tuple[object, ...]]) -> socket.socket:
    """Return a new, unconnected socket for `info`, an entry of getaddrinfo. Raises OSError if its address is refused
    (GUARD-1). `local` allows loopback and link-local addresses."""
    family, kind, protocol, _, address = info
    if why := refusal(str(address[0]), local):
        raise OSError(errno.EACCES, why)
    return socket.socket(family, kind, protocol)
