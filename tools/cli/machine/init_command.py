"""`atoll init`: founds a cluster unless it exists, and gives its key to the peers. For jobs that run before the peers."""

from importlib import import_module
from pathlib import Path
from typing import Any

import click

from tools.cli.machine.mistakes import check_unread_settings
from tools.cli.machine.peer_command import Choice, Sectioned, peer_options
from tools.clikit.common_options import Folder
from tools.clikit.output import clean, write


@click.command(cls=Sectioned)
@click.option(
    "--secrets", type=Folder(), required=True, metavar="DIR", help="Where the cluster's keys are kept."
)
@click.option(
    "--other",
    "others",
    type=Folder(),
    multiple=True,
    metavar="DIR",
    help="Another peer's directory. If it was used before, no cluster is created.",
)
@peer_options()
def init(secrets: Path, others: tuple[Path, ...], **given: Any) -> None:
    """Create a cluster in --data, unless it exists already, and exit. For containers.

    Run this in a job before the peers start. The cluster key and the root key are copied to --secrets. Each peer then
    joins with --join and --cluster-key-file SECRETS/cluster.key. Because no peer creates a cluster itself, a peer that
    loses its disk cannot create a second one. The job may run any number of times.

    The directories of --secrets and --other must exist. The other options are those of `atoll peer`, but --join,
    --replace and --cluster-key-file are ignored. If a cluster is created, the options are stored for its first peer.
    """
    given |= {
        "found": True,
        "join": (),
        "replace": None,
        "cluster_key_file": None,
    }  # variables for peers must not change these
    check_unread_settings()
    decided = Choice(given, ()).config()
    write(clean(import_module("peer.runtime.bootstrap").found_once(decided, secrets, others)))
