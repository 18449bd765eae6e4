"""What an operator can do now: the remedies that the peers report (`tui.summary`). Pure."""

from __future__ import annotations

from tui.model import Cluster

PAUSED = "Healing is paused: atoll repair resume"
BY_ITSELF = "It heals by itself."


def remedies(cluster: Cluster, *, paused: bool) -> list[str]:
    """The reported remedies, the most pressing first. PAUSED is appended if a worker of repair is `paused`. Otherwise
    BY_ITSELF is put first if the verdict has reasons and none of them has a remedy."""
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
