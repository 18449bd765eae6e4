"""`atoll dev`: a local cluster of real peers, shown live and stopped with Ctrl-C; and commands that break its peers on
purpose."""

import random
import shlex
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any

import click

from tools.clikit.common_options import Folder
from tools.clikit.rules import Case, excludes
from tools.dev.layout import (
    DevError,
    Layout,
    Place,
    dev_socket,
    is_frozen,
    is_running,
    live_pid,
    load,
    signal_peer,
)
from tools.dev.rot import flip_bits

DATA = Path("atoll-data")


class Switch(click.types.BoolParamType):
    """A boolean option that also takes the values of `atoll peer --tls`, because both have the same environment variable."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse a boolean; "auto" counts as yes."""
        return super().convert("yes" if str(value).lower() == "auto" else value, param, ctx)


def _names(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the name of a peer: those of the cluster that the subcommand applies to."""
    try:
        places = _layout(context, context.params.get("data")).places
    except DevError:
        return []
    return [place.name for place in places if place.name.startswith(incomplete)]


data_option = click.option(
    "--data",
    type=Folder(),
    default=None,
    help="Directory of the cluster.  [default: ./atoll-data; for a subcommand the running one]",
)


def _of_cluster(command: Callable[..., None]) -> Callable[..., None]:
    """Give a subcommand the option --data, and call it with that cluster's layout."""

    @data_option
    @wraps(command)
    def call(data: Path | None, **options: Any) -> None:
        command(_layout(click.get_current_context(), data), **options)

    return call


def _of_peer(command: Callable[..., None]) -> Callable[..., None]:
    """As `_of_cluster`; the place of the argument PEER, a name or number, follows the layout."""

    @click.argument("peer", shell_complete=_names)
    @_of_cluster
    @wraps(command)
    def call(layout: Layout, peer: str, **options: Any) -> None:
        command(layout, layout.place(peer), **options)

    return call


_SUBCOMMAND = Case("a subcommand", lambda given: click.get_current_context().invoked_subcommand)


@click.group(invoke_without_command=True)
@excludes(_SUBCOMMAND, "--peers", "--port", "--replicas", "--tls", "--plain")
@data_option
@click.option(
    "--peers", type=click.IntRange(1, 100), help="How many peers.  [default: 3, or as at the first start]"
)
@click.option(
    "--port", type=click.IntRange(1, 65533), help="First port; peer i has port+10*(i-1).  [default: 7400]"
)
@click.option(
    "--replicas", type=click.IntRange(1, 16), help="Copies of each object, for a new cluster.  [default: 3]"
)
@click.option(
    "--tls/--no-tls",
    type=Switch(),
    default=None,
    help="HTTPS with the cluster's own certificates, which the profile trusts.  [default: as before]",
)
@click.option("--plain", is_flag=True, help="Print lines instead of the live view.")
@click.pass_context
def dev(
    context: click.Context,
    data: Path | None,
    peers: int | None,
    port: int | None,
    replicas: int | None,
    tls: bool | None,
    plain: bool,
) -> None:
    """Start a test cluster on this machine, and run it until Ctrl-C.

    Peers are peer-1, peer-2, ... in DATA/peer-1, ...; their data stays when they stop. A peer that dies stays dead
    until `atoll dev start PEER`, and a removed one stays out, also at the next run.
    Creates or replaces the profile "dev", the default while the cluster runs.
    The ATOLL_ variables of `atoll peer` apply to every peer, except those for names, addresses and the first user.
    """
    if context.invoked_subcommand is None:
        from tools.dev.run import run

        run((data or DATA).absolute(), peers, port, replicas, tls, plain=plain)


@dev.command()
@_of_peer
def start(layout: Layout, place: Place) -> None:
    """Bring a peer back: start a dead or removed one, resume a frozen one, undo `cut` and `fill`.

    A dead peer is started only while `atoll dev` runs, which shows it and stops it with the others.
    """
    from tools.dev.run import start_one

    pid = live_pid(place)
    if pid is not None and dev_socket(layout.data) is not None:
        return _ask(layout, "start", place.name)
    if pid is not None and is_frozen(pid) and signal_peer(place, signal.SIGCONT) is not None:
        click.echo(f"{place.name} resumed, pid {pid}")
        return
    _must_run(layout)
    if pid is not None:
        raise DevError(f"{place.name} is running already, pid {pid}")
    click.echo(f"{place.name} started, pid {start_one(layout, place)}, {place.api_url}")


@dev.command()
@_of_cluster
def add(layout: Layout) -> None:
    """Start one more peer. It joins the ring and takes over its share of the data. `atoll dev` must be running."""
    from tools.dev.run import add_one

    _must_run(layout)
    place, pid = add_one(layout)
    click.echo(f"{place.name} started, pid {pid}, {place.api_url}; `atoll status` shows its progress")


@dev.command()
@_of_cluster
def link(layout: Layout) -> None:
    """Print an address that signs the operator "admin" in. It works once, within 15 minutes."""
    from tools.dev.firstlink import make_link

    click.echo(make_link(layout).url)


@dev.command()
@_of_peer
def freeze(layout: Layout, place: Place) -> None:
    """Freeze a peer with SIGSTOP: it keeps its connections but does not answer. `atoll dev start` resumes it."""
    from tools.dev.view import atoll_command, start_command

    pid = live_pid(place)
    if pid is not None and is_frozen(pid):
        raise DevError(f"{place.name} is frozen already, pid {pid}")
    pid = _signal(layout, place, signal.SIGSTOP)
    click.echo(f"{place.name} frozen, pid {pid}; resume it: {start_command(atoll_command(), layout, place)}")
    _warn_of_lost_majority(layout, place)


@dev.command()
@click.option(
    "--bits", type=click.IntRange(1, 10_000), default=40, show_default=True, help="How many to flip."
)
@_of_peer
def corrupt(layout: Layout, place: Place, bits: int) -> None:
    """Flip bits in the stored chunks of a peer, like a failing disk. A read or the peer's scrub finds them, and heals
    them if another peer has an intact replica."""
    flipped = flip_bits(place.directory / "segments", bits, random.Random())
    if not flipped:
        raise DevError(
            f"{place.name} holds no chunks to damage: only objects above 24 KiB are stored as chunks"
        )
    words = "1 bit" if flipped == 1 else f"{flipped} bits"
    click.echo(
        f"{place.name}: {words} flipped; `atoll repair start scrub --node {place.name}` finds them at once"
    )


@dev.command()
@_of_peer
def kill(layout: Layout, place: Place) -> None:
    """Kill a peer with SIGKILL, like a crash."""
    from tools.dev.view import atoll_command, start_command

    pid = _signal(layout, place, signal.SIGKILL)
    click.echo(
        f"{place.name} killed, pid {pid}; bring it back: {start_command(atoll_command(), layout, place)}"
    )
    _warn_of_lost_majority(layout, place)


@dev.command()
@_of_peer
def cut(layout: Layout, place: Place) -> None:
    """Cut a peer off: it runs, but no packet reaches it or leaves it. `atoll dev start` connects it again."""
    _ask(layout, "cut", place.name)


@dev.command()
@_of_peer
def fill(layout: Layout, place: Place) -> None:
    """Make a peer's disk look full to the peer, so that it stores nothing more. `atoll dev start` undoes that."""
    _ask(layout, "fill", place.name)


@dev.command()
@_of_cluster
def reset(layout: Layout) -> None:
    """Bring back all peers that are dead, frozen, cut off or full. Flipped bits are not undone."""
    _ask(layout, "reset")


def _ask(layout: Layout, verb: str, peer: str = "") -> None:
    """Ask the running `atoll dev` to carry out `verb` (see `DevServer.do`) on `peer`, and print its answer. Raises
    DevError if none is running, or if it refuses or does not answer."""
    from tools.dev.server import ask

    _must_run(layout)
    click.echo(ask(layout, verb, peer))


def _warn_of_lost_majority(layout: Layout, place: Place) -> None:
    """Only a running `atoll dev` knows which other peers are cut off or full."""
    from tools.dev.server import ask

    with suppress(DevError):
        if warning := ask(layout, "warning", place.name):
            click.echo(warning, err=True)


def _layout(context: click.Context, data: Path | None) -> Layout:
    """The cluster that a subcommand applies to. `--data` may stand before or after the subcommand.

    Without `--data` it is the cluster in ./atoll-data, or, if that is not running, the running one that the profile
    `dev` names. Raises DevError if no cluster was founded there, or its layout cannot be read.
    """
    from tools.dev.profile import running_elsewhere

    given: Path | None = data or (context.parent.params.get("data") if context.parent is not None else None)
    directory = (given or DATA).absolute()
    if given is None and not is_running(directory):
        directory = running_elsewhere() or directory
    layout = load(directory)
    if layout is None:
        raise DevError(f"no dev cluster was founded in {directory}: name its directory with --data")
    return layout


def _signal(layout: Layout, place: Place, number: signal.Signals) -> int:
    """Send a signal to a peer and return its pid. Ends the command with an error if the peer is not running."""
    pid = signal_peer(place, number)
    if pid is None:
        raise DevError(f"{place.name} is not running in {layout.data}")
    return pid


def _must_run(layout: Layout) -> None:
    """End the command with an error unless an `atoll dev` runs this cluster: it shows the peers and stops them at the
    end."""
    if not is_running(layout.data):
        raise DevError(
            f"no dev cluster is running in {layout.data}: "
            f"`atoll dev --data {shlex.quote(str(layout.data))}` starts it with all its peers"
        )
