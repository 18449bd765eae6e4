"""What takes the space on this peer's disks. All figures come from counters and `statvfs`, so no disk is read."""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

from peer.base.times import DAY_US
from peer.objects import weights
from peer.replication.registers.sums import Sums
from peer.reports.report import ContentReport, FileSystemReport, SpaceReport
from peer.status.capacity.room import file_system
from peer.status.local.sources import Sources

STALE_DAYS = 7


def space_report(sources: Sources, not_alive: Collection[str]) -> SpaceReport | None:
    directory, replica = sources.directory, sources.replica
    store, garbage = sources.chunks.store, sources.healing.garbage
    paths = {
        file_system(path) or replica.me: path
        for path in (directory.rows_path.parent, directory.segments_path)
    }
    try:
        file_systems = {name: _measure(path) for name, path in paths.items()}
    except OSError:
        return None
    sums = sources.running.sums()
    return {
        "content": content(sums, replica.me, not_alive, replica.env.wall_us()) if sums else None,
        "file_systems": file_systems,
        "copies": store.held_bytes,
        "fragments": store.fragments.held_bytes,
        "waiting_copies": garbage.orphans.waiting_bytes,
        "waiting_fragments": garbage.fragment_orphans.waiting_bytes,
        "counted": garbage.has_counted and not sources.files.counting,
        "database": sources.rows.file_bytes,
        "ballast": directory.ballast.size if directory.ballast.held else 0,
        "floor": directory.floor_bytes,
    }


def content(sums: Sums, me: str, not_alive: Collection[str], now_us: int) -> ContentReport | None:
    if sums.todo:
        return None

    def counts(owners: tuple[str, ...]) -> bool:
        return next((owner for owner in owners if owner not in not_alive), None) == me

    # The days of stale uploads are not known, so the recent ones are subtracted. Another clock may be in tomorrow.
    days = [weights.day_label(max(0, now_us - ago * DAY_US)) for ago in range(-1, STALE_DAYS + 1)]
    labels = [weights.ALL_HEADS, weights.ALL_KEPT, weights.ALL_HISTORY, weights.ALL_SAVED, weights.ALL_INLINE]
    heads, kept, history, saved, inline, uploads, *recent = sums.of(
        [*labels, weights.ALL_UPLOADS, *days], counts
    )
    return {
        "current": heads[0] + kept[0],
        "old": max(0, history[0] - kept[0]),
        "unfinished": uploads[0],
        "saved": saved[0],
        "inline": inline[0],
        "stale": uploads[0] - sum(size for size, _ in recent),
        "stale_uploads": uploads[1] - sum(count for _, count in recent),
    }


def _measure(path: Path) -> FileSystemReport:
    status = os.statvfs(path)
    return {
        "size": status.f_blocks * status.f_frsize,
        "free": status.f_bavail * status.f_frsize,
        "for_root": max(0, status.f_bfree - status.f_bavail) * status.f_frsize,
    }
