"""Faults about backups. They name no bucket, key or store, as users with few rights see them."""

import shlex
from typing import ClassVar, Final, Literal, NamedTuple

from peer.base.remedies import PUBLIC_KEY
from peer.base.reports.records import BackupState
from peer.base.reports.steps import Step
from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.codes import usual_remedy
from peer.health.status.faults.fault import Fault, Words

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
_IF_REPLACED: Final = "you have replaced it with an empty one"
SAME_DISK: Final = "is on the disk of a data directory, and would be lost with it"


class MovedDisks(NamedTuple):
    """A machine's name follows its data disks. So if they are moved, another host is to write the backup's folder."""

    host: str
    """The name of the host that has the disks now."""
    successor: str
    """The name that the cluster has for their former host, if that runs with other disks; else ""."""


class BackupSettings(NamedTuple):
    """What the advice to add a backup again needs of its `SettingsReport`. That excludes the names of its buckets."""

    folder: str
    recipient: str
    keep_s: int
    has_bucket_list: bool


class Claim(NamedTuple):
    """Up to when a backup has copied everything."""

    complete_us: int
    """0 if it has no claim."""
    former_us: int
    """The claim that was withdrawn, while there is no new one; otherwise 0."""

    def describe(self) -> str:
        if self.former_us:
            return f"before that it had copied up to {iso_time(self.former_us)[:19]}Z"
        if not self.complete_us:
            return "some data may be missing at its target"
        return f"it has copied up to {iso_time(self.complete_us)[:19]}Z"


# --- faults that put a backup into a bad state


class BackupFault(Fault):
    state: ClassVar[BackupState]
    backup: str

    @property
    def description(self) -> str:
        """What is wrong. The backup's own status shows it, too."""
        raise NotImplementedError

    def own_advice(self) -> Advice:
        raise NotImplementedError

    def words(self) -> Words:
        return Words(f"the backup {self.backup} is {self.state}", self.description)


class BackupBehind(BackupFault):
    """A fault whose message also says how far the backup has got."""

    claim: Claim

    def words(self) -> Words:
        return Words(super().words().statement, f"{self.description}; {self.claim.describe()}")


class BackupWaits(BackupBehind):
    code, state = "backup_failing", "failing"
    unwritable: str
    """Names the disks and machines that accept no writes."""

    @property
    def description(self) -> str:
        return f"the backup waits for {self.unwritable}"

    def own_advice(self) -> Advice:
        return advice(step("wait", purpose=f"you have mended {self.unwritable}; the backup then resumes"))


class BackupFailing(BackupBehind):
    code, state = "backup_failing", "failing"
    cause: str
    """Usually a key of CAUSES."""
    writer: str
    """The machine that has the backup's folder; "" if the target is a store."""
    moved: MovedDisks | None
    settings: BackupSettings | None
    is_held: bool
    by_setup: bool
    """Whether `atoll setup` has installed the peer that reports the failure."""

    @property
    def description(self) -> str:
        text = CAUSES[self.cause][0] if self.cause in CAUSES else "its target answers with an error"
        if self.writer:
            text = _FOLDER_DESCRIPTIONS.get(self.cause, text)
        if self.moved and self.cause in _FOLDER_DESCRIPTIONS:
            text = "the data disks of {machine} are in {host}, and there " + text
        return text.format(machine=self.writer, host=self._host)

    def own_advice(self) -> Advice:
        if self.cause == "master-key":
            return advice(step("wait", purpose="every machine has the master key; the backup then resumes"))
        if self._host and (steps := self._folder_steps()):
            return advice(*steps)
        text = CAUSES[self.cause][1] if self.cause in CAUSES else usual_remedy(self.code)
        return Advice(text=text.format(name=self.backup))

    @property
    def _host(self) -> str:
        return self.moved.host if self.moved else self.writer

    def _folder_steps(self) -> list[Step]:
        """First the step that repairs the folder, then what to do if that is impossible."""
        name, machine = self.backup, self._host

        def or_add_backup(repair: Step, condition: str) -> list[Step]:
            return [repair, step("add_backup", backup=name, otherwise=condition)]

        match self.cause:
            case "full":
                return or_add_backup(step("free", backup=name, machine=machine), "that is not possible")
            case "marker" | "no-bucket":
                mount = step("mount", backup=name, machine=machine)
                if settings := self.settings:
                    return [mount, *self._former_host_steps(settings), *self._new_disk_steps(settings)]
                return or_add_backup(mount, "it is lost or was emptied")
            case "forbidden" | "other":
                remark = f"unless `atoll backup status {name}` shows another cause, such as access rights"
                remount = step("remount", backup=name, machine=machine, purpose=remark)
                return or_add_backup(remount, "the disk is broken")
            case "machine":
                return or_add_backup(step("start", machine=machine), "it will not return")
            case "machine-gone" if self.is_held:
                # The step's own sentence mentions the old backup's files, and "them" refers to those.
                return [step("add_backup", backup=name, purpose="restore from them what you miss")]
            case "machine-gone":
                return [step("add_backup", backup=name)]
            case _:
                return []

    def _add_again(self, settings: BackupSettings, machine: str, condition: str, first: str = "") -> Step:
        """The step that removes the backup, and adds it with the same settings for this machine."""
        name, keep_s = self.backup, settings.keep_s
        argv = ["atoll", "backup", "add", name, "--to", f"{machine}:{settings.folder}"]
        argv += ["--encrypt-to", settings.recipient] if settings.recipient else ["--plain"]
        argv += ["--keep", f"{keep_s}s" if keep_s % 86_400 else f"{keep_s // 86_400}d"]
        purpose = f"{first}run `atoll backup remove {name}`, and add it again"
        if settings.has_bucket_list:
            argv, purpose = [*argv, "BUCKET..."], f"{purpose} with its buckets"
        return step("add_backup", backup=name, purpose=purpose, command=shlex.join(argv), otherwise=condition)

    def _former_host_steps(self, settings: BackupSettings) -> list[Step]:
        """The step for a backup's disk that has stayed behind when the data disks of two machines changed places."""
        if not (self.moved and self.moved.successor):
            return []
        machine, successor = self.writer, self.moved.successor
        return [
            self._add_again(
                settings, successor, f"it is to stay on {machine}, which Atoll now calls {successor}"
            )
        ]

    def _new_disk_steps(self, settings: BackupSettings) -> list[Step]:
        """The steps that add the backup again on an empty disk: by `atoll setup` if possible, otherwise by hand."""
        folder = settings.folder
        create = f"create {folder} for the user that runs Atoll, "
        add_again = self._add_again(settings, self.writer, _IF_REPLACED, first=create)
        if not (self.by_setup and settings.recipient):
            return [add_again]
        setup = f"sudo atoll setup --from KIT --backup {shlex.quote(folder)}"
        return [
            add_again | {"purpose": f"run on {self._host}", "command": setup},
            add_again | {"otherwise": "you have no recovery kit"},
        ]


