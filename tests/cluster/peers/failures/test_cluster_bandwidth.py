"""The limit between machines, beside peers that are too old for it or away."""

from __future__ import annotations

from pathlib import Path

import pytest

from peer.errors import Invalid
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import BEFORE_SNAPSHOTS, earlier_code, replace_code
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_peers_that_cannot_obey_are_named_and_obey_once_they_can(tmp_path: Path) -> None:
    earlier = earlier_code(tmp_path / "earlier", BEFORE_SNAPSHOTS)
    with ClusterWorld(tmp_path / "cluster", code=earlier) as world:
        with world.client(0, pin=True) as client, pytest.raises(Invalid):
            client.command_workers("throttle", bytes_per_s=1_000_000)
        replace_code(world, 0, None)
        replace_code(world, 1, None)
        world.stop(1)
        with world.client(0, pin=True) as client:
            away, old = client.command_workers("throttle", bytes_per_s=1_000_000)["failed"]
            assert "when it is back" in away["message"] and "upgrade it" in old["message"]

            def all_obey_but(*names: str) -> bool:
                answer = client.workers()
                return not answer["failed"] and answer["unlimited"] == list(names)

            world.start(1)
            wait_until(lambda: all_obey_but("peer-3"), "the peer that was away obeys")
            replace_code(world, 2, None)
            wait_until(all_obey_but, "the upgraded peer obeys")
