"""Reads the answer to `GET /v1/cluster`. Peers and clients share these rules, so that they show the same."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from peer.base.reports import node_status

if TYPE_CHECKING:
    from peer.base.reports.records import ClusterFacts, Node, Reason

MOVING_CODES: Final = frozenset(
    {"ring_changing", "chunks_moving", "catching_up", "changes_missed", "hints_dropped", "fragments_moving"}
)
"""The health codes of a cluster that is repairing or moving data by itself."""
PLANNED_CODES: Final = MOVING_CODES | {"leaving", "peer_down"}
"""The health codes that a planned change can cause. If a fault causes one of them, `redundancy` has no `moving`."""
MAY_BE_LOST: Final = "may_be_lost"
"""The `case` of damage on so many peers that no good copy may be left, and of a database kept after an override."""
RECHECKING: Final = "rechecking"
"""The `case` of damaged objects that were last checked before a peer started."""


def codes_of(reasons: Iterable[Reason]) -> set[str]:
    return {reason["code"] for reason in reasons}


def is_only_moving(cluster: ClusterFacts) -> bool:
    """Whether a planned move is all that makes the cluster degraded. People are then told "moving"; scripts are not."""
    if (
        cluster.get("verdict") != "degraded"
        or "redundancy" not in cluster
        or not cluster["redundancy"].get("moving")
        or bool(cluster["losses"].get("checking"))  # its code is "catching_up", too
    ):
        return False
    codes = codes_of(cluster["reasons"])
    # A member that is about to join counts as down until gossip has heard of it.
    return codes <= PLANNED_CODES and ("peer_down" not in codes or may_be_starting(cluster))


def repeats_tolerance(warning: Reason) -> bool:
    """Whether a warning says only that no peer may fail, as the answer to that question does."""
    return warning["code"] == "no_failures_tolerated" and "remedy" not in warning


def may_be_starting(cluster: ClusterFacts) -> bool:
    """Whether members are missing, but gossip has never heard of any of them, as just after this peer has joined."""
    missing = [node for node in cluster["nodes"] if node["standing"]["down"]]
    return bool(missing) and all(map(is_unheard_of, missing))


def is_unheard_of(node: Node) -> bool:
    """Whether nothing is known of a member, not even why it cannot run."""
    word = node["standing"]["word"]
    is_explained = word in (node_status.NO_DATABASE, node_status.ROLLED_BACK)
    return node["state"] == "unknown" and not (is_explained or node_status.has_unusable_disk(node))
