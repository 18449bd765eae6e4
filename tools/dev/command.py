"""`atoll dev`: a local cluster of real peers, shown live and stopped with Ctrl-C; and commands that break its peers on
purpose."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tools.clikit.common_options import Folder
from tools.clikit.rules import Case, excludes

if TYPE_CHECKING:
    from tools.dev.layout import Layout, Place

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
    except click.ClickException:
        return []
    return [place.name for place in places if place.name.startswith(incomplete)]


data_option = click.option(
    "--data",
    type=Folder(),
    default=None,
    help="Directory of the cluster.  [default: ./atoll-data; for a subcommand the running one]",
)


_SUBCOMMAND = Case("a subcommand", lambda given: click.get_current_context().invoked_subcommand)


@click.group(invoke_without_command=True)
@excludes(_SUBCOMMAND, "--peers", "--port", "--replicas", "--tls", "--plain")
@data_option
@click.option("--peers", type=click.IntRange(1, 100), help="How many peers.  [default: 3, or as founded]")
@click.option(
    "--port", type=click.IntRange(1, 65533), help="First port; peer i has port+10*(i-1).  [default: 7400]"
)
@click.option(
    "--replicas", type=click.IntRange(1, 16), help="Copies of everything, when founding.  [default: 3]"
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
    """Found or restart a local cluster of real peer processes, and run it until Ctrl-C.

    Peers are peer-1, peer-2, ... in DATA/peer-1, ...; their data stays when they stop. A peer that dies stays dead
    until `atoll dev start PEER`. Creates or replaces the profile "dev", the default while the cluster runs.
    The ATOLL_ variables of `atoll peer` apply to every peer, except those for names, addresses and the first user.
    """
    if context.invoked_subcommand is None:
        from tools.dev.run import run

        with _as_command_errors():
            run((data or DATA).absolute(), peers, port, replicas, tls, plain=plain)


@dev.command()
@click.argument("peer", shell_complete=_names)
@data_option
@click.pass_context
def start(context: click.Context, peer: str, data: Path | None) -> None:
    """Bring a peer back: start a dead one, resume a frozen one, end `cut` and `fill`.

    A dead peer is started only while `atoll dev` runs, which shows it and stops it with the others.
    """
    from tools.dev.layout import dev_socket, is_frozen, live_pid, signal_peer

    layout, place = _find(context, data, peer)
    pid = live_pid(place)
    listens = dev_socket(layout.data) is not None
    if pid is not None and listens:
        return _ask(layout, "start", place.name)
    if pid is not None and is_frozen(pid) and signal_peer(place, signal.SIGCONT) is not None:
        click.echo(f"{place.name} resumed, pid {pid}")
        return
    _must_run(layout)
    if pid is not None:
        raise click.ClickException(f"{place.name} is running already, pid {pid}")
    from tools.dev.run import start_one
    from tools.dev.server import ask

    with _as_command_errors():
        if listens:
            # `atoll dev` remembers `cut` and `fill`, and would apply them again to a peer that is started here.
            ask(layout, "start", place.name)
            pid = live_pid(place)
        else:
            pid = start_one(layout, place)
    if pid is None:
        raise click.ClickException(f"{place.name} ended right after its start: see {place.log}")
    click.echo(f"{place.name} started, pid {pid}, {place.api_url}")


@dev.command()
@data_option
@click.pass_context
def add(context: click.Context, data: Path | None) -> None:
    """Start one more peer. It joins the ring and takes over its share of the data. `atoll dev` must be running."""
    from tools.dev.run import add_one

    layout = _layout(context, data)
    _must_run(layout)
    with _as_command_errors():
        place, pid = add_one(layout)
    click.echo(f"{place.name} started, pid {pid}, {place.api_url}; `atoll status` shows its progress")


@dev.command()
@data_option
@click.pass_context
def link(context: click.Context, data: Path | None) -> None:
    """Print an address that signs the operator "admin" in. It works once, within 15 minutes."""
    from tools.dev.firstlink import make_link

    layout = _layout(context, data)
    with _as_command_errors():
        click.echo(make_link(layout).url)


@dev.command()
@click.argument("peer", shell_complete=_names)
@data_option
@click.pass_context
def freeze(context: click.Context, peer: str, data: Path | None) -> None:
    """Freeze a peer with SIGSTOP: it keeps its connections but does not answer. `atoll dev start` resumes it."""
    from tools.dev.layout import is_frozen, live_pid
    from tools.dev.view import atoll_command, start_command

    layout, place = _find(context, data, peer)
    pid = live_pid(place)
    if pid is not None and is_frozen(pid):
        raise click.ClickException(f"{place.name} is frozen already, pid {pid}")
    pid = _signal(layout, place, signal.SIGSTOP)
    click.echo(f"{place.name} frozen, pid {pid}; resume it: {start_command(atoll_command(), layout, place)}")


@dev.command()
@click.argument("peer", shell_complete=_names)
@click.option(
    "--bits", type=click.IntRange(1, 10_000), default=40, show_default=True, help="How many to flip."
)
@data_option
@click.pass_context
def corrupt(context: click.Context, peer: str, bits: int, data: Path | None) -> None:
    """Flip bits in the stored chunks of a peer, like a failing disk. A read or the peer's scrub finds them, and heals
    them if another peer has an intact replica."""
    import random

    from tools.dev.rot import flip_bits

    _, place = _find(context, data, peer)
    flipped = flip_bits(place.directory / "segments", bits, random.Random())
    if not flipped:
        raise click.ClickException(
            f"{place.name} holds no chunks to damage: objects above 24 KiB are stored as chunks, smaller ones as rows"
        )
    words = "1 bit" if flipped == 1 else f"{flipped} bits"
    click.echo(
        f"{place.name}: {words} flipped; `atoll repair start scrub --node {place.name}` finds them at once"
    )


@dev.command()
@click.argument("peer", shell_complete=_names)
@data_option
@click.pass_context
def kill(context: click.Context, peer: str, data: Path | None) -> None:
    """Kill a peer with SIGKILL, like a crash."""
    from tools.dev.view import atoll_command, start_command

    layout, place = _find(context, data, peer)
    pid = _signal(layout, place, signal.SIGKILL)
    click.echo(
        f"{place.name} killed, pid {pid}; bring it back: {start_command(atoll_command(), layout, place)}"
    )


@dev.command()
@click.argument("peer", shell_complete=_names)
@data_option
@click.pass_context
def cut(context: click.Context, peer: str, data: Path | None) -> None:
    """Cut a peer off: it runs, but no packet reaches it or leaves it. `atoll dev start` connects it again."""
    layout, place = _find(context, data, peer)
    _ask(layout, "cut", place.name)


@dev.command()
@click.argument("peer", shell_complete=_names)
@data_option
@click.pass_context
def fill(context: click.Context, peer: str, data: Path | None) -> None:
    """Make a peer's disk look full to the peer, so that it stores nothing more. `atoll dev start` ends that."""
    layout, place = _find(context, data, peer)
    _ask(layout, "fill", place.name)


