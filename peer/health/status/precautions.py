"""The status of precautions: notes on a missing backup or alert and on former databases, and how alerts are delivered.

A note is advice. It does not affect the cluster's health.
"""

from pathlib import PurePosixPath
from shlex import join, quote

from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.base.reports.records import AlertSummary, Reason
from peer.base.times import iso_time
from peer.base.words import with_verb
from peer.health.status.members import Snapshot
from ring.members import Member


def missing_precaution_notes(snapshot: Snapshot) -> list[Reason]:
    """Return a note if there is no backup, and one if some machine sends no alerts. Test clusters get neither."""
    # Peers are grouped `by_machine` under `atoll serve`. A single machine without that is a test, as with `atoll dev`.
    is_dev_cluster = len(snapshot.machines) == 1 and not snapshot.by_machine
    is_restore_rehearsal = snapshot.is_drill
    if is_dev_cluster or is_restore_rehearsal:
        return []
    notes: list[Reason] = []
    if not snapshot.backups:
        message = "There is no backup. Add one on another disk or store: see `atoll backup add --help`."
        notes.append({"code": "no_backup", "message": message})
    # A peer's zone is the name of its machine.
    with_alerts = {peer.zone for peer in snapshot.answering if snapshot.info(peer.id).get("alerts")}
    if without_alerts := sorted({peer.zone for peer in snapshot.answering} - with_alerts):
        option = (
            f"the same `--alert` as {min(with_alerts)}"
            if with_alerts
            else "`--alert` and a mail address or webhook"
        )
        message = (
            f"{with_verb(without_alerts, 'sends', 'send')} no alerts, so a fault may go unnoticed."
            f" Restart {'them, one at a time,' if len(without_alerts) > 1 else 'it'} with {option}."
        )
        notes.append({"code": "no_alert", "message": message})
    return notes


def former_database_notes(snapshot: Snapshot) -> list[Reason]:
    """Name the folders that former members have left in the directory of `--rows`, where nothing is erased any more,
    and the databases that members have kept after an override."""
    epoch, messages, notes = snapshot.epoch, set(), list[Reason]()
    members = {member.id for member in epoch.everybody}
    for peer in snapshot.answering:
        sudo = "sudo " if peer.zone in snapshot.setup_machines else ""
        if folders := snapshot.info(peer.id).get("former_databases"):
            message = _kept_after_override(peer, folders, sudo)
            notes.append({"code": "former_database", "message": message, "case": MAY_BE_LOST})
        for database in snapshot.info(peer.id).get("unused_databases", ()):
            path, (generation, number) = database["path"], database["epoch"]
            is_ring_outdated = (generation, number) > epoch.order
            if is_ring_outdated or database["member"] in members:
                continue
            todo = f"Delete it there: `{sudo}rm -r {quote(path)}`."
            if epoch.generation:
                todo = f"After a forced ring it can hold the only copy, so first check that no file is missing. {todo}"
            messages.add(
                f"{path} on {peer.zone} is the database of a disk that has left the ring, and may still hold small"
                f" files and names that were deleted since. {todo}"
            )
    return notes + [{"code": "former_database", "message": message} for message in sorted(messages)]


def _kept_after_override(peer: Member, folders: list[str], sudo: str) -> str:
    disk = PurePosixPath(folders[0]).parents[1]  # of DIR/rows/lost
    data = " ".join(f"--data {quote(path)}" for path in (*folders, str(disk)))
    user = "sudo -u atoll " if sudo else ""
    return (
        f"{peer.name} on {peer.zone} keeps its database from before a forced ring, and the chunks that it had then. They"
        " may hold the only copy of some files, and also deleted data. If files are missing, stop Atoll soon, because"
        f" the other disks do not keep their parts of those files, and run `{user}atoll recover export {data} OUT`, with"
        f" one more --data for each other disk. Then free the space: `{sudo}rm -r {join(folders)}`."
    )


def alert_summary(snapshot: Snapshot) -> AlertSummary | None:
    """None if no answering peer has a receiver of alerts."""
    # A peer reports the states of two notifiers for each receiver, the second under "later" (ALERT-9).
    states = [
        (receiver, state)
        for peer in snapshot.answering
        for receiver, report in snapshot.info(peer.id).get("alerts", {}).items()
        for state in (report, report["later"])
    ]
    if not states:
        return None
    last_messages = [state["told"] for _, state in states]
    sent_us = max(time_us for time_us, *_ in last_messages)
    return {
        "receivers": len({receiver for receiver, _ in states}),
        "failing": len({receiver for receiver, state in states if state["failures"]}),
        "last_sent": iso_time(sent_us) if sent_us else None,
    }
