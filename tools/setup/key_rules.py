"""Decides which keys a machine has after `atoll setup`. All functions are pure.

A cluster has three keys. CLUSTER authenticates its machines to each other. MASTER encrypts the data, and is absent if the
cluster does not encrypt. ROOT is the administrator's. The first two can be rotated, so each is a text with one version
per line, the current version first.

A key comes from the machine (`host.secrets`), from a kit, or is newly generated (`facts.fresh_keys`). A recovery kit may be
old, but an invitation was just printed.
"""

from tools.clikit.recovery_kit import CLUSTER, KIT, MASTER, ROOT, Kit
from tools.clikit.setup_state import PendingWork, Task
from tools.setup import system
from tools.setup.facts import Facts
from tools.setup.host import Host
from tools.setup.options import KEY_COMMAND, SECRET_FILES
from tools.setup.rules import Refusal


def choose_keys(
    facts: Facts, work: PendingWork, kit: Kit, encrypt: bool | None, *, is_own_kit: bool
) -> dict[str, str] | Refusal:
    """Return the keys that the machine should have, together with its other secrets, by name.

    `kit` is empty if there is none. Its keys are used only if it is this cluster's own, so a restored cluster never reuses
    those of the old cluster. `encrypt` is True for --encrypt, and False for --no-encrypt.
    """
    host, task = facts.host, work.task
    own_kit = kit if is_own_kit else Kit(atoll=KIT)  # an empty kit
    if _must_repair_master_key(facts, task):
        return Refusal.MASTER_KEY_UNREADABLE
    keys = dict(host.secrets)
    keys[MASTER] = "\n".join(_master_keys(host, task, own_kit))
    keys[CLUSTER] = "\n".join(_cluster_keys(host, own_kit)) or facts.fresh_keys[CLUSTER]
    # A new cluster starts with a random root key. Setup installs its own instead, once, and then sets `has_root_key`.
    if task.creates_cluster and not work.has_root_key:
        keys[ROOT] = own_kit.secrets.get(ROOT) or facts.fresh_keys[ROOT]
    if not keys[MASTER] and _turns_encryption_on(host, task, kit, encrypt):
        keys[MASTER] = facts.fresh_keys[MASTER]
    is_encrypted = bool(keys[MASTER])
    if MASTER in host.unreadable and not is_encrypted:  # the kit did not have it either
        return Refusal.MASTER_KEY_MISSING
    if host.is_locked:
        return Refusal.DISKS_LOCKED
    if encrypt is not None and encrypt != is_encrypted:
        return Refusal.ENCRYPTION_IS_FIXED
    return {name: text for name, text in keys.items() if text}


def _turns_encryption_on(host: Host, task: Task, kit: Kit, encrypt: bool | None) -> bool:
    """Only a new cluster can choose. By default it encrypts, unless it is restored from a cluster that did not."""
    has_cluster_disk = bool(host.member_dir)  # an interrupted CREATE may have made the cluster already
    may_choose = task is Task.RESTORE or (task is Task.CREATE and not has_cluster_disk)
    if not may_choose:
        return False
    if encrypt is not None:
        return encrypt
    has_kit = bool(kit.secrets)
    return MASTER in kit.secrets or not has_kit


def _must_repair_master_key(facts: Facts, task: Task) -> bool:
    """Whether the master key's file or command is broken, and setup must not work around that with the kit's key.

    The broken source may hold a version of the key that no kit has.
    """
    host = facts.host
    if MASTER not in host.unreadable:
        return False
    file_option, default_file = SECRET_FILES[MASTER]
    if str(system.ETC / default_file) in facts.existing_files:  # the kit's key would overwrite this file
        return True
    # After a reinstallation, the disks still name the old system's file or command. It is no surprise if that fails.
    if task is not Task.UPDATE:
        return False
    has_command = KEY_COMMAND in host.options
    has_file = host.options.get(file_option) in facts.existing_files
    return has_command or has_file


def _is_retired(name: str, version: str, kit: Kit) -> bool:
    """Whether the kit lists this version of the key `name` as no longer used."""
    return f"{name}={version}" in kit.earlier_keys


def _master_keys(host: Host, task: Task, own_kit: Kit) -> list[str]:
    """Merge the machine's versions of the master key with the kit's."""
    on_host = host.secrets.get(MASTER, "").splitlines()
    if task is Task.REINSTALL:
        # The user first tried an outdated kit, whose key was installed, and now gives the right kit.
        on_host = [version for version in on_host if not _is_retired(MASTER, version, own_kit)]
    only_in_kit = [version for version in own_kit.keys(MASTER) if version not in on_host]
    if task is not Task.UPDATE:  # the machine is set up from the kit, so the kit's version is the current one
        return only_in_kit + on_host
    # A machine in service keeps its current version. It adds those of an invitation, which is up to date. A recovery kit
    # may be outdated, so it is used only if the machine has lost its key.
    if own_kit.is_invitation or MASTER in host.unreadable:
        return on_host + only_in_kit
    return on_host


def _cluster_keys(host: Host, own_kit: Kit) -> list[str]:
    """Return the machine's versions of the cluster key. The kit's come first if the machine has none, or if its only
    version is retired, as when it has missed a rotation."""
    on_host = host.secrets.get(CLUSTER, "").splitlines()
    has_only_retired_version = len(on_host) == 1 and _is_retired(CLUSTER, on_host[0], own_kit)
    if not on_host or has_only_retired_version:
        return own_kit.keys(CLUSTER) + on_host
    return on_host
