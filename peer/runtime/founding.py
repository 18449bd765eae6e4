"""Keeps a change of the options that only create a cluster from being ignored.

Commands change these values in the ring, so settings that were right once may differ from it, and must still start. A
peer therefore records in DIR/peer.json what it was given, and refuses only a value that is new to it and to the ring.
"""

import hashlib
from collections.abc import Mapping
from typing import Any

from atoll.errors import StartupError
from peer.base.rootkey import FOUNDING, ROOT_KEY
from ring.changes import ChangeRefused
from ring.epoch import Epoch
from ring.wishes import AUTO, OFF, with_code_choice

Given = tuple[tuple[str, str], ...]
"""Names of `_COMMANDS`, with their values. The root key's is a hash."""
_FLAGS = {"replicas": "--replicas", "partition_power": "--partition-power", "chunk_bytes": "--chunk-size"}
_COMMANDS = {
    ROOT_KEY: "atoll key root --replace",
    "--replicas": "atoll ring set-replicas {}",
    "--code": "atoll ring set-code {}",
    "--partition-power": "",
    "--chunk-size": "",
}


def given_in(options: Mapping[str, Any], code: str = "") -> Given:
    """`options` are the fields of PeerConfig that the operator gave."""
    given = {flag: str(options[name]) for name, flag in _FLAGS.items() if name in options}
    if code:
        given["--code"] = code
    if options.get("root_access_key") and options.get("root_secret_key"):
        given[ROOT_KEY] = _hash(options["root_access_key"], options["root_secret_key"])
    return tuple(given.items())


def entry(given: Given, stored: Any) -> dict[str, dict[str, str]]:
    """The entry for DIR/peer.json, whose opened content is `stored`. A start without an option keeps its earlier value."""
    return {FOUNDING: (_recorded(stored) or {}) | dict(given)}


def check(given: Given, stored: Any, epoch: Epoch) -> list[str]:
    """Raise StartupError for a changed value that is not the ring's, and return a warning for each unchanged one.
    `stored` is the opened content of DIR/peer.json. A root secret that is still sealed is not compared."""
    recorded, outdated = _recorded(stored), []
    secret = epoch.root_secret_key
    actual = {
        ROOT_KEY: _hash(epoch.root_access_key, secret)
        if isinstance(secret, str)
        else dict(given).get(ROOT_KEY, ""),
        "--replicas": str(max(epoch.replicas, epoch.wanted_replicas)),
        "--code": str(epoch.code or OFF),
        "--partition-power": str(epoch.partition_power),
        "--chunk-size": str(epoch.chunk_bytes),
    }
    for name, value in given:
        if value == actual[name] or (value == AUTO and (epoch.code or not _has_room_for_code(epoch))):
            continue
        if name == ROOT_KEY:
            problem = "the given root key (ATOLL_ROOT_SECRET_KEY, or its option) is not this cluster's"
        else:
            problem = f"{name} is {value}, but this cluster has {actual[name]}"
        command = _COMMANDS[name].format(value)
        how = f"`{command}` changes the running cluster" if command else "It cannot be changed"
        problem += f", and the setting only applies to a new cluster. {how}"
        if recorded is not None and recorded.get(name) != value:
            raise StartupError(f"{problem}. To start, undo the change of the setting, or leave it out")
        if value != AUTO:  # it allows plain copies
            outdated.append(f"{problem}. If the cluster is as you want it, update or remove the setting")
    return outdated


def _has_room_for_code(epoch: Epoch) -> bool:
    try:
        with_code_choice(epoch, AUTO)
    except ChangeRefused:
        return False
    return True


def _recorded(stored: Any) -> dict[str, str] | None:
    recorded = stored.get(FOUNDING) if isinstance(stored, dict) else None
    return recorded if isinstance(recorded, dict) else None


def _hash(access_key: str, secret_key: str) -> str:
    return hashlib.sha256(f"{access_key}:{secret_key}".encode(errors="replace")).hexdigest()
