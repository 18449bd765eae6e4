"""Finds the environment variables that were meant for an option, but which nothing reads because they are misspelt.

Other programs share the environment, so a command refuses only a near miss of one of its own options. Servers add
their own cases, in `tools.cli.machine.mistakes`.
"""

import re
from collections.abc import Collection, Iterator, Mapping

import click

from tools.clikit.config_file import closest, option_keys

MIN_SIMILARITY = 0.8
LOOKALIKES = frozenset(
    f"ATOLL_{name}"
    for name in (
        "CLIENTS", "CLIENT_ID", "EMAIL", "MAIL", "LIMIT", "LIMITS", "NO_DEFAULT", "PLAIN", "PLAN", "READ", "READY",
        "READONLY", "READ_ONLY", "SEEDS", "USER", "USERS", "VERSION", "VERSIONS", "ZONE", "ZONES",
        "BUCKETS", "ERROR", "KEYS",
        "BUCKET", "KEY", "REMOTE", "SECRET",
    )
)  # fmt: skip
"""Variables of some commands that resemble an option of others. Importing all commands to find them would be slow, so a
test keeps this list complete. The last line has usual names in scripts, which resemble an unrelated option."""
_GUARDS = {"DRY": "DRY_RUN", "EXCLUD": "EXCLUDE"}
"""Options that keep a command from deleting, by the start of a word. Any name with that word means the option."""
_SERVICE_LINK = r"\w+_(SERVICE_(HOST|PORT\w*)|PORT_\d+_\w+)=.*|\w+_PORT=\w+://.*"
"""The variables that Kubernetes and Docker set for a service whose name begins with `atoll`."""


def variables_of(command: click.Command) -> dict[str, str]:
    """The variable for each name of an option, in capitals. Both names of a switch have the same one."""
    return {key.upper(): str(option.envvar) for key, option in option_keys(command).items() if option.envvar}


def unread_variables(environment: Mapping[str, str], read: Collection[str]) -> Iterator[tuple[str, str]]:
    """Each variable with Atoll's prefix and a value that is not among `read`, with the rest of its name in capitals."""
    for variable in sorted(environment):
        prefix, _, name = variable.upper().replace("-", "_").partition("_")
        if prefix != "ATOLL" or variable in read:
            continue
        if (value := environment[variable]) and not re.fullmatch(_SERVICE_LINK, f"{variable}={value}"):
            yield variable, name


def suggestion(name: str, command: click.Command) -> str:
    """The advice for a variable that resembles `name`, which is an option's name or that of a secret."""
    option = option_keys(command).get(name.lower())
    if option is None:
        return f"did you mean ATOLL_{name}?"
    is_opposite = f"--{name.lower().replace('_', '-')}" in option.secondary_opts
    return f"did you mean {option.envvar}{', with the opposite value' if is_opposite else ''}?"


def refuse_near_misses(
    command: click.Command, environment: Mapping[str, str], flagged: Collection[str]
) -> None:
    """Raise UsageError if a variable is a near miss of one of the command's options. `flagged` names the parameters that
    were given on the command line. No variable could override those, and a script may pass its own variables to them."""
    meant, options = variables_of(command), option_keys(command)
    # Some variables differ from their option's name, such as ATOLL_OBJECT_VERSION.
    spellings = {variable.removeprefix("ATOLL_"): key for key, variable in meant.items()} | {
        key: key for key in meant
    }
    refused = [
        f"the variable {variable} is not read; {suggestion(near, command)} Rename or unset it"
        for variable, name in unread_variables(environment, {*meant.values(), *LOOKALIKES})
        if (near := spellings.get(_near_miss(name, spellings))) and options[near.lower()].name not in flagged
    ]
    if refused:
        raise click.UsageError("\n".join(refused))


def _near_miss(name: str, names: Collection[str]) -> str:
    """The one of `names` that was meant, or "". A longer name, such as ENDPOINT_URL, is usually a script's own."""
    letters = name.replace("_", "")
    by_letters = {other.replace("_", ""): other for other in names}
    as_long = [other for other in by_letters if abs(len(other) - len(letters)) <= 1]
    if near := closest([letters], as_long, MIN_SIMILARITY):
        return by_letters[near]
    return next((guard for word, guard in _GUARDS.items() if guard in names and f"_{word}" in f"_{name}"), "")
