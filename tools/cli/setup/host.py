"""What this machine has: options, keys and disks, whoever has set them up. Only reads."""

from __future__ import annotations

import asyncio
import shlex
import socket
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from peer.alerts.receivers import addresses_in
from peer.base.addresses import address_text
from peer.base.rootkey import ROOT_OFF
from peer.client.sync import Client
from peer.errors import AtollError
from peer.machine.entering import ring_at
from peer.machine.looking import Seen, look
from peer.machine.settings import MachineConfig
from peer.machine.supervisor import LOOK_S
from peer.objects.encryption.masters import masters_in
from peer.runtime import settings
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE, read_cluster_keys
from ring.epoch import Epoch
from tools.cli.machine import braces
from tools.cli.setup import options, system
from tools.cli.setup.kit import CLUSTER, MASTER, ROOT, Kit
from tools.cli.setup.options import FILES, KEY_COMMAND, SMTP_PASSWORD
from tools.clikit.local_peer import local_client
from tools.clikit.session import keys_in

PATIENCE_S = 60.0


class Host:
    """`directories` are added to those of atoll.toml, or replace them while none of these was ever used."""

    def __init__(self, directories: Sequence[Path] = ()) -> None:
        self.file = system.ETC / "atoll.toml"
        self.variables = options.in_environment(system.text_in(system.ETC / "environment") or "")
        self.written = options.in_file(self.file) | self.variables
        self.listed = _expanded(map(Path, self.written.get("data", ())))
        self.has_served = (system.STATE / "disks.json").exists()
        self.seen = _looks([*self.listed, *_expanded(directories)])
        self.is_installed = self.has_served or any(self.seen[path].member for path in self.listed)
        if directories and not self.is_installed:
            self.seen = {path: self.seen[path] for path in _expanded(directories)}
        members = [path for path, seen in self.seen.items() if seen.member]
        self.disk = max(members, key=self._rank, default=None)
        """The member that knows most."""
        member = self.seen[self.disk] if self.disk else Seen()
        self.cluster = member.known.cluster_id
        self.options = options.over(options.on_disk(member.options), self.written)
        self.name: str = member.zone or self.options.get("zone") or socket.gethostname()
        self.secrets: dict[str, str] = {}
        self.unreadable: set[str] = set()
        """The secrets that its options name in vain."""
        for name in FILES:
            try:
                self.secrets |= {name: text} if (text := self._secret(name)) else {}
            except (AtollError, OSError):
                self.unreadable.add(name)
        with suppress(AtollError):
            if self.disk and ROOT_OFF not in (keys := keys_in(self.disk / ROOT_FILE)):
                self.secrets[ROOT] = ":".join(keys)

    def _rank(self, path: Path) -> tuple[object, ...]:
        seen = self.seen[path]
        return bool(seen.in_use), path in self.listed, not seen.damage, seen.known.order

    def _secret(self, name: str) -> str:
        option, usual = FILES[name]
        value = options.as_text(self.options.get(option, ""))
        if name == CLUSTER:
            file = self.disk / KEY_FILE if self.disk else Path(value or system.ETC / usual)
            return "\n".join(key.hex() for key in read_cluster_keys(file))
        if name == MASTER:
            if KEY_COMMAND in self.options:
                text = self._output(*shlex.split(self.options[KEY_COMMAND]))
            elif value:
                text = self._content(value)
            elif not (
                text := self.variables.get("encryption-key") or system.text_in(system.ETC / usual) or ""
            ):
                return ""
            return "\n".join(key.hex() for key in masters_in(text.removeprefix("\ufeff"), option))
        if name == "alert":
            return ",".join(addresses_in(self._content(value) if value[:1] == "/" else value, mails=True))
        return str(self.variables.get(name, "")) * (name == SMTP_PASSWORD) or (value and self._content(value))

    def _content(self, file: str) -> str:
        text = Path(file).read_text() if Path(file).parent == system.ETC else self._output("cat", "--", file)
        return text.removeprefix("\ufeff").strip()

    def _output(self, *command: str) -> str:
        if self.disk is None:
            return system.run(*command)
        return system.run_as(self.disk.stat().st_uid or (self.disk / PEER_FILE).lstat().st_uid, *command)

    def belongs_to(self, kit: Kit) -> bool:
        if self.cluster and kit.cluster:
            return self.cluster == kit.cluster
        return not set(kit.keys(CLUSTER)).isdisjoint(self.secrets.get(CLUSTER, "").split())

    @property
    def peer(self) -> settings.PeerConfig:
        """The options with which the member was started last."""
        assert self.disk is not None
        return settings.PeerConfig(data=self.disk, **settings.merged({}, self.seen[self.disk].options))

    def client(self) -> Client:
        """It works for an hour."""
        return local_client(self.peer, PATIENCE_S)

    def ring(self) -> Epoch | None:
        """None unless the member answers."""
        if self.disk is None or not self.seen[self.disk].in_use:
            return None
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.peer.host, self.peer.host)
        return ring_of([address_text(host, self.peer.peer_port)], self.secrets[CLUSTER].split())


def machines_of(client: Client) -> dict[str, str]:
    """For each machine, the address of its first peer that lives."""
    nodes = sorted(client.nodes(), key=lambda node: (node.state != "alive", node.raw["peer_address"]))
    return dict(sorted({node.raw["zone"]: node.raw["peer_address"] for node in reversed(nodes)}.items()))


def ring_of(addresses: Iterable[str], keys: Iterable[str]) -> Epoch | None:
    return asyncio.run(ring_at(list(map(settings.parse_address, addresses)), list(map(bytes.fromhex, keys))))


def _expanded(paths: Iterable[Path]) -> list[Path]:
    return [path.absolute() for pattern in paths for path in braces.paths(pattern)]


def _looks(paths: Sequence[Path]) -> dict[Path, Seen]:
    seen = {path: Seen(damage=f"{path} does not answer") for path in paths}

    def look_at(path: Path) -> None:
        seen[path] = look(path, MachineConfig(paths=tuple(paths)))

    threads = [threading.Thread(target=look_at, args=(path,), daemon=True) for path in seen]
    for thread in threads:
        thread.start()
    until_s = time.monotonic() + LOOK_S
    for thread in threads:
        thread.join(max(0, until_s - time.monotonic()))
    return dict(seen)
