"""Names the cluster's faults in a few words each, for the title of `atoll status`: "/mnt/disk2 on nas-1 is full"."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, NamedTuple

from atoll.base.uncoded import DISK_ROWS_MISSING
from peer.base.reports.cluster_status import (
    is_unheard_of,
)
from peer.base.reports.node_status import full_database_disk
from peer.base.words import names
from peer.health.status.faults.texts import CODES, DATABASE_MISSING, DISK_HANGING, Headline
from peer.health.status.summary.facts import (
    UNUSABLE_DISK_CODES,
    disk_name,
    has_just_started,
    is_by_machine,
    unwritable_peers,
)

if TYPE_CHECKING:
    from peer.base.reports.records import ClusterFacts, Reason


class Cause(NamedTuple):
    phrase: str
    explanation: str
    is_serious: bool

    def __str__(self) -> str:
        return f"{self.phrase}: {self.explanation}" if self.explanation else self.phrase


def causes(cluster: ClusterFacts, faults: Sequence[Reason], hangs: Sequence[Reason] = ()) -> list[Cause]:
    """One cause for each health code, the worst first. The `hangs` form a cause of their own, apart from disks that are only
    slow."""
    groups: dict[tuple[str, Headline], list[Reason]] = {}
    for fault in faults:
        headline = DISK_HANGING if fault in hangs else _headline(fault)
        groups.setdefault((fault["code"], headline), []).append(fault)
    ranked = sorted(groups, key=lambda group: (not group[1].is_serious, group[1].rank))
    return [_cause(cluster, headline, groups[code, headline]) for code, headline in ranked]


def _headline(fault: Reason) -> Headline:
    """A code without a headline, which may be one of a later version, comes last."""
    if fault["code"] == "disk_not_mounted" and DISK_ROWS_MISSING.search(fault["message"]):
        return DATABASE_MISSING
    code = CODES.get(fault["code"])
    return (code and code.headline) or Headline(is_serious=False, rank=1_000_000)


def _cause(cluster: ClusterFacts, headline: Headline, faults: list[Reason]) -> Cause:
    beginning, _, explanation = faults[0]["message"].partition(": ")
    if not (template := headline.phrase):
        return Cause(beginning, explanation, headline.is_serious)
    peers = [peer for fault in faults for peer in _peers(cluster, fault)]
    if faults[0]["code"] == "peer_down" and _may_be_starting(cluster, peers):
        template = "{place} {is} starting or down"
    if "{disk}" in template:
        placeholder, subjects = "disk", disks(cluster, peers)
    elif "{machine}" in template:
        placeholder, subjects = "machine", machine_names(cluster, peers)
    else:
        placeholder, subjects = "place", places(cluster, peers)
    verbs = {"is": "are", "has": "have"} if len(subjects) > 1 else {"is": "is", "has": "has"}
    phrase = template.format_map({placeholder: names(subjects), **verbs})
    return Cause(phrase, explanation if headline.explained else "", headline.is_serious)


def _may_be_starting(cluster: ClusterFacts, peers: Collection[str]) -> bool:
    nodes = (node for node in cluster["nodes"] if node["name"] in peers)
    return all(map(is_unheard_of, nodes)) and has_just_started(cluster)


def _peers(cluster: ClusterFacts, fault: Reason) -> list[str]:
    if "node" not in fault:
        return [subject_of(fault)]
    # A fault with `machine` stands for all peers there, unless it only says where an unusable disk is.
    if "machine" in fault and fault["code"] not in UNUSABLE_DISK_CODES:
        on_machine = [node["name"] for node in cluster["nodes"] if node["zone"] == fault["machine"]]
        return on_machine or [fault["node"]]
    return [fault["node"]]


def subject_of(fault: Reason) -> str:
    """The peer or disk that a fault without `node` is about."""
    if subject := fault.get("subject"):
        return subject
    # Older peers name it only in the message: "PATH on MACHINE: ..." for a disk, and otherwise "PEER has ...".
    return fault["message"].partition(": " if "machine" in fault else " ")[0]


def disks(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers as "PATH on MACHINE" if they run under `atoll serve`."""
    known = {node["name"]: disk_name(node) for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def unwritable_disks(cluster: ClusterFacts) -> list[str]:
    nodes = cluster["nodes"]
    full = {node["name"]: f"{path} on {node['zone']}" for node in nodes if (path := full_database_disk(node))}
    return disks(cluster, [full.get(peer, peer) for peer in unwritable_peers(cluster)])


def machine_names(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers by their machines if they run under `atoll serve`."""
    known = {node["name"]: node["zone"] for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def places(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers as `disks` does, but name a machine instead if all its peers are among them."""
    if not is_by_machine(cluster):
        return disks(cluster, peers)
    machine_of = {node["name"]: node["zone"] for node in cluster["nodes"]}
    with_other_peers = {machine for peer, machine in machine_of.items() if peer not in peers}
    whole_machines = set(machine_of.values()) - with_other_peers
    subjects = [machine_of[peer] if machine_of.get(peer) in whole_machines else peer for peer in peers]
    return disks(cluster, subjects)  # it leaves the names of machines as they are


def one_of(machines: Sequence[str]) -> str:
    return f"one of {names(machines)}" if len(machines) > 1 else names(machines)
