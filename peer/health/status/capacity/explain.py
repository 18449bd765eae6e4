"""Turns the breakdown of disk space (`space`) into the table that users see.

Each row gets a title and a hint on how to shrink it. The table has a caveat if its figures are approximate or
unknown.
"""

import shlex

from atoll.base.display import size_text
from peer.base.reports.records import Reason, Space, SpaceRow
from peer.base.words import counted, with_verb
from peer.health.status.capacity.space import Breakdown, WhyUnknown, break_down, held_by_old_segments
from peer.health.status.members import Snapshot
from peer.health.status.verdict.rules import moves
from ring.epoch import Epoch

ROWS = {
    "current": ("Current files", "Delete some: `atoll rm -r BUCKET/FOLDER`."),
    "old": (
        "Old versions",
        "Remove one: `atoll rm BUCKET/KEY --version ID`. Or replace the bucket's rules, adding one that"
        " deletes old versions: `atoll bucket lifecycle BUCKET --set FILE`.",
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
        "Set aside by the file systems, and by Atoll for the next writes and deletions.",
    ),
    "other": (
        "Everything else",
        "Other programs' files, snapshots and the file system's own data, less what equal chunks save.",
    ),
    "free": ("Free", "Available in df."),
}
"""The title and the hint for each field of `space.Rows`."""
UNKNOWN = {
    WhyUnknown.TOO_FEW: "Not known while so many peers are down. See `atoll status`.",
    WhyUnknown.COUNTING: "Not known yet: a peer is still counting. If this lasts, see `atoll status`.",
    WhyUnknown.UNSETTLED: "Not known while the peers disagree about their members. If this lasts, see `atoll status`.",
}
UNEXPLAINED = {
    "compacting": "Atoll is freeing them: see the worker compaction in `atoll repair status`.",
    "room": "Atoll needs room to free them. Move other files away, enlarge the file system, or stop Atoll on that machine"
    ' and run `sudo sh -c \'cd "$0" && for f in $(du *.seg | sort -n | cut -f2); do cp -p --reflink=never $f copy'
    " && sync copy && mv copy $f || {{ rm -f copy; exit 1; }}; done' {path}`.",
    "full": "Atoll needs room to free them. Move other files off the file system of {path}, enlarge it, or delete"
    " files in Atoll; status then says how to go on.",
    "snapshots": "Atoll can free them when no snapshot has {path}: delete those snapshots, and take none meanwhile.",
    "": "Look for snapshots and other files on the file system of {path}."
    " `atoll repair start scrub` frees what a crash left. On btrfs, `atoll repair start compaction` frees what a copy"
    " or a defragmentation left.",
}
"""What to do, by `UnexplainedReport.cause`."""
NOTABLE_FOR_ROOT = 0.04
"""If more than this fraction of the disks is reserved for root, a hint explains how to free it.

ext4 reserves 5 % for root by default. It also keeps up to 2 % for itself, which cannot be freed.
"""


def describe_space(snapshot: Snapshot) -> tuple[Space, list[Reason]]:
    """Return the table, and notes about unfinished uploads older than a week and about unexplained space."""
    reports = {member.id: snapshot.info(member.id) for member in snapshot.answering}
    breakdown = break_down(snapshot.epoch, reports)
    if isinstance(breakdown, WhyUnknown):
        return {"total_bytes": 0, "rows": [], "caveat": UNKNOWN[breakdown]}, _unexplained_notes(snapshot)
    extra_hints, rows = _extra_hints(breakdown, snapshot.epoch), list[SpaceRow]()
    if any(map(held_by_old_segments, reports.values())):
        extra_hints["other"] = (
            " Also deleted data that Atoll's old segments keep: see the note in `atoll status`."
        )
    for code, size in breakdown.rows._asdict().items():
        title, hint = ROWS[code]
        rows.append({"code": code, "title": title, "bytes": size, "hint": hint + extra_hints.get(code, "")})
    table: Space = {"total_bytes": sum(breakdown.rows), "rows": rows, "caveat": _caveat(breakdown, snapshot)}
    return table, _stale_upload_notes(breakdown) + _unexplained_notes(snapshot)


def _extra_hints(breakdown: Breakdown, epoch: Epoch) -> dict[str, str]:
    """Sentences to append to the standard hints, by row."""
    hints = {"free": f" Atoll keeps {size_text(breakdown.floor, wide=True)} of it free."}
    if breakdown.stale:
        hints["unfinished"] = f" Older than a week: {size_text(breakdown.stale, wide=True)}."
    if epoch.code is None and epoch.table.width >= 3:
        hints["redundancy"] = " See whether erasure coding takes less: `atoll ring set-code auto --plan`."
    if breakdown.for_root > NOTABLE_FOR_ROOT * sum(breakdown.rows):
        hints["reserve"] = (
            f" The file systems keep {size_text(breakdown.for_root, wide=True)} for root."
            " On an ext4 disk that holds only data, free that: `sudo tune2fs -m 0 DEVICE`."
            " If that says busy, stop Atoll and unmount the disk first."
        )
    return hints


def _caveat(breakdown: Breakdown, snapshot: Snapshot) -> str:
    """Why the figures are approximate; "" if they are not."""
    answering = {member.id for member in snapshot.answering}
    if absent := [member.name for member in snapshot.epoch.members if member.id not in answering]:
        return f"Approximate: {with_verb(absent, 'does', 'do')} not answer. Only the other peers' disks are counted."
    # A chunk that is being recoded is stored in both its old and its new form.
    is_recoding = any(
        coding["copy_bytes"] or coding["misplaced"] for coding in map(snapshot.coding, answering) if coding
    )
    is_counting = not all(map(snapshot.has_counted_misplaced, answering))
    if snapshot.lacking_copies or moves(snapshot) or is_recoding or is_counting:
        return "Approximate while data is repaired, moved or recoded."
    return "" if breakdown.counted else "Approximate: some deleted data may not be counted as such yet."


def _unexplained_notes(snapshot: Snapshot) -> list[Reason]:
    notes: list[Reason] = []
    for member in snapshot.answering:
        space = snapshot.info(member.id).get("space")
        if found := space and space.get("unexplained"):
            remedy = UNEXPLAINED.get(found["cause"], UNEXPLAINED[""]).format(path=shlex.quote(found["path"]))
            size = size_text(found["bytes"], wide=True)
            message = f"{size} on the disk of {member.name} are used, but hold none of its data."
            notes.append({"code": "space_unexplained", "message": f"{message} {remedy}"})
    return notes


def _stale_upload_notes(breakdown: Breakdown) -> list[Reason]:
    # Uploads without parts get no note: they take no space, and `atoll usage` could not find them.
    if not breakdown.stale:
        return []
    message = (
        f"{counted(breakdown.stale_uploads, 'unfinished upload')} older than a week:"
        f" {size_text(breakdown.stale, wide=True)}. `atoll usage --all` shows the buckets."
        " Their tenants free the space with `atoll uploads BUCKET --abort`."
    )
    return [{"code": "stale_uploads", "message": message}]
