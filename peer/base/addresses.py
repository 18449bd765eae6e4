"""Hosts, their ports, and networks."""

from __future__ import annotations

import ipaddress
import re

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
