"""Reads this machine's options, keys and disks for `atoll setup`, whether setup or a person configured them.

A member's directory stores the options that its peer last ran with, so they survive a reinstallation of the system. Nothing
here changes the machine.
"""

import asyncio
import os
import re
import shlex
import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from atoll.base.addresses import address_text, is_own
from atoll.base.textfile import text_of
from atoll.client.sync import Client
from atoll.errors import AtollError
from peer.base.rootkey import ROOT_OFF
from peer.health.alerts.receivers import addresses_in
from peer.health.status.local.vpn import lan_addresses, vpn_of
from peer.objects.encryption.masters import masters_in
from peer.runtime import settings
from peer.runtime.local_keys import secret_options
from peer.runtime.machine.disk_scan import DiskScan, scan_disks
from peer.runtime.machine.enrollment import newest_ring_at
from peer.runtime.machine.settings import MachineConfig
from peer.services.clusterkey.sealed import Keyring, Locked, plain_document
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE, read_cluster_keys, read_json
from ring.epoch import Epoch
from tools.clikit.local_peer import local_client
from tools.clikit.recovery_kit import CLUSTER, MASTER, ROOT, Kit
from tools.clikit.user_files import with_home
from tools.serve import braces
from tools.setup import options, system
from tools.setup.environment_file import read_variables
from tools.setup.options import KEY_COMMAND, PEM_READERS, SECRET_FILES, SMTP_PASSWORD, Options

PATIENCE_S = 60.0


@dataclass(frozen=True)
class Host:
    zone: str
    disks: Mapping[Path, DiskScan]
    configured_dirs: Sequence[Path] = ()
    member_dir: Path | None = None
    """The member whose stored options and keys setup relies on. None if no directory is a member."""
    cluster: str = ""
    """The id of that member's cluster."""
    has_served: bool = False
    """Whether the service has run on this installation of the system."""
    is_installed: bool = False
    """Whether the service has run here, or is configured with a member."""
    variables: Options = field(default_factory=dict)
    """The options in the service's environment file."""
    configured: Options = field(default_factory=dict)
    """The options in atoll.toml, overridden by `variables`."""
    options: Options = field(default_factory=dict)
    """The effective options: those stored in `member_dir`, overridden by `configured`."""
    secrets: Mapping[str, str] = field(default_factory=dict)
    unreadable: frozenset[str] = frozenset()
    """The names of the secrets that should be there but cannot be read."""
    is_locked: bool = False
    """Whether the cluster key of `member_dir` is sealed, and no key of the machine or the kit opens it."""

    @property
    def config_file(self) -> Path:
        return system.ETC / "atoll.toml"

    @property
    def peer(self) -> settings.PeerConfig:
        """The configuration that the peer of `member_dir` last ran with."""
        assert self.member_dir is not None
        return settings.PeerConfig(
            data=self.member_dir, **settings.merged({}, self.disks[self.member_dir].options)
        )

    @property
    def first_peer(self) -> settings.PeerConfig:
        """Like `peer`, but with the lowest peer port of this machine."""
        ports = (disk.options.get("peer_port", self.peer.peer_port) for disk in self.disks.values())
        return replace(self.peer, peer_port=min(ports))

    def has_lost_address(self, address: str) -> bool:
        """Whether the disks recorded `address` as this machine's own, but the machine no longer has it."""
        was_own = address != "" and any(disk.own_address == address for disk in self.disks.values())
        return was_own and not is_own(address)

    def lan_address(self, peer: settings.PeerConfig) -> str:
        """The address at which users reach this machine: the advertised one, unless that is on a VPN or has been
        lost."""
        advertised = peer.advertised_host
        needs_lan_address = vpn_of(advertised) or (
            settings.is_wildcard(peer.host) and self.has_lost_address(advertised)
        )
        return next(iter(lan_addresses(ipv6=":" in advertised) if needs_lan_address else []), advertised)

    def url_for_users(self, url: str) -> str:
        """Replace the advertised address in `url` with `lan_address`, unless a public URL is configured."""
        peer = self.peer
        advertised, on_lan = (
            address_text(host, peer.api_port) for host in (peer.advertised_host, self.lan_address(peer))
        )
        return url if peer.public_url else url.replace(f"//{advertised}", f"//{on_lan}", 1)

    def client(self) -> Client:
        """Connect to the local peer with root's rights. The credentials expire after an hour."""
        return local_client(self.peer, PATIENCE_S)

    def ring(self) -> Epoch | None:
        """Ask the local peer for the ring. None if it is not running or does not answer."""
        if self.member_dir is None or not self.disks[self.member_dir].in_use:
            return None
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.peer.host, self.peer.host)
        return fetch_ring([address_text(host, self.peer.peer_port)], self.secrets[CLUSTER].split())


