"""Computes what `atoll setup` should make of this machine: its options, secret files, backups and recovery kit.

The plan does no I/O. It applies the decisions of `rules` and `kit_rules` to the observed facts and the user's answers,
and `run` carries out the result.

A *kit* is a text file with a cluster's keys, options and backups: a recovery kit, or an invitation for a further
machine. A *drill* is a restored cluster that only reads the old cluster's backup, until it *takes over* writing it. A
backup's *place* is its folder or S3 URL.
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
    INVITATION,
    KEYS,
    KIT,
    MASTER,
    RENEW_ADVICE,
    Kit,
    KitTarget,
)
from tools.cli.setup.kit_rules import KitAction, KitAdvice, MissingSecret, SecretKind
from tools.cli.setup.options import KEY_COMMAND, NOT_IN_A_DRILL, PER_MACHINE, SECRET_FILES, SHARED, Options
from tools.cli.setup.rules import BackupChange, Refusal, TakeoverCheck
from tools.cli.setup.state import DrillPhase, PendingWork, SetupState, Task
from tools.restoring.command import is_local

T = TypeVar("T")


@dataclass(slots=True)
class Answers:
    """The user's choices, from flags and questions. None keeps the current value, or selects the default."""

    secrets: dict[str, str]
    name: str | None = None
    advertise: str | None = None
    zone: str | None = None
    encrypt: bool | None = None
    backup: str | None = None
    credentials: dict[str, str] | None = None
    identity: str | None = None
    smtp: str | None = None
    operator: str | None = None
    kit: Path | None = None
    drill: bool | None = None
    at: datetime | None = None
    target_at: datetime | None = None


