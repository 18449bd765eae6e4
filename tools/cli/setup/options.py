"""Reads, converts and edits the options of `atoll serve`, for `atoll setup`.

Options come from atoll.toml, from the service's environment file, and from the data disks, where each peer stores the
options that it last ran with. This module converts all of them to one form, `Options`: a dict with the names that
atoll.toml uses, such as `public-url`.
"""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from typing import Any

from peer.errors import Invalid
from peer.runtime.settings import OPTIONS, PeerConfig
from tools.cli.machine.serve_command import serve
from tools.cli.setup.kit import CLUSTER, MASTER, toml_assignment
from tools.clikit.config_file import defaults_for, read_config

Options = dict[str, Any]
SMTP_PASSWORD, KEY_COMMAND = "smtp-password", "encryption-key-command"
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
"""Options that a recovery kit records only to reinstall the same machine. No other machine gets them."""
NOT_IN_A_DRILL = ("alert", "smtp", "smtp-password-file", "code-hook", "registration")
"""Options that send messages. A drill, which is a trial restore next to the real cluster, runs without them."""
_NAME_BY_FIELD = {
    field: option.flag.partition("/")[0][2:] for field, option in OPTIONS.items() if option.flag
}
REMEMBERED = {name for field, name in _NAME_BY_FIELD.items() if OPTIONS[field].remembered}
"""Options that a peer stores on its disk, and uses again at its next start."""
SHARED = {*REMEMBERED, "port", "replicas", "chunk-size", "partition-power"}
SHARED -= {"host", "advertise", "zone", "name", "capacity", *(option for option, _ in SECRET_FILES.values())}
"""Options that are the same on all machines of a cluster, except for secrets."""
NEW_FILE = (
    "# The options of `atoll serve` (docs/settings.md). After a change: systemctl restart atoll\n[serve]\n"
)


def from_file(path: Path) -> Options:
    values = defaults_for(read_config(path), ["serve"], serve, None) if path.exists() else {}
    return {name.replace("_", "-"): value for name, value in values.items()}


def from_environment(text: str) -> Options:
    """Parse the ATOLL_* variables in the text of a systemd environment file."""
    options: Options = {}
    for variable, value in re.findall(r"""(?m)^\s*ATOLL_(\w+)\s*=[ \t]*("(?:\\.|[^"])*"|'[^']*'|.*)""", text):
        name = variable.lower().replace("_", "-")
        value = "".join(shlex.split(value)) if re.fullmatch(r"""(?s)(["']).*\1""", value) else value.strip()
        if value:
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
    """Convert options to keyword arguments of PeerConfig. Directories, seed addresses, secrets and one-time options are
    left out."""
    config_fields: dict[str, Any] = {}
    for field, name in (
        ("s3_port", "port"),
        ("api_port", "port"),
        ("peer_port", "port"),
        *_NAME_BY_FIELD.items(),
    ):
        option, value = OPTIONS[field], options.get(name)
        if value is None or name in ("data", "join") or re.match("root-|first-user|found|replace", name):
            continue
        try:
            if name == "port":
                # The three port fields come first, and get port, port + 1 and port + 2.
                config_fields[field] = int(value) + len(config_fields)
            elif option.kind is bool:
                config_fields[field] = str(value).lower() in ("true", "yes", "on", "1")
            else:
                config_fields[field] = option.value(value) if option.unit else option.kind(as_text(value))
        except ValueError:
            raise Invalid(f"the option {name} must be a number; correct it in atoll.toml") from None
    return config_fields


def as_text(value: str | list[str]) -> str:
    return value if isinstance(value, str) else ",".join(value)


def edit_toml(text: str, changes: Options) -> str:
    """Apply `changes` to the text of atoll.toml, keeping its comments and other lines. A value of None removes an
    option."""
    # tomllib cannot write, so we edit the text with regular expressions. The same changes are made to the parsed
    # document, and the edit is accepted only if both agree.
    expected = tomllib.loads(text)
    table = "peer" if "peer" in expected and "serve" not in expected else "serve"
    if changes and table not in expected:
        text, expected[table] = f"{text}\n[{table}]\n", {}
    for name, value in reversed(changes.items()):
        for spelling in {name, name.replace("-", "_")} & expected[table].keys():
            del expected[table][spelling]
            text = re.sub(rf'(?m)^[ \t]*{spelling}\s*=\s*(\[("[^"]*"|[^\]"])*\])?.*\n?', "", text)
        if value is not None and (header := re.search(rf"(?m)^\s*\[\s*{table}\s*\].*", text)):
            text = f"{text[: header.end()]}\n{toml_assignment(name, value)}{text[header.end() :]}"
        expected[table] |= {} if value is None else {name: value}
    with suppress(tomllib.TOMLDecodeError):
        if tomllib.loads(text) == expected:
            return text
    raise Invalid(f"atoll.toml cannot be edited safely; put each option on a line of its own below [{table}]")
