"""Computes what `atoll setup` should make of this machine: its options, secret files, backups and recovery kit.

The plan does no I/O. It applies the decisions of `rules` and `kit_rules` to the observed facts and the user's answers.

A run has one of five tasks: CREATE a cluster, JOIN one, REINSTALL (start a cluster's disks on a newly installed system),
RESTORE a backup into a new cluster, or UPDATE a machine that already has the service.

A *kit* is a text file with a cluster's keys, options and backups: a recovery kit, or an invitation for a further machine.
A restored cluster starts as a *drill*, which only reads the old cluster's backup and sends no alerts. When the drill ends,
the cluster *takes over* writing that backup. A backup's *place* is its folder or S3 URL. `host.name` is the machine's
*zone*, the group of disks that can fail together. `host.member_dir` is set if one of its disks belongs to a cluster.
A cluster has three KEYS: CLUSTER for its machines, MASTER for encrypting data, and ROOT for its administrator.

The plan also updates `state`, which the caller saves between runs. Its part `work` describes the run in progress, so that
the next run can finish it after an interruption. These fields are used throughout:

    work.kit        the path of the kit that this run writes
    work.backup     the name of the backup that this run adds or restores
    work.emptied    that backup's settings, if it starts over because its place was found empty
    state.kits      the paths of all kits that setup has read or written
    state.folders   the folders to which this machine writes backups
    state.source    the checksum of the kit from which the cluster was restored, or ""
    state.inherits  the name of the restored backup until it has been taken over, or ""
    state.unread    the places of the old cluster's other backups, which were not restored
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import TypeVar

from peer.backup.target.store import Address
from peer.base.addresses import address_text, is_loopback
from peer.errors import Conflict, Invalid
from peer.runtime.settings import DEFAULT_PORT, parse_address
from tools.cli.setup import kit_rules, messages, options, rules, system
from tools.cli.setup.facts import BackupAtPlace, ClusterFacts, Facts, PlaceStatus
from tools.cli.setup.host import Host
from tools.cli.setup.kit import (
    CERTIFICATE,
    CLUSTER,
    KEYS,
    KIT,
    MASTER,
    RENEW_ADVICE,
    Kit,
    KitTarget,
)
from tools.cli.setup.kit_rules import KitAction, KitAdvice, MissingSecret, SecretKind
from tools.cli.setup.options import IN_A_KIT, KEY_COMMAND, NOT_IN_A_DRILL, SECRET_FILES, SHARED, Options
from tools.cli.setup.rules import BackupChange, Refusal, TakeoverCheck
from tools.cli.setup.state import DrillPhase, PendingWork, SetupState, Task
from tools.restoring.command import is_local

T = TypeVar("T")


@dataclass(slots=True)
class Answers:
    """The user's choices, from flags and questions. None keeps the current value, or selects the default."""

    secrets: dict[str, str]
    name: str | None = None
    """The host name or URL under which users reach the cluster."""
    advertise: str | None = None
    """The IP address at which other machines reach this one."""
    zone: str | None = None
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
    """Restore the data as it was at this time."""
    target_at: datetime | None = None
    """Read the backup's own files as they were at this time, before someone tampered with them."""


