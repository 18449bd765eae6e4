"""Reads, converts and edits the options of `atoll serve`, for `atoll setup`.

Options come from atoll.toml, from the service's environment file, and from the data disks, where each peer stores the
options that it last ran with. This module converts all of them to one form, `Options`: a dict with the names that
atoll.toml uses, such as `public-url`. `PeerConfig` holds the same options as typed fields, under other names.
"""

import re
from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

import tomlkit

from atoll.base.pem import certificates_in, private_key_in
from atoll.errors import Invalid
from peer.runtime.settings import OPTIONS, PeerConfig
from tools.cli.machine.mistakes import refuse_unread
from tools.cli.root import adopt, cli
from tools.clikit.config_file import defaults_for, option_keys, read_config, refuse_mistakes
from tools.clikit.recovery_kit import CLUSTER, MASTER
from tools.clikit.toml_edits import assign, checked_text
from tools.serve.command import serve

Options = dict[str, Any]
SMTP_PASSWORD, KEY_COMMAND = "smtp-password", "encryption-key-command"
PEM_READERS = {"tls-cert": certificates_in, "tls-key": private_key_in}
SECRET_FILES = {
    CLUSTER: ("cluster-key-file", "key"),
    MASTER: ("encryption-key-file", "master"),
    "tls-cert": ("tls-cert", "fullchain.pem"),
    "tls-key": ("tls-key", "key.pem"),
    "alert": ("alert", "alert"),
    SMTP_PASSWORD: ("smtp-password-file", "smtp-password"),
}
"""For each secret: the option that names its file, and the default name of that file in /etc/atoll."""
PER_MACHINE = ("apply", "buckets", "access-log", "rows", "trial")
"""Options that can differ between machines. Setup reads them from a recovery kit only after a system reinstallation."""
PATH_OPTIONS = ("apply", "rows")
"""Options whose path must exist: a file of buckets and users to create, and a directory for metadata."""
NOT_IN_A_DRILL = ("alert", "smtp", "smtp-password-file", "code-hook", "registration")
"""Options that send messages. A drill runs without them."""
_NAME_BY_FIELD = {
    field: option.flag.partition("/")[0][2:]  # `--x` and `--x/--no-x` become `x`
    for field, option in OPTIONS.items()
    if option.flag
}
REMEMBERED = {name for field, name in _NAME_BY_FIELD.items() if OPTIONS[field].remembered}
"""Options that a peer stores on its disk, and uses again at its next start."""
ONLY_WHILE_GIVEN = ("registration", "metrics-public", "lifecycle-day")
"""Options that no disk stores, so that removing one ends it. An old kit must not bring it back."""
FOUNDING = ("replicas", "chunk-size", "partition-power")
"""Options that only create a cluster. A member refuses a change of them."""
SHARED = {*REMEMBERED, *FOUNDING, *ONLY_WHILE_GIVEN, "port"}
SHARED -= {"host", "advertise", "zone", "name", "capacity", *(option for option, _ in SECRET_FILES.values())}
"""Options that are the same on all machines of a cluster. Those that name a secret are not in this set."""
IN_A_KIT = {*SHARED, *PER_MACHINE}
_FIRST_START_OPTIONS = re.compile("root-|first-user|found|replace")
"""Matches the options that set the root key, create the first user, create (found) a cluster, or replace a peer."""
_PORT_OFFSETS = {"s3_port": 0, "api_port": 1, "peer_port": 2}
"""The option `port` sets three fields of PeerConfig, to consecutive numbers."""
NEW_FILE = (
    "# The options of `atoll serve` (docs/settings.md). After a change: systemctl restart atoll\n[serve]\n"
)


def from_file(path: Path) -> Options:
    values = defaults_for(read_config(path), ["serve"], serve) if path.exists() else {}
    return {name.replace("_", "-"): value for name, value in values.items()}


