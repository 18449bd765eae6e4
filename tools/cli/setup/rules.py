"""The decisions of `atoll setup`: its task, address, zone, drill phase and keys, and what --backup does.

All functions are pure. Most return either a decision or a `Refusal`, which `messages` turns into an error.

A *kit* is a text file with a cluster's keys and backups: a recovery kit, or an invitation for a further machine. A
*drill* is a restored cluster that only reads the old cluster's backup. With --no-drill it *takes over* that backup,
which means that it begins to write it. A backup's *place* is its folder or S3 URL.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterator, Mapping
from difflib import SequenceMatcher
from enum import Enum, auto
from typing import NamedTuple

from peer.backup.target.ciphers import PLAIN, for_recipient
from peer.base.addresses import is_address, is_loopback
from peer.runtime.settings import is_wildcard
from tools.cli.setup import system
from tools.cli.setup.facts import BackupAtPlace, ClusterFacts, Facts, PlaceStatus
from tools.cli.setup.host import Host
from tools.cli.setup.kit import CLUSTER, INVITATION, KEYS, MASTER, ROOT, Kit, KitTarget
from tools.cli.setup.options import KEY_COMMAND, NOT_IN_A_DRILL, SECRET_FILES, Options
from tools.cli.setup.state import DrillPhase, PendingWork, SetupState, Task
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.choice import Verdict


class Refusal(Enum):
    DISK_OF_OTHER_CLUSTER = auto()
    KEYS_OF_OTHER_CLUSTER = auto()
    NO_DISKS_GIVEN = auto()
    DISKS_MISSING = auto()
    UNFINISHED_KIT_MISSING = auto()
    NOT_AN_ADDRESS = auto()
    ADDRESS_UNREACHABLE = auto()
    ADDRESS_MISSING = auto()
    ADDRESS_NOT_SERVED = auto()
    VPN_MISSING = auto()
    NOT_A_ZONE = auto()
    ZONE_NEEDS_CLUSTER = auto()
    ZONE_HAS_BACKUP = auto()
    NOT_RESTORED = auto()
    OTHER_TIME_RESTORED = auto()
    TOO_LATE_FOR_DRILL = auto()
    DRILL_NEEDS_KIT = auto()
    DRILL_NOT_ANSWERING = auto()
    MASTER_KEY_UNREADABLE = auto()
    MASTER_KEY_MISSING = auto()
    MASTER_KEY_OUTDATED = auto()
    ENCRYPTION_IS_FIXED = auto()
    CLUSTER_NOT_ANSWERING = auto()
    STORE_UNCLEAR = auto()
    BACKUP_NOT_IN_KIT = auto()
    NO_BACKUP_IN_KIT = auto()
    BACKUP_NOT_MOUNTED = auto()
    OTHER_BACKUP_THERE = auto()


# --- the task


def belongs_to(host: Host, kit: Kit) -> bool:
    """Whether the kit is for this machine's cluster.

    The kit's checksum does not cover the cluster id, and a typo there must not make a good kit useless. So matching
    keys, or a very similar id, are enough.
    """
    shared_keys = {
        name for name in (CLUSTER, ROOT) if set(kit.keys(name)) & set(host.secrets.get(name, "").split())
    }
    if not (host.cluster and kit.cluster):
        return CLUSTER in shared_keys
    return shared_keys == {CLUSTER, ROOT} or SequenceMatcher(None, host.cluster, kit.cluster).ratio() > 0.75


def state_applies(facts: Facts, state: SetupState) -> bool:
    """Whether the state saved by earlier runs still counts. It is discarded if those runs put no key to use and this
    run does not continue them."""
    if facts.host.member_dir or CLUSTER in facts.host.secrets:
        return True
    if facts.unfinished_kit is None:
        return False
    checksums = (state.source, facts.unfinished_kit.checksum)
    return facts.given_kit is None or facts.given_kit.checksum in checksums


def choose_task(host: Host, state: SetupState, given_kit: Kit | None) -> Task | Refusal:
    if given_kit and not belongs_to(host, given_kit) and given_kit.checksum != state.source:
        if host.member_dir:
            return Refusal.DISK_OF_OTHER_CLUSTER
        if host.secrets.keys() & KEYS:
            return Refusal.KEYS_OF_OTHER_CLUSTER
    if state.work.task is not Task.UPDATE:
        return state.work.task  # finish the interrupted run (SETUP-3)
    if not host.disks:
        return Refusal.NO_DISKS_GIVEN
    if host.member_dir:
        return Task.UPDATE if host.is_installed else Task.REINSTALL
    if given_kit and given_kit.atoll == INVITATION:
        return Task.JOIN
    # The disks look empty. If the machine was in a cluster before, they are probably just not mounted.
    if host.has_served or "join" in host.configured or (given_kit and CLUSTER in host.secrets):
        return Refusal.DISKS_MISSING
    return Task.RESTORE if given_kit else Task.CREATE


# --- --advertise and --zone


def choose_address(facts: Facts, task: Task, requested: str | None, listen_host: str) -> Options | Refusal:
    """Return the options to set for --advertise, whose value is `requested`. `listen_host` is the service's --host."""
    host = facts.host
    if requested is None:
        needs_vpn = task is Task.REINSTALL and host.member_dir and host.disks[host.member_dir].own_vpn
        return Refusal.VPN_MISSING if needs_vpn and not facts.addresses else {}
    if not is_address(requested):
        return Refusal.NOT_AN_ADDRESS
    if is_loopback(requested) or is_wildcard(requested):
        return Refusal.ADDRESS_UNREACHABLE
    if requested not in facts.addresses:
        return Refusal.ADDRESS_MISSING
    if listen_host not in (requested, "::" if ":" in requested else "0.0.0.0"):
        return Refusal.ADDRESS_NOT_SERVED
    return {"advertise": requested}


