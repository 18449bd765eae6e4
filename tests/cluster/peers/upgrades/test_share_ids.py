"""Links without an id work through a rolling upgrade, and then belong to their files (GUEST-8)."""

from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import LEVEL, earlier_code, replace_code
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_the_sweep_ties_the_links_of_an_older_ring_to_their_files(tmp_path: Path) -> None:
    world = ClusterWorld(tmp_path / "peers", 3, options=["--partition-power", "8", "--upkeep-every", "2s"])
    world.code = earlier_code(tmp_path / "earlier", LEVEL - 1)
    with closing(world):
        world.start_all()
        with world.client() as client:
            client.create_bucket("box")
            for key in ("a", "d/a"):
                client.put("box", key, b"old")
            paths = [
                urlsplit(client.share("box", "a").url).path,
                urlsplit(client.share("box", prefix="d/").url).path + "/a",
            ]

        def answers() -> set[bytes | int]:
            got = [
                world.call("GET", path, peer=peer, authorised=False) for path in paths for peer in range(3)
            ]
            return {answer.body if answer.status == 200 else answer.status for answer in got}

        for peer in range(3):
            replace_code(world, peer, None)
            with world.client(2) as client:
                for key in ("a", "d/a"):
                    client.put("box", key, b"%d" % peer)
                assert answers() == {b"%d" % peer}
                assert [entry.key for entry in client.list("box") if entry.size] == ["a", "d/a"]
        with world.client() as client:
            wait_until(lambda: len(list(client.list("box"))) == 3, "the sweep has stored the marker", 120.0)
            assert answers() == {b"2"}
            world.kill(1)
            for entry in list(client.list("box")):
                client.delete("box", entry.key)
            for key in ("a", "d/a"):
                client.put("box", key, b"private")
        world.start(1)
        world.wait_ready(1)
        assert answers() == {410}
