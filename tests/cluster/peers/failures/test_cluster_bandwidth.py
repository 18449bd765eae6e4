"""The limit between machines, while a peer is away."""

from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_a_peer_that_is_away_is_named_and_obeys_once_it_is_back(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "cluster") as world, world.client(0, pin=True) as client:
        world.stop(1)
        (away,) = client.command_workers("throttle", bytes_per_s=1_000_000)["failed"]
        assert "when it is back" in away["message"]

        def all_obey() -> bool:
            answer = client.workers()
            return not answer["failed"] and not answer["unlimited"]

        world.start(1)
        wait_until(all_obey, "the peer that was away obeys")
