"""Derives from the cluster's status the faults that the operator is alerted to. Does no I/O.

A reported fault is kept while it is unknown whether it has ended; otherwise a worsening outage would be announced as a
recovery.
"""

from collections.abc import Collection
from typing import Final

from peer.base.reports.node_status import FILLING, NEARLY_FULL, used_part
from peer.base.reports.records import Cluster
from peer.health.alerts.early_warnings import SLACK, early_faults
from peer.health.status.capacity.database_disks import database_disks
from peer.health.status.faults.disks import UNUSABLE_DISKS
from peer.health.status.members import Snapshot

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
    down = {f"down {node['name']}" for node in cluster["nodes"] if node["standing"]["down"]}
    faults = down | _verdict_faults(cluster, reported, advances) | _disk_faults(cluster, snapshot, reported)
    faults |= early_faults(cluster, snapshot, reported)
    if cluster["verdict"] == "unavailable":
        # Failing backups and requests are mere consequences now, so they raise no alert. Only "down" and "disk" can end.
        return faults | {fault for fault in reported if fault.partition(" ")[0] not in ("down", "disk")}
    faults |= ALERTING_REASONS.intersection(reason["code"] for reason in cluster["reasons"])
    faults |= _backup_faults(snapshot, reported) | _damage_faults(cluster["losses"]["objects"])
    faults |= _space_faults(
        used_fractions(cluster, snapshot).values(), reported, is_full="disk_full" in faults
    )
    if down:  # the peer that had one of these faults may be the one that is down
        faults |= {*ALERTING_REASONS, *SPACE_THRESHOLDS}.intersection(reported)
    return faults


def _verdict_faults(cluster: Cluster, reported: Collection[str], advances: bool) -> set[str]:
    """A repair that advances raises no alert, but it does not resolve one either."""
    only_repairs = REPAIR_REASONS.issuperset(reason["code"] for reason in cluster["reasons"])
    if cluster["verdict"] == "healthy" or (only_repairs and advances and "degraded" not in reported):
        return set()
    return {"degraded", cluster["verdict"]}


def _disk_faults(cluster: Cluster, snapshot: Snapshot, reported: Collection[str]) -> set[str]:
    """Return "disk MACHINE" for each machine with a disk that has failed, is not mounted, or waits for a command."""
    conditions = (*cluster["reasons"], *cluster["warnings"])
    faults = {f"disk {reason['machine']}" for reason in conditions if reason["code"] in UNUSABLE_DISKS}
    silent_machines = snapshot.machines.keys() - {member.zone for member in snapshot.answering}
    return faults | {f"disk {machine}" for machine in silent_machines}.intersection(reported)


def _backup_faults(snapshot: Snapshot, reported: Collection[str]) -> set[str]:
    faults = set()
    for backup in snapshot.backups:
        faults |= {f"{warning.code} {backup.name}" for warning in backup.alert_warnings()}
        # Status does not call a stopped or comparing backup late, but it has not caught up either.
        if backup.state in ("failing", "held", "copying") and f"backup_late {backup.name}" in reported:
            faults.add(f"backup_late {backup.name}")
    return faults


def _damage_faults(damaged_objects: int) -> set[str]:
    """Each power of ten is a fault of its own, so that growing damage causes another alert."""
    if not damaged_objects:
        return set()
    return {f"objects_damaged {10**exponent}" for exponent in range(len(str(damaged_objects)))}


def _space_faults(fractions: Collection[float], reported: Collection[str], *, is_full: bool) -> set[str]:
    faults = set()
    for code, threshold in SPACE_THRESHOLDS.items():
        limit = threshold - SLACK if code in reported else threshold
        if is_full or any(used >= limit for used in fractions):
            faults.add(code)
    return faults


def used_fractions(cluster: Cluster, snapshot: Snapshot) -> dict[str, float]:
    """How full each peer and each database disk is, from 0 to 1, by name.

    This is the figure that status shows, which leaves out other files on the disk. If these have nearly filled the file
    system, its own figure is used when that is higher.
    """
    fractions = {}
    for node in cluster["nodes"]:
        if (by_atoll := used_part(node)) is not None:
            info = snapshot.info(node["id"])
            of_disk = 1 - info["storage"]["free_bytes"] / size if (size := info.get("disk_bytes")) else 0
            fractions[node["name"]] = max(by_atoll, of_disk) if of_disk >= NEARLY_FULL - SLACK else by_atoll
    return fractions | {disk.name: disk.report["used_part"] for disk in database_disks(snapshot)}
