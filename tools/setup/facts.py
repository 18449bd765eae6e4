"""Collects the inputs of `atoll setup`'s plan as immutable values, so that the planning itself needs no I/O."""

import asyncio
import glob
import os
import re
import secrets
import socket
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from enum import Enum, auto
from pathlib import Path

import pyrage

from atoll.base.addresses import is_own
from atoll.errors import AtollError, Invalid
from peer.base.rootkey import new_root_key
from peer.runtime.machine.mounts import location_of, shares_disk
from peer.runtime.machine.network_identity import source_towards
from peer.runtime.settings import parse_address
from peer.services.backup.guarded_stores import guarded_store
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.store import Address, Credentials
from tools.clikit import recovery_kit as kits
from tools.clikit.local_peer import local_client
from tools.clikit.recovery_kit import CLUSTER, MASTER, ROOT, Kit, KitTarget
from tools.clikit.setup_state import SetupState
from tools.setup import system
from tools.setup.host import Host, machine_addresses
from tools.setup.options import PATH_OPTIONS, SECRET_FILES

PROBE_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class Facts:
    host: Host
    given_kit: Kit | None
    unfinished_kit: Kit | None
    """The kit that an interrupted run has written."""
    today: str
    user: str
    """The default name of the first operator: the user who ran sudo, or "admin"."""
    home: str
    fresh_keys: Mapping[str, str]
    """Newly generated cluster, master and root keys, in case the plan needs them."""
    fresh_backup_key: tuple[str, str]
    """A newly generated (private, public) key pair, in case the plan adds a backup."""
    existing_files: frozenset[str] = frozenset()
    """The files that exist, of those that the plan asks about (see `_paths_of_interest`)."""
    kit_addresses_here: frozenset[str] = frozenset()
    """Of the machine addresses that the two kits list, those that point to this machine."""
    present_ips: frozenset[str] = frozenset()
    """Some of this machine's IP addresses. Only two are looked for: that of --advertise, and the one advertised so far."""
    hostname: str = ""

    def has_ip(self, address: str) -> bool:
        return address in self.present_ips


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    backups: Mapping[str, KitTarget]
    """The backups by name, without credentials."""
    machines: Mapping[str, str]
    """One address for each zone."""
    master: str | None
    """The fingerprint of the master key in use."""
    keep_s: Mapping[str, int]
    """The retention period of each backup, by name."""
    shared_zones: frozenset[str] = frozenset()
    """The zones that contain more than one machine."""


class PlaceStatus(Enum):
    """The result of probing the place that --backup names, if no backup was found there."""

    UNKNOWN = auto()
    NO_BACKUP = auto()
    NOT_MOUNTED = auto()


@dataclass(frozen=True, slots=True)
class BackupAtPlace:
    """The result of that probe if a backup was found."""

    fingerprint: str
    """Identifies the key with which the backup is encrypted."""


def observe(
    host: Host,
    state: SetupState,
    given_kit: Kit | None,
    new_kit_path: Path | None,
    advertise: str | None = None,
) -> Facts:
    unfinished_kit = kits.read(state.work.kit) if os.path.isfile(state.work.kit) else None
    known_kits = [kit for kit in (given_kit, unfinished_kit) if kit]
    home = os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}")
    user = os.environ.get("SUDO_USER", "root")
    paths = _paths_of_interest(host, known_kits, str(new_kit_path or f"{home}/atoll-kit"))
    kit_addresses = (address for kit in known_kits for address in kit.machines.values())
    advertised_ips = (advertise, host.options.get("advertise"))
    identity = pyrage.x25519.Identity.generate()
    return Facts(
        host,
        given_kit,
        unfinished_kit,
        today=str(date.today()),
        user="admin" if user == "root" else user,
        home=home,
        fresh_keys={
            CLUSTER: secrets.token_hex(32),
            MASTER: secrets.token_hex(32),
            ROOT: ":".join(new_root_key()),
        },
        fresh_backup_key=(str(identity), str(identity.to_public())),
        existing_files=frozenset(filter(os.path.lexists, paths)),
        kit_addresses_here=frozenset(filter(_leads_to_this_machine, kit_addresses)),
        present_ips=frozenset(ip for ip in advertised_ips if ip and is_own(ip)),
        hostname=socket.gethostname(),
    )


