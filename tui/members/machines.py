"""The peers of a cluster by machine, as entries of a table. Pure.

A machine, and a disk without a member, is a `Peer` of another `kind`, so that tables and actions treat all alike.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from peer.status.node_status import free_bytes
from tui.model import Cluster, Peer, natural

if TYPE_CHECKING:
    from peer.reports.records import Disk, Machine, Node


def grouped(cluster: Cluster, *, brief: bool = False) -> list[Peer]:
    """Each machine, then its disks; a machine with one disk is its peer alone. `brief` puts machines in trouble first,
    and leaves out the disks that their machine's entry speaks for."""
    each = cluster.told["machines"]["each"]
    if brief:
        each = sorted(each, key=lambda machine: machine["look"] == "fine")
    return [entry for machine in each for entry in _entries(cluster, machine, brief)]


def _entries(cluster: Cluster, machine: Machine, brief: bool) -> Iterator[Peer]:
    own = [peer for peer in cluster.peers if peer.node["zone"] == machine["name"]]
    if len(own) + len(machine["other_disks"]) == 1 or not own:
        yield from own
        return
    yield _whole(machine, own)
    disks = [
        *(replace(peer, inside=True) for peer in own),
        *(_bare(disk, own[0]) for disk in machine["other_disks"]),
    ]
    for peer in sorted(disks, key=lambda one: natural(one.path)):
        if not brief or (peer.standing["look"] != "fine" and peer.standing["word"] != machine["word"]):
            yield peer


def _whole(machine: Machine, own: Sequence[Peer]) -> Peer:
    used = [one for peer in own if (one := peer.node.get("used_bytes")) is not None]
    state = own[0].node["state"] if machine.get("down", True) else "alive"
    node = _node(
        machine["name"], machine["name"], state, machine["word"], machine["look"], machine.get("down", True)
    )
    node["used_bytes"] = sum(used) if used else None
    node["capacity_bytes"] = sum(peer.node.get("capacity_bytes", 0) for peer in own)
    node["free_bytes"] = sum(free_bytes(peer.node) or 0 for peer in own)
    node["share"] = sum(peer.node.get("share", 0.0) for peer in own)
    node["id"] = f"machine:{machine['name']}"
    return Peer(node, "", own[0].colour, behind=False, kind="machine", members=tuple(own))


def _bare(disk: Disk, sibling: Peer) -> Peer:
    zone = sibling.node["zone"]
    node = _node(f"{zone}:{disk['path']}", zone, "left", disk["word"], disk["look"], down=True)
    node["disk"] = disk
    return Peer(node, "", "", behind=False, kind="disk", inside=True)


def _node(name: str, zone: str, state: str, word: str, look: str, down: bool) -> Node:
    standing = {"word": word, "look": look, "down": down, "space": None, "clock": None}
    unknown = dict.fromkeys(("last_heard_s", "version", "epoch", "clock_skew_s"))
    return cast(
        "Node",
        {
            "id": name,
            "name": name,
            "zone": zone,
            "state": state,
            "standing": standing,
            "flags": [],
            **unknown,
        },
    )
