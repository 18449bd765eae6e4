"""Completes arguments with names from the cluster when TAB is pressed: buckets, keys, peers and so on. For click's
`shell_complete`.

The cluster has `DEADLINE_S` to answer, and errors are not shown. If there are no candidates, the shell completes file
names.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from peer.errors import AtollError, Denied
from tools.clikit.common_options import of

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from peer.client.sync import Client

DEADLINE_S = 1.0
MOST = 200
"""The most keys to offer."""
PATH = "path"
"""The type of candidates that are written like paths: the shell quotes them, and adds no space after a final `/`."""


def objects(context: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Completions of BUCKET/KEY: names of buckets, or after a `/` up to MOST keys and folders of one level."""
    bucket, slash, start = incomplete.partition("/")

    def find(client: Client) -> list[str]:
        """All buckets as `BUCKET/`, or after a `/` one page of the keys and folders that extend the typed text."""
        if not slash:
            return [f"{known.name}/" for known in client.buckets()]
        page = client.list_page(bucket, start, delimiter="/", limit=MOST)
        names = [found.prefix for found in page.prefixes] + [found.key for found in page.objects]
        return [f"{bucket}/{name}" for name in names if name != start]

    return _paths(_asked(context, find), incomplete)


def buckets(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of buckets."""
    return _starting(_asked(context, lambda client: [known.name for known in client.buckets()]), incomplete)


def files_then_objects(
    context: click.Context, param: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """Completions for PATH... BUCKET[/KEY]: the matching buckets or keys, then the matching local files. Returns [] for
    the first word, which must be a file, and if no bucket or key matches. The shell then completes file names
    itself."""
    if not context.params.get(str(param.name)):
        return []
    return files_or_objects(context, param, incomplete)


def files_or_objects(context: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Completions for a local path or BUCKET[/KEY]: the matching buckets or keys, then the matching local files.
    Returns [] if no bucket or key matches. The shell then completes file names itself."""
    found = objects(context, param, incomplete)
    return found and found + _paths(_local(incomplete), incomplete)


def users(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of users."""
    return _starting(_asked(context, lambda client: [known.name for known in client.users()]), incomplete)


def tenants(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of tenants."""
    return _starting(_asked(context, lambda client: [known.name for known in client.tenants()]), incomplete)


def policies(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the policies in the tenant that the line is about."""

    def names(client: Client) -> list[str]:
        return [known.name for known in client.policies(tenant=_tenant(context, client))]

    return _starting(_asked(context, names), incomplete)


def groups(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the groups in the tenant that the line is about."""

    def names(client: Client) -> list[str]:
        return [known.name for known in client.groups(tenant=_tenant(context, client))]

    return _starting(_asked(context, names), incomplete)


def _tenant(context: click.Context, client: Client) -> str | None:
    """The tenant of --tenant, or else of the user that the line names."""
    given = context.params
    user = given.get("user")
    if context.command_path.endswith(
        "user set"
    ):  # click leaves arguments unparsed if an option lacks its value
        user = given.get("name") or next(iter(context.args), None)
    return given.get("tenant") or (client.user(user).tenant if user else None)


def access_keys(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Access keys: those of all users for operators, else one's own."""

    def names(client: Client) -> list[str]:
        try:
            return [known.access_key for known in client.access_keys(everybody=True)]
        except Denied:
            return [known.access_key for known in client.access_keys()]

    return _starting(_asked(context, names), incomplete)


def targets(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the targets of notifications."""
    return _starting(_asked(context, lambda client: [known.name for known in client.targets()]), incomplete)


def providers(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the providers."""
    return _starting(_asked(context, lambda client: [one["name"] for one in client.providers()]), incomplete)


def backups(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the backups."""
    return _starting(_asked(context, lambda client: [known.name for known in client.backups()]), incomplete)


def peers(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the cluster's peers."""
    return _starting(_asked(context, lambda client: [node.name for node in client.nodes()]), incomplete)


def peers_and_machines(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Names of the cluster's peers, and of the machines that have several."""

    def names(client: Client) -> list[str]:
        nodes = client.nodes()
        zones = [str(node.raw.get("zone", "")) for node in nodes]
        return list(
            {*(node.name for node in nodes), *(zone for zone in zones if zone and zones.count(zone) > 1)}
        )

    return _starting(_asked(context, names), incomplete)


def _asked(context: click.Context, find: Callable[[Client], list[str]]) -> list[str]:
    """Call `find` with a client for the cluster that the options name. Returns [] if that fails or takes longer than
    `DEADLINE_S`."""
    settings = replace(of(context), patience=0.0)
    found: list[str] = []

    def ask() -> None:
        """Connect, and add the result of `find` to `found`. AtollError and OSError are ignored."""
        from tools.clikit.session import connect

        try:
            with connect(settings) as client:
                client.on_trouble(lambda said: None)
                found.extend(find(client))
        except (AtollError, OSError):
            pass

    # Runs in a thread, as a DNS lookup cannot be interrupted. The thread ends with the process.
    asking = threading.Thread(target=ask, daemon=True)
    asking.start()
    asking.join(DEADLINE_S)
    return list(found)


def _local(incomplete: str) -> list[str]:
    """The paths of all entries in the local folder that `incomplete` names up to its last `/`, each beginning with that
    part of `incomplete`. The caller filters them. Folders end in `/`. Hidden entries are included only once a part of a
    name is typed. [] if the folder cannot be read."""
    folder = incomplete.rpartition("/")[0] + "/" if "/" in incomplete else ""
    try:
        inside = list(Path(folder or ".").expanduser().iterdir())
    except OSError:
        return []
    shown = [path for path in inside if not path.name.startswith(".") or incomplete[len(folder) :]]
    return [f"{folder}{path.name}{'/' if path.is_dir() else ''}" for path in shown]


def _starting(names: Iterable[str], incomplete: str) -> list[str]:
    """The names that start with `incomplete`, sorted."""
    return sorted(name for name in names if name.startswith(incomplete))


def _paths(names: Iterable[str], incomplete: str) -> list[CompletionItem]:
    """The names that complete `incomplete`, sorted, as candidates of the type PATH. Names with control characters are
    left out."""
    from click.shell_completion import CompletionItem

    return [CompletionItem(name, type=PATH) for name in _starting(names, incomplete) if name.isprintable()]
