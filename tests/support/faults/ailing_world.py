"""Real peers on small or failing disks, under load."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import NotAllowed, small_disk

MIB = 1 << 20
ILL = 2
ANSWERED_S = 90.0
"""Long, so that no test fails on a busy machine. Other tests, on virtual time, show that requests do not wait."""
HEALTHY_S = 150.0


@contextmanager
def world_on_a_small_disk(directory: Path, part: str = "") -> Iterator[tuple[ClusterWorld, Path]]:
    """Three peers and a bucket. The last peer's directory, or only its folder `part`, is on a file system of its own. Skip
    the test if none can be made."""
    try:
        with small_disk(directory, 512 * MIB) as disk:
            world = ClusterWorld(directory / "peers")
            (disk / "data").mkdir(mode=0o700)
            place = world.place(ILL).directory / part
            place.parent.mkdir(parents=True, exist_ok=True)
            place.symlink_to(disk / "data")
            with world:
                assert (
                    world.call("PUT", "/v1/buckets/ill", b'{"shards": 4}', timeout_s=ANSWERED_S).status == 201
                )
                yield world, disk
    except NotAllowed as why:
        pytest.skip(f"cannot make a small disk here: {why}; mkfs.ext4 comes with: make test-deps")


class Load:
    """Stores objects through each of the given peers (all by default), and reads each through the next one."""

    def __init__(self, world: ClusterWorld, *peers: int) -> None:
        self.world = world
        self.peers = peers or (0, 1, 2)
        self.stored: dict[str, bytes] = {}

    def round(self) -> None:
        """Store and read a small and a large object through each peer."""
        for peer in self.peers:
            for size in (300, 200_000):
                key = f"object-{len(self.stored):04}"
                body = content(len(self.stored), size)
                self.put(key, body, peer)
                self.stored[key] = body
                self.read(key, self.peers[(peer + 1) % len(self.peers)])

    def put(self, key: str, body: bytes, peer: int) -> None:
        """Store an object, and repeat the put after a 503 as clients do."""
        answers: list[Any] = []

        def stored() -> bool:
            path = f"/v1/buckets/ill/objects/{key}"
            answers.append(self.world.call("PUT", path, body, peer=peer, timeout_s=ANSWERED_S))
            assert answers[-1].status in (200, 503), answers[-1].body
            return bool(answers[-1].status == 200)

        wait_until(stored, f"{key} is stored through peer {peer}", ANSWERED_S)

    def until(self, holds: Callable[[], bool], what: str) -> None:
        """Repeat `round` until the condition holds."""

        def look() -> bool:
            self.round()
            return holds()

        wait_until(look, what, ANSWERED_S)

    def read(self, key: str, peer: int) -> None:
        """Check that the peer returns the object's content in time."""
        path = f"/v1/buckets/ill/objects/{key}"
        answer = self.world.call("GET", path, peer=peer, timeout_s=ANSWERED_S)
        assert (answer.status, answer.body) == (200, self.stored[key]), (
            f"{key} through peer {peer}: {answer.status} {answer.body[:500]!r}"
        )

    def read_all(self) -> None:
        for key in self.stored:
            for peer in range(3):
                self.read(key, peer)


def node(world: ClusterWorld, peer: int) -> Any:
    """What peer 0 reports about a peer."""
    name = world.place(peer).name
    return next(one for one in world.json_of("/v1/cluster/nodes")["nodes"] if one["name"] == name)


def sentences(world: ClusterWorld, kind: str) -> dict[str, str]:
    """The messages of the verdict's reasons or warnings, by code."""
    return {one["code"]: one["message"] for one in world.json_of("/v1/cluster")[kind]}


def healthy(world: ClusterWorld) -> bool:
    """Whether the cluster reports full health and all copies."""
    told = world.json_of("/v1/cluster")
    return bool(told["verdict"] == "healthy" and told["redundancy"]["whole"])
