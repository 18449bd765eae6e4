"""`python -m tests.support.screens.racks DATA PEERS PORT`: `atoll dev` with peers that claim to be small machines, each
in its own rack."""

import sys
from functools import partial
from pathlib import Path

from tools.dev import run as devrun
from tools.dev.cluster import DevCluster
from tools.dev.layout import Layout, Place, peer_command


def command(place: Place, layout: Layout) -> list[str]:
    """The command that starts a peer, with a rack as its zone and a capacity of 1 GB."""
    return [*peer_command(place, layout), "--zone", f"rack-{place.name[5:]}", "--capacity", "1GB"]


if __name__ == "__main__":
    data, peers, port = sys.argv[1:]
    devrun.DevCluster = partial(DevCluster, command=command)  # type: ignore[assignment, misc]
    devrun.run(Path(data), int(peers), int(port), None, None, plain=True)
