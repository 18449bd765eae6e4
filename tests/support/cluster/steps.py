"""Commands and measurements that several tests of real clusters use."""

import sqlite3
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any

from blake3 import blake3

from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.dev.layout import last_words


def command(world: ClusterWorld, rest: str, peer: int = 0) -> Any:
    """Send a command to the workers of all peers."""
    answer = world.call("POST", f"/v1/cluster/workers/{rest}", peer=peer)
    assert answer.status == 200, answer
    return answer.json


def storage(world: ClusterWorld, index: int) -> dict[str, int]:
    return dict(world.json_of("/v1/cluster/nodes/self", peer=index)["storage"])


def live(world: ClusterWorld) -> list[int]:
    """For each peer, the bytes of the records that its rows refer to."""
    return [storage(world, index)["live_bytes"] for index in range(3)]


def metric(world: ClusterWorld, peer: int, name: str) -> float:
    """`name` has the sample's labels, and lacks `atoll_`."""
    lines = world.call("GET", "/metrics", peer=peer).body.decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"atoll_{name} "))


def fragments_stored(world: ClusterWorld) -> int:
    """How many fragments the running peers have stored since their starts, by their metrics."""
    running = filter(world.running, range(world.layout.peers))
    return int(sum(metric(world, peer, 'fragment_events_total{event="stored"}') for peer in running))


def write(file: Path, size: int) -> bytes:
    """Write a file in which no bytes repeat; return its hash."""
    written, seed = blake3(), blake3(b"a large upload")
    with file.open("wb") as out:
        for at in range(0, size, 64 * MIB):
            block = seed.digest(length=64 * MIB, seek=at)
            out.write(block)
            written.update(block)
    return written.digest()


def is_refused(world: ClusterWorld, peer: int, code: Path, why: str) -> None:
    """Start the peer with this code. It must end with this reason."""
    world.code = code
    world.start(peer)
    wait_until(lambda: not world.running(peer), "it has ended")
    assert why in " ".join(last_words(world.place(peer), 5)).replace("\n", " ")


def segments(world: ClusterWorld, index: int) -> list[Path]:
    """The segment files of a peer that are complete."""
    folder = world.place(index).directory / "segments"
    return sorted(path for path in folder.iterdir() if path.suffix == ".seg" and path.stat().st_size)


def passes(world: ClusterWorld, index: int) -> int:
    """How many passes the peer's scrub has completed since its start."""
    workers = world.json_of("/v1/cluster/workers")["workers"]
    name = f"peer-{index + 1}"
    mine = (one for one in workers if one["worker"] == "scrub" and one["node"]["name"] == name)
    return next((int(one["detail"]["passes"]) for one in mine), 0)


def wait_for_passes(world: ClusterWorld, peers: Iterable[int] = range(3)) -> None:
    """Wait until the scrub of each of these peers has completed the current pass and another one."""
    goals = {peer: passes(world, peer) + 2 for peer in peers}
    wait_until(lambda: all(passes(world, peer) >= goal for peer, goal in goals.items()), "scrub has looked")


def told(world: ClusterWorld) -> tuple[str, list[str]]:
    """The verdict of the first peer, and the codes of its reasons."""
    cluster = world.json_of("/v1/cluster", peer=0)
    return cluster["verdict"], [reason["code"] for reason in cluster["reasons"]]


def references(world: ClusterWorld, index: int) -> int:
    """The number of references in a peer's database."""
    database = world.place(index).directory / "rows" / "atoll.db"
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as rows:
        return int(rows.execute("select count(*) from refs").fetchone()[0])
