"""The options of `atoll serve`, as atoll.toml spells them."""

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
"""For each secret, its option and its file in /etc/atoll."""
PER_MACHINE = ("apply", "buckets", "access-log", "rows", "trial")
"""A kit has them, for a reinstalled system only."""
NOT_IN_A_DRILL = ("alert", "smtp", "smtp-password-file", "code-hook", "registration")
_NAMES = {field: option.flag.partition("/")[0][2:] for field, option in OPTIONS.items() if option.flag}
REMEMBERED = {name for field, name in _NAMES.items() if OPTIONS[field].remembered}
SHARED = {*REMEMBERED, "port", "replicas", "chunk-size", "partition-power"}
SHARED -= {"host", "advertise", "zone", "name", "capacity", *(option for option, _ in SECRET_FILES.values())}
"""What all machines have alike, apart from secrets."""
NEW_FILE = (
    "# The options of `atoll serve` (docs/settings.md). After a change: systemctl restart atoll\n[serve]\n"
)


def from_file(path: Path) -> Options:
    values = defaults_for(read_config(path), ["serve"], serve, None) if path.exists() else {}
    return {name.replace("_", "-"): value for name, value in values.items()}


def from_environment(text: str) -> Options:
    """The ATOLL_* variables in an environment file of systemd."""
    options: Options = {}
    for variable, value in re.findall(r"""(?m)^\s*ATOLL_(\w+)\s*=[ \t]*("(?:\\.|[^"])*"|'[^']*'|.*)""", text):
        name = variable.lower().replace("_", "-")
        value = "".join(shlex.split(value)) if re.fullmatch(r"""(?s)(["']).*\1""", value) else value.strip()
        if value:
            options[name] = value.split(":") if name == "data" else value
    return options


def from_disk(remembered: Mapping[str, Any]) -> Options:
    """Those that a disk remembers, unless they are defaults or its own."""
    options: Options = {}
    for field in fields(PeerConfig):
        value = remembered.get(field.name, field.default)
        if value != field.default and field.name not in ("name", "peer_port", "capacity_bytes"):
            unit = "s" * (OPTIONS[field.name].unit == "s")
            options[_NAMES[field.name]] = value if isinstance(value, bool) else f"{value}{unit}"
    return options


def overlay(below: Options, above: Options) -> Options:
    """Both together. As in `atoll serve`, one kind of TLS or of master key displaces the other."""
    rivals = ({"tls", "tls-cert", "tls-key"}, {"encryption-key-file", KEY_COMMAND})
    displaced = {name for group in rivals if not group.isdisjoint(above) for name in group}
    return {name: value for name, value in below.items() if name not in displaced} | above


def peer_config_fields(options: Options) -> dict[str, Any]:
    """The fields of PeerConfig, but for lists of places, and secrets."""
    given: dict[str, Any] = {}
    for field, name in (("s3_port", "port"), ("api_port", "port"), ("peer_port", "port"), *_NAMES.items()):
        option, value = OPTIONS[field], options.get(name)
        if value is None or name in ("data", "join") or re.match("root-|first-user|found|replace", name):
            continue
        try:
            if name == "port":
                given[field] = int(value) + len(given)
            elif option.kind is bool:
                given[field] = str(value).lower() in ("true", "yes", "on", "1")
            else:
                given[field] = option.value(value) if option.unit else option.kind(as_text(value))
        except ValueError:
            raise Invalid(f"the option {name} must be a number; correct it in atoll.toml") from None
    return given


def as_text(value: str | list[str]) -> str:
    return value if isinstance(value, str) else ",".join(value)


def edit_toml(text: str, changes: Options) -> str:
    """atoll.toml with these options; None removes one. Its comments and other lines stay."""
    wanted = tomllib.loads(text)
    table = "peer" if "peer" in wanted and "serve" not in wanted else "serve"
    if changes and table not in wanted:
        text, wanted[table] = f"{text}\n[{table}]\n", {}
    for name, value in reversed(changes.items()):
        for spelling in {name, name.replace("-", "_")} & wanted[table].keys():
            del wanted[table][spelling]
            text = re.sub(rf'(?m)^[ \t]*{spelling}\s*=\s*(\[("[^"]*"|[^\]"])*\])?.*\n?', "", text)
        if value is not None and (header := re.search(rf"(?m)^\s*\[\s*{table}\s*\].*", text)):
            text = f"{text[: header.end()]}\n{toml_assignment(name, value)}{text[header.end() :]}"
        wanted[table] |= {} if value is None else {name: value}
    with suppress(tomllib.TOMLDecodeError):
        if tomllib.loads(text) == wanted:
            return text
    raise Invalid(f"atoll.toml cannot be edited safely; put each option on a line of its own below [{table}]")
