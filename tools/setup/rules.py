"""Decides the task of an `atoll setup` run, and checks the flags --advertise and --zone.

All functions are pure. Most return either a decision or a `Refusal`, which names an error message.
"""

import itertools
import re
from collections.abc import Iterator
from difflib import SequenceMatcher
from enum import Enum, auto

from atoll.base.addresses import is_address, is_loopback
from peer.runtime.settings import is_wildcard
from tools.clikit.recovery_kit import CLUSTER, KEYS, ROOT, Kit
from tools.clikit.setup_state import SetupState, Task
from tools.setup.facts import ClusterFacts, Facts
from tools.setup.host import Host
from tools.setup.options import Options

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
    DISKS_LOCKED = auto()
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

    A kit's checksum does not cover the cluster id, and a typo in the id must not make a good kit useless. So it is enough
    if the id is very similar, or if both the cluster key and the root key match.
    """
    shared_keys = {
        name for name in (CLUSTER, ROOT) if set(kit.keys(name)) & set(host.secrets.get(name, "").split())
    }
    host_id, kit_id = host.cluster, kit.cluster
    if not (host_id and kit_id):  # keys are written before the cluster is created and gets its id
        return CLUSTER in shared_keys
    id_similarity = SequenceMatcher(None, host_id, kit_id).ratio()
    return shared_keys == {CLUSTER, ROOT} or id_similarity > MIN_ID_SIMILARITY


def state_applies(facts: Facts, state: SetupState) -> bool:
    """Whether this run builds on the state that earlier runs saved. If not, it starts afresh."""
    if facts.host.member_dir or CLUSTER in facts.host.secrets:  # the machine already has a cluster's key
        return True
    unfinished_kit, given_kit = facts.unfinished_kit, facts.given_kit
    if unfinished_kit is None:
        return False
    # An earlier run wrote a kit, and was interrupted before it installed the keys. This run continues it, unless the
    # user now gives an unrelated kit.
    if given_kit is None:
        return True
    return state.was_restored_from(given_kit) or given_kit.checksum == unfinished_kit.checksum


def choose_task(host: Host, state: SetupState, given_kit: Kit | None) -> Task | Refusal:
    is_foreign_kit = given_kit and not (belongs_to(host, given_kit) or state.was_restored_from(given_kit))
    if is_foreign_kit and host.member_dir:
        return Refusal.DISK_OF_OTHER_CLUSTER
    if is_foreign_kit and host.secrets.keys() & KEYS:
        return Refusal.KEYS_OF_OTHER_CLUSTER
    if state.unfinished_task:  # an interrupted run began it
        return state.unfinished_task
    if not host.disks:
        return Refusal.NO_DISKS_GIVEN
    if host.member_dir:
        return Task.UPDATE if host.is_installed else Task.REINSTALL
    if given_kit and given_kit.is_invitation:
        return Task.JOIN
    # The disks look empty. If the machine was in a cluster before, they are probably just not mounted.
    has_key_of_given_kit = given_kit is not None and CLUSTER in host.secrets  # foreign kits were refused
    if host.has_served or "join" in host.configured or has_key_of_given_kit:
        return Refusal.DISKS_MISSING
    return Task.RESTORE if given_kit else Task.CREATE


# --- --advertise and --zone


def choose_address(facts: Facts, task: Task, requested: str | None, listen_host: str) -> Options | Refusal:
    """Return the options to set for --advertise, whose value is `requested`."""
    if requested is None:
        is_vpn_missing = task is Task.REINSTALL and _has_lost_vpn(facts)
        return Refusal.VPN_MISSING if is_vpn_missing else {}
    if not is_address(requested):
        return Refusal.NOT_AN_ADDRESS
    if is_loopback(requested) or is_wildcard(requested):
        return Refusal.ADDRESS_UNREACHABLE
    if not facts.has_ip(requested):
        return Refusal.ADDRESS_MISSING
    wildcard = "::" if ":" in requested else "0.0.0.0"
    if listen_host not in (requested, wildcard):
        return Refusal.ADDRESS_NOT_SERVED
    return {"advertise": requested}


def _has_lost_vpn(facts: Facts) -> bool:
    """The other machines reached this one over a VPN. Then its system was reinstalled, and the VPN is not set up yet."""
    host = facts.host
    if not host.member_dir:
        return False
    used_vpn = bool(host.disks[host.member_dir].own_vpn)  # the disk has recorded the VPN's interface
    former_address = host.options.get("advertise", "")
    return used_vpn and not facts.has_ip(former_address)


def choose_zone(facts: Facts, task: Task, zone: str | None) -> Options | Refusal:
    if zone is not None and not re.fullmatch(r"\w[\w.-]{0,62}", zone, re.ASCII):
        return Refusal.NOT_A_ZONE
    if zone is None and task is Task.REINSTALL and _has_lost_zone_option(facts):
        zone = facts.host.zone
    if not zone:
        return {}
    # Several machines may share this zone. To tell their disks apart, the option `name` labels them with the host name.
    disk_label = facts.host.configured.get("name", facts.hostname.partition(".")[0])
    return {"zone": zone, "name": disk_label}


def _has_lost_zone_option(facts: Facts) -> bool:
    """The machine nas-1 was set up with `--zone attic`, and then reinstalled. Its disks still record the zone, but the
    option is gone. Without the option, Atoll does not let two machines share a zone."""
    host = facts.host
    disk_zones = {disk.zone for disk in host.disks.values() if disk.member}
    has_custom_zone = disk_zones == {host.zone} and host.zone != facts.hostname
    return has_custom_zone and "zone" not in host.configured


def check_rezoning(old_zone: str, new_zone: str, cluster: ClusterFacts | None) -> Refusal | None:
    """Refuse to move this machine out of or into a zone that has a backup folder.

    A backup is written to ZONE:/FOLDER by any machine of that zone. After the move, that could be a machine which lacks
    the folder. `cluster` is None if the cluster does not answer.
    """
    if cluster is None:
        return Refusal.ZONE_NEEDS_CLUSTER
    backup_zones = {backup.machine for backup in cluster.backups.values()}  # `machine` is the ZONE part
    return Refusal.ZONE_HAS_BACKUP if backup_zones & {old_zone, new_zone} else None


def numbered_names(name: str) -> Iterator[str]:
    """Yield name, name-2, name-3, and so on."""
    return itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