class BackupLate(BackupBehind):
    code, state = "backup_late", "late"
    activity: Literal["first_copy", "search", "start", "changes"]
    """What takes so long."""

    @property
    def description(self) -> str:
        return {
            "first_copy": "copying everything takes long",
            "search": "its search for missed changes has not ended",
            "start": "it is catching up after a start",
            "changes": "it does not keep up with the changes",
        }[self.activity]

    def own_advice(self) -> Advice:
        return Advice(
            text=f"See in `atoll backup status {self.backup}` what it waits for."
            f" Speed up the link, or lift its limit: `atoll backup add {self.backup} --limit none`."
        )


class BackupHoldsDeletions(BackupFault):
    code, state = "backup_held", "held"

    @property
    def description(self) -> str:
        return "it records no deletions since `atoll recover epoch`"

    def own_advice(self) -> Advice:
        purpose = (
            "list what each bucket lacks: `atoll backup restore BUCKET --from TARGET --dry-run`"
            " (with --identity KEY-FILE if the backup is encrypted). Repeat that without --dry-run to restore it."
            " Then let the backup record deletions again"
        )
        return advice(step("run", purpose=purpose, command=f"atoll backup add {self.backup} --confirm"))


class BackupNewer(BackupFault):
    code, state = "backup_held", "held"

    @property
    def description(self) -> str:
        return "it copies nothing, as it is newer than this cluster, which was started from a snapshot or has a clone"

    def own_advice(self) -> Advice:
        return Advice(
            text="Stop any clone. If you have the newer disks, start from them. Otherwise bring back what you need with"
            f" `atoll backup restore`, then run `atoll backup add {self.backup} --confirm`;"
            " what the cluster lacks then counts as deleted."
        )


class BackupDamaged(BackupFault):
    code, state = "backup_damaged", "damaged"
    found: int
    mended: int

    @property
    def description(self) -> str:
        damage = f"its last check found {counted(self.found, 'key')} lost or damaged at the target"
        return f"{damage}; {self.mended:,} of them copied again"

    def own_advice(self) -> Advice:
        text = f"Check the target, then run `atoll backup check {self.backup} --all`."
        if self.found > self.mended:
            text += " Keep any former disk of the backup: it may have what could not be copied again."
        return Advice(text=text)


# --- risks


class BackupRisk(Fault):
    """Something that does not change the state of a backup, but needs attention."""

    backup: str

    def own_advice(self) -> Advice:
        return Advice(text=usual_remedy(self.code).replace("NAME", self.backup))


class BackupOnDataDisk(BackupRisk):
    code = "backup_same_disk"

    def words(self) -> Words:
        return Words(f"the backup {self.backup} {SAME_DISK}")


class BackupRepairing(BackupRisk):
    code = "backup_copying"

    def words(self) -> Words:
        return Words(
            f"the backup {self.backup} may lack files", "it compares its target, and copies what is missing"
        )


class BackupFilling(BackupRisk):
    code = "backup_filling"
    used_part: float

    def words(self) -> Words:
        return Words(
            f"the backup {self.backup} is running out of room",
            f"its disk is {100 * self.used_part:.0f} % full",
        )


class BackupCertificateExpires(BackupRisk):
    code = "backup_certificate"
    expires_s: int

    def words(self) -> Words:
        day = iso_time(self.expires_s * SECOND_US)[:10]
        return Words(
            f"the backup {self.backup} will stop on {day}", "its store's certificate or CA file expires"
        )
