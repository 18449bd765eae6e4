"""Tells this machine's addresses on a VPN from those on its LAN, by the names of their interfaces."""

from __future__ import annotations

from peer.status.local.interface import is_virtual, lasting_addresses


def vpn_of(address: str) -> str:
    """The interface that has `address` now, if that is a VPN or a bridge for containers; else ""."""
    name = lasting_addresses(six=":" in address).get(address, "")
    return name if is_virtual(name) else ""


def lan_addresses(*, six: bool) -> list[str]:
    return [ip for ip, name in lasting_addresses(six=six).items() if not is_virtual(name)]
