"""Reads one peer's entry in /v1/cluster/nodes: the words of its standing, its free space, and which fragments to list.

Peers and clients share these rules, so that they show the same.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from peer.base.reports.records import Chunk, Fragment, NodeFacts, Severity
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


def free_bytes(node: NodeFacts) -> int | None:
    """None if unknown. If the peer has reported no free space, it is derived from the capacity."""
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
