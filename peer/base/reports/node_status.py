"""Sums up one peer's entry in /v1/cluster/nodes as its "standing": a word such as "catching up", and a severity. Pure.

Peers add the standing to their answers, and clients compute it themselves for the answers of older peers. The module also
has the other display rules that `atoll` and `atoll top` share: free space, and which fragments of a chunk to list.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from peer.base.reports.records import Chunk, Fragment, Node, NodeFacts, Severity, Standing
    from peer.base.reports.report import Report

FINE: Final = "fine"
CAUTION: Final = "mind"
URGENT: Final = "act"
"""The severities, which the API calls `look`: nothing to do; keep an eye on it; someone must act."""

LIVING: Final = ("alive", "suspect")
"""The gossip states of a peer that has not been given up."""
DOWN_WORDS: Final[Mapping[str, str]] = {"dead": "dead", "left": "stopped"}
CATCHING_UP: Final = "catching up"
NO_DATABASE: Final = "no database"
ROLLED_BACK: Final = "rolled back"
FLAG_WORDS: Final = {
    "full": "disk full",
    "read-only": "disk read-only",
    "slow": "slow disk",
    "blocked": "hangs at times",
}
"""The word for each gossip flag, worst first."""
DISK_WORDS: Final = {
    "member": "starting",
    "new": "joining",
    "failed": "disk failed",
    "not_mounted": "not mounted",
    "waiting": "needs a command",
    "left": "removed",
}
"""The word for each state of a disk while no peer on it answers."""
DISK_CODES: Final = {"failed": "disk_failed", "not_mounted": "disk_not_mounted", "waiting": "disk_waiting"}
"""The health code of each state of a disk that needs an operator."""
MAX_SKEW_S: Final = 5.0
"""A clock that differs from the others by more than this is reported."""
FILLING, NEARLY_FULL = 0.85, 0.95
"""The used fractions from which a peer's space has the severity CAUTION and URGENT."""


def with_standing(node: NodeFacts) -> Node:
    """A standing that the node already has is kept."""
    return {"standing": standing_of(node), **node}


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


def free_bytes(node: NodeFacts) -> int | None:
    """None if unknown. An older peer reports no free space, so it is derived from the capacity."""
    if (used := node.get("used_bytes")) is None or not node.get("capacity_bytes"):
        return None
    return max(0, node["capacity_bytes"] - used) if (free := node.get("free_bytes")) is None else free


def used_part(node: NodeFacts) -> float | None:
    """How full the peer is, from 0 to 1. Other files on its disk count as if the disk were smaller."""
    used, free = node.get("used_bytes") or 0, free_bytes(node)
    if free is None:
        return None
    return used / (used + free) if free else 1.0


def has_unusable_disk(node: NodeFacts) -> bool:
    """Whether `atoll serve` reports that the peer cannot run on its disk. Gossip notices that some seconds later."""
    return "disk" in node and node["disk"]["state"] in DISK_CODES


def full_database_disk(peer: NodeFacts | Report) -> str:
    """The path of the disk of the peer's database, if only that disk is full; otherwise ""."""
    disk = peer.get("database_disk")
    return disk["path"] if disk and disk["full"] else ""


def is_skewed(skew_s: float) -> bool:
    return abs(skew_s) > MAX_SKEW_S


def space_severity(used_part: float) -> Severity:
    if used_part >= NEARLY_FULL:
        return URGENT
    return CAUTION if used_part >= FILLING else FINE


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


def fragments_to_show(chunk: Chunk) -> list[Fragment]:
    """The erasure-coded fragments to list for a chunk.

    While the chunk is still stored as full copies, or only in misplaced fragments, the fragments that it does not have yet
    are left out, because they are not lost.
    """
    fragments = chunk.get("fragments", [])
    stored = [fragment for fragment in fragments if fragment["node"] and fragment["node"].get("holds")]
    has_copy = any(owner.get("holds") for owner in chunk["copies"])
    all_misplaced = bool(stored) and all(fragment.get("misplaced") for fragment in stored)
    return stored if has_copy or all_misplaced else fragments
