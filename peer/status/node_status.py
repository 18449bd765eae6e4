"""Judges how one peer is doing, from its entry in /v1/cluster/nodes. Pure: clients use it for answers of older peers.

Also what else `atoll` and `atoll top` must show alike.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from peer.reports.records import Chunk, Fragment, Look, Node, NodeFacts, Standing

FINE: Final = "fine"
MIND: Final = "mind"
ACT: Final = "act"

LIVING: Final = ("alive", "suspect")
DOWN_WORDS: Final[Mapping[str, str]] = {"dead": "dead", "left": "stopped"}
CATCHING_UP: Final = "catching up"
FLAG_WORDS: Final = {
    "full": "disk full",
    "read-only": "disk read-only",
    "slow": "slow disk",
    "blocked": "hangs at times",
}
"""The worst first."""
DISK_WORDS: Final = {
    "member": "starting",
    "new": "joining",
    "failed": "disk failed",
    "not_mounted": "not mounted",
    "waiting": "needs a command",
    "left": "removed",
}
"""Words for the states of a disk on which no member answers."""
DISK_CODES: Final = {"failed": "disk_failed", "not_mounted": "disk_not_mounted", "waiting": "disk_waiting"}
"""The health code of each state of a disk that needs an operator."""
MAX_SKEW_S: Final = 5.0
"""A clock that differs from the others by more than this is reported."""
FILLING, NEARLY_FULL = 0.85, 0.95
"""From these parts of its room on, a peer's space is to be kept in mind, and somebody should act."""


def with_standing(node: NodeFacts) -> Node:
    """The node with its `standing`. One that it has already is kept."""
    return {"standing": standing_of(node), **node}


def standing_of(node: NodeFacts) -> Standing:
    word, look = _worst(node)
    part, skew_s = used_part(node), node.get("clock_skew_s")
    return {
        "word": word,
        "look": look,
        "down": node.get("state") not in LIVING or has_unusable_disk(node),
        "space": None if part is None else space_severity(part),
        "clock": None if skew_s is None else MIND if is_skewed(skew_s) else FINE,
    }


def free_bytes(node: NodeFacts) -> int | None:
    """How much more it can take. An older peer tells only its capacity."""
    if (used := node.get("used_bytes")) is None or not node.get("capacity_bytes"):
        return None
    return max(0, node["capacity_bytes"] - used) if (free := node.get("free_bytes")) is None else free


def used_part(node: NodeFacts) -> float | None:
    """How full it is, from 0 to 1. Other files on its disk count as if the disk were smaller."""
    used, free = node.get("used_bytes") or 0, free_bytes(node)
    return None if free is None else used / (used + free) if free else 1.0


def has_unusable_disk(node: NodeFacts) -> bool:
    """Whether its supervisor says that it cannot run on its disk. Gossip takes some seconds longer to notice."""
    return "disk" in node and node["disk"]["state"] in DISK_CODES


def is_skewed(skew_s: float) -> bool:
    return abs(skew_s) > MAX_SKEW_S


def space_severity(used_part: float) -> Look:
    return ACT if used_part >= NEARLY_FULL else MIND if used_part >= FILLING else FINE


def _worst(node: NodeFacts) -> tuple[str, Look]:
    state, ring = node.get("state", "unknown"), node.get("ring", "active")
    if has_unusable_disk(node):
        return node["disk"]["word"], ACT
    if state not in LIVING:
        return DOWN_WORDS.get(state, "not seen yet"), ACT
    if state == "suspect":
        return "suspected", MIND
    for flag, word in FLAG_WORDS.items():
        if flag in node.get("flags", ()):
            return word, MIND
    if ring != "active":
        return ring, FINE if ring == "drained" else MIND
    return ("alive", FINE) if node.get("whole", True) else (CATCHING_UP, MIND)


def fragments_to_show(chunk: Chunk) -> list[Fragment]:
    """A chunk's fragments, without its empty seats while it is in another form."""
    fragments = chunk.get("fragments", [])
    there = [one for one in fragments if one["node"] and one["node"].get("holds")]
    has_copy = any(one.get("holds") for one in chunk["copies"])
    return there if has_copy or (there and all(one.get("misplaced") for one in there)) else fragments
