"""What the machine is to have, from what it has, a kit or an invitation, and the answers. Changes nothing."""

from __future__ import annotations

import itertools
import os
import secrets
from collections.abc import Collection
from copy import deepcopy
from dataclasses import dataclass
from datetime import date, datetime
from pathlib import Path

import pyrage

from peer.backup.target.store import Address
from peer.base.addresses import address_text, is_loopback
from peer.base.rootkey import new_root_key
from peer.base.textfile import read_text
from peer.errors import Conflict, Invalid
from peer.machine.whereabouts import source_towards
from peer.objects.encryption.masters import fingerprint_of
from peer.runtime.settings import DEFAULT_PORT, parse_address
from tools.cli.setup import kit as kits
from tools.cli.setup import options, system
from tools.cli.setup.host import Host, machines_of
from tools.cli.setup.kit import CERTIFICATE, CLUSTER, INVITATION, KEYS, KIT, MASTER, ROOT, Kit, Target
from tools.cli.setup.options import FILES, KEY_COMMAND, OF_ONE_MACHINE, SHARED, Options
from tools.cli.setup.state import State, Task, Work
from tools.clikit.local_peer import local_client
from tools.restoring.command import is_local

NOT_IN_A_DRILL = ("alert", "smtp", "smtp-password-file", "code-hook", "registration")
INVITE = "ssh root@{} atoll setup --invite | sudo atoll setup DISK... --from -"
_PUT_ASIDE = "systemctl stop atoll; mv /etc/atoll /etc/atoll.old; mv /var/lib/atoll /var/lib/atoll.old"
_START_ANEW = f"If all its disks are lost for good, put its files aside first: {_PUT_ASIDE}"


@dataclass(slots=True)
class Answers:
    """None: as it is, or the default."""

    secrets: dict[str, str]
    name: str | None = None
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


