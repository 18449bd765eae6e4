"""The peers of a cluster by machine, as entries of a table. Pure.

A machine, and a disk without a member, is a `Peer` of another `kind`, so that tables and actions treat all alike.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from peer.base.reports.node_status import free_bytes
from tui.model import Cluster, Peer, natural

if TYPE_CHECKING:
    from peer.base.reports.records import Disk, Machine, Node


def grouped(cluster: Cluster, *, brief: bool = False) -> list[Peer]:
    """Each machine, followed by its disks; a machine with one disk is shown as its peer. `brief` puts machines in trouble
    first, and leaves out disks that are fine or in the same state as their machine."""
    machines = cluster.record["machines"]["each"]
    if brief:
        machines = sorted(machines, key=lambda machine: machine["look"] == "fine")
    return [entry for machine in machines for entry in _entries(cluster, machine, brief)]


def _entries(cluster: Cluster, machine: Machine, brief: bool) -> Iterator[Peer]:
    peers = [peer for peer in cluster.peers if peer.node["zone"] == machine["name"]]
    if len(peers) + len(machine["other_disks"]) == 1 or not peers:
        yield from peers
        return
    yield _machine_entry(machine, peers)
    disks = [
        *(replace(peer, inside=True) for peer in peers),
        *(_disk_entry(disk, peers[0]) for disk in machine["other_disks"]),
    ]
    for peer in sorted(disks, key=lambda entry: natural(entry.path)):
        if not brief or (peer.standing["look"] != "fine" and peer.standing["word"] != machine["word"]):
            yield peer


def _machine_entry(machine: Machine, peers: Sequence[Peer]) -> Peer:
    used = [size for peer in peers if (size := peer.node.get("used_bytes")) is not None]
    state = peers[0].node["state"] if machine.get("down", True) else "alive"
    node = _node(
        machine["name"], machine["name"], state, machine["word"], machine["look"], machine.get("down", True)
    )
    node["used_bytes"] = sum(used) if used else None
    node["capacity_bytes"] = sum(peer.node.get("capacity_bytes", 0) for peer in peers)
    node["free_bytes"] = sum(free_bytes(peer.node) or 0 for peer in peers)
    node["share"] = sum(peer.node.get("share", 0.0) for peer in peers)
    node["id"] = f"machine:{machine['name']}"
    return Peer(node, "", peers[0].colour, behind=False, kind="machine", members=tuple(peers))


def _disk_entry(disk: Disk, sibling: Peer) -> Peer:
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
