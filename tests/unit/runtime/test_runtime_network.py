"""Which members a peer counts on."""

from types import SimpleNamespace
from unittest.mock import Mock, patch

from peer.runtime.network import UNMET_S, Network


def test_a_member_that_was_gone_before_the_start_does_not_keep_its_duties():
    """Goal: it would lead the backup for ever. A member that joins later gets its own time."""
    now_s, living = 0.0, {}
    gossip = SimpleNamespace(is_alive=living.__contains__, get=living.get)
    replica = SimpleNamespace(env=SimpleNamespace(now=lambda: now_s))
    with patch("peer.runtime.network.Peers"):
        network = Network(Mock(), SimpleNamespace(membership=gossip), Mock(), Mock(), lambda: replica)
    assert network.may_be_alive("gone")
    now_s += UNMET_S
    assert not network.may_be_alive("gone") and network.may_be_alive("new")
    living["gone"] = "alive"
    assert network.may_be_alive("gone")
