"""The table of `space` in words, with the commands that shrink its rows, and the note about old uploads."""

from __future__ import annotations

from peer.base.words import binary_size_text, counted, with_verb
from peer.reports.records import Reason, Space, SpaceRow
from peer.status.capacity.space import Breakdown, WhyUnknown, break_down
from peer.status.members import Snapshot
from peer.status.verdict.health import moves
from ring.epoch import Epoch

ROWS = {
    "current": ("Current files", "Delete some: `atoll rm -r BUCKET/FOLDER`."),
    "old": (
        "Old versions",
        "Remove one: `atoll rm BUCKET/KEY --version ID`. Or replace the bucket's rules, adding expire_old:"
        " `atoll bucket lifecycle BUCKET --set FILE`.",
    ),
    "unfinished": (
        "Unfinished uploads",
        "Their tenants can abort them, running ones too: `atoll uploads BUCKET --abort`."
        " `atoll usage --all` shows the buckets.",
    ),
    "compression": ("Saved by compression", "Compress new files: `atoll bucket set BUCKET --compress`."),
    "redundancy": ("Redundancy", "Further copies, parity and checksums."),
    "deleted": (
        "Deleted, not yet freed",
        "Freed after five minutes (--garbage-after); recently written data within six hours.",
    ),
    "databases": ("Databases", "Names and metadata, with their copies and logs."),
    "reserve": (
        "Reserve and preallocation",
        "Set aside for the next writes, and for deleting on a full disk.",
    ),
    "other": (
        "Everything else",
        "Other programs' files and the file system's own data, less what equal chunks save.",
    ),
    "free": ("Free", "Available in df."),
}
"""Title and hint, by field of `Rows`."""
UNKNOWN = {
    WhyUnknown.OLDER_VERSION: "Not known until all peers run version 0.28 or later.",
    WhyUnknown.OLDER_FORMAT: "Not known at this format level. Raise it with `atoll ring upgrade`.",
    WhyUnknown.TOO_FEW: "Not known while so many peers are down. See `atoll status`.",
    WhyUnknown.COUNTING: "Not known yet: a peer is still counting. If this lasts, see `atoll status`.",
    WhyUnknown.UNSETTLED: "Not known while the peers disagree about their members. If this lasts, see `atoll status`.",
}
NOTABLE_FOR_ROOT = 0.04
"""ext4 reserves 5 % for root by default. Up to 2 % is its own, and cannot be freed."""


def describe_space(snapshot: Snapshot) -> tuple[Space, list[Reason]]:
    """The table, and the note about stale uploads if there are any."""
    found = break_down(snapshot.epoch, {one.id: snapshot.info(one.id) for one in snapshot.answering})
    if isinstance(found, WhyUnknown):
        return {"total_bytes": 0, "rows": [], "caveat": UNKNOWN[found]}, []
    more, rows = _further_hints(found, snapshot.epoch), list[SpaceRow]()
    for code, size in found.rows._asdict().items():
        title, hint = ROWS[code]
        rows.append({"code": code, "title": title, "bytes": size, "hint": hint + more.get(code, "")})
    return {"total_bytes": sum(found.rows), "rows": rows, "caveat": _caveat(found, snapshot)}, _notes(found)


def _further_hints(found: Breakdown, epoch: Epoch) -> dict[str, str]:
    more = {"free": f" Atoll keeps {binary_size_text(found.floor)} of it free."}
    if found.stale:
        more["unfinished"] = f" Older than a week: {binary_size_text(found.stale)}."
    if epoch.seats is None and epoch.table.width >= 3:
        more["redundancy"] = " See whether erasure coding takes less: `atoll ring set-code auto --plan`."
    if found.for_root > NOTABLE_FOR_ROOT * sum(found.rows):
        more["reserve"] = (
            f" The file systems keep {binary_size_text(found.for_root)} for root."
            " On an ext4 disk that holds only data, free that: `sudo tune2fs -m 0 DEVICE`."
            " If that says busy, stop Atoll and unmount the disk first."
        )
    return more


def _caveat(found: Breakdown, snapshot: Snapshot) -> str:
    answering = {one.id for one in snapshot.answering}
    if absent := [one.name for one in snapshot.epoch.members if one.id not in answering]:
        return f"Approximate: {with_verb(absent, 'does', 'do')} not answer. Only the other peers' disks are counted."
    # A chunk that is being recoded is there in both forms.
    recoding = any(one["copy_bytes"] or one["misplaced"] for one in map(snapshot.coding, answering) if one)
    if (
        snapshot.lacking_copies
        or moves(snapshot)
        or recoding
        or not all(map(snapshot.has_counted_misplaced, answering))
    ):
        return "Approximate while data is repaired, moved or recoded."
    return "" if found.counted else "Approximate: some deleted data may not be counted as such yet."


def _notes(found: Breakdown) -> list[Reason]:
    if not found.stale:  # uploads without parts take no space, and `atoll usage` could not find them
        return []
    message = (
        f"{counted(found.stale_uploads, 'unfinished upload')} older than a week: {binary_size_text(found.stale)}."
        " `atoll usage --all` shows the buckets. Their tenants free the space with `atoll uploads BUCKET --abort`."
    )
    return [{"code": "stale_uploads", "message": message}]
