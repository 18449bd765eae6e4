"""Breaks the size of the cluster's disks, as `df` shows it, down into rows such as files, redundancy and free space.

Tiny files are inline, in the metadata databases. *Garbage* is chunks that no file needs any more, but that have not been
deleted yet.

SPACE-1  The rows add up to the size of the file systems, each of which is counted once.
SPACE-2  Redundancy is measured, as what the disks hold beyond one plain copy of each chunk. So it is right for any
    mixture of copies and erasure codes. Files count with their full sizes, even if they share chunks. That saving
    lowers the row `other`, which is the remainder.
SPACE-3  There is a breakdown only if the files of each partition were counted by exactly one member.
"""

from collections import Counter
from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from peer.base.reports.report import Report, SpaceReport
from ring.epoch import Epoch


class WhyUnknown(Enum):
    """Why no breakdown can be made."""

    TOO_FEW = auto()
    """No owner of some partition has answered."""
    COUNTING = auto()
    """A member has not finished adding up its files, or cannot measure its disk."""
    UNSETTLED = auto()
    """The members disagree about the ring, or about who is down."""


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
    """Space that Atoll or the file systems have set aside."""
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
    """The number of uploads that are that old."""
    counted: bool
    """Whether all members have finished measuring their chunks and garbage. If not, some rows may be too small."""


def break_down(epoch: Epoch, reports: Mapping[str, Report]) -> Breakdown | WhyUnknown:
    """Add up the `reports` of the members that answered, which are keyed by id. `epoch` is the present ring."""
    spaces = {member: space for member, report in reports.items() if (space := report.get("space"))}
    if unknown := _why_unknown(epoch, reports, spaces):
        return unknown
    files, disks = Counter[str](), Counter[str]()
    for space in spaces.values():
        files.update(space["content"])  # the totals of its files; empty until it has counted them
    file_systems = {
        name: system for space in spaces.values() for name, system in space["file_systems"].items()
    }
    for disk in file_systems.values():
        disks.update(disk)

    def storage_total(name: str) -> int:
        return sum(report["storage"][name] for report in reports.values())

    # How many copies of a chunk these members hold on average. Without dead members, that is the number of replicas.
    mean_copies = sum(map(epoch.table.partitions_of, spaces)) / epoch.table.partitions
    # Garbage is reported as "waiting" for its deletion.
    garbage = sum(space["waiting_copies"] + space["waiting_fragments"] for space in spaces.values())
    needed_copy_bytes = sum(max(0, space["copies"] - space["waiting_copies"]) for space in spaces.values())
    # Redundancy is what is on the disks beyond one plain copy (SPACE-2), both of chunks and of inline files.
    chunks_on_disks = storage_total("live_bytes") - garbage  # "live" is all that has not been deleted
    chunks_once = round(needed_copy_bytes / mean_copies + _data_in_fragments(epoch, reports, spaces))
    inline_once = files["inline"]
    inline_on_disks = round(inline_once * mean_copies)
    deleted_but_not_freed = storage_total("dying_bytes")
    ballast = sum(space["ballast"] for space in spaces.values())  # files that are given up on a full disk
    rows = Rows(
        current=files["current"],
        old=files["old"],
        unfinished=files["unfinished"],
        compression=-files["saved"],
        redundancy=max(0, (chunks_on_disks - chunks_once) + (inline_on_disks - inline_once)),
        deleted=garbage + deleted_but_not_freed,
        databases=max(0, sum(space["database"] for space in spaces.values()) - inline_on_disks),
        reserve=storage_total("preallocated_bytes") + ballast + disks["for_root"],
        other=0,
        free=disks["free"],
    )
    floor_by_file_system = {
        reports[member].get("file_system") or member: space["floor"] for member, space in spaces.items()
    }
    return Breakdown(
        rows._replace(other=disks["size"] - sum(rows)),
        for_root=disks["for_root"] - disks["for_metadata"],
        floor=min(disks["free"], sum(floor_by_file_system.values())),
        stale=files["stale"],
        stale_uploads=files["stale_uploads"],
        counted=all(space["counted"] for space in spaces.values()),
    )


def held_by_old_segments(report: Report) -> bool:
    """Whether much of the member's disk is taken by deleted data that only compaction frees."""
    space = report.get("space")
    return bool(space and "unexplained" in space and space["unexplained"]["cause"])


def _why_unknown(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> WhyUnknown | None:
    """Check SPACE-3, and return None if it holds.

    The first owner of a partition that is believed alive counts its files. So all members must have the same ring,
    and agree on which members are absent.
    """
    absent = {member.id for member in epoch.everybody} - reports.keys()
    for table in filter(None, (epoch.table, epoch.previous)):  # during a ring change, also the former owners
        owners_per_partition = table.width
        if len(absent) >= owners_per_partition and any(map(absent.issuperset, table.all_owners)):
            return WhyUnknown.TOO_FEW
    if len(spaces) < len(reports) or not all(space["content"] for space in spaces.values()):
        return WhyUnknown.COUNTING
    ring_versions = {report["replication"]["epoch_tag"] for report in reports.values()}
    believed_down = (report["believes"].keys() for report in reports.values())
    if len(ring_versions) > 1 or any(members != absent for members in believed_down):
        return WhyUnknown.UNSETTLED
    return None


def _data_in_fragments(
    epoch: Epoch, reports: Mapping[str, Report], spaces: Mapping[str, SpaceReport]
) -> float:
    """The size of the erasure-coded chunks, without parity and garbage.

    The code of a misplaced fragment is unknown, so members report how many misplaced bytes are not parity.
    """
    seated_bytes = misplaced_without_parity = 0
    for member, space in spaces.items():
        misplaced_bytes = 0
        if coding := reports[member]["healing"].get("coding"):
            misplaced_bytes = coding["moving_bytes"]
            misplaced_without_parity += coding["data_bytes"]
        garbage = space["waiting_fragments"]
        seated_bytes += max(0, space["fragments"] - garbage - misplaced_bytes)
    if epoch.seats is None:  # there is no code now, so all fragments are misplaced
        return misplaced_without_parity
    # These members have `fragments_per_chunk` fragments of an average chunk, and each is 1/k of its size.
    fragments_per_chunk = max(1, sum(map(epoch.seats.seats_of, spaces))) / epoch.table.partitions
    return misplaced_without_parity + seated_bytes * epoch.seats.code.k / fragments_per_chunk
