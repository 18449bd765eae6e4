"""Derives the health of each backup from the peers' reports: its state, a summary, and its faults.

A backup that is held after `atoll recover epoch` records no deletions. One that is held for being newer than the cluster
copies nothing at all. `peer.services.backup` defines the terms.

Unprivileged users see summaries and warnings, so these name no bucket, key or store. Only `BackupHealth.problem`, which is
for operators, may.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from copy import copy
from typing import Final

from peer.base.reports.backups import FILLING, BackupReport, awaits_restore, progress_text
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import BackupState, BackupSummary, Severity
from peer.base.reports.report import MachineReport, Report
from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.health.status.faults.backups import (
    SAME_DISK,
    BackupCertificateExpires,
    BackupDamaged,
    BackupFailing,
    BackupFault,
    BackupFilling,
    BackupHoldsDeletions,
    BackupLate,
    BackupNewer,
    BackupOnDataDisk,
    BackupRepairing,
    BackupRisk,
    BackupSettings,
    BackupWaits,
    Claim,
    MovedDisks,
)
from peer.health.status.faults.fault import Fault
from peer.health.status.starts import have_just_started

FAILURE_GRACE_S: Final = 60
"""A failing backup causes a warning only after this long, as its target may just be restarting; at once if it is late, too,
or its machine has left the cluster."""
LATE_S: Final = 15 * 60
"""A backup is late if its claim is older than this."""
FIRST_LATE_S: Final = 86_400
"""Likewise while it has no claim, as during the first copy, or while the claim waits for a comparison that advances."""
AWAY_DAYS: Final = 14
"""For how long after its last claim a backup's disk may be unplugged without a warning, while another takes its place."""