@dev.command()
@data_option
@click.pass_context
def reset(context: click.Context, data: Path | None) -> None:
    """Bring back all peers that are dead, frozen, cut off or full. Flipped bits are not undone."""
    _ask(_layout(context, data), "reset")


def _ask(layout: Layout, verb: str, peer: str = "") -> None:
    """Ask the running `atoll dev` to carry out `verb` (see `DevServer.do`) on `peer`, and print its answer. Raises
    ClickException if none is running, or if it refuses or does not answer."""
    from tools.dev.server import ask

    _must_run(layout)
    with _as_command_errors():
        click.echo(ask(layout, verb, peer))


@contextmanager
def _as_command_errors() -> Iterator[None]:
    """Turn a DevError into an error of the command."""
    from tools.dev.layout import DevError

    try:
        yield
    except DevError as error:
        raise click.ClickException(str(error)) from None


def _layout(context: click.Context, data: Path | None) -> Layout:
    """The cluster that a subcommand applies to. `--data` may stand before or after the subcommand.

    Without `--data` it is the cluster in ./atoll-data, or, if that is not running, the running one that the profile
    `dev` names. Raises ClickException if no cluster was founded there, or its layout cannot be read.
    """
    from tools.dev.layout import DevError, is_running, load
    from tools.dev.profile import running_elsewhere

    given: Path | None = data or (context.parent.params.get("data") if context.parent is not None else None)
    directory = (given or DATA).absolute()
    if given is None and not is_running(directory):
        directory = running_elsewhere() or directory
    with _as_command_errors():
        layout = load(directory)
        if layout is None:
            raise DevError(f"no dev cluster was founded in {directory}: name its directory with --data")
        return layout


def _find(context: click.Context, data: Path | None, peer: str) -> tuple[Layout, Place]:
    """The cluster and the peer that a subcommand applies to. `peer`: its name or number. Raises ClickException if
    either does not exist."""
    layout = _layout(context, data)
    with _as_command_errors():
        return layout, layout.place(peer)


def _signal(layout: Layout, place: Place, number: signal.Signals) -> int:
    """Send a signal to a peer and return its pid. Ends the command with an error if the peer is not running."""
    from tools.dev.layout import signal_peer

    pid = signal_peer(place, number)
    if pid is None:
        raise click.ClickException(f"{place.name} is not running in {layout.data}")
    return pid


def _must_run(layout: Layout) -> None:
    """End the command with an error unless an `atoll dev` runs this cluster: it shows the peers and stops them at the
    end."""
    from tools.dev.layout import is_running

    if not is_running(layout.data):
        raise click.ClickException(
            f"no dev cluster is running in {layout.data}: "
            f"`atoll dev --data {layout.data}` starts it with all its peers"
        )
