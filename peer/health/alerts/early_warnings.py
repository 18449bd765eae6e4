"""Detects the faults that do no harm yet but need attention in time, so that alerts report them. Does no I/O.

They are slow or unreliable disks, expiring certificates, a broken installation, and space that is running out. A reported
fault is kept while it is unknown whether it has ended, and ends only with some margin, so that it does not flap.
"""

import math
from collections.abc import Collection
from itertools import product
from typing import Final

from peer.base.reports.backups import FILLING
from peer.base.reports.records import Cluster
from peer.health.status.members import Snapshot

DISK_WARNINGS: Final = ("disk_slow", "disk_unreliable")
MACHINE_WARNINGS: Final = ("tls_certificate", "cannot_restart", "not_applied")
SHORT_DAYS: Final = 30
"""`room_short` begins when the disks are forecast to be full in fewer days than this."""
ENOUGH_DAYS: Final = 45
"""`room_short` ends only at this forecast, because the forecast changes daily."""
SLACK: Final = 0.03
"""A reported fault about a filling disk ends only when the used fraction is this far below the threshold."""


def early_faults(cluster: Cluster, snapshot: Snapshot, reported: Collection[str]) -> set[str]:
    faults = _peer_faults(cluster, snapshot, reported) | _backup_faults(snapshot, reported)
    if _is_space_short(cluster, "room_short" in reported):
        faults.add("room_short")
    return faults


def _peer_faults(cluster: Cluster, snapshot: Snapshot, reported: Collection[str]) -> set[str]:
    """The subject of a disk warning is its peer; that of a machine warning is the machine, which may run several peers."""
    warned = {(reason["code"], reason.get("node")) for reason in (*cluster["reasons"], *cluster["warnings"])}
    by_peer = {member.name: [member] for member in snapshot.epoch.members}
    answering, faults = {member.id for member in snapshot.answering}, set()
    for codes, members_by_subject in ((DISK_WARNINGS, by_peer), (MACHINE_WARNINGS, snapshot.machines)):
        for code, (subject, members) in product(codes, members_by_subject.items()):
            fault = f"{code} {subject}"
            is_unknown = answering.isdisjoint(member.id for member in members)
            if any((code, member.name) in warned for member in members) or (is_unknown and fault in reported):
                faults.add(fault)
    return faults


def _backup_faults(snapshot: Snapshot, reported: Collection[str]) -> set[str]:
    faults = set()
    for backup in snapshot.backups:
        filling, certificate = f"backup_filling {backup.name}", f"backup_certificate {backup.name}"
        if backup.used_part >= (FILLING - SLACK if filling in reported else FILLING):
            faults.add(filling)
        if backup.report.get("expires_s"):  # set only if the expiry is near
            faults.add(certificate)
        # If the backup fails, or the peer that runs it has not answered, both figures may be missing.
        if backup.problem or not backup.report["leads"]:
            faults |= {filling, certificate}.intersection(reported)
    return faults


def _is_space_short(cluster: Cluster, was_reported: bool) -> bool:
    if "room" not in cluster:  # the cluster's free space is unknown
        return was_reported
    free = cluster["room"]
    days = free.get("full_in_days", math.inf)
    if not was_reported:
        return days < SHORT_DAYS
    # There is no forecast while data moves or when the disks are full, so the daily growth is checked, too.
    return days < ENOUGH_DAYS or free["bytes"] <= free.get("growth_bytes", 0) * ENOUGH_DAYS
