"""Mistakes in the settings of a server. A new server refuses them. One that has data warns and starts, because an
earlier version may have run with them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import click

from peer.runtime import settings
from tools.clikit.common_options import current, warn
from tools.clikit.config_file import closest, option_keys, unread_by_server

_NOT_A_NAME = {
    # A comma; a separator at the end, before the next path's /, ~/ or ./; or a quote or bracket at the start.
    r""",|[\s:;][~.]*$|^["'\[]""": (
        'looks like a list, or has quotes or spaces around it; `atoll serve` takes several disks as data = ["/a", "/b"],'
        " as ATOLL_DATA=/a:/b, or as arguments of their own"
    ),
    r"\*|^\$": "has a * or a variable, which only a shell expands; write the names out",
}
"""What a part of a path looks like if it was not meant as the name of a directory, and the advice."""


def directory_mistake(path: Path) -> str:
    """Why this is probably not the directory that was meant, or "". Only an odd name is looked up on its disk."""
    for part in (path, *path.parents):
        for pattern, advice in _NOT_A_NAME.items():
            if re.search(pattern, part.name) and not os.path.lexists(part):
                return f"the directory {str(path)!r} {advice}. If you do mean this name, create the directory first"
    return ""


def refuse_wrong_directories(paths: Iterable[Path]) -> None:
    for path in paths:
        if mistake := directory_mistake(path):
            raise click.UsageError(mistake)


def refuse_or_warn(mistakes: list[str], *, has_data: bool) -> None:
    if mistakes and not has_data:
        raise click.UsageError("\n".join(mistakes))
    warn(mistakes)


def warn_of_unread_settings() -> None:
    """Name the keys and variables that look meant for the running command, which does not read them."""
    context, config = click.get_current_context(), current().config
    name, root = str(context.info_name), context.find_root().command
    unread = unread_by_server(config, name, context.command, root) if config else []
    warn([*unread, *_misnamed_variables(context.command, root)])


def _misnamed_variables(command: click.Command, root: click.Command) -> Iterator[str]:
    meant = {key.upper(): str(option.envvar) for key, option in option_keys(command).items() if option.envvar}
    secrets = (*settings.SECRETS.values(), "ATOLL_ENCRYPTION_KEY")
    meant |= {variable.removeprefix("ATOLL_"): variable for variable in secrets}
    read = {*meant.values(), "ATOLL_SECRET_KEY", *(option.envvar for option in root.params)}
    for variable in sorted(os.environ.keys() - read):
        prefix, _, name = variable.upper().replace("-", "_").partition("_")
        if prefix == "ATOLL" and os.environ[variable] and (near := closest([name], meant, 0.8)):
            is_opposite = meant[near] != f"ATOLL_{near}"
            advice = ", with the opposite value" if is_opposite else ""
            yield f"the variable {variable} is not read; did you mean {meant[near]}{advice}?"
