"""Reports what uses the space on this peer's disks. All figures come from counters and `statvfs`, so no disk is read.

`SpaceReport` and `ContentReport` explain the keys.
"""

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
"""An unfinished multipart upload counts as stale after this many days."""


def space_report(sources: Sources, not_alive: Collection[str]) -> SpaceReport | None:
    directory, replica = sources.directory, sources.replica
    store, garbage = sources.chunks.store, sources.healing.garbage
    # The database and the chunks may be on one file system or on two. Peers that share one report it under the same id,
    # so that it counts once. If its id is unknown, this peer's id serves as a unique one.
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
        "ballast": directory.ballast.size
        if directory.ballast.held
        else 0,  # a file that reserves space for emergencies
        "floor": directory.floor_bytes,  # the space that is kept free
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

    # Uploads are summed by the day on which they began. The days of stale ones are unknown, so the recent days are
    # subtracted from the total. These include tomorrow, because another peer's clock may be ahead.
    days = [weights.day_label(max(0, now_us - ago * DAY_US)) for ago in range(-1, STALE_DAYS + 1)]
    labels = [weights.ALL_HEADS, weights.ALL_KEPT, weights.ALL_HISTORY, weights.ALL_SAVED, weights.ALL_INLINE]
    heads, kept, history, saved, inline, uploads, *recent = sums.of(
        [*labels, weights.ALL_UPLOADS, *days], is_first_living_owner
    )
    return {
        "current": heads[0] + kept[0],  # `kept`: current versions that the history also holds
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
