"""Decides whether and where `atoll setup` writes a recovery kit, and which old kits the user must keep. All functions
are pure.

A recovery kit is a text file with a cluster's keys and the locations and private keys of its backups. The cluster does
not store those private keys, so a new kit can be complete only if setup is given the old one. An invitation is a
similar file that lets a further machine join.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from peer.objects.encryption.masters import fingerprint_of
from tools.cli.setup.facts import Facts
from tools.cli.setup.host import Host
from tools.cli.setup.kit import INVITATION, KEYS, KIT, MASTER, Kit, KitTarget
from tools.cli.setup.rules import belongs_to, numbered_names
from tools.cli.setup.state import SetupState, Task


class SecretKind(Enum):
    MASTER_KEY = auto()
    PRIVATE_KEY = auto()
    CREDENTIALS = auto()


class MissingSecret(NamedTuple):
    """A secret that a kit would need to give access to all data, but lacks."""

    kind: SecretKind
    backup: str = ""
    """The name of the backup that the secret is for, if any."""


def find_missing_secret(kit: Kit, master_fingerprint: str | None) -> MissingSecret | None:
    """`master_fingerprint` identifies the master key that the cluster uses, if any."""
    if master_fingerprint and master_fingerprint not in (
        fingerprint_of(bytes.fromhex(key)).hex() for key in kit.keys(MASTER)
    ):
        return MissingSecret(SecretKind.MASTER_KEY)
    for name, target in kit.backups.items():
        if target.encrypt_to and not kit.private_key_for(target):
            return MissingSecret(SecretKind.PRIVATE_KEY, name)
        if not target.place.startswith("/") and "access_key" not in (target.credentials or ()):
            return MissingSecret(SecretKind.CREDENTIALS, name)
    return None


def earlier_keys(new: Kit, old: Kit) -> list[str]:
    """Return the replaced keys, as NAME=KEY, that a new kit must carry over from the old one so that no key is lost."""
    dropped = (f"{name}={key}" for name in KEYS for key in old.keys(name) if key not in new.keys(name))
    return list(dict.fromkeys((*old.earlier_keys, *dropped))) if old.atoll == KIT else []


class KitRequest(NamedTuple):
    """The reasons that a run has to write a kit."""

    is_needed: bool
    """The run must not continue without a complete kit."""
    is_asked: bool
    """--kit asks for a file, even if an identical kit exists."""
    adds_identity: bool
    """--identity adds the private key of a backup."""


def make_request(
    path: str | None, adds_identity: bool, is_repeated: bool, facts: Facts, state: SetupState
) -> KitRequest:
    """`path` is the value of --kit. `is_repeated` is true if this run continues an interrupted one."""
    is_new_path = path is not None and path not in state.kits
    was_deleted = path is not None and not is_repeated and path not in facts.existing_files
    work = state.work
    return KitRequest(
        is_new_path or work.task.creates_cluster or bool(work.backup) or work.resumes,
        is_new_path or was_deleted,
        adds_identity,
    )


class KitAction(Enum):
    WRITE = auto()
    NONE = auto()
    """The user's kit is up to date."""
    POSTPONE = auto()
    """The kit given for a reinstallation is outdated, but the user may have a newer one."""
    ASK_FOR_OLD_KIT = auto()
    """Keys or backups have changed, and only the old kit has the backups' private keys."""
    SKIP_INCOMPLETE = auto()
    """The kit would lack a secret. Warn, and continue without writing it."""
    REFUSE_INCOMPLETE = auto()
    """The kit would lack a secret, and the run cannot do without it."""


def choose_action(
    new: Kit, current: Kit | None, state: SetupState, request: KitRequest, missing: MissingSecret | None
) -> KitAction:
    """`new` is the kit that would be written. `current` is this cluster's kit or invitation, if the run has read
    one."""
    if not request.is_asked:
        if _is_up_to_date(new, current, state, request):
            return KitAction.NONE
        if current and state.work.task is Task.REINSTALL:
            return KitAction.POSTPONE
        if state.edition and not (current or request.is_needed or request.adds_identity):
            return KitAction.ASK_FOR_OLD_KIT
    if missing:
        return (
            KitAction.REFUSE_INCOMPLETE
            if request.is_needed or request.adds_identity
            else KitAction.SKIP_INCOMPLETE
        )
    return KitAction.WRITE


def _is_up_to_date(new: Kit, current: Kit | None, state: SetupState, request: KitRequest) -> bool:
    if current is None:
        return state.edition == new.edition and not request.is_needed
    if current.atoll == INVITATION:
        return not request.is_needed
    if current.drill != new.drill or (current.cluster not in ("", new.cluster)):
        return False
    if state.work.task is not Task.REINSTALL and (current.secrets, current.options) != (
        new.secrets,
        new.options,
    ):
        return False
    credentials = [
        {name: target.credentials for name, target in kit.backups.items()} for kit in (current, new)
    ]
    return (current.edition, current.checksum, credentials[0]) == (new.edition, new.checksum, credentials[1])


def choose_path(requested: str | None, facts: Facts, is_drill: bool, used_paths: Collection[str]) -> str:
    """Return a path that overwrites no file (SETUP-2). Paths of earlier kits are avoided even if the files are gone,
    because the user may keep copies under the same names."""
    names = numbered_names(requested or f"{facts.home}/atoll-kit{'-drill' if is_drill else ''}")
    return next(name for name in names if name not in facts.existing_files and name not in used_paths)


class KitAdvice(Enum):
    """What the user is advised to do with a kit. No kit should stay on the machine, but only REPLACED and INVITATION
    may be discarded."""

    NEW = auto()
    NEW_OF_DRILL = auto()
    OF_REAL_CLUSTER = auto()
    """Keep it: this cluster is only a drill (a trial restore), and the kit belongs to the real one."""
    NAMES_OTHER_BACKUP = auto()
    KEEP = auto()
    REPLACED = auto()
    INVITATION = auto()


def choose_advice(old: Kit | None, new: Kit | None, host: Host, is_drill: bool) -> KitAdvice:
    """Advise deleting the `old` kit only if the `new` one has all its keys and backups (SETUP-6).

    `old` is None if it is damaged. `new` is None unless this run has written and tested a kit.
    """
    if old is None:
        return KitAdvice.KEEP
    if old.atoll == INVITATION:
        return KitAdvice.INVITATION
    if is_drill and not belongs_to(host, old):
        return KitAdvice.OF_REAL_CLUSTER
    if new is None or not _all_keys(old) <= _all_keys(new):
        return KitAdvice.KEEP
    if not all(_is_listed(target, new.backups) for target in old.backups.values()):
        return KitAdvice.NAMES_OTHER_BACKUP
    return KitAdvice.REPLACED


def _all_keys(kit: Kit) -> set[str]:
    return {
        *(f"{name}={key}" for name in KEYS for key in kit.keys(name)),
        *kit.earlier_keys,
        *kit.backup_keys,
    }


def _is_listed(target: KitTarget, backups: Mapping[str, KitTarget]) -> bool:
    return any(
        (other.place, other.encrypt_to) == (target.place, target.encrypt_to) for other in backups.values()
    )