class SetupPlan:
    """The desired state of the machine, built up in stages. Any stage raises if a rule refuses.

    1. The constructor chooses the task, and `apply_answers` computes the options and secrets.
    2. `apply_cluster` adds what the running cluster reports, and `check_zone` follows.
    3. `apply_backup_option`, `restore_only`, `takeover_check` and `assign_folders` decide on the backups.
    4. `decide_kit` comes last. If it needs a cluster that does not answer yet, the caller first starts the service, and
       calls `apply_host` and `apply_cluster`.
    """

    def __init__(self, facts: Facts, state: SetupState) -> None:
        host = facts.host
        given_kit = facts.given_kit  # from --from
        unfinished_kit = facts.unfinished_kit  # written by an interrupted run
        if not rules.state_applies(facts, state):
            unfinished_kit, state = None, SetupState(kits=state.kits)
        if unfinished_kit and state.work.kit not in state.kits:  # the run was killed just after writing it
            state.kits.append(state.work.kit)
        self.facts, self.host, self.state = facts, host, state
        self.warnings: list[str] = []
        self.input_kit = unfinished_kit or given_kit or Kit(KIT)
        """The kit that the plan starts from. It is empty if there is none."""
        is_given_kit_own = given_kit is not None and (
            given_kit.is_invitation or rules.belongs_to(host, given_kit)
        )
        self.has_own_kit = unfinished_kit is not None or is_given_kit_own
        """Whether `input_kit` has this cluster's keys. In a restore it has the old cluster's instead."""
        self.is_repeated = self.work != PendingWork()
        """Whether this run continues an interrupted one."""
        self._was_drill_ending = state.drill_phase is DrillPhase.ENDING
        self.work.task = self._raise_if_refused(rules.choose_task(host, state, given_kit))
        has_written_kit = self.work.kit in state.kits  # true only of an interrupted run
        if has_written_kit and not self.has_own_kit:
            self._raise_if_refused(Refusal.UNFINISHED_KIT_MISSING)
        if not self.is_repeated:
            self._record_drill()
        self.kit = deepcopy(self.input_kit)
        """The kit that describes the machine after this run. It is written only if `writes_kit` is set."""
        self.kit.atoll = KIT  # its type: a recovery kit, even if the input is an invitation
        self.kit.written, self.kit.cluster = facts.today, host.cluster
        self.options: Options = dict(host.options)
        self._explicit_options = Options()
        """The options that must be written to atoll.toml even if the disks have stored the same values."""
        self.secret_files: dict[str, str] = {}
        """The secrets to write to /etc/atoll, by name."""
        self.cluster: ClusterFacts | None = None
        """What the cluster reports about itself. None until it has answered."""
        self.backup_choice: rules.BackupChoice | None = None
        self.writes_kit = False

    @property
    def work(self) -> PendingWork:
        return self.state.work

    @property
    def task(self) -> Task:
        return self.work.task

    def _raise_if_refused(self, decision: T | Refusal, place: str = "") -> T:
        if isinstance(decision, Refusal):
            raise messages.refusal_error(decision, self.facts, self.state, place)
        return decision

    def _record_drill(self) -> None:
        """Mark the cluster as a drill if it is one. Every restore starts as one; `apply_answers` handles --no-drill."""
        state, kit = self.state, self.input_kit
        if self.task is Task.RESTORE:
            state.source, state.drill = kit.checksum, True
            state.former = list(kit.machines.values())  # the addresses of the old cluster's machines
        elif self.task is Task.REINSTALL and rules.is_reinstalled_drill(self.host, kit):
            state.source, state.drill = kit.checksum, True
            state.inherits = next(iter(kit.backups), "")  # the backup that is still to be taken over

    def apply_answers(self, answers: Answers) -> None:
        self.answers = answers
        state, work = self.state, self.work
        self._apply_restore_times()
        phase = self._raise_if_refused(
            rules.next_drill_phase(state.drill_phase, answers.drill, self.input_kit)
        )
        state.set_drill_phase(phase)
        default_operator = self.facts.user if self.task is Task.CREATE else ""
        work.operator = answers.operator or work.operator or default_operator
        self.kit.secrets = self._raise_if_refused(
            rules.choose_keys(self.facts, work, self.input_kit, answers.encrypt, is_own_kit=self.has_own_kit)
        )
        self._apply_zone()
        self._apply_kit_options()
        self._apply_address()
        self._apply_flags()
        self._replace_unreadable()
        self._plan_secret_files()
        # The kit gets the options before a drill drops some, so that ending the drill can bring them back.
        kit_option_names = sorted(self.options.keys() & IN_A_KIT)
        self.kit.options = {name: self.options[name] for name in kit_option_names}
        if state.drill:
            for name in NOT_IN_A_DRILL:
                self.options.pop(name, None)
        for name, (option, _) in SECRET_FILES.items():
            if option not in self.options:  # nothing would read the file
                self.secret_files.pop(name, None)
        if answers.smtp or "alert" in self.secret_files or options.SMTP_PASSWORD in self.secret_files:
            work.tries_alerts = True  # the alert settings change, so the run sends a test alert

    def _apply_restore_times(self) -> None:
        """Record --at and --target-at. They cannot change once the new cluster exists."""
        state, answers = self.state, self.answers
        has_restore_flag = answers.at or answers.target_at or answers.drill is not None
        if has_restore_flag and not state.source:
            self._raise_if_refused(Refusal.NOT_RESTORED)
        times = answers.at or state.at, answers.target_at or state.target_at
        # Installing the root key is the last step in creating the new cluster.
        may_change = self.task is Task.RESTORE and not self.work.has_root_key
        if times != (state.at, state.target_at) and not may_change:
            self._raise_if_refused(Refusal.OTHER_TIME_RESTORED)
        state.at, state.target_at = times

    # --- options
    #
    # `options.overlay(a, b)` is like `a | b`, but also drops the options of `a` that conflict with those of `b`.

    def _apply_zone(self) -> None:
        self._explicit_options = self._raise_if_refused(
            rules.choose_zone(self.facts, self.task, self.answers.zone)
        )
        if self.answers.zone:
            self.state.zone = self.answers.zone
            self.host = replace(self.host, name=self.answers.zone)

    @property
    def changes_zone(self) -> bool:
        is_in_cluster = bool(self.host.member_dir)
        return is_in_cluster and self.host.name != self.facts.host.name

    def check_zone(self) -> None:
        """Refuse an unsafe change of zone. Call this after `apply_cluster`, if the cluster answers."""
        old_zone, new_zone = self.facts.host.name, self.host.name
        if self.changes_zone and (refusal := rules.check_rezoning(old_zone, new_zone, self.cluster)):
            self._raise_if_refused(refusal, f"{old_zone} or {new_zone}")

    def _apply_address(self) -> None:
        requested = self.answers.advertise
        if requested:
            self._listen_on_all_addresses()
        choice = rules.choose_address(self.facts, self.task, requested, self.options.get("host", "0.0.0.0"))
        self._explicit_options |= self._raise_if_refused(
            choice, requested or self.options.get("advertise", "")
        )
        self.options |= self._explicit_options
        if requested and self.input_kit.is_invitation:  # the other machines may have new addresses too
            self.options |= self._join_option()

    def _listen_on_all_addresses(self) -> None:
        """If an existing cluster listens only on loopback, open it to the network, with TLS."""
        if self.host.member_dir and is_loopback(self.options.get("host", "localhost")):
            self.options = options.overlay({"tls": "auto"}, self.options | {"host": "0.0.0.0"})

    @property
    def _adopts_kit_settings(self) -> bool:
        """Whether the kit supplies the settings that the machine lacks. A machine that is new to its cluster has none
        yet, and a drill has dropped those for alerts."""
        is_new_machine = self.task in (Task.CREATE, Task.JOIN, Task.RESTORE)
        return is_new_machine or self.state.drill_phase is not DrillPhase.NONE

    @property
    def _kit_overrides_settings(self) -> bool:
        """Whether the kit's settings replace the machine's. That is the purpose of inviting a machine that has already
        joined."""
        return self.input_kit.is_invitation and self.task is Task.UPDATE

    def _apply_kit_options(self) -> None:
        self.options["data"] = list(map(str, self.host.disks))
        from_kit = self._options_from_kit()
        from_kit = self._bootstrap_options(from_kit) | from_kit
        if self._kit_overrides_settings:
            self.options = options.overlay(self.options, from_kit)
        else:
            self.options = options.overlay(from_kit, self.options)
        self._apply_kit_secrets()
        if self._kit_overrides_settings and "tls" in from_kit:  # the cluster uses Atoll's own certificates
            self._drop_certificate()

    def _apply_kit_secrets(self) -> None:
        """Take the kit's secrets other than the keys, such as the alert addresses and the SMTP password."""
        for name in self.input_kit.secrets.keys() - KEYS:
            is_lost_password = self.task is Task.REINSTALL and name == options.SMTP_PASSWORD
            is_wanted = self._adopts_kit_settings or name in self.host.unreadable or is_lost_password
            if self._kit_overrides_settings or (is_wanted and name not in self.host.secrets):
                self.kit.secrets[name] = self.input_kit.secrets[name]

    def _options_from_kit(self) -> Options:
        from_kit = Options()
        if self.task is Task.REINSTALL:
            from_kit = self._options_lost_in_reinstallation()
        elif self._adopts_kit_settings or self.input_kit.is_invitation:
            # SHARED names the options that are the same on all machines of a cluster.
            from_kit = {name: value for name, value in self.input_kit.options.items() if name in SHARED}
        if self.state.source and not self.has_own_kit:
            # A restored cluster has its own master key, and may have another URL than the old one.
            from_kit.pop(KEY_COMMAND, None)
            if (url := from_kit.pop("public-url", None)) and not (self.state.drill or self.answers.name):
                self.warnings.append(
                    f"the old cluster was at {url}; give that as --name if it leads here now"
                )
        return from_kit

    def _options_lost_in_reinstallation(self) -> Options:
        """Return the kit's options, except for those that the disks remember, whose values are newer."""
        from_kit: Options = {
            name: value for name, value in self.input_kit.options.items() if name not in options.REMEMBERED
        }
        for name in sorted(from_kit.keys() - IN_A_KIT):
            self.warnings.append(f"the kit's option {name} is unknown, and left out; is it mistyped?")
            del from_kit[name]
        for name in options.PATH_OPTIONS:
            if name in from_kit and from_kit[name] not in self.facts.existing_files:
                self.warnings.append(f"--{name} is left out, because {from_kit.pop(name)} is not here")
        return from_kit

    def _bootstrap_options(self, from_kit: Options) -> Options:
        """The options that a machine needs to create its cluster, or to find it."""
        if self.task.creates_cluster:
            tls = {} if from_kit.get("insecure") else {"tls": "auto"}
            return {"host": "0.0.0.0", "code": "auto", **tls}  # `code` is the erasure code
        return self._join_option() if self.task is not Task.UPDATE else {}

    @property
    def has_chosen_zone(self) -> bool:
        """Whether the zone was chosen with --zone. Other machines may then be in the same zone."""
        return self.host.name == self.state.zone

    def _join_option(self) -> Options:
        """The option `join`, with the addresses of the kit's other machines."""
        # The kit has one address for each zone. That of our zone is our own, unless other machines can share the zone.
        machines = self.input_kit.machines.items()
        addresses = (address for zone, address in machines if zone != self.host.name or self.has_chosen_zone)
        others = [address for address in addresses if address not in self.facts.kit_addresses_here]
        return {"join": others} if others else {}

    def _apply_flags(self) -> None:
        """Apply the secrets that the user gave, and --identity, --smtp and --name."""
        answers, kit = self.answers, self.kit
        kit.secrets |= answers.secrets
        if answers.identity and answers.identity not in kit.backup_keys:
            kit.backup_keys.append(answers.identity)
        if answers.smtp:
            self.options["smtp"] = answers.smtp
        if answers.name and "://" in answers.name:
            self.options["public-url"] = answers.name
        elif answers.name:
            self._listen_on_all_addresses()
            has_tls = self.options.get("tls") == "auto" or "tls-cert" in kit.secrets
            port = options.peer_config_fields(self.options).get("api_port", DEFAULT_PORT + 1)
            try:
                address = address_text(*parse_address(answers.name, port))
            except Invalid:
                raise Invalid(f"--name {answers.name!r}: give a name such as files.example.org") from None
            self.options["public-url"] = f"{'https' if has_tls else 'http'}://{address}"

    def _drop_certificate(self) -> None:
        self.kit.secrets = {name: text for name, text in self.kit.secrets.items() if name not in CERTIFICATE}

    def _replace_unreadable(self) -> None:
        """Refuse if the file of a secret is unreadable, and neither the kit nor a flag replaces it. A certificate that
        was lost in a reinstallation is replaced by Atoll's own."""
        for name in sorted(self.host.unreadable - self.kit.secrets.keys() - {CLUSTER}):
            flag = SECRET_FILES[name][0]
            if self.task is not Task.REINSTALL or name not in CERTIFICATE:
                raise Invalid(f"the service cannot read the file of its --{flag}; give --{flag} anew")
            if self.options.get("tls") != "auto":
                self.options = options.overlay(self.options, {"tls": "auto"})
                self.warnings.append("your certificate is gone, so Atoll uses its own; see --tls-cert")
                self._drop_certificate()

    def _plan_secret_files(self) -> None:
        """Decide which secrets must be written to files, and point their options to those files. SECRET_FILES has the
        option and the file name for each secret. The option KEY_COMMAND names a command that prints the master key."""
        secrets, file_options = self.kit.secrets, {}
        for name, text in secrets.items():
            is_unchanged = text == self.host.secrets.get(name) and name not in self.answers.secrets
            # A machine that is in service already reads the secret from somewhere, and a key command needs no file.
            has_source = self.task is Task.UPDATE or (name == MASTER and KEY_COMMAND in self.options)
            if name in SECRET_FILES and not (is_unchanged and has_source):
                self.secret_files[name] = text
        if MASTER in self.secret_files and KEY_COMMAND in self.options:
            self.warnings.append(
                f"--{KEY_COMMAND} does not give the master key here, so that goes into a file"
            )
        if self.secret_files.keys() & CERTIFICATE:  # a certificate and its key are written together
            self.secret_files |= {name: secrets[name] for name in CERTIFICATE}
        for name in self.secret_files:
            option, file_name = SECRET_FILES[name]
            file_options[option] = str(system.ETC / file_name)
        if self.secret_files.get("alert") == "off":  # `--alert off` has no addresses to keep secret
            file_options["alert"] = self.secret_files.pop("alert")
            del self.kit.secrets["alert"]
        self.options = options.overlay(self.options, file_options)
        self._drop_certificate()  # a kit holds no certificate, because that would soon expire

    # --- backups

    @property
    def existing_backups(self) -> set[str]:
        """The names of the backups that the cluster already writes."""
        return set(self.cluster.backups) if self.cluster else set()

    @property
    def knows_backups(self) -> bool:
        """Whether the list of backups is certain, because the cluster has answered or does not exist yet."""
        return self.cluster is not None or self.task.creates_cluster

    def apply_cluster(self, cluster: ClusterFacts) -> None:
        """Update the kit's backups and machines to those that the cluster reports."""
        kit = self.kit
        by_place = {target.place: target for target in kit.backups.values()}
        self.cluster, kit.machines = cluster, dict(cluster.machines)
        if self.state.drill and self.state.inherits in cluster.backups:
            # The cluster already writes the restored backup, so the drill ended after its kit was written.
            self.state.drill, self.state.inherits = False, ""
        # Keep the backups that are still to be added or taken over.
        pending_names = {self.work.backup, self.state.inherits}
        kit.backups = {name: target for name, target in kit.backups.items() if name in pending_names}
        # A backup that starts over is removed and added again, and a run may have been interrupted in between.
        starting_over = {self.work.backup: self.work.emptied} if self.work.emptied else {}
        for name, target in deepcopy({**starting_over, **cluster.backups}).items():
            is_s3 = not target.machine
            if is_s3 and target.place in by_place:  # the cluster reports no credentials
                target.credentials = by_place[target.place].credentials
            kit.backups[name] = target
        own_folders = (
            target.place for target in cluster.backups.values() if target.machine == self.host.name
        )
        self.state.folders = sorted({*self.state.folders, *own_folders})

    def apply_host(self, host: Host) -> None:
        """Update the plan with a new snapshot of the machine, taken after its service has started."""
        self.host = host
        self.options = host.options | {"data": self.options["data"]}
        self.kit.secrets |= {name: host.secrets[name] for name in KEYS if name in host.secrets}
        self.kit.cluster = host.cluster

    @property
    def requested_backup(self) -> KitTarget | None:
        """The place that --backup names, with all credentials that are known for it."""
        if not self.answers.backup:
            return None
        place = str(Address.parse(self.answers.backup))
        if place.startswith("/"):
            return KitTarget(f"{self.host.name}:{place}")
        known = next(
            (target for target in self.kit.backups.values() if target.to == place),
            KitTarget(place, local=is_local(place)),
        )
        credentials = (known.credentials or {}) | (self.answers.credentials or {})
        return KitTarget(place, credentials=credentials, local=known.local)

    def apply_backup_option(self, at_place: PlaceStatus | BackupAtPlace = PlaceStatus.UNKNOWN) -> None:
        """Apply --backup and its credentials. `at_place` is what a probe found there."""
        kit, work, answers, requested = self.kit, self.work, self.answers, self.requested_backup
        if work.backup not in kit.backups:  # a run was killed before it wrote its kit
            work.backup = ""
        if not (requested or answers.credentials):
            return
        if not self.knows_backups:
            self._raise_if_refused(Refusal.CLUSTER_NOT_ANSWERING)
        if requested:
            choice = rules.choose_backup(requested, at_place, self.state, kit.backups, self.existing_backups)
            self.backup_choice = self._raise_if_refused(choice, requested.place)
            change, name = self.backup_choice
            self._change_backup(change, name, requested)
        else:  # the credentials are for the kit's only backup in S3
            _, name = self._raise_if_refused(rules.choose_store(kit.backups))
        if self.task is Task.RESTORE:
            work.backup = name
        target = kit.backups[name]
        if answers.credentials:
            target.credentials = (target.credentials or {}) | answers.credentials
            if name in self.existing_backups and not work.emptied:
                self.warnings.append(
                    f"only the kit gets these credentials; for the cluster, see `atoll backup add {name}`"
                )

    def _change_backup(self, change: BackupChange, name: str, requested: KitTarget) -> None:
        kit, work = self.kit, self.work
        if change is BackupChange.ADD:
            private, public = self.facts.fresh_backup_key
            kit.backup_keys.append(private)
            kit.backups[name] = KitTarget(to="", encrypt_to=public)
            work.backup, work.emptied, work.keep_s = name, None, None
        if change in (BackupChange.ADD, BackupChange.MOVE):
            target = kit.backups[name]
            target.to, target.local, target.credentials = requested.to, requested.local, None
        if change is BackupChange.MOVE and name == work.backup:  # the saved settings name the old place
            work.emptied = None
        if change is BackupChange.RESTART and self.cluster:
            # Save the backup's settings, because it is removed from the cluster before it is added again.
            work.backup = name
            work.emptied, work.keep_s = self.cluster.backups[name], self.cluster.keep_s[name]
            self.warnings.append(
                f"{requested.place} is empty, so the backup {name} begins anew there, without its earlier states. If its"
                " old disk still exists, the kit reads it, but it gets no more changes"
            )

    def restore_only(self, name: str) -> None:
        """Make `name` the backup to restore, and drop the others from the new kit."""
        kit, state = self.kit, self.state
        chosen = kit.backups[name]
        other_places = {*state.unread, *(target.place for target in kit.backups.values())} - {chosen.place}
        if other_places:
            self.warnings.append(
                f"the backup at {', '.join(sorted(other_places))} is neither restored nor continued; --backup chooses it"
            )
        # --backup may name a stale copy of the chosen backup, so its place in the original kit counts as unread, too.
        original_places = {target.place for target in self.old_backups} - {chosen.place}
        state.unread = sorted(other_places | original_places)
        self.work.backup, kit.backups = name, {name: chosen}

    def takeover_check(self) -> TakeoverCheck:
        """Return whether the run must check that the cluster may take over the restored backup."""
        existing = self.existing_backups if self.cluster else None
        return self._raise_if_refused(
            rules.choose_takeover_check(self.state, self.kit, existing, self._was_drill_ending)
        )

    @property
    def old_backups(self) -> list[KitTarget]:
        """All known backups of the old cluster. A drill's kit names only the restored one, so the saved state adds the
        others."""
        kits = filter(None, (self.facts.given_kit, self.input_kit))
        by_place = {target.place: target for kit in kits for target in kit.backups.values()}
        return [
            *by_place.values(),
            *(KitTarget(place) for place in self.state.unread if place not in by_place),
        ]

    @property
    def may_have_unnamed_backups(self) -> bool:
        """Whether the old cluster may have had backups that `old_backups` lacks."""
        if not self.input_kit.drill:  # a real kit names them all
            return False
        # `state.unread` makes up for a drill's kit only if it was filled from the real kit. It was not if the restore
        # itself used the drill's kit, or if a reinstallation has erased the state, with the old machines' addresses.
        is_state_lost = not self.state.former
        return self.state.was_restored_from(self.input_kit) or is_state_lost

    def skip_takeover(self) -> None:
        del self.kit.backups[self.state.inherits]
        self.state.inherits = ""

    def assign_folders(self) -> list[Path]:
        """Make this machine the writer of the backup folders that are added or taken over, and return them.

        The service gets write access to these folders, so a drill is not assigned the backup that it was restored from.
        """
        work, state = self.work, self.state
        if not state.drill:
            names = {work.backup, state.inherits}
        elif self.task is Task.RESTORE:
            names = set()
        else:
            names = {work.backup}
        targets = [target for name, target in self.kit.backups.items() if name in names and target.is_folder]
        for target in targets:
            target.to = f"{self.host.name}:{target.place}"
        state.folders = sorted({*state.folders, *(target.place for target in targets)})
        return [Path(target.place) for target in targets]

    # --- the kit

    @property
    def missing_secret(self) -> MissingSecret | None:
        return kit_rules.find_missing_secret(self.kit, self.cluster.master if self.cluster else None)

    def decide_kit(self) -> None:
        """Decide whether a kit is written, and where."""
        kit, state, missing = self.kit, self.state, self.missing_secret
        kit.earlier_keys = kit_rules.earlier_keys(kit, self.input_kit)
        kit.drill = state.drill
        if missing == MissingSecret(SecretKind.MASTER_KEY) and self.task is not Task.UPDATE:
            self._raise_if_refused(Refusal.MASTER_KEY_OUTDATED)
        own_kit = self.input_kit if self.has_own_kit else None
        if own_kit:
            self._warn_of_flaws(own_kit)
        path = str(self.answers.kit) if self.answers.kit else None
        request = kit_rules.make_request(
            path,
            self.facts,
            state,
            adds_private_key=bool(self.answers.identity),
            continues_run=self.is_repeated,
        )
        # An edition is a hash of a kit's keys and backups. Later runs use the saved one to see that the kit is outdated.
        match kit_rules.choose_action(kit, own_kit, state, request, missing):
            case KitAction.NONE:
                state.edition = kit.edition
            case KitAction.POSTPONE:
                self.warnings.append("unless you have a newer kit, run this once more to renew it")
                state.edition = self.input_kit.edition
            case KitAction.ASK_FOR_OLD_KIT:
                self.warnings.append(
                    f"keys or backups have changed since the last setup here; {RENEW_ADVICE}"
                )
            case KitAction.REFUSE_INCOMPLETE if missing:
                raise Invalid(f"the recovery kit {messages.missing_secret_text(missing, kit)}")
            case KitAction.SKIP_INCOMPLETE if missing:
                self.warnings.append(
                    f"no recovery kit is written, as it {messages.missing_secret_text(missing, kit)}"
                )
            case KitAction.WRITE:
                self._choose_kit_path(path, request.wants_new_file)

    def _warn_of_flaws(self, old: Kit) -> None:
        """Warn if the user's kit has outdated keys or a mistyped cluster id."""
        new = self.kit
        replaced = [name for name in KEYS if new.keys(name)[:1] != old.keys(name)[:1]]
        if replaced and not old.is_invitation:
            self.warnings.append(
                f"the kit of {old.written} is outdated: it lacks the present {' and '.join(replaced)}"
            )
        if old.cluster and new.cluster and old.cluster != new.cluster:
            self.warnings.append(
                f"the {old.atoll} fits, but has a typing error: its cluster must be {new.cluster}"
            )

    def _choose_kit_path(self, path: str | None, wants_new_file: bool) -> None:
        if wants_new_file:
            if path in self.facts.existing_files:
                raise Conflict(f"{path} exists, and no kit is overwritten; give another --kit")
            # `choose_path` avoids the paths of earlier kits, but the user has asked for this one.
            self.state.kits = [known for known in self.state.kits if known != path]
        self.work.kit = kit_rules.choose_path(path, self.facts, self.state.drill, self.state.kits)
        self.writes_kit = True

    def kit_advice(self, kit_by_path: Mapping[str, Kit | None], is_verified: bool) -> dict[str, KitAdvice]:
        """Return what the user should do with each kit, by path. That includes a kit that was given on standard input.

        `kit_by_path` has the kits on this machine. `is_verified` is true if the final test of storage and backups has
        passed.
        """
        new_path, is_drill, given_kit = self.work.kit, self.state.drill, self.facts.given_kit
        if new_path and given_kit and not given_kit.is_invitation and given_kit not in kit_by_path.values():
            kit_by_path = {**kit_by_path, messages.PASTED: given_kit}
        new = kit_by_path.get(new_path) if is_verified else None
        advice = {
            path: kit_rules.choose_advice(old, new, self.host, is_drill) for path, old in kit_by_path.items()
        }
        if new_path in kit_by_path:
            advice[new_path] = KitAdvice.NEW_OF_DRILL if is_drill else KitAdvice.NEW
        return advice

    # --- atoll.toml

    @property
    def changes(self) -> Options:
        """The edits to make in atoll.toml, by option. None removes an option.

        The disks remember most options, so an option can be in effect (`host.options`) without being configured in a
        file (`host.configured`). Such an option is normally left out of atoll.toml as long as its value stays the same.
        """
        host = self.host
        must_be_in_file = set(self._explicit_options)
        if self.task is not Task.UPDATE:  # or these would be lost when the last disk is replaced
            must_be_in_file |= {*SHARED, *(option for option, _ in SECRET_FILES.values())}
        current = host.options | {"data": list(map(str, host.configured_dirs))}
        for name in must_be_in_file - host.configured.keys():
            current.pop(name, None)
        changes = {
            name: value
            for name, value in self.options.items()
            if current.get(name) not in (value, [value])  # a single value may have been read as a list
        }
        removed = host.configured.keys() - self.options.keys()
        changes |= dict.fromkeys(removed)
        if set_by_environment := sorted(changes.keys() & host.variables.keys()):
            raise Invalid(
                f"{system.ETC}/environment sets --{set_by_environment[0]}; remove that line, and run this again"
            )
        return changes
