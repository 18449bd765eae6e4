"""Turns the cluster's faults into the list of what an operator should do, the most urgent first.

A health `code` has a usual remedy in REMEDIES, which is ordered by urgency; codes that heal by themselves are not in it. A
fault may bring its own `remedy` text. Some remedies also come as `steps`. Those were worked out for the cluster's present
state. So a fault with steps may hide the remedies of the faults that it causes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from peer.base.remedies import BY_ITSELF, PAUSED
from peer.base.reports.cluster_status import (
    MAY_BE_LOST,
    codes_of,
    may_be_starting,
)
from peer.base.words import with_verb
from peer.health.status.faults.texts import ADDRESS_PREFIX, REMEDIES, remedy
from peer.health.status.summary import facts
from peer.health.status.summary.causes import causes, disks, machine_names, one_of
from peer.health.status.summary.facts import LOW_TOLERANCE_CODES, UNUSABLE_DISK_CODES

if TYPE_CHECKING:
    from peer.base.reports.records import ClusterFacts, Reason, Remedy

STARTING: Final = "Wait a minute for the other peers to start, and then ask again."
NEED_A_MAJORITY: Final = LOW_TOLERANCE_CODES | {
    "objects_damaged",
    "rolled_back",
    "leaving",
    "backup_failing",
    "backup_held",
    "backup_late",
    "not_ready",
}
"""The health codes whose remedies cannot be carried out while data is unavailable."""
ROOT_CAUSES: Final = ("peer_down", "disk_read_only", "disk_slow", "encryption_key", *UNUSABLE_DISK_CODES)
"""The health codes of faults that can lower the tolerance of failures, or stop a backup."""


def advice_lines(
    cluster: ClusterFacts, todo: list[Remedy], paused: bool, hangs: Sequence[Reason]
) -> list[str]:
    """The remedies as lines to show. If the cluster is degraded but needs no help, the first line says to wait.

    `paused` says that an operator has paused repair.
    """
    if facts.is_starting(cluster):
        return [STARTING]
    lines = list(dict.fromkeys(entry["remedy"] for entry in todo))
    if "room" in cluster and (for_space := cluster["room"].get("remedy")) and for_space not in lines:
        lines.append(for_space)
    if paused:
        return [*lines, PAUSED]
    return [BY_ITSELF, *lines] if _heals_by_itself(cluster, todo, hangs) else lines


def _heals_by_itself(cluster: ClusterFacts, todo: list[Remedy], hangs: Sequence[Reason]) -> bool:
    if not cluster["reasons"]:  # there is nothing to heal
        return False
    if any(reason.get("case") == MAY_BE_LOST for reason in cluster["reasons"]):
        return False
    if hangs:  # repair cannot finish while a disk hangs
        return False
    if codes_of(cluster["reasons"]) & {entry["code"] for entry in todo}:  # some reason needs the operator
        return False
    # Advice to wait would play down a serious warning.
    return not any(cause.is_serious for cause in causes(cluster, cluster["warnings"]))


def remedies(cluster: ClusterFacts) -> list[Remedy]:
    """One entry for each group of faults that share a code and a remedy. A remedy with steps appears only once, even if
    faults with different codes share it."""
    groups: dict[tuple[str, str], list[Reason]] = {}
    for fault in facts.faults(cluster):
        if fault["code"] in REMEDIES and not can_wait(cluster, fault):
            groups.setdefault((fault["code"], fault.get("remedy", "")), []).append(fault)
    entries: list[Remedy] = []
    for group in sorted(groups.values(), key=lambda group: _urgency(cluster, group[0])):
        entry = _entry(cluster, group)
        duplicates = (other for other in entries if "steps" in other and other["remedy"] == entry["remedy"])
        if "steps" in entry and (earlier := next(duplicates, None)):
            earlier["nodes"] = list(dict.fromkeys(earlier["nodes"] + entry["nodes"]))
        else:
            entries.append(entry)
    return entries


def _urgency(cluster: ClusterFacts, fault: Reason) -> float:
    """The position of a fault's remedy in the list; lower is more urgent."""
    order = list(REMEDIES)
    if fault["code"] in UNUSABLE_DISK_CODES and fault not in cluster["reasons"]:
        # As a mere warning, it is about a disk that the ring does not need. That is no emergency, so it goes near the
        # end, just before the advice to add machines.
        return order.index("no_machine_may_fail") - 0.5
    return order.index(fault["code"])