class BackupHealth:
    """The health of one backup, according to one peer's report of it.

    `now_us` is the time by that peer's clock, and `by_setup` is true if `atoll setup` installed that peer. `machines` has
    the names of the ring's machines, if known. `unwritable` is a phrase naming the disks and machines that accept no writes.
    `is_starting` says that all peers have just started, so that the backup may have no leader yet.
    """

    def __init__(
        self,
        report: BackupReport,
        now_us: int,
        machines: Collection[str] = (),
        unwritable: str = "",
        by_setup: bool = False,
        moved: MovedDisks | None = None,
        is_starting: bool = False,
    ) -> None:
        self.report, self.now_us, self.name = report, now_us, report["name"]
        self._by_setup, self._moved, self._is_starting = by_setup, moved, is_starting
        self.covered_by: str | None = None
        """While this backup's disk is unplugged, the name of the backup that takes its place."""
        self.behind_s = self._seconds_since(report["complete_us"] or self._without_claim_since_us())
        self._claim = Claim(
            report["complete_us"], 0 if report["complete_us"] else report.get("was_complete_us", 0)
        )
        self._awaits_restore = awaits_restore(report)
        # `problem` is in words, and `_cause` is the code for `BackupFailing`. Both are empty if nothing fails.
        self.problem, self._cause = report["problem"], report["cause"]
        self.same_disk = report.get("same_disk", False)  # whether the folder is on a data disk
        self.is_unseen = report.get("unseen", False)  # whether no leader has checked the target yet
        self.used_part = report.get("used_part", 0.0)  # how full the folder's disk is, from 0 to 1
        machine = report["machine"]
        has_not_begun = is_starting and self.is_unseen  # the claim is old because Atoll was stopped
        # The machine that has the backup's folder has left the cluster.
        self._is_orphaned = bool(machine and machines) and machine not in machines
        if self._is_orphaned:
            self.problem, self._cause = f"the ring has no peer of the machine {machine}", "machine-gone"
        elif not report["leads"] and self.behind_s > FAILURE_GRACE_S and not has_not_begun:
            where = f" of the machine {machine}" if machine else ""
            self.problem = f"no peer{where} is copying now"
            self._cause = "machine" if machine else "peers"
        # Faulty members, if there are any, are the likely cause of too few "peers" and of an unreadable object ("key").
        self._waits_for = unwritable if self._cause in ("peers", "key") else ""
        if self._waits_for:
            self.problem = self._failure().description
        comparing = report.get("comparing")
        self._filling = comparing if comparing and comparing["why"] in ("first", "gap") else None
        """The comparison that the next claim waits for."""
        self._is_late = self.behind_s > self._allowed_lag_s() and (bool(self.problem) or not has_not_begun)
        self._faults = self._find_faults()

    def _allowed_lag_s(self) -> float:
        # The lag is the claim's age, not the comparison's: comparisons that keep starting again must not hide it.
        return FIRST_LATE_S if self._is_advancing() or not self.report["complete_us"] else LATE_S

    def _is_advancing(self) -> bool:
        return (
            self._filling is not None and self._seconds_since(self._filling.get("advanced_us", 0)) <= LATE_S
        )

    def _without_claim_since_us(self) -> int:
        """Return since when the backup has had no claim, as far as that is known.

        A backup loses its claim if its buckets or the target's files change. It then compares the cluster with the target
        to get a new one. So the claim is missing since that comparison began, or since an earlier failure.
        """
        report = self.report
        has_ever_compared = report["compared_us"] != 0
        if not (has_ever_compared and report["leads"]):  # only the leader knows of a comparison under way
            return report["created_us"]
        comparison_began_us = report["comparing"]["began_us"] if report["comparing"] else self.now_us
        return min(comparison_began_us, report["failing_since_us"] or comparison_began_us)

    def _seconds_since(self, then_us: int) -> float:
        return max(0, self.now_us - then_us) / SECOND_US

    def is_covered_by(self, other: BackupHealth) -> bool:
        """Whether two disks are in rotation: this one is unplugged but recent, and `other` is current and copies as much."""
        mine, theirs = self.report.get("settings"), other.report.get("settings")
        if not (mine and theirs and mine["folder"] and theirs["folder"]):
            return False
        is_away = self._cause in ("marker", "no-bucket")
        claim_us = self.report["complete_us"] or self._claim.former_us
        is_recent = self._seconds_since(claim_us) < AWAY_DAYS * 86_400
        omits_no_more = set(other.report["left_out"]) <= set(self.report["left_out"])
        copies_as_much = mine["buckets"] == theirs["buckets"] and omits_no_more
        return is_away and is_recent and copies_as_much and other.state in ("complete", "partial")

    def _find_faults(self) -> dict[BackupState, BackupFault]:
        """The faults, worst first, each under the state that it causes."""
        report = self.report
        faults: list[BackupFault] = []
        if self._cause == "newer":
            faults.append(BackupNewer(self.name))
        elif self.problem:
            faults.append(self._failure())
        if report["held"] and report["cause"] != "newer":
            # An orphaned backup will never record anything again, so confirming is pointless.
            plan = self._failure().own_advice() if self._is_orphaned else None
            faults.append(BackupHoldsDeletions(self.name, plan=plan))
        if (check := report["checked"]) and check["found"]:
            faults.append(BackupDamaged(self.name, check["found"], check["mended"]))
        if self._is_late and not self.problem and not report["held"]:
            faults.append(self._delay())
        return {fault.state: fault for fault in faults}

    def _failure(self) -> BackupFault:
        if self._waits_for:
            return BackupWaits(self.name, self._claim, self._waits_for)
        settings = None
        if given := self.report.get("settings"):
            settings = BackupSettings(
                given["folder"], given["recipient"], given["keep_s"], bool(given["buckets"])
            )
        return BackupFailing(
            self.name,
            self._claim,
            cause=self._cause,
            writer=self.report["machine"],
            moved=self._moved,
            settings=settings,
            is_held=self.report["held"],
            by_setup=self._by_setup,
        )

    def _delay(self) -> BackupLate:
        if not self.report["complete_us"]:
            return BackupLate(self.name, self._claim, "first_copy")
        if self._filling:
            return BackupLate(self.name, self._claim, "search")
        return BackupLate(self.name, self._claim, "start" if self._is_starting else "changes")

    @property
    def state(self) -> BackupState:
        if self._faults:
            return next(iter(self._faults))
        if not self.report["complete_us"] or self.behind_s > LATE_S or self.is_unseen:
            return "copying"
        return "partial" if self.report["left_out"] else "complete"

    @property
    def remedy(self) -> str:
        faults: list[BackupFault | BackupRisk] = [*self._faults.values(), *self._risks()]
        return " ".join(dict.fromkeys((fault.plan or fault.own_advice()).remedy for fault in faults))

    def warnings(self) -> list[Fault]:
        return [*self.alert_warnings(), *self._risks()]

    def _risks(self) -> Iterator[BackupRisk]:
        """What will lose or stop the backup unless someone acts, and that it may lack files for a while."""
        if self.same_disk:
            yield BackupOnDataDisk(self.name)
        if self.state == "copying" and self.report.get("repairing"):
            yield BackupRepairing(self.name)
        if self.used_part >= FILLING and self._cause != "full":
            yield BackupFilling(self.name, self.used_part)
        if (expires_s := self.report.get("expires_s")) and self._cause != "tls":
            yield BackupCertificateExpires(self.name, expires_s)

    def alert_warnings(self) -> list[Fault]:
        """The warnings to notify the operator of: one for each fault, except a recent failure or a rotation of disks."""
        report = self.report
        since_us = report["failing_since_us"] or report["complete_us"] or report["created_us"]
        has_lasted = self._seconds_since(since_us) >= FAILURE_GRACE_S or self._is_late or self._is_orphaned
        warns_of_failure = has_lasted and not self.covered_by
        # Copies, because the rules may change the advice of a fault.
        return [
            copy(fault) for state, fault in self._faults.items() if state != "failing" or warns_of_failure
        ]

    def summary(self) -> BackupSummary:
        """Return the backup's entry in the API.

        "look" is its severity, "told" a sentence to show beside the state, and "message" a line that includes the state.
        """
        report = self.report
        description, message = self._describe_state()
        for caveat in self._caveats():
            description, message = f"{description}. It {caveat}", f"{message}; it {caveat}"
        checked_us = report["checked"]["ended_us"] if report["checked"] else 0
        if checked_us:
            message += f"; last checked {_format_age(self._seconds_since(checked_us))} ago"
        return {
            "name": self.name,
            "state": self.state,
            "look": self._severity(),
            "told": f"{description[0].upper()}{description[1:]}.",
            "message": message,
            "copied_up_to": iso_time(report["complete_us"]) if report["complete_us"] else None,
            "was_copied_up_to": iso_time(self._claim.former_us) if self._claim.former_us else None,
            "behind_s": round(self.behind_s, 3),
            "checked": iso_time(checked_us) if checked_us else None,
            "away": bool(self.covered_by) and not self.alert_warnings(),
        }

    def _severity(self) -> Severity:
        if self.state == "complete" and not self.same_disk:
            return FINE
        return URGENT if self.alert_warnings() else CAUTION

    def _describe_state(self) -> tuple[str, str]:
        """Return the beginnings of the summary's "told" and "message"."""
        state, ago = self.state, f"up to {_format_age(self.behind_s)} ago"
        match state:
            case "complete":
                return "changes are copied as they happen", f"complete {ago}"
            case "copying" if self.report["complete_us"] and self.is_unseen:
                return "it waits for its target to answer", "copying: it waits for its target to answer"
            case "copying" if self.report["complete_us"]:
                search = (
                    f"new changes are copied while it searches for missed ones{self._describe_progress()}"
                )
                return search, f"copying: {search}; {self._claim.describe()}"
            case "copying":
                return (
                    "all that the target lacks is being copied",
                    "copying: the target does not have everything yet",
                )
            case "partial":
                omission = "it is not encrypted, so it leaves out secrets or encrypted buckets"
                if self._awaits_restore:
                    omission = "a bucket is not completely restored yet"
                return omission, f"copied {ago}, but {omission}"
            case "failing" if other := self.covered_by:
                away = (
                    f"its disk is not mounted, which is fine for {AWAY_DAYS} days while {other} is up to date"
                )
                return away, f"away: {away}; {self._claim.describe()}"
        description = self._faults[state].description
        if state == "damaged":
            return description, f"damaged: {description}"
        return description, f"{state}: {description}; {self._claim.describe()}"

    def _describe_progress(self) -> str:
        if not self._filling or "part" not in self._filling:
            return ""
        return f" ({progress_text(self._filling['part'], self._filling.get('left_s'))})"

    def _caveats(self) -> Iterator[str]:
        if (settings := self.report.get("settings")) and settings["buckets"]:
            yield f"copies only {counted(len(settings['buckets']), 'bucket')}"
        if self.same_disk:
            yield SAME_DISK
        if (checked := self.report["checked"]) and (known := checked.get("known")):
            yield f"has lost an earlier state of at least {counted(known, 'key')}"
        span_us = self.report.get("unverified_us")
        if settings and span_us and span_us[1] and self._seconds_since(span_us[1]) < settings["keep_s"]:
            start, end = (f"{iso_time(time_us)[:19]}Z" for time_us in span_us)
            cause = "its target was exchanged"
            if self.report["machine"]:  # a folder, whose identity is a ctime
                cause += " (or only the folder's owner or permissions were changed, which is harmless)"
            yield f"may lack files that existed only between {start} and {end}, as {cause}"


