"""Options from a TOML file (`--config`): keys at the top apply to every command, those in a table to one.

    endpoint = "http://10.0.0.1:7401"

    [peer]
    data = "/srv/atoll"
    join = ["10.0.0.2:7402"]

    [node.list]
    output = "json"

A key is an option's long name, with `-` or `_`. Flags override the environment, which overrides the file. A key that no
command knows is an error, so that a misspelt option is not silently ignored.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from peer.base.documents import parse_toml
from peer.base.textfile import read_text
from peer.errors import Invalid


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
        name.lstrip("-").replace("-", "_"): param
        for param in command.params
        if isinstance(param, click.Option)
        for name in param.opts
        if name.startswith("--")
    }


def defaults_for(
    config: ConfigFile, path: Iterable[str], command: click.Command, all_keys: Iterable[str] | None
) -> dict[str, Any]:
    """The file's values for the options of one command, by parameter name: click's `default_map`. A key in a table
    overrides the same key in an outer table or at the top.

    `path` is the command's, as in ["node", "list"]. `all_keys` are the options of all commands; a key at the top must
    be one of them. None: not known, so such keys are not checked. Raises click.UsageError for an unknown key at the top
    or in the command's own table.
    """
    known = option_keys(command)
    values: dict[str, Any] = {}
    table: Any = config.values
    steps = list(path)
    if steps == ["serve"] and "serve" not in table:
        steps = ["peer"]  # without its `join`, an empty disk would found a second cluster
    for depth in range(len(steps) + 1):
        here = {key.replace("-", "_"): value for key, value in table.items() if not isinstance(value, dict)}
        for key, value in table.items():
            if not isinstance(value, dict) and str(here[key.replace("-", "_")]) != str(value):
                raise click.UsageError(
                    f"--config {config.path}: {key} is given twice, with - and with _; remove one"
                )
        strangers = [key for key in here if key not in known]
        if depth == len(steps) and depth and strangers:
            raise _unknown(config, ".".join(steps), strangers[0], known)
        if depth == 0 and strangers and all_keys is not None:
            nobody = sorted(set(strangers) - set(all_keys))
            if nobody:
                raise _unknown(config, "", nobody[0], all_keys)
        values |= {key: value for key, value in here.items() if key in known}
        table = table.get(steps[depth]) if depth < len(steps) else None
        if not isinstance(table, dict):
            break
    return {str(known[key].name): _shaped(known[key], value) for key, value in values.items()}


def check_tables(config: ConfigFile, root: click.Command) -> None:
    """Raise click.UsageError if a table at the top is not named after a command. Imports no command."""
    names = root.list_commands(click.Context(root)) if isinstance(root, click.Group) else []
    for table, value in config.values.items():
        if isinstance(value, dict) and names and table not in names:
            raise _unknown(config, "", table, names, kind="command")


def has_strangers(config: ConfigFile, command: click.Command) -> bool:
    """Whether any top-level key of the file, tables aside, is not an option of this command. It may be one of another
    command."""
    known = option_keys(command)
    return any(
        key.replace("-", "_") not in known
        for key, value in config.values.items()
        if not isinstance(value, dict)
    )


def _shaped(option: click.Option, value: Any) -> Any:
    """The value as it would be written on the command line, so that the option's own type checks it. The value of a
    flag is unchanged."""
    if option.multiple:
        return [str(item) for item in value] if isinstance(value, list) else [str(value)]
    if option.is_flag:
        return value
    return str(value).lower() if isinstance(value, bool) else str(value)


def _unknown(
    config: ConfigFile, table: str, key: str, known: Iterable[str], kind: str = "option"
) -> click.UsageError:
    """The error for an unknown key or table, with the most similar known name if one is close."""
    import difflib

    near = difflib.get_close_matches(key, list(known), 1)
    where = f"[{table}] " if table else ""
    hint = f"; did you mean {near[0]}?" if near else ""
    return click.UsageError(f"--config {config.path}: {where}{key} is no {kind}{hint}")
