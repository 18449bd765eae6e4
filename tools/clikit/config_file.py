"""Options from a TOML file (`--config`): keys at the top apply to every command, those in a table to one.

    endpoint = "http://10.0.0.1:7401"

    [peer]
    data = "/srv/atoll"
    join = ["10.0.0.2:7402"]

    [node.list]
    output = "json"

A key is an option's long name, with `-` or `_`. Flags override the environment, which overrides the file. A key that no
command knows is an error, so that a misspelt option is not silently ignored. So is a value that has no equal on the
command line. A server that has data only warns of most of these, because earlier versions let it run with them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime, time
from pathlib import Path
from typing import Any

import click

from peer.base.documents import parse_toml
from peer.base.textfile import read_text
from peer.errors import Invalid

COMMA_LISTS = ("alert", "buckets", "events", "registration_domains", "trusted_proxies", "types")
"""The options whose one value is a list with commas."""
ONLY_AS_FLAG = "Only as a flag."
"""Ends the help of an option that is too dangerous to take from a file or a variable."""
_EVERYWHERE = ("output", "yes", "no_input")
"""Every command takes these, whether it declares them or not."""
_SERVER_TOPICS = (
    *("serve", "peer", "init", "setup", "apply", "backup", "encryption", "cluster", "node", "ring", "repair"),
    *("bucket", "user", "group", "tenant", "key", "policy", "provider", "target", "audit"),
)
"""Commands whose tables could be taken for sections of a server's settings."""


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """A config file that was read. `values` are as in the TOML."""

    path: Path
    values: dict[str, Any] = field(default_factory=dict)


def read_config(path: Path) -> ConfigFile:
    """Read a config file. Raises click.UsageError with its path and what is wrong."""
    try:
        return ConfigFile(path, parse_toml(read_text(path), str(path)))
    except OSError as problem:
        raise click.UsageError(f"--config {path}: {problem.strerror}") from None
    except Invalid as problem:
        raise click.UsageError(f"--config {problem}") from None


def option_keys(command: click.Command) -> dict[str, click.Option]:
    """Every key that a config file may have for this command, written with `_`, mapped to its option."""
    return {
        _key(name[2:]): param
        for param in command.params
        if isinstance(param, click.Option)
        for name in (*param.opts, *param.secondary_opts)
        if name.startswith("--")
    }


def defaults_for(config: ConfigFile, path: Sequence[str], command: click.Command) -> dict[str, Any]:
    """The file's values for the options of one command, by parameter name: click's `default_map`. A key in a table
    overrides the same key in an outer table or at the top.

    `path` is the command's, as in ["node", "list"]. Raises click.UsageError if a table has two values for one option.
    `mistakes_in` checks everything else.
    """
    known = option_keys(command)
    values: dict[str, Any] = {}
    tables = [config.values]
    for step in _own_table(config, path):
        inner = tables[-1].get(step)
        tables.append(inner if isinstance(inner, dict) else {})
    for table in tables:
        first_keys: dict[str, str] = {}
        for key, value in table.items():
            if isinstance(value, dict) or _key(key) not in known:
                continue
            option = known[_key(key)]
            name, shaped = str(option.name), _shaped(option, _key(key), value)
            if first_keys.setdefault(name, key) != key and values[name] != shaped:
                raise click.UsageError(
                    f"--config {config.path}: {first_keys[name]} is given twice, also as {key}; remove one"
                )
            values[name] = shaped
    return values


def mistakes_in(
    config: ConfigFile, path: Sequence[str], command: click.Command, root: click.Command
) -> list[str]:
    """Messages about the keys that no command reads, and the values that `command` would misread.

    An unknown name at the top, or an unknown key in the command's own table, raises click.UsageError instead. No version
    has accepted those, so no server runs with them.
    """
    known, own = option_keys(command), _own_table(config, path)
    mistakes = []
    for table, owner, key, value in _entries(config.values, [], root):
        name = _key(key)
        is_read = table == own[: len(table)] and name in known
        # [peer] may stand in for [serve]. Other commands are looked at last, because importing them is slow.
        is_known = is_read or name in _EVERYWHERE or _has_option(command if table == own else owner, key)
        where = f"--config {config.path}: " + (f"[{'.'.join(table)}] " if table else "") + key
        if _is_table(value) or not is_known:
            kind = "command" if _is_table(value) and not table else "option"
            cause = f"is no {kind}" if not is_known else "cannot be a table"
            if isinstance(value, list) and _is_table(value):
                cause = "cannot be a list of tables, as [[...]] makes it"
            message = f"{where} {cause}{_hint([*table, key], value, owner, own, known)}"
            is_own_key = table == own and not isinstance(value, dict) and not is_known
            is_unknown_at_top = not table and (isinstance(value, dict) or not is_known)
            if is_own_key or is_unknown_at_top:
                raise click.UsageError(message)
            mistakes.append(message)
        elif name == "config":
            mistakes.append(f"{where} cannot name another file; put all options into this one")
        elif is_read and table == own and (known[name].help or "").endswith(ONLY_AS_FLAG):
            mistakes.append(f"{where} works only on the command line, as --{key}")
        elif is_read and (problem := _misreading(known[name], value)):
            mistakes.append(f"{where} {problem}")
    return mistakes


