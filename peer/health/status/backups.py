"""Derives the health of each backup from the peers' reports: its state, a summary, and warnings with their remedies.

A backup that is held after `atoll recover epoch` records no deletions. One that is held for being newer than the cluster
copies nothing at all. `peer.services.backup` defines the terms.

Unprivileged users see summaries and warnings, so these name no bucket, key or store. Only `BackupHealth.problem`, which is
for operators, may.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from peer.base.remedies import PUBLIC_KEY
from peer.base.reports.backups import BEING_RESTORED, FILLING, BackupReport, SettingsReport, progress_text
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import BackupState, BackupSummary, Severity
from peer.base.reports.report import MachineReport, Report
from peer.base.reports.steps import Step
from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.codes import usual_remedy
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.services import (
    BACKUP_FAULTS,
    BackupCertificateExpires,
    BackupFilling,
    BackupOnDataDisk,
    BackupRepairing,
    BackupRisk,
)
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

# In these texts, {name} is filled in later with the backup's name, and {machine} with the machine that has its folder.
_ADD_COMMAND: Final = "atoll backup add {name}"
_ADD_AGAIN: Final = "run `atoll backup remove {name}`, and add the backup again with the options that it had."
_FULL_REMEDY: Final = (
    "Enlarge the store or its quota, and the backup resumes; delete none of its files. Or add a second, larger target:"
    f" `atoll backup add NEW --to URL --to-credentials-file FILE --encrypt-to PUBLIC-KEY`. {PUBLIC_KEY}"
    " When `atoll backup status NEW --wait` has succeeded, run `atoll backup remove {name}`,"
    " and keep the full target for its earlier states."
)
CAUSES: Final = {
    "unreachable": ("its target cannot be reached", "Check that the target runs, and the network to it."),
    "unavailable": (
        "its target answers with a server error",
        "`atoll backup status {name}` shows the request and the answer. See the target's log.",
    ),
    "one-key": (
        "its target fails for one object, but not for others",
        "`atoll backup status {name}` names the object. See the target's log, or rename the object.",
    ),
    "refused": (
        "its target refuses a large object",
        "`atoll backup status {name}` names the object and the answer. Raise the target's limit, or delete the object."
        " If the limit is 1,000 parts, keep 10 GB free on each data disk."
        " `atoll backup check {name}` tries again; otherwise Atoll does so daily.",
    ),
    "tls": (
        "its target's certificate is not trusted",
        f"Renew the target's certificate, or name its CA certificate: `{_ADD_COMMAND} --to-ca-file FILE`.",
    ),
    "keys": ("its target refuses the keys", f"Give valid keys: `{_ADD_COMMAND} --to-credentials-file FILE`."),
    "forbidden": ("its target denies access", "Allow the backup to list, read and write at its target."),
    "no-bucket": ("its bucket is not there", f"Find out what became of it. If it is lost, create it again, {_ADD_AGAIN}"),
    "marker": (
        "its target does not have this backup's marker file",
        f"Find out what became of its files. If they are lost, empty the target, {_ADD_AGAIN}",
    ),
    "full": ("its target is full", _FULL_REMEDY),
    "slow": ("its target does not answer in time", "Check that the target runs, its load, and the connection to it."),
    "throttled": ("its target throttles it", f"Raise the target's limits, or set one: `{_ADD_COMMAND} --limit RATE`."),
    "missing": ("its target loses files", "Check the target, then run `atoll backup check {name} --all`."),
    "damaged": ("its target returns wrong bytes", "Check the target, then run `atoll backup check {name} --all`."),
    "archived": (
        "its target keeps files in an archive class",
        "Restore them from the archive class, and remove the rule that archives them.",
    ),
    "writer": (
        "another cluster has taken its target over",
        "Remove it with `atoll backup remove {name}`, and add a backup at another place.",
    ),
    "peers": ("it waits for disks or machines that do not answer", "Start the peers that are down, with this version."),
    "machine": ("the machine {machine}, which writes its folder, is not copying", ""),
    "machine-gone": ("the machine {machine}, which wrote its folder, is no longer in the cluster", ""),
    "master-key": ("it cannot read encrypted buckets without the master key", ""),
    "paused": ("it is paused", "Resume it: `atoll repair resume backup`."),
    "outrun": (
        "an object is replaced faster than it can be copied",
        "`atoll backup status {name}` names the object. Turn on versioning for its bucket, or raise `--garbage-after`.",
    ),
    "key": ("an object cannot be read", "`atoll backup status {name}` names it. If `atoll get` fails too, restore it."),
}  # fmt: skip
"""The cause in a report -> (what is wrong, the remedy). Where steps exist for a cause, they replace this remedy."""
_FOLDER_DESCRIPTIONS: Final = {
    "no-bucket": "its disk is not mounted, or its folder is gone",
    "marker": "its disk is not mounted, or is another one, or was emptied or only partly copied",
    "forbidden": "its disk is read-only, or its folder denies access",
}
"""Replaces the descriptions in CAUSES if the target is a folder."""
_LATE_REMEDY: Final = (
    "See in `atoll backup status {name}` what it waits for."
    f" Speed up the link, or lift its limit: `{_ADD_COMMAND} --limit none`."
)
_IF_REPLACED: Final = "you have replaced it with an empty one"
_HELD: Final = "it records no deletions since `atoll recover epoch`"
_SAME_DISK: Final = "is on the disk of a data directory, and would be lost with it"
_NEWER: Final = (
    "it copies nothing, as it is newer than this cluster, which was started from a snapshot or has a clone"
)
_NEWER_REMEDY: Final = (
    "Stop any clone. If you have the newer disks, start from them. Otherwise bring back what you need with"
    f" `atoll backup restore`, then run `{_ADD_COMMAND} --confirm`; what the cluster lacks then counts as deleted."
)


class _Trouble(NamedTuple):
    description: str
    advice: Advice


class MovedDisks(NamedTuple):
    """A machine's name follows its data disks. So if they are moved, another host is to write the backup's folder."""

    host: str
    """The name of the host that has the disks now."""
    successor: str
    """The name that the cluster has for their former host, if that runs with other disks; else ""."""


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
        self._host = moved.host if moved else report["machine"]
        self.covered_by: str | None = None
        """While this backup's disk is unplugged, the name of the backup that takes its place."""
        self.behind_s = self._seconds_since(report["complete_us"] or self._without_claim_since_us())
        self._former_claim_us = 0 if report["complete_us"] else report.get("was_complete_us", 0)
        # `problem` is in words, and `_cause` is a code, usually a key of CAUSES. Both are empty if nothing fails.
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
            self.problem = f"the backup waits for {unwritable}"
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
        claim_us = self.report["complete_us"] or self._former_claim_us
        is_recent = self._seconds_since(claim_us) < AWAY_DAYS * 86_400
        omits_no_more = set(other.report["left_out"]) <= set(self.report["left_out"])
        copies_as_much = mine["buckets"] == theirs["buckets"] and omits_no_more
        return is_away and is_recent and copies_as_much and other.state in ("complete", "partial")

    def _find_faults(self) -> dict[BackupState, _Trouble]:
        """The faults, worst first, each under the state that it causes."""
        report = self.report
        faults: dict[BackupState, _Trouble] = {}
        if self._cause == "newer":
            faults["held"] = _Trouble(_NEWER, Advice(text=_NEWER_REMEDY.format(name=self.name)))
        elif self.problem:
            faults["failing"] = self._failure()
        if self._holds_deletions:
            faults["held"] = _Trouble(_HELD, self._held_advice())
        if (check := report["checked"]) and check["found"]:
            damage = f"its last check found {counted(check['found'], 'key')} lost or damaged at the target"
            action = f"Check the target, then run `atoll backup check {self.name} --all`."
            if check["found"] > check["mended"]:
                action += " Keep any former disk of the backup: it may have what could not be copied again."
            faults["damaged"] = _Trouble(
                f"{damage}; {check['mended']:,} of them copied again", Advice(text=action)
            )
        if self._is_late and not self.problem and not report["held"]:
            faults["late"] = _Trouble(
                self._describe_delay(), Advice(text=_LATE_REMEDY.format(name=self.name))
            )
        return faults

    def _describe_delay(self) -> str:
        if not self.report["complete_us"]:
            return "copying everything takes long"
        if self._filling:
            return "its search for missed changes has not ended"
        return (
            "it is catching up after a start" if self._is_starting else "it does not keep up with the changes"
        )

    @property
    def _holds_deletions(self) -> bool:
        """Whether it is held after `atoll recover epoch`, rather than for being newer than the cluster."""
        return self.report["held"] and self.report["cause"] != "newer"

    def _failure(self) -> _Trouble:
        steps = self._failure_steps()
        if self._waits_for:
            return _Trouble(self.problem, advice(*steps))
        unknown_cause = "its target answers with an error", usual_remedy("backup_failing")
        description, action = CAUSES.get(self._cause, unknown_cause)
        if self.report["machine"]:
            description = _FOLDER_DESCRIPTIONS.get(self._cause, description)
        if self._moved and self._cause in _FOLDER_DESCRIPTIONS:
            description = "the data disks of {machine} are in {host}, and there " + description
        fields = {"name": self.name, "machine": self.report["machine"], "host": self._host}
        return _Trouble(
            description.format_map(fields),
            advice(*steps) if steps else Advice(text=action.format_map(fields)),
        )

    def _held_advice(self) -> Advice:
        """The remedy for a backup that is held after `atoll recover epoch`."""
        if self._is_orphaned:  # it will never record anything again, so confirming is pointless
            return advice(*self._failure_steps())
        purpose = (
            "list what each bucket lacks: `atoll backup restore BUCKET --from TARGET --dry-run`"
            " (with --identity KEY-FILE if the backup is encrypted). Repeat that without --dry-run to restore it."
            " Then let the backup record deletions again"
        )
        return advice(step("run", purpose=purpose, command=f"atoll backup add {self.name} --confirm"))

    def _failure_steps(self) -> list[Step]:
        """The remedy for a failure as structured steps; empty if the sentence in CAUSES is used instead."""
        name, machine = self.name, self._host
        if self._waits_for:
            return [step("wait", purpose=f"you have mended {self._waits_for}; the backup then resumes")]
        if self._cause == "master-key":
            return [step("wait", purpose="every machine has the master key; the backup then resumes")]
        return self._folder_steps(name, machine) if machine else []

    def _folder_steps(self, name: str, machine: str) -> list[Step]:
        """First the step that repairs the folder, then what to do if that is impossible."""

        def or_add_backup(repair: Step, condition: str) -> list[Step]:
            return [repair, step("add_backup", backup=name, otherwise=condition)]

        match self._cause:
            case "full":
                return or_add_backup(step("free", backup=name, machine=machine), "that is not possible")
            case "marker" | "no-bucket":
                mount = step("mount", backup=name, machine=machine)
                if settings := self.report.get("settings"):
                    return [mount, *self._former_host_steps(settings), *self._new_disk_steps(settings)]
                return or_add_backup(mount, "it is lost or was emptied")
            case "forbidden" | "other":
                remark = f"unless `atoll backup status {name}` shows another cause, such as access rights"
                remount = step("remount", backup=name, machine=machine, purpose=remark)
                return or_add_backup(remount, "the disk is broken")
            case "machine":
                return or_add_backup(step("start", machine=machine), "it will not return")
            case "machine-gone" if self.report["held"]:
                # The step's own sentence mentions the old backup's files, and "them" refers to those.
                return [step("add_backup", backup=name, purpose="restore from them what you miss")]
            case "machine-gone":
                return [step("add_backup", backup=name)]
            case _:
                return []

    def _add_again(self, settings: SettingsReport, machine: str, condition: str, first: str = "") -> Step:
        """The step that removes the backup, and adds it with the same settings for this machine."""
        name, keep_s = self.name, settings["keep_s"]
        argv = ["atoll", "backup", "add", name, "--to", f"{machine}:{settings['folder']}"]
        argv += ["--encrypt-to", settings["recipient"]] if settings["recipient"] else ["--plain"]
        argv += ["--keep", f"{keep_s}s" if keep_s % 86_400 else f"{keep_s // 86_400}d"]
        purpose = f"{first}run `atoll backup remove {name}`, and add it again"
        if settings["buckets"]:
            argv, purpose = [*argv, "BUCKET..."], f"{purpose} with its buckets"
        return step("add_backup", backup=name, purpose=purpose, command=shlex.join(argv), otherwise=condition)

    def _former_host_steps(self, settings: SettingsReport) -> list[Step]:
        """The step for a backup's disk that has stayed behind when the data disks of two machines changed places."""
        if not (self._moved and self._moved.successor):
            return []
        machine, successor = self.report["machine"], self._moved.successor
        return [
            self._add_again(
                settings, successor, f"it is to stay on {machine}, which Atoll now calls {successor}"
            )
        ]

    def _new_disk_steps(self, settings: SettingsReport) -> list[Step]:
        """The steps that add the backup again on an empty disk: by `atoll setup` if possible, otherwise by hand."""
        folder = settings["folder"]
        create = f"create {folder} for the user that runs Atoll, "
        add_again = self._add_again(settings, self.report["machine"], _IF_REPLACED, first=create)
        if not (self._by_setup and settings["recipient"]):
            return [add_again]
        setup = f"sudo atoll setup --from KIT --backup {shlex.quote(folder)}"
        return [
            add_again | {"purpose": f"run on {self._host}", "command": setup},
            add_again | {"otherwise": "you have no recovery kit"},
        ]

    @property
    def state(self) -> BackupState:
        if self._faults:
            return next(iter(self._faults))
        if not self.report["complete_us"] or self.behind_s > LATE_S or self.is_unseen:
            return "copying"
        return "partial" if self.report["left_out"] else "complete"

    @property
    def remedy(self) -> str:
        advice = [trouble.advice for trouble in self._faults.values()] + [
            risk.own_advice() for risk in self._risks()
        ]
        return " ".join(dict.fromkeys(one.remedy for one in advice))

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
        return [self._warning(state) for state in self._faults if state != "failing" or warns_of_failure]

    def _warning(self, state: BackupState) -> Fault:
        description, advice = self._faults[state]
        if state in ("failing", "late"):
            description += f"; {self._describe_claim()}"
        return BACKUP_FAULTS[state](self.name, description, plan=advice)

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
            "was_copied_up_to": iso_time(self._former_claim_us) if self._former_claim_us else None,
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
                return search, f"copying: {search}; {self._describe_claim()}"
            case "copying":
                return (
                    "all that the target lacks is being copied",
                    "copying: the target does not have everything yet",
                )
            case "partial":
                omission = "it is not encrypted, so it leaves out secrets or encrypted buckets"
                if self.report["left_out"][-1].startswith(BEING_RESTORED):
                    omission = "a bucket is not completely restored yet"
                return omission, f"copied {ago}, but {omission}"
            case "failing" if other := self.covered_by:
                away = (
                    f"its disk is not mounted, which is fine for {AWAY_DAYS} days while {other} is up to date"
                )
                return away, f"away: {away}; {self._describe_claim()}"
        description = self._faults[state].description
        if state == "damaged":
            return description, f"damaged: {description}"
        return description, f"{state}: {description}; {self._describe_claim()}"

    def _describe_progress(self) -> str:
        if not self._filling or "part" not in self._filling:
            return ""
        return f" ({progress_text(self._filling['part'], self._filling.get('left_s'))})"

    def _caveats(self) -> Iterator[str]:
        if (settings := self.report.get("settings")) and settings["buckets"]:
            yield f"copies only {counted(len(settings['buckets']), 'bucket')}"
        if self.same_disk:
            yield _SAME_DISK
        if (checked := self.report["checked"]) and (known := checked.get("known")):
            yield f"has lost an earlier state of at least {counted(known, 'key')}"
        span_us = self.report.get("unverified_us")
        if settings and span_us and span_us[1] and self._seconds_since(span_us[1]) < settings["keep_s"]:
            start, end = (f"{iso_time(time_us)[:19]}Z" for time_us in span_us)
            cause = "its target was exchanged"
            if self.report["machine"]:  # a folder, whose identity is a ctime
                cause += " (or only the folder's owner or permissions were changed, which is harmless)"
            yield f"may lack files that existed only between {start} and {end}, as {cause}"

    def _describe_claim(self) -> str:
        if self._former_claim_us:
            return f"before that it had copied up to {iso_time(self._former_claim_us)[:19]}Z"
        if not self.report["complete_us"]:
            return "some data may be missing at its target"
        return f"it has copied up to {iso_time(self.report['complete_us'])[:19]}Z"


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
