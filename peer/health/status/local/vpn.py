"""Distinguishes this machine's addresses on a VPN from those on its LAN, by the names of their interfaces."""

from peer.health.status.local.interface import is_virtual, stable_addresses


def vpn_of(address: str) -> str:
    """The name of the interface that has `address`, if it is a VPN or a bridge for containers; else ""."""
    name = stable_addresses(ipv6=":" in address).get(address, "")
    return name if is_virtual(name) else ""


def lan_addresses(*, ipv6: bool) -> list[str]:
    return [ip for ip, name in stable_addresses(ipv6=ipv6).items() if not is_virtual(name)]