def observe_host(directories: Sequence[Path] = (), kit: Kit | None = None) -> Host:
    """Read the machine. `directories`, from the command line, are added to the configured ones. If the service is not
    installed yet, they replace them. The keys of `kit` only serve to open the disks' sealed files."""
    variables = options.from_environment(read_variables(system.ETC / "environment"))
    configured = options.from_file(system.ETC / "atoll.toml") | variables
    configured_dirs = _expand_paths(map(Path, configured.get("data", ())))
    has_served = (system.STATE / "disks.json").exists()
    disks = scan_disks(MachineConfig(paths=(*configured_dirs, *_expand_paths(directories))))
    is_installed = has_served or any(disks[path].member for path in configured_dirs)
    if directories and not is_installed:
        disks = {path: disks[path] for path in _expand_paths(directories)}

    def rank(path: Path) -> tuple[object, ...]:
        # Prefer a running member, then a configured one, then an undamaged one, then the one with the newest ring.
        return (
            bool(disks[path].in_use),
            path in configured_dirs,
            not disks[path].damage,
            disks[path].known.order,
        )

    member_dir = max((path for path in disks if disks[path].member), key=rank, default=None)
    member = disks[member_dir] if member_dir else DiskScan()
    merged = options.overlay(options.from_disk(member.options), configured)
    zone, cluster = member.zone or merged.get("zone") or socket.gethostname(), member.known.cluster_id
    # A zone that was chosen with --zone counts even before the ring has it.
    if (chosen_zone := system.read_state().zone) and chosen_zone == configured.get("zone"):
        zone = chosen_zone
    return _with_secrets(
        Host(
            zone=zone,
            disks=disks,
            configured_dirs=configured_dirs,
            member_dir=member_dir,
            cluster=cluster,
            has_served=has_served,
            is_installed=is_installed,
            variables=variables,
            configured=configured,
            options=merged,
        ),
        kit,
    )


def _with_secrets(host: Host, kit: Kit | None) -> Host:
    secrets, unreadable = {}, set()
    keys: list[bytes] = []
    try:
        keys = _cluster_keys(host, kit)
    except (AtollError, OSError) as error:
        unreadable.add(CLUSTER)
        host = replace(host, is_locked=isinstance(error, Locked))
    if keys:
        secrets[CLUSTER] = "\n".join(key.hex() for key in keys)
    if member_dir := host.member_dir:
        with suppress(AtollError):
            sealed_options = options.from_disk(secret_options(member_dir, keys))
            host = replace(host, options=sealed_options | host.options)
        with suppress(AtollError, KeyError, TypeError, ValueError):
            root = plain_document(read_json(member_dir / ROOT_FILE) or {}, keys)
            if root["access_key"] != ROOT_OFF:  # it stands in for a root key that has been disabled
                secrets[ROOT] = ":".join((root["access_key"], root["secret_key"]))
    for name in SECRET_FILES:
        try:
            if name != CLUSTER and (text := _read_secret(host, name)):
                secrets[name] = text
        except AtollError, OSError:
            unreadable.add(name)
    return replace(host, secrets=secrets, unreadable=frozenset(unreadable))


