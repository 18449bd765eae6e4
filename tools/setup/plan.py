"""The plan of an `atoll setup` run: the options, secret files and recovery kit that this machine should have.

The plan does no I/O. It reads `facts`, and updates `state`, which the caller saves.
"""

from copy import deepcopy
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from atoll.errors import Invalid
from tools.clikit.recovery_kit import KEYS, KIT, Kit, KitTarget
from tools.clikit.setup_state import DrillPhase, PendingWork, SetupState, Task
from tools.setup import drill_rules, messages, rules, system
from tools.setup.backup_rules import BackupChoice
from tools.setup.facts import ClusterFacts, Facts
from tools.setup.host import Host
from tools.setup.options import SECRET_FILES, SHARED, Options
from tools.setup.rules import Refusal


@dataclass(slots=True)
class Answers:
    """The user's choices, from flags and questions. None keeps the current value, or selects the default."""

    secrets: dict[str, str]
    name: str | None = None
    """The host name or URL under which users reach the cluster."""
    advertise: str | None = None
    zone: str | None = None
    rows: Path | None = None
    encrypt: bool | None = None
    backup: str | None = None
    credentials: dict[str, str] | None = None
    identity: str | None = None
    """The private key of a backup, to be added to the kit."""
    smtp: str | None = None
    operator: str | None = None
    kit: Path | None = None
    drill: bool | None = None
    at: datetime | None = None
    target_at: datetime | None = None


