"""Status tells a move from a rebuild, with real peers."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from peer.base.reports.cluster_status import codes_of, is_only_moving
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


def test_the_journal_names_a_join_that_is_the_first_change_after_a_start(tmp_path: Path) -> None:
    with closing(ClusterWorld(tmp_path, peers=2)) as world:
        world.start(0)
        world.wait_ready(0)
        world.kill(0)
        world.start(0)
        world.wait_ready(0)
        world.start(1)
        world.wait_ready(1)
        assert any("peer-2 joins" in entry["about"] for entry in world.json_of("/v1/cluster/log")["events"])


@pytest.mark.slow
@pytest.mark.parametrize("code", ["", "2+1"])
def test_every_sample_of_a_join_and_a_removal_is_healthy_or_moving(tmp_path: Path, code: str) -> None:
    with closing(ClusterWorld(tmp_path, peers=4)) as world, ThreadPoolExecutor() as pool:
        samples = []

        def is_healthy(peers: int) -> bool:
            samples.append(cluster := world.json_of("/v1/cluster"))
            return cluster["verdict"] == "healthy" and len(cluster["nodes"]) == peers

        for peer in range(3):
            world.start(peer)
            world.wait_ready(peer)
        if code:
            world.set_code(code)
        with world.client(0, pin=True) as client:
            client.create_bucket("some")
            for number in range(40):
                client.put("some", str(number), os.urandom(1_500_000 if number < 12 else 1))
        wait_until(lambda: is_healthy(3), "all copies exist", 120)
        samples.clear()
        world.start(3)
        wait_until(lambda: is_healthy(4), "it has joined", 120)
        pool.submit(world.atoll, "node", "remove", "peer-2", "--confirm", "peer-2")
        wait_until(lambda: is_healthy(3), "it has left", 120)
    assert any(map(is_only_moving, samples))
    for cluster in samples:
        # On a busy machine a peer may really miss a poll.
        if cluster["reasons"] and "silent" not in codes_of(cluster["reasons"]):
            assert is_only_moving(cluster), f"{cluster['epoch']} {cluster['redundancy']} {cluster['reasons']}"
