"""`atoll serve`: runs a machine with all its disks. This module decides the options; peer/runtime/machine runs them."""

import json
import os
import re
import threading
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from atoll.errors import Invalid
from peer.base.imports import import_server
from peer.runtime import settings
from peer.runtime.machine.settings import MachineConfig, parse_code
from tools.apply.command import apply_at_start, startup_spec
from tools.cli.machine.mistakes import check_unread_settings, directory_mistake, refuse_wrong_directories
from tools.cli.machine.peer_command import Given, Sectioned, peer_options
from tools.cli.root import cli
from tools.clikit.common_options import Folder, confirms, current, warn
from tools.clikit.config_file import defaults_for, read_config, refuse_mistakes
from tools.clikit.local_peer import local_client
from tools.clikit.rules import excludes
from tools.clikit.user_files import with_home
from tools.serve import braces

_HELP = {
    "name": "The peers are NAME-disk1 and so on.  [the zone]",
    "zone": "The name of this machine.  [its entry in --join, or the host name]",
    "capacity": "The most to store on each disk, as in 500GB; also sets its share of the data.  [its file system]",
    "replicas": "How many copies of each object to keep, once there are that many disks.  [3]",
    "port": "The S3 port. The API uses PORT+1, the disks' peers PORT+2 and up.  [7400]",
    "peer_port": "Set the first of the peers' ports separately.",
    "advertise": "The address at which others reach this machine.  [from --join]",
    "host": "Listen on this address.  [from --join, or 127.0.0.1]",
    "cluster_key_file": "The cluster's key, the same on every machine; for --join.",
    "replace": "An empty disk replaces this dead peer (name or id).",
}
"""Where an option means something else for a machine than for one peer."""
_ENTRY = r"(?:\{[^{}]*\}|[^,\s])+"
"""One entry of --join; a comma in braces does not end it."""
DISK_TIMEOUT_S = 30.0
"""A disk that is asleep needs ten seconds to spin up."""


