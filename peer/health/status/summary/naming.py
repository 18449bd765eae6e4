"""Names peers as an operator knows them. Under `atoll serve`, that is by their disks and machines."""

from collections.abc import Collection, Sequence

from peer.base.reports.records import ClusterFacts, Node
from peer.base.words import names


def disk_name(node: Node) -> str:
    """As in "/mnt/disk2 on nas-1"; the peer's name if its disk is not known."""
    return f"{node['disk']['path']} on {node['zone']}" if "disk" in node else node["name"]


def disks(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers by their disks. A name that is no peer's stays as it is."""
    known = {node["name"]: disk_name(node) for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def machines(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers by their machines."""
    known = {node["name"]: node["zone"] for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def places(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers by their disks, but name a machine instead if all its peers are among them."""
    if "machines" not in cluster:
        return disks(cluster, peers)
    machine_of = {node["name"]: node["zone"] for node in cluster["nodes"]}
    with_other_peers = {machine for peer, machine in machine_of.items() if peer not in peers}
    whole_machines = set(machine_of.values()) - with_other_peers
    subjects = [machine_of[peer] if machine_of.get(peer) in whole_machines else peer for peer in peers]
    return disks(cluster, subjects)


def one_of(choices: Sequence[str]) -> str:
    return f"one of {names(choices)}" if len(choices) > 1 else names(choices)