class SetupPlan:
    """The desired state of the machine, built up in stages. Any stage raises if a rule refuses.

    The constructor chooses the task. `apply_answers` computes the options and secrets. `apply_cluster` adds what the
    running cluster reports, `apply_backup_option` handles --backup, and `decide_kit` comes last. The stages also update
    `state`, which the caller saves.
    """

    def __init__(self, facts: Facts, state: SetupState) -> None:
        host, given_kit, unfinished_kit = facts.host, facts.given_kit, facts.unfinished_kit
        if not rules.state_applies(facts, state):
            unfinished_kit, state = None, SetupState(kits=state.kits)
        if unfinished_kit and state.work.kit not in state.kits:  # the run was killed just after writing it
            state.kits.append(state.work.kit)
        self.facts, self.host, self.state, self.warnings = facts, host, state, list[str]()
        is_own = given_kit and (given_kit.atoll == INVITATION or rules.belongs_to(host, given_kit))
        self.own_kit = unfinished_kit or (given_kit if is_own else None)
        """The kit that has this cluster's keys, if the run has one."""
        self.base_kit = unfinished_kit or given_kit or Kit(KIT)
        """The kit that the plan starts from. In a restore it can be the old cluster's. It is empty if there is none."""
        self.is_repeated = self.work != PendingWork()
        """Whether this run continues an interrupted one."""
        self._was_ending = state.drill_phase is DrillPhase.ENDING
        self.work.task = self._raise_if_refused(rules.choose_task(host, state, given_kit))
        if self.work.kit in state.kits and not self.own_kit:
            self._raise_if_refused(Refusal.UNFINISHED_KIT_MISSING)
        if not self.is_repeated:
            self._record_drill()
        self.kit = deepcopy(self.base_kit)
        """The kit that describes the machine after this run. It is written only if `writes_kit` is set."""
        self.kit.atoll, self.kit.written, self.kit.cluster = KIT, facts.today, host.cluster
        self.options: Options = dict(host.options)
        self._explicit_options = Options()
        """The options that must be written to atoll.toml even if the disks have stored the same values."""
        self.secret_files: dict[str, str] = {}
        """The secrets to write to /etc/atoll, by name."""
        self.cluster: ClusterFacts | None = None
        """None until it has answered."""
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
        state, kit = self.state, self.base_kit
        if self.task is Task.RESTORE:
            state.source, state.drill = kit.checksum, True
            state.former = list(kit.machines.values())
        elif self.task is Task.REINSTALL and rules.is_reinstalled_drill(self.host, kit):
            state.source, state.drill = kit.checksum, True
            state.inherits = next(iter(kit.backups), "")  # the backup that is still to be taken over

    def apply_answers(self, answers: Answers) -> None:
        state, work, self.answers = self.state, self.work, answers
        self._apply_restore_times()
        phase = self._raise_if_refused(
            rules.next_drill_phase(state.drill_phase, answers.drill, self.base_kit)
        )
        state.drill, work.resumes = phase is DrillPhase.RUNNING, phase is DrillPhase.ENDING
        work.operator = (
            answers.operator or work.operator or (self.facts.user if self.task is Task.CREATE else "")
        )
        self.kit.secrets = self._raise_if_refused(
            rules.choose_keys(self.facts, work, self.own_kit or Kit(KIT), self.base_kit, answers.encrypt)
        )
        self._apply_zone()
        self._apply_kit_options()
        self._apply_address()
        self._apply_flags()
        self._replace_unreadable()
        self._plan_secret_files()
        # The kit gets the options before a drill drops some, so that ending the drill can restore them.
        kit_option_names = sorted(self.options.keys() & {*SHARED, *PER_MACHINE})
        self.kit.options = {name: self.options[name] for name in kit_option_names}
        if state.drill:
            for name in NOT_IN_A_DRILL:
                self.options.pop(name, None)
        self.secret_files = {
            name: text for name, text in self.secret_files.items() if SECRET_FILES[name][0] in self.options
        }
        work.tries_alerts |= (
            "alert" in self.secret_files or bool(answers.smtp) or options.SMTP_PASSWORD in self.secret_files
        )

    def _apply_restore_times(self) -> None:
        """Record --at and --target-at. They cannot change once the new cluster exists."""
        state, answers = self.state, self.answers
        if (answers.at or answers.target_at or answers.drill is not None) and not state.source:
            self._raise_if_refused(Refusal.NOT_RESTORED)
        times = answers.at or state.at, answers.target_at or state.target_at
        if times != (state.at, state.target_at) and (self.task is not Task.RESTORE or self.work.has_root_key):
            self._raise_if_refused(Refusal.OTHER_TIME_RESTORED)
        state.at, state.target_at = times

    # --- options

    def _apply_zone(self) -> None:
        self._explicit_options = self._raise_if_refused(
            rules.choose_zone(self.facts, self.task, self.answers.zone)
        )
        if self.answers.zone:
            self.state.zone, self.host = self.answers.zone, replace(self.host, name=self.answers.zone)

    @property
    def changes_zone(self) -> bool:
        return bool(self.host.member_dir) and self.host.name != self.facts.host.name

    def check_zone(self) -> None:
        """Refuse an unsafe change of zone. Call this after `apply_cluster`, if the cluster answers."""
        zones = self.facts.host.name, self.host.name
        if self.changes_zone and (refusal := rules.check_rezoning(*zones, self.cluster)):
            self._raise_if_refused(refusal, " or ".join(zones))

    def _apply_address(self) -> None:
        requested = self.answers.advertise
        if requested:
            self._listen_on_all_addresses()
        choice = rules.choose_address(self.facts, self.task, requested, self.options.get("host", "0.0.0.0"))
        self._explicit_options |= self._raise_if_refused(
            choice, requested or self.options.get("advertise", "")
        )
        self.options |= self._explicit_options
        if requested and self.base_kit.atoll == INVITATION:  # the other machines may have new addresses too
            self.options |= self._join_option()

    def _listen_on_all_addresses(self) -> None:
        """If an existing cluster listens only on loopback, open it to the network, with TLS."""
        if self.host.member_dir and is_loopback(self.options.get("host", "localhost")):
            self.options = options.overlay({"tls": "auto"}, self.options | {"host": "0.0.0.0"})

    def _apply_kit_options(self) -> None:
        """Merge in the kit's options, and its secrets other than the keys."""
        host, base_kit = self.host, self.base_kit
        self.options["data"] = list(map(str, host.disks))
        adopts_kit_settings = (
            self.task not in (Task.UPDATE, Task.REINSTALL) or self.state.drill_phase is not DrillPhase.NONE
        )
        from_kit = self._options_from_kit(adopts_kit_settings)
        from_kit = self._bootstrap_options(from_kit) | from_kit
        # The machine's own settings normally win. An invitation given to an existing member is meant to update them.
        kit_overrides = base_kit.atoll == INVITATION and self.task is Task.UPDATE
        if kit_overrides:
            self.options = options.overlay(self.options, from_kit)
        else:
            self.options = options.overlay(from_kit, self.options)
        for name in base_kit.secrets.keys() - KEYS:
            is_lost = name in host.unreadable or (
                self.task is Task.REINSTALL and name == options.SMTP_PASSWORD
            )
            if kit_overrides or ((adopts_kit_settings or is_lost) and name not in host.secrets):
                self.kit.secrets[name] = base_kit.secrets[name]
        if kit_overrides and "tls" in from_kit:
            self._drop_certificate()

    def _options_from_kit(self, adopts_kit_settings: bool) -> Options:
        base_kit, from_kit = self.base_kit, Options()
        if self.task is Task.REINSTALL:  # the options stored on the disks are newer than the kit's
            from_kit = {
                name: value for name, value in base_kit.options.items() if name not in options.REMEMBERED
            }
            for name in sorted(from_kit.keys() - {*SHARED, *PER_MACHINE}):
                self.warnings.append(f"the kit's option {name} is unknown, and left out; is it mistyped?")
                del from_kit[name]
            for name in ("apply", "rows"):
                if name in from_kit and from_kit[name] not in self.facts.existing_files:
                    self.warnings.append(f"--{name} is left out, because {from_kit.pop(name)} is not here")
        elif adopts_kit_settings or base_kit.atoll == INVITATION:
            from_kit = {name: value for name, value in base_kit.options.items() if name in SHARED}
        # A restored cluster has its own master key, and may have another URL than the old one.
        if self.state.source and base_kit is not self.own_kit:
            from_kit.pop(KEY_COMMAND, None)
            if (url := from_kit.pop("public-url", None)) and not (self.state.drill or self.answers.name):
                self.warnings.append(
                    f"the old cluster was at {url}; give that as --name if it leads here now"
                )
        return from_kit

    def _bootstrap_options(self, from_kit: Options) -> Options:
        """The options that a machine needs to create its cluster, or to find it."""
        if self.task.creates_cluster:
            return {"host": "0.0.0.0", "code": "auto"} | ({} if from_kit.get("insecure") else {"tls": "auto"})
        return self._join_option() if self.task is not Task.UPDATE else {}

    @property
    def may_share_zone(self) -> bool:
        """Whether the zone was chosen with --zone. Other machines may then be in the same zone."""
        return self.host.name == self.state.zone

    def _join_option(self) -> Options:
        """The option `join`, with the addresses of the kit's other machines."""
        machines = self.base_kit.machines.items()
        addresses = (address for name, address in machines if name != self.host.name or self.may_share_zone)
        others = [address for address in addresses if address not in self.facts.own_addresses]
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
        """Refuse if a secret is unreadable and nothing replaces it. Only a certificate lost in a reinstallation has a
        fallback."""
        for name in sorted(self.host.unreadable - self.kit.secrets.keys() - {CLUSTER}):
            flag = SECRET_FILES[name][0]
            if self.task is not Task.REINSTALL or name not in CERTIFICATE:
                raise Invalid(f"the service cannot read the file of its --{flag}; give --{flag} anew")
            if self.options.get("tls") != "auto":
                self.options = options.overlay(self.options, {"tls": "auto"})
                self.warnings.append("your certificate is gone, so Atoll uses its own; see --tls-cert")
                self._drop_certificate()

    def _plan_secret_files(self) -> None:
        """Decide which secrets must be written to files, and point their options to those files."""
        host, secrets, file_options = self.host, self.kit.secrets, {}
        for name, text in self.kit.secrets.items():
            is_unchanged = text == host.secrets.get(name)
            is_in_place = self.task is Task.UPDATE or (name == MASTER and KEY_COMMAND in self.options)
            can_stay = is_unchanged and is_in_place and name not in self.answers.secrets
            if name in SECRET_FILES and not can_stay:
                self.secret_files[name] = text
        if MASTER in self.secret_files and KEY_COMMAND in self.options:
            self.warnings.append(
                f"--{KEY_COMMAND} does not give the master key here, so that goes into a file"
            )
        if self.secret_files.keys() & CERTIFICATE:
            self.secret_files |= {name: secrets[name] for name in CERTIFICATE}
        for name in self.secret_files:
            option, file_name = SECRET_FILES[name]
            file_options[option] = str(system.ETC / file_name)
        if self.secret_files.get("alert") == "off":
            file_options["alert"] = self.secret_files.pop("alert")
            del self.kit.secrets["alert"]
        self.options = options.overlay(self.options, file_options)
        self._drop_certificate()  # a kit does not keep it, because it would soon expire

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
        kit, by_place = self.kit, {target.place: target for target in self.kit.backups.values()}
        self.cluster, kit.machines = cluster, dict(cluster.machines)
        if self.state.drill and self.state.inherits in cluster.backups:
            # The cluster already writes the restored backup, so the drill ended after its kit was written.
            self.state.drill, self.state.inherits = False, ""
        # Keep the backups that are still to be added or taken over. The cluster reports no credentials, so those come
        # from the kit.
        pending_names = {self.work.backup, self.state.inherits}
        kit.backups = {name: target for name, target in kit.backups.items() if name in pending_names}
        emptied = {self.work.backup: self.work.emptied} if self.work.emptied else {}
        for name, target in deepcopy({**emptied, **cluster.backups}).items():
            if not target.machine and target.place in by_place:
                target.credentials = by_place[target.place].credentials
            kit.backups[name] = target
        own_folders = (
            target.place for target in cluster.backups.values() if target.machine == self.host.name
        )
        self.state.folders = sorted({*self.state.folders, *own_folders})

    def apply_host(self, host: Host) -> None:
        """Update the plan with a new snapshot of the machine, taken after its service has started."""
        self.host, self.options = host, host.options | {"data": self.options["data"]}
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
        return KitTarget(
            place, None, (known.credentials or {}) | (self.answers.credentials or {}), local=known.local
        )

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
        else:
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
            kit.backups[name] = KitTarget("", public)
            work.backup, work.emptied, work.keep_s = name, None, None
        if change in (BackupChange.ADD, BackupChange.MOVE):
            target = kit.backups[name]
            target.to, target.local, target.credentials = requested.to, requested.local, None
        if change is BackupChange.MOVE and name == work.backup:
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
        """Choose the backup to restore, and drop the others from the new kit. Their places are kept in
        `state.unread`."""
        kit, state, chosen = self.kit, self.state, self.kit.backups[name]
        state.unread = sorted(
            {*state.unread, *(target.place for target in kit.backups.values())} - {chosen.place}
        )
        if state.unread:
            self.warnings.append(
                f"the backup at {', '.join(state.unread)} is neither restored nor continued; --backup chooses it"
            )
        # --backup may name a stale copy, so also remember the place that the original kit has for this backup.
        state.unread = sorted({target.place for target in self.old_backups} - {chosen.place})
        self.work.backup, kit.backups = name, {name: chosen}

    def takeover_check(self) -> TakeoverCheck:
        state, existing = self.state, self.existing_backups if self.cluster else None
        return self._raise_if_refused(
            rules.choose_takeover_check(state, self.kit, existing, self._was_ending)
        )

    @property
    def old_backups(self) -> list[KitTarget]:
        """All known backups of the old cluster. A drill's kit names only the restored one, so the saved state adds the
        others."""
        kits = filter(None, (self.facts.given_kit, self.base_kit))
        by_place = {target.place: target for kit in kits for target in kit.backups.values()}
        return [
            *by_place.values(),
            *(KitTarget(place) for place in self.state.unread if place not in by_place),
        ]

    @property
    def may_have_unnamed_backups(self) -> bool:
        """Whether the old cluster may have had more backups, because all that we know of it comes from a drill's
        kit."""
        return self.base_kit.drill and (self.state.source == self.base_kit.checksum or not self.state.former)

    def skip_takeover(self) -> None:
        del self.kit.backups[self.state.inherits]
        self.state.inherits = ""

    def assign_folders(self) -> list[Path]:
        """Assign the backup folders that are added or taken over to this machine, and return them.

        The service gets write access to these folders, so a drill is not assigned the backup that it reads.
        """
        work, state = self.work, self.state
        if not state.drill:
            names = {work.backup, state.inherits}
        elif self.task is Task.RESTORE:
            names = set()
        else:
            names = {work.backup}
        targets = [
            target for name, target in self.kit.backups.items() if name in names and target.place[0] == "/"
        ]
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
        kit, state, base_kit, missing = self.kit, self.state, self.base_kit, self.missing_secret
        kit.earlier_keys, kit.drill = kit_rules.earlier_keys(kit, base_kit), state.drill
        if missing == MissingSecret(SecretKind.MASTER_KEY) and self.task is not Task.UPDATE:
            self._raise_if_refused(Refusal.MASTER_KEY_OUTDATED)
        if self.own_kit:
            self._warn_of_flaws(base_kit)
        path = str(self.answers.kit) if self.answers.kit else None
        request = kit_rules.make_request(
            path, bool(self.answers.identity), self.is_repeated, self.facts, state
        )
        match kit_rules.choose_action(kit, self.own_kit, state, request, missing):
            case KitAction.NONE:
                state.edition = kit.edition
            case KitAction.POSTPONE:
                self.warnings.append("unless you have a newer kit, run this once more to renew it")
                state.edition = base_kit.edition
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
                self._choose_kit_path(path, request.is_asked)

    def _warn_of_flaws(self, old: Kit) -> None:
        """Warn if the user's kit has outdated keys or a mistyped cluster id."""
        new = self.kit
        replaced = [name for name in KEYS if new.keys(name)[:1] != old.keys(name)[:1]]
        if old.atoll == KIT and replaced:
            self.warnings.append(
                f"the kit of {old.written} is outdated: it lacks the present {' and '.join(replaced)}"
            )
        if old.cluster and new.cluster and old.cluster != new.cluster:
            self.warnings.append(
                f"the {old.atoll} fits, but has a typing error: its cluster must be {new.cluster}"
            )

    def _choose_kit_path(self, path: str | None, is_asked: bool) -> None:
        if is_asked and path in self.facts.existing_files:
            raise Conflict(f"{path} exists, and no kit is overwritten; give another --kit")
        self.state.kits = [name for name in self.state.kits if not (is_asked and name == path)]
        self.work.kit = kit_rules.choose_path(path, self.facts, self.state.drill, self.state.kits)
        self.writes_kit = True

    def kit_advice(self, kit_by_path: Mapping[str, Kit | None], is_verified: bool) -> dict[str, KitAdvice]:
        """Return what the user should do with each kit, by path. That includes a kit that was given on standard input.

        `kit_by_path` has the kits on this machine. `is_verified` is true if the final test of storage and backups has
        passed.
        """
        new_path, is_drill, given_kit = self.work.kit, self.state.drill, self.facts.given_kit
        if new_path and given_kit and given_kit.atoll == KIT and given_kit not in kit_by_path.values():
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
        """The edits to make in atoll.toml; None removes an option. A running machine's options that only its disks
        store are not copied into the file."""
        host = self.host
        not_in_file = self._explicit_options.keys() - host.configured.keys()
        current = host.options | {"data": list(map(str, host.configured_dirs))} | dict.fromkeys(not_in_file)
        if self.task is not Task.UPDATE:
            # Write these even if the disks store them, or they would be lost when the last disk is replaced.
            essential = {*SHARED, *(option for option, _ in SECRET_FILES.values())}
            current = {
                name: value
                for name, value in current.items()
                if name in host.configured or name not in essential
            }
        changes = {
            name: value for name, value in self.options.items() if current.get(name) not in (value, [value])
        }
        changes |= dict.fromkeys(host.configured.keys() - self.options.keys())
        if set_by_environment := sorted(changes.keys() & host.variables.keys()):
            raise Invalid(
                f"{system.ETC}/environment sets --{set_by_environment[0]}; remove that line, and run this again"
            )
        return changes
