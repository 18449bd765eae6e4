"""Notes about a missing backup or alert, which are no faults, and the state of the alerts."""

from peer.base.times import iso_time
from peer.base.words import with_verb
from peer.reports.records import AlertSummary, Reason
from peer.status.members import Snapshot


def missing(snapshot: Snapshot) -> list[Reason]:
    """None for a drill, nor for single peers on one machine, as under `atoll dev`."""
    if snapshot.is_drill or (not snapshot.by_machine and len(snapshot.machines) == 1):
        return []
    notes: list[Reason] = []
    if not snapshot.backups:
        message = "There is no backup. Add one on another disk or store: see `atoll backup add --help`."
        notes.append({"code": "no_backup", "message": message})
    alerting = {peer.zone for peer in snapshot.answering if snapshot.info(peer.id).get("alerts")}
    if silent := sorted({peer.zone for peer in snapshot.answering} - alerting):
        option = (
            f"the same `--alert` as {min(alerting)}"
            if alerting
            else "`--alert` and a mail address or webhook"
        )
        message = (
            f"{with_verb(silent, 'sends', 'send')} no alerts, so a fault may go unnoticed."
            f" Restart {'them, one at a time,' if silent[1:] else 'it'} with {option}."
        )
        notes.append({"code": "no_alert", "message": message})
    return notes


def alerts(snapshot: Snapshot) -> AlertSummary | None:
    stances = [
        (receiver, stance)
        for peer in snapshot.answering
        for receiver, report in snapshot.info(peer.id).get("alerts", {}).items()
        for stance in (report, report.get("later", report))
    ]
    if not stances:
        return None
    sent_us = max(stance["told"][0] for _, stance in stances)
    return {
        "receivers": len({receiver for receiver, _ in stances}),
        "failing": len({receiver for receiver, stance in stances if stance["failures"]}),
        "last_sent": iso_time(sent_us) if sent_us else None,
    }