def choose_zone(facts: Facts, task: Task, zone: str | None) -> Options | Refusal:
    """Return the options to set for --zone. They also name the disks after the host, to tell the machines of one zone
    apart.

    Disks do not record whether their zone was chosen explicitly, and machines that merely share a name are put into
    separate zones. So a reinstalled system sets its zone explicitly again, unless the zone is just its host name.
    """
    host = facts.host
    if zone is not None and not re.fullmatch(r"\w[\w.-]{0,62}", zone, re.ASCII):
        return Refusal.NOT_A_ZONE
    is_one_zone = {disk.zone for disk in host.disks.values() if disk.member} == {host.name}
    if (
        task is Task.REINSTALL
        and is_one_zone
        and host.name != facts.hostname
        and "zone" not in host.configured
    ):
        zone = zone or host.name
    name = host.configured.get("name", facts.hostname.partition(".")[0])
    return {"zone": zone, "name": name} if zone else {}


def check_rezoning(old_zone: str, new_zone: str, cluster: ClusterFacts | None) -> Refusal | None:
    """Refuse to change zones if either has a backup folder, because any machine of the named zone may write that
    backup."""
    if cluster is None:
        return Refusal.ZONE_NEEDS_CLUSTER
    writer_zones = {target.machine for target in cluster.backups.values()}
    return Refusal.ZONE_HAS_BACKUP if writer_zones & {old_zone, new_zone} else None


# --- the drill


def next_drill_phase(phase: DrillPhase, drill_flag: bool | None, kit: Kit) -> DrillPhase | Refusal:
    """`drill_flag` is True for --drill and False for --no-drill. Every restore starts as a drill, and a drill that has
    ended cannot start again."""
    if drill_flag is True and phase is not DrillPhase.RUNNING:
        return Refusal.TOO_LATE_FOR_DRILL
    if drill_flag is False and phase is DrillPhase.RUNNING:
        return DrillPhase.ENDING if kit.secrets else Refusal.DRILL_NEEDS_KIT
    return phase


def is_reinstalled_drill(host: Host, kit: Kit) -> bool:
    """After a reinstallation, only the kit shows that the cluster is a drill. But if the disks have stored options that
    send alerts or mail, the drill has ended since the kit was written."""
    return kit.drill and host.options.keys().isdisjoint(NOT_IN_A_DRILL)


def concerns_restore(state: SetupState, given_kit: Kit | None, drill_flag: bool | None) -> bool:
    """Whether this run restores, ends a drill, or repeats a command that did. `drill_flag` is --drill or --no-drill."""
    has_old_kit = given_kit is not None and given_kit.checksum == state.source
    return has_old_kit or drill_flag is not None or state.work.resumes


class TakeoverCheck(Enum):
    """Whether a run must check, before any change, that the cluster may take over the restored backup."""

    NONE = auto()
    REQUIRED = auto()
    """If the check fails, the run is refused."""
    OPTIONAL = auto()
    """If the check fails, the run continues with only the new backup that it adds."""


