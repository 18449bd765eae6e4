"""Opens the sealed files of a data directory (`peer.services.clusterkey.sealed`), for commands and before its peer runs."""

import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from atoll.errors import Corrupt, StartupError
from peer.base.rootkey import SEALED, SECRET_URLS
from peer.base.system import is_file
from peer.runtime import masterkeys
from peer.runtime.settings import PeerConfig, merged, remembered
from peer.services.clusterkey.sealed import Keyring, plain_document, recipients_in
from peer.storage.datadir import (
    KEY_FILE,
    PEER_FILE,
    ROOT_FILE,
    key_file_text,
    read_cluster_keys,
    read_json,
)

log = logging.getLogger(__name__)

KEY_FILE_ENTRY = "key_file"
"""Key in DIR/peer.json: the `--cluster-key-file` of the last start, so that commands need no master key."""


def keys_of(data: Path, given: Mapping[str, Any] = {}) -> list[bytes]:
    """The keys in DIR/cluster.key; if that is lost, those of `--cluster-key-file`. `given` are options that override those
    of the last start. Raises StartupError."""
    keyring, lines = Keyring(partial(_masters, data, given)), read_cluster_keys(data / KEY_FILE)
    copies: list[bytes] = []
    if not lines or recipients_in(lines):
        with suppress(OSError, StartupError):
            file = given.get("cluster_key_file", _document(data).get(KEY_FILE_ENTRY))
            if file and is_file(Path(str(file))):  # a pipe can be read only once
                copies = keyring.read(Path(str(file)))
    return keyring.read(data / KEY_FILE, lines) or copies


def _masters(data: Path, given: Mapping[str, Any]) -> list[bytes]:
    options = merged(given, remembered(data))
    file, command = options.get("encryption_key_file"), options.get("encryption_key_command", "")
    config = PeerConfig(data=data, encryption_key_file=file, encryption_key_command=command)
    # Whoever can write DIR/peer.json must not gain the rights of a user who runs a command on it.
    is_from_disk = command and "encryption_key_command" not in given
    return masterkeys.read(config, (data / PEER_FILE).lstat().st_uid if is_from_disk else None)


def root_document(file: Path, given: Mapping[str, Any] = {}) -> dict[str, Any]:
    """Open a sealed root.json with the keys of its directory. Raises StartupError."""
    try:
        return plain_document(read_json(file) or {}, keys_of(file.resolve().parent, given))
    except Corrupt:
        raise StartupError(
            f"{file} is sealed, and opens only in the data directory of a peer that has run since the cluster key was last"
            " replaced; get a plain copy there with `atoll key root --show DIR -o json`"
        ) from None


def plain_file(file: Path, given: Mapping[str, Any] = {}) -> bytes:
    """The content for a copy of a directory's file that needs no master key. Raises OSError and StartupError."""
    content = file.read_bytes()
    if file.name == KEY_FILE and b"sealed " in content:
        return key_file_text(keys_of(file.parent, given)).encode()
    if file.name == ROOT_FILE and f'"{SEALED}":'.encode() in content:
        return json.dumps(root_document(file, given)).encode()
    return content


def secret_options(data: Path, keys: list[bytes]) -> dict[str, str]:
    """The options that DIR/peer.json has sealed, and that `remembered` therefore lacks."""
    document = _document(data)
    if SEALED not in document or not keys:
        return {}
    try:
        opened = plain_document(document, keys)
    except Corrupt as error:  # no reason to keep a disk from starting
        log.warning(
            "%s: %s; give --alert, --smtp and --code-hook again, if you had them", data / PEER_FILE, error
        )
        return {}
    return {name: opened[name] for name in SECRET_URLS if opened.get(name)}


def all_remembered(data: Path, given: Mapping[str, Any]) -> dict[str, Any]:
    """`remembered`, with the sealed options. Raises Locked rather than let a start forget them."""
    options = remembered(data)
    if options and SEALED in _document(data):
        options |= secret_options(data, keys_of(data, given))
    return options


def _document(data: Path) -> dict[str, Any]:
    document = read_json(data / PEER_FILE)
    return document if isinstance(document, dict) else {}