def _paths_of_interest(host: Host, known_kits: list[Kit], new_kit_path: str) -> list[str]:
    """The master key's files, the paths in the kits' options, and the files whose names a new kit must avoid."""
    option, default_file = SECRET_FILES[MASTER]
    paths = [host.options.get(option, ""), system.ETC / default_file]
    paths += [kit.options.get(name, "") for kit in known_kits for name in PATH_OPTIONS]
    paths += glob.glob(glob.escape(new_kit_path) + "*")
    return list(map(str, paths))


def observe_cluster(host: Host, patience_s: float) -> ClusterFacts:
    with local_client(host.peer, patience_s) as client:
        backups, keep_s = {}, {}
        for backup in client.backups():
            raw = backup.raw
            backups[backup.name] = KitTarget(
                to=":".join(filter(None, (raw["machine"], backup.to))),
                encrypt_to=raw["recipient"],
                buckets=raw["buckets"],
                bytes_per_s=raw["bytes_per_s"],
                local=raw["local"],
            )
            keep_s[backup.name] = raw["keep_s"]
        # Each disk is a node, and the nodes of one machine share their API URL.
        machines = {(node.raw["zone"], node.api_url) for node in client.nodes()}
        machine_counts = Counter(zone for zone, _ in machines)
        shared_zones = frozenset(zone for zone, count in machine_counts.items() if count > 1)
        return ClusterFacts(
            backups, machine_addresses(client), client.encryption()["master"], keep_s, shared_zones
        )


def observe_place(target: KitTarget, is_trial: bool) -> PlaceStatus | BackupAtPlace:
    """Probe a backup's place without writing to it. `is_trial` marks a test installation, which may have its backup on
    the system's disk."""
    address = Address.parse(target.place)

    async def read_marks() -> Marks | None:
        credentials = Credentials(**target.credentials) if target.credentials else None
        store = guarded_store(address, credentials, target.local)
        try:
            return await asyncio.wait_for(Marks.find(store), PROBE_TIMEOUT_S)
        finally:
            await store.close()

    is_s3 = not address.folder
    if is_s3 and "access_key" not in (target.credentials or ()):
        return PlaceStatus.UNKNOWN
    try:
        may_hold_backup = is_s3 or not _is_missing(address.folder)
        if may_hold_backup and (marks := asyncio.run(read_marks())):
            return BackupAtPlace(marks.marker.fingerprint)
        if is_s3 or _is_mounted(Path(address.folder), is_trial):
            return PlaceStatus.NO_BACKUP
    except AtollError, OSError:
        return PlaceStatus.UNKNOWN
    return PlaceStatus.NOT_MOUNTED


def _is_missing(folder: str) -> bool:
    """Whether the folder does not exist. An I/O error is raised, because a failing disk must not count as empty."""
    try:
        os.stat(folder)
    except FileNotFoundError:
        return True
    return False


def _is_mounted(folder: Path, is_trial: bool) -> bool:
    """Whether the folder is on the disk that it is meant for. An unmounted mount point looks like an empty disk, but is on
    the parent file system. A path in /mnt or /media is never meant for the system's disk, even in a test installation."""
    location = location_of(folder)
    fstab_mount = Path(location.listed_mount)  # where /etc/fstab mounts the folder's disk
    is_on_parent_file_system = len(location.mount.parts) < len(fstab_mount.parts)
    if not folder.parent.is_dir() or is_on_parent_file_system:
        return False
    may_use_system_disk = is_trial and not re.match("/(mnt|media)/", str(location.real))
    return may_use_system_disk or not shares_disk(folder, [Path("/")])


def observe_kits(state: SetupState) -> dict[str, Kit | None]:
    """Return the kits that setup has read or written and that still exist, by path. The value is None for a damaged
    kit."""
    kit_by_path: dict[str, Kit | None] = dict.fromkeys(state.kits_on_disk)
    for path in kit_by_path:
        with suppress(Invalid):
            kit_by_path[path] = kits.read(path)
    return kit_by_path


def _leads_to_this_machine(address: str) -> bool:
    with suppress(Invalid):
        host, _ = parse_address(address)
        return source_towards(host) == host
    return False
