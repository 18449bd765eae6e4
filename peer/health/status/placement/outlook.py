"""Adds an outlook to the plan of a ring change: how full the peers will be, and how many may then fail. No I/O."""

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from peer.base.words import counted

if TYPE_CHECKING:
    from peer.base.reports.records import Node, RingChange


def with_outlook(
    change: RingChange,
    nodes: Sequence[Node],
    replicas: int | None,
    leaving: str | Collection[str] = "",
    *,
    afterwards: str = "",
    fills: dict[str, float] | None = None,
) -> RingChange:
    """Return `change` with an `outlook`.

    - `leaving` is the id, or the ids, of the members that hand over their data.
    - `afterwards` is a sentence about what may fail after the change. If it is empty and members leave, a simple one
      is made from the number of remaining peers and `replicas`.
    - `fills` is the fraction of its space that each affected member will use, by id. By default, each member is
      assumed to keep its present data in addition to what it gains.
    """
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
        afterwards = _describe_tolerance(nodes, replicas, {leaving} if isinstance(leaving, str) else leaving)
    return {**change, "outlook": {"fills": fills, "overfull": overfull, "afterwards": afterwards}}


def _describe_tolerance(nodes: Sequence[Node], replicas: int, leaving: Collection[str]) -> str:
    staying = sum(
        node["id"] not in leaving and not node["standing"]["down"] and node.get("ring", "active") == "active"
        for node in nodes
    )
    copies = min(replicas, staying)
    peers_keep = counted(staying, "peer keeps", "peers keep")
    copies_text = counted(copies, "copy", "copies")
    return (
        f"Afterwards {peers_keep} {copies_text} of everything, of which {max(0, (copies - 1) // 2)} may fail."
    )
