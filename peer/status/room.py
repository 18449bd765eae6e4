"""How much more each member, and the cluster, can take: by what the file systems say is free, not by their sizes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from peer.reports.records import Room
from peer.reports.report import Report
from ring.epoch import Epoch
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


def free_bytes(epoch: Epoch, reports: Mapping[str, Report]) -> dict[str, int]:
    """`spare_bytes` within each member's capacity; 0 for one that refuses chunks. Former members get no part: a replaced
    disk's last report may name the file system of its successor."""
    spare, found = spare_bytes({one.id: reports.get(one.id, {}) for one in epoch.members}), {}
    for one in epoch.members:
        if one.id in spare:
            within = 0 if reports[one.id].get("full") else one.weight - reports[one.id].get("used_bytes", 0)
            found[one.id] = coarse(max(0, min(spare[one.id], within)))
    return found


def of_cluster(epoch: Epoch, free: Mapping[str, int]) -> Room | None:
    """How much more fits before the first member is full. `free` is that of `free_bytes`."""
    if not free:
        return None
    size = coarse(usable_bytes(epoch, free))
    if size < 1 << 20:
        return {"bytes": 0, "message": "no room for more: a disk is full"}
    power = min((size.bit_length() - 1) // 10, 5)
    figure = size / 1024**power
    words = f"{figure:.{int(figure < 10)}f} {'KMGTP'[power - 1]}iB"
    return {"bytes": size, "message": f"room for about {words} more"}


def coarse(size: int) -> int:
    """Eight binary digits of a size, so that the figure stays the same while rows are written."""
    return size - size % (1 << max(0, size.bit_length() - 8))
