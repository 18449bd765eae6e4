"""Judges what a change of the ring means for the cluster: how full its peers get, and what may fail afterwards. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from peer.base.words import counted

if TYPE_CHECKING:
    from peer.reports.records import Node, RingChange


def judged(
    change: RingChange,
    nodes: Sequence[Node],
    replicas: int | None,
    leaving: str | Collection[str] = "",
    *,
    afterwards: str = "",
    fills: dict[str, float] | None = None,
) -> RingChange:
    """The change with its `outlook`; one that it has already is kept. `leaving`: the id or ids of members that give up
    their data. `afterwards`: that of `ClusterView.afterwards`; without it, peers are counted. `fills`: how full
    the members concerned end up, by id; without it, they keep what they have beside what they gain."""
    if "outlook" in change:
        return change
    gains = {gain["id"]: gain.get("bytes", 0) for gain in change["nodes"]}
    if fills is None:
        fills = {
            node["id"]: (used + gains[node["id"]]) / node["capacity_bytes"]
            for node in nodes
            if node["id"] in gains
            and (used := node.get("used_bytes")) is not None
            and node.get("capacity_bytes")
        }
    fullest = max(nodes, key=lambda node: fills.get(node["id"], 0.0), default=None)
    overfull = ""
    if fullest is not None and fills.get(fullest["id"], 0.0) > 1:
        overfull = f"{fullest['name']} has no room for that. Add a peer first, or free space."
    if not afterwards and leaving and replicas is not None:
        afterwards = _afterwards(nodes, replicas, {leaving} if isinstance(leaving, str) else leaving)
    return {**change, "outlook": {"fills": fills, "overfull": overfull, "afterwards": afterwards}}


def _afterwards(nodes: Sequence[Node], replicas: int, leaving: Collection[str]) -> str:
    staying = sum(
        node["id"] not in leaving and not node["standing"]["down"] and node.get("ring", "active") == "active"
        for node in nodes
    )
    copies = min(replicas, staying)
    some = counted(staying, "peer keeps", "peers keep")
    many = counted(copies, "copy", "copies")
    return f"Afterwards {some} {many} of everything, of which {max(0, (copies - 1) // 2)} may fail."
