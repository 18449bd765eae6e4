"""Breaks the size of the cluster's disks, as `df` shows it, down into rows such as files, redundancy and free space.

It adds up the figures that the members report, and does no I/O. `explain` turns the result into a table for users.

SPACE-1  The rows add up to the size of the file systems, each of which is counted once.
SPACE-2  Redundancy is measured, as what the disks hold beyond one plain copy of each chunk. So it is right for any
    mixture of copies and erasure codes. Files count with their full sizes, so the savings from identical chunks end
    up in the row `other`.
SPACE-3  There is a breakdown only if the files of each partition were counted by exactly one member.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from peer.reports.report import Report, SpaceReport
from ring.epoch import Epoch
from ring.levels import ACCOUNTS_LEVEL


class WhyUnknown(Enum):
    """Why no breakdown can be made."""

    OLDER_VERSION = auto()
    OLDER_FORMAT = auto()
    TOO_FEW = auto()
    COUNTING = auto()
    UNSETTLED = auto()


class Rows(NamedTuple):
    """Bytes in each category. The names of the fields appear in the API."""

    current: int
    """Current versions of files."""
    old: int
    """Older versions of files."""
    unfinished: int
    """Parts of unfinished uploads."""
    compression: int
    """Negative, because it is a saving."""
    redundancy: int
    deleted: int
    """Deleted data whose space is not free yet."""
    databases: int
    reserve: int
    other: int
    free: int


class Breakdown(NamedTuple):
    rows: Rows
    for_root: int
    """The part of `rows.reserve` that the file systems keep for the root user."""
    floor: int
    """The part of `rows.free` that Atoll keeps free."""
    stale: int
    """The part of `rows.unfinished` that is older than a week."""
    stale_uploads: int
    counted: bool
    """False while a member is still counting its chunks or its garbage, so that some rows may be too small."""


def break_down(epoch: Epoch, reports: Mapping[str, Report]) -> Breakdown | WhyUnknown:
    """`reports` has the reports of the members that answered, by id."""
    spaces = {member: space for member, report in reports.items() if (space := report.get("space"))}
    if unknown := _why_unknown(epoch, reports, spaces):
        return unknown
    content, disks = Counter[str](), Counter[str]()
    for space in spaces.values():
        content.update(space["content"])
    file_systems = {
        name: system for space in spaces.values() for name, system in space["file_systems"].items()
    }
    for disk in file_systems.values():
        disks.update(disk)

    def storage_total(name: str) -> int:
        return sum(report["storage"][name] for report in reports.values())

    # How many copies of a chunk these members hold on average. Without dead members, that is the number of replicas.
    replicas = sum(map(epoch.table.partitions_of, spaces)) / epoch.table.partitions
    garbage = sum(space["waiting_copies"] + space["waiting_fragments"] for space in spaces.values())
    copies = sum(max(0, space["copies"] - space["waiting_copies"]) for space in spaces.values())
    # The size of one plain copy of every chunk (SPACE-2).
    chunk_data = round(copies / replicas + _data_in_fragments(epoch, reports, spaces))
    inline = round(content["inline"] * replicas)  # small objects are in the databases, but count as files
    ballast = sum(space["ballast"] for space in spaces.values())  # set aside for deleting on a full disk
    rows = Rows(
        current=content["current"],
        old=content["old"],
        unfinished=content["unfinished"],
        compression=-content["saved"],
        redundancy=max(0, storage_total("live_bytes") - garbage - chunk_data + inline - content["inline"]),
        deleted=garbage + storage_total("dying_bytes"),
        databases=max(0, sum(space["database"] for space in spaces.values()) - inline),
        reserve=storage_total("preallocated_bytes") + ballast + disks["for_root"],
        other=0,
        free=disks["free"],
    )
    floors = {
        reports[member].get("file_system") or member: space["floor"] for member, space in spaces.items()
    }
    return Breakdown(
        rows._replace(other=disks["size"] - sum(rows)),
        for_root=disks["for_root"],
        floor=min(disks["free"], sum(floors.values())),
        stale=content["stale"],
        stale_uploads=content["stale_uploads"],
        counted=all(space["counted"] for space in spaces.values()),
    )


def _why_unknown(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> WhyUnknown | None:
    """Check SPACE-3, and return None if it holds.

    The first owner of a partition that is believed alive counts its files. So all members must have the same ring,
    and agree on which members are absent.
    """
    absent = {member.id for member in epoch.everybody} - reports.keys()
    if any("space" not in report for report in reports.values()):
        return WhyUnknown.OLDER_VERSION
    if epoch.format_level < ACCOUNTS_LEVEL:
        return WhyUnknown.OLDER_FORMAT
    for table in filter(None, (epoch.table, epoch.previous)):
        if len(absent) >= table.width and any(map(absent.issuperset, table.all_owners)):
            return WhyUnknown.TOO_FEW
    if len(spaces) < len(reports) or not all(space["content"] for space in spaces.values()):
        return WhyUnknown.COUNTING
    epoch_tags = {report["replication"]["epoch_tag"] for report in reports.values()}
    if len(epoch_tags) > 1 or any(report["believes"].keys() != absent for report in reports.values()):
        return WhyUnknown.UNSETTLED
    return None


def _data_in_fragments(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> float:
    """The size of the erasure-coded chunks, without parity and garbage.

    A fragment is *seated* if it is on the member and in the code that the ring asks for, and otherwise *misplaced*.
    """
    seated_bytes = misplaced_data = 0
    for member, space in spaces.items():
        coding = reports[member]["healing"].get("coding")
        moving, data = (coding["moving_bytes"], coding["data_bytes"]) if coding else (0, 0)
        seated_bytes += max(0, space["fragments"] - space["waiting_fragments"] - moving)
        misplaced_data += data
    if epoch.seats is None:
        return misplaced_data
    fragments_per_chunk = max(1, sum(map(epoch.seats.seats_of, spaces))) / epoch.table.partitions
    return misplaced_data + seated_bytes * epoch.seats.code.k / fragments_per_chunk
