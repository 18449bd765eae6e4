"""Which network interface a peer reports: the one that has its advertised address."""

from peer.health.status.local.interface import Interface, chosen, interfaces

LOOPBACK = Interface("127.0.0.1", None)
WIRED = Interface("192.0.2.2", "02:fc:00:00:00:01")
SECOND = Interface("198.51.100.7", "02:fc:00:00:00:02")


def test_the_interface_with_the_address_is_chosen_else_the_first_non_loopback() -> None:
    """Goal: the interface with the address is chosen; for a name or an unknown address, the first that is not loopback."""
    found = [LOOPBACK, WIRED, SECOND]
    assert chosen("198.51.100.7", found) == SECOND
    assert chosen("127.0.0.1", found) == LOOPBACK
    assert chosen("peer-1.example.org", found) == WIRED
    assert chosen("203.0.113.9", found) == WIRED
    assert chosen("peer-1.example.org", [LOOPBACK]) is None


def test_the_interfaces_found_include_loopback_without_a_mac_address() -> None:
    """Goal: the interfaces of the machine are found, among them loopback, without a MAC address."""
    assert LOOPBACK in set(interfaces())
