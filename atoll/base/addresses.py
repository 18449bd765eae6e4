"""Hosts, their ports, networks, and the names in certificates."""

import ipaddress
import re
import socket
from collections.abc import Sequence
from urllib.parse import urlsplit

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def address_text(host: str, port: int) -> str:
    """Host and port as in a URL: 127.0.0.1:7402 or [::1]:7402."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def redacted(url: str, *, path: bool = True) -> str:
    """A URL for a message: without user, password, query and fragment, and without its path unless `path`. It may be
    malformed, as by a `/` in the password."""
    scheme = match[0] if (match := re.match(r"\w+://", url)) else ""
    user, at, rest = url.removeprefix(scheme).rpartition("@")
    secret = re.compile(r"([?#]).+" if path else r"([/\\?#]).+", re.DOTALL)
    if secret.search(user + at):  # what follows the @ may be the host, or more of the secret
        return f"{scheme}***"
    return scheme + (at and "***@") + secret.sub(r"\1***", rest)


def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Whether `host` is a loopback address or the name "localhost". Other names are not resolved, and give False."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def host_of(url: str) -> str:
    """The host of a URL, in lower case; "" if it is malformed."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def with_host(url: str, host: str) -> str:
    """An https:// address with the port of `url`."""
    return f"https://{address_text(host, urlsplit(url).port or 443)}"


def covers(names: Sequence[str], url: str) -> bool:
    """Whether a certificate with these names is valid for the host of `url`. A wildcard stands for one label."""
    host = host_of(url).removesuffix(".")
    if is_address(host):
        return str(ipaddress.ip_address(host)) in names
    return any(name.lower() in (host, f"*.{host.partition('.')[2]}") for name in names)


def named_url(names: Sequence[str], url: str) -> str:
    """`url`, with the certificate's first full DNS name as its host if clients would refuse its own. Unchanged if there
    is no such name."""
    full = [name for name in names if "*" not in name and not is_address(name) and not is_loopback(name)]
    return url if covers(names, url) or not full else with_host(url, full[0].lower())


def is_own(host: str) -> bool:
    """Whether `host` is an IP address that the machine has now. True also for a wildcard address."""
    try:
        with socket.socket(family_of(host), socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
            probe.connect(probe.getsockname())  # with `ip_nonlocal_bind`, only this fails
    except OSError, ValueError:
        return False
    return True


def family_of(host: str) -> socket.AddressFamily:
    """The address family of an IP address. Raises ValueError for a host name."""
    return socket.AF_INET6 if ipaddress.ip_address(host).version == 6 else socket.AF_INET
