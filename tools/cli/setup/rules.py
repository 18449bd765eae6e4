"""What a run does: its task, address, zone, drill, keys and --backup. Pure functions; `words` has the sentences."""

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
    """The kit's checksum does not cover the cluster's id, so a mistyped id must not make a good kit useless."""
    shared = {
        name for name in (CLUSTER, ROOT) if set(kit.keys(name)) & set(host.secrets.get(name, "").split())
    }
    if not (host.cluster and kit.cluster):
        return CLUSTER in shared
    return shared == {CLUSTER, ROOT} or SequenceMatcher(None, host.cluster, kit.cluster).ratio() > 0.75


def state_applies(facts: Facts, state: SetupState) -> bool:
    """False if earlier runs have put no key to use, and this one does not continue them: they are then forgotten."""
    if facts.host.member_dir or CLUSTER in facts.host.secrets:
        return True
    if facts.unfinished_kit is None:
        return False
    return facts.given_kit is None or facts.given_kit.checksum in (
        state.source,
        facts.unfinished_kit.checksum,
    )


def choose_task(host: Host, state: SetupState, given: Kit | None) -> Task | Refusal:
    if given and not belongs_to(host, given) and given.checksum != state.source:
        if host.member_dir:
            return Refusal.DISK_OF_OTHER_CLUSTER
        if host.secrets.keys() & KEYS:
            return Refusal.KEYS_OF_OTHER_CLUSTER
    if state.work.task is not Task.UPDATE:
        return state.work.task  # SETUP-3
    if not host.disks:
        return Refusal.NO_DISKS_GIVEN
    if host.member_dir:
        return Task.UPDATE if host.is_installed else Task.REINSTALL
    if given and given.atoll == INVITATION:
        return Task.JOIN
    if host.has_served or "join" in host.configured or (given and CLUSTER in host.secrets):
        return Refusal.DISKS_MISSING
    return Task.RESTORE if given else Task.CREATE


# --- --advertise and --zone


def choose_address(facts: Facts, task: Task, wanted: str | None, listening: str) -> Options | Refusal:
    """The options for --advertise. `listening` is the service's --host."""
    host = facts.host
    if wanted is None:
        needs_vpn = task is Task.REINSTALL and host.member_dir and host.disks[host.member_dir].own_vpn
        return Refusal.VPN_MISSING if needs_vpn and not facts.addresses else {}
    if not is_address(wanted):
        return Refusal.NOT_AN_ADDRESS
    if is_loopback(wanted) or is_wildcard(wanted):
        return Refusal.ADDRESS_UNREACHABLE
    if wanted not in facts.addresses:
        return Refusal.ADDRESS_MISSING
    if listening not in (wanted, "::" if ":" in wanted else "0.0.0.0"):
        return Refusal.ADDRESS_NOT_SERVED
    return {"advertise": wanted}


def choose_zone(facts: Facts, task: Task, wanted: str | None) -> Options | Refusal:
    """The options for --zone. Disks are named after the host, so that the machines of a zone can be told apart.

    Disks do not remember that their zone was chosen, and machines that merely have one name are given separate zones.
    So a reinstalled system states its zone again, unless that is its host name.
    """
    host = facts.host
    if wanted is not None and not re.fullmatch(r"\w[\w.-]{0,62}", wanted, re.ASCII):
        return Refusal.NOT_A_ZONE
    is_one_zone = {seen.zone for seen in host.disks.values() if seen.member} == {host.name}
    if (
        task is Task.REINSTALL
        and is_one_zone
        and host.name != facts.hostname
        and "zone" not in host.configured
    ):
        wanted = wanted or host.name
    name = host.configured.get("name", facts.hostname.partition(".")[0])
    return {"zone": wanted, "name": name} if wanted else {}


def check_rezoning(before: str, after: str, cluster: ClusterFacts | None) -> Refusal | None:
    """A backup to a folder is written by any machine of the zone that it names."""
    if cluster is None:
        return Refusal.ZONE_NEEDS_CLUSTER
    writers = {target.machine for target in cluster.backups.values()}
    return Refusal.ZONE_HAS_BACKUP if writers & {before, after} else None


# --- the drill


