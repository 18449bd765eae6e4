"""Goal: only a client that came another way than the VPN is kept from the peers' addresses, whatever name it used."""

from types import SimpleNamespace as Fake

import pytest

from peer.gateway.api.context import is_outside_vpn
from peer.health.status.local import vpn


@pytest.mark.parametrize(
    ("advertised", "reached", "is_outside"),
    [
        ("10.8.0.1", "192.168.1.5", True),
        ("10.8.0.1", "10.8.0.1", False),
        ("10.8.0.1", "::ffff:10.8.0.1", False),
        ("10.8.0.1", "127.0.0.1", False),
        ("192.168.1.5", "10.8.0.1", False),
    ],
)
def test_the_interface_that_a_client_has_reached_decides(
    monkeypatch, advertised, reached, is_outside
) -> None:
    monkeypatch.setattr(vpn, "stable_addresses", lambda ipv6: {"10.8.0.1": "wg0", "192.168.1.5": "eth0"})
    call = Fake(
        request=Fake(get_extra_info={"sockname": (reached, 7401)}.get),
        context=Fake(endpoints=Fake(all=[Fake(url=f"https://{advertised}:7401")])),
        forwarded=None,
    )
    assert is_outside_vpn(call) is is_outside
