"""Judges the backups from what the peers report: their states in words, and the warnings.

Viewers see summaries and warnings, so these name no bucket, key or store. `BackupHealth.problem` is for operators.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable
from typing import Final

from peer.base.remedies import PUBLIC_KEY, remedy
from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.reports.advice import Advice, Step, advice, step
from peer.reports.backups import BEING_RESTORED, FILLING, BackupReport, SettingsReport
from peer.reports.records import BackupState, BackupSummary, Look, Reason
from peer.reports.report import Report
from peer.status.node_status import ACT, FINE, MIND

FAILURE_GRACE_S: Final = 60
"""A backup that has failed for this long is a warning. Before that its target may be restarting."""
LATE_S: Final = 15 * 60
FIRST_LATE_S: Final = 86_400
"""The first copy may take longer."""
AWAY_DAYS: Final = 14
"""How long a disk may be rotated out."""

_AGAIN: Final = "`atoll backup add {name}"
_ANEW: Final = "run `atoll backup remove {name}`, and add the backup again with the options that it had."
_LARGER: Final = (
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
    "tls": (
        "its target's certificate is not trusted",
        f"Renew the target's certificate, or name its CA certificate: {_AGAIN} --to-ca-file FILE`.",
    ),
    "keys": ("its target refuses the keys", f"Give valid keys: {_AGAIN} --to-credentials-file FILE`."),
    "forbidden": ("its target denies access", "Allow the backup to list, read and write at its target."),
    "no-bucket": ("its bucket is not there", f"Find out what became of it. If it is lost, create it again, {_ANEW}"),
    "marker": (
        "its target does not have this backup's marker file",
        f"Find out what became of its files. If they are lost, empty the target, {_ANEW}",
    ),
    "full": ("its target is full", _LARGER),
    "slow": ("its target answers too slowly", "Check the target's load, and the network to it."),
    "throttled": ("its target throttles it", f"Raise the target's limits, or set one: {_AGAIN} --limit RATE`."),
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
"""By cause: what is wrong, and what to do unless `BackupHealth._steps` says it."""
_OF_FOLDERS: Final = {
    "no-bucket": "its disk is not mounted, or its folder is gone",
    "marker": "its disk is not mounted, or is another one, or was emptied",
    "forbidden": "its disk is read-only, or its folder denies access",
}
_LATE: Final = (
    "See in `atoll backup status {name}` what it waits for."
    f" Speed up the link, or lift its limit: {_AGAIN} --limit none`."
)
_REPLACED: Final = "you have replaced it with an empty one"
_HELD: Final = "it records no deletions since `atoll recover epoch`"
_SAME_DISK: Final = "is on the disk of a data directory, and would be lost with it"
_NEWER: Final = (
    "it copies nothing, as it is newer than this cluster, which was started from a snapshot or has a clone",
    "Stop any clone. If you have the newer disks, start from them. Otherwise bring back what you need with"
    f" `atoll backup restore`, then run {_AGAIN} --confirm`; what the cluster lacks then counts as deleted.",
)


class BackupHealth:
    """One backup, by its leader's report if there is one. `now_us` is by the clock of the peer that made the report.
    `machines`: those of the ring, if known. `stuck` names the disks and machines that take no writes.
    `by_setup`: whether that peer runs as `atoll setup` installs it."""

    def __init__(
        self, report: BackupReport, now_us: int, machines: Collection[str] = (), stuck: str = "", by_setup: bool = False
    ) -> None:  # fmt: skip
        self.report, self.now_us, self.name = report, now_us, report["name"]
        self._by_setup = by_setup
        self.covered_by: str | None = None
        """While its disk is rotated out, the backup that copies in its place."""
        self.behind_s = self._since(report["complete_us"] or self._unclaimed_us())
        self._was_us = 0 if report["complete_us"] else report.get("was_complete_us", 0)
        self.problem, self._cause = report["problem"], report["cause"]
        self.same_disk = report.get("same_disk", False)
        self.used_part = report.get("used_part", 0.0)
        machine = report["machine"]
        self._orphaned = bool(machine and machines) and machine not in machines
        if self._orphaned:
            self.problem, self._cause = f"the ring has no peer of the machine {machine}", "machine-gone"
        elif not report["leads"] and self.behind_s > FAILURE_GRACE_S:
            where = f" of the machine {machine}" if machine else ""
            self.problem, self._cause = f"no peer{where} is copying now", "machine" if machine else "peers"
        self._awaited = stuck if self._cause in ("peers", "key") else ""
        if self._awaited:
            self.problem = f"the backup waits for {stuck}"
        self._is_late = self.behind_s > (LATE_S if report["complete_us"] else FIRST_LATE_S)
        self._faults = self._find_faults()

    def _unclaimed_us(self) -> int:
        """Since when there is no claim. An old backup loses its claim when its buckets change, or its target's files."""
        report = self.report
        if not report["compared_us"] or not report["leads"]:
            return report["created_us"]
        began_us = report["comparing"]["began_us"] if report["comparing"] else self.now_us
        return min(began_us, report["failing_since_us"] or began_us)

    def _since(self, then_us: int) -> float:
        return max(0, self.now_us - then_us) / SECOND_US

    def is_covered_by(self, other: BackupHealth) -> bool:
        """Whether its disk is not mounted and was up to date not long ago, while the other folder has all that it would."""
        mine, theirs = self.report.get("settings"), other.report.get("settings")
        if not (mine and theirs and mine["folder"] and theirs["folder"]):
            return False
        is_away = self._cause in ("marker", "no-bucket")
        is_recent = self._since(self.report["complete_us"] or self._was_us) < AWAY_DAYS * 86_400
        has_all = mine["buckets"] == theirs["buckets"] and {*other.report["left_out"]} <= {
            *self.report["left_out"]
        }
        return is_away and is_recent and has_all and other.state in ("complete", "partial")

    def _find_faults(self) -> dict[BackupState, tuple[str, str]]:
        """What is wrong and what to do, the worst first."""
        report = self.report
        found: dict[BackupState, tuple[str, str]] = {}
        if self._cause == "newer":
            found["held"] = _NEWER[0], _NEWER[1].format(name=self.name)
        elif self._awaited:
            found["failing"] = self.problem, advice(*self._steps())["remedy"]
        elif self.problem:
            why, todo = CAUSES.get(
                self._cause, ("its target answers with an error", remedy("backup_failing"))
            )
            words = {"name": self.name, "machine": report["machine"]}
            why = _OF_FOLDERS.get(self._cause, why) if report["machine"] else why
            todo = advice(*self._steps())["remedy"] or todo.format_map(words)
            found["failing"] = why.format_map(words), todo
        if report["held"] and report["cause"] != "newer":
            found["held"] = _HELD, self._confirm()["remedy"]
        if (check := report["checked"]) and check["found"]:
            why = f"its last check found {counted(check['found'], 'key')} lost or damaged at the target"
            todo = f"Check the target, then run `atoll backup check {self.name} --all`."
            found["damaged"] = f"{why}; {check['mended']:,} copied again", todo
        if self._is_late and not self.problem and not report["held"]:
            why = (
                "it does not keep up with the changes"
                if report["complete_us"]
                else "copying everything takes long"
            )
            found["late"] = why, _LATE.format(name=self.name)
        return found

    def _confirm(self) -> Advice:
        if self._orphaned:  # it will record nothing again
            return advice(*self._steps())
        purpose = (
            "list what each bucket lacks: `atoll backup restore BUCKET --from TARGET --dry-run`"
            " (with --identity KEY-FILE if the backup is encrypted). Repeat that without --dry-run to restore it."
            " Then let the backup record deletions again"
        )
        return advice(step("run", purpose=purpose, command=f"atoll backup add {self.name} --confirm"))

    def _steps(self) -> list[Step]:
        """What to do while it fails; none where CAUSES has a sentence."""
        name, machine = self.name, self.report["machine"]
        if self._awaited:
            return [step("wait", purpose=f"you have mended {self._awaited}; the backup then resumes")]
        if self._cause == "master-key":
            return [step("wait", purpose="every machine has the master key; the backup then resumes")]
        match machine and self._cause:
            case "full":
                mend, case = [step("free", backup=name, machine=machine)], "that is not possible"
            case "marker" | "no-bucket":
                mend, case = [step("mount", backup=name, machine=machine)], "it is lost or was emptied"
                if settings := self.report.get("settings"):
                    return [*mend, *self._begin_anew(settings)]
            case "forbidden" | "other":
                remark = f"unless `atoll backup status {name}` shows another cause, such as access rights"
                mend, case = (
                    [step("remount", backup=name, machine=machine, purpose=remark)],
                    "the disk is broken",
                )
            case "machine":
                mend, case = [step("start", machine=machine)], "it will not return"
            case "machine-gone" if self.report["held"]:
                return [step("add_backup", backup=name, purpose="restore from them what you miss")]
            case "machine-gone":
                return [step("add_backup", backup=name)]
            case _:
                return []
        return [*mend, step("add_backup", backup=name, otherwise=case)]

    def _begin_anew(self, settings: SettingsReport) -> list[Step]:
        """The ways to back up to an empty disk at the same path."""
        name, machine, folder, keep_s = (
            self.name,
            self.report["machine"],
            settings["folder"],
            settings["keep_s"],
        )
        words = ["atoll", "backup", "add", name, "--to", f"{machine}:{folder}"]
        words += ["--encrypt-to", settings["recipient"]] if settings["recipient"] else ["--plain"]
        words += ["--keep", f"{keep_s}s" if keep_s % 86_400 else f"{keep_s // 86_400}d"]
        purpose = f"create {folder} for the user that runs Atoll, run `atoll backup remove {name}`, and add it again"
        if settings["buckets"]:
            words, purpose = [*words, "BUCKET..."], f"{purpose} with its buckets"
        again = step(
            "add_backup", backup=name, purpose=purpose, command=shlex.join(words), otherwise=_REPLACED
        )
        if not (self._by_setup and settings["recipient"]):
            return [again]
        setup = f"sudo atoll setup --from KIT --backup {shlex.quote(folder)}"
        return [
            again | {"purpose": f"run on {machine}", "command": setup},
            again | {"otherwise": "you have no recovery kit"},
        ]

    @property
    def state(self) -> BackupState:
        for fault in self._faults:
            return fault
        return (
            "copying"
            if not self.report["complete_us"]
            else "partial"
            if self.report["left_out"]
            else "complete"
        )

    @property
    def remedy(self) -> str:
        todos = [todo for _, todo in self._faults.values()] + [remedy("backup_same_disk")] * self.same_disk
        return " ".join(dict.fromkeys(todos + [one["remedy"] for one in self._early_warnings()]))

    def warnings(self) -> list[Reason]:
        warnings, code = self.alert_warnings(), "backup_same_disk"
        if self.same_disk:
            warnings.append(
                {"code": code, "message": f"the backup {self.name} {_SAME_DISK}", "remedy": remedy(code)}
            )
        return warnings + self._early_warnings()

    def _early_warnings(self) -> list[Reason]:
        """What will stop the backup, unless someone acts."""
        whys = {}
        if self.used_part >= FILLING and self._cause != "full":
            whys["backup_filling"] = f"is running out of room: its disk is {100 * self.used_part:.0f} % full"
        if (expires_s := self.report.get("expires_s")) and self._cause != "tls":
            day = iso_time(expires_s * SECOND_US)[:10]
            whys["backup_certificate"] = f"will stop on {day}: its store's certificate or CA file expires"
        return [
            {
                "code": code,
                "message": f"the backup {self.name} {why}",
                "remedy": remedy(code).replace("NAME", self.name),
            }
            for code, why in whys.items()
        ]

    def alert_warnings(self) -> list[Reason]:
        """The warnings that raise alerts."""
        report = self.report
        since_us = report["failing_since_us"] or report["complete_us"] or report["created_us"]
        has_lasted = self._since(since_us) >= FAILURE_GRACE_S or self._is_late or self._orphaned
        warnings: list[Reason] = [
            {
                "code": f"backup_{state}",
                "message": f"the backup {self.name} is {state}: {why}"
                + (f"; {self._extent()}" if state in ("failing", "late") else ""),
                "remedy": todo,
            }
            for state, (why, todo) in self._faults.items()
            if state != "failing" or (has_lasted and not self.covered_by)
        ]
        if warnings and warnings[0]["code"] == "backup_failing" and (steps := self._steps()):
            warnings[0]["steps"] = steps
        return [{**one, **self._confirm()} if one["message"].endswith(_HELD) else one for one in warnings]

    def summary(self) -> BackupSummary:
        report, state = self.report, self.state
        checked_us = report["checked"]["ended_us"] if report["checked"] else 0
        look: Look = (
            FINE if state == "complete" and not self.same_disk else ACT if self.alert_warnings() else MIND
        )
        told = self._faults[state][0] if self._faults else _WELL[state]
        if state == "partial" and report["left_out"][-1].startswith(BEING_RESTORED):
            told = "a bucket is not completely restored yet"
        ago = f"up to {_age(self.behind_s)} ago"
        message = {
            "complete": f"complete {ago}",
            "partial": f"copied {ago}, but {told}",
            "damaged": f"damaged: {told}",
            "copying": "copying: the target does not have everything yet",
        }.get(state, f"{state}: {told}; {self._extent()}")
        if self.covered_by and state == "failing":
            told = f"its disk is not mounted, which is fine for {AWAY_DAYS} days while {self.covered_by} is up to date"
            message = f"away: {told}; {self._extent()}"
        if (settings := report.get("settings")) and settings["buckets"]:
            only = f"copies only {counted(len(settings['buckets']), 'bucket')}"
            told, message = f"{told}. It {only}", f"{message}; it {only}"
        if self.same_disk:
            told, message = f"{told}. It {_SAME_DISK}", f"{message}; it {_SAME_DISK}"
        return {
            "name": self.name,
            "state": state,
            "look": look,
            "told": f"{told[0].upper()}{told[1:]}.",
            "message": message
            + (f"; last checked {_age(self._since(checked_us))} ago" if checked_us else ""),
            "copied_up_to": iso_time(report["complete_us"]) if report["complete_us"] else None,
            "was_copied_up_to": iso_time(self._was_us) if self._was_us else None,
            "behind_s": round(self.behind_s, 3),
            "checked": iso_time(checked_us) if checked_us else None,
            "away": bool(self.covered_by) and not self.alert_warnings(),
        }

    def _extent(self) -> str:
        if self._was_us:
            return f"before that it had copied up to {iso_time(self._was_us)[:19]}Z"
        if not self.report["complete_us"]:
            return "some data may be missing at its target"
        return f"it has copied up to {iso_time(self.report['complete_us'])[:19]}Z"


