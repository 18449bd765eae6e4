"""What status says of an unfinished restore. Viewers see the warnings, so these name no bucket."""

from __future__ import annotations

from peer.base.words import counted
from peer.reports.backups import RestoreReport
from peer.reports.records import Reason
from peer.status.members import Snapshot


def conditions(snapshot: Snapshot, *, runs: bool) -> list[Reason]:
    """A restore that runs is a warning. One that has stopped is a reason."""
    if (report := _report(snapshot)) is None or report["runs"] != runs:
        return []
    if not report["closed"] and snapshot.backups:  # the way out if the former target is gone
        return []
    closed = f"{counted(report['closed'], 'bucket')} closed" if report["closed"] else "no bucket closed"
    if runs:
        return [{"code": "restoring", "message": f"a restore is {report['percent']} % done, with {closed}"}]
    return [{"code": "restore_stopped", "message": f"a restore has stopped, with {closed}"}]


def closed_names(snapshot: Snapshot) -> str:
    if (report := _report(snapshot)) is None:
        return ""
    more = report["closed"] - len(report["names"])
    return ", ".join(report["names"]) + (f" and {more:,} more" if more else "")


def _report(snapshot: Snapshot) -> RestoreReport | None:
    """A peer that has just started has seen no pulse, so one that has seen one counts."""
    reports = (snapshot.info(member.id).get("restore") for member in snapshot.answering)
    return max(filter(None, reports), key=lambda report: (report["runs"], report["closed"]), default=None)
