"""Goal: a large upload succeeds although peers that it goes through are killed."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from blake3 import blake3

from tests.support.cluster.steps import write
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few


@pytest.mark.soak
def test_a_put_of_5_gib_succeeds_while_two_peers_are_killed_in_turn(large_path: Path) -> None:
    """Goal: one `put` stores 5 GiB, although two peers are killed during it, one after the other."""
    size = few(640, 5 * 1024) * MIB
    sent = write(large_path / "file", size)
    moved = [0]
    with ClusterWorld(large_path / "cluster", 3) as world, world.client() as client:
        client.create_bucket("films", shards=4)
        with ThreadPoolExecutor(1) as pool:
            upload = pool.submit(
                client.put, "films", "film", large_path / "file", parts=4, progress=moved.append
            )
            for victim, part in ((1, 4), (0, 2)):
                while not upload.done() and sum(moved) < size // part:
                    time.sleep(0.05)
                world.kill(victim)
                assert not upload.done()
                world.restart(victim)
            assert upload.result().size == size
        assert not client.uploads("films")
        received = blake3()
        for block in client.get("films", "film"):
            received.update(block)
        assert received.digest() == sent
