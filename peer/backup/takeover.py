"""Decides who may write a target, and what a restore of everything may do to a cluster (BACKUP-3, CATALOG-1). Pure."""

from __future__ import annotations

from enum import Enum, auto

from peer.backup.records import Restored


class Owner(Enum):
    """Whose backup lies at a target."""

    THIS_CLUSTER = auto()
    OTHER_BACKUP = auto()
    """It is not the backup that was added under this name, as when the wrong disk is mounted."""
    NOBODY = auto()
    """The target has lost the name of its writer, and this cluster has written it before."""
    OTHER_CLUSTER = auto()


class Takeover(Enum):
    """Whether a cluster may take over the target of another."""

    ALLOWED = auto()
    NOT_RESTORED = auto()
    UNCONFIRMED = auto()


class Begin(Enum):
    """What the first step of a restore of everything does."""

    START = auto()
    RESUME = auto()
    REPEAT = auto()
    """The same restore has ended before, so accounts stay as they are."""
    REFUSE = auto()


def owner_of(writer: str | None, cluster: str, found_id: str, added_id: str, *, has_salt: bool) -> Owner:
    """`found_id` is the backup at the target. `added_id` is the one that is being changed, or "" for a new one."""
    if added_id not in ("", found_id):
        return Owner.OTHER_BACKUP
    if writer == cluster:
        return Owner.THIS_CLUSTER
    return Owner.NOBODY if writer is None and has_salt else Owner.OTHER_CLUSTER


def decide_takeover(restored: Restored | None, backup_id: str, *, confirm: bool) -> Takeover:
    if restored is None or restored.backup_id != backup_id or not restored.complete or restored.used:
        return Takeover.NOT_RESTORED
    return Takeover.ALLOWED if confirm else Takeover.UNCONFIRMED


def decide_begin(before: Restored | None, backup_id: str, at_us: int, *, is_empty: bool) -> Begin:
    if before is None or (before.backup_id, before.at_us) != (backup_id, at_us):
        return Begin.START if is_empty else Begin.REFUSE
    if not before.complete:
        return Begin.RESUME
    return Begin.START if is_empty else Begin.REPEAT