class Plan:
    """The constructor decides the task. `decide` adds the answers."""

    def __init__(self, host: Host, state: State, given: Kit | None) -> None:
        self.host, self.state, self.warnings = host, state, list[str]()
        begun = kits.read(state.work.kit) if os.path.isfile(state.work.kit) else None
        uses_keys = host.disk or CLUSTER in host.secrets
        goes_on = begun and (given is None or given.check in (state.source, begun.check))
        if not (uses_keys or goes_on):
            begun, self.state = None, State(kits=state.kits)
        is_own_kit = given is not None and host.belongs_to(given)
        self.own = begun or (given if is_own_kit or (given and given.atoll == INVITATION) else None)
        """What has this cluster's keys."""
        self.base = begun or given or Kit(KIT)
        self.is_repeated = self.work != Work()
        if given and not is_own_kit and given.check != self.state.source:
            self._refuse_other_cluster(given)
        self.work.task = self.work.task or self._task(given)
        if self.work.kit in self.state.kits and not self.own:
            raise Invalid(
                f"the last setup is unfinished, and needs its kit, {self.work.kit}; give it as --from."
                f" If it is lost, remove {system.ETC}/setup.json, and a backup that was added with it"
            )
        if self.task == "restore" and not self.is_repeated:
            self.state.source, self.state.drill = self.base.check, True
            self.state.former = list(self.base.machines.values())
        self.kit = deepcopy(self.base)
        self.kit.atoll, self.kit.written, self.kit.cluster = KIT, str(date.today()), host.cluster
        self.kit.secrets = dict(host.secrets)
        self.options: Options = dict(host.options)
        self.files: dict[str, str] = {}
        """The secrets to write."""
        self.writes_kit = self._lacks_master = False

    @property
    def work(self) -> Work:
        return self.state.work

    @property
    def task(self) -> Task:
        return self.work.task

    @property
    def founds(self) -> bool:
        return self.task in ("found", "restore")

    def _refuse_other_cluster(self, given: Kit) -> None:
        if self.host.disk:
            raise Conflict(
                f"{self.host.disk} belongs to another cluster than this {given.atoll};"
                " give that cluster's, or use empty disks"
            )
        if self.host.secrets.keys() & KEYS:
            raise Conflict(f"{system.ETC} has the keys of another cluster. {_START_ANEW}")

    def _task(self, given: Kit | None) -> Task:
        host = self.host
        if not host.seen:
            raise Invalid("give a directory on each disk, as in: sudo atoll setup /mnt/disk1 /mnt/disk2")
        if host.disk:
            return "" if host.is_installed else "revive"
        if given and given.atoll == INVITATION:
            return "join"
        if host.has_served or "join" in host.written or (given and CLUSTER in host.secrets):
            raise Conflict(
                "this machine belongs to a cluster, but none of its disks is there. Mount them, or join with new"
                f" ones: {INVITE.format('OTHER-MACHINE')}\n{_START_ANEW}"
            )
        return "restore" if given else "found"

    def decide(self, answers: Answers) -> None:
        state, work, self.answers = self.state, self.work, answers
        self._take_restore()
        work.operator = (
            answers.operator or work.operator or (default_operator() if self.task == "found" else "")
        )
        self._take_keys()
        self._take_options()
        self._take_answers()
        self._place_secrets()
        kept = sorted(self.options.keys() & {*SHARED, *OF_ONE_MACHINE})
        self.kit.options = {name: self.options[name] for name in kept}
        for name in NOT_IN_A_DRILL if state.drill else ():
            self.options.pop(name, None)
        self.files = {name: text for name, text in self.files.items() if FILES[name][0] in self.options}
        work.tries_alerts |= (
            "alert" in self.files or bool(answers.smtp) or options.SMTP_PASSWORD in self.files
        )

    def _take_restore(self) -> None:
        state, answers = self.state, self.answers
        if (answers.at or answers.target_at or answers.drill is not None) and not state.source:
            raise Invalid(
                "--at, --target-at and --drill need a kit and empty disks; see `atoll backup restore`"
            )
        times = answers.at or state.at, answers.target_at or state.target_at
        if times != (state.at, state.target_at) and (self.task != "restore" or self.work.has_root_key):
            raise Conflict(
                f"the state of {state.at or state.target_at or 'the newest time'} is restored here; leave the time out."
                f" For another one, begin again with empty disks, after: {_PUT_ASIDE}"
            )
        state.at, state.target_at = times
        if answers.drill and not state.drill:
            raise Conflict(
                f"this was begun with --no-drill. For a drill, use empty disks, after: {_PUT_ASIDE}"
            )
        if state.drill and answers.drill is False:
            if not self.base.secrets:
                raise Invalid("to end the drill, also give its kit as --from")
            state.drill, self.work.resumes = False, True

    def _take_keys(self) -> None:
        """SETUP-2"""
        keys, own, encrypt = self.kit.secrets, self.own or Kit(KIT), self.answers.encrypt
        is_named = KEY_COMMAND in self.options or os.path.lexists(self.options.get(FILES[MASTER][0], ""))
        is_there = (is_named and not self.task) or (system.ETC / FILES[MASTER][1]).exists()
        if MASTER in self.host.unreadable and is_there:
            raise Invalid(
                "the master key's file is unreadable or malformed, or its command fails; mend that first"
            )
        if self.task or MASTER in self.host.unreadable or own.atoll == INVITATION:
            retired = (
                own.earlier_keys if self.task == "revive" else []
            )  # as from an outdated kit, just before
            have = [key for key in self.kit.keys(MASTER) if f"{MASTER}={key}" not in retired]
            more = [key for key in own.keys(MASTER) if key not in have]
            keys[MASTER] = "\n".join(more + have if self.task else have + more)
        if (
            CLUSTER not in keys or f"{CLUSTER}={keys[CLUSTER]}" in own.earlier_keys
        ):  # replaced while it was away
            keys[CLUSTER] = "\n".join(own.keys(CLUSTER) + self.kit.keys(CLUSTER)) or secrets.token_hex(32)
        if self.founds and not self.work.has_root_key:
            keys[ROOT] = own.secrets.get(ROOT) or ":".join(new_root_key())
        may_choose = self.task == "restore" or (self.founds and not self.host.disk)
        if may_choose and not keys[MASTER] and (self.encrypts_by_default if encrypt is None else encrypt):
            keys[MASTER] = secrets.token_hex(32)
        self.kit.secrets = keys = {name: text for name, text in keys.items() if text}
        if MASTER in self.host.unreadable and MASTER not in keys:
            raise Invalid("the master key is missing; give the recovery kit or an invitation as --from")
        if encrypt not in (None, MASTER in keys):
            raise Invalid('setup chooses encryption only once; see "Encryption at rest" in docs/security.md')

    @property
    def encrypts_by_default(self) -> bool:
        return MASTER in self.base.secrets or not self.base.secrets

    def _take_options(self) -> None:
        """Those of the kit or the invitation. What the disks remember is newer than a kit."""
        host, base, offered = self.host, self.base, dict(self.base.options)
        self.options["data"] = list(map(str, host.seen))
        is_new = self.task in ("found", "join", "restore") or self.work.resumes or self.state.drill
        if self.task == "revive":
            offered = {name: value for name, value in offered.items() if name not in options.REMEMBERED}
            for name in ("apply", "rows"):
                if name in offered and not os.path.exists(str(offered[name])):
                    self.warnings.append(f"--{name} is left out, because {offered.pop(name)} is not here")
        elif is_new or base.atoll == INVITATION:
            offered = {name: value for name, value in offered.items() if name in SHARED}
        else:
            offered = {}
        if self.state.source and base is not self.own:
            offered.pop(KEY_COMMAND, None)
            if (url := offered.pop("public-url", None)) and not (self.state.drill or self.answers.name):
                self.warnings.append(
                    f"the old cluster was at {url}; give that as --name if it leads here now"
                )
        if self.founds:
            offered = {"host": "0.0.0.0", "code": "auto"} | offered
            offered |= {} if offered.get("insecure") else {"tls": "auto"}
        elif self.task:
            places = (place for name, place in base.machines.items() if name != host.name)
            if others := [place for place in places if not _is_here(place)]:
                offered["join"] = others
        leads = base.atoll == INVITATION and not self.task
        self.options = options.over(self.options, offered) if leads else options.over(offered, self.options)
        for name in base.secrets.keys() - KEYS:
            lacks = is_new or name in host.unreadable or (self.task and name == options.SMTP_PASSWORD)
            if leads or (lacks and name not in host.secrets):
                self.kit.secrets[name] = base.secrets[name]
        if leads and "tls" in offered:
            self._drop_certificate()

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
            if self.host.disk and is_loopback(self.options.get("host", "localhost")):
                self.options = options.over({"tls": "auto"}, self.options | {"host": "0.0.0.0"})
            has_tls = self.options.get("tls") == "auto" or "tls-cert" in kit.secrets
            port = options.for_peers(self.options).get("api_port", DEFAULT_PORT + 1)
            try:
                place = address_text(*parse_address(answers.name, port))
            except Invalid:
                raise Invalid(f"--name {answers.name!r}: give a name such as files.example.org") from None
            self.options["public-url"] = f"{'https' if has_tls else 'http'}://{place}"

    def _drop_certificate(self) -> None:
        self.kit.secrets = {name: text for name, text in self.kit.secrets.items() if name not in CERTIFICATE}

    def _place_secrets(self) -> None:
        host, texts = self.host, self.kit.secrets
        for name in sorted(host.unreadable - texts.keys() - {CLUSTER}):
            flag = FILES[name][0]
            if self.task != "revive" or name not in CERTIFICATE:
                raise Invalid(f"the service cannot read the file of its --{flag}; give --{flag} anew")
            if self.options.get("tls") != "auto":
                self.options = options.over(self.options, {"tls": "auto"})
                self.warnings.append("your certificate is gone, so Atoll uses its own; see --tls-cert")
                self._drop_certificate()
        named = {}
        for name, text in self.kit.secrets.items():
            is_as_it_was = text == host.secrets.get(name)
            is_in_place = not self.task or (name == MASTER and KEY_COMMAND in self.options)
            if name in FILES and not (is_as_it_was and is_in_place and name not in self.answers.secrets):
                self.files[name] = text
        if MASTER in self.files and KEY_COMMAND in self.options:
            self.warnings.append(
                f"--{KEY_COMMAND} does not give the master key here, so that goes into a file"
            )
        if self.files.keys() & CERTIFICATE:
            self.files |= {name: texts[name] for name in CERTIFICATE}
        for name in self.files:
            named[FILES[name][0]] = str(system.ETC / FILES[name][1])
        if self.files.get("alert") == "off":
            named["alert"] = self.files.pop("alert")
            del self.kit.secrets["alert"]
        self.options = options.over(self.options, named)
        self._drop_certificate()  # it would soon expire in a kit

    # --- backups and the kit

    def take_backups(self, patience_s: float) -> set[str]:
        """Make the kit's backups and machines those of the cluster. Returns the names of its backups."""
        with local_client(self.host.peer, patience_s) as client:
            backups, self.kit.machines = client.backups(), machines_of(client)
            master = client.encryption()["master"]
        held = [fingerprint_of(bytes.fromhex(key)).hex() for key in self.kit.keys(MASTER)]
        self._lacks_master = master is not None and master not in held
        kit, known = self.kit, {target.place: target for target in self.kit.backups.values()}
        awaited = {self.work.backup, self.state.inherits}
        kit.backups = {name: target for name, target in kit.backups.items() if name in awaited}
        for backup in backups:
            raw, to = backup.raw, ":".join(filter(None, (backup.raw["machine"], backup.to)))
            target = Target(to, raw["recipient"], None, raw["buckets"], raw["bytes_per_s"], raw["local"])
            if not target.machine and target.place in known:
                target.credentials = known[target.place].credentials
            kit.backups[backup.name] = target
        return {backup.name for backup in backups}

    def take_place(self, existing: Collection[str]) -> None:
        """Apply --backup and its credentials: to a backup that is there, else to the unfinished or a new one."""
        kit, work, answers = self.kit, self.work, self.answers
        place = answers.backup and str(Address.parse(answers.backup))
        fitting = [
            name for name, old in kit.backups.items() if old.place == place or not (place or old.machine)
        ]
        if not place and not answers.credentials:
            return
        if not place and len(fitting) != 1:
            raise Invalid("say with --backup which store the credentials are for")
        name = next(iter(fitting), "" if work.backup in existing else work.backup)
        if not name and self.task == "restore" and kit.backups:
            name = max(kit.backups, key=lambda name: kit.backups[name].place[0] == str(place)[0])
        if not name:
            if self.task not in ("", "found"):
                raise Invalid("--backup is not in this kit; finish this setup without it, and then add it")
            identity = pyrage.x25519.Identity.generate()
            kit.backup_keys.append(str(identity))
            work.backup = name = next(name for name in _numbered("main") if name not in kit.backups)
            kit.backups[name] = Target("", str(identity.to_public()))
        target = kit.backups[name]
        if place and not fitting:
            target.to = f"{self.host.name}:{place}" if place.startswith("/") else place
            target.local, target.credentials = is_local(place), None
        if answers.credentials and name in existing:
            self.warnings.append(
                f"only the kit gets these credentials; for the cluster, see `atoll backup add {name}`"
            )
        if answers.credentials:
            target.credentials = (target.credentials or {}) | answers.credentials
        if self.task == "restore":
            work.backup = name

    def decide_kit(self) -> None:
        """Decide whether a kit is written, and where. Raises if one is needed, and would lack a key."""
        kit, state, base, path = self.kit, self.state, self.base, self.answers.kit
        former = (f"{name}={key}" for name in KEYS for key in base.keys(name) if key not in kit.keys(name))
        kit.earlier_keys = list(dict.fromkeys((*base.earlier_keys, *former))) if base.atoll == KIT else []
        if self._lacks_master and self.task:
            raise Invalid(
                "the cluster has a newer master key; give its newest kit, or a new invitation, as --from"
            )
        replaced = [name for name in KEYS if kit.keys(name)[:1] != base.keys(name)[:1]]
        if self.own and base.atoll == KIT and replaced:
            self.warnings.append(
                f"the kit of {base.written} is outdated: it lacks the present {' and '.join(replaced)}"
            )
        is_new_path = bool(path and str(path) not in state.kits)
        is_asked = is_new_path or bool(path and not (self.is_repeated or path.exists()))
        is_needed = is_new_path or self.founds or bool(self.work.backup)
        if base.atoll == INVITATION:
            is_current = not is_needed
        else:
            is_current = (
                self._is_current(self.own) if self.own else state.edition == kit.edition and not is_needed
            )
        if is_current and not is_asked:
            state.edition = kit.edition
        elif self.own and self.task == "revive" and not is_asked:  # there may be a newer one
            self.warnings.append("unless you have a newer kit, run this once more to renew it")
            state.edition = base.edition
        elif state.edition and not (self.own or is_needed or is_asked or self.answers.identity):
            self.warnings.append(f"keys or backups have changed since the last setup here; {kits.RENEW}")
        elif (lacking := self.lacking()) and (is_needed or self.answers.identity):
            raise Invalid(f"the recovery kit {lacking}")
        elif lacking:
            self.warnings.append(f"no recovery kit is written, as it {lacking}")
        elif is_asked and os.path.lexists(str(path)):
            raise Conflict(f"{path} exists, and no kit is overwritten; give another --kit")
        else:
            home = os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}")
            names = _numbered(str(path or f"{home}/atoll-kit{'-drill' * state.drill}"))
            state.kits = [name for name in state.kits if not (is_asked and name == str(path))]
            self.work.kit = next(name for name in names if not (os.path.lexists(name) or name in state.kits))
            self.writes_kit = True

    def _is_current(self, old: Kit) -> bool:
        kit = self.kit
        credentials = [
            {name: target.credentials for name, target in one.backups.items()} for one in (old, kit)
        ]
        has_all = (old.edition, old.check, credentials[0]) == (kit.edition, kit.check, credentials[1])
        return has_all and (self.task == "revive" or (old.secrets, old.options) == (kit.secrets, kit.options))

    def lacking(self) -> str:
        """Why the kit does not open everything; "" if it does."""
        if self._lacks_master:
            return "needs the master key, which this machine lacks; run this on another one"
        for name, target in self.kit.backups.items():
            if target.encrypt_to and not self.kit.identity(target):
                return f"needs the private key of the backup {name}; give --from OLD-KIT or --identity backup.key"
            if not target.place.startswith("/") and "access_key" not in (target.credentials or ()):
                return f"needs the credentials for {target.to}; give it as --backup, with --backup-credentials-file"
        return ""

    # --- the files

    @property
    def changes(self) -> Options:
        """Of atoll.toml. What only the disks remember stays with them."""
        host = self.host
        had = host.options | {"data": list(map(str, host.listed))}
        if self.task:  # an empty disk in the place of the last one remembers nothing
            named = {*SHARED, *(option for option, _ in FILES.values())}
            had = {name: value for name, value in had.items() if name in host.written or name not in named}
        changes = {
            name: value for name, value in self.options.items() if had.get(name) not in (value, [value])
        }
        changes |= dict.fromkeys(host.written.keys() - self.options.keys())
        if fixed := sorted(changes.keys() & host.variables.keys()):
            raise Invalid(f"{system.ETC}/environment sets --{fixed[0]}; remove that line, and run this again")
        return changes

    def texts(self) -> dict[Path, str]:
        """The files that differ from what is there, in the order in which they are written."""
        texts = {
            system.ETC / file: f"{self.files[name]}\n"
            for name, (_, file) in FILES.items()
            if name in self.files
        }
        if changes := self.changes:
            before = read_text(self.host.file) if self.host.file.exists() else options.NEW_FILE
            texts[self.host.file] = options.edited(before, changes)
        rows = [seen.rows.real for seen in self.host.seen.values() if seen.rows]
        more = map(Path, filter(None, (self.options.get("rows"), *self.state.folders)))
        texts |= system.units([*self.host.seen, *rows, *more])
        return {path: text for path, text in texts.items() if system.text_in(path) != text}


def default_operator() -> str:
    name = os.environ.get("SUDO_USER", "root")
    return "admin" if name == "root" else name


def _is_here(place: str) -> bool:
    host, _ = parse_address(place)
    return source_towards(host) == host


def _numbered(name: str) -> itertools.chain[str]:
    return itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
