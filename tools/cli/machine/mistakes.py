"""Finds the settings that a server would ignore or misread, apart from the mistakes that `refuse_mistakes` finds."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import click

from peer.runtime import settings
from tools.clikit.common_options import current, warn
from tools.clikit.config_file import ConfigFile, Unread, closest, unread_by_server
from tools.clikit.variables import MIN_SIMILARITY, suggestion, unread_variables, variables_of

_NOT_A_NAME = {
    # A comma; a separator at the end, before the next path's /, ~/ or ./; or a quote or bracket at the start.
    r""",|[\s:;][~.]*$|^["'\[]""": (
        'looks like a list, or has quotes or spaces around it; `atoll serve` takes several disks as data = ["/a", "/b"],'
        " as ATOLL_DATA=/a:/b, or as arguments of their own"
    ),
    r"\*|^\$": "has a * or a variable, which only a shell expands; write the names out",
}
"""What a part of a path looks like if it was not meant as the name of a directory, and the advice."""
_PROTECTIONS = (
    r"(?i)(?<!no[-_])encrypt(?![-_]to\b)|master.?key",
    r"(?i)(\b|_)(tls|ssl)(.?(ce?rt|key|enable)|$)",
)
"""They match the names of settings for encryption at rest, and for TLS.
`encrypt-to` is for backups, and `no-encrypt` for setup."""
_MASTER_KEY = "ATOLL_ENCRYPTION_KEY"
_OFF = ("0", "false", "no", "off")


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


def check_unread_settings() -> None:
    """`refuse_unread` for the running command."""
    context = click.get_current_context()
    given = [name for name, value in context.params.items() if value]
    refuse_unread(context.command, context.find_root().command, current().config, os.environ, given)


def refuse_unread(
    server: click.Command,
    root: click.Command,
    config: ConfigFile | None,
    environment: Mapping[str, str],
    given: Iterable[str],
) -> None:
    """Raise UsageError if a key or variable is clearly meant for the server, which does not read it. `given` are the
    names of the options that it does get.

    Other programs share the environment, and other commands the file. So what merely resembles an option is only named,
    unless the server would run without the encryption or TLS that it asks for.
    """
    names = [*given, *(["encryption"] if environment.get(_MASTER_KEY) else [])]
    lacking = [topic for topic in _PROTECTIONS if not any(re.search(topic, name) for name in names)]
    unread = list(unread_by_server(config, str(server.name), server, root)) if config else []
    refused = [
        f"the variable {variable} is empty, so nothing would be encrypted; give it a value, or remove it"
        for variable in (_MASTER_KEY, f"{_MASTER_KEY}_FILE", f"{_MASTER_KEY}_COMMAND")
        if environment.get(variable) == "" and _PROTECTIONS[0] in lacking
    ]
    for variable, near in _unread_variables(server, root, environment):
        message = f"the variable {variable} is not read; {_advice(near, server)}"
        if variable.replace("_", "") == f"ATOLL{near}".replace("_", ""):
            refused.append(message)
        else:
            unread.append(Unread(message, f"{variable} {near}".strip(), environment[variable]))
    for setting in unread:
        if setting.value.lower() not in _OFF and any(re.search(topic, setting.name) for topic in lacking):
            refused.append(setting.message)
    if refused:
        raise click.UsageError("\n".join(refused))
    warn(setting.message for setting in unread)


def _unread_variables(
    server: click.Command, root: click.Command, environment: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Each variable that resembles a setting, with the name of the closest option or secret, or ""."""
    secrets = {name.removeprefix("ATOLL_"): name for name in (*settings.SECRETS.values(), _MASTER_KEY)}
    meant = variables_of(server) | secrets
    read = {*meant.values(), "ATOLL_SECRET_KEY", *variables_of(root).values()}
    for variable, name in unread_variables(environment, read):
        near = closest([name], meant, MIN_SIMILARITY)
        if near or any(re.search(topic, name) for topic in _PROTECTIONS):
            yield variable, near


def _advice(near: str, server: click.Command) -> str:
    if not near:
        return f"remove it, and look up the option in `atoll {server.name} --help`"
    return suggestion(near, server)
