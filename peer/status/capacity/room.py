"""Computes how much more data fits on each member and in the whole cluster.

The figures come from the free space that the file systems report, not from their sizes, because other programs may
use the same disks. Each disk keeps a reserve, its *floor*, which does not count as free. Throughout, `reports` has
what the members report about themselves, and `free` is the result of `free_bytes`; both are keyed by member id.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path

from peer.base.words import names
from peer.reports.records import Reason, Room
from peer.reports.report import Report
from ring.epoch import Epoch
from ring.expansion import Load
from ring.members import ACTIVE
from ring.space import usable_bytes


@cache
def file_system(path: Path) -> str:
    """An id of the file system that holds `path`, unique across machines; "" if it cannot be determined."""
    try:
        return f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}:{path.stat().st_dev}"
    except OSError:
        return ""


def spare_bytes(reports: Mapping[str, Report]) -> dict[str, int]:
    """Free bytes above the floor, by member. Members that did not report them are absent.

    Members on the same file system split its free space equally.
    """
    members_on = Counter(report.get("file_system") for report in reports.values())
    spare_by_member = {}
    for member, report in reports.items():
        if "room_bytes" in (storage := report.get("storage", {})):
            spare = max(0, storage["room_bytes"] - report.get("used_bytes", 0))
            # Space that this member is about to release, or has preallocated, is not shared with the others.
            exclusive = min(spare, storage.get("dying_bytes", 0) + storage.get("preallocated_bytes", 0))
            sharers = members_on[system] if (system := report.get("file_system")) else 1
            spare_by_member[member] = exclusive + (spare - exclusive) // sharers
    return spare_by_member


def capacity_of(report: Report) -> int:
    """The member's `--capacity` if that is less than the size of its disk, otherwise 0."""
    capacity = report.get("storage", {}).get("capacity_bytes", 0)
    return capacity if capacity < report.get("disk_bytes", 0) else 0


def free_bytes(epoch: Epoch, reports: Mapping[str, Report]) -> dict[str, int]:
    """Like `spare_bytes`, but limited by each member's capacity, and 0 for a member that reports a full disk."""
    # Former members are left out: the last report of a replaced disk may name the file system of its successor.
    spare, free = spare_bytes({member.id: reports.get(member.id, {}) for member in epoch.members}), {}
    for member in epoch.members:
        if member.id in spare:
            report = reports[member.id]
            capacity = report["storage"].get("capacity_bytes", member.weight)
            below_capacity = 0 if report.get("full") else capacity - report.get("used_bytes", 0)
            free[member.id] = rounded_coarsely(max(0, min(spare[member.id], below_capacity)))
    return free


def of_cluster(epoch: Epoch, free: Mapping[str, int], out: Collection[str] = ()) -> Room | None:
    """How much more data fits before the first member is full, with a message; None if no member has reported.

    `out` are the members that accept no writes. Their share of new data is assumed to go to the others.
    """
    if not free:
        return None
    placement = replace(epoch, seats=None) if _cannot_code(epoch, out) else epoch
    size = rounded_coarsely(_bytes_that_fit(placement, free, out))
    machines = _limiting_machines(epoch, free)
    cause = machines and f" with {epoch.table.width} copies, limited by {machines}"
    if size < 1 << 20:
        return {"bytes": 0, "message": f"no room for more{cause or ': a disk is full'}"}
    return {"bytes": size, "message": f"room for about {_format_size(size)} more{cause}"}


def _bytes_that_fit(epoch: Epoch, free: Mapping[str, int], out: Collection[str]) -> int:
    writable = [member for member in epoch.members if member.state == ACTIVE and member.id not in out]
    if not (out and writable):
        return usable_bytes(epoch, free)
    # How many bytes each member gets of one byte of new data.
    shares = Load(0, 1, epoch.replicas, epoch.code).spread(writable)
    return int(min(free.get(member.id, member.weight) / shares[member.id] for member in writable))


def _cannot_code(epoch: Epoch, out: Collection[str]) -> bool:
    """Whether new data is stored as copies despite an erasure code, because too few members can accept fragments.

    Only a sample of the partitions is checked.
    """
    if epoch.seats is None or not (epoch.seats.vacant or out):
        return False
    return not all(
        epoch.enough(partition, [index for index, holder in enumerate(row) if holder and holder not in out])
        for partition, row in enumerate(epoch.seats.rows[:64])
    )


def _limiting_machines(epoch: Epoch, free: Mapping[str, int]) -> str:
    """The names of the machines that fill up long before the others; "" if there are none, or if there is a code."""
    table = epoch.table
    if epoch.seats is not None or table.width < 2:
        return ""
    # A machine is tight if it could not hold its share of twice the data that fits now. It is named only if the
    # other machines could hold all copies of that much.
    doubled = 2 * max(usable_bytes(epoch, free), 1 << 20)
    shares = {
        member: table.partitions_of(member.id) / table.partitions
        for member in epoch.members
        if member.id in free
    }
    tight = {member.zone for member, share in shares.items() if free[member.id] < doubled * share}
    elsewhere = sum(free[member.id] for member, share in shares.items() if share and member.zone not in tight)
    return names(sorted(tight)) if elsewhere >= doubled * table.width else ""


def unused_space_notes(epoch: Epoch, free: Mapping[str, int]) -> list[Reason]:
    """A note that most free space is unusable because some machines are small, and that an erasure code may help."""
    if not (len(epoch.members) > epoch.table.width >= 3 and (tight := _limiting_machines(epoch, free))):
        return []
    message = (
        f"The disks have {_format_size(sum(free.values()))} free, but new data lacks a copy when there is no room on"
        f" {tight}. See what a code would hold: `atoll ring set-code auto --plan`."
    )
    return [{"code": "room_unused", "message": message}]


def _format_size(size: int) -> str:
    """Format a size of at least 1 KiB, such as "1.5 GiB" or "20 TiB"."""
    power = min((size.bit_length() - 1) // 10, 5)
    figure = size / 1024**power
    return f"{figure:.{int(figure < 10)}f} {'KMGTP'[power - 1]}iB"


def rounded_coarsely(size: int) -> int:
    """Round a size down to eight significant bits, so that small writes do not change the reported figure."""
    return size - size % (1 << max(0, size.bit_length() - 8))


# Former names, kept for programs that import them.
unused = unused_space_notes
coarse = rounded_coarsely
