"""What this machine has: options, keys and disks, whoever has set them up. Only reads."""

from __future__ import annotations

import asyncio
import shlex
import socket
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from peer.alerts.receivers import addresses_in
from peer.base.addresses import address_text
from peer.base.rootkey import ROOT_OFF
from peer.client.sync import Client
from peer.errors import AtollError
from peer.machine.disk_scan import DiskScan, scan_disk
from peer.machine.enrollment import newest_ring_at
from peer.machine.settings import MachineConfig
from peer.machine.supervisor import SCAN_TIMEOUT_S
from peer.objects.encryption.masters import masters_in
from peer.runtime import settings
from peer.runtime.advertise import is_own
from peer.status.local.vpn import lan_addresses, vpn_of
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE, read_cluster_keys
from ring.epoch import Epoch
from tools.cli.machine import braces
from tools.cli.setup import options, system
from tools.cli.setup.kit import CLUSTER, MASTER, ROOT
from tools.cli.setup.options import KEY_COMMAND, SECRET_FILES, SMTP_PASSWORD, Options
from tools.cli.setup.state import SetupState
from tools.clikit.local_peer import local_client
from tools.clikit.session import keys_in

PATIENCE_S = 60.0


@dataclass(frozen=True)
class Host:
    name: str
    """Its zone."""
    disks: Mapping[Path, DiskScan]
    configured_dirs: Sequence[Path] = ()
    """The directories in atoll.toml."""
    member_dir: Path | None = None
    """The member that knows most."""
    cluster: str = ""
    has_served: bool = False
    is_installed: bool = False
    variables: Options = field(default_factory=dict)
    configured: Options = field(default_factory=dict)
    """The options in atoll.toml and in `variables`."""
    options: Options = field(default_factory=dict)
    """These, and what the member remembers."""
    secrets: Mapping[str, str] = field(default_factory=dict)
    unreadable: frozenset[str] = frozenset()
    """The secrets that its options name in vain."""

    @property
    def config_file(self) -> Path:
        return system.ETC / "atoll.toml"

    @property
    def peer(self) -> settings.PeerConfig:
        """The options with which the member was started last."""
        assert self.member_dir is not None
        return settings.PeerConfig(
            data=self.member_dir, **settings.merged({}, self.disks[self.member_dir].options)
        )

    @property
    def first_peer(self) -> settings.PeerConfig:
        """`peer`, with the machine's first port for peers."""
        ports = (seen.options.get("peer_port", self.peer.peer_port) for seen in self.disks.values())
        return replace(self.peer, peer_port=min(ports))

    def has_lost_address(self, address: str) -> bool:
        """Whether the disks remember this as the machine's own address, and it has another one now."""
        return any(seen.own_address == address != "" for seen in self.disks.values()) and not is_own(address)

    def lan_address(self, peer: settings.PeerConfig) -> str:
        """Where people reach it. That is what it advertises, unless this is on a VPN, or lost."""
        advertised = peer.advertised_host
        is_elsewhere = vpn_of(advertised) or (
            settings.is_wildcard(peer.host) and self.has_lost_address(advertised)
        )
        return next(iter(lan_addresses(ipv6=":" in advertised) if is_elsewhere else []), advertised)

    def url_for_users(self, url: str) -> str:
        peer = self.peer
        before, after = (
            address_text(host, peer.api_port) for host in (peer.advertised_host, self.lan_address(peer))
        )
        return url if peer.public_url else url.replace(f"//{before}", f"//{after}", 1)

    def client(self) -> Client:
        """It works for an hour."""
        return local_client(self.peer, PATIENCE_S)

    def ring(self) -> Epoch | None:
        """None unless the member answers."""
        if self.member_dir is None or not self.disks[self.member_dir].in_use:
            return None
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.peer.host, self.peer.host)
        return fetch_ring([address_text(host, self.peer.peer_port)], self.secrets[CLUSTER].split())


