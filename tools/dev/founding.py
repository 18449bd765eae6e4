"""Creates a cluster whose first ring has all its peers, as `atoll serve` does. Each join would take seconds.

`python -m tools.dev.founding DATA` does that for the layout saved in DATA, with the settings in its `ATOLL_` variables.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path

import click
import uvloop

from atoll.errors import AtollError
from peer.runtime import preflight
from peer.runtime.machine.enrollment import enroll
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import PeerConfig
from tools.dev.layout import Layout, Place, load


def found(configs: Sequence[PeerConfig]) -> None:
    """Initialise the directories, the first one last: until it has a peer.json, another call completes the work."""
    preflight.refuse_options(configs[0])  # the directories would remember a wrong option
    machine = MachineConfig(paths=tuple(config.data for config in configs))
    uvloop.run(enroll(machine, configs[::-1], members=(), may_bootstrap=True, report=print))


def _config(place: Place, layout: Layout) -> PeerConfig:
    from tools.cli.machine.peer_command import Choice, peer
    from tools.cli.root import adopt

    flags = ["--data", str(place.directory), "--name", place.name, "--replicas", str(layout.replicas)]
    flags += ["--host", place.host, "--port", str(place.port), "--tls", layout.tls or "off"]
    with adopt(peer).make_context("peer", flags) as context:
        del context.params["print_config"], context.params["more_seeds"]
        return Choice(context.params, more_seeds=()).config()


if __name__ == "__main__":
    os.umask(0o077)  # as a peer does
    saved = load(Path(sys.argv[1]))
    assert saved is not None
    try:
        found([_config(place, saved) for place in saved.places])
    except click.ClickException as error:
        sys.exit(error.format_message())
    except (AtollError, OSError) as error:
        sys.exit(str(error))
