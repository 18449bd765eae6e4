"""Options from a TOML file (`--config`): keys at the top apply to every command, those in a table to one.

    endpoint = "http://10.0.0.1:7401"

    [peer]
    data = "/srv/atoll"
    join = ["10.0.0.2:7402"]

    [node.list]
    output = "json"

A key is an option's long name, with `-` or `_`. Flags override the environment, which overrides the file. A key that no
command knows is an error, so that a misspelt option is not silently ignored. So is a value that has no equal on the
command line.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime, time
from pathlib import Path
from typing import Any

import click

from atoll.base.documents import parse_toml
from atoll.base.textfile import read_text
from atoll.errors import Invalid

COMMA_LISTS = ("alert", "buckets", "events", "registration_domains", "trusted_proxies", "types")
"""The options whose one value is a list with commas."""
ONLY_AS_FLAG = "Only as a flag."
"""Ends the help of an option that is too dangerous to take from a file or a variable."""
SERVERS = ("serve", "peer", "init")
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


@dataclass(frozen=True, slots=True)
class Unread:
    """A key or variable that a server does not read. `name` is "" if it was surely not meant for this server."""

    message: str
    name: str
    value: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class _Entry:
    """A key of the file. `table` is [] at the top, and `owner` is the command that the table is named after."""

    table: list[str]
    owner: click.Command
    key: str
    value: Any

    def __str__(self) -> str:
        return f"[{'.'.join(self.table)}] {self.key}" if self.table else self.key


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
    `refuse_mistakes` checks everything else.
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


def refuse_mistakes(
    config: ConfigFile, path: Sequence[str], command: click.Command, root: click.Command
) -> None:
    """Raise click.UsageError with all keys that no command reads, and all values that `command` would misread."""
    known, own = option_keys(command), _own_table(config, path)
    mistakes = []
    for entry in _entries(_to_check(config, path), [], root):
        name, where = _key(entry.key), f"--config {config.path}: {entry}"
        is_read = entry.table == own[: len(entry.table)] and name in known
        owner = command if entry.table == own else entry.owner  # [peer] may stand in for [serve]
        # Other commands are looked at last, because importing them is slow.
        is_known = is_read or name in _EVERYWHERE or _has_option(owner, name)
        if not is_known or _is_table(entry.value):
            mistakes.append(f"{where} {_cause(entry, is_known)}{_hint(entry, entry.owner, own, known)}")
        elif name == "config":
            mistakes.append(f"{where} cannot name another file; put all options into this one")
        elif is_read and entry.table == own and (known[name].help or "").endswith(ONLY_AS_FLAG):
            mistakes.append(f"{where} works only on the command line, as --{entry.key}")
        elif is_read and (problem := _misreading(known[name], entry.value)):
            mistakes.append(f"{where} {problem}")
    if mistakes:
        raise click.UsageError("\n".join(mistakes))


def unread_by_server(
    config: ConfigFile, name: str, command: click.Command, root: click.Command
) -> Iterator[Unread]:
    """The settings that look meant for the server `name`, but belong to other commands."""
    own, known = _own_table(config, [name]), option_keys(command)
    for entry in _entries(config.values, [], root):
        if _key(entry.key) in option_keys(root) or _is_table(entry.value):
            continue  # the former is for clients, and `refuse_mistakes` names the latter
        if entry.table:
            is_unread = entry.table[0] in _SERVER_TOPICS and entry.table[:1] != own
            what = f"{entry}, which is for `atoll {' '.join(entry.table)}`"
        else:
            is_unread, what = _key(entry.key) not in known, entry.key
        if is_unread and _has_option(entry.owner, entry.key):
            hint = _hint(entry, command, own, known)
            message = f"--config {config.path}: `atoll {name}` does not read {what}{hint}"
            yield Unread(message, "" if _is_for_another(entry, config) else str(entry), str(entry.value))


def _is_for_another(entry: _Entry, config: ConfigFile) -> bool:
    """Whether the entry's table surely configures a client, or a second server with its own disks."""
    if len(entry.table) == 1 and entry.table[0] in SERVERS:
        return "data" in config.values[entry.table[0]]
    return entry.table not in ([], ["encryption"])


