"""Applies the rules to the facts and the answers, which gives the options, keys and kit that the machine is to have.
No I/O."""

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
    """None: as it is, or the default."""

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
    """The constructor decides the task, and `decide` adds the answers. Backups and the kit follow once the cluster
    has answered. Each raises if a rule refuses."""

    def __init__(self, facts: Facts, state: SetupState) -> None:
        host, given, begun = facts.host, facts.given_kit, facts.unfinished_kit
        if not rules.state_applies(facts, state):
            begun, state = None, SetupState(kits=state.kits)
        if begun and state.work.kit not in state.kits:  # its run was killed just after writing it
            state.kits.append(state.work.kit)
        self.facts, self.host, self.state, self.warnings = facts, host, state, list[str]()
        is_own = given is not None and (given.atoll == INVITATION or rules.belongs_to(host, given))
        self.own_kit = begun or (given if is_own else None)
        """What has this cluster's keys."""
        self.base_kit = begun or given or Kit(KIT)
        self.is_repeated, self._was_ending = (
            self.work != PendingWork(),
            state.drill_phase is DrillPhase.ENDING,
        )
        self.work.task = self._unless_refused(rules.choose_task(host, state, given))
        if self.work.kit in state.kits and not self.own_kit:
            self._unless_refused(Refusal.UNFINISHED_KIT_MISSING)
        if self.task is Task.RESTORE and not self.is_repeated:
            state.source, state.drill, state.former = (
                self.base_kit.checksum,
                True,
                list(self.base_kit.machines.values()),
            )
        if (
            self.task is Task.REINSTALL
            and not self.is_repeated
            and rules.is_reinstalled_drill(host, self.base_kit)
        ):
            state.source, state.drill, state.inherits = (
                self.base_kit.checksum,
                True,
                next(iter(self.base_kit.backups), ""),
            )
        self.kit = deepcopy(self.base_kit)
        self.kit.atoll, self.kit.written, self.kit.cluster = KIT, facts.today, host.cluster
        self.options: Options = dict(host.options)
        self._stated = Options()
        """The options that atoll.toml must have, even if the disks remember them."""
        self.secret_files: dict[str, str] = {}
        """The secrets to write."""
        self.cluster: ClusterFacts | None = None
        """None until it has answered."""
        self.backup_choice: rules.BackupChoice | None = None
        """What --backup does."""
        self.writes_kit = False

    @property
    def work(self) -> PendingWork:
        return self.state.work

    @property
    def task(self) -> Task:
        return self.work.task

    def _unless_refused(self, decision: T | Refusal, place: str = "") -> T:
        if isinstance(decision, Refusal):
            raise messages.refusal_error(decision, self.facts, self.state, place)
        return decision

    def apply_answers(self, answers: Answers) -> None:
        state, work, self.answers = self.state, self.work, answers
        self._take_times()
        drill = self._unless_refused(rules.next_drill_phase(state.drill_phase, answers.drill, self.base_kit))
        state.drill, work.resumes = drill is DrillPhase.RUNNING, drill is DrillPhase.ENDING
        work.operator = (
            answers.operator or work.operator or (self.facts.user if self.task is Task.CREATE else "")
        )
        self.kit.secrets = self._unless_refused(
            rules.choose_keys(self.facts, work, self.own_kit or Kit(KIT), self.base_kit, answers.encrypt)
        )
        self._take_zone()
        self._take_options()
        self._take_address()
        self._take_answers()
        self._replace_unreadable()
        self._place_secrets()
        kept = sorted(self.options.keys() & {*SHARED, *PER_MACHINE})
        self.kit.options = {name: self.options[name] for name in kept}
        for name in NOT_IN_A_DRILL if state.drill else ():
            self.options.pop(name, None)
        self.secret_files = {
            name: text for name, text in self.secret_files.items() if SECRET_FILES[name][0] in self.options
        }
        work.tries_alerts |= (
            "alert" in self.secret_files or bool(answers.smtp) or options.SMTP_PASSWORD in self.secret_files
        )

    def _take_times(self) -> None:
        state, answers = self.state, self.answers
        if (answers.at or answers.target_at or answers.drill is not None) and not state.source:
            self._unless_refused(Refusal.NOT_RESTORED)
        times = answers.at or state.at, answers.target_at or state.target_at
        if times != (state.at, state.target_at) and (self.task is not Task.RESTORE or self.work.has_root_key):
            self._unless_refused(Refusal.OTHER_TIME_RESTORED)
        state.at, state.target_at = times

    # --- options

    def _take_zone(self) -> None:
        self._stated = self._unless_refused(rules.choose_zone(self.facts, self.task, self.answers.zone))
        if self.answers.zone:
            self.state.zone, self.host = self.answers.zone, replace(self.host, name=self.answers.zone)

    @property
    def changes_zone(self) -> bool:
        return bool(self.host.member_dir) and self.host.name != self.facts.host.name

    def check_zone(self) -> None:
        """Once the cluster has been asked."""
        zones = self.facts.host.name, self.host.name
        if self.changes_zone and (refusal := rules.check_rezoning(*zones, self.cluster)):
            self._unless_refused(refusal, " or ".join(zones))

    def _take_address(self) -> None:
        wanted = self.answers.advertise
        if wanted:
            self._listen_to_others()
        choice = rules.choose_address(self.facts, self.task, wanted, self.options.get("host", "0.0.0.0"))
        self._stated |= self._unless_refused(choice, wanted or self.options.get("advertise", ""))
        self.options |= self._stated
        if wanted and self.base_kit.atoll == INVITATION:  # the others may have new addresses, too
            self.options |= self._seeds()

    def _listen_to_others(self) -> None:
        if self.host.member_dir and is_loopback(self.options.get("host", "localhost")):
            self.options = options.overlay({"tls": "auto"}, self.options | {"host": "0.0.0.0"})

    def _take_options(self) -> None:
        """Those of the kit or the invitation, and their secrets."""
        host, base = self.host, self.base_kit
        self.options["data"] = list(map(str, host.disks))
        is_new = (
            self.task not in (Task.UPDATE, Task.REINSTALL) or self.state.drill_phase is not DrillPhase.NONE
        )
        offered = self._offered_options(is_new)
        offered = self._first_options(offered) | offered
        leads = base.atoll == INVITATION and self.task is Task.UPDATE
        self.options = (
            options.overlay(self.options, offered) if leads else options.overlay(offered, self.options)
        )
        for name in base.secrets.keys() - KEYS:
            is_lost = name in host.unreadable or (
                self.task is Task.REINSTALL and name == options.SMTP_PASSWORD
            )
            if leads or ((is_new or is_lost) and name not in host.secrets):
                self.kit.secrets[name] = base.secrets[name]
        if leads and "tls" in offered:
            self._drop_certificate()

    def _offered_options(self, is_new: bool) -> Options:
        base, offered = self.base_kit, Options()
        if self.task is Task.REINSTALL:  # what the disks remember is newer than a kit
            offered = {name: value for name, value in base.options.items() if name not in options.REMEMBERED}
            for name in sorted(offered.keys() - {*SHARED, *PER_MACHINE}):
                self.warnings.append(f"the kit's option {name} is unknown, and left out; is it mistyped?")
                del offered[name]
            for name in ("apply", "rows"):
                if name in offered and offered[name] not in self.facts.existing_files:
                    self.warnings.append(f"--{name} is left out, because {offered.pop(name)} is not here")
        elif is_new or base.atoll == INVITATION:
            offered = {name: value for name, value in base.options.items() if name in SHARED}
        if self.state.source and base is not self.own_kit:
            offered.pop(KEY_COMMAND, None)
            if (url := offered.pop("public-url", None)) and not (self.state.drill or self.answers.name):
                self.warnings.append(
                    f"the old cluster was at {url}; give that as --name if it leads here now"
                )
        return offered

    def _first_options(self, offered: Options) -> Options:
        """What a machine needs to create or find its cluster."""
        if self.task.creates_cluster:
            return {"host": "0.0.0.0", "code": "auto"} | ({} if offered.get("insecure") else {"tls": "auto"})
        return self._seeds() if self.task is not Task.UPDATE else {}

    @property
    def may_share_zone(self) -> bool:
        return self.host.name == self.state.zone

    def _seeds(self) -> Options:
        machines = self.base_kit.machines.items()
        places = (place for name, place in machines if name != self.host.name or self.may_share_zone)
        others = [place for place in places if place not in self.facts.own_addresses]
        return {"join": others} if others else {}

    def _take_answers(self) -> None:
        answers, kit = self.answers, self.kit
        kit.secrets |= answers.secrets
        if answers.identity and answers.identity not in kit.backup_keys:
            kit.backup_keys.append(answers.identity)
        if answers.smtp:
            self.options["smtp"] = answers.smtp
        if answers.name and "://" in answers.name:
            self.options["public-url"] = answers.name
        elif answers.name:
            self._listen_to_others()
            has_tls = self.options.get("tls") == "auto" or "tls-cert" in kit.secrets
            port = options.peer_config_fields(self.options).get("api_port", DEFAULT_PORT + 1)
            try:
                place = address_text(*parse_address(answers.name, port))
            except Invalid:
                raise Invalid(f"--name {answers.name!r}: give a name such as files.example.org") from None
            self.options["public-url"] = f"{'https' if has_tls else 'http'}://{place}"

    def _drop_certificate(self) -> None:
        self.kit.secrets = {name: text for name, text in self.kit.secrets.items() if name not in CERTIFICATE}

    def _replace_unreadable(self) -> None:
        for name in sorted(self.host.unreadable - self.kit.secrets.keys() - {CLUSTER}):
            flag = SECRET_FILES[name][0]
            if self.task is not Task.REINSTALL or name not in CERTIFICATE:
                raise Invalid(f"the service cannot read the file of its --{flag}; give --{flag} anew")
            if self.options.get("tls") != "auto":
                self.options = options.overlay(self.options, {"tls": "auto"})
                self.warnings.append("your certificate is gone, so Atoll uses its own; see --tls-cert")
                self._drop_certificate()

    def _place_secrets(self) -> None:
        host, texts, named = self.host, self.kit.secrets, {}
        for name, text in self.kit.secrets.items():
            is_as_it_was = text == host.secrets.get(name)
            is_in_place = self.task is Task.UPDATE or (name == MASTER and KEY_COMMAND in self.options)
            if name in SECRET_FILES and not (
                is_as_it_was and is_in_place and name not in self.answers.secrets
            ):
                self.secret_files[name] = text
        if MASTER in self.secret_files and KEY_COMMAND in self.options:
            self.warnings.append(
                f"--{KEY_COMMAND} does not give the master key here, so that goes into a file"
            )
        if self.secret_files.keys() & CERTIFICATE:
            self.secret_files |= {name: texts[name] for name in CERTIFICATE}
        for name in self.secret_files:
            named[SECRET_FILES[name][0]] = str(system.ETC / SECRET_FILES[name][1])
        if self.secret_files.get("alert") == "off":
            named["alert"] = self.secret_files.pop("alert")
            del self.kit.secrets["alert"]
        self.options = options.overlay(self.options, named)
        self._drop_certificate()  # it would soon expire in a kit

    # --- backups

    @property
    def existing_backups(self) -> set[str]:
        """The names of the backups that the cluster writes."""
        return set(self.cluster.backups) if self.cluster else set()

    @property
    def knows_backups(self) -> bool:
        return self.cluster is not None or self.task.creates_cluster

    def apply_cluster(self, cluster: ClusterFacts) -> None:
        """Make the kit's backups and machines those of the cluster."""
        kit, known = self.kit, {target.place: target for target in self.kit.backups.values()}
        self.cluster, kit.machines = cluster, dict(cluster.machines)
        if (
            self.state.drill and self.state.inherits in cluster.backups
        ):  # the kit is older than the drill's end
            self.state.drill, self.state.inherits = False, ""
        awaited = {self.work.backup, self.state.inherits}
        kit.backups = {name: target for name, target in kit.backups.items() if name in awaited}
        emptied = {self.work.backup: self.work.emptied} if self.work.emptied else {}
        for name, target in deepcopy({**emptied, **cluster.backups}).items():
            if not target.machine and target.place in known:
                target.credentials = known[target.place].credentials
            kit.backups[name] = target
        own = (target.place for target in cluster.backups.values() if target.machine == self.host.name)
        self.state.folders = sorted({*self.state.folders, *own})

    def apply_host(self, host: Host) -> None:
        """Continue with the machine as it is once its service runs."""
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
            (one for one in self.kit.backups.values() if one.to == place),
            KitTarget(place, local=is_local(place)),
        )
        return KitTarget(
            place, None, (known.credentials or {}) | (self.answers.credentials or {}), local=known.local
        )

    def apply_backup_option(self, found: PlaceStatus | BackupAtPlace = PlaceStatus.UNKNOWN) -> None:
        """Apply --backup and its credentials. `found` is what is at that place."""
        kit, work, answers, wanted = self.kit, self.work, self.answers, self.requested_backup
        if work.backup not in kit.backups:  # a run was killed before it wrote its kit
            work.backup = ""
        if not (wanted or answers.credentials):
            return
        if not self.knows_backups:
            self._unless_refused(Refusal.CLUSTER_NOT_ANSWERING)
        if wanted:
            choice = rules.choose_backup(wanted, found, self.state, kit.backups, self.existing_backups)
            self.backup_choice = self._unless_refused(choice, wanted.place)
            change, name = self.backup_choice
            self._change_backup(change, name, wanted)
        else:
            _, name = self._unless_refused(rules.choose_store(kit.backups))
        if self.task is Task.RESTORE:
            work.backup = name
        target = kit.backups[name]
        if answers.credentials:
            target.credentials = (target.credentials or {}) | answers.credentials
            if name in self.existing_backups and not work.emptied:
                self.warnings.append(
                    f"only the kit gets these credentials; for the cluster, see `atoll backup add {name}`"
                )

    def _change_backup(self, change: BackupChange, name: str, wanted: KitTarget) -> None:
        kit, work = self.kit, self.work
        if change is BackupChange.ADD:
            private, public = self.facts.fresh_backup_key
            kit.backup_keys.append(private)
            kit.backups[name] = KitTarget("", public)
            work.backup, work.emptied, work.keep_s = name, None, None
        if change in (BackupChange.ADD, BackupChange.MOVE):
            target = kit.backups[name]
            target.to, target.local, target.credentials = wanted.to, wanted.local, None
        if change is BackupChange.MOVE and name == work.backup:
            work.emptied = None
        if change is BackupChange.RESTART and self.cluster:
            work.backup, work.emptied, work.keep_s = (
                name,
                self.cluster.backups[name],
                self.cluster.keep_s[name],
            )
            self.warnings.append(
                f"{wanted.place} is empty, so the backup {name} begins anew there, without its earlier states. If its"
                " old disk still exists, the kit reads it, but it gets no more changes"
            )

    def restore_only(self, name: str) -> None:
        kit, state, chosen = self.kit, self.state, self.kit.backups[name]
        state.unread = sorted({*state.unread, *(one.place for one in kit.backups.values())} - {chosen.place})
        if state.unread:
            self.warnings.append(
                f"the backup at {', '.join(state.unread)} is neither restored nor continued; --backup chooses it"
            )
        # --backup may name a stale copy, so the kit's own place is remembered, too.
        state.unread = sorted({one.place for one in self.old_backups} - {chosen.place})
        self.work.backup, kit.backups = name, {name: chosen}

    def takeover_check(self) -> TakeoverCheck:
        state, existing = self.state, self.existing_backups if self.cluster else None
        return self._unless_refused(rules.choose_takeover_check(state, self.kit, existing, self._was_ending))

    @property
    def old_backups(self) -> list[KitTarget]:
        """All known places of the old cluster's backups. The kit of a drill names only the one that was restored."""
        kits = filter(None, (self.facts.given_kit, self.base_kit))
        named = {target.place: target for kit in kits for target in kit.backups.values()}
        return [*named.values(), *(KitTarget(place) for place in self.state.unread if place not in named)]

    @property
    def may_have_unnamed_backups(self) -> bool:
        """Whether all that is known of the old cluster comes from the kit of a drill."""
        return self.base_kit.drill and (self.state.source == self.base_kit.checksum or not self.state.former)

    def skip_takeover(self) -> None:
        del self.kit.backups[self.state.inherits]
        self.state.inherits = ""

    def assign_folders(self) -> list[Path]:
        """Those that this machine begins to write. A drill must not get at the backup that it reads."""
        work, state = self.work, self.state
        names = set[str]() if state.drill and self.task is Task.RESTORE else {work.backup}
        names |= set() if state.drill else {state.inherits}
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
        kit, state, base, gap = self.kit, self.state, self.base_kit, self.missing_secret
        kit.earlier_keys, kit.drill = kit_rules.earlier_keys(kit, base), state.drill
        if gap == MissingSecret(SecretKind.MASTER_KEY) and self.task is not Task.UPDATE:
            self._unless_refused(Refusal.MASTER_KEY_OUTDATED)
        replaced = [name for name in KEYS if kit.keys(name)[:1] != base.keys(name)[:1]]
        if self.own_kit and base.atoll == KIT and replaced:
            self.warnings.append(
                f"the kit of {base.written} is outdated: it lacks the present {' and '.join(replaced)}"
            )
        if self.own_kit and base.cluster not in ("", kit.cluster) and kit.cluster:
            self.warnings.append(
                f"the {base.atoll} fits, but has a typing error: its cluster must be {kit.cluster}"
            )
        path = str(self.answers.kit) if self.answers.kit else None
        request = kit_rules.make_request(
            path, bool(self.answers.identity), self.is_repeated, self.facts, state
        )
        match kit_rules.choose_action(kit, self.own_kit, state, request, gap):
            case KitAction.NONE:
                state.edition = kit.edition
            case KitAction.POSTPONE:
                self.warnings.append("unless you have a newer kit, run this once more to renew it")
                state.edition = base.edition
            case KitAction.ASK_FOR_OLD_KIT:
                self.warnings.append(
                    f"keys or backups have changed since the last setup here; {RENEW_ADVICE}"
                )
            case KitAction.REFUSE_INCOMPLETE if gap:
                raise Invalid(f"the recovery kit {messages.missing_secret_text(gap, kit)}")
            case KitAction.SKIP_INCOMPLETE if gap:
                self.warnings.append(
                    f"no recovery kit is written, as it {messages.missing_secret_text(gap, kit)}"
                )
            case KitAction.WRITE:
                self._name_kit(path, request.is_asked)

    def _name_kit(self, path: str | None, is_asked: bool) -> None:
        if is_asked and path in self.facts.existing_files:
            raise Conflict(f"{path} exists, and no kit is overwritten; give another --kit")
        self.state.kits = [name for name in self.state.kits if not (is_asked and name == path)]
        self.work.kit = kit_rules.choose_path(path, self.facts, self.state.drill, self.state.kits)
        self.writes_kit = True

    def kit_advice(self, here: Mapping[str, Kit | None], is_proven: bool) -> dict[str, KitAdvice]:
        """What the owner is to do with the kits that are `here`, and with one that was pasted."""
        written, drill, given = self.work.kit, self.state.drill, self.facts.given_kit
        if written and given and given.atoll == KIT and given not in here.values():
            here = {**here, messages.PASTED: given}
        new = here.get(written) if is_proven else None
        fates = {path: kit_rules.choose_advice(old, new, self.host, drill) for path, old in here.items()}
        return fates | (
            {written: KitAdvice.NEW_OF_DRILL if drill else KitAdvice.NEW} if written in here else {}
        )

    # --- the files

    @property
    def changes(self) -> Options:
        """Of atoll.toml. What only the disks remember stays with them."""
        host = self.host
        unwritten = self._stated.keys() - host.configured.keys()
        had = host.options | {"data": list(map(str, host.configured_dirs))} | dict.fromkeys(unwritten)
        if self.task is not Task.UPDATE:  # an empty disk in the place of the last one remembers nothing
            named = {*SHARED, *(option for option, _ in SECRET_FILES.values())}
            had = {name: value for name, value in had.items() if name in host.configured or name not in named}
        changes = {
            name: value for name, value in self.options.items() if had.get(name) not in (value, [value])
        }
        changes |= dict.fromkeys(host.configured.keys() - self.options.keys())
        if fixed := sorted(changes.keys() & host.variables.keys()):
            raise Invalid(f"{system.ETC}/environment sets --{fixed[0]}; remove that line, and run this again")
        return changes
