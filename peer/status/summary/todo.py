"""Turns the cluster's reasons and warnings into the list of what an operator should do, the most urgent first."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from peer.base.words import with_verb
from peer.status.health_texts import CALLED_AT, REMEDIES, remedy
from peer.status.summary import facts
from peer.status.summary.causes import causes, disks, hosts, one_of
from peer.status.summary.facts import MARGIN_CODES, OF_DISKS, codes_of

if TYPE_CHECKING:
    from peer.reports.records import ClusterFacts, Reason, Remedy

PAUSED: Final = "Repair is paused: atoll repair resume"
BY_ITSELF: Final = "Wait. Atoll repairs this by itself."
NEED_A_MAJORITY: Final = MARGIN_CODES | {
    "objects_damaged",
    "rolled_back",
    "leaving",
    "backup_failing",
    "backup_held",
    "backup_late",
    "not_ready",
}
"""The health codes whose remedies cannot be carried out while data is unavailable."""


def advice_lines(
    cluster: ClusterFacts, todo: list[Remedy], paused: bool, hangs: Sequence[Reason]
) -> list[str]:
    """The remedies as sentences. If no reason needs the operator, the first says so."""
    lines = list(dict.fromkeys(entry["remedy"] for entry in todo))
    if "room" in cluster and (for_room := cluster["room"].get("remedy")) and for_room not in lines:
        lines.append(for_room)
    if paused:
        return [*lines, PAUSED]
    reasons_need_action = not codes_of(cluster["reasons"]).isdisjoint(entry["code"] for entry in todo)
    if hangs or not cluster["reasons"] or reasons_need_action:
        return lines
    has_serious_warning = any(cause.is_serious for cause in causes(cluster, cluster["warnings"]))
    return lines if has_serious_warning else [BY_ITSELF, *lines]


def remedies(cluster: ClusterFacts) -> list[Remedy]:
    """One entry for the faults that share a code and a remedy. Entries with the same steps are merged, too."""
    groups: dict[tuple[str, str], list[Reason]] = {}
    for fault in facts.faults(cluster):
        if fault["code"] in REMEDIES and not can_wait(cluster, fault):
            groups.setdefault((fault["code"], fault.get("remedy", "")), []).append(fault)
    entries: list[Remedy] = []
    for group in sorted(groups.values(), key=lambda group: _urgency(cluster, group[0])):
        entry = _entry(cluster, group)
        with_same_steps = (
            other for other in entries if "steps" in other and other["remedy"] == entry["remedy"]
        )
        if "steps" in entry and (earlier := next(with_same_steps, None)):
            earlier["nodes"] = list(dict.fromkeys(earlier["nodes"] + entry["nodes"]))
        else:
            entries.append(entry)
    return entries


def _urgency(cluster: ClusterFacts, fault: Reason) -> float:
    """Lower is more urgent. An unusable disk that the ring does not need comes after all faults that cost copies."""
    order = list(REMEDIES)
    if fault["code"] in OF_DISKS and fault not in cluster["reasons"]:
        return order.index("no_machine_may_fail") - 0.5
    return order.index(fault["code"])


def _entry(cluster: ClusterFacts, group: list[Reason]) -> Remedy:
    first, about_peers = group[0], [fault for fault in group if "node" in fault]
    subjects = list(dict.fromkeys(fault.get("machine", fault["node"]) for fault in about_peers))
    entry: Remedy = {
        "code": first["code"],
        "nodes": list(dict.fromkeys(fault["node"] for fault in about_peers)),
        "why": first["message"].partition(CALLED_AT)[0],
        "remedy": first.get("remedy") or _usual_remedy(cluster, first["code"], subjects),
    }
    if "steps" in first:
        entry["steps"] = first["steps"]
    if first.get("removable"):
        entry["removable"] = True
    if "machine" in first:
        entry["machine"] = first["machine"]
    return entry


def can_wait(cluster: ClusterFacts, fault: Reason) -> bool:
    """Whether a fault's remedy is left out, because the steps for another fault cure it, or must come first."""
    with_steps = {other["code"] for other in facts.faults(cluster) if "steps" in other}
    code = fault["code"]
    if with_steps & {"no_quorum", "fragments_unreadable"}:
        needs_deletions = code == "disk_full" and "steps" not in fault
        is_spare_disk = code in OF_DISKS and "node" not in fault
        return needs_deletions or is_spare_disk or code in NEED_A_MAJORITY
    if code == "backup_held":  # until the check ends, it is not known what must be restored
        return "losses" in cluster and cluster["losses"]["checking"]
    waits_for_peers = (
        code == "backup_failing" and "steps" in fault and fault["steps"][0]["do"] in ("wait", "start")
    )
    root_causes = ("peer_down", "disk_read_only", "disk_slow", "encryption_key", *OF_DISKS)
    return (waits_for_peers or code in MARGIN_CODES) and not with_steps.isdisjoint(root_causes)


def _usual_remedy(cluster: ClusterFacts, code: str, peers: list[str]) -> str:
    """The code's remedy, unless that would advise starting peers that may be running already."""
    if code == "peer_down" and facts.may_be_starting(cluster):
        return f"Wait if {with_verb(peers)} starting; otherwise start {'it' if len(peers) == 1 else 'them'}."
    if code == "no_failures_tolerated" and (caution := _stop_nothing(cluster)):
        return caution
    is_about_disks = code.startswith("disk_") or code in ("silent", "database_damaged")
    return remedy(code, (disks if is_about_disks else hosts)(cluster, peers))


def _stop_nothing(cluster: ClusterFacts) -> str:
    if facts.message_of(cluster, "link_down"):
        return "Repair the network before you stop anything."
    if "machines" in cluster:
        if stoppable := facts.stoppable_machines(cluster):
            return f"Until all copies are there again, only {one_of(stoppable)} may be stopped."
        return "Stop nothing else until all copies are there again."
    if facts.down_names(cluster):
        return ""
    owners = sum(node.get("ring") != "drained" for node in cluster["nodes"])
    if min(cluster.get("replicas", owners), owners) < 3:
        return "Do not stop any peer. To tolerate a failure, the cluster needs 3 peers and 3 replicas."
    return "Do not stop any peer until all have caught up."
