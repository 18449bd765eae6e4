"""Decides what `atoll setup --backup PLACE` means. All functions are pure.

The flag may name a backup that is known, say where a known backup has moved to, or ask for a new one.
"""

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from peer.services.backup.target.ciphers import PLAIN, for_recipient
from tools.clikit.recovery_kit import KitTarget
from tools.clikit.setup_state import DrillPhase, SetupState, Task
from tools.setup.facts import BackupAtPlace, PlaceStatus
from tools.setup.rules import Refusal, numbered_names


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
        # `to` is the place, but for a folder it is MACHINE:/FOLDER. The same folder on another machine is another backup.
        if name in cluster_backups and target.to == requested.to:
            return _choose_for_existing(name, target, at_place)
        # If the cluster does not write the backup yet, its machine does not matter, because this one will write it.
        if name not in cluster_backups and target.place == requested.place:
            return BackupChoice(BackupChange.KEEP, name)
    return _choose_for_new_place(requested, at_place, state, backups, cluster_backups)


def _choose_for_existing(
    name: str, target: KitTarget, at_place: PlaceStatus | BackupAtPlace
) -> BackupChoice | Refusal:
    """The cluster already writes a backup to the requested place."""
    if at_place is PlaceStatus.NO_BACKUP:  # its disk has been replaced by an empty one
        return BackupChoice(BackupChange.RESTART, name)
    if at_place is PlaceStatus.NOT_MOUNTED:
        return Refusal.BACKUP_NOT_MOUNTED
    if at_place is PlaceStatus.UNKNOWN or _has_same_key(at_place, target):
        return BackupChoice(BackupChange.KEEP, name)
    return Refusal.OTHER_BACKUP_THERE


def _choose_for_new_place(
    requested: KitTarget,
    at_place: PlaceStatus | BackupAtPlace,
    state: SetupState,
    backups: Mapping[str, KitTarget],
    cluster_backups: Collection[str],
) -> BackupChoice | Refusal:
    """No backup is known at the requested place. Either one has moved there, or the user wants a new one."""
    backup_to_take_over = state.inherits  # its name, or ""
    if backup_to_take_over:
        if backup_to_take_over not in backups:  # only the drill's kit describes it, and that was not given
            return Refusal.DRILL_NEEDS_KIT
        takes_over_now = state.drill_phase is DrillPhase.ENDING and backup_to_take_over not in cluster_backups
        if takes_over_now and _has_same_key(at_place, backups[backup_to_take_over]):
            # The drill was restored from a disk at /mnt/a. That disk is now mounted at /mnt/b.
            return BackupChoice(BackupChange.MOVE, backup_to_take_over)
    task, unfinished_backup = state.work.task, state.work.backup
    if unfinished_backup and unfinished_backup not in cluster_backups:
        # An interrupted run began to add or restore this backup, and the user now gives another place for it.
        return BackupChoice(BackupChange.MOVE, unfinished_backup)
    if task is Task.RESTORE and backups:
        # The backup to restore has moved. Prefer one of the same kind: a folder begins with "/", and a URL with "h".
        same_kind = [name for name, target in backups.items() if target.place[0] == requested.place[0]]
        return BackupChoice(BackupChange.MOVE, (same_kind or list(backups))[0])
    # Only a machine that is in service, or creates an empty cluster, can add a backup.
    may_add_backup = task in (Task.UPDATE, Task.CREATE)
    if not may_add_backup:
        return Refusal.BACKUP_NOT_IN_KIT
    unused_name = next(name for name in numbered_names("main") if name not in backups)
    return BackupChoice(BackupChange.ADD, unused_name)


def _has_same_key(at_place: PlaceStatus | BackupAtPlace, target: KitTarget) -> bool:
    """Whether the probe found a backup with the encryption key of `target`. Setup recognizes a backup only by its key, so
    it cannot tell two unencrypted ones apart."""
    cipher = for_recipient(target.encrypt_to) if target.encrypt_to else PLAIN
    return at_place == BackupAtPlace(cipher.fingerprint)


def choose_store(backups: Mapping[str, KitTarget]) -> BackupChoice | Refusal:
    """Decide which backup is meant by credentials that come without --backup. The kit must have exactly one in S3."""
    in_s3 = [name for name, target in backups.items() if not target.machine]
    return BackupChoice(BackupChange.KEEP, in_s3[0]) if len(in_s3) == 1 else Refusal.STORE_UNCLEAR
