"""Machines, clusters, backups and an obedient owner in memory, on which the real `atoll setup` plans and runs.

`SetupSim` is the reference: it knows nothing of setup's rules. `Edges` replaces setup's I/O with changes of a world.
"""

import hashlib
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pyrage
import pytest

from atoll.errors import AtollError, Conflict, NotFound, Unavailable
from peer.objects.encryption.masters import fingerprint_of
from peer.runtime.machine.disk_scan import DiskScan
from peer.services.backup.takeover import RestoreState, TakeoverDecision, TargetChange, decide_takeover
from peer.services.backup.target import ciphers
from tools.clikit import recovery_kit as kits
from tools.clikit import setup_state
from tools.clikit.recovery_kit import CLUSTER, KEYS, MASTER, ROOT, Kit, KitTarget
from tools.clikit.setup_state import SetupState
from tools.restoring.choosing.choice import Verdict
from tools.restoring.choosing.comparing import Comparison
from tools.setup import (
    checks,
    command,
    facts,
    from_backup,
    messages,
    run,
    steps,
    summary,
    system,
    verify,
)
from tools.setup.host import Host
from tools.setup.options import SECRET_FILES
from tools.setup.plan import Answers

DISK, HOME = Path("/mnt/disk"), "/home/ann"
CREDENTIALS = {"access_key": "a", "secret_key": "s"}
for_recipient = lru_cache(1000)(ciphers.for_recipient)


@dataclass
class Medium:
    """A backup at its place."""

    id: str
    recipient: str
    writer: str
    files: frozenset[int] = frozenset()
    serial: int = 0

    def open(self, _identities) -> None:
        pass


@dataclass
class SimCluster:
    id: str
    keys: dict[str, str]
    is_drill: bool
    """What the owner has meant it to be."""
    files: frozenset[int] = frozenset()
    backups: dict[str, KitTarget] = field(default_factory=dict)
    restored: dict[str, int] = field(default_factory=dict)
    """The serial that a backup had when it was restored, by its id."""
    webhooks: str = "resume"


@dataclass
class SimHost:
    name: str
    cluster: SimCluster | None = None
    """The one that its disk belongs to."""
    remembered: dict = field(default_factory=dict)
    """The disk's `zone`, and `advertise` if that is on the VPN. All else is on the system's disk."""
    options: dict = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    state: bytes = b"{}"
    files: dict[str, str] = field(default_factory=dict)
    runs: bool = False
    has_vpn: bool = True

    @property
    def zone(self) -> str:
        return self.remembered.get("zone", self.name)

    @property
    def vpn_address(self) -> str:
        return f"10.8.{int(self.name[-4:-2], 16)}.{int(self.name[-2:], 16)}"

    @property
    def address(self) -> str:
        return f"{self.remembered.get('advertise', self.name)}:7402"

    def serve(self) -> None:
        """As `atoll serve` takes its options: --host makes it guess its address anew, and only setup renames it."""
        given, kept = self.options, self.remembered
        if "advertise" in given:
            kept["advertise"] = given["advertise"]
        elif "host" in given:
            kept.pop("advertise", None)
        if "zone" not in kept or given.get("zone") == msgspec.json.decode(self.state, type=SetupState).zone:
            kept["zone"] = given.get("zone", self.name)
        self.runs = True


@dataclass
class SetupSim:
    machines: dict[str, SimHost] = field(default_factory=dict)
    media: dict[str, Medium] = field(default_factory=dict)
    away: set[str] = field(default_factory=set)
    """Places that are unplugged or unreachable."""
    vault: list[str] = field(default_factory=list)
    """The kits that the owner holds, the oldest first."""
    count: int = 0

    def new_id(self) -> str:
        self.count += 1
        return hashlib.sha256(b"%d" % self.count).hexdigest()

    def members(self, cluster: SimCluster) -> list[SimHost]:
        return [machine for machine in self.machines.values() if machine.cluster is cluster]

    def clusters(self) -> list[SimCluster]:
        return list({one.cluster.id: one.cluster for one in self.machines.values() if one.cluster}.values())

    def back_up(self, cluster: SimCluster) -> None:
        for target in cluster.backups.values():
            medium = self.media.get(target.place)
            if medium and medium.writer == cluster.id and target.place not in self.away:
                medium.serial += medium.files != cluster.files
                medium.files = cluster.files

    # --- the reference

    def finds(self, kit: Kit, place: str) -> bool:
        """The owner can find a disk, but a store only by its address and credentials."""
        return place[0] == "/" or (place, CREDENTIALS) in [
            (to.to, to.credentials) for to in kit.backups.values()
        ]

    def opens_medium(self, kit: Kit, place: str) -> bool:
        return self.finds(kit, place) and self.media[place].recipient in map(_public, kit.backup_keys)

    def opens_cluster(self, kit: Kit, cluster: SimCluster) -> bool:
        named = {(target.place, target.encrypt_to) for target in kit.backups.values()}
        return all(kit.secrets.get(name) == cluster.keys.get(name) for name in KEYS) and all(
            (target.place, target.encrypt_to) in named
            and target.encrypt_to in map(_public, kit.backup_keys)
            and self.finds(kit, target.place)
            for target in cluster.backups.values()
        )

    def kits_for(self, cluster: SimCluster) -> list[str]:
        return [text for text in self.vault if self.opens_cluster(parsed(text), cluster)]

    def within_reach(self) -> frozenset[int]:
        """The files that the owner can get at."""
        opened = [at for at in self.media if any(self.opens_medium(parsed(text), at) for text in self.vault)]
        holders = [*self.clusters(), *map(self.media.get, opened)]
        return frozenset().union(*(holder.files for holder in holders))

    def summary(self) -> object:
        """All but random keys and ids."""
        names = {cluster.id: self.members(cluster)[0].name for cluster in self.clusters()}
        return (
            [
                (names[one.id], one.files, one.webhooks, sorted(to.to for to in one.backups.values()))
                for one in self.clusters()
            ],
            [
                (one.name, one.options, one.remembered, one.runs, sorted(one.secrets))
                for one in self.machines.values()
            ],
            {place: (names.get(medium.writer), medium.files) for place, medium in self.media.items()},
            [(names.get(kit.cluster), sorted(kit.backups)) for kit in map(parsed, self.vault)],
        )


