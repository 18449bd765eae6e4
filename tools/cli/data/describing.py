"""Options that describe an object: metadata, headers and tags as NAME=VALUE."""

from collections.abc import Callable
from typing import Any

import click

from atoll.client.model import DESCRIBED


def of_version[F: Callable[..., Any]](what: str) -> Callable[[F], F]:
    """The option --version, whose help begins with `what`. It does not read ATOLL_VERSION, which installers may set."""
    return click.option(
        "--version", metavar="ID", envvar="ATOLL_OBJECT_VERSION", help=f"{what}; see `atoll versions`."
    )


def pairs_in(option: str, given: tuple[str, ...]) -> dict[str, str]:
    """Parse the NAME=VALUE texts of `option`. The last value of a repeated name wins."""
    pairs = {}
    for pair in given:
        name, equals, value = pair.partition("=")
        if not name or not equals:
            raise click.UsageError(f"{option} {pair!r}: write NAME=VALUE".lstrip())
        pairs[name] = value
    return pairs


def headers_in(lines: tuple[str, ...]) -> dict[str, str]:
    """Parse the values of `--header 'NAME: VALUE'` into keyword arguments of `Client.put`."""
    headers = {}
    for line in lines:
        name, colon, value = line.partition(":")
        argument = name.strip().lower().replace("-", "_")
        if not colon or argument not in DESCRIBED:
            known = ", ".join(header.replace("_", "-") for header in DESCRIBED)
            raise click.UsageError(f"--header {line!r}: write 'NAME: VALUE'; possible names are {known}")
        headers[argument] = value.strip()
    return headers


keeping_links = click.option(
    "--links",
    type=click.Choice(["keep"]),
    help="For a folder: make symbolic links of the objects NAME.rclonelink, which an upload with `--links keep` stores.",
)
