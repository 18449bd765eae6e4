"""Derives from the cluster's status the faults that the operator is alerted to. Pure.

A fault is a string: a code, or a code and its subject, as in "degraded" or "down nas-1-disk2". Peers store and exchange
these strings. `reported` has the faults that the operator has already been alerted to. Such a fault is kept while it is
unknown whether it has ended; otherwise a worsening outage would be announced as a recovery.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from peer.alerts.early_warnings import SLACK, early_faults
from peer.reports.records import Cluster
from peer.status.members import Snapshot
from peer.status.node_status import FILLING, NEARLY_FULL, used_part
from peer.status.verdict.answers import OF_DISKS

ALERTING_REASONS: Final = frozenset(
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
"""Health reasons that are faults of their own, so that they cause an alert even if the cluster is degraded already."""
REPAIR_REASONS: Final = frozenset(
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
"""Health reasons that end by themselves, unless the repair stalls."""
SPACE_THRESHOLDS: Final = {"filling": FILLING, "nearly_full": NEARLY_FULL}
"""The used fraction of a disk at which each fault begins."""


def current_faults(
    cluster: Cluster, snapshot: Snapshot, reported: Collection[str], *, advances: bool = False
) -> set[str]:
    """`cluster` is the status document that was made from `snapshot`. `advances`: whether repairs are making progress."""
    down = {node["name"] for node in cluster["nodes"] if node["standing"]["down"]}
    faults = {f"down {name}" for name in down} | _verdict_faults(cluster, reported, advances)
    conditions = (*cluster["reasons"], *cluster["warnings"])
    faults |= {f"disk {reason['machine']}" for reason in conditions if reason["code"] in OF_DISKS}
    silent = snapshot.machines.keys() - {member.zone for member in snapshot.answering}
    faults |= {f"disk {machine}" for machine in silent}.intersection(reported)
    faults |= early_faults(cluster, snapshot, reported)
    if cluster["verdict"] == "unavailable":  # backups and requests fail for the same cause
        return faults | {fault for fault in reported if fault.partition(" ")[0] not in ("down", "disk")}
    faults |= ALERTING_REASONS.intersection(reason["code"] for reason in cluster["reasons"])
    faults |= {
        f"{warning['code']} {backup.name}"
        for backup in snapshot.backups
        for warning in backup.alert_warnings()
    }
    # Status does not call a stopped backup late, but it has not caught up either.
    stopped = (backup for backup in snapshot.backups if backup.state in ("failing", "held"))
    faults |= {f"backup_late {backup.name}" for backup in stopped}.intersection(reported)
    if lost := cluster["losses"]["objects"]:  # each power of ten is a new fault
        faults |= {f"objects_damaged {10**digits}" for digits in range(len(str(lost)))}
    fractions = used_fractions(cluster, snapshot)
    for code, limit in SPACE_THRESHOLDS.items():
        if "disk_full" in faults or any(
            used >= limit - SLACK * (code in reported) for used in fractions.values()
        ):
            faults.add(code)
    if down:
        faults |= {*ALERTING_REASONS, *SPACE_THRESHOLDS}.intersection(reported)
    return faults


def _verdict_faults(cluster: Cluster, reported: Collection[str], advances: bool) -> set[str]:
    """A repair that advances raises no alert, but it does not resolve one either."""
    only_repairs = REPAIR_REASONS.issuperset(reason["code"] for reason in cluster["reasons"])
    if cluster["verdict"] == "healthy" or (only_repairs and advances and "degraded" not in reported):
        return set()
    return {"degraded", cluster["verdict"]}


def used_fractions(cluster: Cluster, snapshot: Snapshot) -> dict[str, float]:
    """How full each peer is, from 0 to 1, by name.

    This is the figure that status shows, which leaves out other files on the disk. If these have nearly filled the file
    system, its own figure is used when that is higher.
    """
    fractions = {}
    for node in cluster["nodes"]:
        if (by_atoll := used_part(node)) is not None:
            info = snapshot.info(node["id"])
            of_disk = 1 - info["storage"]["free_bytes"] / size if (size := info.get("disk_bytes")) else 0
            fractions[node["name"]] = max(by_atoll, of_disk) if of_disk >= NEARLY_FULL - SLACK else by_atoll
    return fractions
