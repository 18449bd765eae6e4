"""Judges the backups from what the peers report: their states in words, and the warnings.

Viewers see summaries and warnings, so these name no bucket, key or address. `Standing.problem` is for operators.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from peer.base.remedies import PUBLIC_KEY, remedy
from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.reports.advice import Advice, Step, advice, step
from peer.reports.backups import BEING_RESTORED, BackupReport
from peer.reports.records import BackupState, BackupSummary, Look, Reason
from peer.reports.report import Report
from peer.status.standing import ACT, FINE, MIND

FAILS_LONG_S: Final = 60
"""A backup that has failed for this long is a warning. Before that its target may be restarting."""
LATE_S: Final = 15 * 60
FIRST_LATE_S: Final = 86_400
"""The first copy may take longer."""

_AGAIN: Final = "`atoll backup add {name}"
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
    "no-bucket": ("its bucket or folder is not there", "Mount the backup's disk, or find out what became of its bucket."),
    "marker": (
        "its target does not have this backup's marker file",
        "Mount the backup's disk. If the target was emptied, remove the backup and add it again.",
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
"""By cause: what is wrong, and what to do unless `Standing._steps` says it."""
_OF_FOLDERS: Final = {
    "no-bucket": "its disk is not mounted, or its folder is gone",
    "marker": "its disk is not mounted, or is another one, or was emptied",
    "forbidden": "its disk is read-only, or its folder denies access",
}
_LATE: Final = (
    "See in `atoll backup status {name}` what it waits for."
    f" Speed up the link, or lift its limit: {_AGAIN} --limit none`."
)
_HELD: Final = "it records no deletions since `atoll recover epoch`"
_SAME_DISK: Final = "is on the disk of a data directory, and would be lost with it"
_NEWER: Final = (
    "it copies nothing, as it is newer than this cluster, which was started from a snapshot or has a clone",
    "Stop any clone. If you have the newer disks, start from them. Otherwise bring back what you need with"
    f" `atoll backup restore`, then run {_AGAIN} --confirm`; what the cluster lacks then counts as deleted.",
)


class Standing:
    """One backup, by its leader's report if there is one. `now_us` is by the clock of the peer that made the report.
    `machines`: those of the ring, if known. `stuck` names the disks and machines that take no writes."""

    def __init__(
        self, report: BackupReport, now_us: int, machines: Collection[str] = (), stuck: str = ""
    ) -> None:
        self.report, self.now_us, self.name = report, now_us, report["name"]
        self.behind_s = self._since(report["complete_us"] or self._unclaimed_us())
        self._was_us = 0 if report["complete_us"] else report.get("was_complete_us", 0)
        self.problem, self._cause = report["problem"], report["cause"]
        self.same_disk = report.get("same_disk", False)
        machine = report["machine"]
        self._orphaned = bool(machine and machines) and machine not in machines
        if self._orphaned:
            self.problem, self._cause = f"the ring has no peer of the machine {machine}", "machine-gone"
        elif not report["leads"] and self.behind_s > FAILS_LONG_S:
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
        return " ".join(dict.fromkeys(todos))

    def warnings(self) -> list[Reason]:
        warnings, code = self.troubles(), "backup_same_disk"
        if self.same_disk:
            warnings.append(
                {"code": code, "message": f"the backup {self.name} {_SAME_DISK}", "remedy": remedy(code)}
            )
        return warnings

    def troubles(self) -> list[Reason]:
        """The warnings that raise alerts."""
        report = self.report
        since_us = report["failing_since_us"] or report["complete_us"] or report["created_us"]
        warnings: list[Reason] = [
            {
                "code": f"backup_{state}",
                "message": f"the backup {self.name} is {state}: {why}"
                + (f"; {self._extent()}" if state in ("failing", "late") else ""),
                "remedy": todo,
            }
            for state, (why, todo) in self._faults.items()
            if state != "failing" or self._since(since_us) >= FAILS_LONG_S or self._is_late or self._orphaned
        ]
        if warnings and warnings[0]["code"] == "backup_failing" and (steps := self._steps()):
            warnings[0]["steps"] = steps
        return [{**one, **self._confirm()} if one["message"].endswith(_HELD) else one for one in warnings]

    def summary(self) -> BackupSummary:
        report, state = self.report, self.state
        checked_us = report["checked"]["ended_us"] if report["checked"] else 0
        look: Look = FINE if state == "complete" and not self.same_disk else ACT if self.troubles() else MIND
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


def standings(infos: Iterable[Report], machines: Collection[str] = (), stuck: str = "") -> list[Standing]:
    """The backups that the answering peers know, by name. Of two peers that lead one, the less advanced counts."""
    told: dict[str, list[Standing]] = {}
    for info in infos:
        for report in info.get("backups", ()):
            told.setdefault(report["name"], []).append(Standing(report, info["wall_us"], machines, stuck))
    chosen = [max(told[name], key=_weight) for name in sorted(told)]
    for standing in chosen:  # each peer knows only its own disk
        standing.same_disk = any(other.same_disk for other in told[standing.name])
    return chosen


def _weight(one: Standing) -> tuple[int, bool, int]:
    report = one.report
    return report["created_us"], report["leads"], report["complete_us"] * (-1 if report["leads"] else 1)


def _age(seconds: float) -> str:
    for unit, size in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"
