"""Queries on the cluster's status document (`GET /v1/cluster`) that several parts of its summary need."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Literal

from peer.base.reports import node_status
from peer.base.reports.cluster_status import (
    PLANNED_CODES,
    RECHECKING,
    codes_of,
    is_only_moving,
    may_be_starting,
)

if TYPE_CHECKING:
    from peer.base.reports.records import ClusterFacts, Node, Reason
    from peer.base.reports.report import Report

START_CODES: Final = PLANNED_CODES | {
    "silent",
    "no_quorum",
    "fragments_unreadable",
    "too_few_peers",
    "not_ready",
}
"""The health codes of a cluster whose peers have yet to find each other."""
START_S: Final = 60.0
"""For this long after its start, a peer may not have heard of the others."""
RESTORE_CODES: Final = frozenset({"restoring", "restore_stopped"})
TOO_FEW_CODES: Final = frozenset({"too_few_peers", "seats_vacant"})
LOW_TOLERANCE_CODES: Final = TOO_FEW_CODES | {"no_machine_may_fail", "no_failures_tolerated"}
UNUSABLE_DISK_CODES: Final = tuple(node_status.DISK_CODES.values())
NO_WRITE_FLAGS: Final = frozenset({"full", "read-only"})

Refused = Literal["none", "chunks", "partitions", "all"]
"""Which writes fail because of full or read-only disks: "chunks" spares small objects, "partitions" hits only some keys."""


def is_by_machine(cluster: ClusterFacts) -> bool:
    return "machines" in cluster


def faults(cluster: ClusterFacts) -> list[Reason]:
    return [*cluster["reasons"], *cluster.get("warnings", [])]


def message_of(cluster: ClusterFacts, code: str) -> str:
    """The message of the first reason with this code; "" if there is none. Warnings do not count."""
    return next((reason["message"] for reason in cluster["reasons"] if reason["code"] == code), "")


def is_rechecking(cluster: ClusterFacts) -> bool:
    return any(reason.get("case") == RECHECKING for reason in cluster["reasons"])


def unfinished_restore(cluster: ClusterFacts) -> Reason | None:
    return next((fault for fault in faults(cluster) if fault["code"] in RESTORE_CODES), None)


def missing_key(cluster: ClusterFacts) -> Reason | None:
    """The first fault about a missing master key that some bucket needs. Unlike other faults with this code, such a
    fault has `steps` for the operator."""
    return next(
        (fault for fault in faults(cluster) if fault["code"] == "encryption_key" and "steps" in fault), None
    )


def is_offline(cluster: ClusterFacts) -> bool:
    """Whether no request at all can be served."""
    partitions = cluster["partitions"]
    # A partition that is unavailable only for lack of fragments keeps its majority, and still serves small objects.
    has_no_majority = not codes_of(cluster["reasons"]).isdisjoint(("no_quorum", "cut_off"))
    return partitions["unavailable"] == partitions["total"] and has_no_majority


def is_tolerance_unknown(cluster: ClusterFacts) -> bool:
    """Whether it is unknown how many peers may fail, because erasure-coded fragments may not be in their places."""
    return "coding" in cluster and cluster["coding"].get("survives_disks") is None


# --- peers that are down


def is_down(node: Node) -> bool:
    return node["standing"]["down"]


def dead_machines(cluster: ClusterFacts) -> list[str]:
    if not is_by_machine(cluster):
        return []
    return [machine["name"] for machine in cluster["machines"]["each"] if machine["down"]]


def down_for_s(cluster: ClusterFacts) -> dict[str, float | None]:
    """The dead machines and then the other disks or peers that are down, each with the seconds since its last contact."""
    if is_only_moving(cluster):  # a peer that is about to join is not down
        return {}
    machines, is_unavailable = dead_machines(cluster), cluster.get("verdict") == "unavailable"
    durations: dict[str, float | None] = dict.fromkeys(machines)
    for node in cluster["nodes"]:
        # A suspect whose copies do not count (it is not `whole`) may be what makes the cluster unavailable.
        if is_down(node) or (is_unavailable and node["state"] == "suspect" and not node.get("whole")):
            name = node["zone"] if node.get("zone") in machines else disk_name(node)
            known_s = [seconds for seconds in (durations.get(name), node.get("last_heard_s")) if seconds]
            # For a machine, the latest contact with any of its peers counts.
            durations[name] = min(known_s, default=None)
    return durations


def disk_name(node: Node) -> str:
    """As in "/mnt/disk2 on nas-1"; the peer's name if its disk is not known."""
    return f"{node['disk']['path']} on {node['zone']}" if "disk" in node else node["name"]


