"""Faults that do no harm yet: the warnings of status that need someone in time. Pure.

One that was told stays while nobody can tell whether it has ended.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from itertools import product
from typing import Final

from peer.reports.backups import FILLING
from peer.reports.records import Cluster
from peer.status.members import Snapshot

DISK_WARNINGS: Final = ("disk_slow", "disk_unreliable")
MACHINE_WARNINGS: Final = ("tls_certificate", "cannot_restart")
SHORT_DAYS: Final = 30
ENOUGH_DAYS: Final = 45
"""The forecast changes daily, so `room_short` ends only at this."""
SLACK: Final = 0.03
"""A disk must get so much emptier before its fault ends."""


def early_faults(cluster: Cluster, snapshot: Snapshot, told: Collection[str]) -> set[str]:
    found = _of_peers(cluster, snapshot, told) | _of_backups(snapshot, told)
    if _is_room_short(cluster, "room_short" in told):
        found.add("room_short")
    return found


def _of_peers(cluster: Cluster, snapshot: Snapshot, told: Collection[str]) -> set[str]:
    warned = {(one["code"], one.get("node")) for one in (*cluster["reasons"], *cluster["warnings"])}
    by_peer = {member.name: [member] for member in snapshot.epoch.members}
    answering, found = {member.id for member in snapshot.answering}, set()
    for codes, subjects in ((DISK_WARNINGS, by_peer), (MACHINE_WARNINGS, snapshot.machines)):
        for code, (subject, members) in product(codes, subjects.items()):
            fault = f"{code} {subject}"
            is_unknown = answering.isdisjoint(member.id for member in members)
            if any((code, member.name) in warned for member in members) or (is_unknown and fault in told):
                found.add(fault)
    return found


def _of_backups(snapshot: Snapshot, told: Collection[str]) -> set[str]:
    found = set()
    for backup in snapshot.backups:
        filling, certificate = f"backup_filling {backup.name}", f"backup_certificate {backup.name}"
        if backup.used_part >= (FILLING - SLACK if filling in told else FILLING):
            found.add(filling)
        if backup.report.get("expires_s"):
            found.add(certificate)
        if backup.problem or not backup.report["leads"]:  # its figures may be missing
            found |= {filling, certificate}.intersection(told)
    return found


def _is_room_short(cluster: Cluster, was_told: bool) -> bool:
    if "room" not in cluster:
        return was_told
    room = cluster["room"]
    days = room.get("full_in_days", math.inf)
    if not was_told:
        return days < SHORT_DAYS
    # There is no forecast while data moves, or when the disks are full.
    return days < ENOUGH_DAYS or room["bytes"] <= room.get("growth_bytes", 0) * ENOUGH_DAYS