class SetupPlan:
    """The constructor chooses the task. The modules `plan_answers`, `plan_backups` and `plan_kit` then fill in the rest,
    in that order. Any of these stages raises an error if it must refuse the run."""

    def __init__(self, facts: Facts, state: SetupState) -> None:
        host = facts.host
        given_kit = facts.given_kit  # from --from
        unfinished_kit = facts.unfinished_kit  # the kit that an unfinished run wrote to `state.work.kit`
        if not rules.state_applies(facts, state):  # no keys are installed, and there is no run to continue
            # Start afresh, but keep `state.kits`, the paths of all kits that setup has read or written.
            unfinished_kit, state = None, SetupState(kits=state.kits)
        if unfinished_kit and state.work.kit not in state.kits:  # that run was killed just after writing it
            state.kits.append(state.work.kit)
        # `plan_answers` applies --zone to `self.host`, while `facts.host` remains the machine as it was found.
        self.facts, self.host, self.state = facts, host, state
        self.answers = Answers(secrets={})
        self.warnings: list[str] = []

        self.input_kit = unfinished_kit or given_kit or Kit(atoll=KIT)
        """The kit that the plan starts from, or an empty one. The field `atoll` is a kit's type; KIT is "recovery kit"."""
        is_given_kit_own = given_kit is not None and (
            given_kit.is_invitation or rules.belongs_to(host, given_kit)
        )
        self.has_own_kit = unfinished_kit is not None or is_given_kit_own
        """Whether `input_kit` has this cluster's keys. False if it is empty, or is the old cluster's kit."""
        self.continues_interrupted_run = self.work != PendingWork()  # a run that completes resets `work`
        self.was_drill_ending = state.drill_phase is DrillPhase.ENDING
        """Whether the interrupted run had begun to end a drill."""

        self.work.task = self.raise_if_refused(rules.choose_task(host, state, given_kit))
        self._refuse_if_unfinished_kit_is_gone()
        if not self.continues_interrupted_run:
            self._record_drill()

        self.kit = deepcopy(self.input_kit)  # will describe the machine after this run
        self.kit.atoll = KIT  # a recovery kit, even if the input is an invitation
        self.kit.written, self.kit.cluster = facts.today, host.cluster
        self.writes_kit = False
        self.options: Options = dict(host.options)  # those with which the service will run
        self.explicit_options = Options()
        """The options for --zone and --advertise, which always go into the configuration file."""
        self.secret_files: dict[str, str] = {}  # the secrets to write to /etc/atoll, by name
        self.cluster: ClusterFacts | None = None
        """What the cluster reports about itself. None until it has answered."""
        self.backup_choice: BackupChoice | None = None
        """Which backup --backup refers to, and what happens to it."""

    @property
    def work(self) -> PendingWork:
        return self.state.work

    @property
    def task(self) -> Task:
        return self.work.task

    def raise_if_refused[T](self, decision: T | Refusal, subject: str = "") -> T:
        """Return a rule's decision, or raise the error for its refusal. The message may name `subject`."""
        if isinstance(decision, Refusal):
            raise messages.refusal_error(decision, self.facts, self.state, subject)
        return decision

    def _refuse_if_unfinished_kit_is_gone(self) -> None:
        """Refuse if an interrupted run wrote a kit, but the file is gone and --from gives no kit of this cluster. If that
        run added a backup, only its kit has the private key."""
        was_kit_written = self.work.kit in self.state.kits  # a new kit's path is listed once it is written
        if was_kit_written and not self.has_own_kit:
            self.raise_if_refused(Refusal.UNFINISHED_KIT_MISSING)

    def _record_drill(self) -> None:
        """Set `state.drill` if this run restores a backup, or reinstalls a machine of a drill."""
        state, kit = self.state, self.input_kit
        if self.task is Task.RESTORE:
            state.start_drill(kit)
            state.former = list(kit.machines.values())  # the addresses of the old cluster's machines
        elif self.task is Task.REINSTALL and drill_rules.is_reinstalled_drill(self.host, kit):
            state.start_drill(kit)
            # The reinstallation has erased `inherits`. A drill's kit normally lists the restored backup first.
            state.inherits = next(iter(kit.backups), "")

    # --- the zone

    @property
    def changes_zone(self) -> bool:
        """Whether --zone moves a machine that is in a cluster."""
        is_in_cluster = bool(self.host.member_dir)  # one of its disks belongs to a cluster
        return is_in_cluster and self.host.zone != self.facts.host.zone

    @property
    def has_chosen_zone(self) -> bool:
        """Whether the machine's zone is the last value of --zone, `state.zone`. Other machines may then share the zone."""
        return self.host.zone == self.state.zone

    def check_zone(self) -> None:
        """Refuse an unsafe change of zone. Call this after `apply_cluster`, if the cluster answers."""
        old_zone, new_zone = self.facts.host.zone, self.host.zone
        if self.changes_zone and (refusal := rules.check_rezoning(old_zone, new_zone, self.cluster)):
            self.raise_if_refused(refusal, f"{old_zone} or {new_zone}")

    # --- what the running cluster reports

    @property
    def existing_backups(self) -> set[str]:
        return set(self.cluster.backups) if self.cluster else set()

    @property
    def knows_backups(self) -> bool:
        """Whether the list of backups is certain, because the cluster has answered or does not exist yet."""
        return self.cluster is not None or self.task.creates_cluster

    def apply_cluster(self, cluster: ClusterFacts) -> None:
        """Update the kit's backups and machines to those that the cluster reports."""
        state = self.state
        self.cluster, self.kit.machines = cluster, dict(cluster.machines)
        backup_to_take_over = state.inherits
        if state.drill and backup_to_take_over in cluster.backups:
            # The machine was reinstalled from a kit that dates from the drill, so `_record_drill` took it for a drill.
            # But the cluster already writes the backup, so that drill has ended.
            state.drill, state.inherits = False, ""
        self.kit.backups = self._merged_backups(cluster)
        # A backup folder is addressed as ZONE:/FOLDER. `target.machine` is the ZONE part, and is empty for S3.
        own_folders = (
            target.place for target in cluster.backups.values() if target.machine == self.host.zone
        )
        state.folders = sorted({*state.folders, *own_folders})  # the service may write to these

    def _merged_backups(self, cluster: ClusterFacts) -> dict[str, KitTarget]:
        """Return the backups that the cluster writes, and those that it is still to add or take over, by name."""
        in_kit = self.kit.backups
        backup_to_add, backup_to_take_over = self.work.backup, self.state.inherits
        merged = {
            name: target for name, target in in_kit.items() if name in (backup_to_add, backup_to_take_over)
        }
        # If a backup's disk was replaced by an empty one, setup restarts the backup by removing it and adding it again.
        # After an interruption between these two steps, the cluster lacks the backup, and `work.emptied` has its settings.
        saved_settings = self.work.emptied
        starting_over = {backup_to_add: saved_settings} if saved_settings else {}
        in_kit_by_place = {target.place: target for target in in_kit.values()}
        for name, target in deepcopy({**starting_over, **cluster.backups}).items():
            is_s3 = not target.machine
            if is_s3 and target.place in in_kit_by_place:  # the cluster reports no credentials
                target.credentials = in_kit_by_place[target.place].credentials
            merged[name] = target
        return merged

    def apply_host(self, host: Host) -> None:
        """Update the plan with a new snapshot of the machine, taken after its service has started."""
        self.host = host
        self.options = host.options | {"data": self.options["data"]}  # the file may list disks by pattern
        self.kit.secrets |= {name: host.secrets[name] for name in KEYS if name in host.secrets}
        self.kit.cluster = host.cluster

    # --- atoll.toml

    @property
    def changes(self) -> Options:
        """The edits to make in atoll.toml, the service's configuration file, by option. None removes an option.

        The disks remember most options, so an option can be in effect (`host.options`) without being configured in a
        file (`host.configured`). Such an option is normally left out of atoll.toml as long as its value stays the same.
        Raises `Invalid` if an environment variable would override an edit.
        """
        host = self.host
        in_effect = host.options | {"data": list(map(str, host.configured_dirs))}  # `data` lists the disks
        missing_from_file = self._options_required_in_file() - host.configured.keys()
        changes: Options = {}
        for name, value in self.options.items():
            # An option that can be repeated is read from atoll.toml as a list, even if it has only one value.
            is_unchanged = in_effect.get(name) in (value, [value])
            if name in missing_from_file or not is_unchanged:
                changes[name] = value
        removed = host.configured.keys() - self.options.keys()
        changes |= dict.fromkeys(removed)
        if set_by_environment := sorted(changes.keys() & host.variables.keys()):
            raise Invalid(
                f"{system.ETC}/environment sets --{set_by_environment[0]}; remove that line, and run this again"
            )
        return changes

    def _options_required_in_file(self) -> set[str]:
        """Name the options that go into atoll.toml even if the disks remember the same values."""
        required = set(self.explicit_options)
        if self.task is not Task.UPDATE:
            # The options that all machines share, and the paths of secrets, must survive the replacement of all disks.
            required |= {*SHARED, *(option for option, _ in SECRET_FILES.values())}
        return required
