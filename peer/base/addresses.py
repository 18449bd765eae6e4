"""Hosts, their ports, and networks."""

from __future__ import annotations

import ipaddress

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def address_text(host: str, port: int) -> str:
    """Host and port as in a URL: 127.0.0.1:7402 or [::1]:7402."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Whether `host` is a loopback address or the name "localhost". Other names are not resolved, and give False."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
