"""Once its caches are full, a peer keeps nothing for a request, a key or a connection (P8)."""

import gc
import json
import signal
import weakref
from collections import Counter
from pathlib import Path

import pytest
from pyrage import x25519

from atoll.errors import NotFound
from peer.health.status.tolerance.seatmap import SeatMap
from peer.replication.quorum import Owners
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.replication.world import member, ring_of
from tests.support.waiting import wait_until

ROUNDS, WINDOWS = 40, 20
LEAK_BYTES = 16
"""For each round; the size of Python's smallest object."""


class TracedWorld(ClusterWorld):
    def command(self, index: int) -> list[str]:
        python, _, _, *words = super().command(index)
        return [python, "-m", "tests.support.cluster.traced_peer", *words, "--garbage-after", "10"]


def work(world: ClusterWorld, number: int) -> None:
    key, body = f"folder-{number}/key", content(number, 300_000)
    with world.client(0, pin=True) as client:
        client.put("versions", key, b"inline")
        client.delete("versions", key)
        assert list(client.versions("versions", prefix=key))
        with pytest.raises(NotFound):
            client.get("versions", key)
        client.put("plain", key, body)
        assert client.get("plain", key).read() == body
        client.delete("plain", key)


def test_status_lets_go_of_a_former_ring_without_the_collector() -> None:
    gc.disable()
    try:
        seatmap = weakref.ref(SeatMap(ring_of(*map(member, (1, 2, 3))), lambda _: Owners(())))
        assert seatmap() is None
    finally:
        gc.enable()


@pytest.mark.soak
def test_no_line_of_a_peer_allocates_more_and_more(large_path: Path) -> None:
    """Goal: only the planted leak grows in every window of work, with a code, versions, encryption and a backup."""
    report, target = large_path / "traced.json", large_path / "backup"
    environment = {"TRACED_TO": str(report), "ATOLL_ENCRYPTION_KEY": content(0, 32).hex()}
    with TracedWorld(large_path / "peers", options=FEW, environment=environment, executed=True) as world:

        def allocated() -> Counter[str]:
            report.unlink(missing_ok=True)
            world.signal(0, signal.SIGUSR1)
            wait_until(report.exists, "the peer reports its allocations")
            return Counter(json.loads(report.read_text()))

        world.set_code("2+1")
        target.mkdir()
        with world.client() as client:
            client.create_bucket("plain")
            client.create_bucket("versions")
            client.set_versioning("versions", enabled=True)
            client.set_backup("leaks", str(target), encrypt_to=str(x25519.Identity.generate().to_public()))
        before, growing = allocated(), None
        for window in range(WINDOWS):
            for number in range(ROUNDS):
                work(world, window * ROUNDS + number)
            after = allocated()
            growing = {
                line: grown
                for line, grown in (after - before).items()
                if grown >= LEAK_BYTES * ROUNDS and (growing is None or line in growing)
            }
            before = after
            if len(growing) <= 1:
                break
        assert ["traced_peer.py" in line for line in growing] == [True], growing
