"""Status tells a move from a rebuild, with real peers."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


@pytest.mark.slow
@pytest.mark.parametrize("is_planned", [True, False])
def test_a_removal_is_a_move_as_long_as_the_leaving_peer_has_its_copies(
    tmp_path: Path, is_planned: bool
) -> None:
    with ClusterWorld(tmp_path, peers=4) as world, world.client(0, pin=True) as client:

        def says(words: str, peers: int) -> bool:
            cluster = world.json_of("/v1/cluster")
            is_settled = cluster["epoch"]["kind"] == "final" and len(cluster["nodes"]) == peers
            return is_settled and words in cluster["summary"]["answers"][1]["because"]

        def remove() -> bool:
            return world.atoll("node", "remove", "peer-4", "--confirm", "peer-4").returncode == 0

        client.create_bucket("some")
        for number in range(200):  # a paused peer reports one partition, which must not round to no file
            client.put("some", str(number), os.urandom(200_000 if number < 12 else 1))
        wait_until(lambda: client.health() == "healthy", "all copies exist", 120)
        client.command_workers("pause", "anti-entropy")
        client.command_workers("pause", "garbage")
        if is_planned:
            assert remove()
            wait_until(lambda: says("are being moved", peers=4), "it is a move", 120)
            world.kill(3)
            wait_until(lambda: says("two of their three copies", peers=4), "its copies are missed", 120)
        else:
            world.kill(3)
            wait_until(lambda: "peer_down" in str(world.json_of("/v1/cluster")["reasons"]), "it is dead", 120)
            wait_until(remove, "it is removed", 120)
            wait_until(lambda: says("a copy missing", peers=3), "it is a rebuild", 120)


@pytest.mark.slow
def test_a_removal_is_a_move_also_before_any_peer_has_begun_it(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, peers=4) as world, world.client(0, pin=True) as client:
        client.create_bucket("some")
        for number in range(50):
            client.put("some", str(number), b"x")
        wait_until(lambda: client.health() == "healthy", "all copies exist", 120)
        client.command_workers("pause", "transition")
        client.command_workers("pause", "anti-entropy")
        assert world.atoll("node", "remove", "peer-4", "--confirm", "peer-4").returncode == 0
        wait_until(lambda: "files are being moved" in world.atoll("status").stdout, "it is a move", 60)
        assert "metadata of 0 partition" not in world.atoll("status").stdout