def next_drill_phase(now: DrillPhase, wish: bool | None, base: Kit) -> DrillPhase | Refusal:
    """`wish` is --drill or --no-drill. Every restore begins as a drill, and no drill begins again once it ends."""
    if wish is True and now is not DrillPhase.RUNNING:
        return Refusal.TOO_LATE_FOR_DRILL
    if wish is False and now is DrillPhase.RUNNING:
        return DrillPhase.ENDING if base.secrets else Refusal.DRILL_NEEDS_KIT
    return now


def is_reinstalled_drill(host: Host, kit: Kit) -> bool:
    """After a reinstallation only the kit says so. Disks that remember alerts show that the drill has ended since."""
    return kit.drill and host.options.keys().isdisjoint(NOT_IN_A_DRILL)


def concerns_restore(state: SetupState, given: Kit | None, wish: bool | None) -> bool:
    """Whether a run restores, ends a drill, or repeats such a command. `wish` is --drill or --no-drill."""
    has_old_kit = given is not None and given.checksum == state.source
    return has_old_kit or wish is not None or state.work.resumes


class TakeoverCheck(Enum):
    """What a run must find out about the restored backup before it changes anything."""

    NONE = auto()
    REQUIRED = auto()
    """The run is refused unless the cluster may take the backup over."""
    OPTIONAL = auto()
    """If it may not, the new backup of this run takes its place."""


def choose_takeover_check(
    state: SetupState, kit: Kit, existing: Collection[str] | None, was_ending: bool
) -> TakeoverCheck | Refusal:
    """`existing`: the cluster's backups, if it answers. `was_ending`: an earlier run began to end the drill."""
    if state.drill_phase is not DrillPhase.ENDING or not state.inherits or state.work.task is Task.RESTORE:
        return TakeoverCheck.NONE
    if existing is None:
        return TakeoverCheck.NONE if was_ending else Refusal.DRILL_NOT_ANSWERING
    if state.inherits in existing:
        return TakeoverCheck.NONE
    if state.inherits not in kit.backups:
        return Refusal.DRILL_NEEDS_KIT
    return TakeoverCheck.OPTIONAL if state.work.backup else TakeoverCheck.REQUIRED


_OF_THE_CHOICE = (CaveatKind.OTHER_IN_FUTURE, CaveatKind.OTHER_WRITER, CaveatKind.OTHERS_UNNAMED)


def topic_of(caveat: Caveat) -> str:
    """Usually the place of another backup. "" for what only the first comparison finds."""
    return "" if caveat.kind in _OF_THE_CHOICE else caveat.names[0]


def topics_to_keep(verdict: Verdict) -> set[str]:
    """What an earlier comparison has found stays, unless this one could look at it again."""
    unread = (CaveatKind.OTHER_UNREADABLE, CaveatKind.OTHER_UNKNOWN)
    return {"", *(topic_of(caveat) for caveat in verdict.caveats + verdict.notes if caveat.kind in unread)}


# --- the keys (SETUP-2)


def choose_keys(
    facts: Facts, work: PendingWork, own: Kit, base: Kit, encrypt: bool | None
) -> dict[str, str] | Refusal:
    """The machine's secrets, with the keys that it is to have. `own` has this cluster's keys, or is empty. `base` may
    be the kit of the cluster that is restored, whose keys are never used again."""
    host = facts.host
    if _has_broken_master_key(facts, work.task):
        return Refusal.MASTER_KEY_UNREADABLE
    keys = {**host.secrets, MASTER: "\n".join(_master_keys(host, work.task, own))}
    keys[CLUSTER] = "\n".join(_cluster_keys(host, own)) or facts.fresh_keys[CLUSTER]
    if work.task.creates_cluster and not work.has_root_key:
        keys[ROOT] = own.secrets.get(ROOT) or facts.fresh_keys[ROOT]
    may_choose = work.task is Task.RESTORE or (work.task is Task.CREATE and not host.member_dir)
    by_default = MASTER in base.secrets or not base.secrets
    if may_choose and not keys[MASTER] and (by_default if encrypt is None else encrypt):
        keys[MASTER] = facts.fresh_keys[MASTER]
    if MASTER in host.unreadable and not keys[MASTER]:
        return Refusal.MASTER_KEY_MISSING
    if encrypt not in (None, bool(keys[MASTER])):
        return Refusal.ENCRYPTION_IS_FIXED
    return {name: text for name, text in keys.items() if text}


