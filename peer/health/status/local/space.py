"""Reports what uses the space on this peer's disks. All figures come from counters and `statvfs`, so no disk is read.

`SpaceReport` and `ContentReport` explain the keys.
"""

import os
from collections.abc import Collection
from functools import cache
from pathlib import Path

from peer.base.reports.records import DatabaseDisk
from peer.base.reports.report import CompactionReport, ContentReport, FileSystemReport, SpaceReport
from peer.base.times import DAY_US
from peer.health.status.capacity.room import file_system, rounded_coarsely
from peer.health.status.local.sources import Sources
from peer.objects import weights
from peer.replication.registers.sums import Sums
from peer.storage.relocation import is_movable
from peer.storage.syscalls import used_inodes

STALE_DAYS = 7
"""An unfinished multipart upload counts as stale after this many days."""
NOTABLE_FRACTION, NOTABLE_BYTES = 0.05, 128 << 20
"""Unexplained space is reported above the sum of these. The file system's own data takes up to 3 %."""


def pool_id(sources: Sources, path: Path) -> str:
    """An id that is equal for directories that share their free space."""
    return file_system(path, sources.shared_pool(path))


def space_report(sources: Sources, not_alive: Collection[str]) -> SpaceReport | None:
    """None if a file system does not report its size."""
    directory, replica = sources.directory, sources.replica
    store, garbage = sources.chunks.store, sources.healing.garbage
    try:
        of_chunks = _measure(directory.segments_path)
        file_systems = {
            **_by_id(sources, directory.rows_path.parent, _measure(directory.rows_path.parent)),
            **_by_id(sources, directory.segments_path, of_chunks),
        }
    except OSError:
        return None
    sums = sources.sums()
    report: SpaceReport = {
        "content": content(sums, replica.me, not_alive, replica.env.wall_us()) if sums else None,
        "file_systems": file_systems,
        "copies": store.held_bytes,
        "fragments": store.fragments.held_bytes,
        "waiting_copies": garbage.orphans.waiting_bytes,  # garbage that waits to be deleted
        "waiting_fragments": garbage.fragment_orphans.waiting_bytes,
        "counted": garbage.has_counted and not sources.files.counting,  # the four above are complete
        "database": sources.rows.file_bytes,
        # The ballast is a file that reserves space for emergencies.
        "ballast": directory.ballast.size if directory.ballast.held else 0,
        "floor": directory.floor_bytes,  # the space that is kept free
        "copy_on_write": any(map(sources.shared_pool, (directory.segments_path, directory.rows_path.parent))),
    }
    stats = sources.files.stats
    explained = sum(stats[name] for name in ("live_bytes", "dying_bytes", "preallocated_bytes"))
    explained += sources.files.lately_punched_bytes + report["database"] + report["ballast"]
    is_alone = sources.is_alone(directory.segments_home)
    if found := unexplained(of_chunks, explained, sources.compaction(), is_alone=is_alone):
        report["unexplained"] = {"bytes": found[0], "path": str(directory.segments_path), "cause": found[1]}
    return report


def database_disk(sources: Sources) -> DatabaseDisk | None:
    """None if the database shares its free space with the chunks, or if that cannot be measured."""
    directory, folder, roomy = sources.directory, sources.directory.rows_path.parent, sources.rows.roomy
    if (pool := pool_id(sources, folder)) == pool_id(sources, directory.segments_path):
        return None
    try:
        disk, (path, movable) = _measure(folder), _database_home(folder)
    except OSError:
        return None
    of_bytes, of_inodes = 1 - disk["free"] / max(1, disk["size"] - disk["for_root"]), used_inodes(folder)
    return {
        "file_system": pool,
        "path": str(path),
        "movable": movable,
        "used_part": min(round(max(of_bytes, of_inodes), 3), 0.999) if roomy else 1.0,
        "by_inodes": roomy and of_inodes > of_bytes,
        "free_bytes": rounded_coarsely(max(0, disk["free"] - directory.ballast.size)) if roomy else 0,
        "full": not roomy and not sources.files.full,
    }


