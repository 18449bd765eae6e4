"""Which news of a member makes a peer judge its readiness anew."""

from unittest.mock import Mock

from peer.runtime.changes import Changes


def test_readiness_follows_deaths_and_returns_but_not_suspicions() -> None:
    everything, judged = [], []
    replica = Mock(tag=0, preference=Mock(degraded=frozenset()))
    changes = Changes(Mock(), Mock(replica=replica), Mock(), Mock(), Mock())
    changes.on_any.append(lambda: everything.append(state))
    changes.on_readiness.append(lambda: judged.append(state))
    states = ["alive", "suspect", "alive", "suspect", "dead", "alive", "left"]
    for state in states:
        changes.member(Mock(id="b", state=state, flags=frozenset(), epoch=(0, 0)))
    assert everything == states
    assert judged == ["alive", "dead", "alive", "left"]
