"""Completes arguments with names from the cluster when TAB is pressed: buckets, keys, peers and so on. For click's
`shell_complete`.

The cluster has `DEADLINE_S` to answer, and errors are not shown. If there are no candidates, the shell completes file
names.
"""

import threading
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from atoll.errors import AtollError, Denied
from tools.clikit.common_options import of

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from atoll.client.sync import Client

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


def _tenant(context: click.Context, client: Client) -> str | None:
    """The tenant of --tenant, or else of the user that the line names."""
    given = context.params
    user = given.get("user")
    if context.command_path.endswith(
        "user set"
    ):  # click leaves arguments unparsed if an option lacks its value
        user = given.get("name") or next(iter(context.args), None)
    return given.get("tenant") or (client.user(user).tenant if user else None)


def _completing(
    find: Callable[[Client, click.Context], list[str]],
) -> Callable[[click.Context, click.Parameter, str], list[str]]:
    """The completion that offers those of the names from `find` that begin with the typed text."""
    return lambda context, _, incomplete: _starting(
        _asked(context, lambda client: find(client, context)), incomplete
    )


def _names(records: Iterable[Any]) -> list[str]:
    return [known.name for known in records]


buckets = _completing(lambda client, _: _names(client.buckets()))
users = _completing(lambda client, _: _names(client.users()))
tenants = _completing(lambda client, _: _names(client.tenants()))
policies = _completing(lambda client, context: _names(client.policies(tenant=_tenant(context, client))))
groups = _completing(lambda client, context: _names(client.groups(tenant=_tenant(context, client))))
targets = _completing(lambda client, _: _names(client.targets()))
providers = _completing(lambda client, _: [one["name"] for one in client.providers()])
backups = _completing(lambda client, _: _names(client.backups()))
peers = _completing(lambda client, _: _names(client.nodes()))


@_completing
def access_keys(client: Client, _: click.Context) -> list[str]:
    """Access keys: those of all users for operators, else one's own."""
    try:
        return [known.access_key for known in client.access_keys(everybody=True)]
    except Denied:
        return [known.access_key for known in client.access_keys()]


@_completing
def peers_and_machines(client: Client, _: click.Context) -> list[str]:
    """Names of the cluster's peers, and of the machines that have several."""
    nodes = client.nodes()
    zones = [str(node.raw.get("zone", "")) for node in nodes]
    return list({*_names(nodes), *(zone for zone in zones if zone and zones.count(zone) > 1)})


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
        except AtollError, OSError:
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
