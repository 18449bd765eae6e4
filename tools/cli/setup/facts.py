"""All that a plan depends on, as immutable values, and the functions that observe them."""

from __future__ import annotations

import glob
import os
import secrets
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import pyrage

from peer.base.rootkey import new_root_key
from peer.errors import Invalid
from peer.machine.whereabouts import source_towards
from peer.runtime.settings import parse_address
from tools.cli.setup import kit as kits
from tools.cli.setup import system
from tools.cli.setup.host import Host, machines_of
from tools.cli.setup.kit import CLUSTER, MASTER, ROOT, Kit, Target
from tools.cli.setup.options import FILES
from tools.cli.setup.state import State
from tools.clikit.local_peer import local_client


@dataclass(frozen=True, slots=True)
class Facts:
    host: Host
    given: Kit | None
    """What --from names."""
    begun: Kit | None
    """The kit that an unfinished run has written."""
    today: str
    user: str
    home: str
    fresh: Mapping[str, str]
    """Random cluster, master and root keys, in case the plan needs them."""
    fresh_backup_key: tuple[str, str]
    """Private and public."""
    files: frozenset[str] = frozenset()
    """Those that exist, of the paths that options name and that a new kit could get."""
    own_addresses: frozenset[str] = frozenset()
    """The addresses in the kits that lead to this machine."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """What a running cluster says about itself."""

    backups: Mapping[str, Target]
    """Without credentials."""
    machines: Mapping[str, str]
    master: str | None
    """The fingerprint of the master key in use."""


def observe(host: Host, state: State, given: Kit | None, new_kit: Path | None) -> Facts:
    begun = kits.read(state.work.kit) if os.path.isfile(state.work.kit) else None
    known = [kit for kit in (given, begun) if kit]
    home, user = (
        os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}"),
        os.environ.get("SUDO_USER", "root"),
    )
    paths = [host.options.get(FILES[MASTER][0], ""), system.ETC / FILES[MASTER][1]]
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
        fresh={CLUSTER: secrets.token_hex(32), MASTER: secrets.token_hex(32), ROOT: ":".join(new_root_key())},
        fresh_backup_key=(str(identity), str(identity.to_public())),
        files=frozenset(filter(os.path.lexists, map(str, paths))),
        own_addresses=frozenset(place for kit in known for place in kit.machines.values() if _is_here(place)),
    )


def observe_cluster(host: Host, patience_s: float) -> Cluster:
    with local_client(host.peer, patience_s) as client:
        backups = {}
        for backup in client.backups():
            raw, to = backup.raw, ":".join(filter(None, (backup.raw["machine"], backup.to)))
            backups[backup.name] = Target(
                to, raw["recipient"], None, raw["buckets"], raw["bytes_per_s"], raw["local"]
            )
        return Cluster(backups, machines_of(client), client.encryption()["master"])


def _is_here(place: str) -> bool:
    with suppress(Invalid):
        host, _ = parse_address(place)
        return source_towards(host) == host
    return False