class _Disk(Folder):
    """A directory that is not looked at here: one that hangs or cannot be read must not stop the others."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return Path(value) if value != "" else super().convert(value, param, ctx)


@click.command(cls=Sectioned)
@excludes("--found", "--join")
@click.argument("directories", nargs=-1, metavar="DIR...", type=_Disk())
@click.option("--data", multiple=True, metavar="DIR", type=_Disk(), help="The same as DIR; for config files.")
@click.option(
    "--join", multiple=True, metavar="HOST,...", help="Host names of the cluster's machines, or of some."
)
@click.option(
    "--rows",
    metavar="DIR",
    type=_Disk(),
    help="Keep the databases here, on an SSD; asks to move existing ones.",
)
@confirms
@click.option("--trial", is_flag=True, help="For tests: allow several replicas on one disk.")
@click.option(
    "--apply",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Create the buckets, users and keys of this file, as `atoll apply`.",
)
@click.option("--buckets", metavar="NAME,...", default="", help="Create these buckets.")
@peer_options("--data", "--join")
def serve(
    directories: tuple[Path, ...],
    data: tuple[Path, ...],
    join: tuple[str, ...],
    rows: Path | None,
    trial: bool,
    apply: Path | None,
    buckets: str,
    code: str | None,
    **options: Any,
) -> int:
    """Run the server in the foreground. Give one directory on each disk; each gets its own process, called a peer. If
    all directories are empty, Atoll creates a new cluster, or joins that of --join. On SIGHUP it looks for new and
    replaced disks.

    \b
    One disk:           atoll serve /srv/atoll
    One machine:        atoll serve /mnt/disk{1..4}
    On every machine:   atoll serve /mnt/disk{1..4} --join nas-1,nas-2,nas-3 --cluster-key-file FILE --tls auto
    """
    context = click.get_current_context()
    source = context.get_parameter_source("data")
    paths = _absolute(
        *directories, *(data if source is ParameterSource.COMMANDLINE or not directories else ())
    )
    if rows is not None and braces.paths(rows) != [rows]:
        raise click.UsageError(f"--rows {rows}: give one directory, which all disks share")
    state = os.environ.get("STATE_DIRECTORY", "").partition(":")[0]
    paths = _checked(paths, rows, Path(state) if state else None)
    if not paths:
        raise click.UsageError("give a directory on each disk, as in: atoll serve /mnt/disk1 /mnt/disk2")
    found = options.pop("found")  # empty directories found by themselves
    given = Given(options).values
    if os.environ.get("ATOLL_IN_CONTAINER") and not (found or join):
        given = _in_container(paths, given)
    file = current().config
    machine = MachineConfig(
        paths=paths,
        given=given,
        join=machines_in(join, given.get("peer_port", settings.DEFAULT_PORT + 2)),
        rows=rows and rows.absolute(),
        trial=trial,
        code=parse_code(code),
        state=Path(state) if state else None,
        forces_zone=file is not None and given.get("zone") in _zone_of_setup(file.path),
    )
    wished = startup_spec(apply, buckets) is not None
    listed = file is not None and source is ParameterSource.DEFAULT_MAP and not directories
    # Imported here, so that other commands do not import a peer.
    if rows is not None:
        import_module("tools.serve.move_databases").offer_move(machine)
    exit_code: int = import_server("peer.runtime.machine.supervisor").serve(
        machine,
        partial(_listed_in, file.path) if file is not None and listed else lambda: paths,
        partial(_apply, apply, buckets) if wished else None,
    )
    return exit_code


def _zone_of_setup(config: Path) -> list[str]:
    """What `atoll setup --zone` has noted beside the settings file, if anything (`tools.clikit.setup_state`)."""
    try:
        return [json.loads(config.with_name("setup.json").read_bytes())["zone"]]
    except OSError, ValueError, LookupError, TypeError:
        return []


serve.params.insert(  # among the options for founding
    [one.name for one in serve.params].index("replicas") + 1,
    click.Option(
        ["--code"], metavar="auto|K+M|off", help="The erasure code; see `atoll help ring set-code`.  [off]"
    ),
)
for _option in serve.params:
    if isinstance(_option, click.Option):
        _option.help = _HELP.get(str(_option.name), _option.help)
        _option.hidden = _option.name == "found"


def _absolute(*paths: Path) -> tuple[Path, ...]:
    return tuple(with_home(one).absolute() for path in paths for one in braces.paths(path))


def _checked(paths: tuple[Path, ...], rows: Path | None, state: Path | None) -> tuple[Path, ...]:
    """Refuse the mistakes in the settings, and return the directories to serve.

    A server with data only leaves out an odd directory that does not exist, because that may be a disk that has died.
    """
    check_unread_settings()
    wrong = {path: mistake for path in (*paths, rows) if path and (mistake := directory_mistake(path))}
    usable = tuple(path for path in paths if path not in wrong)
    if wrong:
        # The state knows of members whose disks are not mounted yet.
        has_state = state is not None and os.path.exists(state / "disks.json")
        has_served = has_state or any(map(_may_hold_a_peer, usable))
        if not (usable and has_served):
            raise click.UsageError("\n".join(wrong.values()))
        warn(wrong.values())
    return usable


def _in_container(paths: tuple[Path, ...], given: dict[str, Any]) -> dict[str, Any]:
    """The options, with defaults by which a new store is reached through published ports. Its disks remember them."""
    if "host" in given or any(map(_may_hold_a_peer, paths)):
        return given
    if not (given.get("insecure") or given.get("tls_cert") or given.get("tls") == "auto"):
        raise click.UsageError(
            "a new store in a container listens on all its addresses, where others may read credentials: set"
            " ATOLL_TLS=auto for HTTPS, or ATOLL_INSECURE=true for plain HTTP"
        )
    # Not the container's name or address: they change, and the host may not reach them.
    return {"host": "0.0.0.0", "advertise": "127.0.0.1"} | given


def _may_hold_a_peer(path: Path) -> bool:
    """Also true for a disk that fails or hangs. The supervisor's scan will name the cause."""
    may_hold = True

    def look() -> None:
        nonlocal may_hold
        with suppress(OSError):
            may_hold = settings.is_initialised(path)

    thread = threading.Thread(target=look, daemon=True)
    thread.start()
    thread.join(DISK_TIMEOUT_S)
    return may_hold


def machines_in(join: tuple[str, ...], port: int) -> tuple[tuple[str, int], ...]:
    expanded = [one for word in re.findall(_ENTRY, " ".join(join)) for one in braces.words(word)]
    names = [name for name in expanded if name]
    if join and not names:
        raise click.UsageError("--join is empty; name the machines, as in nas-1,nas-2,nas-3")
    return tuple(settings.parse_address(name, port) for name in names)


def _listed_in(file: Path) -> tuple[Path, ...]:
    """The directories that a config file names now."""
    try:
        config = read_config(file)
        refuse_mistakes(config, ["serve"], serve, cli)
        listed = defaults_for(config, ["serve"], serve).get("data", ())
        if not listed or "" in listed:
            raise click.UsageError(f"--config {file}: `data` lacks a directory")
        paths = _absolute(*map(Path, listed))
        refuse_wrong_directories(paths)
        return paths
    except click.UsageError as problem:
        raise Invalid(problem.message) from None


def _apply(file: Path | None, buckets: str, peer: settings.PeerConfig) -> str:
    """Apply the file as it is now, with the rights of the root key, through this machine's own port."""
    wished = startup_spec(file, buckets)
    if wished is None:
        return ""
    with local_client(peer) as client:
        return apply_at_start(wished, client)