def observe_host(directories: Sequence[Path] = ()) -> Host:
    """`directories` are added to those of atoll.toml, or replace them while none of these was ever used."""
    variables = options.from_environment(system.read_if_exists(system.ETC / "environment") or "")
    written = options.from_file(system.ETC / "atoll.toml") | variables
    listed = _expanded(map(Path, written.get("data", ())))
    has_served = (system.STATE / "disks.json").exists()
    seen = _looks([*listed, *_expanded(directories)])
    is_installed = has_served or any(seen[path].member for path in listed)
    if directories and not is_installed:
        seen = {path: seen[path] for path in _expanded(directories)}

    def rank(path: Path) -> tuple[object, ...]:
        return bool(seen[path].in_use), path in listed, not seen[path].damage, seen[path].known.order

    disk = max((path for path in seen if seen[path].member), key=rank, default=None)
    member = seen[disk] if disk else DiskScan()
    merged = options.overlay(options.from_disk(member.options), written)
    name, cluster = member.zone or merged.get("zone") or socket.gethostname(), member.known.cluster_id
    if (chosen := SetupState.read().zone) and chosen == written.get("zone"):  # the ring may not have it yet
        name = chosen
    return _with_secrets(
        Host(name, seen, listed, disk, cluster, has_served, is_installed, variables, written, merged)
    )


def _with_secrets(host: Host) -> Host:
    secrets, unreadable = {}, set()
    for name in SECRET_FILES:
        try:
            if text := _read_secret(host, name):
                secrets[name] = text
        except (AtollError, OSError):
            unreadable.add(name)
    with suppress(AtollError):
        if host.member_dir and ROOT_OFF not in (keys := keys_in(host.member_dir / ROOT_FILE)):
            secrets[ROOT] = ":".join(keys)
    return replace(host, secrets=secrets, unreadable=frozenset(unreadable))


def _read_secret(host: Host, name: str) -> str:
    option, usual = SECRET_FILES[name]
    value = options.as_text(host.options.get(option, ""))
    if name == CLUSTER:
        file = host.member_dir / KEY_FILE if host.member_dir else Path(value or system.ETC / usual)
        return "\n".join(key.hex() for key in read_cluster_keys(file))
    if name == MASTER:
        if KEY_COMMAND in host.options:
            text = _output(host, *shlex.split(host.options[KEY_COMMAND]))
        elif value:
            text = _content(host, value)
        elif not (
            text := host.variables.get("encryption-key") or system.read_if_exists(system.ETC / usual) or ""
        ):
            return ""
        return "\n".join(key.hex() for key in masters_in(text.removeprefix("\ufeff"), option))
    if name == "alert":
        return ",".join(addresses_in(_content(host, value) if value[:1] == "/" else value, mails=True))
    return str(host.variables.get(name, "")) * (name == SMTP_PASSWORD) or (value and _content(host, value))


def _content(host: Host, file: str) -> str:
    text = Path(file).read_text() if Path(file).parent == system.ETC else _output(host, "cat", "--", file)
    return text.removeprefix("\ufeff").strip()


def _output(host: Host, *command: str) -> str:
    """SETUP-5"""
    if host.member_dir is None:
        return system.run(*command)
    return system.run_as(
        host.member_dir.stat().st_uid or (host.member_dir / PEER_FILE).lstat().st_uid, *command
    )


def machine_addresses(client: Client) -> dict[str, str]:
    """For each machine, the address of its first peer that lives."""
    nodes = sorted(client.nodes(), key=lambda node: (node.state != "alive", node.raw["peer_address"]))
    return dict(sorted({node.raw["zone"]: node.raw["peer_address"] for node in reversed(nodes)}.items()))


def fetch_ring(addresses: Iterable[str], keys: Iterable[str]) -> Epoch | None:
    """None unless a member answers to one of the keys."""
    secrets = list(map(bytes.fromhex, keys))
    return (
        asyncio.run(newest_ring_at(list(map(settings.parse_address, addresses)), secrets))
        if secrets
        else None
    )


def _expanded(paths: Iterable[Path]) -> list[Path]:
    return [path.absolute() for pattern in paths for path in braces.paths(pattern)]


def _looks(paths: Sequence[Path]) -> dict[Path, DiskScan]:
    seen = {path: DiskScan(damage=f"{path} does not answer") for path in paths}

    def look_at(path: Path) -> None:
        seen[path] = scan_disk(path, MachineConfig(paths=tuple(paths)))

    threads = [threading.Thread(target=look_at, args=(path,), daemon=True) for path in seen]
    for thread in threads:
        thread.start()
    until_s = time.monotonic() + SCAN_TIMEOUT_S
    for thread in threads:
        thread.join(max(0, until_s - time.monotonic()))
    return dict(seen)
