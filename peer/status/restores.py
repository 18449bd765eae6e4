"""Reports an unfinished restore from a backup. Its buckets stay closed to clients until they are complete."""

from __future__ import annotations

from peer.reports.backups import RestoreReport
from peer.reports.records import Reason
from peer.status import health_texts as texts
from peer.status.members import Snapshot


def unfinished(snapshot: Snapshot, *, is_running: bool) -> list[Reason]:
    """The health rule for a restore that is running, or else for one that has stopped. Viewers see the result, so it
    names no bucket."""
    if (report := _report(snapshot)) is None or report["runs"] != is_running:
        return []
    # If the old backup is gone, the restore can never finish. Opening all buckets and adding a backup ends the warning.
    if not report["closed"] and snapshot.backups:
        return []
    return [texts.unfinished_restore(report["percent"], report["closed"], is_running=is_running)]


def closed_names(snapshot: Snapshot) -> str:
    """The closed buckets, as in "a, b and 3 more"."""
    if (report := _report(snapshot)) is None:
        return ""
    unnamed = report["closed"] - len(report["names"])
    return ", ".join(report["names"]) + (f" and {unnamed:,} more" if unnamed else "")


def _report(snapshot: Snapshot) -> RestoreReport | None:
    """Prefer a peer that sees the restore running: one that has just started has not seen a heartbeat of it yet."""
    reports = (snapshot.info(member.id).get("restore") for member in snapshot.answering)
    return max(filter(None, reports), key=lambda report: (report["runs"], report["closed"]), default=None)
