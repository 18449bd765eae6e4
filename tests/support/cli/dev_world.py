"""Clusters of `atoll dev` with stand-ins for peers (`tests.support.cli.stand_in`).

`python -m tests.support.cli.dev_world DATA PORT PEERS` runs one as `atoll dev` would, and prints "ready".
"""

import asyncio
import subprocess
import sys
from pathlib import Path

from tools.dev.cluster import Command, DevCluster, Peer
from tools.dev.layout import Layout, Place, free_port


def command_of(modes: dict[str, str]) -> Command:
    """The function that gives DevCluster the command of each stand-in. `modes`: the mode of each peer by name."""

    def command(place: Place, layout: Layout) -> list[str]:
        mode = modes.get(place.name, "good")
        return [
            sys.executable,
            "-m",
            "tests.support.cli.stand_in",
            str(place.directory),
            str(place.port),
            mode,
        ]

    return command


def layout_in(data: Path, peers: int = 3) -> Layout:
    return Layout(data, peers, free_port(peers), 3)


def start_by_hand(layout: Layout, place: Place) -> subprocess.Popen[bytes]:
    """Start a stand-in without `atoll dev`."""
    return subprocess.Popen(command_of({})(place, layout), start_new_session=True)


def is_gone(pid: int) -> bool:
    """Whether the process has ended, even if its parent has not collected it yet."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "ZX"
    except OSError:
        return True


def cluster_of(layout: Layout, changes: list[str], **modes: str) -> DevCluster:
    """A cluster of stand-ins for peers. Each change of a peer's state is added to `changes`. `modes` says how some of them
    behave, as in `peer_2="stubborn"`."""

    def changed(peer: Peer) -> None:
        changes.append(f"{peer.place.name} {peer.state}")

    named = {name.replace("_", "-"): mode for name, mode in modes.items()}
    return DevCluster(layout, changed, command_of(named))


async def run(data: Path, port: int, peers: int) -> None:
    """Start a cluster of stand-ins, print `ready`, and watch the cluster until this process is stopped."""
    cluster = DevCluster(Layout(data, peers, port, 3), command=command_of({}))
    await cluster.start(30)
    print("ready", flush=True)
    await cluster.watch()


if __name__ == "__main__":
    asyncio.run(run(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