@lru_cache(1000)
def parsed(text: str) -> Kit:
    return kits.parse(text, "kit")


@lru_cache(1000)
def _public(private: str) -> str:
    return str(pyrage.x25519.Identity.from_str(private).to_public())


class Killed(BaseException):
    pass


class Edges:
    """What setup's I/O does in a world. Each change counts as a step, after which the run can be killed."""

    def set_up(
        self, world: SetupSim, machine: SimHost, source: str | None, pasted: str, kill_at: int, **answers
    ) -> dict[str, object] | AtollError | Killed:
        """Returns what the owner is told to do with each kit, or why the run has ended."""
        self.world, self.machine, self.pasted = world, machine, pasted
        self.steps, self.kill_at, self.fates, self.has_ended = 0, kill_at, {}, False
        self.is_drill = bool(answers.get("drill"))
        try:
            command._set_up((DISK,), source, Answers({}, **answers), dry_run=False)
        except (AtollError, Killed) as end:
            return self.fates if self.has_ended else end
        return self.fates

    @contextmanager
    def installed(self):
        nothing = lambda *_, **__: None  # noqa: E731
        path = SimpleNamespace(isfile=self._exists, lexists=self._exists, expanduser=lambda _: HOME)
        os = SimpleNamespace(path=path, environ={}, umask=nothing)
        checked = SimpleNamespace(
            move_plan=None,
            check_rows=nothing,
            planned_ring=None,
            new_peers=[],
            directories=[],
            is_running=False,
            check_folder=self._reach,
            check_replaceable=nothing,
            check_kit=nothing,
        )
        edges = {
            system: {
                "has_systemd": lambda: True,
                "refuse_hidden_program": nothing,
                "lock": nullcontext,
                "read_state": self._read_state,
                "save_state": self._save_state,
            },
            setup_state: {"os": os},
            kits: {"read": self._read_kit},
            ciphers: {
                "for_recipient": for_recipient,
                "for_identities": lru_cache(1000)(ciphers.for_identities),
            },
            facts: {
                "os": os,
                "glob": SimpleNamespace(glob=lambda _: list(self.machine.files), escape=str),
                "source_towards": lambda host: host * (host in (self.machine.name, self.machine.vpn_address)),
                "is_own": lambda host: self.machine.has_vpn and host == self.machine.vpn_address,
                "socket": SimpleNamespace(gethostname=lambda: self.machine.name),
            },
            Host: {
                "ring": lambda _: self._ring(),
                "url_for_users": lambda _, url: url,
                "peer": SimpleNamespace(host="0.0.0.0", tls=None, tls_cert=None, public_url=""),
            },
            command: {
                "os": os,
                "observe_host": self._host,
                "_remember_kit": lambda plan, at: plan.state.kits.extend({str(at)} - set(plan.state.kits)),
                "can_ask": bool,
                "confirm": nothing,
                "note": nothing,
                "click": SimpleNamespace(echo=nothing),
            },
            checks: {
                "Preflight": lambda *_: checked,
                "fetch_ring": self._ring_at,
                "probe_target": self._try_target,
            },
            run: {
                "observe_cluster": self._cluster,
                "observe_place": self._look,
                "asyncio": SimpleNamespace(run=nothing),
            },
            summary: {"links_url": str},
            from_backup: {
                "check_takeover": self._check_takeover,
                "compare": lambda *_, **__: Comparison(Verdict([], [])),
                "choose_target": lambda kit, *_: (self._newest(kit), Verdict([], [])),
                "coverage_caveats": lambda *_, **__: [],
                "opened_target": self._opened,
                "RestoreCommand": self._restore,
                "local_client": lambda *_: nullcontext(SimpleNamespace(encryption=nothing)),
                "note": nothing,
            },
            run.SetupRun: {"_waits_for_others": False},
            steps: {
                "write_kit": self._write_kit,
                "changed_files": lambda plan: {},
                "write_and_start": self._start,
                "finish_bootstrap": self._finish_bootstrap,
                "switch_webhooks": self._switch_webhooks,
                "write_root_profile": nothing,
                "wait_for_zone": nothing,
                "add_backup": self._add_backup,
                "remove_backup": self._remove_backup,
                "revalidate_backup": nothing,
                "make_operator": nothing,
                "note": nothing,
            },
            verify: {
                "check_storage": lambda *_: 0,
                "offer_safer_code": nothing,
                "report_health": lambda _: 0,
            },
            messages: {"advice_lines": self._tell},
        }
        with pytest.MonkeyPatch.context() as patch:
            for module, names in edges.items():
                for name, value in names.items():
                    patch.setattr(module, name, value)
            patch.setattr(run, "print", nothing, raising=False)
            yield self

    def _step(self) -> None:
        self.steps += 1
        if self.steps == self.kill_at:
            raise Killed

    # --- observing

    def _exists(self, path) -> bool:
        return str(path) in self.machine.files

    def _read_kit(self, name: str) -> Kit:
        kit = parsed(self.pasted if name == "-" else self.machine.files[name])
        return msgspec.json.decode(msgspec.json.encode(kit), type=Kit)  # a copy

    def _read_state(self) -> SetupState:
        return msgspec.json.decode(self.machine.state, type=SetupState)

    def _host(self, _directories=(), _kit=None) -> Host:
        machine, cluster = self.machine, self.machine.cluster
        secrets, options = dict(machine.secrets), dict(machine.options)
        if cluster:
            secrets |= {name: cluster.keys[name] for name in (CLUSTER, ROOT)}
        lacks_master = cluster and MASTER in cluster.keys and MASTER not in secrets
        kept = machine.remembered
        seen = DiskScan(member="m" * bool(cluster), options=kept, own_vpn="wg0" * ("advertise" in kept))
        is_renamed = options.get("zone") == self._read_state().zone
        return Host(
            options["zone"] if is_renamed else (options | kept).get("zone", machine.name),
            {DISK: seen},
            configured_dirs=[DISK] * bool(options),
            member_dir=cluster and DISK,
            cluster=cluster.id if cluster else "",
            has_served=machine.runs,
            is_installed=bool(cluster and options),
            configured=options,
            options=({"host": "0.0.0.0"} if cluster else {}) | kept | options,
            secrets=secrets,
            unreadable=frozenset([MASTER] if lacks_master else []),
        )

    def _ring(self):
        return SimpleNamespace(format_level=1000) if self.machine.runs else None

    def _ring_at(self, places, keys):
        for one in self.world.machines.values():
            if (
                {one.address, f"{one.name}:7402"} & set(places)
                and one.runs
                and one.cluster.keys[CLUSTER] in keys
            ):
                return SimpleNamespace(cluster_id=one.cluster.id)
        return None

    def _cluster(self, *_) -> facts.ClusterFacts:
        cluster = self.machine.cluster
        master = cluster.keys.get(MASTER)
        fingerprint = master and fingerprint_of(bytes.fromhex(master)).hex()
        return facts.ClusterFacts(
            cluster.backups, self._addresses(), fingerprint, dict.fromkeys(cluster.backups, 1)
        )

    def _look(self, target: KitTarget, _) -> facts.PlaceStatus | facts.BackupAtPlace:
        if target.place in self.world.away:
            return facts.PlaceStatus.NOT_MOUNTED if target.machine else facts.PlaceStatus.UNKNOWN
        medium = self.world.media.get(target.place)
        return (
            facts.BackupAtPlace(for_recipient(medium.recipient).fingerprint)
            if medium
            else facts.PlaceStatus.NO_BACKUP
        )

    def _addresses(self) -> dict[str, str]:
        return {one.zone: one.address for one in self.world.members(self.machine.cluster)}

    def _reach(self, place, **_) -> None:
        if str(place) in self.world.away:
            raise Unavailable(f"{place} is away")

    def _try_target(self, target: KitTarget) -> None:
        self._reach(target.place)
        if target.place in self.world.media:
            raise Conflict(f"{target.place} holds a backup already")

    def _can_read(self, kit: Kit, target: KitTarget) -> bool:
        world, place = self.world, target.place
        return place in world.media and place not in world.away and world.opens_medium(kit, place)

    def _newest(self, kit: Kit) -> str:
        readable = {name: to.place for name, to in kit.backups.items() if self._can_read(kit, to)}
        return max(
            readable, key=lambda name: len(self.world.media[readable[name]].files), default=min(kit.backups)
        )

    def _opened(self, kit: Kit, target: KitTarget, _):
        if not self._can_read(kit, target):
            raise NotFound(f"{target.place} cannot be read")
        return nullcontext((self.world.media[target.place], None))

    def _tell(self, fates) -> tuple[()]:
        self.fates, self.has_ended = fates, True
        return ()

    # --- changing

    def _save_state(self, saved: SetupState) -> None:
        self.machine.state = msgspec.json.encode(saved)
        assert b"AGE-SECRET-KEY" not in self.machine.state, "SETUP-4"
        self._step()

    def _write_kit(self, plan) -> None:
        system.save_state(plan.state)
        assert plan.work.kit not in self.machine.files, "SETUP-2: a kit is overwritten"
        self.machine.files[plan.work.kit] = plan.kit.text()
        self._step()
        plan.state.kits.append(plan.work.kit)
        plan.state.edition = plan.kit.edition
        system.save_state(plan.state)

    def _start(self, plan, directories, move_plan=None) -> Host:
        machine = self.machine
        system.save_state(plan.state)
        for name in filter(plan.secret_files.__contains__, SECRET_FILES):
            machine.secrets[name] = plan.secret_files[name]
            self._step()
        machine.options = {
            name: value for name, value in (machine.options | plan.changes).items() if value is not None
        }
        self._step()
        if machine.cluster is None:
            self._enter_cluster()
        machine.serve()
        self._step()
        return self._host()

    def _enter_cluster(self) -> None:
        machine, world = self.machine, self.world
        if "join" in machine.options:
            (machine.cluster,) = (
                one for one in world.clusters() if one.keys[CLUSTER] == machine.secrets[CLUSTER]
            )
            return
        keys = {name: machine.secrets[name] for name in KEYS if name in machine.secrets}
        written = [parsed(text).secrets for text in machine.files.values()]
        assert any(keys.items() <= secrets.items() for secrets in written), "SETUP-2: a key is in no kit"
        machine.cluster = SimCluster(world.new_id()[:32], keys | {ROOT: "random:key"}, self.is_drill)

    def _finish_bootstrap(self, plan, _host) -> Host:
        assert not plan.work.has_root_key, "SETUP-2: the owner may have replaced the root key since"
        self.machine.cluster.keys[ROOT] = plan.kit.secrets[ROOT]
        self._step()
        if self._exists(plan.work.kit):
            kit = kits.read(plan.work.kit)
            kit.cluster, kit.machines = self.machine.cluster.id, self._addresses()
            self.machine.files[plan.work.kit] = kit.text()
            self._step()
        plan.work.has_root_key = True
        system.save_state(plan.state)
        return self._host()

    def _switch_webhooks(self, _host, verb: str) -> None:
        self.machine.cluster.webhooks = verb
        self._step()

    def _restore(self, medium: Medium, *_, **__):
        def restore(*_, **__) -> int:
            cluster = self.machine.cluster
            cluster.files |= medium.files
            cluster.restored[medium.id] = medium.serial
            self._step()
            return 0

        return SimpleNamespace(
            prepare=lambda **_: None, size=0, run=restore, is_finished=True, is_refused=False
        )

    def _check_takeover(self, medium: Medium, *_) -> str:
        cluster = self.machine.cluster
        noted = cluster.restored.get(medium.id)
        restore = None if noted is None else RestoreState(0, is_ended=True)
        verdict = decide_takeover(
            restore, TargetChange.NONE if noted == medium.serial else TargetChange.ADDED
        )
        if medium.writer != cluster.id and verdict is not TakeoverDecision.ALLOWED:
            raise Conflict("the backup has changed since the restore")
        return ""

    def _remove_backup(self, _host, name: str) -> None:
        self.machine.cluster.backups.pop(name, None)
        self._step()

    def _add_backup(self, plan, _host, name: str, *, takes_over: bool) -> None:
        world, cluster, wanted = self.world, self.machine.cluster, plan.kit.backups[name]
        if name in cluster.backups:
            return
        self._reach(wanted.place)
        medium = world.media.setdefault(wanted.place, Medium(world.new_id(), wanted.encrypt_to, cluster.id))
        if medium.writer != cluster.id:
            self._check_takeover(medium)
            assert takes_over
            assert not cluster.is_drill, "a drill has taken a backup over"
            medium.writer, cluster.restored = cluster.id, {}
        cluster.backups[name] = KitTarget(wanted.to, wanted.encrypt_to)
        world.back_up(cluster)
        self._step()
