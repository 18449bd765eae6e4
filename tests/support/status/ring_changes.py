"""What a real peer reported while a fourth peer joined three, and while one was removed.

`python -m tests.support.status.ring_changes` records it anew.
"""

import json
import lzma
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

FILE = ROOT / "tests/data/ring-changes.json.xz"


def recorded() -> list[dict[str, Any]]:
    """The events `cluster` and `ring` of each moment."""
    return json.loads(lzma.decompress(FILE.read_bytes()))


def watch(world: ClusterWorld, peers: int) -> list[dict[str, Any]]:
    """One moment of each phase, until the cluster is healthy with so many peers."""
    moments = {}

    def is_settled() -> bool:
        ring, cluster, again = (world.json_of(f"/v1/cluster{path}") for path in ("/ring", "", "/ring"))
        if ring != again:
            return False
        states = (node["standing"]["word"] for node in cluster["nodes"])
        phase = ring["epoch"]["number"], "pending" in ring, cluster["summary"]["title"], *states
        moments[phase] = {"cluster": cluster, "ring": ring}
        return len(cluster["nodes"]) == peers and cluster["verdict"] == "healthy"

    wait_until(is_settled, f"{peers} peers are healthy")
    return list(moments.values())


def record(world: ClusterWorld) -> list[dict[str, Any]]:
    for index in range(3):
        world.start(index, "--zone", "rack")
        world.wait_ready(index)
    assert world.call("PUT", "/v1/buckets/photos").status < 300
    for number in range(60):
        assert world.call("PUT", f"/v1/buckets/photos/objects/{number}", bytes(range(256)) * 400).status < 300
    watch(world, 3)
    world.start(3, "--zone", "rack")
    moments = watch(world, 4)
    with world.client(0) as client:
        client.change_node("peer-2", "remove")
    return moments + watch(world, 3)


if __name__ == "__main__":
    with TemporaryDirectory() as directory:
        peers = ClusterWorld(Path(directory), 4)
        try:
            FILE.write_bytes(lzma.compress(json.dumps(record(peers)).encode()))
        finally:
            peers.close()
