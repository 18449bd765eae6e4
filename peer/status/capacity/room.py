"""How much more each member, and the cluster, can take: by what the file systems say is free, not by their sizes."""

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
    """What `path` has in common with all directories on its file system, and with no other; "" if that is not known."""
    try:
        return f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}:{path.stat().st_dev}"
    except OSError:
        return ""


def spare_bytes(reports: Mapping[str, Report]) -> dict[str, int]:
    """By member that tells it, what its disk takes above the floor. Members on one file system get equal parts."""
    sharers = Counter(one.get("file_system") for one in reports.values())
    found = {}
    for member, one in reports.items():
        if "room_bytes" in (storage := one.get("storage", {})):
            spare = max(0, storage["room_bytes"] - one.get("used_bytes", 0))
            own = min(spare, storage.get("dying_bytes", 0) + storage.get("preallocated_bytes", 0))
            found[member] = own + (spare - own) // (sharers[on] if (on := one.get("file_system")) else 1)
    return found


def capacity_of(report: Report) -> int:
    """A member's --capacity, if that is less than its disk; else 0."""
    capacity = report.get("storage", {}).get("capacity_bytes", 0)
    return capacity if capacity < report.get("disk_bytes", 0) else 0


def free_bytes(epoch: Epoch, reports: Mapping[str, Report]) -> dict[str, int]:
    """`spare_bytes` within each member's capacity; 0 for one that refuses chunks. Former members get no part: a replaced
    disk's last report may name the file system of its successor."""
    spare, found = spare_bytes({one.id: reports.get(one.id, {}) for one in epoch.members}), {}
    for one in epoch.members:
        if one.id in spare:
            capacity = reports[one.id]["storage"].get("capacity_bytes", one.weight)
            within = 0 if reports[one.id].get("full") else capacity - reports[one.id].get("used_bytes", 0)
            found[one.id] = coarse(max(0, min(spare[one.id], within)))
    return found


def of_cluster(epoch: Epoch, free: Mapping[str, int], out: Collection[str] = ()) -> Room | None:
    """How much more fits before the first member is full. `free` is that of `free_bytes`. The others stand in for
    the members in `out`."""
    if not free:
        return None
    size = coarse(_fitting(replace(epoch, seats=None) if _cannot_code(epoch, out) else epoch, free, out))
    tight = _limiting(epoch, free)
    limit = tight and f" with {epoch.table.width} copies, limited by {tight}"
    if size < 1 << 20:
        return {"bytes": 0, "message": f"no room for more{limit or ': a disk is full'}"}
    return {"bytes": size, "message": f"room for about {_in_words(size)} more{limit}"}


def _fitting(epoch: Epoch, free: Mapping[str, int], out: Collection[str]) -> int:
    able = [one for one in epoch.members if one.state == ACTIVE and one.id not in out]
    if not (out and able):
        return usable_bytes(epoch, free)
    shares = Load(0, 1, epoch.replicas, epoch.code).spread(able)
    return int(min(free.get(one.id, one.weight) / shares[one.id] for one in able))


def _cannot_code(epoch: Epoch, out: Collection[str]) -> bool:
    """Whether so many seats are vacant or out that new data is stored as copies, by a sample of the partitions."""
    if epoch.seats is None or not (epoch.seats.vacant or out):
        return False
    return not all(
        epoch.enough(partition, [index for index, holder in enumerate(row) if holder and holder not in out])
        for partition, row in enumerate(epoch.seats.rows[:64])
    )


def _limiting(epoch: Epoch, free: Mapping[str, int]) -> str:
    """The machines that limit the room for copies, if the others have far more; else ""."""
    table = epoch.table
    if epoch.seats is not None or table.width < 2:
        return ""
    ample = 2 * max(usable_bytes(epoch, free), 1 << 20)
    shares = {one: table.partitions_of(one.id) / table.partitions for one in epoch.members if one.id in free}
    tight = {one.zone for one, share in shares.items() if free[one.id] < ample * share}
    elsewhere = sum(free[one.id] for one, share in shares.items() if share and one.zone not in tight)
    return names(sorted(tight)) if elsewhere >= ample * table.width else ""


def unused(epoch: Epoch, free: Mapping[str, int]) -> list[Reason]:
    """The note that copies leave most of the free space unused, where a code may not."""
    if not (len(epoch.members) > epoch.table.width >= 3 and (tight := _limiting(epoch, free))):
        return []
    message = (
        f"The disks have {_in_words(sum(free.values()))} free, but new data lacks a copy when there is no room on {tight}."
        " See what a code would hold: `atoll ring set-code auto --plan`."
    )
    return [{"code": "room_unused", "message": message}]


def _in_words(size: int) -> str:
    power = min((size.bit_length() - 1) // 10, 5)
    figure = size / 1024**power
    return f"{figure:.{int(figure < 10)}f} {'KMGTP'[power - 1]}iB"


def coarse(size: int) -> int:
    """Eight binary digits of a size, so that the figure stays the same while rows are written."""
    return size - size % (1 << max(0, size.bit_length() - 8))