def evaluate_backups(
    infos: Iterable[Report], machines: Collection[str] = (), unwritable: str = ""
) -> list[BackupHealth]:
    """Merge the reports of the answering peers (`infos`) into one result for each backup, sorted by name."""
    by_name: dict[str, list[BackupHealth]] = {}
    infos = list(infos)
    names_by_host = {part["host_name"]: part["name"] for info in infos if (part := info.get("machine"))}
    is_starting = have_just_started(infos)
    unseen = {report["name"] for info in infos for report in info.get("backups", ()) if report.get("unseen")}
    for info in infos:
        # `atoll setup` is what installs Atoll as a system service.
        by_setup = bool((machine := info.get("machine")) and machine.get("service"))
        for report in info.get("backups", ()):
            if not report["leads"]:  # a new leader polls some peers before it has checked the target
                report = report | {"unseen": report["name"] in unseen}
            moved = _moved_disks(report["machine"], machine, names_by_host)
            backup = BackupHealth(report, info["wall_us"], machines, unwritable, by_setup, moved, is_starting)
            by_name.setdefault(report["name"], []).append(backup)
    chosen = [max(by_name[name], key=_report_priority) for name in sorted(by_name)]
    for backup in chosen:  # each peer knows only its own disk
        backup.same_disk = any(other.same_disk for other in by_name[backup.name])
        backup.used_part = max(other.used_part for other in by_name[backup.name])
        backup.covered_by = next((other.name for other in chosen if backup.is_covered_by(other)), None)
    return chosen


def _moved_disks(
    writer: str, reporter: MachineReport | None, names_by_host: Mapping[str, str]
) -> MovedDisks | None:
    """Where the data disks of `writer`, the machine of a backup's folder, are; None unless in a host of another name."""
    if not reporter or reporter["name"] != writer or reporter["host_name"] == writer:
        return None
    successor = names_by_host.get(writer, writer)
    return MovedDisks(reporter["host_name"], "" if successor == writer else successor)


def _report_priority(backup: BackupHealth) -> tuple[int, bool, int]:
    """If a name was reused, prefer the newer backup. Then prefer a leader's report. If two peers believe that they lead,
    the less advanced counts, to be safe. Other peers only repeat what was stored, so of them the most advanced counts."""
    report = backup.report
    progress = -report["complete_us"] if report["leads"] else report["complete_us"]
    return report["created_us"], report["leads"], progress


def _format_age(seconds: float) -> str:
    for unit, size in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"