@cache
def _database_home(folder: Path) -> tuple[Path, bool]:
    real = folder.resolve()
    if folder.is_symlink() and is_movable(folder):
        return real.parent, True
    return next(filter(os.path.ismount, (real, *real.parents))), False


def unexplained(
    disk: FileSystemReport, explained: int, compaction: CompactionReport | None, *, is_alone: bool
) -> tuple[int, str] | None:
    """The bytes and the cause of `UnexplainedReport`; None if they are few.

    Unless the peer `is_alone` on its file system, other people's files are expected. Then only what compaction has to
    free counts.
    """
    size = disk["size"] - disk["free"] - disk["for_root"] - explained
    if not is_alone:
        size = min(size, compaction["punched"] if compaction else 0)
    if size < NOTABLE_FRACTION * disk["size"] + NOTABLE_BYTES:
        return None
    return size, (compaction["obstacle"] or "compacting") if compaction else ""


def _by_id(sources: Sources, path: Path, disk: FileSystemReport) -> dict[str, FileSystemReport]:
    """Peers that share a file system report it under the same id, so that it counts once. If its id is unknown, this
    peer's id serves as a unique one."""
    pool = pool_id(sources, path) or sources.replica.me
    if not sources.shared_pool(path).startswith("zfs"):
        return {pool: {**disk, "for_metadata": disk["for_root"]} if sources.shared_pool(path) else disk}
    # The size of a dataset is what it uses itself, and the free space of its pool.
    return {
        pool: {"size": disk["free"], "free": disk["free"], "for_root": 0},
        file_system(path): {**disk, "size": disk["size"] - disk["free"], "free": 0},
    }


def content(sums: Sums, me: str, not_alive: Collection[str], now_us: int) -> ContentReport | None:
    """This peer's share of the sizes of all objects; None while it is still counting its rows.

    `sums` has running totals of (bytes, count) by label. Each partition is reported only by its first living owner, so
    that the reports of all peers add up to the whole cluster.
    """
    if sums.todo:
        return None

    def is_first_living_owner(owners: tuple[str, ...]) -> bool:
        return next((owner for owner in owners if owner not in not_alive), None) == me

    # Each day on which uploads began has a label. The labels of old days cannot be listed, so the stale uploads are found
    # by subtracting the recent days from the total. Tomorrow counts as recent, because another peer's clock may be ahead.
    days = [weights.day_label(max(0, now_us - ago * DAY_US)) for ago in range(-1, STALE_DAYS + 1)]
    labels = [weights.ALL_HEADS, weights.ALL_KEPT, weights.ALL_HISTORY, weights.ALL_SAVED, weights.ALL_INLINE]
    totals = sums.of([*labels, weights.ALL_UPLOADS, *days], is_first_living_owner)
    *objects, (upload_bytes, upload_count) = totals[: -len(days)]
    recent_uploads = totals[-len(days) :]
    # The history holds old versions, and also some current ones (ALL_KEPT). ALL_HEADS counts the other current ones.
    current_outside_history, current_in_history, history, saved, inline = (size for size, _ in objects)
    return {
        "current": current_outside_history + current_in_history,
        "old": max(0, history - current_in_history),
        "unfinished": upload_bytes,
        "saved": saved,  # by compression
        "inline": inline,  # small objects, which are stored in the database
        "stale": upload_bytes - sum(size for size, _ in recent_uploads),
        "stale_uploads": upload_count - sum(count for _, count in recent_uploads),
    }


def _measure(path: Path) -> FileSystemReport:
    status = os.statvfs(path)
    return {
        "size": status.f_blocks * status.f_frsize,
        "free": status.f_bavail * status.f_frsize,
        "for_root": max(0, status.f_bfree - status.f_bavail) * status.f_frsize,
    }
