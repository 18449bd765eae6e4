"""Where the space went: splits the size that `df` shows for the members' disks into rows. Pure.

SPACE-1  The rows add up to the size of the file systems, each counted once.
SPACE-2  Redundancy is measured: what the disks hold beyond one plain copy of each chunk. So it is right for any mixture of
    copies and codes. Files count with their own sizes, so what equal chunks save is left in `other`.
SPACE-3  There are rows only if each partition was counted by exactly one member.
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
    """Why there are no rows."""

    OLDER_VERSION = auto()
    OLDER_FORMAT = auto()
    TOO_FEW = auto()
    COUNTING = auto()
    UNSETTLED = auto()


class Rows(NamedTuple):
    """Bytes; savings are negative."""

    current: int
    old: int
    unfinished: int
    compression: int
    redundancy: int
    deleted: int
    databases: int
    reserve: int
    other: int
    free: int


class Breakdown(NamedTuple):
    rows: Rows
    for_root: int
    """Of `reserve`."""
    floor: int
    """The part of `free` that takes no chunks."""
    stale: int
    """Of `unfinished`."""
    stale_uploads: int
    counted: bool
    """False if chunks or garbage may still be missing from their rows."""


def break_down(epoch: Epoch, reports: Mapping[str, Report]) -> Breakdown | WhyUnknown:
    """`reports`: of the members that answer, by id."""
    spaces = {member: space for member, one in reports.items() if (space := one.get("space"))}
    if unknown := _unknown(epoch, reports, spaces):
        return unknown
    content, disks = Counter[str](), Counter[str]()
    for space in spaces.values():
        content.update(space["content"])
    file_systems = {name: one for space in spaces.values() for name, one in space["file_systems"].items()}
    for disk in file_systems.values():
        disks.update(disk)

    def stored(name: str) -> int:
        return sum(one["storage"][name] for one in reports.values())

    # How many copies of a chunk these members hold on average. Without dead members, that is the number of replicas.
    replicas = sum(map(epoch.table.partitions_of, spaces)) / epoch.table.partitions
    waiting = sum(one["waiting_copies"] + one["waiting_fragments"] for one in spaces.values())
    copies = sum(max(0, one["copies"] - one["waiting_copies"]) for one in spaces.values())
    data = round(copies / replicas + _data_in_fragments(epoch, reports, spaces))
    inline = round(content["inline"] * replicas)  # small objects count as files, not as databases
    ballast = sum(one["ballast"] for one in spaces.values())
    rows = Rows(
        current=content["current"],
        old=content["old"],
        unfinished=content["unfinished"],
        compression=-content["saved"],
        redundancy=max(0, stored("live_bytes") - waiting - data + inline - content["inline"]),
        deleted=waiting + stored("dying_bytes"),
        databases=max(0, sum(one["database"] for one in spaces.values()) - inline),
        reserve=stored("preallocated_bytes") + ballast + disks["for_root"],
        other=0,
        free=disks["free"],
    )
    floors = {reports[member].get("file_system") or member: one["floor"] for member, one in spaces.items()}
    return Breakdown(
        rows._replace(other=disks["size"] - sum(rows)),
        for_root=disks["for_root"],
        floor=min(disks["free"], sum(floors.values())),
        stale=content["stale"],
        stale_uploads=content["stale_uploads"],
        counted=all(one["counted"] for one in spaces.values()),
    )


def _unknown(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> WhyUnknown | None:
    """SPACE-3. A member counts for the owners that it does not believe alive, so all must mean the absent ones."""
    absent = {member.id for member in epoch.everybody} - reports.keys()
    if any("space" not in one for one in reports.values()):
        return WhyUnknown.OLDER_VERSION
    if epoch.format_level < ACCOUNTS_LEVEL:
        return WhyUnknown.OLDER_FORMAT
    for ring in filter(None, (epoch.table, epoch.previous)):
        if len(absent) >= ring.width and any(map(absent.issuperset, ring.all_owners)):
            return WhyUnknown.TOO_FEW
    if len(spaces) < len(reports) or not all(one["content"] for one in spaces.values()):
        return WhyUnknown.COUNTING
    rings = {one["replication"]["epoch_tag"] for one in reports.values()}
    if len(rings) > 1 or any(one["believes"].keys() != absent for one in reports.values()):
        return WhyUnknown.UNSETTLED
    return None


def _data_in_fragments(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> float:
    """The size of the coded chunks, without garbage."""
    seated = misplaced_data = 0
    for member, space in spaces.items():
        coding = reports[member]["healing"].get("coding")
        moving, data = (coding["moving_bytes"], coding["data_bytes"]) if coding else (0, 0)
        seated += max(0, space["fragments"] - space["waiting_fragments"] - moving)
        misplaced_data += data
    if epoch.seats is None:
        return misplaced_data
    fragments_held = max(1, sum(map(epoch.seats.seats_of, spaces))) / epoch.table.partitions  # of each chunk
    return misplaced_data + seated * epoch.seats.code.k / fragments_held