def unread_by_server(config: ConfigFile, name: str, command: click.Command, root: click.Command) -> list[str]:
    """Warnings about settings that look meant for the server `name`, but belong to other commands."""
    own, known = _own_table(config, [name]), option_keys(command)
    warnings = []
    for table, owner, key, value in _entries(config.values, [], root):
        is_for_clients = _key(key) in option_keys(root)
        is_unread = table[0] in _SERVER_TOPICS and table[:1] != own if table else _key(key) not in known
        if is_unread and not (is_for_clients or _is_table(value)) and _has_option(owner, key):
            what = f"[{'.'.join(table)}] {key}, which is for `atoll {' '.join(table)}`" if table else key
            hint = _hint([*table, key], value, command, own, known)
            warnings.append(f"--config {config.path}: `atoll {name}` does not read {what}{hint}")
    return warnings


def _key(name: str) -> str:
    return name.replace("-", "_")


def _own_table(config: ConfigFile, path: Sequence[str]) -> list[str]:
    if list(path) == ["serve"] and "serve" not in config.values and "peer" in config.values:
        return ["peer"]  # without its `join`, an empty disk would found a second cluster
    return list(path)


def _is_table(value: Any) -> bool:
    return isinstance(value, dict) or (isinstance(value, list) and any(map(_is_table, value)))


def _entries(
    values: dict[str, Any], table: list[str], owner: click.Command
) -> Iterator[tuple[list[str], click.Command, str, Any]]:
    """Each key with its table, the command of that table, and its value. Only the tables of commands are entered."""
    for key, value in values.items():
        if not isinstance(value, dict) or key not in _subcommand_names(owner):
            yield table, owner, key, value
        elif (child := _subcommand(owner, key)) is not None:
            yield from _entries(value, [*table, key], child)


def _subcommand_names(command: click.Command) -> list[str]:
    return command.list_commands(click.Context(command)) if isinstance(command, click.Group) else []


def _subcommand(group: click.Command, name: str) -> click.Command | None:
    """None if this installation or this system lacks the command."""
    assert isinstance(group, click.Group)
    try:
        command = group.get_command(click.Context(group), name)
    except (ImportError, click.ClickException):
        return None
    return command if command is not None and command.params else None


def _has_option(command: click.Command, key: str) -> bool:
    """Whether the command, or one below it, has this key."""
    children = (_subcommand(command, name) for name in _subcommand_names(command))
    return _key(key) in option_keys(command) or any(child and _has_option(child, key) for child in children)


def _shaped(option: click.Option, key: str, value: Any) -> Any:
    """The value as it would be written on the command line, so that the option's own type checks it."""
    if option.multiple:
        return [str(item) for item in value] if isinstance(value, list) else [str(value)]
    if option.is_flag:
        try:
            is_on = option.type.convert(str(value), None, None)
        except click.BadParameter:
            return str(value)  # click refuses it, unless a flag or a variable overrides it
        is_opposite = any(_key(name[2:]) == key for name in option.secondary_opts)
        return not is_on if is_opposite else is_on
    if isinstance(value, list) and value and _key(option.opts[-1][2:]) in COMMA_LISTS:
        return ",".join(map(str, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _misreading(option: click.Option, value: Any) -> str:
    """Why the text that `_shaped` makes of this value is not what was meant; "" if it is."""
    takes_commas = _key(option.opts[-1][2:]) in COMMA_LISTS
    if isinstance(value, list) and not (option.multiple or takes_commas):
        return "takes one value, not a list"
    if value == [] and takes_commas:
        return "is an empty list; give a value, or leave it out"
    is_text = isinstance(option.type, click.types.StringParamType | click.Path)
    for item in value if isinstance(value, list) else [value]:
        if isinstance(item, list):
            return "has a list inside its list; remove the inner brackets"
        if is_text and isinstance(item, bool):
            return "takes a value, not true or false; give one, or leave it out"
        # TOML does not keep how these were written: 1.10 becomes 1.1.
        if is_text and isinstance(item, float | datetime | time) and option.metavar not in ("TIME", "SIZE"):
            return "takes a text; put its value in quotes"
    return ""


def _hint(words: list[str], value: Any, owner: click.Command, own: list[str], known: Collection[str]) -> str:
    """The name that was probably meant by the last of `words`, a key in the table of `owner`. `known` are the keys of
    the running command, and `own` is its table."""
    from difflib import get_close_matches

    key = _key(words[-1].lower()).strip("_").removeprefix("atoll_")
    guesses = [_key("_".join(words[-2:]).lower()), key]
    if isinstance(value, dict):
        if key not in known and (near := get_close_matches(key, _subcommand_names(owner), 1, 0.8)):
            return f"; did you mean {near[0]}?"
        inner = [_key(name.lower()) for name in value]
        guesses = [*(f"{key}_{name}" for name in inner), key, *inner]
    for cutoff in (1.0, 0.8):
        for guess in guesses:
            if near := get_close_matches(guess, known, 1, cutoff):
                form = " = ..." if _is_table(value) else ""
                return f"; did you mean {near[0].replace('_', '-')}{form} in [{'.'.join(own)}]?"
    near = get_close_matches(key, [*option_keys(owner), *_subcommand_names(owner)], 1, 0.7)
    return f"; did you mean {near[0].replace('_', '-')}?" if near and near[0] != key else ""
