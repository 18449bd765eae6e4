"""Options that describe an object: metadata, headers and tags as NAME=VALUE."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

from peer.client.model import DESCRIBED

F = TypeVar("F", bound=Callable[..., Any])


def of_version(what: str) -> Callable[[F], F]:
    """The option that selects one version of an object. Its environment variable is not ATOLL_VERSION, as scripts that
    install Atoll may set that. `what`: the start of its help text."""
    return click.option(
        "--version", metavar="ID", envvar="ATOLL_OBJECT_VERSION", help=f"{what}; see `atoll versions`."
    )


def pairs_in(option: str, given: tuple[str, ...]) -> dict[str, str]:
    """Parse the NAME=VALUE texts in `given`; the last value of a repeated name wins. Raises UsageError, whose message
    begins with `option`."""
    found = {}
    for pair in given:
        name, equals, value = pair.partition("=")
        if not name or not equals:
            raise click.UsageError(f"{option} {pair!r}: write NAME=VALUE".lstrip())
        found[name] = value
    return found


def headers_in(lines: tuple[str, ...]) -> dict[str, str]:
    """Parse the values of `--header 'NAME: VALUE'`. The names become those of the arguments of `Client.put`. Raises
    UsageError for a line without a colon, or a header that is not in DESCRIBED."""
    headers = {}
    for line in lines:
        name, colon, value = line.partition(":")
        argument = name.strip().lower().replace("-", "_")
        if not colon or argument not in DESCRIBED:
            known = ", ".join(one.replace("_", "-") for one in DESCRIBED)
            raise click.UsageError(f"--header {line!r}: write 'NAME: VALUE'; possible names are {known}")
        headers[argument] = value.strip()
    return headers