def _cluster_keys(host: Host, kit: Kit | None) -> list[bytes]:
    """The keys of the member, or else those of the service's file. After a reinstallation, only the kit opens them."""

    def versions_in_kit(name: str) -> list[bytes]:
        if kit is None:
            return []
        retired = [key.removeprefix(f"{name}=") for key in kit.earlier_keys if key.startswith(f"{name}=")]
        return [
            bytes.fromhex(key) for key in (*kit.keys(name), *retired) if re.fullmatch("[0-9a-f]{64}", key)
        ]

    def masters() -> list[bytes]:
        with suppress(AtollError, OSError):
            return [*map(bytes.fromhex, _read_secret(host, MASTER).split()), *versions_in_kit(MASTER)]
        return versions_in_kit(MASTER)

    option, default_file = SECRET_FILES[CLUSTER]
    file = Path(options.as_text(host.options.get(option, "")) or system.ETC / default_file)
    keyring = Keyring(masters)
    keyring.open(versions_in_kit(CLUSTER))
    if host.member_dir is None:
        return keyring.read(file)
    with suppress(AtollError):
        keyring.open(read_cluster_keys(file))
    return keyring.read(host.member_dir / KEY_FILE)


def _read_secret(host: Host, name: str) -> str:
    """Return the text of one of the SECRET_FILES, or "" if the machine does not use that secret."""
    option, default_file = SECRET_FILES[name]
    value = options.as_text(host.options.get(option, ""))
    if name == MASTER:
        if KEY_COMMAND in host.options:
            text = _run_as_disk_owner(host, *shlex.split(host.options[KEY_COMMAND]))
        elif value:
            text = _read_secret_file(host, value)
        else:
            text = (
                host.variables.get("encryption-key") or system.read_if_exists(system.ETC / default_file) or ""
            )
            if not text:
                return ""
        return "\n".join(key.hex() for key in masters_in(text, option))
    if name == "alert":  # either the receivers themselves, or the path of a file with them
        text = _read_secret_file(host, value) if value.startswith("/") else value
        return ",".join(addresses_in(text, mails=True))
    if name == SMTP_PASSWORD and (password := host.variables.get(name)):
        return str(password)
    if value and name in PEM_READERS:
        return PEM_READERS[name](_read_secret_bytes(host, value), value).strip()
    return _read_secret_file(host, value) if value else ""


def _read_secret_file(host: Host, file: str) -> str:
    return text_of(_read_secret_bytes(host, file), file, errors="surrogateescape").strip()


def _read_secret_bytes(host: Host, file: str) -> bytes:
    """Read files in /etc/atoll directly, and any other file as the owner of the data disk."""
    return (
        Path(file).read_bytes()
        if Path(file).parent == system.ETC
        else os.fsencode(_run_as_disk_owner(host, "cat", "--", file))
    )


def _run_as_disk_owner(host: Host, *command: str) -> str:
    """Paths and commands may come from a data disk, whose owner must not gain root's rights through them (SETUP-5)."""
    if host.member_dir is None:
        return system.run(*command)
    owner_uid = host.member_dir.stat().st_uid
    if owner_uid == 0:  # the directory may be a mount point that root owns, with another user's files in it
        owner_uid = (host.member_dir / PEER_FILE).lstat().st_uid
    return system.run_as(owner_uid, *command)


def machine_addresses(client: Client) -> dict[str, str]:
    """Return one peer address for each zone: the lowest, preferring peers that are alive."""
    nodes = sorted(client.nodes(), key=lambda node: (node.state != "alive", node.raw["peer_address"]))
    return dict(sorted({node.raw["zone"]: node.raw["peer_address"] for node in reversed(nodes)}.items()))


def fetch_ring(addresses: Iterable[str], keys: Iterable[str]) -> Epoch | None:
    """Ask the peers at `addresses` for the ring. None if no peer accepts one of the cluster `keys`."""
    secrets = list(map(bytes.fromhex, keys))
    return (
        asyncio.run(newest_ring_at(list(map(settings.parse_address, addresses)), secrets))
        if secrets
        else None
    )


def _expand_paths(paths: Iterable[Path]) -> list[Path]:
    return [with_home(path).absolute() for pattern in paths for path in braces.paths(pattern)]
