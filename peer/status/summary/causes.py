"""Names the cluster's faults in a few words each, for the title of `atoll status`: "/mnt/disk2 on nas-1 is full"."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, NamedTuple

from peer.base.words import names
from peer.status.health_texts import CODES, DISK_HANGING, Headline
from peer.status.summary.facts import OF_DISKS

if TYPE_CHECKING:
    from peer.reports.records import ClusterFacts, Reason


class Cause(NamedTuple):
    phrase: str
    explanation: str
    is_serious: bool

    def __str__(self) -> str:
        return f"{self.phrase}: {self.explanation}" if self.explanation else self.phrase


def causes(cluster: ClusterFacts, faults: Sequence[Reason], hangs: Sequence[Reason] = ()) -> list[Cause]:
    """One cause for each health code, the worst first. `hangs` are the warnings about disks that do not answer at all."""
    groups: dict[tuple[str, Headline], list[Reason]] = {}
    for fault in faults:
        groups.setdefault((fault["code"], DISK_HANGING if fault in hangs else _headline(fault)), []).append(
            fault
        )
    ranked = sorted(groups, key=lambda group: (not group[1].is_serious, group[1].rank))
    return [_cause(cluster, headline, groups[code, headline]) for code, headline in ranked]


def _headline(fault: Reason) -> Headline:
    """A code without a headline, which may be one of a later version, comes last."""
    code = CODES.get(fault["code"])
    return (code and code.headline) or Headline(is_serious=False, rank=1_000_000)


def _cause(cluster: ClusterFacts, headline: Headline, faults: list[Reason]) -> Cause:
    beginning, _, explanation = faults[0]["message"].partition(": ")
    if not (template := headline.phrase):
        return Cause(beginning, explanation, headline.is_serious)
    peers = [peer for fault in faults for peer in _peers(cluster, fault)]
    naming = disks if "{disk}" in template else hosts if "{machine}" in template else places
    subjects = naming(cluster, peers)
    verbs = {"is": "are", "has": "have"} if len(subjects) > 1 else {"is": "is", "has": "has"}
    phrase = template.format_map(dict.fromkeys(("place", "disk", "machine"), names(subjects)) | verbs)
    return Cause(phrase, explanation if headline.explained else "", headline.is_serious)


def _peers(cluster: ClusterFacts, fault: Reason) -> list[str]:
    if "node" not in fault:
        return [subject_of(fault)]
    if "machine" not in fault or fault["code"] in OF_DISKS:
        return [fault["node"]]
    return [node["name"] for node in cluster["nodes"] if node["zone"] == fault["machine"]] or [fault["node"]]


def subject_of(fault: Reason) -> str:
    """The peer or disk that a fault without `node` is about. Older peers name it only at the start of the message."""
    return fault.get("subject") or fault["message"].partition(": " if "machine" in fault else " ")[0]


def disks(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers as "PATH on MACHINE" if they run under `atoll serve`."""
    known = {
        node["name"]: f"{node['disk']['path']} on {node['zone']}"
        for node in cluster["nodes"]
        if "disk" in node
    }
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def hosts(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """Name these peers by their machines if they run under `atoll serve`."""
    known = {node["name"]: node["zone"] for node in cluster["nodes"] if "disk" in node}
    return list(dict.fromkeys(known.get(peer, peer) for peer in peers))


def places(cluster: ClusterFacts, peers: Collection[str]) -> list[str]:
    """As `disks`, but name a machine if all its peers are among them."""
    zones = {node["name"]: node["zone"] for node in cluster["nodes"] if "machines" in cluster}
    complete = set(zones.values()) - {zone for peer, zone in zones.items() if peer not in peers}
    return disks(cluster, [zones[peer] if zones.get(peer) in complete else peer for peer in peers])


def one_of(machines: Sequence[str]) -> str:
    return f"one of {names(machines)}" if len(machines) > 1 else names(machines)