def choose_takeover_check(
    state: SetupState, kit: Kit, cluster_backups: Collection[str] | None, was_ending: bool
) -> TakeoverCheck | Refusal:
    """`cluster_backups` is None if the cluster does not answer. `was_ending` is true if an earlier run began to end the
    drill."""
    # `state.inherits` is the name of the restored backup, until it has been taken over.
    if state.drill_phase is not DrillPhase.ENDING or not state.inherits or state.work.task is Task.RESTORE:
        return TakeoverCheck.NONE
    if cluster_backups is None:
        return TakeoverCheck.NONE if was_ending else Refusal.DRILL_NOT_ANSWERING
    if state.inherits in cluster_backups:
        return TakeoverCheck.NONE
    if state.inherits not in kit.backups:
        return Refusal.DRILL_NEEDS_KIT
    return TakeoverCheck.OPTIONAL if state.work.backup else TakeoverCheck.REQUIRED


_FIRST_COMPARISON_ONLY = (CaveatKind.OTHER_IN_FUTURE, CaveatKind.OTHER_WRITER, CaveatKind.OTHERS_UNNAMED)


def topic_of(caveat: Caveat) -> str:
    """The key under which a warning about missing data is stored, usually the place of the other backup that has the
    data. It is "" for warnings that only the comparison at restore time can produce."""
    return "" if caveat.kind in _FIRST_COMPARISON_ONLY else caveat.names[0]


def topics_to_keep(verdict: Verdict) -> set[str]:
    """The topics whose stored warnings remain valid, because the new comparison of the backups could not re-examine
    them."""
    unreadable_kinds = (CaveatKind.OTHER_UNREADABLE, CaveatKind.OTHER_UNKNOWN)
    return {
        "",
        *(topic_of(caveat) for caveat in verdict.caveats + verdict.notes if caveat.kind in unreadable_kinds),
    }


# --- the keys (SETUP-2)


def choose_keys(
    facts: Facts, work: PendingWork, own_kit: Kit, base_kit: Kit, encrypt: bool | None
) -> dict[str, str] | Refusal:
    """Return the machine's secrets, including the cluster, master and root keys that it should have.

    `own_kit` has this cluster's keys, or is empty. `base_kit` may be the kit of a cluster that is being restored. Its
    keys are never reused; it only decides whether encryption is on by default.
    """
    host = facts.host
    if _has_broken_master_key(facts, work.task):
        return Refusal.MASTER_KEY_UNREADABLE
    keys = {**host.secrets, MASTER: "\n".join(_master_keys(host, work.task, own_kit))}
    keys[CLUSTER] = "\n".join(_cluster_keys(host, own_kit)) or facts.fresh_keys[CLUSTER]
    if work.task.creates_cluster and not work.has_root_key:
        keys[ROOT] = own_kit.secrets.get(ROOT) or facts.fresh_keys[ROOT]
    may_choose_encryption = work.task is Task.RESTORE or (work.task is Task.CREATE and not host.member_dir)
    encrypts_by_default = MASTER in base_kit.secrets or not base_kit.secrets
    wants_encryption = encrypts_by_default if encrypt is None else encrypt
    if may_choose_encryption and wants_encryption and not keys[MASTER]:
        keys[MASTER] = facts.fresh_keys[MASTER]
    if MASTER in host.unreadable and not keys[MASTER]:
        return Refusal.MASTER_KEY_MISSING
    if encrypt not in (None, bool(keys[MASTER])):
        return Refusal.ENCRYPTION_IS_FIXED
    return {name: text for name, text in keys.items() if text}


def _has_broken_master_key(facts: Facts, task: Task) -> bool:
    """A key file that exists but is unreadable may hold a key that no kit has, so it must not be replaced."""
    host, (option, default_file) = facts.host, SECRET_FILES[MASTER]
    is_configured = KEY_COMMAND in host.options or host.options.get(option) in facts.existing_files
    exists = (is_configured and task is Task.UPDATE) or str(system.ETC / default_file) in facts.existing_files
    return MASTER in host.unreadable and exists


def _master_keys(host: Host, task: Task, own_kit: Kit) -> list[str]:
    """Return the master keys, the newest first. A running machine normally accepts none from a recovery kit, which may
    be outdated."""
    on_host = host.secrets.get(MASTER, "").splitlines()
    if task is Task.REINSTALL:  # an earlier attempt may have installed keys from an outdated kit
        on_host = [key for key in on_host if f"{MASTER}={key}" not in own_kit.earlier_keys]
    only_in_kit = [key for key in own_kit.keys(MASTER) if key not in on_host]
    if task is not Task.UPDATE:
        return only_in_kit + on_host
    if MASTER in host.unreadable or own_kit.atoll == INVITATION:
        return on_host + only_in_kit
    return on_host


