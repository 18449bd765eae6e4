"""Sums up one peer's entry in /v1/cluster/nodes as its "standing": a word such as "catching up", and a severity. Pure."""

from typing import Final

from peer.base.reports.node_status import (
    CATCHING_UP,
    CAUTION,
    DOWN_WORDS,
    FINE,
    LIVING,
    URGENT,
    full_database_disk,
    has_unusable_disk,
    is_skewed,
    space_severity,
    used_part,
)
from peer.base.reports.records import Node, NodeFacts, Severity, Standing

FLAG_WORDS: Final = {
    "full": "disk full",
    "read-only": "disk read-only",
    "slow": "slow disk",
    "blocked": "hangs at times",
}
"""The word for each gossip flag, worst first."""


def with_standing(node: NodeFacts) -> Node:
    return {**node, "standing": standing_of(node)}


def standing_of(node: NodeFacts) -> Standing:
    word, severity = _worst_condition(node)
    used, skew_s = used_part(node), node.get("clock_skew_s")
    clock: Severity = CAUTION if skew_s is not None and is_skewed(skew_s) else FINE
    return {
        "word": word,
        "look": severity,
        "down": node.get("state") not in LIVING or has_unusable_disk(node),
        "space": None if used is None else space_severity(used),
        "clock": None if skew_s is None else clock,
    }


def _worst_condition(node: NodeFacts) -> tuple[str, Severity]:
    state, ring = node.get("state", "unknown"), node.get("ring", "active")
    if has_unusable_disk(node):
        return node["disk"]["word"], URGENT
    if state not in LIVING:
        return DOWN_WORDS.get(state, "not seen yet"), URGENT
    if state == "suspect":
        return "suspected", CAUTION
    if full_database_disk(node):
        return "database disk full", CAUTION
    for flag, word in FLAG_WORDS.items():
        if flag in node.get("flags", ()):
            return word, CAUTION
    if ring != "active":
        return ring, FINE if ring == "drained" else CAUTION
    # "whole" is false while the peer may lack copies.
    return ("alive", FINE) if node.get("whole", True) else (CATCHING_UP, CAUTION)