def _entry(cluster: ClusterFacts, group: list[Reason]) -> Remedy:
    first, about_peers = group[0], [fault for fault in group if "node" in fault]
    subjects = list(dict.fromkeys(fault.get("machine", fault["node"]) for fault in about_peers))
    entry: Remedy = {
        "code": first["code"],
        "nodes": list(dict.fromkeys(fault["node"] for fault in about_peers)),
        "why": first["message"].partition(ADDRESS_PREFIX)[0],  # without a dead peer's last address
        "remedy": first.get("remedy") or _usual_remedy(cluster, first["code"], subjects),
    }
    if "steps" in first:
        entry["steps"] = first["steps"]
    if first.get("removable"):  # the peer that is down can safely be removed from the ring
        entry["removable"] = True
    if "machine" in first:
        entry["machine"] = first["machine"]
    return entry


def can_wait(cluster: ClusterFacts, fault: Reason) -> bool:
    """Whether a fault's remedy is left out for now, because the steps for another fault come first, or will cure it."""
    codes_with_steps = {other["code"] for other in facts.faults(cluster) if "steps" in other}
    code = fault["code"]
    if codes_with_steps & {"no_quorum", "fragments_unreadable"}:  # data is unavailable
        return _must_wait_until_available(fault)
    if code == "backup_held":
        # A backup is held if it may have files that the cluster has lost. The check for losses must find them first.
        return "losses" in cluster and cluster["losses"]["checking"]
    first_action = fault["steps"][0]["do"] if code == "backup_failing" and "steps" in fault else None
    backup_waits_for_peers = first_action in ("wait", "start")
    is_consequence = backup_waits_for_peers or code in LOW_TOLERANCE_CODES
    return is_consequence and not codes_with_steps.isdisjoint(ROOT_CAUSES)


def _must_wait_until_available(fault: Reason) -> bool:
    """Whether a fault's remedy is impossible or beside the point while data is unavailable."""
    code = fault["code"]
    if code == "disk_full":
        # Without steps it has the usual remedy, to delete objects or add a disk, which needs a majority.
        return "steps" not in fault
    if code in UNUSABLE_DISK_CODES:
        return "node" not in fault  # the disk is not in the ring, so it cannot bring data back
    return code in NEED_A_MAJORITY


def _usual_remedy(cluster: ClusterFacts, code: str, peers: list[str]) -> str:
    """The remedy for a fault that brings none of its own. Two codes have variants that fit the situation better."""
    if code == "peer_down" and may_be_starting(cluster):
        return f"Wait if {with_verb(peers)} starting; otherwise start {'it' if len(peers) == 1 else 'them'}."
    if code == "no_failures_tolerated" and (caution := _stop_nothing(cluster)):
        return caution
    is_about_disks = code.startswith("disk_") or code in ("silent", "database_damaged")
    return remedy(code, (disks if is_about_disks else machine_names)(cluster, peers))


def _stop_nothing(cluster: ClusterFacts) -> str:
    """The remedy for a cluster that tolerates no failure; "" if the usual one, to start the peers that are down, fits."""
    if facts.message_of(cluster, "link_down"):
        allowed = one_of(facts.stoppable_machines(cluster)) if facts.is_by_machine(cluster) else ""
        return f"Repair the network before you stop anything{allowed and f' but {allowed}'}."
    if facts.is_by_machine(cluster):
        if stoppable := facts.stoppable_machines(cluster):
            return f"Until all copies are there again, only {one_of(stoppable)} may be stopped."
        return "Stop nothing else until all copies are there again."
    if facts.down_names(cluster):
        return ""
    peers_with_data = sum(node.get("ring") != "drained" for node in cluster["nodes"])
    copies = min(cluster.get("replicas", peers_with_data), peers_with_data)
    if len(cluster["nodes"]) == 1:
        return "For data that matters, use 3 peers and 3 replicas."
    if copies < 3:
        return "Do not stop any peer. To tolerate a failure, the cluster needs 3 peers and 3 replicas."
    return "Do not stop any peer until all have caught up."