def _to_check(config: ConfigFile, path: Sequence[str]) -> dict[str, Any]:
    """Only servers check the tables of servers. Importing one would make a client's start five times as slow."""
    if path and path[0] in SERVERS:
        return config.values
    return {
        key: value
        for key, value in config.values.items()
        if key not in SERVERS or not isinstance(value, dict)
    }


def _cause(entry: _Entry, is_known: bool) -> str:
    """What is wrong with a key that is unknown, or whose value is a table."""
    if isinstance(entry.value, list) and _is_table(entry.value):
        return "cannot be a list of tables, as [[...]] makes it"
    if is_known:
        return "cannot be a table"
    return "is no command" if _is_table(entry.value) and not entry.table else "is no option"


def _key(name: str) -> str:
    return name.replace("-", "_")


def _own_table(config: ConfigFile, path: Sequence[str]) -> list[str]:
    if list(path) == ["serve"] and "serve" not in config.values and "peer" in config.values:
        return ["peer"]  # without its `join`, an empty disk would found a second cluster
    return list(path)


def _is_table(value: Any) -> bool:
    return isinstance(value, dict) or (isinstance(value, list) and any(map(_is_table, value)))


def _entries(values: dict[str, Any], table: list[str], owner: click.Command) -> Iterator[_Entry]:
    """Only the tables of commands are entered. Any other table is the value of an entry."""
    for key, value in values.items():
        if not isinstance(value, dict) or key not in _subcommand_names(owner):
            yield _Entry(table, owner, key, value)
        elif (child := _subcommand(owner, key)) is not None:
            yield from _entries(value, [*table, key], child)


def _subcommand_names(command: click.Command) -> list[str]:
    return command.list_commands(click.Context(command)) if isinstance(command, click.Group) else []


def _subcommand(group: click.Command, name: str) -> click.Command | None:
    """None if this installation or this system lacks the command."""
    assert isinstance(group, click.Group)
    try:
        command = group.get_command(click.Context(group), name)
    except ImportError, click.ClickException:
        return None
    return command if command is not None and command.params else None


def _has_option(command: click.Command, key: str) -> bool:
    """Whether the command, or one below it, has this key."""
    children = (_subcommand(command, name) for name in _subcommand_names(command))
    return _key(key) in option_keys(command) or any(child and _has_option(child, key) for child in children)


def _takes_commas(option: click.Option) -> bool:
    return _key(option.opts[-1][2:]) in COMMA_LISTS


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
    if isinstance(value, list) and value and _takes_commas(option):
        return ",".join(map(str, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _misreading(option: click.Option, value: Any) -> str:
    """Why the text that `_shaped` makes of this value is not what was meant; "" if it is."""
    if isinstance(value, list) and not (option.multiple or _takes_commas(option)):
        return "takes one value, not a list"
    if value == [] and _takes_commas(option):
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


def _hint(entry: _Entry, owner: click.Command, own: list[str], known: Collection[str]) -> str:
    """The name that was probably meant: one of `known`, the keys of the running command, whose table is `own`; or a
    subcommand or option of `owner`."""
    name = _key(entry.key.lower()).strip("_").removeprefix("atoll_")  # also written as --name or ATOLL_NAME
    if isinstance(entry.value, dict):
        if name not in known and (command := closest([name], _subcommand_names(owner), 0.8)):
            return f"; did you mean {command}?"
        inner = [_key(key.lower()) for key in entry.value]
        guesses = [*(f"{name}_{key}" for key in inner), name, *inner]  # [serve.tls] cert: tls_cert
    else:
        with_table = "_".join([*entry.table[-1:], entry.key])  # [encryption] key_file: encryption_key_file
        guesses = [_key(with_table.lower()), name]
    if option := closest(guesses, known, 1.0) or closest(guesses, known, 0.8):
        form = " = ..." if _is_table(entry.value) else ""
        return f"; did you mean {option.replace('_', '-')}{form} in [{'.'.join(own)}]?"
    other = closest([name], [*option_keys(owner), *_subcommand_names(owner)], 0.7)
    return f"; did you mean {other.replace('_', '-')}?" if other and other != name else ""


def closest(guesses: Iterable[str], names: Collection[str], min_similarity: float) -> str:
    """The name that is most like the first guess that is like any; "" if none is."""
    from difflib import get_close_matches

    for guess in guesses:
        if matches := get_close_matches(guess, names, 1, min_similarity):
            return matches[0]
    return ""