def check_files(path: Path, environment: Mapping[str, str]) -> None:
    """Raise UsageError if the service would refuse atoll.toml, or the variables of its environment file."""
    config, server = read_config(path) if path.exists() else None, adopt(serve)
    if config is not None:
        refuse_mistakes(config, ["serve"], server, cli)
    names = [name.replace("-", "_") for name in from_file(path) | from_environment(environment)]
    given = option_keys(server).keys() & names
    refuse_unread(server, cli, config, environment, given)


def from_environment(variables: Mapping[str, str]) -> Options:
    """Convert the ATOLL_* variables of the service's environment file."""
    options: Options = {}
    for variable, value in variables.items():
        if variable.startswith("ATOLL_") and value:
            name = variable.removeprefix("ATOLL_").lower().replace("_", "-")
            options[name] = value.split(":") if name == "data" else value
    return options


def from_disk(remembered: Mapping[str, Any]) -> Options:
    """Convert the PeerConfig fields that a disk has stored. Defaults, and values specific to that disk, are left
    out."""
    options: Options = {}
    for field in fields(PeerConfig):
        value = remembered.get(field.name, field.default)
        if value != field.default and field.name not in ("name", "peer_port", "capacity_bytes"):
            unit = "s" if OPTIONS[field.name].unit == "s" else ""
            options[_NAME_BY_FIELD[field.name]] = value if isinstance(value, bool) else f"{value}{unit}"
    return options


def overlay(base: Options, overrides: Options) -> Options:
    """Merge two sets of options. As in `atoll serve`, overriding one way to configure TLS or the master key drops the
    other ways."""
    exclusive_groups = ({"tls", "tls-cert", "tls-key"}, {"encryption-key-file", KEY_COMMAND})
    displaced = {name for group in exclusive_groups if not group.isdisjoint(overrides) for name in group}
    return {name: value for name, value in base.items() if name not in displaced} | overrides


def peer_config_fields(options: Options) -> dict[str, Any]:
    """Convert options to keyword arguments of PeerConfig. `data`, `join` and _FIRST_START_OPTIONS are left out."""
    config_fields: dict[str, Any] = {}
    port_fields = [(field, "port") for field in _PORT_OFFSETS]
    for field, name in (*port_fields, *_NAME_BY_FIELD.items()):
        option, value = OPTIONS[field], options.get(name)
        if value is None or name in ("data", "join") or _FIRST_START_OPTIONS.match(name):
            continue
        option.refuse_misreading(str(value))
        try:
            if name == "port":
                config_fields[field] = int(value) + _PORT_OFFSETS[field]
            elif option.kind is bool:
                config_fields[field] = is_on(value)
            else:
                config_fields[field] = option.value(value) if option.unit else option.kind(as_text(value))
        except ValueError:
            raise Invalid(f"the option {name} must be a number; correct it in atoll.toml") from None
    return config_fields


def is_on(value: object) -> bool:
    return str(value).lower() in ("true", "t", "yes", "y", "on", "1")


def as_text(value: str | list[str]) -> str:
    return value if isinstance(value, str) else ",".join(value)


def edit_toml(text: str, changes: Options) -> str:
    """Apply `changes` to the text of atoll.toml, keeping its comments and other lines. A value of None removes an
    option."""
    document = tomlkit.parse(text)
    # If there is no [serve], `atoll serve` reads the table of the command `atoll peer`.
    table = document.setdefault("peer" if "peer" in document and "serve" not in document else "serve", {})
    known = option_keys(serve)
    for name, value in changes.items():
        option = known.get(name.replace("-", "_"))
        # `secure` sets the same option as `insecure`.
        keys = {name.replace("-", "_"), *(key for key in known if known[key] is option)}
        spellings = [key for key in table if key.replace("-", "_") in keys]
        if value is not None:
            key = spellings.pop(0) if spellings else name
            is_opposite = isinstance(value, bool) and key.replace("-", "_") != name.replace("-", "_")
            assign(table, key, not value if is_opposite else value)
        for spelling in spellings:
            del table[spelling]
    return checked_text(document, "atoll.toml")
