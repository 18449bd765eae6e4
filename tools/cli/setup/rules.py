"""The decisions of `atoll setup`: its task, address, zone, drill phase and keys, and what --backup does.

All functions are pure. Most return either a decision or a `Refusal`, which names an error message.

A run has one of five tasks: CREATE a cluster, JOIN one, REINSTALL (start a cluster's disks on a newly installed system),
RESTORE a backup into a new cluster, or UPDATE a machine that already has the service.

A *kit* is a text file with a cluster's keys and backups: a recovery kit, or an invitation for a further machine. --from
names the *given* kit. A restored cluster starts as a *drill*, which only reads the old cluster's backup. --no-drill ends
the drill, and the cluster then *takes over* that backup: it begins to write it.

`host` describes this machine; `host.member_dir` is set if one of its disks belongs to a cluster. `state` is saved between
runs. `state.work` describes the run in progress, so that the next run can finish it after an interruption (SETUP-3).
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
from tools.cli.setup.kit import CLUSTER, KEYS, KIT, MASTER, ROOT, Kit, KitTarget
from tools.cli.setup.options import KEY_COMMAND, NOT_IN_A_DRILL, SECRET_FILES, Options
from tools.cli.setup.state import DrillPhase, PendingWork, SetupState, Task

MIN_ID_SIMILARITY = 0.75
"""Two cluster ids that are more similar than this count as the same id with a typo."""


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
    id_similarity = SequenceMatcher(None, host.cluster, kit.cluster).ratio()
    return shared_keys == {CLUSTER, ROOT} or id_similarity > MIN_ID_SIMILARITY


def state_applies(facts: Facts, state: SetupState) -> bool:
    """Whether this run builds on the state that earlier runs saved. If not, it starts afresh."""
    if facts.host.member_dir or CLUSTER in facts.host.secrets:  # the machine already has a cluster's key
        return True
    # At most, an interrupted run has written a kit. That run is continued, unless the user now gives an unrelated kit.
    unfinished_kit, given_kit = facts.unfinished_kit, facts.given_kit
    if unfinished_kit is None:
        return False
    if given_kit is None:
        return True
    return state.was_restored_from(given_kit) or given_kit.checksum == unfinished_kit.checksum


def choose_task(host: Host, state: SetupState, given_kit: Kit | None) -> Task | Refusal:
    is_foreign_kit = given_kit and not (belongs_to(host, given_kit) or state.was_restored_from(given_kit))
    if is_foreign_kit and host.member_dir:
        return Refusal.DISK_OF_OTHER_CLUSTER
    if is_foreign_kit and host.secrets.keys() & KEYS:
        return Refusal.KEYS_OF_OTHER_CLUSTER
    has_unfinished_task = state.work.task is not Task.UPDATE  # a run that completes resets its task to UPDATE
    if has_unfinished_task:
        return state.work.task
    if not host.disks:
        return Refusal.NO_DISKS_GIVEN
    if host.member_dir:
        return Task.UPDATE if host.is_installed else Task.REINSTALL
    if given_kit and given_kit.is_invitation:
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
        # After a reinstallation, the VPN over which the other machines reached this one may not be set up yet.
        used_vpn = task is Task.REINSTALL and host.member_dir and host.disks[host.member_dir].own_vpn
        has_former_address = bool(facts.present_ips)
        return Refusal.VPN_MISSING if used_vpn and not has_former_address else {}
    if not is_address(requested):
        return Refusal.NOT_AN_ADDRESS
    if is_loopback(requested) or is_wildcard(requested):
        return Refusal.ADDRESS_UNREACHABLE
    if requested not in facts.present_ips:
        return Refusal.ADDRESS_MISSING
    wildcard = "::" if ":" in requested else "0.0.0.0"
    if listen_host not in (requested, wildcard):
        return Refusal.ADDRESS_NOT_SERVED
    return {"advertise": requested}


def choose_zone(facts: Facts, task: Task, zone: str | None) -> Options | Refusal:
    """Return the options to set for --zone. A zone is a group of disks that can fail together, by default a machine."""
    host = facts.host
    if zone is not None and not re.fullmatch(r"\w[\w.-]{0,62}", zone, re.ASCII):
        return Refusal.NOT_A_ZONE
    # A reinstallation loses the option `zone`, and without it Atoll does not let two machines share a zone. If the
    # disks are in a zone that is not named after the host, it was probably chosen with --zone, so set the option again.
    current_zone = host.name
    disk_zones = {disk.zone for disk in host.disks.values() if disk.member}
    has_custom_zone = disk_zones == {current_zone} and current_zone != facts.hostname
    if task is Task.REINSTALL and has_custom_zone and "zone" not in host.configured:
        zone = zone or current_zone
    # The option `name` names the disks after the host, to tell the machines of one zone apart.
    name = host.configured.get("name", facts.hostname.partition(".")[0])
    return {"zone": zone, "name": name} if zone else {}


def check_rezoning(old_zone: str, new_zone: str, cluster: ClusterFacts | None) -> Refusal | None:
    """Refuse to move this machine out of or into a zone that has a backup folder. A backup names the machine with its
    folder only by zone, so a machine that lacks the folder could be chosen to write it."""
    if cluster is None:
        return Refusal.ZONE_NEEDS_CLUSTER
    writer_zones = {target.machine for target in cluster.backups.values()}
    return Refusal.ZONE_HAS_BACKUP if writer_zones & {old_zone, new_zone} else None


# --- the drill


def next_drill_phase(phase: DrillPhase, drill_flag: bool | None, kit: Kit) -> DrillPhase | Refusal:
    """Apply `drill_flag`, which is True for --drill and False for --no-drill. A drill that has ended cannot start again.
    Ending one needs a `kit`, which is empty if the user gave none."""
    if drill_flag is True and phase is not DrillPhase.RUNNING:
        return Refusal.TOO_LATE_FOR_DRILL
    if drill_flag is False and phase is DrillPhase.RUNNING:
        return DrillPhase.ENDING if kit.secrets else Refusal.DRILL_NEEDS_KIT
    return phase


def is_reinstalled_drill(host: Host, kit: Kit) -> bool:
    """Whether the disks of a reinstalled machine belong to a drill.

    The saved state is lost, so only the kit shows that. But a drill has no options that send alerts or mail. If the
    disks have stored any, the drill has ended since the kit was written.
    """
    return kit.drill and host.options.keys().isdisjoint(NOT_IN_A_DRILL)


def concerns_restore(state: SetupState, given_kit: Kit | None, drill_flag: bool | None) -> bool:
    """Whether this run restores, ends a drill, or repeats a command that did. `drill_flag` is --drill or --no-drill."""
    has_old_clusters_kit = given_kit is not None and state.was_restored_from(given_kit)
    return has_old_clusters_kit or drill_flag is not None or state.is_drill_ending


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
    """`cluster_backups` names the backups that the cluster writes, and is None if it does not answer. `was_ending` is
    true if an interrupted run began to end the drill."""
    backup_to_take_over = state.inherits  # its name, or ""
    if state.drill_phase is not DrillPhase.ENDING or not backup_to_take_over:
        return TakeoverCheck.NONE
    if state.work.task is Task.RESTORE:  # there is no restored data to check yet
        return TakeoverCheck.NONE
    if cluster_backups is None:
        # The interrupted run made this check before it changed anything, so it can be finished without the cluster.
        return TakeoverCheck.NONE if was_ending else Refusal.DRILL_NOT_ANSWERING
    if backup_to_take_over in cluster_backups:  # it has been taken over already
        return TakeoverCheck.NONE
    if backup_to_take_over not in kit.backups:
        return Refusal.DRILL_NEEDS_KIT
    adds_other_backup = bool(state.work.backup)
    return TakeoverCheck.OPTIONAL if adds_other_backup else TakeoverCheck.REQUIRED


# --- the keys
#
# The cluster key authenticates the machines, the master key encrypts the data, and the root key is the administrator's.
# The first two can have several versions, one per line, the current one first. No key is ever replaced (SETUP-2).


def choose_keys(
    facts: Facts, work: PendingWork, kit: Kit, encrypt: bool | None, *, is_own_kit: bool
) -> dict[str, str] | Refusal:
    """Return the machine's secrets by name, including the three keys that it should have.

    Keys are taken from `kit` only if it is this cluster's own, so a restored cluster never reuses the old cluster's.
    `encrypt` is --encrypt or --no-encrypt. The default is to encrypt, unless there is a kit and it has no master key.
    """
    host = facts.host
    own_kit = kit if is_own_kit else Kit(KIT)  # otherwise an empty one
    if _has_broken_master_key(facts, work.task):
        return Refusal.MASTER_KEY_UNREADABLE
    keys = {**host.secrets, MASTER: "\n".join(_master_keys(host, work.task, own_kit))}
    keys[CLUSTER] = "\n".join(_cluster_keys(host, own_kit)) or facts.fresh_keys[CLUSTER]
    if work.task.creates_cluster and not work.has_root_key:  # unless an interrupted run has installed it
        keys[ROOT] = own_kit.secrets.get(ROOT) or facts.fresh_keys[ROOT]
    may_choose_encryption = work.task is Task.RESTORE or (work.task is Task.CREATE and not host.member_dir)
    encrypts_by_default = MASTER in kit.secrets or not kit.secrets
    wants_encryption = encrypts_by_default if encrypt is None else encrypt
    if may_choose_encryption and wants_encryption and not keys[MASTER]:
        keys[MASTER] = facts.fresh_keys[MASTER]
    is_encrypted = bool(keys[MASTER])
    if _lacks_master_key(host) and not is_encrypted:
        return Refusal.MASTER_KEY_MISSING
    if encrypt is not None and encrypt != is_encrypted:
        return Refusal.ENCRYPTION_IS_FIXED
    return {name: text for name, text in keys.items() if text}


def _lacks_master_key(host: Host) -> bool:
    """Whether the machine should have a master key, but its file is missing or unreadable, or its command fails."""
    return MASTER in host.unreadable


def _has_broken_master_key(facts: Facts, task: Task) -> bool:
    """Whether the master key's file or command is still there, but yields no key. It may hold a key that no kit has,
    so it must not be replaced."""
    host = facts.host
    option, default_file = SECRET_FILES[MASTER]
    has_configured_source = KEY_COMMAND in host.options or host.options.get(option) in facts.existing_files
    has_default_file = str(system.ETC / default_file) in facts.existing_files
    return _lacks_master_key(host) and (has_default_file or (has_configured_source and task is Task.UPDATE))


def _master_keys(host: Host, task: Task, own_kit: Kit) -> list[str]:
    """Merge the machine's master keys with the kit's. `own_kit.earlier_keys` lists the keys that are no longer used."""
    on_host = host.secrets.get(MASTER, "").splitlines()
    if task is Task.REINSTALL:  # an earlier attempt may have installed keys from an outdated kit
        on_host = [key for key in on_host if f"{MASTER}={key}" not in own_kit.earlier_keys]
    only_in_kit = [key for key in own_kit.keys(MASTER) if key not in on_host]
    if task is not Task.UPDATE:  # the machine is set up from the kit, so the kit's key is the current one
        return only_in_kit + on_host
    # A machine that is in service keeps its current key. A recovery kit may be outdated, so it only replaces lost keys.
    if _lacks_master_key(host) or own_kit.is_invitation:
        return on_host + only_in_kit
    return on_host


def _cluster_keys(host: Host, own_kit: Kit) -> list[str]:
    """Return the machine's cluster keys. If it has none, or the kit lists them as no longer used, the kit's come first."""
    on_host = host.secrets.get(CLUSTER, "")
    if not on_host or f"{CLUSTER}={on_host}" in own_kit.earlier_keys:
        return own_kit.keys(CLUSTER) + on_host.splitlines()
    return on_host.splitlines()


# --- --backup
#
# A backup's `place` is its folder or S3 URL. Its `to` is the same, but for a folder it also names the machine.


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
    for name, target in backups.items():
        if name in cluster_backups and target.to == requested.to:
            return _choose_for_existing(name, target, at_place)
        if name not in cluster_backups and target.place == requested.place:
            return BackupChoice(BackupChange.KEEP, name)

    # No backup is known at this place. Either one has moved there, or the user wants a new one.
    if backup_to_take_over := state.inherits:
        if backup_to_take_over not in backups:
            return Refusal.DRILL_NEEDS_KIT
        takes_over_now = state.drill_phase is DrillPhase.ENDING and backup_to_take_over not in cluster_backups
        if takes_over_now and _is_same_backup(at_place, backups[backup_to_take_over]):
            return BackupChoice(BackupChange.MOVE, backup_to_take_over)
    task, unfinished_backup = state.work.task, state.work.backup
    if unfinished_backup and unfinished_backup not in cluster_backups:
        # An interrupted run began to add or restore this backup, and the user now gives another place for it.
        return BackupChoice(BackupChange.MOVE, unfinished_backup)
    if task is Task.RESTORE and backups:
        # The backup to restore has moved. Prefer one of the same kind: a folder begins with "/", and a URL with "h".
        same_kind = [name for name, target in backups.items() if target.place[0] == requested.place[0]]
        return BackupChoice(BackupChange.MOVE, (same_kind or list(backups))[0])
    if task not in (Task.UPDATE, Task.CREATE):
        return Refusal.BACKUP_NOT_IN_KIT
    unused_name = next(name for name in numbered_names("main") if name not in backups)
    return BackupChoice(BackupChange.ADD, unused_name)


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
    """Whether the probe found a backup with the same encryption key as `target`."""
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
