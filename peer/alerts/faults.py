"""The faults of which an operator is told, and the message about them, in the words of `atoll status`. Pure.

A fault is a code, or a code and its subject: "degraded", "down nas-1-disk2". Peers store and exchange these names.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from peer.alerts.early_warnings import SLACK, early_faults
from peer.reports.records import Cluster
from peer.status.members import Snapshot
from peer.status.node_status import FILLING, NEARLY_FULL, used_part
from peer.status.verdict.answers import OF_DISKS

OF_REASONS: Final = frozenset(
    {
        "disk_read_only",
        "requests_failing",
        "disk_full",
        "link_down",
        "cut_off",
        "restore_stopped",
        "encryption_key",
    }
)
"""These are news also in a cluster that is degraded already."""
OF_REPAIRS: Final = frozenset(
    {
        "catching_up",
        "changes_missed",
        "hints_dropped",
        "ring_changing",
        "chunks_moving",
        "fragments_moving",
        "leaving",
    }
)
"""Reasons that end by themselves, unless the work stalls."""
SPACE: Final = {"filling": FILLING, "nearly_full": NEARLY_FULL}


def current_faults(
    cluster: Cluster, snapshot: Snapshot, told: Collection[str], *, advances: bool = False
) -> set[str]:
    """The present faults. One of `told` stays while the peers that would know are out of reach. A repair that `advances`
    is no new fault, but does not end one either."""
    down = {node["name"] for node in cluster["nodes"] if node["standing"]["down"]}
    found = {f"down {name}" for name in down} | _of_verdict(cluster, told, advances)
    conditions = (*cluster["reasons"], *cluster["warnings"])
    found |= {f"disk {one['machine']}" for one in conditions if one["code"] in OF_DISKS}
    silent = snapshot.machines.keys() - {one.zone for one in snapshot.answering}
    found |= {f"disk {machine}" for machine in silent}.intersection(told)
    found |= early_faults(cluster, snapshot, told)
    if cluster["verdict"] == "unavailable":  # backups and requests fail for the same cause
        return found | {fault for fault in told if fault.partition(" ")[0] not in ("down", "disk")}
    found |= OF_REASONS.intersection(one["code"] for one in cluster["reasons"])
    found |= {
        f"{one['code']} {backup.name}" for backup in snapshot.backups for one in backup.alert_warnings()
    }
    # Status does not call a backup late while it stands still, but it has not caught up.
    stopped = (backup for backup in snapshot.backups if backup.state in ("failing", "held"))
    found |= {f"backup_late {backup.name}" for backup in stopped}.intersection(told)
    if lost := cluster["losses"]["objects"]:  # ten times as many are news again
        found |= {f"objects_damaged {10**digits}" for digits in range(len(str(lost)))}
    parts = used_parts(cluster, snapshot)
    for code, limit in SPACE.items():
        if "disk_full" in found or any(part >= limit - SLACK * (code in told) for part in parts.values()):
            found.add(code)
    if down:
        found |= {*OF_REASONS, *SPACE}.intersection(told)
    return found


def _of_verdict(cluster: Cluster, told: Collection[str], advances: bool) -> set[str]:
    only_repairs = OF_REPAIRS.issuperset(one["code"] for one in cluster["reasons"])
    if cluster["verdict"] == "healthy" or (only_repairs and advances and "degraded" not in told):
        return set()
    return {"degraded", cluster["verdict"]}


def used_parts(cluster: Cluster, snapshot: Snapshot) -> dict[str, float]:
    """By peer, how full status shows it. That counts only chunks, so a file system that databases or other programs
    have nearly filled counts by its own figure."""
    parts = {}
    for node in cluster["nodes"]:
        if (part := used_part(node)) is not None:
            info = snapshot.info(node["id"])
            taken = 1 - info["storage"]["free_bytes"] / size if (size := info.get("disk_bytes")) else 0
            parts[node["name"]] = max(part, taken) if taken >= NEARLY_FULL - SLACK else part
    return parts
