"""All that a plan depends on, as immutable values, and the functions that observe them."""

from __future__ import annotations

import asyncio
import glob
import os
import re
import secrets
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from enum import Enum, auto
from pathlib import Path

import pyrage

from peer.backup.guarded_stores import guarded_store
from peer.backup.target.marks import Marks
from peer.backup.target.store import Address, Credentials
from peer.base.rootkey import new_root_key
from peer.errors import AtollError, Invalid
from peer.machine.mounts import location_of, shares_disk
from peer.machine.network_identity import source_towards
from peer.runtime.advertise import is_own
from peer.runtime.settings import parse_address
from tools.cli.setup import kit as kits
from tools.cli.setup import system
from tools.cli.setup.host import Host, machine_addresses
from tools.cli.setup.kit import CLUSTER, MASTER, ROOT, Kit, KitTarget
from tools.cli.setup.options import SECRET_FILES
from tools.cli.setup.state import SetupState
from tools.clikit.local_peer import local_client

LOOK_S = 30.0


@dataclass(frozen=True, slots=True)
class Facts:
    host: Host
    given_kit: Kit | None
    """What --from names."""
    unfinished_kit: Kit | None
    """The kit that an unfinished run has written."""
    today: str
    user: str
    home: str
    fresh_keys: Mapping[str, str]
    """Random cluster, master and root keys, in case the plan needs them."""
    fresh_backup_key: tuple[str, str]
    """Private and public."""
    existing_files: frozenset[str] = frozenset()
    """Those that exist, of the paths that options name and that a new kit could get."""
    own_addresses: frozenset[str] = frozenset()
    """The addresses in the kits that lead to this machine."""
    addresses: frozenset[str] = frozenset()
    """Those that it has now, of --advertise and of the address that it has advertised so far."""
    hostname: str = ""


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """What a running cluster says about itself."""

    backups: Mapping[str, KitTarget]
    """Without credentials."""
    machines: Mapping[str, str]
    master: str | None
    """The fingerprint of the master key in use."""
    keep_s: Mapping[str, int]
    """By backup."""
    shared_zones: frozenset[str] = frozenset()
    """Those of several machines."""


class PlaceStatus(Enum):
    """What is at the place that --backup names, unless that is a backup."""

    UNKNOWN = auto()
    NO_BACKUP = auto()
    NOT_MOUNTED = auto()


@dataclass(frozen=True, slots=True)
class BackupAtPlace:
    fingerprint: str
    """Of the key that it is encrypted to."""


def observe(
    host: Host, state: SetupState, given: Kit | None, new_kit: Path | None, advertise: str | None = None
) -> Facts:
    begun = kits.read(state.work.kit) if os.path.isfile(state.work.kit) else None
    known = [kit for kit in (given, begun) if kit]
    home, user = (
        os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}"),
        os.environ.get("SUDO_USER", "root"),
    )
    paths = [host.options.get(SECRET_FILES[MASTER][0], ""), system.ETC / SECRET_FILES[MASTER][1]]
    paths += [kit.options.get(name, "") for kit in known for name in ("apply", "rows")]
    paths += glob.glob(glob.escape(str(new_kit or f"{home}/atoll-kit")) + "*")
    identity = pyrage.x25519.Identity.generate()
    return Facts(
        host,
        given,
        begun,
        today=str(date.today()),
        user="admin" if user == "root" else user,
        home=home,
        fresh_keys={
            CLUSTER: secrets.token_hex(32),
            MASTER: secrets.token_hex(32),
            ROOT: ":".join(new_root_key()),
        },
        fresh_backup_key=(str(identity), str(identity.to_public())),
        existing_files=frozenset(filter(os.path.lexists, map(str, paths))),
        own_addresses=frozenset(place for kit in known for place in kit.machines.values() if _is_here(place)),
        addresses=frozenset(one for one in (advertise, host.options.get("advertise")) if one and is_own(one)),
        hostname=socket.gethostname(),
    )


def observe_cluster(host: Host, patience_s: float) -> ClusterFacts:
    with local_client(host.peer, patience_s) as client:
        backups, keep_s = {}, {}
        for backup in client.backups():
            raw, to = backup.raw, ":".join(filter(None, (backup.raw["machine"], backup.to)))
            backups[backup.name] = KitTarget(
                to, raw["recipient"], None, raw["buckets"], raw["bytes_per_s"], raw["local"]
            )
            keep_s[backup.name] = raw["keep_s"]
        zones = [zone for zone, _ in {(node.raw["zone"], node.api_url) for node in client.nodes()}]
        shared = frozenset(zone for zone in zones if zones.count(zone) > 1)
        return ClusterFacts(backups, machine_addresses(client), client.encryption()["master"], keep_s, shared)


def observe_place(target: KitTarget, is_trial: bool) -> PlaceStatus | BackupAtPlace:
    """Only reads."""
    address = Address.parse(target.place)

    async def find() -> Marks | None:
        credentials = Credentials(**target.credentials) if target.credentials else None
        store = guarded_store(address, credentials, target.local)
        try:
            return await asyncio.wait_for(Marks.find(store), LOOK_S)
        finally:
            await store.close()

    if not (address.folder or "access_key" in (target.credentials or ())):
        return PlaceStatus.UNKNOWN
    try:
        if not (address.folder and _is_missing(address.folder)) and (marks := asyncio.run(find())):
            return BackupAtPlace(marks.marker.fingerprint)
        is_there = not address.folder or _is_mounted(Path(address.folder), is_trial)
    except (AtollError, OSError):
        return PlaceStatus.UNKNOWN
    return PlaceStatus.NO_BACKUP if is_there else PlaceStatus.NOT_MOUNTED


def _is_missing(folder: str) -> bool:
    """Raises for a disk that fails, which must not count as empty."""
    try:
        os.stat(folder)
    except FileNotFoundError:
        return True
    return False


def _is_mounted(folder: Path, is_trial: bool) -> bool:
    """An empty mount point looks like an empty disk, but lies on the file system above it."""
    place = location_of(folder)
    if not folder.parent.is_dir() or len(Path(place.listed_mount).parts) > len(place.mount.parts):
        return False
    may_share = is_trial and not re.match("/(mnt|media)/", str(place.real))
    return may_share or not shares_disk(folder, [Path("/")])


def observe_kits(state: SetupState) -> dict[str, Kit | None]:
    """The kits that setup has read or written, and that are still here. None for a damaged one."""
    found: dict[str, Kit | None] = dict.fromkeys(state.kits_on_disk)
    for path in found:
        with suppress(Invalid):
            found[path] = kits.read(path)
    return found


def _is_here(place: str) -> bool:
    with suppress(Invalid):
        host, _ = parse_address(place)
        return source_towards(host) == host
    return False