_WELL: Final = {
    "complete": "changes are copied as they happen",
    "partial": "it is not encrypted, so it leaves out secrets or encrypted buckets",
    "copying": "all that the target lacks is being copied",
}


def evaluate_backups(
    infos: Iterable[Report], machines: Collection[str] = (), stuck: str = ""
) -> list[BackupHealth]:
    """The backups that the answering peers know, by name. Of two peers that lead one, the less advanced counts."""
    told: dict[str, list[BackupHealth]] = {}
    for info in infos:
        by_setup = bool((machine := info.get("machine")) and machine.get("service"))
        for report in info.get("backups", ()):
            standing = BackupHealth(report, info["wall_us"], machines, stuck, by_setup)
            told.setdefault(report["name"], []).append(standing)
    chosen = [max(told[name], key=_weight) for name in sorted(told)]
    for standing in chosen:  # each peer knows only its own disk
        standing.same_disk = any(other.same_disk for other in told[standing.name])
        standing.used_part = max(other.used_part for other in told[standing.name])
        standing.covered_by = next((other.name for other in chosen if standing.is_covered_by(other)), None)
    return chosen


def _weight(one: BackupHealth) -> tuple[int, bool, int]:
    report = one.report
    return report["created_us"], report["leads"], report["complete_us"] * (-1 if report["leads"] else 1)


def _age(seconds: float) -> str:
    for unit, size in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"
