"""Reads from the answer to `GET /v1/cluster` the facts that several parts of the summary need."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Literal

from peer.status import node_status

if TYPE_CHECKING:
    from peer.reports.records import ClusterFacts, Node, Reason

MOVING: Final = frozenset(
    {"ring_changing", "chunks_moving", "catching_up", "changes_missed", "hints_dropped", "fragments_moving"}
)
"""The health codes of a cluster that is repairing or moving data by itself."""
RESTORE_CODES: Final = frozenset({"restoring", "restore_stopped"})
TOO_FEW: Final = frozenset({"too_few_peers", "seats_vacant"})
MARGIN_CODES: Final = TOO_FEW | {"no_machine_may_fail", "no_failures_tolerated"}
OF_DISKS: Final = tuple(node_status.DISK_CODES.values())
"""The health codes of disks that cannot be used."""
NO_WRITES: Final = frozenset({"full", "read-only"})
"""The gossip flags of peers that accept no new data."""

Refused = Literal["none", "chunks", "partitions", "all"]
"""Which writes fail because of full or read-only disks: "chunks" spares small objects, "partitions" hits only some keys."""


def faults(cluster: ClusterFacts) -> list[Reason]:
    return [*cluster["reasons"], *cluster.get("warnings", [])]


def codes_of(reasons: Iterable[Reason]) -> set[str]:
    return {reason["code"] for reason in reasons}


def message_of(cluster: ClusterFacts, code: str) -> str:
    """The message of the first reason with this code; "" if there is none. Warnings do not count."""
    return next((reason["message"] for reason in cluster["reasons"] if reason["code"] == code), "")


def unfinished_restore(cluster: ClusterFacts) -> Reason | None:
    return next((fault for fault in faults(cluster) if fault["code"] in RESTORE_CODES), None)


def missing_key(cluster: ClusterFacts) -> Reason | None:
    """The first fault about a master key that some bucket needs. Only these come with steps."""
    return next(
        (fault for fault in faults(cluster) if fault["code"] == "encryption_key" and "steps" in fault), None
    )


def is_offline(cluster: ClusterFacts) -> bool:
    """Whether no partition answers. One that only lacks fragments still serves small objects."""
    partitions = cluster["partitions"]
    has_no_majority = not codes_of(cluster["reasons"]).isdisjoint(("no_quorum", "cut_off"))
    return partitions["unavailable"] == partitions["total"] and has_no_majority


def is_margin_unknown(cluster: ClusterFacts) -> bool:
    """Whether `tolerates` is 0 only because it is not known where all fragments are."""
    return "coding" in cluster and cluster["coding"].get("survives_disks") is None


# --- peers that are down


def is_down(node: Node) -> bool:
    return node_status.with_standing(node)["standing"]["down"]


def dead_machines(cluster: ClusterFacts) -> list[str]:
    if "machines" not in cluster:
        return []
    return [machine["name"] for machine in cluster["machines"]["each"] if machine["down"]]


def down_for_s(cluster: ClusterFacts) -> dict[str, float | None]:
    """The dead machines and then the other disks or peers that are down, each with the seconds since its last contact.
    While data is unavailable, suspects that do not answer count too, as they do for the verdict."""
    machines, is_unavailable = dead_machines(cluster), cluster.get("verdict") == "unavailable"
    durations: dict[str, float | None] = dict.fromkeys(machines)
    for node in cluster["nodes"]:
        if is_down(node) or (is_unavailable and node["state"] == "suspect" and not node.get("whole")):
            name = f"{node['disk']['path']} on {node['zone']}" if "disk" in node else node["name"]
            name = node["zone"] if node.get("zone") in machines else name
            durations[name] = min(filter(None, (durations.get(name), node.get("last_heard_s"))), default=None)
    return durations


def down_names(cluster: ClusterFacts) -> list[str]:
    return list(down_for_s(cluster))


def may_be_starting(cluster: ClusterFacts) -> bool:
    """Whether members are missing, but gossip has never heard of any of them, as just after this peer has joined."""
    missing = [node for node in cluster["nodes"] if is_down(node)]
    return bool(missing) and all(
        node["state"] == "unknown" and not node_status.has_unusable_disk(node) for node in missing
    )


def removable(reasons: list[Reason]) -> bool:
    """Whether the cluster can go on without each peer or machine that is down."""
    absences = (reason for reason in reasons if reason["code"] in ("peer_down", "rolled_back", *OF_DISKS))
    return all(reason.get("removable") for reason in absences)


# --- peers that run


def unwritable_peers(cluster: ClusterFacts) -> list[str]:
    return [node["name"] for node in cluster["nodes"] if NO_WRITES.intersection(node["flags"])]


def spare_for_writes(cluster: ClusterFacts) -> int:
    """How many more peers may fail while all writes still succeed; negative if some may fail already.

    A write needs a majority of its owners. This assumes the worst case, in which one partition has all the owners that
    are down or unwritable. With too few peers, a partition has fewer owners than `replicas`.
    """
    owners = {node["name"] for node in cluster["nodes"] if node["ring"] != "drained"}
    failed = owners.intersection((*unwritable_peers(cluster), *down_names(cluster)))
    return int((min(cluster["replicas"], len(owners)) - 1) // 2 - len(failed))


def stoppable_machines(cluster: ClusterFacts) -> list[str]:
    """The running machines with data of which any one may be stopped."""
    owning = {node["zone"] for node in cluster["nodes"] if node["partitions"]}
    return [
        machine["name"]
        for machine in cluster["machines"]["each"]
        if machine["may_fail"] and not machine["down"] and machine["name"] in owning
    ]


def trusted_peers(cluster: ClusterFacts) -> list[str] | None:
    """The running peers whose TLS certificate clients accept; None if that is all of them."""
    running = [node for node in cluster["nodes"] if not is_down(node)]
    refused = {
        fault.get("machine", fault.get("node", "")) for fault in faults(cluster) if fault.get("refused")
    }
    trusted = [node["name"] for node in running if refused.isdisjoint((node["name"], node.get("zone")))]
    return trusted if len(trusted) < len(running) else None
