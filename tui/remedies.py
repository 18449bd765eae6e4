"""What an operator can do now: the remedies that the peers report (`tui.summary`). Pure."""

from __future__ import annotations

from tui.model import Cluster

PAUSED = "Healing is paused: atoll repair resume"
BY_ITSELF = "It heals by itself."


def remedies(cluster: Cluster, *, paused: bool) -> list[str]:
    """What to do, the most pressing first; empty if there is nothing to do. `paused`: whether a worker of repair is
    paused. If none is, and the verdict has reasons but none with a remedy, the list begins with BY_ITSELF."""
    found = list(cluster.summary.remedies.values())
    if paused:
        found.append(PAUSED)
    if (
        cluster.reasons
        and not any(one.code in cluster.summary.remedies for one in cluster.reasons)
        and not paused
    ):
        found.insert(0, BY_ITSELF)
    return found
