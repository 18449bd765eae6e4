"""Reports an unfinished restore from a backup. Its buckets stay closed to clients until they are complete."""

from peer.base.reports.backups import RestoreReport
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.services import RestoreStopped, Restoring
from peer.health.status.members import Snapshot


def running_restore(snapshot: Snapshot) -> list[Fault]:
    report = _report(snapshot)
    return _fault(snapshot, report) if report and report["runs"] else []


def stopped_restore(snapshot: Snapshot) -> list[Fault]:
    report = _report(snapshot)
    return _fault(snapshot, report) if report and not report["runs"] else []


def _fault(snapshot: Snapshot, report: RestoreReport) -> list[Fault]:
    closed_count, is_running = report["closed"], report["runs"]
    if closed_count == 0 and snapshot.backups:
        # All buckets are open and a backup is configured: the operator has moved on. Without this way out, a restore
        # whose source is gone would be reported forever.
        return []
    return [Restoring(closed_count, report["percent"]) if is_running else RestoreStopped(closed_count)]


def closed_names(snapshot: Snapshot) -> str:
    """The closed buckets, as in "a, b and 3 more"."""
    if (report := _report(snapshot)) is None:
        return ""
    unnamed = report["closed"] - len(report["names"])
    return ", ".join(report["names"]) + (f" and {unnamed:,} more" if unnamed else "")


def _report(snapshot: Snapshot) -> RestoreReport | None:
    """The most telling of the peers' reports on the restore. A report that it runs wins, because a peer that has just
    started has not received the restore's heartbeat yet."""
    reports = (snapshot.info(member.id).get("restore") for member in snapshot.answering)
    return max(filter(None, reports), key=lambda report: (report["runs"], report["closed"]), default=None)