def down_names(cluster: ClusterFacts) -> list[str]:
    return list(down_for_s(cluster))


def has_just_started(cluster: ClusterFacts) -> bool:
    return "peer" in cluster and cluster["peer"].get("uptime_s", START_S) < START_S


def have_just_started(reports: Iterable[Report]) -> bool:
    return all(report.get("process", {}).get("uptime_s", START_S) < START_S for report in reports)


def is_starting(cluster: ClusterFacts) -> bool:
    """Whether data is unavailable only because this peer has just started, and has not heard of enough others."""
    if cluster.get("verdict") != "unavailable" or not may_be_starting(cluster):
        return False
    own_names = {name for node in cluster["nodes"] if node["self"] for name in (node["name"], node["zone"])}
    # The join of another member, which may be the one that is not heard of, has its own advice.
    other_joins = cluster["epoch"]["kind"] == "joint" and own_names.isdisjoint(cluster.get("joining", ()))
    return not other_joins and has_just_started(cluster) and codes_of(cluster["reasons"]) <= START_CODES


def removable(reasons: list[Reason]) -> bool:
    """Whether the cluster can go on without each peer or machine that is down."""
    absences = (
        reason for reason in reasons if reason["code"] in ("peer_down", "rolled_back", *UNUSABLE_DISK_CODES)
    )
    return all(reason.get("removable") for reason in absences)


# --- peers that run


def unwritable_peers(cluster: ClusterFacts) -> list[str]:
    return [node["name"] for node in cluster["nodes"] if NO_WRITE_FLAGS.intersection(node["flags"])]


def spare_for_writes(cluster: ClusterFacts) -> int:
    """How many more peers may fail while all writes still succeed; negative if some may fail already.

    A write needs a majority of its owners. This assumes the worst case, in which one partition has all the owners that
    are down or unwritable. With too few peers, a partition has fewer owners than `replicas`.
    Use it only if the cluster is not shown by machine, so that `down_names` are the names of peers.
    """
    owners = {node["name"] for node in cluster["nodes"] if node["ring"] != "drained"}
    failed = owners.intersection((*unwritable_peers(cluster), *down_names(cluster)))
    return int((min(cluster["replicas"], len(owners)) - 1) // 2 - len(failed))


def stoppable_machines(cluster: ClusterFacts) -> list[str]:
    """The running machines that hold data and may be stopped, though only one at a time."""
    owning = {node["zone"] for node in cluster["nodes"] if node["partitions"]}
    return [
        machine["name"]
        for machine in cluster["machines"]["each"]
        if machine["may_fail"] and not machine["down"] and machine["name"] in owning
    ]


def has_shared_disk(cluster: ClusterFacts) -> bool:
    """Whether some of the disks that `tolerates` counts are only folders on one disk."""
    return "shared_disk" in codes_of(cluster.get("notes", []))


def needed_machines(cluster: ClusterFacts) -> list[str]:
    """The running machines that must not fail, if another one may. Otherwise there is no need to name them."""
    if not is_by_machine(cluster) or not stoppable_machines(cluster):
        return []
    return [
        machine["name"]
        for machine in cluster["machines"]["each"]
        if not (machine["may_fail"] or machine["down"])
    ]


def split_by_certificate(cluster: ClusterFacts) -> tuple[list[str], list[str]]:
    """The running peers whose TLS certificate clients accept, and those whose certificate they refuse."""
    subjects = {
        fault.get("machine", fault.get("node", "")) for fault in faults(cluster) if fault.get("refused")
    }
    trusted, untrusted = list[str](), list[str]()
    for node in cluster["nodes"]:
        if is_down(node):
            continue
        if node["name"] in subjects or node.get("zone") in subjects:
            untrusted.append(node["name"])
        else:
            trusted.append(node["name"])
    return trusted, untrusted
