"""Whether and where a recovery kit is written, and which kits the owner keeps. Pure functions."""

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
    """Why a kit would not open everything."""

    missing: SecretKind
    backup: str = ""


def find_missing_secret(kit: Kit, master: str | None) -> MissingSecret | None:
    """`master`: the fingerprint of the key that the cluster uses."""
    if master and master not in (fingerprint_of(bytes.fromhex(key)).hex() for key in kit.keys(MASTER)):
        return MissingSecret(SecretKind.MASTER_KEY)
    for name, target in kit.backups.items():
        if target.encrypt_to and not kit.private_key_for(target):
            return MissingSecret(SecretKind.PRIVATE_KEY, name)
        if not target.place.startswith("/") and "access_key" not in (target.credentials or ()):
            return MissingSecret(SecretKind.CREDENTIALS, name)
    return None


def earlier_keys(new: Kit, base: Kit) -> list[str]:
    """A new kit keeps the keys of the one that it comes from."""
    dropped = (f"{name}={key}" for name in KEYS for key in base.keys(name) if key not in new.keys(name))
    return list(dict.fromkeys((*base.earlier_keys, *dropped))) if base.atoll == KIT else []


class KitRequest(NamedTuple):
    """Why a run may write a kit."""

    is_needed: bool
    """The run must not go on without a complete kit."""
    is_asked: bool
    """--kit wants a file, even if an equal kit exists."""
    adds_identity: bool


def make_request(
    path: str | None, adds_identity: bool, is_repeated: bool, facts: Facts, state: SetupState
) -> KitRequest:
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
    """The owner's kit is up to date."""
    POSTPONE = auto()
    """The kit is outdated, but the owner of a reinstalled machine may have a newer one."""
    ASK_FOR_OLD_KIT = auto()
    """Something has changed, and only the old kit has the private keys of the backups."""
    SKIP_INCOMPLETE = auto()
    REFUSE_INCOMPLETE = auto()


def choose_action(
    new: Kit, own: Kit | None, state: SetupState, request: KitRequest, gap: MissingSecret | None
) -> KitAction:
    """`own`: the kit or invitation of this cluster that the run has read."""
    if not request.is_asked:
        if _is_up_to_date(new, own, state, request):
            return KitAction.NONE
        if own and state.work.task is Task.REINSTALL:
            return KitAction.POSTPONE
        if state.edition and not (own or request.is_needed or request.adds_identity):
            return KitAction.ASK_FOR_OLD_KIT
    if gap:
        return (
            KitAction.REFUSE_INCOMPLETE
            if request.is_needed or request.adds_identity
            else KitAction.SKIP_INCOMPLETE
        )
    return KitAction.WRITE


def _is_up_to_date(new: Kit, own: Kit | None, state: SetupState, request: KitRequest) -> bool:
    if own is None:
        return state.edition == new.edition and not request.is_needed
    if own.atoll == INVITATION:
        return not request.is_needed
    if own.drill != new.drill or (own.cluster not in ("", new.cluster)):
        return False
    if state.work.task is not Task.REINSTALL and (own.secrets, own.options) != (new.secrets, new.options):
        return False
    credentials = [{name: target.credentials for name, target in kit.backups.items()} for kit in (own, new)]
    return (own.edition, own.checksum, credentials[0]) == (new.edition, new.checksum, credentials[1])


def choose_path(wanted: str | None, facts: Facts, drill: bool, used: Collection[str]) -> str:
    """SETUP-2. A path in `used` gets no other kit, as the owner may keep copies by name."""
    names = numbered_names(wanted or f"{facts.home}/atoll-kit{'-drill' if drill else ''}")
    return next(name for name in names if name not in facts.existing_files and name not in used)


class KitAdvice(Enum):
    """What the owner is told to do with a kit. None stays on the machine, and only the last two are given up."""

    NEW = auto()
    NEW_OF_DRILL = auto()
    OF_REAL_CLUSTER = auto()
    """This cluster is only a drill."""
    NAMES_OTHER_BACKUP = auto()
    KEEP = auto()
    REPLACED = auto()
    INVITATION = auto()


def choose_advice(old: Kit | None, new: Kit | None, host: Host, is_drill: bool) -> KitAdvice:
    """SETUP-6. `old` is None if it is damaged. `new` is None unless this run has written and tried a kit."""
    if old is None:
        return KitAdvice.KEEP
    if old.atoll == INVITATION:
        return KitAdvice.INVITATION
    if is_drill and not belongs_to(host, old):
        return KitAdvice.OF_REAL_CLUSTER
    if new is None or not _all_keys(old) <= _all_keys(new):
        return KitAdvice.KEEP
    if not all(_is_named(target, new.backups) for target in old.backups.values()):
        return KitAdvice.NAMES_OTHER_BACKUP
    return KitAdvice.REPLACED


def _all_keys(kit: Kit) -> set[str]:
    return {
        *(f"{name}={key}" for name in KEYS for key in kit.keys(name)),
        *kit.earlier_keys,
        *kit.backup_keys,
    }


def _is_named(target: KitTarget, backups: Mapping[str, KitTarget]) -> bool:
    return any(
        (other.place, other.encrypt_to) == (target.place, target.encrypt_to) for other in backups.values()
    )