def _cluster_keys(host: Host, own_kit: Kit) -> list[str]:
    """The machine's own keys, preceded by the kit's if the machine has none or the kit lists them as replaced."""
    on_host = host.secrets.get(CLUSTER, "")
    if not on_host or f"{CLUSTER}={on_host}" in own_kit.earlier_keys:
        return own_kit.keys(CLUSTER) + on_host.splitlines()
    return on_host.splitlines()


# --- --backup


class BackupChange(Enum):
    KEEP = auto()
    """The kit already has a backup at this place."""
    MOVE = auto()
    """A backup that the cluster does not write yet is pointed to this place, and keeps its key."""
    ADD = auto()
    """A new backup is added, with a new key."""
    RESTART = auto()
    """The place of an existing backup is empty, so the backup starts over. It keeps its name and key, so the kit stays
    valid."""


class BackupChoice(NamedTuple):
    change: BackupChange
    name: str


def choose_backup(
    requested: KitTarget,
    at_place: PlaceStatus | BackupAtPlace,
    state: SetupState,
    backups: Mapping[str, KitTarget],
    cluster_backups: Collection[str],
) -> BackupChoice | Refusal:
    """Decide which backup --backup refers to, and what happens to it.

    `at_place` is what a probe found at the requested place. `backups` are those in the kit, and `cluster_backups` names
    the ones that the cluster already writes.
    """
    work, restored = state.work, backups.get(state.inherits)
    for name, target in backups.items():
        if name in cluster_backups and target.to == requested.to:
            return _choose_for_existing(name, target, at_place)
        if name not in cluster_backups and target.place == requested.place:
            return BackupChoice(BackupChange.KEEP, name)
    if state.inherits and not restored:
        return Refusal.DRILL_NEEDS_KIT
    awaits_takeover = state.drill_phase is DrillPhase.ENDING and state.inherits not in cluster_backups
    if restored and awaits_takeover and _is_same_backup(at_place, restored):  # the restored backup has moved
        return BackupChoice(BackupChange.MOVE, state.inherits)
    # An interrupted run began with this backup, and the user now gives another place for it.
    if work.backup and work.backup not in cluster_backups:
        return BackupChoice(BackupChange.MOVE, work.backup)
    if work.task is Task.RESTORE and backups:  # the backup has moved; match folder to folder, and URL to URL
        return BackupChoice(
            BackupChange.MOVE, max(backups, key=lambda name: backups[name].place[0] == requested.place[0])
        )
    if work.task not in (Task.UPDATE, Task.CREATE):
        return Refusal.BACKUP_NOT_IN_KIT
    return BackupChoice(
        BackupChange.ADD, next(name for name in numbered_names("main") if name not in backups)
    )


def _choose_for_existing(
    name: str, target: KitTarget, at_place: PlaceStatus | BackupAtPlace
) -> BackupChoice | Refusal:
    if at_place is PlaceStatus.NO_BACKUP:
        return BackupChoice(BackupChange.RESTART, name)
    if at_place is PlaceStatus.NOT_MOUNTED:
        return Refusal.BACKUP_NOT_MOUNTED
    if at_place is PlaceStatus.UNKNOWN or _is_same_backup(at_place, target):
        return BackupChoice(BackupChange.KEEP, name)
    return Refusal.OTHER_BACKUP_THERE


def _is_same_backup(at_place: PlaceStatus | BackupAtPlace, target: KitTarget) -> bool:
    cipher = for_recipient(target.encrypt_to) if target.encrypt_to else PLAIN
    return at_place == BackupAtPlace(cipher.fingerprint)


def choose_store(backups: Mapping[str, KitTarget]) -> BackupChoice | Refusal:
    """Decide which backup is meant by credentials that come without --backup. The kit must have exactly one in an S3
    store."""
    stores = [name for name, target in backups.items() if not target.machine]
    return BackupChoice(BackupChange.KEEP, stores[0]) if len(stores) == 1 else Refusal.STORE_UNCLEAR


def numbered_names(name: str) -> Iterator[str]:
    """Yield name, name-2, name-3, and so on."""
    return itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