def _has_broken_master_key(facts: Facts, task: Task) -> bool:
    """A file that is there but unreadable may hold a key that no kit has, so it must not be replaced."""
    host, (option, usual) = facts.host, SECRET_FILES[MASTER]
    is_named = KEY_COMMAND in host.options or host.options.get(option) in facts.existing_files
    is_there = (is_named and task is Task.UPDATE) or str(system.ETC / usual) in facts.existing_files
    return MASTER in host.unreadable and is_there


def _master_keys(host: Host, task: Task, own: Kit) -> list[str]:
    """The newest first. A running machine takes none from a kit, which may be outdated."""
    held = host.secrets.get(MASTER, "").splitlines()
    if task is Task.REINSTALL:  # an outdated kit may have been tried just before
        held = [key for key in held if f"{MASTER}={key}" not in own.earlier_keys]
    more = [key for key in own.keys(MASTER) if key not in held]
    if task is not Task.UPDATE:
        return more + held
    return held + more if MASTER in host.unreadable or own.atoll == INVITATION else held


def _cluster_keys(host: Host, own: Kit) -> list[str]:
    held = host.secrets.get(CLUSTER, "")
    was_replaced_meanwhile = f"{CLUSTER}={held}" in own.earlier_keys
    return own.keys(CLUSTER) + held.splitlines() if was_replaced_meanwhile or not held else held.splitlines()


# --- --backup


class BackupChange(Enum):
    KEEP = auto()
    """The kit has this place already."""
    MOVE = auto()
    """A backup that the cluster does not write yet gets this place, and keeps its key."""
    ADD = auto()
    """A new backup, with a new key."""
    RESTART = auto()
    """The place of a backup is empty, so that begins anew. It keeps its name and key, and so the kit stays valid."""


class BackupChoice(NamedTuple):
    change: BackupChange
    name: str


def choose_backup(
    wanted: KitTarget,
    found: PlaceStatus | BackupAtPlace,
    state: SetupState,
    backups: Mapping[str, KitTarget],
    existing: Collection[str],
) -> BackupChoice | Refusal:
    """Which of the kit's `backups` --backup means. The cluster writes those in `existing`."""
    work, inherited = state.work, backups.get(state.inherits)
    for name, target in backups.items():
        if name in existing and target.to == wanted.to:
            return _choose_for_existing(name, target, found)
        if name not in existing and target.place == wanted.place:
            return BackupChoice(BackupChange.KEEP, name)
    if state.inherits and not inherited:
        return Refusal.DRILL_NEEDS_KIT
    if (
        inherited
        and state.drill_phase is DrillPhase.ENDING
        and state.inherits not in existing
        and _holds(found, inherited)
    ):
        return BackupChoice(BackupChange.MOVE, state.inherits)
    if work.backup and work.backup not in existing:
        return BackupChoice(BackupChange.MOVE, work.backup)
    if work.task is Task.RESTORE and backups:  # prefer a folder for a folder, and a store for a store
        return BackupChoice(
            BackupChange.MOVE, max(backups, key=lambda name: backups[name].place[0] == wanted.place[0])
        )
    if work.task not in (Task.UPDATE, Task.CREATE):
        return Refusal.BACKUP_NOT_IN_KIT
    return BackupChoice(
        BackupChange.ADD, next(name for name in numbered_names("main") if name not in backups)
    )


def _choose_for_existing(
    name: str, target: KitTarget, found: PlaceStatus | BackupAtPlace
) -> BackupChoice | Refusal:
    if found is PlaceStatus.NO_BACKUP:
        return BackupChoice(BackupChange.RESTART, name)
    if found is PlaceStatus.NOT_MOUNTED:
        return Refusal.BACKUP_NOT_MOUNTED
    if found is PlaceStatus.UNKNOWN or _holds(found, target):
        return BackupChoice(BackupChange.KEEP, name)
    return Refusal.OTHER_BACKUP_THERE


def _holds(found: PlaceStatus | BackupAtPlace, target: KitTarget) -> bool:
    return found == BackupAtPlace(
        (for_recipient(target.encrypt_to) if target.encrypt_to else PLAIN).fingerprint
    )


def choose_store(backups: Mapping[str, KitTarget]) -> BackupChoice | Refusal:
    """For credentials without --backup."""
    stores = [name for name, target in backups.items() if not target.machine]
    return BackupChoice(BackupChange.KEEP, stores[0]) if len(stores) == 1 else Refusal.STORE_UNCLEAR


def numbered_names(name: str) -> Iterator[str]:
    return itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
