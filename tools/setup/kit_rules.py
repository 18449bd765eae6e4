"""Decides whether and where `atoll setup` writes a recovery kit, and which old kits the user must keep. Does no I/O.

The cluster does not store its backups' private keys, so a new kit can be complete only if setup is given the old one. With
`state.edition`, setup can tell whether the newest kit is outdated without reading it.
"""

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from peer.objects.encryption.masters import fingerprint_of
from tools.clikit.recovery_kit import KEYS, MASTER, Kit, KitTarget
from tools.clikit.setup_state import SetupState, Task
from tools.setup.facts import Facts
from tools.setup.host import Host
from tools.setup.rules import belongs_to, numbered_names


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
    kit_fingerprints = (fingerprint_of(bytes.fromhex(key)).hex() for key in kit.keys(MASTER))
    if master_fingerprint and master_fingerprint not in kit_fingerprints:
        return MissingSecret(SecretKind.MASTER_KEY)
    for name, target in kit.backups.items():
        if target.encrypt_to and not kit.private_key_for(target):
            return MissingSecret(SecretKind.PRIVATE_KEY, name)
        is_s3 = not target.is_folder
        if is_s3 and "access_key" not in (target.credentials or ()):
            return MissingSecret(SecretKind.CREDENTIALS, name)
    return None


def earlier_keys(new: Kit, old: Kit) -> list[str]:
    """Return the replaced keys, as NAME=KEY, that a new kit must carry over from the old one so that no key is lost."""
    if old.is_invitation:
        return []
    dropped = (f"{name}={key}" for name in KEYS for key in old.keys(name) if key not in new.keys(name))
    return list(dict.fromkeys((*old.earlier_keys, *dropped)))


class KitRequest(NamedTuple):
    """The reasons that a run has to write a kit."""

    needs_kit: bool
    """The run must not continue unless the user has, or gets, a complete kit."""
    wants_new_file: bool
    """--kit asks for a file, which is written even if the user's kit is up to date."""
    adds_private_key: bool
    """--identity gives the private key of a backup, to be added to the kit."""


def make_request(
    path: str | None, facts: Facts, state: SetupState, *, adds_private_key: bool, continues_run: bool
) -> KitRequest:
    """`path` is the value of --kit. `continues_run` is true if this run continues an interrupted one."""
    known_paths, work = state.kits, state.work
    is_new_path = path is not None and path not in known_paths
    # The user has moved the kit at `path` away, and names that path again. That asks for another kit, unless the command
    # is only repeated to finish the interrupted run that wrote the first one.
    is_file_absent = path is not None and path not in facts.existing_files
    changes_keys_or_backups = work.task.creates_cluster or bool(work.backup) or state.is_drill_ending
    return KitRequest(
        needs_kit=is_new_path or changes_keys_or_backups,
        wants_new_file=is_new_path or (is_file_absent and not continues_run),
        adds_private_key=adds_private_key,
    )


class KitAction(Enum):
    WRITE = auto()
    NONE = auto()
    """The user's kit is up to date."""
    POSTPONE = auto()
    """The kit given after a reinstallation of the system is outdated. The user may have a newer one, so this run writes
    none, and the next run does."""
    ASK_FOR_OLD_KIT = auto()
    """Keys or backups have changed, and only the old kit has the backups' private keys."""
    SKIP_INCOMPLETE = auto()
    """The kit would lack a secret. Warn, and continue without writing it."""
    REFUSE_INCOMPLETE = auto()
    """The kit would lack a secret, and the run cannot do without it."""


def choose_action(
    new: Kit, current: Kit | None, state: SetupState, request: KitRequest, missing: MissingSecret | None
) -> KitAction:
    """Decide whether to write the kit `new`. `current` is this cluster's kit or invitation, if the run has read one."""
    must_be_complete = request.needs_kit or request.adds_private_key
    if not request.wants_new_file:
        if _is_up_to_date(new, current, state, request):
            return KitAction.NONE
        if current and state.work.task is Task.REINSTALL:
            return KitAction.POSTPONE
        has_kit_elsewhere = current is None and bool(state.edition)
        if has_kit_elsewhere and not must_be_complete:  # a run that needs a kit tries to write one, below
            return KitAction.ASK_FOR_OLD_KIT
    if missing:
        return KitAction.REFUSE_INCOMPLETE if must_be_complete else KitAction.SKIP_INCOMPLETE
    return KitAction.WRITE


def _is_up_to_date(new: Kit, current: Kit | None, state: SetupState, request: KitRequest) -> bool:
    """Whether the recovery kit that the user already has is as good as `new`."""
    if current is None:
        return state.edition == new.edition and not request.needs_kit
    if current.is_invitation:  # the recovery kit was written on another machine, and we rely on that one
        return not request.needs_kit
    is_same_cluster = current.cluster in ("", new.cluster)  # the first kit may not have the cluster's id yet
    if current.drill != new.drill or not is_same_cluster:
        return False
    # After a reinstallation the options come from the disks, so they may differ although the kit is still good.
    has_same_settings = current.secrets == new.secrets and current.options == new.options
    if not has_same_settings and state.work.task is not Task.REINSTALL:
        return False
    # The checksum is a hash of all key versions and private keys. Neither it nor the edition covers S3 credentials.
    has_same_hashes = current.edition == new.edition and current.checksum == new.checksum
    return has_same_hashes and _credentials(current) == _credentials(new)


def _credentials(kit: Kit) -> dict[str, dict[str, str] | None]:
    return {name: target.credentials for name, target in kit.backups.items()}


def choose_path(requested: str | None, facts: Facts, is_drill: bool, used_paths: Collection[str]) -> str:
    """Return a path that overwrites no file (SETUP-2). Paths of earlier kits are avoided even if the files are gone,
    because the user may keep copies under the same names."""
    names = numbered_names(requested or f"{facts.home}/atoll-kit{'-drill' if is_drill else ''}")
    return next(name for name in names if name not in facts.existing_files and name not in used_paths)


class KitAdvice(Enum):
    """What the user is advised to do with a kit. REPLACED and INVITATION mean to delete it. All others mean
    to store it away from this machine."""

    NEW = auto()
    NEW_OF_DRILL = auto()
    OF_REAL_CLUSTER = auto()
    """Keep it: this cluster is only a drill, and the kit belongs to the real one."""
    NAMES_OTHER_BACKUP = auto()
    """Keep it: it names a backup that the new kit does not."""
    KEEP = auto()
    REPLACED = auto()
    INVITATION = auto()


def choose_advice(old: Kit | None, new: Kit | None, host: Host, is_drill: bool) -> KitAdvice:
    """Advise deleting the `old` kit only if the `new` one has all its keys and backups (SETUP-6).

    `old` is None if it is damaged. `new` is None unless this run has written and tested a kit.
    """
    if old is None:
        return KitAdvice.KEEP
    if old.is_invitation:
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
